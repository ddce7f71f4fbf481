//! Reads the dead letters of a topic, and picks those that are meant.

use super::memory::Memory;
use super::sent::Sent;
use crate::CliError;
use crate::client::Client;
use crate::offsets::Place;
use crate::words::note;
use clap::Args;
use highwater_client::{ClientError, ConsumedRecord, Topic};
use highwater_core::batch::Header;
use highwater_core::ids::PartitionIndex;
use highwater_core::share::{DeadLetterOrigin, parse_origin};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::{datetime, number};
use highwater_protocol::ErrorCode;
use highwater_records::reader::{GapCause, ReaderOptions, RecordReader, Scan, ScanEvent, partitions_of};
use serde::Serialize;
use std::sync::Arc;

/// Which letters are meant. All flags must fit.
#[derive(Debug, Default, Args)]
pub struct Selection {
    /// Only dead-letter records of this group
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Only records that come from this topic
    #[arg(long, value_name = "TOPIC")]
    from_topic: Option<String>,
    /// Only the record at this place in the dead-letter topic; may be repeated
    #[arg(long = "at", value_name = "PARTITION:OFFSET", value_parser = parse_place)]
    places: Vec<(i32, i64)>,
    /// Only records given up from this time on, such as 2026-11-22T19:30:00Z or '1h ago'
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = datetime::parse)]
    since: Option<Timestamp>,
    /// Only records given up before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = datetime::parse)]
    until: Option<Timestamp>,
    /// Only records with this header, and with this value if one is given
    #[arg(short = 'H', long, value_name = "NAME[=VALUE]")]
    header: Option<String>,
    /// Only dead-letter records with this text in their reason
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
}

fn parse_place(text: &str) -> Result<(i32, i64), String> {
    let place = text.split_once(':').and_then(|(partition, offset)| {
        Some((partition.trim().parse().ok()?, number::parse_offset(offset).ok()?))
    });
    place.ok_or_else(|| format!("'{text}' is not PARTITION:OFFSET, such as 0:17"))
}

/// A dead letter.
#[derive(Debug)]
pub struct Letter {
    /// The record as it stands among the dead letters.
    pub record: ConsumedRecord,
    /// Where it comes from.
    pub from: DeadLetterOrigin,
    /// The headers that it had there.
    pub headers: Vec<Header>,
}

/// A letter's story, as `dlq show` and the page tell it.
#[derive(Debug, Serialize)]
pub struct Story {
    /// The topic of the record that was given up.
    pub from_topic: String,
    /// That record's partition.
    pub from_partition: i32,
    /// That record's offset.
    pub from_offset: i64,
    /// The share group that gave it up.
    pub group: String,
    deliveries: u16,
    /// Why it was given up.
    pub message: String,
    /// The exit code of the command that failed last; `null` if nobody told it.
    pub exit_code: Option<i32>,
    /// What the last member said of its failure, such as the last lines of a command's error output.
    pub reason: Option<String>,
    /// When it was given up, in milliseconds since 1970.
    pub given_up_ms: i64,
    /// How often the record was sent back before it came here.
    pub redrives: u32,
    /// Whether this letter was sent back.
    pub is_sent_back: bool,
}

impl Letter {
    /// Its story, given what was sent back of each partition.
    pub fn story(&self, sent: &SortedMap<PartitionIndex, Sent>) -> Story {
        let from = &self.from;
        Story {
            from_topic: from.topic.clone(),
            from_partition: from.partition.0,
            from_offset: from.offset.0,
            group: from.group_id.clone(),
            deliveries: from.deliveries,
            message: from.message.clone(),
            exit_code: from.exit_code,
            reason: from.reason.clone(),
            given_up_ms: self.given_up().0,
            redrives: from.redrives,
            is_sent_back: self.is_in(sent),
        }
    }

    /// `None` if the record is no dead letter.
    pub fn read(record: &ConsumedRecord) -> Option<Self> {
        let (from, headers) = parse_origin(&record.headers)?;
        Some(Self { record: record.clone(), from, headers })
    }

    /// The record's own time. Letters that do not tell it have it themselves.
    pub fn record_time(&self) -> Timestamp {
        self.from.record_time.unwrap_or(self.record.timestamp)
    }

    /// The offset of the first letter about the same record: mostly its own.
    pub fn first(&self) -> i64 {
        self.from.repeats.filter(|first| *first < self.record.offset).unwrap_or(self.record.offset).0
    }

    /// Whether its record is among those that were sent back.
    pub fn is_in(&self, sent: &SortedMap<PartitionIndex, Sent>) -> bool {
        let sent = sent.get(&self.record.lane.partition);
        sent.is_some_and(|sent| sent.has(self.record.offset.0) || sent.has(self.first()))
    }

    /// When it was given up: Kafka's letters do not say, and have the time of their writing.
    pub fn given_up(&self) -> Timestamp {
        self.from.time.unwrap_or(self.record.timestamp)
    }
}

impl Selection {
    /// Letters of a group at these partitions and offsets; without any group or place all of them.
    pub fn of(group: Option<String>, places: Vec<(i32, i64)>) -> Self {
        Self { group, places, ..Self::default() }
    }

    /// Whether some letters are left out.
    pub const fn is_some(&self) -> bool {
        self.group.is_some()
            || self.from_topic.is_some()
            || !self.places.is_empty()
            || self.since.is_some()
            || self.until.is_some()
            || self.header.is_some()
            || self.message.is_some()
    }

    /// The first and the last offset of a partition at which letters can be meant; `None` if there are none.
    fn bounds(&self, index: PartitionIndex) -> Option<(i64, i64)> {
        if self.places.is_empty() {
            return Some((0, i64::MAX));
        }
        let named = self.places.iter().filter(|(partition, _)| *partition == index.0);
        let offsets = named.map(|(_, offset)| *offset);
        offsets.clone().min().zip(offsets.max())
    }

    fn takes(&self, letter: &Letter) -> bool {
        let Letter { record, from, headers } = letter;
        let place = (record.lane.partition.0, record.offset.0);
        let has_header = |wanted: &String| {
            let (name, value) = wanted.split_once('=').map_or((wanted.as_str(), None), |(n, v)| (n, Some(v)));
            let is_it = |header: &Header| {
                let fits = |value: &str| header.value.as_deref() == Some(value.as_bytes());
                header.key == name.as_bytes() && value.is_none_or(fits)
            };
            headers.iter().any(is_it)
        };
        self.group.as_ref().is_none_or(|group| *group == from.group_id)
            && self.from_topic.as_ref().is_none_or(|topic| *topic == from.topic)
            && (self.places.is_empty() || self.places.contains(&place))
            && self.since.is_none_or(|since| letter.given_up() >= since)
            && self.until.is_none_or(|until| letter.given_up() < until)
            && self.header.as_ref().is_none_or(has_header)
            && self.message.as_ref().is_none_or(|text| {
                let reason = from.reason.as_deref().unwrap_or_default();
                from.message.contains(text.as_str()) || reason.contains(text.as_str())
            })
    }
}

/// The partitions of a topic.
pub(crate) async fn places_of(cluster: &Client, topic: &str) -> Result<Vec<Place>, CliError> {
    let found = topic_of(cluster, topic).await?;
    Ok(found.partitions.keys().map(|index| Place::new(topic, index.0)).collect())
}

/// A topic of dead letters.
pub(crate) async fn topic_of(cluster: &Client, topic: &str) -> Result<Arc<Topic>, CliError> {
    crate::client::named_topic(cluster, topic).await.map_err(|error| match error {
        ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _) => CliError::new(format!(
            "there is no topic {topic}: the first dead-letter record creates it\n  `highwater dlq list` shows which groups have a dead-letter queue"
        )).missing_topic(topic),
        error => CliError::call(format!("topic {topic}"), &error),
    })
}

/// The letters that are meant, up to the end that there was when the reading began.
#[derive(Debug)]
pub struct Reading<'a> {
    selection: &'a Selection,
    scan: Scan,
    /// The first offset of each partition that is still there, the first that is read, and the end.
    pub bounds: SortedMap<PartitionIndex, (i64, i64, i64)>,
    /// How many records were no letters.
    pub others: u64,
}

impl<'a> Reading<'a> {
    /// From the first letter on, or the first that is not among those `sent` back.
    pub async fn begin(
        cluster: &Client,
        topic: &str,
        sent: &SortedMap<PartitionIndex, Sent>,
        selection: &'a Selection,
    ) -> Result<Self, CliError> {
        let topic = topic_of(cluster, topic).await?;
        let partitions = Vec::from_iter(partitions_of(&topic));
        let reader = RecordReader::new(cluster.clone(), &[topic], ReaderOptions::default());
        let mut ranges = SortedMap::new();
        let mut bounds = SortedMap::new();
        for (partition, log) in reader.log_ranges(&partitions).await? {
            let index = partition.partition;
            let start = sent.get(&index).map_or(log.start, |sent| sent.next_left(log.start));
            bounds.insert(index, (log.start, start, log.end));
            if let Some((first, last)) = selection.bounds(index) {
                ranges.insert(partition, start.max(first)..log.end.min(last.saturating_add(1)));
            }
        }
        Ok(Self { selection, scan: reader.scan(&ranges), bounds, others: 0 })
    }

    /// Returns the next selected dead letters, which may be none, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Letter>>, CliError> {
        let records = match self.scan.next().await? {
            Some(ScanEvent::Records(chunk)) => chunk.records,
            Some(ScanEvent::Gap(gap)) if gap.cause == GapCause::Deleted => {
                note(gap);
                Vec::new()
            }
            Some(ScanEvent::Gap(gap)) => return Err(CliError::new(gap).with_suffix("; repeat the command")),
            None => return Ok(None),
        };
        let mut letters = Vec::from_iter(records.iter().filter_map(Letter::read));
        self.others += (records.len() - letters.len()) as u64;
        letters.retain(|letter| self.selection.takes(letter));
        Ok(Some(letters))
    }
}

/// The first letter of a topic that was not sent back.
pub async fn first_left(cluster: &Client, topic: &str) -> Result<Option<Letter>, CliError> {
    let sent = Memory::open(cluster, topic).await?.sent();
    let selection = Selection::default();
    let mut reading = Reading::begin(cluster, topic, &sent, &selection).await?;
    while let Some(letters) = reading.next().await? {
        if let Some(first) = letters.into_iter().find(|letter| !letter.is_in(&sent)) {
            return Ok(Some(first));
        }
    }
    Ok(None)
}

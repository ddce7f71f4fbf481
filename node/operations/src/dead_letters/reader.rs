//! Reads and filters the dead letters of a topic.

use super::history::RedriveHistory;
use super::offset_set::OffsetSet;
use crate::CliError;
use crate::client::Client;
use crate::offsets::PartitionName;
use clap::Args;
use highwater_client::{ClientError, ConsumedRecord, Topic};
use highwater_core::batch::Header;
use highwater_core::ids::PartitionIndex;
use highwater_core::share::{DeadLetterOrigin, parse_origin};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::{datetime, number};
use highwater_protocol::ErrorCode;
use highwater_records::reader::{ReaderOptions, RecordReader, Scan, ScanEvent, partitions_of};
use serde::Serialize;
use std::sync::Arc;

/// A filter for dead letters. A dead letter must match all flags.
#[derive(Debug, Default, Args)]
pub struct Selection {
    /// Select only the dead-letter records of this share group
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Select only records that originally came from this topic
    #[arg(long, value_name = "TOPIC")]
    from_topic: Option<String>,
    /// Select only the record at this position in the dead-letter topic; may be repeated
    #[arg(long = "at", value_name = "PARTITION:OFFSET", value_parser = parse_position)]
    positions: Vec<(i32, i64)>,
    /// Select only records that were dead-lettered at or after this time, such as 2026-11-22T19:30:00Z or '1h ago'
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = datetime::parse)]
    since: Option<Timestamp>,
    /// Select only records that were dead-lettered before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = datetime::parse)]
    until: Option<Timestamp>,
    /// Select only records that have the header NAME. If you give a VALUE, the header must have that value
    #[arg(short = 'H', long, value_name = "NAME[=VALUE]")]
    header: Option<String>,
    /// Select only records whose failure reason contains this text
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
}

fn parse_position(text: &str) -> Result<(i32, i64), CliError> {
    let position = text.split_once(':').and_then(|(partition, offset)| {
        Some((partition.trim().parse().ok()?, number::parse_offset(offset).ok()?))
    });
    position.ok_or_else(|| CliError::usage(format!("'{text}' is not PARTITION:OFFSET, such as 0:17")))
}

/// A dead letter.
#[derive(Debug)]
pub struct DeadLetter {
    /// The record as stored in the dead-letter topic.
    pub record: ConsumedRecord,
    /// The origin of the record.
    pub from: DeadLetterOrigin,
    /// The headers of the original record.
    pub headers: Vec<Header>,
}

/// The origin and failure details of a dead letter, for `dlq show` and the web UI.
#[derive(Debug, Serialize)]
pub struct DeadLetterDetails {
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
    /// The exit code of the command that failed last; `null` if none was reported.
    pub exit_code: Option<i32>,
    /// The failure reason that the last member reported, such as the end of a command's error output.
    pub reason: Option<String>,
    /// When it was given up, in milliseconds since 1970.
    pub given_up_ms: i64,
    /// How often the record was redriven before this dead letter was written.
    pub redrives: u32,
    /// Whether this dead letter has been redriven.
    pub is_sent_back: bool,
}

impl DeadLetter {
    /// Returns the details for display. `sent` holds the redriven offsets of each partition.
    pub fn details(&self, sent: &SortedMap<PartitionIndex, OffsetSet>) -> DeadLetterDetails {
        let from = &self.from;
        DeadLetterDetails {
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

    /// `None` if the record is not a dead letter.
    pub fn read(record: &ConsumedRecord) -> Option<Self> {
        let (from, headers) = parse_origin(&record.headers)?;
        Some(Self { record: record.clone(), from, headers })
    }

    /// The timestamp of the original record. Falls back to the dead letter's timestamp if no header has it.
    pub fn record_time(&self) -> Timestamp {
        self.from.record_time.unwrap_or(self.record.timestamp)
    }

    /// The offset of the first dead letter for the same original record, which is usually this one.
    pub fn first(&self) -> i64 {
        self.from.repeats.filter(|first| *first < self.record.offset).unwrap_or(self.record.offset).0
    }

    /// Whether `sent` contains this dead letter, or the first one for the same original record.
    pub fn is_in(&self, sent: &SortedMap<PartitionIndex, OffsetSet>) -> bool {
        let sent = sent.get(&self.record.lane.partition);
        sent.is_some_and(|sent| sent.contains(self.record.offset.0) || sent.contains(self.first()))
    }

    /// When the group gave up on the record. Kafka writes no such header, so this falls back to the write time.
    pub fn given_up(&self) -> Timestamp {
        self.from.time.unwrap_or(self.record.timestamp)
    }
}

impl Selection {
    /// Selects a group's dead letters at these partitions and offsets. `None` and an empty list each match all.
    pub fn of(group: Option<String>, positions: Vec<(i32, i64)>) -> Self {
        Self { group, positions, ..Self::default() }
    }

    /// Whether any filter is set.
    pub const fn is_some(&self) -> bool {
        self.group.is_some()
            || self.from_topic.is_some()
            || !self.positions.is_empty()
            || self.since.is_some()
            || self.until.is_some()
            || self.header.is_some()
            || self.message.is_some()
    }

    /// The lowest and highest offset that can match in a partition; `None` if none can.
    fn bounds(&self, index: PartitionIndex) -> Option<(i64, i64)> {
        if self.positions.is_empty() {
            return Some((0, i64::MAX));
        }
        let named = self.positions.iter().filter(|(partition, _)| *partition == index.0);
        let offsets = named.map(|(_, offset)| *offset);
        offsets.clone().min().zip(offsets.max())
    }

    fn is_match(&self, dead_letter: &DeadLetter) -> bool {
        let DeadLetter { record, from, headers } = dead_letter;
        let position = (record.lane.partition.0, record.offset.0);
        let has_header = |filter: &String| {
            let (name, value) = filter.split_once('=').map_or((filter.as_str(), None), |(n, v)| (n, Some(v)));
            let is_matching_header = |header: &Header| {
                let fits = |value: &str| header.value.as_deref() == Some(value.as_bytes());
                header.key == name.as_bytes() && value.is_none_or(fits)
            };
            headers.iter().any(is_matching_header)
        };
        self.group.as_ref().is_none_or(|group| *group == from.group_id)
            && self.from_topic.as_ref().is_none_or(|topic| *topic == from.topic)
            && (self.positions.is_empty() || self.positions.contains(&position))
            && self.since.is_none_or(|since| dead_letter.given_up() >= since)
            && self.until.is_none_or(|until| dead_letter.given_up() < until)
            && self.header.as_ref().is_none_or(has_header)
            && self.message.as_ref().is_none_or(|text| {
                let reason = from.reason.as_deref().unwrap_or_default();
                from.message.contains(text.as_str()) || reason.contains(text.as_str())
            })
    }
}

/// The partitions of a topic.
pub(crate) async fn topic_partitions(cluster: &Client, topic: &str) -> Result<Vec<PartitionName>, CliError> {
    let found = topic_of(cluster, topic).await?;
    Ok(found.partitions.keys().map(|index| PartitionName::new(topic, index.0)).collect())
}

/// Looks up the metadata of a dead-letter topic.
pub(crate) async fn topic_of(cluster: &Client, topic: &str) -> Result<Arc<Topic>, CliError> {
    crate::client::named_topic(cluster, topic).await.map_err(|error| match error {
        ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _) => CliError::new(format!(
            "there is no topic {topic}: the first dead-letter record creates it\n  `highwater dlq list` shows which groups have a dead-letter queue"
        )).missing_topic(topic),
        error => CliError::call(format!("topic {topic}"), &error),
    })
}

/// Reads the selected dead letters, up to the end offsets at the time of its creation.
#[derive(Debug)]
pub struct DeadLetterReader<'a> {
    selection: &'a Selection,
    scan: Scan,
    /// For each partition: the log start offset, the first offset to read, and the end offset.
    pub bounds: SortedMap<PartitionIndex, (i64, i64, i64)>,
    /// The number of scanned records that are not dead letters.
    pub others: u64,
}

impl<'a> DeadLetterReader<'a> {
    /// Starts at the first offset of each partition that is not in `sent`.
    pub async fn begin(
        cluster: &Client,
        topic: &str,
        sent: &SortedMap<PartitionIndex, OffsetSet>,
        selection: &'a Selection,
    ) -> Result<Self, CliError> {
        let topic = topic_of(cluster, topic).await?;
        let partitions = Vec::from_iter(partitions_of(&topic));
        let reader = RecordReader::new(cluster.clone(), &[topic], ReaderOptions::default());
        let mut ranges = SortedMap::new();
        let mut bounds = SortedMap::new();
        for (partition, log) in reader.log_ranges(&partitions).await? {
            let index = partition.partition;
            let start = sent.get(&index).map_or(log.start, |sent| sent.next_unsent(log.start));
            bounds.insert(index, (log.start, start, log.end));
            if let Some((first, last)) = selection.bounds(index) {
                ranges.insert(partition, start.max(first)..log.end.min(last.saturating_add(1)));
            }
        }
        for (partition, offset) in &selection.positions {
            let log = bounds.get(&PartitionIndex(*partition));
            if !log.is_some_and(|(start, _, end)| (start..end).contains(&offset)) {
                return Err(CliError::new(format!(
                    "there is no dead-letter record at {partition}:{offset}\n  `highwater dlq show` lists the positions"
                )));
            }
        }
        Ok(Self { selection, scan: reader.scan(&ranges), bounds, others: 0 })
    }

    /// Returns the next selected dead letters, which may be none, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<DeadLetter>>, CliError> {
        let records = match self.scan.next().await? {
            Some(ScanEvent::Records(chunk)) => chunk.records,
            Some(ScanEvent::Gap(gap)) => return Err(CliError::new(gap).with_suffix("; repeat the command")),
            None => return Ok(None),
        };
        let mut dead_letters = Vec::from_iter(records.iter().filter_map(DeadLetter::read));
        self.others += (records.len() - dead_letters.len()) as u64;
        dead_letters.retain(|dead_letter| self.selection.is_match(dead_letter));
        Ok(Some(dead_letters))
    }
}

/// Returns the first dead letter of a topic that has not been redriven.
pub async fn first_pending(cluster: &Client, topic: &str) -> Result<Option<DeadLetter>, CliError> {
    let sent = RedriveHistory::open(cluster, topic).await?.sent();
    let selection = Selection::default();
    let mut reader = DeadLetterReader::begin(cluster, topic, &sent, &selection).await?;
    while let Some(dead_letters) = reader.next().await? {
        if let Some(first) = dead_letters.into_iter().find(|dead_letter| !dead_letter.is_in(&sent)) {
            return Ok(Some(first));
        }
    }
    Ok(None)
}

//! Remembers which letters were sent back, for as long as the letters are there.
//!
//! Each redrive has an entry of its own in a compacted topic, and writes it anew with each step: what it has sent back, and
//! what it is about to send. Nobody changes the entry of somebody else, so redrives on several machines take nothing from each
//! other's memory. Before letters go back they are claimed: the topic has one partition, so that all see the claims in the same
//! order, and the first one holds. A redrive that was killed leaves a claim that runs out.

use super::ledger::{Entry, Ledger, Standing};
use super::reading::{places_of, topic_of};
use super::sent::Sent;
use crate::CliError;
use crate::client::{Client, Route};
use crate::groups::commit::commit;
use crate::groups::committed::positions;
use crate::offsets::{self, Place};
use crate::random::random;
use bytes::Bytes;
use highwater_client::{ClientError, Consumer, ConsumerOptions, Producer, ProducerOptions, Reset};
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::metadata::REDRIVES_TOPIC;
use highwater_core::share::REDRIVES_GROUP;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use highwater_protocol::{ErrorCode, Uuid};
use std::time::{Duration, Instant};

/// An entry that is longer than this is followed by another one.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// How long to wait for the next entries.
const READ_MAX: Duration = Duration::from_secs(30);

/// What is remembered of the letters of one topic.
#[derive(Debug)]
pub struct Memory {
    cluster: Client,
    topic: String,
    topic_id: Uuid,
    ledger: Ledger,
    /// Reads the topic of entries, once there is one.
    consumer: Option<Consumer<Route>>,
    /// What earlier releases remember.
    earlier: SortedMap<PartitionIndex, Sent>,
}

impl Memory {
    /// What is remembered now.
    pub async fn open(cluster: &Client, topic: &str) -> Result<Self, CliError> {
        // It may have been made anew.
        cluster.forget(topic);
        let topic_id = topic_of(cluster, topic).await?.id;
        let mut memory = Self {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            topic_id,
            ledger: Ledger::new(topic, topic_id),
            consumer: None,
            earlier: SortedMap::new(),
        };
        memory.refresh().await?;
        Ok(memory)
    }

    /// Reads what has come since.
    pub async fn refresh(&mut self) -> Result<(), CliError> {
        let earlier = positions(&self.cluster, REDRIVES_GROUP).await?.into_iter();
        let earlier = earlier.filter(|(place, _)| place.topic == self.topic);
        let read = |(place, (below, metadata)): (Place, (i64, String))| {
            (place.partition, Sent::read_metadata(below, &metadata))
        };
        self.earlier = earlier.map(read).collect();
        if self.consumer.is_none() && !self.find().await? {
            return Ok(());
        }
        let place = Place::new(REDRIVES_TOPIC, 0);
        let ends = offsets::list(&self.cluster, std::slice::from_ref(&place), offsets::LATEST).await?;
        let end = Offset(ends.get(&place).copied().unwrap_or(0));
        let mut came = (self.position(), Instant::now());
        while self.position().is_some_and(|position| position < end) {
            self.read(None).await?;
            if self.position() != came.0 {
                came = (self.position(), Instant::now());
            } else if came.1.elapsed() > READ_MAX {
                return Err(CliError::new(format!(
                    "{UNREADABLE}: nothing comes from topic {REDRIVES_TOPIC}"
                )));
            }
        }
        Ok(())
    }

    /// Whether there is a topic of entries.
    async fn find(&mut self) -> Result<bool, CliError> {
        match self.cluster.refresh(Some(&[REDRIVES_TOPIC])).await {
            Ok(_) => {
                let options = ConsumerOptions { reset: Reset::Earliest, ..ConsumerOptions::default() };
                let begin = [(lane(), Some(Offset::ZERO))];
                self.consumer = Some(Consumer::assign(self.cluster.clone(), options, begin));
                Ok(true)
            }
            Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => Ok(false),
            Err(error) => Err(CliError::call(UNREADABLE, &error)),
        }
    }

    fn position(&self) -> Option<Offset> {
        let (_, position) = self.consumer.as_ref()?.positions().next()?;
        Some(position.unwrap_or(Offset::ZERO))
    }

    /// Reads on. When `mine` comes along, how its claims stand.
    async fn read(&mut self, mine: Option<(&[u8], &[u8])>) -> Result<Option<Standing>, CliError> {
        let Some(consumer) = &mut self.consumer else { return Ok(None) };
        let records = consumer.poll().await.map_err(|error| CliError::call(UNREADABLE, &error))?;
        let mut standing = None;
        for record in records {
            let (key, value) = (record.key.unwrap_or_default(), record.value);
            if standing.is_none() && mine == value.as_deref().map(|value| (&*key, value)) {
                standing = Some(self.ledger.standing(&key, record.timestamp));
            }
            self.ledger.apply(key, value.as_deref(), record.timestamp);
        }
        Ok(standing)
    }

    /// What only an earlier release remembers: its memory may end after a week.
    pub(super) fn foreign(&self) -> SortedMap<PartitionIndex, Sent> {
        let is_foreign = |(partition, earlier): &(&PartitionIndex, &Sent)| {
            !self.ledger.sent().get(partition).is_some_and(|sent| sent.has_all(earlier))
                && !earlier.is_empty()
        };
        let foreign = self.earlier.iter().filter(is_foreign);
        foreign.map(|(partition, earlier)| (*partition, earlier.clone())).collect()
    }

    /// Which letters were sent back, by partition.
    pub fn sent(&self) -> SortedMap<PartitionIndex, Sent> {
        let mut sent = self.ledger.sent().clone();
        for (partition, earlier) in &self.earlier {
            sent.entry(*partition).or_default().add_all(earlier);
        }
        sent
    }
}

const UNREADABLE: &str = "which dead-letter records were sent back cannot be read";
const UNWRITTEN: &str = "which dead-letter records are sent back cannot be remembered";

fn lane() -> Lane {
    Lane { topic: REDRIVES_TOPIC.into(), partition: PartitionIndex(0) }
}

/// Writes the entry of one redrive.
pub(super) struct Pen {
    producer: Producer<Route>,
    redrive: String,
    /// How many entries were full.
    number: u32,
    entry: Entry,
}

impl Pen {
    /// Has the topic of entries made if there is none.
    pub(super) async fn new(memory: &mut Memory) -> Result<Self, CliError> {
        if memory.consumer.is_none() && !memory.find().await? {
            create(&memory.cluster, &memory.topic).await?;
            let begun = Instant::now();
            while !memory.find().await? {
                if begun.elapsed() > READ_MAX {
                    return Err(CliError::new(format!(
                        "{UNWRITTEN}: topic {REDRIVES_TOPIC} does not come up"
                    )));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        let producer = Producer::new(memory.cluster.clone(), ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call(UNWRITTEN, &error))?;
        let redrive = Uuid(random()?).to_string();
        let entry = Entry::new(&memory.topic, memory.topic_id);
        Ok(Self { producer, redrive, number: 0, entry })
    }

    fn key(&self) -> Bytes {
        format!("{}/{}/{}", self.entry.topic, self.redrive, self.number).into()
    }

    /// Writes the entry as it stands.
    pub(super) async fn write(&self) -> Result<Bytes, CliError> {
        let value = Bytes::from(serde_json::to_vec(&self.entry).expect("an entry is plain JSON"));
        self.put(self.key(), Some(value.clone())).await?;
        Ok(value)
    }

    async fn put(&self, key: Bytes, value: Option<Bytes>) -> Result<(), CliError> {
        let timestamp = highwater_os::wall_time();
        let record = NewRecord { timestamp, key: Some(key), value, headers: Vec::new() };
        let written = async {
            let sent = self.producer.send(REDRIVES_TOPIC, Some(PartitionIndex(0)), record).await?;
            self.producer.flush().await;
            sent.delivered().await
        };
        let unwritten = |error| CliError::send(UNWRITTEN, &error);
        written.await.map(drop).map_err(unwritten)
    }

    /// Claims letters, so that no other redrive sends them at the same time.
    pub(super) async fn claim(
        &mut self,
        memory: &mut Memory,
        letters: impl Iterator<Item = (PartitionIndex, i64)>,
    ) -> Result<Standing, CliError> {
        self.entry.claim(letters);
        let value = self.write().await?;
        let (key, begun) = (self.key(), Instant::now());
        loop {
            if let Some(standing) = memory.read(Some((&key, &value))).await? {
                // Others need not wait for what this one does not get.
                if self.entry.withdraw(&standing) {
                    self.write().await?;
                }
                return Ok(standing);
            }
            if begun.elapsed() > READ_MAX {
                return Err(CliError::new(format!("{UNWRITTEN}: topic {REDRIVES_TOPIC} cannot be read")));
            }
        }
    }

    /// These letters are done: they were sent back, or are none.
    pub(super) fn add(&mut self, partition: PartitionIndex, first: i64, last: i64) {
        self.entry.add(partition, first, last);
    }

    /// Writes what has become of all claims.
    pub(super) async fn settle(&mut self) -> Result<(), CliError> {
        self.entry.claim(std::iter::empty());
        let length = self.write().await?.len();
        if length > ENTRY_BYTES_MAX {
            self.number += 1;
            self.entry.clear();
        }
        Ok(())
    }

    /// The end: takes over what only an earlier release remembers, tells such a release what it has missed, and removes entries
    /// about letters that are gone. `starts` are the first offsets that are still there.
    pub(super) async fn finish(
        mut self,
        memory: &mut Memory,
        starts: &SortedMap<PartitionIndex, i64>,
    ) -> Result<(), CliError> {
        for (partition, foreign) in memory.foreign() {
            self.entry.add_all(partition, &foreign);
        }
        match self.entry.is_empty() {
            true => self.put(self.key(), None).await?,
            false => self.settle().await?,
        }
        memory.refresh().await?;
        if !memory.earlier.is_empty() {
            let sent = memory.sent().into_iter();
            let positions =
                sent.map(|(partition, sent)| (Place::new(&memory.topic, partition.0), sent.metadata()));
            commit(&memory.cluster, REDRIVES_GROUP, &positions.collect()).await?;
        }
        for key in memory.ledger.obsolete(starts) {
            self.put(key, None).await?;
        }
        Ok(())
    }
}

/// Has the topic of entries created, on as many brokers as the letters are.
async fn create(cluster: &Client, letters: &str) -> Result<(), CliError> {
    let failed = |error| CliError::call(UNWRITTEN, &error);
    let found = cluster.refresh(Some(&[letters])).await.map_err(failed)?;
    let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
    let replicas = partitions.map(|partition| partition.replica_nodes.len()).max().unwrap_or(1);
    let config =
        |(name, value): (&str, &str)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let topic = CreatableTopic {
        name: REDRIVES_TOPIC.to_owned(),
        num_partitions: 1,
        replication_factor: i16::try_from(replicas.min(found.brokers.len())).unwrap_or(1),
        assignments: Vec::new(),
        configs: [
            ("cleanup.policy", "compact"),
            // The age of a claim is told by one clock.
            ("message.timestamp.type", "LogAppendTime"),
            ("segment.bytes", "16777216"),
        ]
        .map(config)
        .into(),
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false };
    let answer = cluster.send_to_controller(&request).await.map_err(failed)?;
    match answer.topics.first() {
        Some(topic) if topic.error_code.is_error() && topic.error_code != ErrorCode::TopicAlreadyExists => {
            let message = topic.error_message.clone();
            Err(CliError::refused(format!("{UNWRITTEN}: topic {REDRIVES_TOPIC}"), topic.error_code, message))
        }
        _ => Ok(()),
    }
}

/// How many letters of a topic were not sent back, and how many it has.
pub async fn left(cluster: &Client, topic: &str) -> Result<(i64, i64), CliError> {
    let sent = Memory::open(cluster, topic).await?.sent();
    let places = places_of(cluster, topic).await?;
    let starts = offsets::list(cluster, &places, offsets::EARLIEST).await?;
    let ends = offsets::list(cluster, &places, offsets::LATEST).await?;
    let of_partition = |(place, end): (&Place, &i64)| {
        let start = starts.get(place).copied().unwrap_or(0);
        let left = sent.get(&place.partition).map_or(end - start, |sent| sent.left(start, *end));
        (left, end - start)
    };
    let sum = |(left, all): (i64, i64), (of_left, of_all): (i64, i64)| (left + of_left, all + of_all);
    Ok(ends.iter().map(of_partition).fold((0, 0), sum))
}

//! Tracks which dead letters have been redriven, for as long as their topic retains them.
//!
//! Each redrive owns an entry in a compacted topic, and rewrites it for each batch with the offsets that it has sent
//! and is about to send. No redrive modifies another's entry, so concurrent redrives lose no updates. A redrive claims
//! records before it sends them. The topic has one partition, so all redrives see the claims in the same order, and the
//! first claim wins. The claim of a killed redrive expires.

use super::ledger::{ClaimConflicts, Entry, Ledger};
use super::offset_set::OffsetSet;
use super::reader::{topic_of, topic_partitions};
use crate::CliError;
use crate::client::{Client, Route};
use crate::groups::commit::commit;
use crate::groups::committed::positions;
use crate::offsets::{self, PartitionName};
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

/// When an entry exceeds this size, the redrive starts a new one.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// How long to wait for the next entries.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The redrive history of one dead-letter topic.
#[derive(Debug)]
pub struct RedriveHistory {
    cluster: Client,
    topic: String,
    topic_id: Uuid,
    ledger: Ledger,
    /// Reads the topic of entries, once there is one.
    consumer: Option<Consumer<Route>>,
    /// The redriven offsets that earlier releases stored as group offsets.
    legacy: SortedMap<PartitionIndex, OffsetSet>,
}

impl RedriveHistory {
    /// Loads the current history.
    pub async fn open(cluster: &Client, topic: &str) -> Result<Self, CliError> {
        // The topic may have been recreated with a new id.
        cluster.forget(topic);
        let topic_id = topic_of(cluster, topic).await?.id;
        let mut history = Self {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            topic_id,
            ledger: Ledger::new(topic, topic_id),
            consumer: None,
            legacy: SortedMap::new(),
        };
        history.refresh().await?;
        Ok(history)
    }

    /// Reads the entries written since the last read.
    pub async fn refresh(&mut self) -> Result<(), CliError> {
        let legacy = positions(&self.cluster, REDRIVES_GROUP).await?.into_iter();
        let legacy = legacy.filter(|(topic_partition, _)| topic_partition.topic == self.topic);
        let read = |(topic_partition, (below, metadata)): (PartitionName, (i64, String))| {
            (topic_partition.partition, OffsetSet::read_metadata(below, &metadata))
        };
        self.legacy = legacy.map(read).collect();
        if self.consumer.is_none() && !self.try_open_consumer().await? {
            return Ok(());
        }
        let topic_partition = PartitionName::new(REDRIVES_TOPIC, 0);
        let ends =
            offsets::list(&self.cluster, std::slice::from_ref(&topic_partition), offsets::LATEST).await?;
        let end = Offset(ends.get(&topic_partition).copied().unwrap_or(0));
        let mut last_progress = (self.position(), Instant::now());
        while self.position().is_some_and(|position| position < end) {
            self.read(None).await?;
            if self.position() != last_progress.0 {
                last_progress = (self.position(), Instant::now());
            } else if last_progress.1.elapsed() > READ_TIMEOUT {
                return Err(CliError::new(format!("{UNREADABLE}: timed out reading topic {REDRIVES_TOPIC}")));
            }
        }
        Ok(())
    }

    /// Creates the consumer if the redrives topic exists, and returns whether it does.
    async fn try_open_consumer(&mut self) -> Result<bool, CliError> {
        match self.cluster.refresh(Some(&[REDRIVES_TOPIC])).await {
            Ok(_) => {
                let options = ConsumerOptions { reset: Reset::Earliest, ..ConsumerOptions::default() };
                let begin = [(redrives_partition(), Some(Offset::ZERO))];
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

    /// Polls and applies the next entries. If one has the key and value in `own_entry`, returns its claim conflicts.
    async fn read(&mut self, own_entry: Option<(&[u8], &[u8])>) -> Result<Option<ClaimConflicts>, CliError> {
        let Some(consumer) = &mut self.consumer else { return Ok(None) };
        let records = consumer.poll().await.map_err(|error| CliError::call(UNREADABLE, &error))?;
        let mut conflicts = None;
        for record in records {
            let (key, value) = (record.key.unwrap_or_default(), record.value);
            if conflicts.is_none() && own_entry == value.as_deref().map(|value| (&*key, value)) {
                conflicts = Some(self.ledger.conflicts(&key, record.timestamp));
            }
            self.ledger.apply(key, value.as_deref(), record.timestamp);
        }
        Ok(conflicts)
    }

    /// Returns the offsets that are stored only in the legacy format, which may expire after a week.
    pub(super) fn legacy_only(&self) -> SortedMap<PartitionIndex, OffsetSet> {
        let is_legacy_only = |(partition, legacy): &(&PartitionIndex, &OffsetSet)| {
            !self.ledger.sent().get(partition).is_some_and(|sent| sent.contains_all(legacy))
                && !legacy.is_empty()
        };
        let legacy_only = self.legacy.iter().filter(is_legacy_only);
        legacy_only.map(|(partition, legacy)| (*partition, legacy.clone())).collect()
    }

    /// The redriven offsets, by partition.
    pub fn sent(&self) -> SortedMap<PartitionIndex, OffsetSet> {
        let mut sent = self.ledger.sent().clone();
        for (partition, legacy) in &self.legacy {
            sent.entry(*partition).or_default().add_all(legacy);
        }
        sent
    }
}

const UNREADABLE: &str = "the redrive history cannot be read";
const UNWRITTEN: &str = "the redrive history cannot be written";

fn redrives_partition() -> Lane {
    Lane { topic: REDRIVES_TOPIC.into(), partition: PartitionIndex(0) }
}

/// Writes the entry of one redrive.
pub(super) struct EntryWriter {
    producer: Producer<Route>,
    redrive: String,
    /// The sequence number of the current entry. It increases whenever an entry is full.
    number: u32,
    entry: Entry,
}

impl EntryWriter {
    /// Creates the redrives topic if it does not exist.
    pub(super) async fn new(history: &mut RedriveHistory) -> Result<Self, CliError> {
        if history.consumer.is_none() && !history.try_open_consumer().await? {
            create(&history.cluster, &history.topic).await?;
            let started_at = Instant::now();
            while !history.try_open_consumer().await? {
                if started_at.elapsed() > READ_TIMEOUT {
                    return Err(CliError::new(format!(
                        "{UNWRITTEN}: topic {REDRIVES_TOPIC} did not become available"
                    )));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        let producer = Producer::new(history.cluster.clone(), ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call(UNWRITTEN, &error))?;
        let redrive = Uuid(random()?).to_string();
        let entry = Entry::new(&history.topic, history.topic_id);
        Ok(Self { producer, redrive, number: 0, entry })
    }

    fn key(&self) -> Bytes {
        format!("{}/{}/{}", self.entry.topic, self.redrive, self.number).into()
    }

    /// Writes the current entry, and returns its serialized value.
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

    /// Claims dead letters, so that no other redrive sends them concurrently.
    pub(super) async fn claim(
        &mut self,
        history: &mut RedriveHistory,
        positions: impl Iterator<Item = (PartitionIndex, i64)>,
    ) -> Result<ClaimConflicts, CliError> {
        self.entry.claim(positions);
        let value = self.write().await?;
        let (key, started_at) = (self.key(), Instant::now());
        loop {
            if let Some(conflicts) = history.read(Some((&key, &value))).await? {
                // Withdraw the rejected claims, so that they do not block other redrives.
                if self.entry.withdraw(&conflicts) {
                    self.write().await?;
                }
                return Ok(conflicts);
            }
            if started_at.elapsed() > READ_TIMEOUT {
                return Err(CliError::new(format!("{UNWRITTEN}: topic {REDRIVES_TOPIC} cannot be read")));
            }
        }
    }

    /// Marks an inclusive range of offsets as done: they were redriven, or are not dead letters.
    pub(super) fn add(&mut self, partition: PartitionIndex, first: i64, last: i64) {
        self.entry.add(partition, first, last);
    }

    /// Releases all claims, and writes the progress.
    pub(super) async fn settle(&mut self) -> Result<(), CliError> {
        self.entry.claim(std::iter::empty());
        let length = self.write().await?.len();
        if length > ENTRY_BYTES_MAX {
            self.number += 1;
            self.entry.clear();
        }
        Ok(())
    }

    /// Imports the legacy offsets, updates them for earlier releases, and removes the entries whose dead letters have
    /// been deleted. `starts` holds the log start offsets.
    pub(super) async fn finish(
        mut self,
        history: &mut RedriveHistory,
        starts: &SortedMap<PartitionIndex, i64>,
    ) -> Result<(), CliError> {
        for (partition, legacy_only) in history.legacy_only() {
            self.entry.add_all(partition, &legacy_only);
        }
        match self.entry.is_empty() {
            true => self.put(self.key(), None).await?,
            false => self.settle().await?,
        }
        history.refresh().await?;
        if !history.legacy.is_empty() {
            let sent = history.sent().into_iter();
            let positions = sent
                .map(|(partition, sent)| (PartitionName::new(&history.topic, partition.0), sent.metadata()));
            commit(&history.cluster, REDRIVES_GROUP, &positions.collect()).await?;
        }
        for key in history.ledger.obsolete(starts) {
            self.put(key, None).await?;
        }
        Ok(())
    }
}

/// Creates the redrives topic with the replication factor of the dead-letter topic, or else the highest factor that
/// the controller accepts. Only the controller knows which brokers may receive replicas, including offline ones.
async fn create(cluster: &Client, dead_letter_topic: &str) -> Result<(), CliError> {
    let failed = |error| CliError::call(UNWRITTEN, &error);
    let found = cluster.refresh(Some(&[dead_letter_topic])).await.map_err(failed)?;
    let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
    let replicas = partitions.map(|partition| partition.replica_nodes.len()).max().unwrap_or(1);
    let config =
        |(name, value): (&str, &str)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let topic = CreatableTopic {
        name: REDRIVES_TOPIC.to_owned(),
        num_partitions: 1,
        replication_factor: i16::try_from(replicas).unwrap_or(1),
        assignments: Vec::new(),
        configs: [
            ("cleanup.policy", "compact"),
            // The broker's clock alone determines the age of a claim.
            ("message.timestamp.type", "LogAppendTime"),
            ("segment.bytes", "16777216"),
        ]
        .map(config)
        .into(),
    };
    let mut request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false };
    let response = loop {
        let response = cluster.send_to_controller(&request).await.map_err(failed)?;
        let is_too_high =
            response.topics.iter().any(|it| it.error_code == ErrorCode::InvalidReplicationFactor);
        if !is_too_high || request.topics[0].replication_factor <= 1 {
            break response;
        }
        request.topics[0].replication_factor -= 1;
    };
    match response.topics.first() {
        Some(topic) if topic.error_code.is_error() && topic.error_code != ErrorCode::TopicAlreadyExists => {
            let message = topic.error_message.clone();
            Err(CliError::refused(format!("{UNWRITTEN}: topic {REDRIVES_TOPIC}"), topic.error_code, message))
        }
        _ => Ok(()),
    }
}

/// Returns the number of dead letters in a topic that have not been redriven, and the total number.
pub async fn count_pending(cluster: &Client, topic: &str) -> Result<(i64, i64), CliError> {
    let sent = RedriveHistory::open(cluster, topic).await?.sent();
    let partitions = topic_partitions(cluster, topic).await?;
    let starts = offsets::list(cluster, &partitions, offsets::EARLIEST).await?;
    let ends = offsets::list(cluster, &partitions, offsets::LATEST).await?;
    let of_partition = |(topic_partition, end): (&PartitionName, &i64)| {
        let start = starts.get(topic_partition).copied().unwrap_or(0);
        let left =
            sent.get(&topic_partition.partition).map_or(end - start, |sent| sent.count_unsent(start, *end));
        (left, end - start)
    };
    let sum = |(left, all): (i64, i64), (of_left, of_all): (i64, i64)| (left + of_left, all + of_all);
    Ok(ends.iter().map(of_partition).fold((0, 0), sum))
}

//! Validates records against a topic's limits, and assigns them to partitions. A leader rejects entire batches
//! and sees only its own partitions, so the HTTP API validates each record before it enqueues any.

use super::{NewRecord, ProduceSubmission, RecordDraft};
use crate::{RestApiError, RestErrorCode};
use highwater_core::batch::{self, BatchBuilder, Codec, TimestampType, ValidationRules};
use highwater_core::client::partitioner::{Partitioner, partition_for_key};
use highwater_core::config::TopicConfig;
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::Topic;
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// The destination topic of an HTTP produce request. It validates records against the topic's settings for
/// size, timestamps and compaction, and assigns them to partitions.
#[derive(Debug)]
pub struct ProduceTarget {
    topic: Arc<Topic>,
    rules: ValidationRules,
}

impl ProduceTarget {
    /// Creates the validator and partitioner for the records of a topic. Fails if the topic is a read-only copy
    /// of another cluster's topic (a mirror), unless the mirror is already being promoted to accept writes.
    pub fn new(topic: Arc<Topic>, config: &TopicConfig) -> Result<Self, RestApiError> {
        // If the mirror is already being promoted, accept the records; they wait until the promotion completes.
        if let Some(mirror) = config.mirror.as_ref().filter(|mirror| !mirror.is_becoming_writable) {
            let message = format!(
                "Topic {} is a mirror of another cluster, and takes writes after `highwater mirror promote {}`.",
                topic.name, mirror.name
            );
            return Err(RestApiError::with_code(409, 409, message));
        }
        Ok(Self { topic, rules: config.batch_rules(Timestamp::NONE) })
    }

    /// Rejects a record that the partition's leader would reject, or that names a nonexistent partition.
    pub fn check(
        &self,
        RecordDraft { partition, record }: &RecordDraft,
        now: Timestamp,
    ) -> Result<(), RestApiError> {
        if let Some(partition) = partition {
            crate::topics::find_partition(&self.topic, *partition)?;
        }
        if self.rules.is_compacted && record.key.is_none() {
            let message = format!("Topic {} is compacted, so each record needs a key.", self.topic.name);
            return Err(RestApiError::new(RestErrorCode::Invalid, message));
        }
        if self.rules.timestamp_type == TimestampType::CreateTime {
            self.check_time(record.timestamp, now)?;
        }
        self.check_size(record, now)
    }

    fn check_time(&self, timestamp: Timestamp, now: Timestamp) -> Result<(), RestApiError> {
        let (side, ms, ms_max) = match timestamp < now {
            true => ("before", now.ms_since(timestamp), self.rules.timestamp_before_ms_max),
            false => ("after", timestamp.ms_since(now), self.rules.timestamp_after_ms_max),
        };
        if ms <= ms_max {
            return Ok(());
        }
        let message = format!(
            "The timestamp is {ms} ms {side} the broker's time, and message.timestamp.{side}.max.ms of topic {} is \
             {ms_max}. Correct the timestamp or leave it out.",
            self.topic.name
        );
        Err(RestApiError::new(RestErrorCode::Invalid, message))
    }

    fn check_size(&self, record: &NewRecord, now: Timestamp) -> Result<(), RestApiError> {
        let bytes_max = self.batch_bytes_max();
        if fits(record.size_bytes(), bytes_max) {
            return Ok(());
        }
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        let bytes = builder.size_bytes();
        let rules = ValidationRules { now, ..self.rules };
        if bytes <= rules.batch_bytes_max && batch::validate(builder.build().bytes().clone(), &rules).is_ok()
        {
            return Ok(());
        }
        let setting = if bytes_max == rules.batch_bytes_max { "max.message.bytes" } else { "segment.bytes" };
        let growth = if bytes <= bytes_max { " and more with the topic's compression" } else { "" };
        let message = format!(
            "The record takes {bytes} bytes{growth}, and {setting} of topic {} is {bytes_max}. Send a smaller record or \
             raise that setting.",
            self.topic.name
        );
        Err(RestApiError::new(RestErrorCode::TooLarge, message))
    }

    fn batch_bytes_max(&self) -> usize {
        self.rules.batch_bytes_max.min(self.rules.segment_bytes_max)
    }

    /// Chooses one partition for all keyless records of a request, so that they stay in order. `bytes` is the
    /// total size of the request's records; the sticky `partitioner` uses it to decide when to switch
    /// partitions.
    pub fn choose_keyless_partition(&self, partitioner: &mut Partitioner, bytes: usize) -> PartitionIndex {
        let has_leader =
            |index| self.topic.partitions.get(&index).is_some_and(|state| state.leader.is_some());
        partitioner.partition(None, None, bytes, self.topic.partition_count(), has_leader).unwrap_or_default()
    }

    /// Assigns each record to a partition, as the Java producer does. Records with neither a partition nor a
    /// key go to `keyless_partition`. `memory_bytes` is the estimated memory that the HTTP request occupies.
    pub fn assign(
        &self,
        drafts: Vec<RecordDraft>,
        keyless_partition: PartitionIndex,
        memory_bytes: usize,
    ) -> ProduceSubmission {
        let partitions = self.topic.partition_count().max(1);
        let assign = |RecordDraft { partition, record }| {
            let by_key = || Some(partition_for_key(record.key.as_ref()?, partitions));
            (partition.or_else(by_key).unwrap_or(keyless_partition), record)
        };
        ProduceSubmission {
            topic: self.topic.name.clone(),
            topic_id: self.topic.id,
            batch_bytes_max: self.batch_bytes_max(),
            timestamp_type: self.rules.timestamp_type,
            memory_bytes,
            records: drafts.into_iter().map(assign).collect(),
        }
    }
}

/// Returns whether records of about `bytes` certainly fit into a batch, allowing for the batch header and for
/// growth through compression.
pub(super) const fn fits(bytes: usize, batch_bytes_max: usize) -> bool {
    bytes + bytes / 4 + 256 <= batch_bytes_max
}

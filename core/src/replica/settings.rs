//! The topic and broker settings that control a replica.

use crate::batch::TimestampType;
use std::time::Duration;

/// The settings that the replica state machine applies. Validation settings are in [`crate::batch::ValidationRules`], and
/// retention settings in [`crate::retention`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSettings {
    /// `min.insync.replicas`: the minimum ISR size for committing records and accepting `acks=all` writes.
    /// `None` selects the [default](crate::config::effective_min_isr).
    pub min_isr: Option<usize>,
    /// `highwater.acks.durable`: the high watermark counts only flushed records, so a power loss cannot remove
    /// records that were acknowledged with `acks=all` or read by a consumer.
    pub acks_durable: bool,
    /// Whether the high watermark passes a transactional batch only after a flush, even without `acks_durable`.
    pub has_durable_transactions: bool,
    /// `flush.messages`: the number of unflushed records that triggers a flush.
    pub flush_messages: i64,
    /// `flush.ms`: the maximum time before an appended record is flushed. `None` represents Kafka's "never".
    pub flush_interval: Option<Duration>,
    /// `message.timestamp.type`: whether records carry the producer's timestamp or the broker's append time.
    pub timestamp_type: TimestampType,
    /// `producer.id.expiration.ms`: how long the state of an idle producer is retained.
    pub producer_expiration_ms: i64,
    /// `producer.id.expiration.check.interval.ms`: the interval between checks for expired producers.
    pub producer_check_interval: Duration,
    /// `replica.lag.time.max.ms`: a follower that lags for longer than this is removed from the ISR.
    pub lag_max: Duration,
    /// Whether DeleteRecords requests are permitted. `cleanup.policy` must include `delete`, and a mirror topic
    /// must also apply its own retention instead of following the source cluster's.
    pub allow_deletion: bool,
    /// `delete.retention.ms`, or `None` if the topic is not compacted.
    pub tombstone_retention_ms: Option<i64>,
    /// Whether old records move from the local disk to the object store: `remote.storage.enable` is set and the
    /// topic is not compacted.
    pub is_tiering_enabled: bool,
    /// The condition under which a newly elected replica restores records from the partition's backup before it
    /// leads.
    pub backup: BackupRestorePolicy,
    /// Whether the topic's batches are copied from a source cluster, because it is a mirror topic that has not
    /// been promoted to accept writes.
    pub is_mirror: bool,
    /// `highwater.transaction.aborted.per.read.max`: the number of aborted transactions after which a
    /// `read_committed` read ends.
    pub aborted_per_read_max: usize,
}

impl Default for ReplicaSettings {
    /// Returns Kafka's default settings.
    fn default() -> Self {
        Self {
            min_isr: Some(1),
            acks_durable: false,
            has_durable_transactions: false,
            flush_messages: i64::MAX,
            flush_interval: None,
            timestamp_type: TimestampType::CreateTime,
            producer_expiration_ms: 86_400_000,
            producer_check_interval: Duration::from_secs(600),
            lag_max: Duration::from_millis(30_000),
            allow_deletion: true,
            tombstone_retention_ms: None,
            is_tiering_enabled: false,
            backup: BackupRestorePolicy::None,
            is_mirror: false,
            aborted_per_read_max: 500,
        }
    }
}

/// The condition under which a newly elected replica restores records from its partition's backup before it
/// leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupRestorePolicy {
    /// A newly elected replica does not restore missing records from the backup. Used for mirror topics, whose
    /// source cluster has the records.
    None,
    /// A newly elected replica restores records only if its log ends before the backup does. Used for compacted
    /// topics, where two valid logs may have different epochs because compaction removes records.
    IfShorter,
    /// A newly elected replica restores records if its log ends before the backup does, or if its latest epoch
    /// is older than the backup's. A log with a newer epoch than the backup is never restored.
    IfDifferent,
}

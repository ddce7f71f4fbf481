//! The settings of a topic that its replicas follow.

use crate::batch::TimestampType;
use std::time::Duration;

/// The settings that the replica itself obeys; those of validation are in [`crate::batch::Rules`], those of
/// retention in [`crate::retention`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// `highwater.acks.durable`: the high watermark counts flushed records only, so that acks=all and every
    /// reader see nothing that a power cut could take back.
    pub acks_durable: bool,
    /// `flush.messages`.
    pub flush_messages: i64,
    /// `flush.ms`; none if it is Kafka's "never".
    pub flush_interval: Option<Duration>,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_check_interval: Duration,
    /// `replica.lag.time.max.ms`: a follower that lacked something for longer leaves the ISR.
    pub lag_max: Duration,
    /// Whether `cleanup.policy` has `delete`, so that records may be deleted by request.
    pub deletes: bool,
    /// `remote.storage.enable` of a topic that is not compacted: old records are to leave the disk for the object store.
    pub tiers: bool,
    /// What the partition's backup is to a replica that is elected with less.
    pub backup: BackupUse,
    /// The topic is a mirror, and not promoted: its batches come from another cluster.
    pub is_mirror: bool,
    /// `highwater.transaction.aborted.per.read.max`.
    pub aborted_per_read_max: usize,
}

impl Default for Settings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            min_isr: 1,
            acks_durable: false,
            flush_messages: i64::MAX,
            flush_interval: None,
            timestamp_type: TimestampType::CreateTime,
            producer_expiration_ms: 86_400_000,
            producer_check_interval: Duration::from_secs(600),
            lag_max: Duration::from_millis(30_000),
            deletes: true,
            tiers: false,
            backup: BackupUse::None,
            is_mirror: false,
            aborted_per_read_max: 500,
        }
    }
}

/// Whether a replica takes records from its partition's backup before it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupUse {
    /// No: a mirror's source has the records.
    None,
    /// If its log is shorter. Compaction removes records, so the epochs of two good logs may differ.
    IfShorter,
    /// Also if its log goes on in an epoch that the backup has left behind.
    IfDifferent,
}

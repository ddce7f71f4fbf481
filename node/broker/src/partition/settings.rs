//! Converts effective topic and broker settings into the configurations of individual components: batch
//! validation, the log, the replica, the coordinators and the metadata quorum.
//!
//! The sources of settings and their precedence are handled in `highwater_core::config`.

use crate::storage::log::LogConfig;
use highwater_core::batch::{self, ValidationRules};
use highwater_core::config::{BrokerConfig, ConfigMap, TopicConfig};
use highwater_core::coordinator::CoordinatorConfig;
use highwater_core::coordinator::group::GroupConfig;
use highwater_core::coordinator::transaction::TransactionConfig;
use highwater_core::ids::ProducerEpoch;
use highwater_core::ids::TopicPartition;
use highwater_core::planted;
use highwater_core::quorum::QuorumConfig;
use highwater_core::replica;
use highwater_core::time::Timestamp;
use std::time::Duration;

/// The maximum number of bytes that a segment preallocates.
const PREALLOCATE_BYTES: u32 = 16 << 20;

/// The lower bound on the segment size that is derived from `local.retention.bytes` for a tiered topic.
const TIERED_SEGMENT_BYTES_MIN: u32 = 16 << 20;

/// Builds the timeouts and size limits of the metadata quorum. Only the static configuration (file, environment
/// and command line) can set them.
pub fn quorum_config(static_config: &ConfigMap) -> QuorumConfig {
    let defaults = QuorumConfig::default();
    let millis = |name: &str, default: Duration| {
        let configured = static_config.get(name).and_then(|value| value.trim().parse().ok());
        configured.filter(|ms| *ms > 0).map_or(default, Duration::from_millis)
    };
    // The default is also the maximum, because a larger reply would delay the quorum's other messages.
    let bytes = |name: &str, default: usize| {
        let configured = static_config.get(name).and_then(|value| value.trim().parse().ok());
        configured.map_or(default, |bytes: usize| bytes.clamp(1, default))
    };
    let fetch_timeout = millis("controller.quorum.fetch.timeout.ms", defaults.fetch_timeout);
    QuorumConfig {
        election_timeout: millis("controller.quorum.election.timeout.ms", defaults.election_timeout),
        fetch_timeout,
        // Fetch replies act as heartbeats, so several must fit into the timeout after which the leader is
        // considered lost.
        fetch_wait_max: defaults.fetch_wait_max.min(fetch_timeout / 5),
        fetch_bytes_max: bytes("controller.quorum.fetch.max.bytes", defaults.fetch_bytes_max),
        snapshot_chunk_bytes_max: bytes(
            "controller.quorum.fetch.snapshot.max.bytes",
            defaults.snapshot_chunk_bytes_max,
        ),
        ..defaults
    }
}

/// Returns the validation rules for batches that arrive at `now` in a produce request of version
/// `produce_version`.
pub(crate) fn batch_rules(topic: &TopicConfig, now: Timestamp, produce_version: i16) -> ValidationRules {
    // Produce version 7 introduced zstd (KIP-110).
    ValidationRules { allow_zstd: produce_version >= 7, ..topic.batch_rules(now) }
}

/// Builds the configuration of a partition's log.
pub(crate) fn log_config(topic: &TopicConfig, broker: &BrokerConfig, partition: TopicPartition) -> LogConfig {
    let compact = topic.cleanup_policy.compact;
    let lag_ms_max = topic.compaction_lag_ms_max.unwrap_or(i64::MAX);
    let segment_ms = if compact { topic.segment_ms.min(lag_ms_max) } else { topic.segment_ms };
    let uses_journal = (topic.acks_durable || topic.has_durable_transactions)
        && broker.maintenance.journal_bytes as usize >= highwater_core::journal::BLOCK_BYTES;
    LogConfig {
        segment_bytes: segment_bytes(topic),
        segment_ms: segment_ms - jitter_ms(topic.segment_jitter_ms.min(segment_ms), partition),
        index_interval_bytes: as_u32(topic.index_interval_bytes),
        segment_index_bytes_max: as_u32(topic.segment_index_bytes),
        file_delete_delay_ms: topic.file_delete_delay_ms,
        is_delete_policy: topic.cleanup_policy.delete,
        is_compact_policy: compact,
        retention_ms: topic.retention_ms,
        is_retention_default: topic.is_retention_default,
        retention_bytes: topic.retention_bytes.map(|bytes| u64::try_from(bytes).unwrap_or(0)),
        dirty_billionths_min: billionths(topic.cleanable_dirty_ratio_min),
        compaction_lag_ms_min: topic.compaction_lag_ms_min,
        compaction_lag_ms_max: lag_ms_max,
        delete_retention_ms: topic.delete_retention_ms,
        preallocate_bytes: if topic.preallocate { PREALLOCATE_BYTES } else { 0 },
        spare_bytes: 0,
        step_bytes: broker.maintenance.log_step_bytes as usize,
        journal_append_bytes_max: uses_journal
            .then_some(broker.maintenance.journal_append_bytes_max as usize),
        is_journal_for_durable_batches_only: topic.has_durable_transactions,
    }
}

/// Returns the topic's effective segment size. Only entire segments are removed from disk, so a tiered topic's
/// segments are limited to a quarter of `local.retention.bytes`. Otherwise the default `segment.bytes` of 1 GiB
/// would make that setting ineffective. The limit is never below `TIERED_SEGMENT_BYTES_MIN` or
/// `max.message.bytes`.
fn segment_bytes(topic: &TopicConfig) -> u32 {
    let local_bytes = topic.tiering.local_retention.size_bytes_max.filter(|_| topic.is_tiered());
    let quarter = local_bytes.and_then(|bytes| u32::try_from(bytes / 4).ok());
    // A batch must fit into a segment.
    let bytes_min = TIERED_SEGMENT_BYTES_MIN.max(as_u32(topic.message_bytes_max));
    as_u32(topic.segment_bytes).min(quarter.map_or(u32::MAX, |bytes| bytes.max(bytes_min)))
}

/// Returns the condition under which a newly elected replica of the topic restores records from the backup in
/// the object store before it leads. The policy also applies on a node without object store settings: if such a
/// node led without waiting for its backup, the backup would later be replaced by the node's shorter log.
const fn backup_restore_policy(topic: &TopicConfig) -> replica::BackupRestorePolicy {
    if topic.mirror.is_some() {
        replica::BackupRestorePolicy::None
    } else if topic.cleanup_policy.compact {
        replica::BackupRestorePolicy::IfShorter
    } else {
        replica::BackupRestorePolicy::IfDifferent
    }
}

/// Builds the settings of the replica state machine.
pub fn replica_settings(topic: &TopicConfig, broker: &BrokerConfig) -> replica::ReplicaSettings {
    replica::ReplicaSettings {
        min_isr: planted!(MinIsrAsSet, Some(1), topic.insync_replicas_min),
        acks_durable: topic.acks_durable,
        has_durable_transactions: topic.has_durable_transactions,
        flush_messages: topic.flush_messages.unwrap_or(i64::MAX),
        flush_interval: topic.flush_ms.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis),
        timestamp_type: topic.timestamp_type,
        producer_expiration_ms: i64::from(broker.producer_id_expiration_ms)
            * planted!(ProducerExpiryAsConfigured, 1000, 1),
        producer_check_interval: Duration::from_millis(
            broker.producer_id_check_interval_ms.unsigned_abs().into(),
        ),
        lag_max: Duration::from_millis(u64::try_from(broker.replica_lag_ms_max).unwrap_or(0)),
        allow_deletion: topic.cleanup_policy.delete
            && topic.mirror.as_ref().is_none_or(|mirror| mirror.has_local_retention),
        tombstone_retention_ms: topic.cleanup_policy.compact.then_some(topic.delete_retention_ms),
        is_tiering_enabled: topic.is_tiered(),
        backup: backup_restore_policy(topic),
        is_mirror: topic.mirror.is_some(),
        aborted_per_read_max: broker.transactions.aborted_per_read_max as usize,
    }
}

/// Builds the configuration of the coordinators that an internal topic hosts.
pub fn coordinator_config(broker: &BrokerConfig, topic: &TopicConfig) -> CoordinatorConfig {
    let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    let append_bytes_max = usize::try_from(topic.message_bytes_max).unwrap_or(0);
    let group = GroupConfig {
        session_timeout_ms_min: broker.group.session_timeout_ms_min,
        session_timeout_ms_max: broker.group.session_timeout_ms_max,
        share_session_timeout_max: millis(i64::from(broker.share.session_timeout_ms_max)),
        initial_rebalance_delay: millis(i64::from(broker.group.initial_rebalance_delay_ms)),
        members_max: usize::try_from(broker.group.size_max).unwrap_or(usize::MAX),
        offset_metadata_max: usize::try_from(broker.offsets.metadata_bytes_max).unwrap_or(0),
        offsets_retention: millis(broker.offsets.retention_ms),
        spares_unread_offsets: broker.offsets.is_retention_default,
        offsets_retention_check_interval: millis(broker.offsets.retention_check_interval_ms),
        append_bytes_max,
        ..GroupConfig::default()
    };
    let offsets_commit_timeout = millis(i64::from(broker.offsets.commit_timeout_ms));
    let transaction = TransactionConfig {
        timeout_ms_max: broker.transaction_timeout_ms_max,
        id_expiration_ms: i64::from(broker.transactions.id_expiration_ms),
        expiration_check_interval: millis(i64::from(broker.transactions.expiration_check_interval_ms)),
        producer_epoch_max: ProducerEpoch(broker.transactions.epoch_max),
        large_partitions_min: broker.transactions.large_partitions_min as usize,
    };
    CoordinatorConfig { append_bytes_max, offsets_commit_timeout, group, transaction }
}

/// Returns the partition's jitter for `segment.jitter.ms`, which keeps the partitions of a topic from rolling
/// simultaneously. Kafka picks the jitter at random; Highwater derives it from the partition's id, so that
/// simulation runs are reproducible.
fn jitter_ms(ms_max: i64, partition: TopicPartition) -> i64 {
    if ms_max <= 0 {
        return 0;
    }
    let mut identity = partition.topic_id.0.to_vec();
    identity.extend_from_slice(&partition.partition.0.to_be_bytes());
    i64::from(batch::crc32c(&identity)) % ms_max
}

fn billionths(ratio: f64) -> u32 {
    // Validation has ensured that the setting is between 0 and 1.
    (ratio.clamp(0.0, 1.0) * 1e9).round() as u32
}

fn as_u32(value: i32) -> u32 {
    u32::try_from(value).unwrap_or(0)
}

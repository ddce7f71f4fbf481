//! A topic's effective settings as typed fields, and the validation of a topic's overrides before they are
//! accepted.

use super::broker::segment_bytes_min;
use super::layers::{ConfigLayers, ConfigMap};
use super::throttled::ThrottledReplicas;
use super::topic_tiering::TopicTieringConfig;
use super::value::{parse_boolean, parse_long, split_list};
use super::{InvalidSettingValue, TOPIC, UnknownSetting};
use crate::batch::{Codec, Compression, Recompression, TimestampType, ValidationRules};
use crate::metadata::MirrorRole;
use crate::retention::RetentionLimits;
use crate::time::Timestamp;

/// The parsed `cleanup.policy` of a topic, with one flag per policy. Both flags may be set. Since Kafka 4.1,
/// both may also be unset, so that the topic retains all records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Whether compaction is enabled, which retains only the newest record of each key.
    pub compact: bool,
    /// Whether segments that exceed the retention limits are deleted.
    pub delete: bool,
}

/// The effective settings of a topic. A limit of `None` means unlimited.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy`: which of compaction and deletion apply to old records.
    pub cleanup_policy: CleanupPolicy,
    /// `compression.type` and the codec's level: whether and how the broker recompresses produced batches.
    pub recompression: Recompression,
    /// `delete.retention.ms`: how long compaction retains tombstones.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`: how long the files of deleted segments remain on disk.
    pub file_delete_delay_ms: i64,
    /// `follower.replication.throttled.replicas`: the replicas whose fetches are throttled when they are
    /// followers.
    pub follower_throttled: ThrottledReplicas,
    /// `leader.replication.throttled.replicas`: the replicas whose responses to followers are throttled when
    /// they are leaders.
    pub leader_throttled: ThrottledReplicas,
    /// `flush.messages`: the number of appended records that forces a flush; `None` means unlimited.
    pub flush_messages: Option<i64>,
    /// `flush.ms`: the time after which appended records are flushed; `None` means unlimited.
    pub flush_ms: Option<i64>,
    /// `highwater.acks.durable`: whether `acks=all` waits until the in-sync replicas have flushed the records
    /// to disk. As in Kafka, `flush.messages=1` implies this.
    pub acks_durable: bool,
    /// Whether the topic's transactional batches must be flushed although its other records need not be. No
    /// setting names this; it follows from the durability of `__transaction_state`.
    pub has_durable_transactions: bool,
    /// `errors.deadletterqueue.group.enable`: whether share groups may use this topic as a dead-letter queue.
    pub is_dead_letter_queue: bool,
    /// `index.interval.bytes`: the number of log bytes between two index entries.
    pub index_interval_bytes: i32,
    /// `max.compaction.lag.ms`: the age at which a record must be compacted; `None` means unlimited.
    pub compaction_lag_ms_max: Option<i64>,
    /// `min.compaction.lag.ms`: the age below which a record must not be compacted.
    pub compaction_lag_ms_min: i64,
    /// `max.decompressed.message.bytes`: the maximum decompressed size of a record in a compressed batch.
    pub decompressed_record_bytes_max: i32,
    /// `max.message.bytes`: the maximum size of a record batch.
    pub message_bytes_max: i32,
    /// `message.timestamp.after.max.ms`: how far a record's timestamp may be ahead of the broker's clock.
    pub timestamp_after_ms_max: i64,
    /// `message.timestamp.before.max.ms`: how much older than the broker's clock a record's timestamp may be.
    pub timestamp_before_ms_max: i64,
    /// `message.timestamp.type`: whether records carry the producer's create time or the broker's append time.
    pub timestamp_type: TimestampType,
    /// `min.cleanable.dirty.ratio`: the uncompacted fraction of a log at which compaction starts.
    pub cleanable_dirty_ratio_min: f64,
    /// `min.insync.replicas`: the minimum ISR size for a write with `acks=all` to succeed. `None` if nobody has
    /// set it; see [`super::effective_min_isr`].
    pub insync_replicas_min: Option<usize>,
    /// `preallocate`: whether segments preallocate their disk space.
    pub preallocate: bool,
    /// `retention.bytes`: the partition size above which the oldest segments are deleted; `None` means
    /// unlimited.
    pub retention_bytes: Option<i64>,
    /// `retention.ms`: how long records are retained; `None` means forever.
    pub retention_ms: Option<i64>,
    /// Whether nobody has set `retention.ms` or one of its broker synonyms. Retention by age then counts from a
    /// record's arrival, and spares the records that a share group has not finished.
    pub is_retention_default: bool,
    /// `segment.bytes`: the size at which the log rolls a new segment.
    pub segment_bytes: i32,
    /// `segment.index.bytes`: the index size at which the log rolls a new segment.
    pub segment_index_bytes: i32,
    /// `segment.jitter.ms`: the maximum random time by which a segment rolls early.
    pub segment_jitter_ms: i64,
    /// `segment.ms`: the segment age at which the log rolls a new segment.
    pub segment_ms: i64,
    /// The topic's tiered storage settings: when records are uploaded, and how long they remain on the local
    /// disk.
    pub tiering: TopicTieringConfig,
    /// `unclean.leader.election.enable`: whether an out-of-sync replica may become leader.
    pub unclean_leader_election: bool,
    /// Set if the topic is a mirror of a topic in another cluster, so that only the mirroring writes to it;
    /// `None` for an ordinary topic. This value comes from the cluster metadata, not from a setting.
    pub mirror: Option<MirrorRole>,
}

impl Default for TopicConfig {
    /// Returns the configuration of a topic without overrides, on a broker with default settings.
    fn default() -> Self {
        let empty = ConfigMap::new();
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &empty };
        Self::resolve(&layers, &empty)
    }
}

impl TopicConfig {
    /// Returns whether old records move from the local disk to the object store: `remote.storage.enable` is
    /// true and the topic is not compacted. A compacted topic is only backed up to the store.
    pub const fn is_tiered(&self) -> bool {
        self.tiering.is_enabled && !self.cleanup_policy.compact
    }

    /// Resolves the effective settings of a topic from its `overrides` and from `layers`, the broker's dynamic
    /// and static configuration. An invalid value falls back to the setting's default. That is only a
    /// safeguard: [`validate_topic`] checks overrides when they are set, and the broker checks its
    /// configuration file when it loads it.
    pub fn resolve(layers: &ConfigLayers<'_>, overrides: &ConfigMap) -> Self {
        let reader = TopicSettingsReader { layers, overrides };
        let cleanup_policy = reader.text("cleanup.policy");
        Self {
            cleanup_policy: CleanupPolicy {
                compact: split_list(&cleanup_policy).any(|policy| policy == "compact"),
                delete: split_list(&cleanup_policy).any(|policy| policy == "delete"),
            },
            recompression: reader.recompression(),
            delete_retention_ms: reader.long("delete.retention.ms"),
            file_delete_delay_ms: reader.long("file.delete.delay.ms"),
            follower_throttled: ThrottledReplicas::parse(
                &reader.text("follower.replication.throttled.replicas"),
            ),
            leader_throttled: ThrottledReplicas::parse(&reader.text("leader.replication.throttled.replicas")),
            flush_messages: reader.limit("flush.messages"),
            flush_ms: reader.limit("flush.ms"),
            acks_durable: reader.boolean("highwater.acks.durable") || reader.long("flush.messages") == 1,
            has_durable_transactions: false,
            is_dead_letter_queue: reader.boolean("errors.deadletterqueue.group.enable"),
            index_interval_bytes: reader.int("index.interval.bytes"),
            compaction_lag_ms_max: reader.limit("max.compaction.lag.ms"),
            compaction_lag_ms_min: reader.long("min.compaction.lag.ms"),
            decompressed_record_bytes_max: reader.int("max.decompressed.message.bytes"),
            message_bytes_max: reader.int("max.message.bytes"),
            timestamp_after_ms_max: reader.long("message.timestamp.after.max.ms"),
            timestamp_before_ms_max: reader.long("message.timestamp.before.max.ms"),
            timestamp_type: match reader.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            cleanable_dirty_ratio_min: reader.text("min.cleanable.dirty.ratio").parse().unwrap_or(0.5),
            insync_replicas_min: super::min_isr::configured(layers, overrides),
            preallocate: reader.boolean("preallocate"),
            retention_bytes: reader.limit("retention.bytes"),
            retention_ms: reader.limit("retention.ms"),
            is_retention_default: TOPIC
                .definition("retention.ms")
                .is_some_and(|it| layers.topic(overrides, it).source == super::ConfigSource::Default),
            segment_bytes: reader.int("segment.bytes"),
            segment_index_bytes: reader.int("segment.index.bytes"),
            segment_jitter_ms: reader.long("segment.jitter.ms"),
            segment_ms: reader.long("segment.ms"),
            tiering: TopicTieringConfig::resolve(&reader),
            unclean_leader_election: reader.boolean("unclean.leader.election.enable"),
            mirror: None,
        }
    }

    /// Adapts the settings for a topic that is mirrored from another cluster. Retention is disabled so that the
    /// log start offset follows that of the source topic, unless `role.has_local_retention` is set.
    pub(crate) fn with_mirror_role(mut self, role: MirrorRole) -> Self {
        if !role.has_local_retention {
            (self.retention_ms, self.retention_bytes) = (None, None);
        }
        Self { mirror: Some(role), ..self }
    }

    /// Returns the limits by which retention deletes the topic's records.
    pub fn retention_limits(&self) -> RetentionLimits {
        let size_bytes_max = self.retention_bytes.map(|bytes| u64::try_from(bytes).unwrap_or(0));
        RetentionLimits::new(self.cleanup_policy.delete, self.retention_ms, size_bytes_max)
    }

    /// Returns the topic's validation rules for a batch produced at `now`, such as size and timestamp limits.
    /// Rules that depend on the Produce request have their defaults, which the caller replaces.
    pub fn batch_rules(&self, now: Timestamp) -> ValidationRules {
        let bytes = |n: i32| usize::try_from(n).expect("validated as not negative");
        ValidationRules {
            now,
            batch_bytes_max: bytes(self.message_bytes_max),
            segment_bytes_max: bytes(self.segment_bytes),
            decompressed_record_bytes_max: bytes(self.decompressed_record_bytes_max) as u64,
            is_compacted: self.cleanup_policy.compact,
            timestamp_type: self.timestamp_type,
            timestamp_before_ms_max: self.timestamp_before_ms_max,
            timestamp_after_ms_max: self.timestamp_after_ms_max,
            recompression: self.recompression,
            ..ValidationRules::default()
        }
    }
}

/// Reads the effective values of one topic's settings as Rust types. An invalid value falls back to the
/// default.
pub(super) struct TopicSettingsReader<'a> {
    pub(super) layers: &'a ConfigLayers<'a>,
    pub(super) overrides: &'a ConfigMap,
}

impl TopicSettingsReader<'_> {
    pub(super) fn text(&self, name: &'static str) -> String {
        let definition =
            TOPIC.definition(name).expect("typed configs read only defined settings, which a test checks");
        let value = self.layers.topic(self.overrides, definition).text;
        let value = value.filter(|text| definition.validate(text).is_ok());
        value.map_or_else(|| definition.default.unwrap_or_default().to_owned(), |text| text.trim().to_owned())
    }

    pub(super) fn long(&self, name: &'static str) -> i64 {
        parse_long(&self.text(name)).expect("values and defaults are validated as numbers")
    }

    fn int(&self, name: &'static str) -> i32 {
        i32::try_from(self.long(name)).expect("validated as an INT")
    }

    pub(super) fn boolean(&self, name: &'static str) -> bool {
        parse_boolean(&self.text(name)).expect("validated as a BOOLEAN")
    }

    /// Reads a limit. Returns `None` for a negative value or `i64::MAX`, which are Kafka's two notations for
    /// unlimited.
    pub(super) fn limit(&self, name: &'static str) -> Option<i64> {
        Some(self.long(name)).filter(|n| (0..i64::MAX).contains(n))
    }

    fn recompression(&self) -> Recompression {
        let (codec, level) = match self.text("compression.type").as_str() {
            "uncompressed" => (Codec::None, None),
            "gzip" => (Codec::Gzip, Some(self.int("compression.gzip.level")).filter(|level| *level != -1)),
            "snappy" => (Codec::Snappy, None),
            "lz4" => (Codec::Lz4, None),
            "zstd" => (Codec::Zstd, Some(self.int("compression.zstd.level"))),
            _ => return Recompression::Keep,
        };
        Recompression::To(Compression { codec, level })
    }
}

/// The reason for rejecting a topic's overrides. Clients receive INVALID_CONFIG with this error's text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicConfig {
    /// A topic override names an unknown setting.
    #[error("{0}")]
    Unknown(UnknownSetting),
    /// A topic override has a value that is invalid for its setting.
    #[error("{0}")]
    Value(InvalidSettingValue),
    /// The topic's settings conflict with each other or with the broker's configuration. The string is the
    /// message for the client.
    #[error("{0}")]
    Conflict(String),
}

/// Validates a topic's overrides: their names, their values, and that the minimum compaction lag does not
/// exceed the maximum. `layers` is the broker's configuration, which supplies the minimum segment size and the
/// settings that the topic does not override. `validate_topic_tiering` checks the constraints between the
/// tiered storage settings.
pub fn validate_topic(layers: &ConfigLayers<'_>, overrides: &ConfigMap) -> Result<(), InvalidTopicConfig> {
    let segment_bytes_min = segment_bytes_min(layers);
    for (name, value) in overrides {
        let definition = TOPIC.lookup(name).map_err(InvalidTopicConfig::Unknown)?;
        definition.check_segment_bytes(value, segment_bytes_min).map_err(InvalidTopicConfig::Value)?;
        definition.validate(value).map_err(InvalidTopicConfig::Value)?;
    }
    let config = TopicConfig::resolve(layers, overrides);
    let (lag_min, lag_max) = (config.compaction_lag_ms_min, config.compaction_lag_ms_max.unwrap_or(i64::MAX));
    if lag_min > lag_max {
        return Err(InvalidTopicConfig::Conflict(format!(
            "min.compaction.lag.ms={lag_min} is larger than max.compaction.lag.ms={lag_max}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> ConfigMap {
        entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn resolve(static_config: &[(&str, &str)], overrides: &[(&str, &str)]) -> TopicConfig {
        let (empty, static_config) = (ConfigMap::new(), map(static_config));
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &static_config };
        TopicConfig::resolve(&layers, &map(overrides))
    }

    fn validation_error(overrides: &[(&str, &str)]) -> Option<String> {
        let empty = ConfigMap::new();
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &empty };
        validate_topic(&layers, &map(overrides)).err().map(|error| error.to_string())
    }

    #[test]
    fn segments_below_the_kafka_minimum_require_a_broker_setting() {
        let small = [("segment.bytes", "4096")];
        assert!(validation_error(&small).is_some_and(|message| message.ends_with("the minimum is 1048576")));

        let empty = ConfigMap::new();
        let static_config = map(&[("highwater.segment.bytes.min", "4096")]);
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &static_config };
        assert_eq!(validate_topic(&layers, &map(&small)), Ok(()));
        assert!(validate_topic(&layers, &map(&[("segment.bytes", "4095")])).is_err());
    }

    #[test]
    fn defaults_match_kafka() {
        let config = TopicConfig::default();
        assert_eq!(config.cleanup_policy, CleanupPolicy { compact: false, delete: true });
        assert_eq!(config.retention_ms, Some(7 * 24 * 3_600_000));
        assert_eq!((config.retention_bytes, config.flush_ms, config.flush_messages), (None, None, None));
        assert_eq!((config.segment_bytes, config.message_bytes_max), (1 << 30, 1_048_588));
        assert_eq!((config.timestamp_before_ms_max, config.timestamp_after_ms_max), (i64::MAX, 3_600_000));
        assert_eq!((config.recompression, config.acks_durable), (Recompression::Keep, true));
    }

    #[test]
    fn a_flush_after_each_record_makes_a_topic_durable() {
        let opt_out = ("highwater.acks.durable", "false");
        assert!(!resolve(&[opt_out], &[("flush.messages", "2")]).acks_durable);
        assert!(resolve(&[opt_out], &[("flush.messages", "1")]).acks_durable);
        assert!(resolve(&[opt_out, ("log.flush.interval.messages", "1")], &[]).acks_durable);
    }

    #[test]
    fn overrides_and_broker_settings_are_read() {
        let config = resolve(
            &[
                ("log.retention.hours", "2"),
                ("message.max.bytes", "5000"),
                ("highwater.acks.durable", "true"),
            ],
            &[
                ("cleanup.policy", "compact, delete"),
                ("compression.type", "zstd"),
                ("compression.zstd.level", "7"),
            ],
        );
        assert_eq!(config.cleanup_policy, CleanupPolicy { compact: true, delete: true });
        let zstd = Compression { codec: Codec::Zstd, level: Some(7) };
        assert_eq!(config.recompression, Recompression::To(zstd));
        assert_eq!(config.batch_rules(Timestamp(5)).batch_bytes_max, 5000);
        assert_eq!((config.retention_ms, config.message_bytes_max), (Some(7_200_000), 5000));
        assert!(config.acks_durable);
        assert_eq!(resolve(&[], &[("retention.ms", "-1")]).retention_ms, None);
        assert_eq!(resolve(&[], &[("retention.ms", "0")]).retention_ms, Some(0));
        assert!(resolve(&[], &[("retention.bytes", "1")]).is_retention_default);
        assert!(!resolve(&[], &[("retention.ms", "604800000")]).is_retention_default);
        assert!(!resolve(&[("log.retention.hours", "168")], &[]).is_retention_default);
    }

    #[test]
    fn an_invalid_stored_value_falls_back_to_the_default() {
        assert_eq!(resolve(&[("log.segment.bytes", "many")], &[]).segment_bytes, 1 << 30);
    }

    #[test]
    fn conflicting_overrides_are_rejected() {
        // The check applies under any cleanup policy, because the policy may change to `compact` later.
        assert_eq!(
            validation_error(&[("min.compaction.lag.ms", "100"), ("max.compaction.lag.ms", "50")]).as_deref(),
            Some("min.compaction.lag.ms=100 is larger than max.compaction.lag.ms=50")
        );
        assert_eq!(
            validation_error(&[("min.compaction.lag.ms", "50"), ("max.compaction.lag.ms", "50")]),
            None
        );
        assert!(validation_error(&[("no.such.setting", "1")]).is_some());
        assert_eq!(validation_error(&[("retention.ms", "1"), ("cleanup.policy", "compact")]), None);
    }
}

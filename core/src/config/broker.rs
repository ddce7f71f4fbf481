//! A broker's effective settings as typed fields.
//!
//! The settings can be resolved again whenever one of them changes at runtime. Listeners, directories and the
//! node id are not included: the node reads them once at startup.

use super::healing::HealingConfig;
use super::layers::{ConfigLayers, ConfigMap};
use super::schema::split_listener_setting;
use super::share::ShareLimits;
use super::tiering::TieringConfig;
use super::value::{parse_boolean, parse_long, split_list};
use super::{BROKER, InvalidSettingValue};
use crate::sorted::SortedMap;
use std::net::IpAddr;
use std::time::Duration;

/// The effective settings of a broker. Integer times are in milliseconds unless the field name gives another
/// unit, and a limit of `None` means unlimited.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerConfig {
    /// `auto.create.topics.enable`: whether the broker creates a missing topic when a client requests it.
    pub auto_create_topics: bool,
    /// `delete.topic.enable`: whether clients may delete topics.
    pub delete_topic: bool,
    /// `highwater.delete.internal.topic.enable`: whether clients may delete internal topics.
    pub delete_internal_topic: bool,
    /// `num.partitions`: the default number of partitions of a new topic.
    pub num_partitions: i32,
    /// `default.replication.factor`: the default replication factor of a new topic.
    pub default_replication_factor: i16,
    /// `broker.rack`: the rack or zone of this broker; `None` if unset or empty.
    pub rack: Option<String>,

    /// `socket.request.max.bytes`: the maximum size of a request.
    pub request_bytes_max: i32,
    /// `queued.max.request.bytes`: the memory limit, in bytes, for large incoming requests. `None` means
    /// unlimited, and results from a value of 0 or less.
    pub request_memory_max: Option<u64>,
    /// `socket.send.buffer.bytes`: the send buffer size of a client connection; −1 uses the operating system's
    /// default.
    pub socket_send_buffer_bytes: i32,
    /// `socket.receive.buffer.bytes`: the receive buffer size of a client connection; −1 uses the operating
    /// system's default.
    pub socket_receive_buffer_bytes: i32,
    /// `highwater.busy.poll.us`: how long a thread busy-polls for the next request of a client that sends small
    /// requests in sequence; 0 disables busy polling.
    pub busy_poll_micros: u64,
    /// `highwater.time.slice.us`: the Linux scheduler time slice for the threads that handle requests; 0 uses
    /// the kernel's default.
    pub time_slice_micros: u64,
    /// `max.connections`: the maximum number of open connections on the broker.
    pub connections_max: i32,
    /// `max.connections.per.ip`: the maximum number of open connections from one IP address.
    pub connections_per_ip_max: i32,
    /// `max.connections.per.ip.overrides`: connection limits for individual IP addresses, which replace the
    /// general per-address limit.
    pub connections_per_ip_overrides: SortedMap<IpAddr, i32>,
    /// `max.connection.creation.rate`: the maximum number of new connections per second.
    pub connection_creation_rate_max: i32,
    /// The connection limits of individual listeners, keyed by upper-case listener name.
    pub listener_limits: SortedMap<String, ListenerLimits>,
    /// `connections.max.idle.ms`: the idle time after which the broker closes a connection. `None` (a negative
    /// value in Kafka) means never.
    pub connections_idle_ms_max: Option<i64>,
    /// `request.timeout.ms`: how long the broker tries to forward a client's request to the controller.
    pub request_timeout_ms: i32,
    /// `max.request.partition.size.limit`: the maximum number of partitions in a DescribeTopicPartitions
    /// response.
    pub request_partitions_max: i32,

    /// `fetch.max.bytes`: the size limit for the records in a fetch response. A single larger batch is still
    /// sent.
    pub fetch_bytes_max: i32,
    /// `max.incremental.fetch.session.cache.slots`: the maximum number of cached fetch sessions.
    pub fetch_sessions_max: i32,

    /// `log.retention.check.interval.ms`: the interval between checks for segments that exceed their retention.
    pub log_retention_check_interval_ms: i64,
    /// `log.initial.task.delay.ms`: the delay between startup and the first retention or compaction run.
    pub log_initial_task_delay_ms: i64,
    /// `log.cleaner.enable`: whether log compaction is enabled.
    pub log_cleaner: bool,
    /// `log.cleaner.backoff.ms`: the pause between two rounds of compaction.
    pub log_cleaner_backoff_ms: i64,
    /// `log.cleaner.dedupe.buffer.size`: the memory that compaction may use for its map of keys.
    pub log_cleaner_dedupe_bytes: i64,
    /// `log.flush.offset.checkpoint.interval.ms`: the interval at which the broker checkpoints the recovery
    /// points of its logs.
    pub log_flush_checkpoint_interval_ms: i32,
    /// `log.segment.delete.delay.ms`: how long the files of a deleted replica remain on disk.
    pub log_delete_delay_ms: i64,
    /// `replica.high.watermark.checkpoint.interval.ms`: Kafka's interval between checkpoints of high
    /// watermarks. The setting has no effect in this broker.
    pub high_watermark_checkpoint_interval_ms: i64,
    /// `replica.lag.time.max.ms`: how long a follower may lag before the leader removes it from the ISR.
    pub replica_lag_ms_max: i64,
    /// `replica.fetch.wait.max.ms`: how long a follower's fetch waits at the leader for new records.
    pub replica_fetch_wait_ms_max: i32,
    /// `replica.fetch.backoff.ms`: the maximum backoff of a follower after failed fetches.
    pub replica_fetch_backoff_ms: i32,
    /// `replica.fetch.max.bytes`: the size limit per partition in a follower's fetch. A single larger batch is
    /// still sent.
    pub replica_fetch_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`: the size limit for all partitions together in a follower's fetch.
    pub replica_fetch_response_bytes_max: i32,
    /// `leader.replication.throttled.rate`: the bytes per second that this broker may send to followers for
    /// throttled partitions that it leads (KIP-73). `None` means unlimited.
    pub leader_throttled_rate: Option<i64>,
    /// `follower.replication.throttled.rate`: the bytes per second that this broker may fetch for throttled
    /// partitions that it follows. `None` means unlimited.
    pub follower_throttled_rate: Option<i64>,
    /// `replication.quota.window.num` and `replication.quota.window.size.seconds`: the sampling windows of the
    /// replication throttles.
    pub replication_quota_window: QuotaWindow,
    /// Whether `replica.selector.class` selects the rack-aware selector, so that consumers fetch from a replica
    /// in their own rack (KIP-392).
    pub is_selector_rack_aware: bool,
    /// `highwater.disk.free.bytes.min`: the free disk space below which the broker logs a warning; 0 disables
    /// the warning.
    pub disk_free_bytes_min: i64,
    /// `highwater.scrub.bytes.per.second`: the rate at which the broker rereads closed segments in the
    /// background to detect corruption (scrubbing); 0 disables scrubbing.
    pub scrub_bytes_per_second: i64,
    /// The sizes and intervals of background log maintenance: checkpoints, compaction, disk checks and scans
    /// for corruption.
    pub maintenance: MaintenanceConfig,
    /// The settings of tiered storage and backups, including the object store.
    pub tiering: TieringConfig,
    /// The settings with which the cluster restores its redundancy.
    pub healing: HealingConfig,
    /// `producer.id.expiration.ms`: how long a partition retains the state of an inactive producer.
    pub producer_id_expiration_ms: i32,
    /// `producer.id.expiration.check.interval.ms`: the interval between checks for expired producer ids.
    pub producer_id_check_interval_ms: i32,

    /// The classic group coordinator's limits.
    pub group: GroupLimits,
    /// The settings of the `__consumer_offsets` topic and of committed offsets.
    pub offsets: OffsetsConfig,
    /// The broker-wide limits of share groups, and the settings of the `__share_group_state` topic.
    pub share: ShareLimits,

    /// `quota.window.num` and `quota.window.size.seconds`: the sampling windows of client quotas.
    pub quota_window: QuotaWindow,
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`: the sampling windows of the
    /// controller mutation quota.
    pub controller_quota_window: QuotaWindow,

    /// `transaction.max.timeout.ms`: the longest transaction timeout that a producer may request.
    pub transaction_timeout_ms_max: i32,
    /// The settings of the `__transaction_state` topic and of transactions.
    pub transactions: TransactionsConfig,
    /// `auto.leader.rebalance.enable`: whether leadership moves back to the preferred replica automatically.
    pub auto_leader_rebalance: bool,
    /// `leader.imbalance.check.interval.seconds`: the interval between checks for partitions that their
    /// preferred replica could lead.
    pub leader_imbalance_check_interval_seconds: i64,
    /// `controlled.shutdown.enable`: whether the broker hands over the leadership of its partitions before it
    /// stops.
    pub controlled_shutdown: bool,
    /// `broker.session.timeout.ms`: the time without a heartbeat after which the controller fences a broker.
    pub broker_session_timeout_ms: i32,
    /// `broker.heartbeat.interval.ms`: the interval between a broker's heartbeats to the controller.
    pub broker_heartbeat_interval_ms: i32,
    /// `highwater.election.wait.ms`: how long an election that compares logs waits for offline replicas.
    pub election_wait_ms: i32,
}

/// The connection limits of one listener, which apply in addition to the broker-wide limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// `listener.name.NAME.max.connections`: the maximum number of open connections on the listener; `None` if
    /// unset.
    pub connections_max: Option<i32>,
    /// `listener.name.NAME.max.connection.creation.rate`: the maximum number of new connections per second on
    /// the listener; `None` if unset.
    pub connection_creation_rate_max: Option<i32>,
}

/// Limits of the classic group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLimits {
    /// `group.min.session.timeout.ms`: the shortest session timeout that a member may request.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`: the longest session timeout that a member may request.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`: how long a new group waits for more members before its first
    /// rebalance.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: the maximum number of members in a group.
    pub size_max: i32,
}

/// The settings of the `__consumer_offsets` topic and of the committed offsets that it stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetsConfig {
    /// `offsets.topic.num.partitions`: the number of partitions of `__consumer_offsets`.
    pub topic_partitions: i32,
    /// `offsets.topic.replication.factor`: the replication factor of `__consumer_offsets`. Topic creation caps
    /// it at the number of brokers.
    pub topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`: the segment size of `__consumer_offsets`.
    pub topic_segment_bytes: i32,
    /// `offsets.retention.minutes`, converted to milliseconds: how long the coordinator retains a committed
    /// offset that is no longer in use, because its group is empty or no longer subscribes to the topic.
    pub retention_ms: i64,
    /// Whether nobody has set `offsets.retention.minutes`. Offsets then outlive their group's unread records.
    pub is_retention_default: bool,
    /// `offsets.retention.check.interval.ms`: the interval between checks for expired offsets.
    pub retention_check_interval_ms: i64,
    /// `offset.metadata.max.bytes`: the maximum length of the metadata string of a committed offset.
    pub metadata_bytes_max: i32,
    /// `offsets.commit.timeout.ms`: how long an offset commit waits for replication before it fails.
    pub commit_timeout_ms: i32,
}

/// The sizes and intervals of background log maintenance: checkpoints, compaction, disk checks and scrubbing.
/// The defaults suit real disks; the simulator uses smaller values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceConfig {
    /// `highwater.checkpoint.grown.bytes`: the number of appended bytes after which an idle log is flushed and
    /// its recovery point checkpointed, which shortens recovery after a crash. A busy log is flushed after 64
    /// times as many bytes.
    pub checkpoint_growth_bytes: u64,
    /// `highwater.checkpoint.rolled.interval.ms`: the minimum time between two writes of recovery checkpoints
    /// that a segment roll or the growth of a log triggers. A log without an append for this long counts as
    /// idle, and is flushed after less growth than a busy log.
    pub checkpoint_interval_min: Duration,
    /// `highwater.cleaner.step.bytes`: the number of bytes that compaction, which works incrementally, reads at
    /// a time.
    pub cleaner_step_bytes: u32,
    /// `highwater.cleaner.steps.per.turn`: the number of compaction steps, each of which reads
    /// `highwater.cleaner.step.bytes`, after which compaction yields to other maintenance such as retention.
    pub cleaner_steps_per_turn: u32,
    /// `highwater.clock.jump.wait.ms`: how long a node waits after a jump of its wall clock before it expires
    /// data by the new time; 0 disables the wait.
    pub clock_jump_wait: Duration,
    /// `highwater.disk.full.check.interval.ms`: the interval between checks whether a full disk has free space
    /// again.
    pub full_disk_check_interval: Duration,
    /// `highwater.disk.spare.bytes`: the disk space reserved for the batches that are being written when the
    /// disk becomes full.
    pub disk_spare_bytes: u64,
    /// `highwater.disk.stall.ms`: how long a write or sync may block before the broker hands over the
    /// leadership of its partitions.
    pub disk_stall_timeout: Duration,
    /// `highwater.journal.append.bytes.max`: the bytes per flush above which a log bypasses the journal.
    pub journal_append_bytes_max: u32,
    /// `highwater.journal.bytes`: the maximum size of the journal's ring.
    pub journal_bytes: u32,
    /// `highwater.journal.checkpoint.interval.ms`: how long a journal entry may wait for a checkpoint.
    pub journal_checkpoint_interval: Duration,
    /// `highwater.log.step.bytes`: the number of log bytes that one step of a long operation processes, for
    /// example in recovery or in loading a coordinator.
    pub log_step_bytes: u32,
    /// `highwater.metadata.spare.bytes`: the disk space reserved for the metadata log, so that topics can be
    /// deleted on a full disk.
    pub metadata_spare_bytes: u32,
    /// `highwater.scrub.initial.delay.ms`: the delay between startup and the first background scan of closed
    /// segments for corruption.
    pub scrub_initial_delay: Duration,
    /// `highwater.scrub.interval.ms`: the minimum time between the starts of two background scans of closed
    /// segments for corruption.
    pub scrub_interval: Duration,
    /// `highwater.scrub.read.bytes.max`: the maximum size of one read during the background scan of closed
    /// segments for corruption.
    pub scrub_read_bytes_max: u32,
}

/// The settings of the `__transaction_state` topic and of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionsConfig {
    /// `transaction.state.log.num.partitions`: the number of partitions of `__transaction_state`.
    pub topic_partitions: i32,
    /// `transaction.state.log.replication.factor`: the replication factor of `__transaction_state`. Topic
    /// creation caps it at the number of brokers.
    pub topic_replication_factor: i16,
    /// `transaction.state.log.segment.bytes`: the segment size of `__transaction_state`.
    pub topic_segment_bytes: i32,
    /// `transaction.state.log.min.isr`: the minimum ISR size of `__transaction_state`.
    pub topic_insync_replicas_min: i32,
    /// `transactional.id.expiration.ms`: the time after which an unused transactional id expires.
    pub id_expiration_ms: i32,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: the interval between checks for expired
    /// transactional ids.
    pub expiration_check_interval_ms: i32,
    /// `highwater.transaction.epoch.max`: the highest epoch of a transactional producer, after which it
    /// receives a new producer id.
    pub epoch_max: i16,
    /// `highwater.transaction.aborted.per.read.max`: the number of aborted transactions after which a
    /// `read_committed` read of a partition ends, which keeps their list in the fetch response short.
    pub aborted_per_read_max: u32,
    /// `highwater.transaction.large.partitions.min`: once a transaction has this many partitions, the
    /// coordinator collects further implicit additions (KIP-890) for a few milliseconds and logs them in one
    /// record.
    pub large_partitions_min: u32,
}

/// The number and length of the sampling windows over which a quota's rate is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaWindow {
    /// The number of sampling windows over which a quota's rate is measured, including the current window.
    pub count: i32,
    /// The length of one sampling window of a quota, in seconds.
    pub seconds: i32,
}

impl Default for BrokerConfig {
    /// Returns the configuration of a broker on which no setting is set.
    fn default() -> Self {
        let empty = ConfigMap::new();
        Self::resolve(&ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &empty })
    }
}

impl BrokerConfig {
    /// Resolves the effective settings of a broker. Values are validated when they are set; a value that is
    /// invalid nevertheless falls back to the default.
    pub fn resolve(layers: &ConfigLayers<'_>) -> Self {
        let reader = BrokerSettingsReader::new(layers);
        Self {
            auto_create_topics: reader.boolean("auto.create.topics.enable"),
            delete_topic: reader.boolean("delete.topic.enable"),
            delete_internal_topic: reader.boolean("highwater.delete.internal.topic.enable"),
            num_partitions: reader.int("num.partitions"),
            default_replication_factor: reader.short("default.replication.factor"),
            rack: reader.text("broker.rack").filter(|rack| !rack.is_empty()),
            request_bytes_max: reader.int("socket.request.max.bytes"),
            request_memory_max: u64::try_from(reader.long("queued.max.request.bytes"))
                .ok()
                .filter(|max| *max > 0),
            socket_send_buffer_bytes: reader.int("socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: reader.int("socket.receive.buffer.bytes"),
            busy_poll_micros: u64::try_from(reader.long("highwater.busy.poll.us")).unwrap_or(0),
            time_slice_micros: u64::try_from(reader.long("highwater.time.slice.us")).unwrap_or(0),
            connections_max: reader.int("max.connections"),
            connections_per_ip_max: reader.int("max.connections.per.ip"),
            connections_per_ip_overrides: reader
                .text("max.connections.per.ip.overrides")
                .and_then(|text| parse_per_ip_overrides(&text).ok())
                .unwrap_or_default(),
            connection_creation_rate_max: reader.int("max.connection.creation.rate"),
            listener_limits: listener_limits(layers),
            connections_idle_ms_max: reader.limit("connections.max.idle.ms"),
            request_timeout_ms: reader.int("request.timeout.ms"),
            request_partitions_max: reader.int("max.request.partition.size.limit"),
            fetch_bytes_max: reader.int("fetch.max.bytes"),
            fetch_sessions_max: reader.int("max.incremental.fetch.session.cache.slots"),
            log_retention_check_interval_ms: reader.long("log.retention.check.interval.ms"),
            log_initial_task_delay_ms: reader.long("log.initial.task.delay.ms"),
            log_cleaner: reader.boolean("log.cleaner.enable"),
            log_cleaner_backoff_ms: reader.long("log.cleaner.backoff.ms"),
            log_cleaner_dedupe_bytes: reader.long("log.cleaner.dedupe.buffer.size"),
            log_flush_checkpoint_interval_ms: reader.int("log.flush.offset.checkpoint.interval.ms"),
            log_delete_delay_ms: reader.long("log.segment.delete.delay.ms"),
            high_watermark_checkpoint_interval_ms: reader
                .long("replica.high.watermark.checkpoint.interval.ms"),
            replica_lag_ms_max: reader.long("replica.lag.time.max.ms"),
            replica_fetch_wait_ms_max: reader.int("replica.fetch.wait.max.ms"),
            replica_fetch_backoff_ms: reader.int("replica.fetch.backoff.ms"),
            replica_fetch_bytes_max: reader.int("replica.fetch.max.bytes"),
            replica_fetch_response_bytes_max: reader.int("replica.fetch.response.max.bytes"),
            leader_throttled_rate: reader.limit("leader.replication.throttled.rate"),
            follower_throttled_rate: reader.limit("follower.replication.throttled.rate"),
            replication_quota_window: reader
                .window("replication.quota.window.num", "replication.quota.window.size.seconds"),
            is_selector_rack_aware: reader
                .text("replica.selector.class")
                .is_some_and(|class| class.ends_with("RackAwareReplicaSelector")),
            disk_free_bytes_min: reader.long("highwater.disk.free.bytes.min"),
            scrub_bytes_per_second: reader.long("highwater.scrub.bytes.per.second"),
            maintenance: MaintenanceConfig::resolve(&reader),
            tiering: TieringConfig::resolve(&reader),
            healing: HealingConfig::resolve(layers),
            producer_id_expiration_ms: reader.int("producer.id.expiration.ms"),
            producer_id_check_interval_ms: reader.int("producer.id.expiration.check.interval.ms"),
            group: GroupLimits::resolve(&reader),
            offsets: OffsetsConfig::resolve(&reader),
            share: ShareLimits::resolve(&reader),
            quota_window: reader.window("quota.window.num", "quota.window.size.seconds"),
            controller_quota_window: reader
                .window("controller.quota.window.num", "controller.quota.window.size.seconds"),
            transaction_timeout_ms_max: reader.int("transaction.max.timeout.ms"),
            transactions: TransactionsConfig::resolve(&reader),
            auto_leader_rebalance: reader.boolean("auto.leader.rebalance.enable"),
            leader_imbalance_check_interval_seconds: reader.long("leader.imbalance.check.interval.seconds"),
            controlled_shutdown: reader.boolean("controlled.shutdown.enable"),
            broker_session_timeout_ms: reader.int("broker.session.timeout.ms"),
            broker_heartbeat_interval_ms: reader.int("broker.heartbeat.interval.ms"),
            election_wait_ms: reader.int("highwater.election.wait.ms"),
        }
    }

    /// Checks the constraints on broker settings that their definitions cannot express: the retention times,
    /// the minimum segment size, the syntax of per-address connection limits, the order of the group session
    /// timeouts, and the object store's settings. Returns the first violation.
    pub fn validate(layers: &ConfigLayers<'_>) -> Result<(), InvalidSettingValue> {
        let reader = BrokerSettingsReader::new(layers);
        for name in ["log.retention.ms", "log.retention.minutes", "log.retention.hours"] {
            if reader.text(name).and_then(|text| parse_long(&text)).is_some_and(|n| n == 0 || n < -1) {
                let message = format!("{name} takes 1 and more, or -1 to keep records for ever");
                return Err(InvalidSettingValue(message));
            }
        }
        if let Some(text) = reader.text("log.segment.bytes") {
            let definition =
                BROKER.definition("log.segment.bytes").expect("the setting was just read, so it is defined");
            definition.check_segment_bytes(&text, segment_bytes_min(layers))?;
        }
        if let Some(text) = reader.text("max.connections.per.ip.overrides") {
            parse_per_ip_overrides(&text)?;
        }
        let group = GroupLimits::resolve(&reader);
        if group.session_timeout_ms_min > group.session_timeout_ms_max {
            return Err(InvalidSettingValue(format!(
                "group.min.session.timeout.ms={} is larger than group.max.session.timeout.ms={}",
                group.session_timeout_ms_min, group.session_timeout_ms_max
            )));
        }
        HealingConfig::validate(layers)?;
        TieringConfig::validate(&reader)
    }
}

impl GroupLimits {
    fn resolve(reader: &BrokerSettingsReader<'_>) -> Self {
        Self {
            session_timeout_ms_min: reader.int("group.min.session.timeout.ms"),
            session_timeout_ms_max: reader.int("group.max.session.timeout.ms"),
            initial_rebalance_delay_ms: reader.int("group.initial.rebalance.delay.ms"),
            size_max: reader.int("group.max.size"),
        }
    }
}

impl MaintenanceConfig {
    fn resolve(reader: &BrokerSettingsReader<'_>) -> Self {
        // The definitions of these settings allow no negative values.
        Self {
            checkpoint_growth_bytes: reader.long("highwater.checkpoint.grown.bytes").unsigned_abs(),
            checkpoint_interval_min: Duration::from_millis(
                reader.long("highwater.checkpoint.rolled.interval.ms").unsigned_abs(),
            ),
            cleaner_step_bytes: reader.int("highwater.cleaner.step.bytes").unsigned_abs(),
            cleaner_steps_per_turn: reader.int("highwater.cleaner.steps.per.turn").unsigned_abs(),
            clock_jump_wait: Duration::from_millis(
                reader.long("highwater.clock.jump.wait.ms").unsigned_abs(),
            ),
            full_disk_check_interval: Duration::from_millis(
                reader.long("highwater.disk.full.check.interval.ms").unsigned_abs(),
            ),
            disk_spare_bytes: reader.long("highwater.disk.spare.bytes").unsigned_abs(),
            disk_stall_timeout: Duration::from_millis(reader.long("highwater.disk.stall.ms").unsigned_abs()),
            journal_append_bytes_max: reader.int("highwater.journal.append.bytes.max").unsigned_abs(),
            journal_bytes: reader.int("highwater.journal.bytes").unsigned_abs(),
            journal_checkpoint_interval: Duration::from_millis(
                reader.long("highwater.journal.checkpoint.interval.ms").unsigned_abs(),
            ),
            log_step_bytes: reader.int("highwater.log.step.bytes").unsigned_abs(),
            metadata_spare_bytes: reader.int("highwater.metadata.spare.bytes").unsigned_abs(),
            scrub_initial_delay: Duration::from_millis(
                reader.long("highwater.scrub.initial.delay.ms").unsigned_abs(),
            ),
            scrub_interval: Duration::from_millis(reader.long("highwater.scrub.interval.ms").unsigned_abs()),
            scrub_read_bytes_max: reader.int("highwater.scrub.read.bytes.max").unsigned_abs(),
        }
    }
}

/// Returns `highwater.segment.bytes.min`, the smallest segment size that may be configured. A smaller size that
/// is already configured remains in effect.
pub(super) fn segment_bytes_min(layers: &ConfigLayers<'_>) -> i32 {
    BrokerSettingsReader::new(layers).int("highwater.segment.bytes.min")
}

impl TransactionsConfig {
    fn resolve(reader: &BrokerSettingsReader<'_>) -> Self {
        Self {
            topic_partitions: reader.int("transaction.state.log.num.partitions"),
            topic_replication_factor: reader.short("transaction.state.log.replication.factor"),
            topic_segment_bytes: reader.int("transaction.state.log.segment.bytes"),
            topic_insync_replicas_min: reader.int("transaction.state.log.min.isr"),
            id_expiration_ms: reader.int("transactional.id.expiration.ms"),
            expiration_check_interval_ms: reader
                .int("transaction.remove.expired.transaction.cleanup.interval.ms"),
            epoch_max: reader.short("highwater.transaction.epoch.max"),
            aborted_per_read_max: reader.int("highwater.transaction.aborted.per.read.max").unsigned_abs(),
            large_partitions_min: reader.int("highwater.transaction.large.partitions.min").unsigned_abs(),
        }
    }
}

impl OffsetsConfig {
    fn resolve(reader: &BrokerSettingsReader<'_>) -> Self {
        Self {
            topic_partitions: reader.int("offsets.topic.num.partitions"),
            topic_replication_factor: reader.short("offsets.topic.replication.factor"),
            topic_segment_bytes: reader.int("offsets.topic.segment.bytes"),
            retention_ms: reader.long("offsets.retention.minutes") * 60_000,
            is_retention_default: reader.layers.find("offsets.retention.minutes").is_none(),
            retention_check_interval_ms: reader.long("offsets.retention.check.interval.ms"),
            metadata_bytes_max: reader.int("offset.metadata.max.bytes"),
            commit_timeout_ms: reader.int("offsets.commit.timeout.ms"),
        }
    }
}

/// Reads the effective values of broker settings as Rust types. An invalid value falls back to the default.
pub(super) struct BrokerSettingsReader<'a> {
    layers: &'a ConfigLayers<'a>,
}

impl<'a> BrokerSettingsReader<'a> {
    pub(super) const fn new(layers: &'a ConfigLayers<'a>) -> Self {
        Self { layers }
    }

    pub(super) fn text(&self, name: &'static str) -> Option<String> {
        let definition =
            BROKER.definition(name).expect("typed configs read only defined settings, which a test checks");
        let value = self.layers.broker(definition).text.filter(|text| definition.validate(text).is_ok());
        value.as_deref().or(definition.default).map(|text| text.trim().to_owned())
    }

    pub(super) fn long(&self, name: &'static str) -> i64 {
        let text = self.text(name).expect("every numeric setting read here has a default");
        parse_long(&text).expect("values and defaults are validated as numbers")
    }

    pub(super) fn int(&self, name: &'static str) -> i32 {
        i32::try_from(self.long(name)).expect("validated as an INT")
    }

    /// Reads a setting as an `i16`. Kafka declares some 16-bit settings as INT, so a value out of range becomes
    /// `i16::MAX`.
    pub(super) fn short(&self, name: &'static str) -> i16 {
        i16::try_from(self.long(name)).unwrap_or(i16::MAX)
    }

    pub(super) fn boolean(&self, name: &'static str) -> bool {
        let text = self.text(name).expect("booleans have a default");
        parse_boolean(&text).expect("validated as a BOOLEAN")
    }

    /// Reads a limit. Returns `None` (unlimited) for a negative value or `i64::MAX`.
    pub(super) fn limit(&self, name: &'static str) -> Option<i64> {
        Some(self.long(name)).filter(|n| (0..i64::MAX).contains(n))
    }

    fn window(&self, count: &'static str, seconds: &'static str) -> QuotaWindow {
        QuotaWindow { count: self.int(count), seconds: self.int(seconds) }
    }
}

/// The names of the connection limits that can also be set per listener, with the prefix `listener.name.NAME.`.
pub const LISTENER_LIMITS: [&str; 2] = ["max.connections", "max.connection.creation.rate"];

/// Collects the per-listener connection limits, keyed by upper-case listener name (KIP-402, KIP-612).
fn listener_limits(layers: &ConfigLayers<'_>) -> SortedMap<String, ListenerLimits> {
    let mut limits: SortedMap<String, ListenerLimits> = SortedMap::new();
    // In order of increasing precedence, so that later layers overwrite earlier ones.
    for map in [layers.static_config, layers.dynamic_default, layers.dynamic] {
        for (name, text) in map {
            let Some((listener, setting)) = split_listener_setting(name) else { continue };
            let value = || {
                let definition = BROKER.definition(setting)?;
                definition.validate(text).ok()?;
                i32::try_from(parse_long(text)?).ok()
            };
            if !LISTENER_LIMITS.contains(&setting) {
                continue;
            }
            let listener_entry = limits.entry(listener.to_ascii_uppercase()).or_default();
            match setting {
                "max.connections" => listener_entry.connections_max = value(),
                _ => listener_entry.connection_creation_rate_max = value(),
            }
        }
    }
    limits
}

/// Parses the `address:count` pairs of `max.connections.per.ip.overrides`. The last colon is the separator, so
/// IPv6 addresses need no brackets.
fn parse_per_ip_overrides(text: &str) -> Result<SortedMap<IpAddr, i32>, InvalidSettingValue> {
    let parse_pair = |item: &str| {
        let (address, count) = item.rsplit_once(':')?;
        let address = address.trim_start_matches('[').trim_end_matches(']').parse().ok()?;
        Some((address, count.trim().parse().ok().filter(|count| *count >= 0)?))
    };
    split_list(text)
        .map(|item| {
            parse_pair(item).ok_or_else(|| {
                InvalidSettingValue(format!(
                    "max.connections.per.ip.overrides: '{item}' is not ADDRESS:COUNT with an IP address"
                ))
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> ConfigMap {
        entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn with_static_config<T>(static_config: &[(&str, &str)], read: impl Fn(&ConfigLayers<'_>) -> T) -> T {
        let (empty, static_config) = (ConfigMap::new(), map(static_config));
        read(&ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &static_config })
    }

    #[test]
    fn defaults_match_kafka() {
        let config = BrokerConfig::default();
        assert!(config.auto_create_topics && config.delete_topic && config.log_cleaner);
        assert_eq!((config.num_partitions, config.default_replication_factor), (1, 1));
        assert_eq!(config.request_bytes_max, 100 << 20);
        assert_eq!((config.connections_max, config.connections_idle_ms_max), (i32::MAX, Some(600_000)));
        assert_eq!(config.offsets.retention_ms, 7 * 24 * 3_600_000);
        assert_eq!(config.offsets.topic_partitions, 50);
        assert_eq!(config.group.initial_rebalance_delay_ms, 3000);
        assert_eq!(config.quota_window, QuotaWindow { count: 11, seconds: 1 });
        assert_eq!(config.rack, None);
    }

    #[test]
    fn per_ip_overrides_accept_ipv6_addresses() {
        let text = "127.0.0.1:5, ::1:7,[fe80::1]:9";
        let config = with_static_config(&[("max.connections.per.ip.overrides", text)], BrokerConfig::resolve);
        let expected = [("127.0.0.1", 5), ("::1", 7), ("fe80::1", 9)];
        let expected = expected.map(|(ip, n)| (ip.parse().expect("an address"), n));
        assert_eq!(config.connections_per_ip_overrides, SortedMap::from(expected));
        assert!(
            with_static_config(&[("max.connections.per.ip.overrides", "here:5")], BrokerConfig::validate)
                .is_err()
        );
    }

    #[test]
    fn per_listener_limits_are_independent_of_broker_limits() {
        let static_config = map(&[
            ("listener.name.outside.max.connections", "5"),
            ("listener.name.outside.max.connection.creation.rate", "7"),
            ("max.connections", "9"),
        ]);
        let (empty, dynamic) = (ConfigMap::new(), map(&[("listener.name.OUTSIDE.max.connections", "6")]));
        let config = BrokerConfig::resolve(&ConfigLayers {
            dynamic: &dynamic,
            dynamic_default: &empty,
            static_config: &static_config,
        });
        let expected = ListenerLimits { connections_max: Some(6), connection_creation_rate_max: Some(7) };
        assert_eq!(config.listener_limits, SortedMap::from([("OUTSIDE".to_owned(), expected)]));
        assert_eq!(config.connections_max, 9);
    }

    #[test]
    fn inconsistent_settings_are_rejected() {
        assert_eq!(with_static_config(&[("log.retention.hours", "-1")], BrokerConfig::validate), Ok(()));
        let small_segments = [("log.segment.bytes", "4096"), ("highwater.segment.bytes.min", "1024")];
        assert!(with_static_config(&small_segments[..1], BrokerConfig::validate).is_err());
        assert_eq!(with_static_config(&small_segments, BrokerConfig::validate), Ok(()));
        assert!(with_static_config(&[("log.retention.ms", "0")], BrokerConfig::validate).is_err());
        assert!(
            with_static_config(&[("group.min.session.timeout.ms", "9999999")], BrokerConfig::validate)
                .is_err()
        );
    }
}

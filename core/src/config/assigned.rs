//! Typed settings of the groups whose assignment the broker computes: consumer groups (KIP-848) and streams
//! groups (KIP-1071).

use std::time::Duration;

use super::{BROKER, ConfigLayers, ConfigMap, GROUP, split_list};

/// The effective settings of a consumer group (KIP-848) or a streams group (KIP-1071).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedGroupConfig {
    /// `consumer.heartbeat.interval.ms` or `streams.heartbeat.interval.ms`: the interval at which members send
    /// heartbeats.
    pub heartbeat_interval_ms: i32,
    /// `consumer.session.timeout.ms` or `streams.session.timeout.ms`: the time without a heartbeat after which
    /// the coordinator removes a member.
    pub session_timeout_ms: i32,
    /// `consumer.assignment.interval.ms` or `streams.assignment.interval.ms`: the minimum time between two
    /// computations of the assignment.
    pub assignment_interval: Duration,
    /// `group.consumer.max.size` or `group.streams.max.size`: the maximum number of members in the group.
    pub members_max: usize,
    /// The assignors listed in `group.consumer.assignors` that this broker supports. The first is the default.
    /// Empty for a streams group.
    pub assignors: Vec<&'static str>,
    /// Whether `group.consumer.migration.policy` allows converting a non-empty classic group to a consumer
    /// group.
    pub can_upgrade: bool,
    /// Whether `group.consumer.migration.policy` allows converting a non-empty consumer group back to a classic
    /// group.
    pub can_downgrade: bool,
    /// `streams.initial.rebalance.delay.ms`: how long a new streams group waits for more members before its
    /// first assignment.
    pub initial_rebalance_delay: Duration,
    /// `streams.num.standby.replicas`: the number of standby replicas of each task's state.
    pub standby_replicas: usize,
    /// `streams.num.warmup.replicas`: the maximum number of warm-up replicas in the group at one time.
    pub warmup_replicas_max: usize,
    /// `streams.acceptable.recovery.lag`: the maximum lag, in records, at which a member counts as caught up
    /// and can take over a task.
    pub recovery_lag_max: i64,
    /// `streams.task.offset.interval.ms`: the interval at which members report their task offsets.
    pub task_offset_interval_ms: i32,
}

impl AssignedGroupConfig {
    /// The name of the assignor that spreads the partitions of all subscribed topics evenly over the members.
    pub(crate) const UNIFORM: &str = "uniform";
    /// The name of the assignor that assigns equally numbered partitions of different topics to the same
    /// member.
    pub(crate) const RANGE: &str = "range";

    /// Resolves the effective settings of a consumer group from the group's `overrides` and the broker's
    /// settings.
    pub fn for_consumer_group(layers: &ConfigLayers<'_>, overrides: &ConfigMap) -> Self {
        let values = GroupSettingsReader(layers, overrides);
        let policy = values.text("group.consumer.migration.policy").to_lowercase();
        let supported_assignor =
            |name: &str| match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
                Self::UNIFORM | "UniformAssignor" => Some(Self::UNIFORM),
                Self::RANGE | "RangeAssignor" => Some(Self::RANGE),
                _ => None,
            };
        Self {
            heartbeat_interval_ms: values.number("consumer.heartbeat.interval.ms"),
            session_timeout_ms: values.number("consumer.session.timeout.ms"),
            assignment_interval: Duration::from_millis(values.number("consumer.assignment.interval.ms")),
            members_max: values.number("group.consumer.max.size"),
            assignors: split_list(&values.text("group.consumer.assignors"))
                .filter_map(supported_assignor)
                .collect(),
            can_upgrade: matches!(&*policy, "bidirectional" | "upgrade"),
            can_downgrade: matches!(&*policy, "bidirectional" | "downgrade"),
            ..Self::default()
        }
    }

    /// Resolves the effective settings of a streams group from the group's `overrides` and the broker's
    /// settings.
    pub fn for_streams_group(layers: &ConfigLayers<'_>, overrides: &ConfigMap) -> Self {
        let values = GroupSettingsReader(layers, overrides);
        Self {
            heartbeat_interval_ms: values.number("streams.heartbeat.interval.ms"),
            session_timeout_ms: values.number("streams.session.timeout.ms"),
            assignment_interval: Duration::from_millis(values.number("streams.assignment.interval.ms")),
            members_max: values.number("group.streams.max.size"),
            initial_rebalance_delay: Duration::from_millis(
                values.number("streams.initial.rebalance.delay.ms"),
            ),
            standby_replicas: values.number("streams.num.standby.replicas"),
            warmup_replicas_max: values.number("streams.num.warmup.replicas"),
            recovery_lag_max: values.number("streams.acceptable.recovery.lag"),
            task_offset_interval_ms: values.number("streams.task.offset.interval.ms"),
            ..Self::default()
        }
    }
}

/// Reads effective values from the broker's configuration layers and one group's overrides.
struct GroupSettingsReader<'a>(&'a ConfigLayers<'a>, &'a ConfigMap);

impl GroupSettingsReader<'_> {
    /// Returns the effective value of the group or broker setting `name`. An invalid value falls back to the
    /// default, and a setting without a value yields an empty string.
    ///
    /// # Panics
    /// Panics if `name` is neither a group setting nor a broker setting.
    fn text(&self, name: &str) -> String {
        let group_value = GROUP.definition(name).map(|setting| (setting, self.0.group(self.1, setting)));
        let broker_value = || BROKER.definition(name).map(|setting| (setting, self.0.broker(setting)));
        let (setting, value) =
            group_value.or_else(broker_value).expect("typed configs read only defined settings");
        let value = value.text.filter(|text| setting.validate(text).is_ok());
        value.as_deref().or(setting.default).unwrap_or_default().trim().to_owned()
    }

    fn number<T: std::str::FromStr + Default>(&self, name: &str) -> T {
        self.text(name).parse().unwrap_or_default()
    }
}

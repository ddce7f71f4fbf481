//! The settings of groups that the broker assigns, as values.

use std::time::Duration;

use super::{BROKER, ConfigMap, GROUP, Layers, list};

/// The effective settings of a consumer group (KIP-848) or a streams group (KIP-1071).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedGroupConfig {
    /// `consumer.heartbeat.interval.ms`; this and the next three have a twin for `streams`.
    pub heartbeat_interval_ms: i32,
    /// `consumer.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `consumer.assignment.interval.ms`
    pub assignment_interval: Duration,
    /// `group.consumer.max.size`
    pub members_max: usize,
    /// Those of `group.consumer.assignors` that there are. The first is the default.
    pub assignors: Vec<&'static str>,
    /// By `group.consumer.migration.policy`: whether a classic group with members may become a consumer group.
    pub may_upgrade: bool,
    /// The same for the way back.
    pub may_downgrade: bool,
    /// `streams.initial.rebalance.delay.ms`
    pub initial_delay: Duration,
    /// `streams.num.standby.replicas`
    pub standbys: usize,
    /// `streams.num.warmup.replicas`
    pub warmups_max: usize,
    /// `streams.acceptable.recovery.lag`
    pub recovery_lag_max: i64,
    /// `streams.task.offset.interval.ms`
    pub task_offset_interval_ms: i32,
}

impl AssignedGroupConfig {
    /// The assignor that evens out the partitions of all topics together.
    pub(crate) const UNIFORM: &str = "uniform";
    /// The assignor that keeps partitions of one number together.
    pub(crate) const RANGE: &str = "range";

    /// Of a consumer group with these overrides.
    pub fn of_consumers(layers: &Layers<'_>, overrides: &ConfigMap) -> Self {
        let values = Values(layers, overrides);
        let policy = values.text("group.consumer.migration.policy").to_lowercase();
        let known = |name: &str| match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.")
        {
            Self::UNIFORM | "UniformAssignor" => Some(Self::UNIFORM),
            Self::RANGE | "RangeAssignor" => Some(Self::RANGE),
            _ => None,
        };
        Self {
            heartbeat_interval_ms: values.number("consumer.heartbeat.interval.ms"),
            session_timeout_ms: values.number("consumer.session.timeout.ms"),
            assignment_interval: Duration::from_millis(values.number("consumer.assignment.interval.ms")),
            members_max: values.number("group.consumer.max.size"),
            assignors: list(&values.text("group.consumer.assignors")).filter_map(known).collect(),
            may_upgrade: matches!(&*policy, "bidirectional" | "upgrade"),
            may_downgrade: matches!(&*policy, "bidirectional" | "downgrade"),
            ..Self::default()
        }
    }

    /// Of a streams group with these overrides.
    pub fn of_streams(layers: &Layers<'_>, overrides: &ConfigMap) -> Self {
        let values = Values(layers, overrides);
        Self {
            heartbeat_interval_ms: values.number("streams.heartbeat.interval.ms"),
            session_timeout_ms: values.number("streams.session.timeout.ms"),
            assignment_interval: Duration::from_millis(values.number("streams.assignment.interval.ms")),
            members_max: values.number("group.streams.max.size"),
            initial_delay: Duration::from_millis(values.number("streams.initial.rebalance.delay.ms")),
            standbys: values.number("streams.num.standby.replicas"),
            warmups_max: values.number("streams.num.warmup.replicas"),
            recovery_lag_max: values.number("streams.acceptable.recovery.lag"),
            task_offset_interval_ms: values.number("streams.task.offset.interval.ms"),
            ..Self::default()
        }
    }
}

struct Values<'a>(&'a Layers<'a>, &'a ConfigMap);

impl Values<'_> {
    /// A setting of the group or of the broker. A value that is bad nevertheless counts as not set.
    fn text(&self, name: &str) -> String {
        let of_group = GROUP.definition(name).map(|setting| (setting, self.0.group(self.1, setting)));
        let of_broker = || BROKER.definition(name).map(|setting| (setting, self.0.broker(setting)));
        let (setting, value) = of_group.or_else(of_broker).expect("typed views name settings of the tables");
        let value = value.text.filter(|text| setting.validate(text).is_ok());
        value.as_deref().or(setting.default).unwrap_or_default().trim().to_owned()
    }

    fn number<T: std::str::FromStr + Default>(&self, name: &str) -> T {
        self.text(name).parse().unwrap_or_default()
    }
}

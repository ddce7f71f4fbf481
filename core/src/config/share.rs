//! Typed settings of share groups: the effective settings of one group, and the broker-wide limits for all
//! groups.

use super::GROUP;
use super::broker::BrokerSettingsReader;
use super::layers::{ConfigLayers, ConfigMap};
use super::value::{parse_boolean, parse_long};
use crate::share::{RetryBackoff, default_dead_letter_topic};
use std::time::Duration;

/// The effective settings of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `share.heartbeat.interval.ms`: the interval at which members send heartbeats.
    pub heartbeat_interval_ms: i32,
    /// `share.session.timeout.ms`: the time without a heartbeat after which the coordinator removes a member.
    pub session_timeout: Duration,
    /// `share.auto.offset.reset`: where the group starts to read a partition for which it has no state.
    /// `None` if it is unset, which leaves the choice to the first member.
    pub offset_reset: Option<ShareOffsetReset>,
    /// Whether `share.isolation.level` is `read_committed`, so that the group receives no records of open or
    /// aborted transactions.
    pub is_read_committed: bool,
    /// `share.record.lock.duration.ms`: how long a member holds the acquisition lock on a record.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`: the maximum number of delivery attempts for a record.
    pub deliveries_max: u16,
    /// `share.partition.max.record.locks`: the maximum number of records of one partition that the group's
    /// members can have acquired at one time.
    pub locks_max: usize,
    /// `share.renew.acknowledge.enable`: whether a member may renew the acquisition lock on a record.
    pub can_renew: bool,
    /// The backoff between deliveries of a failed record: `highwater.retry.delay.ms`,
    /// `highwater.retry.delay.factor` and `highwater.retry.delay.max.ms`.
    pub retries: RetryBackoff,
    /// The lower limit of the first backoff after a failure that a member reports with a reason. Zero if
    /// `highwater.retry.delay.ms` is set.
    pub failure_delay_min: Duration,
    /// `errors.deadletterqueue.topic.name`: `None` if it is unset, and empty if the group has opted out. See
    /// [`ShareGroupConfig::dead_letter_topic_for`].
    pub dead_letter_topic: Option<String>,
    /// The broker setting `errors.deadletterqueue.topic.name.prefix`.
    pub dead_letter_prefix: String,
    /// `errors.deadletterqueue.copy.record.enable`: whether a record in the dead-letter topic contains a copy
    /// of the failed record instead of only a reference to it.
    pub should_copy_record: bool,
    /// `highwater.deadletterqueue.rate.max`: the number of records of one partition that may go to the
    /// dead-letter topic within a minute before the group pauses that partition; 0 means no limit.
    pub dead_letter_rate_max: usize,
    /// How long a member waits for its acknowledgements to be persisted. The value comes from the broker
    /// setting `share.coordinator.write.timeout.ms`; groups cannot override it.
    pub write_timeout: Duration,
}

/// The position at which a share group starts to read a partition (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareOffsetReset {
    /// Start at the oldest record in the log.
    Earliest,
    /// Start at the end of the log, with the next record produced.
    Latest,
    /// Start at the first record that is no older than the given duration (KIP-1106).
    ByDuration(Duration),
}

/// The broker-wide limits of share groups, and the settings of the `__share_group_state` topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareLimits {
    /// `group.share.max.size`: the maximum number of members in a share group.
    pub members_max: i32,
    /// `group.share.max.share.sessions`: the maximum number of share sessions on one broker.
    pub sessions_max: i32,
    /// `group.share.max.session.timeout.ms`: the longest session timeout that a share group may configure.
    pub session_timeout_ms_max: i32,
    /// `share.coordinator.state.topic.num.partitions`: the number of partitions of `__share_group_state`.
    pub topic_partitions: i32,
    /// `share.coordinator.state.topic.replication.factor`: the replication factor of `__share_group_state`.
    /// Topic creation caps it at the number of brokers.
    pub topic_replication_factor: i16,
    /// `share.coordinator.state.topic.min.isr`: the minimum ISR size of `__share_group_state`. The effective
    /// minimum is capped at the number of replicas.
    pub topic_insync_replicas_min: i16,
    /// `share.coordinator.state.topic.segment.bytes`: the segment size of `__share_group_state`.
    pub topic_segment_bytes: i32,
    /// `share.coordinator.write.timeout.ms`: how long a member waits for a write of share state to be
    /// replicated.
    pub write_timeout_ms: i32,
    /// `errors.deadletterqueue.auto.create.topics.enable`: whether the broker creates a share group's
    /// dead-letter topic when it is needed.
    pub auto_create_dead_letter_topics: bool,
}

impl ShareLimits {
    pub(super) fn resolve(reader: &BrokerSettingsReader<'_>) -> Self {
        Self {
            members_max: reader.int("group.share.max.size"),
            sessions_max: reader.int("group.share.max.share.sessions"),
            session_timeout_ms_max: reader.int("group.share.max.session.timeout.ms"),
            topic_partitions: reader.int("share.coordinator.state.topic.num.partitions"),
            topic_replication_factor: reader.short("share.coordinator.state.topic.replication.factor"),
            topic_insync_replicas_min: reader.short("share.coordinator.state.topic.min.isr"),
            topic_segment_bytes: reader.int("share.coordinator.state.topic.segment.bytes"),
            write_timeout_ms: reader.int("share.coordinator.write.timeout.ms"),
            auto_create_dead_letter_topics: reader
                .boolean("errors.deadletterqueue.auto.create.topics.enable"),
        }
    }
}

impl Default for ShareGroupConfig {
    /// Returns the configuration of a group without overrides, on a broker with default settings.
    fn default() -> Self {
        let empty = ConfigMap::new();
        Self::resolve(
            &ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &empty },
            &empty,
        )
    }
}

impl ShareGroupConfig {
    /// Resolves the effective settings of a share group with the given overrides. An invalid value falls back
    /// to the default.
    pub fn resolve(layers: &ConfigLayers<'_>, overrides: &ConfigMap) -> Self {
        let text = |name: &str| {
            let definition = GROUP.definition(name).expect("typed configs read only defined settings");
            let value = layers.group(overrides, definition).text;
            let value = value.filter(|text| definition.validate(text).is_ok());
            value.as_deref().or(definition.default).unwrap_or_default().trim().to_owned()
        };
        let number =
            |name: &str| parse_long(&text(name)).expect("values and defaults are validated as numbers");
        let millis = |name: &str| Duration::from_millis(u64::try_from(number(name)).unwrap_or(0));
        let explicit = |name: &str| overrides.contains_key(name).then(|| text(name));
        let delay = text("highwater.retry.delay.ms").parse().ok().map(Duration::from_millis);
        let broker = BrokerSettingsReader::new(layers);
        Self {
            heartbeat_interval_ms: i32::try_from(number("share.heartbeat.interval.ms")).unwrap_or(i32::MAX),
            session_timeout: millis("share.session.timeout.ms"),
            offset_reset: explicit("share.auto.offset.reset").as_deref().map(ShareOffsetReset::parse),
            is_read_committed: text("share.isolation.level") == "read_committed",
            lock_duration: millis("share.record.lock.duration.ms"),
            deliveries_max: u16::try_from(number("share.delivery.count.limit")).unwrap_or(u16::MAX),
            locks_max: usize::try_from(number("share.partition.max.record.locks")).unwrap_or(0),
            can_renew: parse_boolean(&text("share.renew.acknowledge.enable")).unwrap_or(true),
            retries: RetryBackoff {
                initial: delay.unwrap_or_default(),
                factor_percent: parse_factor_percent(&text("highwater.retry.delay.factor")),
                max: millis("highwater.retry.delay.max.ms"),
            },
            failure_delay_min: delay.map_or(RetryBackoff::AFTER_FAILURE.initial, |_| Duration::ZERO),
            dead_letter_topic: explicit("errors.deadletterqueue.topic.name"),
            dead_letter_prefix: broker.text("errors.deadletterqueue.topic.name.prefix").unwrap_or_default(),
            should_copy_record: parse_boolean(&text("errors.deadletterqueue.copy.record.enable"))
                .unwrap_or(true),
            dead_letter_rate_max: usize::try_from(number("highwater.deadletterqueue.rate.max")).unwrap_or(0),
            write_timeout: {
                let limits = ShareLimits::resolve(&broker);
                Duration::from_millis(u64::try_from(limits.write_timeout_ms).unwrap_or(0))
            },
        }
    }

    /// Whether the group writes dead letters, which it does unless it has opted out.
    pub fn has_dead_letters(&self) -> bool {
        self.dead_letter_topic.as_deref() != Some("")
    }

    /// Returns the topic for the dead letters of the topic `source`. The name is empty if the group has opted out.
    pub fn dead_letter_topic_for(&self, group_id: &str, source: &str) -> String {
        let default = || default_dead_letter_topic(&self.dead_letter_prefix, group_id, source);
        self.dead_letter_topic.clone().unwrap_or_else(default)
    }
}

/// Parses the growth factor of the retry delay and returns it in percent. The factor is clamped to the range
/// from 1 to 1000, so the delay never shrinks.
fn parse_factor_percent(text: &str) -> u32 {
    let factor = text.parse::<f64>().unwrap_or(1.0).clamp(1.0, 1000.0);
    (factor * 100.0).round() as u32
}

impl ShareOffsetReset {
    fn parse(text: &str) -> Self {
        match text.strip_prefix("by_duration:") {
            Some(duration) => Self::ByDuration(parse_duration(duration).unwrap_or_default()),
            None if text == "earliest" => Self::Earliest,
            None => Self::Latest,
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, such as `P1DT2H30M0.5S`. `M` always means
/// minutes. Returns `None` for any other unit or an invalid number.
fn parse_duration(text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    let mut number = String::new();
    for c in text.strip_prefix(['P', 'p'])?.chars() {
        let unit = match c.to_ascii_uppercase() {
            '0'..='9' | '.' => {
                number.push(c);
                continue;
            }
            'T' if number.is_empty() => continue,
            'D' => 86_400.0,
            'H' => 3_600.0,
            'M' => 60.0,
            'S' => 1.0,
            _ => return None,
        };
        seconds += std::mem::take(&mut number).parse::<f64>().ok()? * unit;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_overrides_take_precedence_over_broker_settings() {
        let map = |entries: &[(&str, &str)]| -> ConfigMap {
            entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        let (empty, static_config) = (map(&[]), map(&[("group.share.record.lock.duration.ms", "20000")]));
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &static_config };
        let broker_defaults = ShareGroupConfig::resolve(&layers, &empty);
        assert_eq!(broker_defaults.lock_duration, Duration::from_secs(20));
        assert_eq!((broker_defaults.deliveries_max, broker_defaults.offset_reset), (5, None));
        let overridden = map(&[
            ("share.record.lock.duration.ms", "15000"),
            ("share.auto.offset.reset", "by_duration:P1DT1H30M0.5S"),
        ]);
        let overridden = ShareGroupConfig::resolve(&layers, &overridden);
        assert_eq!(overridden.lock_duration, Duration::from_secs(15));
        assert_eq!(
            overridden.offset_reset,
            Some(ShareOffsetReset::ByDuration(Duration::from_millis(91_800_500)))
        );
    }

    #[test]
    fn explicit_settings_replace_the_safe_defaults() {
        let setting = |name: &str, value: &str| ConfigMap::from_iter([(name.to_owned(), value.to_owned())]);
        let (empty, prefix) =
            (ConfigMap::new(), setting("errors.deadletterqueue.topic.name.prefix", "dead."));
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &prefix };
        let with = |name, value| ShareGroupConfig::resolve(&layers, &setting(name, value));
        let default = ShareGroupConfig::resolve(&layers, &empty);
        assert!(default.has_dead_letters() && default.is_read_committed);
        assert_eq!(default.dead_letter_topic_for("g", "t"), "dead.g--from.t");
        assert_eq!(
            (default.retries.initial, default.failure_delay_min),
            (Duration::ZERO, Duration::from_secs(1))
        );
        assert_eq!(with("highwater.retry.delay.ms", "0").failure_delay_min, Duration::ZERO);
        assert_eq!(
            with("errors.deadletterqueue.topic.name", "dead.x").dead_letter_topic_for("g", "t"),
            "dead.x"
        );
        assert!(!with("errors.deadletterqueue.topic.name", " ").has_dead_letters());
    }
}

//! Typed settings of share groups: the effective settings of one group, and the broker-wide limits for all
//! groups.

use super::GROUP;
use super::broker::Reader;
use super::layers::{ConfigMap, Layers};
use super::value::{parse_boolean, parse_long};
use crate::share::Retries;
use std::time::Duration;

/// The effective settings of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `share.heartbeat.interval.ms`: the interval at which members send heartbeats.
    pub heartbeat_interval_ms: i32,
    /// `share.session.timeout.ms`: the time without a heartbeat after which the coordinator removes a member.
    pub session_timeout: Duration,
    /// `share.auto.offset.reset`: where the group starts to read a partition for which it has no state.
    pub begins_at: ShareBegin,
    /// Whether `share.isolation.level` is `read_committed`, so that the group receives no records of open or
    /// aborted transactions.
    pub is_committed_only: bool,
    /// `share.record.lock.duration.ms`: how long a member holds the acquisition lock on a record.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`: the maximum number of delivery attempts for a record.
    pub deliveries_max: u16,
    /// `share.partition.max.record.locks`: the maximum number of records of one partition that the group's
    /// members can have acquired at one time.
    pub locks_max: usize,
    /// `share.renew.acknowledge.enable`: whether a member may renew the acquisition lock on a record.
    pub may_renew: bool,
    /// The backoff between deliveries of a failed record: `highwater.retry.delay.ms`,
    /// `highwater.retry.delay.factor` and `highwater.retry.delay.max.ms`.
    pub retries: Retries,
    /// `errors.deadletterqueue.topic.name`: the group's dead-letter topic; `None` if the group has no
    /// dead-letter queue.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`: whether a dead letter contains a copy of the original
    /// record instead of only a reference to it.
    pub copies_record: bool,
    /// `highwater.deadletterqueue.rate.max`: the number of dead letters per minute and partition at which the
    /// group pauses that partition; 0 means never.
    pub deaths_max: usize,
    /// How long a member waits for its acknowledgements to be persisted. The value comes from the broker
    /// setting `share.coordinator.write.timeout.ms`; groups cannot override it.
    pub write_timeout: Duration,
}

/// The position at which a share group starts to read a partition (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareBegin {
    /// Start at the oldest record in the log.
    Earliest,
    /// Start at the end of the log, with the next record produced.
    Latest,
    /// Start at the first record that is no older than the given duration (KIP-1106).
    Ago(Duration),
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
    pub creates_dead_letter_topics: bool,
}

impl ShareLimits {
    pub(super) fn resolve(read: &Reader<'_>) -> Self {
        Self {
            members_max: read.int("group.share.max.size"),
            sessions_max: read.int("group.share.max.share.sessions"),
            session_timeout_ms_max: read.int("group.share.max.session.timeout.ms"),
            topic_partitions: read.int("share.coordinator.state.topic.num.partitions"),
            topic_replication_factor: read.short("share.coordinator.state.topic.replication.factor"),
            topic_insync_replicas_min: read.short("share.coordinator.state.topic.min.isr"),
            topic_segment_bytes: read.int("share.coordinator.state.topic.segment.bytes"),
            write_timeout_ms: read.int("share.coordinator.write.timeout.ms"),
            creates_dead_letter_topics: read.boolean("errors.deadletterqueue.auto.create.topics.enable"),
        }
    }
}

impl Default for ShareGroupConfig {
    /// Returns the configuration of a group without overrides, on a broker with default settings.
    fn default() -> Self {
        let empty = ConfigMap::new();
        Self::resolve(&Layers { dynamic: &empty, dynamic_default: &empty, fixed: &empty }, &empty)
    }
}

impl ShareGroupConfig {
    /// Resolves the effective settings of a share group with the given overrides. An invalid value falls back
    /// to the default.
    pub fn resolve(layers: &Layers<'_>, overrides: &ConfigMap) -> Self {
        let text = |name: &str| {
            let definition = GROUP.definition(name).expect("typed configs read only defined settings");
            let value = layers.group(overrides, definition).text;
            let value = value.filter(|text| definition.validate(text).is_ok());
            value.as_deref().or(definition.default).unwrap_or_default().trim().to_owned()
        };
        let number =
            |name: &str| parse_long(&text(name)).expect("values and defaults are validated as numbers");
        let millis = |name: &str| Duration::from_millis(u64::try_from(number(name)).unwrap_or(0));
        Self {
            heartbeat_interval_ms: i32::try_from(number("share.heartbeat.interval.ms")).unwrap_or(i32::MAX),
            session_timeout: millis("share.session.timeout.ms"),
            begins_at: ShareBegin::parse(&text("share.auto.offset.reset")),
            is_committed_only: text("share.isolation.level") == "read_committed",
            lock_duration: millis("share.record.lock.duration.ms"),
            deliveries_max: u16::try_from(number("share.delivery.count.limit")).unwrap_or(u16::MAX),
            locks_max: usize::try_from(number("share.partition.max.record.locks")).unwrap_or(0),
            may_renew: parse_boolean(&text("share.renew.acknowledge.enable")).unwrap_or(true),
            retries: Retries {
                first: millis("highwater.retry.delay.ms"),
                factor_percent: percent(&text("highwater.retry.delay.factor")),
                longest: millis("highwater.retry.delay.max.ms"),
            },
            dead_letter_topic: Some(text("errors.deadletterqueue.topic.name"))
                .filter(|name| !name.is_empty()),
            copies_record: parse_boolean(&text("errors.deadletterqueue.copy.record.enable")).unwrap_or(true),
            deaths_max: usize::try_from(number("highwater.deadletterqueue.rate.max")).unwrap_or(0),
            write_timeout: {
                let limits = ShareLimits::resolve(&Reader::new(layers));
                Duration::from_millis(u64::try_from(limits.write_timeout_ms).unwrap_or(0))
            },
        }
    }
}

/// Parses the growth factor of the retry delay and returns it in percent. The factor is clamped to the range
/// from 1 to 1000, so the delay never shrinks.
fn percent(text: &str) -> u32 {
    let factor = text.parse::<f64>().unwrap_or(1.0).clamp(1.0, 1000.0);
    (factor * 100.0).round() as u32
}

impl ShareBegin {
    fn parse(text: &str) -> Self {
        match text.strip_prefix("by_duration:") {
            Some(duration) => Self::Ago(parse_duration(duration).unwrap_or_default()),
            None if text == "earliest" => Self::Earliest,
            None => Self::Latest,
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, such as `P1DT2H30M0.5S`.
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
    fn a_group_goes_before_its_broker() {
        let map = |entries: &[(&str, &str)]| -> ConfigMap {
            entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        let (empty, fixed) = (map(&[]), map(&[("group.share.record.lock.duration.ms", "20000")]));
        let layers = Layers { dynamic: &empty, dynamic_default: &empty, fixed: &fixed };
        let of_broker = ShareGroupConfig::resolve(&layers, &empty);
        assert_eq!(of_broker.lock_duration, Duration::from_secs(20));
        assert_eq!((of_broker.deliveries_max, of_broker.begins_at), (5, ShareBegin::Latest));
        let own = map(&[
            ("share.record.lock.duration.ms", "15000"),
            ("share.auto.offset.reset", "by_duration:P1DT1H30M0.5S"),
        ]);
        let own = ShareGroupConfig::resolve(&layers, &own);
        assert_eq!(own.lock_duration, Duration::from_secs(15));
        assert_eq!(own.begins_at, ShareBegin::Ago(Duration::from_millis(91_800_500)));
    }
}

//! Synonyms: the broker settings that supply the value of an unset topic, group or broker setting, with the
//! unit conversion for each.

/// A broker setting that supplies the value of another setting when that other setting is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerSynonym {
    /// The name of the broker setting that supplies the value of another, unset setting.
    pub name: &'static str,
    /// The conversion from the synonym's unit to the unit of the setting that it supplies.
    pub conversion: UnitConversion,
}

/// The conversion from a synonym's unit to the unit of the setting that it supplies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitConversion {
    /// No conversion: both settings use the same unit.
    Identity,
    /// Converts hours to milliseconds.
    HoursToMillis,
    /// Converts minutes to milliseconds.
    MinutesToMillis,
}

impl UnitConversion {
    /// Converts a setting's value from hours or minutes to milliseconds; any negative number becomes -1
    /// (unlimited). Returns `text` unchanged if no conversion is needed, or if it is not a number, so that
    /// validation can reject it.
    pub fn apply(self, text: &str) -> std::borrow::Cow<'_, str> {
        let factor = match self {
            Self::Identity => return text.into(),
            Self::MinutesToMillis => 60_000,
            Self::HoursToMillis => 3_600_000,
        };
        match super::parse_long(text) {
            // −1 hours means unlimited, as does −1 ms.
            Some(n) if n < 0 => "-1".into(),
            Some(n) => n.saturating_mul(factor).to_string().into(),
            None => text.into(),
        }
    }
}

const fn same_unit(name: &'static str) -> BrokerSynonym {
    BrokerSynonym { name, conversion: UnitConversion::Identity }
}

const fn hours(name: &'static str) -> BrokerSynonym {
    BrokerSynonym { name, conversion: UnitConversion::HoursToMillis }
}

const fn minutes(name: &'static str) -> BrokerSynonym {
    BrokerSynonym { name, conversion: UnitConversion::MinutesToMillis }
}

/// The broker synonyms of each topic setting, highest precedence first. The table is sorted by topic setting
/// for binary search.
const TOPIC_SYNONYMS: &[(&str, &[BrokerSynonym])] = &[
    ("cleanup.policy", &[same_unit("log.cleanup.policy")]),
    ("compression.gzip.level", &[same_unit("compression.gzip.level")]),
    ("compression.lz4.level", &[same_unit("compression.lz4.level")]),
    ("compression.type", &[same_unit("compression.type")]),
    ("compression.zstd.level", &[same_unit("compression.zstd.level")]),
    ("delete.retention.ms", &[same_unit("log.cleaner.delete.retention.ms")]),
    ("file.delete.delay.ms", &[same_unit("log.segment.delete.delay.ms")]),
    ("flush.messages", &[same_unit("log.flush.interval.messages")]),
    ("flush.ms", &[same_unit("log.flush.interval.ms"), same_unit("log.flush.scheduler.interval.ms")]),
    ("highwater.acks.durable", &[same_unit("highwater.acks.durable")]),
    ("index.interval.bytes", &[same_unit("log.index.interval.bytes")]),
    ("local.retention.bytes", &[same_unit("log.local.retention.bytes")]),
    ("local.retention.ms", &[same_unit("log.local.retention.ms")]),
    ("max.compaction.lag.ms", &[same_unit("log.cleaner.max.compaction.lag.ms")]),
    ("max.decompressed.message.bytes", &[same_unit("max.decompressed.message.bytes")]),
    ("max.message.bytes", &[same_unit("message.max.bytes")]),
    ("message.timestamp.after.max.ms", &[same_unit("log.message.timestamp.after.max.ms")]),
    ("message.timestamp.before.max.ms", &[same_unit("log.message.timestamp.before.max.ms")]),
    ("message.timestamp.type", &[same_unit("log.message.timestamp.type")]),
    ("min.cleanable.dirty.ratio", &[same_unit("log.cleaner.min.cleanable.ratio")]),
    ("min.compaction.lag.ms", &[same_unit("log.cleaner.min.compaction.lag.ms")]),
    ("min.insync.replicas", &[same_unit("min.insync.replicas")]),
    ("preallocate", &[same_unit("log.preallocate")]),
    ("remote.copy.lag.bytes", &[same_unit("log.remote.copy.lag.bytes")]),
    ("remote.copy.lag.ms", &[same_unit("log.remote.copy.lag.ms")]),
    ("retention.bytes", &[same_unit("log.retention.bytes")]),
    (
        "retention.ms",
        &[same_unit("log.retention.ms"), minutes("log.retention.minutes"), hours("log.retention.hours")],
    ),
    ("segment.bytes", &[same_unit("log.segment.bytes")]),
    ("segment.index.bytes", &[same_unit("log.index.size.max.bytes")]),
    ("segment.jitter.ms", &[same_unit("log.roll.jitter.ms"), hours("log.roll.jitter.hours")]),
    ("segment.ms", &[same_unit("log.roll.ms"), hours("log.roll.hours")]),
    ("unclean.leader.election.enable", &[same_unit("unclean.leader.election.enable")]),
];

/// Families of broker settings that configure the same value. Within a family, the setting with the highest
/// precedence comes first.
const BROKER_SYNONYMS: &[&[BrokerSynonym]] = &[
    &[same_unit("log.flush.interval.ms"), same_unit("log.flush.scheduler.interval.ms")],
    &[same_unit("log.retention.ms"), minutes("log.retention.minutes"), hours("log.retention.hours")],
    &[same_unit("log.roll.ms"), hours("log.roll.hours")],
    &[same_unit("log.roll.jitter.ms"), hours("log.roll.jitter.hours")],
];

/// Returns the broker settings that supply the value of the topic setting `name` for topics that do not
/// override it, highest precedence first. The result is empty if there are none.
pub fn topic_synonyms(name: &str) -> &'static [BrokerSynonym] {
    TOPIC_SYNONYMS
        .binary_search_by(|(topic, _)| (*topic).cmp(name))
        .map_or(&[], |index| TOPIC_SYNONYMS[index].1)
}

/// Returns the family of broker settings that configure the same value as `name`, including `name`, highest
/// precedence first. The result is empty if `name` has no synonyms, and for `log.flush.scheduler.interval.ms`,
/// which is only a fallback.
pub fn broker_synonyms(name: &str) -> &'static [BrokerSynonym] {
    let family = BROKER_SYNONYMS.iter().find(|family| family.iter().any(|synonym| synonym.name == name));
    match family {
        // The flush interval falls back to the scheduler interval, but the scheduler interval has no fallback.
        Some(family) if name != "log.flush.scheduler.interval.ms" => family,
        _ => &[],
    }
}

/// Returns the broker setting that supplies the value of the group setting `name` for groups that do not
/// override it, if there is one.
pub fn group_synonym(name: &str) -> Option<&'static str> {
    let broker = match name {
        "consumer.assignment.interval.ms" => "group.consumer.assignment.interval.ms",
        "consumer.heartbeat.interval.ms" => "group.consumer.heartbeat.interval.ms",
        "consumer.session.timeout.ms" => "group.consumer.session.timeout.ms",
        "share.assignment.interval.ms" => "group.share.assignment.interval.ms",
        "share.delivery.count.limit" => "group.share.delivery.count.limit",
        "share.heartbeat.interval.ms" => "group.share.heartbeat.interval.ms",
        "share.partition.max.record.locks" => "group.share.partition.max.record.locks",
        "share.record.lock.duration.ms" => "group.share.record.lock.duration.ms",
        "share.session.timeout.ms" => "group.share.session.timeout.ms",
        "streams.acceptable.recovery.lag" => "group.streams.acceptable.recovery.lag",
        "streams.num.warmup.replicas" => "group.streams.num.warmup.replicas",
        "streams.task.offset.interval.ms" => "group.streams.task.offset.interval.ms",
        "streams.assignment.interval.ms" => "group.streams.assignment.interval.ms",
        "streams.heartbeat.interval.ms" => "group.streams.heartbeat.interval.ms",
        "streams.initial.rebalance.delay.ms" => "group.streams.initial.rebalance.delay.ms",
        "streams.num.standby.replicas" => "group.streams.num.standby.replicas",
        "streams.session.timeout.ms" => "group.streams.session.timeout.ms",
        _ => return None,
    };
    Some(broker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;

    #[test]
    fn synonyms_exist_and_their_defaults_agree() {
        assert!(TOPIC_SYNONYMS.is_sorted_by(|a, b| a.0 < b.0));
        for (topic, synonyms) in TOPIC_SYNONYMS {
            let topic_default = config::TOPIC.definition(topic).expect("a topic setting").default;
            let default = synonyms.iter().find_map(|synonym| {
                let broker = config::BROKER.definition(synonym.name).expect("a broker setting");
                broker.default.map(|text| synonym.conversion.apply(text).into_owned())
            });
            assert_eq!(default.as_deref(), topic_default, "{topic}");
        }
        for definition in config::GROUP.definitions() {
            if let Some(broker) = group_synonym(definition.name) {
                let broker = config::BROKER.definition(broker).expect("a broker setting");
                assert_eq!(broker.default, definition.default, "{}", definition.name);
            }
        }
        for family in BROKER_SYNONYMS {
            for synonym in *family {
                assert!(config::BROKER.definition(synonym.name).is_some(), "{}", synonym.name);
            }
        }
    }

    #[test]
    fn units_are_converted() {
        assert_eq!(UnitConversion::HoursToMillis.apply("168"), "604800000");
        assert_eq!(UnitConversion::MinutesToMillis.apply("2"), "120000");
        assert_eq!(UnitConversion::HoursToMillis.apply("-1"), "-1");
        assert_eq!(UnitConversion::HoursToMillis.apply("9223372036854775807"), i64::MAX.to_string());
        assert_eq!(UnitConversion::Identity.apply("x"), "x");
    }
}

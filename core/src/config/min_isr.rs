//! `min.insync.replicas`, whose default depends on a partition's replication factor.

use super::{ConfigLayers, ConfigMap, ConfigSource, MIN_INSYNC_REPLICAS, TOPIC, parse_long};

/// The text with which a broker announces that its file lacks the setting. Release 0.2.0 ignores it as invalid.
pub(crate) const UNSET: &str = "unset";

/// Returns the ISR size that writes need in a partition with `replication_factor` replicas.
///
/// Unless the setting is `configured`, two replicas must have each record where a third one can fail.
pub fn effective_min_isr(configured: Option<usize>, replication_factor: usize) -> usize {
    configured.unwrap_or(if replication_factor >= 3 { 2 } else { 1 }).min(replication_factor)
}

/// Returns the value for a topic with these `overrides`, or `None` if nobody has set one.
pub(crate) fn configured(layers: &ConfigLayers<'_>, overrides: &ConfigMap) -> Option<usize> {
    let definition = TOPIC.definition(MIN_INSYNC_REPLICAS).expect("topics have this setting");
    let value = layers.topic(overrides, definition);
    if value.source == ConfigSource::Default { None } else { parse(&value.text?) }
}

/// Returns the safer of two announced values. [`UNSET`] lies between 1 and 2.
pub(super) fn safer(first: &str, second: &str) -> String {
    let values = [parse(first), parse(second)].into_iter();
    format(values.max_by_key(|value| value.map_or(3, |count| 2 * count)).flatten())
}

pub(super) fn format(configured: Option<usize>) -> String {
    configured.map_or_else(|| UNSET.to_owned(), |count| count.to_string())
}

fn parse(text: &str) -> Option<usize> {
    usize::try_from(parse_long(text)?).ok().filter(|count| *count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_needs_two_of_three_replicas() {
        assert_eq!([1, 2, 3, 5].map(|factor| effective_min_isr(None, factor)), [1, 1, 2, 2]);
        assert_eq!([1, 2, 3].map(|factor| effective_min_isr(Some(2), factor)), [1, 2, 2]);
        assert_eq!(effective_min_isr(Some(1), 3), 1);
    }

    #[test]
    fn an_unset_value_is_safer_than_one_and_less_safe_than_two() {
        assert_eq!([safer("1", UNSET), safer(UNSET, " 2"), safer("3", "2")], [UNSET, "2", "3"]);
    }
}

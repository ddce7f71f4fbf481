//! The records that `highwater backup now --force` gives up, because the store has lost their manifests.

use super::status::OffsetRanges;
use serde::Serialize;

/// Consecutive offsets of one partition that neither the store nor a disk has any longer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct AbandonedRange {
    topic: String,
    partition: i32,
    first_offset: i64,
    last_offset: i64,
}

/// Returns the offsets that `partitions`, given as `TOPIC-INDEX`, have lost between the ranges `before` and `after`.
pub(super) fn find(
    partitions: &[String],
    before: &OffsetRanges,
    after: &OffsetRanges,
) -> Vec<AbandonedRange> {
    let affected = before.iter().filter(|(name, _)| partitions.contains(&name.to_string()));
    Vec::from_iter(affected.filter_map(|(name, old)| {
        let start = after.get(name)?.start;
        (old.start < start).then(|| AbandonedRange {
            topic: name.topic.clone(),
            partition: name.partition.0,
            first_offset: old.start,
            last_offset: start - 1,
        })
    }))
}

/// Returns the lines that list `ranges`, each with a leading newline. Empty if there are none.
pub(super) fn describe(ranges: &[AbandonedRange]) -> String {
    if ranges.is_empty() {
        return String::new();
    }
    let lines = ranges.iter().map(|AbandonedRange { topic, partition, first_offset, last_offset }| {
        format!("\n  {topic}-{partition}: offsets {first_offset} to {last_offset}")
    });
    format!("\n--force has given up these records, which no disk has:{}", String::from_iter(lines))
}

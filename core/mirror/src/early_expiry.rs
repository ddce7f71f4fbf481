//! Finds the records that a copy with `--keep-longer` has deleted although the source keeps them.
//!
//! Such a copy applies its own retention, which may be outdated, as during a pause. It also starts later than its
//! original whenever it merely applies the same retention first, so only the records' timestamps show a loss.

use crate::catalog::SourceTopic;
use crate::decision::Decision;
use crate::finding::{EXPIRED_EARLY, FindingVerdict, MirrorFinding};
use crate::settings::deletes_more;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::metadata::{ConfigResource, MetadataImage, MirrorOptions, Topic};
use highwater_core::time::Timestamp;
use std::ops::Range;

/// Returns the time from which `copy` must have all records of `source`. Returns `None` if the operator has chosen to
/// keep less, or if a size limit may have deleted the records.
pub fn kept_since(
    image: &MetadataImage,
    copy: &Topic,
    source: &SourceTopic,
    options: &MirrorOptions,
    now: Timestamp,
) -> Option<Timestamp> {
    let settings = image.config(&ConfigResource::Topic(copy.id));
    let is_shortened = |name: &String| {
        settings
            .get(name)
            .zip(source.setting(name))
            .is_some_and(|(own, other)| deletes_more(name, own, other))
    };
    if options.excluded_settings.iter().any(is_shortened) {
        return None;
    }
    if !source.applies_retention() {
        return Some(Timestamp(0));
    }
    let limit = |value: &str| value.parse::<i64>().ok().filter(|limit| *limit >= 0);
    let size_setting = settings.get("retention.bytes").map(String::as_str);
    if size_setting.or_else(|| source.setting("retention.bytes")).and_then(limit).is_some() {
        return None;
    }
    let retention_ms = source.setting("retention.ms").and_then(limit);
    Some(Timestamp(retention_ms.map_or(0, |ms| now.0.saturating_sub(ms).max(0))))
}

/// Asks for a decision about the `offsets` of a partition that only the source still has.
pub fn finding(topic: &str, partition: PartitionIndex, offsets: Range<Offset>) -> MirrorFinding {
    let text = format!(
        "in partition {partition}, the offsets {} to {}{EXPIRED_EARLY} To copy them again, end any exclusion of its \
         retention, and run `highwater topic delete TOPIC`. To do without them, give --exclude-settings retention.ms, and \
         set a shorter one for the topic.",
        offsets.start,
        offsets.end.plus(-1)
    );
    MirrorFinding::for_topic(FindingVerdict::Note, topic, text).needing(Decision::Gaps)
}

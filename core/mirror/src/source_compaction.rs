//! Detects that the source may have compacted away records that a copy still has, as `--keep-longer` intends after a
//! mistaken `cleanup.policy`. Compaction changes neither end of a log, and spares its last batch, so the comparison in
//! [`confirmation`](crate::confirmation) does not notice it.

use crate::catalog::SourceTopic;
use crate::confirmation::{ContentCheck, plan_checks_up_to};
use crate::deletion::SourceLogs;
use crate::status::PartitionReports;
use highwater_core::metadata::{MetadataImage, PlanContext, Topic};

/// The number of batches of each partition that [`plan_sample`] compares, at equal distances from the log start on.
pub const SAMPLE_COUNT: i64 = 4;

/// Whether the settings of the `source` let its cleaner remove records that the target's `topic` keeps.
pub fn compacts_earlier(
    image: &MetadataImage,
    context: PlanContext<'_>,
    topic: &Topic,
    source: &SourceTopic,
) -> bool {
    let target = image.topic_config(context.node, context.static_config, topic.id);
    let source_lag_ms = source.setting("min.compaction.lag.ms").and_then(|ms| ms.parse().ok()).unwrap_or(0);
    source.is_compacted() && (!target.cleanup_policy.compact || target.compaction_lag_ms_min > source_lag_ms)
}

/// Returns the checks of the sample with this `index` for `topic`. Samples reveal a compaction whose setting has been
/// reverted since. A compacted topic has none, because the two cleaners never keep exactly the same batches.
pub fn plan_sample(
    image: &MetadataImage,
    context: PlanContext<'_>,
    topic: &Topic,
    reports: &PartitionReports,
    source: &SourceLogs,
    index: i64,
) -> Vec<ContentCheck> {
    assert!((0..SAMPLE_COUNT).contains(&index), "a sample lies within the copied offsets");
    let reported_end = |id| reports.get(&id).map(|report| report.end);
    let mut checks = plan_checks_up_to(image, context, topic, source, reported_end);
    checks.retain(|check| !check.is_compacted);
    for check in &mut checks {
        let distance = (check.offsets.end.0 - check.offsets.start.0) / SAMPLE_COUNT;
        let sampled = check.offsets.start.plus(distance * index);
        check.offsets = sampled..sampled.plus(1);
    }
    checks
}

//! Leaves to the operator the offsets of a deleted copy that are unsafe to restore.
//!
//! If a group has committed in both clusters, or its topic has failed over, the next copy gives it the source's offsets.
//! Its position in the deleted copy may still be the right one, so `promote` shows it and asks for a decision. A standby
//! only shows it, because its groups are meant to follow the source.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::offsets::{PartitionOffsets, TargetOffsets};
use crate::promotion_points::copied_ends;
use crate::rollback::{entries_from_earlier_copies, removal_record};
use crate::saved_offsets::{list_offsets, reset_advice};
use highwater_core::coordinator::group::{MirroredGroupStatus, MirroredGroupTopic};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::{CommitOrigin, MetadataImage, Record};
use highwater_core::sorted::SortedMap;
use highwater_core::text::shell_quote;

/// Lowers each offset to the point at which the topic `id` became writable, and omits it if that point is unknown.
/// Returns `None` if the topic is still being copied.
pub(crate) fn clamp_to_copied_ends(
    image: &MetadataImage,
    id: TopicId,
    offsets: &PartitionOffsets,
) -> Option<PartitionOffsets> {
    let (_, ends) = copied_ends(image, id)?;
    let clamped = offsets.iter().filter_map(|(&index, (offset, _))| {
        let end = (*ends.get(usize::try_from(index.0).ok()?)?)?;
        Some((index, (end.min(*offset), String::new())))
    });
    Some(clamped.collect())
}

/// Whether a group's `current` position in a topic is at or beyond `offsets` in every partition.
pub(crate) fn has_reached(current: Option<&MirroredGroupTopic>, offsets: &PartitionOffsets) -> bool {
    offsets.iter().all(|(index, (offset, _))| {
        *offset <= current.and_then(|it| it.offsets.get(index)).map_or(Offset::ZERO, |it| it.0)
    })
}

/// Plans to remove the entries that need no decision: the group has reached the offsets in every partition, or the
/// topic is writable. `target.groups` must be complete.
pub(crate) fn discard_settled(target: TargetOffsets<'_>) -> Vec<Record> {
    let mirrors = target.image.mirrors();
    let mut records = Vec::new();
    for (key, saved, topic) in
        entries_from_earlier_copies(target.image, target.mirror, CommitOrigin::Doubtful)
    {
        let current = target.groups.get(&key.group).and_then(|group| group.topics.get(&topic.id));
        let is_writable = mirrors.role_of(topic.id).is_none();
        if has_reached(current, &saved.offsets) || is_writable {
            records.push(removal_record(key));
        }
    }
    records
}

/// Reports each entry in a topic that the mirror copies again, unless its group is known to have reached the offsets.
pub(crate) fn findings(
    image: &MetadataImage,
    mirror: &str,
    groups: &SortedMap<String, MirroredGroupStatus>,
) -> Vec<MirrorFinding> {
    let mut entries = entries_from_earlier_copies(image, mirror, CommitOrigin::Doubtful);
    entries.retain(|(key, saved, topic)| {
        let current = groups.get(&key.group).and_then(|group| group.topics.get(&topic.id));
        image.mirrors().role_of(topic.id).is_some() && !has_reached(current, &saved.offsets)
    });
    let findings = entries.into_iter().map(|(key, saved, topic)| {
        let text = format!(
            "the group {} may repeat records that it read in the deleted copy.{} After a trial or a rehearsal, its \
             current offsets are right, and `highwater mirror forget {} --group {} --execute` discards that position. \
             Only if its real consumers processed those records, skip them: {}",
            key.group,
            list_offsets("It had reached", &saved.offsets),
            key.cluster_id,
            shell_quote(&key.group),
            reset_advice(&key.group, &topic.name, &saved.offsets)
        );
        let finding = MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text);
        if image.mirrors().is_standby(mirror) { finding } else { finding.needing(Decision::Offsets) }
    });
    findings.collect()
}

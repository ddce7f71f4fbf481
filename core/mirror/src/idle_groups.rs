//! Keeps the position of a group that never ran in a promoted topic across a rollback.
//!
//! After a promotion, the source may drop a group's offsets, so the copied offsets can be the only ones. They are saved
//! when the topic is deleted, and the next copy uses them only if the source no longer has its own.
//!
//! The entries also name the groups that a later mirror must find, even if its user may not list them.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::offsets::{SourceGroup, select_advice};
use crate::plan::source_record;
use crate::rollback::{
    current_source_offsets, entries_from_earlier_copies, entries_of, removal_record, source_key,
};
use crate::saved_offsets::list_offsets;
use crate::selection::{MirrorSelection, selection_of};
use highwater_core::metadata::{
    CommitOrigin, MetadataImage, Record, SavedOffsets, SavedOffsetsKey, SourceRecord,
};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;

/// Returns the groups that are known to have had offsets at the source in the topics that `mirror` is copying, each with
/// whether it is a share group. The source does not list a group that the mirror's user may not describe.
pub fn known_source_groups(image: &MetadataImage, mirror: &str) -> SortedSet<(String, bool)> {
    let mut groups = SortedSet::new();
    for (key, saved, topic) in entries_of(image, mirror) {
        let was_at_source = match key.origin {
            CommitOrigin::Copied => true,
            CommitOrigin::Source => !saved.offsets.is_empty(),
            CommitOrigin::Target | CommitOrigin::Doubtful => false,
        };
        if was_at_source && image.mirrors().role_of(topic.id).is_some() {
            groups.insert((key.group.clone(), saved.is_share));
        }
    }
    groups
}

/// Whether an entry only records that its group reads the topic at the source.
pub(crate) fn is_name_only(key: &SavedOffsetsKey, saved: &SavedOffsets) -> bool {
    key.origin == CommitOrigin::Copied && saved.offsets.is_empty()
}

/// Plans to turn the copied offsets that the source has lost into the group's own saved offsets, and to discard the
/// others. `source_groups` must contain all groups that the mirror selects.
pub fn resolve_copied_offsets(
    image: &MetadataImage,
    mirror: &str,
    source_groups: &[SourceGroup],
    now: Timestamp,
) -> Vec<Record> {
    let entries = entries_from_earlier_copies(image, mirror, CommitOrigin::Copied);
    let mut records = Vec::new();
    let Some(selection) = entries.first().and_then(|_| selection_of(image, mirror)) else { return records };
    for (key, saved, topic) in entries {
        if !selection.is_group_selected(&key.group) {
            // The operator can still select the group until the promotion.
            records.extend(image.mirrors().role_of(topic.id).is_none().then(|| removal_record(key)));
            continue;
        }
        records.push(removal_record(key));
        if is_lost_at_source(key, saved, source_groups) {
            let own_key = SavedOffsetsKey { origin: CommitOrigin::Target, ..key.clone() };
            let entry = SavedOffsets { saved_at: now, ..saved.clone() };
            records.push(removal_record(&source_key(key)));
            records.push(source_record(SourceRecord::Offsets(own_key, Some(entry))));
        }
    }
    records
}

/// Whether the source lacks one of the saved offsets, and the group has not committed in the topic there since.
fn is_lost_at_source(key: &SavedOffsetsKey, saved: &SavedOffsets, groups: &[SourceGroup]) -> bool {
    let source = current_source_offsets(key, saved, groups);
    let is_committing =
        groups.iter().any(|it| it.id == key.group && it.unstable_topics.contains(&saved.topic));
    let has_committed =
        source.iter().any(|(index, (offset, _))| saved.offsets.get(index).is_none_or(|it| it.0 != *offset));
    source.len() < saved.offsets.len() && !has_committed && !is_committing
}

/// Reports the groups that had copied offsets in a deleted topic, and that `--groups` no longer matches.
pub(crate) fn unmatched_findings(
    image: &MetadataImage,
    mirror: &str,
    selection: &MirrorSelection,
) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    for (key, saved, topic) in entries_from_earlier_copies(image, mirror, CommitOrigin::Copied) {
        let is_copying = image.mirrors().role_of(topic.id).is_some();
        if is_copying && selection.is_group_unmatched(&key.group) && !is_name_only(key, saved) {
            let text = format!(
                "the group {} had offsets in the deleted copy, and gets none in this one.{} {}",
                key.group,
                list_offsets("They were", &saved.offsets),
                select_advice(mirror)
            );
            let finding = MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text);
            findings.push(finding.needing(Decision::Offsets));
        }
    }
    findings
}

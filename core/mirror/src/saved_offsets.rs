//! The operator's view of the offsets that [`rollback`](crate::rollback) saves: the reports that name their groups,
//! and the commands that discard them.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding, RESTORE_PENDING, SAVED_OFFSETS_WERE};
use crate::message::{AttachedOffset, GroupOffsets, MirrorRejection, MirrorScope};
use crate::offsets::{PartitionOffsets, SourceGroup, TargetOffsets, select_advice};
use crate::plan::{MirrorPlanResult, format_name_list, mirrored_topics, source_record};
use crate::rollback::{
    current_source_offsets, entries_of, is_awaiting_restore, key_for, offsets_left_at_source,
    pending_of_source, removal_record, source_topic,
};
use crate::selection::{MirrorSelection, TopicDecision, selection_of};
use crate::{doubtful_offsets, idle_groups};
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, PartitionIndex, TopicId};
use highwater_core::metadata::{
    CommitOrigin, MetadataImage, MirrorPhase, Record, SavedOffsets, SavedOffsetsKey, SavedOffsetsState,
    SourceRecord, Topic,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::text::shell_quote;

/// The start of the note in which `delete` names the groups whose offsets it saves.
pub const SAVED_GROUPS_PREFIX: &str = "The offsets of these groups are saved for the next copy: ";

/// The start of the note in which `forget --group` names the copies in which the group keeps a trial's offsets.
pub const STILL_IN_EFFECT_PREFIX: &str = "The offsets from a deleted copy stay in effect in ";

/// The maximum number of partitions for which a message has one command each.
const RESET_COMMANDS_MAX: usize = 4;

const DISCARDED_OUTPUT: &str = " If the group produces and the rollback has deleted its output, it needs the source's \
    offsets in order to produce that output again.";
const RETURNED_REASON: &str = "it may have committed at the source since";
const RESET_REMEDY: &str =
    "Check the offsets before you start consumers. `highwater group reset-offsets` sets them.";

/// Reports what becomes of the offsets from earlier copies of a mirror's topics. A restore that still waits gets
/// `pending_verdict`.
pub fn findings(image: &MetadataImage, mirror: &str, pending_verdict: FindingVerdict) -> Vec<MirrorFinding> {
    findings_for_groups(image, mirror, pending_verdict, &SortedMap::new())
}

/// Like [`findings`], without the restored offsets that the target's `groups` have replaced since.
pub fn findings_for_groups(
    image: &MetadataImage,
    mirror: &str,
    pending_verdict: FindingVerdict,
    groups: &SortedMap<String, MirroredGroupStatus>,
) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    // Compiling the patterns is too slow to repeat for each group and topic.
    let has_entries = image.mirrors().history().all_offsets().next().is_some();
    let Some(selection) = &has_entries.then(|| selection_of(image, mirror)).flatten() else {
        return unsaved_findings(image, mirror);
    };
    for (key, saved, topic) in entries_of(image, mirror) {
        let state = match saved.state {
            SavedOffsetsState::GroupDeleted => continue,
            SavedOffsetsState::Restored if is_superseded(image, key, saved, groups) => continue,
            SavedOffsetsState::Pending if !is_awaiting_restore(key, saved, topic) => continue,
            SavedOffsetsState::Pending if !is_copying(image, topic) => SavedOffsetsState::TopicWritable,
            SavedOffsetsState::Pending if saved.offsets.is_empty() => SavedOffsetsState::Unusable,
            state if state == SavedOffsetsState::Pending || saved.copy_id == topic.id => state,
            _ => continue,
        };
        // `doubtful_offsets` reports such a group together with its position.
        let doubtful = SavedOffsetsKey { origin: CommitOrigin::Doubtful, ..key.clone() };
        let has_doubtful_offsets = image.mirrors().history().offsets(&doubtful).is_some();
        if state == SavedOffsetsState::Unusable && has_doubtful_offsets && is_copying(image, topic) {
            continue;
        }
        let verdict =
            if state == SavedOffsetsState::Pending { pending_verdict } else { FindingVerdict::Note };
        let mut text = describe(image, mirror, selection, key, saved, state);
        if let Some(current) = own_offsets(key, saved, groups)
            && differs_from_saved_offsets(key, saved, groups)
        {
            text += &list_offsets("Its offsets are now", current);
        }
        let finding = MirrorFinding::for_topic(verdict, &topic.name, text);
        // A standby has no `--accept`, so an exclusion is the operator's decision to keep the offsets.
        let is_excluded =
            !selection.is_group_selected(&key.group) && !selection.is_group_unmatched(&key.group);
        let is_decided = is_excluded && image.mirrors().is_standby(mirror);
        let needs_decision = is_copying(image, topic)
            && !is_decided
            && match state {
                SavedOffsetsState::Pending | SavedOffsetsState::Restored => {
                    !offsets_ahead(image, key, saved).is_empty()
                }
                SavedOffsetsState::GroupActive => differs_from_saved_offsets(key, saved, groups),
                SavedOffsetsState::RecordsMissing | SavedOffsetsState::Unusable => {
                    is_migrating(image, mirror, topic) && own_offsets(key, saved, groups).is_none()
                }
                SavedOffsetsState::GroupReturned => {
                    let is_unproven =
                        is_return_unproven(image, key, saved) && own_offsets(key, saved, groups).is_none();
                    (is_unproven || is_behind_saved_offsets(key, saved, groups))
                        && is_migrating(image, mirror, topic)
                }
                SavedOffsetsState::TopicWritable | SavedOffsetsState::GroupDeleted => false,
            };
        findings.push(if needs_decision { finding.needing(Decision::Offsets) } else { finding });
    }
    findings.extend(unsaved_findings(image, mirror));
    findings.extend(unselected_findings(image, mirror, selection));
    findings.extend(doubtful_offsets::findings(image, mirror, groups));
    findings.extend(idle_groups::unmatched_findings(image, mirror, selection));
    findings
}

/// Reports the topics whose earlier copies were deleted without saving any offsets.
fn unsaved_findings(image: &MetadataImage, mirror: &str) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    for topic in unsaved_topics(image, mirror) {
        let text = format!(
            "offsets in the deleted copy are lost, because a coordinator did not respond or the history was full. \
             {RESET_REMEDY}"
        );
        let finding = MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text);
        let needs_decision = is_migrating(image, mirror, topic);
        findings.push(if needs_decision { finding.needing(Decision::Offsets) } else { finding });
    }
    findings
}

/// Reports the saved offsets in topics that the mirror does not select, which await a later copy.
fn unselected_findings(
    image: &MetadataImage,
    mirror: &str,
    selection: &MirrorSelection,
) -> Vec<MirrorFinding> {
    let mut pending = pending_of_source(image, mirror);
    pending.retain(|(_, saved)| !saved.offsets.is_empty() && image.topic(&saved.topic).is_none());
    pending.retain(|(key, saved)| {
        selection.is_group_selected(&key.group)
            && selection.decide_topic(&saved.topic, false) != TopicDecision::Copied
    });
    let notes = pending.into_iter().map(|(key, saved)| {
        let remedy = forget_remedy(&key.cluster_id, &key.group);
        let text = format!("the group {} has saved offsets for the next copy. {remedy}", key.group);
        MirrorFinding::for_topic(FindingVerdict::Note, &saved.topic, text)
    });
    notes.collect()
}

/// Whether the group's earlier offsets at the source are unknown, so that it may always have been ahead there.
fn is_return_unproven(image: &MetadataImage, key: &SavedOffsetsKey, saved: &SavedOffsets) -> bool {
    !saved.offsets.is_empty() && offsets_left_at_source(image, key).is_none()
}

/// Whether the group would repeat records that it has read in the deleted copy.
fn is_behind_saved_offsets(
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &SortedMap<String, MirroredGroupStatus>,
) -> bool {
    let current = groups.get(&key.group).and_then(|group| group.topics.get(&saved.copy_id));
    !doubtful_offsets::has_reached(current, &saved.offsets)
}

/// Returns the saved offsets that lie beyond the group's position at the source.
fn offsets_ahead(
    image: &MetadataImage,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
) -> Vec<(PartitionIndex, Offset)> {
    let offsets = saved.offsets.iter().map(|(index, (offset, _))| (*index, *offset));
    offsets.filter(|(index, offset)| *offset > offset_left_at_source(image, key, *index)).collect()
}

fn offset_left_at_source(image: &MetadataImage, key: &SavedOffsetsKey, index: PartitionIndex) -> Offset {
    offsets_left_at_source(image, key).and_then(|it| it.offsets.get(&index)).map_or(Offset::ZERO, |it| it.0)
}

/// Returns the group's current offsets in the entry's copy, if it has been active there.
fn own_offsets<'a>(
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &'a SortedMap<String, MirroredGroupStatus>,
) -> Option<&'a PartitionOffsets> {
    let topic = groups.get(&key.group)?.topics.get(&saved.copy_id)?;
    topic.is_active_locally.then_some(&topic.offsets)
}

/// Whether a group that started in the new copy without its saved offsets now has others, so that it may
/// have skipped or repeated records.
fn differs_from_saved_offsets(
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &SortedMap<String, MirroredGroupStatus>,
) -> bool {
    let Some(current) = own_offsets(key, saved, groups) else { return false };
    saved.offsets.iter().any(|(index, (offset, _))| current.get(index).is_none_or(|it| it.0 != *offset))
}

/// Whether the group has committed in the new copy, and has no restored offset left that could skip records. Until
/// the promotion, the group must be back at its offset at the source: any higher one skips some of the same records.
fn is_superseded(
    image: &MetadataImage,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &SortedMap<String, MirroredGroupStatus>,
) -> bool {
    let Some(current) = own_offsets(key, saved, groups) else { return false };
    let is_replaced =
        |index: PartitionIndex, offset: Offset| current.get(&index).is_some_and(|it| it.0 != offset);
    let is_writable = image.mirrors().role_of(saved.copy_id).is_none();
    let is_resolved = |(index, offset): (PartitionIndex, Offset)| {
        let at_source = offset_left_at_source(image, key, index);
        current.get(&index).is_some_and(|it| it.0 <= at_source || (is_writable && it.0 != offset))
    };
    saved.offsets.iter().any(|(index, (offset, _))| is_replaced(*index, *offset))
        && offsets_ahead(image, key, saved).into_iter().all(is_resolved)
}

fn forget_remedy(cluster_id: &str, group: &str) -> String {
    let group = shell_quote(group);
    format!("After a trial, `highwater mirror forget {cluster_id} --group {group} --execute` discards them.")
}

/// The restore may happen before the operator reads this, and `forget` then fails.
fn pending_remedy(
    image: &MetadataImage,
    mirror: &str,
    selection: &MirrorSelection,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
) -> String {
    let SavedOffsetsKey { cluster_id, group, .. } = key;
    if selection.is_group_unmatched(group) {
        return select_advice(mirror);
    }
    let left = offsets_left_at_source(image, key).map(|left| left.offsets.clone()).unwrap_or_default();
    if !selection.is_group_selected(group) {
        return format!("After a trial, wait for that, and then {}", lookup_advice(group, &saved.topic));
    }
    let quoted = shell_quote(group);
    let advice = if !left.is_empty() && !saved.is_share {
        format!(
            "`highwater mirror attach {mirror} {quoted} --execute --topic {}` then gives it the source's offsets.",
            saved.topic
        )
    } else {
        format!("wait for that. Then, {}", release_advice(group, &saved.topic))
    };
    format!(
        "After a trial, {advice} Only before the copy catches up, \
         `highwater mirror forget {cluster_id} --group {quoted} --execute` discards them."
    )
}

/// Restored offsets are no longer saved ones: they are the group's committed offsets. `selection` is that of the
/// copy's mirror, if it still has one.
fn restored_remedy(
    image: &MetadataImage,
    selection: Option<&MirrorSelection>,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
) -> String {
    let group = &key.group;
    let left = offsets_left_at_source(image, key).map(|left| left.offsets.clone()).unwrap_or_default();
    let quoted = shell_quote(group);
    match image.mirrors().topic(saved.copy_id).zip(selection) {
        Some((copy, selection)) if selection.is_group_unmatched(group) => select_advice(&copy.mirror),
        Some((copy, selection))
            if saved.is_share && selection.is_group_selected(group) && copy.phase == MirrorPhase::Copying =>
        {
            format!("After a trial, {}", release_advice(group, &saved.topic))
        }
        Some((copy, selection))
            if selection.is_group_selected(group)
                && copy.phase == MirrorPhase::Copying
                && !left.is_empty() =>
        {
            format!(
                "After a trial, `highwater mirror attach {} {quoted} --execute --topic {}` gives it the source's \
                 offsets.",
                copy.mirror, saved.topic
            )
        }
        Some((_, selection)) if selection.is_group_selected(group) => {
            format!("After a trial, {}", end_trial_advice(group, &saved.topic, &left, &saved.offsets))
        }
        _ => format!("After a trial, {}", lookup_advice(group, &saved.topic)),
    }
}

/// Returns the end of a sentence that says how a group can follow the source again without `mirror attach`. A group that
/// has offsets in neither cluster may start at the end of the topic.
fn release_advice(group: &str, topic: &str) -> String {
    format!(
        "if the source has offsets for it, `highwater group delete-offsets {} --topic {topic}` gives it those. If the \
         source has none, {}",
        shell_quote(group),
        reset_advice(group, topic, &PartitionOffsets::new())
    )
}

/// Like [`reset_advice`], for a group that no mirror reads. Its recorded offsets at the source may be outdated.
fn lookup_advice(group: &str, topic: &str) -> String {
    let group = shell_quote(group);
    format!(
        "look up its current offsets with `highwater group describe {group}` at the source, because no mirror reads them, \
         and set them here with `highwater group reset-offsets {group} --topic {topic}:PARTITION --to-offset OFFSET --execute`."
    )
}

/// Returns the end of a sentence that says how to reset a group to its offsets at the `source`.
pub(crate) fn reset_advice(group: &str, topic: &str, source: &PartitionOffsets) -> String {
    let group = shell_quote(group);
    let reset = format!("highwater group reset-offsets {group} --topic {topic}");
    if source.is_empty() {
        return format!("`{reset} --to-earliest --execute` lets it read all records.");
    }
    if source.len() > RESET_COMMANDS_MAX {
        let lines = source.iter().map(|(index, (offset, _))| format!(" {index},{offset}"));
        return format!(
            "run `printf '{topic},%s\\n'{} | highwater group reset-offsets {group} --from-file /dev/stdin --execute`.",
            String::from_iter(lines)
        );
    }
    let commands =
        source.iter().map(|(index, (offset, _))| format!("{reset}:{index} --to-offset {offset} --execute"));
    format!("run `{}`.", Vec::from_iter(commands).join(" && "))
}

/// Like [`reset_advice`], and also rewinds the partitions in which only the `trial` has committed.
pub(crate) fn end_trial_advice(
    group: &str,
    topic: &str,
    source: &PartitionOffsets,
    trial: &PartitionOffsets,
) -> String {
    let mut offsets = source.clone();
    if !source.is_empty() {
        for index in trial.keys() {
            offsets.entry(*index).or_insert((Offset::ZERO, String::new()));
        }
    }
    reset_advice(group, topic, &offsets)
}

/// Returns a sentence, with a leading space, that lists `offsets`. Empty if there are none.
pub(crate) fn list_offsets(introduction: &str, offsets: &PartitionOffsets) -> String {
    if offsets.is_empty() {
        return String::new();
    }
    let offsets = offsets.iter().map(|(index, (offset, _))| format!("{} in partition {}", offset.0, index.0));
    format!(" {introduction} {}.", format_name_list(&Vec::from_iter(offsets)))
}

fn describe(
    image: &MetadataImage,
    mirror: &str,
    selection: &MirrorSelection,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    state: SavedOffsetsState,
) -> String {
    let group = &key.group;
    let offsets = list_offsets(SAVED_OFFSETS_WERE, &saved.offsets);
    let reason = match state {
        SavedOffsetsState::Pending => {
            let remedy = pending_remedy(image, mirror, selection, key, saved);
            return format!(
                "the group {group} {RESTORE_PENDING}, unless it has returned to the source.{offsets} {remedy}"
            );
        }
        SavedOffsetsState::Restored => {
            let remedy = restored_remedy(image, Some(selection), key, saved);
            // No round updates the recorded offsets of a group that the mirror does not select.
            let left =
                if selection.is_group_selected(group) { offsets_left_at_source(image, key) } else { None };
            let source = left.map(|left| list_offsets("The source had", &left.offsets)).unwrap_or_default();
            let output = if offsets_ahead(image, key, saved).is_empty() { "" } else { DISCARDED_OUTPUT };
            return format!(
                "the group {group} got its offsets from the deleted copy back.{offsets}{source} {remedy}{output}"
            );
        }
        SavedOffsetsState::GroupReturned if selection.is_group_selected(group) => {
            return format!(
                "the group {group} gets the source's offsets instead of those from the deleted copy, because \
                 {RETURNED_REASON}.{offsets} {RESET_REMEDY}"
            );
        }
        SavedOffsetsState::GroupReturned => RETURNED_REASON,
        SavedOffsetsState::GroupDeleted => "it was deleted here",
        SavedOffsetsState::GroupActive => "it was already in use here",
        SavedOffsetsState::TopicWritable => "this copy became writable first",
        SavedOffsetsState::RecordsMissing => "the source lacks records that it has read",
        SavedOffsetsState::Unusable => "none were known to be valid at the source",
    };
    format!(
        "the group {group} has lost its offsets from the deleted copy, because {reason}.{offsets} {RESET_REMEDY}"
    )
}

fn is_copying(image: &MetadataImage, topic: &Topic) -> bool {
    image.mirrors().role_of(topic.id).is_some()
}

/// Whether a copy awaits a promotion. On a standby or after a rehearsed failover, groups are meant to follow the source.
fn is_migrating(image: &MetadataImage, mirror: &str, topic: &Topic) -> bool {
    let mirrors = image.mirrors();
    is_copying(image, topic)
        && !mirrors.is_standby(mirror)
        && mirrors
            .get(mirror)
            .is_some_and(|it| !mirrors.history().has_failed_over_name(&it.cluster_id, &topic.name))
}

fn unsaved_topics<'a>(image: &'a MetadataImage, mirror: &'a str) -> impl Iterator<Item = &'a Topic> {
    mirrored_topics(image, mirror).into_iter().map(|(topic, _)| topic).filter(move |topic| {
        source_topic(image, topic.id).is_some_and(|(cluster_id, _)| {
            image.mirrors().history().has_unsaved_offsets(cluster_id, &topic.name)
        })
    })
}

/// Returns the notes that say which offsets outlive the deletion of a mirror's copies.
pub(crate) fn deletion_notes(image: &MetadataImage, mirror: &str, cluster_id: &str) -> Vec<String> {
    let mut groups = SortedSet::new();
    let mut losses = Vec::new();
    for (key, saved, topic) in entries_of(image, mirror) {
        let is_pending = key.origin == CommitOrigin::Target && saved.state == SavedOffsetsState::Pending;
        if !is_pending || !is_copying(image, topic) {
            continue;
        }
        if saved.offsets.is_empty() {
            losses.push(format!("{} in {}", key.group, saved.topic));
        } else {
            groups.insert(key.group.as_str());
        }
    }
    let earlier = pending_of_source(image, mirror).into_iter().filter(|(_, saved)| !saved.offsets.is_empty());
    groups.extend(earlier.map(|(key, _)| key.group.as_str()));
    let mut notes = Vec::new();
    if !groups.is_empty() {
        notes.push(format!(
            "{SAVED_GROUPS_PREFIX}{}. {}",
            format_name_list(&Vec::from_iter(groups)),
            forget_remedy(cluster_id, "GROUP")
        ));
    }
    if !losses.is_empty() {
        notes.push(format!(
            "These offsets cannot be saved, because the group has committed none here, or they could make it skip \
             records: {}. The next copy gets the source's. {RESET_REMEDY}",
            format_name_list(&losses)
        ));
    }
    let unsaved = unsaved_topics(image, mirror).filter(|topic| is_copying(image, topic));
    let unsaved = Vec::from_iter(unsaved.map(|topic| &*topic.name));
    if !unsaved.is_empty() {
        let topics = format_name_list(&unsaved);
        notes.push(format!(
            "A coordinator did not respond or the history is full, so no offsets are saved for some or all groups in \
             {topics}. {RESET_REMEDY}"
        ));
    }
    notes
}

/// Whether an entry holds the offsets that a group left at the source in an existing promoted topic.
fn is_left_in_promoted_topic(image: &MetadataImage, key: &SavedOffsetsKey, saved: &SavedOffsets) -> bool {
    key.origin == CommitOrigin::Source
        && image.topic_by_id(saved.copy_id).is_some_and(|topic| !is_copying(image, topic))
}

/// Returns those of `groups` that a mirror could recreate after their deletion, unless [`discard_deleted`] is applied.
pub fn filter_saved(image: &MetadataImage, groups: &[String]) -> SortedSet<String> {
    let entries = image.mirrors().history().all_offsets().filter(|(key, saved)| {
        key.origin != CommitOrigin::Source
            || (is_left_in_promoted_topic(image, key, saved)
                && saved.state != SavedOffsetsState::GroupDeleted)
    });
    let saved = SortedSet::from_iter(entries.map(|(key, _)| &key.group));
    groups.iter().filter(|group| saved.contains(group)).cloned().collect()
}

/// Returns a group's entries from the deleted copies of one source that have this state.
fn entries_in_state<'a>(
    image: &'a MetadataImage,
    cluster_id: &str,
    group: &str,
    state: SavedOffsetsState,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets)> {
    let entries = image.mirrors().history().all_offsets();
    entries
        .filter(|(key, saved)| key.origin != CommitOrigin::Source && !idle_groups::is_name_only(key, saved))
        .filter(|(key, saved)| key.cluster_id == cluster_id && key.group == group && saved.state == state)
        .collect()
}

fn check_known_source(image: &MetadataImage, cluster_id: &str) -> Result<(), MirrorRejection> {
    let mut known = image.mirrors().history().cluster_ids();
    known.extend(image.mirrors().iter().map(|(_, mirror)| mirror.cluster_id.as_str()));
    if known.is_empty() || known.contains(&cluster_id) {
        return Ok(());
    }
    let remedy = match image.mirrors().get(cluster_id) {
        Some(mirror) => format!("a mirror's name. Give its source's cluster id: {}", mirror.cluster_id),
        None => format!(
            "no known source. Give one of these cluster ids: {}",
            format_name_list(&Vec::from_iter(known))
        ),
    };
    Err(MirrorRejection::invalid(format!("Nothing is forgotten, because that is {remedy}.")))
}

/// Plans `mirror forget --group`, which discards the offsets that await a restore, and no committed offset.
pub fn forget_group(image: &MetadataImage, cluster_id: &str, group: &str) -> MirrorPlanResult {
    check_known_source(image, cluster_id)?;
    let topics = |entries: &[(&SavedOffsetsKey, &SavedOffsets)]| {
        format_name_list(&Vec::from_iter(SortedSet::from_iter(entries.iter().map(|(_, saved)| &saved.topic))))
    };
    let pending = entries_in_state(image, cluster_id, group, SavedOffsetsState::Pending);
    let restored = entries_in_state(image, cluster_id, group, SavedOffsetsState::Restored);
    let restored_note = restored.first().map(|(key, saved)| {
        let selection =
            image.mirrors().topic(saved.copy_id).and_then(|copy| selection_of(image, &copy.mirror));
        format!(
            "The offsets in {} are already restored. {}",
            topics(&restored),
            restored_remedy(image, selection.as_ref(), key, saved)
        )
    });
    if pending.is_empty() {
        let unknown =
            "No offsets are saved for that source and group. `highwater mirror check` names the saved ones.";
        return Err(MirrorRejection::invalid(restored_note.as_deref().unwrap_or(unknown)));
    }
    let mut notes = vec![format!("Topics in which the group loses its saved offsets: {}.", topics(&pending))];
    notes.extend(restored_note);
    let mut in_copies = restored.clone();
    in_copies.retain(|(_, saved)| image.mirrors().role_of(saved.copy_id).is_some());
    notes.extend((!in_copies.is_empty()).then(|| format!("{STILL_IN_EFFECT_PREFIX}{}.", topics(&in_copies))));
    Ok((pending.into_iter().map(|(key, _)| removal_record(key)).collect(), notes))
}

/// Plans to discard all saved offsets of groups that a client has deleted. The offsets that they left at the source in
/// promoted topics are marked instead, so that no mirror copies them again.
pub fn discard_deleted(image: &MetadataImage, groups: &[String]) -> Vec<Record> {
    let entries = image.mirrors().history().all_offsets().filter(|(key, _)| groups.contains(&key.group));
    let records = entries.map(|(key, saved)| {
        let marker = is_left_in_promoted_topic(image, key, saved)
            .then(|| SavedOffsets { state: SavedOffsetsState::GroupDeleted, ..saved.clone() });
        source_record(SourceRecord::Offsets(key.clone(), marker))
    });
    records.collect()
}

/// Plans to let `group` follow the source in the topic `id`, after a client has deleted the group's offsets there. In a
/// copy, that discards the offsets that await a restore. In a promoted topic, it discards those that the group left at the
/// source, so that the topic's mirror copies them again. Returns no records if there are no such entries.
pub fn release_offsets(image: &MetadataImage, group: &str, id: TopicId) -> Vec<Record> {
    let Some(copy) = image.mirrors().topic(id) else { return Vec::new() };
    let is_promoted = copy.phase.is_writable();
    let is_released = |key: &SavedOffsetsKey, saved: &SavedOffsets| match key.origin {
        CommitOrigin::Source => {
            is_promoted && saved.copy_id == id && saved.state != SavedOffsetsState::GroupDeleted
        }
        _ => !is_promoted && saved.copy_id != id && saved.state == SavedOffsetsState::Pending,
    };
    let origins = [CommitOrigin::Source, CommitOrigin::Target, CommitOrigin::Doubtful];
    let keys = origins.into_iter().filter_map(|origin| key_for(image, id, group, origin));
    keys.filter(|key| image.mirrors().history().offsets(key).is_some_and(|saved| is_released(key, saved)))
        .map(|key| removal_record(&key))
        .collect()
}

/// Plans to remove the entries of restored offsets that a client has since deleted or reset in the copy. After a
/// deletion, the group follows the source again, and its users no longer count as moved consumers. After a reset, the
/// group may pass the restored offsets without a new decision. Also removes the entries that a rehearsed failover has
/// left. `target.groups` must be complete.
pub fn discard_reverted(target: TargetOffsets<'_>) -> Vec<Record> {
    let mut records = doubtful_offsets::discard_settled(target);
    for (key, saved, topic) in entries_of(target.image, target.mirror) {
        let is_restored = saved.state == SavedOffsetsState::Restored && saved.copy_id == topic.id;
        let is_deleted = own_offsets(key, saved, target.groups).is_none();
        let is_reset = !offsets_ahead(target.image, key, saved).is_empty()
            && is_superseded(target.image, key, saved, target.groups);
        let is_obsolete = (is_restored && (is_deleted || is_reset))
            || is_following_after_failover(target, key, saved)
            || is_moved_back_exactly(target, key, saved);
        if is_obsolete && is_copying(target.image, topic) {
            records.push(removal_record(key));
        }
    }
    records
}

/// Whether a group follows the source at exactly its saved offsets, as after the documented rollback. It then neither
/// skips nor repeats a record.
fn is_moved_back_exactly(target: TargetOffsets<'_>, key: &SavedOffsetsKey, saved: &SavedOffsets) -> bool {
    let current = target.groups.get(&key.group).and_then(|group| group.topics.get(&saved.copy_id));
    let positions =
        |offsets: &PartitionOffsets| Vec::from_iter(offsets.iter().map(|(index, it)| (*index, it.0)));
    saved.state == SavedOffsetsState::GroupReturned
        && current
            .is_some_and(|it| !it.is_active_locally && positions(&it.offsets) == positions(&saved.offsets))
        && target.has_records_from(saved.copy_id, &saved.offsets)
}

/// Whether a group has the source's offsets in place of unusable ones from a failed-over topic. That is the purpose of
/// copying the topic again, so there is no loss to report.
fn is_following_after_failover(
    target: TargetOffsets<'_>,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
) -> bool {
    let current = target.groups.get(&key.group).and_then(|group| group.topics.get(&saved.copy_id));
    saved.state == SavedOffsetsState::Unusable
        && target.image.mirrors().history().has_failed_over_name(&key.cluster_id, &saved.topic)
        && current.is_some_and(|it| !it.is_active_locally && !it.offsets.is_empty())
}

/// Returns a group's pending entries in all topics of a mirror's source, including those of later stages.
fn pending_entries<'a>(
    image: &'a MetadataImage,
    mirror: &str,
    group: &str,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets)> {
    let Some(mirror) = image.mirrors().get(mirror) else { return Vec::new() };
    let mut entries = entries_in_state(image, &mirror.cluster_id, group, SavedOffsetsState::Pending);
    entries.retain(|(key, _)| key.origin != CommitOrigin::Copied);
    entries
}

/// Plans to discard the saved offsets of `groups` for `mirror attach`.
pub fn discard_attached(image: &MetadataImage, scope: &MirrorScope, groups: &[String]) -> Vec<Record> {
    let own = entries_of(image, &scope.mirror).into_iter().map(|(key, saved, _)| (key, saved));
    let pending = groups.iter().flat_map(|group| pending_entries(image, &scope.mirror, group));
    let attached =
        own.chain(pending).filter(|(key, saved)| groups.contains(&key.group) && scope.includes(&saved.topic));
    SortedSet::from_iter(attached.map(|(key, _)| key)).into_iter().map(removal_record).collect()
}

/// Plans to discard a group's entries in those topics of earlier stages whose offsets `mirror attach` has replaced.
/// The entries of its other topics must stay, because they reveal later commits at the source.
pub fn discard_replaced(image: &MetadataImage, replaced: &GroupOffsets) -> Vec<Record> {
    let topics = SortedSet::from_iter(replaced.offsets.iter().map(|(partition, ..)| partition.topic_id));
    let history = image.mirrors().history();
    let earlier = topics.iter().filter_map(|id| history.topic(*id));
    let earlier = SortedSet::from_iter(earlier.map(|topic| (&topic.cluster_id, topic.source_id)));
    let keys = history.all_offsets().map(|(key, _)| key).filter(|key| key.group == replaced.group);
    keys.filter(|key| earlier.contains(&(&key.cluster_id, key.source_id))).map(removal_record).collect()
}

/// Returns a group's entries that were not restored in a mirror's copies, and that are ahead of its offsets at the source.
/// They are the only record of that position, and `promote` asks for a decision about them.
fn unrestored_entries<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
    group: &SourceGroup,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets)> {
    let is_unrestored = |key: &SavedOffsetsKey, saved: &SavedOffsets| {
        key.group == group.id
            && matches!(saved.state, SavedOffsetsState::GroupReturned | SavedOffsetsState::RecordsMissing)
    };
    let is_ahead = |key: &SavedOffsetsKey, saved: &SavedOffsets| {
        let source = current_source_offsets(key, saved, std::slice::from_ref(group));
        saved.offsets.iter().any(|(index, it)| source.get(index).is_none_or(|source| source.0 < it.0))
    };
    entries_of(image, mirror)
        .into_iter()
        .filter(|(key, saved, topic)| {
            is_unrestored(key, saved) && is_copying(image, topic) && is_ahead(key, saved)
        })
        .map(|(key, saved, _)| (key, saved))
        .collect()
}

/// Returns the saved offsets that `mirror attach` discards, each with the source's offset.
pub fn pending_replacements(
    image: &MetadataImage,
    scope: &MirrorScope,
    group: &SourceGroup,
) -> Vec<AttachedOffset> {
    let mut replaced = Vec::new();
    let mut entries = pending_entries(image, &scope.mirror, &group.id);
    entries.extend(unrestored_entries(image, &scope.mirror, group));
    for (_, saved) in entries.into_iter().filter(|(_, saved)| scope.includes(&saved.topic)) {
        for (&partition, (offset, _)) in saved.offsets.iter() {
            let source = group.offsets.iter().find(|it| it.topic == saved.topic && it.partition == partition);
            replaced.push(AttachedOffset {
                group: group.id.clone(),
                topic: saved.topic.clone(),
                partition: partition.0,
                from: Some(offset.0),
                to: source.map(|it| it.offset.0),
            });
        }
    }
    replaced
}

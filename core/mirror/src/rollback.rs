//! Carries the offsets that groups committed in a copy over to the next copy of the same source topic.
//!
//! 1. [`save_source_offsets`] records where a migrated group stopped at the source.
//! 2. Before a copy is deleted, [`save_target_offsets`] records the groups' own offsets in it.
//! 3. Once a new copy has those records, [`plan_restore`] returns the offsets to commit.
//!
//! A group that has provably returned to the source gets the source's offsets instead, but only in that topic.
//! Restored offsets may be those of a trial, so `promote` asks for a decision if they are ahead of the source's.

use crate::doubtful_offsets::clamp_to_copied_ends;
use crate::message::GroupOffsets;
use crate::offsets::{GroupTopicOffsets, PartitionOffsets, SourceGroup, TargetOffsets};
use crate::plan::{mirrored_topics, source_record};
use crate::selection::selection_of;
use crate::status::{CopyState, MirrorStop};
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{
    CommitOrigin, CopiedRule, MetadataImage, MirrorPhase, MirrorRecord, OffsetConflict, Record, SavedOffsets,
    SavedOffsetsKey, SavedOffsetsState, SourceRecord, Topic,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use std::cmp::Reverse;

/// The maximum encoded size of the saved offsets of all sources together.
const SAVED_BYTES_MAX: usize = 4 << 20;

/// The time of a source entry that may predate the group's last move, so that a later commit proves no return. The
/// oldest possible time keeps such entries from evicting offsets that await a restore.
const BEFORE_MOVE: Timestamp = Timestamp(0);

/// Whether the groups' offsets in a topic must be saved before the topic is deleted.
pub fn should_save_offsets(image: &MetadataImage, id: TopicId) -> bool {
    source_topic(image, id).is_some()
}

/// Returns the source's cluster id and topic id for a copy. Returns `None` if a recreated source topic would be
/// undetectable, or if the metadata format level has no history.
pub(crate) fn source_topic(image: &MetadataImage, id: TopicId) -> Option<(&str, TopicId)> {
    let mirrors = image.mirrors();
    let (cluster_id, source_id) = match mirrors.topic(id) {
        Some(topic) => (&mirrors.get(&topic.mirror)?.cluster_id, topic.source_id),
        None => mirrors.history().topic(id).map(|topic| (&topic.cluster_id, topic.source_id))?,
    };
    (image.supports_redundancy() && source_id != TopicId::ZERO).then_some((cluster_id.as_str(), source_id))
}

pub(crate) fn key_for(
    image: &MetadataImage,
    id: TopicId,
    group: &str,
    origin: CommitOrigin,
) -> Option<SavedOffsetsKey> {
    let (cluster_id, source_id) = source_topic(image, id)?;
    Some(SavedOffsetsKey { cluster_id: cluster_id.to_owned(), source_id, group: group.to_owned(), origin })
}

/// Returns the evidence against the group's offsets in the copy `id`. A mere suspicion is left to the decision about
/// the restored offsets.
fn conflict_in(image: &MetadataImage, id: TopicId, group: &str) -> Option<OffsetConflict> {
    let conflicts = image.mirrors().offset_conflicts(&image.mirrors().topic(id)?.mirror);
    let conflict = *conflicts.get(&(group.to_owned(), image.topic_by_id(id)?.name.to_string()))?;
    (!matches!(conflict, OffsetConflict::Unobserved | OffsetConflict::LastSeenAtSource)).then_some(conflict)
}

/// Returns a pending entry without offsets, for a consumer group.
fn empty_entry(topic: &Topic, now: Timestamp) -> SavedOffsets {
    SavedOffsets {
        copy_id: topic.id,
        topic: topic.name.to_string(),
        state: SavedOffsetsState::Pending,
        is_share: false,
        saved_at: now,
        offsets: PartitionOffsets::new(),
    }
}

/// Whether the group's offsets were saved from the existing copy `id`, whose deletion has therefore begun.
fn is_deletion_prepared(image: &MetadataImage, id: TopicId, group: &str) -> bool {
    key_for(image, id, group, CommitOrigin::Target)
        .and_then(|key| image.mirrors().history().offsets(&key))
        .is_some_and(|saved| saved.copy_id == id && saved.state == SavedOffsetsState::Pending)
}

/// Plans to record the source's offsets of each group that has read further in the target, or is active in a copy
/// that is being deleted. `image` must have the current offset conflicts, so that a group that keeps committing at
/// the source causes no records.
pub fn save_source_offsets(
    image: &MetadataImage,
    source_groups: &[SourceGroup],
    target_groups: &SortedMap<String, MirroredGroupStatus>,
    now: Timestamp,
) -> Vec<Record> {
    let mut entries = Vec::new();
    for group in source_groups {
        let Some(status) = target_groups.get(&group.id) else { continue };
        for (&copy_id, target) in status.topics.iter().filter(|(_, it)| it.is_active_locally) {
            let key = key_for(image, copy_id, &group.id, CommitOrigin::Source);
            let Some((key, topic)) = key.zip(image.topic_by_id(copy_id)) else { continue };
            let offsets = group.offsets.iter().filter(|it| *it.topic == *topic.name);
            let offsets =
                PartitionOffsets::from_iter(offsets.map(|it| (it.partition, (it.offset, String::new()))));
            // In a topic of an earlier stage, the old entry is the only evidence of a return to the source.
            let is_earlier_stage = image.mirrors().topic(copy_id).is_none();
            // Offsets that have expired at the source must not erase the old entry either.
            let left = offsets_left_at_source(image, &key);
            let is_current = |it: &SavedOffsets| it.offsets == offsets && it.saved_at != BEFORE_MOVE;
            let is_saved = left.is_some_and(|it| is_earlier_stage || offsets.is_empty() || is_current(it));
            // A group that has overtaken its position in the copy has no conflict, so only the old entry shows its return.
            let has_moved_at_source = left.is_some_and(|it| it.copy_id == copy_id && it.offsets != offsets);
            // In a promoted topic, an empty entry records that the source has no offsets. Without an entry,
            // `save_last_copied_offsets` would take the group's position in the target for its position there.
            let is_informative = !offsets.is_empty() || image.mirrors().role_of(copy_id).is_none();
            let is_needed = is_ahead(image, copy_id, &target.offsets, &offsets)
                || (is_deletion_prepared(image, copy_id, &group.id) && !has_moved_at_source);
            if is_needed && !is_saved && is_informative && conflict_in(image, copy_id, &group.id).is_none() {
                entries.push((
                    key,
                    SavedOffsets { is_share: group.is_share, offsets, ..empty_entry(topic, now) },
                ));
            }
        }
    }
    save_within_limit(image, &entries)
}

/// Whether a group has read more of the records that the copy `id` shares with the source than it has at the source.
fn is_ahead(
    image: &MetadataImage,
    id: TopicId,
    target: &PartitionOffsets,
    source: &PartitionOffsets,
) -> bool {
    shared_offsets(image, id, target)
        .iter()
        .any(|(index, (offset, _))| *offset > source.get(index).map_or(Offset::ZERO, |it| it.0))
}

/// Returns the source offsets that [`save_source_offsets`] recorded after the group had moved to a mirror's topic.
/// Returns `None` unless the group is ahead, because the entries of other groups are not kept up to date.
pub(crate) fn source_offsets_after_move<'a>(
    image: &'a MetadataImage,
    pair: &GroupTopicOffsets<'_>,
) -> Option<&'a PartitionOffsets> {
    let id = pair.topic_id;
    let group = &pair.group.id;
    if !pair.target.is_active_locally || image.mirrors().topic(id).is_none() {
        return None;
    }
    let left = offsets_left_at_source(image, &key_for(image, id, group, CommitOrigin::Source)?)?;
    // An entry from an earlier copy may predate commits that the group made before it moved to this one.
    let is_current =
        left.copy_id == id || is_restored(image, group, id) || !pair.has_source_commit_since(&left.offsets);
    (is_current && is_ahead(image, id, &pair.target.offsets, &pair.committed)).then_some(&left.offsets)
}

/// Plans to record the groups' positions at the source in promoted topics, before their mirror is deleted. A group
/// that moves later would otherwise be indistinguishable from one that has returned to the source. Omits the
/// groups that the mirror does not select, because their offsets in the target say nothing about the source.
pub fn save_last_copied_offsets(
    image: &MetadataImage,
    mirror: &str,
    groups: &SortedMap<String, MirroredGroupStatus>,
) -> Vec<Record> {
    let Some(selection) = selection_of(image, mirror) else { return Vec::new() };
    let mut entries = Vec::new();
    for group in groups.values().filter(|group| selection.is_group_selected(&group.id)) {
        for (&id, target) in group.topics.iter().filter(|(id, _)| image.mirrors().role_of(**id).is_none()) {
            let key = key_for(image, id, &group.id, CommitOrigin::Source);
            let Some((key, topic)) = key.zip(image.topic_by_id(id)) else { continue };
            let offsets = shared_offsets(image, id, &target.offsets);
            let has_moved_on = target.is_active_locally && offsets_left_at_source(image, &key).is_some();
            if !has_moved_on && !offsets.is_empty() {
                entries.push((
                    key,
                    SavedOffsets { is_share: group.is_share, offsets, ..empty_entry(topic, BEFORE_MOVE) },
                ));
            }
        }
    }
    save_within_limit(image, &entries)
}

/// Plans to update the entries of topics outside the mirror, for groups that have committed at the source.
pub fn record_source_commits(target: TargetOffsets<'_>, groups: &[SourceGroup]) -> Vec<Record> {
    let image = target.image;
    let mut records = discard_unused_source_entries(target);
    for (key, saved) in pending_of_source(image, target.mirror) {
        if offsets_left_at_source(image, key).is_some() && should_follow_source(image, key, saved, groups) {
            let entry = SavedOffsets { state: SavedOffsetsState::GroupReturned, ..saved.clone() };
            records.push(source_record(SourceRecord::Offsets(key.clone(), Some(entry))));
        }
    }
    // The commits of a group that still follows the source are no return.
    for group in groups {
        let topics = target.groups.get(&group.id).into_iter().flat_map(|it| it.topics.iter());
        for (&id, _) in topics.filter(|(_, topic)| !topic.is_active_locally) {
            records.extend(outdated_source_entry(image, group, id).as_ref().map(removal_record));
        }
    }
    records
}

/// Returns the source offsets of groups in topics for which they have no entry from a deleted copy.
fn unpaired_source_entries<'a>(
    image: &'a MetadataImage,
    mirror: &str,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets)> {
    let Some(mirror) = image.mirrors().get(mirror) else { return Vec::new() };
    let history = image.mirrors().history();
    let is_unpaired = |key: &SavedOffsetsKey| {
        key.origin == CommitOrigin::Source
            && history.offsets(&SavedOffsetsKey { origin: CommitOrigin::Target, ..key.clone() }).is_none()
    };
    history.all_offsets().filter(|(key, _)| key.cluster_id == mirror.cluster_id && is_unpaired(key)).collect()
}

/// Plans to remove the source offsets that only served a completed rollback. A later rollback would otherwise mistake
/// the group's ordinary progress for a return.
fn discard_unused_source_entries(target: TargetOffsets<'_>) -> Vec<Record> {
    let image = target.image;
    let mut records = Vec::new();
    for (key, left) in unpaired_source_entries(image, target.mirror) {
        let current = target.groups.get(&key.group).and_then(|group| group.topics.get(&left.copy_id));
        let is_following = image.mirrors().role_of(left.copy_id).is_some()
            && current.is_some_and(|it| !it.is_active_locally);
        if is_following || image.topic_by_id(left.copy_id).is_none() {
            records.push(removal_record(key));
        }
    }
    records
}

/// Whether the group's offsets at the source are recorded, and it has committed no others there since.
pub(crate) fn is_idle_at_source(image: &MetadataImage, pair: &GroupTopicOffsets<'_>) -> bool {
    key_for(image, pair.topic_id, &pair.group.id, CommitOrigin::Source)
        .and_then(|key| offsets_left_at_source(image, &key))
        .is_some_and(|left| !pair.has_source_commit_since(&left.offsets))
}

/// Plans to record the source's offsets of groups whose own position in the target is not ahead of them, so that a later
/// controller or mirror can distinguish a reset from a return to the source.
pub(crate) fn save_unreached_source_offsets(
    image: &MetadataImage,
    pairs: &[GroupTopicOffsets<'_>],
) -> Vec<Record> {
    let entries = pairs.iter().filter(|pair| !is_idle_at_source(image, pair)).filter_map(|pair| {
        let key = key_for(image, pair.topic_id, &pair.group.id, CommitOrigin::Source)?;
        let entry = empty_entry(image.topic_by_id(pair.topic_id)?, BEFORE_MOVE);
        let offsets = pair.committed.iter().map(|(index, it)| (*index, (it.0, String::new()))).collect();
        Some((key, SavedOffsets { is_share: pair.group.is_share, offsets, ..entry }))
    });
    save_within_limit(image, &Vec::from_iter(entries))
}

/// Whether the group is known to have left offsets at the source when it moved to the topic `id`.
pub(crate) fn had_source_offsets(image: &MetadataImage, group: &str, id: TopicId) -> bool {
    key_for(image, id, group, CommitOrigin::Source)
        .and_then(|key| offsets_left_at_source(image, &key))
        .is_some_and(|left| !left.offsets.is_empty())
}

/// Whether the group got its offsets in the topic `id` from a deleted copy.
pub(crate) fn is_restored(image: &MetadataImage, group: &str, id: TopicId) -> bool {
    key_for(image, id, group, CommitOrigin::Target)
        .and_then(|key| image.mirrors().history().offsets(&key))
        .is_some_and(|saved| saved.state == SavedOffsetsState::Restored && saved.copy_id == id)
}

/// Returns the key of the group's source offsets in a topic of an earlier stage, if it has committed others since.
pub(crate) fn outdated_source_entry(
    image: &MetadataImage,
    group: &SourceGroup,
    id: TopicId,
) -> Option<SavedOffsetsKey> {
    image.mirrors().history().topic(id)?;
    let key = key_for(image, id, &group.id, CommitOrigin::Source)?;
    let left = offsets_left_at_source(image, &key)?;
    has_source_changed(image, &key, left, std::slice::from_ref(group)).then_some(key)
}

/// Returns the conflict that only the history reveals for a group that has been active in the topic `id`.
pub(crate) fn conflict_from_history(
    target: TargetOffsets<'_>,
    group: &SourceGroup,
    id: TopicId,
) -> Option<OffsetConflict> {
    if target.groups.get(&group.id)?.has_members {
        return None;
    }
    // Members at the source reveal a return even if they stop before their first commit.
    if group.has_members && is_restored(target.image, &group.id, id) {
        return Some(OffsetConflict::Returned);
    }
    let left = offsets_left_at_source(target.image, &outdated_source_entry(target.image, group, id)?)?;
    Some(if left.saved_at == BEFORE_MOVE { OffsetConflict::BothSides } else { OffsetConflict::Returned })
}

/// Plans to record the offsets that `groups` have in the target, in `topics` that are about to be deleted.
pub fn save_target_offsets(
    image: &MetadataImage,
    topics: &[TopicId],
    groups: &SortedMap<String, MirroredGroupStatus>,
    now: Timestamp,
) -> Vec<Record> {
    // An earlier attempt may have saved offsets, and then failed to delete the topic. A group that has returned to the source
    // keeps its entry, because it may not have reached its offsets from an older copy yet.
    let outdated = image.mirrors().history().all_offsets().filter(|(key, saved)| {
        key.origin != CommitOrigin::Source
            && saved.state != SavedOffsetsState::GroupReturned
            && topics.contains(&saved.copy_id)
            && image.topic_by_id(saved.copy_id).is_some()
    });
    let mut records = Vec::from_iter(outdated.map(|(key, _)| removal_record(key)));
    let mut entries = Vec::new();
    for group in groups.values() {
        for (&copy_id, target) in group.topics.iter().filter(|(_, target)| target.is_active_locally) {
            let key = key_for(image, copy_id, &group.id, CommitOrigin::Target);
            let Some((key, topic)) = key.zip(image.topic_by_id(copy_id)) else { continue };
            // Even without offsets, the entry identifies a migrated consumer and lets the next copy report the loss.
            let mut saved = SavedOffsets { is_share: group.is_share, ..empty_entry(topic, now) };
            let conflict = conflict_in(image, copy_id, &group.id);
            let is_order_unknown = conflict == Some(OffsetConflict::BothSides);
            if conflict.is_none() || is_order_unknown {
                saved.offsets = shared_offsets(image, copy_id, &target.offsets);
            }
            // In both cases, no round has kept the source entry up to date.
            if (is_order_unknown || image.mirrors().topic(copy_id).is_none())
                && let Some(left) = offsets_left_at_source(image, &key)
            {
                entries.push((source_key(&key), SavedOffsets { saved_at: BEFORE_MOVE, ..left.clone() }));
            }
            if saved.offsets.is_empty() && conflict != Some(OffsetConflict::Truncated) {
                let offsets = clamp_to_copied_ends(image, copy_id, &target.offsets)
                    .unwrap_or_else(|| shared_offsets(image, copy_id, &target.offsets));
                let key = SavedOffsetsKey { origin: CommitOrigin::Doubtful, ..key.clone() };
                entries
                    .extend((!offsets.is_empty()).then(|| (key, SavedOffsets { offsets, ..saved.clone() })));
            }
            entries.push((key, saved));
        }
        entries.extend(copied_offset_entries(image, group));
    }
    for (cluster_id, name) in topics.iter().filter_map(|id| source_and_name(image, *id)) {
        if image.mirrors().history().has_unsaved_offsets(&cluster_id, &name) {
            records.push(source_record(SourceRecord::Rule(
                cluster_id,
                CopiedRule::UnsavedOffsets(name),
                false,
            )));
        }
    }
    // This comes last, because it may mark the same topics again.
    records.extend(save_within_limit(image, &entries));
    records
}

/// Returns the entries that [`idle_groups`](crate::idle_groups) resolves in the next copy. Until a promotion, the source
/// owns the offsets, so an entry has none, and only records that the group reads the topic.
fn copied_offset_entries(
    image: &MetadataImage,
    group: &MirroredGroupStatus,
) -> Vec<(SavedOffsetsKey, SavedOffsets)> {
    let mut entries = Vec::new();
    for (&id, target) in group.topics.iter().filter(|(_, target)| !target.is_active_locally) {
        let key = key_for(image, id, &group.id, CommitOrigin::Copied);
        let Some((key, topic)) = key.zip(image.topic_by_id(id)) else { continue };
        let mut entry = SavedOffsets { is_share: group.is_share, ..empty_entry(topic, BEFORE_MOVE) };
        if image.mirrors().role_of(id).is_none() {
            entry.offsets = shared_offsets(image, id, &target.offsets);
        }
        if !target.offsets.is_empty() {
            entries.push((key, entry));
        }
    }
    entries
}

/// Plans to record that `topics` are about to be deleted although their groups' offsets cannot be read.
pub fn record_unsaved_offsets(image: &MetadataImage, topics: &[TopicId], now: Timestamp) -> Vec<Record> {
    let mirrors = image.mirrors();
    let mut entries = Vec::new();
    for rule in mirrors.iter().flat_map(|(name, _)| mirrors.rules_of(name)) {
        if let CopiedRule::Consumer(group, id) = rule
            && topics.contains(id)
        {
            let entry = image.topic_by_id(*id).map(|topic| empty_entry(topic, now));
            entries.extend(key_for(image, *id, group, CommitOrigin::Target).zip(entry));
        }
    }
    let mut records = save_within_limit(image, &entries);
    for (cluster_id, name) in topics.iter().filter_map(|id| source_and_name(image, *id)) {
        records.push(source_record(SourceRecord::Rule(cluster_id, CopiedRule::UnsavedOffsets(name), true)));
    }
    records
}

/// Plans to mark the mirrors and the names of `topics`, which are about to be deleted, so that this mirror and later ones
/// treat changes to the target's ACLs as possible leftovers of the deleted copies.
pub fn record_repeated_copies(image: &MetadataImage, topics: &[TopicId]) -> Vec<Record> {
    let mirrors =
        SortedSet::from_iter(topics.iter().filter_map(|id| Some(&image.mirrors().topic(*id)?.mirror)));
    let mark =
        |name: &String| Record::Mirror(MirrorRecord::Rule(name.clone(), CopiedRule::RepeatedCopy, true));
    let names = topics.iter().filter_map(|id| source_and_name(image, *id)).map(|(cluster_id, name)| {
        source_record(SourceRecord::Rule(cluster_id, CopiedRule::DeletedCopy(name), true))
    });
    mirrors.into_iter().map(mark).chain(names).collect()
}

/// Returns the source's cluster id and the name of a copy whose offsets are saved.
pub fn source_and_name(image: &MetadataImage, id: TopicId) -> Option<(String, String)> {
    Some((source_topic(image, id)?.0.to_owned(), image.topic_by_id(id)?.name.to_string()))
}

/// Lowers each offset to the end of the records that the copy shares with the source. Omits partitions for which
/// that end is unknown, as after a failover.
fn shared_offsets(image: &MetadataImage, id: TopicId, offsets: &PartitionOffsets) -> PartitionOffsets {
    let mirrors = image.mirrors();
    let shared_end = |index: PartitionIndex| {
        let ends = match mirrors.topic(id).map(|topic| &topic.phase) {
            None => &mirrors.history().topic(id)?.ends,
            Some(MirrorPhase::Promoted(ends)) => ends,
            Some(MirrorPhase::FailingOver | MirrorPhase::FailedOver(_)) => return None,
            Some(MirrorPhase::Copying | MirrorPhase::Promoting) => {
                return match mirrors.stopped_partitions(id).iter().find(|it| it.0 == index) {
                    Some((_, MirrorStop::Diverged(offset))) => Some(*offset),
                    _ => Some(Offset(i64::MAX)),
                };
            }
        };
        ends.get(usize::try_from(index.0).ok()?).copied()
    };
    offsets
        .iter()
        .filter_map(|(&index, (offset, metadata))| {
            Some((index, (shared_end(index)?.min(*offset), metadata.clone())))
        })
        .collect()
}

/// Plans to save `entries`, and to evict the oldest offsets beyond `SAVED_BYTES_MAX`. Marks the topics that lose offsets
/// which await a restore, so that the next copy reports the loss.
fn save_within_limit(image: &MetadataImage, entries: &[(SavedOffsetsKey, SavedOffsets)]) -> Vec<Record> {
    if entries.is_empty() {
        return Vec::new();
    }
    let history = image.mirrors().history();
    let new = SortedMap::from_iter(entries.iter().map(|(key, saved)| (key, saved)));
    let mut all = Vec::from_iter(history.all_offsets().filter(|(key, _)| !new.contains_key(key)));
    all.extend(new.clone());
    all.sort_by_key(|(_, saved)| Reverse(saved.saved_at));
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut incomplete = SortedSet::new();
    for (key, saved) in all {
        let record = source_record(SourceRecord::Offsets(key.clone(), Some(saved.clone())));
        bytes += record.encode().len();
        if bytes > SAVED_BYTES_MAX {
            records.extend(history.offsets(key).map(|_| removal_record(key)));
            if key.origin == CommitOrigin::Target && saved.state == SavedOffsetsState::Pending {
                incomplete.insert((&key.cluster_id, &saved.topic));
            }
        } else if new.contains_key(&key) {
            records.push(record);
        }
    }
    records.extend(incomplete.into_iter().map(|(cluster_id, topic)| {
        source_record(SourceRecord::Rule(cluster_id.clone(), CopiedRule::UnsavedOffsets(topic.clone()), true))
    }));
    records
}

pub(crate) fn removal_record(key: &SavedOffsetsKey) -> Record {
    source_record(SourceRecord::Offsets(key.clone(), None))
}

/// The saved offsets of one group in a topic that a mirror is copying again.
#[derive(Debug)]
pub struct OffsetRestore<'a> {
    /// Identifies the group and the source's topic.
    pub key: &'a SavedOffsetsKey,
    /// The new copy.
    pub topic: &'a Topic,
    /// What the controller must do with the offsets.
    pub action: RestoreAction,
    saved: &'a SavedOffsets,
    /// The group's current offsets at the source.
    source: PartitionOffsets,
}

/// The decision about a group's saved offsets.
#[derive(Debug, PartialEq, Eq)]
pub enum RestoreAction {
    /// Commit the offsets as the group's own.
    Commit(GroupOffsets),
    /// Drop the entry, because the source has the same offsets. As the group's own, they would stop following it.
    Follow,
    /// Decide in a later round, because the copy lacks records or a cluster's offsets are unknown.
    Wait,
    /// The offsets no longer apply, for this reason.
    Discard(SavedOffsetsState),
}

impl OffsetRestore<'_> {
    /// Plans to record the final `state`, unless another deletion has replaced the offsets or still needs them.
    pub fn complete(&self, image: &MetadataImage, state: SavedOffsetsState) -> Vec<Record> {
        let is_current = image.mirrors().history().offsets(self.key) == Some(self.saved);
        if !is_current || image.topic_by_id(self.topic.id).is_none() {
            return Vec::new();
        }
        if self.action == RestoreAction::Follow {
            return vec![removal_record(self.key)];
        }
        let entry = SavedOffsets {
            state,
            is_share: self.saved.is_share,
            offsets: self.saved.offsets.clone(),
            ..empty_entry(self.topic, self.saved.saved_at)
        };
        let mut records = Vec::new();
        // Only commits at the source after the restore count as a return from the new copy.
        if state == SavedOffsetsState::Restored && !self.source.is_empty() {
            let offsets = self.source.iter().map(|(index, it)| (*index, (it.0, String::new()))).collect();
            let left = SavedOffsets { state: SavedOffsetsState::Pending, offsets, ..entry.clone() };
            records.push(source_record(SourceRecord::Offsets(source_key(self.key), Some(left))));
        }
        records.push(source_record(SourceRecord::Offsets(self.key.clone(), Some(entry))));
        records
    }
}

/// Returns the history's entries of all origins for a mirror's topics, each with the current copy.
pub(crate) fn entries_of<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets, &'a Topic)> {
    let mut entries = image.mirrors().history().all_offsets().peekable();
    if entries.peek().is_none() {
        return Vec::new();
    }
    let copies = mirrored_topics(image, mirror).into_iter();
    let copies =
        SortedMap::from_iter(copies.filter_map(|(topic, _)| Some((source_topic(image, topic.id)?, topic))));
    entries
        .filter_map(|(key, saved)| {
            Some((key, saved, *copies.get(&(key.cluster_id.as_str(), key.source_id))?))
        })
        .collect()
}

/// Like [`entries_of`], for the entries of one origin that were saved from deleted copies.
pub(crate) fn entries_from_earlier_copies<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
    origin: CommitOrigin,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets, &'a Topic)> {
    let mut entries = entries_of(image, mirror);
    entries.retain(|(key, saved, topic)| key.origin == origin && saved.copy_id != topic.id);
    entries
}

/// Whether an entry comes from an earlier copy than `topic`, and is neither restored nor discarded yet.
pub(crate) fn is_awaiting_restore(key: &SavedOffsetsKey, saved: &SavedOffsets, topic: &Topic) -> bool {
    key.origin == CommitOrigin::Target
        && saved.state == SavedOffsetsState::Pending
        && saved.copy_id != topic.id
}

/// Decides about all offsets that were saved from earlier copies of a mirror's topics. `source_groups` is `None`
/// if the groups of either cluster could not be read completely.
pub fn plan_restore<'a>(
    target: TargetOffsets<'a>,
    source_groups: Option<&[SourceGroup]>,
) -> Vec<OffsetRestore<'a>> {
    let image = target.image;
    let mut restores = Vec::new();
    for (key, saved, topic) in entries_of(image, target.mirror) {
        let has_returned_earlier =
            saved.state == SavedOffsetsState::GroupReturned && saved.copy_id != topic.id;
        if !has_returned_earlier && !is_awaiting_restore(key, saved, topic) {
            continue;
        }
        let source = current_source_offsets(key, saved, source_groups.unwrap_or_default());
        let action = match source_groups {
            _ if has_returned_earlier => RestoreAction::Discard(SavedOffsetsState::GroupReturned),
            None => RestoreAction::Wait,
            Some(groups) if should_follow_source(image, key, saved, groups) => {
                RestoreAction::Discard(SavedOffsetsState::GroupReturned)
            }
            Some(groups) if !saved.offsets.is_empty() && has_source_changed(image, key, saved, groups) => {
                restore_action(target, topic.id, &key.group, &raise_to_source(target, topic, saved, &source))
            }
            Some(_) => match restore_action(target, topic.id, &key.group, saved) {
                RestoreAction::Commit(_) if saved.offsets == source => RestoreAction::Follow,
                action => action,
            },
        };
        restores.push(OffsetRestore { key, topic, action, saved, source });
    }
    restores
}

/// Returns the pending entries from all deleted copies of a mirror's source, whichever topics the mirror selects.
pub(crate) fn pending_of_source<'a>(
    image: &'a MetadataImage,
    mirror: &str,
) -> Vec<(&'a SavedOffsetsKey, &'a SavedOffsets)> {
    let Some(mirror) = image.mirrors().get(mirror) else { return Vec::new() };
    let entries = image.mirrors().history().target_offsets();
    entries
        .filter(|(key, saved)| {
            key.cluster_id == mirror.cluster_id
                && saved.state == SavedOffsetsState::Pending
                && image.topic_by_id(saved.copy_id).is_none()
        })
        .collect()
}

pub(crate) fn offsets_left_at_source<'a>(
    image: &'a MetadataImage,
    key: &SavedOffsetsKey,
) -> Option<&'a SavedOffsets> {
    image.mirrors().history().offsets(&source_key(key))
}

pub(crate) fn source_key(key: &SavedOffsetsKey) -> SavedOffsetsKey {
    SavedOffsetsKey { origin: CommitOrigin::Source, ..key.clone() }
}

pub(crate) fn current_source_offsets(
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &[SourceGroup],
) -> PartitionOffsets {
    let offsets = groups.iter().filter(|group| group.id == key.group).flat_map(|group| &group.offsets);
    offsets
        .filter(|it| it.topic == saved.topic)
        .map(|it| (it.partition, (it.offset, it.metadata.clone())))
        .collect()
}

/// Whether the source's offsets replace the saved ones: the group has provably returned to the source, or has
/// reached all saved offsets there.
fn should_follow_source(
    image: &MetadataImage,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &[SourceGroup],
) -> bool {
    let is_recorded_after_move = offsets_left_at_source(image, key)
        .is_some_and(|left| left.saved_at != BEFORE_MOVE && left.copy_id == saved.copy_id);
    let source = current_source_offsets(key, saved, groups);
    let has_reached_saved = !saved.offsets.is_empty()
        && saved.offsets.iter().all(|(index, it)| it.0 <= source.get(index).map_or(Offset::ZERO, |it| it.0));
    (is_recorded_after_move || has_reached_saved) && has_source_changed(image, key, saved, groups)
}

/// Returns `saved` with the group's offset at the `source` in each partition in which that is higher.
fn raise_to_source(
    target: TargetOffsets<'_>,
    topic: &Topic,
    saved: &SavedOffsets,
    source: &PartitionOffsets,
) -> SavedOffsets {
    let mut raised = saved.clone();
    for (&partition, (offset, metadata)) in source.iter().filter(|it| topic.partitions.get(it.0).is_some()) {
        // The report may be older than the commit, which must not count as missing records.
        let report = target.reports.get(&TopicPartition { topic_id: topic.id, partition });
        let offset = report.and_then(|it| it.source).map_or(*offset, |log| log.end.min(*offset));
        if saved.offsets.get(&partition).is_none_or(|it| it.0 < offset) {
            raised.offsets.insert(partition, (offset, metadata.clone()));
        }
    }
    raised
}

/// Whether the group has an offset at the source other than the recorded ones. If none are recorded, only an offset
/// beyond the saved one counts.
fn has_source_changed(
    image: &MetadataImage,
    key: &SavedOffsetsKey,
    saved: &SavedOffsets,
    groups: &[SourceGroup],
) -> bool {
    let left = offsets_left_at_source(image, key);
    let Some(group) = groups.iter().find(|group| group.id == key.group) else { return false };
    group.offsets.iter().filter(|it| it.topic == saved.topic).any(|current| match left {
        Some(left) => left
            .offsets
            .get(&current.partition)
            .is_none_or(|(previous, _)| group.is_new_commit(*previous, current.offset)),
        None => saved.offsets.get(&current.partition).is_some_and(|(offset, _)| *offset < current.offset),
    })
}

fn restore_action(
    target: TargetOffsets<'_>,
    topic_id: TopicId,
    group: &str,
    saved: &SavedOffsets,
) -> RestoreAction {
    let current = target.groups.get(group).and_then(|group| group.topics.get(&topic_id));
    // An earlier controller may have committed the saved offsets, and failed before it recorded that.
    if current.is_some_and(|it| it.is_active_locally && !it.offsets.is_empty() && it.offsets != saved.offsets)
    {
        return RestoreAction::Discard(SavedOffsetsState::GroupActive);
    }
    if target.image.mirrors().role_of(topic_id).is_none() {
        return RestoreAction::Discard(SavedOffsetsState::TopicWritable);
    }
    if saved.offsets.is_empty() {
        return RestoreAction::Discard(SavedOffsetsState::Unusable);
    }
    let mut offsets = Vec::new();
    for (&partition, (offset, metadata)) in saved.offsets.iter() {
        let id = TopicPartition { topic_id, partition };
        let report = target.reports.get(&id).filter(|report| report.state == CopyState::Copying);
        let source = report.and_then(|report| report.source);
        if target.image.partition(id).is_none() || source.is_some_and(|source| source.end < *offset) {
            return RestoreAction::Discard(SavedOffsetsState::RecordsMissing);
        }
        if report.and_then(|report| report.committed).is_none_or(|end| end < *offset) {
            return RestoreAction::Wait;
        }
        offsets.push((id, *offset, metadata.clone()));
    }
    RestoreAction::Commit(GroupOffsets { group: group.to_owned(), is_share: saved.is_share, offsets })
}

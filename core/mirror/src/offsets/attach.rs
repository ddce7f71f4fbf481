//! Decides which offsets `mirror attach` replaces with the source's.

use super::activity::SourcePresence;
use super::excluded::StageExclusions;
use super::{GroupOffsetTracker, GroupTopicOffsets, SourceGroup, TargetOffsets};
use crate::message::{GroupOffsets, MirrorRejection, MirrorScope};
use crate::plan::mirrored_topics;
use crate::rollback::had_source_offsets;
use crate::saved_offsets::{list_offsets, pending_replacements, reset_advice};
use crate::selection::selection_of;
use highwater_core::coordinator::group::REMOVED_OFFSET;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{MirrorRecord, OffsetConflict, Record};

impl<'a> TargetOffsets<'a> {
    /// Returns the group's offsets in each topic whose stage has not excluded the group.
    fn attachable_offsets(&self, group: &'a SourceGroup) -> Vec<GroupTopicOffsets<'a>> {
        let mut exclusions = StageExclusions::new(self.image);
        let mut pairs = self.topic_offsets(group);
        pairs.retain(|pair| !exclusions.is_excluded(pair));
        pairs
    }

    /// Rejects a topic of `scope` in which none of `groups` has anything to attach to, such as a misspelled one.
    pub fn check_attach_scope(
        &self,
        scope: &MirrorScope,
        groups: &'a [SourceGroup],
    ) -> Result<(), MirrorRejection> {
        let has_offsets = |group: &'a SourceGroup, topic: &str| {
            self.attachable_offsets(group).iter().any(|pair| pair.topic_name == topic)
                || pending_replacements(self.image, scope, group).iter().any(|saved| saved.topic == topic)
        };
        match scope.topics.iter().find(|topic| !groups.iter().any(|group| has_offsets(group, topic))) {
            Some(topic) => Err(MirrorRejection::invalid(format!(
                "Nothing is attached, because the mirror has no offsets of these groups in {topic}. Without --topic and \
                 --execute, the command lists their topics."
            ))),
            None => Ok(()),
        }
    }

    /// Returns the offsets that `mirror attach` commits so that a group that has been active in the target has
    /// the source's offsets again. Skips promoted topics in which the group has its own position in the
    /// target, unless it has returned to the source in that topic. Rejects the request if that leaves nothing to do,
    /// unless the group already follows the source in a topic that is being copied.
    ///
    /// If there are offsets to commit, rejects the request when the group has members in the target, is a share
    /// group, or has a partition that is not being copied. Also rejects it if the group would lose its position in a
    /// topic only because its offsets have expired at the source.
    pub fn offsets_to_attach(
        &self,
        group: &'a SourceGroup,
        scope: &MirrorScope,
        tracker: &GroupOffsetTracker,
    ) -> Result<GroupOffsets, MirrorRejection> {
        let id = &group.id;
        let conflicts = self.image.mirrors().offset_conflicts(self.mirror);
        let mut offsets = Vec::new();
        let mut skipped = Vec::new();
        let mut pairs = self.attachable_offsets(group);
        pairs.retain(|pair| scope.includes(pair.topic_name));
        let is_following =
            pairs.iter().any(|it| !it.is_writable() && !it.target.is_active_locally && !it.source.is_empty());
        for pair in
            pairs.iter().filter(|it| it.target.is_active_locally || self.deletion_finding(it).is_some())
        {
            // A mere presence at the source says nothing about a promoted topic, or one without offsets there.
            let is_presence_relevant = !pair.is_writable() && !pair.source.is_empty();
            let has_conflict = conflicts
                .get(&(id.clone(), pair.topic_name.to_owned()))
                .is_some_and(|it| is_presence_relevant || SourcePresence::from_conflict(*it).is_none());
            // By naming a topic, the operator declares that the group returns to its offsets at the source.
            let has_returned =
                tracker.has_returned(pair) || !(scope.topics.is_empty() || pair.source.is_empty());
            if !has_conflict && !has_returned && self.has_moved_permanently(pair) {
                skipped.push(pair);
            } else if !has_conflict && self.has_expired_at_source(pair) {
                return Err(expired_offsets_error(pair));
            } else {
                offsets.extend(pair.replacement_offsets());
            }
        }
        if !skipped.is_empty()
            && !is_following
            && offsets.is_empty()
            && pending_replacements(self.image, scope, group).is_empty()
        {
            return Err(self.own_position_error(id, &skipped));
        }
        let reason = match (
            self.groups.get(id),
            // A partition that was added after the promotion has no common end, and only loses its offset.
            offsets.iter().find(|(partition, offset, _)| {
                *offset != REMOVED_OFFSET && self.common_end(*partition).is_none()
            }),
        ) {
            _ if offsets.is_empty() => None,
            (Some(target_group), _) if target_group.has_members => Some(format!(
                "The group {id} has members here. Stop them first. If they do not subscribe to a copied topic, \
                 `highwater group delete-offsets {id} --topic TOPIC` makes the group follow the source in it."
            )),
            (Some(target_group), _) if target_group.is_share => {
                Some(format!("{id} is a share group. {}", self.share_remedy(id, "TOPIC")))
            }
            _ if group.is_share => Some(format!(
                "{id} is a share group. `highwater group reset-offsets --share` sets its offsets."
            )),
            (_, Some(_)) => Some(format!(
                "Not all partitions of the group {id} are being copied. `highwater mirror status` says why."
            )),
            _ => None,
        };
        reason.map_or(Ok(GroupOffsets { group: id.clone(), is_share: false, offsets }), |reason| {
            Err(MirrorRejection::invalid(reason))
        })
    }

    /// Plans to record that the groups `ids` run at the source, because another mirror of that source has attached them.
    /// Their own offsets in this mirror's copies may be from the same trial, so `promote` asks for a decision.
    pub fn record_attached_elsewhere(&self, ids: &[String]) -> Option<Record> {
        let selection = selection_of(self.image, self.mirror)?;
        let before = self.image.mirrors().offset_conflicts(self.mirror);
        let mut conflicts = (*before).clone();
        let groups = ids.iter().filter(|id| selection.is_group_selected(id));
        for group in groups.filter_map(|id| self.groups.get(id)) {
            for (topic, copy) in mirrored_topics(self.image, self.mirror) {
                let has_own_offsets = group.topics.get(&topic.id).is_some_and(|it| it.is_active_locally);
                if has_own_offsets && !copy.phase.is_writable() {
                    let key = (group.id.clone(), topic.name.to_string());
                    conflicts.entry(key).or_insert(OffsetConflict::LastSeenAtSource);
                }
            }
        }
        let must_record = conflicts != *before && self.image.supports_redundancy();
        must_record.then(|| Record::Mirror(MirrorRecord::OffsetConflicts(self.mirror.to_owned(), conflicts)))
    }

    /// Whether a group has a position in the target, and the source no longer has the offsets that it left there.
    fn has_expired_at_source(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        pair.source.is_empty()
            && pair.first_partition_ahead().is_some()
            && had_source_offsets(self.image, &pair.group.id, pair.topic_id)
    }

    /// Explains why `attach` keeps the positions of the group `id` in the promoted topics of `pairs`.
    fn own_position_error(&self, id: &str, pairs: &[&GroupTopicOffsets<'_>]) -> MirrorRejection {
        let mut lines = Vec::from_iter(pairs.iter().map(|pair| self.own_position_line(pair)));
        lines.sort();
        MirrorRejection::invalid(format!(
            "Nothing is attached, because the group {id} has its own position in each promoted topic below. Where it \
             continues to read here, do nothing. Discard a position here only if the group returns to the source for \
             that topic, or the position is from a trial.\n  {}",
            lines.join("\n  ")
        ))
    }

    /// Names a promoted topic, the command that discards the group's position in it, and its promotion points.
    fn own_position_line(&self, pair: &GroupTopicOffsets<'_>) -> String {
        let points = pair.target.offsets.keys().filter_map(|&partition| {
            let end = self.common_end(TopicPartition { topic_id: pair.topic_id, partition })?;
            Some((partition, (end, String::new())))
        });
        let limits = list_offsets(
            "The group skips records if you set its offset at the source beyond the promotion point, that is, above",
            &points.collect(),
        );
        format!("{}: {}.{limits}", pair.topic_name, pair.discard_command())
    }
}

fn expired_offsets_error(pair: &GroupTopicOffsets<'_>) -> MirrorRejection {
    let id = &pair.group.id;
    let topic = pair.topic_name;
    MirrorRejection::invalid(format!(
        "Nothing is attached, because the source no longer has offsets of the group {id} in {topic}, so the group would \
         lose its position.{} If that is from a trial, discard it here with {}. To keep it, set it at the source: {}",
        list_offsets("Here it has", &pair.target.offsets),
        pair.discard_command(),
        reset_advice(id, topic, &pair.target.offsets)
    ))
}

//! Checks the offsets of groups that have been active in the target, and names the remedy for each difference. The
//! mirror no longer copies the offsets of such groups, so only an operator can correct them.

use super::activity::{GroupActivity, SourcePresence, TargetOffsetChange};
use super::{GroupTopicOffsets, OffsetComparison, TargetOffsets};
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::rollback::is_restored;
use crate::saved_offsets::{end_trial_advice, list_offsets, reset_advice};
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::{MirrorPhase, OffsetConflict};
use highwater_core::text::shell_quote;

/// What the mirror has observed of a group that has been active on one topic in the target.
#[derive(Clone, Copy)]
struct MovedGroup {
    activity: GroupActivity,
    /// The reason why the group may skip records, if it is ahead of the source.
    conflict: Option<OffsetConflict>,
    /// Whether the group has members in the target.
    has_members: bool,
}

impl MovedGroup {
    /// Whether the group has members in the target, or has changed its offsets there since the last comparison.
    fn is_active(self) -> bool {
        self.has_members
            || matches!(
                self.activity.target_change,
                TargetOffsetChange::Advanced | TargetOffsetChange::Rewound
            )
    }
}

impl TargetOffsets<'_> {
    /// Checks whether a group that is active on this topic in the target may skip records or lags behind its
    /// source offsets. Records any such problem, and the group's status, in `comparison`.
    pub(super) fn check_moved_group(
        &self,
        pair: &GroupTopicOffsets<'_>,
        activity: GroupActivity,
        comparison: &mut OffsetComparison,
    ) {
        let group = pair.group;
        let key = (group.id.clone(), pair.topic_name.to_owned());
        let has_members = self.groups.get(&group.id).is_some_and(|target_group| target_group.has_members);
        let ahead = pair.first_partition_ahead();
        let conflict = ahead.and(activity.next_conflict(comparison.conflicts.remove(&key), has_members));
        let presence =
            if self.image.supports_redundancy() { ahead.and(activity.presence.to_conflict()) } else { None };
        comparison.conflicts.extend(conflict.or(presence).map(|conflict| (key, conflict)));
        if pair.source.is_empty() && conflict.is_none() {
            return comparison.findings.extend(self.target_only_note(pair, has_members));
        }
        comparison.moved_groups.insert(group.id.clone());
        let moved = MovedGroup { activity, conflict, has_members };
        let Some(finding) = self.moved_group_finding(pair, moved) else { return };
        if finding.verdict == FindingVerdict::Differs {
            comparison.unsettled_groups.insert(group.id.clone());
        }
        comparison.findings.push(finding);
    }

    /// Returns the most severe finding about a moved group's offsets in one topic.
    fn moved_group_finding(&self, pair: &GroupTopicOffsets<'_>, moved: MovedGroup) -> Option<MirrorFinding> {
        let group = pair.group;
        let presence = moved.activity.presence;
        let ahead = pair.first_partition_ahead();
        let risk = moved.conflict.map(describe_conflict).or_else(|| {
            (group.has_members && !moved.is_active())
                .then_some("has worked here, and has members only at the source")
        });
        if let Some((partition, risk)) = ahead.zip(risk) {
            let text =
                format!(" It {risk}, so it may skip records. {}", self.moved_group_remedy(pair, moved));
            return Some(pair.finding(FindingVerdict::Differs, partition, &text));
        }
        if let Some(partition) = pair.first_lagging_partition() {
            return Some(self.lagging_group_finding(pair, partition, moved));
        }
        if group.has_members {
            let text =
                format!("the group {} has worked on it here, and has members at the source.", group.id);
            return Some(presence.mark(MirrorFinding::for_topic(
                FindingVerdict::Note,
                pair.topic_name,
                text,
            )));
        }
        let may_be_trial = ahead.is_some() && (!moved.has_members || presence != SourcePresence::None);
        if may_be_trial { self.trial_note(pair).map(|note| presence.mark(note)) } else { None }
    }

    /// Returns the finding for a moved group whose offset in `partition` is behind the source's.
    fn lagging_group_finding(
        &self,
        pair: &GroupTopicOffsets<'_>,
        partition: PartitionIndex,
        moved: MovedGroup,
    ) -> MirrorFinding {
        if self.is_rewound(pair, moved.activity) {
            return pair.finding(
                FindingVerdict::Note,
                partition,
                " The topic has moved, so the offset here stays.",
            );
        }
        let remedy = self.moved_group_remedy(pair, moved);
        if self.is_restored_behind_source(pair) {
            let text = format!(" That is its position in the deleted copy, so it repeats records. {remedy}");
            return pair.finding(FindingVerdict::Note, partition, &text).needing(Decision::Offsets);
        }
        let (verdict, state) = if moved.is_active() && !moved.activity.has_committed_at_source {
            (FindingVerdict::Pending, "works")
        } else {
            (FindingVerdict::Differs, "has worked")
        };
        pair.finding(verdict, partition, &format!(" It {state} here, so its offsets do not follow. {remedy}"))
    }

    fn moved_group_remedy(&self, pair: &GroupTopicOffsets<'_>, moved: MovedGroup) -> String {
        if moved.conflict.is_none() && !moved.activity.has_returned && self.has_moved_permanently(pair) {
            self.own_position_remedy(pair)
        } else {
            self.remedy_text(pair)
        }
    }

    /// Returns the note for a group that has read a copy, and has no offsets in that topic at the source. New consumers
    /// are normal during a migration, so only its promotion reports them, and only if they have stopped.
    fn target_only_note(&self, pair: &GroupTopicOffsets<'_>, has_members: bool) -> Option<MirrorFinding> {
        let id = &pair.group.id;
        let phase = &pair.mirror_topic?.phase;
        let may_be_trial =
            *phase == MirrorPhase::Promoting && !has_members && !is_restored(self.image, id, pair.topic_id);
        if !may_be_trial || pair.first_partition_ahead().is_none() {
            return None;
        }
        let text = format!(
            "the group {id} has offsets here, but none at the source. If that was a trial, it may skip records: stop \
             it, and run {} here.",
            pair.discard_command()
        );
        Some(MirrorFinding::for_topic(FindingVerdict::Note, pair.topic_name, text))
    }

    /// Returns the note for a group that is ahead in a copy. Restored offsets have their own note.
    fn trial_note(&self, pair: &GroupTopicOffsets<'_>) -> Option<MirrorFinding> {
        let id = &pair.group.id;
        if pair.is_writable() || is_restored(self.image, id, pair.topic_id) {
            return None;
        }
        // `promote` shows this note once the topic is writable, when `attach` skips it.
        let remedy = if pair.mirror_topic.is_some_and(|it| it.phase == MirrorPhase::Promoting) {
            end_trial_advice(id, pair.topic_name, &pair.source, &pair.target.offsets)
                + &list_offsets("The source has", &pair.source)
        } else {
            self.remedy_text(pair)
        };
        let text =
            format!("the group {id} has read further here than at the source. If that was a trial, {remedy}");
        Some(MirrorFinding::for_topic(FindingVerdict::Note, pair.topic_name, text))
    }

    pub(super) fn keep_advice(&self, pair: &GroupTopicOffsets<'_>) -> String {
        // An exclusion would leave the group without offsets in the topics of later stages.
        let has_other_topics = pair.group.offsets.iter().any(|it| it.topic != pair.topic_name);
        let may_run_at_source = pair.group.has_members || self.image.mirrors().is_standby(self.mirror);
        if has_other_topics && !may_run_at_source && !pair.is_writable() && !pair.target.offsets.is_empty() {
            let reset = reset_advice(&pair.group.id, pair.topic_name, &pair.target.offsets);
            let cost = if pair.first_lagging_partition().is_some() {
                ", but the group then reads records again"
            } else {
                ""
            };
            return format!("`group reset-offsets` at the source keeps these{cost}. There, {reset}");
        }
        let id = shell_quote(&pair.group.id);
        let mut keep =
            format!("`highwater mirror create {} --exclude-groups {id}` keeps these.", self.mirror);
        if pair.is_writable() {
            keep += " An exclusion applies to all its topics. To decide later, name this stage's topics in `promote`.";
        } else if has_other_topics {
            keep += " An excluded group gets no offsets in its other topics either.";
        }
        keep
    }

    /// Returns the remedy for a topic that `attach` skips.
    fn own_position_remedy(&self, pair: &GroupTopicOffsets<'_>) -> String {
        if pair.group.is_share {
            return self.remedy_text(pair);
        }
        format!(
            "If it has returned to the source for this topic, {} gives it the source's offsets. Otherwise {}",
            pair.discard_command(),
            self.keep_advice(pair)
        )
    }

    pub(super) fn remedy_text(&self, pair: &GroupTopicOffsets<'_>) -> String {
        let id = &pair.group.id;
        let keep = self.keep_advice(pair);
        if pair.group.is_share {
            return format!("{} {keep}", self.share_remedy(id, pair.topic_name));
        }
        format!(
            "`highwater mirror attach {} {} --execute --topic {}` gives it the source's offsets, and {keep}",
            self.mirror,
            shell_quote(id),
            pair.topic_name
        )
    }

    pub(super) fn share_remedy(&self, id: &str, topic: &str) -> String {
        let id = shell_quote(id);
        let condition =
            if self.image.supports_redundancy() { "" } else { " after `highwater cluster features upgrade`" };
        format!(
            "`highwater group delete-offsets {id} --topic {topic}` gives it the source's offsets{condition}."
        )
    }
}

/// Returns what a group with this conflict has done, as the predicate of a sentence.
const fn describe_conflict(conflict: OffsetConflict) -> &'static str {
    match conflict {
        OffsetConflict::BothSides | OffsetConflict::Unobserved => "has worked in both clusters",
        OffsetConflict::Returned | OffsetConflict::LastSeenAtSource => {
            "has worked here, and then at the source again"
        }
        OffsetConflict::Truncated => "has read records here that were dropped since",
    }
}

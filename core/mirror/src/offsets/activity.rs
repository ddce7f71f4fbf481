//! Detects in which cluster a group runs, from the changes between two comparisons of its offsets.
//!
//! The tracker is volatile. A new controller rebuilds it from the offset conflicts and the source offsets in the
//! metadata. If the metadata has neither for a group, the group's move counts as unobserved.

use super::{GroupTopicOffsets, PartitionOffsets, TargetOffsets};
use crate::decision::Decision;
use crate::finding::MirrorFinding;
use crate::rollback::source_offsets_after_move;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, OffsetConflict};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Remembers the offsets of each group and topic at the last comparison, to detect in which cluster a group
/// commits.
#[derive(Clone, Debug, Default)]
pub struct GroupOffsetTracker {
    groups: SortedMap<String, SortedMap<TopicId, TrackedOffsets>>,
    /// The groups that `mirror attach` has given the source's offsets since their last comparison.
    attached: SortedSet<String>,
}

/// The offsets of one group in one topic, in source and target, as of the last comparison.
#[derive(Clone, Debug)]
struct TrackedOffsets {
    source: PartitionOffsets,
    /// The group's offsets in the target at the last comparison. `None` if the group was not active there, so
    /// that its offsets were being copied from the source.
    target: Option<PartitionOffsets>,
    /// The number of comparisons that found a new commit of the group at the source, although the topic was
    /// already writable in the target and the group had no members at the source. Reset when the group has
    /// members there.
    late_commits: u8,
    had_source_members: bool,
    /// The result of [`Self::has_returned`] at the last comparison.
    had_returned: bool,
    /// See [`GroupActivity::has_reached_source`].
    has_reached_source: bool,
    presence: SourcePresence,
}

/// Whether a group with its own offsets in the target was last seen running at the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SourcePresence {
    #[default]
    None,
    /// It has members only at the source, and had none there at the last comparison.
    Rejoined,
    /// It has run only at the source while it was ahead in the target. Later work in the target does not end this
    /// state, because that work starts beyond the records in question. Nor does a reset that leaves the group ahead in
    /// any partition.
    LastSeen,
    /// Its move was not observed, and it has not worked in the target since.
    Unknown,
}

impl SourcePresence {
    /// Marks a note about the group as needing a decision, if its offsets may be those of a trial.
    pub(super) fn mark(self, note: MirrorFinding) -> MirrorFinding {
        if self == Self::None { note } else { note.needing(Decision::Offsets) }
    }

    /// Returns the conflict that persists this presence in the metadata.
    pub(super) const fn to_conflict(self) -> Option<OffsetConflict> {
        match self {
            Self::None => None,
            Self::Rejoined | Self::LastSeen => Some(OffsetConflict::LastSeenAtSource),
            Self::Unknown => Some(OffsetConflict::Unobserved),
        }
    }

    /// Returns the presence that `conflict` persists, or `None` if the conflict is a definite one.
    pub(super) const fn from_conflict(conflict: OffsetConflict) -> Option<Self> {
        match conflict {
            OffsetConflict::LastSeenAtSource => Some(Self::LastSeen),
            OffsetConflict::Unobserved => Some(Self::Unknown),
            OffsetConflict::BothSides | OffsetConflict::Returned | OffsetConflict::Truncated => None,
        }
    }
}

/// How one group's offsets in one topic have changed, in source and target, since the mirror last compared
/// them.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupActivity {
    pub(super) has_committed_at_source: bool,
    /// See [`GroupOffsetTracker::has_returned`].
    pub(super) has_returned: bool,
    /// Whether the group's offsets in the target have reached those at the source since its last commit there. A
    /// lower offset in the target then results from a reset.
    pub(super) has_reached_source: bool,
    /// Whether the group has committed at the source more than once without members there, as Flink does, since
    /// the topic became writable in the target. One commit is not enough, because it may be the last commit of
    /// a member that left.
    pub(super) is_committing_without_members: bool,
    pub(super) target_change: TargetOffsetChange,
    pub(super) presence: SourcePresence,
}

/// How a group's offsets in the target have changed since the last comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TargetOffsetChange {
    #[default]
    Unchanged,
    /// The group was not active in the target at the last comparison, so its offsets were being copied from the
    /// source. If it is active in the target now, it has only just become so.
    Detached,
    Advanced,
    /// At least one of the group's offsets in the target has decreased, which indicates an offset reset.
    Rewound,
}

impl GroupOffsetTracker {
    /// Drops the tracked offsets of each group for which `exists` returns `false`.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.groups.retain(|id, _| exists(id));
    }

    /// Records that `mirror attach` has given a group the source's offsets. The group may start in the target
    /// before the next comparison sees it follow the source.
    pub fn record_attach(&mut self, group: &str, is_attached: impl Fn(TopicId) -> bool) {
        if let Some(topics) = self.groups.get_mut(group) {
            topics.retain(|id, _| !is_attached(*id));
        }
        self.attached.insert(group.to_owned());
    }

    /// Whether the group is known to have committed at the source in this topic after its last commit in the target.
    pub(super) fn has_returned(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        let tracked = self.groups.get(&pair.group.id).and_then(|topics| topics.get(&pair.topic_id));
        tracked.is_some_and(|it| it.has_returned(pair))
    }

    /// Returns the group's earlier offsets at the source, if it has since both started in a copy and passed that position
    /// at the source. Either may have happened first, so only the earlier offsets are known to precede the start.
    pub(super) fn source_before_start(&self, pair: &GroupTopicOffsets<'_>) -> Option<PartitionOffsets> {
        let tracked = self.groups.get(&pair.group.id)?.get(&pair.topic_id)?;
        let has_started = pair.target.is_active_locally && tracked.target.is_none() && !pair.is_writable();
        (has_started && pair.first_lagging_partition().is_some()).then(|| tracked.source.clone())
    }

    /// Stores a group's current offsets, and returns for each of `pairs` how they changed since the last comparison.
    pub(super) fn observe(
        &mut self,
        target: TargetOffsets<'_>,
        group: &str,
        pairs: &[GroupTopicOffsets<'_>],
    ) -> Vec<GroupActivity> {
        let has_target_members = target.groups.get(group).is_some_and(|it| it.has_members);
        let conflicts = target.image.mirrors().offset_conflicts(target.mirror);
        let is_attached = self.attached.remove(group);
        let by_topic = self.groups.entry(group.to_owned()).or_default();
        let mut has_returned = false;
        for pair in pairs {
            let tracked = by_topic.entry(pair.topic_id).or_insert_with(|| {
                if is_attached {
                    TrackedOffsets::new(pair)
                } else {
                    TrackedOffsets::recover(target.image, pair)
                }
            });
            if pair.target.is_active_locally {
                let conflict = conflicts.get(&(group.to_owned(), pair.topic_name.to_owned())).copied();
                tracked.adopt_conflict(conflict, &pair.target.offsets);
                has_returned |= tracked.target.is_some() && pair.has_source_commit_since(&tracked.source);
            }
        }
        let evidence = GroupEvidence { has_target_members, has_returned };
        let observe = |pair: &GroupTopicOffsets<'_>| {
            by_topic
                .get_mut(&pair.topic_id)
                .expect("the loop above tracks each topic")
                .observe(pair, evidence)
        };
        pairs.iter().map(observe).collect()
    }
}

/// What one comparison shows about a group in all of its topics.
#[derive(Clone, Copy)]
struct GroupEvidence {
    has_target_members: bool,
    /// Whether the group has committed at the source in a topic in which it had moved. It has then also returned in
    /// its quiet topics.
    has_returned: bool,
}

impl TrackedOffsets {
    fn new(pair: &GroupTopicOffsets<'_>) -> Self {
        Self {
            source: pair.committed.clone(),
            target: pair.target.is_active_locally.then(|| pair.target.offsets.clone()),
            late_commits: 0,
            had_returned: false,
            has_reached_source: false,
            had_source_members: pair.group.has_members,
            presence: SourcePresence::None,
        }
    }

    /// Rebuilds the last comparison of an earlier controller from the metadata.
    fn recover(image: &MetadataImage, pair: &GroupTopicOffsets<'_>) -> Self {
        match source_offsets_after_move(image, pair) {
            Some(source) => Self { source: source.clone(), ..Self::new(pair) },
            // A group without offsets at the source has not moved from there.
            None if pair.committed.is_empty() => Self::new(pair),
            None => Self { presence: SourcePresence::Unknown, ..Self::new(pair) },
        }
    }

    /// Takes the presence from the persisted `conflict`. A reset to the `current` offsets ends a definite conflict, but
    /// it may have been partial, or a client's retry, so a decision replaces the conflict while the group is ahead.
    fn adopt_conflict(&mut self, conflict: Option<OffsetConflict>, current: &PartitionOffsets) {
        let is_definite = matches!(conflict, Some(OffsetConflict::Returned | OffsetConflict::BothSides));
        if is_definite && self.target_change(current) == TargetOffsetChange::Rewound {
            self.presence = SourcePresence::LastSeen;
        } else if let Some(presence) = conflict.and_then(SourcePresence::from_conflict) {
            self.presence = presence;
        }
    }

    fn observe(&mut self, pair: &GroupTopicOffsets<'_>, evidence: GroupEvidence) -> GroupActivity {
        let has_committed_at_source = pair.has_source_commit_since(&self.source);
        let target_change = self.target_change(&pair.target.offsets);
        self.had_returned = self.has_returned(pair);
        self.has_reached_source = (!pair.committed.is_empty() && pair.first_lagging_partition().is_none())
            || (self.has_reached_source && !has_committed_at_source);
        // An offset that expires at the source, or is briefly hidden, must not count as a commit, so old
        // entries are kept.
        self.source.extend(pair.committed.clone());
        self.target = pair.target.is_active_locally.then(|| pair.target.offsets.clone());
        self.presence = self.next_presence(pair, evidence, target_change);
        self.had_source_members = pair.group.has_members;
        if pair.group.has_members {
            self.late_commits = 0;
        } else if has_committed_at_source && pair.is_writable() {
            self.late_commits = self.late_commits.saturating_add(1);
        }
        GroupActivity {
            has_committed_at_source,
            has_returned: self.had_returned,
            has_reached_source: self.has_reached_source,
            is_committing_without_members: self.late_commits > 1 && !pair.committed.is_empty(),
            target_change,
            presence: self.presence,
        }
    }

    fn has_returned(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        self.target_change(&pair.target.offsets) == TargetOffsetChange::Unchanged
            && !pair.committed.is_empty()
            && (self.had_returned || pair.has_source_commit_since(&self.source))
    }

    fn target_change(&self, current: &PartitionOffsets) -> TargetOffsetChange {
        match &self.target {
            None => TargetOffsetChange::Detached,
            Some(previous) if previous == current => TargetOffsetChange::Unchanged,
            Some(previous)
                if previous.iter().any(|(partition, previous)| {
                    current.get(partition).is_some_and(|current| current.0 < previous.0)
                }) =>
            {
                TargetOffsetChange::Rewound
            }
            Some(_) => TargetOffsetChange::Advanced,
        }
    }

    fn next_presence(
        &self,
        pair: &GroupTopicOffsets<'_>,
        evidence: GroupEvidence,
        change: TargetOffsetChange,
    ) -> SourcePresence {
        let is_ahead_in_copy =
            pair.target.is_active_locally && !pair.is_writable() && pair.first_partition_ahead().is_some();
        let is_only_at_source = pair.group.has_members && !evidence.has_target_members;
        match self.presence {
            _ if !is_ahead_in_copy => SourcePresence::None,
            _ if is_only_at_source && !self.had_source_members => SourcePresence::Rejoined,
            _ if is_only_at_source => SourcePresence::LastSeen,
            SourcePresence::Rejoined | SourcePresence::LastSeen => SourcePresence::LastSeen,
            _ if evidence.has_target_members || change != TargetOffsetChange::Unchanged => {
                SourcePresence::None
            }
            _ if evidence.has_returned => SourcePresence::LastSeen,
            unchanged => unchanged,
        }
    }
}

impl GroupActivity {
    /// Returns the reason why a group may skip records when its offsets in the target are ahead of the
    /// source's, or `None` if there is no such risk. `before` is the reason from the previous comparison, and
    /// `self` is the group's activity since then.
    ///
    /// `Returned` (the group went back to the source) and `Truncated` (records that it had read were dropped)
    /// end only with an offset reset in the target. Newer commits in the target do not end them, because
    /// another test of the consumer there is indistinguishable from a real migration.
    pub(super) fn next_conflict(
        self,
        before: Option<OffsetConflict>,
        has_target_members: bool,
    ) -> Option<OffsetConflict> {
        match (before, self.target_change) {
            (_, TargetOffsetChange::Rewound) if !self.has_committed_at_source => None,
            (Some(OffsetConflict::Returned | OffsetConflict::Truncated), _) => before,
            (_, TargetOffsetChange::Unchanged) if self.presence == SourcePresence::Rejoined => {
                Some(OffsetConflict::Returned)
            }
            (_, TargetOffsetChange::Advanced) if !self.has_committed_at_source => None,
            _ if !self.has_committed_at_source => before,
            // The group moved to the target right after its last commit at the source.
            (_, TargetOffsetChange::Detached) if has_target_members => None,
            (_, TargetOffsetChange::Unchanged) if !has_target_members => Some(OffsetConflict::Returned),
            _ => Some(OffsetConflict::BothSides),
        }
    }
}

impl GroupTopicOffsets<'_> {
    /// Whether the group has just worked in a copy without getting ahead of the source, or has equal offsets in both
    /// clusters. Any later change of its offsets at the source then means that it runs there, and that a rollback must not
    /// restore its position in the copy.
    pub(super) fn has_worked_behind_source(&self, activity: GroupActivity) -> bool {
        let has_worked_last_in_target = match activity.target_change {
            TargetOffsetChange::Unchanged => self.first_lagging_partition().is_none(),
            TargetOffsetChange::Detached => true,
            TargetOffsetChange::Advanced | TargetOffsetChange::Rewound => !activity.has_committed_at_source,
        };
        has_worked_last_in_target
            && !self.is_writable()
            && !self.committed.is_empty()
            && self.first_partition_ahead().is_none()
    }
}

//! Compares the committed offsets of groups in the source and the target. Each difference produces either an
//! offset to commit in the target or a finding.
//!
//! A group follows the source in a topic until it becomes active on that topic in the target. From then on the
//! mirror only checks the group's offsets for conflicts. The active controller calls `TargetOffsets::compare`
//! in each round.

use crate::finding::{Finding, Verdict};
use crate::message::{GroupOffsets, Refusal};
use crate::status::{CopyState, Reports, Stop};
use highwater_core::coordinator::group::{HeldGroup, HeldTopic, REMOVED_OFFSET};
use highwater_core::guard;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{Doubt, Doubts, MetadataImage, MirrorPhase, MirrorTopic};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The committed offsets of a group at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceGroup {
    /// The group's id.
    pub id: String,
    /// Whether the group is a share group, in which case `offsets` holds its start offsets.
    pub is_share: bool,
    /// Whether the group has members at the source.
    pub has_members: bool,
    /// The group's committed offsets. Empty if the source reports that the group does not exist.
    pub offsets: Vec<SourceOffset>,
    /// The topics for which an open transaction has pending offsets of this group. Filled only if the query
    /// required stable offsets.
    pub unstable_topics: Vec<String>,
    /// For a share group, an upper bound on the number of acknowledged records after its start offsets, by
    /// topic name.
    pub acknowledged: SortedMap<String, i64>,
}

/// One committed offset at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOffset {
    /// The topic's name.
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The metadata string that the client committed with the offset.
    pub metadata: String,
}

impl SourceGroup {
    /// Returns a note for each topic in which a share group would receive acknowledged records again if it
    /// moved to the target now. The mirror copies only a share group's start offsets.
    pub fn repeats(&self) -> impl Iterator<Item = Finding> {
        self.acknowledged.iter().filter(|(_, count)| **count > 0).map(|(topic, count)| {
            let sentence = format!(
                "The share group {} would get up to {count} records of {topic} again that it has acknowledged. Let it \
                 work off its lag before it moves.",
                self.id
            );
            Finding::new(Verdict::Note, sentence).about([topic])
        })
    }
}

/// The committed offset and commit metadata of one group in each partition of a topic.
type Positions = SortedMap<PartitionIndex, (Offset, String)>;

/// Remembers the offsets of each group and topic at the last comparison, to detect in which cluster a group
/// commits.
#[derive(Debug, Default)]
pub struct Movements(SortedMap<String, SortedMap<TopicId, Stand>>);

/// The offsets of one group in one topic, in source and target, as of the last comparison.
#[derive(Debug)]
struct Stand {
    theirs: Positions,
    /// The group's offsets in the target, or `None` while the group follows the source.
    ours: Option<Positions>,
    /// The number of comparisons since the promotion that found a new commit at the source while the group had
    /// no members there. Reset when the group has members at the source.
    late_commits: u8,
}

/// How one group's offsets in one topic have changed since the last comparison.
#[derive(Clone, Copy, Debug, Default)]
struct Movement {
    has_moved_there: bool,
    /// Whether the group keeps committing at the source without members, as Flink does. One commit is not
    /// enough, because it may be the last commit of a member that left.
    keeps_committing: bool,
    here: Step,
}

/// How a group's offsets in the target have changed since the last comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    None,
    /// The group followed the source at the last comparison. If it is active in the target now, it has just
    /// stopped following.
    Arrived,
    Forward,
    /// At least one of the group's offsets in the target has decreased, which indicates an offset reset.
    Back,
}

impl Movements {
    /// Drops the tracked offsets of each group for which `exists` returns `false`.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|id, _| exists(id));
    }

    /// Stores the group's current offsets in one topic, and returns how they changed since the last comparison.
    fn note(&mut self, pair: &Pair<'_>) -> Movement {
        let stands = self.0.entry(pair.group.id.clone()).or_default();
        let ours = pair.ours.works_here.then(|| pair.ours.offsets.clone());
        let Some(before) = stands.get_mut(&pair.id) else {
            stands.insert(pair.id, Stand { theirs: pair.committed.clone(), ours, late_commits: 0 });
            return Movement::default();
        };
        // The start offset of an idle share group appears to decrease when the group starts to lag.
        let has_moved_there = pair.committed.iter().any(|(at, now)| {
            before
                .theirs
                .get(at)
                .is_none_or(|then| now.0 > then.0 || (now.0 < then.0 && !pair.group.is_share))
        });
        let now = &pair.ours.offsets;
        let here = match &before.ours {
            None => Step::Arrived,
            Some(then) if then == now => Step::None,
            Some(then) if then.iter().any(|(at, then)| now.get(at).is_some_and(|now| now.0 < then.0)) => {
                Step::Back
            }
            Some(_) => Step::Forward,
        };
        // An offset that expires at the source, or is briefly hidden, must not count as a commit, so old
        // entries are kept.
        before.theirs.extend(pair.committed.clone());
        before.ours = ours;
        if pair.group.has_members {
            before.late_commits = 0;
        } else if has_moved_there && pair.copy.phase.is_own() {
            before.late_commits = before.late_commits.saturating_add(1);
        }
        Movement {
            has_moved_there,
            keeps_committing: before.late_commits > 1 && !pair.committed.is_empty(),
            here,
        }
    }
}

impl Movement {
    /// Returns the offset conflict that remains after this activity, for a group whose offsets in the target
    /// are ahead of the source's. A second trial run in the target looks like a migration, so advancing there
    /// does not resolve a conflict that arose from a return to the source.
    fn doubt(self, before: Option<Doubt>, has_members_here: bool) -> Option<Doubt> {
        match (before, self.here) {
            (_, Step::Back) if !self.has_moved_there => None,
            (Some(Doubt::Returned | Doubt::Truncated), _) => before,
            (_, Step::Forward) if !self.has_moved_there => None,
            _ if !self.has_moved_there => before,
            // The group moved to the target right after its last commit at the source.
            (_, Step::Arrived) if has_members_here => None,
            (_, Step::None) if !has_members_here => Some(Doubt::Returned),
            _ => Some(Doubt::BothSides),
        }
    }
}

/// The result of comparing the groups' offsets in source and target.
#[derive(Debug, Default)]
pub struct Compared {
    /// The offsets that the target's coordinators must commit.
    pub changes: Vec<GroupOffsets>,
    /// The differences that committing `changes` does not resolve.
    pub findings: Vec<Finding>,
    /// The ids of the groups that follow the source in at least one topic.
    pub copied: SortedSet<String>,
    /// The ids of the groups that follow the source and still have members there, or keep committing there.
    pub active: SortedSet<String>,
    /// The ids of the groups that are active on at least one mirror topic in the target.
    pub moved: SortedSet<String>,
    /// The ids of the groups whose offsets in the target are wrong, or not known to be correct.
    pub unsettled: SortedSet<String>,
    /// All offset conflicts of the mirror after this comparison. The caller persists them in the metadata.
    pub doubts: Doubts,
}

/// The target cluster's inputs to a comparison of group offsets.
#[derive(Clone, Copy, Debug)]
pub struct Here<'a> {
    /// The target's metadata.
    pub image: &'a MetadataImage,
    /// The mirror's name.
    pub mirror: &'a str,
    /// The leaders' reports of how far each partition has been copied.
    pub reports: &'a Reports,
    /// The offsets and activity of the target's groups, by group id. A group without an entry has no offsets in
    /// the target.
    pub held: &'a SortedMap<String, HeldGroup>,
}

/// The offsets of one group in one topic, in both the source and the target.
struct Pair<'a> {
    group: &'a SourceGroup,
    id: TopicId,
    name: &'a str,
    copy: &'a MirrorTopic,
    /// The offsets as the group committed them at the source.
    committed: Positions,
    /// The source's offsets, clamped to the end of the records that the mirror has copied.
    theirs: Positions,
    ours: &'a HeldTopic,
}

const NOTHING_HELD: &HeldTopic = &HeldTopic { works_here: false, offsets: SortedMap::new() };
const NOTHING_YET: &HeldTopic = &HeldTopic { works_here: true, offsets: SortedMap::new() };

impl<'a> Here<'a> {
    /// Compares the offsets of the source's `groups` with the target's, and records the current offsets in
    /// `tracker`.
    pub fn compare(&self, groups: &'a [SourceGroup], movements: &mut Movements) -> Compared {
        let mut compared =
            Compared { doubts: (*self.image.mirrors().doubts(self.mirror)).clone(), ..Compared::default() };
        for group in groups {
            let pairs = self.pairs(group);
            compared.doubts.retain(|(id, topic), _| {
                *id != group.id || pairs.iter().any(|it| it.ours.works_here && it.name == topic)
            });
            if self.held.get(&group.id).is_some_and(|held| held.is_share != group.is_share)
                && !group.offsets.is_empty()
            {
                let sentence = format!(
                    "The group {} is of another type here. `highwater group delete` makes room for it.",
                    group.id
                );
                compared.moved.extend((!pairs.is_empty()).then(|| group.id.clone()));
                compared.findings.extend(
                    (!pairs.is_empty()).then(|| {
                        Finding::new(Verdict::Differs, sentence).about(pairs.iter().map(|it| it.name))
                    }),
                );
                continue;
            }
            let mut changed = Vec::new();
            for pair in &pairs {
                let movement = movements.note(pair);
                if pair.ours.works_here {
                    self.judge_moved(pair, movement, &mut compared);
                } else {
                    changed.extend(self.follow(pair, &mut compared));
                    compared.active.extend(movement.keeps_committing.then(|| group.id.clone()));
                }
            }
            if !changed.is_empty() {
                compared.changes.push(GroupOffsets {
                    group: group.id.clone(),
                    is_share: group.is_share,
                    offsets: changed,
                });
            }
        }
        compared
    }

    /// Returns the offsets to commit so that a group that has been active in the target follows the source
    /// again (`mirror attach`). Skips promoted topics in which the group has permanently moved to the target.
    pub fn attachment(&self, group: &'a SourceGroup) -> Result<GroupOffsets, Refusal> {
        let (id, doubts) = (&group.id, self.image.mirrors().doubts(self.mirror));
        let mut offsets = Vec::new();
        for pair in self.pairs(group).iter().filter(|pair| pair.ours.works_here) {
            let is_doubted = doubts.contains_key(&(id.clone(), pair.name.to_owned()));
            let has_moved_for_good =
                pair.copy.phase.is_own() && !group.has_members && pair.first_behind().is_none();
            if is_doubted || (!pair.theirs.is_empty() && !has_moved_for_good) {
                offsets.extend(pair.replacement());
            }
        }
        let why = match (self.held.get(id), offsets.iter().find(|(at, ..)| self.shared_end(*at).is_none())) {
            _ if offsets.is_empty() => None,
            (Some(held), _) if held.has_members => {
                Some(format!("The group {id} has members here. Stop them first."))
            }
            (Some(held), _) if held.is_share => {
                Some(format!("{id} is a share group. It follows again after `highwater group delete {id}`."))
            }
            (_, Some(_)) => Some(format!(
                "Not all partitions of the group {id} are being copied. `highwater mirror status` says why."
            )),
            _ => None,
        };
        why.map_or(Ok(GroupOffsets { group: id.clone(), is_share: false, offsets }), |why| {
            Err(Refusal::invalid(why))
        })
    }

    /// Returns the source and target offsets for each mirror topic in which the group has offsets or activity
    /// in either cluster. Omits topics in or after a failover, because their offsets can refer to different
    /// records.
    fn pairs(&self, group: &'a SourceGroup) -> Vec<Pair<'a>> {
        let held = self.held.get(&group.id);
        let mut by_topic: SortedMap<TopicId, Positions> =
            held.iter().flat_map(|held| held.topics.keys()).map(|id| (*id, Positions::new())).collect();
        for SourceOffset { topic, partition, offset, metadata } in &group.offsets {
            let Some(topic) =
                self.image.topic(topic).filter(|topic| topic.partitions.get(partition).is_some())
            else {
                continue;
            };
            by_topic.entry(topic.id).or_default().insert(*partition, (*offset, metadata.clone()));
        }
        let pair = |(id, committed): (TopicId, Positions)| {
            let copy = self.image.mirrors().topic(id).filter(|copy| copy.mirror == self.mirror)?;
            // A share group that is active on any topic in the target counts as active on all topics.
            let is_used_share =
                held.is_some_and(|it| it.is_share && it.topics.values().any(|topic| topic.works_here));
            let unheld = if is_used_share { NOTHING_YET } else { NOTHING_HELD };
            let ours = held.and_then(|held| held.topics.get(&id)).unwrap_or(unheld);
            let is_failed_over = matches!(copy.phase, MirrorPhase::FailingOver | MirrorPhase::FailedOver(_));
            (!is_failed_over).then_some(Pair {
                group,
                id,
                name: &self.image.topic_by_id(id)?.name,
                copy,
                theirs: self.held_back(id, committed.clone()),
                committed,
                ours,
            })
        };
        by_topic.into_iter().filter_map(pair).collect()
    }

    fn held_back(&self, topic_id: TopicId, mut positions: Positions) -> Positions {
        for (partition, (offset, _)) in positions.iter_mut() {
            let end = self.shared_end(TopicPartition { topic_id, partition: *partition }).unwrap_or(*offset);
            if !guard!(CopiedOffsetsHeldBack, *offset <= end) {
                *offset = end;
            }
        }
        positions
    }

    /// Returns the offset up to which source and target are known to contain the same records, or `None` if
    /// that is unknown.
    fn shared_end(&self, partition: TopicPartition) -> Option<Offset> {
        match &self.image.mirrors().topic(partition.topic_id)?.phase {
            // Consumers may finish reading at the source after the producers have moved.
            MirrorPhase::Promoted(ends) => ends.get(usize::try_from(partition.partition.0).ok()?).copied(),
            MirrorPhase::Copying | MirrorPhase::Promoting => {
                self.reports.get(&partition).filter(|report| report.state == CopyState::Copying)?.committed
            }
            MirrorPhase::FailingOver | MirrorPhase::FailedOver(_) => None,
        }
    }

    /// Returns the offsets to commit for a group that is not active on this topic in the target, and records
    /// the group's status in `comparison`.
    fn follow(&self, pair: &Pair<'_>, compared: &mut Compared) -> Vec<(TopicPartition, Offset, String)> {
        let group = pair.group;
        if !pair.theirs.is_empty() {
            compared.copied.insert(group.id.clone());
            compared.active.extend(group.has_members.then(|| group.id.clone()));
            compared.findings.extend(group.repeats().filter(|finding| finding.topics == [pair.name]));
        }
        // After a promotion the source may be decommissioned while groups have yet to start in the target, so
        // removals are not copied. An unstable offset is only hidden, not removed.
        let keeps_all =
            pair.copy.phase.is_own() || group.unstable_topics.iter().any(|topic| topic == pair.name);
        let is_paused =
            pair.copy.is_paused || self.image.mirrors().get(self.mirror).is_none_or(|it| it.is_paused);
        let mut wanted = pair.replacement();
        wanted.retain(|(_, offset, _)| *offset != REMOVED_OFFSET || !keeps_all);
        let can_follow =
            |(at, ..): &(TopicPartition, Offset, String)| !is_paused && self.shared_end(*at).is_some();
        let differs = |(at, offset, metadata): &&(TopicPartition, Offset, String)| {
            pair.ours.offsets.get(&at.partition).is_none_or(|ours| (ours.0, &ours.1) != (*offset, metadata))
        };
        if let Some((at, ..)) = wanted.iter().filter(differs).find(|it| !can_follow(it)) {
            let (verdict, why) = if is_paused {
                (Verdict::Differs, "paused until `highwater mirror resume`")
            } else {
                (Verdict::Pending, "not being copied")
            };
            compared.unsettled.insert(group.id.clone());
            compared.findings.push(pair.finding(verdict, at.partition, &format!(" The partition is {why}.")));
        }
        wanted.retain(can_follow);
        if wanted.iter().any(|it| differs(&it)) { wanted } else { Vec::new() }
    }

    /// Checks a group that is active on this topic in the target, and adds any offset conflict or finding to
    /// `comparison`.
    fn judge_moved(&self, pair: &Pair<'_>, movement: Movement, compared: &mut Compared) {
        let group = pair.group;
        let key = (group.id.clone(), pair.name.to_owned());
        let has_members = self.held.get(&group.id).is_some_and(|held| held.has_members);
        let ahead = pair.first_ahead();
        let doubt = ahead.and(movement.doubt(compared.doubts.remove(&key), has_members));
        compared.doubts.extend(doubt.map(|doubt| (key, doubt)));
        if pair.theirs.is_empty() && doubt.is_none() {
            return;
        }
        compared.moved.insert(group.id.clone());
        let is_working = has_members || matches!(movement.here, Step::Forward | Step::Back);
        let danger = match doubt {
            Some(Doubt::BothSides) => Some("has worked in both clusters"),
            Some(Doubt::Returned) => Some("has worked here, and then at the source again"),
            Some(Doubt::Truncated) => Some("has read records here that were dropped since"),
            None if group.has_members && !is_working => {
                Some("has worked here, and has members only at the source")
            }
            None => None,
        };
        let way_out = self.way_out(group);
        let finding = if let Some((at, danger)) = ahead.zip(danger) {
            pair.finding(Verdict::Differs, at, &format!(" It {danger}, so it may skip records. {way_out}"))
        } else if let Some(at) = pair.first_behind() {
            let may_catch_up = is_working && !movement.has_moved_there;
            let (verdict, state) =
                if may_catch_up { (Verdict::Pending, "works") } else { (Verdict::Differs, "has worked") };
            pair.finding(verdict, at, &format!(" It {state} here, so its offsets do not follow. {way_out}"))
        } else if group.has_members {
            let text =
                format!("the group {} has worked on it here, and has members at the source.", group.id);
            Finding::of_topic(Verdict::Note, pair.name, text)
        } else if ahead.is_some() && !has_members && !pair.copy.phase.is_own() {
            let text = format!(
                "the group {} has read further here than at the source. If that was a trial, {way_out}",
                group.id
            );
            Finding::of_topic(Verdict::Note, pair.name, text)
        } else {
            return;
        };
        compared.unsettled.extend((finding.verdict == Verdict::Differs).then(|| group.id.clone()));
        compared.findings.push(finding);
    }

    fn way_out(&self, group: &SourceGroup) -> String {
        let attach =
            if group.is_share { "group delete".to_owned() } else { format!("mirror attach {}", self.mirror) };
        format!(
            "`highwater {attach} {0}` gives it the source's offsets, and `highwater mirror create {1} --exclude-groups {0}` \
             keeps these.",
            group.id, self.mirror
        )
    }

    /// Returns the (group id, topic name) pairs for groups that have consumed records in the target which the
    /// new truncations in `after` drop permanently.
    pub fn truncated_groups(&self, after: &MetadataImage) -> Vec<(String, String)> {
        let is_dropped = |at: TopicPartition, offset: Offset| {
            let (Some(old), Some(new)) =
                (self.image.mirrors().topic(at.topic_id), after.mirrors().topic(at.topic_id))
            else {
                return false;
            };
            // If a partition stopped for a reason other than divergence, the mirror copies the same records
            // again.
            let has_diverged = self
                .reports
                .get(&at)
                .is_some_and(|it| matches!(it.state, CopyState::Stopped(Stop::Diverged(_))));
            let is_cut = new
                .cuts
                .iter()
                .any(|cut| cut.partition == at.partition && cut.to < offset && !old.cuts.contains(cut));
            is_cut && (has_diverged || old.source_id != new.source_id)
        };
        let mut groups = Vec::new();
        for group in self.held.values() {
            for (&topic_id, held) in group.topics.iter().filter(|(_, held)| held.works_here) {
                if held.offsets.iter().any(|(&partition, (offset, _))| {
                    is_dropped(TopicPartition { topic_id, partition }, *offset)
                }) {
                    groups.extend(
                        after.topic_by_id(topic_id).map(|topic| (group.id.clone(), topic.name.to_string())),
                    );
                }
            }
        }
        groups
    }
}

impl Pair<'_> {
    /// Returns the commits that make the group's target offsets equal to its source offsets, sorted by
    /// partition.
    fn replacement(&self) -> Vec<(TopicPartition, Offset, String)> {
        let partitions = SortedSet::from_iter(self.theirs.keys().chain(self.ours.offsets.keys()).copied());
        let entry = |partition| {
            let (offset, metadata) =
                self.theirs.get(&partition).cloned().unwrap_or((REMOVED_OFFSET, String::new()));
            (TopicPartition { topic_id: self.id, partition }, offset, metadata)
        };
        partitions.into_iter().map(entry).collect()
    }

    /// Returns the first partition with a source offset for which `predicate(target offset, source offset)`
    /// holds.
    fn first(&self, is_it: impl Fn(Option<Offset>, Offset) -> bool) -> Option<PartitionIndex> {
        let ours = |index| self.ours.offsets.get(index).map(|(offset, _)| *offset);
        self.theirs.iter().find(|(index, (theirs, _))| is_it(ours(*index), *theirs)).map(|(index, _)| *index)
    }

    fn first_ahead(&self) -> Option<PartitionIndex> {
        let theirs = |index| self.theirs.get(index).map_or(Offset::ZERO, |(offset, _)| *offset);
        self.ours.offsets.iter().find(|(index, (ours, _))| *ours > theirs(*index)).map(|(index, _)| *index)
    }

    fn first_behind(&self) -> Option<PartitionIndex> {
        self.first(|ours, theirs| ours.unwrap_or(Offset::ZERO) < theirs)
    }

    fn finding(&self, verdict: Verdict, at: PartitionIndex, rest: &str) -> Finding {
        let told = |offsets: &Positions, absent: &str| {
            offsets.get(&at).map_or(absent.to_owned(), |(offset, _)| offset.to_string())
        };
        let sentence = format!(
            "The group {} in {} partition {at}: its offset is {} at the source, and {} here.{rest}",
            self.group.id,
            self.name,
            told(&self.committed, "missing or hidden"),
            told(&self.ours.offsets, "none"),
        );
        Finding::new(verdict, sentence).about([self.name])
    }
}

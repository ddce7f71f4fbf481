//! Compares the offsets of groups in both clusters. Each difference becomes a change here, or a finding.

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
    /// Whether it is a share group. Then these are its start offsets.
    pub is_share: bool,
    /// Whether the source lists it with members.
    pub has_members: bool,
    /// Its offsets. A group that the source says it does not have has none.
    pub offsets: Vec<SourceOffset>,
    /// Topics for which an open transaction has offsets of this group. Only known if stable offsets were asked for.
    pub unstable_topics: Vec<String>,
    /// How many records behind its start offsets a share group may have acknowledged, by topic.
    pub acknowledged: SortedMap<String, i64>,
}

/// One committed offset at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOffset {
    /// The topic's name.
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// What the client wrote beside it.
    pub metadata: String,
}

impl SourceGroup {
    /// What a share group would get twice if it moved now: only its start offsets come along.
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

type Positions = SortedMap<PartitionIndex, (Offset, String)>;

/// Where the groups stood when they were last compared, by group and topic.
#[derive(Debug, Default)]
pub struct Movements(SortedMap<String, SortedMap<TopicId, Stand>>);

/// One group in one topic.
#[derive(Debug)]
struct Stand {
    theirs: Positions,
    /// `None` while it follows the source.
    ours: Option<Positions>,
    /// How many comparisons since the promotion have found a new commit at the source, and no member.
    late_commits: u8,
}

/// What a group has done in one topic since the last comparison.
#[derive(Clone, Copy, Debug, Default)]
struct Movement {
    has_moved_there: bool,
    /// It goes on committing at the source without members, as Flink does. A single commit may be the last of a member that left.
    keeps_committing: bool,
    here: Step,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    None,
    /// It has stopped following the source.
    Arrived,
    Forward,
    /// Somebody has reset it.
    Back,
}

impl Movements {
    /// Forgets the groups that are gone.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|id, _| exists(id));
    }

    fn note(&mut self, pair: &Pair<'_>) -> Movement {
        let stands = self.0.entry(pair.group.id.clone()).or_default();
        let ours = pair.ours.works_here.then(|| pair.ours.offsets.clone());
        let Some(before) = stands.get_mut(&pair.id) else {
            stands.insert(pair.id, Stand { theirs: pair.committed.clone(), ours, late_commits: 0 });
            return Movement::default();
        };
        // The start of an idle share group seems to go back when it gets a lag.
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
        // An offset that expires at the source, or is hidden for a moment, is no commit.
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
    /// What is in doubt afterwards, for a group that is ahead here. A second trial looks like a move, so it settles no return.
    fn doubt(self, before: Option<Doubt>, has_members_here: bool) -> Option<Doubt> {
        match (before, self.here) {
            (_, Step::Back) if !self.has_moved_there => None,
            (Some(Doubt::Returned | Doubt::Truncated), _) => before,
            (_, Step::Forward) if !self.has_moved_there => None,
            _ if !self.has_moved_there => before,
            // It has moved right after its last commit at the source.
            (_, Step::Arrived) if has_members_here => None,
            (_, Step::None) if !has_members_here => Some(Doubt::Returned),
            _ => Some(Doubt::BothSides),
        }
    }
}

/// What a comparison has found.
#[derive(Debug, Default)]
pub struct Compared {
    /// What our coordinators have to take.
    pub changes: Vec<GroupOffsets>,
    /// What differs beside that.
    pub findings: Vec<Finding>,
    /// The groups that follow the source in some topic.
    pub copied: SortedSet<String>,
    /// Those of them that have members at the source, or keep committing there.
    pub active: SortedSet<String>,
    /// The groups that work on some topic here.
    pub moved: SortedSet<String>,
    /// The groups whose offsets here are not right, or not known to be.
    pub unsettled: SortedSet<String>,
    /// What the metadata have to remember.
    pub doubts: Doubts,
}

/// This cluster's side of a comparison.
#[derive(Clone, Copy, Debug)]
pub struct Here<'a> {
    /// Its metadata.
    pub image: &'a MetadataImage,
    /// The mirror's name.
    pub mirror: &'a str,
    /// How far the copy is.
    pub reports: &'a Reports,
    /// What its groups have. One that is not among them has nothing.
    pub held: &'a SortedMap<String, HeldGroup>,
}

/// One group in one topic, in both clusters.
struct Pair<'a> {
    group: &'a SourceGroup,
    id: TopicId,
    name: &'a str,
    copy: &'a MirrorTopic,
    /// The source's offsets.
    committed: Positions,
    /// The same, held back to what the copy has.
    theirs: Positions,
    ours: &'a HeldTopic,
}

const NOTHING_HELD: &HeldTopic = &HeldTopic { works_here: false, offsets: SortedMap::new() };
const NOTHING_YET: &HeldTopic = &HeldTopic { works_here: true, offsets: SortedMap::new() };

impl<'a> Here<'a> {
    /// Compares the groups that the source has told of.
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

    /// The offsets by which a group that has worked here follows the source again. Where it has gone on in a promoted topic, it stays.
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

    /// The mirror's topics in which the group has something on either side. After a failover, offsets mean other records.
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
            // A share group works here as a whole.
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

    /// Up to where an offset means the same record in both clusters, if that is known.
    fn shared_end(&self, partition: TopicPartition) -> Option<Offset> {
        match &self.image.mirrors().topic(partition.topic_id)?.phase {
            // Readers may finish at the source after the writers have moved.
            MirrorPhase::Promoted(ends) => ends.get(usize::try_from(partition.partition.0).ok()?).copied(),
            MirrorPhase::Copying | MirrorPhase::Promoting => {
                self.reports.get(&partition).filter(|report| report.state == CopyState::Copying)?.committed
            }
            MirrorPhase::FailingOver | MirrorPhase::FailedOver(_) => None,
        }
    }

    /// The changes for a group that does not work on this topic here.
    fn follow(&self, pair: &Pair<'_>, compared: &mut Compared) -> Vec<(TopicPartition, Offset, String)> {
        let group = pair.group;
        if !pair.theirs.is_empty() {
            compared.copied.insert(group.id.clone());
            compared.active.extend(group.has_members.then(|| group.id.clone()));
            compared.findings.extend(group.repeats().filter(|finding| finding.topics == [pair.name]));
        }
        // The old cluster is taken apart while groups still wait for their start here. And an unstable offset is merely hidden.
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

    /// Says what is wrong with a group that works on this topic here.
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

    /// The groups that have read records here which the cuts in `after` drop for good. Each comes with that topic.
    pub fn truncated_groups(&self, after: &MetadataImage) -> Vec<(String, String)> {
        let is_dropped = |at: TopicPartition, offset: Offset| {
            let (Some(old), Some(new)) =
                (self.image.mirrors().topic(at.topic_id), after.mirrors().topic(at.topic_id))
            else {
                return false;
            };
            // After the other stops, the same records come again.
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
    /// What makes our offsets equal to the source's, in the order of the partitions.
    fn replacement(&self) -> Vec<(TopicPartition, Offset, String)> {
        let partitions = SortedSet::from_iter(self.theirs.keys().chain(self.ours.offsets.keys()).copied());
        let entry = |partition| {
            let (offset, metadata) =
                self.theirs.get(&partition).cloned().unwrap_or((REMOVED_OFFSET, String::new()));
            (TopicPartition { topic_id: self.id, partition }, offset, metadata)
        };
        partitions.into_iter().map(entry).collect()
    }

    /// The first partition whose offsets, ours and the source's, meet a condition.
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

//! Compares the offsets of groups in both clusters. Each difference becomes a change here, or a finding.

use crate::finding::{Finding, Verdict};
use crate::message::{GroupOffsets, Refusal};
use crate::status::{CopyState, Reports};
use highwater_core::coordinator::group::{HeldGroup, HeldTopic, REMOVED_OFFSET};
use highwater_core::guard;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase, MirrorTopic, ReturnedGroups};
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

/// Where the groups that work here stood at the last comparison, at the source and here, by group and topic.
#[derive(Debug, Default)]
pub struct Movements(SortedMap<(String, String), [Positions; 2]>);

/// What a comparison has found.
#[derive(Debug, Default)]
pub struct Compared {
    /// What our coordinators have to take.
    pub changes: Vec<GroupOffsets>,
    /// What differs beside that.
    pub findings: Vec<Finding>,
    /// The groups that follow the source in some topic.
    pub copied: SortedSet<String>,
    /// Those of them that have members at the source.
    pub active: SortedSet<String>,
    /// The groups that work on some topic here.
    pub moved: SortedSet<String>,
    /// What the metadata have to remember.
    pub returned: ReturnedGroups,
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
    /// The source's offsets, held back to what the copy has.
    theirs: Positions,
    ours: &'a HeldTopic,
}

const NOTHING_HELD: &HeldTopic = &HeldTopic { works_here: false, offsets: SortedMap::new() };
const NOTHING_YET: &HeldTopic = &HeldTopic { works_here: true, offsets: SortedMap::new() };

impl<'a> Here<'a> {
    /// Compares the groups that the source has told of.
    pub fn compare(&self, groups: &'a [SourceGroup], movements: &mut Movements) -> Compared {
        let mut compared = Compared {
            returned: (*self.image.mirrors().returned(self.mirror)).clone(),
            ..Compared::default()
        };
        let mut before = std::mem::take(&mut movements.0);
        for group in groups {
            let pairs = self.pairs(group);
            compared.returned.retain(|(id, topic)| {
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
                if pair.ours.works_here {
                    let key = (group.id.clone(), pair.name.to_owned());
                    let now = [raw_positions(group, pair.name), pair.ours.offsets.clone()];
                    self.judge_moved(
                        pair,
                        before.remove(&key).map(|then| [0, 1].map(|side| then[side] != now[side])),
                        &mut compared,
                    );
                    movements.0.insert(key, now);
                } else {
                    changed.extend(self.follow(pair, &mut compared));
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
        let (id, returned) = (&group.id, self.image.mirrors().returned(self.mirror));
        let mut offsets = Vec::new();
        for pair in self.pairs(group).iter().filter(|pair| pair.ours.works_here && !pair.theirs.is_empty()) {
            let has_returned = returned.contains(&(id.clone(), pair.name.to_owned()));
            if !pair.copy.phase.is_own() || has_returned || pair.first_behind().is_some() {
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
            let end = self
                .shared_end(TopicPartition { topic_id: topic.id, partition: *partition })
                .unwrap_or(*offset);
            let offset = if guard!(CopiedOffsetsHeldBack, *offset <= end) { *offset } else { end };
            by_topic.entry(topic.id).or_default().insert(*partition, (offset, metadata.clone()));
        }
        let pair = |(id, theirs)| {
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
                theirs,
                ours,
            })
        };
        by_topic.into_iter().filter_map(pair).collect()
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
            let (verdict, why) =
                if is_paused { (Verdict::Differs, "paused") } else { (Verdict::Pending, "not being copied") };
            compared.findings.push(pair.finding(verdict, at.partition, &format!(" The partition is {why}.")));
        }
        wanted.retain(can_follow);
        if wanted.iter().any(|it| differs(&it)) { wanted } else { Vec::new() }
    }

    /// Says what is wrong with a group that works on this topic here. `has_changed` is for the source, and for this cluster.
    fn judge_moved(&self, pair: &Pair<'_>, has_changed: Option<[bool; 2]>, compared: &mut Compared) {
        let group = pair.group;
        if pair.theirs.is_empty() {
            return;
        }
        compared.moved.insert(group.id.clone());
        let key = (group.id.clone(), pair.name.to_owned());
        let [has_moved_there, has_moved_here] = has_changed.unwrap_or_default();
        if has_moved_there {
            compared.returned.insert(key.clone());
        } else if has_moved_here {
            compared.returned.remove(&key);
        }
        let is_working = has_moved_here || self.held.get(&group.id).is_some_and(|held| held.has_members);
        let attach =
            if group.is_share { "group delete".to_owned() } else { format!("mirror attach {}", self.mirror) };
        let way_out = format!(
            "`highwater {attach} {0}` gives it the source's offsets, and `highwater mirror create {1} --exclude-groups {0}` \
             keeps these.",
            group.id, self.mirror
        );
        let unequal =
            pair.first(|ours, theirs| ours != Some(theirs)).filter(|_| compared.returned.contains(&key));
        let finding = if let Some(at) = unequal {
            pair.finding(
                Verdict::Differs,
                at,
                &format!(" It has worked here, and then at the source again. {way_out}"),
            )
        } else if let Some(at) = pair.first_behind() {
            let (verdict, state) =
                if is_working { (Verdict::Pending, "works") } else { (Verdict::Differs, "has worked") };
            pair.finding(verdict, at, &format!(" It {state} here, so its offsets do not follow. {way_out}"))
        } else if group.has_members {
            let text =
                format!("the group {} has worked on it here, and has members at the source.", group.id);
            Finding::of_topic(Verdict::Note, pair.name, text)
        } else {
            return;
        };
        compared.findings.push(finding);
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

    fn first_behind(&self) -> Option<PartitionIndex> {
        self.first(|ours, theirs| ours.unwrap_or(Offset::ZERO) < theirs)
    }

    fn finding(&self, verdict: Verdict, at: PartitionIndex, rest: &str) -> Finding {
        let told = |offsets: &Positions| {
            offsets.get(&at).map_or("none".to_owned(), |(offset, _)| offset.to_string())
        };
        let sentence = format!(
            "The group {} in {} partition {at}: its offset is {} at the source, and {} here.{rest}",
            self.group.id,
            self.name,
            told(&raw_positions(self.group, self.name)),
            told(&self.ours.offsets),
        );
        Finding::new(verdict, sentence).about([self.name])
    }
}

/// A group's offsets in one topic as the source has them. Those that are held back also move with the copy.
fn raw_positions(group: &SourceGroup, topic: &str) -> Positions {
    let offsets = group.offsets.iter().filter(|it| it.topic == topic);
    offsets.map(|it| (it.partition, (it.offset, String::new()))).collect()
}

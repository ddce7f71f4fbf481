//! The `uniform` and `range` assignors, which distribute units (partitions or tasks) over members. Their goals,
//! in order of priority, are balance, the fewest moves, and locality of the data.
//!
//! An assignor first decides how many units each member receives (its quota), and then which units. It
//! identifies members by index.

use std::collections::VecDeque;

use super::records::PartitionOrTask;
use super::{SourceId, UnitSet};
use crate::sorted::{SortedMap, SortedSet};

/// The maximum number of passes in which the `uniform` assignor evens out the members' partition counts. It
/// bounds the running time for groups whose subscriptions overlap in long chains. Identical subscriptions are
/// balanced after one pass.
const ROUNDS_MAX: usize = 32;

/// The input from which an assignor decides which member receives which partition or task: the current owners,
/// and the rack or process of each member and of the data.
pub(super) struct MemberPlacement<'a, 'p> {
    /// The rack (consumer groups) or process id (streams groups) of each member, by member index.
    pub(super) locations: Vec<Option<&'p str>>,
    /// The index of the member that should keep each partition or task if the balance allows it. For a
    /// partition, this is its current owner. For a task, it is the member that warms it up, runs it or has a
    /// standby copy, in that order.
    pub(super) holders: SortedMap<PartitionOrTask, usize>,
    /// Returns the racks or processes that store the data of a partition or task.
    pub(super) data_locations: &'a dyn Fn(PartitionOrTask) -> Vec<&'p str>,
}

/// A set of partitions or tasks for which the same members are eligible.
pub(super) struct UnitPool {
    pub(super) members: Vec<usize>,
    pub(super) units: Vec<PartitionOrTask>,
}

impl UnitPool {
    /// Groups the partitions of `topics` into one pool for each distinct set of subscribers. Each tuple holds a
    /// topic id, its partition count and the indexes of its subscribers. Pools with fewer members come first,
    /// because their partitions have the fewest candidates.
    pub(super) fn from_topics(topics: Vec<(SourceId, i32, Vec<usize>)>) -> Vec<Self> {
        let mut pools = SortedMap::<_, Vec<PartitionOrTask>>::new();
        for (source, partitions, members) in topics {
            pools
                .entry((members.len(), members))
                .or_default()
                .extend((0..partitions).map(|index| PartitionOrTask::active(source, index)));
        }
        pools.into_iter().map(|((_, members), units)| Self { members, units }).collect()
    }
}

/// One member's part of a `UnitPool`, a set of partitions or tasks with the same eligible members: those that
/// the member has so far, and the number (`quota`) that it should end up with.
#[derive(Default)]
struct MemberShare {
    units: Vec<PartitionOrTask>,
    quota: usize,
}

/// The assignor's working state for one `UnitPool`, a set of partitions or tasks for which the same members are
/// eligible.
struct PoolAssignment {
    shares: SortedMap<usize, MemberShare>,
    unassigned: Vec<PartitionOrTask>,
}

impl PoolAssignment {
    fn new(placement: &MemberPlacement<'_, '_>, pool: &UnitPool, loads: &mut [usize]) -> Self {
        let shares = pool.members.iter().map(|member| (*member, MemberShare::default())).collect();
        let mut assignment = Self { shares, unassigned: Vec::new() };
        for unit in &pool.units {
            match placement.holders.get(unit).and_then(|holder| assignment.shares.get_mut(holder)) {
                Some(share) => share.units.push(*unit),
                None => assignment.unassigned.push(*unit),
            }
        }
        for (member, share) in &mut assignment.shares {
            share.quota = share.units.len();
            loads[*member] += share.quota;
        }
        assignment
    }

    fn share_mut(&mut self, member: usize) -> &mut MemberShare {
        self.shares.get_mut(&member).expect("the member belongs to the pool")
    }

    /// Decides how many of a pool's partitions or tasks each member receives (its quota). Adds `new_units` in
    /// total to the quotas of the least loaded members, then moves quota from the most loaded to the least
    /// loaded members while their loads differ by more than one. `loads` holds each member's total over all
    /// pools, and is updated. Returns whether any quota moved between members.
    fn balance_quotas(&mut self, mut new_units: usize, loads: &mut [usize]) -> bool {
        let mut receivers: SortedSet<_> =
            self.shares.keys().map(|member| (loads[*member], *member)).collect();
        let mut donors: SortedSet<_> =
            receivers.iter().copied().filter(|(_, member)| self.shares[member].quota > 0).collect();
        let mut has_moved = false;
        while let Some(&(min_load, receiver)) = receivers.first() {
            let donor = donors
                .last()
                .filter(|(max_load, _)| new_units == 0 && *max_load > min_load + 1)
                .map(|(_, donor)| (*donor, -1));
            if new_units == 0 && donor.is_none() {
                break;
            }
            (new_units, has_moved) = (new_units.saturating_sub(1), donor.is_some());
            for (member, delta) in donor.into_iter().chain([(receiver, 1)]) {
                receivers.remove(&(loads[member], member));
                donors.remove(&(loads[member], member));
                let share = self.share_mut(member);
                (share.quota, loads[member]) =
                    (share.quota.saturating_add_signed(delta), loads[member].saturating_add_signed(delta));
                receivers.insert((loads[member], member));
                donors.extend((share.quota > 0).then_some((loads[member], member)));
            }
        }
        has_moved
    }

    /// Unassigns the partitions or tasks that a member has beyond its quota, the number that it should end up
    /// with. Those whose data is in another rack or process go first, then those with the highest partition
    /// indexes, so that the member retains some partitions of each topic.
    fn release_excess(&mut self, placement: &MemberPlacement<'_, '_>) {
        for (member, share) in self.shares.iter_mut().filter(|(_, share)| share.units.len() > share.quota) {
            let is_remote = |unit: PartitionOrTask| {
                placement.locations[*member]
                    .is_some_and(|location| !(placement.data_locations)(unit).contains(&location))
            };
            share.units.sort_by_cached_key(|unit| (is_remote(*unit), unit.partition));
            self.unassigned.extend(share.units.drain(share.quota..));
        }
        self.unassigned.sort_unstable();
    }

    /// Distributes the unassigned partitions or tasks round-robin over the members that have fewer than their
    /// quota: first to members in a rack or process that stores the data, then the remainder to any such
    /// member.
    fn distribute_unassigned(&mut self, placement: &MemberPlacement<'_, '_>) {
        let mut all_members: VecDeque<usize> = self.shares.keys().copied().collect();
        let mut members_by_location = SortedMap::<&str, VecDeque<usize>>::new();
        for (location, member) in
            all_members.iter().filter_map(|member| Some((placement.locations[*member]?, *member)))
        {
            members_by_location.entry(location).or_default().push_back(member);
        }
        let mut unassigned = std::mem::take(&mut self.unassigned);
        if !members_by_location.is_empty() {
            unassigned.retain(|unit| {
                !(placement.data_locations)(*unit).iter().any(|location| {
                    members_by_location.get_mut(location).is_some_and(|queue| self.try_assign(*unit, queue))
                })
            });
        }
        for unit in unassigned {
            assert!(self.try_assign(unit, &mut all_members), "the quotas must add up to the number of units");
        }
    }

    /// Assigns `unit` to the first member in `queue` that has fewer partitions or tasks than its quota, and
    /// moves that member to the back. Drops the full members before it from the queue. Returns `false` if all
    /// members are full.
    fn try_assign(&mut self, unit: PartitionOrTask, queue: &mut VecDeque<usize>) -> bool {
        while let Some(member) = queue.pop_front() {
            let share = self.share_mut(member);
            if share.units.len() < share.quota {
                share.units.push(unit);
                queue.push_back(member);
                return true;
            }
        }
        false
    }
}

/// Computes the `uniform` assignment, which balances the total number of partitions or tasks per member. Each
/// of the `pools` lists partitions or tasks with the members that are eligible for them. Returns the target
/// assignment of each member, by index.
pub(super) fn assign_uniform(placement: &MemberPlacement<'_, '_>, pools: &[UnitPool]) -> Vec<UnitSet> {
    let mut targets = vec![UnitSet::new(); placement.locations.len()];
    extend_uniform(placement, pools, &mut targets);
    targets
}

/// Like [`assign_uniform`], but adds to the members' existing target assignments. The partitions or tasks
/// already in `targets` count towards each member's load.
pub(super) fn extend_uniform(
    placement: &MemberPlacement<'_, '_>,
    pools: &[UnitPool],
    targets: &mut [UnitSet],
) {
    let mut loads: Vec<usize> = targets.iter().map(UnitSet::len).collect();
    let mut assignments: Vec<PoolAssignment> =
        pools.iter().map(|pool| PoolAssignment::new(placement, pool, &mut loads)).collect();
    for round in 0..ROUNDS_MAX {
        let mut is_balanced = round > 0;
        for assignment in &mut assignments {
            is_balanced &= !assignment
                .balance_quotas(if round == 0 { assignment.unassigned.len() } else { 0 }, &mut loads);
        }
        if is_balanced {
            break;
        }
    }
    for mut assignment in assignments {
        assignment.release_excess(placement);
        assignment.distribute_unassigned(placement);
        assignment.shares.into_iter().for_each(|(member, share)| targets[member].extend(share.units));
    }
}

/// Computes the `range` assignment, which balances each topic separately, and returns the target assignment of
/// each member, by index. Each tuple in `topics` holds a topic id, its partition count and the indexes of its
/// subscribers. Topics with the same subscribers and partition count are assigned identically, so that
/// consumers can join them by key.
pub(super) fn assign_range(
    placement: &MemberPlacement<'_, '_>,
    topics: Vec<(SourceId, i32, Vec<usize>)>,
) -> Vec<UnitSet> {
    let mut copartitioned = SortedMap::<_, Vec<SourceId>>::new();
    for (source, partitions, members) in topics {
        copartitioned.entry((partitions, members)).or_default().push(source);
    }
    let mut targets = vec![UnitSet::new(); placement.locations.len()];
    for ((partitions, members), sources) in copartitioned {
        // Assign the topic with the most currently owned partitions, and copy its assignment to the other
        // topics.
        let owned_count = |source: &SourceId| {
            placement
                .holders
                .range(PartitionOrTask::active(*source, 0)..PartitionOrTask::active(*source, partitions))
                .count()
        };
        let reference_topic = sources.iter().copied().max_by_key(owned_count).expect("an entry has a topic");
        let reference_targets =
            assign_uniform(placement, &UnitPool::from_topics(vec![(reference_topic, partitions, members)]));
        for (target, units) in targets.iter_mut().zip(reference_targets) {
            target.extend(units.iter().flat_map(|unit| {
                sources.iter().map(|source| PartitionOrTask::active(*source, unit.partition))
            }));
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn placement(
        members: usize,
        holders: SortedMap<PartitionOrTask, usize>,
    ) -> MemberPlacement<'static, 'static> {
        MemberPlacement { locations: vec![None; members], holders, data_locations: &|_| Vec::new() }
    }

    fn holders(targets: &[UnitSet]) -> SortedMap<PartitionOrTask, usize> {
        targets
            .iter()
            .enumerate()
            .flat_map(|(member, units)| units.iter().map(move |unit| (*unit, member)))
            .collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(848), ..ProptestConfig::default() })]

        #[test]
        fn equal_subscriptions_are_balanced_with_the_fewest_moves(members in 1..7_usize, owners in vec(0..8_usize, 1..40)) {
            let units: Vec<_> = (0..owners.len() as i32).map(|n| PartitionOrTask::active(n as SourceId % 3, n / 3)).collect();
            let before = placement(members, units.iter().copied().zip(owners.clone()).collect());
            let targets = assign_uniform(&before, &[UnitPool { members: (0..members).collect(), units }]);
            let (least, larger) = (owners.len() / members, owners.len() % members);
            prop_assert!(targets.iter().all(|units| (least..=least + 1).contains(&units.len())));
            let previous_counts = || (0..members).map(|member| owners.iter().filter(|owner| **owner == member).count());
            let best = previous_counts().map(|n| n.min(least)).sum::<usize>() + previous_counts().filter(|n| *n > least).count().min(larger);
            let after = holders(&targets);
            prop_assert_eq!(after.len(), owners.len());
            prop_assert_eq!(after.iter().filter(|(unit, owner)| before.holders[unit] == **owner).count(), best);
        }

        #[test]
        fn each_partition_is_assigned_to_a_subscriber_and_is_sticky(topics in vec((1..9_i32, 1..32_usize), 1..6)) {
            let readers = |bits: usize| (0..5).filter(|member| bits >> member & 1 == 1).collect::<Vec<usize>>();
            let topics: Vec<_> = topics.iter().zip(0..).map(|((n, bits), id)| (id, *n, readers(*bits))).collect();
            for is_range in [false, true] {
                let assign = |held| match is_range {
                    true => assign_range(&placement(5, held), topics.clone()),
                    false => assign_uniform(&placement(5, held), &UnitPool::from_topics(topics.clone())),
                };
                let targets = assign(SortedMap::new());
                let owners = holders(&targets);
                prop_assert_eq!(owners.len(), targets.iter().map(UnitSet::len).sum::<usize>());
                for (id, partitions, readers) in &topics {
                    prop_assert!((0..*partitions).all(|n| readers.contains(&owners[&PartitionOrTask::active(*id, n)])));
                }
                prop_assert_eq!(assign(owners), targets);
            }
        }
    }

    #[test]
    fn a_new_topic_is_assigned_like_its_copartitioned_topic() {
        let before = placement(
            2,
            [1, 0, 1].into_iter().zip(0..).map(|(owner, n)| (PartitionOrTask::active(5, n), owner)).collect(),
        );
        let targets = assign_range(&before, [4, 5, 6].map(|id| (id, 3, vec![0, 1])).into());
        assert_eq!(targets[0], [4, 5, 6].map(|id| PartitionOrTask::active(id, 1)).into());
    }

    #[test]
    fn partitions_are_assigned_to_the_rack_of_a_replica() {
        let racks = |unit: PartitionOrTask| vec![if unit.partition < 3 { "b" } else { "a" }];
        for holders in [SortedMap::new(), (0..6).map(|n| (PartitionOrTask::active(1, n), 0)).collect()] {
            let placement =
                MemberPlacement { locations: vec![Some("a"), Some("b")], holders, data_locations: &racks };
            let targets = assign_uniform(&placement, &UnitPool::from_topics(vec![(1, 6, vec![0, 1])]));
            assert_eq!(targets[1], (0..3).map(|n| PartitionOrTask::active(1, n)).collect());
        }
    }
}

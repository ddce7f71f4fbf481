//! The `uniform` and `range` assignors, which distribute units (partitions or tasks) over members. Their goals,
//! in order of priority, are balance, the fewest moves, and locality of the data.
//!
//! An assignor first decides how many units each member receives (its quota), and then which units. It
//! identifies members by index.

use std::collections::VecDeque;

use super::records::PartitionOrTask;
use super::{Partitions, Source};
use crate::sorted::{SortedMap, SortedSet};

/// The maximum number of balancing rounds, which bounds the running time for groups whose subscriptions overlap
/// in long chains. Identical subscriptions need only one round.
const ROUNDS_MAX: usize = 32;

/// The assignor's input about a group: the location of each member, the current owners, and the locations of
/// the data.
pub(super) struct Seats<'a, 'p> {
    /// The rack (consumer groups) or process id (streams groups) of each member, by member index.
    pub(super) places: Vec<Option<&'p str>>,
    /// The index of the member that currently owns each partition or task.
    pub(super) holders: SortedMap<PartitionOrTask, usize>,
    /// Returns the racks or processes that store the data of a partition or task.
    pub(super) places_of: &'a dyn Fn(PartitionOrTask) -> Vec<&'p str>,
}

/// A set of partitions or tasks for which the same members are eligible.
pub(super) struct Pool {
    pub(super) members: Vec<usize>,
    pub(super) units: Vec<PartitionOrTask>,
}

impl Pool {
    /// Builds one pool for each distinct set of subscribers, from tuples of topic, partition count and
    /// subscriber indexes. Pools with fewer members come first, because their partitions have the fewest
    /// candidates.
    pub(super) fn of_topics(topics: Vec<(Source, i32, Vec<usize>)>) -> Vec<Self> {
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

/// The partitions or tasks that one member has from one pool, and the number (`quota`) that it should end up
/// with.
#[derive(Default)]
struct Share {
    units: Vec<PartitionOrTask>,
    quota: usize,
}

/// The working state of the assignor while it assigns the partitions or tasks of one pool.
struct Table {
    shares: SortedMap<usize, Share>,
    free: Vec<PartitionOrTask>,
}

impl Table {
    fn new(seats: &Seats<'_, '_>, pool: &Pool, loads: &mut [usize]) -> Self {
        let shares = pool.members.iter().map(|member| (*member, Share::default())).collect();
        let mut table = Self { shares, free: Vec::new() };
        for unit in &pool.units {
            match seats.holders.get(unit).and_then(|holder| table.shares.get_mut(holder)) {
                Some(share) => share.units.push(*unit),
                None => table.free.push(*unit),
            }
        }
        for (member, share) in &mut table.shares {
            share.quota = share.units.len();
            loads[*member] += share.quota;
        }
        table
    }

    fn share(&mut self, member: usize) -> &mut Share {
        self.shares.get_mut(&member).expect("the member belongs to the pool")
    }

    /// Raises the quotas of the least loaded members by `new_units` in total, then moves quota from the most
    /// loaded to the least loaded members. Returns whether it moved any quota between members.
    fn level(&mut self, mut new: usize, loads: &mut [usize]) -> bool {
        let mut takers: SortedSet<_> = self.shares.keys().map(|member| (loads[*member], *member)).collect();
        let mut givers: SortedSet<_> =
            takers.iter().copied().filter(|(_, member)| self.shares[member].quota > 0).collect();
        let mut has_taken = false;
        while let Some(&(least, taker)) = takers.first() {
            let giver = givers
                .last()
                .filter(|(most, _)| new == 0 && *most > least + 1)
                .map(|(_, giver)| (*giver, -1));
            if new == 0 && giver.is_none() {
                break;
            }
            (new, has_taken) = (new.saturating_sub(1), giver.is_some());
            for (member, step) in giver.into_iter().chain([(taker, 1)]) {
                takers.remove(&(loads[member], member));
                givers.remove(&(loads[member], member));
                let share = self.share(member);
                (share.quota, loads[member]) =
                    (share.quota.saturating_add_signed(step), loads[member].saturating_add_signed(step));
                takers.insert((loads[member], member));
                givers.extend((share.quota > 0).then_some((loads[member], member)));
            }
        }
        has_taken
    }

    /// Unassigns the units that exceed each member's quota: first those whose data is remote, then those with
    /// the highest partition indexes, so that the member retains some partitions of each topic.
    fn shed(&mut self, seats: &Seats<'_, '_>) {
        for (member, share) in self.shares.iter_mut().filter(|(_, share)| share.units.len() > share.quota) {
            let is_far = |unit: PartitionOrTask| {
                seats.places[*member].is_some_and(|place| !(seats.places_of)(unit).contains(&place))
            };
            share.units.sort_by_cached_key(|unit| (is_far(*unit), unit.partition));
            self.free.extend(share.units.drain(share.quota..));
        }
        self.free.sort_unstable();
    }

    /// Assigns the unassigned units round-robin: first to members that are located with the unit's data, then
    /// the remainder to any member below its quota.
    fn deal(&mut self, seats: &Seats<'_, '_>) {
        let mut anybody: VecDeque<usize> = self.shares.keys().copied().collect();
        let mut near = SortedMap::<&str, VecDeque<usize>>::new();
        for (place, member) in anybody.iter().filter_map(|member| Some((seats.places[*member]?, *member))) {
            near.entry(place).or_default().push_back(member);
        }
        let mut free = std::mem::take(&mut self.free);
        if !near.is_empty() {
            free.retain(|unit| {
                !(seats.places_of)(*unit)
                    .iter()
                    .any(|place| near.get_mut(place).is_some_and(|queue| self.offer(*unit, queue)))
            });
        }
        for unit in free {
            assert!(self.offer(unit, &mut anybody), "the quotas must add up to the number of units");
        }
    }

    /// Assigns `unit` to the first member in `queue` that is below its quota, and moves that member to the
    /// back. Returns `false` if all members are full.
    fn offer(&mut self, unit: PartitionOrTask, queue: &mut VecDeque<usize>) -> bool {
        while let Some(member) = queue.pop_front() {
            let share = self.share(member);
            if share.units.len() < share.quota {
                share.units.push(unit);
                queue.push_back(member);
                return true;
            }
        }
        false
    }
}

/// Computes the `uniform` assignment, which balances the total number of partitions or tasks per member across
/// all pools. Returns the target of each member, by index.
pub(super) fn uniform(seats: &Seats<'_, '_>, pools: &[Pool]) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); seats.places.len()];
    add(seats, pools, &mut targets);
    targets
}

/// Like [`assign_uniform`], but adds to existing `targets`, whose units count towards each member's load.
pub(super) fn add(seats: &Seats<'_, '_>, pools: &[Pool], targets: &mut [Partitions]) {
    let mut loads: Vec<usize> = targets.iter().map(Partitions::len).collect();
    let mut tables: Vec<Table> = pools.iter().map(|pool| Table::new(seats, pool, &mut loads)).collect();
    for round in 0..ROUNDS_MAX {
        let mut is_even = round > 0;
        for table in &mut tables {
            is_even &= !table.level(if round == 0 { table.free.len() } else { 0 }, &mut loads);
        }
        if is_even {
            break;
        }
    }
    for mut table in tables {
        table.shed(seats);
        table.deal(seats);
        table.shares.into_iter().for_each(|(member, share)| targets[member].extend(share.units));
    }
}

/// Computes the `range` assignment, which balances each topic separately. Topics with the same subscribers and
/// partition count are assigned identically, so that consumers can join them by key.
pub(super) fn range(seats: &Seats<'_, '_>, topics: Vec<(Source, i32, Vec<usize>)>) -> Vec<Partitions> {
    let mut alike = SortedMap::<_, Vec<Source>>::new();
    for (source, partitions, members) in topics {
        alike.entry((partitions, members)).or_default().push(source);
    }
    let mut targets = vec![Partitions::new(); seats.places.len()];
    for ((partitions, members), sources) in alike {
        // Assign the topic with the most currently owned partitions, and copy its assignment to the other
        // topics.
        let owners = |source: &Source| {
            seats
                .holders
                .range(PartitionOrTask::active(*source, 0)..PartitionOrTask::active(*source, partitions))
                .count()
        };
        let model = sources.iter().copied().max_by_key(owners).expect("an entry has a topic");
        let spread = uniform(seats, &Pool::of_topics(vec![(model, partitions, members)]));
        for (target, units) in targets.iter_mut().zip(spread) {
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

    fn seats(members: usize, holders: SortedMap<PartitionOrTask, usize>) -> Seats<'static, 'static> {
        Seats { places: vec![None; members], holders, places_of: &|_| Vec::new() }
    }

    fn holders(targets: &[Partitions]) -> SortedMap<PartitionOrTask, usize> {
        targets
            .iter()
            .enumerate()
            .flat_map(|(member, units)| units.iter().map(move |unit| (*unit, member)))
            .collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(848), ..ProptestConfig::default() })]

        #[test]
        fn equal_readers_get_even_shares_by_the_fewest_moves(members in 1..7_usize, owners in vec(0..8_usize, 1..40)) {
            let units: Vec<_> = (0..owners.len() as i32).map(|n| PartitionOrTask::active(n as Source % 3, n / 3)).collect();
            let before = seats(members, units.iter().copied().zip(owners.clone()).collect());
            let targets = uniform(&before, &[Pool { members: (0..members).collect(), units }]);
            let (least, larger) = (owners.len() / members, owners.len() % members);
            prop_assert!(targets.iter().all(|units| (least..=least + 1).contains(&units.len())));
            let had = || (0..members).map(|member| owners.iter().filter(|owner| **owner == member).count());
            let best = had().map(|n| n.min(least)).sum::<usize>() + had().filter(|n| *n > least).count().min(larger);
            let after = holders(&targets);
            prop_assert_eq!(after.len(), owners.len());
            prop_assert_eq!(after.iter().filter(|(unit, owner)| before.holders[unit] == **owner).count(), best);
        }

        #[test]
        fn each_partition_gets_one_of_its_readers_and_stays(topics in vec((1..9_i32, 1..32_usize), 1..6)) {
            let readers = |bits: usize| (0..5).filter(|member| bits >> member & 1 == 1).collect::<Vec<usize>>();
            let topics: Vec<_> = topics.iter().zip(0..).map(|((n, bits), id)| (id, *n, readers(*bits))).collect();
            for is_range in [false, true] {
                let assign = |held| match is_range {
                    true => range(&seats(5, held), topics.clone()),
                    false => uniform(&seats(5, held), &Pool::of_topics(topics.clone())),
                };
                let targets = assign(SortedMap::new());
                let owners = holders(&targets);
                prop_assert_eq!(owners.len(), targets.iter().map(Partitions::len).sum::<usize>());
                for (id, partitions, readers) in &topics {
                    prop_assert!((0..*partitions).all(|n| readers.contains(&owners[&PartitionOrTask::active(*id, n)])));
                }
                prop_assert_eq!(assign(owners), targets);
            }
        }
    }

    #[test]
    fn a_new_topic_follows_its_twin() {
        let before = seats(
            2,
            [1, 0, 1].into_iter().zip(0..).map(|(owner, n)| (PartitionOrTask::active(5, n), owner)).collect(),
        );
        let targets = range(&before, [4, 5, 6].map(|id| (id, 3, vec![0, 1])).into());
        assert_eq!(targets[0], [4, 5, 6].map(|id| PartitionOrTask::active(id, 1)).into());
    }

    #[test]
    fn partitions_go_to_the_rack_of_a_replica() {
        let racks = |unit: PartitionOrTask| vec![if unit.partition < 3 { "b" } else { "a" }];
        for holders in [SortedMap::new(), (0..6).map(|n| (PartitionOrTask::active(1, n), 0)).collect()] {
            let seats = Seats { places: vec![Some("a"), Some("b")], holders, places_of: &racks };
            let targets = uniform(&seats, &Pool::of_topics(vec![(1, 6, vec![0, 1])]));
            assert_eq!(targets[1], (0..3).map(|n| PartitionOrTask::active(1, n)).collect());
        }
    }
}

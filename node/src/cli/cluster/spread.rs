//! Converts between the partitions that the commands read from a cluster and the planner in
//! [`highwater_core::healing::assignment`].

use super::state::Partition;
use highwater_core::healing::assignment::{Assignment, AssignmentGoal, AssignmentRequest, TooFewBrokers};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::offsets::PartitionName;

/// New replicas for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) topic: String,
    pub(super) index: i32,
    pub(super) replicas: Vec<i32>,
}

impl Move {
    pub(super) fn name(&self) -> PartitionName {
        PartitionName::new(&self.topic, self.index)
    }
}

/// The brokers that may hold replicas, each with its rack if it has one.
pub(super) type BrokerRacks = SortedMap<i32, Option<String>>;

/// The moves of a plan, and the partitions that it had to skip.
#[derive(Debug, Default)]
pub(super) struct MovePlan {
    pub(super) moves: Vec<Move>,
    pub(super) unplaced: Vec<(PartitionName, TooFewBrokers)>,
}

impl MovePlan {
    fn into_complete(self) -> Result<Vec<Move>, TooFewBrokers> {
        self.unplaced.first().map_or(Ok(self.moves), |(_, error)| Err(*error))
    }
}

/// Returns the moves that put the `selected` partitions on `brokers`, with `factor` replicas or as many as before.
/// Fails if that is impossible for any of them, because the operator has asked for exactly this result.
pub(super) fn spread(
    all: &[Partition],
    selected: &[Partition],
    brokers: &BrokerRacks,
    factor: Option<usize>,
    goal: AssignmentGoal,
) -> Result<Vec<Move>, TooFewBrokers> {
    plan(all, selected, brokers, &[], factor, goal).into_complete()
}

/// Plans to move the replicas that are not on `brokers`. The `frozen` brokers neither give nor receive.
pub(super) fn evacuate(
    all: &[Partition],
    selected: &[Partition],
    brokers: &BrokerRacks,
    frozen: &[i32],
) -> Result<Vec<Move>, TooFewBrokers> {
    plan(all, selected, brokers, frozen, None, AssignmentGoal::Evacuate).into_complete()
}

/// Plans to separate racks and to give every broker its share. The `frozen` brokers neither give nor receive.
pub(super) fn rebalance(
    all: &[Partition],
    selected: &[Partition],
    brokers: &BrokerRacks,
    frozen: &[i32],
) -> MovePlan {
    plan(all, selected, brokers, frozen, None, AssignmentGoal::Rebalance)
}

fn plan(
    all: &[Partition],
    selected: &[Partition],
    brokers: &BrokerRacks,
    frozen: &[i32],
    replication_factor: Option<usize>,
    goal: AssignmentGoal,
) -> MovePlan {
    let brokers = brokers.iter().map(|(id, rack)| (BrokerId(*id), rack.clone())).collect();
    let request =
        AssignmentRequest { goal, brokers: &brokers, frozen: &broker_ids(frozen), replication_factor };
    let names: SortedSet<PartitionName> = selected.iter().map(Partition::name).collect();
    let fixed: Vec<_> =
        all.iter().filter(|partition| !names.contains(&partition.name())).map(assignment).collect();
    let outcomes = request.plan(&Vec::from_iter(selected.iter().map(assignment)), &fixed);
    let mut plan = MovePlan::default();
    for (partition, outcome) in selected.iter().zip(outcomes) {
        match outcome.map(|replicas| Vec::from_iter(replicas.iter().map(|broker| broker.0))) {
            Ok(replicas) if replicas == partition.replicas => {}
            Ok(replicas) => {
                plan.moves.push(Move { topic: partition.topic.clone(), index: partition.index, replicas });
            }
            Err(error) => plan.unplaced.push((partition.name(), error)),
        }
    }
    plan
}

fn assignment(partition: &Partition) -> Assignment<'_> {
    Assignment { topic: &partition.topic, replicas: broker_ids(&partition.replicas) }
}

fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(replicas: &[&[i32]]) -> Vec<Partition> {
        let partition = |(index, replicas): (usize, &&[i32])| Partition {
            topic: "t".to_owned(),
            index: i32::try_from(index).unwrap(),
            leader: replicas.first().copied(),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        };
        replicas.iter().enumerate().map(partition).collect()
    }

    fn broker_racks(ids: &[i32]) -> BrokerRacks {
        ids.iter().map(|id| (*id, None)).collect()
    }

    fn replicas(moves: &[Move]) -> Vec<(i32, Vec<i32>)> {
        moves.iter().map(|m| (m.index, m.replicas.clone())).collect()
    }

    /// Counts each broker's replicas and preferred leaderships after the moves.
    fn shares(all: &[Partition], moves: &[Move]) -> SortedMap<i32, (usize, usize)> {
        let mut shares = SortedMap::<i32, (usize, usize)>::new();
        for partition in all {
            let moved = moves.iter().find(|m| m.index == partition.index && m.topic == partition.topic);
            let replicas = moved.map_or(&partition.replicas, |m| &m.replicas);
            replicas.iter().for_each(|id| shares.entry(*id).or_default().0 += 1);
            shares.entry(replicas[0]).or_default().1 += 1;
        }
        shares
    }

    #[test]
    fn evacuation_moves_only_affected_replicas_to_the_least_loaded_brokers() {
        let all = partitions(&[&[1, 2], &[4, 1], &[2, 4], &[1, 3]]);
        let moves = spread(&all, &all, &broker_racks(&[1, 2, 3]), None, AssignmentGoal::Evacuate).unwrap();
        // Brokers 1, 2 and 3 have three, two and one replicas, and broker 1 leads the two partitions that stay.
        assert_eq!(replicas(&moves), [(1, vec![3, 1]), (2, vec![2, 3])]);
    }

    #[test]
    fn an_evacuation_neither_fills_nor_empties_a_drained_broker() {
        let all = partitions(&[&[1, 4], &[2, 4]]);
        let moves = evacuate(&all, &all, &broker_racks(&[1, 2, 3]), &[1]).unwrap();
        assert_eq!(replicas(&moves), [(0, vec![1, 3]), (1, vec![2, 3])]);
    }

    #[test]
    fn more_or_fewer_replicas() {
        let all = partitions(&[&[1], &[2, 3, 1]]);
        let moves = spread(&all, &all, &broker_racks(&[1, 2, 3]), Some(2), AssignmentGoal::Spread).unwrap();
        assert_eq!(replicas(&moves), [(0, vec![1, 2]), (1, vec![2, 3])], "the first replica stays the first");
        let too_few = spread(&all, &all, &broker_racks(&[1, 2]), Some(3), AssignmentGoal::Spread);
        assert_eq!(too_few, Err(TooFewBrokers { replicas: 3, brokers: 2 }));
    }

    #[test]
    fn brokers_that_have_just_joined_get_their_share_of_replicas_and_leaders() {
        let alone = partitions(&[&[1][..]; 12]);
        for factor in [1, 3] {
            let moves =
                spread(&alone, &alone, &broker_racks(&[1, 2, 3]), Some(factor), AssignmentGoal::Spread)
                    .unwrap();
            let share = (4 * factor, 4);
            assert_eq!(shares(&alone, &moves), SortedMap::from([(1, share), (2, share), (3, share)]));
        }
        let three = partitions(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]]);
        let moves =
            spread(&three, &three, &broker_racks(&[1, 2, 3, 4]), None, AssignmentGoal::Spread).unwrap();
        let after = shares(&three, &moves);
        assert!(after.values().all(|share| *share == (3, 1)), "{after:?}");
        let copies = moves.iter().filter(|m| m.replicas.contains(&4)).count();
        assert_eq!(copies, 3, "nothing is copied but to the new broker");
        let settled = partitions(&[&[1, 2], &[2, 3], &[3, 1]]);
        assert_eq!(
            spread(&settled, &settled, &broker_racks(&[1, 2, 3]), None, AssignmentGoal::Spread),
            Ok(Vec::new())
        );
    }

    #[test]
    fn no_two_replicas_share_a_rack_as_long_as_there_are_others() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")];
        let broker_racks: BrokerRacks =
            racks.iter().map(|(id, rack)| (*id, Some((*rack).to_owned()))).collect();
        let alone = partitions(&[&[1][..]; 12]);
        let moves = spread(&alone, &alone, &broker_racks, Some(3), AssignmentGoal::Spread).unwrap();
        for moved in &moves {
            let mut racks: Vec<_> = moved.replicas.iter().map(|id| &broker_racks[id]).collect();
            racks.sort();
            racks.dedup();
            assert_eq!(racks.len(), 3, "{moved:?}");
        }
        let after = shares(&alone, &moves);
        assert!(after.values().all(|share| *share == (6, 2)), "{after:?}");
    }
}

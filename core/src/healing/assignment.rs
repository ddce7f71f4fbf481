//! Plans replica assignments for the operator's commands, with as few copies as possible.
//!
//! Replicas leave the brokers that may not hold them, and go to the brokers that healing would choose too. For
//! an even spread, replicas that could stay also move, because a new broker would otherwise remain empty.
//! Finally the planner [balances the preferred leaders](super::leaders).

use super::leaders::{self, LeaderChoice};
use super::loads::{ReplicaLoads, excluding};
use crate::ids::BrokerId;
use crate::sorted::SortedMap;

pub use super::loads::BrokerRacks;

/// A partition's current replicas.
#[derive(Clone, Debug)]
pub struct Assignment<'a> {
    pub topic: &'a str,
    pub replicas: Vec<BrokerId>,
}

/// A partition needs more replicas than there are brokers for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooFewBrokers {
    pub replicas: usize,
    pub brokers: usize,
}

/// Selects the replicas that move. Each goal includes the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignmentGoal {
    /// Moves the replicas that cannot stay on their brokers.
    Evacuate,
    /// Gives every broker its share of each topic.
    Spread,
    /// Separates replicas that share a rack, and spreads until a second plan would move nothing.
    Rebalance,
}

/// The constraints of a plan.
#[derive(Clone, Copy, Debug)]
pub struct AssignmentRequest<'a> {
    pub goal: AssignmentGoal,
    pub brokers: &'a BrokerRacks,
    /// Members of `brokers` that keep their replicas and receive none.
    pub frozen: &'a [BrokerId],
    /// The new replication factor; `None` keeps that of each partition.
    pub replication_factor: Option<usize>,
}

impl AssignmentRequest<'_> {
    /// Returns the new replicas for each of `selected`. The `fixed` partitions only count as load. A partition
    /// with too few brokers fails alone.
    pub fn plan(
        &self,
        selected: &[Assignment<'_>],
        fixed: &[Assignment<'_>],
    ) -> Vec<Result<Vec<BrokerId>, TooFewBrokers>> {
        let mut planner = AssignmentPlanner::new(*self, selected, fixed);
        let outcomes: Vec<_> = (0..selected.len()).map(|index| planner.place(index)).collect();
        let mut topics: SortedMap<&str, Vec<usize>> = SortedMap::new();
        for (index, partition) in selected.iter().enumerate().filter(|(index, _)| outcomes[*index].is_ok()) {
            topics.entry(partition.topic).or_default().push(index);
        }
        let mut needs_pass = self.goal != AssignmentGoal::Evacuate;
        while std::mem::take(&mut needs_pass) {
            for (topic, partitions) in &topics {
                while planner.shift_replica(topic, partitions) {
                    // One topic's moves change the total loads, and thus what is even for the other topics.
                    needs_pass = self.goal == AssignmentGoal::Rebalance;
                }
            }
        }
        planner.balance_leaders(fixed, &outcomes);
        outcomes
            .into_iter()
            .zip(planner.planned)
            .map(|(outcome, replicas)| outcome.map(|()| replicas))
            .collect()
    }
}

struct AssignmentPlanner<'a> {
    request: AssignmentRequest<'a>,
    /// The brokers that give and receive replicas.
    movable_brokers: Vec<BrokerId>,
    loads: ReplicaLoads<'a>,
    selected: &'a [Assignment<'a>],
    /// The new replicas of each selected partition.
    planned: Vec<Vec<BrokerId>>,
}

impl<'a> AssignmentPlanner<'a> {
    fn new(request: AssignmentRequest<'a>, selected: &'a [Assignment<'a>], fixed: &[Assignment<'a>]) -> Self {
        let mut loads = ReplicaLoads::new(request.brokers);
        for partition in selected.iter().chain(fixed) {
            partition.replicas.iter().for_each(|broker| loads.add(partition.topic, *broker));
        }
        let movable_brokers = excluding(&Vec::from_iter(request.brokers.keys().copied()), request.frozen);
        let planned = selected.iter().map(|partition| partition.replicas.clone()).collect();
        Self { request, movable_brokers, loads, selected, planned }
    }

    /// Gives a partition the requested number of replicas on permitted brokers, and keeps those that it can.
    fn place(&mut self, index: usize) -> Result<(), TooFewBrokers> {
        let Assignment { topic, replicas: current } = &self.selected[index];
        let factor = self.request.replication_factor.unwrap_or(current.len());
        let frozen_replicas = current.iter().filter(|broker| self.request.frozen.contains(broker)).count();
        let brokers = self.movable_brokers.len() + frozen_replicas;
        if factor > brokers {
            return Err(TooFewBrokers { replicas: factor, brokers });
        }
        let (mut replicas, evacuated): (Vec<_>, Vec<_>) =
            current.iter().copied().partition(|broker| self.request.brokers.contains_key(broker));
        evacuated.into_iter().for_each(|broker| self.loads.remove(topic, broker));
        while replicas.len() > factor {
            let followers = 1..replicas.len();
            let worst =
                followers.max_by_key(|position| self.loads.cost(topic, &replicas, replicas[*position]));
            self.loads.remove(topic, replicas.remove(worst.unwrap_or(0)));
        }
        while replicas.len() < factor {
            let target = self.loads.best_target(topic, &replicas, self.movable_brokers.iter().copied());
            let target = target.expect("the number of brokers was checked");
            replicas.push(target);
            self.loads.add(topic, target);
        }
        self.planned[index] = replicas;
        if self.request.goal == AssignmentGoal::Rebalance {
            self.separate_racks(index);
        }
        Ok(())
    }

    /// Moves replicas that share a rack to racks with fewer of them. The preferred leader moves last.
    fn separate_racks(&mut self, index: usize) {
        let topic = self.selected[index].topic;
        for source in excluding(&self.planned[index], self.request.frozen).into_iter().rev() {
            let others = excluding(&self.planned[index], &[source]);
            if let Some(target) = self.loads.best_target(topic, &others, self.movable_brokers.iter().copied())
                && self.loads.rack_peers(&others, target) < self.loads.rack_peers(&others, source)
            {
                self.replace(index, source, target);
            }
        }
    }

    /// Moves one replica of `topic` from a busier broker to a less busy one. Returns `false` if no move makes
    /// the loads more even.
    fn shift_replica(&mut self, topic: &str, partitions: &[usize]) -> bool {
        let mut brokers: Vec<_> =
            self.movable_brokers.iter().map(|id| (self.loads.load(topic, *id), *id)).collect();
        brokers.sort_unstable();
        for &(high, source) in brokers.iter().rev() {
            for &(low, target) in &brokers {
                let evens_topic = high.of_topic > low.of_topic + 1;
                let evens_total = high.of_topic == low.of_topic + 1 && high.total > low.total + 1;
                if !evens_topic && !evens_total {
                    break;
                }
                if let Some(index) = self.cheapest_to_move(partitions, source, target) {
                    self.replace(index, source, target);
                    return true;
                }
            }
        }
        false
    }

    /// Prefers a partition whose replica on `source` is only planned, and then one that `source` does not lead.
    fn cheapest_to_move(&self, partitions: &[usize], source: BrokerId, target: BrokerId) -> Option<usize> {
        let is_same_rack = self.loads.rack(source) == self.loads.rack(target);
        let can_move = |index: &usize| {
            let replicas = &self.planned[*index];
            let keeps_racks_apart = || {
                is_same_rack
                    || self.loads.rack_peers(replicas, target) <= self.loads.rack_peers(replicas, source)
            };
            replicas.contains(&source) && !replicas.contains(&target) && keeps_racks_apart()
        };
        let cost = |index: &usize| {
            (self.selected[*index].replicas.contains(&source), self.planned[*index][0] == source)
        };
        partitions.iter().copied().filter(can_move).min_by_key(cost)
    }

    fn replace(&mut self, index: usize, source: BrokerId, target: BrokerId) {
        debug_assert!(!self.planned[index].contains(&target), "a broker holds one replica of a partition");
        debug_assert!(!self.request.frozen.contains(&source), "a frozen broker keeps its replicas");
        debug_assert!(self.movable_brokers.contains(&target), "a replica moves only to a permitted broker");
        let replica = self.planned[index].iter_mut().find(|broker| **broker == source);
        *replica.expect("the source holds a replica") = target;
        self.loads.remove(self.selected[index].topic, source);
        self.loads.add(self.selected[index].topic, target);
    }

    fn balance_leaders(&mut self, fixed: &[Assignment<'a>], outcomes: &[Result<(), TooFewBrokers>]) {
        let AssignmentRequest { goal, frozen, .. } = self.request;
        let mut choices = Vec::new();
        for ((partition, replicas), outcome) in self.selected.iter().zip(&self.planned).zip(outcomes) {
            let Some(&leader) = replicas.first() else { continue };
            let is_untouched = goal == AssignmentGoal::Evacuate && *replicas == partition.replicas;
            let keeps_leader = is_untouched || outcome.is_err() || frozen.contains(&leader);
            let candidates = if keeps_leader { Vec::new() } else { excluding(replicas, frozen) };
            choices.push(LeaderChoice { topic: partition.topic, leader, candidates });
        }
        for Assignment { topic, replicas } in fixed {
            choices.extend(replicas.first().map(|&leader| LeaderChoice {
                topic,
                leader,
                candidates: Vec::new(),
            }));
        }
        leaders::balance(&mut choices);
        for (replicas, choice) in
            self.planned.iter_mut().filter(|replicas| !replicas.is_empty()).zip(&choices)
        {
            leaders::move_to_front(replicas, &choice.leader);
        }
    }
}

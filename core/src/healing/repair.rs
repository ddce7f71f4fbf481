//! Decides for one partition whether it lacks redundancy, and which replicas it should have.
//!
//! The decision always starts from the replicas before any running move, and reuses that move's targets where it
//! can. Starting, retargeting and cancelling a move are therefore the same computation.

use super::loads::{BrokerRacks, ReplicaLoads, excluding};
use super::nodes::NodeTable;
use super::{ClusterSnapshot, Obstacle};
use crate::config::effective_min_isr;
use crate::coordinator::internal_topics::InternalTopic;
use crate::ids::{BrokerId, TopicPartition};
use crate::metadata::{AUTO_REPLICATION_FACTOR_MAX, HealingMark, MoveReason, PartitionState, Topic};

/// A move waits for a restarting target for the healing delay divided by this number, so that it need not copy
/// everything again.
const TARGET_RESTART_DIVISOR: u32 = 10;

/// A partition that lacks redundancy, or that the controller is moving.
pub(super) struct Deficit<'a> {
    pub(super) topic: &'a Topic,
    pub(super) partition: TopicPartition,
    pub(super) state: &'a PartitionState,
    pub(super) reason: MoveReason,
    /// The reason of the running move, if there is one.
    pub(super) running: Option<MoveReason>,
    /// The targets of the running move that are still usable, with those in sync last.
    pub(super) usable_targets: Vec<BrokerId>,
}

/// The best replicas that a partition can get now.
pub(super) struct Repair {
    /// A replacement has the position of the replica that it replaces.
    pub(super) replicas: Vec<BrokerId>,
    /// The reason why `replicas` do not restore all redundancy.
    pub(super) obstacle: Option<Obstacle>,
}

pub(super) struct RepairPlanner<'a> {
    snapshot: &'a ClusterSnapshot,
    pub(super) nodes: NodeTable<'a>,
    /// The brokers that are not lost.
    brokers: &'a BrokerRacks,
    loads: ReplicaLoads<'a>,
    is_outage: bool,
}

impl<'a> RepairPlanner<'a> {
    pub(super) fn new(snapshot: &'a ClusterSnapshot, nodes: NodeTable<'a>, brokers: &'a BrokerRacks) -> Self {
        let mut loads = ReplicaLoads::new(brokers);
        for (topic, _, state) in snapshot.image.partitions() {
            for broker in state.replicas.iter().filter(|broker| !state.removing.contains(broker)) {
                loads.add(&topic.name, *broker);
            }
        }
        Self { snapshot, is_outage: nodes.is_outage(), nodes, brokers, loads }
    }

    /// Returns the partition's most urgent deficit, or `None` if it is whole and has no marked move.
    pub(super) fn find_deficit(
        &self,
        topic: &'a Topic,
        partition: TopicPartition,
        state: &'a PartitionState,
    ) -> Option<Deficit<'a>> {
        let running = match self.snapshot.image.healing().mark(partition) {
            Some(HealingMark::Moving(reason)) => Some(reason),
            Some(HealingMark::Cancelled) | None => None,
        };
        // An operator's reassignment is judged by its result, unless it cannot progress without a leader.
        let replicas = if running.is_some() || state.leader.is_none() {
            state.original_replicas()
        } else {
            state.target_replicas()
        };
        let reason = if replicas.iter().any(|broker| self.nodes.is_lost(*broker)) {
            MoveReason::NodeDown
        } else if replicas.iter().any(|broker| self.nodes.is_replica_lost(partition, *broker)) {
            MoveReason::FailedLog
        } else if let Some(reason) = running {
            reason
        } else if replicas.len() < self.intended_replicas(topic)
            && !self.snapshot.image.healing().has_reduced_factor(partition)
        {
            MoveReason::TooFewReplicas
        } else if self.crowded_replica(&replicas).is_some() {
            MoveReason::SharedRack
        } else {
            return None;
        };
        let mut usable_targets = excluding(&state.adding, &state.removing);
        usable_targets
            .retain(|target| running.is_some() && self.is_usable_target(partition, state, reason, *target));
        usable_targets.sort_by_key(|target| state.isr.contains(target));
        Some(Deficit { topic, partition, state, reason, running, usable_targets })
    }

    /// Returns the configured replication factor of a coordinator's topic, or three for another internal topic and
    /// for a topic whose factor nobody has chosen, as far as there are brokers for it. Returns 0 for any other topic.
    ///
    /// While brokers are lacking, also returns 0 if writes would need every replica. With a second replica and
    /// `min.insync.replicas=2`, for example, the failure of either node would stop them.
    fn intended_replicas(&self, topic: &Topic) -> usize {
        let ClusterSnapshot { image, node, static_config, config, .. } = self.snapshot;
        let configured = match InternalTopic::identify(&topic.name, topic.id) {
            Some(InternalTopic::Coordinated(internal)) => {
                usize::try_from(internal.settings(config).replication_factor).unwrap_or(0)
            }
            other if other.is_some() || image.healing().has_default_factor(topic.id) => {
                AUTO_REPLICATION_FACTOR_MAX
            }
            _ => return 0,
        };
        if configured <= self.brokers.len() {
            return configured;
        }
        let min_isr = image.topic_config(*node, static_config, topic.id).insync_replicas_min;
        let has_spare_replica = effective_min_isr(min_isr, self.brokers.len()) < self.brokers.len();
        if has_spare_replica { self.brokers.len() } else { 0 }
    }

    fn is_in_unused_rack(&self, replicas: &[BrokerId], broker: BrokerId) -> bool {
        !replicas.contains(&broker)
            && self.loads.rack(broker).is_some()
            && self.loads.rack_peers(replicas, broker) == 0
    }

    /// Returns the position of a replica that shares its rack while another rack has none. Prefers the last one
    /// that is not drained, so that the preferred leader stays.
    fn crowded_replica(&self, replicas: &[BrokerId]) -> Option<usize> {
        let crowded =
            (0..replicas.len()).filter(|position| self.loads.rack_peers(replicas, replicas[*position]) > 0);
        let position = crowded.max_by_key(|position| !self.nodes.is_drained(replicas[*position]))?;
        self.brokers.keys().any(|broker| self.is_in_unused_rack(replicas, *broker)).then_some(position)
    }

    fn is_usable_target(
        &self,
        partition: TopicPartition,
        state: &PartitionState,
        reason: MoveReason,
        target: BrokerId,
    ) -> bool {
        let has_all_records = state.isr.contains(&target) || state.elr.contains(&target);
        if has_all_records {
            return !self.nodes.is_lost(target);
        }
        // An additional replica raises the effective `min.insync.replicas`, so writes may be waiting for it.
        let can_wait = reason != MoveReason::TooFewReplicas;
        let restart_time = self.snapshot.policy.delay / TARGET_RESTART_DIVISOR;
        let is_gone =
            self.nodes.down_for(target).is_some_and(|downtime| !can_wait || downtime >= restart_time);
        let has_failed =
            self.snapshot.image.is_replica_failed(partition, target) || self.nodes.is_disk_unusable(target);
        !is_gone && !has_failed && !self.nodes.is_drained(target)
    }

    /// Chooses the partition's replicas, and counts new ones against their brokers' loads and disks.
    pub(super) fn repair(&mut self, deficit: &Deficit<'a>) -> Repair {
        let state = deficit.state;
        if let Err(obstacle) = self.check_movable(deficit) {
            return Repair { replicas: state.target_replicas(), obstacle: Some(obstacle) };
        }
        let mut replicas = state.original_replicas();
        let outcome = match deficit.reason {
            MoveReason::NodeDown | MoveReason::FailedLog => {
                self.replace_lost_replicas(deficit, &mut replicas)
            }
            MoveReason::TooFewReplicas => self.add_replicas(deficit, &mut replicas),
            MoveReason::SharedRack => self.separate_racks(deficit, &mut replicas),
        };
        // Cancelling would erase the record of a target's failed log, and the next round would choose it again.
        let has_failed =
            |target: &BrokerId| self.snapshot.image.is_replica_failed(deficit.partition, *target);
        if outcome.is_err()
            && deficit.reason != MoveReason::TooFewReplicas
            && state.adding.iter().any(has_failed)
        {
            replicas = state.target_replicas();
        }
        Repair { replicas, obstacle: outcome.err() }
    }

    fn check_movable(&self, deficit: &Deficit<'_>) -> Result<(), Obstacle> {
        if !self.nodes.has_leader(deficit.state) {
            // The node that is down may hold the only complete copy.
            Err(Obstacle::NoLeader)
        } else if self.snapshot.image.healing().mark(deficit.partition) == Some(HealingMark::Cancelled) {
            Err(Obstacle::Cancelled)
        } else if deficit.state.is_reassigning() && deficit.running.is_none() {
            Err(Obstacle::ManualReassignment)
        } else {
            Ok(())
        }
    }

    fn replace_lost_replicas(
        &mut self,
        deficit: &Deficit<'a>,
        replicas: &mut [BrokerId],
    ) -> Result<(), Obstacle> {
        let state = deficit.state;
        let mut reusable = deficit.usable_targets.clone();
        // A move continues until its old replica is in sync again. A mere return of the node does not end it.
        if matches!(deficit.running, Some(MoveReason::NodeDown | MoveReason::FailedLog)) {
            for replica in replicas.iter_mut() {
                if state.removing.contains(replica) && !self.nodes.is_in_sync(state, *replica) {
                    *replica = reusable.pop().unwrap_or(*replica);
                }
            }
        }
        let mut outcome = Ok(());
        for position in 0..replicas.len() {
            if !self.nodes.is_replica_lost(deficit.partition, replicas[position]) {
                continue;
            }
            let target = if self.nodes.is_in_maintenance(replicas[position]) {
                Err(Obstacle::Drained)
            } else {
                reusable.pop().map_or_else(|| self.choose_target(deficit, replicas), Ok)
            };
            match target {
                Ok(target) => replicas[position] = target,
                Err(obstacle) => outcome = Err(obstacle),
            }
        }
        outcome
    }

    fn add_replicas(&mut self, deficit: &Deficit<'a>, replicas: &mut Vec<BrokerId>) -> Result<(), Obstacle> {
        replicas.extend(&deficit.usable_targets);
        while replicas.len() < self.intended_replicas(deficit.topic) {
            replicas.push(self.choose_target(deficit, replicas)?);
        }
        Ok(())
    }

    fn separate_racks(
        &mut self,
        deficit: &Deficit<'a>,
        replicas: &mut Vec<BrokerId>,
    ) -> Result<(), Obstacle> {
        if !deficit.usable_targets.is_empty() {
            *replicas = deficit.state.target_replicas();
            return Ok(());
        }
        let Some(position) = self.crowded_replica(replicas) else { return Ok(()) };
        if self.nodes.is_drained(replicas[position]) {
            return Err(Obstacle::Drained);
        }
        // This move deletes a healthy replica, so it waits until the partition needs no other repair.
        if !replicas.iter().all(|broker| self.nodes.is_in_sync(deficit.state, *broker)) {
            return Err(Obstacle::OutOfSync);
        }
        replicas[position] = self.choose_target(deficit, replicas)?;
        Ok(())
    }

    /// Chooses a broker for a new replica beside `replicas`. Lost brokers occupy no rack.
    fn choose_target(&mut self, deficit: &Deficit<'a>, replicas: &[BrokerId]) -> Result<BrokerId, Obstacle> {
        if self.is_outage {
            return Err(Obstacle::Outage);
        }
        let bytes = self.nodes.partition_bytes(deficit.partition, deficit.state);
        let mut obstacle = Obstacle::TooFewNodes;
        let mut candidates = Vec::new();
        for &broker in self.brokers.keys() {
            let is_unused = !replicas.contains(&broker) && !deficit.state.replicas.contains(&broker);
            let serves_purpose =
                deficit.reason != MoveReason::SharedRack || self.is_in_unused_rack(replicas, broker);
            if is_unused && serves_purpose {
                match self.nodes.check_target(broker, bytes) {
                    Ok(()) => candidates.push(broker),
                    // Report the broker that came closest: a missing report before a full disk before a node that is down.
                    Err(rejection) => obstacle = obstacle.max(rejection),
                }
            }
        }
        let topic: &'a str = &deficit.topic.name;
        let target = self.loads.best_target(topic, replicas, candidates).ok_or(obstacle)?;
        self.loads.add(topic, target);
        self.nodes.reserve(target, bytes.unwrap_or(0));
        Ok(target)
    }
}

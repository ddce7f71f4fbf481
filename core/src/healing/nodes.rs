//! The brokers as one plan sees them: which are lost, which can take replicas, and how full their disks will be.

use super::loads::BrokerRacks;
use super::{ClusterSnapshot, NodeStatus, Obstacle, RackWarning};
use crate::ids::{BrokerId, TopicPartition};
use crate::metadata::PartitionState;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::millis;
use std::time::Duration;

pub(super) struct NodeTable<'a> {
    snapshot: &'a ClusterSnapshot,
    /// The broker whose loss the plan assumes.
    without: Option<BrokerId>,
    drained: SortedSet<BrokerId>,
    replica_counts: SortedMap<BrokerId, u64>,
    replication_factor_max: usize,
    /// The bytes that each broker has yet to copy, and that its report therefore lacks.
    incoming_bytes: SortedMap<BrokerId, u64>,
}

impl<'a> NodeTable<'a> {
    pub(super) fn new(snapshot: &'a ClusterSnapshot, without: Option<BrokerId>) -> Self {
        let mut table = Self {
            snapshot,
            without,
            drained: snapshot.image.drained_brokers(),
            replica_counts: SortedMap::new(),
            replication_factor_max: 0,
            incoming_bytes: SortedMap::new(),
        };
        for (_, partition, state) in snapshot.image.partitions() {
            let factor = state.replicas.len() - state.adding.len();
            table.replication_factor_max = table.replication_factor_max.max(factor);
            // Comparing every replica with its leader also covers moves that have ended since the last report.
            for &broker in &state.replicas {
                *table.replica_counts.entry(broker).or_default() += 1;
                table.reserve(broker, table.bytes_to_copy(partition, state, broker).unwrap_or(0));
            }
        }
        table
    }

    /// Returns how long a broker has been down, or `None` if it is up.
    pub(super) fn down_for(&self, broker: BrokerId) -> Option<Duration> {
        let ClusterSnapshot { now, image, downtimes, policy, active_for, .. } = self.snapshot;
        if self.without == Some(broker) {
            return Some(policy.delay);
        }
        // An unregistered broker can still be assigned replicas.
        downtimes.down_for(*now, broker).or_else(|| image.broker(broker).is_none().then_some(*active_for))
    }

    /// Whether a broker has been down for the healing delay.
    pub(super) fn is_lost(&self, broker: BrokerId) -> bool {
        self.down_for(broker).is_some_and(|downtime| downtime >= self.snapshot.policy.delay)
    }

    /// Whether a replica's broker is lost, or its log or disk has been unusable for the healing delay.
    pub(super) fn is_replica_lost(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.is_lost(broker)
            || self.snapshot.lost_disks.contains(&broker)
            || self.snapshot.lost_logs.contains(&(partition, broker))
    }

    /// Whether a broker is expected to return with its replicas. A decommissioned broker is drained too, but permanently.
    pub(super) fn is_in_maintenance(&self, broker: BrokerId) -> bool {
        self.is_drained(broker) && !self.snapshot.image.is_decommissioning(broker)
    }

    pub(super) fn is_drained(&self, broker: BrokerId) -> bool {
        self.drained.contains(&broker) && self.without != Some(broker)
    }

    pub(super) fn is_in_sync(&self, state: &PartitionState, broker: BrokerId) -> bool {
        state.isr.contains(&broker) && self.without != Some(broker)
    }

    /// Whether a partition has a leader, or would elect one after the assumed loss.
    pub(super) fn has_leader(&self, state: &PartitionState) -> bool {
        state.leader.is_some() && state.isr.iter().any(|broker| self.without != Some(*broker))
    }

    /// Whether more than one broker and more than a third of all brokers are down. A broker whose replicas have
    /// all been replaced does not count, although it stays registered.
    pub(super) fn is_outage(&self) -> bool {
        let brokers = self.snapshot.image.brokers().map(|(broker, _)| broker);
        let (up, mut down): (Vec<_>, Vec<_>) = brokers.partition(|broker| self.down_for(*broker).is_none());
        down.retain(|broker| self.replica_counts.contains_key(broker));
        down.len() > 1 && down.len() * 3 > down.len() + up.len()
    }

    /// Returns the registered brokers that are not lost.
    pub(super) fn surviving_brokers(&self) -> BrokerRacks {
        let surviving = self.snapshot.image.brokers().filter(|(broker, _)| !self.is_lost(*broker));
        surviving.map(|(broker, registration)| (broker, registration.rack.clone())).collect()
    }

    /// Returns the size of the leader's replica, or `None` if the leader has not reported.
    pub(super) fn partition_bytes(&self, partition: TopicPartition, state: &PartitionState) -> Option<u64> {
        Some(self.snapshot.reports.get(&state.leader?)?.size_of(partition))
    }

    /// Returns the bytes by which the replica on `broker` is, or would be, smaller than the leader's.
    pub(super) fn bytes_to_copy(
        &self,
        partition: TopicPartition,
        state: &PartitionState,
        broker: BrokerId,
    ) -> Option<u64> {
        let report = self.snapshot.reports.get(&broker)?;
        let copied = if state.replicas.contains(&broker) { report.size_of(partition) } else { 0 };
        Some(self.partition_bytes(partition, state)?.saturating_sub(copied))
    }

    pub(super) fn reserve(&mut self, broker: BrokerId, bytes: u64) {
        let incoming = self.incoming_bytes.entry(broker).or_default();
        *incoming = incoming.saturating_add(bytes);
    }

    /// Returns a disk's usage after all known copies and `additional_bytes`, or `None` without a report.
    fn disk_percent(&self, broker: BrokerId, additional_bytes: u64) -> Option<u64> {
        let space = self.snapshot.reports.get(&broker)?.space;
        let used = space.total_bytes.saturating_sub(space.available_bytes);
        let incoming = self.incoming_bytes.get(&broker).copied().unwrap_or(0);
        let projected = u128::from(used) + u128::from(incoming) + u128::from(additional_bytes);
        let percent = (projected * 100).checked_div(u128::from(space.total_bytes))?;
        Some(u64::try_from(percent).unwrap_or(u64::MAX))
    }

    /// Checks that `broker` can take a new replica of the given size, which is `None` if it is unknown.
    pub(super) fn check_target(&self, broker: BrokerId, bytes: Option<u64>) -> Result<(), Obstacle> {
        if self.down_for(broker).is_some() || self.is_drained(broker) {
            return Err(Obstacle::TooFewNodes);
        }
        if self.snapshot.image.disk_fault(broker).is_some() {
            return Err(Obstacle::NoSpace);
        }
        let percent = bytes.and_then(|bytes| self.disk_percent(broker, bytes)).ok_or(Obstacle::NoReport)?;
        if percent < self.snapshot.config.healing.disk_percent_max { Ok(()) } else { Err(Obstacle::NoSpace) }
    }

    /// Whether a running move must stop copying to `broker` because of its disk.
    pub(super) fn is_disk_unusable(&self, broker: BrokerId) -> bool {
        // The margin above the limit for new moves prevents a move from starting and ending in turns.
        let limit = self.snapshot.config.healing.disk_percent_max.midpoint(100);
        self.snapshot.image.disk_fault(broker).is_some()
            || self.disk_percent(broker, 0).is_some_and(|percent| percent >= limit)
    }

    pub(super) fn statuses(&self) -> Vec<NodeStatus> {
        let status = |id| NodeStatus {
            id,
            down_ms: self.down_for(id).map(|downtime| millis(downtime).unsigned_abs()),
            is_drained: self.is_drained(id),
            replicas: self.replica_counts.get(&id).copied().unwrap_or(0),
            disk_percent_after: self.disk_percent(id, 0),
        };
        self.snapshot.image.brokers().map(|(id, _)| status(id)).collect()
    }

    pub(super) fn rack_warning(&self) -> Option<RackWarning> {
        let racks: SortedSet<_> = self.surviving_brokers().into_values().collect();
        if racks.len() < 2 {
            None
        } else if racks.contains(&None) {
            Some(RackWarning::MixedRacks)
        } else {
            (racks.len() < self.replication_factor_max).then_some(RackWarning::TooFewRacks)
        }
    }
}

//! Tracks brokers whose disks are full or stalled. Such a broker keeps running, but leads a partition only if
//! no other in-sync replica can.
//!
//! A fault applies to one registration of a broker. The broker's next incarnation checks the disk again.

use super::cow_map::CowMap;
use super::features::{FORMAT_DISK_HEALTH, FORMAT_FEATURE};
use super::image::MetadataImage;
use super::peer::ReplicaHealth;
use super::records::{PartitionState, Record};
use crate::ids::{BrokerEpoch, BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The reason why a broker's disk cannot accept records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskFault {
    /// The disk ran out of space, and the broker has not yet reserved its spare space again.
    Full,
    /// A write or sync has not completed within `highwater.disk.stall.ms`.
    Stalled,
}

impl fmt::Display for DiskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "full",
            Self::Stalled => "stalled",
        })
    }
}

/// The current disk fault of each affected broker, with the broker epoch in which the fault was reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DiskFaults(CowMap<BrokerId, (BrokerEpoch, DiskFault)>);

impl DiskFaults {
    /// Clears a broker's disk fault unless it was reported in the broker's current epoch, `registered`. `None`
    /// means that the broker was unregistered.
    pub(super) fn update_registration(&mut self, broker: BrokerId, registered: Option<BrokerEpoch>) {
        if self.0.get(&broker).is_some_and(|(epoch, _)| Some(*epoch) != registered) {
            self.0.remove(&broker);
        }
    }

    /// Returns the metadata records that transform the disk faults in `before` into these. They must be
    /// replayed after the records that change broker registrations.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<Record> {
        let mut records = Vec::new();
        for (&broker, &(epoch, _)) in before.0.iter() {
            if !self.0.contains_key(&broker) {
                records.push(Record::DiskHealth { broker, epoch, fault: None });
            }
        }
        for (&broker, &(epoch, fault)) in self.0.iter() {
            if before.0.get(&broker) != Some(&(epoch, fault)) {
                records.push(Record::DiskHealth { broker, epoch, fault: Some(fault) });
            }
        }
        records
    }
}

impl MetadataImage {
    /// Whether brokers may report disk faults, because the finalized [`FORMAT_FEATURE`] level guarantees that
    /// every node can read such records.
    pub fn supports_disk_health(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_DISK_HEALTH
    }

    /// Returns the disk fault that a broker last reported, or `None` if its disk is healthy.
    pub fn disk_fault(&self, broker: BrokerId) -> Option<DiskFault> {
        self.disks.0.get(&broker).map(|(_, fault)| *fault)
    }

    /// Returns the health report that a broker sends after reopening a failed log, or `None` if the replica is
    /// not marked as failed.
    pub fn reopened_report(&self, partition: TopicPartition, broker: BrokerId) -> Option<ReplicaHealth> {
        let sequence = self.failures.last_sequence(partition, broker).checked_add(1)?;
        self.is_replica_failed(partition, broker).then_some(ReplicaHealth {
            partition,
            is_failed: false,
            sequence,
        })
    }

    /// Whether a broker other than `broker` leads the partition, or could take over because it is in the ISR
    /// and has no disk fault. The latter counts only if the metadata format supports disk faults. `false` for
    /// an unknown partition.
    pub fn has_alternative_leader(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        let Some(state) = self.partition(partition) else { return false };
        let can_take_over = |member: &BrokerId| *member != broker && self.disk_fault(*member).is_none();
        let has_successor = self.supports_disk_health() && state.isr.iter().any(can_take_over);
        has_successor || state.leader.is_some_and(|leader| leader != broker)
    }

    /// Returns the brokers that have a disk fault.
    pub(super) fn brokers_with_disk_fault(&self) -> impl Iterator<Item = BrokerId> {
        self.disks.0.iter().map(|(broker, _)| *broker)
    }

    /// Whether a disk fault on `broker` prevents its replica from joining the partition's ISR. This is the case
    /// if the leader's disk is healthy, because the replica would block the leader's writes. `false` if the
    /// replica is already in the ISR, or if the partition has no leader.
    ///
    /// The replica may join if the leader also has a disk fault. Such a leader writes only consumer offset
    /// commits and transaction markers, and these need `min.insync.replicas`.
    pub(super) fn is_barred_by_disk_fault(&self, state: &PartitionState, broker: BrokerId) -> bool {
        let is_leader_healthy = state.leader.is_some_and(|leader| self.disk_fault(leader).is_none());
        self.disk_fault(broker).is_some() && is_leader_healthy && !state.isr.contains(&broker)
    }

    pub(super) fn replay_disk_health(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        fault: Option<DiskFault>,
    ) {
        if self.broker(broker).is_none_or(|registration| registration.epoch != epoch) {
            return;
        }
        match fault {
            Some(fault) => self.disks.0.insert(broker, (epoch, fault)),
            None => self.disks.0.remove(&broker),
        };
    }
}

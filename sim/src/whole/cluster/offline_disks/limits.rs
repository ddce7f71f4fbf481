//! Decides which random changes to a node's disk the [fault budget](crate::whole::cluster::budget) allows.

use crate::shared::scenario::OfflineDiskFaultKind as FaultKind;
use crate::whole::cluster::{SimCluster, oracle_state};
use crate::whole::machine::CrashKind;

/// Whether a fault of `kind` first kills its node.
pub(super) const fn kills_node(kind: FaultKind) -> bool {
    use FaultKind::{ExhaustDisk, FillDisk, FreeDisk, PinDirectories, SnapshotDisk};
    !matches!(kind, SnapshotDisk | PinDirectories | FillDisk | ExhaustDisk | FreeDisk)
}

/// Whether a fault of `kind` can cost its node its vote in the quorum.
pub(super) const fn costs_vote(kind: FaultKind) -> bool {
    use FaultKind::{DamageMetadataLog, DamageMetadataSnapshot, DamageVote, RemoveMetadataLog, ReplaceDisk};
    matches!(kind, DamageMetadataLog | DamageMetadataSnapshot | RemoveMetadataLog | DamageVote | ReplaceDisk)
}

impl SimCluster {
    /// Whether the fault budget allows a fault of `kind` on the running node at `index`.
    pub(super) fn can_change_disk(&self, index: usize, kind: FaultKind) -> bool {
        let machine = &self.machines[index];
        let node = machine.id();
        if !self.can_crash(index) || machine.disk().is_failing() {
            return false;
        }
        match kind {
            FaultKind::CopyDisk | FaultKind::ForeignDirectory | FaultKind::PinDirectories => true,
            FaultKind::FillDisk | FaultKind::ExhaustDisk => !self.budget.is_used(),
            FaultKind::DamageDerivedFiles => !self.damaged_replicas().any(|(damaged, _)| damaged == node),
            FaultKind::RemoveLog
            | FaultKind::ShortenLog
            | FaultKind::RemoveSegment
            | FaultKind::DamageTopicId
            | FaultKind::DamageRecoveryPoints => self.can_lose_records(index),
            FaultKind::Remount => {
                self.len() >= 3 && self.limit_crash_kind(index, CrashKind::PowerLoss) == CrashKind::PowerLoss
            }
            FaultKind::RollBackDisk => self.can_roll_back(index),
            FaultKind::ReplaceDisk => {
                self.can_lose_disk(index)
                    || (self.budget.can_lose_disk_again(node) && self.has_other_in_sync_replicas(index))
            }
            FaultKind::DamageMetadataLog
            | FaultKind::DamageMetadataSnapshot
            | FaultKind::RemoveMetadataLog
            | FaultKind::DamageVote => {
                // After a power loss, the node would truncate a damaged batch as a torn write.
                self.budget.can_lose_disk() && self.can_lose_a_node()
            }
            FaultKind::RollBackFiles => self.can_roll_back(index) && self.are_three_nodes_in_sync(),
            FaultKind::SnapshotDisk | FaultKind::FreeDisk => false,
        }
    }

    /// Whether the node at `index` can lose flushed records: the cluster has at least three nodes, none is
    /// recovering from a loss, and each of the node's partitions has another active in-sync replica.
    pub(super) fn can_lose_records(&self, index: usize) -> bool {
        self.len() >= 3 && !self.budget.is_used() && self.has_other_in_sync_replicas(index)
    }

    fn has_other_in_sync_replicas(&self, index: usize) -> bool {
        let node = self.machines[index].id();
        let image = self.newest_image();
        image.is_some_and(|image| oracle_state::has_other_in_sync_replicas(&self.machines, &image, node))
    }

    /// Whether every quorum that a rolled-back node can join includes a complete replica of its partitions. The
    /// node waits only a limited time for the replicas that are offline.
    fn are_three_nodes_in_sync(&self) -> bool {
        let Some(image) = self.newest_image() else { return false };
        let mut states = image.topics().flat_map(|topic| topic.partitions.values());
        self.len() == 3 && states.all(|state| state.isr.len() == 3)
    }

    /// Whether the disk of the node at `index` can be rolled back.
    fn can_roll_back(&self, index: usize) -> bool {
        self.can_lose_records(index) && self.is_metadata_on_all_other_nodes(index)
    }
}

//! The fault budget: which combinations of faults cannot lose acknowledged records, according to KIP-966.
//!
//! Only one replica at a time, which is `min.insync.replicas` - 1, may lose records. That happens through an
//! empty disk, or through a power loss when acks do not wait for the disk. A lost disk belonged to a voter, so no
//! other node may lose its disk until all nodes are voters again.
//!
//! When acks wait for the disk, a power loss loses nothing, but the controller must still assume that it did:
//! such a node leads only if no other replica is left. All nodes may therefore lose power together, but not
//! while a disk is lost, because the last remaining replica could be the one on that disk. Any node may be down
//! or partitioned at any time.
//!
//! A killed process has lost nothing either, but cannot always prove it. If its disk failed while it was
//! persisting its registration, it leaves the ISR and ELR as if it had lost power. No other node may therefore
//! crash until the controller learns of a replaced disk: the replica that the controller considers the last
//! complete one could be empty.
//!
//! A failed log counts as lost. It cannot be elected until it is in sync again, so a loss on a second node
//! would exceed the budget, even if that second node's disk has not failed.
//!
//! A log that is removed or shortened while its node is down counts as a failed log, and so does a disk that is
//! full or rolled back. A remount counts as a power loss. Damaged metadata cost the node its vote, as a lost
//! disk does.

use crate::whole::history::PartitionKey;
use crate::whole::machine::CrashKind;
use highwater_core::sorted::SortedSet;

/// Limits fault injection so that no acknowledged record can be lost. Tracks the nodes that have suffered a
/// loss and have not yet caught up in all their partitions.
#[derive(Clone, Debug)]
pub(super) struct FaultBudget {
    nodes: usize,
    is_durable: bool,
    /// The one node that may have lost records and has not caught up yet. The cause is a power loss without
    /// durable acks, or a disk that failed, was corrupted or was replaced.
    lossy_node: Option<i32>,
    /// The nodes that lost power with durable acks and have not caught up yet. They lost no acknowledged
    /// records, but the controller must assume that they did, so no disk may be replaced meanwhile.
    unclean_nodes: SortedSet<i32>,
    /// Whether `lossy_node` has yet to replace a log whose files were changed while it was down. A disk error
    /// during that repair would leave the damaged log in place, without the evidence of its damage.
    is_replacing_log: bool,
    /// Whether a disk was replaced in this run.
    was_disk_wiped: bool,
    /// The node that has lost its vote through an empty disk or damaged metadata, and has not regained it.
    lost_voter: Option<i32>,
    /// The nodes whose metadata were damaged in this run.
    damaged_metadata: SortedSet<i32>,
    /// The replicas whose index files were damaged in this run. Only an index reveals a corrupted base offset
    /// or leader epoch, so their segments must stay intact.
    damaged_indexes: SortedSet<(i32, PartitionKey)>,
    /// The node whose replacement disk is not yet registered in the metadata.
    unregistered_disk: Option<i32>,
}

impl FaultBudget {
    /// Creates the fault limits for a cluster of `nodes` nodes that has had no faults yet. `is_durable` is
    /// whether acks=all waits for a disk sync.
    pub(super) const fn new(nodes: usize, is_durable: bool) -> Self {
        Self {
            nodes,
            is_durable,
            lossy_node: None,
            unclean_nodes: SortedSet::new(),
            is_replacing_log: false,
            was_disk_wiped: false,
            lost_voter: None,
            damaged_metadata: SortedSet::new(),
            damaged_indexes: SortedSet::new(),
            unregistered_disk: None,
        }
    }

    /// Returns `kind`, or a plain kill if a power loss of `node` could lose acknowledged records: another node
    /// may already have lost data, or the cluster has neither durable acks nor at least three nodes.
    pub(super) fn limit_crash_kind(&self, node: i32, kind: CrashKind) -> CrashKind {
        let is_only_loss = self.lossy_node.is_none_or(|lossy_node| lossy_node == node);
        let may_lose_power = is_only_loss && (self.is_durable || self.nodes >= 3);
        if may_lose_power { kind } else { CrashKind::Kill }
    }

    /// Returns the most severe kind of crash that all nodes can suffer at once without losing acknowledged
    /// records: a power loss if acks are durable and no node may have lost data, and otherwise a kill.
    pub(super) fn crash_kind_for_all(&self) -> CrashKind {
        if self.is_durable && self.lossy_node.is_none() { CrashKind::PowerLoss } else { CrashKind::Kill }
    }

    /// Whether `node` can crash without risking acknowledged records. While a replacement disk is not yet
    /// registered in the metadata, only the node with that disk can.
    pub(super) fn can_crash(&self, node: i32) -> bool {
        self.unregistered_disk.is_none_or(|unregistered| unregistered == node)
    }

    /// Whether the disk of `node` can fail temporarily, which takes its logs offline. That is allowed unless
    /// another node may have lost data and has not caught up yet, or `node` is replacing a lost log.
    pub(super) fn can_fail_disk(&self, node: i32) -> bool {
        !self.is_replacing_log && self.lossy_node.is_none_or(|lossy_node| lossy_node == node)
    }

    /// Records a temporary failure of the disk of `node`.
    pub(super) const fn record_disk_failure(&mut self, node: i32) {
        self.lossy_node = Some(node);
    }

    /// Records that files of a log were removed or changed while `node` was down.
    pub(super) const fn record_log_loss(&mut self, node: i32) {
        self.lossy_node = Some(node);
        self.is_replacing_log = true;
    }

    /// Records that index files of the replica of `key` on `node` were damaged.
    pub(super) fn record_index_damage(&mut self, node: i32, key: PartitionKey) {
        self.damaged_indexes.insert((node, key));
    }

    /// Whether index files of the replica of `key` on `node` were damaged in this run.
    pub(super) fn was_index_damaged(&self, node: i32, key: PartitionKey) -> bool {
        self.damaged_indexes.contains(&(node, key))
    }

    /// Whether a node can lose its disk without risking acknowledged records: the cluster has at least three
    /// nodes, no node has lost its vote, and all nodes have caught up after their power losses and disk
    /// failures.
    pub(super) fn can_lose_disk(&self) -> bool {
        self.nodes >= 3 && self.lost_voter.is_none() && !self.is_used()
    }

    /// Whether `node`, which has already lost its vote, can lose its disk. It need not have caught up, but all
    /// other nodes must have.
    pub(super) fn can_lose_disk_again(&self, node: i32) -> bool {
        self.lost_voter == Some(node) && self.can_fail_disk(node) && self.unclean_nodes.is_empty()
    }

    /// Records a crash of `node`. A power loss restricts further faults until the node has caught up, whereas a
    /// kill has no effect.
    pub(super) fn record_crash(&mut self, node: i32, kind: CrashKind) {
        match kind {
            CrashKind::PowerLoss if self.is_durable => {
                self.unclean_nodes.insert(node);
            }
            CrashKind::PowerLoss => self.lossy_node = Some(node),
            CrashKind::Kill => {}
        }
    }

    /// Records that the disk of `node` was replaced with an empty one.
    pub(super) fn record_disk_loss(&mut self, node: i32) {
        self.was_disk_wiped = true;
        self.lost_voter = Some(node);
        self.lossy_node = Some(node);
        self.unregistered_disk = Some(node);
    }

    /// Records that the metadata log, snapshot or vote of `node` was damaged. Its partitions are intact.
    pub(super) fn record_metadata_damage(&mut self, node: i32) {
        self.lost_voter = Some(node);
        self.damaged_metadata.insert(node);
    }

    /// Whether the metadata of `node` were damaged in this run.
    pub(super) fn was_metadata_damaged(&self, node: i32) -> bool {
        self.damaged_metadata.contains(&node)
    }

    /// Whether a node has lost its vote and has not regained it.
    pub(super) const fn has_lost_voter(&self) -> bool {
        self.lost_voter.is_some()
    }

    /// Records that all nodes are voters again.
    pub(super) const fn record_voters_restored(&mut self) {
        self.lost_voter = None;
    }

    /// Whether any node has lost its disk in this run.
    pub(super) const fn has_lost_disk(&self) -> bool {
        self.was_disk_wiped
    }

    /// Returns the node whose replacement disk is not yet registered in the metadata.
    pub(super) const fn unregistered_disk(&self) -> Option<i32> {
        self.unregistered_disk
    }

    /// Records that the replacement disk is now registered in the metadata.
    pub(super) const fn record_disk_registered(&mut self) {
        self.unregistered_disk = None;
    }

    /// Whether any node has not yet caught up after a power loss, a disk failure or a disk replacement.
    pub(super) fn is_used(&self) -> bool {
        self.lossy_node.is_some() || !self.unclean_nodes.is_empty()
    }

    /// Records that `node` is in sync in all its partitions. Returns whether it was still recovering from a
    /// power loss or disk fault, and so restricted further faults until now.
    pub(super) fn record_caught_up(&mut self, node: i32) -> bool {
        let was_lossy = self.lossy_node == Some(node);
        if was_lossy {
            self.lossy_node = None;
            self.is_replacing_log = false;
        }
        self.unclean_nodes.remove(&node) || was_lossy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_replica_at_a_time_can_lose_records() {
        let mut budget = FaultBudget::new(3, false);
        assert_eq!(budget.limit_crash_kind(1, CrashKind::PowerLoss), CrashKind::PowerLoss);
        budget.record_crash(1, CrashKind::PowerLoss);
        assert_eq!(
            budget.limit_crash_kind(1, CrashKind::PowerLoss),
            CrashKind::PowerLoss,
            "the same node can lose power again"
        );
        assert_eq!(
            (budget.limit_crash_kind(2, CrashKind::PowerLoss), budget.crash_kind_for_all()),
            (CrashKind::Kill, CrashKind::Kill)
        );
        assert!(!budget.can_lose_disk());
        assert!(!budget.record_caught_up(2) && budget.is_used());
        assert!(budget.record_caught_up(1) && !budget.is_used());
        assert_eq!(budget.limit_crash_kind(2, CrashKind::PowerLoss), CrashKind::PowerLoss);
        assert_eq!(
            FaultBudget::new(2, false).limit_crash_kind(1, CrashKind::PowerLoss),
            CrashKind::Kill,
            "two nodes give a weaker guarantee"
        );
    }

    #[test]
    fn a_disk_failure_uses_the_budget_until_its_node_has_caught_up() {
        let mut budget = FaultBudget::new(3, false);
        assert!(budget.can_fail_disk(1));
        budget.record_disk_failure(1);
        assert!(budget.can_fail_disk(1) && !budget.can_fail_disk(2));
        assert_eq!(
            (
                budget.limit_crash_kind(1, CrashKind::PowerLoss),
                budget.limit_crash_kind(2, CrashKind::PowerLoss)
            ),
            (CrashKind::PowerLoss, CrashKind::Kill)
        );
        assert!(budget.record_caught_up(1) && budget.can_fail_disk(2));
    }

    #[test]
    fn with_durable_acks_all_nodes_can_lose_power_unless_a_disk_is_lost() {
        let mut budget = FaultBudget::new(3, true);
        assert_eq!(budget.crash_kind_for_all(), CrashKind::PowerLoss);
        for node in 1..=3 {
            assert_eq!(budget.limit_crash_kind(node, CrashKind::PowerLoss), CrashKind::PowerLoss);
            budget.record_crash(node, CrashKind::PowerLoss);
        }
        // The nodes that register first are excluded and the last one leads, so the last one must still have
        // its records.
        assert!(budget.record_caught_up(1) && budget.record_caught_up(2) && !budget.can_lose_disk());
        assert!(budget.record_caught_up(3) && budget.can_lose_disk());
        budget.record_disk_loss(3);
        assert!(
            budget.can_crash(3) && !budget.can_crash(1),
            "3 may be the last replica that the controller relies on"
        );
        budget.record_disk_registered();
        assert!(budget.can_crash(1));
        assert_eq!(
            (budget.limit_crash_kind(1, CrashKind::PowerLoss), budget.crash_kind_for_all()),
            (CrashKind::Kill, CrashKind::Kill)
        );
        assert!(budget.record_caught_up(3) && !budget.can_lose_disk(), "3 has no vote");
        assert!(budget.can_lose_disk_again(3) && !budget.can_lose_disk_again(1));
        assert_eq!(budget.crash_kind_for_all(), CrashKind::PowerLoss);
        budget.record_voters_restored();
        assert!(budget.can_lose_disk());
    }
}

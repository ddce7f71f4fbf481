//! The fault budget: which combinations of faults cannot lose acknowledged records, according to KIP-966.
//!
//! Only one replica at a time, which is `min.insync.replicas` - 1, may lose records. That happens through an
//! empty disk, or through a power loss when acks do not wait for the disk. Only one disk may be lost in a run,
//! because it belonged to a voter.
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

use crate::whole::machine::End;
use highwater_core::sorted::SortedSet;

/// Limits fault injection so that no acknowledged record can be lost. Tracks the nodes that have suffered a
/// loss and have not yet caught up in all their partitions.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    nodes: usize,
    is_durable: bool,
    /// The one node that may have lost unflushed records or its entire disk.
    lossy: Option<i32>,
    /// The nodes that lost power with durable acks, and so lost no acknowledged records.
    unclean: SortedSet<i32>,
    /// Whether a disk was replaced in this run. A machine with an empty disk is no longer a voter, so a run
    /// allows only one replacement.
    is_wiped: bool,
    /// The node whose replacement disk is not yet registered in the metadata.
    unheard_disk: Option<i32>,
}

impl Budget {
    /// Creates an unused budget. `is_durable` says whether acks wait for a disk sync.
    pub(super) const fn new(nodes: usize, is_durable: bool) -> Self {
        Self {
            nodes,
            is_durable,
            lossy: None,
            unclean: SortedSet::new(),
            is_wiped: false,
            unheard_disk: None,
        }
    }

    /// Returns `kind`, or a plain kill if a power loss of `node` would exceed the budget.
    pub(super) fn bound(&self, node: i32, how: End) -> End {
        let is_first = self.lossy.is_none_or(|lossy| lossy == node);
        let may_lose_power = is_first && (self.is_durable || self.nodes >= 3);
        if may_lose_power { how } else { End::Kill }
    }

    /// Returns the most severe kind of crash that all nodes can suffer simultaneously within the budget.
    pub(super) fn bound_all(&self) -> End {
        if self.is_durable && self.lossy.is_none() { End::PowerCut } else { End::Kill }
    }

    /// Whether `node` can crash. While a replacement disk is unregistered, only its own node can.
    pub(super) fn may_die(&self, node: i32) -> bool {
        self.unheard_disk.is_none_or(|unheard| unheard == node)
    }

    /// Whether the disk of `node` can fail temporarily, which takes its logs offline.
    pub(super) fn may_fail_disk(&self, node: i32) -> bool {
        self.lossy.is_none_or(|lossy| lossy == node)
    }

    /// Records a temporary failure of the disk of `node`.
    pub(super) const fn failed_disk(&mut self, node: i32) {
        self.lossy = Some(node);
    }

    /// Whether the budget allows any node to lose its disk.
    pub(super) fn may_lose_disk(&self) -> bool {
        self.nodes >= 3 && !self.is_wiped && self.lossy.is_none() && self.unclean.is_empty()
    }

    /// Records a crash of `node`. Only a power loss uses the budget.
    pub(super) fn ended(&mut self, node: i32, how: End) {
        match how {
            End::PowerCut if self.is_durable => {
                self.unclean.insert(node);
            }
            End::PowerCut => self.lossy = Some(node),
            End::Kill => {}
        }
    }

    /// Records that the disk of `node` was replaced with an empty one.
    pub(super) fn lost_disk(&mut self, node: i32) {
        self.is_wiped = true;
        self.lossy = Some(node);
        self.unheard_disk = Some(node);
    }

    /// Whether any node has lost its disk in this run.
    pub(super) const fn has_lost_disk(&self) -> bool {
        self.is_wiped
    }

    /// Returns the node whose replacement disk is not yet registered in the metadata.
    pub(super) const fn unheard_disk(&self) -> Option<i32> {
        self.unheard_disk
    }

    /// Records that the replacement disk is now registered in the metadata.
    pub(super) const fn heard_of_disk(&mut self) {
        self.unheard_disk = None;
    }

    /// Whether any node has suffered a loss from which it has not yet recovered.
    pub(super) fn is_used(&self) -> bool {
        self.lossy.is_some() || !self.unclean.is_empty()
    }

    /// Records that `node` is in sync in all its partitions. Returns whether that releases part of the budget.
    pub(super) fn caught_up(&mut self, node: i32) -> bool {
        let was_lossy = self.lossy == Some(node);
        if was_lossy {
            self.lossy = None;
        }
        self.unclean.remove(&node) || was_lossy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_replica_at_a_time_loses_records() {
        let mut budget = Budget::new(3, false);
        assert_eq!(budget.bound(1, End::PowerCut), End::PowerCut);
        budget.ended(1, End::PowerCut);
        assert_eq!(budget.bound(1, End::PowerCut), End::PowerCut, "the same node can lose power again");
        assert_eq!((budget.bound(2, End::PowerCut), budget.bound_all()), (End::Kill, End::Kill));
        assert!(!budget.may_lose_disk());
        assert!(!budget.caught_up(2) && budget.is_used());
        assert!(budget.caught_up(1) && !budget.is_used());
        assert_eq!(budget.bound(2, End::PowerCut), End::PowerCut);
        assert_eq!(Budget::new(2, false).bound(1, End::PowerCut), End::Kill, "two nodes give a weaker guarantee");
    }

    #[test]
    fn a_disk_that_fails_is_a_loss_until_its_node_has_caught_up() {
        let mut budget = Budget::new(3, false);
        assert!(budget.may_fail_disk(1));
        budget.failed_disk(1);
        assert!(budget.may_fail_disk(1) && !budget.may_fail_disk(2));
        assert_eq!(
            (budget.bound(1, End::PowerCut), budget.bound(2, End::PowerCut)),
            (End::PowerCut, End::Kill)
        );
        assert!(budget.caught_up(1) && budget.may_fail_disk(2));
    }

    #[test]
    fn all_lose_power_where_acks_wait_for_the_disk_but_not_beside_a_lost_disk() {
        let mut budget = Budget::new(3, true);
        assert_eq!(budget.bound_all(), End::PowerCut);
        for node in 1..=3 {
            assert_eq!(budget.bound(node, End::PowerCut), End::PowerCut);
            budget.ended(node, End::PowerCut);
        }
        // The nodes that register first are excluded and the last one leads, so the last one must still have
        // its records.
        assert!(budget.caught_up(1) && budget.caught_up(2) && !budget.may_lose_disk());
        assert!(budget.caught_up(3) && budget.may_lose_disk());
        budget.lost_disk(3);
        assert!(
            budget.may_die(3) && !budget.may_die(1),
            "3 may be the last replica that the controller relies on"
        );
        budget.heard_of_disk();
        assert!(budget.may_die(1));
        assert_eq!((budget.bound(1, End::PowerCut), budget.bound_all()), (End::Kill, End::Kill));
        assert!(budget.caught_up(3) && !budget.may_lose_disk(), "only one disk per run");
        assert_eq!(budget.bound_all(), End::PowerCut);
    }
}

//! Chooses the copy of the metadata from which `recover-quorum` starts, and finds the nodes that forbid a recovery.
//!
//! Every node has a copy, so a broker may know more than the surviving voter. Raft's order, by last epoch and then by
//! length, identifies the newest copy within one history. Controllers that were wiped or rolled back start another
//! history with higher epochs, so a copy supersedes another only if it also has that copy's committed records.

use super::lineage::{Containment, Lineage};
use super::superseding::{are_rivals, has_recovery_between};
use crate::guard;
use crate::ids::{BrokerId, Offset};
use crate::sorted::SortedMap;
use crate::transport::PeerAddress;
use serde::{Deserialize, Serialize};

/// Describes one node's copy of the metadata. It is sent between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataSummary {
    pub lineage: Lineage,
    /// The end of the records that the node has seen committed. It does not exceed the end of `lineage`.
    pub committed: Offset,
    pub is_damaged: bool,
    /// Whether the copy lists its own node as a registered broker.
    pub is_broker: bool,
    pub voters: Vec<BrokerId>,
    /// The voters and brokers, each with its peer address if the copy has one.
    pub nodes: Vec<(BrokerId, Option<PeerAddress>)>,
}

/// The result of querying another node for its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataProbe {
    Summary(MetadataSummary),
    Unknown(UnknownCause),
}

/// The reason why a node's metadata are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCause {
    /// No node of this cluster listens at the address.
    Stopped,
    /// The node has no known address, or its host does not respond.
    Unreachable,
    /// The program at the address does not identify itself, like a node that requires TLS or is suspended.
    Unidentified,
    /// The node runs but sends no metadata, like one of an older release.
    NotServed,
}

/// How a node's metadata relate to the copy from which a recovery starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyStatus {
    /// The recovery retains all that the node has seen committed, unless an earlier recovery has discarded it.
    Covered {
        end: Offset,
    },
    /// The node has another history, which the recovery discards.
    Diverged {
        end: Offset,
    },
    Unknown(UnknownCause),
}

/// The reason why a node forbids a recovery unless the operator forces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryObstacle {
    /// The node may vote in a quorum that still works.
    RunningVoter,
    /// The node has another history, and only the operator knows which one is right.
    Diverged,
    /// The node runs and may have newer metadata, but it cannot be queried.
    Unreadable,
}

/// The copy of the metadata from which a recovery starts.
#[derive(Clone, Copy, Debug)]
pub struct RecoverySource<'a> {
    /// The node that has the copy.
    pub node: BrokerId,
    pub summary: &'a MetadataSummary,
}

impl MetadataSummary {
    pub fn end(&self) -> Offset {
        self.lineage.tip().end
    }

    /// Whether `other` belongs to a quorum that a recovery in this copy's history has replaced.
    fn is_recovered_since(&self, other: &Self) -> bool {
        let epoch = self.lineage.tip().epoch;
        let other_epoch = other.lineage.tip().epoch;
        has_recovery_between(other_epoch, epoch) && !are_rivals(other_epoch, epoch)
    }

    /// Whether this copy is at least as recent as `other`, and of the same history.
    fn covers(&self, other: &Self) -> bool {
        let tip = self.lineage.tip();
        let other_tip = other.lineage.tip();
        let is_as_recent = (tip.epoch, tip.end) >= (other_tip.epoch, other_tip.end);
        let lacks_committed =
            self.lineage.find(other.lineage.point_at(other.committed)) == Containment::Missing;
        let has_forked = lacks_committed
            || self.lineage.has_reused_epoch(other_tip)
            || are_rivals(tip.epoch, other_tip.epoch);
        self.is_recovered_since(other) || (is_as_recent && !has_forked)
    }
}

impl<'a> RecoverySource<'a> {
    /// Returns the newest copy that continues this one.
    #[must_use]
    pub fn or_newer(self, probes: &'a SortedMap<BrokerId, MetadataProbe>) -> Self {
        let mut candidates = Vec::new();
        for (node, probe) in probes.iter() {
            if let MetadataProbe::Summary(summary) = probe {
                candidates.push(Self { node: *node, summary });
            }
        }
        // A rolled-back voter can continue a stale copy too, so the copies of the brokers take precedence.
        candidates.sort_by_key(Self::is_voter);
        candidates.into_iter().fold(self, |newest, candidate| {
            if guard!(RecoverySourceNewest, !candidate.supersedes(newest.summary)) {
                newest
            } else {
                candidate
            }
        })
    }

    fn is_voter(&self) -> bool {
        self.summary.voters.contains(&self.node)
    }

    fn supersedes(&self, other: &MetadataSummary) -> bool {
        // A node may not remember that its last records were committed, so a voter that lacks them is suspect.
        let may_be_rolled_back =
            self.is_voter() && self.summary.lineage.find(other.lineage.tip()) == Containment::Missing;
        self.summary.covers(other) && !other.covers(self.summary) && !may_be_rolled_back
    }

    /// Compares the node that has returned `probe` with this source.
    pub fn status_of(&self, probe: &MetadataProbe) -> CopyStatus {
        match probe {
            MetadataProbe::Summary(other) if self.summary.covers(other) => {
                CopyStatus::Covered { end: other.end() }
            }
            MetadataProbe::Summary(other) => CopyStatus::Diverged { end: other.end() },
            MetadataProbe::Unknown(cause) => CopyStatus::Unknown(*cause),
        }
    }

    /// Returns the reason why `node`, which has returned `probe`, forbids a recovery from this source.
    pub fn obstacle(&self, node: BrokerId, probe: &MetadataProbe) -> Option<RecoveryObstacle> {
        let is_listed_voter = self.summary.voters.contains(&node);
        let other = match probe {
            MetadataProbe::Unknown(UnknownCause::Stopped | UnknownCause::Unreachable) => return None,
            MetadataProbe::Unknown(_) if is_listed_voter => return Some(RecoveryObstacle::RunningVoter),
            MetadataProbe::Unknown(_) => return Some(RecoveryObstacle::Unreadable),
            MetadataProbe::Summary(other) => other,
        };
        if other.end() == Offset::ZERO
            || self.summary.is_recovered_since(other)
            || self.is_reset_controller(other)
        {
            None
        } else if is_listed_voter || other.voters.contains(&node) {
            Some(RecoveryObstacle::RunningVoter)
        } else {
            (!self.summary.covers(other)).then_some(RecoveryObstacle::Diverged)
        }
    }

    /// Whether `other` is the copy of a dedicated controller that was wiped or rolled back. Only voters can start another
    /// history, so the intact copy of a broker is the original. Any broker that follows that controller is an obstacle
    /// of its own.
    fn is_reset_controller(&self, other: &MetadataSummary) -> bool {
        let is_original = !self.is_voter() && !self.summary.is_damaged;
        let has_forked = !self.summary.covers(other) && !other.covers(self.summary);
        let is_rival = are_rivals(self.summary.lineage.tip().epoch, other.lineage.tip().epoch);
        is_original && has_forked && !is_rival && !other.is_broker
    }
}

#[cfg(test)]
mod tests {
    use super::RecoveryObstacle::{Diverged, RunningVoter, Unreadable};
    use super::*;
    use crate::ids::LeaderEpoch;
    use crate::quorum::{ControlRecord, LogBatch, control_batch, recovery_epoch};
    use crate::time::Timestamp;

    /// The only voter, a dedicated controller. All other nodes are brokers.
    const CONTROLLER: i32 = 1;

    /// Returns the committed copy of `node`. Each term has an epoch, the time of its election, and a length.
    fn copy(node: i32, terms: &[(i32, i64, usize)]) -> (i32, MetadataSummary) {
        let mut lineage = Lineage::default();
        for &(epoch, elected_at, length) in terms {
            let batch = control_batch(&[ControlRecord::SnapshotFooter], Timestamp(elected_at));
            for _ in 0..length {
                lineage.observe(&LogBatch::stamped(&batch, lineage.tip().end, LeaderEpoch(epoch)).header);
            }
        }
        let committed = lineage.tip().end;
        let voters = vec![BrokerId(CONTROLLER)];
        (
            node,
            MetadataSummary {
                lineage,
                committed,
                voters,
                is_broker: node != CONTROLLER,
                ..Default::default()
            },
        )
    }

    /// Returns the source and the obstacles of a recovery on the node of `local`.
    fn decide<const N: usize>(
        local: (i32, MetadataSummary),
        others: [(i32, MetadataSummary); N],
    ) -> (i32, Vec<RecoveryObstacle>) {
        let probes: SortedMap<_, _> = others
            .into_iter()
            .map(|(node, summary)| (BrokerId(node), MetadataProbe::Summary(summary)))
            .collect();
        let source = RecoverySource { node: BrokerId(local.0), summary: &local.1 }.or_newer(&probes);
        (source.node.0, probes.iter().filter_map(|(node, probe)| source.obstacle(*node, probe)).collect())
    }

    #[test]
    fn the_newest_copy_wins_and_the_local_one_wins_a_tie() {
        let others = || [copy(3, &[(1, 10, 7)]), copy(4, &[(1, 10, 9)]), copy(5, &[(1, 10, 8)])];
        assert_eq!(decide(copy(2, &[(1, 10, 5)]), others()), (4, vec![]));
        assert_eq!(decide(copy(2, &[]), others()), (4, vec![]));
        assert_eq!(decide(copy(2, &[(1, 10, 9)]), others()), (2, vec![]));
    }

    #[test]
    fn a_later_epoch_replaces_a_longer_tail_only_if_that_tail_is_uncommitted() {
        let later = || [copy(3, &[(1, 10, 5), (2, 20, 1)])];
        let mut local = copy(2, &[(1, 10, 9)]);
        assert_eq!(decide(local.clone(), later()), (2, vec![Diverged]));
        local.1.committed = Offset(5);
        assert_eq!(decide(local, later()), (3, vec![]));
    }

    #[test]
    fn a_reset_controller_is_ignored_by_brokers_but_cannot_override_them() {
        let broker = || copy(2, &[(1, 10, 9)]);
        for terms in [&[(1, 50, 2)][..], &[(1, 50, 2), (2, 60, 30)], &[(1, 10, 5), (2, 60, 30)]] {
            assert_eq!(decide(broker(), [copy(CONTROLLER, terms)]), (2, vec![]));
            assert_eq!(decide(copy(3, &[(1, 10, 4)]), [copy(CONTROLLER, terms), broker()]), (2, vec![]));
            assert_eq!(decide(copy(CONTROLLER, terms), [broker()]), (CONTROLLER, vec![Diverged]));
        }
    }

    #[test]
    fn a_running_voter_of_the_same_history_is_an_obstacle() {
        for length in [3, 9, 12] {
            assert_eq!(
                decide(copy(2, &[(1, 10, 9)]), [copy(CONTROLLER, &[(1, 10, length)])]).1,
                [RunningVoter]
            );
        }
    }

    #[test]
    fn a_voter_never_replaces_records_that_may_have_been_committed() {
        let mut local = copy(2, &[(1, 10, 9)]);
        local.1.committed = Offset::ZERO;
        assert_eq!(decide(local, [copy(CONTROLLER, &[(1, 10, 5), (2, 60, 30)])]), (2, vec![RunningVoter]));
    }

    #[test]
    fn a_recovery_supersedes_the_lost_quorum_but_not_its_rival() {
        let recovered =
            |node| copy(node, &[(recovery_epoch(LeaderEpoch(1), BrokerId(node)).unwrap().0, 70, 3)]);
        assert_eq!(decide(copy(2, &[(1, 10, 9)]), [recovered(3)]), (3, vec![]));
        assert_eq!(decide(recovered(3), [copy(CONTROLLER, &[(1, 10, 9)])]), (3, vec![]));
        assert_eq!(decide(recovered(3), [recovered(4)]), (3, vec![Diverged]));
    }

    #[test]
    fn a_node_without_a_summary_is_an_obstacle_only_while_it_runs() {
        let (node, summary) = copy(2, &[(1, 10, 9)]);
        let source = RecoverySource { node: BrokerId(node), summary: &summary };
        let obstacles =
            |cause| [CONTROLLER, 3].map(|id| source.obstacle(BrokerId(id), &MetadataProbe::Unknown(cause)));
        assert_eq!(obstacles(UnknownCause::Stopped), [None, None]);
        assert_eq!(obstacles(UnknownCause::Unidentified), [Some(RunningVoter), Some(Unreadable)]);
    }
}

//! Keeps a replica from following a leader that lacks records which the replica has seen committed.
//!
//! Each fetch carries a [`FetchHistory`] as the payload of its frame, which older releases ignore. The leader
//! compares it with its own [`Lineage`], and replies [`FetchOutcome::HistoryMissing`] if it lacks the records.
//! The replica then has no leader, changes nothing, and keeps probing. The conflict ends when a leader has the
//! records, or when an operator has recovered the quorum ([`super::superseding`]).
//!
//! Only the leader of the request's epoch compares, because Raft guarantees that it has every committed record.
//! Any other replica may simply lag.
//!
//! A node with records does not join a recovered quorum either if its committed terms contradict the survivor's
//! (`Lineage::is_fork_of_recovered`).

use super::Quorum;
use super::exchange::{QuorumEffect, QuorumEvent};
use super::lineage::{Containment, HistoryPoint, Lineage};
use super::message::{FetchOutcome, FetchReply, FetchRequest};
use super::superseding::has_recovery_between;
use super::voters::{ReplicaKey, VoterSet};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Offset};
use crate::machine::Outbox;
use crate::time::{Instant, Now};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How long a leader reports a conflict after the last fetch that showed it. The other replica probes more often.
const CONFLICT_REPORT_TIME: Duration = Duration::from_secs(30);

/// The history of the replica that sends a fetch. Later releases may append fields.
#[derive(Debug, Serialize, Deserialize)]
struct FetchHistory {
    committed: HistoryPoint,
    /// The records below the fetch offset, including uncommitted ones.
    fetched: HistoryPoint,
}

/// The leader of one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EpochLeader {
    leader: ReplicaKey,
    epoch: LeaderEpoch,
}

/// Describes a leader that a replica refuses to follow, because the leader's log lacks the replica's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryConflict {
    pub leader: BrokerId,
    pub epoch: LeaderEpoch,
    /// The exclusive end of the records that the replica has seen committed.
    pub committed: Offset,
}

impl HistoryConflict {
    /// Describes the operator's choices. `node` names the node that has the metadata which the controllers lack.
    pub fn remedy(node: &str) -> String {
        format!(
            "Start the controllers on their current disks, or stop them and {node}, and run `highwater cluster \
             recover-quorum --data-dir DIR` on {node}. Do not remove its metadata: outdated controllers can truncate \
             its records. If {node} has itself followed outdated controllers, see \"A node from a forked history\" \
             instead. Both procedures are in docs/lost-metadata.md."
        )
    }

    /// Describes the conflict for an operator, without the remedy.
    pub fn problem(&self) -> String {
        format!(
            "controller {} lacks metadata that this node has seen committed (up to offset {}), so the controllers \
             were wiped or rolled back. This node does not follow them, and keeps its metadata and records",
            self.leader, self.committed
        )
    }
}

impl fmt::Display for HistoryConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.problem(), Self::remedy("this node"))
    }
}

/// Evidence that another node has seen records committed which the local log lacks.
///
/// The node stores it for `recover-quorum`, which cannot query a stopped node, and cannot compare the offsets of two
/// histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedFork {
    /// The replica that has the other history.
    pub replica: ReplicaKey,
    /// The end of the local log at the time of the observation.
    local_tip: HistoryPoint,
}

impl ObservedFork {
    /// Whether the other history may still exist, according to the local metadata: the epoch of their last record,
    /// their voters, and the epoch of the other node's broker registration.
    pub fn is_unresolved(
        &self,
        last_epoch: LeaderEpoch,
        voters: &VoterSet,
        broker_epoch: Option<BrokerEpoch>,
    ) -> bool {
        // A broker registers only with a controller that has its history.
        let has_registered = broker_epoch.is_some_and(|epoch| epoch.0 > self.local_tip.end.0);
        let is_replacement = |voter: ReplicaKey| {
            voter.id == self.replica.id && voter != self.replica && voter.directory_id != DirectoryId::UNKNOWN
        };
        !has_registered
            && !voters.keys().any(is_replacement)
            && !has_recovery_between(self.local_tip.epoch, last_epoch)
    }
}

impl Quorum {
    /// Records that an earlier process has seen the local log committed below `end`.
    pub fn restore_committed_offset(&mut self, end: Offset) {
        self.previously_committed = self.previously_committed.max(end.min(self.log.end));
    }

    /// Records that an earlier process has seen `point` committed. Ignores a point that the local log lacks,
    /// because the log was then replaced or has lost its unflushed end.
    pub fn restore_committed_point(&mut self, point: HistoryPoint) {
        if point.end <= self.log.end && self.log.lineage.point_at(point.end) == point {
            self.restore_committed_offset(point.end);
        }
    }

    /// Records that an earlier process has refused a leader while `point` was its committed point.
    pub const fn restore_refused_point(&mut self, point: HistoryPoint) {
        self.refused_point = Some(point);
    }

    /// Returns the committed point at which this replica last refused a leader.
    pub const fn refused_point(&self) -> Option<HistoryPoint> {
        self.refused_point
    }

    /// Identifies the records that this replica has seen committed, in this process or an earlier one.
    pub fn committed_point(&self) -> HistoryPoint {
        self.log.lineage.point_at(self.high_watermark.max(self.previously_committed))
    }

    /// Returns the lineage of the records below `end`, for a snapshot that ends there.
    pub fn lineage_at(&self, end: Offset) -> Lineage {
        self.log.lineage.prefix(end)
    }

    /// Returns the reason why this replica follows no leader, if the last leader lacked its history.
    pub const fn history_conflict(&self) -> Option<HistoryConflict> {
        self.history_conflict
    }

    /// Returns a node that has recently shown this replica, as its leader, a history that the local log lacks.
    pub fn node_with_missing_history(&self, now: Instant) -> Option<BrokerId> {
        let (node, fetched_at) = self.last_unserved_history?;
        (now.since(fetched_at) < CONFLICT_REPORT_TIME).then_some(node)
    }

    /// Returns the leader of the current epoch once it has accepted this replica's history. A node registers
    /// only with this leader, and forwards requests only to it.
    pub fn verified_leader(&self) -> Option<ReplicaKey> {
        let leader = self.leader()?;
        let is_verified = self.verified == Some(EpochLeader { leader, epoch: self.epoch() });
        (is_verified || leader == self.local_key).then_some(leader)
    }

    pub(super) fn send_fetch(&mut self, to: BrokerId, request: FetchRequest, out: &mut Outbox<QuorumEffect>) {
        let history = FetchHistory {
            committed: self.committed_point(),
            fetched: self.log.lineage.point_at(request.offset),
        };
        let payload = postcard::to_vec(&history).expect("postcard can encode every history").into();
        self.send_or_defer(QuorumEffect::SendFetch { to, request, payload }, out);
    }

    /// Whether this leader may serve the replica whose fetch has this `payload`.
    pub(super) fn can_serve_history(&self, payload: &[u8]) -> bool {
        // Older releases send no history.
        let Ok((history, _)) = postcard::take_from_bytes::<FetchHistory>(payload) else { return true };
        if has_recovery_between(history.fetched.epoch, self.log.last_epoch()) {
            return true;
        }
        let lineage = &self.log.lineage;
        let may_have_committed = lineage.find(history.committed) != Containment::Missing;
        // With a reused epoch, the fetch position could match although the records before it differ.
        guard!(QuorumHistoryContinued, may_have_committed && !lineage.has_reused_epoch(history.fetched))
    }

    /// Whether the fetch with this `payload` proves to a follower that the sender has another history. A follower may
    /// lag, but its committed records include all that earlier epochs have committed.
    pub(super) fn is_fetch_from_fork(&self, payload: &[u8]) -> bool {
        let Ok((history, _)) = postcard::take_from_bytes::<FetchHistory>(payload) else { return false };
        let is_comparable = history.committed.epoch < self.committed_point().epoch
            || self.log.lineage.has_reused_epoch(history.committed);
        self.verified_leader().is_some() && is_comparable && !self.can_serve_history(payload)
    }

    /// Reports once that `replica` has seen records committed which the local log lacks.
    ///
    /// A replica that has committed nothing since it refused a leader reports nothing. The other history is then the one
    /// that it has refused, and evidence on both sides would leave no node from which to recover the quorum. If the
    /// replica led before it refused, both sides do store evidence, and a recovery needs `--force`.
    pub(super) fn observe_fork(&mut self, replica: ReplicaKey, out: &mut Outbox<QuorumEffect>) {
        let has_refused_other_history = self.refused_point == Some(self.committed_point());
        if !has_refused_other_history && self.forked_replicas.insert(replica) {
            let fork = ObservedFork { replica, local_tip: self.log.lineage.tip() };
            out.push(QuorumEffect::Log(QuorumEvent::ForkObserved(fork)));
        }
    }

    /// Records whether the leader of the current epoch has accepted this replica's history, and abandons the
    /// leader if it has not. The reply to a probe counts, too, because a replica with a conflict only probes.
    pub(super) fn record_history_verdict(
        &mut self,
        now: Now,
        from: ReplicaKey,
        reply: &FetchReply,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let Some(leader) = reply.leader.filter(|leader| leader.id == from.id) else { return };
        let has_other_leader = self.leader().is_some_and(|known| known.id != from.id);
        if reply.epoch != self.epoch() || has_other_leader {
            return;
        }
        match reply.outcome {
            FetchOutcome::NotLeader => {}
            FetchOutcome::HistoryMissing => self.refuse_leader(now, from.id, out),
            FetchOutcome::Records { .. } | FetchOutcome::Diverging { .. } | FetchOutcome::Snapshot { .. } => {
                self.history_conflict = None;
                self.verified = Some(EpochLeader { leader, epoch: reply.epoch });
            }
        }
    }

    fn refuse_leader(&mut self, now: Now, leader: BrokerId, out: &mut Outbox<QuorumEffect>) {
        let conflict = HistoryConflict { leader, epoch: self.epoch(), committed: self.committed_point().end };
        self.verified = None;
        self.refused_point = Some(self.committed_point());
        if self.history_conflict.replace(conflict) != Some(conflict) {
            out.push(QuorumEffect::Log(QuorumEvent::HistoryRefused(conflict)));
        }
        if self.leader().is_some() {
            self.role = self.leaderless_role(now.mono, self.config.election_timeout);
        }
    }

    pub(super) fn is_refused(&self, leader: BrokerId, epoch: LeaderEpoch) -> bool {
        self.history_conflict.is_some_and(|conflict| conflict.leader == leader && conflict.epoch == epoch)
    }

    /// Requires a new verdict from `peer`, which has just connected, if it may have restarted. A voter that was
    /// rolled back can win the same epoch again.
    pub(super) fn expire_history_verdict(&mut self, peer: BrokerId) {
        let may_have_restarted = self.dead_peer == Some(peer) || self.leader().is_none();
        if may_have_restarted && self.verified.is_some_and(|verified| verified.leader.id == peer) {
            self.verified = None;
        }
    }
}

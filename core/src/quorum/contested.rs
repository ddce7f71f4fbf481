//! Keeps a recovery from superseding a quorum that was never lost, or that has returned.
//!
//! An operator orders a recovery ([`super::superseding`]) because the quorum is down. The order does not cover what that
//! quorum commits if it works nevertheless, as after an abandoned recovery or the recovery of a copied disk.
//!
//! | the replica that learns of the recovery | what it does |
//! | --- | --- |
//! | learns of it from an address that neither its settings nor its metadata name | ignores it, because the peer may run on a copied disk |
//! | has had no leader for a while, or none in this process | joins the recovered quorum |
//! | has just had a leader | defers the decision until one of the other rows applies |
//! | leads a majority, or still has a leader later on | refuses the recovery, and persists that |
//!
//! A leader also notifies the recovered node, which stops if it has only just started. Otherwise both quorums keep
//! running and report each other, until an operator chooses one.

use super::Quorum;
use super::exchange::{QuorumEffect, QuorumEvent};
use super::message::{FetchOutcome, FetchReply, QuorumMessage};
use super::moved_voters::AddressListing;
use super::superseding::{are_of_one_quorum, has_recovery_between};
use super::voters::ReplicaKey;
use crate::guard;
use crate::ids::{BrokerId, LeaderEpoch};
use crate::machine::Outbox;
use crate::time::{Instant, Now};
use std::time::Duration;

/// A recovered quorum that a peer has announced while this replica's own quorum may still work.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnnouncedRecovery {
    peer: BrokerId,
    epoch: LeaderEpoch,
    received_at: Instant,
}

/// A connected node that runs in another quorum of the same cluster. Neither quorum follows the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherQuorum {
    pub peer: BrokerId,
    pub kind: OtherQuorumKind,
}

/// How the other quorum relates to the local one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherQuorumKind {
    /// Both quorums were recovered from the same lost quorum.
    Rival,
    /// The other quorum was recovered from the local one, which still works.
    Recovered,
    /// The local quorum was recovered from the other one, which still works.
    Original,
    /// The other quorum was recovered from the local one, and its node has an address that the local node does not expect.
    Unlisted,
    /// The voters of the other quorum have the ids of the local voters, but addresses that the local node does not expect.
    Moved,
}

impl OtherQuorum {
    /// Describes what the peer does, as a predicate of which the peer is the subject.
    pub const fn problem(self) -> &'static str {
        match self.kind {
            OtherQuorumKind::Rival => "belongs to another recovery of the lost quorum, and is ignored",
            OtherQuorumKind::Recovered => {
                "belongs to a quorum that was recovered although this one still works, and is ignored"
            }
            OtherQuorumKind::Original => {
                "leads the quorum that a recovery was meant to replace, and does not join the recovered one"
            }
            OtherQuorumKind::Unlisted => {
                "belongs to a recovered quorum at an unknown address, and is ignored"
            }
            OtherQuorumKind::Moved => {
                "runs at an unknown address, and is ignored until a voter at a known address confirms its quorum"
            }
        }
    }

    pub const fn remedy(self) -> &'static str {
        match self.kind {
            OtherQuorumKind::Rival => {
                "To let it join, stop it, remove __cluster_metadata-0 from its data directory, and start it with \
                 --initial-controllers"
            }
            OtherQuorumKind::Recovered | OtherQuorumKind::Original => {
                "Clients can write to both quorums, so stop one of them now. See \"If the old quorum still works\" in \
                 docs/recovery.md"
            }
            OtherQuorumKind::Unlisted => {
                "If it runs on a copy of a disk, stop it. If it is the survivor of your recovery, restart the other nodes with \
                 its current address in --initial-controllers"
            }
            OtherQuorumKind::Moved => {
                "If it runs on a copy of a disk, stop it, and start the original voters. If the voters have moved, restart the \
                 node that reports this with their new addresses in --initial-controllers"
            }
        }
    }
}

impl Quorum {
    /// Records that an earlier process has refused the recovered quorum of `epoch`.
    pub const fn restore_refused_recovery(&mut self, epoch: LeaderEpoch) {
        self.refused_recovery = Some(epoch);
    }

    /// Returns the last node that has shown itself in another quorum, until it joins this one or its connection ends.
    pub const fn other_quorum(&self) -> Option<OtherQuorum> {
        self.other_quorum
    }

    /// Returns `true` if the message must be dropped because it comes from the other side of a contested recovery.
    pub(super) fn reject_if_contested(
        &mut self,
        now: Now,
        from: ReplicaKey,
        message: &QuorumMessage,
        out: &mut Outbox<QuorumEffect>,
    ) -> bool {
        let epoch = message.epoch();
        if are_of_one_quorum(epoch, self.log.last_epoch()) {
            self.forget_other_quorum(from.id);
        }
        if self.is_refusal_of_local_recovery(message) {
            self.report_other_quorum(OtherQuorum { peer: from.id, kind: OtherQuorumKind::Original }, out);
            if self.is_newcomer(now) {
                out.push(QuorumEffect::Log(QuorumEvent::RecoveryContested(from.id)));
            }
            return true;
        }
        if !has_recovery_between(self.epoch(), epoch) {
            return false;
        }
        let is_refused = self.has_refused_recovery(epoch);
        // Wiped or rolled-back controllers work, too, but a recovery from a node that has refused them repairs them.
        let is_contested = self.may_have_working_quorum(now) && !self.forked_replicas.contains(&from);
        let is_unlisted = self.address_listing(from.id) != AddressListing::Listed;
        if guard!(QuorumRecoveryUncontested, !is_refused && !is_contested && !is_unlisted) {
            self.other_quorum = None;
            return false;
        }
        let announced = AnnouncedRecovery { peer: from.id, epoch, received_at: now.mono };
        if is_refused || self.leads_majority(now) {
            self.refuse_recovery(now, announced, out);
        } else if is_unlisted {
            self.report_other_quorum(OtherQuorum { peer: from.id, kind: OtherQuorumKind::Unlisted }, out);
        } else {
            self.deferred_recovery.get_or_insert(announced);
        }
        true
    }

    /// Joins or refuses a deferred recovery, once it is clear whether the local quorum still works.
    pub(super) fn settle_deferred_recovery(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let Some(announced) = self.deferred_recovery else { return };
        // A leader that has lost its majority keeps replying for less than this time.
        let proof_delay = self.config.fetch_timeout * 2;
        let has_worked_since = now.mono.since(announced.received_at) > self.staleness(now.mono) + proof_delay;
        if has_worked_since {
            self.refuse_recovery(now, announced, out);
        } else if !self.may_have_working_quorum(now) {
            self.deferred_recovery = None;
            self.learn_leader(now, announced.epoch, None, out);
            // The peer names the new leader in its reply. A probe would miss a peer that is not one of the old voters.
            let request = self.build_fetch_request();
            self.send_fetch(announced.peer, request, out);
        }
    }

    pub(super) fn report_other_quorum(&mut self, other: OtherQuorum, out: &mut Outbox<QuorumEffect>) {
        if self.other_quorum.replace(other).is_none() {
            out.push(QuorumEffect::Log(QuorumEvent::OtherQuorum(other)));
        }
    }

    pub(super) fn forget_other_quorum(&mut self, peer: BrokerId) {
        self.other_quorum.take_if(|other| other.peer == peer);
    }

    /// Whether this replica has had a leader so recently that the voters may only be electing the next one.
    fn may_have_working_quorum(&self, now: Now) -> bool {
        self.has_known_leader && self.staleness(now.mono) < self.failover_time_max()
    }

    /// Returns the time within which working voters replace a failed leader.
    pub(super) fn failover_time_max(&self) -> Duration {
        self.config.fetch_timeout + self.config.election_timeout * 3
    }

    fn has_refused_recovery(&self, epoch: LeaderEpoch) -> bool {
        self.refused_recovery.is_some_and(|refused| are_of_one_quorum(refused, epoch))
    }

    fn leads_majority(&self, now: Now) -> bool {
        self.is_active() && self.staleness(now.mono) < self.config.fetch_timeout
    }

    fn refuse_recovery(&mut self, now: Now, announced: AnnouncedRecovery, out: &mut Outbox<QuorumEffect>) {
        let AnnouncedRecovery { peer, epoch, .. } = announced;
        self.deferred_recovery = None;
        if !self.has_refused_recovery(epoch) {
            self.refused_recovery = Some(epoch);
            out.push(QuorumEffect::Log(QuorumEvent::RecoveryRefused(epoch)));
        }
        self.report_other_quorum(OtherQuorum { peer, kind: OtherQuorumKind::Recovered }, out);
        if self.leads_majority(now) {
            let outcome = FetchOutcome::HistoryMissing;
            let refusal = FetchReply { epoch: self.epoch(), leader: self.leader(), correlation: 0, outcome };
            self.send(peer, QuorumMessage::FetchReply(refusal), out);
        }
    }

    /// Whether `message` is the unsolicited reply that [`Self::refuse_recovery`] sends.
    fn is_refusal_of_local_recovery(&self, message: &QuorumMessage) -> bool {
        matches!(
            message,
            QuorumMessage::FetchReply(FetchReply { epoch, correlation: 0, outcome: FetchOutcome::HistoryMissing, .. })
                if has_recovery_between(*epoch, self.log.last_epoch())
        )
    }
}

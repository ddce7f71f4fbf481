//! Keeps a replica from following copies of its voters' disks, such as a staging cluster, while the voters are down.
//!
//! The copies have the history and the ids of the voters, and differ only in their addresses. Voters that really move do so
//! one at a time, so a leader at a new address has a witness: a voter that has not moved, or the replica itself if it has
//! voted for that leader. If all voters move at once, the operator lists their new addresses in the settings.
//!
//! A sole voter has no witness, so a replica cannot tell its copy from its move, and follows it.

use super::Quorum;
use super::contested::{OtherQuorum, OtherQuorumKind};
use super::exchange::QuorumEffect;
use super::message::{FetchReply, QuorumMessage, VoteReply};
use super::superseding::are_of_one_quorum;
use super::voters::ReplicaKey;
use crate::ids::{BrokerId, LeaderEpoch, Offset};
use crate::machine::Outbox;
use crate::time::Now;

/// Whether a node's settings or metadata name the address at which a peer runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressListing {
    Listed,
    Unlisted,
    /// The address is not listed, but the host name of a bootstrap server may lead to it.
    Unknown,
}

/// A message's statement that `leader` leads `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderClaim {
    epoch: LeaderEpoch,
    leader: ReplicaKey,
}

impl LeaderClaim {
    fn of(from: ReplicaKey, message: &QuorumMessage) -> Option<Self> {
        let leader = match message {
            QuorumMessage::BeginEpoch(_) | QuorumMessage::SnapshotChunk(_) => from,
            QuorumMessage::FetchReply(FetchReply { leader, .. })
            | QuorumMessage::VoteReply(VoteReply { leader, .. }) => (*leader)?,
            _ => return None,
        };
        Some(Self { epoch: message.epoch(), leader })
    }
}

impl Quorum {
    /// Records whether the current process of `peer` runs at an address that this node expects.
    pub fn set_address_listing(&mut self, peer: BrokerId, listing: AddressListing) {
        self.address_listings.insert(peer, listing);
    }

    pub(super) fn address_listing(&self, peer: BrokerId) -> AddressListing {
        // A replica with an empty log has nothing to lose.
        let has_metadata = self.log.end > Offset::ZERO;
        match self.address_listings.get(&peer) {
            Some(listing) if has_metadata => *listing,
            _ => AddressListing::Listed,
        }
    }

    /// Returns `true` if the message must be dropped because a voter at a new address names a leader without a witness.
    pub(super) fn reject_if_unwitnessed(
        &mut self,
        now: Now,
        from: ReplicaKey,
        message: &QuorumMessage,
        out: &mut Outbox<QuorumEffect>,
    ) -> bool {
        let Some(claim) = LeaderClaim::of(from, message) else { return false };
        // `reject_if_contested` decides about recovered quorums.
        if !are_of_one_quorum(claim.epoch, self.log.last_epoch()) {
            return false;
        }
        let has_voted_for_leader =
            self.vote.epoch == claim.epoch && self.vote.voted_for == Some(claim.leader);
        let is_witnessed = has_voted_for_leader || self.witnessed_leader == Some(claim);
        if is_witnessed || !self.has_moved(from.id) {
            if claim.epoch >= self.epoch() {
                self.witnessed_leader = Some(claim);
            }
            return false;
        }
        // After an ordinary move, a witness replies within moments.
        if self.staleness(now.mono) >= self.failover_time_max() {
            self.report_other_quorum(OtherQuorum { peer: from.id, kind: OtherQuorumKind::Moved }, out);
        }
        true
    }

    /// Whether `peer` is one of several voters, and runs at an address that this node does not expect.
    fn has_moved(&self, peer: BrokerId) -> bool {
        let voters = self.voters();
        let is_one_of_several_voters = voters.len() > 1 && voters.keys().any(|key| key.id == peer);
        is_one_of_several_voters && self.address_listing(peer) == AddressListing::Unlisted
    }
}

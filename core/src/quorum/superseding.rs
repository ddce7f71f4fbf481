//! Prevents a split brain when the members of a lost quorum return after a recovery.
//!
//! An operator can create a new quorum from one surviving replica ([`crate::metadata::rescue`]). The other
//! replicas still have the old voter set, and a majority of that set could elect a second leader. The new
//! quorum therefore starts at an epoch far higher than elections could ever reach. A replica that sees such an
//! epoch knows that its own log and voters are superseded. It neither votes nor campaigns until it has loaded
//! the new quorum's snapshot. The epoch is persisted with the vote, so this survives a restart. A quorum
//! that still works is the exception ([`super::contested`]).
//!
//! An operator might recover two survivors of the same quorum. The resulting quorums are *rivals*: neither
//! descends from the other, so neither may supersede the other. The new epoch reveals this case, because it
//! encodes the number of recoveries so far (the *generation*) and a slot derived from the survivor's node id.

use super::contested::{OtherQuorum, OtherQuorumKind};
use super::exchange::QuorumEffect;
use super::message::{FetchOutcome, FetchReply, QuorumMessage};
use super::{Quorum, QuorumRole};
use crate::guard;
use crate::ids::{BrokerId, LeaderEpoch};
use crate::machine::Outbox;
use crate::time::Now;
use std::time::Duration;

/// The number of epochs reserved for a quorum that an operator recovers from one surviving node. The survivor's
/// node id selects one such range, called a slot. The range is far larger than the number of elections that a
/// quorum ever holds, so a jump of this size reveals a recovery.
const RECOVERY_EPOCH_LEAP: i32 = 1 << 22;

/// The number of distinct epoch ranges (slots) in which a recovered quorum can start. The surviving node's id
/// selects the slot, so that two recoveries of the same lost quorum can detect each other. Nodes whose ids
/// differ by a multiple of this number share a slot, and their recoveries are not detected.
const RECOVERY_SLOTS: i32 = 7;

/// The number of epochs reserved for all possible recoveries of one lost quorum, which together form a
/// generation. It covers `RECOVERY_SLOTS` ranges of `RECOVERY_EPOCH_LEAP` epochs, one for each possible start
/// of a recovered quorum. One more range of that size separates them from the next generation.
const GENERATION_EPOCHS: i32 = (RECOVERY_SLOTS + 1) * RECOVERY_EPOCH_LEAP;

/// The time after its election during which a recovered sole voter halts if it detects another recovery of the
/// same lost quorum, or that this quorum still works. Such a recent leader assumes that it came second.
const NEWCOMER_AGE_MAX: Duration = Duration::from_secs(10);

const RIVAL_RUNNING_MESSAGE: &str = "another node of this cluster was recovered, too, and runs. To join it, remove __cluster_metadata-0 \
                          from the data directory of this node, and start it with --initial-controllers naming that node. \
                          To go on with this node instead, do the same on all other nodes";

/// Returns the index, from 0 to 6, of the epoch range in which a quorum recovered from node `survivor` starts.
/// The range distinguishes this recovery from recoveries of the same lost quorum on other nodes, unless the
/// node ids differ by a multiple of 7.
pub const fn recovery_slot(survivor: BrokerId) -> i32 {
    survivor.0.rem_euclid(RECOVERY_SLOTS)
}

/// Returns the first epoch of a new quorum that an operator recovers from node `survivor`, whose latest epoch
/// is `known_epoch`. The result is far higher than any epoch of the lost quorum. Returns `None` if the epoch
/// would overflow.
pub fn recovery_epoch(known_epoch: LeaderEpoch, survivor: BrokerId) -> Option<LeaderEpoch> {
    let generation = known_epoch.0.checked_add(RECOVERY_EPOCH_LEAP / 2)? / GENERATION_EPOCHS + 1;
    let first = generation.checked_mul(GENERATION_EPOCHS)?;
    Some(LeaderEpoch(first + recovery_slot(survivor) * RECOVERY_EPOCH_LEAP))
}

/// Returns whether two epochs belong to separate recoveries of the same lost quorum. Does not detect two
/// recoveries for which `recovery_slot` selected the same epoch range.
pub(super) fn are_rivals(epoch: LeaderEpoch, other: LeaderEpoch) -> bool {
    let generation = epoch.0 / GENERATION_EPOCHS;
    let is_same_generation = generation > 0 && generation == other.0 / GENERATION_EPOCHS;
    is_same_generation && !are_of_one_quorum(epoch, other)
}

/// Returns whether the gap between two epochs is so large that an operator's recovery of a lost quorum must
/// have caused it. The threshold is half of `RECOVERY_EPOCH_LEAP`, which allows for elections that the
/// recovered node never saw.
pub(super) fn has_recovery_between(older: LeaderEpoch, newer: LeaderEpoch) -> bool {
    i64::from(newer.0) - i64::from(older.0) >= i64::from(RECOVERY_EPOCH_LEAP / 2)
}

/// Whether no recovery separates two epochs, in either order.
pub(super) fn are_of_one_quorum(epoch: LeaderEpoch, other: LeaderEpoch) -> bool {
    !has_recovery_between(epoch.min(other), epoch.max(other))
}

impl Quorum {
    /// Returns whether this replica's log is obsolete: the replica has seen the epoch of a quorum that an
    /// operator recovered from another node, but still has the log of the lost quorum. Such a replica neither
    /// votes nor campaigns.
    pub fn is_superseded(&self) -> bool {
        let is_log_current = !has_recovery_between(self.log.last_epoch(), self.vote.epoch);
        !guard!(QuorumLogNotSuperseded, is_log_current)
    }

    /// Returns `true` if the message must be dropped because the sender and this replica belong to separate
    /// recoveries of the same lost quorum, and logs that conflict. If this replica is a sole voter that was
    /// elected less than `NEWCOMER_AGE_MAX` ago, also halts the node, before clients write to it.
    pub(super) fn reject_if_rival(
        &mut self,
        now: Now,
        from: BrokerId,
        message: &QuorumMessage,
        out: &mut Outbox<QuorumEffect>,
    ) -> bool {
        if guard!(QuorumRivalRefused, !are_rivals(self.log.last_epoch(), message.epoch())) {
            return false;
        }
        self.report_other_quorum(OtherQuorum { peer: from, kind: OtherQuorumKind::Rival }, out);
        if self.is_newcomer(now) {
            out.push(QuorumEffect::Halt(RIVAL_RUNNING_MESSAGE));
        }
        true
    }

    /// Whether this replica is a sole voter that has led so briefly that it yields to another quorum.
    pub(super) fn is_newcomer(&self, now: Now) -> bool {
        self.is_sole_voter()
            && matches!(&self.role, QuorumRole::Leader(state) if now.mono < state.elected_at + NEWCOMER_AGE_MAX)
    }

    /// Sends the current epoch and leader to `peer` if an operator has recovered a lost quorum since
    /// `known_epoch`. That is the epoch that the peer reported, or `LeaderEpoch::NONE` if the peer has only
    /// just connected. The recovered quorum's leader announces itself only to its own voters, so without this
    /// message a majority of the old voters could elect a second leader.
    pub(super) fn announce_recovery(
        &mut self,
        peer: BrokerId,
        known_epoch: LeaderEpoch,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if has_recovery_between(known_epoch, self.epoch()) {
            // Every replica adopts a newer epoch from a fetch reply, even an unsolicited one.
            let outcome = FetchOutcome::NotLeader;
            let reply = FetchReply { epoch: self.epoch(), leader: self.leader(), correlation: 0, outcome };
            self.send(peer, QuorumMessage::FetchReply(reply), out);
        }
    }
}

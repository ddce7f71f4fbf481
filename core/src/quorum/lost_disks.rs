//! Tells the leader about a replica whose data directory was removed while it runs.
//!
//! Such a replica still fetches and acknowledges records, because its files are open. It cannot store a vote, though, so
//! it stops at the next election. The leader therefore [describes](Quorum::describe) it as never caught up, and every
//! check of the quorum's health then counts its vote as missing.

use super::exchange::QuorumEffect;
use super::message::QuorumMessage;
use super::voters::ReplicaKey;
use super::{Quorum, QuorumRole};
use crate::ids::BrokerId;
use crate::machine::Outbox;
use crate::time::Instant;

impl Quorum {
    /// Records whether this replica's data directory is missing.
    pub const fn set_disk_lost(&mut self, is_lost: bool) {
        self.is_disk_lost = is_lost;
    }

    /// Precedes each fetch, so that a new leader learns of the loss at once, and a report ends with its cause.
    pub(super) fn report_lost_disk(&mut self, leader: BrokerId, out: &mut Outbox<QuorumEffect>) {
        if self.is_disk_lost {
            self.send(leader, QuorumMessage::DiskLost { epoch: self.epoch() }, out);
        }
    }

    pub(super) fn handle_lost_disk(&mut self, now: Instant, from: ReplicaKey) {
        if let QuorumRole::Leader(state) = &mut self.role
            && let Some(progress) = state.replicas.get_mut(&from)
        {
            progress.disk_lost_at = Some(now);
        }
    }

    /// Whether `replica` is known to be unable to store a vote. Only the leader knows that of its peers. A sole voter does
    /// not count, because no other node's stop can cause an election.
    pub fn has_lost_disk(&self, replica: ReplicaKey) -> bool {
        if replica == self.local_key {
            return self.is_disk_lost && !self.is_sole_voter();
        }
        let QuorumRole::Leader(state) = &self.role else { return false };
        state.replicas.get(&replica).is_some_and(|progress| {
            progress.disk_lost_at.is_some_and(|at| progress.fetched_at < at + self.config.fetch_timeout)
        })
    }
}

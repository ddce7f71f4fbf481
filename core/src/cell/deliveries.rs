//! The results of one step of a partition's cell, for clients, followers and the node. The host delivers them
//! after it has released the cell's lock.

use std::fmt;

use crate::coordinator::transaction::TxnMessage;
use crate::coordinator::{PendingReply, ReplayError};
use crate::ids::{BrokerId, LeaderEpoch, PartitionEpoch, Token};
use crate::replica::{FetchPosition, IsrMember, ReplicaReply};

/// A change of the leader that a follower replica follows, or of its fetch position. The broker passes it to
/// its replica fetchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowChange {
    /// The leader that the replica has stopped following, if any.
    pub previous_leader: Option<BrokerId>,
    /// The leader that the replica follows now, and its fetch position. `None` if the replica cannot fetch at
    /// present.
    pub current: Option<(BrokerId, FetchPosition)>,
}

/// A partition leader's proposal to the controller to change the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// The epoch of the leader that makes the proposal.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// All members of the proposed ISR.
    pub isr: Vec<IsrMember>,
}

/// One reply, wake-up, message or event that a `PartitionCell` (a replica with its coordinators) produced. The
/// caller delivers it after releasing the partition's lock.
pub enum CellDelivery<W, L> {
    /// The replica's reply to a request, with the requester that waits for it.
    Reply(W, ReplicaReply),
    /// Wake this waiting reader, because the partition has more to read.
    Wake(W),
    /// A coordinator's reply, together with the callback that delivers it.
    CoordinatorReply(PendingReply<L>),
    /// A message between a transaction coordinator and a partition. [`TxnMessage::route`] determines the
    /// partition that receives it.
    Transaction(Box<TxnMessage>),
    /// A coordinator's event, which the broker logs for the operator.
    Event(Box<dyn fmt::Display + Send>),
    /// The coordinators could not replay a record of the log.
    ReplayFailed(ReplayError),
}

/// The replies and notifications that `PartitionCell::run` produced for one partition. The caller delivers them
/// after releasing the partition's lock.
pub struct CellDeliveries<W, L> {
    /// The replies, wake-ups, messages and events to deliver, in the order produced.
    pub ready: Vec<CellDelivery<W, L>>,
    /// Replies to requests that completed before a waiter was registered. The submitter collects them with
    /// `take_immediate_reply`.
    pub(super) immediate_replies: Vec<(Token, ReplicaReply)>,
    /// An ISR change that the broker must propose to the controller on behalf of the partition's leader.
    pub isr_proposal: Option<IsrProposal>,
    /// A change of the followed leader or the fetch position, which the broker must pass to its replica
    /// fetchers.
    pub follow_change: Option<FollowChange>,
    /// Whether the partition's log has newly failed, which the broker must report to the controller. Set only
    /// once per failure.
    pub has_failed: bool,
    /// Whether the log failed because of damaged records of which another replica has a copy, so that the log
    /// must be replicated again.
    pub is_damaged: bool,
}

impl<W, L> Default for CellDeliveries<W, L> {
    fn default() -> Self {
        Self {
            ready: Vec::new(),
            immediate_replies: Vec::new(),
            isr_proposal: None,
            follow_change: None,
            has_failed: false,
            is_damaged: false,
        }
    }
}

impl<W, L> fmt::Debug for CellDeliveries<W, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = self.ready.len() + self.immediate_replies.len();
        f.debug_struct("CellDeliveries").field("waiting", &waiting).finish_non_exhaustive()
    }
}

impl<W, L> fmt::Debug for CellDelivery<W, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reply(_, reply) => f.debug_tuple("Reply").field(reply).finish(),
            Self::Transaction(message) => message.fmt(f),
            Self::Wake(_) => f.write_str("Wake"),
            Self::CoordinatorReply(_) => f.write_str("CoordinatorReply"),
            Self::Event(event) => write!(f, "Event({event})"),
            Self::ReplayFailed(error) => f.debug_tuple("ReplayFailed").field(error).finish(),
        }
    }
}

impl<W, L> CellDeliveries<W, L> {
    /// Removes and returns the reply to the request that was just submitted with `token`. Returns `None` if the
    /// request has not completed yet.
    pub fn take_immediate_reply(&mut self, token: Token) -> Option<ReplicaReply> {
        let index = self.immediate_replies.iter().position(|(reply_token, _)| *reply_token == token)?;
        Some(self.immediate_replies.swap_remove(index).1)
    }
}

//! The results of one step of a partition's cell, for clients, followers and the node. The host delivers them
//! after it has released the cell's lock.

use std::fmt;

use crate::coordinator::transaction::TxnMessage;
use crate::coordinator::{Answer, ReplayError};
use crate::ids::{BrokerId, LeaderEpoch, PartitionEpoch, Token};
use crate::replica::{FetchPosition, IsrMember, Reply};

/// A change of the leader that a replica follows, or of its fetch position. The host passes it to the fetchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowChange {
    /// The leader that the replica has stopped following, if any.
    pub left: Option<BrokerId>,
    /// The leader that the replica follows now, and its fetch position. `None` if the replica cannot fetch at
    /// present.
    pub at: Option<(BrokerId, FetchPosition)>,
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

/// One reply, wake-up, message or event that a partition's cell produced, and that the host must deliver.
pub enum Delivery<W, L> {
    /// The replica's reply to a waiter's request.
    Replied(W, Reply),
    /// A waiter's watch has fired, because the partition has more to read.
    Woken(W),
    /// A coordinator's reply, together with the callback that delivers it.
    Coordinated(Answer<L>),
    /// A message for the cell of another partition; see [`TxnMessage::route`].
    Transaction(Box<TxnMessage>),
    /// A coordinator's event, which the host logs for the operator.
    Event(Box<dyn fmt::Display + Send>),
    /// The coordinators could not replay a record of the log.
    ReplayFailed(ReplayError),
}

/// Everything that the host must deliver after one step of a partition's cell.
pub struct Deliveries<W, L> {
    /// The replies, wake-ups, messages and events to deliver, in the order produced.
    pub ready: Vec<Delivery<W, L>>,
    /// Replies to requests that completed before a waiter was registered. The submitter collects them with
    /// `take_immediate_reply`.
    pub(super) direct: Vec<(Token, Reply)>,
    /// An ISR change that the host must propose to the controller on behalf of this leader.
    pub isr: Option<IsrProposal>,
    /// A change of the followed leader or the fetch position, which the host must pass to the fetchers.
    pub following: Option<FollowChange>,
    /// Whether the log failed in this step, which the host must report to the controller.
    pub has_failed: bool,
    /// Whether the log failed because of damaged records of which another replica has a copy, so that the log
    /// must be replicated again.
    pub is_damaged: bool,
}

impl<W, L> Default for Deliveries<W, L> {
    fn default() -> Self {
        Self {
            ready: Vec::new(),
            direct: Vec::new(),
            isr: None,
            following: None,
            has_failed: false,
            is_damaged: false,
        }
    }
}

impl<W, L> fmt::Debug for Deliveries<W, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = self.ready.len() + self.direct.len();
        f.debug_struct("Deliveries").field("waiting", &waiting).finish_non_exhaustive()
    }
}

impl<W, L> fmt::Debug for Delivery<W, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replied(_, reply) => f.debug_tuple("Replied").field(reply).finish(),
            Self::Transaction(message) => message.fmt(f),
            Self::Woken(_) => f.write_str("Woken"),
            Self::Coordinated(_) => f.write_str("Coordinated"),
            Self::Event(event) => write!(f, "Event({event})"),
            Self::ReplayFailed(error) => f.debug_tuple("ReplayFailed").field(error).finish(),
        }
    }
}

impl<W, L> Deliveries<W, L> {
    /// Removes and returns the reply to the request that was just submitted with `token`. Returns `None` if the
    /// request has not completed yet.
    pub fn take_direct(&mut self, token: Token) -> Option<Reply> {
        let at = self.direct.iter().position(|(of, _)| *of == token)?;
        Some(self.direct.swap_remove(at).1)
    }
}

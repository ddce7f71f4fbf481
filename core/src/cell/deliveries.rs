//! The results of one step of a cell, for clients, followers and the node. The host delivers them without any lock.

use std::fmt;

use crate::coordinator::transaction::TxnMessage;
use crate::coordinator::{Answer, ReplayError};
use crate::ids::{BrokerId, LeaderEpoch, PartitionEpoch, Token};
use crate::replica::{FetchPosition, IsrMember, Reply};

/// A replica follows another leader, or stands elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowChange {
    /// The leader that it has left.
    pub left: Option<BrokerId>,
    /// The leader that it follows now, and from where.
    pub at: Option<(BrokerId, FetchPosition)>,
}

/// A leader's proposal of another ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// The leadership that proposes.
    pub leader_epoch: LeaderEpoch,
    /// The registration to follow.
    pub partition_epoch: PartitionEpoch,
    /// The whole new ISR.
    pub isr: Vec<IsrMember>,
}

/// Something for somebody, in the order of the step.
pub enum Delivery<W, L> {
    /// An answer for a waiter.
    Replied(W, Reply),
    /// A waiter has news to read.
    Woken(W),
    /// A coordinator's answer, which knows its way.
    Coordinated(Answer<L>),
    /// A message for the cell of another partition; see [`TxnMessage::route`].
    Transaction(Box<TxnMessage>),
    /// A coordinator has something to tell the operator.
    Event(Box<dyn fmt::Display + Send>),
    /// A record of the log was not applied by any coordinator.
    ReplayFailed(ReplayError),
}

/// The results of one step.
pub struct Deliveries<W, L> {
    /// Answers and news, in order.
    pub ready: Vec<Delivery<W, L>>,
    /// Answers to a request that is still being handed in: its caller takes them.
    pub(super) direct: Vec<(Token, Reply)>,
    /// The ISR that the partition, as its leader, wants proposed to the controller.
    pub isr: Option<IsrProposal>,
    /// The change that the fetchers need to know.
    pub following: Option<FollowChange>,
    /// The log has failed in this step: the controller needs to know.
    pub has_failed: bool,
    /// What has failed are records of it, which another replica has: the log is to be fetched anew.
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
    /// The answer to the request that was just handed in under `token`, if it is there.
    pub fn take_direct(&mut self, token: Token) -> Option<Reply> {
        let at = self.direct.iter().position(|(of, _)| *of == token)?;
        Some(self.direct.swap_remove(at).1)
    }
}

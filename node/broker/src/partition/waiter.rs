//! The requesters that wait on a partition, and the delivery of replies and wake-ups to them after the
//! partition's lock is released.

use super::Partition;
use highwater_core::cell::{self, Delivery};
use highwater_core::ids::Offset;
use highwater_core::replica::{ProduceError, Produced, Reply};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::sync::Arc;

/// A fetch or other reader that is woken when a partition that it watches has changed.
pub trait Woken: Send + Sync {
    /// Signals that the partition that the reader watches under `index` should be read again.
    fn wake(&self, index: usize);
}

/// A requester that is registered at a partition under a token and waits for a reply or a wake-up.
pub enum Waiter {
    /// The callback for this partition's result in a Produce request.
    Produced(Box<dyn FnOnce(Result<Produced, ProduceError>) + Send>),
    /// The callback for this partition's result in a DeleteRecords request.
    Deleted(Box<dyn FnOnce(Result<Offset, ErrorCode>) + Send>),
    /// A fetch to wake, with the index of this partition in the fetch.
    Fetch(Arc<dyn Woken>, usize),
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Produced(_) => "Produced",
            Self::Deleted(_) => "Deleted",
            Self::Fetch(..) => "Fetch",
        })
    }
}

impl Waiter {
    fn answer(self, reply: Reply) {
        match (self, reply) {
            (Self::Produced(then), Reply::Produced(result)) => then(result),
            (Self::Deleted(then), Reply::RecordsDeleted(result)) => then(result),
            (waiter, reply) => panic!("{waiter:?} got the mismatched reply {reply:?}"),
        }
    }

    fn wake(self) {
        if let Self::Fetch(fetch, index) = self {
            fetch.wake(index);
        }
    }
}

/// The replies, wake-ups and events that one step of a partition produced. They are delivered after the lock is
/// released.
pub(super) type Deliveries = cell::Deliveries<Waiter, ()>;

/// Delivers one reply, wake-up, message or event from a partition's step. Must be called without any cell's
/// lock.
pub(super) fn deliver(delivery: Delivery<Waiter, ()>, from: &Partition) {
    match delivery {
        Delivery::Replied(waiter, reply) => waiter.answer(reply),
        Delivery::Woken(waiter) => waiter.wake(),
        Delivery::Coordinated(answer) => answer(&mut ()),
        Delivery::Transaction(message) => from.shell.transactions.send(*message),
        // Log one line per event for the operator, such as each rebalance with its members and its reason.
        Delivery::Event(event) => tracing::info!("{event}"),
        Delivery::ReplayFailed(error) => {
            let (topic, partition) = (&*from.topic, from.id.partition.0);
            tracing::error!(topic, partition, ?error, "a record of an internal topic was not applied");
        }
    }
}

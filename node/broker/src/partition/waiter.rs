//! Those who wait for a partition, and the delivery of what they wait for once its lock is free again.

use super::Partition;
use highwater_core::cell::{self, Delivery};
use highwater_core::ids::Offset;
use highwater_core::replica::{ProduceError, Produced, Reply};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::sync::Arc;

/// Something that is told that a partition has news.
pub trait Woken: Send + Sync {
    /// The partition that was watched under `index` is to be read again.
    fn wake(&self, index: usize);
}

/// Whoever waits under a token.
pub enum Waiter {
    /// A produce request's partition.
    Produced(Box<dyn FnOnce(Result<Produced, ProduceError>) + Send>),
    /// A DeleteRecords request's partition.
    Deleted(Box<dyn FnOnce(Result<Offset, ErrorCode>) + Send>),
    /// A fetch, with the index of this partition in it.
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
            (waiter, reply) => panic!("{waiter:?} was answered with {reply:?}"),
        }
    }

    fn wake(self) {
        if let Self::Fetch(fetch, index) = self {
            fetch.wake(index);
        }
    }
}

/// What one step has for others, to be delivered after unlocking.
pub(super) type Deliveries = cell::Deliveries<Waiter, ()>;

/// Tells somebody. Must be called without any cell's lock.
pub(super) fn deliver(delivery: Delivery<Waiter, ()>, from: &Partition) {
    match delivery {
        Delivery::Replied(waiter, reply) => waiter.answer(reply),
        Delivery::Woken(waiter) => waiter.wake(),
        Delivery::Coordinated(answer) => answer(&mut ()),
        Delivery::Transaction(message) => from.shell.transactions.send(*message),
        // One line per event, for the operator: every rebalance with who and why.
        Delivery::Event(event) => tracing::info!("{event}"),
        Delivery::ReplayFailed(error) => {
            let (topic, partition) = (&*from.topic, from.id.partition.0);
            tracing::error!(topic, partition, ?error, "a record of an internal topic was not applied");
        }
    }
}

//! The requesters that wait on a partition, and the delivery of replies and wake-ups to them after the
//! partition's lock is released.

use super::Partition;
use highwater_core::cell::{self, CellDelivery};
use highwater_core::ids::Offset;
use highwater_core::replica::{ProduceError, ProduceResult, ReplicaReply};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::sync::Arc;

/// A fetch or other reader that is woken when a partition that it watches has changed.
pub trait WakeTarget: Send + Sync {
    /// Signals that the partition that the reader watches under `index` should be read again.
    fn wake(&self, index: usize);
}

/// A requester that is registered at a partition under a token and waits for a reply or a wake-up.
pub enum PartitionWaiter {
    /// The callback for this partition's result in a Produce request.
    Produce(Box<dyn FnOnce(Result<ProduceResult, ProduceError>) + Send>),
    /// The callback for this partition's result in a DeleteRecords request.
    DeleteRecords(Box<dyn FnOnce(Result<Offset, ErrorCode>) + Send>),
    /// A fetch to wake, with the index of this partition in the fetch.
    Fetch(Arc<dyn WakeTarget>, usize),
}

impl fmt::Debug for PartitionWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Produce(_) => "Produce",
            Self::DeleteRecords(_) => "DeleteRecords",
            Self::Fetch(..) => "Fetch",
        })
    }
}

impl PartitionWaiter {
    fn complete(self, reply: ReplicaReply) {
        match (self, reply) {
            (Self::Produce(callback), ReplicaReply::Produced(result)) => callback(result),
            (Self::DeleteRecords(callback), ReplicaReply::RecordsDeleted(result)) => callback(result),
            (waiter, reply) => panic!("{waiter:?} got the mismatched reply {reply:?}"),
        }
    }

    fn wake(self) {
        if let Self::Fetch(fetch, index) = self {
            fetch.wake(index);
        }
    }
}

/// The replies, wake-ups and events that one operation on a partition produced. They are delivered after the
/// partition's lock is released.
pub(super) type PartitionDeliveries = cell::CellDeliveries<PartitionWaiter, ()>;

/// Delivers one reply, wake-up, transaction message or log event that an operation on the partition `from`
/// produced. Must be called without any partition's lock.
pub(super) fn deliver(delivery: CellDelivery<PartitionWaiter, ()>, from: &Partition) {
    match delivery {
        CellDelivery::Reply(waiter, reply) => waiter.complete(reply),
        CellDelivery::Wake(waiter) => waiter.wake(),
        CellDelivery::CoordinatorReply(callback) => callback(&mut ()),
        CellDelivery::Transaction(message) => from.shell.transactions.send(*message),
        // Log one line per event for the operator, such as each rebalance with its members and its reason.
        CellDelivery::Event(event) => tracing::info!("{event}"),
        CellDelivery::ReplayFailed(error) => {
            let (topic, partition) = (&*from.topic, from.id.partition.0);
            tracing::error!(topic, partition, ?error, "a record of an internal topic was not applied");
        }
    }
}

//! Events that the transaction coordinator logs for operators.

use std::fmt;

/// A log event about a transaction that did not end as its producer intended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEvent {
    /// The coordinator aborted a transaction that exceeded its timeout.
    TimedOut {
        /// The transactional id.
        id: String,
        /// The `client.id` and address of the transaction's producer.
        client: String,
        /// The transaction timeout that was exceeded, in milliseconds.
        timeout_ms: i32,
    },
    /// The coordinator aborted a transaction because another producer took over its transactional id.
    Fenced {
        /// The transactional id.
        id: String,
        /// The `client.id` and address of the fenced producer.
        client: String,
    },
    /// Another client aborted the transaction on behalf of its producer, as `highwater txn abort` does.
    AbortedBy {
        /// The transactional id.
        id: String,
        /// The `client.id` and address of the transaction's producer.
        client: String,
        /// The `client.id` and address of the client that aborted the transaction.
        by: String,
    },
    /// A transaction that is committing or aborting cannot complete, because a partition has not confirmed its
    /// marker after many retries.
    Stuck {
        /// The transactional id.
        id: String,
        /// The first partition that lacks its marker, formatted as `topic-index`.
        partition: String,
    },
}

impl fmt::Display for TransactionEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TimedOut { id, client, timeout_ms } => write!(
                f,
                "transaction {id:?} of {client:?} is aborted: it was open for longer than transaction.timeout.ms={timeout_ms}"
            ),
            Self::Fenced { id, client } => write!(
                f,
                "transaction {id:?} of {client:?} is aborted: another producer has taken its transactional.id"
            ),
            Self::AbortedBy { id, client, by } => write!(
                f,
                "transaction {id:?} of {client:?} is aborted by {by:?}: its producer is fenced, and has to start again"
            ),
            Self::Stuck { id, partition } => write!(
                f,
                "transaction {id:?} cannot end: it waits for {partition}, which needs a leader and enough replicas in sync"
            ),
        }
    }
}

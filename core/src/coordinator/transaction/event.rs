//! What an operator wants to know of transactions.

use std::fmt;

/// A transaction that did not end as its producer meant it to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEvent {
    /// It was open for too long.
    TimedOut {
        /// Its transactional id.
        id: String,
        /// Its producer.
        client: String,
        /// How long it was allowed to be open.
        timeout_ms: i32,
    },
    /// Another producer took the id.
    Fenced {
        /// Its transactional id.
        id: String,
        /// The producer that had it.
        client: String,
    },
    /// Another client ended it in its producer's name, as `highwater txn abort` does.
    AbortedBy {
        /// Its transactional id.
        id: String,
        /// Its producer.
        client: String,
        /// The other client.
        by: String,
    },
    /// A partition does not take its marker.
    Stuck {
        /// Its transactional id.
        id: String,
        /// The first such partition.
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

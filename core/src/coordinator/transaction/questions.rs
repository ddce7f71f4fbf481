//! What the transaction coordinator is asked, and what it answers. Most questions begin with the transactional id.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTransactionsResponseTransactionState, ListTransactionsResponseTransactionState,
};
use serde::{Deserialize, Serialize};

use super::{Decision, ListFilter, TransactionCoordinator};
use crate::batch::{Marker, TransactionNumber};
use crate::coordinator::Producer;
use crate::coordinator::question::questions;
use crate::ids::{Offset, ProducerId, TopicPartition};

/// The answer to [`Init`] or [`End`] if it takes an unused producer id: ask again with one. No client gets this.
pub const NEEDS_PRODUCER_ID: ErrorCode = ErrorCode::UnknownProducerId;

/// A producer that wants a transactional id, or its next epoch.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// Who it was so far, unless it has just started (KIP-360).
    pub was: Option<Producer>,
    /// How long its transactions may stay open.
    pub timeout_ms: i32,
    /// Its `client.id` and address, for operators.
    pub client: String,
}

/// Partitions for a producer's transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addition {
    /// Who writes.
    pub producer: Producer,
    /// Each with the name of its topic.
    pub partitions: Vec<(TopicPartition, String)>,
    /// The offset of metadata that have them all.
    pub metadata_offset: Offset,
    /// Who asks, and for what.
    pub kind: AdditionKind,
}

/// Who names partitions of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdditionKind {
    /// The producer adds them, before it writes there.
    Announced,
    /// Their leader asks whether the producer has done so.
    Verified,
    /// Their leader adds them, for a producer that leaves this to brokers (KIP-890).
    Implied,
}

/// How a producer wants its transaction to end.
#[derive(Clone, Copy, Debug)]
pub struct TransactionResult {
    /// Who asks.
    pub producer: Producer,
    /// Commit or abort.
    pub marker: Marker,
    /// Whether the producer takes a new epoch from the answer (KIP-890).
    pub ends_epoch: bool,
}

questions! {
    TransactionCoordinator: TransactionRequest -> TransactionReply;
    /// A producer takes the id over. A transaction that is open is aborted first.
    Init(id: String, applicant: Applicant, unused: Option<ProducerId>) -> Result<Producer, ErrorCode>;
    /// Partitions join the transaction, which begins if none is open.
    Add(id: String, addition: Addition) -> Result<TransactionNumber, ErrorCode>;
    /// The transaction ends. The answer says who the producer is from now on.
    End(id: String, outcome: TransactionResult, unused: Option<ProducerId>) -> Result<Producer, ErrorCode>;
    /// A partition has committed its marker.
    Marked(decision: Decision, partition: TopicPartition) -> ();
    /// One id is described.
    Describe(id: String) -> Result<DescribeTransactionsResponseTransactionState, ErrorCode>;
    /// The ids of this partition are listed.
    List(filter: ListFilter) -> Result<Vec<ListTransactionsResponseTransactionState>, ErrorCode>;
}

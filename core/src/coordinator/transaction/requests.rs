//! The requests to the transaction coordinator and their reply types. The first field of most requests is the
//! transactional id.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTransactionsResponseTransactionState, ListTransactionsResponseTransactionState,
};
use serde::{Deserialize, Serialize};

use super::{TransactionCoordinator, TransactionDecision, TransactionListFilter};
use crate::batch::{TransactionMarker, TransactionNumber};
use crate::coordinator::ProducerIdAndEpoch;
use crate::coordinator::request::coordinator_requests;
use crate::ids::{Offset, ProducerId, TopicPartition};

/// The error with which [`Init`] and [`End`] report that they need an unused producer id. The broker must retry
/// with such an id; clients never see this error.
pub const NEEDS_PRODUCER_ID: ErrorCode = ErrorCode::UnknownProducerId;

/// The parameters of a producer's InitProducerId request, which takes over a transactional id or bumps its
/// epoch.
#[derive(Clone, Debug)]
pub struct InitProducerParams {
    /// The producer's current id and epoch (KIP-360); `None` if the producer has just started.
    pub previous_producer: Option<ProducerIdAndEpoch>,
    /// The transaction timeout that the producer requests, in milliseconds.
    pub timeout_ms: i32,
    /// The producer's `client.id` and address, which are shown to operators.
    pub client: String,
}

/// A request to add partitions to a producer's transaction, or to verify that the transaction includes them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionAddition {
    /// The id and epoch of the producer that owns the transaction.
    pub producer: ProducerIdAndEpoch,
    /// The partitions to add or verify, each with its topic name.
    pub partitions: Vec<(TopicPartition, String)>,
    /// A metadata log offset at which all the partitions to add existed. If one is missing from the metadata at
    /// this or a later offset, it was deleted and needs no transaction marker.
    pub metadata_offset: Offset,
    /// The request's sender (the producer or a partition leader) and its purpose (to add or only to verify).
    pub kind: AdditionKind,
}

/// The origin and purpose of a request that names partitions of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdditionKind {
    /// The producer adds the partitions to its transaction with AddPartitionsToTxn before it writes to them.
    AddByProducer,
    /// The partition's leader only verifies that the producer has added the partition to its transaction. If
    /// not, the request fails with `TransactionAbortable`.
    VerifyOnly,
    /// The partition's leader adds the partition to the transaction on the producer's first write, because the
    /// producer sends no AddPartitionsToTxn (KIP-890).
    AddByLeader,
}

/// The parameters of a producer's EndTxn request.
#[derive(Clone, Copy, Debug)]
pub struct EndTxnParams {
    /// The id and epoch of the producer that ends the transaction.
    pub producer: ProducerIdAndEpoch,
    /// Whether to commit or abort the transaction.
    pub marker: TransactionMarker,
    /// Whether ending the transaction bumps the producer epoch, which the producer then reads from the response
    /// (KIP-890).
    pub should_bump_epoch: bool,
}

coordinator_requests! {
    TransactionCoordinator: TransactionRequest -> TransactionReply;
    /// Assigns the transactional id to a producer (InitProducerId). An ongoing transaction is aborted first.
    /// `unused` is a newly allocated producer id. Without it, the request fails with `NEEDS_PRODUCER_ID` if the
    /// transactional id is new or its epochs are exhausted.
    Init(id: String, applicant: InitProducerParams, unused: Option<ProducerId>) -> Result<ProducerIdAndEpoch, ErrorCode>;
    /// Adds partitions to the transaction, and begins a transaction if none is open.
    Add(id: String, addition: PartitionAddition) -> Result<TransactionNumber, ErrorCode>;
    /// Commits or aborts the transaction (EndTxn). The reply contains the producer id and epoch to use from now
    /// on. `unused` is a newly allocated producer id. Without it, the request fails with `NEEDS_PRODUCER_ID` if
    /// the current producer id's epochs are exhausted.
    End(id: String, outcome: EndTxnParams, unused: Option<ProducerId>) -> Result<ProducerIdAndEpoch, ErrorCode>;
    /// Reports that `partition` no longer needs the commit or abort marker for `decision`, for example because
    /// the marker is committed or the partition was deleted.
    Marked(decision: TransactionDecision, partition: TopicPartition) -> ();
    /// Describes the transaction of one transactional id.
    Describe(id: String) -> Result<DescribeTransactionsResponseTransactionState, ErrorCode>;
    /// Lists this coordinator's transactional ids that match the filter.
    List(filter: TransactionListFilter) -> Result<Vec<ListTransactionsResponseTransactionState>, ErrorCode>;
}

//! The transactional workload and its oracles, shared by the direct and the full-node simulator drivers. Each
//! client returns its next action, and the driver performs it.
//!
//! *Payers* are transactional producers that write payment records. *Copiers* consume the payments, and write
//! one receipt for each in a transaction that also commits their offset. The *auditor* is a `read_committed`
//! consumer of both topics.
//!
//! ```text
//!  two payers ──▶ payments ──▶ two copiers with one transactional id ──▶ receipts        an auditor reads both
//! ```

mod auditor;
mod history;
mod model;
mod writer;

pub(crate) use history::TransactionHistory;

use crate::shared::rng::Rng;
use auditor::TransactionAuditor;
use bytes::Bytes;
use highwater_core::batch::{TransactionMarker, ValidBatch};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::fmt;
use writer::{TransactionalWriter, WriterRole};

pub(crate) const PAYMENTS: &str = "payments";
/// The workload's output topic. Its consume-transform-produce clients write one record (a receipt) to it for
/// each record that they read from the input topic, `PAYMENTS`. Simulations that run complete nodes configure
/// it as compacted.
pub(crate) const RECEIPTS: &str = "receipts";
/// The number of partitions in each of the workload's two topics, `PAYMENTS` and `RECEIPTS`.
pub(crate) const PARTITIONS: i32 = 2;
/// The consumer group in which the consume-transform-produce clients commit their offsets in the workload's
/// input topic, `PAYMENTS`.
pub(crate) const COPIER_GROUP: &str = "group-copiers";
/// The transaction timeout of the workload's producers, in milliseconds.
pub(crate) const TIMEOUT_MS: i32 = 2500;
/// The number of clients in the basic workload. Two producers write to the input topic, two
/// consume-transform-produce clients copy its records to the output topic, and one consumer checks both topics.
pub(crate) const ACTOR_COUNT: usize = 5;

/// A topic name and a partition index.
pub(crate) type NamedPartition = (&'static str, i32);

/// A request from a client of the transactional workload, which the simulator sends to the cluster on the
/// client's behalf.
#[derive(Clone, Debug)]
pub(crate) struct TransactionRequest {
    /// The transactional id.
    pub(crate) id: &'static str,
    /// The producer id and epoch. Both are -1 until the client's InitProducerId request succeeds, and again
    /// after the client crashes.
    pub(crate) producer: ProducerIdAndEpoch,
    /// Whether the client uses the transaction protocol from before KIP-890.
    pub(crate) is_legacy: bool,
    pub(crate) operation: TransactionOperation,
}

/// The Kafka operation that a `TransactionRequest` performs, with its arguments.
#[derive(Clone, Debug)]
pub(crate) enum TransactionOperation {
    InitProducerId,
    AddPartitions(SortedSet<NamedPartition>),
    AddOffsets,
    Produce(NamedPartition, PaymentRecord, ValidBatch),
    /// Commits an offset of the workload's input topic, `PAYMENTS`, within the transaction. With
    /// `is_unknown_member`, the request uses a member id that is not in the group.
    CommitOffset {
        partition: i32,
        offset: Offset,
        is_unknown_member: bool,
    },
    EndTransaction(TransactionMarker),
    /// Fetches the consume-transform-produce clients' stable committed offset for the given partition of their
    /// input topic, `PAYMENTS`.
    FetchOffset(i32),
    /// Fetches records from the given offset with `read_committed` isolation.
    Fetch(NamedPartition, Offset),
}

impl fmt::Display for TransactionRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} as {}/{}: ", self.id, self.producer.id, self.producer.epoch)?;
        match &self.operation {
            TransactionOperation::Produce(partition, record, _) => {
                write!(f, "Write({partition:?}, {record:?})")
            }
            operation => write!(f, "{operation:?}"),
        }
    }
}

/// The value of a record in the workload's input topic (`PAYMENTS`) or output topic (`RECEIPTS`). Every value
/// in a run is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PaymentRecord {
    transaction: u32,
    /// The serial number of a record in the input topic (`PAYMENTS`), unique within a run. The record's copy in
    /// the output topic (`RECEIPTS`) carries the same number.
    payment: u32,
}

impl PaymentRecord {
    fn to_bytes(self) -> [u8; 8] {
        (u64::from(self.transaction) << 32 | u64::from(self.payment)).to_be_bytes()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let packed = u64::from_be_bytes(bytes.try_into().ok()?);
        Some(Self { transaction: (packed >> 32) as u32, payment: packed as u32 })
    }
}

/// A successful response to a `TransactionRequest`.
#[derive(Debug)]
pub(crate) enum TransactionResponse {
    Done,
    Producer(ProducerIdAndEpoch),
    Offset(Offset),
    Fetched(CommittedFetch),
}

impl TransactionResponse {
    pub(crate) fn unless_error(self, code: ErrorCode) -> Result<Self, ErrorCode> {
        if code.is_error() { Err(code) } else { Ok(self) }
    }
}

/// The response to a `read_committed` fetch of one partition.
#[derive(Debug)]
pub(crate) struct CommittedFetch {
    pub(crate) batches: Bytes,
    pub(crate) aborted: SortedSet<(Offset, ProducerId)>,
    pub(crate) last_stable_offset: Offset,
    pub(crate) high_watermark: Offset,
}

/// The error code that the simulator passes to a transactional client if its request received no response.
pub(crate) const NO_RESPONSE: ErrorCode = ErrorCode::RequestTimedOut;

/// The next action of a transactional workload client, which the simulator performs on the client's behalf.
#[derive(Clone, Debug)]
pub(crate) enum TransactionAction {
    Send(TransactionRequest),
    /// Sends a request whose response the client does not need to wait for.
    SendWithoutWaiting(TransactionRequest),
    /// Sleeps for the given number of milliseconds.
    Sleep(u64),
}

/// A client of the transactional workload: a transactional producer, or the `read_committed` consumer that
/// audits the results.
#[derive(Debug)]
pub(crate) enum TransactionActor {
    Writer(Box<TransactionalWriter>),
    Auditor(TransactionAuditor),
}

impl TransactionActor {
    pub(crate) fn all(rng: &mut Rng) -> [Self; ACTOR_COUNT] {
        let is_legacy = rng.happens(500);
        let mut writer = |id, role, is_legacy| {
            Self::Writer(Box::new(TransactionalWriter::new(id, role, is_legacy, rng.fork())))
        };
        [
            writer("payer-old", WriterRole::Payer, true),
            writer("payer-new", WriterRole::Payer, false),
            writer("copier", WriterRole::Copier, is_legacy),
            writer("copier", WriterRole::RivalCopier, !is_legacy),
            Self::Auditor(TransactionAuditor::default()),
        ]
    }

    /// Creates three extra producers for the input topic (`PAYMENTS`), and counts them in `history`. Their
    /// transactions stay open for a while and often abort. Three transactions can then overlap in one
    /// partition, and the last stable offset can fall inside aborted transactions.
    pub(crate) fn slow_payers(rng: &mut Rng, history: &mut TransactionHistory) -> Vec<Self> {
        let ids = ["dawdler-1", "dawdler-2", "dawdler-3"];
        history.slow_payers = ids.len();
        let slow_payer =
            |id| TransactionalWriter::new(id, WriterRole::Payer, rng.happens(500), rng.fork()).into_slow();
        ids.into_iter().map(slow_payer).map(|writer| Self::Writer(Box::new(writer))).collect()
    }

    /// Returns the client's next action, or `None` once the client has finished. After a request, the caller
    /// must call [`TransactionActor::handle_response`] before it calls this again.
    pub(crate) fn next_action(
        &mut self,
        history: &mut TransactionHistory,
        now: Timestamp,
    ) -> Option<TransactionAction> {
        match self {
            Self::Writer(writer) => writer.next_action(history, now),
            Self::Auditor(auditor) => auditor.next_action(history),
        }
    }

    pub(crate) fn handle_response(
        &mut self,
        history: &mut TransactionHistory,
        request: TransactionRequest,
        response: Result<TransactionResponse, ErrorCode>,
    ) {
        match self {
            Self::Writer(writer) => writer.handle_response(history, request, response),
            Self::Auditor(auditor) => auditor.handle_response(history, response),
        }
    }
}

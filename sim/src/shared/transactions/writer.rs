//! A transactional producer that commits, aborts, stalls and restarts, and whose requests are sometimes
//! delayed.
//!
//! It plans one transaction at a time as a queue of `WriterStep`s, and `next_action` takes the next step. A
//! retriable error repeats the step. Other errors abandon the transaction, by an abort or by requesting a new
//! epoch.

use super::{
    NO_RESPONSE, NamedPartition, PARTITIONS, PAYMENTS, PaymentRecord, RECEIPTS, TIMEOUT_MS,
    TransactionAction, TransactionHistory, TransactionOperation, TransactionRequest, TransactionResponse,
};
use crate::shared::rng::Rng;
use highwater_core::batch::{BatchBuilder, Codec, TransactionMarker};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;

pub(super) const NO_PRODUCER: ProducerIdAndEpoch =
    ProducerIdAndEpoch { id: ProducerId::NONE, epoch: ProducerEpoch(-1) };
/// The maximum number of records that a consume-transform-produce client copies from the input topic to the
/// output topic in one transaction.
const COPIED_PAYMENTS_MAX: usize = 8;
/// The probability, in thousandths, that a producer of the workload's input records crashes in its last
/// transaction and never restarts.
const PERMANENT_CRASH_PERMILLE: u32 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriterRole {
    Payer,
    Copier,
    /// A second consume-transform-produce client with the same transactional id as the first. It occasionally
    /// takes that id over, which fences the first client while it is still running.
    RivalCopier,
}

#[derive(Debug)]
enum WriterStep {
    /// Sends the operation, and retries it until a success or a non-retriable error.
    Send(TransactionOperation),
    /// Sends a request of an earlier transaction or epoch, as if the network had delayed it. The producer does
    /// not act on the response.
    SendDelayed(TransactionRequest),
    /// Sends a produce request without waiting for the response. The abort of its transaction follows
    /// immediately.
    SendWithoutWaiting(TransactionOperation),
    Sleep(u64),
    /// Simulates a crash and restart. The writer abandons its planned steps and its producer id, and then sends
    /// InitProducerId with the same transactional id.
    Crash,
}

#[derive(Debug)]
pub(crate) struct TransactionalWriter {
    id: &'static str,
    role: WriterRole,
    is_legacy: bool,
    rng: Rng,
    now: Timestamp,
    producer: ProducerIdAndEpoch,
    sequences: SortedMap<NamedPartition, i32>,
    plan: VecDeque<WriterStep>,
    transaction: u32,
    /// Whether the request in flight is an artificially delayed one, or one that the producer does not wait
    /// for. The producer does not act on the response to such a request.
    is_delayed: bool,
    /// Whether the request in flight came from a fenced producer: when it was sent, the coordinator had already
    /// granted a newer epoch for the same producer id. Always `false` for a `SendWithoutWaiting` step,
    /// after which the writer continues without awaiting the response.
    is_fenced: bool,
    /// Whether the producer must send InitProducerId before its next transaction. A client from before KIP-890
    /// needs a new epoch after a request without a response, because that request could still arrive during its
    /// next transaction.
    needs_new_epoch: bool,
    /// A request from an earlier producer epoch, saved to be sent later as a delayed request.
    stale_request: Option<TransactionRequest>,
    /// For each partition, the last record that the writer built for a transaction that it planned to commit.
    /// Later aborted records reuse that record's key, to test that compaction does not replace a committed
    /// record with an aborted one.
    last_committed_records: SortedMap<NamedPartition, PaymentRecord>,
    /// Whether the writer crashes permanently in its last transaction, which only the transaction timeout can
    /// then end.
    will_crash_permanently: bool,
    /// Whether a record of the writer's current transaction has been acknowledged.
    has_written: bool,
    /// Whether the writer sleeps before it ends each transaction, instead of between transactions.
    is_slow: bool,
}

impl TransactionalWriter {
    pub(super) fn new(id: &'static str, role: WriterRole, is_legacy: bool, mut rng: Rng) -> Self {
        let plan = VecDeque::from([WriterStep::Sleep(
            rng.within(1, if role == WriterRole::RivalCopier { 5000 } else { 50 }),
        )]);
        // Use a clone of the generator, so that this choice does not change the writer's behaviour before the
        // crash.
        let will_crash_permanently =
            role == WriterRole::Payer && rng.clone().fork().happens(PERMANENT_CRASH_PERMILLE);
        Self {
            will_crash_permanently,
            has_written: false,
            is_slow: false,
            id,
            role,
            is_legacy,
            rng,
            now: Timestamp(0),
            producer: NO_PRODUCER,
            sequences: SortedMap::new(),
            plan,
            transaction: 0,
            is_delayed: false,
            is_fenced: false,
            needs_new_epoch: true,
            stale_request: None,
            last_committed_records: SortedMap::new(),
        }
    }

    pub(super) fn into_slow(self) -> Self {
        Self { is_slow: true, ..self }
    }

    const fn request(&self, operation: TransactionOperation) -> TransactionRequest {
        TransactionRequest { id: self.id, producer: self.producer, is_legacy: self.is_legacy, operation }
    }

    pub(super) fn next_action(
        &mut self,
        history: &mut TransactionHistory,
        now: Timestamp,
    ) -> Option<TransactionAction> {
        self.now = now;
        let should_finish = if self.role == WriterRole::Copier {
            history.is_audit_complete
        } else {
            history.have_faults_ended
        };
        let can_finish = if self.will_crash_permanently { self.has_written } else { self.plan.is_empty() };
        if can_finish && should_finish {
            history.finished_payers += usize::from(self.role == WriterRole::Payer);
            return None;
        }
        if self.plan.is_empty() {
            self.plan_next(history);
        }
        let step = self.plan.pop_front()?;
        self.is_delayed = matches!(step, WriterStep::SendDelayed(_));
        let request = match step {
            WriterStep::Send(operation) => self.request(operation),
            WriterStep::SendDelayed(request) => request,
            WriterStep::SendWithoutWaiting(operation) => {
                (self.is_delayed, self.is_fenced) = (true, false);
                return Some(TransactionAction::SendWithoutWaiting(self.request(operation)));
            }
            WriterStep::Sleep(ms) => return Some(TransactionAction::Sleep(ms)),
            WriterStep::Crash => {
                self.crash();
                return self.next_action(history, now);
            }
        };
        if matches!(request.operation, TransactionOperation::EndTransaction(TransactionMarker::Commit))
            && !self.is_delayed
        {
            history.record_commit_sent(self.transaction);
        }
        self.is_fenced = history.is_fenced(request.producer);
        Some(TransactionAction::Send(request))
    }

    fn crash(&mut self) {
        // Treat the next planned write as in flight at the time of the crash.
        if let Some(WriterStep::Send(operation @ TransactionOperation::Produce(..))) = self.plan.pop_front() {
            self.stale_request = Some(self.request(operation));
        }
        (self.producer, self.needs_new_epoch) = (NO_PRODUCER, true);
        self.plan = VecDeque::from([WriterStep::Sleep(
            self.rng.within(1, if self.role == WriterRole::RivalCopier { 4000 } else { 400 }),
        )]);
    }

    fn random_partition(&mut self) -> i32 {
        self.rng.below(PARTITIONS as u64) as i32
    }

    fn plan_next(&mut self, history: &mut TransactionHistory) {
        if self.needs_new_epoch {
            return self.plan.push_back(WriterStep::Send(TransactionOperation::InitProducerId));
        }
        // Without this sleep, the next transaction races with the markers of the previous one.
        if self.rng.happens(600) && !history.have_faults_ended && !self.is_slow {
            self.plan.push_back(WriterStep::Sleep(self.rng.within(1, 900)));
        }
        if self.role == WriterRole::Payer {
            let payments = Vec::from_iter((0..self.rng.within(1, 3)).map(|_| history.new_payment()));
            self.plan_transaction(history, PAYMENTS, &payments, None);
        } else {
            let partition = self.random_partition();
            self.plan.push_back(WriterStep::Send(TransactionOperation::FetchOffset(partition)));
        }
    }

    fn plan_transaction(
        &mut self,
        history: &mut TransactionHistory,
        topic: &'static str,
        payments: &[u32],
        offset_commit: Option<TransactionOperation>,
    ) {
        self.transaction = history.begin_transaction();
        self.has_written = false;
        let aborts_permille = if self.is_slow { 600 } else { 250 };
        let marker = if self.rng.happens(aborts_permille) && !history.have_faults_ended {
            TransactionMarker::Abort
        } else {
            TransactionMarker::Commit
        };
        let partitions = Vec::from_iter(payments.iter().map(|_| (topic, self.random_partition())));
        // Clients may add a partition to which they never write.
        let unused_partition = self.rng.happens(200).then_some((RECEIPTS, 0));
        let mut operations = Vec::from_iter(self.is_legacy.then(|| {
            TransactionOperation::AddPartitions(partitions.iter().copied().chain(unused_partition).collect())
        }));
        operations.extend(
            partitions
                .iter()
                .zip(payments)
                .map(|(partition, payment)| self.build_write(*partition, *payment, marker)),
        );
        operations.extend(
            offset_commit.iter().filter(|_| self.is_legacy).map(|_| TransactionOperation::AddOffsets),
        );
        self.plan.extend(
            operations
                .into_iter()
                .chain(offset_commit)
                .chain([TransactionOperation::EndTransaction(marker)])
                .map(WriterStep::Send),
        );
        if self.is_slow {
            self.plan.insert(self.plan.len() - 1, WriterStep::Sleep(self.rng.within(100, 1500)));
        }
        if !history.have_faults_ended {
            self.inject_client_fault(history, partitions[0], marker);
        }
    }

    fn build_write(
        &mut self,
        partition: NamedPartition,
        payment: u32,
        marker: TransactionMarker,
    ) -> TransactionOperation {
        let record = PaymentRecord { transaction: self.transaction, payment };
        if marker == TransactionMarker::Commit {
            self.last_committed_records.insert(partition, record);
        }
        // An aborted record reuses the key of a committed record. Compaction must not drop the committed record
        // in its favour.
        let key = self.last_committed_records.get(&partition).unwrap_or(&record).to_bytes();
        let sequence = self.sequences.entry(partition).or_default();
        let mut builder = BatchBuilder::new(Codec::None)
            .idempotent(self.producer.id, self.producer.epoch, Sequence(*sequence))
            .transactional();
        *sequence += 1;
        builder.push(self.now, Some(&key), Some(&record.to_bytes()), &[]);
        TransactionOperation::Produce(partition, record, builder.build())
    }

    /// Randomly adds a client-side fault to the planned transaction: a stall near the timeout, a crash, a
    /// delayed or abandoned request, or a reused sequence number.
    fn inject_client_fault(
        &mut self,
        history: &mut TransactionHistory,
        partition: NamedPartition,
        marker: TransactionMarker,
    ) {
        let index = self.rng.within(1, self.plan.len() as u64 - 1) as usize;
        match self.rng.below(30) {
            0 => self.plan.insert(index, WriterStep::Sleep(TIMEOUT_MS as u64 + self.rng.within(0, 300) - 50)),
            1 => self.plan.insert(index, WriterStep::Crash),
            2..12 => {
                if let Some(stale_request) = self.stale_request.take() {
                    self.plan.insert(index, WriterStep::SendDelayed(stale_request));
                }
            }
            12..22 if marker == TransactionMarker::Abort => {
                let write = self.build_write(partition, history.new_payment(), marker);
                self.plan.extend([
                    WriterStep::Sleep(self.rng.within(0, 20)),
                    WriterStep::SendDelayed(self.request(write)),
                ]);
                self.needs_new_epoch |= self.is_legacy;
            }
            // A legacy client assumes that the aborted record never arrived, and reuses its sequence number
            // (ID-03).
            22..26 if marker == TransactionMarker::Abort => {
                *self.sequences.entry(partition).or_default() -= i32::from(self.is_legacy);
            }
            26.. if marker == TransactionMarker::Abort => {
                let first = self
                    .plan
                    .iter()
                    .position(|step| matches!(step, WriterStep::Send(TransactionOperation::Produce(..))));
                if let Some(WriterStep::Send(write)) =
                    first.and_then(|first| self.plan.split_off(first).pop_front())
                {
                    self.plan.extend([
                        WriterStep::SendWithoutWaiting(write),
                        WriterStep::Send(TransactionOperation::EndTransaction(marker)),
                    ]);
                    self.needs_new_epoch |= self.is_legacy;
                }
            }
            _ => {}
        }
    }

    pub(super) fn handle_response(
        &mut self,
        history: &mut TransactionHistory,
        request: TransactionRequest,
        result: Result<TransactionResponse, ErrorCode>,
    ) {
        // A deposed leader may still report a batch as a duplicate, but none of its new appends are
        // acknowledged.
        if let (TransactionOperation::Produce(..), Ok(_), true, true) =
            (&request.operation, &result, self.is_fenced, self.is_delayed)
        {
            history.report_violation("O29", format!("{request} was accepted after its epoch was fenced"));
        }
        match result {
            _ if self.is_delayed => {}
            Ok(response) => self.handle_success(history, request, response),
            Err(code) if code.is_retriable() => {
                self.needs_new_epoch |= self.is_legacy && code == NO_RESPONSE;
                self.plan.push_front(WriterStep::Send(request.operation));
                self.plan.push_front(WriterStep::Sleep(self.rng.within(10, 150)));
            }
            Err(ErrorCode::ProducerFenced)
                if matches!(request.operation, TransactionOperation::InitProducerId) =>
            {
                self.crash();
            }
            Err(ErrorCode::InvalidTxnState)
                if matches!(request.operation, TransactionOperation::EndTransaction(_)) =>
            {
                history.report_violation(
                    "O25",
                    format!("{request} failed with INVALID_TXN_STATE, which is fatal for a client"),
                );
            }
            Err(_) => {
                self.plan.clear();
                self.needs_new_epoch =
                    self.is_legacy || matches!(request.operation, TransactionOperation::EndTransaction(_));
                self.plan.push_back(if self.needs_new_epoch {
                    WriterStep::Sleep(10)
                } else {
                    WriterStep::Send(TransactionOperation::EndTransaction(TransactionMarker::Abort))
                });
            }
        }
    }

    fn handle_success(
        &mut self,
        history: &mut TransactionHistory,
        request: TransactionRequest,
        response: TransactionResponse,
    ) {
        if let TransactionResponse::Producer(producer) = response
            && std::mem::replace(&mut self.producer, producer) != producer
        {
            self.sequences.clear();
        }
        match (&request.operation, response) {
            (TransactionOperation::InitProducerId, _) => {
                self.needs_new_epoch = false;
                history.record_producer_init(self.producer);
            }
            (
                &TransactionOperation::Produce(topic_partition, record, _),
                TransactionResponse::Offset(offset),
            ) => {
                self.has_written = true;
                history.record_write(topic_partition, offset, record);
            }
            (TransactionOperation::CommitOffset { is_unknown_member: true, .. }, _) => {
                history.report_violation(
                    "O22",
                    format!("{request} was accepted from a member that is not in the group"),
                );
            }
            (&TransactionOperation::EndTransaction(marker), _) => {
                self.has_written = false;
                if marker == TransactionMarker::Commit {
                    history.record_commit_acknowledged(self.transaction);
                }
                if !self.is_legacy {
                    self.stale_request = Some(request);
                }
            }
            (&TransactionOperation::FetchOffset(partition), TransactionResponse::Offset(offset)) => {
                self.plan.push_back(WriterStep::Send(TransactionOperation::Fetch(
                    (PAYMENTS, partition),
                    offset.max(Offset::ZERO),
                )));
            }
            (&TransactionOperation::Fetch(topic_partition, from), TransactionResponse::Fetched(fetch)) => {
                let (mut payments, next) = history.record_fetch(topic_partition, from, &fetch);
                payments.truncate(COPIED_PAYMENTS_MAX);
                let Some(&(_, last)) = payments.last() else {
                    return self.plan.push_back(if next > from {
                        WriterStep::Send(TransactionOperation::Fetch(topic_partition, next))
                    } else {
                        WriterStep::Sleep(50)
                    });
                };
                let offset_commit = TransactionOperation::CommitOffset {
                    partition: topic_partition.1,
                    offset: last.plus(1),
                    is_unknown_member: self.rng.happens(80),
                };
                self.plan_transaction(
                    history,
                    RECEIPTS,
                    &Vec::from_iter(payments.iter().map(|(payment, _)| *payment)),
                    Some(offset_commit),
                );
            }
            _ => {}
        }
    }
}

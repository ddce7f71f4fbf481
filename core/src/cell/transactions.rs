//! The transaction methods of a partition's cell, which accept transactional batches, transactional offset
//! commits and markers.
//!
//! The first write of a transaction waits until the transaction coordinator has verified that it will send a
//! marker to this partition (KIP-890). Later writes of the same producer queue after it, which preserves their
//! order.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::OffsetCommitResponse;

use super::{CellWaiter, PartitionCell};
use crate::batch::{TransactionMarker, TransactionNumber, ValidBatch};
use crate::coordinator::group::requests::TxnOffsetCommit;
use crate::coordinator::group::{GroupCoordinator, GroupReply, GroupRequest};
use crate::coordinator::transaction::requests::{AdditionKind, Marked};
use crate::coordinator::transaction::{AddPartition, AddPartitionOrigin, TransactionCoordinator, TxnMessage};
use crate::coordinator::{CoordinatorRequest, ProducerIdAndEpoch};
use crate::guard;
use crate::ids::{Sequence, Token};
use crate::replica::producers::SequenceError;
use crate::replica::{Acks, ProduceError, ReplicaEffect, ReplicaInput, ReplicaReply};
use crate::sorted::SortedMap;
use crate::time::{Instant, Now};

/// The interval at which a partition resends its request to the transaction coordinator to verify a transaction
/// (KIP-890).
const VERIFY_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long writes wait for the transaction coordinator's verification before they are rejected.
const VERIFY_TIMEOUT: Duration = Duration::from_millis(1500);
/// The maximum number of writes per producer that can wait for the coordinator to verify their transaction.
/// Clients have at most five requests in flight.
const PENDING_WRITES_MAX: usize = 16;

/// Identifies the transaction to which a produce or offset commit request belongs.
#[derive(Clone, Copy, Debug)]
pub struct TransactionContext<'a> {
    /// The producer's transactional id.
    pub id: &'a str,
    /// Whether the broker adds the partition to the transaction on the client's behalf (KIP-890). Such a client
    /// uses a new producer epoch for each transaction.
    pub has_implicit_add: bool,
}

type OffsetCommitCallback<L> = Box<dyn FnOnce(&mut L, GroupReply) + Send>;

/// A produced batch or an offset commit that belongs to a transaction.
enum TransactionalWrite<L> {
    Batch(Token, ValidBatch, Acks),
    Offsets(Box<GroupRequest>, OffsetCommitCallback<L>),
}

/// A partition's in-flight request to the transaction coordinator to verify a producer's transaction (KIP-890),
/// with the writes that wait for the result.
struct PendingVerification<L> {
    key: AddPartitionOrigin,
    transactional_id: String,
    has_implicit_add: bool,
    writes: VecDeque<TransactionalWrite<L>>,
    retry_at: Instant,
    deadline: Instant,
}

impl<L> PendingVerification<L> {
    fn next_request(&mut self, now: Now) -> TxnMessage {
        self.retry_at = now.mono + VERIFY_RETRY_INTERVAL;
        let kind = if self.has_implicit_add { AdditionKind::AddByLeader } else { AdditionKind::VerifyOnly };
        TxnMessage::AddPartition(AddPartition::new(self.key, self.transactional_id.clone(), kind))
    }
}

/// A partition's state for verifying transactions with their coordinators before it accepts their writes.
pub(super) struct TransactionVerifications<L> {
    pending: SortedMap<ProducerIdAndEpoch, PendingVerification<L>>,
    pub(super) due_at: Option<Instant>,
    pub(super) unsent: Vec<TxnMessage>,
}

impl<L> TransactionVerifications<L> {
    pub(super) const fn new() -> Self {
        Self { pending: SortedMap::new(), due_at: None, unsent: Vec::new() }
    }
}

impl<L> fmt::Debug for TransactionVerifications<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.pending.keys()).finish()
    }
}

impl<W, L: 'static> PartitionCell<W, L> {
    /// Like [`ReplicaInput::Produce`], but a leader first verifies the batch's transaction with its
    /// coordinator, unless the transaction is already open in this partition (KIP-890).
    pub fn produce_in_transaction(
        &mut self,
        now: Now,
        transaction: TransactionContext<'_>,
        token: Token,
        batch: ValidBatch,
        acks: Acks,
    ) {
        let producer =
            ProducerIdAndEpoch { id: batch.header().producer_id, epoch: batch.header().producer_epoch };
        self.verify_and_write(now, transaction, producer, TransactionalWrite::Batch(token, batch, acks));
    }

    /// Passes a transactional offset commit to the group coordinator of this partition. A leader first verifies
    /// the transaction with its coordinator, unless the transaction is already open in this partition.
    /// `callback` receives the response exactly once.
    pub fn commit_offsets_in_transaction(
        &mut self,
        now: Now,
        transaction: TransactionContext<'_>,
        commit: TxnOffsetCommit,
        callback: impl FnOnce(&mut L, OffsetCommitResponse) + Send + 'static,
    ) {
        let (producer, request) = (commit.0, Box::new(commit.into_request()));
        let callback: OffsetCommitCallback<L> =
            Box::new(|host, reply| callback(host, TxnOffsetCommit::from_reply(reply)));
        self.verify_and_write(now, transaction, producer, TransactionalWrite::Offsets(request, callback));
    }

    fn verify_and_write(
        &mut self,
        now: Now,
        transaction: TransactionContext<'_>,
        producer: ProducerIdAndEpoch,
        write: TransactionalWrite<L>,
    ) {
        if let Some(verification) = self.verifications.pending.get_mut(&producer) {
            return match verification.writes.len() < PENDING_WRITES_MAX {
                true => verification.writes.push_back(write),
                false => self.reject_write(write, ErrorCode::CoordinatorNotAvailable),
            };
        }
        let state = self.replica.producers().get(producer.id);
        let is_open =
            state.is_some_and(|state| state.epoch == producer.epoch && state.open_transaction.is_some());
        // A replica that is not the leader needs no verification, because it rejects the write anyway.
        let Some(leader_epoch) =
            self.replica.leader_epoch().filter(|_| !guard!(TransactionVerified, is_open))
        else {
            return self.apply_write(now, producer, transaction.has_implicit_add, write);
        };
        let key = AddPartitionOrigin {
            partition: self.replica.partition(),
            producer,
            request_id: (leader_epoch, self.next_token()),
        };
        let mut verification = PendingVerification {
            key,
            transactional_id: transaction.id.to_owned(),
            has_implicit_add: transaction.has_implicit_add,
            writes: VecDeque::from([write]),
            retry_at: now.mono,
            deadline: now.mono + VERIFY_TIMEOUT,
        };
        self.verifications.unsent.push(verification.next_request(now));
        self.verifications.due_at.get_or_insert(verification.retry_at);
        self.verifications.pending.insert(producer, verification);
    }

    fn apply_write(
        &mut self,
        now: Now,
        producer: ProducerIdAndEpoch,
        has_implicit_add: bool,
        write: TransactionalWrite<L>,
    ) {
        let known_epoch = self.replica.producers().get(producer.id).map(|known_epoch| known_epoch.epoch);
        let is_leader = self.replica.leader_epoch().is_some();
        match write {
            TransactionalWrite::Batch(token, batch, acks) => {
                let base_sequence = batch.header().base_sequence;
                if has_implicit_add && is_leader && known_epoch.is_none() && base_sequence > Sequence(0) {
                    let error = SequenceError::OutOfOrder { base_sequence, last_sequence: Sequence(-1) };
                    return self.reject_batch(token, error.into());
                }
                self.handle_input(now, ReplicaInput::Produce { token, batch, acks, leader_epoch: None });
            }
            // Check the epoch first: if the replica rejected the append, the coordinator would reload its log.
            _ if is_leader && !guard!(ProducerEpochNotStale, known_epoch <= Some(producer.epoch)) => {
                self.reject_write(write, ErrorCode::ProducerFenced);
            }
            _ if self
                .coordinators
                .get::<GroupCoordinator>()
                .is_some_and(|groups| groups.has_unreplayed_marker_for(producer.id)) =>
            {
                self.reject_write(write, ErrorCode::CoordinatorLoadInProgress);
            }
            TransactionalWrite::Offsets(request, callback) => {
                self.coordinators.request::<GroupCoordinator>(now, *request, callback);
            }
        }
    }

    /// Rejects a write, and translates the transaction coordinator's error into a code that clients expect for
    /// this request type.
    fn reject_write(&mut self, write: TransactionalWrite<L>, error: ErrorCode) {
        let code = if error == ErrorCode::ProducerFenced { ErrorCode::InvalidProducerEpoch } else { error };
        let (token, batch) = match write {
            TransactionalWrite::Batch(token, batch, _) => (token, batch),
            TransactionalWrite::Offsets(request, callback) => {
                return self.coordinators.reject::<GroupCoordinator>(*request, code, callback);
            }
        };
        let (code, message) = match code {
            ErrorCode::CoordinatorNotAvailable => {
                self.replica.record_refusal(batch.header());
                // Producers retry after this code. They do not expect coordinator errors in a produce response.
                (ErrorCode::NotEnoughReplicas, "the coordinator of the transaction has not confirmed it yet")
            }
            ErrorCode::InvalidProducerEpoch => {
                (code, "the transaction has timed out or ended, or another producer has its transactional.id")
            }
            ErrorCode::TransactionAbortable => {
                (code, "the producer has not added this partition to an open transaction")
            }
            ErrorCode::InvalidProducerIdMapping => {
                (code, "the transactional.id has expired, or belongs to another producer id")
            }
            ErrorCode::RecordListTooLarge => (code, "the transaction has too many partitions"),
            _ => (code, "the coordinator has refused the transaction"),
        };
        self.reject_batch(token, ProduceError { code, message: message.to_owned() });
    }

    fn reject_batch(&mut self, token: Token, error: ProduceError) {
        self.outbox.push(ReplicaEffect::Reply { token, reply: ReplicaReply::Produced(Err(error)) });
    }

    /// Dispatches a message between a partition and a transaction coordinator. A verification result releases
    /// or rejects the waiting writes, and a marker is appended to this partition. Requests to add a partition,
    /// and confirmations of markers, go to the transaction coordinator that this partition hosts.
    pub fn handle_transaction_message(&mut self, now: Now, message: TxnMessage) {
        match message {
            TxnMessage::AddPartition(message) => self.coordinators.add_partition(now, message),
            TxnMessage::PartitionAdded(key, result) => {
                self.handle_verification_result(
                    now,
                    key,
                    result
                        .map_err(|code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
                );
            }
            TxnMessage::WriteMarker(decision, _) => {
                let token = self.next_token();
                self.write_marker(
                    now,
                    token,
                    decision.producer,
                    decision.marker,
                    decision.transaction_number,
                );
                self.insert_waiter(token, CellWaiter::Marker(Box::new(decision)));
            }
            TxnMessage::MarkerWritten(decision, partition) => {
                self.coordinators.request::<TransactionCoordinator>(
                    now,
                    Marked(decision, partition).into_request(),
                    |_, _| {},
                );
            }
        }
    }

    fn handle_verification_result(
        &mut self,
        now: Now,
        key: AddPartitionOrigin,
        result: Result<TransactionNumber, ErrorCode>,
    ) {
        let producer = key.producer;
        let is_final = match result {
            Ok(transaction_number) => {
                let last = self.replica.producers().last_marker(producer.id);
                guard!(
                    TransactionStillOpen,
                    last.is_none_or(|last| transaction_number.is_after(last.transaction_number))
                )
            }
            Err(error) => !error.is_coordinator_missing() && error != ErrorCode::ConcurrentTransactions,
        };
        let pending = &mut self.verifications.pending;
        let is_awaited = pending.get(&producer).is_some_and(|verification| verification.key == key);
        if !is_final || !is_awaited {
            return;
        }
        let PendingVerification { transactional_id, has_implicit_add, mut writes, .. } =
            pending.remove(&producer).expect("the verification was just found");
        let Err(error) = result else {
            return writes
                .into_iter()
                .for_each(|write| self.apply_write(now, producer, has_implicit_add, write));
        };
        // The other writes arrived after the verification request and may belong to the next transaction, so
        // they are verified again.
        if let Some(first) = writes.pop_front() {
            self.reject_write(first, error);
        }
        for write in writes {
            self.verify_and_write(
                now,
                TransactionContext { id: &transactional_id, has_implicit_add },
                producer,
                write,
            );
        }
    }

    /// Resends the due requests to verify a transaction with its coordinator, and rejects the writes whose
    /// verification has timed out.
    pub(super) fn handle_verification_timeouts(&mut self, now: Now) {
        let TransactionVerifications { pending, due_at, unsent, .. } = &mut self.verifications;
        if due_at.is_none_or(|at| at > now.mono) {
            return;
        }
        let expired = pending.take_if(|_, verification| verification.deadline <= now.mono);
        unsent.extend(
            pending
                .values_mut()
                .filter(|verification| verification.retry_at <= now.mono)
                .map(|verification| verification.next_request(now)),
        );
        *due_at = pending.values().map(|verification| verification.retry_at).min();
        for (_, verification) in expired {
            for write in verification.writes {
                self.reject_write(write, ErrorCode::CoordinatorNotAvailable);
            }
        }
    }

    /// Appends a transaction marker. As for [`ReplicaInput::Produce`], `token` receives a reply once the marker
    /// is committed. Rejects the marker with CONCURRENT_TRANSACTIONS while this partition's group coordinator
    /// has a pending append for the producer.
    pub fn write_marker(
        &mut self,
        now: Now,
        token: Token,
        producer: ProducerIdAndEpoch,
        marker: TransactionMarker,
        transaction_number: TransactionNumber,
    ) {
        if self
            .coordinators
            .get::<GroupCoordinator>()
            .is_some_and(|groups| groups.has_pending_append_for(producer.id))
        {
            return self.reject_batch(token, ErrorCode::ConcurrentTransactions.into());
        }
        let (batch, previous_end) = (
            marker.batch((producer.id, producer.epoch), transaction_number, now.wall),
            self.replica.next_offset(),
        );
        self.handle_input(now, ReplicaInput::Produce { token, batch, acks: Acks::All, leader_epoch: None });
        if self.replica.next_offset() > previous_end {
            self.coordinators.observe_marker(now, self.replica.next_offset(), marker, producer);
        }
    }
}

/// Whether `reply` to a marker write means that the coordinator can stop resending the marker: the partition
/// has either committed it, or knows a later producer epoch and will never accept it.
pub(super) const fn is_marker_complete(reply: &ReplicaReply) -> bool {
    matches!(
        reply,
        ReplicaReply::Produced(Ok(_) | Err(ProduceError { code: ErrorCode::InvalidProducerEpoch, .. }))
    )
}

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

use super::{Cell, Waiting};
use crate::batch::{Marker, TransactionNumber, ValidBatch};
use crate::coordinator::group::questions::TxnOffsetCommit;
use crate::coordinator::group::{GroupCoordinator, GroupReply, GroupRequest};
use crate::coordinator::transaction::questions::{AdditionKind, Marked};
use crate::coordinator::transaction::{AddPartition, Asking, TransactionCoordinator, TxnMessage};
use crate::coordinator::{Producer, Question};
use crate::guard;
use crate::ids::{Sequence, Token};
use crate::replica::producers::SequenceError;
use crate::replica::{Acks, Effect, Input, ProduceError, Reply};
use crate::sorted::SortedMap;
use crate::time::{Instant, Now};

/// The interval at which a verification request is resent to the transaction coordinator.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// How long writes wait for the transaction coordinator's verification before they are rejected.
const WAIT_MAX: Duration = Duration::from_millis(1500);
/// The maximum number of writes per producer that can wait for verification. Clients have at most five requests
/// in flight.
const WAITING_MAX: usize = 16;
/// The maximum number of producers for which the sequence of a rejected first batch is remembered.
const REFUSED_MAX: usize = 1000;

/// Identifies the transaction to which a produce or offset commit request belongs.
#[derive(Clone, Copy, Debug)]
pub struct InTransaction<'a> {
    /// The producer's transactional id.
    pub id: &'a str,
    /// Whether the broker adds the partition to the transaction on the client's behalf (KIP-890). Such a client
    /// uses a new producer epoch for each transaction.
    pub is_implied: bool,
}

type Committed<L> = Box<dyn FnOnce(&mut L, GroupReply) + Send>;

/// A produced batch or an offset commit that belongs to a transaction.
enum Write<L> {
    Batch(Token, ValidBatch, Acks),
    Offsets(Box<GroupRequest>, Committed<L>),
}

/// A verification in progress at the transaction coordinator, with the producer's writes that wait for it.
struct Waits<L> {
    asking: Asking,
    id: String,
    is_implied: bool,
    writes: VecDeque<Write<L>>,
    ask_at: Instant,
    until: Instant,
}

impl<L> Waits<L> {
    fn ask(&mut self, now: Now) -> TxnMessage {
        self.ask_at = now.mono + ASK_INTERVAL;
        let kind = if self.is_implied { AdditionKind::Implied } else { AdditionKind::Verified };
        TxnMessage::AddPartition(AddPartition::new(self.asking, self.id.clone(), kind))
    }
}

/// A partition's state for verifying transactions with their coordinators before it accepts their writes.
pub(super) struct Verifications<L> {
    waiting: SortedMap<Producer, Waits<L>>,
    /// For each producer that the log does not know yet, the base sequence of its first rejected batch. The
    /// producer will retry that batch, so a later batch must not be appended before it.
    refused: SortedMap<Producer, Sequence>,
    pub(super) due_at: Option<Instant>,
    pub(super) unsent: Vec<TxnMessage>,
}

impl<L> Verifications<L> {
    pub(super) const fn new() -> Self {
        Self { waiting: SortedMap::new(), refused: SortedMap::new(), due_at: None, unsent: Vec::new() }
    }
}

impl<L> fmt::Debug for Verifications<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.waiting.keys()).finish()
    }
}

impl<W, L: 'static> Cell<W, L> {
    /// Like [`Input::Produce`], but first verifies the batch's transaction with its coordinator if necessary.
    pub fn produce_in(
        &mut self,
        now: Now,
        transaction: InTransaction<'_>,
        token: Token,
        batch: ValidBatch,
        acks: Acks,
    ) {
        let producer = Producer { id: batch.header().producer_id, epoch: batch.header().producer_epoch };
        self.write_in(now, transaction, producer, Write::Batch(token, batch, acks));
    }

    /// Passes a transactional offset commit to the group coordinator in this cell, after verifying the
    /// transaction if necessary. `callback` receives the response exactly once.
    pub fn commit_offsets_in(
        &mut self,
        now: Now,
        transaction: InTransaction<'_>,
        commit: TxnOffsetCommit,
        then: impl FnOnce(&mut L, OffsetCommitResponse) + Send + 'static,
    ) {
        let (producer, request) = (commit.0, Box::new(commit.into_request()));
        let then: Committed<L> = Box::new(|host, reply| then(host, TxnOffsetCommit::answer(reply)));
        self.write_in(now, transaction, producer, Write::Offsets(request, then));
    }

    fn write_in(&mut self, now: Now, transaction: InTransaction<'_>, producer: Producer, write: Write<L>) {
        if let Some(waits) = self.verifications.waiting.get_mut(&producer) {
            return match waits.writes.len() < WAITING_MAX {
                true => waits.writes.push_back(write),
                false => self.refuse_write(producer, write, ErrorCode::CoordinatorNotAvailable),
            };
        }
        let known = self.replica.producers().get(producer.id);
        let is_open =
            known.is_some_and(|known| known.epoch == producer.epoch && known.open_transaction.is_some());
        // A replica that is not the leader needs no verification, because it rejects the write anyway.
        let Some(leader_epoch) =
            self.replica.leader_epoch().filter(|_| !guard!(TransactionVerified, is_open))
        else {
            return self.take_write(now, producer, transaction.is_implied, write);
        };
        let asking =
            Asking { partition: self.replica.partition(), producer, question: (leader_epoch, self.token()) };
        let mut waits = Waits {
            asking,
            id: transaction.id.to_owned(),
            is_implied: transaction.is_implied,
            writes: VecDeque::from([write]),
            ask_at: now.mono,
            until: now.mono + WAIT_MAX,
        };
        self.verifications.unsent.push(waits.ask(now));
        self.verifications.due_at.get_or_insert(waits.ask_at);
        self.verifications.waiting.insert(producer, waits);
    }

    fn take_write(&mut self, now: Now, producer: Producer, is_implied: bool, write: Write<L>) {
        let known = self.replica.producers().get(producer.id).map(|known| known.epoch);
        let leads = self.replica.leader_epoch().is_some();
        match write {
            Write::Batch(token, batch, acks) => {
                let base_sequence = batch.header().base_sequence;
                let first = if is_implied {
                    Some(Sequence(0))
                } else {
                    self.verifications.refused.get(&producer).copied()
                };
                if let Some(first) = first.filter(|first| leads && known.is_none() && *first < base_sequence)
                {
                    let error =
                        SequenceError::OutOfOrder { base_sequence, last_sequence: Sequence(first.0 - 1) };
                    return self.refuse_batch(token, error.into());
                }
                self.verifications.refused.remove(&producer);
                self.input(now, Input::Produce { token, batch, acks, leader_epoch: None });
            }
            // Check the epoch first: if the replica rejected the append, the coordinator would reload its log.
            _ if leads && !guard!(ProducerEpochNotStale, known <= Some(producer.epoch)) => {
                self.refuse_write(producer, write, ErrorCode::ProducerFenced);
            }
            _ if self
                .coordinators
                .get::<GroupCoordinator>()
                .is_some_and(|groups| groups.awaits_marker_of(producer.id)) =>
            {
                self.refuse_write(producer, write, ErrorCode::CoordinatorLoadInProgress);
            }
            Write::Offsets(request, then) => {
                self.coordinators.request::<GroupCoordinator>(now, *request, then);
            }
        }
    }

    /// Rejects a write, and translates the transaction coordinator's error into a code that clients expect for
    /// this request type.
    fn refuse_write(&mut self, producer: Producer, write: Write<L>, error: ErrorCode) {
        let code = if error == ErrorCode::ProducerFenced { ErrorCode::InvalidProducerEpoch } else { error };
        let (token, batch) = match write {
            Write::Batch(token, batch, _) => (token, batch),
            Write::Offsets(request, then) => {
                return self.coordinators.refuse::<GroupCoordinator>(*request, code, then);
            }
        };
        let (code, message) = match code {
            ErrorCode::CoordinatorNotAvailable => {
                let refused = &mut self.verifications.refused;
                if refused.len() >= REFUSED_MAX {
                    refused.pop_first();
                }
                let first = refused.entry(producer).or_insert(batch.header().base_sequence);
                *first = batch.header().base_sequence.min(*first);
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
        self.refuse_batch(token, ProduceError { code, message: message.to_owned() });
    }

    fn refuse_batch(&mut self, token: Token, error: ProduceError) {
        self.outbox.push(Effect::Reply { token, reply: Reply::Produced(Err(error)) });
    }

    /// Handles a message from a transaction coordinator to this partition, or from a partition to the
    /// transaction coordinator in this cell.
    pub fn transaction_message(&mut self, now: Now, message: TxnMessage) {
        match message {
            TxnMessage::AddPartition(message) => self.coordinators.add_partition(now, message),
            TxnMessage::PartitionAdded(asking, answer) => {
                self.partition_added(
                    now,
                    asking,
                    answer
                        .map_err(|code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
                );
            }
            TxnMessage::Mark(decision, _) => {
                let token = self.token();
                self.write_marker(
                    now,
                    token,
                    decision.producer,
                    decision.marker,
                    decision.transaction_number,
                );
                self.remember(token, Waiting::Marker(Box::new(decision)));
            }
            TxnMessage::Marked(decision, partition) => {
                self.coordinators.request::<TransactionCoordinator>(
                    now,
                    Marked(decision, partition).into_request(),
                    |_, _| {},
                );
            }
        }
    }

    fn partition_added(&mut self, now: Now, asking: Asking, answer: Result<TransactionNumber, ErrorCode>) {
        let producer = asking.producer;
        let is_final = match answer {
            Ok(transaction_number) => {
                let last = self.replica.producers().last_marker(producer.id);
                guard!(
                    TransactionStillOpen,
                    last.is_none_or(|last| transaction_number.follows(last.transaction_number))
                )
            }
            Err(error) => !error.is_coordinator_missing() && error != ErrorCode::ConcurrentTransactions,
        };
        let waiting = &mut self.verifications.waiting;
        let is_awaited = waiting.get(&producer).is_some_and(|waits| waits.asking == asking);
        if !is_final || !is_awaited {
            return;
        }
        let Waits { id, is_implied, mut writes, .. } = waiting.remove(&producer).expect("the verification was just found");
        let Err(error) = answer else {
            return writes.into_iter().for_each(|write| self.take_write(now, producer, is_implied, write));
        };
        // The other writes arrived after the verification request and may belong to the next transaction, so
        // they are verified again.
        if let Some(first) = writes.pop_front() {
            self.refuse_write(producer, first, error);
        }
        for write in writes {
            self.write_in(now, InTransaction { id: &id, is_implied }, producer, write);
        }
    }

    /// Resends the verification requests that are due, and rejects the writes whose verification has timed out.
    pub(super) fn verifications_due(&mut self, now: Now) {
        let Verifications { waiting, due_at, unsent, .. } = &mut self.verifications;
        if due_at.is_none_or(|at| at > now.mono) {
            return;
        }
        let over = waiting.take_if(|_, waits| waits.until <= now.mono);
        unsent.extend(
            waiting.values_mut().filter(|waits| waits.ask_at <= now.mono).map(|waits| waits.ask(now)),
        );
        *due_at = waiting.values().map(|waits| waits.ask_at).min();
        for (producer, waits) in over {
            for write in waits.writes {
                self.refuse_write(producer, write, ErrorCode::CoordinatorNotAvailable);
            }
        }
    }

    /// Appends a transaction marker. As for [`Input::Produce`], `token` receives a reply once the marker is
    /// committed.
    pub fn write_marker(
        &mut self,
        now: Now,
        token: Token,
        producer: Producer,
        marker: Marker,
        transaction_number: TransactionNumber,
    ) {
        if self.coordinators.get::<GroupCoordinator>().is_some_and(|groups| groups.appends_for(producer.id)) {
            return self.refuse_batch(token, ErrorCode::ConcurrentTransactions.into());
        }
        let (batch, before) = (
            marker.batch((producer.id, producer.epoch), transaction_number, now.wall),
            self.replica.next_offset(),
        );
        self.input(now, Input::Produce { token, batch, acks: Acks::All, leader_epoch: None });
        if self.replica.next_offset() > before {
            self.coordinators.see_marker(now, self.replica.next_offset(), marker, producer);
        }
    }
}

/// Whether `reply` to a marker write means that the coordinator can stop resending the marker: the partition
/// has either committed it, or knows a later producer epoch and will never accept it.
pub(super) const fn is_marked(reply: &Reply) -> bool {
    matches!(reply, Reply::Produced(Ok(_) | Err(ProduceError { code: ErrorCode::InvalidProducerEpoch, .. })))
}

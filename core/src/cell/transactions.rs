//! A partition's part in transactions: it takes their records, a group's offsets, and their markers.
//!
//! The first write of a transaction waits until the coordinator has confirmed that it will send a marker here (KIP-890).
//! Later writes of that producer wait behind it, so that they keep their order.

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

/// How often the coordinator is asked, and for how long.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_millis(1500);
/// How many writes of one producer wait. Clients have five on their way.
const WAITING_MAX: usize = 16;
/// Of how many producers a refused first batch is remembered.
const REFUSED_MAX: usize = 1000;

/// The transaction that a request names.
#[derive(Clone, Copy, Debug)]
pub struct InTransaction<'a> {
    /// Its transactional id.
    pub id: &'a str,
    /// Whether the client leaves it to the broker to add the partition. Such a client has a new epoch for each transaction.
    pub is_implied: bool,
}

type Committed<L> = Box<dyn FnOnce(&mut L, GroupReply) + Send>;

enum Write<L> {
    Batch(Token, ValidBatch, Acks),
    Offsets(Box<GroupRequest>, Committed<L>),
}

/// The writes of one producer that wait for its coordinator.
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

/// What waits in a cell for coordinators of transactions.
pub(super) struct Verifications<L> {
    waiting: SortedMap<Producer, Waits<L>>,
    /// The base sequence of the first batch that was refused, for each producer that the log does not know yet. The producer
    /// will retry that batch, so a later one must not be appended before it.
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
    /// As [`Input::Produce`], for a batch of a transaction.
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

    /// Hands the offsets of a transaction to the group coordinator that lives here. `then` gets the answer, exactly once.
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
        // Whoever does not lead refuses the write by itself.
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
            // An append that the replica refuses would make the coordinator read its log again.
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

    /// Passes the error of a transaction's coordinator on, in a code that clients expect from this request.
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
                // Producers send again after this code; they know no errors of coordinators here.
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

    /// Takes a message of a coordinator, or one for the coordinator that lives here.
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
        let Waits { id, is_implied, mut writes, .. } = waiting.remove(&producer).expect("it was just found");
        let Err(error) = answer else {
            return writes.into_iter().for_each(|write| self.take_write(now, producer, is_implied, write));
        };
        // The others came after the question, perhaps in the next transaction.
        if let Some(first) = writes.pop_front() {
            self.refuse_write(producer, first, error);
        }
        for write in writes {
            self.write_in(now, InTransaction { id: &id, is_implied }, producer, write);
        }
    }

    /// Asks again, and gives up where the coordinator has been silent for too long.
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

    /// Appends a marker. `token` is answered as for [`Input::Produce`], once the marker is committed.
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

/// Whether a partition that gave this reply to a marker needs it no longer. One that knows a later epoch never takes it.
pub(super) const fn is_marked(reply: &Reply) -> bool {
    matches!(reply, Reply::Produced(Ok(_) | Err(ProduceError { code: ErrorCode::InvalidProducerEpoch, .. })))
}

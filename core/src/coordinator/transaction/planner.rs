//! Plans the state transitions, replies and markers of one transactional id, in response to requests and
//! timers.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::joining::Joining;
use super::questions::{Addition, AdditionKind, Applicant, NEEDS_PRODUCER_ID, TransactionResult};
use super::state::{Cause, record};
use super::{
    Decision, Ending, Held, Status, Transaction, TransactionCoordinator, TransactionDurable,
    TransactionEvent, TransactionReply, TransactionRequest, TransactionTimer, TransactionVolatile,
};
use crate::batch::{Marker, TransactionNumber};
use crate::coordinator::{Coordinator, Plan, Producer, batch_bytes};
use crate::ids::{ProducerId, Token, TopicPartition};
use crate::time::Now;
use crate::{guard, planted};

/// The base delay before markers are sent again. The delay grows linearly during the first `BACKOFF_ROUNDS_MAX`
/// rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const ROUNDS_GROWING: u32 = 5;
/// The round of marker retries in which the coordinator logs the transaction as stuck. It is reached after
/// about ten seconds.
const ROUND_REPORTED: u32 = 23;
/// How long a request waits for the previous transaction to complete before it is rejected.
const HELD_TIME_MAX: Duration = Duration::from_secs(1);
/// The maximum number of requests that wait for one transaction to complete.
const HELD_MAX: usize = 10_000;
/// The maximum length of a persisted client description, in characters.
const CLIENT_CHARS_MAX: usize = 200;
/// The bytes reserved for fields that later records of a transaction add to the record that lists its
/// partitions.
const RECORD_GROWTH_BYTES: usize = 128;

/// The error for a request that must wait until the previous transaction's markers are committed.
const BUSY: ErrorCode = ErrorCode::ConcurrentTransactions;

/// Builds one plan for one transactional id. A plan may contain several transitions, and each sees the state
/// that the previous transition stored.
pub(super) struct TransactionPlanner<'a> {
    coordinator: &'a TransactionCoordinator,
    now: Now,
    id: &'a str,
    /// The transaction's state in the log before this plan; `None` for an unknown transactional id.
    logged: Option<&'a Transaction>,
    /// The latest state that this plan has appended, which supersedes `logged`.
    stored: Option<Transaction>,
    volatile: &'a mut TransactionVolatile,
    plan: &'a mut Plan<TransactionCoordinator>,
}

impl<'a> TransactionPlanner<'a> {
    pub(super) fn new(
        coordinator: &'a TransactionCoordinator,
        now: Now,
        id: &'a str,
        durable: &'a TransactionDurable,
        volatile: &'a mut TransactionVolatile,
        plan: &'a mut Plan<TransactionCoordinator>,
    ) -> Self {
        Self { coordinator, now, id, logged: durable.transactions.get(id), stored: None, volatile, plan }
    }

    fn current(&self) -> Option<&Transaction> {
        self.stored.as_ref().or(self.logged)
    }

    fn store(&mut self, mut transaction: Transaction) {
        transaction.updated = self.now.wall;
        self.plan.append(record(self.id, Some(&transaction)));
        self.stored = Some(transaction);
    }

    fn arm(&mut self, after: Duration) {
        self.plan.arm(TransactionTimer::Of(self.id.to_owned()), self.now.mono + after);
    }

    fn transaction_number(&self, transaction: &Transaction) -> TransactionNumber {
        TransactionNumber { coordinator_epoch: self.plan.epoch(), number: transaction.number }
    }

    pub(super) fn request(&mut self, token: Token, request: TransactionRequest, has_fenced: bool) {
        match &request {
            TransactionRequest::Add(_, addition) if self.may_wait(addition) => {
                return self.join(token, addition);
            }
            // Pending additions arrived first, and these requests may end their transaction.
            TransactionRequest::Init(..) | TransactionRequest::End(..) => self.add_joining(),
            _ => {}
        }
        let was_ending = self.volatile.ending.contains_key(self.id);
        let reply = match &request {
            TransactionRequest::Init(_, applicant, unused) => {
                TransactionReply::Init(self.init(applicant, *unused, has_fenced))
            }
            TransactionRequest::Add(_, addition) => TransactionReply::Add(self.add(addition)),
            TransactionRequest::End(_, outcome, unused) => TransactionReply::End(self.end(*outcome, *unused)),
            TransactionRequest::Marked(decision, partition) => {
                self.marked(decision, *partition);
                return self.plan.reply_now(token, TransactionReply::Marked(()));
            }
            TransactionRequest::Describe(_) | TransactionRequest::List(_) => {
                unreachable!("read-only requests do not use the planner")
            }
        };
        match (&request, &reply) {
            (
                _,
                TransactionReply::Init(Err(BUSY))
                | TransactionReply::Add(Err(BUSY))
                | TransactionReply::End(Err(BUSY)),
            ) => {
                let until = self.now.mono + HELD_TIME_MAX;
                match self.volatile.ending.get_mut(self.id).filter(|ending| ending.held.len() < HELD_MAX) {
                    Some(ending) => {
                        ending.held.push_back(Held { token, request, until, has_fenced: !was_ending });
                    }
                    None => self.plan.reply_now(token, reply),
                }
            }
            (
                _,
                TransactionReply::Init(Err(NEEDS_PRODUCER_ID))
                | TransactionReply::End(Err(NEEDS_PRODUCER_ID)),
            ) => self.plan.reply_now(token, reply),
            (_, TransactionReply::Add(Ok(_))) if planted!(TransactionLogged, true, false) => {
                self.plan.reply_now(token, reply);
            }
            // No confirming record is needed: the partition detects an outdated reply by its transaction
            // number.
            (TransactionRequest::Add(_, addition), TransactionReply::Add(Ok(_)))
                if addition.kind != AdditionKind::Announced =>
            {
                self.plan.reply_committed(token, reply);
            }
            _ => self.reply_confirmed(token, reply),
        }
    }

    /// Whether `addition` should be batched: it comes from a leader and adds a new partition to a large ongoing
    /// transaction.
    fn may_wait(&self, addition: &Addition) -> bool {
        let Ok(current) = self.held_by(addition.producer) else { return false };
        addition.kind == AdditionKind::Implied
            && current.status == Status::Ongoing
            && current.partitions().nth(self.coordinator.config.large_partitions_min - 1).is_some()
            && addition.partitions.iter().any(|(at, _)| !current.includes(*at))
    }

    /// Adds a leader's request to the batch of pending additions, and flushes the batch if it is due.
    fn join(&mut self, token: Token, addition: &Addition) {
        let (now, current) = (self.now.mono, self.stored.as_ref().or(self.logged));
        let begin = || Joining::begin(now, addition, current.map_or(0, |it| it.partitions().count()));
        match self.volatile.joining.entry(self.id.to_owned()).or_insert_with(begin).take(now, token, addition)
        {
            Some(until) => self.plan.arm(TransactionTimer::Joining(self.id.to_owned()), until),
            None => self.add_joining(),
        }
    }

    /// Adds all pending partitions to the transaction with one record, and replies to their leaders.
    pub(super) fn add_joining(&mut self) {
        let Some(Joining { addition, tokens, .. }) = self.volatile.joining.remove(self.id) else { return };
        self.plan.cancel(TransactionTimer::Joining(self.id.to_owned()));
        let added = self.add(&addition);
        for token in tokens {
            match added {
                Ok(_) => self.plan.reply_committed(token, TransactionReply::Add(added)),
                Err(_) => self.reply_confirmed(token, TransactionReply::Add(added)),
            }
        }
    }

    /// Replies once a record of this plan is committed, and rewrites the current state if the plan has no
    /// record. A deposed coordinator could otherwise fence a healthy producer or report the wrong transaction
    /// as committed; it cannot commit a record, so it never sends the reply.
    fn reply_confirmed(&mut self, token: Token, reply: TransactionReply) {
        if !guard!(TransactionAnswerConfirmed, !self.plan.records().is_empty()) {
            self.plan.append(record(self.id, self.logged));
        }
        self.plan.reply_committed(token, reply);
    }

    /// Returns the transactional id's state if `producer` is its current owner. Fails with `ProducerFenced` or
    /// `InvalidProducerIdMapping` otherwise.
    fn held_by(&self, producer: Producer) -> Result<&Transaction, ErrorCode> {
        let transaction = self.current().ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let holder = transaction.holder();
        if producer.id != holder.id {
            let was_holder =
                producer.id == transaction.producer.id || Some(producer.id) == transaction.previous_id;
            return Err(if was_holder {
                ErrorCode::ProducerFenced
            } else {
                ErrorCode::InvalidProducerIdMapping
            });
        }
        let is_current = guard!(TransactionEpoch, producer.epoch == holder.epoch)
            && holder.epoch <= self.coordinator.config.epoch_last;
        if is_current { Ok(transaction) } else { Err(ErrorCode::ProducerFenced) }
    }

    /// Switches to an unused producer id if the current producer id's epochs are exhausted. Fails with
    /// `NEEDS_PRODUCER_ID` if the request supplied none.
    fn renew_id(&self, transaction: &mut Transaction, unused: Option<ProducerId>) -> Result<(), ErrorCode> {
        if transaction.holder().epoch > self.coordinator.config.epoch_last {
            transaction.next_id = Some(unused.ok_or(NEEDS_PRODUCER_ID)?);
        }
        Ok(())
    }

    fn init(
        &mut self,
        applicant: &Applicant,
        unused: Option<ProducerId>,
        has_fenced: bool,
    ) -> Result<Producer, ErrorCode> {
        if !(1..=self.coordinator.config.timeout_ms_max).contains(&applicant.timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let mut next = match self.current().cloned() {
            None => Transaction::new(unused.ok_or(NEEDS_PRODUCER_ID)?),
            Some(current) if has_fenced => current,
            Some(current) => self.take_over(current, applicant.was)?,
        };
        self.renew_id(&mut next, unused)?;
        let client: String = applicant.client.chars().take(CLIENT_CHARS_MAX).collect();
        // An operator's tool uses the producer's id and epoch, so only the client description distinguishes it
        // from the producer.
        let is_other_client = applicant.was.is_some() && !next.client.is_empty() && next.client != client;
        if is_other_client && next.status == Status::Complete(Marker::Abort) {
            let (id, by) = (self.id.to_owned(), client.clone());
            self.plan.event(TransactionEvent::AbortedBy { id, client: next.client.clone(), by });
        }
        next.close(Status::Empty);
        next.former = applicant.was.map(|was| (was, Cause::InitProducerId));
        (next.timeout_ms, next.client) = (applicant.timeout_ms, client);
        let producer = next.producer;
        self.store(next);
        Ok(producer)
    }

    /// Bumps the producer epoch for an InitProducerId, unless the caller had the previous epoch and the current
    /// epoch is still unused. Aborts an ongoing transaction, and fails with `BUSY` until its markers are
    /// committed.
    fn take_over(&mut self, mut next: Transaction, was: Option<Producer>) -> Result<Transaction, ErrorCode> {
        let is_behind = was.is_some_and(|was| next.cause_for(was).is_some());
        if !is_behind && was.is_some_and(|was| self.held_by(was).is_err()) {
            return Err(ErrorCode::ProducerFenced);
        }
        if let Status::Prepare(_) = next.status {
            return Err(BUSY);
        }
        if !is_behind {
            next.end_epoch(was.map(|_| Cause::InitProducerId));
        }
        if next.status != Status::Ongoing {
            return Ok(next);
        }
        if was.is_none() {
            self.plan.event(TransactionEvent::Fenced { id: self.id.to_owned(), client: next.client.clone() });
        }
        self.decide(next, Marker::Abort);
        Err(BUSY)
    }

    fn add(&mut self, addition: &Addition) -> Result<TransactionNumber, ErrorCode> {
        let current = self.held_by(addition.producer)?;
        if let Status::Prepare(_) = current.status {
            return Err(BUSY);
        }
        if addition.partitions.iter().all(|(at, _)| current.includes(*at)) {
            return Ok(self.transaction_number(current));
        }
        if addition.kind == AdditionKind::Verified {
            return Err(ErrorCode::TransactionAbortable);
        }
        let mut next = current.clone();
        for (at, name) in &addition.partitions {
            next.topics
                .entry(at.topic_id)
                .or_insert_with(|| (name.clone(), [].into()))
                .1
                .insert(at.partition);
        }
        if batch_bytes([&record(self.id, Some(&next))]) + RECORD_GROWTH_BYTES
            > self.coordinator.append_bytes_max
        {
            return Err(ErrorCode::RecordListTooLarge);
        }
        next.metadata_offset = next.metadata_offset.max(addition.metadata_offset);
        if next.status != Status::Ongoing {
            (next.status, next.started, next.former) = (Status::Ongoing, self.now.wall, None);
            next.number = next.number.plus(1);
            self.arm(self.time_left(&next));
        }
        let transaction_number = self.transaction_number(&next);
        self.store(next);
        Ok(transaction_number)
    }

    fn end(
        &mut self,
        TransactionResult { producer, marker, ends_epoch }: TransactionResult,
        unused: Option<ProducerId>,
    ) -> Result<Producer, ErrorCode> {
        let mut next = self.current().ok_or(ErrorCode::InvalidProducerIdMapping)?.clone();
        let as_decided = if next.status.marker() == Some(marker) {
            Ok(next.holder())
        } else {
            Err(ErrorCode::InvalidTxnState)
        };
        match next.cause_for(producer).filter(|_| ends_epoch) {
            Some(Cause::EndTxn) => return as_decided,
            // The producer's abort agrees with the timeout, and no other producer has taken over, so the
            // producer may continue.
            Some(Cause::Timeout) if marker == Marker::Abort => {}
            _ => {
                self.held_by(producer)?;
                match next.status {
                    Status::Ongoing => {}
                    _ if !ends_epoch => return as_decided,
                    // A first write may be in flight, so an abort bumps the epoch even though no transaction is
                    // open.
                    _ if marker == Marker::Abort => {}
                    _ => return Err(ErrorCode::InvalidTxnState),
                }
                if planted!(TransactionEndsEpoch, false, ends_epoch) {
                    next.end_epoch(Some(Cause::EndTxn));
                }
            }
        }
        if let Status::Prepare(_) = next.status {
            return Err(BUSY);
        }
        self.renew_id(&mut next, unused)?;
        let holder = next.holder();
        self.decide(next, marker);
        Ok(holder)
    }

    fn decide(&mut self, mut next: Transaction, marker: Marker) {
        next.status = Status::Prepare(marker);
        self.store(next);
        self.resume();
    }

    /// Returns the time until the transaction times out. The result never exceeds the transaction's timeout,
    /// even if the wall clock was set back.
    fn time_left(&self, transaction: &Transaction) -> Duration {
        let left = i64::from(transaction.timeout_ms) - self.now.wall.ms_since(transaction.started).max(0);
        Duration::from_millis(u64::try_from(left).unwrap_or(0))
    }

    /// Resumes an open transaction inherited from the previous coordinator.
    ///
    /// The previous coordinator may have completed the transaction with a record that this log lacks but a
    /// later leader's log contains. A marker from this coordinator would then end the producer's next
    /// transaction. The decision is therefore appended again, so that the markers wait until this epoch has
    /// committed a record.
    pub(super) fn inherit(&mut self) {
        if self.logged.is_some_and(|logged| matches!(logged.status, Status::Prepare(_))) {
            self.plan.append(record(self.id, self.logged));
        } else if planted!(InheritedTransactionTimed, true, false) {
            return;
        }
        self.resume();
    }

    /// Arms the timeout of an ongoing transaction, or starts sending the markers of a decided transaction.
    fn resume(&mut self) {
        let Some(current) = self.current() else { return };
        if current.status == Status::Ongoing {
            return self.arm(self.time_left(current));
        }
        let ending = Ending {
            unmarked: current.partitions().map(|(at, _)| at).collect(),
            rounds: 0,
            held: VecDeque::new(),
        };
        if ending.unmarked.is_empty() {
            return self.complete();
        }
        self.volatile.ending.insert(self.id.to_owned(), ending);
        self.send_markers();
    }

    pub(super) fn due(&mut self) {
        self.add_joining();
        let Some(mut next) = self.current().filter(|current| current.status == Status::Ongoing).cloned()
        else {
            return self.send_markers();
        };
        let (id, client) = (self.id.to_owned(), next.client.clone());
        self.plan.event(TransactionEvent::TimedOut { id, client, timeout_ms: next.timeout_ms });
        if planted!(TimeoutEndsEpoch, false, true) {
            next.end_epoch(Some(Cause::Timeout));
        }
        self.decide(next, Marker::Abort);
    }

    /// Runs one round of marker delivery: sends markers to the partitions that have not confirmed theirs,
    /// rejects queued requests whose deadline has passed, and schedules the next round.
    fn send_markers(&mut self) {
        let Some(current) = self.stored.as_ref().or(self.logged) else { return };
        let transaction_number = self.transaction_number(current);
        let (Status::Prepare(marker), Some(ending)) = (current.status, self.volatile.ending.get_mut(self.id))
        else {
            return;
        };
        let Transaction { producer, metadata_offset, .. } = *current;
        let decision = Decision {
            producer,
            transaction_number,
            marker,
            metadata_offset,
            transactional_id: self.id.to_owned(),
        };
        self.plan.send_markers(decision, ending.unmarked.iter().copied().collect());
        while let Some(held) = ending.held.pop_front_if(|held| held.until <= self.now.mono) {
            self.plan.reply_now(held.token, TransactionCoordinator::refuse(held.request, BUSY));
        }
        ending.rounds = ending.rounds.saturating_add(1);
        if ending.rounds == ROUND_REPORTED
            && let Some((at, topic)) = current.partitions().find(|(at, _)| ending.unmarked.contains(at))
        {
            self.plan.event(TransactionEvent::Stuck {
                id: self.id.to_owned(),
                partition: format!("{topic}-{}", at.partition),
            });
        }
        let pause = ROUND_PAUSE * ending.rounds.min(ROUNDS_GROWING);
        self.arm(pause);
    }

    fn marked(&mut self, decision: &Decision, partition: TopicPartition) {
        let is_awaited = self.current().is_some_and(|current| {
            guard!(
                MarkedThisTransaction,
                (current.producer, self.transaction_number(current))
                    == (decision.producer, decision.transaction_number)
            )
        });
        if let Some(ending) = self.volatile.ending.get_mut(self.id).filter(|_| is_awaited) {
            ending.unmarked.remove(&partition);
            if ending.unmarked.is_empty() {
                self.complete();
            }
        }
    }

    fn complete(&mut self) {
        let Some(mut next) = self.current().cloned() else { return };
        let marker = next.status.marker().expect("only a decided transaction completes");
        next.close(Status::Complete(marker));
        self.store(next);
        self.plan.cancel(TransactionTimer::Of(self.id.to_owned()));
        for held in self.volatile.ending.remove(self.id).into_iter().flat_map(|ending| ending.held) {
            self.request(held.token, held.request, held.has_fenced);
        }
    }
}

//! Plans the state transitions, replies and markers of one transactional id, in response to requests and
//! timers.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::pending_additions::PendingAdditions;
use super::requests::{AdditionKind, EndTxnParams, InitProducerParams, NEEDS_PRODUCER_ID, PartitionAddition};
use super::state::{EpochBumpCause, record};
use super::{
    EndingTransaction, QueuedRequest, Transaction, TransactionCoordinator, TransactionDecision,
    TransactionDurable, TransactionEvent, TransactionReply, TransactionRequest, TransactionState,
    TransactionTimer, TransactionVolatile,
};
use crate::batch::{TransactionMarker, TransactionNumber};
use crate::coordinator::{Coordinator, CoordinatorPlan, ProducerIdAndEpoch, batch_bytes};
use crate::ids::{ProducerId, Token, TopicPartition};
use crate::time::Now;
use crate::{guard, planted};

/// The base delay before unconfirmed transaction markers are sent again. It is multiplied by the number of
/// attempts so far, up to `BACKOFF_MULTIPLIER_MAX`.
const MARKER_RETRY_BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF_MULTIPLIER_MAX: u32 = 5;
/// The number of attempts to send a transaction's markers after which the coordinator logs the transaction as
/// stuck. It is reached after about ten seconds.
const STUCK_REPORT_ATTEMPT: u32 = 23;
/// How long a request waits for the previous transaction to complete before it is rejected.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of requests that wait for one transaction to complete.
const QUEUED_REQUESTS_MAX: usize = 10_000;
/// The maximum length, in characters, of the producer's `client.id` and address as stored with a transaction.
const CLIENT_CHARS_MAX: usize = 200;
/// The headroom, in bytes, that a transaction's log record must leave below the batch size limit when
/// partitions are added. Later records of the transaction repeat the partitions, set further fields, and must
/// still fit.
const RECORD_GROWTH_BYTES: usize = 128;

/// The error for a request that must wait until the previous transaction's markers are committed.
const BUSY: ErrorCode = ErrorCode::ConcurrentTransactions;

/// Decides the log records, replies and markers for one transactional id in response to one request or timer,
/// and collects them in a `CoordinatorPlan`. If there are several state transitions, each sees the result of
/// the previous one.
pub(super) struct TransactionPlanner<'a> {
    coordinator: &'a TransactionCoordinator,
    now: Now,
    id: &'a str,
    /// The transactional id's state as replayed from the log, before the current request or timer was handled;
    /// `None` for an unknown transactional id.
    logged: Option<&'a Transaction>,
    /// The transactional id's new state, if the planner has changed it while handling the current request or
    /// timer. It takes precedence over the state replayed from the log, which does not contain the planned
    /// records yet.
    stored: Option<Transaction>,
    volatile: &'a mut TransactionVolatile,
    plan: &'a mut CoordinatorPlan<TransactionCoordinator>,
}

impl<'a> TransactionPlanner<'a> {
    pub(super) fn new(
        coordinator: &'a TransactionCoordinator,
        now: Now,
        id: &'a str,
        durable: &'a TransactionDurable,
        volatile: &'a mut TransactionVolatile,
        plan: &'a mut CoordinatorPlan<TransactionCoordinator>,
    ) -> Self {
        Self { coordinator, now, id, logged: durable.transactions.get(id), stored: None, volatile, plan }
    }

    fn current(&self) -> Option<&Transaction> {
        self.stored.as_ref().or(self.logged)
    }

    fn store(&mut self, mut transaction: Transaction) {
        transaction.updated_at = self.now.wall;
        self.plan.append(record(self.id, Some(&transaction)));
        self.stored = Some(transaction);
    }

    fn arm(&mut self, delay: Duration) {
        self.plan.arm(TransactionTimer::Transaction(self.id.to_owned()), self.now.mono + delay);
    }

    fn transaction_number(&self, transaction: &Transaction) -> TransactionNumber {
        TransactionNumber { coordinator_epoch: self.plan.epoch(), number: transaction.number }
    }

    pub(super) fn handle_request(&mut self, token: Token, request: TransactionRequest, has_fenced: bool) {
        match &request {
            TransactionRequest::Add(_, addition) if self.should_batch(addition) => {
                return self.batch_addition(token, addition);
            }
            // Pending additions arrived first, and these requests may end their transaction.
            TransactionRequest::Init(..) | TransactionRequest::End(..) => self.flush_pending_additions(),
            _ => {}
        }
        let was_ending = self.volatile.ending.contains_key(self.id);
        let reply = match &request {
            TransactionRequest::Init(_, params, unused_producer_id) => {
                TransactionReply::Init(self.init(params, *unused_producer_id, has_fenced))
            }
            TransactionRequest::Add(_, addition) => TransactionReply::Add(self.add(addition)),
            TransactionRequest::End(_, end_params, unused_producer_id) => {
                TransactionReply::End(self.end(*end_params, *unused_producer_id))
            }
            TransactionRequest::Marked(decision, partition) => {
                self.handle_marker_written(decision, *partition);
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
                let deadline = self.now.mono + QUEUE_TIMEOUT;
                match self
                    .volatile
                    .ending
                    .get_mut(self.id)
                    .filter(|ending| ending.queued.len() < QUEUED_REQUESTS_MAX)
                {
                    Some(ending) => {
                        ending.queued.push_back(QueuedRequest {
                            token,
                            request,
                            deadline,
                            has_fenced: !was_ending,
                        });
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
                if addition.kind != AdditionKind::AddByProducer =>
            {
                self.plan.reply_after_commit(token, reply);
            }
            _ => self.reply_confirmed(token, reply),
        }
    }

    /// Whether `addition` should wait to share a log record with other additions. It should if a partition
    /// leader sent it for the current producer (KIP-890), and it adds a new partition to an ongoing transaction
    /// that has at least `large_partitions_min` partitions.
    fn should_batch(&self, addition: &PartitionAddition) -> bool {
        let Ok(current) = self.check_owner(addition.producer) else { return false };
        addition.kind == AdditionKind::AddByLeader
            && current.status == TransactionState::Ongoing
            && current.partitions().nth(self.coordinator.config.large_partitions_min - 1).is_some()
            && addition.partitions.iter().any(|(partition, _)| !current.includes(*partition))
    }

    /// Queues a partition leader's request to add a partition to the transaction, so that several requests
    /// share one log record. Writes the batch if it is due, and otherwise arms its timer.
    fn batch_addition(&mut self, token: Token, addition: &PartitionAddition) {
        let (now, current) = (self.now.mono, self.stored.as_ref().or(self.logged));
        let new_batch = || {
            PendingAdditions::new(
                now,
                addition,
                current.map_or(0, |transaction| transaction.partitions().count()),
            )
        };
        match self
            .volatile
            .pending_additions
            .entry(self.id.to_owned())
            .or_insert_with(new_batch)
            .push(now, token, addition)
        {
            Some(deadline) => self.plan.arm(TransactionTimer::PendingAdditions(self.id.to_owned()), deadline),
            None => self.flush_pending_additions(),
        }
    }

    /// Adds all pending partitions to the transaction with one record, and replies to their leaders.
    pub(super) fn flush_pending_additions(&mut self) {
        let Some(PendingAdditions { addition, tokens, .. }) = self.volatile.pending_additions.remove(self.id)
        else {
            return;
        };
        self.plan.cancel(TransactionTimer::PendingAdditions(self.id.to_owned()));
        let added = self.add(&addition);
        for token in tokens {
            match added {
                Ok(_) => self.plan.reply_after_commit(token, TransactionReply::Add(added)),
                Err(_) => self.reply_confirmed(token, TransactionReply::Add(added)),
            }
        }
    }

    /// Sends `reply` only after this coordinator has committed a new record, which proves that it is still the
    /// coordinator. If no record is planned yet, appends the transactional id's unchanged state. A deposed
    /// coordinator could otherwise fence a healthy producer or report the wrong transaction as committed.
    fn reply_confirmed(&mut self, token: Token, reply: TransactionReply) {
        if !guard!(TransactionAnswerConfirmed, !self.plan.records().is_empty()) {
            self.plan.append(record(self.id, self.logged));
        }
        self.plan.reply_after_commit(token, reply);
    }

    /// Checks that `producer` is the id and epoch that currently own the transactional id, and returns the
    /// transactional id's state.
    ///
    /// Fails with `InvalidProducerIdMapping` if the transactional id is unknown, or if the producer id is
    /// neither its current nor its previous one. Fails with `ProducerFenced` for any other mismatch, and for an
    /// epoch above `TransactionConfig::producer_epoch_max`, which is reserved for markers.
    fn check_owner(&self, producer: ProducerIdAndEpoch) -> Result<&Transaction, ErrorCode> {
        let transaction = self.current().ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let owner = transaction.owner();
        if producer.id != owner.id {
            let was_owner = producer.id == transaction.producer.id
                || Some(producer.id) == transaction.previous_producer_id;
            return Err(if was_owner {
                ErrorCode::ProducerFenced
            } else {
                ErrorCode::InvalidProducerIdMapping
            });
        }
        let is_current = guard!(TransactionEpoch, producer.epoch == owner.epoch)
            && owner.epoch <= self.coordinator.config.producer_epoch_max;
        if is_current { Ok(transaction) } else { Err(ErrorCode::ProducerFenced) }
    }

    /// Chooses `unused_producer_id` as the transactional id's next producer id if the current id's epochs are
    /// exhausted. Fails with `NEEDS_PRODUCER_ID` if a new id is needed and `unused_producer_id` is `None`.
    fn renew_producer_id(
        &self,
        transaction: &mut Transaction,
        unused_producer_id: Option<ProducerId>,
    ) -> Result<(), ErrorCode> {
        if transaction.owner().epoch > self.coordinator.config.producer_epoch_max {
            transaction.next_producer_id = Some(unused_producer_id.ok_or(NEEDS_PRODUCER_ID)?);
        }
        Ok(())
    }

    fn init(
        &mut self,
        params: &InitProducerParams,
        unused_producer_id: Option<ProducerId>,
        has_fenced: bool,
    ) -> Result<ProducerIdAndEpoch, ErrorCode> {
        if !(1..=self.coordinator.config.timeout_ms_max).contains(&params.timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let mut next = match self.current().cloned() {
            None => Transaction::new(unused_producer_id.ok_or(NEEDS_PRODUCER_ID)?),
            Some(current) if has_fenced => current,
            Some(current) => self.take_over(current, params.previous_producer)?,
        };
        self.renew_producer_id(&mut next, unused_producer_id)?;
        let client: String = params.client.chars().take(CLIENT_CHARS_MAX).collect();
        // An operator's tool uses the producer's id and epoch, so only the client description distinguishes it
        // from the producer.
        let is_other_client =
            params.previous_producer.is_some() && !next.client.is_empty() && next.client != client;
        if is_other_client && next.status == TransactionState::Complete(TransactionMarker::Abort) {
            let (id, by) = (self.id.to_owned(), client.clone());
            self.plan.log_event(TransactionEvent::AbortedBy { id, client: next.client.clone(), by });
        }
        next.close(TransactionState::Empty);
        next.before_epoch_bump =
            params.previous_producer.map(|previous| (previous, EpochBumpCause::InitProducerId));
        (next.timeout_ms, next.client) = (params.timeout_ms, client);
        let producer = next.producer;
        self.store(next);
        Ok(producer)
    }

    /// Returns the transactional id's state with the producer epoch bumped for an InitProducerId. `previous` is
    /// the id and epoch that the caller sent, if any. The epoch is not bumped if the caller only missed the
    /// last bump; any other outdated caller gets `ProducerFenced`.
    ///
    /// Aborts an ongoing transaction, and fails with `ConcurrentTransactions` while a transaction's markers are
    /// not all committed.
    fn take_over(
        &mut self,
        mut next: Transaction,
        previous: Option<ProducerIdAndEpoch>,
    ) -> Result<Transaction, ErrorCode> {
        let has_previous_epoch = previous.is_some_and(|previous| next.bump_cause_for(previous).is_some());
        if !has_previous_epoch && previous.is_some_and(|previous| self.check_owner(previous).is_err()) {
            return Err(ErrorCode::ProducerFenced);
        }
        if let TransactionState::Prepare(_) = next.status {
            return Err(BUSY);
        }
        if !has_previous_epoch {
            next.bump_epoch(previous.map(|_| EpochBumpCause::InitProducerId));
        }
        if next.status != TransactionState::Ongoing {
            return Ok(next);
        }
        if previous.is_none() {
            self.plan
                .log_event(TransactionEvent::Fenced { id: self.id.to_owned(), client: next.client.clone() });
        }
        self.decide(next, TransactionMarker::Abort);
        Err(BUSY)
    }

    fn add(&mut self, addition: &PartitionAddition) -> Result<TransactionNumber, ErrorCode> {
        let current = self.check_owner(addition.producer)?;
        if let TransactionState::Prepare(_) = current.status {
            return Err(BUSY);
        }
        if addition.partitions.iter().all(|(partition, _)| current.includes(*partition)) {
            return Ok(self.transaction_number(current));
        }
        if addition.kind == AdditionKind::VerifyOnly {
            return Err(ErrorCode::TransactionAbortable);
        }
        let mut next = current.clone();
        for (partition, name) in &addition.partitions {
            next.topics
                .entry(partition.topic_id)
                .or_insert_with(|| (name.clone(), [].into()))
                .1
                .insert(partition.partition);
        }
        if batch_bytes([&record(self.id, Some(&next))]) + RECORD_GROWTH_BYTES
            > self.coordinator.append_bytes_max
        {
            return Err(ErrorCode::RecordListTooLarge);
        }
        next.metadata_offset = next.metadata_offset.max(addition.metadata_offset);
        if next.status != TransactionState::Ongoing {
            (next.status, next.started_at, next.before_epoch_bump) =
                (TransactionState::Ongoing, self.now.wall, None);
            next.number = next.number.plus(1);
            self.arm(self.time_until_timeout(&next));
        }
        let transaction_number = self.transaction_number(&next);
        self.store(next);
        Ok(transaction_number)
    }

    fn end(
        &mut self,
        EndTxnParams { producer, marker, should_bump_epoch }: EndTxnParams,
        unused_producer_id: Option<ProducerId>,
    ) -> Result<ProducerIdAndEpoch, ErrorCode> {
        let mut next = self.current().ok_or(ErrorCode::InvalidProducerIdMapping)?.clone();
        let retry_result = if next.status.marker() == Some(marker) {
            Ok(next.owner())
        } else {
            Err(ErrorCode::InvalidTxnState)
        };
        match next.bump_cause_for(producer).filter(|_| should_bump_epoch) {
            Some(EpochBumpCause::EndTxn) => return retry_result,
            // The producer's abort agrees with the timeout, and no other producer has taken over, so the
            // producer may continue.
            Some(EpochBumpCause::Timeout) if marker == TransactionMarker::Abort => {}
            _ => {
                self.check_owner(producer)?;
                match next.status {
                    TransactionState::Ongoing => {}
                    _ if !should_bump_epoch => return retry_result,
                    // A first write may be in flight, so an abort bumps the epoch even though no transaction is
                    // open.
                    _ if marker == TransactionMarker::Abort => {}
                    _ => return Err(ErrorCode::InvalidTxnState),
                }
                if planted!(TransactionEndsEpoch, false, should_bump_epoch) {
                    next.bump_epoch(Some(EpochBumpCause::EndTxn));
                }
            }
        }
        if let TransactionState::Prepare(_) = next.status {
            return Err(BUSY);
        }
        self.renew_producer_id(&mut next, unused_producer_id)?;
        let owner = next.owner();
        self.decide(next, marker);
        Ok(owner)
    }

    fn decide(&mut self, mut next: Transaction, marker: TransactionMarker) {
        next.status = TransactionState::Prepare(marker);
        self.store(next);
        self.resume();
    }

    /// Returns the time until the transaction times out. The result never exceeds the transaction's timeout,
    /// even if the wall clock was set back.
    fn time_until_timeout(&self, transaction: &Transaction) -> Duration {
        let remaining_ms =
            i64::from(transaction.timeout_ms) - self.now.wall.ms_since(transaction.started_at).max(0);
        Duration::from_millis(u64::try_from(remaining_ms).unwrap_or(0))
    }

    /// Resumes an open transaction inherited from the previous coordinator: arms its timeout, or resends its
    /// markers if it is already committing or aborting.
    ///
    /// In the second case, the previous coordinator may have completed the transaction with a record that this
    /// log lacks but a later leader's log contains. A marker from this coordinator would then end the
    /// producer's next transaction. The `Prepare` record is therefore appended again, so that the markers wait
    /// until this coordinator has committed a record.
    pub(super) fn resume_inherited(&mut self) {
        if self.logged.is_some_and(|logged| matches!(logged.status, TransactionState::Prepare(_))) {
            self.plan.append(record(self.id, self.logged));
        } else if planted!(InheritedTransactionTimed, true, false) {
            return;
        }
        self.resume();
    }

    /// Arms the timeout of an ongoing transaction, or starts sending the markers of a transaction that is
    /// committing or aborting. Completes the latter immediately if it has no partitions.
    fn resume(&mut self) {
        let Some(current) = self.current() else { return };
        if current.status == TransactionState::Ongoing {
            self.arm(Duration::from_millis(u64::try_from(current.timeout_ms).unwrap_or(0)));
            return self.plan.arm(TransactionTimer::InheritedAge(self.id.to_owned()), self.now.mono);
        }
        let ending = EndingTransaction {
            unmarked: current.partitions().map(|(partition, _)| partition).collect(),
            send_attempts: 0,
            queued: VecDeque::new(),
        };
        if ending.unmarked.is_empty() {
            return self.complete();
        }
        self.volatile.ending.insert(self.id.to_owned(), ending);
        self.send_markers();
    }

    /// Shortens the timeout of an ongoing transaction by the transaction's age.
    pub(super) fn arm_remaining_timeout(&mut self) {
        if let Some(ongoing) = self.current().filter(|current| current.status == TransactionState::Ongoing) {
            self.arm(self.time_until_timeout(ongoing));
        }
    }

    pub(super) fn handle_timeout(&mut self) {
        self.flush_pending_additions();
        let Some(mut next) =
            self.current().filter(|current| current.status == TransactionState::Ongoing).cloned()
        else {
            return self.send_markers();
        };
        let (id, client) = (self.id.to_owned(), next.client.clone());
        self.plan.log_event(TransactionEvent::TimedOut { id, client, timeout_ms: next.timeout_ms });
        if planted!(TimeoutEndsEpoch, false, true) {
            next.bump_epoch(Some(EpochBumpCause::Timeout));
        }
        self.decide(next, TransactionMarker::Abort);
    }

    /// Sends commit or abort markers to the transaction's partitions that have not confirmed theirs, and
    /// schedules the next attempt. Also rejects queued requests whose deadline has passed, and logs the
    /// transaction as stuck on attempt `STUCK_REPORT_ATTEMPT`.
    fn send_markers(&mut self) {
        let Some(current) = self.stored.as_ref().or(self.logged) else { return };
        let transaction_number = self.transaction_number(current);
        let (TransactionState::Prepare(marker), Some(ending)) =
            (current.status, self.volatile.ending.get_mut(self.id))
        else {
            return;
        };
        let Transaction { producer, metadata_offset, .. } = *current;
        let decision = TransactionDecision {
            producer,
            transaction_number,
            marker,
            metadata_offset,
            transactional_id: self.id.to_owned(),
        };
        self.plan.send_markers(decision, ending.unmarked.iter().copied().collect());
        while let Some(queued) = ending.queued.pop_front_if(|queued| queued.deadline <= self.now.mono) {
            self.plan.reply_now(queued.token, TransactionCoordinator::reject(queued.request, BUSY));
        }
        ending.send_attempts = ending.send_attempts.saturating_add(1);
        if ending.send_attempts == STUCK_REPORT_ATTEMPT
            && let Some((partition, topic)) =
                current.partitions().find(|(partition, _)| ending.unmarked.contains(partition))
        {
            self.plan.log_event(TransactionEvent::Stuck {
                id: self.id.to_owned(),
                partition: format!("{topic}-{}", partition.partition),
            });
        }
        let backoff = MARKER_RETRY_BACKOFF * ending.send_attempts.min(BACKOFF_MULTIPLIER_MAX);
        self.arm(backoff);
    }

    fn handle_marker_written(&mut self, decision: &TransactionDecision, partition: TopicPartition) {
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
        next.close(TransactionState::Complete(marker));
        self.store(next);
        self.plan.cancel(TransactionTimer::Transaction(self.id.to_owned()));
        for queued in self.volatile.ending.remove(self.id).into_iter().flat_map(|ending| ending.queued) {
            self.handle_request(queued.token, queued.request, queued.has_fenced);
        }
    }
}

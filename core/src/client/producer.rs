//! The producer's decision logic: which records share a batch, when a batch is sent, and how a failure affects
//! later batches. This module uses no connection, clock or partitioner (see [`super::partitioner`]).
//!
//! The records of a partition are sent in the order pushed, with up to `in_flight_max` batches in flight per
//! partition. After a retriable failure, the partition sends nothing until all its in-flight batches have
//! completed. The failed batches are then resent first, in their original order.
//!
//! With a producer id, the broker rejects batches that would break this order (KIP-98), so a batch uses the
//! same sequence number in all attempts. A broker that does not know the producer yet accepts any sequence
//! (KIP-360), so only one batch is in flight until the first has been appended.

use crate::batch::{Builder, Compression, Header};
use crate::ids::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, Token};
use crate::sorted::SortedMap;
use crate::time::{Instant, Timestamp};
use bytes::Bytes;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// A producer's settings for batching, retries and compression.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The maximum size of a batch in bytes (`batch.size`). A single record may exceed it.
    pub batch_bytes_max: usize,
    /// How long a batch that is not full waits for more records (`linger.ms`).
    pub linger: Duration,
    /// The maximum number of in-flight batches per partition (`max.in.flight.requests.per.connection`).
    pub in_flight_max: usize,
    /// The time limit for delivering a record, including all retries (`delivery.timeout.ms`).
    pub delivery_max: Duration,
    /// The delay before a failed batch is retried (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// How batches are compressed (`compression.type`).
    pub compression: Compression,
    /// Whether the producer stops sending after the first record that fails permanently, so that no later
    /// record is stored without it. If set, a full disk on the broker fails the record at once instead of being
    /// retried.
    pub stops_at_failure: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            batch_bytes_max: 16 << 10,
            linger: Duration::from_millis(5),
            in_flight_max: 5,
            delivery_max: Duration::from_secs(120),
            retry_backoff: Duration::from_millis(100),
            compression: Compression::default(),
            stops_at_failure: false,
        }
    }
}

/// The prefix of the error message with which a broker rejects records when its disk is full. The error code is
/// the same retriable code as for a failed log, so only the message distinguishes the two.
pub const DISK_IS_FULL: &str = "the disk is full";

/// A record to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// The record's timestamp (its create time).
    pub timestamp: Timestamp,
    /// The record's key, if it has one.
    pub key: Option<Bytes>,
    /// The record's value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record's headers.
    pub headers: Vec<Header>,
}

impl NewRecord {
    /// Estimates the record's size in a batch, in bytes.
    pub fn size_bytes(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|header| header.key.len() + len(&header.value) + 4);
        len(&self.key) + len(&self.value) + headers.sum::<usize>() + 12
    }
}

/// Identifies a partition by topic name and partition index, as clients do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index within the topic.
    pub partition: PartitionIndex,
}

/// Identifies a batch among all batches of one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub u64);

/// A batch that is ready to be sent. Report the result with [`RecordAccumulator::complete_batch`].
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The partition to which the batch must be sent.
    pub lane: Lane,
    /// The id under which the batch's result is reported.
    pub id: BatchId,
    /// The encoded record batch.
    pub bytes: Bytes,
}

/// The error with which a broker rejected a produced batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProduceRefusal {
    /// The error code in the produce response.
    pub code: ErrorCode,
    /// The broker's error message, if it sent one.
    pub message: Option<Arc<str>>,
    /// The error message for each invalid record, by its index in the batch (KIP-467). Empty if the error
    /// applies to the entire batch.
    pub records: SortedMap<i32, Arc<str>>,
}

impl From<ErrorCode> for ProduceRefusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, ..Self::default() }
    }
}

impl std::fmt::Display for ProduceRefusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{message} ({})", self.code.name()),
            None => f.write_str(self.code.name()),
        }
    }
}

impl ProduceRefusal {
    fn is_of_full_disk(&self) -> bool {
        let is_told = self.message.as_ref().is_some_and(|message| message.starts_with(DISK_IS_FULL));
        self.code == ErrorCode::KafkaStorageError && is_told
    }

    /// Returns the error message for the record at `index` in the batch, and whether that record is at fault.
    fn of_record(&self, index: i32) -> (Option<Arc<str>>, bool) {
        match self.records.get(&index) {
            Some(message) => (Some(message.clone()), true),
            None => (self.message.clone(), self.records.is_empty()),
        }
    }
}

/// The result of one attempt to send a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendResult {
    /// The broker appended the batch.
    Appended {
        /// The offset of the batch's first record, or −1 if the broker did not report it.
        base_offset: Offset,
    },
    /// The batch was not sent, because there was no leader or no connection.
    NotSent,
    /// The batch was sent but no response arrived, so it may have been appended.
    Unknown,
    /// The broker rejected the batch.
    Refused(ProduceRefusal),
}

/// The reason why a record could not be delivered, and whether it may be in the log nevertheless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryError {
    /// The reason why the delivery failed.
    pub cause: FailureCause,
    /// Whether the outcome of some attempt is unknown, so that the record may have been appended. If `false`,
    /// the record is certainly not in the log.
    pub may_be_appended: bool,
    /// The broker's error message for the record. After a timeout, this is the broker's last error for the
    /// partition.
    pub message: Option<Arc<str>>,
    /// Whether this record may have caused the failure. `false` if the broker blames only other records of the
    /// same batch.
    pub is_at_fault: bool,
}

/// The reason why a producer stopped trying to deliver a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The broker rejected the record's batch with an error that is not retried.
    Refused(ErrorCode),
    /// The record's delivery timeout expired.
    TimedOut,
    /// Another batch failed permanently. Either a retry under a new producer identity could append this record
    /// twice, or the producer [stops at the first failure](Settings::stops_at_failure).
    Abandoned,
}

/// The final result of producing one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The token that was pushed with the record.
    pub token: Token,
    /// The record's offset (−1 if the broker did not report it), or the reason why the delivery failed.
    pub result: Result<Offset, DeliveryError>,
}

/// Collects a producer's records into batches, and tracks each batch until it is delivered or fails.
#[derive(Debug)]
pub struct Accumulator {
    settings: Settings,
    identity: Option<(ProducerId, ProducerEpoch)>,
    /// The partitions that have undelivered records. Every step iterates over this map, so idle partitions must
    /// be removed from it.
    lanes: SortedMap<Lane, LaneState>,
    /// The next sequence number of each partition that has no undelivered records.
    sequences: SortedMap<Lane, Sequence>,
    batch_id_next: u64,
    buffered_bytes: usize,
    /// Whether a batch that had a sequence number failed permanently. Nothing is sent until the producer has a
    /// new identity.
    is_broken: bool,
    /// Whether a record has failed permanently while `stops_at_failure` is set, so that nothing more is sent.
    has_stopped: bool,
    is_transactional: bool,
}

/// The unsent, in-flight and retrying batches of one partition.
#[derive(Debug, Default)]
struct LaneState {
    /// The batches that were never sent; the last one is open for more records. A batch receives its sequence
    /// number when it is sent, so a batch that expires here leaves no gap.
    unsent: VecDeque<Unsent>,
    /// The failed batches that must be resent before any other batch.
    retries: VecDeque<Batch>,
    in_flight: VecDeque<Batch>,
    sequence_next: Sequence,
    /// Whether the broker has appended a batch of this producer, so that it accepts only the next sequence
    /// number.
    is_known: bool,
    not_before: Instant,
    /// The broker's last retriable rejection for this partition, reported if a record times out. Cleared by a
    /// successful append.
    refusal: Option<ProduceRefusal>,
}

#[derive(Debug)]
struct Unsent {
    builder: Builder,
    tokens: Vec<Token>,
    since: Instant,
    size_bytes: usize,
}

#[derive(Debug)]
struct Batch {
    id: BatchId,
    bytes: Bytes,
    tokens: Vec<Token>,
    since: Instant,
    size_bytes: usize,
    /// Whether the last attempt failed. The batch stays in `in_flight` until the other in-flight batches have
    /// completed.
    has_failed: bool,
    /// Whether an earlier attempt may have appended the batch.
    may_be_appended: bool,
}

impl Accumulator {
    /// Creates the accumulator of a producer, which is idempotent if it has an `identity`.
    pub fn new(settings: Settings, identity: Option<(ProducerId, ProducerEpoch)>) -> Self {
        Self {
            settings,
            identity,
            lanes: SortedMap::new(),
            sequences: SortedMap::new(),
            batch_id_next: 0,
            buffered_bytes: 0,
            is_broken: false,
            has_stopped: false,
            is_transactional: false,
        }
    }

    /// Creates the accumulator for one transaction. It stops at the first record that fails permanently,
    /// because the transaction cannot commit then.
    pub fn of_transaction(settings: Settings, identity: (ProducerId, ProducerEpoch)) -> Self {
        Self {
            is_transactional: true,
            ..Self::new(Settings { stops_at_failure: true, ..settings }, Some(identity))
        }
    }

    /// Returns the size of all undelivered records, in bytes.
    #[cfg(test)]
    pub(crate) const fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Whether every record has been delivered or has failed permanently.
    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// Adds a record to a batch for `partition`. Its result is reported exactly once, with `token`.
    pub fn push(&mut self, now: Instant, lane: &Lane, record: &NewRecord, token: Token) {
        let size_bytes = record.size_bytes();
        let state = match self.lanes.get_mut(lane) {
            Some(state) => state,
            None => {
                let sequence_next = self.sequences.remove(lane).unwrap_or_default();
                let is_known = sequence_next != Sequence(0);
                let state = LaneState { sequence_next, is_known, ..LaneState::default() };
                self.lanes.entry(lane.clone()).or_insert(state)
            }
        };
        let is_full = |open: &Unsent| open.builder.size_bytes() + size_bytes > self.settings.batch_bytes_max;
        if state.unsent.back().is_none_or(is_full) {
            let builder = Builder::new(self.settings.compression);
            let builder = if self.is_transactional { builder.transactional() } else { builder };
            state.unsent.push_back(Unsent { builder, tokens: Vec::new(), since: now, size_bytes: 0 });
        }
        let open = state.unsent.back_mut().expect("an open batch exists");
        open.builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        open.tokens.push(token);
        open.size_bytes += size_bytes;
        self.buffered_bytes += size_bytes;
    }

    /// Returns the batches that can be sent now, and marks them as in flight. With `flush`, batches do not wait
    /// for the linger time.
    pub fn take_ready(&mut self, now: Instant, flushes: bool) -> Vec<Outgoing> {
        let mut ready = Vec::new();
        if self.is_broken || self.has_stopped {
            return ready;
        }
        for (lane, state) in &mut self.lanes {
            while let Some(batch) =
                state.take_next(now, flushes, &self.settings, self.identity, &mut self.batch_id_next)
            {
                ready.push(Outgoing { lane: lane.clone(), id: batch.id, bytes: batch.bytes.clone() });
                state.in_flight.push_back(batch);
            }
        }
        ready
    }

    /// Handles the result of an attempt to send a batch. Returns the final results of its records, or nothing
    /// if the batch will be retried.
    pub fn settle(&mut self, now: Instant, lane: &Lane, id: BatchId, outcome: SendResult) -> Vec<Delivery> {
        let Some(state) = self.lanes.get_mut(lane) else { return Vec::new() };
        let Some(at) = state.in_flight.iter().position(|batch| batch.id == id && !batch.has_failed) else {
            return Vec::new();
        };
        let may_pass = match &outcome {
            SendResult::Appended { .. } => false,
            SendResult::NotSent | SendResult::Unknown => true,
            SendResult::Refused(refusal) => match refusal.code {
                // Retriable only if earlier batches have failed or are still in flight: then this batch merely
                // arrived too early.
                ErrorCode::OutOfOrderSequenceNumber => at > 0,
                _ if self.settings.stops_at_failure && refusal.is_of_full_disk() => false,
                code => code.is_retriable(),
            },
        };
        let mut deliveries = Vec::new();
        if may_pass {
            let batch = &mut state.in_flight[at];
            batch.has_failed = true;
            batch.may_be_appended |= outcome.may_be_appended();
            if let SendResult::Refused(refusal) = outcome {
                state.refusal = Some(refusal);
            }
        } else {
            let batch = state.in_flight.remove(at).expect("the index was just found");
            self.buffered_bytes -= batch.size_bytes;
            let result = match outcome {
                SendResult::Appended { base_offset } => Ok(base_offset),
                // The broker appended the batch earlier, and no longer remembers its offset.
                SendResult::Refused(ProduceRefusal { code: ErrorCode::DuplicateSequenceNumber, .. }) => {
                    Ok(Offset(-1))
                }
                SendResult::Refused(refusal) => Err((FailureCause::Refused(refusal.code), Some(refusal))),
                SendResult::NotSent | SendResult::Unknown => unreachable!("these results are retriable"),
            };
            match &result {
                Ok(_) => (state.is_known, state.refusal) = (true, None),
                Err(_) => {
                    self.is_broken |= self.identity.is_some();
                    self.has_stopped |= self.settings.stops_at_failure;
                }
            }
            batch.deliver(result, &mut deliveries);
        }
        state.requeue_failed(now, self.settings.retry_backoff);
        if state.is_empty() {
            self.sequences.insert(lane.clone(), state.sequence_next);
            self.lanes.remove(lane);
        }
        deliveries
    }

    /// Removes the partitions that have no undelivered records, and saves their next sequence numbers.
    fn put_away(&mut self) {
        for (lane, state) in self.lanes.take_if(|_, state| state.is_empty()) {
            self.sequences.insert(lane, state.sequence_next);
        }
    }

    /// Fails the queued records whose delivery timeout has expired, or all queued records if the producer has
    /// stopped. Call it when [`RecordAccumulator::next_timeout`] is due.
    pub fn handle_timeout(&mut self, now: Instant) -> Vec<Delivery> {
        let mut given_up = self.give_up(now);
        if self.settings.stops_at_failure && !self.has_stopped && !given_up.is_empty() {
            self.has_stopped = true;
            given_up.extend(self.give_up(now));
        }
        if !given_up.is_empty() {
            self.put_away();
        }
        given_up
    }

    fn give_up(&mut self, now: Instant) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        let (has_stopped, delivery_max) = (self.has_stopped, self.settings.delivery_max);
        let is_over = |since: Instant| has_stopped || since + delivery_max <= now;
        let cause = if has_stopped { FailureCause::Abandoned } else { FailureCause::TimedOut };
        for state in self.lanes.values_mut() {
            let last_word = state.refusal.as_ref().filter(|_| !has_stopped);
            let last_word = last_word.map(|refusal| ProduceRefusal {
                message: Some(refusal.to_string().into()),
                ..ProduceRefusal::default()
            });
            while let Some(batch) = state.retries.pop_front_if(|batch| is_over(batch.since)) {
                self.buffered_bytes -= batch.size_bytes;
                self.is_broken |= self.identity.is_some();
                batch.deliver(Err((cause, last_word.clone())), &mut deliveries);
            }
            while let Some(unsent) = state.unsent.pop_front_if(|unsent| is_over(unsent.since)) {
                self.buffered_bytes -= unsent.size_bytes;
                deliveries.extend(failed(unsent.tokens, cause, last_word.as_ref(), false));
            }
        }
        deliveries
    }

    /// Returns the earliest time at which a linger time, a retry backoff or a delivery timeout ends.
    pub fn next_timeout(&self) -> Option<Instant> {
        let of_lane = |state: &LaneState| {
            let oldest = [state.retries.front().map(|b| b.since), state.unsent.front().map(|u| u.since)];
            let expiry = oldest.into_iter().flatten().min().map(|since| since + self.settings.delivery_max);
            let is_open = !self.is_broken && state.has_room(&self.settings, self.identity.is_some());
            let departure = match (state.retries.front(), state.unsent.front()) {
                (Some(_), _) => Some(state.not_before),
                (None, Some(unsent)) => Some(state.not_before.max(unsent.since + self.settings.linger)),
                (None, None) => None,
            };
            expiry.into_iter().chain(departure.filter(|_| is_open)).min()
        };
        self.lanes.values().filter_map(of_lane).min()
    }

    /// Whether the producer needs a new identity because of a sequence gap, and no batch with the old identity
    /// is still in flight.
    pub fn wants_identity(&self) -> bool {
        self.is_broken && !self.has_stopped && self.lanes.values().all(|state| state.in_flight.is_empty())
    }

    /// Switches to a new producer identity, and restarts all sequence numbers at 0. Fails the batches that were
    /// sent under the old identity, and returns their records' results.
    pub fn renew_identity(&mut self, identity: (ProducerId, ProducerEpoch)) -> Vec<Delivery> {
        assert!(self.wants_identity(), "batches are in flight with the old identity");
        let mut deliveries = Vec::new();
        for state in self.lanes.values_mut() {
            (state.sequence_next, state.is_known) = (Sequence(0), false);
            for batch in state.retries.drain(..) {
                self.buffered_bytes -= batch.size_bytes;
                batch.deliver(Err((FailureCause::Abandoned, None)), &mut deliveries);
            }
        }
        self.identity = Some(identity);
        self.is_broken = false;
        self.put_away();
        self.sequences.clear();
        deliveries
    }
}

impl LaneState {
    /// Whether the partition has no unsent, in-flight or retrying batches.
    fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.retries.is_empty() && self.in_flight.is_empty()
    }

    fn has_room(&self, settings: &Settings, is_idempotent: bool) -> bool {
        let in_flight_max = if is_idempotent && !self.is_known { 1 } else { settings.in_flight_max.max(1) };
        self.in_flight.len() < in_flight_max && !self.in_flight.iter().any(|batch| batch.has_failed)
    }

    fn take_next(
        &mut self,
        now: Instant,
        flushes: bool,
        settings: &Settings,
        identity: Option<(ProducerId, ProducerEpoch)>,
        batch_id_next: &mut u64,
    ) -> Option<Batch> {
        if !self.has_room(settings, identity.is_some()) || now < self.not_before {
            return None;
        }
        if let Some(batch) = self.retries.pop_front() {
            return Some(batch);
        }
        let is_closed = self.unsent.len() > 1;
        let unsent = self.unsent.pop_front_if(|unsent| {
            let is_full = unsent.builder.size_bytes() >= settings.batch_bytes_max;
            flushes || is_closed || is_full || unsent.since + settings.linger <= now
        })?;
        let mut builder = unsent.builder;
        if let Some((id, epoch)) = identity {
            let records = i32::try_from(builder.len()).expect("a batch counts its records in 31 bits");
            builder = builder.idempotent(id, epoch, self.sequence_next);
            self.sequence_next = self.sequence_next.plus(records);
        }
        let id = BatchId(*batch_id_next);
        *batch_id_next += 1;
        Some(Batch {
            id,
            bytes: builder.build().bytes().clone(),
            tokens: unsent.tokens,
            since: unsent.since,
            size_bytes: unsent.size_bytes,
            has_failed: false,
            may_be_appended: false,
        })
    }

    /// Moves the in-flight batches to the front of the retry queue and starts the backoff, once all of them
    /// have failed.
    fn requeue_failed(&mut self, now: Instant, backoff: Duration) {
        if self.in_flight.is_empty() || !self.in_flight.iter().all(|batch| batch.has_failed) {
            return;
        }
        self.not_before = now + backoff;
        while let Some(mut batch) = self.in_flight.pop_back() {
            batch.has_failed = false;
            self.retries.push_front(batch);
        }
    }
}

impl SendResult {
    fn may_be_appended(&self) -> bool {
        match self {
            Self::Unknown => true,
            Self::Refused(refusal) => match refusal.code {
                // The batch may be in the leader's log although too few replicas acknowledged it in time.
                ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend => true,
                // A log can fail while appended batches wait for followers. Only a full disk is certain to
                // reject a batch before the append.
                ErrorCode::KafkaStorageError => !refusal.is_of_full_disk(),
                _ => false,
            },
            Self::Appended { .. } | Self::NotSent => false,
        }
    }
}

impl Batch {
    fn deliver(
        self,
        result: Result<Offset, (FailureCause, Option<ProduceRefusal>)>,
        deliveries: &mut Vec<Delivery>,
    ) {
        match result {
            Ok(base) => deliveries.extend((0..).zip(self.tokens).map(|(delta, token)| {
                let offset = if base.0 < 0 { base } else { base.plus(delta) };
                Delivery { token, result: Ok(offset) }
            })),
            Err((cause, refusal)) => {
                deliveries.extend(failed(self.tokens, cause, refusal.as_ref(), self.may_be_appended));
            }
        }
    }
}

/// Returns a failed result for every record of a batch, each with the broker's error message for that record.
fn failed(
    tokens: Vec<Token>,
    cause: FailureCause,
    refusal: Option<&ProduceRefusal>,
    may_be_appended: bool,
) -> impl Iterator<Item = Delivery> {
    (0..).zip(tokens).map(move |(index, token)| {
        let (message, is_at_fault) = refusal.map_or((None, true), |refusal| refusal.of_record(index));
        Delivery { token, result: Err(DeliveryError { cause, may_be_appended, message, is_at_fault }) }
    })
}

#[cfg(test)]
mod tests;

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

use crate::batch::{BatchBuilder, Compression, Header};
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
    /// The maximum number of in-flight batches per partition (`max.in.flight.requests.per.connection`). An
    /// idempotent producer sends one batch at a time until the broker has appended its first.
    pub in_flight_max: usize,
    /// The time limit for delivering a record, including all retries (`delivery.timeout.ms`). It counts from
    /// the creation of the record's batch. A batch does not time out while it is in flight.
    pub delivery_max: Duration,
    /// The delay before a failed batch is retried (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// How batches are compressed (`compression.type`).
    pub compression: Compression,
    /// Whether the producer stops sending after the first record that fails permanently. Batches that are
    /// already in flight can still be appended. If set, a full disk on the broker fails the record at once,
    /// without a retry.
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

/// A record for a producer to send.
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
pub struct OutgoingBatch {
    /// The partition to which the batch must be sent.
    pub partition: Lane,
    /// The id under which the batch's result is reported.
    pub id: BatchId,
    /// The encoded record batch.
    pub bytes: Bytes,
}

/// The error with which a broker rejected a produced batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProduceRejection {
    /// The error code in the produce response.
    pub code: ErrorCode,
    /// The broker's error message, if it sent one.
    pub message: Option<Arc<str>>,
    /// The error message for each invalid record, by its index in the batch (KIP-467). Empty if the error
    /// applies to the entire batch.
    pub records: SortedMap<i32, Arc<str>>,
}

impl From<ErrorCode> for ProduceRejection {
    fn from(code: ErrorCode) -> Self {
        Self { code, ..Self::default() }
    }
}

impl std::fmt::Display for ProduceRejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{message} ({})", self.code.name()),
            None => f.write_str(self.code.name()),
        }
    }
}

impl ProduceRejection {
    fn is_disk_full(&self) -> bool {
        let has_prefix = self.message.as_ref().is_some_and(|message| message.starts_with(DISK_IS_FULL));
        self.code == ErrorCode::KafkaStorageError && has_prefix
    }

    /// Returns the error message for the record at `index` in the batch, and whether that record is at fault.
    fn error_for_record(&self, index: i32) -> (Option<Arc<str>>, bool) {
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
    /// The batch was sent but no result for it arrived, so it may have been appended.
    Unknown,
    /// The broker rejected the batch.
    Rejected(ProduceRejection),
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
    /// Whether this record may have caused the failure. `false` only if the broker blames other records of the
    /// same batch and not this one. A record that timed out or was abandoned has `true`.
    pub is_at_fault: bool,
}

/// The reason why a producer stopped trying to deliver a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The broker rejected the record's batch with an error that is not retried.
    Refused(ErrorCode),
    /// The record's delivery timeout expired.
    TimedOut,
    /// Another batch failed permanently, so this record was not sent or not retried. Either a retry under a new
    /// producer id or epoch could append the record twice, or the producer [stops at the first
    /// failure](Settings::stops_at_failure).
    Abandoned,
}

/// The final result of producing one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordDelivery {
    /// The token that identifies the record, as passed to `RecordAccumulator::push`.
    pub token: Token,
    /// The record's offset (−1 if the broker did not report it), or the reason why the delivery failed.
    pub result: Result<Offset, DeliveryError>,
}

/// Collects a producer's records into batches, and tracks each batch until it is delivered or fails.
#[derive(Debug)]
pub struct RecordAccumulator {
    settings: Settings,
    identity: Option<(ProducerId, ProducerEpoch)>,
    /// The partitions that have undelivered records. Sending and timeout checks iterate over this map, so idle
    /// partitions must be removed from it.
    partitions: SortedMap<Lane, PartitionBatches>,
    /// The next sequence number of each partition that has no undelivered records.
    idle_sequences: SortedMap<Lane, Sequence>,
    next_batch_id: u64,
    buffered_bytes: usize,
    /// Whether a batch that had a sequence number failed permanently. Nothing is sent until the producer has a
    /// new producer id or epoch.
    has_sequence_gap: bool,
    /// Whether a record has failed permanently while `stops_at_failure` is set, so that nothing more is sent.
    has_stopped: bool,
    is_transactional: bool,
}

/// The unsent, in-flight and retrying batches of one partition.
#[derive(Debug, Default)]
struct PartitionBatches {
    /// The batches that were never sent; the last one is open for more records. A batch receives its sequence
    /// number when it is sent, so a batch that expires here leaves no gap.
    unsent: VecDeque<UnsentBatch>,
    /// The failed batches that must be resent before any other batch.
    retries: VecDeque<SealedBatch>,
    in_flight: VecDeque<SealedBatch>,
    next_sequence: Sequence,
    /// Whether the broker has appended a batch of this producer, so that it accepts only the next sequence
    /// number.
    is_known_to_broker: bool,
    backoff_until: Instant,
    /// The broker's last retriable rejection for this partition, reported if a record times out. Cleared by a
    /// successful append.
    rejection: Option<ProduceRejection>,
}

#[derive(Debug)]
struct UnsentBatch {
    builder: BatchBuilder,
    tokens: Vec<Token>,
    created_at: Instant,
    size_bytes: usize,
}

#[derive(Debug)]
struct SealedBatch {
    id: BatchId,
    bytes: Bytes,
    tokens: Vec<Token>,
    created_at: Instant,
    size_bytes: usize,
    /// Whether the last attempt to send the batch failed with a retriable error. The batch stays in `in_flight`
    /// until the partition's other in-flight batches have completed.
    has_failed: bool,
    /// Whether an earlier attempt may have appended the batch.
    may_be_appended: bool,
}

impl RecordAccumulator {
    /// Creates a producer's record accumulator. The producer is idempotent if it has an `identity`: a producer
    /// id and epoch.
    pub fn new(settings: Settings, identity: Option<(ProducerId, ProducerEpoch)>) -> Self {
        Self {
            settings,
            identity,
            partitions: SortedMap::new(),
            idle_sequences: SortedMap::new(),
            next_batch_id: 0,
            buffered_bytes: 0,
            has_sequence_gap: false,
            has_stopped: false,
            is_transactional: false,
        }
    }

    /// Creates the accumulator for one transaction. It stops at the first record that fails permanently,
    /// because the transaction cannot commit then.
    pub fn for_transaction(settings: Settings, identity: (ProducerId, ProducerEpoch)) -> Self {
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
        self.partitions.is_empty()
    }

    /// Adds a record to a batch for `partition`. Its result is reported exactly once, with `token`.
    pub fn push(&mut self, now: Instant, partition: &Lane, record: &NewRecord, token: Token) {
        let size_bytes = record.size_bytes();
        let state = match self.partitions.get_mut(partition) {
            Some(state) => state,
            None => {
                let next_sequence = self.idle_sequences.remove(partition).unwrap_or_default();
                let is_known_to_broker = next_sequence != Sequence(0);
                let state =
                    PartitionBatches { next_sequence, is_known_to_broker, ..PartitionBatches::default() };
                self.partitions.entry(partition.clone()).or_insert(state)
            }
        };
        let is_full =
            |open: &UnsentBatch| open.builder.size_bytes() + size_bytes > self.settings.batch_bytes_max;
        if state.unsent.back().is_none_or(is_full) {
            let builder = BatchBuilder::new(self.settings.compression);
            let builder = if self.is_transactional { builder.transactional() } else { builder };
            state.unsent.push_back(UnsentBatch {
                builder,
                tokens: Vec::new(),
                created_at: now,
                size_bytes: 0,
            });
        }
        let open = state.unsent.back_mut().expect("an open batch exists");
        open.builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        open.tokens.push(token);
        open.size_bytes += size_bytes;
        self.buffered_bytes += size_bytes;
    }

    /// Returns the batches that can be sent now, and marks them as in flight. With `flush`, batches do not wait
    /// for the linger time.
    pub fn take_ready(&mut self, now: Instant, flush: bool) -> Vec<OutgoingBatch> {
        let mut ready = Vec::new();
        if self.has_sequence_gap || self.has_stopped {
            return ready;
        }
        for (partition, state) in &mut self.partitions {
            while let Some(batch) =
                state.take_next(now, flush, &self.settings, self.identity, &mut self.next_batch_id)
            {
                ready.push(OutgoingBatch {
                    partition: partition.clone(),
                    id: batch.id,
                    bytes: batch.bytes.clone(),
                });
                state.in_flight.push_back(batch);
            }
        }
        ready
    }

    /// Completes an attempt to send batch `id`. After a success or a permanent failure, returns the final
    /// results of its records. After a retriable failure, schedules a retry and returns nothing. Ignores a
    /// batch that is not in flight.
    pub fn complete_batch(
        &mut self,
        now: Instant,
        partition: &Lane,
        id: BatchId,
        outcome: SendResult,
    ) -> Vec<RecordDelivery> {
        let Some(state) = self.partitions.get_mut(partition) else { return Vec::new() };
        let Some(index) = state.in_flight.iter().position(|batch| batch.id == id && !batch.has_failed) else {
            return Vec::new();
        };
        let is_retriable = match &outcome {
            SendResult::Appended { .. } => false,
            SendResult::NotSent | SendResult::Unknown => true,
            SendResult::Rejected(rejection) => match rejection.code {
                // Retriable only if earlier batches have failed or are still in flight: then this batch merely
                // arrived too early.
                ErrorCode::OutOfOrderSequenceNumber => index > 0,
                _ if self.settings.stops_at_failure && rejection.is_disk_full() => false,
                code => code.is_retriable(),
            },
        };
        let mut deliveries = Vec::new();
        if is_retriable {
            let batch = &mut state.in_flight[index];
            batch.has_failed = true;
            batch.may_be_appended |= outcome.may_be_appended();
            if let SendResult::Rejected(rejection) = outcome {
                state.rejection = Some(rejection);
            }
        } else {
            let batch = state.in_flight.remove(index).expect("the index was just found");
            self.buffered_bytes -= batch.size_bytes;
            let result = match outcome {
                SendResult::Appended { base_offset } => Ok(base_offset),
                // The broker appended the batch earlier, and no longer remembers its offset.
                SendResult::Rejected(ProduceRejection {
                    code: ErrorCode::DuplicateSequenceNumber, ..
                }) => Ok(Offset(-1)),
                SendResult::Rejected(rejection) => {
                    Err((FailureCause::Refused(rejection.code), Some(rejection)))
                }
                SendResult::NotSent | SendResult::Unknown => unreachable!("these results are retriable"),
            };
            match &result {
                Ok(_) => (state.is_known_to_broker, state.rejection) = (true, None),
                Err(_) => {
                    self.has_sequence_gap |= self.identity.is_some();
                    self.has_stopped |= self.settings.stops_at_failure;
                }
            }
            batch.deliver(result, &mut deliveries);
        }
        state.requeue_failed(now, self.settings.retry_backoff);
        if state.is_empty() {
            self.idle_sequences.insert(partition.clone(), state.next_sequence);
            self.partitions.remove(partition);
        }
        deliveries
    }

    /// Removes the partitions that have no undelivered records, and saves their next sequence numbers.
    fn remove_idle_partitions(&mut self) {
        for (partition, state) in self.partitions.take_if(|_, state| state.is_empty()) {
            self.idle_sequences.insert(partition, state.next_sequence);
        }
    }

    /// Fails the queued records whose delivery timeout has expired, or all queued records if the producer has
    /// stopped. Call it when [`RecordAccumulator::next_timeout`] is due.
    pub fn handle_timeout(&mut self, now: Instant) -> Vec<RecordDelivery> {
        let mut failures = self.fail_expired(now);
        if self.settings.stops_at_failure && !self.has_stopped && !failures.is_empty() {
            self.has_stopped = true;
            failures.extend(self.fail_expired(now));
        }
        if !failures.is_empty() {
            self.remove_idle_partitions();
        }
        failures
    }

    fn fail_expired(&mut self, now: Instant) -> Vec<RecordDelivery> {
        let mut deliveries = Vec::new();
        let (has_stopped, delivery_max) = (self.has_stopped, self.settings.delivery_max);
        let is_expired = |created_at: Instant| has_stopped || created_at + delivery_max <= now;
        let cause = if has_stopped { FailureCause::Abandoned } else { FailureCause::TimedOut };
        for state in self.partitions.values_mut() {
            let last_error = state.rejection.as_ref().filter(|_| !has_stopped);
            let last_error = last_error.map(|rejection| ProduceRejection {
                message: Some(rejection.to_string().into()),
                ..ProduceRejection::default()
            });
            while let Some(batch) = state.retries.pop_front_if(|batch| is_expired(batch.created_at)) {
                self.buffered_bytes -= batch.size_bytes;
                self.has_sequence_gap |= self.identity.is_some();
                batch.deliver(Err((cause, last_error.clone())), &mut deliveries);
            }
            while let Some(unsent) = state.unsent.pop_front_if(|unsent| is_expired(unsent.created_at)) {
                self.buffered_bytes -= unsent.size_bytes;
                deliveries.extend(failed_deliveries(unsent.tokens, cause, last_error.as_ref(), false));
            }
        }
        deliveries
    }

    /// Returns the earliest time at which a linger time, a retry backoff or the delivery timeout of a queued
    /// batch ends. Linger times and backoffs count only for partitions that may send. Returns `None` if no
    /// batch is queued.
    pub fn next_timeout(&self) -> Option<Instant> {
        let partition_timeout = |state: &PartitionBatches| {
            let oldest =
                [state.retries.front().map(|b| b.created_at), state.unsent.front().map(|u| u.created_at)];
            let expiry =
                oldest.into_iter().flatten().min().map(|created_at| created_at + self.settings.delivery_max);
            let can_send =
                !self.has_sequence_gap && state.can_send_batch(&self.settings, self.identity.is_some());
            let send_at = match (state.retries.front(), state.unsent.front()) {
                (Some(_), _) => Some(state.backoff_until),
                (None, Some(unsent)) => {
                    Some(state.backoff_until.max(unsent.created_at + self.settings.linger))
                }
                (None, None) => None,
            };
            expiry.into_iter().chain(send_at.filter(|_| can_send)).min()
        };
        self.partitions.values().filter_map(partition_timeout).min()
    }

    /// Whether the producer needs a new producer id or epoch now: a failed batch has left a gap in its sequence
    /// numbers, no batch is in flight, and the producer has not stopped after a failure.
    pub fn needs_new_identity(&self) -> bool {
        self.has_sequence_gap
            && !self.has_stopped
            && self.partitions.values().all(|state| state.in_flight.is_empty())
    }

    /// Switches to a new producer id and epoch, and restarts all sequence numbers at 0. Fails the batches that
    /// were sent under the old identity, and returns their records' results.
    ///
    /// # Panics
    /// Panics unless [`RecordAccumulator::needs_new_identity`] is true.
    pub fn renew_identity(&mut self, identity: (ProducerId, ProducerEpoch)) -> Vec<RecordDelivery> {
        assert!(self.needs_new_identity(), "batches are in flight with the old identity");
        let mut deliveries = Vec::new();
        for state in self.partitions.values_mut() {
            (state.next_sequence, state.is_known_to_broker) = (Sequence(0), false);
            for batch in state.retries.drain(..) {
                self.buffered_bytes -= batch.size_bytes;
                batch.deliver(Err((FailureCause::Abandoned, None)), &mut deliveries);
            }
        }
        self.identity = Some(identity);
        self.has_sequence_gap = false;
        self.remove_idle_partitions();
        self.idle_sequences.clear();
        deliveries
    }
}

impl PartitionBatches {
    /// Whether the partition has no unsent, in-flight or retrying batches.
    fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.retries.is_empty() && self.in_flight.is_empty()
    }

    fn can_send_batch(&self, settings: &Settings, is_idempotent: bool) -> bool {
        let in_flight_max =
            if is_idempotent && !self.is_known_to_broker { 1 } else { settings.in_flight_max.max(1) };
        self.in_flight.len() < in_flight_max && !self.in_flight.iter().any(|batch| batch.has_failed)
    }

    fn take_next(
        &mut self,
        now: Instant,
        flush: bool,
        settings: &Settings,
        identity: Option<(ProducerId, ProducerEpoch)>,
        next_batch_id: &mut u64,
    ) -> Option<SealedBatch> {
        if !self.can_send_batch(settings, identity.is_some()) || now < self.backoff_until {
            return None;
        }
        if let Some(batch) = self.retries.pop_front() {
            return Some(batch);
        }
        let is_closed = self.unsent.len() > 1;
        let unsent = self.unsent.pop_front_if(|unsent| {
            let is_full = unsent.builder.size_bytes() >= settings.batch_bytes_max;
            flush || is_closed || is_full || unsent.created_at + settings.linger <= now
        })?;
        let mut builder = unsent.builder;
        if let Some((id, epoch)) = identity {
            let records = i32::try_from(builder.len()).expect("a batch counts its records in 31 bits");
            builder = builder.idempotent(id, epoch, self.next_sequence);
            self.next_sequence = self.next_sequence.plus(records);
        }
        let id = BatchId(*next_batch_id);
        *next_batch_id += 1;
        Some(SealedBatch {
            id,
            bytes: builder.build().bytes().clone(),
            tokens: unsent.tokens,
            created_at: unsent.created_at,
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
        self.backoff_until = now + backoff;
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
            Self::Rejected(rejection) => match rejection.code {
                // The batch may be in the leader's log although too few replicas acknowledged it in time.
                ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend => true,
                // A log can fail while appended batches wait for followers. Only a full disk is certain to
                // reject a batch before the append.
                ErrorCode::KafkaStorageError => !rejection.is_disk_full(),
                _ => false,
            },
            Self::Appended { .. } | Self::NotSent => false,
        }
    }
}

impl SealedBatch {
    fn deliver(
        self,
        result: Result<Offset, (FailureCause, Option<ProduceRejection>)>,
        deliveries: &mut Vec<RecordDelivery>,
    ) {
        match result {
            Ok(base) => deliveries.extend((0..).zip(self.tokens).map(|(delta, token)| {
                let offset = if base.0 < 0 { base } else { base.plus(delta) };
                RecordDelivery { token, result: Ok(offset) }
            })),
            Err((cause, rejection)) => {
                deliveries.extend(failed_deliveries(
                    self.tokens,
                    cause,
                    rejection.as_ref(),
                    self.may_be_appended,
                ));
            }
        }
    }
}

/// Returns a failed result for every record of a batch, each with the broker's error message for that record.
fn failed_deliveries(
    tokens: Vec<Token>,
    cause: FailureCause,
    rejection: Option<&ProduceRejection>,
    may_be_appended: bool,
) -> impl Iterator<Item = RecordDelivery> {
    (0..).zip(tokens).map(move |(index, token)| {
        let (message, is_at_fault) =
            rejection.map_or((None, true), |rejection| rejection.error_for_record(index));
        RecordDelivery { token, result: Err(DeliveryError { cause, may_be_appended, message, is_at_fault }) }
    })
}

#[cfg(test)]
mod tests;

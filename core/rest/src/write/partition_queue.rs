//! Queues the records of all HTTP callers for one partition. At most one batch is in flight, and the records
//! that arrive in the meantime form the next batch.
//!
//! A batch keeps its sequence number across retries, so leaders store it only once (KIP-98). When a batch is
//! abandoned, the partition's producer epoch is bumped (KIP-360). That fences delayed copies of the batch
//! without affecting other partitions.

use super::queues::{RecordRef, RequestTable};
use super::target::fits;
use super::{ProducedRecord, RecordOutcome};
use crate::{RestApiError, RestErrorCode};
use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, Codec, TimestampType};
use highwater_core::ids::{BrokerId, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::planted;
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum size of a batch. Only a batch with a single record can be larger.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// One attempt to send a record batch to its partition's leader.
#[derive(Clone, Debug)]
pub struct BatchAttempt {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The destination partition.
    pub partition: TopicPartition,
    /// The encoded record batch.
    pub bytes: Bytes,
    pub(super) number: u64,
}

/// The result of a [`BatchAttempt`].
#[derive(Clone, Debug)]
pub enum BatchReply {
    /// All in-sync replicas have stored the batch.
    Appended {
        /// The offset of the batch's first record.
        offset: Offset,
        /// The leader's append time, which is relevant if the topic uses `LogAppendTime`.
        append_time: Timestamp,
    },
    /// The attempt to produce the batch failed. Holds the leader's error code, or `NetworkException` if the
    /// leader did not respond, and a message for the HTTP callers.
    Failed(ErrorCode, String),
}

/// The producer id, epoch and sequence number for a partition's next batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProducerSequence {
    pub(super) id: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl ProducerSequence {
    /// The state before a partition's first batch, when it has no producer id yet.
    pub(super) const NONE: Self = Self { epoch: Self::EXHAUSTED_EPOCH, ..Self::new(ProducerId::NONE) };
    const EXHAUSTED_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX);

    pub(super) const fn new(id: ProducerId) -> Self {
        Self { id, epoch: ProducerEpoch(0), sequence: Sequence(0) }
    }

    /// Returns whether the partition needs a new producer id, because it has none, was fenced, or has run out
    /// of epochs.
    pub(super) fn needs_producer_id(self) -> bool {
        self.epoch == Self::EXHAUSTED_EPOCH
    }

    const fn bump(&mut self) {
        self.epoch = ProducerEpoch(self.epoch.0.saturating_add(1));
        self.sequence = Sequence(0);
    }
}

#[derive(Debug)]
struct SealedBatch {
    bytes: Bytes,
    records: Vec<RecordRef>,
    attempts: u32,
}

/// The records that are waiting to be produced to one partition, and the batch that is currently being sent.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    topic: Arc<str>,
    partition: TopicPartition,
    pub(super) producer: ProducerSequence,
    pub(super) batch_bytes_max: usize,
    pub(super) timestamp_type: TimestampType,
    pub(super) waiting: VecDeque<RecordRef>,
    batch: Option<SealedBatch>,
    /// The destination broker and the unique number of the in-flight attempt to send a batch, if any. Replies
    /// to any other attempt are ignored.
    pub(super) in_flight: Option<(BrokerId, u64)>,
    /// The maximum number of records in the next batch. After a leader rejects a batch, the limit becomes half
    /// of that batch's record count, to isolate the invalid record. It doubles after each success.
    records_max: usize,
    /// The time at which a batch was last stored, or else at which the queue was created.
    pub(super) last_progress_at: Instant,
    /// The latest reason why records could not be stored. While it is set, batches use the connection for
    /// retries. Cleared when a batch is stored or definitely rejected, or when the partition gets a new
    /// producer id.
    pub(super) stall_reason: Option<String>,
}

impl PartitionQueue {
    pub(super) const fn new(
        topic: Arc<str>,
        partition: TopicPartition,
        producer: ProducerSequence,
        now: Instant,
    ) -> Self {
        Self {
            topic,
            partition,
            producer,
            batch_bytes_max: 0,
            timestamp_type: TimestampType::CreateTime,
            waiting: VecDeque::new(),
            batch: None,
            in_flight: None,
            records_max: usize::MAX,
            last_progress_at: now,
            stall_reason: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.is_none() && self.waiting.is_empty()
    }

    /// Returns all records in the queue that have no outcome yet, starting with the current batch.
    pub(super) fn records(&self) -> impl Iterator<Item = &RecordRef> {
        self.batch.iter().flat_map(|batch| &batch.records).chain(&self.waiting)
    }

    /// Returns the `Unknown` outcome for this queue's records, with the reason why they were not acknowledged.
    pub(super) fn unknown_outcome(&self) -> RecordOutcome {
        let reason = self.stall_reason.as_deref().unwrap_or("its leader did not respond in time");
        RecordOutcome::Unknown(
            format!("partition {} of topic {}: {reason}", self.partition.partition, self.topic).into(),
        )
    }

    /// Starts an attempt to send the unacknowledged batch again, or else a new batch of waiting records.
    /// `number` identifies the attempt, so that its reply can be matched. Panics if another attempt is in
    /// flight.
    pub(super) fn send(&mut self, leader: BrokerId, number: u64, requests: &RequestTable) -> BatchAttempt {
        assert!(self.in_flight.is_none(), "only one attempt may be in flight");
        let mut batch = self.batch.take().unwrap_or_else(|| self.seal(requests));
        batch.attempts += 1;
        let bytes = batch.bytes.clone();
        self.batch = Some(batch);
        self.in_flight = Some((leader, number));
        BatchAttempt { topic: self.topic.clone(), partition: self.partition, bytes, number }
    }

    fn seal(&mut self, requests: &RequestTable) -> SealedBatch {
        assert!(!self.producer.needs_producer_id(), "a new batch needs a usable producer id");
        let ProducerSequence { id, epoch, sequence } = self.producer;
        let mut builder = BatchBuilder::new(Codec::None).idempotent(id, epoch, sequence);
        let bytes_max = self.batch_bytes_max.min(BATCH_BYTES_MAX);
        for record_ref in self.waiting.iter().take(self.records_max) {
            let record = requests
                .record(*record_ref)
                .expect("the records of a completed request are removed from the queues");
            if !builder.is_empty() && !fits(builder.size_bytes() + record.size_bytes(), bytes_max) {
                break;
            }
            builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        }
        assert!(!builder.is_empty(), "a batch holds at least one record");
        let records = self.waiting.drain(..builder.len()).collect();
        let batch = builder.build();
        self.producer.sequence = sequence.plus(batch.header().record_count);
        SealedBatch { bytes: batch.bytes().clone(), records, attempts: 0 }
    }

    /// Applies the leader's reply to the in-flight batch. On success, completes the batch's records. After a
    /// retriable error, keeps the batch for another attempt. After any other error, bumps the producer epoch,
    /// and requeues or fails the records. Panics if there is no batch.
    pub(super) fn handle_reply(&mut self, reply: BatchReply, now: Instant, requests: &mut RequestTable) {
        assert!(self.in_flight.is_some(), "a reply belongs to an attempt in flight");
        self.in_flight = None;
        let batch = self.batch.take().expect("an in-flight attempt has a batch");
        match reply {
            BatchReply::Appended { offset, append_time } => {
                self.acknowledge(&batch, offset, append_time, requests);
                self.records_max = self.records_max.saturating_mul(2);
                self.last_progress_at = now;
                self.stall_reason = None;
            }
            BatchReply::Failed(code, reason) if code.is_retriable() => {
                self.batch = Some(batch);
                self.stall_reason = Some(reason);
            }
            BatchReply::Failed(code, reason) => {
                self.producer.bump();
                self.handle_rejection(&batch, code, reason, requests);
            }
        }
    }

    fn acknowledge(
        &self,
        batch: &SealedBatch,
        first: Offset,
        append_time: Timestamp,
        requests: &mut RequestTable,
    ) {
        // The response to a duplicate batch contains a timestamp even if the topic uses CreateTime.
        let uses_append_time =
            self.timestamp_type == TimestampType::LogAppendTime && append_time != Timestamp::NONE;
        for (delta, record_ref) in (0..).zip(&batch.records) {
            let Some(record) = requests.record(*record_ref) else { continue };
            let timestamp = if uses_append_time { append_time } else { record.timestamp };
            let stored =
                ProducedRecord { partition: self.partition.partition, offset: first.plus(delta), timestamp };
            requests.complete_record(*record_ref, RecordOutcome::Stored(stored));
        }
    }

    /// Requeues or fails the records of a batch after a non-retriable error from the leader.
    ///
    /// - After an out-of-order sequence number, or if the first attempt was fenced, the records are requeued.
    /// - If an earlier attempt may have stored the batch, or the code does not prove that the leader rejected
    ///   it, the records' outcome is unknown.
    /// - Otherwise a single record is rejected, and several records are requeued in smaller batches to find the
    ///   invalid one. Each record was validated on arrival, but a topic setting may have changed since, or may
    ///   differ at the leader.
    fn handle_rejection(
        &mut self,
        batch: &SealedBatch,
        code: ErrorCode,
        reason: String,
        requests: &mut RequestTable,
    ) {
        let is_fenced = code == ErrorCode::InvalidProducerEpoch;
        if is_fenced {
            self.producer.epoch = ProducerSequence::EXHAUSTED_EPOCH;
        }
        let may_be_stored = batch.attempts > 1;
        // After an unclean election the leader can lack earlier batches. Resending is safe, because the leader
        // would have recognized this batch as a duplicate if it had stored it.
        if code == ErrorCode::OutOfOrderSequenceNumber || (is_fenced && !may_be_stored) {
            self.stall_reason = Some(reason);
            return self.requeue(batch, requests);
        }
        let error = if may_be_stored { None } else { rejection_error(code, &reason) };
        let Some(error) = error else {
            self.stall_reason = Some(reason);
            return self.fail(batch, &self.unknown_outcome(), requests);
        };
        self.stall_reason = None;
        if batch.records.len() > 1 {
            self.records_max = batch.records.len() / 2;
            self.requeue(batch, requests);
        } else {
            self.fail(batch, &RecordOutcome::Rejected(Arc::new(error)), requests);
        }
    }

    fn requeue(&mut self, batch: &SealedBatch, requests: &RequestTable) {
        for record_ref in batch.records.iter().rev().filter(|record_ref| requests.is_open(record_ref.request))
        {
            self.waiting.push_front(*record_ref);
        }
    }

    /// Completes the batch's records with `outcome`. Also completes the queued records of the batch's last HTTP
    /// request as `Skipped`, because they must not overtake the failed records.
    fn fail(&mut self, batch: &SealedBatch, outcome: &RecordOutcome, requests: &mut RequestTable) {
        for record_ref in &batch.records {
            requests.complete_record(*record_ref, outcome.clone());
            while let Some(later) = self.waiting.pop_front_if(|later| later.request == record_ref.request) {
                requests.complete_record(later, RecordOutcome::Skipped);
            }
        }
    }

    /// Drops the queued records of completed HTTP requests. If no open request is waiting for the current
    /// batch, abandons the batch and bumps the producer epoch, which fences delayed copies of it.
    pub(super) fn drop_completed(&mut self, requests: &RequestTable) {
        let is_open = |record_ref: &RecordRef| requests.is_open(record_ref.request);
        self.waiting.retain(is_open);
        if self.batch.take_if(|batch| !batch.records.iter().any(is_open)).is_some() {
            self.in_flight = None;
            planted!(HttpAbandonedBatchFenced, (), self.producer.bump());
        }
    }
}

/// Returns the error for the HTTP caller if `code` means that the leader rejected the batch for its size, its
/// contents or a policy, without appending it. Returns `None` for any other code.
fn rejection_error(code: ErrorCode, reason: &str) -> Option<RestApiError> {
    match code {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
            Some(RestApiError::new(RestErrorCode::TooLarge, reason))
        }
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => {
            Some(RestApiError::new(RestErrorCode::Invalid, reason))
        }
        ErrorCode::PolicyViolation => Some(RestApiError::with_code(409, 409, reason)),
        _ => None,
    }
}

//! Queues the records of all HTTP callers for one partition. At most one batch is in flight, and the records
//! that arrive in the meantime form the next batch.
//!
//! A batch keeps its sequence number across retries, so leaders store it only once (KIP-98). When a batch is
//! abandoned, the partition's producer epoch is bumped (KIP-360). That fences delayed copies of the batch
//! without affecting other partitions.

use super::queues::{Member, Requests};
use super::target::fits;
use super::{Outcome, Stored};
use crate::{Code, Problem};
use bytes::Bytes;
use highwater_core::batch::{Builder, Codec, TimestampType};
use highwater_core::ids::{BrokerId, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum size of a batch. Only a batch with a single record can be larger.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// One attempt to send a record batch to its partition's leader.
#[derive(Clone, Debug)]
pub struct Attempt {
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
pub enum Reply {
    /// All in-sync replicas have stored the batch.
    Appended {
        /// The offset of the batch's first record.
        offset: Offset,
        /// The leader's append time, which is relevant if the topic uses `LogAppendTime`.
        append_time: Timestamp,
    },
    /// The attempt failed. Holds the leader's error code, or `NetworkException` if the leader did not respond,
    /// and a message for the callers.
    Failed(ErrorCode, String),
}

/// The producer id, epoch and sequence number for a partition's next batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Session {
    pub(super) id: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl Session {
    /// The state before a partition's first batch, when it has no producer id yet.
    pub(super) const NONE: Self = Self { epoch: Self::SPENT, ..Self::new(ProducerId::NONE) };
    const SPENT: ProducerEpoch = ProducerEpoch(i16::MAX);

    pub(super) const fn new(id: ProducerId) -> Self {
        Self { id, epoch: ProducerEpoch(0), sequence: Sequence(0) }
    }

    /// Returns whether the partition needs a new producer id, because it has none, was fenced, or has run out
    /// of epochs.
    pub(super) fn is_spent(self) -> bool {
        self.epoch == Self::SPENT
    }

    const fn bump(&mut self) {
        self.epoch = ProducerEpoch(self.epoch.0.saturating_add(1));
        self.sequence = Sequence(0);
    }
}

#[derive(Debug)]
struct Batch {
    bytes: Bytes,
    members: Vec<Member>,
    attempts: u32,
}

/// The records that are waiting to be produced to one partition, and the batch that is currently being sent.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    topic: Arc<str>,
    partition: TopicPartition,
    pub(super) session: Session,
    pub(super) batch_bytes_max: usize,
    pub(super) timestamp_type: TimestampType,
    pub(super) waiting: VecDeque<Member>,
    batch: Option<Batch>,
    /// The destination broker and the number of the in-flight attempt, if any.
    pub(super) sent: Option<(BrokerId, u64)>,
    /// The maximum number of records in the next batch. It is halved after a rejection, to isolate the invalid
    /// record, and doubled after each success.
    records_max: usize,
    /// The time at which a batch was last stored, or else at which the queue was created.
    pub(super) progressed: Instant,
    /// The latest reason why records could not be stored. Cleared when a batch is stored.
    pub(super) obstacle: Option<String>,
}

impl PartitionQueue {
    pub(super) const fn new(
        topic: Arc<str>,
        partition: TopicPartition,
        session: Session,
        now: Instant,
    ) -> Self {
        Self {
            topic,
            partition,
            session,
            batch_bytes_max: 0,
            timestamp_type: TimestampType::CreateTime,
            waiting: VecDeque::new(),
            batch: None,
            sent: None,
            records_max: usize::MAX,
            progressed: now,
            obstacle: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.is_none() && self.waiting.is_empty()
    }

    /// Returns all records in the queue that have no outcome yet, starting with the current batch.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.batch.iter().flat_map(|batch| &batch.members).chain(&self.waiting)
    }

    /// Returns the `Unknown` outcome for this queue's records, with the reason why they were not acknowledged.
    pub(super) fn doubt(&self) -> Outcome {
        let why = self.obstacle.as_deref().unwrap_or("its leader has not answered in time");
        Outcome::Unknown(
            format!("partition {} of topic {}: {why}", self.partition.partition, self.topic).into(),
        )
    }

    /// Starts an attempt to send the current batch again, or a new batch if there is no current one.
    pub(super) fn send(&mut self, leader: BrokerId, number: u64, requests: &Requests) -> Attempt {
        assert!(self.sent.is_none(), "only one attempt may be in flight");
        let mut batch = self.batch.take().unwrap_or_else(|| self.seal(requests));
        batch.attempts += 1;
        let bytes = batch.bytes.clone();
        self.batch = Some(batch);
        self.sent = Some((leader, number));
        Attempt { topic: self.topic.clone(), partition: self.partition, bytes, number }
    }

    fn seal(&mut self, requests: &Requests) -> Batch {
        let Session { id, epoch, sequence } = self.session;
        let mut builder = Builder::new(Codec::None).idempotent(id, epoch, sequence);
        let bytes_max = self.batch_bytes_max.min(BATCH_BYTES_MAX);
        for member in self.waiting.iter().take(self.records_max) {
            let record = requests.record(*member).expect("the records of a completed request are removed from the queues");
            if !builder.is_empty() && !fits(builder.size_bytes() + record.size_bytes(), bytes_max) {
                break;
            }
            builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        }
        let members = self.waiting.drain(..builder.len()).collect();
        let batch = builder.build();
        self.session.sequence = sequence.plus(batch.header().record_count);
        Batch { bytes: batch.bytes().clone(), members, attempts: 0 }
    }

    /// Handles the reply to the in-flight attempt.
    pub(super) fn settle(&mut self, reply: Reply, now: Instant, requests: &mut Requests) {
        self.sent = None;
        let batch = self.batch.take().expect("an in-flight attempt has a batch");
        match reply {
            Reply::Appended { offset, append_time } => {
                self.acknowledge(&batch, offset, append_time, requests);
                self.records_max = self.records_max.saturating_mul(2);
                self.progressed = now;
                self.obstacle = None;
            }
            Reply::Failed(code, why) if code.is_retriable() => {
                self.batch = Some(batch);
                self.obstacle = Some(why);
            }
            Reply::Failed(code, why) => {
                self.session.bump();
                self.handle_refusal(&batch, code, why, requests);
            }
        }
    }

    fn acknowledge(&self, batch: &Batch, first: Offset, append_time: Timestamp, requests: &mut Requests) {
        // The response to a duplicate batch contains a timestamp even if the topic uses CreateTime.
        let has_leaders_time =
            self.timestamp_type == TimestampType::LogAppendTime && append_time != Timestamp::NONE;
        for (delta, member) in (0..).zip(&batch.members) {
            let Some(record) = requests.record(*member) else { continue };
            let timestamp = if has_leaders_time { append_time } else { record.timestamp };
            let stored = Stored { partition: self.partition.partition, offset: first.plus(delta), timestamp };
            requests.conclude(*member, Outcome::Stored(stored));
        }
    }

    /// Handles a non-retriable error from the leader. Each record was validated on arrival, but a topic setting
    /// may have changed since, or may differ at the leader.
    fn handle_refusal(&mut self, batch: &Batch, code: ErrorCode, why: String, requests: &mut Requests) {
        let is_fenced = code == ErrorCode::InvalidProducerEpoch;
        if is_fenced {
            self.session.epoch = Session::SPENT;
        }
        let may_be_stored = batch.attempts > 1;
        // After an unclean election the leader can lack earlier batches. Resending is safe, because the leader
        // would have recognized this batch as a duplicate if it had stored it.
        if code == ErrorCode::OutOfOrderSequenceNumber || (is_fenced && !may_be_stored) {
            self.obstacle = Some(why);
            return self.put_back(batch, requests);
        }
        let problem = if may_be_stored { None } else { refusal(code, &why) };
        let Some(problem) = problem else {
            self.obstacle = Some(why);
            return self.fail(batch, &self.doubt(), requests);
        };
        self.obstacle = None;
        if batch.members.len() > 1 {
            self.records_max = batch.members.len() / 2;
            self.put_back(batch, requests);
        } else {
            self.fail(batch, &Outcome::Refused(Arc::new(problem)), requests);
        }
    }

    fn put_back(&mut self, batch: &Batch, requests: &Requests) {
        for member in batch.members.iter().rev().filter(|member| requests.is_open(member.request)) {
            self.waiting.push_front(*member);
        }
    }

    /// Completes the batch's records with `outcome`. Also skips the queued records of the batch's last request,
    /// because they must not overtake the failed records.
    fn fail(&mut self, batch: &Batch, outcome: &Outcome, requests: &mut Requests) {
        for member in &batch.members {
            requests.conclude(*member, outcome.clone());
            while let Some(later) = self.waiting.pop_front_if(|later| later.request == member.request) {
                requests.conclude(later, Outcome::Skipped);
            }
        }
    }

    /// Drops the records of completed requests, and abandons the current batch if no open request is waiting
    /// for it.
    pub(super) fn drop_ended(&mut self, requests: &Requests) {
        let is_open = |member: &Member| requests.is_open(member.request);
        self.waiting.retain(is_open);
        if self.batch.take_if(|batch| !batch.members.iter().any(is_open)).is_some() {
            self.sent = None;
            self.session.bump();
        }
    }
}

/// Returns the error for the caller if `code` means that the leader rejected the batch before appending it.
/// Returns `None` for any other code.
fn refusal(code: ErrorCode, why: &str) -> Option<Problem> {
    match code {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Some(Problem::new(Code::TooLarge, why)),
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => Some(Problem::new(Code::Invalid, why)),
        ErrorCode::PolicyViolation => Some(Problem::with_code(409, 409, why)),
        _ => None,
    }
}

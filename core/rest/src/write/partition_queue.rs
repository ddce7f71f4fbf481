//! The records of all callers for one partition. One batch is under way, and what arrives meanwhile forms the next.
//!
//! A batch keeps its sequence through all attempts, so leaders store it once (KIP-98). When one is given up, the
//! partition's producer epoch rises (KIP-360). That fences late copies of the batch, and concerns no other partition.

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

/// A batch takes no further record beyond this size.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// One attempt to send a batch.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Where to.
    pub partition: TopicPartition,
    /// The batch.
    pub bytes: Bytes,
    pub(super) number: u64,
}

/// What came of an [`Attempt`].
#[derive(Clone, Debug)]
pub enum Reply {
    /// All in-sync replicas have the batch.
    Appended {
        /// Of its first record.
        offset: Offset,
        /// The leader's time, if the topic stores that.
        append_time: Timestamp,
    },
    /// The leader's error, or `NetworkException` if it gave no answer; and what to tell callers of it.
    Failed(ErrorCode, String),
}

/// How the next batch of a partition is numbered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Session {
    pub(super) id: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl Session {
    /// Before the partition's first batch.
    pub(super) const NONE: Self = Self { epoch: Self::SPENT, ..Self::new(ProducerId::NONE) };
    const SPENT: ProducerEpoch = ProducerEpoch(i16::MAX);

    pub(super) const fn new(id: ProducerId) -> Self {
        Self { id, epoch: ProducerEpoch(0), sequence: Sequence(0) }
    }

    /// Whether the partition needs another producer id.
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

#[derive(Debug)]
pub(super) struct PartitionQueue {
    topic: Arc<str>,
    partition: TopicPartition,
    pub(super) session: Session,
    pub(super) batch_bytes_max: usize,
    pub(super) timestamp_type: TimestampType,
    pub(super) waiting: VecDeque<Member>,
    batch: Option<Batch>,
    /// The broker and the number of the attempt that is under way.
    pub(super) sent: Option<(BrokerId, u64)>,
    /// Small while the queue searches a refused batch for the record at fault.
    records_max: usize,
    /// When a batch was last stored, or the queue began.
    pub(super) progressed: Instant,
    /// What has kept records from being stored since then.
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

    /// All records that have no outcome yet.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.batch.iter().flat_map(|batch| &batch.members).chain(&self.waiting)
    }

    /// Why the records have no acknowledgement.
    pub(super) fn doubt(&self) -> Outcome {
        let why = self.obstacle.as_deref().unwrap_or("its leader has not answered in time");
        Outcome::Unknown(
            format!("partition {} of topic {}: {why}", self.partition.partition, self.topic).into(),
        )
    }

    /// Sends the batch again, or else the next one.
    pub(super) fn send(&mut self, leader: BrokerId, number: u64, requests: &Requests) -> Attempt {
        assert!(self.sent.is_none(), "one attempt is under way at a time");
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
            let record = requests.record(*member).expect("a request's records leave the queues when it ends");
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

    /// Takes the reply to the attempt that is under way.
    pub(super) fn settle(&mut self, reply: Reply, now: Instant, requests: &mut Requests) {
        self.sent = None;
        let batch = self.batch.take().expect("an attempt is of a batch");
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
        // The answer to a duplicate has a time in any case.
        let has_leaders_time =
            self.timestamp_type == TimestampType::LogAppendTime && append_time != Timestamp::NONE;
        for (delta, member) in (0..).zip(&batch.members) {
            let Some(record) = requests.record(*member) else { continue };
            let timestamp = if has_leaders_time { append_time } else { record.timestamp };
            let stored = Stored { partition: self.partition.partition, offset: first.plus(delta), timestamp };
            requests.conclude(*member, Outcome::Stored(stored));
        }
    }

    /// The entrance has checked each record. But a setting may just have changed, or differ at the leader.
    fn handle_refusal(&mut self, batch: &Batch, code: ErrorCode, why: String, requests: &mut Requests) {
        let is_fenced = code == ErrorCode::InvalidProducerEpoch;
        if is_fenced {
            self.session.epoch = Session::SPENT;
        }
        let may_be_stored = batch.attempts > 1;
        // After an unclean election the leader lacks earlier batches. It would have recognised this one.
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

    /// Also ends the rest of the batch's last request, whose records must not overtake those that failed.
    fn fail(&mut self, batch: &Batch, outcome: &Outcome, requests: &mut Requests) {
        for member in &batch.members {
            requests.conclude(*member, outcome.clone());
            while let Some(later) = self.waiting.pop_front_if(|later| later.request == member.request) {
                requests.conclude(later, Outcome::Skipped);
            }
        }
    }

    /// Drops the records of requests that have ended, and the batch if nobody waits for it any more.
    pub(super) fn drop_ended(&mut self, requests: &Requests) {
        let is_open = |member: &Member| requests.is_open(member.request);
        self.waiting.retain(is_open);
        if self.batch.take_if(|batch| !batch.members.iter().any(is_open)).is_some() {
            self.sent = None;
            self.session.bump();
        }
    }
}

/// What the caller is told, if the leader refuses with this code before it appends.
fn refusal(code: ErrorCode, why: &str) -> Option<Problem> {
    match code {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Some(Problem::new(Code::TooLarge, why)),
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => Some(Problem::new(Code::Invalid, why)),
        ErrorCode::PolicyViolation => Some(Problem::with_code(409, 409, why)),
        _ => None,
    }
}

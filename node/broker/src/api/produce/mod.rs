//! Handles Produce (0), which appends record batches to partitions.
//!
//! The handler validates each batch before it takes the partition's lock, and the log receives the bytes as the
//! client sent them. Requests that a connection read together are appended together (see [`queue`]). A request
//! becomes a [`PendingProduce`] only if it has to wait, either for replicas or, under `highwater.acks.durable`,
//! for the disk.

mod queue;

pub(super) use queue::ProduceQueue;

use super::{Call, Responder, transactions};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::Write;
use crate::partition::settings::batch_rules;
use crate::partition::{Partition, Waiter};
use crate::requests::gathering::{Answer, Gathering};
use bytes::Bytes;
use highwater_core::batch::{BatchError, Rules, ValidBatch};
use highwater_core::client::producer::DISK_IS_FULL;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::coordinator::internal_topics::TRANSACTIONS;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MirrorRole;
use highwater_core::quota::QuotaKind;
use highwater_core::replica::{Acks, ProduceError, Produced};
use highwater_core::time::Instant;
use highwater_protocol::messages::{
    BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse,
};
use highwater_protocol::produce::{ProduceResponseWriter, ProduceView};
use highwater_protocol::topics::{InTopic, TopicRef};
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The only client id that may write to internal topics, as in Kafka.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// The first Produce version whose clients understand TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;
/// The first Produce version for which the broker adds the partition to the transaction implicitly (KIP-890).
const IMPLIED_SINCE: i16 = 12;

/// Validates a Produce request and adds it to its connection's `ProduceQueue`.
pub(super) fn handle(mut call: Call<'_>, request: &ProduceView) {
    let acks = match request.acks {
        0 | 1 => Acks::Leader,
        -1 => Acks::All,
        _ => return refuse_all(call, request, &BatchRejection::Code(ErrorCode::InvalidRequiredAcks)),
    };
    let named = request.transactional_id.as_deref().map(|id| transactions::named(&call, id, IMPLIED_SINCE));
    let transaction = match named.transpose() {
        Ok(transaction) => transaction,
        Err(code) => return refuse_all(call, request, &BatchRejection::Code(code)),
    };
    if transaction.is_some() && !call.broker.has(&TRANSACTIONS) && !call.broker.serves_transactions() {
        return refuse_all(call, request, &BatchRejection::NoTransactions);
    }
    if transaction.is_some() {
        // The batches of a transactional request bypass the queue, and must not overtake the batches that are
        // already queued.
        call.conn.state.produces.append();
    }
    let mut open = Open {
        broker: call.broker.clone(),
        answers: Answers::begin(request, call.broker.id()),
        waiting: None,
    };
    let mut bytes = 0;
    for asked in request.partitions() {
        bytes += asked.partition.records.as_ref().map_or(0, Bytes::len);
        let index = open.answers.add(&asked);
        match (prepare(&call, &asked, transaction.is_some()), transaction) {
            (Ok((partition, batch)), None) => {
                call.conn.state.produces.push_batch(&mut open, index, partition, (batch, acks));
            }
            (Ok((partition, batch)), Some(transaction)) => {
                let done = if batch.header().attributes.is_transactional() {
                    partition.produce_in(transaction, batch, acks, || open.waiter(index))
                } else {
                    partition.produce(batch, acks, || open.waiter(index))
                };
                open.take(index, done);
            }
            (Err(refusal), _) => {
                call.broker.counters().produce_errors.fetch_add(1, Relaxed);
                open.answers.refuse(index, &refusal);
            }
        }
    }
    call.broker.counters().bytes_in.fetch_add(bytes as u64, Relaxed);
    pause_for_device(&mut call, bytes as u64);
    let throttle = call.caller.charge(QuotaKind::Produce, bytes as u64);
    // A throttled response blocks the later requests, and a request-time quota must include the time of the
    // append.
    let is_limited = !throttle.is_zero() || call.responder.is_timed();
    let deadline = call.deadline(request.timeout_ms);
    let finish = Finish { responder: call.responder, is_silent: request.acks == 0, throttle };
    call.conn.state.produces.push_request(open, finish, deadline);
    if is_limited {
        call.conn.state.produces.append();
    }
}

/// Pauses the producer's connection while the storage device cannot keep up with the writes.
fn pause_for_device(call: &mut Call<'_>, bytes: u64) {
    let worth = call.broker.data_dir().context().writeback.worth(bytes);
    if !worth.is_zero()
        && let Some(pause) = call.conn.state.pace.brought(call.broker.clock().mono(), worth)
    {
        call.broker.counters().produce_pauses.fetch_add(1, Relaxed);
        call.conn.pause = call.conn.pause.max(Some(pause));
    }
}

/// A Produce request whose batches have not all been submitted to their partitions yet.
#[derive(Debug)]
struct Open {
    broker: Access,
    answers: Answers,
    /// Collects the results that arrive later. `None` until a partition cannot return its result immediately.
    waiting: Option<Arc<Gathering<Pending>>>,
}

impl Open {
    /// Creates the waiter that later delivers the result of the partition at position `index` in the response.
    fn waiter(&mut self, index: usize) -> Waiter {
        let pending = self.waiting.get_or_insert_with(Gathering::new).clone();
        pending.expect_one();
        Waiter::Produced(Box::new(move |result| pending.complete((index, result))))
    }

    /// Records the result of the partition at position `index` in the response. `None` means that a waiter
    /// delivers it later.
    fn take(&mut self, index: usize, done: Option<Result<Produced, ProduceError>>) {
        let Some(result) = done else { return };
        if result.is_err() {
            self.broker.counters().produce_errors.fetch_add(1, Relaxed);
        }
        self.answers.complete(&self.broker, index, result);
    }

    /// Sends the response now, or when the last pending partition completes or `deadline` passes. Called after
    /// all batches have been submitted.
    fn close(self, finish: Finish, deadline: Instant) {
        let Self { broker, answers, waiting } = self;
        match waiting {
            None => finish.send(answers),
            Some(waiting) => {
                let pending = Pending { broker: broker.clone(), finish, answers };
                waiting.start_until(pending, deadline, broker.timers());
            }
        }
    }
}

/// The reason why a produced batch is rejected before it reaches its partition.
enum BatchRejection {
    Code(ErrorCode),
    /// The broker's disk has no space for more records.
    DiskFull,
    /// Transactions are not enabled in the cluster.
    NoTransactions,
    /// The topic is the target of this mirror, so clients may not write to it.
    Mirror(MirrorRole),
    Batch(BatchError),
}

/// Looks up the partition and validates the batch, without taking the partition's lock.
fn prepare(
    call: &Call<'_>,
    asked: &InTopic<'_, PartitionProduceData>,
    takes_transactional: bool,
) -> Result<(Arc<Partition>, ValidBatch), BatchRejection> {
    let found = call.partition(Write, asked.topic, asked.partition.index);
    let partition = found.map_err(BatchRejection::Code)?;
    let topic_id = partition.id().topic_id;
    // Kafka lets its admin tools write to internal topics. The schemas topic is excluded, because a record from
    // such a tool would prevent the schema registry from loading.
    let is_kafkas_tool = || call.caller.name() == ADMIN_CLIENT_ID && topic_id != SCHEMAS_TOPIC_ID;
    if highwater_core::metadata::is_closed(partition.topic(), topic_id) && !is_kafkas_tool() {
        return Err(BatchRejection::Code(ErrorCode::InvalidTopicException));
    }
    let is_full = !partition.has_room();
    // Every client looks for the new leader after NOT_LEADER_OR_FOLLOWER, whereas some give up on a disk-full
    // error.
    if (is_full && call.broker.hands_over(&partition)) || partition.may_be_replaced() {
        return Err(BatchRejection::Code(ErrorCode::NotLeaderOrFollower));
    }
    if is_full {
        return Err(BatchRejection::DiskFull);
    }
    let config = partition.config();
    if let Some(mirror) = &config.mirror {
        return Err(BatchRejection::Mirror(mirror.clone()));
    }
    let rules = batch_rules(&config, call.broker.clock().timestamp(), call.responder.version());
    let bytes = asked.partition.records.clone().unwrap_or_default();
    partition.traffic().count_produced(bytes.len());
    let batch = call.broker.scratches().validate(bytes, &Rules { takes_transactional, ..rules });
    Ok((partition, batch.map_err(BatchRejection::Batch)?))
}

/// Rejects every partition of a Produce request with the same error. With acks=0 the broker closes the
/// connection instead, as Kafka does.
fn refuse_all(call: Call<'_>, request: &ProduceView, refusal: &BatchRejection) {
    let mut answers = Answers::begin(request, call.broker.id());
    for asked in request.partitions() {
        let index = answers.add(&asked);
        answers.refuse(index, refusal);
    }
    let throttle = Duration::ZERO;
    Finish { responder: call.responder, is_silent: request.acks == 0, throttle }.send(answers);
}

/// The result for each partition of a Produce request, in request order.
#[derive(Debug)]
struct Answers {
    /// The id of the responding broker, for error messages.
    broker: BrokerId,
    /// Each topic of the request, with the number of its consecutive entries in `partitions`.
    topics: Vec<(TopicName, usize)>,
    partitions: Vec<PartitionProduceResponse>,
}

/// A topic's name or id as given in the request, owned so that it can outlive the request's frame.
#[derive(Debug)]
enum TopicName {
    Name(String),
    Id(Uuid),
}

impl Answers {
    fn begin(request: &ProduceView, broker: BrokerId) -> Self {
        let topics = Vec::with_capacity(request.topic_count().min(64));
        Self { broker, topics, partitions: Vec::new() }
    }

    /// Adds an entry for a partition, initially REQUEST_TIMED_OUT, and returns the entry's index.
    fn add(&mut self, asked: &InTopic<'_, PartitionProduceData>) -> usize {
        if self.topics.last().is_none_or(|_| self.topics.len() <= asked.topic_index) {
            let name = match asked.topic {
                TopicRef::Name(name) => TopicName::Name(name.to_owned()),
                TopicRef::Id(id) => TopicName::Id(id),
            };
            self.topics.push((name, 0));
        }
        if let Some((_, count)) = self.topics.last_mut() {
            *count += 1;
        }
        self.partitions.push(PartitionProduceResponse {
            index: asked.partition.index,
            error_code: ErrorCode::RequestTimedOut,
            base_offset: -1,
            ..Default::default()
        });
        self.partitions.len() - 1
    }

    fn refuse(&mut self, index: usize, refusal: &BatchRejection) {
        let answer = &mut self.partitions[index];
        match refusal {
            BatchRejection::Code(code) => {
                answer.error_code = *code;
                answer.error_message = explanation(*code, self.broker);
            }
            // Kafka's brokers return this code for every disk failure. Clients retry.
            BatchRejection::DiskFull => {
                answer.error_code = ErrorCode::KafkaStorageError;
                let broker = self.broker;
                answer.error_message =
                    Some(format!("{DISK_IS_FULL}: broker {broker} takes no records until there is room"));
            }
            BatchRejection::NoTransactions => {
                answer.error_code = ErrorCode::TransactionalIdAuthorizationFailed;
                answer.error_message = Some(transactions::NOT_SERVED.to_owned());
            }
            // Every client retries after this code, without refreshing its metadata.
            BatchRejection::Mirror(MirrorRole { is_opening: true, .. }) => {
                answer.error_code = ErrorCode::NotEnoughReplicas;
                answer.error_message = Some("the topic is a mirror, and is being promoted".to_owned());
            }
            BatchRejection::Mirror(MirrorRole { name, .. }) => {
                answer.error_code = ErrorCode::PolicyViolation;
                answer.error_message = Some(format!(
                    "the topic is a mirror of another cluster, and takes writes after `highwater mirror promote {name}`"
                ));
            }
            BatchRejection::Batch(error) => {
                answer.error_code = error.code();
                answer.error_message = Some(error.to_string());
                let faults = error.record_errors().iter();
                answer.record_errors = faults
                    .map(|fault| BatchIndexAndErrorMessage {
                        batch_index: fault.index,
                        batch_index_error_message: Some(fault.message.clone()),
                    })
                    .collect();
            }
        }
    }

    fn complete(&mut self, broker: &Access, index: usize, result: Result<Produced, ProduceError>) {
        let answer = &mut self.partitions[index];
        match result.and_then(|produced| produced.told(|| broker.holds_lease())) {
            Ok(produced) => {
                answer.error_code = ErrorCode::None;
                answer.base_offset = produced.base_offset.0;
                answer.log_append_time_ms = produced.log_append_time.0;
                answer.log_start_offset = produced.log_start.0;
            }
            Err(error) => {
                let error = error.told(|| broker.holds_lease());
                answer.error_code = error.code;
                let message = Some(error.message).filter(|message| !message.is_empty());
                answer.error_message = message.or_else(|| explanation(error.code, self.broker));
            }
        }
    }

    fn first_error(&self) -> Option<&PartitionProduceResponse> {
        self.partitions.iter().find(|p| p.error_code != ErrorCode::None)
    }
}

/// Returns the error message for a Produce error code that does not explain the cause on its own.
fn explanation(code: ErrorCode, broker: BrokerId) -> Option<String> {
    let text = match code {
        ErrorCode::KafkaStorageError => {
            return Some(format!("the partition's files have failed on broker {broker}, whose log says why"));
        }
        ErrorCode::NotEnoughReplicas => "fewer replicas are in sync than min.insync.replicas asks for",
        ErrorCode::NotEnoughReplicasAfterAppend => {
            "the leader has the records, but fewer replicas than min.insync.replicas asks for"
        }
        ErrorCode::InvalidTopicException => "only brokers write to internal topics",
        ErrorCode::InvalidRequiredAcks => "acks is 0, 1 or -1 (all)",
        ErrorCode::TransactionalIdAuthorizationFailed => {
            "the user lacks the write permission on this transactional id"
        }
        ErrorCode::TopicAuthorizationFailed => "the user lacks the write permission on this topic",
        _ => return None,
    };
    Some(text.to_owned())
}

/// Sends the response to a Produce request, applying its `acks` mode and throttle time.
#[derive(Debug)]
struct Finish {
    responder: Responder,
    /// Whether the request has acks=0 and gets no response. The broker can then report an error only by closing
    /// the connection.
    is_silent: bool,
    throttle: Duration,
}

impl Finish {
    fn send(mut self, mut answers: Answers) {
        self.throttle = self.throttle.max(self.responder.handler_throttle());
        if self.is_silent {
            return match answers.first_error() {
                None => self.responder.silent(self.throttle),
                Some(failed) => {
                    let why = failed.error_message.as_deref().unwrap_or(failed.error_code.name());
                    self.responder.refuse(format!("produce without acks failed: {why}"));
                }
            };
        }
        let header = self.responder.header();
        let mut writer = ProduceResponseWriter::new(header, answers.topics.len());
        for answer in &mut answers.partitions {
            answer.error_code = transactions::abortable(answer.error_code, header.version >= ABORTABLE_SINCE);
        }
        let mut partitions = answers.partitions.iter();
        for (topic, count) in &answers.topics {
            let topic = match topic {
                TopicName::Name(name) => TopicRef::Name(name),
                TopicName::Id(id) => TopicRef::Id(*id),
            };
            writer.topic(topic, *count);
            for partition in partitions.by_ref().take(*count) {
                writer.partition(partition);
            }
        }
        let throttle_ms = i32::try_from(self.throttle.as_millis()).unwrap_or(i32::MAX);
        let frame = writer.finish(throttle_ms, &Vec::new());
        self.responder.send_frame(frame, self.throttle);
    }
}

/// A Produce request that waits for the results of some partitions. A partition that has no result at the
/// deadline reports REQUEST_TIMED_OUT, although its batch may have been appended.
struct Pending {
    broker: Access,
    finish: Finish,
    answers: Answers,
}

impl Answer for Pending {
    type Contribution = (usize, Result<Produced, ProduceError>);

    fn add(&mut self, (index, result): Self::Contribution) {
        self.answers.complete(&self.broker, index, result);
    }

    fn finish(self) {
        self.finish.send(self.answers);
    }
}

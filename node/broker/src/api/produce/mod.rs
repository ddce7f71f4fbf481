//! Handles Produce (0), which appends record batches to partitions.
//!
//! The handler validates each batch before it takes the partition's lock, and the log receives the bytes as the
//! client sent them. Requests that a connection read together are appended together (see [`queue`]). A request
//! becomes a [`PendingProduce`] only if it has to wait, either for replicas or, under `highwater.acks.durable`,
//! for the disk.

mod queue;

pub(super) use queue::ProduceQueue;

use super::{RequestCall, Responder, transactions};
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::Write;
use crate::partition::settings::batch_rules;
use crate::partition::{Partition, PartitionWaiter};
use crate::requests::response_collector::{PartialResponse, ResponseCollector};
use bytes::Bytes;
use highwater_core::batch::{BatchError, ValidBatch, ValidationRules};
use highwater_core::client::producer::DISK_IS_FULL;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::coordinator::internal_topics::TRANSACTIONS;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MirrorRole;
use highwater_core::quota::QuotaKind;
use highwater_core::replica::{Acks, ProduceError, ProduceResult};
use highwater_core::time::Instant;
use highwater_protocol::messages::{
    BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse,
};
use highwater_protocol::produce::{ProduceResponseWriter, ProduceView};
use highwater_protocol::topics::{RequestPartition, TopicRef};
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The only client id that may write to read-only internal topics, as in Kafka. Even this client may not write
/// to the schema registry's topic.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// The first Produce version whose clients understand TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;
/// The first Produce version for which the broker adds the partition to the transaction implicitly (KIP-890).
const IMPLICIT_ADD_SINCE: i16 = 12;

/// Serves Produce: validates the batches and adds the request to its connection's `ProduceQueue`, which appends
/// them and responds. The batches of a transactional request bypass the queue and go straight to their
/// partitions.
pub(super) fn handle(mut call: RequestCall<'_>, request: &ProduceView) {
    let acks = match request.acks {
        0 | 1 => Acks::Leader,
        -1 => Acks::All,
        _ => return reject_all(call, request, &BatchRejection::Code(ErrorCode::InvalidRequiredAcks)),
    };
    let context = request
        .transactional_id
        .as_deref()
        .map(|id| transactions::authorize_transaction(&call, id, IMPLICIT_ADD_SINCE));
    let transaction = match context.transpose() {
        Ok(transaction) => transaction,
        Err(code) => return reject_all(call, request, &BatchRejection::Code(code)),
    };
    if transaction.is_some()
        && !call.broker.has_coordinator_topic(&TRANSACTIONS)
        && !call.broker.can_serve_transactions()
    {
        return reject_all(call, request, &BatchRejection::TransactionsDisabled);
    }
    if transaction.is_some() {
        // The batches of a transactional request bypass the queue, and must not overtake the batches that are
        // already queued.
        call.conn.state.produces.append();
    }
    let mut produce = OpenProduce {
        broker: call.broker.clone(),
        results: PartitionResults::new(request, call.broker.id()),
        collector: None,
    };
    let mut bytes = 0;
    for partition_data in request.partitions() {
        bytes += partition_data.partition.records.as_ref().map_or(0, Bytes::len);
        let index = produce.results.add(&partition_data);
        match (prepare(&call, &partition_data, transaction.is_some()), transaction) {
            (Ok((partition, batch)), None) => {
                call.conn.state.produces.push_batch(&mut produce, index, partition, (batch, acks));
            }
            (Ok((partition, batch)), Some(transaction)) => {
                let immediate_result = if batch.header().attributes.is_transactional() {
                    partition.produce_in_transaction(transaction, batch, acks, || produce.waiter(index))
                } else {
                    partition.produce(batch, acks, || produce.waiter(index))
                };
                produce.record_result(index, immediate_result);
            }
            (Err(rejection), _) => {
                call.broker.counters().produce_errors.fetch_add(1, Relaxed);
                produce.results.reject(index, &rejection);
            }
        }
    }
    call.broker.counters().bytes_in.fetch_add(bytes as u64, Relaxed);
    pause_for_device(&mut call, bytes as u64);
    let throttle = call.caller.charge(QuotaKind::Produce, bytes as u64);
    // A throttled response blocks the later requests, and a request-time quota must include the time of the
    // append.
    let is_limited = !throttle.is_zero() || call.responder.has_handler_time();
    let deadline = call.deadline(request.timeout_ms);
    let sender = ProduceResponder { responder: call.responder, is_silent: request.acks == 0, throttle };
    call.conn.state.produces.push_request(produce, sender, deadline);
    if is_limited {
        call.conn.state.produces.append();
    }
}

/// Pauses the producer's connection if the storage device cannot keep up with the writes. `bytes` is the size
/// of the batches in the current request, and determines how much the request adds to the pause.
fn pause_for_device(call: &mut RequestCall<'_>, bytes: u64) {
    let write_time = call.broker.data_dir().context().writeback.throttle_time(bytes);
    if !write_time.is_zero()
        && let Some(pause) = call.conn.state.pacer.charge(call.broker.clock().mono(), write_time)
    {
        call.broker.counters().produce_pauses.fetch_add(1, Relaxed);
        call.conn.pause = call.conn.pause.max(Some(pause));
    }
}

/// A Produce request whose batches have not all been submitted to their partitions yet.
#[derive(Debug)]
struct OpenProduce {
    broker: BrokerAccess,
    results: PartitionResults,
    /// Collects the results that arrive later. `None` until a partition cannot return its result immediately.
    collector: Option<Arc<ResponseCollector<PendingProduce>>>,
}

impl OpenProduce {
    /// Creates the callback through which a partition delivers its result later, and makes the response wait
    /// for it. `index` is the partition's position in the response.
    fn waiter(&mut self, index: usize) -> PartitionWaiter {
        let collector = self.collector.get_or_insert_with(ResponseCollector::new).clone();
        collector.expect_one();
        PartitionWaiter::Produce(Box::new(move |result| collector.complete((index, result))))
    }

    /// Records the result of the partition at position `index` in the response. Does nothing for `None`, which
    /// means that the partition delivers its result later through a callback.
    fn record_result(&mut self, index: usize, immediate_result: Option<Result<ProduceResult, ProduceError>>) {
        let Some(result) = immediate_result else { return };
        if result.is_err() {
            self.broker.counters().produce_errors.fetch_add(1, Relaxed);
        }
        self.results.complete(&self.broker, index, result);
    }

    /// Sends the response now, or when the last pending partition completes or `deadline` passes. Called after
    /// all batches have been submitted.
    fn close(self, sender: ProduceResponder, deadline: Instant) {
        let Self { broker, results, collector } = self;
        match collector {
            None => sender.send(results),
            Some(collector) => {
                let pending = PendingProduce { broker: broker.clone(), sender, results };
                collector.start_until(pending, deadline, broker.timers());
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
    TransactionsDisabled,
    /// Clients may not write to the topic, because a mirror copies it from another cluster. The value holds the
    /// mirror's name, and whether the topic is about to become writable.
    Mirror(MirrorRole),
    Batch(BatchError),
}

/// Authorizes the write, looks up the partition, checks that it accepts writes, and validates the batch, all
/// without taking the partition's lock.
fn prepare(
    call: &RequestCall<'_>,
    partition_data: &RequestPartition<'_, PartitionProduceData>,
    allows_transactional: bool,
) -> Result<(Arc<Partition>, ValidBatch), BatchRejection> {
    let lookup = call.partition(Write, partition_data.topic, partition_data.partition.index);
    let partition = lookup.map_err(BatchRejection::Code)?;
    let topic_id = partition.id().topic_id;
    // Kafka lets its admin tools write to internal topics. The schemas topic is excluded, because a record from
    // such a tool would prevent the schema registry from loading.
    let is_kafka_admin_tool =
        || call.caller.client_id_or_empty() == ADMIN_CLIENT_ID && topic_id != SCHEMAS_TOPIC_ID;
    if highwater_core::metadata::is_read_only(partition.topic(), topic_id) && !is_kafka_admin_tool() {
        return Err(BatchRejection::Code(ErrorCode::InvalidTopicException));
    }
    let is_full = !partition.has_free_space();
    // Every client looks for the new leader after NOT_LEADER_OR_FOLLOWER, whereas some give up on a disk-full
    // error.
    if (is_full && call.broker.has_alternative_leader(&partition)) || partition.may_have_lost_leadership() {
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
    let bytes = partition_data.partition.records.clone().unwrap_or_default();
    partition.traffic().count_produced(bytes.len());
    let batch = call
        .broker
        .scratch_pool()
        .validate(bytes, &ValidationRules { allow_transactional: allows_transactional, ..rules });
    Ok((partition, batch.map_err(BatchRejection::Batch)?))
}

/// Rejects every partition of a Produce request with the same error. With acks=0 the broker closes the
/// connection instead, as Kafka does.
fn reject_all(call: RequestCall<'_>, request: &ProduceView, rejection: &BatchRejection) {
    let mut results = PartitionResults::new(request, call.broker.id());
    for partition_data in request.partitions() {
        let index = results.add(&partition_data);
        results.reject(index, rejection);
    }
    let throttle = Duration::ZERO;
    ProduceResponder { responder: call.responder, is_silent: request.acks == 0, throttle }.send(results);
}

/// The result for each partition of a Produce request, in request order.
#[derive(Debug)]
struct PartitionResults {
    /// The id of the responding broker, for error messages.
    broker: BrokerId,
    /// Each topic of the request, with the number of its consecutive entries in `partitions`.
    topics: Vec<(OwnedTopicRef, usize)>,
    partitions: Vec<PartitionProduceResponse>,
}

/// A topic's name or id as given in the request, owned so that it can outlive the request's frame.
#[derive(Debug)]
enum OwnedTopicRef {
    Name(String),
    Id(Uuid),
}

impl PartitionResults {
    fn new(request: &ProduceView, broker: BrokerId) -> Self {
        let topics = Vec::with_capacity(request.topic_count().min(64));
        Self { broker, topics, partitions: Vec::new() }
    }

    /// Adds an entry for a partition, initially REQUEST_TIMED_OUT, and returns the entry's index.
    fn add(&mut self, partition_data: &RequestPartition<'_, PartitionProduceData>) -> usize {
        if self.topics.last().is_none_or(|_| self.topics.len() <= partition_data.topic_index) {
            let name = match partition_data.topic {
                TopicRef::Name(name) => OwnedTopicRef::Name(name.to_owned()),
                TopicRef::Id(id) => OwnedTopicRef::Id(id),
            };
            self.topics.push((name, 0));
        }
        if let Some((_, count)) = self.topics.last_mut() {
            *count += 1;
        }
        self.partitions.push(PartitionProduceResponse {
            index: partition_data.partition.index,
            error_code: ErrorCode::RequestTimedOut,
            base_offset: -1,
            ..Default::default()
        });
        self.partitions.len() - 1
    }

    fn reject(&mut self, index: usize, rejection: &BatchRejection) {
        let response = &mut self.partitions[index];
        match rejection {
            BatchRejection::Code(code) => {
                response.error_code = *code;
                response.error_message = error_message_for(*code, self.broker);
            }
            // Kafka's brokers return this code for every disk failure. Clients retry.
            BatchRejection::DiskFull => {
                response.error_code = ErrorCode::KafkaStorageError;
                let broker = self.broker;
                response.error_message =
                    Some(format!("{DISK_IS_FULL}: broker {broker} takes no records until there is room"));
            }
            BatchRejection::TransactionsDisabled => {
                response.error_code = ErrorCode::TransactionalIdAuthorizationFailed;
                response.error_message = Some(transactions::DISABLED_MESSAGE.to_owned());
            }
            // Every client retries after this code, without refreshing its metadata.
            BatchRejection::Mirror(MirrorRole { is_becoming_writable: true, .. }) => {
                response.error_code = ErrorCode::NotEnoughReplicas;
                response.error_message = Some("the topic is a mirror, and is being promoted".to_owned());
            }
            BatchRejection::Mirror(MirrorRole { name, .. }) => {
                response.error_code = ErrorCode::PolicyViolation;
                response.error_message = Some(format!(
                    "the topic is a mirror of another cluster, and takes writes after `highwater mirror promote {name}`"
                ));
            }
            BatchRejection::Batch(error) => {
                response.error_code = error.code();
                response.error_message = Some(error.to_string());
                let record_errors = error.record_errors().iter();
                response.record_errors = record_errors
                    .map(|record_error| BatchIndexAndErrorMessage {
                        batch_index: record_error.index,
                        batch_index_error_message: Some(record_error.message.clone()),
                    })
                    .collect();
            }
        }
    }

    fn complete(&mut self, broker: &BrokerAccess, index: usize, result: Result<ProduceResult, ProduceError>) {
        let response = &mut self.partitions[index];
        match result.and_then(|produced| produced.check_lease(|| broker.has_lease())) {
            Ok(produced) => {
                response.error_code = ErrorCode::None;
                response.base_offset = produced.base_offset.0;
                response.log_append_time_ms = produced.log_append_time.0;
                response.log_start_offset = produced.log_start.0;
            }
            Err(error) => {
                let error = error.check_lease(|| broker.has_lease());
                response.error_code = error.code;
                let message = Some(error.message).filter(|message| !message.is_empty());
                response.error_message = message.or_else(|| error_message_for(error.code, self.broker));
            }
        }
    }

    fn first_error(&self) -> Option<&PartitionProduceResponse> {
        self.partitions.iter().find(|p| p.error_code != ErrorCode::None)
    }
}

/// Returns the error message for a Produce error code that does not explain the cause on its own.
fn error_message_for(code: ErrorCode, broker: BrokerId) -> Option<String> {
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

/// Sends the response to a Produce request, with its throttle time. With acks=0 it sends nothing, and closes
/// the connection if a partition failed.
#[derive(Debug)]
struct ProduceResponder {
    responder: Responder,
    /// Whether the request has acks=0 and gets no response. The broker can then report an error only by closing
    /// the connection.
    is_silent: bool,
    throttle: Duration,
}

impl ProduceResponder {
    fn send(mut self, mut results: PartitionResults) {
        self.throttle = self.throttle.max(self.responder.handler_throttle());
        if self.is_silent {
            return match results.first_error() {
                None => self.responder.finish_without_response(self.throttle),
                Some(failed) => {
                    let reason = failed.error_message.as_deref().unwrap_or(failed.error_code.name());
                    self.responder.reject(format!("produce without acks failed: {reason}"));
                }
            };
        }
        let header = self.responder.header();
        let mut writer = ProduceResponseWriter::new(header, results.topics.len());
        for response in &mut results.partitions {
            response.error_code =
                transactions::downgrade_abortable(response.error_code, header.version >= ABORTABLE_SINCE);
        }
        let mut partitions = results.partitions.iter();
        for (topic, count) in &results.topics {
            let topic = match topic {
                OwnedTopicRef::Name(name) => TopicRef::Name(name),
                OwnedTopicRef::Id(id) => TopicRef::Id(*id),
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
struct PendingProduce {
    broker: BrokerAccess,
    sender: ProduceResponder,
    results: PartitionResults,
}

impl PartialResponse for PendingProduce {
    type Contribution = (usize, Result<ProduceResult, ProduceError>);

    fn add(&mut self, (index, result): Self::Contribution) {
        self.results.complete(&self.broker, index, result);
    }

    fn finish(self) {
        self.sender.send(self.results);
    }
}

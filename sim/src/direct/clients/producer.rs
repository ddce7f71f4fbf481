//! A simulated producer, which has up to five batches in flight per partition and retries each batch until it
//! is acknowledged.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::node::step_context::broker_of;
use crate::direct::oracles::oracle_state::OracleState;
use crate::direct::queue::{MILLI, SimTime};
use highwater_core::batch::{BatchBuilder, Codec, ValidBatch};
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::replica::{Acks, ProduceError, ProduceResult};
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;

/// The maximum number of unacknowledged batches per partition, like `max.in.flight.requests.per.connection`. It
/// is the highest value at which idempotence preserves order.
const IN_FLIGHT_MAX: u64 = 5;

/// The producer's `retry.backoff.ms`.
const BACKOFF: SimTime = 50 * MILLI;

/// The idempotence and acks settings of a simulated producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerMode {
    pub(crate) is_idempotent: bool,
    pub(crate) acks: Acks,
}

/// A batch that the producer has created and that is not acknowledged yet.
#[derive(Debug)]
struct PendingBatch {
    batch: ValidBatch,
    value: u64,
    /// The batch's zero-based number among the batches that the producer has created for the partition since it
    /// last reset its producer id and pending batches.
    number: u64,
    /// The in-flight request that carries this batch: its id, send time and destination node. `None` if the
    /// batch waits to be sent.
    request: Option<(u64, SimTime, EndpointId)>,
}

/// A producer's unacknowledged batches for one partition, in sequence order.
#[derive(Debug, Default)]
struct PartitionQueue {
    next_sequence: Sequence,
    /// The number of batches that the producer has created for the partition since it last reset its producer
    /// id and pending batches.
    batches_created: u64,
    pending: VecDeque<PendingBatch>,
    /// The earliest time at which the producer may send to this partition again after a failure. The producer
    /// also waits until the partition has no request in flight, and then resets this to `None`.
    retry_at: Option<SimTime>,
}

impl PartitionQueue {
    /// Whether the producer must not create another batch. Brokers remember only five batches per producer, so
    /// a new batch must be within five of the oldest unacknowledged batch.
    fn is_full(&self) -> bool {
        self.pending.front().is_some_and(|oldest| self.batches_created - oldest.number >= IN_FLIGHT_MAX)
    }
}

/// A simulated producer that writes to random partitions of the given topics.
#[derive(Debug)]
pub(crate) struct SimProducer {
    context: ClientContext,
    mode: ProducerMode,
    topics: Vec<String>,
    batch_interval: SimTime,
    id: ProducerId,
    queues: SortedMap<TopicPartition, PartitionQueue>,
    /// The partition of each in-flight produce request, by request id.
    in_flight: SortedMap<u64, TopicPartition>,
    is_stopping: bool,
}

impl SimProducer {
    pub(crate) fn new(
        context: ClientContext,
        mode: ProducerMode,
        topics: Vec<String>,
        batch_interval: SimTime,
    ) -> Self {
        Self {
            context,
            mode,
            topics,
            batch_interval,
            id: ProducerId::NONE,
            queues: SortedMap::new(),
            in_flight: SortedMap::new(),
            is_stopping: false,
        }
    }

    /// Stops creating new batches. Pending batches are still retried.
    pub(crate) const fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the producer has no unacknowledged batches.
    pub(crate) fn is_finished(&self) -> bool {
        self.queues.values().all(|queue| queue.pending.is_empty())
    }

    /// Describes the oldest unacknowledged batch of each partition, for violation messages.
    pub(crate) fn describe_pending(&self, oracle_state: &OracleState) -> String {
        let queue = |(partition, queue): (&TopicPartition, &PartitionQueue)| {
            let oldest = queue.pending.front()?;
            let name = oracle_state.name_of(*partition);
            let (value, request, leader) = (oldest.value, oldest.request, self.context.leader(*partition));
            Some(format!(
                "batch {value} for {name}, led by {leader:?}, request {request:?}, {} batches, retry {:?}",
                queue.pending.len(),
                queue.retry_at
            ))
        };
        self.queues.iter().filter_map(queue).collect::<Vec<_>>().join("; ")
    }

    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        &mut self.context
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        let partitions: Vec<_> = self.queues.keys().copied().collect();
        for partition in partitions {
            self.check_timeouts(env, partition);
            self.send_pending(env, partition);
        }
        if !self.is_stopping {
            self.create_batch(env);
        }
        let jitter = self.context.rng.below(self.batch_interval);
        self.context.set_timer(env, self.batch_interval / 2 + jitter);
    }

    /// Creates a batch for a random partition and tries to send it. Creates none if the topic is unknown, or
    /// the partition's window of unacknowledged batches is full.
    fn create_batch(&mut self, env: &mut SimEnv) {
        let Some(image) = self.context.image() else { return self.context.refresh_metadata(env) };
        let pick = self.context.rng.clone().next_u64();
        let topic = &self.topics[pick as usize % self.topics.len()];
        let Some(topic) = image.topic(topic) else { return self.context.refresh_metadata(env) };
        let count = topic.partitions.len() as u64;
        let topic_id = topic.id;
        if count == 0 {
            return;
        }
        let index = self.context.rng.below(count);
        let partition =
            TopicPartition { topic_id, partition: highwater_core::ids::PartitionIndex(index as i32) };
        if self.queues.get(&partition).is_some_and(PartitionQueue::is_full) {
            return;
        }
        let records = 1 + self.context.rng.below(3) as i32;
        let value = env.next_id();
        if self.mode.is_idempotent && self.id == ProducerId::NONE {
            self.id = ProducerId(env.next_id() as i64);
        }
        let queue = self.queues.entry(partition).or_default();
        let mut builder = BatchBuilder::new(Codec::None);
        if self.mode.is_idempotent {
            builder = builder.idempotent(self.id, ProducerEpoch(0), queue.next_sequence);
            queue.next_sequence = queue.next_sequence.plus(records);
        }
        let wall = env.true_clock().wall;
        for _ in 0..records {
            builder.push(wall, Some(&[index as u8]), Some(&value.to_be_bytes()), &[]);
        }
        let pending =
            PendingBatch { batch: builder.build(), value, number: queue.batches_created, request: None };
        queue.batches_created += 1;
        queue.pending.push_back(pending);
        self.send_pending(env, partition);
    }

    /// Sends the partition's unsent batches to its leader, unless a backoff or a request in flight to another
    /// node prevents that.
    fn send_pending(&mut self, env: &mut SimEnv, partition: TopicPartition) {
        let Some(queue) = self.queues.get_mut(&partition) else { return };
        if let Some(at) = queue.retry_at {
            let has_in_flight = queue.pending.iter().any(|pending| pending.request.is_some());
            if has_in_flight || env.now < at {
                return;
            }
            queue.retry_at = None;
        }
        if queue.pending.iter().all(|pending| pending.request.is_some()) {
            return;
        }
        let Some((leader, _)) = self.context.leader(partition) else {
            if self.context.image().is_some_and(|image| image.topic_by_id(partition.topic_id).is_none()) {
                // The topic was deleted permanently, because a topic id is never reused.
                self.queues.remove(&partition);
                return;
            }
            return self.context.refresh_metadata(env);
        };
        let is_sent_to_other_node =
            |pending: &PendingBatch| pending.request.is_some_and(|(_, _, to)| to != leader);
        if queue.pending.iter().any(is_sent_to_other_node) {
            return; // Wait for the old leader's responses, or the new leader could accept a later sequence number first.
        }
        for pending in &mut queue.pending {
            if pending.request.is_none() {
                let batch = pending.batch.clone();
                let request = SimRequest::Produce { partition, batch, acks: self.mode.acks };
                let id = self.context.send_request(env, leader, request);
                pending.request = Some((id, env.now, leader));
                self.in_flight.insert(id, partition);
            }
        }
    }

    /// Drops the connection on which a produce request for `partition` has timed out, if there is one.
    fn check_timeouts(&mut self, env: &mut SimEnv, partition: TopicPartition) {
        let Some(queue) = self.queues.get(&partition) else { return };
        let timed_out_node = |pending: &PendingBatch| {
            let (_, sent_at, to) = pending.request?;
            (env.now >= sent_at + REQUEST_TIMEOUT).then_some(to)
        };
        if let Some(node) = queue.pending.iter().find_map(timed_out_node) {
            self.on_disconnect(env, node);
        }
    }

    /// Reconnects to `node` after the connection broke, and queues the batches that were in flight on it for a
    /// retry. Each of them may or may not have been appended.
    pub(crate) fn on_disconnect(&mut self, env: &mut SimEnv, node: EndpointId) {
        self.context.reconnect(node);
        for queue in self.queues.values_mut() {
            for pending in &mut queue.pending {
                if let Some((id, ..)) = pending.request.take_if(|(_, _, to)| *to == node) {
                    self.in_flight.remove(&id);
                    queue.retry_at = Some(env.now + BACKOFF);
                }
            }
        }
        self.context.refresh_metadata(env);
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Produce(result) => {
                let Some(partition) = self.in_flight.remove(&id) else { return };
                match result {
                    Ok(produced) => self.on_acknowledged(env, partition, id, produced),
                    Err(error) => self.on_rejected(env, partition, id, &error),
                }
                self.send_pending(env, partition);
            }
            _ => {}
        }
    }

    fn on_acknowledged(
        &mut self,
        env: &mut SimEnv,
        partition: TopicPartition,
        id: u64,
        produced: ProduceResult,
    ) {
        let Some(queue) = self.queues.get_mut(&partition) else { return };
        let position =
            queue.pending.iter().position(|pending| pending.request.is_some_and(|(r, ..)| r == id));
        let Some(pending) = position.and_then(|position| queue.pending.remove(position)) else { return };
        if self.mode.is_idempotent && self.context.rng.happens(10) {
            // Simulate a retry based on stale metadata, possibly to a deposed leader. Its response is ignored.
            let (to, batch) = (self.context.random_node(), pending.batch.clone());
            self.context.send_request(
                env,
                to,
                SimRequest::Produce { partition, batch, acks: self.mode.acks },
            );
        }
        if self.mode.acks == Acks::All {
            env.totals.records_acked += u64::from(pending.batch.header().record_count.unsigned_abs());
            env.oracle_state.check_acked(partition, produced.base_offset, pending.value);
        }
    }

    fn on_rejected(&mut self, env: &mut SimEnv, partition: TopicPartition, id: u64, error: &ProduceError) {
        let Some(queue) = self.queues.get_mut(&partition) else { return };
        let is_rejected_batch =
            |pending: &PendingBatch| pending.request.is_some_and(|(request, ..)| request == id);
        let is_first = queue.pending.front().is_some_and(is_rejected_batch);
        let rejected = queue.pending.iter_mut().find(|pending| is_rejected_batch(pending));
        let rejected_by = rejected.and_then(|pending| pending.request.take()).map(|(_, _, to)| to);
        queue.retry_at = Some(env.now + BACKOFF);
        match error.code {
            // Batches after a lost batch are out of order until it arrives, but the oldest pending batch must
            // never be.
            ErrorCode::OutOfOrderSequenceNumber if is_first => {
                self.restart_session(env, partition, rejected_by, error);
            }
            ErrorCode::InvalidProducerEpoch | ErrorCode::UnknownProducerId => {
                self.restart_session(env, partition, rejected_by, error);
            }
            ErrorCode::NotEnoughReplicas | ErrorCode::OutOfOrderSequenceNumber => {}
            _ => self.context.refresh_metadata(env),
        }
    }

    /// Drops all pending batches and the producer id, because the node `rejected_by` has rejected the
    /// producer's id, epoch or sequence number for `partition`.
    ///
    /// Reports the rejection as a violation of oracle O3 (idempotence), except in these cases:
    ///
    /// - The node is not the partition's leader in the highest epoch so far.
    /// - The partition may have lost records or forgotten the producer.
    /// - The producer's first batch for the partition is still pending.
    fn restart_session(
        &mut self,
        env: &mut SimEnv,
        partition: TopicPartition,
        rejected_by: Option<EndpointId>,
        error: &ProduceError,
    ) {
        if env.trace.is_recording() {
            let message =
                format!("a batch for {} is rejected: {}", env.oracle_state.name_of(partition), error.message);
            env.trace.record_key_event(env.now, format_args!("client {}", self.context.endpoint), message);
        }
        let is_excused = env.oracle_state.partition(partition).is_none_or(|partition_model| {
            partition_model.may_lose_records || partition_model.may_forget_producer(self.id)
        });
        // An unknown producer may start at any sequence number (KIP-360). If its first batch is rejected for
        // lack of replicas and its second is accepted, the first can never be appended (KAFKA-14359).
        let queue = self.queues.get(&partition);
        let is_first_batch =
            queue.is_none_or(|queue| queue.pending.front().is_none_or(|oldest| oldest.number == 0));
        // A deposed leader that does not know of its replacement yet lacks the batches that the new leader
        // accepted.
        let is_newest_leader = rejected_by.is_some_and(|rejected_by| {
            env.oracle_state.newest_leader(partition) == Some(broker_of(rejected_by as usize))
        });
        if !is_excused && !is_first_batch && is_newest_leader {
            let message = format!("a producer's next batch is rejected: {:?} {}", error.code, error.message);
            env.oracle_state.report_violation("O3", message);
        }
        self.id = ProducerId::NONE;
        self.queues.clear();
        self.in_flight.clear();
    }
}

impl crate::direct::oracles::oracle_state::OracleState {
    /// Checks oracle O1: a batch that was acknowledged at offset `base` must be committed at that offset.
    /// `value` is the unique number that the producer wrote into the batch's records. Skips the topic that the
    /// run deliberately configures to tolerate lost records.
    pub(crate) fn check_acked(&mut self, partition: TopicPartition, base: Offset, value: u64) {
        let Some(partition_model) = self.partition(partition) else { return };
        let result = match partition_model.committed_at(base) {
            Some(entry) if entry.value == value => Ok(()),
            Some(entry) => Err(format!(
                "{}: offset {base} was acknowledged for batch {value} and holds batch {}",
                partition_model.name, entry.value
            )),
            None => Err(format!(
                "{}: batch {value} was acknowledged at offset {base}, where none is committed",
                partition_model.name
            )),
        };
        if !partition_model.may_lose_records {
            self.check("O1", result);
        }
    }
}

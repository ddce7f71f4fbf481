//! A simulated producer, which has up to five batches in flight per partition and retries each batch until it
//! is acknowledged.

use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{Request, Response};
use crate::direct::network::Place;
use crate::direct::node::here::broker_of;
use crate::direct::oracles::truth::Truth;
use crate::direct::queue::{MILLI, Time};
use highwater_core::batch::{Builder, Codec, ValidBatch};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::replica::{Acks, ProduceError, Produced};
use highwater_core::sorted::SortedMap;
use std::collections::VecDeque;

/// The producer's `max.in.flight.requests.per.connection`: the highest value at which idempotence preserves
/// order.
const IN_FLIGHT_MAX: u64 = 5;

/// The producer's `retry.backoff.ms`.
const BACKOFF: Time = 50 * MILLI;

/// The idempotence and acks settings of a simulated producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) is_idempotent: bool,
    pub(crate) acks: Acks,
}

/// A batch that the producer has created and that is not acknowledged yet.
#[derive(Debug)]
struct Outgoing {
    batch: ValidBatch,
    value: u64,
    /// The batch's zero-based number among the batches that this producer session created for the partition.
    number: u64,
    /// The in-flight request that carries this batch: its id, send time and destination node. `None` if the
    /// batch waits to be sent.
    request: Option<(u64, Time, Place)>,
}

/// A producer's unacknowledged batches for one partition, in sequence order.
#[derive(Debug, Default)]
struct PartitionQueue {
    next_sequence: Sequence,
    /// The number of batches created for the partition in this producer session.
    begun: u64,
    outgoing: VecDeque<Outgoing>,
    /// The end of the backoff after a failure. No batch is sent before this time, or while requests of the
    /// partition are still in flight.
    retry_at: Option<Time>,
}

impl PartitionQueue {
    /// Whether the producer must not create another batch. Brokers remember only five batches per producer, so
    /// a new batch must be within five of the oldest unacknowledged batch.
    fn is_full(&self) -> bool {
        self.outgoing.front().is_some_and(|oldest| self.begun - oldest.number >= IN_FLIGHT_MAX)
    }
}

/// A simulated producer that writes to random partitions of the given topics.
#[derive(Debug)]
pub(crate) struct Producer {
    contact: Contact,
    kind: Kind,
    topics: Vec<String>,
    pace: Time,
    id: ProducerId,
    lanes: SortedMap<TopicPartition, PartitionQueue>,
    /// The partition of each in-flight produce request, by request id.
    waiting: SortedMap<u64, TopicPartition>,
    is_stopping: bool,
}

impl Producer {
    pub(crate) fn new(contact: Contact, kind: Kind, topics: Vec<String>, pace: Time) -> Self {
        Self {
            contact,
            kind,
            topics,
            pace,
            id: ProducerId::NONE,
            lanes: SortedMap::new(),
            waiting: SortedMap::new(),
            is_stopping: false,
        }
    }

    /// Stops creating new batches. Pending batches are still retried.
    pub(crate) const fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the producer has no unacknowledged batches.
    pub(crate) fn is_settled(&self) -> bool {
        self.lanes.values().all(|lane| lane.outgoing.is_empty())
    }

    /// Describes the oldest unacknowledged batch of each partition, for violation messages.
    pub(crate) fn waits_for(&self, truth: &Truth) -> String {
        let lane = |(partition, lane): (&TopicPartition, &PartitionQueue)| {
            let oldest = lane.outgoing.front()?;
            let name = truth.name_of(*partition);
            let (value, request, leader) = (oldest.value, oldest.request, self.contact.leader(*partition));
            Some(format!(
                "batch {value} for {name}, led by {leader:?}, request {request:?}, {} batches, retry {:?}",
                lane.outgoing.len(),
                lane.retry_at
            ))
        };
        self.lanes.iter().filter_map(lane).collect::<Vec<_>>().join("; ")
    }

    pub(crate) const fn contact(&mut self) -> &mut Contact {
        &mut self.contact
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        let partitions: Vec<_> = self.lanes.keys().copied().collect();
        for partition in partitions {
            self.expire(env, partition);
            self.push(env, partition);
        }
        if !self.is_stopping {
            self.begin(env);
        }
        let jitter = self.contact.rng.below(self.pace);
        self.contact.alarm(env, self.pace / 2 + jitter);
    }

    /// Creates a batch for a random partition and tries to send it.
    fn begin(&mut self, env: &mut Env) {
        let Some(image) = self.contact.image() else { return self.contact.refresh(env) };
        let pick = self.contact.rng.clone().next_u64();
        let topic = &self.topics[pick as usize % self.topics.len()];
        let Some(topic) = image.topic(topic) else { return self.contact.refresh(env) };
        let count = topic.partitions.len() as u64;
        let topic_id = topic.id;
        if count == 0 {
            return;
        }
        let index = self.contact.rng.below(count);
        let partition =
            TopicPartition { topic_id, partition: highwater_core::ids::PartitionIndex(index as i32) };
        if self.lanes.get(&partition).is_some_and(PartitionQueue::is_full) {
            return;
        }
        let records = 1 + self.contact.rng.below(3) as i32;
        let value = env.fresh();
        if self.kind.is_idempotent && self.id == ProducerId::NONE {
            self.id = ProducerId(env.fresh() as i64);
        }
        let lane = self.lanes.entry(partition).or_default();
        let mut builder = Builder::new(Codec::None);
        if self.kind.is_idempotent {
            builder = builder.idempotent(self.id, ProducerEpoch(0), lane.next_sequence);
            lane.next_sequence = lane.next_sequence.plus(records);
        }
        let wall = env.right_clock().wall;
        for _ in 0..records {
            builder.push(wall, Some(&[index as u8]), Some(&value.to_be_bytes()), &[]);
        }
        let outgoing = Outgoing { batch: builder.build(), value, number: lane.begun, request: None };
        lane.begun += 1;
        lane.outgoing.push_back(outgoing);
        self.push(env, partition);
    }

    /// Sends the partition's unsent batches to its leader, unless a backoff or a request in flight to another
    /// node prevents that.
    fn push(&mut self, env: &mut Env, partition: TopicPartition) {
        let Some(lane) = self.lanes.get_mut(&partition) else { return };
        if let Some(at) = lane.retry_at {
            let is_under_way = lane.outgoing.iter().any(|outgoing| outgoing.request.is_some());
            if is_under_way || env.now < at {
                return;
            }
            lane.retry_at = None;
        }
        if lane.outgoing.iter().all(|outgoing| outgoing.request.is_some()) {
            return;
        }
        let Some((leader, _)) = self.contact.leader(partition) else {
            if self.contact.image().is_some_and(|image| image.topic_by_id(partition.topic_id).is_none()) {
                // The topic was deleted permanently, because a topic id is never reused.
                self.lanes.remove(&partition);
                return;
            }
            return self.contact.refresh(env);
        };
        let is_elsewhere = |outgoing: &Outgoing| outgoing.request.is_some_and(|(_, _, to)| to != leader);
        if lane.outgoing.iter().any(is_elsewhere) {
            return; // Wait for the old leader's responses, or the new leader could accept a later sequence number first.
        }
        for outgoing in &mut lane.outgoing {
            if outgoing.request.is_none() {
                let batch = outgoing.batch.clone();
                let request = Request::Produce { partition, batch, acks: self.kind.acks };
                let id = self.contact.ask(env, leader, request);
                outgoing.request = Some((id, env.now, leader));
                self.waiting.insert(id, partition);
            }
        }
    }

    /// Drops the connection on which a produce request for `partition` has timed out, if there is one.
    fn expire(&mut self, env: &mut Env, partition: TopicPartition) {
        let Some(lane) = self.lanes.get(&partition) else { return };
        let late = |outgoing: &Outgoing| {
            let (_, since, to) = outgoing.request?;
            (env.now >= since + REQUEST_TIMEOUT).then_some(to)
        };
        if let Some(node) = lane.outgoing.iter().find_map(late) {
            self.reset(env, node);
        }
    }

    /// Handles a broken connection to `node`, by queueing its in-flight batches for a retry. Each of them may
    /// or may not have been appended.
    pub(crate) fn reset(&mut self, env: &mut Env, node: Place) {
        self.contact.reconnect(node);
        for lane in self.lanes.values_mut() {
            for outgoing in &mut lane.outgoing {
                if let Some((id, ..)) = outgoing.request.take_if(|(_, _, to)| *to == node) {
                    self.waiting.remove(&id);
                    lane.retry_at = Some(env.now + BACKOFF);
                }
            }
        }
        self.contact.refresh(env);
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Produce(result) => {
                let Some(partition) = self.waiting.remove(&id) else { return };
                match result {
                    Ok(produced) => self.appended(env, partition, id, produced),
                    Err(error) => self.refused(env, partition, id, &error),
                }
                self.push(env, partition);
            }
            _ => {}
        }
    }

    fn appended(&mut self, env: &mut Env, partition: TopicPartition, id: u64, produced: Produced) {
        let Some(lane) = self.lanes.get_mut(&partition) else { return };
        let place = lane.outgoing.iter().position(|outgoing| outgoing.request.is_some_and(|(r, ..)| r == id));
        let Some(outgoing) = place.and_then(|place| lane.outgoing.remove(place)) else { return };
        if self.kind.is_idempotent && self.contact.rng.happens(10) {
            // Simulate a retry based on stale metadata, possibly to a deposed leader. Its response is ignored.
            let (to, batch) = (self.contact.any_node(), outgoing.batch.clone());
            self.contact.ask(env, to, Request::Produce { partition, batch, acks: self.kind.acks });
        }
        if self.kind.acks == Acks::All {
            env.totals.acked += u64::from(outgoing.batch.header().record_count.unsigned_abs());
            env.truth.acked(partition, produced.base_offset, outgoing.value);
        }
    }

    fn refused(&mut self, env: &mut Env, partition: TopicPartition, id: u64, error: &ProduceError) {
        let Some(lane) = self.lanes.get_mut(&partition) else { return };
        let is_this = |outgoing: &Outgoing| outgoing.request.is_some_and(|(request, ..)| request == id);
        let is_first = lane.outgoing.front().is_some_and(is_this);
        let refused = lane.outgoing.iter_mut().find(|outgoing| is_this(outgoing));
        let by = refused.and_then(|outgoing| outgoing.request.take()).map(|(_, _, to)| to);
        lane.retry_at = Some(env.now + BACKOFF);
        match error.code {
            // Batches after a lost batch are out of order until it arrives, but the oldest pending batch must
            // never be.
            ErrorCode::OutOfOrderSequenceNumber if is_first => self.begin_session(env, partition, by, error),
            ErrorCode::InvalidProducerEpoch | ErrorCode::UnknownProducerId => {
                self.begin_session(env, partition, by, error);
            }
            ErrorCode::NotEnoughReplicas | ErrorCode::OutOfOrderSequenceNumber => {}
            _ => self.contact.refresh(env),
        }
    }

    /// Drops all pending batches and the producer id, because a broker has rejected this producer session.
    /// Reports a violation of O3 if the rejection was unjustified.
    fn begin_session(
        &mut self,
        env: &mut Env,
        partition: TopicPartition,
        by: Option<Place>,
        error: &ProduceError,
    ) {
        if env.trace.is_recording() {
            let what = format!("a batch for {} is rejected: {}", env.truth.name_of(partition), error.message);
            env.trace.tell(env.now, format_args!("client {}", self.contact.place), what);
        }
        let is_excused =
            env.truth.partition(partition).is_none_or(|known| known.is_excused || known.may_forget(self.id));
        // An unknown producer may start at any sequence number (KIP-360). If its first batch is rejected for
        // lack of replicas and its second is accepted, the first can never be appended (KAFKA-14359).
        let lane = self.lanes.get(&partition);
        let is_first = lane.is_none_or(|lane| lane.outgoing.front().is_none_or(|oldest| oldest.number == 0));
        // A deposed leader that does not know of its replacement yet lacks the batches that the new leader
        // accepted.
        let leads = by.is_some_and(|by| env.truth.newest_leader(partition) == Some(broker_of(by as usize)));
        if !is_excused && !is_first && leads {
            let what = format!("a producer's next batch is rejected: {:?} {}", error.code, error.message);
            env.truth.complain("O3", what);
        }
        self.id = ProducerId::NONE;
        self.lanes.clear();
        self.waiting.clear();
    }
}

impl crate::direct::oracles::truth::Truth {
    /// Checks that a batch that was acknowledged at offset `base` is committed at that offset (O1).
    pub(crate) fn acked(&mut self, partition: TopicPartition, base: Offset, value: u64) {
        let Some(known) = self.partition(partition) else { return };
        let verdict = match known.committed_at(base) {
            Some(entry) if entry.value == value => Ok(()),
            Some(entry) => Err(format!(
                "{}: offset {base} was acknowledged for batch {value} and holds batch {}",
                known.name, entry.value
            )),
            None => Err(format!(
                "{}: batch {value} was acknowledged at offset {base}, where none is committed",
                known.name
            )),
        };
        if !known.is_excused {
            self.judge("O1", verdict);
        }
    }
}

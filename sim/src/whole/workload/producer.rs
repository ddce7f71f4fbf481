//! Simulated producers: idempotent ones that retry each batch until its outcome is known, and plain ones that
//! never retry.

use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::history::History;
use bytes::Bytes;
use highwater_client::Connection;
use highwater_core::batch::{Builder, Codec};
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    InitProducerIdRequest, PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use highwater_protocol::{ApiKey, ErrorCode};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of batches in flight: the limit of `max.in.flight.requests.per.connection` for an
/// idempotent producer.
const IN_FLIGHT_MAX: u64 = 5;

/// With reused keys, a record is a tombstone if its number is a multiple of this interval.
const TOMBSTONE_EVERY: u64 = 7;

/// The number of records between the only write of a key and its tombstone. Must be odd, because tombstones
/// have even record numbers.
const KEY_LIFE: u64 = 21;

/// How a producer to a compacted topic chooses its record keys.
#[derive(Clone, Copy, Debug)]
enum Keys {
    /// A key pattern in which the producer cycles through the given number of keys.
    Reused(u64),
    /// Each odd-numbered record has a new key, and each even-numbered record deletes a key. No later write can
    /// hide a lost tombstone.
    Retired,
}

/// The mean pause between two windows of pipelined batches, for a producer without its own pace.
const USUAL_REST: Duration = Duration::from_millis(10);

/// A batch that the producer has not sent yet, or has sent without receiving an acknowledgement.
#[derive(Clone, Debug)]
struct Batch {
    base_sequence: i32,
    /// The serial number that the producer gave to the batch's first record.
    first: u64,
    values: Vec<Bytes>,
    attempts: u32,
}

/// The outcome of one attempt to produce a batch.
#[derive(Debug)]
enum SendResult {
    Acked,
    /// The broker expects a different sequence number, or no longer accepts the producer's id or epoch.
    Refused(ErrorCode),
    /// The outcome is unknown or the error is retriable, so the batch must be sent again.
    Again,
}

/// A simulated producer that writes numbered records to one topic in windows of pipelined batches, and records
/// them in the history.
#[derive(Debug)]
pub struct Producer {
    client: Client,
    topic: TopicInfo,
    is_idempotent: bool,
    /// The mean interval between batches. With `None`, the mean pause between windows is `DEFAULT_PAUSE`.
    pace: Option<Duration>,
    /// The pattern of the record keys, which also makes some records tombstones. With `None`, all records have
    /// the same key and none is a tombstone.
    keys: Option<Keys>,
    session: Option<Session>,
    number: u64,
}

/// The producer id, epoch and next sequence numbers of an idempotent producer, valid until a broker rejects
/// them.
#[derive(Debug)]
struct Session {
    id: ProducerId,
    epoch: ProducerEpoch,
    sequences: SortedMap<i32, i32>,
    /// The value of `History::losses`, the number of power losses that destroyed data, when the session
    /// started.
    losses: u64,
}

impl Producer {
    /// Creates an idempotent or plain producer for `topic`.
    pub const fn new(client: Client, topic: TopicInfo, is_idempotent: bool) -> Self {
        Self { client, topic, is_idempotent, pace: None, keys: None, session: None, number: 0 }
    }

    /// Sets the mean interval between batches.
    #[must_use]
    pub fn paced(self, pace: Duration) -> Self {
        Self { pace: Some(pace), ..self }
    }

    /// Makes the producer cycle through `keys` keys and write occasional tombstones, for a compacted topic.
    #[must_use]
    pub fn keyed(self, keys: u64) -> Self {
        Self { keys: Some(Keys::Reused(keys)), ..self }
    }

    /// Makes the producer write each key once and delete it soon afterwards, for a compacted topic.
    #[must_use]
    pub fn retiring(self) -> Self {
        Self { keys: Some(Keys::Retired), ..self.paced(Duration::from_millis(40)) }
    }

    fn key(&self, number: u64) -> Bytes {
        match self.keys {
            Some(Keys::Reused(keys)) => format!("{}/{}", self.client.name, number % keys).into(),
            Some(Keys::Retired) => {
                let deleted_at = if self.is_tombstone(number) { number } else { number + KEY_LIFE };
                format!("{}/{deleted_at}", self.client.name).into()
            }
            None => self.client.name.clone().into(),
        }
    }

    const fn is_tombstone(&self, number: u64) -> bool {
        match self.keys {
            Some(Keys::Reused(_)) => number.is_multiple_of(TOMBSTONE_EVERY),
            Some(Keys::Retired) => number.is_multiple_of(2),
            None => false,
        }
    }

    /// Produces records until the run stops.
    pub async fn run(mut self) {
        self.client.speak(ApiKey::Produce, 0, i16::MAX);
        while !self.client.world.is_stopping() {
            if self.is_idempotent && self.session.is_none() {
                self.begin_session().await;
                continue;
            }
            let partition = self.client.rng.below(self.topic.partitions as u64) as i32;
            let count = self.client.rng.within(1, IN_FLIGHT_MAX);
            let mut window: VecDeque<Batch> = (0..count).map(|_| self.batch(partition)).collect();
            while !window.is_empty() && !self.client.world.is_stopping() {
                self.send(partition, &mut window).await;
                if !self.is_idempotent {
                    break;
                }
            }
            let batches = if self.is_idempotent { count as u32 } else { 1 };
            let mean = self.pace.map_or(USUAL_REST, |pace| pace * batches);
            self.client.rest(0, 2 * mean.as_millis() as u64).await;
        }
    }

    async fn begin_session(&mut self) {
        let losses = self.client.world.history().losses;
        let request = InitProducerIdRequest {
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let Some(answer) = self.client.ask(To::Any, &request).await else { return };
        if answer.error_code.is_error() {
            return self.client.pause().await;
        }
        self.client.note(format_args!("producer id {}", answer.producer_id));
        self.session = Some(Session {
            id: ProducerId(answer.producer_id),
            epoch: ProducerEpoch(answer.producer_epoch),
            sequences: SortedMap::new(),
            losses,
        });
    }

    fn batch(&mut self, partition: i32) -> Batch {
        let count = self.client.rng.within(1, 3);
        let first = self.number + 1;
        let mut values = Vec::new();
        for _ in 0..count {
            self.number += 1;
            let padding = self.client.rng.within(1, 200) as usize;
            let value = format!("{}-{}.{}", self.client.name, self.number, "x".repeat(padding));
            values.push(Bytes::from(value));
        }
        let mut base_sequence = -1;
        if let Some(session) = &mut self.session {
            let next = session.sequences.entry(partition).or_default();
            base_sequence = *next;
            *next += count as i32;
        }
        self.note_sent(partition, first, &values);
        Batch { base_sequence, first, values, attempts: 0 }
    }

    fn note_sent(&self, partition: i32, first: u64, values: &[Bytes]) {
        let key = self.topic.key(partition);
        let mut history = self.client.world.history();
        if self.keys.is_none() {
            return history.partition(key).sent.extend(values.iter().cloned());
        }
        if let Some(session) = &self.session {
            history.sequences.insert((key, session.id), Sequence(session.sequences[&partition] - 1));
        }
        let kept = history.kept.entry(key).or_default();
        for number in (first..).take(values.len()).filter(|number| self.is_tombstone(*number)) {
            kept.sends_tombstone(&self.key(number), number);
        }
    }

    fn note_acked(&self, history: &mut History, partition: i32, batch: &Batch, base_offset: i64) {
        let key = self.topic.key(partition);
        history.totals.acked += batch.values.len() as u64;
        if self.keys.is_some() {
            let kept = history.kept.entry(key).or_default();
            for (offset, number) in (base_offset..).zip(batch.first..).take(batch.values.len()) {
                kept.acknowledged(&self.key(number), number, offset);
            }
        } else {
            history.partition(key).acked.extend((base_offset..).zip(batch.values.iter().cloned()));
        }
        history.acknowledged((key, base_offset + batch.values.len() as i64 - 1));
    }

    fn request(&mut self, partition: i32, batch: &Batch, acks: i16) -> ProduceRequest {
        let codec = *self.client.rng.pick(&[
            Codec::None,
            Codec::None,
            Codec::None,
            Codec::None,
            Codec::Lz4,
            Codec::Snappy,
        ]);
        let mut builder = Builder::new(codec);
        if let Some(session) = &self.session {
            builder = builder.idempotent(session.id, session.epoch, Sequence(batch.base_sequence));
        }
        let now = highwater_broker::runtime::clock::Clock::wall();
        for (number, value) in (batch.first..).zip(&batch.values) {
            let value = (!self.is_tombstone(number)).then_some(&value[..]);
            builder.push(Timestamp(now.0), Some(&self.key(number)), value, &[]);
        }
        let records = builder.build().bytes().clone();
        ProduceRequest {
            acks,
            timeout_ms: 2000,
            topic_data: vec![TopicProduceData {
                name: self.topic.name.clone(),
                topic_id: self.topic.id,
                partition_data: vec![PartitionProduceData { index: partition, records: Some(records) }],
            }],
            ..Default::default()
        }
    }

    /// Sends all remaining batches of `window` pipelined, and removes the acknowledged batches from its front.
    async fn send(&mut self, partition: i32, window: &mut VecDeque<Batch>) {
        let losses = self.client.world.history().losses;
        let acks = if self.is_idempotent || self.client.rng.happens(500) { -1 } else { 1 };
        let leader = To::Leader(self.topic.key(partition));
        let Some(connection) = self.client.connection(leader).await else { return };
        let answers = self.exchange(&connection, partition, window, acks).await;
        // The number of batches at the front of the window that must be retried.
        let mut left = 0;
        for answer in answers {
            let outcome = match answer {
                None => SendResult::Again,
                Some(answer) => self.outcome(partition, &window[left], &answer, losses, acks),
            };
            match outcome {
                SendResult::Acked if left == 0 => {
                    window.pop_front();
                }
                SendResult::Refused(code) if left == 0 && self.is_idempotent => {
                    self.end_session(partition, &window[0], code);
                    window.clear();
                    return;
                }
                SendResult::Acked | SendResult::Refused(_) | SendResult::Again => left += 1,
            }
        }
        if !window.is_empty() {
            self.client.world.history().totals.retries += 1;
            self.client.reroute();
            self.client.pause().await;
        }
    }

    async fn exchange(
        &mut self,
        connection: &Connection,
        partition: i32,
        window: &mut VecDeque<Batch>,
        acks: i16,
    ) -> Vec<Option<PartitionProduceResponse>> {
        let mut pending = Vec::new();
        for batch in window.iter_mut() {
            let request = self.request(partition, batch, acks);
            batch.attempts += 1;
            match connection.begin_in(&request, self.client.version::<ProduceRequest>()).await {
                Ok(sent) => pending.push(sent),
                Err(_) => break,
            }
        }
        if self.client.rng.happens(20) {
            // Simulate a client that closes its connection with requests in flight.
            self.client.note("disconnects");
            self.client.disconnect();
        }
        let mut answers = Vec::new();
        for sent in pending {
            let answer = sent.answer().await.ok();
            let of_partition = answer.and_then(|a| a.responses.into_iter().next());
            answers.push(of_partition.and_then(|t| t.partition_responses.into_iter().next()));
        }
        answers
    }

    fn outcome(
        &self,
        partition: i32,
        batch: &Batch,
        answer: &PartitionProduceResponse,
        losses: u64,
        acks: i16,
    ) -> SendResult {
        let code = answer.error_code;
        self.client.note(format_args!(
            "{} {partition} sequence {} x{} acks {acks}: {code} at {}",
            self.topic.name,
            batch.base_sequence,
            batch.values.len(),
            answer.base_offset
        ));
        match code {
            ErrorCode::None => {
                let mut history = self.client.world.history();
                if history.losses == losses && acks == -1 {
                    self.note_acked(&mut history, partition, batch, answer.base_offset);
                }
                SendResult::Acked
            }
            ErrorCode::DuplicateSequenceNumber => SendResult::Acked,
            ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::UnknownProducerId => SendResult::Refused(code),
            _ => SendResult::Again,
        }
    }

    /// Ends the producer session after the broker rejected the first unacknowledged batch, which means that the
    /// broker lost producer state. That violates O15, unless a power loss destroyed data that the durability
    /// policy does not protect.
    fn end_session(&mut self, partition: i32, batch: &Batch, code: ErrorCode) {
        let Some(session) = self.session.take() else { return };
        let mut history = self.client.world.history();
        history.totals.sessions_lost += 1;
        if history.losses == session.losses {
            let (name, sequence) = (&self.topic.name, batch.base_sequence);
            history.complain(
                "O15",
                format_args!(
                    "{name} {partition}: producer {} sends the next sequence, {sequence}, and receives {code}",
                    session.id
                ),
            );
        }
    }
}

/// Parses the serial number that a producer embedded in a record's value. Returns `None` if the value has
/// another format.
pub fn number_of(value: &Bytes) -> Option<u64> {
    let (_, numbered) = std::str::from_utf8(value).ok()?.rsplit_once('-')?;
    numbered.split_once('.')?.0.parse().ok()
}

//! Producers: idempotent ones that send again until they know, and plain ones that do not.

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

/// As many as `max.in.flight.requests.per.connection` allows an idempotent producer.
const IN_FLIGHT_MAX: u64 = 5;

/// Of the records with keys, every so many-th deletes its key.
const TOMBSTONE_EVERY: u64 = 7;

/// A key that is used once is deleted so many records later. The number is odd.
const KEY_LIFE: u64 = 21;

/// The keys of a producer to a compacted topic.
#[derive(Clone, Copy, Debug)]
enum Keys {
    /// So many, in turn.
    Reused(u64),
    /// Each record with an odd number has a new key, and each other one deletes a key. No later write hides a lost tombstone.
    Retired,
}

/// Between two windows, on average.
const USUAL_REST: Duration = Duration::from_millis(10);

/// A batch that is to be sent, or was and is not answered for.
#[derive(Clone, Debug)]
struct Batch {
    base_sequence: i32,
    /// The number of the first record.
    first: u64,
    values: Vec<Bytes>,
    attempts: u32,
}

/// What came of a batch.
#[derive(Debug)]
enum SendResult {
    Acked,
    /// The broker says that another batch should come first, or that it knows the producer no more.
    Refused(ErrorCode),
    /// Unknown or not now: send again.
    Again,
}

#[derive(Debug)]
pub struct Producer {
    client: Client,
    topic: TopicInfo,
    is_idempotent: bool,
    /// The time from one batch to the next, on average. If there is none, that from one window to the next is 10 ms.
    pace: Option<Duration>,
    /// The keys of its records; if not given, all have the same. With keys, some records are tombstones.
    keys: Option<Keys>,
    session: Option<Session>,
    number: u64,
}

#[derive(Debug)]
struct Session {
    id: ProducerId,
    epoch: ProducerEpoch,
    sequences: SortedMap<i32, i32>,
    /// The power cuts that had taken something when the session began.
    losses: u64,
}

impl Producer {
    /// A producer to a topic.
    pub const fn new(client: Client, topic: TopicInfo, is_idempotent: bool) -> Self {
        Self { client, topic, is_idempotent, pace: None, keys: None, session: None, number: 0 }
    }

    /// Another pace than the usual one.
    #[must_use]
    pub fn paced(self, pace: Duration) -> Self {
        Self { pace: Some(pace), ..self }
    }

    /// A producer to a compacted topic.
    #[must_use]
    pub fn keyed(self, keys: u64) -> Self {
        Self { keys: Some(Keys::Reused(keys)), ..self }
    }

    /// A producer to a compacted topic that writes each key once, and soon deletes it.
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

    /// Produces until the run stops.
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

    /// Sends all that is left of a window, pipelined, and removes from its front what was acknowledged.
    async fn send(&mut self, partition: i32, window: &mut VecDeque<Batch>) {
        let losses = self.client.world.history().losses;
        let acks = if self.is_idempotent || self.client.rng.happens(500) { -1 } else { 1 };
        let leader = To::Leader(self.topic.key(partition));
        let Some(connection) = self.client.connection(leader).await else { return };
        let answers = self.exchange(&connection, partition, window, acks).await;
        // How many batches at the front have to be sent again.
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
            // A client that gives its connection up with requests under way.
            self.client.note("hangs up");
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

    /// The broker does not take the first batch that is not acknowledged: it has forgotten something. It may, after a
    /// power cut that its policy does not survive.
    fn end_session(&mut self, partition: i32, batch: &Batch, code: ErrorCode) {
        let Some(session) = self.session.take() else { return };
        let mut history = self.client.world.history();
        history.totals.sessions_lost += 1;
        if history.losses == session.losses {
            let (name, sequence) = (&self.topic.name, batch.base_sequence);
            history.complain(
                "O15",
                format_args!(
                    "{name} {partition}: producer {} sends sequence {sequence}, which comes next, and is told {code}",
                    session.id
                ),
            );
        }
    }
}

/// The number that a producer gave to the record of this value.
pub fn number_of(value: &Bytes) -> Option<u64> {
    let (_, numbered) = std::str::from_utf8(value).ok()?.rsplit_once('-')?;
    numbered.split_once('.')?.0.parse().ok()
}

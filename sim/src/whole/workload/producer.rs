//! Simulated producers: idempotent ones that retry each batch until its outcome is known, and plain ones that
//! never retry.

use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::history::RunHistory;
use bytes::Bytes;
use highwater_client::Connection;
use highwater_core::batch::{BatchBuilder, Codec};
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

/// For a producer that cycles through a fixed set of keys, a record is a tombstone if its serial number is a
/// multiple of this interval.
const TOMBSTONE_INTERVAL: u64 = 7;

/// For a producer that writes each key once and then deletes it, the number of records between the write and
/// the tombstone. Must be odd, because writes have odd serial numbers and tombstones even ones.
const KEY_LIFETIME_RECORDS: u64 = 21;

/// How a producer to a compacted topic chooses its record keys.
#[derive(Clone, Copy, Debug)]
enum KeyPattern {
    /// A key pattern in which the producer cycles through the given number of keys.
    Reused(u64),
    /// A key pattern in which each odd-numbered record has a new key, and each even-numbered record deletes a
    /// key. No key is written again, so no later write can hide a lost tombstone.
    Retired,
}

/// The mean pause after each window of pipelined batches, for a producer that has no configured interval
/// between batches.
const DEFAULT_PAUSE: Duration = Duration::from_millis(10);

/// A batch that the producer has not sent yet, or has sent without receiving an acknowledgement.
#[derive(Clone, Debug)]
struct PendingBatch {
    base_sequence: i32,
    /// The serial number that the producer gave to the batch's first record.
    first_number: u64,
    values: Vec<Bytes>,
    attempts: u32,
}

/// The outcome of one attempt to produce a batch.
#[derive(Debug)]
enum SendResult {
    Acked,
    /// The broker expects a different sequence number, or no longer accepts the producer's id or epoch.
    Rejected(ErrorCode),
    /// No response arrived, or the response has an error that `Rejected` does not cover. An idempotent producer
    /// sends the batch again, and a plain producer drops it.
    Retry,
}

/// A simulated producer that writes numbered records to one topic in windows of pipelined batches, and records
/// them in the history.
#[derive(Debug)]
pub struct Producer {
    client: SimClient,
    topic: TopicInfo,
    is_idempotent: bool,
    /// The mean pause per batch. The producer pauses after each window of pipelined batches, and a plain
    /// producer counts the entire window as one batch. With `None`, the pause after a window is `DEFAULT_PAUSE`
    /// on average.
    pace: Option<Duration>,
    /// The pattern of the record keys, which also makes some records tombstones. With `None`, all records have
    /// the same key and none is a tombstone.
    keys: Option<KeyPattern>,
    session: Option<ProducerSession>,
    last_number: u64,
}

/// The producer id, epoch and next sequence numbers of an idempotent producer, valid until a broker rejects
/// them.
#[derive(Debug)]
struct ProducerSession {
    id: ProducerId,
    epoch: ProducerEpoch,
    sequences: SortedMap<i32, i32>,
    /// The value of `RunHistory::losses`, the number of crashes that may have destroyed data, when the producer
    /// obtained its producer id. If that counter has changed since, a broker may legitimately have lost the
    /// producer's state.
    losses: u64,
}

impl Producer {
    /// Creates an idempotent or plain producer for `topic`.
    pub const fn new(client: SimClient, topic: TopicInfo, is_idempotent: bool) -> Self {
        Self { client, topic, is_idempotent, pace: None, keys: None, session: None, last_number: 0 }
    }

    /// Slows the producer down with a mean pause of `pace` per batch. A plain producer pauses that long per
    /// window of pipelined batches instead.
    #[must_use]
    pub fn with_pace(self, pace: Duration) -> Self {
        Self { pace: Some(pace), ..self }
    }

    /// Makes the producer cycle through `keys` keys and write occasional tombstones, for a compacted topic.
    #[must_use]
    pub fn with_reused_keys(self, keys: u64) -> Self {
        Self { keys: Some(KeyPattern::Reused(keys)), ..self }
    }

    /// Makes the producer write each key once and delete it soon afterwards, for a compacted topic.
    #[must_use]
    pub fn with_retired_keys(self) -> Self {
        Self { keys: Some(KeyPattern::Retired), ..self.with_pace(Duration::from_millis(40)) }
    }

    fn key(&self, number: u64) -> Bytes {
        match self.keys {
            Some(KeyPattern::Reused(keys)) => format!("{}/{}", self.client.name, number % keys).into(),
            Some(KeyPattern::Retired) => {
                let deleted_at =
                    if self.is_tombstone(number) { number } else { number + KEY_LIFETIME_RECORDS };
                format!("{}/{deleted_at}", self.client.name).into()
            }
            None => self.client.name.clone().into(),
        }
    }

    const fn is_tombstone(&self, number: u64) -> bool {
        match self.keys {
            Some(KeyPattern::Reused(_)) => number.is_multiple_of(TOMBSTONE_INTERVAL),
            Some(KeyPattern::Retired) => number.is_multiple_of(2),
            None => false,
        }
    }

    /// Produces records until the run stops.
    pub async fn run(mut self) {
        self.client.set_version_range(ApiKey::Produce, 0, i16::MAX);
        while !self.client.world.is_stopping() {
            if self.is_idempotent && self.session.is_none() {
                self.start_session().await;
                continue;
            }
            let partition = self.client.rng.below(self.topic.partitions as u64) as i32;
            let count = self.client.rng.within(1, IN_FLIGHT_MAX);
            let mut window: VecDeque<PendingBatch> = (0..count).map(|_| self.next_batch(partition)).collect();
            while !window.is_empty() && !self.client.world.is_stopping() {
                self.send(partition, &mut window).await;
                if !self.is_idempotent {
                    break;
                }
            }
            let batches = if self.is_idempotent { count as u32 } else { 1 };
            let mean = self.pace.map_or(DEFAULT_PAUSE, |pace| pace * batches);
            self.client.sleep_between(0, 2 * mean.as_millis() as u64).await;
        }
    }

    async fn start_session(&mut self) {
        let losses = self.client.world.history().losses;
        let request = InitProducerIdRequest {
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let Some(response) = self.client.send(RequestTarget::Any, &request).await else { return };
        if response.error_code.is_error() {
            return self.client.back_off().await;
        }
        self.client.record(format_args!("producer id {}", response.producer_id));
        self.session = Some(ProducerSession {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
            sequences: SortedMap::new(),
            losses,
        });
    }

    fn next_batch(&mut self, partition: i32) -> PendingBatch {
        let count = self.client.rng.within(1, 3);
        let first_number = self.last_number + 1;
        let mut values = Vec::new();
        for _ in 0..count {
            self.last_number += 1;
            let padding = self.client.rng.within(1, 200) as usize;
            let value = format!("{}-{}.{}", self.client.name, self.last_number, "x".repeat(padding));
            values.push(Bytes::from(value));
        }
        let mut base_sequence = -1;
        if let Some(session) = &mut self.session {
            let next = session.sequences.entry(partition).or_default();
            base_sequence = *next;
            *next += count as i32;
        }
        self.record_sent(partition, first_number, &values);
        PendingBatch { base_sequence, first_number, values, attempts: 0 }
    }

    fn record_sent(&self, partition: i32, first_number: u64, values: &[Bytes]) {
        let key = self.topic.key(partition);
        let mut history = self.client.world.history();
        if self.keys.is_none() {
            return history.partition(key).sent.extend(values.iter().cloned());
        }
        if let Some(session) = &self.session {
            history.sequences.insert((key, session.id), Sequence(session.sequences[&partition] - 1));
        }
        let compacted = history.compacted.entry(key).or_default();
        for number in (first_number..).take(values.len()).filter(|number| self.is_tombstone(*number)) {
            compacted.record_tombstone_sent(&self.key(number), number);
        }
    }

    fn record_acked(&self, history: &mut RunHistory, partition: i32, batch: &PendingBatch, base_offset: i64) {
        let key = self.topic.key(partition);
        history.totals.acked += batch.values.len() as u64;
        if self.keys.is_some() {
            let compacted = history.compacted.entry(key).or_default();
            for (offset, number) in (base_offset..).zip(batch.first_number..).take(batch.values.len()) {
                compacted.record_ack(&self.key(number), number, offset);
            }
        } else {
            history.partition(key).acked.extend((base_offset..).zip(batch.values.iter().cloned()));
        }
        history.record_ack((key, base_offset + batch.values.len() as i64 - 1));
    }

    fn build_request(&mut self, partition: i32, batch: &PendingBatch, acks: i16) -> ProduceRequest {
        let codec = *self.client.rng.pick(&[
            Codec::None,
            Codec::None,
            Codec::None,
            Codec::None,
            Codec::Lz4,
            Codec::Snappy,
        ]);
        let mut builder = BatchBuilder::new(codec);
        if let Some(session) = &self.session {
            builder = builder.idempotent(session.id, session.epoch, Sequence(batch.base_sequence));
        }
        let now = highwater_broker::runtime::clock::Clock::wall();
        for (number, value) in (batch.first_number..).zip(&batch.values) {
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
    /// If the broker rejects an idempotent producer's first remaining batch with a sequence, epoch or producer
    /// id error, discards the producer id and the entire window.
    async fn send(&mut self, partition: i32, window: &mut VecDeque<PendingBatch>) {
        let losses = self.client.world.history().losses;
        let acks = if self.is_idempotent || self.client.rng.happens(500) { -1 } else { 1 };
        let leader = RequestTarget::Leader(self.topic.key(partition));
        let Some(connection) = self.client.connection(leader).await else { return };
        let responses = self.send_pipelined(&connection, partition, window, acks).await;
        // The number of batches at the front of the window that must be retried.
        let mut retry_count = 0;
        for response in responses {
            let outcome = match response {
                None => SendResult::Retry,
                Some(response) => {
                    self.classify_response(partition, &window[retry_count], &response, losses, acks)
                }
            };
            match outcome {
                SendResult::Acked if retry_count == 0 => {
                    window.pop_front();
                }
                SendResult::Rejected(code) if retry_count == 0 && self.is_idempotent => {
                    self.end_session(partition, &window[0], code);
                    window.clear();
                    return;
                }
                SendResult::Acked | SendResult::Rejected(_) | SendResult::Retry => retry_count += 1,
            }
        }
        if !window.is_empty() {
            self.client.world.history().totals.retries += 1;
            self.client.invalidate_routes();
            self.client.back_off().await;
        }
    }

    async fn send_pipelined(
        &mut self,
        connection: &Connection,
        partition: i32,
        window: &mut VecDeque<PendingBatch>,
        acks: i16,
    ) -> Vec<Option<PartitionProduceResponse>> {
        let mut pending = Vec::new();
        for batch in window.iter_mut() {
            let request = self.build_request(partition, batch, acks);
            batch.attempts += 1;
            match connection.begin_in(&request, self.client.pick_version::<ProduceRequest>()).await {
                Ok(sent) => pending.push(sent),
                Err(_) => break,
            }
        }
        if self.client.rng.happens(20) {
            // Simulate a client that closes its connection with requests in flight.
            self.client.record("disconnects");
            self.client.disconnect();
        }
        let mut responses = Vec::new();
        for sent in pending {
            let response = sent.answer().await.ok();
            let topic_response = response.and_then(|a| a.responses.into_iter().next());
            responses.push(topic_response.and_then(|t| t.partition_responses.into_iter().next()));
        }
        responses
    }

    fn classify_response(
        &self,
        partition: i32,
        batch: &PendingBatch,
        response: &PartitionProduceResponse,
        losses: u64,
        acks: i16,
    ) -> SendResult {
        let code = response.error_code;
        self.client.record(format_args!(
            "{} {partition} sequence {} x{} acks {acks}: {code} at {} {}",
            self.topic.name,
            batch.base_sequence,
            batch.values.len(),
            response.base_offset,
            response.error_message.as_deref().unwrap_or_default()
        ));
        match code {
            ErrorCode::None => {
                let mut history = self.client.world.history();
                if history.losses == losses && acks == -1 {
                    self.record_acked(&mut history, partition, batch, response.base_offset);
                }
                SendResult::Acked
            }
            ErrorCode::DuplicateSequenceNumber => SendResult::Acked,
            ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::UnknownProducerId => SendResult::Rejected(code),
            _ => SendResult::Retry,
        }
    }

    /// Discards the producer id after the broker rejected the first unacknowledged batch, which means that the
    /// broker lost producer state. Reports a violation of O15 (producer state matches the log), unless a crash
    /// may have destroyed data since the producer obtained the id.
    fn end_session(&mut self, partition: i32, batch: &PendingBatch, code: ErrorCode) {
        let Some(session) = self.session.take() else { return };
        let mut history = self.client.world.history();
        history.totals.sessions_lost += 1;
        if history.losses == session.losses {
            let (name, sequence) = (&self.topic.name, batch.base_sequence);
            history.report_violation(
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
pub fn record_number(value: &Bytes) -> Option<u64> {
    let (_, numbered) = std::str::from_utf8(value).ok()?.rsplit_once('-')?;
    numbered.split_once('.')?.0.parse().ok()
}

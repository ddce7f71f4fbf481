//! What a producer decides: which records share a batch, when a batch leaves, what a failure means for those behind
//! it. No connection, no clock, no partitioner (see [`super::partitioner`]).
//!
//! Records of one partition leave in the order pushed. Up to `in_flight_max` batches of a partition are under way at
//! once. When one of them fails in a way that may pass, nothing more leaves until all that are under way are settled;
//! then those that failed leave again, first and in their order. With a producer id the broker refuses what would
//! break that order (KIP-98), so every batch keeps its sequence for all its attempts. A broker that does not know the
//! producer yet takes any sequence (KIP-360), so until it does, one batch is under way alone.

use crate::batch::{Builder, Compression, Header};
use crate::ids::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, Token};
use crate::sorted::SortedMap;
use crate::time::{Instant, Timestamp};
use bytes::Bytes;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// How records become batches.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// A batch takes no more records beyond this size (`batch.size`); a single record may exceed it.
    pub batch_bytes_max: usize,
    /// How long a batch that is not full waits for more records (`linger.ms`).
    pub linger: Duration,
    /// Batches of one partition under way at once (`max.in.flight.requests.per.connection`).
    pub in_flight_max: usize,
    /// How long a record may take, with all attempts (`delivery.timeout.ms`).
    pub delivery_max: Duration,
    /// The pause before another attempt (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// How batches are compressed (`compression.type`).
    pub compression: Compression,
    /// Whether the first record that is given up is the last one sent, so that no later record is stored without it. A
    /// broker whose disk is full is then a failure at once, and not something that passes.
    pub stops_at_failure: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            batch_bytes_max: 16 << 10,
            linger: Duration::from_millis(5),
            in_flight_max: 5,
            delivery_max: Duration::from_secs(120),
            retry_backoff: Duration::from_millis(100),
            compression: Compression::default(),
            stops_at_failure: false,
        }
    }
}

/// How a broker without room for more records begins what it says of them. Clients take its error code for something that
/// passes, as it is with a log that has failed.
pub const DISK_IS_FULL: &str = "the disk is full";

/// A record to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// When it happened.
    pub timestamp: Timestamp,
    /// Its key.
    pub key: Option<Bytes>,
    /// Its value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Its headers.
    pub headers: Vec<Header>,
}

impl NewRecord {
    /// About what it takes in a batch.
    pub fn size_bytes(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|header| header.key.len() + len(&header.value) + 4);
        len(&self.key) + len(&self.value) + headers.sum::<usize>() + 12
    }
}

/// A partition by its topic's name, as producers know it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionIndex,
}

/// A batch's number within its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub u64);

/// A batch to send now. Answer it with [`Accumulator::settle`].
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// Where to.
    pub lane: Lane,
    /// Its number.
    pub id: BatchId,
    /// The sealed batch.
    pub bytes: Bytes,
}

/// A broker's refusal of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProduceRefusal {
    /// Its code.
    pub code: ErrorCode,
    /// The broker's own words.
    pub message: Option<Arc<str>>,
    /// The records at fault by their place in the batch, with what is wrong (KIP-467). Empty if it is not about some of them.
    pub records: SortedMap<i32, Arc<str>>,
}

impl From<ErrorCode> for ProduceRefusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, ..Self::default() }
    }
}

impl std::fmt::Display for ProduceRefusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{message} ({})", self.code.name()),
            None => f.write_str(self.code.name()),
        }
    }
}

impl ProduceRefusal {
    fn is_of_full_disk(&self) -> bool {
        let is_told = self.message.as_ref().is_some_and(|message| message.starts_with(DISK_IS_FULL));
        self.code == ErrorCode::KafkaStorageError && is_told
    }

    /// What the record at this place in the batch is told, and whether it is at fault.
    fn of_record(&self, index: i32) -> (Option<Arc<str>>, bool) {
        match self.records.get(&index) {
            Some(message) => (Some(message.clone()), true),
            None => (self.message.clone(), self.records.is_empty()),
        }
    }
}

/// What became of a batch that was to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendResult {
    /// The broker has it.
    Appended {
        /// The first record's offset; −1 if the broker does not say.
        base_offset: Offset,
    },
    /// It never left, for want of a leader or a connection.
    NotSent,
    /// It left, and nobody knows what became of it.
    Unknown,
    /// The broker refused it.
    Refused(ProduceRefusal),
}

/// Why a record was given up, and whether it may be in the log nevertheless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryError {
    /// Why.
    pub cause: FailureCause,
    /// Some attempt was never answered: the record may have been appended. If false, it was not.
    pub may_be_appended: bool,
    /// What the broker said of it; if its time ran out, what it said last.
    pub message: Option<Arc<str>>,
    /// False if the broker names other records of the same batch as the reason.
    pub is_at_fault: bool,
}

/// Why a record was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The broker refused its batch for good.
    Refused(ErrorCode),
    /// Its time ran out.
    TimedOut,
    /// A batch before it was lost, and one more attempt, under a new identity, could append it twice; or the producer
    /// [stops](Settings::stops_at_failure) there.
    Abandoned,
}

/// A record's fate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The token that was pushed with the record.
    pub token: Token,
    /// Its offset (−1 if the broker does not say), or why it has none.
    pub result: Result<Offset, DeliveryError>,
}

/// Gathers records into batches and follows each batch to its end.
#[derive(Debug)]
pub struct Accumulator {
    settings: Settings,
    identity: Option<(ProducerId, ProducerEpoch)>,
    /// Partitions with records that have no fate yet. Each step looks at all of them, so that no other may be here.
    lanes: SortedMap<Lane, LaneState>,
    /// The next sequences of the other partitions.
    sequences: SortedMap<Lane, Sequence>,
    batch_id_next: u64,
    buffered_bytes: usize,
    /// A sequence was lost: nothing leaves until there is a new identity.
    is_broken: bool,
    /// A record was given up, and nothing is sent after it.
    has_stopped: bool,
    is_transactional: bool,
}

#[derive(Debug, Default)]
struct LaneState {
    /// Batches that never left, the last one open for more records. Sequences are given when they leave, so that one
    /// whose time runs out here leaves no gap.
    unsent: VecDeque<Unsent>,
    /// Batches that failed and leave again, before all others.
    retries: VecDeque<Batch>,
    in_flight: VecDeque<Batch>,
    sequence_next: Sequence,
    /// The broker has a batch of this producer, so that it takes no other than the next.
    is_known: bool,
    not_before: Instant,
    /// Why the broker did not take the last batch that it answered.
    refusal: Option<ProduceRefusal>,
}

#[derive(Debug)]
struct Unsent {
    builder: Builder,
    tokens: Vec<Token>,
    since: Instant,
    size_bytes: usize,
}

#[derive(Debug)]
struct Batch {
    id: BatchId,
    bytes: Bytes,
    tokens: Vec<Token>,
    since: Instant,
    size_bytes: usize,
    /// It is under way no more, and waits for those that are.
    has_failed: bool,
    /// Some attempt may have been appended.
    may_be_appended: bool,
}

impl Accumulator {
    /// A producer, idempotent if it has an identity.
    pub fn new(settings: Settings, identity: Option<(ProducerId, ProducerEpoch)>) -> Self {
        Self {
            settings,
            identity,
            lanes: SortedMap::new(),
            sequences: SortedMap::new(),
            batch_id_next: 0,
            buffered_bytes: 0,
            is_broken: false,
            has_stopped: false,
            is_transactional: false,
        }
    }

    /// The producer of one transaction, which is lost with the first record that is given up.
    pub fn of_transaction(settings: Settings, identity: (ProducerId, ProducerEpoch)) -> Self {
        Self {
            is_transactional: true,
            ..Self::new(Settings { stops_at_failure: true, ..settings }, Some(identity))
        }
    }

    /// Bytes of records that are not yet delivered.
    #[cfg(test)]
    pub(crate) const fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Whether every record was delivered or given up.
    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// Takes a record for `lane`. Its fate is told once, with `token`.
    pub fn push(&mut self, now: Instant, lane: &Lane, record: &NewRecord, token: Token) {
        let size_bytes = record.size_bytes();
        let state = match self.lanes.get_mut(lane) {
            Some(state) => state,
            None => {
                let sequence_next = self.sequences.remove(lane).unwrap_or_default();
                let is_known = sequence_next != Sequence(0);
                let state = LaneState { sequence_next, is_known, ..LaneState::default() };
                self.lanes.entry(lane.clone()).or_insert(state)
            }
        };
        let is_full = |open: &Unsent| open.builder.size_bytes() + size_bytes > self.settings.batch_bytes_max;
        if state.unsent.back().is_none_or(is_full) {
            let builder = Builder::new(self.settings.compression);
            let builder = if self.is_transactional { builder.transactional() } else { builder };
            state.unsent.push_back(Unsent { builder, tokens: Vec::new(), since: now, size_bytes: 0 });
        }
        let open = state.unsent.back_mut().expect("just put there");
        open.builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        open.tokens.push(token);
        open.size_bytes += size_bytes;
        self.buffered_bytes += size_bytes;
    }

    /// The batches that may leave now. `flushes` does not wait for the linger time.
    pub fn take_ready(&mut self, now: Instant, flushes: bool) -> Vec<Outgoing> {
        let mut ready = Vec::new();
        if self.is_broken || self.has_stopped {
            return ready;
        }
        for (lane, state) in &mut self.lanes {
            while let Some(batch) =
                state.take_next(now, flushes, &self.settings, self.identity, &mut self.batch_id_next)
            {
                ready.push(Outgoing { lane: lane.clone(), id: batch.id, bytes: batch.bytes.clone() });
                state.in_flight.push_back(batch);
            }
        }
        ready
    }

    /// Hears what became of a batch, and tells what became of its records.
    pub fn settle(&mut self, now: Instant, lane: &Lane, id: BatchId, outcome: SendResult) -> Vec<Delivery> {
        let Some(state) = self.lanes.get_mut(lane) else { return Vec::new() };
        let Some(at) = state.in_flight.iter().position(|batch| batch.id == id && !batch.has_failed) else {
            return Vec::new();
        };
        let may_pass = match &outcome {
            SendResult::Appended { .. } => false,
            SendResult::NotSent | SendResult::Unknown => true,
            SendResult::Refused(refusal) => match refusal.code {
                // Those before it failed or are still under way: it was only early.
                ErrorCode::OutOfOrderSequenceNumber => at > 0,
                _ if self.settings.stops_at_failure && refusal.is_of_full_disk() => false,
                code => code.is_retriable(),
            },
        };
        let mut deliveries = Vec::new();
        if may_pass {
            let batch = &mut state.in_flight[at];
            batch.has_failed = true;
            batch.may_be_appended |= outcome.may_be_appended();
            if let SendResult::Refused(refusal) = outcome {
                state.refusal = Some(refusal);
            }
        } else {
            let batch = state.in_flight.remove(at).expect("its place was just found");
            self.buffered_bytes -= batch.size_bytes;
            let result = match outcome {
                SendResult::Appended { base_offset } => Ok(base_offset),
                // The broker has it already (and, that long ago, forgot where).
                SendResult::Refused(ProduceRefusal { code: ErrorCode::DuplicateSequenceNumber, .. }) => {
                    Ok(Offset(-1))
                }
                SendResult::Refused(refusal) => Err((FailureCause::Refused(refusal.code), Some(refusal))),
                SendResult::NotSent | SendResult::Unknown => unreachable!("these may pass"),
            };
            match &result {
                Ok(_) => (state.is_known, state.refusal) = (true, None),
                Err(_) => {
                    self.is_broken |= self.identity.is_some();
                    self.has_stopped |= self.settings.stops_at_failure;
                }
            }
            batch.deliver(result, &mut deliveries);
        }
        state.requeue_failed(now, self.settings.retry_backoff);
        if state.is_empty() {
            self.sequences.insert(lane.clone(), state.sequence_next);
            self.lanes.remove(lane);
        }
        deliveries
    }

    /// Puts away the partitions whose records all have their fate.
    fn put_away(&mut self) {
        for (lane, state) in self.lanes.take_if(|_, state| state.is_empty()) {
            self.sequences.insert(lane, state.sequence_next);
        }
    }

    /// Gives up what has taken too long, and everything once the producer has stopped. Call when
    /// [`Accumulator::next_timeout`] is due.
    pub fn handle_timeout(&mut self, now: Instant) -> Vec<Delivery> {
        let mut given_up = self.give_up(now);
        if self.settings.stops_at_failure && !self.has_stopped && !given_up.is_empty() {
            self.has_stopped = true;
            given_up.extend(self.give_up(now));
        }
        if !given_up.is_empty() {
            self.put_away();
        }
        given_up
    }

    fn give_up(&mut self, now: Instant) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        let (has_stopped, delivery_max) = (self.has_stopped, self.settings.delivery_max);
        let is_over = |since: Instant| has_stopped || since + delivery_max <= now;
        let cause = if has_stopped { FailureCause::Abandoned } else { FailureCause::TimedOut };
        for state in self.lanes.values_mut() {
            let last_word = state.refusal.as_ref().filter(|_| !has_stopped);
            let last_word = last_word.map(|refusal| ProduceRefusal {
                message: Some(refusal.to_string().into()),
                ..ProduceRefusal::default()
            });
            while let Some(batch) = state.retries.pop_front_if(|batch| is_over(batch.since)) {
                self.buffered_bytes -= batch.size_bytes;
                self.is_broken |= self.identity.is_some();
                batch.deliver(Err((cause, last_word.clone())), &mut deliveries);
            }
            while let Some(unsent) = state.unsent.pop_front_if(|unsent| is_over(unsent.since)) {
                self.buffered_bytes -= unsent.size_bytes;
                deliveries.extend(failed(unsent.tokens, cause, last_word.as_ref(), false));
            }
        }
        deliveries
    }

    /// When something is due without any input: a linger time, a pause before a retry, a record's time.
    pub fn next_timeout(&self) -> Option<Instant> {
        let of_lane = |state: &LaneState| {
            let oldest = [state.retries.front().map(|b| b.since), state.unsent.front().map(|u| u.since)];
            let expiry = oldest.into_iter().flatten().min().map(|since| since + self.settings.delivery_max);
            let is_open = !self.is_broken && state.has_room(&self.settings, self.identity.is_some());
            let departure = match (state.retries.front(), state.unsent.front()) {
                (Some(_), _) => Some(state.not_before),
                (None, Some(unsent)) => Some(state.not_before.max(unsent.since + self.settings.linger)),
                (None, None) => None,
            };
            expiry.into_iter().chain(departure.filter(|_| is_open)).min()
        };
        self.lanes.values().filter_map(of_lane).min()
    }

    /// Whether a new identity is needed, and nothing is under way any more that would mix with it.
    pub fn wants_identity(&self) -> bool {
        self.is_broken && !self.has_stopped && self.lanes.values().all(|state| state.in_flight.is_empty())
    }

    /// Begins anew with another identity: sequences start over. Batches that left under the old one are given up.
    pub fn renew_identity(&mut self, identity: (ProducerId, ProducerEpoch)) -> Vec<Delivery> {
        assert!(self.wants_identity(), "batches are under way with the old identity");
        let mut deliveries = Vec::new();
        for state in self.lanes.values_mut() {
            (state.sequence_next, state.is_known) = (Sequence(0), false);
            for batch in state.retries.drain(..) {
                self.buffered_bytes -= batch.size_bytes;
                batch.deliver(Err((FailureCause::Abandoned, None)), &mut deliveries);
            }
        }
        self.identity = Some(identity);
        self.is_broken = false;
        self.put_away();
        self.sequences.clear();
        deliveries
    }
}

impl LaneState {
    /// Whether every record has its fate.
    fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.retries.is_empty() && self.in_flight.is_empty()
    }

    fn has_room(&self, settings: &Settings, is_idempotent: bool) -> bool {
        let in_flight_max = if is_idempotent && !self.is_known { 1 } else { settings.in_flight_max.max(1) };
        self.in_flight.len() < in_flight_max && !self.in_flight.iter().any(|batch| batch.has_failed)
    }

    fn take_next(
        &mut self,
        now: Instant,
        flushes: bool,
        settings: &Settings,
        identity: Option<(ProducerId, ProducerEpoch)>,
        batch_id_next: &mut u64,
    ) -> Option<Batch> {
        if !self.has_room(settings, identity.is_some()) || now < self.not_before {
            return None;
        }
        if let Some(batch) = self.retries.pop_front() {
            return Some(batch);
        }
        let is_closed = self.unsent.len() > 1;
        let unsent = self.unsent.pop_front_if(|unsent| {
            let is_full = unsent.builder.size_bytes() >= settings.batch_bytes_max;
            flushes || is_closed || is_full || unsent.since + settings.linger <= now
        })?;
        let mut builder = unsent.builder;
        if let Some((id, epoch)) = identity {
            let records = i32::try_from(builder.len()).expect("a batch counts its records in 31 bits");
            builder = builder.idempotent(id, epoch, self.sequence_next);
            self.sequence_next = self.sequence_next.plus(records);
        }
        let id = BatchId(*batch_id_next);
        *batch_id_next += 1;
        Some(Batch {
            id,
            bytes: builder.build().bytes().clone(),
            tokens: unsent.tokens,
            since: unsent.since,
            size_bytes: unsent.size_bytes,
            has_failed: false,
            may_be_appended: false,
        })
    }

    /// Once all that were under way are settled, those that failed go first.
    fn requeue_failed(&mut self, now: Instant, backoff: Duration) {
        if self.in_flight.is_empty() || !self.in_flight.iter().all(|batch| batch.has_failed) {
            return;
        }
        self.not_before = now + backoff;
        while let Some(mut batch) = self.in_flight.pop_back() {
            batch.has_failed = false;
            self.retries.push_front(batch);
        }
    }
}

impl SendResult {
    fn may_be_appended(&self) -> bool {
        match self {
            Self::Unknown => true,
            Self::Refused(refusal) => match refusal.code {
                // A batch in the leader's log that too few replicas have in time.
                ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend => true,
                // A log may fail while its batches wait for followers. Only a full disk refuses before it appends.
                ErrorCode::KafkaStorageError => !refusal.is_of_full_disk(),
                _ => false,
            },
            Self::Appended { .. } | Self::NotSent => false,
        }
    }
}

impl Batch {
    fn deliver(
        self,
        result: Result<Offset, (FailureCause, Option<ProduceRefusal>)>,
        deliveries: &mut Vec<Delivery>,
    ) {
        match result {
            Ok(base) => deliveries.extend((0..).zip(self.tokens).map(|(delta, token)| {
                let offset = if base.0 < 0 { base } else { base.plus(delta) };
                Delivery { token, result: Ok(offset) }
            })),
            Err((cause, refusal)) => {
                deliveries.extend(failed(self.tokens, cause, refusal.as_ref(), self.may_be_appended));
            }
        }
    }
}

/// The same fate for all records of a batch, each with what the broker said of it.
fn failed(
    tokens: Vec<Token>,
    cause: FailureCause,
    refusal: Option<&ProduceRefusal>,
    may_be_appended: bool,
) -> impl Iterator<Item = Delivery> {
    (0..).zip(tokens).map(move |(index, token)| {
        let (message, is_at_fault) = refusal.map_or((None, true), |refusal| refusal.of_record(index));
        Delivery { token, result: Err(DeliveryError { cause, may_be_appended, message, is_at_fault }) }
    })
}

#[cfg(test)]
mod tests;

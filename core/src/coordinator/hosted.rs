//! Runs all coordinators of one partition of an internal topic.
//!
//! As in Kafka, several coordinator types may store their records in one topic. Each type has its own
//! [`CoordinatorShard`], which loads, appends and fails independently. [`Coordinators`] hides the types from
//! the partition's cell: the cell reports changes of the replica and its log, and carries out the effects that
//! [`Coordinators::next_effect`] returns.
//!
//! # How to add a coordinator type
//!
//! 1. Implement [`Coordinator`]. [`Coordinator::owns_record_type`] selects its record types, which no other
//!    coordinator on the same topic may use. The records of other coordinators never reach its `replay`.
//! 2. List the coordinator under its topic in [`super::internal_topics`], and add its settings to
//!    [`super::CoordinatorConfig`].
//! 3. Declare each [`CoordinatorRequest`](super::CoordinatorRequest) with its reply type, and send it to the
//!    partition with a callback for the reply. If the partition does not host the coordinator, the callback
//!    receives the reply that [`Coordinator::reject`] builds for `NOT_COORDINATOR`.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use highwater_protocol::ErrorCode;

use super::transaction::{AddPartition, Decision, TransactionCoordinator, TxnMessage};
use super::{
    AppendId, Coordinator, CoordinatorConfig, CoordinatorShard, Effect, Input, LoadId, Logged, Producer,
    Record, ReplayError, ShardConfig,
};
use crate::batch::{self, BatchError, Builder, Codec, Content, Marker, ValidBatch};
use crate::ids::{LeaderEpoch, Offset, Sequence, Token, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::replica::{ProduceError, Produced};
use crate::sorted::SortedMap;
use crate::time::{Instant, Now, Timestamp};

/// A closure that delivers a coordinator's reply to the requester when the host calls it. `H` is the context
/// that the host passes to reply callbacks.
pub type Answer<H> = Box<dyn FnOnce(&mut H) + Send>;

/// Identifies one read of a partition's entire log, which serves all coordinators that are waiting to load
/// their state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reading(pub u64);

/// Identifies an append that a coordinator requested. The cell passes it back with the result, so that the
/// result reaches the right shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnAppend {
    coordinator: usize,
    id: AppendId,
    records: i64,
}

/// An action that the coordinators of a partition request from the partition's cell.
pub enum Asked<H> {
    /// Append the batch if the replica is still the leader in the given epoch, and report the result to
    /// [`Coordinators::handle_append_result`].
    Append(OwnAppend, LeaderEpoch, ValidBatch),
    /// Send the transaction markers for a commit or abort decision to the given partitions. The decision is
    /// already committed in the coordinator's log.
    Markers(Decision, Vec<TopicPartition>),
    /// Send a transaction message to the leader of another partition.
    Send(TxnMessage),
    /// Deliver a reply to its requester by calling the closure.
    Answer(Answer<H>),
    /// Log a coordinator's event for the operator.
    Event(Box<dyn fmt::Display + Send>),
    /// Log that a record of the internal topic could not be replayed.
    ReplayFailed(ReplayError),
}

impl<H> fmt::Debug for Asked<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(append, epoch, _) => f.debug_tuple("Append").field(append).field(epoch).finish(),
            Self::Markers(decision, _) => decision.fmt(f),
            Self::Send(message) => message.fmt(f),
            Self::Answer(_) => f.write_str("Answer"),
            Self::Event(event) => write!(f, "Event({event})"),
            Self::ReplayFailed(error) => f.debug_tuple("ReplayFailed").field(error).finish(),
        }
    }
}

/// The coordinators hosted on one partition. The set is empty unless the partition belongs to an internal
/// topic.
pub struct Coordinators<H> {
    kinds: Vec<Box<dyn Kind<H>>>,
    /// Effects that no shard produced: replies to rejected requests, and errors for records that no hosted
    /// coordinator owns.
    own: VecDeque<Asked<H>>,
    reading_last: Reading,
}

impl<H> Default for Coordinators<H> {
    fn default() -> Self {
        Self { kinds: Vec::new(), own: VecDeque::new(), reading_last: Reading(0) }
    }
}

impl<H> fmt::Debug for Coordinators<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.kinds).finish()
    }
}

impl<H: 'static> Coordinators<H> {
    /// Adds a coordinator, which runs in its own shard.
    #[must_use]
    pub fn with<C: Coordinator>(mut self, coordinator: C, config: ShardConfig) -> Self {
        self.kinds.push(Box::new(Hosted::<C, H>::new(CoordinatorShard::new(coordinator, config))));
        self
    }

    /// Returns whether the partition hosts no coordinator.
    pub const fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Calls [`Coordinator::update_retention`] on each hosted coordinator.
    pub fn follow_retention(&mut self, config: impl Fn() -> CoordinatorConfig) {
        self.kinds.iter_mut().for_each(|kind| kind.follow_retention(&config()));
    }

    /// Returns the shard of the coordinator type `C`, or `None` if the partition does not host that type.
    pub fn get<C: Coordinator>(&self) -> Option<&CoordinatorShard<C>> {
        let mut hosted = self.kinds.iter().filter_map(|kind| kind.as_any().downcast_ref::<Hosted<C, H>>());
        hosted.next().map(|hosted| &hosted.shard)
    }

    /// Submits a request to the coordinator of type `C`. `on_reply` receives the reply exactly once, through a
    /// [`CoordinatorEffects::Reply`].
    pub fn request<C: Coordinator>(
        &mut self,
        now: Now,
        request: C::Request,
        then: impl FnOnce(&mut H, C::Reply) + Send + 'static,
    ) {
        self.ask::<C>(now, request, Box::new(|reply| Asked::Answer(Box::new(|host| then(host, reply)))));
    }

    /// Rejects a request without passing it to the coordinator. `on_reply` receives the error reply that
    /// coordinator type `C` builds for `error`.
    pub fn refuse<C: Coordinator>(
        &mut self,
        request: C::Request,
        error: ErrorCode,
        then: impl FnOnce(&mut H, C::Reply) + Send + 'static,
    ) {
        let refusal = C::refuse(request, error);
        self.own.push_back(Asked::Answer(Box::new(|host| then(host, refusal))));
    }

    /// Submits a partition leader's request to add its partition to a transaction. The transaction
    /// coordinator's reply returns to that leader through a [`CoordinatorEffects::Send`].
    pub(crate) fn add_partition(&mut self, now: Now, message: AddPartition) {
        let (request, answer) = message.into_request();
        self.ask::<TransactionCoordinator>(now, request, Box::new(|reply| Asked::Send(answer(reply))));
    }

    /// Passes a request to the shard of type `C`, or rejects it with `NOT_COORDINATOR` if the partition does
    /// not host that type.
    fn ask<C: Coordinator>(&mut self, now: Now, request: C::Request, then: Asker<C, H>) {
        let mut kinds = self.kinds.iter_mut();
        match kinds.find_map(|kind| kind.as_any_mut().downcast_mut::<Hosted<C, H>>()) {
            Some(hosted) => hosted.request(now, request, then),
            None => self.own.push_back(then(C::refuse(request, ErrorCode::NotCoordinator))),
        }
    }

    /// Notifies all coordinators that the local replica has appended a transaction marker. `end` is the offset
    /// after the marker.
    pub(crate) fn see_marker(&mut self, now: Now, end: Offset, marker: Marker, producer: Producer) {
        self.kinds.iter_mut().for_each(|kind| kind.see_marker(now, end, marker, producer));
    }

    /// Notifies all coordinators of the epoch in which the local replica is the leader, or `None` if it is not
    /// the leader. The cell calls this after each step of the replica.
    pub fn see_leadership(&mut self, now: Now, leads_in: Option<LeaderEpoch>) {
        self.kinds.iter_mut().for_each(|kind| kind.see_leadership(now, leads_in));
    }

    /// Passes the partition's current high watermark to the coordinators, and returns their next effect. The
    /// caller must repeat the call until it returns `None`.
    pub fn next(&mut self, now: Now, high_watermark: Offset) -> Option<Asked<H>> {
        if let Some(asked) = self.own.pop_front() {
            return Some(asked);
        }
        self.kinds.iter_mut().enumerate().find_map(|(at, kind)| kind.next(now, high_watermark, at))
    }

    /// Starts one read of the log for all coordinators that are waiting to load, and returns its id; `None` if
    /// no coordinator is waiting. The cell then passes the log's entries to [`Coordinators::load`].
    pub fn begin_reading(&mut self) -> Option<Reading> {
        let reading = Reading(self.reading_last.0 + 1);
        let mut is_wanted = false;
        for kind in &mut self.kinds {
            is_wanted |= kind.begin_reading(reading);
        }
        is_wanted.then(|| {
            self.reading_last = reading;
            reading
        })
    }

    /// Passes the next entries of the log, in log order, to the coordinators that take part in the given load.
    /// Records that no coordinator owns are reported as replay failures.
    pub fn load(&mut self, now: Now, reading: Reading, records: Vec<Logged>) {
        let kinds = &self.kinds;
        for record in &records {
            if let Some(of) = record_type(record)
                && !kinds.iter().any(|kind| kind.is_own(of))
            {
                self.own.push_back(Asked::ReplayFailed(ReplayError::UnknownType(of)));
            }
        }
        for kind in &mut self.kinds {
            kind.load(now, reading, &records);
        }
    }

    /// Notifies the loading coordinators that all entries up to the log end offset `end` have been passed in.
    pub fn load_finished(&mut self, now: Now, reading: Reading, end: Offset) {
        self.kinds.iter_mut().for_each(|kind| kind.load_finished(now, reading, end));
    }

    /// Notifies the loading coordinators that the log could not be read.
    pub fn load_failed(&mut self, now: Now, reading: Reading) {
        self.kinds.iter_mut().for_each(|kind| kind.load_failed(now, reading));
    }

    /// Passes the result of an append to the coordinator that requested it.
    pub fn appended(&mut self, now: Now, append: OwnAppend, result: Result<Produced, ProduceError>) {
        self.kinds[append.coordinator].appended(now, append, result);
    }

    /// Fires the expired timers of all coordinators. Data expires by `ageing_time` instead of the wall clock
    /// (see [`crate::ageing`]).
    pub fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp) {
        self.kinds.iter_mut().for_each(|kind| kind.handle_timeout(now, ageing_time));
    }

    /// Returns the earliest deadline of any hosted coordinator.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.kinds.iter().filter_map(|kind| kind.next_timeout()).min()
    }

    /// Returns the number of requests that are waiting for a reply from any hosted coordinator.
    pub fn waiting(&self) -> usize {
        self.kinds.iter().map(|kind| kind.waiting()).sum()
    }

    /// Checks that each coordinator's durable state equals the result of replaying `records`, which must be the
    /// entire current log (O24). Shards that are inactive or have unfinished appends or markers are skipped.
    ///
    /// # Errors
    /// Describes the two differing states, or the record that could not be replayed.
    pub fn compare_with_log(&self, records: &[Logged]) -> Result<(), String> {
        self.kinds.iter().try_for_each(|kind| kind.compare_with_log(records))
    }

    /// Calls [`Coordinator::audit`] on each hosted coordinator.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn audit(&self) -> Result<(), String> {
        self.kinds.iter().try_for_each(|kind| kind.audit())
    }

    /// Panics if a coordinator's state is inconsistent, or if its leader epoch differs from the local
    /// replica's.
    pub fn assert_invariants(&self, replica_leads_in: Option<LeaderEpoch>) {
        for kind in &self.kinds {
            kind.assert_invariants();
            assert_eq!(kind.leads_in(), replica_leads_in, "a coordinator's leadership must match its replica's");
        }
    }
}

/// The type-erased interface of a hosted shard, which lets [`Coordinators`] store shards of different
/// coordinator types in one list.
trait Kind<H>: fmt::Debug + Send {
    fn as_any(&self) -> &dyn Any;
    fn as_any_mut(&mut self) -> &mut dyn Any;
    fn is_own(&self, record_type: i16) -> bool;
    fn follow_retention(&mut self, config: &CoordinatorConfig);
    fn see_leadership(&mut self, now: Now, leads_in: Option<LeaderEpoch>);
    fn see_marker(&mut self, now: Now, end: Offset, marker: Marker, producer: Producer);
    fn next(&mut self, now: Now, high_watermark: Offset, coordinator: usize) -> Option<Asked<H>>;
    fn begin_reading(&mut self, reading: Reading) -> bool;
    fn load(&mut self, now: Now, reading: Reading, records: &[Logged]);
    fn load_finished(&mut self, now: Now, reading: Reading, end: Offset);
    fn load_failed(&mut self, now: Now, reading: Reading);
    fn appended(&mut self, now: Now, append: OwnAppend, result: Result<Produced, ProduceError>);
    fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp);
    fn next_timeout(&self) -> Option<Instant>;
    fn waiting(&self) -> usize;
    fn leads_in(&self) -> Option<LeaderEpoch>;
    fn compare_with_log(&self, records: &[Logged]) -> Result<(), String>;
    fn audit(&self) -> Result<(), String>;
    fn assert_invariants(&self);
}

/// The requester's callback, which converts a coordinator's reply into the effect that delivers the reply.
type Asker<C, H> = Box<dyn FnOnce(<C as Coordinator>::Reply) -> Asked<H> + Send>;

/// A coordinator shard together with its undelivered effects and the callbacks of its pending requests.
struct Hosted<C: Coordinator, H> {
    shard: CoordinatorShard<C>,
    outbox: Outbox<Effect<C>>,
    queue: VecDeque<Effect<C>>,
    asking: SortedMap<Token, Asker<C, H>>,
    token_last: Token,
    high_watermark: Offset,
    /// The load that the shard has requested and that has not started yet.
    wanted: Option<LoadId>,
    /// The read of the log that is in progress for this shard, paired with the shard's own id for that load.
    reading: Option<(Reading, LoadId)>,
}

impl<C: Coordinator, H> fmt::Debug for Hosted<C, H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shard.fmt(f)
    }
}

impl<C: Coordinator, H> Hosted<C, H> {
    fn new(shard: CoordinatorShard<C>) -> Self {
        Self {
            shard,
            outbox: Outbox::new(),
            queue: VecDeque::new(),
            asking: SortedMap::new(),
            token_last: Token(0),
            high_watermark: Offset::ZERO,
            wanted: None,
            reading: None,
        }
    }

    fn input(&mut self, now: Now, input: Input<C>) {
        self.shard.handle(now, input, &mut self.outbox);
    }

    fn request(&mut self, now: Now, request: C::Request, then: Asker<C, H>) {
        self.token_last.0 += 1;
        let token = self.token_last;
        self.asking.insert(token, then);
        self.input(now, Input::Request { token, request });
    }

    /// Returns the shard's own id for a read of the log, or `None` if the shard does not take part in that
    /// read.
    fn load_of(&self, reading: Reading) -> Option<LoadId> {
        self.reading.filter(|(known, _)| *known == reading).map(|(_, load)| load)
    }
}

impl<C: Coordinator, H: 'static> Kind<H> for Hosted<C, H> {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }

    fn is_own(&self, record_type: i16) -> bool {
        C::is_own(record_type)
    }

    fn follow_retention(&mut self, config: &CoordinatorConfig) {
        self.shard.follow_retention(config);
    }

    fn see_leadership(&mut self, now: Now, leads_in: Option<LeaderEpoch>) {
        self.input(now, Input::Leads(leads_in));
    }

    fn see_marker(&mut self, now: Now, end: Offset, marker: Marker, producer: Producer) {
        self.input(now, Input::Marker { end, marker, producer });
    }

    fn next(&mut self, now: Now, high_watermark: Offset, coordinator: usize) -> Option<Asked<H>> {
        if self.high_watermark != high_watermark {
            self.high_watermark = high_watermark;
            self.input(now, Input::HighWatermark(high_watermark));
        }
        loop {
            self.queue.extend(self.outbox.drain());
            match self.queue.pop_front()? {
                Effect::Load { load } => self.wanted = Some(load),
                Effect::Append { id, epoch, records } => {
                    let count = i64::try_from(records.len()).expect("a batch's record count fits in 32 bits");
                    let append = OwnAppend { coordinator, id, records: count };
                    let batch = batch_of(&records, self.shard.producer_of(id), now.wall);
                    return Some(Asked::Append(append, epoch, batch));
                }
                Effect::Markers(decision, partitions) => return Some(Asked::Markers(decision, partitions)),
                Effect::Reply { token, reply } => {
                    if let Some(then) = self.asking.remove(&token) {
                        return Some(then(reply));
                    }
                }
                Effect::Event(event) => return Some(Asked::Event(Box::new(event))),
                Effect::ReplayFailed(error) => return Some(Asked::ReplayFailed(error)),
            }
        }
    }

    fn begin_reading(&mut self, reading: Reading) -> bool {
        let Some(load) = self.wanted.take() else { return false };
        self.reading = Some((reading, load));
        true
    }

    fn load(&mut self, now: Now, reading: Reading, records: &[Logged]) {
        let Some(load) = self.load_of(reading) else { return };
        let own = records.iter().filter(|record| is_own::<C>(record)).cloned().collect();
        self.input(now, Input::Load { load, records: own });
    }

    fn load_finished(&mut self, now: Now, reading: Reading, end: Offset) {
        let Some(load) = self.load_of(reading) else { return };
        self.reading = None;
        self.input(now, Input::LoadFinished { load, end });
    }

    fn load_failed(&mut self, now: Now, reading: Reading) {
        let Some(load) = self.load_of(reading) else { return };
        self.reading = None;
        self.input(now, Input::LoadFailed { load });
    }

    fn appended(&mut self, now: Now, append: OwnAppend, result: Result<Produced, ProduceError>) {
        let id = append.id;
        let input = match result {
            Ok(produced) => Input::Appended { id, end: produced.base_offset.plus(append.records) },
            Err(error) => Input::AppendFailed { id, error: error.code },
        };
        self.input(now, input);
    }

    fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp) {
        self.shard.time_out(now, ageing_time, &mut self.outbox);
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.shard.next_timeout()
    }

    fn waiting(&self) -> usize {
        self.asking.len()
    }

    fn leads_in(&self) -> Option<LeaderEpoch> {
        self.shard.leads_in()
    }

    fn compare_with_log(&self, records: &[Logged]) -> Result<(), String> {
        let Some(held) = self.shard.durable().filter(|_| self.shard.is_settled()) else { return Ok(()) };
        let mut replayed = C::Durable::default();
        for record in records {
            replay_own::<C>(&mut replayed, record).map_err(|error| format!("{error:?}"))?;
        }
        if *held == replayed {
            return Ok(());
        }
        Err(format!("the coordinator holds {held:?}, its log gives {replayed:?}"))
    }

    fn audit(&self) -> Result<(), String> {
        self.shard.audit()
    }

    fn assert_invariants(&self) {
        self.shard.assert_invariants();
    }
}

/// Returns the record type, which is the first two bytes of the key in all internal topics. Returns `None` for
/// a marker or a shorter key.
fn record_type(logged: &Logged) -> Option<i16> {
    logged.record()?.key.first_chunk().map(|bytes| i16::from_be_bytes(*bytes))
}

/// Returns whether coordinator type `C` should replay the log entry. Markers, and malformed records without a
/// type, go to all coordinator types.
fn is_own<C: Coordinator>(logged: &Logged) -> bool {
    record_type(logged).is_none_or(C::is_own)
}

/// Replays a log entry into `durable`, unless the entry belongs to another coordinator type.
///
/// # Errors
/// Returns the error of [`Coordinator::replay`].
pub fn replay_own<C: Coordinator>(durable: &mut C::Durable, logged: &Logged) -> Result<(), ReplayError> {
    if is_own::<C>(logged) { C::replay(durable, logged.as_ref()) } else { Ok(()) }
}

/// Encodes a coordinator's records as one uncompressed batch, which is transactional if `producer` is given.
fn batch_of(records: &[Record], producer: Option<Producer>, now: Timestamp) -> ValidBatch {
    let mut builder = Builder::new(Codec::None);
    if let Some(Producer { id, epoch }) = producer {
        builder = builder.idempotent(id, epoch, Sequence(-1)).transactional();
    }
    for record in records {
        builder.push(now, Some(&record.key), record.value.as_deref(), &[]);
    }
    builder.build()
}

/// Decodes the records and markers of all complete batches in `batches`. Also returns the offset after the last
/// complete batch, or `from` if there is none. A partial batch at the end is left for the next read.
///
/// # Errors
/// Fails if the records of a batch cannot be decoded.
pub fn records_of(batches: &Bytes, from: Offset) -> Result<(Vec<Logged>, Offset), BatchError> {
    let mut found = Vec::new();
    let mut next = from;
    for (header, batch) in batch::whole_batches(batches.clone()) {
        let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
        match Content::of(&header, &batch) {
            Content::Records => {
                let producer = header.attributes.is_transactional().then_some(producer);
                for record in batch::records(&batch)? {
                    let batch::Record { key, value, .. } = record?;
                    found.extend(key.map(|key| Logged::Record(Record { key, value }, producer)));
                }
            }
            Content::Marker(marker, _) => found.push(Logged::Marker(marker, producer)),
            Content::OtherControl => {}
        }
        next = header.next_offset();
    }
    Ok((found, next))
}

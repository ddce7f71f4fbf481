//! The coordinators that live on one partition of an internal topic, side by side.
//!
//! Several kinds may keep their records in one topic, as in Kafka. Each kind has a [`CoordinatorShard`] of its own, which
//! loads, appends and fails by itself. [`Coordinators`] hides from the partition's cell which kinds there are: the cell
//! says what became of the replica and its log, and carries out what [`Coordinators::next`] asks for.
//!
//! # How to add a kind
//!
//! 1. Implement [`Coordinator`]. [`Coordinator::is_own`] names the types of its records, which no other kind on the same
//!    topic may have. The records of other kinds never reach its `replay`.
//! 2. Name it under its topic in [`super::internal_topics`], with its settings in [`super::CoordinatorConfig`].
//! 3. Declare each [`Question`](super::Question) with the type of its answer, and ask it:
//!    `partition.ask(question, |answer| ...)`. Where the kind is not hosted, the answer is what [`Coordinator::refuse`]
//!    makes of `NOT_COORDINATOR`.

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

/// An answer on its way to whoever asked. `H` is what the host lends to those who take answers.
pub type Answer<H> = Box<dyn FnOnce(&mut H) + Send>;

/// Names one reading of a partition's log, for all coordinators that wait for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reading(pub u64);

/// An append of a coordinator, whose outcome it is to hear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnAppend {
    coordinator: usize,
    id: AppendId,
    records: i64,
}

/// What coordinators ask of their cell.
pub enum Asked<H> {
    /// Append a batch, if the replica still leads in this epoch; [`Coordinators::appended`] wants the outcome.
    Append(OwnAppend, LeaderEpoch, ValidBatch),
    /// Send the markers of a committed decision to these partitions.
    Markers(Decision, Vec<TopicPartition>),
    /// Pass a message on to the leader of another partition.
    Send(TxnMessage),
    /// Pass an answer on.
    Answer(Answer<H>),
    /// Tell the operator.
    Event(Box<dyn fmt::Display + Send>),
    /// Tell the operator that a record of the log was not applied.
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

/// The coordinators of one partition. Empty for all but internal topics.
pub struct Coordinators<H> {
    kinds: Vec<Box<dyn Kind<H>>>,
    /// Answers to requests that nobody here decides on, and records that are nobody's.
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
    /// Adds a coordinator.
    #[must_use]
    pub fn with<C: Coordinator>(mut self, coordinator: C, config: ShardConfig) -> Self {
        self.kinds.push(Box::new(Hosted::<C, H>::new(CoordinatorShard::new(coordinator, config))));
        self
    }

    /// Whether no coordinator lives here.
    pub const fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// As [`Coordinator::follow_retention`], for each.
    pub fn follow_retention(&mut self, config: impl Fn() -> CoordinatorConfig) {
        self.kinds.iter_mut().for_each(|kind| kind.follow_retention(&config()));
    }

    /// The coordinator of one kind.
    pub fn get<C: Coordinator>(&self) -> Option<&CoordinatorShard<C>> {
        let mut hosted = self.kinds.iter().filter_map(|kind| kind.as_any().downcast_ref::<Hosted<C, H>>());
        hosted.next().map(|hosted| &hosted.shard)
    }

    /// Asks the coordinator of one kind. `then` gets the answer by way of [`Asked::Answer`], exactly once.
    pub fn request<C: Coordinator>(
        &mut self,
        now: Now,
        request: C::Request,
        then: impl FnOnce(&mut H, C::Reply) + Send + 'static,
    ) {
        self.ask::<C>(now, request, Box::new(|reply| Asked::Answer(Box::new(|host| then(host, reply)))));
    }

    /// Answers a request with an error, as its coordinator would.
    pub fn refuse<C: Coordinator>(
        &mut self,
        request: C::Request,
        error: ErrorCode,
        then: impl FnOnce(&mut H, C::Reply) + Send + 'static,
    ) {
        let refusal = C::refuse(request, error);
        self.own.push_back(Asked::Answer(Box::new(|host| then(host, refusal))));
    }

    /// Asks the transaction coordinator for the leader of a partition, who gets the answer by way of [`Asked::Send`].
    pub(crate) fn add_partition(&mut self, now: Now, message: AddPartition) {
        let (request, answer) = message.into_request();
        self.ask::<TransactionCoordinator>(now, request, Box::new(|reply| Asked::Send(answer(reply))));
    }

    fn ask<C: Coordinator>(&mut self, now: Now, request: C::Request, then: Asker<C, H>) {
        let mut kinds = self.kinds.iter_mut();
        match kinds.find_map(|kind| kind.as_any_mut().downcast_mut::<Hosted<C, H>>()) {
            Some(hosted) => hosted.request(now, request, then),
            None => self.own.push_back(then(C::refuse(request, ErrorCode::NotCoordinator))),
        }
    }

    /// The replica beside them has appended a marker, which ends at `end`.
    pub(crate) fn see_marker(&mut self, now: Now, end: Offset, marker: Marker, producer: Producer) {
        self.kinds.iter_mut().for_each(|kind| kind.see_marker(now, end, marker, producer));
    }

    /// The replica beside them has taken a step: in which epoch it leads now, if it does.
    pub fn see_leadership(&mut self, now: Now, leads_in: Option<LeaderEpoch>) {
        self.kinds.iter_mut().for_each(|kind| kind.see_leadership(now, leads_in));
    }

    /// What they ask for next, as the partition's high watermark is now. To be called until there is nothing.
    pub fn next(&mut self, now: Now, high_watermark: Offset) -> Option<Asked<H>> {
        if let Some(asked) = self.own.pop_front() {
            return Some(asked);
        }
        self.kinds.iter_mut().enumerate().find_map(|(at, kind)| kind.next(now, high_watermark, at))
    }

    /// Begins to read the log for all who wait for that. The cell hands it in by [`Coordinators::load`].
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

    /// A piece of the log, in order.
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

    /// The log was handed in up to its end.
    pub fn load_finished(&mut self, now: Now, reading: Reading, end: Offset) {
        self.kinds.iter_mut().for_each(|kind| kind.load_finished(now, reading, end));
    }

    /// The log cannot be read.
    pub fn load_failed(&mut self, now: Now, reading: Reading) {
        self.kinds.iter_mut().for_each(|kind| kind.load_failed(now, reading));
    }

    /// The outcome of an append that one of them asked for.
    pub fn appended(&mut self, now: Now, append: OwnAppend, result: Result<Produced, ProduceError>) {
        self.kinds[append.coordinator].appended(now, append, result);
    }

    /// A deadline has passed.
    pub fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp) {
        self.kinds.iter_mut().for_each(|kind| kind.handle_timeout(now, ageing_time));
    }

    /// Their next deadline.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.kinds.iter().filter_map(|kind| kind.next_timeout()).min()
    }

    /// How many wait for an answer.
    pub fn waiting(&self) -> usize {
        self.kinds.iter().map(|kind| kind.waiting()).sum()
    }

    /// Whether the state of each is what these records give: the whole log, read at this moment (O24).
    ///
    /// # Errors
    /// What differs.
    pub fn compare_with_log(&self, records: &[Logged]) -> Result<(), String> {
        self.kinds.iter().try_for_each(|kind| kind.compare_with_log(records))
    }

    /// As [`Coordinator::audit`], for each.
    ///
    /// # Errors
    /// The first finding.
    pub fn audit(&self) -> Result<(), String> {
        self.kinds.iter().try_for_each(|kind| kind.audit())
    }

    /// Panics if their states contradict themselves, or the replica beside them.
    pub fn assert_invariants(&self, replica_leads_in: Option<LeaderEpoch>) {
        for kind in &self.kinds {
            kind.assert_invariants();
            assert_eq!(kind.leads_in(), replica_leads_in, "a coordinator leads as long as its replica does");
        }
    }
}

/// What [`Coordinators`] needs of a coordinator, whatever it decides on.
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

/// Whoever asked.
type Asker<C, H> = Box<dyn FnOnce(<C as Coordinator>::Reply) -> Asked<H> + Send>;

/// A shard with its outbox, and those who wait for its answers.
struct Hosted<C: Coordinator, H> {
    shard: CoordinatorShard<C>,
    outbox: Outbox<Effect<C>>,
    queue: VecDeque<Effect<C>>,
    asking: SortedMap<Token, Asker<C, H>>,
    token_last: Token,
    high_watermark: Offset,
    /// The load that it asks for.
    wanted: Option<LoadId>,
    /// The reading that is under way for it.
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
                    let count = i64::try_from(records.len()).expect("a batch counts its records in 32 bits");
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

/// The type that a record's key begins with, in all internal topics.
fn record_type(logged: &Logged) -> Option<i16> {
    logged.record()?.key.first_chunk().map(|bytes| i16::from_be_bytes(*bytes))
}

/// Whether an entry is for this kind to judge. A marker is for all kinds, and so is a damaged record without a type.
fn is_own<C: Coordinator>(logged: &Logged) -> bool {
    record_type(logged).is_none_or(C::is_own)
}

/// Replays a record, unless it is another kind's.
///
/// # Errors
/// As [`Coordinator::replay`].
pub fn replay_own<C: Coordinator>(durable: &mut C::Durable, logged: &Logged) -> Result<(), ReplayError> {
    if is_own::<C>(logged) { C::replay(durable, logged.as_ref()) } else { Ok(()) }
}

/// A coordinator's records as one batch.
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

/// The records and markers of whole stored batches, and the offset behind the last whole one. A batch
/// that is cut off at the end of the piece is left for the next.
///
/// # Errors
/// A batch whose records cannot be read.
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

//! Runs all coordinators of one partition of an internal topic.
//!
//! As in Kafka, several coordinator types may store their records in one topic. Each type has its own
//! [`CoordinatorShard`], which loads, appends and fails independently. [`Coordinators`] hides the types from
//! `PartitionCell`, which owns the partition's replica and coordinators. `PartitionCell` reports changes of the
//! replica and its log, and carries out the effects that [`Coordinators::next_effect`] returns.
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

use super::transaction::{AddPartition, TransactionCoordinator, TransactionDecision, TxnMessage};
use super::{
    AppendId, Coordinator, CoordinatorConfig, CoordinatorLogEntry, CoordinatorRecord, CoordinatorShard,
    LoadId, ProducerIdAndEpoch, ReplayError, ShardConfig, ShardEffect, ShardInput,
};
use crate::batch::{self, BatchBuilder, BatchContent, BatchError, Codec, TransactionMarker, ValidBatch};
use crate::ids::{LeaderEpoch, Offset, Sequence, Token, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::replica::{ProduceError, ProduceResult};
use crate::sorted::SortedMap;
use crate::time::{Instant, Now, Timestamp};

/// A closure that delivers a coordinator's reply to the requester. The code that runs the partition (the broker
/// or a simulator) calls it with a context of its own type `H`.
pub type PendingReply<H> = Box<dyn FnOnce(&mut H) + Send>;

/// Identifies one read of a partition's entire log, which serves all coordinators that are waiting to load
/// their state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogLoadId(pub u64);

/// Identifies a log append that one of a partition's coordinators requested. The caller that performs the
/// append passes this value back with the result, so that the result reaches that coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoordinatorAppend {
    shard_index: usize,
    id: AppendId,
    record_count: i64,
}

/// An action that the coordinators of a partition request, such as an append or a reply. `PartitionCell`, which
/// owns the partition's replica and coordinators, carries it out or passes it on to the broker.
pub enum CoordinatorEffect<H> {
    /// Append the batch if the replica is still the leader in the given epoch, and report the result to
    /// [`Coordinators::handle_append_result`].
    Append(CoordinatorAppend, LeaderEpoch, ValidBatch),
    /// Send the transaction markers for a commit or abort decision to the given partitions. The decision is
    /// already committed in the coordinator's log.
    SendMarkers(TransactionDecision, Vec<TopicPartition>),
    /// Send a message of the transaction protocol, such as the reply to a request to add a partition, to the
    /// leader of another partition.
    Send(TxnMessage),
    /// Deliver a reply to its requester by calling the closure.
    Reply(PendingReply<H>),
    /// Log a coordinator's event for the operator.
    Event(Box<dyn fmt::Display + Send>),
    /// Log that a record of the internal topic could not be replayed.
    ReplayFailed(ReplayError),
}

impl<H> fmt::Debug for CoordinatorEffect<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(append, epoch, _) => f.debug_tuple("Append").field(append).field(epoch).finish(),
            Self::SendMarkers(decision, _) => decision.fmt(f),
            Self::Send(message) => message.fmt(f),
            Self::Reply(_) => f.write_str("PendingReply"),
            Self::Event(event) => write!(f, "Event({event})"),
            Self::ReplayFailed(error) => f.debug_tuple("ReplayFailed").field(error).finish(),
        }
    }
}

/// The coordinators hosted on one partition, such as the group coordinator of a `__consumer_offsets` partition.
/// The set is empty for an ordinary topic. `H` is the type of the context that reply callbacks receive.
pub struct Coordinators<H> {
    shards: Vec<Box<dyn ErasedShard<H>>>,
    /// The effects that no hosted coordinator produced and that the caller has not collected yet: replies to
    /// rejected requests, and errors for records of a type that no hosted coordinator owns.
    pending_effects: VecDeque<CoordinatorEffect<H>>,
    last_log_load: LogLoadId,
}

impl<H> Default for Coordinators<H> {
    fn default() -> Self {
        Self { shards: Vec::new(), pending_effects: VecDeque::new(), last_log_load: LogLoadId(0) }
    }
}

impl<H> fmt::Debug for Coordinators<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.shards).finish()
    }
}

impl<H: 'static> Coordinators<H> {
    /// Adds a coordinator to the partition, wrapped in its own [`CoordinatorShard`], the state machine that
    /// loads and appends its records.
    #[must_use]
    pub fn with<C: Coordinator>(mut self, coordinator: C, config: ShardConfig) -> Self {
        self.shards.push(Box::new(HostedShard::<C, H>::new(CoordinatorShard::new(coordinator, config))));
        self
    }

    /// Returns whether the partition hosts no coordinator.
    pub const fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Updates the retention periods, such as that of committed offsets, of each coordinator on this partition.
    /// `config` is not called if the partition hosts no coordinator.
    pub fn update_retention(&mut self, config: impl Fn() -> CoordinatorConfig) {
        self.shards.iter_mut().for_each(|shard| shard.update_retention(&config()));
    }

    /// Returns the state machine that runs the coordinator of type `C` on this partition, or `None` if the
    /// partition does not host that type.
    pub fn get<C: Coordinator>(&self) -> Option<&CoordinatorShard<C>> {
        let mut hosted =
            self.shards.iter().filter_map(|shard| shard.as_any().downcast_ref::<HostedShard<C, H>>());
        hosted.next().map(|hosted| &hosted.shard)
    }

    /// Submits a request to the coordinator of type `C`. `on_reply` receives the reply exactly once, through a
    /// [`CoordinatorEffect::Reply`]. The reply is `NOT_COORDINATOR` if the partition does not host that type.
    pub fn request<C: Coordinator>(
        &mut self,
        now: Now,
        request: C::Request,
        on_reply: impl FnOnce(&mut H, C::Reply) + Send + 'static,
    ) {
        self.dispatch::<C>(
            now,
            request,
            Box::new(|reply| CoordinatorEffect::Reply(Box::new(|host| on_reply(host, reply)))),
        );
    }

    /// Rejects a request without passing it to the coordinator. `on_reply` receives the error reply that
    /// coordinator type `C` builds for `error`.
    pub fn reject<C: Coordinator>(
        &mut self,
        request: C::Request,
        error: ErrorCode,
        on_reply: impl FnOnce(&mut H, C::Reply) + Send + 'static,
    ) {
        let rejection = C::reject(request, error);
        self.pending_effects.push_back(CoordinatorEffect::Reply(Box::new(|host| on_reply(host, rejection))));
    }

    /// Submits the request of a data partition's leader to add that partition to a transaction. The transaction
    /// coordinator's reply returns to that leader through a [`CoordinatorEffect::Send`].
    pub(crate) fn add_partition(&mut self, now: Now, message: AddPartition) {
        let (request, to_message) = message.into_request();
        self.dispatch::<TransactionCoordinator>(
            now,
            request,
            Box::new(|reply| CoordinatorEffect::Send(to_message(reply))),
        );
    }

    /// Passes a request to the coordinator of type `C`, or rejects it with `NOT_COORDINATOR` if the partition
    /// does not host that type.
    fn dispatch<C: Coordinator>(&mut self, now: Now, request: C::Request, on_reply: ReplyCallback<C, H>) {
        let mut shards = self.shards.iter_mut();
        match shards.find_map(|shard| shard.as_any_mut().downcast_mut::<HostedShard<C, H>>()) {
            Some(hosted) => hosted.request(now, request, on_reply),
            None => self.pending_effects.push_back(on_reply(C::reject(request, ErrorCode::NotCoordinator))),
        }
    }

    /// Notifies all coordinators that the local replica has appended a transaction marker. `end` is the offset
    /// after the marker.
    pub(crate) fn observe_marker(
        &mut self,
        now: Now,
        end: Offset,
        marker: TransactionMarker,
        producer: ProducerIdAndEpoch,
    ) {
        self.shards.iter_mut().for_each(|shard| shard.observe_marker(now, end, marker, producer));
    }

    /// Notifies all coordinators of the epoch in which the local replica is the leader, or `None` if it is not
    /// the leader. Call this after each input that the replica handles, so that the coordinators lead exactly
    /// as long as the replica does.
    pub fn observe_leadership(&mut self, now: Now, leader_epoch: Option<LeaderEpoch>) {
        self.shards.iter_mut().for_each(|shard| shard.observe_leadership(now, leader_epoch));
    }

    /// Passes the partition's current high watermark to the coordinators, and returns their next effect. The
    /// caller must repeat the call until it returns `None`.
    pub fn next_effect(&mut self, now: Now, high_watermark: Offset) -> Option<CoordinatorEffect<H>> {
        if let Some(effect) = self.pending_effects.pop_front() {
            return Some(effect);
        }
        self.shards
            .iter_mut()
            .enumerate()
            .find_map(|(index, shard)| shard.next_effect(now, high_watermark, index))
    }

    /// Starts one read of the log for all coordinators that are waiting to load their state, and returns its
    /// id; `None` if no coordinator is waiting. The caller then reads the log and passes its entries to
    /// [`Coordinators::load`].
    pub fn start_load(&mut self) -> Option<LogLoadId> {
        let log_load = LogLoadId(self.last_log_load.0 + 1);
        let mut is_requested = false;
        for shard in &mut self.shards {
            is_requested |= shard.start_load(log_load);
        }
        is_requested.then(|| {
            self.last_log_load = log_load;
            log_load
        })
    }

    /// Replays the next entries of the log, in log order, into the coordinators that are loading their state
    /// from the read `log_load`. Records of a type that no coordinator owns are reported as replay failures.
    pub fn load(&mut self, now: Now, log_load: LogLoadId, records: Vec<CoordinatorLogEntry>) {
        let shards = &self.shards;
        for record in &records {
            if let Some(type_code) = record_type(record)
                && !shards.iter().any(|shard| shard.owns_record_type(type_code))
            {
                self.pending_effects
                    .push_back(CoordinatorEffect::ReplayFailed(ReplayError::UnknownType(type_code)));
            }
        }
        for shard in &mut self.shards {
            shard.load(now, log_load, &records);
        }
    }

    /// Notifies the coordinators that are loading from the read `log_load` that it has delivered all entries up
    /// to the log end offset `end`, so that they can start to serve requests.
    pub fn load_finished(&mut self, now: Now, log_load: LogLoadId, end: Offset) {
        self.shards.iter_mut().for_each(|shard| shard.load_finished(now, log_load, end));
    }

    /// Notifies the coordinators that are loading from the read `log_load` that the log could not be read. They
    /// retry after a backoff.
    pub fn load_failed(&mut self, now: Now, log_load: LogLoadId) {
        self.shards.iter_mut().for_each(|shard| shard.load_failed(now, log_load));
    }

    /// Passes the result of an append to the coordinator that requested it.
    pub fn handle_append_result(
        &mut self,
        now: Now,
        append: CoordinatorAppend,
        result: Result<ProduceResult, ProduceError>,
    ) {
        self.shards[append.shard_index].handle_append_result(now, append, result);
    }

    /// Processes the expired deadlines of all coordinators: fires timers, fails replies whose commit timed out,
    /// and retries failed loads. Timers that delete old data use `ageing_time`, a wall-clock time that is
    /// protected against clock jumps (see [`crate::ageing`]).
    pub fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp) {
        self.shards.iter_mut().for_each(|shard| shard.handle_timeout(now, ageing_time));
    }

    /// Returns the earliest deadline of any hosted coordinator.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.shards.iter().filter_map(|shard| shard.next_timeout()).min()
    }

    /// Returns the number of requests that are waiting for a reply from any hosted coordinator.
    pub fn pending_request_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.pending_request_count()).sum()
    }

    /// Checks that each coordinator's durable state equals the result of replaying `records`, which must be the
    /// entire current log (simulator invariant O24). Skips a coordinator that has not loaded the log, has an
    /// append in flight, or has a transaction marker left to replay.
    ///
    /// # Errors
    /// Describes the two differing states, or the record that could not be replayed.
    pub fn compare_with_log(&self, records: &[CoordinatorLogEntry]) -> Result<(), String> {
        self.shards.iter().try_for_each(|shard| shard.compare_with_log(records))
    }

    /// Checks, for the simulators, that each coordinator's in-memory state matches the state that a reload of
    /// the log would produce, and that no timer is missing ([`Coordinator::audit`]).
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn audit(&self) -> Result<(), String> {
        self.shards.iter().try_for_each(|shard| shard.audit())
    }

    /// Panics if a coordinator's state is inconsistent, or if its leader epoch differs from the local
    /// replica's.
    pub fn assert_invariants(&self, replica_leader_epoch: Option<LeaderEpoch>) {
        for shard in &self.shards {
            shard.assert_invariants();
            assert_eq!(
                shard.leader_epoch(),
                replica_leader_epoch,
                "a coordinator's leadership must match its replica's"
            );
        }
    }
}

/// The type-erased interface of one running coordinator ([`HostedShard`]), which lets [`Coordinators`] store
/// coordinators of different types in one list.
trait ErasedShard<H>: fmt::Debug + Send {
    fn as_any(&self) -> &dyn Any;
    fn as_any_mut(&mut self) -> &mut dyn Any;
    fn owns_record_type(&self, record_type: i16) -> bool;
    fn update_retention(&mut self, config: &CoordinatorConfig);
    fn observe_leadership(&mut self, now: Now, leader_epoch: Option<LeaderEpoch>);
    fn observe_marker(
        &mut self,
        now: Now,
        end: Offset,
        marker: TransactionMarker,
        producer: ProducerIdAndEpoch,
    );
    fn next_effect(
        &mut self,
        now: Now,
        high_watermark: Offset,
        shard_index: usize,
    ) -> Option<CoordinatorEffect<H>>;
    fn start_load(&mut self, log_load: LogLoadId) -> bool;
    fn load(&mut self, now: Now, log_load: LogLoadId, records: &[CoordinatorLogEntry]);
    fn load_finished(&mut self, now: Now, log_load: LogLoadId, end: Offset);
    fn load_failed(&mut self, now: Now, log_load: LogLoadId);
    fn handle_append_result(
        &mut self,
        now: Now,
        append: CoordinatorAppend,
        result: Result<ProduceResult, ProduceError>,
    );
    fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp);
    fn next_timeout(&self) -> Option<Instant>;
    fn pending_request_count(&self) -> usize;
    fn leader_epoch(&self) -> Option<LeaderEpoch>;
    fn compare_with_log(&self, records: &[CoordinatorLogEntry]) -> Result<(), String>;
    fn audit(&self) -> Result<(), String>;
    fn assert_invariants(&self);
}

/// The requester's callback, which converts a coordinator's reply into the effect that delivers the reply.
type ReplyCallback<C, H> = Box<dyn FnOnce(<C as Coordinator>::Reply) -> CoordinatorEffect<H> + Send>;

/// The state machine that runs one coordinator on a partition ([`CoordinatorShard`]), together with its
/// undelivered effects and the callbacks of its pending requests.
struct HostedShard<C: Coordinator, H> {
    shard: CoordinatorShard<C>,
    outbox: Outbox<ShardEffect<C>>,
    queue: VecDeque<ShardEffect<C>>,
    reply_callbacks: SortedMap<Token, ReplyCallback<C, H>>,
    last_token: Token,
    high_watermark: Offset,
    /// The id of the log load that this coordinator has requested, until the read of the log starts.
    requested_load: Option<LoadId>,
    /// The read of the log from which this coordinator is loading its state: the id that all coordinators of
    /// the partition share, and this coordinator's own id for the load.
    active_load: Option<(LogLoadId, LoadId)>,
}

impl<C: Coordinator, H> fmt::Debug for HostedShard<C, H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shard.fmt(f)
    }
}

impl<C: Coordinator, H> HostedShard<C, H> {
    fn new(shard: CoordinatorShard<C>) -> Self {
        Self {
            shard,
            outbox: Outbox::new(),
            queue: VecDeque::new(),
            reply_callbacks: SortedMap::new(),
            last_token: Token(0),
            high_watermark: Offset::ZERO,
            requested_load: None,
            active_load: None,
        }
    }

    fn handle_input(&mut self, now: Now, input: ShardInput<C>) {
        self.shard.handle(now, input, &mut self.outbox);
    }

    fn request(&mut self, now: Now, request: C::Request, on_reply: ReplyCallback<C, H>) {
        self.last_token.0 += 1;
        let token = self.last_token;
        self.reply_callbacks.insert(token, on_reply);
        self.handle_input(now, ShardInput::Request { token, request });
    }

    /// Translates `log_load`, the id of a log read that the partition's coordinators share, to this
    /// coordinator's own id for the load. Returns `None` if this coordinator is not loading from that read.
    fn shard_load_id(&self, log_load: LogLoadId) -> Option<LoadId> {
        self.active_load.filter(|(active, _)| *active == log_load).map(|(_, load)| load)
    }
}

impl<C: Coordinator, H: 'static> ErasedShard<H> for HostedShard<C, H> {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }

    fn owns_record_type(&self, record_type: i16) -> bool {
        C::owns_record_type(record_type)
    }

    fn update_retention(&mut self, config: &CoordinatorConfig) {
        self.shard.update_retention(config);
    }

    fn observe_leadership(&mut self, now: Now, leader_epoch: Option<LeaderEpoch>) {
        self.handle_input(now, ShardInput::Leadership(leader_epoch));
    }

    fn observe_marker(
        &mut self,
        now: Now,
        end: Offset,
        marker: TransactionMarker,
        producer: ProducerIdAndEpoch,
    ) {
        self.handle_input(now, ShardInput::Marker { end, marker, producer });
    }

    fn next_effect(
        &mut self,
        now: Now,
        high_watermark: Offset,
        shard_index: usize,
    ) -> Option<CoordinatorEffect<H>> {
        if self.high_watermark != high_watermark {
            self.high_watermark = high_watermark;
            self.handle_input(now, ShardInput::HighWatermark(high_watermark));
        }
        loop {
            self.queue.extend(self.outbox.drain());
            match self.queue.pop_front()? {
                ShardEffect::Load { load } => self.requested_load = Some(load),
                ShardEffect::Append { id, epoch, records } => {
                    let count = i64::try_from(records.len()).expect("a batch's record count fits in 32 bits");
                    let append = CoordinatorAppend { shard_index, id, record_count: count };
                    let builder = BatchBuilder::new(Codec::None);
                    let batch =
                        build_batch(builder, &records, self.shard.transactional_producer(id), now.wall);
                    return Some(CoordinatorEffect::Append(append, epoch, batch));
                }
                ShardEffect::SendMarkers(decision, partitions) => {
                    return Some(CoordinatorEffect::SendMarkers(decision, partitions));
                }
                ShardEffect::Reply { token, reply } => {
                    if let Some(on_reply) = self.reply_callbacks.remove(&token) {
                        return Some(on_reply(reply));
                    }
                }
                ShardEffect::Event(event) => return Some(CoordinatorEffect::Event(Box::new(event))),
                ShardEffect::ReplayFailed(error) => return Some(CoordinatorEffect::ReplayFailed(error)),
            }
        }
    }

    fn start_load(&mut self, log_load: LogLoadId) -> bool {
        let Some(load) = self.requested_load.take() else { return false };
        self.active_load = Some((log_load, load));
        true
    }

    fn load(&mut self, now: Now, log_load: LogLoadId, records: &[CoordinatorLogEntry]) {
        let Some(load) = self.shard_load_id(log_load) else { return };
        let owned_records = records.iter().filter(|record| belongs_to::<C>(record)).cloned().collect();
        self.handle_input(now, ShardInput::Load { load, records: owned_records });
    }

    fn load_finished(&mut self, now: Now, log_load: LogLoadId, end: Offset) {
        let Some(load) = self.shard_load_id(log_load) else { return };
        self.active_load = None;
        self.handle_input(now, ShardInput::LoadFinished { load, end });
    }

    fn load_failed(&mut self, now: Now, log_load: LogLoadId) {
        let Some(load) = self.shard_load_id(log_load) else { return };
        self.active_load = None;
        self.handle_input(now, ShardInput::LoadFailed { load });
    }

    fn handle_append_result(
        &mut self,
        now: Now,
        append: CoordinatorAppend,
        result: Result<ProduceResult, ProduceError>,
    ) {
        let id = append.id;
        let input = match result {
            Ok(produced) => ShardInput::Appended { id, end: produced.base_offset.plus(append.record_count) },
            Err(error) => ShardInput::AppendFailed { id, error: error.code },
        };
        self.handle_input(now, input);
    }

    fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp) {
        self.shard.handle_timeout_with_ageing(now, ageing_time, &mut self.outbox);
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.shard.next_timeout()
    }

    fn pending_request_count(&self) -> usize {
        self.reply_callbacks.len()
    }

    fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.shard.leader_epoch()
    }

    fn compare_with_log(&self, records: &[CoordinatorLogEntry]) -> Result<(), String> {
        let Some(current) = self.shard.durable().filter(|_| self.shard.is_settled()) else { return Ok(()) };
        let mut replayed = C::Durable::default();
        for record in records {
            replay_if_owned::<C>(&mut replayed, record).map_err(|error| format!("{error:?}"))?;
        }
        if *current == replayed {
            return Ok(());
        }
        Err(format!("the coordinator holds {current:?}, its log gives {replayed:?}"))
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
fn record_type(entry: &CoordinatorLogEntry) -> Option<i16> {
    entry.record()?.key.first_chunk().map(|bytes| i16::from_be_bytes(*bytes))
}

/// Returns whether coordinator type `C` should replay the log entry, that is, whether it owns the record's
/// type. Transaction markers, and malformed records without a type, go to all coordinator types.
fn belongs_to<C: Coordinator>(entry: &CoordinatorLogEntry) -> bool {
    record_type(entry).is_none_or(C::owns_record_type)
}

/// Replays a log entry into `durable`, unless the entry belongs to another coordinator type.
///
/// # Errors
/// Returns the error of [`Coordinator::replay`].
pub fn replay_if_owned<C: Coordinator>(
    durable: &mut C::Durable,
    entry: &CoordinatorLogEntry,
) -> Result<(), ReplayError> {
    if belongs_to::<C>(entry) { C::replay(durable, entry.as_ref()) } else { Ok(()) }
}

/// Encodes a coordinator's records as one uncompressed batch, which is transactional if `producer` is given.
fn build_batch(
    mut builder: BatchBuilder,
    records: &[CoordinatorRecord],
    producer: Option<ProducerIdAndEpoch>,
    now: Timestamp,
) -> ValidBatch {
    if let Some(ProducerIdAndEpoch { id, epoch }) = producer {
        builder = builder.idempotent(id, epoch, Sequence(-1)).transactional();
    }
    for record in records {
        builder.push(now, Some(&record.key), record.value.as_deref(), &[]);
    }
    builder.build()
}

/// Decodes the records and transaction markers of all complete batches in `batches`, skipping records without a
/// key and other control batches. Also returns the offset after the last complete batch, or `from` if there is
/// none. A partial batch at the end is left for the next read.
///
/// # Errors
/// Fails if the records of a batch cannot be decoded.
pub fn decode_log_entries(
    batches: &Bytes,
    from: Offset,
) -> Result<(Vec<CoordinatorLogEntry>, Offset), BatchError> {
    let mut entries = Vec::new();
    let mut next = from;
    for (header, batch) in batch::complete_batches(batches.clone()) {
        let producer = ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch };
        match BatchContent::from_batch(&header, &batch) {
            BatchContent::Records => {
                let producer = header.attributes.is_transactional().then_some(producer);
                for record in batch::records(&batch)? {
                    let batch::Record { key, value, .. } = record?;
                    entries.extend(
                        key.map(|key| {
                            CoordinatorLogEntry::Record(CoordinatorRecord { key, value }, producer)
                        }),
                    );
                }
            }
            BatchContent::Marker(marker, _) => entries.push(CoordinatorLogEntry::Marker(marker, producer)),
            BatchContent::OtherControl => {}
        }
        next = header.next_offset();
    }
    Ok((entries, next))
}

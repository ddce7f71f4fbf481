//! The cell of a client's Fetch request, from its start to its reply.
//!
//! ```text
//!  FetchScope::start ──▶ advance ──▶ read changed partitions ──▶ enough data, error or deadline ──▶ reply
//!                           ▲                 └─▶ too little data: watch the partitions              ▲
//!                           └── watch fires ◀──────────────────────┴──────────▶ expire ──────────────┘
//! ```
//!
//! The host provides a [`FetchHost`], which accesses the partitions, each under its own lock. The host acts on
//! a [`FetchStepOutput`] only after releasing the fetch's lock, because a watch may fire while it is being
//! registered. Record data never passes through this module.
//!
//! A read of records that exist only in the object store may be pending ([`RecordSource`]). The fetch then
//! replies with the data of its other partitions. If they have none, it waits for the store until
//! [`FetchParams::store_deadline`], regardless of `max.wait.ms`, as Kafka does. This prevents a client with a
//! short wait from polling in a busy loop.

mod session;

pub use session::{FetchScope, FetchSessionCell, SessionLock};

use crate::fetch::{
    FetchBudget, FetchPartition, FetchSlot, FetchWait, PartitionFetchResult, ReadLimit, WatchNumber,
};
use crate::ids::{BrokerId, Offset};
use crate::planted;
use crate::replica::{ConsumerFetchParams, FetchBounds, Isolation};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use highwater_protocol::ErrorCode;

/// The interface through which one client fetch reads the broker's partitions.
pub trait FetchHost {
    /// A handle to a partition on this broker.
    type Partition;
    /// The location of the batches to send.
    type Records;

    /// Returns the current time, which can advance while partitions are read.
    fn now(&self) -> Instant;

    /// Looks up a partition that the client requested. The error becomes that partition's error in the reply.
    fn find(&self, requested: &FetchPartition) -> Result<Self::Partition, ErrorCode>;

    /// May change the order of `reads`, in which the first partitions get most of the response's capacity.
    fn order_reads(&self, _reads: &mut [(FetchSlot, FetchPartition)]) {}

    /// Returns a replica that contains `offset` and is closer to the client, if there is one (KIP-392).
    fn preferred_replica(&self, partition: &Self::Partition, offset: Offset) -> Option<BrokerId>;

    /// Locates the batches of `partition` to send to the client, within the size `limit`. `from` holds the
    /// fetch offset, the isolation level and the leader epochs to validate.
    fn read(
        &mut self,
        partition: &Self::Partition,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Result<PartitionRead<Self::Records>, ErrorCode>;
}

/// The parameters of a Fetch request, other than its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchParams {
    /// The isolation level, which determines the records that the client may read.
    pub isolation: Isolation,
    /// Whether a follower may serve the fetch.
    pub allow_follower: bool,
    /// The number of bytes that must be available for the fetch to reply before its deadline.
    pub bytes_min: i32,
    /// The request's limit on the size of the reply, in bytes.
    pub request_bytes_max: i32,
    /// The broker's limit on the size of the reply (`fetch.max.bytes`).
    pub broker_bytes_max: usize,
    /// The time at which the fetch stops waiting for `bytes_min` bytes.
    pub deadline: Instant,
    /// The time at which the fetch stops waiting for the object store (`remote.fetch.max.wait.ms`).
    pub store_deadline: Instant,
}

/// Where the records of a partition read come from and, for the object store, whether they are available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordSource {
    /// The records are on the local disk.
    #[default]
    Disk,
    /// The records were read from the object store. They occupy memory that other readers wait for, so the
    /// fetch replies without waiting for more.
    Store,
    /// The read from the object store is still pending, so there are no records yet.
    StorePending,
    /// The read from the object store failed. The client receives KAFKA_STORAGE_ERROR after a delay, because it
    /// would otherwise retry in a busy loop.
    StoreFailed,
}

/// The event that fires a fetch's watch, its one-time wake-up on a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchCondition {
    /// Wake the fetch when the partition's readable end passes the given offset. The readable end is the high
    /// watermark, or the last stable offset for `read_committed`.
    Records(Offset),
    /// Wake the fetch when the read from the object store at the given offset completes. The read can complete
    /// before the wake-up is registered, so the caller must check afterwards that it is still pending.
    Store(Offset),
}

/// The result of reading one partition for a client's fetch. `R` locates the batches.
#[derive(Debug)]
pub struct PartitionRead<R> {
    /// The partition's offsets as visible to the client, such as the high watermark and the log start.
    pub bounds: FetchBounds,
    /// The location of the batches to send.
    pub records: R,
    /// The size of the batches to send, in bytes.
    pub bytes: usize,
    /// The bytes available within the size limit, including the part of a last batch that was omitted because
    /// it did not fit.
    pub bytes_available: usize,
    /// The replica from which the client should fetch instead (KIP-392).
    pub preferred_replica: Option<BrokerId>,
    /// Whether the records come from the local disk or the object store.
    pub source: RecordSource,
}

impl<R> PartitionRead<R> {
    /// Whether the client must receive this result at once, because it reports a diverging epoch or a preferred
    /// replica.
    const fn is_urgent(&self) -> bool {
        self.bounds.diverging.is_some() || self.preferred_replica.is_some()
    }
}

impl FetchBounds {
    /// Returns the offset beyond which new records wake a waiting fetch: the readable end of the partition. The
    /// end of the read is unsuitable, because a read stops before lost records, and a watch there would always
    /// fire at once.
    pub fn watch_offset(&self, isolation: Isolation) -> Offset {
        let readable_end = match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        };
        planted!(WatchBehindGap, self.end, readable_end)
    }
}

type ReadResult<R> = Result<PartitionRead<R>, ErrorCode>;

/// The reply to a client's fetch. `R` locates the batches.
#[derive(Debug)]
pub struct ClientFetchReply<R> {
    /// The fetch session's id, or 0 if the fetch has no session.
    pub session_id: i32,
    /// The result of each partition in the reply. An incremental fetch omits unchanged partitions.
    pub results: Vec<(FetchPartition, ReadResult<R>)>,
}

/// A watch (a one-time wake-up) that the broker must register on a partition for a fetch. The broker reports
/// the watch's handle and its firing to the fetch session, or to the fetch itself if there is no session.
#[derive(Debug)]
pub struct WatchRequest<P> {
    /// The partition to watch.
    pub partition: P,
    /// The event on the partition that wakes the fetch.
    pub condition: WatchCondition,
    /// Identifies this watch (a one-time wake-up on a partition). The pair holds the partition's slot among the
    /// fetch's partitions, and a number that distinguishes this watch from earlier watches of that slot.
    pub watch_key: (FetchSlot, WatchNumber),
}

/// The reply, watch changes and timer that result from one call of `FetchCell::advance` or `FetchCell::expire`.
/// The caller acts on them without holding any lock.
#[derive(Debug)]
#[must_use]
pub struct FetchStepOutput<P, R, W> {
    /// The handles of the watches (one-time wake-ups) that the caller must remove from their partitions.
    pub unwatch: Vec<W>,
    /// The reply to the client, or the error of the entire fetch. Set at most once per fetch.
    pub reply: Option<Result<ClientFetchReply<R>, ErrorCode>>,
    /// The watches (one-time wake-ups) that the caller must register on partitions. They can accompany a reply,
    /// because a session watches its partitions between fetches.
    pub watch: Vec<WatchRequest<P>>,
    /// An additional time at which the caller must call [`FetchCell::expire`]. Set when the fetch starts to
    /// wait for the object store.
    pub expire_at: Option<Instant>,
}

/// A partition that a fetch has read, with its slot among the fetch's partitions and the event that should wake
/// the fetch.
type WatchCandidate<P> = (FetchSlot, P, WatchCondition);

/// A client's fetch that has not replied yet. `R` locates the batches.
#[derive(Debug)]
pub struct FetchCell<S: SessionLock, R> {
    scope: FetchScope<S>,
    progress: FetchProgress<R>,
    is_finished: bool,
    /// Whether the timer for `FetchParams::store_deadline` has already been requested, which happens once per
    /// fetch.
    is_store_deadline_armed: bool,
}

impl<S: SessionLock, R: Default> FetchCell<S, R> {
    /// Creates a fetch that has not read any partition yet.
    pub fn new(scope: FetchScope<S>, params: FetchParams) -> Self {
        let (session_id, is_full) = match &scope {
            FetchScope::Sessionless(_) => (0, true),
            FetchScope::Session { id, is_full, .. } => (id.0, *is_full),
        };
        // Cap the minimum at the size limit, which no reply exceeds. A fetch with a limit of zero still waits
        // for one byte.
        let broker_bytes_max = i32::try_from(params.broker_bytes_max).unwrap_or(i32::MAX);
        let bytes_max = params.request_bytes_max.min(broker_bytes_max).max(1);
        let wait = FetchWait::new(params.bytes_min.min(bytes_max), params.deadline);
        let progress = FetchProgress {
            params,
            session_id,
            is_full,
            wait,
            outcomes: SortedMap::new(),
            waiting_for_store: SortedSet::new(),
            has_read: false,
        };
        Self { scope, progress, is_finished: false, is_store_deadline_armed: false }
    }

    /// Reads the partitions that have changed, and replies if the fetch is complete. Otherwise stores the
    /// handle `this_fetch`, which `handle_watch_fired` returns when a partition next has an update.
    pub fn advance<H: FetchHost<Records = R>>(
        &mut self,
        host: &mut H,
        this_fetch: S::Fetch,
    ) -> FetchStepOutput<H::Partition, R, S::Watch> {
        let mut watch = Vec::new();
        let mut replaced = Vec::new();
        let reply = if self.is_finished {
            None
        } else {
            self.read_updates(host, this_fetch, &mut watch, &mut replaced).transpose()
        };
        let mut output = self.finish_step(reply, watch);
        output.unwatch.append(&mut replaced);
        output
    }

    fn read_updates<H: FetchHost<Records = R>>(
        &mut self,
        host: &mut H,
        this_fetch: S::Fetch,
        watch: &mut Vec<WatchRequest<H::Partition>>,
        replaced: &mut Vec<S::Watch>,
    ) -> Result<Option<ClientFetchReply<R>>, ErrorCode> {
        let Self { scope, progress, .. } = self;
        let (mut dirty, count) = scope.with_current_cell(|cell| (cell.set.take_dirty(), cell.set.len()))?;
        let mut this_fetch = Some(this_fetch);
        loop {
            host.order_reads(&mut dirty);
            let mut candidates = progress.read(host, std::mem::take(&mut dirty), count);
            let is_due = progress.is_due(host.now());
            if is_due {
                // A session continues to watch idle partitions. Partitions with records need no watch, because
                // the next fetch reads them anyway.
                candidates.retain(|(slot, ..)| scope.session().is_some() && progress.is_idle(*slot));
            }
            let reply = scope.with_current_cell(|cell| {
                watch.reserve(candidates.len());
                for (slot, partition, condition) in candidates {
                    if let Some(number) = cell.arm(slot, condition, replaced) {
                        watch.push(WatchRequest { partition, condition, watch_key: (slot, number) });
                    }
                }
                if is_due {
                    return Some(progress.reply(cell));
                }
                // A watch that fired during the read had no waiting fetch to wake. Each watch fires once, so
                // this loop terminates.
                dirty = cell.set.take_dirty();
                cell.waiting_fetch = this_fetch.take_if(|_| dirty.is_empty());
                None
            })?;
            if dirty.is_empty() {
                return Ok(reply);
            }
        }
    }

    /// Replies with the data read so far, after the timer for `at` has fired. Returns no reply if the fetch has
    /// finished, or must wait for its other deadline (the regular one or the object store's).
    pub fn expire<P>(&mut self, at: Instant) -> FetchStepOutput<P, R, S::Watch> {
        let is_due = !self.is_finished && self.progress.is_due(at);
        let reply = is_due.then(|| self.scope.with_current_cell(|cell| self.progress.reply(cell)));
        self.finish_step(reply, Vec::new())
    }

    fn finish_step<P>(
        &mut self,
        reply: Option<Result<ClientFetchReply<R>, ErrorCode>>,
        watch: Vec<WatchRequest<P>>,
    ) -> FetchStepOutput<P, R, S::Watch> {
        let unwatch = if reply.is_some() { self.finish() } else { Vec::new() };
        let mut expire_at = None;
        if !self.is_finished && !self.progress.waiting_for_store.is_empty() && !self.is_store_deadline_armed {
            self.is_store_deadline_armed = true;
            expire_at = Some(self.progress.params.store_deadline);
        }
        FetchStepOutput { unwatch, reply, watch, expire_at }
    }

    /// Ends the fetch, because it has replied or the client no longer waits. Returns the watches (one-time
    /// wake-ups) that the caller must remove from their partitions.
    #[must_use]
    pub fn finish(&mut self) -> Vec<S::Watch> {
        self.is_finished = true;
        self.scope.finish()
    }

    /// Stores the handle of a watch (a one-time wake-up) that the caller has registered on a partition.
    /// `watch_key` comes from the `WatchRequest`. Returns the handle for removal if the watch has already fired
    /// or is no longer needed; see [`FetchSessionCell::register_watch`].
    #[must_use]
    pub fn register_watch(
        &mut self,
        watch_key: (FetchSlot, WatchNumber),
        watch: S::Watch,
    ) -> Option<S::Watch> {
        self.scope.with_cell(|cell| cell.register_watch(watch_key, watch))
    }

    /// Marks a partition as changed after its watch (a one-time wake-up) has fired. `watch_key` comes from the
    /// `WatchRequest`. Returns the waiting fetch, if any, which the caller must advance; see
    /// [`FetchSessionCell::handle_watch_fired`].
    pub fn handle_watch_fired(&mut self, watch_key: (FetchSlot, WatchNumber)) -> Option<S::Fetch> {
        self.scope.with_cell(|cell| cell.handle_watch_fired(watch_key))
    }
}

/// The partition results that a fetch has collected so far, and the state that decides when it replies.
#[derive(Debug)]
struct FetchProgress<R> {
    params: FetchParams,
    session_id: i32,
    is_full: bool,
    wait: FetchWait,
    outcomes: SortedMap<FetchSlot, (FetchPartition, ReadResult<R>)>,
    /// The slots of partitions whose read from the object store is pending or has failed.
    waiting_for_store: SortedSet<FetchSlot>,
    /// Whether the fetch has completed its first read. A partition that is unknown in a later read has just
    /// disappeared, which ends the wait.
    has_read: bool,
}

impl<R: Default> FetchProgress<R> {
    /// Reads the changed partitions in `dirty`, within the size budget that the other partitions' results
    /// leave. `count` is the fetch's total number of partitions. Returns the partitions that were found and
    /// read, each with the event that should wake the fetch.
    fn read<H: FetchHost<Records = R>>(
        &mut self,
        host: &mut H,
        dirty: Vec<(FetchSlot, FetchPartition)>,
        count: usize,
    ) -> Vec<WatchCandidate<H::Partition>> {
        let mut budget = FetchBudget::new(self.params.request_bytes_max, self.params.broker_bytes_max);
        for (slot, _) in &dirty {
            self.outcomes.remove(slot);
            self.waiting_for_store.remove(slot);
        }
        for (_, outcome) in self.outcomes.values() {
            budget.spend(outcome.as_ref().map_or(0, |read| read.bytes));
        }
        let (mut candidates, mut unknown) = (Vec::with_capacity(dirty.len()), 0);
        for (slot, requested) in dirty {
            let mut outcome = host.find(&requested).and_then(|partition| {
                let read = self.read_one(host, &partition, &requested, &mut budget)?;
                let condition = match read.source {
                    RecordSource::StorePending => WatchCondition::Store(requested.fetch_offset),
                    _ => WatchCondition::Records(
                        read.bounds.watch_offset(self.params.isolation).max(requested.fetch_offset),
                    ),
                };
                candidates.push((slot, partition, condition));
                Ok(read)
            });
            match &outcome {
                Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) if !self.has_read => {
                    unknown += 1;
                }
                Ok(read) if !read.is_urgent() => match read.source {
                    RecordSource::Store if read.bytes > 0 => self.wait.mark_urgent(),
                    RecordSource::Disk | RecordSource::Store => {}
                    RecordSource::StorePending => _ = self.waiting_for_store.insert(slot),
                    RecordSource::StoreFailed => {
                        self.waiting_for_store.insert(slot);
                        outcome = Err(ErrorCode::KafkaStorageError);
                    }
                },
                _ => self.wait.mark_urgent(),
            }
            // Count the omitted part of a batch too. Otherwise a consumer whose minimum equals its maximum
            // would never reach the minimum.
            self.wait.record_bytes(slot, outcome.as_ref().map_or(0, |read| read.bytes_available));
            self.outcomes.insert(slot, (requested, outcome));
        }
        // Unknown partitions end the wait only if all of the fetch's partitions are unknown.
        if unknown == count {
            self.wait.mark_urgent();
        }
        self.has_read = true;
        candidates
    }

    fn read_one<H: FetchHost<Records = R>>(
        &self,
        host: &mut H,
        partition: &H::Partition,
        requested: &FetchPartition,
        budget: &mut FetchBudget,
    ) -> ReadResult<R> {
        let from = ConsumerFetchParams {
            offset: requested.fetch_offset,
            current_leader_epoch: requested.current_leader_epoch,
            last_fetched_epoch: requested.last_fetched_epoch,
            isolation: self.params.isolation,
            allow_follower: self.params.allow_follower,
        };
        if let preferred_replica @ Some(_) = host.preferred_replica(partition, requested.fetch_offset) {
            let empty_limit = ReadLimit { bytes_max: 0, at_least_one_batch: false };
            let bounds = host.read(partition, from, empty_limit)?.bounds;
            return Ok(PartitionRead {
                bounds,
                records: R::default(),
                bytes: 0,
                bytes_available: 0,
                preferred_replica,
                source: RecordSource::Disk,
            });
        }
        let read = host.read(partition, from, budget.limit(requested.partition_bytes_max))?;
        budget.spend(read.bytes);
        Ok(read)
    }

    /// Whether the fetch must reply now: it has enough bytes, its deadline has passed, or a result is urgent.
    /// Urgent results include partition errors, diverging epochs, preferred replicas and records from the
    /// object store.
    ///
    /// While a read from the object store is pending or has failed, the fetch replies by `store_deadline` at
    /// the latest. If it has neither bytes nor an urgent result, it waits until then even if its regular
    /// deadline has passed.
    fn is_due(&self, now: Instant) -> bool {
        if self.waiting_for_store.is_empty() {
            return self.wait.is_due(now);
        }
        let has_result = self.wait.bytes() > 0 || self.wait.has_urgent();
        now >= self.params.store_deadline || (has_result && self.wait.is_due(now))
    }

    /// Whether the partition in `slot` was read from the local disk and had neither records nor an urgent
    /// result.
    fn is_idle(&self, slot: FetchSlot) -> bool {
        let is_idle = |read: &PartitionRead<R>| {
            read.bytes == 0 && !read.is_urgent() && read.source == RecordSource::Disk
        };
        matches!(self.outcomes.get(&slot), Some((_, Ok(read))) if is_idle(read))
    }

    /// Builds the reply, and records in the session which offsets it reports for each partition.
    fn reply<S: SessionLock>(&mut self, cell: &mut FetchSessionCell<S>) -> ClientFetchReply<R> {
        cell.waiting_fetch = None;
        let mut results = Vec::with_capacity(self.outcomes.len());
        for (slot, (requested, outcome)) in std::mem::take(&mut self.outcomes) {
            let has_update = cell.set.record_result(slot, summarize_result(&requested, &outcome));
            if has_update || self.is_full {
                results.push((requested, outcome));
            }
        }
        #[cfg(sim)]
        cell.set.assert_invariants();
        ClientFetchReply { session_id: self.session_id, results }
    }
}

/// Summarises a partition's read result for the fetch session, which uses the summary to detect changes.
fn summarize_result<R>(requested: &FetchPartition, outcome: &ReadResult<R>) -> PartitionFetchResult {
    match outcome {
        Err(_) => PartitionFetchResult {
            bytes: 0,
            has_omitted_records: false,
            is_urgent: true,
            high_watermark: Offset(-1),
            log_start: Offset(-1),
        },
        Ok(read) => PartitionFetchResult {
            bytes: read.bytes,
            has_omitted_records: read.bytes == 0
                && (read.bounds.end > requested.fetch_offset || read.source != RecordSource::Disk),
            is_urgent: read.is_urgent(),
            high_watermark: read.bounds.high_watermark,
            log_start: read.bounds.log_start,
        },
    }
}

#[cfg(test)]
mod tests;

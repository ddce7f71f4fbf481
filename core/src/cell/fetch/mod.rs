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

pub use session::{FetchHome, FetchSessionCell, SessionLock};

use crate::error_code::ErrorCode;
use crate::fetch::{Answer, Budget, FetchPartition, FetchWait, ReadLimit, Slot, WatchNumber};
use crate::ids::{BrokerId, Offset};
use crate::planted;
use crate::replica::{FetchBounds, FetchFrom, Isolation};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;

/// The interface through which one client fetch reads the broker's partitions.
pub trait Readable {
    /// A handle to a partition on this broker.
    type Partition;
    /// The location of the batches to send.
    type Records;

    /// Returns the current time, which can advance while partitions are read.
    fn now(&self) -> Instant;

    /// Looks up a partition that the client requested.
    fn find(&self, wanted: &FetchPartition) -> Result<Self::Partition, ErrorCode>;

    /// Returns a replica that contains `offset` and is closer to the client, if there is one (KIP-392).
    fn preferred(&self, partition: &Self::Partition, offset: Offset) -> Option<BrokerId>;

    /// Plans a read of `partition` at `from`, within `limit`.
    fn read(
        &mut self,
        partition: &Self::Partition,
        from: FetchFrom,
        limit: ReadLimit,
    ) -> Result<PartitionRead<Self::Records>, ErrorCode>;
}

/// The parameters of a Fetch request, other than its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchWanted {
    /// The isolation level, which determines the records that the client may read.
    pub isolation: Isolation,
    /// Whether a follower may serve the fetch.
    pub from_follower: bool,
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
pub enum Origin {
    /// The records are on the local disk.
    #[default]
    Disk,
    /// The records were read from the object store. They occupy memory that other readers wait for, so the
    /// fetch replies without waiting for more.
    Store,
    /// The read from the object store is still pending, so there are no records yet.
    Later,
    /// The read from the object store failed. The client receives KAFKA_STORAGE_ERROR after a delay, because it
    /// would otherwise retry in a busy loop.
    StoreFails,
}

/// The event for which a fetch's watch on a partition waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The partition has readable records beyond this offset.
    Records(Offset),
    /// The object store has completed the read at this offset. It may already have completed, so the host must
    /// check that the read is still pending after it registers the watch.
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
    pub bytes_there: usize,
    /// The replica from which the client should fetch instead (KIP-392).
    pub preferred: Option<BrokerId>,
    /// Whether the records come from the local disk or the object store.
    pub origin: Origin,
}

impl<R> PartitionRead<R> {
    /// Whether the client must receive this result at once, because it reports a diverging epoch or a preferred
    /// replica.
    const fn is_urgent(&self) -> bool {
        self.bounds.diverging.is_some() || self.preferred.is_some()
    }
}

impl FetchBounds {
    /// Returns the offset beyond which new records wake a waiting fetch: the readable end of the partition. The
    /// end of the read is unsuitable, because a read stops before lost records, and a watch there would always
    /// fire at once.
    pub fn news_beyond(&self, isolation: Isolation) -> Offset {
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
pub struct FetchReply<R> {
    /// The fetch session's id, or 0 if the fetch has no session.
    pub session_id: i32,
    /// The result of each partition in the reply. An incremental fetch omits unchanged partitions.
    pub answers: Vec<(FetchPartition, ReadResult<R>)>,
}

/// A watch that the host must register on a partition. The host reports its handle and its firing to the fetch
/// session, or to the fetch itself if there is no session.
#[derive(Debug)]
pub struct ToWatch<P> {
    /// The partition to watch.
    pub partition: P,
    /// The event that fires the watch.
    pub awaited: Awaited,
    /// The partition's slot in the fetch set, and the number that distinguishes this watch from earlier watches
    /// of that slot.
    pub place: (Slot, WatchNumber),
}

/// The results of one step of a fetch, which the host acts on without holding any lock.
#[derive(Debug)]
#[must_use]
pub struct FetchStep<P, R, W> {
    /// The watches that the host must remove.
    pub unwatch: Vec<W>,
    /// The reply, or the error of the entire fetch. Set in at most one step of a fetch.
    pub reply: Option<Result<FetchReply<R>, ErrorCode>>,
    /// The watches that the host must register. They can accompany a reply, because a session watches its
    /// partitions between fetches.
    pub watch: Vec<ToWatch<P>>,
    /// An additional time at which the host must call [`FetchCell::expire`]. Set when the fetch starts to wait
    /// for the object store.
    pub expire_at: Option<Instant>,
}

/// A partition that was read, with its slot and the condition for a watch on it.
type Seen<P> = (Slot, P, Awaited);

/// A client's fetch that has not replied yet. `R` locates the batches.
#[derive(Debug)]
pub struct FetchCell<S: SessionLock, R> {
    home: FetchHome<S>,
    found: Found<R>,
    is_over: bool,
    /// Whether the cell has already asked the host to set a timer for the object store deadline.
    is_store_deadline_told: bool,
}

impl<S: SessionLock, R: Default> FetchCell<S, R> {
    /// Creates a fetch that has not read any partition yet.
    pub fn new(home: FetchHome<S>, wanted: FetchWanted) -> Self {
        let (session_id, is_full) = match &home {
            FetchHome::Own(_) => (0, true),
            FetchHome::Session { id, is_full, .. } => (id.0, *is_full),
        };
        // Cap the minimum at the size limit, which no reply exceeds. A fetch with a limit of zero still waits
        // for one byte.
        let most = i32::try_from(wanted.broker_bytes_max).unwrap_or(i32::MAX);
        let bytes_max = wanted.request_bytes_max.min(most).max(1);
        let wait = FetchWait::new(wanted.bytes_min.min(bytes_max), wanted.deadline);
        let found = Found {
            wanted,
            session_id,
            is_full,
            wait,
            outcomes: SortedMap::new(),
            at_store: SortedSet::new(),
            was_read: false,
        };
        Self { home, found, is_over: false, is_store_deadline_told: false }
    }

    /// Reads the partitions that have changed, and replies if the fetch is complete. Otherwise stores
    /// `this_fetch`, which is returned to the host when the next watch fires.
    pub fn advance<H: Readable<Records = R>>(
        &mut self,
        host: &mut H,
        me: S::Fetch,
    ) -> FetchStep<H::Partition, R, S::Watch> {
        let mut watch = Vec::new();
        let mut replaced = Vec::new();
        let reply =
            if self.is_over { None } else { self.read_news(host, me, &mut watch, &mut replaced).transpose() };
        let mut step = self.step(reply, watch);
        step.unwatch.append(&mut replaced);
        step
    }

    fn read_news<H: Readable<Records = R>>(
        &mut self,
        host: &mut H,
        me: S::Fetch,
        watch: &mut Vec<ToWatch<H::Partition>>,
        replaced: &mut Vec<S::Watch>,
    ) -> Result<Option<FetchReply<R>>, ErrorCode> {
        let Self { home, found, .. } = self;
        let (mut work, count) = home.with_current(|cell| (cell.set.take_dirty(), cell.set.len()))?;
        let mut me = Some(me);
        loop {
            let mut seen = found.read(host, std::mem::take(&mut work), count);
            let is_due = found.is_due(host.now());
            if is_due {
                // A session continues to watch idle partitions. Partitions with records need no watch, because
                // the next fetch reads them anyway.
                seen.retain(|(slot, ..)| home.session().is_some() && found.is_quiet(*slot));
            }
            let reply = home.with_current(|cell| {
                watch.reserve(seen.len());
                for (slot, partition, awaited) in seen {
                    if let Some(number) = cell.arm(slot, awaited, replaced) {
                        watch.push(ToWatch { partition, awaited, place: (slot, number) });
                    }
                }
                if is_due {
                    return Some(found.reply(cell));
                }
                // A watch that fired during the read had no waiting fetch to wake. Each watch fires once, so
                // this loop terminates.
                work = cell.set.take_dirty();
                cell.waiting = me.take_if(|_| work.is_empty());
                None
            })?;
            if work.is_empty() {
                return Ok(reply);
            }
        }
    }

    /// Handles the timer for `at`: replies with the data read so far, unless the fetch must wait for its other
    /// deadline (the regular one or the object store's).
    pub fn expire<P>(&mut self, at: Instant) -> FetchStep<P, R, S::Watch> {
        let is_due = !self.is_over && self.found.is_due(at);
        let reply = is_due.then(|| self.home.with_current(|cell| self.found.reply(cell)));
        self.step(reply, Vec::new())
    }

    fn step<P>(
        &mut self,
        reply: Option<Result<FetchReply<R>, ErrorCode>>,
        watch: Vec<ToWatch<P>>,
    ) -> FetchStep<P, R, S::Watch> {
        let unwatch = if reply.is_some() { self.end() } else { Vec::new() };
        let mut expire_at = None;
        if !self.is_over && !self.found.at_store.is_empty() && !self.is_store_deadline_told {
            self.is_store_deadline_told = true;
            expire_at = Some(self.found.wanted.store_deadline);
        }
        FetchStep { unwatch, reply, watch, expire_at }
    }

    /// Ends the fetch, because it has replied or the client no longer waits. Returns the watches that the host
    /// must remove.
    #[must_use]
    pub fn end(&mut self) -> Vec<S::Watch> {
        self.is_over = true;
        self.home.leave()
    }

    /// Stores the handle of a registered watch; see [`FetchSessionCell::register_watch`].
    #[must_use]
    pub fn watched(&mut self, place: (Slot, WatchNumber), watch: S::Watch) -> Option<S::Watch> {
        self.home.with(|cell| cell.watched(place, watch))
    }

    /// Handles a fired watch, and returns the fetch to advance; see [`FetchSessionCell::handle_watch_fired`].
    pub fn fired(&mut self, place: (Slot, WatchNumber)) -> Option<S::Fetch> {
        self.home.with(|cell| cell.fired(place))
    }
}

/// The partition results that a fetch has collected so far, and the state that decides when it replies.
#[derive(Debug)]
struct Found<R> {
    wanted: FetchWanted,
    session_id: i32,
    is_full: bool,
    wait: FetchWait,
    outcomes: SortedMap<Slot, (FetchPartition, ReadResult<R>)>,
    /// The slots of partitions whose read from the object store is pending or has failed.
    at_store: SortedSet<Slot>,
    /// Whether the fetch has completed its first read. A partition that is unknown in a later read has just
    /// disappeared, which ends the wait.
    was_read: bool,
}

impl<R: Default> Found<R> {
    /// Reads the partitions in `dirty`, within the size budget that the other partitions' results leave.
    /// `count` is the fetch's total number of partitions. Returns the partitions that can be watched.
    fn read<H: Readable<Records = R>>(
        &mut self,
        host: &mut H,
        work: Vec<(Slot, FetchPartition)>,
        count: usize,
    ) -> Vec<Seen<H::Partition>> {
        let mut budget = Budget::new(self.wanted.request_bytes_max, self.wanted.broker_bytes_max);
        for (slot, _) in &work {
            self.outcomes.remove(slot);
            self.at_store.remove(slot);
        }
        for (_, outcome) in self.outcomes.values() {
            budget.spend(outcome.as_ref().map_or(0, |read| read.bytes));
        }
        let (mut seen, mut unknown) = (Vec::with_capacity(work.len()), 0);
        for (slot, wanted) in work {
            let mut outcome = host.find(&wanted).and_then(|partition| {
                let read = self.read_one(host, &partition, &wanted, &mut budget)?;
                let awaited = match read.origin {
                    Origin::Later => Awaited::Store(wanted.fetch_offset),
                    _ => Awaited::Records(
                        read.bounds.news_beyond(self.wanted.isolation).max(wanted.fetch_offset),
                    ),
                };
                seen.push((slot, partition, awaited));
                Ok(read)
            });
            match &outcome {
                Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) if !self.was_read => {
                    unknown += 1;
                }
                Ok(read) if !read.is_urgent() => match read.origin {
                    Origin::Store if read.bytes > 0 => self.wait.hurry(),
                    Origin::Disk | Origin::Store => {}
                    Origin::Later => _ = self.at_store.insert(slot),
                    Origin::StoreFails => {
                        self.at_store.insert(slot);
                        outcome = Err(ErrorCode::KafkaStorageError);
                    }
                },
                _ => self.wait.hurry(),
            }
            // Count the omitted part of a batch too. Otherwise a consumer whose minimum equals its maximum
            // would never reach the minimum.
            self.wait.read(slot, outcome.as_ref().map_or(0, |read| read.bytes_there));
            self.outcomes.insert(slot, (wanted, outcome));
        }
        // Unknown partitions end the wait only if all of the fetch's partitions are unknown.
        if unknown == count {
            self.wait.hurry();
        }
        self.was_read = true;
        seen
    }

    fn read_one<H: Readable<Records = R>>(
        &self,
        host: &mut H,
        partition: &H::Partition,
        wanted: &FetchPartition,
        budget: &mut Budget,
    ) -> ReadResult<R> {
        let from = FetchFrom {
            offset: wanted.fetch_offset,
            current_leader_epoch: wanted.current_leader_epoch,
            last_fetched_epoch: wanted.last_fetched_epoch,
            isolation: self.wanted.isolation,
            from_follower: self.wanted.from_follower,
        };
        if let preferred @ Some(_) = host.preferred(partition, wanted.fetch_offset) {
            let nothing = ReadLimit { bytes_max: 0, at_least_one_batch: false };
            let bounds = host.read(partition, from, nothing)?.bounds;
            return Ok(PartitionRead {
                bounds,
                records: R::default(),
                bytes: 0,
                bytes_there: 0,
                preferred,
                origin: Origin::Disk,
            });
        }
        let read = host.read(partition, from, budget.limit(wanted.partition_bytes_max))?;
        budget.spend(read.bytes);
        Ok(read)
    }

    /// Whether the fetch must reply now.
    fn is_due(&self, now: Instant) -> bool {
        if self.at_store.is_empty() {
            return self.wait.is_due(now);
        }
        let has_something = self.wait.bytes() > 0 || self.wait.is_hurried();
        now >= self.wanted.store_deadline || (has_something && self.wait.is_due(now))
    }

    /// Whether the partition in `slot` was read from the local disk and had neither records nor an urgent
    /// result.
    fn is_quiet(&self, slot: Slot) -> bool {
        let is_quiet =
            |read: &PartitionRead<R>| read.bytes == 0 && !read.is_urgent() && read.origin == Origin::Disk;
        matches!(self.outcomes.get(&slot), Some((_, Ok(read))) if is_quiet(read))
    }

    /// Builds the reply, and records in the session which offsets it reports for each partition.
    fn reply<S: SessionLock>(&mut self, cell: &mut FetchSessionCell<S>) -> FetchReply<R> {
        cell.waiting = None;
        let mut answers = Vec::with_capacity(self.outcomes.len());
        for (slot, (wanted, outcome)) in std::mem::take(&mut self.outcomes) {
            let has_news = cell.set.answer(slot, told_of(&wanted, &outcome));
            if has_news || self.is_full {
                answers.push((wanted, outcome));
            }
        }
        #[cfg(sim)]
        cell.set.assert_invariants();
        FetchReply { session_id: self.session_id, answers }
    }
}

/// Summarises a partition's read result for the fetch session, which uses the summary to detect changes.
fn told_of<R>(wanted: &FetchPartition, outcome: &ReadResult<R>) -> Answer {
    match outcome {
        Err(_) => Answer {
            bytes: 0,
            is_cut: false,
            is_urgent: true,
            high_watermark: Offset(-1),
            log_start: Offset(-1),
        },
        Ok(read) => Answer {
            bytes: read.bytes,
            is_cut: read.bytes == 0 && (read.bounds.end > wanted.fetch_offset || read.origin != Origin::Disk),
            is_urgent: read.is_urgent(),
            high_watermark: read.bounds.high_watermark,
            log_start: read.bounds.log_start,
        },
    }
}

#[cfg(test)]
mod tests;

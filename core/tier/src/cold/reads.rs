//! The state machine for cold reads. It tracks pending reads, assigns memory and store requests to them, and
//! handles failed requests.

use super::cache::{CacheKey, ColdReadCache, EvictionRank};
use super::get::{CachedContent, ColdGetRequest, ColdGetResponse, GetFailure, GetTarget};
use super::readers::{self, QueueTicket, ReaderScheduler};
use super::walk::{ReadOutcome, WalkCursor, WalkResult, walk};
use super::{
    ColdBatches, ColdFindResult, ColdLog, ColdReadDamage, ColdReadEffect, ColdReadError, ColdReadGoal,
    ColdReadRange, ColdReadStats, ColdSettings, ReaderId,
};
use crate::names::ObjectName;
use highwater_core::cell::{PartitionRead, RecordSource};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{ConsumerFetchParams, FetchBounds};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ObjectId;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

/// How long the result of a read is retained for its reader. An error is returned again for the same period, so
/// that clients do not overload the store.
const RESULT_RETENTION: Duration = Duration::from_secs(1);
/// A pending read that no reader has retried for this long is cancelled.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// The maximum number of reads that are pending or whose result is retained. Clients choose the offsets and
/// timestamps, so the number needs a bound. Further reads that miss the cache fail as unavailable.
const READS_MAX: usize = 50_000;
/// The number of consecutive corrupt or missing responses after which the requested data counts as damaged.
const ATTEMPTS_MAX: u32 = 4;
/// The delay before data that counts as damaged is requested again.
const DAMAGE_RETRY_AFTER: Duration = Duration::from_secs(10);
/// The failure history of stored data is dropped when no request for the data has failed for this long.
const DAMAGE_RETENTION: Duration = Duration::from_secs(600);
/// The minimum number of blocks to read ahead for a sequential reader. Serial requests are much slower than
/// parallel downloads.
const READ_AHEAD_BLOCKS: usize = 3;
/// Read-ahead for a sequential reader continues until it covers this many times the configured block size, and
/// at least `READ_AHEAD_BLOCKS` cache entries. It stops earlier at `READ_AHEAD_ENTRIES_MAX` entries.
const READ_AHEAD_FULL_BLOCKS: usize = 6;
const READ_AHEAD_ENTRIES_MAX: usize = 32;
/// The period over which unused download bandwidth accumulates and can be spent in a burst.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// The range of the exponential backoff with which the first queued request polls for memory. Polling is needed
/// because no event signals that a response has released its block.
const MEMORY_POLL_INTERVAL: std::ops::Range<Duration> = Duration::from_millis(1)..Duration::from_millis(100);
/// The interval between scans for expired reads and idle cache entries while any read is tracked.
const CLEANUP_INTERVAL_BUSY: Duration = Duration::from_millis(250);
/// The interval between scans for idle cache entries while no read is tracked.
const CLEANUP_INTERVAL_IDLE: Duration = Duration::from_secs(5);

type ReadKey = (TopicPartition, ColdReadGoal);

/// A read that is pending, or whose result is retained for its reader.
#[derive(Debug)]
struct TrackedRead {
    requested_at: Instant,
    state: ReadState,
}

/// The state of a read from the object store. A read looks up its batch or timestamp in the cache, descending
/// from the manifest to a block.
///
/// - A read starts as `Waiting` on a cache miss, or as `Completed` if its lookup fails at once.
/// - `Waiting` stays `Waiting` if the lookup needs another cache entry, and becomes `Completed` when the lookup
///   ends or the request fails with an error for the reader.
/// - A `Waiting` read is removed if it is abandoned or its request should be retried. A `Completed` read is
///   removed when its reader collects the data or the result expires.
#[derive(Debug)]
enum ReadState {
    /// The read waits for the cache entry with this key, whose request is queued or in flight.
    Waiting(CacheKey, Box<ReadProgress>),
    /// The read finished with this result at this instant.
    Completed(Result<ReadOutcome, ColdReadError>, Instant),
}

/// The state that a pending read needs to resume its lookup once the missing cache entry has been loaded.
#[derive(Debug)]
struct ReadProgress {
    /// The read's position in its reader's queue, which determines the order in which reads are served.
    ticket: QueueTicket,
    log: ColdLog,
    cursor: WalkCursor,
}

/// A cache entry that is not loaded yet, with the reads that wait for it, each identified by the offset or
/// timestamp that it searches for.
#[derive(Debug)]
struct PendingLoad {
    goals: SortedSet<ColdReadGoal>,
    /// The request's position in a reader's queue, or `None` once the request is in flight.
    ticket: Option<QueueTicket>,
}

/// The consecutive failed attempts to load one cache entry whose object was corrupt or missing.
#[derive(Debug)]
struct FailureHistory {
    id: ObjectId,
    attempts: u32,
    failed_at: Instant,
}

/// The state machine that serves all of a node's reads of records that exist only in the object store. It
/// caches the data and schedules GET requests, but performs no I/O. See the [module](super).
#[derive(Debug)]
pub struct ColdReads {
    settings: ColdSettings,
    cache: ColdReadCache,
    reads: SortedMap<ReadKey, TrackedRead>,
    pending_loads: SortedMap<CacheKey, PendingLoad>,
    readers: ReaderScheduler,
    failures: SortedMap<CacheKey, FailureHistory>,
    last_ticket_number: u64,
    /// The number of GET requests in flight.
    requests_in_flight: usize,
    /// The instant until which past requests have used up the download rate limit.
    throttled_until: Instant,
    /// When to retry the queued requests that wait for memory or for the rate limit.
    retry_at: Option<Instant>,
    memory_poll_interval: Duration,
    /// The instant since which the next queued request has been waiting for memory, if its reader holds no
    /// blocks.
    memory_stalled_since: Option<Instant>,
    last_cleanup_at: Instant,
    read_bytes: u64,
    damaged_objects: u64,
    /// The partitions in which reads have stopped waiting since the last call of `take_effects`.
    completed_partitions: SortedSet<TopicPartition>,
    effects: Vec<ColdReadEffect>,
}

/// Methods for readers.
impl ColdReads {
    /// Creates the state machine with an empty cache.
    pub fn new(settings: ColdSettings) -> Self {
        Self {
            settings,
            cache: ColdReadCache::default(),
            reads: SortedMap::new(),
            pending_loads: SortedMap::new(),
            readers: ReaderScheduler::default(),
            failures: SortedMap::new(),
            last_ticket_number: 0,
            requests_in_flight: 0,
            throttled_until: Instant::ZERO,
            retry_at: None,
            memory_poll_interval: MEMORY_POLL_INTERVAL.start,
            memory_stalled_since: None,
            last_cleanup_at: Instant::ZERO,
            read_bytes: 0,
            damaged_objects: 0,
            completed_partitions: SortedSet::new(),
            effects: Vec::new(),
        }
    }

    /// Serves one partition of a client's fetch from the object store, like [`ColdReads::read`]. `bounds` are
    /// the offset bounds that the replica returned for `from`.
    ///
    /// If the read is pending or the store is unavailable, the result has no records and its `source` gives the
    /// reason. Damaged or lost records return `CorruptMessage`.
    pub fn fetch(
        &mut self,
        now: Instant,
        reader: ReaderId,
        log: &ColdLog,
        (from, bounds): (ConsumerFetchParams, FetchBounds),
        limit: ReadLimit,
    ) -> Result<PartitionRead<ColdBatches>, ErrorCode> {
        let ConsumerFetchParams { offset, isolation, .. } = from;
        let range = ColdReadRange { offset, until: bounds.end, offsets_max: usize::MAX, isolation, limit };
        let (records, source) = match self.read_for(now, reader, log, &range) {
            Ok(batches) => (batches, RecordSource::Store),
            Err(ColdReadError::Pending(_)) => (ColdBatches::default(), RecordSource::StorePending),
            Err(ColdReadError::Unavailable) => (ColdBatches::default(), RecordSource::StoreFailed),
            Err(ColdReadError::Damaged { .. } | ColdReadError::Lost { .. }) => {
                return Err(ErrorCode::CorruptMessage);
            }
        };
        let bytes = records.bytes.len();
        // The response ends at the end of its block, but the log has more data, so report the full limit as
        // available.
        let bytes_available = if bytes > 0 { bytes.max(limit.bytes_max) } else { 0 };
        Ok(PartitionRead { bounds, records, bytes, bytes_available, preferred_replica: None, source })
    }

    /// Reads batches that exist only in the object store, for the broker itself rather than for a client. On a
    /// cache miss, returns [`ColdReadError::Pending`] and starts loading, even if the byte limit is too small
    /// for any batch.
    pub fn read(
        &mut self,
        now: Instant,
        log: &ColdLog,
        range: &ColdReadRange,
    ) -> Result<ColdBatches, ColdReadError> {
        self.read_for(now, ReaderId::Broker, log, range)
    }

    pub(super) fn read_for(
        &mut self,
        now: Instant,
        reader: ReaderId,
        log: &ColdLog,
        range: &ColdReadRange,
    ) -> Result<ColdBatches, ColdReadError> {
        let goal = ColdReadGoal::Offset(range.offset);
        let ReadOutcome::Batch(key, position) = self.poll_read(now, reader, log, goal)? else {
            unreachable!("a chunk ends with a batch, so every offset in it resolves to a batch")
        };
        let entry = self.cache.get(&key).expect("a block stays cached for its reader");
        let Some(CachedContent::Block(block)) = &entry.content else { unreachable!("a batch is in a block") };
        let (batches, is_consumed) = block.read(position, range, &entry.lease);
        if batches.bytes.is_empty() {
            self.cache.touch(now, key);
            return Ok(batches);
        }
        let is_sequential = is_consumed || entry.is_read_ahead;
        self.cache.record_read(now, key, is_consumed);
        self.remove_read((log.partition, goal));
        self.dispatch_requests(now);
        self.read_ahead(now, reader, log, key.end, is_sequential);
        Ok(batches)
    }

    /// Searches the part of a log that exists only in the object store for the single batch or timestamp that
    /// `goal` describes. On a cache miss, returns [`ColdReadError::Pending`] and starts loading.
    pub fn find(
        &mut self,
        now: Instant,
        log: &ColdLog,
        goal: ColdReadGoal,
    ) -> Result<ColdFindResult, ColdReadError> {
        let result = match self.poll_read(now, ReaderId::Broker, log, goal)? {
            ReadOutcome::Time(time) => ColdFindResult::Time(time),
            ReadOutcome::NoMatchBefore(offset) => ColdFindResult::NoMatchBefore(offset),
            ReadOutcome::Batch(key, position) => {
                self.cache.touch(now, key);
                let entry = self.cache.get(&key).expect("a block stays cached for its reader");
                let Some(CachedContent::Block(block)) = &entry.content else {
                    unreachable!("a batch is in a block")
                };
                ColdFindResult::Batch(block.batch(position, &entry.lease))
            }
        };
        self.remove_read((log.partition, goal));
        Ok(result)
    }

    /// Returns whether a read that returned [`ColdReadError::Pending`] is still waiting, in which case
    /// [`ColdReadEffect::ReadsCompleted`] will follow.
    pub fn is_waiting(&self, partition: TopicPartition, goal: ColdReadGoal) -> bool {
        self.reads.get(&(partition, goal)).is_some_and(|read| matches!(read.state, ReadState::Waiting(..)))
    }

    /// Returns the offset at which to resume if a read at `offset` has just failed on damaged or lost records,
    /// and `None` otherwise.
    pub fn next_readable_offset(&self, partition: TopicPartition, offset: Offset) -> Option<Offset> {
        match self.reads.get(&(partition, ColdReadGoal::Offset(offset)))?.state {
            ReadState::Completed(Err(ColdReadError::Damaged { next } | ColdReadError::Lost { next }), _) => {
                Some(next)
            }
            _ => None,
        }
    }

    /// Returns the outcome of the read for `goal` if it is cached or has completed. Otherwise starts the read,
    /// unless it is already waiting, and returns `Pending`. Returns `Unavailable` instead of starting more than
    /// `READS_MAX` reads.
    fn poll_read(
        &mut self,
        now: Instant,
        reader: ReaderId,
        log: &ColdLog,
        goal: ColdReadGoal,
    ) -> Result<ReadOutcome, ColdReadError> {
        let key = (log.partition, goal);
        self.readers.record_read_attempt(now, reader);
        if let Some(read) = self.reads.get_mut(&key) {
            read.requested_at = now;
            match &mut read.state {
                ReadState::Waiting(entry_key, progress) => {
                    // The objects that an older manifest pointer references may have been deleted.
                    progress.log.pointer = log.pointer;
                    progress.ticket.reader = reader;
                    let entry_key = *entry_key;
                    self.adopt_request(now, entry_key, reader);
                    self.dispatch_requests(now);
                    return Err(ColdReadError::Pending(goal));
                }
                ReadState::Completed(outcome, completed_at)
                    if outcome.is_ok() || now.since(*completed_at) < RESULT_RETENTION =>
                {
                    return *outcome;
                }
                ReadState::Completed(..) => self.remove_read(key),
            }
        }
        let mut cursor = WalkCursor::new(goal);
        let walk_result = self.walk(now, log, goal, &mut cursor);
        if let WalkResult::Done(Ok(outcome)) = walk_result {
            return Ok(outcome);
        }
        if self.reads.len() >= READS_MAX {
            return Err(ColdReadError::Unavailable);
        }
        if matches!(&walk_result, WalkResult::CacheMiss(entry_key, _) if self.cache.get(entry_key).is_none())
        {
            // The reader has moved away from the blocks that were loaded for it in this partition.
            self.cache.release(reader, |key, _| key.partition == log.partition);
        }
        self.last_ticket_number += 1;
        let ticket = QueueTicket { reader, number: self.last_ticket_number };
        let state = self.register_walk_result(
            now,
            goal,
            walk_result,
            Box::new(ReadProgress { ticket, log: *log, cursor }),
        );
        let outcome = match state {
            ReadState::Waiting(..) => Err(ColdReadError::Pending(goal)),
            ReadState::Completed(outcome, _) => outcome,
        };
        self.reads.insert(key, TrackedRead { requested_at: now, state });
        self.dispatch_requests(now);
        outcome
    }

    /// Moves the queued store request for `key` into the queue of `reader` if it is in another reader's queue
    /// and that queue is stalled, so that `reader` does not wait for an idle or slow reader.
    fn adopt_request(&mut self, now: Instant, key: CacheKey, reader: ReaderId) {
        let Some(load) = self.pending_loads.get_mut(&key) else { return };
        let Some(ticket) = load.ticket.filter(|ticket| ticket.reader != reader) else { return };
        if self.readers.eligible_head(now, ticket.reader, &self.cache, self.settings.memory_bytes).is_none() {
            let target = self.readers.dequeue(ticket, key).expect("a ticket refers to a queued request");
            let ticket = QueueTicket { reader, ..ticket };
            load.ticket = Some(ticket);
            self.readers.enqueue(ticket, key, target);
        }
    }

    /// Continues the cache lookup for `goal` from `cursor`, descending from the manifest to a block. Instead of
    /// a cache miss, returns `Damaged` for data that were found to be damaged within the last
    /// `DAMAGE_RETRY_AFTER`.
    fn walk(
        &mut self,
        now: Instant,
        log: &ColdLog,
        goal: ColdReadGoal,
        cursor: &mut WalkCursor,
    ) -> WalkResult {
        let walk_result = walk(&mut self.cache, now, log, goal, cursor, self.settings.block_bytes);
        if let WalkResult::CacheMiss(key, target) = &walk_result
            && let Some(history) = self.failures.get(key).filter(|history| history.id == target.id())
            && history.attempts >= ATTEMPTS_MAX
            && now.since(history.failed_at) < DAMAGE_RETRY_AFTER
        {
            return WalkResult::Done(Err(ColdReadError::Damaged { next: key.end }));
        }
        walk_result
    }

    /// Converts the result of a cache lookup into a read's state. Pins the block that the lookup found. After a
    /// cache miss, registers the read as waiting for the missing entry, and queues a request unless one is
    /// already queued or in flight.
    fn register_walk_result(
        &mut self,
        now: Instant,
        goal: ColdReadGoal,
        walk_result: WalkResult,
        progress: Box<ReadProgress>,
    ) -> ReadState {
        match walk_result {
            WalkResult::Done(outcome) => {
                if let Ok(ReadOutcome::Batch(key, _)) = outcome {
                    self.cache.get_mut(&key).expect("the walk has just used the block").pins += 1;
                }
                ReadState::Completed(outcome, now)
            }
            WalkResult::CacheMiss(key, target) => {
                let load = self.pending_loads.entry(key).or_insert_with(|| {
                    let is_in_flight = self.cache.get(&key).is_some();
                    let ticket = (!is_in_flight).then_some(progress.ticket);
                    if let Some(ticket) = ticket {
                        self.readers.enqueue(ticket, key, target);
                    }
                    PendingLoad { goals: SortedSet::new(), ticket }
                });
                load.goals.insert(goal);
                self.adopt_request(now, key, progress.ticket.reader);
                ReadState::Waiting(key, progress)
            }
        }
    }

    /// Removes a read and unpins its block. If the read was pending, its readers are woken.
    fn remove_read(&mut self, key: ReadKey) {
        let (partition, goal) = key;
        match self.reads.remove(&key).map(|read| read.state) {
            Some(ReadState::Completed(Ok(ReadOutcome::Batch(block, _)), _)) => {
                self.cache.get_mut(&block).expect("a pinned block stays cached").pins -= 1;
            }
            Some(ReadState::Waiting(entry_key, _)) => {
                self.completed_partitions.insert(partition);
                let Some(load) = self.pending_loads.get_mut(&entry_key) else { return };
                load.goals.remove(&goal);
                if load.goals.is_empty()
                    && let Some(PendingLoad { ticket: Some(ticket), .. }) =
                        self.pending_loads.remove(&entry_key)
                {
                    self.readers.dequeue(ticket, entry_key);
                }
            }
            Some(ReadState::Completed(..)) | None => {}
        }
    }
}

/// Requests to the store.
impl ColdReads {
    /// Sends queued requests as far as the limits allow. No request overtakes one that waits for memory, so
    /// small blocks cannot starve a large one.
    fn dispatch_requests(&mut self, now: Instant) {
        let limit = self.settings.memory_bytes;
        while self.requests_in_flight < self.settings.gets_max.max(1)
            && let Some((ticket, key, bytes)) = self.readers.select_next(now, &self.cache, limit)
        {
            if self.throttled_until > now {
                self.retry_at = Some(self.throttled_until);
                return;
            }
            if !self.cache.evict_to_fit(now, ticket.reader, bytes, limit, EvictionRank::Index) {
                let has_no_blocks = self.cache.bytes_charged_to(ticket.reader) == 0;
                self.memory_stalled_since = has_no_blocks.then(|| self.memory_stalled_since.unwrap_or(now));
                let poll_at = now + self.memory_poll_interval;
                self.retry_at = Some(self.retry_at.map_or(poll_at, |planned| planned.min(poll_at)));
                return;
            }
            let target = self.readers.dequeue(ticket, key).expect("a ticket refers to a queued request");
            self.pending_loads.get_mut(&key).expect("a queued request has a pending load").ticket = None;
            self.memory_poll_interval = MEMORY_POLL_INTERVAL.start;
            self.retry_at = None;
            self.memory_stalled_since = None;
            self.start_request(now, key, target, ticket.reader, false);
        }
        self.memory_stalled_since = None;
        self.retry_at = None;
    }

    fn start_request(
        &mut self,
        now: Instant,
        key: CacheKey,
        target: GetTarget,
        reader: ReaderId,
        is_read_ahead: bool,
    ) {
        let bytes = target.reservation_bytes(self.settings.memory_bytes);
        let lease = self.cache.reserve(now, key, bytes, reader, is_read_ahead);
        if key.level <= CacheKey::FOOTER {
            self.charge_rate_limit(now, bytes);
        }
        self.requests_in_flight += 1;
        self.effects.push(ColdReadEffect::Get(ColdGetRequest { key, target, lease }));
    }

    /// Charges `bytes` to the download rate limit. Blocks and footers are charged when they are requested;
    /// manifests and pages when their size is known.
    fn charge_rate_limit(&mut self, now: Instant, bytes: usize) {
        let Some(rate) = self.settings.bytes_per_second else { return };
        let nanos = bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        self.throttled_until = self.throttled_until.max(now - RATE_WINDOW) + cost;
    }

    /// Prefetches the data at and after `from`, using only the request slots, bandwidth and memory that pending
    /// reads do not need. Prefetches a single cache entry unless `is_sequential` is set.
    fn read_ahead(
        &mut self,
        now: Instant,
        reader: ReaderId,
        log: &ColdLog,
        mut from: Offset,
        is_sequential: bool,
    ) {
        let ColdSettings { memory_bytes, block_bytes, .. } = self.settings;
        let has_queued_requests = self.readers.has_queued_requests(reader)
            || self.readers.select_next(now, &self.cache, memory_bytes).is_some();
        // The last quarter of each limit is reserved for reads that would otherwise have to wait.
        let [limit, share] =
            [memory_bytes, readers::reader_memory_limit(memory_bytes)].map(|bytes| bytes - bytes / 4);
        let mut bytes_ahead = 0;
        for entries_ahead in 0..if is_sequential { READ_AHEAD_ENTRIES_MAX } else { 1 } {
            let is_far_enough =
                entries_ahead >= READ_AHEAD_BLOCKS && bytes_ahead >= READ_AHEAD_FULL_BLOCKS * block_bytes;
            let is_busy = has_queued_requests
                || self.requests_in_flight >= self.settings.gets_max
                || self.throttled_until > now;
            if is_far_enough || is_busy || from >= log.end {
                return;
            }
            let goal = ColdReadGoal::Offset(from);
            let key = match self.walk(now, log, goal, &mut WalkCursor::new(goal)) {
                WalkResult::Done(Ok(ReadOutcome::Batch(key, _))) => key,
                WalkResult::Done(_) => return,
                WalkResult::CacheMiss(key, _) if self.cache.get(&key).is_some() => key,
                WalkResult::CacheMiss(key, _) if self.pending_loads.contains_key(&key) => return,
                WalkResult::CacheMiss(key, target) => {
                    let bytes = target.reservation_bytes(memory_bytes);
                    let exceeds_share =
                        reader != ReaderId::Broker && self.cache.bytes_charged_to(reader) + bytes > share;
                    if exceeds_share
                        || bytes > limit
                        || !self.cache.evict_to_fit(now, reader, bytes, limit, EvictionRank::Consumed)
                    {
                        return;
                    }
                    self.start_request(now, key, target, reader, true);
                    key
                }
            };
            let block = self.cache.get(&key).filter(|_| key.level == CacheKey::BLOCK);
            bytes_ahead += block.map_or(2 * block_bytes, |entry| entry.bytes);
            from = key.end;
        }
    }

    /// Handles the response to a GET request: caches the data and resumes the reads that wait for them. If the
    /// request failed, those reads fail or are woken to retry. Then sends further queued requests.
    pub fn handle_response(&mut self, now: Instant, response: ColdGetResponse) {
        let ColdGetResponse { key, object, lease, read_bytes, content } = response;
        self.requests_in_flight -= 1;
        self.read_bytes += read_bytes as u64;
        if key.level > CacheKey::FOOTER {
            self.charge_rate_limit(now, read_bytes);
        }
        let is_still_reserved = self.cache.get(&key).is_some_and(|entry| Arc::ptr_eq(&entry.lease, &lease));
        drop(lease);
        if is_still_reserved {
            let goals = self.pending_loads.remove(&key).map(|load| load.goals).unwrap_or_default();
            match content {
                Ok(content) => {
                    self.failures.remove(&key);
                    self.cache.fill(now, key, content);
                    if let Some(holder) = self.cache.get(&key).and_then(|entry| entry.holder) {
                        self.readers.record_block_loaded(holder);
                    }
                    goals.iter().for_each(|goal| self.resume_read(now, (key.partition, *goal)));
                }
                Err(failure) => {
                    self.cache.remove(key);
                    let error = self.record_failure(now, key, object, failure);
                    goals.iter().for_each(|goal| self.fail_read(now, (key.partition, *goal), error));
                }
            }
        }
        self.cache.evict_to_fit(now, ReaderId::Broker, 0, self.settings.memory_bytes, EvictionRank::Index);
        self.dispatch_requests(now);
    }

    /// Resumes a pending read after the cache entry that it waited for has been loaded.
    fn resume_read(&mut self, now: Instant, key: ReadKey) {
        let (partition, goal) = key;
        let Some(TrackedRead { requested_at, state: ReadState::Waiting(_, mut progress) }) =
            self.reads.remove(&key)
        else {
            unreachable!("only a waiting read has a pending load")
        };
        let walk_result = self.walk(now, &progress.log, goal, &mut progress.cursor);
        let state = self.register_walk_result(now, goal, walk_result, progress);
        if matches!(state, ReadState::Completed(..)) {
            self.completed_partitions.insert(partition);
        }
        self.reads.insert(key, TrackedRead { requested_at, state });
    }

    /// Ends a pending read with `error`. If `error` is `None`, the read is only removed, so that its reader
    /// restarts it with the partition's latest manifest.
    fn fail_read(&mut self, now: Instant, key: ReadKey, error: Option<ColdReadError>) {
        self.remove_read(key);
        if let Some(read_error) = error {
            self.reads.insert(
                key,
                TrackedRead { requested_at: now, state: ReadState::Completed(Err(read_error), now) },
            );
        }
    }

    /// Records a failed store request and returns the error for its readers, or `None` if the request should be
    /// retried. An unavailable store is an error at once. Missing or corrupt data count as damaged, and are
    /// reported, after `ATTEMPTS_MAX` consecutive failures.
    fn record_failure(
        &mut self,
        now: Instant,
        key: CacheKey,
        object: ObjectName,
        failure: GetFailure,
    ) -> Option<ColdReadError> {
        let cause = match failure {
            GetFailure::Unavailable => return Some(ColdReadError::Unavailable),
            GetFailure::Missing => "the store does not have it".to_owned(),
            GetFailure::Damaged(error) => error.to_string(),
        };
        if key.level > CacheKey::FOOTER && key.level < CacheKey::MANIFEST {
            // The page may be referenced only by an outdated manifest, so evict the levels above it.
            for ancestor in self.cache.keys_from(key.partition, key.level + 1) {
                if self.cache.get(&ancestor).is_some_and(|entry| entry.content.is_some()) {
                    self.cache.remove(ancestor);
                }
            }
        }
        let previous = self.failures.remove(&key).filter(|history| history.id == object.id);
        let attempts = previous.map_or(1, |history| history.attempts.saturating_add(1));
        if attempts == ATTEMPTS_MAX {
            let is_same_object = |(other, history): (&CacheKey, &FailureHistory)| {
                other.partition == key.partition
                    && history.id == object.id
                    && history.attempts >= ATTEMPTS_MAX
            };
            self.damaged_objects += u64::from(!self.failures.iter().any(is_same_object));
            self.effects.push(ColdReadEffect::Damaged(ColdReadDamage {
                object,
                first: key.start,
                next: key.end,
                cause,
            }));
        }
        self.failures.insert(key, FailureHistory { id: object.id, attempts, failed_at: now });
        (attempts >= ATTEMPTS_MAX).then_some(ColdReadError::Damaged { next: key.end })
    }
}

/// Configuration, timers, effects and statistics.
impl ColdReads {
    /// Applies new settings: evicts cache entries that exceed the new memory limit, and sends the queued
    /// requests that the new limits allow.
    pub fn configure(&mut self, now: Instant, settings: ColdSettings) {
        if settings.bytes_per_second != self.settings.bytes_per_second {
            self.throttled_until = Instant::ZERO;
        }
        self.settings = settings;
        self.cache.evict_to_fit(now, ReaderId::Broker, 0, settings.memory_bytes, EvictionRank::Index);
        self.dispatch_requests(now);
    }

    /// Drops all reads and cached data of a partition. This is necessary because its offsets may later refer to
    /// other records: a deleted topic is restored under its old id, and a log that is not tiered may be
    /// truncated.
    pub fn remove_partition(&mut self, now: Instant, partition: TopicPartition) {
        let reads =
            self.reads.range((partition, ColdReadGoal::Offset(Offset(i64::MIN)))..).map(|(key, _)| *key);
        for key in reads.take_while(|(read_partition, _)| *read_partition == partition).collect::<Vec<_>>() {
            self.remove_read(key);
        }
        for key in self.cache.keys_from(partition, CacheKey::BLOCK) {
            self.cache.remove(key);
        }
        self.dispatch_requests(now);
    }

    /// Removes and returns the accumulated effects, which the caller must execute: GET requests, damage reports
    /// and wakeups of readers.
    pub fn take_effects(&mut self) -> Vec<ColdReadEffect> {
        let mut effects = std::mem::take(&mut self.effects);
        effects.extend(
            std::mem::take(&mut self.completed_partitions)
                .iter()
                .copied()
                .map(ColdReadEffect::ReadsCompleted),
        );
        effects
    }

    /// Returns whether [`ColdReads::take_effects`] would return any effect.
    pub const fn has_effects(&self) -> bool {
        !self.effects.is_empty() || !self.completed_partitions.is_empty()
    }

    /// Returns when [`ColdReads::handle_timeout`] must next be called, or `None` if no timer is needed.
    pub fn next_timeout(&self) -> Option<Instant> {
        [self.retry_at, self.next_cleanup_at()].into_iter().flatten().min()
    }

    fn next_cleanup_at(&self) -> Option<Instant> {
        if !self.reads.is_empty() {
            return Some(self.last_cleanup_at + CLEANUP_INTERVAL_BUSY);
        }
        (!self.cache.is_empty() || !self.failures.is_empty())
            .then(|| self.last_cleanup_at + CLEANUP_INTERVAL_IDLE)
    }

    /// Expires old reads and idle cache entries, and retries queued requests. Early and late calls are
    /// harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.memory_poll_interval = (self.memory_poll_interval * 2).min(MEMORY_POLL_INTERVAL.end);
        }
        if self.next_cleanup_at().is_some_and(|at| at <= now) {
            self.last_cleanup_at = now;
            let is_expired = |read: &TrackedRead| match read.state {
                ReadState::Waiting(..) => now.since(read.requested_at) >= ABANDONED_AFTER,
                ReadState::Completed(Ok(_), at) => now.since(at) >= RESULT_RETENTION,
                // Count from the latest read attempt, because a call of `next_readable_offset` follows it.
                ReadState::Completed(Err(_), at) => now.since(at.max(read.requested_at)) >= RESULT_RETENTION,
            };
            let expired: Vec<ReadKey> =
                self.reads.iter().filter(|(_, read)| is_expired(read)).map(|(key, _)| *key).collect();
            expired.into_iter().for_each(|key| self.remove_read(key));
            self.failures.retain(|_, history| now.since(history.failed_at) < DAMAGE_RETENTION);
            self.cache.remove_idle(now);
            self.readers.release_stale_blocks(&mut self.cache);
        }
        self.dispatch_requests(now);
    }

    /// Returns how long the next queued store request has been waiting for memory. Returns zero if it is not
    /// waiting, or if its reader still holds blocks. Only the caller can end such a stall, by discarding
    /// responses that clients are not reading.
    pub fn memory_stall_duration(&self, now: Instant) -> Duration {
        self.memory_stalled_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Returns the current statistics, for metrics.
    pub fn stats(&self) -> ColdReadStats {
        ColdReadStats {
            memory_bytes: self.cache.bytes(),
            read_bytes: self.read_bytes,
            waiting_reads: self.pending_loads.values().map(|load| load.goals.len()).sum(),
            damaged_objects: self.damaged_objects,
        }
    }

    /// Returns whether memory use is within the limit or consists of a single oversized cache entry. This can
    /// be `false` for a while after the limit is lowered.
    pub fn is_within_memory_limit(&self) -> bool {
        self.cache.bytes() <= self.settings.memory_bytes || self.cache.count() == 1
    }

    /// Panics if the internal state is inconsistent.
    pub fn assert_invariants(&self) {
        let mut pins = SortedMap::new();
        let mut waiting = 0;
        for ((_, goal), read) in self.reads.iter() {
            match &read.state {
                ReadState::Waiting(key, _) => {
                    assert!(
                        self.pending_loads.get(key).is_some_and(|load| load.goals.contains(goal)),
                        "a waiting read is registered with its pending load"
                    );
                    waiting += 1;
                }
                ReadState::Completed(Ok(ReadOutcome::Batch(key, _)), _) => {
                    *pins.entry(*key).or_default() += 1;
                }
                ReadState::Completed(..) => {}
            }
        }
        assert_eq!(waiting, self.stats().waiting_reads, "pending loads list only waiting reads");
        for (key, load) in self.pending_loads.iter() {
            let is_queued = load.ticket.is_some_and(|ticket| self.readers.is_queued(ticket, *key));
            let is_in_flight = self.cache.get(key).is_some_and(|entry| entry.content.is_none());
            assert!(is_queued != is_in_flight, "{key:?} is either queued or on its way from the store");
        }
        assert!(
            self.pending_loads.is_empty() || self.next_timeout().is_some(),
            "a timer is set while loads are pending"
        );
        self.cache.assert_invariants(&pins);
    }
}

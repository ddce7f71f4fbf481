//! The state machine for cold reads. It tracks pending reads, assigns memory and store requests to them, and
//! handles failed requests.

use super::cache::{Cache, Key, Rank};
use super::get::{Content, Failure, Get, Loaded, Source};
use super::readers::{self, Readers, Ticket};
use super::walk::{Cursor, Outcome, Walked, walk};
use super::{
    Batches, ColdFigures, ColdLog, ColdSettings, Damage, Effect, Found, Goal, ReaderId, Unread, Wanted,
};
use crate::names::ObjectName;
use highwater_core::cell::{Origin, PartitionRead};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{FetchBounds, FetchFrom};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ObjectId;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// How long the result of a read is retained for its reader. An error is returned again for the same period, so
/// that clients do not overload the store.
const ANSWER_KEPT: Duration = Duration::from_secs(1);
/// A pending read that no reader has retried for this long is cancelled.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// The maximum number of tracked reads. Clients choose the goals, so the number needs a bound.
const READS_MAX: usize = 50_000;
/// The number of consecutive corrupt or missing responses after which the requested data counts as damaged.
const ATTEMPTS_MAX: u32 = 4;
/// The delay before data that counts as damaged is requested again.
const DAMAGE_RETRY_AFTER: Duration = Duration::from_secs(10);
/// The failure history of stored data is dropped when no request for the data has failed for this long.
const DAMAGE_KEPT: Duration = Duration::from_secs(600);
/// The minimum number of blocks to read ahead for a sequential reader. Serial requests are much slower than
/// parallel downloads.
const READ_AHEAD_BLOCKS: usize = 3;
/// Read-ahead continues until it covers the size of this many full blocks, or reaches `READ_AHEAD_ENTRIES_MAX`
/// cache entries.
const READ_AHEAD_FULL_BLOCKS: usize = 6;
const READ_AHEAD_PARTS_MAX: usize = 32;
/// The period over which unused download bandwidth accumulates and can be spent in a burst.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// The range of the exponential backoff with which the first queued request polls for memory. Polling is needed
/// because no event signals that a response has released its block.
const MEMORY_POLL: std::ops::Range<Duration> = Duration::from_millis(1)..Duration::from_millis(100);
/// The interval between scans for expired reads and idle cache entries while any read is tracked.
const TIDY_BUSY: Duration = Duration::from_millis(250);
/// The interval between scans for idle cache entries while no read is tracked.
const TIDY_IDLE: Duration = Duration::from_secs(5);

type ReadKey = (TopicPartition, Goal);

/// A read that is pending, or whose result is retained for its reader.
#[derive(Debug)]
struct Read {
    asked_at: Instant,
    state: ReadState,
}

/// The state of a tracked read.
///
/// - A read starts as `Waiting` on a cache miss, or as `Completed` if its walk fails at once.
/// - `Waiting` stays `Waiting` if the walk needs another cache entry, and becomes `Completed` when the walk
///   ends or the request fails with an error for the reader.
/// - A `Waiting` read is removed if it is abandoned or its request should be retried. A `Completed` read is
///   removed when its reader collects the data or the result expires.
#[derive(Debug)]
enum ReadState {
    /// The read waits for the cache entry with this key, whose request is queued or in flight.
    Waits(Key, Box<Progress>),
    /// The read finished with this result at this instant.
    Answered(Result<Outcome, Unread>, Instant),
}

/// The state that a pending read needs to resume its walk.
#[derive(Debug)]
struct Progress {
    /// The read's position in its reader's queue, which determines the order in which reads are served.
    ticket: Ticket,
    log: ColdLog,
    cursor: Cursor,
}

/// A cache entry that is not loaded yet, with the goals of the reads that wait for it.
#[derive(Debug)]
struct Need {
    goals: SortedSet<Goal>,
    /// The request's position in a reader's queue, or `None` once the request is in flight.
    ticket: Option<Ticket>,
}

/// The consecutive failed attempts to load one cache entry whose object was corrupt or missing.
#[derive(Debug)]
struct Suspect {
    id: ObjectId,
    attempts: u32,
    failed_at: Instant,
}

/// The state machine that serves all cold reads of a node. See the [module](super).
#[derive(Debug)]
pub struct ColdReads {
    settings: ColdSettings,
    cache: Cache,
    reads: SortedMap<ReadKey, Read>,
    needs: SortedMap<Key, Need>,
    readers: Readers,
    suspects: SortedMap<Key, Suspect>,
    ticket_last: u64,
    /// The number of GET requests in flight.
    gets: usize,
    /// The instant until which past requests have used up the download rate limit.
    rate_spent_until: Instant,
    /// When to retry the queued requests that wait for memory or for the rate limit.
    retry_at: Option<Instant>,
    memory_poll: Duration,
    /// The instant since which the next queued request has been waiting for memory, if its reader holds no
    /// blocks.
    lacks_memory_since: Option<Instant>,
    tidied_at: Instant,
    read_bytes: u64,
    damaged_objects: u64,
    /// The partitions in which reads have stopped waiting since the last call of `take_effects`.
    answered: SortedSet<TopicPartition>,
    effects: Vec<Effect>,
}

/// Methods for readers.
impl ColdReads {
    /// Creates the state machine with an empty cache.
    pub fn new(settings: ColdSettings) -> Self {
        Self {
            settings,
            cache: Cache::default(),
            reads: SortedMap::new(),
            needs: SortedMap::new(),
            readers: Readers::default(),
            suspects: SortedMap::new(),
            ticket_last: 0,
            gets: 0,
            rate_spent_until: Instant::ZERO,
            retry_at: None,
            memory_poll: MEMORY_POLL.start,
            lacks_memory_since: None,
            tidied_at: Instant::ZERO,
            read_bytes: 0,
            damaged_objects: 0,
            answered: SortedSet::new(),
            effects: Vec::new(),
        }
    }

    /// Serves a client's fetch like [`ColdReads::read`], and returns the result in the form that the
    /// partition's cell expects. `bounds` are the bounds that the replica returned for `from`.
    pub fn fetch(
        &mut self,
        now: Instant,
        reader: ReaderId,
        log: &ColdLog,
        (from, bounds): (FetchFrom, FetchBounds),
        limit: ReadLimit,
    ) -> Result<PartitionRead<Batches>, ErrorCode> {
        let FetchFrom { offset, isolation, .. } = from;
        let wanted = Wanted { offset, until: bounds.end, offsets_max: usize::MAX, isolation, limit };
        let (records, origin) = match self.read_for(now, reader, log, &wanted) {
            Ok(batches) => (batches, Origin::Store),
            Err(Unread::Later(_)) => (Batches::default(), Origin::Later),
            Err(Unread::Unavailable) => (Batches::default(), Origin::StoreFails),
            Err(Unread::Damaged { .. } | Unread::Lost { .. }) => return Err(ErrorCode::CorruptMessage),
        };
        let bytes = records.bytes.len();
        // The response ends at the end of its block, but the log has more data, so report the full limit as
        // available.
        let bytes_there = if bytes > 0 { bytes.max(limit.bytes_max) } else { 0 };
        Ok(PartitionRead { bounds, records, bytes, bytes_there, preferred: None, origin })
    }

    /// Reads batches at a cold offset on behalf of the broker. Loading starts even if the byte limit is too
    /// small for any batch.
    pub fn read(&mut self, now: Instant, log: &ColdLog, wanted: &Wanted) -> Result<Batches, Unread> {
        self.read_for(now, ReaderId::Broker, log, wanted)
    }

    pub(super) fn read_for(
        &mut self,
        now: Instant,
        reader: ReaderId,
        log: &ColdLog,
        wanted: &Wanted,
    ) -> Result<Batches, Unread> {
        let goal = Goal::Offset(wanted.offset);
        let Outcome::Batch(key, position) = self.ask(now, reader, log, goal)? else {
            unreachable!("a chunk ends with a batch, so every offset in it resolves to a batch")
        };
        let part = self.cache.get(&key).expect("a block stays cached for its reader");
        let Some(Content::Block(block)) = &part.content else { unreachable!("a batch is in a block") };
        let (batches, is_consumed) = block.read(position, wanted, &part.lease);
        if batches.bytes.is_empty() {
            self.cache.touch(now, key);
            return Ok(batches);
        }
        let goes_on = is_consumed || part.is_read_ahead;
        self.cache.note_read(now, key, is_consumed);
        self.end_read((log.partition, goal));
        self.start_gets(now);
        self.read_ahead(now, reader, log, key.end, goes_on);
        Ok(batches)
    }

    /// Searches the cold log for the single batch or timestamp that `goal` describes.
    pub fn find(&mut self, now: Instant, log: &ColdLog, goal: Goal) -> Result<Found, Unread> {
        let found = match self.ask(now, ReaderId::Broker, log, goal)? {
            Outcome::Time(time) => Found::Time(time),
            Outcome::NoneBefore(offset) => Found::NoneBefore(offset),
            Outcome::Batch(key, position) => {
                self.cache.touch(now, key);
                let part = self.cache.get(&key).expect("a block stays cached for its reader");
                let Some(Content::Block(block)) = &part.content else {
                    unreachable!("a batch is in a block")
                };
                Found::Batch(block.batch(position, &part.lease))
            }
        };
        self.end_read((log.partition, goal));
        Ok(found)
    }

    /// Returns whether a read that returned [`ColdReadError::Pending`] is still waiting, in which case
    /// [`ColdReadEffect::ReadsCompleted`] will follow.
    pub fn is_waiting(&self, partition: TopicPartition, goal: Goal) -> bool {
        self.reads.get(&(partition, goal)).is_some_and(|read| matches!(read.state, ReadState::Waits(..)))
    }

    /// Returns the offset at which to resume if a read at `offset` has just failed on damaged or lost records,
    /// and `None` otherwise.
    pub fn readable_from(&self, partition: TopicPartition, offset: Offset) -> Option<Offset> {
        match self.reads.get(&(partition, Goal::Offset(offset)))?.state {
            ReadState::Answered(Err(Unread::Damaged { next } | Unread::Lost { next }), _) => Some(next),
            _ => None,
        }
    }

    /// Returns the outcome of the read for `goal`, and starts the read if it is not tracked yet.
    fn ask(&mut self, now: Instant, reader: ReaderId, log: &ColdLog, goal: Goal) -> Result<Outcome, Unread> {
        let key = (log.partition, goal);
        self.readers.asks(now, reader);
        if let Some(read) = self.reads.get_mut(&key) {
            read.asked_at = now;
            match &mut read.state {
                ReadState::Waits(part, progress) => {
                    // The objects of an older pointer may have been deleted.
                    progress.log.pointer = log.pointer;
                    progress.ticket.reader = reader;
                    let part = *part;
                    self.take_over(now, part, reader);
                    self.start_gets(now);
                    return Err(Unread::Later(goal));
                }
                ReadState::Answered(outcome, at) if outcome.is_ok() || now.since(*at) < ANSWER_KEPT => {
                    return *outcome;
                }
                ReadState::Answered(..) => self.end_read(key),
            }
        }
        let mut cursor = Cursor::of(goal);
        let walked = self.walk(now, log, goal, &mut cursor);
        if let Walked::Done(Ok(outcome)) = walked {
            return Ok(outcome);
        }
        if self.reads.len() >= READS_MAX {
            return Err(Unread::Unavailable);
        }
        if matches!(&walked, Walked::Needs(part, _) if self.cache.get(part).is_none()) {
            // The reader has moved away from the blocks that were loaded for it in this partition.
            self.cache.release(reader, |key, _| key.partition == log.partition);
        }
        self.ticket_last += 1;
        let ticket = Ticket { reader, number: self.ticket_last };
        let state = self.settle(now, goal, walked, Box::new(Progress { ticket, log: *log, cursor }));
        let outcome = match state {
            ReadState::Waits(..) => Err(Unread::Later(goal)),
            ReadState::Answered(outcome, _) => outcome,
        };
        self.reads.insert(key, Read { asked_at: now, state });
        self.start_gets(now);
        outcome
    }

    /// Moves the request for `key` into the queue of `reader` if it is in another reader's queue and that queue
    /// is stalled.
    fn take_over(&mut self, now: Instant, key: Key, reader: ReaderId) {
        let Some(need) = self.needs.get_mut(&key) else { return };
        let Some(ticket) = need.ticket.filter(|ticket| ticket.reader != reader) else { return };
        if self.readers.due(now, ticket.reader, &self.cache, self.settings.memory_bytes).is_none() {
            let source = self.readers.dequeue(ticket, key).expect("a ticket refers to a queued request");
            let ticket = Ticket { reader, ..ticket };
            need.ticket = Some(ticket);
            self.readers.enqueue(ticket, key, source);
        }
    }

    /// Continues the walk from `cursor`. Returns an error instead of requesting data that is known to be
    /// damaged.
    fn walk(&mut self, now: Instant, log: &ColdLog, goal: Goal, cursor: &mut Cursor) -> Walked {
        let walked = walk(&mut self.cache, now, log, goal, cursor, self.settings.block_bytes);
        if let Walked::Needs(key, source) = &walked
            && let Some(suspect) = self.suspects.get(key).filter(|suspect| suspect.id == source.id())
            && suspect.attempts >= ATTEMPTS_MAX
            && now.since(suspect.failed_at) < DAMAGE_RETRY_AFTER
        {
            return Walked::Done(Err(Unread::Damaged { next: key.end }));
        }
        walked
    }

    /// Converts the result of a walk into a read's state. Pins the block that the walk found, or registers the
    /// read as waiting for the missing cache entry.
    fn settle(&mut self, now: Instant, goal: Goal, walked: Walked, progress: Box<Progress>) -> ReadState {
        match walked {
            Walked::Done(outcome) => {
                if let Ok(Outcome::Batch(key, _)) = outcome {
                    self.cache.get_mut(&key).expect("the walk has just used the block").pins += 1;
                }
                ReadState::Answered(outcome, now)
            }
            Walked::Needs(key, source) => {
                let need = self.needs.entry(key).or_insert_with(|| {
                    let is_on_its_way = self.cache.get(&key).is_some();
                    let ticket = (!is_on_its_way).then_some(progress.ticket);
                    if let Some(ticket) = ticket {
                        self.readers.enqueue(ticket, key, source);
                    }
                    Need { goals: SortedSet::new(), ticket }
                });
                need.goals.insert(goal);
                self.take_over(now, key, progress.ticket.reader);
                ReadState::Waits(key, progress)
            }
        }
    }

    /// Removes a read and unpins its block. If the read was pending, its readers are woken.
    fn end_read(&mut self, key: ReadKey) {
        let (partition, goal) = key;
        match self.reads.remove(&key).map(|read| read.state) {
            Some(ReadState::Answered(Ok(Outcome::Batch(block, _)), _)) => {
                self.cache.get_mut(&block).expect("a pinned block stays cached").pins -= 1;
            }
            Some(ReadState::Waits(part, _)) => {
                self.answered.insert(partition);
                let Some(need) = self.needs.get_mut(&part) else { return };
                need.goals.remove(&goal);
                if need.goals.is_empty()
                    && let Some(Need { ticket: Some(ticket), .. }) = self.needs.remove(&part)
                {
                    self.readers.dequeue(ticket, part);
                }
            }
            Some(ReadState::Answered(..)) | None => {}
        }
    }
}

/// Requests to the store.
impl ColdReads {
    /// Sends queued requests as far as the limits allow. No request overtakes one that waits for memory, so
    /// small blocks cannot starve a large one.
    fn start_gets(&mut self, now: Instant) {
        let limit = self.settings.memory_bytes;
        while self.gets < self.settings.gets_max.max(1)
            && let Some((ticket, key, bytes)) = self.readers.next(now, &self.cache, limit)
        {
            if self.rate_spent_until > now {
                self.retry_at = Some(self.rate_spent_until);
                return;
            }
            if !self.cache.make_room(now, ticket.reader, bytes, limit, Rank::Index) {
                let has_nothing = self.cache.held_by(ticket.reader) == 0;
                self.lacks_memory_since = has_nothing.then(|| self.lacks_memory_since.unwrap_or(now));
                let at = now + self.memory_poll;
                self.retry_at = Some(self.retry_at.map_or(at, |planned| planned.min(at)));
                return;
            }
            let source = self.readers.dequeue(ticket, key).expect("a ticket refers to a queued request");
            self.needs.get_mut(&key).expect("a queued request has a pending load").ticket = None;
            self.memory_poll = MEMORY_POLL.start;
            self.retry_at = None;
            self.lacks_memory_since = None;
            self.start_get(now, key, source, ticket.reader, false);
        }
        self.lacks_memory_since = None;
        self.retry_at = None;
    }

    fn start_get(&mut self, now: Instant, key: Key, source: Source, reader: ReaderId, is_read_ahead: bool) {
        let bytes = source.bytes(self.settings.memory_bytes);
        let lease = self.cache.reserve(now, key, bytes, reader, is_read_ahead);
        if key.level <= Key::FOOTER {
            self.spend_rate(now, bytes);
        }
        self.gets += 1;
        self.effects.push(Effect::Get(Get { key, source, lease }));
    }

    /// Charges `bytes` to the download rate limit. Blocks and footers are charged when they are requested;
    /// manifests and pages when their size is known.
    fn spend_rate(&mut self, now: Instant, bytes: usize) {
        let Some(rate) = self.settings.bytes_per_second else { return };
        let nanos = bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        self.rate_spent_until = self.rate_spent_until.max(now - RATE_WINDOW) + cost;
    }

    /// Prefetches the data at and after `from`, using only the request slots, bandwidth and memory that pending
    /// reads do not need. Prefetches a single cache entry unless `is_sequential` is set.
    fn read_ahead(&mut self, now: Instant, reader: ReaderId, log: &ColdLog, mut from: Offset, goes_on: bool) {
        let ColdSettings { memory_bytes, block_bytes, .. } = self.settings;
        let is_waited_for =
            self.readers.has_queue(reader) || self.readers.next(now, &self.cache, memory_bytes).is_some();
        // The last quarter of each limit is reserved for reads that would otherwise have to wait.
        let [limit, share] = [memory_bytes, readers::share(memory_bytes)].map(|bytes| bytes - bytes / 4);
        let mut bytes_ahead = 0;
        for parts in 0..if goes_on { READ_AHEAD_PARTS_MAX } else { 1 } {
            let is_far_enough =
                parts >= READ_AHEAD_BLOCKS && bytes_ahead >= READ_AHEAD_FULL_BLOCKS * block_bytes;
            let is_busy = is_waited_for || self.gets >= self.settings.gets_max || self.rate_spent_until > now;
            if is_far_enough || is_busy || from >= log.end {
                return;
            }
            let goal = Goal::Offset(from);
            let key = match self.walk(now, log, goal, &mut Cursor::of(goal)) {
                Walked::Done(Ok(Outcome::Batch(key, _))) => key,
                Walked::Done(_) => return,
                Walked::Needs(key, _) if self.cache.get(&key).is_some() => key,
                Walked::Needs(key, _) if self.needs.contains_key(&key) => return,
                Walked::Needs(key, source) => {
                    let bytes = source.bytes(memory_bytes);
                    let has_share = reader != ReaderId::Broker && self.cache.held_by(reader) + bytes > share;
                    if has_share
                        || bytes > limit
                        || !self.cache.make_room(now, reader, bytes, limit, Rank::Consumed)
                    {
                        return;
                    }
                    self.start_get(now, key, source, reader, true);
                    key
                }
            };
            let block = self.cache.get(&key).filter(|_| key.level == Key::BLOCK);
            bytes_ahead += block.map_or(2 * block_bytes, |part| part.bytes);
            from = key.end;
        }
    }

    /// Handles the response to a GET request: caches the data and resumes the waiting reads, or fails them.
    pub fn loaded(&mut self, now: Instant, loaded: Loaded) {
        let Loaded { key, object, lease, read_bytes, content } = loaded;
        self.gets -= 1;
        self.read_bytes += read_bytes as u64;
        if key.level > Key::FOOTER {
            self.spend_rate(now, read_bytes);
        }
        let is_wanted = self.cache.get(&key).is_some_and(|part| Arc::ptr_eq(&part.lease, &lease));
        drop(lease);
        if is_wanted {
            let goals = self.needs.remove(&key).map(|need| need.goals).unwrap_or_default();
            match content {
                Ok(content) => {
                    self.suspects.remove(&key);
                    self.cache.fill(now, key, content);
                    if let Some(holder) = self.cache.get(&key).and_then(|part| part.holder) {
                        self.readers.has_news(holder);
                    }
                    goals.iter().for_each(|goal| self.go_on(now, (key.partition, *goal)));
                }
                Err(failure) => {
                    self.cache.remove(key);
                    let told = self.judge(now, key, object, failure);
                    goals.iter().for_each(|goal| self.fail(now, (key.partition, *goal), told));
                }
            }
        }
        self.cache.make_room(now, ReaderId::Broker, 0, self.settings.memory_bytes, Rank::Index);
        self.start_gets(now);
    }

    /// Resumes a pending read after the cache entry that it waited for has been loaded.
    fn go_on(&mut self, now: Instant, key: ReadKey) {
        let (partition, goal) = key;
        let Some(Read { asked_at, state: ReadState::Waits(_, mut progress) }) = self.reads.remove(&key)
        else {
            unreachable!("only a waiting read has a pending load")
        };
        let walked = self.walk(now, &progress.log, goal, &mut progress.cursor);
        let state = self.settle(now, goal, walked, progress);
        if matches!(state, ReadState::Answered(..)) {
            self.answered.insert(partition);
        }
        self.reads.insert(key, Read { asked_at, state });
    }

    /// Ends a pending read with `error`. If `error` is `None`, the read is only removed, so that its reader
    /// restarts it with the latest pointer.
    fn fail(&mut self, now: Instant, key: ReadKey, told: Option<Unread>) {
        self.end_read(key);
        if let Some(unread) = told {
            self.reads.insert(key, Read { asked_at: now, state: ReadState::Answered(Err(unread), now) });
        }
    }

    /// Records a failed request and returns the error for its readers, or `None` if the request should be
    /// retried.
    fn judge(&mut self, now: Instant, key: Key, object: ObjectName, failure: Failure) -> Option<Unread> {
        let cause = match failure {
            Failure::Unavailable => return Some(Unread::Unavailable),
            Failure::Missing => "the store does not have it".to_owned(),
            Failure::Damaged(error) => error.to_string(),
        };
        if key.level > Key::FOOTER && key.level < Key::LIST {
            // The page may be referenced only by an outdated manifest, so evict the levels above it.
            for above in self.cache.keys_from(key.partition, key.level + 1) {
                if self.cache.get(&above).is_some_and(|part| part.content.is_some()) {
                    self.cache.remove(above);
                }
            }
        }
        let before = self.suspects.remove(&key).filter(|suspect| suspect.id == object.id);
        let attempts = before.map_or(1, |suspect| suspect.attempts.saturating_add(1));
        if attempts == ATTEMPTS_MAX {
            let is_same_object = |(other, suspect): (&Key, &Suspect)| {
                other.partition == key.partition
                    && suspect.id == object.id
                    && suspect.attempts >= ATTEMPTS_MAX
            };
            self.damaged_objects += u64::from(!self.suspects.iter().any(is_same_object));
            self.effects.push(Effect::Damaged(Damage { object, first: key.start, next: key.end, cause }));
        }
        self.suspects.insert(key, Suspect { id: object.id, attempts, failed_at: now });
        (attempts >= ATTEMPTS_MAX).then_some(Unread::Damaged { next: key.end })
    }
}

/// Other methods for the host.
impl ColdReads {
    /// Applies new settings.
    pub fn configure(&mut self, now: Instant, settings: ColdSettings) {
        if settings.bytes_per_second != self.settings.bytes_per_second {
            self.rate_spent_until = Instant::ZERO;
        }
        self.settings = settings;
        self.cache.make_room(now, ReaderId::Broker, 0, settings.memory_bytes, Rank::Index);
        self.start_gets(now);
    }

    /// Drops all reads and cached data of a partition. This is necessary because its offsets may later refer to
    /// other records: a deleted topic is restored under its old id, and a log that is not tiered may be
    /// truncated.
    pub fn forget(&mut self, now: Instant, partition: TopicPartition) {
        let reads = self.reads.range((partition, Goal::Offset(Offset(i64::MIN)))..).map(|(key, _)| *key);
        for key in reads.take_while(|(of, _)| *of == partition).collect::<Vec<_>>() {
            self.end_read(key);
        }
        for key in self.cache.keys_from(partition, Key::BLOCK) {
            self.cache.remove(key);
        }
        self.start_gets(now);
    }

    /// Removes and returns the effects that the host must execute.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        let mut effects = std::mem::take(&mut self.effects);
        effects.extend(std::mem::take(&mut self.answered).iter().copied().map(Effect::Answered));
        effects
    }

    /// Returns whether [`ColdReads::take_effects`] would return any effect.
    pub const fn has_effects(&self) -> bool {
        !self.effects.is_empty() || !self.answered.is_empty()
    }

    /// Returns when the host must next call [`ColdReads::handle_timeout`], or `None` if no timer is needed.
    pub fn next_timeout(&self) -> Option<Instant> {
        [self.retry_at, self.tidy_at()].into_iter().flatten().min()
    }

    fn tidy_at(&self) -> Option<Instant> {
        if !self.reads.is_empty() {
            return Some(self.tidied_at + TIDY_BUSY);
        }
        (!self.cache.is_empty() || !self.suspects.is_empty()).then(|| self.tidied_at + TIDY_IDLE)
    }

    /// Expires old reads and idle cache entries, and retries queued requests. Early and late calls are
    /// harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.memory_poll = (self.memory_poll * 2).min(MEMORY_POLL.end);
        }
        if self.tidy_at().is_some_and(|at| at <= now) {
            self.tidied_at = now;
            let is_over = |read: &Read| match read.state {
                ReadState::Waits(..) => now.since(read.asked_at) >= ABANDONED_AFTER,
                ReadState::Answered(Ok(_), at) => now.since(at) >= ANSWER_KEPT,
                // Count from the latest read attempt, because a call of `next_readable_offset` follows it.
                ReadState::Answered(Err(_), at) => now.since(at.max(read.asked_at)) >= ANSWER_KEPT,
            };
            let over: Vec<ReadKey> =
                self.reads.iter().filter(|(_, read)| is_over(read)).map(|(key, _)| *key).collect();
            over.into_iter().for_each(|key| self.end_read(key));
            self.suspects.retain(|_, suspect| now.since(suspect.failed_at) < DAMAGE_KEPT);
            self.cache.remove_idle(now);
            self.readers.tidy(&mut self.cache);
        }
        self.start_gets(now);
    }

    /// Returns how long the next queued request has been waiting for memory. Only the host can end such a
    /// stall, by discarding responses that clients are not reading.
    pub fn lacks_memory_for(&self, now: Instant) -> Duration {
        self.lacks_memory_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Returns the current statistics, for metrics.
    pub fn figures(&self) -> ColdFigures {
        ColdFigures {
            memory_bytes: self.cache.bytes(),
            read_bytes: self.read_bytes,
            waiting_reads: self.needs.values().map(|need| need.goals.len()).sum(),
            damaged_objects: self.damaged_objects,
        }
    }

    /// Returns whether memory use is within the limit or consists of a single oversized block. This can be
    /// `false` for a while after the limit is lowered.
    pub fn keeps_memory_limit(&self) -> bool {
        self.cache.bytes() <= self.settings.memory_bytes || self.cache.count() == 1
    }

    /// Panics if the internal state is inconsistent.
    pub fn assert_invariants(&self) {
        let mut pins = SortedMap::new();
        let mut waiting = 0;
        for ((_, goal), read) in self.reads.iter() {
            match &read.state {
                ReadState::Waits(key, _) => {
                    assert!(
                        self.needs.get(key).is_some_and(|need| need.goals.contains(goal)),
                        "a waiting read is registered with its pending load"
                    );
                    waiting += 1;
                }
                ReadState::Answered(Ok(Outcome::Batch(key, _)), _) => *pins.entry(*key).or_default() += 1,
                ReadState::Answered(..) => {}
            }
        }
        assert_eq!(waiting, self.figures().waiting_reads, "pending loads list only waiting reads");
        for (key, need) in self.needs.iter() {
            let is_queued = need.ticket.is_some_and(|ticket| self.readers.is_queued(ticket, *key));
            let is_on_its_way = self.cache.get(key).is_some_and(|part| part.content.is_none());
            assert!(is_queued != is_on_its_way, "{key:?} is either queued or on its way from the store");
        }
        assert!(self.needs.is_empty() || self.next_timeout().is_some(), "a timer is set while loads are pending");
        self.cache.assert_invariants(&pins);
    }
}

//! The machine: the reads that wait, the order in which they get memory and requests, and what a failure means.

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

/// An answer waits this long for its reader. A failure is repeated for as long, so that clients do not hammer the store.
const ANSWER_KEPT: Duration = Duration::from_secs(1);
/// A read that nobody has asked for in this time is given up.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// Clients choose their goals, so the reads that are remembered have a bound.
const READS_MAX: usize = 50_000;
/// A part is damaged once it was wrong or missing so often in a row.
const ATTEMPTS_MAX: u32 = 4;
/// Then it is asked for again after this time.
const DAMAGE_RETRY_AFTER: Duration = Duration::from_secs(10);
/// Damage that nobody has met for so long is forgotten.
const DAMAGE_KEPT: Duration = Duration::from_secs(600);
/// So many blocks are asked for ahead of a reader that is known to go on. One request alone is much slower than a download.
const READ_AHEAD_BLOCKS: usize = 3;
/// It asks for more of them until they amount to so many full blocks, or are so many.
const READ_AHEAD_FULL_BLOCKS: usize = 6;
const READ_AHEAD_PARTS_MAX: usize = 32;
/// The rate of the past so long may be made up for.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// Nobody says when an answer has left, so the first read in the queue looks for memory: at first soon, then less often.
const MEMORY_POLL: std::ops::Range<Duration> = Duration::from_millis(1)..Duration::from_millis(100);
/// How often old reads and idle parts are looked for: while there are reads, and while there are none.
const TIDY_BUSY: Duration = Duration::from_millis(250);
const TIDY_IDLE: Duration = Duration::from_secs(5);

type ReadKey = (TopicPartition, Goal);

#[derive(Debug)]
struct Read {
    asked_at: Instant,
    state: ReadState,
}

#[derive(Debug)]
enum ReadState {
    /// For a part, which is in the queue or on its way.
    Waits(Key, Box<Progress>),
    /// Since then.
    Answered(Result<Outcome, Unread>, Instant),
}

#[derive(Debug)]
struct Progress {
    /// Reads get their turns in this order.
    ticket: Ticket,
    log: ColdLog,
    cursor: Cursor,
}

/// A part that reads wait for.
#[derive(Debug)]
struct Need {
    goals: SortedSet<Goal>,
    /// Its place in the queue; `None` once it is on its way.
    ticket: Option<Ticket>,
}

/// A part that was wrong or missing.
#[derive(Debug)]
struct Suspect {
    id: ObjectId,
    attempts: u32,
    failed_at: Instant,
}

/// The cold reads of a node. See the [module](super).
#[derive(Debug)]
pub struct ColdReads {
    settings: ColdSettings,
    cache: Cache,
    reads: SortedMap<ReadKey, Read>,
    needs: SortedMap<Key, Need>,
    readers: Readers,
    suspects: SortedMap<Key, Suspect>,
    ticket_last: u64,
    /// Requests that are under way.
    gets: usize,
    /// The requests so far have used up the rate until then.
    rate_spent_until: Instant,
    /// When the queue is looked at again.
    retry_at: Option<Instant>,
    memory_poll: Duration,
    /// Since when the first part in the queue has found no room.
    lacks_memory_since: Option<Instant>,
    tidied_at: Instant,
    read_bytes: u64,
    damaged_objects: u64,
    /// The partitions whose reads have stopped waiting since the effects were taken.
    answered: SortedSet<TopicPartition>,
    effects: Vec<Effect>,
}

/// What readers call.
impl ColdReads {
    /// Nothing is in memory yet.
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

    /// As [`ColdReads::read`], for the cell of a client's fetch. `bounds` are what the replica has said of `from`.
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
        // The answer ends with its block, but the log has more.
        let bytes_there = if bytes > 0 { bytes.max(limit.bytes_max) } else { 0 };
        Ok(PartitionRead { bounds, records, bytes, bytes_there, preferred: None, origin })
    }

    /// Reads batches at a cold offset. A read with no room for any still begins to load them.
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
            unreachable!("a piece ends with a batch, so every offset in it leads to one")
        };
        let part = self.cache.get(&key).expect("a block stays for its reader");
        let Some(Content::Block(block)) = &part.content else { unreachable!("a batch lies in a block") };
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

    /// Looks for one batch or one timestamp.
    pub fn find(&mut self, now: Instant, log: &ColdLog, goal: Goal) -> Result<Found, Unread> {
        let found = match self.ask(now, ReaderId::Broker, log, goal)? {
            Outcome::Time(time) => Found::Time(time),
            Outcome::NoneBefore(offset) => Found::NoneBefore(offset),
            Outcome::Batch(key, position) => {
                self.cache.touch(now, key);
                let part = self.cache.get(&key).expect("a block stays for its reader");
                let Some(Content::Block(block)) = &part.content else {
                    unreachable!("a batch lies in a block")
                };
                Found::Batch(block.batch(position, &part.lease))
            }
        };
        self.end_read((log.partition, goal));
        Ok(found)
    }

    /// Whether a read that has answered "later" still waits, so that [`Effect::Answered`] is still to come.
    pub fn is_waiting(&self, partition: TopicPartition, goal: Goal) -> bool {
        self.reads.get(&(partition, goal)).is_some_and(|read| matches!(read.state, ReadState::Waits(..)))
    }

    /// Where to read on, after a read at this offset has just met damaged or lost records.
    pub fn readable_from(&self, partition: TopicPartition, offset: Offset) -> Option<Offset> {
        match self.reads.get(&(partition, Goal::Offset(offset)))?.state {
            ReadState::Answered(Err(Unread::Damaged { next } | Unread::Lost { next }), _) => Some(next),
            _ => None,
        }
    }

    /// The outcome of a read, which begins here unless it is known.
    fn ask(&mut self, now: Instant, reader: ReaderId, log: &ColdLog, goal: Goal) -> Result<Outcome, Unread> {
        let key = (log.partition, goal);
        self.readers.asks(now, reader);
        if let Some(read) = self.reads.get_mut(&key) {
            read.asked_at = now;
            match &mut read.state {
                ReadState::Waits(part, progress) => {
                    // The objects of an old pointer may be deleted.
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
            // The reader has left what was loaded for it here.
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

    /// Moves a part into this reader's queue if it is held up in that of another.
    fn take_over(&mut self, now: Instant, key: Key, reader: ReaderId) {
        let Some(need) = self.needs.get_mut(&key) else { return };
        let Some(ticket) = need.ticket.filter(|ticket| ticket.reader != reader) else { return };
        if self.readers.due(now, ticket.reader, &self.cache, self.settings.memory_bytes).is_none() {
            let source = self.readers.dequeue(ticket, key).expect("a ticket is a place in a queue");
            let ticket = Ticket { reader, ..ticket };
            need.ticket = Some(ticket);
            self.readers.enqueue(ticket, key, source);
        }
    }

    /// Walks on, but not into a part that is known to be damaged.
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

    /// The state of a read whose walk has ended so. It pins its block, or joins those who need its part.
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

    /// Forgets a read. Those who wait for it are woken.
    fn end_read(&mut self, key: ReadKey) {
        let (partition, goal) = key;
        match self.reads.remove(&key).map(|read| read.state) {
            Some(ReadState::Answered(Ok(Outcome::Batch(block, _)), _)) => {
                self.cache.get_mut(&block).expect("a block stays for its reader").pins -= 1;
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

/// The requests to the store.
impl ColdReads {
    /// Asks for the parts whose turn it is. None overtakes one that waits for memory, so a large block is not starved by small ones.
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
            let source = self.readers.dequeue(ticket, key).expect("a ticket is a place in a queue");
            self.needs.get_mut(&key).expect("a part in the queue is needed").ticket = None;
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

    /// Blocks and footers are paid for in advance. Lists and pages are paid for when their size is known.
    fn spend_rate(&mut self, now: Instant, bytes: usize) {
        let Some(rate) = self.settings.bytes_per_second else { return };
        let nanos = bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        self.rate_spent_until = self.rate_spent_until.max(now - RATE_WINDOW) + cost;
    }

    /// Asks for the next parts from an offset on, with what the reads that wait leave of requests, rate and memory.
    /// A reader that is not known to go on gets one part.
    fn read_ahead(&mut self, now: Instant, reader: ReaderId, log: &ColdLog, mut from: Offset, goes_on: bool) {
        let ColdSettings { memory_bytes, block_bytes, .. } = self.settings;
        let is_waited_for =
            self.readers.has_queue(reader) || self.readers.next(now, &self.cache, memory_bytes).is_some();
        // The last quarters are for reads that would have to wait.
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

    /// Takes the answer to a request.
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

    /// The part that a read has waited for is there.
    fn go_on(&mut self, now: Instant, key: ReadKey) {
        let (partition, goal) = key;
        let Some(Read { asked_at, state: ReadState::Waits(_, mut progress) }) = self.reads.remove(&key)
        else {
            unreachable!("only a read that waits needs a part")
        };
        let walked = self.walk(now, &progress.log, goal, &mut progress.cursor);
        let state = self.settle(now, goal, walked, progress);
        if matches!(state, ReadState::Answered(..)) {
            self.answered.insert(partition);
        }
        self.reads.insert(key, Read { asked_at, state });
    }

    /// Ends a read with an error. Without one, its reader begins it again, and so brings the newest pointer.
    fn fail(&mut self, now: Instant, key: ReadKey, told: Option<Unread>) {
        self.end_read(key);
        if let Some(unread) = told {
            self.reads.insert(key, Read { asked_at: now, state: ReadState::Answered(Err(unread), now) });
        }
    }

    /// What readers are told of a failed request; `None` if it is worth another attempt.
    fn judge(&mut self, now: Instant, key: Key, object: ObjectName, failure: Failure) -> Option<Unread> {
        let cause = match failure {
            Failure::Unavailable => return Some(Unread::Unavailable),
            Failure::Missing => "the store does not have it".to_owned(),
            Failure::Damaged(error) => error.to_string(),
        };
        if key.level > Key::FOOTER && key.level < Key::LIST {
            // The page may be one that only an old list names.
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

/// What else the host calls.
impl ColdReads {
    /// Puts other settings in force.
    pub fn configure(&mut self, now: Instant, settings: ColdSettings) {
        if settings.bytes_per_second != self.settings.bytes_per_second {
            self.rate_spent_until = Instant::ZERO;
        }
        self.settings = settings;
        self.cache.make_room(now, ReaderId::Broker, 0, settings.memory_bytes, Rank::Index);
        self.start_gets(now);
    }

    /// Drops all that is known of a partition. Its offsets may come to stand for other records: a deleted topic is restored
    /// under its old id, and a log that is not tiered may be cut.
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

    /// What the host is to do.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        let mut effects = std::mem::take(&mut self.effects);
        effects.extend(std::mem::take(&mut self.answered).iter().copied().map(Effect::Answered));
        effects
    }

    /// Whether [`ColdReads::take_effects`] has something.
    pub const fn has_effects(&self) -> bool {
        !self.effects.is_empty() || !self.answered.is_empty()
    }

    /// When to call [`ColdReads::handle_timeout`].
    pub fn next_timeout(&self) -> Option<Instant> {
        [self.retry_at, self.tidy_at()].into_iter().flatten().min()
    }

    fn tidy_at(&self) -> Option<Instant> {
        if !self.reads.is_empty() {
            return Some(self.tidied_at + TIDY_BUSY);
        }
        (!self.cache.is_empty() || !self.suspects.is_empty()).then(|| self.tidied_at + TIDY_IDLE)
    }

    /// Takes the passing of time. Early and late calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.memory_poll = (self.memory_poll * 2).min(MEMORY_POLL.end);
        }
        if self.tidy_at().is_some_and(|at| at <= now) {
            self.tidied_at = now;
            let is_over = |read: &Read| match read.state {
                ReadState::Waits(..) => now.since(read.asked_at) >= ABANDONED_AFTER,
                ReadState::Answered(Ok(_), at) => now.since(at) >= ANSWER_KEPT,
                // `readable_from` follows the last question.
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

    /// For how long no read has got memory, although one waits for it. Only the host can take an answer back from a client.
    pub fn lacks_memory_for(&self, now: Instant) -> Duration {
        self.lacks_memory_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// What an operator sees.
    pub fn figures(&self) -> ColdFigures {
        ColdFigures {
            memory_bytes: self.cache.bytes(),
            read_bytes: self.read_bytes,
            waiting_reads: self.needs.values().map(|need| need.goals.len()).sum(),
            damaged_objects: self.damaged_objects,
        }
    }

    /// Whether the memory in use is within the limit, or is one block that is larger. A lowered limit takes time to hold.
    pub fn keeps_memory_limit(&self) -> bool {
        self.cache.bytes() <= self.settings.memory_bytes || self.cache.count() == 1
    }

    /// Panics if the machine contradicts itself.
    pub fn assert_invariants(&self) {
        let mut pins = SortedMap::new();
        let mut waiting = 0;
        for ((_, goal), read) in self.reads.iter() {
            match &read.state {
                ReadState::Waits(key, _) => {
                    assert!(
                        self.needs.get(key).is_some_and(|need| need.goals.contains(goal)),
                        "a read needs its part"
                    );
                    waiting += 1;
                }
                ReadState::Answered(Ok(Outcome::Batch(key, _)), _) => *pins.entry(*key).or_default() += 1,
                ReadState::Answered(..) => {}
            }
        }
        assert_eq!(waiting, self.figures().waiting_reads, "only reads that wait need parts");
        for (key, need) in self.needs.iter() {
            let is_queued = need.ticket.is_some_and(|ticket| self.readers.is_queued(ticket, *key));
            let is_on_its_way = self.cache.get(key).is_some_and(|part| part.content.is_none());
            assert!(is_queued != is_on_its_way, "{key:?} is in the queue or on its way");
        }
        assert!(self.needs.is_empty() || self.next_timeout().is_some(), "something moves the queues on");
        self.cache.assert_invariants(&pins);
    }
}

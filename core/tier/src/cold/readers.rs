//! Schedules store requests fairly among readers: each reader has its own queue and a share of the memory.
//!
//! A consumer of many partitions requests a block of each. If all were loaded at once, they would evict each
//! other before a slow consumer fetched them. A block is therefore charged to its reader until that reader has
//! consumed it, and a reader that has used up its share waits.

use super::ReaderId;
use super::cache::{CacheKey, ColdReadCache};
use super::get::GetTarget;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::time::Duration;

/// The blocks of one reader may use at most the memory limit divided by this number.
const MEMORY_SHARE_DIVISOR: usize = 4;

/// A reader that has a block ready but has not read for this long counts as busy or disconnected, and its queue
/// is paused. A reader whose queue has been stalled for this long loses the blocks that it has not used in that
/// time.
pub(super) const READER_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// A position in a reader's request queue. Lower numbers are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueTicket {
    pub(super) reader: ReaderId,
    pub(super) number: u64,
}

/// One reader's queued store requests and recent activity.
#[derive(Debug, Default)]
struct ReaderQueue {
    queue: SortedMap<(u64, CacheKey), GetTarget>,
    last_read_at: Instant,
    /// The value of `last_read_at` when the current head of the queue became the head.
    waiting_since: Instant,
    /// Whether a block has been loaded for this reader since its last read attempt.
    has_new_block: bool,
}

/// The request queues of all readers, from which it selects the next store request. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct ReaderScheduler(SortedMap<ReaderId, ReaderQueue>);

/// Returns the number of bytes that one reader may hold under a total limit of `memory_bytes`.
pub(super) const fn reader_memory_limit(memory_bytes: usize) -> usize {
    memory_bytes / MEMORY_SHARE_DIVISOR
}

impl ReaderScheduler {
    pub(super) fn record_read_attempt(&mut self, now: Instant, id: ReaderId) {
        let reader = self.0.entry(id).or_default();
        (reader.last_read_at, reader.has_new_block) = (now, false);
    }

    pub(super) fn record_block_loaded(&mut self, id: ReaderId) {
        if let Some(reader) = self.0.get_mut(&id) {
            reader.has_new_block = true;
        }
    }

    pub(super) fn enqueue(&mut self, ticket: QueueTicket, key: CacheKey, source: GetTarget) {
        let reader = self.0.entry(ticket.reader).or_default();
        if reader.queue.is_empty() {
            reader.waiting_since = reader.last_read_at;
        }
        reader.queue.insert((ticket.number, key), source);
    }

    pub(super) fn dequeue(&mut self, ticket: QueueTicket, key: CacheKey) -> Option<GetTarget> {
        let (reader, queue_key) = (self.0.get_mut(&ticket.reader)?, (ticket.number, key));
        if reader.queue.first_key_value().is_some_and(|(first, _)| *first == queue_key) {
            reader.waiting_since = reader.last_read_at;
        }
        reader.queue.remove(&queue_key)
    }

    pub(super) fn is_queued(&self, ticket: QueueTicket, key: CacheKey) -> bool {
        self.0.get(&ticket.reader).is_some_and(|reader| reader.queue.contains_key(&(ticket.number, key)))
    }

    pub(super) fn has_queued_requests(&self, id: ReaderId) -> bool {
        self.0.get(&id).is_some_and(|reader| !reader.queue.is_empty())
    }

    /// Returns the ticket, key and size of the first request in a reader's queue. Returns `None` if the queue
    /// is empty, the reader is idle, or the request would exceed the reader's memory share.
    pub(super) fn eligible_head(
        &self,
        now: Instant,
        id: ReaderId,
        cache: &ColdReadCache,
        limit: usize,
    ) -> Option<(QueueTicket, CacheKey, usize)> {
        let reader = self.0.get(&id)?;
        let (&(number, key), source) = reader.queue.first_key_value()?;
        let (bytes, charged_bytes) = (source.reservation_bytes(limit), cache.bytes_charged_to(id));
        let is_idle = reader.has_new_block && now.since(reader.last_read_at) >= READER_IDLE_TIMEOUT;
        let exceeds_share = key.level == CacheKey::BLOCK
            && charged_bytes > 0
            && charged_bytes + bytes > reader_memory_limit(limit);
        (!is_idle && !exceeds_share).then_some((QueueTicket { reader: id, number }, key, bytes))
    }

    /// Selects the next request to send: the eligible one whose reader holds the fewest bytes and, among
    /// equals, the oldest.
    pub(super) fn next(
        &self,
        now: Instant,
        cache: &ColdReadCache,
        limit: usize,
    ) -> Option<(QueueTicket, CacheKey, usize)> {
        let eligible = self.0.keys().filter_map(|id| self.eligible_head(now, *id, cache, limit));
        eligible.min_by_key(|(ticket, ..)| (cache.bytes_charged_to(ticket.reader), ticket.number))
    }

    /// Releases the unused blocks that stall a reader's queue by filling its share, and removes the readers
    /// that have neither queued requests nor blocks.
    pub(super) fn release_stale_blocks(&mut self, cache: &mut ColdReadCache) {
        self.0.retain(|id, reader| {
            if !reader.queue.is_empty()
                && reader.last_read_at.since(reader.waiting_since) >= READER_IDLE_TIMEOUT
            {
                cache.release(*id, |_, used_at| reader.last_read_at.since(used_at) >= READER_IDLE_TIMEOUT);
            }
            !reader.queue.is_empty() || cache.bytes_charged_to(*id) > 0
        });
    }
}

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

/// A client's share of the read cache is the memory limit divided by this number. A client that holds no blocks
/// may still load one block that is larger than its share.
const MEMORY_SHARE_DIVISOR: usize = 4;

/// The timeout for two kinds of stalled reader:
///
/// - If a block has been loaded for a reader that has not tried to read for this long, its queued store
///   requests are paused, because it is busy or disconnected.
/// - If a reader keeps reading but its request queue has not advanced for this long, the blocks that it has not
///   used in that time no longer count against its memory share.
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
    /// The time from which the wait of the first queued request is measured, to detect a queue that does not
    /// advance. When a request becomes first, this is set to the time of the reader's latest read attempt.
    waiting_since: Instant,
    /// Whether a block has been loaded for this reader since its last read attempt.
    has_new_block: bool,
}

/// The queues of object store requests of all readers. The scheduler selects the next request so that readers
/// share the memory fairly; see the [module](self).
#[derive(Debug, Default)]
pub(super) struct ReaderScheduler(SortedMap<ReaderId, ReaderQueue>);

/// Returns one reader's share of the read cache: the number of bytes of blocks that it may hold under a total
/// limit of `memory_bytes`.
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

    pub(super) fn enqueue(&mut self, ticket: QueueTicket, key: CacheKey, target: GetTarget) {
        let reader = self.0.entry(ticket.reader).or_default();
        if reader.queue.is_empty() {
            reader.waiting_since = reader.last_read_at;
        }
        reader.queue.insert((ticket.number, key), target);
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

    /// Returns the first request in the queue of reader `id` if it may be sent now: its queue position, its
    /// cache key, and the bytes to reserve for it.
    ///
    /// Returns `None` in these cases:
    ///
    /// - The queue is empty.
    /// - The reader has not tried to read for `READER_IDLE_TIMEOUT`, and a block has been loaded for it since
    ///   its last attempt.
    /// - The reader already holds blocks, and the requested block would exceed its share of the memory `limit`.
    pub(super) fn eligible_head(
        &self,
        now: Instant,
        id: ReaderId,
        cache: &ColdReadCache,
        limit: usize,
    ) -> Option<(QueueTicket, CacheKey, usize)> {
        let reader = self.0.get(&id)?;
        let (&(number, key), target) = reader.queue.first_key_value()?;
        let (bytes, charged_bytes) = (target.reservation_bytes(limit), cache.bytes_charged_to(id));
        let is_idle = reader.has_new_block && now.since(reader.last_read_at) >= READER_IDLE_TIMEOUT;
        let exceeds_share = key.level == CacheKey::BLOCK
            && charged_bytes > 0
            && charged_bytes + bytes > reader_memory_limit(limit);
        (!is_idle && !exceeds_share).then_some((QueueTicket { reader: id, number }, key, bytes))
    }

    /// Selects the next store request to send, and returns its queue position, cache key and size. Among the
    /// queue heads that may be sent now, it prefers the reader that holds the fewest bytes, and then the oldest
    /// request.
    pub(super) fn select_next(
        &self,
        now: Instant,
        cache: &ColdReadCache,
        limit: usize,
    ) -> Option<(QueueTicket, CacheKey, usize)> {
        let eligible = self.0.keys().filter_map(|id| self.eligible_head(now, *id, cache, limit));
        eligible.min_by_key(|(ticket, ..)| (cache.bytes_charged_to(ticket.reader), ticket.number))
    }

    /// Unblocks each reader that has kept trying to read for `READER_IDLE_TIMEOUT` while its request queue did
    /// not advance. The blocks that it has not used in that time no longer count against its memory share. Also
    /// removes the readers that have neither queued requests nor blocks.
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

//! Schedules store requests fairly among readers: each reader has its own queue and a share of the memory.
//!
//! A consumer of many partitions requests a block of each. If all were loaded at once, they would evict each
//! other before a slow consumer fetched them. A block is therefore charged to its reader until that reader has
//! consumed it, and a reader that has used up its share waits.

use super::ReaderId;
use super::cache::{Cache, Key};
use super::get::Source;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::time::Duration;

/// The blocks of one reader may use at most the memory limit divided by this number.
const MEMORY_SHARE: usize = 4;

/// A reader that has a block ready but has not read for this long counts as busy or disconnected, and its queue
/// is paused. A reader whose queue has been stalled for this long loses the blocks that it has not used in that
/// time.
pub(super) const AWAY_AFTER: Duration = Duration::from_secs(1);

/// A position in a reader's request queue. Lower numbers are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) reader: ReaderId,
    pub(super) number: u64,
}

/// One reader's queued store requests and recent activity.
#[derive(Debug, Default)]
struct Reader {
    queue: SortedMap<(u64, Key), Source>,
    asked_at: Instant,
    /// The value of `last_read_at` when the current head of the queue became the head.
    waits_since: Instant,
    /// Whether a block has been loaded for this reader since its last read attempt.
    has_news: bool,
}

/// The request queues of all readers, from which it selects the next store request. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Readers(SortedMap<ReaderId, Reader>);

/// Returns the number of bytes that one reader may hold under a total limit of `memory_bytes`.
pub(super) const fn share(memory_bytes: usize) -> usize {
    memory_bytes / MEMORY_SHARE
}

impl Readers {
    pub(super) fn asks(&mut self, now: Instant, id: ReaderId) {
        let reader = self.0.entry(id).or_default();
        (reader.asked_at, reader.has_news) = (now, false);
    }

    pub(super) fn has_news(&mut self, id: ReaderId) {
        if let Some(reader) = self.0.get_mut(&id) {
            reader.has_news = true;
        }
    }

    pub(super) fn enqueue(&mut self, ticket: Ticket, key: Key, source: Source) {
        let reader = self.0.entry(ticket.reader).or_default();
        if reader.queue.is_empty() {
            reader.waits_since = reader.asked_at;
        }
        reader.queue.insert((ticket.number, key), source);
    }

    pub(super) fn dequeue(&mut self, ticket: Ticket, key: Key) -> Option<Source> {
        let (reader, place) = (self.0.get_mut(&ticket.reader)?, (ticket.number, key));
        if reader.queue.first_key_value().is_some_and(|(first, _)| *first == place) {
            reader.waits_since = reader.asked_at;
        }
        reader.queue.remove(&place)
    }

    pub(super) fn is_queued(&self, ticket: Ticket, key: Key) -> bool {
        self.0.get(&ticket.reader).is_some_and(|reader| reader.queue.contains_key(&(ticket.number, key)))
    }

    pub(super) fn has_queue(&self, id: ReaderId) -> bool {
        self.0.get(&id).is_some_and(|reader| !reader.queue.is_empty())
    }

    /// Returns the ticket, key and size of the first request in a reader's queue. Returns `None` if the queue
    /// is empty, the reader is idle, or the request would exceed the reader's memory share.
    pub(super) fn due(
        &self,
        now: Instant,
        id: ReaderId,
        cache: &Cache,
        limit: usize,
    ) -> Option<(Ticket, Key, usize)> {
        let reader = self.0.get(&id)?;
        let (&(number, key), source) = reader.queue.first_key_value()?;
        let (bytes, held) = (source.bytes(limit), cache.held_by(id));
        let is_away = reader.has_news && now.since(reader.asked_at) >= AWAY_AFTER;
        let has_share = key.level == Key::BLOCK && held > 0 && held + bytes > share(limit);
        (!is_away && !has_share).then_some((Ticket { reader: id, number }, key, bytes))
    }

    /// Selects the next request to send: the eligible one whose reader holds the fewest bytes and, among
    /// equals, the oldest.
    pub(super) fn next(&self, now: Instant, cache: &Cache, limit: usize) -> Option<(Ticket, Key, usize)> {
        let due = self.0.keys().filter_map(|id| self.due(now, *id, cache, limit));
        due.min_by_key(|(ticket, ..)| (cache.held_by(ticket.reader), ticket.number))
    }

    /// Releases the unused blocks that stall a reader's queue by filling its share, and removes the readers
    /// that have neither queued requests nor blocks.
    pub(super) fn tidy(&mut self, cache: &mut Cache) {
        self.0.retain(|id, reader| {
            if !reader.queue.is_empty() && reader.asked_at.since(reader.waits_since) >= AWAY_AFTER {
                cache.release(*id, |_, used_at| reader.asked_at.since(used_at) >= AWAY_AFTER);
            }
            !reader.queue.is_empty() || cache.held_by(*id) > 0
        });
    }
}

//! Whose turn it is at the store: each reader has a queue of its own, and a share of the memory.
//!
//! A consumer of many partitions asks for a block of each. If all were loaded, they would drive each other out before a slow
//! consumer came back for them. So a block belongs to its reader until that has read it, and a reader that has its share waits.

use super::ReaderId;
use super::cache::{Cache, Key};
use super::get::Source;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::time::Duration;

/// The blocks of one reader take up one in so many bytes of the memory at most.
const MEMORY_SHARE: usize = 4;

/// A reader that has not come for a block in this time is busy, or gone. One that asks for so long in vain wants other blocks.
pub(super) const AWAY_AFTER: Duration = Duration::from_secs(1);

/// A place in a reader's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) reader: ReaderId,
    pub(super) number: u64,
}

#[derive(Debug, Default)]
struct Reader {
    queue: SortedMap<(u64, Key), Source>,
    asked_at: Instant,
    /// When it last asked before the present first part of its queue became the first.
    waits_since: Instant,
    /// Whether a block has arrived for it since it last asked.
    has_news: bool,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Readers(SortedMap<ReaderId, Reader>);

/// The bytes that one reader may hold, of a limit of `memory_bytes`.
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

    /// The first part in a reader's queue and its size, unless the reader is away or has its share.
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

    /// What is asked for next: a part of the reader that holds least, and among equals the oldest.
    pub(super) fn next(&self, now: Instant, cache: &Cache, limit: usize) -> Option<(Ticket, Key, usize)> {
        let due = self.0.keys().filter_map(|id| self.due(now, *id, cache, limit));
        due.min_by_key(|(ticket, ..)| (cache.held_by(ticket.reader), ticket.number))
    }

    /// Takes the blocks away that keep a reader from what it asks for now, and forgets the readers that have nothing.
    pub(super) fn tidy(&mut self, cache: &mut Cache) {
        self.0.retain(|id, reader| {
            if !reader.queue.is_empty() && reader.asked_at.since(reader.waits_since) >= AWAY_AFTER {
                cache.release(*id, |_, used_at| reader.asked_at.since(used_at) >= AWAY_AFTER);
            }
            !reader.queue.is_empty() || cache.held_by(*id) > 0
        });
    }
}

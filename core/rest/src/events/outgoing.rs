//! Buffers large events while they are being sent. Connections receive such an event in fragments, so the node
//! can reclaim the memory if a client stops reading.

use super::StreamId;
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::time::Duration;

/// The maximum number of bytes of an event that are passed to a connection at once.
pub const FRAGMENT_BYTES: usize = 32 << 10;

/// A buffered event may be evicted to free memory once its client has read nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(1);
/// A buffered event may be evicted to free memory once it is this old, even if its client is still reading.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The buffer of large events that are being sent. It holds at most one event per stream, and all streams share
/// one memory limit.
#[derive(Debug)]
pub struct OutgoingEvents {
    events: SortedMap<StreamId, BufferedEvent>,
    /// The bytes reserved for each stream whose event is still being encoded.
    reserved: SortedMap<StreamId, usize>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct BufferedEvent {
    text: Box<[u8]>,
    sent_bytes: usize,
    stored_at: Instant,
    last_read_at: Instant,
}

impl OutgoingEvents {
    pub const fn new(bytes_max: usize) -> Self {
        Self { events: SortedMap::new(), reserved: SortedMap::new(), bytes: 0, bytes_max }
    }

    /// Evicts buffered events that are too old or whose clients have stopped reading, least recently read
    /// first, until `bytes` more fit within the memory limit. Returns whether they fit. Any size fits into an
    /// empty buffer.
    fn free_capacity(&mut self, bytes: usize, now: Instant) -> bool {
        debug_assert_eq!(
            self.bytes,
            self.events
                .values()
                .map(|event| event.text.len())
                .chain(self.reserved.values().copied())
                .sum::<usize>(),
            "the byte count covers all events and reservations"
        );
        while self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            let evictable = self.events.iter().filter(|(_, event)| {
                now.since(event.last_read_at) >= STALL_MAX || now.since(event.stored_at) >= AGE_MAX
            });
            let Some((&slowest, _)) = evictable.min_by_key(|(_, event)| event.last_read_at) else {
                return false;
            };
            self.remove(slowest);
        }
        true
    }

    /// Reserves `bytes` of buffer memory for an event that `stream` is about to encode, until the stream stores
    /// the event or is removed. Replaces the stream's earlier event or reservation. Returns `false` if there is
    /// not enough capacity, even after evicting stalled and old events.
    pub fn reserve(&mut self, stream: StreamId, bytes: usize, now: Instant) -> bool {
        self.remove(stream);
        let fits = self.free_capacity(bytes, now);
        if fits {
            self.bytes += bytes;
            self.reserved.insert(stream, bytes);
        }
        fits
    }

    /// Buffers the encoded event `text` for a stream, and replaces the stream's reservation or earlier event.
    /// Returns `false` if there is not enough capacity, even after evicting stalled and old events.
    pub fn store(&mut self, stream: StreamId, text: Vec<u8>, now: Instant) -> bool {
        self.remove(stream);
        let fits = self.free_capacity(text.len(), now);
        if fits {
            self.bytes += text.len();
            self.events.insert(
                stream,
                BufferedEvent { text: text.into(), sent_bytes: 0, stored_at: now, last_read_at: now },
            );
        }
        fits
    }

    /// Removes and returns the next fragment, at most `FRAGMENT_BYTES`, of a stream's buffered event. Returns
    /// `None` if the stream has no buffered event. If the caller still expects more bytes, the event was
    /// evicted, and the stream must end.
    pub fn next_fragment(&mut self, stream: StreamId, now: Instant) -> Option<Bytes> {
        let event = self.events.get_mut(&stream)?;
        let end = event.text.len().min(event.sent_bytes + FRAGMENT_BYTES);
        // Copy the bytes, because a slice would keep the entire event in memory.
        let fragment = Bytes::copy_from_slice(&event.text[event.sent_bytes..end]);
        event.sent_bytes = end;
        event.last_read_at = now;
        if end == event.text.len() {
            self.remove(stream);
        }
        Some(fragment)
    }

    pub fn remove(&mut self, stream: StreamId) {
        self.bytes -= self.reserved.remove(&stream).unwrap_or(0);
        self.bytes -= self.events.remove(&stream).map_or(0, |event| event.text.len());
    }
}

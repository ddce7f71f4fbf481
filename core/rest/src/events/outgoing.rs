//! Large events on their way out. They wait here and leave in pieces, so that the node can take the memory back from a client
//! that does not read.

use super::StreamId;
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::time::Duration;

/// The most that a connection is given at once.
pub const PIECE_BYTES: usize = 32 << 10;

/// An event may have to give way to another if its client has taken nothing for this time, or has not taken all in the next.
const STALL_MAX: Duration = Duration::from_secs(1);
const AGE_MAX: Duration = Duration::from_secs(10);

/// At most one large event for each stream, within one limit.
#[derive(Debug)]
pub struct Outgoing {
    events: SortedMap<StreamId, Event>,
    /// Room for the events that are being made.
    reserved: SortedMap<StreamId, usize>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Event {
    text: Box<[u8]>,
    sent: usize,
    stored_at: Instant,
    taken_at: Instant,
}

impl Outgoing {
    pub const fn new(bytes_max: usize) -> Self {
        Self { events: SortedMap::new(), reserved: SortedMap::new(), bytes: 0, bytes_max }
    }

    /// Whether `bytes` more fit. If not, it first drops the events whose clients have taken nothing for the longest time.
    fn make_room(&mut self, bytes: usize, now: Instant) -> bool {
        while self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            let old = self.events.iter().filter(|(_, event)| {
                now.since(event.taken_at) >= STALL_MAX || now.since(event.stored_at) >= AGE_MAX
            });
            let Some((&slowest, _)) = old.min_by_key(|(_, event)| event.taken_at) else { return false };
            self.remove(slowest);
        }
        true
    }

    /// Holds room for a stream until it stores its event, or is removed. Returns whether there was any.
    pub fn reserve(&mut self, stream: StreamId, bytes: usize, now: Instant) -> bool {
        self.remove(stream);
        let fits = self.make_room(bytes, now);
        if fits {
            self.bytes += bytes;
            self.reserved.insert(stream, bytes);
        }
        fits
    }

    /// Keeps `text` for a stream, unless there is no room.
    pub fn store(&mut self, stream: StreamId, text: Vec<u8>, now: Instant) -> bool {
        self.remove(stream);
        let fits = self.make_room(text.len(), now);
        if fits {
            self.bytes += text.len();
            self.events.insert(stream, Event { text: text.into(), sent: 0, stored_at: now, taken_at: now });
        }
        fits
    }

    /// The next piece. `None` before the last one means that the event was dropped, and the stream must end.
    pub fn next_piece(&mut self, stream: StreamId, now: Instant) -> Option<Bytes> {
        let event = self.events.get_mut(&stream)?;
        let end = event.text.len().min(event.sent + PIECE_BYTES);
        // A slice would keep the whole event in memory.
        let piece = Bytes::copy_from_slice(&event.text[event.sent..end]);
        event.sent = end;
        event.taken_at = now;
        if end == event.text.len() {
            self.remove(stream);
        }
        Some(piece)
    }

    pub fn remove(&mut self, stream: StreamId) {
        self.bytes -= self.reserved.remove(&stream).unwrap_or(0);
        self.bytes -= self.events.remove(&stream).map_or(0, |event| event.text.len());
    }
}

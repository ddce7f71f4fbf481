//! Streams records as server-sent events. This module parses stream requests, encodes event ids, and decides
//! which stream receives which record.
//!
//! The fetching and waiting happen in `node/http/src/records/events/`.

mod cursor;
mod frames;
mod hub;
mod outgoing;
mod request;

pub use cursor::{Cursor, IdScope, Place};
pub use frames::{Gap, GapCause, Notice, begin_record, end_event, retry_after, retry_later};
pub use hub::{
    Answer, Effect, Hub, Job, Leadership, MemoryLimits, PATIENCE, Page, Question, QueueId, ReaderId, Source,
    Step, StreamId, Subscription, Wait, WaitCause,
};
pub use outgoing::{Outgoing, PIECE_BYTES};
pub use request::{PARTITIONS_MAX, Selection, Start, StreamRequest};

//! Streams records as server-sent events. This module parses stream requests, encodes event ids, and decides
//! which stream receives which record.
//!
//! The fetching and waiting happen in `node/http/src/records/events/`.

mod cursor;
mod fingerprint;
mod frames;
mod hub;
mod outgoing;
mod request;

pub use cursor::{IdScope, StreamCursor, StreamPosition};
pub use fingerprint::{PrecedingRecord, RecordFingerprint};
pub use frames::{ControlEvent, GapCause, OffsetGap, end_event, retry_after, retry_later, start_record};
pub use hub::{
    HubEffect, LeaderAndEpoch, LeaderJob, LeaderQuery, LeaderReply, METADATA_PROPAGATION_MAX,
    PageCacheLimits, PartitionSource, QueueId, ReaderId, RecordPage, STALL_REPORT_DELAY, StallCause,
    StreamHub, StreamId, StreamStall, StreamStep, StreamSubscription,
};
pub use outgoing::{FRAGMENT_BYTES, OutgoingEvents};
pub use request::{PARTITIONS_MAX, PartitionSelection, StreamRequest, StreamStart};

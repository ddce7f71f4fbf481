//! Writing records: from a request's body to batches, and from their outcomes to the answer.
//!
//! ```text
//! body ─▶ v2::parse ───────────┬─▶ Target::check ─▶ Queues ─▶ leaders ─▶ Outcome ─▶ v2::answer, v3::Reporter
//!     └─▶ Splitter ─▶ v3::parse ┘
//! ```

mod fields;
mod partition_queue;
mod queues;
mod reader;
mod splitter;
mod target;
pub mod v2;
pub mod v3;

pub use partition_queue::{Attempt, Reply};
pub use queues::{Leaders, Leadership, Link, Queues, STALLED_BYTES_MAX, Shipment, Submission, TICK};
pub use splitter::Splitter;
pub use target::Target;

use crate::{Code, Problem};
use highwater_core::client::producer::NewRecord;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// The most records in a request that is no chunked stream.
pub const RECORDS_MAX: usize = 100_000;

/// The most headers in a request of version 2, or in a record of version 3.
pub const HEADERS_MAX: usize = 200_000;

/// About what a record or a header takes in memory besides its data, with its part of the answer.
const ITEM_BYTES: usize = 200;

/// A record as a caller has sent it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Draft {
    /// The partition, if the caller has named one.
    pub partition: Option<PartitionIndex>,
    /// A key or a value with a schema is JSON until it is encoded.
    pub record: NewRecord,
}

/// Estimates, before a text is parsed, what its records can take in memory. `{}` is a record, so the length does not tell.
pub fn memory_bytes_of(text: &[u8]) -> usize {
    let objects = memchr::memchr_iter(b'{', text).count();
    text.len() + objects.min(RECORDS_MAX + HEADERS_MAX) * ITEM_BYTES
}

fn too_many_records() -> Problem {
    Problem::new(Code::TooLarge, format!("a request may have {RECORDS_MAX} records; send fewer at once"))
}

/// Where a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Its partition.
    pub partition: PartitionIndex,
    /// Its offset.
    pub offset: Offset,
    /// The time that consumers see.
    pub timestamp: Timestamp,
}

/// What became of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All in-sync replicas have it.
    Stored(Stored),
    /// It is not stored, for this reason.
    Refused(Arc<Problem>),
    /// It is not stored, because an earlier record of its request and partition was refused.
    Skipped,
    /// It may be stored or not. The text says why no leader has acknowledged it.
    Unknown(Arc<str>),
}

impl Outcome {
    /// Where the record is, or what its caller is told instead.
    pub fn result(&self) -> Result<Stored, Problem> {
        let message = match self {
            Self::Stored(stored) => return Ok(*stored),
            Self::Refused(problem) => return Err(Problem::clone(problem)),
            Self::Skipped => {
                "The record is not stored, because one before it was refused. Send it again.".to_owned()
            }
            Self::Unknown(why) => format!("{why}; send the record again, which may store it twice"),
        };
        Err(Problem::new(Code::Unavailable, message))
    }
}

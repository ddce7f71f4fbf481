//! The produce path of the REST API: parses request bodies, batches their records, and builds responses from
//! the outcomes.
//!
//! ```text
//! body ─▶ v2::parse ──────────────────┬─▶ ProduceTarget::check ─▶ ProduceQueues ─▶ leaders ─▶ RecordOutcome
//!     └─▶ RecordSplitter ─▶ v3::parse ┘
//!
//! RecordOutcome ─▶ v2::build_response, v3::ReportWriter
//! ```

mod fields;
mod partition_queue;
mod queues;
mod reader;
mod splitter;
mod target;
pub mod v2;
pub mod v3;

pub use partition_queue::{BatchAttempt, BatchReply};
pub use queues::{
    LeaderLookup, LeaderStatus, OutgoingProduce, ProduceLink, ProduceQueues, ProduceSubmission,
    STALLED_BYTES_MAX, TICK_INTERVAL,
};
pub use splitter::RecordSplitter;
pub use target::ProduceTarget;

use crate::{RestApiError, RestErrorCode};
use bytes::Bytes;
use highwater_core::client::producer::NewRecord;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// The maximum number of records in a produce request, unless its body is a chunked stream.
pub const RECORDS_MAX: usize = 100_000;

/// The maximum number of record headers in a version 2 request, or in one version 3 record.
pub const HEADERS_MAX: usize = 200_000;

/// The approximate memory overhead of one record or header, excluding its data but including its share of the
/// response.
const ITEM_BYTES: usize = 200;

/// A record as parsed from a produce request, before schema encoding and partition assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordDraft {
    /// The partition, if the caller specified one.
    pub partition: Option<PartitionIndex>,
    /// The record's contents. A key or value that has a schema holds JSON until it is encoded.
    pub record: NewRecord,
}

/// Estimates the memory that the records in a JSON text can need, before the text is parsed. The length alone
/// is not enough, because even `{}` is a record.
pub fn estimate_memory_bytes(text: &[u8]) -> usize {
    let objects = memchr::memchr_iter(b'{', text).count();
    text.len() + objects.min(RECORDS_MAX + HEADERS_MAX) * ITEM_BYTES
}

fn too_many_records() -> RestApiError {
    RestApiError::new(
        RestErrorCode::TooLarge,
        format!("a request may have {RECORDS_MAX} records; send fewer at once"),
    )
}

/// The partition, offset and timestamp of a successfully produced record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducedRecord {
    /// The partition that contains the record.
    pub partition: PartitionIndex,
    /// The record's offset in the partition.
    pub offset: Offset,
    /// The record's timestamp as consumers see it.
    pub timestamp: Timestamp,
}

/// The result of producing one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordOutcome {
    /// All in-sync replicas have stored the record.
    Stored(ProducedRecord),
    /// The record was rejected with this error, and is not stored.
    Rejected(Arc<RestApiError>),
    /// The record is not stored, because an earlier record of the same request and partition failed.
    Skipped,
    /// The record may or may not be stored. The text explains why no leader acknowledged it.
    Unknown(Arc<str>),
}

impl RecordOutcome {
    /// Returns the metadata of the stored record, or the error to send to the caller.
    pub fn result(&self) -> Result<ProducedRecord, RestApiError> {
        let message = match self {
            Self::Stored(stored) => return Ok(*stored),
            Self::Rejected(error) => return Err(RestApiError::clone(error)),
            Self::Skipped => {
                "The record is not stored, because one before it was refused. Send it again.".to_owned()
            }
            Self::Unknown(reason) => format!("{reason}; send the record again, which may store it twice"),
        };
        Err(RestApiError::new(RestErrorCode::Unavailable, message))
    }
}

/// Returns the bytes that a produce request stores for the valid JSON `json`.
pub(crate) fn stored_json(json: &[u8]) -> Result<Bytes, RestApiError> {
    reader::JsonReader::new(json, RestErrorCode::BadRequest)?.json()
}

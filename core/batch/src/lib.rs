//! Validates, builds and reads record batches in Kafka's record format 2.
//!
//! [`validate`] checks a producer's batch once, before any lock is taken, and only the [`ValidBatch`] that it
//! returns can be appended. The log stores the record bytes as the producer sent them, unless
//! `compression.type` requires another codec. [`stamp`] changes only the header: the base offset, the leader
//! epoch and, if necessary, the timestamp fields and the CRC. [`records`] reads a stored batch, and a
//! [`BatchBuilder`] builds the broker's own batches.
//!
//! Checks that depend on the log, such as those of offsets and producer sequences, belong to the replica state
//! machine. Like Kafka 4, this crate rejects the older formats 0 and 1 (KIP-724).
//!
//! ```text
//!  0        8       12      16    17   21     23         27       35       43      51     53     57     61
//!  | base   | length| leader|magic| CRC| attri| last     | base   | max    | pro-  | pro- | base | record| records
//!  | offset |       | epoch |     |    | butes| offset   | time-  | time-  | ducer | ducer| se-  | count |
//!  |        |       |       |     |    |      | delta    | stamp  | stamp  | id    | epoch|quence|       |
//!  '-------- prefix --------'          '-- CRC-32C covers everything from the attributes on
//! ```
//!
//! This is the only code that iterates over every record, so it is a separate crate that the compiler optimises
//! for speed. [`ids`] and [`time`] live here because batches need them. `highwater-core` re-exports the whole
//! crate.
//!
//! **This crate is internal.** Its items are public only so that Highwater's other crates can use them, and
//! they change without notice. Rustdoc therefore hides them, unless `RUSTDOCFLAGS` contains
//! `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod ids;
pub mod time;

mod builder;
mod compression;
mod content;
mod error;
mod foreign;
mod header;
mod lz4_frame;
mod records;
mod replicated;
mod scan;
mod snappy;
mod stamp;
mod validate;
pub mod varint;

pub use builder::BatchBuilder;
pub use compression::{Codec, Compression, DecompressionScratch};
pub use content::{BatchContent, TransactionMarker, TransactionNumber};
pub use error::{BatchError, RecordError};
pub use foreign::{ForeignBatchError, ForeignBatches, parse_foreign_batches};
pub use header::{BatchAttributes, BatchHeader, HeaderError, TimestampType, crc32c, is_crc_valid};
pub use records::{Header, Record, RecordIter, complete_batches, records};
pub use replicated::{ReplicatedBatchError, parse_replicated_batches};
pub use stamp::{StampedBatch, stamp};
pub use validate::{Recompression, ValidBatch, ValidationRules, validate, validate_borrowing, validate_with};

/// The size of a batch header, which precedes the records.
pub const HEADER_BYTES: usize = 61;

/// The size of the batch fields before the magic byte: base offset, length and leader epoch. The CRC does not
/// cover these fields.
pub const PREFIX_BYTES: usize = 16;

/// The number of bytes that a batch's length field excludes: the base offset and the length field itself.
pub(crate) const LENGTH_OVERHEAD_BYTES: usize = 12;

/// The magic byte of record format 2, the only format that the broker writes or serves.
pub const MAGIC: i8 = 2;

/// The position in a batch of the first byte that the CRC covers.
pub(crate) const CRC_COVERAGE_START: usize = 21;

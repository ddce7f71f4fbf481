//! Record batches in Kafka's format 2: how they are checked, built and read.
//!
//! [`validate`] checks the batch of a producer once, before any lock is taken, and only the [`ValidBatch`] that it
//! returns can be appended. The bytes are stored as the producer sent them, unless `compression.type` asks for another
//! codec: [`stamp`] only puts the leader's offset and epoch in front. [`records`] reads a stored batch, and a
//! [`Builder`] writes the broker's own.
//!
//! This module does not check what depends on the log, such as offsets and the sequences of producers: see
//! the replica machine. It refuses the older formats 0 and 1, as Kafka 4 does (KIP-724).
//!
//! ```text
//!  0        8       12      16    17   21    23         27       35       43      51     53     57     61
//!  | base   | length| leader|magic| CRC| attri| last     | base   | max    | pro-  | pro- | base | record| records
//!  | offset |       | epoch |     |    | butes| offset   | time-  | time-  | ducer | ducer| se-  | count |
//!  |        |       |       |     |    |      | delta    | stamp  | stamp  | id    | epoch| quence       |
//!  '--- prefix, not under CRC ---' CRC-32C covers everything from the attributes on
//! ```
//!
//! This is the only code that walks over every record, so it is a crate of its own, which the compiler optimises for speed.
//! [`ids`] and [`time`] are here because batches need them. `highwater-core` offers all of it under its own name.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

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

pub use builder::Builder;
pub use compression::{Codec, Compression, Scratch};
pub use content::{Content, Marker, TransactionNumber};
pub use error::{BatchError, RecordError};
pub use foreign::{Foreign, ForeignFault, foreign};
pub use header::{Attributes, BatchHeader, HeaderError, TimestampType, crc_holds, crc32c};
pub use records::{Header, Record, Records, records, whole_batches};
pub use replicated::{ReplicatedError, replicated};
pub use stamp::{StampedBatch, stamp};
pub use validate::{Recompression, Rules, ValidBatch, validate, validate_borrowing, validate_with};

/// The bytes of a batch before its records.
pub const HEADER_BYTES: usize = 61;

/// The bytes in front of the magic: base offset, length, leader epoch. The CRC does not cover them.
pub const PREFIX_BYTES: usize = 16;

/// The bytes that the length field does not count: base offset and the length itself.
pub(crate) const LENGTH_OVERHEAD_BYTES: usize = 12;

/// The only format that is written or served.
pub const MAGIC: i8 = 2;

/// Where the bytes that the CRC covers begin.
pub(crate) const CRC_FROM: usize = 21;

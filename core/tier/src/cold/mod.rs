//! Reads of records that only the store has: one machine for all partitions and readers of a node.
//!
//! ```text
//!  read ──▶ the cache has the block ──▶ batches
//!    └────▶ it has not ──▶ "later" ──▶ queue ──▶ Get: list, pages, footer, block ──▶ Answered ──▶ the reader reads again
//! ```
//!
//! The host's part:
//!
//! 1. Where [`Replica::cold_pointer`] has a pointer, it takes [`ColdLog::of`] the replica, and calls [`ColdReads::fetch`],
//!    [`ColdReads::read`] or a [`TimeSearch`].
//! 2. After "later" it sets a watch (`Input::WatchStore`) and then asks [`ColdReads::is_waiting`]. If the read no longer waits,
//!    the answer has overtaken the watch, and the host gives the replica `Input::StoreAnswered` itself.
//! 3. After each call it carries out [`ColdReads::take_effects`], and arms [`ColdReads::next_timeout`].
//! 4. It calls [`ColdReads::forget`] when a replica goes, or its pointer is no longer a tiered one.
//!
//! What always holds:
//!
//! - One limit covers blocks on their way, in the cache and in answers. Only a block that is larger than the limit exceeds it,
//!   and that one is alone in memory.
//! - The reads of one reader get memory in the order in which they began, and the reader that holds least goes first.
//! - A block stays until its reader has had time to come back, and longer if no reader with less needs the room.
//! - A read goes on when its fetch has ended. Those who want the same block share one request.
//! - Objects never change, so the cache is ordered by offsets, and a new pointer costs no request.

mod block;
mod cache;
mod get;
mod readers;
mod reads;
mod search;
mod walk;

pub use get::{Get, Loaded};
pub use reads::ColdReads;
pub use search::{Found, TimeSearch, TimedRecord};

use crate::names::ObjectName;
use bytes::Bytes;
use highwater_core::config::TieringConfig;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{Aborted, Isolation, Replica};
use highwater_core::tier::Pointer;
use highwater_core::time::Timestamp;

/// What cold reads may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdSettings {
    /// `highwater.tiering.read.memory.bytes`
    pub memory_bytes: usize,
    /// How many requests may be under way (`remote.log.reader.threads`).
    pub gets_max: usize,
    /// `remote.log.manager.fetch.max.bytes.per.second`
    pub bytes_per_second: Option<u64>,
    /// `highwater.tiering.block.bytes`. A piece that is no larger is read with one request.
    pub block_bytes: usize,
}

/// Who reads. Readers share the memory and the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReaderId {
    /// The broker itself, for a search or a share group. Its blocks belong to nobody.
    Broker,
    /// The fetches of one connection.
    Client(u64),
}

impl ColdSettings {
    /// Those of a broker.
    pub const fn of(config: &TieringConfig) -> Self {
        Self {
            memory_bytes: config.read_memory_bytes,
            gets_max: config.reads_max,
            bytes_per_second: config.fetch_bytes_per_second,
            block_bytes: config.block_bytes,
        }
    }
}

/// The part of a replica's log that only the store has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdLog {
    /// Whose log it is.
    pub partition: TopicPartition,
    /// The way to its pieces.
    pub pointer: Pointer,
    /// The start of the log.
    pub start: Offset,
    /// The first offset on the disk.
    pub end: Offset,
}

impl ColdLog {
    /// `None` if the replica has its whole log on the disk.
    pub fn of(replica: &Replica) -> Option<Self> {
        let start = replica.log_start();
        let pointer = replica.cold_pointer(start)?;
        Some(Self { partition: replica.partition(), pointer, start, end: replica.local_start() })
    }
}

/// What a read looks for. Readers with the same goal in a partition share one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// The batch with this offset, or the next one.
    Offset(Offset),
    /// The first batch from this offset on that has this timestamp or a later one.
    Time(Offset, Timestamp),
    /// The largest timestamp from the first offset up to the second, which is the end of the cold log. Records behind that
    /// may count, too.
    LargestTime(Offset, Offset),
    /// When the record at this offset was written at the latest. No piece is read for that.
    WrittenAt(Offset),
}

impl Goal {
    /// Where the read begins.
    const fn offset(self) -> Offset {
        let (Self::Offset(offset)
        | Self::Time(offset, _)
        | Self::LargestTime(offset, _)
        | Self::WrittenAt(offset)) = self;
        offset
    }
}

/// The batches that a reader wants. They all come from one block.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// The first batch has this offset, or is the next one.
    pub offset: Offset,
    /// No batch begins at or behind this offset.
    pub until: Offset,
    /// The reader has no use for batches beyond so many offsets.
    pub offsets_max: usize,
    /// Whether it needs the aborted transactions.
    pub isolation: Isolation,
    /// How many bytes it takes.
    pub limit: ReadLimit,
}

/// Whole batches from the store.
#[derive(Clone, Debug, Default)]
pub struct Batches {
    /// A part of their block, which counts against the limit of memory until the last clone of this is dropped.
    pub bytes: Bytes,
    /// The size of that block; 0 if there are no batches.
    pub block_bytes: usize,
    /// The transactions in them that a reader of committed records has to skip.
    pub aborted: Vec<Aborted>,
}

/// Why a read has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unread {
    /// The store is being asked. [`Effect::Answered`] follows.
    Later(Goal),
    /// The store fails.
    Unavailable,
    /// An object is damaged or missing. Somebody may put it back, so it is tried again later.
    Damaged {
        /// The next offset that does not depend on it.
        next: Offset,
    },
    /// The records were lost before they were uploaded, and for good.
    Lost {
        /// The offset behind them.
        next: Offset,
    },
}

/// What the host is to do.
#[derive(Debug)]
pub enum Effect {
    /// Ask the store, call [`Get::check`] without any lock, and then [`ColdReads::loaded`]. Every request has to end so.
    Get(Get),
    /// Reads of this partition no longer wait: give its replica `Input::StoreAnswered`.
    Answered(TopicPartition),
    /// Tell the operator. It comes once for each damage.
    Damaged(Damage),
}

/// A part of the store that could not be read several times in a row, although the store answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub object: ObjectName,
    /// The first offset that cannot be read.
    pub first: Offset,
    /// The next one that does not depend on it.
    pub next: Offset,
    /// What is wrong with it.
    pub cause: String,
}

/// What an operator sees of cold reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdFigures {
    /// The memory in use.
    pub memory_bytes: usize,
    /// The bytes that were read from the store so far.
    pub read_bytes: u64,
    /// The reads that wait for the store or for memory.
    pub waiting_reads: usize,
    /// The objects that were found damaged or missing so far.
    pub damaged_objects: u64,
}

#[cfg(test)]
mod tests;

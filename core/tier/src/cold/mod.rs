//! Cold reads: reads of records that are in the object store but not on the local disk. One state machine,
//! [`ColdReads`], serves all partitions and readers of a node.
//!
//! On a cache hit, a read returns its batches at once. On a miss, it returns [`ColdReadError::Pending`] and
//! queues GET requests for the manifest, manifest pages, chunk footer and block, as needed. When the block is
//! loaded, `ColdReads` emits [`ColdReadEffect::ReadsCompleted`], and the reader retries.
//!
//! The host, which is the code that owns `ColdReads` and performs its I/O, must do the following:
//!
//! 1. If [`Replica::cold_pointer`] returns a manifest pointer, build a log with [`ColdLog::from_replica`] and
//!    call [`ColdReads::fetch`], [`ColdReads::read`] or a method of [`TimeSearch`].
//! 2. If the read is pending, register a watch (`ReplicaInput::WatchStore`) and then call
//!    [`ColdReads::is_waiting`]. If the read no longer waits, it completed before the watch was registered, and
//!    the host itself must pass `ReplicaInput::ColdReadReady` to the replica.
//! 3. After each call, execute the effects from [`ColdReads::take_effects`] and set a timer for
//!    [`ColdReads::next_timeout`].
//! 4. Call [`ColdReads::remove_partition`] when a replica is removed or its manifest pointer is no longer of
//!    kind `Tiered`, and when [a rewrite](ManifestPointer::may_have_rewrite_since) may have replaced a chunk.
//!
//! Invariants:
//!
//! - One memory limit covers the blocks that are in flight, cached or referenced by responses. The only
//!   exception is a block that is larger than the limit, which is then the only block in memory.
//! - The reads of one reader receive memory in the order in which they started. The reader that holds the
//!   fewest bytes is served first.
//! - A block stays cached until its reader has had time to retry, and longer if no reader that holds fewer
//!   bytes needs the memory.
//! - A read continues after its fetch has ended. Reads that need the same block share one request.
//! - Objects are immutable, so the cache is keyed by offsets, and a new manifest pointer causes no request.

mod block;
mod cache;
mod get;
mod readers;
mod reads;
mod search;
mod walk;

pub use get::{ColdGetRequest, ColdGetResponse};
pub use reads::ColdReads;
pub use search::{ColdFindResult, TimeSearch, TimedRecord};

use crate::names::ObjectName;
use bytes::Bytes;
use highwater_core::config::TieringConfig;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{AbortedTxn, ConsumerFetchParams, Isolation, Replica};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;

/// Limits on the memory, concurrency and bandwidth of cold reads, which read records that exist only in the
/// object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdSettings {
    /// The memory limit, in bytes, for all of the node's reads from the object store
    /// (`highwater.tiering.read.memory.bytes`).
    pub memory_bytes: usize,
    /// The maximum number of GET requests in flight (`remote.log.reader.threads`).
    pub gets_max: usize,
    /// The limit on the download rate (`remote.log.manager.fetch.max.bytes.per.second`); `None` means
    /// unlimited.
    pub bytes_per_second: Option<u64>,
    /// The target size of a block, the part of a stored chunk object that one GET request reads
    /// (`highwater.tiering.block.bytes`). A chunk of at most this size is read with a single request.
    pub block_bytes: usize,
}

/// Identifies a reader of records in the object store, so that memory and store requests can be divided fairly
/// among readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReaderId {
    /// The broker itself, reading for a timestamp search or a share group. The blocks that it loads count
    /// against the node's memory limit, but against no per-reader limit.
    Broker,
    /// The fetch requests of the client connection with this id.
    Client(u64),
}

impl ColdSettings {
    /// Extracts the cold read settings from a broker's tiering configuration.
    pub const fn from_config(config: &TieringConfig) -> Self {
        Self {
            memory_bytes: config.read_memory_bytes,
            gets_max: config.reads_max,
            bytes_per_second: config.fetch_bytes_per_second,
            block_bytes: config.block_bytes,
        }
    }
}

/// The range of a replica's log that is in the object store but not on the local disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdLog {
    /// The partition to which the log belongs.
    pub partition: TopicPartition,
    /// The manifest pointer: the metadata entry that names the manifest, which lists the log's objects in the
    /// store.
    pub pointer: ManifestPointer,
    /// The log start offset.
    pub start: Offset,
    /// The exclusive end of the offsets that exist only in the object store. This is the first offset on the
    /// local disk, or the end of a range that is unreadable there.
    pub end: Offset,
}

impl ColdLog {
    /// Returns the range of the replica's log that exists only in the object store, or `None` if the entire log
    /// is on the local disk.
    pub fn from_replica(replica: &Replica) -> Option<Self> {
        (replica.log_start() < replica.local_start()).then(|| Self::ending_at(replica, replica.local_start()))
    }

    /// Returns the range that a search by time must read from the object store, or `None` if the local disk suffices.
    pub fn for_search(replica: &Replica) -> Option<Self> {
        match replica.uploaded_damage_end().filter(|end| *end > replica.local_start()) {
            Some(end) => Some(Self::ending_at(replica, end)),
            None => Self::from_replica(replica),
        }
    }

    /// Returns the range from which the object store serves a consumer's `fetch`, or `None` if the local disk serves
    /// it. The store also replaces records that are unreadable on the disk.
    pub fn for_fetch(replica: &Replica, fetch: ConsumerFetchParams) -> Option<Self> {
        if replica.cold_pointer(fetch.offset).is_some() {
            return Self::from_replica(replica);
        }
        replica.store_fallback_end(fetch.offset, fetch.isolation).map(|end| Self::ending_at(replica, end))
    }

    fn ending_at(replica: &Replica, end: Offset) -> Self {
        Self { partition: replica.partition(), pointer: *replica.pointer(), start: replica.log_start(), end }
    }
}

/// The batch or timestamp that a read from the object store searches for. Readers with the same goal in the
/// same partition share one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ColdReadGoal {
    /// Find the batch that contains this offset or, if no batch does, the next batch.
    Offset(Offset),
    /// Find the first batch that ends after this offset and whose largest timestamp is at least the given one.
    Time(Offset, Timestamp),
    /// Find the largest record timestamp from the first offset up to the second, which is the first offset on
    /// the local disk. Uploaded records after the second offset may be included.
    MaxTimestamp(Offset, Offset),
    /// Estimate when the record at this offset was written, without downloading any records. The result is the
    /// timestamp of the record's batch if that is cached, and otherwise the largest timestamp of the stored
    /// block or chunk that contains the record. For a chunk whose records have no timestamps, the result may be
    /// its upload time, and for the oldest chunk its arrival time.
    WrittenAt(Offset),
}

impl ColdReadGoal {
    /// Returns the offset at which the search starts.
    const fn offset(self) -> Offset {
        let (Self::Offset(offset)
        | Self::Time(offset, _)
        | Self::MaxTimestamp(offset, _)
        | Self::WrittenAt(offset)) = self;
        offset
    }
}

/// The offset range and size limit of a read from the object store. A read returns batches from a single block
/// (one checksummed part of a stored object) only.
#[derive(Clone, Copy, Debug)]
pub struct ColdReadRange {
    /// The start offset. The read starts at the batch that contains it or, if no batch does, at the next batch.
    pub offset: Offset,
    /// The exclusive upper bound on the base offsets of the returned batches.
    pub until: Offset,
    /// The maximum number of offsets that the reader needs; 0 is treated as 1. Batches that start beyond that
    /// many offsets are omitted.
    pub offsets_max: usize,
    /// The reader's isolation level. With `read_committed`, the result also lists the aborted transactions that
    /// overlap the batches.
    pub isolation: Isolation,
    /// The limit on the number of bytes returned.
    pub limit: ReadLimit,
}

/// The result of a read from the object store: complete record batches from one cached block.
#[derive(Clone, Debug, Default)]
pub struct ColdBatches {
    /// The record batches, as a slice of the cached block that contains them. The block counts against the read
    /// cache's memory limit until the last clone of this slice is dropped.
    pub bytes: Bytes,
    /// The size of the block that contains the batches; 0 if there are no batches.
    pub block_bytes: usize,
    /// The aborted transactions that overlap the batches, which a `read_committed` consumer must skip. Empty
    /// for a `read_uncommitted` read.
    pub aborted: Vec<AbortedTxn>,
}

/// The reason why a read from the object store returned no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColdReadError {
    /// The read is waiting for the object store. Retry after [`ColdReadEffect::ReadsCompleted`].
    Pending(ColdReadGoal),
    /// The read cannot be served now, typically because a request to the object store failed.
    Unavailable,
    /// An object is damaged or missing. An operator may restore it, so it is requested again later.
    Damaged {
        /// The next offset that can be read without the damaged data.
        next: Offset,
    },
    /// The records were permanently lost before they were uploaded.
    Lost {
        /// The first offset after the lost records.
        next: Offset,
    },
}

/// An action that the [`ColdReads`] state machine, which performs no I/O itself, requests from its caller.
#[derive(Debug)]
pub enum ColdReadEffect {
    /// Send this request to the store, call [`ColdGetRequest::decode_response`] without holding a lock, and
    /// pass the result to [`ColdReads::handle_response`]. Every request must be completed in this way, even a
    /// failed one.
    Get(ColdGetRequest),
    /// Pending reads of this partition have completed, failed or been cancelled. Pass
    /// `ReplicaInput::ColdReadReady` to its replica, so that the readers retry.
    ReadsCompleted(TopicPartition),
    /// Report damaged data to the operator. Emitted once when an offset range is found to be damaged, and not
    /// again while retries keep failing.
    Damaged(ColdReadDamage),
}

/// Describes stored data that was corrupt or missing in several consecutive attempts to read it, although the
/// store responded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdReadDamage {
    pub object: ObjectName,
    /// The first offset that cannot be read.
    pub first: Offset,
    /// The next offset that can be read without the damaged data.
    pub next: Offset,
    /// A description of the damage, for the operator.
    pub cause: String,
}

/// Statistics of a node's reads of records from the object store, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdReadStats {
    /// The bytes of memory that data read from the object store currently use, including reservations for
    /// requests in flight.
    pub memory_bytes: usize,
    /// The total number of bytes read from the store.
    pub read_bytes: u64,
    /// The number of reads that are waiting for the store or for memory.
    pub waiting_reads: usize,
    /// The total number of objects that were found to be damaged or missing.
    pub damaged_objects: u64,
}

#[cfg(test)]
mod tests;

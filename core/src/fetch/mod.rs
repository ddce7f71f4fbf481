//! Building blocks for fetches that wait for records, and for incremental fetch sessions (KIP-227).
//!
//! A consumer may read thousands of partitions, of which few have new records. The broker therefore caches the
//! partitions in a session and registers a watch, a one-shot notification of new data, on each idle partition
//! ([`PartitionWatches`]). It reads a partition again only after its watch has fired or the client names it, so
//! a session with 10,000 idle partitions costs no reads.
//!
//! A [`FetchSet`] contains the partitions of one fetch or one session. [`crate::cell::FetchCell`] runs a fetch
//! in these steps:
//!
//! - `FetchSessionCache::start_fetch` finds or creates the set.
//! - `FetchSet::take_dirty` returns the partitions to read. Each is read within its `Replica::fetch_bounds` and
//!   the [`FetchBudget`], and counted by `FetchWait::record_bytes`.
//! - If the fetch is not due yet, `FetchSet::arm` reports which partitions need a watch. When a watch fires,
//!   `FetchSet::wake` marks its partition dirty, and the read step repeats.
//! - Once the fetch is due, `FetchSet::record_result` selects the partitions that have something new for the
//!   response.
//!
//! This module neither decides what a consumer may read ([`crate::replica::Replica::fetch_bounds`]) nor reads
//! the log.

mod budget;
mod progress;
mod session;
mod set;
mod slot_watches;
mod turns;
mod wait;
mod watch;

pub use budget::{FetchBudget, ReadLimit};
pub use progress::{FilePositions, ReaderProgress, RecheckCause, STALL_SWEEP_INTERVAL, SentBatches};
pub use session::{
    FetchSessionCache, FetchSessionLimits, ReleasedWatch, SessionChanges, SessionId, SessionRequest,
    SessionSet, StartedFetch,
};
pub use set::{FetchPartition, FetchSet, FetchSlot, PARTITIONS_MAX, PartitionFetchResult, TopicKey};
pub(crate) use slot_watches::SlotWatches;
pub use slot_watches::WatchNumber;
pub use turns::QuotaTurns;
pub use wait::FetchWait;
pub use watch::PartitionWatches;

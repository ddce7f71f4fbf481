//! The node's fetch sessions, with one lock around the session cache and one around each session's state.
//!
//! A fetch in a session takes the cache's lock once; a sessionless fetch never takes it. Lock order: the cache,
//! then a session. No further lock may be taken while a session's lock is held.

use crate::partition::Partition;
use highwater_core::cell::{FetchScope, FetchSessionCell, SessionLock};
use highwater_core::fetch::{
    FetchPartition, FetchSessionCache, FetchSessionLimits, SessionRequest, TopicKey,
};
use highwater_core::ids::{PartitionIndex, Token};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, Weak};

/// A fetch request that is waiting for records.
pub(crate) trait WaitingFetch: Send + Sync {
    /// Resumes a waiting Fetch request because its partitions have updates.
    fn advance(&self);
}

/// Identifies a watch, a fetch's one-shot registration for updates of a partition, by that partition and a
/// token, so that it can be cancelled.
pub(crate) type FetchWatch = (Weak<Partition>, Token);

/// Cancels `watches`, the registrations of fetches for updates of their partitions. The caller must not hold
/// any lock.
pub(crate) fn unwatch(watches: impl IntoIterator<Item = FetchWatch>) {
    for (partition, token) in watches {
        if let Some(partition) = partition.upgrade() {
            partition.cancel_wait(token);
        }
    }
}

/// A shared handle to the state of one fetch session, behind that session's own lock.
#[derive(Clone, Debug)]
pub(crate) struct SharedFetchSession(Arc<Mutex<FetchSessionCell<Self>>>);

impl SessionLock for SharedFetchSession {
    type Watch = FetchWatch;
    type Fetch = Weak<dyn WaitingFetch>;

    fn new(cell: FetchSessionCell<Self>) -> Self {
        Self(Arc::new(Mutex::new(cell)))
    }

    fn with_cell<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T {
        step(&mut self.0.lock())
    }
}

/// The cache of all fetch sessions of a node, behind its lock.
pub struct FetchSessionRegistry {
    sessions: Mutex<FetchSessionCache<SharedFetchSession>>,
}

impl fmt::Debug for FetchSessionRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FetchSessionRegistry")
    }
}

impl FetchSessionRegistry {
    /// Creates an empty cache of fetch sessions. Session ids are derived from `seed`.
    pub fn new(limits: FetchSessionLimits, seed: u64) -> Arc<Self> {
        Arc::new(Self { sessions: Mutex::new(FetchSessionCache::new(limits, seed)) })
    }

    /// Returns the number of sessions and the total number of partitions in them.
    pub fn counts(&self) -> (usize, usize) {
        let sessions = self.sessions.lock();
        (sessions.len(), sessions.partition_count())
    }

    /// Looks up, creates or closes the fetch session that a Fetch request specifies, and returns the partitions
    /// to read; see [`FetchScope::start`]. Also cancels the update registrations of partitions that have left a
    /// session, even after an error.
    pub(crate) fn start_fetch(
        &self,
        now: Instant,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[(TopicKey, PartitionIndex)],
    ) -> Result<FetchScope<SharedFetchSession>, ErrorCode> {
        let mut released = Vec::new();
        let scope =
            FetchScope::start(|| self.sessions.lock(), now, request, partitions, forgotten, &mut released);
        unwatch(released);
        scope
    }
}

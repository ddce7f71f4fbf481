//! The node's fetch sessions: the lock around their list, and the lock around each one's cell.
//!
//! A fetch in a session takes the list's lock once, and one without a session never. Whoever holds it may take a session's lock.
//! Nothing is locked under that one.

use crate::partition::Partition;
use highwater_core::cell::{FetchHome, FetchSessionCell, SessionLock};
use highwater_core::fetch::{FetchPartition, SessionRequest, Sessions, SessionsLimits, TopicKey};
use highwater_core::ids::{PartitionIndex, Token};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::fmt;
use std::sync::{Arc, Weak};

/// A fetch that waits.
pub(crate) trait WaitingFetch: Send + Sync {
    /// Its partitions have news.
    fn advance(&self);
}

/// Where a watch is.
pub(crate) type Watch = (Weak<Partition>, Token);

/// Takes watches away from their partitions. No lock may be held.
pub(crate) fn unwatch(watches: impl IntoIterator<Item = Watch>) {
    for (partition, token) in watches {
        if let Some(partition) = partition.upgrade() {
            partition.forget(token);
        }
    }
}

/// The way to one session.
#[derive(Clone, Debug)]
pub(crate) struct Session(Arc<Mutex<FetchSessionCell<Self>>>);

impl SessionLock for Session {
    type Watch = Watch;
    type Fetch = Weak<dyn WaitingFetch>;

    fn new(cell: FetchSessionCell<Self>) -> Self {
        Self(Arc::new(Mutex::new(cell)))
    }

    fn with<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T {
        step(&mut self.0.lock())
    }
}

/// All fetch sessions of a node.
pub struct FetchHub {
    sessions: Mutex<Sessions<Session>>,
}

impl fmt::Debug for FetchHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FetchHub")
    }
}

impl FetchHub {
    /// No sessions yet. Ids follow from the seed.
    pub fn new(limits: SessionsLimits, seed: u64) -> Arc<Self> {
        Arc::new(Self { sessions: Mutex::new(Sessions::new(limits, seed)) })
    }

    /// How many sessions there are, and how many partitions they have together.
    pub fn counts(&self) -> (usize, usize) {
        let sessions = self.sessions.lock();
        (sessions.len(), sessions.partitions())
    }

    /// Starts a fetch; see [`FetchHome::begin`].
    pub(crate) fn begin(
        &self,
        now: Instant,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[(TopicKey, PartitionIndex)],
    ) -> Result<FetchHome<Session>, ErrorCode> {
        let mut released = Vec::new();
        let home =
            FetchHome::begin(|| self.sessions.lock(), now, request, partitions, forgotten, &mut released);
        unwatch(released);
        home
    }
}

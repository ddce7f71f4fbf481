//! The cell of a client's fetch session: its partitions, the watches that remain on them between fetches, and
//! the fetch that is waiting for updates.
//!
//! Each session has its own lock, which the host provides ([`SessionLock`]). A fetch locks the table of all
//! sessions ([`FetchSessionCache`]) once, to find its session; a watch never locks that table. Partitions are
//! never read while either lock is held.

use super::WatchCondition;
use crate::fetch::{
    FetchPartition, FetchSessionCache, FetchSet, FetchSlot, SessionChanges, SessionId, SessionRequest,
    SessionSet, SlotWatches, StartedFetch, TopicKey, WatchNumber,
};
use crate::guard;
use crate::ids::PartitionIndex;
use crate::sorted::SortedSet;
use crate::time::Instant;
use highwater_protocol::ErrorCode;
use std::fmt::Debug;
use std::ops::DerefMut;

/// A shared handle to a fetch session's state (`FetchSessionCell`) behind a lock. The session table, the
/// session's current fetch and its watches on partitions each hold a clone.
pub trait SessionLock: Clone + Debug {
    /// The handle that removes a watch, a one-time wake-up for new data, from a partition.
    type Watch: Debug;
    /// The handle with which the broker finds a waiting fetch to wake it.
    type Fetch: Debug;

    /// Wraps a fetch session's state in a new lock.
    fn new(cell: FetchSessionCell<Self>) -> Self;

    /// Locks the fetch session's state, and runs `step` on it.
    fn with_cell<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T;
}

/// The partitions of a fetch session, or of a single sessionless fetch, together with the watches (one-time
/// wake-ups for new data) that are registered on them.
#[derive(Debug)]
pub struct FetchSessionCell<S: SessionLock> {
    pub(super) set: FetchSet,
    /// The session epoch of the latest fetch. `None` for a sessionless fetch or a closed session.
    epoch: Option<i32>,
    /// The handle of each watched partition's watch (a one-time wake-up), by the partition's slot. The handle
    /// is `None` while the caller is still registering the watch.
    watches: SlotWatches<FetchSlot, Option<S::Watch>>,
    /// The slots of the partitions whose latest watch (a one-time wake-up) waits for a read from the object
    /// store, not for new records.
    watching_store: SortedSet<FetchSlot>,
    /// The fetch that has read all changed partitions, and waits until one of its partitions has an update.
    pub(super) waiting_fetch: Option<S::Fetch>,
}

impl<S: SessionLock> FetchSessionCell<S> {
    fn new(set: FetchSet, epoch: Option<i32>) -> Self {
        Self {
            set,
            epoch,
            watches: SlotWatches::default(),
            watching_store: SortedSet::new(),
            waiting_fetch: None,
        }
    }

    /// Marks the partition in `slot` as watched, and returns the number of the watch (a one-time wake-up) that
    /// the caller must register. Returns `None` if the slot already has a watch of the same kind: for new
    /// records, or for a read from the object store.
    ///
    /// A watch of the other kind is moved to `replaced`. This happens when the client seeks between the local
    /// log and the object store.
    pub(super) fn arm(
        &mut self,
        slot: FetchSlot,
        condition: WatchCondition,
        replaced: &mut Vec<S::Watch>,
    ) -> Option<WatchNumber> {
        let is_other_kind = match condition {
            WatchCondition::Records(_) => self.watching_store.remove(&slot),
            WatchCondition::Store(_) => self.watching_store.insert(slot),
        };
        if !self.set.arm(slot) {
            if !is_other_kind {
                return None;
            }
            replaced.extend(self.watches.take(slot)?);
        }
        let number = self.watches.next_number();
        self.watches.insert(slot, number, None);
        Some(number)
    }

    /// Stores the handle of a watch (a one-time wake-up) that the caller has registered on the partition in
    /// `slot`. `number` distinguishes it from earlier watches of that slot. Returns the handle for removal if
    /// the watch has already fired or is no longer needed.
    #[must_use]
    pub fn register_watch(
        &mut self,
        (slot, number): (FetchSlot, WatchNumber),
        watch: S::Watch,
    ) -> Option<S::Watch> {
        match self.watches.get_mut(slot, number) {
            Some(handle) => handle.replace(watch),
            None => Some(watch),
        }
    }

    /// Marks the partition in `slot` as changed, because its watch (a one-time wake-up) has fired. Does nothing
    /// if `number` is not the slot's current watch.
    ///
    /// Returns the waiting fetch, if any, which the caller must advance. A fetch that is currently reading
    /// detects the change itself.
    pub fn handle_watch_fired(&mut self, (slot, number): (FetchSlot, WatchNumber)) -> Option<S::Fetch> {
        if !self.watches.handle_fired(slot, number) {
            return None; // stale watch: the slot was reused, and has its own watch if it needs one
        }
        self.set.wake(slot);
        self.waiting_fetch.take()
    }

    fn close(&mut self, released: &mut Vec<S::Watch>) {
        (self.epoch, self.waiting_fetch) = (None, None);
        released.extend(self.watches.take_all().flatten());
    }
}

impl<S: SessionLock> SessionSet for S {
    type Released = S::Watch;

    fn open(set: FetchSet, epoch: i32) -> Self {
        Self::new(FetchSessionCell::new(set, Some(epoch)))
    }

    fn resume(
        &mut self,
        changes: SessionChanges<'_>,
        released: &mut Vec<S::Watch>,
    ) -> Result<usize, ErrorCode> {
        self.with_cell(|cell| {
            let (epoch, mut forgotten) = (changes.epoch, Vec::new());
            let size = cell.set.resume(changes, &mut forgotten)?;
            cell.epoch = Some(epoch);
            released.extend(forgotten.iter().filter_map(|removed| cell.watches.take(removed.slot).flatten()));
            Ok(size)
        })
    }

    fn close(self, _id: SessionId, released: &mut Vec<S::Watch>) {
        self.with_cell(|cell| cell.close(released));
    }
}

/// The owner of the partitions that a fetch reads: the request itself, or a fetch session.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each fetch without a session an allocation")]
pub enum FetchScope<S: SessionLock> {
    /// The fetch has no session and owns its list of partitions. The wake-ups that it registers on them end
    /// with the fetch.
    Sessionless(FetchSessionCell<S>),
    Session {
        /// The shared handle to the fetch session's state: its partitions, and the wake-ups registered on them.
        session: S,
        id: SessionId,
        /// The session epoch of this fetch. The fetch fails if the session has moved to another epoch.
        epoch: i32,
        /// Whether the reply lists all partitions (a full fetch), or only the changed ones (an incremental
        /// fetch).
        is_full: bool,
    },
}

impl<S: SessionLock> FetchScope<S> {
    /// Starts a fetch: opens, resumes or closes its session as `request` specifies; see
    /// [`FetchSessionCache::start_fetch`]. `sessions` locks the session table, and is called only if the
    /// request needs it.
    ///
    /// `released` receives the watches (one-time wake-ups on partitions) that are no longer needed. The caller
    /// must remove them from their partitions, even after an error.
    pub fn start<L: DerefMut<Target = FetchSessionCache<S>>>(
        sessions: impl FnOnce() -> L,
        now: Instant,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[(TopicKey, PartitionIndex)],
        released: &mut Vec<S::Watch>,
    ) -> Result<Self, ErrorCode> {
        if request.is_sessionless() {
            return Ok(Self::Sessionless(FetchSessionCell::new(FetchSet::new(partitions)?, None)));
        }
        let mut sessions = sessions();
        Ok(match sessions.start_fetch(now, request, partitions, forgotten, released)? {
            StartedFetch::Sessionless(set) => Self::Sessionless(FetchSessionCell::new(set, None)),
            StartedFetch::Session { id, epoch, is_full } => {
                Self::Session { session: sessions.set_mut(id, epoch)?.clone(), id, epoch, is_full }
            }
        })
    }

    /// Returns the fetch's session, or `None` for a sessionless fetch.
    pub const fn session(&self) -> Option<&S> {
        match self {
            Self::Sessionless(_) => None,
            Self::Session { session, .. } => Some(session),
        }
    }

    /// Runs `step` on the fetch's partitions and the wake-ups registered on them, even if the session has moved
    /// on to a later fetch.
    pub(super) fn with_cell<T>(&mut self, step: impl FnOnce(&mut FetchSessionCell<S>) -> T) -> T {
        match self {
            Self::Sessionless(cell) => step(cell),
            Self::Session { session, .. } => session.with_cell(step),
        }
    }

    /// Runs `step` on the fetch's partitions and the wake-ups registered on them. Fails if the session was
    /// closed or has started a later fetch.
    pub(super) fn with_current_cell<T>(
        &mut self,
        step: impl FnOnce(&mut FetchSessionCell<S>) -> T,
    ) -> Result<T, ErrorCode> {
        match self {
            Self::Sessionless(cell) => Ok(step(cell)),
            Self::Session { session, epoch, .. } => session.with_cell(|cell| {
                let current = cell.epoch.ok_or(ErrorCode::FetchSessionIdNotFound)?;
                if !guard!(FetchSessionEpoch, current == *epoch) {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                Ok(step(cell))
            }),
        }
    }

    /// Ends the fetch, and returns the watches (one-time wake-ups) that the caller must remove from their
    /// partitions. A sessionless fetch returns all its watches. A fetch in a session returns none, because the
    /// session retains them for its next fetch.
    pub(super) fn finish(&mut self) -> Vec<S::Watch> {
        let mut released = Vec::new();
        if let Self::Sessionless(cell) = self {
            cell.close(&mut released);
        }
        released
    }
}

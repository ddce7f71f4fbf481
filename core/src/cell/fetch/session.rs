//! The cell of a client's fetch session: its partitions, the watches that stay at them between two fetches, and the fetch that
//! waits for their news.
//!
//! Each session lies behind a lock of its own, which the host lends ([`SessionLock`]). A fetch needs the list of all
//! [`Sessions`] once, to find its session; a watch never needs it. Nobody reads a partition under either lock.

use super::Awaited;
use crate::error_code::ErrorCode;
use crate::fetch::{
    Begun, FetchPartition, FetchSet, SessionChanges, SessionId, SessionRequest, SessionSet, Sessions, Slot,
    SlotWatches, TopicKey, WatchNumber,
};
use crate::guard;
use crate::ids::PartitionIndex;
use crate::sorted::SortedSet;
use crate::time::Instant;
use std::fmt::Debug;
use std::ops::DerefMut;

/// The way to one session's cell. The list of sessions, the session's fetch and its watches each have a clone.
pub trait SessionLock: Clone + Debug {
    /// What removes a watch.
    type Watch: Debug;
    /// What finds a fetch that waits.
    type Fetch: Debug;

    /// Puts a cell behind a lock.
    fn new(cell: FetchSessionCell<Self>) -> Self;

    /// Takes a step under the lock.
    fn with<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T;
}

/// Partitions with their watches: those of a session, or of one fetch without session.
#[derive(Debug)]
pub struct FetchSessionCell<S: SessionLock> {
    pub(super) set: FetchSet,
    /// The epoch of the latest fetch. `None` if this is no session, or none any more.
    epoch: Option<i32>,
    /// Where each armed slot's watch is. `None` while it is being set.
    watches: SlotWatches<Slot, Option<S::Watch>>,
    /// The slots whose latest watch was one for the object store.
    watching_store: SortedSet<Slot>,
    /// The fetch that has read all news, and waits for more.
    pub(super) waiting: Option<S::Fetch>,
}

impl<S: SessionLock> FetchSessionCell<S> {
    fn new(set: FetchSet, epoch: Option<i32>) -> Self {
        Self { set, epoch, watches: SlotWatches::default(), watching_store: SortedSet::new(), waiting: None }
    }

    /// The number of the watch that is to be set at a slot now, unless one of this kind is there. One of the other kind goes
    /// into `replaced`: the client has moved its position between the end of the log and the object store.
    pub(super) fn arm(
        &mut self,
        slot: Slot,
        awaited: Awaited,
        replaced: &mut Vec<S::Watch>,
    ) -> Option<WatchNumber> {
        let is_other_kind = match awaited {
            Awaited::Records(_) => self.watching_store.remove(&slot),
            Awaited::Store(_) => self.watching_store.insert(slot),
        };
        if !self.set.arm(slot) {
            if !is_other_kind {
                return None;
            }
            replaced.extend(self.watches.take(slot)?);
        }
        let number = self.watches.number();
        self.watches.insert(slot, number, None);
        Some(number)
    }

    /// Remembers where a watch is. It comes back, to be removed, if it has fired or nobody needs it any more.
    #[must_use]
    pub fn watched(&mut self, (slot, number): (Slot, WatchNumber), watch: S::Watch) -> Option<S::Watch> {
        match self.watches.get_mut(slot, number) {
            Some(place) => place.replace(watch),
            None => Some(watch),
        }
    }

    /// A watch has fired. The fetch that is to advance, if one waits. One that is reading finds the news by itself.
    pub fn fired(&mut self, (slot, number): (Slot, WatchNumber)) -> Option<S::Fetch> {
        if !self.watches.fired(slot, number) {
            return None; // the place is another's by now, and has a watch of its own if it needs one
        }
        self.set.wake(slot);
        self.waiting.take()
    }

    fn close(&mut self, released: &mut Vec<S::Watch>) {
        (self.epoch, self.waiting) = (None, None);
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
        self.with(|cell| {
            let (epoch, mut forgotten) = (changes.epoch, Vec::new());
            let size = cell.set.resume(changes, &mut forgotten)?;
            cell.epoch = Some(epoch);
            released.extend(forgotten.iter().filter_map(|gone| cell.watches.take(gone.slot).flatten()));
            Ok(size)
        })
    }

    fn close(self, _id: SessionId, released: &mut Vec<S::Watch>) {
        self.with(|cell| cell.close(released));
    }
}

/// Whose partitions a fetch reads.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each fetch without a session an allocation")]
pub enum FetchHome<S: SessionLock> {
    /// The request's own. Their watches end with the fetch.
    Own(FetchSessionCell<S>),
    Session {
        /// The way to it.
        session: S,
        id: SessionId,
        /// The epoch that it must still have.
        epoch: i32,
        /// Whether all partitions are answered, or those with news.
        is_full: bool,
    },
}

impl<S: SessionLock> FetchHome<S> {
    /// Starts a fetch; see [`Sessions::begin`]. The host removes the watches in `released`, also after an error.
    /// `sessions` locks the list, if the request needs it.
    pub fn begin<L: DerefMut<Target = Sessions<S>>>(
        sessions: impl FnOnce() -> L,
        now: Instant,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[(TopicKey, PartitionIndex)],
        released: &mut Vec<S::Watch>,
    ) -> Result<Self, ErrorCode> {
        if request.is_sessionless() {
            return Ok(Self::Own(FetchSessionCell::new(FetchSet::new(partitions)?, None)));
        }
        let mut sessions = sessions();
        Ok(match sessions.begin(now, request, partitions, forgotten, released)? {
            Begun::Sessionless(set) => Self::Own(FetchSessionCell::new(set, None)),
            Begun::Session { id, epoch, is_full } => {
                Self::Session { session: sessions.set(id, epoch)?.clone(), id, epoch, is_full }
            }
        })
    }

    /// The session, if there is one.
    pub const fn session(&self) -> Option<&S> {
        match self {
            Self::Own(_) => None,
            Self::Session { session, .. } => Some(session),
        }
    }

    /// Uses the partitions, whichever fetch they belong to by now.
    pub(super) fn with<T>(&mut self, step: impl FnOnce(&mut FetchSessionCell<S>) -> T) -> T {
        match self {
            Self::Own(cell) => step(cell),
            Self::Session { session, .. } => session.with(step),
        }
    }

    /// Uses the partitions, unless the session is gone or has begun a later fetch.
    pub(super) fn with_current<T>(
        &mut self,
        step: impl FnOnce(&mut FetchSessionCell<S>) -> T,
    ) -> Result<T, ErrorCode> {
        match self {
            Self::Own(cell) => Ok(step(cell)),
            Self::Session { session, epoch, .. } => session.with(|cell| {
                let current = cell.epoch.ok_or(ErrorCode::FetchSessionIdNotFound)?;
                if !guard!(FetchSessionEpoch, current == *epoch) {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                Ok(step(cell))
            }),
        }
    }

    /// The fetch is over. The watches that end with it.
    pub(super) fn leave(&mut self) -> Vec<S::Watch> {
        let mut released = Vec::new();
        if let Self::Own(cell) = self {
            cell.close(&mut released);
        }
        released
    }
}

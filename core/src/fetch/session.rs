//! Incremental fetch sessions (KIP-227). The broker caches the partitions that a consumer reads, so that each
//! fetch request lists only the changes.

use super::set::{FetchPartition, FetchSet, FetchSlot, TopicKey};
use crate::guard;
use crate::ids::PartitionIndex;
use crate::random::SplitMix64;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// The id of a fetch session. Always positive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub i32);

/// The session epoch in a fetch request that creates a new session.
const INITIAL_EPOCH: i32 = 0;
/// The session epoch in a fetch request that uses no session, and closes the session that it names.
const FINAL_EPOCH: i32 = -1;

/// The session fields of a fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The fetch session's id; 0 for no session.
    pub session_id: i32,
    pub epoch: i32,
    /// Whether the request identifies topics by id. This must not change within a session.
    pub uses_topic_ids: bool,
}

impl SessionRequest {
    /// Whether the fetch request neither names a session nor requests a new one.
    pub(crate) const fn is_sessionless(&self) -> bool {
        self.session_id == 0 && self.epoch == FINAL_EPOCH
    }
}

/// The result of starting a fetch: either its own set of partitions if it has no session, or the id and epoch
/// of the session that stores its partitions.
#[derive(Debug)]
pub enum StartedFetch {
    /// A fetch without a session, with the partitions to read. They are not cached, and the response has
    /// session id 0.
    Sessionless(FetchSet),
    /// A fetch in a session. [`FetchSessionCache::set_mut`] returns its partitions.
    Session {
        /// The session id to send in the response.
        id: SessionId,
        /// The epoch that the fetch session must still have when the response is sent. A different epoch means
        /// that a newer fetch has superseded this one.
        epoch: i32,
        /// Whether the response lists all partitions (for a new session) instead of only those with changes.
        is_full: bool,
    },
}

/// Identifies a watch (a one-shot notification of new data in a partition) that its fetch session no longer
/// needs. The caller must remove it from the partition's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedWatch {
    /// The topic of the partition for which the fetch session no longer needs a notification of new data.
    pub topic: TopicKey,
    /// The index of the partition for which the fetch session no longer needs a notification of new data.
    pub partition: PartitionIndex,
    /// The fetch session that registered to be notified of new data in the partition.
    pub session: SessionId,
    /// The partition's position in the session's [`FetchSet`], under which the notification of new data was
    /// registered.
    pub slot: FetchSlot,
}

/// The changes that an incremental fetch request makes to its session: the new epoch, and the updated and
/// forgotten partitions.
#[derive(Debug)]
pub struct SessionChanges<'a> {
    /// The id of the session to change.
    pub id: SessionId,
    /// The session's epoch after this request.
    pub epoch: i32,
    partitions: Vec<FetchPartition>,
    forgotten: &'a [(TopicKey, PartitionIndex)],
}

/// The partitions of a fetch session as stored by [`FetchSessionCache`]: either a [`FetchSet`] itself, or a
/// shared handle to the lock-protected session state that owns the set.
pub trait SessionSet {
    /// Identifies a watch (a one-shot notification of new data in a partition) that the fetch session no longer
    /// needs, and that the caller must remove from the partition's replica.
    type Released;

    /// Creates the partition storage of a new session from its fetch set and first epoch.
    fn open(set: FetchSet, epoch: i32) -> Self;

    /// Applies `changes` to start the session's next fetch, and returns the new partition count. Pushes the
    /// watches (notifications of new data) of forgotten partitions onto `released`, for the caller to
    /// unregister.
    fn resume(
        &mut self,
        changes: SessionChanges<'_>,
        released: &mut Vec<Self::Released>,
    ) -> Result<usize, ErrorCode>;

    /// Closes the fetch session, and pushes its remaining watches (notifications of new data) onto `released`,
    /// for the caller to unregister.
    fn close(self, id: SessionId, released: &mut Vec<Self::Released>);
}

impl SessionSet for FetchSet {
    type Released = ReleasedWatch;

    fn open(set: FetchSet, _epoch: i32) -> Self {
        set
    }

    fn resume(
        &mut self,
        changes: SessionChanges<'_>,
        released: &mut Vec<ReleasedWatch>,
    ) -> Result<usize, ErrorCode> {
        self.start_fetch();
        for partition in changes.partitions {
            self.update(partition)?;
        }
        for (topic, partition) in changes.forgotten {
            if let Some(slot) = self.forget(topic, *partition) {
                released.push(ReleasedWatch {
                    topic: topic.clone(),
                    partition: *partition,
                    session: changes.id,
                    slot,
                });
            }
        }
        Ok(self.len())
    }

    fn close(self, id: SessionId, released: &mut Vec<ReleasedWatch>) {
        released.extend(self.armed().map(|(slot, partition)| ReleasedWatch {
            topic: partition.topic.clone(),
            partition: partition.partition,
            session: id,
            slot,
        }));
    }
}

#[derive(Debug)]
struct CachedSession<S> {
    set: S,
    /// The number of partitions in the session.
    size: usize,
    epoch: i32,
    uses_topic_ids: bool,
    last_used: Instant,
}

/// The size limit and eviction timeout of a [`FetchSessionCache`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSessionLimits {
    /// The maximum number of cached fetch sessions (`max.incremental.fetch.session.cache.slots`).
    pub sessions_max: usize,
    /// The idle time after which a fetch session may be evicted from a full cache, even by a smaller new
    /// session.
    pub idle_max: Duration,
}

impl Default for FetchSessionLimits {
    /// Returns Kafka's default limits.
    fn default() -> Self {
        Self { sessions_max: 1000, idle_max: Duration::from_secs(120) }
    }
}

/// A broker's cache of incremental fetch sessions (KIP-227). `S` stores the partitions of one session.
#[derive(Debug)]
pub struct FetchSessionCache<S = FetchSet> {
    limits: FetchSessionLimits,
    sessions: SortedMap<SessionId, CachedSession<S>>,
    by_last_used: SortedSet<(Instant, SessionId)>,
    by_size: SortedSet<(usize, SessionId)>,
    ids: SplitMix64,
}

impl<S: SessionSet> FetchSessionCache<S> {
    /// Creates an empty session cache. Session ids are generated from `seed`, which should differ on every
    /// start.
    pub const fn new(limits: FetchSessionLimits, seed: u64) -> Self {
        Self {
            limits,
            sessions: SortedMap::new(),
            by_last_used: SortedSet::new(),
            by_size: SortedSet::new(),
            ids: SplitMix64::new(seed),
        }
    }

    /// Returns the number of cached sessions.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether the cache contains no sessions.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Returns the total number of partitions in all sessions.
    pub fn partition_count(&self) -> usize {
        self.by_size.iter().map(|(size, _)| size).sum()
    }

    /// Starts a fetch, and creates, updates or closes its session as `request` specifies. The fetch runs
    /// without a session if the session would be left with no partitions, or if the cache has no slot for a new
    /// session.
    ///
    /// Pushes the watches (notifications of new data) of closed sessions and forgotten partitions onto
    /// `released`, for the caller to unregister.
    pub fn start_fetch(
        &mut self,
        now: Instant,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[(TopicKey, PartitionIndex)],
        released: &mut Vec<S::Released>,
    ) -> Result<StartedFetch, ErrorCode> {
        let id = SessionId(request.session_id);
        match request.epoch {
            FINAL_EPOCH => {
                self.remove(id, released);
                Ok(StartedFetch::Sessionless(FetchSet::new(partitions)?))
            }
            INITIAL_EPOCH => {
                self.remove(id, released);
                self.create(now, request.uses_topic_ids, FetchSet::new(partitions)?, released)
            }
            epoch => {
                let changes = SessionChanges { id, epoch: next_epoch(epoch), partitions, forgotten };
                self.resume(now, request, changes, released)
            }
        }
    }

    /// Returns the partitions of a session if the session exists and is still at `epoch`. Otherwise returns the
    /// error for the fetch response.
    pub fn set_mut(&mut self, id: SessionId, epoch: i32) -> Result<&mut S, ErrorCode> {
        let session = self.sessions.get_mut(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if guard!(FetchSessionEpoch, session.epoch == epoch) {
            Ok(&mut session.set)
        } else {
            Err(ErrorCode::InvalidFetchSessionEpoch)
        }
    }

    fn create(
        &mut self,
        now: Instant,
        uses_topic_ids: bool,
        set: FetchSet,
        released: &mut Vec<S::Released>,
    ) -> Result<StartedFetch, ErrorCode> {
        if set.is_empty() || !self.ensure_free_slot(now, set.len(), released) {
            return Ok(StartedFetch::Sessionless(set));
        }
        let id = self.next_id();
        self.by_last_used.insert((now, id));
        self.by_size.insert((set.len(), id));
        let epoch = INITIAL_EPOCH + 1;
        self.sessions.insert(
            id,
            CachedSession {
                size: set.len(),
                set: S::open(set, epoch),
                epoch,
                uses_topic_ids,
                last_used: now,
            },
        );
        Ok(StartedFetch::Session { id, epoch, is_full: true })
    }

    fn resume(
        &mut self,
        now: Instant,
        request: SessionRequest,
        changes: SessionChanges<'_>,
        released: &mut Vec<S::Released>,
    ) -> Result<StartedFetch, ErrorCode> {
        let SessionChanges { id, epoch, .. } = changes;
        let session = self.sessions.get_mut(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if !guard!(FetchSessionEpoch, session.epoch == request.epoch) {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let size = session.set.resume(changes, released)?;
        self.by_size.remove(&(session.size, id));
        self.by_size.insert((size, id));
        session.size = size;
        if size == 0 {
            self.remove(id, released);
            return Ok(StartedFetch::Sessionless(FetchSet::default()));
        }
        self.by_last_used.remove(&(session.last_used, id));
        self.by_last_used.insert((now, id));
        session.last_used = now;
        session.epoch = epoch;
        Ok(StartedFetch::Session { id, epoch, is_full: false })
    }

    /// Frees a cache slot for a new session of `size` partitions if the cache is full, and returns whether a
    /// slot is available. Evicts the least recently used session if it has been idle for longer than
    /// `idle_max`. Otherwise evicts the smallest session if the new session is larger, because larger sessions
    /// save more work.
    fn ensure_free_slot(&mut self, now: Instant, size: usize, released: &mut Vec<S::Released>) -> bool {
        if self.sessions.len() < self.limits.sessions_max {
            return true;
        }
        let Some((last_used, oldest)) = self.by_last_used.first().copied() else {
            return false; // Sessions are disabled.
        };
        let evicted = if now.since(last_used) > self.limits.idle_max {
            Some(oldest)
        } else {
            self.by_size.first().filter(|(smallest, _)| *smallest < size).map(|(_, id)| *id)
        };
        if let Some(id) = evicted {
            self.remove(id, released);
        }
        evicted.is_some()
    }

    fn remove(&mut self, id: SessionId, released: &mut Vec<S::Released>) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.by_last_used.remove(&(session.last_used, id));
        self.by_size.remove(&(session.size, id));
        session.set.close(id, released);
    }

    /// Generates a random positive session id that is not in use.
    fn next_id(&mut self) -> SessionId {
        loop {
            let id = SessionId((self.ids.next_u64() >> 33) as i32);
            if id.0 > 0 && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

impl FetchSessionCache {
    /// Marks the partition in `slot` of session `id` as needing a read, after its replica has notified the
    /// session of a change. Does nothing if the session no longer exists.
    pub fn wake(&mut self, id: SessionId, slot: FetchSlot) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.set.wake(slot);
        }
    }

    /// Panics if the cache exceeds its session limit, if its eviction indexes are inconsistent with the
    /// sessions, or if a session's `FetchSet` is inconsistent.
    pub fn assert_invariants(&self) {
        assert!(self.sessions.len() <= self.limits.sessions_max, "the cache exceeds its session limit");
        assert_eq!(self.by_last_used.len(), self.sessions.len(), "every session must be indexed by last use");
        assert_eq!(self.by_size.len(), self.sessions.len(), "every session must be indexed by size");
        for (id, session) in &self.sessions {
            assert!(
                self.by_last_used.contains(&(session.last_used, *id)),
                "{id:?} is missing from the last-use index"
            );
            assert!(
                self.by_size.contains(&(session.set.len(), *id)),
                "{id:?} is missing from the size index"
            );
            session.set.assert_invariants();
        }
    }
}

/// Returns the next session epoch, wrapping from `i32::MAX` to 1.
const fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use super::super::set::PartitionFetchResult;
    use super::*;
    use crate::ids::Offset;

    fn sessions(sessions_max: usize) -> FetchSessionCache {
        FetchSessionCache::new(FetchSessionLimits { sessions_max, ..FetchSessionLimits::default() }, 42)
    }

    fn at_secs(s: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(s)
    }

    fn key() -> TopicKey {
        TopicKey::Name("t".into())
    }

    fn fetch_partition(partition: i32, offset: i64) -> FetchPartition {
        FetchPartition {
            topic: key(),
            partition: PartitionIndex(partition),
            fetch_offset: Offset(offset),
            current_leader_epoch: None,
            last_fetched_epoch: None,
            log_start_offset: Offset(-1),
            partition_bytes_max: 1 << 20,
        }
    }

    fn request(session_id: i32, epoch: i32) -> SessionRequest {
        SessionRequest { session_id, epoch, uses_topic_ids: false }
    }

    fn start_fetch(
        sessions: &mut FetchSessionCache,
        now: Instant,
        request: SessionRequest,
        partitions: impl IntoIterator<Item = FetchPartition>,
    ) -> Result<StartedFetch, ErrorCode> {
        let started =
            sessions.start_fetch(now, request, partitions.into_iter().collect(), &[], &mut Vec::new());
        sessions.assert_invariants();
        started
    }

    fn create(sessions: &mut FetchSessionCache, now: Instant, partitions: i32) -> Option<(SessionId, i32)> {
        match start_fetch(sessions, now, request(0, 0), (0..partitions).map(|p| fetch_partition(p, 0)))
            .unwrap()
        {
            StartedFetch::Session { id, epoch, is_full: true } => Some((id, epoch)),
            StartedFetch::Sessionless(_) => None,
            other => panic!("a first fetch is full: {other:?}"),
        }
    }

    fn empty_result(high_watermark: i64) -> PartitionFetchResult {
        PartitionFetchResult {
            bytes: 0,
            has_omitted_records: false,
            is_urgent: false,
            high_watermark: Offset(high_watermark),
            log_start: Offset::ZERO,
        }
    }

    fn partitions(work: &[(FetchSlot, FetchPartition)]) -> Vec<i32> {
        work.iter().map(|(_, p)| p.partition.0).collect()
    }

    #[test]
    fn a_session_reads_only_partitions_whose_watch_fired() {
        let mut s = sessions(10);
        let (id, epoch) = create(&mut s, at_secs(0), 3).unwrap();
        let set = s.set_mut(id, epoch).unwrap();
        let work = set.take_dirty();
        assert_eq!(partitions(&work), [0, 1, 2]);
        for (slot, _) in &work {
            assert!(set.arm(*slot));
            assert!(set.record_result(*slot, empty_result(5)), "the first response reports the offsets");
        }
        let Ok(StartedFetch::Session { epoch, is_full: false, .. }) =
            start_fetch(&mut s, at_secs(1), request(id.0, 1), [])
        else {
            panic!("an incremental fetch")
        };
        assert!(s.set_mut(id, epoch).unwrap().take_dirty().is_empty());
        s.wake(id, work[1].0);
        let set = s.set_mut(id, epoch).unwrap();
        assert_eq!(partitions(&set.take_dirty()), [1]);
        assert!(set.arm(work[1].0), "a watch that fired is set again");
        assert!(!set.arm(work[0].0), "the other watches are still set");
        assert!(set.record_result(work[1].0, PartitionFetchResult { bytes: 100, ..empty_result(6) }));
        assert_eq!(
            partitions(&set.take_dirty()),
            [1],
            "the records are sent again until the client advances"
        );
    }

    #[test]
    fn unchanged_offsets_are_omitted_from_the_response() {
        let mut set = FetchSet::new([fetch_partition(0, 0)]).unwrap();
        let slot = set.take_dirty()[0].0;
        assert!(set.record_result(slot, empty_result(5)));
        assert!(!set.record_result(slot, empty_result(5)));
        assert!(set.record_result(slot, empty_result(6)), "a new high watermark");
        assert!(
            set.record_result(slot, PartitionFetchResult { log_start: Offset(2), ..empty_result(6) }),
            "a new log start"
        );
        let error = PartitionFetchResult { is_urgent: true, log_start: Offset(2), ..empty_result(6) };
        assert!(set.record_result(slot, error));
        assert!(set.record_result(slot, error), "an error is reported every time");
        assert!(
            set.record_result(slot, PartitionFetchResult { log_start: Offset(2), ..empty_result(6) }),
            "the recovery from an error is reported"
        );
    }

    #[test]
    fn partitions_that_returned_records_are_read_last() {
        let mut set = FetchSet::new((0..4).map(|p| fetch_partition(p, 0))).unwrap();
        let with_records = PartitionFetchResult { bytes: 10, ..empty_result(1) };
        let work = set.take_dirty();
        assert!(set.arm(work[3].0));
        set.record_result(work[0].0, with_records);
        set.record_result(work[1].0, with_records);
        set.record_result(work[2].0, PartitionFetchResult { has_omitted_records: true, ..empty_result(1) });
        set.record_result(work[3].0, empty_result(1));
        set.update(fetch_partition(0, 7)).unwrap();
        set.assert_invariants();
        assert_eq!(
            partitions(&set.take_dirty()),
            [2, 0, 1],
            "skipped partitions are read first, served partitions last, idle partitions not at all"
        );
        set.record_result(work[0].0, with_records);
        set.start_fetch();
        assert_eq!(
            partitions(&set.take_dirty()),
            [2, 1, 0],
            "the least recently served partition is read first"
        );
        set.assert_invariants();
    }

    #[test]
    fn an_idle_partition_without_a_watch_is_read_again() {
        let mut set = FetchSet::new([fetch_partition(0, 0), fetch_partition(1, 0)]).unwrap();
        let work = set.take_dirty();
        assert!(set.arm(work[1].0));
        set.record_result(work[0].0, empty_result(5));
        set.record_result(work[1].0, empty_result(5));
        assert_eq!(partitions(&set.take_dirty()), [0], "otherwise its new records would be missed");
        set.wake(work[1].0);
        set.assert_invariants();
        assert_eq!(partitions(&set.take_dirty()), [1]);
    }

    #[test]
    fn partitions_of_an_unfinished_fetch_are_read_again() {
        let mut s = sessions(10);
        let (id, epoch) = create(&mut s, at_secs(0), 2).unwrap();
        assert_eq!(s.set_mut(id, epoch).unwrap().take_dirty().len(), 2);
        start_fetch(&mut s, at_secs(0), request(id.0, 1), []).unwrap();
        assert_eq!(partitions(&s.set_mut(id, 2).unwrap().take_dirty()), [0, 1]);
    }

    #[test]
    fn ids_and_epochs_are_checked() {
        let mut s = sessions(10);
        let (id, _) = create(&mut s, at_secs(0), 1).unwrap();
        let outcome = |s: &mut FetchSessionCache, r| start_fetch(s, at_secs(0), r, []).map(|_| ());
        assert_eq!(outcome(&mut s, request(id.0, 9)), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(outcome(&mut s, request(id.0 ^ 1, 1)), Err(ErrorCode::FetchSessionIdNotFound));
        let by_id = SessionRequest { uses_topic_ids: true, ..request(id.0, 1) };
        assert_eq!(outcome(&mut s, by_id), Err(ErrorCode::FetchSessionTopicIdError));
        assert_eq!(outcome(&mut s, request(id.0, 1)), Ok(()));
        assert_eq!(
            s.set_mut(id, 1).map(|_| ()),
            Err(ErrorCode::InvalidFetchSessionEpoch),
            "a newer fetch is in flight"
        );
        assert_eq!(
            outcome(&mut s, request(id.0, 1)),
            Err(ErrorCode::InvalidFetchSessionEpoch),
            "each epoch is accepted only once"
        );
        assert_eq!(next_epoch(i32::MAX), 1);
    }

    #[test]
    fn forgetting_the_last_partition_ends_the_session() {
        let mut s = sessions(10);
        let (id, epoch) = create(&mut s, at_secs(0), 2).unwrap();
        let set = s.set_mut(id, epoch).unwrap();
        let work = set.take_dirty();
        assert!(set.arm(work[0].0));
        let mut released = Vec::new();
        s.start_fetch(at_secs(0), request(id.0, 1), vec![], &[(key(), PartitionIndex(0))], &mut released)
            .unwrap();
        let expected =
            ReleasedWatch { topic: key(), partition: PartitionIndex(0), session: id, slot: work[0].0 };
        assert_eq!(released, [expected], "the forgotten partition's watch is released");
        let last = s
            .start_fetch(at_secs(0), request(id.0, 2), vec![], &[(key(), PartitionIndex(1))], &mut released)
            .unwrap();
        assert!(matches!(last, StartedFetch::Sessionless(set) if set.is_empty()));
        assert!(s.is_empty());
        s.assert_invariants();
    }

    #[test]
    fn a_full_cache_evicts_smaller_or_idle_sessions() {
        let mut s = sessions(2);
        let (small, _) = create(&mut s, at_secs(0), 1).unwrap();
        let (large, _) = create(&mut s, at_secs(1), 5).unwrap();
        assert_eq!(create(&mut s, at_secs(2), 1), None, "not larger than any: no session");
        let (third, _) = create(&mut s, at_secs(3), 2).unwrap();
        assert!(s.set_mut(small, 1).is_err() && s.set_mut(large, 1).is_ok());
        let (fourth, _) = create(&mut s, at_secs(122), 1).unwrap();
        assert!(s.set_mut(large, 1).is_err(), "idle for more than 120 s, whatever its size");
        assert!(s.set_mut(third, 1).is_ok() && s.set_mut(fourth, 1).is_ok());
        assert_eq!(create(&mut sessions(0), at_secs(0), 9), None, "no slots, no sessions");
    }

    #[test]
    fn closing_a_session_serves_the_last_fetch_without_one() {
        let mut s = sessions(2);
        let (id, _) = create(&mut s, at_secs(0), 1).unwrap();
        let last = start_fetch(&mut s, at_secs(0), request(id.0, -1), [fetch_partition(4, 0)]).unwrap();
        assert!(matches!(last, StartedFetch::Sessionless(set) if set.len() == 1));
        assert!(s.is_empty());
    }
}

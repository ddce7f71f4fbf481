//! The store lease, which decides which of several running clusters with the same identity may write. Each term
//! is an object named `leases/{generation}-{term}`.
//!
//! An [ownership marker](crate::ownership) identifies a cluster by its metadata, so it also matches a cluster
//! that runs on a copy of the disks. Therefore each new active controller acquires the next term of the lease
//! with a conditional PUT, and writes a token into it that only its own cluster knows
//! ([`StoreLease`](highwater_core::metadata::StoreLease)). The controller renews the lease while it leads, and
//! releases it afterwards.
//!
//! A cluster that finds a token which it did not generate stops writing and deleting. It cannot determine which
//! of the two clusters is the original, so it also *contests* the generation, which stops the other cluster
//! from deleting as well.
//!
//! Safety depends only on terms. Times decide only how long a successor waits, so that a copy does not acquire
//! a lease that is in use.

use crate::sealed::{self, EnvelopeTag};
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::time::{Instant, Now, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const TAG: EnvelopeTag = *b"HWle";

/// The maximum tolerated difference between the clocks of two nodes.
pub const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The maximum time for which a deposed controller, including its in-flight requests, can still renew its lease
/// on the object store.
const STALE_RENEWAL_WINDOW: Duration = Duration::from_secs(20);

/// Returns the interval at which the holder renews its lease, given `highwater.tiering.metadata.interval.ms`.
pub fn renewal_interval(backup_interval: Duration) -> Duration {
    backup_interval.clamp(Duration::from_millis(100), Duration::from_secs(10))
}

/// The renewable permission of one active controller, and thereby of its cluster, to write to the object store.
/// Each new active controller acquires its own lease with the next term number, and each term is one object in
/// the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The ownership generation of the object store to which the lease belongs. Each restore or reclaim of the
    /// store starts a new generation.
    pub generation: u32,
    /// The lease's term number: 0 for the first active controller of an ownership generation, incremented by
    /// each successor.
    pub term: u64,
    /// A random number that the lease holder's cluster has committed to its metadata. By this token, a cluster
    /// distinguishes its own leases from those of a cluster that runs on a copy of its disks.
    pub token: u64,
    /// The controller node that holds the lease.
    pub node: BrokerId,
    /// The number of times that the controller has renewed the lease since it acquired it.
    pub renewals: u64,
    /// The wall-clock time of the last renewal, by the holder's clock.
    pub renewed_at: Timestamp,
    /// The holder's interval between renewals.
    pub interval: Duration,
    /// Whether the holder has released the lease because it is no longer the active controller.
    pub is_released: bool,
}

impl Lease {
    /// Returns the time without a renewal after which the lease expires.
    pub fn duration(&self) -> Duration {
        self.interval.saturating_mul(3).saturating_add(Duration::from_secs(1))
    }

    /// Returns the time from the last renewal to `now`, or zero if the renewal is dated later.
    pub fn age(&self, now: Timestamp) -> Duration {
        Duration::from_millis(u64::try_from(now.ms_since(self.renewed_at)).unwrap_or(0))
    }

    /// Tries to acquire this write lease on the store, by creating the object for its term number with a
    /// conditional PUT. Returns true if the stored object then carries this lease's random `token`, and false
    /// if, for example, another controller created it first. Reads the object back, because a failed PUT may
    /// have taken effect.
    pub async fn acquire(&self, store: &dyn Store) -> Result<bool, StoreError> {
        let put = store.put_new(&name(self.generation, self.term), sealed::seal(TAG, self)).await;
        match (read(store, self.generation, self.term).await?, put) {
            (Some(stored), _) => Ok(stored.is_ok_and(|stored| stored.token == self.token)),
            (None, put) => put.map(|()| false),
        }
    }

    /// Overwrites the lease's object in the store, to publish a renewal or release by its holder.
    pub async fn write(&self, store: &dyn Store) -> Result<(), StoreError> {
        store.put(&name(self.generation, self.term), vec![sealed::seal(TAG, self)]).await
    }

    /// Whether another controller has taken over this write lease on the store. It has if the store holds a
    /// lease with the next term number, or one with the same number and a different random `token`. The latter
    /// happens if the store ignores PUT conditions, so that a rival can overwrite the object.
    pub async fn is_lost(&self, store: &dyn Store) -> Result<bool, StoreError> {
        if read(store, self.generation, self.term + 1).await?.is_some() {
            return Ok(true);
        }
        let own = read(store, self.generation, self.term).await?;
        Ok(matches!(own, Some(Ok(stored)) if stored.token != self.token))
    }
}

/// The error for a write lease (a controller's permission to write to the store) whose object exists, but
/// cannot be decoded or does not match its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadableLease;

pub(crate) fn prefix(generation: u32) -> String {
    format!("leases/{generation:04}-")
}

/// Returns the name of the object that holds a controller's write lease on the store. `generation` increases
/// with each restore or reclaim of the store, and `term` numbers the successive lease holders within it.
pub fn name(generation: u32, term: u64) -> String {
    format!("{}{term:012}", prefix(generation))
}

pub(crate) async fn get(store: &dyn Store, name: &str) -> Result<Option<Bytes>, StoreError> {
    match store.get(name, None).await {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

async fn read(
    store: &dyn Store,
    generation: u32,
    term: u64,
) -> Result<Option<Result<Lease, UnreadableLease>>, StoreError> {
    let decode = |bytes: Bytes| {
        let lease = sealed::open::<Lease>(TAG, &bytes).ok();
        lease.filter(|lease| (lease.generation, lease.term) == (generation, term)).ok_or(UnreadableLease)
    };
    Ok(get(store, &name(generation, term)).await?.map(decode))
}

/// Reads the newest write lease (a controller's permission to write to the store) of the store's ownership
/// `generation`. Returns `None` if there is none, and an inner error if its object cannot be decoded.
///
/// Successive leases have consecutive term numbers. The search starts at `known_term` if it is given, which
/// avoids a listing.
pub async fn newest(
    store: &dyn Store,
    generation: u32,
    known_term: Option<u64>,
) -> Result<Option<Result<Lease, UnreadableLease>>, StoreError> {
    let first = match known_term {
        Some(term) => term,
        None => last_listed_term(store, generation).await?,
    };
    // A listing may omit the newest terms.
    let mut latest = None;
    for term in first.. {
        match read(store, generation, term).await? {
            Some(lease) => latest = Some(lease),
            None if term == first => {}
            None => break,
        }
    }
    Ok(latest)
}

async fn last_listed_term(store: &dyn Store, generation: u32) -> Result<u64, StoreError> {
    let prefix = prefix(generation);
    let (mut after, mut last) = (prefix.clone(), 0);
    loop {
        let mut page = store.list("leases/", Some(&after)).await?;
        page.retain(|listed| listed.name.starts_with(&prefix));
        let terms = page.iter().filter_map(|listed| listed.name[prefix.len()..].parse::<u32>().ok());
        last = terms.map(u64::from).fold(last, u64::max);
        let Some(last_listed) = page.pop() else { return Ok(last) };
        after = last_listed.name;
    }
}

fn contest_name(generation: u32) -> String {
    format!("{}contested", prefix(generation))
}

/// Records in the store that two clusters with the same identity have run in this ownership generation. That
/// stops the lease holder from deleting objects until a cluster acquires the next generation.
pub async fn contest(store: &dyn Store, generation: u32) -> Result<(), StoreError> {
    store.put(&contest_name(generation), vec![Bytes::new()]).await
}

/// Whether the store records that a second cluster with the same identity has run in this ownership generation,
/// so that no objects may be deleted.
pub async fn is_contested(store: &dyn Store, generation: u32) -> Result<bool, StoreError> {
    Ok(get(store, &contest_name(generation)).await?.is_some())
}

/// Tracks the renewals of a lease that another controller holds, to determine when the lease has expired.
#[derive(Clone, Copy, Debug)]
pub struct LeaseObserver {
    lease: Lease,
    started_at: Instant,
    changed_at: Instant,
    changes: u32,
}

impl LeaseObserver {
    /// Creates an observer that detects when another controller's write lease on the store expires. `lease` is
    /// its state as first read from the store, at `now`.
    pub const fn new(lease: Lease, now: Instant) -> Self {
        Self { lease, started_at: now, changed_at: now, changes: 0 }
    }

    /// Records `lease`, the state of another controller's write lease as read from the store at `now`. A higher
    /// term number means a new holder, and resets the observer. Otherwise a higher renewal count postpones the
    /// expiry. Any other state, such as an old renewal that arrives late, is ignored.
    pub fn observe(&mut self, lease: Lease, now: Instant) {
        if lease.term > self.lease.term {
            *self = Self::new(lease, now);
        } else if lease.renewals > self.lease.renewals {
            *self = Self { lease, changed_at: now, changes: self.changes + 1, ..*self };
        }
    }

    /// Returns the term number of the other controller's write lease. Terms number the successive holders of
    /// the lease.
    pub const fn term(&self) -> u64 {
        self.lease.term
    }

    /// Whether the other controller has released its write lease on the store or has let it expire, so that
    /// this controller may acquire the lease.
    ///
    /// The lease expires when no renewal has been observed for its duration. If none has been observed at all,
    /// it also expires once its timestamp is older than its duration plus the tolerated clock skew.
    pub fn has_expired(&self, now: Now) -> bool {
        let Self { lease, changed_at, changes, .. } = *self;
        let is_long_expired =
            changes == 0 && lease.age(now.wall) >= lease.duration().saturating_add(CLOCK_SKEW);
        lease.is_released || is_long_expired || now.mono.since(changed_at) >= lease.duration()
    }

    /// Whether another cluster must hold the observed lease: it was renewed at least three times, and for
    /// longer than a deposed controller of the local cluster could renew it.
    pub fn is_held_elsewhere(&self) -> bool {
        self.changes >= 3 && self.changed_at.since(self.started_at) >= STALE_RENEWAL_WINDOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{MemoryStore, run_ready};

    const FIRST: Lease = Lease {
        generation: 1,
        term: 0,
        token: 7,
        node: BrokerId(1),
        renewals: 0,
        renewed_at: Timestamp(0),
        interval: Duration::from_secs(10),
        is_released: false,
    };

    #[test]
    fn only_one_rival_acquires_a_term_and_the_previous_holder_notices() {
        let store = MemoryStore::default();
        let [next, rival] = [8, 9].map(|token| Lease { term: 1, token, ..FIRST });
        assert_eq!(
            (run_ready(FIRST.acquire(&store)), run_ready(FIRST.is_lost(&store))),
            (Ok(true), Ok(false))
        );
        assert_eq!(
            [next, rival, next].map(|lease| run_ready(lease.acquire(&store))),
            [Ok(true), Ok(false), Ok(true)]
        );
        assert_eq!(
            [FIRST, next, rival].map(|lease| run_ready(lease.is_lost(&store))),
            [Ok(true), Ok(false), Ok(true)]
        );

        run_ready(contest(&store, 1)).unwrap();
        assert_eq!(
            [0, 1].map(|generation| run_ready(is_contested(&store, generation))),
            [Ok(false), Ok(true)]
        );
        for known_term in [None, Some(0)] {
            assert_eq!(run_ready(newest(&store, 1, known_term)), Ok(Some(Ok(next))));
        }
        assert_eq!(run_ready(newest(&store, 0, None)), Ok(None));
    }

    #[test]
    fn lease_expires_only_without_renewals() {
        let at = |seconds: u32| Now {
            mono: Instant::ZERO + Duration::from_secs(seconds.into()),
            wall: Timestamp(i64::from(seconds) * 1000),
        };
        let mut observer = LeaseObserver::new(FIRST, at(5).mono);
        assert_eq!([35, 36].map(|seconds| observer.has_expired(at(seconds))), [false, true]);
        for renewals in 1..=3 {
            assert!(!observer.is_held_elsewhere());
            observer.observe(Lease { renewals: renewals.into(), ..FIRST }, at(10 * renewals).mono);
        }
        assert!(observer.is_held_elsewhere() && !observer.has_expired(at(60)));
        assert!(
            LeaseObserver::new(FIRST, at(91).mono).has_expired(at(91)),
            "the age exceeds any tolerated clock skew"
        );
        assert!(LeaseObserver::new(Lease { is_released: true, ..FIRST }, at(0).mono).has_expired(at(0)));
    }
}

//! Which of several running clusters with one identity may write: `leases/{generation}-{term}`.
//!
//! A [claim](crate::claim) names a cluster by its metadata, so a copy of the disks has it, too. Therefore each new active
//! controller takes the next term of the lease with a conditional PUT, and writes a token into it that only its own cluster knows
//! ([`StoreLease`](highwater_core::metadata::StoreLease)). It renews the lease while it leads, and releases it afterwards.
//!
//! A cluster that finds a token which it did not draw writes and deletes no more. Nobody can tell which of the two clusters is
//! the real one, so it also *contests* the generation, and from then on the other one deletes nothing either.
//!
//! Safety rests on terms alone. Times only decide how long a successor waits, so that a copy does not take a lease that is in use.

use crate::sealed::{self, Tag};
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::time::{Instant, Now, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const TAG: Tag = *b"HWle";

/// The clocks of two nodes may differ so much without one of them being wrong.
pub const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// A deposed controller, and its requests that are still under way, may renew a lease for so long.
const STRAGGLING_MAX: Duration = Duration::from_secs(20);

/// How often the holder renews its lease, given `highwater.tiering.metadata.interval.ms`.
pub fn renewal_interval(backup_interval: Duration) -> Duration {
    backup_interval.clamp(Duration::from_millis(100), Duration::from_secs(10))
}

/// One term of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The generation of the claim.
    pub generation: u32,
    /// 0 for the first controller of a generation, and one more for each successor.
    pub term: u64,
    /// The random number that the holder's cluster has committed.
    pub token: u64,
    /// The holder.
    pub node: BrokerId,
    /// How often it has renewed the lease.
    pub renewals: u64,
    /// When it did so last.
    pub renewed_at: Timestamp,
    /// How long it rests between two renewals.
    pub interval: Duration,
    /// Whether it has ceased to be the active controller.
    pub is_released: bool,
}

impl Lease {
    /// After so long a silence, its holder counts as gone.
    pub fn duration(&self) -> Duration {
        self.interval.saturating_mul(3).saturating_add(Duration::from_secs(1))
    }

    /// The time since its last renewal, by this clock.
    pub fn age(&self, now: Timestamp) -> Duration {
        Duration::from_millis(u64::try_from(now.ms_since(self.renewed_at)).unwrap_or(0))
    }

    /// Writes a new term. Whether the store has this one then: a PUT that has failed may have taken effect.
    pub async fn take(&self, store: &dyn Store) -> Result<bool, StoreError> {
        let put = store.put_new(&name(self.generation, self.term), sealed::seal(TAG, self)).await;
        match (read(store, self.generation, self.term).await?, put) {
            (Some(found), _) => Ok(found.is_ok_and(|found| found.token == self.token)),
            (None, put) => put.map(|()| false),
        }
    }

    /// Writes a term again that its holder has renewed or released.
    pub async fn write(&self, store: &dyn Store) -> Result<(), StoreError> {
        store.put(&name(self.generation, self.term), vec![sealed::seal(TAG, self)]).await
    }

    /// Whether another controller has taken the lease. A server that ignores the condition of a PUT lets it take the same term.
    pub async fn is_lost(&self, store: &dyn Store) -> Result<bool, StoreError> {
        if read(store, self.generation, self.term + 1).await?.is_some() {
            return Ok(true);
        }
        let own = read(store, self.generation, self.term).await?;
        Ok(matches!(own, Some(Ok(found)) if found.token != self.token))
    }
}

/// A term whose object cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

fn prefix(generation: u32) -> String {
    format!("leases/{generation:04}-")
}

/// The name of a term.
pub fn name(generation: u32, term: u64) -> String {
    format!("{}{term:012}", prefix(generation))
}

async fn get(store: &dyn Store, name: &str) -> Result<Option<Bytes>, StoreError> {
    match store.get(name, None).await {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
        got => got.map(Some),
    }
}

async fn read(
    store: &dyn Store,
    generation: u32,
    term: u64,
) -> Result<Option<Result<Lease, Unreadable>>, StoreError> {
    let decode = |bytes: Bytes| {
        let lease = sealed::open::<Lease>(TAG, &bytes).ok();
        lease.filter(|lease| (lease.generation, lease.term) == (generation, term)).ok_or(Unreadable)
    };
    Ok(get(store, &name(generation, term)).await?.map(decode))
}

/// The newest term of a generation. A caller that has seen one passes it, which saves the listing.
pub async fn newest(
    store: &dyn Store,
    generation: u32,
    seen: Option<u64>,
) -> Result<Option<Result<Lease, Unreadable>>, StoreError> {
    let first = match seen {
        Some(term) => term,
        None => last_listed(store, generation).await?,
    };
    // A listing may miss the newest terms.
    let mut found = None;
    for term in first.. {
        match read(store, generation, term).await? {
            Some(lease) => found = Some(lease),
            None if term == first => {}
            None => break,
        }
    }
    Ok(found)
}

async fn last_listed(store: &dyn Store, generation: u32) -> Result<u64, StoreError> {
    let prefix = prefix(generation);
    let (mut after, mut last) = (prefix.clone(), 0);
    loop {
        let mut page = store.list("leases/", Some(&after)).await?;
        page.retain(|listed| listed.name.starts_with(&prefix));
        let terms = page.iter().filter_map(|listed| listed.name[prefix.len()..].parse::<u32>().ok());
        last = terms.map(u64::from).fold(last, u64::max);
        let Some(end) = page.pop() else { return Ok(last) };
        after = end.name;
    }
}

fn contest_name(generation: u32) -> String {
    format!("{}contested", prefix(generation))
}

/// Keeps the holder of this generation's lease from deleting anything, until a cluster claims the next generation.
pub async fn contest(store: &dyn Store, generation: u32) -> Result<(), StoreError> {
    store.put(&contest_name(generation), vec![Bytes::new()]).await
}

/// Whether a second cluster has run with this generation's claim.
pub async fn is_contested(store: &dyn Store, generation: u32) -> Result<bool, StoreError> {
    Ok(get(store, &contest_name(generation)).await?.is_some())
}

/// What somebody has seen of a lease that it does not hold.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    seen: Lease,
    begun_at: Instant,
    changed_at: Instant,
    changes: u32,
}

impl Watch {
    /// Begins with this reading.
    pub const fn new(lease: Lease, now: Instant) -> Self {
        Self { seen: lease, begun_at: now, changed_at: now, changes: 0 }
    }

    /// Takes the next reading. An old renewal that arrives late is no news.
    pub fn see(&mut self, lease: Lease, now: Instant) {
        if lease.term > self.seen.term {
            *self = Self::new(lease, now);
        } else if lease.renewals > self.seen.renewals {
            *self = Self { seen: lease, changed_at: now, changes: self.changes + 1, ..*self };
        }
    }

    /// The term that it watches.
    pub const fn term(&self) -> u64 {
        self.seen.term
    }

    /// Whether the next term may be taken.
    pub fn has_expired(&self, now: Now) -> bool {
        let Self { seen, changed_at, changes, .. } = *self;
        let is_long_over = changes == 0 && seen.age(now.wall) >= seen.duration().saturating_add(CLOCK_SKEW);
        seen.is_released || is_long_over || now.mono.since(changed_at) >= seen.duration()
    }

    /// Whether it is renewed for longer than a controller of the watcher's own cluster could after its office has ended.
    pub fn is_held_elsewhere(&self) -> bool {
        self.changes >= 3 && self.changed_at.since(self.begun_at) >= STRAGGLING_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{MemoryStore, finish};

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
    fn one_of_two_takes_a_term_and_the_holder_before_finds_out() {
        let store = MemoryStore::default();
        let [next, rival] = [8, 9].map(|token| Lease { term: 1, token, ..FIRST });
        assert_eq!((finish(FIRST.take(&store)), finish(FIRST.is_lost(&store))), (Ok(true), Ok(false)));
        assert_eq!(
            [next, rival, next].map(|lease| finish(lease.take(&store))),
            [Ok(true), Ok(false), Ok(true)]
        );
        assert_eq!(
            [FIRST, next, rival].map(|lease| finish(lease.is_lost(&store))),
            [Ok(true), Ok(false), Ok(true)]
        );

        finish(contest(&store, 1)).unwrap();
        assert_eq!([0, 1].map(|generation| finish(is_contested(&store, generation))), [Ok(false), Ok(true)]);
        for seen in [None, Some(0)] {
            assert_eq!(finish(newest(&store, 1, seen)), Ok(Some(Ok(next))));
        }
        assert_eq!(finish(newest(&store, 0, None)), Ok(None));
    }

    #[test]
    fn a_lease_expires_only_in_silence() {
        let at = |seconds: u32| Now {
            mono: Instant::ZERO + Duration::from_secs(seconds.into()),
            wall: Timestamp(i64::from(seconds) * 1000),
        };
        let mut watch = Watch::new(FIRST, at(5).mono);
        assert_eq!([35, 36].map(|seconds| watch.has_expired(at(seconds))), [false, true]);
        for renewals in 1..=3 {
            assert!(!watch.is_held_elsewhere());
            watch.see(Lease { renewals: renewals.into(), ..FIRST }, at(10 * renewals).mono);
        }
        assert!(watch.is_held_elsewhere() && !watch.has_expired(at(60)));
        assert!(Watch::new(FIRST, at(91).mono).has_expired(at(91)), "no clock is so far off");
        assert!(Watch::new(Lease { is_released: true, ..FIRST }, at(0).mono).has_expired(at(0)));
    }
}

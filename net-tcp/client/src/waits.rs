//! Tracks the resources that a client's calls are waiting for, so that an application can show its user why it
//! is blocked.
//!
//! Producers, group members and commands all retry calls, and none of them has to report that. The tracker
//! records a resource when an attempt to reach it starts or fails. It removes the resource when an attempt
//! succeeds, or when there has been no attempt for a while.

use super::{BrokerAddress, ClientError};
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ApiKey;
use std::time::Duration;
use tokio::time::Instant;

/// The client stops reporting that it waits for a broker, coordinator or leader if no new attempt to reach it
/// starts within this time after the last attempt ended.
const WAIT_EXPIRY: Duration = Duration::from_secs(3);

/// The lower bound on the entry count that `WaitTracker` doubles to get its pruning threshold. The tracker
/// removes expired entries when it holds `2 * max(len_after_prune, PRUNE_BASE_MIN)` entries, so that a small
/// map is not scanned on every attempt.
const PRUNE_BASE_MIN: usize = 64;

/// The connection, coordinator, partition leader or response that a blocked client call is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// A connection to any reachable broker.
    AnyBroker,
    /// A connection to the broker at this address.
    Broker(BrokerAddress),
    /// The coordinator of the group with this id.
    Coordinator(String),
    /// The client is waiting for the partition with this topic name and index to have a leader.
    Leader(String, PartitionIndex),
    /// The response to an in-flight request, identified by broker address and API key.
    Answer(BrokerAddress, ApiKey),
    /// The coordinator of this transactional id.
    TransactionCoordinator(String),
}

/// Describes one reason why the client is blocked, so that an application can show it to its user: the
/// connection, coordinator, partition leader or response that the client is waiting for, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The connection, coordinator, partition leader or response that the client is waiting for.
    pub what: Awaited,
    /// How long the client has been waiting.
    pub time: Duration,
    /// The error of the last failed attempt to reach the broker, coordinator or leader. It is
    /// [`ClientError::TimedOut`] if no attempt has failed yet, and always for a request that awaits its
    /// response.
    pub why: ClientError,
}

#[derive(Debug)]
struct WaitEntry {
    since: Instant,
    /// The end of the latest attempt to reach the awaited broker, coordinator or leader: the time at which it
    /// failed, or its deadline while it is in progress. The entry expires `WAIT_EXPIRY` later.
    until: Instant,
    error: ClientError,
}

/// Tracks the brokers, coordinators and leaders that a client's calls are waiting for, so that an application
/// can show why it is blocked. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct WaitTracker {
    entries: SortedMap<Awaited, WaitEntry>,
    /// The number of entries that remained after expired entries were last removed. The next removal is due
    /// when the count has doubled.
    len_after_prune: usize,
}

impl WaitTracker {
    /// Records that the client starts an attempt to reach the broker, coordinator or leader `awaited`, so that
    /// `snapshot` reports it as a reason why the client is blocked. The attempt lasts at most `timeout`.
    pub(super) fn start_attempt(&mut self, awaited: Awaited, timeout: Duration) {
        let now = Instant::now();
        // Prune here too, because the application may never request a snapshot.
        if self.entries.len() >= 2 * self.len_after_prune.max(PRUNE_BASE_MIN) {
            self.prune_expired(now);
        }
        let entry = self.entries.entry(awaited).or_insert(WaitEntry {
            since: now,
            until: now,
            error: ClientError::TimedOut,
        });
        if entry.until + WAIT_EXPIRY < now {
            entry.since = now;
        }
        entry.until = now + timeout;
    }

    /// Records that an attempt to reach the broker, coordinator or leader `awaited` failed, so that `snapshot`
    /// reports it with `error` as a reason why the client is blocked.
    pub(super) fn record_failure(&mut self, awaited: Awaited, error: &ClientError) {
        self.start_attempt(awaited.clone(), Duration::ZERO);
        if let Some(entry) = self.entries.get_mut(&awaited) {
            entry.error = error.clone();
        }
    }

    /// Records the outcome of an attempt to reach the broker, coordinator or leader `awaited`. After a success,
    /// `snapshot` no longer reports that the client is waiting for it. After a failure, `snapshot` reports it
    /// with the error.
    pub(super) fn finish_attempt<T>(&mut self, awaited: Awaited, outcome: &Result<T, ClientError>) {
        match outcome {
            Ok(_) => self.record_success(&awaited),
            Err(error) => self.record_failure(awaited, error),
        }
    }

    /// Records that the client has reached the broker, coordinator or leader `awaited`, so that `snapshot` no
    /// longer reports that the client is waiting for it.
    pub(super) fn record_success(&mut self, awaited: &Awaited) {
        self.entries.remove(awaited);
    }

    /// Returns the brokers, coordinators and leaders that the client is still waiting for. First removes those
    /// whose last attempt ended more than `WAIT_EXPIRY` ago. Each reported duration runs from the first attempt
    /// to the end of the latest one, or to now if an attempt is in progress.
    pub(super) fn snapshot(&mut self) -> Vec<Wait> {
        let now = Instant::now();
        self.prune_expired(now);
        let wait = |(awaited, entry): (&Awaited, &WaitEntry)| Wait {
            what: awaited.clone(),
            time: entry.until.min(now).saturating_duration_since(entry.since),
            why: entry.error.clone(),
        };
        self.entries.iter().map(wait).collect()
    }

    fn prune_expired(&mut self, now: Instant) {
        self.entries.retain(|_, entry| entry.until + WAIT_EXPIRY >= now);
        self.len_after_prune = self.entries.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    fn group() -> Awaited {
        Awaited::Coordinator("g".to_owned())
    }

    #[tokio::test]
    async fn repeated_failure_extends_the_wait() {
        let mut waits = WaitTracker::default();
        waits.record_failure(group(), &ClientError::Closed);
        sleep(Duration::from_millis(5)).await;
        assert_eq!(waits.snapshot()[0].time, Duration::ZERO, "there was no second attempt");
        waits.record_failure(group(), &ClientError::Closed);
        assert!(waits.snapshot()[0].time >= Duration::from_millis(5));
        waits.record_success(&group());
        assert_eq!(waits.snapshot(), []);
    }

    #[test]
    fn expired_entries_are_pruned_without_snapshots() {
        let mut waits = WaitTracker::default();
        for number in 0..10 * PRUNE_BASE_MIN {
            let awaited = Awaited::Coordinator(number.to_string());
            waits.record_failure(awaited.clone(), &ClientError::Closed);
            let entry = waits.entries.get_mut(&awaited).expect("the entry was just inserted");
            entry.until -= 2 * WAIT_EXPIRY;
        }
        assert!(waits.entries.len() <= 2 * PRUNE_BASE_MIN, "{}", waits.entries.len());
    }

    #[tokio::test]
    async fn attempt_in_progress_counts_as_a_wait() {
        let mut waits = WaitTracker::default();
        waits.start_attempt(group(), Duration::from_secs(60));
        sleep(Duration::from_millis(5)).await;
        let snapshot = waits.snapshot();
        assert!(snapshot[0].time >= Duration::from_millis(5) && snapshot[0].why == ClientError::TimedOut);
        let entry = waits.entries.get_mut(&group()).expect("the entry was just inserted");
        entry.until = entry.since - WAIT_EXPIRY;
        assert_eq!(waits.snapshot(), [], "the wait has expired");
    }
}

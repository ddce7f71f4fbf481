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

/// A wait expires if no new attempt starts within this time after the last one ended.
const ASKED_MAX: Duration = Duration::from_secs(3);

/// The lower bound for the entry count on which pruning is based. The tracker prunes expired waits when it
/// reaches twice that count.
const KEPT_MIN: usize = 64;

/// A resource that a client call is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// A connection to any reachable broker.
    AnyBroker,
    /// A connection to the broker at this address.
    Broker(BrokerAddress),
    /// The coordinator of the group with this id.
    Coordinator(String),
    /// A leader for this topic and partition.
    Leader(String, PartitionIndex),
    /// The response to an in-flight request, identified by broker address and API key.
    Answer(BrokerAddress, ApiKey),
    /// The coordinator of this transactional id.
    TransactionCoordinator(String),
}

/// A report on one resource that the client is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The awaited resource.
    pub what: Awaited,
    /// How long the client has been waiting.
    pub time: Duration,
    /// The error of the last attempt, or [`ClientError::TimedOut`] while the first attempt is in progress.
    pub why: ClientError,
}

#[derive(Debug)]
struct Lack {
    since: Instant,
    /// The time at which the last attempt failed, or the deadline of the attempt in progress.
    until: Instant,
    why: ClientError,
}

/// Tracks the resources that a client's calls are waiting for. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Waits {
    lacks: SortedMap<Awaited, Lack>,
    /// The number of entries that remained after the last pruning.
    kept: usize,
}

impl Waits {
    /// Records the start of an attempt to obtain `awaited`, which will finish within `timeout`.
    pub(super) fn begins(&mut self, what: Awaited, at_most: Duration) {
        let now = Instant::now();
        // Prune here too, because the application may never request a snapshot.
        if self.lacks.len() >= 2 * self.kept.max(KEPT_MIN) {
            self.clear_old(now);
        }
        let lack =
            self.lacks.entry(what).or_insert(Lack { since: now, until: now, why: ClientError::TimedOut });
        if lack.until + ASKED_MAX < now {
            lack.since = now;
        }
        lack.until = now + at_most;
    }

    /// Records that an attempt to obtain `awaited` failed with `error`.
    pub(super) fn lacks(&mut self, what: Awaited, why: &ClientError) {
        self.begins(what.clone(), Duration::ZERO);
        if let Some(lack) = self.lacks.get_mut(&what) {
            lack.why = why.clone();
        }
    }

    /// Records the outcome of an attempt that `start_attempt` announced.
    pub(super) fn end<T>(&mut self, what: Awaited, outcome: &Result<T, ClientError>) {
        match outcome {
            Ok(_) => self.has(&what),
            Err(why) => self.lacks(what, why),
        }
    }

    /// Removes the wait for `awaited`, which is now available.
    pub(super) fn has(&mut self, what: &Awaited) {
        self.lacks.remove(what);
    }

    /// Returns the current waits. A wait that was not retried counts only up to the end of its last attempt.
    pub(super) fn all(&mut self) -> Vec<Wait> {
        let now = Instant::now();
        self.clear_old(now);
        let wait = |(what, lack): (&Awaited, &Lack)| Wait {
            what: what.clone(),
            time: lack.until.min(now).saturating_duration_since(lack.since),
            why: lack.why.clone(),
        };
        self.lacks.iter().map(wait).collect()
    }

    fn clear_old(&mut self, now: Instant) {
        self.lacks.retain(|_, lack| lack.until + ASKED_MAX >= now);
        self.kept = self.lacks.len();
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
    async fn what_is_asked_for_again_was_lacking_all_the_time() {
        let mut waits = Waits::default();
        waits.lacks(group(), &ClientError::Closed);
        sleep(Duration::from_millis(5)).await;
        assert_eq!(waits.all()[0].time, Duration::ZERO, "there was no second attempt");
        waits.lacks(group(), &ClientError::Closed);
        assert!(waits.all()[0].time >= Duration::from_millis(5));
        waits.has(&group());
        assert_eq!(waits.all(), []);
    }

    #[test]
    fn what_nobody_looks_at_is_forgotten_all_the_same() {
        let mut waits = Waits::default();
        for number in 0..10 * KEPT_MIN {
            let what = Awaited::Coordinator(number.to_string());
            waits.lacks(what.clone(), &ClientError::Closed);
            let lack = waits.lacks.get_mut(&what).expect("the entry was just inserted");
            lack.until -= 2 * ASKED_MAX;
        }
        assert!(waits.lacks.len() <= 2 * KEPT_MIN, "{}", waits.lacks.len());
    }

    #[tokio::test]
    async fn an_attempt_is_waited_for_while_it_lasts() {
        let mut waits = Waits::default();
        waits.begins(group(), Duration::from_secs(60));
        sleep(Duration::from_millis(5)).await;
        let all = waits.all();
        assert!(all[0].time >= Duration::from_millis(5) && all[0].why == ClientError::TimedOut);
        let lack = waits.lacks.get_mut(&group()).expect("just put there");
        lack.until = lack.since - ASKED_MAX;
        assert_eq!(waits.all(), [], "the wait has expired");
    }
}

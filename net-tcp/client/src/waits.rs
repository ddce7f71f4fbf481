//! What the calls of a client wait for at the moment, so that whoever waits with them can be told.
//!
//! Calls are tried again in many places: by producers, members of groups, commands. None of them need speak of it. Whatever they lack
//! is noted here when it is found missing, and forgotten once it is there, or once nobody has asked for it for a while.

use super::{BrokerAddress, ClientError};
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ApiKey;
use std::time::Duration;
use tokio::time::Instant;

/// Nobody waits any more for what was not asked for in so long a time.
const ASKED_MAX: Duration = Duration::from_secs(3);

/// So few need no clearing.
const KEPT_MIN: usize = 64;

/// What a client needs and does not have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// A connection to whichever broker answers.
    AnyBroker,
    /// A connection to this broker.
    Broker(BrokerAddress),
    /// The coordinator of a group.
    Coordinator(String),
    /// Somebody who leads a partition.
    Leader(String, PartitionIndex),
    /// The answer to a request that a broker has.
    Answer(BrokerAddress, ApiKey),
    /// The coordinator of a transactional id.
    TransactionCoordinator(String),
}

/// Something that is waited for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// What.
    pub what: Awaited,
    /// For how long.
    pub time: Duration,
    /// What came of the last attempt; [`ClientError::TimedOut`] while the first one lasts.
    pub why: ClientError,
}

#[derive(Debug)]
struct Lack {
    since: Instant,
    /// The end of the last attempt: one that failed, or the latest possible one of an attempt that is under way.
    until: Instant,
    why: ClientError,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Waits {
    lacks: SortedMap<Awaited, Lack>,
    /// How many there were after the last clearing.
    kept: usize,
}

impl Waits {
    /// Somebody begins to look for it, and will know in `at_most`.
    pub(super) fn begins(&mut self, what: Awaited, at_most: Duration) {
        let now = Instant::now();
        // A program need not ever look at them.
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

    /// It was looked for and is not there.
    pub(super) fn lacks(&mut self, what: Awaited, why: &ClientError) {
        self.begins(what.clone(), Duration::ZERO);
        if let Some(lack) = self.lacks.get_mut(&what) {
            lack.why = why.clone();
        }
    }

    /// The attempt that has begun came to this.
    pub(super) fn end<T>(&mut self, what: Awaited, outcome: &Result<T, ClientError>) {
        match outcome {
            Ok(_) => self.has(&what),
            Err(why) => self.lacks(what, why),
        }
    }

    /// It is there.
    pub(super) fn has(&mut self, what: &Awaited) {
        self.lacks.remove(what);
    }

    /// What is lacking now. What was missed once, and not looked for again, has been waited for no longer than that took.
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
        assert_eq!(waits.all()[0].time, Duration::ZERO, "nobody has looked again");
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
            let lack = waits.lacks.get_mut(&what).expect("just put there");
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
        assert_eq!(waits.all(), [], "given up long ago");
    }
}

//! Distributes the application's demand for records among the brokers.
//!
//! Each unit of demand is assigned to only one broker: while a fetch is in flight, its share cannot be
//! requested from another broker. A broker that returns records therefore receives most of the demand, and
//! brokers that returned none are polled periodically with fetches that do not wait.

use std::time::Duration;

use super::Settings;
use super::session::Session;
use crate::ids::BrokerId;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The interval at which a broker without records is polled while other brokers have records. Also the longest
/// wait of a fetch that ties up demand that other brokers could serve.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A planned ShareFetch: the broker, the number of records to request, and the maximum wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ask {
    pub(super) broker: BrokerId,
    pub(super) records_max: u64,
    pub(super) wait: Duration,
}

/// Distributes a demand for `demand` records among the brokers that can accept a fetch now. Records requested
/// by in-flight fetches count towards the demand.
pub(super) fn share_out(
    now: Instant,
    wanted: u64,
    settings: &Settings,
    sessions: &SortedMap<BrokerId, Session>,
) -> Vec<Ask> {
    let mut left = wanted.saturating_sub(sessions.values().map(Session::asked).sum());
    if left == 0 {
        return Vec::new();
    }
    let is_some_rich = sessions.values().any(|session| session.is_rich() && session.is_read());
    let mut ready: Vec<_> = sessions
        .iter()
        .filter(|(_, session)| session.can_fetch(now) && (!is_some_rich || session.is_worth_a_look(now)))
        // Brokers whose last fetch was empty come first. Within each group, the least recently fetched broker
        // comes first.
        .map(|(broker, session)| (session.is_rich(), session.asked_at(), *broker))
        .collect();
    ready.sort_unstable();
    let readers = sessions.values().filter(|session| session.is_read()).count().max(1) as u64;
    let mut asks = Vec::new();
    for (place, (is_rich, _, broker)) in ready.iter().enumerate() {
        let (records_max, wait) = match (*is_rich, is_some_rich) {
            (false, true) => ((left / readers).max(1), Duration::ZERO),
            (true, _) if readers > 1 => (left.div_ceil((ready.len() - place) as u64), PAUSE),
            _ => (left.div_ceil((ready.len() - place) as u64), settings.fetch_wait_max),
        };
        // With fewer records than brokers, some brokers receive no fetch. Limit the wait so that they are
        // polled soon.
        let wait = if wanted < readers { wait.min(PAUSE) } else { wait };
        asks.push(Ask { broker: *broker, records_max, wait: wait.min(settings.fetch_wait_max) });
        left -= records_max;
        if left == 0 {
            break;
        }
    }
    asks
}

//! Which broker is asked for how many records.
//!
//! The records that an application takes are divided among the brokers, and none is asked for twice: what one of them is
//! asked for cannot be had from another meanwhile. So while a broker has records it is asked for most of them, and those that
//! had none are looked at now and then, without waiting.

use std::time::Duration;

use super::Settings;
use super::session::Session;
use crate::ids::BrokerId;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// How long a broker without records is left alone while others have some, and how long those may keep the others waiting.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A question for records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ask {
    pub(super) broker: BrokerId,
    pub(super) records_max: u64,
    pub(super) wait: Duration,
}

/// Divides `wanted` records among the brokers that can be asked now. Those that were asked for already count.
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
        // First those that had nothing, then the others; the longest unasked comes first.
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
        // With fewer records than brokers some wait for their turn.
        let wait = if wanted < readers { wait.min(PAUSE) } else { wait };
        asks.push(Ask { broker: *broker, records_max, wait: wait.min(settings.fetch_wait_max) });
        left -= records_max;
        if left == 0 {
            break;
        }
    }
    asks
}

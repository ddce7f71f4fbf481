//! Keeps a stopping broker's connections open until librdkafka consumers have had time to connect to another
//! broker.
//!
//! When librdkafka 2.10 or later loses its last connection, it drops all known brokers and bootstraps again. If
//! a partition has just changed its leader, this can deadlock the consumer permanently (librdkafka#5476). A
//! rolling restart causes both conditions at once: leadership moves, and the stopping broker holds the client's
//! last connection.

use crate::requests::presence::BrokerPresence;
use crate::runtime::clock::Clock;
use crate::view::NodeView;
use highwater_core::time::Instant;
use std::time::Duration;

/// The time that a stopping broker allows its librdkafka consumers to discover the new leaders, connect to them
/// and authenticate.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// The longest time that librdkafka waits before it retries a broker after a failed connection attempt
/// (`reconnect.backoff.max.ms`).
const BACKOFF_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Delays shutdown after the leadership transfer, so that connected librdkafka consumers can reach another
/// broker. Returns at `deadline` at the latest, and early if there is no such consumer or no other active
/// broker.
pub(crate) async fn linger(view: &NodeView, presence: &BrokerPresence, clock: &Clock, deadline: Instant) {
    let is_needed = || {
        let has_other_broker =
            view.image().brokers().any(|(id, registration)| id != view.id() && registration.is_active());
        presence.has_librdkafka_readers() && has_other_broker
    };
    let (now, end) = (clock.mono(), linger_deadline(clock.mono(), presence.latest_return()).min(deadline));
    if now >= end || !is_needed() {
        return;
    }
    tracing::info!(
        ms = end.since(now).as_millis(),
        "leadership is transferred; the node waits for consumers of librdkafka to connect to other brokers"
    );
    while clock.mono() < end && is_needed() {
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// Returns the time by which a stopping broker's consumers should have connected to another broker.
/// `latest_return` is when any broker last became active again. A consumer may back off from that broker for up
/// to [`BACKOFF_MAX`], which extends the wait.
fn linger_deadline(now: Instant, latest_return: Option<Instant>) -> Instant {
    let reachable_at = latest_return.map_or(now, |returned| now.max(returned + BACKOFF_MAX));
    reachable_at + RECONNECT_TIME
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_longer_soon_after_another_broker_has_returned() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let deadline_for = |returned: Option<u64>| linger_deadline(at(101), returned.map(at));
        assert_eq!([None, Some(10), Some(94), Some(99)].map(deadline_for), [103, 103, 106, 111].map(at));
    }
}

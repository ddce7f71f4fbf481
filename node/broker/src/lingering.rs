//! Keeps a stopping broker's connections open until librdkafka's consumers have had time to reach another broker.
//!
//! When librdkafka has no connection left, it drops all brokers and bootstraps again. If a partition has just changed its leader, that
//! can deadlock the consumer for good (librdkafka#5476). A rolling restart causes both at once: the leaders move, and the broker that
//! stops has the client's last connection.

use crate::node::{HAND_OVER_TIME_MAX, Node};
use highwater_core::time::Instant;
use std::time::Duration;

/// For a consumer to learn of the new leaders, connect and log in.
const CONNECTING: Duration = Duration::from_secs(2);
/// How long librdkafka may leave a broker alone after it has failed to connect (`reconnect.backoff.max.ms`).
const BACKOFF_MAX: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Waits after the hand-over, which has begun at `began`.
pub(crate) async fn linger(node: &Node, began: Instant) {
    let clock = node.clock();
    let is_needed = || {
        let has_other_broker = node.image().brokers().any(|(id, it)| id != node.id() && it.is_active());
        node.presence().has_librdkafka_readers() && has_other_broker
    };
    let (now, end) = (clock.mono(), end(began, clock.mono(), node.presence().latest_return()));
    if now >= end || !is_needed() {
        return;
    }
    tracing::info!(
        ms = end.since(now).as_millis(),
        "the leaders are handed over; the node waits for consumers of librdkafka to connect to other brokers"
    );
    while clock.mono() < end && is_needed() {
        clock.sleep(LOOK_INTERVAL).await;
    }
}

/// Hand-over and wait together stay below the 10 seconds after which Docker kills a container.
fn end(began: Instant, now: Instant, latest_return: Option<Instant>) -> Instant {
    let is_reachable_at = latest_return.map_or(now, |returned| now.max(returned + BACKOFF_MAX));
    (is_reachable_at + CONNECTING).min(began + HAND_OVER_TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_longer_soon_after_another_broker_has_returned() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let after = |returned: Option<u64>| end(at(100), at(101), returned.map(at));
        assert_eq!([None, Some(10), Some(94), Some(99)].map(after), [103, 103, 106, 108].map(at));
    }
}

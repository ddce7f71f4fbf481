//! Tests which connection is evicted when a listener reaches its limit of unauthenticated connections.

use highwater_net_tcp::{PendingConnectionPermit, PendingConnections};
use std::future::{Future, pending};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

fn poll<T>(future: std::pin::Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Admits a connection called `name` from `10.0.0.{host}` while the listener is at its limit of unauthenticated
/// connections. Asserts that exactly one connection in `permits` is evicted, replaces it with the new one, and
/// returns its name.
fn admit_and_evict(
    connections: &Arc<PendingConnections>,
    permits: &mut Vec<(&'static str, PendingConnectionPermit)>,
    name: &'static str,
    host: u8,
) -> &'static str {
    let mut admitted = pin!(connections.admit([10, 0, 0, host].into()));
    assert!(poll(admitted.as_mut()).is_pending(), "admission waits until the evicted connection closes");
    let is_evicted = |(_, permit): &(_, PendingConnectionPermit)| {
        poll(pin!(permit.run_until_evicted(pending::<()>()))).is_ready()
    };
    assert_eq!(permits.iter().filter(|permit| is_evicted(permit)).count(), 1);
    let (evicted, _) = permits.remove(permits.iter().position(is_evicted).expect("a connection was evicted"));
    let Poll::Ready(permit) = poll(admitted) else { panic!("the permit was released") };
    permits.push((name, permit));
    evicted
}

#[tokio::test]
async fn evicts_from_the_address_with_most_connections_silent_ones_first() {
    let connections = PendingConnections::new("a port", 5);
    let mut permits = Vec::new();
    for (name, host) in [("alone", 1), ("authenticated", 2), ("speaking", 2), ("older", 2), ("newer", 2)] {
        permits.push((name, connections.admit([10, 0, 0, host].into()).await));
    }
    permits[1].1.mark_authenticated();
    permits[2].1.run_until_evicted(tokio::task::yield_now()).await;
    assert_eq!(admit_and_evict(&connections, &mut permits, "newest", 2), "older");
    assert_eq!(admit_and_evict(&connections, &mut permits, "third", 3), "newer");
    assert_eq!(admit_and_evict(&connections, &mut permits, "fourth", 4), "newest");
    assert_eq!(
        admit_and_evict(&connections, &mut permits, "fifth", 5),
        "alone",
        "with one connection per address, the oldest is evicted"
    );
}

#[tokio::test]
async fn authenticated_connections_are_not_evicted() {
    let (connections, host) = (PendingConnections::new("a port", 1), [10, 0, 0, 1].into());
    let first = connections.admit(host).await;
    first.mark_authenticated();
    let mut second = pin!(connections.admit(host));
    assert!(poll(second.as_mut()).is_pending());
    assert_eq!(first.run_until_evicted(async { "served" }).await, Some("served"));
    drop(first);
    assert!(poll(second).is_ready());
}

//! Tests which connection is evicted when a listener reaches its limit of unauthenticated connections.

use highwater_net_tcp::{Lobby, Seat};
use std::future::{Future, pending};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

fn poll<T>(future: std::pin::Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Admits a connection from `10.0.0.{host}` while all permits are in use, and returns the name of the evicted
/// connection.
fn replaced(
    lobby: &Arc<Lobby>,
    seats: &mut Vec<(&'static str, Seat)>,
    name: &'static str,
    host: u8,
) -> &'static str {
    let mut admitted = pin!(lobby.admit([10, 0, 0, host].into()));
    assert!(poll(admitted.as_mut()).is_pending(), "admission waits until the evicted connection closes");
    let is_evicted = |(_, seat): &(_, Seat)| poll(pin!(seat.attend(pending::<()>()))).is_ready();
    assert_eq!(seats.iter().filter(|seat| is_evicted(seat)).count(), 1);
    let (evicted, _) = seats.remove(seats.iter().position(is_evicted).expect("a connection was evicted"));
    let Poll::Ready(seat) = poll(admitted) else { panic!("the permit was released") };
    seats.push((name, seat));
    evicted
}

#[tokio::test]
async fn the_largest_crowd_gives_way_with_its_silent_connections_first() {
    let lobby = Lobby::new("a port", 5);
    let mut seats = Vec::new();
    for (name, host) in [("alone", 1), ("authenticated", 2), ("speaking", 2), ("older", 2), ("newer", 2)] {
        seats.push((name, lobby.admit([10, 0, 0, host].into()).await));
    }
    seats[1].1.settle();
    seats[2].1.attend(tokio::task::yield_now()).await;
    assert_eq!(replaced(&lobby, &mut seats, "newest", 2), "older");
    assert_eq!(replaced(&lobby, &mut seats, "third", 3), "newer");
    assert_eq!(replaced(&lobby, &mut seats, "fourth", 4), "newest");
    assert_eq!(
        replaced(&lobby, &mut seats, "fifth", 5),
        "alone",
        "with one connection per address, the oldest is evicted"
    );
}

#[tokio::test]
async fn a_newcomer_waits_for_those_that_have_authenticated() {
    let (lobby, host) = (Lobby::new("a port", 1), [10, 0, 0, 1].into());
    let first = lobby.admit(host).await;
    first.settle();
    let mut second = pin!(lobby.admit(host));
    assert!(poll(second.as_mut()).is_pending());
    assert_eq!(first.attend(async { "served" }).await, Some("served"));
    drop(first);
    assert!(poll(second).is_ready());
}

//! Tests request ordering on one connection: requests that follow a mutating request wait for its response, and
//! no other request waits.

use crate::common::*;
use highwater_net_tcp::*;

/// Sends one request for each of `apis` in a single write. The service holds each request until the test
/// releases it by its index in start order.
async fn burst(house: &House, apis: &[i16]) -> Raw<tokio::io::DuplexStream> {
    let mut client = house.connect(1 << 16);
    let frames = (1..).zip(apis).flat_map(|(id, api)| frame(*api, 3, id, &[HOLD]));
    client.send_raw(&frames.collect::<Vec<u8>>()).await;
    client
}

/// Waits until `count` requests have started, yields so that more could start, and returns the correlation ids
/// of all started requests.
async fn begun(house: &House, count: usize) -> Vec<i32> {
    house.until(|seen| seen.held.len() >= count).await;
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
    house.script.seen(|seen| seen.held.iter().map(|(_, _, header, _)| header.correlation_id).collect())
}

#[tokio::test]
async fn a_change_is_answered_before_what_is_behind_it_begins() {
    let house = House::open(Limits::default());
    let mut client = burst(&house, &[CHANGE, SCRIPT, CHANGE, CHANGE, SCRIPT]).await;
    assert_eq!(begun(&house, 1).await, [1]);
    house.release(0, b"changed");
    assert_eq!(
        begun(&house, 3).await,
        [1, 2, 3],
        "the query starts, and does not block the mutation after it"
    );
    // This response cannot be sent before the previous one, but it already unblocks later requests.
    house.release(2, b"changed");
    assert_eq!(begun(&house, 4).await, [1, 2, 3, 4], "mutations of the same API also wait for each other");
    house.release(3, b"changed");
    assert_eq!(begun(&house, 5).await, [1, 2, 3, 4, 5]);
    house.release(4, b"told");
    house.release(1, b"told");
    for id in 1..=5 {
        assert_eq!(client.recv().await.0, id);
    }
}

#[tokio::test]
async fn a_run_of_one_api_is_under_way_together() {
    let house = House::open(Limits::default());
    let mut client = burst(&house, &[RUN, RUN, RUN, SCRIPT, RUN]).await;
    assert_eq!(begun(&house, 3).await, [1, 2, 3]);
    for (n, index) in [2, 0, 1].into_iter().enumerate() {
        assert_eq!(begun(&house, 3).await.len(), 3, "{n} of three have a response");
        house.release(index, b"");
    }
    assert_eq!(begun(&house, 5).await, [1, 2, 3, 4, 5], "a query blocks no later request");
    house.release(4, b"");
    house.release(3, b"");
    for id in 1..=5 {
        assert_eq!(client.recv().await.0, id);
    }
}

#[tokio::test]
async fn what_is_held_back_while_the_client_is_muted_begins_later() {
    let house = House::open(Limits::default());
    let mut client = house.connect(1 << 16);
    let mut bytes = frame(SCRIPT, 1, 1, &[HOLD]);
    bytes.extend(frame(CHANGE, 3, 2, &[HOLD]));
    bytes.extend(frame(SCRIPT, 1, 3, b"e"));
    client.send_raw(&bytes).await;
    assert_eq!(begun(&house, 2).await, [1, 2]);
    let (queue, slot, header) = house.script.seen(|seen| {
        let (queue, slot, header, _) = &seen.held[0];
        (queue.clone(), *slot, header.clone())
    });
    queue.reply(slot, Reply::new(answer(&header, b"")).throttled(std::time::Duration::from_millis(100)));
    assert_eq!(client.recv().await.0, 1);
    house.release(1, b"");
    assert_eq!(client.recv().await.0, 2);
    assert_eq!(client.recv().await, (3, b"e".to_vec()));
}

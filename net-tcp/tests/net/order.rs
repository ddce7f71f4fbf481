//! Tests request ordering on one connection: requests that follow a mutating request wait for its response, and
//! no other request waits.

use crate::common::*;
use highwater_net_tcp::*;

/// Opens a connection and sends one request for each API key in `apis`, in a single write. The mock service
/// withholds each response until the test releases it, by the index at which the request started.
async fn send_burst(harness: &ServerHarness, apis: &[i16]) -> RawClient<tokio::io::DuplexStream> {
    let mut client = harness.connect(1 << 16);
    let frames = (1..).zip(apis).flat_map(|(id, api)| frame(*api, 3, id, &[HOLD]));
    client.send_raw(&frames.collect::<Vec<u8>>()).await;
    client
}

/// Waits until the mock service has received `count` requests whose responses it withholds, and returns the
/// correlation ids of all such requests. Yields first, so that a request that wrongly starts early is included.
async fn wait_for_started(harness: &ServerHarness, count: usize) -> Vec<i32> {
    harness.wait_until(|events| events.held.len() >= count).await;
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
    harness
        .service
        .with_events(|events| events.held.iter().map(|(_, _, header, _)| header.correlation_id).collect())
}

#[tokio::test]
async fn mutating_request_completes_before_later_requests_start() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client =
        send_burst(&harness, &[MUTATING_API, SCRIPT_API, MUTATING_API, MUTATING_API, SCRIPT_API]).await;
    assert_eq!(wait_for_started(&harness, 1).await, [1]);
    harness.release(0, b"changed");
    assert_eq!(
        wait_for_started(&harness, 3).await,
        [1, 2, 3],
        "the query starts, and does not block the mutation after it"
    );
    // This response cannot be sent before the previous one, but it already unblocks later requests.
    harness.release(2, b"changed");
    assert_eq!(
        wait_for_started(&harness, 4).await,
        [1, 2, 3, 4],
        "mutations of the same API also wait for each other"
    );
    harness.release(3, b"changed");
    assert_eq!(wait_for_started(&harness, 5).await, [1, 2, 3, 4, 5]);
    harness.release(4, b"told");
    harness.release(1, b"told");
    for id in 1..=5 {
        assert_eq!(client.recv().await.0, id);
    }
}

#[tokio::test]
async fn consecutive_requests_of_one_api_run_concurrently() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client =
        send_burst(&harness, &[PRODUCE_API, PRODUCE_API, PRODUCE_API, SCRIPT_API, PRODUCE_API]).await;
    assert_eq!(wait_for_started(&harness, 3).await, [1, 2, 3]);
    for (n, index) in [2, 0, 1].into_iter().enumerate() {
        assert_eq!(wait_for_started(&harness, 3).await.len(), 3, "{n} of three have a response");
        harness.release(index, b"");
    }
    assert_eq!(wait_for_started(&harness, 5).await, [1, 2, 3, 4, 5], "a query blocks no later request");
    harness.release(4, b"");
    harness.release(3, b"");
    for id in 1..=5 {
        assert_eq!(client.recv().await.0, id);
    }
}

#[tokio::test]
async fn request_blocked_during_throttling_starts_afterwards() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    let mut bytes = frame(SCRIPT_API, 1, 1, &[HOLD]);
    bytes.extend(frame(MUTATING_API, 3, 2, &[HOLD]));
    bytes.extend(frame(SCRIPT_API, 1, 3, b"e"));
    client.send_raw(&bytes).await;
    assert_eq!(wait_for_started(&harness, 2).await, [1, 2]);
    let (queue, slot, header) = harness.service.with_events(|events| {
        let (queue, slot, header, _) = &events.held[0];
        (queue.clone(), *slot, header.clone())
    });
    queue.reply(
        slot,
        Reply::new(response_head(&header, b"")).throttled(std::time::Duration::from_millis(100)),
    );
    assert_eq!(client.recv().await.0, 1);
    harness.release(1, b"");
    assert_eq!(client.recv().await.0, 2);
    assert_eq!(client.recv().await, (3, b"e".to_vec()));
}

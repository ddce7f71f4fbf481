//! Tests of requests that exceed a connection's own buffer. The server discards their unneeded bytes while it
//! reads, and charges the rest to a memory budget that all connections share.

use crate::common::*;
use highwater_net_tcp::*;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, DuplexStream};

const LONG_REQUEST_BYTES: usize = 600_000;

/// Writes `bytes` from a new task, so that the test does not block while the server is not reading. The task
/// returns the client.
fn spawn_send(
    mut client: RawClient<DuplexStream>,
    bytes: Vec<u8>,
) -> tokio::task::JoinHandle<RawClient<DuplexStream>> {
    tokio::spawn(async move {
        // The server may close the connection before all bytes are sent.
        let _ = client.stream.write_all(&bytes).await;
        client
    })
}

async fn yield_to_server() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn unneeded_bytes_of_a_long_request_are_discarded() {
    // The limit applies to the retained bytes. The last request in the loop exceeds it before bytes are
    // discarded.
    let harness =
        ServerHarness::start(ServerLimits { request_bytes_max: 2 << 20, ..ServerLimits::default() });
    let mut client = harness.connect(1 << 16);
    for dropped in [0, 1, 200_000, LONG_REQUEST_BYTES, 5 << 20] {
        for retained in [0, 1, 150_000] {
            let tail: Vec<u8> = (0..retained).map(pattern_at).collect();
            let mut body = command(ECHO, dropped as u32);
            body.resize(5 + dropped, 0xff);
            body.extend(&tail);
            // The server discards nothing from frames of up to 128 KiB.
            let is_long = body.len() > 128 << 10;
            client.send_raw(&frame(PRODUCE_API, 3, 1, &body)).await;
            client.send(b"e").await;
            let response = client.recv().await.1;
            assert_eq!(
                response.len(),
                if is_long { 5 + tail.len() } else { body.len() },
                "{dropped} {retained}"
            );
            assert!(response.ends_with(&tail), "{dropped} {retained}");
            assert_eq!(client.recv().await.1, b"e", "the next frame starts at the right position");
        }
    }
    let mut body = command(ECHO, 1000);
    body.resize(5 << 20, 0);
    spawn_send(client, frame(PRODUCE_API, 3, 1, &body)).await.unwrap();
    assert!(
        matches!(harness.first_close_reason().await, CloseReason::FrameLength(_)),
        "the retained bytes exceed the limit"
    );
}

#[tokio::test]
async fn long_requests_share_one_memory_budget() {
    let harness =
        ServerHarness::start(ServerLimits { request_memory_max: 4 << 20, ..ServerLimits::default() });
    // Decoding such a request may need five times its size, so the budget fits only one.
    let body = vec![HOLD; LONG_REQUEST_BYTES];
    let clients: Vec<_> =
        (0..5).map(|_| spawn_send(harness.connect(1 << 16), frame(SCRIPT_API, 1, 1, &body))).collect();
    let mut short = harness.connect(1 << 16);
    for _ in 0..clients.len() {
        harness.wait_until(|events| events.held.len() == 1).await;
        yield_to_server().await;
        short.send(b"e").await;
        assert_eq!(short.recv().await.1, b"e", "a short request does not use the shared budget");
        let (queue, slot, header, body) = harness.service.with_events(|events| {
            assert_eq!(events.held.len(), 1, "the other long requests wait");
            events.held.remove(0)
        });
        assert_eq!(body.len(), LONG_REQUEST_BYTES);
        drop(body);
        queue.reply(slot, Reply::new(response_head(&header, b"")));
    }
    for client in clients {
        assert_eq!(client.await.unwrap().recv().await.0, 1);
    }
}

#[tokio::test]
async fn stalled_request_is_closed_when_others_wait_for_its_memory() {
    let limits = ServerLimits {
        request_memory_max: 4 << 20,
        long_request_time_max: Duration::from_millis(50),
        ..ServerLimits::default()
    };
    let harness = ServerHarness::start(limits);
    let complete = frame(SCRIPT_API, 1, 1, &vec![ECHO; LONG_REQUEST_BYTES]);
    let half =
        spawn_send(harness.connect(1 << 16), complete[..LONG_REQUEST_BYTES / 2].to_vec()).await.unwrap();
    yield_to_server().await;
    assert_eq!(
        harness.server.counters().snapshot().connections_open(),
        1,
        "the stalled request stays while no other waits for memory"
    );
    let mut other = spawn_send(harness.connect(1 << 16), complete).await.unwrap();
    assert_eq!(other.recv().await.1.len(), LONG_REQUEST_BYTES);
    assert_eq!(harness.first_close_reason().await, CloseReason::FrameStalled);
    drop(half);
}

#[tokio::test]
async fn steady_sender_does_not_queue_behind_stalled_senders() {
    const STALLED_CLIENTS: usize = 60;
    let limits = ServerLimits {
        request_memory_max: 4 << 20,
        // Much longer than sending the partial requests takes, even on a busy machine. None may expire before
        // the complete request arrives.
        long_request_time_max: Duration::from_secs(2),
        ..ServerLimits::default()
    };
    let harness = ServerHarness::start(limits);
    let complete = frame(SCRIPT_API, 1, 1, &vec![ECHO; LONG_REQUEST_BYTES]);
    let mut stalled_clients = Vec::new();
    for _ in 0..STALLED_CLIENTS {
        let half = complete[..LONG_REQUEST_BYTES / 2].to_vec();
        stalled_clients.push(spawn_send(harness.connect(1 << 20), half).await.unwrap());
    }
    yield_to_server().await;
    let mut other = spawn_send(harness.connect(1 << 16), complete).await.unwrap();
    assert_eq!(other.recv().await.1.len(), LONG_REQUEST_BYTES);
    let closed = STALLED_CLIENTS + 1 - harness.server.counters().snapshot().connections_open() as usize;
    assert!(
        closed < STALLED_CLIENTS / 4,
        "{closed} of {STALLED_CLIENTS} stalled connections were closed first"
    );
    drop(stalled_clients);
}

//! Tests that the server limits the damage from clients that violate the protocol, stall or exceed limits.

use crate::common::*;
use highwater_net_tcp::*;
use proptest::prelude::*;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

#[tokio::test]
async fn invalid_frame_length_closes_the_connection() {
    for length in [-1, i32::MIN, i32::MAX, 0x6400_0001] {
        let harness = ServerHarness::start(ServerLimits::default());
        let mut client = harness.connect(1 << 16);
        client.send_raw(&[&length.to_be_bytes()[..], &[0; 100]].concat()).await;
        assert!(client.read_until_closed().await.is_empty());
        assert_eq!(harness.first_close_reason().await, CloseReason::FrameLength(length));
    }
}

#[tokio::test]
async fn tls_and_http_are_identified_in_the_close_reason() {
    let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[0; 500]].concat();
    let cases = [(&*hello, OtherProtocol::Tls), (b"GET / HTTP/1.1\r\n\r\n", OtherProtocol::Http)];
    for (bytes, protocol) in cases {
        let harness = ServerHarness::start(ServerLimits::default());
        let mut client = harness.connect(1 << 16);
        client.send_raw(bytes).await;
        assert!(client.read_until_closed().await.is_empty());
        assert_eq!(harness.first_close_reason().await, CloseReason::OtherProtocol(protocol));
    }
}

#[tokio::test]
async fn malformed_header_closes_the_connection() {
    let bad: [&[u8]; 8] = [
        &[],
        &[0],
        &[0, 3, 0, 1, 0, 0, 0],
        &[0, 3, 0, 1, 0, 0, 0, 1],
        // Client id lengths that are invalid: −2, and longer than the rest of the frame.
        &[0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xfe, b'x', b'x'],
        &[0, 3, 0, 1, 0, 0, 0, 1, 0x7f, 0xff, b'x'],
        // Tagged fields: a count without fields, a field longer than the frame.
        &[0, 3, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 200, 1],
        &[0, 3, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 1, 0, 0xff, 0xff, 0xff, 0xff, 0x0f],
    ];
    for header in bad {
        let harness = ServerHarness::start(ServerLimits::default());
        let mut client = harness.connect(1 << 16);
        client.send_raw(&[&(header.len() as i32).to_be_bytes()[..], header].concat()).await;
        assert!(client.read_until_closed().await.is_empty());
        assert_eq!(harness.first_close_reason().await, CloseReason::Header, "{header:?}");
    }
}

#[tokio::test]
async fn unsupported_api_closes_the_connection_after_earlier_responses() {
    for (api_key, api_version) in
        [(30_000, 0), (-5, 0), (SCRIPT_API, 0), (SCRIPT_API, 13), (0, 2), (SCRIPT_API, -1)]
    {
        let harness = ServerHarness::start(ServerLimits::default());
        let mut client = harness.connect(1 << 16);
        let mut burst = frame(SCRIPT_API, 1, 1, b"e");
        burst.extend(frame(api_key, api_version, 2, b"e"));
        burst.extend(frame(SCRIPT_API, 1, 3, b"e"));
        client.send_raw(&burst).await;
        assert_eq!(client.recv().await.0, 1);
        assert!(client.read_until_closed().await.is_empty());
        assert_eq!(harness.first_close_reason().await, CloseReason::UnsupportedApi { api_key, api_version });
        assert_eq!(harness.service.with_events(|events| events.headers.len()), 1);
    }
}

#[tokio::test]
async fn close_by_the_service_waits_for_earlier_responses() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    for body in [&b"h"[..], b"c", b"e"] {
        client.send(body).await;
    }
    harness.wait_until(|events| events.held.len() == 1).await;
    harness.release(0, b"before");
    assert_eq!(client.recv().await.1, b"before");
    assert!(client.read_until_closed().await.is_empty(), "requests after the close receive no response");
    assert_eq!(harness.first_close_reason().await, CloseReason::Service("malformed body".into()));
}

#[tokio::test]
async fn invalid_frame_closes_without_waiting_for_pending_responses() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    client.send(b"h").await;
    client.send_raw(&[0xff; 4]).await;
    assert!(client.read_until_closed().await.is_empty());
    assert_eq!(harness.first_close_reason().await, CloseReason::FrameLength(-1));
}

#[tokio::test]
async fn idle_and_stalled_connections_are_closed() {
    let harness = ServerHarness::start(ServerLimits { idle_max: SHORT_TIMEOUT, ..ServerLimits::default() });
    let mut silent = harness.connect(1 << 16);
    assert!(silent.read_until_closed().await.is_empty());
    assert_eq!(harness.first_close_reason().await, CloseReason::Idle);

    let harness = ServerHarness::start(ServerLimits { idle_max: SHORT_TIMEOUT, ..ServerLimits::default() });
    let mut stalled = harness.connect(1 << 16);
    stalled.send_raw(&[0, 0, 0, 100, 0]).await;
    assert!(stalled.read_until_closed().await.is_empty());
    assert_eq!(harness.first_close_reason().await, CloseReason::FrameStalled);
}

#[tokio::test]
async fn connection_with_a_pending_request_is_not_idle() {
    let harness = ServerHarness::start(ServerLimits { idle_max: SHORT_TIMEOUT, ..ServerLimits::default() });
    let mut client = harness.connect(1 << 16);
    client.send(b"h").await;
    harness.wait_until(|events| events.held.len() == 1).await;
    tokio::time::sleep(4 * SHORT_TIMEOUT).await;
    harness.release(0, b"at last");
    assert_eq!(client.recv().await.1, b"at last");
    assert!(client.read_until_closed().await.is_empty());
    assert_eq!(harness.first_close_reason().await, CloseReason::Idle);
}

#[tokio::test]
async fn client_that_does_not_read_is_backpressured_and_closed() {
    let limits = ServerLimits {
        write_stall_max: SHORT_TIMEOUT,
        reply_bytes_unsent_max: 100_000,
        ..ServerLimits::default()
    };
    let harness = ServerHarness::start(limits);
    let mut client = harness.connect(1 << 12);
    let burst: Vec<u8> = (1..=50).flat_map(|id| frame(SCRIPT_API, 1, id, &command(BYTES, 60_000))).collect();
    client.send_raw(&burst).await;
    assert_eq!(harness.first_close_reason().await, CloseReason::WriteStalled);
    assert_eq!(
        harness.service.with_events(|events| events.headers.len()),
        2,
        "the limit on unsent bytes stops further requests"
    );
}

#[tokio::test]
async fn slow_reader_receives_all_responses() {
    let harness =
        ServerHarness::start(ServerLimits { reply_bytes_unsent_max: 10_000, ..ServerLimits::default() });
    let mut client = harness.connect(1 << 12);
    let burst: Vec<u8> = (1..=20).flat_map(|id| frame(SCRIPT_API, 1, id, &command(BYTES, 60_000))).collect();
    client.send_raw(&burst).await;
    for id in 1..=20 {
        let (correlation_id, body) = client.recv().await;
        assert_eq!((correlation_id, body.len()), (id, 60_000));
    }
}

#[tokio::test]
async fn in_flight_requests_per_connection_are_limited() {
    let harness = ServerHarness::start(ServerLimits { requests_in_flight_max: 8, ..ServerLimits::default() });
    let mut client = harness.connect(1 << 16);
    let burst: Vec<u8> = (1..=20).flat_map(|id| frame(SCRIPT_API, 1, id, b"h")).collect();
    client.send_raw(&burst).await;
    harness.wait_until(|events| events.held.len() == 8).await;
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
    for index in 0..20 {
        harness.wait_until(|events| events.held.len() > index).await;
        assert!(harness.service.with_events(|events| events.held.len()) <= index + 8);
        harness.release(index, b"");
        assert_eq!(client.recv().await.0, index as i32 + 1);
    }
}

#[tokio::test]
async fn disconnect_is_detected_while_a_request_is_pending() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    client.send(b"h").await;
    harness.wait_until(|events| events.held.len() == 1).await;
    drop(client);
    assert_eq!(harness.first_close_reason().await, CloseReason::PeerClosed);
    assert_eq!(harness.server.counters().snapshot().connections_open(), 0);
}

#[tokio::test]
async fn connections_per_ip_are_limited() {
    let harness = ServerHarness::start(ServerLimits { connections_per_ip_max: 2, ..ServerLimits::default() });
    let mut clients = [harness.connect(64), harness.connect(64), harness.connect(64)];
    assert!(clients[2].read_until_closed().await.is_empty());
    let mut other = harness.connect_from([10, 0, 0, 2], 64);
    other.send(b"e").await;
    assert_eq!(other.recv().await.1, b"e");
    assert_eq!(harness.server.counters().snapshot().connections_refused, 1);
    let [first, mut second, _] = clients;
    second.send(b"e").await;
    assert_eq!(second.recv().await.1, b"e");
    drop(first);
    harness.wait_until(|events| events.disconnected.len() == 1).await;
    while harness.server.counters().snapshot().connections_open() > 2 {
        tokio::task::yield_now().await;
    }
    let mut reconnected = harness.connect(64);
    reconnected.send(b"e").await;
    assert_eq!(reconnected.recv().await.1, b"e");
}

#[tokio::test]
async fn clients_beyond_the_connection_limit_wait_for_a_permit() {
    let harness = ServerHarness::start(ServerLimits { connections_max: 1, ..ServerLimits::default() });
    let mut first = harness.connect(64);
    first.send(b"e").await;
    first.recv().await;
    let mut second = harness.connect(1 << 10);
    second.send(b"e").await;
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
    assert_eq!(harness.service.with_events(|events| events.connected.len()), 1);
    drop(first);
    assert_eq!(second.recv().await.1, b"e");
}

#[tokio::test]
async fn panic_closes_only_its_own_connection() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut bystander = harness.connect(1 << 16);
    let mut client = harness.connect(1 << 16);
    client.send(b"p").await;
    assert!(client.read_until_closed().await.is_empty());
    bystander.send(b"e").await;
    assert_eq!(bystander.recv().await.1, b"e");
    let counters = harness.server.counters().snapshot();
    assert_eq!((counters.closed_for(&CloseReason::Panic), counters.connections_open()), (1, 1));
}

#[tokio::test]
async fn shutdown_drains_in_flight_requests_within_the_grace_period() {
    let harness = ServerHarness::start(ServerLimits::default());
    let (mut idle, mut busy, mut stuck) =
        (harness.connect(64), harness.connect(1 << 10), harness.connect(1 << 10));
    busy.send(b"h").await;
    stuck.send(b"h").await;
    harness.wait_until(|events| events.held.len() == 2 && events.connected.len() == 3).await;
    let server = harness.server.clone();
    let stopping = tokio::spawn(async move { server.shutdown(Duration::from_millis(300)).await });
    assert!(idle.read_until_closed().await.is_empty());
    // The server is shutting down, so it does not process this request.
    busy.send(b"e").await;
    let is_first_closed = harness.service.with_events(|events| events.held[0].0.is_closed());
    assert!(!is_first_closed);
    harness.release(0, b"done");
    harness.service.with_events(|events| assert_eq!(events.headers.len(), 2));
    let response = tokio::select! {
        biased;
        (_, body) = busy.recv() => body,
        (_, body) = stuck.recv() => body,
    };
    assert_eq!(response, b"done");
    stopping.await.unwrap();
    let counters = harness.server.counters().snapshot();
    assert_eq!((counters.closed_for(&CloseReason::Shutdown), counters.connections_open()), (3, 0));
}

#[tokio::test]
async fn tcp_server_stays_responsive_with_many_stalled_clients() {
    let harness = ServerHarness::start(ServerLimits::default());
    let addr = harness.listen().await;
    let mut idle_clients = Vec::new();
    for _ in 0..200 {
        let mut client = dial(addr).await;
        // Announce a frame of 90 MB, but send only two bytes of it.
        client.send_raw(&[5, 0x5d, 0x4a, 0x80, 0, 3]).await;
        idle_clients.push(client);
    }
    let mut client = dial(addr).await;
    for len in [1, 100_000, 3_000_000] {
        client.send(&command(FILE, len)).await;
        assert_eq!(client.recv().await.1.len(), len as usize);
    }
    drop(idle_clients);
    let mut http_client = dial(addr).await;
    http_client.send_raw(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await;
    assert!(http_client.read_until_closed().await.is_empty());
    client.stream.shutdown().await.unwrap();
    assert!(client.read_until_closed().await.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// For arbitrary bytes in arbitrary fragments, the server responds to the valid requests that precede the
    /// first error, and keeps serving other clients.
    #[test]
    fn random_bytes_do_not_affect_other_connections(
        valid in 0..5_i32,
        garbage in prop::collection::vec(any::<u8>(), 0..600),
        announced_length in prop::option::of(0..700_i32),
        fragment_len in 1..64_usize,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let harness = ServerHarness::start(ServerLimits { request_bytes_max: 1 << 16, ..ServerLimits::default() });
            let mut client = harness.connect(1 << 16);
            let mut bytes: Vec<u8> = (1..=valid).flat_map(|id| frame(SCRIPT_API, 1, id, b"e")).collect();
            bytes.extend(announced_length.iter().flat_map(|n| n.to_be_bytes()));
            bytes.extend(&garbage);
            for fragment in bytes.chunks(fragment_len) {
                // The server may close the connection before all bytes are sent.
                if client.stream.write_all(fragment).await.is_err() {
                    break;
                }
                tokio::task::yield_now().await;
            }
            for id in 1..=valid {
                assert_eq!(client.recv().await.0, id);
            }
            drop(client);
            harness.wait_until(|events| events.disconnected.len() == 1).await;
            let mut bystander = harness.connect(1 << 10);
            bystander.send(b"e").await;
            assert_eq!(bystander.recv().await.1, b"e");
        });
    }
}

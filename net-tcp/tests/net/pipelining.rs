//! Tests of pipelined requests on one connection: response order, batching, and each kind of response.

use crate::common::*;
use highwater_net_tcp::*;

#[tokio::test]
async fn responses_are_sent_in_request_order() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    for body in [&b"h0"[..], b"h1", b"e2", b"h3", b"s4", b"e5"] {
        client.send(body).await;
    }
    harness.wait_until(|events| events.headers.len() == 6).await;
    harness.release(2, b"third");
    harness.release(1, b"second");
    // The server must not have sent anything yet, because the first request has no response.
    harness.release(0, b"first");
    let mut received = Vec::new();
    for _ in 0..5 {
        received.push(client.recv().await);
    }
    let expected: [(i32, &[u8]); 5] = [(1, b"first"), (2, b"second"), (3, b"e2"), (4, b"third"), (6, b"e5")];
    assert_eq!(received, expected.map(|(id, body)| (id, body.to_vec())));
}

#[tokio::test]
async fn buffered_requests_form_one_batch() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    let burst: Vec<u8> = (1..=32).flat_map(|id| frame(SCRIPT_API, 1, id, b"e")).collect();
    client.send_raw(&burst).await;
    for id in 1..=32 {
        assert_eq!(client.recv().await, (id, b"e".to_vec()));
    }
    assert_eq!(harness.service.with_events(|events| events.batches.clone()), [32]);
}

#[tokio::test]
async fn a_request_may_arrive_byte_by_byte() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    for byte in frame(SCRIPT_API, 1, 5, b"e drip") {
        client.send_raw(&[byte]).await;
        tokio::task::yield_now().await;
    }
    assert_eq!(client.recv().await, (5, b"e drip".to_vec()));
}

#[tokio::test]
async fn frames_of_every_size_arrive_intact() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 20);
    let sizes = [0, 1, 100, 4080, 4096, 4097, 65_535, 65_536, 1 << 20, 3, 1_500_000, 70_000, 5 << 20, 1];
    for size in sizes {
        let body: Vec<u8> = [ECHO].into_iter().chain((0..size).map(|pos| pattern_at(pos as u64))).collect();
        let (received, _) = tokio::join!(
            async {
                let mut response = vec![0; 4 + 4 + body.len()];
                use tokio::io::AsyncReadExt;
                let (mut reader, mut writer) = tokio::io::split(&mut client.stream);
                let request = frame(SCRIPT_API, 1, 1, &body);
                let write = tokio::io::AsyncWriteExt::write_all(&mut writer, &request);
                let (written, read) = tokio::join!(write, reader.read_exact(&mut response));
                written.unwrap();
                read.unwrap();
                response.split_off(8)
            },
            std::future::ready(())
        );
        assert!(received == body, "a body of {} bytes was echoed incorrectly", body.len());
    }
}

#[tokio::test]
async fn large_parts_and_files_follow_the_head() {
    let harness = ServerHarness::start(ServerLimits::default());
    // The client's buffer is much smaller than the response, so the server needs many writes.
    let mut client = harness.connect(10_000);
    for len in [0, 1, 4096, 4097, 100_000, 262_144, 300_001, 2_000_000] {
        let id = client.send(&command(FILE, len)).await;
        let (received, body) = client.recv().await;
        assert_eq!((received, body.len()), (id, len as usize));
        assert!(body.iter().enumerate().all(|(pos, byte)| *byte == pattern_at(pos as u64)), "file of {len}");
        let id = client.send(&command(BYTES, len)).await;
        assert_eq!(client.recv().await, (id, vec![7; len as usize]));
    }
    // Several responses in one batch interleave heads, file parts and byte parts in one stream.
    for len in [5000, 70_000] {
        for kind in [FILE, BYTES, FILE, FILE, ECHO] {
            client.send(&command(kind, len)).await;
        }
        for kind in [FILE, BYTES, FILE, FILE] {
            let body = client.recv().await.1;
            assert_eq!(body.len(), len as usize);
            assert!(
                body.iter()
                    .enumerate()
                    .all(|(pos, b)| *b == if kind == FILE { pattern_at(pos as u64) } else { 7 })
            );
        }
        assert_eq!(client.recv().await.1, command(ECHO, len));
    }
}

#[tokio::test]
async fn truncated_file_part_closes_the_connection() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    client.send(&[command(FILE, 10_000), vec![1]].concat()).await;
    client.read_until_closed().await;
    assert_eq!(harness.first_close_reason().await, CloseReason::FilePart(std::io::ErrorKind::UnexpectedEof));
}

#[tokio::test]
async fn throttled_response_is_sent_immediately_and_mutes_the_connection() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    let mut burst = frame(SCRIPT_API, 1, 1, &command(THROTTLE, 200));
    burst.extend(frame(SCRIPT_API, 1, 2, b"e behind"));
    let sent_at = std::time::Instant::now();
    client.send_raw(&burst).await;
    assert_eq!(client.recv().await, (1, vec![]));
    harness.wait_until(|events| events.headers.len() == 1).await;
    assert_eq!(client.recv().await, (2, b"e behind".to_vec()));
    // Check only the lower bound, which is reliable: the throttle must never end early.
    assert!(sent_at.elapsed().as_millis() >= 200);
    assert_eq!(harness.service.with_events(|events| events.batches.iter().filter(|n| **n > 0).count()), 2);
    assert_eq!(harness.server.counters().snapshot().throttles, 1);
}

#[tokio::test]
async fn paused_connection_responds_but_delays_reading() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    let sent_at = std::time::Instant::now();
    let pause = command(PAUSE, 200);
    client.send(&pause).await;
    assert_eq!(client.recv().await, (1, pause));
    client.send(b"e behind").await;
    assert_eq!(client.recv().await, (2, b"e behind".to_vec()));
    assert!(sent_at.elapsed().as_millis() >= 200, "the request was read before the pause ended");
    assert_eq!(harness.server.counters().snapshot().throttles, 0, "a pause does not count as throttling");
}

#[tokio::test]
async fn late_and_duplicate_responses_are_dropped() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    client.send(b"h").await;
    client.send(b"h").await;
    harness.wait_until(|events| events.held.len() == 2).await;
    harness.release(0, b"once");
    harness.release(0, b"twice");
    harness.release(1, b"other");
    harness.release(1, b"again");
    assert_eq!(client.recv().await.1, b"once");
    assert_eq!(client.recv().await.1, b"other");
    client.send(b"h").await;
    harness.wait_until(|events| events.held.len() == 3).await;
    drop(client);
    assert_eq!(harness.first_close_reason().await, CloseReason::PeerClosed);
    harness.release(2, b"too late");
    assert!(harness.service.with_events(|events| events.held[2].0.is_closed()));
}

#[tokio::test]
async fn responses_may_come_from_other_threads() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    for _ in 0..100 {
        client.send(b"h").await;
    }
    harness.wait_until(|events| events.held.len() == 100).await;
    let held = harness.service.with_events(|events| std::mem::take(&mut events.held));
    std::thread::scope(|scope| {
        for chunk in held.chunks(25) {
            scope.spawn(move || {
                for (queue, slot, header, _) in chunk.iter().rev() {
                    queue.reply(*slot, Reply::new(response_head(header, b"x")));
                }
            });
        }
    });
    for id in 1..=100 {
        assert_eq!(client.recv().await.0, id);
    }
}

#[tokio::test]
async fn flexible_and_non_flexible_headers_are_parsed() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    // A null client id; then a flexible header with one tagged field of two bytes.
    client.send_raw(&[0, 0, 0, 11, 0, 3, 0, 1, 0, 0, 0, 7, 0xff, 0xff, ECHO]).await;
    assert_eq!(client.recv().await, (7, vec![ECHO]));
    let flexible = [0, 3, 0, 9, 0, 0, 0, 8, 0, 2, b'm', b'e', 1, 0, 2, 9, 9, ECHO, 1];
    client.send_raw(&[&[0, 0, 0, flexible.len() as u8][..], &flexible].concat()).await;
    assert_eq!(client.recv().await, (8, vec![ECHO, 1]));
    let client_ids = harness
        .service
        .with_events(|events| events.headers.iter().map(|h| h.client_id.clone()).collect::<Vec<_>>());
    assert_eq!(client_ids, [None, Some("me".into())]);
}

#[tokio::test]
async fn unknown_api_versions_version_gets_a_response_in_version_0() {
    let harness = ServerHarness::start(ServerLimits::default());
    let mut client = harness.connect(1 << 16);
    client.send_raw(&frame(18, 99, 77, &[0xff; 9])).await;
    let (id, body) = client.recv().await;
    assert_eq!(id, 77);
    // Error 35 and four API ranges. Produce is advertised from version 0.
    assert_eq!(body[..12], [0, 35, 0, 0, 0, 4, 0, 0, 0, 0, 0, 13]);
    assert_eq!(body.len(), 6 + 4 * 6);
    client.send(b"e").await;
    assert_eq!(client.recv().await.1, b"e", "the connection stays usable");
}

#[tokio::test]
async fn lockstep_client_is_busy_polled_and_closed_when_idle() {
    use std::time::Duration;
    let limits = ServerLimits {
        lockstep_wait_max: Duration::from_millis(20),
        lockstep_connections_max: 1,
        idle_max: Duration::from_millis(300),
        ..ServerLimits::default()
    };
    let harness = ServerHarness::start(limits);
    let mut client = harness.connect(1 << 16);
    for id in 1..=200 {
        client.send(b"e").await;
        assert_eq!(client.recv().await, (id, b"e".to_vec()));
    }
    // A busy-polling connection must still enforce its idle timeout.
    assert!(matches!(harness.first_close_reason().await, CloseReason::Idle));
}

/// Tests a client that waits for each response before it sends the next request, so that the server busy-polls
/// its real socket. Covers complete, fragmented and large requests, and the disconnect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lockstep_client_may_fragment_requests_and_disconnect() {
    let limits = ServerLimits {
        lockstep_wait_max: std::time::Duration::from_millis(20),
        lockstep_connections_max: 1,
        ..ServerLimits::default()
    };
    let harness = ServerHarness::start(limits);
    let mut client = dial(harness.listen().await).await;
    client.stream.set_nodelay(true).unwrap();
    for id in 1..=300 {
        let len = [1, 50, 4000, 9000][if id % 40 == 0 { 3 } else { id as usize % 3 }];
        let body = vec![ECHO; len];
        let bytes = frame(SCRIPT_API, 1, id, &body);
        let (first, second) = bytes.split_at(if id % 5 == 0 { bytes.len() / 2 } else { bytes.len() });
        client.send_raw(first).await;
        if !second.is_empty() {
            tokio::task::yield_now().await;
            client.send_raw(second).await;
        }
        assert_eq!(client.recv().await, (id, body));
    }
    drop(client);
    assert!(matches!(harness.first_close_reason().await, CloseReason::PeerClosed));
}

/// When a produce request completes a waiting fetch, the consumer receives its response before the producer
/// does.
#[tokio::test]
async fn waiting_consumer_gets_its_response_before_the_producer() {
    let harness = ServerHarness::start(ServerLimits::default());
    let (mut consumer, mut producer) = (harness.connect(1 << 16), harness.connect(1 << 16));
    consumer.send(b"h").await;
    harness.wait_until(|events| events.held.len() == 1).await;
    producer.send(b"r").await;
    let (sender, mut order) = tokio::sync::mpsc::unbounded_channel();
    for (mut client, name) in [(producer, "brought it"), (consumer, "waited")] {
        let sender = sender.clone();
        tokio::spawn(async move {
            client.recv().await;
            sender.send(name).unwrap();
        });
    }
    assert_eq!((order.recv().await, order.recv().await), (Some("waited"), Some("brought it")));
}

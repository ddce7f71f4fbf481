//! Tests of requests that exceed a connection's own buffer. The server discards their unneeded bytes while it
//! reads, and charges the rest to a memory budget that all connections share.

use crate::common::*;
use highwater_net_tcp::*;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, DuplexStream};

const LONG: usize = 600_000;

/// Writes `bytes` from a new task, so that the test does not block while the server is not reading.
fn send(mut client: Raw<DuplexStream>, bytes: Vec<u8>) -> tokio::task::JoinHandle<Raw<DuplexStream>> {
    tokio::spawn(async move {
        // The server may close the connection before all bytes are sent.
        let _ = client.stream.write_all(&bytes).await;
        client
    })
}

async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn what_is_not_needed_is_left_out() {
    // The limit applies to the retained bytes. The last request in the loop exceeds it before bytes are
    // discarded.
    let house = House::open(Limits { request_bytes_max: 2 << 20, ..Limits::default() });
    let mut client = house.connect(1 << 16);
    for dropped in [0, 1, 200_000, LONG, 5 << 20] {
        for kept in [0, 1, 150_000] {
            let tail: Vec<u8> = (0..kept).map(pattern_at).collect();
            let mut body = verb(ECHO, dropped as u32);
            body.resize(5 + dropped, 0xff);
            body.extend(&tail);
            // The server discards nothing from frames of up to 128 KiB.
            let is_long = body.len() > 128 << 10;
            client.send_raw(&frame(RUN, 3, 1, &body)).await;
            client.send(b"e").await;
            let answer = client.recv().await.1;
            assert_eq!(answer.len(), if is_long { 5 + tail.len() } else { body.len() }, "{dropped} {kept}");
            assert!(answer.ends_with(&tail), "{dropped} {kept}");
            assert_eq!(client.recv().await.1, b"e", "the next frame starts at the right position");
        }
    }
    let mut body = verb(ECHO, 1000);
    body.resize(5 << 20, 0);
    send(client, frame(RUN, 3, 1, &body)).await.unwrap();
    assert!(matches!(house.first_close().await, CloseReason::FrameLength(_)), "the retained bytes exceed the limit");
}

#[tokio::test]
async fn long_requests_of_all_connections_share_one_amount_of_memory() {
    let house = House::open(Limits { request_memory_max: 4 << 20, ..Limits::default() });
    // Decoding such a request may need five times its size, so the budget fits only one.
    let body = vec![HOLD; LONG];
    let clients: Vec<_> = (0..5).map(|_| send(house.connect(1 << 16), frame(SCRIPT, 1, 1, &body))).collect();
    let mut short = house.connect(1 << 16);
    for _ in 0..clients.len() {
        house.until(|seen| seen.held.len() == 1).await;
        settle().await;
        short.send(b"e").await;
        assert_eq!(short.recv().await.1, b"e", "a short request does not use the shared budget");
        let (queue, slot, header, body) = house.script.seen(|seen| {
            assert_eq!(seen.held.len(), 1, "the other long requests wait");
            seen.held.remove(0)
        });
        assert_eq!(body.len(), LONG);
        drop(body);
        queue.reply(slot, Reply::new(answer(&header, b"")));
    }
    for client in clients {
        assert_eq!(client.await.unwrap().recv().await.0, 1);
    }
}

#[tokio::test]
async fn who_does_not_finish_makes_room_for_those_who_wait() {
    let limits = Limits {
        request_memory_max: 4 << 20,
        long_request_time_max: Duration::from_millis(50),
        ..Limits::default()
    };
    let house = House::open(limits);
    let whole = frame(SCRIPT, 1, 1, &vec![ECHO; LONG]);
    let half = send(house.connect(1 << 16), whole[..LONG / 2].to_vec()).await.unwrap();
    settle().await;
    assert_eq!(house.server.counters().snapshot().connections_open(), 1, "the stalled request stays while no other waits for memory");
    let mut other = send(house.connect(1 << 16), whole).await.unwrap();
    assert_eq!(other.recv().await.1.len(), LONG);
    assert_eq!(house.first_close().await, CloseReason::FrameStalled);
    drop(half);
}

#[tokio::test]
async fn whoever_sends_steadily_does_not_wait_behind_those_who_stand_still() {
    const HALVES: usize = 60;
    let limits = Limits {
        request_memory_max: 4 << 20,
        // Much longer than sending the partial requests takes, even on a busy machine. None may expire before
        // the complete request arrives.
        long_request_time_max: Duration::from_secs(2),
        ..Limits::default()
    };
    let house = House::open(limits);
    let whole = frame(SCRIPT, 1, 1, &vec![ECHO; LONG]);
    let mut halves = Vec::new();
    for _ in 0..HALVES {
        let half = whole[..LONG / 2].to_vec();
        halves.push(send(house.connect(1 << 20), half).await.unwrap());
    }
    settle().await;
    let mut other = send(house.connect(1 << 16), whole).await.unwrap();
    assert_eq!(other.recv().await.1.len(), LONG);
    let closed = HALVES + 1 - house.server.counters().snapshot().connections_open() as usize;
    assert!(closed < HALVES / 4, "{closed} of {HALVES} stalled connections were closed first");
    drop(halves);
}

//! Limits on concurrent streams and on slow clients.

use super::*;

#[tokio::test]
async fn streams_share_their_fetches_and_are_limited() {
    const STREAMS: usize = 100;
    let node = Node::start(3, &[&format!("highwater.http.max.streams={STREAMS}")]).await;
    let started = Instant::now();
    let mut streams = Vec::from_iter((0..STREAMS).map(|n| node.follow(&format!("key=k{n}"))));
    node.write_all(&Vec::from_iter((0..STREAMS).map(|n| json!({ "key": format!("k{n}"), "value": n }))));
    for (n, events) in streams.iter_mut().enumerate() {
        assert_eq!(value(events), n);
    }
    let fetches = node.metric("stream_fetches_total");
    // An idle shared fetch completes four times per second.
    assert!(fetches < 20 + 4 * started.elapsed().as_secs(), "{fetches} fetches");

    assert_eq!(node.http.get(PATH).status, 503);
    assert_eq!(
        node.resume("", &streams[0]).next_event(),
        None,
        "a browser must get an empty stream, so that it retries"
    );
    drop(streams);
    until("the streams' end", || node.metric("streams") == 0 && node.http.try_events(PATH).is_ok());
}

#[tokio::test]
async fn a_stalled_client_delays_no_other_stream_and_misses_no_record() {
    // Enough data to overflow the socket buffers.
    const RECORDS: u8 = 10;
    let text = |n| char::from(b'a' + n).to_string().repeat(900_000);
    let node = Node::start(1, &[]).await;
    let mut stalled = node.follow("");
    let mut reading = node.follow("");
    for n in 0..RECORDS {
        node.kafka.append("t", 0, &[text(n).as_bytes()]).await.unwrap();
        assert!(value(&mut reading) == text(n), "record {n}");
    }
    for n in 0..RECORDS {
        assert!(value(&mut stalled) == text(n), "record {n}");
    }
}

#[test]
fn large_events_of_stalled_clients_are_evicted() {
    use highwater_core::ids::TopicId;
    use highwater_rest::events::{FRAGMENT_BYTES, OutgoingEvents, StreamId};
    let at = |seconds| highwater_core::time::Instant::ZERO + Duration::from_secs(seconds);
    let [slow, stalled, new] = [1, 2, 3].map(|serial| StreamId { serial, topic: TopicId::ZERO });
    let event = || vec![0; 2 * FRAGMENT_BYTES];
    let mut outgoing = OutgoingEvents::new(4 * FRAGMENT_BYTES);
    assert!(outgoing.reserve(slow, 3 * FRAGMENT_BYTES, at(0)));
    assert!(!outgoing.reserve(new, 2 * FRAGMENT_BYTES, at(0)));
    assert!(outgoing.store(slow, event(), at(0)) && outgoing.store(stalled, event(), at(0)));
    assert!(!outgoing.store(new, event(), at(0)));
    assert!(outgoing.next_fragment(slow, at(1)).is_some());
    assert!(outgoing.store(new, event(), at(2)));
    assert_eq!(
        [slow, stalled, new].map(|id| outgoing.next_fragment(id, at(2)).is_some()),
        [true, false, true]
    );
}

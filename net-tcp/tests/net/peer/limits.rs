//! Tests that the peer transport bounds its queues and connections, and disconnects unresponsive peers.

use super::common::{RawPeer, connected_pair, frame, node_config, payload_frame};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{HandshakeRejection, HelloReply, LinkEvent, SendError, TrafficClass};
use highwater_net_tcp::peer::{PeerOptions, QueueLimits};
use std::time::Duration;

#[tokio::test]
async fn peer_that_does_not_read_fills_the_queue_and_is_disconnected() {
    let mut config = node_config(1);
    let limits = QueueLimits { frames_max: 1000, bytes_max: 4 << 20 };
    config.options =
        PeerOptions { bulk_queue: limits, idle_timeout: Duration::from_millis(400), ..config.options };
    let mut one = config.start().await;
    let (raw_peer, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Bulk).await;
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;
    let mebibyte = Bytes::from(vec![0; 1 << 20]);
    let mut queued = 0;
    loop {
        match one.transport.try_send(BrokerId(2), TrafficClass::Bulk, payload_frame(vec![mebibyte.clone()])) {
            Ok(()) => queued += 1,
            Err(error) => break assert_eq!(error, SendError::QueueFull),
        }
        assert!(queued < 100, "sockets and queue hold less than 100 MiB");
        tokio::task::yield_now().await;
    }
    one.wait_for_counters("the stalled connection is closed", |counts| counts.links_open() == 0).await;
    assert!(one.counts().frames_lost > 0, "queued frames are lost with the connection");
    drop(raw_peer);
}

#[tokio::test]
async fn keep_alives_keep_an_idle_connection_open() {
    let config = |id| {
        let mut config = node_config(id);
        config.options = PeerOptions {
            keep_alive_interval: Duration::from_millis(20),
            idle_timeout: Duration::from_secs(2),
            ..config.options
        };
        config
    };
    let (one, mut two) = (config(1).start().await, config(2).start().await);
    one.add_peer(&two);
    two.wait_for_counters("keep-alives arrive", |counts| counts.bytes_in > 2000).await;
    assert_eq!(two.counts().links_ended, 0);
    one.send(&two, TrafficClass::Control, frame("at last")).expect("they are connected");
    assert_eq!(two.next_frame().await.2, frame("at last"));
}

#[tokio::test]
async fn silent_peer_is_disconnected() {
    let mut config = node_config(1);
    config.options = PeerOptions { idle_timeout: Duration::from_millis(200), ..config.options };
    let mut one = config.start().await;
    let (mut raw_peer, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;
    raw_peer.wait_until_closed().await;
    one.wait_for_counters("the silent connection is closed", |counts| counts.links_open() == 0).await;
    let sent = one.transport.try_send(BrokerId(2), TrafficClass::Control, frame("?"));
    assert_eq!(sent, Err(SendError::UnknownPeer));
}

#[tokio::test]
async fn accepted_connections_are_limited() {
    let mut config = node_config(1);
    config.options = PeerOptions { accepted_max: 3, ..config.options };
    let one = config.start().await;
    let mut raw_peers = Vec::new();
    for id in 2..5 {
        let (raw_peer, reply) = RawPeer::handshake(&one, &node_config(id), TrafficClass::Control).await;
        assert!(matches!(reply, HelloReply::Accepted { .. }));
        raw_peers.push(raw_peer);
    }
    let (_, reply) = RawPeer::handshake(&one, &node_config(9), TrafficClass::Control).await;
    assert_eq!(reply, HelloReply::Rejected(HandshakeRejection::Busy));
    raw_peers.pop();
    one.wait_for_counters("one connection has closed", |counts| counts.links_open() == 2).await;
    let (_raw_peer, reply) = RawPeer::handshake(&one, &node_config(9), TrafficClass::Control).await;
    assert!(matches!(reply, HelloReply::Accepted { .. }));
}

#[tokio::test]
async fn sends_to_an_offline_peer_fail_between_dial_attempts() {
    let (one, two) = connected_pair().await;
    let id = two.id;
    drop(two);
    one.wait_for_counters("dial attempts fail", |counts| counts.dials_failed > 2).await;
    let mut rejected = 0;
    while rejected == 0 {
        rejected += u32::from(
            one.transport.try_send(id, TrafficClass::Control, frame("?")) == Err(SendError::NotConnected),
        );
        tokio::task::yield_now().await;
    }
}

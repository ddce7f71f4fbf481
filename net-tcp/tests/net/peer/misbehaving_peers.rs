//! Tests that misbehaving peers, and clients of other protocols, cannot affect a node's other peer connections.

use super::common::{RawPeer, connected_pair, frame, frame_body, node_config};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    FrameFormat, FrameKind, HandshakeRejection, HelloReply, LinkEvent, LinkMessage, TrafficClass,
};
use highwater_net_tcp::peer::PeerOptions;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// Completes a handshake with a new node and sends it `bytes`. Asserts that the node closes the connection
/// because of a corrupt frame, and returns the close message that the node sent, if any.
async fn send_malformed(class: TrafficClass, bytes: &[u8]) -> Option<LinkMessage> {
    let one = node_config(1).start().await;
    let (mut raw_peer, reply) = RawPeer::handshake(&one, &node_config(2), class).await;
    assert!(matches!(reply, HelloReply::Accepted { .. }));
    // The node may close the connection before all bytes are sent.
    let _ = raw_peer.stream.write_all(bytes).await;
    let message = raw_peer.read_link_message().await;
    one.wait_for_counters("the link is closed", |counts| counts.links_open() == 0).await;
    assert_eq!((one.counts().frames_corrupt, one.counts().frames_in), (1, 0));
    message
}

#[tokio::test]
async fn malformed_frame_is_reported_to_the_peer_and_closes_the_link() {
    let malformed = Some(LinkMessage::Rejected(HandshakeRejection::Malformed));
    let long = i32::try_from(TrafficClass::Control.frame_bytes_max() + 1).expect("far below 2 GiB");
    assert_eq!(
        send_malformed(TrafficClass::Control, &long.to_be_bytes()).await,
        malformed,
        "longer than its class allows"
    );
    assert_eq!(
        send_malformed(TrafficClass::Bulk, &(-1i32).to_be_bytes()).await,
        malformed,
        "a negative length"
    );
    assert_eq!(send_malformed(TrafficClass::Bulk, &[0, 0, 0, 2, 1, 0]).await, malformed, "truncated");
    assert_eq!(
        send_malformed(TrafficClass::Control, b"\0\0\0\x08\xc8\0\0\0\0\0\0\0").await,
        malformed,
        "an unknown frame kind"
    );
    let mut damaged = FrameFormat::V1.encode(&frame("hello")).to_vec();
    damaged[11] ^= 1;
    assert_eq!(send_malformed(TrafficClass::Bulk, &damaged).await, malformed, "lengths that do not add up");
}

#[tokio::test]
async fn frame_size_limit_of_a_class_is_exact() {
    let (one, mut two) = connected_pair().await;
    let overhead = frame_body(&super::common::payload_frame(vec![Bytes::new()])).len();
    let part = |bytes: usize| super::common::payload_frame(vec![Bytes::from(vec![5; bytes])]);
    let payload_max = TrafficClass::Control.frame_bytes_max() - overhead;
    let too_large = one.send(&two, TrafficClass::Control, part(payload_max + 1));
    assert_eq!(too_large, Err(highwater_core::transport::SendError::TooLarge));
    one.send(&two, TrafficClass::Control, part(payload_max)).expect("the frame is exactly at the limit");
    assert_eq!(two.next_frame().await.2.payload[0].len(), payload_max);
}

#[tokio::test]
async fn other_protocols_are_closed_after_their_first_bytes() {
    let one = node_config(1).start().await;
    for bytes in [&b"GET / HTTP/1.1\r\n"[..], &[0, 0, 0, 0x20, 0, 18, 0, 3], &[0x16, 3, 1, 2, 0]] {
        let mut raw_peer = RawPeer::connect(&one).await;
        raw_peer.send_raw(bytes).await;
        raw_peer.wait_until_closed().await;
    }
    assert_eq!(one.counts().hellos_refused, 3);
}

#[tokio::test]
async fn silent_connections_do_not_block_peers() {
    let mut config = node_config(1);
    config.options = PeerOptions {
        pending_connections_max: 2,
        hello_timeout: Duration::from_millis(300),
        ..config.options
    };
    let one = config.start().await;
    let mut silent = Vec::new();
    for _ in 0..4 {
        silent.push(RawPeer::connect(&one).await);
    }
    for raw_peer in &mut silent {
        raw_peer.wait_until_closed().await;
    }
    assert_eq!(one.counts().hellos_refused, 2, "the two connections that were not evicted timed out");
    let two = node_config(2).start().await;
    two.add_peer(&one);
    one.wait_for_counters("a peer connects", |counts| counts.links_open() == 2).await;
}

#[tokio::test]
async fn new_peer_evicts_a_silent_connection() {
    let mut config = node_config(1);
    config.options =
        PeerOptions { pending_connections_max: 2, hello_timeout: Duration::from_secs(600), ..config.options };
    let one = config.start().await;
    let mut silent = [RawPeer::connect(&one).await, RawPeer::connect(&one).await];
    let (_peer, reply) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    assert!(matches!(reply, HelloReply::Accepted { .. }));
    silent[0].wait_until_closed().await;
}

#[tokio::test]
async fn misbehaving_peer_does_not_affect_other_peers() {
    let (one, mut two) = connected_pair().await;
    for _ in 0..20 {
        let (mut raw_peer, reply) = RawPeer::handshake(&two, &node_config(3), TrafficClass::Bulk).await;
        assert!(matches!(reply, HelloReply::Accepted { .. }));
        raw_peer.send_raw(&[0xff; 64]).await;
    }
    one.send(&two, TrafficClass::Control, frame("still here")).expect("they are connected");
    loop {
        let (from, _, received) = two.next_frame().await;
        if from == one.identity {
            assert_eq!(received, frame("still here"));
            break;
        }
    }
}

#[tokio::test]
async fn unknown_link_message_is_ignored() {
    let mut one = node_config(1).start().await;
    let (mut raw_peer, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    let later = highwater_core::transport::Frame::new(FrameKind::Link, 0, vec![99, 1, 2, 3]);
    raw_peer.send_raw(&FrameFormat::V1.encode(&later)).await;
    raw_peer.send_raw(&FrameFormat::V1.encode(&frame("and on"))).await;
    assert_eq!(one.next_frame().await.2, frame("and on"));
}

#[tokio::test]
async fn fragmented_frame_is_reassembled() {
    let mut one = node_config(1).start().await;
    let (mut raw_peer, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;
    for byte in FrameFormat::V1.encode(&frame("in pieces")) {
        raw_peer.send_raw(&[byte]).await;
        tokio::task::yield_now().await;
    }
    assert_eq!(one.next_frame().await.2, frame("in pieces"));
    one.transport.stop();
    assert_eq!(raw_peer.read_link_message().await, Some(LinkMessage::Stopping));
    raw_peer.wait_until_closed().await;
}

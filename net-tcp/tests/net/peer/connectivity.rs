//! Tests that nodes connect, exchange frames, detect disconnects, and reconnect after restarts and address
//! changes.

use super::common::{MemoryNet, PeerEvent, TestNode, connected_pair, frame, node_config, payload_frame};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{LinkEvent, SendError, TrafficClass};
use std::time::Duration;

#[tokio::test]
async fn frames_arrive_intact_with_the_sender_identity() {
    let (one, mut two) = connected_pair().await;
    let parts = vec![Bytes::from(vec![7; 3 << 20]), Bytes::new(), Bytes::from_static(b"small")];
    one.send(&two, TrafficClass::Bulk, payload_frame(parts.clone())).expect("they are connected");
    assert_eq!(two.next_frame().await, (one.identity, TrafficClass::Bulk, payload_frame(parts)));
    one.send(&two, TrafficClass::Control, frame("beat")).expect("they are connected");
    assert_eq!(two.next_frame().await, (one.identity, TrafficClass::Control, frame("beat")));
}

#[tokio::test]
async fn frames_of_a_class_stay_in_order_and_share_flushes() {
    let (one, mut two) = connected_pair().await;
    let before = one.counts().flushes;
    for number in 0..3000 {
        one.send(&two, TrafficClass::Control, frame(&number.to_string())).expect("the queue has capacity");
    }
    for number in 0..3000 {
        assert_eq!(two.next_frame().await.2, frame(&number.to_string()));
    }
    let flushes = one.counts().flushes - before;
    assert!(flushes < 1000, "3000 frames took {flushes} flushes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_directions_are_busy_at_once() {
    let (mut one, mut two) = connected_pair().await;
    for number in 0..40u8 {
        let parts = || vec![Bytes::from(vec![number; 300_000])];
        one.send(&two, TrafficClass::Bulk, payload_frame(parts())).expect("at most 12 MB are queued");
        two.send(&one, TrafficClass::Bulk, payload_frame(parts())).expect("at most 12 MB are queued");
    }
    for number in 0..40u8 {
        for node in [&mut one, &mut two] {
            let (_, _, received) = node.next_frame().await;
            assert_eq!(received, payload_frame(vec![Bytes::from(vec![number; 300_000])]));
        }
    }
}

#[tokio::test]
async fn peer_without_a_known_address_is_reached_over_accepted_connections() {
    let (mut one, mut two) = (node_config(1).start().await, node_config(2).start().await);
    assert_eq!(two.send(&one, TrafficClass::Control, frame("who?")), Err(SendError::UnknownPeer));
    one.add_peer(&two);
    two.wait_for_link_event(one.id, LinkEvent::Up).await;
    two.wait_for_link_event(one.id, LinkEvent::Up).await;
    two.send(&one, TrafficClass::Control, frame("welcome"))
        .expect("the peer's control connection was accepted");
    two.send(&one, TrafficClass::Bulk, payload_frame(Vec::new()))
        .expect("the peer's bulk connection was accepted");
    let received = [one.next_frame().await.1, one.next_frame().await.1];
    assert!(received.contains(&TrafficClass::Control) && received.contains(&TrafficClass::Bulk));
    assert_eq!(two.counts().links_dialed, 0);
}

#[tokio::test]
async fn frames_sent_during_a_dial_attempt_are_queued() {
    let (one, mut two) = (node_config(1).start().await, node_config(2).start().await);
    one.add_peer(&two);
    // The dial attempt starts on a separate task.
    while one.send(&two, TrafficClass::Control, frame("first")) == Err(SendError::NotConnected) {
        tokio::task::yield_now().await;
    }
    assert_eq!(two.next_frame().await.2, frame("first"));
}

#[tokio::test]
async fn crashed_peer_is_reported_as_reset_and_then_connection_refused() {
    let mut one = node_config(1).start().await;
    let process = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let process = process.expect("a runtime");
    let two = process.spawn(node_config(2).start()).await.expect("it starts");
    let (address, id) = (two.socket_addr(), two.id);
    one.add_peer(&two);
    two.add_peer(&one);
    one.wait_for_counters("all connections are established", |counts| counts.links_open() == 4).await;
    // Simulate a crash: the tasks are dropped before they can send a stop message.
    process.shutdown_background();
    one.wait_for_link_event(id, LinkEvent::Reset).await;
    one.wait_for_link_event(id, LinkEvent::Refused).await;
    // Restart the node with the same id and directory, as a new incarnation.
    let restarted = super::common::TestNodeConfig { incarnation: 2, ..node_config(2) };
    let mut two = restarted.start_at(address).await;
    one.wait_for_link_event(id, LinkEvent::Up).await;
    one.wait_for_counters("both connections are established", |counts| counts.links_dialed >= 4).await;
    one.send(&two, TrafficClass::Control, frame("welcome back")).expect("they are connected");
    assert_eq!(two.next_frame().await.2, frame("welcome back"));
}

#[tokio::test]
async fn reconnects_to_a_peer_at_its_new_address() {
    let (one, two) = connected_pair().await;
    drop(two);
    let mut two = super::common::TestNodeConfig { incarnation: 2, ..node_config(2) }.start().await;
    one.add_peer(&two);
    one.wait_for_counters("connected at the new address", |counts| counts.links_dialed == 4).await;
    one.send(&two, TrafficClass::Bulk, payload_frame(Vec::new())).expect("they are connected");
    assert_eq!(two.next_frame().await.2, payload_frame(Vec::new()));
}

/// Starts two nodes whose connect timeout is one hour. The first node is given a blackholed address for the
/// second, so its dial attempts hang.
fn pair_with_blackholed_address(net: &MemoryNet) -> (TestNode, TestNode) {
    let start = |id: i32| {
        let (listener, bound) = net.listen(9000 + id as u16);
        let mut config = node_config(id);
        config.options.connect_timeout = Duration::from_secs(3600);
        config.start_on(net.clone(), listener, bound)
    };
    let (one, two) = (start(1), start(2));
    one.transport.set_address(two.id, Some(net.blackhole(7000)));
    (one, two)
}

#[tokio::test]
async fn new_address_cancels_a_hanging_dial() {
    let net = MemoryNet::default();
    let (mut one, mut two) = pair_with_blackholed_address(&net);
    while one.send(&two, TrafficClass::Control, frame("lost")) != Ok(()) {
        tokio::task::yield_now().await; // Wait for the dial attempt.
    }
    one.add_peer(&two);
    one.wait_for_link_event(two.id, LinkEvent::Up).await;
    one.wait_for_counters("the frame queued for the old address is lost", |counts| counts.frames_lost == 1)
        .await;
    one.wait_for_counters("both connections are established", |counts| counts.links_dialed == 2).await;
    one.send(&two, TrafficClass::Control, frame("found")).expect("they are connected");
    assert_eq!(two.next_frame().await.2, frame("found"));
}

#[tokio::test]
async fn peer_is_dialed_at_the_address_in_its_hello() {
    let net = MemoryNet::default();
    let (mut one, mut two) = pair_with_blackholed_address(&net);
    two.add_peer(&one);
    two.wait_for_counters("both sides have connected", |counts| counts.links_open() == 4).await;
    for class in TrafficClass::ALL {
        one.send(&two, class, frame("there you are")).expect("they are connected");
        assert_eq!(two.next_frame().await.2, frame("there you are"));
    }
    one.wait_for_link_event(two.id, LinkEvent::Up).await;
    assert_eq!(one.counts().links_dialed, 2, "each class is dialed once at the new address");
}

#[tokio::test]
async fn accepted_connections_carry_frames_while_dials_hang() {
    let net = MemoryNet::default();
    let (one, mut two) = pair_with_blackholed_address(&net);
    net.blackhole(two.address.port);
    two.add_peer(&one);
    one.wait_for_counters("the peer has connected", |counts| counts.links_accepted == 2).await;
    for class in TrafficClass::ALL {
        one.send(&two, class, frame("past the firewall")).expect("the peer is connected");
        assert_eq!(two.next_frame().await.2, frame("past the firewall"));
    }
    assert_eq!(one.counts().links_dialed, 0);
}

#[tokio::test]
async fn removed_peer_is_not_dialed_again() {
    let (one, two) = connected_pair().await;
    one.transport.set_address(two.id, None);
    two.transport.set_address(one.id, None);
    one.wait_for_counters("all are closed", |counts| counts.links_open() == 0).await;
    two.wait_for_counters("all are closed", |counts| counts.links_open() == 0).await;
    assert_eq!(one.send(&two, TrafficClass::Control, frame("?")), Err(SendError::UnknownPeer));
    let dialed = one.counts().links_dialed;
    assert_eq!(dialed, 2, "no dial after the removal");
}

#[tokio::test]
async fn frames_to_the_local_node_are_looped_back() {
    let mut one = node_config(1).start().await;
    one.transport.set_address(one.id, Some(one.address.clone()));
    for number in 0..100 {
        one.transport
            .try_send(one.id, TrafficClass::Control, frame(&number.to_string()))
            .expect("the loopback queue is open");
    }
    for number in 0..100 {
        assert_eq!(one.next_frame().await, (one.identity, TrafficClass::Control, frame(&number.to_string())));
    }
    assert_eq!(one.counts().links_open(), 0, "without a connection");
}

#[tokio::test]
async fn stopped_node_notifies_peers_and_rejects_sends() {
    let (mut one, mut two) = connected_pair().await;
    two.transport.stop();
    one.wait_for_link_event(two.id, LinkEvent::Reset).await;
    one.wait_for_link_event(two.id, LinkEvent::Refused).await;
    assert_eq!(two.send(&one, TrafficClass::Control, frame("?")), Err(SendError::Stopped));
    assert_eq!(two.transport.try_send(two.id, TrafficClass::Control, frame("?")), Err(SendError::Stopped));
    two.wait_for_counters("all are closed", |counts| counts.links_open() == 0).await;
    two.clear_events();
    one.wait_for_counters("all are closed", |counts| counts.links_open() == 0).await;
}

#[tokio::test]
async fn transport_works_over_in_memory_streams() {
    let net = MemoryNet::default();
    let start = |id: i32| {
        let (listener, bound) = net.listen(9000 + id as u16);
        node_config(id).start_on(net.clone(), listener, bound)
    };
    let (mut one, mut two) = (start(1), start(2));
    one.add_peer(&two);
    two.add_peer(&one);
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;
    two.wait_for_counters("all connections are established", |counts| counts.links_open() == 4).await;
    // Larger than the stream's buffer.
    let parts = vec![Bytes::from(vec![1; 200_000]), Bytes::from(vec![2; 3])];
    one.send(&two, TrafficClass::Bulk, payload_frame(parts.clone())).expect("they are connected");
    assert_eq!(two.next_frame().await, (one.identity, TrafficClass::Bulk, payload_frame(parts)));
    drop(two);
    one.wait_for_link_event(BrokerId(2), LinkEvent::Reset).await;
}

#[tokio::test]
async fn three_nodes_start_in_any_order() {
    let mut one = node_config(1).start().await;
    let reserved = node_config(3).start().await;
    let (address, peer_address) = (reserved.socket_addr(), reserved.address.clone());
    drop(reserved);
    one.transport.set_address(BrokerId(3), Some(peer_address));
    one.wait_for_link_event(BrokerId(3), LinkEvent::Refused).await;
    let mut three = node_config(3).start_at(address).await;
    three.add_peer(&one);
    one.wait_for_link_event(BrokerId(3), LinkEvent::Up).await;
    three.wait_for_counters("all connections are established", |counts| counts.links_open() == 4).await;
    one.send(&three, TrafficClass::Control, frame("late")).expect("they are connected");
    assert!(matches!(three.next_frame().await, (from, _, _) if from == one.identity));
    assert!(matches!(one.next_event().await, PeerEvent::Link(..)));
}

#[tokio::test]
async fn dialer_falls_back_to_older_addresses() {
    let mut one = node_config(1).start().await;
    let (two, three) = (node_config(2).start().await, node_config(3).start().await);
    let unused_address = node_config(9).start().await.address;
    one.add_peer(&two);
    // Set two newer but wrong addresses: nothing listens at the first, and another node listens at the second.
    one.transport.set_address(two.id, Some(unused_address));
    one.transport.set_address(two.id, Some(three.address.clone()));
    one.wait_for_link_event(two.id, LinkEvent::Up).await;
    one.wait_for_counters("both connections are established", |counts| counts.links_open() == 2).await;
    // The peer is connected, so setting a known address again changes nothing.
    one.transport.set_address(two.id, Some(three.address.clone()));
    one.send(&two, TrafficClass::Control, frame("found")).expect("they are connected");
    assert_eq!(one.counts().links_ended, 0);
    let sent = one.transport.try_send(three.id, TrafficClass::Control, frame("?"));
    assert_eq!(
        sent,
        Err(SendError::UnknownPeer),
        "the node at the wrong address is not registered as a peer"
    );
}

#[tokio::test]
async fn moved_nodes_learn_each_others_addresses_from_a_third_node() {
    let net = MemoryNet::default();
    let start = |id: i32| {
        let (listener, bound) = net.listen(9000 + id as u16);
        node_config(id).start_on(net.clone(), listener, bound)
    };
    let (one, mut two, three) = (start(1), start(2), start(3));
    let blackholed = net.blackhole(7000);
    for (node, other) in [(&one, &two), (&one, &three), (&two, &three), (&three, &two)] {
        node.transport.set_address(other.id, Some(blackholed.clone()));
    }
    two.add_peer(&one);
    three.add_peer(&one);
    while two.send(&three, TrafficClass::Control, frame("found")).is_err() {
        tokio::task::yield_now().await;
    }
    two.wait_for_link_event(three.id, LinkEvent::Up).await;
}

//! Tests the handshake's checks of cluster ids, node ids, directory ids and frame formats.

use super::common::{MemoryNet, RawPeer, TestNode, TestNodeConfig, connected_pair, frame, node_config};
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    FORMATS, FormatRange, HandshakeRejection, Hello, HelloReply, LinkEvent, LinkMessage, LocalPeer,
    PeerAddress, PeerIdentity, SendError, TrafficClass,
};
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

#[tokio::test]
async fn nodes_of_different_clusters_reject_each_other() {
    let one = node_config(1).start().await;
    let two = TestNodeConfig { cluster_id: Some("another"), ..node_config(2) }.start().await;
    one.add_peer(&two);
    for node in [&one, &two] {
        node.wait_for_counters("both nodes count the rejections", |counts| counts.hellos_refused >= 2).await;
        assert_eq!((node.counts().links_open(), node.counts().frames_in), (0, 0));
    }
    let (mut raw_peer, reply) = RawPeer::handshake(&two, &node_config(1), TrafficClass::Bulk).await;
    assert_eq!(
        reply,
        HelloReply::Rejected(HandshakeRejection::ForeignCluster { cluster_id: "another".to_owned() })
    );
    raw_peer.wait_until_closed().await;
}

#[tokio::test]
async fn node_without_a_cluster_id_accepts_any_cluster_until_it_has_one() {
    let blank = TestNodeConfig { cluster_id: None, ..node_config(1) }.start().await;
    let mut two = node_config(2).start().await;
    blank.add_peer(&two);
    blank
        .wait_for_counters("the node without a cluster id is accepted", |counts| counts.links_open() == 2)
        .await;
    blank.send(&two, TrafficClass::Control, frame("may I?")).expect("they are connected");
    assert_eq!(two.next_frame().await.2, frame("may I?"));
    let foreign = TestNodeConfig { cluster_id: Some("another"), ..node_config(3) };
    let (_, before) = RawPeer::handshake(&blank, &foreign, TrafficClass::Control).await;
    assert!(matches!(before, HelloReply::Accepted { cluster_id: None, .. }));
    blank.transport.set_cluster_id("cluster");
    let (_, after) = RawPeer::handshake(&blank, &foreign, TrafficClass::Control).await;
    assert_eq!(
        after,
        HelloReply::Rejected(HandshakeRejection::ForeignCluster { cluster_id: "cluster".to_owned() })
    );
}

#[tokio::test]
async fn connected_node_id_is_rejected_for_another_directory() {
    let (one, two) = connected_pair().await;
    let copy = TestNodeConfig { directory: 77, ..node_config(2) };
    let (mut raw_peer, reply) = RawPeer::handshake(&one, &copy, TrafficClass::Control).await;
    let in_use = HandshakeRejection::IdInUse { id: two.id, directory_id: two.identity.directory_id };
    assert_eq!(reply, HelloReply::Rejected(in_use));
    raw_peer.wait_until_closed().await;
    assert_eq!(one.counts().links_open(), 4, "the node that owns the id stays connected");
    // Simulate a disk replacement on node 2: the old process exits, and a process with an empty directory
    // reuses its id.
    drop(two);
    one.wait_for_counters("the old process has disconnected", |counts| counts.links_open() == 0).await;
    let (_raw_peer, reply) = RawPeer::handshake(&one, &copy, TrafficClass::Control).await;
    assert!(matches!(reply, HelloReply::Accepted { .. }));
}

#[tokio::test]
async fn node_rejects_a_peer_with_its_own_id() {
    let one = node_config(1).start().await;
    let twin = TestNodeConfig { directory: 88, ..node_config(1) };
    let (_, reply) = RawPeer::handshake(&one, &twin, TrafficClass::Control).await;
    let in_use = HandshakeRejection::IdInUse { id: one.id, directory_id: one.identity.directory_id };
    assert_eq!(reply, HelloReply::Rejected(in_use));
}

#[tokio::test]
async fn hello_addressed_to_another_node_is_rejected() {
    let (one, two) = (node_config(1).start().await, node_config(2).start().await);
    one.transport.set_address(BrokerId(3), Some(two.address.clone()));
    for node in [&one, &two] {
        node.wait_for_counters("both nodes count the rejections", |counts| counts.hellos_refused >= 2).await;
    }
    assert_eq!(two.counts().links_open(), 0);
}

#[tokio::test]
async fn second_process_on_the_same_directory_id_evicts_nobody() {
    let (one, mut two) = connected_pair().await;
    let copy = TestNodeConfig { incarnation: 2, ..node_config(2) }.start().await;
    copy.add_peer(&one);
    one.wait_for_counters("the copy is reported", |_| one.transport.statuses()[0].has_duplicate).await;
    assert_eq!(one.counts().links_ended, 0);
    assert_eq!(copy.counts().links_dialed, 0);
    one.send(&two, TrafficClass::Control, frame("to the original")).expect("they are connected");
    assert_eq!(two.next_frame().await.2, frame("to the original"));
}

#[tokio::test]
async fn new_incarnation_is_admitted_once_the_previous_one_has_disconnected() {
    let mut one = node_config(1).start().await;
    let (mut old, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;
    let restarted = TestNodeConfig { incarnation: 2, ..node_config(2) };
    let (_, reply) = RawPeer::handshake(&one, &restarted, TrafficClass::Control).await;
    assert_eq!(reply, HelloReply::Rejected(HandshakeRejection::Busy));
    assert_eq!(old.read_link_message().await, Some(LinkMessage::Probe { challenger: [2; 16] }));
    drop(old);
    one.wait_for_link_event(BrokerId(2), LinkEvent::Reset).await;
    let (mut new, reply) = RawPeer::handshake(&one, &restarted, TrafficClass::Control).await;
    assert!(matches!(reply, HelloReply::Accepted { .. }));
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;
    one.transport
        .try_send(BrokerId(2), TrafficClass::Control, frame("to the living"))
        .expect("it is connected");
    assert_eq!(new.read_frame().await, Some(frame("to the living")));
}

#[tokio::test]
async fn new_address_is_accepted_only_once_the_known_address_is_vacant() {
    let mut two = node_config(2).start().await;
    let one = TestNodeConfig { known_addresses: vec![two.address.clone()], ..node_config(1) }.start().await;
    let mut copy = TestNodeConfig { incarnation: 2, ..node_config(2) }.start().await;
    copy.add_peer(&one);
    copy.wait_for_link_event(one.id, LinkEvent::Up).await;
    one.add_peer(&two);
    one.wait_for_counters("the copy is reported", |_| one.transport.statuses()[0].has_duplicate).await;
    assert_eq!(one.counts().links_accepted, 0);
    one.send(&two, TrafficClass::Control, frame("to the original")).expect("they are connected");
    assert_eq!(two.next_frame().await.2, frame("to the original"));
    drop(two);
    one.wait_for_counters("the node has moved", |counts| counts.links_accepted >= 2).await;
}

/// Lets `holder` take the id of node 2, and returns node 1's final reply to a second process at a known address.
/// Node 1 also knows `other_addresses` for node 2.
async fn reply_to_process_at_known_address(holder: &TestNode, other_addresses: &[PeerAddress]) -> HelloReply {
    let address = PeerAddress { host: "10.0.0.1".to_owned(), port: 2 };
    let known_addresses = [std::slice::from_ref(&address), other_addresses].concat();
    let listener = TcpListen::bind(([127, 0, 0, 1], 0).into(), SocketOptions::default()).await.unwrap();
    let bound = listener.local_addr().unwrap();
    // Node 1 dials an empty in-memory network, so the known addresses are vacant.
    let config = TestNodeConfig { known_addresses, ..node_config(1) };
    let mut one = config.start_on(MemoryNet::default(), listener, bound);
    one.transport.set_address(BrokerId(2), Some(address.clone()));
    holder.add_peer(&one);
    for _ in TrafficClass::ALL {
        one.wait_for_link_event(holder.id, LinkEvent::Up).await;
    }
    let hello = Hello { address: Some(address), ..hello_with_formats(FORMATS, one.id) };
    loop {
        let reply = RawPeer::handshake_with(&one, &hello).await.1;
        if reply != HelloReply::Rejected(HandshakeRejection::Busy) {
            return reply;
        }
    }
}

#[tokio::test]
async fn process_at_the_known_address_is_not_told_to_stop() {
    let holder = TestNodeConfig { incarnation: 2, ..node_config(2) }.start().await;
    let reply = reply_to_process_at_known_address(&holder, std::slice::from_ref(&holder.address)).await;
    assert!(matches!(reply, HelloReply::Rejected(HandshakeRejection::IdInUse { .. })), "{reply:?}");
}

#[tokio::test]
async fn process_at_the_known_address_displaces_a_holder_at_an_unknown_address() {
    let holder = TestNodeConfig { incarnation: 2, ..node_config(2) }.start().await;
    let reply = reply_to_process_at_known_address(&holder, &[]).await;
    assert!(matches!(reply, HelloReply::Accepted { .. }), "{reply:?}");
}

#[tokio::test]
async fn nodes_that_know_each_other_under_other_names_connect() {
    let net = MemoryNet::default();
    let nodes = [(1, 2), (2, 1)].map(|(id, other): (u16, u16)| {
        let (listener, bound) = net.listen(id);
        let alias = Some(PeerAddress { host: "alias".to_owned(), port: other });
        let config =
            TestNodeConfig { known_addresses: Vec::from_iter(alias.clone()), ..node_config(id.into()) };
        let node = config.start_on(net.clone(), listener, bound);
        node.transport.set_address(BrokerId(other.into()), alias);
        node
    });
    for node in &nodes {
        node.wait_for_counters("two connections each way", |counts| counts.links_open() == 4).await;
    }
}

/// Builds a handshake message from node 2 to node `to` that offers the frame format versions `formats`, as a
/// newer release would.
fn hello_with_formats(formats: FormatRange, to: BrokerId) -> Hello {
    let identity = PeerIdentity { id: BrokerId(2), incarnation: [1; 16], directory_id: [2; 16] };
    let local = LocalPeer { identity, cluster_id: Some("cluster".to_owned()), address: None };
    Hello { formats, ..local.hello(to, TrafficClass::Control) }
}

#[tokio::test]
async fn newer_peer_negotiates_the_newest_common_format() {
    let one = node_config(1).start().await;
    let (_raw_peer, reply) = RawPeer::handshake_with(
        &one,
        &hello_with_formats(FormatRange { min: 1, max: FORMATS.max + 1 }, one.id),
    )
    .await;
    assert!(matches!(reply, HelloReply::Accepted { format, .. } if format == FORMATS.max));
}

#[tokio::test]
async fn peer_without_a_common_format_is_rejected_with_the_supported_range() {
    let one = node_config(1).start().await;
    let newer_formats = FormatRange { min: FORMATS.max + 1, max: FORMATS.max + 2 };
    let (mut raw_peer, reply) =
        RawPeer::handshake_with(&one, &hello_with_formats(newer_formats, one.id)).await;
    assert_eq!(reply, HelloReply::Rejected(HandshakeRejection::UnsupportedFormat { formats: FORMATS }));
    raw_peer.wait_until_closed().await;
}

/// When the dialing node rejects the handshake reply, it sends the reason to the node that accepted the
/// connection.
#[tokio::test]
async fn dialer_sends_the_reason_when_it_rejects_a_reply() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    let one = node_config(1).start().await;
    one.transport.set_address(BrokerId(2), Some(PeerAddress { host: "127.0.0.1".to_owned(), port }));
    let (mut stream, _) = listener.accept().await.expect("node 1 dials");
    let mut bytes = Vec::new();
    while Hello::decode(&bytes).expect("a hello").is_none() {
        bytes.push(stream.read_u8().await.expect("a hello"));
    }
    let from = PeerIdentity { id: BrokerId(9), incarnation: [1; 16], directory_id: [9; 16] };
    let reply = HelloReply::Accepted { format: 1, cluster_id: None, from };
    stream.write_all(&reply.encode([])).await.expect("node 1 waits for the reply");
    let mut raw_peer = RawPeer { stream };
    assert_eq!(
        raw_peer.read_link_message().await,
        Some(LinkMessage::Rejected(HandshakeRejection::WrongNode { id: BrokerId(9) }))
    );
    raw_peer.wait_until_closed().await;
    let sent = one.transport.try_send(BrokerId(9), TrafficClass::Control, frame("?"));
    assert_eq!(sent, Err(SendError::UnknownPeer));
}

#[tokio::test]
async fn accepted_connection_is_used_when_the_peer_aborts_our_handshakes() {
    let one = node_config(1).start().await;
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = PeerAddress { host: "127.0.0.1".into(), port: closed.local_addr().unwrap().port() };
    one.transport.set_address(BrokerId(2), Some(address));
    let both_classes = async || (closed.accept().await.unwrap(), closed.accept().await.unwrap());
    drop(both_classes().await);
    let _attempts_in_flight = both_classes().await;

    let (mut raw_peer, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    one.transport.try_send(BrokerId(2), TrafficClass::Control, frame("answer")).unwrap();
    assert_eq!(raw_peer.read_frame().await.map(|frame| frame.header), Some(frame("answer").header));
}

//! The peer listener: which connections it accepts, and how it logs rejections.

use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::quorum::run_ok;
use highwater_core::ids::{BrokerEpoch, BrokerId, Offset};
use highwater_core::metadata::peer::{
    BROKER_MESSAGE_VERSION, BrokerHeartbeat, BrokerRejection, BrokerReply, BrokerReplyBody, BrokerRequest,
    BrokerRequestBody, RegisterBroker,
};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_NEWEST, FeatureRange};
use highwater_core::transport::{
    FORMATS, FormatRange, Frame, FrameFormat, FrameKind, HandshakeRejection, Hello, HelloReply, LocalPeer,
    PeerIdentity, TrafficClass,
};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

fn connect(broker: &Broker) -> TcpStream {
    let address: SocketAddr =
        broker.ready_value("peer").expect("a peer listener").parse().expect("an address");
    let stream = TcpStream::connect(address).expect("the peer listener is reachable");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout can be set");
    stream
}

/// Builds the handshake that node 2 sends to node 1.
fn hello(cluster_id: &str) -> Hello {
    let identity = PeerIdentity { id: BrokerId(2), incarnation: [7; 16], directory_id: [8; 16] };
    let cluster_id = Some(cluster_id.to_owned());
    LocalPeer { identity, cluster_id, address: None }.hello(BrokerId(1), TrafficClass::Control)
}

/// Connects and performs the handshake. Returns the open stream and the reply.
fn handshake(broker: &Broker, hello: &Hello) -> (TcpStream, HelloReply) {
    let mut stream = connect(broker);
    stream.write_all(&hello.encode()).expect("the peer listener is reachable");
    let mut bytes = Vec::new();
    loop {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("a response");
        bytes.extend_from_slice(&byte);
        if let Some((response, ..)) = HelloReply::decode(&bytes).expect("a response") {
            return (stream, response);
        }
    }
}

#[test]
fn a_node_of_the_same_cluster_is_accepted() {
    let broker = Serve::ephemeral().args(["--admin", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]).start();
    let cluster = broker.ready_value("cluster_id").expect("a cluster id").to_owned();
    let (_stream, response) = handshake(&broker, &hello(&cluster));
    assert!(
        matches!(&response, HelloReply::Accepted { cluster_id, from, .. }
            if cluster_id.as_deref() == Some(&*cluster) && from.id == BrokerId(1)),
        "{response:?}"
    );
    let page = broker.admin_get("/metrics").1;
    assert!(page.contains("highwater_peer_hellos_refused_total 0\n"), "{page}");
    let log = broker.stop_cleanly();
    assert!(!log.contains("WARN"), "{log}");
}

#[test]
fn a_handshake_from_another_cluster_is_rejected_and_logged() {
    let broker = Serve::ephemeral().start();
    let local_id = broker.ready_value("cluster_id").expect("a cluster id").to_owned();
    let (_, response) = handshake(&broker, &hello("not-this-one"));
    assert_eq!(
        response,
        HelloReply::Rejected(HandshakeRejection::ForeignCluster { cluster_id: local_id.clone() })
    );
    let log = broker.stop_cleanly();
    assert!(log.contains("node 2 at 127.0.0.1:"), "{log}");
    let reason =
        format!("was rejected: it belongs to cluster not-this-one, and this node to cluster {local_id}");
    assert!(log.contains(&reason), "{log}");
}

#[test]
fn a_peer_without_a_common_frame_format_is_rejected_and_logged() {
    let broker = Serve::ephemeral().start();
    let cluster = broker.ready_value("cluster_id").expect("a cluster id").to_owned();
    let formats = FormatRange { min: 200, max: 201 };
    let (_, response) = handshake(&broker, &Hello { formats, ..hello(&cluster) });
    assert_eq!(response, HelloReply::Rejected(HandshakeRejection::UnsupportedFormat { formats: FORMATS }));
    let log = broker.stop_cleanly();
    let reason = format!("was rejected: the refusing node speaks frame formats {FORMATS}");
    assert!(log.contains(&reason), "{log}");
}

/// A frame header whose length far exceeds the limit.
const INVALID_FRAME: [u8; 8] = [0xff; 8];

#[test]
fn a_corrupt_frame_closes_its_connection_and_is_logged() {
    let broker = Serve::ephemeral().start();
    let cluster = broker.ready_value("cluster_id").expect("a cluster id").to_owned();
    let (mut stream, response) = handshake(&broker, &hello(&cluster));
    assert!(matches!(response, HelloReply::Accepted { .. }), "{response:?}");
    stream.write_all(&INVALID_FRAME).expect("the peer listener is reachable");
    let mut rest = Vec::new();
    // A connection reset also counts as closed.
    let _ = stream.read_to_end(&mut rest);
    // The listener still accepts new connections.
    let (_stream, response) = handshake(&broker, &hello(&cluster));
    assert!(matches!(response, HelloReply::Accepted { .. }), "{response:?}");
    drop(stream);
    broker.wait_for_log("the control connection with node 2 is closed: a frame of -1 bytes was announced");
    broker.stop_cleanly();
}

/// Sends a broker request, and returns the controller's reply.
fn send_request(stream: &mut TcpStream, body: BrokerRequestBody) -> BrokerReplyBody {
    let request = BrokerRequest { incarnation: hello("").from.incarnation, correlation: 9, body };
    let frame = Frame {
        kind: FrameKind::BrokerRequest,
        version: BROKER_MESSAGE_VERSION,
        header: request.encode().into(),
        payload: Vec::new(),
    };
    stream.write_all(&FrameFormat::V1.encode(&frame)).expect("the peer listener is reachable");
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).expect("a frame");
        let mut bytes = vec![0; usize::try_from(u32::from_be_bytes(length)).expect("a length")];
        stream.read_exact(&mut bytes).expect("a whole frame");
        let frame = FrameFormat::V1.decode(bytes.into()).expect("a frame");
        if frame.kind == FrameKind::BrokerReply {
            return BrokerReply::decode(frame.version, &frame.header).expect("a reply").body;
        }
    }
}

#[test]
fn a_stale_broker_epoch_is_rejected_and_logged() {
    let broker = Serve::ephemeral().start();
    let cluster = broker.ready_value("cluster_id").expect("a cluster id").to_owned();
    let (mut stream, _) = handshake(&broker, &hello(&cluster));
    let heartbeat = |epoch| {
        BrokerRequestBody::Heartbeat(BrokerHeartbeat {
            broker_epoch: BrokerEpoch(epoch),
            metadata_offset: Offset(0),
            wants_fence: false,
            wants_shutdown: false,
        })
    };
    let unregistered = send_request(&mut stream, heartbeat(1));
    assert_eq!(unregistered, BrokerReplyBody::Rejected(BrokerRejection::NotRegistered));
    // Register, then send a heartbeat with an older broker epoch.
    let feature = |name: &str, min, max| FeatureRange { name: name.to_owned(), min, max };
    let features = vec![
        feature("metadata.version", 7, 30),
        feature(FORMAT_FEATURE, 1, FORMAT_NEWEST),
        feature("share.version", 0, 1),
        feature("transaction.version", 0, 2),
        feature("group.version", 0, 1),
        feature("streams.version", 0, 1),
    ];
    let registration = RegisterBroker {
        directory_id: hello("").from.directory_id,
        endpoints: Vec::new(),
        rack: None,
        features,
        clean_shutdown_epoch: None,
    };
    let registered = send_request(&mut stream, BrokerRequestBody::Register(registration));
    let BrokerReplyBody::Registered { broker_epoch } = registered else { panic!("{registered:?}") };
    let stale = send_request(&mut stream, heartbeat(broker_epoch.0 - 1));
    assert_eq!(stale, BrokerReplyBody::Rejected(BrokerRejection::StaleBrokerEpoch));
    drop(stream);
    let (_, log) = broker.stop();
    assert!(log.contains("rejected a broker's request; the broker must register again"), "{log}");
    assert!(log.contains("broker=2"), "{log}");
}

#[test]
fn a_duplicate_node_id_is_rejected_and_logged_by_both_nodes() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let second =
        |n: usize| Serve::at(dirs[n].path()).args(["--node-id", "2", "--initial-controllers", &controllers]);
    let two = second(1).start();
    let mut duplicate = second(2).spawn();
    let deadline = Instant::now() + TEST_TIMEOUT;
    let reason = "another node with id 2 is alive, on the data directory with id";
    while !(one.log().contains(reason) && duplicate.log().contains(reason)) {
        assert!(Instant::now() < deadline, "{}\n---\n{}", one.log(), duplicate.log());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(one.log().contains("was rejected: another node with id 2"), "{}", one.log());
    assert!(
        duplicate.log().contains("cannot be used: it rejected this node: another node with id 2"),
        "{}",
        duplicate.log()
    );
    assert_eq!(duplicate.ready(), "", "the duplicate never becomes ready");
    let nodes = run_ok(&one, &["cluster", "nodes"]);
    assert!(!nodes.contains("fenced"), "the original node stays active: {nodes}");
    assert_eq!(duplicate.wait_for_exit().code(), Some(1));
    two.stop_cleanly();
    let (_, log) = second(2).start_and_fail();
    assert!(log.contains("start-refused"), "the duplicate must not take the id during a restart: {log}");
    one.stop_cleanly();
}

#[test]
fn a_cluster_id_mismatch_is_rejected_and_logged_by_both_nodes() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    // Initialise the second directory for a separate cluster.
    Serve::at(dirs[1].path()).args(["--node-id", "2"]).start().stop_cleanly();
    let peer = one.ready_value("peer").expect("a peer listener");
    let controllers = format!("1@{peer}");
    let foreign = Serve::at(dirs[1].path()).args(["--initial-controllers", &controllers]).start();
    let deadline = Instant::now() + TEST_TIMEOUT;
    let (local_id, foreign_id) =
        (one.ready_value("cluster_id").unwrap(), foreign.ready_value("cluster_id").unwrap());
    let rejection = format!("it belongs to cluster {foreign_id}, and this node to cluster {local_id}");
    let reason = format!(
        "belongs to cluster {local_id}, and the data directory of this node to cluster {foreign_id}; trying again every 3s"
    );
    while !(one.log().contains(&rejection) && foreign.log().contains(&reason)) {
        assert!(Instant::now() < deadline, "{}\n---\n{}", one.log(), foreign.log());
        std::thread::sleep(Duration::from_millis(20));
    }
    let nodes = run_ok(&one, &["cluster", "nodes", "--json"]);
    assert!(!nodes.contains("\"id\":2"), "{nodes}");
    one.stop_cleanly();
}

#[test]
fn a_kafka_client_on_the_peer_listener_is_disconnected_and_logged() {
    let broker = Serve::ephemeral().start();
    let mut stream = connect(&broker);
    stream.write_all(&[0, 0, 0, 0x20, 0, 18, 0, 3]).expect("the peer listener is reachable");
    let mut rest = Vec::new();
    // A connection reset also counts as closed.
    let _ = stream.read_to_end(&mut rest);
    assert!(rest.is_empty(), "{rest:?}");
    let log = broker.stop_cleanly();
    assert!(log.contains("to the peer listener is closed: it begins with [00, 00, 00, 20]"), "{log}");
}

#[test]
fn startup_fails_if_the_peer_listener_cannot_bind() {
    let first = Serve::ephemeral().start();
    let taken = first.ready_value("peer").expect("a peer listener").to_owned();
    let (code, log) = Serve::ephemeral().args(["--peer-listen", &taken]).start_and_fail();
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains(&format!("listener PEER cannot listen on {taken}")), "{log}");
}

//! Tests with real processes that neither a copy of a node's disk nor an empty disk splits a cluster.

use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::quorum::{run_ok, start_three_voters, wait_for_output};
use crate::ports::stable_address;
use crate::retry::Retry;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{LocalPeer, PeerAddress, PeerIdentity, TrafficClass};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

#[test]
fn a_copy_of_a_running_voter_stops_until_an_operator_allows_it() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [one, _two, three] = start_three_voters(&dirs);
    three.stop_cleanly();
    let parent = tempfile::tempdir().unwrap();
    let copy_dir = parent.path().join("copy");
    assert!(Command::new("cp").arg("-a").arg(dirs[2].path()).arg(&copy_dir).status().unwrap().success());
    let three = Serve::at(dirs[2].path()).args(["--node-id", "3"]).start();

    let copy = Serve::at(&copy_dir).args(["--node-id", "3"]);
    let (code, log) = copy.start_and_fail();
    assert!(code == Some(1) && log.contains("a data directory is a copy"), "{log}");
    assert!(run_ok(&one, &["cluster", "nodes"]).contains(&three.address().to_string()));

    three.kill();
    let (_, log) = copy.start_and_fail();
    assert!(log.contains("start-refused"), "{log}");
    std::fs::remove_file(copy_dir.join("start-refused")).unwrap();
    let moved = copy.start();
    wait_for_output(&one, &["cluster", "nodes"], |nodes| nodes.contains(&moved.address().to_string()));
}

#[test]
fn the_first_node_rejoins_with_an_empty_disk() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [one, two, _three] = start_three_voters(&dirs);
    run_ok(&one, &["topic", "create", "orders", "--replication-factor", "3"]);
    let peer = one.ready_value("peer").unwrap().to_owned();
    one.kill();
    // On an overloaded machine the first peer connection can arrive too late. Another test covers that case.
    let mut one = Retry::within(TEST_TIMEOUT).run(|| {
        std::fs::remove_dir_all(dirs[0].path()).unwrap();
        std::fs::create_dir(dirs[0].path()).unwrap();
        let node = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]).spawn();
        node.wait_for_log("cluster_id=");
        if node.log().contains("joining that cluster") { Ok(node) } else { Err(node.log()) }
    });
    one.wait_ready();
    assert_eq!(one.ready_value("cluster_id"), two.ready_value("cluster_id"));
    wait_for_output(&one, &["topic", "list"], |topics| topics.contains("orders"));
}

/// Connects to `node` as node 2 of another cluster, and waits until it closes the connection.
fn connect_from_another_cluster(node: &Broker) {
    let caller = LocalPeer {
        identity: PeerIdentity { id: BrokerId(2), incarnation: [7; 16], directory_id: [8; 16] },
        cluster_id: Some("another".to_owned()),
        address: Some(PeerAddress { host: "two.invalid".to_owned(), port: 9192 }),
    };
    let mut stream = TcpStream::connect(node.ready_value("peer").unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(&caller.hello(BrokerId(1), TrafficClass::Control).encode()).unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
}

#[test]
fn the_only_voter_stops_if_it_has_founded_its_cluster_again_under_the_same_id() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let peer = stable_address();
    let voter = |index: usize| {
        Serve::at(dirs[index].path()).args(["--peer-listen", &peer]).wrapped_in(&[
            "env",
            "KAFKA_NUM_PARTITIONS=1",
            "CLUSTER_ID=c2VwYXJhdGUtY2x1c3Rlcg",
        ])
    };
    let one = voter(0).start();
    let two = Serve::at(dirs[1].path())
        .args(["--node-id", "2", "--initial-controllers", &format!("1@{peer}")])
        .start();
    one.kill();
    assert_eq!(voter(2).spawn().wait_for_exit().code(), Some(1));
    assert!(voter(2).start_and_fail().1.contains("node 2 has other metadata"));
    let _one = voter(0).start();
    wait_for_output(&two, &["topic", "create", "orders"], |_| true);
}

#[test]
fn a_late_peer_connection_stops_a_new_cluster_until_an_operator_allows_it() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let peer = stable_address();
    let serve = |index: usize| Serve::at(dirs[index].path()).args(["--peer-listen", &peer]);
    let mut unused = serve(0).start();
    connect_from_another_cluster(&unused);
    assert_eq!(unused.wait_for_exit().code(), Some(1));
    assert!(serve(0).start_and_fail().1.contains("--initial-controllers 2@two.invalid:9192"));

    let mut used = serve(1).start();
    run_ok(&used, &["topic", "create", "orders"]);
    connect_from_another_cluster(&used);
    assert_eq!(used.wait_for_exit().code(), Some(1));
    std::fs::remove_file(dirs[1].path().join("start-refused")).unwrap();
    let used = serve(1).start();
    connect_from_another_cluster(&used);
    wait_for_output(&used, &["topic", "list"], |topics| topics.contains("orders"));
    used.stop_cleanly();
}

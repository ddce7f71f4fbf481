//! Tests with real processes that neither a copy of a node's disk nor an empty disk splits a cluster.

use super::harness::{Broker, PATIENCE, Serve};
use super::quorum::{done, three_nodes, until};
use crate::ports::lasting_address;
use crate::retry::Retry;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{LocalPeer, PeerAddress, PeerIdentity, TrafficClass};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

#[test]
fn a_copy_of_a_running_voter_stops_until_an_operator_allows_it() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [one, _two, three] = three_nodes(&dirs);
    three.stop_cleanly();
    let parent = tempfile::tempdir().unwrap();
    let copy_dir = parent.path().join("copy");
    assert!(Command::new("cp").arg("-a").arg(dirs[2].path()).arg(&copy_dir).status().unwrap().success());
    let three = Serve::at(dirs[2].path()).args(["--node-id", "3"]).start();

    let copy = Serve::at(&copy_dir).args(["--node-id", "3"]);
    let (code, log) = copy.refused();
    assert!(code == Some(1) && log.contains("a data directory is a copy"), "{log}");
    assert!(done(&one, &["cluster", "nodes"]).contains(&three.address().to_string()));

    three.kill();
    let (_, log) = copy.refused();
    assert!(log.contains("start-refused"), "{log}");
    std::fs::remove_file(copy_dir.join("start-refused")).unwrap();
    let moved = copy.start();
    until(&one, &["cluster", "nodes"], |nodes| nodes.contains(&moved.address().to_string()));
}

#[test]
fn the_first_node_rejoins_with_an_empty_disk() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [one, two, _three] = three_nodes(&dirs);
    done(&one, &["topic", "create", "orders", "--replication-factor", "3"]);
    let peer = one.told("peer").unwrap().to_owned();
    one.kill();
    // On an overloaded machine the first call can come too late, which the next test covers.
    let mut one = Retry::within(PATIENCE).run(|| {
        std::fs::remove_dir_all(dirs[0].path()).unwrap();
        std::fs::create_dir(dirs[0].path()).unwrap();
        let node = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]).spawn();
        node.says("cluster_id=");
        if node.log().contains("joining that cluster") { Ok(node) } else { Err(node.log()) }
    });
    one.wait_ready();
    assert_eq!(one.told("cluster_id"), two.told("cluster_id"));
    until(&one, &["topic", "list"], |topics| topics.contains("orders"));
}

/// Calls `node` as node 2 of another cluster, and waits until it closes the connection.
fn call_from_another_cluster(node: &Broker) {
    let caller = LocalPeer {
        identity: PeerIdentity { id: BrokerId(2), incarnation: [7; 16], directory_id: [8; 16] },
        cluster_id: Some("another".to_owned()),
        address: Some(PeerAddress { host: "two.invalid".to_owned(), port: 9192 }),
    };
    let mut stream = TcpStream::connect(node.told("peer").unwrap()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(&caller.hello(BrokerId(1), TrafficClass::Control).encode()).unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
}

#[test]
fn the_only_voter_stops_if_it_has_founded_its_cluster_again_under_the_same_id() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let peer = lasting_address();
    let voter = |index: usize| {
        Serve::at(dirs[index].path()).args(["--peer-listen", &peer]).under(&[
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
    assert_eq!(voter(2).spawn().wait_end().code(), Some(1));
    assert!(voter(2).refused().1.contains("node 2 has other metadata"));
    let _one = voter(0).start();
    until(&two, &["topic", "create", "orders"], |_| true);
}

#[test]
fn a_late_call_stops_a_new_cluster_until_an_operator_allows_it() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let peer = lasting_address();
    let serve = |index: usize| Serve::at(dirs[index].path()).args(["--peer-listen", &peer]);
    let mut unused = serve(0).start();
    call_from_another_cluster(&unused);
    assert_eq!(unused.wait_end().code(), Some(1));
    assert!(serve(0).refused().1.contains("--initial-controllers 2@two.invalid:9192"));

    let mut used = serve(1).start();
    done(&used, &["topic", "create", "orders"]);
    call_from_another_cluster(&used);
    assert_eq!(used.wait_end().code(), Some(1));
    std::fs::remove_file(dirs[1].path().join("start-refused")).unwrap();
    let used = serve(1).start();
    call_from_another_cluster(&used);
    until(&used, &["topic", "list"], |topics| topics.contains("orders"));
    used.stop_cleanly();
}

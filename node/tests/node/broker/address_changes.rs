//! Nodes that restart with different addresses, and full cluster restarts.

use super::harness::{Broker, Serve};
use super::quorum::{count_voters, run_ok, try_run, wait_for_output};
use crate::ports::stable_addresses;
use std::net::TcpListener;

fn controllers(peers: &[String]) -> String {
    let entries = (1..).zip(peers).map(|(id, peer)| format!("{id}@{peer}"));
    entries.collect::<Vec<_>>().join(",")
}

/// Three nodes whose configuration always lists their original peer addresses.
struct StaticCluster {
    dirs: [tempfile::TempDir; 3],
    configured: String,
}

impl StaticCluster {
    /// Configures the node with index `n` to listen for peers on `address`.
    fn serve(&self, n: usize, address: &str) -> Serve {
        let id = (n + 1).to_string();
        let args = ["--node-id", &id, "--peer-listen", address, "--initial-controllers", &self.configured];
        Serve::at(self.dirs[n].path()).args(args)
    }
}

fn wait_all_ready(mut nodes: Vec<Broker>) -> Vec<Broker> {
    nodes.iter_mut().for_each(Broker::wait_ready);
    nodes
}

#[test]
fn nodes_that_move_one_after_the_other_find_each_other_by_their_metadata() {
    let peers: [String; 6] = stable_addresses();
    let cluster = StaticCluster {
        dirs: [(); 3].map(|()| tempfile::tempdir().unwrap()),
        configured: controllers(&peers[..3]),
    };
    let mut nodes = wait_all_ready((0..3).map(|n| cluster.serve(n, &peers[n]).spawn()).collect());
    run_ok(&nodes[0], &["topic", "create", "riders", "--replication-factor", "3"]);
    for n in [1, 2, 0] {
        nodes.remove(n).stop_cleanly();
        nodes.insert(n, cluster.serve(n, &peers[n + 3]).start());
    }
    // All configured addresses are now stale, so after a full restart the nodes must rely on the metadata.
    nodes.into_iter().for_each(|node| drop(node.stop_cleanly()));
    let nodes = wait_all_ready((0..3).map(|n| cluster.serve(n, &peers[n + 3]).spawn()).collect());
    wait_for_output(&nodes[0], &["cluster", "under-replicated", "--wait", "30"], |_| true);
}

#[test]
fn two_nodes_that_move_at_once_find_each_other_through_the_third() {
    let peers: [String; 5] = stable_addresses();
    let cluster = StaticCluster {
        dirs: [(); 3].map(|()| tempfile::tempdir().unwrap()),
        configured: controllers(&peers[..3]),
    };
    let mut nodes = wait_all_ready((0..3).map(|n| cluster.serve(n, &peers[n]).spawn()).collect());
    for node in nodes.drain(1..) {
        node.stop_cleanly();
    }
    nodes.extend([1, 2].map(|n| cluster.serve(n, &peers[n + 2]).spawn()));
    nodes[1..].iter_mut().for_each(Broker::wait_ready);
    // Stop the node whose address is unchanged. The other two must form a majority.
    nodes.remove(0).stop_cleanly();
    wait_for_output(&nodes[0], &["topic", "create", "riders", "--replication-factor", "2"], |_| true);
}

#[test]
fn nodes_keep_their_automatic_peer_ports_across_a_full_restart() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let founder = || Serve::at(dirs[0].path());
    let one = founder().start();
    let controller = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let joining = |n: usize| {
        let id = (n + 1).to_string();
        Serve::at(dirs[n].path()).args(["--node-id", &id, "--initial-controllers", &controller])
    };
    let two = joining(1).start();
    let three = joining(2).start();
    run_ok(&one, &["cluster", "add-voter", "2"]);
    run_ok(&one, &["cluster", "add-voter", "3"]);
    run_ok(&one, &["topic", "create", "riders", "--replication-factor", "3"]);
    let peer_addresses = |nodes: &[Broker]| -> Vec<_> {
        nodes.iter().map(|node| node.ready_value("peer").map(str::to_owned)).collect()
    };
    let mut nodes = vec![one, two, three];
    // Another program can take a port between the stop and the start, so try up to three times.
    let are_addresses_unchanged = (0..3).any(|_| {
        let before = peer_addresses(&nodes);
        nodes.drain(..).for_each(|node| drop(node.stop_cleanly()));
        nodes = wait_all_ready(vec![founder().spawn(), joining(1).spawn(), joining(2).spawn()]);
        wait_for_output(&nodes[2], &["cluster", "quorum"], |output| {
            count_voters(output) == 3 && output.contains("leader: node")
        });
        peer_addresses(&nodes) == before
    });
    assert!(are_addresses_unchanged, "each node reuses its peer address");
}

#[test]
fn an_occupied_peer_address_fails_startup_and_suggests_peer_listen() {
    let dir = tempfile::tempdir().unwrap();
    let [own, other] = stable_addresses();
    let taken = TcpListener::bind(&own).expect("the port is free");
    let entries = controllers(&[own.clone(), other]);
    let (code, log) = Serve::at(dir.path()).args(["--initial-controllers", &entries]).start_and_fail();
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains(&own) && log.contains("--peer-listen"), "{log}");
    drop(taken);
}

#[test]
fn add_voter_rejects_a_loopback_address_if_another_voter_is_public() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [peer] = stable_addresses();
    let port = peer.rsplit(':').next().expect("a port");
    // Advertise a host name, as in a deployment on several machines.
    let advertised = format!("highwater.peer.advertised.listener=node1.example:{port}");
    let one = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]).set(&advertised).start();
    let controllers = format!("1@{peer}");
    let two =
        Serve::at(dirs[1].path()).args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    let error =
        try_run(&one, &["cluster", "add-voter", "2"]).expect_err("other machines could not reach the voter");
    assert!(error.contains("start node 2 with --peer-listen"), "{error}");
    for node in [two, one] {
        node.stop_cleanly();
    }
}

//! Cluster formation with `highwater format`, and the cases in which a node must not create a cluster.

use super::client::Client;
use super::harness::{Broker, Serve};
use super::quorum::{count_voters, run_ok, wait_for_output};
use crate::launcher::program;
use crate::ports::stable_addresses;
use highwater_protocol::messages::{AddRaftVoterRequest, Listener, RemoveRaftVoterRequest};
use highwater_protocol::{ErrorCode, Uuid};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Output;

/// Runs a command that needs no broker.
fn run(args: &[&str]) -> Output {
    program().args(args).output().expect("the command starts")
}

fn format(dir: &Path, args: &[&str]) -> Output {
    let dir = dir.to_str().expect("a plain path");
    run(&[&["format", "--data-dir", dir], args].concat())
}

fn formatted(dir: &Path, args: &[&str]) -> Value {
    let output = format(dir, &[args, &["--json"]].concat());
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("one document")
}

fn assert_fails(output: &Output, code: i32, part: &str) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(part), "{text}");
}

fn random_uuid() -> String {
    let output = run(&["random-uuid"]);
    String::from_utf8(output.stdout).expect("text").trim().to_owned()
}

/// Three directories, formatted as the initial voters of one cluster.
struct FormattedCluster {
    dirs: [tempfile::TempDir; 3],
    peers: [String; 3],
    cluster_id: String,
}

impl FormattedCluster {
    fn formatted() -> Self {
        let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
        let cluster = Self { dirs, peers: stable_addresses(), cluster_id: random_uuid() };
        for (n, dir) in cluster.dirs.iter().enumerate() {
            let id = (n + 1).to_string();
            let controllers = cluster.controllers();
            let args = ["--cluster-id", &cluster.cluster_id, "--node-id", &id];
            formatted(dir.path(), &[&args[..], &["--initial-controllers", &controllers]].concat());
        }
        cluster
    }

    fn controllers(&self) -> String {
        let entries = (1..).zip(&self.peers).map(|(id, peer)| format!("{id}@{peer}"));
        entries.collect::<Vec<_>>().join(",")
    }

    /// Needs only the data directory: a formatted node listens on its address from `--initial-controllers`.
    fn serve(&self, n: usize) -> Serve {
        Serve::at(self.dirs[n].path())
    }

    fn start(&self) -> [Broker; 3] {
        let mut nodes = [0, 1, 2].map(|n| self.serve(n).spawn());
        nodes.iter_mut().for_each(Broker::wait_ready);
        nodes
    }
}

#[test]
fn format_records_the_identity_and_does_not_overwrite_it() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().join("data");
    let id = random_uuid();
    assert_eq!(id.len(), 22, "as Kafka's: {id}");
    let report = formatted(&dir, &["--standalone", "--cluster-id", &id, "--node-id", "7"]);
    assert_eq!(
        (&report["cluster_id"], &report["node_id"], &report["formatted"], &report["standalone"]),
        (&Value::from(id.as_str()), &Value::from(7), &Value::from(true), &Value::from(true)),
        "{report}"
    );

    assert_fails(&format(&dir, &["--standalone"]), 1, "is formatted already; --ignore-formatted leaves it");
    let again = formatted(&dir, &["--standalone", "--ignore-formatted"]);
    assert_eq!((&again["formatted"], &again["node_id"]), (&Value::from(false), &Value::from(7)), "{again}");
    assert_eq!(
        (&again["cluster_id"], &again["directory_id"]),
        (&report["cluster_id"], &report["directory_id"])
    );

    // The node also reads its id from the directory.
    let broker = Serve::at(&dir).start();
    assert_eq!(
        (broker.ready_value("cluster_id"), broker.ready_value("node_id")),
        (Some(id.as_str()), Some("7"))
    );
    let log = broker.stop_cleanly();
    assert!(!log.contains("WARN"), "{log}");
    let (code, log) = Serve::at(&dir).args(["--node-id", "8"]).start_and_fail();
    assert_eq!(code, Some(1));
    assert!(log.contains("belongs to node 7, but node 8 is configured"), "{log}");
}

/// Mirrors Kafka's `kafka-storage format -t ID -c server.properties` with a static quorum in the file.
#[test]
fn a_configuration_that_names_the_voters_is_enough_for_formatting() {
    let root = tempfile::tempdir().expect("a directory");
    let (dir, file) = (root.path().join("data"), root.path().join("server.properties"));
    std::fs::write(&file, "node.id=2\ncontroller.quorum.voters=1@a:1,2@b:2\n").expect("the file is writable");
    let report = formatted(&dir, &["-t", "c", "-c", file.to_str().expect("a plain path")]);
    assert_eq!(report["initial_controllers"], serde_json::json!(["1@a:1", "2@b:2"]), "{report}");
    let alone = formatted(&root.path().join("alone"), &["--standalone", "-c", file.to_str().unwrap()]);
    assert_eq!(alone["initial_controllers"], serde_json::json!([]), "the command line wins: {alone}");
}

#[test]
fn format_rejects_invalid_configurations() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().join("data");
    assert_fails(&format(&dir, &["--cluster-id", "c"]), 2, "--standalone");
    assert_fails(&format(&dir, &["--no-initial-controllers"]), 2, "--cluster-id");
    assert_fails(&format(&dir, &["--standalone", "--cluster-id", "a b"]), 2, "'a b' is no cluster id");
    let twice = ["--cluster-id", "c", "--initial-controllers", "1@a:1,1@b:1"];
    assert_fails(&format(&dir, &twice), 2, "names a node twice");
    let observer = ["--standalone", "--set", "process.roles=broker"];
    assert_fails(&format(&dir, &observer), 2, "cannot vote alone");
    assert!(!dir.exists(), "no directory is created");
    std::fs::create_dir(&dir).expect("a directory");
    std::fs::write(dir.join("holiday.jpg"), b"x").expect("a file");
    assert_fails(&format(&dir, &["--standalone"]), 1, "it has holiday.jpg but no meta.properties");
}

#[test]
fn three_formatted_nodes_form_a_cluster_without_further_flags() {
    let cluster = FormattedCluster::formatted();
    let nodes = cluster.start();
    for node in &nodes {
        assert_eq!(node.ready_value("cluster_id"), Some(cluster.cluster_id.as_str()));
    }
    let output = wait_for_output(&nodes[0], &["cluster", "quorum"], |output| count_voters(output) == 3);
    assert!(!output.contains("observer"), "{output}");
    run_ok(&nodes[1], &["topic", "create", "riders", "--replication-factor", "3"]);
    nodes.into_iter().for_each(|node| drop(node.stop_cleanly()));
    let nodes = cluster.start();
    wait_for_output(&nodes[2], &["topic", "list"], |output| output.contains("riders"));
    nodes.into_iter().for_each(|node| drop(node.stop_cleanly()));
}

#[test]
fn a_wiped_node_neither_votes_nor_recreates_its_cluster() {
    let cluster = FormattedCluster::formatted();
    let [one, two, three] = cluster.start();
    wait_for_output(&one, &["cluster", "quorum"], |output| count_voters(output) == 3);
    run_ok(&one, &["topic", "create", "riders", "--replication-factor", "2"]);
    three.kill();
    std::fs::remove_dir_all(cluster.dirs[2].path()).expect("a dead node's directory can be removed");

    // With another cluster id, the node creates its own cluster, and rejects its former peers.
    let stray = cluster
        .serve(2)
        .wrapped_in(&["env", "KAFKA_NUM_PARTITIONS=1", "CLUSTER_ID=c2VwYXJhdGUtY2x1c3Rlcg"])
        .args(["--node-id", "3", "--peer-listen", &cluster.peers[2]])
        .start();
    assert_ne!(stray.ready_value("cluster_id"), Some(cluster.cluster_id.as_str()));
    stray.wait_for_log("founded a new cluster");
    stray.wait_for_log("was rejected: it belongs to cluster ");
    one.wait_for_log("cannot be used: the node there belongs to cluster ");
    stray.kill();
    std::fs::remove_dir_all(cluster.dirs[2].path()).expect("a dead node's directory can be removed");

    // Reformat the node for its original cluster. It lost its vote with the disk, and only a controller can restore it.
    let controllers = cluster.controllers();
    let args = ["--cluster-id", &cluster.cluster_id, "--node-id", "3", "--initial-controllers", &controllers];
    formatted(cluster.dirs[2].path(), &args);
    // Two of three voters are now lost. The remaining voter and the empty node must not form a majority.
    one.kill();
    let elections = |node: &Broker| node.log().matches("elected as the controller").count();
    let before = elections(&two);
    let mut wiped = cluster.serve(2).spawn();
    wiped.wait_for_log("refused a vote");
    assert_eq!((elections(&two), elections(&wiped)), (before, 0), "an empty disk has voted");
    assert!(!wiped.log().contains("asking for votes"), "{}", wiped.log());
    let one = cluster.serve(0).start();
    wait_for_output(&one, &["topic", "list"], |output| output.contains("riders"));
    wiped.wait_ready();
    wait_for_output(&wiped, &["topic", "list"], |output| output.contains("riders"));
}

/// Builds an AddRaftVoter request. It has a listener if `address` is given.
fn add_voter(id: i32, directory_id: Uuid, address: Option<&str>, timeout_ms: i32) -> AddRaftVoterRequest {
    let listener = address.and_then(|address| address.parse::<SocketAddr>().ok()).map(|address| Listener {
        name: "PEER".to_owned(),
        host: address.ip().to_string(),
        port: address.port(),
    });
    AddRaftVoterRequest {
        voter_id: id,
        voter_directory_id: directory_id,
        listeners: listener.into_iter().collect(),
        timeout_ms,
        ..AddRaftVoterRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn add_voter_waits_until_the_node_has_started_and_caught_up() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [peer, second_peer] = stable_addresses();
    let one = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]).start();
    let id = one.ready_value("cluster_id").expect("a cluster").to_owned();
    let controllers = format!("1@{peer}");
    let args = ["--cluster-id", &id, "--node-id", "2", "--initial-controllers", &controllers];
    let report = formatted(dirs[1].path(), &args);
    let directory_id: Uuid = report["directory_id"].as_str().expect("an id").parse().expect("an id");

    let client = Client::connect(one.address()).await;
    let early = client.connection.send(&add_voter(2, directory_id, Some(&second_peer), 200)).await;
    assert_eq!(
        early.expect("a response").error_code,
        ErrorCode::RequestTimedOut,
        "the new voter has not started"
    );
    let request = add_voter(2, directory_id, Some(&second_peer), 20_000);
    let adding = tokio::spawn(async move { client.connection.send(&request).await });
    let two = Serve::at(dirs[1].path()).args(["--peer-listen", &second_peer]).start();
    let added = adding.await.expect("the task does not panic").expect("a response");
    assert_eq!((added.error_code, added.error_message), (ErrorCode::None, None));
    assert_eq!(count_voters(&run_ok(&two, &["cluster", "quorum"])), 2);
    for node in [two, one] {
        node.stop_cleanly();
    }
}

#[tokio::test]
async fn invalid_voter_changes_return_kafkas_error_codes() {
    let one = Serve::ephemeral().start();
    let client = Client::connect(one.address()).await;
    let quorum: Value =
        serde_json::from_str(&run_ok(&one, &["cluster", "quorum", "--json"])).expect("a document");
    let own: Uuid = quorum["members"][0]["directory_id"].as_str().expect("an id").parse().expect("an id");
    let (other, unreachable) = (Uuid([7; 16]), Some("127.0.0.1:1"));
    let adds = [
        (add_voter(1, other, unreachable, 0), ErrorCode::DuplicateVoter),
        (add_voter(-1, other, unreachable, 0), ErrorCode::InvalidRequest),
        (add_voter(9, Uuid::default(), unreachable, 0), ErrorCode::InvalidRequest),
        (add_voter(9, other, None, 0), ErrorCode::InvalidRequest),
        (add_voter(9, other, unreachable, 0), ErrorCode::RequestTimedOut),
        (
            AddRaftVoterRequest { cluster_id: Some("x".to_owned()), ..add_voter(9, other, unreachable, 0) },
            ErrorCode::InconsistentClusterId,
        ),
    ];
    for (request, code) in adds {
        let response = client.connection.send(&request).await.expect("a response");
        assert_eq!(response.error_code, code, "{request:?}: {:?}", response.error_message);
    }
    let removes = [
        (1, own, ErrorCode::VoterNotFound),
        (1, other, ErrorCode::VoterNotFound),
        (5, other, ErrorCode::VoterNotFound),
        (5, Uuid::default(), ErrorCode::InvalidRequest),
    ];
    for (voter_id, voter_directory_id, code) in removes {
        let request =
            RemoveRaftVoterRequest { voter_id, voter_directory_id, ..RemoveRaftVoterRequest::default() };
        let response = client.connection.send(&request).await.expect("a response");
        assert_eq!(response.error_code, code, "{request:?}: {:?}", response.error_message);
    }
    one.stop_cleanly();
}

#[test]
fn a_joining_node_persists_the_controller_addresses() {
    let founder_dir = tempfile::tempdir().expect("a directory");
    let dir = tempfile::tempdir().expect("a directory");
    let [peer] = stable_addresses();
    let founder = || Serve::at(founder_dir.path()).args(["--peer-listen", &peer]);
    let one = founder().start();
    let id = one.ready_value("cluster_id").expect("a cluster").to_owned();
    formatted(dir.path(), &["--cluster-id", &id, "--node-id", "2", "--no-initial-controllers"]);
    let stray = Serve::at(dir.path()).spawn();
    stray.wait_for_log("no controller of the cluster is known: name them with --initial-controllers");
    stray.kill();
    let controllers = format!("1@{peer}");
    let two = Serve::at(dir.path()).args(["--initial-controllers", &controllers]).start();
    two.kill();
    one.kill();
    let one = founder().start();
    let two = Serve::at(dir.path()).start();
    wait_for_output(&one, &["cluster", "quorum"], |output| output.contains("observer"));
    for node in [two, one] {
        node.stop_cleanly();
    }
}

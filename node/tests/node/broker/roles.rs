//! `process.roles`: nodes that are only controllers, and nodes that are only brokers.

use super::client::Client;
use super::harness::{Broker, Serve};
use super::quorum::{count_voters, run_ok, try_run, wait_for_output};
use crate::ports::stable_addresses;
use bytes::Bytes;
use highwater_protocol::messages::MetadataRequest;
use serde_json::{Value, json};

/// Controllers 1 to 3 and broker 4.
struct DedicatedRoles {
    dirs: [tempfile::TempDir; 4],
    peers: [String; 3],
}

impl DedicatedRoles {
    fn new() -> Self {
        let dirs = [(); 4].map(|()| tempfile::tempdir().expect("a directory"));
        Self { dirs, peers: stable_addresses() }
    }

    fn controllers(&self) -> String {
        let entries = (1..).zip(&self.peers).map(|(id, peer)| format!("{id}@{peer}"));
        entries.collect::<Vec<_>>().join(",")
    }

    fn controller(&self, n: usize) -> Serve {
        let id = (n + 1).to_string();
        Serve::at(self.dirs[n].path())
            .listen("")
            .args(["--node-id", &id, "--peer-listen", &self.peers[n], "--initial-controllers"])
            .args([&*self.controllers()])
            .set("process.roles=controller")
    }

    fn broker(&self) -> Serve {
        Serve::at(self.dirs[3].path())
            .args(["--node-id", "4", "--initial-controllers", &self.controllers()])
            .set("process.roles=broker")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dedicated_controllers_manage_a_separate_broker() {
    let cluster = DedicatedRoles::new();
    let mut controllers: Vec<Broker> = (0..3).map(|n| cluster.controller(n).spawn()).collect();
    controllers.iter_mut().for_each(Broker::wait_ready);
    assert!(
        controllers.iter().all(|node| node.ready_value("listen").is_none()),
        "a dedicated controller has no client listener"
    );
    let broker = cluster.broker().start();

    let output = wait_for_output(&broker, &["cluster", "quorum"], |output| output.contains("observer"));
    assert_eq!(count_voters(&output), 3, "{output}");
    let nodes = run_ok(&broker, &["cluster", "nodes", "--json"]);
    let nodes: serde_json::Value = serde_json::from_str(&nodes).expect("one document");
    let ids: Vec<_> =
        nodes["nodes"].as_array().expect("nodes").iter().map(|node| node["id"].as_i64()).collect();
    assert_eq!(ids, [Some(4)], "no controller is registered as a broker: {nodes}");
    assert!(nodes["controller"].as_i64().is_some_and(|id| id <= 3), "{nodes}");

    let client = Client::connect(broker.address()).await;
    let metadata = client.connection.send(&MetadataRequest::default()).await.expect("metadata");
    assert_eq!(metadata.controller_id, 4, "the metadata names a reachable broker as the controller");
    client.create_topic("riders", 2, &[]).await;
    assert_eq!(client.append("riders", 0, &[b"one", b"two"]).await, Ok(0));
    assert_eq!(client.read_all("riders", 0).await, [(0, Bytes::from("one")), (1, Bytes::from("two"))]);

    // The broker cannot be made a voter.
    let error =
        try_run(&broker, &["cluster", "add-voter", "4"]).expect_err("the node lacks the controller role");
    assert!(error.contains("does not play the role of a controller"), "{error}");

    // Killing the active controller loses no record and no topic.
    let leader = usize::try_from(nodes["controller"].as_i64().expect("an id") - 1).expect("a valid index");
    controllers.remove(leader).kill();
    wait_for_output(&broker, &["topic", "create", "after"], |_| true);
    drop(client);
    for node in [broker].into_iter().chain(controllers) {
        let log = node.stop_cleanly();
        assert!(!log.contains("stray log"), "{log}");
    }
    let mut restarted: Vec<Broker> = (0..3).map(|n| cluster.controller(n).spawn()).collect();
    restarted.iter_mut().for_each(Broker::wait_ready);
    let broker = cluster.broker().start();
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.topics().await.len(), 2);
    assert_eq!(client.read_all("riders", 0).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_dedicated_controller_manages_several_brokers() {
    let cluster = DedicatedRoles::new();
    let sole_controller = format!("1@{}", cluster.peers[0]);
    let controller = Serve::at(cluster.dirs[0].path())
        .listen("")
        .args(["--peer-listen", &cluster.peers[0]])
        .set("process.roles=controller")
        .start();
    let brokers = [1, 2].map(|n| {
        let id = (n + 1).to_string();
        Serve::at(cluster.dirs[n].path())
            .args(["--node-id", &id, "--initial-controllers", &sole_controller])
            .set("process.roles=broker")
            .start()
    });
    run_ok(&brokers[0], &["topic", "create", "riders", "--replication-factor", "2"]);
    let nodes = run_ok(&brokers[1], &["cluster", "nodes"]);
    assert!(!nodes.contains("fenced"), "{nodes}");
    let address = &cluster.peers[0];
    assert!(nodes.contains(&format!("dedicated controller 1 at {address}: active, leader")), "{nodes}");
    let report: Value = serde_json::from_str(&run_ok(&brokers[1], &["cluster", "nodes", "--json"])).unwrap();
    let expected = json!([{"id": 1, "address": address, "state": "active", "quorum": "leader"}]);
    assert_eq!(report["dedicated_controllers"], expected);
    assert_eq!(report["nodes"].as_array().map(Vec::len), Some(2), "`nodes` lists only the brokers");
    for node in brokers.into_iter().chain([controller]) {
        node.stop_cleanly();
    }
}

#[test]
fn a_broker_only_node_needs_controllers_and_cannot_be_a_voter() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, log) = Serve::at(dir.path()).set("process.roles=broker").start_and_fail();
    assert_eq!(code, Some(1));
    assert!(log.contains("process.roles=broker needs the controllers of a cluster"), "{log}");
    assert!(!dir.path().join("meta.properties").exists(), "the directory is not formatted");

    let dir = tempfile::tempdir().expect("a directory");
    Serve::at(dir.path()).start().stop_cleanly();
    let (code, log) = Serve::at(dir.path()).set("process.roles=broker").start_and_fail();
    assert_eq!(code, Some(1));
    assert!(log.contains("does not let node 1 vote, but it is one of the controllers that do"), "{log}");

    // The node can run as a dedicated controller, and retains its broker data.
    let node = Serve::at(dir.path()).listen("").set("process.roles=controller").start();
    node.wait_for_log("this node is the active controller");
    node.stop_cleanly();
    Serve::at(dir.path()).start().stop_cleanly();
}

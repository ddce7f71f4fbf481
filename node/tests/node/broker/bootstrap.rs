//! Kafka's quorum settings: `controller.quorum.voters` and `controller.quorum.bootstrap.servers`.

use super::harness::{Broker, Serve};
use super::quorum::{count_voters, run_ok, wait_for_output};
use crate::ports::stable_addresses;
use std::path::Path;

/// Configures a node with a Kafka-style `server.properties` file.
fn node(dir: &Path, properties: &str) -> Serve {
    let file = dir.join("server.properties");
    let data = dir.join("data");
    std::fs::write(&file, format!("log.dirs={}\n{properties}", data.display())).expect("a file");
    let file = file.to_str().expect("a plain path").to_owned();
    // The file configures the listeners.
    Serve::default().listen("").args(["--config", &file])
}

const LISTENERS: &str = "controller.listener.names=CONTROLLER\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n";

#[test]
fn three_nodes_form_a_cluster_from_controller_quorum_voters() {
    let dirs = [(); 5].map(|()| tempfile::tempdir().expect("a directory"));
    let controllers: [String; 3] = stable_addresses();
    let entries: Vec<_> =
        (1..).zip(&controllers).map(|(id, address): (i32, _)| format!("{id}@{address}")).collect();
    let quorum = format!("controller.quorum.voters={}\n{LISTENERS}", entries.join(","));
    let combined = |n: usize| {
        let (id, controller) = (n + 1, &controllers[n]);
        let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}\n");
        node(dirs[n].path(), &format!("process.roles=broker,controller\nnode.id={id}\n{listeners}{quorum}"))
    };
    let mut nodes: Vec<Broker> = (0..3).map(|n| combined(n).spawn()).collect();
    nodes.iter_mut().for_each(Broker::wait_ready);
    assert_eq!(nodes[0].ready_value("cluster_id"), nodes[2].ready_value("cluster_id"));
    assert_eq!(
        nodes[1].ready_value("peer"),
        Some(controllers[1].as_str()),
        "the controller listener is the peer listener"
    );
    let output = wait_for_output(&nodes[0], &["cluster", "quorum"], |output| count_voters(output) == 3);
    assert!(!output.contains("observer"), "{output}");

    // A broker-only node uses the same voters setting.
    let broker = format!("process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://127.0.0.1:0\n{quorum}");
    let broker = node(dirs[3].path(), &broker).start();
    run_ok(&broker, &["topic", "create", "riders", "--partitions", "4", "--replication-factor", "2"]);
    assert_eq!(count_voters(&run_ok(&broker, &["cluster", "quorum"])), 3);

    // A broker can also join through a single controller that is not the leader.
    let describe_quorum = |node: &Broker| run_ok(node, &["cluster", "quorum", "--json"]);
    let leader = (1..=3)
        .find(|id| describe_quorum(&nodes[0]).contains(&format!("\"leader\":{id},")))
        .expect("the quorum has a leader");
    let follower = &controllers[leader % 3];
    let newcomer = format!(
        "process.roles=broker\nnode.id=5\nlisteners=PLAINTEXT://127.0.0.1:0\n\
         controller.quorum.bootstrap.servers={follower}\n{LISTENERS}"
    );
    let newcomer = node(dirs[4].path(), &newcomer).start();
    assert!(run_ok(&newcomer, &["topic", "list"]).contains("riders"));
    newcomer.stop_cleanly();

    // The same configuration works after a restart.
    nodes.remove(2).stop_cleanly();
    nodes.push(combined(2).start());
    wait_for_output(&nodes[2], &["topic", "list"], |output| output.contains("riders"));
    for node in nodes.into_iter().chain([broker]) {
        node.stop_cleanly();
    }
}

#[test]
fn a_node_finds_the_quorum_by_addresses_without_ids() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [founder, unused] = stable_addresses();
    let first_node = || Serve::at(dirs[0].path()).args(["--node-id", "1", "--peer-listen", &founder]);
    let bootstrap = format!("controller.quorum.bootstrap.servers={unused},{founder}\n");
    let joiner = |n: usize, roles: &str| {
        let id = n + 1;
        let roles = format!("process.roles={roles}\nnode.id={id}\nlisteners=PLAINTEXT://127.0.0.1:0\n");
        node(dirs[n].path(), &format!("{roles}{bootstrap}"))
    };

    // No controller runs yet. The node waits, and does not create a cluster.
    let mut two = joiner(1, "broker,controller").spawn();
    two.wait_for_log(&format!("no node found at {founder}"));
    let one = first_node().start();
    two.wait_ready();
    two.wait_for_log(&format!("node 1 discovered at {founder}"));
    assert_eq!(one.ready_value("cluster_id"), two.ready_value("cluster_id"));
    let three = joiner(2, "broker").start();
    wait_for_output(&one, &["cluster", "quorum"], |output| output.matches("observer").count() == 2);
    run_ok(&one, &["cluster", "add-voter", "2"]);
    wait_for_output(&three, &["cluster", "quorum"], |output| count_voters(output) == 2);
    assert!(
        !one.log().contains("was rejected"),
        "discovery must not be logged as a rejection: {}",
        one.log()
    );

    // A node that already knows the voters skips discovery.
    two.stop_cleanly();
    let two = joiner(1, "broker,controller").start();
    assert!(!two.log().contains("asking at"), "{}", two.log());
    for node in [three, two, one] {
        node.stop_cleanly();
    }
}

/// Kafka's default `server.properties` lists the node itself.
#[test]
fn a_node_that_lists_only_itself_creates_a_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let [own] = stable_addresses();
    let port = own.rsplit(':').next().expect("a port");
    for quorum in [
        format!("controller.quorum.bootstrap.servers=localhost:{port}\n"),
        format!("controller.quorum.voters=1@{own}\n"),
    ] {
        let dir = dir.path().join(if quorum.contains("voters") { "voters" } else { "bootstrap" });
        std::fs::create_dir(&dir).expect("a directory");
        let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{own}\n{LISTENERS}");
        let text = format!("process.roles=broker,controller\nnode.id=1\n{listeners}{quorum}");
        for _ in 0..2 {
            let node = node(&dir, &text).start();
            assert_eq!(node.ready_value("peer"), Some(own.as_str()));
            run_ok(&node, &["topic", "list"]);
            node.stop_cleanly();
        }
    }
}

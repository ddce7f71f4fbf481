//! Tests that kills, restarts and rolling restarts of a three-node `highwater dev` cluster lose no data.

mod elect;
pub(crate) mod harness;
mod load;
mod serve;

use harness::DevCluster;
use load::Load;
use serve::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_leader_loses_no_acknowledged_record() {
    let cluster = DevCluster::start(&[]);
    cluster.cli(&["topic", "create", "riders", "--partitions", "1"]);
    cluster.wait_in_sync();
    let load = Load::start(&cluster.bootstrap(), "riders", 1).await;
    load.wait_for_acks(100).await;
    let leader = cluster.leader("riders", 0);
    cluster.node("kill", leader);
    // The metadata still lists the killed broker.
    assert_eq!(cluster.cli(&["group", "list"]), "no groups\n");
    load.wait_for_acks(100).await;
    assert_ne!(cluster.leader("riders", 0), leader);
    cluster.node("start", leader);
    cluster.wait_in_sync();
    load.wait_for_acks(20).await;
    load.finish().await.check(&cluster.bootstrap()).await;
    assert!(
        cluster.log().contains(&format!("node {leader} (process ")),
        "the node's exit is not logged: {}",
        cluster.log()
    );
    elect::unclean(&cluster);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_loses_no_acknowledged_record() {
    let cluster = DevCluster::start(&["--set", "num.partitions=3"]);
    cluster.cli(&["topic", "create", "riders"]);
    cluster.wait_in_sync();
    let load = Load::start(&cluster.bootstrap(), "riders", 3).await;
    load.wait_for_acks(50).await;
    let before = cluster.pids();
    cluster.roll();
    let after = cluster.pids();
    assert!(before.iter().zip(&after).all(|(before, after)| before != after), "{before:?} {after:?}");
    load.wait_for_acks(50).await;
    load.finish().await.check(&cluster.bootstrap()).await;

    // The whole cluster shuts down cleanly, and restarts with its data.
    let (dir, bootstrap) = cluster.stop();
    let cluster = DevCluster::restart(dir, &bootstrap);
    let topics = cluster.cli(&["topic", "list", "--json"]);
    assert!(topics.contains("\"riders\""), "{topics}");
    cluster.wait_in_sync();
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_replaced_disk_rejoins_under_its_id() {
    let cluster = DevCluster::start(&[]);
    cluster.cli(&["topic", "create", "riders", "--partitions", "3"]);
    cluster.wait_in_sync();
    let load = Load::start(&cluster.bootstrap(), "riders", 3).await;
    load.wait_for_acks(100).await;
    cluster.lose_disk(3);
    cluster.cli(&["cluster", "replace", "3"]);
    load.wait_for_acks(20).await;
    let nodes = cluster.cli(&["cluster", "nodes"]);
    assert!(!nodes.contains("fenced") && !nodes.contains("observer"), "{nodes}");
    assert_eq!(
        nodes.matches(&format!(" {}", env!("CARGO_PKG_VERSION"))).count(),
        3,
        "each node reports its version: {nodes}"
    );
    // The replicas on the new disk must be complete, so another node can fail.
    cluster.node("kill", 1);
    load.finish().await.check(&cluster.bootstrap()).await;
    cluster.node("start", 1);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grown_from_one_node_survives_the_loss_of_that_node() {
    let dir = tempfile::tempdir().unwrap();
    // Prepare the data directory of a standalone broker, with records and committed offsets.
    let one = Node::start(dir.path(), 1, None);
    one.cli(&["topic", "create", "early", "--partitions", "2"], &one.client);
    let early = Load::start(&one.client, "early", 2).await;
    early.wait_for_acks(60).await;
    let early = early.finish().await;
    let reset_offset = |partition: &str, offset: &str| {
        let scope = format!("early:{partition}");
        let args =
            ["group", "reset-offsets", "readers", "--topic", &scope, "--to-offset", offset, "--execute"];
        one.cli(&args, &one.client);
    };
    reset_offset("0", "17");
    reset_offset("1", "23");
    drop(one);

    let one = Node::start(dir.path(), 1, None);
    let first_address = one.client.clone();
    one.cli(&["topic", "create", "riders", "--partitions", "3"], &first_address);
    let load = Load::start(&first_address, "riders", 3).await;
    load.wait_for_acks(50).await;

    let [two, three] = [2, 3].map(|id| Node::start(dir.path(), id, Some(&one)));
    let all = [&one, &two, &three].map(|node| node.client.clone()).join(",");
    one.cli(&["cluster", "add-voter", "2"], &first_address);
    one.cli(&["cluster", "add-voter", "3"], &first_address);
    for topic in ["riders", "early", "__consumer_offsets"] {
        one.cli(&["cluster", "reassign", topic, "--replication-factor", "3"], &first_address);
    }
    one.cli(&["cluster", "under-replicated", "--wait", "100"], &first_address);
    load.wait_for_acks(50).await;
    let sent = load.finish().await;

    drop(one);
    sent.check(&all).await;
    early.check(&all).await;
    let group = two.cli(&["group", "describe", "readers", "--json"], &all);
    let group: serde_json::Value = serde_json::from_str(&group).expect("one document");
    let offsets = group["groups"][0]["partitions"].as_array().expect("partitions").iter();
    let offsets: Vec<_> =
        offsets.map(|entry| (entry["partition"].as_i64(), entry["committed_offset"].as_i64())).collect();
    assert_eq!(offsets, [(Some(0), Some(17)), (Some(1), Some(23))], "{group}");
}

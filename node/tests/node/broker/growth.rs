//! Commands that rebalance a cluster after it has grown, and the error without an active controller.

use super::harness::{Broker, Serve};
use super::quorum::{run_ok, try_run, wait_for_output};

/// Returns each broker's id and the number of partitions that it leads.
fn leader_counts(node: &Broker) -> Vec<(i64, i64)> {
    let output = run_ok(node, &["cluster", "leaders", "--json"]);
    let leaders: serde_json::Value = serde_json::from_str(&output).expect("valid JSON");
    let brokers = leaders["brokers"].as_array().expect("a list of brokers");
    brokers.iter().map(|broker| (broker["id"].as_i64().unwrap(), broker["leads"].as_i64().unwrap())).collect()
}

/// Returns the number of under-replicated partitions, and the topics below their target replication factor.
fn under_replicated(node: &Broker) -> (usize, Vec<String>) {
    let output = run_ok(node, &["cluster", "under-replicated", "--wait", "60", "--json"]);
    let found: serde_json::Value = serde_json::from_str(&output).expect("valid JSON");
    let below_target = found["below_target"].as_array().expect("a list of topics").iter();
    let below_target =
        below_target.map(|topic| format!("{} {}/{}", topic["topic"], topic["replicas"], topic["wanted"]));
    (found["partitions"].as_array().expect("a list of partitions").len(), below_target.collect())
}

#[test]
fn reassign_internal_raises_the_replication_factor_of_internal_topics() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path())
        .set("offsets.topic.num.partitions=3")
        .set("highwater.healing=advise")
        .start();
    run_ok(&one, &["topic", "create", "alone"]);
    run_ok(&one, &["topic", "create", "orders"]);
    super::queue_failover::produce(&one, &["one".to_owned()]);
    run_ok(&one, &["consume", "orders", "--from-beginning", "--group", "billing", "--count", "1"]);
    assert_eq!(under_replicated(&one), (0, Vec::new()), "a single node is not below its replication target");
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let [two, three] = [(1, "2"), (2, "3")].map(|(n, id)| {
        Serve::at(dirs[n].path()).args(["--node-id", id, "--initial-controllers", &controllers]).start()
    });
    assert_eq!(under_replicated(&three), (0, vec!["\"__consumer_offsets\" 1/3".to_owned()]));
    let output = run_ok(&two, &["cluster", "reassign", "--internal"]);
    assert!(output.contains("3 partitions moved"), "{output}");
    assert_eq!(under_replicated(&three), (0, Vec::new()));

    // Existing topics are unchanged. New topics get a replica on each node.
    let output = run_ok(&two, &["topic", "create", "together"]);
    assert!(output.contains("replication factor 3"), "{output}");
    let listed = run_ok(&two, &["topic", "list", "--json"]);
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("valid JSON");
    let factor = |name| {
        let topics = listed["topics"].as_array().expect("a list of topics");
        topics.iter().find(|topic| topic["name"] == name).map(|topic| topic["replication_factor"].clone())
    };
    assert_eq!((factor("alone"), factor("together")), (Some(1.into()), Some(3.into())));
}

#[test]
fn leaders_spread_over_new_nodes_without_a_plan() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    run_ok(&one, &["topic", "create", "riders", "--partitions", "6"]);
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let [two, three] = [(1, "2"), (2, "3")].map(|(n, id)| {
        Serve::at(dirs[n].path()).args(["--node-id", id, "--initial-controllers", &controllers]).start()
    });
    run_ok(&one, &["cluster", "add-voter", "2"]);
    run_ok(&one, &["cluster", "add-voter", "3"]);
    assert_eq!(leader_counts(&two), [(1, 6), (2, 0), (3, 0)]);
    run_ok(&two, &["cluster", "reassign", "riders", "--replication-factor", "3"]);
    assert_eq!(leader_counts(&two), [(1, 2), (2, 2), (3, 2)]);

    // This plan makes broker 3 the preferred leader of every partition.
    let partition = |index| serde_json::json!({"topic": "riders", "partition": index, "replicas": [3, 1, 2]});
    let plan = serde_json::json!({"version": 1, "partitions": (0..6).map(partition).collect::<Vec<_>>()});
    let file = dirs[0].path().join("plan.json");
    std::fs::write(&file, plan.to_string()).expect("the plan is written");
    run_ok(&two, &["cluster", "reassign", "--file", file.to_str().expect("a plain path")]);
    assert_eq!(leader_counts(&two), [(1, 0), (2, 0), (3, 6)]);
    run_ok(&two, &["cluster", "rebalance-leaders"]);
    assert_eq!(leader_counts(&two), [(1, 2), (2, 2), (3, 2)]);
    let again = run_ok(&two, &["cluster", "rebalance-leaders", "--json"]);
    let again: serde_json::Value = serde_json::from_str(&again).expect("valid JSON");
    assert_eq!((&again["moved"], &again["reordered"]), (&0.into(), &0.into()), "{again}");

    wait_for_output(&one, &["cluster", "nodes"], |output| output.contains("controller"));
    two.kill();
    three.kill();
    let error = loop {
        match try_run(&one, &["cluster", "nodes"]) {
            Ok(_) => std::thread::sleep(std::time::Duration::from_millis(100)),
            Err(error) => break error,
        }
    };
    assert!(error.contains("no active controller") && error.contains("NODE"), "{error}");
}

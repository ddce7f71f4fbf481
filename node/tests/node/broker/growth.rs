//! What an operator does after a cluster has grown, and what a cluster without a controller says.

use super::harness::{Broker, Serve};
use super::quorum::{cli, done, until};

/// How many partitions each broker leads.
fn led(at: &Broker) -> Vec<(i64, i64)> {
    let said = done(at, &["cluster", "leaders", "--json"]);
    let leaders: serde_json::Value = serde_json::from_str(&said).expect("it is JSON");
    let brokers = leaders["brokers"].as_array().expect("a list of brokers");
    brokers.iter().map(|broker| (broker["id"].as_i64().unwrap(), broker["leads"].as_i64().unwrap())).collect()
}

/// The figures of `cluster under-replicated`.
fn short(at: &Broker) -> (usize, Vec<String>) {
    let said = done(at, &["cluster", "under-replicated", "--wait", "60", "--json"]);
    let found: serde_json::Value = serde_json::from_str(&said).expect("it is JSON");
    let short = found["below_target"].as_array().expect("a list of topics").iter();
    let short = short.map(|topic| format!("{} {}/{}", topic["topic"], topic["replicas"], topic["wanted"]));
    (found["partitions"].as_array().expect("a list of partitions").len(), short.collect())
}

#[test]
fn what_a_cluster_keeps_for_itself_grows_with_it_when_asked() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path())
        .set("offsets.topic.num.partitions=3")
        .set("highwater.healing=advise")
        .start();
    done(&one, &["topic", "create", "alone"]);
    done(&one, &["topic", "create", "orders"]);
    super::orders::produce(&one, &["one".to_owned()]);
    done(&one, &["consume", "orders", "--from-beginning", "--group", "billing", "--count", "1"]);
    assert_eq!(short(&one), (0, Vec::new()), "one node has as many replicas as it can have");
    let of = format!("1@{}", one.told("peer").expect("a peer listener"));
    let [two, three] = [(1, "2"), (2, "3")].map(|(n, id)| {
        Serve::at(dirs[n].path()).args(["--node-id", id, "--initial-controllers", &of]).start()
    });
    assert_eq!(short(&three), (0, vec!["\"__consumer_offsets\" 1/3".to_owned()]));
    let said = done(&two, &["cluster", "reassign", "--internal"]);
    assert!(said.contains("3 partitions moved"), "{said}");
    assert_eq!(short(&three), (0, Vec::new()));

    // Topics that are there stay as they are; new ones have a replica on each node.
    let said = done(&two, &["topic", "create", "together"]);
    assert!(said.contains("replication factor 3"), "{said}");
    let listed = done(&two, &["topic", "list", "--json"]);
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("it is JSON");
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
    done(&one, &["topic", "create", "riders", "--partitions", "6"]);
    let of = format!("1@{}", one.told("peer").expect("a peer listener"));
    let [two, three] = [(1, "2"), (2, "3")].map(|(n, id)| {
        Serve::at(dirs[n].path()).args(["--node-id", id, "--initial-controllers", &of]).start()
    });
    done(&one, &["cluster", "add-voter", "2"]);
    done(&one, &["cluster", "add-voter", "3"]);
    assert_eq!(led(&two), [(1, 6), (2, 0), (3, 0)]);
    done(&two, &["cluster", "reassign", "riders", "--replication-factor", "3"]);
    assert_eq!(led(&two), [(1, 2), (2, 2), (3, 2)]);

    // Somebody's plan names the same broker first everywhere.
    let partition = |index| serde_json::json!({"topic": "riders", "partition": index, "replicas": [3, 1, 2]});
    let plan = serde_json::json!({"version": 1, "partitions": (0..6).map(partition).collect::<Vec<_>>()});
    let file = dirs[0].path().join("plan.json");
    std::fs::write(&file, plan.to_string()).expect("the plan is written");
    done(&two, &["cluster", "reassign", "--file", file.to_str().expect("a plain path")]);
    assert_eq!(led(&two), [(1, 0), (2, 0), (3, 6)]);
    done(&two, &["cluster", "rebalance-leaders"]);
    assert_eq!(led(&two), [(1, 2), (2, 2), (3, 2)]);
    let again = done(&two, &["cluster", "rebalance-leaders", "--json"]);
    let again: serde_json::Value = serde_json::from_str(&again).expect("it is JSON");
    assert_eq!((&again["moved"], &again["reordered"]), (&0.into(), &0.into()), "{again}");

    until(&one, &["cluster", "nodes"], |said| said.contains("controller"));
    two.kill();
    three.kill();
    let error = loop {
        match cli(&one, &["cluster", "nodes"]) {
            Ok(_) => std::thread::sleep(std::time::Duration::from_millis(100)),
            Err(error) => break error,
        }
    };
    assert!(error.contains("no active controller") && error.contains("NODE"), "{error}");
}

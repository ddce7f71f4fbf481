//! Unclean leader election after a partition's only complete replica has failed.

use super::harness::{DevCluster, TEST_TIMEOUT};
use crate::broker::harness::Serve;
use crate::ports::stable_addresses;
use crate::retry::Retry;
use serde_json::Value;

fn json(cluster: &DevCluster, line: &str) -> Value {
    let args: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    serde_json::from_str(&cluster.cli(&args)).expect("one JSON document")
}

#[track_caller]
fn wait_for_json(cluster: &DevCluster, line: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let args: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    Retry::within(TEST_TIMEOUT).interval_ms(200).run(|| {
        // The command can fail while the cluster elects a controller.
        let output = cluster.try_cli(&args);
        let reason = match output.map(|out| serde_json::from_str::<Value>(&out).expect("one JSON document")) {
            Ok(document) if condition(&document) => return Ok(document),
            Ok(document) => document.to_string(),
            Err(error) => error,
        };
        Err(format!("{line}: {reason}\n{}", cluster.log()))
    })
}

/// Runs the scenario. Afterwards the cluster is healthy again, and has one additional topic.
pub(crate) fn unclean(cluster: &DevCluster) {
    let create = "topic create lost --partitions 1 --replication-factor 2 --config min.insync.replicas=1";
    cluster.cli(&create.split(' ').collect::<Vec<_>>());
    cluster.wait_in_sync();
    assert_eq!(cluster.cli(&["cluster", "elect", "lost", "--unclean"]), "every partition has a leader\n");
    let described = json(cluster, "topic describe lost");
    let replicas = described["topics"][0]["partitions"][0]["replicas"].as_array().expect("a list").clone();
    let [leader, follower] =
        [0, 1].map(|index| replicas[index].as_i64().and_then(|id| i32::try_from(id).ok()).unwrap());

    cluster.node("kill", follower);
    wait_for_json(cluster, "topic describe lost", |topic| {
        topic["topics"][0]["partitions"][0]["isr"] == serde_json::json!([leader])
    });
    cluster.node("kill", leader);
    cluster.node("start", follower);
    let preview = wait_for_json(cluster, "cluster elect lost --unclean", |preview| {
        preview["partitions"][0]["candidates"] == serde_json::json!([follower])
    });
    assert_eq!(
        preview["partitions"][0]["complete"],
        serde_json::json!([leader]),
        "the preview lists the replica whose records would be lost"
    );
    assert_eq!((&preview["executed"], &preview["partitions"][0]["leader"]), (&false.into(), &Value::Null));
    let log_ends = serde_json::json!([
        { "node": leader, "leader_epoch": null, "end_offset": null },
        { "node": follower, "leader_epoch": null, "end_offset": 0 },
    ]);
    assert_eq!(preview["partitions"][0]["log_ends"], log_ends);
    assert_eq!(preview["partitions"][0]["would_lead"], follower);
    let elected = json(cluster, "cluster elect lost:0 --unclean --execute");
    assert_eq!(elected["partitions"][0]["leader"], follower, "{elected}");
    cluster.node("start", leader);
    cluster.wait_in_sync();
    cluster.cli(&["cluster", "elect", "lost"]);
    assert_eq!(cluster.leader("lost", 0), leader, "the preferred replica leads again");
}

#[test]
fn a_controlled_shutdown_does_not_suggest_an_unclean_election() {
    let [voter] = stable_addresses();
    let node = || Serve::ephemeral().set(&format!("controller.quorum.voters=1@{voter}"));
    let controller = node().args(["--peer-listen", &voter]).start();
    let broker =
        node().args(["--node-id", "2", "--peer-listen", "127.0.0.1:0"]).set("process.roles=broker").start();
    controller.command("topic create orders --partitions 2 --replication-factor 1");
    broker.stop_cleanly();
    controller.wait_for_log("nobody can lead");
    assert!(!controller.log().contains("--unclean"), "{}", controller.log());
}

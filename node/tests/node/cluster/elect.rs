//! A partition whose only complete replica is gone, and an operator who accepts the loss.

use super::harness::{DevCluster, PATIENCE};
use crate::retry::Retry;
use serde_json::Value;

fn json(cluster: &DevCluster, line: &str) -> Value {
    let words: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    serde_json::from_str(&cluster.cli(&words)).expect("one JSON document")
}

#[track_caller]
fn until(cluster: &DevCluster, line: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    let words: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    Retry::within(PATIENCE).interval_ms(200).run(|| {
        // The command can fail while the cluster elects a controller.
        let output = cluster.try_cli(&words);
        let reason = match output.map(|out| serde_json::from_str::<Value>(&out).expect("one JSON document")) {
            Ok(document) if is_so(&document) => return Ok(document),
            Ok(document) => document.to_string(),
            Err(error) => error,
        };
        Err(format!("{line}: {reason}\n{}", cluster.said()))
    })
}

/// Leaves the cluster as it was, with a topic more.
pub(crate) fn unclean(cluster: &DevCluster) {
    let create = "topic create lost --partitions 1 --replication-factor 2 --config min.insync.replicas=1";
    cluster.cli(&create.split(' ').collect::<Vec<_>>());
    cluster.whole();
    assert_eq!(cluster.cli(&["cluster", "elect", "lost", "--unclean"]), "every partition has a leader\n");
    let described = json(cluster, "topic describe lost");
    let replicas = described["topics"][0]["partitions"][0]["replicas"].as_array().expect("a list").clone();
    let [leader, follower] =
        [0, 1].map(|at| replicas[at].as_i64().and_then(|id| i32::try_from(id).ok()).unwrap());

    cluster.node("kill", follower);
    until(cluster, "topic describe lost", |topic| {
        topic["topics"][0]["partitions"][0]["isr"] == serde_json::json!([leader])
    });
    cluster.node("kill", leader);
    cluster.node("start", follower);
    let shown = until(cluster, "cluster elect lost --unclean", |shown| {
        shown["partitions"][0]["candidates"] == serde_json::json!([follower])
    });
    assert_eq!(
        shown["partitions"][0]["complete"],
        serde_json::json!([leader]),
        "whose records would be lost"
    );
    assert_eq!((&shown["executed"], &shown["partitions"][0]["leader"]), (&false.into(), &Value::Null));
    let log_ends = serde_json::json!([
        { "node": leader, "leader_epoch": null, "end_offset": null },
        { "node": follower, "leader_epoch": null, "end_offset": 0 },
    ]);
    assert_eq!(shown["partitions"][0]["log_ends"], log_ends);
    assert_eq!(shown["partitions"][0]["would_lead"], follower);
    let elected = json(cluster, "cluster elect lost:0 --unclean --execute");
    assert_eq!(elected["partitions"][0]["leader"], follower, "{elected}");
    cluster.node("start", leader);
    cluster.whole();
    cluster.cli(&["cluster", "elect", "lost"]);
    assert_eq!(cluster.leader("lost", 0), leader, "the first replica leads again");
}

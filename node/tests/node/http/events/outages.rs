//! Streams on a node that cannot reach a partition leader or the rest of its cluster.

use super::*;
use crate::cluster::harness::DevCluster;

#[test]
fn an_isolated_node_starts_new_streams_at_the_live_position_and_resets_none() {
    let cluster = DevCluster::start(&[]);
    let http = Http::at(&cluster.http_address(1));
    let create_and_follow = || {
        cluster.cli(&["topic", "create", "t", "--partitions", "3"]);
        until("the topic", || http.get("/topics/t").status == 200);
        let mut events = http.events(&format!("{PATH}?from=0"));
        for partition in 0..3 {
            http.post(&format!("/topics/t/partitions/{partition}"), JSON, r#"{"records":[{"value":1}]}"#)
                .ok();
            assert_eq!(value(&mut events), 1);
        }
        events
    };
    let mut old = create_and_follow();
    cluster.cli(&["topic", "delete", "t"]);
    next(&mut old, "refused");
    let mut live = create_and_follow();
    // Kill both other nodes at once, so that no election follows.
    let killed = std::process::Command::new("kill")
        .arg("-KILL")
        .args(cluster.pids()[1..].iter().map(|pid| pid.trim()))
        .status();
    assert!(killed.unwrap().success());
    assert_eq!(next(&mut live, "waiting").id, next(&mut http.events(PATH), "position").id);

    let resuming = http.with_header("Last-Event-ID", old.last_id.as_ref().unwrap());
    until("the end of the lease", || resuming.events(PATH).next_event().is_none());
}

#[test]
fn a_stream_opened_without_a_leader_starts_relative_to_its_opening_time() {
    let cluster = DevCluster::start(&[]);
    cluster.cli(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"]);
    let leader = cluster.leader("t", 0);
    let http = Http::at(&cluster.http_address(leader % 3 + 1));
    until("the topic", || http.get("/topics/t").status == 200);
    http.post("/topics/t", JSON, r#"{"records":[{"value":0},{"value":1}]}"#).ok();
    cluster.node("stop", leader);
    let streams = [("latest", 2), ("-1", 1), ("-9", 0)]
        .map(|(from, first)| (http.events(&format!("{PATH}?from={from}")), first));
    cluster.node("start", leader);
    http.post("/topics/t", JSON, r#"{"records":[{"value":2},{"value":3}]}"#).ok();
    for (mut events, first) in streams {
        // The node resolves the position in the first id only now, after the new records were written.
        let id = next(&mut events, "position").id.unwrap();
        assert_eq!(value(&mut http.with_header("Last-Event-ID", &id).events(PATH)), first);
        assert_eq!(value(&mut events), first);
    }
}

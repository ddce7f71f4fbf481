//! Streams on a node that has lost the rest of its cluster.

use super::*;
use crate::cluster::harness::DevCluster;

#[test]
fn new_streams_begin_where_others_stand_and_none_is_reset() {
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
    // Both at once, so that no election follows.
    let killed = std::process::Command::new("kill")
        .arg("-KILL")
        .args(cluster.pids()[1..].iter().map(|pid| pid.trim()))
        .status();
    assert!(killed.unwrap().success());
    assert_eq!(next(&mut live, "waiting").id, next(&mut http.events(PATH), "position").id);

    let resuming = http.with_header("Last-Event-ID", old.last_id.as_ref().unwrap());
    until("the end of the lease", || resuming.events(PATH).next_event().is_none());
}

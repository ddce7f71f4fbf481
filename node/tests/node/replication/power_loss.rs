//! Durable committed offsets beside a topic that loses records in a power loss.

use super::Cluster;
use crate::broker::harness::TEST_TIMEOUT;
use crate::retry::{Retry, ensure};
use std::fs;

#[test]
fn groups_read_the_records_that_reuse_lost_offsets() {
    // The three groups have their coordinators on different nodes.
    const GROUPS: [&str; 3] = ["a", "b", "c"];
    let mut cluster =
        Cluster::start_with(3, &["offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0"]);
    cluster.run(&["topic", "create", "payments", "--config=highwater.acks.durable=true"], "");
    cluster
        .run(&["topic", "create", "rides", "--replication-factor=1", "--config=min.insync.replicas=1"], "");
    cluster.produce("rides", 0..2);
    let (leader, _) = cluster.leader("rides");
    let data_dir = cluster.dir.path().join(leader.to_string());
    let segment =
        fs::File::options().write(true).open(data_dir.join("rides-0/00000000000000000000.log")).unwrap();
    let surviving_bytes = segment.metadata().unwrap().len();
    cluster.produce("rides", 2..5);
    for group in GROUPS {
        cluster.run(&["consume", "rides", "--from=earliest", "--group", group], "");
    }

    cluster.kill(leader);
    segment.set_len(surviving_bytes).unwrap();
    // A new lock file shows the node that its page cache is gone.
    fs::remove_file(data_dir.join(".lock")).unwrap();
    cluster.restart(leader);
    cluster.produce("rides", 10..14);
    for group in GROUPS {
        let line = format!("group {group} resumes rides:0 at offset 2 instead of 5");
        Retry::within(TEST_TIMEOUT)
            .run(|| ensure((1..=3).any(|node| cluster.log_of(node).contains(&line)), || line.clone()));
        assert_eq!(cluster.run(&["consume", "rides", "--group", group], ""), "10\n11\n12\n13\n");
    }
}

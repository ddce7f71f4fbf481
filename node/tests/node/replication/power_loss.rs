//! Durable committed offsets beside a topic that loses records in a power loss.

use super::Cluster;
use crate::broker::harness::TEST_TIMEOUT;
use crate::retry::{Retry, ensure};
use std::fs;

/// These groups have their coordinators on different nodes.
const GROUPS: [&str; 3] = ["a", "b", "c"];
const SETTINGS: &[&str] = &[
    "highwater.acks.durable=false",
    "offsets.topic.num.partitions=3",
    "offsets.topic.replication.factor=1",
    "group.initial.rebalance.delay.ms=0",
];

fn read_with_groups(cluster: &Cluster) {
    for group in GROUPS {
        cluster.run(&["consume", "rides", "--from=earliest", "--group", group], "");
    }
}

/// Lets `consume` read five records, and cuts the power of their only replica, which keeps two. Returns that node.
fn lose_consumed_records(cluster: &mut Cluster, consume: impl Fn(&Cluster)) -> usize {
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
    consume(cluster);

    cluster.kill(leader);
    segment.set_len(surviving_bytes).unwrap();
    // A new lock file shows the node that its page cache is gone.
    fs::remove_file(data_dir.join(".lock")).unwrap();
    leader
}

fn assert_reads_new_records(cluster: &Cluster, group: &str) {
    let line = format!("group {group} resumes rides:0 at offset 2 instead of 5");
    Retry::within(TEST_TIMEOUT).run(|| ensure(cluster.has_any_node_logged(&line), || line.clone()));
    assert_eq!(cluster.run(&["consume", "rides", "--group", group], ""), "10\n11\n12\n13\n");
}

#[test]
fn groups_read_the_records_that_reuse_lost_offsets() {
    let mut cluster = Cluster::start_with(3, SETTINGS);
    let leader = lose_consumed_records(&mut cluster, read_with_groups);
    cluster.restart(leader);
    cluster.produce("rides", 10..14);
    for group in GROUPS {
        assert_reads_new_records(&cluster, group);
    }
}

#[test]
fn offsets_are_lowered_if_the_restart_enables_durability() {
    let mut cluster = Cluster::start_with(1, SETTINGS);
    let leader = lose_consumed_records(&mut cluster, read_with_groups);
    cluster.settings = &["highwater.acks.durable=true", "group.initial.rebalance.delay.ms=0"];
    cluster.restart(leader);
    cluster.produce("rides", 10..14);
    assert_reads_new_records(&cluster, GROUPS[0]);
}

#[test]
fn offsets_are_lowered_if_a_durable_log_is_removed_after_a_power_loss() {
    let mut cluster = Cluster::start_with(1, SETTINGS);
    cluster.run(&["topic", "create", "rides", "--config=highwater.acks.durable=true"], "");
    cluster.produce("rides", 0..2);
    cluster.nodes[0].take().expect("the node is running").stop_cleanly();
    cluster.restart(1);
    // The first write after a start bypasses the journal.
    cluster.produce("rides", 2..5);
    read_with_groups(&cluster);
    cluster.kill(1);
    fs::remove_dir_all(cluster.topic_dir(1, "rides-0")).unwrap();
    fs::remove_file(cluster.dir.path().join("1/.lock")).unwrap();

    cluster.restart(1);
    cluster.produce("rides", 10..14);
    assert_eq!(cluster.run(&["consume", "rides", "--group", GROUPS[0]], ""), "10\n11\n12\n13\n");
}

#[test]
fn a_queue_delivers_the_records_that_reuse_lost_offsets() {
    let mut cluster = Cluster::start_with(3, SETTINGS);
    let leader = lose_consumed_records(&mut cluster, |cluster| cluster.wait_until_processed("rides", 0..5));
    cluster.restart(leader);
    cluster.produce("rides", 10..14);
    cluster.wait_until_processed("rides", 10..14);
}

#[test]
fn a_restarted_leader_still_notifies_a_coordinator_that_was_offline() {
    let mut cluster = Cluster::start_with(3, SETTINGS);
    let leader = lose_consumed_records(&mut cluster, read_with_groups);
    let coordinator = leader % 3 + 1;
    cluster.kill(coordinator);
    cluster.restart(leader);
    cluster.produce("rides", 10..14);
    cluster.nodes[leader - 1].take().expect("the leader is running").stop_cleanly();
    cluster.restart(leader);
    cluster.restart(coordinator);
    let has_rewound = |group: &&str| cluster.log_of(coordinator).contains(&format!("group {group} resumes"));
    let group = Retry::within(TEST_TIMEOUT)
        .run(|| GROUPS.into_iter().find(has_rewound).ok_or_else(|| "no offset was lowered".to_owned()));
    assert_reads_new_records(&cluster, group);
}

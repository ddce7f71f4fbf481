//! Durable committed offsets beside a topic that loses records in a power loss.

use super::Cluster;
use crate::broker::harness::TEST_TIMEOUT;
use crate::retry::{Retry, ensure};
use std::fs;

/// These groups have their coordinators on different nodes.
const GROUPS: [&str; 3] = ["a", "b", "c"];
const SETTINGS: &[&str] = &[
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

fn count_durable_batches(cluster: &Cluster) -> usize {
    count_durable_batches_in(cluster, "__consumer_offsets")
}

/// Counts the durable batches in the first three partitions of `topic`, on all nodes.
fn count_durable_batches_in(cluster: &Cluster, topic: &str) -> usize {
    let segment = |node, index| cluster.dir.path().join(format!("{node}/{topic}-{index}/{:020}.log", 0));
    let segments =
        (1..=3).flat_map(|node| (0..3).filter_map(move |index| fs::read(segment(node, index)).ok()));
    let batches = segments.flat_map(|bytes| highwater_core::batch::complete_batches(bytes.into()));
    batches.filter(|(header, _)| header.attributes.is_durable()).count()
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
    assert_eq!(
        count_durable_batches(&cluster),
        GROUPS.len(),
        "the lowered offsets survive another power loss"
    );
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

#[test]
fn only_the_queues_of_durable_topics_are_durable() {
    let cluster = Cluster::start_with(
        1,
        &["share.coordinator.state.topic.num.partitions=3", "offsets.topic.num.partitions=3"],
    );
    let durable_states = || count_durable_batches_in(&cluster, "__share_group_state");
    cluster.run(&["topic", "create", "payments", "--config=highwater.acks.durable=true"], "");
    cluster.run(&["topic", "create", "rides"], "");
    for (topic, is_durable) in [("rides", false), ("payments", true)] {
        let dead_letters = format!("dlq.{topic}");
        cluster.produce(topic, 0..1);
        let setting = format!("--config=errors.deadletterqueue.topic.name={dead_letters}");
        cluster.run(&["group", "alter", topic, &setting], "");
        let work =
            ["work", topic, "--group", topic, "--from-beginning", "--reject", "--idle=1", "--", "false"];
        Retry::within(TEST_TIMEOUT).until("the dead letter is missing", || {
            // The exit status reports the rejected record.
            let _ = cluster.try_run(&work, "");
            cluster
                .try_run(&["consume", &dead_letters, "--from=earliest"], "")
                .is_ok_and(|text| !text.is_empty())
        });
        assert_eq!(durable_states() > 0, is_durable, "{topic}");
        assert_eq!(count_durable_batches(&cluster) > 0, is_durable, "the group of {topic}");
        assert_eq!(count_durable_batches_in(&cluster, &dead_letters) > 0, is_durable, "{topic}");
    }
    let before_reset = durable_states();
    let reset =
        ["group", "reset-offsets", "payments", "--topic=payments", "--to-earliest", "--share", "--execute"];
    cluster.run(&reset, "");
    assert!(durable_states() > before_reset);
}

#[test]
fn only_the_offset_commits_of_durable_topics_are_durable() {
    let cluster = Cluster::start_with(3, SETTINGS);
    cluster.run(&["topic", "create", "payments", "--config=highwater.acks.durable=true"], "");
    cluster.run(&["topic", "create", "rides"], "");
    for (topic, is_durable) in [("rides", false), ("payments", true)] {
        cluster.produce(topic, 0..2);
        cluster.run(&["consume", topic, "--from=earliest", "--group", topic], "");
        assert_eq!(count_durable_batches(&cluster) > 0, is_durable, "{topic}");
    }
    let commits = count_durable_batches(&cluster);
    cluster.run(&["group", "delete", "payments"], "");
    assert!(count_durable_batches(&cluster) > commits, "the deletion of the offsets is durable too");
}

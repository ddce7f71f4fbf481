//! Damage that occurs in the leader's active segment while the leader runs.

use super::Cluster;
use crate::broker::harness::PATIENCE;
use crate::broker::live_damage::overwrite_value;
use crate::retry::Retry;

const RECORDS: u32 = 2000;

/// Creates the topic `worn`, fills it, and damages one record on its leader. Returns the leader.
fn damage_leader(cluster: &Cluster, replication_factor: &str) -> usize {
    cluster.run(&["topic", "create", "worn", "--replication-factor", replication_factor], "");
    cluster.produce("worn", 0..RECORDS);
    let (leader, _) = cluster.leader("worn");
    overwrite_value(&cluster.topic_dir(leader, "worn-0"), b"1234");
    leader
}

#[test]
fn a_consumer_that_receives_a_damaged_batch_continues_with_another_replica() {
    let cluster = Cluster::start();
    let leader = damage_leader(&cluster, "3");
    assert_eq!(cluster.consume("worn"), Vec::from_iter(0..RECORDS));
    cluster.wait_logged(leader, "records are damaged on this disk");
    cluster.wait_in_sync("worn");
}

#[test]
fn a_new_follower_that_receives_a_damaged_batch_continues_with_another_replica() {
    let cluster = Cluster::start();
    let leader = damage_leader(&cluster, "2");
    let replicas = cluster.replicas("worn");
    let new_follower = (1..=3).find(|node| !replicas.contains(node)).expect("one node has no replica");
    cluster
        .run(&["cluster", "reassign", "worn", "--to", &format!("{leader},{new_follower}"), "--no-wait"], "");
    cluster.wait_logged(leader, "records are damaged on this disk");
    Retry::within(PATIENCE)
        .until("the reassignment does not complete", || cluster.replicas("worn").len() == 2);
    assert_eq!(cluster.consume("worn"), Vec::from_iter(0..RECORDS));
}

//! Tests of log replication in the quorum: commit rules, truncation of diverging logs, and catching up from a
//! snapshot.

use super::cluster::{QuorumCluster, key};
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::quorum::{QuorumEvent, QuorumInput, QuorumMessage, QuorumRole, VoterSet};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn cluster_with_leader(voter_count: i32, observers: i32) -> (QuorumCluster, i32) {
    let mut cluster = QuorumCluster::new(voter_count, observers, 11);
    cluster.run(SECOND * 5);
    let leader = cluster.leader().expect("a leader is elected");
    (cluster, leader)
}

fn isolate(cluster: &mut QuorumCluster, id: i32) {
    for other in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        cluster.disconnected.insert((BrokerId(id), other));
        cluster.disconnected.insert((other, BrokerId(id)));
    }
}

#[test]
fn a_record_is_committed_once_a_majority_has_it_on_disk() {
    let (mut cluster, leader) = cluster_with_leader(3, 1);
    let before = cluster.node(leader).committed;
    assert!(cluster.propose(BrokerId(leader), 1));
    cluster.finish_flush(BrokerId(leader));
    assert_eq!(cluster.node(leader).committed, before, "the leader alone is no majority");
    cluster.settle();
    let end = cluster.machine(leader).log_end();
    assert!(end > before);
    for node in cluster.nodes.values() {
        assert_eq!(node.committed, end, "voters and observers learn of the commit immediately: {}", node.key);
    }
    assert!(matches!(cluster.machine(4).role(), QuorumRole::Observer(_)));
}

#[test]
fn a_leader_counts_itself_only_up_to_its_flushed_offset() {
    let (mut cluster, leader) = cluster_with_leader(2, 0);
    let before = cluster.node(leader).committed;
    let follower = 3 - leader;
    assert!(cluster.propose(BrokerId(leader), 1));
    for _ in 0..20 {
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
        cluster.finish_flush(BrokerId(follower));
    }
    assert_eq!(cluster.node(follower).disk.flushed, cluster.machine(leader).log_end());
    assert_eq!(cluster.node(leader).committed, before, "CQ-02");
    cluster.finish_flush(BrokerId(leader));
    assert!(cluster.node(leader).committed > before);
}

/// Checks that each incarnation of a follower uses a distinct range of correlation ids for its fetches.
///
/// A fetch reply can arrive after the follower has restarted, because the leader parked the fetch or the
/// network delayed the reply. It must not match the first fetch of the new incarnation: such a stale reply once
/// truncated a log below the commit offset, which violates Raft safety (O39).
#[test]
pub(crate) fn a_fetch_reply_for_a_previous_incarnation_cannot_match_a_new_fetch() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    let follower = BrokerId(leader % 3 + 1);
    let mut first_correlations = Vec::new();
    for _ in 0..4 {
        cluster.crash(follower, false);
        cluster.network.clear();
        cluster.restart(follower);
        let correlation = loop {
            let correlation = cluster.network.iter().find_map(|packet| match &packet.message {
                QuorumMessage::Fetch(fetch) if packet.from.id == follower => Some(fetch.correlation),
                _ => None,
            });
            match correlation {
                Some(correlation) => break correlation,
                None if cluster.network.is_empty() => cluster.time_out(follower),
                None => cluster.deliver(0),
            }
        };
        first_correlations.push(correlation);
    }
    first_correlations.sort_unstable();
    assert!(
        first_correlations.windows(2).all(|pair| pair[0] + 1_000_000 < pair[1]),
        "{first_correlations:?}"
    );
}

#[test]
fn unreplicated_records_of_a_deposed_leader_are_truncated() {
    let (mut cluster, old) = cluster_with_leader(3, 0);
    isolate(&mut cluster, old);
    for value in 0..3 {
        assert!(cluster.propose(BrokerId(old), value));
    }
    cluster.run(SECOND * 10);
    let new = cluster.leader().expect("the other voters elect a leader");
    assert_ne!(new, old);
    assert!(cluster.propose(BrokerId(new), 9));
    cluster.disconnected.clear();
    cluster.run(SECOND * 5);
    assert_eq!(cluster.node(old).disk.log, cluster.node(new).disk.log);
    let is_truncation = |event: &QuorumEvent| matches!(event, QuorumEvent::Truncated { .. });
    assert!(cluster.node(old).events.iter().any(is_truncation), "the truncation is logged");
}

#[test]
pub(crate) fn records_of_an_older_epoch_commit_only_with_a_record_of_the_current_epoch() {
    // Figure 8 of the Raft paper: a record of epoch 1 reaches a majority in epoch 2, which alone does not
    // commit it.
    let (mut cluster, old) = cluster_with_leader(3, 0);
    let before = cluster.node(old).committed;
    isolate(&mut cluster, old);
    assert!(cluster.propose(BrokerId(old), 1));
    cluster.finish_flush(BrokerId(old));
    cluster.crash(BrokerId(old), false);
    let record_end = cluster.node(old).disk.end();
    for id in (1..=3).filter(|id| *id != old) {
        cluster.crash(BrokerId(id), false);
    }
    cluster.disconnected.clear();
    let witness = (1..=3).find(|id| *id != old).expect("three voters");
    cluster.restart(BrokerId(old));
    cluster.restart(BrokerId(witness));
    while cluster.leader() != Some(old) {
        cluster.time_out(BrokerId(old));
        cluster.settle_without_flushing();
    }
    // The witness appends the old record and the first record of the new epoch, but does not flush them yet.
    cluster.finish_flush(BrokerId(old));
    for _ in 0..10 {
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
        cluster.time_out(BrokerId(witness));
    }
    assert!(cluster.machine(old).epoch_before(record_end) < cluster.machine(old).epoch());
    assert_eq!(cluster.node(old).committed, Offset::ZERO.max(cluster.machine(old).log_start().end));
    cluster.settle();
    assert!(
        cluster.node(old).committed > record_end.max(before),
        "the old record commits with a record of the new epoch"
    );
}

#[test]
fn a_follower_that_is_too_far_behind_loads_a_snapshot() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    let lagging = (1..=3).find(|id| *id != leader).expect("three voters");
    cluster.crash(BrokerId(lagging), true);
    for value in 0..20 {
        assert!(cluster.propose(BrokerId(leader), value));
        cluster.settle();
    }
    cluster.take_snapshot(BrokerId(leader));
    assert!(cluster.machine(leader).log_start().end > cluster.node(lagging).disk.end());
    for value in 0..3 {
        cluster.propose(BrokerId(leader), value);
        cluster.settle();
    }
    cluster.restart(BrokerId(lagging));
    cluster.run(SECOND * 5);
    assert_eq!(cluster.node(lagging).committed, cluster.machine(leader).log_end());
    assert_eq!(cluster.node(lagging).disk.start(), cluster.machine(leader).log_start());
    assert_eq!(cluster.machine(lagging).voters(), cluster.machine(leader).voters());
    let events = &cluster.node(lagging).events;
    assert!(events.iter().any(|event| matches!(event, QuorumEvent::FetchingSnapshot(_))));
}

#[test]
pub(crate) fn a_snapshot_contains_only_committed_records() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    isolate(&mut cluster, leader);
    cluster.propose(BrokerId(leader), 1);
    cluster.finish_flush(BrokerId(leader));
    let machine = cluster.machine(leader);
    let uncommitted = highwater_core::quorum::SnapshotId { end: machine.log_end(), epoch: machine.epoch() };
    let start = machine.log_start();
    cluster.input(BrokerId(leader), highwater_core::quorum::QuorumInput::SnapshotTaken(uncommitted));
    assert_eq!(cluster.machine(leader).log_start(), start, "CQ-07");
}

#[test]
fn a_sole_voter_sends_observers_only_flushed_records() {
    let (mut cluster, leader) = cluster_with_leader(1, 1);
    assert_eq!(cluster.node(2).committed, cluster.machine(leader).log_end());
    let before = cluster.node(2).disk.end();
    cluster.propose(BrokerId(leader), 1);
    for _ in 0..20 {
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
        cluster.time_out(BrokerId(2));
    }
    assert_eq!(cluster.node(2).disk.end(), before, "unflushed records could change after a power loss");
    cluster.settle();
    assert!(cluster.node(2).disk.end() > before);
}

#[test]
fn an_observer_finds_an_idle_sole_voter_again() {
    let (mut cluster, leader) = cluster_with_leader(1, 1);
    isolate(&mut cluster, 2);
    cluster.run(SECOND * 10);
    assert_eq!(cluster.machine(2).leader(), None);
    cluster.disconnected.clear();
    cluster.run(SECOND * 2);
    assert_eq!(cluster.machine(2).leader().map(|key| key.id), Some(BrokerId(leader)));
}

#[test]
fn a_voter_searching_for_a_leader_acknowledges_only_flushed_records() {
    let (mut cluster, leader) = cluster_with_leader(2, 0);
    let follower = BrokerId(3 - leader);
    let before = cluster.node(leader).committed;
    assert!(cluster.propose(BrokerId(leader), 1));
    cluster.finish_flush(BrokerId(leader));
    while !cluster.network.is_empty() {
        cluster.deliver(0);
    }
    assert!(cluster.nodes[&follower].disk.end() > before, "the follower has appended the record");
    // Drop messages from the leader to the follower. The follower's messages still reach the leader.
    cluster.disconnected.insert((BrokerId(leader), follower));
    for _ in 0..200 {
        cluster.time_out(follower);
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
    }
    assert_eq!(cluster.node(leader).committed, before);
}

/// Checks that a node without a configured voter set learns the leader and the voters from a connected
/// follower. This is the case with `controller.quorum.bootstrap.servers`, which lists only addresses of nodes.
#[test]
fn a_node_without_a_voter_set_discovers_the_leader_through_any_connected_peer() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    assert!(cluster.propose(BrokerId(leader), 1));
    cluster.settle();
    cluster.add_node(key(9), VoterSet::default());
    cluster.run(SECOND * 5);
    assert_eq!(cluster.machine(9).leader(), None, "the node has no connected peer yet");
    let follower = leader % 3 + 1;
    cluster.input(BrokerId(9), QuorumInput::LinkUp(BrokerId(follower)));
    cluster.run(SECOND * 5);
    assert_eq!(cluster.machine(9).leader().map(|known| known.id), Some(BrokerId(leader)));
    assert_eq!(cluster.node(9).committed, cluster.node(leader).committed);
    assert_eq!(cluster.machine(9).voters().len(), 3, "the node has learned the voter set");
}

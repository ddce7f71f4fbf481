//! Tests of leader election in the quorum: pre-votes, resignation, failover and voters with wiped disks.

use super::cluster::{QuorumCluster, key, voters, voters_by_id};
use highwater_core::ids::{BrokerId, LeaderEpoch};
use highwater_core::machine::Machine;
use highwater_core::quorum::{QuorumEvent, QuorumInput, QuorumMessage, QuorumRole};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn cluster_with_leader(voter_count: i32) -> (QuorumCluster, i32) {
    let mut cluster = QuorumCluster::new(voter_count, 0, 7);
    cluster.run(SECOND * 5);
    let leader = cluster.leader().expect("a leader is elected");
    (cluster, leader)
}

#[test]
fn a_sole_voter_becomes_leader_immediately_without_persisting_a_vote() {
    let mut cluster = QuorumCluster::new(1, 0, 1);
    let before = cluster.now;
    cluster.time_out(BrokerId(1));
    assert_eq!((cluster.leader(), cluster.now), (Some(1), before));
    cluster.settle();
    assert!(cluster.machine(1).is_active());
    assert_eq!(cluster.node(1).disk.vote, None);
}

#[test]
fn voters_elect_a_leader_in_the_first_epoch() {
    let (cluster, leader) = cluster_with_leader(3);
    assert!(cluster.machine(leader).is_active());
    for id in 1..=3 {
        assert_eq!(cluster.machine(id).leader(), Some(key(leader)), "every node knows the leader");
        assert_eq!(cluster.machine(id).epoch(), LeaderEpoch(1), "the first election was enough");
    }
}

#[test]
fn a_crashed_leader_is_replaced_and_a_link_down_hint_speeds_up_the_election() {
    for has_hint in [true, false] {
        let (mut cluster, dead) = cluster_with_leader(3);
        cluster.crash(BrokerId(dead), true);
        let crashed_at = cluster.now;
        if has_hint {
            for id in (1..=3).filter(|id| *id != dead) {
                cluster.input(BrokerId(id), QuorumInput::LinkDown(BrokerId(dead)));
            }
        }
        while cluster.leader().is_none() {
            cluster.run(Duration::from_millis(10));
            assert!(cluster.now.since(crashed_at) < SECOND * 10, "no leader was elected in time");
        }
        let elapsed = cluster.now.since(crashed_at);
        let limit = Duration::from_millis(if has_hint { 300 } else { 3000 });
        assert!(elapsed < limit, "{elapsed:?} with a hint: {has_hint}");
        let next = cluster.leader().expect("a leader is elected");
        let silent = cluster.machine(next).silent_predecessor();
        assert_eq!(
            silent,
            (!has_hint).then_some(BrokerId(dead)),
            "a leader whose link went down is not reported as silent"
        );
    }
}

#[test]
fn a_resigning_leader_is_replaced_quickly() {
    let (mut cluster, leader) = cluster_with_leader(3);
    cluster.input(BrokerId(leader), QuorumInput::Resign);
    assert!(matches!(cluster.machine(leader).role(), QuorumRole::Resigned { .. }));
    cluster.settle();
    cluster.crash(BrokerId(leader), false);
    cluster.run(Duration::from_millis(400));
    let next = cluster.leader().expect("a successor is elected quickly");
    assert_ne!(next, leader);
    assert_eq!(cluster.machine(next).silent_predecessor(), None, "the old leader announced its resignation");
}

#[test]
pub(crate) fn a_restarted_leader_does_not_resume_leadership_in_its_epoch() {
    let (mut cluster, leader) = cluster_with_leader(3);
    let epoch = cluster.machine(leader).epoch();
    cluster.crash(BrokerId(leader), true);
    cluster.restart(BrokerId(leader));
    assert!(matches!(cluster.machine(leader).role(), QuorumRole::Resigned { .. }));
    cluster.run(SECOND * 5);
    let next = cluster.leader().expect("a leader is elected");
    assert!(cluster.machine(next).epoch() > epoch);
}

#[test]
fn an_isolated_voter_does_not_disrupt_the_leader_when_it_reconnects() {
    let (mut cluster, leader) = cluster_with_leader(3);
    let epoch = cluster.machine(leader).epoch();
    let isolated = (1..=3).find(|id| *id != leader).expect("three voters");
    for other in (1..=3).filter(|id| *id != isolated) {
        cluster.disconnected.insert((BrokerId(isolated), BrokerId(other)));
        cluster.disconnected.insert((BrokerId(other), BrokerId(isolated)));
    }
    cluster.run(SECOND * 20);
    assert!(matches!(
        cluster.machine(isolated).role(),
        QuorumRole::Prospective(_) | QuorumRole::Unattached(_)
    ));
    cluster.disconnected.clear();
    cluster.run(SECOND * 5);
    assert_eq!((cluster.leader(), cluster.machine(leader).epoch()), (Some(leader), epoch), "KIP-996");
    assert_eq!(cluster.machine(isolated).leader(), Some(key(leader)));
}

#[test]
fn restarted_voters_with_shorter_logs_let_the_voter_with_the_longest_log_lead() {
    for seed in 0..20 {
        let mut cluster = QuorumCluster::new(3, 0, seed);
        cluster.run(SECOND * 5);
        let longest = cluster.leader().expect("a leader is elected");
        let others = Vec::from_iter((1..=3).filter(|id| *id != longest).map(BrokerId));
        others.iter().for_each(|id| cluster.crash(*id, false));
        assert!(cluster.propose(BrokerId(longest), 1));
        cluster.settle();
        cluster.crash(BrokerId(longest), false);
        (1..=3).for_each(|id| cluster.restart(BrokerId(id)));
        cluster.run(SECOND * 5);
        assert_eq!(cluster.leader(), Some(longest), "seed {seed}");
    }
}

#[test]
fn restarted_voters_elect_a_leader_without_a_voter_that_is_down() {
    let (mut cluster, down) = cluster_with_leader(3);
    (1..=3).for_each(|id| cluster.crash(BrokerId(id), false));
    (1..=3).filter(|id| *id != down).for_each(|id| cluster.restart(BrokerId(id)));
    cluster.run(SECOND * 3);
    assert!(cluster.leader().is_some());
}

#[test]
fn a_leader_without_a_majority_resigns() {
    let (mut cluster, leader) = cluster_with_leader(3);
    for other in (1..=3).filter(|id| *id != leader) {
        cluster.disconnected.insert((BrokerId(other), BrokerId(leader)));
    }
    cluster.run(SECOND * 4);
    assert!(!cluster.machine(leader).is_active(), "the leader receives no messages from its followers");
    let is_logged =
        cluster.node(leader).events.iter().any(|event| matches!(event, QuorumEvent::Resigned { .. }));
    assert!(is_logged, "the resignation is logged");
}

#[test]
pub(crate) fn a_leader_without_fetches_loses_its_lease_well_before_it_resigns() {
    let (mut cluster, leader) = cluster_with_leader(3);
    for _ in 0..50 {
        cluster.run(Duration::from_millis(100));
        assert!(cluster.machine(leader).has_leader_lease(cluster.now), "followers fetch continuously");
    }
    for other in (1..=3).filter(|id| *id != leader) {
        assert!(!cluster.machine(other).has_leader_lease(cluster.now), "only a leader has a lease");
        cluster.disconnected.insert((BrokerId(other), BrokerId(leader)));
    }
    cluster.run(SECOND);
    assert!(cluster.machine(leader).is_active() && !cluster.machine(leader).has_leader_lease(cluster.now));
    let (single_voter, _) = cluster_with_leader(1);
    assert!(
        single_voter.machine(1).has_leader_lease(single_voter.now + SECOND * 100),
        "no other node can be elected"
    );
}

#[test]
pub(crate) fn a_candidate_requests_no_votes_before_its_own_vote_is_persisted() {
    let mut cluster = QuorumCluster::new(3, 0, 3);
    while cluster.nodes.values().all(|node| node.pending_vote.is_none()) {
        let ids: Vec<BrokerId> = cluster.nodes.keys().copied().collect();
        let deadline = |id: &BrokerId| cluster.nodes[id].machine.as_ref().and_then(Machine::next_timeout);
        let next = ids.iter().min_by_key(|id| deadline(id)).copied().expect("three nodes");
        cluster.time_out(next);
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
    }
    let candidate = cluster
        .nodes
        .values()
        .find(|node| node.pending_vote.is_some())
        .expect("one node is persisting a vote")
        .key;
    let has_requested_votes = |cluster: &QuorumCluster| {
        let is_binding_vote = |m: &QuorumMessage| matches!(m, QuorumMessage::Vote(vote) if !vote.is_pre_vote);
        cluster.network.iter().any(|packet| packet.from == candidate && is_binding_vote(&packet.message))
    };
    assert!(!has_requested_votes(&cluster), "a candidate's own vote must be on its disk first");
    cluster.finish_vote(candidate.id);
    assert!(has_requested_votes(&cluster));
}

#[test]
fn without_directory_ids_the_first_election_is_unanimous_and_the_leader_records_the_ids() {
    let mut cluster = QuorumCluster::with_voters(voters_by_id([1, 2, 3]), 3, 5);
    cluster.crash(BrokerId(3), true);
    cluster.run(SECOND * 20);
    assert_eq!(cluster.leader(), None, "node 3 might have the log of this cluster");
    cluster.restart(BrokerId(3));
    cluster.run(SECOND * 10);
    let leader = cluster.leader().expect("all voters can vote now");
    assert_eq!(cluster.machine(leader).voters(), &voters([1, 2, 3]));
}

#[test]
pub(crate) fn a_wiped_majority_cannot_bootstrap_a_second_log() {
    let mut cluster = QuorumCluster::with_voters(voters_by_id([1, 2, 3]), 3, 5);
    cluster.run(SECOND * 10);
    let leader = cluster.leader().expect("a leader is elected");
    assert!(cluster.propose(BrokerId(leader), 1));
    cluster.settle();
    cluster.wipe(BrokerId(1), 91, voters_by_id([1, 2, 3]));
    cluster.wipe(BrokerId(2), 92, voters_by_id([1, 2, 3]));
    cluster.run(SECOND * 30);
    let is_wiped_node_leader = [1, 2].iter().any(|id| cluster.leader() == Some(*id));
    assert!(!is_wiped_node_leader, "a wiped node must not become leader");
}

#[test]
fn a_wiped_voter_rejoins_as_an_observer_despite_its_bootstrap_voters() {
    let mut cluster = QuorumCluster::with_voters(voters_by_id([1, 2, 3]), 3, 5);
    cluster.run(SECOND * 10);
    let leader = cluster.leader().expect("a leader is elected");
    let wiped = (1..=3).find(|id| *id != leader).expect("three voters");
    cluster.propose(BrokerId(leader), 1);
    cluster.settle();
    cluster.wipe(BrokerId(wiped), 99, voters_by_id([1, 2, 3]));
    cluster.run(SECOND * 10);
    assert!(matches!(cluster.machine(wiped).role(), QuorumRole::Observer(_)), "CQ-09");
    assert_eq!(
        cluster.node(wiped).committed,
        cluster.machine(leader).log_end(),
        "the observer still replicates the log"
    );
}

#[test]
fn every_replica_tracks_how_stale_its_metadata_may_be() {
    let staleness = |cluster: &QuorumCluster, id: i32| cluster.machine(id).staleness(cluster.now);
    for is_survivor_leader in [true, false] {
        let (mut cluster, leader) = cluster_with_leader(3);
        assert!((1..=3).all(|id| staleness(&cluster, id) < SECOND), "all nodes are in contact");
        let survivor = if is_survivor_leader { leader } else { leader % 3 + 1 };
        for id in (1..=3).filter(|id| *id != survivor) {
            cluster.crash(BrokerId(id), false);
        }
        cluster.run(SECOND * 20);
        let survivor_staleness = staleness(&cluster, survivor);
        assert!(
            survivor_staleness > SECOND * 19 && survivor_staleness <= SECOND * 21,
            "{survivor_staleness:?}"
        );
        for id in (1..=3).filter(|id| *id != survivor) {
            cluster.restart(BrokerId(id));
        }
        cluster.run(SECOND * 5);
        assert!(
            (1..=3).all(|id| staleness(&cluster, id) < SECOND),
            "the restarted nodes are in contact again"
        );
    }
    let mut single_voter = QuorumCluster::new(1, 0, 1);
    single_voter.run(SECOND * 20);
    assert_eq!(staleness(&single_voter, 1), Duration::ZERO, "a sole voter's metadata is never stale");
}

#[test]
fn a_delayed_fetch_reply_does_not_make_metadata_count_as_fresh() {
    let (mut cluster, leader) = cluster_with_leader(3);
    let follower = leader % 3 + 1;
    // The follower's process pauses while its fetch is pending at the leader.
    cluster.now = cluster.now + SECOND;
    cluster.time_out(BrokerId(leader));
    while let Some(index) = cluster.network.iter().position(|packet| packet.to == BrokerId(follower)) {
        cluster.deliver(index);
        assert!(cluster.machine(follower).staleness(cluster.now) >= SECOND);
    }
    cluster.run(SECOND);
    assert!(cluster.machine(follower).staleness(cluster.now) < SECOND);
}

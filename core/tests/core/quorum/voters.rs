//! Tests of quorum reconfiguration, which adds or removes one voter at a time (KIP-853).

use super::cluster::{QuorumCluster, key, voters};
use highwater_core::ids::{BrokerId, Token};
use highwater_core::metadata::Endpoint;
use highwater_core::quorum::{QuorumInput, QuorumRole, Voter, VoterChangeError};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn cluster_with_leader(voter_count: i32, observers: i32) -> (QuorumCluster, i32) {
    let mut cluster = QuorumCluster::new(voter_count, observers, 13);
    cluster.run(SECOND * 5);
    let leader = cluster.leader().expect("a leader is elected");
    (cluster, leader)
}

/// Returns the result that node `node_id` reported for the voter change `token`, or `None` while the change is
/// pending.
fn change_result(
    cluster: &QuorumCluster,
    node_id: i32,
    token: Token,
) -> Option<Result<(), VoterChangeError>> {
    cluster
        .node(node_id)
        .voter_change_results
        .iter()
        .find(|(known, _)| *known == token)
        .map(|(_, result)| *result)
}

#[test]
fn one_node_grows_to_three() {
    let (mut cluster, leader) = cluster_with_leader(1, 2);
    for new in [2, 3] {
        let token = cluster.add_voter(BrokerId(leader), key(new));
        assert_eq!(change_result(&cluster, leader, token), None, "no result before the change is committed");
        cluster.run(SECOND);
        assert_eq!(change_result(&cluster, leader, token), Some(Ok(())));
        assert!(matches!(cluster.machine(new).role(), QuorumRole::Follower(_)));
    }
    assert_eq!(cluster.machine(leader).voters(), &voters([1, 2, 3]));
    assert!(
        cluster.node(leader).disk.vote.is_some(),
        "the leader persists its vote once there are other voters"
    );
    cluster.crash(BrokerId(leader), true);
    cluster.run(SECOND * 5);
    assert!(cluster.leader().is_some_and(|next| next != leader), "the new voters elect a leader");
}

#[test]
fn rejected_voter_changes_report_the_reason() {
    let (mut cluster, leader) = cluster_with_leader(3, 1);
    let cases = [
        (cluster.add_voter(BrokerId(leader), key(leader)), VoterChangeError::Duplicate),
        (cluster.add_voter(BrokerId(leader), key(77)), VoterChangeError::NotCaughtUp),
        (cluster.remove_voter(BrokerId(leader), key(4)), VoterChangeError::Unknown),
    ];
    for (token, error) in cases {
        assert_eq!(change_result(&cluster, leader, token), Some(Err(error)));
    }
    let follower = (1..=3).find(|id| *id != leader).expect("three voters");
    let token = cluster.add_voter(BrokerId(follower), key(4));
    assert_eq!(change_result(&cluster, follower, token), Some(Err(VoterChangeError::NotLeader)));
    let (mut single_voter, leader) = cluster_with_leader(1, 0);
    let token = single_voter.remove_voter(BrokerId(leader), key(1));
    assert_eq!(change_result(&single_voter, leader, token), Some(Err(VoterChangeError::LastVoter)));
}

#[test]
fn a_second_change_is_rejected_while_the_first_is_pending() {
    let (mut cluster, leader) = cluster_with_leader(3, 1);
    let first = cluster.add_voter(BrokerId(leader), key(4));
    let other = (1..=3).find(|id| *id != leader).expect("three voters");
    let second = cluster.remove_voter(BrokerId(leader), key(other));
    assert_eq!(change_result(&cluster, leader, second), Some(Err(VoterChangeError::Busy)), "CQ-05");
    cluster.run(SECOND);
    assert_eq!(change_result(&cluster, leader, first), Some(Ok(())));
}

#[test]
fn concurrent_endpoint_updates_are_all_recorded() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    let moved_voter = |id: i32| {
        let endpoint = Endpoint { listener: "PEER".to_owned(), host: format!("new-{id}"), port: 9192 };
        Voter { directory_id: key(id).directory_id, endpoints: vec![endpoint] }
    };
    for id in 1..=3 {
        cluster
            .input(BrokerId(leader), QuorumInput::UpdateVoter { id: BrokerId(id), voter: moved_voter(id) });
    }
    cluster.run(SECOND);
    for id in 1..=3 {
        for node in 1..=3 {
            assert_eq!(
                cluster.machine(node).voters().get(BrokerId(id)),
                Some(&moved_voter(id)),
                "{id} on {node}"
            );
        }
    }
}

/// Creates a cluster with a sole voter and one observer, node 2, which is disconnected from the voter. Also
/// returns the leader's id.
fn leader_with_isolated_observer() -> (QuorumCluster, i32) {
    let (mut cluster, leader) = cluster_with_leader(1, 1);
    let (leader_id, observer) = (BrokerId(leader), BrokerId(2));
    cluster.disconnected.extend([(leader_id, observer), (observer, leader_id)]);
    cluster.run(SECOND * 5);
    (cluster, leader)
}

#[test]
fn adding_a_voter_waits_until_it_has_caught_up() {
    let (mut cluster, leader) = leader_with_isolated_observer();
    let first = cluster.add_voter_within(BrokerId(leader), key(2), SECOND * 30);
    cluster.run(SECOND * 5);
    let retry = cluster.add_voter_within(BrokerId(leader), key(2), SECOND * 30);
    let other = cluster.add_voter_within(BrokerId(leader), key(7), SECOND * 30);
    assert_eq!(
        change_result(&cluster, leader, other),
        Some(Err(VoterChangeError::Busy)),
        "only one change at a time"
    );
    cluster.run(SECOND * 5);
    assert_eq!(change_result(&cluster, leader, first), None, "the new voter is disconnected");
    assert_eq!(cluster.machine(leader).voters(), &voters([1]), "a majority of two could commit nothing");
    cluster.disconnected.clear();
    cluster.run(SECOND * 5);
    for token in [first, retry] {
        assert_eq!(change_result(&cluster, leader, token), Some(Ok(())));
    }
    assert_eq!(cluster.machine(leader).voters(), &voters([1, 2]));
}

#[test]
fn adding_a_voter_fails_if_it_does_not_catch_up_in_time() {
    let (mut cluster, leader) = leader_with_isolated_observer();
    let token = cluster.add_voter_within(BrokerId(leader), key(2), SECOND * 3);
    cluster.run(SECOND * 2);
    assert_eq!(change_result(&cluster, leader, token), None);
    cluster.run(SECOND * 2);
    assert_eq!(change_result(&cluster, leader, token), Some(Err(VoterChangeError::NotCaughtUp)));
    cluster.disconnected.clear();
    cluster.run(SECOND * 5);
    assert_eq!(cluster.machine(leader).voters(), &voters([1]), "the expired request has no effect");
}

#[test]
fn a_pending_voter_addition_fails_when_the_leader_resigns() {
    let (mut cluster, leader) = leader_with_isolated_observer();
    let token = cluster.add_voter_within(BrokerId(leader), key(2), SECOND * 30);
    cluster.input(BrokerId(leader), QuorumInput::Resign);
    assert_eq!(change_result(&cluster, leader, token), Some(Err(VoterChangeError::NotLeader)));
}

#[test]
pub(crate) fn no_change_before_a_commit_of_the_leaders_own_epoch() {
    let (mut cluster, old) = cluster_with_leader(3, 0);
    cluster.crash(BrokerId(old), false);
    while cluster.leader().is_none() {
        for id in (1..=3).filter(|id| *id != old) {
            cluster.time_out(BrokerId(id));
            cluster.settle_without_flushing();
        }
    }
    let new = cluster.leader().expect("just elected");
    assert!(!cluster.machine(new).is_active());
    let token = cluster.remove_voter(BrokerId(new), key(old));
    assert_eq!(change_result(&cluster, new, token), Some(Err(VoterChangeError::Busy)), "CQ-05");
}

#[test]
fn a_leader_that_removes_itself_resigns_once_the_removal_is_committed() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    let token = cluster.remove_voter(BrokerId(leader), key(leader));
    assert!(
        matches!(cluster.machine(leader).role(), QuorumRole::Leader(_)),
        "the leader remains until the removal is committed"
    );
    cluster.run(SECOND * 5);
    assert_eq!(change_result(&cluster, leader, token), Some(Ok(())));
    let next = cluster.leader().expect("another voter is elected");
    assert_ne!(next, leader);
    assert_eq!(cluster.machine(next).voters().len(), 2);
    assert!(matches!(cluster.machine(leader).role(), QuorumRole::Observer(_)));
}

#[test]
fn a_replaced_disk_is_added_as_another_voter() {
    let (mut cluster, leader) = cluster_with_leader(3, 0);
    let replaced = (1..=3).find(|id| *id != leader).expect("three voters");
    cluster.wipe(BrokerId(replaced), 99, voters([1, 2, 3]));
    cluster.run(SECOND * 3);
    let new = cluster.node(replaced).key;
    let early = cluster.add_voter(BrokerId(leader), new);
    assert_eq!(
        change_result(&cluster, leader, early),
        Some(Err(VoterChangeError::Duplicate)),
        "the old voter must be removed first"
    );
    let removed = cluster.remove_voter(BrokerId(leader), key(replaced));
    cluster.run(SECOND * 3);
    assert_eq!(change_result(&cluster, leader, removed), Some(Ok(())));
    let added = cluster.add_voter(BrokerId(leader), new);
    cluster.run(SECOND * 3);
    assert_eq!(change_result(&cluster, leader, added), Some(Ok(())));
    assert!(matches!(cluster.machine(replaced).role(), QuorumRole::Follower(_)));
}

#[test]
fn a_leader_with_an_unreplicated_self_removal_still_takes_part_in_elections() {
    let (mut cluster, leader) = cluster_with_leader(2, 0);
    let other = 3 - leader;
    cluster.remove_voter(BrokerId(leader), key(leader));
    cluster.finish_flush(BrokerId(leader));
    cluster.crash(BrokerId(leader), false);
    cluster.network.clear();
    cluster.restart(BrokerId(leader));
    cluster.run(SECOND * 20);
    assert_eq!(
        cluster.leader(),
        Some(other),
        "the other voter has replicated the removal and is the sole voter"
    );
    assert!(cluster.machine(other).is_active());
    assert!(matches!(cluster.machine(leader).role(), QuorumRole::Observer(_)));
}

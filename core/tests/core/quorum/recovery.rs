//! Tests of a quorum that an operator has recovered from a single surviving replica, and of voters of the lost
//! quorum that restart afterwards.

use super::cluster::{QuorumCluster, QuorumDisk, StoredSnapshot, key, voters};
use highwater_core::ids::{BrokerId, DirectoryId, LeaderEpoch};
use highwater_core::quorum::{
    BeginEpoch, Containment, Lineage, OtherQuorumKind, QuorumInput, QuorumMessage, QuorumRole, SnapshotId,
    recovery_epoch,
};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn survivor_epoch(id: i32) -> LeaderEpoch {
    recovery_epoch(LeaderEpoch(9), BrokerId(id)).expect("the epoch does not overflow")
}

/// Creates a cluster in which all three voters crashed, and node 1 was then recovered as the sole voter of a
/// new quorum. Nodes 2 and 3 remain down.
fn recovered_cluster() -> QuorumCluster {
    let mut cluster = QuorumCluster::new(3, 0, 13);
    cluster.run(SECOND * 5);
    for id in 1..=3 {
        cluster.crash(BrokerId(id), false);
    }
    cluster.network.clear();
    let disk = &mut cluster.nodes.get_mut(&BrokerId(1)).expect("three nodes").disk;
    let id = SnapshotId { end: disk.end().plus(1000), epoch: survivor_epoch(1) };
    let snapshot = Some(StoredSnapshot {
        id,
        prefix_hash: 7,
        voters: voters([1]),
        lineage: Lineage::unknown_before(id),
    });
    *disk = QuorumDisk { log: Vec::new(), flushed: id.end, vote: None, snapshot };
    cluster.restart(BrokerId(1));
    cluster.run(SECOND);
    assert!(cluster.machine(1).is_active());
    cluster
}

#[test]
fn restarted_old_voters_follow_the_recovered_quorum() {
    let mut cluster = recovered_cluster();
    for id in [2, 3] {
        cluster.restart(BrokerId(id));
    }
    cluster.run(SECOND * 10);
    for id in [2, 3] {
        assert!(matches!(cluster.machine(id).role(), QuorumRole::Observer(_)));
        assert_eq!(cluster.machine(id).log_end(), cluster.machine(1).log_end());
        assert!(!cluster.machine(id).is_superseded());
    }
}

#[test]
pub(crate) fn old_voters_that_know_of_a_recovery_elect_no_leader() {
    let mut cluster = recovered_cluster();
    for id in [2, 3] {
        cluster.restart(BrokerId(id));
        cluster.input(BrokerId(1), QuorumInput::LinkUp(BrokerId(id)));
    }
    // The old voters learn the recovery epoch, but the survivor crashes before they replicate any of its log.
    cluster.crash(BrokerId(1), false);
    cluster.run(SECOND * 20);
    assert_eq!(cluster.leader(), None);
    for id in [2, 3] {
        cluster.crash(BrokerId(id), true);
        cluster.restart(BrokerId(id));
    }
    cluster.run(SECOND * 20);
    assert_eq!(cluster.leader(), None, "a restart does not restore their right to vote");
}

/// Returns the message with which a recovered quorum announces itself.
fn recovery_announcement() -> QuorumInput {
    let begin = BeginEpoch { epoch: survivor_epoch(9), voter_directory_id: DirectoryId::UNKNOWN };
    QuorumInput::Received {
        from: key(9),
        message: QuorumMessage::BeginEpoch(begin),
        payload: Default::default(),
    }
}

#[test]
fn a_quorum_that_is_holding_an_election_refuses_a_recovery() {
    let mut cluster = QuorumCluster::new(3, 1, 13);
    cluster.run(SECOND * 5);
    let leader = cluster.leader().expect("a leader is elected");
    cluster.crash(BrokerId(leader), false);
    let others = Vec::from_iter((1..=4).filter(|id| *id != leader));
    others.iter().for_each(|id| cluster.input(BrokerId(*id), recovery_announcement()));
    cluster.run(SECOND * 20);
    assert!(cluster.leader().is_some());
    for id in others {
        assert!(!cluster.machine(id).is_superseded());
        assert_eq!(cluster.machine(id).other_quorum().map(|other| other.peer), Some(BrokerId(9)));
    }
}

#[test]
fn a_replica_joins_a_deferred_recovery_once_its_quorum_stays_lost() {
    let mut cluster = QuorumCluster::new(3, 1, 13);
    cluster.run(SECOND * 5);
    (1..=3).for_each(|id| cluster.crash(BrokerId(id), false));
    cluster.input(BrokerId(4), recovery_announcement());
    assert!(!cluster.machine(4).is_superseded());
    cluster.run(SECOND * 5);
    assert!(cluster.machine(4).is_superseded());
}

#[test]
fn a_replica_that_lost_its_stored_vote_follows_the_leader_of_its_last_epoch() {
    let mut cluster = QuorumCluster::new(3, 1, 13);
    cluster.run(SECOND * 5);
    let leader = cluster.leader().expect("a leader is elected");
    cluster.crash(BrokerId(4), false);
    cluster.nodes.get_mut(&BrokerId(4)).expect("four nodes").disk.vote = None;
    assert!(cluster.propose(BrokerId(leader), 7));
    cluster.restart(BrokerId(4));
    cluster.run(SECOND * 5);
    assert_eq!(cluster.machine(4).log_end(), cluster.machine(leader).log_end());
}

#[test]
pub(crate) fn a_second_recovery_of_the_same_quorum_does_not_supersede_the_first() {
    let mut cluster = recovered_cluster();
    cluster.run(SECOND * 30);
    let announce = |epoch| {
        let message =
            QuorumMessage::BeginEpoch(BeginEpoch { epoch, voter_directory_id: key(1).directory_id });
        QuorumInput::Received { from: key(2), message, payload: Default::default() }
    };
    cluster.input(BrokerId(1), announce(survivor_epoch(2)));
    assert!(cluster.machine(1).is_active());
    assert_eq!(cluster.machine(1).other_quorum().map(|other| other.kind), Some(OtherQuorumKind::Rival));
    let descendant =
        recovery_epoch(cluster.machine(1).epoch(), BrokerId(2)).expect("the epoch does not overflow");
    cluster.crash(BrokerId(1), false);
    cluster.restart(BrokerId(1));
    cluster.input(BrokerId(1), announce(descendant));
    assert!(cluster.machine(1).is_superseded(), "a later recovery supersedes a quorum that does not run");
}

#[test]
fn a_replica_that_missed_many_terms_and_snapshots_needs_no_recovery() {
    let mut cluster = QuorumCluster::new(1, 1, 13);
    cluster.run(SECOND);
    cluster.take_snapshot(BrokerId(2));
    let committed = cluster.machine(2).committed_point();
    assert!(committed.end.0 > 0);
    cluster.crash(BrokerId(2), false);
    for _ in 0..200 {
        cluster.crash(BrokerId(1), false);
        cluster.restart(BrokerId(1));
        cluster.run(SECOND);
        cluster.take_snapshot(BrokerId(1));
    }
    cluster.restart(BrokerId(2));
    cluster.run(SECOND * 5);
    let replica = cluster.machine(2);
    assert_eq!(replica.verified_leader(), Some(key(1)));
    assert_eq!(replica.committed_point(), cluster.machine(1).committed_point());
    assert_eq!(replica.lineage_at(replica.log_end()).find(committed), Containment::Contained);
}

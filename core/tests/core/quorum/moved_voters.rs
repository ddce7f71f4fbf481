//! Tests of a replica whose voters run at addresses that it does not expect.

use super::cluster::QuorumCluster;
use highwater_core::ids::BrokerId;
use highwater_core::quorum::{AddressListing, OtherQuorumKind};
use std::time::Duration;

const OBSERVER: i32 = 4;

/// Restarts an observer that has missed an election, and that finds the voters `moved` at unlisted addresses.
fn restart_observer(moved: &[i32]) -> QuorumCluster {
    let mut cluster = QuorumCluster::new(3, 1, 13);
    cluster.run(Duration::from_secs(5));
    (1..=OBSERVER).for_each(|id| cluster.crash(BrokerId(id), false));
    (1..=3).for_each(|id| cluster.restart(BrokerId(id)));
    cluster.run(Duration::from_secs(10));
    cluster.network.clear();
    cluster.restart(BrokerId(OBSERVER));
    let observer = cluster.nodes.get_mut(&BrokerId(OBSERVER)).and_then(|node| node.machine.as_mut());
    let observer = observer.expect("the observer runs");
    moved.iter().for_each(|id| observer.set_address_listing(BrokerId(*id), AddressListing::Unlisted));
    cluster.run(Duration::from_secs(30));
    cluster
}

#[test]
fn a_replica_follows_no_leader_if_all_voters_have_moved() {
    let cluster = restart_observer(&[1, 2, 3]);
    let leader = cluster.leader().expect("the voters have a leader");
    let observer = cluster.machine(OBSERVER);
    assert!(observer.log_end() < cluster.machine(leader).log_end());
    assert_eq!(observer.other_quorum().map(|other| other.kind), Some(OtherQuorumKind::Moved));
}

#[test]
fn one_voter_at_a_listed_address_is_a_witness_for_the_leader() {
    for moved in [[1, 2], [1, 3], [2, 3]] {
        let cluster = restart_observer(&moved);
        let leader = cluster.leader().expect("the voters have a leader");
        let observer = cluster.machine(OBSERVER);
        assert_eq!(observer.log_end(), cluster.machine(leader).log_end(), "{moved:?} have moved");
        assert!(observer.other_quorum().is_none(), "{moved:?} have moved");
    }
}

//! Tests of a voter whose data directory is removed while it runs.

use super::cluster::QuorumCluster;
use highwater_core::health::QuorumHealth;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use std::time::Duration;

#[test]
fn a_vote_counts_as_missing_while_the_voters_disk_is_lost() {
    for voter in (1..=3).map(BrokerId) {
        let mut cluster = QuorumCluster::new(3, 0, 13);
        cluster.run(Duration::from_secs(5));
        for is_lost in [true, false] {
            let machine = cluster.nodes.get_mut(&voter).and_then(|node| node.machine.as_mut());
            machine.expect("the voter runs").set_disk_lost(is_lost);
            cluster.run(Duration::from_secs(5));
            let leader = cluster.machine(cluster.leader().expect("the voters have a leader"));
            // No fetch is older than the start of the test, so only the lost disk can make a vote missing.
            let health = QuorumHealth::from_status(&leader.describe(Instant::ZERO), Instant::ZERO);
            assert_eq!(health.missing_voters, Vec::from_iter(is_lost.then_some(voter)));
        }
    }
}

//! Property tests that apply random interleavings of message deliveries, losses, duplicates, timeouts, crashes
//! and lost flushes to a quorum. Raft's safety invariants (O39) must hold after each step, and once the faults
//! stop the quorum must elect a leader and commit.

use super::actions::{QuorumAction, action_strategy, apply_action};
use super::cluster::QuorumCluster;
use highwater_core::ids::BrokerId;
use proptest::collection::vec;
use proptest::prelude::*;
use std::time::Duration;

fn run(mut cluster: QuorumCluster, actions: &[QuorumAction]) {
    for (value, action) in actions.iter().enumerate() {
        apply_action(&mut cluster, *action, value as u64);
    }
    // Stop all faults, and check that the quorum recovers.
    cluster.disconnected.clear();
    for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        cluster.restart(id);
    }
    cluster.run(Duration::from_secs(30));
    let leader = cluster.leader().expect("a leader is elected");
    assert!(cluster.propose(BrokerId(leader), u64::MAX), "the leader is active");
    cluster.run(Duration::from_secs(5));
    let end = cluster.machine(leader).log_end();
    for node in cluster.nodes.values() {
        assert_eq!(node.committed, end, "node {} has committed the entire log", node.key);
    }
}

fn config_with_cases(default: u32) -> ProptestConfig {
    // To run more cases, set for example PROPTEST_CASES=20000.
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|n| n.parse().ok()).unwrap_or(default);
    ProptestConfig { cases, max_shrink_iters: 20_000, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config_with_cases(48))]

    #[test]
    fn three_voters(seed: u64, actions in vec(action_strategy(false), 0..600)) {
        run(QuorumCluster::new(3, 0, seed), &actions);
    }

    #[test]
    fn five_voters(seed: u64, actions in vec(action_strategy(false), 0..800)) {
        run(QuorumCluster::new(5, 0, seed), &actions);
    }

    #[test]
    fn voters_are_added_and_removed(seed: u64, actions in vec(action_strategy(true), 0..700)) {
        run(QuorumCluster::new(2, 3, seed), &actions);
    }
}

//! Random actions on a test quorum for property tests: message delivery, loss and duplication, timeouts,
//! crashes, disk completions and voter changes.

use super::cluster::{QuorumCluster, key};
use highwater_core::ids::BrokerId;
use proptest::prelude::*;
use std::time::Duration;

/// One step or fault that a property test applies to the metadata quorum. Each `u8` selects a node or an
/// in-flight message, modulo their count, except in `DeliverMany`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QuorumAction {
    Deliver(u8),
    /// Delivers the oldest in-flight message repeatedly. The number of deliveries is at most the value modulo 8.
    DeliverMany(u8),
    Duplicate(u8),
    Drop(u8),
    TimeOut(u8),
    FinishFlush(u8),
    FinishVote(u8),
    /// Crashes the node that the `u8` selects. The flag is true for a power loss, which discards unflushed
    /// records.
    Crash(u8, bool),
    Restart(u8),
    /// Proposes a record at the leader. If there is no leader or the value is a multiple of 4, the proposal
    /// goes to the node that the value selects.
    Propose(u8),
    Snapshot(u8),
    LinkDown(u8, u8),
    LinkUp(u8, u8),
    /// Drops all messages from the first selected node to the second, until the next `Heal` action restores all
    /// links.
    Disconnect(u8, u8),
    Heal,
    /// Requests that the node selected by the second field becomes a voter. The request goes to the leader. If
    /// there is no leader, it goes to the node selected by the first field.
    AddVoter(u8, u8),
    /// Requests the removal of the voter selected by the second field. The request goes to the leader. If there
    /// is no leader, it goes to the node selected by the first field.
    RemoveVoter(u8, u8),
}

pub(crate) fn action_strategy(with_voter_changes: bool) -> impl Strategy<Value = QuorumAction> {
    let n = any::<u8>;
    prop_oneof![
        30 => n().prop_map(QuorumAction::Deliver),
        20 => n().prop_map(QuorumAction::DeliverMany),
        3 => n().prop_map(QuorumAction::Duplicate),
        4 => n().prop_map(QuorumAction::Drop),
        10 => n().prop_map(QuorumAction::TimeOut),
        14 => n().prop_map(QuorumAction::FinishFlush),
        10 => n().prop_map(QuorumAction::FinishVote),
        2 => (n(), any::<bool>()).prop_map(|(id, is_power_loss)| QuorumAction::Crash(id, is_power_loss)),
        4 => n().prop_map(QuorumAction::Restart),
        8 => n().prop_map(QuorumAction::Propose),
        2 => n().prop_map(QuorumAction::Snapshot),
        1 => (n(), n()).prop_map(|(a, b)| QuorumAction::LinkDown(a, b)),
        1 => (n(), n()).prop_map(|(a, b)| QuorumAction::LinkUp(a, b)),
        1 => (n(), n()).prop_map(|(a, b)| QuorumAction::Disconnect(a, b)),
        1 => Just(QuorumAction::Heal),
        2 => (n(), n()).prop_map(move |(a, b)| if with_voter_changes { QuorumAction::AddVoter(a, b) } else { QuorumAction::Propose(a) }),
        2 => (n(), n()).prop_map(move |(a, b)| if with_voter_changes { QuorumAction::RemoveVoter(a, b) } else { QuorumAction::Propose(a) }),
    ]
}

fn select_node(cluster: &QuorumCluster, n: u8) -> BrokerId {
    let count = i32::try_from(cluster.nodes.len()).expect("few nodes");
    BrokerId(i32::from(n) % count + 1)
}

/// Applies `action` to the cluster. `value` is the record value if the action is a proposal.
pub(crate) fn apply_action(cluster: &mut QuorumCluster, action: QuorumAction, value: u64) {
    let target = |cluster: &QuorumCluster, n: u8| match cluster.network.len() {
        0 => None,
        len => Some(usize::from(n) % len),
    };
    match action {
        QuorumAction::Deliver(n) => {
            if let Some(target) = target(cluster, n) {
                cluster.deliver(target);
            }
        }
        QuorumAction::DeliverMany(n) => {
            for _ in 0..n % 8 {
                if !cluster.network.is_empty() {
                    cluster.deliver(0);
                }
            }
        }
        QuorumAction::Duplicate(n) => {
            if let Some(target) = target(cluster, n) {
                cluster.duplicate(target);
            }
        }
        QuorumAction::Drop(n) => {
            if let Some(target) = target(cluster, n) {
                cluster.network.remove(target);
            }
        }
        QuorumAction::TimeOut(n) => cluster.time_out(select_node(cluster, n)),
        QuorumAction::FinishFlush(n) => cluster.finish_flush(select_node(cluster, n)),
        QuorumAction::FinishVote(n) => cluster.finish_vote(select_node(cluster, n)),
        QuorumAction::Crash(n, is_power_loss) => cluster.crash(select_node(cluster, n), is_power_loss),
        QuorumAction::Restart(n) => cluster.restart(select_node(cluster, n)),
        QuorumAction::Propose(n) => {
            let target = cluster.leader().filter(|_| n % 4 != 0).map_or(select_node(cluster, n), BrokerId);
            cluster.propose(target, value);
        }
        QuorumAction::Snapshot(n) => cluster.take_snapshot(select_node(cluster, n)),
        QuorumAction::LinkDown(a, b) => {
            let peer = select_node(cluster, b);
            cluster.input(select_node(cluster, a), highwater_core::quorum::QuorumInput::LinkDown(peer));
        }
        QuorumAction::LinkUp(a, b) => {
            let peer = select_node(cluster, b);
            cluster.input(select_node(cluster, a), highwater_core::quorum::QuorumInput::LinkUp(peer));
        }
        QuorumAction::Disconnect(a, b) => {
            let link = (select_node(cluster, a), select_node(cluster, b));
            cluster.disconnected.insert(link);
        }
        QuorumAction::Heal => cluster.disconnected.clear(),
        QuorumAction::AddVoter(a, b) => {
            let target = cluster.leader().map_or(select_node(cluster, a), BrokerId);
            let new = select_node(cluster, b);
            cluster.add_voter_within(target, key(new.0), Duration::from_secs(1));
        }
        QuorumAction::RemoveVoter(a, b) => {
            let target = cluster.leader().map_or(select_node(cluster, a), BrokerId);
            let removed = select_node(cluster, b);
            cluster.remove_voter(target, key(removed.0));
        }
    }
}

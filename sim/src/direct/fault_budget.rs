//! The fault budget: limits the injected faults to those that acknowledged records must survive. A fault that
//! would exceed the budget is skipped.

use super::clients::member::OFFSETS_TOPIC;
use super::node::cell::SimPartitionCell;
use super::node::sharing::SHARE_STATE_TOPIC;
use super::node::step_context::{broker_of, node_of};
use super::node::{Node, NodeRunState};
use super::queue::{SECOND, SimTime};
use super::run::MAIN_TOPIC;
use super::world::SimWorld;
use crate::shared::transactions::PAYMENTS;
use highwater_core::coordinator::internal_topics::{SCHEMAS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::PartitionState;

/// The most recent times at which a node may have lost data, by cause. `None` means never.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DataLossTimes {
    /// When the node's process last ended without a clean shutdown.
    pub(crate) crashed_at: Option<SimTime>,
    /// When one of the node's logs was last corrupted or damaged, or its disk was replaced with an empty one.
    pub(crate) corrupted_at: Option<SimTime>,
    /// When the node last may have lost records from its disk: through a power loss, a corrupted or damaged
    /// log, or a replaced disk.
    pub(crate) lost_power_at: Option<SimTime>,
}

impl SimWorld {
    /// Whether the simulation may crash `node` now without endangering acknowledged records, which must survive
    /// every injected fault (KIP-966). `loses_power` means that the crash also discards unflushed data.
    ///
    /// The crash is allowed in any of these cases:
    ///
    /// - `acks=all` waits for a flush, and no node has a damaged log or is recovering from corruption.
    /// - No data is at risk: this crash is no power loss, no node has a damaged log or is recovering from a
    ///   loss of data, and no other node has an injected failure pending.
    /// - Fewer than `min.insync.replicas` nodes, counting `node`, may lack records or be unable to serve them.
    ///
    /// A killed process loses no data, but its broker cannot prove that. So when any node has lost power, a
    /// kill counts as much as another power loss.
    pub(super) fn can_crash(&self, node: usize, loses_power: bool) -> bool {
        let is_corrupt =
            |node: &Node| node.has_damage() || self.is_recovering(node.index, node.losses.corrupted_at);
        if self.nodes[node].is_durable() && !self.nodes.iter().any(is_corrupt) {
            return true;
        }
        let others = || (0..self.nodes.len()).filter(|other| *other != node);
        let incomplete = others().filter(|other| self.is_incomplete(*other)).count();
        let is_lossy = |other: usize| {
            let node = &self.nodes[other];
            node.has_damage() || self.is_recovering(other, node.losses.lost_power_at)
        };
        let has_lossy = loses_power
            || others().any(|other| self.has_pending_failure(other) || is_lossy(other))
            || is_lossy(node);
        !has_lossy || incomplete + 1 < self.plan.min_isr
    }

    /// Kills `node` and corrupts one of its logs, which the node detects at its next start. `log` selects among
    /// the eligible logs, modulo their number. Does nothing if the node is not up, or if the loss of that
    /// replica could destroy the last copy of an acknowledged record.
    ///
    /// Only the workload's and the internal topics are chosen. A topic that the operator creates at random may
    /// have no other replica. And for a new topic this node may be the only in-sync replica, so that the
    /// partition would correctly wait for an operator's intervention.
    pub(super) fn corrupt_log(&mut self, node: usize, log: usize) {
        let topics =
            [MAIN_TOPIC, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, PAYMENTS, SCHEMAS_TOPIC];
        let Some(id) = self.choose_losable_log(node, log, &topics) else { return };
        self.env.trace.record_key_event(
            self.env.now,
            format_args!("node {}", node + 1),
            format_args!("{id:?} is corrupt"),
        );
        self.kill_node(node, false);
        self.nodes[node].corrupt_log(&self.env, id);
    }

    /// Silently damages a batch of the workload's main topic on the disk of `node`, unless the loss of that
    /// replica would endanger acknowledged records. The replica is lost once the batch is read. `log` selects
    /// both the log and the batch.
    pub(super) fn damage_log(&mut self, node: usize, log: usize) {
        if let Some(id) = self.choose_losable_log(node, log, &[MAIN_TOPIC]) {
            self.nodes[node].damage_log(&mut self.env, id, log);
        }
    }

    /// Chooses a log of `node`, from one of `topics`, whose loss does not endanger acknowledged records: its
    /// partition has another broker in the ISR or ELR. `log` selects among the candidates, modulo their number.
    ///
    /// Returns `None` if there is no candidate or `node` is not up. Also returns `None` if at least
    /// `min.insync.replicas` nodes, counting `node`, might then lack records or be unable to serve them.
    fn choose_losable_log(&self, node: usize, log: usize, topics: &[&str]) -> Option<TopicPartition> {
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        let incomplete = others.filter(|other| self.is_incomplete(*other)).count();
        if self.nodes[node].run_state != NodeRunState::Up || incomplete + 1 >= self.plan.min_isr {
            return None;
        }
        let image = &self.env.oracle_state.image;
        let is_eligible = |id: &TopicPartition| {
            image.topic_by_id(id.topic_id).is_some_and(|topic| topics.contains(&&*topic.name))
        };
        let has_other_copy = |id: &TopicPartition| {
            let state = self
                .env
                .oracle_state
                .partition(*id)
                .and_then(|partition_model| partition_model.state.as_ref());
            state.is_some_and(|state| {
                state.isr.iter().chain(&state.elr).any(|broker| node_of(*broker) != node)
            })
        };
        let eligible = self.nodes[node].cells().map(SimPartitionCell::id).filter(is_eligible);
        let logs: Vec<_> = eligible.filter(has_other_copy).collect();
        logs.get(log % logs.len().max(1)).copied()
    }

    /// Kills `node` and replaces its disk with an empty one. Does nothing if the run has already lost a disk,
    /// or if any other node is down or paused and so cannot vote in the metadata quorum. Also does nothing if
    /// at least `min.insync.replicas` nodes, counting `node`, might then lack records.
    pub(super) fn lose_disk(&mut self, node: usize) {
        let others = || (0..self.nodes.len()).filter(|other| *other != node);
        let incomplete = others().filter(|other| self.is_incomplete(*other)).count();
        let are_up = others().all(|other| self.nodes[other].run_state == NodeRunState::Up);
        let has_no_lost_disk = self.nodes.iter().all(Node::has_initial_disk);
        if has_no_lost_disk && are_up && incomplete + 1 < self.plan.min_isr {
            self.kill_node(node, false);
            self.nodes[node].lose_disk(&self.env);
        }
    }

    /// Whether a crash or log failure of `node` is armed but has not happened yet, so that it may coincide with
    /// the failure of another node.
    fn has_pending_failure(&self, node: usize) -> bool {
        let disk = &self.env.disks[node];
        disk.fail_next_flush || disk.fail_next_log_write || disk.operations_until_crash.is_some()
    }

    /// Whether `node` may lack records that it once had, or cannot serve them.
    fn is_incomplete(&self, node: usize) -> bool {
        let sim_node = &self.nodes[node];
        self.has_pending_failure(node)
            || sim_node.has_offline_replica()
            || sim_node.has_damage()
            || self.is_recovering(node, sim_node.losses.crashed_at)
    }

    /// Whether `node` may still lack records after a data loss at `lost_at`: it is not up or not registered,
    /// the loss is less than a second old, or one of its replicas is outside the ISR. Returns `false` if
    /// `lost_at` is `None`.
    pub(super) fn is_recovering(&self, node: usize, lost_at: Option<SimTime>) -> bool {
        let broker = broker_of(node);
        let image = &self.env.oracle_state.image;
        lost_at.is_some_and(|at| {
            let is_outside_isr =
                |state: &PartitionState| state.replicas.contains(&broker) && !state.isr.contains(&broker);
            let mut states = image.topics().flat_map(|topic| topic.partitions.values());
            self.nodes[node].run_state != NodeRunState::Up
                || !self.nodes[node].is_registered(image)
                || self.env.now < at + SECOND
                || states.any(is_outside_isr)
        })
    }
}

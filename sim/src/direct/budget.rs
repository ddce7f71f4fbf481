//! The budget of faults: of all that is injected, acknowledged records must survive every bit.

use super::clients::member::OFFSETS_TOPIC;
use super::node::cell::Cell;
use super::node::here::{broker_of, node_of};
use super::node::sharing::SHARE_STATE_TOPIC;
use super::node::{Node, Standing};
use super::queue::{SECOND, Time};
use super::run::TOPIC;
use super::world::World;
use crate::shared::transactions::PAYMENTS;
use highwater_core::coordinator::internal_topics::{SCHEMAS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::PartitionState;

/// When a node last may have lost something.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Losses {
    /// Its process ended in any other way than in good order.
    pub(crate) ended_at: Option<Time>,
    /// One of its logs was found corrupt.
    pub(crate) corrupted_at: Option<Time>,
    /// It lost what was not flushed.
    pub(crate) lost_power_at: Option<Time>,
}

impl World {
    /// The budget of unclean ends: acknowledged records must survive what is injected (KIP-966). A killed process has
    /// lost nothing, but its broker cannot prove that, so next to a power cut it counts as much as another one.
    pub(super) fn may_end(&self, node: usize, loses_power: bool) -> bool {
        let is_corrupt =
            |node: &Node| node.has_damage() || self.is_weak(node.index, node.losses.corrupted_at);
        if self.nodes[node].is_durable() && !self.nodes.iter().any(is_corrupt) {
            return true;
        }
        let others = || (0..self.nodes.len()).filter(|other| *other != node);
        let weak = others().filter(|other| self.is_incomplete(*other)).count();
        let is_lossy = |other: usize| {
            let node = &self.nodes[other];
            node.has_damage() || self.is_weak(other, node.losses.lost_power_at)
        };
        let has_lossy =
            loses_power || others().any(|other| self.is_doomed(other) || is_lossy(other)) || is_lossy(node);
        !has_lossy || weak + 1 < self.plan.min_isr
    }

    /// One log of a node turns out to be corrupt at its next start: that is the loss of a copy, and one copy of an
    /// acknowledged record is to be left. Of topics that an operator makes for fun there may be no other; and of one that
    /// was just made this node may be the first in sync: then its partition rightly waits for an operator's word.
    pub(super) fn corrupt_log(&mut self, node: usize, log: usize) {
        let topics = [TOPIC, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, PAYMENTS, SCHEMAS_TOPIC];
        let Some(id) = self.log_to_lose(node, log, &topics) else { return };
        self.env.trace.tell(
            self.env.now,
            format_args!("node {}", node + 1),
            format_args!("{id:?} is corrupt"),
        );
        self.end_node(node, false);
        self.nodes[node].corrupt_log(&self.env, id);
    }

    /// A batch that clients wrote is damaged on a node's disk, and nobody knows yet: that copy is lost once somebody reads it.
    pub(super) fn damage_log(&mut self, node: usize, log: usize) {
        if let Some(id) = self.log_to_lose(node, log, &[TOPIC]) {
            self.nodes[node].damage_log(&mut self.env, id, log);
        }
    }

    /// Which of a node's logs may be lost now, if one may.
    fn log_to_lose(&self, node: usize, log: usize, topics: &[&str]) -> Option<TopicPartition> {
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        let weak = others.filter(|other| self.is_incomplete(*other)).count();
        if self.nodes[node].standing != Standing::Up || weak + 1 >= self.plan.min_isr {
            return None;
        }
        let image = &self.env.truth.image;
        let is_kept = |id: &TopicPartition| {
            image.topic_by_id(id.topic_id).is_some_and(|topic| topics.contains(&&*topic.name))
        };
        let has_another = |id: &TopicPartition| {
            let state = self.env.truth.partition(*id).and_then(|known| known.state.as_ref());
            state.is_some_and(|state| {
                state.isr.iter().chain(&state.elr).any(|broker| node_of(*broker) != node)
            })
        };
        let kept = self.nodes[node].cells().map(Cell::id).filter(is_kept);
        let logs: Vec<_> = kept.filter(has_another).collect();
        logs.get(log % logs.len().max(1)).copied()
    }

    /// A disk is lost with everything on it: one in a run, while all other copies are complete and nobody else's vote is
    /// missing.
    pub(super) fn lose_disk(&mut self, node: usize) {
        let others = || (0..self.nodes.len()).filter(|other| *other != node);
        let weak = others().filter(|other| self.is_incomplete(*other)).count();
        let are_up = others().all(|other| self.nodes[other].standing == Standing::Up);
        let is_first = self.nodes.iter().all(Node::has_first_disk);
        if is_first && are_up && weak + 1 < self.plan.min_isr {
            self.end_node(node, false);
            self.nodes[node].lose_disk(&self.env);
        }
    }

    /// Whether a node's end is arranged and has not come yet: it may fall together with another one's.
    fn is_doomed(&self, node: usize) -> bool {
        let disk = &self.env.disks[node];
        disk.flush_fails || disk.log_fails || disk.fuse.is_some()
    }

    /// Whether a node may lack what it once had, or does not serve it.
    fn is_incomplete(&self, node: usize) -> bool {
        let held = &self.nodes[node];
        self.is_doomed(node)
            || held.lacks_a_log()
            || held.has_damage()
            || self.is_weak(node, held.losses.ended_at)
    }

    /// Whether a node may lack what it once had: it has not proven since its last unclean end that it is in sync.
    pub(super) fn is_weak(&self, node: usize, ended_at: Option<Time>) -> bool {
        let broker = broker_of(node);
        let image = &self.env.truth.image;
        ended_at.is_some_and(|at| {
            let is_out =
                |state: &PartitionState| state.replicas.contains(&broker) && !state.isr.contains(&broker);
            let mut states = image.topics().flat_map(|topic| topic.partitions.values());
            self.nodes[node].standing != Standing::Up
                || !self.nodes[node].is_registered(image)
                || self.env.now < at + SECOND
                || states.any(is_out)
        })
    }
}

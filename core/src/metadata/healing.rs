//! The part of the metadata that [healing](crate::healing) persists: the default mode, and a mark on each
//! partition that the controller is moving or whose move an operator has cancelled. No plan is stored.

use super::cow_map::CowMap;
use super::records::{PartitionState, Record};
use crate::ids::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The reason why the controller moves a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    /// A replica is on a node that has been down for the healing delay.
    NodeDown,
    /// An internal topic has fewer replicas than its setting asks for, or a topic has fewer than the default.
    TooFewReplicas,
    /// Two replicas share a rack while another rack has none.
    SharedRack,
    /// A replica's log has been offline for the healing delay, although its node runs.
    FailedLog,
}

impl MoveReason {
    /// Returns the rank in which moves start, 0 being the most urgent.
    pub(crate) const fn priority(self) -> u8 {
        match self {
            Self::NodeDown | Self::FailedLog => 0,
            Self::TooFewReplicas => 1,
            Self::SharedRack => 2,
        }
    }
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NodeDown => "node down",
            Self::TooFewReplicas => "too few replicas",
            Self::SharedRack => "shared rack",
            Self::FailedLog => "failed log",
        })
    }
}

/// The healing state of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealingMark {
    /// The controller started the partition's ongoing reassignment. The mark ends with the reassignment.
    Moving(MoveReason),
    /// An operator cancelled the controller's move. The controller removes the mark after a pause.
    Cancelled,
}

/// A change to the healing metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealingRecord {
    /// Makes `advise` the default of `highwater.healing`, because the cluster was upgraded or restored.
    AdviseByDefault,
    /// Sets or removes a partition's mark. It follows the `PartitionChange` that it describes.
    Mark { partition: TopicPartition, mark: Option<HealingMark> },
    /// Records that an operator has lowered the replication factor of an internal topic's partition, which the
    /// controller must not undo, or has raised it again.
    ReducedFactor { partition: TopicPartition, is_reduced: bool },
    /// Records that a topic was created without a chosen replication factor, which therefore grows with the cluster,
    /// or that an operator has chosen one since. Requires metadata level 9.
    DefaultFactor { topic: TopicId, is_default: bool },
}

/// The healing metadata of a [`MetadataImage`](super::MetadataImage).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HealingImage {
    is_advising_by_default: bool,
    marks: CowMap<TopicPartition, HealingMark>,
    reduced_factors: CowMap<TopicPartition, ()>,
    default_factors: CowMap<TopicId, ()>,
}

impl HealingImage {
    /// Whether the cluster only advises unless `highwater.healing` is set.
    pub const fn is_advising_by_default(&self) -> bool {
        self.is_advising_by_default
    }

    /// Returns a partition's mark.
    pub fn mark(&self, partition: TopicPartition) -> Option<HealingMark> {
        self.marks.get(&partition).copied()
    }

    /// Whether the partition has an ongoing reassignment that the controller started.
    pub fn is_moving(&self, partition: TopicPartition) -> bool {
        matches!(self.mark(partition), Some(HealingMark::Moving(_)))
    }

    /// Whether an operator has deliberately lowered the replication factor of this internal partition.
    pub fn has_reduced_factor(&self, partition: TopicPartition) -> bool {
        self.reduced_factors.contains_key(&partition)
    }

    /// Whether nobody has chosen the replication factor of `topic`, so that it grows with the cluster.
    pub fn has_default_factor(&self, topic: TopicId) -> bool {
        self.default_factors.contains_key(&topic)
    }

    /// Iterates over the marked partitions.
    pub fn marks(&self) -> impl Iterator<Item = (TopicPartition, HealingMark)> {
        self.marks.iter().map(|(partition, mark)| (*partition, *mark))
    }

    pub(super) fn replay(&mut self, record: &HealingRecord) {
        match *record {
            HealingRecord::AdviseByDefault => self.is_advising_by_default = true,
            HealingRecord::Mark { partition, mark: Some(mark) } => {
                self.marks.insert(partition, mark);
            }
            HealingRecord::Mark { partition, mark: None } => {
                self.marks.remove(&partition);
            }
            HealingRecord::ReducedFactor { partition, is_reduced: true } => {
                self.reduced_factors.insert(partition, ());
            }
            HealingRecord::ReducedFactor { partition, is_reduced: false } => {
                self.reduced_factors.remove(&partition);
            }
            HealingRecord::DefaultFactor { topic, is_default: true } => {
                self.default_factors.insert(topic, ());
            }
            HealingRecord::DefaultFactor { topic, is_default: false } => {
                self.default_factors.remove(&topic);
            }
        }
    }

    /// Removes the mark of a move that has ended with the partition's new `state`.
    pub(super) fn update_partition(&mut self, partition: TopicPartition, state: &PartitionState) {
        if !state.is_reassigning() && self.is_moving(partition) {
            self.marks.remove(&partition);
        }
    }

    /// Forgets a partition of a deleted topic.
    pub(super) fn remove(&mut self, partition: TopicPartition) {
        self.default_factors.remove(&partition.topic_id);
        self.reduced_factors.remove(&partition);
        self.marks.remove(&partition);
    }

    /// Returns the records that transform `before` into `self`. They must follow the partitions' records.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<Record> {
        let mut records = Vec::new();
        if self.is_advising_by_default && !before.is_advising_by_default {
            records.push(HealingRecord::AdviseByDefault);
        }
        for (partition, _) in before.marks().filter(|(partition, _)| self.mark(*partition).is_none()) {
            records.push(HealingRecord::Mark { partition, mark: None });
        }
        for (partition, mark) in
            self.marks().filter(|(partition, mark)| before.mark(*partition) != Some(*mark))
        {
            records.push(HealingRecord::Mark { partition, mark: Some(mark) });
        }
        for (&partition, ()) in before.reduced_factors.iter().chain(self.reduced_factors.iter()) {
            let is_reduced = self.has_reduced_factor(partition);
            if is_reduced != before.has_reduced_factor(partition) {
                records.push(HealingRecord::ReducedFactor { partition, is_reduced });
            }
        }
        for (&topic, ()) in before.default_factors.iter().chain(self.default_factors.iter()) {
            let is_default = self.has_default_factor(topic);
            if is_default != before.has_default_factor(topic) {
                records.push(HealingRecord::DefaultFactor { topic, is_default });
            }
        }
        records.into_iter().map(Record::Healing).collect()
    }
}

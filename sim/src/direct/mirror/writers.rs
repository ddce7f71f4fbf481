//! The idempotent producers that write to the mirrored topic in the target cluster. They reuse the producer ids
//! of the source, and start trying to write before the topic is promoted.

use super::MIRRORED_TOPIC;
use super::source::{FIRST_TRANSACTIONAL, SourceBatchId};
use crate::direct::env::{START_WALL_MS, SimEnv};
use crate::direct::node::cell::SimPartitionWaiter;
use crate::direct::node::step_context::node_of;
use crate::direct::node::{Node, NodeRunState};
use crate::direct::queue::{MILLI, SimTime};
use highwater_core::batch::{BatchBuilder, Codec, ValidBatch};
use highwater_core::ids::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::time::Timestamp;

/// The number of batches that each producer in the target cluster writes to each partition of the mirrored
/// topic.
const BATCHES_PER_WRITER: i32 = 12;
const SEND_INTERVAL: SimTime = 100 * MILLI;

/// The ids of the target's producers. They collide on purpose with an idempotent and a transactional producer
/// of the source.
const PRODUCER_IDS: [ProducerId; 2] = [ProducerId(0), ProducerId(FIRST_TRANSACTIONAL)];

/// The progress of one idempotent producer that writes to one partition of the mirrored topic in the target
/// cluster, the cluster that receives the copy.
#[derive(Debug)]
struct PartitionWriter {
    partition: i32,
    id: ProducerId,
    sequence: Sequence,
    /// The earliest time at which this producer sends its next batch to the partition, either a new one or a
    /// retry.
    next_send_at: SimTime,
}

#[derive(Debug, Default)]
pub(super) struct TargetWriters {
    writers: Vec<PartitionWriter>,
    pub(super) acked: Vec<SourceBatchId>,
}

impl PartitionWriter {
    fn batch(&self) -> ValidBatch {
        let mut builder = BatchBuilder::new(Codec::None).idempotent(self.id, ProducerEpoch(0), self.sequence);
        builder.push(Timestamp(START_WALL_MS), None, Some(b"ours"), &[]);
        builder.build()
    }
}

impl TargetWriters {
    pub(super) fn step(&mut self, env: &mut SimEnv, nodes: &mut [Node]) {
        let image = env.oracle_state.image.clone();
        let Some(topic) = image.topic(MIRRORED_TOPIC) else { return };
        for partition in (self.writers.len() / PRODUCER_IDS.len()) as i32..topic.partition_count() {
            self.writers.extend(PRODUCER_IDS.map(|id| PartitionWriter {
                partition,
                id,
                sequence: Sequence(0),
                next_send_at: 0,
            }));
        }
        for (number, writer) in self.writers.iter_mut().enumerate() {
            if writer.sequence.0 == BATCHES_PER_WRITER || env.now < writer.next_send_at {
                continue;
            }
            writer.next_send_at = env.now + SEND_INTERVAL;
            let id = TopicPartition { topic_id: topic.id, partition: PartitionIndex(writer.partition) };
            let leader =
                image.partition(id).and_then(|state| state.leader).map(|leader| &mut nodes[node_of(leader)]);
            let Some(node) = leader.filter(|node| node.run_state == NodeRunState::Up) else { continue };
            node.step(env, |process, env| {
                if let Some(cell) = process.partitions.cells.get_mut(&id) {
                    let waiter =
                        SimPartitionWaiter::MirrorWriter { writer: number, sequence: writer.sequence };
                    cell.produce_for(env, waiter, writer.batch());
                }
            });
        }
    }

    pub(super) fn on_acknowledged(
        &mut self,
        env: &mut SimEnv,
        writer: usize,
        sequence: Sequence,
        offset: Offset,
    ) {
        let writer = &mut self.writers[writer];
        // Ignore duplicate acknowledgements, which resent batches cause.
        if writer.sequence == sequence {
            self.acked.push((writer.partition, offset, writer.batch().header().crc));
            writer.sequence = sequence.plus(1);
            env.totals.records_acked += 1;
        }
    }

    pub(super) fn is_done(&self) -> bool {
        !self.writers.is_empty() && self.writers.iter().all(|writer| writer.sequence.0 == BATCHES_PER_WRITER)
    }
}

//! The idempotent producers that write to the mirrored topic in the target cluster. They reuse the producer ids
//! of the source, and start trying to write before the topic is promoted.

use super::COPIED;
use super::source::{BatchName, FIRST_TRANSACTIONAL};
use crate::direct::env::{Env, WALL_MS_BEGIN};
use crate::direct::node::cell::Waiter;
use crate::direct::node::here::node_of;
use crate::direct::node::{Node, Standing};
use crate::direct::queue::{MILLI, Time};
use highwater_core::batch::{Builder, Codec, ValidBatch};
use highwater_core::ids::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::time::Timestamp;

/// The number of batches that each producer writes to each partition.
const BATCHES: i32 = 12;
const PAUSE: Time = 100 * MILLI;

/// The ids of the target's producers. They collide on purpose with an idempotent and a transactional producer
/// of the source.
const IDS: [ProducerId; 2] = [ProducerId(0), ProducerId(FIRST_TRANSACTIONAL)];

/// The progress of one of the target's producers on one partition.
#[derive(Debug)]
struct Writer {
    partition: i32,
    id: ProducerId,
    sequence: Sequence,
    /// The time at which the writer next sends a batch, either a new one or a retry.
    sends_at: Time,
}

#[derive(Debug, Default)]
pub(super) struct Writers {
    writers: Vec<Writer>,
    pub(super) acked: Vec<BatchName>,
}

impl Writer {
    fn batch(&self) -> ValidBatch {
        let mut builder = Builder::new(Codec::None).idempotent(self.id, ProducerEpoch(0), self.sequence);
        builder.push(Timestamp(WALL_MS_BEGIN), None, Some(b"ours"), &[]);
        builder.build()
    }
}

impl Writers {
    pub(super) fn take_turn(&mut self, env: &mut Env, nodes: &mut [Node]) {
        let image = env.truth.image.clone();
        let Some(topic) = image.topic(COPIED) else { return };
        for partition in (self.writers.len() / IDS.len()) as i32..topic.partition_count() {
            self.writers.extend(IDS.map(|id| Writer { partition, id, sequence: Sequence(0), sends_at: 0 }));
        }
        for (number, writer) in self.writers.iter_mut().enumerate() {
            if writer.sequence.0 == BATCHES || env.now < writer.sends_at {
                continue;
            }
            writer.sends_at = env.now + PAUSE;
            let id = TopicPartition { topic_id: topic.id, partition: PartitionIndex(writer.partition) };
            let leader =
                image.partition(id).and_then(|state| state.leader).map(|leader| &mut nodes[node_of(leader)]);
            let Some(node) = leader.filter(|node| node.standing == Standing::Up) else { continue };
            node.step(env, |process, env| {
                if let Some(cell) = process.partitions.cells.get_mut(&id) {
                    let waiter = Waiter::MirrorWriter { writer: number, sequence: writer.sequence };
                    cell.produce_for(env, waiter, writer.batch());
                }
            });
        }
    }

    pub(super) fn acknowledged(&mut self, env: &mut Env, writer: usize, sequence: Sequence, offset: Offset) {
        let writer = &mut self.writers[writer];
        // Ignore duplicate acknowledgements, which resent batches cause.
        if writer.sequence == sequence {
            self.acked.push((writer.partition, offset, writer.batch().header().crc));
            writer.sequence = sequence.plus(1);
            env.totals.acked += 1;
        }
    }

    pub(super) fn are_done(&self) -> bool {
        !self.writers.is_empty() && self.writers.iter().all(|writer| writer.sequence.0 == BATCHES)
    }
}

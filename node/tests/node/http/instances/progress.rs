//! Sans-IO tests of an instance's positions and commits.

use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::client::consumer::{Position, read_committed_within};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::random::mix;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_rest::instances::InstanceProgress;

const PARTITION: TopicPartition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };

const fn position(offset: Offset) -> Position {
    Position { offset, leader_epoch: LeaderEpoch::NONE }
}

#[test]
fn lost_responses_and_rebalances_neither_skip_nor_repeat_a_record() {
    let mut progress = InstanceProgress::default();
    let [mut received, mut done, mut committed] = [Offset(0); 3];
    for step in 0..10_000 {
        match mix(step) % 4 {
            0 => progress.assign(&SortedSet::new()),
            1 => progress.assign(&[PARTITION].into_iter().collect()),
            poll => {
                progress.finish_records();
                done = received;
                let Some((_, from)) = progress.fetch_order().pop() else { continue };
                assert_eq!(from.offset, received, "step {step}");
                progress.stage(PARTITION, Some(received), position(received.plus(1)));
                if poll == 2 {
                    progress.discard_staged();
                } else {
                    progress.mark_delivered();
                    received = received.plus(1);
                }
            }
        }
        if let Some((_, offset)) = progress.done_and_uncommitted().pop() {
            assert!(offset <= done, "step {step} commits an unprocessed record");
            committed = offset;
            progress.partition_mut(PARTITION).unwrap().record_commit(offset);
        }
        progress.release();
        if let Some(cursor) = progress.partition_mut(PARTITION).filter(|cursor| cursor.needs_position()) {
            cursor.seek(position(committed));
        }
    }
    assert!(committed > Offset(500));
}

#[test]
fn a_compressed_batch_is_read_in_parts() {
    let mut builder = BatchBuilder::new(Codec::Lz4);
    for _ in 0..5 {
        builder.push(Timestamp(1), None, Some(&[0; 10_000][..]), &[]);
    }
    let batch = builder.build().bytes().to_vec();
    let mut next = position(Offset(0));
    for expected in [&[0, 1][..], &[2, 3], &[4], &[]] {
        let fetched = read_committed_within(batch.clone().into(), next, SortedSet::new(), 15_000).unwrap();
        assert_eq!(Vec::from_iter(fetched.records.iter().map(|record| record.offset.0)), expected);
        next = fetched.position;
    }
}

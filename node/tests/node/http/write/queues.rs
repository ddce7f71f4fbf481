//! The producer's decisions, against logs that check sequences with the broker's own code.

use super::below;
use bytes::Bytes;
use highwater_client::NewRecord;
use highwater_core::batch::{self, BatchContent, BatchHeader, TimestampType};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, ProducerId, Token, TopicId, TopicPartition};
use highwater_core::random::SplitMix64;
use highwater_core::replica::producers::BatchCheckResult;
use highwater_core::replica::{ProduceError, Producers};
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_rest::write::{
    BatchAttempt, BatchReply, LeaderStatus, OutgoingProduce, ProduceQueues, ProduceSubmission, RecordOutcome,
    STALLED_BYTES_MAX, TICK_INTERVAL,
};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Log {
    values: Vec<Bytes>,
    producers: Producers,
}

impl Log {
    /// Refuses a batch in which a value ends with `!`.
    fn append(&mut self, bytes: &Bytes) -> BatchReply {
        let values =
            Vec::from_iter(batch::records(bytes).unwrap().map(|record| record.unwrap().value.unwrap()));
        if values.iter().any(|value| value.ends_with(b"!")) {
            return BatchReply::Failed(ErrorCode::InvalidRecord, "bad".into());
        }
        let end = Offset(self.values.len() as i64);
        let header = BatchHeader { base_offset: end, ..BatchHeader::parse(bytes).unwrap() };
        let offset = match self.producers.check(&header) {
            Ok(BatchCheckResult::Duplicate(first)) => first.base_offset,
            Ok(BatchCheckResult::Append) => {
                self.producers.observe(&header, BatchContent::Records);
                self.values.extend(values);
                end
            }
            Err(error) => return BatchReply::Failed(ProduceError::from(error).code, "sequence".into()),
        };
        BatchReply::Appended { offset, append_time: Timestamp::NONE }
    }
}

/// A topic with three partitions.
#[derive(Default)]
struct World {
    queues: ProduceQueues,
    now: Instant,
    logs: [Log; 3],
    /// −1 is none.
    leaders: [i32; 3],
    producer_ids: i64,
    under_way: Vec<OutgoingProduce>,
    answers: BTreeMap<Token, Vec<RecordOutcome>>,
}

impl World {
    fn submit(&mut self, records: &[(usize, impl AsRef<[u8]>)], memory_bytes: usize) -> Token {
        let records = Vec::from_iter(records.iter().map(|(partition, value)| {
            let value = Some(Bytes::copy_from_slice(value.as_ref()));
            (PartitionIndex(*partition as i32), NewRecord { value, ..NewRecord::default() })
        }));
        let submission = ProduceSubmission {
            topic: "t".into(),
            topic_id: TopicId([1; 16]),
            batch_bytes_max: 450,
            timestamp_type: TimestampType::CreateTime,
            memory_bytes,
            records,
        };
        self.queues.submit(submission, self.now, self.now + TIMEOUT)
    }

    fn pass(&mut self, time: Duration) {
        let leaders = |partition: TopicPartition| match self.leaders[partition.partition.0 as usize] {
            -1 => LeaderStatus::Leaderless,
            id => LeaderStatus::Leader(BrokerId(id)),
        };
        if !time.is_zero() {
            self.now = self.now + time;
            self.queues.tick(self.now, &leaders);
        }
        if self.queues.needs_producer_id() {
            self.producer_ids += 1;
            self.queues.set_producer_id(ProducerId(self.producer_ids));
        }
        self.under_way.extend(self.queues.take_sendable(&leaders));
        self.answers.extend(self.queues.take_completed());
    }

    fn append(&mut self, attempt: &BatchAttempt) -> BatchReply {
        self.logs[attempt.partition.partition.0 as usize].append(&attempt.bytes)
    }

    fn deliver(&mut self, shipment: OutgoingProduce) {
        let replies = shipment.attempts.iter().map(|attempt| self.append(attempt)).collect();
        self.queues.handle_replies(shipment, replies, self.now);
    }

    fn break_connection(&mut self, shipment: OutgoingProduce) {
        let replies =
            vec![BatchReply::Failed(ErrorCode::NetworkException, "lost".into()); shipment.attempts.len()];
        self.queues.handle_replies(shipment, replies, self.now);
    }

    /// Delivers all that can be sent after one tick.
    fn drive(&mut self) {
        self.pass(TICK_INTERVAL);
        while let Some(shipment) = self.under_way.pop() {
            self.deliver(shipment);
            self.pass(Duration::ZERO);
        }
    }
}

#[test]
fn outcomes_tell_the_truth_through_lost_late_and_refused_batches() {
    let mut seen = [0; 3];
    for seed in 0..100 {
        let random = &mut SplitMix64::new(seed);
        let mut world = World::default();
        let mut sent = Vec::new();
        let mut late = Vec::new();
        for step in 0..300 {
            match below(random, 10) {
                0 | 1 => {
                    let records = Vec::from_iter((0..=below(random, 6)).map(|index| {
                        let mark = if below(random, 20) == 0 { "!" } else { "" };
                        (below(random, 3), Bytes::from(format!("{step:03}.{index}{mark}")))
                    }));
                    sent.push((world.submit(&records, 0), records));
                }
                2 => world.leaders[below(random, 3)] = below(random, 3) as i32 - 1,
                3 => world.pass(TIMEOUT / 3),
                4 if !late.is_empty() => _ = world.append(&late.remove(below(random, late.len()))),
                _ if world.under_way.is_empty() => {}
                choice => {
                    let shipment = world.under_way.remove(below(random, world.under_way.len()));
                    if choice == 5 {
                        late.extend(shipment.attempts.clone());
                        world.break_connection(shipment);
                    } else {
                        world.deliver(shipment);
                    }
                }
            }
            world.pass(Duration::ZERO);
        }
        world.pass(TIMEOUT);
        assert!(
            world.logs.iter().all(|log| log.values.is_sorted_by(|a, b| a < b)),
            "seed {seed}: once, in order"
        );
        for (token, records) in sent {
            for ((partition, value), outcome) in records.iter().zip(&world.answers[&token]) {
                let found = world.logs[*partition].values.iter().position(|stored| stored == value);
                let (kind, is_true) = match outcome {
                    RecordOutcome::Stored(stored) => (0, found == Some(stored.offset.0 as usize)),
                    RecordOutcome::Rejected(_) => (1, value.ends_with(b"!")),
                    RecordOutcome::Skipped => (2, found.is_none()),
                    RecordOutcome::Unknown(_) => continue,
                };
                assert!(is_true, "seed {seed}: {value:?} is at {found:?}, and got {outcome:?}");
                seen[kind] += 1;
            }
        }
    }
    assert!(seen.iter().all(|count| *count > 20), "{seen:?}");
}

#[test]
fn a_record_that_the_leader_refuses_harms_no_other_caller_in_its_batch() {
    let mut world = World::default();
    world.submit(&[(0, "a")], 0);
    let bad = world.submit(&[(0, "b!"), (0, "c")], 0);
    world.submit(&[(0, "d")], 0);
    world.drive();
    assert_eq!(world.logs[0].values, ["a", "d"]);
    assert!(matches!(world.answers[&bad][..], [RecordOutcome::Rejected(_), RecordOutcome::Skipped]));
}

#[test]
fn a_partition_without_a_leader_keeps_a_bounded_share_and_delays_no_other() {
    let mut world = World { leaders: [-1, 0, 0], ..World::default() };
    let tokens = ["a", "b", "c"].map(|value| world.submit(&[(0, value)], STALLED_BYTES_MAX / 2));
    world.submit(&[(1, "healthy")], 0);
    world.drive();
    assert_eq!(world.logs[1].values, ["healthy"]);

    world.pass(Duration::from_secs(2));
    assert_eq!(
        world.answers[&tokens[0]],
        [RecordOutcome::Unknown("partition 0 of topic t: it has no leader".into())]
    );
    world.leaders[0] = 1;
    world.drive();
    assert_eq!(world.logs[0].values, ["b", "c"]);
}

#[test]
fn a_batch_goes_to_the_new_leader_although_the_old_one_never_answers() {
    let mut world = World::default();
    world.submit(&[(0, "a")], 0);
    world.pass(TICK_INTERVAL);
    world.under_way.clear();
    world.leaders[0] = 1;
    world.drive();
    assert_eq!(world.logs[0].values, ["a"]);
}

#[test]
pub(crate) fn a_late_reply_does_not_acknowledge_a_newer_batch() {
    let mut world = World::default();
    world.submit(&[(0, "abandoned")], 0);
    world.pass(TICK_INTERVAL);
    let late = world.under_way.remove(0);
    world.pass(TIMEOUT);
    let newer = world.submit(&[(0, "newer")], 0);
    world.pass(TICK_INTERVAL);
    assert_eq!(world.under_way.len(), 1);
    world.deliver(late);
    world.pass(Duration::ZERO);
    assert!(!world.answers.contains_key(&newer));
}

#[test]
pub(crate) fn an_abandoned_batch_is_fenced_by_its_successor() {
    let mut world = World::default();
    world.submit(&[(0, "abandoned")], 0);
    world.pass(TICK_INTERVAL);
    let late = world.under_way.remove(0);
    world.pass(TIMEOUT);
    world.submit(&[(0, "newer")], 0);
    world.drive();
    assert!(matches!(
        world.append(&late.attempts[0]),
        BatchReply::Failed(ErrorCode::InvalidProducerEpoch, _)
    ));
    assert_eq!(world.logs[0].values, ["newer"]);
}

#[test]
fn a_batch_that_failed_is_retried_apart_from_healthy_partitions() {
    let mut world = World::default();
    world.submit(&[(0, "a")], 0);
    world.pass(TICK_INTERVAL);
    let first = world.under_way.remove(0);
    world.break_connection(first);
    world.submit(&[(1, "b")], 0);
    world.pass(TICK_INTERVAL);
    assert_ne!(world.under_way[0].link, world.under_way[1].link);
}

#[test]
fn writing_goes_on_after_a_leader_has_lost_batches_and_after_the_last_epoch() {
    let mut world = World::default();
    let write = |world: &mut World, value: &str| {
        world.submit(&[(0, value)], 0);
        while !world.queues.is_empty() {
            world.drive();
        }
    };
    write(&mut world, "a");
    let behind = Log { values: world.logs[0].values.clone(), producers: world.logs[0].producers.clone() };
    write(&mut world, "lost");
    world.logs[0] = behind;
    write(&mut world, "b");
    (0..i16::MAX).for_each(|_| write(&mut world, "!"));
    write(&mut world, "c");
    assert_eq!(world.logs[0].values, ["a", "b", "c"]);
    assert_eq!(world.producer_ids, 2);
}

#[test]
fn a_single_request_waits_for_an_election_however_large_it_is() {
    let mut world = World { leaders: [-1, 0, 0], ..World::default() };
    world.submit(&[(0, "a")], 2 * STALLED_BYTES_MAX);
    world.pass(Duration::from_secs(2));
    world.leaders[0] = 1;
    world.drive();
    assert_eq!(world.logs[0].values, ["a"]);
}

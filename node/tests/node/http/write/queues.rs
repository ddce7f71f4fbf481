//! Tests `ProduceQueues` against model logs that check sequence numbers with the broker's own code.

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
struct Model {
    queues: ProduceQueues,
    now: Instant,
    logs: [Log; 3],
    /// The leader of each partition, or -1 if it has none.
    leaders: [i32; 3],
    producer_ids: i64,
    in_flight: Vec<OutgoingProduce>,
    outcomes: BTreeMap<Token, Vec<RecordOutcome>>,
}

impl Model {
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

    fn advance_time(&mut self, time: Duration) {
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
        self.in_flight.extend(self.queues.take_sendable(&leaders));
        self.outcomes.extend(self.queues.take_completed());
    }

    fn append(&mut self, attempt: &BatchAttempt) -> BatchReply {
        self.logs[attempt.partition.partition.0 as usize].append(&attempt.bytes)
    }

    fn deliver(&mut self, request: OutgoingProduce) {
        let replies = request.attempts.iter().map(|attempt| self.append(attempt)).collect();
        self.queues.handle_replies(request, replies, self.now);
    }

    fn break_connection(&mut self, request: OutgoingProduce) {
        let replies =
            vec![BatchReply::Failed(ErrorCode::NetworkException, "lost".into()); request.attempts.len()];
        self.queues.handle_replies(request, replies, self.now);
    }

    /// Advances one tick, and delivers requests until none can be sent.
    fn drive(&mut self) {
        self.advance_time(TICK_INTERVAL);
        while let Some(request) = self.in_flight.pop() {
            self.deliver(request);
            self.advance_time(Duration::ZERO);
        }
    }
}

#[test]
fn outcomes_match_the_log_despite_lost_late_and_rejected_batches() {
    let mut seen = [0; 3];
    for seed in 0..100 {
        let random = &mut SplitMix64::new(seed);
        let mut model = Model::default();
        let mut sent = Vec::new();
        let mut late = Vec::new();
        for step in 0..300 {
            match below(random, 10) {
                0 | 1 => {
                    let records = Vec::from_iter((0..=below(random, 6)).map(|index| {
                        let mark = if below(random, 20) == 0 { "!" } else { "" };
                        (below(random, 3), Bytes::from(format!("{step:03}.{index}{mark}")))
                    }));
                    sent.push((model.submit(&records, 0), records));
                }
                2 => model.leaders[below(random, 3)] = below(random, 3) as i32 - 1,
                3 => model.advance_time(TIMEOUT / 3),
                4 if !late.is_empty() => _ = model.append(&late.remove(below(random, late.len()))),
                _ if model.in_flight.is_empty() => {}
                choice => {
                    let request = model.in_flight.remove(below(random, model.in_flight.len()));
                    if choice == 5 {
                        late.extend(request.attempts.clone());
                        model.break_connection(request);
                    } else {
                        model.deliver(request);
                    }
                }
            }
            model.advance_time(Duration::ZERO);
        }
        model.advance_time(TIMEOUT);
        assert!(
            model.logs.iter().all(|log| log.values.is_sorted_by(|a, b| a < b)),
            "seed {seed}: records are duplicated or out of order"
        );
        for (token, records) in sent {
            for ((partition, value), outcome) in records.iter().zip(&model.outcomes[&token]) {
                let found = model.logs[*partition].values.iter().position(|stored| stored == value);
                let (kind, is_accurate) = match outcome {
                    RecordOutcome::Stored(stored) => (0, found == Some(stored.offset.0 as usize)),
                    RecordOutcome::Rejected(_) => (1, value.ends_with(b"!")),
                    RecordOutcome::Skipped => (2, found.is_none()),
                    RecordOutcome::Unknown(_) => continue,
                };
                assert!(is_accurate, "seed {seed}: {value:?} is at {found:?}, and got {outcome:?}");
                seen[kind] += 1;
            }
        }
    }
    assert!(seen.iter().all(|count| *count > 20), "{seen:?}");
}

#[test]
fn a_rejected_record_does_not_fail_other_callers_in_its_batch() {
    let mut model = Model::default();
    model.submit(&[(0, "a")], 0);
    let bad = model.submit(&[(0, "b!"), (0, "c")], 0);
    model.submit(&[(0, "d")], 0);
    model.drive();
    assert_eq!(model.logs[0].values, ["a", "d"]);
    assert!(matches!(model.outcomes[&bad][..], [RecordOutcome::Rejected(_), RecordOutcome::Skipped]));
}

#[test]
fn a_leaderless_partition_uses_bounded_memory_and_delays_no_other() {
    let mut model = Model { leaders: [-1, 0, 0], ..Model::default() };
    let tokens = ["a", "b", "c"].map(|value| model.submit(&[(0, value)], STALLED_BYTES_MAX / 2));
    model.submit(&[(1, "healthy")], 0);
    model.drive();
    assert_eq!(model.logs[1].values, ["healthy"]);

    model.advance_time(Duration::from_secs(2));
    assert_eq!(
        model.outcomes[&tokens[0]],
        [RecordOutcome::Unknown("partition 0 of topic t: it has no leader".into())]
    );
    model.leaders[0] = 1;
    model.drive();
    assert_eq!(model.logs[0].values, ["b", "c"]);
}

#[test]
fn a_batch_is_resent_to_the_new_leader_if_the_old_one_never_responds() {
    let mut model = Model::default();
    model.submit(&[(0, "a")], 0);
    model.advance_time(TICK_INTERVAL);
    model.in_flight.clear();
    model.leaders[0] = 1;
    model.drive();
    assert_eq!(model.logs[0].values, ["a"]);
}

#[test]
pub(crate) fn a_late_reply_does_not_acknowledge_a_newer_batch() {
    let mut model = Model::default();
    model.submit(&[(0, "abandoned")], 0);
    model.advance_time(TICK_INTERVAL);
    let late = model.in_flight.remove(0);
    model.advance_time(TIMEOUT);
    let newer = model.submit(&[(0, "newer")], 0);
    model.advance_time(TICK_INTERVAL);
    assert_eq!(model.in_flight.len(), 1);
    model.deliver(late);
    model.advance_time(Duration::ZERO);
    assert!(!model.outcomes.contains_key(&newer));
}

#[test]
pub(crate) fn an_abandoned_batch_is_fenced_by_its_successor() {
    let mut model = Model::default();
    model.submit(&[(0, "abandoned")], 0);
    model.advance_time(TICK_INTERVAL);
    let late = model.in_flight.remove(0);
    model.advance_time(TIMEOUT);
    model.submit(&[(0, "newer")], 0);
    model.drive();
    assert!(matches!(
        model.append(&late.attempts[0]),
        BatchReply::Failed(ErrorCode::InvalidProducerEpoch, _)
    ));
    assert_eq!(model.logs[0].values, ["newer"]);
}

#[test]
fn a_batch_that_failed_is_retried_apart_from_healthy_partitions() {
    let mut model = Model::default();
    model.submit(&[(0, "a")], 0);
    model.advance_time(TICK_INTERVAL);
    let first = model.in_flight.remove(0);
    model.break_connection(first);
    model.submit(&[(1, "b")], 0);
    model.advance_time(TICK_INTERVAL);
    assert_ne!(model.in_flight[0].link, model.in_flight[1].link);
}

#[test]
fn producing_continues_after_log_truncation_and_producer_epoch_exhaustion() {
    let mut model = Model::default();
    let write = |model: &mut Model, value: &str| {
        model.submit(&[(0, value)], 0);
        while !model.queues.is_empty() {
            model.drive();
        }
    };
    write(&mut model, "a");
    let behind = Log { values: model.logs[0].values.clone(), producers: model.logs[0].producers.clone() };
    write(&mut model, "lost");
    model.logs[0] = behind;
    write(&mut model, "b");
    (0..i16::MAX).for_each(|_| write(&mut model, "!"));
    write(&mut model, "c");
    assert_eq!(model.logs[0].values, ["a", "b", "c"]);
    assert_eq!(model.producer_ids, 2);
}

#[test]
fn a_single_request_waits_for_an_election_however_large_it_is() {
    let mut model = Model { leaders: [-1, 0, 0], ..Model::default() };
    model.submit(&[(0, "a")], 2 * STALLED_BYTES_MAX);
    model.advance_time(Duration::from_secs(2));
    model.leaders[0] = 1;
    model.drive();
    assert_eq!(model.logs[0].values, ["a"]);
}

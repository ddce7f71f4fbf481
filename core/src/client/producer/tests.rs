//! Tests of the record accumulator: batching, ordering, retries, timeouts and idempotence.

use super::*;
use crate::batch::BatchHeader;
use proptest::prelude::*;

const IDENTITY: (ProducerId, ProducerEpoch) = (ProducerId(7), ProducerEpoch(0));

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

fn partition(index: i32) -> Lane {
    Lane { topic: "t".into(), partition: PartitionIndex(index) }
}

fn record(len: usize) -> NewRecord {
    NewRecord { value: Some(vec![b'x'; len].into()), timestamp: Timestamp(1), ..NewRecord::default() }
}

fn idempotent(settings: Settings) -> RecordAccumulator {
    RecordAccumulator::new(settings, Some(IDENTITY))
}

/// Creates an idempotent accumulator that has already delivered one record to partition 0, so that it may have
/// several batches in flight there.
fn known_to_broker(settings: Settings) -> RecordAccumulator {
    let mut accumulator = idempotent(settings);
    accumulator.push(at(0), &partition(0), &record(1), Token(100));
    let first = accumulator.take_ready(at(0), true);
    assert_eq!(accumulator.complete_batch(at(0), &partition(0), first[0].id, appended(0)).len(), 1);
    accumulator
}

fn rejected(code: ErrorCode) -> SendResult {
    SendResult::Rejected(code.into())
}

/// Pushes one record per token to partition 0, each large enough to fill a batch.
fn push_batches(accumulator: &mut RecordAccumulator, tokens: std::ops::Range<u64>) {
    for token in tokens {
        accumulator.push(at(0), &partition(0), &record(16 << 10), Token(token));
    }
}

fn sequence(outgoing: &OutgoingBatch) -> i32 {
    BatchHeader::parse(&outgoing.bytes).unwrap().base_sequence.0
}

fn appended(base_offset: i64) -> SendResult {
    SendResult::Appended { base_offset: Offset(base_offset) }
}

#[test]
fn partial_batch_waits_for_the_linger_time() {
    let mut accumulator = idempotent(Settings::default());
    for token in 0..3 {
        accumulator.push(at(token), &partition(0), &record(10), Token(token));
    }
    assert!(accumulator.take_ready(at(4), false).is_empty());
    assert_eq!(accumulator.next_timeout(), Some(at(5)));
    let ready = accumulator.take_ready(at(5), false);
    let [outgoing] = &ready[..] else { panic!("one batch of three records: {ready:?}") };
    assert_eq!(BatchHeader::parse(&outgoing.bytes).unwrap().record_count, 3);
    let delivered = accumulator.complete_batch(at(6), &outgoing.partition, outgoing.id, appended(40));
    let expected = (0..3).map(|n| RecordDelivery { token: Token(n), result: Ok(Offset(40 + n as i64)) });
    assert_eq!(delivered, expected.collect::<Vec<_>>());
    assert!(accumulator.is_empty());
    assert_eq!(accumulator.buffered_bytes(), 0);
}

#[test]
fn full_batches_and_flushes_do_not_wait() {
    let mut accumulator = known_to_broker(Settings::default());
    push_batches(&mut accumulator, 0..2);
    accumulator.push(at(0), &partition(1), &record(1), Token(9));
    assert_eq!(accumulator.take_ready(at(0), false).len(), 2);
    assert_eq!(accumulator.take_ready(at(0), true).len(), 1);
}

#[test]
fn failure_blocks_later_batches_and_preserves_order() {
    let mut accumulator = known_to_broker(Settings::default());
    push_batches(&mut accumulator, 0..7);
    let first = accumulator.take_ready(at(0), true);
    assert_eq!(first.iter().map(sequence).collect::<Vec<_>>(), [1, 2, 3, 4, 5], "five batches are in flight");
    let mut complete =
        |n: usize, outcome| accumulator.complete_batch(at(1), &partition(0), first[n].id, outcome);
    assert_eq!(complete(0, appended(0)).len(), 1);
    assert!(complete(1, SendResult::Unknown).is_empty());
    assert!(
        complete(2, rejected(ErrorCode::OutOfOrderSequenceNumber)).is_empty(),
        "the batch only arrived too early"
    );
    assert!(complete(4, rejected(ErrorCode::OutOfOrderSequenceNumber)).is_empty());
    assert!(accumulator.take_ready(at(500), true).is_empty(), "one batch is still in flight");
    accumulator.complete_batch(at(500), &partition(0), first[3].id, SendResult::NotSent);
    assert!(accumulator.take_ready(at(599), true).is_empty(), "the retry backoff has not ended");
    let retried = accumulator.take_ready(at(600), true);
    assert_eq!(retried.iter().map(sequence).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
    assert_eq!(retried[0].bytes, first[1].bytes, "a retry sends identical bytes");
}

#[test]
fn idle_partition_is_removed_and_retains_its_sequence() {
    let mut accumulator = idempotent(Settings::default());
    for (token, expected) in [(0, 0), (1, 1)] {
        accumulator.push(at(0), &partition(0), &record(1), Token(token));
        let sent = accumulator.take_ready(at(0), true);
        assert_eq!(sent.iter().map(sequence).collect::<Vec<_>>(), [expected]);
        assert_eq!(accumulator.complete_batch(at(1), &partition(0), sent[0].id, appended(0)).len(), 1);
        assert_eq!(accumulator.partitions.len(), 0);
    }
}

#[test]
fn a_duplicate_is_a_success() {
    let mut accumulator = idempotent(Settings::default());
    push_batches(&mut accumulator, 0..1);
    let sent = accumulator.take_ready(at(0), true);
    let outcome = rejected(ErrorCode::DuplicateSequenceNumber);
    let delivered = accumulator.complete_batch(at(1), &partition(0), sent[0].id, outcome);
    assert_eq!(delivered, [RecordDelivery { token: Token(0), result: Ok(Offset(-1)) }]);
    assert!(!accumulator.needs_new_identity());
}

#[test]
fn sequence_gap_requires_a_new_identity() {
    let mut accumulator = known_to_broker(Settings::default());
    push_batches(&mut accumulator, 0..7);
    let sent = accumulator.take_ready(at(0), true);
    let too_large = rejected(ErrorCode::MessageTooLarge);
    assert_eq!(accumulator.complete_batch(at(1), &partition(0), sent[0].id, too_large).len(), 1);
    assert!(!accumulator.needs_new_identity(), "four batches are in flight");
    for batch in &sent[1..] {
        accumulator.complete_batch(at(1), &partition(0), batch.id, SendResult::Unknown);
    }
    assert!(accumulator.take_ready(at(1000), true).is_empty());
    assert!(accumulator.needs_new_identity());
    let failures = accumulator.renew_identity((ProducerId(8), ProducerEpoch(0)));
    let abandoned = DeliveryError {
        cause: FailureCause::Abandoned,
        may_be_appended: true,
        message: None,
        is_at_fault: true,
    };
    assert!(failures.iter().all(|delivery| delivery.result == Err(abandoned.clone())));
    assert_eq!(failures.len(), 4);
    let next = accumulator.take_ready(at(1000), true);
    assert_eq!(next.iter().map(sequence).collect::<Vec<_>>(), [0], "unsent batches restart at sequence 0");
    assert_eq!(BatchHeader::parse(&next[0].bytes).unwrap().producer_id, ProducerId(8));
}

#[test]
fn records_fail_after_the_delivery_timeout() {
    let mut accumulator =
        known_to_broker(Settings { delivery_max: Duration::from_secs(1), ..Settings::default() });
    push_batches(&mut accumulator, 0..2);
    let sent = accumulator.take_ready(at(0), false);
    accumulator.complete_batch(at(1), &partition(0), sent[0].id, SendResult::NotSent);
    accumulator.push(at(500), &partition(1), &record(1), Token(9));
    assert_eq!(accumulator.handle_timeout(at(999)), []);
    accumulator.complete_batch(at(999), &partition(0), sent[1].id, SendResult::NotSent);
    let expired = accumulator.handle_timeout(at(1000));
    assert_eq!(expired.iter().map(|delivery| delivery.token.0).collect::<Vec<_>>(), [0, 1]);
    assert!(accumulator.needs_new_identity(), "the expired batches leave a sequence gap");
    assert_eq!(accumulator.next_timeout(), Some(at(1500)));
    assert_eq!(accumulator.handle_timeout(at(1500)).len(), 1);
    assert!(accumulator.is_empty());
}

#[test]
fn only_one_batch_is_in_flight_until_the_broker_knows_the_producer() {
    let mut accumulator = idempotent(Settings::default());
    push_batches(&mut accumulator, 0..3);
    let first = accumulator.take_ready(at(0), true);
    assert_eq!(first.iter().map(sequence).collect::<Vec<_>>(), [0], "the broker would accept any sequence");
    accumulator.complete_batch(at(1), &partition(0), first[0].id, rejected(ErrorCode::NotEnoughReplicas));
    let retried = accumulator.take_ready(at(200), true);
    assert_eq!(retried.iter().map(sequence).collect::<Vec<_>>(), [0]);
    accumulator.complete_batch(at(201), &partition(0), retried[0].id, appended(0));
    assert_eq!(accumulator.take_ready(at(201), true).len(), 2);
}

#[test]
fn batch_rejected_by_a_failed_log_may_be_appended() {
    let mut accumulator = known_to_broker(Settings::default());
    push_batches(&mut accumulator, 0..1);
    let sent = accumulator.take_ready(at(0), true);
    accumulator.complete_batch(at(1), &partition(0), sent[0].id, rejected(ErrorCode::KafkaStorageError));
    let retried = accumulator.take_ready(at(5000), true);
    let results = accumulator.complete_batch(
        at(5001),
        &partition(0),
        retried[0].id,
        rejected(ErrorCode::InvalidRecord),
    );
    assert!(results[0].result.as_ref().is_err_and(|error| error.may_be_appended), "{results:?}");
}

#[test]
fn a_producer_that_stops_at_a_failure_sends_nothing_after_it() {
    let full = || ProduceRejection {
        message: Some("the disk is full".into()),
        ..ErrorCode::KafkaStorageError.into()
    };
    let mut retrying = known_to_broker(Settings::default());
    push_batches(&mut retrying, 0..1);
    let sent = retrying.take_ready(at(0), true);
    assert!(
        retrying.complete_batch(at(1), &partition(0), sent[0].id, SendResult::Rejected(full())).is_empty(),
        "a full disk is retriable"
    );

    let mut accumulator = known_to_broker(Settings { stops_at_failure: true, ..Settings::default() });
    push_batches(&mut accumulator, 0..7);
    let sent = accumulator.take_ready(at(0), true);
    assert_eq!(sent.len(), 5);
    let results = accumulator.complete_batch(at(1), &partition(0), sent[0].id, SendResult::Rejected(full()));
    let Err(error) = &results[0].result else { panic!("a full disk fails the record") };
    assert_eq!(error.cause, FailureCause::Refused(ErrorCode::KafkaStorageError));
    assert_eq!(error.message.as_deref(), Some("the disk is full"));
    assert_eq!(accumulator.handle_timeout(at(1)).len(), 2, "the unsent batches fail");
    for batch in &sent[1..] {
        accumulator.complete_batch(at(2), &partition(0), batch.id, rejected(ErrorCode::NotLeaderOrFollower));
    }
    accumulator.push(at(2), &partition(1), &record(1), Token(9));
    let failures = accumulator.handle_timeout(at(2));
    let is_abandoned = |delivery: &RecordDelivery| match &delivery.result {
        Err(error) => error.cause == FailureCause::Abandoned && !error.may_be_appended,
        Ok(_) => false,
    };
    assert_eq!((failures.len(), failures.iter().all(is_abandoned)), (5, true));
    assert!(accumulator.is_empty() && !accumulator.needs_new_identity());
    assert!(accumulator.take_ready(at(5000), true).is_empty());
}

#[test]
fn errors_identify_the_invalid_record_and_the_cause_of_a_timeout() {
    let mut accumulator =
        known_to_broker(Settings { delivery_max: Duration::from_secs(1), ..Settings::default() });
    (0..3).for_each(|token| accumulator.push(at(0), &partition(0), &record(1), Token(token)));
    let sent = accumulator.take_ready(at(0), true);
    let rejection = ProduceRejection {
        message: Some("a record is not valid".into()),
        records: SortedMap::from([(1, "it needs a key".into())]),
        ..ErrorCode::InvalidRecord.into()
    };
    let results =
        accumulator.complete_batch(at(1), &partition(0), sent[0].id, SendResult::Rejected(rejection));
    let results = results.iter().map(|delivery| {
        let error = delivery.result.as_ref().expect_err("the batch is rejected");
        (error.is_at_fault, error.message.as_deref().expect("the error has a message"))
    });
    let others = (false, "a record is not valid");
    assert_eq!(results.collect::<Vec<_>>(), [others, (true, "it needs a key"), others]);

    accumulator.renew_identity(IDENTITY);
    accumulator.push(at(2), &partition(0), &record(1), Token(3));
    let sent = accumulator.take_ready(at(2), true);
    accumulator.complete_batch(at(3), &partition(0), sent[0].id, rejected(ErrorCode::NotEnoughReplicas));
    let expired = accumulator.handle_timeout(at(1002));
    let error = expired[0].result.as_ref().expect_err("the record has timed out");
    assert_eq!(error.cause, FailureCause::TimedOut);
    assert_eq!(error.message.as_deref(), Some("NOT_ENOUGH_REPLICAS"));
}

/// A model of a partition that validates sequence numbers as a broker does.
#[derive(Default)]
struct ModelPartition {
    next_sequence: i32,
    producer_id: i64,
    tokens: Vec<u64>,
}

impl ModelPartition {
    fn append(&mut self, bytes: &Bytes) -> SendResult {
        let header = BatchHeader::parse(bytes).unwrap();
        let sequence = header.base_sequence.0;
        if header.producer_id.0 != self.producer_id {
            // Accept any sequence from an unknown producer, whose state the broker may have dropped (KIP-360).
            (self.producer_id, self.next_sequence) = (header.producer_id.0, sequence);
        }
        if sequence + header.record_count <= self.next_sequence {
            return rejected(ErrorCode::DuplicateSequenceNumber);
        }
        if sequence != self.next_sequence {
            return rejected(ErrorCode::OutOfOrderSequenceNumber);
        }
        let base = self.tokens.len() as i64;
        self.next_sequence += header.record_count;
        for record in crate::batch::records(bytes).unwrap() {
            self.tokens.push(u64::from_be_bytes(record.unwrap().value.unwrap()[..8].try_into().unwrap()));
        }
        appended(base)
    }
}

proptest! {
    /// Under any mix of lost, rejected and delayed requests, every record has exactly one result, the log is in
    /// order and has no duplicates, and each delivered record is at its reported offset.
    #[test]
    fn every_record_has_exactly_one_result(steps in prop::collection::vec((0..8_u8, 0..4_u8), 1..200)) {
        let mut accumulator = idempotent(Settings { batch_bytes_max: 100, ..Settings::default() });
        let (mut log, mut in_flight, mut deliveries) = (ModelPartition::default(), Vec::<OutgoingBatch>::new(), Vec::new());
        let (mut now, mut pushed, mut identity) = (0, 0, 7);
        let fault_free = (0..40_u8).map(|n| (if n % 2 == 0 { 2 } else { 3 }, 0));
        for (step, index) in steps.into_iter().chain(fault_free.collect::<Vec<_>>().into_iter().cycle().take(4000)) {
            if pushed > 0 && accumulator.is_empty() && in_flight.is_empty() && step >= 2 {
                continue;
            }
            now += 60;
            match step {
                0 | 1 => {
                    let value = Bytes::from([&u64::to_be_bytes(pushed)[..], &[0; 20]].concat());
                    let record = NewRecord { value: Some(value), timestamp: Timestamp(1), ..NewRecord::default() };
                    accumulator.push(at(now), &partition(0), &record, Token(pushed));
                    pushed += 1;
                }
                2 => in_flight.extend(accumulator.take_ready(at(now), true)),
                // Requests arrive in the order sent; responses may arrive in any order.
                _ if in_flight.is_empty() => {}
                3 | 4 => {
                    let sent = in_flight.remove(0);
                    let outcome = log.append(&sent.bytes);
                    deliveries.extend(accumulator.complete_batch(at(now), &sent.partition, sent.id, outcome));
                }
                5 => {
                    let sent = in_flight.remove(0);
                    log.append(&sent.bytes);
                    deliveries.extend(accumulator.complete_batch(at(now), &sent.partition, sent.id, SendResult::Unknown));
                }
                6 => {
                    let sent = in_flight.remove(0);
                    let code = if index == 0 { ErrorCode::MessageTooLarge } else { ErrorCode::NotLeaderOrFollower };
                    deliveries.extend(accumulator.complete_batch(at(now), &sent.partition, sent.id, rejected(code)));
                }
                _ => {
                    let sent = in_flight.remove(0);
                    deliveries.extend(accumulator.complete_batch(at(now), &sent.partition, sent.id, SendResult::NotSent));
                }
            }
            if accumulator.needs_new_identity() {
                identity += 1;
                deliveries.extend(accumulator.renew_identity((ProducerId(identity), ProducerEpoch(0))));
            }
        }
        prop_assert!(accumulator.is_empty());
        prop_assert_eq!(accumulator.buffered_bytes(), 0);
        prop_assert!(log.tokens.is_sorted_by(|a, b| a < b), "in order, none twice: {:?}", log.tokens);
        let mut reported: Vec<u64> = deliveries.iter().map(|delivery| delivery.token.0).collect();
        reported.sort_unstable();
        prop_assert_eq!(reported, (0..pushed).collect::<Vec<_>>(), "exactly one result per record");
        for delivery in deliveries {
            match delivery.result {
                Ok(Offset(-1)) => prop_assert!(log.tokens.contains(&delivery.token.0)),
                Ok(offset) => prop_assert_eq!(log.tokens[offset.0 as usize], delivery.token.0),
                Err(error) if error.may_be_appended => {}
                Err(_) => prop_assert!(!log.tokens.contains(&delivery.token.0)),
            }
        }
    }
}

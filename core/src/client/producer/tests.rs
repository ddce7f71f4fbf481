//! Tests of the record accumulator: batching, ordering, retries, timeouts and idempotence.

use super::*;
use crate::batch::BatchHeader;
use proptest::prelude::*;

const IDENTITY: (ProducerId, ProducerEpoch) = (ProducerId(7), ProducerEpoch(0));

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

fn lane(partition: i32) -> Lane {
    Lane { topic: "t".into(), partition: PartitionIndex(partition) }
}

fn record(len: usize) -> NewRecord {
    NewRecord { value: Some(vec![b'x'; len].into()), timestamp: Timestamp(1), ..NewRecord::default() }
}

fn idempotent(settings: Settings) -> Accumulator {
    Accumulator::new(settings, Some(IDENTITY))
}

/// Creates an idempotent accumulator that has already delivered one record to partition 0, so that it may have
/// several batches in flight there.
fn known(settings: Settings) -> Accumulator {
    let mut accumulator = idempotent(settings);
    accumulator.push(at(0), &lane(0), &record(1), Token(100));
    let first = accumulator.take_ready(at(0), true);
    assert_eq!(accumulator.settle(at(0), &lane(0), first[0].id, appended(0)).len(), 1);
    accumulator
}

fn refused(code: ErrorCode) -> SendResult {
    SendResult::Refused(code.into())
}

/// Pushes one record per token to partition 0, each large enough to fill a batch.
fn push_batches(accumulator: &mut Accumulator, tokens: std::ops::Range<u64>) {
    for token in tokens {
        accumulator.push(at(0), &lane(0), &record(16 << 10), Token(token));
    }
}

fn sequence(outgoing: &Outgoing) -> i32 {
    BatchHeader::parse(&outgoing.bytes).unwrap().base_sequence.0
}

fn appended(base_offset: i64) -> SendResult {
    SendResult::Appended { base_offset: Offset(base_offset) }
}

#[test]
fn records_wait_for_company_until_the_linger_time() {
    let mut accumulator = idempotent(Settings::default());
    for token in 0..3 {
        accumulator.push(at(token), &lane(0), &record(10), Token(token));
    }
    assert!(accumulator.take_ready(at(4), false).is_empty());
    assert_eq!(accumulator.next_timeout(), Some(at(5)));
    let ready = accumulator.take_ready(at(5), false);
    let [outgoing] = &ready[..] else { panic!("one batch of three records: {ready:?}") };
    assert_eq!(BatchHeader::parse(&outgoing.bytes).unwrap().record_count, 3);
    let delivered = accumulator.settle(at(6), &outgoing.lane, outgoing.id, appended(40));
    let expected = (0..3).map(|n| Delivery { token: Token(n), result: Ok(Offset(40 + n as i64)) });
    assert_eq!(delivered, expected.collect::<Vec<_>>());
    assert!(accumulator.is_empty());
    assert_eq!(accumulator.buffered_bytes(), 0);
}

#[test]
fn full_batches_and_flushes_do_not_wait() {
    let mut accumulator = known(Settings::default());
    push_batches(&mut accumulator, 0..2);
    accumulator.push(at(0), &lane(1), &record(1), Token(9));
    assert_eq!(accumulator.take_ready(at(0), false).len(), 2);
    assert_eq!(accumulator.take_ready(at(0), true).len(), 1);
}

#[test]
fn a_failure_holds_back_what_is_behind_it_and_order_is_kept() {
    let mut accumulator = known(Settings::default());
    push_batches(&mut accumulator, 0..7);
    let first = accumulator.take_ready(at(0), true);
    assert_eq!(first.iter().map(sequence).collect::<Vec<_>>(), [1, 2, 3, 4, 5], "five batches are in flight");
    let mut settle = |n: usize, outcome| accumulator.settle(at(1), &lane(0), first[n].id, outcome);
    assert_eq!(settle(0, appended(0)).len(), 1);
    assert!(settle(1, SendResult::Unknown).is_empty());
    assert!(settle(2, refused(ErrorCode::OutOfOrderSequenceNumber)).is_empty(), "the batch only arrived too early");
    assert!(settle(4, refused(ErrorCode::OutOfOrderSequenceNumber)).is_empty());
    assert!(accumulator.take_ready(at(500), true).is_empty(), "one batch is still in flight");
    accumulator.settle(at(500), &lane(0), first[3].id, SendResult::NotSent);
    assert!(accumulator.take_ready(at(599), true).is_empty(), "the retry backoff has not ended");
    let again = accumulator.take_ready(at(600), true);
    assert_eq!(again.iter().map(sequence).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
    assert_eq!(again[0].bytes, first[1].bytes, "a retry sends identical bytes");
}

#[test]
fn a_partition_without_records_under_way_costs_nothing_and_keeps_its_sequence() {
    let mut accumulator = idempotent(Settings::default());
    for (token, expected) in [(0, 0), (1, 1)] {
        accumulator.push(at(0), &lane(0), &record(1), Token(token));
        let sent = accumulator.take_ready(at(0), true);
        assert_eq!(sent.iter().map(sequence).collect::<Vec<_>>(), [expected]);
        assert_eq!(accumulator.settle(at(1), &lane(0), sent[0].id, appended(0)).len(), 1);
        assert_eq!(accumulator.lanes.len(), 0);
    }
}

#[test]
fn a_duplicate_is_a_success() {
    let mut accumulator = idempotent(Settings::default());
    push_batches(&mut accumulator, 0..1);
    let sent = accumulator.take_ready(at(0), true);
    let outcome = refused(ErrorCode::DuplicateSequenceNumber);
    let delivered = accumulator.settle(at(1), &lane(0), sent[0].id, outcome);
    assert_eq!(delivered, [Delivery { token: Token(0), result: Ok(Offset(-1)) }]);
    assert!(!accumulator.wants_identity());
}

#[test]
fn a_lost_sequence_needs_a_new_identity() {
    let mut accumulator = known(Settings::default());
    push_batches(&mut accumulator, 0..7);
    let sent = accumulator.take_ready(at(0), true);
    let too_large = refused(ErrorCode::MessageTooLarge);
    assert_eq!(accumulator.settle(at(1), &lane(0), sent[0].id, too_large).len(), 1);
    assert!(!accumulator.wants_identity(), "four batches are in flight");
    for batch in &sent[1..] {
        accumulator.settle(at(1), &lane(0), batch.id, SendResult::Unknown);
    }
    assert!(accumulator.take_ready(at(1000), true).is_empty());
    assert!(accumulator.wants_identity());
    let given_up = accumulator.renew_identity((ProducerId(8), ProducerEpoch(0)));
    let abandoned = DeliveryError {
        cause: FailureCause::Abandoned,
        may_be_appended: true,
        message: None,
        is_at_fault: true,
    };
    assert!(given_up.iter().all(|delivery| delivery.result == Err(abandoned.clone())));
    assert_eq!(given_up.len(), 4);
    let next = accumulator.take_ready(at(1000), true);
    assert_eq!(next.iter().map(sequence).collect::<Vec<_>>(), [0], "unsent batches restart at sequence 0");
    assert_eq!(BatchHeader::parse(&next[0].bytes).unwrap().producer_id, ProducerId(8));
}

#[test]
fn what_takes_too_long_is_given_up() {
    let mut accumulator = known(Settings { delivery_max: Duration::from_secs(1), ..Settings::default() });
    push_batches(&mut accumulator, 0..2);
    let sent = accumulator.take_ready(at(0), false);
    accumulator.settle(at(1), &lane(0), sent[0].id, SendResult::NotSent);
    accumulator.push(at(500), &lane(1), &record(1), Token(9));
    assert_eq!(accumulator.handle_timeout(at(999)), []);
    accumulator.settle(at(999), &lane(0), sent[1].id, SendResult::NotSent);
    let late = accumulator.handle_timeout(at(1000));
    assert_eq!(late.iter().map(|delivery| delivery.token.0).collect::<Vec<_>>(), [0, 1]);
    assert!(accumulator.wants_identity(), "the expired batches leave a sequence gap");
    assert_eq!(accumulator.next_timeout(), Some(at(1500)));
    assert_eq!(accumulator.handle_timeout(at(1500)).len(), 1);
    assert!(accumulator.is_empty());
}

#[test]
fn a_broker_that_does_not_know_the_producer_gets_one_batch_first() {
    let mut accumulator = idempotent(Settings::default());
    push_batches(&mut accumulator, 0..3);
    let first = accumulator.take_ready(at(0), true);
    assert_eq!(first.iter().map(sequence).collect::<Vec<_>>(), [0], "the broker would accept any sequence");
    accumulator.settle(at(1), &lane(0), first[0].id, refused(ErrorCode::NotEnoughReplicas));
    let again = accumulator.take_ready(at(200), true);
    assert_eq!(again.iter().map(sequence).collect::<Vec<_>>(), [0]);
    accumulator.settle(at(201), &lane(0), again[0].id, appended(0));
    assert_eq!(accumulator.take_ready(at(201), true).len(), 2);
}

#[test]
fn a_batch_that_a_failed_log_has_refused_may_be_appended() {
    let mut accumulator = known(Settings::default());
    push_batches(&mut accumulator, 0..1);
    let sent = accumulator.take_ready(at(0), true);
    accumulator.settle(at(1), &lane(0), sent[0].id, refused(ErrorCode::KafkaStorageError));
    let again = accumulator.take_ready(at(5000), true);
    let told = accumulator.settle(at(5001), &lane(0), again[0].id, refused(ErrorCode::InvalidRecord));
    assert!(told[0].result.as_ref().is_err_and(|error| error.may_be_appended), "{told:?}");
}

#[test]
fn a_producer_that_stops_at_a_failure_sends_nothing_after_it() {
    let full =
        || ProduceRefusal { message: Some("the disk is full".into()), ..ErrorCode::KafkaStorageError.into() };
    let mut patient = known(Settings::default());
    push_batches(&mut patient, 0..1);
    let sent = patient.take_ready(at(0), true);
    assert!(
        patient.settle(at(1), &lane(0), sent[0].id, SendResult::Refused(full())).is_empty(),
        "a full disk is retriable"
    );

    let mut accumulator = known(Settings { stops_at_failure: true, ..Settings::default() });
    push_batches(&mut accumulator, 0..7);
    let sent = accumulator.take_ready(at(0), true);
    assert_eq!(sent.len(), 5);
    let told = accumulator.settle(at(1), &lane(0), sent[0].id, SendResult::Refused(full()));
    let Err(error) = &told[0].result else { panic!("a full disk fails the record") };
    assert_eq!(error.cause, FailureCause::Refused(ErrorCode::KafkaStorageError));
    assert_eq!(error.message.as_deref(), Some("the disk is full"));
    assert_eq!(accumulator.handle_timeout(at(1)).len(), 2, "the unsent batches fail");
    for batch in &sent[1..] {
        accumulator.settle(at(2), &lane(0), batch.id, refused(ErrorCode::NotLeaderOrFollower));
    }
    accumulator.push(at(2), &lane(1), &record(1), Token(9));
    let given_up = accumulator.handle_timeout(at(2));
    let is_abandoned = |delivery: &Delivery| match &delivery.result {
        Err(error) => error.cause == FailureCause::Abandoned && !error.may_be_appended,
        Ok(_) => false,
    };
    assert_eq!((given_up.len(), given_up.iter().all(is_abandoned)), (5, true));
    assert!(accumulator.is_empty() && !accumulator.wants_identity());
    assert!(accumulator.take_ready(at(5000), true).is_empty());
}

#[test]
fn the_broker_names_the_record_at_fault_and_the_reason_of_a_long_wait() {
    let mut accumulator = known(Settings { delivery_max: Duration::from_secs(1), ..Settings::default() });
    (0..3).for_each(|token| accumulator.push(at(0), &lane(0), &record(1), Token(token)));
    let sent = accumulator.take_ready(at(0), true);
    let refusal = ProduceRefusal {
        message: Some("a record is not valid".into()),
        records: SortedMap::from([(1, "it needs a key".into())]),
        ..ErrorCode::InvalidRecord.into()
    };
    let told = accumulator.settle(at(1), &lane(0), sent[0].id, SendResult::Refused(refusal));
    let told = told.iter().map(|delivery| {
        let error = delivery.result.as_ref().expect_err("the batch is rejected");
        (error.is_at_fault, error.message.as_deref().expect("the error has a message"))
    });
    let others = (false, "a record is not valid");
    assert_eq!(told.collect::<Vec<_>>(), [others, (true, "it needs a key"), others]);

    accumulator.renew_identity(IDENTITY);
    accumulator.push(at(2), &lane(0), &record(1), Token(3));
    let sent = accumulator.take_ready(at(2), true);
    accumulator.settle(at(3), &lane(0), sent[0].id, refused(ErrorCode::NotEnoughReplicas));
    let late = accumulator.handle_timeout(at(1002));
    let error = late[0].result.as_ref().expect_err("the record has timed out");
    assert_eq!(error.cause, FailureCause::TimedOut);
    assert_eq!(error.message.as_deref(), Some("NOT_ENOUGH_REPLICAS"));
}

/// A model of a partition that validates sequence numbers as a broker does.
#[derive(Default)]
struct Log {
    sequence_next: i32,
    producer_id: i64,
    tokens: Vec<u64>,
}

impl Log {
    fn append(&mut self, bytes: &Bytes) -> SendResult {
        let header = BatchHeader::parse(bytes).unwrap();
        let sequence = header.base_sequence.0;
        if header.producer_id.0 != self.producer_id {
            // Accept any sequence from an unknown producer, whose state the broker may have dropped (KIP-360).
            (self.producer_id, self.sequence_next) = (header.producer_id.0, sequence);
        }
        if sequence + header.record_count <= self.sequence_next {
            return refused(ErrorCode::DuplicateSequenceNumber);
        }
        if sequence != self.sequence_next {
            return refused(ErrorCode::OutOfOrderSequenceNumber);
        }
        let base = self.tokens.len() as i64;
        self.sequence_next += header.record_count;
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
    fn every_record_has_one_fate(steps in prop::collection::vec((0..8_u8, 0..4_u8), 1..200)) {
        let mut accumulator = idempotent(Settings { batch_bytes_max: 100, ..Settings::default() });
        let (mut log, mut out, mut fates) = (Log::default(), Vec::<Outgoing>::new(), Vec::new());
        let (mut now, mut pushed, mut identity) = (0, 0, 7);
        let quiet = (0..40_u8).map(|n| (if n % 2 == 0 { 2 } else { 3 }, 0));
        for (step, index) in steps.into_iter().chain(quiet.collect::<Vec<_>>().into_iter().cycle().take(4000)) {
            if pushed > 0 && accumulator.is_empty() && out.is_empty() && step >= 2 {
                continue;
            }
            now += 60;
            match step {
                0 | 1 => {
                    let value = Bytes::from([&u64::to_be_bytes(pushed)[..], &[0; 20]].concat());
                    let record = NewRecord { value: Some(value), timestamp: Timestamp(1), ..NewRecord::default() };
                    accumulator.push(at(now), &lane(0), &record, Token(pushed));
                    pushed += 1;
                }
                2 => out.extend(accumulator.take_ready(at(now), true)),
                // Requests arrive in the order sent; responses may arrive in any order.
                _ if out.is_empty() => {}
                3 | 4 => {
                    let sent = out.remove(0);
                    let outcome = log.append(&sent.bytes);
                    fates.extend(accumulator.settle(at(now), &sent.lane, sent.id, outcome));
                }
                5 => {
                    let sent = out.remove(0);
                    log.append(&sent.bytes);
                    fates.extend(accumulator.settle(at(now), &sent.lane, sent.id, SendResult::Unknown));
                }
                6 => {
                    let sent = out.remove(0);
                    let code = if index == 0 { ErrorCode::MessageTooLarge } else { ErrorCode::NotLeaderOrFollower };
                    fates.extend(accumulator.settle(at(now), &sent.lane, sent.id, refused(code)));
                }
                _ => {
                    let sent = out.remove(0);
                    fates.extend(accumulator.settle(at(now), &sent.lane, sent.id, SendResult::NotSent));
                }
            }
            if accumulator.wants_identity() {
                identity += 1;
                fates.extend(accumulator.renew_identity((ProducerId(identity), ProducerEpoch(0))));
            }
        }
        prop_assert!(accumulator.is_empty());
        prop_assert_eq!(accumulator.buffered_bytes(), 0);
        prop_assert!(log.tokens.is_sorted_by(|a, b| a < b), "in order, none twice: {:?}", log.tokens);
        let mut told: Vec<u64> = fates.iter().map(|fate| fate.token.0).collect();
        told.sort_unstable();
        prop_assert_eq!(told, (0..pushed).collect::<Vec<_>>(), "exactly one result per record");
        for fate in fates {
            match fate.result {
                Ok(Offset(-1)) => prop_assert!(log.tokens.contains(&fate.token.0)),
                Ok(offset) => prop_assert_eq!(log.tokens[offset.0 as usize], fate.token.0),
                Err(error) if error.may_be_appended => {}
                Err(_) => prop_assert!(!log.tokens.contains(&fate.token.0)),
            }
        }
    }
}

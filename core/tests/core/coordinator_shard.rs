//! Tests `CoordinatorShard` independently of groups, with a trivial coordinator whose only state is a sum that
//! must match the log.

use bytes::Bytes;
use highwater_core::coordinator::{
    AppendId, Coordinator, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord, CoordinatorShard, LoadId,
    ReplayError, ShardConfig, ShardEffect, ShardInput, ShardPhase,
};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{self, LeaderAssignment, Replica, ReplicaRecovery, ReplicaSettings};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use std::convert::Infallible;
use std::time::Duration;

/// A coordinator that adds the numbers of each request to a durable sum and replies with the sum. Zero appends
/// no record, so a request of `[0]` only reads.
#[derive(Debug)]
struct SumCoordinator;

type SumReply = Result<u64, ErrorCode>;

fn add(n: u64) -> CoordinatorRecord {
    CoordinatorRecord { key: Bytes::copy_from_slice(&n.to_be_bytes()), value: Some(Bytes::new()) }
}

fn load(load: u64, records: Vec<CoordinatorRecord>) -> ShardInput<SumCoordinator> {
    ShardInput::Load {
        load: LoadId(load),
        records: records.into_iter().map(CoordinatorLogEntry::non_transactional).collect(),
    }
}

impl Coordinator for SumCoordinator {
    type Durable = u64;
    type Volatile = ();
    type Request = Vec<u64>;
    type Reply = SumReply;
    type Timer = ();
    type Event = Infallible;

    fn owns_record_type(_: i16) -> bool {
        true
    }

    fn replay(durable: &mut u64, logged: CoordinatorLogEntry<&CoordinatorRecord>) -> Result<(), ReplayError> {
        let Some(record) = logged.record() else { return Ok(()) };
        match record.key.len() {
            8 => *durable += u64::from_be_bytes(record.key[..].try_into().expect("eight bytes")),
            2 => return Err(ReplayError::UnknownType(7)),
            _ => return Err(ReplayError::Malformed("not a number")),
        }
        Ok(())
    }

    fn start(&self, _: Now, _: &u64, _: &mut CoordinatorPlan<Self>) {}

    fn plan(
        &self,
        _: Now,
        (): &mut (),
        sum: &u64,
        token: Token,
        request: Vec<u64>,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        for n in request.iter().filter(|n| **n > 0) {
            plan.append(add(*n));
        }
        plan.reply_after_commit(token, Ok(sum + request.iter().sum::<u64>()));
    }

    fn plan_timeout(&self, _: Now, (): &mut (), _: &u64, (): (), _: &mut CoordinatorPlan<Self>) {}

    fn abandon((): (), _: ErrorCode) -> Vec<(Token, SumReply)> {
        Vec::new()
    }

    fn reject(_: Vec<u64>, error: ErrorCode) -> SumReply {
        Err(error)
    }

    fn fail(_: SumReply, error: ErrorCode) -> SumReply {
        Err(error)
    }

    fn assert_invariants(&self, (): &(), _: &u64) {}
}

const EPOCH: LeaderEpoch = LeaderEpoch(4);

/// A `CoordinatorShard` (the coordinator of one partition of an internal topic) under test, with a manual
/// clock.
struct ShardHarness {
    shard: CoordinatorShard<SumCoordinator>,
    now_ms: u64,
}

impl ShardHarness {
    fn new(append_bytes_max: usize) -> Self {
        let config = ShardConfig { append_bytes_max, ..ShardConfig::default() };
        Self { shard: CoordinatorShard::new(SumCoordinator, config), now_ms: 0 }
    }

    /// Returns a harness whose coordinator has become leader, has loaded `log` with all records committed, and
    /// serves requests. `append_bytes_max` limits the size of each batch that it appends.
    fn loaded(append_bytes_max: usize, log: Vec<CoordinatorRecord>) -> Self {
        let mut shard = Self::new(append_bytes_max);
        let end = Offset(i64::try_from(log.len()).expect("few"));
        assert_eq!(shard.handle(ShardInput::Leadership(Some(EPOCH))), ["load 1"]);
        shard.handle(load(1, log));
        shard.handle(ShardInput::LoadFinished { load: LoadId(1), end });
        shard.handle(ShardInput::HighWatermark(end));
        assert_eq!(shard.shard.phase(), ShardPhase::Active);
        shard
    }

    fn now(&self) -> Now {
        let mono = Instant::ZERO + Duration::from_millis(self.now_ms);
        Now { mono, wall: Timestamp(0) }
    }

    /// Passes `input` to the `CoordinatorShard` under test, checks its invariants, and returns the resulting
    /// effects as text.
    fn handle(&mut self, input: ShardInput<SumCoordinator>) -> Vec<String> {
        let mut out = Outbox::new();
        self.shard.handle(self.now(), input, &mut out);
        self.shard.assert_invariants();
        format_effects(&mut out)
    }

    fn send_request(&mut self, token: u64, request: &[u64]) -> Vec<String> {
        self.handle(ShardInput::Request { token: Token(token), request: request.to_vec() })
    }

    fn advance_ms(&mut self, ms: u64) -> Vec<String> {
        self.now_ms += ms;
        let mut out = Outbox::new();
        self.shard.handle_timeout(self.now(), &mut out);
        self.shard.assert_invariants();
        format_effects(&mut out)
    }
}

fn format_effects(out: &mut Outbox<ShardEffect<SumCoordinator>>) -> Vec<String> {
    let line = |effect: ShardEffect<SumCoordinator>| match effect {
        ShardEffect::Load { load } => format!("load {}", load.0),
        ShardEffect::SendMarkers(..) => panic!("this coordinator has no transactions"),
        ShardEffect::Append { id, epoch, records } => {
            assert_eq!(epoch, EPOCH);
            format!("append {}: {} records", id.0, records.len())
        }
        ShardEffect::Reply { token, reply: Ok(sum) } => format!("{} <- {sum}", token.0),
        ShardEffect::Reply { token, reply: Err(error) } => format!("{} <- {}", token.0, error.name()),
        ShardEffect::Event(never) => match never {},
        ShardEffect::ReplayFailed(error) => format!("{error:?}"),
    };
    out.drain().map(line).collect()
}

const NO_EFFECTS: [&str; 0] = [];

#[test]
fn plans_see_uncommitted_state_and_replies_wait_for_the_high_watermark() {
    let mut shard = ShardHarness::loaded(1000, vec![add(10)]);
    assert_eq!(shard.send_request(1, &[0]), ["1 <- 10"]);
    assert_eq!(shard.send_request(2, &[1]), ["append 2: 1 records"]);
    assert_eq!(
        shard.send_request(3, &[0]),
        NO_EFFECTS,
        "request 3 reads the write of request 2, so it waits for the same commit"
    );
    assert_eq!(shard.handle(ShardInput::Appended { id: AppendId(2), end: Offset(2) }), NO_EFFECTS);
    assert_eq!(shard.handle(ShardInput::HighWatermark(Offset(1))), NO_EFFECTS);
    assert_eq!(shard.handle(ShardInput::HighWatermark(Offset(2))), ["2 <- 11", "3 <- 11"]);
}

#[test]
fn one_append_is_in_flight_and_the_next_batches_the_queued_records() {
    let mut shard = ShardHarness::loaded(61 + 3 * 19, vec![]);
    assert_eq!(shard.send_request(1, &[1]), ["append 2: 1 records"]);
    for token in 2..=5 {
        assert_eq!(shard.send_request(token, &[1]), NO_EFFECTS);
    }
    // The header needs 61 bytes and each record 19, so three records fit.
    let appended = shard.handle(ShardInput::Appended { id: AppendId(2), end: Offset(1) });
    assert_eq!(appended, ["append 5: 3 records"]);
    assert_eq!(
        shard.handle(ShardInput::Appended { id: AppendId(5), end: Offset(4) }),
        ["append 6: 1 records"]
    );
    assert_eq!(shard.handle(ShardInput::Appended { id: AppendId(6), end: Offset(5) }), NO_EFFECTS);
    let committed = shard.handle(ShardInput::HighWatermark(Offset(4)));
    assert_eq!(committed, ["1 <- 1", "2 <- 2", "3 <- 3", "4 <- 4"]);
    assert_eq!(shard.handle(ShardInput::HighWatermark(Offset(5))), ["5 <- 5"]);
}

#[test]
fn a_plan_too_large_for_one_batch_is_split_and_replies_after_its_last_part() {
    let mut shard = ShardHarness::loaded(61 + 2 * 19, vec![]);
    assert_eq!(shard.send_request(1, &[1, 1, 1]), ["append 2: 2 records"]);
    shard.handle(ShardInput::HighWatermark(Offset(9)));
    assert_eq!(
        shard.handle(ShardInput::Appended { id: AppendId(2), end: Offset(2) }),
        ["append 3: 1 records"]
    );
    assert_eq!(shard.handle(ShardInput::Appended { id: AppendId(3), end: Offset(3) }), ["1 <- 3"]);
}

#[test]
pub(crate) fn after_a_failed_append_the_log_is_read_again() {
    let mut shard = ShardHarness::loaded(1000, vec![add(10)]);
    shard.send_request(1, &[1]);
    shard.send_request(2, &[1]);
    let failed =
        shard.handle(ShardInput::AppendFailed { id: AppendId(2), error: ErrorCode::NotEnoughReplicas });
    assert_eq!(failed, ["1 <- COORDINATOR_NOT_AVAILABLE", "2 <- COORDINATOR_NOT_AVAILABLE", "load 2"]);
    assert_eq!(shard.send_request(3, &[0]), ["3 <- COORDINATOR_LOAD_IN_PROGRESS"]);
    // Records from the first load arrive late.
    shard.handle(load(1, vec![add(99)]));
    shard.handle(ShardInput::LoadFinished { load: LoadId(1), end: Offset(1) });
    assert_eq!(shard.shard.phase(), ShardPhase::Loading);
    shard.handle(load(2, vec![add(10)]));
    shard.handle(ShardInput::LoadFinished { load: LoadId(2), end: Offset(1) });
    assert_eq!(shard.send_request(4, &[0]), ["4 <- 10"]);
}

#[test]
fn a_coordinator_stays_unloaded_after_a_log_failure_even_in_a_new_leader_epoch() {
    let recovered = ReplicaRecovery::from_log_start(Offset(0)).finish(Offset(0), Offset(0));
    let mut replica =
        Replica::new(TopicPartition::default(), BrokerId(1), ReplicaSettings::default(), recovered);
    let mut shard = ShardHarness::new(1000);
    let lead = |leader_epoch| {
        replica::ReplicaInput::Lead(LeaderAssignment {
            leader_epoch: LeaderEpoch(leader_epoch),
            partition_epoch: PartitionEpoch(leader_epoch),
            replication_factor: 1,
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            elr: Vec::new(),
        })
    };
    // Pass the replica's leader epoch to the shard after each input, as `PartitionCell` does.
    let mut step = |shard: &mut ShardHarness, input| {
        replica.handle(shard.now(), input, &mut Outbox::new());
        shard.handle(ShardInput::Leadership(replica.leader_epoch()))
    };
    assert_eq!(step(&mut shard, lead(1)), ["load 1"]);
    shard.handle(ShardInput::LoadFinished { load: LoadId(1), end: Offset(0) });
    assert_eq!(shard.send_request(1, &[0]), ["1 <- 0"]);
    assert_eq!(step(&mut shard, replica::ReplicaInput::FlushFailed), NO_EFFECTS);
    assert_eq!(shard.send_request(2, &[0]), ["2 <- NOT_COORDINATOR"]);
    // The controller has not learned of the failure yet.
    assert_eq!(step(&mut shard, lead(2)), NO_EFFECTS);
    assert_eq!(shard.send_request(3, &[0]), ["3 <- NOT_COORDINATOR"]);
    assert_eq!(shard.shard.leader_epoch(), None);
}

#[test]
pub(crate) fn a_late_append_result_from_an_earlier_epoch_is_ignored() {
    let mut shard = ShardHarness::loaded(1000, vec![]);
    assert_eq!(shard.send_request(1, &[1]), ["append 2: 1 records"]);
    assert_eq!(shard.handle(ShardInput::Leadership(None)), ["1 <- NOT_COORDINATOR"]);
    assert_eq!(shard.handle(ShardInput::Leadership(Some(EPOCH))), ["load 2"]);
    shard.handle(ShardInput::LoadFinished { load: LoadId(2), end: Offset(0) });
    assert_eq!(shard.send_request(2, &[5]), ["append 4: 1 records"]);
    // GC-04: the result of the old append neither fails nor commits the new one.
    assert_eq!(
        shard.handle(ShardInput::AppendFailed { id: AppendId(2), error: ErrorCode::UnknownServerError }),
        NO_EFFECTS
    );
    assert_eq!(shard.handle(ShardInput::Appended { id: AppendId(2), end: Offset(1) }), NO_EFFECTS);
    shard.handle(ShardInput::HighWatermark(Offset(1)));
    assert_eq!(shard.handle(ShardInput::Appended { id: AppendId(4), end: Offset(1) }), ["2 <- 5"]);
}

#[test]
fn state_loaded_above_the_high_watermark_is_not_returned_until_committed() {
    let mut shard = ShardHarness::new(1000);
    shard.handle(ShardInput::HighWatermark(Offset(1)));
    shard.handle(ShardInput::Leadership(Some(EPOCH)));
    shard.handle(load(1, vec![add(10), add(1)]));
    shard.handle(ShardInput::LoadFinished { load: LoadId(1), end: Offset(2) });
    assert_eq!(shard.send_request(1, &[0]), NO_EFFECTS);
    assert_eq!(shard.handle(ShardInput::HighWatermark(Offset(2))), ["1 <- 11"]);
}

#[test]
fn a_reply_that_waits_for_a_commit_times_out() {
    let mut shard = ShardHarness::loaded(1000, vec![]);
    shard.send_request(1, &[1]);
    assert_eq!(shard.advance_ms(4_999), NO_EFFECTS);
    assert_eq!(shard.advance_ms(1), ["1 <- COORDINATOR_NOT_AVAILABLE"]);
    // The record can still be committed after the timeout.
    shard.handle(ShardInput::Appended { id: AppendId(2), end: Offset(1) });
    shard.handle(ShardInput::HighWatermark(Offset(1)));
    assert_eq!(shard.send_request(2, &[0]), ["2 <- 1"]);
}

#[test]
fn a_failed_load_is_retried() {
    let mut shard = ShardHarness::new(1000);
    shard.handle(ShardInput::Leadership(Some(EPOCH)));
    assert_eq!(shard.handle(ShardInput::LoadFailed { load: LoadId(1) }), NO_EFFECTS);
    assert_eq!(shard.shard.phase(), ShardPhase::Failed);
    assert_eq!(shard.send_request(1, &[0]), ["1 <- NOT_COORDINATOR"]);
    assert_eq!(shard.advance_ms(1_000), ["load 2"]);
    let malformed = CoordinatorRecord { key: Bytes::from_static(b"x"), value: None };
    let effects = shard.handle(load(2, vec![add(1), malformed]));
    assert_eq!(effects, [r#"Malformed("not a number")"#]);
    assert_eq!(shard.advance_ms(1_000), ["load 3"]);
    // A record type from a newer release is skipped (KIP-915).
    let newer = CoordinatorRecord { key: Bytes::from_static(b"xx"), value: None };
    let effects = shard.handle(load(3, vec![newer, add(1)]));
    assert_eq!(effects, ["UnknownType(7)"]);
    shard.handle(ShardInput::LoadFinished { load: LoadId(3), end: Offset(2) });
    shard.handle(ShardInput::HighWatermark(Offset(2)));
    assert_eq!(shard.send_request(2, &[0]), ["2 <- 1"]);
}

#[test]
fn a_repeated_leadership_notification_changes_nothing() {
    let mut shard = ShardHarness::loaded(1000, vec![add(3)]);
    assert_eq!(shard.handle(ShardInput::Leadership(Some(EPOCH))), NO_EFFECTS);
    assert_eq!(shard.send_request(1, &[0]), ["1 <- 3"]);
    assert_eq!(shard.handle(ShardInput::Leadership(Some(LeaderEpoch(5)))), ["load 2"]);
}

#[test]
fn a_second_failed_append_without_a_waiting_client_delays_the_reload() {
    let append_failed =
        |id| ShardInput::AppendFailed { id: AppendId(id), error: ErrorCode::NotEnoughReplicas };
    let mut shard = ShardHarness::loaded(1000, vec![]);
    shard.send_request(1, &[1]);
    shard.handle(append_failed(2));
    shard.handle(ShardInput::LoadFinished { load: LoadId(2), end: Offset(0) });
    shard.send_request(2, &[1]);
    assert_eq!(shard.advance_ms(60_000), ["2 <- COORDINATOR_NOT_AVAILABLE"]);
    assert_eq!(shard.handle(append_failed(4)), NO_EFFECTS);
    assert_eq!(shard.advance_ms(1000), ["load 3"]);
}

//! Tests `CoordinatorShard` independently of groups, with a trivial coordinator whose only state is a sum that
//! must match the log.

use bytes::Bytes;
use highwater_core::coordinator::{
    AppendId, Coordinator, CoordinatorShard, Effect, Input, LoadId, Logged, Phase, Plan, Record, ReplayError,
    ShardConfig,
};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{self, Leadership, Recovery, Replica, Settings};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use std::convert::Infallible;
use std::time::Duration;

/// A coordinator that adds the numbers of each request to a durable sum and replies with the sum. Zero appends
/// no record, so a request of `[0]` only reads.
#[derive(Debug)]
struct Adder;

type Answer = Result<u64, ErrorCode>;

fn add(n: u64) -> Record {
    Record { key: Bytes::copy_from_slice(&n.to_be_bytes()), value: Some(Bytes::new()) }
}

fn load(load: u64, records: Vec<Record>) -> Input<Adder> {
    Input::Load { load: LoadId(load), records: records.into_iter().map(Logged::plain).collect() }
}

impl Coordinator for Adder {
    type Durable = u64;
    type Volatile = ();
    type Request = Vec<u64>;
    type Reply = Answer;
    type Timer = ();
    type Event = Infallible;

    fn is_own(_: i16) -> bool {
        true
    }

    fn replay(durable: &mut u64, logged: Logged<&Record>) -> Result<(), ReplayError> {
        let Some(record) = logged.record() else { return Ok(()) };
        match record.key.len() {
            8 => *durable += u64::from_be_bytes(record.key[..].try_into().expect("eight bytes")),
            2 => return Err(ReplayError::UnknownType(7)),
            _ => return Err(ReplayError::Malformed("not a number")),
        }
        Ok(())
    }

    fn start(&self, _: Now, _: &u64, _: &mut Plan<Self>) {}

    fn plan(&self, _: Now, (): &mut (), sum: &u64, token: Token, request: Vec<u64>, plan: &mut Plan<Self>) {
        for n in request.iter().filter(|n| **n > 0) {
            plan.append(add(*n));
        }
        plan.reply_committed(token, Ok(sum + request.iter().sum::<u64>()));
    }

    fn plan_timeout(&self, _: Now, (): &mut (), _: &u64, (): (), _: &mut Plan<Self>) {}

    fn abandon((): (), _: ErrorCode) -> Vec<(Token, Answer)> {
        Vec::new()
    }

    fn refuse(_: Vec<u64>, error: ErrorCode) -> Answer {
        Err(error)
    }

    fn fail(_: Answer, error: ErrorCode) -> Answer {
        Err(error)
    }

    fn assert_invariants(&self, (): &(), _: &u64) {}
}

const EPOCH: LeaderEpoch = LeaderEpoch(4);

/// A coordinator shard under test, with a manual clock.
struct Shard {
    shard: CoordinatorShard<Adder>,
    now_ms: u64,
}

impl Shard {
    fn new(append_bytes_max: usize) -> Self {
        let config = ShardConfig { append_bytes_max, ..ShardConfig::default() };
        Self { shard: CoordinatorShard::new(Adder, config), now_ms: 0 }
    }

    /// Returns an active shard that has loaded `log`, with all of its records committed.
    fn loaded(append_bytes_max: usize, log: Vec<Record>) -> Self {
        let mut shard = Self::new(append_bytes_max);
        let end = Offset(i64::try_from(log.len()).expect("few"));
        assert_eq!(shard.tell(Input::Leads(Some(EPOCH))), ["load 1"]);
        shard.tell(load(1, log));
        shard.tell(Input::LoadFinished { load: LoadId(1), end });
        shard.tell(Input::HighWatermark(end));
        assert_eq!(shard.shard.phase(), Phase::Active);
        shard
    }

    fn now(&self) -> Now {
        let mono = Instant::ZERO + Duration::from_millis(self.now_ms);
        Now { mono, wall: Timestamp(0) }
    }

    /// Passes `input` to the shard and returns the resulting effects as text.
    fn tell(&mut self, input: Input<Adder>) -> Vec<String> {
        let mut out = Outbox::new();
        self.shard.handle(self.now(), input, &mut out);
        self.shard.assert_invariants();
        told(&mut out)
    }

    fn ask(&mut self, token: u64, request: &[u64]) -> Vec<String> {
        self.tell(Input::Request { token: Token(token), request: request.to_vec() })
    }

    fn wait_ms(&mut self, ms: u64) -> Vec<String> {
        self.now_ms += ms;
        let mut out = Outbox::new();
        self.shard.handle_timeout(self.now(), &mut out);
        self.shard.assert_invariants();
        told(&mut out)
    }
}

fn told(out: &mut Outbox<Effect<Adder>>) -> Vec<String> {
    let line = |effect: Effect<Adder>| match effect {
        Effect::Load { load } => format!("load {}", load.0),
        Effect::Markers(..) => panic!("this coordinator has no transactions"),
        Effect::Append { id, epoch, records } => {
            assert_eq!(epoch, EPOCH);
            format!("append {}: {} records", id.0, records.len())
        }
        Effect::Reply { token, reply: Ok(sum) } => format!("{} <- {sum}", token.0),
        Effect::Reply { token, reply: Err(error) } => format!("{} <- {}", token.0, error.name()),
        Effect::Event(never) => match never {},
        Effect::ReplayFailed(error) => format!("{error:?}"),
    };
    out.drain().map(line).collect()
}

const NOTHING: [&str; 0] = [];

#[test]
fn decisions_build_on_decisions_and_answers_wait_for_the_high_watermark() {
    let mut shard = Shard::loaded(1000, vec![add(10)]);
    assert_eq!(shard.ask(1, &[0]), ["1 <- 10"]);
    assert_eq!(shard.ask(2, &[1]), ["append 2: 1 records"]);
    assert_eq!(shard.ask(3, &[0]), NOTHING, "request 3 reads the write of request 2, so it waits for the same commit");
    assert_eq!(shard.tell(Input::Appended { id: AppendId(2), end: Offset(2) }), NOTHING);
    assert_eq!(shard.tell(Input::HighWatermark(Offset(1))), NOTHING);
    assert_eq!(shard.tell(Input::HighWatermark(Offset(2))), ["2 <- 11", "3 <- 11"]);
}

#[test]
fn one_append_is_in_flight_and_the_next_takes_all_that_piled_up() {
    let mut shard = Shard::loaded(61 + 3 * 19, vec![]);
    assert_eq!(shard.ask(1, &[1]), ["append 2: 1 records"]);
    for token in 2..=5 {
        assert_eq!(shard.ask(token, &[1]), NOTHING);
    }
    // The header needs 61 bytes and each record 19, so three records fit.
    let appended = shard.tell(Input::Appended { id: AppendId(2), end: Offset(1) });
    assert_eq!(appended, ["append 5: 3 records"]);
    assert_eq!(shard.tell(Input::Appended { id: AppendId(5), end: Offset(4) }), ["append 6: 1 records"]);
    assert_eq!(shard.tell(Input::Appended { id: AppendId(6), end: Offset(5) }), NOTHING);
    let committed = shard.tell(Input::HighWatermark(Offset(4)));
    assert_eq!(committed, ["1 <- 1", "2 <- 2", "3 <- 3", "4 <- 4"]);
    assert_eq!(shard.tell(Input::HighWatermark(Offset(5))), ["5 <- 5"]);
}

#[test]
fn a_plan_too_large_for_one_batch_is_cut_and_answered_with_its_last_piece() {
    let mut shard = Shard::loaded(61 + 2 * 19, vec![]);
    assert_eq!(shard.ask(1, &[1, 1, 1]), ["append 2: 2 records"]);
    shard.tell(Input::HighWatermark(Offset(9)));
    assert_eq!(shard.tell(Input::Appended { id: AppendId(2), end: Offset(2) }), ["append 3: 1 records"]);
    assert_eq!(shard.tell(Input::Appended { id: AppendId(3), end: Offset(3) }), ["1 <- 3"]);
}

#[test]
pub(crate) fn after_a_failed_append_the_log_is_read_again() {
    let mut shard = Shard::loaded(1000, vec![add(10)]);
    shard.ask(1, &[1]);
    shard.ask(2, &[1]);
    let failed = shard.tell(Input::AppendFailed { id: AppendId(2), error: ErrorCode::NotEnoughReplicas });
    assert_eq!(failed, ["1 <- COORDINATOR_NOT_AVAILABLE", "2 <- COORDINATOR_NOT_AVAILABLE", "load 2"]);
    assert_eq!(shard.ask(3, &[0]), ["3 <- COORDINATOR_LOAD_IN_PROGRESS"]);
    // Records from the first load arrive late.
    shard.tell(load(1, vec![add(99)]));
    shard.tell(Input::LoadFinished { load: LoadId(1), end: Offset(1) });
    assert_eq!(shard.shard.phase(), Phase::Loading);
    shard.tell(load(2, vec![add(10)]));
    shard.tell(Input::LoadFinished { load: LoadId(2), end: Offset(1) });
    assert_eq!(shard.ask(4, &[0]), ["4 <- 10"]);
}

#[test]
fn a_coordinator_ends_with_its_log_and_no_leadership_brings_it_back() {
    let recovered = Recovery::from_log_start(Offset(0)).finish(Offset(0), Offset(0));
    let mut replica = Replica::new(TopicPartition::default(), BrokerId(1), Settings::default(), recovered);
    let mut shard = Shard::new(1000);
    let lead = |leader_epoch| {
        replica::Input::Lead(Leadership {
            leader_epoch: LeaderEpoch(leader_epoch),
            partition_epoch: PartitionEpoch(leader_epoch),
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            elr: Vec::new(),
        })
    };
    // Pass the replica's leader epoch to the shard after each input, as a cell does.
    let mut step = |shard: &mut Shard, input| {
        replica.handle(shard.now(), input, &mut Outbox::new());
        shard.tell(Input::Leads(replica.leader_epoch()))
    };
    assert_eq!(step(&mut shard, lead(1)), ["load 1"]);
    shard.tell(Input::LoadFinished { load: LoadId(1), end: Offset(0) });
    assert_eq!(shard.ask(1, &[0]), ["1 <- 0"]);
    assert_eq!(step(&mut shard, replica::Input::FlushFailed), NOTHING);
    assert_eq!(shard.ask(2, &[0]), ["2 <- NOT_COORDINATOR"]);
    // The controller has not learned of the failure yet.
    assert_eq!(step(&mut shard, lead(2)), NOTHING);
    assert_eq!(shard.ask(3, &[0]), ["3 <- NOT_COORDINATOR"]);
    assert_eq!(shard.shard.leads_in(), None);
}

#[test]
pub(crate) fn a_late_answer_to_an_append_of_another_epoch_means_nothing() {
    let mut shard = Shard::loaded(1000, vec![]);
    assert_eq!(shard.ask(1, &[1]), ["append 2: 1 records"]);
    assert_eq!(shard.tell(Input::Leads(None)), ["1 <- NOT_COORDINATOR"]);
    assert_eq!(shard.tell(Input::Leads(Some(EPOCH))), ["load 2"]);
    shard.tell(Input::LoadFinished { load: LoadId(2), end: Offset(0) });
    assert_eq!(shard.ask(2, &[5]), ["append 4: 1 records"]);
    // GC-04: the result of the old append neither fails nor commits the new one.
    assert_eq!(
        shard.tell(Input::AppendFailed { id: AppendId(2), error: ErrorCode::UnknownServerError }),
        NOTHING
    );
    assert_eq!(shard.tell(Input::Appended { id: AppendId(2), end: Offset(1) }), NOTHING);
    shard.tell(Input::HighWatermark(Offset(1)));
    assert_eq!(shard.tell(Input::Appended { id: AppendId(4), end: Offset(1) }), ["2 <- 5"]);
}

#[test]
fn what_was_read_above_the_high_watermark_is_not_told_before_it_is_committed() {
    let mut shard = Shard::new(1000);
    shard.tell(Input::HighWatermark(Offset(1)));
    shard.tell(Input::Leads(Some(EPOCH)));
    shard.tell(load(1, vec![add(10), add(1)]));
    shard.tell(Input::LoadFinished { load: LoadId(1), end: Offset(2) });
    assert_eq!(shard.ask(1, &[0]), NOTHING);
    assert_eq!(shard.tell(Input::HighWatermark(Offset(2))), ["1 <- 11"]);
}

#[test]
fn a_reply_waits_only_so_long() {
    let mut shard = Shard::loaded(1000, vec![]);
    shard.ask(1, &[1]);
    assert_eq!(shard.wait_ms(4_999), NOTHING);
    assert_eq!(shard.wait_ms(1), ["1 <- COORDINATOR_NOT_AVAILABLE"]);
    // The record can still be committed after the timeout.
    shard.tell(Input::Appended { id: AppendId(2), end: Offset(1) });
    shard.tell(Input::HighWatermark(Offset(1)));
    assert_eq!(shard.ask(2, &[0]), ["2 <- 1"]);
}

#[test]
fn a_log_that_cannot_be_read_is_tried_again() {
    let mut shard = Shard::new(1000);
    shard.tell(Input::Leads(Some(EPOCH)));
    assert_eq!(shard.tell(Input::LoadFailed { load: LoadId(1) }), NOTHING);
    assert_eq!(shard.shard.phase(), Phase::Failed);
    assert_eq!(shard.ask(1, &[0]), ["1 <- NOT_COORDINATOR"]);
    assert_eq!(shard.wait_ms(1_000), ["load 2"]);
    let malformed = Record { key: Bytes::from_static(b"x"), value: None };
    let told = shard.tell(load(2, vec![add(1), malformed]));
    assert_eq!(told, [r#"Malformed("not a number")"#]);
    assert_eq!(shard.wait_ms(1_000), ["load 3"]);
    // A record type from a newer release is skipped (KIP-915).
    let newer = Record { key: Bytes::from_static(b"xx"), value: None };
    let told = shard.tell(load(3, vec![newer, add(1)]));
    assert_eq!(told, ["UnknownType(7)"]);
    shard.tell(Input::LoadFinished { load: LoadId(3), end: Offset(2) });
    shard.tell(Input::HighWatermark(Offset(2)));
    assert_eq!(shard.ask(2, &[0]), ["2 <- 1"]);
}

#[test]
fn being_told_twice_of_one_leadership_changes_nothing() {
    let mut shard = Shard::loaded(1000, vec![add(3)]);
    assert_eq!(shard.tell(Input::Leads(Some(EPOCH))), NOTHING);
    assert_eq!(shard.ask(1, &[0]), ["1 <- 3"]);
    assert_eq!(shard.tell(Input::Leads(Some(LeaderEpoch(5)))), ["load 2"]);
}

#[test]
fn a_second_refusal_that_no_client_waits_for_is_followed_by_a_pause() {
    let refused = |id| Input::AppendFailed { id: AppendId(id), error: ErrorCode::NotEnoughReplicas };
    let mut shard = Shard::loaded(1000, vec![]);
    shard.ask(1, &[1]);
    shard.tell(refused(2));
    shard.tell(Input::LoadFinished { load: LoadId(2), end: Offset(0) });
    shard.ask(2, &[1]);
    assert_eq!(shard.wait_ms(60_000), ["2 <- COORDINATOR_NOT_AVAILABLE"]);
    assert_eq!(shard.tell(refused(4)), NOTHING);
    assert_eq!(shard.wait_ms(1000), ["load 3"]);
}

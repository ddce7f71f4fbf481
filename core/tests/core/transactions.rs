//! Tests the transaction coordinator inside a `CoordinatorShard`, which holds back replies until their records
//! are committed.

use highwater_core::batch::TransactionMarker;
use highwater_core::coordinator::transaction::requests::{
    Add, AdditionKind, End, EndTxnParams, Init, InitProducerParams, PartitionAddition,
};
use highwater_core::coordinator::transaction::{TransactionConfig, TransactionCoordinator, TransactionTimer};
use highwater_core::coordinator::{
    Coordinator, CoordinatorLogEntry, CoordinatorRequest, CoordinatorShard, LoadId, ProducerIdAndEpoch,
    ShardConfig, ShardEffect, ShardInput,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Token, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// Checks that the transaction coordinator sends a rejection only after a write has committed, which proves
/// that it is still the current coordinator (O25). A deposed coordinator does not know the producer's newest
/// epoch, and would reject a healthy producer.
#[test]
pub(crate) fn a_rejection_waits_until_a_write_shows_that_the_coordinator_still_leads() {
    let coordinator = TransactionCoordinator::new(TransactionConfig::default(), 1000);
    let mut shard = CoordinatorShard::new(coordinator, ShardConfig::default());
    let mut handle = |input| {
        let mut out = Outbox::new();
        shard.handle(Now::default(), input, &mut out);
        out.drain().filter(|effect| !matches!(effect, ShardEffect::Event(_))).collect::<Vec<_>>()
    };
    handle(ShardInput::Leadership(Some(LeaderEpoch(1))));
    handle(ShardInput::LoadFinished { load: LoadId(1), end: Offset(0) });
    handle(ShardInput::HighWatermark(Offset(0)));

    let init_params = InitProducerParams { previous_producer: None, timeout_ms: 1000, client: String::new() };
    let init = Init("a".to_owned(), init_params, Some(ProducerId(1)));
    let producer = ProducerIdAndEpoch { id: ProducerId(1), epoch: ProducerEpoch(7) };
    let commit = End(
        "a".to_owned(),
        EndTxnParams { producer, marker: TransactionMarker::Commit, should_bump_epoch: true },
        None,
    );
    for (request, end) in [(init.into_request(), Offset(1)), (commit.into_request(), Offset(2))] {
        let effects = handle(ShardInput::Request { token: Token(1), request });
        let [ShardEffect::Append { id, .. }] = effects[..] else {
            panic!("only an append may follow: {effects:?}")
        };
        assert!(handle(ShardInput::Appended { id, end }).is_empty());
        assert!(matches!(handle(ShardInput::HighWatermark(end))[..], [ShardEffect::Reply { .. }]));
    }
}

fn load_shard(now: Now, records: Vec<CoordinatorLogEntry>) -> CoordinatorShard<TransactionCoordinator> {
    let coordinator = TransactionCoordinator::new(TransactionConfig::default(), 1000);
    let mut shard = CoordinatorShard::new(coordinator, ShardConfig::default());
    let end = Offset(records.len().try_into().unwrap());
    for input in [
        ShardInput::Leadership(Some(LeaderEpoch(1))),
        ShardInput::Load { load: LoadId(1), records },
        ShardInput::LoadFinished { load: LoadId(1), end },
        ShardInput::HighWatermark(end),
    ] {
        shard.handle(now, input, &mut Outbox::new());
    }
    shard
}

/// Returns the log of a transaction that starts at time 0, with a timeout of one second.
fn log_of_open_transaction() -> Vec<CoordinatorLogEntry> {
    let mut shard = load_shard(Now::default(), Vec::new());
    let params = InitProducerParams { previous_producer: None, timeout_ms: 1000, client: String::new() };
    let addition = PartitionAddition {
        producer: ProducerIdAndEpoch { id: ProducerId(1), epoch: ProducerEpoch(0) },
        partitions: vec![(TopicPartition::default(), "t".to_owned())],
        metadata_offset: Offset::ZERO,
        kind: AdditionKind::AddByLeader,
    };
    let mut log = Vec::new();
    for request in [
        Init("a".to_owned(), params, Some(ProducerId(1))).into_request(),
        Add("a".to_owned(), addition).into_request(),
    ] {
        let mut out = Outbox::new();
        shard.handle(Now::default(), ShardInput::Request { token: Token(1), request }, &mut out);
        for effect in out.drain() {
            let ShardEffect::Append { id, records, .. } = effect else { continue };
            log.extend(records.into_iter().map(CoordinatorLogEntry::non_transactional));
            let end = Offset(log.len().try_into().unwrap());
            shard.handle(Now::default(), ShardInput::Appended { id, end }, &mut Outbox::new());
        }
    }
    log
}

#[test]
fn a_fast_clock_does_not_shorten_the_timeout_of_an_inherited_transaction() {
    let true_time =
        |ms: u32| Now { mono: Instant::ZERO + Duration::from_millis(ms.into()), wall: Timestamp(ms.into()) };
    let mut shard =
        load_shard(Now { wall: Timestamp(3_600_000), ..true_time(400) }, log_of_open_transaction());
    // A cell passes the majority's time to expiration timers.
    assert!(TransactionCoordinator::is_expiration_timer(&TransactionTimer::InheritedAge("a".to_owned())));
    for (ms, should_abort) in [(400, false), (999, false), (1000, true)] {
        let mut out = Outbox::new();
        shard.handle_timeout(true_time(ms), &mut out);
        let has_aborted = out.drain().any(|effect| matches!(effect, ShardEffect::Append { .. }));
        assert_eq!(has_aborted, should_abort, "at {ms} ms");
    }
}

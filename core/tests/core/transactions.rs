//! Tests the transaction coordinator inside a `CoordinatorShard`, which holds back replies until their records
//! are committed.

use highwater_core::batch::TransactionMarker;
use highwater_core::coordinator::transaction::requests::{End, EndTxnParams, Init, InitProducerParams};
use highwater_core::coordinator::transaction::{TransactionConfig, TransactionCoordinator};
use highwater_core::coordinator::{
    CoordinatorRequest, CoordinatorShard, LoadId, ProducerIdAndEpoch, ShardConfig, ShardEffect, ShardInput,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::time::Now;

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

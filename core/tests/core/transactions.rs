//! Tests the transaction coordinator together with its shard, which decides when a reply may be sent.

use highwater_core::batch::Marker;
use highwater_core::coordinator::transaction::questions::{Applicant, End, Init, TransactionResult};
use highwater_core::coordinator::transaction::{TransactionConfig, TransactionCoordinator};
use highwater_core::coordinator::{CoordinatorShard, Effect, Input, LoadId, Producer, Question, ShardConfig};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::time::Now;

/// A deposed coordinator does not know the producer's newest epoch, and would reject a healthy producer (O25).
/// A rejection therefore waits for a committed write.
#[test]
pub(crate) fn a_refusal_waits_until_a_write_shows_that_the_coordinator_still_leads() {
    let coordinator = TransactionCoordinator::new(TransactionConfig::default(), 1000);
    let mut shard = CoordinatorShard::new(coordinator, ShardConfig::default());
    let mut tell = |input| {
        let mut out = Outbox::new();
        shard.handle(Now::default(), input, &mut out);
        out.drain().filter(|effect| !matches!(effect, Effect::Event(_))).collect::<Vec<_>>()
    };
    tell(Input::Leads(Some(LeaderEpoch(1))));
    tell(Input::LoadFinished { load: LoadId(1), end: Offset(0) });
    tell(Input::HighWatermark(Offset(0)));

    let applicant = Applicant { was: None, timeout_ms: 1000, client: String::new() };
    let init = Init("a".to_owned(), applicant, Some(ProducerId(1)));
    let producer = Producer { id: ProducerId(1), epoch: ProducerEpoch(7) };
    let commit =
        End("a".to_owned(), TransactionResult { producer, marker: Marker::Commit, ends_epoch: true }, None);
    for (request, end) in [(init.into_request(), Offset(1)), (commit.into_request(), Offset(2))] {
        let effects = tell(Input::Request { token: Token(1), request });
        let [Effect::Append { id, .. }] = effects[..] else {
            panic!("only an append may follow: {effects:?}")
        };
        assert!(tell(Input::Appended { id, end }).is_empty());
        assert!(matches!(tell(Input::HighWatermark(end))[..], [Effect::Reply { .. }]));
    }
}

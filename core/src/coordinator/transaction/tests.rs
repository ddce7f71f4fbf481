//! Unit tests of the transaction coordinator. Each producer id has only three epochs, and the tests decide when
//! partitions confirm their markers.

use super::requests::{
    Add, AdditionKind, End, EndTxnParams, Init, InitProducerParams, Marked, NEEDS_PRODUCER_ID,
    PartitionAddition,
};
use super::*;
use crate::batch::TransactionMarker;
use crate::coordinator::{CoordinatorRequest, ProducerIdAndEpoch};
use crate::ids::{Offset, ProducerId};

const ID: &str = "a";

struct CoordinatorFixture {
    coordinator: TransactionCoordinator,
    now: Now,
    durable: TransactionDurable,
    volatile: TransactionVolatile,
    sent: Vec<TransactionDecision>,
    logged_bytes: usize,
    replies: Vec<TransactionReply>,
    events: Vec<String>,
}

const fn producer(id: i64, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

const LAST_EPOCH_PRODUCER: ProducerIdAndEpoch = producer(1, 2);
const NEXT_PRODUCER: ProducerIdAndEpoch = producer(2, 0);

fn init(previous: Option<ProducerIdAndEpoch>, unused_producer_id: Option<ProducerId>) -> Init {
    Init(
        ID.to_owned(),
        InitProducerParams { previous_producer: previous, timeout_ms: 1000, client: String::new() },
        unused_producer_id,
    )
}

fn add(producer: ProducerIdAndEpoch) -> Add {
    Add(
        ID.to_owned(),
        PartitionAddition {
            producer,
            partitions: vec![(TopicPartition::default(), "t".to_owned())],
            metadata_offset: Offset::ZERO,
            kind: AdditionKind::AddByLeader,
        },
    )
}

fn end(marker: TransactionMarker, unused_producer_id: Option<ProducerId>) -> End {
    End(
        ID.to_owned(),
        EndTxnParams { producer: LAST_EPOCH_PRODUCER, marker, should_bump_epoch: true },
        unused_producer_id,
    )
}

impl CoordinatorFixture {
    /// Creates a fixture with an ongoing transaction in the last epoch of its producer id.
    fn new() -> Self {
        let config = TransactionConfig {
            producer_epoch_max: LAST_EPOCH_PRODUCER.epoch,
            ..TransactionConfig::default()
        };
        let mut fixture = Self {
            coordinator: TransactionCoordinator::new(config, 1000),
            now: Now::default(),
            durable: TransactionDurable::default(),
            volatile: TransactionVolatile::default(),
            sent: Vec::new(),
            logged_bytes: 0,
            replies: Vec::new(),
            events: Vec::new(),
        };
        for epoch in 0..=2 {
            assert_eq!(fixture.send(init(None, Some(LAST_EPOCH_PRODUCER.id))), Some(Ok(producer(1, epoch))));
        }
        fixture.send(add(LAST_EPOCH_PRODUCER)).unwrap().unwrap();
        fixture
    }

    /// Calls `step` to handle one request or timer, replays the records that it planned, and collects its
    /// markers, events and replies. Returns the first reply, if any.
    fn step(
        &mut self,
        step: impl FnOnce(&mut Self, &mut CoordinatorPlan<TransactionCoordinator>),
    ) -> Option<TransactionReply> {
        let mut plan = CoordinatorPlan::default();
        step(self, &mut plan);
        plan.records.iter().for_each(|record| self.durable.replay(record).unwrap());
        self.sent.extend(plan.decisions.into_iter().map(|(decision, _)| decision));
        self.coordinator.assert_invariants(&self.volatile, &self.durable);
        self.logged_bytes += plan.records.iter().map(CoordinatorRecord::encoded_size_max).sum::<usize>();
        self.events.extend(plan.events.iter().map(ToString::to_string));
        self.replies.extend(plan.replies.iter().map(|planned| planned.reply.clone()));
        plan.replies.into_iter().next().map(|planned| planned.reply)
    }

    fn request(&mut self, request: TransactionRequest) -> Option<TransactionReply> {
        self.step(|this, plan| {
            this.coordinator.plan(this.now, &mut this.volatile, &this.durable, Token(0), request, plan);
        })
    }

    fn send<Q: CoordinatorRequest<Coordinator = TransactionCoordinator>>(
        &mut self,
        request: Q,
    ) -> Option<Q::Reply> {
        self.request(request.into_request()).map(Q::from_reply)
    }

    fn fire_timer(&mut self, timer: TransactionTimer) -> Option<TransactionReply> {
        self.step(|this, plan| {
            this.coordinator.plan_timeout(this.now, &mut this.volatile, &this.durable, timer, plan);
        })
    }

    /// Reports to the coordinator that the partition has written the last transaction marker sent. Asserts that
    /// this marker is `marker`, and has the epoch that fences the producer. Returns the first resulting reply.
    fn confirm_marker(&mut self, marker: TransactionMarker) -> Option<TransactionReply> {
        let decision = self.sent.pop().unwrap();
        assert_eq!((decision.producer, decision.marker), (producer(1, 3), marker));
        self.request(Marked(decision, TopicPartition::default()).into_request())
    }
}

#[test]
fn commit_in_the_last_epoch_returns_the_next_producer_id_across_a_failover() {
    let mut fixture = CoordinatorFixture::new();
    assert_eq!(fixture.send(end(TransactionMarker::Commit, None)), Some(Err(NEEDS_PRODUCER_ID)));
    assert_eq!(fixture.send(end(TransactionMarker::Commit, Some(NEXT_PRODUCER.id))), Some(Ok(NEXT_PRODUCER)));
    fixture.sent.clear();
    fixture.step(|this, plan| this.volatile = this.coordinator.start(this.now, &this.durable, plan));
    assert_eq!(fixture.send(end(TransactionMarker::Commit, None)), Some(Ok(NEXT_PRODUCER)));
    assert_eq!(fixture.send(add(NEXT_PRODUCER)), None, "the next transaction waits for the marker");
    assert!(matches!(fixture.confirm_marker(TransactionMarker::Commit), Some(TransactionReply::Add(Ok(_)))));
    assert_eq!(fixture.send(add(LAST_EPOCH_PRODUCER)), Some(Err(ErrorCode::ProducerFenced)));
}

/// Checks that a new coordinator appends a record before it resends the markers of an inherited transaction.
/// Markers are withheld until that record is committed, which a deposed coordinator cannot achieve.
#[test]
fn the_markers_of_an_inherited_decision_wait_for_a_record_of_the_new_coordinator() {
    let mut fixture = CoordinatorFixture::new();
    fixture.fire_timer(TransactionTimer::Transaction(ID.to_owned()));
    fixture.step(|this, plan| {
        this.volatile = this.coordinator.start(this.now, &this.durable, plan);
        assert_eq!((plan.records.len(), plan.decisions.len()), (1, 1));
    });
}

/// Checks that a new producer gets a new producer id if it takes over a transactional id whose epochs are
/// exhausted, and that the old producer is fenced. Regression test for kafka#18758.
#[test]
fn a_successor_in_the_last_epoch_gets_the_next_id() {
    let mut fixture = CoordinatorFixture::new();
    assert_eq!(fixture.send(init(None, Some(NEXT_PRODUCER.id))), None);
    assert_eq!(
        fixture.confirm_marker(TransactionMarker::Abort),
        Some(TransactionReply::Init(Ok(NEXT_PRODUCER)))
    );
    assert_eq!(fixture.send(init(Some(LAST_EPOCH_PRODUCER), None)), Some(Err(ErrorCode::ProducerFenced)));
}

/// Checks that a producer whose transaction times out in the last epoch of its producer id continues with a new
/// producer id, after either an abort or an InitProducerId. Regression test for kafka#21506.
#[test]
fn a_timeout_in_the_last_epoch_switches_to_the_next_producer_id() {
    for should_abort in [true, false] {
        let mut fixture = CoordinatorFixture::new();
        fixture.fire_timer(TransactionTimer::Transaction(ID.to_owned()));
        assert_eq!(
            fixture.send(end(TransactionMarker::Commit, Some(NEXT_PRODUCER.id))),
            Some(Err(ErrorCode::ProducerFenced))
        );
        fixture.confirm_marker(TransactionMarker::Abort);
        assert_eq!(
            fixture.send(add(producer(1, 3))),
            Some(Err(ErrorCode::ProducerFenced)),
            "the epoch is reserved for markers"
        );
        for unused_producer_id in [Some(NEXT_PRODUCER.id), None] {
            let next = if should_abort {
                fixture.send(end(TransactionMarker::Abort, unused_producer_id))
            } else {
                fixture.send(init(Some(LAST_EPOCH_PRODUCER), unused_producer_id))
            };
            assert_eq!(next, Some(Ok(NEXT_PRODUCER)));
        }
    }
}

#[test]
fn queued_requests_time_out_and_only_ids_without_open_transactions_expire() {
    let mut fixture = CoordinatorFixture::new();
    assert_eq!(fixture.send(init(None, None)), None);
    fixture.now.mono = fixture.now.mono + Duration::from_secs(1);
    assert_eq!(
        fixture.fire_timer(TransactionTimer::Transaction(ID.to_owned())),
        Some(TransactionReply::Init(Err(ErrorCode::ConcurrentTransactions)))
    );
    let week = fixture.coordinator.config.id_expiration_ms;
    fixture.now.wall.0 += week;
    fixture.fire_timer(TransactionTimer::Expiry);
    fixture.confirm_marker(TransactionMarker::Abort);
    for (ms, remaining) in [(week - 1, 1), (1, 0)] {
        fixture.now.wall.0 += ms;
        fixture.fire_timer(TransactionTimer::Expiry);
        assert_eq!(fixture.durable.transactions.len(), remaining);
    }
}

#[test]
fn partitions_that_exceed_the_record_size_limit_are_rejected() {
    let mut request = add(LAST_EPOCH_PRODUCER);
    request.1.partitions.extend((1..300).map(|index| {
        (
            TopicPartition { partition: crate::ids::PartitionIndex(index), ..Default::default() },
            "t".to_owned(),
        )
    }));
    assert_eq!(CoordinatorFixture::new().send(request), Some(Err(ErrorCode::RecordListTooLarge)));
}

/// Creates a fixture with an ongoing transaction to which partition leaders have requested to add one partition
/// each. The transaction has `count` partitions once the batched requests are written.
fn fixture_with_partitions(count: i32) -> CoordinatorFixture {
    let mut fixture = CoordinatorFixture::new();
    fixture.coordinator.append_bytes_max = 1 << 20;
    fixture.replies.clear();
    for index in 1..count {
        let mut request = add(LAST_EPOCH_PRODUCER);
        request.1.partitions[0].0.partition = crate::ids::PartitionIndex(index);
        fixture.send(request);
    }
    fixture
}

#[test]
fn log_size_grows_linearly_with_the_partitions_of_a_transaction() {
    let mut fixture = fixture_with_partitions(3000);
    assert!(fixture.replies.len() < 2999, "the last additions are still pending");
    fixture.fire_timer(TransactionTimer::PendingAdditions(ID.to_owned()));
    assert_eq!(
        fixture.replies.iter().filter(|reply| matches!(reply, TransactionReply::Add(Ok(_)))).count(),
        2999
    );
    assert_eq!(fixture.durable.transactions[ID].partitions().count(), 3000);
    // A record takes four bytes for each partition.
    assert!(fixture.logged_bytes < 3 * 4 * 3000, "{}", fixture.logged_bytes);
}

#[test]
fn pending_additions_get_a_marker_or_an_error_however_the_transaction_ends() {
    let endings: [fn(&mut CoordinatorFixture); 3] = [
        |fixture| _ = fixture.request(end(TransactionMarker::Abort, Some(NEXT_PRODUCER.id)).into_request()),
        |fixture| _ = fixture.request(init(None, Some(NEXT_PRODUCER.id)).into_request()),
        |fixture| _ = fixture.fire_timer(TransactionTimer::Transaction(ID.to_owned())),
    ];
    for ending in endings {
        let mut fixture = fixture_with_partitions(20);
        assert_eq!(fixture.replies.len(), 15);
        ending(&mut fixture);
        assert_eq!(fixture.volatile.ending[ID].unmarked.len(), 20);
        assert!(fixture.replies[..19].iter().all(|reply| matches!(reply, TransactionReply::Add(Ok(_)))));
    }
    let replies =
        TransactionCoordinator::abandon(fixture_with_partitions(20).volatile, ErrorCode::NotCoordinator);
    assert_eq!(replies, vec![(Token(0), TransactionReply::Add(Err(ErrorCode::NotCoordinator))); 4]);
}

#[test]
fn an_abort_is_reported_only_if_another_client_requested_it() {
    for (client, expected_events) in [("till@a", 0), ("operator@b", 1)] {
        let mut fixture = CoordinatorFixture::new();
        fixture.durable.transactions.get_mut(ID).unwrap().client = "till@a".to_owned();
        assert_eq!(
            fixture.send(end(TransactionMarker::Abort, Some(NEXT_PRODUCER.id))),
            Some(Ok(NEXT_PRODUCER))
        );
        let mut fence = init(Some(NEXT_PRODUCER), None);
        fence.1.client = client.to_owned();
        assert_eq!(fixture.send(fence), None, "the request waits for the marker");
        fixture.confirm_marker(TransactionMarker::Abort);
        assert_eq!(fixture.events.len(), expected_events, "{:?}", fixture.events);
        assert!(
            fixture.events.iter().all(|event| event.contains(r#"of "till@a" is aborted by "operator@b""#))
        );
    }
}

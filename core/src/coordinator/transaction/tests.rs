//! Unit tests of the transaction coordinator. Each producer id has only three epochs, and the tests decide when
//! partitions confirm their markers.

use super::questions::{
    Add, Addition, AdditionKind, Applicant, End, Init, Marked, NEEDS_PRODUCER_ID, TransactionResult,
};
use super::*;
use crate::batch::Marker;
use crate::coordinator::{Producer, Question};
use crate::ids::{Offset, ProducerId};

const ID: &str = "a";

struct Bench {
    coordinator: TransactionCoordinator,
    now: Now,
    durable: TransactionDurable,
    volatile: TransactionVolatile,
    sent: Vec<Decision>,
    logged_bytes: usize,
    replies: Vec<TransactionReply>,
    events: Vec<String>,
}

const fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

const LAST: Producer = producer(1, 2);
const NEXT: Producer = producer(2, 0);

fn init(was: Option<Producer>, unused: Option<ProducerId>) -> Init {
    Init(ID.to_owned(), Applicant { was, timeout_ms: 1000, client: String::new() }, unused)
}

fn add(producer: Producer) -> Add {
    Add(
        ID.to_owned(),
        Addition {
            producer,
            partitions: vec![(TopicPartition::default(), "t".to_owned())],
            metadata_offset: Offset::ZERO,
            kind: AdditionKind::Implied,
        },
    )
}

fn end(marker: Marker, unused: Option<ProducerId>) -> End {
    End(ID.to_owned(), TransactionResult { producer: LAST, marker, ends_epoch: true }, unused)
}

impl Bench {
    /// Creates a fixture with an ongoing transaction in the last epoch of its producer id.
    fn new() -> Self {
        let config = TransactionConfig { epoch_last: LAST.epoch, ..TransactionConfig::default() };
        let mut bench = Self {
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
            assert_eq!(bench.ask(init(None, Some(LAST.id))), Some(Ok(producer(1, epoch))));
        }
        bench.ask(add(LAST)).unwrap().unwrap();
        bench
    }

    /// Runs one coordinator step, replays its records and collects its outputs. Returns the step's first reply.
    fn step(
        &mut self,
        step: impl FnOnce(&mut Self, &mut Plan<TransactionCoordinator>),
    ) -> Option<TransactionReply> {
        let mut plan = Plan::default();
        step(self, &mut plan);
        plan.records.iter().for_each(|record| self.durable.replay(record).unwrap());
        self.sent.extend(plan.decisions.into_iter().map(|(decision, _)| decision));
        self.coordinator.assert_invariants(&self.volatile, &self.durable);
        self.logged_bytes += plan.records.iter().map(Record::bytes).sum::<usize>();
        self.events.extend(plan.events.iter().map(ToString::to_string));
        self.replies.extend(plan.replies.iter().map(|planned| planned.reply.clone()));
        plan.replies.into_iter().next().map(|planned| planned.reply)
    }

    fn request(&mut self, request: TransactionRequest) -> Option<TransactionReply> {
        self.step(|me, plan| {
            me.coordinator.plan(me.now, &mut me.volatile, &me.durable, Token(0), request, plan);
        })
    }

    fn ask<Q: Question<Coordinator = TransactionCoordinator>>(&mut self, question: Q) -> Option<Q::Answer> {
        self.request(question.into_request()).map(Q::answer)
    }

    fn due(&mut self, timer: TransactionTimer) -> Option<TransactionReply> {
        self.step(|me, plan| me.coordinator.plan_timeout(me.now, &mut me.volatile, &me.durable, timer, plan))
    }

    /// Confirms the last marker sent, and asserts that its epoch fences the producer's last epoch. Returns the
    /// first resulting reply.
    fn mark(&mut self, marker: Marker) -> Option<TransactionReply> {
        let decision = self.sent.pop().unwrap();
        assert_eq!((decision.producer, decision.marker), (producer(1, 3), marker));
        self.request(Marked(decision, TopicPartition::default()).into_request())
    }
}

#[test]
fn the_last_commit_of_a_producer_id_gives_the_next_id_through_a_fail_over() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask(end(Marker::Commit, None)), Some(Err(NEEDS_PRODUCER_ID)));
    assert_eq!(bench.ask(end(Marker::Commit, Some(NEXT.id))), Some(Ok(NEXT)));
    bench.sent.clear();
    bench.step(|me, plan| me.volatile = me.coordinator.start(me.now, &me.durable, plan));
    assert_eq!(bench.ask(end(Marker::Commit, None)), Some(Ok(NEXT)));
    assert_eq!(bench.ask(add(NEXT)), None, "the next transaction waits for the marker");
    assert!(matches!(bench.mark(Marker::Commit), Some(TransactionReply::Add(Ok(_)))));
    assert_eq!(bench.ask(add(LAST)), Some(Err(ErrorCode::ProducerFenced)));
}

/// The shard withholds markers until the records of their plan are committed, which a deposed coordinator
/// cannot achieve.
#[test]
fn the_markers_of_an_inherited_decision_wait_for_a_record_of_the_new_coordinator() {
    let mut bench = Bench::new();
    bench.due(TransactionTimer::Of(ID.to_owned()));
    bench.step(|me, plan| {
        me.volatile = me.coordinator.start(me.now, &me.durable, plan);
        assert_eq!((plan.records.len(), plan.decisions.len()), (1, 1));
    });
}

/// Regression test for kafka#18758.
#[test]
fn a_successor_in_the_last_epoch_gets_the_next_id() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask(init(None, Some(NEXT.id))), None);
    assert_eq!(bench.mark(Marker::Abort), Some(TransactionReply::Init(Ok(NEXT))));
    assert_eq!(bench.ask(init(Some(LAST), None)), Some(Err(ErrorCode::ProducerFenced)));
}

/// Regression test for kafka#21506.
#[test]
fn a_time_out_in_the_last_epoch_leads_to_the_next_id() {
    for aborts in [true, false] {
        let mut bench = Bench::new();
        bench.due(TransactionTimer::Of(ID.to_owned()));
        assert_eq!(bench.ask(end(Marker::Commit, Some(NEXT.id))), Some(Err(ErrorCode::ProducerFenced)));
        bench.mark(Marker::Abort);
        assert_eq!(
            bench.ask(add(producer(1, 3))),
            Some(Err(ErrorCode::ProducerFenced)),
            "the epoch is reserved for markers"
        );
        for unused in [Some(NEXT.id), None] {
            let next = if aborts {
                bench.ask(end(Marker::Abort, unused))
            } else {
                bench.ask(init(Some(LAST), unused))
            };
            assert_eq!(next, Some(Ok(NEXT)));
        }
    }
}

#[test]
fn nobody_waits_long_for_a_marker_and_only_a_closed_id_expires() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask(init(None, None)), None);
    bench.now.mono = bench.now.mono + Duration::from_secs(1);
    assert_eq!(
        bench.due(TransactionTimer::Of(ID.to_owned())),
        Some(TransactionReply::Init(Err(ErrorCode::ConcurrentTransactions)))
    );
    let week = bench.coordinator.config.id_expiration_ms;
    bench.now.wall.0 += week;
    bench.due(TransactionTimer::Expiry);
    bench.mark(Marker::Abort);
    for (ms, left) in [(week - 1, 1), (1, 0)] {
        bench.now.wall.0 += ms;
        bench.due(TransactionTimer::Expiry);
        assert_eq!(bench.durable.transactions.len(), left);
    }
}

#[test]
fn partitions_that_no_record_can_hold_are_refused() {
    let mut many = add(LAST);
    many.1.partitions.extend((1..300).map(|index| {
        (
            TopicPartition { partition: crate::ids::PartitionIndex(index), ..Default::default() },
            "t".to_owned(),
        )
    }));
    assert_eq!(Bench::new().ask(many), Some(Err(ErrorCode::RecordListTooLarge)));
}

/// Creates a fixture in which leaders have requested one partition each, so that the transaction has `count`
/// partitions once all pending additions are flushed.
fn bench_with_partitions(count: i32) -> Bench {
    let mut bench = Bench::new();
    bench.coordinator.append_bytes_max = 1 << 20;
    bench.replies.clear();
    for index in 1..count {
        let mut one = add(LAST);
        one.1.partitions[0].0.partition = crate::ids::PartitionIndex(index);
        bench.ask(one);
    }
    bench
}

#[test]
fn the_log_grows_with_the_partitions_of_a_transaction_and_not_with_their_square() {
    let mut bench = bench_with_partitions(3000);
    assert!(bench.replies.len() < 2999, "the last additions are still pending");
    bench.due(TransactionTimer::Joining(ID.to_owned()));
    assert_eq!(
        bench.replies.iter().filter(|reply| matches!(reply, TransactionReply::Add(Ok(_)))).count(),
        2999
    );
    assert_eq!(bench.durable.transactions[ID].partitions().count(), 3000);
    // A record takes four bytes for each partition.
    assert!(bench.logged_bytes < 3 * 4 * 3000, "{}", bench.logged_bytes);
}

#[test]
fn partitions_that_wait_to_join_get_a_marker_or_an_error_however_the_transaction_ends() {
    let endings: [fn(&mut Bench); 3] = [
        |bench| _ = bench.request(end(Marker::Abort, Some(NEXT.id)).into_request()),
        |bench| _ = bench.request(init(None, Some(NEXT.id)).into_request()),
        |bench| _ = bench.due(TransactionTimer::Of(ID.to_owned())),
    ];
    for ending in endings {
        let mut bench = bench_with_partitions(20);
        assert_eq!(bench.replies.len(), 15);
        ending(&mut bench);
        assert_eq!(bench.volatile.ending[ID].unmarked.len(), 20);
        assert!(bench.replies[..19].iter().all(|reply| matches!(reply, TransactionReply::Add(Ok(_)))));
    }
    let refused =
        TransactionCoordinator::abandon(bench_with_partitions(20).volatile, ErrorCode::NotCoordinator);
    assert_eq!(refused, vec![(Token(0), TransactionReply::Add(Err(ErrorCode::NotCoordinator))); 4]);
}

#[test]
fn an_abort_is_told_only_if_another_client_than_the_producer_made_it() {
    for (client, told) in [("till@a", 0), ("operator@b", 1)] {
        let mut bench = Bench::new();
        bench.durable.transactions.get_mut(ID).unwrap().client = "till@a".to_owned();
        assert_eq!(bench.ask(end(Marker::Abort, Some(NEXT.id))), Some(Ok(NEXT)));
        let mut fence = init(Some(NEXT), None);
        fence.1.client = client.to_owned();
        assert_eq!(bench.ask(fence), None, "the request waits for the marker");
        bench.mark(Marker::Abort);
        assert_eq!(bench.events.len(), told, "{:?}", bench.events);
        assert!(bench.events.iter().all(|event| event.contains(r#"of "till@a" is aborted by "operator@b""#)));
    }
}

//! Tests a partition's cell with a fake log whose appends can complete asynchronously or fail.

use highwater_core::batch::{Builder, Codec, StampedBatch, ValidBatch};
use highwater_core::cell::{Cell, Deliveries, Delivery, Log, LogResult};
use highwater_core::coordinator::Coordinators;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicPartition};
use highwater_core::replica::{
    Acks, CutReason, Input, Leadership, Producers, Recovery, Replica, Reply, Settings,
};
use highwater_core::time::{Instant, Now, Timestamp};

const NOW: Now = Now { mono: Instant::ZERO, wall: Timestamp(1) };

/// An in-memory log that tracks only its end offset. Tests set its fields to control how the next appends
/// behave.
#[derive(Default)]
struct Fake {
    end: i64,
    appends: usize,
    /// The maximum number of batches that one append accepts in addition to the first.
    takes_more: usize,
    is_slow: bool,
    is_broken: bool,
}

impl Log for Fake {
    fn append(&mut self, _: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>) {
        self.appends += 1;
        if self.is_broken {
            return (1, LogResult::Failed);
        }
        assert_eq!(batches[0].header.base_offset.0, self.end, "batches must arrive in order, exactly once");
        let taken = batches.len().min(1 + self.takes_more);
        self.end = batches[taken - 1].header.next_offset().0;
        (taken, if self.is_slow { LogResult::Owed } else { LogResult::Done(Offset(self.end)) })
    }

    fn truncate(
        &mut self,
        _: Now,
        _: Offset,
        _: bool,
        _: CutReason,
    ) -> LogResult<(Offset, Option<Producers>)> {
        unreachable!("a leader never truncates")
    }

    fn start_over(&mut self, _: Now, _: Offset, _: CutReason) -> LogResult<()> {
        unreachable!("a leader never truncates")
    }

    fn advance_start(&mut self, _: Now, _: Offset, _: bool) -> LogResult<bool> {
        LogResult::Done(true)
    }

    fn flush(&mut self) {}
}

/// A test host for the cell of a single-replica partition, with its fake log. Waiters are identified by a
/// `u32`.
struct Host {
    cell: Cell<u32, ()>,
    log: Fake,
}

impl Host {
    fn new() -> Self {
        let recovered = Recovery::from_log_start(Offset(0)).finish(Offset(0), Offset(0));
        let replica = Replica::new(TopicPartition::default(), BrokerId(1), Settings::default(), recovered);
        let mut host = Self { cell: Cell::new(replica, Coordinators::default()), log: Fake::default() };
        let leadership = Leadership {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            elr: Vec::new(),
        };
        host.cell.input(NOW, Input::Lead(leadership));
        assert_eq!(host.run(), (vec![], false));
        host
    }

    /// Runs the cell. Returns each completed produce request as its waiter and base offset (`None` on error),
    /// and whether this run reported a log failure.
    fn run(&mut self) -> (Vec<(u32, Option<i64>)>, bool) {
        let mut deliveries = Deliveries::default();
        self.cell.run(NOW, &mut self.log, &mut deliveries);
        self.cell.assert_invariants();
        let answered = deliveries.ready.into_iter().map(|delivery| match delivery {
            Delivery::Replied(who, Reply::Produced(result)) => (who, result.ok().map(|at| at.base_offset.0)),
            other => panic!("{other:?}"),
        });
        (answered.collect(), deliveries.has_failed)
    }

    fn produce(&mut self, who: u32) -> (Vec<(u32, Option<i64>)>, bool) {
        let token = self.cell.token();
        self.cell.wait(token, who);
        self.cell.input(NOW, Input::Produce { token, batch: batch(), acks: Acks::All, leader_epoch: None });
        self.run()
    }
}

fn batch() -> ValidBatch {
    let mut builder = Builder::new(Codec::None);
    builder.push(Timestamp(1), None, Some(b"value"), &[]);
    builder.build()
}

#[test]
fn everything_behind_an_outcome_that_the_log_owes_waits() {
    let mut host = Host::new();
    assert_eq!(host.produce(1), (vec![(1, Some(0))], false));
    host.log.is_slow = true;
    assert_eq!(host.produce(2), (vec![], false));
    host.log.is_slow = false;
    assert_eq!(host.produce(3), (vec![], false));
    assert_eq!((host.log.appends, host.cell.waiting(|_| false)), (2, (2, 0)), "the third append has not started");
    host.cell.appended(NOW, LogResult::Done(Offset(2)));
    assert_eq!(host.run(), (vec![(2, Some(1)), (3, Some(2))], false));
    assert_eq!(host.log.appends, 3);
}

#[test]
fn batches_that_are_queued_together_share_writes_as_far_as_the_log_takes_them() {
    let mut host = Host::new();
    host.log.is_slow = true;
    (1..=6).for_each(|who| assert_eq!(host.produce(who), (vec![], false)));
    (host.log.is_slow, host.log.takes_more) = (false, 2);
    host.cell.appended(NOW, LogResult::Done(Offset(1)));
    assert_eq!(host.run().0, Vec::from_iter((1..=6).map(|who| (who, Some(i64::from(who) - 1)))));
    assert_eq!(host.log.appends, 3, "one batch, then three, then two");
}

#[test]
fn a_failed_log_is_told_of_once_and_serves_nobody() {
    let mut host = Host::new();
    host.log.is_broken = true;
    assert_eq!(host.produce(1), (vec![(1, None)], true));
    assert!(host.cell.has_failed());
    assert_eq!(host.produce(2), (vec![(2, None)], false));
    assert_eq!(host.log.appends, 1, "nothing is written after a failed append");
}

#[test]
fn the_log_of_a_deleted_partition_is_left_alone() {
    let mut host = Host::new();
    host.log.is_slow = true;
    host.produce(1);
    host.produce(2);
    host.cell.input(NOW, Input::Delete);
    host.cell.appended(NOW, LogResult::Done(Offset(1)));
    let (answered, _) = host.run();
    assert_eq!(host.log.appends, 1, "a new partition may already use the same name");
    assert_eq!(answered.iter().map(|(who, _)| *who).collect::<Vec<_>>(), [1, 2], "every request still gets a reply");
}

/// Each update makes the fetcher resend the partition in its fetch request, so the cell must not report an
/// unchanged position.
#[test]
fn a_follower_tells_its_fetcher_where_it_stands_only_when_that_has_changed() {
    let mut host = Host::new();
    let mut follow = |leader, epoch| {
        let leader = Some(BrokerId(leader));
        let input = Input::Follow {
            leader,
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: PartitionEpoch(epoch),
        };
        host.cell.input(NOW, input);
        let mut deliveries = Deliveries::default();
        host.cell.run(NOW, &mut host.log, &mut deliveries);
        deliveries.following.map(|change| (change.left, change.at.map(|(leader, _)| leader)))
    };
    assert_eq!(follow(2, 2), Some((None, Some(BrokerId(2)))));
    assert_eq!(follow(2, 2), None);
    assert_eq!(follow(3, 3), Some((Some(BrokerId(2)), Some(BrokerId(3)))));
}

//! Tests `PartitionCell`, which connects a replica's state machine to its log, with a fake log whose appends
//! can complete asynchronously or fail.

use highwater_core::batch::{BatchBuilder, Codec, StampedBatch, ValidBatch};
use highwater_core::cell::{CellDeliveries, CellDelivery, LogResult, PartitionCell, PartitionLog};
use highwater_core::coordinator::Coordinators;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicPartition};
use highwater_core::replica::{
    Acks, LeaderAssignment, Producers, Replica, ReplicaInput, ReplicaRecovery, ReplicaReply, ReplicaSettings,
    TruncationReason,
};
use highwater_core::time::{Instant, Now, Timestamp};

const NOW: Now = Now { mono: Instant::ZERO, wall: Timestamp(1) };

/// An in-memory log that tracks only its end offset. Tests set its fields to control how the next appends
/// behave.
#[derive(Default)]
struct FakeLog {
    end: i64,
    appends: usize,
    /// The maximum number of batches that one append accepts in addition to the first.
    extra_batches_max: usize,
    is_slow: bool,
    is_broken: bool,
}

impl PartitionLog for FakeLog {
    fn append(&mut self, _: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>) {
        self.appends += 1;
        if self.is_broken {
            return (1, LogResult::Failed);
        }
        assert_eq!(batches[0].header.base_offset.0, self.end, "batches must arrive in order, exactly once");
        let batch_count = batches.len().min(1 + self.extra_batches_max);
        self.end = batches[batch_count - 1].header.next_offset().0;
        (batch_count, if self.is_slow { LogResult::Pending } else { LogResult::Done(Offset(self.end)) })
    }

    fn truncate(
        &mut self,
        _: Now,
        _: Offset,
        _: bool,
        _: TruncationReason,
    ) -> LogResult<(Offset, Option<Producers>)> {
        unreachable!("a leader never truncates")
    }

    fn reset(&mut self, _: Now, _: Offset, _: TruncationReason) -> LogResult<()> {
        unreachable!("a leader never truncates")
    }

    fn advance_start(&mut self, _: Now, _: Offset, _: bool) -> LogResult<bool> {
        LogResult::Done(true)
    }

    fn flush(&mut self) {}
}

/// A test harness that runs the `PartitionCell` (the replica's state machine and its waiting requests) of a
/// single-replica partition against a fake log. A `u32` identifies each waiting request.
struct CellHost {
    cell: PartitionCell<u32, ()>,
    log: FakeLog,
}

impl CellHost {
    fn new() -> Self {
        let recovered = ReplicaRecovery::from_log_start(Offset(0)).finish(Offset(0), Offset(0));
        let replica =
            Replica::new(TopicPartition::default(), BrokerId(1), ReplicaSettings::default(), recovered);
        let mut host =
            Self { cell: PartitionCell::new(replica, Coordinators::default()), log: FakeLog::default() };
        let leadership = LeaderAssignment {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            replication_factor: 1,
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            elr: Vec::new(),
        };
        host.cell.handle_input(NOW, ReplicaInput::Lead(leadership));
        assert_eq!(host.run(), (vec![], false));
        host
    }

    /// Carries out the replica's pending effects against the fake log. Returns each completed produce request
    /// as its id and base offset (`None` on error), and whether this run reported a log failure.
    fn run(&mut self) -> (Vec<(u32, Option<i64>)>, bool) {
        let mut deliveries = CellDeliveries::default();
        self.cell.run(NOW, &mut self.log, &mut deliveries);
        self.cell.assert_invariants();
        let replies = deliveries.ready.into_iter().map(|delivery| match delivery {
            CellDelivery::Reply(waiter, ReplicaReply::Produced(result)) => {
                (waiter, result.ok().map(|produced| produced.base_offset.0))
            }
            other => panic!("{other:?}"),
        });
        (replies.collect(), deliveries.has_failed)
    }

    fn produce(&mut self, waiter: u32) -> (Vec<(u32, Option<i64>)>, bool) {
        let token = self.cell.next_token();
        self.cell.add_waiter(token, waiter);
        self.cell.handle_input(
            NOW,
            ReplicaInput::Produce { token, batch: batch(), acks: Acks::All, leader_epoch: None },
        );
        self.run()
    }
}

fn batch() -> ValidBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(Timestamp(1), None, Some(b"value"), &[]);
    builder.build()
}

#[test]
fn later_appends_wait_for_a_pending_append() {
    let mut host = CellHost::new();
    assert_eq!(host.produce(1), (vec![(1, Some(0))], false));
    host.log.is_slow = true;
    assert_eq!(host.produce(2), (vec![], false));
    host.log.is_slow = false;
    assert_eq!(host.produce(3), (vec![], false));
    assert_eq!(
        (host.log.appends, host.cell.waiter_counts(|_| false)),
        (2, (2, 0)),
        "the third append has not started"
    );
    host.cell.handle_append_result(NOW, LogResult::Done(Offset(2)));
    assert_eq!(host.run(), (vec![(2, Some(1)), (3, Some(2))], false));
    assert_eq!(host.log.appends, 3);
}

#[test]
fn queued_batches_share_a_write_up_to_the_limit_of_the_log() {
    let mut host = CellHost::new();
    host.log.is_slow = true;
    (1..=6).for_each(|waiter| assert_eq!(host.produce(waiter), (vec![], false)));
    (host.log.is_slow, host.log.extra_batches_max) = (false, 2);
    host.cell.handle_append_result(NOW, LogResult::Done(Offset(1)));
    assert_eq!(host.run().0, Vec::from_iter((1..=6).map(|waiter| (waiter, Some(i64::from(waiter) - 1)))));
    assert_eq!(host.log.appends, 3, "one batch, then three, then two");
}

#[test]
fn a_log_failure_is_reported_once_and_fails_all_requests() {
    let mut host = CellHost::new();
    host.log.is_broken = true;
    assert_eq!(host.produce(1), (vec![(1, None)], true));
    assert!(host.cell.has_failed());
    assert_eq!(host.produce(2), (vec![(2, None)], false));
    assert_eq!(host.log.appends, 1, "nothing is written after a failed append");
}

#[test]
fn the_log_of_a_deleted_partition_receives_no_more_appends() {
    let mut host = CellHost::new();
    host.log.is_slow = true;
    host.produce(1);
    host.produce(2);
    host.cell.handle_input(NOW, ReplicaInput::Delete);
    host.cell.handle_append_result(NOW, LogResult::Done(Offset(1)));
    let (replies, _) = host.run();
    assert_eq!(host.log.appends, 1, "a new partition may already use the same name");
    assert_eq!(
        replies.iter().map(|(waiter, _)| *waiter).collect::<Vec<_>>(),
        [1, 2],
        "every request still gets a reply"
    );
}

/// Each update makes the replica fetcher resend the partition in its fetch request, so `PartitionCell` must not
/// report an unchanged fetch position.
#[test]
fn a_follower_updates_its_fetcher_only_when_its_position_changes() {
    let mut host = CellHost::new();
    let mut follow = |leader, epoch| {
        let leader = Some(BrokerId(leader));
        let input = ReplicaInput::Follow {
            leader,
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: PartitionEpoch(epoch),
        };
        host.cell.handle_input(NOW, input);
        let mut deliveries = CellDeliveries::default();
        host.cell.run(NOW, &mut host.log, &mut deliveries);
        deliveries
            .follow_change
            .map(|change| (change.previous_leader, change.current.map(|(leader, _)| leader)))
    };
    assert_eq!(follow(2, 2), Some((None, Some(BrokerId(2)))));
    assert_eq!(follow(2, 2), None);
    assert_eq!(follow(3, 3), Some((Some(BrokerId(2)), Some(BrokerId(3)))));
}

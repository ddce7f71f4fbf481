//! Tests of `promote` and `failover`, and of their effect on copied group offsets.

use crate::copying::{caught_up_mirror, source_with_batches};
use crate::fixture::{
    LOCAL_BROKER, MIRROR_NAME, MemoryReplica, MirrorFixture, all_topics, rebuild_producers,
};
use crate::source::{TOPIC, build_batch, idempotent_builder, marker, plain_batch};
use highwater_core::batch::TransactionMarker;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, ProducerId};
use highwater_core::metadata::MirrorPhase;
use highwater_core::replica::{
    EpochEnd, LeaderAssignment, LeaderFetchOutcome, LeaderFetchResult, PROMOTED_EPOCH_MIN, Producers,
    ReplicaInput,
};
use highwater_mirror::offsets::{SourceGroup, SourceOffset, TargetOffsets};
use highwater_mirror::plan;
use highwater_mirror::promotion::SourceEnds;
use highwater_mirror::status::PartitionReports;
use highwater_protocol::ErrorCode;

fn phase(fixture: &MirrorFixture) -> MirrorPhase {
    fixture.image.mirrors().topic(fixture.id(0).topic_id).unwrap().phase.clone()
}

fn try_promotion(fixture: &mut MirrorFixture, ends: SourceEnds, reports: &PartitionReports) -> Vec<String> {
    fixture.commit(plan::start_promotion(&fixture.image, &all_topics(), false));
    fixture.commit(plan::promote(&fixture.image, &[(fixture.id(0).topic_id, ends)], reports))
}

fn promote(fixture: &mut MirrorFixture) -> Vec<String> {
    let (ends, reports) = (fixture.source.ends(), fixture.reports());
    try_promotion(fixture, ends, &reports)
}

fn fail_over(fixture: &mut MirrorFixture) {
    fixture.commit(plan::start_failover(&fixture.image, &all_topics()));
    let reports = fixture.reports();
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &reports));
}

#[test]
pub(crate) fn a_promotion_waits_until_nothing_is_missing() {
    let mut fixture = caught_up_mirror(source_with_batches(2, 2));
    fixture.source.logs[1].append(&plain_batch("more", 2));
    assert_eq!(promote(&mut fixture), ["riders partition 1: the copy is 2 offsets behind"]);
    fixture.run(20);

    let (mut open, reports) = (fixture.source.ends(), fixture.reports());
    open.partitions[0].last_stable_offset = Offset(3);
    assert!(
        try_promotion(&mut fixture, open, &reports)[0]
            .contains("a transaction is open at the source, from offset 3")
    );
    let mut unreplicated = reports.clone();
    unreplicated.get_mut(&fixture.id(0)).unwrap().committed = Some(Offset(3));
    let ends = fixture.source.ends();
    assert!(try_promotion(&mut fixture, ends.clone(), &unreplicated)[0].contains("not all replicas"));
    fixture.elect(0);
    assert!(try_promotion(&mut fixture, ends, &reports)[0].contains("has not reported"));
    fixture.run(100);
    fixture.source.logs[0].epoch += 1;
    assert!(promote(&mut fixture)[0].contains("compares the copy"));
    fixture.run(200);
    fixture.source.logs.push(Default::default());
    assert_eq!(promote(&mut fixture), ["riders has 3 partitions at the source, and 2 here"]);
    assert_eq!(phase(&fixture), MirrorPhase::Promoting);

    fixture.follow(&fixture.source.catalog());
    fixture.run(100);
    assert!(promote(&mut fixture).is_empty());
    assert_eq!(phase(&fixture), MirrorPhase::Promoted(vec![Offset(6), Offset(8), Offset(0)]));
    assert!(promote(&mut fixture).is_empty(), "the command can be repeated");
    fixture.source.logs[0].append(&plain_batch("too late", 1));
    fixture.run(100);
    assert_eq!(
        fixture.with_replica(0, |local| local.produce(plain_batch("ours", 1))).unwrap().base_offset,
        Offset(6)
    );
}

#[test]
fn an_expired_promotion_does_not_complete() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 1));
    fixture.commit(plan::start_promotion(&fixture.image, &all_topics(), false));
    let (id, reports) = (fixture.id(0).topic_id, fixture.reports());
    fixture.commit(Ok((plan::expire_cutover(&fixture.image, &[id]), Vec::new())));
    assert_eq!(
        fixture.commit(plan::promote(&fixture.image, &[(id, fixture.source.ends())], &reports)).len(),
        1
    );
    assert_eq!(phase(&fixture), MirrorPhase::Copying);
}

#[test]
pub(crate) fn target_producers_are_not_confused_with_source_producers() {
    let mut source = source_with_batches(1, 0);
    source.logs[0].append(&build_batch(idempotent_builder(0, 0), "theirs", 1));
    source.logs[0].append(&marker(TransactionMarker::Commit, 1, 40));
    let mut fixture = caught_up_mirror(source);
    let target_batch = || build_batch(idempotent_builder(0, 0), "ours", 1);
    assert_eq!(
        fixture.with_replica(0, |local| local.produce(target_batch())).unwrap_err().code,
        ErrorCode::PolicyViolation
    );
    let rejected = fixture.with_replica(0, |local| local.produce(marker(TransactionMarker::Abort, 5, 0)));
    assert_eq!(
        rejected.unwrap_err().code,
        ErrorCode::InvalidProducerEpoch,
        "this error stops the coordinator's retries"
    );

    assert!(promote(&mut fixture).is_empty());
    fixture.with_replica(0, |local| {
        let [first, again] = [(); 2].map(|()| local.produce(target_batch()).unwrap());
        assert_eq!((first.base_offset, first.is_duplicate, again.is_duplicate), (Offset(2), false, true));
        assert_eq!(local.produce(marker(TransactionMarker::Commit, 1, 0)).unwrap().base_offset, Offset(3));
        // Followers and recovery rebuild the producer state from the log, and loading a checkpoint must not
        // clear that state a second time.
        assert_eq!(rebuild_producers(&local.batches), *local.replica.producers());
        let snapshot = local.replica.producers().snapshot(Offset(4));
        assert_eq!(Producers::from_snapshot(&snapshot).unwrap().0, *local.replica.producers());
    });
}

#[test]
pub(crate) fn a_failover_aborts_open_transactions() {
    let mut source = source_with_batches(1, 1);
    for producer in [0, 1] {
        source.logs[0].append(&build_batch(idempotent_builder(producer, 0).transactional(), "open", 2));
    }
    let mut fixture = caught_up_mirror(source);
    fixture.source.is_offline = true;
    fail_over(&mut fixture);
    assert_eq!(phase(&fixture), MirrorPhase::FailedOver(vec![Some(Offset(7))]));
    fixture.elect(0);
    fixture.with_replica(0, |local| {
        assert_eq!((local.replica.last_stable_offset(), local.replica.log_end()), (Offset(9), Offset(9)));
        assert!(!local.produce(build_batch(idempotent_builder(1, 0), "ours", 2)).unwrap().is_duplicate);
        let producers = rebuild_producers(&local.batches);
        assert_eq!(producers, *local.replica.producers());
        let aborted = producers.aborted().overlapping(Offset(0), Offset(9));
        let aborted = Vec::from_iter(aborted.iter().map(|it| (it.producer_id, it.first_offset)));
        assert_eq!(aborted, [(ProducerId(0), Offset(3)), (ProducerId(1), Offset(5))]);
    });
}

#[test]
fn a_truncation_below_the_promotion_point_reopens_a_copied_transaction() {
    let mut source = source_with_batches(1, 0);
    source.logs[0].append(&build_batch(idempotent_builder(0, 0).transactional(), "open", 2));
    source.logs[0].append(&marker(TransactionMarker::Commit, 0, 0));
    let mut fixture = caught_up_mirror(source);
    fail_over(&mut fixture);
    // The next leader does not have the commit marker.
    fixture.with_replica(0, |local: &mut MemoryReplica| {
        let (leader, leader_epoch) = (BrokerId(2), LeaderEpoch(PROMOTED_EPOCH_MIN + 2));
        let partition_epoch = PartitionEpoch(leader_epoch.0);
        local.input(ReplicaInput::Follow { leader: Some(leader), leader_epoch, partition_epoch });
        let outcome = LeaderFetchOutcome::Diverging(EpochEnd { epoch: LeaderEpoch(0), end: Offset(2) });
        let last_epoch = LeaderEpoch(0);
        local.input(ReplicaInput::Replicate(LeaderFetchResult {
            leader,
            leader_epoch,
            offset: Offset(3),
            last_epoch,
            outcome,
        }));
        assert_eq!(local.replica.producers().first_unstable_offset(), Some(Offset(0)));
    });
}

#[test]
fn a_leader_waits_for_its_followers_before_it_fetches_much_more() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    let replicas = vec![LOCAL_BROKER, BrokerId(2)];
    let lead = |partition_epoch, isr| {
        let (leader_epoch, replicas) = (LeaderEpoch(0), replicas.clone());
        ReplicaInput::Lead(LeaderAssignment {
            leader_epoch,
            partition_epoch: PartitionEpoch(partition_epoch),
            replication_factor: replicas.len(),
            replicas,
            isr,
            elr: Vec::new(),
        })
    };
    fixture.with_replica(0, |local| local.input(lead(1, replicas.clone())));
    let large = plain_batch(&"x".repeat(3 << 20), 1);
    (0..5).for_each(|_| fixture.source.logs[0].append(&large));
    fixture.run(200);
    let report = fixture.report(0);
    assert_eq!((report.end, report.committed, report.lag_records()), (Offset(3), None, Some(2)));
    fixture.with_replica(0, |local| local.input(lead(2, vec![LOCAL_BROKER])));
    fixture.run(400);
    fixture.assert_matches_source(0);
}

#[test]
pub(crate) fn group_offsets_are_clamped_to_the_records_in_both_clusters() {
    let offset = |topic: &str, partition, offset| SourceOffset {
        topic: topic.to_owned(),
        partition: PartitionIndex(partition),
        offset: Offset(offset),
        metadata: String::new(),
    };
    let offsets = vec![offset(TOPIC, 1, 99), offset(TOPIC, 0, 4), offset(TOPIC, 2, 1), offset("other", 0, 1)];
    let group = SourceGroup { id: "dispatch".to_owned(), offsets, ..SourceGroup::default() };
    let copied_offsets = |fixture: &mut MirrorFixture| {
        let reports = fixture.reports();
        let target = TargetOffsets {
            image: &fixture.image,
            mirror: MIRROR_NAME,
            reports: &reports,
            groups: &Default::default(),
        };
        let changes = target.compare(std::slice::from_ref(&group), &mut Default::default()).changes;
        Vec::from_iter(changes.iter().flat_map(|it| &it.offsets).map(|(_, offset, _)| offset.0))
    };
    let mut fixture = MirrorFixture::new(source_with_batches(2, 2));
    assert_eq!(copied_offsets(&mut fixture), [0; 0], "nothing is compared yet");
    fixture.run(100);
    assert_eq!(copied_offsets(&mut fixture), [4, 6]);
    promote(&mut fixture);
    fixture.with_replica(1, |local| local.produce(plain_batch("ours", 5))).unwrap();
    assert_eq!(copied_offsets(&mut fixture), [4, 6], "later offsets refer to different records");

    let mut fixture = caught_up_mirror(source_with_batches(2, 2));
    fail_over(&mut fixture);
    assert_eq!(copied_offsets(&mut fixture), [0; 0]);
}

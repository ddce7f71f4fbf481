//! Tests of `promote` and `failover`, and of their effect on copied group offsets.

use crate::copying::{copied, source};
use crate::source::{TOPIC, filled, marker, numbered, plain};
use crate::world::{HERE, Held, NAME, World, all, producers_of};
use highwater_core::batch::Marker;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, ProducerId};
use highwater_core::metadata::MirrorPhase;
use highwater_core::replica::{
    EpochEnd, Input, Leadership, PROMOTED_EPOCH_MIN, Producers, Replicated, ReplicatedOutcome,
};
use highwater_mirror::offsets::{Here, SourceGroup, SourceOffset};
use highwater_mirror::plan;
use highwater_mirror::promotion::SourceEnds;
use highwater_mirror::status::Reports;
use highwater_protocol::ErrorCode;

fn phase(world: &World) -> MirrorPhase {
    world.image.mirrors().topic(world.id(0).topic_id).unwrap().phase.clone()
}

fn try_promotion(world: &mut World, ends: SourceEnds, reports: &Reports) -> Vec<String> {
    world.commit(plan::begin_promotion(&world.image, &all(), false));
    world.commit(plan::promote(&world.image, &[(world.id(0).topic_id, ends)], reports))
}

fn promote(world: &mut World) -> Vec<String> {
    let (ends, reports) = (world.source.ends(), world.reports());
    try_promotion(world, ends, &reports)
}

fn fail_over(world: &mut World) {
    world.commit(plan::begin_failover(&world.image, &all()));
    let reports = world.reports();
    world.commit(plan::fail_over(&world.image, &all(), &reports));
}

#[test]
pub(crate) fn a_promotion_waits_until_nothing_is_missing() {
    let mut world = copied(source(2, 2));
    world.source.logs[1].append(&plain("more", 2));
    assert_eq!(promote(&mut world), ["riders partition 1: the copy is 2 offsets behind"]);
    world.run(20);

    let (mut open, reports) = (world.source.ends(), world.reports());
    open.partitions[0].stable = Offset(3);
    assert!(
        try_promotion(&mut world, open, &reports)[0]
            .contains("a transaction is open at the source, from offset 3")
    );
    let mut unreplicated = reports.clone();
    unreplicated.get_mut(&world.id(0)).unwrap().committed = Some(Offset(3));
    let ends = world.source.ends();
    assert!(try_promotion(&mut world, ends.clone(), &unreplicated)[0].contains("not all replicas"));
    world.elect(0);
    assert!(try_promotion(&mut world, ends, &reports)[0].contains("has not reported"));
    world.run(100);
    world.source.logs[0].epoch += 1;
    assert!(promote(&mut world)[0].contains("compares the copy"));
    world.run(200);
    world.source.logs.push(Default::default());
    assert_eq!(promote(&mut world), ["riders has 3 partitions at the source, and 2 here"]);
    assert_eq!(phase(&world), MirrorPhase::Promoting);

    world.follow(&world.source.catalog());
    world.run(100);
    assert!(promote(&mut world).is_empty());
    assert_eq!(phase(&world), MirrorPhase::Promoted(vec![Offset(6), Offset(8), Offset(0)]));
    assert!(promote(&mut world).is_empty(), "the command can be repeated");
    world.source.logs[0].append(&plain("too late", 1));
    world.run(100);
    assert_eq!(world.held(0, |held| held.produce(plain("ours", 1))).unwrap().base_offset, Offset(6));
}

#[test]
fn a_promotion_that_has_lapsed_does_not_happen() {
    let mut world = copied(source(1, 1));
    world.commit(plan::begin_promotion(&world.image, &all(), false));
    let (id, reports) = (world.id(0).topic_id, world.reports());
    world.commit(Ok((plan::lapse(&world.image, &[id]), Vec::new())));
    assert_eq!(world.commit(plan::promote(&world.image, &[(id, world.source.ends())], &reports)).len(), 1);
    assert_eq!(phase(&world), MirrorPhase::Copying);
}

#[test]
pub(crate) fn our_producers_are_not_taken_for_those_of_the_source() {
    let mut source = source(1, 0);
    source.logs[0].append(&filled(numbered(0, 0), "theirs", 1));
    source.logs[0].append(&marker(Marker::Commit, 1, 40));
    let mut world = copied(source);
    let ours = || filled(numbered(0, 0), "ours", 1);
    assert_eq!(world.held(0, |held| held.produce(ours())).unwrap_err().code, ErrorCode::PolicyViolation);
    let refused = world.held(0, |held| held.produce(marker(Marker::Abort, 5, 0)));
    assert_eq!(
        refused.unwrap_err().code,
        ErrorCode::InvalidProducerEpoch,
        "this error stops the coordinator's retries"
    );

    assert!(promote(&mut world).is_empty());
    world.held(0, |held| {
        let [first, again] = [(); 2].map(|()| held.produce(ours()).unwrap());
        assert_eq!((first.base_offset, first.is_duplicate, again.is_duplicate), (Offset(2), false, true));
        assert_eq!(held.produce(marker(Marker::Commit, 1, 0)).unwrap().base_offset, Offset(3));
        // Followers and recovery rebuild the producer state from the log, and loading a checkpoint must not
        // clear that state a second time.
        assert_eq!(producers_of(&held.batches), *held.replica.producers());
        let snapshot = held.replica.producers().snapshot(Offset(4));
        assert_eq!(Producers::from_snapshot(&snapshot).unwrap().0, *held.replica.producers());
    });
}

#[test]
pub(crate) fn a_failover_aborts_what_is_open() {
    let mut source = source(1, 1);
    for producer in [0, 1] {
        source.logs[0].append(&filled(numbered(producer, 0).transactional(), "open", 2));
    }
    let mut world = copied(source);
    world.source.is_away = true;
    fail_over(&mut world);
    assert_eq!(phase(&world), MirrorPhase::FailedOver(vec![Some(Offset(7))]));
    world.elect(0);
    world.held(0, |held| {
        assert_eq!((held.replica.last_stable_offset(), held.replica.log_end()), (Offset(9), Offset(9)));
        assert!(!held.produce(filled(numbered(1, 0), "ours", 2)).unwrap().is_duplicate);
        let producers = producers_of(&held.batches);
        assert_eq!(producers, *held.replica.producers());
        let aborted = producers.aborted().within(Offset(0), Offset(9));
        let aborted = Vec::from_iter(aborted.iter().map(|it| (it.producer_id, it.first_offset)));
        assert_eq!(aborted, [(ProducerId(0), Offset(3)), (ProducerId(1), Offset(5))]);
    });
}

#[test]
fn a_cut_before_the_promotion_opens_a_copied_transaction_again() {
    let mut source = source(1, 0);
    source.logs[0].append(&filled(numbered(0, 0).transactional(), "open", 2));
    source.logs[0].append(&marker(Marker::Commit, 0, 0));
    let mut world = copied(source);
    fail_over(&mut world);
    // The next leader does not have the commit marker.
    world.held(0, |held: &mut Held| {
        let (leader, leader_epoch) = (BrokerId(2), LeaderEpoch(PROMOTED_EPOCH_MIN + 2));
        let partition_epoch = PartitionEpoch(leader_epoch.0);
        held.input(Input::Follow { leader: Some(leader), leader_epoch, partition_epoch });
        let outcome = ReplicatedOutcome::Diverging(EpochEnd { epoch: LeaderEpoch(0), end: Offset(2) });
        let last_epoch = LeaderEpoch(0);
        held.input(Input::Replicate(Replicated {
            leader,
            leader_epoch,
            offset: Offset(3),
            last_epoch,
            outcome,
        }));
        assert_eq!(held.replica.producers().first_unstable_offset(), Some(Offset(0)));
    });
}

#[test]
fn a_leader_waits_for_its_followers_before_it_fetches_much_more() {
    let mut world = copied(source(1, 0));
    let replicas = vec![HERE, BrokerId(2)];
    let lead = |partition_epoch, isr| {
        let (leader_epoch, replicas) = (LeaderEpoch(0), replicas.clone());
        Input::Lead(Leadership {
            leader_epoch,
            partition_epoch: PartitionEpoch(partition_epoch),
            replicas,
            isr,
            elr: Vec::new(),
        })
    };
    world.held(0, |held| held.input(lead(1, replicas.clone())));
    let large = plain(&"x".repeat(3 << 20), 1);
    (0..5).for_each(|_| world.source.logs[0].append(&large));
    world.run(200);
    let report = world.report(0);
    assert_eq!((report.end, report.committed, report.lag_records()), (Offset(3), None, Some(2)));
    world.held(0, |held| held.input(lead(2, vec![HERE])));
    world.run(400);
    world.assert_same(0);
}

#[test]
pub(crate) fn offsets_are_held_back_to_what_both_clusters_have() {
    let offset = |topic: &str, partition, offset| SourceOffset {
        topic: topic.to_owned(),
        partition: PartitionIndex(partition),
        offset: Offset(offset),
        metadata: String::new(),
    };
    let offsets = vec![offset(TOPIC, 1, 99), offset(TOPIC, 0, 4), offset(TOPIC, 2, 1), offset("other", 0, 1)];
    let group = SourceGroup { id: "dispatch".to_owned(), offsets, ..SourceGroup::default() };
    let copied_offsets = |world: &mut World| {
        let reports = world.reports();
        let here = Here { image: &world.image, mirror: NAME, reports: &reports, held: &Default::default() };
        let changes = here.compare(std::slice::from_ref(&group), &mut Default::default()).changes;
        Vec::from_iter(changes.iter().flat_map(|it| &it.offsets).map(|(_, offset, _)| offset.0))
    };
    let mut world = World::new(source(2, 2));
    assert_eq!(copied_offsets(&mut world), [0; 0], "nothing is compared yet");
    world.run(100);
    assert_eq!(copied_offsets(&mut world), [4, 6]);
    promote(&mut world);
    world.held(1, |held| held.produce(plain("ours", 5))).unwrap();
    assert_eq!(copied_offsets(&mut world), [4, 6], "later offsets refer to different records");

    let mut world = copied(source(2, 2));
    fail_over(&mut world);
    assert_eq!(copied_offsets(&mut world), [0; 0]);
}

//! Tests of healing, from the loss of a broker to the controller's records.

mod harness;

use super::cluster::TOPIC_ID;
use super::*;
use harness::{DELAY_SECONDS, HealingHarness};
use highwater_core::config::BrokerConfig;
use highwater_core::healing::{HealingMode, HealingQuota, MOVES_PER_NODE_MAX, Obstacle, RackWarning};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{DiskFault, FORMAT_REDUNDANCY, PartitionState};
use highwater_core::replica::{FetchOutcome, PartitionFetchReply};
use highwater_core::time::Instant;

const DRAINED: &str = "highwater.broker.drained";
const PARTITION: TopicPartition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };

/// Returns a cluster whose only partition moves from the lost broker 2 to broker 4.
fn moving(racks: &str) -> HealingHarness {
    let mut healing = HealingHarness::new(racks, &[&[1, 2, 3]]);
    healing.lose(&[2]);
    assert_eq!(healing.replicas_after_round(), "123>143");
    healing
}

#[test]
fn a_replica_moves_only_after_an_uninterrupted_delay() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    for _ in 0..2 {
        healing.cluster.send_heartbeat(2).unwrap();
        healing.advance(1);
        healing.cluster.fence(&[2]);
        healing.advance(DELAY_SECONDS - 1);
        assert_eq!(healing.replicas_after_round(), "123");
    }
    healing.advance(1);
    assert_eq!(healing.replicas_after_round(), "123>143");
    assert_eq!(healing.round().totals.running, 1);
    healing.set_isr(&[1, 3, 4]);
    assert_eq!(healing.replicas_after_round(), "143");
    assert_eq!(healing.round().totals.moves(), 0);
}

#[test]
fn marks_survive_snapshots_and_end_with_their_topic() {
    let mut healing = moving("----");
    let image = healing.cluster.harness.image().clone();
    assert!(MetadataImage::restore(&image.snapshot(), image.offset()).healing().is_moving(PARTITION));
    healing.cluster.reassign(None);
    let cancelled = healing.cluster.harness.image();
    assert_eq!(image.replayed(&cancelled.changes_since(&image)).healing(), cancelled.healing());
    healing.commit(vec![Record::RemoveTopic { id: TOPIC_ID }]);
    assert_eq!(healing.cluster.harness.image().healing().marks().count(), 0);
}

#[test]
fn an_upgraded_cluster_advises_until_healing_is_switched_on() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    healing.cluster.force_format_level(FORMAT_REDUNDANCY - 1);
    healing.lose(&[2]);
    assert_eq!(healing.replicas_after_round(), "123");
    assert_eq!(healing.cluster.finalize(FORMAT_REDUNDANCY, 1), ErrorCode::None);
    let status = healing.round();
    assert_eq!((status.mode, status.totals.planned), (HealingMode::Advise, 1));
    healing.set("", "highwater.healing", "off");
    assert_eq!(healing.round().totals.moves(), 0);
    healing.set("", "highwater.healing", "on");
    assert_eq!(healing.replicas_after_round(), "123>143");
}

#[test]
fn a_zero_rate_and_a_short_delay_are_rejected() {
    let mut healing = HealingHarness::new("-", &[&[1]]);
    assert_eq!(healing.set("", "highwater.healing.bytes.per.second", "0"), ErrorCode::InvalidRequest);
    assert_eq!(healing.set("", "highwater.healing.delay.ms", "17999"), ErrorCode::InvalidRequest);
    assert_eq!(healing.set("", "highwater.healing.delay.ms", "18000"), ErrorCode::None);
}

#[test]
fn a_move_is_cancelled_once_the_old_replica_is_in_sync() {
    let mut healing = moving("----");
    healing.cluster.send_heartbeat(2).unwrap();
    assert_eq!(healing.replicas_after_round(), "123>143");
    healing.set_isr(&[1, 2, 3]);
    assert_eq!(healing.replicas_after_round(), "123");
}

#[test]
fn a_target_that_is_down_full_drained_or_failed_is_replaced() {
    let mut healing = moving("--------");
    healing.cluster.fence(&[4]);
    healing.advance(DELAY_SECONDS / 10 - 1);
    assert_eq!(healing.replicas_after_round(), "123>143", "the target may be restarting");
    healing.advance(1);
    assert_eq!(healing.replicas_after_round(), "123>153");
    healing.used_bytes.insert(5, 90);
    assert_eq!(healing.replicas_after_round(), "123>163");
    healing.set("6", DRAINED, "true");
    assert_eq!(healing.replicas_after_round(), "123>173");
    healing.cluster.report_log_health(7, true).unwrap();
    assert_eq!(healing.replicas_after_round(), "123>183");
}

#[test]
fn a_move_without_any_target_is_cancelled_and_reported() {
    let mut healing = moving("----");
    healing.set("4", DRAINED, "true");
    assert_eq!(healing.replicas_after_round(), "123");
    assert_eq!(healing.obstacles(), [Obstacle::TooFewNodes]);
}

#[test]
fn an_operators_cancellation_lasts_an_hour() {
    let mut healing = moving("----");
    assert_eq!(healing.cluster.reassign(None), ErrorCode::None);
    healing.advance(3599);
    assert_eq!(healing.obstacles(), [Obstacle::Cancelled]);
    assert_eq!(healing.replicas_after_round(), "123");
    healing.advance(1);
    healing.round();
    assert_eq!(healing.replicas_after_round(), "123>143");
}

#[test]
fn an_operators_reassignment_does_not_hide_a_lost_leader() {
    let mut healing = HealingHarness::new("----", &[&[2]]);
    healing.lose(&[2]);
    assert_eq!(healing.cluster.reassign(Some(&[1])), ErrorCode::None);
    assert_eq!(healing.obstacles(), [Obstacle::NoLeader]);
}

#[test]
fn an_operators_reassignment_is_never_touched() {
    let mut healing = moving("------");
    assert_eq!(healing.cluster.reassign(Some(&[1, 3, 5])), ErrorCode::None);
    healing.lose(&[5]);
    assert_eq!(healing.obstacles(), [Obstacle::ManualReassignment]);
    assert_eq!(healing.replicas_after_round(), "132>135");
}

#[test]
pub(crate) fn a_move_is_dropped_if_its_partition_has_changed() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    healing.lose(&[2]);
    let actions = healing.snapshot().plan().actions;
    assert_eq!(actions.len(), 1);
    assert_eq!(healing.cluster.reassign(Some(&[1, 3])), ErrorCode::None);
    healing.apply(&actions);
    assert!(!healing.cluster.state().is_reassigning(), "the outdated move must not start");
    assert_eq!(healing.replicas_after_round(), "13", "the user's replication factor stays");
}

#[test]
fn a_blocked_partition_stops_no_other_move() {
    let mut healing = HealingHarness::new("----", &[&[2], &[1, 2, 3, 4], &[1, 2, 3]]);
    healing.lose(&[2]);
    assert_eq!(healing.obstacles(), [Obstacle::NoLeader, Obstacle::TooFewNodes]);
    assert_eq!(healing.replicas_after_round(), "2 1234 123>143");
}

#[test]
fn a_drained_node_is_not_replaced() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    healing.set("2", DRAINED, "true");
    healing.lose(&[2]);
    assert_eq!(healing.obstacles(), [Obstacle::Drained]);
}

#[test]
fn a_node_that_dies_during_its_decommissioning_is_replaced() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    healing.set("2", DRAINED, "true");
    let mut membership = healing.cluster.harness.image().membership().clone();
    membership.decommissioning.insert(BrokerId(2));
    healing.commit(vec![Record::Membership(Box::new(membership))]);
    healing.lose(&[2]);
    assert_eq!(healing.replicas_after_round(), "123>143");
}

#[test]
fn a_failed_log_on_a_running_node_is_replaced_after_the_delay() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    healing.cluster.report_log_health(2, true).unwrap();
    healing.advance(DELAY_SECONDS - 1);
    assert_eq!(healing.replicas_after_round(), "123");
    healing.advance(1);
    assert_eq!(healing.replicas_after_round(), "123>143");
    assert_eq!(healing.round().moves[0].reason.to_string(), "failed log");
    healing.set_isr(&[1, 3, 4]);
    assert_eq!(healing.replicas_after_round(), "143");
}

#[test]
fn a_stalled_disk_is_replaced_after_an_uninterrupted_delay_but_a_full_one_is_not() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3]]);
    for (fault, seconds) in [
        (DiskFault::Stalled, DELAY_SECONDS - 1),
        (DiskFault::Full, DELAY_SECONDS),
        (DiskFault::Stalled, DELAY_SECONDS - 1),
    ] {
        healing.cluster.report_disk_health(2, Some(fault), Vec::new()).unwrap();
        healing.advance(seconds);
        assert_eq!(healing.replicas_after_round(), "123");
    }
    healing.advance(1);
    assert_eq!(healing.replicas_after_round(), "123>143");
    healing.set_isr(&[1, 3, 4]);
    assert_eq!(healing.replicas_after_round(), "143");
}

#[test]
fn an_outage_moves_nothing_but_replaced_nodes_do_not_count() {
    let mut healing = HealingHarness::new("-----", &[&[1, 2, 3]]);
    healing.lose(&[2, 3]);
    assert_eq!(healing.obstacles(), [Obstacle::Outage]);

    let mut healing = moving("-----");
    healing.set_isr(&[1, 3, 4]);
    healing.lose(&[3]);
    assert_eq!(healing.replicas_after_round(), "143>145");
}

#[test]
fn disks_count_as_they_will_be_after_all_moves() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3], &[1, 2, 3]]);
    healing.replica_bytes = 30;
    healing.used_bytes.insert(4, 20);
    let forecast = healing.snapshot().status_without(BrokerId(2));
    assert_eq!((forecast.totals.planned, forecast.totals.blocked, forecast.totals.bytes_left), (1, 1, 30));
    healing.lose(&[2]);
    assert_eq!(healing.replicas_after_round(), "123>143 123");
    assert_eq!(healing.obstacles(), [Obstacle::NoSpace]);
    healing.used_bytes.remove(&4);
    healing.set_isr(&[1, 3, 4]);
    assert_eq!(healing.obstacles(), [Obstacle::NoSpace], "the last report predates the copy");
    healing.advance(60);
    assert_eq!(healing.obstacles(), [Obstacle::NoReport]);
}

#[test]
fn the_fewest_in_sync_replicas_go_first_and_a_node_has_two_moves() {
    let mut healing = HealingHarness::new("----", &[&[1, 2, 3], &[1, 2, 3], &[1, 2]]);
    healing.lose(&[2]);
    for _ in 0..2 {
        assert_eq!(healing.replicas_after_round(), "123>143 123 12>14");
    }
    healing.set_isr(&[1, 3, 4]);
    assert_eq!(healing.replicas_after_round(), "143 123>143 12>14");
}

#[test]
fn an_internal_topic_gets_more_replicas_but_a_chosen_factor_stays() {
    for topic in ["__consumer_offsets", "__dlq_redrives"] {
        let mut healing = HealingHarness::new("----", &[&[1]]);
        healing.cluster.harness.create_one(assigned(topic, &[(0, &[1])]));
        assert_eq!(healing.replicas_after_round(), "1>123 1");
    }
}

#[test]
fn a_factor_that_nobody_chose_grows_until_an_operator_chooses_one() {
    let mut healing = HealingHarness::new("----", &[&[1]]);
    let topic =
        CreatableTopic { name: "u".into(), num_partitions: 1, replication_factor: -1, ..Default::default() };
    let topic_id = TopicId(healing.cluster.harness.create_one(topic).topic_id.0);
    // This is the state of a topic that was created while the cluster had one broker.
    let partition = TopicPartition { topic_id, partition: PartitionIndex(1) };
    healing.commit(vec![Record::Partition {
        partition,
        state: PartitionState::new(vec![BrokerId(2)], vec![BrokerId(2)]),
    }]);
    let harness = &mut healing.cluster.harness;
    let restored = MetadataImage::restore(&harness.image().snapshot(), harness.image().offset());
    harness.controller = Controller::new(restored);
    let moves = healing.snapshot().plan().status.moves;
    assert_eq!(Vec::from_iter(moves.iter().map(|it| (&*it.topic, it.partition, it.to.len()))), [("u", 1, 3)]);

    let harness = &mut healing.cluster.harness;
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) }];
    let topics = vec![ReassignableTopic { name: "u".into(), partitions }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    harness.commit(harness.controller.plan_alter_reassignments(harness.context(), &request));
    assert_eq!(healing.round().totals.moves(), 0);
}

#[test]
fn an_internal_topic_does_not_grow_until_writes_would_have_a_spare_replica() {
    let mut healing = HealingHarness::new("--", &[&[1]]);
    healing.cluster.harness.create_one(assigned("__consumer_offsets", &[(0, &[1])]));
    assert_eq!(healing.replicas_after_round(), "1 1");
}

#[test]
fn an_internal_topic_keeps_a_factor_that_an_operator_has_lowered() {
    let mut healing = HealingHarness::new("---", &[&[1]]);
    let harness = &mut healing.cluster.harness;
    harness.create_one(assigned("__consumer_offsets", &[(0, &[1, 2, 3])]));
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) }];
    let topics = vec![ReassignableTopic { name: "__consumer_offsets".into(), partitions }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    harness.commit(harness.controller.plan_alter_reassignments(harness.context(), &request));
    let restored = MetadataImage::restore(&harness.image().snapshot(), harness.image().offset());
    harness.controller = Controller::new(restored);
    assert_eq!(healing.replicas_after_round(), "1 1");
}

#[test]
fn replicas_are_kept_in_different_racks() {
    let mut healing = HealingHarness::new("abcab", &[&[1, 2, 3]]);
    healing.lose(&[2]);
    assert_eq!(healing.replicas_after_round(), "123>153");

    let mut healing = HealingHarness::new("aab-c", &[&[1, 2, 3]]);
    healing.set_isr(&[1, 2]);
    assert_eq!(healing.obstacles(), [Obstacle::OutOfSync]);
    healing.set_isr(&[1, 2, 3]);
    assert_eq!(healing.round().warnings, [RackWarning::MixedRacks]);
    assert_eq!(healing.replicas_after_round(), "123>153");

    let status = HealingHarness::new("aabb", &[&[1, 2, 3]]).round();
    assert_eq!((status.totals.moves(), status.warnings), (0, vec![RackWarning::TooFewRacks]));
}

#[test]
fn the_quota_counts_only_the_backlog() {
    let mut quota = HealingQuota::new(&BrokerConfig::default());
    assert!(quota.track_moves(moving("----").cluster.harness.image()));
    let now = Instant::from_nanos(0);
    let mut is_throttled_after = |follower, offset, high_watermark| {
        let outcome = FetchOutcome::Data {
            high_watermark: Offset(high_watermark),
            log_start: Offset(0),
            bytes: 30_000_000,
        };
        let epoch = LeaderEpoch(0);
        let reply = PartitionFetchReply {
            partition: PARTITION,
            leader_epoch: epoch,
            offset: Offset(offset),
            last_epoch: epoch,
            outcome,
        };
        quota.record(now, BrokerId(follower), &reply);
        quota.throttled_until(now, PARTITION, BrokerId(follower)).is_some()
    };
    assert!(!is_throttled_after(3, 0, 100));
    assert!(!is_throttled_after(4, 0, 100), "the in-sync follower's bytes do not count");
    assert!(is_throttled_after(4, 50, 1000));
    assert!(!is_throttled_after(4, 100, 2000), "these records were written during the move");
}

/// Heartbeats wait only for `plan_healing`, so its input must not grow with the number of partitions.
#[test]
fn a_round_over_100_000_partitions_gives_the_controller_only_a_few_actions() {
    const BROKERS: i32 = 10;
    let mut healing = HealingHarness::new(&"-".repeat(BROKERS as usize), &[&[1, 2, 3]]);
    healing.replica_bytes = 0;
    healing.lose(&[2]);
    let records = (1..100_000).map(|index| {
        let replicas = Vec::from([0, 1, 2].map(|step| BrokerId((index + step) % BROKERS + 1)));
        let isr = replicas.iter().copied().filter(|broker| broker.0 != 2).collect();
        let partition = TopicPartition { partition: PartitionIndex(index), ..PARTITION };
        Record::Partition { partition, state: PartitionState::new(replicas, isr) }
    });
    healing.commit(records.collect());
    let plan = healing.snapshot().plan();
    assert_eq!((plan.status.totals.planned, plan.status.totals.blocked), (30_000, 0));
    assert!(
        (1..=BROKERS as usize * MOVES_PER_NODE_MAX / 2).contains(&plan.actions.len()),
        "{:?}",
        plan.actions
    );
    assert_eq!(plan.status.moves.len(), 500);
}

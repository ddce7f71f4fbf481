//! Tests the elections that compare the replicas' logs: unclean elections, and elections after a kill.

use super::cluster::{ClusterHarness, PreviousShutdown, TOPIC_ID};
use super::*;
use highwater_core::health::{Cause, Consequence, QuorumHealth, assess};
use highwater_core::ids::{DirectoryId, TopicPartition};
use highwater_core::metadata::peer::{BrokerRejection, BrokerRequest, BrokerRequestBody, LogEndReport};
use highwater_core::metadata::strays::{LogProvenance, StrayVerdict};
use highwater_core::metadata::{
    DiskFault, ElectionEvidence, NewerCopy, ReportedLog, UNCLEAN_START, announce_directory_generation,
    preview_elections,
};
use highwater_core::registration::incarnation;
use highwater_core::replica::{EpochStart, LogSummary};

const PARTITION: TopicPartition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
const UNCLEAN: i8 = 1;

/// Builds the summary of a log from its pairs of leader epoch and start offset, and its end offset.
fn log(epochs: &[(i32, i64)], end: i64) -> LogSummary {
    let entry = |&(epoch, start): &(i32, i64)| EpochStart { epoch: LeaderEpoch(epoch), start: Offset(start) };
    let start = Offset(epochs.first().map_or(end, |(_, start)| *start));
    let epochs = epochs.iter().map(entry).collect();
    LogSummary { start, end: Offset(end), high_watermark: start, epochs, is_damaged: false }
}

impl ClusterHarness {
    /// Creates a partition on brokers 1, 2 and 3 that have all been fenced, with only broker 1 eligible.
    fn offline() -> Self {
        let mut cluster = Self::new(3, &[("min.insync.replicas", "1")]);
        cluster.harness.create_one(assigned("t", &[(0, &[1, 2, 3])]));
        cluster.fence(&[2, 3]);
        cluster.fence(&[1]);
        assert_eq!(cluster.partition_summary(), "0 - 1");
        cluster
    }

    fn send_log_end(&mut self, id: i32, report: LogEndReport) {
        let before = self.harness.image().clone();
        let context = self.harness.context();
        let plan = self.harness.controller.plan_log_ends(context, BrokerId(id), self.epoch(id), &[report]);
        self.harness.commit(plan).unwrap();
        let image: &MetadataImage = self.harness.image();
        assert_eq!(MetadataImage::restore(&image.snapshot(), image.offset()), *image);
        let records = [before.snapshot(), image.changes_since(&before)].concat();
        assert_eq!(MetadataImage::restore(&records, image.offset()), *image);
    }

    fn log_end_report(&self, log: LogSummary) -> LogEndReport {
        let leader_epoch = self.state().leader_epoch;
        LogEndReport { partition: PARTITION, leader_epoch, log: Some(log), has_waited: false }
    }

    pub(super) fn report_log(&mut self, id: i32, log: LogSummary) {
        self.send_log_end(id, self.log_end_report(log));
    }

    fn return_with(&mut self, id: i32, log: LogSummary) {
        self.report_log(id, log);
        self.send_heartbeat(id).unwrap();
    }

    pub(super) fn finish_waiting(&mut self, id: i32) {
        let report = self.harness.image().reported_log(PARTITION, BrokerId(id)).unwrap().clone();
        self.send_log_end(id, LogEndReport { has_waited: true, ..report });
    }

    /// Registers broker `id` after a kill that its page cache has survived.
    fn register_after_kill(&mut self, id: i32) {
        let mut attempt = self.registration(id, 2, PreviousShutdown::Clean);
        attempt.request.features.push(FeatureRange { name: UNCLEAN_START.into(), min: 0, max: 0 });
        let plan = self.harness.controller.plan_register_broker(self.harness.context(), &attempt, false);
        self.harness.commit(plan).unwrap();
    }

    /// Starts a new `process` of broker 1, whose data directory has the given broker epoch and generation.
    fn start_on_directory(&mut self, process: u8, epoch: Option<BrokerEpoch>, generation: Option<u64>) {
        let mut attempt = self.registration(1, process, PreviousShutdown::Unclean);
        attempt.incarnation = incarnation(epoch, [process; 8]);
        attempt.request.features.extend(generation.map(announce_directory_generation));
        let plan = self.harness.controller.plan_register_broker(self.harness.context(), &attempt, false);
        self.harness.commit(plan).unwrap();
        self.send_heartbeat(1).unwrap();
    }

    fn leader(&self) -> Option<i32> {
        self.state().leader.map(|leader| leader.0)
    }
}

#[test]
fn a_replica_without_its_log_leads_only_after_an_unclean_election() {
    let mut cluster = ClusterHarness::offline();
    cluster.return_with(1, LogSummary::MISSING);
    assert_eq!(cluster.partition_summary(), "0 - -");
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
    assert_eq!(cluster.harness.image().unclean_epoch(PARTITION), Some(cluster.state().leader_epoch));
}

#[test]
fn clean_elections_do_not_count_as_unclean_when_a_snapshot_merges_them() {
    let cluster = ClusterHarness::offline();
    let before: &MetadataImage = cluster.harness.image();
    let mut after = before.clone();
    for isr in [vec![BrokerId(1), BrokerId(2)], vec![BrokerId(2)]] {
        let mut state = after.partition(PARTITION).unwrap().elect(isr[0]);
        state.isr = isr;
        state.elr.clear();
        after.replay(&Record::PartitionChange { partition: PARTITION, state });
    }
    assert_eq!(after.unclean_epoch(PARTITION), None);
    assert_eq!(before.replayed(&after.changes_since(before)).unclean_epoch(PARTITION), None);
}

#[test]
fn a_former_replica_keeps_its_log_if_a_snapshot_hides_an_unclean_election() {
    for (has_lost_disk, verdict) in [(true, StrayVerdict::Permanent), (false, StrayVerdict::Redundant)] {
        let mut cluster = ClusterHarness::new(2, &[]);
        cluster.harness.create_one(assigned("t", &[(0, &[1, 2])]));
        let before = MetadataImage::clone(cluster.harness.image());
        cluster.fence(&[1]);
        assert_eq!(cluster.reassign(Some(&[2])), ErrorCode::None);
        if has_lost_disk {
            cluster.register(2, 2, PreviousShutdown::Wiped, false).unwrap();
            cluster.return_with(2, log(&[], 0));
            assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
        }
        let image = cluster.harness.image();
        let directory = DirectoryId(before.broker(BrokerId(1)).unwrap().directory_id);
        let mut provenance = LogProvenance::new(BrokerId(1), directory, before.clone());
        provenance.observe(&image.changes_since(&before));
        assert_eq!(StrayVerdict::new(image, Some(&provenance), PARTITION), verdict);
    }
}

#[test]
fn a_waiting_election_is_reported_as_offline() {
    let mut cluster = ClusterHarness::offline();
    cluster.register_after_kill(1);
    cluster.return_with(1, log(&[(0, 0)], 10));
    let quorum = QuorumHealth { voters: vec![BrokerId(1)], ..QuorumHealth::default() };
    let risk = assess(cluster.harness.image(), &quorum).risks.remove(0);
    assert_eq!((risk.consequence, risk.causes), (Consequence::Offline, vec![Cause::ElectionWaiting]));
    assert_eq!(preview_elections(cluster.harness.image())[0].unverified, [BrokerId(1)]);
}

#[test]
fn an_unclean_election_picks_the_highest_epoch_and_then_the_longest_log() {
    for (second, third, winner) in [
        (log(&[(0, 0)], 10), log(&[(0, 0)], 110), 3),
        (log(&[(0, 0)], 110), log(&[(0, 0), (1, 10)], 11), 3),
        (log(&[(0, 0)], 10), log(&[(0, 0)], 10), 2),
        (log(&[], 0), log(&[(0, 0)], 1), 3),
        // Retention has emptied the newer log.
        (log(&[(0, 0)], 10), log(&[], 110), 3),
    ] {
        let mut cluster = ClusterHarness::offline();
        cluster.return_with(2, second.clone());
        cluster.return_with(3, third.clone());
        let preview = preview_elections(cluster.harness.image()).remove(0);
        assert_eq!(
            preview.logs,
            [(BrokerId(1), None), (BrokerId(2), Some(second)), (BrokerId(3), Some(third))]
        );
        assert_eq!(preview.winner, Some(BrokerId(winner)));
        assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
        assert_eq!(cluster.leader(), Some(winner));
    }
}

#[test]
fn an_unclean_election_needs_the_report_of_each_running_replica_whose_disk_responds() {
    let mut cluster = ClusterHarness::offline();
    cluster.return_with(2, log(&[(0, 0)], 10));
    cluster.finish_waiting(2);
    cluster.send_heartbeat(3).unwrap();
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::EligibleLeadersNotAvailable);
    cluster.report_disk_health(3, Some(DiskFault::Stalled), Vec::new()).unwrap();
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
    assert_eq!(cluster.leader(), Some(2));
}

#[test]
fn the_unclean_setting_waits_a_limited_time_for_other_followers() {
    let waiting = || {
        let mut cluster = ClusterHarness::offline();
        cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
        cluster.return_with(2, log(&[(0, 0)], 10));
        assert_eq!(cluster.leader(), None);
        cluster
    };
    let mut cluster = waiting();
    cluster.return_with(3, log(&[(0, 0)], 110));
    assert_eq!(cluster.leader(), Some(3));
    let mut cluster = waiting();
    cluster.finish_waiting(2);
    assert_eq!(cluster.leader(), Some(2));
}

#[test]
fn the_unclean_setting_does_not_elect_the_unfinished_target_of_a_move() {
    let mut cluster = ClusterHarness::new(2, &[]);
    cluster.harness.create_one(assigned("t", &[(0, &[1])]));
    cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
    assert_eq!(cluster.reassign(Some(&[2])), ErrorCode::None);
    cluster.fence(&[1]);
    cluster.report_log(2, log(&[(0, 0)], 10));
    cluster.finish_waiting(2);
    assert_eq!(cluster.leader(), None);
    cluster.send_heartbeat(1).unwrap();
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn a_disk_that_returns_leads_only_if_it_is_complete_and_no_other_disk_has_led() {
    for (shutdown, has_other_led, leader) in [
        (PreviousShutdown::Clean, false, Some(1)),
        (PreviousShutdown::Unclean, false, None),
        (PreviousShutdown::Clean, true, None),
    ] {
        let mut cluster = ClusterHarness::new(2, &[]);
        cluster.harness.create_one(assigned("t", &[(0, &[1])]));
        let original_disk = cluster.registration(1, 3, shutdown);
        cluster.register(1, 2, PreviousShutdown::Wiped, false).unwrap();
        cluster.return_with(1, log(&[], 0));
        assert_eq!(cluster.leader(), None);
        if has_other_led {
            assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
        }
        let plan =
            cluster.harness.controller.plan_register_broker(cluster.harness.context(), &original_disk, false);
        cluster.harness.commit(plan).unwrap();
        cluster.send_heartbeat(1).unwrap();
        assert_eq!(cluster.leader(), leader, "{shutdown:?}, {has_other_led}");
    }
}

#[test]
fn only_an_operator_elects_the_empty_target_of_a_move_which_then_completes() {
    let mut cluster = ClusterHarness::new(2, &[]);
    cluster.harness.create_one(assigned("t", &[(0, &[1])]));
    cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
    cluster.fence(&[1]);
    assert_eq!(cluster.reassign(Some(&[2])), ErrorCode::None);
    assert_eq!(cluster.leader(), None);
    cluster.report_log(2, log(&[], 0));
    cluster.finish_waiting(2);
    assert_eq!(cluster.leader(), None);

    let before = cluster.state();
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.state().replicas, [BrokerId(2)]);
    assert!(cluster.state().is_unclean_election(&before));
}

#[test]
pub(crate) fn a_report_counts_only_in_its_leader_epoch_and_broker_epoch() {
    let mut cluster = ClusterHarness::offline();
    let late = cluster.log_end_report(log(&[(0, 0)], 5));
    cluster.send_heartbeat(1).unwrap();
    cluster.fence(&[1]);
    let current = cluster.log_end_report(log(&[(0, 0)], 110));
    cluster.send_log_end(3, current.clone());
    cluster.send_log_end(3, late);
    assert_eq!(cluster.harness.image().reported_log(PARTITION, BrokerId(3)), Some(&current));

    let old_epoch = cluster.epoch(3);
    cluster.register(3, 2, PreviousShutdown::Wiped, false).unwrap();
    assert_eq!(cluster.harness.image().reported_log(PARTITION, BrokerId(3)), None);
    let plan = cluster.harness.controller.plan_log_ends(
        cluster.harness.context(),
        BrokerId(3),
        old_epoch,
        &[current],
    );
    assert_eq!(plan.response, Err(BrokerRejection::StaleBrokerEpoch));
}

#[test]
fn a_killed_replica_yields_only_to_a_log_that_has_all_its_committed_records() {
    let diverged = log(&[(0, 5), (1, 8)], 20);
    for (other, winner) in [
        (log(&[(0, 5)], 10), 1),
        (log(&[(0, 5)], 20), 3),
        (log(&[(0, 5), (1, 10)], 20), 3),
        // Broker 1 may have committed offsets 8 and 9 in a later epoch.
        (diverged.clone(), 1),
        (LogSummary { high_watermark: Offset(15), ..diverged }, 3),
        (LogSummary { is_damaged: true, ..log(&[(0, 5)], 20) }, 1),
        // Broker 3 has missed a deletion of records.
        (log(&[(0, 0)], 20), 1),
        (log(&[], 20), 1),
    ] {
        let mut cluster = ClusterHarness::offline();
        cluster.register_after_kill(1);
        cluster.return_with(1, log(&[(0, 5)], 10));
        cluster.return_with(2, log(&[(0, 5)], 7));
        assert_eq!(cluster.leader(), None);
        cluster.return_with(3, other.clone());
        assert_eq!(cluster.leader(), Some(winner), "{other:?}");
    }
}

/// Kills both replicas of a partition. Broker 1 returns with 20 records and leads, and broker 2 with `end` records.
fn elect_broker_1_after_kills(end: i64) -> ClusterHarness {
    let mut cluster = ClusterHarness::new(2, &[("min.insync.replicas", "2")]);
    cluster.harness.create_one(assigned("t", &[(0, &[1, 2])]));
    cluster.fence(&[2]);
    cluster.fence(&[1]);
    cluster.register_after_kill(1);
    cluster.register_after_kill(2);
    cluster.return_with(1, log(&[(0, 0)], 20));
    cluster.return_with(2, log(&[(0, 0)], end));
    assert_eq!(cluster.partition_summary(), "1 1 2");
    cluster
}

/// Seed 106710 of the whole nodes left the winner as the only eligible replica, with an empty log.
#[test]
fn a_winner_that_loses_power_waits_for_the_replica_that_it_has_beaten() {
    let mut cluster = elect_broker_1_after_kills(10);
    cluster.fence(&[2]);
    cluster.fence(&[1]);
    cluster.register(1, 3, PreviousShutdown::Unclean, false).unwrap();
    cluster.return_with(1, log(&[], 0));
    cluster.finish_waiting(1);
    assert_eq!(cluster.partition_summary(), "0 - 2");

    cluster.return_with(2, log(&[(0, 0)], 10));
    assert_eq!(cluster.leader(), Some(2));
}

/// Seed 1070042 of the direct driver found the shorter replica that led alone.
#[test]
fn a_killed_replica_leads_without_the_winner_only_if_it_has_all_its_records() {
    for (end, next_leader) in [(10, None), (20, Some(2))] {
        let mut cluster = elect_broker_1_after_kills(end);
        cluster.fence(&[1]);
        cluster.report_log(2, log(&[(0, 0)], end));
        cluster.finish_waiting(2);
        assert_eq!(cluster.leader(), next_leader);
    }
}

#[test]
fn a_killed_replica_leads_alone_after_the_wait_or_at_an_operators_request() {
    let ways: [fn(&mut ClusterHarness); 2] =
        [|cluster| cluster.finish_waiting(1), |cluster| assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None)];
    for end_wait in ways {
        let mut cluster = ClusterHarness::offline();
        cluster.register_after_kill(1);
        // A clean restart in between proves nothing about the earlier kill.
        cluster.register(1, 3, PreviousShutdown::Clean, false).unwrap();
        cluster.return_with(1, log(&[(0, 0)], 10));
        assert_eq!(cluster.leader(), None);
        end_wait(&mut cluster);
        assert_eq!(cluster.leader(), Some(1));
        assert!(!cluster.harness.image().is_unverified(PARTITION, BrokerId(1)));
    }
}

#[test]
fn a_copy_from_an_earlier_clean_stop_is_compared() {
    let mut cluster = ClusterHarness::offline();
    let copy = cluster.registration(1, 3, PreviousShutdown::Clean);
    cluster.register(1, 2, PreviousShutdown::Clean, false).unwrap();
    cluster.send_heartbeat(1).unwrap();
    assert_eq!(cluster.leader(), Some(1), "a clean restart needs no comparison");
    cluster.fence(&[1]);
    let plan = cluster.harness.controller.plan_register_broker(cluster.harness.context(), &copy, false);
    cluster.harness.commit(plan).unwrap();
    cluster.return_with(1, log(&[(0, 0)], 10));
    cluster.return_with(2, log(&[(0, 0), (2, 10)], 20));
    cluster.return_with(3, log(&[(0, 0)], 10));
    assert_eq!(cluster.leader(), Some(2));
}

/// Runs the only eligible broker twice, and starts it again with the epoch of the run with this index on its disk.
/// Returns after a further, clean restart and the end of `highwater.election.wait.ms`.
fn restart_with_epoch_of(run: Option<usize>) -> ClusterHarness {
    let mut cluster = ClusterHarness::offline();
    let epochs = [cluster.epoch(1), cluster.register(1, 2, PreviousShutdown::Clean, false).unwrap()];
    cluster.send_heartbeat(1).unwrap();
    let mut attempt = cluster.registration(1, 3, PreviousShutdown::Unclean);
    attempt.incarnation = incarnation(run.map(|run| epochs[run]), [3; 8]);
    let plan = cluster.harness.controller.plan_register_broker(cluster.harness.context(), &attempt, false);
    cluster.harness.commit(plan).unwrap();
    cluster.send_heartbeat(1).unwrap();
    cluster.register(1, 4, PreviousShutdown::Clean, false).unwrap();
    cluster.return_with(1, log(&[(0, 0)], 10));
    cluster.finish_waiting(1);
    cluster
}

#[test]
fn only_a_proven_rollback_waits_without_a_time_limit() {
    assert_eq!(restart_with_epoch_of(Some(1)).leader(), Some(1), "one power cut");
    assert_eq!(restart_with_epoch_of(None).leader(), Some(1), "two power cuts");

    let mut cluster = restart_with_epoch_of(Some(0));
    cluster.return_with(2, log(&[(0, 0)], 15));
    assert_eq!(cluster.leader(), None);
    assert_eq!(preview_elections(cluster.harness.image())[0].outdated, [BrokerId(1)]);
    assert_eq!(Vec::from_iter(cluster.harness.image().replicas_awaited_by(BrokerId(1))), [BrokerId(3)]);
    cluster.return_with(3, log(&[(0, 0)], 20));
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn an_unclean_election_ends_the_wait_after_a_rollback() {
    let mut cluster = restart_with_epoch_of(Some(0));
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
    assert!(!cluster.harness.image().is_outdated(PARTITION, BrokerId(1)));

    let mut cluster = restart_with_epoch_of(Some(0));
    cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn a_killed_sole_replica_leads_immediately() {
    let mut cluster = ClusterHarness::new(2, &[]);
    cluster.harness.create_one(assigned("t", &[(0, &[1])]));
    cluster.register_after_kill(1);
    assert_eq!(cluster.leader(), None);
    cluster.send_heartbeat(1).unwrap();
    assert_eq!(cluster.leader(), Some(1));
}

/// Runs broker 1 a second time, and then starts it on a copy of its data directory from the first run.
fn roll_back_broker_1(replicas: &[i32]) -> ClusterHarness {
    let mut cluster = ClusterHarness::new(2, &[]);
    cluster.harness.create_one(assigned("t", &[(0, replicas)]));
    let first_epoch = cluster.epoch(1);
    cluster.register(1, 2, PreviousShutdown::Clean, false).unwrap();
    cluster.send_heartbeat(1).unwrap();
    cluster.start_on_directory(3, Some(first_epoch), None);
    cluster
}

#[test]
fn a_rolled_back_sole_replica_leads_only_after_an_unclean_election() {
    let mut cluster = roll_back_broker_1(&[1]);
    cluster.return_with(1, log(&[(0, 0)], 10));
    cluster.finish_waiting(1);
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.harness.image().count_outdated_sole_replicas(BrokerId(1)), 1);
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
    assert_eq!(cluster.leader(), Some(1));

    let mut cluster = roll_back_broker_1(&[1]);
    cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn a_rollback_ends_only_when_the_newer_directory_returns() {
    let mut cluster = ClusterHarness::new(2, &[]);
    cluster.harness.create_one(assigned("t", &[(0, &[1])]));
    let older_epoch = cluster.epoch(1);
    cluster.register(1, 2, PreviousShutdown::Clean, false).unwrap();
    cluster.send_heartbeat(1).unwrap();
    let (newer_epoch, running) =
        (cluster.epoch(1), cluster.harness.image().broker(BrokerId(1)).unwrap().incarnation);
    let plan = cluster.harness.controller.plan_directory_generation(BrokerId(1), running, 5);
    cluster.harness.commit(plan);

    let directories = [
        (Some(older_epoch), None, None),
        (Some(newer_epoch), Some(4), None),
        (None, Some(5), None),
        (Some(newer_epoch), None, Some(1)),
    ];
    for ((epoch, generation, leader), process) in directories.into_iter().zip(3..) {
        cluster.start_on_directory(process, epoch, generation);
        assert_eq!(cluster.leader(), leader, "{epoch:?}, generation {generation:?}");
    }
}

#[test]
fn a_sole_replica_waits_only_if_its_directory_has_an_older_generation() {
    for (generation, leader) in [(Some(4), None), (Some(5), Some(1)), (Some(6), Some(1)), (None, Some(1))] {
        let mut cluster = ClusterHarness::new(2, &[]);
        cluster.harness.create_one(assigned("t", &[(0, &[1])]));
        let running = cluster.harness.image().broker(BrokerId(1)).unwrap().incarnation;
        for (process, reported) in [(running, 5), (running, 3), ([9; 16], 7)] {
            let plan = cluster.harness.controller.plan_directory_generation(BrokerId(1), process, reported);
            cluster.harness.commit(plan);
        }
        let image: &MetadataImage = cluster.harness.image();
        assert_eq!(
            MetadataImage::restore(&image.snapshot(), image.offset()).directory_generation(BrokerId(1)),
            5
        );

        cluster.start_on_directory(2, Some(cluster.epoch(1)), generation);
        assert_eq!(cluster.leader(), leader, "{generation:?}");
    }
}

#[test]
fn a_rolled_back_follower_keeps_what_it_truncates_from_earlier_epochs() {
    let cluster = roll_back_broker_1(&[1, 2]);
    let image = cluster.harness.image();
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(image.unclean_epoch(PARTITION), Some(image.partition(PARTITION).unwrap().leader_epoch));
}

#[test]
fn below_level_8_elections_compare_nothing() {
    let mut cluster = ClusterHarness::offline();
    cluster.force_format_level(7);
    cluster.register_after_kill(1);
    assert!(!cluster.harness.image().is_unverified(PARTITION, BrokerId(1)));
    cluster.send_heartbeat(1).unwrap();
    assert_eq!(cluster.leader(), Some(1));
    cluster.fence(&[1]);
    cluster.send_heartbeat(2).unwrap();
    cluster.send_heartbeat(3).unwrap();
    assert_eq!(cluster.elect(UNCLEAN), ErrorCode::None);
    assert_eq!(cluster.leader(), Some(2));
}

#[test]
fn the_encodings_of_reports_and_evidence_are_pinned() {
    let log = Some(log(&[(1, 5)], 10));
    let report = LogEndReport { partition: PARTITION, leader_epoch: LeaderEpoch(2), log, has_waited: true };
    let report_bytes = [&TOPIC_ID.0[..], &[0, 4, 1, 10, 20, 10, 1, 2, 10, 0, 1]].concat();
    let broker_epoch = BrokerEpoch(7);

    let body = BrokerRequestBody::LogEnds { broker_epoch, items: vec![report.clone()] };
    let request = BrokerRequest { incarnation: [9; 16], correlation: 3, body };
    assert_eq!(request.encode(), [&[9; 16][..], &[3, 8, 14, 1], &report_bytes].concat());

    let logs = vec![ReportedLog { broker: BrokerId(3), broker_epoch, report }];
    let evidence = ElectionEvidence {
        unverified: vec![BrokerId(1)],
        logs,
        absent_copy: None,
        outdated: vec![BrokerId(1)],
        unclean_epoch: Some(LeaderEpoch(2)),
        newer_copies: vec![NewerCopy {
            broker: BrokerId(1),
            broker_epochs: BrokerEpoch(5)..=BrokerEpoch(6),
            generation: 3,
        }],
    };
    let record = Record::ElectionEvidence { partition: PARTITION, evidence };
    assert_eq!(
        record.encode(),
        [&[1, 22][..], &TOPIC_ID.0, &[0, 1, 2, 1, 6, 14], &report_bytes, &[0, 1, 2, 1, 4, 1, 2, 10, 12, 3]]
            .concat()
    );
}

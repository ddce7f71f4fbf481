//! Tests on a simulated disk that prove the guards of the broker's storage layer necessary.

use crate::GuardProof;
use highwater_broker::storage::disk::{Disk, Submitted};
use highwater_broker::storage::log::{DataDir, Log, LogConfig, LogError, METADATA_FILE};
use highwater_broker::storage::region::{FollowerPart, sendfile_region};
use highwater_core::batch::{self, BatchBuilder, Codec, StampedBatch, stamp};
use highwater_core::cell::to_replicated;
use highwater_core::guard::Guard;
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TopicId, TopicPartition,
};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{
    FetchOutcome, PartitionFetchReply, Replica, ReplicaEffect, ReplicaInput, ReplicaRecovery, ReplicaSettings,
};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_core::transport::PayloadPart;
use highwater_sim::direct::{Fault, FaultProfile, PlannedFault};
use highwater_sim::shared::disk::SimDisk;
use highwater_sim::whole::cluster::{ClusterPlan, run};
use std::path::Path;
use std::sync::Arc;

pub(crate) const PROOFS: &[GuardProof] = &[
    (segment_of_another_topic_is_rejected, &[Guard::IndexSpan]),
    (new_topic_does_not_inherit_records_without_a_topic_id, &[Guard::UnnamedRecordsRemoved]),
    (log_closed_empty_syncs_its_directory_with_its_first_records, &[Guard::LogNamesOnceSynced]),
    (truncation_invalidates_batches_queued_for_a_follower, &[Guard::ReadPlanNotCut]),
    (follower_served_from_a_file_rejects_batches_rewritten_after_truncation, &[Guard::FileForFollowerEpoch]),
];

/// The safety check that makes a broker report a possible power loss to the controller. A search over seeds of
/// a simulated cluster proves it necessary instead of a short test, because only a full node reports how it
/// shut down.
pub(crate) const PROVED_BY_SEED_SEARCH: Guard = Guard::LostTailEndsLife;

const NOW: Timestamp = Timestamp(1_000_000);

fn open_dir(disk: &SimDisk) -> DataDir {
    highwater_sim::storage::open_data_dir(disk).expect("the disk has no faults")
}

fn open_log(dir: &DataDir, topic: &str, id: u8) -> Result<Log, LogError> {
    let partition = TopicPartition { topic_id: TopicId([id; 16]), partition: PartitionIndex(0) };
    let config = LogConfig { index_interval_bytes: 200, ..LogConfig::default() };
    dir.open_log(topic, partition, config, NOW).map(|(log, _)| log)
}

/// Returns a disk after a clean shutdown that contains the topics "a" and "b". Their batches differ only in the
/// record values.
fn disk_with_two_topics() -> SimDisk {
    let disk = SimDisk::new(0);
    let dir = open_dir(&disk);
    for (topic, id) in [("a", 1), ("b", 2)] {
        let mut log = open_log(&dir, topic, id).expect("the name is free");
        for offset in 0..20 {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(NOW, None, Some(topic.as_bytes()), &[]);
            let batch = stamp(&builder.build(), Offset(offset), LeaderEpoch(0), None);
            assert!(matches!(
                log.append(&batch.header, batch.head(), batch.rest(), NOW),
                Submitted::Done(Ok(_))
            ));
        }
        log.close().expect("the disk has no faults");
    }
    dir.close().expect("the disk has no faults");
    disk.kill()
}

/// Checks that a log whose segment was replaced with another topic's segment fails to open as corrupt (O41).
/// The foreign batches have valid checksums and offsets, so only the index can reveal the swap.
fn segment_of_another_topic_is_rejected() {
    let disk = disk_with_two_topics();
    let segment = |topic: &str| Path::new("/data").join(topic).join("00000000000000000000.log");
    disk.rename(&segment("b-0"), &segment("a-0")).expect("the segment exists");
    assert!(matches!(open_log(&open_dir(&disk), "a", 1), Err(LogError::Corrupt(_))));
}

/// Checks that a new topic starts empty when it reuses the name of a topic whose deletion a power loss has half
/// undone, leaving the records but no topic id (ST-07).
fn new_topic_does_not_inherit_records_without_a_topic_id() {
    let disk = disk_with_two_topics();
    disk.remove(&Path::new("/data/a-0").join(METADATA_FILE)).expect("the file exists");
    let log = open_log(&open_dir(&disk), "a", 3).expect("the name is free");
    assert_eq!(log.end(), Offset(0));
}

/// Checks that the first flushed records of a log that was closed empty survive a power loss (O40). A clean
/// shutdown does not sync the files of an empty log, so the next process must sync them when it writes the
/// first records.
fn log_closed_empty_syncs_its_directory_with_its_first_records() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let dir = open_dir(&disk);
        open_log(&dir, "a", 1).and_then(|mut log| log.close()).expect("the disk has no faults");
        dir.close().expect("the disk has no faults");

        let disk = disk.kill();
        let dir = open_dir(&disk);
        let mut log = open_log(&dir, "a", 1).expect("it was closed");
        assert!(matches!(log.append_together(&[batch_at(0, 0)], NOW).1, Submitted::Done(Ok(_))));
        log.close().expect("the disk has no faults");
        dir.recovery_points().write().expect("the disk has no faults");

        let log = open_log(&open_dir(&disk.power_cut()), "a", 1).expect("all of it was flushed");
        assert_eq!(log.end(), Offset(1));
    }
}

fn batch_at(offset: i64, epoch: i32) -> StampedBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(NOW, None, Some(b"a"), &[]);
    stamp(&builder.build(), Offset(offset), LeaderEpoch(epoch), None)
}

/// Checks that batches queued for a follower as a file range are not delivered after a truncation. A fetch
/// reply can wait in the send queue while the leader becomes a follower, truncates, and writes another batch at
/// the same file position.
fn truncation_invalidates_batches_queued_for_a_follower() {
    let disk = disk_with_two_topics();
    let dir = open_dir(&disk);
    let mut log = open_log(&dir, "a", 1).expect("it was closed");
    let plan = log.read(Offset(19), 1 << 20, log.end(), true).expect("the offset exists");
    let part = Arc::new(FollowerPart::new(plan).expect("the range is in one file"));
    let received = || {
        batch::parse_replicated_batches(
            &PayloadPart::File(part.clone()).into_bytes().expect("it is always read"),
        )
    };
    assert!(received().is_ok() && sendfile_region(&*part).is_some());

    log.truncate_to(Offset(19), NOW).expect("the disk has no faults");
    assert!(received().is_err(), "the file ends before the part");
    assert!(matches!(log.append_together(&[batch_at(19, 1)], NOW).1, Submitted::Done(Ok(_))));
    assert!(received().is_err() && sendfile_region(&*part).is_none());
}

/// Checks that sending a fetch reply directly from a file cannot give a follower another leader's batches. The
/// leader may hand file pages to the socket, and then truncate and overwrite them with such batches before they
/// are sent. So `can_send_from_file` must be true exactly in the tested cases in which the follower rejects
/// those batches.
fn follower_served_from_a_file_rejects_batches_rewritten_after_truncation() {
    let (leader, leader_epoch) = (BrokerId(2), LeaderEpoch(3));
    let now = Now { mono: Instant::ZERO, wall: NOW };
    let partition = TopicPartition::default();
    let mut files_sent = 0;
    for (last_epoch, foreign_epoch) in [(1, 2), (2, 2), (3, 2), (3, 4)] {
        let mut recovery = ReplicaRecovery::from_log_start(Offset(0));
        let last = batch_at(0, last_epoch);
        recovery.observe(&last.header, last.content).expect("it is the first batch");
        let recovered = recovery.finish(Offset(1), Offset(0));
        let mut follower = Replica::new(partition, BrokerId(1), ReplicaSettings::default(), recovered);
        let mut out = Outbox::new();
        follower.handle(
            now,
            ReplicaInput::Follow { leader: Some(leader), leader_epoch, partition_epoch: PartitionEpoch(1) },
            &mut out,
        );

        let outcome = FetchOutcome::Data { high_watermark: Offset(1), log_start: Offset(0), bytes: 1 };
        let reply = PartitionFetchReply {
            partition,
            leader_epoch,
            offset: Offset(1),
            last_epoch: LeaderEpoch(last_epoch),
            outcome,
        };
        follower.handle(
            now,
            ReplicaInput::Replicate(to_replicated(leader, &reply, vec![batch_at(1, foreign_epoch)])),
            &mut out,
        );
        let is_appended = out.drain().any(|effect| matches!(effect, ReplicaEffect::Append(_)));
        assert_ne!(is_appended, reply.can_send_from_file(), "epoch {foreign_epoch} after {last_epoch}");
        files_sent += usize::from(!is_appended);
    }
    assert_eq!(files_sent, 2);
}

/// Checks that the oracles detect the data loss that follows if a restarted broker does not report its power
/// loss to the controller (PR-06, KIP-966). All nodes go down, and node 1 loses power. Node 1 restarts before
/// node 3, and must not count as a replica that has all committed records.
#[test]
fn detects_node_that_hides_its_power_loss() {
    const SEEDS_MAX: u64 = 30;
    let faults = [
        (1500, Fault::Kill { node: 2 }),
        (1500, Fault::Kill { node: 3 }),
        (1500, Fault::PowerCut { node: 1 }),
        (1510, Fault::Start { node: 1 }),
        (1510, Fault::Start { node: 2 }),
        (4500, Fault::Start { node: 3 }),
    ];
    let plan = |seed| ClusterPlan {
        seed,
        nodes: Some(3),
        durable: Some(false),
        fault_duration_ms: Some(5000),
        profile: FaultProfile::None,
        reconfigurations: Some(Vec::new()),
        faults: Some(faults.clone().map(|(at_ms, fault)| PlannedFault { at_ms, fault }).into()),
        ..ClusterPlan::default()
    };
    let loses_records = |seed: &u64| {
        let violation =
            run(&ClusterPlan { disabled_guards: vec![PROVED_BY_SEED_SEARCH], ..plan(*seed) }).violation;
        violation.is_some_and(|violation| ["O1", "O7", "O20"].contains(&violation.oracle))
    };
    let seed = (0..SEEDS_MAX).find(loses_records).expect("some seed loses acknowledged records");
    assert_eq!(run(&plan(seed)).violation, None, "seed {seed} must pass with all guards enabled");
}

//! Tests of how the controller starts from the files on its disk.

use super::*;
use crate::storage::log::LogConfig;
use highwater_core::batch::{BatchBuilder, Codec, stamp};
use highwater_core::ids::{PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{METADATA_TOPIC, Record};
use highwater_core::time::Instant;
use highwater_core::time::Timestamp;
use std::io;
use std::path::Path;

const NOW: Now = Now { mono: Instant::from_nanos(1), wall: Timestamp(1_000) };

fn data_dir(path: &Path) -> DataDir {
    DataDir::for_test(path)
}

fn setup(data_dir: &DataDir) -> ControllerSetup<'_> {
    ControllerSetup {
        node_id: BrokerId(1),
        data_dir,
        initial_controllers: &[],
        has_bootstrap_servers: false,
        peer_endpoints: Vec::new(),
        config: QuorumConfig::default(),
        snapshots: SnapshotConfig::default(),
        seed: 1,
        now: NOW,
    }
}

fn open(data_dir: &DataDir) -> StartingController {
    StartingController::open(&setup(data_dir)).expect("the log is intact")
}

fn topic(n: u8) -> Record {
    Record::Topic { id: TopicId([n; 16]), name: format!("t{n}") }
}

fn create(starting: &mut StartingController, n: u8) {
    let plan = |_: &Controller| Plan { records: vec![topic(n)], response: () };
    starting.append(NOW, plan).expect("the disk works");
}

/// Writes a metadata log as the last release without a quorum did: batches of epoch 1, with no voters and no
/// vote file.
fn write_pre_quorum_log(data_dir: &DataDir) {
    let topic_id = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    let id = TopicPartition { topic_id, partition: PartitionIndex(0) };
    let (mut log, _) =
        data_dir.open_log(METADATA_TOPIC, id, LogConfig::default(), NOW.wall).expect("a new log");
    for record in [Record::Cluster { id: "the-cluster".to_owned() }, topic(1), topic(2)] {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(NOW.wall, None, Some(&record.encode()), &[]);
        let stamped = stamp(&builder.build(), log.end(), LeaderEpoch(1), None);
        let appended = log.append(&stamped.header, stamped.head(), stamped.rest(), NOW.wall);
        assert!(matches!(appended, crate::storage::disk::Submitted::Done(Ok(_))));
    }
    log.close().expect("the disk works");
    data_dir.mark_clean().expect("the disk works");
}

#[test]
fn pre_quorum_directory_opens_and_accepts_appends() {
    let root = tempfile::tempdir().unwrap();
    write_pre_quorum_log(&data_dir(root.path()));
    let dir = data_dir(root.path());
    let mut starting = open(&dir);
    assert!(starting.is_leading());
    assert_eq!(starting.image().topic_count(), 2);
    create(&mut starting, 3);
    starting.commit(&dir, NOW).unwrap();
    assert_eq!(starting.image().topic_count(), 3);
    let quorum = starting.state.cell.quorum();
    assert_eq!((quorum.epoch(), quorum.is_active()), (LeaderEpoch(2), true), "an epoch of its own");
    assert!(quorum.voters().is_sole(quorum.local_key()) && quorum.voters().has_all_directory_ids());
    assert!(!root.path().join(QUORUM_STATE_FILE).exists(), "one flush was enough");
}

#[test]
fn election_is_reported_once() {
    let root = tempfile::tempdir().unwrap();
    let dir = data_dir(root.path());
    let mut starting = open(&dir);
    starting.commit(&dir, NOW).unwrap();
    assert!(starting.state.cell.quorum().is_active());
    assert!(!starting.state.step(NOW, QuorumInput::LinkUp(BrokerId(2))).is_elected);
}

#[test]
fn each_restart_leads_in_a_new_epoch_and_retains_all_records() {
    let root = tempfile::tempdir().unwrap();
    for n in 1..5u8 {
        let dir = data_dir(root.path());
        let mut starting = open(&dir);
        create(&mut starting, n);
        starting.commit(&dir, NOW).unwrap();
        assert_eq!(starting.image().topic_count(), usize::from(n));
        assert_eq!(starting.state.cell.quorum().epoch(), LeaderEpoch(i32::from(n)));
        if n % 2 == 0 {
            starting.state.close().unwrap();
            dir.mark_clean().unwrap();
        }
    }
}

#[test]
fn log_that_starts_at_a_snapshot_requires_that_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let dir = data_dir(root.path());
    let mut starting = open(&dir);
    for n in 1..50 {
        create(&mut starting, n);
    }
    starting.commit(&dir, NOW).unwrap();
    let image = starting.image().clone();
    let id = highwater_core::quorum::SnapshotId { end: image.offset(), epoch: LeaderEpoch(1) };
    let paths = starting.state.files.paths.clone();
    let contents = starting.state.cell.prepare_snapshot();
    snapshot::write(&*paths.disk, &paths.log_dir, &contents, NOW.wall).unwrap();
    let output = starting.state.on_snapshot_written(NOW, id, Ok(()));
    assert!(output.has_new_log_start && output.halt_reason.is_none());
    dir.recovery_points().write().unwrap();
    starting.state.remove_obsolete_segments(NOW);
    assert_eq!(starting.state.files.log.log_start(), id.end);
    create(&mut starting, 50);
    starting.commit(&dir, NOW).unwrap();
    starting.state.close().unwrap();
    dir.mark_clean().unwrap();
    drop((starting, dir));

    let dir = data_dir(root.path());
    let starting = open(&dir);
    assert_eq!(starting.image().topic_count(), 50);
    assert!(starting.state.cell.quorum().voters().has_all_directory_ids());
    drop((starting, dir));

    std::fs::remove_file(snapshot::path(&paths.log_dir, id)).unwrap();
    let dir = data_dir(root.path());
    let error = StartingController::open(&setup(&dir)).map(|_| ()).unwrap_err();
    assert!(matches!(error, MetadataError::SnapshotMissing(start) if start == id.end), "{error}");
}

#[test]
fn one_of_several_voters_does_not_lead_before_an_election() {
    let root = tempfile::tempdir().unwrap();
    let dir = data_dir(root.path());
    let initial: Vec<InitialController> =
        ["1@a:1", "2@b:1", "3@c:1"].iter().map(|text| text.parse().unwrap()).collect();
    let setup = ControllerSetup {
        node_id: BrokerId(1),
        data_dir: &dir,
        initial_controllers: &initial,
        has_bootstrap_servers: false,
        peer_endpoints: Vec::new(),
        config: QuorumConfig::default(),
        snapshots: SnapshotConfig::default(),
        seed: 1,
        now: NOW,
    };
    let starting = StartingController::open(&setup).unwrap();
    assert!(!starting.is_leading());
    assert_eq!(starting.state.cell.quorum().voters().len(), 3);
}

#[test]
fn failed_log_is_never_flushed_again() {
    let root = tempfile::tempdir().unwrap();
    let dir = data_dir(root.path());
    let mut starting = open(&dir);
    create(&mut starting, 1);
    let state = &mut starting.state;
    assert!(state.take_flush_request() && !state.needs_flush);
    let job = state.files.log.flush_job(FlushScope::All).expect("something was appended");
    state.files.log.complete_flush(&job.ticket, Err(io::Error::other("the device is gone"))).unwrap_err();
    // A follower requests another flush whenever one falls short of the log's end; its worker must still become
    // idle.
    state.needs_flush = true;
    assert!(!state.take_flush_request() && !state.needs_flush);
}

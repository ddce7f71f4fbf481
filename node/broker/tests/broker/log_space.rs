//! Tests of how much disk space logs allocate, and of when they release preallocated space.

use highwater_broker::storage::disk::{Disk, OpenMode, RealDisk, Submitted};
use highwater_broker::storage::log::{DataDir, DataDirConfig, Log, LogConfig, LogContext};
use highwater_core::batch::{BatchBuilder, Codec, stamp};
use highwater_core::ids::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition,
};
use highwater_core::time::Timestamp;
use std::path::Path;
use std::sync::Arc;

const TP: TopicPartition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(0) };
const NOW: Timestamp = Timestamp(0);

/// The tolerance for a file system's own overhead: block maps and a partly filled last block.
const OVERHEAD_BYTES: u64 = 64 << 10;

fn open_dir(path: &Path) -> DataDir {
    let context = LogContext::new(Arc::new(RealDisk), 8);
    let config = DataDirConfig {
        path: path.to_owned(),
        node_id: BrokerId(1),
        cluster_id: None,
        cluster_id_if_new: Some("cluster-of-the-test".to_owned()),
        directory_id_if_new: DirectoryId([7; 16]),
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: Default::default(),
    };
    DataDir::open(context, &config).unwrap()
}

fn open_log(dir: &DataDir, config: &LogConfig) -> Log {
    dir.open_log("t", TP, config.clone(), NOW).unwrap().0
}

/// Appends records of 100 KB until the log's size is at least `bytes`.
fn fill(log: &mut Log, bytes: u64) {
    while log.size_bytes() < bytes {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(NOW, None, Some(&[b'x'; 100_000]), &[]);
        let batch = stamp(&builder.build(), log.end(), LeaderEpoch(0), None);
        let appended = log.append(&batch.header, batch.head(), batch.rest(), NOW);
        assert!(matches!(appended, Submitted::Done(Ok(_))), "{appended:?}");
    }
}

/// Returns the total length of the log's segment files, and the bytes allocated for them on the device.
fn length_and_allocation(log: &Log) -> (u64, u64) {
    let files = RealDisk.list(log.dir()).unwrap();
    let segment_files = files.iter().filter(|file| file.name.ends_with(".log"));
    segment_files.fold((0, 0), |(len, allocated), file| (len + file.len, allocated + file.allocated))
}

fn assert_nothing_reserved(log: &Log) {
    let (len, allocated) = length_and_allocation(log);
    assert_eq!(len, log.size_bytes());
    assert!(allocated <= len + OVERHEAD_BYTES, "{len} bytes take {allocated}");
}

/// Whether the file system of `root` supports preallocating blocks for a file.
fn can_reserve(root: &Path) -> bool {
    let file = RealDisk.open(&root.join("probe"), OpenMode::CreateNew).unwrap();
    let is_supported = file.preallocate(0, 1 << 20).is_ok();
    if !is_supported {
        println!("skipped: the file system below {} reserves nothing", root.display());
    }
    is_supported
}

#[test]
fn log_allocates_only_the_space_for_its_records() {
    let root = tempfile::tempdir().unwrap();
    let dir = open_dir(&root.path().join("data"));
    let mut log = open_log(&dir, &LogConfig::default());
    for bytes in [1 << 20, 3 << 20, 5 << 20] {
        fill(&mut log, bytes);
        assert_nothing_reserved(&log);
    }
}

#[test]
fn busy_log_preallocates_a_little_until_it_is_idle() {
    let root = tempfile::tempdir().unwrap();
    if !can_reserve(root.path()) {
        return;
    }
    let dir = open_dir(&root.path().join("data"));
    let mut log = open_log(&dir, &LogConfig::default());
    fill(&mut log, 17 << 20);
    let (len, allocated) = length_and_allocation(&log);
    assert!((len + OVERHEAD_BYTES..len + (4 << 20)).contains(&allocated), "{len} bytes take {allocated}");
    log.mark_idle().unwrap();
    fill(&mut log, 18 << 20);
    assert_nothing_reserved(&log);
}

#[test]
fn preallocation_is_bounded_by_the_log_size_and_is_released() {
    let root = tempfile::tempdir().unwrap();
    if !can_reserve(root.path()) {
        return;
    }
    let path = root.path().join("data");
    let config = LogConfig { preallocate_bytes: 16 << 20, ..LogConfig::default() };
    let dir = open_dir(&path);
    let mut log = open_log(&dir, &config);
    fill(&mut log, 1 << 20);
    let (len, allocated) = length_and_allocation(&log);
    assert!(allocated > len + OVERHEAD_BYTES, "nothing is reserved: {len} bytes take {allocated}");
    assert!(allocated <= 2 * len + OVERHEAD_BYTES, "{len} bytes take {allocated}");

    log.roll(NOW).unwrap();
    assert_nothing_reserved(&log);

    fill(&mut log, 2 << 20);
    log.reconfigure(LogConfig { preallocate_bytes: 0, ..config });
    fill(&mut log, 3 << 20);
    assert_nothing_reserved(&log);

    log.reconfigure(config.clone());
    fill(&mut log, 5 << 20);
    log.close().unwrap();
    assert_nothing_reserved(&log);

    // Simulate a crash: the next process finds the blocks that this one preallocated.
    drop(log);
    let mut log = open_log(&dir, &config);
    fill(&mut log, 6 << 20);
    let (len, allocated) = length_and_allocation(&log);
    assert!(allocated > len + OVERHEAD_BYTES, "nothing is reserved: {len} bytes take {allocated}");
    drop((log, dir));
    let log = open_log(&open_dir(&path), &LogConfig::default());
    assert_eq!(log.end(), Offset(i64::try_from(log.size_bytes() / 100_000).unwrap()));
    assert_nothing_reserved(&log);
}

#[test]
fn log_deleted_before_a_kill_is_recreated_and_a_vanished_log_is_corrupt() {
    for is_deleted in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("data");
        let dir = open_dir(&path);
        let mut log = open_log(&dir, &LogConfig::default());
        fill(&mut log, 1);
        log.close().unwrap();
        dir.recovery_points().write().unwrap();
        match is_deleted {
            true => dir.delete_log(&mut log).unwrap(),
            false => std::fs::remove_dir_all(log.dir()).unwrap(),
        }
        drop((log, dir));
        for _restart in 0..2 {
            let end = open_dir(&path).open_log("t", TP, LogConfig::default(), NOW).map(|(log, _)| log.end());
            assert_eq!(end.ok(), is_deleted.then_some(Offset::ZERO));
        }
    }
}

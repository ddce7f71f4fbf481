//! Tests of a full disk: which writes still succeed, and how space is freed.

use highwater_broker::storage::disk::{Disk, OpenMode, SPARE_SPACE_FILE, Submitted, read_all, replace_file};
use highwater_broker::storage::log::{DataDir, DataDirConfig, Log, LogConfig, LogContext};
use highwater_core::batch::{BatchBuilder, Codec, stamp};
use highwater_core::ids::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition,
};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::time::Timestamp;
use highwater_sim::shared::disk::{DiskFaults, SimDisk};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const NOW: Timestamp = Timestamp(1_000_000);

fn tp(topic: u8) -> TopicPartition {
    TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(0) }
}

fn open_dir(disk: &SimDisk) -> DataDir {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = DataDirConfig {
        path: PathBuf::from("/data"),
        node_id: BrokerId(1),
        cluster_id: None,
        cluster_id_if_new: Some("c".to_owned()),
        directory_id_if_new: DirectoryId([7; 16]),
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: Default::default(),
    };
    DataDir::open(LogContext::new(disk, 4), &config).expect("the directory can be used")
}

fn open(dir: &DataDir, topic: &str, id: u8, config: &LogConfig) -> Log {
    dir.open_log(topic, tp(id), config.clone(), NOW).expect("the log opens").0
}

/// Appends one record with a value of `bytes` bytes. Returns whether the append succeeded.
fn append(log: &mut Log, bytes: usize) -> bool {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(NOW, Some(b"key"), Some(&vec![b'x'; bytes]), &[]);
    let batch = stamp(&builder.build(), log.end(), LeaderEpoch(0), None);
    match log.append(&batch.header, batch.head(), batch.rest(), NOW) {
        Submitted::Done(result) => result.is_ok(),
        Submitted::Pending(_) => panic!("the disk is not slow here"),
    }
}

/// Limits the disk's capacity to its current usage, as if another process had consumed all free space.
fn fill(disk: &SimDisk) {
    disk.inject(DiskFaults { capacity_bytes: Some(disk.used_bytes()), ..DiskFaults::default() });
}

#[test]
fn small_file_is_replaced_atomically_on_a_full_disk() {
    let path = Path::new("/small");
    let content = |n: u8| vec![n; 100 + usize::from(n % 7)];
    let (mut old, mut new) = (0, 0);
    for seed in 0..2000 {
        let disk = SimDisk::new(seed);
        for n in 0..4 {
            replace_file(&disk, path, &content(n)).expect("nothing fails");
        }
        fill(&disk);
        disk.freeze_after(seed % 25);
        let mut written = 4;
        while !disk.is_frozen() {
            // Keep the same length, because no space is reserved for the file to grow.
            replace_file(&disk, path, &content(3 + 7 * (written - 3))).expect("the file has reserved space");
            written += 1;
        }
        let actual = read_all(&disk.power_cut(), path, 1000).expect("the file exists");
        let versions: Vec<u8> = (0..written - 3).map(|n| 3 + 7 * n).collect();
        let (last, earlier) = versions.split_last().expect("at least one version was written");
        old += usize::from(earlier.last().is_some_and(|n| actual == content(*n)));
        new += usize::from(actual == content(*last));
        assert!(
            versions[versions.len().saturating_sub(2)..].iter().any(|n| actual == content(*n)),
            "seed {seed}: {actual:?} after {versions:?}"
        );
    }
    assert!(old > 200 && new > 200, "{old} {new}");
}

#[test]
fn in_flight_records_and_metadata_are_appended_on_a_full_disk() {
    let bytes = 10_000;
    let records = 1000;
    let disk = SimDisk::new(1);
    let dir = open_dir(&disk);
    let mut metadata = open(&dir, METADATA_TOPIC, 1, &LogConfig::default());
    let mut user_log = open(&dir, "words", 2, &LogConfig::default());
    assert!(append(&mut metadata, 100) && append(&mut user_log, 100));
    assert!(dir.spare_space().has_free_space());
    fill(&disk);
    assert!(append(&mut user_log, bytes), "the append uses the reserved space");
    assert!(!dir.spare_space().has_free_space(), "new writes are rejected now");
    fill(&disk);
    assert!(!append(&mut user_log, bytes), "an append that skips the check fails");
    for n in 0..records {
        assert!(append(&mut metadata, 100), "record {n}");
    }
    dir.recovery_points().write().expect("the file has reserved space");

    dir.spare_space().restore();
    assert!(!dir.spare_space().has_free_space(), "the disk is still full");
    disk.inject(DiskFaults::default());
    dir.spare_space().restore();
    assert!(dir.spare_space().has_free_space());
    assert!(disk.open(&dir.path().join(SPARE_SPACE_FILE), OpenMode::Read).is_ok());
}

#[test]
fn node_starts_on_a_full_disk_by_freeing_preallocated_space() {
    let disk = SimDisk::new(1);
    let dir = open_dir(&disk);
    let mut user_log =
        open(&dir, "words", 2, &LogConfig { preallocate_bytes: 16 << 20, ..LogConfig::default() });
    while user_log.size_bytes() < 1 << 20 {
        assert!(append(&mut user_log, 100_000));
    }
    let end = user_log.end();
    drop((user_log, dir));
    // Remove the files with which this release reserves space, as if an older release had written the
    // directory.
    for file in [SPARE_SPACE_FILE, "recovery-points.new"] {
        disk.remove(&Path::new("/data").join(file)).expect("the file exists");
    }
    let disk = disk.kill();
    fill(&disk);
    let dir = open_dir(&disk);
    assert_eq!(open(&dir, "words", 2, &LogConfig::default()).end(), end);

    // Logs that were deleted but not yet removed also free enough space to start.
    let mut user_log = open(&dir, "words", 2, &LogConfig::default());
    dir.delete_log(&mut user_log).expect("nothing fails");
    drop((user_log, dir));
    for file in [SPARE_SPACE_FILE, "recovery-points.new"] {
        // The file may not have been recreated.
        let _ = disk.remove(&Path::new("/data").join(file));
    }
    let disk = disk.kill();
    fill(&disk);
    let dir = open_dir(&disk);
    assert_eq!(open(&dir, "words", 3, &LogConfig::default()).end(), Offset(0));
}

#[test]
fn the_journal_recovers_from_a_sync_that_found_the_disk_full() {
    use highwater_broker::runtime::background::BackgroundWorker;
    use highwater_broker::storage::log::{
        FlushScope, FlushTicket, JournalCheckpointer, JournalConfig, JournaledLog,
    };
    use highwater_core::time::Instant;
    use std::time::Duration;

    struct Owner;
    impl JournaledLog for Owner {
        fn on_synced(&self, _: &FlushTicket, _: std::io::Result<()>) {}
    }

    let disk = SimDisk::new(1);
    let dir = open_dir(&disk);
    let config = LogConfig { journal_append_bytes_max: Some(5000), ..LogConfig::default() };
    let mut log = open(&dir, "t", 1, &config);
    let journal_config = JournalConfig { bytes_max: 1 << 20, checkpoint_interval: Duration::from_secs(1) };
    let mut checkpointer = JournalCheckpointer::new(dir.journal().clone(), journal_config);
    let mut run_checkpointer = |second| checkpointer.step(Instant::ZERO + Duration::from_secs(second));
    let owner = Arc::new(Owner);
    let stage = |log: &mut Log| {
        let owner = Arc::downgrade(&owner);
        append(log, 100) && log.flush_to_journal(owner)
    };

    assert!(!stage(&mut log), "the first write only requests the journal");
    let job = log.flush_job(FlushScope::All).expect("the log has an unsynced record");
    log.complete_flush(&job.ticket, job.run(&disk)).expect("the disk works");
    run_checkpointer(0);
    assert!(stage(&mut log));
    dir.journal().run_once();
    run_checkpointer(0);

    disk.inject(DiskFaults {
        sync_error_permille: 1000,
        is_sync_error_disk_full: true,
        ..DiskFaults::default()
    });
    run_checkpointer(2);
    assert!(dir.journal().used_percent() > 0, "the journal has the only durable copy");
    disk.inject(DiskFaults::default());
    run_checkpointer(4);
    assert_eq!(dir.journal().used_percent(), 0);
    assert_eq!(open(&open_dir(&disk.power_cut()), "t", 1, &config).end(), Offset(2));
}

//! Tests of the partition log on real files: appends, reads, recovery, truncation and retention.

mod damage;
mod time_search;

use bytes::Bytes;
use highwater_broker::storage::disk::{Disk, RealDisk, Submitted};
use highwater_broker::storage::log::{
    BatchSearchResult, DataDir, DataDirConfig, FlushScope, Log, LogAccess, LogConfig, LogContext, LogError,
    ReadPlan, RecoveryReport,
};
use highwater_core::batch::{BatchBuilder, Codec, StampedBatch, records, stamp};
use highwater_core::ids::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition,
};
use highwater_core::time::Timestamp;
use std::path::PathBuf;
use std::sync::Arc;

const TP: TopicPartition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(0) };

/// A temporary data directory with one log, which a test can close, crash and reopen.
struct LogFixture {
    root: tempfile::TempDir,
    config: LogConfig,
    dir: Option<DataDir>,
}

impl LogFixture {
    fn new(config: LogConfig) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut fixture = Self { root, config, dir: None };
        fixture.open_data_dir();
        fixture
    }

    fn open_data_dir(&mut self) {
        self.dir = Some(DataDir::open(context(64), &self.dir_config()).unwrap());
    }

    fn dir_config(&self) -> DataDirConfig {
        DataDirConfig {
            path: self.root.path().join("data"),
            node_id: BrokerId(1),
            cluster_id: None,
            cluster_id_if_new: Some("cluster-of-the-test".to_owned()),
            directory_id_if_new: DirectoryId([7; 16]),
            initial_controllers_if_new: None,
            available_bytes_min: 0,
            spare_bytes: Default::default(),
        }
    }

    fn dir(&self) -> &DataDir {
        self.dir.as_ref().unwrap()
    }

    fn open(&self) -> (Log, RecoveryReport) {
        self.try_open().unwrap()
    }

    fn try_open(&self) -> Result<(Log, RecoveryReport), LogError> {
        self.dir().open_log("t", TP, self.config.clone(), Timestamp(0))
    }

    /// Simulates a process crash without a power loss: drops the log without closing it, and reopens the data
    /// directory.
    fn crash(&mut self, log: Log) {
        drop(log);
        self.dir = None;
        self.open_data_dir();
    }

    fn close(&mut self, mut log: Log) {
        log.close().unwrap();
        drop(log);
        self.dir.take().unwrap().close().unwrap();
        self.open_data_dir();
    }

    fn file(&self, name: &str) -> PathBuf {
        self.root.path().join("data/t-0").join(name)
    }

    fn files(&self) -> Vec<String> {
        RealDisk.list(&self.root.path().join("data/t-0")).unwrap().into_iter().map(|e| e.name).collect()
    }
}

fn context(open_max: usize) -> LogContext {
    LogContext::new(Arc::new(RealDisk), open_max)
}

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 1000, index_interval_bytes: 200, ..LogConfig::default() }
}

/// Builds a batch with one record per timestamp. Each record's value is `value <offset>`.
fn batch(base: Offset, epoch: i32, timestamps: &[i64], codec: Codec) -> StampedBatch {
    let mut builder = BatchBuilder::new(codec);
    for (i, timestamp) in timestamps.iter().enumerate() {
        let value = format!("value {}", base.0 + i as i64);
        builder.push(Timestamp(*timestamp), Some(b"key"), Some(value.as_bytes()), &[]);
    }
    stamp(&builder.build(), base, LeaderEpoch(epoch), None)
}

fn append(log: &mut Log, epoch: i32, timestamps: &[i64]) -> Result<Offset, LogError> {
    append_batch(log, &batch(log.end(), epoch, timestamps, Codec::None))
}

fn append_batch(log: &mut Log, batch: &StampedBatch) -> Result<Offset, LogError> {
    match log.append(&batch.header, batch.head(), batch.rest(), Timestamp(0)) {
        Submitted::Done(result) => result.map(|appended| appended.end),
        Submitted::Pending(_) => panic!("appends to real files complete synchronously"),
    }
}

/// Appends batches of two records until the log ends at `end`.
fn fill(log: &mut Log, end: i64) {
    while log.end().0 < end {
        let offset = log.end().0;
        append(log, 0, &[offset, offset + 1]).unwrap();
    }
}

/// Reads up to `bytes_max` bytes of the log once, from the batch that contains offset `from` up to the
/// exclusive offset `until`. The first batch may exceed the limit. Checks each record's value, and returns the
/// records' offsets.
fn read_offsets(log: &Log, from: i64, bytes_max: usize, until: i64) -> Vec<i64> {
    let plan = log.read(Offset(from), bytes_max, Offset(until), true).unwrap();
    let mut bytes = Vec::new();
    for region in &plan.regions {
        let mut buffer = vec![0; region.len];
        region.read_into(&mut buffer).unwrap();
        bytes.extend_from_slice(&buffer);
    }
    assert_eq!(bytes.len(), plan.bytes);
    let mut bytes = Bytes::from(bytes);
    let mut found = Vec::new();
    while let Ok(batch) = records(&bytes) {
        let size = batch.batch().size_bytes();
        for record in batch {
            let record = record.unwrap();
            assert_eq!(record.value.unwrap(), format!("value {}", record.offset));
            found.push(record.offset.0);
        }
        bytes = bytes.slice(size..);
    }
    found
}

/// Returns the sizes of the batches that `plan` contains completely.
fn batch_sizes(plan: &ReadPlan) -> impl Iterator<Item = usize> {
    let mut bytes = Vec::new();
    for region in &plan.regions {
        let start = bytes.len();
        bytes.resize(start + region.len, 0);
        region.read_into(&mut bytes[start..]).unwrap();
    }
    let mut rest = Bytes::from(bytes);
    std::iter::from_fn(move || {
        let size = records(&rest).ok()?.batch().size_bytes();
        rest = rest.slice(size..);
        Some(size)
    })
}

fn flush(log: &mut Log) {
    let job = log.flush_job(FlushScope::All).unwrap();
    let result = job.run(&RealDisk);
    log.complete_flush(&job.ticket, result).unwrap();
}

#[test]
fn appended_records_are_readable_from_any_offset_across_segments() {
    let fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    assert!(log.segments().len() > 3);
    assert_eq!(log.segments().map(|s| s.bytes).sum::<u64>(), log.size_bytes());
    for from in 0..100 {
        let first = from / 2 * 2;
        assert_eq!(read_offsets(&log, from, 1 << 20, 100), (first..100).collect::<Vec<_>>(), "from {from}");
        assert_eq!(
            read_offsets(&log, from, 1 << 20, 60),
            (first..60).collect::<Vec<_>>(),
            "below 60, from {from}"
        );
    }
    assert_eq!(read_offsets(&log, 100, 1 << 20, 100), [0; 0]);
    assert!(matches!(log.read(Offset(101), 1, Offset(101), true), Err(LogError::OutOfRange { .. })));
}

/// Checks that large reads end at a batch boundary, and together return every record. A byte limit usually
/// falls inside a batch, and ending at a boundary from the index avoids sending that batch twice.
#[test]
fn large_reads_end_at_a_batch_boundary_and_miss_nothing() {
    let fixture = LogFixture::new(LogConfig { segment_bytes: 300 << 10, ..LogConfig::default() });
    let (mut log, _) = fixture.open();
    fill(&mut log, 12_000);
    flush(&mut log);
    fill(&mut log, 16_000);
    assert!(log.segments().len() > 2);
    for bytes_max in [64 << 10, 70_001, 150_000, 299_999, 400_000] {
        let (mut from, mut reads) = (0, 0);
        while from < 16_000 {
            let plan = log.read(Offset(from), bytes_max, Offset(16_000), true).unwrap();
            assert!(plan.bytes <= bytes_max && plan.bytes_available <= bytes_max);
            let complete_bytes: usize = batch_sizes(&plan).sum();
            assert_eq!(plan.bytes, complete_bytes, "from {from}: no batch is split");
            let found = read_offsets(&log, from, bytes_max, 16_000);
            let end = from + i64::try_from(found.len()).unwrap();
            assert_eq!(found, (from..end).collect::<Vec<_>>());
            if end < 16_000 {
                assert_eq!(
                    plan.bytes_available, bytes_max,
                    "a fetch that waits for this many bytes is satisfied"
                );
                assert!(plan.bytes + (8 << 10) > bytes_max, "at most an index interval is left out");
            }
            // Interleave a read at a distant offset.
            assert_eq!(
                read_offsets(&log, 16_000 - from / 2 * 2 - 2, 100, 16_000)[0],
                16_000 - from / 2 * 2 - 2
            );
            (from, reads) = (end, reads + 1);
        }
        assert!(reads > 1);
    }
}

#[test]
fn first_batch_can_exceed_the_limit_on_request_and_later_batches_cannot() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    assert_eq!(read_offsets(&log, 4, 1, 100), [4, 5], "a batch larger than the limit is returned complete");
    assert!(log.read(Offset(4), 1, Offset(100), false).unwrap().regions.is_empty());
    let plan = log.read(Offset(0), 500, Offset(100), true).unwrap();
    assert_eq!(plan.bytes, 500);
    assert_eq!(plan.first_offset, Some(Offset(0)));
}

#[test]
fn clean_restart_skips_recovery_and_resumes_at_the_log_end() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    fixture.close(log);
    assert!(fixture.dir().last_run().was_clean);
    let (mut log, report) = fixture.open();
    assert_eq!(report.truncated_tail, None);
    assert_eq!(report.indexes_rebuilt, 0);
    assert!(
        report.bytes_read < 400,
        "only the bytes after the last index entry are read: {}",
        report.bytes_read
    );
    assert_eq!(log.end(), Offset(100));
    fill(&mut log, 120);
    assert_eq!(read_offsets(&log, 50, 1 << 20, 120), (50..120).collect::<Vec<_>>());
}

#[test]
fn a_killed_process_loses_nothing_and_only_unflushed_bytes_are_read() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 80);
    flush(&mut log);
    fixture.dir().recovery_points().write().unwrap();
    let flushed_bytes = log.size_bytes();
    fill(&mut log, 100);
    let unflushed_bytes = log.size_bytes() - flushed_bytes;
    fixture.crash(log);
    assert!(!fixture.dir().last_run().was_clean);
    let (log, report) = fixture.open();
    assert_eq!(log.end(), Offset(100));
    assert!(report.bytes_read < unflushed_bytes + 1000, "{report:?}");
    assert_eq!(read_offsets(&log, 0, 1 << 20, 100), (0..100).collect::<Vec<_>>());
}

#[test]
fn torn_last_batch_is_truncated_and_reported() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 6);
    fixture.crash(log);
    let path = fixture.file("00000000000000000000.log");
    let len = std::fs::metadata(&path).unwrap().len();
    std::fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(len - 5).unwrap();
    let (mut log, report) = fixture.open();
    let truncation = report.truncated_tail.unwrap();
    assert_eq!((truncation.end, log.end()), (Offset(4), Offset(4)));
    assert_eq!(std::fs::metadata(&path).unwrap().len(), truncation.position);
    fill(&mut log, 8);
    assert_eq!(read_offsets(&log, 0, 1 << 20, 8), (0..8).collect::<Vec<_>>());
}

#[test]
fn damaged_batch_before_intact_batches_is_corruption_and_is_not_truncated() {
    let mut fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 20);
    fixture.crash(log);
    let path = fixture.file("00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    for position in [70, 10, 16] {
        bytes[position] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        let error = fixture.try_open().unwrap_err();
        assert!(matches!(error, LogError::Corrupt(_)), "byte {position}: {error}");
        assert!(error.to_string().contains("00000000000000000000.log is corrupt at byte 0"), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes, "nothing was truncated");
        bytes[position] ^= 1;
    }
    std::fs::write(&path, &bytes).unwrap();
    assert_eq!(fixture.open().0.end(), Offset(20));
}

#[test]
fn missing_or_bad_bytes_below_the_recovery_point_are_corruption() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 20);
    fixture.close(log);
    let last = fixture.files().into_iter().rfind(|f| f.ends_with(".log")).unwrap();
    let path = fixture.file(&last);
    let bytes = std::fs::read(&path).unwrap();
    std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    assert!(matches!(fixture.try_open(), Err(LogError::Corrupt(_))), "a truncated segment");
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(fixture.try_open(), Err(LogError::Corrupt(_))), "a lost segment");
    std::fs::write(&path, &bytes).unwrap();
    fixture.open();
    std::fs::remove_dir_all(fixture.file("")).unwrap();
    assert!(matches!(fixture.try_open(), Err(LogError::Corrupt(_))), "a lost directory");
}

#[test]
fn lost_and_damaged_indexes_are_rebuilt() {
    for damage in [
        |path: PathBuf| std::fs::remove_file(path).unwrap(),
        |path: PathBuf| std::fs::write(path, b"").unwrap(),
        |path: PathBuf| {
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[30] ^= 1;
            std::fs::write(path, bytes).unwrap();
        },
        |path: PathBuf| {
            let mut bytes = std::fs::read(&path).unwrap();
            let last = bytes.len() - 3;
            bytes[last] ^= 1;
            std::fs::write(path, bytes).unwrap();
        },
    ] {
        let mut fixture = LogFixture::new(small_segments());
        let (mut log, _) = fixture.open();
        fill(&mut log, 100);
        fixture.close(log);
        for name in fixture.files().into_iter().filter(|f| f.ends_with(".index")) {
            damage(fixture.file(&name));
        }
        let (log, report) = fixture.open();
        assert!(report.bytes_read > 0);
        for from in 0..100 {
            assert_eq!(read_offsets(&log, from, 1 << 20, 100).first(), Some(&(from / 2 * 2)));
        }
    }
}

#[test]
fn truncated_log_ends_at_a_batch_boundary_and_continues_in_a_new_epoch() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    flush(&mut log);
    fixture.dir().recovery_points().write().unwrap();
    assert_eq!(
        log.truncate_to(Offset(200), Timestamp(0)).unwrap(),
        Offset(100),
        "truncating beyond the end has no effect"
    );
    assert_eq!(
        log.truncate_to(Offset(51), Timestamp(0)).unwrap(),
        Offset(50),
        "the batch of 50 and 51 is removed entirely"
    );
    assert_eq!(log.flushed_through(), Offset(50));
    while log.end().0 < 70 {
        append(&mut log, 1, &[1]).unwrap();
    }
    assert_eq!(read_offsets(&log, 40, 1 << 20, 70), (40..70).collect::<Vec<_>>());
    fixture.crash(log);
    let (mut log, report) = fixture.open();
    assert_eq!((log.end(), report.truncated_tail), (Offset(70), None));
    assert_eq!(log.epoch_last(), LeaderEpoch(1));
    assert_eq!(log.truncate_to(Offset(0), Timestamp(0)).unwrap(), Offset(0));
    assert_eq!(log.epoch_last(), LeaderEpoch::NONE);
    assert_eq!(log.size_bytes(), 0);
}

#[test]
fn out_of_order_batches_are_rejected() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    append(&mut log, 5, &[1, 2]).unwrap();
    for (base, epoch) in [(1, 5), (2, 4)] {
        let stale = batch(Offset(base), epoch, &[1], Codec::None);
        assert!(matches!(append_batch(&mut log, &stale), Err(LogError::OutOfOrder { .. })));
    }
    assert_eq!(
        append_batch(&mut log, &batch(Offset(10), 5, &[1], Codec::None)).unwrap(),
        Offset(11),
        "gaps are legal"
    );
}

#[test]
fn segments_roll_by_size_time_index_and_offset() {
    let roll = |config: LogConfig, append_all: &dyn Fn(&mut Log)| {
        let fixture = LogFixture::new(config);
        let (mut log, _) = fixture.open();
        append_all(&mut log);
        log.segments().map(|s| s.base.0).collect::<Vec<_>>()
    };
    let by_time = LogConfig { segment_ms: 100, ..LogConfig::default() };
    assert_eq!(
        roll(by_time, &|log| {
            for t in [1000, 1050, 1100, 1101, 1150] {
                append(log, 0, &[t]).unwrap();
            }
        }),
        [0, 3]
    );
    let by_index = LogConfig { index_interval_bytes: 1, segment_index_bytes_max: 24, ..LogConfig::default() };
    assert_eq!(
        roll(by_index, &|log| fill(log, 20)).len(),
        3,
        "three entries and the batch before them make a segment of four"
    );
    assert_eq!(
        roll(LogConfig::default(), &|log| {
            append(log, 0, &[1]).unwrap();
            append_batch(log, &batch(Offset(i64::from(i32::MAX)), 0, &[1], Codec::None)).unwrap();
            append_batch(log, &batch(Offset(i64::from(i32::MAX) + 1), 0, &[1], Codec::None)).unwrap();
            append_batch(log, &batch(Offset(1 << 40), 0, &[1], Codec::None)).unwrap();
        }),
        [0, 1 << 31, 1 << 40]
    );
}

#[test]
fn grouped_appends_produce_the_same_files_as_single_appends() {
    let by_time = LogConfig { segment_ms: 7, ..LogConfig::default() };
    let by_index =
        LogConfig { index_interval_bytes: 150, segment_index_bytes_max: 24, ..LogConfig::default() };
    let nth_batch = |index: i64| batch(Offset(2 * index), (index / 9) as i32, &[index, index], Codec::None);
    let batches = Vec::from_iter((0..40).map(nth_batch));
    for config in [small_segments(), by_time, by_index] {
        let (mut single_fixture, mut grouped_fixture) =
            (LogFixture::new(config.clone()), LogFixture::new(config.clone()));
        let (mut single_log, mut grouped_log) = (single_fixture.open().0, grouped_fixture.open().0);
        for batch in &batches {
            append_batch(&mut single_log, batch).unwrap();
        }
        let (mut remaining, mut writes) = (&batches[..], 0);
        while !remaining.is_empty() {
            let (count, outcome) = grouped_log.append_together(remaining, Timestamp(0));
            let end = remaining[count - 1].header.next_offset();
            assert!(matches!(outcome, Submitted::Done(Ok(appended)) if appended.end == end));
            (remaining, writes) = (&remaining[count..], writes + 1);
        }
        assert!(writes < batches.len() && single_log.segments().len() > 2, "{writes} writes");
        assert_eq!(read_offsets(&grouped_log, 75, 1 << 20, 80), read_offsets(&single_log, 75, 1 << 20, 80));
        single_fixture.close(single_log);
        grouped_fixture.close(grouped_log);
        let contents = |fixture: &LogFixture| {
            Vec::from_iter(
                fixture.files().into_iter().map(|name| (std::fs::read(fixture.file(&name)).unwrap(), name)),
            )
        };
        assert!(contents(&single_fixture) == contents(&grouped_fixture), "{config:?}");
    }
}

#[test]
fn out_of_order_batch_is_excluded_from_a_grouped_write() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    let batches = [0, 1, 1].map(|base| batch(Offset(base), 0, &[1], Codec::None));
    assert!(matches!(log.append_together(&batches, Timestamp(0)), (2, Submitted::Done(Ok(_)))));
    let rejected = log.append_together(&batches[2..], Timestamp(0));
    assert!(matches!(rejected, (1, Submitted::Done(Err(LogError::OutOfOrder { .. })))));
}

#[test]
fn timestamps_are_found_exactly_inside_batches_too() {
    for codec in [Codec::None, Codec::Gzip, Codec::Lz4, Codec::Snappy, Codec::Zstd] {
        let fixture = LogFixture::new(small_segments());
        let (mut log, _) = fixture.open();
        assert_eq!(log.find_timestamp(Timestamp(0)).unwrap(), None);
        assert_eq!(log.find_max_timestamp().unwrap(), None);
        for base in (0..200).step_by(10) {
            let timestamps: Vec<i64> = (base..base + 10).map(|n| 1000 + 10 * n).collect();
            let next = batch(log.end(), 0, &timestamps, codec);
            append_batch(&mut log, &next).unwrap();
        }
        for (target, offset) in [(0, 0), (1000, 0), (1001, 1), (1010, 1), (1555, 56), (2990, 199)] {
            let found = log.find_timestamp(Timestamp(target)).unwrap().unwrap();
            assert_eq!(
                (found.offset, found.timestamp),
                (Offset(offset), Timestamp(1000 + 10 * offset)),
                "{target}"
            );
        }
        assert_eq!(log.find_timestamp(Timestamp(2991)).unwrap(), None);
        let late = batch(log.end(), 0, &[5, 9000, 9000, 7], codec);
        append_batch(&mut log, &late).unwrap();
        fill(&mut log, 230);
        assert_eq!(log.find_max_timestamp().unwrap().unwrap().offset, Offset(201));
        log.advance_log_start(Offset(202), Timestamp(0)).unwrap();
        assert_eq!(
            log.find_max_timestamp().unwrap().unwrap().offset,
            Offset(202),
            "deleted records do not count"
        );
        assert_eq!(log.find_timestamp(Timestamp(1000)).unwrap().unwrap().offset, Offset(202));
    }
}

#[test]
fn retention_deletes_entire_old_segments_and_the_log_start_survives_a_crash() {
    let config = LogConfig { retention_ms: Some(1000), file_delete_delay_ms: 500, ..small_segments() };
    let mut fixture = LogFixture::new(config);
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    let stats: Vec<_> = log.segments().collect();
    assert_eq!(log.retention_log_start(Offset(100), Timestamp(500)), None);
    let now = Timestamp(stats[1].max_timestamp.0 + 1001);
    assert_eq!(log.retention_log_start(Offset(100), now), Some(stats[1].end));
    assert_eq!(
        log.retention_log_start(Offset(stats[1].end.0 - 1), now),
        Some(stats[0].end),
        "never beyond the bound"
    );
    log.advance_log_start(stats[1].end, now).unwrap();
    fixture.dir().recovery_points().write().unwrap();
    assert!(
        fixture.files().contains(&"00000000000000000000.log".to_owned()),
        "the file remains until the delete delay has passed"
    );
    assert_eq!(log.delete_due_segments(now).unwrap(), Some(Timestamp(now.0 + 500)));
    assert_eq!(log.delete_due_segments(Timestamp(now.0 + 500)).unwrap(), None);
    assert!(!fixture.files().contains(&"00000000000000000000.log".to_owned()));

    let far_future = Timestamp(1_000_000);
    assert_eq!(log.retention_log_start(Offset(100), far_future), Some(Offset(100)), "the active segment too");
    log.advance_log_start(Offset(100), far_future).unwrap();
    assert_eq!((log.log_start(), log.end(), log.size_bytes()), (Offset(100), Offset(100), 0));
    fixture.dir().recovery_points().write().unwrap();
    fixture.crash(log);
    let (mut log, _) = fixture.open();
    assert_eq!((log.log_start(), log.end()), (Offset(100), Offset(100)), "offsets are never reused");
    assert_eq!(fixture.files().iter().filter(|f| f.ends_with(".log")).count(), 1);
    append(&mut log, 0, &[1]).unwrap();
    assert_eq!(read_offsets(&log, 100, 1 << 20, 101), [100]);
}

#[test]
fn size_retention_retains_at_least_retention_bytes() {
    let config = LogConfig { retention_bytes: Some(2500), ..small_segments() };
    let fixture = LogFixture::new(config);
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    let new_start = log.retention_log_start(Offset(100), Timestamp(0)).unwrap();
    log.advance_log_start(new_start, Timestamp(0)).unwrap();
    assert!((2500..3500).contains(&log.size_bytes()), "{}", log.size_bytes());
    assert_eq!(log.retention_log_start(Offset(100), Timestamp(0)), None);
}

#[test]
fn deleted_records_inside_a_segment_stay_deleted() {
    let mut fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 20);
    log.advance_log_start(Offset(7), Timestamp(0)).unwrap();
    log.advance_log_start(Offset(3), Timestamp(0)).unwrap();
    assert_eq!(log.log_start(), Offset(7), "the log start never moves back");
    assert!(log.advance_log_start(Offset(21), Timestamp(0)).is_err());
    fixture.dir().recovery_points().write().unwrap();
    fixture.crash(log);
    let (log, _) = fixture.open();
    assert_eq!(log.log_start(), Offset(7));
    assert!(matches!(log.read(Offset(6), 100, Offset(20), true), Err(LogError::OutOfRange { .. })));
}

#[test]
fn batch_headers_can_be_listed_from_any_offset() {
    let fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    let bases =
        |from| log.batches_from(Offset(from)).map(|b| b.unwrap().header.base_offset.0).collect::<Vec<_>>();
    assert_eq!(bases(0), (0..100).step_by(2).collect::<Vec<_>>());
    assert_eq!(bases(51), (50..100).step_by(2).collect::<Vec<_>>());
    assert_eq!(bases(100), [0; 0]);
}

#[test]
fn prepared_search_finds_the_batch_of_every_offset() {
    let fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 3000);
    for offset in (0..3000).map(Offset) {
        let search = log.search(offset).expect("the offset is in the log");
        let expected = log.batches_from(offset).next().expect("the offset is in the log").unwrap().header;
        assert_eq!(search.run().unwrap(), BatchSearchResult::Found(expected), "{offset}");
    }
    assert!(log.search(Offset(3000)).is_none());
}

#[test]
fn failed_sync_poisons_the_log_immediately() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 4);
    let job = log.flush_job(FlushScope::All).unwrap();
    assert!(log.complete_flush(&job.ticket, Err(std::io::ErrorKind::Other.into())).is_err());
    assert!(matches!(append(&mut log, 0, &[1]), Err(LogError::Poisoned { .. })));
    assert!(log.flush_job(FlushScope::All).is_none(), "a second sync would falsely report success");
    assert_eq!(log.flushed_through(), Offset(0));
    assert!(log.close().is_err(), "a poisoned log is never closed cleanly");
}

#[test]
fn segment_deleted_before_its_pending_sync_is_skipped() {
    let fixture = LogFixture::new(LogConfig { file_delete_delay_ms: 0, ..small_segments() });
    let (mut log, _) = fixture.open();
    // Create more files than may be open, so that the files of the oldest segments are closed.
    fill(&mut log, 1000);
    let job = log.flush_job(FlushScope::All).unwrap();
    log.advance_log_start(Offset(900), Timestamp(1)).unwrap();
    assert_eq!(log.delete_due_segments(Timestamp(1)).unwrap(), None);
    let synced = job.run(&RealDisk);
    assert_eq!(log.complete_flush(&job.ticket, synced).unwrap(), Offset(1000));
    append(&mut log, 0, &[1]).unwrap();
}

#[test]
fn flush_planned_before_a_truncation_does_not_cover_later_appends() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 10);
    let job = log.flush_job(FlushScope::All).unwrap();
    log.truncate_to(Offset(4), Timestamp(0)).unwrap();
    while log.end().0 < 10 {
        append(&mut log, 1, &[1]).unwrap();
    }
    assert_eq!(log.complete_flush(&job.ticket, Ok(())).unwrap(), Offset(0));
    flush(&mut log);
    assert_eq!(log.flushed_through(), Offset(10));
}

#[test]
fn many_logs_work_with_few_file_descriptors() {
    let root = tempfile::tempdir().unwrap();
    let context = context(16);
    let config = DataDirConfig {
        path: root.path().to_owned(),
        node_id: BrokerId(1),
        cluster_id: None,
        cluster_id_if_new: Some("c".to_owned()),
        directory_id_if_new: DirectoryId([7; 16]),
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: Default::default(),
    };
    let dir = DataDir::open(context.clone(), &config).unwrap();
    let mut logs: Vec<Log> = (0..100)
        .map(|n| {
            let tp = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(n) };
            dir.open_log("many", tp, LogConfig::default(), Timestamp(0)).unwrap().0
        })
        .collect();
    for _ in 0..3 {
        for log in &mut logs {
            append(log, 0, &[1]).unwrap();
        }
        assert!(context.files.len() <= 16);
    }
    assert!(logs.iter().all(|log| read_offsets(log, 0, 1000, 3) == [0, 1, 2]));
    assert_eq!(dir.logs().unwrap().len(), 100);
}

#[test]
fn deleted_log_can_be_replaced_by_one_with_the_same_name() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 10);
    let plan = log.read(Offset(0), 1 << 20, Offset(10), true).unwrap();
    fixture.dir().delete_log(&mut log).unwrap();
    assert!(append(&mut log, 0, &[1]).is_err());
    let recreated = TopicPartition { topic_id: TopicId([8; 16]), ..TP };
    let (new, _) = fixture.dir().open_log("t", recreated, LogConfig::default(), Timestamp(0)).unwrap();
    assert_eq!(new.end(), Offset(0));
    let mut bytes = vec![0; plan.regions[0].len];
    plan.regions[0].read_into(&mut bytes).unwrap();
    let deleted = fixture.dir().take_deleted();
    assert_eq!(deleted.len(), 1);
    fixture.dir().remove_deleted(&deleted[0].dir).unwrap();
    assert!(fixture.dir().take_deleted().is_empty());
    let error = fixture.try_open().unwrap_err();
    assert!(error.to_string().contains("belongs to topic id"), "{error}");
}

#[test]
fn sync_that_races_with_a_deletion_is_not_a_disk_failure() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 10);
    let job = log.flush_job(FlushScope::All).unwrap();
    fixture.dir().delete_log(&mut log).unwrap();
    let deleted = fixture.dir().take_deleted();
    fixture.dir().remove_deleted(&deleted[0].dir).unwrap();
    let result = job.run(&*fixture.dir().context().disk);
    assert!(result.is_err(), "the log's directory was deleted");
    assert_eq!(
        log.complete_flush(&job.ticket, result).unwrap(),
        Offset(0),
        "nothing was made durable, and nothing failed"
    );
}

/// Creates the log of partition 1 with the same offsets and batch sizes as the log under test, but different
/// records.
fn sibling_log(fixture: &LogFixture) -> Log {
    let tp = TopicPartition { partition: PartitionIndex(1), ..TP };
    let (mut log, _) = fixture.dir().open_log("t", tp, fixture.config.clone(), Timestamp(0)).unwrap();
    while log.end().0 < 100 {
        let timestamp = 5000 + log.end().0;
        append(&mut log, 0, &[timestamp, timestamp + 1]).unwrap();
    }
    log
}

/// Simulates a misdirected write: overwrites the file `name` of the log under test with that of partition 1.
fn misdirect(fixture: &LogFixture, name: &str) {
    let other = fixture.root.path().join("data/t-1").join(name);
    std::fs::copy(other, fixture.file(name)).unwrap();
}

fn corruption_message(result: Result<impl std::fmt::Debug, LogError>) -> String {
    match result {
        Err(LogError::Corrupt(corruption)) => corruption.to_string(),
        other => panic!("batches of another partition were accepted as this partition's: {other:?}"),
    }
}

#[test]
fn sealed_segment_of_another_partition_is_rejected_on_read() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    let second = log.segments().nth(1).unwrap();
    sibling_log(&fixture).close().unwrap();
    fixture.close(log);
    misdirect(&fixture, &format!("{:020}.log", second.base.0));
    let (log, _) = fixture.open();
    let read = |from: Offset| log.read(from, 1 << 20, from.plus(2), true);
    // The batches after the last index entry cannot be verified; all earlier batches can.
    for from in (second.base.0..second.end.0 - 4).step_by(2) {
        let cause = corruption_message(read(Offset(from)));
        assert!(cause.contains("are not those that were appended here"), "{cause}");
    }
    assert_eq!(read_offsets(&log, 0, 1 << 20, second.base.0), (0..second.base.0).collect::<Vec<_>>());
    let third = second.end.0;
    assert_eq!(read_offsets(&log, third, 1 << 20, 100), (third..100).collect::<Vec<_>>());
}

#[test]
fn active_segment_of_another_partition_is_rejected_on_open() {
    let mut fixture = LogFixture::new(LogConfig { index_interval_bytes: 200, ..LogConfig::default() });
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    sibling_log(&fixture).close().unwrap();
    fixture.close(log);
    misdirect(&fixture, "00000000000000000000.log");
    let cause = corruption_message(fixture.try_open());
    assert!(cause.contains("are not those that were appended here"), "{cause}");
    misdirect(&fixture, "00000000000000000000.index");
    let cause = corruption_message(fixture.try_open());
    assert!(cause.contains("this is the index of partition 1"), "{cause}");
}

//! Tests of the partition log on a disk that loses unsynced data, with crashes between any two disk operations.
//!
//! - O40: after a crash the log is a prefix of what was written and includes everything that was flushed. It
//!   contains no partial batch and no invented record.
//! - O41: bit rot below the recovery point is reported, and nothing is truncated.
//! - O36: the newest record of each key below the log end is present at its offset.

use bytes::Bytes;
use highwater_broker::storage::disk::{Disk, Submitted};
use highwater_broker::storage::log::{
    CleaningRules, CleaningStep, DataDir, FlushScope, Log, LogConfig, LogError,
};
use highwater_core::batch::{BatchBuilder, Codec, is_crc_valid, records, stamp};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_sim::shared::disk::{DiskFaults, SimDisk};
use proptest::prelude::*;
use std::path::Path;

const TP: TopicPartition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(0) };
/// A partition of a later topic with the same name as `TP`'s topic, but a different id.
const SUCCESSOR: TopicPartition = TopicPartition { topic_id: TopicId([8; 16]), partition: PartitionIndex(0) };
const NOW: Timestamp = Timestamp(1_000_000);

#[derive(Clone, Debug)]
enum LogOperation {
    /// Appends a batch. The fields are the number of records and the size of each value in bytes.
    Append(u8, u16),
    Roll,
    Flush,
    Checkpoint,
    /// Truncates the log at this many offsets before its end, but not before the log start or the end of the
    /// compacted data. A batch that spans the chosen offset is removed entirely. A new leader epoch starts, as
    /// always after a truncation.
    Truncate(u8),
    /// Advances the log start offset by this many offsets, at most to the log end, then writes a checkpoint and
    /// deletes the obsolete segments.
    AdvanceStart(u8),
    Clean,
}

fn operation_strategy() -> impl Strategy<Value = LogOperation> {
    prop_oneof![
        8 => (1..4u8, 1..900u16).prop_map(|(n, size)| LogOperation::Append(n, size)),
        1 => Just(LogOperation::Roll),
        3 => Just(LogOperation::Flush),
        2 => Just(LogOperation::Checkpoint),
        1 => (1..8u8).prop_map(LogOperation::Truncate),
        1 => (1..8u8).prop_map(LogOperation::AdvanceStart),
        2 => Just(LogOperation::Clean),
    ]
}

/// One run of a node: the operations that it performs, the number of disk operations after which it crashes,
/// and whether the crash is a power loss.
#[derive(Clone, Debug)]
struct IncarnationPlan {
    steps: Vec<LogOperation>,
    crash_after_operations: u64,
    is_power_cut: bool,
}

fn incarnation_strategy() -> impl Strategy<Value = IncarnationPlan> {
    (prop::collection::vec(operation_strategy(), 1..40), 0..160u64, any::<bool>()).prop_map(
        |(steps, crash_after_operations, is_power_cut)| IncarnationPlan {
            steps,
            crash_after_operations,
            is_power_cut,
        },
    )
}

/// The records of a log at one moment, as a map from offset to key and value.
type LogContents = SortedMap<i64, (Vec<u8>, Vec<u8>)>;

/// The expected state of the log, which defines the outcomes that are acceptable after a crash.
#[derive(Clone, Debug, Default)]
struct LogModel {
    current: LogContents,
    /// The log's records from before an operation that a process kill interrupted. A later power loss may bring
    /// them back, until the next flush. `None` if no such earlier state can return.
    contents_before_kill: Option<LogContents>,
    end: i64,
    log_start: i64,
    /// The log start offset that is known to be on disk. After a crash, the log must not start below it, unless
    /// the log also ends below it.
    persisted_log_start: i64,
    flushed_offset: i64,
    /// The log end offset at the time of the last compaction, lowered if a crash has since shortened the log.
    /// The test chooses no truncation offset below it.
    cleaned_offset: i64,
    epoch: i32,
    records_written: u32,
    is_compacted: bool,
}

struct OpenLog {
    dir: DataDir,
    log: Log,
}

fn open_dir(disk: &SimDisk) -> Result<DataDir, String> {
    highwater_sim::storage::open_data_dir(disk).map_err(|e| e.to_string())
}

fn start(disk: &SimDisk, config: LogConfig) -> Result<OpenLog, String> {
    let dir = open_dir(disk)?;
    let (log, _) = dir.open_log("t", TP, config, NOW).map_err(|e| e.to_string())?;
    Ok(OpenLog { dir, log })
}

fn config(is_compacted: bool) -> LogConfig {
    LogConfig {
        segment_bytes: 2000,
        index_interval_bytes: 200,
        file_delete_delay_ms: 0,
        is_compact_policy: is_compacted,
        dirty_billionths_min: 1_000_000,
        ..LogConfig::default()
    }
}

impl LogModel {
    fn append(&mut self, log: &mut Log, count: u8, size: u16) -> Result<(), LogError> {
        let mut builder = BatchBuilder::new(if size.is_multiple_of(3) { Codec::Lz4 } else { Codec::None });
        let mut added = Vec::new();
        for i in 0..count {
            let key = vec![b'k', (self.records_written % 5) as u8];
            let mut value = format!("{} ", self.records_written).into_bytes();
            value.resize(usize::from(size).max(value.len()), b'.');
            builder.push(NOW, Some(&key), Some(&value), &[]);
            added.push((self.end + i64::from(i), (key, value)));
            self.records_written += 1;
        }
        let batch = stamp(&builder.build(), Offset(self.end), LeaderEpoch(self.epoch), None);
        match log.append(&batch.header, batch.head(), batch.rest(), NOW) {
            Submitted::Done(Ok(appended)) => assert_eq!(appended.end.0, self.end + i64::from(count)),
            Submitted::Done(Err(error)) => return Err(error),
            Submitted::Pending(_) => panic!("the disk is not slow here"),
        }
        self.current.extend(added);
        self.end += i64::from(count);
        Ok(())
    }

    /// Applies an operation to the log and updates the model accordingly.
    fn apply(&mut self, node: &mut OpenLog, disk: &SimDisk, step: &LogOperation) -> Result<(), LogError> {
        let log = &mut node.log;
        match step {
            LogOperation::Append(count, size) => self.append(log, *count, *size)?,
            LogOperation::Roll => log.roll(NOW)?,
            LogOperation::Flush => {
                if let Some(job) = log.flush_job(FlushScope::All) {
                    let result = job.run(disk);
                    let through = log.complete_flush(&job.ticket, result)?;
                    if !disk.is_frozen() {
                        self.flushed_offset = through.0;
                        self.contents_before_kill = None;
                    }
                }
            }
            LogOperation::Checkpoint => {
                node.dir.recovery_points().write()?;
                self.record_persisted_start(log, disk);
            }
            LogOperation::Truncate(n) => {
                // The cleaner stays below the high watermark, and no replica truncates below the high
                // watermark.
                let to = (self.end - i64::from(*n)).max(self.log_start).max(self.cleaned_offset);
                self.flushed_offset = self.flushed_offset.min(to);
                let end = log.truncate_to(Offset(to), NOW)?.0;
                self.current.retain(|offset, _| *offset < end);
                self.end = end;
                self.flushed_offset = self.flushed_offset.min(end);
                self.log_start = self.log_start.min(end);
                self.persisted_log_start = self.persisted_log_start.min(end);
                self.epoch += 1;
            }
            LogOperation::AdvanceStart(n) => {
                let to = (self.log_start + i64::from(*n)).min(self.end);
                log.advance_log_start(Offset(to), NOW)?;
                self.log_start = log.log_start().0;
                node.dir.recovery_points().write()?;
                self.record_persisted_start(log, disk);
                log.delete_due_segments(NOW)?;
            }
            LogOperation::Clean => {
                self.cleaned_offset = self.end;
                Self::clean(log)?;
            }
        }
        Ok(())
    }

    fn record_persisted_start(&mut self, log: &Log, disk: &SimDisk) {
        if !disk.is_frozen() {
            self.persisted_log_start = log.log_start().0;
        }
    }

    fn clean(log: &mut Log) -> Result<(), LogError> {
        let rules = CleaningRules { bound: log.end(), producer_batches: Default::default(), keys_max: 1000 };
        let Some(mut cleaning) = log.plan_cleaning(rules, NOW) else { return Ok(()) };
        loop {
            match cleaning.step(500)? {
                CleaningStep::More => {}
                CleaningStep::Swap => drop(log.swap_cleaned(&mut cleaning)?),
                CleaningStep::Done => break,
            }
        }
        log.finish_cleaning(cleaning);
        Ok(())
    }

    /// Checks that the recovered `log` is an acceptable outcome of a crash: it is a prefix of the written
    /// records and has all flushed records, or all written records if the process was only killed. Then adopts
    /// the log's state as the model. `before_step` is the model before the operation that the crash may have
    /// interrupted.
    fn check(&mut self, log: &Log, before_step: &LogModel, is_power_cut: bool) -> Result<(), TestCaseError> {
        let actual = contents(log);
        let end = log.end().0;
        let start = log.log_start().0;
        let floor = self.flushed_offset.min(before_step.flushed_offset);
        prop_assert!(end >= floor, "ends at {end}, but {floor} was flushed");
        if !is_power_cut {
            let min_end = self.end.min(before_step.end);
            prop_assert!(end >= min_end, "a kill alone lost records from {end} to {min_end}");
        }
        let persisted_start = self.persisted_log_start.min(before_step.persisted_log_start);
        prop_assert!(
            start >= persisted_start.min(end),
            "the log start {start} went back below {persisted_start}"
        );
        prop_assert!(
            start <= self.log_start.max(before_step.log_start),
            "the log start {start} is higher than it ever was"
        );
        let mut candidates = vec![&self.current, &before_step.current];
        candidates.extend(self.contents_before_kill.iter().filter(|_| is_power_cut));
        prop_assert!(
            candidates.iter().any(|candidate| is_prefix(&actual, candidate, start, end, self.is_compacted)),
            "offsets {:?} from {start} to {end} are none of {:?}",
            actual.keys().collect::<Vec<_>>(),
            candidates.iter().map(|c| (c.keys().next(), c.keys().last())).collect::<Vec<_>>()
        );
        if is_power_cut {
            self.contents_before_kill = None;
        } else if before_step.current != actual {
            self.contents_before_kill = Some(before_step.current.clone());
        }
        self.current = actual;
        self.end = end;
        self.log_start = start;
        self.persisted_log_start = persisted_start.min(start);
        self.flushed_offset = log.flushed_through().0;
        self.cleaned_offset = self.cleaned_offset.min(end);
        // Start a new leader epoch, as every election does.
        self.epoch = self.epoch.max(before_step.epoch) + 1;
        self.records_written = self.records_written.max(before_step.records_written);
        Ok(())
    }
}

/// Returns whether `actual`, the records that the log has after recovery, equals `candidate`, a state that the
/// model allows, from offset `start` on. Only the records of `candidate` below `end`, the recovered log end
/// offset, count. A compacted log may lack all but the newest record of each key.
fn is_prefix(
    actual: &LogContents,
    candidate: &LogContents,
    start: i64,
    end: i64,
    is_compacted: bool,
) -> bool {
    let expected: LogContents =
        candidate.range(start..end.max(start)).map(|(o, r)| (*o, r.clone())).collect();
    let found_above: LogContents = actual.range(start..).map(|(o, r)| (*o, r.clone())).collect();
    if !is_compacted {
        return expected == found_above;
    }
    let is_subset = found_above.iter().all(|(offset, record)| expected.get(offset) == Some(record));
    let mut newest = SortedMap::new();
    for (offset, (key, _)) in &expected {
        newest.insert(key.clone(), *offset);
    }
    is_subset && newest.values().all(|offset| found_above.contains_key(offset))
}

/// Reads all records of the log. Panics if a batch is incomplete or has a bad checksum.
fn contents(log: &Log) -> LogContents {
    let mut actual = LogContents::new();
    let plan =
        log.read(log.log_start(), usize::MAX >> 1, log.end(), true).expect("the log start is readable");
    for region in &plan.regions {
        let mut buffer = vec![0; region.len];
        region.read_into(&mut buffer).expect("what the log holds is readable");
        let mut bytes = Bytes::from(buffer);
        while !bytes.is_empty() {
            let batch = records(&bytes).expect("only complete batches remain");
            let size = batch.batch().size_bytes();
            assert!(is_crc_valid(&bytes[..size]), "a batch with a bad checksum is served");
            for record in batch {
                let record = record.expect("a complete batch parses");
                let key = record.key.expect("all have keys").to_vec();
                let value = record.value.expect("all have values").to_vec();
                assert!(actual.insert(record.offset.0, (key, value)).is_none(), "an offset occurs twice");
            }
            bytes = bytes.slice(size..);
        }
    }
    actual
}

/// Checks that an index lookup of every offset finds the same batch as a scan of all headers.
fn check_index(log: &Log) -> Result<(), TestCaseError> {
    let batches: Vec<_> =
        log.batches_from(Offset(0)).map(|b| b.expect("headers are readable").header).collect();
    for offset in log.log_start().0..log.end().0 {
        let scanned = batches.iter().find(|b| b.last_offset().0 >= offset).map(|b| b.base_offset);
        let indexed = log.read(Offset(offset), 1, log.end(), true).expect("in range").first_offset;
        prop_assert_eq!(indexed, scanned, "offset {}", offset);
    }
    Ok(())
}

fn run_incarnations(
    seed: u64,
    incarnations: &[IncarnationPlan],
    is_compacted: bool,
) -> Result<(), TestCaseError> {
    let mut disk = SimDisk::new(seed);
    let mut model = LogModel { is_compacted, ..LogModel::default() };
    for incarnation in incarnations {
        disk.freeze_after(incarnation.crash_after_operations);
        let mut before = model.clone();
        // The crash may occur during startup itself.
        if let Ok(mut node) = start(&disk, config(is_compacted)) {
            if !disk.is_frozen() {
                model.check(&node.log, &before, false)?;
            }
            for step in &incarnation.steps {
                if disk.is_frozen() {
                    break;
                }
                before = model.clone();
                model
                    .apply(&mut node, &disk, step)
                    .map_err(|e| TestCaseError::fail(format!("{step:?}: {e}")))?;
            }
        }
        disk = if incarnation.is_power_cut { disk.power_cut() } else { disk.kill() };
        let node = start(&disk, config(is_compacted)).map_err(TestCaseError::fail)?;
        model.check(&node.log, &before, incarnation.is_power_cut)?;
        check_index(&node.log)?;
        drop(node);
        disk = disk.kill();
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_log_survives_crashes_between_any_two_operations(
        seed in any::<u64>(),
        incarnations in prop::collection::vec(incarnation_strategy(), 1..4),
    ) {
        run_incarnations(seed, &incarnations, false)?;
    }

    #[test]
    fn a_compacted_log_survives_crashes_between_any_two_operations(
        seed in any::<u64>(),
        incarnations in prop::collection::vec(incarnation_strategy(), 1..4),
    ) {
        run_incarnations(seed, &incarnations, true)?;
    }

    #[test]
    fn bit_rot_below_the_recovery_point_is_reported_without_truncation(
        sizes in prop::collection::vec(1..400u16, 1..20),
        at in any::<prop::sample::Index>(),
        bit in 0..8u32,
        is_power_cut in any::<bool>(),
    ) {
        let disk = SimDisk::new(1);
        let mut model = LogModel::default();
        let one_segment = LogConfig { segment_bytes: 1 << 20, ..config(false) };
        let mut node = start(&disk, one_segment.clone()).map_err(TestCaseError::fail)?;
        for size in &sizes {
            model.append(&mut node.log, 1, *size).map_err(|e| TestCaseError::fail(e.to_string()))?;
        }
        node.log.close().map_err(|e| TestCaseError::fail(e.to_string()))?;
        node.dir.recovery_points().write().map_err(|e| TestCaseError::fail(e.to_string()))?;
        let len = node.log.size_bytes();
        let disk = if is_power_cut { disk.power_cut() } else { disk.kill() };
        let path = Path::new("/data/t-0/00000000000000000000.log");
        let index_path = Path::new("/data/t-0/00000000000000000000.index");
        // Without its index, recovery must rescan the entire segment, even below the recovery point.
        let _ = disk.remove(index_path);
        disk.flip_bit(path, at.index(len as usize) as u64, bit).expect("the segment exists");
        match start(&disk, one_segment) {
            Err(error) => prop_assert!(error.contains("is corrupt at byte"), "{}", error),
            // The CRC does not cover a batch's length, offset or epoch, so a flipped bit there may yield a log
            // that looks valid. Only the index protects these bits.
            Ok(node) => prop_assert!(node.log.end().0 >= model.end, "records were truncated"),
        }
        prop_assert_eq!(disk.open(path, highwater_broker::storage::disk::OpenMode::Read).and_then(|f| f.len()).ok(), Some(len));
    }
}

/// Checks that recovery tolerates a truncation that is undone. A kill during a truncation leaves the file
/// truncated in the page cache but not on disk, and a power loss at the next start brings the tail back. This
/// is safe: the truncation was never reported, and a follower compares epochs and truncates again.
#[test]
fn power_loss_may_undo_a_truncation_interrupted_by_a_kill() {
    use LogOperation::*;
    let steps = vec![
        Append(1, 1),
        Truncate(1),
        Append(2, 1),
        Append(2, 1),
        Append(2, 431),
        Append(2, 223),
        Append(3, 89),
        Roll,
        Append(1, 161),
        Append(3, 1),
        Append(2, 1),
        Truncate(1),
        Append(2, 457),
        Checkpoint,
        Checkpoint,
        Append(1, 71),
        Roll,
        Flush,
        AdvanceStart(1),
        Append(1, 1),
        Checkpoint,
        Truncate(2),
    ];
    let incarnations = [
        IncarnationPlan { steps: vec![Append(1, 1)], crash_after_operations: 17, is_power_cut: true },
        IncarnationPlan { steps, crash_after_operations: 78, is_power_cut: false },
        IncarnationPlan { steps: vec![Append(1, 481)], crash_after_operations: 5, is_power_cut: true },
    ];
    run_incarnations(10_259_034_937_449_112_478, &incarnations, false).expect("a sound log");
}

#[test]
fn a_full_disk_takes_the_log_offline_and_loses_nothing_acknowledged() {
    let disk = SimDisk::new(3);
    let mut model = LogModel::default();
    let mut node = start(&disk, config(false)).expect("a fresh disk");
    disk.inject(DiskFaults { capacity_bytes: Some(20_000), ..DiskFaults::default() });
    let error = loop {
        if let Err(error) = model.append(&mut node.log, 1, 300) {
            break error;
        }
    };
    assert!(error.is_disk_full(), "{error}");
    assert!(error.to_string().starts_with("cannot append to /data/t-0/"), "{error}");
    assert!(matches!(model.append(&mut node.log, 1, 1), Err(LogError::Poisoned { .. })));
    let disk = disk.kill();
    disk.inject(DiskFaults::default());
    let node = start(&disk, config(false)).expect("the partial batch is truncated");
    assert_eq!(contents(&node.log), model.current);
}

#[test]
fn records_of_a_failed_sync_never_count_as_flushed() {
    for seed in 0..200 {
        let disk = SimDisk::new(seed);
        let mut model = LogModel::default();
        let mut node = start(&disk, config(false)).expect("a fresh disk");
        disk.inject(DiskFaults { sync_error_permille: 300, ..DiskFaults::default() });
        for _ in 0..20 {
            if model.append(&mut node.log, 2, 100).is_err() {
                break;
            }
            let _ = model.apply(&mut node, &disk, &LogOperation::Flush);
        }
        let before = model.clone();
        let disk = disk.power_cut();
        disk.inject(DiskFaults::default());
        let node = start(&disk, config(false)).expect("an unclean shutdown is not corruption");
        model.check(&node.log, &before, true).expect("everything flushed is present");
    }
}

#[test]
fn log_can_be_inspected_after_a_failed_reset() {
    let mut failed = 0;
    for seed in 0..60 {
        let disk = SimDisk::new(seed);
        let mut model = LogModel::default();
        let mut node = start(&disk, config(false)).expect("a fresh disk");
        for step in [
            LogOperation::Append(2, 300),
            LogOperation::Roll,
            LogOperation::Append(2, 300),
            LogOperation::Flush,
        ] {
            model.apply(&mut node, &disk, &step).expect("nothing fails");
        }
        disk.inject(DiskFaults { sync_error_permille: 300, ..DiskFaults::default() });
        // A follower resets its log to an offset after its end, or below its start.
        let reset = node.log.reset_to(Offset(if seed % 2 == 0 { 40 } else { 0 }), NOW);
        failed += usize::from(reset.is_err());
        assert_eq!(reset.is_err(), node.log.poison_cause().is_some());
        // Describing the node's logs calls these methods on every log, including failed ones.
        assert_eq!(node.log.confirmed_end(), node.log.end());
        assert!(node.log.segments().len() >= 1 && !node.log.is_dirty(FlushScope::All));
        let _ = node.log.read(node.log.log_start(), 1000, node.log.end(), true);
    }
    assert!(failed > 20, "only {failed} resets failed");
}

#[test]
fn index_entry_from_before_a_truncation_does_not_mislead_recovery() {
    // The log grows back to exactly the file position of an index entry that was saved before the truncation.
    let steps = [
        LogOperation::Append(1, 1),
        LogOperation::Append(1, 400),
        LogOperation::Append(1, 1),
        LogOperation::Roll,
        LogOperation::Truncate(2),
        LogOperation::Append(1, 1),
        LogOperation::Append(1, 328),
        LogOperation::Flush,
        LogOperation::Checkpoint,
    ];
    let disk = SimDisk::new(0);
    let mut model = LogModel::default();
    let mut node = start(&disk, config(false)).expect("a fresh disk");
    let mut third_batch_at = 0;
    for (i, step) in steps.iter().enumerate() {
        if i == 2 {
            third_batch_at = node.log.size_bytes();
        }
        model.apply(&mut node, &disk, step).expect("nothing fails");
    }
    assert_eq!(node.log.size_bytes(), third_batch_at);
    let node = start(&disk.kill(), config(false)).expect("nothing is corrupt");
    assert_eq!(contents(&node.log), model.current);
}

/// Deletes a topic, creates another with the same name, and returns the disk after a power loss. With
/// `has_unrenamable_dirs`, renaming the old topic's directory fails, as on overlayfs, so the deletion must
/// empty it instead.
fn recreate_topic_and_lose_power(seed: u64, has_unrenamable_dirs: bool) -> SimDisk {
    let disk = SimDisk::new(seed);
    let mut node = start(&disk, config(false)).expect("a fresh disk");
    LogModel::default().apply(&mut node, &disk, &LogOperation::Append(1, 300)).expect("nothing fails");
    disk.sync_dir(Path::new("/data")).now().expect("nothing fails");
    disk.sync_dir(Path::new("/data/t-0")).now().expect("nothing fails");
    disk.inject(DiskFaults { has_unrenamable_dirs, ..DiskFaults::default() });
    node.dir.delete_log(&mut node.log).expect("nothing fails");
    node.dir.open_log("t", SUCCESSOR, config(false), NOW).expect("the name is free");
    disk.power_cut()
}

#[test]
fn new_topic_does_not_inherit_records_after_an_undone_deletion() {
    // The power loss may undo the rename of the old directory and lose its topic id, but keep its records.
    // Records without a topic id belong to no topic (ST-07, PR-15). If the directory was emptied instead of
    // renamed, the power loss may undo some removals.
    for has_unrenamable_dirs in [false, true] {
        let (mut without_identity, mut rejected) = (0, 0);
        for seed in 0..400 {
            let disk = recreate_topic_and_lose_power(seed, has_unrenamable_dirs);
            let has_records = |entry: &highwater_broker::storage::disk::DirEntry| {
                entry.name.ends_with(".log") && entry.len > 0
            };
            let remaining = disk.list(Path::new("/data/t-0")).unwrap_or_default();
            let dir = open_dir(&disk).expect("the directory's own files are durable");
            match dir.open_log("t", SUCCESSOR, config(false), NOW) {
                Ok((log, _)) => {
                    without_identity += usize::from(remaining.iter().any(has_records));
                    assert_eq!(log.end(), Offset(0), "seed {seed}: the successor starts empty");
                }
                Err(error) => {
                    rejected += 1;
                    assert!(error.to_string().contains("belongs to topic id"), "{error}");
                }
            }
        }
        assert!(
            without_identity > 10 && rejected > 10,
            "{without_identity} without an identity, {rejected} with the old one"
        );
    }
}

#[test]
fn damaged_log_set_aside_is_intact_in_one_directory_after_power_loss() {
    let mut intact_counts = [0, 0];
    for (seed, has_unrenamable_dirs) in (0..300).flat_map(|seed| [(seed, false), (seed, true)]) {
        let disk = SimDisk::new(seed);
        let mut node = start(&disk, config(false)).expect("a fresh disk");
        let mut model = LogModel::default();
        for step in [
            LogOperation::Append(2, 300),
            LogOperation::Roll,
            LogOperation::Append(2, 300),
            LogOperation::Flush,
            LogOperation::Checkpoint,
        ] {
            model.apply(&mut node, &disk, &step).expect("nothing fails");
        }
        node.log.close().expect("nothing fails");
        drop(node.log);
        disk.inject(DiskFaults { has_unrenamable_dirs, ..DiskFaults::default() });
        disk.freeze_after(seed % 40);
        let quarantine_dir = node.dir.quarantine_log("t", TP, None).expect("nothing fails");
        let disk = disk.power_cut();
        let segments = |dir: &Path| {
            let actual = disk.list(dir).unwrap_or_default();
            actual.iter().filter(|entry| entry.name.ends_with(".log") && entry.len > 0).count()
        };
        let actual = [segments(Path::new("/data/t-0")), segments(&quarantine_dir)];
        assert!(actual.contains(&2), "seed {seed}, renamed {}: {actual:?}", !has_unrenamable_dirs);
        intact_counts[0] += usize::from(actual[0] == 2);
        intact_counts[1] += usize::from(actual[1] == 2);
        // The partition can be reopened regardless of what remains under the old name.
        let dir = open_dir(&disk).expect("the directory's own files are durable");
        if actual[1] == 2 {
            dir.open_log("t", TP, config(false), NOW).expect("the leftover files do not prevent opening");
        }
    }
    assert!(intact_counts.iter().all(|count| *count > 50), "{intact_counts:?}");
}

#[test]
fn index_entries_of_two_intervals_are_not_mixed_by_a_power_loss() {
    let config = |index_interval_bytes| LogConfig { index_interval_bytes, ..LogConfig::default() };
    for seed in 0..100 {
        let mut disk = SimDisk::new(seed);
        let mut model = LogModel::default();
        let mut node = start(&disk, config(100)).expect("a fresh disk");
        for _ in 0..400 {
            model.append(&mut node.log, 1, 10).expect("nothing fails");
        }
        disk = disk.kill();
        // Recovery indexes the unflushed batches again, now with more entries.
        let mut node = start(&disk, config(1)).expect("a kill damages nothing");
        for step in [LogOperation::Append(1, 10), LogOperation::Flush, LogOperation::Checkpoint] {
            model.apply(&mut node, &disk, &step).expect("nothing fails");
        }
        disk = disk.power_cut();
        let node = start(&disk, config(1)).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let plan = node.log.read(Offset::ZERO, 1 << 20, node.log.end(), true).expect("the log is readable");
        plan.check().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(contents(&node.log), model.current, "seed {seed}");
    }
}

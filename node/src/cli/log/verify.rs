//! `highwater log verify`: checks the integrity of data on disk.
//!
//! Data after a log's recovery point need not survive a power cut. Damage there is a torn tail, which the next start
//! truncates. Anywhere else, damaged or missing data count as corruption.

use super::paths::{self, Lock, LogDir, Segment, Target};
use super::walk::{Next, SegmentReader};
use clap::Args;
use highwater_broker::storage::disk::RealDisk;
use highwater_broker::storage::log::{
    IndexFile, IndexFileMatch, JOURNAL_STATE_FILE, LOG_EXTENSION, LogContext, METADATA_FILE, RecoveryPoint,
    RecoveryPoints, ReplayError, SegmentLoss, decode_partition_metadata, parse_file_name, parse_swap_name,
    verify_journal,
};
use highwater_command_support::Output;
use highwater_command_support::output::{align_right, bytes, count, progress, table, text};
use highwater_core::batch::{BatchHeader, records};
use highwater_core::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use indicatif::ProgressBar;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Flags of `highwater log verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater log verify highwater-data
  highwater log verify highwater-data/orders-0 --records
  highwater log verify highwater-data --json | jq '.logs[] | select(.findings != [])'

No broker can start on the directory during the check. The exit code is 0 if the data is intact, 1 if it is corrupt, \
and 2 if it could not be checked.")]
pub(in crate::cli) struct VerifyArgs {
    /// A data directory, a partition's directory, or a segment file
    path: PathBuf,
    /// Also decompress the batches and read every record
    #[arg(short, long)]
    records: bool,
    /// Verify the logs even if a running broker is using the directory. Data that the broker has not yet flushed to
    /// disk is not checked
    #[arg(long)]
    live: bool,
}

#[derive(Debug, Default, Serialize)]
struct Verdict {
    /// `whole`, `torn` (the next start cuts unflushed tails off) or `corrupt`.
    verdict: &'static str,
    logs: Vec<LogVerdict>,
    /// The bytes of records that the next start writes from the journal to the data directory's logs.
    #[serde(skip_serializing_if = "Option::is_none")]
    journal_bytes: Option<u64>,
    #[serde(skip)]
    is_journal_damaged: bool,
}

#[derive(Debug, Default, Serialize)]
struct LogVerdict {
    log: String,
    segments: usize,
    batches: u64,
    records: i64,
    bytes: u64,
    log_start_offset: i64,
    log_end_offset: i64,
    /// Offsets that no batch has, as compaction leaves them.
    gaps: u64,
    findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Finding {
    /// False for a torn tail.
    is_corruption: bool,
    path: String,
    position: u64,
    offset: i64,
    cause: String,
}

/// Verifies the data and prints the verdict. Fails on corruption.
pub(super) fn run(args: &VerifyArgs, output: Output) -> Result<(), CliError> {
    let data_dir = paths::data_dir(&args.path);
    let lock = data_dir.as_deref().map(paths::lock).transpose()?;
    let is_live = matches!(lock, Some(Lock::Taken));
    if is_live && !args.live {
        return Err(CliError::usage(format!(
            "a broker is running on {}: stop it first, or look at what it has flushed with --live",
            data_dir.unwrap_or_default().display()
        )));
    }
    let target = Target::find(&args.path)?;
    let mut verify = Verify {
        args,
        is_live,
        points: SortedMap::new(),
        was_clean: false,
        can_repair_young_logs: false,
        bar: ProgressBar::hidden(),
    };
    let verdict = verify.run(target, data_dir.as_deref())?;
    output.print(&verdict, |verdict| human(&args.path, verdict))?;
    match verdict.verdict {
        "corrupt" => Err(CliError::new(format!("{} is CORRUPT", args.path.display()))),
        _ => Ok(()),
    }
}

struct Verify<'a> {
    args: &'a VerifyArgs,
    is_live: bool,
    points: SortedMap<TopicPartition, RecoveryPoint>,
    was_clean: bool,
    /// Whether the data directory has intact recovery points and a journal. A log without a recovery point is then
    /// too young for a checkpoint, and the next start repairs its tail.
    can_repair_young_logs: bool,
    bar: ProgressBar,
}

/// The state of the scan through one log.
struct Progress {
    /// The partition that the batches should belong to. Unknown for a standalone segment.
    id: Option<TopicPartition>,
    /// The least offset that may come next; unknown before the first batch.
    next: Option<Offset>,
    epoch: LeaderEpoch,
    point: Option<RecoveryPoint>,
}

impl Verify<'_> {
    fn run(&mut self, target: Target, data_dir: Option<&Path>) -> Result<Verdict, CliError> {
        let mut damaged_points = None;
        if let Some(dir) = data_dir {
            match RecoveryPoints::read(&RealDisk, dir) {
                Ok((points, was_clean)) => (self.points, self.was_clean) = (points, was_clean),
                Err(error) => damaged_points = Some(error.to_string()),
            }
            self.can_repair_young_logs = damaged_points.is_none() && dir.join(JOURNAL_STATE_FILE).exists();
        }
        let is_whole_dir = matches!(target, Target::DataDir(_));
        let logs = match target {
            Target::DataDir(logs) => logs,
            Target::Log(log) => vec![log],
            Target::Segment(segment) => return self.lone_segment(&segment),
        };
        let len = logs.iter().flat_map(|log| &log.segments).map(|segment| segment.len).sum();
        self.bar = progress(
            Some(len),
            "{bar:30} {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left  {msg}",
        );
        let mut verdict = Verdict::default();
        let mut ids = Vec::new();
        for log in &logs {
            self.bar.set_message(log.name());
            let (report, id) = self.log(log)?;
            verdict.logs.push(report);
            ids.extend(id.map(|topic_id| TopicPartition { topic_id, partition: log.partition }));
        }
        self.bar.finish_and_clear();
        if let (Some(cause), Some(dir)) = (damaged_points, data_dir) {
            verdict.logs.push(LogVerdict::of_dir(dir, cause));
        }
        if let Some(dir) = data_dir.filter(|_| is_whole_dir && !self.is_live) {
            let missing =
                self.points.iter().filter(|(tp, point)| point.flushed > point.log_start && !ids.contains(tp));
            for (tp, point) in missing {
                let cause = format!(
                    "partition {} of topic {} has no directory, but offsets {}..{} were flushed",
                    tp.partition, tp.topic_id, point.log_start, point.flushed
                );
                verdict.logs.push(LogVerdict::of_dir(dir, cause));
            }
        }
        // A running broker changes its journal during the read.
        if let (Some(dir), false) = (data_dir, self.is_live) {
            verdict.add_journal(dir)?;
        }
        Ok(verdict.conclude())
    }

    /// Verifies a standalone segment, starting at its base offset.
    fn lone_segment(&self, segment: &Segment) -> Result<Verdict, CliError> {
        let mut progress = Progress { id: None, next: None, epoch: LeaderEpoch::NONE, point: None };
        let name = segment.path.display().to_string();
        let mut report =
            LogVerdict { log: name, segments: 1, log_start_offset: segment.base.0, ..Default::default() };
        self.segment(segment, None, &mut progress, &mut report)?;
        report.log_end_offset = progress.next.unwrap_or(segment.base).0;
        Ok(Verdict { logs: vec![report], ..Verdict::default() }.conclude())
    }

    fn log(&self, log: &LogDir) -> Result<(LogVerdict, Option<TopicId>), CliError> {
        let mut report = LogVerdict { log: log.name(), segments: log.segments.len(), ..Default::default() };
        let metadata = log.path.join(METADATA_FILE);
        let topic_id = std::fs::read(&metadata).ok().and_then(|text| decode_partition_metadata(&text));
        if topic_id.is_none() {
            let cause = "the file with the topic's id is missing or damaged".to_owned();
            // The broker syncs that file with a log's first records, and otherwise writes it again after a crash.
            let is_corruption = log.segments.iter().any(|segment| segment.len > 0);
            report.add_finding(is_corruption, &metadata, 0, -1, cause);
        }
        let partition = log.partition;
        let id = topic_id.map(|topic_id| TopicPartition { topic_id, partition });
        let point = id.and_then(|id| self.points.get(&id));
        let mut progress = Progress { id, next: None, epoch: LeaderEpoch::NONE, point: point.copied() };
        if self.can_repair_young_logs && id.is_some() && log.topic != METADATA_TOPIC {
            progress.point.get_or_insert_default();
        }
        if let (Some(first), Some(point)) = (log.segments.first(), point)
            && first.base > point.log_start
            && !self.is_live
        {
            let cause = format!("the log begins here, but offset {} was not deleted", point.log_start);
            report.add_finding(true, &first.path, 0, first.base.0, cause);
        }
        let mut is_contiguous = true;
        for (i, segment) in log.segments.iter().enumerate() {
            // After damage, gaps cannot be detected, but each remaining segment can still be verified.
            if !is_contiguous {
                progress.next = None;
            }
            let next_base = log.segments.get(i + 1).map(|next| next.base);
            is_contiguous = self.segment(segment, next_base, &mut progress, &mut report)?;
        }
        let start = log.segments.first().map_or(Offset::ZERO, |segment| segment.base);
        report.log_start_offset = point.map_or(start, |point| point.log_start).0;
        report.log_end_offset = progress.next.unwrap_or(start).0.max(report.log_start_offset);
        let has_damage = report.findings.iter().any(|finding| finding.is_corruption);
        if let Some(point) = point
            && report.log_end_offset < point.flushed.0
            && !has_damage
        {
            let cause = format!("the log ends here, but everything below {} was flushed", point.flushed);
            report.add_finding(true, &log.path, 0, report.log_end_offset, cause);
        }
        Ok((report, topic_id))
    }

    /// Verifies one file, which the segment at `next_base` follows. Returns whether all of it could be read.
    fn segment(
        &self,
        segment: &Segment,
        next_base: Option<Offset>,
        progress: &mut Progress,
        report: &mut LogVerdict,
    ) -> Result<bool, CliError> {
        let is_last = next_base.is_none();
        // The broker no longer reads a segment below the log start, and is about to remove it.
        let is_deleted = next_base.zip(progress.point).is_some_and(|(end, point)| end <= point.log_start);
        let failed = |error| CliError::new(format!("{} cannot be read: {error}", segment.path.display()));
        let mut walk = match SegmentReader::open(&segment.path) {
            Ok(walk) => walk,
            // Retention or compaction has removed it meanwhile.
            Err(error) if self.is_live && error.kind() == std::io::ErrorKind::NotFound => return Ok(true),
            Err(error) => return Err(failed(error)),
        };
        report.bytes += walk.len;
        let mut next = progress.next.unwrap_or(segment.base).max(segment.base);
        if progress.next.is_some_and(|next| next > segment.base) {
            let cause = format!("the file begins at {}, inside the one before", segment.base);
            report.add_finding(true, &segment.path, 0, segment.base.0, cause);
        }
        let mut index = self.index(segment, is_last, progress, report);
        let id = progress.id;
        // A power loss can shorten a segment that was not flushed.
        let flushed_end = next_base.filter(|end| progress.point.is_none_or(|point| *end <= point.flushed));
        let loss = flushed_end.and_then(|end| {
            let loss = if self.is_live {
                find_lasting_loss(segment, id?, walk.len, end)
            } else {
                IndexFile::find_loss(index.as_ref(), walk.len, end)
            };
            Some((loss?, end))
        });
        loop {
            let position = walk.position;
            let mut check_index =
                |end: u64, header: Option<&BatchHeader>, next: Offset, report: &mut LogVerdict| {
                    let Some((from, false)) = index.as_mut().and_then(|index| index.observe(end, header))
                    else {
                        return;
                    };
                    // Unflushed batches may have been replaced since the index was written.
                    if progress.point.is_none_or(|point| next <= point.flushed) || self.was_clean {
                        let cause =
                            "the batches up to the index's next entry are not those that were appended here";
                        report.add_finding(true, &segment.path, from, next.0, cause.to_owned());
                    }
                };
            let cause = match walk.next().map_err(failed)? {
                Next::End => {
                    let Some((loss, end)) =
                        loss.filter(|(loss, end)| loss.is_confirmed(next, *end) && !is_deleted)
                    else {
                        check_index(position, None, next, report);
                        break;
                    };
                    let lost = loss.to_corruption(&segment.path, position, next, end);
                    report.add_finding(true, &lost.path, lost.position, next.0, lost.cause);
                    return Ok(false);
                }
                Next::Fault(cause) => cause,
                Next::Batch(found) => match self.check(&found, next, progress.epoch) {
                    Some(cause) => cause,
                    None => {
                        let header = &found.header;
                        check_index(position, Some(header), next, report);
                        let gap = header.base_offset.0 - next.0;
                        report.gaps += if progress.next.is_some() { gap.unsigned_abs() } else { 0 };
                        report.batches += 1;
                        report.records += i64::from(header.record_count);
                        next = header.next_offset();
                        progress.next = Some(next);
                        progress.epoch = header.leader_epoch;
                        self.bar.inc(header.size_bytes() as u64);
                        continue;
                    }
                },
            };
            let was_flushed = progress.point.is_none_or(|point| next < point.flushed) || self.was_clean;
            let is_corruption = !is_last || was_flushed;
            progress.next = Some(next);
            // A running broker may be in the middle of appending to the tail.
            if !is_deleted && (is_corruption || !self.is_live) {
                report.add_finding(is_corruption, &segment.path, position, next.0, cause);
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Reads the segment's index, if it exists and belongs to this segment.
    fn index(
        &self,
        segment: &Segment,
        is_last: bool,
        progress: &Progress,
        report: &mut LogVerdict,
    ) -> Option<IndexFile> {
        let path = segment.path.with_extension("index");
        if self.is_live {
            return None;
        }
        match read_index(segment, progress.id?) {
            IndexFileMatch::Own(index) => Some(index),
            IndexFileMatch::Foreign(other) if !is_last || self.was_clean => {
                let cause =
                    format!("this is the index of partition {} of topic {}", other.partition, other.topic_id);
                report.add_finding(true, &path, 0, segment.base.0, cause);
                None
            }
            IndexFileMatch::Foreign(_) | IndexFileMatch::Missing => None,
        }
    }

    /// Returns the defect, if any, of a batch that should continue a log at `next` in `epoch`.
    fn check(&self, found: &super::walk::StoredBatch, next: Offset, epoch: LeaderEpoch) -> Option<String> {
        let header = &found.header;
        if !found.has_valid_crc() {
            return Some("the batch's bytes do not have its checksum".to_owned());
        }
        if header.base_offset < next {
            return Some(format!(
                "the batch begins at offset {}, which the one before has, too",
                header.base_offset
            ));
        }
        if header.leader_epoch < epoch {
            return Some(format!("the batch is of epoch {}, the one before of {epoch}", header.leader_epoch));
        }
        if header.last_offset_delta < 0 {
            return Some(format!("the batch's last offset delta is {}", header.last_offset_delta));
        }
        if !self.args.records {
            return None;
        }
        let mut n = 0;
        let reader = match records(&found.bytes) {
            Ok(reader) => reader,
            Err(error) => return Some(error.to_string()),
        };
        for record in reader {
            match record {
                Ok(record) if record.offset < header.base_offset || record.offset > header.last_offset() => {
                    return Some(format!("a record at offset {} is outside its batch", record.offset));
                }
                Ok(_) => n += 1,
                Err(error) => return Some(error.to_string()),
            }
        }
        (n != header.record_count)
            .then(|| format!("the batch has {n} records, but its header claims {}", header.record_count))
    }
}

impl LogVerdict {
    fn of_dir(dir: &Path, cause: String) -> Self {
        let mut report = Self { log: "data directory".to_owned(), ..Self::default() };
        report.add_finding(true, dir, 0, -1, cause);
        report
    }

    fn add_finding(&mut self, is_corruption: bool, path: &Path, position: u64, offset: i64, cause: String) {
        let path = path.display().to_string();
        self.findings.push(Finding { is_corruption, path, position, offset, cause });
    }
}

impl Verdict {
    fn add_journal(&mut self, data_dir: &Path) -> Result<(), CliError> {
        match verify_journal(LogContext::new(Arc::new(RealDisk), 1), data_dir) {
            Ok(bytes) => self.journal_bytes = (bytes > 0).then_some(bytes),
            Err(ReplayError::Damaged(cause)) => {
                self.is_journal_damaged = true;
                self.logs.push(LogVerdict::of_dir(data_dir, cause));
            }
            Err(ReplayError::Interrupted(error)) => return Err(CliError::new(error.to_string())),
        }
        Ok(())
    }

    fn conclude(mut self) -> Self {
        let mut findings =
            self.logs.iter().flat_map(|log| &log.findings).map(|finding| finding.is_corruption);
        self.verdict = match findings.clone().count() {
            0 => "whole",
            _ if findings.any(|is_corruption| is_corruption) => "corrupt",
            _ => "torn",
        };
        self
    }
}

fn human(path: &Path, verdict: &Verdict) -> String {
    let mut table =
        table(["LOG", "SEGMENTS", "BATCHES", "RECORDS", "SIZE", "LOG START", "LOG END", "GAPS", ""]);
    align_right(&mut table, &[1, 2, 3, 4, 5, 6, 7]);
    let is_shown = |log: &&LogVerdict| log.batches > 0 || !log.findings.is_empty();
    for log in verdict.logs.iter().filter(is_shown) {
        let corrupt = log.findings.iter().any(|finding| finding.is_corruption);
        let label = match log.findings.is_empty() {
            true => "ok",
            false if corrupt => "CORRUPT",
            false => "torn tail",
        };
        table.add_row([
            log.log.clone(),
            log.segments.to_string(),
            log.batches.to_string(),
            log.records.to_string(),
            bytes(log.bytes),
            log.log_start_offset.to_string(),
            log.log_end_offset.to_string(),
            log.gaps.to_string(),
            label.to_owned(),
        ]);
    }
    let empty = verdict.logs.len() - verdict.logs.iter().filter(is_shown).count();
    let mut out = if table.is_empty() { String::new() } else { text(&table) };
    if empty > 0 {
        out.push_str(&format!("and {}\n", count(empty as u64, "empty log", "empty logs")));
    }
    for finding in verdict.logs.iter().flat_map(|log| &log.findings) {
        let offset =
            if finding.offset >= 0 { format!(" (offset {})", finding.offset) } else { String::new() };
        let is_about_directory = Path::new(&finding.path).is_dir();
        let position =
            if is_about_directory { String::new() } else { format!(" at byte {}", finding.position) };
        out.push_str(&format!("{}{position}{offset}: {}\n", finding.path, finding.cause));
    }
    if let Some(size) = verdict.journal_bytes.map(bytes) {
        out.push_str(&format!(
            "The data directory's journal has {size} of records that the logs may lack until the next start. Until \
             then, copy only the entire data directory.\n"
        ));
    }
    let logs = count(verdict.logs.len() as u64, "log", "logs");
    let size = bytes(verdict.logs.iter().map(|log| log.bytes).sum());
    let path = path.display();
    out.push_str(&match verdict.verdict {
        "whole" => format!("{path} is whole: {logs}, {size}\n"),
        "torn" if verdict.journal_bytes.is_some() => format!(
            "{path} is whole but for tails that were never flushed; the next start restores their journaled records, and \
             truncates the rest\n"
        ),
        "torn" => {
            format!("{path} is whole but for tails that were never flushed; the next start cuts them off\n")
        }
        _ if verdict.is_journal_damaged => format!("{path} is CORRUPT: after a power loss, the node may lack acknowledged records. See \"A damaged journal\" in docs/disk-faults.md\n"),
        _ => format!(
            "{path} is CORRUPT: a broker serves only the undamaged records of the logs named above, and copies these logs again if \
             another replica is complete\n"
        ),
    });
    out
}

fn read_index(segment: &Segment, id: TopicPartition) -> IndexFileMatch {
    let bytes = std::fs::read(segment.path.with_extension("index")).unwrap_or_default();
    IndexFile::parse(&bytes, id, segment.base)
}

/// Looks for records that are missing between `segment`, which had `len` bytes when it was opened, and the segment at
/// `next_base`, while a broker is running. Its compaction also removes segments for a moment, so a loss counts only if
/// the files show it before and after a listing in which no replacement is in progress.
fn find_lasting_loss(
    segment: &Segment,
    id: TopicPartition,
    len: u64,
    next_base: Offset,
) -> Option<SegmentLoss> {
    let find_loss = || {
        let index = match read_index(segment, id) {
            IndexFileMatch::Own(index) => Some(index),
            IndexFileMatch::Foreign(_) | IndexFileMatch::Missing => None,
        };
        let is_same_file = std::fs::metadata(&segment.path).is_ok_and(|file| file.len() == len);
        if is_same_file { IndexFile::find_loss(index.as_ref(), len, next_base) } else { None }
    };
    find_loss()?;
    let mut has_next = false;
    for entry in std::fs::read_dir(segment.path.parent()?).ok()?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let base = parse_file_name(&name, LOG_EXTENSION);
        if parse_swap_name(&name).is_some()
            || base.is_some_and(|base| segment.base < base && base < next_base)
        {
            return None;
        }
        has_next |= base == Some(next_base);
    }
    if has_next { find_loss() } else { None }
}

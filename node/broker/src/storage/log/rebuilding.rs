//! Rebuilds two kinds of small files when they are damaged or missing: the recovery points file, from the logs'
//! segments, and a log's `partition.metadata`, from the topic id in the cluster metadata.

use super::checkpoint::{RecoveryPoint, RecoveryPoints};
use super::data_dir::DataDir;
use super::error::{Corruption, LogError, is_data_loss};
use super::file::SegmentFile;
use super::identity::{self, METADATA_BYTES_MAX, METADATA_FILE, dir_name, parse_dir_name};
use super::scan::{BatchScanner, ScannedBatch};
use super::segment::{LOG_EXTENSION, LogContext, file_name, parse_file_name, parse_swap_name};
use crate::storage::disk::{DirEntry, Disk, EntryKind, OpenMode, read_all};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::journal::LogPosition;
use highwater_core::sorted::SortedMap;
use std::io;
use std::path::Path;

/// The maximum number of bytes that may be missing from the end of a `partition.metadata` file for the rest to
/// still identify its topic. 8 of the topic id's 22 characters (48 bits) then remain.
const IDENTITY_MISSING_BYTES_MAX: usize = 15;

/// Rebuilds the damaged or missing recovery points file from the logs' segments. All readable data is synced,
/// and counts as flushed from then on. Fails if a log has records but no readable topic id.
pub(super) fn rebuild_recovery_points(
    context: &LogContext,
    data_dir: &Path,
    damage: &Corruption,
) -> Result<(), LogError> {
    let disk = &*context.disk;
    let previous = RecoveryPoints::read_previous(disk, data_dir);
    let mut points = SortedMap::new();
    for entry in disk.list(data_dir).map_err(LogError::io("list", data_dir))? {
        let Some((_, partition)) = parse_dir_name(&entry.name) else { continue };
        if entry.kind != EntryKind::Dir {
            continue;
        }
        let dir = data_dir.join(&entry.name);
        let Some(mut point) = derive_recovery_point(context, &dir)? else { continue };
        let text = read_all(disk, &dir.join(METADATA_FILE), METADATA_BYTES_MAX).unwrap_or_default();
        let Some(topic_id) = identity::decode(&text) else {
            if point.flushed == point.log_start {
                continue;
            }
            // If the log were opened without a recovery point, its records would be deleted as leftovers of a
            // deleted topic.
            let cause = format!(
                "{}, and {} has records but no topic id. Copy {METADATA_FILE} there from another replica or partition of \
                 that topic, or move that directory away, which loses its records",
                damage.cause,
                dir.display()
            );
            return Err(LogError::Corrupt(Corruption { cause, ..damage.clone() }));
        };
        let tp = TopicPartition { topic_id, partition };
        // The files do not show which records of the first segment were deleted.
        if let Some(previous_point) =
            previous.get(&tp).filter(|previous_point| previous_point.log_start <= point.flushed)
        {
            point.log_start = point.log_start.max(previous_point.log_start);
            point.cleaned = previous_point.cleaned.min(point.position.segment);
        }
        points.insert(tp, point);
    }
    let logs = points.len();
    RecoveryPoints::create_with(disk, data_dir, points)?;
    tracing::warn!(
        file = %damage.path.display(),
        cause = damage.cause,
        logs,
        "the recovery points are rebuilt from the logs, and the last stop counts as unclean. Records that were deleted \
         just before it may be back. Check the disk"
    );
    Ok(())
}

/// Syncs the segment files of the log in `dir`, which need not be open.
pub(super) fn sync_segment_files(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    let entries = disk.list(dir).map_err(LogError::io("list", dir))?;
    for entry in entries.iter().filter(|entry| parse_file_name(&entry.name, LOG_EXTENSION).is_some()) {
        let path = dir.join(&entry.name);
        disk.open(&path, OpenMode::Write)
            .and_then(|file| file.sync_now())
            .map_err(LogError::io("sync", &path))?;
    }
    Ok(())
}

/// Syncs the segments in `dir` and derives a recovery point from them: the first base offset, and the end of
/// the valid batches in the last segment. Returns `None` if there are no segments.
pub(super) fn derive_recovery_point(
    context: &LogContext,
    dir: &Path,
) -> Result<Option<RecoveryPoint>, LogError> {
    let disk = &*context.disk;
    let entries = disk.list(dir).map_err(LogError::io("list", dir))?;
    let segments: SortedMap<Offset, u64> = entries
        .iter()
        .filter_map(|entry| Some((parse_file_name(&entry.name, LOG_EXTENSION)?, entry.len)))
        .collect();
    let Some((&last, &len)) = segments.iter().next_back() else { return Ok(None) };
    // A cleaned segment may still have its swap name, although the segments that it replaces are already
    // deleted.
    let swapped = entries.iter().filter_map(|entry| parse_swap_name(&entry.name)).map(|(base, _)| base);
    let log_start = segments.keys().copied().chain(swapped).fold(last, Offset::min);
    sync_segment_files(disk, dir)?;
    disk.sync_dir(dir).now().map_err(LogError::io("sync", dir))?;

    let path = dir.join(file_name(last, LOG_EXTENSION));
    let file = SegmentFile::existing(context.disk.clone(), context.files.clone(), path.clone());
    let mut batches =
        BatchScanner::new(&file, 0, len, last, LeaderEpoch::NONE).map_err(LogError::io("read", &path))?;
    let (mut flushed, mut position) = (last, 0);
    // Stop at the first invalid batch or error. Recovery decides later how to handle it.
    while let Ok(ScannedBatch::Batch(batch, _)) = batches.next() {
        flushed = batch.header.next_offset();
        position = batch.end();
    }
    let recovery_position = LogPosition { segment: last, position };
    Ok(Some(RecoveryPoint { log_start, flushed, position: recovery_position, cleaned: Offset::ZERO }))
}

/// Reads the `partition.metadata` file at `path`. A file that is lost reads as empty.
pub(super) fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, LogError> {
    match read_all(disk, path, METADATA_BYTES_MAX) {
        Err(error) if is_data_loss(&error) => Ok(Vec::new()),
        read => read.map_err(LogError::io("read", path)),
    }
}

impl DataDir {
    /// Rewrites a log's `partition.metadata` if it is damaged, and returns whether it did. The cluster metadata
    /// must assign this replica to this node.
    ///
    /// The file has no checksum. With a flipped bit it names another topic, and the log would be deleted as the
    /// leftover of a deleted topic.
    pub(crate) fn repair_identity(&self, topic: &str, tp: TopicPartition) -> Result<bool, LogError> {
        let dir = self.path().join(dir_name(topic, tp.partition));
        let path = dir.join(METADATA_FILE);
        let actual = read_identity(self.disk(), &path)?;
        let expected = identity::encode(tp.topic_id);
        let is_damaged = match identity::decode(&actual) {
            Some(id) if id == tp.topic_id => false,
            Some(_) => is_near_match(&actual, expected.as_bytes()),
            None => {
                is_near_match(&actual, expected.as_bytes())
                    || self.has_lost_identity(topic, tp).map_err(LogError::io("list", &dir))?
            }
        };
        if is_damaged {
            write_identity(self.disk(), &dir, &expected).map_err(LogError::io("write", &path))?;
            tracing::warn!(file = %path.display(), "a log's topic id was damaged or missing, and has been rewritten. Check the disk");
        }
        Ok(is_damaged)
    }

    /// Returns whether an unreadable `partition.metadata` must be damage rather than the effect of a
    /// crash. That is the case if the directory has records, and either some records of this partition were
    /// flushed, or the previous process had it open and lost no writes.
    fn has_lost_identity(&self, topic: &str, tp: TopicPartition) -> io::Result<bool> {
        let point = self.recovery_points().point(tp);
        let was_flushed = point.is_some_and(|point| point.has_flushed_records());
        // A young log has no stored recovery point yet.
        let was_open =
            point.is_some() || self.recovery_points().log_ends.recorded_end(tp) > Some(Offset::ZERO);
        let are_writes_intact = self.last_run().was_clean || self.last_run().is_page_cache_intact;
        let is_crash_excluded = was_flushed || (was_open && are_writes_intact);
        Ok(is_crash_excluded && self.has_records(topic, tp.partition)?)
    }

    /// Whether a log's directory has a segment that is not empty.
    pub(crate) fn has_records(&self, topic: &str, partition: PartitionIndex) -> io::Result<bool> {
        match self.disk().list(&self.path().join(dir_name(topic, partition))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            entries => Ok(entries?.iter().any(is_segment_with_records)),
        }
    }
}

pub(super) fn is_segment_with_records(entry: &DirEntry) -> bool {
    entry.name.ends_with(".log") && entry.len > 0
}

/// Returns whether the content `actual` of a `partition.metadata` file equals `expected`, except for at most
/// one byte or a short missing suffix. A file with another topic's random id never matches that closely.
pub(super) fn is_near_match(actual: &[u8], expected: &[u8]) -> bool {
    if actual.len() == expected.len() {
        return actual.iter().zip(expected).filter(|(actual, expected)| actual != expected).count() <= 1;
    }
    expected.starts_with(actual) && actual.len() + IDENTITY_MISSING_BYTES_MAX >= expected.len()
}

/// Writes and syncs the `partition.metadata` file in `dir`. It overwrites the file in place, so that a crash
/// cannot make the damage worse.
fn write_identity(disk: &dyn Disk, dir: &Path, text: &str) -> io::Result<()> {
    let path = dir.join(METADATA_FILE);
    let file = disk.open(&path, OpenMode::Write).or_else(|_| disk.open(&path, OpenMode::CreateEmpty))?;
    file.write_now(0, text.as_bytes())?;
    file.truncate(text.len() as u64)?;
    file.sync_now()?;
    disk.sync_dir(dir).now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_cannot_be_listed_does_not_count_as_empty() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::for_test(root.path());
        assert!(!dir.has_records("t", PartitionIndex(0)).unwrap());
        std::fs::write(dir.path().join("t-0"), "not a directory").unwrap();
        assert!(dir.has_records("t", PartitionIndex(0)).is_err());
    }
}

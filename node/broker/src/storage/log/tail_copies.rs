//! Copies of the batches that a follower truncates because its leader lacks them.
//!
//! Such batches were normally never committed, but a follower cannot be sure. It keeps them for a while in the log's
//! directory, in a file named `<base offset>.<Unix milliseconds>.truncated` that has the format of a segment.
//!
//! A reassignment does not transfer these files. Before the broker deletes a reassigned log, it moves them up into
//! the data directory, and prefixes their names with `<partition>.<topic id>.`.
//!
//! If there is evidence that the batches were committed, the copy is written to the data directory at once, and its
//! name ends with `.committed.truncated` or `.committed-partial.truncated`. It never expires, and the node reports it
//! until the operator removes it.
//!
//! A copy needs free disk space, and has a size limit: `COPY_BYTES_MAX`, or `COMMITTED_COPY_BYTES_MAX` for
//! committed batches. `Replica::classify_truncation` decides which batches may have been committed.

use super::error::LogError;
use super::file::FileRegion;
use super::identity::{dir_name, parse_topic_id};
use super::segment::file_name;
use super::{DataDir, Log, ReadPlan, ReadPriority, read_regions};
use crate::storage::disk::OpenMode;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::time::Timestamp;
use std::io;
use std::path::{Path, PathBuf};

/// The size limit of one copy, which bounds how long the copying holds the partition's lock.
const COPY_BYTES_MAX: usize = 64 << 20;

/// The size limit of a copy of committed records, which justify a longer stall.
const COMMITTED_COPY_BYTES_MAX: u64 = 1 << 30;

/// The size of the buffer through which batches are copied.
const CHUNK_BYTES: usize = 4 << 20;

/// A copy takes at most the disk's free space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 10;

const RETENTION_MS_MAX: i64 = 7 * 24 * 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyKind {
    Expiring,
    Committed,
    /// A size limit, damage, a disk error or a crash has ended a copy of committed records early.
    CommittedPartial,
}

impl CopyKind {
    const fn extension(self) -> &'static str {
        match self {
            Self::Expiring => "truncated",
            Self::Committed => "committed.truncated",
            Self::CommittedPartial => "committed-partial.truncated",
        }
    }
}

/// A node's truncations of possibly committed records that the operator has not dealt with yet.
#[derive(Clone, Debug, Default)]
pub struct CommittedTruncations {
    pub(crate) copies: Vec<CopiedTail>,
    /// The truncations since the node's start for which not even an empty file could be created.
    pub(crate) unsaved_count: usize,
}

impl CommittedTruncations {
    /// Counts the truncations, with and without a copy.
    pub const fn count(&self) -> usize {
        self.copies.len() + self.unsaved_count
    }
}

/// Identifies the file with one truncated tail of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailCopy {
    /// The base offset of the file's first batch.
    pub base: Offset,
    created_at: Timestamp,
    kind: CopyKind,
    /// The log's partition, if the file is outside the log's directory.
    detached_from: Option<TopicPartition>,
}

impl TailCopy {
    /// Parses a file name. Returns `None` for any other file.
    pub fn parse(name: &str) -> Option<Self> {
        let (kind, stem) = [CopyKind::Committed, CopyKind::CommittedPartial, CopyKind::Expiring]
            .into_iter()
            .find_map(|kind| Some((kind, name.strip_suffix(kind.extension())?)))?;
        let mut parts = stem.strip_suffix('.')?.rsplit('.');
        let created_at = Timestamp(parts.next()?.parse().ok()?);
        let base = Offset(parts.next()?.parse().ok()?);
        let detached_from = match parts.next() {
            Some(topic_id) => Some(TopicPartition {
                topic_id: parse_topic_id(topic_id)?,
                partition: PartitionIndex(parts.next()?.parse().ok()?),
            }),
            None => None,
        };
        let copy = Self { base, created_at, kind, detached_from };
        (copy.file_name() == name).then_some(copy)
    }

    fn file_name(self) -> String {
        let name = file_name(self.base, &format!("{}.{}", self.created_at.0, self.kind.extension()));
        match self.detached_from {
            Some(log) => format!("{}.{}.{name}", log.partition, log.topic_id),
            None => name,
        }
    }

    /// Whether the copy can expire, and is older than a week or than its topic's `retention_ms`.
    fn is_expired(self, now: Timestamp, retention_ms: Option<i64>) -> bool {
        self.kind == CopyKind::Expiring
            && now.ms_since(self.created_at)
                >= retention_ms.map_or(RETENTION_MS_MAX, |ms| ms.min(RETENTION_MS_MAX))
    }
}

/// A copy that has been written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CopiedTail {
    pub(crate) path: PathBuf,
    /// `false` if the size limit or a damaged range has ended the copy early.
    pub(crate) is_complete: bool,
}

impl Log {
    /// Copies the batches that a truncation at `from` would remove. Returns `None` if there are none. A failure
    /// does not affect the log.
    pub(crate) fn copy_tail(&mut self, from: Offset, now: Timestamp) -> Result<Option<CopiedTail>, LogError> {
        self.check_writable()?;
        let from = from.clamp(self.log_start, self.end());
        let plan = self.read(from, COPY_BYTES_MAX, self.end(), true)?;
        let Some(base) = plan.first_offset else { return Ok(None) };
        let copy = TailCopy { base, created_at: now, kind: CopyKind::Expiring, detached_from: None };
        let path = self.dir.join(copy.file_name());
        let space = self.context.disk.space(&self.dir).map_err(LogError::io("write", &path))?;
        if plan.bytes as u64 > space.available / FREE_SPACE_DIVISOR {
            return Err(LogError::io("write", &path)(io::ErrorKind::StorageFull.into()));
        }
        // Register the file first, so that a partial one expires too.
        self.tail_copies.push(copy);
        // The truncation that follows syncs the directory.
        self.write_tail_copy(&path, &plan).map_err(LogError::io("write", &path))?;
        Ok(Some(CopiedTail { path, is_complete: self.reaches_end(&plan) }))
    }

    /// Copies the possibly committed batches that a truncation at `from` would remove. Adds the truncation to the
    /// node's [`CommittedTruncations`] even if the copying fails.
    pub(crate) fn copy_committed_tail(&self, from: Offset, now: Timestamp) -> Result<CopiedTail, LogError> {
        self.check_writable()?;
        let from = from.clamp(self.log_start, self.end());
        let base =
            self.read(from, 0, self.end(), true).ok().and_then(|plan| plan.first_offset).unwrap_or(from);
        let data_dir = self.dir.parent().unwrap_or(&self.dir);
        let path = |kind| {
            data_dir.join(TailCopy { base, created_at: now, kind, detached_from: Some(self.tp) }.file_name())
        };
        let mut copied = CopiedTail { path: path(CopyKind::CommittedPartial), is_complete: false };
        // Even an empty file keeps the loss reported after a restart.
        if let Err(error) = self.context.disk.open(&copied.path, OpenMode::CreateEmpty) {
            self.context.committed_truncations.lock().unsaved_count += 1;
            return Err(LogError::io("create", &copied.path)(error));
        }
        let filled = self.fill_committed_copy(from, &mut copied, path(CopyKind::Committed));
        self.context.committed_truncations.lock().copies.push(copied.clone());
        self.context.disk.sync_dir(data_dir).now().map_err(LogError::io("sync", data_dir))?;
        filled.map(|()| copied)
    }

    /// Writes as much as the limits allow, and renames the file to `complete_path` if that is the entire tail.
    fn fill_committed_copy(
        &self,
        from: Offset,
        copied: &mut CopiedTail,
        complete_path: PathBuf,
    ) -> Result<(), LogError> {
        let disk = &self.context.disk;
        let space = disk.space(&self.dir).map_err(LogError::io("write", &copied.path))?;
        let bytes_max = COMMITTED_COPY_BYTES_MAX.min(space.available / FREE_SPACE_DIVISOR);
        let plan =
            self.read(from, usize::try_from(bytes_max).unwrap_or(COPY_BYTES_MAX), self.end(), false)?;
        self.write_tail_copy(&copied.path, &plan).map_err(LogError::io("write", &copied.path))?;
        if self.reaches_end(&plan) {
            disk.rename(&copied.path, &complete_path).map_err(LogError::io("rename", &copied.path))?;
            *copied = CopiedTail { path: complete_path, is_complete: true };
        }
        Ok(())
    }

    fn reaches_end(&self, plan: &ReadPlan) -> bool {
        let last_segment = self.segments.iter().rfind(|segment| segment.size > 0);
        plan.regions.last().zip(last_segment).is_some_and(|(region, segment)| {
            region.file.path() == segment.file.path() && region.from + region.len as u64 == segment.size
        })
    }

    fn write_tail_copy(&self, path: &Path, plan: &ReadPlan) -> io::Result<()> {
        let file = self.context.disk.open(path, OpenMode::CreateEmpty)?;
        let mut position = 0;
        for region in &plan.regions {
            for start in (0..region.len).step_by(CHUNK_BYTES) {
                let len = CHUNK_BYTES.min(region.len - start);
                let chunk = FileRegion::new(region.file.clone(), region.from + start as u64, len);
                file.write_now(position, &read_regions(&[chunk], ReadPriority::Foreground)?)?;
                position += len as u64;
            }
        }
        file.sync_now()
    }

    /// Deletes the copies that are older than a week or than the topic's retention. The next call retries a failure.
    pub(crate) fn delete_expired_tail_copies(&mut self, now: Timestamp) {
        self.tail_copies.retain(|copy| {
            if !copy.is_expired(now, self.config.retention_ms) {
                return true;
            }
            let removed = self.context.disk.remove(&self.dir.join(copy.file_name()));
            removed.is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
        });
    }
}

impl DataDir {
    /// Returns the truncations that the node must report. Does not access the disk.
    pub fn committed_truncations(&self) -> CommittedTruncations {
        self.context().committed_truncations.lock().clone()
    }

    /// Finds the copies of committed records that earlier processes have left.
    pub(super) fn load_committed_copies(&self) -> Result<(), LogError> {
        let copies = self.list_committed_copies()?;
        self.context().committed_truncations.lock().copies = copies;
        Ok(())
    }

    /// Stops reporting the copies that the operator has removed. A copy that is written meanwhile stays reported.
    pub(crate) fn forget_removed_copies(&self) -> Result<(), LogError> {
        let mut removed = self.committed_truncations().copies;
        if !removed.is_empty() {
            let present = self.list_committed_copies()?;
            removed.retain(|copy| !present.contains(copy));
            self.context().committed_truncations.lock().copies.retain(|copy| !removed.contains(copy));
        }
        Ok(())
    }

    fn list_committed_copies(&self) -> Result<Vec<CopiedTail>, LogError> {
        let entries = self.disk().list(self.path()).map_err(LogError::io("list", self.path()))?;
        let copies = entries.iter().filter_map(|entry| TailCopy::parse(&entry.name));
        let copies = copies.filter(|copy| copy.kind != CopyKind::Expiring).map(|copy| CopiedTail {
            path: self.path().join(copy.file_name()),
            is_complete: copy.kind == CopyKind::Committed,
        });
        Ok(copies.collect())
    }

    /// Moves the copies out of the directory of a reassigned log, which the caller is about to delete.
    pub(crate) fn detach_tail_copies(&self, topic: &str, log: TopicPartition) -> Result<(), LogError> {
        let dir = self.path().join(dir_name(topic, log.partition));
        for entry in self.disk().list(&dir).map_err(LogError::io("list", &dir))? {
            let Some(copy) = TailCopy::parse(&entry.name) else { continue };
            let from = dir.join(&entry.name);
            let to = self.path().join(TailCopy { detached_from: Some(log), ..copy }.file_name());
            self.disk().rename(&from, &to).map_err(LogError::io("rename", &from))?;
            self.sync_dir()?;
            tracing::warn!(
                from = %from.display(), to = %to.display(),
                "moved a copy of truncated records out of a reassigned replica's directory"
            );
        }
        Ok(())
    }

    /// Deletes the expired copies of reassigned logs. `retention_ms` returns a topic's retention, if it has one.
    pub(crate) fn delete_expired_tail_copies(
        &self,
        now: Timestamp,
        retention_ms: impl Fn(TopicId) -> Option<i64>,
    ) -> Result<(), LogError> {
        for entry in self.disk().list(self.path()).map_err(LogError::io("list", self.path()))? {
            if let Some(copy) = TailCopy::parse(&entry.name)
                && let Some(log) = copy.detached_from
                && copy.is_expired(now, retention_ms(log.topic_id))
            {
                let path = self.path().join(&entry.name);
                self.disk().remove(&path).map_err(LogError::io("remove", &path))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::Submitted;
    use crate::storage::log::LogConfig;
    use highwater_core::batch::{BatchBuilder, Codec, stamp};
    use highwater_core::ids::LeaderEpoch;

    const NOW: Timestamp = Timestamp(1_000);

    #[test]
    fn a_copy_has_the_truncated_batches_and_expires_after_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::for_test(root.path());
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let config = LogConfig { retention_ms: Some(500), ..LogConfig::default() };
        let (mut log, _) = dir.open_log("t", id, config.clone(), NOW).unwrap();
        for offset in 0..3 {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(NOW, None, Some(b"value"), &[]);
            let batch = stamp(&builder.build(), Offset(offset), LeaderEpoch(1), None);
            assert!(matches!(
                log.append(&batch.header, batch.head(), batch.rest(), NOW),
                Submitted::Done(Ok(_))
            ));
            log.roll(NOW).unwrap();
        }
        let segment = |base| std::fs::read(log.dir().join(file_name(Offset(base), "log"))).unwrap();
        let tail = [segment(1), segment(2)].concat();
        assert!(log.copy_tail(Offset(3), NOW).unwrap().is_none());
        let copied = log.copy_tail(Offset(1), NOW).unwrap().unwrap();
        assert!(copied.is_complete);
        log.truncate_to(Offset(1), NOW).unwrap();
        log.close().unwrap();

        let (mut log, _) = dir.open_log("t", id, config, NOW).unwrap();
        log.delete_expired_tail_copies(Timestamp(1_499));
        assert_eq!(std::fs::read(&copied.path).unwrap(), tail);
        log.delete_expired_tail_copies(Timestamp(1_500));
        assert!(!copied.path.exists());
    }

    #[test]
    fn a_copy_of_committed_records_is_reported_until_it_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::for_test(root.path());
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let (mut log, _) = dir.open_log("t", id, LogConfig::default(), NOW).unwrap();
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(NOW, None, Some(&vec![7; CHUNK_BYTES]), &[]);
        let batch = stamp(&builder.build(), Offset(0), LeaderEpoch(1), None);
        assert!(matches!(log.append(&batch.header, batch.head(), batch.rest(), NOW), Submitted::Done(Ok(_))));
        let tail = log.read(Offset(0), 0, log.end(), true).unwrap().read().unwrap();
        let copied = log.copy_committed_tail(Offset(0), NOW).unwrap();
        assert!(copied.is_complete);
        assert_eq!(dir.committed_truncations().count(), 1);
        dir.delete_log(&mut log).unwrap();
        drop((log, dir));

        let path = root
            .path()
            .join(format!("3.{}.00000000000000000007.1000.committed-partial.truncated", id.topic_id));
        std::fs::write(&path, "").unwrap();
        let dir = DataDir::for_test(root.path());
        dir.delete_expired_tail_copies(Timestamp(2 * RETENTION_MS_MAX), |_| None).unwrap();
        assert_eq!(dir.committed_truncations().count(), 2);
        assert_eq!(std::fs::read(&copied.path).unwrap(), tail.to_vec());
        std::fs::remove_file(&copied.path).unwrap();
        dir.forget_removed_copies().unwrap();
        assert_eq!(dir.committed_truncations().copies, [CopiedTail { path, is_complete: false }]);
    }

    #[test]
    fn a_detached_copy_outlives_its_log_until_it_expires() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::for_test(root.path());
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(3) };
        let (mut log, _) = dir.open_log("t", id, LogConfig::default(), NOW).unwrap();
        std::fs::write(log.dir().join("00000000000000000007.1000.truncated"), "batches").unwrap();
        dir.detach_tail_copies("t", id).unwrap();
        dir.delete_log(&mut log).unwrap();

        let path = dir.path().join(format!("3.{}.00000000000000000007.1000.truncated", id.topic_id));
        let retention_ms = |topic_id| (topic_id == id.topic_id).then_some(500);
        dir.delete_expired_tail_copies(Timestamp(1_499), retention_ms).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"batches");
        dir.delete_expired_tail_copies(Timestamp(1_500), retention_ms).unwrap();
        assert!(!path.exists());
    }
}

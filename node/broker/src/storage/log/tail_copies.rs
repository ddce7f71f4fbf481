//! Copies of the batches that a follower truncates because its leader lacks them.
//!
//! Such batches were normally never committed. After an unclean election, a quorum recovery or a rollback they may
//! have been, and a follower cannot distinguish the two cases. It therefore keeps them for a while in the log's
//! directory, in a file named `<base offset>.<Unix milliseconds>.truncated` that has the format of a segment.
//!
//! A reassignment does not transfer these files. Before the broker deletes a reassigned log, it moves them up into
//! the data directory, and prefixes their names with `<partition>.<topic id>.`.

use super::error::LogError;
use super::identity::{dir_name, parse_topic_id};
use super::segment::file_name;
use super::{DataDir, Log};
use crate::storage::disk::OpenMode;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::time::Timestamp;
use std::io;
use std::path::{Path, PathBuf};

/// The size limit of one copy, which bounds how long the copying holds the partition's lock.
const COPY_BYTES_MAX: usize = 64 << 20;

/// A copy takes at most the disk's free space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 10;

const RETENTION_MS_MAX: i64 = 7 * 24 * 3_600_000;

/// Identifies the file with one truncated tail of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailCopy {
    /// The base offset of the file's first batch.
    pub base: Offset,
    created_at: Timestamp,
    /// The log's partition, if the file has outlived the log's directory.
    detached_from: Option<TopicPartition>,
}

impl TailCopy {
    /// Parses a file name. Returns `None` for any other file.
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(".truncated")?.rsplit('.');
        let created_at = Timestamp(parts.next()?.parse().ok()?);
        let base = Offset(parts.next()?.parse().ok()?);
        let detached_from = match parts.next() {
            Some(topic_id) => Some(TopicPartition {
                topic_id: parse_topic_id(topic_id)?,
                partition: PartitionIndex(parts.next()?.parse().ok()?),
            }),
            None => None,
        };
        let copy = Self { base, created_at, detached_from };
        (copy.file_name() == name).then_some(copy)
    }

    fn file_name(self) -> String {
        let name = file_name(self.base, &format!("{}.truncated", self.created_at.0));
        match self.detached_from {
            Some(log) => format!("{}.{}.{name}", log.partition, log.topic_id),
            None => name,
        }
    }

    /// Whether the copy is older than a week or than its topic's `retention_ms`.
    fn is_expired(self, now: Timestamp, retention_ms: Option<i64>) -> bool {
        now.ms_since(self.created_at) >= retention_ms.map_or(RETENTION_MS_MAX, |ms| ms.min(RETENTION_MS_MAX))
    }
}

/// The outcome of [`Log::copy_tail`].
#[derive(Debug)]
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
        let copy = TailCopy { base, created_at: now, detached_from: None };
        let path = self.dir.join(copy.file_name());
        let space = self.context.disk.space(&self.dir).map_err(LogError::io("write", &path))?;
        if plan.bytes as u64 > space.available / FREE_SPACE_DIVISOR {
            return Err(LogError::io("write", &path)(io::ErrorKind::StorageFull.into()));
        }
        let bytes = plan.read().map_err(LogError::io("read", &self.dir))?;
        // Register the file first, so that a partial one expires too.
        self.tail_copies.push(copy);
        self.write_tail_copy(&path, &bytes).map_err(LogError::io("write", &path))?;
        let last_segment = self.segments.iter().rfind(|segment| segment.size > 0);
        let is_complete = plan.regions.last().zip(last_segment).is_some_and(|(region, segment)| {
            region.file.path() == segment.file.path() && region.from + region.len as u64 == segment.size
        });
        Ok(Some(CopiedTail { path, is_complete }))
    }

    /// The truncation that follows syncs the directory.
    fn write_tail_copy(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.context.disk.open(path, OpenMode::CreateEmpty)?;
        file.write_now(0, bytes)?;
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

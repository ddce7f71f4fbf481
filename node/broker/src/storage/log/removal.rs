//! Removal of logs. A deleted log's files stay for `file.delete.delay.ms`, and a damaged log is quarantined so
//! that an operator can inspect it.
//!
//! The directory's name is freed immediately, so that a topic of the same name can be created. Usually one
//! rename does that. Some directories cannot be renamed: overlayfs returns `EXDEV` for one that is part of a
//! container image, and a mount point is busy. Such a directory is emptied instead: a deleted log's files are
//! removed, and a damaged log's files are copied out first.

use super::blocks::{has_excess_allocation, release_leftover_reservation};
use super::data_dir::DataDir;
use super::error::LogError;
use super::identity::{
    METADATA_FILE, damaged_dir_name, deleted_dir_name, dir_name, is_deleted_dir, parse_dir_name,
    unfinished_copy_name,
};
use super::{Log, LogDirEntry, SegmentFile};
use crate::storage::disk::{Disk, DiskFile, EntryKind, copy_file};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::sorted::SortedSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory of a deleted log, whose files have not been removed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedLog {
    /// The path of a deleted log's directory, after it was renamed to mark it as deleted.
    pub dir: PathBuf,
    /// Whether reads of the deleted log may still be in progress, so that its files must stay for
    /// `file.delete.delay.ms`.
    pub may_have_readers: bool,
}

impl DataDir {
    /// Takes a log out of service and renames its directory to mark it as deleted; [`DataDir::remove_deleted`]
    /// removes the files later. If the directory cannot be renamed, deletes the files immediately. In both
    /// cases, reads in progress continue.
    pub fn delete_log(&self, log: &mut Log) -> Result<(), LogError> {
        let tp = log.topic_partition();
        self.recovery_points().remove(tp);
        match self.rename_deleted(log.dir(), tp, true) {
            Ok(to) => {
                log.on_dir_renamed(&to);
                log.segment_files().for_each(SegmentFile::mark_removed);
            }
            Err(error) => {
                tracing::debug!(dir = %log.dir().display(), %error, "cannot rename the directory of a deleted log; deleting its files in place");
                log.prepare_delete_in_place();
                // A power loss can restore some of the files, which a replay must not declare complete.
                self.journal().revoke_all(tp)?;
                self.delete_in_place(log.dir())?;
            }
        }
        Ok(())
    }

    /// Like [`DataDir::delete_log`], but for a stray partition directory, which was never opened. A directory
    /// is stray if its topic was deleted or its replica was reassigned to other brokers.
    pub(crate) fn delete_stray(&self, stray: &LogDirEntry) -> Result<(), LogError> {
        let from = self.path().join(dir_name(&stray.topic, stray.partition));
        let tp = TopicPartition { topic_id: stray.topic_id.unwrap_or_default(), partition: stray.partition };
        self.recovery_points().remove(tp);
        match self.rename_deleted(&from, tp, false) {
            Ok(_) => Ok(()),
            Err(_) => self.delete_in_place(&from),
        }
    }

    /// Like [`DataDir::delete_log`], but for a log that failed to open. Does nothing unless the directory has the
    /// topic id of `tp`.
    pub(crate) fn delete_unopened_log(&self, topic: &str, tp: TopicPartition) -> Result<(), LogError> {
        let log_dir = self.log_dir_entry(topic, tp.partition);
        if log_dir.topic_id == Some(tp.topic_id) { self.delete_stray(&log_dir) } else { Ok(()) }
    }

    /// Renames a log's directory to mark it as deleted, and queues it for removal. Returns the new path. If
    /// `may_have_readers` is set, the files stay for `file.delete.delay.ms` so that reads in progress can
    /// finish.
    pub(super) fn rename_deleted(
        &self,
        from: &Path,
        tp: TopicPartition,
        may_have_readers: bool,
    ) -> io::Result<PathBuf> {
        let to = self.path().join(deleted_dir_name(tp));
        self.disk().rename(from, &to)?;
        self.newly_deleted().push(DeletedLog { dir: to.clone(), may_have_readers });
        Ok(to)
    }

    /// Moves a corrupt log's directory aside so that a new log can be created, and returns its new path. The
    /// directory is retained for the operator, and the broker never removes it. Fails if the partition already
    /// has a quarantined log, so that a faulty device does not fill up with copies.
    ///
    /// The log's recovery point is durably removed before the directory is moved. After a crash between these
    /// two steps, the next recovery may therefore truncate the log at the damage.
    ///
    /// `open_log` is the log itself if the damage was found while it was open. Reads in progress continue.
    pub fn quarantine_log(
        &self,
        topic: &str,
        tp: TopicPartition,
        open_log: Option<&mut Log>,
    ) -> Result<PathBuf, LogError> {
        let disk = self.disk();
        let from = self.path().join(dir_name(topic, tp.partition));
        let to = self.path().join(damaged_dir_name(tp));
        if disk.list(&to).is_ok() {
            let exists_error =
                io::Error::new(io::ErrorKind::AlreadyExists, "an earlier damaged log is kept there");
            return Err(LogError::io("set the damaged log aside as", &to)(exists_error));
        }
        self.move_aside(&from, &to, tp, open_log)?;
        Ok(to)
    }

    /// Durably removes the recovery point of `tp`, and then moves its log from `from` to `to`.
    pub(super) fn move_aside(
        &self,
        from: &Path,
        to: &Path,
        tp: TopicPartition,
        open_log: Option<&mut Log>,
    ) -> Result<(), LogError> {
        self.recovery_points().remove(tp);
        self.recovery_points().write()?;
        match (self.disk().rename(from, to), open_log) {
            (Ok(()), Some(log)) => log.on_dir_renamed(to),
            (Ok(()), None) => {}
            (Err(_), log) => {
                log.into_iter().for_each(Log::prepare_delete_in_place);
                self.copy_to_quarantine(from, to, tp)?;
            }
        }
        self.sync_dir()
    }

    /// Copies a damaged log's files from the directory `from`, which cannot be renamed, to the directory `to`,
    /// and then deletes the originals. Until the copy is complete it has the name of a deleted log, so that the
    /// next start removes it after a crash.
    pub(crate) fn copy_to_quarantine(
        &self,
        from: &Path,
        to: &Path,
        tp: TopicPartition,
    ) -> Result<(), LogError> {
        let disk = self.disk();
        let copy = self.path().join(unfinished_copy_name(tp));
        disk.create_dir(&copy).map_err(LogError::io("create", &copy))?;
        for entry in disk.list(from).map_err(LogError::io("list", from))? {
            let file = from.join(&entry.name);
            if entry.kind == EntryKind::File {
                copy_file(disk, &file, &copy.join(&entry.name)).map_err(LogError::io("copy", &file))?;
            }
        }
        disk.sync_dir(&copy).now().map_err(LogError::io("sync", &copy))?;
        disk.rename(&copy, to).map_err(LogError::io("rename", &copy))?;
        disk.sync_dir(self.path()).now().map_err(LogError::io("sync", self.path()))?;
        // Delete `partition.metadata` first, so that files left by a crash are not mistaken for the partition's
        // log.
        let identity = from.join(METADATA_FILE);
        match disk.remove(&identity) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(LogError::io("remove", &identity)(error));
            }
            _ => disk.sync_dir(from).now().map_err(LogError::io("sync", from))?,
        }
        self.delete_in_place(from)
    }

    /// Returns the logs that were deleted since the last call, so that the caller can remove their files. The
    /// first call also returns the deleted logs that the previous process did not remove.
    pub fn take_deleted(&self) -> Vec<DeletedLog> {
        std::mem::take(&mut self.newly_deleted())
    }

    /// Removes the recovery points of the logs that the previous process deleted. They remain if that process
    /// crashed before it wrote the recovery points file.
    pub(super) fn remove_stale_recovery_points(&self) -> Result<(), LogError> {
        let deleted: SortedSet<PathBuf> = self.newly_deleted().iter().map(|log| log.dir.clone()).collect();
        if deleted.is_empty() {
            return Ok(());
        }
        let was_deleted = |tp: &TopicPartition| deleted.contains(&self.path().join(deleted_dir_name(*tp)));
        let mut stale: SortedSet<_> =
            self.recovery_points().all().into_iter().map(|(tp, _)| tp).filter(was_deleted).collect();
        if stale.is_empty() {
            return Ok(());
        }
        // The replica may have been assigned to this node again.
        for LogDirEntry { partition, topic_id, .. } in self.logs()? {
            stale.remove(&TopicPartition { topic_id: topic_id.unwrap_or_default(), partition });
        }
        stale.iter().for_each(|tp| self.recovery_points().remove(*tp));
        Ok(())
    }

    /// Removes the files and the directory of a deleted log.
    pub fn remove_deleted(&self, dir: &Path) -> Result<(), LogError> {
        // Until now, the directory has shown the next process that the log's recovery point is stale.
        self.recovery_points().save_removals()?;
        remove_dir(self.disk(), dir)
    }

    /// Deletes a log's files without renaming its directory, and then removes the directory if possible. A
    /// mount point stays, empty.
    fn delete_in_place(&self, dir: &Path) -> Result<(), LogError> {
        self.recovery_points().save_removals()?;
        remove_files(self.disk(), dir)?;
        if let Err(error) = self.disk().remove_dir(dir) {
            tracing::warn!(dir = %dir.display(), %error, "failed to remove the empty directory of a deleted log");
        }
        Ok(())
    }
}

/// Lists the directories of deleted logs in `data_dir` that are waiting to be removed.
pub(super) fn list_deleted_logs(disk: &dyn Disk, data_dir: &Path) -> Result<Vec<DeletedLog>, LogError> {
    let entries = disk.list(data_dir).map_err(LogError::io("list", data_dir))?;
    let deleted = entries.into_iter().filter(|e| e.kind == EntryKind::Dir && is_deleted_dir(&e.name));
    Ok(deleted.map(|e| DeletedLog { dir: data_dir.join(e.name), may_have_readers: false }).collect())
}

/// Frees unneeded disk space so that a node can start on a full disk. Removes deleted logs, and releases the
/// space that a killed process or an older release preallocated for other logs.
pub(super) fn free_leftover_space(disk: &dyn Disk, data_dir: &Path) {
    for log in list_deleted_logs(disk, data_dir).unwrap_or_default() {
        // On failure, log maintenance retries and reports the error.
        let _ = remove_dir(disk, &log.dir);
    }
    for dir in disk.list(data_dir).unwrap_or_default() {
        if parse_dir_name(&dir.name).is_none_or(|(topic, _)| topic == METADATA_TOPIC) {
            continue;
        }
        let dir = data_dir.join(&dir.name);
        for file in disk.list(&dir).unwrap_or_default().iter().filter(|file| has_excess_allocation(file, 0)) {
            release_leftover_reservation(disk, &dir.join(&file.name), file.len);
        }
    }
}

/// Removes a directory and the files in it.
pub(super) fn remove_dir(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    remove_files(disk, dir)?;
    disk.remove_dir(dir).map_err(LogError::io("remove", dir))
}

/// Deletes all files in a log's directory. `partition.metadata` sorts last and is deleted last, so that files
/// left by a crash can still be identified as the deleted log.
fn remove_files(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    for entry in disk.list(dir).map_err(LogError::io("list", dir))? {
        let path = dir.join(entry.name);
        disk.remove(&path).map_err(LogError::io("remove", &path))?;
    }
    Ok(())
}

/// The size from which the kernel needs about a millisecond to free a deleted file.
const LARGE_FILE_BYTES_MIN: u64 = 4 << 20;
/// The maximum number of file descriptors that [`Log::open_large_expired_files`] uses.
const LARGE_FILES_MAX: usize = 64;

impl Log {
    /// Opens the large files that [`Log::delete_due_segments`] deletes next. The kernel frees a deleted file at
    /// its last close, so the caller drops the result after it has released the partition's lock.
    pub(crate) fn open_large_expired_files(&self) -> Vec<Arc<dyn DiskFile>> {
        let segments = self.segments_to_delete.iter().map(|removed| &removed.segment);
        let large = segments.filter(|segment| segment.size >= LARGE_FILE_BYTES_MIN).take(LARGE_FILES_MAX);
        large.filter_map(|segment| segment.file.handle().ok()).collect()
    }

    /// Returns the files of all segments, including those that wait for their deletion.
    fn segment_files(&self) -> impl Iterator<Item = &SegmentFile> {
        let removed = self.segments_to_delete.iter().map(|removed| &removed.segment);
        self.segments.iter().chain(removed).map(|segment| &*segment.file)
    }

    /// Updates the paths of the log and its segments after its directory was renamed for removal, and marks the
    /// log as deleted.
    fn on_dir_renamed(&mut self, dir: &Path) {
        for file in self.segment_files() {
            let path = file.path();
            if let Some(name) = path.file_name() {
                file.set_path(&dir.join(name));
            }
        }
        self.dir = dir.to_owned();
        self.mark_deleted();
    }

    /// Marks the log as deleted and pins its segment files open, so that reads in progress continue after the
    /// files are deleted in place.
    fn prepare_delete_in_place(&mut self) {
        for file in self.segment_files() {
            // A file that cannot be opened has no readers to protect.
            let _ = file.pin();
            file.mark_removed();
        }
        // Another log may soon create files with the same names.
        self.segments_to_delete.clear();
        self.mark_deleted();
    }

    /// Disables this log because another `Log` will replace it. It accepts no more writes, and completed
    /// flushes no longer update its recovery point.
    pub(crate) fn retire(&mut self, reason: &str) {
        self.poison_cause.get_or_insert_with(|| reason.to_owned());
        self.is_deleted = true;
    }

    fn mark_deleted(&mut self) {
        self.is_deleted = true;
        self.poison_cause.get_or_insert_with(|| "the log was deleted".to_owned());
    }
}

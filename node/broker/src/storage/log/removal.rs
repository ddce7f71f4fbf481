//! Logs that go: deleted ones, whose files stay for `file.delete.delay.ms`, and damaged ones, which an operator may
//! want to look at.
//!
//! A directory leaves its name at once, so that a topic of the same name can be made. Mostly that is one renaming. Where
//! a directory cannot be renamed (overlayfs answers `EXDEV` for one that a container's image holds, and a mount point is
//! busy) its files leave it instead: a deleted log's are removed, a damaged log's are copied.

use super::blocks::{give_back_left, is_reserved_beyond};
use super::data_dir::DataDir;
use super::error::LogError;
use super::identity::{
    METADATA_FILE, damaged_dir_name, deleted_dir_name, dir_name, is_deleted_dir, parse_dir_name,
    unfinished_copy_name,
};
use super::{FoundLog, Log};
use crate::storage::disk::{Disk, EntryKind, copy_file};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::METADATA_TOPIC;
use std::io;
use std::path::{Path, PathBuf};

/// The directory of a deleted log, which is to be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedLog {
    /// Where it is.
    pub dir: PathBuf,
    /// Whether somebody may still read it, so that it is to stay for `file.delete.delay.ms`.
    pub is_read: bool,
}

impl DataDir {
    /// Takes a log out of service. Whoever reads it goes on; the files go with [`DataDir::remove_deleted`].
    pub fn delete_log(&self, log: &mut Log) -> Result<(), LogError> {
        let tp = log.topic_partition();
        self.recovery_points().forget(tp);
        match self.rename_deleted(log.dir(), tp, true) {
            Ok(to) => log.moved_to(&to),
            Err(error) => {
                tracing::debug!(dir = %log.dir().display(), %error, "a deleted log is emptied where it is");
                log.is_removed();
                self.empty(log.dir())?;
            }
        }
        Ok(())
    }

    /// As [`DataDir::delete_log`], for a directory that nobody has opened: a stray one, whose topic is gone.
    pub(crate) fn delete_stray(&self, found: &FoundLog) -> Result<(), LogError> {
        let from = self.path().join(dir_name(&found.topic, found.partition));
        let tp = TopicPartition { topic_id: found.topic_id.unwrap_or_default(), partition: found.partition };
        self.recovery_points().forget(tp);
        match self.rename_deleted(&from, tp, false) {
            Ok(_) => Ok(()),
            Err(_) => self.empty(&from),
        }
    }

    /// Gives a directory the name under which it waits for its removal.
    fn rename_deleted(&self, from: &Path, tp: TopicPartition, is_read: bool) -> io::Result<PathBuf> {
        let to = self.path().join(deleted_dir_name(tp));
        self.disk().rename(from, &to)?;
        self.newly_deleted().push(DeletedLog { dir: to.clone(), is_read });
        Ok(to)
    }

    /// Takes a corrupt log out of the way, so that a new one can be made, and gives back where
    /// it is then. It is kept for the operator: nothing here removes it. One is kept of each partition, so that a device
    /// that damages whatever it holds is not filled with copies.
    ///
    /// What is known of its flushed records is forgotten first, and for good: after a crash in between, the log that is
    /// opened under the old name may be cut where it is damaged.
    ///
    /// `open` is the log itself if the damage was found while it was open: whoever reads it goes on.
    pub fn set_aside(
        &self,
        topic: &str,
        tp: TopicPartition,
        open: Option<&mut Log>,
    ) -> Result<PathBuf, LogError> {
        let disk = self.disk();
        let from = self.path().join(dir_name(topic, tp.partition));
        let to = self.path().join(damaged_dir_name(tp));
        if disk.list(&to).is_ok() {
            let taken = io::Error::new(io::ErrorKind::AlreadyExists, "an earlier damaged log is kept there");
            return Err(LogError::io("set the damaged log aside as", &to)(taken));
        }
        self.recovery_points().forget(tp);
        self.recovery_points().write()?;
        match (disk.rename(&from, &to), open) {
            (Ok(()), Some(log)) => log.moved_to(&to),
            (Ok(()), None) => {}
            (Err(_), log) => {
                log.into_iter().for_each(Log::is_removed);
                self.copy_aside(&from, &to, tp)?;
            }
        }
        disk.sync_dir(self.path()).now().map_err(LogError::io("sync", self.path()))?;
        Ok(to)
    }

    /// Copies a damaged log, and then empties its directory. Until the copy is whole it has the name of a deleted log,
    /// so that the next start removes what a crash leaves of it.
    fn copy_aside(&self, from: &Path, to: &Path, tp: TopicPartition) -> Result<(), LogError> {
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
        // Without its identity nobody takes what a crash leaves here for the partition's log.
        let identity = from.join(METADATA_FILE);
        match disk.remove(&identity) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(LogError::io("remove", &identity)(error));
            }
            _ => disk.sync_dir(from).now().map_err(LogError::io("sync", from))?,
        }
        self.empty(from)
    }

    /// The logs that were deleted since this was last asked. Asked for the first time, it also tells of those that the
    /// process before left.
    pub fn take_deleted(&self) -> Vec<DeletedLog> {
        std::mem::take(&mut self.newly_deleted())
    }

    /// Removes the files and the directory of a deleted log.
    pub fn remove_deleted(&self, dir: &Path) -> Result<(), LogError> {
        remove_dir(self.disk(), dir)
    }

    /// Removes a log's files where they are, and the directory if it can go: one that is mounted stays, empty.
    fn empty(&self, dir: &Path) -> Result<(), LogError> {
        remove_files(self.disk(), dir)?;
        if let Err(error) = self.disk().remove_dir(dir) {
            tracing::warn!(dir = %dir.display(), %error, "the directory of a removed log stays, empty");
        }
        Ok(())
    }
}

/// The directories in a data directory that wait for their removal.
pub(super) fn deleted_in(disk: &dyn Disk, data_dir: &Path) -> Result<Vec<DeletedLog>, LogError> {
    let entries = disk.list(data_dir).map_err(LogError::io("list", data_dir))?;
    let deleted = entries.into_iter().filter(|e| e.kind == EntryKind::Dir && is_deleted_dir(&e.name));
    Ok(deleted.map(|e| DeletedLog { dir: data_dir.join(e.name), is_read: false }).collect())
}

/// Frees what nobody needs, so that a node can start although no byte is left: deleted logs, and what a killed process, or
/// an older release, had reserved for the others.
pub(super) fn free_what_was_left(disk: &dyn Disk, data_dir: &Path) {
    for log in deleted_in(disk, data_dir).unwrap_or_default() {
        // The housekeeper tries again, and tells.
        let _ = remove_dir(disk, &log.dir);
    }
    for dir in disk.list(data_dir).unwrap_or_default() {
        if parse_dir_name(&dir.name).is_none_or(|(topic, _)| topic == METADATA_TOPIC) {
            continue;
        }
        let dir = data_dir.join(&dir.name);
        for file in disk.list(&dir).unwrap_or_default().iter().filter(|file| is_reserved_beyond(file, 0)) {
            give_back_left(disk, &dir.join(&file.name), file.len);
        }
    }
}

/// Removes a directory and the files in it.
fn remove_dir(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    remove_files(disk, dir)?;
    disk.remove_dir(dir).map_err(LogError::io("remove", dir))
}

/// The identity, which is last by name, goes last: what a crash leaves is known for the deleted log that it is.
fn remove_files(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    for entry in disk.list(dir).map_err(LogError::io("list", dir))? {
        let path = dir.join(entry.name);
        disk.remove(&path).map_err(LogError::io("remove", &path))?;
    }
    Ok(())
}

impl Log {
    /// Follows a rename of the directory.
    fn moved_to(&mut self, dir: &Path) {
        for segment in self.segments.iter().chain(self.doomed.iter().map(|d| &d.segment)) {
            let path = segment.file.path();
            if let Some(name) = path.file_name() {
                segment.file.moved_to(&dir.join(name));
            }
        }
        self.dir = dir.to_owned();
        self.is_gone();
    }

    /// The files are about to be removed where they are: whoever reads them holds them open.
    fn is_removed(&mut self) {
        for segment in self.segments.iter().chain(self.doomed.iter().map(|d| &d.segment)) {
            // One that cannot be opened cannot be read either.
            let _ = segment.file.pin();
            segment.file.remove_begins();
        }
        // Another log may have files of their names soon.
        self.doomed.clear();
        self.is_gone();
    }

    /// Another log is to take this one's place. Nothing of it is written or noted any more.
    pub(crate) fn retire(&mut self, why: &str) {
        self.poisoned.get_or_insert_with(|| why.to_owned());
        self.is_deleted = true;
    }

    fn is_gone(&mut self) {
        self.is_deleted = true;
        self.poisoned.get_or_insert_with(|| "the log was deleted".to_owned());
    }
}

//! The data directory, which contains all of a node's logs: its lock, its owner (node and cluster), and its
//! partition directories.

use super::checkpoint::{LastRun, RecoveryPoints};
use super::error::LogError;
use super::identity::{self, METADATA_BYTES_MAX, METADATA_FILE, dir_name, parse_dir_name};
use super::journal::Journal;
use super::owner::{self, DataDirOwner, FORMAT_VERSION_MAX, read_owner, read_properties};
use super::owner_copy;
use super::rebuilding::rebuild_recovery_points;
use super::recovery::{LogRecovery, RecoveryReport};
use super::removal::{DeletedLog, free_leftover_space, list_deleted_logs};
use super::segment::LogContext;
use super::strays::StrayState;
use super::{Log, LogConfig};
use crate::storage::disk::{
    DirEntry, DirLock, Disk, EntryKind, OpenMode, Space, SpareBytes, SpareSpace, WritebackWorker, read_all,
};
use highwater_core::ids::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::planted;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The name of the lock file that keeps a second process out of the data directory.
pub(super) const LOCK_FILE: &str = ".lock";

/// The settings with which a node opens or creates its data directory.
#[derive(Clone, Debug)]
pub struct DataDirConfig {
    /// The path of the data directory, which is created if it is missing.
    pub path: PathBuf,
    /// The node's id. An existing directory must have the same id.
    pub node_id: BrokerId,
    /// The configured cluster id, if any. An existing directory must match it, and a new directory adopts it.
    pub cluster_id: Option<String>,
    /// The cluster id for a new directory if `cluster_id` is `None`. `None` if the node joins an existing
    /// cluster and learns the id later ([`DataDir::join_cluster`]).
    pub cluster_id_if_new: Option<String>,
    /// The directory id that is assigned to a new data directory (KIP-853).
    pub directory_id_if_new: DirectoryId,
    /// The initial controllers to store in a new directory, in the syntax of `--initial-controllers`. Empty if
    /// the node joins a cluster without knowing any. `None` if the node is the only voter.
    pub initial_controllers_if_new: Option<String>,
    /// The number of available bytes below which [`DataDir::is_low_on_space`] returns `true`.
    pub available_bytes_min: u64,
    /// The disk space to reserve for use when the disk is full.
    pub spare_bytes: SpareBytes,
}

/// An error that prevents the use of a data directory.
#[derive(Debug)]
pub enum DataDirError {
    /// An I/O operation in the data directory failed.
    Io {
        /// The operation that failed, such as "read".
        what: &'static str,
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process holds the data directory's lock.
    InUse(PathBuf),
    /// The directory's format is newer than this version of Highwater supports.
    FormatTooNew {
        /// The path of the data directory.
        path: PathBuf,
        /// The format version stored in the directory.
        found: String,
    },
    /// The directory cannot be formatted, because it is already formatted.
    Formatted(PathBuf),
    /// The directory is not a Highwater data directory.
    Foreign {
        /// The path of the directory.
        path: PathBuf,
        /// The reason why the directory is not recognized.
        cause: String,
    },
    /// The data directory belongs to another node or cluster.
    WrongOwner {
        /// The path of the data directory.
        path: PathBuf,
        /// The kind of id that differs: "node" or "cluster".
        what: &'static str,
        /// The node id or cluster id that is stored in the data directory.
        found: String,
        /// The node id or cluster id that this node expected the data directory to have.
        wanted: String,
    },
    /// The directory's recovery points cannot be read, rebuilt or written, or its deleted logs cannot be
    /// listed.
    Corrupt(LogError),
}

impl fmt::Display for DataDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { what, path, source } => write!(f, "cannot {what} {}: {source}", path.display()),
            Self::InUse(path) => write!(f, "data directory {} is in use by another process", path.display()),
            Self::FormatTooNew { path, found } => write!(
                f,
                "data directory {} has format version {found}, but this version of highwater knows {FORMAT_VERSION_MAX} \
                 at most: use a newer highwater",
                path.display()
            ),
            Self::Formatted(path) => write!(f, "data directory {} is formatted already", path.display()),
            Self::Foreign { path, cause } => {
                write!(f, "{} is not a data directory of highwater: {cause}", path.display())
            }
            Self::WrongOwner { path, what, found, wanted } => write!(
                f,
                "data directory {} belongs to {what} {found}, but {what} {wanted} is configured",
                path.display()
            ),
            Self::Corrupt(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for DataDirError {}

pub(super) fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |source| DataDirError::Io { what: operation, path, source }
}

/// A partition directory that [`DataDir::logs`] found in the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirEntry {
    /// The topic's name at the time when the partition directory was created.
    pub topic: String,
    pub partition: PartitionIndex,
    /// The topic's id, or `None` if `partition.metadata` is missing or damaged.
    pub topic_id: Option<TopicId>,
}

/// An open data directory. The directory stays locked until this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    context: LogContext,
    spare_space: Arc<SpareSpace>,
    path: PathBuf,
    node_id: BrokerId,
    directory_id: DirectoryId,
    /// The id of the directory's cluster. `None` until a joining node has learned it.
    cluster_id: RwLock<Option<String>>,
    initial_controllers: Option<String>,
    available_bytes_min: u64,
    metadata_spare_bytes: u32,
    recovery_points: Arc<RecoveryPoints>,
    journal: Arc<Journal>,
    last_run: LastRun,
    /// The deleted logs whose files still exist, and that [`DataDir::take_deleted`] has not returned yet.
    deleted: Mutex<Vec<DeletedLog>>,
    /// The logs that this process wrote to and then [abandoned](DataDir::abandon_log) after a failure.
    abandoned: Mutex<SortedSet<TopicPartition>>,
    pub(super) strays: StrayState,
    /// Whether the last [check](DataDir::check_presence) has found the directory removed or emptied.
    is_removed: AtomicBool,
    _lock: Box<dyn DirLock>,
}

#[cfg(test)]
impl DataDir {
    /// Opens the data directory of a single-node cluster at `path` on the real disk, for tests.
    pub(crate) fn for_test(path: &Path) -> Self {
        let context = LogContext::new(Arc::new(crate::storage::disk::RealDisk), 8);
        let config = DataDirConfig {
            path: path.to_owned(),
            node_id: BrokerId(1),
            cluster_id: None,
            cluster_id_if_new: Some("the-cluster".to_owned()),
            directory_id_if_new: DirectoryId([7; 16]),
            initial_controllers_if_new: None,
            available_bytes_min: 0,
            spare_bytes: Default::default(),
        };
        Self::open(context, &config).expect("the test directory opens")
    }
}

impl DataDir {
    /// Opens or creates the data directory. It is marked as not cleanly shut down until [`DataDir::close`].
    pub fn open(context: LogContext, config: &DataDirConfig) -> Result<Self, DataDirError> {
        let path = config.path.clone();
        create_dirs(&*context.disk, &path)?;
        let writeback = WritebackWorker::for_dir(context.disk.clone(), &path);
        let spare_space = SpareSpace::new(context.disk.clone(), &path, config.spare_bytes);
        let context = LogContext { disk: spare_space.disk(), writeback, ..context };
        let disk = &*context.disk;
        let lock = disk.lock(&path.join(LOCK_FILE)).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => DataDirError::InUse(path.clone()),
            _ => io_error("lock", &path)(source),
        })?;
        owner_copy::restore(disk, &path)?;
        let owner = match read_properties(disk, &path)? {
            Some(properties) => properties.check(disk, &path, config)?,
            None => owner::format(&context.disk, config)?,
        };
        if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
            // The process that created the directory may have been killed before the name was durable. This is
            // best effort, because another user may own the parent.
            let _ = disk.sync_dir(parent).now();
        }
        if !disk.syncs_dirs(&path).map_err(io_error("sync", &path))? {
            tracing::warn!(
                dir = %path.display(),
                "the file system does not sync directories: a power cut may take files that were made shortly before"
            );
        }
        let open_points = || RecoveryPoints::open(context.disk.clone(), &path);
        let (recovery_points, last_run) = match open_points() {
            Err(error) if error.is_disk_full() => {
                free_leftover_space(disk, &path);
                open_points()
            }
            Err(LogError::Corrupt(damage)) => {
                rebuild_recovery_points(&context, &path, &damage).and_then(|()| open_points())
            }
            opened => opened,
        }
        .map_err(DataDirError::Corrupt)?;
        let deleted = list_deleted_logs(disk, &path).map_err(DataDirError::Corrupt)?;
        owner_copy::update(disk, &path);
        spare_space.restore();
        let available_bytes_min = config.available_bytes_min;
        let data_dir = Self {
            journal: Journal::new(context.clone(), &path, recovery_points.clone()),
            context,
            spare_space,
            path,
            node_id: config.node_id,
            directory_id: owner.directory_id,
            cluster_id: RwLock::new(owner.cluster_id),
            initial_controllers: owner.initial_controllers,
            available_bytes_min,
            metadata_spare_bytes: config.spare_bytes.metadata,
            recovery_points,
            last_run,
            deleted: Mutex::new(deleted),
            abandoned: Mutex::default(),
            strays: StrayState::default(),
            is_removed: AtomicBool::new(false),
            _lock: lock,
        };
        data_dir.remove_stale_recovery_points().map_err(DataDirError::Corrupt)?;
        data_dir.recover_journal().map_err(io_error("replay the journal in", &data_dir.path))?;
        data_dir.load_strays().map_err(DataDirError::Corrupt)?;
        data_dir.load_committed_copies().map_err(DataDirError::Corrupt)?;
        Ok(data_dir)
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the id of the directory's cluster, or `None` if it is not known yet.
    pub fn cluster_id(&self) -> Option<String> {
        self.cluster_id.read().clone()
    }

    /// Returns the directory id, which was generated randomly when the directory was created.
    pub const fn directory_id(&self) -> DirectoryId {
        self.directory_id
    }

    /// Returns the inode of the lock file, which the node never replaces. A copy of the files has another one.
    pub(crate) fn lock_inode(&self) -> Option<u64> {
        self.disk().inode(&self.path.join(LOCK_FILE))
    }

    /// Returns the initial controllers stored when the directory was created. The text is empty if the node
    /// joined a cluster without knowing any. `None` if the node started as the only voter, as in every
    /// directory from the single-node releases.
    pub fn initial_controllers(&self) -> Option<&str> {
        self.initial_controllers.as_deref()
    }

    /// Formats a data directory for a node that starts later. If the directory is already formatted, fails with
    /// [`DataDirError::Formatted`] and leaves it unchanged.
    pub fn format(context: LogContext, config: &DataDirConfig) -> Result<Self, DataDirError> {
        match read_owner(&*context.disk, &config.path)? {
            Some(_) => Err(DataDirError::Formatted(config.path.clone())),
            None if owner_copy::read(&*context.disk, &config.path).is_some() => {
                Err(DataDirError::Formatted(config.path.clone()))
            }
            None => {
                let dir = Self::open(context, config)?;
                dir.mark_clean().map_err(DataDirError::Corrupt)?;
                Ok(dir)
            }
        }
    }

    /// Durably stores the id of the cluster that this node has joined. Fails if the directory already belongs
    /// to a different cluster.
    pub fn join_cluster(&self, cluster_id: &str) -> Result<(), DataDirError> {
        let mut current_id = self.cluster_id.write();
        match current_id.as_deref() {
            Some(same) if same == cluster_id => return Ok(()),
            Some(other) => {
                return Err(DataDirError::WrongOwner {
                    path: self.path.clone(),
                    what: "cluster",
                    found: other.to_owned(),
                    wanted: cluster_id.to_owned(),
                });
            }
            None => {}
        }
        let owner = DataDirOwner {
            cluster_id: Some(cluster_id.to_owned()),
            directory_id: self.directory_id,
            initial_controllers: self.initial_controllers.clone(),
        };
        owner.write(&*self.context.disk, &self.path, self.node_id)?;
        owner_copy::update(self.disk(), &self.path);
        *current_id = owner.cluster_id;
        Ok(())
    }

    /// Returns how the previous process on this directory ended.
    pub const fn last_run(&self) -> &LastRun {
        &self.last_run
    }

    /// Returns the resources that all logs in this directory share.
    pub const fn context(&self) -> &LogContext {
        &self.context
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.context.disk
    }

    /// Locks the list of deleted logs that [`DataDir::take_deleted`] has not returned yet.
    pub(super) fn newly_deleted(&self) -> MutexGuard<'_, Vec<DeletedLog>> {
        self.deleted.lock()
    }

    /// Returns the recovery points, which record how much of each log is durable. The broker writes them to
    /// disk about once a minute, after retention, and before it responds to DeleteRecords.
    pub const fn recovery_points(&self) -> &Arc<RecoveryPoints> {
        &self.recovery_points
    }

    /// Returns the journal, in which the small durable appends of all logs share one sync.
    pub const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Returns the spare space that is reserved for use when the disk is full.
    pub const fn spare_space(&self) -> &Arc<SpareSpace> {
        &self.spare_space
    }

    /// Returns the size and the free space of the directory's file system.
    pub fn space(&self) -> io::Result<Space> {
        self.context.disk.space(&self.path)
    }

    /// Returns the disk's space without its reserved bytes, so that the usage is the one that `df` shows.
    pub(crate) fn usable_space(&self) -> io::Result<Space> {
        let space = self.space()?;
        let reserved = self.context.disk.reserved_bytes(&self.path)?;
        Ok(Space { total: space.total.saturating_sub(reserved), ..space })
    }

    /// Checks that nobody has removed or emptied the directory, or removed its metadata log. Writes to open files would not reveal that.
    pub(crate) fn check_presence(&self) {
        let properties = read_properties(&*self.context.disk, &self.path);
        let metadata_dir = self.path.join(dir_name(METADATA_TOPIC, PartitionIndex(0)));
        let lacks_metadata =
            self.context.disk.list(&metadata_dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        self.is_removed.store(matches!(properties, Ok(None)) || lacks_metadata, Relaxed);
    }

    /// Returns the result of the last [`check_presence`](Self::check_presence). Does not access the disk.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Relaxed)
    }

    /// Returns whether the available disk space is below the configured minimum.
    pub fn is_low_on_space(&self) -> io::Result<bool> {
        Ok(self.space()?.available < self.available_bytes_min)
    }

    /// Lists the partition directories, sorted by name. Ignores entries whose names are not
    /// `<topic>-<partition>`.
    pub fn logs(&self) -> Result<Vec<LogDirEntry>, LogError> {
        let entries = self.context.disk.list(&self.path).map_err(LogError::io("list", &self.path))?;
        let dirs = entries.iter().filter(|e| e.kind == EntryKind::Dir);
        let names: Vec<_> = dirs.filter_map(|entry| parse_dir_name(&entry.name)).collect();
        Ok(self.context.workers.map(&names, |(topic, partition)| self.log_dir_entry(topic, *partition)))
    }

    /// Describes the directory of a partition, with the topic id that is stored there.
    pub(super) fn log_dir_entry(&self, topic: &str, partition: PartitionIndex) -> LogDirEntry {
        let metadata = self.path.join(dir_name(topic, partition)).join(METADATA_FILE);
        let text = read_all(self.disk(), &metadata, METADATA_BYTES_MAX);
        let topic_id = text.ok().and_then(|text| identity::decode(&text));
        LogDirEntry { topic: topic.to_owned(), partition, topic_id }
    }

    /// Opens and recovers a partition's log, or creates it if it does not exist. A missing log that once had
    /// flushed records is reported as corruption.
    pub fn open_log(
        &self,
        topic: &str,
        tp: TopicPartition,
        config: LogConfig,
        now: Timestamp,
    ) -> Result<(Log, RecoveryReport), LogError> {
        self.open_log_with(topic, tp, config, now, false)
    }

    /// Whether a log has flushed records but no `directory`, as after an operator has moved it away.
    pub(crate) fn is_flushed_log_missing(&self, partition: TopicPartition, directory: &str) -> bool {
        let dir = self.path.join(directory);
        // A start has the topic id's file in the page cache by now, but not the listing.
        self.recovery_points().point(partition).is_some_and(|point| point.has_flushed_records())
            && read_all(self.disk(), &dir.join(METADATA_FILE), METADATA_BYTES_MAX).is_err()
            && self.disk().list(&dir).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Like [`DataDir::open_log`], but skips damaged ranges, and lists the lost offsets in the report. Used for
    /// a corrupt log of which no other copy exists.
    pub(crate) fn open_damaged_log(
        &self,
        topic: &str,
        tp: TopicPartition,
        config: LogConfig,
        now: Timestamp,
    ) -> Result<(Log, RecoveryReport), LogError> {
        self.open_log_with(topic, tp, config, now, true)
    }

    /// Takes a failed log out of service without deleting its files. The next open recovers the log as after a
    /// process crash, because the last batch may be torn.
    pub(crate) fn abandon_log(&self, log: &mut Log) {
        log.retire("the log is opened again");
        self.abandoned.lock().insert(log.topic_partition());
    }

    /// Returns how the previous writer of a log ended. A log that this process abandoned is treated as after a
    /// process crash.
    fn last_run_for(&self, tp: TopicPartition) -> LastRun {
        let mut last_run = self.last_run.clone();
        if self.strays.adopted.lock().remove(&tp) {
            // Any number of power losses may have happened since the log was set aside.
            last_run.was_clean = false;
            last_run.is_page_cache_intact = false;
        } else if self.abandoned.lock().contains(&tp) {
            last_run.was_clean = false;
            last_run.is_page_cache_intact = true;
        }
        last_run
    }

    fn open_log_with(
        &self,
        topic: &str,
        tp: TopicPartition,
        mut config: LogConfig,
        now: Timestamp,
        should_skip_damage: bool,
    ) -> Result<(Log, RecoveryReport), LogError> {
        if topic == METADATA_TOPIC {
            // On a full disk, nothing can be deleted until the metadata log has recorded the deletion.
            config.spare_bytes = self.metadata_spare_bytes;
        }
        let dir = self.path.join(dir_name(topic, tp.partition));
        let disk = &self.context.disk;
        let is_new = match disk.create_dir(&dir) {
            Ok(()) => true,
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => false,
            Err(e) => return Err(LogError::io("create", &dir)(e)),
        };
        if is_new {
            self.recovery_points.save_removal_of(tp)?;
        } else if topic == METADATA_TOPIC {
            self.repair_identity(topic, tp)?;
        }
        self.check_identity(&dir, tp)?;
        let (context, recovery_points, last_run) =
            (&self.context, &self.recovery_points, &self.last_run_for(tp));
        LogRecovery {
            context,
            dir,
            tp,
            config,
            recovery_points,
            journal: &self.journal,
            last_run,
            is_new,
            should_skip_damage,
            now,
        }
        .open()
    }

    /// Checks that `partition.metadata` in `dir` contains this topic's id, not that of another topic of the
    /// same name. A missing or damaged file is corruption if the directory contains records and the log was
    /// flushed. Otherwise the directory is new or was left by a crash: its other files are deleted, and
    /// `partition.metadata` is written.
    fn check_identity(&self, dir: &Path, tp: TopicPartition) -> Result<(), LogError> {
        let disk = self.disk();
        let path = dir.join(METADATA_FILE);
        let text = match read_all(disk, &path, METADATA_BYTES_MAX) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(LogError::io("read", &path)(e)),
        };
        let cause = match identity::decode(&text) {
            Some(stored_id) if stored_id == tp.topic_id => return self.rewrite_identity(&path, tp, &text),
            Some(stored_id) => format!("the directory belongs to topic id {stored_id}, not {}", tp.topic_id),
            None => {
                let entries = disk.list(dir).map_err(LogError::io("list", dir))?;
                let has_records = entries.iter().any(super::rebuilding::is_segment_with_records);
                let was_flushed = self.recovery_points.point(tp).is_some_and(|p| p.has_flushed_records());
                if !has_records || !was_flushed {
                    // The replica may have been on this node before, and left entries in the journal.
                    self.journal.revoke_all(tp)?;
                    remove_unidentified_files(disk, dir, &entries)?;
                    let file =
                        disk.open(&path, OpenMode::CreateEmpty).map_err(LogError::io("create", &path))?;
                    let text = identity::encode(tp.topic_id);
                    return file.write_now(0, text.as_bytes()).map_err(LogError::io("write", &path));
                }
                "the topic id is missing or damaged beside flushed records".to_owned()
            }
        };
        let offset = Offset(-1);
        Err(LogError::Corrupt(super::Corruption { path, position: 0, offset, cause }))
    }

    /// Rewrites a `partition.metadata` file unless its log was flushed or the last shutdown was clean. After a
    /// failed sync, the file may be readable but not on the device, just like batches (ST-01). The same bytes
    /// are written in place, so a crash cannot change them.
    fn rewrite_identity(&self, path: &Path, tp: TopicPartition, text: &[u8]) -> Result<(), LogError> {
        // A reset raises the flushed offset to the log start without syncing this file.
        let is_durable = self.recovery_points.point(tp).is_some_and(|point| point.has_flushed_records());
        if is_durable || self.last_run.was_clean {
            return Ok(());
        }
        let file = self.disk().open(path, OpenMode::Write).map_err(LogError::io("open", path))?;
        file.write_now(0, text).map_err(LogError::io("write", path))
    }

    /// Completes a clean shutdown, so that the next start trusts the directory. Call this after [`Log::close`]
    /// on every log, and never if a log is poisoned, failed to open or failed to close.
    pub fn close(self) -> Result<(), LogError> {
        self.mark_clean()
    }

    /// Like [`DataDir::close`], but does not release the lock, for a directory that is still shared.
    pub fn mark_clean(&self) -> Result<(), LogError> {
        self.journal.close()?;
        // Sync the names first. Otherwise a crash could preserve the clean marker but lose a log's directory.
        self.sync_dir()?;
        self.recovery_points.write_clean()
    }

    /// Syncs the data directory, which makes the names of all partition directories durable.
    pub(crate) fn sync_dir(&self) -> Result<(), LogError> {
        self.disk().sync_dir(&self.path).now().map_err(LogError::io("sync", &self.path))
    }
}

/// Deletes the files in a partition directory that has no valid `partition.metadata`. They may belong to a
/// deleted topic of the same name, whose directory rename was undone by a power loss. They were never flushed
/// for this topic, so no durable data is lost. The deletion is synced before a new `partition.metadata` assigns
/// the directory to this topic (ST-07, PR-15).
fn remove_unidentified_files(disk: &dyn Disk, dir: &Path, entries: &[DirEntry]) -> Result<(), LogError> {
    let unidentified = entries.iter().filter(|e| e.kind == EntryKind::File && e.name != METADATA_FILE);
    let unidentified: Vec<_> =
        unidentified.filter(|_| planted!(UnnamedRecordsRemoved, false, true)).collect();
    if unidentified.is_empty() {
        return Ok(());
    }
    if unidentified.iter().any(|entry| entry.len > 0) {
        tracing::warn!(
            dir = %dir.display(),
            files = unidentified.len(),
            "removing leftover files without a topic id; their data was never flushed"
        );
    }
    for entry in unidentified {
        let path = dir.join(&entry.name);
        disk.remove(&path).map_err(LogError::io("remove", &path))?;
    }
    disk.sync_dir(dir).now().map_err(LogError::io("sync", dir))
}

/// Creates a directory and any missing parent directories.
fn create_dirs(disk: &dyn Disk, path: &Path) -> Result<(), DataDirError> {
    match disk.create_private_dir(path) {
        Ok(()) => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
            disk.list(path).map(|_| ()).map_err(io_error("read the data directory", path))
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => {
                create_dirs(disk, parent)?;
                disk.create_private_dir(path).map_err(io_error("create the data directory", path))
            }
            _ => Err(io_error("create the data directory", path)(e)),
        },
        Err(e) => Err(io_error("create the data directory", path)(e)),
    }
}

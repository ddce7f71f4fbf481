//! The directory that holds all of a node's logs: its lock, whose it is, and its log directories.

use super::checkpoint::{LastRun, RecoveryPoints};
use super::error::LogError;
use super::identity::{self, METADATA_BYTES_MAX, METADATA_FILE, dir_name, parse_dir_name};
use super::owner::{self, Owner, read_owner, read_properties};
use super::owner_copy;
use super::rebuilding::rebuild_points;
use super::recovery::{Opening, RecoveryReport};
use super::removal::{DeletedLog, deleted_in, free_what_was_left};
use super::segment::LogContext;
use super::{Log, LogConfig};
use crate::storage::disk::{
    DirEntry, DirLock, Disk, EntryKind, OpenMode, Space, SpareBytes, SpareRoom, read_all,
};
use highwater_core::ids::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::planted;
use highwater_core::sorted::SortedSet;
use highwater_core::sync::{Mutex, MutexGuard, RwLock};
use highwater_core::time::Timestamp;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The version of the directory's layout that this build writes and reads.
pub(crate) const FORMAT_VERSION: u32 = 1;

/// The lock against a second process.
pub(super) const LOCK_FILE: &str = ".lock";

/// What a node expects of its data directory.
#[derive(Clone, Debug)]
pub struct DataDirConfig {
    /// Where it is. Made if it is missing.
    pub path: PathBuf,
    /// The node's id, which an existing directory must have.
    pub node_id: BrokerId,
    /// The cluster's id, if it is known, which an existing directory must have; a new one gets it.
    pub cluster_id: Option<String>,
    /// The cluster that a new directory founds if none is known; `None` if it is to join one, whose id it then
    /// learns ([`DataDir::join_cluster`]).
    pub cluster_id_if_new: Option<String>,
    /// The id of its own that a new directory gets (KIP-853).
    pub directory_id_if_new: DirectoryId,
    /// The controllers with which a new directory begins, as an operator writes them; empty if it joins a cluster
    /// without knowing any. `None` if its node votes alone.
    pub initial_controllers_if_new: Option<String>,
    /// Below so many available bytes [`DataDir::is_low`] warns.
    pub available_bytes_min: u64,
    /// What is reserved for the time when the disk is full.
    pub spare_bytes: SpareBytes,
}

/// Why a data directory cannot be used.
#[derive(Debug)]
pub enum DataDirError {
    /// It cannot be read or written.
    Io {
        /// What was tried.
        what: &'static str,
        /// On what.
        path: PathBuf,
        /// What the disk said.
        source: io::Error,
    },
    /// Another process has it.
    InUse(PathBuf),
    /// A newer version made it.
    FormatTooNew {
        /// The directory.
        path: PathBuf,
        /// Its version.
        found: String,
    },
    /// It is somebody's already, and is to be made anew.
    Formatted(PathBuf),
    /// Something else made it.
    Foreign {
        /// The directory.
        path: PathBuf,
        /// How that shows.
        cause: String,
    },
    /// It belongs to another node or cluster.
    WrongOwner {
        /// The directory.
        path: PathBuf,
        /// What differs.
        what: &'static str,
        /// What it says.
        found: String,
        /// What the configuration says.
        wanted: String,
    },
    /// Its recovery points can be neither read nor rebuilt.
    Corrupt(LogError),
}

impl fmt::Display for DataDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { what, path, source } => write!(f, "cannot {what} {}: {source}", path.display()),
            Self::InUse(path) => write!(f, "data directory {} is in use by another process", path.display()),
            Self::FormatTooNew { path, found } => write!(
                f,
                "data directory {} has format version {found}, but this version of highwater knows {FORMAT_VERSION} \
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

pub(super) fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |source| DataDirError::Io { what, path, source }
}

/// A log directory that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLog {
    /// The topic's name at the time the directory was made.
    pub topic: String,
    pub partition: PartitionIndex,
    /// The topic's id; `None` if `partition.metadata` is missing or damaged.
    pub topic_id: Option<TopicId>,
}

/// An open data directory. The lock lasts as long as this value.
#[derive(Debug)]
pub struct DataDir {
    context: LogContext,
    room: Arc<SpareRoom>,
    path: PathBuf,
    node_id: BrokerId,
    directory_id: DirectoryId,
    /// None until the cluster that it joins is known.
    cluster_id: RwLock<Option<String>>,
    initial_controllers: Option<String>,
    available_bytes_min: u64,
    metadata_spare_bytes: u32,
    points: Arc<RecoveryPoints>,
    last_run: LastRun,
    /// The logs that are to be removed and that nobody has taken over yet.
    deleted: Mutex<Vec<DeletedLog>>,
    /// The directories of the logs that the process before had deleted and not removed yet.
    deleted_before: SortedSet<PathBuf>,
    /// The logs that this process has written and then [abandoned](DataDir::abandon_log).
    abandoned: Mutex<SortedSet<TopicPartition>>,
    _lock: Box<dyn DirLock>,
}

#[cfg(test)]
impl DataDir {
    /// The directory of a node that is alone, on the real disk.
    pub(crate) fn of_a_test(path: &Path) -> Self {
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
        Self::open(context, &config).expect("a directory of our own")
    }
}

impl DataDir {
    /// Opens or makes the directory. From here on until [`DataDir::close`] it counts as not closed in order.
    pub fn open(context: LogContext, config: &DataDirConfig) -> Result<Self, DataDirError> {
        let path = config.path.clone();
        create_dirs(&*context.disk, &path)?;
        let room = SpareRoom::new(context.disk.clone(), &path, config.spare_bytes);
        let context = context.on(room.disk());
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
            // Who made the directory may have been killed before its name was durable. Best effort: the parent may
            // belong to somebody else.
            let _ = disk.sync_dir(parent).now();
        }
        if !disk.syncs_dirs(&path).map_err(io_error("sync", &path))? {
            tracing::warn!(
                dir = %path.display(),
                "the file system does not sync directories: a power cut may take files that were made shortly before"
            );
        }
        let open_points = || RecoveryPoints::open(context.disk.clone(), &path);
        let (points, last_run) = match open_points() {
            Err(error) if error.is_disk_full() => {
                free_what_was_left(disk, &path);
                open_points()
            }
            Err(LogError::Corrupt(damage)) => {
                rebuild_points(&context, &path, &damage).and_then(|()| open_points())
            }
            opened => opened,
        }
        .map_err(DataDirError::Corrupt)?;
        let deleted = deleted_in(disk, &path).map_err(DataDirError::Corrupt)?;
        owner_copy::renew(disk, &path);
        room.restore();
        let available_bytes_min = config.available_bytes_min;
        Ok(Self {
            context,
            room,
            path,
            node_id: config.node_id,
            directory_id: owner.directory_id,
            cluster_id: RwLock::new(owner.cluster_id),
            initial_controllers: owner.initial_controllers,
            available_bytes_min,
            metadata_spare_bytes: config.spare_bytes.metadata,
            points,
            last_run,
            deleted_before: deleted.iter().map(|log| log.dir.clone()).collect(),
            deleted: Mutex::new(deleted),
            abandoned: Mutex::default(),
            _lock: lock,
        })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The cluster it belongs to; `None` if that is not known yet.
    pub fn cluster_id(&self) -> Option<String> {
        self.cluster_id.read().clone()
    }

    /// The directory's own id, drawn when it was made.
    pub const fn directory_id(&self) -> DirectoryId {
        self.directory_id
    }

    /// The controllers with which it began; empty if it joins a cluster and knew none. `None` if its node votes alone,
    /// as in every directory of the releases before clusters.
    pub fn initial_controllers(&self) -> Option<&str> {
        self.initial_controllers.as_deref()
    }

    /// Makes a directory for a node that is to be started later; one that is somebody's already is left as it is.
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

    /// Takes the id of the cluster that a directory without one has joined. Durable when it returns; a directory of
    /// a cluster keeps to it.
    pub fn join_cluster(&self, cluster_id: &str) -> Result<(), DataDirError> {
        let mut known = self.cluster_id.write();
        match known.as_deref() {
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
        let owner = Owner {
            cluster_id: Some(cluster_id.to_owned()),
            directory_id: self.directory_id,
            initial_controllers: self.initial_controllers.clone(),
        };
        owner.write(&*self.context.disk, &self.path, self.node_id)?;
        owner_copy::renew(self.disk(), &self.path);
        *known = owner.cluster_id;
        Ok(())
    }

    /// How the process before ended.
    pub const fn last_run(&self) -> &LastRun {
        &self.last_run
    }

    /// What the logs share.
    pub const fn context(&self) -> &LogContext {
        &self.context
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.context.disk
    }

    /// What [`DataDir::take_deleted`] takes.
    pub(super) fn newly_deleted(&self) -> MutexGuard<'_, Vec<DeletedLog>> {
        self.deleted.lock()
    }

    /// The recovery points; the shell writes them every minute or so, after retention, and before it answers
    /// DeleteRecords.
    pub const fn recovery_points(&self) -> &Arc<RecoveryPoints> {
        &self.points
    }

    /// The room that is kept for the time when the disk is full.
    pub const fn spare_room(&self) -> &Arc<SpareRoom> {
        &self.room
    }

    /// How full the file system is.
    pub fn space(&self) -> io::Result<Space> {
        self.context.disk.space(&self.path)
    }

    /// Whether less is available than the low-water mark asks for.
    pub fn is_low(&self) -> io::Result<bool> {
        Ok(self.space()?.available < self.available_bytes_min)
    }

    /// The log directories, by name. Other names are left alone.
    pub fn logs(&self) -> Result<Vec<FoundLog>, LogError> {
        let entries = self.context.disk.list(&self.path).map_err(LogError::io("list", &self.path))?;
        let dirs = entries.iter().filter(|e| e.kind == EntryKind::Dir);
        let found = dirs.filter_map(|entry| {
            let (topic, partition) = parse_dir_name(&entry.name)?;
            let metadata = self.path.join(&entry.name).join(METADATA_FILE);
            let text = read_all(&*self.context.disk, &metadata, METADATA_BYTES_MAX);
            let topic_id = text.ok().and_then(|text| identity::decode(&text));
            Some(FoundLog { topic: topic.to_owned(), partition, topic_id })
        });
        Ok(found.collect())
    }

    /// Opens a partition's log, or makes it if there is none (and never was one with flushed records: that would
    /// be corruption).
    pub fn open_log(
        &self,
        topic: &str,
        tp: TopicPartition,
        config: LogConfig,
        now: Timestamp,
    ) -> Result<(Log, RecoveryReport), LogError> {
        self.open_log_as(topic, tp, config, now, false)
    }

    /// As [`DataDir::open_log`], for a log that did not open because it is corrupt, and of which there is no other copy: the
    /// report tells which offsets are lost.
    pub(crate) fn open_damaged_log(
        &self,
        topic: &str,
        tp: TopicPartition,
        config: LogConfig,
        now: Timestamp,
    ) -> Result<(Log, RecoveryReport), LogError> {
        self.open_log_as(topic, tp, config, now, true)
    }

    /// Takes a log that has failed out of service. Its files stay, and are opened next as after the death of a process:
    /// the batch that was being written may be torn.
    pub(crate) fn abandon_log(&self, log: &mut Log) {
        log.retire("the log is opened again");
        self.abandoned.lock().insert(log.topic_partition());
    }

    /// How the writer before has left a log.
    fn last_run_of(&self, tp: TopicPartition) -> LastRun {
        let mut last_run = self.last_run.clone();
        if self.abandoned.lock().contains(&tp) {
            last_run.was_clean = false;
            last_run.is_page_cache_kept = true;
        }
        last_run
    }

    fn open_log_as(
        &self,
        topic: &str,
        tp: TopicPartition,
        mut config: LogConfig,
        now: Timestamp,
        keeps_damaged: bool,
    ) -> Result<(Log, RecoveryReport), LogError> {
        if topic == METADATA_TOPIC {
            // On a full disk nothing can be deleted before this log says so.
            config.spare_bytes = self.metadata_spare_bytes;
        }
        let dir = self.path.join(dir_name(topic, tp.partition));
        let is_new = match self.context.disk.create_dir(&dir) {
            Ok(()) => true,
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => false,
            Err(e) => return Err(LogError::io("create", &dir)(e)),
        };
        if is_new {
            self.forget_deleted_before(tp)?;
        } else if topic == METADATA_TOPIC {
            self.mend_identity(topic, tp)?;
        }
        self.check_identity(&dir, tp)?;
        let (context, points, last_run) = (&self.context, &self.points, &self.last_run_of(tp));
        Opening { context, dir, tp, config, points, last_run, is_new, keeps_damaged, now }.open()
    }

    /// A process may die after it has deleted a log and before it has written the recovery points. If the replica comes back, the
    /// old point would make its new, empty log look corrupt.
    fn forget_deleted_before(&self, tp: TopicPartition) -> Result<(), LogError> {
        if self.points.point(tp).is_some()
            && self.deleted_before.contains(&self.path.join(identity::deleted_dir_name(tp)))
        {
            self.points.forget(tp);
            self.points.write()?;
        }
        Ok(())
    }

    /// Checks that the directory is this topic's, not that of another of its name. An unreadable identity beside
    /// records is corruption; without records it is what a crash right after the creation leaves.
    fn check_identity(&self, dir: &Path, tp: TopicPartition) -> Result<(), LogError> {
        let disk = self.disk();
        let path = dir.join(METADATA_FILE);
        let text = match read_all(disk, &path, METADATA_BYTES_MAX) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(LogError::io("read", &path)(e)),
        };
        let cause = match identity::decode(&text) {
            Some(found) if found == tp.topic_id => return self.renew_identity(&path, tp, &text),
            Some(found) => format!("the directory belongs to topic id {found}, not {}", tp.topic_id),
            None => {
                let entries = disk.list(dir).map_err(LogError::io("list", dir))?;
                let has_records = entries.iter().any(|e| e.name.ends_with(".log") && e.len > 0);
                let was_flushed = self.points.point(tp).is_some_and(|p| p.flushed > p.log_start);
                if !has_records || !was_flushed {
                    remove_unnamed(disk, dir, &entries)?;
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

    /// An identity that was never flushed may read well and yet not be on the device after a failed sync; as with the
    /// batches themselves (ST-01), it is written once more. In place: the bytes do not change, whatever a crash does.
    fn renew_identity(&self, path: &Path, tp: TopicPartition, text: &[u8]) -> Result<(), LogError> {
        let is_durable = self.points.point(tp).is_some_and(|point| point.flushed > Offset::ZERO);
        if is_durable || self.last_run.was_clean {
            return Ok(());
        }
        let file = self.disk().open(path, OpenMode::Write).map_err(LogError::io("open", path))?;
        file.write_now(0, text).map_err(LogError::io("write", path))
    }

    /// The end of an orderly shutdown, after [`Log::close`] of every log: the next start trusts the directory.
    /// Not to be called if a log is poisoned, failed to open or failed to close.
    pub fn close(self) -> Result<(), LogError> {
        self.mark_clean()
    }

    /// As [`DataDir::close`], for a directory whose lock others still hold on to.
    pub fn mark_clean(&self) -> Result<(), LogError> {
        // Not with what follows: a crash could keep that, and lose the name of a log.
        self.sync_names()?;
        self.points.write_clean()
    }

    /// Makes the names of all logs durable.
    pub(crate) fn sync_names(&self) -> Result<(), LogError> {
        self.disk().sync_dir(&self.path).now().map_err(LogError::io("sync", &self.path))
    }
}

/// Files without an identity may be those of a deleted topic of this name, whose directory a power cut gave its old
/// name back. They were never flushed as this topic's, so nothing that must stay goes with them. They are gone for
/// good before an identity says whose directory it is (ST-07, PR-15).
fn remove_unnamed(disk: &dyn Disk, dir: &Path, entries: &[DirEntry]) -> Result<(), LogError> {
    let unnamed = entries.iter().filter(|e| e.kind == EntryKind::File && e.name != METADATA_FILE);
    let unnamed: Vec<_> = unnamed.filter(|_| planted!(UnnamedRecordsRemoved, false, true)).collect();
    if unnamed.is_empty() {
        return Ok(());
    }
    tracing::warn!(
        dir = %dir.display(),
        files = unnamed.len(),
        "removing leftover files without a topic id; their data was never flushed"
    );
    for entry in unnamed {
        let path = dir.join(&entry.name);
        disk.remove(&path).map_err(LogError::io("remove", &path))?;
    }
    disk.sync_dir(dir).now().map_err(LogError::io("sync", dir))
}

/// Makes a directory and those above it.
fn create_dirs(disk: &dyn Disk, path: &Path) -> Result<(), DataDirError> {
    match disk.create_dir(path) {
        Ok(()) => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
            disk.list(path).map(|_| ()).map_err(io_error("read the data directory", path))
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => {
                create_dirs(disk, parent)?;
                disk.create_dir(path).map_err(io_error("create the data directory", path))
            }
            _ => Err(io_error("create the data directory", path)(e)),
        },
        Err(e) => Err(io_error("create the data directory", path)(e)),
    }
}

//! The `meta.properties` file, which records the node and cluster that own a data directory. Formatting writes
//! the file, and every start checks it.

use super::checkpoint::RecoveryPoints;
use super::data_dir::{DataDirConfig, DataDirError, LOCK_FILE, io_error};
use super::log_ends::LOG_ENDS_FILE;
use super::{LogError, RECOVERY_POINTS_FILE, identity, owner_copy};
use crate::storage::disk::{Disk, read_all, replace_file};
use highwater_core::ids::{BrokerId, DirectoryId};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The name of the file that records the data directory's owner. It has the same format as Kafka's file of this
/// name.
const PROPERTIES_FILE: &str = "meta.properties";
const PROPERTIES_BYTES_MAX: u64 = 64 * 1024;

/// The `meta.properties` key that stores the initial controllers with which the directory was created.
const INITIAL_CONTROLLERS: &str = "highwater.initial.controllers";

/// The `meta.properties` key that stores the [`DataDirFormat`].
const FORMAT: &str = "highwater.format";

/// The version of a data directory's layout. Every release refuses a version that it does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataDirFormat {
    WithoutJournal = 1,
    /// The directory may have a journal, without which the logs can lack acknowledged records.
    WithJournal = 2,
}

/// The newest [`DataDirFormat`] that this build reads.
pub(super) const FORMAT_VERSION_MAX: u32 = DataDirFormat::WithJournal as u32;

/// Durably changes the format in `meta.properties`, and retains the other lines.
pub(super) fn set_format(disk: &dyn Disk, dir: &Path, format: DataDirFormat) -> Result<(), LogError> {
    let path = dir.join(PROPERTIES_FILE);
    let text = read_all(disk, &path, PROPERTIES_BYTES_MAX).map_err(LogError::io("read", &path))?;
    let text = String::from_utf8_lossy(&text);
    let version = (format as u32).to_string();
    if text.lines().find_map(|line| value_of(FORMAT, line)) == Some(&version) {
        return Ok(());
    }
    let other_lines: Vec<_> = text.lines().filter(|line| value_of(FORMAT, line).is_none()).collect();
    let text = format!("{}\n{FORMAT}={version}\n", other_lines.join("\n"));
    replace_file(disk, &path, text.as_bytes()).map_err(LogError::io("write", &path))?;
    owner_copy::update(disk, dir);
    Ok(())
}

/// Returns the value in a line of `meta.properties`, if the line has the key `name`.
fn value_of<'a>(name: &str, line: &'a str) -> Option<&'a str> {
    let (key, value) = line.split_once('=')?;
    (key.trim() == name).then(|| value.trim())
}

/// The unvalidated values in a `meta.properties` file. A missing key is `None`.
#[derive(Debug)]
pub(super) struct MetaProperties {
    format: Option<String>,
    cluster_id: Option<String>,
    node_id: Option<String>,
    directory_id: Option<String>,
    initial_controllers: Option<String>,
}

/// The node, cluster and directory ids that a data directory's `meta.properties` contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredOwner {
    pub node_id: Option<BrokerId>,
    /// The cluster id, or `None` if the node has not joined a cluster yet.
    pub cluster_id: Option<String>,
    /// The directory id, as text.
    pub directory_id: Option<String>,
    /// The controllers with which the directory was formatted, or `None` if its node was to be the only voter.
    pub initial_controllers: Option<String>,
}

/// Reads the owner of a data directory from `meta.properties`, without modifying anything. Returns `None` if
/// the directory is not formatted.
pub fn read_owner(disk: &dyn Disk, dir: &Path) -> Result<Option<StoredOwner>, DataDirError> {
    let properties = read_properties(disk, dir)?;
    Ok(properties.map(|properties| StoredOwner {
        node_id: properties.node_id.and_then(|id| id.parse().ok()).map(BrokerId),
        cluster_id: properties.cluster_id,
        directory_id: properties.directory_id,
        initial_controllers: properties.initial_controllers,
    }))
}

/// The validated cluster id, directory id and initial controllers of a data directory, as stored in
/// `meta.properties`.
pub(super) struct DataDirOwner {
    pub(super) cluster_id: Option<String>,
    pub(super) directory_id: DirectoryId,
    pub(super) initial_controllers: Option<String>,
}

impl DataDirOwner {
    /// Writes `meta.properties`. A directory has its ids before it has partitions, so it has no journal yet.
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path, node_id: BrokerId) -> Result<(), DataDirError> {
        let cluster = self.cluster_id.as_ref().map(|id| format!("cluster.id={id}\n")).unwrap_or_default();
        let controllers = self.initial_controllers.as_ref();
        let controllers =
            controllers.map(|list| format!("{INITIAL_CONTROLLERS}={list}\n")).unwrap_or_default();
        let text = format!(
            "version=1\n{cluster}node.id={node_id}\ndirectory.id={}\n{controllers}{FORMAT}={}\n",
            self.directory_id,
            DataDirFormat::WithoutJournal as u32
        );
        let path = dir.join(PROPERTIES_FILE);
        replace_file(disk, &path, text.as_bytes()).map_err(io_error("write", &path))
    }
}

pub(super) fn read_properties(disk: &dyn Disk, dir: &Path) -> Result<Option<MetaProperties>, DataDirError> {
    let path = dir.join(PROPERTIES_FILE);
    let text = match read_all(disk, &path, PROPERTIES_BYTES_MAX) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(io_error("read", &path)(e)),
    };
    let text = String::from_utf8_lossy(&text);
    let field = |name| text.lines().find_map(|line| value_of(name, line)).map(str::to_owned);
    Ok(Some(MetaProperties {
        format: field(FORMAT),
        cluster_id: field("cluster.id"),
        node_id: field("node.id"),
        directory_id: field("directory.id"),
        initial_controllers: field(INITIAL_CONTROLLERS),
    }))
}

impl MetaProperties {
    /// Validates `meta.properties` against the configuration, and returns the directory's owner. Rewrites the
    /// file to add a configured cluster id, or the directory id that directories from the single-node releases
    /// lack.
    pub(super) fn check(
        self,
        disk: &dyn Disk,
        dir: &Path,
        config: &DataDirConfig,
    ) -> Result<DataDirOwner, DataDirError> {
        let foreign = |cause: &str| DataDirError::Foreign { path: dir.to_owned(), cause: cause.to_owned() };
        let format = self.format.ok_or_else(|| foreign("its meta.properties has no highwater.format"))?;
        match format.parse::<u32>() {
            Ok(1..=FORMAT_VERSION_MAX) => {}
            Ok(n) if n > FORMAT_VERSION_MAX => {
                return Err(DataDirError::FormatTooNew { path: dir.to_owned(), found: format });
            }
            _ => return Err(foreign(&format!("highwater.format={format} is no version"))),
        }
        let node_id = self.node_id.ok_or_else(|| foreign("its meta.properties has no node.id"))?;
        let wrong_owner = |what, stored: &str, expected: String| {
            Err(DataDirError::WrongOwner {
                path: dir.to_owned(),
                what,
                found: stored.to_owned(),
                wanted: expected,
            })
        };
        if node_id != config.node_id.to_string() {
            return wrong_owner("node", &node_id, config.node_id.to_string());
        }
        if let (Some(expected), Some(stored)) = (&config.cluster_id, &self.cluster_id)
            && expected != stored
        {
            return wrong_owner("cluster", stored, expected.clone());
        }
        let directory_id = match &self.directory_id {
            Some(text) => identity::parse_topic_id(text).map(|id| DirectoryId(id.0)),
            None => None,
        };
        if self.directory_id.is_some() && directory_id.is_none() {
            return Err(foreign("the directory.id in its meta.properties is none"));
        }
        let had_cluster = self.cluster_id.is_some();
        let owner = DataDirOwner {
            cluster_id: self.cluster_id.or_else(|| config.cluster_id.clone()),
            directory_id: directory_id.unwrap_or(config.directory_id_if_new),
            initial_controllers: self.initial_controllers,
        };
        if directory_id.is_none() || (owner.cluster_id.is_some() && !had_cluster) {
            owner.write(disk, dir, config.node_id)?;
        }
        Ok(owner)
    }
}

/// Formats an empty data directory. `meta.properties` is written last, so that after a crash the next start
/// formats the directory again.
pub(super) fn format(disk: &Arc<dyn Disk>, config: &DataDirConfig) -> Result<DataDirOwner, DataDirError> {
    let dir = &config.path;
    let entries = disk.list(dir).map_err(io_error("read the data directory", dir))?;
    let is_allowed_entry = |name: &str| {
        // The root of a new file system contains `lost+found`.
        name == LOCK_FILE
            || name == "lost+found"
            || name.starts_with(RECOVERY_POINTS_FILE)
            || name == LOG_ENDS_FILE
            || name == "meta.new"
    };
    if let Some(other) = entries.iter().find(|e| !is_allowed_entry(&e.name)) {
        let cause = format!("it has {} but no {PROPERTIES_FILE}", other.name);
        return Err(DataDirError::Foreign { path: dir.clone(), cause });
    }
    RecoveryPoints::create(disk.clone(), dir).map_err(DataDirError::Corrupt)?;
    let owner = DataDirOwner {
        cluster_id: config.cluster_id.clone().or_else(|| config.cluster_id_if_new.clone()),
        directory_id: config.directory_id_if_new,
        initial_controllers: config.initial_controllers_if_new.clone(),
    };
    owner.write(&**disk, dir, config.node_id)?;
    Ok(owner)
}

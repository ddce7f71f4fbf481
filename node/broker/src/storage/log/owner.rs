//! Whose a data directory is: `meta.properties`, which makes an empty directory ours and is checked at each start.

use super::checkpoint::RecoveryPoints;
use super::data_dir::{DataDirConfig, DataDirError, FORMAT_VERSION, LOCK_FILE, io_error};
use super::log_ends::LOG_ENDS_FILE;
use super::{RECOVERY_POINTS_FILE, identity};
use crate::storage::disk::{Disk, read_all, replace_file};
use highwater_core::ids::{BrokerId, DirectoryId};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// In the form of Kafka's file of this name.
const PROPERTIES_FILE: &str = "meta.properties";
const PROPERTIES_BYTES_MAX: u64 = 64 * 1024;

/// The controllers that a directory was made with.
const INITIAL_CONTROLLERS: &str = "highwater.initial.controllers";

#[derive(Debug)]
pub(super) struct Properties {
    format: Option<String>,
    cluster_id: Option<String>,
    node_id: Option<String>,
    directory_id: Option<String>,
    initial_controllers: Option<String>,
}

/// Whose a directory is, as it says itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundOwner {
    pub node_id: Option<BrokerId>,
    /// The cluster, if it has one yet.
    pub cluster_id: Option<String>,
    /// Its own id, in text.
    pub directory_id: Option<String>,
}

/// Whose a directory is; `None` if it is nobody's yet. Changes nothing.
pub fn read_owner(disk: &dyn Disk, dir: &Path) -> Result<Option<FoundOwner>, DataDirError> {
    let found = read_properties(disk, dir)?;
    Ok(found.map(|found| FoundOwner {
        node_id: found.node_id.and_then(|id| id.parse().ok()).map(BrokerId),
        cluster_id: found.cluster_id,
        directory_id: found.directory_id,
    }))
}

/// Whose directory it is.
pub(super) struct Owner {
    pub(super) cluster_id: Option<String>,
    pub(super) directory_id: DirectoryId,
    pub(super) initial_controllers: Option<String>,
}

impl Owner {
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path, node_id: BrokerId) -> Result<(), DataDirError> {
        let cluster = self.cluster_id.as_ref().map(|id| format!("cluster.id={id}\n")).unwrap_or_default();
        let controllers = self.initial_controllers.as_ref();
        let controllers =
            controllers.map(|named| format!("{INITIAL_CONTROLLERS}={named}\n")).unwrap_or_default();
        let text = format!(
            "version=1\n{cluster}node.id={node_id}\ndirectory.id={}\n{controllers}highwater.format={FORMAT_VERSION}\n",
            self.directory_id
        );
        let path = dir.join(PROPERTIES_FILE);
        replace_file(disk, &path, text.as_bytes()).map_err(io_error("write", &path))
    }
}

pub(super) fn read_properties(disk: &dyn Disk, dir: &Path) -> Result<Option<Properties>, DataDirError> {
    let path = dir.join(PROPERTIES_FILE);
    let text = match read_all(disk, &path, PROPERTIES_BYTES_MAX) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(io_error("read", &path)(e)),
    };
    let text = String::from_utf8_lossy(&text);
    let field = |name: &str| {
        let mut pairs = text.lines().filter_map(|line| line.trim().split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim().to_owned())
    };
    Ok(Some(Properties {
        format: field("highwater.format"),
        cluster_id: field("cluster.id"),
        node_id: field("node.id"),
        directory_id: field("directory.id"),
        initial_controllers: field(INITIAL_CONTROLLERS),
    }))
}

impl Properties {
    /// Answers whose it is. A directory of the releases before clusters gets its id now.
    pub(super) fn check(
        self,
        disk: &dyn Disk,
        dir: &Path,
        config: &DataDirConfig,
    ) -> Result<Owner, DataDirError> {
        let foreign = |cause: &str| DataDirError::Foreign { path: dir.to_owned(), cause: cause.to_owned() };
        let format = self.format.ok_or_else(|| foreign("its meta.properties has no highwater.format"))?;
        match format.parse::<u32>() {
            Ok(FORMAT_VERSION) => {}
            Ok(n) if n > FORMAT_VERSION => {
                return Err(DataDirError::FormatTooNew { path: dir.to_owned(), found: format });
            }
            _ => return Err(foreign(&format!("highwater.format={format} is no version"))),
        }
        let node_id = self.node_id.ok_or_else(|| foreign("its meta.properties has no node.id"))?;
        let wrong = |what, found: &str, wanted: String| {
            Err(DataDirError::WrongOwner { path: dir.to_owned(), what, found: found.to_owned(), wanted })
        };
        if node_id != config.node_id.to_string() {
            return wrong("node", &node_id, config.node_id.to_string());
        }
        if let (Some(wanted), Some(found)) = (&config.cluster_id, &self.cluster_id)
            && wanted != found
        {
            return wrong("cluster", found, wanted.clone());
        }
        let directory_id = match &self.directory_id {
            Some(text) => identity::parse_topic_id(text).map(|id| DirectoryId(id.0)),
            None => None,
        };
        if self.directory_id.is_some() && directory_id.is_none() {
            return Err(foreign("the directory.id in its meta.properties is none"));
        }
        let had_cluster = self.cluster_id.is_some();
        let owner = Owner {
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

/// Makes an empty directory ours. `meta.properties` comes last: without it a crash meanwhile is a fresh start.
pub(super) fn format(disk: &Arc<dyn Disk>, config: &DataDirConfig) -> Result<Owner, DataDirError> {
    let dir = &config.path;
    let entries = disk.list(dir).map_err(io_error("read the data directory", dir))?;
    let is_ours = |name: &str| {
        // `lost+found` is what a fresh file system's root has.
        name == LOCK_FILE
            || name == "lost+found"
            || name.starts_with(RECOVERY_POINTS_FILE)
            || name == LOG_ENDS_FILE
            || name == "meta.new"
    };
    if let Some(other) = entries.iter().find(|e| !is_ours(&e.name)) {
        let cause = format!("it has {} but no {PROPERTIES_FILE}", other.name);
        return Err(DataDirError::Foreign { path: dir.clone(), cause });
    }
    RecoveryPoints::create(disk.clone(), dir).map_err(DataDirError::Corrupt)?;
    let owner = Owner {
        cluster_id: config.cluster_id.clone().or_else(|| config.cluster_id_if_new.clone()),
        directory_id: config.directory_id_if_new,
        initial_controllers: config.initial_controllers_if_new.clone(),
    };
    owner.write(&**disk, dir, config.node_id)?;
    Ok(owner)
}

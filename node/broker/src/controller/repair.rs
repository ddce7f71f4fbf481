//! Repairs damaged metadata at startup: the node becomes a new replica of the metadata log and fetches the log
//! again.
//!
//! A voter that has lost records or its vote must not vote under its old identity, because it might elect a
//! leader that lacks records it has acknowledged, or vote twice. It therefore takes a new directory id in the
//! quorum, as a replaced disk would, and regains its vote once it has caught up. Its partitions are intact, so
//! its broker still registers with the original directory id.
//!
//! The damaged log is retained as `metadata.N-damaged`. If no other node has a copy after all,
//! [`super::rescue`] reads it from there.

use super::vote_file::{self, VoteState};
use super::{ControllerSetup, MetadataError};
use crate::storage::disk::Disk;
use crate::storage::log::{DataDir, DataDirError, LogError, dir_name};
use highwater_core::ids::{DirectoryId, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::{planted, random};
use std::io;
use std::path::{Path, PathBuf};

/// The topic id and partition of the metadata log, the same as in Kafka.
pub(super) const METADATA_PARTITION: TopicPartition = TopicPartition {
    topic_id: TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]),
    partition: PartitionIndex(0),
};

impl MetadataError {
    /// Whether the error means that stored bytes are corrupt or missing. A record that passes its checksum but
    /// cannot be decoded is not damage: it comes from a newer release, so another copy would not help.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Log(error) => matches!(error, LogError::Corrupt(_)),
            Self::Batch(_) | Self::Epochs(_) | Self::SnapshotMissing(_) => true,
            Self::Vote(error) => vote_file::is_damage(error),
            Self::Record(..) | Self::Control(_) | Self::DataDir(_) | Self::Snapshot(_) => false,
        }
    }

    /// Adds recovery advice to the error if it is damage that the node could not repair.
    pub(crate) fn with_advice(self, data_dir: &Path) -> Self {
        if !self.is_damage() {
            return self;
        }
        let advice = format!(
            "{self}. If other nodes of the cluster have the metadata, name them with --initial-controllers, and this node \
             fetches them again. If not, `highwater cluster recover-quorum --data-dir {}` shows what can be saved",
            data_dir.display()
        );
        let source = io::Error::new(io::ErrorKind::InvalidData, advice);
        Self::DataDir(DataDirError::Io { what: "start on", path: data_dir.to_owned(), source })
    }
}

/// Returns the path of the metadata log's directory within `data_dir`.
pub(super) fn log_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(dir_name(METADATA_TOPIC, METADATA_PARTITION.partition))
}

/// Lists the damaged metadata logs that were set aside in `data_dir`.
pub(super) fn damaged_logs(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let is_damaged_log = |name: &str| name.starts_with("metadata.") && name.ends_with("-damaged");
    let entries = disk.list(data_dir)?;
    Ok(entries
        .iter()
        .filter(|entry| is_damaged_log(&entry.name))
        .map(|entry| data_dir.join(&entry.name))
        .collect())
}

/// Renames the metadata log's directory, with its snapshots, to `metadata.N-damaged`, and returns the new path.
pub(super) fn set_aside(data_dir: &DataDir) -> Result<PathBuf, MetadataError> {
    let (disk, path) = (&*data_dir.context().disk, data_dir.path());
    let failed = |source| LogError::Io { what: "set aside", path: log_dir(path), source };
    let existing = damaged_logs(disk, path).map_err(failed)?;
    let mut names = (1..=existing.len() + 1).map(|number| path.join(format!("metadata.{number}-damaged")));
    let to =
        names.find(|name| !existing.contains(name)).expect("there are more candidates than existing names");
    match disk.rename(&log_dir(path), &to) {
        // A directory that is part of a container image cannot be renamed.
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            data_dir.copy_to_quarantine(&log_dir(path), &to, METADATA_PARTITION)?;
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error).into()),
        _ => {}
    }
    disk.sync_dir(path).now().map_err(failed)?;
    // Forget the recovery point only after the rename. Without it, the damaged log would look like one with a
    // torn tail, and would be truncated.
    data_dir.recovery_points().remove(METADATA_PARTITION);
    data_dir.recovery_points().write()?;
    Ok(to)
}

/// Handles damaged metadata by giving the node a new directory id in the quorum, which cannot vote until it has
/// caught up. Also renames the metadata log to `metadata.N-damaged` so that it is fetched again, unless only
/// the vote file is damaged.
pub(super) fn become_new_replica(
    setup: &ControllerSetup<'_>,
    damage: &MetadataError,
) -> Result<(), MetadataError> {
    let (disk, path) = (&*setup.data_dir.context().disk, setup.data_dir.path());
    let first = random::mix(setup.seed ^ setup.now.wall.0.cast_unsigned());
    let replica = DirectoryId(crate::runtime::uuid([first, random::mix(first)]));
    let replica = planted!(DamagedVoterReplaced, setup.data_dir.directory_id(), replica);
    // Write the new identity before the log is moved: a crash in between must not leave the old identity with
    // an empty log.
    let renewed = VoteState { replica: Some(replica), ..VoteState::default() };
    vote_file::write(disk, path, renewed).map_err(MetadataError::Vote)?;
    if matches!(damage, MetadataError::Vote(_)) {
        tracing::error!(%damage, "this node has no vote until it has caught up with the controller; check the disk");
        return Ok(());
    }
    // The node now follows any quorum, because it has no history to compare.
    setup.data_dir.mark_history_interrupted()?;
    let damaged_log = set_aside(setup.data_dir)?;
    tracing::error!(
        %damage,
        kept = %damaged_log.display(),
        "the metadata are fetched again from the controller, and this node has no vote until then; check the disk"
    );
    Ok(())
}

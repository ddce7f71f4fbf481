//! Inspects and edits the data directory of a stopped node. Inspection never changes the disk.

use crate::shared::disk::SimDisk;
use crate::whole::cluster::offline_disks::edit;
use crate::whole::machine::DATA_DIR;
use bytes::Bytes;
use highwater_broker::storage::disk::{Disk, EntryKind, SpareBytes};
use highwater_broker::storage::log::{DataDir, DataDirConfig, LogContext, dir_name, read_owner};
use highwater_core::batch;
use highwater_core::ids::{BrokerId, DirectoryId, PartitionIndex, TopicPartition};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::sorted::SortedMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const SEGMENT_SUFFIX: &str = ".log";
pub(super) const SNAPSHOT_SUFFIX: &str = ".checkpoint";

/// A partition's log in a data directory.
#[derive(Clone, Debug)]
pub(super) struct StoredLog {
    pub(super) topic: String,
    /// The leader epoch of the last batch, or 0 if the log is empty.
    pub(super) last_epoch: i32,
}

/// The contents of a data directory, apart from the metadata log.
#[derive(Clone, Debug)]
pub(super) struct DataDirSummary {
    pub(super) cluster_id: Option<String>,
    pub(super) directory_id: DirectoryId,
    pub(super) was_clean: bool,
    /// The ids of the initial controllers with which the directory was formatted.
    pub(super) initial_controllers: Vec<BrokerId>,
    pub(super) logs: SortedMap<TopicPartition, StoredLog>,
}

impl DataDirSummary {
    pub(super) fn read(disk: &SimDisk, node_id: BrokerId) -> Self {
        let disk = &copy(disk, 0);
        let data_dir = open_data_dir(disk, node_id);
        let mut logs = SortedMap::new();
        for entry in data_dir.logs().expect("the directory exists") {
            let Some(topic_id) = entry.topic_id else { continue };
            if entry.topic == METADATA_TOPIC {
                continue;
            }
            let segments = files(disk, &log_dir(&entry.topic, entry.partition), SEGMENT_SUFFIX);
            let last =
                segments.iter().rev().find_map(|path| batch::complete_batches(read(disk, path)).last());
            let last_epoch = last.map_or(0, |(header, _)| header.leader_epoch.0);
            let id = TopicPartition { topic_id, partition: entry.partition };
            logs.insert(id, StoredLog { topic: entry.topic, last_epoch });
        }
        let controllers = data_dir.initial_controllers().unwrap_or_default().split(',');
        let ids = controllers.filter_map(|controller| controller.split_once('@')?.0.parse().ok());
        Self {
            cluster_id: data_dir.cluster_id(),
            directory_id: data_dir.directory_id(),
            was_clean: data_dir.last_run().was_clean,
            initial_controllers: ids.map(BrokerId).collect(),
            logs,
        }
    }
}

fn open_data_dir(disk: &SimDisk, node_id: BrokerId) -> DataDir {
    let config = DataDirConfig {
        path: DATA_DIR.into(),
        node_id,
        cluster_id: None,
        cluster_id_if_new: None,
        directory_id_if_new: DirectoryId::UNKNOWN,
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: SpareBytes::default(),
    };
    DataDir::open(LogContext::new(Arc::new(disk.clone()), 1), &config)
        .expect("the endings damage only the metadata of a data directory")
}

/// Returns a copy of `disk` on which the journal is replayed and removed, or `disk` itself if it has none.
fn without_journal(disk: &SimDisk) -> SimDisk {
    let data_dir = Path::new(DATA_DIR);
    if !read(disk, &data_dir.join("meta.properties")).ends_with(b"highwater.format=2\n") {
        return disk.clone();
    }
    let replayed = copy(disk, 0);
    let node_id = read_owner(&replayed, data_dir).ok().flatten().and_then(|owner| owner.node_id);
    open_data_dir(&replayed, node_id.expect("a directory with a journal has an owner"));
    replayed
}

/// Returns an independent disk with the contents of `disk`. `seed` determines what its power losses discard.
pub(super) fn copy(disk: &SimDisk, seed: u64) -> SimDisk {
    SimDisk::new(seed).roll_back(&disk.snapshot())
}

/// Syncs all files of the data directory, and then cuts the power. Returns the handle for the next boot.
pub(super) fn reboot_without_loss(disk: &SimDisk) -> SimDisk {
    edit::sync_tree(disk, Path::new(DATA_DIR)).expect("the disk has no faults");
    disk.power_cut()
}

pub(super) fn log_dir(topic: &str, partition: PartitionIndex) -> PathBuf {
    Path::new(DATA_DIR).join(dir_name(topic, partition))
}

pub(super) fn metadata_dir() -> PathBuf {
    log_dir(METADATA_TOPIC, PartitionIndex(0))
}

pub(super) fn vote_file() -> PathBuf {
    Path::new(DATA_DIR).join("quorum-state")
}

/// Returns the contents of a file, which are empty if the file is missing.
pub(super) fn read(disk: &SimDisk, path: &Path) -> Bytes {
    edit::read(disk, path).into()
}

/// Lists the entries of `dir` whose names end with `suffix`, sorted by name.
pub(super) fn files(disk: &SimDisk, dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let entries = disk.list(dir).unwrap_or_default();
    entries.iter().filter(|entry| entry.name.ends_with(suffix)).map(|entry| dir.join(&entry.name)).collect()
}

/// Lists the directories of the logs that the node has set aside for the operator.
pub(super) fn retained_logs(disk: &SimDisk) -> Vec<PathBuf> {
    ["-damaged", "-stray"].map(|suffix| files(disk, Path::new(DATA_DIR), suffix)).concat()
}

/// Returns the contents of the files that the node cannot rebuild: its identity, vote, segments and snapshots.
/// Omits the zeros that a segment reserves after its end, and empty files. The segments include the records in
/// the journal, because every opening of the directory moves those records there.
pub(super) fn essential_files(disk: &SimDisk) -> SortedMap<PathBuf, Bytes> {
    let disk = &without_journal(disk);
    let mut paths = vec![Path::new(DATA_DIR).join("meta.properties"), vote_file()];
    let entries = disk.list(Path::new(DATA_DIR)).unwrap_or_default();
    for dir in entries.iter().filter(|entry| entry.kind == EntryKind::Dir) {
        for suffix in [SEGMENT_SUFFIX, SNAPSHOT_SUFFIX] {
            paths.extend(files(disk, &Path::new(DATA_DIR).join(&dir.name), suffix));
        }
    }
    let with_contents = |path: PathBuf| {
        let contents = read(disk, &path);
        let last = contents.iter().rposition(|byte| *byte != 0)?;
        Some((path, contents.slice(..=last)))
    };
    paths.into_iter().filter_map(with_contents).collect()
}

/// Removes the directory of the metadata log, durably.
pub(super) fn remove_metadata(disk: &SimDisk) {
    edit::remove_dir(disk, &metadata_dir()).expect("the disk has a metadata log and no faults");
}

pub(super) fn start_refusal_file() -> PathBuf {
    Path::new(DATA_DIR).join("start-refused")
}

/// Removes a file durably, if it exists.
pub(super) fn remove_file(disk: &SimDisk, path: &Path) {
    edit::remove_if_present(disk, path).expect("the disk has no faults");
}

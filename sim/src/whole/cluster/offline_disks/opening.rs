//! Opens copies of a node's data directory without starting a node, as commands do (O92). Formatting and another
//! cluster's id must be rejected without a change. A full disk must not prevent the opening.

use super::data_dir::{DataDirFiles, OWNER_FILE, RECOVERY_POINTS_FILE, path_of};
use super::edit;
use super::files::LogFiles;
use crate::shared::disk::{DiskFaults, SimDisk};
use crate::shared::rng::Rng;
use crate::whole::cluster::SimCluster;
use crate::whole::machine::DATA_DIR;
use highwater_broker::storage::disk::{Disk, OpenMode, SPARE_SPACE_FILE, SpareBytes};
use highwater_broker::storage::log::{DataDir, DataDirConfig, DataDirError, LogContext};
use highwater_core::ids::{BrokerId, DirectoryId};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The space that a deleted log or a leftover preallocation occupies. It exceeds a file system's overhead.
const LEFTOVER_BYTES: u64 = 128 << 10;

/// `DataDir::open` or `DataDir::format`.
type OpenDataDir = fn(LogContext, &DataDirConfig) -> Result<DataDir, DataDirError>;

impl SimCluster {
    /// Runs the checks on copies of the disk of the stopped node at `index`. Fails with `NotFound` if that node
    /// has no log with records, or no copy of its `meta.properties`.
    pub(super) fn check_opening_of_copies(&self, index: usize, rng: &mut Rng) -> io::Result<()> {
        let logs: Vec<_> = self.machines[index].logs_with_records().collect();
        let log = edit::pick(rng, &logs)?;
        if !DataDirFiles(self.machines[index].disk()).has_current_owner_copy() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let config = DataDirConfig {
            path: PathBuf::from(DATA_DIR),
            node_id: BrokerId(self.machines[index].id()),
            cluster_id: None,
            cluster_id_if_new: None,
            directory_id_if_new: DirectoryId([1; 16]),
            initial_controllers_if_new: None,
            available_bytes_min: 0,
            spare_bytes: SpareBytes::default(),
        };
        let disk = self.copy_disk(index, rng);
        let other_cluster =
            DataDirConfig { cluster_id: Some("another-cluster".to_owned()), ..config.clone() };
        self.expect_rejection(&disk, DataDir::open, &other_cluster, "belongs to cluster");
        self.expect_rejection(&disk, DataDir::format, &config, "is formatted already");
        edit::remove(&disk, &path_of(OWNER_FILE))?;
        self.expect_rejection(&disk, DataDir::format, &config, "is formatted already");

        let deleted_log = path_of("0.leftover-delete");
        let disk = self.copy_disk(index, rng);
        disk.create_dir(&deleted_log)?;
        edit::write(&disk, &deleted_log.join("segment"), &vec![0; LEFTOVER_BYTES as usize])?;
        self.expect_opening_when_full(&disk, &config)?;

        let disk = self.copy_disk(index, rng);
        let batch = LogFiles::of_partition(&disk, &log.topic, log.key.1).batches()?.pop();
        let segment = disk.open(&batch.ok_or(io::ErrorKind::NotFound)?.path, OpenMode::Write)?;
        segment.preallocate(segment.len()?, LEFTOVER_BYTES)?;
        self.expect_opening_when_full(&disk, &config)
    }

    fn expect_rejection(&self, disk: &SimDisk, open: OpenDataDir, config: &DataDirConfig, reason: &str) {
        let files = edit::read_tree(disk, Path::new(DATA_DIR));
        let error = open(LogContext::new(Arc::new(disk.clone()), 4), config).err().map(|it| it.to_string());
        let is_rejected = error.as_ref().is_some_and(|error| error.contains(reason));
        if !is_rejected || edit::read_tree(disk, Path::new(DATA_DIR)) != files {
            let description = format_args!("a data directory must stay unchanged (\"{reason}\"): {error:?}");
            self.world.history().report_violation("O92", description);
        }
    }

    /// Fills `disk` and removes all reserves, so that only its leftovers can make room for `recovery-points`.
    fn expect_opening_when_full(&self, disk: &SimDisk, config: &DataDirConfig) -> io::Result<()> {
        edit::remove_if_present(disk, &path_of(SPARE_SPACE_FILE))?;
        edit::remove_if_present(disk, &path_of(RECOVERY_POINTS_FILE).with_extension("new"))?;
        disk.inject(DiskFaults { capacity_bytes: Some(disk.used_bytes()), ..DiskFaults::default() });
        if let Err(error) = DataDir::open(LogContext::new(Arc::new(disk.clone()), 4), config) {
            let description = format_args!("a full data directory with leftovers does not open: {error}");
            self.world.history().report_violation("O92", description);
        }
        Ok(())
    }
}

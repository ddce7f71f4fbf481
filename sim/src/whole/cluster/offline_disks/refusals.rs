//! Starts a node on data directories that it must not use. The start must fail for the right reason, and change
//! no file (O92).

use super::data_dir::{DataDirFiles, OWNER_COPY_FILE, OWNER_FILE, RECOVERY_POINTS_FILE, path_of};
use super::edit;
use super::files::LogFiles;
use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use crate::whole::cluster::SimCluster;
use crate::whole::machine::DATA_DIR;
use highwater_broker::storage::disk::Disk;
use std::io;
use std::path::Path;

/// Edits of `meta.properties`: a key, the line that replaces the key's line, and a part of the expected error.
/// None looks like damage, which the node would repair from its copy.
const OWNER_EDITS: [(&str, &str, &str); 5] = [
    ("highwater.format=", "highwater.format=99\n", "use a newer highwater"),
    ("highwater.format=", "highwater.format=0.1\n", "is no version"),
    ("highwater.format=", "", "has no highwater.format"),
    ("node.id=", "", "has no node.id"),
    ("directory.id=", "directory.id=unknown\n", "the directory.id"),
];

impl SimCluster {
    /// Tries to start the stopped node at `index` on a copy of another node's disk.
    pub(super) async fn start_on_copied_disk(&mut self, index: usize, rng: &mut Rng) -> io::Result<()> {
        let is_formatted =
            |other: &usize| DataDirFiles(self.machines[*other].disk()).has_current_owner_copy();
        let others: Vec<_> = (0..self.len()).filter(|other| *other != index).filter(is_formatted).collect();
        let other = *edit::pick(rng, &others)?;
        let reason = format!("belongs to node {}", self.machines[other].id());
        self.expect_refusal(index, self.copy_disk(other, rng), &reason).await;
        Ok(())
    }

    /// Tries to start the stopped node at `index` on copies of its own disk, each with one reason for a
    /// refusal.
    pub(super) async fn start_on_foreign_directories(
        &mut self,
        index: usize,
        rng: &mut Rng,
    ) -> io::Result<()> {
        for (key, replacement, reason) in OWNER_EDITS {
            let disk = self.copy_disk(index, rng);
            let text = String::from_utf8_lossy(&edit::read(&disk, &path_of(OWNER_FILE))).into_owned();
            let lines = text.split_inclusive('\n');
            let edited: String =
                lines.map(|line| if line.starts_with(key) { replacement } else { line }).collect();
            edit::write(&disk, &path_of(OWNER_FILE), edited.as_bytes())?;
            self.expect_refusal(index, disk, reason).await;
        }

        self.check_opening_of_copies(index, rng)?;

        let disk = self.copy_disk(index, rng);
        edit::remove(&disk, &path_of(OWNER_FILE))?;
        edit::remove_if_present(&disk, &path_of(OWNER_COPY_FILE))?;
        self.expect_refusal(index, disk, "but no meta.properties").await;

        let disk = self.copy_disk(index, rng);
        let _other_process = disk.lock(&path_of(".lock"))?;
        self.expect_refusal(index, disk, "in use by another process").await;

        // Without a recovery point, the node would delete this log's records as the leftovers of another topic.
        let disk = self.copy_disk(index, rng);
        let logs: Vec<_> = self.machines[index].logs_with_records().collect();
        let log = edit::pick(rng, &logs)?;
        edit::remove(&disk, &LogFiles::of_partition(&disk, &log.topic, log.key.1).topic_id_file())?;
        edit::remove(&disk, &path_of(RECOVERY_POINTS_FILE))?;
        self.expect_refusal(index, disk, "has records but no topic id").await;
        Ok(())
    }

    /// Returns a copy of the disk of the node at `index`.
    pub(super) fn copy_disk(&self, index: usize, rng: &mut Rng) -> SimDisk {
        SimDisk::from_snapshot(&self.machines[index].disk().snapshot(), rng.next_u64())
    }

    /// Checks that the node at `index` does not start on `disk`, fails with an error that contains `reason`,
    /// and changes no file.
    async fn expect_refusal(&mut self, index: usize, disk: SimDisk, reason: &str) {
        let files = edit::read_tree(&disk, Path::new(DATA_DIR));
        let machine = &mut self.machines[index];
        let own_storage = machine.attach_disk(disk.clone());
        machine.start().await;
        let error = machine.start_error();
        machine.reattach(own_storage);
        let id = machine.id();
        if !error.as_ref().is_some_and(|error| error.contains(reason)) {
            let description =
                format_args!("node {id} must not start (\"{reason}\"), but its error is {error:?}");
            self.world.history().report_violation("O92", description);
        } else if edit::read_tree(&disk, Path::new(DATA_DIR)) != files {
            let description =
                format_args!("node {id} changes a data directory that it rejects (\"{reason}\")");
            self.world.history().report_violation("O92", description);
        }
    }
}

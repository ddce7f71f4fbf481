//! The file `offset-rewinds`, with which the unfinished reports of lost records survive a restart.
//!
//! The file has a CRC-32C, followed by an encoded [`UnreportedLogs`]. It exists only while a report is unfinished.

use crate::storage::disk::{Disk, read_all, replace_file};
use highwater_core::batch::crc32c;
use highwater_core::coordinator::group::ResumedLog;
use highwater_core::ids::TopicPartition;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE_NAME: &str = "offset-rewinds";
/// Enough for several million partitions.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The logs about which some coordinator may still have to be notified.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnreportedLogs {
    pub(super) unresumed: Vec<TopicPartition>,
    pub(super) resumed: Vec<ResumedLog>,
}

#[derive(Debug)]
pub(super) struct RewindFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl RewindFile {
    pub(super) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self { disk, path: data_dir.join(FILE_NAME) }
    }

    pub(super) fn read(&self) -> io::Result<UnreportedLogs> {
        let bytes = match read_all(&*self.disk, &self.path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(UnreportedLogs::default()),
            read => read?,
        };
        match bytes.split_first_chunk() {
            Some((checksum, body)) if *checksum == crc32c(body).to_be_bytes() => {
                postcard::from_bytes(body).map_err(io::Error::other)
            }
            _ => Err(io::Error::other("the checksum does not match")),
        }
    }

    /// Replaces the file, or removes it if `logs` is empty. The removal needs no sync, because a repeated report
    /// changes nothing.
    pub(super) fn write(&self, logs: &UnreportedLogs) -> io::Result<()> {
        if *logs != UnreportedLogs::default() {
            let body = postcard::to_vec(logs).expect("numbers and ids always encode");
            return replace_file(
                &*self.disk,
                &self.path,
                &[&crc32c(&body).to_be_bytes(), &body[..]].concat(),
            );
        }
        for path in [&self.path, &self.path.with_extension("new")] {
            match self.disk.remove(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;

    #[test]
    fn damage_is_an_error_and_finished_reports_leave_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = RewindFile::new(Arc::new(RealDisk), dir.path());
        let logs = UnreportedLogs { unresumed: vec![TopicPartition::default()], resumed: Vec::new() };
        file.write(&logs).unwrap();
        file.write(&logs).unwrap();
        assert_eq!(file.read().unwrap(), logs);

        let mut bytes = std::fs::read(&file.path).unwrap();
        bytes[8] ^= 1;
        std::fs::write(&file.path, bytes).unwrap();
        assert!(file.read().is_err());

        file.write(&UnreportedLogs::default()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

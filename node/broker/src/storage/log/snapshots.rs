//! The two files in a log's directory that store snapshots of the producer state.
//!
//! The snapshots only spare a truncation the cost of reading the entire log, so they are never synced: a lost
//! or damaged file counts as missing. The partition defines their content, and decides whether a snapshot
//! matches the log.

use super::{Log, LogError};
use crate::storage::disk::{OpenMode, read_all};
use highwater_core::batch::crc32c;

const FILE_NAMES: [&str; 2] = ["producers-a.snapshot", "producers-b.snapshot"];
/// The size limit for reading a producer snapshot file, enough for millions of producers.
const FILE_BYTES_MAX: u64 = 1 << 30;

impl Log {
    /// Overwrites one of the log's two producer snapshot files, selected by `slot` (0 or 1), with `content` and
    /// its checksum. Does not sync the file.
    pub(crate) fn write_snapshot(&self, slot: usize, content: &[u8]) -> Result<(), LogError> {
        self.check_writable()?;
        let path = self.dir.join(FILE_NAMES[slot]);
        let bytes = [&crc32c(content).to_be_bytes(), content].concat();
        let disk = self.context.disk.without_spare_room().unwrap_or_else(|| self.context.disk.clone());
        let written = disk.open(&path, OpenMode::CreateEmpty).and_then(|file| file.write_now(0, &bytes));
        written.map_err(LogError::io("write", &path))
    }

    /// Returns the producer snapshot that [`Log::write_snapshot`] wrote to the file `slot` (0 or 1), or `None`
    /// if the file is missing or damaged.
    pub(crate) fn read_snapshot(&self, slot: usize) -> Option<Vec<u8>> {
        let bytes = read_all(&*self.context.disk, &self.dir.join(FILE_NAMES[slot]), FILE_BYTES_MAX).ok()?;
        let (crc, content) = bytes.split_first_chunk()?;
        (u32::from_be_bytes(*crc) == crc32c(content)).then(|| content.to_vec())
    }
}

//! The index of aborted transactions: a `.txnindex` file next to each segment that contains abort markers.
//!
//! Fetches use the index in memory. The files only save the next start from scanning the entire log, so they
//! are never synced. The partition's checkpoint stores their checksums, and the log is scanned if one does not
//! match.

use super::segment::{ABORTED_EXTENSION, file_name};
use super::{Log, LogError};
use crate::storage::disk::{OpenMode, read_exact_at};
use highwater_core::batch::crc32c;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::{AbortedIndex, AbortedTxn};
use serde::{Deserialize, Serialize};

/// The size of one `.txnindex` entry. The layout is Kafka's: a two-byte version (0), then the producer id,
/// first offset, marker offset and last stable offset, all big-endian.
const ENTRY_BYTES: usize = 34;

/// The entry count and checksum of the valid prefix of one segment's `.txnindex` file. The partition's
/// checkpoint stores them to verify the file at the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnIndexChecksum {
    segment: Offset,
    entries: usize,
    marker_last: Offset,
    crc: u32,
}

impl Log {
    /// Writes the `.txnindex` files whose entries have changed. Returns the checksums of all files, for the
    /// partition's checkpoint.
    pub(crate) fn save_aborted(&mut self, index: &AbortedIndex) -> Result<Vec<TxnIndexChecksum>, LogError> {
        let mut files = Vec::new();
        for segment_index in 0..self.segments.len() {
            let segment = &self.segments[segment_index];
            let entries = index.with_marker_in(segment.base, segment.end);
            let Some(marker_last) = entries.last().map(|entry| entry.last_offset) else { continue };
            let file = match segment
                .aborted
                .filter(|file| (file.entries, file.marker_last) == (entries.len(), marker_last))
            {
                Some(file) => file,
                None => TxnIndexChecksum {
                    segment: segment.base,
                    entries: entries.len(),
                    marker_last,
                    crc: self.write_aborted(segment.base, entries)?,
                },
            };
            self.segments[segment_index].aborted = Some(file);
            files.push(file);
        }
        Ok(files)
    }

    fn write_aborted(&self, segment: Offset, entries: &[AbortedTxn]) -> Result<u32, LogError> {
        self.check_writable()?;
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for entry in entries {
            bytes.extend([0, 0]);
            let fields =
                [entry.producer_id.0, entry.first_offset.0, entry.last_offset.0, entry.stable_offset.0];
            bytes.extend(fields.map(i64::to_be_bytes).as_flattened());
        }
        let path = self.dir.join(file_name(segment, ABORTED_EXTENSION));
        let disk = self.context.disk.without_spare_room().unwrap_or_else(|| self.context.disk.clone());
        let written = disk.open(&path, OpenMode::CreateEmpty).and_then(|file| file.write_now(0, &bytes));
        written.map(|()| crc32c(&bytes)).map_err(LogError::io("write", &path))
    }

    /// Loads the `.txnindex` files that [`Log::save_aborted`] wrote, except those whose abort markers are all
    /// below the log start offset. Returns `None` if a needed file is missing, is unreadable or does not match
    /// its checksum.
    pub(crate) fn load_aborted(&mut self, files: &[TxnIndexChecksum]) -> Option<AbortedIndex> {
        let mut entries = Vec::new();
        for expected in files.iter().filter(|file| file.marker_last >= self.log_start) {
            let path = self.dir.join(file_name(expected.segment, ABORTED_EXTENSION));
            let file = self.context.disk.open(&path, OpenMode::Read).ok()?;
            let file_len = file.len().ok()?;
            let mut bytes =
                vec![0; expected.entries.checked_mul(ENTRY_BYTES).filter(|len| *len as u64 <= file_len)?];
            read_exact_at(&*file, &mut bytes, 0).ok()?;
            if crc32c(&bytes) != expected.crc {
                return None;
            }
            // If the segment's file is lost, its entries still keep aborted records from consumers.
            if let Ok(index) = self.segments.binary_search_by_key(&expected.segment, |segment| segment.base) {
                self.segments[index].aborted = Some(*expected);
            }
            entries.extend(bytes.as_chunks().0.iter().map(decode));
        }
        Some(entries.into())
    }
}

fn decode(entry: &[u8; ENTRY_BYTES]) -> AbortedTxn {
    let field = |field_index: usize| i64::from_be_bytes(entry[2..].as_chunks().0[field_index]);
    AbortedTxn {
        producer_id: ProducerId(field(0)),
        first_offset: Offset(field(1)),
        last_offset: Offset(field(2)),
        stable_offset: Offset(field(3)),
    }
}

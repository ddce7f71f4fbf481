//! A checksummed backup copy of `meta.properties`. The original has no checksum, because it uses Kafka's
//! format, so a flipped bit could make it name another directory or cluster.
//!
//! The copy is used only to repair differences that look like damage. Any other difference is assumed to come
//! from an operator or another release, and the original wins.

use super::data_dir::{DataDirError, io_error};
use super::error::is_data_loss;
use crate::storage::disk::{Disk, OpenMode, read_all, replace_file};
use highwater_core::batch::crc32c;
use std::path::Path;

const PROPERTIES_FILE: &str = "meta.properties";
const COPY_FILE: &str = "meta.properties.copy";
const BYTES_MAX: u64 = 128 * 1024;

/// Returns the text stored in the backup copy of `meta.properties`, or `None` if the copy is missing or
/// damaged.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Option<Vec<u8>> {
    let bytes = read_all(disk, &dir.join(COPY_FILE), BYTES_MAX).ok()?;
    let (checksum, text) = bytes.split_first_chunk()?;
    (!text.is_empty() && crc32c(text) == u32::from_be_bytes(*checksum)).then(|| text.to_vec())
}

/// Writes `meta.properties.copy`, the checksummed backup of the data directory's `meta.properties`, unless it
/// is up to date. A failure is not fatal. The copy is not synced, because the next start rewrites a torn copy.
pub(super) fn update(disk: &dyn Disk, dir: &Path) {
    let Ok(text) = read_all(disk, &dir.join(PROPERTIES_FILE), BYTES_MAX) else { return };
    if read(disk, dir).as_ref() == Some(&text) {
        return;
    }
    let bytes = [&crc32c(&text).to_be_bytes()[..], &text].concat();
    let path = dir.join(COPY_FILE);
    if let Err(error) = disk.open(&path, OpenMode::CreateEmpty).and_then(|file| file.write_now(0, &bytes)) {
        tracing::warn!(file = %path.display(), %error, "failed to write the copy of {PROPERTIES_FILE}; the next start will retry");
    }
}

/// Restores `meta.properties` from the backup copy if it is missing or lost to a device error, is truncated in
/// the middle of a line, or has one flipped bit. Does nothing without a valid copy.
pub(super) fn restore(disk: &dyn Disk, dir: &Path) -> Result<(), DataDirError> {
    let Some(copy) = read(disk, dir) else { return Ok(()) };
    let path = dir.join(PROPERTIES_FILE);
    let current = match read_all(disk, &path, BYTES_MAX) {
        Ok(current) => current,
        Err(error) if is_data_loss(&error) => Vec::new(),
        Err(error) => return Err(io_error("read", &path)(error)),
    };
    // Complete lines that are missing at the end may be a deliberate edit.
    let is_truncated = current.len() < copy.len() && copy.starts_with(&current) && !current.ends_with(b"\n");
    let flipped_bits: u32 =
        current.iter().zip(&copy).map(|(current, copy)| (current ^ copy).count_ones()).sum();
    let is_flipped = current.len() == copy.len() && flipped_bits == 1;
    if is_truncated || is_flipped {
        replace_file(disk, &path, &copy).map_err(io_error("write", &path))?;
        tracing::warn!(file = %path.display(), "the file is damaged or gone, and is restored from {COPY_FILE}. Check the disk");
    }
    Ok(())
}

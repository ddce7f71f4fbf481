//! Durable edits of single files on the disk of a stopped node.

use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use highwater_broker::storage::disk::{Disk, EntryKind, OpenMode};
use highwater_core::sorted::SortedMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Picks a random candidate, or fails with `NotFound` if there is none.
pub(super) fn pick<'a, T>(rng: &mut Rng, candidates: &'a [T]) -> io::Result<&'a T> {
    if candidates.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(rng.pick(candidates)) }
}

/// Returns the contents of a file. A missing file reads as empty.
pub(in crate::whole::cluster) fn read(disk: &SimDisk, path: &Path) -> Vec<u8> {
    let mut contents = Vec::new();
    disk.peek(path, &mut contents);
    contents
}

/// Returns the contents of all files in `dir` and its subdirectories.
pub(super) fn read_tree(disk: &SimDisk, dir: &Path) -> SortedMap<PathBuf, Vec<u8>> {
    let mut files = SortedMap::new();
    for entry in disk.list(dir).unwrap_or_default() {
        let path = dir.join(entry.name);
        if entry.kind == EntryKind::Dir {
            files.extend(read_tree(disk, &path));
        } else {
            let contents = read(disk, &path);
            files.insert(path, contents);
        }
    }
    files
}

/// Makes all files and directories below `dir` durable.
pub(in crate::whole::cluster) fn sync_tree(disk: &SimDisk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)? {
        let path = dir.join(entry.name);
        match entry.kind {
            EntryKind::Dir => sync_tree(disk, &path)?,
            _ => disk.open(&path, OpenMode::Write)?.sync_now()?,
        }
    }
    disk.sync_dir(dir).now()
}

pub(in crate::whole::cluster) fn write(disk: &SimDisk, path: &Path, contents: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::CreateEmpty)?;
    file.write_now(0, contents)?;
    file.sync_now()?;
    sync_parent(disk, path)
}

pub(in crate::whole::cluster) fn truncate(disk: &SimDisk, path: &Path, len: u64) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Write)?;
    file.truncate(len)?;
    file.sync_now()
}

pub(in crate::whole::cluster) fn remove(disk: &SimDisk, path: &Path) -> io::Result<()> {
    disk.remove(path)?;
    sync_parent(disk, path)
}

/// Removes a directory and the files in it.
pub(in crate::whole::cluster) fn remove_dir(disk: &SimDisk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)? {
        disk.remove(&dir.join(entry.name))?;
    }
    disk.remove_dir(dir)?;
    sync_parent(disk, dir)
}

pub(in crate::whole::cluster) fn remove_if_present(disk: &SimDisk, path: &Path) -> io::Result<()> {
    match remove(disk, path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Flips a random bit in the range `bytes` of a file. Fails with `NotFound` if the range is empty.
pub(in crate::whole::cluster) fn flip_bit(
    disk: &SimDisk,
    path: &Path,
    bytes: Range<u64>,
    rng: &mut Rng,
) -> io::Result<()> {
    if bytes.is_empty() {
        return Err(io::ErrorKind::NotFound.into());
    }
    // The sync keeps a later writeback of the original bytes from repairing the device.
    disk.open(path, OpenMode::Write)?.sync_now()?;
    disk.flip_bit(path, rng.within(bytes.start, bytes.end - 1), rng.below(8) as u32)
}

/// Removes a file, flips one of its bits, or truncates it. A truncated text file does not end with a complete
/// line, because a node takes that for an operator's edit.
pub(super) fn damage(disk: &SimDisk, path: &Path, rng: &mut Rng) -> io::Result<()> {
    let contents = read(disk, path);
    let len = contents.len() as u64;
    match rng.below(3) {
        0 if len > 0 => flip_bit(disk, path, 0..len, rng),
        1 if len > 0 => {
            let retained = &contents[..rng.below(len) as usize];
            truncate(disk, path, retained.trim_ascii_end().len() as u64)
        }
        _ => remove(disk, path),
    }
}

fn sync_parent(disk: &SimDisk, path: &Path) -> io::Result<()> {
    disk.sync_dir(path.parent().ok_or(io::ErrorKind::InvalidInput)?).now()
}

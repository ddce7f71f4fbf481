//! A simulated file: its page cache, its contents on the device, and the unsynced changes between the two.

use super::state::DiskRng;

/// A write or truncation of a file that has not been synced.
#[derive(Clone, Debug)]
enum FileChange {
    Write { position: usize, bytes: Vec<u8> },
    Truncate { len: usize },
}

/// The contents of a simulated file, in the page cache and on the device.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    cache: Vec<u8>,
    device: Vec<u8>,
    unsynced: Vec<FileChange>,
    /// The file length up to which space is preallocated.
    reserved: usize,
    /// The byte positions that are corrupted on the device but still intact in the page cache.
    corrupted_positions: Vec<usize>,
}

/// The possible sizes, in bytes, of the device's atomic write unit. Each power loss picks one of them for
/// tearing a file's writes.
const SECTOR_SIZES: [usize; 2] = [512, 4096];

impl Inode {
    pub(super) fn len(&self) -> usize {
        self.cache.len()
    }

    /// Returns the file's contents in the page cache, which is what reads see.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.cache
    }

    /// Returns the disk space that the file occupies in bytes, including preallocated space.
    pub(super) fn allocated(&self) -> usize {
        self.cache.len().max(self.reserved)
    }

    pub(super) fn reserve(&mut self, end: usize) {
        self.reserved = self.reserved.max(end);
    }

    pub(super) fn read(&self, buf: &mut [u8], position: usize) -> usize {
        let Some(bytes) = self.cache.get(position..) else { return 0 };
        let n = bytes.len().min(buf.len());
        buf[..n].copy_from_slice(&bytes[..n]);
        n
    }

    pub(super) fn write(&mut self, position: usize, bytes: &[u8]) {
        write_at(&mut self.cache, position, bytes);
        self.unsynced.push(FileChange::Write { position, bytes: bytes.to_vec() });
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.reserved = 0;
        if self.cache.len() != len {
            self.cache.resize(len, 0);
            self.unsynced.push(FileChange::Truncate { len });
        }
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                FileChange::Write { position, bytes } => write_at(&mut self.device, position, &bytes),
                FileChange::Truncate { len } => self.device.resize(len, 0),
            }
        }
    }

    /// Simulates a failed sync, after which the kernel marks the dirty pages clean without having written them.
    /// Unsynced writes are dropped; truncations change only metadata and stay pending.
    pub(super) fn fail_sync(&mut self) {
        self.unsynced.retain(|change| matches!(change, FileChange::Truncate { .. }));
    }

    /// Simulates a power loss. Each unsynced change independently survives, is lost, or survives in only some
    /// sectors.
    pub(super) fn lose_power(&mut self, rng: &mut DiskRng) {
        let sector = SECTOR_SIZES[rng.below(2) as usize];
        for change in std::mem::take(&mut self.unsynced) {
            match (change, rng.below(4)) {
                (_, 0) => {}
                (FileChange::Truncate { len }, _) => self.device.resize(len, 0),
                (FileChange::Write { position, bytes }, 1 | 2) => {
                    write_at(&mut self.device, position, &bytes);
                }
                (FileChange::Write { position, bytes }, _) => {
                    write_torn(&mut self.device, position, &bytes, sector, rng);
                }
            }
        }
        self.cache = self.device.clone();
    }

    /// Flips one bit on the device but not in the page cache. Returns the corrupted byte, or `None` if
    /// `position` is beyond the end of the file on the device.
    pub(super) fn corrupt_on_device(&mut self, position: usize, bit: u32) -> Option<u8> {
        let byte = self.device.get_mut(position)?;
        *byte ^= 1 << bit;
        self.corrupted_positions.push(position);
        Some(*byte)
    }

    /// Returns the byte at `position` on the device, or `None` beyond the end of the file.
    pub(super) fn device_byte(&self, position: usize) -> Option<u8> {
        self.device.get(position).copied()
    }

    /// Reloads the corrupted bytes from the device into the page cache, so that reads see the corruption.
    pub(super) fn evict_corrupted(&mut self) {
        for position in std::mem::take(&mut self.corrupted_positions) {
            if let (Some(cached), Some(byte)) = (self.cache.get_mut(position), self.device.get(position)) {
                *cached = *byte;
            }
        }
    }

    /// Flips one bit both on the device and in the page cache.
    pub(super) fn flip_bit(&mut self, position: usize, bit: u32) {
        for bytes in [&mut self.cache, &mut self.device] {
            if let Some(byte) = bytes.get_mut(position) {
                *byte ^= 1 << bit;
            }
        }
    }
}

fn write_at(target: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    if target.len() < position + bytes.len() {
        target.resize(position + bytes.len(), 0);
    }
    target[position..position + bytes.len()].copy_from_slice(bytes);
}

/// Applies a torn write: each sector of `bytes` reaches `target` with a probability of one half.
fn write_torn(target: &mut Vec<u8>, position: usize, bytes: &[u8], sector: usize, rng: &mut DiskRng) {
    let mut from = 0;
    while from < bytes.len() {
        let end = ((position + from) / sector * sector + sector - position).min(bytes.len());
        if rng.below(2) == 0 {
            write_at(target, position + from, &bytes[from..end]);
        }
        from = end;
    }
}

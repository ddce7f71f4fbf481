//! A simulated file: its page cache, its contents on the device, and the unsynced changes between the two.

use super::state::Rng;

/// A write or truncation of a file that has not been synced.
#[derive(Clone, Debug)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    Cut { len: usize },
}

/// The contents of a simulated file, in the page cache and on the device.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    cache: Vec<u8>,
    device: Vec<u8>,
    unsynced: Vec<Change>,
    /// The file length up to which space is preallocated.
    reserved: usize,
    /// The byte positions that are corrupted on the device but still intact in the page cache.
    rotten: Vec<usize>,
}

/// The possible sizes, in bytes, of the device's atomic write unit. Each power loss picks one of them for
/// tearing a file's writes.
const SECTORS: [usize; 2] = [512, 4096];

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

    pub(super) fn reserve(&mut self, until: usize) {
        self.reserved = self.reserved.max(until);
    }

    pub(super) fn read(&self, buf: &mut [u8], at: usize) -> usize {
        let Some(bytes) = self.cache.get(at..) else { return 0 };
        let n = bytes.len().min(buf.len());
        buf[..n].copy_from_slice(&bytes[..n]);
        n
    }

    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        put(&mut self.cache, at, bytes);
        self.unsynced.push(Change::Write { at, bytes: bytes.to_vec() });
    }

    pub(super) fn cut(&mut self, len: usize) {
        self.reserved = 0;
        if self.cache.len() != len {
            self.cache.resize(len, 0);
            self.unsynced.push(Change::Cut { len });
        }
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                Change::Write { at, bytes } => put(&mut self.device, at, &bytes),
                Change::Cut { len } => self.device.resize(len, 0),
            }
        }
    }

    /// Simulates a failed sync, after which the kernel marks the dirty pages clean without having written them.
    /// Unsynced writes are dropped; truncations change only metadata and stay pending.
    pub(super) fn fail_sync(&mut self) {
        self.unsynced.retain(|change| matches!(change, Change::Cut { .. }));
    }

    /// Simulates a power loss. Each unsynced change independently survives, is lost, or survives in only some
    /// sectors.
    pub(super) fn lose_power(&mut self, rng: &mut Rng) {
        let sector = SECTORS[rng.below(2) as usize];
        for change in std::mem::take(&mut self.unsynced) {
            match (change, rng.below(4)) {
                (_, 0) => {}
                (Change::Cut { len }, _) => self.device.resize(len, 0),
                (Change::Write { at, bytes }, 1 | 2) => put(&mut self.device, at, &bytes),
                (Change::Write { at, bytes }, _) => tear(&mut self.device, at, &bytes, sector, rng),
            }
        }
        self.cache = self.device.clone();
    }

    /// Flips one bit on the device but not in the page cache. Returns the corrupted byte, or `None` if
    /// `position` is beyond the end of the file on the device.
    pub(super) fn rot(&mut self, at: usize, bit: u32) -> Option<u8> {
        let byte = self.device.get_mut(at)?;
        *byte ^= 1 << bit;
        self.rotten.push(at);
        Some(*byte)
    }

    /// Returns the byte at `position` on the device, or `None` beyond the end of the file.
    pub(super) fn on_device(&self, at: usize) -> Option<u8> {
        self.device.get(at).copied()
    }

    /// Reloads the corrupted bytes from the device into the page cache, so that reads see the corruption.
    pub(super) fn evict(&mut self) {
        for at in std::mem::take(&mut self.rotten) {
            if let (Some(seen), Some(byte)) = (self.cache.get_mut(at), self.device.get(at)) {
                *seen = *byte;
            }
        }
    }

    /// Flips one bit both on the device and in the page cache.
    pub(super) fn flip(&mut self, at: usize, bit: u32) {
        for bytes in [&mut self.cache, &mut self.device] {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << bit;
            }
        }
    }
}

fn put(to: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    if to.len() < at + bytes.len() {
        to.resize(at + bytes.len(), 0);
    }
    to[at..at + bytes.len()].copy_from_slice(bytes);
}

/// Applies a torn write: each sector of `bytes` reaches `target` with a probability of one half.
fn tear(to: &mut Vec<u8>, at: usize, bytes: &[u8], sector: usize, rng: &mut Rng) {
    let mut from = 0;
    while from < bytes.len() {
        let until = ((at + from) / sector * sector + sector - at).min(bytes.len());
        if rng.below(2) == 0 {
            put(to, at + from, &bytes[from..until]);
        }
        from = until;
    }
}

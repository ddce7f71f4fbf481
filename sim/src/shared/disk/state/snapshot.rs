//! Snapshots of a simulated disk, to which a run can roll the disk back or from which it can make a copy.

use super::{DiskContents, SimDisk};

/// The files and directories of a disk at one moment, including its page cache.
#[derive(Clone, Debug)]
pub struct DiskSnapshot(DiskContents);

impl SimDisk {
    /// Takes a snapshot of the disk.
    pub fn snapshot(&self) -> DiskSnapshot {
        DiskSnapshot(self.state().contents.clone())
    }

    /// Creates a disk with the contents of `snapshot`, whose random behaviour is determined by `seed`. As on a
    /// real copy, the page cache has an identity that the original never had.
    pub fn from_snapshot(snapshot: &DiskSnapshot, seed: u64) -> Self {
        let disk = Self::new(seed);
        let mut state = disk.state();
        state.contents = snapshot.0.clone();
        state.boot = u64::from(u32::MAX);
        drop(state);
        disk
    }

    /// Restores the contents of `snapshot`, and returns the handle for the next incarnation. The page cache
    /// keeps its identity. To restore a snapshot of the device instead, follow this with
    /// [`SimDisk::power_cut`].
    #[must_use]
    pub fn roll_back(&self, snapshot: &DiskSnapshot) -> Self {
        self.next_incarnation(|state| {
            // A `BitCorruption` identifies its file by inode number, so never reuse a number.
            let next_inode = state.contents.next_inode.max(snapshot.0.next_inode);
            state.contents = DiskContents { next_inode, ..snapshot.0.clone() };
        })
    }
}

//! Snapshots of a simulated disk, to which a run can roll the disk back while its node is down.

use super::{DiskContents, SimDisk};

/// The files and directories of a disk at one moment, including its page cache.
#[derive(Clone, Debug)]
pub struct DiskSnapshot(DiskContents);

impl SimDisk {
    /// Takes a snapshot of the disk.
    pub fn snapshot(&self) -> DiskSnapshot {
        DiskSnapshot(self.state().contents.clone())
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

//! Finds damage that has occurred after this process wrote or verified a batch. The log trusts such batches,
//! and does not verify them before a read.
//!
//! - The broker's own readers have the batches in memory, so they verify every read
//!   ([`Partition::read_verified`]). Otherwise an upload or a dead letter would store damaged records under a
//!   new, valid checksum. The batches for a share group are verified in the same way.
//! - Consumers and followers receive the batches straight from the file, and verify them themselves. If one
//!   of them repeats a fetch ([`RepeatedFetches`](highwater_core::fetch::RepeatedFetches)), a worker verifies
//!   the batches that it was sent ([`Partition::recheck`]).

use super::Partition;
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use crate::storage::log::{FileRegion, find_corruption, read_regions};
use bytes::Bytes;
use highwater_core::ids::Offset;
use std::io;
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;

impl Partition {
    /// Reads `regions`, which the log has planned for one read, and verifies the checksum of each complete
    /// batch. May block on the disk.
    ///
    /// # Errors
    /// Fails if a file cannot be read or a batch is corrupt. The partition has then already handled the
    /// corrupt batch, so the next attempt stops before it or finds that another replica has taken over.
    pub(crate) fn read_verified(&self, regions: &[FileRegion]) -> io::Result<Bytes> {
        let bytes = read_regions(regions)?;
        let Some(suspect) = find_corruption(regions, &bytes) else { return Ok(bytes) };
        self.verify_corruption(&suspect);
        Err(io::Error::new(io::ErrorKind::InvalidData, suspect.cause))
    }

    /// Has a worker verify `bytes` bytes of batches from `offset`, because a reader has fetched them repeatedly.
    /// Does nothing if such a check of this partition is already pending, so that readers cannot fill the
    /// worker's queue.
    pub(crate) fn recheck(&self, offset: Offset, bytes: usize) {
        if !self.is_recheck_pending.swap(true, Relaxed) {
            self.shell.read_pool.submit(RecheckTask { partition: self.me.clone(), offset, bytes });
        }
    }

    fn verify_batches(&self, offset: Offset, bytes: usize) -> io::Result<()> {
        let plan =
            self.read_with_retry(|| Ok(self.with_log(|log| log.read(offset, bytes, log.end(), true))?));
        let plan = plan.map_err(|code| io::Error::other(code.name()))?;
        self.read_verified(&plan.regions).map(drop)
    }
}

/// The worker's part of [`Partition::recheck`].
struct RecheckTask {
    partition: Weak<Partition>,
    offset: Offset,
    bytes: usize,
}

impl TimeSlicedTask for RecheckTask {
    fn step(&mut self) -> bool {
        if let Some(partition) = self.partition.upgrade()
            && let Err(error) = partition.verify_batches(self.offset, self.bytes)
        {
            // The partition has already logged any confirmed damage as an error.
            tracing::debug!(topic = %partition.topic, %error, "repeatedly fetched batches failed verification");
        }
        false
    }

    fn is_awaited(&self) -> bool {
        self.partition.strong_count() > 0
    }

    fn finish(self, _outcome: Result<(), TaskAborted>) {
        if let Some(partition) = self.partition.upgrade() {
            partition.is_recheck_pending.store(false, Relaxed);
        }
    }
}

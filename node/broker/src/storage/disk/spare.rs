//! Spare disk space that lets in-flight writes complete when the disk fills up.
//!
//! A write that failed for lack of space would take a partition's log offline until the node restarts. A file
//! in the data directory therefore reserves a few MiB. When a write finds the disk full, the file is removed
//! and the write is retried. In-flight writes then succeed, and the broker rejects producers from then on
//! ([`SpareSpace::has_free_space`]). When enough space is free again, the file is recreated and the broker
//! accepts records ([`SpareSpace::restore`]).
//!
//! The operations that free a full disk do not rely on this file alone, because another process may take the
//! released space. The metadata log and the node's small files preallocate their own blocks
//! (`LogConfig::spare_bytes`, [`super::replace_file`]).
//!
//! On a copy-on-write file system (ZFS), preallocation reserves nothing. There the file is filled with
//! incompressible bytes, and its space may become free only shortly after its removal.
//!
//! Writers need no special handling: the [`Disk`] that [`SpareSpace::disk`] returns does all of this. Every
//! write and sync passes through that disk, so it also counts them in [`InFlightDiskOps`].

use super::{
    BlockDevice, Completion, DirEntry, DirLock, DirtyMemory, Disk, DiskFile, InFlightDiskOps, OpenMode,
    Space, Submitted,
};
use crate::runtime::background::WorkerNotifier;
use highwater_core::config::BrokerConfig;
use highwater_core::random::SplitMix64;
use parking_lot::{Mutex, MutexGuard};
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tokio::sync::Notify;

/// The name of the placeholder file that reserves disk space in the data directory. The broker removes the file
/// when the disk fills up, so that in-flight writes can complete.
pub const SPARE_SPACE_FILE: &str = "spare-room";

/// The amounts of disk space that are reserved for use when the disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpareBytes {
    /// The maximum bytes reserved for the record batches that threads are writing at the moment when the disk
    /// fills up.
    pub records: u64,
    /// The bytes to preallocate after the end of the metadata log, so that it can grow on a full disk. The
    /// default is enough to delete thousands of topics.
    pub metadata: u32,
}

impl SpareBytes {
    /// Reads the amounts of spare space from the broker's settings.
    pub const fn from_config(config: &BrokerConfig) -> Self {
        Self {
            records: config.maintenance.disk_spare_bytes,
            metadata: config.maintenance.metadata_spare_bytes,
        }
    }

    /// Returns the bytes to reserve for records on a file system of this size, in whole blocks.
    fn bytes_for(self, space: Space) -> u64 {
        (self.records.min(space.total / SPARE_FRACTION_DIVISOR) / BLOCK_BYTES).max(1) * BLOCK_BYTES
    }

    /// Returns whether a disk that was full can accept records again, which requires twice the spare space to
    /// be available.
    pub fn can_fit_into(self, space: Space) -> bool {
        space.available >= 2 * self.bytes_for(space)
    }
}

impl Default for SpareBytes {
    fn default() -> Self {
        Self::from_config(&BrokerConfig::default())
    }
}

/// Limits the spare space on a small file system to its total size divided by this number.
const SPARE_FRACTION_DIVISOR: u64 = 32;

/// The block size in bytes. The spare space is a multiple of it.
const BLOCK_BYTES: u64 = 4096;

/// The spare disk space of one data directory: a file that is removed when the disk fills up, so that in-flight
/// writes can complete.
#[derive(Debug)]
pub struct SpareSpace {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: SpareBytes,
    /// Wakes the worker that restores the spare space. The lock also serializes releasing and restoring the
    /// space.
    notifier: Mutex<Option<WorkerNotifier>>,
    /// Whether the disk counts as full: the file that reserves spare space was removed, or there was too little
    /// space to create it.
    is_exhausted: AtomicBool,
    /// The number of writers that have removed the spare file and are still waiting for its space to become
    /// free.
    pending_releases: AtomicU32,
    /// Wakes the task that monitors the disk when the disk becomes full or has space again (`is_exhausted`).
    changed: Notify,
    in_flight_ops: InFlightDiskOps,
}

/// Returns whether `error` means that the disk is full or the user's disk quota is exceeded.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl SpareSpace {
    /// Creates the handle for the spare space of `dir`, where an earlier process may have left the file. Writes
    /// nothing; [`SpareSpace::restore`] reserves the space.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, bytes: SpareBytes) -> Arc<Self> {
        Arc::new(Self {
            disk,
            dir: dir.to_owned(),
            bytes,
            notifier: Mutex::default(),
            is_exhausted: AtomicBool::new(false),
            pending_releases: AtomicU32::new(0),
            changed: Notify::new(),
            in_flight_ops: InFlightDiskOps::default(),
        })
    }

    /// Returns a wrapper of the disk that releases the spare space and retries when a write finds the disk
    /// full.
    pub fn disk(self: &Arc<Self>) -> Arc<dyn Disk> {
        Arc::new(SpareSpaceDisk(self.clone()))
    }

    /// Returns whether the broker may accept records from clients. `false` from the moment the disk is found
    /// full until the spare space is reserved again.
    pub fn has_free_space(&self) -> bool {
        !self.is_exhausted.load(Ordering::Relaxed)
    }

    /// Waits until [`SpareSpace::has_free_space`] may have changed. Only one task may wait at a time.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the tracker of the disk's in-flight writes and syncs.
    pub(crate) const fn in_flight_ops(&self) -> &InFlightDiskOps {
        &self.in_flight_ops
    }

    /// Counts a write or sync as in flight until the returned guard is dropped, so that the disk monitor notices
    /// if it stalls.
    pub fn track_operation(&self) -> impl Drop + '_ {
        self.in_flight_ops.start()
    }

    /// Sets the notifier that is triggered when the spare space is released, so that its worker can restore the
    /// space.
    pub fn set_restore_notifier(&self, notifier: &WorkerNotifier) {
        *self.lock_notifier() = Some(notifier.clone());
    }

    /// Reserves the full spare space, and accepts records again unless the disk is too full for that. A missing
    /// spare file is recreated only if the disk has twice its size available. Any other error is logged, and
    /// the broker accepts records.
    pub fn restore(&self) {
        let notifier = self.lock_notifier();
        let has_free_space = self.try_restore().unwrap_or_else(|error| {
            // Keep accepting records. If the disk is full, their writes will report it.
            tracing::warn!(dir = %self.dir.display(), %error, "failed to reserve spare space for use when the disk is full");
            true
        });
        if !has_free_space {
            self.mark_exhausted(notifier.as_ref());
        } else if self.is_exhausted.swap(false, Ordering::Relaxed) {
            tracing::info!(dir = %self.dir.display(), "the disk has free space again: accepting records");
            self.changed.notify_one();
        }
    }

    fn try_restore(&self) -> io::Result<bool> {
        let space = self.disk.space(&self.dir)?;
        let bytes = self.bytes.bytes_for(space);
        let path = self.dir.join(SPARE_SPACE_FILE);
        let file = match self.disk.open(&path, OpenMode::Write) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if !self.bytes.can_fit_into(space) {
                    return Ok(false);
                }
                self.disk.open(&path, OpenMode::CreateNew)?
            }
            opened => opened?,
        };
        let allocated = match file.preallocate(0, bytes) {
            Err(error) if is_full(&error) => Err(error),
            Ok(()) if file.owns(bytes)? => Ok(()),
            // This file system reserves only blocks that are actually written.
            _ => self.write_random_bytes(&*file, bytes, space.available),
        };
        match allocated {
            Ok(()) => Ok(true),
            Err(error) => {
                // A partial reservation is useless.
                self.disk.remove(&path)?;
                if is_full(&error) { Ok(false) } else { Err(error) }
            }
        }
    }

    /// Extends `file` to `bytes` bytes with random data, so that the file system can neither compress it nor
    /// deduplicate it against another node's spare file. The random generator is seeded with `seed` and the
    /// data directory's path.
    fn write_random_bytes(&self, file: &dyn DiskFile, bytes: u64, seed: u64) -> io::Result<()> {
        let path = self.dir.as_os_str().as_encoded_bytes().iter();
        let mut random =
            SplitMix64::new(path.fold(seed, |seed, byte| seed.rotate_left(8) ^ u64::from(*byte)));
        for position in (file.len()?..bytes).step_by(BLOCK_BYTES as usize) {
            let block: Vec<u8> = (0..BLOCK_BYTES / 8).flat_map(|_| random.next_u64().to_le_bytes()).collect();
            file.write_now(position, &block)?;
        }
        Ok(())
    }

    /// Removes the spare file and marks the disk as full, after a write failed for lack of space. Returns
    /// whether this call removed the file. If so, it has incremented `pending_releases`, and the caller must
    /// decrement it.
    fn release(&self) -> bool {
        let notifier = self.lock_notifier();
        // The file may already be removed. Then the retried write fails again, and the writer reports the
        // error.
        let is_released = self.disk.remove(&self.dir.join(SPARE_SPACE_FILE)).is_ok();
        self.pending_releases.fetch_add(u32::from(is_released), Ordering::Relaxed);
        self.mark_exhausted(notifier.as_ref());
        is_released
    }

    fn mark_exhausted(&self, notifier: Option<&WorkerNotifier>) {
        if self.is_exhausted.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::error!(
            dir = %self.dir.display(),
            "the disk is full: rejecting records until space is free; delete topics, lower their retention, or free \
             space elsewhere"
        );
        self.changed.notify_one();
        if let Some(notifier) = notifier {
            notifier.notify();
        }
    }

    fn lock_notifier(&self) -> MutexGuard<'_, Option<WorkerNotifier>> {
        self.notifier.lock()
    }
}

/// A disk wrapper that releases the spare space and retries when a write finds the disk full. See
/// [`SpareSpace::disk`].
#[derive(Debug)]
struct SpareSpaceDisk(Arc<SpareSpace>);

impl SpareSpace {
    /// Runs an operation that may need disk space. If the disk is full, releases the spare space and retries
    /// the operation.
    fn retry_if_full<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let _in_flight = self.track_operation();
        match operation() {
            Err(error) if is_full(&error) => {
                let is_released = self.release();
                let result = self.retry_until_freed(operation);
                self.pending_releases.fetch_sub(u32::from(is_released), Ordering::Relaxed);
                result
            }
            result => result,
        }
    }

    /// Retries `operation` while the disk is full and released spare space is not free yet. Any writer may have
    /// released the space, because many logs find the disk full at the same time.
    fn retry_until_freed<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut attempts = 0;
        loop {
            // Read this before the attempt, so that the attempt sees any space that was freed in the meantime.
            let is_release_pending = self.pending_releases.load(Ordering::Relaxed) > 0;
            match operation() {
                Err(error) if is_full(&error) && is_release_pending && self.disk.waits_for_room(attempts) => {
                    attempts += 1;
                }
                result => return result,
            }
        }
    }
}

impl Disk for SpareSpaceDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.0.retry_if_full(|| self.0.disk.open(path, mode))?;
        Ok(Arc::new(SpareSpaceFile { file, spare_space: self.0.clone() }))
    }

    fn open_volatile(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.0.disk.open_volatile(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.retry_if_full(|| self.0.disk.rename(from, to))
    }

    fn exchange(&self, first: &Path, second: &Path) -> io::Result<()> {
        self.0.disk.exchange(first, second)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.retry_if_full(|| self.0.disk.create_dir(path))
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.0.retry_if_full(|| self.0.disk.create_private_dir(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.disk.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> Submitted<()> {
        let _in_flight = self.0.track_operation();
        self.0.disk.sync_dir(dir)
    }

    fn syncs_dirs(&self, dir: &Path) -> io::Result<bool> {
        self.0.disk.syncs_dirs(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.disk.space(path)
    }

    fn reserved_bytes(&self, path: &Path) -> io::Result<u64> {
        self.0.disk.reserved_bytes(path)
    }

    fn dirty_memory(&self) -> Option<DirtyMemory> {
        self.0.disk.dirty_memory()
    }

    fn block_device(&self, path: &Path) -> Option<BlockDevice> {
        self.0.disk.block_device(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.0.disk.lock(path)
    }

    fn modified_ms(&self, path: &Path) -> Option<i64> {
        self.0.disk.modified_ms(path)
    }

    fn inode(&self, path: &Path) -> Option<u64> {
        self.0.disk.inode(path)
    }

    fn page_cache_id(&self) -> io::Result<String> {
        self.0.disk.page_cache_id()
    }

    fn page_cache_id_beside(&self, marker_file: &Path) -> io::Result<String> {
        self.0.disk.page_cache_id_beside(marker_file)
    }

    fn without_spare_room(&self) -> Option<Arc<dyn Disk>> {
        Some(self.0.disk.clone())
    }

    fn completions(&self, out: &mut Vec<Completion>) {
        self.0.disk.completions(out);
    }
}

/// A file opened through a [`SpareSpaceDisk`]. Its writes release the spare space and retry when the disk is
/// full.
#[derive(Debug)]
struct SpareSpaceFile {
    file: Arc<dyn DiskFile>,
    spare_space: Arc<SpareSpace>,
}

impl DiskFile for SpareSpaceFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        let pending = Cell::new(None);
        let appended = self.spare_space.retry_if_full(|| match self.file.append(position, parts) {
            Submitted::Done(result) => result,
            Submitted::Pending(id) => {
                pending.set(Some(id));
                Ok(())
            }
        });
        pending.take().map_or(Submitted::Done(appended), Submitted::Pending)
    }

    fn write_now(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.spare_space.retry_if_full(|| self.file.write_now(position, bytes))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.file.read_cached_at(buf, position)
    }

    fn read_passing_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_passing_at(buf, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync(&self) -> Submitted<()> {
        let _in_flight = self.spare_space.track_operation();
        self.file.sync()
    }

    fn sync_now(&self) -> io::Result<()> {
        let _in_flight = self.spare_space.track_operation();
        self.file.sync_now()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _in_flight = self.spare_space.track_operation();
        self.file.truncate(len)
    }

    fn preallocate(&self, from: u64, len: u64) -> io::Result<()> {
        self.file.preallocate(from, len)
    }

    fn owns(&self, bytes: u64) -> io::Result<bool> {
        self.file.owns(bytes)
    }

    fn start_writeback(&self, from: u64, len: u64) {
        self.file.start_writeback(from, len);
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}

#[cfg(test)]
mod tests;

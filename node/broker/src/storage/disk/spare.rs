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

use super::{Completion, DirEntry, DirLock, DirtyMemory, Disk, DiskFile, OpenMode, Space, Submitted, Waits};
use crate::runtime::background::Bell;
use highwater_core::config::BrokerConfig;
use highwater_core::random::SplitMix64;
use highwater_core::sync::{Mutex, MutexGuard};
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tokio::sync::Notify;

/// The name of the file in the data directory that reserves the spare space.
pub const SPARE_ROOM_FILE: &str = "spare-room";

/// The amounts of disk space that are reserved for use when the disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpareBytes {
    /// The maximum bytes reserved for the record batches that threads are writing at the moment when the disk
    /// fills up.
    pub records: u64,
    /// The bytes by which the metadata log can always grow. The default is enough to delete thousands of
    /// topics.
    pub metadata: u32,
}

impl SpareBytes {
    /// Reads the amounts of spare space from the broker's settings.
    pub const fn of(config: &BrokerConfig) -> Self {
        Self { records: config.upkeep.disk_spare_bytes, metadata: config.upkeep.metadata_spare_bytes }
    }

    /// Returns the bytes to reserve for records on a file system of this size, in whole blocks.
    fn on(self, space: Space) -> u64 {
        (self.records.min(space.total / PART_MAX) / BLOCK_BYTES).max(1) * BLOCK_BYTES
    }

    /// Returns whether a disk that was full can accept records again, which requires twice the spare space to
    /// be available.
    pub fn fit_into(self, space: Space) -> bool {
        space.available >= 2 * self.on(space)
    }
}

impl Default for SpareBytes {
    fn default() -> Self {
        Self::of(&BrokerConfig::default())
    }
}

/// Limits the spare space on a small file system to its total size divided by this number.
const PART_MAX: u64 = 32;

/// The block size in bytes. The spare space is a multiple of it.
const BLOCK_BYTES: u64 = 4096;

/// The spare disk space of one data directory: a file that is removed when the disk fills up, so that in-flight
/// writes can complete.
#[derive(Debug)]
pub struct SpareRoom {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: SpareBytes,
    /// Wakes the worker that restores the spare space. The lock also serializes releasing and restoring the
    /// space.
    keeper: Mutex<Option<Bell>>,
    /// Whether the spare space is unavailable, because it was released or could never be reserved.
    is_short: AtomicBool,
    /// The number of writers that have removed the spare file and are still waiting for its space to become
    /// free.
    awaited: AtomicU32,
    /// Wakes the task that monitors the disk when `is_exhausted` changes.
    changed: Notify,
    waits: Waits,
}

/// Returns whether `error` means that the disk is full or the user's disk quota is exceeded.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl SpareRoom {
    /// Creates the handle for the spare space of `dir`, where an earlier process may have left the file. Writes
    /// nothing; [`SpareSpace::restore`] reserves the space.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, bytes: SpareBytes) -> Arc<Self> {
        Arc::new(Self {
            disk,
            dir: dir.to_owned(),
            bytes,
            keeper: Mutex::default(),
            is_short: AtomicBool::new(false),
            awaited: AtomicU32::new(0),
            changed: Notify::new(),
            waits: Waits::default(),
        })
    }

    /// Returns a wrapper of the disk that releases the spare space and retries when a write finds the disk
    /// full.
    pub fn disk(self: &Arc<Self>) -> Arc<dyn Disk> {
        Arc::new(RoomyDisk(self.clone()))
    }

    /// Returns whether the broker may accept records from clients, which is the case unless the spare space is
    /// exhausted.
    pub fn has_room(&self) -> bool {
        !self.is_short.load(Ordering::Relaxed)
    }

    /// Waits until [`SpareSpace::has_free_space`] may have changed. Only one task may wait at a time.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the tracker of the disk's in-flight writes and syncs.
    pub(crate) const fn waits(&self) -> &Waits {
        &self.waits
    }

    /// Sets the notifier that is triggered when the spare space is released, so that its worker can restore the
    /// space.
    pub fn tell(&self, keeper: &Bell) {
        *self.keeper() = Some(keeper.clone());
    }

    /// Reserves the full spare space, and accepts records again if that succeeds. A missing spare file is
    /// recreated only if the disk has twice its size available.
    pub fn restore(&self) {
        let keeper = self.keeper();
        let has_room = self.try_restore().unwrap_or_else(|error| {
            // Keep accepting records. If the disk is full, their writes will report it.
            tracing::warn!(dir = %self.dir.display(), %error, "failed to reserve spare space for use when the disk is full");
            true
        });
        if !has_room {
            self.fall_short(keeper.as_ref());
        } else if self.is_short.swap(false, Ordering::Relaxed) {
            tracing::info!(dir = %self.dir.display(), "the disk has room again: accepting records");
            self.changed.notify_one();
        }
    }

    fn try_restore(&self) -> io::Result<bool> {
        let space = self.disk.space(&self.dir)?;
        let bytes = self.bytes.on(space);
        let path = self.dir.join(SPARE_ROOM_FILE);
        let file = match self.disk.open(&path, OpenMode::Write) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if !self.bytes.fit_into(space) {
                    return Ok(false);
                }
                self.disk.open(&path, OpenMode::CreateNew)?
            }
            found => found?,
        };
        let made = match file.preallocate(0, bytes) {
            Err(error) if is_full(&error) => Err(error),
            Ok(()) if file.owns(bytes)? => Ok(()),
            // This file system reserves only blocks that are actually written.
            _ => self.write_noise(&*file, bytes, space.available),
        };
        match made {
            Ok(()) => Ok(true),
            Err(error) => {
                // A partial reservation is useless.
                self.disk.remove(&path)?;
                if is_full(&error) { Ok(false) } else { Err(error) }
            }
        }
    }

    /// Fills `file` up to `bytes` with random data that always occupies space: the file system can neither
    /// compress it nor deduplicate it against another node's spare file.
    fn write_noise(&self, file: &dyn DiskFile, bytes: u64, seed: u64) -> io::Result<()> {
        let path = self.dir.as_os_str().as_encoded_bytes().iter();
        let mut noise = SplitMix64::new(path.fold(seed, |seed, byte| seed.rotate_left(8) ^ u64::from(*byte)));
        for at in (file.len()?..bytes).step_by(BLOCK_BYTES as usize) {
            let block: Vec<u8> = (0..BLOCK_BYTES / 8).flat_map(|_| noise.next_u64().to_le_bytes()).collect();
            file.write_now(at, &block)?;
        }
        Ok(())
    }

    /// Removes the spare file after a write found the disk full. Returns whether the file was removed, in which
    /// case `pending_releases` was incremented and the caller must decrement it.
    fn give_up(&self) -> bool {
        let keeper = self.keeper();
        // The file may already be removed. Then the retried write fails again, and the writer reports the
        // error.
        let is_given = self.disk.remove(&self.dir.join(SPARE_ROOM_FILE)).is_ok();
        self.awaited.fetch_add(u32::from(is_given), Ordering::Relaxed);
        self.fall_short(keeper.as_ref());
        is_given
    }

    fn fall_short(&self, keeper: Option<&Bell>) {
        if self.is_short.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::error!(
            dir = %self.dir.display(),
            "the disk is full: rejecting records until space is free; delete topics, lower their retention, or free \
             space elsewhere"
        );
        self.changed.notify_one();
        if let Some(keeper) = keeper {
            keeper.ring();
        }
    }

    fn keeper(&self) -> MutexGuard<'_, Option<Bell>> {
        self.keeper.lock()
    }
}

/// A disk wrapper that releases the spare space and retries when a write finds the disk full. See
/// [`SpareSpace::disk`].
#[derive(Debug)]
struct RoomyDisk(Arc<SpareRoom>);

impl SpareRoom {
    /// Runs an operation that may need disk space. If the disk is full, releases the spare space and retries
    /// the operation.
    fn with_room<T>(&self, act: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let _waiting = self.waits.begin();
        match act() {
            Err(error) if is_full(&error) => {
                let is_given = self.give_up();
                let done = self.once_free(act);
                self.awaited.fetch_sub(u32::from(is_given), Ordering::Relaxed);
                done
            }
            done => done,
        }
    }

    /// Retries `operation` while the disk is full and released spare space is not free yet. Any writer may have
    /// released the space, because many logs find the disk full at the same time.
    fn once_free<T>(&self, act: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut tries = 0;
        loop {
            // Read this before the attempt, so that the attempt sees any space that was freed in the meantime.
            let is_awaited = self.awaited.load(Ordering::Relaxed) > 0;
            match act() {
                Err(error) if is_full(&error) && is_awaited && self.disk.waits_for_room(tries) => tries += 1,
                done => return done,
            }
        }
    }
}

impl Disk for RoomyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.0.with_room(|| self.0.disk.open(path, mode))?;
        Ok(Arc::new(RoomyFile { file, room: self.0.clone() }))
    }

    fn open_volatile(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.0.disk.open_volatile(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.with_room(|| self.0.disk.rename(from, to))
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        self.0.disk.exchange(one, other)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.with_room(|| self.0.disk.create_dir(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.disk.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> Submitted<()> {
        let _waiting = self.0.waits.begin();
        self.0.disk.sync_dir(dir)
    }

    fn syncs_dirs(&self, dir: &Path) -> io::Result<bool> {
        self.0.disk.syncs_dirs(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.disk.space(path)
    }

    fn dirty_memory(&self) -> Option<DirtyMemory> {
        self.0.disk.dirty_memory()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.0.disk.lock(path)
    }

    fn page_cache_id(&self) -> io::Result<String> {
        self.0.disk.page_cache_id()
    }

    fn page_cache_id_beside(&self, witness: &Path) -> io::Result<String> {
        self.0.disk.page_cache_id_beside(witness)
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
struct RoomyFile {
    file: Arc<dyn DiskFile>,
    room: Arc<SpareRoom>,
}

impl DiskFile for RoomyFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        let pending = Cell::new(None);
        let appended = self.room.with_room(|| match self.file.append(position, parts) {
            Submitted::Done(done) => done,
            Submitted::Pending(id) => {
                pending.set(Some(id));
                Ok(())
            }
        });
        pending.take().map_or(Submitted::Done(appended), Submitted::Pending)
    }

    fn write_now(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.room.with_room(|| self.file.write_now(position, bytes))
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
        let _waiting = self.room.waits.begin();
        self.file.sync()
    }

    fn sync_now(&self) -> io::Result<()> {
        let _waiting = self.room.waits.begin();
        self.file.sync_now()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _waiting = self.room.waits.begin();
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

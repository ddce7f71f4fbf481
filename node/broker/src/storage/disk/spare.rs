//! Room that is kept on a disk for the moment in which it is full.
//!
//! A write that finds no room would cost a partition its log, until the node starts anew. So a file in the data directory
//! holds a few MiB that nobody else can take. When a write finds no room the file is removed, and the write is made again:
//! what was on its way gets in, and producers are refused from here on ([`SpareRoom::has_room`]). Once there is room again
//! the file is made anew, and records are taken ([`SpareRoom::restore`]).
//!
//! What a full disk is freed with does not rest on this alone, for somebody else may take what is given up: the metadata
//! log and the small files of a node own their blocks beforehand (`LogConfig::spare_bytes`, [`super::replace_file`]).
//!
//! On a file system that never writes in place (ZFS) a reservation holds nothing. There the file is written, with bytes that no
//! compression makes smaller, and its room may take a moment to be free again.
//!
//! Nobody who writes has to know: all of it happens behind the [`Disk`] that [`SpareRoom::disk`] gives. Every write
//! and sync passes here, so this is also where they are counted for [`Waits`].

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

/// The file's name in the data directory.
pub const SPARE_ROOM_FILE: &str = "spare-room";

/// How much of a disk is reserved for the time when it is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpareBytes {
    /// The most that is kept for the batches that several threads write when the disk turns out to be full.
    pub records: u64,
    /// What the metadata log can always grow by. The default is enough to delete thousands of topics.
    pub metadata: u32,
}

impl SpareBytes {
    /// As the settings say.
    pub const fn of(config: &BrokerConfig) -> Self {
        Self { records: config.upkeep.disk_spare_bytes, metadata: config.upkeep.metadata_spare_bytes }
    }

    /// How much is kept for records on a disk of this size.
    fn on(self, space: Space) -> u64 {
        (self.records.min(space.total / PART_MAX) / BLOCK_BYTES).max(1) * BLOCK_BYTES
    }

    /// Whether a disk that was full takes records again: there is room for what is kept, and for something besides.
    pub fn fit_into(self, space: Space) -> bool {
        space.available >= 2 * self.on(space)
    }
}

impl Default for SpareBytes {
    fn default() -> Self {
        Self::of(&BrokerConfig::default())
    }
}

/// The part of a small file system that is kept.
const PART_MAX: u64 = 32;

/// What room is counted in.
const BLOCK_BYTES: u64 = 4096;

/// The room that is kept in one data directory.
#[derive(Debug)]
pub struct SpareRoom {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: SpareBytes,
    /// Who is to restore it. The lock is held by whoever changes something.
    keeper: Mutex<Option<Bell>>,
    /// It was given up, or there never was any.
    is_short: AtomicBool,
    /// How many wait until the room that they gave up is free.
    awaited: AtomicU32,
    /// Wakes the watcher of the disk when `is_short` changes.
    changed: Notify,
    waits: Waits,
}

/// Whether an error says that there is no room, or none left for this user.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl SpareRoom {
    /// The room of a data directory, where an earlier process may have left it. Nothing is written yet.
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

    /// The disk as one that has room for whoever writes when there is none left.
    pub fn disk(self: &Arc<Self>) -> Arc<dyn Disk> {
        Arc::new(RoomyDisk(self.clone()))
    }

    /// Whether records of clients may be taken.
    pub fn has_room(&self) -> bool {
        !self.is_short.load(Ordering::Relaxed)
    }

    /// Waits until [`SpareRoom::has_room`] may have changed. For one task at a time.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The writes and syncs that are under way.
    pub(crate) const fn waits(&self) -> &Waits {
        &self.waits
    }

    /// Rings `keeper` when the room is given up: it is to be restored.
    pub fn tell(&self, keeper: &Bell) {
        *self.keeper() = Some(keeper.clone());
    }

    /// Makes the room whole, if the disk has enough for it and for something besides.
    pub fn restore(&self) {
        let keeper = self.keeper();
        let has_room = self.try_restore().unwrap_or_else(|error| {
            // Records go on: they will hear of a full disk themselves.
            tracing::warn!(dir = %self.dir.display(), %error, "no room is kept for the time when the disk is full");
            true
        });
        if !has_room {
            self.fall_short(keeper.as_ref());
        } else if self.is_short.swap(false, Ordering::Relaxed) {
            tracing::info!(dir = %self.dir.display(), "the disk has room again: records are taken");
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
            // The file system reserves nothing but what is written.
            _ => self.write_noise(&*file, bytes, space.available),
        };
        match made {
            Ok(()) => Ok(true),
            Err(error) => {
                // A part of it is of no use.
                self.disk.remove(&path)?;
                if is_full(&error) { Ok(false) } else { Err(error) }
            }
        }
    }

    /// Fills a file with bytes that take their room whatever the file system makes of them: they cannot be compressed, and
    /// those of another node are not the same.
    fn write_noise(&self, file: &dyn DiskFile, bytes: u64, seed: u64) -> io::Result<()> {
        let path = self.dir.as_os_str().as_encoded_bytes().iter();
        let mut noise = SplitMix64::new(path.fold(seed, |seed, byte| seed.rotate_left(8) ^ u64::from(*byte)));
        for at in (file.len()?..bytes).step_by(BLOCK_BYTES as usize) {
            let block: Vec<u8> = (0..BLOCK_BYTES / 8).flat_map(|_| noise.next_u64().to_le_bytes()).collect();
            file.write_now(at, &block)?;
        }
        Ok(())
    }

    /// Somebody found no room. Answers whether there was any to give up: then it counts as awaited from now on.
    fn give_up(&self) -> bool {
        let keeper = self.keeper();
        // It may be gone: then the write fails once more, and whoever wrote tells of it.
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
            "the disk is full: no records are taken until there is room; delete topics, lower their retention, or free \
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

/// See [`SpareRoom::disk`].
#[derive(Debug)]
struct RoomyDisk(Arc<SpareRoom>);

impl SpareRoom {
    /// Does something that may need room, and does it again if there was none.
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

    /// Tries again as long as room that was given up is not free yet, by this writer or by another one: many logs find the
    /// disk full at the same time.
    fn once_free<T>(&self, act: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut tries = 0;
        loop {
            // Asked before the attempt: what became free since then is there for it.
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

/// A file of a [`RoomyDisk`].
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

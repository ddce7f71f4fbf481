//! Segment files that are opened on demand, so that 10,000 partitions need only a few thousand file
//! descriptors.
//!
//! A [`SegmentFile`] is a path that is opened when it is used. All segment files of a node share one
//! [`OpenFiles`] pool, which closes files that were not used recently when it exceeds its limit. A reader holds
//! an `Arc<dyn DiskFile>` during the read, so the pool never closes a descriptor that is in use.

use super::error::{LogError, is_data_loss};
use super::loaded_ranges::{LOADED_BYTES_MIN, LoadedRange, LoadedRanges};
use super::sync_status::SyncStatus;
use super::verification::FileVerification;
use crate::storage::disk::{Disk, DiskFile, OpenMode, Submitted, read_exact_at, with_uncached_reads};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The pool that limits the number of open segment files on a node.
#[derive(Debug)]
pub struct OpenFiles {
    open_max: usize,
    /// The open files in the order of opening, for second-chance eviction. Entries of dropped files are removed
    /// lazily.
    open: Mutex<VecDeque<Weak<SegmentFile>>>,
    loaded: LoadedRanges,
}

impl OpenFiles {
    /// Creates a pool that keeps at most about `open_max` files open. Panics if `open_max` is 0.
    pub fn new(open_max: usize) -> Arc<Self> {
        assert!(open_max > 0, "no file could ever be open");
        Arc::new(Self { open_max, open: Mutex::default(), loaded: LoadedRanges::default() })
    }

    /// Returns the number of files that the pool counts as open.
    pub fn len(&self) -> usize {
        self.open.lock().len()
    }

    /// Returns whether the pool counts no file as open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a newly opened file to the pool. If the pool is over its limit, closes files that were not used
    /// since the last eviction scan.
    fn register_open(&self, file: Weak<SegmentFile>) {
        let mut open = self.open.lock();
        open.push_back(file);
        // Each file gets at most one second chance per scan, so the loop terminates.
        let mut chances = open.len();
        while open.len() > self.open_max && chances > 0 {
            chances -= 1;
            let Some(oldest) = open.pop_front() else { break };
            let Some(file) = oldest.upgrade() else { continue };
            if file.is_recently_used.swap(false, Ordering::Relaxed) && chances > 0 {
                open.push_back(oldest);
                continue;
            }
            // Skip a file that another thread has locked. Waiting for it is not worthwhile, and could deadlock.
            match file.state.try_lock() {
                Some(mut state) if !state.is_pinned => state.handle = None,
                _ => open.push_back(oldest),
            }
        }
    }
}

/// The mutable state of a [`SegmentFile`]: its current path, and its handle while it is open.
#[derive(Debug)]
struct FileHandleState {
    path: PathBuf,
    handle: Option<Arc<dyn DiskFile>>,
    /// Whether the pool of open files must not close the handle, because the path no longer refers to this file
    /// and readers could not reopen it.
    is_pinned: bool,
}

/// The kind of storage that holds a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SegmentLocation {
    /// The file is in a data directory. The kernel may have it in the page cache, and can send it with
    /// `sendfile`.
    Local,
    /// The file is in a read-only store outside the data directory, and can only be read into a buffer.
    Remote,
}

/// A file of a log that is opened on demand, and that the [`OpenFiles`] pool may close between uses.
#[derive(Debug)]
pub struct SegmentFile {
    disk: Arc<dyn Disk>,
    pool: Arc<OpenFiles>,
    location: SegmentLocation,
    state: Mutex<FileHandleState>,
    is_recently_used: AtomicBool,
    is_removed: AtomicBool,
    truncation_count: AtomicU64,
    /// Tracks which batches in the file still need verification, and which ranges are damaged.
    verification: FileVerification,
    pub(super) sync_status: SyncStatus,
    weak_self: Weak<SegmentFile>,
}

impl SegmentFile {
    /// Creates a handle for the existing local file at `path`, without opening it.
    pub fn existing(disk: Arc<dyn Disk>, pool: Arc<OpenFiles>, path: PathBuf) -> Arc<Self> {
        Self::with_handle(disk, pool, path, SegmentLocation::Local, None)
    }

    /// Creates a handle for a sealed segment at `path` in a read-only store outside the data directory, without
    /// opening it.
    pub fn remote(store: Arc<dyn Disk>, pool: Arc<OpenFiles>, path: PathBuf) -> Arc<Self> {
        Self::with_handle(store, pool, path, SegmentLocation::Remote, None)
    }

    /// Creates an empty file at `path`, and truncates any existing file.
    pub fn create(disk: Arc<dyn Disk>, pool: Arc<OpenFiles>, path: PathBuf) -> io::Result<Arc<Self>> {
        let handle = disk.open(&path, OpenMode::CreateEmpty)?;
        let file = Self::with_handle(disk, pool, path, SegmentLocation::Local, Some(handle));
        file.pool.register_open(file.weak_self.clone());
        Ok(file)
    }

    fn with_handle(
        disk: Arc<dyn Disk>,
        pool: Arc<OpenFiles>,
        path: PathBuf,
        location: SegmentLocation,
        handle: Option<Arc<dyn DiskFile>>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            disk,
            pool,
            location,
            state: Mutex::new(FileHandleState { path, handle, is_pinned: false }),
            is_recently_used: AtomicBool::new(true),
            is_removed: AtomicBool::new(false),
            truncation_count: AtomicU64::new(0),
            verification: FileVerification::default(),
            sync_status: SyncStatus::default(),
            weak_self: weak_self.clone(),
        })
    }

    /// Returns the open file, and opens it first if needed.
    pub fn handle(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.is_recently_used.store(true, Ordering::Relaxed);
        let opened = {
            let mut state = self.state.lock();
            if let Some(handle) = &state.handle {
                return Ok(handle.clone());
            }
            let mode = match self.location {
                SegmentLocation::Local => OpenMode::Write,
                SegmentLocation::Remote => OpenMode::Read,
            };
            let handle = self.disk.open(&state.path, mode)?;
            state.handle = Some(handle.clone());
            handle
        };
        self.pool.register_open(self.weak_self.clone());
        Ok(opened)
    }

    /// Returns a handle for a long background read, which makes small requests and leaves nothing in the page
    /// cache. Falls back to the shared handle if the file cannot be opened a second time.
    pub(super) fn background_handle(&self) -> io::Result<Arc<dyn DiskFile>> {
        let shared = self.handle()?;
        if shared.descriptor().is_none() {
            return Ok(shared);
        }
        let path = self.path();
        Ok(match self.disk.open(&path, OpenMode::Read) {
            // After a removal or a rename, the path may belong to another file.
            Ok(own) if !self.is_removed() && self.path() == path => with_uncached_reads(own),
            _ => shared,
        })
    }

    /// Records that `range` was loaded for a reader of old records, which may evict earlier such ranges.
    pub(super) fn record_load(self: &Arc<Self>, range: std::ops::Range<u64>) {
        // By default, the threshold for dirty pages is a tenth of the memory of the host or the cgroup.
        let bytes_max = self.disk.dirty_memory().map_or(0, |memory| memory.bytes_max).max(LOADED_BYTES_MIN);
        self.pool.loaded.add(self, range, bytes_max).into_iter().for_each(LoadedRange::evict);
    }

    /// Returns this process's record of the file's unverified and damaged ranges.
    pub(super) const fn verification(&self) -> &FileVerification {
        &self.verification
    }

    /// Returns the file's current path.
    pub fn path(&self) -> PathBuf {
        self.state.lock().path.clone()
    }

    /// Returns whether the file currently has an open descriptor.
    pub fn is_open(&self) -> bool {
        self.state.lock().handle.is_some()
    }

    /// Updates the stored path after the caller has renamed the file.
    pub(super) fn set_path(&self, path: &Path) {
        self.state.lock().path = path.to_owned();
    }

    /// Records that the log is about to delete this file, so that a later failure to open it is not mistaken
    /// for data loss.
    pub(super) fn mark_removed(&self) {
        self.is_removed.store(true, Ordering::Release);
    }

    /// Whether the log has deleted this file, or is about to.
    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }

    /// Syncs the file, and fails if any earlier sync has failed. Skips a removed file that can no longer be
    /// opened, because its data need not survive a crash.
    pub(super) fn sync(&self) -> Submitted<()> {
        self.sync_with(|handle| handle.sync())
    }

    /// Like [`SegmentFile::sync`], but blocks until the result is known.
    pub(super) fn sync_now(&self) -> io::Result<()> {
        self.sync_with(|handle| Submitted::Done(handle.sync_now())).now()
    }

    fn sync_with(&self, sync: impl FnOnce(&dyn DiskFile) -> Submitted<()>) -> Submitted<()> {
        match self.handle() {
            Ok(handle) => self.sync_status.run(|| sync(&*handle)),
            Err(_) if self.is_removed() => Submitted::Done(Ok(())),
            Err(error) => Submitted::Done(Err(error)),
        }
    }

    /// Opens the file and keeps the pool from closing it. Call this before the path is deleted or reused, so
    /// that current readers can continue.
    pub(super) fn pin(&self) -> io::Result<()> {
        let handle = self.handle()?;
        let mut state = self.state.lock();
        state.handle = Some(handle);
        state.is_pinned = true;
        Ok(())
    }

    /// Records that the log is about to truncate this file. This invalidates existing read plans, because other
    /// batches may be written to their regions.
    pub(super) fn record_truncation(&self) {
        self.truncation_count.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of times that the file has been truncated.
    fn truncation_count(&self) -> u64 {
        self.truncation_count.load(Ordering::SeqCst)
    }

    /// Reads exactly `buf.len()` bytes at `position`.
    pub fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        read_exact_at(&*self.handle()?, buf, position)
    }
}

/// A byte range of a segment file, which a response can carry without reading it into memory first.
#[derive(Clone, Debug)]
pub struct FileRegion {
    /// The segment file. If the log deletes the segment, the bytes stay readable through this reference for at
    /// least `file.delete.delay.ms`. A truncation of the file can remove or replace them at any time.
    pub file: Arc<SegmentFile>,
    /// The position of the region's first byte in the file.
    pub from: u64,
    /// The length of the region in bytes.
    pub len: usize,
    /// The number of times that the file had been truncated when the region was created.
    truncation_count: u64,
}

impl FileRegion {
    /// Creates the region of `len` bytes at the position `from` of the file's current contents.
    pub fn new(file: Arc<SegmentFile>, from: u64, len: usize) -> Self {
        Self { truncation_count: file.truncation_count(), file, from, len }
    }

    /// Returns the `len` bytes that start `position` bytes into this region.
    #[must_use]
    pub fn slice(&self, position: usize, len: usize) -> Self {
        Self { from: self.from + position as u64, len, ..self.clone() }
    }

    /// Whether the file was truncated since the region was created, so that it may now have other batches there.
    pub(super) fn is_invalidated(&self) -> bool {
        self.file.truncation_count() != self.truncation_count
    }

    /// Returns whether the region's file is in a data directory. A [remote](SegmentFile::remote) file must be
    /// served through a buffer.
    pub fn is_local(&self) -> bool {
        self.file.location == SegmentLocation::Local
    }

    /// Verifies the region's batches that this process has neither written nor verified before. May block on
    /// disk I/O.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if the data differs from what was written.
    pub fn check(&self) -> Result<(), LogError> {
        self.file.check(&self.range())?;
        self.file.check_no_hole(&self.range())
    }

    /// Returns whether the region is already verified and undamaged, so that [`FileRegion::check`] needs no
    /// I/O.
    pub(crate) fn is_checked(&self) -> bool {
        self.file.is_checked(&self.range()) && self.file.check_no_hole(&self.range()).is_ok()
    }

    /// Reports that reading the region for a response failed. If the error indicates data loss, marks the
    /// region as unverified, so that the next reader checks it and detects the damage.
    pub fn report_read_error(&self, error: &io::Error) {
        // After a truncation the missing bytes are no loss, and the region's bounds may lie inside new batches.
        if is_data_loss(error) && !self.is_invalidated() {
            self.file.verification().mark_unverified(self.range());
        }
    }

    const fn range(&self) -> std::ops::Range<u64> {
        self.from..self.from + self.len as u64
    }

    /// Reads the region into `buf`, which must have the region's length.
    pub fn read_into(&self, buf: &mut [u8]) -> io::Result<()> {
        assert_eq!(buf.len(), self.len, "the buffer is made for the region");
        self.file.read_exact_at(buf, self.from)
    }

    /// Like [`FileRegion::read_into`], but yields the device and the page cache to clients.
    pub(crate) fn read_in_background(&self, buf: &mut [u8]) -> io::Result<()> {
        assert_eq!(buf.len(), self.len, "the buffer is made for the region");
        read_exact_at(&*self.file.background_handle()?, buf, self.from)
    }

    /// Reads the region into `buf` if all of it is in the page cache. Returns `false` if the read would need
    /// the device, or if the file is remote or too short. The caller then needs a blocking read.
    pub fn read_cached_into(&self, buf: &mut [u8]) -> io::Result<bool> {
        assert_eq!(buf.len(), self.len, "the buffer is made for the region");
        if !self.is_local() {
            return Ok(false);
        }
        let handle = self.file.handle()?;
        let mut read = 0;
        while read < buf.len() {
            match handle.read_cached_at(&mut buf[read..], self.from + read as u64)? {
                // This may be the end of the file. The caller's blocking read will find out.
                None | Some(0) => return Ok(false),
                Some(n) => read += n,
            }
        }
        Ok(true)
    }

    /// Calls `send` with the file's descriptor, for `sendfile`. Returns `None` if the file is remote or has no
    /// descriptor.
    pub fn with_descriptor<T>(&self, send: impl FnOnce(BorrowedFd<'_>) -> T) -> io::Result<Option<T>> {
        if !self.is_local() {
            return Ok(None);
        }
        let handle = self.file.handle()?;
        Ok(handle.descriptor().map(send))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use std::io::IoSlice;

    #[test]
    fn files_over_the_limit_are_closed_and_reopened_on_demand() {
        let dir = tempfile::tempdir().unwrap();
        let pool = OpenFiles::new(4);
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let files: Vec<_> = (0..20)
            .map(|i| {
                let file =
                    SegmentFile::create(disk.clone(), pool.clone(), dir.path().join(i.to_string())).unwrap();
                file.handle().unwrap().append(0, &[IoSlice::new(&[i as u8])]).now().unwrap();
                file
            })
            .collect();
        assert!(files.iter().filter(|f| f.is_open()).count() <= 4);
        for (i, file) in files.iter().enumerate() {
            let mut byte = [0];
            file.read_exact_at(&mut byte, 0).unwrap();
            assert_eq!(byte[0], i as u8);
        }
        assert!(files.iter().filter(|f| f.is_open()).count() <= 4);
    }

    #[test]
    fn pinned_file_stays_readable_after_removal() {
        let dir = tempfile::tempdir().unwrap();
        let pool = OpenFiles::new(2);
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let path = dir.path().join("old");
        let file = SegmentFile::create(disk.clone(), pool.clone(), path.clone()).unwrap();
        file.handle().unwrap().append(0, &[IoSlice::new(b"kept")]).now().unwrap();
        file.pin().unwrap();
        disk.remove(&path).unwrap();
        for i in 0..5 {
            let other = dir.path().join(format!("other{i}"));
            let other = SegmentFile::create(disk.clone(), pool.clone(), other).unwrap();
            other.handle().unwrap();
        }
        let mut bytes = [0; 4];
        FileRegion::new(file, 0, 4).read_into(&mut bytes).unwrap();
        assert_eq!(&bytes, b"kept");
    }

    /// A region must fail its check if another reader or the background verification marked part of it as
    /// damaged after the region was created. Adjacent regions still pass.
    #[test]
    fn region_fails_its_check_if_damage_was_found_after_planning() {
        let dir = tempfile::tempdir().unwrap();
        let file =
            SegmentFile::create(Arc::new(RealDisk), OpenFiles::new(2), dir.path().join("log")).unwrap();
        let region = |from, len| FileRegion::new(file.clone(), from, len);
        let planned = region(0, 150);
        file.verification().add_hole(super::super::verification::DamagedRange { from: 100, to: 200 });
        assert!(!planned.is_checked());
        assert!(matches!(planned.check(), Err(LogError::Corrupt(corruption)) if corruption.position == 100));
        for adjacent in [region(0, 100), region(200, 50)] {
            assert!(adjacent.is_checked() && adjacent.check().is_ok());
        }
    }
}

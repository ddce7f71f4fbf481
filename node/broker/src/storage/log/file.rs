//! Segment files whose descriptors come and go: 10,000 partitions live within a few thousand open files.
//!
//! A [`SegmentFile`] is a path that opens itself when it is used. All of a node's share one [`OpenFiles`], which
//! closes the files that were not used lately when there are more than its limit. Whoever reads holds an
//! `Arc<dyn DiskFile>` meanwhile, so that closing never pulls a descriptor away under a reader.

use super::error::{LogError, is_loss};
use super::trust::Trust;
use crate::storage::disk::{Disk, DiskFile, OpenMode, read_exact_at};
use highwater_core::sync::Mutex;
use std::collections::VecDeque;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The bound on open segment files of one node.
#[derive(Debug)]
pub struct OpenFiles {
    open_max: usize,
    /// Open files in the order opened, for the second-chance sweep. Entries of closed files are dropped lazily.
    open: Mutex<VecDeque<Weak<SegmentFile>>>,
}

impl OpenFiles {
    /// A pool that keeps at most about `open_max` files open.
    pub fn new(open_max: usize) -> Arc<Self> {
        assert!(open_max > 0, "no file could ever be open");
        Arc::new(Self { open_max, open: Mutex::default() })
    }

    /// How many files the pool counts as open.
    pub fn len(&self) -> usize {
        self.open.lock().len()
    }

    /// Whether no file is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Counts a file that has just been opened, and closes one that was not used since the sweep last saw it.
    fn admit(&self, file: Weak<SegmentFile>) {
        let mut open = self.open.lock();
        open.push_back(file);
        // Each file has at most one second chance a sweep, so the loop ends.
        let mut chances = open.len();
        while open.len() > self.open_max && chances > 0 {
            chances -= 1;
            let Some(oldest) = open.pop_front() else { break };
            let Some(file) = oldest.upgrade() else { continue };
            if file.used.swap(false, Ordering::Relaxed) && chances > 0 {
                open.push_back(oldest);
                continue;
            }
            // A file in use by its own thread right now is not worth waiting for, and waiting could deadlock.
            match file.state.try_lock() {
                Some(mut state) if !state.is_pinned => state.handle = None,
                _ => open.push_back(oldest),
            }
        }
    }
}

#[derive(Debug)]
struct State {
    path: PathBuf,
    handle: Option<Arc<dyn DiskFile>>,
    /// The path no longer leads to this file, so the handle must not go before the last reader.
    is_pinned: bool,
}

/// Where the bytes of a segment are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    /// In a data directory: the kernel may have them in memory, and can send them by itself.
    Local,
    /// In a store that is only read, and only into a buffer.
    Elsewhere,
}

/// A file of a log, opened when used.
#[derive(Debug)]
pub struct SegmentFile {
    disk: Arc<dyn Disk>,
    pool: Arc<OpenFiles>,
    location: Location,
    state: Mutex<State>,
    used: AtomicBool,
    removed: AtomicBool,
    cuts: AtomicU64,
    /// What is to be checked of its batches, and what is damaged.
    trust: Trust,
    this: Weak<SegmentFile>,
}

impl SegmentFile {
    /// A file that exists at `path`. Nothing is opened yet.
    pub fn existing(disk: Arc<dyn Disk>, pool: Arc<OpenFiles>, path: PathBuf) -> Arc<Self> {
        Self::with_handle(disk, pool, path, Location::Local, None)
    }

    /// A finished segment that lies at `path` in another store than a data directory. Nothing is opened yet.
    pub fn elsewhere(store: Arc<dyn Disk>, pool: Arc<OpenFiles>, path: PathBuf) -> Arc<Self> {
        Self::with_handle(store, pool, path, Location::Elsewhere, None)
    }

    /// Creates a file at `path`, empty.
    pub fn create(disk: Arc<dyn Disk>, pool: Arc<OpenFiles>, path: PathBuf) -> io::Result<Arc<Self>> {
        let handle = disk.open(&path, OpenMode::CreateEmpty)?;
        let file = Self::with_handle(disk, pool, path, Location::Local, Some(handle));
        file.pool.admit(file.this.clone());
        Ok(file)
    }

    fn with_handle(
        disk: Arc<dyn Disk>,
        pool: Arc<OpenFiles>,
        path: PathBuf,
        location: Location,
        handle: Option<Arc<dyn DiskFile>>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            disk,
            pool,
            location,
            state: Mutex::new(State { path, handle, is_pinned: false }),
            used: AtomicBool::new(true),
            removed: AtomicBool::new(false),
            cuts: AtomicU64::new(0),
            trust: Trust::default(),
            this: this.clone(),
        })
    }

    /// The open file; opens it if need be.
    pub fn handle(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.used.store(true, Ordering::Relaxed);
        let opened = {
            let mut state = self.state.lock();
            if let Some(handle) = &state.handle {
                return Ok(handle.clone());
            }
            let mode = match self.location {
                Location::Local => OpenMode::Write,
                Location::Elsewhere => OpenMode::Read,
            };
            let handle = self.disk.open(&state.path, mode)?;
            state.handle = Some(handle.clone());
            handle
        };
        self.pool.admit(self.this.clone());
        Ok(opened)
    }

    /// What this process knows of its bytes.
    pub(super) const fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Where the file is.
    pub fn path(&self) -> PathBuf {
        self.state.lock().path.clone()
    }

    /// Whether a descriptor is held now.
    pub fn is_open(&self) -> bool {
        self.state.lock().handle.is_some()
    }

    /// Follows a rename that has been made.
    pub(super) fn moved_to(&self, path: &Path) {
        self.state.lock().path = path.to_owned();
    }

    /// Its log is about to remove it: whoever comes later must not take it for lost.
    pub(super) fn remove_begins(&self) {
        self.removed.store(true, Ordering::Release);
    }

    /// The open file, if its bytes are to be made durable. One that its log has removed meanwhile, or is about to, and
    /// that nobody holds open needs no sync: nothing of it is to outlive a crash.
    pub(super) fn to_sync(&self) -> io::Result<Option<Arc<dyn DiskFile>>> {
        match self.handle() {
            Err(_) if self.removed.load(Ordering::Acquire) => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Opens the file for good, before its path is removed or given to another: readers that hold this file go on.
    pub(super) fn pin(&self) -> io::Result<()> {
        let handle = self.handle()?;
        let mut state = self.state.lock();
        state.handle = Some(handle);
        state.is_pinned = true;
        Ok(())
    }

    /// Its log is about to cut it: other batches may come to lie where regions of it were planned.
    pub(super) fn cut_begins(&self) {
        self.cuts.fetch_add(1, Ordering::SeqCst);
    }

    /// How often it was cut.
    pub(crate) fn cuts(&self) -> u64 {
        self.cuts.load(Ordering::SeqCst)
    }

    /// Reads exactly `buf.len()` bytes at `position`.
    pub fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        read_exact_at(&*self.handle()?, buf, position)
    }
}

/// A range of a segment file: bytes that a response carries without anybody having read them yet.
#[derive(Clone, Debug)]
pub struct FileRegion {
    /// The file; holding it keeps its bytes readable for the time of `file.delete.delay.ms` at least.
    pub file: Arc<SegmentFile>,
    /// The first byte.
    pub from: u64,
    /// How many bytes.
    pub len: usize,
}

impl FileRegion {
    /// Whether it lies in a data directory. One that lies [elsewhere](SegmentFile::elsewhere) is served through a buffer.
    pub fn is_local(&self) -> bool {
        self.file.location == Location::Local
    }

    /// Checks the batches of the region that this process has neither written nor checked. May take as long as a disk
    /// takes.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if what lies there is not what was written.
    pub fn check(&self) -> Result<(), LogError> {
        self.file.check(&self.range())?;
        self.file.check_no_hole(&self.range())
    }

    /// Whether [`FileRegion::check`] would have nothing to do.
    pub(crate) fn is_checked(&self) -> bool {
        self.file.is_checked(&self.range()) && self.file.check_no_hole(&self.range()).is_ok()
    }

    /// What was to be sent could not be read. If the device has lost it, whoever comes next checks it again, and finds out.
    pub fn read_failed(&self, error: &io::Error) {
        if is_loss(error) {
            self.file.trust().doubt(self.range());
        }
    }

    const fn range(&self) -> std::ops::Range<u64> {
        self.from..self.from + self.len as u64
    }

    /// Reads the region into `buf`, which has its length.
    pub fn read_into(&self, buf: &mut [u8]) -> io::Result<()> {
        assert_eq!(buf.len(), self.len, "the buffer is made for the region");
        self.file.read_exact_at(buf, self.from)
    }

    /// Reads the region into `buf` if all of it is in memory; `false` if the device would be needed.
    pub fn read_cached_into(&self, buf: &mut [u8]) -> io::Result<bool> {
        assert_eq!(buf.len(), self.len, "the buffer is made for the region");
        if !self.is_local() {
            return Ok(false);
        }
        let handle = self.file.handle()?;
        let mut read = 0;
        while read < buf.len() {
            match handle.read_cached_at(&mut buf[read..], self.from + read as u64)? {
                // Whether the file ends here is for whoever waits for the device to find out.
                None | Some(0) => return Ok(false),
                Some(n) => read += n,
            }
        }
        Ok(true)
    }

    /// Runs `send` with the file's descriptor, as `sendfile` wants it; `None` where there is no descriptor.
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
    fn files_beyond_the_limit_are_closed_and_open_themselves_again() {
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
    fn a_reader_of_a_removed_file_goes_on() {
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
        FileRegion { file, from: 0, len: 4 }.read_into(&mut bytes).unwrap();
        assert_eq!(&bytes, b"kept");
    }

    /// The scrubber, or another reader, may find damage between the plan of a read and its check.
    #[test]
    fn a_region_with_damage_that_was_found_meanwhile_fails_its_check() {
        let dir = tempfile::tempdir().unwrap();
        let file =
            SegmentFile::create(Arc::new(RealDisk), OpenFiles::new(2), dir.path().join("log")).unwrap();
        let region = |from, len| FileRegion { file: file.clone(), from, len };
        let planned = region(0, 150);
        file.trust().add_hole(super::super::trust::Hole { from: 100, to: 200 });
        assert!(!planned.is_checked());
        assert!(matches!(planned.check(), Err(LogError::Corrupt(found)) if found.position == 100));
        for around in [region(0, 100), region(200, 50)] {
            assert!(around.is_checked() && around.check().is_ok());
        }
    }
}

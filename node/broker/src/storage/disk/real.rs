//! The [`Disk`] implementation for the operating system's files. No operation is ever pending: appends go to
//! the page cache, and syncs block the calling thread.
//!
//! Operations that normally wait for the device use [`run_blocking`], and so does a read that misses the page
//! cache. An append cannot, because the kernel does not announce that it will wait.
//!
//! Directory listings and the opening of existing files stay on the calling thread. So does every read on a
//! file system without `RWF_NOWAIT`.

use super::cgroup::{self, HostMemory};
use super::{
    BlockDevice, DirEntry, DirLock, DirtyMemory, Disk, DiskFile, EntryKind, OpenMode, Space, Submitted,
};
use crate::runtime::blocking::run_blocking;
use crate::runtime::os;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The unit of `st_blocks` in bytes, regardless of the file system's own block size.
const BLOCK_BYTES: u64 = 512;

/// The maximum number of times that a writer waits, for `FREE_SPACE_RETRY_DELAY` each, until the space of a
/// removed file is free.
const FREE_SPACE_ATTEMPTS: u32 = 40;
const FREE_SPACE_RETRY_DELAY: Duration = Duration::from_millis(25);

/// The maximum size of a background read. The I/O of a client waits behind at most one of them per reader.
const BACKGROUND_READ_BYTES: u64 = 128 << 10;

/// The real file system of the machine on which this process runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

#[derive(Debug)]
struct RealFile {
    file: File,
    /// Cleared once the file system has rejected a read from the page cache only, as tmpfs does.
    supports_cached_reads: AtomicBool,
}

/// An exclusive file lock, which is released when the descriptor is closed.
#[derive(Debug)]
struct RealLock(#[allow(dead_code)] File);

impl DirLock for RealLock {}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.mode(0o660);
        match mode {
            OpenMode::Read => options.read(true),
            OpenMode::Write => options.read(true).write(true),
            OpenMode::CreateNew => options.read(true).write(true).create_new(true),
            OpenMode::CreateEmpty => options.read(true).write(true).create(true).truncate(true),
        };
        let file = match mode {
            // A node with many partitions reopens recently used segments all the time.
            OpenMode::Read | OpenMode::Write => options.open(path)?,
            OpenMode::CreateNew | OpenMode::CreateEmpty => run_blocking(|| options.open(path))?,
        };
        Ok(Arc::new(RealFile { file, supports_cached_reads: AtomicBool::new(true) }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        run_blocking(|| fs::rename(from, to))
    }

    fn exchange(&self, first: &Path, second: &Path) -> io::Result<()> {
        run_blocking(|| os::exchange_names(first, second))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        run_blocking(|| fs::remove_file(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        run_blocking(|| fs::DirBuilder::new().mode(0o770).create(path))
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        run_blocking(|| fs::DirBuilder::new().mode(0o700).create(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        run_blocking(|| fs::remove_dir(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let kind = entry.file_type()?;
            if kind.is_dir() {
                entries.push(DirEntry { name, kind: EntryKind::Dir, len: 0, allocated: 0 });
            } else if kind.is_file() {
                let metadata = entry.metadata()?;
                let (len, allocated) = (metadata.len(), metadata.blocks().saturating_mul(BLOCK_BYTES));
                entries.push(DirEntry { name, kind: EntryKind::File, len, allocated });
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn sync_dir(&self, dir: &Path) -> Submitted<()> {
        Submitted::Done(sync_dir(dir).map(|_| ()))
    }

    fn syncs_dirs(&self, dir: &Path) -> io::Result<bool> {
        sync_dir(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        os::file_system_space(path).map(|space| Space { total: space.total, available: space.available })
    }

    fn reserved_bytes(&self, path: &Path) -> io::Result<u64> {
        os::file_system_space(path).map(|space| space.free.saturating_sub(space.available))
    }

    fn dirty_memory(&self) -> Option<DirtyMemory> {
        let (dirty, host) = parse_vmstat(&fs::read_to_string("/proc/vmstat").ok()?, os::page_bytes())?;
        Some(match cgroup::dirty_memory(&host) {
            Some(cgroup_memory) if cgroup_memory.is_nearer_to_limit(&dirty) => cgroup_memory,
            _ => dirty,
        })
    }

    fn block_device(&self, path: &Path) -> Option<BlockDevice> {
        BlockDevice::of_path(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        os::lock_exclusive(file.as_fd())?;
        Ok(Box::new(RealLock(file)))
    }

    fn waits_for_room(&self, attempts: u32) -> bool {
        let should_wait = attempts < FREE_SPACE_ATTEMPTS;
        if should_wait {
            run_blocking(|| std::thread::sleep(FREE_SPACE_RETRY_DELAY));
        }
        should_wait
    }

    fn modified_ms(&self, path: &Path) -> Option<i64> {
        fs::metadata(path).ok().map(|file| file.mtime().saturating_mul(1000))
    }

    fn inode(&self, path: &Path) -> Option<u64> {
        fs::metadata(path).ok().map(|file| file.ino())
    }

    fn page_cache_id(&self) -> io::Result<String> {
        Ok(super::page_cache::boot_id(Path::new("/")).unwrap_or_default())
    }

    fn page_cache_id_beside(&self, marker_file: &Path) -> io::Result<String> {
        Ok(super::page_cache::id(marker_file).unwrap_or_default())
    }
}

/// Parses the host's dirty memory from the text of `/proc/vmstat`, including the threshold that results from
/// `vm.dirty_background_ratio` or `vm.dirty_background_bytes`.
fn parse_vmstat(vmstat: &str, page_bytes: u64) -> Option<(DirtyMemory, HostMemory)> {
    let bytes = |name: &str| -> Option<u64> {
        let line = vmstat.lines().find(|line| line.split(' ').next() == Some(name))?;
        Some(line.split(' ').nth(1)?.parse::<u64>().ok()? * page_bytes)
    };
    let bytes_queued = bytes("nr_writeback")?;
    let (dirty, bytes_max) = (bytes("nr_dirty")?, bytes("nr_dirty_background_threshold")?);
    let usable = bytes("nr_free_pages")? + bytes("nr_active_file")? + bytes("nr_inactive_file")?;
    let host = HostMemory { usable, dirty, dirty_max: bytes_max };
    Some((DirtyMemory { bytes: dirty + bytes_queued, bytes_max, bytes_queued }, host))
}

impl RealFile {
    fn read_blocking_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        loop {
            match self.file.read_at(buf, position) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl DiskFile for RealFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        Submitted::Done(write_all_at(self.file.as_fd(), position, parts))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        match self.read_cached_at(buf, position)? {
            Some(read) if read == buf.len() => Ok(read),
            _ => run_blocking(|| self.read_blocking_at(buf, position)),
        }
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        if self.supports_cached_reads.load(Relaxed) {
            match os::read_cached_at(self.file.as_fd(), buf, position) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    self.supports_cached_reads.store(false, Relaxed);
                }
                read => return read,
            }
        }
        // Treat the data as cached, or every read would take the slow path.
        self.read_blocking_at(buf, position).map(|n| Some(n).filter(|n| *n > 0 || buf.is_empty()))
    }

    fn read_passing_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let file = self.file.as_fd();
        // Aligned steps leave no partly read pages behind, which the eviction would skip.
        let len = buf.len().min((BACKGROUND_READ_BYTES - position % BACKGROUND_READ_BYTES) as usize);
        let buf = &mut buf[..len];
        // Even a failed read from the page cache starts readahead. If this hint or the eviction fails, the data
        // stays cached for a while.
        let _ = os::disable_readahead(file);
        if let Ok(Some(read)) = self.read_cached_at(buf, position)
            && read == buf.len()
        {
            return Ok(read);
        }
        let read = self.read_blocking_at(buf, position)?;
        let _ = os::evict_from_page_cache(file, position, len as u64);
        Ok(read)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> Submitted<()> {
        Submitted::Done(run_blocking(|| self.file.sync_data()))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        run_blocking(|| self.file.set_len(len))
    }

    fn preallocate(&self, from: u64, len: u64) -> io::Result<()> {
        os::preallocate(self.file.as_fd(), from, len)
    }

    fn start_writeback(&self, from: u64, len: u64) {
        // This is only a hint. The next sync reports any error that prevents the write.
        let _ = os::start_writeback(self.file.as_fd(), from, len);
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn owns(&self, bytes: u64) -> io::Result<bool> {
        let metadata = self.file.metadata()?;
        // A copy-on-write file system may count blocks only after it has written them out.
        Ok(metadata.len() >= bytes || metadata.blocks().saturating_mul(BLOCK_BYTES) >= bytes)
    }
}

/// Syncs a directory. Returns `false`, not an error, if the file system does not support syncing directories.
fn sync_dir(dir: &Path) -> io::Result<bool> {
    let dir = File::open(dir)?;
    match run_blocking(|| dir.sync_all()) {
        Ok(()) => Ok(true),
        Err(error) if os::is_unsupported(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes all of `parts` at `position`. This usually takes one `pwritev` call, and more only after a short
/// write.
fn write_all_at(fd: BorrowedFd<'_>, position: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
    let total: usize = parts.iter().map(|p| p.len()).sum();
    let mut written = os::write_vectored_at(fd, parts, position)?;
    while written < total {
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let mut rest: Vec<IoSlice<'_>> = parts.iter().map(|p| IoSlice::new(p)).collect();
        let mut rest = &mut rest[..];
        IoSlice::advance_slices(&mut rest, written);
        let more = os::write_vectored_at(fd, rest, position + written as u64)?;
        if more == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        written += more;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::{read_all, read_exact_at, replace_file, with_uncached_reads};

    #[test]
    fn appended_parts_are_consecutive_and_readable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = RealDisk.open(&path, OpenMode::CreateNew).unwrap();
        let parts: Vec<Vec<u8>> = (0..3000u32).map(|i| i.to_be_bytes().to_vec()).collect();
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|p| IoSlice::new(p)).collect();
        file.append(2, &slices).now().unwrap();
        assert_eq!(file.len().unwrap(), 2 + 12_000);
        let bytes = read_all(&RealDisk, &path, 1 << 20).unwrap();
        assert_eq!(bytes[2..], parts.concat()[..]);
        assert!(
            read_all(&RealDisk, &path, 100).is_err(),
            "a file over the limit is rejected before it is read"
        );
    }

    #[test]
    fn a_replaced_file_has_the_new_content_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("small");
        replace_file(&RealDisk, &path, b"a long first version").unwrap();
        replace_file(&RealDisk, &path, b"second").unwrap();
        assert_eq!(read_all(&RealDisk, &path, 100).unwrap(), b"second");
        replace_file(&RealDisk, &path, b"a longer third version").unwrap();
        assert_eq!(read_all(&RealDisk, &path, 100).unwrap(), b"a longer third version");
        let names = RealDisk.list(dir.path()).unwrap().into_iter().map(|entry| entry.name);
        assert!(names.eq(["small", "small.new"]), "the next version will be written to small.new");
    }

    #[test]
    fn background_reads_are_small_and_add_up_to_the_requested_range() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        let content: Vec<u8> = (0..200_000u32).flat_map(u32::to_be_bytes).collect();
        file.write_now(0, &content).unwrap();
        let file = with_uncached_reads(file);
        let mut buf = vec![0; content.len() - 10];
        assert_eq!(file.read_at(&mut buf, 10).unwrap() as u64, BACKGROUND_READ_BYTES - 10);
        read_exact_at(&*file, &mut buf, 10).unwrap();
        assert_eq!(buf, content[10..]);
    }

    #[test]
    fn second_lock_fails_until_the_first_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let first = RealDisk.lock(&path).unwrap();
        assert_eq!(RealDisk.lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(first);
        RealDisk.lock(&path).unwrap();
    }

    #[test]
    fn cached_read_past_the_end_returns_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_now(0, b"abc").unwrap();
        let mut buf = [0; 8];
        // Linux 5.9 and 5.10 also give this result in the middle of a file, so the caller must fall back to a
        // blocking read.
        assert_eq!(file.read_cached_at(&mut buf, 3).unwrap(), None);
        assert_eq!(file.read_at(&mut buf, 3).unwrap(), 0);
    }

    #[test]
    fn unsupported_directory_sync_is_distinguished_from_failure() {
        let dir = tempfile::tempdir().unwrap();
        assert!(RealDisk.syncs_dirs(dir.path()).unwrap());
        // The kernel's virtual file systems have nothing to sync.
        assert!(!RealDisk.syncs_dirs(Path::new("/proc/self")).unwrap());
        RealDisk.sync_dir(Path::new("/proc/self")).now().unwrap();
        assert!(RealDisk.sync_dir(&dir.path().join("none")).now().is_err());
    }

    #[test]
    fn preallocation_does_not_change_the_length() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        match file.preallocate(0, 1 << 20) {
            Ok(()) | Err(_) => assert_eq!(file.len().unwrap(), 0),
        }
        assert!(RealDisk.space(dir.path()).unwrap().available > 0);
    }
}

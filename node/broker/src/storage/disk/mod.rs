//! The disk interface of the storage layer. All file access goes through it, including recovery and
//! checkpoints.
//!
//! The same storage code runs on two implementations: [`RealDisk`] uses the operating system's files, and the
//! simulated disk loses, tears and reorders unsynced writes. Both follow this contract:
//!
//! - Reads see a written byte immediately (through the page cache). The byte is certain to survive a power loss
//!   only after a `sync` has returned `Ok`. Until then, any subset of the writes may survive, in any order, and
//!   torn at sector boundaries.
//! - A created, renamed or removed name is certain to survive a power loss only after [`Disk::sync_dir`] on its
//!   directory.
//! - After a failed sync, the unsynced bytes are lost although reads still see them. The caller must not trust
//!   that file again, and a second sync that succeeds proves nothing (ST-01).
//! - [`Submitted::Pending`] means that the operation is accepted, ordered and visible to reads, but its result
//!   arrives later as a [`Completion`]. Only appends and syncs can be pending, because they are the operations
//!   that wait for a slow device.

mod cgroup;
mod device;
mod in_flight;
mod page_cache;
mod queue_limit;
mod real;
mod spare;
mod uncached;
mod writeback;

pub use device::BlockDevice;
pub(crate) use in_flight::InFlightDiskOps;
pub use real::RealDisk;
pub use spare::{SPARE_SPACE_FILE, SpareBytes, SpareSpace, is_full};
pub(crate) use uncached::with_uncached_reads;
pub use writeback::WritebackWorker;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

/// Identifies a pending disk operation. Unique within one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// The return value of a disk operation that a slow device may complete asynchronously.
#[derive(Debug)]
#[must_use = "ignoring an I/O error loses data"]
pub enum Submitted<T, E = io::Error> {
    /// The operation has completed with this result.
    Done(Result<T, E>),
    /// The operation is accepted and ordered. [`Disk::completions`] delivers its result later.
    Pending(OpId),
}

impl<T> Submitted<T> {
    /// Returns the result for a caller that cannot handle a later completion. A pending operation becomes a
    /// `WouldBlock` error.
    pub fn now(self) -> io::Result<T> {
        match self {
            Self::Done(result) => result,
            Self::Pending(_) => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl Submitted<()> {
    /// Returns the result if it is known, and `Ok` if the operation is pending. Use this only for data that can
    /// be rebuilt.
    pub fn now_or_later(self) -> io::Result<()> {
        match self {
            Self::Done(result) => result,
            Self::Pending(_) => Ok(()),
        }
    }
}

/// The result of a disk operation that returned [`Submitted::Pending`].
#[derive(Debug)]
pub struct Completion {
    /// The id of the operation that completed.
    pub id: OpId,
    /// The result of the operation.
    pub result: io::Result<()>,
}

/// The mode in which [`Disk::open`] opens a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a new file, and fails if the name already exists.
    CreateNew,
    /// Creates a new file, or truncates an existing file to zero length.
    CreateEmpty,
}

/// The type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A directory.
    Dir,
}

/// A file or subdirectory in a directory listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The entry's name, without the directory path.
    pub name: String,
    pub kind: EntryKind,
    /// The file's length in bytes. 0 for a directory.
    pub len: u64,
    /// The bytes allocated to the file on the device, which may be less or more than its length.
    pub allocated: u64,
}

/// The size and the free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The size of the file system in bytes.
    pub total: u64,
    /// The bytes that an unprivileged process can still use.
    pub available: u64,
}

/// The amount of dirty page cache: data that was written to memory but has not reached a device yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirtyMemory {
    /// The dirty bytes of all processes on the host or in the cgroup, including those that are being written
    /// back (`bytes_queued`).
    pub bytes: u64,
    /// The number of dirty bytes at which the kernel starts background writeback.
    pub bytes_max: u64,
    /// The dirty bytes that the devices are already writing.
    pub bytes_queued: u64,
}

impl DirtyMemory {
    /// Returns whether `self` has used a larger fraction of its dirty memory limit than `other`.
    pub(crate) fn is_nearer_to_limit(&self, other: &Self) -> bool {
        let scaled = |memory: &Self, max: u64| u128::from(memory.bytes) * u128::from(max);
        scaled(self, other.bytes_max) > scaled(other, self.bytes_max)
    }
}

/// A guard that holds a directory's lock until it is dropped.
pub trait DirLock: Debug + Send + Sync {}

/// The file system operations that storage needs. The trait is object-safe, and a node holds one
/// `Arc<dyn Disk>`.
pub trait Disk: Debug + Send + Sync {
    /// Opens or creates the file at `path`, as `mode` specifies.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens or creates a file that is never synced, and whose content need not survive a power loss.
    fn open_volatile(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        match self.open(path, OpenMode::Write) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.open(path, OpenMode::CreateNew),
            opened => opened,
        }
    }

    /// Renames a file or directory, replacing a file of the new name atomically.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Atomically swaps the names of two files. Not every file system supports this.
    fn exchange(&self, first: &Path, second: &Path) -> io::Result<()> {
        let _ = (first, second);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Unlinks a file. Open handles remain readable.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory whose parent exists. Fails with `AlreadyExists` if the directory exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Like [`Self::create_dir`], but not even the owner's group may enter the directory, provided that the file system
    /// has permissions.
    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir(path)
    }

    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// Returns the directory's regular files and subdirectories, sorted by name. Omits other entries, such as
    /// symbolic links. Also omits names that are not UTF-8, because Highwater never creates them.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    /// Makes the names in a directory durable, if the file system supports that ([`Disk::syncs_dirs`]).
    fn sync_dir(&self, dir: &Path) -> Submitted<()>;

    /// Returns whether the file system that contains `dir` supports syncing directories. Some do not, such as
    /// those that a virtual machine shares with its host. They give no guarantee that a name survives a power
    /// loss.
    fn syncs_dirs(&self, dir: &Path) -> io::Result<bool> {
        let _ = dir;
        Ok(true)
    }

    /// Returns the size and the free space of the file system that contains `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// Returns the bytes of the file system that are free, but that an unprivileged process cannot use.
    fn reserved_bytes(&self, _path: &Path) -> io::Result<u64> {
        Ok(0)
    }

    /// Returns the amount of dirty page cache, or `None` if the system does not report it.
    fn dirty_memory(&self) -> Option<DirtyMemory> {
        None
    }

    /// Returns the device that holds `path`, or `None` if the system does not name one.
    fn block_device(&self, _path: &Path) -> Option<BlockDevice> {
        None
    }

    /// Takes an exclusive inter-process lock on the file at `path`, and creates the file if needed. Fails with
    /// `WouldBlock` if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;

    /// Returns an id that changes whenever all unsynced bytes may have been lost. On a real machine, this is
    /// the boot id. Empty if the system provides none.
    fn page_cache_id(&self) -> io::Result<String>;

    /// Like [`Disk::page_cache_id`], but the id also changes if only the files next to `marker_file` may have
    /// lost unsynced bytes, because they were remounted or copied. `marker_file` must never be modified. The id
    /// is empty if the system cannot provide one.
    ///
    /// If only the process crashed, the page cache is intact and the id is unchanged, so recovery can be
    /// stricter.
    fn page_cache_id_beside(&self, marker_file: &Path) -> io::Result<String> {
        let _ = marker_file;
        self.page_cache_id()
    }

    /// Returns the inode number of the file at `path`, or `None` if the disk cannot provide one.
    fn inode(&self, path: &Path) -> Option<u64> {
        let _ = path;
        None
    }

    /// Returns when the file at `path` was last written, in milliseconds since 1970, or `None` if that is unknown.
    /// Without it, the default retention of a reopened log counts from the records' timestamps.
    fn modified_ms(&self, _path: &Path) -> Option<i64> {
        None
    }

    /// Returns a view of this disk that never uses the space reserved for a full disk ([`SpareSpace`]), for
    /// work that can be postponed. Returns `None` if this disk reserves no space.
    fn without_spare_room(&self) -> Option<Arc<dyn Disk>> {
        None
    }

    /// Sleeps briefly while the space of a removed file is freed, which some file systems do only with their
    /// next write. Returns `false`, without sleeping, once the caller should give up. `attempts` is the number
    /// of earlier calls in this wait.
    fn waits_for_room(&self, attempts: u32) -> bool {
        let _ = attempts;
        false
    }

    /// Appends to `out` the results of the pending operations that have completed since the last call.
    fn completions(&self, out: &mut Vec<Completion>) {
        let _ = out;
    }
}

/// An open file. Every read and write takes an explicit position; there is no cursor.
#[allow(clippy::len_without_is_empty)] // a length query that can fail, not a container
pub trait DiskFile: Debug + Send + Sync {
    /// Writes `parts` consecutively at `position`. Either all bytes are written, or the result is an error and
    /// the content of that range is unknown.
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()>;

    /// Reads into `buf` from `position`. Returns the number of bytes read, which is 0 at the end of the file.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Like [`DiskFile::read_at`], but reads only from the page cache. Returns `None` if the bytes are not
    /// cached or are past the end of the file. If the system cannot report what is cached, the bytes are
    /// assumed to be cached.
    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.read_at(buf, position).map(Some)
    }

    /// Like [`DiskFile::read_at`], but does not leave previously uncached bytes in the page cache. Intended for
    /// large background reads, and may return fewer bytes than the file has.
    /// Falls back to a normal read if the system does not support this.
    fn read_passing_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }

    /// Like [`DiskFile::append`], but returns the final result instead of leaving the write pending. Used for
    /// small files and background work. The default implementation fails with `WouldBlock` if the append is
    /// pending.
    fn write_now(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.append(position, &[IoSlice::new(bytes)]).now()
    }

    /// Like [`DiskFile::sync`], but returns the final result instead of leaving the sync pending. The default
    /// implementation fails with `WouldBlock` if the sync is pending.
    fn sync_now(&self) -> io::Result<()> {
        self.sync().now()
    }

    /// Returns the file's length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Makes the file's bytes and length durable, but not its name (see [`Disk::sync_dir`]).
    fn sync(&self) -> Submitted<()>;

    /// Truncates the file to `len` bytes, or extends it with zeroes.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// Reserves blocks without changing the file's length. This is only a hint: an error just means that the
    /// reservation failed.
    fn preallocate(&self, from: u64, len: u64) -> io::Result<()> {
        let _ = (from, len);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns whether this file occupies at least `bytes` bytes of the disk, judged by its allocated blocks or
    /// its length. Callers use it to verify a preallocation, which a copy-on-write file system such as ZFS may
    /// accept without reserving anything.
    fn owns(&self, bytes: u64) -> io::Result<bool> {
        let _ = bytes;
        Ok(true)
    }

    /// Requests that the kernel start writing a range to the device. This is only a hint, and guarantees no
    /// durability. Blocks while the device's queue is full.
    fn start_writeback(&self, from: u64, len: u64) {
        let _ = (from, len);
    }

    /// Returns the file descriptor for `sendfile`, or `None` if the file has none.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// Reads exactly `buf.len()` bytes at `position`. Fails with `UnexpectedEof` if the file ends earlier.
pub fn read_exact_at(file: &dyn DiskFile, mut buf: &mut [u8], mut position: u64) -> io::Result<()> {
    while !buf.is_empty() {
        match file.read_at(buf, position)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                buf = &mut buf[n..];
                position += n as u64;
            }
        }
    }
    Ok(())
}

/// Reads an entire file. Fails with `InvalidData` if it is longer than `len_max` bytes.
pub fn read_all(disk: &dyn Disk, path: &Path, len_max: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = file.len()?;
    if len > len_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} is larger than {len_max} bytes", path.display()),
        ));
    }
    let mut bytes = vec![0; usize::try_from(len).expect("bounded by len_max, which fits memory")];
    read_exact_at(&*file, &mut bytes, 0)?;
    Ok(bytes)
}

/// The size of the buffer that [`copy_file`] uses.
const COPY_BYTES: usize = 1 << 20;

/// Copies a file to a new file and syncs the content. The caller must sync the directory to make the new name
/// durable.
pub fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (disk.open(from, OpenMode::Read)?, disk.open(to, OpenMode::CreateNew)?);
    let mut buffer = vec![0; COPY_BYTES];
    let mut position = 0;
    loop {
        let n = from.read_at(&mut buffer, position)?;
        if n == 0 {
            return to.sync_now();
        }
        to.write_now(position, &buffer[..n])?;
        position += n as u64;
    }
}

/// The minimum space that [`replace_file`] preallocates for a file: one block on most file systems.
const SMALL_FILE_BYTES: u64 = 4096;

/// Atomically replaces the content of a small file, so that a crash leaves either the old or the new content
/// intact. Writes a temporary file, syncs it, swaps the names and syncs the directory.
///
/// The two files alternate if the file system can swap names: the previous content stays under the extension
/// `.new`, and the next call overwrites it. The function also tries to preallocate space for each file to grow,
/// so that later calls can succeed on a full disk.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let file = match disk.open(&temp_path, OpenMode::Write) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            disk.open(&temp_path, OpenMode::CreateEmpty)?
        }
        existing => {
            // Until the previous swap of names is durable, a power loss could make this file the current one
            // again.
            disk.sync_dir(dir).now()?;
            existing?
        }
    };
    let (len, len_before) = (content.len() as u64, file.len()?);
    let reserved_bytes = (2 * len).max(SMALL_FILE_BYTES);
    file.write_now(0, content)?;
    if len < len_before {
        file.truncate(len)?;
    }
    if len != len_before {
        // Preallocation is best effort, and fails on a full disk.
        let _ = file.preallocate(0, reserved_bytes);
    }
    file.sync_now()?;
    drop(file);
    if let Err(error) = disk.exchange(&temp_path, path) {
        disk.rename(&temp_path, path)?;
        if error.kind() != io::ErrorKind::NotFound {
            // The file system cannot swap names. A new file takes over the space that the rename has freed.
            let next = disk.open(&temp_path, OpenMode::CreateEmpty);
            let _ = next.and_then(|next| next.preallocate(0, reserved_bytes));
        }
    }
    disk.sync_dir(dir).now()
}

//! `SimDisk`, the disk of one simulated machine: its files, directories, fault injection and crash behaviour.

mod snapshot;

pub use snapshot::DiskSnapshot;

use super::directory::{DirChange, DirTarget, SimDir};
use super::faults::{DiskFaults, LOW_FREE_BYTES};
use super::file::Inode;
use super::volatile::VolatileFile;
use highwater_broker::storage::disk::{
    Completion, DirEntry, DirLock, Disk, DiskFile, EntryKind, OpId, OpenMode, Space, Submitted,
};
use highwater_core::random::SplitMix64;
use highwater_core::sorted::{SortedMap, SortedSet};
use parking_lot::{Mutex, MutexGuard};
use std::io::{self, IoSlice};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// The simulated disk's own random number generator.
#[derive(Clone, Debug)]
pub(super) struct DiskRng(SplitMix64);

impl DiskRng {
    pub(super) fn below(&mut self, n: u64) -> u64 {
        self.0.next_u64() % n
    }

    /// Returns `true` with a probability of `permille` / 1000. A rate of 0 consumes no random number, so a
    /// disabled fault does not shift the random sequence.
    fn happens(&mut self, permille: u32) -> bool {
        permille > 0 && self.below(1000) < u64::from(permille)
    }
}

/// A kind of disk operation that changes the disk's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    /// Writes to, preallocates or truncates a file.
    Write,
    /// Syncs a file or directory.
    Sync,
    /// Creates or renames a file or directory.
    Name,
    /// Removes a file or directory.
    Remove,
}

impl DiskOperation {
    /// All kinds of disk operation.
    pub const ALL: [Self; 4] = [Self::Write, Self::Sync, Self::Name, Self::Remove];
}

/// The files and directories of a simulated machine, both on the device and in the page cache.
#[derive(Clone, Debug)]
struct DiskContents {
    inodes: SortedMap<u64, Inode>,
    dirs: SortedMap<u64, SimDir>,
    next_inode: u64,
    volatile: SortedMap<PathBuf, Vec<u8>>,
}

const ROOT: u64 = 0;

/// The directory of the metadata log. Appends to its files always complete synchronously.
const METADATA_LOG_DIR: &str = "__cluster_metadata-0";

/// The state of a simulated disk. It outlives restarts of the node: the `SimDisk` handles of all the node's
/// processes share it.
#[derive(Debug)]
struct SimDiskState {
    rng: DiskRng,
    faults: DiskFaults,
    /// Whether the disk reports little free space. Writes still succeed.
    is_low: bool,
    /// Whether faults that can make a log fail were active at any time since the node's last restart.
    may_have_failed_logs: bool,
    /// Directories with an inode number up to this one cannot be renamed, which simulates overlayfs.
    last_unrenamable_dir: u64,
    contents: DiskContents,
    /// A copy of the disk's contents at a scheduled crash point (the freeze). The node restarts from this copy,
    /// so later changes are lost. `None` until that point is reached.
    frozen: Option<Box<DiskContents>>,
    freeze_at: Option<u64>,
    /// A scheduled crash point, at which the disk's contents are frozen for the next restart: the kind of
    /// operation that triggers it, and how many operations of that kind to skip first.
    freeze_after_kind: Option<(DiskOperation, u64)>,
    op_count: u64,
    incarnation: u64,
    boot: u64,
    pending: Vec<(OpId, io::Result<()>)>,
    next_op: u64,
    locks: SortedMap<String, u64>,
}

/// Identifies a byte of a file that was corrupted on the device, so that `SimDisk::has_corruption` can check
/// whether it is still corrupt.
#[derive(Clone, Debug)]
pub struct BitCorruption {
    path: PathBuf,
    inode: u64,
    position: usize,
    byte: u8,
}

/// A handle to a simulated node's disk, valid for one incarnation (one run of the node's process, from start to
/// crash).
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<SimDiskState>>,
    incarnation: u64,
}

impl SimDisk {
    /// Creates an empty disk whose random behaviour is determined by `seed`.
    pub fn new(seed: u64) -> Self {
        let dirs = SortedMap::from([(ROOT, SimDir::default())]);
        let state = SimDiskState {
            rng: DiskRng(SplitMix64::new(seed)),
            faults: DiskFaults::default(),
            is_low: false,
            may_have_failed_logs: false,
            last_unrenamable_dir: ROOT,
            contents: DiskContents {
                inodes: SortedMap::new(),
                dirs,
                next_inode: ROOT + 1,
                volatile: SortedMap::new(),
            },
            frozen: None,
            freeze_at: None,
            freeze_after_kind: None,
            op_count: 0,
            incarnation: 0,
            boot: 0,
            pending: Vec::new(),
            next_op: 0,
            locks: SortedMap::new(),
        };
        Self { state: Arc::new(Mutex::new(state)), incarnation: 0 }
    }

    /// Replaces the disk's fault settings.
    pub fn inject(&self, faults: DiskFaults) {
        let mut state = self.state();
        state.may_have_failed_logs |= faults.may_fail_logs();
        state.last_unrenamable_dir =
            if faults.has_unrenamable_dirs { state.contents.next_inode } else { ROOT };
        state.faults = faults;
    }

    /// Returns the disk's fault settings.
    pub fn faults(&self) -> DiskFaults {
        self.state().faults.clone()
    }

    /// Sets whether the disk reports less free space than `highwater.disk.free.bytes.min`, instead of its
    /// actual free space.
    pub fn set_low(&self, is_low: bool) {
        self.state().is_low = is_low;
    }

    /// Returns the number of state-changing operations performed so far.
    pub fn op_count(&self) -> u64 {
        self.state().op_count
    }

    /// Returns the number of bytes that files occupy on the disk.
    pub fn used_bytes(&self) -> u64 {
        self.state().contents.used_bytes() as u64
    }

    /// Freezes the disk after `op_count` more operations. The running process still sees the effects of later
    /// operations, but the node restarts from the contents at the freeze. Tests use this to place a crash
    /// between any two operations.
    pub fn freeze_after(&self, op_count: u64) {
        let mut state = self.state();
        state.freeze_at = Some(state.op_count + op_count);
        state.freeze_if_due();
    }

    /// Schedules a crash point: the disk skips `skip_count` operations of the kind `operation`, and saves its
    /// contents right after the next one. The node keeps running, but its next restart discards all later
    /// changes. See [`SimDisk::freeze_after`].
    pub fn freeze_after_kind(&self, operation: DiskOperation, skip_count: u64) {
        self.state().freeze_after_kind = Some((operation, skip_count));
    }

    /// Cancels a crash point that `freeze_after` or `freeze_after_kind` scheduled and that the disk has not
    /// reached yet.
    pub fn cancel_freeze(&self) {
        let mut state = self.state();
        (state.freeze_at, state.freeze_after_kind) = (None, None);
    }

    /// Whether the disk has reached a scheduled crash point (see `freeze_after`), so that the node's next
    /// restart discards all further changes.
    pub fn is_frozen(&self) -> bool {
        self.state().frozen.is_some()
    }

    /// Whether append or sync errors are currently being injected, or the disk's capacity is limited.
    pub fn is_failing(&self) -> bool {
        let faults = self.faults();
        faults.append_error_permille > 0 || faults.sync_error_permille > 0 || faults.capacity_bytes.is_some()
    }

    /// Whether faults that can make a log fail were active at any time since the node's last restart. If so,
    /// the simulator's invariant checks tolerate failed logs.
    pub fn may_have_failed_logs(&self) -> bool {
        self.state().may_have_failed_logs
    }

    /// Simulates a process crash, which the page cache survives. Returns the handle for the next incarnation;
    /// changes through the old handle no longer have any effect.
    #[must_use]
    pub fn kill(&self) -> Self {
        self.next_incarnation(|_| {})
    }

    /// Simulates a power loss, in which any unsynced change may be lost. Returns the handle for the next
    /// incarnation.
    #[must_use]
    pub fn power_cut(&self) -> Self {
        self.next_incarnation(|state| {
            state.boot += 1;
            let SimDiskState { contents, rng, .. } = state;
            contents.inodes.values_mut().for_each(|inode| inode.lose_power(rng));
            contents.dirs.values_mut().for_each(|dir| dir.lose_power(rng));
        })
    }

    fn next_incarnation(&self, apply_loss: impl FnOnce(&mut SimDiskState)) -> Self {
        let mut state = self.state();
        if let Some(frozen) = state.frozen.take() {
            state.contents = *frozen;
        }
        (state.freeze_at, state.freeze_after_kind) = (None, None);
        state.pending.clear();
        state.locks.clear();
        apply_loss(&mut state);
        state.contents.inodes.values_mut().for_each(Inode::evict_corrupted);
        state.incarnation += 1;
        state.may_have_failed_logs = state.faults.may_fail_logs();
        Self { state: self.state.clone(), incarnation: state.incarnation }
    }

    /// Flips one bit of a file on the device. The page cache keeps the intact byte until the process ends.
    pub fn corrupt_on_device(&self, path: &Path, position: u64, bit: u32) -> io::Result<BitCorruption> {
        let mut state = self.state();
        let (inode, position) = (state.contents.file(path)?, position as usize);
        let byte = state
            .contents
            .inode_mut(inode)
            .corrupt_on_device(position, bit)
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(BitCorruption { path: path.to_owned(), inode, position, byte })
    }

    /// Whether the corrupted file still exists at its path and still has the corrupted byte on the device.
    pub fn has_corruption(&self, corruption: &BitCorruption) -> bool {
        let contents = &self.state().contents;
        contents.file(&corruption.path).is_ok_and(|inode| {
            inode == corruption.inode
                && contents.inodes[&inode].device_byte(corruption.position) == Some(corruption.byte)
        })
    }

    /// Copies a file's contents from the page cache into `into`, bypassing fault injection. A missing file
    /// reads as empty.
    pub fn peek(&self, path: &Path, into: &mut Vec<u8>) {
        let contents = &self.state().contents;
        into.clear();
        into.extend_from_slice(contents.file(path).map_or(&[], |inode| contents.inodes[&inode].bytes()));
    }

    /// Flips one bit of a file, both on the device and in the page cache.
    pub fn flip_bit(&self, path: &Path, position: u64, bit: u32) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.contents.file(path)?;
        state.contents.inode_mut(inode).flip_bit(position as usize, bit);
        Ok(())
    }

    /// Calls `work` with the contents of the volatile file at `path`, a file that is never synced and bypasses
    /// fault injection. The handle of a crashed process gets an empty scratch buffer instead.
    pub(super) fn with_volatile<T>(&self, path: &Path, work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut state = self.state();
        if state.incarnation != self.incarnation {
            return work(&mut Vec::new());
        }
        work(state.contents.volatile.entry(path.to_owned()).or_default())
    }

    fn state(&self) -> MutexGuard<'_, SimDiskState> {
        self.state.lock()
    }

    /// Runs `change` on the disk's state, counts the operation, and saves the contents for the next restart if
    /// a scheduled crash point is reached. For the handle of a crashed process, does nothing and returns
    /// `T::default()`.
    fn mutate<T: Default>(
        &self,
        operation: DiskOperation,
        change: impl FnOnce(&mut SimDiskState) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.state();
        if state.incarnation != self.incarnation {
            return Ok(T::default());
        }
        let result = change(&mut state);
        state.op_count += 1;
        match &mut state.freeze_after_kind {
            Some((kind, 0)) if *kind == operation => state.freeze_at = Some(0),
            Some((kind, skip_count)) if *kind == operation => *skip_count -= 1,
            _ => {}
        }
        state.freeze_if_due();
        result
    }

    fn file(&self, path: &Path, inode: u64) -> Arc<dyn DiskFile> {
        // The controller cannot handle appends that complete asynchronously.
        let has_synchronous_appends = path.components().any(|part| part.as_os_str() == METADATA_LOG_DIR);
        Arc::new(SimFile { disk: self.clone(), inode, has_synchronous_appends })
    }
}

impl SimDiskState {
    fn freeze_if_due(&mut self) {
        if self.frozen.is_none() && self.freeze_at.is_some_and(|threshold| self.op_count >= threshold) {
            self.frozen = Some(Box::new(self.contents.clone()));
        }
    }

    /// Returns the remaining capacity in bytes, or `usize::MAX` if the capacity is unlimited.
    fn free_bytes(&self) -> usize {
        let Some(capacity) = self.faults.capacity_bytes else { return usize::MAX };
        usize::try_from(capacity).unwrap_or(usize::MAX).saturating_sub(self.contents.used_bytes())
    }

    /// Returns the number of bytes by which the file `inode` can grow.
    fn free_bytes_for(&self, inode: u64) -> usize {
        let is_reserved = self.faults.has_metadata_reserve && self.contents.is_metadata_file(inode);
        if is_reserved { usize::MAX } else { self.free_bytes() }
    }

    fn submit(&mut self, result: io::Result<()>) -> Submitted<()> {
        if !self.rng.happens(self.faults.slow_permille) {
            return Submitted::Done(result);
        }
        self.next_op += 1;
        let id = OpId(self.next_op);
        self.pending.push((id, result));
        Submitted::Pending(id)
    }

    fn sync(&mut self, inode: u64) -> io::Result<()> {
        let fails = self.rng.happens(self.faults.sync_error_permille);
        let inode = self.contents.inode_mut(inode);
        if fails {
            inode.fail_sync();
            // The oracles tolerate data lost in a failed sync. Clear the volatile files, so that the node does
            // not report the loss as corruption.
            self.contents.volatile.clear();
            let kind = if self.faults.is_sync_error_disk_full {
                io::ErrorKind::StorageFull
            } else {
                io::ErrorKind::Other
            };
            return Err(io::Error::new(kind, "injected sync error"));
        }
        inode.sync();
        Ok(())
    }

    fn append(&mut self, inode: u64, position: usize, bytes: &[u8]) -> io::Result<()> {
        let free_bytes = self.free_bytes_for(inode);
        let needed = (position + bytes.len()).saturating_sub(self.contents.inode_mut(inode).allocated());
        if needed > free_bytes {
            let fits = bytes.len() - (needed - free_bytes).min(bytes.len());
            self.contents.inode_mut(inode).write(position, &bytes[..fits]);
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.rng.happens(self.faults.append_error_permille) {
            let part = self.rng.below(bytes.len() as u64 + 1) as usize;
            self.contents.inode_mut(inode).write(position, &bytes[..part]);
            return Err(io::Error::other("injected write error"));
        }
        self.contents.inode_mut(inode).write(position, bytes);
        Ok(())
    }
}

impl DiskContents {
    /// Returns the bytes allocated to files that have a directory entry. Unlinked files do not count, even if
    /// they are still open.
    fn used_bytes(&self) -> usize {
        let names = self.dirs.values().flat_map(|dir| dir.visible.values());
        let files: SortedSet<u64> = names
            .filter_map(|node| if let DirTarget::File(inode) = node { Some(*inode) } else { None })
            .collect();
        files.iter().map(|inode| self.inodes[inode].allocated()).sum()
    }

    /// Whether the file `inode` is in the directory of the metadata log.
    fn is_metadata_file(&self, inode: u64) -> bool {
        self.dirs.values().any(|parent| match parent.visible.get(METADATA_LOG_DIR) {
            Some(DirTarget::Dir(dir)) => {
                self.dirs[dir].visible.values().any(|it| *it == DirTarget::File(inode))
            }
            Some(DirTarget::File(_)) | None => false,
        })
    }

    fn inode_mut(&mut self, inode: u64) -> &mut Inode {
        self.inodes.get_mut(&inode).expect("inodes are never removed while they have a name or a handle")
    }

    fn dir_mut(&mut self, dir: u64) -> &mut SimDir {
        self.dirs.get_mut(&dir).expect("a directory node has its directory")
    }

    fn lookup(&self, path: &Path) -> io::Result<DirTarget> {
        let mut node = DirTarget::Dir(ROOT);
        for component in path.components() {
            let Component::Normal(name) = component else { continue };
            let DirTarget::Dir(dir) = node else { return Err(io::ErrorKind::NotADirectory.into()) };
            let name = name.to_str().ok_or(io::ErrorKind::InvalidInput)?;
            node = *self.dirs[&dir].visible.get(name).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(node)
    }

    fn dir(&self, path: &Path) -> io::Result<u64> {
        match self.lookup(path)? {
            DirTarget::Dir(dir) => Ok(dir),
            DirTarget::File(_) => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    fn file(&self, path: &Path) -> io::Result<u64> {
        match self.lookup(path)? {
            DirTarget::File(inode) => Ok(inode),
            DirTarget::Dir(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn parent(&self, path: &Path) -> io::Result<(u64, String)> {
        let dir = self.dir(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
        let name = path.file_name().and_then(|n| n.to_str()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok((dir, name.to_owned()))
    }

    fn allocate_inode(&mut self) -> u64 {
        self.next_inode += 1;
        self.next_inode
    }

    fn create(&mut self, path: &Path) -> io::Result<u64> {
        let (dir, name) = self.parent(path)?;
        let inode = self.allocate_inode();
        self.inodes.insert(inode, Inode::default());
        self.dir_mut(dir).apply_change(DirChange::Add(name, DirTarget::File(inode)));
        Ok(inode)
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    inode: u64,
    /// Whether appends always complete at once, instead of sometimes returning `Submitted::Pending`.
    has_synchronous_appends: bool,
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    path: String,
    id: u64,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.locks.get(&self.path) == Some(&self.id) {
            state.locks.remove(&self.path);
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let existing = self.state().contents.file(path);
        let inode = match (mode, existing) {
            (OpenMode::Read | OpenMode::Write, existing) => existing?,
            (OpenMode::CreateNew, Ok(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            (OpenMode::CreateEmpty, Ok(inode)) => {
                self.mutate(DiskOperation::Name, |state| {
                    state.contents.inode_mut(inode).truncate(0);
                    Ok(())
                })?;
                inode
            }
            (_, Err(e)) if e.kind() == io::ErrorKind::NotFound => {
                self.mutate(DiskOperation::Name, |state| state.contents.create(path))?
            }
            (_, Err(e)) => return Err(e),
        };
        Ok(self.file(path, inode))
    }

    fn open_volatile(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(VolatileFile { disk: self.clone(), path: path.to_owned() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.mutate(DiskOperation::Name, |state| {
            let node = state.contents.lookup(from)?;
            if matches!(node, DirTarget::Dir(dir) if dir <= state.last_unrenamable_dir) {
                return Err(io::ErrorKind::CrossesDevices.into());
            }
            if let Ok(DirTarget::Dir(other)) = state.contents.lookup(to)
                && !state.contents.dirs[&other].visible.is_empty()
            {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            let (from_dir, from) = state.contents.parent(from)?;
            let (to_dir, to) = state.contents.parent(to)?;
            if from_dir == to_dir {
                state.contents.dir_mut(from_dir).apply_change(DirChange::Rename(from, to, node));
            } else {
                state.contents.dir_mut(to_dir).apply_change(DirChange::Add(to, node));
                state.contents.dir_mut(from_dir).apply_change(DirChange::Remove(from));
            }
            Ok(())
        })
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        self.mutate(DiskOperation::Name, |state| {
            let nodes = (state.contents.lookup(one)?, state.contents.lookup(other)?);
            let ((dir, one), (other_dir, other)) =
                (state.contents.parent(one)?, state.contents.parent(other)?);
            if dir != other_dir {
                return Err(io::ErrorKind::Unsupported.into());
            }
            state.contents.dir_mut(dir).apply_change(DirChange::Exchange((one, nodes.0), (other, nodes.1)));
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.mutate(DiskOperation::Remove, |state| {
            state.contents.file(path)?;
            let (dir, name) = state.contents.parent(path)?;
            state.contents.dir_mut(dir).apply_change(DirChange::Remove(name));
            Ok(())
        })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.mutate(DiskOperation::Name, |state| {
            if state.contents.lookup(path).is_ok() {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let (dir, name) = state.contents.parent(path)?;
            let new = state.contents.allocate_inode();
            state.contents.dirs.insert(new, SimDir::default());
            state.contents.dir_mut(dir).apply_change(DirChange::Add(name, DirTarget::Dir(new)));
            Ok(())
        })
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.mutate(DiskOperation::Remove, |state| {
            let dir = state.contents.dir(path)?;
            if state.faults.has_unremovable_dirs || !state.contents.dirs[&dir].visible.is_empty() {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            let (parent, name) = state.contents.parent(path)?;
            state.contents.dir_mut(parent).apply_change(DirChange::Remove(name));
            Ok(())
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        let dir = state.contents.dir(dir)?;
        let entries = state.contents.dirs[&dir].visible.iter().map(|(name, node)| match node {
            DirTarget::File(inode) => {
                let inode = &state.contents.inodes[inode];
                let (len, allocated) = (inode.len() as u64, inode.allocated() as u64);
                DirEntry { name: name.clone(), kind: EntryKind::File, len, allocated }
            }
            DirTarget::Dir(_) => DirEntry { name: name.clone(), kind: EntryKind::Dir, len: 0, allocated: 0 },
        });
        Ok(entries.collect())
    }

    fn sync_dir(&self, dir: &Path) -> Submitted<()> {
        Submitted::Done(self.mutate(DiskOperation::Sync, |state| {
            let dir = state.contents.dir(dir)?;
            if state.rng.happens(state.faults.sync_error_permille) {
                return Err(io::Error::other("injected sync error"));
            }
            state.contents.dir_mut(dir).sync();
            Ok(())
        }))
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let state = self.state();
        let total = state.faults.capacity_bytes.unwrap_or(u64::MAX);
        let reported_max = if state.is_low { LOW_FREE_BYTES } else { u64::MAX };
        Ok(Space { total, available: reported_max.min(state.free_bytes() as u64) })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut state = self.state();
        let path = path.display().to_string();
        if state.locks.contains_key(&path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        state.next_op += 1;
        let id = state.next_op;
        state.locks.insert(path.clone(), id);
        Ok(Box::new(SimLock { disk: self.clone(), path, id }))
    }

    fn page_cache_id(&self) -> io::Result<String> {
        Ok(format!("boot-{}", self.state().boot))
    }

    fn completions(&self, out: &mut Vec<Completion>) {
        let mut state = self.state();
        if state.faults.is_stalled || state.incarnation != self.incarnation {
            return;
        }
        let pending = std::mem::take(&mut state.pending);
        for (id, result) in pending {
            if state.rng.below(2) == 0 {
                out.push(Completion { id, result });
            } else {
                state.pending.push((id, result));
            }
        }
    }
}

impl DiskFile for SimFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        let bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let mut submitted = None;
        let result = self.disk.mutate(DiskOperation::Write, |state| {
            let result = state.append(self.inode, position as usize, &bytes);
            submitted = Some(if self.has_synchronous_appends {
                Submitted::Done(result)
            } else {
                state.submit(result)
            });
            Ok(())
        });
        submitted.unwrap_or(Submitted::Done(result))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.disk.state();
        if state.incarnation != self.disk.incarnation {
            return Err(io::Error::other("this incarnation of the node is over"));
        }
        let n = state.contents.inodes[&self.inode].read(buf, position as usize);
        let permille = state.faults.read_flip_permille;
        if n > 0 && state.rng.happens(permille) {
            let index = state.rng.below(n as u64) as usize;
            buf[index] ^= 1 << state.rng.below(8);
        }
        Ok(n)
    }

    /// Simulates page cache misses: a fifth of the positions return `None`, which exercises the callers' path
    /// for uncached reads.
    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        const CACHE_MISS_ONE_IN: u64 = 5;
        if (position / 64 + self.inode).is_multiple_of(CACHE_MISS_ONE_IN) {
            return Ok(None);
        }
        self.read_at(buf, position).map(Some)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.state().contents.inodes[&self.inode].len() as u64)
    }

    fn sync(&self) -> Submitted<()> {
        let mut submitted = None;
        let result = self.disk.mutate(DiskOperation::Sync, |state| {
            let result = state.sync(self.inode);
            submitted = Some(state.submit(result));
            Ok(())
        });
        submitted.unwrap_or(Submitted::Done(result))
    }

    fn write_now(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.mutate(DiskOperation::Write, |state| state.append(self.inode, position as usize, bytes))
    }

    fn sync_now(&self) -> io::Result<()> {
        self.disk.mutate(DiskOperation::Sync, |state| state.sync(self.inode))
    }

    fn preallocate(&self, from: u64, len: u64) -> io::Result<()> {
        self.disk.mutate(DiskOperation::Write, |state| {
            if state.faults.is_copy_on_write {
                return Ok(());
            }
            let end = (from + len) as usize;
            let allocated = state.contents.inode_mut(self.inode).allocated();
            if end.saturating_sub(allocated) > state.free_bytes_for(self.inode) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.contents.inode_mut(self.inode).reserve(end);
            Ok(())
        })
    }

    fn owns(&self, bytes: u64) -> io::Result<bool> {
        let state = self.disk.state();
        Ok(!state.faults.is_copy_on_write || state.contents.inodes[&self.inode].allocated() as u64 >= bytes)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.disk.mutate(DiskOperation::Write, |state| {
            state.contents.inode_mut(self.inode).truncate(len as usize);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests;

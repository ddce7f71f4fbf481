//! Tests of the spare disk space, on a mock copy-on-write disk.

use super::super::{Disk, DiskFile, EntryKind};
use super::*;
use highwater_core::sorted::SortedMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

const BLOCK: u64 = BLOCK_BYTES;

/// A mock copy-on-write disk. It accepts preallocations without reserving anything, stores duplicate and zero
/// blocks for free, and frees the blocks of a removed file only after a delay.
#[derive(Debug, Default)]
struct Copying {
    blocks_max: u64,
    files: Arc<Mutex<SortedMap<PathBuf, Vec<u8>>>>,
    /// The number of blocks of removed files that are not free yet.
    dying: Arc<AtomicU64>,
    moments: AtomicU32,
}

#[derive(Debug)]
struct CopiedFile {
    disk: Arc<Mutex<SortedMap<PathBuf, Vec<u8>>>>,
    path: PathBuf,
    dying: Arc<AtomicU64>,
    blocks_max: u64,
}

/// Returns the number of blocks that `files` occupy, not counting duplicate and zero blocks.
fn taken(files: &SortedMap<PathBuf, Vec<u8>>) -> u64 {
    let blocks = files.values().flat_map(|bytes| bytes.chunks(BLOCK as usize));
    let mut blocks: Vec<_> = blocks.filter(|block| block.iter().any(|byte| *byte != 0)).collect();
    blocks.sort_unstable();
    blocks.dedup();
    blocks.len() as u64
}

impl DiskFile for CopiedFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        let mut files = self.disk.lock();
        let before = files.clone();
        let file = files.get_mut(&self.path).unwrap();
        let end = usize::try_from(position).unwrap();
        file.resize(end.max(file.len()), 0);
        file.truncate(end);
        parts.iter().for_each(|part| file.extend_from_slice(part));
        if taken(&files) + self.dying.load(Relaxed) > self.blocks_max {
            *files = before;
            return Submitted::Done(Err(io::ErrorKind::StorageFull.into()));
        }
        Submitted::Done(Ok(()))
    }

    fn read_at(&self, _buf: &mut [u8], _position: u64) -> io::Result<usize> {
        Ok(0)
    }

    fn read_passing_at(&self, buf: &mut [u8], _position: u64) -> io::Result<usize> {
        Ok(buf.len())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.lock()[&self.path].len() as u64)
    }

    fn sync(&self) -> Submitted<()> {
        Submitted::Done(Ok(()))
    }

    fn truncate(&self, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn preallocate(&self, _from: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn owns(&self, bytes: u64) -> io::Result<bool> {
        Ok(self.len()? >= bytes)
    }
}

impl Disk for Copying {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut files = self.files.lock();
        if !files.contains_key(path) && mode != OpenMode::CreateNew {
            return Err(io::ErrorKind::NotFound.into());
        }
        files.entry(path.to_owned()).or_default();
        let (disk, dying) = (self.files.clone(), self.dying.clone());
        Ok(Arc::new(CopiedFile { disk, path: path.to_owned(), dying, blocks_max: self.blocks_max }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        let before = taken(&files);
        files.remove(path).ok_or(io::ErrorKind::NotFound)?;
        self.dying.fetch_add(before - taken(&files), Relaxed);
        Ok(())
    }

    fn waits_for_room(&self, tries: u32) -> bool {
        self.moments.fetch_add(1, Relaxed);
        if tries == 2 {
            self.dying.store(0, Relaxed);
        }
        tries < 10
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let available = self.blocks_max - taken(&self.files.lock()) - self.dying.load(Relaxed);
        Ok(Space { total: self.blocks_max * BLOCK, available: available * BLOCK })
    }

    fn list(&self, _dir: &Path) -> io::Result<Vec<DirEntry>> {
        let entry = |name: &str| DirEntry { name: name.into(), kind: EntryKind::File, len: 0, allocated: 0 };
        Ok(vec![entry("unused")])
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _dir: &Path) -> Submitted<()> {
        Submitted::Done(Ok(()))
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn DirLock>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn page_cache_id(&self) -> io::Result<String> {
        Ok(String::new())
    }
}

#[test]
fn room_is_kept_where_reservations_hold_nothing() {
    let blocks_max = 128;
    let disk = Arc::new(Copying { blocks_max, ..Copying::default() });
    let room = SpareRoom::new(disk.clone(), Path::new("/data"), SpareBytes::default());
    room.restore();
    let kept = taken(&disk.files.lock());
    assert!(kept > 0, "the spare file exists but occupies no space");
    assert!(room.has_room());
    room.restore();
    assert_eq!(taken(&disk.files.lock()), kept, "it is written once");

    let log = room.disk().open(Path::new("/data/log"), OpenMode::CreateNew).unwrap();
    let block = |n: u64| [n.to_le_bytes(); BLOCK as usize / 8].concat();
    for n in 0..blocks_max - kept {
        log.write_now(n * BLOCK, &block(n + 1)).unwrap();
    }
    assert!(room.has_room() && disk.moments.load(Relaxed) == 0);
    let last = blocks_max - kept;
    log.write_now(last * BLOCK, &block(last + 1)).expect("the spare space absorbs this write");
    assert!(!room.has_room(), "clients are rejected from now on");
    let waited = disk.moments.load(Relaxed);
    assert!(waited > 0, "the space was freed after a delay");
    let mut written = (last + 1..=blocks_max).map(|n| log.write_now(n * BLOCK, &block(n + 1)));
    assert!(written.any(|done| done.is_err()), "the spare space runs out");
    assert_eq!(disk.moments.load(Relaxed), waited, "no writer waits when no release is pending");
}

#[test]
fn whoever_writes_while_another_waits_for_the_room_waits_as_well() {
    let disk = Arc::new(Copying { blocks_max: 64, ..Copying::default() });
    let room = SpareRoom::new(disk.clone(), Path::new("/data"), SpareBytes::default());
    let log = room.disk().open(Path::new("/data/log"), OpenMode::CreateNew).unwrap();
    disk.dying.store(64, Relaxed);
    assert!(log.write_now(0, &[1]).is_err(), "no space was released");
    room.awaited.store(1, Relaxed);
    log.write_now(0, &[1]).expect("another log has released the spare space, which is freed after a delay");
}

#[test]
fn reads_in_the_background_leave_the_page_cache_alone_here_too() {
    let room = SpareRoom::new(Arc::new(Copying::default()), Path::new("/data"), SpareBytes::default());
    let log = room.disk().open(Path::new("/data/log"), OpenMode::CreateNew).unwrap();
    assert_eq!(log.read_passing_at(&mut [0; 3], 0).unwrap(), 3);
}

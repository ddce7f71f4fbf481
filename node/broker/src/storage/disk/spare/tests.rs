//! Tests of the spare disk space, on a mock copy-on-write disk.

use super::super::{Disk, DiskFile, EntryKind};
use super::*;
use highwater_core::sorted::SortedMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

const BLOCK: u64 = BLOCK_BYTES;

/// A mock copy-on-write disk. It accepts preallocations without reserving anything, stores duplicate and zero
/// blocks for free, and frees the blocks of a removed file only after a delay.
#[derive(Debug, Default)]
struct CopyOnWriteDisk {
    blocks_max: u64,
    files: Arc<Mutex<SortedMap<PathBuf, Vec<u8>>>>,
    /// The number of blocks of removed files that are not free yet.
    unfreed_blocks: Arc<AtomicU64>,
    wait_count: AtomicU32,
}

#[derive(Debug)]
struct CopyOnWriteFile {
    disk: Arc<Mutex<SortedMap<PathBuf, Vec<u8>>>>,
    path: PathBuf,
    unfreed_blocks: Arc<AtomicU64>,
    blocks_max: u64,
}

/// Returns the number of blocks that `files` occupy, not counting duplicate and zero blocks.
fn used_blocks(files: &SortedMap<PathBuf, Vec<u8>>) -> u64 {
    let blocks = files.values().flat_map(|bytes| bytes.chunks(BLOCK as usize));
    let mut blocks: Vec<_> = blocks.filter(|block| block.iter().any(|byte| *byte != 0)).collect();
    blocks.sort_unstable();
    blocks.dedup();
    blocks.len() as u64
}

impl DiskFile for CopyOnWriteFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        let mut files = self.disk.lock();
        let before = files.clone();
        let file = files.get_mut(&self.path).unwrap();
        let end = usize::try_from(position).unwrap();
        file.resize(end.max(file.len()), 0);
        file.truncate(end);
        parts.iter().for_each(|part| file.extend_from_slice(part));
        if used_blocks(&files) + self.unfreed_blocks.load(Relaxed) > self.blocks_max {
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

impl Disk for CopyOnWriteDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut files = self.files.lock();
        if !files.contains_key(path) && mode != OpenMode::CreateNew {
            return Err(io::ErrorKind::NotFound.into());
        }
        files.entry(path.to_owned()).or_default();
        let (disk, unfreed_blocks) = (self.files.clone(), self.unfreed_blocks.clone());
        Ok(Arc::new(CopyOnWriteFile {
            disk,
            path: path.to_owned(),
            unfreed_blocks,
            blocks_max: self.blocks_max,
        }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        let before = used_blocks(&files);
        files.remove(path).ok_or(io::ErrorKind::NotFound)?;
        self.unfreed_blocks.fetch_add(before - used_blocks(&files), Relaxed);
        Ok(())
    }

    fn waits_for_room(&self, attempts: u32) -> bool {
        self.wait_count.fetch_add(1, Relaxed);
        if attempts == 2 {
            self.unfreed_blocks.store(0, Relaxed);
        }
        attempts < 10
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let available = self.blocks_max - used_blocks(&self.files.lock()) - self.unfreed_blocks.load(Relaxed);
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
fn spare_space_is_reserved_on_a_copy_on_write_disk() {
    let blocks_max = 128;
    let disk = Arc::new(CopyOnWriteDisk { blocks_max, ..CopyOnWriteDisk::default() });
    let spare_space = SpareSpace::new(disk.clone(), Path::new("/data"), SpareBytes::default());
    spare_space.restore();
    let reserved = used_blocks(&disk.files.lock());
    assert!(reserved > 0, "the spare file exists but occupies no space");
    assert!(spare_space.has_free_space());
    spare_space.restore();
    assert_eq!(used_blocks(&disk.files.lock()), reserved, "it is written once");

    let log = spare_space.disk().open(Path::new("/data/log"), OpenMode::CreateNew).unwrap();
    let block = |n: u64| [n.to_le_bytes(); BLOCK as usize / 8].concat();
    for n in 0..blocks_max - reserved {
        log.write_now(n * BLOCK, &block(n + 1)).unwrap();
    }
    assert!(spare_space.has_free_space() && disk.wait_count.load(Relaxed) == 0);
    let last = blocks_max - reserved;
    log.write_now(last * BLOCK, &block(last + 1)).expect("the spare space absorbs this write");
    assert!(!spare_space.has_free_space(), "clients are rejected from now on");
    let waited = disk.wait_count.load(Relaxed);
    assert!(waited > 0, "the space was freed after a delay");
    let mut written = (last + 1..=blocks_max).map(|n| log.write_now(n * BLOCK, &block(n + 1)));
    assert!(written.any(|result| result.is_err()), "the spare space runs out");
    assert_eq!(disk.wait_count.load(Relaxed), waited, "no writer waits when no release is pending");
}

#[test]
fn writer_waits_for_space_that_another_writer_released() {
    let disk = Arc::new(CopyOnWriteDisk { blocks_max: 64, ..CopyOnWriteDisk::default() });
    let spare_space = SpareSpace::new(disk.clone(), Path::new("/data"), SpareBytes::default());
    let log = spare_space.disk().open(Path::new("/data/log"), OpenMode::CreateNew).unwrap();
    disk.unfreed_blocks.store(64, Relaxed);
    assert!(log.write_now(0, &[1]).is_err(), "no space was released");
    spare_space.pending_releases.store(1, Relaxed);
    log.write_now(0, &[1]).expect("another log has released the spare space, which is freed after a delay");
}

#[test]
fn uncached_reads_reach_the_wrapped_file() {
    let spare_space =
        SpareSpace::new(Arc::new(CopyOnWriteDisk::default()), Path::new("/data"), SpareBytes::default());
    let log = spare_space.disk().open(Path::new("/data/log"), OpenMode::CreateNew).unwrap();
    assert_eq!(log.read_passing_at(&mut [0; 3], 0).unwrap(), 3);
}

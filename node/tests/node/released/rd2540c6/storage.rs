//! Disk and metadata store interfaces of `Platform` that no earlier folder names.

use highwater::disk::{
    Completion, DirEntry, DirLock, DirtyMemory, Disk, DiskFile, EntryKind, OpId, OpenMode, RealDisk, Space,
    Submitted,
};
use highwater::meta_store::{MetaStore, MetaStoreError, Put, SledMeta};
use highwater_client::Bytes;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

has_traits!(RealDisk: Copy + std::fmt::Debug + Default + Disk + Send + Sync);

const _: RealDisk = RealDisk;

has_traits!(SledMeta: std::fmt::Debug + MetaStore + Send + Sync);

fn sled_meta_thrown_away(it: &SledMeta) -> Option<&str> {
    SledMeta::thrown_away(it)
}

fn disk_supertraits<This: Disk>() {
    fn check<T: fmt::Debug + Send + Sync>() {}
    check::<This>();
}

fn disk_open<This: Disk>(it: &This, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
    This::open(it, path, mode)
}

fn disk_rename<This: Disk>(it: &This, from: &Path, to: &Path) -> io::Result<()> {
    This::rename(it, from, to)
}

fn disk_exchange<This: Disk>(it: &This, one: &Path, other: &Path) -> io::Result<()> {
    This::exchange(it, one, other)
}

fn disk_remove<This: Disk>(it: &This, path: &Path) -> io::Result<()> {
    This::remove(it, path)
}

fn disk_create_dir<This: Disk>(it: &This, path: &Path) -> io::Result<()> {
    This::create_dir(it, path)
}

fn disk_remove_dir<This: Disk>(it: &This, path: &Path) -> io::Result<()> {
    This::remove_dir(it, path)
}

fn disk_list<This: Disk>(it: &This, dir: &Path) -> io::Result<Vec<DirEntry>> {
    This::list(it, dir)
}

fn disk_sync_dir<This: Disk>(it: &This, dir: &Path) -> Submitted<()> {
    This::sync_dir(it, dir)
}

fn disk_syncs_dirs<This: Disk>(it: &This, dir: &Path) -> io::Result<bool> {
    This::syncs_dirs(it, dir)
}

fn disk_space<This: Disk>(it: &This, path: &Path) -> io::Result<Space> {
    This::space(it, path)
}

fn disk_dirty_memory<This: Disk>(it: &This) -> Option<DirtyMemory> {
    This::dirty_memory(it)
}

fn disk_lock<This: Disk>(it: &This, path: &Path) -> io::Result<Box<dyn DirLock>> {
    This::lock(it, path)
}

fn disk_page_cache_id<This: Disk>(it: &This) -> io::Result<String> {
    This::page_cache_id(it)
}

fn disk_without_spare_room<This: Disk>(it: &This) -> Option<Arc<dyn Disk>> {
    This::without_spare_room(it)
}

fn disk_waits_for_room<This: Disk>(it: &This, tries: u32) -> bool {
    This::waits_for_room(it, tries)
}

fn disk_completions<This: Disk>(it: &This, out: &mut Vec<Completion>) {
    This::completions(it, out);
}

/// Implements only the required methods, so it stops compiling if `Disk` requires another one.
#[derive(Debug)]
struct CustomDisk;

impl Disk for CustomDisk {
    fn open(&self, _: &Path, _: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        unreachable!()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        unreachable!()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        unreachable!()
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        unreachable!()
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        unreachable!()
    }

    fn list(&self, _: &Path) -> io::Result<Vec<DirEntry>> {
        unreachable!()
    }

    fn sync_dir(&self, _: &Path) -> Submitted<()> {
        unreachable!()
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        unreachable!()
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn DirLock>> {
        unreachable!()
    }

    fn page_cache_id(&self) -> io::Result<String> {
        unreachable!()
    }
}

has_traits!(OpenMode: Copy + std::fmt::Debug + Eq + Send + Sync);

fn open_mode_shape(it: OpenMode) {
    match it {
        OpenMode::Read | OpenMode::Write | OpenMode::CreateNew | OpenMode::CreateEmpty => {}
    }
}

fn disk_file_supertraits<This: DiskFile>() {
    fn check<T: fmt::Debug + Send + Sync>() {}
    check::<This>();
}

fn disk_file_append<This: DiskFile>(it: &This, position: u64, parts: &[io::IoSlice<'_>]) -> Submitted<()> {
    This::append(it, position, parts)
}

fn disk_file_read_at<This: DiskFile>(it: &This, buf: &mut [u8], position: u64) -> io::Result<usize> {
    This::read_at(it, buf, position)
}

fn disk_file_read_cached_at<This: DiskFile>(
    it: &This,
    buf: &mut [u8],
    position: u64,
) -> io::Result<Option<usize>> {
    This::read_cached_at(it, buf, position)
}

fn disk_file_read_passing_at<This: DiskFile>(it: &This, buf: &mut [u8], position: u64) -> io::Result<usize> {
    This::read_passing_at(it, buf, position)
}

fn disk_file_write_now<This: DiskFile>(it: &This, position: u64, bytes: &[u8]) -> io::Result<()> {
    This::write_now(it, position, bytes)
}

fn disk_file_sync_now<This: DiskFile>(it: &This) -> io::Result<()> {
    This::sync_now(it)
}

fn disk_file_len<This: DiskFile>(it: &This) -> io::Result<u64> {
    This::len(it)
}

fn disk_file_sync<This: DiskFile>(it: &This) -> Submitted<()> {
    This::sync(it)
}

fn disk_file_truncate<This: DiskFile>(it: &This, len: u64) -> io::Result<()> {
    This::truncate(it, len)
}

fn disk_file_preallocate<This: DiskFile>(it: &This, from: u64, len: u64) -> io::Result<()> {
    This::preallocate(it, from, len)
}

fn disk_file_owns<This: DiskFile>(it: &This, bytes: u64) -> io::Result<bool> {
    This::owns(it, bytes)
}

fn disk_file_start_writeback<This: DiskFile>(it: &This, from: u64, len: u64) {
    This::start_writeback(it, from, len);
}

fn disk_file_descriptor<This: DiskFile>(it: &This) -> Option<BorrowedFd<'_>> {
    This::descriptor(it)
}

/// Implements only the required methods, so it stops compiling if `DiskFile` requires another one.
#[derive(Debug)]
struct CustomDiskFile;

impl DiskFile for CustomDiskFile {
    fn append(&self, _: u64, _: &[io::IoSlice<'_>]) -> Submitted<()> {
        unreachable!()
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        unreachable!()
    }

    fn len(&self) -> io::Result<u64> {
        unreachable!()
    }

    fn sync(&self) -> Submitted<()> {
        unreachable!()
    }

    fn truncate(&self, _: u64) -> io::Result<()> {
        unreachable!()
    }
}

has_traits!(DirEntry: Clone + std::fmt::Debug + Eq + Send + Sync);

fn dir_entry_shape(it: DirEntry) {
    let DirEntry { name, kind, len, allocated } = it;
    let _: String = name;
    let _: EntryKind = kind;
    let _: u64 = len;
    let _: u64 = allocated;
}

has_traits!(Submitted<()>: std::fmt::Debug + Send + Sync);

fn submitted_shape<T, E>(it: Submitted<T, E>) {
    match it {
        Submitted::Done(a) => drop::<Result<T, E>>(a),
        Submitted::Pending(a) => drop::<OpId>(a),
    }
}

fn submitted_now<T>(it: Submitted<T>) -> io::Result<T> {
    Submitted::now(it)
}

fn submitted_now_or_later(it: Submitted<()>) -> io::Result<()> {
    Submitted::now_or_later(it)
}

has_traits!(Space: Copy + std::fmt::Debug + Eq + Send + Sync);

fn space_shape(it: Space) {
    let Space { total, available } = it;
    let _: u64 = total;
    let _: u64 = available;
}

has_traits!(DirtyMemory: Copy + std::fmt::Debug + Eq + Send + Sync);

fn dirty_memory_shape(it: DirtyMemory) {
    let DirtyMemory { bytes, bytes_max, bytes_queued } = it;
    let _: u64 = bytes;
    let _: u64 = bytes_max;
    let _: u64 = bytes_queued;
}

fn dir_lock_supertraits<This: DirLock>() {
    fn check<T: fmt::Debug + Send + Sync>() {}
    check::<This>();
}

/// Implements only the required methods, so it stops compiling if `DirLock` requires another one.
#[derive(Debug)]
struct CustomDirLock;

impl DirLock for CustomDirLock {}

has_traits!(Completion: std::fmt::Debug + Send + Sync);

fn completion_shape(it: Completion) {
    let Completion { id, result } = it;
    let _: OpId = id;
    let _: io::Result<()> = result;
}

fn meta_store_supertraits<This: MetaStore>() {
    fn check<T: fmt::Debug + Send + Sync>() {}
    check::<This>();
}

fn meta_store_get<This: MetaStore>(it: &This, key: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
    This::get(it, key)
}

fn meta_store_put_batch<This: MetaStore>(it: &This, puts: &[Put]) -> Result<(), MetaStoreError> {
    This::put_batch(it, puts)
}

fn meta_store_flush<This: MetaStore>(it: &This) -> Result<(), MetaStoreError> {
    This::flush(it)
}

fn meta_store_scan<This: MetaStore>(
    it: &This,
    prefix: &[u8],
    count_max: usize,
) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
    This::scan(it, prefix, count_max)
}

/// Implements only the required methods, so it stops compiling if `MetaStore` requires another one.
#[derive(Debug)]
struct CustomMetaStore;

impl MetaStore for CustomMetaStore {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
        unreachable!()
    }

    fn put_batch(&self, _: &[Put]) -> Result<(), MetaStoreError> {
        unreachable!()
    }

    fn flush(&self) -> Result<(), MetaStoreError> {
        unreachable!()
    }

    fn scan(&self, _: &[u8], _: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
        unreachable!()
    }
}

has_traits!(EntryKind: Copy + std::fmt::Debug + Eq + Send + Sync);

fn entry_kind_shape(it: EntryKind) {
    match it {
        EntryKind::File | EntryKind::Dir => {}
    }
}

has_traits!(OpId: Copy + std::fmt::Debug + Ord + std::hash::Hash + Send + Sync);

fn op_id_shape(it: OpId) {
    let OpId(inner) = it;
    let _: u64 = inner;
}

fn put_shape(it: Put) -> (Vec<u8>, Option<Vec<u8>>) {
    it
}

//! A node's in-memory disk and metadata store. A killed test leaves no files, and no test waits for a device.

use bytes::Bytes;
use highwater_broker::storage::disk::{
    DirEntry, DirLock, Disk, DiskFile, EntryKind, OpenMode, Space, Submitted,
};
use highwater_broker::storage::meta_store::{MetaStore, MetaStoreError, Put};
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SIZE: u64 = 1 << 40;

/// Maps each path to its file, or to `None` for a directory. Paths sort by components, so a directory's contents
/// follow it.
type Entries = SortedMap<PathBuf, Option<Arc<File>>>;

#[derive(Debug, Default)]
pub(super) struct MemoryStorage {
    entries: Mutex<Entries>,
    store: Mutex<SortedMap<Vec<u8>, Bytes>>,
}

#[derive(Debug, Default)]
struct File(Mutex<Vec<u8>>);

/// No lock is needed, because a node starts only after its previous incarnation has stopped.
#[derive(Debug)]
struct NoopLock;

impl DirLock for NoopLock {}

/// Iterates over `root` and its descendants.
fn tree<'a>(
    entries: &'a Entries,
    root: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a Option<Arc<File>>)> {
    entries.range(root.to_owned()..).take_while(move |(path, _)| path.starts_with(root))
}

fn require_dir(entries: &Entries, path: &Path) -> io::Result<()> {
    let is_dir = path.parent().is_none() || entries.get(path).is_some_and(Option::is_none);
    if is_dir { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
}

fn create(entries: &mut Entries, path: &Path, file: Option<Arc<File>>) -> io::Result<()> {
    if entries.contains_key(path) {
        return Err(ErrorKind::AlreadyExists.into());
    }
    require_dir(entries, path.parent().ok_or(ErrorKind::AlreadyExists)?)?;
    entries.insert(path.to_owned(), file);
    Ok(())
}

impl Disk for MemoryStorage {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut entries = self.entries.lock();
        match (entries.get(path).cloned().flatten(), mode) {
            (Some(file), OpenMode::Read | OpenMode::Write) => Ok(file),
            (None, OpenMode::Read | OpenMode::Write) => Err(ErrorKind::NotFound.into()),
            (Some(file), OpenMode::CreateEmpty) => file.truncate(0).map(|()| file as _),
            (_, OpenMode::CreateNew | OpenMode::CreateEmpty) => {
                let file = Arc::<File>::default();
                create(&mut entries, path, Some(file.clone())).map(|()| file as _)
            }
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut entries = self.entries.lock();
        let moved: Vec<_> = tree(&entries, from).map(|(path, _)| path.clone()).collect();
        moved.first().ok_or(ErrorKind::NotFound)?;
        if tree(&entries, to).nth(1).is_some() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        for path in moved {
            let file = entries.remove(&path).flatten();
            entries.insert(to.iter().chain(path.iter().skip(from.iter().count())).collect(), file);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.entries.lock().remove(path).map(drop).ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        create(&mut self.entries.lock(), path, None)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        if self.list(path)?.is_empty() { self.remove(path) } else { Err(ErrorKind::DirectoryNotEmpty.into()) }
    }

    /// This disk has no clock, so a reopened log counts as just written.
    fn modified_ms(&self, _: &Path) -> Option<i64> {
        Some(i64::MAX)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let entries = self.entries.lock();
        require_dir(&entries, dir)?;
        let entries =
            tree(&entries, dir).filter(|(path, _)| path.parent() == Some(dir)).filter_map(|(path, file)| {
                let (kind, len) = file
                    .as_ref()
                    .map_or((EntryKind::Dir, 0), |it| (EntryKind::File, it.0.lock().len() as u64));
                Some(DirEntry { name: path.file_name()?.to_str()?.to_owned(), kind, len, allocated: len })
            });
        Ok(entries.collect())
    }

    fn sync_dir(&self, _dir: &Path) -> Submitted<()> {
        Submitted::Done(Ok(()))
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        Ok(Space { total: SIZE, available: SIZE })
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn DirLock>> {
        Ok(Box::new(NoopLock))
    }

    fn page_cache_id(&self) -> io::Result<String> {
        Ok("memory".to_owned())
    }
}

impl DiskFile for File {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        let mut bytes = self.0.lock();
        let mut cursor = io::Cursor::new(&mut *bytes);
        cursor.set_position(position);
        Submitted::Done(parts.iter().try_for_each(|part| io::Write::write_all(&mut cursor, part)))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        io::Read::read(&mut self.0.lock().get(position as usize..).unwrap_or_default(), buf)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn sync(&self) -> Submitted<()> {
        Submitted::Done(Ok(()))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.lock().resize(len as usize, 0);
        Ok(())
    }

    /// This disk is never full.
    fn preallocate(&self, _from: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
}

impl MetaStore for MemoryStorage {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
        Ok(self.store.lock().get(key).cloned())
    }

    fn put_batch(&self, puts: &[Put]) -> Result<(), MetaStoreError> {
        let mut store = self.store.lock();
        for (key, value) in puts.iter().cloned() {
            store.remove(&key);
            store.extend(value.map(|value| (key, value.into())));
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), MetaStoreError> {
        Ok(())
    }

    fn scan(&self, prefix: &[u8], count_max: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
        let store = self.store.lock();
        let found = store.range(prefix.to_vec()..).take_while(|(key, _)| key.starts_with(prefix));
        Ok(found.take(count_max).map(|(key, value)| (key.clone().into(), value.clone())).collect())
    }
}

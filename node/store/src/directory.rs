//! An object store in a directory, with one file for each object.
//!
//! A write creates a file in [`STAGING_DIR`], syncs it, and then renames it to the object's name, so readers
//! never see a partial object. Several nodes may share the directory, even over NFS.

use crate::runtime::StoreRuntime;
use crate::{READ_BYTES_MAX, already_exists_error, permanent_error, too_large_error, transient_error};
use bytes::Bytes;
use highwater_tier::backup::BACKUPS_PREFIX;
use highwater_tier::ownership::MARKERS_PREFIX;
use highwater_tier::store::{LIST_PAGE_SIZE, ListedObject, Store, StoreError, StoreFuture};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

/// The subdirectory for objects that are still being written. It is usually empty, so a clean-up job or a
/// copy may remove it.
const STAGING_DIR: &str = ".incoming";
/// The time without modification after which a file in [`STAGING_DIR`] counts as left over from a crash, and is
/// removed.
const LEFTOVER_AGE: Duration = Duration::from_secs(3600);
/// How many times a writer tries to create an object's directory and move the file into it. A concurrent
/// deletion can remove the empty directory in between.
const PUBLISH_ATTEMPTS_MAX: usize = 8;

/// The `Store` implementation for a directory. It runs the file operations on blocking threads.
#[derive(Debug)]
pub(crate) struct DirectoryStore {
    files: Arc<ObjectFiles>,
    runtime: StoreRuntime,
}

/// The blocking file operations of a directory store, and their shared state.
#[derive(Debug)]
struct ObjectFiles {
    root: PathBuf,
    /// Whether this process has seen `STAGING_DIR` or an object, which shows that the store is mounted. If both
    /// vanish afterwards, the store counts as unavailable rather than empty.
    was_seen: AtomicBool,
    /// When this process last removed the staging files that crashed writers left.
    last_cleanup: Mutex<Option<Instant>>,
}

/// The behaviour of a write when an object with the same name already exists.
#[derive(Clone, Copy, Debug)]
enum IfExists {
    Replace,
    Fail,
}

impl DirectoryStore {
    /// Opens the store without creating its directory. The first write creates the directory, so that reading
    /// from a mistyped path creates nothing.
    pub(crate) fn open(root: PathBuf) -> Result<Self, StoreError> {
        let files = ObjectFiles { root, was_seen: AtomicBool::new(false), last_cleanup: Mutex::new(None) };
        Ok(Self { files: Arc::new(files), runtime: StoreRuntime::start()? })
    }

    fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&ObjectFiles, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<T> {
        let files = self.files.clone();
        let name = name.to_owned();
        self.runtime.run_blocking(Box::new(move || work(&files, &name)))
    }
}

impl Store for DirectoryStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.run(name, move |files, name| files.put(name, &parts, IfExists::Replace))
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        self.run(name, move |files, name| files.put(name, &[body], IfExists::Fail))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        self.run(name, move |files, name| files.get(name, range))
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        self.run(name, ObjectFiles::delete)
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        let after = after.unwrap_or_default().to_owned();
        self.run(prefix, move |files, prefix| files.list(prefix, &after))
    }
}

impl ObjectFiles {
    fn put(&self, name: &str, parts: &[Bytes], if_exists: IfExists) -> Result<(), StoreError> {
        let path = self.path(name)?;
        let to_error = |error| self.to_store_error("write", name, &error);
        let staging = self.root.join(STAGING_DIR);
        if !self.check_exists()? {
            create_directories_durably(&staging).map_err(to_error)?;
            self.was_seen.store(true, Ordering::Relaxed);
        }
        self.create_below_root(&staging).map_err(to_error)?;
        self.remove_leftovers();
        let mut file = NamedTempFile::new_in(&staging).map_err(to_error)?;
        for part in parts {
            file.as_file_mut().write_all(part).map_err(to_error)?;
        }
        file.as_file().sync_all().map_err(to_error)?;
        match self.publish(file, &path, if_exists) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_file() => {
                Err(already_exists_error(name))
            }
            result => result.map_err(to_error),
        }
    }

    /// Moves a fully written and synced temporary file to the object's `path`. Creates missing parent
    /// directories, and syncs them up to the store's root. With `IfExists::Fail`, fails with `AlreadyExists` if
    /// the object exists.
    fn publish(&self, mut file: NamedTempFile, path: &Path, if_exists: IfExists) -> io::Result<()> {
        let directory = path.parent().expect("an object's path is inside the root");
        for _ in 0..PUBLISH_ATTEMPTS_MAX {
            match self.create_below_root(directory) {
                // A concurrent deletion removed a parent directory, perhaps just after another writer created
                // it.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                created => created?,
            }
            let moved = match if_exists {
                IfExists::Replace => file.persist(path),
                IfExists::Fail => file.persist_noclobber(path),
            };
            match moved {
                // Sync all parent directories, because another writer may have created one without syncing it
                // yet.
                Ok(_) => {
                    return directory
                        .ancestors()
                        .take_while(|dir| dir.starts_with(&self.root))
                        .try_for_each(sync_directory);
                }
                Err(failure) if failure.error.kind() == ErrorKind::NotFound => file = failure.file,
                Err(failure) => return Err(failure.error),
            }
        }
        Err(io::Error::other("its directory cannot be made"))
    }

    /// Creates `directory` and its missing parents, but never the root. A write that is in flight when the store
    /// vanishes would otherwise start a second store in its place.
    fn create_below_root(&self, directory: &Path) -> io::Result<()> {
        let missing =
            Vec::from_iter(directory.ancestors().take_while(|dir| *dir != self.root && !dir.is_dir()));
        missing.into_iter().rev().try_for_each(|dir| match private_dir_builder().create(dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created,
        })
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let to_error = |error| self.to_store_error("read", name, &error);
        let opened = File::open(self.path(name)?);
        self.check_exists()?;
        let mut file = match opened {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(StoreError::not_found(name)),
            opened => opened.map_err(to_error)?,
        };
        let size = file.metadata().map_err(to_error)?.len();
        let range = range.unwrap_or(0..size);
        let bytes = range.end.min(size).saturating_sub(range.start);
        if bytes > READ_BYTES_MAX {
            return Err(too_large_error(name, size));
        }
        let mut body = vec![0; usize::try_from(bytes).expect("at most READ_BYTES_MAX")];
        file.seek(SeekFrom::Start(range.start.min(size))).map_err(to_error)?;
        file.read_exact(&mut body).map_err(to_error)?;
        Ok(body.into())
    }

    /// Deletes an object and its empty parent directories. The deletion is not synced: if a power loss undoes
    /// it, the next garbage collection finds the object again.
    fn delete(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path(name)?;
        self.check_exists()?;
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(self.to_store_error("delete", name, &error));
            }
            _ => {}
        }
        // Only an empty directory can be removed.
        for directory in path.ancestors().skip(1).take_while(|directory| *directory != self.root) {
            if fs::remove_dir(directory).is_err() {
                break;
            }
        }
        Ok(())
    }

    fn list(&self, prefix: &str, after: &str) -> Result<Vec<ListedObject>, StoreError> {
        let mut objects = Vec::new();
        let walked = self.walk("", prefix, after, &mut objects);
        self.check_exists()?;
        walked.map_err(|error| self.to_store_error("list", prefix, &error))?;
        Ok(objects)
    }

    /// Appends the objects under `directory` whose names start with `prefix` and sort after `after` to
    /// `objects`, in name order, until `objects` has `LIST_PAGE_SIZE` entries. `directory` is relative to the
    /// store's root, and is empty or ends with a slash.
    fn walk(
        &self,
        directory: &str,
        prefix: &str,
        after: &str,
        objects: &mut Vec<ListedObject>,
    ) -> io::Result<()> {
        let Some(entries) = ignore_not_found(fs::read_dir(self.root.join(directory)))? else { return Ok(()) };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            // No object has a hidden or non-UTF-8 name. `lost+found` is at the top of a volume, and only the
            // root user may read it.
            let Ok(file_name) = entry.file_name().into_string() else { continue };
            if file_name.starts_with('.') || file_name == "lost+found" {
                continue;
            }
            let Some(kind) = ignore_not_found(entry.file_type())? else { continue };
            // With a trailing slash, a directory sorts in the same position as the names inside it.
            let name = format!("{directory}{file_name}{}", if kind.is_dir() { "/" } else { "" });
            let is_ancestor_of = |other: &str| kind.is_dir() && other.starts_with(&name);
            if (name.starts_with(prefix) || is_ancestor_of(prefix))
                && (name.as_str() > after || is_ancestor_of(after))
            {
                names.push(Reverse(name));
            }
        }
        // A heap avoids a full sort, because a page needs only the first of possibly very many names.
        let mut names = BinaryHeap::from(names);
        while objects.len() < LIST_PAGE_SIZE {
            let Some(Reverse(name)) = names.pop() else { break };
            if name.ends_with('/') {
                self.walk(&name, prefix, after, objects)?;
            } else if let Some(metadata) = ignore_not_found(fs::metadata(self.root.join(&name)))? {
                objects.push(ListedObject { name, bytes: metadata.len() });
            }
        }
        Ok(())
    }

    fn path(&self, name: &str) -> Result<PathBuf, StoreError> {
        if name.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
            return Err(permanent_error(format!("{name:?} is not the name of an object")));
        }
        Ok(self.root.join(name))
    }

    /// Returns whether the store exists, which it does after the first write. Fails if the store has vanished
    /// since this process last saw it.
    fn check_exists(&self) -> Result<bool, StoreError> {
        // Load the flag first, because another thread may create the store between the two steps.
        let was_seen = self.was_seen.load(Ordering::Relaxed);
        if self.has_contents().map_err(|error| self.to_store_error("open", "the store", &error))? {
            self.was_seen.store(true, Ordering::Relaxed);
            return Ok(true);
        }
        if was_seen {
            let root = self.root.display();
            return Err(transient_error(format!(
                "the store in {root} has vanished: is the store's file system mounted? If the store is lost for good, \
                 `highwater backup reclaim` begins anew there"
            )));
        }
        Ok(false)
    }

    /// Returns whether the root has the staging directory, an ownership marker or a backup. An empty mount point has
    /// none of them.
    fn has_contents(&self) -> io::Result<bool> {
        if ignore_not_found(fs::metadata(self.root.join(STAGING_DIR)))?.is_some() {
            return Ok(true);
        }
        for prefix in [MARKERS_PREFIX, BACKUPS_PREFIX] {
            if ignore_not_found(fs::read_dir(self.root.join(prefix)))?
                .is_some_and(|mut files| files.next().is_some())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes the staging files that crashed writers left, at most once per `LEFTOVER_AGE`. A file that cannot
    /// be removed is retried in the next cleanup.
    fn remove_leftovers(&self) {
        {
            let mut last_cleanup = self.last_cleanup.lock();
            if last_cleanup.is_some_and(|at| at.elapsed() < LEFTOVER_AGE) {
                return;
            }
            *last_cleanup = Some(Instant::now());
        }
        for entry in fs::read_dir(self.root.join(STAGING_DIR)).into_iter().flatten().flatten() {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age >= LEFTOVER_AGE)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    fn to_store_error(&self, verb: &str, name: &str, error: &io::Error) -> StoreError {
        let message = format!("cannot {verb} {name} in {}: {error}", self.root.display());
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::NotADirectory => {
                permanent_error(message)
            }
            _ => transient_error(message),
        }
    }
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns a builder for directories that only their owner can access, because the store contains the cluster's
/// secrets.
fn private_dir_builder() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// Creates a directory and its missing parents, and syncs the new directory entries to disk.
fn create_directories_durably(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|directory| !directory.exists()).count();
    private_dir_builder().recursive(true).create(path)?;
    path.ancestors().skip(1).take(missing).try_for_each(sync_directory)
}

/// Syncs a directory to disk. A directory that no longer exists was empty, so that is not an error.
fn sync_directory(directory: &Path) -> io::Result<()> {
    ignore_not_found(File::open(directory))?.map_or(Ok(()), |directory| directory.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_in_flight_does_not_recreate_a_vanished_store() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("store");
        let files = DirectoryStore::open(root.clone()).unwrap().files;
        files.put("topics/first", &[], IfExists::Fail).unwrap();
        let staged = NamedTempFile::new_in(root.join(STAGING_DIR)).unwrap();

        fs::rename(&root, parent.path().join("moved")).unwrap();
        files.publish(staged, &root.join("topics/second"), IfExists::Fail).unwrap_err();
        assert!(!root.exists());
    }
}

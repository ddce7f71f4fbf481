//! The node's checkpoint store, implemented on sled 0.34.
//!
//! sled does not survive every power loss. So each value carries a checksum, and a store that fails to open is
//! moved aside and recreated. A store that is merely locked is intact, so opening waits for the lock.

use bytes::Bytes;
use highwater_broker::storage::disk::is_full;
use highwater_broker::storage::meta_store::{MetaStore, MetaStoreError, Put};
use highwater_core::batch::crc32c;
use highwater_net_tcp::contain_call;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The size of sled's cache. It is small because the store is written often, but read only at startup.
const CACHE_BYTES: u64 = 4 << 20;

/// The length of the CRC-32C checksum that precedes each stored value.
const CRC_BYTES: usize = 4;

/// How long opening waits for the previous owner to release the store's file lock. The lock outlives a dropped
/// store while one of sled's background jobs runs, or while a forked child has not called `exec` yet.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// The error text by which sled 0.34 reports a locked store. sled has no error variant for this case.
const LOCKED_ERROR_TEXT: &str = "could not acquire lock";
/// The interval between attempts to open a locked store.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A [`MetaStore`], the key-value store for a node's checkpoints, implemented on the embedded database sled.
#[derive(Debug)]
pub struct SledMeta {
    /// The sled database, or `None` if the disk was too full to open it. Reads then find nothing, and writes
    /// are discarded.
    db: Option<sled::Db>,
    /// Whether a sled operation has failed. The failure is permanent, because sled accepts no more writes after
    /// an error.
    has_failed: AtomicBool,
    discard_reason: Option<String>,
}

/// The reason why the sled database failed to open.
enum OpenDbError {
    Locked(String),
    DiskFull,
    Unreadable(String),
}

impl SledMeta {
    /// Opens the checkpoint store in `dir`. An unreadable store is moved aside and replaced with an empty one,
    /// which [`SledMeta::thrown_away`] reports. If the disk is too full to open the store, the returned store
    /// reads as empty and discards all writes.
    ///
    /// Blocks while another process has the store open, and fails if that lasts longer than [`LOCK_TIMEOUT`].
    pub fn open(dir: &Path) -> Result<Self, MetaStoreError> {
        Self::open_with_timeout(dir, LOCK_TIMEOUT)
    }

    fn open_with_timeout(dir: &Path, lock_timeout: Duration) -> Result<Self, MetaStoreError> {
        let started = Instant::now();
        let cause = loop {
            match open_db(dir) {
                Ok(db) => return Ok(Self::from_db(Some(db))),
                Err(OpenDbError::DiskFull) => return Ok(Self::disabled_for_full_disk(dir)),
                Err(OpenDbError::Unreadable(cause)) => break cause,
                Err(OpenDbError::Locked(cause)) if started.elapsed() >= lock_timeout => {
                    return Err(MetaStoreError(format!("another process has it open: {cause}")));
                }
                Err(OpenDbError::Locked(_)) => std::thread::sleep(LOCK_RETRY_INTERVAL),
            }
        };
        let to_error = |e: std::io::Error| MetaStoreError(format!("{}: {e}", dir.display()));
        let quarantine = quarantine_path(dir);
        // A store that was moved aside earlier is no longer useful.
        if quarantine.exists() {
            std::fs::remove_dir_all(&quarantine)
                .or_else(|_| std::fs::remove_file(&quarantine))
                .map_err(to_error)?;
        }
        std::fs::rename(dir, &quarantine).map_err(to_error)?;
        match open_db(dir) {
            Ok(db) => Ok(Self { discard_reason: Some(cause), ..Self::from_db(Some(db)) }),
            Err(OpenDbError::DiskFull) => Ok(Self::disabled_for_full_disk(dir)),
            Err(OpenDbError::Locked(e) | OpenDbError::Unreadable(e)) => {
                Err(MetaStoreError(format!("{} cannot be made anew: {e}", dir.display())))
            }
        }
    }

    const fn from_db(db: Option<sled::Db>) -> Self {
        Self { db, has_failed: AtomicBool::new(false), discard_reason: None }
    }

    fn disabled_for_full_disk(dir: &Path) -> Self {
        tracing::warn!(
            dir = %dir.display(),
            "the disk is too full for checkpoints: none are saved until the node restarts, and that restart reads more of the logs"
        );
        Self::from_db(None)
    }

    /// Runs `operation` on the sled database, and returns its result. Once an operation has failed, or if the
    /// database could not be opened, skips `operation` and returns `Ok(T::default())`.
    fn with_db<T: Default>(
        &self,
        operation: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, MetaStoreError> {
        match &self.db {
            Some(db) if !self.has_failed.load(Relaxed) => operation(db).map_err(|error| {
                self.has_failed.store(true, Relaxed);
                MetaStoreError(error.to_string())
            }),
            _ => Ok(T::default()),
        }
    }

    /// Returns the reason why opening found the previous checkpoint store unreadable and replaced it with an
    /// empty one. The contents of a replaced store must be rebuilt. Returns `None` if the store was readable,
    /// or if the disk was too full to open or replace it.
    pub fn thrown_away(&self) -> Option<&str> {
        self.discard_reason.as_deref()
    }
}

fn quarantine_path(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".unreadable");
    PathBuf::from(name)
}

/// Opens the sled database. sled panics on some damaged files, so a panic counts as an unreadable store.
fn open_db(dir: &Path) -> Result<sled::Db, OpenDbError> {
    let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    match catch_unwind(AssertUnwindSafe(|| contain_call("the store of checkpoints", || config.open()))) {
        Ok(Ok(db)) => Ok(db),
        Ok(Err(sled::Error::Io(error))) if is_full(&error) => Err(OpenDbError::DiskFull),
        Ok(Err(error)) if error.to_string().contains(LOCKED_ERROR_TEXT) => {
            Err(OpenDbError::Locked(error.to_string()))
        }
        Ok(Err(error)) => Err(OpenDbError::Unreadable(error.to_string())),
        Err(_) => Err(OpenDbError::Unreadable("it panicked".to_owned())),
    }
}

fn add_checksum(value: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(CRC_BYTES + value.len());
    stored.extend_from_slice(&crc32c(value).to_be_bytes());
    stored.extend_from_slice(value);
    stored
}

fn verify_checksum(stored: &[u8]) -> Option<Bytes> {
    let (crc, value) = stored.split_at_checked(CRC_BYTES)?;
    (crc == crc32c(value).to_be_bytes()).then(|| Bytes::copy_from_slice(value))
}

impl MetaStore for SledMeta {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
        Ok(self.with_db(|db| db.get(key))?.and_then(|stored| verify_checksum(&stored)))
    }

    fn put_batch(&self, puts: &[Put]) -> Result<(), MetaStoreError> {
        // sled syncs a batch to disk before it returns, but does not sync a single insert or removal.
        match puts {
            [(key, Some(value))] => {
                return self.with_db(|db| db.insert(key, add_checksum(value)).map(|_| ()));
            }
            [(key, None)] => return self.with_db(|db| db.remove(key).map(|_| ())),
            _ => {}
        }
        let mut batch = sled::Batch::default();
        for (key, value) in puts {
            match value {
                Some(value) => batch.insert(key.as_slice(), add_checksum(value)),
                None => batch.remove(key.as_slice()),
            }
        }
        self.with_db(|db| db.apply_batch(batch))
    }

    fn flush(&self) -> Result<(), MetaStoreError> {
        self.with_db(|db| db.flush().map(|_| ()))
    }

    fn scan(&self, prefix: &[u8], count_max: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
        self.with_db(|db| {
            let mut entries = Vec::new();
            for entry in db.scan_prefix(prefix) {
                if entries.len() == count_max {
                    break;
                }
                let (key, stored) = entry?;
                if let Some(value) = verify_checksum(&stored) {
                    entries.push((Bytes::copy_from_slice(&key), value));
                }
            }
            Ok(entries)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> Put {
        (key.into(), Some(value.into()))
    }

    /// Creates and closes a store that maps the key `k` to `v`. Returns the temporary directory and the store's
    /// path.
    fn create_closed_store() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meta");
        let store = SledMeta::open(&path).unwrap();
        store.put_batch(&[put("k", "v")]).unwrap();
        store.flush().unwrap();
        (dir, path)
    }

    #[test]
    fn values_persist_across_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meta");
        let store = SledMeta::open(&path).unwrap();
        store.put_batch(&[put("a/1", "one"), put("a/2", "two"), put("b/1", "other")]).unwrap();
        store.put_batch(&[("a/1".into(), None), put("a/3", "three")]).unwrap();
        store.flush().unwrap();
        drop(store);
        let store = SledMeta::open(&path).unwrap();
        assert_eq!(store.thrown_away(), None);
        assert_eq!(store.get(b"a/1").unwrap(), None);
        assert_eq!(store.get(b"a/2").unwrap().unwrap(), "two");
        let keys = |max| store.scan(b"a/", max).unwrap().into_iter().map(|(k, _)| k).collect::<Vec<_>>();
        assert_eq!(keys(10), ["a/2", "a/3"]);
        assert_eq!(keys(1), ["a/2"]);
    }

    #[test]
    fn unreadable_store_is_recreated() {
        let (_dir, path) = create_closed_store();
        for damage in ["first", "second"] {
            let conf = path.join("conf");
            let mut bytes = std::fs::read(&conf).unwrap();
            bytes[0] ^= 0xff;
            std::fs::write(&conf, bytes).unwrap();
            let store = SledMeta::open(&path).unwrap();
            assert!(store.thrown_away().is_some());
            assert_eq!(store.get(b"k").unwrap(), None);
            store.put_batch(&[put("k", damage)]).unwrap();
            store.flush().unwrap();
            drop(store);
            assert_eq!(SledMeta::open(&path).unwrap().get(b"k").unwrap().unwrap(), damage);
        }
        std::fs::remove_dir_all(&path).unwrap();
        std::fs::write(&path, b"a file where the directory should be").unwrap();
        assert!(SledMeta::open(&path).unwrap().thrown_away().is_some());
    }

    #[test]
    fn open_waits_for_a_locked_store_and_never_discards_it() {
        let (_dir, path) = create_closed_store();
        let holder = std::fs::File::open(path.join("db")).unwrap();
        holder.lock().unwrap();
        let error = SledMeta::open_with_timeout(&path, LOCK_RETRY_INTERVAL).unwrap_err();
        assert!(error.0.contains("another process has it open"), "{error}");
        assert!(!quarantine_path(&path).exists());
        let store = std::thread::scope(|scope| {
            let opening = scope.spawn(|| SledMeta::open(&path).unwrap());
            std::thread::sleep(3 * LOCK_RETRY_INTERVAL);
            drop(holder);
            opening.join().unwrap()
        });
        assert_eq!(store.thrown_away(), None);
        assert_eq!(store.get(b"k").unwrap().unwrap(), "v");
    }

    #[test]
    fn on_a_full_disk_writes_are_discarded_without_errors() {
        let (_dir, path) = create_closed_store();
        let store = SledMeta::disabled_for_full_disk(&path);
        assert_eq!(store.get(b"k").unwrap(), None);
        store.put_batch(&[put("k", "other"), put("l", "new")]).unwrap();
        store.flush().unwrap();
        assert!(store.scan(b"", 10).unwrap().is_empty());
        assert_eq!(
            SledMeta::open(&path).unwrap().get(b"k").unwrap().unwrap(),
            "v",
            "the existing data is unchanged"
        );
    }

    #[test]
    fn a_damaged_value_reads_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledMeta::open(&dir.path().join("meta")).unwrap();
        let db = store.db.as_ref().unwrap();
        db.insert(b"k", b"abcd-not-its-checksum").unwrap();
        db.insert(b"short", b"x").unwrap();
        assert_eq!(store.get(b"k").unwrap(), None);
        assert_eq!(store.get(b"short").unwrap(), None);
        assert!(store.scan(b"", 10).unwrap().is_empty());
    }
}

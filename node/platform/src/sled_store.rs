//! The node's checkpoint store, implemented on sled 0.34.
//!
//! sled does not survive every power loss. So each value carries a checksum, and a store that fails to open is
//! moved aside and recreated. A store that is merely locked is intact, so opening waits for the lock.

use bytes::Bytes;
use highwater_broker::storage::disk::is_full;
use highwater_broker::storage::meta_store::{MetaStore, MetaStoreError, Put};
use highwater_core::batch::crc32c;
use highwater_net_tcp::contain;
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
const LOCKED_MAX: Duration = Duration::from_secs(10);
/// The error text by which sled 0.34 reports a locked store. sled has no error variant for this case.
const LOCKED: &str = "could not acquire lock";
/// The interval between attempts to open a locked store.
const LOCKED_RETRY: Duration = Duration::from_millis(10);

/// A [`MetaStore`] on sled.
#[derive(Debug)]
pub struct SledMeta {
    /// The sled database, or `None` if the disk was too full to open it. Reads then find nothing, and writes
    /// are discarded.
    db: Option<sled::Db>,
    /// Whether a sled operation has failed. The failure is permanent, because sled accepts no more writes after
    /// an error.
    has_failed: AtomicBool,
    thrown_away: Option<String>,
}

/// The reason why the sled database failed to open.
enum Closed {
    Locked(String),
    NoRoom,
    Unreadable(String),
}

impl SledMeta {
    /// Opens the store in `dir`. An unreadable store is moved aside and replaced with an empty one, which
    /// [`SledMeta::thrown_away`] reports.
    ///
    /// Blocks while another process has the store open, and fails if that lasts longer than [`LOCK_TIMEOUT`].
    pub fn open(dir: &Path) -> Result<Self, MetaStoreError> {
        Self::open_within(dir, LOCKED_MAX)
    }

    fn open_within(dir: &Path, locked_max: Duration) -> Result<Self, MetaStoreError> {
        let started = Instant::now();
        let cause = loop {
            match open_db(dir) {
                Ok(db) => return Ok(Self::on(Some(db))),
                Err(Closed::NoRoom) => return Ok(Self::without_room(dir)),
                Err(Closed::Unreadable(cause)) => break cause,
                Err(Closed::Locked(cause)) if started.elapsed() >= locked_max => {
                    return Err(MetaStoreError(format!("another process has it open: {cause}")));
                }
                Err(Closed::Locked(_)) => std::thread::sleep(LOCKED_RETRY),
            }
        };
        let failed = |e: std::io::Error| MetaStoreError(format!("{}: {e}", dir.display()));
        let aside = aside(dir);
        // A store that was moved aside earlier is no longer useful.
        if aside.exists() {
            std::fs::remove_dir_all(&aside).or_else(|_| std::fs::remove_file(&aside)).map_err(failed)?;
        }
        std::fs::rename(dir, &aside).map_err(failed)?;
        match open_db(dir) {
            Ok(db) => Ok(Self { thrown_away: Some(cause), ..Self::on(Some(db)) }),
            Err(Closed::NoRoom) => Ok(Self::without_room(dir)),
            Err(Closed::Locked(e) | Closed::Unreadable(e)) => {
                Err(MetaStoreError(format!("{} cannot be made anew: {e}", dir.display())))
            }
        }
    }

    const fn on(db: Option<sled::Db>) -> Self {
        Self { db, has_failed: AtomicBool::new(false), thrown_away: None }
    }

    fn without_room(dir: &Path) -> Self {
        tracing::warn!(
            dir = %dir.display(),
            "the disk is too full for checkpoints: none are saved until the node restarts, and that restart reads more of the logs"
        );
        Self::on(None)
    }

    /// Runs `operation` on the database. Only the first failure is returned as an error. After that, or without
    /// a database, the result is the default value.
    fn using<T: Default>(&self, act: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, MetaStoreError> {
        match &self.db {
            Some(db) if !self.has_failed.load(Relaxed) => act(db).map_err(|error| {
                self.has_failed.store(true, Relaxed);
                MetaStoreError(error.to_string())
            }),
            _ => Ok(T::default()),
        }
    }

    /// Returns the reason why the previous store was unreadable and was discarded, if it was. Its contents must
    /// then be rebuilt.
    pub fn thrown_away(&self) -> Option<&str> {
        self.thrown_away.as_deref()
    }
}

fn aside(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".unreadable");
    PathBuf::from(name)
}

/// Opens the sled database. sled panics on some damaged files, so a panic counts as an unreadable store.
fn open_db(dir: &Path) -> Result<sled::Db, Closed> {
    let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    match catch_unwind(AssertUnwindSafe(|| contain("the store of checkpoints", || config.open()))) {
        Ok(Ok(db)) => Ok(db),
        Ok(Err(sled::Error::Io(error))) if is_full(&error) => Err(Closed::NoRoom),
        Ok(Err(error)) if error.to_string().contains(LOCKED) => Err(Closed::Locked(error.to_string())),
        Ok(Err(error)) => Err(Closed::Unreadable(error.to_string())),
        Err(_) => Err(Closed::Unreadable("it panicked".to_owned())),
    }
}

fn seal(value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(CRC_BYTES + value.len());
    sealed.extend_from_slice(&crc32c(value).to_be_bytes());
    sealed.extend_from_slice(value);
    sealed
}

fn unseal(sealed: &[u8]) -> Option<Bytes> {
    let (crc, value) = sealed.split_at_checked(CRC_BYTES)?;
    (crc == crc32c(value).to_be_bytes()).then(|| Bytes::copy_from_slice(value))
}

impl MetaStore for SledMeta {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
        Ok(self.using(|db| db.get(key))?.and_then(|sealed| unseal(&sealed)))
    }

    fn put_batch(&self, puts: &[Put]) -> Result<(), MetaStoreError> {
        // sled syncs a batch to disk before it returns, but does not sync a single insert or removal.
        match puts {
            [(key, Some(value))] => return self.using(|db| db.insert(key, seal(value)).map(|_| ())),
            [(key, None)] => return self.using(|db| db.remove(key).map(|_| ())),
            _ => {}
        }
        let mut batch = sled::Batch::default();
        for (key, value) in puts {
            match value {
                Some(value) => batch.insert(key.as_slice(), seal(value)),
                None => batch.remove(key.as_slice()),
            }
        }
        self.using(|db| db.apply_batch(batch))
    }

    fn flush(&self) -> Result<(), MetaStoreError> {
        self.using(|db| db.flush().map(|_| ()))
    }

    fn scan(&self, prefix: &[u8], count_max: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
        self.using(|db| {
            let mut found = Vec::new();
            for entry in db.scan_prefix(prefix) {
                if found.len() == count_max {
                    break;
                }
                let (key, sealed) = entry?;
                if let Some(value) = unseal(&sealed) {
                    found.push((Bytes::copy_from_slice(&key), value));
                }
            }
            Ok(found)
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
    fn left_behind() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meta");
        let store = SledMeta::open(&path).unwrap();
        store.put_batch(&[put("k", "v")]).unwrap();
        store.flush().unwrap();
        (dir, path)
    }

    #[test]
    fn what_is_put_is_read_and_outlives_the_process() {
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
    fn a_store_that_does_not_open_is_begun_anew() {
        let (_dir, path) = left_behind();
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
    fn a_store_that_is_still_locked_is_waited_for_and_never_thrown_away() {
        let (_dir, path) = left_behind();
        let holder = std::fs::File::open(path.join("db")).unwrap();
        holder.lock().unwrap();
        let refused = SledMeta::open_within(&path, LOCKED_RETRY).unwrap_err();
        assert!(refused.0.contains("another process has it open"), "{refused}");
        assert!(!aside(&path).exists());
        let store = std::thread::scope(|scope| {
            let opening = scope.spawn(|| SledMeta::open(&path).unwrap());
            std::thread::sleep(3 * LOCKED_RETRY);
            drop(holder);
            opening.join().unwrap()
        });
        assert_eq!(store.thrown_away(), None);
        assert_eq!(store.get(b"k").unwrap().unwrap(), "v");
    }

    #[test]
    fn on_a_full_disk_nothing_is_kept_and_nobody_hindered() {
        let (_dir, path) = left_behind();
        let store = SledMeta::without_room(&path);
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

//! The temporary data directory of an `--ephemeral` broker.
//!
//! A killed process cannot clean up. Each broker therefore locks its directory, the kernel releases the lock on any
//! exit, and the next ephemeral broker removes unlocked directories. The lock also stops systemd-tmpfiles from cleaning
//! the directory of a broker that runs for weeks (tmpfiles.d(5)).

use super::CliError;
use highwater_operations::random::random;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const PREFIX: &str = "highwater-";

/// The lock that a node takes within its data directory. Releases that did not lock the directory itself have only this.
const INNER_LOCK: &str = ".lock";

/// An older release may still be initialising a directory that has no lock and is younger than this.
const ABANDONED_AGE_MIN: Duration = Duration::from_secs(60);

/// A directory that is removed when this is dropped, or by a later broker.
#[derive(Debug)]
pub(in crate::cli) struct EphemeralDir {
    path: PathBuf,
    _lock: File,
}

impl EphemeralDir {
    /// Creates and locks a new directory in `parent`.
    pub(in crate::cli) fn make(parent: &Path) -> Result<Self, CliError> {
        loop {
            let tag = u32::from_le_bytes(random()?);
            let path = parent.join(format!("{PREFIX}{}-{tag:08x}", std::process::id()));
            let failed = |error| {
                let dir = parent.display();
                CliError::new(format!(
                    "no directory for a throw-away broker can be made in {dir}: {error}\n  TMPDIR names another place"
                ))
            };
            fs::DirBuilder::new().mode(0o700).create(&path).map_err(failed)?;
            let lock = File::open(&path).map_err(failed)?;
            let is_locked = match lock.try_lock() {
                Ok(()) => is_same(&lock, &path),
                // Another broker considered the directory abandoned before this one could lock it.
                Err(TryLockError::WouldBlock) => false,
                // The file system has no locks. Other brokers cannot lock the directory either, so they keep it.
                Err(TryLockError::Error(_)) => true,
            };
            if is_locked {
                return Ok(Self { path, _lock: lock });
            }
        }
    }

    pub(in crate::cli) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes, on a background thread, the sibling directories that killed brokers left behind.
    pub(in crate::cli) fn remove_abandoned_siblings(&self) {
        let own = self.path.clone();
        // If the thread cannot be spawned, the next broker cleans up.
        let _ = std::thread::Builder::new().name("hw-sweeper".to_owned()).spawn(move || {
            for (path, _lock) in abandoned_siblings(&own) {
                match fs::remove_dir_all(&path) {
                    Ok(()) => tracing::info!("removed {}, which a killed broker left", path.display()),
                    Err(error) => tracing::debug!(%error, "{} stays", path.display()),
                }
            }
        });
    }
}

impl Drop for EphemeralDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            highwater_command_support::output::note(format!("{} stays: {error}", self.path.display()));
        }
    }
}

/// Whether `path` still refers to the open file.
fn is_same(open: &File, path: &Path) -> bool {
    let id = |metadata: io::Result<fs::Metadata>| metadata.map(|found| (found.dev(), found.ino())).ok();
    id(open.metadata()) == id(fs::symlink_metadata(path))
}

/// Locks and yields the siblings of `own` whose ephemeral broker has died.
fn abandoned_siblings(own: &Path) -> impl Iterator<Item = (PathBuf, File)> {
    let user = fs::symlink_metadata(own).map(|metadata| metadata.uid()).ok();
    let entries = own.parent().and_then(|parent| fs::read_dir(parent).ok());
    let own = own.to_owned();
    entries.into_iter().flatten().flatten().filter_map(move |entry| {
        let path = entry.path();
        if path == own || !is_ephemeral_name(entry.file_name().to_str()?) {
            return None;
        }
        // The temporary directory is world-writable, so check the entry's type and owner.
        let metadata = fs::symlink_metadata(&path).ok()?;
        if !metadata.is_dir() || Some(metadata.uid()) != user {
            return None;
        }
        let lock = lock_abandoned(&path, metadata.modified().ok()?)?;
        Some((path, lock))
    })
}

/// Locks the directory if no process uses it.
fn lock_abandoned(path: &Path, modified: SystemTime) -> Option<File> {
    let lock = File::open(path).ok()?;
    lock.try_lock().ok()?;
    match File::open(path.join(INNER_LOCK)) {
        Ok(inner) => inner.try_lock().ok()?,
        Err(_) if modified.elapsed().is_ok_and(|age| age > ABANDONED_AGE_MIN) => {}
        Err(_) => return None,
    }
    Some(lock)
}

/// Whether `name` has the form `highwater-PID-RANDOM`, which a user is unlikely to choose.
fn is_ephemeral_name(name: &str) -> bool {
    let parts = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(pid, tag)| {
        pid.parse::<u32>().is_ok() && tag.len() == 8 && tag.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory as a broker leaves it, with the lock that it had.
    fn left(parent: &Path, name: &str) -> (PathBuf, File) {
        let path = parent.join(name);
        fs::create_dir(&path).unwrap();
        (path.clone(), File::create(path.join(INNER_LOCK)).unwrap())
    }

    #[test]
    fn only_abandoned_directories_are_found() {
        let parent = tempfile::tempdir().unwrap();
        let parent = parent.path();
        let running = EphemeralDir::make(parent).unwrap();
        File::create(running.path().join(INNER_LOCK)).unwrap();
        let (killed, _) = left(parent, "highwater-12-0123abcd");
        let (_, older_release) = left(parent, "highwater-13-0123abcd");
        older_release.try_lock().unwrap();
        for other in ["highwater-data", "highwater-14-mine", "highwater-x-0123abcd", "other-15-0123abcd"] {
            left(parent, other);
        }
        fs::create_dir(parent.join("highwater-16-0123abcd")).unwrap();
        std::os::unix::fs::symlink("/", parent.join("highwater-17-0123abcd")).unwrap();
        fs::write(parent.join("highwater-18-0123abcd"), "a file").unwrap();

        let own = parent.join("highwater-19-0123abcd");
        fs::create_dir(&own).unwrap();
        assert_eq!(abandoned_siblings(&own).map(|(path, _)| path).collect::<Vec<_>>(), [killed]);
        let path = running.path().to_owned();
        drop(running);
        assert!(!path.exists());
    }
}

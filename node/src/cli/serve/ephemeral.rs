//! The directory of a throw-away broker (`--ephemeral`), which goes with it.
//!
//! A process that is killed cannot tidy up. So each holds a lock on its directory, which the kernel gives back however the
//! process ends, and the next throw-away broker removes the directories that nobody holds. The lock also keeps
//! systemd-tmpfiles away from a broker that runs for weeks (tmpfiles.d(5)).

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

/// A directory without any lock that is this young may be one that such a release is just making.
const YOUNG: Duration = Duration::from_secs(60);

/// A directory that is removed when this is dropped, or by a later broker.
#[derive(Debug)]
pub(in crate::cli) struct EphemeralDir {
    path: PathBuf,
    _lock: File,
}

impl EphemeralDir {
    /// Makes one in `parent`.
    pub(in crate::cli) fn make(parent: &Path) -> Result<Self, CliError> {
        loop {
            let tag = u32::from_le_bytes(random()?);
            let path = parent.join(format!("{PREFIX}{}-{tag:08x}", std::process::id()));
            let failed = |error| {
                let place = parent.display();
                CliError::new(format!(
                    "no directory for a throw-away broker can be made in {place}: {error}\n  TMPDIR names another place"
                ))
            };
            fs::DirBuilder::new().mode(0o700).create(&path).map_err(failed)?;
            let lock = File::open(&path).map_err(failed)?;
            let is_locked = match lock.try_lock() {
                Ok(()) => is_same(&lock, &path),
                // Another broker took it for a left one before it was locked.
                Err(TryLockError::WouldBlock) => false,
                // A file system without locks; nobody else can lock it either, and so nobody removes it.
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

    /// Removes, on a thread of its own, what brokers left beside it that were killed.
    pub(in crate::cli) fn sweep_beside(&self) {
        let own = self.path.clone();
        // Without a thread to spare the next broker does it.
        let _ = std::thread::Builder::new().name("hw-sweeper".to_owned()).spawn(move || {
            for (path, _lock) in left_beside(&own) {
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

/// Whether `path` still leads to what was opened.
fn is_same(open: &File, path: &Path) -> bool {
    let id = |metadata: io::Result<fs::Metadata>| metadata.map(|found| (found.dev(), found.ino())).ok();
    id(open.metadata()) == id(fs::symlink_metadata(path))
}

/// The directories beside `own` that are like it and have lost their broker, each with its lock.
fn left_beside(own: &Path) -> impl Iterator<Item = (PathBuf, File)> {
    let user = fs::symlink_metadata(own).map(|metadata| metadata.uid()).ok();
    let entries = own.parent().and_then(|parent| fs::read_dir(parent).ok());
    let own = own.to_owned();
    entries.into_iter().flatten().flatten().filter_map(move |entry| {
        let path = entry.path();
        if path == own || !is_name(entry.file_name().to_str()?) {
            return None;
        }
        // Anybody may put anything into a temporary directory.
        let metadata = fs::symlink_metadata(&path).ok()?;
        if !metadata.is_dir() || Some(metadata.uid()) != user {
            return None;
        }
        let lock = lock_left(&path, metadata.modified().ok()?)?;
        Some((path, lock))
    })
}

/// Locks a directory that no process has.
fn lock_left(path: &Path, modified: SystemTime) -> Option<File> {
    let lock = File::open(path).ok()?;
    lock.try_lock().ok()?;
    match File::open(path.join(INNER_LOCK)) {
        Ok(inner) => inner.try_lock().ok()?,
        Err(_) if modified.elapsed().is_ok_and(|age| age > YOUNG) => {}
        Err(_) => return None,
    }
    Some(lock)
}

/// `highwater-PID-RANDOM`, and nothing that a person would choose.
fn is_name(name: &str) -> bool {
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
    fn what_has_lost_its_broker_is_found_and_nothing_else() {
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
        assert_eq!(left_beside(&own).map(|(path, _)| path).collect::<Vec<_>>(), [killed]);
        let path = running.path().to_owned();
        drop(running);
        assert!(!path.exists());
    }
}

//! Advice for startup failures that the broker's environment causes.

use highwater_broker::node::StartError;
use highwater_broker::storage::log::DataDirError;
use std::fmt;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Displays a bind error with a remedy.
pub(super) struct BindFailure(pub(super) io::Error);

impl fmt::Display for BindFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = match self.0.kind() {
            io::ErrorKind::AddrInUse => {
                "\n  another process has the port: `ss -ltnp` or `lsof -i` shows which; port 0 takes a free one"
            }
            io::ErrorKind::AddrNotAvailable => {
                "\n  this machine has no such address: an empty host (:9092) means all that it has, and --advertise \
                 names what clients connect to"
            }
            io::ErrorKind::PermissionDenied => "\n  ports below 1024 are for root: choose a higher one",
            _ => "",
        };
        write!(f, "{}{advice}", self.0)
    }
}

/// Displays a startup error with a remedy.
pub(super) struct StartFailure(pub(super) StartError);

impl fmt::Display for StartFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)?;
        match &self.0 {
            StartError::DataDir(DataDirError::Io { path, source, .. }) => match source.kind() {
                io::ErrorKind::PermissionDenied => write!(f, "\n  {}", ownership(path)),
                io::ErrorKind::ReadOnlyFilesystem => {
                    f.write_str("\n  the disk is mounted read-only: mount it with rw, or choose another with --data-dir")
                }
                io::ErrorKind::StorageFull => f.write_str("\n  the disk is full: make room, or choose another"),
                _ => Ok(()),
            },
            StartError::DataDir(DataDirError::InUse(_)) => f.write_str(
                "\n  is this broker running already? Each has a directory of its own: --data-dir names another",
            ),
            StartError::DataDir(DataDirError::Foreign { .. }) => f.write_str(
                "\n  --data-dir names another. If it is ours and its meta.properties is damaged, move that file away: the \
                 node restores it from meta.properties.copy. A node of a cluster can also start with an empty directory",
            ),
            _ => Ok(()),
        }
    }
}

/// Explains a mismatch between the directory's owner and the process's user, which is common with container volumes.
fn ownership(path: &Path) -> String {
    // If the path is missing or inaccessible, the owner of its nearest ancestor counts.
    let owner = path.ancestors().find_map(|dir| {
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        Some((dir.display().to_string(), std::fs::metadata(dir).ok()?.uid()))
    });
    let own = highwater_broker::runtime::os::user_id();
    match owner {
        Some((dir, owner)) if owner != own => format!(
            "{dir} belongs to user {owner}, and this process is user {own}: start the broker as user {owner}, \
             give the data directory to user {own}, or choose another with --data-dir"
        ),
        _ => {
            "give this user permission to write there, or choose another directory with --data-dir".to_owned()
        }
    }
}

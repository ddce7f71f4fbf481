//! Closes a data directory that the node has not created itself, or that an earlier release has left open.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const STICKY: u32 = 0o1000;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

/// Restricts `dir` to its owner if every account has access to it. Access for only a group is the operator's choice,
/// and stays.
///
/// If the mode cannot be changed, as on a volume that belongs to root, this function closes the directory's entries
/// instead. It ignores failures there, because some file systems have no permissions.
pub(super) fn close_to_other_accounts(dir: &Path) {
    if revoke(dir, GROUP | OTHERS).is_err() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            // The group stays, because a container may get another user id at its next start.
            let _ = revoke(&entry.path(), OTHERS);
        }
    }
}

fn revoke(path: &Path, bits: u32) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    // A sticky directory, such as /tmp, is shared on purpose.
    if mode & OTHERS == 0 || mode & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !bits))
}

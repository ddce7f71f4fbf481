//! Builds an id that proves that a directory's files still have the page cache that an earlier process wrote
//! to.
//!
//! Three things must be unchanged: the boot, the mounted file system, and the files themselves. A volume that
//! was detached and mounted again has lost its unsynced data, and a copy of a directory lacks everything that
//! was written after the copy. If Linux does not report one of the three, there is no id. Other operating
//! systems never provide one, so they recover from a killed process as from a power loss.

use crate::runtime::os;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The file system types for which this module can detect a remount through sysfs. Each has a sysfs directory
/// that is named after its device and exists from the first mount to the last unmount.
const SYSFS_FILE_SYSTEMS: [&str; 2] = ["ext4", "xfs"];

/// Returns an id that changes if the directory of `marker_file` may have lost unsynced writes: after a reboot,
/// a remount or a copy. `marker_file` is a file that is never modified. Returns `None` if the boot, the mount
/// or the file cannot be identified. See [`Disk::page_cache_id_beside`](super::Disk::page_cache_id_beside).
pub(super) fn id(marker_file: &Path) -> Option<String> {
    id_with_root(Path::new("/"), marker_file)
}

/// Returns the kernel's boot id from the `proc` file system under `root`, or `None` if it is unavailable.
pub(super) fn boot_id(root: &Path) -> Option<String> {
    Some(fs::read_to_string(root.join("proc/sys/kernel/random/boot_id")).ok()?.trim().to_owned())
}

fn id_with_root(root: &Path, marker_file: &Path) -> Option<String> {
    let boot = boot_id(root)?;
    let file = fs::metadata(marker_file).ok()?;
    // A restarted container gets a new mount of the same file system, so the mount id is only the fallback.
    // Device numbers and the ids in /proc/self/mountinfo are unusable, because the next mount reuses them.
    let mounted = match superblock_id(&root.join("sys"), os::device_numbers(file.dev())) {
        Some(number) => format!("superblock {number}"),
        None => format!("mount {}", os::unique_mount_id(marker_file)?),
    };
    // No program can set a file's ctime, so a copy or an overwritten file has a different one.
    Some(format!("{boot} {mounted} file {} {}.{}", file.ino(), file.ctime(), file.ctime_nsec()))
}

/// Returns a number that identifies a device's file system until its last unmount: the inode of its sysfs
/// directory. The kernel allocates these inodes in increasing order (`fs/kernfs/dir.c`), so the next mount gets
/// a different number.
fn superblock_id(sysfs: &Path, (major, minor): (u32, u32)) -> Option<u64> {
    let device = fs::read_link(sysfs.join(format!("dev/block/{major}:{minor}"))).ok()?;
    let name = device.file_name()?;
    let directory = SYSFS_FILE_SYSTEMS
        .iter()
        .find_map(|kind| fs::metadata(sysfs.join("fs").join(kind).join(name)).ok())?;
    Some(directory.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_without_proc_has_no_page_cache_id() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!((boot_id(root.path()), id_with_root(root.path(), root.path())), (None, None));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn id_changes_when_a_copy_replaces_the_marker_file() {
        let dir = tempfile::tempdir().unwrap();
        let (marker_file, copy) = (dir.path().join("witness"), dir.path().join("copy"));
        assert_eq!(id(&marker_file), None);
        fs::write(&marker_file, "").unwrap();
        let first = id(&marker_file).expect("the tests run on ext4, on XFS, or on Linux 6.8 or later");
        fs::copy(&marker_file, &copy).unwrap();
        assert_eq!(id(&marker_file).as_ref(), Some(&first), "copying the file does not change its id");

        // File system timestamps may advance only every few milliseconds.
        let changed_at = || fs::metadata(&marker_file).map(|file| (file.ctime(), file.ctime_nsec())).unwrap();
        let created_at = changed_at();
        while changed_at() == created_at {
            fs::copy(&copy, &marker_file).unwrap();
        }
        let overwritten = id(&marker_file).unwrap();
        assert_ne!(overwritten, first);
        fs::rename(&copy, &marker_file).unwrap();
        assert!(![first, overwritten].contains(&id(&marker_file).unwrap()));
    }

    #[test]
    fn file_system_is_identified_by_its_sysfs_directory() {
        let dir = tempfile::tempdir().unwrap();
        let sysfs = dir.path();
        fs::create_dir_all(sysfs.join("dev/block")).unwrap();
        std::os::unix::fs::symlink("../../devices/virtual/block/dm-3", sysfs.join("dev/block/253:3"))
            .unwrap();
        assert_eq!(superblock_id(sysfs, (253, 3)), None, "a file system of another kind");
        fs::create_dir_all(sysfs.join("fs/xfs/dm-3")).unwrap();
        let first = superblock_id(sysfs, (253, 3)).unwrap();
        assert_eq!(superblock_id(sysfs, (0, 3)), None, "a file system without a device");

        fs::rename(sysfs.join("fs/xfs/dm-3"), sysfs.join("unmounted")).unwrap();
        fs::create_dir(sysfs.join("fs/xfs/dm-3")).unwrap();
        assert_ne!(superblock_id(sysfs, (253, 3)).unwrap(), first);
    }
}

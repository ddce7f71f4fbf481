//! Computes the dirty page threshold of a container or service that has a memory limit (cgroup v2).
//!
//! The kernel applies `vm.dirty_background_ratio` to each such cgroup separately: the host's ratio is applied
//! to the memory that the cgroup can use for file pages. In a container of 1 GiB, writeback of logs therefore
//! starts at about 100 MB, however large the host is. (See `mm/page-writeback.c`. Version 1 cgroups have no
//! separate threshold.)

use super::DirtyMemory;
use std::fs;
use std::path::{Path, PathBuf};

/// The mount point of the cgroup file system.
const GROUPS: &str = "/sys/fs/cgroup";

/// The host-wide amounts of memory that are usable for the page cache, dirty, and allowed to be dirty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Machine {
    /// The bytes of memory that are free or hold file pages, clean or dirty.
    pub(super) usable: u64,
    /// The bytes of dirty file pages on the host.
    pub(super) dirty: u64,
    /// The number of dirty bytes at which the kernel starts background writeback.
    pub(super) dirty_max: u64,
}

/// Returns the dirty memory and the writeback threshold of this process's cgroup, or `None` if no memory limit
/// applies to it.
pub(super) fn dirty_memory(machine: &Machine) -> Option<DirtyMemory> {
    let groups = Path::new(GROUPS);
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = own.lines().find_map(|line| line.strip_prefix("0::/"))?;
    of_group(groups, &groups.join(own), machine)
}

fn of_group(groups: &Path, own: &Path, machine: &Machine) -> Option<DirtyMemory> {
    // A container may see its own cgroup as the root, although `/proc/self/cgroup` shows the host's path.
    let own = if own.join("memory.stat").exists() { own } else { groups };
    let headroom =
        own.ancestors().take_while(|group| group.starts_with(groups)).filter_map(headroom).min()?;
    let stat = fs::read_to_string(own.join("memory.stat")).ok()?;
    let bytes = |name: &str| -> Option<u64> {
        let line = stat.lines().find(|line| line.split(' ').next() == Some(name))?;
        line.split(' ').nth(1)?.parse().ok()
    };
    let files = bytes("active_file")? + bytes("inactive_file")?;
    let (dirty, queued) = (bytes("file_dirty")?, bytes("file_writeback")?);
    let clean_elsewhere =
        machine.usable.saturating_sub(machine.dirty).saturating_sub(files.saturating_sub(dirty));
    let usable = files + headroom.min(clean_elsewhere);
    let share = u128::from(machine.dirty_max) * u128::from(usable) / u128::from(machine.usable.max(1));
    let bytes_max = u64::try_from(share).unwrap_or(u64::MAX);
    Some(DirtyMemory { bytes: dirty + queued, bytes_max, bytes_queued: queued })
}

/// Returns how many more bytes of memory the cgroup may use, or `None` if it has no limit.
fn headroom(group: &Path) -> Option<u64> {
    let bytes = |name: &str| -> Option<u64> { read(group.join(name))?.trim().parse().ok() };
    // Either file may contain "max" instead of a number.
    let limit = bytes("memory.max").into_iter().chain(bytes("memory.high")).min()?;
    Some(limit.saturating_sub(bytes("memory.current")?))
}

fn read(path: PathBuf) -> Option<String> {
    fs::read_to_string(path).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    /// A host with 64 GiB of memory, of which 60 GiB are usable for files and a tenth of that may be dirty.
    const MACHINE: Machine = Machine { usable: 60 * GIB, dirty: 0, dirty_max: 6 * GIB };

    fn group(at: &Path, max: &str, high: &str, current: u64) {
        fs::create_dir_all(at).unwrap();
        for (name, text) in
            [("memory.max", max), ("memory.high", high), ("memory.current", &current.to_string())]
        {
            fs::write(at.join(name), format!("{text}\n")).unwrap();
        }
        let stat = "anon 5000\nactive_file 100000000\ninactive_file 100000000\nfile_dirty 60000000\nfile_writeback 1000000\n";
        fs::write(at.join("memory.stat"), stat).unwrap();
    }

    #[test]
    fn the_smallest_limit_on_the_way_up_holds() {
        let root = tempfile::tempdir().unwrap();
        let (slice, own) =
            (root.path().join("system.slice"), root.path().join("system.slice/highwater.service"));
        group(&slice, "max", "max", 0);
        group(&own, "max", "max", 300_000_000);
        let seen = || of_group(root.path(), &own, &MACHINE);
        assert_eq!(seen(), None, "the cgroup has no limit");

        group(&own, "1000000000", "max", 300_000_000);
        let dirty = DirtyMemory { bytes: 61_000_000, bytes_max: 90_000_000, bytes_queued: 1_000_000 };
        assert_eq!(seen(), Some(dirty), "a tenth of 200 MB of files and 700 MB that are free");

        group(&own, "1000000000", "500000000", 300_000_000);
        assert_eq!(seen().unwrap().bytes_max, 40_000_000, "memory.high also counts as a limit");

        group(&slice, "100000000", "max", 150_000_000);
        assert_eq!(seen().unwrap().bytes_max, 20_000_000, "the parent cgroup is full");
    }

    #[test]
    fn a_container_sees_its_own_group_as_the_topmost() {
        let root = tempfile::tempdir().unwrap();
        group(root.path(), "1000000000", "max", 300_000_000);
        let elsewhere = root.path().join("docker/0123");
        assert_eq!(of_group(root.path(), &elsewhere, &MACHINE).unwrap().bytes_max, 90_000_000);
    }

    #[test]
    fn a_machine_that_is_full_elsewhere_leaves_less() {
        let root = tempfile::tempdir().unwrap();
        group(root.path(), "1000000000", "max", 300_000_000);
        let full = Machine { usable: 2_000_000_000, dirty: 2_000_000_000, dirty_max: 200_000_000 };
        assert_eq!(of_group(root.path(), root.path(), &full).unwrap().bytes_max, 20_000_000);
    }
}

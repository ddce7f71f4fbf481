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
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The host-wide amounts of memory that are usable for the page cache, dirty, and allowed to be dirty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HostMemory {
    /// The bytes of memory that are free or hold file pages, clean or dirty.
    pub(super) usable: u64,
    /// The bytes of dirty file pages on the host.
    pub(super) dirty: u64,
    /// The number of dirty bytes at which the kernel starts background writeback.
    pub(super) dirty_max: u64,
}

/// Returns the dirty memory and the writeback threshold of this process's cgroup. Returns `None` if no cgroup
/// v2 memory limit applies to the process, or if the cgroup's files cannot be read.
pub(super) fn dirty_memory(host: &HostMemory) -> Option<DirtyMemory> {
    let cgroup_root = Path::new(CGROUP_ROOT);
    let own_cgroup = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own_cgroup = own_cgroup.lines().find_map(|line| line.strip_prefix("0::/"))?;
    cgroup_dirty_memory(cgroup_root, &cgroup_root.join(own_cgroup), host)
}

fn cgroup_dirty_memory(cgroup_root: &Path, own_cgroup: &Path, host: &HostMemory) -> Option<DirtyMemory> {
    // A container may see its own cgroup as the root, although `/proc/self/cgroup` shows the host's path.
    let own_cgroup = if own_cgroup.join("memory.stat").exists() { own_cgroup } else { cgroup_root };
    let headroom = own_cgroup
        .ancestors()
        .take_while(|cgroup| cgroup.starts_with(cgroup_root))
        .filter_map(headroom)
        .min()?;
    let stat = fs::read_to_string(own_cgroup.join("memory.stat")).ok()?;
    let bytes = |name: &str| -> Option<u64> {
        let line = stat.lines().find(|line| line.split(' ').next() == Some(name))?;
        line.split(' ').nth(1)?.parse().ok()
    };
    let files = bytes("active_file")? + bytes("inactive_file")?;
    let (dirty, queued) = (bytes("file_dirty")?, bytes("file_writeback")?);
    let clean_elsewhere = host.usable.saturating_sub(host.dirty).saturating_sub(files.saturating_sub(dirty));
    let usable = files + headroom.min(clean_elsewhere);
    let share = u128::from(host.dirty_max) * u128::from(usable) / u128::from(host.usable.max(1));
    let bytes_max = u64::try_from(share).unwrap_or(u64::MAX);
    Some(DirtyMemory { bytes: dirty + queued, bytes_max, bytes_queued: queued })
}

/// Returns how many more bytes of memory the cgroup may use. Returns `None` if it has no limit or its files
/// cannot be read.
fn headroom(cgroup: &Path) -> Option<u64> {
    let bytes = |name: &str| -> Option<u64> { read(cgroup.join(name))?.trim().parse().ok() };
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
    const HOST: HostMemory = HostMemory { usable: 60 * GIB, dirty: 0, dirty_max: 6 * GIB };

    fn create_cgroup(path: &Path, max: &str, high: &str, current: u64) {
        fs::create_dir_all(path).unwrap();
        for (name, text) in
            [("memory.max", max), ("memory.high", high), ("memory.current", &current.to_string())]
        {
            fs::write(path.join(name), format!("{text}\n")).unwrap();
        }
        let stat = "anon 5000\nactive_file 100000000\ninactive_file 100000000\nfile_dirty 60000000\nfile_writeback 1000000\n";
        fs::write(path.join("memory.stat"), stat).unwrap();
    }

    #[test]
    fn tightest_limit_among_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        let (slice, own_cgroup) =
            (root.path().join("system.slice"), root.path().join("system.slice/highwater.service"));
        create_cgroup(&slice, "max", "max", 0);
        create_cgroup(&own_cgroup, "max", "max", 300_000_000);
        let dirty_memory_now = || cgroup_dirty_memory(root.path(), &own_cgroup, &HOST);
        assert_eq!(dirty_memory_now(), None, "the cgroup has no limit");

        create_cgroup(&own_cgroup, "1000000000", "max", 300_000_000);
        let dirty = DirtyMemory { bytes: 61_000_000, bytes_max: 90_000_000, bytes_queued: 1_000_000 };
        assert_eq!(dirty_memory_now(), Some(dirty), "a tenth of 200 MB of files and 700 MB that are free");

        create_cgroup(&own_cgroup, "1000000000", "500000000", 300_000_000);
        assert_eq!(dirty_memory_now().unwrap().bytes_max, 40_000_000, "memory.high also counts as a limit");

        create_cgroup(&slice, "100000000", "max", 150_000_000);
        assert_eq!(dirty_memory_now().unwrap().bytes_max, 20_000_000, "the parent cgroup is full");
    }

    #[test]
    fn container_sees_its_own_cgroup_as_the_root() {
        let root = tempfile::tempdir().unwrap();
        create_cgroup(root.path(), "1000000000", "max", 300_000_000);
        let missing_cgroup = root.path().join("docker/0123");
        assert_eq!(cgroup_dirty_memory(root.path(), &missing_cgroup, &HOST).unwrap().bytes_max, 90_000_000);
    }

    #[test]
    fn memory_pressure_on_the_host_lowers_the_limit() {
        let root = tempfile::tempdir().unwrap();
        create_cgroup(root.path(), "1000000000", "max", 300_000_000);
        let full = HostMemory { usable: 2_000_000_000, dirty: 2_000_000_000, dirty_max: 200_000_000 };
        assert_eq!(cgroup_dirty_memory(root.path(), root.path(), &full).unwrap().bytes_max, 20_000_000);
    }
}

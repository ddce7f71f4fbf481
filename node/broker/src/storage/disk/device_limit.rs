//! Reads the limit on dirty pages that an administrator has set for one block device.
//!
//! The kernel blocks every writer of such a device long before the host's threshold is reached (`max_ratio` and
//! `max_bytes` in `Documentation/ABI/testing/sysfs-class-bdi`). It reports `max_bytes` since Linux 6.2.

use super::DirtyMemory;
use crate::runtime::os;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The broker keeps its dirty data below the device's limit divided by this number. The kernel starts its own
/// writeback at half of the limit, and earlier for a device that has recently written little.
const LIMIT_DIVISOR: u64 = 4;

/// See [`Disk::device_dirty_memory`](super::Disk::device_dirty_memory).
pub(super) fn dirty_memory(path: &Path, host: impl FnOnce() -> Option<DirtyMemory>) -> Option<DirtyMemory> {
    let (major, minor) = os::device_numbers(fs::metadata(path).ok()?.dev());
    read_device(Path::new(&format!("/sys/dev/block/{major}:{minor}")), host)
}

fn read_device(device: &Path, host: impl FnOnce() -> Option<DirtyMemory>) -> Option<DirtyMemory> {
    let disk = if device.join("partition").exists() { device.join("..") } else { device.to_owned() };
    // `inflight` has the number of reads before that of writes. The other files have one number.
    let last_number = |name: &str| -> Option<u64> {
        fs::read_to_string(disk.join(name)).ok()?.split_whitespace().next_back()?.parse().ok()
    };
    if last_number("bdi/max_ratio")? >= 100 {
        return None;
    }
    let host = host()?;
    let queued_bytes_max = last_number("inflight")? * last_number("queue/max_sectors_kb")? * 1024;
    Some(DirtyMemory {
        bytes: host.bytes,
        bytes_max: last_number("bdi/max_bytes")? / LIMIT_DIVISOR,
        bytes_queued: host.bytes_queued.min(queued_bytes_max),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_has_the_limit_of_its_disk() {
        let disk = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = disk.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("sda1/partition", "1\n");
        write("inflight", "       7        2\n");
        write("queue/max_sectors_kb", "256\n");
        write("bdi/max_bytes", "4000\n");
        write("bdi/max_ratio", "100\n");
        let host = DirtyMemory { bytes: 9 << 20, bytes_max: 1 << 30, bytes_queued: 5 << 20 };
        assert_eq!(read_device(disk.path(), || Some(host)), None);

        write("bdi/max_ratio", "5\n");
        let expected = DirtyMemory { bytes_max: 1000, bytes_queued: 512 << 10, ..host };
        assert_eq!(read_device(disk.path(), || Some(host)), Some(expected));
        assert_eq!(read_device(&disk.path().join("sda1"), || Some(host)), Some(expected));
    }
}

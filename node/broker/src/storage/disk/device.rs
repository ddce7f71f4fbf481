//! Reads the write statistics of a block device, and its limit on dirty pages, from sysfs.
//!
//! The kernel describes the files in `Documentation/block/stat.rst` and `Documentation/ABI/testing/sysfs-class-bdi`.

use crate::runtime::os;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// The unit of the sector counts in the file `stat`, regardless of the device's own sector size.
const SECTOR_BYTES: u64 = 512;

/// The broker keeps its dirty data below the device's limit divided by this number. The kernel starts its own
/// writeback at half of the limit, and earlier for a device that has recently written little.
const LIMIT_DIVISOR: u64 = 4;

/// The block device that holds a data directory.
#[derive(Debug)]
pub struct BlockDevice {
    stat: File,
    inflight: File,
    request_bytes_max: u64,
    dirty_bytes_max: Option<u64>,
}

/// The state of a device at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DeviceStats {
    /// An upper bound on the bytes of the writes in flight.
    pub(super) queued_bytes_max: u64,
    /// The dirty bytes that the broker may have, if an administrator has given the device its own limit. The
    /// kernel reports that limit since Linux 6.2.
    pub(super) dirty_bytes_max: Option<u64>,
    pub(super) counters: WriteCounters,
}

/// The totals of a device's completed writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WriteCounters {
    pub(super) requests: u64,
    pub(super) bytes: u64,
    /// The sum of the requests' latencies.
    pub(super) latency_ms: u64,
    /// The time during which any request was in flight.
    pub(super) busy_ms: u64,
}

impl BlockDevice {
    /// Returns `None` if the file system of `path` does not name a single device, as ZFS, Btrfs and NFS do not.
    pub(super) fn of_path(path: &Path) -> Option<Self> {
        let (major, minor) = os::device_numbers(fs::metadata(path).ok()?.dev());
        Self::open(Path::new(&format!("/sys/dev/block/{major}:{minor}")))
    }

    fn open(device: &Path) -> Option<Self> {
        let disk = if device.join("partition").exists() { device.join("..") } else { device.to_owned() };
        let setting = |name: &str| read_numbers(&File::open(disk.join(name)).ok()?)?.first().copied();
        let has_own_limit = setting("bdi/max_ratio").is_some_and(|percent| percent < 100);
        let limit = if has_own_limit { setting("bdi/max_bytes") } else { None };
        Some(Self {
            stat: File::open(disk.join("stat")).ok()?,
            inflight: File::open(disk.join("inflight")).ok()?,
            request_bytes_max: setting("queue/max_sectors_kb")? * 1024,
            dirty_bytes_max: limit.map(|bytes| bytes / LIMIT_DIVISOR),
        })
    }

    /// Returns `None` if the statistics cannot be read, or the kernel does not collect them.
    pub(super) fn stats(&self) -> Option<DeviceStats> {
        let [_reads_in_flight, writes_in_flight] = read_numbers(&self.inflight)?[..] else { return None };
        let [read_requests, _, _, _, requests, _, sectors, latency_ms, _, busy_ms, ..] =
            read_numbers(&self.stat)?[..]
        else {
            return None;
        };
        (read_requests + requests > 0).then_some(DeviceStats {
            queued_bytes_max: writes_in_flight * self.request_bytes_max,
            dirty_bytes_max: self.dirty_bytes_max,
            counters: WriteCounters { requests, bytes: sectors * SECTOR_BYTES, latency_ms, busy_ms },
        })
    }
}

/// Reads a sysfs attribute. Each read at position 0 returns its current value.
fn read_numbers(file: &File) -> Option<Vec<u64>> {
    let mut text = [0; 512];
    let len = file.read_at(&mut text, 0).ok()?;
    str::from_utf8(&text[..len]).ok()?.split_whitespace().map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_has_the_statistics_and_the_limit_of_its_disk() {
        let disk = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = disk.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("sda1/partition", "1\n");
        write("inflight", "       7        2\n");
        write("stat", "0 0 0 0 0 0 0 0 0 0 0\n");
        write("queue/max_sectors_kb", "256\n");
        write("bdi/max_bytes", "4000\n");
        write("bdi/max_ratio", "100\n");
        let device = BlockDevice::open(disk.path()).unwrap();
        assert_eq!(device.stats(), None, "the kernel collects no statistics");

        write("stat", "   1  2  3  4  5  6  7  8  9  10  11  12  13  14  15  16  17\n");
        let counters = WriteCounters { requests: 5, bytes: 7 * 512, latency_ms: 8, busy_ms: 10 };
        let expected = DeviceStats { queued_bytes_max: 512 << 10, dirty_bytes_max: None, counters };
        assert_eq!(device.stats(), Some(expected));

        write("bdi/max_ratio", "5\n");
        let partition = BlockDevice::open(&disk.path().join("sda1")).unwrap();
        assert_eq!(partition.stats(), Some(DeviceStats { dirty_bytes_max: Some(1000), ..expected }));
    }
}

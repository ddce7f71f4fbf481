//! A [`Disk`] wrapper that measures the latency of writes and syncs, and logs a warning when they are slow. It
//! does not change any result. After a slow write, it also keeps further writes from stalling the runtime.
//!
//! The wrapper measures how long a call blocks its thread. An operation therefore counts only after it returns,
//! and an operation that the simulated disk leaves pending counts as taking no time.

// A method that used the trait's default implementation would never reach the wrapped disk.
#![deny(clippy::missing_trait_methods)]

use super::disk::{
    BlockDevice, Completion, DirEntry, DirLock, DirtyMemory, Disk, DiskFile, OpenMode, Space, Submitted,
};
use crate::runtime::blocking::run_blocking;
use crate::runtime::clock::Clock;
use crate::runtime::latency::LatencyHistogram;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The period over which slow operations are summed. Writes and syncs each produce at most one warning in this
/// period.
const WINDOW: Duration = Duration::from_secs(60);

/// How long after a slow operation the next ones are expected to block too. It spans two of ext4's periodic commits.
const CONGESTION_PERIOD: Duration = Duration::from_secs(12);

/// The thresholds above which slow writes or slow syncs cause a warning. The alert `HighwaterSlowDisk` uses the
/// same `slow_min`.
#[derive(Debug)]
struct SlowDiskThresholds {
    name: &'static str,
    /// The duration from which a single write or sync counts as slow.
    slow_min: Duration,
    /// The minimum total duration of the slow disk operations within one `WINDOW` for a warning.
    total_min: Duration,
    /// The minimum percentage of the disk operations within one `WINDOW` that must be slow for a warning.
    percent_min: u64,
}

/// The warning thresholds for writes. A write only goes to the page cache, but blocks all requests on its
/// thread, so even a few slow writes are harmful.
const WRITES: SlowDiskThresholds = SlowDiskThresholds {
    name: "writes",
    slow_min: Duration::from_millis(100),
    total_min: Duration::from_secs(2),
    percent_min: 0,
};

/// The warning thresholds for syncs. They are higher than for writes, because even a healthy disk needs time to
/// sync a large segment, and many syncs wait concurrently.
const SYNCS: SlowDiskThresholds = SlowDiskThresholds {
    name: "syncs",
    slow_min: Duration::from_millis(250),
    total_min: Duration::from_secs(10),
    percent_min: 50,
};

/// Latency measurements for the writes and syncs of a node's disk.
#[derive(Debug)]
pub struct DiskMeter {
    writes: OperationMeter,
    syncs: OperationMeter,
}

impl DiskMeter {
    /// Creates a meter with no measurements.
    pub fn new(clock: &Clock) -> Arc<Self> {
        Arc::new(Self {
            writes: OperationMeter::new(clock, WRITES),
            syncs: OperationMeter::new(clock, SYNCS),
        })
    }

    /// Wraps `disk` so that this meter measures its writes and syncs.
    pub fn wrap(self: &Arc<Self>, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(MeteredDisk { disk, meter: self.clone() })
    }

    /// Returns the latency statistics of file writes.
    pub const fn writes(&self) -> &LatencyHistogram {
        &self.writes.latency
    }

    /// Returns the latency statistics of file and directory syncs.
    pub const fn syncs(&self) -> &LatencyHistogram {
        &self.syncs.latency
    }
}

/// Measures the latency of one kind of disk operation (writes or syncs), and warns when too many are slow.
#[derive(Debug)]
struct OperationMeter {
    latency: LatencyHistogram,
    thresholds: SlowDiskThresholds,
    /// The totals of the slow operations in the current time window, or `None` before the first one. Only a
    /// slow operation acquires this lock.
    window: Mutex<Option<SlowOperationWindow>>,
    /// The end of the latest `CONGESTION_PERIOD`, in nanoseconds of the monotonic clock.
    congested_until_nanos: AtomicU64,
}

/// Totals of the slow disk operations in one time window. The first slow operation opens the window.
#[derive(Debug)]
struct SlowOperationWindow {
    opened_at: Instant,
    /// The number of disk operations, slow or not, that had completed before this time window opened. The meter
    /// subtracts it from the current count to compute the percentage of slow operations in the window.
    count_before: u64,
    slow_count: u64,
    total: Duration,
    longest: Duration,
    is_logged: bool,
}

impl OperationMeter {
    fn new(clock: &Clock, thresholds: SlowDiskThresholds) -> Self {
        Self {
            latency: LatencyHistogram::new(clock),
            thresholds,
            window: Mutex::default(),
            congested_until_nanos: AtomicU64::new(0),
        }
    }

    fn measure<T>(&self, operation: impl FnOnce() -> T) -> T {
        let started_at = self.latency.now();
        let outcome = self.run(started_at, operation);
        let elapsed = self.latency.record_since(started_at);
        if elapsed >= self.thresholds.slow_min {
            self.record_slow(elapsed);
        }
        outcome
    }

    /// Runs `operation`. The kernel cannot report whether a buffered write will block, and passing this thread's
    /// tasks on costs more than a small write, so only a recent slow operation justifies that.
    fn run<T>(&self, now: Instant, operation: impl FnOnce() -> T) -> T {
        let is_congested = now.as_nanos() < self.congested_until_nanos.load(Relaxed);
        if is_congested { run_blocking(operation) } else { operation() }
    }

    #[cold]
    fn record_slow(&self, elapsed: Duration) {
        let mut window = self.window.lock();
        let now = self.latency.now();
        self.congested_until_nanos.store((now + CONGESTION_PERIOD).as_nanos(), Relaxed);
        let count = self.latency.count();
        window.take_if(|window| now.since(window.opened_at) >= WINDOW);
        let window = window.get_or_insert(SlowOperationWindow {
            opened_at: now,
            count_before: count - 1,
            slow_count: 0,
            total: Duration::ZERO,
            longest: Duration::ZERO,
            is_logged: false,
        });
        window.slow_count += 1;
        window.total += elapsed;
        window.longest = window.longest.max(elapsed);

        let SlowDiskThresholds { name, slow_min, total_min, percent_min } = self.thresholds;
        // `count_before` may include operations that completed concurrently with the first slow one.
        let total_count = (count - window.count_before).max(window.slow_count);
        let should_log = window.total >= total_min && window.slow_count * 100 >= total_count * percent_min;
        if should_log && !window.is_logged {
            window.is_logged = true;
            // Restart the window, so that the next warning is at least a full window later.
            window.opened_at = now;
            tracing::warn!(
                "the disk is slow: {} of the last {total_count} {name} took over {} ms, and the longest {} ms; check the device, or \
                 move this node's leaders away with `highwater cluster drain`",
                window.slow_count,
                slow_min.as_millis(),
                window.longest.as_millis(),
            );
        }
    }
}

#[derive(Debug)]
struct MeteredDisk {
    disk: Arc<dyn Disk>,
    meter: Arc<DiskMeter>,
}

impl Disk for MeteredDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(MeteredFile { file: self.disk.open(path, mode)?, meter: self.meter.clone() }))
    }

    fn open_volatile(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open_volatile(path)
    }

    fn sync_dir(&self, dir: &Path) -> Submitted<()> {
        self.meter.syncs.measure(|| self.disk.sync_dir(dir))
    }

    fn without_spare_room(&self) -> Option<Arc<dyn Disk>> {
        self.disk.without_spare_room().map(|disk| self.meter.wrap(disk))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn exchange(&self, first: &Path, second: &Path) -> io::Result<()> {
        self.disk.exchange(first, second)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_private_dir(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn syncs_dirs(&self, dir: &Path) -> io::Result<bool> {
        self.disk.syncs_dirs(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn reserved_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.reserved_bytes(path)
    }

    fn dirty_memory(&self) -> Option<DirtyMemory> {
        self.disk.dirty_memory()
    }

    fn block_device(&self, path: &Path) -> Option<BlockDevice> {
        self.disk.block_device(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }

    fn modified_ms(&self, path: &Path) -> Option<i64> {
        self.disk.modified_ms(path)
    }

    fn inode(&self, path: &Path) -> Option<u64> {
        self.disk.inode(path)
    }

    fn page_cache_id(&self) -> io::Result<String> {
        self.disk.page_cache_id()
    }

    fn page_cache_id_beside(&self, marker_file: &Path) -> io::Result<String> {
        self.disk.page_cache_id_beside(marker_file)
    }

    fn waits_for_room(&self, attempts: u32) -> bool {
        self.disk.waits_for_room(attempts)
    }

    fn completions(&self, out: &mut Vec<Completion>) {
        self.disk.completions(out);
    }
}

#[derive(Debug)]
struct MeteredFile {
    file: Arc<dyn DiskFile>,
    meter: Arc<DiskMeter>,
}

impl DiskFile for MeteredFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        self.meter.writes.measure(|| self.file.append(position, parts))
    }

    fn write_now(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.meter.writes.measure(|| self.file.write_now(position, bytes))
    }

    fn sync(&self) -> Submitted<()> {
        self.meter.syncs.measure(|| self.file.sync())
    }

    fn sync_now(&self) -> io::Result<()> {
        self.meter.syncs.measure(|| self.file.sync_now())
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.file.read_cached_at(buf, position)
    }

    fn read_passing_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_passing_at(buf, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len)
    }

    fn preallocate(&self, from: u64, len: u64) -> io::Result<()> {
        let writes = &self.meter.writes;
        writes.run(writes.latency.now(), || self.file.preallocate(from, len))
    }

    fn owns(&self, bytes: u64) -> io::Result<bool> {
        self.file.owns(bytes)
    }

    fn start_writeback(&self, from: u64, len: u64) {
        self.file.start_writeback(from, len);
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::blocking::tests::assert_other_task_runs_during;

    #[test]
    fn a_write_after_a_slow_write_does_not_stall_other_tasks() {
        let (release, released) = std::sync::mpsc::channel();
        let _runtime = assert_other_task_runs_during(move || {
            let writes = OperationMeter::new(&Clock::start(), WRITES);
            writes.measure(|| ());
            writes.record_slow(WRITES.slow_min);
            writes.measure(|| released.recv()).unwrap();
        });
        release.send(()).unwrap();
    }
}

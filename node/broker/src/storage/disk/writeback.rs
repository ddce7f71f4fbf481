//! Keeps the amount of dirty log data below the level at which the kernel blocks writers.
//!
//! The kernel lets dirty pages accumulate. Above one threshold it writes them back in the background, and above
//! a higher one it blocks every writer, and therefore every partition and client. Even background writeback
//! hurts: the file system allocates blocks while it writes, appends to the same file wait for that, and with a
//! full device queue the wait takes tenths of a second. Writing back earlier also costs throughput, because the
//! device's completions take CPU time from clients.
//!
//! Logs therefore only report the ranges that they append. Shortly before the kernel would start, a worker
//! thread starts writeback and keeps the device's queue [short](QueueLimit). If producers write faster than the device, each
//! is throttled in proportion to its own bytes ([`WritebackWorker::throttle_time`]), and its connection is not read
//! during that time. Small producers are hardly affected.
//!
//! A device can have its own, much lower limit on dirty pages. The page cache then cannot absorb a burst anyway,
//! so the worker writes small ranges back at once.

use super::device::DeviceStats;
use super::queue_limit::{QUEUE_BYTES_MAX, QueueLimit};
use super::{DirtyMemory, Disk, DiskFile};
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The maximum number of appended file ranges that wait for the worker to start their writeback. The worker
/// forgets the oldest beyond that, because the kernel has written them back or will soon.
const RANGES_MAX: usize = 1024;

/// The number of bytes that all logs together append between two polls of the dirty memory.
const POLL_BYTES: u64 = 16 << 20;

/// The interval between polls of the dirty memory while producers are throttled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The number of appended bytes after which a log queues a range for writeback. It is large enough that small
/// logs cause no extra system call.
const RANGE_BYTES: u64 = 8 << 20;

/// Replaces `RANGE_BYTES` on a device with its own limit.
const LIMITED_DEVICE_RANGE_BYTES: u64 = 1 << 20;

/// The interval between polls of the device's queue while that queue is full.
const QUEUE_INTERVAL: Duration = Duration::from_millis(1);

/// The amount of dirty memory at which the worker starts writeback, as a percentage of the kernel's background
/// threshold.
const WRITEBACK_START_PERCENT: u64 = 70;

/// The amount of dirty memory at which producers start to be throttled, as a percentage of the kernel's
/// background threshold. The throttle time grows until `THROTTLE_MAX_PERCENT`.
const THROTTLE_START_PERCENT: u64 = 80;
const THROTTLE_MAX_PERCENT: u64 = 98;

/// The lowest nonzero throttle time for producers, in nanoseconds per KiB. It limits a producer to 4 GB/s.
///
/// The throttle time doubles `THROTTLE_DOUBLINGS` times as dirty memory grows from `THROTTLE_START_PERCENT` to
/// `THROTTLE_MAX_PERCENT`. That still allows each producer 4 MB/s, because the dirty pages may belong to other programs.
const NANOS_PER_KIB_MIN: u64 = 250;
const THROTTLE_DOUBLINGS: u64 = 10;

/// Many producers can exceed the device even at 4 MB/s each. The throttle time therefore doubles again for each of
/// these percentages of the threshold that the logs' own backlog reaches. The kernel blocks writers from about 150.
const OVERLOAD_PERCENTS: [u64; 5] = [100, 110, 120, 125, 130];

/// The worker that starts writeback of appended log data, and computes how long to throttle producers. See the
/// [module](self).
pub struct WritebackWorker {
    gauge: Box<DirtyMemoryGauge>,
    device_gauge: Box<DeviceGauge>,
    /// Whether the device had its own limit on dirty pages when the data directory was opened.
    is_device_limited: bool,
    queue_limit: Mutex<QueueLimit>,
    ranges: Mutex<VecDeque<DirtyRange>>,
    notifier: WorkerNotifier,
    /// The total number of bytes that all logs have appended.
    appended_bytes: AtomicU64,
    /// The current throttle time in nanoseconds per KiB produced. 0 while the device keeps up.
    nanos_per_kib: AtomicU64,
}

/// A function that returns the current amount of dirty memory, or `None` if it is unknown.
type DirtyMemoryGauge = dyn Fn() -> Option<DirtyMemory> + Send + Sync;

/// A function that returns the statistics of the data directory's device, or `None` if they are unknown.
type DeviceGauge = dyn Fn() -> Option<DeviceStats> + Send + Sync;

/// A range of a file that was appended and has not been submitted for writeback.
struct DirtyRange {
    /// The file whose appended bytes await writeback. If the file has been closed, the worker leaves its
    /// writeback to the kernel.
    file: Weak<dyn DiskFile>,
    from: u64,
    len: u64,
}

/// The state of a device's queue, for work that writes in the background.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeviceQueue {
    /// Whether more writeback would delay clients, and should wait.
    pub(crate) is_full: bool,
    /// The number of bytes to submit at once.
    pub(crate) step_bytes: u64,
}

impl fmt::Debug for WritebackWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WritebackWorker({} ranges queued)", self.ranges().len())
    }
}

impl WritebackWorker {
    /// Creates the writeback state for `disk`. No writeback happens until the caller starts the [`BackgroundWorker`] with
    /// [`WritebackWorker::notifier`].
    pub fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Self::with_gauges(Box::new(move || disk.dirty_memory()), Box::new(|| None))
    }

    /// Like [`WritebackWorker::new`], but adapts to the device that holds `dir`.
    pub(crate) fn for_dir(disk: Arc<dyn Disk>, dir: &Path) -> Arc<Self> {
        let device = disk.block_device(dir);
        Self::with_gauges(Box::new(move || disk.dirty_memory()), Box::new(move || device.as_ref()?.stats()))
    }

    /// Creates a worker whose host always reports `memory`.
    #[cfg(test)]
    pub(crate) fn with_dirty_memory(memory: DirtyMemory) -> Arc<Self> {
        Self::with_gauges(Box::new(move || Some(memory)), Box::new(|| None))
    }

    fn with_gauges(gauge: Box<DirtyMemoryGauge>, device_gauge: Box<DeviceGauge>) -> Arc<Self> {
        Arc::new(Self {
            gauge,
            is_device_limited: device_gauge().is_some_and(|device| device.dirty_bytes_max.is_some()),
            device_gauge,
            queue_limit: Mutex::default(),
            ranges: Mutex::default(),
            notifier: WorkerNotifier::new(),
            appended_bytes: AtomicU64::new(0),
            nanos_per_kib: AtomicU64::new(0),
        })
    }

    /// Returns the number of appended bytes after which a log queues a range for writeback.
    pub(crate) const fn range_bytes(&self) -> u64 {
        if self.is_device_limited { LIMITED_DEVICE_RANGE_BYTES } else { RANGE_BYTES }
    }

    /// Reads the dirty memory of the host or of the device, whichever is nearer to its limit.
    fn read_gauge(&self) -> Option<DirtyMemory> {
        let host = (self.gauge)()?;
        let Some(DeviceStats { dirty_bytes_max: Some(bytes_max), queued_bytes_max, .. }) =
            (self.device_gauge)()
        else {
            return Some(host);
        };
        // The kernel does not report one device's dirty pages, but the queued ranges are most of them.
        let device = DirtyMemory {
            bytes: host.bytes.min(self.backlog_bytes() + host.bytes_queued.min(queued_bytes_max)),
            bytes_max: bytes_max.min(RANGES_MAX as u64 * LIMITED_DEVICE_RANGE_BYTES),
            ..host
        };
        Some(if host.is_nearer_to_limit(&device) { host } else { device })
    }

    fn backlog_bytes(&self) -> u64 {
        self.ranges().iter().map(|range| range.len).sum()
    }

    /// Returns the notifier that wakes the writeback worker.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }

    /// Counts the bytes that a log has appended, and wakes the worker after every `POLL_BYTES`.
    pub fn record_append(&self, bytes: u64) {
        let before = self.appended_bytes.fetch_add(bytes, Relaxed);
        if before / POLL_BYTES != (before + bytes) / POLL_BYTES {
            self.notifier.notify();
        }
    }

    /// Queues a dirty file range, which the worker writes back if dirty memory gets high.
    pub(crate) fn enqueue_range(&self, file: &Arc<dyn DiskFile>, from: u64, len: u64) {
        let mut ranges = self.ranges();
        if ranges.len() >= RANGES_MAX {
            ranges.pop_front();
        }
        ranges.push_back(DirtyRange { file: Arc::downgrade(file), from, len });
        if self.is_device_limited {
            self.notifier.notify();
        }
    }

    /// Returns the minimum time that producing `bytes` must currently take. A faster producer must be
    /// throttled. Zero while the device keeps up.
    pub(crate) fn throttle_time(&self, bytes: u64) -> Duration {
        match self.nanos_per_kib.load(Relaxed) {
            0 => Duration::ZERO,
            nanos => Duration::from_nanos(nanos.saturating_mul(bytes) >> 10),
        }
    }

    /// Returns the current state of the device's queue.
    pub(crate) fn device_queue(&self) -> DeviceQueue {
        self.device_queue_with(|| (self.gauge)())
    }

    /// Calls `read_host`, which is expensive, only if the device's own statistics allow a full queue.
    fn device_queue_with(&self, read_host: impl FnOnce() -> Option<DirtyMemory>) -> DeviceQueue {
        let mut queue_limit = self.queue_limit.lock();
        let device = (self.device_gauge)();
        let limit = device.map_or(QUEUE_BYTES_MAX, |device| queue_limit.update(device.counters));
        drop(queue_limit);
        let is_full = device.is_none_or(|device| device.queued_bytes_max >= limit)
            && read_host().is_some_and(|host| host.bytes_queued >= limit);
        DeviceQueue { is_full, step_bytes: limit / 2 }
    }

    /// Removes at most `bytes_max` bytes from the oldest queued range.
    fn take_range(&self, bytes_max: u64) -> Option<DirtyRange> {
        let mut ranges = self.ranges();
        let oldest = ranges.front_mut()?;
        if oldest.len <= bytes_max || oldest.file.strong_count() == 0 {
            return ranges.pop_front();
        }
        let part = DirtyRange { file: oldest.file.clone(), from: oldest.from, len: bytes_max };
        oldest.from += bytes_max;
        oldest.len -= bytes_max;
        Some(part)
    }

    /// Reads the amount of dirty memory and updates the throttle time. Returns the reading if it is high enough
    /// to start writeback.
    fn poll_dirty_memory(&self) -> Option<DirtyMemory> {
        let memory = self.read_gauge();
        // Stop throttling if the amount of dirty memory is no longer known.
        let nanos = memory.as_ref().map_or(0, |memory| nanos_per_kib(memory, self.backlog_bytes()));
        self.nanos_per_kib.store(nanos, Relaxed);
        memory.filter(|memory| {
            self.is_device_limited || memory.bytes >= memory.bytes_max / 100 * WRITEBACK_START_PERCENT
        })
    }

    fn ranges(&self) -> MutexGuard<'_, VecDeque<DirtyRange>> {
        self.ranges.lock()
    }
}

impl BackgroundWorker for WritebackWorker {
    fn run_once(&self) -> Option<Duration> {
        while let Some(memory) = self.poll_dirty_memory() {
            let queue = self.device_queue_with(|| Some(memory));
            if queue.is_full {
                return Some(QUEUE_INTERVAL);
            }
            let Some(DirtyRange { file, from, len }) = self.take_range(queue.step_bytes) else { break };
            if let Some(file) = file.upgrade() {
                // Blocks while the device's queue is full.
                file.start_writeback(from, len);
            }
        }
        (self.nanos_per_kib.load(Relaxed) > 0).then_some(POLL_INTERVAL)
    }
}

/// Computes the throttle time, in nanoseconds per KiB produced, for the given amount of dirty memory.
fn nanos_per_kib(memory: &DirtyMemory, backlog_bytes: u64) -> u64 {
    let (from, until) =
        (memory.bytes_max / 100 * THROTTLE_START_PERCENT, memory.bytes_max / 100 * THROTTLE_MAX_PERCENT);
    if memory.bytes <= from {
        return 0;
    }
    let steps = (memory.bytes - from).saturating_mul(THROTTLE_DOUBLINGS) / (until - from).max(1);
    // The kernel may already have written a part of the backlog.
    let own_bytes = backlog_bytes.min(memory.bytes);
    let overload_steps =
        OVERLOAD_PERCENTS.partition_point(|percent| own_bytes >= memory.bytes_max / 100 * percent);
    NANOS_PER_KIB_MIN << steps.min(THROTTLE_DOUBLINGS) << overload_steps
}

#[cfg(test)]
mod tests {
    use super::super::Submitted;
    use super::*;
    use std::io::{self, IoSlice};

    /// A mock file whose `start_writeback` subtracts the range's length from a shared count of dirty bytes.
    #[derive(Debug)]
    struct MockFile(Arc<AtomicU64>);

    impl DiskFile for MockFile {
        fn append(&self, _position: u64, _parts: &[IoSlice<'_>]) -> Submitted<()> {
            Submitted::Done(Ok(()))
        }

        fn read_at(&self, _buf: &mut [u8], _position: u64) -> io::Result<usize> {
            Ok(0)
        }

        fn len(&self) -> io::Result<u64> {
            Ok(0)
        }

        fn sync(&self) -> Submitted<()> {
            Submitted::Done(Ok(()))
        }

        fn truncate(&self, _len: u64) -> io::Result<()> {
            Ok(())
        }

        fn start_writeback(&self, _from: u64, len: u64) {
            self.0.fetch_sub(len, Relaxed);
        }
    }

    #[test]
    fn writeback_starts_before_the_kernel_threshold_and_writes_only_what_is_needed() {
        let dirty = Arc::new(AtomicU64::new(650));
        let gauge_dirty = dirty.clone();
        let queued = Arc::new(AtomicU64::new(0));
        let gauge_queued = queued.clone();
        let memory = move || {
            let (bytes, bytes_queued) = (gauge_dirty.load(Relaxed), gauge_queued.load(Relaxed));
            Some(DirtyMemory { bytes, bytes_max: 1000, bytes_queued })
        };
        let writeback = WritebackWorker::with_gauges(Box::new(memory), Box::new(|| None));
        let file: Arc<dyn DiskFile> = Arc::new(MockFile(dirty.clone()));
        let closed: Arc<dyn DiskFile> = Arc::new(MockFile(dirty.clone()));
        writeback.enqueue_range(&closed, 0, 60);
        drop(closed);
        (0..9).for_each(|index| writeback.enqueue_range(&file, index * 60, 60));
        assert_eq!(
            (writeback.run_once(), dirty.load(Relaxed)),
            (None, 650),
            "dirty memory is below the threshold"
        );
        dirty.store(800, Relaxed);
        queued.store(QUEUE_BYTES_MAX, Relaxed);
        assert_eq!(
            (writeback.run_once(), dirty.load(Relaxed)),
            (Some(QUEUE_INTERVAL), 800),
            "the device is busy"
        );
        queued.store(0, Relaxed);
        assert_eq!((writeback.run_once(), dirty.load(Relaxed)), (None, 680));
        assert_eq!(writeback.throttle_time(1 << 20), Duration::ZERO);
        dirty.store(2000, Relaxed);
        assert_eq!((writeback.run_once(), dirty.load(Relaxed)), (Some(POLL_INTERVAL), 1580), "all ranges");
        assert!(writeback.throttle_time(1 << 20) > Duration::ZERO);
    }

    #[test]
    fn limited_device_throttles_by_its_own_backlog_and_writes_all_of_it() {
        let queued = Arc::new(AtomicU64::new(LIMITED_DEVICE_RANGE_BYTES));
        let gauge_queued = queued.clone();
        let device = move || {
            let queued_bytes_max = gauge_queued.load(Relaxed);
            Some(DeviceStats { queued_bytes_max, dirty_bytes_max: Some(10 << 20), ..DeviceStats::default() })
        };
        let host = || Some(DirtyMemory { bytes: 1 << 30, bytes_max: 4 << 30, bytes_queued: 1 << 29 });
        let writeback = WritebackWorker::with_gauges(Box::new(host), Box::new(device));
        writeback.run_once();
        assert_eq!(writeback.throttle_time(1 << 20), Duration::ZERO, "other devices have the dirty pages");

        let dirty = Arc::new(AtomicU64::new(8 << 20));
        let file: Arc<dyn DiskFile> = Arc::new(MockFile(dirty.clone()));
        (0..8).for_each(|index| writeback.enqueue_range(&file, index << 20, 1 << 20));
        assert_eq!(writeback.run_once(), Some(QUEUE_INTERVAL));
        assert!(writeback.throttle_time(1 << 20) > Duration::ZERO);
        queued.store(0, Relaxed);
        assert_eq!((writeback.run_once(), dirty.load(Relaxed)), (None, 0));
    }

    #[test]
    fn device_without_its_own_limit_also_gets_a_short_queue() {
        const DIRTY_BYTES: u64 = 1 << 30;
        let dirty = Arc::new(AtomicU64::new(DIRTY_BYTES));
        let file: Arc<dyn DiskFile> = Arc::new(MockFile(dirty.clone()));
        // The device completes no write, so all submitted bytes stay in flight.
        let in_flight = move || DIRTY_BYTES - dirty.load(Relaxed);
        let device_in_flight = in_flight.clone();
        let device =
            move || Some(DeviceStats { queued_bytes_max: device_in_flight(), ..DeviceStats::default() });
        let host =
            || Some(DirtyMemory { bytes: DIRTY_BYTES, bytes_max: DIRTY_BYTES, bytes_queued: DIRTY_BYTES });
        let writeback = WritebackWorker::with_gauges(Box::new(host), Box::new(device));
        writeback.enqueue_range(&file, 0, RANGE_BYTES);
        assert_eq!(writeback.run_once(), Some(QUEUE_INTERVAL));
        assert_eq!(in_flight(), 512 << 10);
    }

    #[test]
    fn throttling_starts_below_the_kernel_threshold_and_grows_towards_it() {
        let kib = |bytes| nanos_per_kib(&DirtyMemory { bytes, bytes_max: 1000, bytes_queued: 0 }, 0);
        assert_eq!((kib(0), kib(800), kib(801)), (0, 0, NANOS_PER_KIB_MIN));
        assert!(kib(890) > 20 * kib(810));
        assert_eq!((kib(980), kib(2000)), (256_000, 256_000), "4 MB a second");
    }

    #[test]
    fn only_the_backlog_of_the_logs_throttles_below_4_mb_a_second() {
        let kib =
            |bytes, backlog| nanos_per_kib(&DirtyMemory { bytes, bytes_max: 1000, bytes_queued: 0 }, backlog);
        assert_eq!([kib(2000, 990), kib(990, 2000)], [256_000; 2]);
        assert_eq!([kib(1000, 1000), kib(1200, 1200), kib(2000, 2000)], [512_000, 2_048_000, 8_192_000]);
    }
}

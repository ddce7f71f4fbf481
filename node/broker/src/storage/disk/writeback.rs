//! Keeps the amount of dirty log data below the level at which the kernel blocks writers.
//!
//! The kernel lets dirty pages accumulate. Above one threshold it writes them back in the background, and above
//! a higher one it blocks every writer, and therefore every partition and client. Even background writeback
//! hurts: the file system allocates blocks while it writes, appends to the same file wait for that, and with a
//! full device queue the wait takes tenths of a second. Writing back earlier also costs throughput, because the
//! device's completions take CPU time from clients.
//!
//! Logs therefore only report the ranges that they append. Shortly before the kernel would start, a worker
//! thread starts writeback and keeps the device's queue short. If producers write faster than the device, each
//! is throttled in proportion to its own bytes ([`Writeback::throttle_time`]), and its connection is not read
//! during that time. Small producers are hardly affected.

use super::{DirtyMemory, Disk, DiskFile};
use crate::runtime::background::{Bell, Worker};
use highwater_core::sync::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The maximum number of dirty ranges in the queue. The oldest are dropped, because the kernel has written them
/// back or will soon.
const RANGES_MAX: usize = 1024;

/// The number of bytes that all logs together append between two polls of the dirty memory.
const LOOK_BYTES: u64 = 16 << 20;

/// The interval between polls of the dirty memory while producers are throttled.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The worker submits more writeback only while the device has fewer than this many bytes queued.
const QUEUE_BYTES_MAX: u64 = 16 << 20;

/// The interval between polls of the device's queue while that queue is full.
const QUEUE_INTERVAL: Duration = Duration::from_millis(1);

/// The amount of dirty memory at which the worker starts writeback, as a percentage of the kernel's background
/// threshold.
const WRITES_FROM: u64 = 70;

/// The amount of dirty memory at which producers start to be throttled, as a percentage of the kernel's
/// background threshold. The throttle time grows until `THROTTLE_MAX_PERCENT`.
const PAUSES_FROM: u64 = 80;
const PAUSES_UNTIL: u64 = 98;

/// The lowest throttle time, in nanoseconds per KiB, which corresponds to 4 GB/s. It doubles
/// `THROTTLE_DOUBLINGS` times, in equal steps between the two throttle percentages, down to a rate of 4 MB/s.
/// Each producer may always write at that rate, even while the device is stalled.
const KIB_NANOS_MIN: u64 = 250;
const DOUBLINGS: u64 = 10;

/// The worker that starts writeback of appended log data, and computes how long to throttle producers. See the
/// [module](self).
pub struct Writeback {
    memory: Box<Gauge>,
    ranges: Mutex<VecDeque<Range>>,
    bell: Bell,
    /// The total number of bytes that all logs have appended.
    appended: AtomicU64,
    /// The current throttle time in nanoseconds per KiB produced. 0 while the device keeps up.
    kib_nanos: AtomicU64,
}

/// A function that returns the current amount of dirty memory, or `None` if it is unknown.
type Gauge = dyn Fn() -> Option<DirtyMemory> + Send + Sync;

/// A range of a file that was appended and has not been submitted for writeback.
struct Range {
    /// The file that contains the range. If it has been closed, its writeback is left to the kernel.
    file: Weak<dyn DiskFile>,
    from: u64,
    len: u64,
}

impl fmt::Debug for Writeback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writeback({} ranges wait)", self.ranges().len())
    }
}

impl Writeback {
    /// Creates the writeback state for `disk`. No writeback happens until the caller starts the [`Worker`] with
    /// [`Writeback::notifier`].
    pub fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Self::with_gauge(Box::new(move || disk.dirty_memory()))
    }

    fn with_gauge(memory: Box<Gauge>) -> Arc<Self> {
        Arc::new(Self {
            memory,
            ranges: Mutex::default(),
            bell: Bell::new(),
            appended: AtomicU64::new(0),
            kib_nanos: AtomicU64::new(0),
        })
    }

    /// Returns the notifier that wakes the writeback worker.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }

    /// Counts the bytes that a log has appended, and wakes the worker after every `POLL_BYTES`.
    pub fn appended(&self, bytes: u64) {
        let before = self.appended.fetch_add(bytes, Relaxed);
        if before / LOOK_BYTES != (before + bytes) / LOOK_BYTES {
            self.bell.ring();
        }
    }

    /// Queues a dirty file range, which the worker writes back if dirty memory gets high.
    pub(crate) fn offer(&self, file: &Arc<dyn DiskFile>, from: u64, len: u64) {
        let mut ranges = self.ranges();
        if ranges.len() >= RANGES_MAX {
            ranges.pop_front();
        }
        ranges.push_back(Range { file: Arc::downgrade(file), from, len });
    }

    /// Returns the minimum time that producing `bytes` must currently take. A faster producer must be
    /// throttled. Zero while the device keeps up.
    pub(crate) fn worth(&self, bytes: u64) -> Duration {
        match self.kib_nanos.load(Relaxed) {
            0 => Duration::ZERO,
            nanos => Duration::from_nanos(nanos.saturating_mul(bytes) >> 10),
        }
    }

    /// Returns whether the device already has at least `QUEUE_BYTES_MAX` bytes queued for writing.
    pub(crate) fn is_queue_full(&self) -> bool {
        (self.memory)().is_some_and(|memory| memory.bytes_queued >= QUEUE_BYTES_MAX)
    }

    /// Reads the amount of dirty memory and updates the throttle time. Returns the reading if it is high enough
    /// to start writeback.
    fn look(&self) -> Option<DirtyMemory> {
        let memory = (self.memory)();
        // Stop throttling if the amount of dirty memory is no longer known.
        self.kib_nanos.store(memory.as_ref().map_or(0, kib_nanos), Relaxed);
        memory.filter(|memory| memory.bytes >= memory.bytes_max / 100 * WRITES_FROM)
    }

    fn ranges(&self) -> MutexGuard<'_, VecDeque<Range>> {
        self.ranges.lock()
    }
}

impl Worker for Writeback {
    fn turn(&self) -> Option<Duration> {
        while let Some(memory) = self.look() {
            if memory.bytes_queued >= QUEUE_BYTES_MAX {
                return Some(QUEUE_INTERVAL);
            }
            let Some(Range { file, from, len }) = self.ranges().pop_front() else { break };
            if let Some(file) = file.upgrade() {
                // Blocks while the device's queue is full.
                file.start_writeback(from, len);
            }
        }
        (self.kib_nanos.load(Relaxed) > 0).then_some(LOOK_INTERVAL)
    }
}

/// Computes the throttle time, in nanoseconds per KiB produced, for the given amount of dirty memory.
fn kib_nanos(memory: &DirtyMemory) -> u64 {
    let (from, until) = (memory.bytes_max / 100 * PAUSES_FROM, memory.bytes_max / 100 * PAUSES_UNTIL);
    if memory.bytes <= from {
        return 0;
    }
    let steps = (memory.bytes - from).saturating_mul(DOUBLINGS) / (until - from).max(1);
    KIB_NANOS_MIN << steps.min(DOUBLINGS)
}

#[cfg(test)]
mod tests {
    use super::super::Submitted;
    use super::*;
    use std::io::{self, IoSlice};

    /// A mock file whose `start_writeback` subtracts the range's length from a shared count of dirty bytes.
    #[derive(Debug)]
    struct Cleaned(Arc<AtomicU64>);

    impl DiskFile for Cleaned {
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
    fn the_device_writes_before_the_kernel_would_and_no_more_than_is_needed() {
        let dirty = Arc::new(AtomicU64::new(650));
        let seen = dirty.clone();
        let queued = Arc::new(AtomicU64::new(0));
        let queue = queued.clone();
        let memory = move || {
            let (bytes, bytes_queued) = (seen.load(Relaxed), queue.load(Relaxed));
            Some(DirtyMemory { bytes, bytes_max: 1000, bytes_queued })
        };
        let writeback = Writeback::with_gauge(Box::new(memory));
        let file: Arc<dyn DiskFile> = Arc::new(Cleaned(dirty.clone()));
        let closed: Arc<dyn DiskFile> = Arc::new(Cleaned(dirty.clone()));
        writeback.offer(&closed, 0, 60);
        drop(closed);
        (0..9).for_each(|at| writeback.offer(&file, at * 60, 60));
        assert_eq!((writeback.turn(), dirty.load(Relaxed)), (None, 650), "dirty memory is below the threshold");
        dirty.store(800, Relaxed);
        queued.store(QUEUE_BYTES_MAX, Relaxed);
        assert_eq!(
            (writeback.turn(), dirty.load(Relaxed)),
            (Some(QUEUE_INTERVAL), 800),
            "the device is busy"
        );
        queued.store(0, Relaxed);
        assert_eq!((writeback.turn(), dirty.load(Relaxed)), (None, 680));
        assert_eq!(writeback.worth(1 << 20), Duration::ZERO);
        dirty.store(2000, Relaxed);
        assert_eq!((writeback.turn(), dirty.load(Relaxed)), (Some(LOOK_INTERVAL), 1580), "all ranges");
        assert!(writeback.worth(1 << 20) > Duration::ZERO);
    }

    #[test]
    fn producers_pause_before_the_kernel_makes_them_wait_and_longer_the_nearer_it_is() {
        let kib = |bytes| kib_nanos(&DirtyMemory { bytes, bytes_max: 1000, bytes_queued: 0 });
        assert_eq!((kib(0), kib(800), kib(801)), (0, 0, KIB_NANOS_MIN));
        assert!(kib(890) > 20 * kib(810));
        assert_eq!((kib(980), kib(2000)), (256_000, 256_000), "4 MB a second");
    }
}

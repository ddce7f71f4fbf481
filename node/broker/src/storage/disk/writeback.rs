//! Bytes that are appended and not yet on the device, kept below the amount at which the kernel makes writers wait.
//!
//! A kernel lets dirty pages gather in memory. From some amount on it writes them in the background, and from a larger one on
//! every writer waits: every partition, and every client. The first is bad enough: a file system allocates blocks while it writes,
//! appends to the same file wait for that, and behind a full queue of the device it takes tenths of a second. To write earlier
//! costs throughput, too, because the device's completions take the processors away from clients.
//!
//! So logs only report what they have appended. Shortly before the kernel would begin, a thread asks the device to write, and
//! keeps its queue short. Where producers bring more than the device takes, each pauses for the time that its own bytes are
//! worth ([`Writeback::worth`]), while its connection is not read. Small producers go on.

use super::{DirtyMemory, Disk, DiskFile};
use crate::runtime::background::{Bell, Worker};
use highwater_core::sync::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The most ranges that are remembered. Older ones the kernel has written by itself, or does so soon.
const RANGES_MAX: usize = 1024;

/// How much all logs append together between two looks at the memory.
const LOOK_BYTES: u64 = 16 << 20;

/// How often the memory is looked at while producers pause.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The device is given more once it has less than this left to write.
const QUEUE_BYTES_MAX: u64 = 16 << 20;

/// How often the device's queue is looked at while it is full.
const QUEUE_INTERVAL: Duration = Duration::from_millis(1);

/// The device is asked to write from this part of what the kernel lets gather, in per cent.
const WRITES_FROM: u64 = 70;

/// Producers pause from this part of what the kernel lets gather, in per cent, and ever longer up to the second.
const PAUSES_FROM: u64 = 80;
const PAUSES_UNTIL: u64 = 98;

/// What a KiB is worth at least: 4 GB a second. Each doubling is another step of the way between the two parts, up to 4 MB a
/// second. That much each producer may always bring, even while the device stands still.
const KIB_NANOS_MIN: u64 = 250;
const DOUBLINGS: u64 = 10;

/// See the [module](self).
pub struct Writeback {
    memory: Box<Gauge>,
    ranges: Mutex<VecDeque<Range>>,
    bell: Bell,
    /// What all logs have appended.
    appended: AtomicU64,
    /// The time that a KiB is worth; 0 as long as the device keeps up.
    kib_nanos: AtomicU64,
}

/// Tells how much is dirty.
type Gauge = dyn Fn() -> Option<DirtyMemory> + Send + Sync;

struct Range {
    /// A file that was closed since is the kernel's.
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
    /// Nothing is asked of `disk` before its [`Worker`] is started with [`Writeback::bell`].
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

    /// What wakes the worker.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }

    /// Counts what a log has appended.
    pub fn appended(&self, bytes: u64) {
        let before = self.appended.fetch_add(bytes, Relaxed);
        if before / LOOK_BYTES != (before + bytes) / LOOK_BYTES {
            self.bell.ring();
        }
    }

    /// Remembers a range to be written when there is need.
    pub(crate) fn offer(&self, file: &Arc<dyn DiskFile>, from: u64, len: u64) {
        let mut ranges = self.ranges();
        if ranges.len() >= RANGES_MAX {
            ranges.pop_front();
        }
        ranges.push_back(Range { file: Arc::downgrade(file), from, len });
    }

    /// The time that so many bytes are worth: a producer that brings more in less time is to pause.
    pub(crate) fn worth(&self, bytes: u64) -> Duration {
        match self.kib_nanos.load(Relaxed) {
            0 => Duration::ZERO,
            nanos => Duration::from_nanos(nanos.saturating_mul(bytes) >> 10),
        }
    }

    /// Whether the device has enough to write for now.
    pub(crate) fn is_queue_full(&self) -> bool {
        (self.memory)().is_some_and(|memory| memory.bytes_queued >= QUEUE_BYTES_MAX)
    }

    /// Sees how much is dirty, and returns it if the device is to write.
    fn look(&self) -> Option<DirtyMemory> {
        let memory = (self.memory)();
        // Nobody pauses for what cannot be told any more.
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
                // Waits while the device has no room for more.
                file.start_writeback(from, len);
            }
        }
        (self.kib_nanos.load(Relaxed) > 0).then_some(LOOK_INTERVAL)
    }
}

/// The time that a KiB is worth with so much memory dirty.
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

    /// A file whose device cleans what it is asked to write.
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
        assert_eq!((writeback.turn(), dirty.load(Relaxed)), (None, 650), "there is no need");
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

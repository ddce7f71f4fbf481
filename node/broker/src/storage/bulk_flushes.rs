//! Writes large durable appends to the device in small parts before the flusher syncs them.
//!
//! A bulk producer or a catching-up follower accumulates megabytes between two syncs. A sync would queue them all
//! at once, ahead of the journal and of the file system's own commits, and so delay every other client.
//! The logs take turns: the flusher syncs one log while the next log's writeback keeps the device busy.

use super::disk::WritebackWorker;
use super::flusher::FlushableLog;
use super::log::FileRegion;
use super::paced_writeback::PacedWriteback;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The size from which an append is paced. A smaller one occupies a cloud volume for less time than a sync takes.
const BULK_BYTES_MIN: usize = 256 << 10;

/// The longest delay of a sync. A producer with `acks=1` may keep appending faster than the device writes.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// A log whose sync waits for its writeback.
pub(super) struct BulkFlush {
    log: Arc<dyn FlushableLog>,
    /// The last region that was passed to `writeback`.
    last_region: FileRegion,
    writeback: PacedWriteback,
    deadline: Instant,
}

impl BulkFlush {
    /// Returns `None` if `log` can be synced at once.
    pub(super) fn start(log: &Arc<dyn FlushableLog>, now: Instant) -> Option<Self> {
        let region = log.awaited_region().filter(|region| region.len >= BULK_BYTES_MIN)?;
        let mut writeback = PacedWriteback::default();
        writeback.extend([region.clone()]);
        Some(Self { log: log.clone(), last_region: region, writeback, deadline: now + DELAY_MAX })
    }

    /// Submits as much as the device's queue allows, and returns whether the sync is due.
    fn advance(&mut self, worker: &WritebackWorker, now: Instant) -> bool {
        self.writeback.submit(worker, now);
        // The sync also writes whatever the log has appended in the meantime.
        if self.writeback.is_complete()
            && let Some(appended) = self.appended_region()
            && appended.len >= BULK_BYTES_MIN
        {
            self.last_region = appended.clone();
            self.writeback.extend([appended]);
        }
        self.writeback.is_complete() || now >= self.deadline
    }

    /// Returns the bytes that follow `last_region`, which are in a new segment if the log has rolled.
    fn appended_region(&self) -> Option<FileRegion> {
        let region = self.log.awaited_region()?;
        if !Arc::ptr_eq(&region.file, &self.last_region.file) {
            return Some(region);
        }
        let submitted_end = self.last_region.from + self.last_region.len as u64;
        let submitted = (submitted_end.saturating_sub(region.from) as usize).min(region.len);
        Some(region.slice(submitted, region.len - submitted))
    }
}

/// The bulk flushes of one data directory, in their order of arrival.
#[derive(Default)]
pub(super) struct BulkFlushes(VecDeque<BulkFlush>);

impl std::fmt::Debug for BulkFlushes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BulkFlushes({})", self.0.len())
    }
}

impl BulkFlushes {
    pub(super) fn push(&mut self, flush: BulkFlush) {
        self.0.push_back(flush);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Continues the oldest writeback, and returns its log once that must be synced.
    pub(super) fn poll(&mut self, worker: &WritebackWorker, now: Instant) -> Option<Arc<dyn FlushableLog>> {
        self.0.pop_front_if(|flush| flush.advance(worker, now)).map(|flush| flush.log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::{DirtyMemory, RealDisk};
    use crate::storage::log::{FlushJob, FlushTicket, OpenFiles, SegmentFile};
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    struct GrowingLog {
        file: Arc<SegmentFile>,
        bytes: AtomicUsize,
    }

    impl FlushableLog for GrowingLog {
        fn awaited_region(&self) -> Option<FileRegion> {
            Some(FileRegion::new(self.file.clone(), 0, self.bytes.load(Relaxed)))
        }

        fn flush_job(&self) -> Option<FlushJob> {
            None
        }

        fn on_flushed(&self, _: &FlushTicket, _: std::io::Result<()>) {}
    }

    fn start_flush(bytes: usize) -> (Arc<GrowingLog>, Option<BulkFlush>) {
        // Writeback is only a hint, so the file need not exist.
        let file = SegmentFile::existing(Arc::new(RealDisk), OpenFiles::new(4), "absent".into());
        let log = Arc::new(GrowingLog { file, bytes: AtomicUsize::new(bytes) });
        let flushable: Arc<dyn FlushableLog> = log.clone();
        (log, BulkFlush::start(&flushable, Instant::ZERO))
    }

    fn device_with_queue(bytes_queued: u64) -> Arc<WritebackWorker> {
        let memory = DirtyMemory { bytes: 0, bytes_max: 1 << 30, bytes_queued };
        WritebackWorker::with_dirty_memory(memory)
    }

    #[test]
    fn only_a_large_append_waits_for_the_device_queue() {
        assert!(start_flush(BULK_BYTES_MIN - 1).1.is_none());
        let mut flush = start_flush(BULK_BYTES_MIN).1.unwrap();
        assert!(!flush.advance(&device_with_queue(1 << 30), Instant::ZERO));
        assert!(flush.advance(&device_with_queue(0), Instant::ZERO));
    }

    #[test]
    fn a_growing_log_is_paced_until_the_deadline() {
        let (log, flush) = start_flush(BULK_BYTES_MIN);
        let mut flush = flush.unwrap();
        for (now, is_due) in [(Instant::ZERO, false), (Instant::ZERO + DELAY_MAX, true)] {
            let previous_end = log.bytes.fetch_add(BULK_BYTES_MIN, Relaxed);
            assert_eq!(flush.advance(&device_with_queue(0), now), is_due);
            assert_eq!(flush.last_region.from, previous_end as u64);
        }
    }
}

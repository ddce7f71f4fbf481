//! Schedules a node's uploaders: the queue of partitions whose uploaders need to run, and the shared limits on
//! chunk memory, concurrent requests and upload rate.

use crate::partition::Partition;
use highwater_core::config::TieringConfig;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The partitions whose uploaders need to run, either now or at a deadline.
#[derive(Debug, Default)]
pub struct UploadQueue {
    queued: Mutex<QueuedPartitions>,
    notifier: Notify,
    has_store: AtomicBool,
    is_round_requested: AtomicBool,
}

#[derive(Debug, Default)]
struct QueuedPartitions {
    ready: VecDeque<Weak<Partition>>,
    timers: SortedMap<(Instant, TopicPartition), Weak<Partition>>,
    /// The deadline of each partition's entry in `timers`. A partition has at most one timer.
    deadlines: SortedMap<TopicPartition, Instant>,
}

impl UploadQueue {
    /// Whether the node's settings configure an object store. Without a store, partitions do not enqueue
    /// themselves.
    pub(crate) fn has_store(&self) -> bool {
        self.has_store.load(Ordering::Relaxed)
    }

    pub(super) fn set_has_store(&self, has_store: bool) {
        self.has_store.store(has_store, Ordering::Relaxed);
    }

    /// Requests that the uploaders of all partitions that use the object store run once, so that they apply
    /// changed broker settings.
    pub(crate) fn request_round(&self) {
        self.is_round_requested.store(true, Ordering::Relaxed);
        self.notifier.notify_one();
    }

    pub(super) fn take_round_request(&self) -> bool {
        self.is_round_requested.swap(false, Ordering::Relaxed)
    }

    /// Queues a partition whose uploader needs to run. The caller ensures that a partition is queued at most
    /// once.
    pub(crate) fn enqueue(&self, partition: Weak<Partition>) {
        self.queued.lock().ready.push_back(partition);
        self.notifier.notify_one();
    }

    /// Waits until a partition is queued, a timer is set, or a run of all uploaders is requested.
    pub(super) async fn notified(&self) {
        self.notifier.notified().await;
    }

    /// Replaces the time at which the partition's uploader next needs to run. `None` cancels the timer.
    pub(super) fn set_timer(&self, partition: &Arc<Partition>, at: Option<Instant>) {
        let (id, mut queued) = (partition.id(), self.queued.lock());
        if let Some(previous) = queued.deadlines.remove(&id) {
            queued.timers.remove(&(previous, id));
        }
        let Some(at) = at else { return };
        queued.deadlines.insert(id, at);
        queued.timers.insert((at, id), Arc::downgrade(partition));
        drop(queued);
        self.notifier.notify_one();
    }

    /// Fires up to `count` due timers, and dequeues up to `count` partitions whose uploaders need to run now.
    /// Also returns the deadline of the next timer.
    pub(super) fn take_ready(&self, now: Instant, count: usize) -> (Vec<Arc<Partition>>, Option<Instant>) {
        for _ in 0..count {
            let mut queued = self.queued.lock();
            let Some(((_, id), partition)) = queued.timers.pop_first_if(|(at, _)| *at <= now) else { break };
            queued.deadlines.remove(&id);
            drop(queued);
            if let Some(partition) = partition.upgrade() {
                partition.wake_uploader();
            }
        }
        let mut queued = self.queued.lock();
        let mut taken = Vec::new();
        while taken.len() < count
            && let Some(partition) = queued.ready.pop_front()
        {
            taken.extend(partition.upgrade());
        }
        (taken, queued.timers.keys().next().map(|(at, _)| *at))
    }
}

/// The number of semaphore permits that represent the entire upload memory or request limit. Each user acquires
/// a fraction of them, because the limits' settings can change while permits are held.
const PERMITS_TOTAL: u32 = 1 << 16;

/// The limits on memory, concurrent requests and bandwidth that all uploaders of a node share. Each limit
/// serves its waiters in FIFO order.
#[derive(Debug)]
pub(super) struct UploadLimits {
    memory: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// The time at which the bytes reserved so far will have been sent at the configured upload rate.
    throttled_until: Mutex<Instant>,
}

impl UploadLimits {
    pub(super) fn new() -> Self {
        let new_semaphore = || Arc::new(Semaphore::new(PERMITS_TOTAL as usize));
        Self {
            memory: new_semaphore(),
            requests: new_semaphore(),
            throttled_until: Mutex::new(Instant::ZERO),
        }
    }

    /// Waits for `bytes` of upload memory for one chunk. A chunk that exceeds the limit acquires all of the
    /// memory, and so is uploaded alone.
    pub(super) async fn acquire_memory(&self, bytes: usize, config: &TieringConfig) -> OwnedSemaphorePermit {
        acquire_fraction(&self.memory, bytes, config.upload_memory_bytes).await
    }

    /// Waits for a permit to send one more concurrent request to the store.
    pub(super) async fn acquire_request(&self, config: &TieringConfig) -> OwnedSemaphorePermit {
        acquire_fraction(&self.requests, 1, config.uploads_max).await
    }

    /// Charges `bytes` to the upload rate limit (KIP-956), and returns the time at which they may be sent.
    pub(super) fn reserve_bandwidth(&self, now: Instant, bytes: usize, config: &TieringConfig) -> Instant {
        let mut throttled_until = self.throttled_until.lock();
        let Some(rate) = config.copy_bytes_per_second else {
            *throttled_until = now;
            return now;
        };
        let send_at = now.max(*throttled_until);
        *throttled_until = send_at + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        send_at
    }
}

/// Acquires the number of permits that corresponds to the fraction `part / total`, at least one and at most
/// all.
async fn acquire_fraction(semaphore: &Arc<Semaphore>, part: usize, total: usize) -> OwnedSemaphorePermit {
    let count = (part as u64).saturating_mul(PERMITS_TOTAL.into()) / total.max(1) as u64;
    let count = u32::try_from(count).unwrap_or(PERMITS_TOTAL).clamp(1, PERMITS_TOTAL);
    semaphore.clone().acquire_many_owned(count).await.expect("the semaphore is never closed")
}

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
pub struct Turns {
    waiting: Mutex<Waiting>,
    news: Notify,
    has_store: AtomicBool,
    wants_round: AtomicBool,
}

#[derive(Debug, Default)]
struct Waiting {
    listed: VecDeque<Weak<Partition>>,
    alarms: SortedMap<(Instant, TopicPartition), Weak<Partition>>,
    /// The deadline of each partition's entry in `timers`. A partition has at most one timer.
    alarm_of: SortedMap<TopicPartition, Instant>,
}

impl Turns {
    /// Whether the node's settings configure an object store. Without a store, partitions do not enqueue
    /// themselves.
    pub(crate) fn has_store(&self) -> bool {
        self.has_store.load(Ordering::Relaxed)
    }

    pub(super) fn set_has_store(&self, has_store: bool) {
        self.has_store.store(has_store, Ordering::Relaxed);
    }

    /// Requests a round, in which every partition's uploader runs. Called when the broker's settings change.
    pub(crate) fn ask_for_round(&self) {
        self.wants_round.store(true, Ordering::Relaxed);
        self.news.notify_one();
    }

    pub(super) fn take_round(&self) -> bool {
        self.wants_round.swap(false, Ordering::Relaxed)
    }

    /// Queues a partition whose uploader needs to run. The caller ensures that a partition is queued at most
    /// once.
    pub(crate) fn list(&self, partition: Weak<Partition>) {
        self.waiting.lock().listed.push_back(partition);
        self.news.notify_one();
    }

    /// Waits until a partition is queued, a timer is set, or a round is requested.
    pub(super) async fn listed(&self) {
        self.news.notified().await;
    }

    /// Replaces the time at which the partition's uploader next needs to run. `None` cancels the timer.
    pub(super) fn set_alarm(&self, partition: &Arc<Partition>, at: Option<Instant>) {
        let (id, mut waiting) = (partition.id(), self.waiting.lock());
        if let Some(before) = waiting.alarm_of.remove(&id) {
            waiting.alarms.remove(&(before, id));
        }
        let Some(at) = at else { return };
        waiting.alarm_of.insert(id, at);
        waiting.alarms.insert((at, id), Arc::downgrade(partition));
        drop(waiting);
        self.news.notify_one();
    }

    /// Fires up to `count` due timers, and dequeues up to `count` partitions whose uploaders need to run now.
    /// Also returns the deadline of the next timer.
    pub(super) fn take(&self, now: Instant, count: usize) -> (Vec<Arc<Partition>>, Option<Instant>) {
        for _ in 0..count {
            let mut waiting = self.waiting.lock();
            let Some(((_, id), partition)) = waiting.alarms.pop_first_if(|(at, _)| *at <= now) else { break };
            waiting.alarm_of.remove(&id);
            drop(waiting);
            if let Some(partition) = partition.upgrade() {
                partition.wake_uploader();
            }
        }
        let mut waiting = self.waiting.lock();
        let mut taken = Vec::new();
        while taken.len() < count
            && let Some(partition) = waiting.listed.pop_front()
        {
            taken.extend(partition.upgrade());
        }
        (taken, waiting.alarms.keys().next().map(|(at, _)| *at))
    }
}

/// The number of semaphore permits that represent the entire upload memory or request limit. The limits are
/// counted in fractions because their settings can change while permits are held.
const SHARES: u32 = 1 << 16;

/// The limits on memory, concurrent requests and bandwidth that all uploaders of a node share. Each limit
/// serves its waiters in FIFO order.
#[derive(Debug)]
pub(super) struct Allowance {
    memory: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// The time at which the bytes reserved so far will have been sent at the configured upload rate.
    paid_at: Mutex<Instant>,
}

impl Allowance {
    pub(super) fn new() -> Self {
        let shares = || Arc::new(Semaphore::new(SHARES as usize));
        Self { memory: shares(), requests: shares(), paid_at: Mutex::new(Instant::ZERO) }
    }

    /// Waits for `bytes` of upload memory for one chunk. A chunk that exceeds the limit acquires all of the
    /// memory, and so is uploaded alone.
    pub(super) async fn memory(&self, bytes: usize, config: &TieringConfig) -> OwnedSemaphorePermit {
        take(&self.memory, bytes, config.upload_memory_bytes).await
    }

    /// Waits for a permit to send one more concurrent request to the store.
    pub(super) async fn request(&self, config: &TieringConfig) -> OwnedSemaphorePermit {
        take(&self.requests, 1, config.uploads_max).await
    }

    /// Charges `bytes` to the upload rate limit (KIP-956), and returns the time at which they may be sent.
    pub(super) fn pace(&self, now: Instant, bytes: usize, config: &TieringConfig) -> Instant {
        let mut paid_at = self.paid_at.lock();
        let Some(rate) = config.copy_bytes_per_second else {
            *paid_at = now;
            return now;
        };
        let begins = now.max(*paid_at);
        *paid_at = begins + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        begins
    }
}

/// Acquires the number of permits that corresponds to the fraction `part / total`, at least one and at most
/// all.
async fn take(shares: &Arc<Semaphore>, part: usize, whole: usize) -> OwnedSemaphorePermit {
    let wanted = (part as u64).saturating_mul(SHARES.into()) / whole.max(1) as u64;
    let wanted = u32::try_from(wanted).unwrap_or(SHARES).clamp(1, SHARES);
    shares.clone().acquire_many_owned(wanted).await.expect("the semaphore is never closed")
}

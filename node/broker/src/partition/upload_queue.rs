//! The queue of partitions whose uploaders need to run.

use super::Partition;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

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

    pub(crate) fn set_has_store(&self, has_store: bool) {
        self.has_store.store(has_store, Ordering::Relaxed);
    }

    /// Requests that the uploaders of all partitions that use the object store run once, so that they apply
    /// changed broker settings.
    pub(crate) fn request_round(&self) {
        self.is_round_requested.store(true, Ordering::Relaxed);
        self.notifier.notify_one();
    }

    pub(crate) fn take_round_request(&self) -> bool {
        self.is_round_requested.swap(false, Ordering::Relaxed)
    }

    /// Queues a partition whose uploader needs to run. The caller ensures that a partition is queued at most
    /// once.
    pub(crate) fn enqueue(&self, partition: Weak<Partition>) {
        self.queued.lock().ready.push_back(partition);
        self.notifier.notify_one();
    }

    /// Waits until a partition is queued, a timer is set, or a run of all uploaders is requested.
    pub(crate) async fn notified(&self) {
        self.notifier.notified().await;
    }

    /// Replaces the time at which the partition's uploader next needs to run. `None` cancels the timer.
    pub(crate) fn set_timer(&self, partition: &Arc<Partition>, at: Option<Instant>) {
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
    pub(crate) fn take_ready(&self, now: Instant, count: usize) -> (Vec<Arc<Partition>>, Option<Instant>) {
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

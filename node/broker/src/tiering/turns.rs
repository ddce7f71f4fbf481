//! What the uploaders of a node queue for: a turn, memory for a piece, a request, and their part of the rate.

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

/// The partitions whose uploaders want a turn, now or at some time.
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
    /// The one alarm of each partition that has one.
    alarm_of: SortedMap<TopicPartition, Instant>,
}

impl Turns {
    /// Whether the node's settings name a store. Without one, partitions ask for no turns.
    pub(crate) fn has_store(&self) -> bool {
        self.has_store.load(Ordering::Relaxed)
    }

    pub(super) fn set_has_store(&self, has_store: bool) {
        self.has_store.store(has_store, Ordering::Relaxed);
    }

    /// The broker's settings have changed, so all partitions get a turn.
    pub(crate) fn ask_for_round(&self) {
        self.wants_round.store(true, Ordering::Relaxed);
        self.news.notify_one();
    }

    pub(super) fn take_round(&self) -> bool {
        self.wants_round.swap(false, Ordering::Relaxed)
    }

    /// A partition wants a turn. It is in the list once at most.
    pub(crate) fn list(&self, partition: Weak<Partition>) {
        self.waiting.lock().listed.push_back(partition);
        self.news.notify_one();
    }

    /// Waits until there is a new partition in the list, or a new alarm.
    pub(super) async fn listed(&self) {
        self.news.notified().await;
    }

    /// Replaces the time at which a partition wants its next turn.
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

    /// The first `count` partitions that want a turn now, and the time of the next alarm.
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

/// Memory and requests are counted in so many shares, because their settings may change while some are taken.
const SHARES: u32 = 1 << 16;

/// The limits that all uploaders share. Each is served in the order of asking.
#[derive(Debug)]
pub(super) struct Allowance {
    memory: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// When the bytes so far are paid for, at the rate that is set.
    paid_at: Mutex<Instant>,
}

impl Allowance {
    pub(super) fn new() -> Self {
        let shares = || Arc::new(Semaphore::new(SHARES as usize));
        Self { memory: shares(), requests: shares(), paid_at: Mutex::new(Instant::ZERO) }
    }

    /// Waits for the memory of a piece. One that is larger than all of it goes alone.
    pub(super) async fn memory(&self, bytes: usize, config: &TieringConfig) -> OwnedSemaphorePermit {
        take(&self.memory, bytes, config.upload_memory_bytes).await
    }

    /// Waits until another request may be sent.
    pub(super) async fn request(&self, config: &TieringConfig) -> OwnedSemaphorePermit {
        take(&self.requests, 1, config.uploads_max).await
    }

    /// When so many bytes may be sent (KIP-956).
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

/// Takes the shares that stand for `part` of `whole`.
async fn take(shares: &Arc<Semaphore>, part: usize, whole: usize) -> OwnedSemaphorePermit {
    let wanted = (part as u64).saturating_mul(SHARES.into()) / whole.max(1) as u64;
    let wanted = u32::try_from(wanted).unwrap_or(SHARES).clamp(1, SHARES);
    shares.clone().acquire_many_owned(wanted).await.expect("nobody closes it")
}

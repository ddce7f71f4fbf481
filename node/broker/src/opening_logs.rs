//! Lets a single node serve each partition as soon as its log is open.
//!
//! A request that needs an unopened log waits instead of failing, as it would in the backlog of a port that is not
//! served yet. Each wait occupies a thread, and the opening of logs depends on none of those threads.

use crate::runtime::blocking::run_blocking;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedSet;
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};

/// The logs that a node has yet to open while it already accepts clients.
#[derive(Debug, Default)]
pub(crate) struct OpeningLogs {
    /// Whether the node is between `start` and `finish`. Requests take no lock outside that period.
    is_active: AtomicBool,
    pending: Mutex<SortedSet<TopicPartition>>,
    changed: Condvar,
}

impl OpeningLogs {
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    pub(crate) fn start(&self, partitions: impl Iterator<Item = TopicPartition>) {
        self.pending.lock().extend(partitions);
        self.is_active.store(true, Ordering::Release);
    }

    /// Releases the requests for a partition that now has its role, or has failed to open.
    pub(crate) fn release(&self, partition: TopicPartition) {
        self.pending.lock().remove(&partition);
        self.changed.notify_all();
    }

    /// Releases the work that needs all logs.
    pub(crate) fn finish(&self) {
        let pending = self.pending.lock();
        assert!(pending.is_empty(), "the node has attempted to open every log");
        self.is_active.store(false, Ordering::Release);
        self.changed.notify_all();
    }

    pub(crate) fn wait_for(&self, partition: TopicPartition) {
        self.wait_while(|pending| pending.contains(&partition));
    }

    pub(crate) fn wait_for_all(&self) {
        self.wait_while(|_| self.is_active());
    }

    fn wait_while(&self, is_blocked: impl Fn(&SortedSet<TopicPartition>) -> bool) {
        if self.is_active() && is_blocked(&self.pending.lock()) {
            run_blocking(|| {
                let mut pending = self.pending.lock();
                while is_blocked(&pending) {
                    self.changed.wait(&mut pending);
                }
            });
        }
    }
}

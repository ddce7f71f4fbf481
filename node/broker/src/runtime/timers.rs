//! A single heap of deadlines for the entire node, so that an idle partition costs only memory.
//!
//! There is no timer wheel and no task per state machine. A [`DeadlineHandler`], the owner of a deadline, arms
//! a new one only when its next timeout becomes *earlier*; it discovers a later timeout when the old entry
//! fires. Deadlines are never cancelled: an owner ignores a call that it no longer needs.

use crate::runtime::clock::Clock;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Weak;
use tokio::sync::Notify;

/// The maximum number of expired deadlines that the timer task fires before it yields to other tasks.
const FIRED_BEFORE_YIELD_MAX: usize = 256;

/// The minimum number of entries at which the heap is purged of dropped owners.
const PURGE_ENTRIES_MIN: usize = 1024;

/// A component that [`Timers`] calls back when a deadline that it armed has passed, such as a partition or a
/// waiting fetch.
pub(crate) trait DeadlineHandler: Send + Sync {
    /// Called when the deadline armed for `at` has passed. No lock is held, and the handler may arm another
    /// deadline.
    fn on_deadline(&self, at: Instant);
}

struct TimerEntry {
    at: Instant,
    /// Breaks ties between equal deadlines: they fire in the order in which they were armed, so that a
    /// simulation can be replayed.
    sequence: u64,
    owner: Weak<dyn DeadlineHandler>,
}

impl PartialEq for TimerEntry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for TimerEntry {}

impl PartialOrd for TimerEntry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TimerEntry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

#[derive(Default)]
struct TimerHeap {
    entries: BinaryHeap<Reverse<TimerEntry>>,
    sequence: u64,
    /// The number of entries that the last purge retained.
    retained: usize,
}

impl TimerHeap {
    /// Removes the entries of dropped owners whenever the heap has doubled, at a constant cost per entry. Most
    /// requests complete long before their deadline, which the client chooses, and each entry retains the
    /// allocation of its request.
    fn purge_if_grown(&mut self) {
        if self.entries.len() >= PURGE_ENTRIES_MIN.max(2 * self.retained) {
            self.entries.retain(|Reverse(entry)| entry.owner.strong_count() > 0);
            self.retained = self.entries.len();
        }
    }
}

/// The node's timer service. It stores all armed deadlines, and calls the `DeadlineHandler` of each when it
/// expires.
pub struct Timers {
    clock: Clock,
    heap: Mutex<TimerHeap>,
    earlier_deadline: Notify,
}

impl std::fmt::Debug for Timers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Timers").field("armed", &self.armed_count()).finish()
    }
}

impl Timers {
    /// Creates the timer service without deadlines. Nothing fires until [`Timers::run`] is running.
    pub fn new(clock: Clock) -> Self {
        Self { clock, heap: Mutex::default(), earlier_deadline: Notify::new() }
    }

    /// Returns the clock against which the deadlines are measured.
    pub(crate) const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Arms a deadline: calls `owner.on_deadline(at)` once `at` has passed, unless the owner has been dropped.
    pub(crate) fn arm(&self, at: Instant, owner: Weak<dyn DeadlineHandler>) {
        let mut heap = self.heap.lock();
        heap.purge_if_grown();
        let first = heap.entries.peek().map(|Reverse(e)| e.at);
        heap.sequence += 1;
        let sequence = heap.sequence;
        heap.entries.push(Reverse(TimerEntry { at, sequence, owner }));
        drop(heap);
        if first.is_none_or(|first| at < first) {
            self.earlier_deadline.notify_one();
        }
    }

    /// Returns the number of armed deadlines, including those whose handler has been dropped.
    pub fn armed_count(&self) -> usize {
        self.heap.lock().entries.len()
    }

    /// Calls the handler of each deadline when it expires. Runs until the future is dropped.
    pub async fn run(&self) {
        loop {
            self.fire_expired();
            match self.next_deadline() {
                Some(at) if at <= self.clock.mono() => tokio::task::yield_now().await,
                next => {
                    self.clock.before(next, self.earlier_deadline.notified()).await;
                }
            }
        }
    }

    /// Returns the earliest deadline whose handler has not been dropped, and discards the earlier ones. Most
    /// fetches complete long before their deadline; without this, the timer task would still wake up once for
    /// each of them.
    fn next_deadline(&self) -> Option<Instant> {
        let mut heap = self.heap.lock();
        while let Some(first) = heap.entries.peek_mut() {
            if first.0.owner.strong_count() > 0 {
                return Some(first.0.at);
            }
            PeekMut::pop(first);
        }
        None
    }

    /// Fires the expired deadlines, at most [`FIRED_BEFORE_YIELD_MAX`] of them.
    fn fire_expired(&self) {
        for _ in 0..FIRED_BEFORE_YIELD_MAX {
            let now = self.clock.mono();
            let mut heap = self.heap.lock();
            if heap.entries.peek().is_none_or(|Reverse(e)| e.at > now) {
                return;
            }
            let Some(Reverse(entry)) = heap.entries.pop() else { return };
            drop(heap);
            if let Some(owner) = entry.owner.upgrade() {
                owner.on_deadline(entry.at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::Duration;

    struct StubFetch;

    impl DeadlineHandler for StubFetch {
        fn on_deadline(&self, _at: Instant) {}
    }

    #[test]
    fn deadlines_of_dropped_owners_cause_no_wakeup() {
        let clock = Clock::start();
        let timers = Timers::new(clock.clone());
        let waiting = Arc::new(StubFetch);
        let at = |ms| clock.mono() + Duration::from_millis(ms);
        for ms in 0..1000 {
            let completed: Arc<dyn DeadlineHandler> = Arc::new(StubFetch);
            timers.arm(at(ms), Arc::downgrade(&completed));
        }
        let live = at(5000);
        timers.arm(live, Arc::downgrade(&(waiting.clone() as Arc<dyn DeadlineHandler>)));
        assert_eq!(timers.next_deadline(), Some(live));
        assert_eq!(timers.armed_count(), 1);
        drop(waiting);
        assert_eq!(timers.next_deadline(), None);
    }

    #[test]
    fn distant_deadlines_of_dropped_owners_do_not_accumulate() {
        let clock = Clock::start();
        let timers = Timers::new(clock.clone());
        let waiting: Arc<dyn DeadlineHandler> = Arc::new(StubFetch);
        let live = clock.mono() + Duration::from_secs(1);
        timers.arm(live, Arc::downgrade(&waiting));
        for _ in 0..10 * PURGE_ENTRIES_MIN {
            let completed: Arc<dyn DeadlineHandler> = Arc::new(StubFetch);
            timers.arm(live + Duration::from_secs(86_400), Arc::downgrade(&completed));
        }
        assert!(timers.armed_count() <= PURGE_ENTRIES_MIN, "{timers:?}");
        assert_eq!(timers.next_deadline(), Some(live));
    }
}

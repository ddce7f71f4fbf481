//! The server-wide memory budget for large incoming requests (`queued.max.request.bytes`).
//!
//! A request of up to [`UNRESERVED_BYTES_MAX`] needs no reservation. For a longer one, the connection reserves
//! the full length before it reads more, so that every started request can complete; otherwise many partial
//! requests could deadlock waiting for each other. The reservation is released when the last slice of the
//! request's buffer is dropped. A connection that cannot reserve waits, and reads nothing while it waits.
//!
//! The oldest and the newest waiter are served alternately. No waiter starves, and a client that sends its
//! request at once does not queue after thousands that stalled in the middle of theirs. Stalled connections
//! lose their reservations while others are waiting ([`crate::frame`]).

use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// The read buffer size that each connection may use without a memory reservation.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 128 << 10;
/// Memory for an optional larger read buffer, which only improves throughput, is granted only while the total
/// reserved memory stays within the request memory budget divided by this value.
const SPARE_SHARE_DIVISOR: u64 = 8;
/// The minimum interval between two warnings that request memory is exhausted.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A server's memory budget for large incoming requests, from which its connections reserve.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    budget: Mutex<MemoryBudget>,
    /// Whether any connection is waiting for memory. Stored outside the lock so that readers need not acquire
    /// it.
    has_waiters: AtomicBool,
}

/// The mutable state of `RequestMemory`: the limit, the reserved bytes and the wait queue.
#[derive(Debug)]
struct MemoryBudget {
    bytes_max: u64,
    reserved: u64,
    /// The connections that are waiting for memory, in arrival order.
    waiters: VecDeque<MemoryWaiter>,
    /// Whether the connection that began to wait for memory last is served next. Otherwise the one that has
    /// waited longest is. The two alternate, so that no connection starves and a new request need not wait for
    /// a long queue.
    is_newest_next: bool,
    ticket_next: u64,
    last_warned_at: Option<Instant>,
}

#[derive(Debug)]
struct MemoryWaiter {
    ticket: u64,
    bytes: u64,
    waker: Waker,
}

impl MemoryBudget {
    /// Whether `bytes` more can be reserved. A request larger than the entire budget is admitted when nothing
    /// else is reserved.
    fn has_capacity(&self, bytes: u64) -> bool {
        self.reserved == 0 || self.reserved.saturating_add(bytes) <= self.bytes_max
    }

    /// Returns the waker of the connection whose turn it is to reserve request memory. Returns `None` if no
    /// connection is waiting or its reservation does not fit yet.
    fn next_waker(&self) -> Option<Waker> {
        let next = if self.is_newest_next { self.waiters.back() } else { self.waiters.front() };
        next.filter(|next| self.has_capacity(next.bytes)).map(|next| next.waker.clone())
    }

    /// Whether it is the turn of the connection at `index` in the wait queue to reserve memory; the oldest and
    /// the newest waiter alternate. An `index` of `None` means a connection that has not joined the queue yet.
    fn is_next(&self, index: Option<usize>) -> bool {
        match (index, self.is_newest_next) {
            (Some(index), true) => index + 1 == self.waiters.len(),
            (Some(index), false) => index == 0,
            (None, is_newest_next) => is_newest_next || self.waiters.is_empty(),
        }
    }
}

/// A number of bytes reserved from a server's request memory. Dropping the reservation releases them.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    memory: Arc<RequestMemory>,
    bytes: u64,
}

/// A connection's entry in the wait queue for request memory. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct WaitTicket {
    memory: Arc<RequestMemory>,
    ticket: u64,
}

impl RequestMemory {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let budget = MemoryBudget {
            bytes_max,
            reserved: 0,
            waiters: VecDeque::new(),
            is_newest_next: false,
            ticket_next: 0,
            last_warned_at: None,
        };
        Self { budget: Mutex::new(budget), has_waiters: AtomicBool::new(false) }
    }

    /// Releases the lock after a change to the budget, updates `has_waiters`, and wakes the next waiter if its
    /// reservation fits.
    fn unlock_and_wake(&self, budget: MutexGuard<'_, MemoryBudget>) {
        self.has_waiters.store(!budget.waiters.is_empty(), Relaxed);
        let next = budget.next_waker();
        drop(budget);
        if let Some(waker) = next {
            waker.wake();
        }
    }

    /// Sets the size of the memory budget.
    pub(crate) fn resize(&self, bytes_max: u64) {
        let mut budget = self.budget.lock();
        budget.bytes_max = bytes_max;
        self.unlock_and_wake(budget);
    }

    /// Whether any connection is waiting for memory, in which case connections should release memory that they
    /// do not need.
    pub(crate) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Relaxed)
    }

    /// Reserves `bytes` without waiting. Returns `None` if they do not fit or other connections are already
    /// waiting.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: u64) -> Option<MemoryReservation> {
        let mut budget = self.budget.lock();
        let is_free = budget.waiters.is_empty() && budget.has_capacity(bytes);
        is_free.then(|| {
            budget.reserved += bytes;
            MemoryReservation { memory: self.clone(), bytes }
        })
    }

    /// Reserves `bytes` for an optional larger read buffer, without waiting. Returns `None` if any connection
    /// is waiting for memory, or if more than an eighth of the budget would be reserved, so that the rest
    /// remains for large requests.
    pub(crate) fn try_reserve_spare(self: &Arc<Self>, bytes: u64) -> Option<MemoryReservation> {
        let mut budget = self.budget.lock();
        let is_spare = budget.waiters.is_empty()
            && budget.reserved.saturating_add(bytes) <= budget.bytes_max / SPARE_SHARE_DIVISOR;
        is_spare.then(|| {
            budget.reserved += bytes;
            MemoryReservation { memory: self.clone(), bytes }
        })
    }

    /// Reserves `bytes` once they fit and this connection is next in the queue. While the result is `Pending`,
    /// `wait_ticket` holds the connection's queue entry.
    pub(crate) fn poll_reserve(
        self: &Arc<Self>,
        cx: &Context<'_>,
        bytes: u64,
        wait_ticket: &mut Option<WaitTicket>,
    ) -> Poll<MemoryReservation> {
        let mut budget = self.budget.lock();
        let ticket = wait_ticket.as_ref().map(|wait_ticket| wait_ticket.ticket);
        let index = budget.waiters.iter().position(|waiter| Some(waiter.ticket) == ticket);
        if budget.is_next(index) && budget.has_capacity(bytes) {
            if let Some(index) = index {
                budget.waiters.remove(index);
            }
            budget.reserved += bytes;
            budget.is_newest_next = !budget.is_newest_next && !budget.waiters.is_empty();
            self.unlock_and_wake(budget);
            *wait_ticket = None;
            return Poll::Ready(MemoryReservation { memory: self.clone(), bytes });
        }
        match index {
            Some(index) => budget.waiters[index].waker.clone_from(cx.waker()),
            None => {
                let ticket = budget.ticket_next;
                budget.ticket_next += 1;
                budget.waiters.push_back(MemoryWaiter { ticket, bytes, waker: cx.waker().clone() });
                *wait_ticket = Some(WaitTicket { memory: self.clone(), ticket });
                self.warn_exhausted(&mut budget);
            }
        }
        self.has_waiters.store(true, Relaxed);
        Poll::Pending
    }

    fn warn_exhausted(&self, budget: &mut MemoryBudget) {
        let now = Instant::now();
        if budget
            .last_warned_at
            .is_none_or(|last_warned_at| now.saturating_duration_since(last_warned_at) >= WARNING_INTERVAL)
        {
            budget.last_warned_at = Some(now);
            tracing::warn!(
                claimed_bytes = budget.reserved,
                "large requests are waiting for memory: queued.max.request.bytes is exhausted"
            );
        }
    }
}

impl MemoryReservation {
    /// Whether this reservation is at least `bytes` large.
    pub(crate) const fn covers(&self, bytes: u64) -> bool {
        bytes <= self.bytes
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        let mut budget = self.memory.budget.lock();
        budget.reserved -= self.bytes;
        self.memory.unlock_and_wake(budget);
    }
}

impl Drop for WaitTicket {
    fn drop(&mut self) {
        let mut budget = self.memory.budget.lock();
        budget.waiters.retain(|waiter| waiter.ticket != self.ticket);
        self.memory.unlock_and_wake(budget);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    struct TestConnection {
        woken: Arc<WakeCounter>,
        wait_ticket: Option<WaitTicket>,
    }

    impl TestConnection {
        fn new() -> Self {
            Self { woken: Arc::default(), wait_ticket: None }
        }

        fn reserve(&mut self, memory: &Arc<RequestMemory>, bytes: u64) -> Option<MemoryReservation> {
            let waker = Waker::from(self.woken.clone());
            match memory.poll_reserve(&Context::from_waker(&waker), bytes, &mut self.wait_ticket) {
                Poll::Ready(reservation) => Some(reservation),
                Poll::Pending => None,
            }
        }

        fn take_was_woken(&self) -> bool {
            self.woken.0.swap(0, Relaxed) > 0
        }
    }

    #[test]
    fn reservations_queue_when_the_budget_is_exhausted() {
        let memory = Arc::new(RequestMemory::new(100));
        let [mut a, mut b, mut c, mut d] = [(); 4].map(|()| TestConnection::new());
        let first = a.reserve(&memory, 60).expect("the budget has capacity");
        assert!(b.reserve(&memory, 50).is_none() && memory.has_waiters());
        assert!(c.reserve(&memory, 10).is_none(), "a later request does not overtake the oldest waiter");
        assert!(memory.try_reserve(10).is_none(), "nor does a non-waiting reservation");
        assert!(d.reserve(&memory, 10).is_none());
        drop(first);
        assert!(b.take_was_woken() && !c.take_was_woken() && !d.take_was_woken());
        let second = b.reserve(&memory, 50).expect("the oldest waiter is served");
        assert!(d.take_was_woken() && !c.take_was_woken(), "the newest waiter is next");
        d.wait_ticket = None;
        assert!(c.take_was_woken(), "a cancelled waiter is skipped");
        let third = c.reserve(&memory, 10).expect("the remaining waiter is served");
        assert!(!memory.has_waiters());
        drop((second, third));
        assert_eq!(memory.budget.lock().reserved, 0);
    }

    #[test]
    fn newest_and_oldest_waiters_alternate() {
        let memory = Arc::new(RequestMemory::new(1));
        let mut reservation = TestConnection::new().reserve(&memory, 1);
        let mut waiting: Vec<_> = (0..100).map(|_| TestConnection::new()).collect();
        assert!(waiting.iter_mut().all(|connection| connection.reserve(&memory, 1).is_none()));
        let mut grant_order = Vec::new();
        for _ in 0..6 {
            drop(reservation.take());
            let next = waiting.iter().position(TestConnection::take_was_woken).expect("a waiter is woken");
            reservation = waiting[next].reserve(&memory, 1);
            assert!(reservation.is_some());
            grant_order.push(next);
        }
        assert_eq!(grant_order, [0, 99, 1, 98, 2, 97]);
        let mut new = TestConnection::new();
        assert!(new.reserve(&memory, 1).is_none());
        drop(reservation.take());
        assert!(waiting[3].take_was_woken());
        reservation = waiting[3].reserve(&memory, 1);
        drop(reservation);
        assert!(new.take_was_woken(), "the newest waiter overtakes the long queue");
    }

    #[test]
    fn request_larger_than_the_budget_is_admitted_alone() {
        let memory = Arc::new(RequestMemory::new(100));
        let (mut a, mut b) = (TestConnection::new(), TestConnection::new());
        let small = a.reserve(&memory, 1).unwrap();
        assert!(b.reserve(&memory, 1000).is_none());
        drop(small);
        let large = b.reserve(&memory, 1000).expect("nothing else is reserved");
        assert!(a.reserve(&memory, 1).is_none());
        drop(large);
        assert!(a.take_was_woken() && a.reserve(&memory, 1).is_some());
    }
}

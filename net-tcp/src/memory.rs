//! The server-wide memory budget for large incoming requests (`queued.max.request.bytes`).
//!
//! A request of up to [`FREE_BYTES`] needs no reservation. For a longer one, the connection reserves the full
//! length before it reads more, so that every started request can complete; otherwise many partial requests
//! could deadlock waiting for each other. The reservation is released when the last slice of the request's
//! buffer is dropped. A connection that cannot reserve waits, and reads nothing while it waits.
//!
//! The oldest and the newest waiter are served alternately. No waiter starves, and a client that sends its
//! request at once does not queue after thousands that stalled in the middle of theirs. Stalled connections
//! lose their reservations while others are waiting ([`crate::frame`]).

use highwater_core::sync::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// The read buffer size that each connection may use without a memory reservation.
pub(crate) const FREE_BYTES: usize = 128 << 10;
/// Optional reservations are granted only while the total reserved memory stays within the budget divided by
/// this value.
const SPARE_PART: u64 = 8;
/// The minimum interval between two warnings that request memory is exhausted.
const QUIET: Duration = Duration::from_secs(60);

/// A server's memory budget for large incoming requests, from which its connections reserve.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    books: Mutex<Books>,
    /// Whether any connection is waiting for memory. Stored outside the lock so that readers need not acquire
    /// it.
    is_short: AtomicBool,
}

/// The mutable state of `RequestMemory`: the limit, the reserved bytes and the wait queue.
#[derive(Debug)]
struct Books {
    bytes_max: u64,
    claimed: u64,
    /// The connections that are waiting for memory, in arrival order.
    waiting: VecDeque<Waiting>,
    /// Whether the newest waiter is served next. Otherwise the oldest is.
    is_newest_next: bool,
    ticket_next: u64,
    said: Option<Instant>,
}

#[derive(Debug)]
struct Waiting {
    ticket: u64,
    bytes: u64,
    waker: Waker,
}

impl Books {
    /// Whether `bytes` more can be reserved. A request larger than the entire budget is admitted when nothing
    /// else is reserved.
    fn have_room(&self, bytes: u64) -> bool {
        self.claimed == 0 || self.claimed.saturating_add(bytes) <= self.bytes_max
    }

    /// Returns the waker of the waiter that is served next, if its reservation fits now.
    fn next(&self) -> Option<Waker> {
        let next = if self.is_newest_next { self.waiting.back() } else { self.waiting.front() };
        next.filter(|next| self.have_room(next.bytes)).map(|next| next.waker.clone())
    }

    /// Whether the waiter at `index` in the queue is served next. `None` means a connection that has not joined
    /// the queue yet.
    fn is_next(&self, at: Option<usize>) -> bool {
        match (at, self.is_newest_next) {
            (Some(at), true) => at + 1 == self.waiting.len(),
            (Some(at), false) => at == 0,
            (None, is_newest_next) => is_newest_next || self.waiting.is_empty(),
        }
    }
}

/// A number of bytes reserved from a server's request memory. Dropping the reservation releases them.
#[derive(Debug)]
pub(crate) struct Claim {
    memory: Arc<RequestMemory>,
    bytes: u64,
}

/// A connection's entry in the wait queue for request memory. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct Place {
    memory: Arc<RequestMemory>,
    ticket: u64,
}

impl RequestMemory {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let books = Books {
            bytes_max,
            claimed: 0,
            waiting: VecDeque::new(),
            is_newest_next: false,
            ticket_next: 0,
            said: None,
        };
        Self { books: Mutex::new(books), is_short: AtomicBool::new(false) }
    }

    /// Releases the lock after a change to the budget, updates `has_waiters`, and wakes the next waiter if its
    /// reservation fits.
    fn settle(&self, books: MutexGuard<'_, Books>) {
        self.is_short.store(!books.waiting.is_empty(), Relaxed);
        let next = books.next();
        drop(books);
        if let Some(waker) = next {
            waker.wake();
        }
    }

    /// Sets the size of the memory budget.
    pub(crate) fn resize(&self, bytes_max: u64) {
        let mut books = self.books.lock();
        books.bytes_max = bytes_max;
        self.settle(books);
    }

    /// Whether any connection is waiting for memory, in which case connections should release memory that they
    /// do not need.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Relaxed)
    }

    /// Reserves `bytes` without waiting. Returns `None` if they do not fit or other connections are already
    /// waiting.
    pub(crate) fn try_claim(self: &Arc<Self>, bytes: u64) -> Option<Claim> {
        let mut books = self.books.lock();
        let is_free = books.waiting.is_empty() && books.have_room(bytes);
        is_free.then(|| {
            books.claimed += bytes;
            Claim { memory: self.clone(), bytes }
        })
    }

    /// Reserves `bytes` for an optional buffer, without waiting. Succeeds only while most of the budget remains
    /// free for large requests, which cannot do without it.
    pub(crate) fn try_claim_spare(self: &Arc<Self>, bytes: u64) -> Option<Claim> {
        let mut books = self.books.lock();
        let is_spare =
            books.waiting.is_empty() && books.claimed.saturating_add(bytes) <= books.bytes_max / SPARE_PART;
        is_spare.then(|| {
            books.claimed += bytes;
            Claim { memory: self.clone(), bytes }
        })
    }

    /// Reserves `bytes` once they fit and this connection is next in the queue. While the result is `Pending`,
    /// `wait_ticket` holds the connection's queue entry.
    pub(crate) fn poll_claim(
        self: &Arc<Self>,
        cx: &Context<'_>,
        bytes: u64,
        place: &mut Option<Place>,
    ) -> Poll<Claim> {
        let mut books = self.books.lock();
        let ticket = place.as_ref().map(|place| place.ticket);
        let at = books.waiting.iter().position(|waiting| Some(waiting.ticket) == ticket);
        if books.is_next(at) && books.have_room(bytes) {
            if let Some(at) = at {
                books.waiting.remove(at);
            }
            books.claimed += bytes;
            books.is_newest_next = !books.is_newest_next && !books.waiting.is_empty();
            self.settle(books);
            *place = None;
            return Poll::Ready(Claim { memory: self.clone(), bytes });
        }
        match at {
            Some(at) => books.waiting[at].waker.clone_from(cx.waker()),
            None => {
                let ticket = books.ticket_next;
                books.ticket_next += 1;
                books.waiting.push_back(Waiting { ticket, bytes, waker: cx.waker().clone() });
                *place = Some(Place { memory: self.clone(), ticket });
                self.tell(&mut books);
            }
        }
        self.is_short.store(true, Relaxed);
        Poll::Pending
    }

    fn tell(&self, books: &mut Books) {
        let now = Instant::now();
        if books.said.is_none_or(|said| now.saturating_duration_since(said) >= QUIET) {
            books.said = Some(now);
            tracing::warn!(
                claimed_bytes = books.claimed,
                "large requests are waiting for memory: queued.max.request.bytes is exhausted"
            );
        }
    }
}

impl Claim {
    /// Whether this reservation is at least `bytes` large.
    pub(crate) const fn covers(&self, bytes: u64) -> bool {
        bytes <= self.bytes
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut books = self.memory.books.lock();
        books.claimed -= self.bytes;
        self.memory.settle(books);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut books = self.memory.books.lock();
        books.waiting.retain(|waiting| waiting.ticket != self.ticket);
        self.memory.settle(books);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    struct Connection {
        woken: Arc<Woken>,
        place: Option<Place>,
    }

    impl Connection {
        fn new() -> Self {
            Self { woken: Arc::default(), place: None }
        }

        fn claims(&mut self, memory: &Arc<RequestMemory>, bytes: u64) -> Option<Claim> {
            let waker = Waker::from(self.woken.clone());
            match memory.poll_claim(&Context::from_waker(&waker), bytes, &mut self.place) {
                Poll::Ready(claim) => Some(claim),
                Poll::Pending => None,
            }
        }

        fn is_woken(&self) -> bool {
            self.woken.0.swap(0, Relaxed) > 0
        }
    }

    #[test]
    fn who_finds_no_room_waits_its_turn() {
        let memory = Arc::new(RequestMemory::new(100));
        let [mut a, mut b, mut c, mut d] = [(); 4].map(|()| Connection::new());
        let first = a.claims(&memory, 60).expect("the budget has capacity");
        assert!(b.claims(&memory, 50).is_none() && memory.is_short());
        assert!(c.claims(&memory, 10).is_none(), "a later request does not overtake the oldest waiter");
        assert!(memory.try_claim(10).is_none(), "nor does a non-waiting reservation");
        assert!(d.claims(&memory, 10).is_none());
        drop(first);
        assert!(b.is_woken() && !c.is_woken() && !d.is_woken());
        let second = b.claims(&memory, 50).expect("the oldest waiter is served");
        assert!(d.is_woken() && !c.is_woken(), "the newest waiter is next");
        d.place = None;
        assert!(c.is_woken(), "a cancelled waiter is skipped");
        let third = c.claims(&memory, 10).expect("the remaining waiter is served");
        assert!(!memory.is_short());
        drop((second, third));
        assert_eq!(memory.books.lock().claimed, 0);
    }

    #[test]
    fn whoever_comes_last_and_whoever_waits_longest_take_turns() {
        let memory = Arc::new(RequestMemory::new(1));
        let mut held = Connection::new().claims(&memory, 1);
        let mut waiting: Vec<_> = (0..100).map(|_| Connection::new()).collect();
        assert!(waiting.iter_mut().all(|connection| connection.claims(&memory, 1).is_none()));
        let mut turns = Vec::new();
        for _ in 0..6 {
            drop(held.take());
            let next = waiting.iter().position(Connection::is_woken).expect("a waiter is woken");
            held = waiting[next].claims(&memory, 1);
            assert!(held.is_some());
            turns.push(next);
        }
        assert_eq!(turns, [0, 99, 1, 98, 2, 97]);
        let mut new = Connection::new();
        assert!(new.claims(&memory, 1).is_none());
        drop(held.take());
        assert!(waiting[3].is_woken());
        held = waiting[3].claims(&memory, 1);
        drop(held);
        assert!(new.is_woken(), "the newest waiter overtakes the long queue");
    }

    #[test]
    fn what_is_longer_than_all_comes_in_alone() {
        let memory = Arc::new(RequestMemory::new(100));
        let (mut a, mut b) = (Connection::new(), Connection::new());
        let small = a.claims(&memory, 1).unwrap();
        assert!(b.claims(&memory, 1000).is_none());
        drop(small);
        let large = b.claims(&memory, 1000).expect("nothing else is reserved");
        assert!(a.claims(&memory, 1).is_none());
        drop(large);
        assert!(a.is_woken() && a.claims(&memory, 1).is_some());
    }
}

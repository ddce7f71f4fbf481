//! Memory for long requests that are on their way in, of all connections of a server together (`queued.max.request.bytes`).
//!
//! A request of up to [`FREE_BYTES`] costs no more than its connection does. Whoever sends a longer one claims all of its length
//! before more of it is read, so that whatever was begun can be finished: many halves that wait for each other would wait for
//! ever. The claim is given back when the last slice of the request's memory is gone. Those who find no room wait, and read
//! nothing meanwhile.
//!
//! Whoever has waited longest and whoever came last have their turns in alternation: so nobody waits for ever, and a client that
//! sends all of its request at once is not kept behind thousands that stopped in the middle of theirs. Those lose their claims
//! while others wait ([`crate::frame`]).

use highwater_core::sync::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// What each connection may hold without a claim.
pub(crate) const FREE_BYTES: usize = 128 << 10;
/// Memory that is only good to have is given while no more than this part of all is claimed.
const SPARE_PART: u64 = 8;
/// How long nothing more is said of a lack of memory that goes on.
const QUIET: Duration = Duration::from_secs(60);

/// The account of a server.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    books: Mutex<Books>,
    /// Somebody waits. Kept outside of the lock for those who only ask.
    is_short: AtomicBool,
}

#[derive(Debug)]
struct Books {
    bytes_max: u64,
    claimed: u64,
    /// In the order in which they came.
    waiting: VecDeque<Waiting>,
    /// Whether it is the turn of whoever came last.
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
    /// A request longer than all there may be comes in alone.
    fn have_room(&self, bytes: u64) -> bool {
        self.claimed == 0 || self.claimed.saturating_add(bytes) <= self.bytes_max
    }

    /// Whoever is to be woken now.
    fn next(&self) -> Option<Waker> {
        let next = if self.is_newest_next { self.waiting.back() } else { self.waiting.front() };
        next.filter(|next| self.have_room(next.bytes)).map(|next| next.waker.clone())
    }

    /// Whether it is the turn of the one at this place, or of somebody who comes just now.
    fn is_next(&self, at: Option<usize>) -> bool {
        match (at, self.is_newest_next) {
            (Some(at), true) => at + 1 == self.waiting.len(),
            (Some(at), false) => at == 0,
            (None, is_newest_next) => is_newest_next || self.waiting.is_empty(),
        }
    }
}

/// So many bytes that are claimed. Given back when dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    memory: Arc<RequestMemory>,
    bytes: u64,
}

/// A place in the queue, left when dropped.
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

    /// Gives the books back after a change, and wakes whoever may go on.
    fn settle(&self, books: MutexGuard<'_, Books>) {
        self.is_short.store(!books.waiting.is_empty(), Relaxed);
        let next = books.next();
        drop(books);
        if let Some(waker) = next {
            waker.wake();
        }
    }

    /// Changes how much there may be.
    pub(crate) fn resize(&self, bytes_max: u64) {
        let mut books = self.books.lock();
        books.bytes_max = bytes_max;
        self.settle(books);
    }

    /// Whether somebody waits for memory: what is not needed is to be given back.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Relaxed)
    }

    /// Claims so many bytes if nobody has to wait for that.
    pub(crate) fn try_claim(self: &Arc<Self>, bytes: u64) -> Option<Claim> {
        let mut books = self.books.lock();
        let is_free = books.waiting.is_empty() && books.have_room(bytes);
        is_free.then(|| {
            books.claimed += bytes;
            Claim { memory: self.clone(), bytes }
        })
    }

    /// Claims memory that is only good to have. Such claims leave most of it to long requests, which need it.
    pub(crate) fn try_claim_spare(self: &Arc<Self>, bytes: u64) -> Option<Claim> {
        let mut books = self.books.lock();
        let is_spare =
            books.waiting.is_empty() && books.claimed.saturating_add(bytes) <= books.bytes_max / SPARE_PART;
        is_spare.then(|| {
            books.claimed += bytes;
            Claim { memory: self.clone(), bytes }
        })
    }

    /// Claims so many bytes when it is this connection's turn, for which it waits at `place`.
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
                "long requests wait until others are done: queued.max.request.bytes allows no more at once"
            );
        }
    }
}

impl Claim {
    /// Whether it is enough for so many bytes.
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
        let first = a.claims(&memory, 60).expect("there is room");
        assert!(b.claims(&memory, 50).is_none() && memory.is_short());
        assert!(c.claims(&memory, 10).is_none(), "nobody overtakes who has waited longest");
        assert!(memory.try_claim(10).is_none(), "nor does who could do without");
        assert!(d.claims(&memory, 10).is_none());
        drop(first);
        assert!(b.is_woken() && !c.is_woken() && !d.is_woken());
        let second = b.claims(&memory, 50).expect("its turn");
        assert!(d.is_woken() && !c.is_woken(), "whoever came last is next");
        d.place = None;
        assert!(c.is_woken(), "it has left, and is not waited for");
        let third = c.claims(&memory, 10).expect("its turn");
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
            let next = waiting.iter().position(Connection::is_woken).expect("somebody is next");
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
        assert!(new.is_woken(), "a hundred before it do not matter");
    }

    #[test]
    fn what_is_longer_than_all_comes_in_alone() {
        let memory = Arc::new(RequestMemory::new(100));
        let (mut a, mut b) = (Connection::new(), Connection::new());
        let small = a.claims(&memory, 1).unwrap();
        assert!(b.claims(&memory, 1000).is_none());
        drop(small);
        let large = b.claims(&memory, 1000).expect("it is alone");
        assert!(a.claims(&memory, 1).is_none());
        drop(large);
        assert!(a.is_woken() && a.claims(&memory, 1).is_some());
    }
}

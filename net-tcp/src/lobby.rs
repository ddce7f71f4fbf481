//! Bounds the connections of a port whose callers have not authenticated, in such a way that real callers still get in.
//!
//! To refuse newcomers at the limit would let idle connections keep everybody out. So a newcomer takes the seat of another
//! connection. That one is of the address with the most seats: the oldest that has sent nothing, or else the oldest of all.

use crate::accepting::{ACCEPT_BACKOFF, AcceptFailure, AcceptTrouble};
use crate::listener::Listen;
use highwater_core::sync::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// See the [module](self).
#[derive(Debug)]
pub struct Lobby {
    /// What the log calls the port.
    port: &'static str,
    seats_max: usize,
    state: Mutex<State>,
    left: Notify,
}

/// The order in which the connections of one address are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_spoken: bool,
    number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Evictable(Rank),
    /// It has authenticated.
    Settled,
    Evicted,
}

#[derive(Debug)]
struct Occupant {
    host: IpAddr,
    standing: Standing,
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct State {
    number_next: u64,
    occupants: BTreeMap<u64, Occupant>,
    evictable: BTreeMap<IpAddr, BTreeSet<Rank>>,
    /// Each address of `evictable` with the number of its connections and the first of them. The last entry loses one next.
    crowds: BTreeSet<(usize, Reverse<Rank>, IpAddr)>,
    /// How many were evicted and have not closed yet.
    leaving: usize,
    fullness: AcceptTrouble,
}

impl State {
    /// Changes the evictable connections of an address, and keeps `crowds` in step.
    fn change(&mut self, host: IpAddr, change: impl FnOnce(&mut BTreeSet<Rank>)) {
        let crowd = |ranks: &BTreeSet<Rank>| Some((ranks.len(), Reverse(*ranks.first()?), host));
        let mut ranks = self.evictable.remove(&host).unwrap_or_default();
        if let Some(before) = crowd(&ranks) {
            self.crowds.remove(&before);
        }
        change(&mut ranks);
        if let Some(after) = crowd(&ranks) {
            self.crowds.insert(after);
            self.evictable.insert(host, ranks);
        }
    }

    /// Gives an evictable connection another standing. Any other keeps the one that it has.
    fn promote(&mut self, number: u64, standing: Standing) {
        let occupant = self.occupants.get_mut(&number).expect("a seat has its occupant until it is dropped");
        let Standing::Evictable(before) = occupant.standing else { return };
        occupant.standing = standing;
        let host = occupant.host;
        self.change(host, |ranks| {
            ranks.remove(&before);
            if let Standing::Evictable(after) = standing {
                ranks.insert(after);
            }
        });
    }

    /// Tells one connection to close. Returns its address.
    fn evict(&mut self) -> Option<IpAddr> {
        let (_, Reverse(Rank { number, .. }), host) = *self.crowds.last()?;
        self.promote(number, Standing::Evicted);
        self.leaving += 1;
        if let Some(waker) = self.occupants.get_mut(&number).and_then(|occupant| occupant.waker.take()) {
            waker.wake();
        }
        Some(host)
    }
}

impl Lobby {
    /// A lobby of at most `seats_max` connections. `port` is its name in the log.
    pub fn new(port: &'static str, seats_max: usize) -> Arc<Self> {
        Arc::new(Self { port, seats_max: seats_max.max(1), state: Mutex::default(), left: Notify::new() })
    }

    /// Accepts the next connection and finds it a seat. A failed accept is logged and tried again.
    pub async fn accept<L: Listen>(
        self: &Arc<Self>,
        listener: &mut L,
        failures: &mut AcceptTrouble,
    ) -> (L::Stream, SocketAddr, Seat) {
        loop {
            match listener.accept().await {
                Ok((stream, from)) => return (stream, from, self.admit(from.ip()).await),
                Err(error) => {
                    if let Some(before) = failures.arises(Instant::now()) {
                        tracing::warn!(before, "at {} {}", self.port, AcceptFailure(&error));
                    }
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// A seat for a connection from `host`. At the limit, this waits until another connection has closed.
    pub async fn admit(self: &Arc<Self>, host: IpAddr) -> Seat {
        loop {
            let mut left = pin!(self.left.notified());
            // Registered before the look, so that a connection that leaves in between is noticed.
            left.as_mut().enable();
            if let Some(seat) = self.try_admit(host) {
                return seat;
            }
            let is_room_coming = self.occupancy().is_none();
            if !is_room_coming && !self.make_room() && self.due_warning().is_some() {
                tracing::warn!("{} has {} connections, so new ones wait", self.port, self.seats_max);
            }
            left.await;
        }
    }

    /// A seat, if one is free.
    pub(crate) fn try_admit(self: &Arc<Self>, host: IpAddr) -> Option<Seat> {
        let host = host.to_canonical();
        let mut state = self.state.lock();
        if state.occupants.len() >= self.seats_max {
            return None;
        }
        let number = state.number_next;
        state.number_next += 1;
        let rank = Rank { has_spoken: false, number };
        state.occupants.insert(number, Occupant { host, standing: Standing::Evictable(rank), waker: None });
        state.change(host, |ranks| _ = ranks.insert(rank));
        Some(Seat { lobby: self.clone(), number })
    }

    /// Tells a connection to close. Returns whether there was one that may be evicted.
    pub(crate) fn make_room(&self) -> bool {
        let Some(host) = self.state.lock().evict() else { return false };
        if let Some(before) = self.due_warning() {
            tracing::warn!(
                before,
                "there is no room for more connections at {}, so new ones replace idle or unauthenticated ones, such as \
                 one of {host}; the limit of open files (ulimit -n) decides how many fit",
                self.port
            );
        }
        true
    }

    /// How often the log was silent about a lack of room, if it is to speak now.
    fn due_warning(&self) -> Option<u64> {
        self.state.lock().fullness.arises(Instant::now())
    }

    /// How many seats are taken; `None` while an evicted connection has yet to close.
    pub(crate) fn occupancy(&self) -> Option<usize> {
        let state = self.state.lock();
        (state.leaving == 0).then(|| state.occupants.len())
    }
}

/// One connection's place in a [`Lobby`]. Dropping it makes room.
#[derive(Debug)]
pub struct Seat {
    lobby: Arc<Lobby>,
    number: u64,
}

impl Seat {
    /// The caller has sent something.
    pub(crate) fn note_speech(&self) {
        let rank = Rank { has_spoken: true, number: self.number };
        self.lobby.state.lock().promote(self.number, Standing::Evictable(rank));
    }

    /// The caller has authenticated, and keeps this seat for as long as it likes.
    pub fn settle(&self) {
        self.lobby.state.lock().promote(self.number, Standing::Settled);
    }

    /// A caller that had settled is idle, and may be evicted like one that has sent nothing.
    pub fn unsettle(&self) {
        let mut state = self.lobby.state.lock();
        let occupant =
            state.occupants.get_mut(&self.number).expect("a seat has its occupant until it is dropped");
        if occupant.standing != Standing::Settled {
            return;
        }
        let rank = Rank { has_spoken: false, number: self.number };
        occupant.standing = Standing::Evictable(rank);
        let host = occupant.host;
        state.change(host, |ranks| _ = ranks.insert(rank));
        drop(state);
        // A newcomer may be waiting for somebody to evict.
        self.lobby.left.notify_waiters();
    }

    /// Ready once the connection has to close.
    pub(crate) fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lobby.state.lock();
        let occupant =
            state.occupants.get_mut(&self.number).expect("a seat has its occupant until it is dropped");
        if occupant.standing == Standing::Evicted {
            return Poll::Ready(());
        }
        occupant.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Runs the work of the connection, which begins by reading from it. `None` if the connection was evicted first.
    pub async fn attend<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut polls = 0_u8;
        poll_fn(|cx| {
            if self.poll_evicted(cx).is_ready() {
                return Poll::Ready(None);
            }
            polls = polls.saturating_add(1);
            // The first poll waits for the socket, so bytes have caused the second.
            if polls == 2 {
                self.note_speech();
            }
            work.as_mut().poll(cx).map(Some)
        })
        .await
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut state = self.lobby.state.lock();
        state.promote(self.number, Standing::Settled);
        if state.occupants.remove(&self.number).is_some_and(|occupant| occupant.standing == Standing::Evicted)
        {
            state.leaving -= 1;
        }
        drop(state);
        self.lobby.left.notify_waiters();
    }
}

//! Limits the unauthenticated connections of a port without locking out legitimate clients.
//!
//! Rejecting new connections at the limit would let idle connections block everyone else. Instead, a new
//! connection evicts an existing one. The victim belongs to the IP address with the most evictable connections:
//! it is the oldest that has sent nothing, or otherwise the oldest overall.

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

/// Tracks a port's connections, and at the limit evicts an unauthenticated or idle one to admit a new one. See
/// the [module](self) for the eviction order.
#[derive(Debug)]
pub struct Lobby {
    /// The name of the port in log messages.
    port: &'static str,
    seats_max: usize,
    state: Mutex<State>,
    left: Notify,
}

/// The sort key for evicting the connections of one IP address: connections that have sent nothing come first,
/// then older before newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_spoken: bool,
    number: u64,
}

/// Whether a tracked connection can be evicted.
///
/// A connection starts as `Evictable`, and becomes `Authenticated` or `Evicted`. An `Authenticated` connection
/// returns to `Evictable` when it is marked idle. `Evicted` is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Evictable(Rank),
    /// The client has authenticated, so the connection cannot be evicted.
    Settled,
    Evicted,
}

#[derive(Debug)]
struct Occupant {
    host: IpAddr,
    standing: Standing,
    waker: Option<Waker>,
}

/// The tracked connections of a port, with the indexes that select the next one to evict.
#[derive(Debug, Default)]
struct State {
    number_next: u64,
    occupants: BTreeMap<u64, Occupant>,
    evictable: BTreeMap<IpAddr, BTreeSet<Rank>>,
    /// One entry per IP address in `evictable`: its number of evictable connections and its lowest rank. The
    /// last entry identifies the next connection to evict.
    crowds: BTreeSet<(usize, Reverse<Rank>, IpAddr)>,
    /// The number of evicted connections that have not closed yet.
    leaving: usize,
    fullness: AcceptTrouble,
}

impl State {
    /// Applies `update` to the set of evictable connections of `host`, and updates `eviction_order` to match.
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

    /// Sets the status of connection `id` if it is currently evictable, and otherwise does nothing.
    fn promote(&mut self, number: u64, standing: Standing) {
        let occupant = self.occupants.get_mut(&number).expect("a connection is tracked until its permit is dropped");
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

    /// Marks the next connection in the eviction order as evicted, and wakes its task. Returns its IP address,
    /// or `None` if no connection is evictable.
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
    /// Creates a tracker that admits at most `permits_max` connections. `port` names the port in log messages.
    pub fn new(port: &'static str, seats_max: usize) -> Arc<Self> {
        Arc::new(Self { port, seats_max: seats_max.max(1), state: Mutex::default(), left: Notify::new() })
    }

    /// Accepts the next connection from `listener` and acquires a permit for it. Logs failed accepts and
    /// retries them after a backoff.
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

    /// Acquires a permit for a connection from `host`. At the limit, evicts a connection if possible, and waits
    /// until one has closed.
    pub async fn admit(self: &Arc<Self>, host: IpAddr) -> Seat {
        loop {
            let mut left = pin!(self.left.notified());
            // Register before trying, so that a connection that closes in between is not missed.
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

    /// Acquires a permit for a connection from `host`, or returns `None` at the limit.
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

    /// Signals the next evictable connection to close, and logs a rate-limited warning. Returns `false` if no
    /// connection is evictable.
    pub(crate) fn make_room(&self) -> bool {
        let Some(host) = self.state.lock().evict() else { return false };
        if let Some(before) = self.due_warning() {
            tracing::warn!(
                before,
                "the connection limit is reached at {}, so new ones replace idle or unauthenticated ones, such as \
                 one of {host}; the limit of open files (ulimit -n) decides how many fit",
                self.port
            );
        }
        true
    }

    /// Rate-limits the warnings about a full port. Returns the number of suppressed warnings if one should be
    /// logged now, and otherwise `None`.
    fn due_warning(&self) -> Option<u64> {
        self.state.lock().fullness.arises(Instant::now())
    }

    /// Returns the number of permits in use, or `None` while an evicted connection has not closed yet.
    pub(crate) fn occupancy(&self) -> Option<usize> {
        let state = self.state.lock();
        (state.leaving == 0).then(|| state.occupants.len())
    }
}

/// Counts one connection against the limit of a [`PendingConnections`] until it is dropped, and reports whether
/// the connection was evicted.
#[derive(Debug)]
pub struct Seat {
    lobby: Arc<Lobby>,
    number: u64,
}

impl Seat {
    /// Records that the client has sent data, so that the silent connections of its address are evicted before
    /// this one.
    pub(crate) fn note_speech(&self) {
        let rank = Rank { has_spoken: true, number: self.number };
        self.lobby.state.lock().promote(self.number, Standing::Evictable(rank));
    }

    /// Records that the client has authenticated, which exempts the connection from eviction.
    pub fn settle(&self) {
        self.lobby.state.lock().promote(self.number, Standing::Settled);
    }

    /// Makes an authenticated connection evictable again because it is idle. It ranks like a connection that
    /// has sent nothing.
    pub fn unsettle(&self) {
        let mut state = self.lobby.state.lock();
        let occupant =
            state.occupants.get_mut(&self.number).expect("a connection is tracked until its permit is dropped");
        if occupant.standing != Standing::Settled {
            return;
        }
        let rank = Rank { has_spoken: false, number: self.number };
        occupant.standing = Standing::Evictable(rank);
        let host = occupant.host;
        state.change(host, |ranks| _ = ranks.insert(rank));
        drop(state);
        // A new connection may be waiting for an evictable one.
        self.lobby.left.notify_waiters();
    }

    /// Returns `Ready` once the connection has been evicted and must close.
    pub(crate) fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lobby.state.lock();
        let occupant =
            state.occupants.get_mut(&self.number).expect("a connection is tracked until its permit is dropped");
        if occupant.standing == Standing::Evicted {
            return Poll::Ready(());
        }
        occupant.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Runs `work` to completion, or returns `None` if the connection is evicted first. `work` must start by
    /// reading from the connection, because its second poll is taken as a sign that the client sent data.
    pub async fn attend<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut polls = 0_u8;
        poll_fn(|cx| {
            if self.poll_evicted(cx).is_ready() {
                return Poll::Ready(None);
            }
            polls = polls.saturating_add(1);
            // The first poll waits for the socket, so the second poll means that bytes have arrived.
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

//! Limits the unauthenticated connections of a port without locking out legitimate clients.
//!
//! Rejecting new connections at the limit would let idle connections block everyone else. Instead, a new
//! connection evicts an existing one. The victim belongs to the IP address with the most evictable connections:
//! it is the oldest that has sent nothing, or otherwise the oldest overall.

use crate::accepting::{ACCEPT_BACKOFF, AcceptFailure, AcceptLogLimiter};
use crate::listener::Listen;
use parking_lot::Mutex;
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
pub struct PendingConnections {
    /// The name of the port in log messages.
    port: &'static str,
    permits_max: usize,
    state: Mutex<ConnectionTable>,
    capacity_changed: Notify,
}

/// The sort key for evicting the connections of one IP address: connections that have sent nothing come first,
/// then older before newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    has_sent_data: bool,
    id: u64,
}

/// A connection's state with regard to eviction, which closes it to admit a new connection at the port's limit.
///
/// A connection starts as `Evictable`, and becomes `Authenticated` or `Evicted`. An `Authenticated` connection
/// returns to `Evictable` when it is marked idle. `Evicted` is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EvictionStatus {
    Evictable(EvictionRank),
    /// The client has authenticated, so the connection cannot be evicted.
    Authenticated,
    Evicted,
}

#[derive(Debug)]
struct TrackedConnection {
    host: IpAddr,
    status: EvictionStatus,
    waker: Option<Waker>,
}

/// The tracked connections of a port, with the indexes that select the next one to evict.
#[derive(Debug, Default)]
struct ConnectionTable {
    next_id: u64,
    connections: BTreeMap<u64, TrackedConnection>,
    evictable: BTreeMap<IpAddr, BTreeSet<EvictionRank>>,
    /// Ranks the IP addresses for eviction. Each entry holds an address's number of evictable connections, the
    /// rank of the connection that it would lose first, and the address. The last entry identifies the next
    /// connection to evict.
    eviction_order: BTreeSet<(usize, Reverse<EvictionRank>, IpAddr)>,
    /// The number of evicted connections that have not closed yet.
    evictions_in_progress: usize,
    capacity_warnings: AcceptLogLimiter,
}

impl ConnectionTable {
    /// Applies `update` to the set of evictable connections of `host`, and updates `eviction_order` to match.
    fn update_evictable(&mut self, host: IpAddr, update: impl FnOnce(&mut BTreeSet<EvictionRank>)) {
        let order_key = |ranks: &BTreeSet<EvictionRank>| Some((ranks.len(), Reverse(*ranks.first()?), host));
        let mut ranks = self.evictable.remove(&host).unwrap_or_default();
        if let Some(before) = order_key(&ranks) {
            self.eviction_order.remove(&before);
        }
        update(&mut ranks);
        if let Some(after) = order_key(&ranks) {
            self.eviction_order.insert(after);
            self.evictable.insert(host, ranks);
        }
    }

    /// Sets the status of connection `id` if it is currently evictable, and otherwise does nothing.
    fn set_status(&mut self, id: u64, status: EvictionStatus) {
        let connection =
            self.connections.get_mut(&id).expect("a connection is tracked until its permit is dropped");
        let EvictionStatus::Evictable(before) = connection.status else { return };
        connection.status = status;
        let host = connection.host;
        self.update_evictable(host, |ranks| {
            ranks.remove(&before);
            if let EvictionStatus::Evictable(after) = status {
                ranks.insert(after);
            }
        });
    }

    /// Marks one connection as evicted, and wakes its task so that it closes. Chooses the IP address with the
    /// most evictable connections, and of those the oldest that has sent nothing, or else the oldest. Returns
    /// the address, or `None` if no connection is evictable.
    fn evict(&mut self) -> Option<IpAddr> {
        let (_, Reverse(EvictionRank { id, .. }), host) = *self.eviction_order.last()?;
        self.set_status(id, EvictionStatus::Evicted);
        self.evictions_in_progress += 1;
        if let Some(waker) = self.connections.get_mut(&id).and_then(|connection| connection.waker.take()) {
            waker.wake();
        }
        Some(host)
    }
}

impl PendingConnections {
    /// Creates a tracker that admits at most `permits_max` connections. `port` names the port in log messages.
    pub fn new(port: &'static str, permits_max: usize) -> Arc<Self> {
        Arc::new(Self {
            port,
            permits_max: permits_max.max(1),
            state: Mutex::default(),
            capacity_changed: Notify::new(),
        })
    }

    /// Accepts the next connection from `listener`, and acquires a permit that counts it against the port's
    /// connection limit. At the limit, evicts a connection or waits. Logs failed accepts and retries them after
    /// a backoff.
    pub async fn accept<L: Listen>(
        self: &Arc<Self>,
        listener: &mut L,
        failures: &mut AcceptLogLimiter,
    ) -> (L::Stream, SocketAddr, PendingConnectionPermit) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => return (stream, peer, self.admit(peer.ip()).await),
                Err(error) => {
                    if let Some(before) = failures.record_failure(Instant::now()) {
                        tracing::warn!(before, "at {} {}", self.port, AcceptFailure(&error));
                    }
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Acquires a permit for a connection from `host`. At the limit, evicts a connection if possible, and waits
    /// until one has closed.
    pub async fn admit(self: &Arc<Self>, host: IpAddr) -> PendingConnectionPermit {
        loop {
            let mut notified = pin!(self.capacity_changed.notified());
            // Register before trying, so that a connection that closes in between is not missed.
            notified.as_mut().enable();
            if let Some(permit) = self.try_admit(host) {
                return permit;
            }
            let is_eviction_in_progress = self.occupancy().is_none();
            if !is_eviction_in_progress && !self.evict_one() && self.throttle_warning().is_some() {
                tracing::warn!("{} has {} connections, so new ones wait", self.port, self.permits_max);
            }
            notified.await;
        }
    }

    /// Acquires a permit for a connection from `host`, or returns `None` at the limit.
    pub(crate) fn try_admit(self: &Arc<Self>, host: IpAddr) -> Option<PendingConnectionPermit> {
        let host = host.to_canonical();
        let mut state = self.state.lock();
        if state.connections.len() >= self.permits_max {
            return None;
        }
        let id = state.next_id;
        state.next_id += 1;
        let rank = EvictionRank { has_sent_data: false, id };
        state
            .connections
            .insert(id, TrackedConnection { host, status: EvictionStatus::Evictable(rank), waker: None });
        state.update_evictable(host, |ranks| _ = ranks.insert(rank));
        Some(PendingConnectionPermit { pending_connections: self.clone(), id })
    }

    /// Signals the next evictable connection to close, and logs a rate-limited warning. Returns `false` if no
    /// connection is evictable.
    pub(crate) fn evict_one(&self) -> bool {
        let Some(host) = self.state.lock().evict() else { return false };
        if let Some(before) = self.throttle_warning() {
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
    fn throttle_warning(&self) -> Option<u64> {
        self.state.lock().capacity_warnings.record_failure(Instant::now())
    }

    /// Returns the number of connections that hold a permit. Returns `None` while an evicted connection has not
    /// closed yet, so that callers wait for it instead of evicting another.
    pub(crate) fn occupancy(&self) -> Option<usize> {
        let state = self.state.lock();
        (state.evictions_in_progress == 0).then(|| state.connections.len())
    }
}

/// Counts one connection against the limit of a [`PendingConnections`] until it is dropped, and reports whether
/// the connection was evicted.
#[derive(Debug)]
pub struct PendingConnectionPermit {
    pending_connections: Arc<PendingConnections>,
    id: u64,
}

impl PendingConnectionPermit {
    /// Records that the client has sent data, so that the silent connections of its address are evicted before
    /// this one.
    pub(crate) fn mark_data_received(&self) {
        let rank = EvictionRank { has_sent_data: true, id: self.id };
        self.pending_connections.state.lock().set_status(self.id, EvictionStatus::Evictable(rank));
    }

    /// Records that the client has authenticated, which exempts the connection from eviction. Does nothing if
    /// the connection has already been evicted.
    pub fn mark_authenticated(&self) {
        self.pending_connections.state.lock().set_status(self.id, EvictionStatus::Authenticated);
    }

    /// Makes an authenticated connection evictable again because it is idle. It ranks like a connection that
    /// has sent nothing.
    pub fn mark_idle(&self) {
        let mut state = self.pending_connections.state.lock();
        let connection =
            state.connections.get_mut(&self.id).expect("a connection is tracked until its permit is dropped");
        if connection.status != EvictionStatus::Authenticated {
            return;
        }
        let rank = EvictionRank { has_sent_data: false, id: self.id };
        connection.status = EvictionStatus::Evictable(rank);
        let host = connection.host;
        state.update_evictable(host, |ranks| _ = ranks.insert(rank));
        drop(state);
        // A new connection may be waiting for an evictable one.
        self.pending_connections.capacity_changed.notify_waiters();
    }

    /// Returns `Ready` once the connection has been evicted and must close.
    pub(crate) fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.pending_connections.state.lock();
        let connection =
            state.connections.get_mut(&self.id).expect("a connection is tracked until its permit is dropped");
        if connection.status == EvictionStatus::Evicted {
            return Poll::Ready(());
        }
        connection.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Runs `work` to completion, or returns `None` if the connection is evicted first. `work` must start by
    /// reading from the connection, because its second poll is taken as a sign that the client sent data.
    pub async fn run_until_evicted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut polls = 0_u8;
        poll_fn(|cx| {
            if self.poll_evicted(cx).is_ready() {
                return Poll::Ready(None);
            }
            polls = polls.saturating_add(1);
            // The first poll waits for the socket, so the second poll means that bytes have arrived.
            if polls == 2 {
                self.mark_data_received();
            }
            work.as_mut().poll(cx).map(Some)
        })
        .await
    }
}

impl Drop for PendingConnectionPermit {
    fn drop(&mut self) {
        let mut state = self.pending_connections.state.lock();
        state.set_status(self.id, EvictionStatus::Authenticated);
        if state
            .connections
            .remove(&self.id)
            .is_some_and(|connection| connection.status == EvictionStatus::Evicted)
        {
            state.evictions_in_progress -= 1;
        }
        drop(state);
        self.pending_connections.capacity_changed.notify_waiters();
    }
}

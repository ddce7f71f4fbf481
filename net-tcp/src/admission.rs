//! Admission control for client connections. Enforces `max.connections`, `max.connections.per.ip` and
//! `max.connection.creation.rate`, server-wide and per listener, with Kafka's behaviour (KIP-402, KIP-612).
//!
//! At the connection limit or the rate limit, the server stops accepting and clients wait in the listen
//! backlog. At the per-IP limit, the new connection is dropped. Unlike in Kafka, unauthenticated connections
//! cannot exhaust the server-wide limit and lock out new clients: see [`AdmissionControl::should_evict`].

use crate::limits::Limits;
use crate::lobby::{Lobby, Seat};
use highwater_core::config::QuotaWindow;
use highwater_core::quota::Rate;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_core::time::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Counts a server's connections and decides when a new connection may be accepted.
#[derive(Debug)]
pub(crate) struct Admission {
    census: Mutex<Census>,
    left: Notify,
    /// The connections that have not completed TLS or SASL yet. The set has no limit of its own, because the
    /// connection limits already bound it.
    unauthenticated: Arc<Lobby>,
}

impl Default for Admission {
    fn default() -> Self {
        let unauthenticated = Lobby::new("the listeners for clients", usize::MAX);
        Self { census: Mutex::default(), left: Notify::new(), unauthenticated }
    }
}

/// On a full server, new connections evict unauthenticated ones once those exceed the total number of
/// connections divided by this value.
const CROWD_SHARE: usize = 4;

/// A server's open connections, counted in total, per IP address and per listener, and its connection rate
/// limiters.
#[derive(Debug, Default)]
struct Census {
    total: usize,
    per_ip: BTreeMap<IpAddr, usize>,
    per_listener: BTreeMap<Arc<str>, usize>,
    /// Limits the connection creation rate of all listeners together.
    pace: Pace,
    /// The rate limiters of the listeners that have their own limits, by listener name.
    listener_paces: BTreeMap<Arc<str>, Pace>,
}

/// Measures the rate of new connections and computes the delay that enforces its limit. Measures only while a
/// limit is set.
#[derive(Debug, Default)]
struct Pace {
    rate: Option<Rate>,
}

impl Pace {
    /// Records a new connection, and returns how long accepting must pause to respect `per_second_max`.
    fn record(&mut self, now: Instant, per_second_max: usize, window: QuotaWindow) -> Duration {
        if per_second_max == crate::limits::UNLIMITED {
            self.rate = None;
            return Duration::ZERO;
        }
        let rate = self.rate.get_or_insert_with(|| Rate::new(window));
        rate.record(now, 1.0);
        // As in Kafka, a burst causes a delay of at most one window. The next connection is then throttled
        // again.
        let longest = Duration::from_secs(u64::try_from(window.seconds).unwrap_or(1));
        let per_second_max = u32::try_from(per_second_max).unwrap_or(u32::MAX);
        rate.throttle(now, f64::from(per_second_max)).min(longest)
    }
}

/// Counts one open connection against the connection limits until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    admission: Arc<Admission>,
    ip: IpAddr,
    listener: Arc<str>,
}

impl Admission {
    /// Waits until `listener` may accept another connection, because it has capacity or an unauthenticated
    /// connection can be evicted.
    pub(crate) async fn room(&self, listener: &str, limits: impl Fn() -> Arc<Limits>) {
        // `limits` acquires its own lock, so it must not be called while the counts are locked.
        self.wait_until(|| {
            let limits = limits();
            self.has_room(listener, &limits) || self.is_crowded(listener, &limits)
        })
        .await;
    }

    /// Whether `listener` may accept a connection by evicting an unauthenticated one: the server is full, the
    /// listener is not, and a large share of the connections is unauthenticated.
    ///
    /// A small share is never evicted. Otherwise, with too many legitimate clients, each new connection would
    /// abort the handshake of the previous one.
    fn is_crowded(&self, listener: &str, limits: &Limits) -> bool {
        let Some(unauthenticated) = self.unauthenticated.occupancy() else { return false };
        let census = self.census();
        census.total >= limits.connections_max
            && unauthenticated > (census.total / CROWD_SHARE).max(1)
            && census.of(listener) < limits.of_listener(listener).connections_max
    }

    /// Evicts an unauthenticated connection if the server is at its connection limit. Called after a connection
    /// was accepted.
    pub(crate) fn make_room(&self, limits: &Limits) {
        let is_full = self.census().total >= limits.connections_max;
        if is_full {
            self.unauthenticated.make_room();
        }
    }

    /// Registers a connection as unauthenticated, and therefore evictable, until the returned permit is
    /// dropped.
    pub(crate) fn seat(&self, ip: IpAddr) -> Seat {
        let seat = self.unauthenticated.try_admit(ip).expect("the set of unauthenticated connections is unbounded");
        self.reconsider();
        seat
    }

    /// Whether both the server and `listener` are below their connection limits.
    pub(crate) fn has_room(&self, listener: &str, limits: &Limits) -> bool {
        self.census().has_room(listener, limits)
    }

    /// Waits until all connections have closed.
    pub(crate) async fn empty(&self) {
        self.wait_until(|| self.census().total == 0).await;
    }

    /// Records a new connection in the server-wide and per-listener rate limiters. Returns how long to delay
    /// its admission.
    pub(crate) fn pace(&self, now: Instant, listener: &Arc<str>, limits: &Limits) -> Duration {
        let mut census = self.census();
        let window = limits.connection_rate_window;
        let all = census.pace.record(now, limits.connections_per_second_max, window);
        let Some(own) = limits.listeners.get(&**listener) else { return all };
        let pace = census.listener_paces.entry(listener.clone()).or_default();
        all.max(pace.record(now, own.connections_per_second_max, window))
    }

    /// Counts a new connection from `ip` and returns its permit. Returns `None` if that address has reached its
    /// connection limit.
    pub(crate) fn admit(
        self: &Arc<Self>,
        ip: IpAddr,
        listener: &Arc<str>,
        limits: &Limits,
    ) -> Option<Permit> {
        let ip = ip.to_canonical();
        let mut census = self.census();
        let count = census.per_ip.entry(ip).or_default();
        if *count >= limits.connections_max_of(ip) {
            if *count == 0 {
                census.per_ip.remove(&ip);
            }
            return None;
        }
        *count += 1;
        census.total += 1;
        *census.per_listener.entry(listener.clone()).or_default() += 1;
        Some(Permit { admission: self.clone(), ip, listener: listener.clone() })
    }

    async fn wait_until(&self, holds: impl Fn() -> bool) {
        loop {
            let left = self.left.notified();
            tokio::pin!(left);
            // Register before checking the condition, so that a connection that closes in between is not
            // missed.
            left.as_mut().enable();
            if holds() {
                return;
            }
            left.await;
        }
    }

    /// Wakes the tasks that wait on the connection counts so that they check again, for example after a limit
    /// changed.
    pub(crate) fn reconsider(&self) {
        self.left.notify_waiters();
    }

    fn census(&self) -> MutexGuard<'_, Census> {
        self.census.lock()
    }
}

impl Census {
    fn has_room(&self, listener: &str, limits: &Limits) -> bool {
        self.total < limits.connections_max.max(1)
            && self.of(listener) < limits.of_listener(listener).connections_max.max(1)
    }

    fn of(&self, listener: &str) -> usize {
        self.per_listener.get(listener).copied().unwrap_or(0)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut census = self.admission.census();
        census.total -= 1;
        if let Some(count) = census.per_listener.get_mut(&self.listener) {
            *count -= 1;
        }
        if let Some(count) = census.per_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                census.per_ip.remove(&self.ip);
            }
        }
        drop(census);
        self.admission.reconsider();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ListenerLimits;
    use std::pin::pin;
    use std::task::{Context, Waker};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn listener() -> Arc<str> {
        "PLAINTEXT".into()
    }

    /// Regression test: two listeners once locked the limits and the connection counts in opposite orders,
    /// which deadlocked the broker.
    #[test]
    fn the_limits_are_not_read_while_the_census_is_locked() {
        let admission = Admission::default();
        let limits = || {
            assert!(admission.census.try_lock().is_some());
            Arc::new(Limits::default())
        };
        let room = pin!(admission.room("PLAINTEXT", limits));
        assert!(room.poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }

    #[test]
    fn an_address_has_its_own_limit() {
        let limits = Limits {
            connections_per_ip_max: 2,
            connections_per_ip_overrides: BTreeMap::from([(ip("10.0.0.9"), 0), (ip("10.0.0.8"), 3)]),
            ..Limits::default()
        };
        let admission = Arc::new(Admission::default());
        let admit = |from: &str| admission.admit(ip(from), &listener(), &limits);
        let first = admit("10.0.0.1").unwrap();
        let _second = admit("::ffff:10.0.0.1").unwrap();
        assert!(admit("10.0.0.1").is_none(), "mapped addresses are the same address");
        assert!(admit("10.0.0.9").is_none());
        let _others = [(); 3].map(|()| admit("10.0.0.8").unwrap());
        assert!(admit("10.0.0.8").is_none());
        drop(first);
        assert!(admit("10.0.0.1").is_some(), "closing a connection frees capacity");
        assert!(!admission.census().per_ip.contains_key(&ip("10.0.0.9")), "a rejection leaves no entry");
    }

    /// Polls `future` once and returns whether it completed.
    fn is_ready(future: impl Future) -> bool {
        pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_listener_has_its_own_limit() {
        let own = ListenerLimits { connections_max: 1, ..ListenerLimits::default() };
        let limits = Arc::new(Limits { listeners: [("OUT".to_owned(), own)].into(), ..Limits::default() });
        let admission = Arc::new(Admission::default());
        let permit = admission.admit(ip("10.0.0.1"), &"OUT".into(), &limits).unwrap();
        let has_room = |name| is_ready(admission.room(name, || limits.clone()));
        assert!(!has_room("OUT"), "the limited listener is full");
        assert!(has_room("IN"), "other listeners have capacity");
        drop(permit);
        assert!(has_room("OUT"), "closing a connection frees capacity");
    }

    #[test]
    fn connections_are_let_in_at_a_pace() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let own = ListenerLimits { connections_per_second_max: 1, ..ListenerLimits::default() };
        let mut limits = Limits {
            connections_per_second_max: 2,
            listeners: [("OUT".to_owned(), own)].into(),
            ..Limits::default()
        };
        let (admission, out) = (Admission::default(), Arc::from("OUT"));
        for _ in 0..10 {
            assert_eq!(admission.pace(at(0), &out, &limits), Duration::ZERO, "a burst of ten windows' worth");
        }
        assert_eq!(admission.pace(at(0), &out, &limits), Duration::from_secs(1), "the delay is at most one window");
        for _ in 0..9 {
            assert_eq!(admission.pace(at(0), &listener(), &limits), Duration::ZERO, "another listener");
        }
        assert!(admission.pace(at(0), &listener(), &limits) > Duration::ZERO, "the server-wide limit applies");
        limits.connections_per_second_max = crate::limits::UNLIMITED;
        assert_eq!(admission.pace(at(0), &listener(), &limits), Duration::ZERO, "the limit was lifted");
    }
}

//! Admission control for client connections. Enforces `max.connections`, `max.connections.per.ip` and
//! `max.connection.creation.rate`, server-wide and per listener, with Kafka's behaviour (KIP-402, KIP-612).
//!
//! At the connection limit or the rate limit, the server stops accepting and clients wait in the listen
//! backlog. At the per-IP limit, the new connection is dropped. Unlike in Kafka, unauthenticated connections
//! cannot exhaust the server-wide limit and lock out new clients: see [`AdmissionControl::should_evict`].

use crate::limits::ServerLimits;
use crate::pending_connections::{PendingConnectionPermit, PendingConnections};
use highwater_core::config::QuotaWindow;
use highwater_core::quota::WindowedRate;
use highwater_core::time::Instant;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Counts a server's connections and decides when a new connection may be accepted.
#[derive(Debug)]
pub(crate) struct AdmissionControl {
    counts: Mutex<ConnectionCounts>,
    capacity_changed: Notify,
    /// The connections that have not completed TLS or SASL yet. The set has no limit of its own, because the
    /// connection limits already bound it.
    unauthenticated: Arc<PendingConnections>,
}

impl Default for AdmissionControl {
    fn default() -> Self {
        let unauthenticated = PendingConnections::new("the listeners for clients", usize::MAX);
        Self { counts: Mutex::default(), capacity_changed: Notify::new(), unauthenticated }
    }
}

/// Sets the fraction of all open connections that may be unauthenticated without being evicted: 4 means a
/// quarter. Above that fraction, a server at `max.connections` accepts a new connection by evicting an
/// unauthenticated one.
const UNAUTHENTICATED_SHARE_DIVISOR: usize = 4;

/// A server's open connections, counted in total, per IP address and per listener, and its connection rate
/// limiters.
#[derive(Debug, Default)]
struct ConnectionCounts {
    total: usize,
    per_ip: BTreeMap<IpAddr, usize>,
    per_listener: BTreeMap<Arc<str>, usize>,
    /// Limits the connection creation rate of all listeners together.
    rate_limiter: ConnectionRateLimiter,
    /// The rate limiters of the listeners that have their own limits, by listener name.
    listener_rate_limiters: BTreeMap<Arc<str>, ConnectionRateLimiter>,
}

/// Measures the rate of new connections and computes the delay that enforces its limit. Measures only while a
/// limit is set.
#[derive(Debug, Default)]
struct ConnectionRateLimiter {
    rate: Option<WindowedRate>,
}

impl ConnectionRateLimiter {
    /// Records a new connection, and returns how long accepting must pause to respect `per_second_max`. The
    /// pause is at most one quota window, and zero if the rate is unlimited.
    fn record(&mut self, now: Instant, per_second_max: usize, window: QuotaWindow) -> Duration {
        if per_second_max == crate::limits::UNLIMITED {
            self.rate = None;
            return Duration::ZERO;
        }
        let rate = self.rate.get_or_insert_with(|| WindowedRate::new(window));
        rate.record(now, 1.0);
        // As in Kafka, a burst causes a delay of at most one window. The next connection is then throttled
        // again.
        let delay_max = Duration::from_secs(u64::try_from(window.seconds).unwrap_or(1));
        let per_second_max = u32::try_from(per_second_max).unwrap_or(u32::MAX);
        rate.throttle_time(now, f64::from(per_second_max)).min(delay_max)
    }
}

/// Counts one open connection against the connection limits until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    admission: Arc<AdmissionControl>,
    ip: IpAddr,
    listener: Arc<str>,
}

impl AdmissionControl {
    /// Waits until `listener` may accept another connection, because it has capacity or an unauthenticated
    /// connection can be evicted.
    pub(crate) async fn wait_for_capacity(&self, listener: &str, limits: impl Fn() -> Arc<ServerLimits>) {
        // `limits` acquires its own lock, so it must not be called while the counts are locked.
        self.wait_until(|| {
            let limits = limits();
            self.has_capacity(listener, &limits) || self.should_evict(listener, &limits)
        })
        .await;
    }

    /// Whether `listener` may accept a connection by evicting an unauthenticated one. All of these must hold:
    ///
    /// - The server is at its connection limit, and the listener is below its own.
    /// - More than one connection, and more than a quarter of all connections, are unauthenticated.
    /// - Every connection that was evicted earlier has closed.
    ///
    /// The second condition protects clients that are in the middle of a normal handshake. Without it, with too
    /// many legitimate clients, each new connection would abort the handshake of the previous one.
    fn should_evict(&self, listener: &str, limits: &ServerLimits) -> bool {
        let Some(unauthenticated) = self.unauthenticated.occupancy() else { return false };
        let counts = self.counts();
        counts.total >= limits.connections_max
            && unauthenticated > (counts.total / UNAUTHENTICATED_SHARE_DIVISOR).max(1)
            && counts.listener_count(listener) < limits.for_listener(listener).connections_max
    }

    /// Evicts an unauthenticated connection if the server is at its connection limit. Called after a connection
    /// was accepted.
    pub(crate) fn evict_if_full(&self, limits: &ServerLimits) {
        let is_full = self.counts().total >= limits.connections_max;
        if is_full {
            self.unauthenticated.evict_one();
        }
    }

    /// Registers a connection as unauthenticated, and therefore evictable, until the returned permit is
    /// dropped.
    pub(crate) fn register_unauthenticated(&self, ip: IpAddr) -> PendingConnectionPermit {
        let permit =
            self.unauthenticated.try_admit(ip).expect("the set of unauthenticated connections is unbounded");
        self.notify_waiters();
        permit
    }

    /// Whether both the server and `listener` are below their connection limits.
    pub(crate) fn has_capacity(&self, listener: &str, limits: &ServerLimits) -> bool {
        self.counts().has_capacity(listener, limits)
    }

    /// Waits until all connections have closed.
    pub(crate) async fn wait_until_empty(&self) {
        self.wait_until(|| self.counts().total == 0).await;
    }

    /// Records a new connection in the server-wide and per-listener rate limiters. Returns how long to delay
    /// its admission.
    pub(crate) fn record_connection(
        &self,
        now: Instant,
        listener: &Arc<str>,
        limits: &ServerLimits,
    ) -> Duration {
        let mut counts = self.counts();
        let window = limits.connection_rate_window;
        let server_delay = counts.rate_limiter.record(now, limits.connections_per_second_max, window);
        let Some(listener_limits) = limits.listeners.get(&**listener) else { return server_delay };
        let rate_limiter = counts.listener_rate_limiters.entry(listener.clone()).or_default();
        server_delay.max(rate_limiter.record(now, listener_limits.connections_per_second_max, window))
    }

    /// Counts a new connection from `ip` and returns its permit. Returns `None` if that address has reached its
    /// connection limit.
    pub(crate) fn admit(
        self: &Arc<Self>,
        ip: IpAddr,
        listener: &Arc<str>,
        limits: &ServerLimits,
    ) -> Option<ConnectionPermit> {
        let ip = ip.to_canonical();
        let mut counts = self.counts();
        let count = counts.per_ip.entry(ip).or_default();
        if *count >= limits.connections_max_for_ip(ip) {
            if *count == 0 {
                counts.per_ip.remove(&ip);
            }
            return None;
        }
        *count += 1;
        counts.total += 1;
        *counts.per_listener.entry(listener.clone()).or_default() += 1;
        Some(ConnectionPermit { admission: self.clone(), ip, listener: listener.clone() })
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) {
        loop {
            let notified = self.capacity_changed.notified();
            tokio::pin!(notified);
            // Register before checking the condition, so that a connection that closes in between is not
            // missed.
            notified.as_mut().enable();
            if condition() {
                return;
            }
            notified.await;
        }
    }

    /// Wakes the tasks that wait for connection capacity or for all connections to close, so that they check
    /// their condition again, for example after a limit changed.
    pub(crate) fn notify_waiters(&self) {
        self.capacity_changed.notify_waiters();
    }

    fn counts(&self) -> MutexGuard<'_, ConnectionCounts> {
        self.counts.lock()
    }
}

impl ConnectionCounts {
    fn has_capacity(&self, listener: &str, limits: &ServerLimits) -> bool {
        self.total < limits.connections_max.max(1)
            && self.listener_count(listener) < limits.for_listener(listener).connections_max.max(1)
    }

    fn listener_count(&self, listener: &str) -> usize {
        self.per_listener.get(listener).copied().unwrap_or(0)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.admission.counts();
        counts.total -= 1;
        if let Some(count) = counts.per_listener.get_mut(&self.listener) {
            *count -= 1;
        }
        if let Some(count) = counts.per_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                counts.per_ip.remove(&self.ip);
            }
        }
        drop(counts);
        self.admission.notify_waiters();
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
    fn limits_are_not_read_while_the_counts_are_locked() {
        let admission = AdmissionControl::default();
        let limits = || {
            assert!(admission.counts.try_lock().is_some());
            Arc::new(ServerLimits::default())
        };
        let wait = pin!(admission.wait_for_capacity("PLAINTEXT", limits));
        assert!(wait.poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }

    #[test]
    fn per_ip_limit_is_enforced() {
        let limits = ServerLimits {
            connections_per_ip_max: 2,
            connections_per_ip_overrides: BTreeMap::from([(ip("10.0.0.9"), 0), (ip("10.0.0.8"), 3)]),
            ..ServerLimits::default()
        };
        let admission = Arc::new(AdmissionControl::default());
        let admit = |from: &str| admission.admit(ip(from), &listener(), &limits);
        let first = admit("10.0.0.1").unwrap();
        let _second = admit("::ffff:10.0.0.1").unwrap();
        assert!(admit("10.0.0.1").is_none(), "mapped addresses are the same address");
        assert!(admit("10.0.0.9").is_none());
        let _others = [(); 3].map(|()| admit("10.0.0.8").unwrap());
        assert!(admit("10.0.0.8").is_none());
        drop(first);
        assert!(admit("10.0.0.1").is_some(), "closing a connection frees capacity");
        assert!(!admission.counts().per_ip.contains_key(&ip("10.0.0.9")), "a rejection leaves no entry");
    }

    /// Polls `future` once and returns whether it completed.
    fn is_ready(future: impl Future) -> bool {
        pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn per_listener_limit_is_enforced() {
        let listener_limits = ListenerLimits { connections_max: 1, ..ListenerLimits::default() };
        let limits = Arc::new(ServerLimits {
            listeners: [("OUT".to_owned(), listener_limits)].into(),
            ..ServerLimits::default()
        });
        let admission = Arc::new(AdmissionControl::default());
        let permit = admission.admit(ip("10.0.0.1"), &"OUT".into(), &limits).unwrap();
        let has_capacity = |name| is_ready(admission.wait_for_capacity(name, || limits.clone()));
        assert!(!has_capacity("OUT"), "the limited listener is full");
        assert!(has_capacity("IN"), "other listeners have capacity");
        drop(permit);
        assert!(has_capacity("OUT"), "closing a connection frees capacity");
    }

    #[test]
    fn connection_creation_rate_is_limited() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let listener_limits = ListenerLimits { connections_per_second_max: 1, ..ListenerLimits::default() };
        let mut limits = ServerLimits {
            connections_per_second_max: 2,
            listeners: [("OUT".to_owned(), listener_limits)].into(),
            ..ServerLimits::default()
        };
        let (admission, out) = (AdmissionControl::default(), Arc::from("OUT"));
        for _ in 0..10 {
            assert_eq!(
                admission.record_connection(at(0), &out, &limits),
                Duration::ZERO,
                "a burst of ten windows' worth"
            );
        }
        assert_eq!(
            admission.record_connection(at(0), &out, &limits),
            Duration::from_secs(1),
            "the delay is at most one window"
        );
        for _ in 0..9 {
            assert_eq!(
                admission.record_connection(at(0), &listener(), &limits),
                Duration::ZERO,
                "another listener"
            );
        }
        assert!(
            admission.record_connection(at(0), &listener(), &limits) > Duration::ZERO,
            "the server-wide limit applies"
        );
        limits.connections_per_second_max = crate::limits::UNLIMITED;
        assert_eq!(
            admission.record_connection(at(0), &listener(), &limits),
            Duration::ZERO,
            "the limit was lifted"
        );
    }
}

//! The identity and quotas of the client that sent a request. Handlers access both only through [`Caller`].

use crate::requests::throttle::ClientThrottles;
use crate::runtime::counters::NodeCounters;
use crate::security::HTTP_CLIENT_ID;
use highwater_core::quota::{QuotaClient, QuotaKind};
use highwater_core::security::NODE;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The client that sent a request, with access to its quotas.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client's principal, including the type prefix. It is `User:ANONYMOUS` without authentication.
    principal: Arc<str>,
    client_id: Option<Arc<str>>,
    throttles: Arc<ClientThrottles>,
}

impl Caller {
    /// Creates a caller from its principal and the client id in its request header.
    pub fn new(principal: &Arc<str>, client_id: Option<Arc<str>>, throttles: &Arc<ClientThrottles>) -> Self {
        Self { principal: principal.clone(), client_id, throttles: throttles.clone() }
    }

    /// Returns the principal in Kafka's `Type:name` format.
    pub(crate) fn principal(&self) -> &str {
        &self.principal
    }

    /// Returns the user name under which quotas apply: the principal without its type prefix.
    pub(crate) fn user(&self) -> &str {
        self.principal.split_once(':').map_or(&*self.principal, |(_, user)| user)
    }

    /// Returns the client id, if the client sent one.
    pub const fn client_id(&self) -> Option<&Arc<str>> {
        self.client_id.as_ref()
    }

    /// Returns the client id, or an empty string if the client sent none.
    pub fn client_id_or_empty(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    fn quota_client(&self) -> QuotaClient<'_> {
        QuotaClient { user: self.user(), id: self.client_id_or_empty() }
    }

    /// Whether the client is exempt from byte-rate and request quotas. Only the internal client of a node's
    /// HTTP port is: it serves many users, who are charged at that port, and a default quota must not throttle
    /// them all together.
    fn is_exempt(&self) -> bool {
        &*self.principal == NODE && self.client_id_or_empty().starts_with(HTTP_CLIENT_ID)
    }

    /// Charges `bytes` to the client's quota and returns the throttle time.
    pub(crate) fn charge(&self, kind: QuotaKind, bytes: u64) -> Duration {
        if self.is_exempt() {
            return Duration::ZERO;
        }
        self.throttles.charge_bytes(kind, self.quota_client(), bytes)
    }

    /// Refunds to the client's quota bytes that were charged but then left out of the response.
    pub fn refund(&self, kind: QuotaKind, bytes: u64) {
        self.throttles.refund(kind, self.quota_client(), bytes);
    }

    /// Returns the byte limit for the client's fetch responses: `broker_bytes_max`, or less if its quota would
    /// never admit a response of that size.
    pub(crate) fn fetch_bytes_max(&self, broker_bytes_max: usize) -> usize {
        match self.throttles.fetch_bytes_max(self.quota_client()) {
            Some(quota_bytes_max) if !self.is_exempt() => quota_bytes_max.min(broker_bytes_max),
            _ => broker_bytes_max,
        }
    }

    /// Charges the record bytes of a fetch response to the client's fetch quota, and returns the throttle time.
    /// The result is at least `handler_throttle`, the throttle time that the request quota has already imposed.
    ///
    /// A throttled client receives no records: `remove_records` removes them from the response, and their bytes
    /// are refunded. The exception is a batch that the quota could never admit. Bytes that are sent are added to
    /// `counters`.
    pub(crate) fn charge_fetch(
        &self,
        bytes: usize,
        handler_throttle: Duration,
        counters: &NodeCounters,
        remove_records: impl FnOnce(),
    ) -> Duration {
        let is_oversized = self.throttles.admits_oversized_fetch(self.quota_client(), bytes);
        let throttle = self.charge(QuotaKind::Fetch, bytes as u64).max(handler_throttle);
        if throttle.is_zero() || is_oversized {
            counters.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        } else {
            self.refund(QuotaKind::Fetch, bytes as u64);
            remove_records();
        }
        throttle
    }

    /// Admits the creation or deletion of this number of partitions, and charges them to the client's mutation
    /// quota (KIP-599). Fails if earlier requests have overdrawn the quota. The error holds the time to wait.
    pub(crate) fn admit_mutations(&self, partitions: i32) -> Result<(), Duration> {
        self.throttles.admit_mutations(self.quota_client(), f64::from(partitions))
    }

    /// Starts to time the request's handler. Returns `None` if no request quota is configured or the caller is
    /// exempt.
    pub fn start_handler_timer(&self) -> Option<Arc<HandlerTimer>> {
        let is_timed = self.throttles.has_request_quotas() && !self.is_exempt();
        is_timed.then(|| {
            let started = self.throttles.now();
            Arc::new(HandlerTimer { caller: self.clone(), started, elapsed_ns: AtomicU64::new(0) })
        })
    }
}

/// Measures the time that one request spends in its handler, for request quotas (KIP-124).
#[derive(Debug)]
pub struct HandlerTimer {
    caller: Caller,
    started: Instant,
    /// The handler's run time in nanoseconds, or 0 until the handler returns. The response may be sent much
    /// later.
    elapsed_ns: AtomicU64,
}

impl HandlerTimer {
    /// Stops measuring a request's handler time. Called when the handler returns, whether or not the response
    /// is ready.
    pub fn stop(&self) {
        let elapsed = self.caller.throttles.now().since(self.started);
        self.elapsed_ns
            .store(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    /// Charges the handler time so far to the client's request quota and returns the throttle time. Call it
    /// once, for the response.
    pub fn charge(&self) -> Duration {
        let now = self.caller.throttles.now();
        let elapsed = match self.elapsed_ns.load(Ordering::Relaxed) {
            0 => now.since(self.started),
            ns => Duration::from_nanos(ns),
        };
        self.caller.throttles.charge_handler_time(self.caller.quota_client(), elapsed)
    }
}

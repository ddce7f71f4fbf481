//! Who sends a request, and what quotas leave the client: the one place where handlers learn either.

use crate::requests::throttle::Throttles;
use crate::runtime::counters::Counters;
use crate::security::HTTP_CLIENT_ID;
use highwater_core::quota::{Client, QuotaKind};
use highwater_core::security::NODE;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The client behind a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Who it is, with the type of the name before it: `User:ANONYMOUS` without authentication.
    principal: Arc<str>,
    client_id: Option<Arc<str>>,
    throttles: Arc<Throttles>,
}

impl Caller {
    /// The client of this principal that calls itself `client_id`.
    pub fn new(principal: &Arc<str>, client_id: Option<Arc<str>>, throttles: &Arc<Throttles>) -> Self {
        Self { principal: principal.clone(), client_id, throttles: throttles.clone() }
    }

    /// Who it is, as Kafka writes it.
    pub(crate) fn principal(&self) -> &str {
        &self.principal
    }

    /// The user whose quotas hold: the principal without its type.
    pub(crate) fn user(&self) -> &str {
        self.principal.split_once(':').map_or(&*self.principal, |(_, user)| user)
    }

    /// What the client calls itself, if it does.
    pub const fn client_id(&self) -> Option<&Arc<str>> {
        self.client_id.as_ref()
    }

    /// The same, empty if it has no name.
    pub fn name(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    fn client(&self) -> Client<'_> {
        Client { user: self.user(), id: self.name() }
    }

    /// A node's client for its HTTP port serves many users, who were charged there. A default quota must not hold them all up.
    fn is_exempt(&self) -> bool {
        &*self.principal == NODE && self.name().starts_with(HTTP_CLIENT_ID)
    }

    /// Counts bytes, and says how long the client is to wait.
    pub(crate) fn charge(&self, kind: QuotaKind, bytes: u64) -> Duration {
        if self.is_exempt() {
            return Duration::ZERO;
        }
        self.throttles.bytes(kind, self.client(), bytes)
    }

    /// As if the bytes had not been: the answer went out without them.
    pub fn take_back(&self, kind: QuotaKind, bytes: u64) {
        self.throttles.take_back(kind, self.client(), bytes);
    }

    /// Counts the records that a fetch is about to send, and says how long the client is to wait: `by_handler` at least. A
    /// client that is to wait gets no records now. `cut` takes them out of the answer, and they do not count.
    pub(crate) fn charge_fetch(
        &self,
        bytes: usize,
        by_handler: Duration,
        counters: &Counters,
        cut: impl FnOnce(),
    ) -> Duration {
        let throttle = self.charge(QuotaKind::Fetch, bytes as u64).max(by_handler);
        if throttle.is_zero() {
            counters.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        } else {
            self.take_back(QuotaKind::Fetch, bytes as u64);
            cut();
        }
        throttle
    }

    /// Whether the client may make so many partitions come and go now (KIP-599); if not, when.
    pub(crate) fn admit_mutations(&self, partitions: i32) -> Result<(), Duration> {
        self.throttles.admit_mutations(self.client(), f64::from(partitions))
    }

    /// Begins to take the time of the handler, if anybody has a quota of that.
    pub fn begin(&self) -> Option<Arc<HandlerTime>> {
        let is_timed = self.throttles.are_requests_timed() && !self.is_exempt();
        is_timed.then(|| {
            let began = self.throttles.now();
            Arc::new(HandlerTime { caller: self.clone(), began, took_ns: AtomicU64::new(0) })
        })
    }
}

/// The clock on one request's handler (KIP-124).
#[derive(Debug)]
pub struct HandlerTime {
    caller: Caller,
    began: Instant,
    /// How long the handler took, once it has returned (0 before); the answer may come much later.
    took_ns: AtomicU64,
}

impl HandlerTime {
    /// The handler has returned, with or without an answer.
    pub fn end(&self) {
        let took = self.caller.throttles.now().since(self.began);
        self.took_ns.store(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    /// Counts the time that the request took so far: how long its client is to wait. Asked once, for the answer.
    pub fn throttle(&self) -> Duration {
        let now = self.caller.throttles.now();
        let took = match self.took_ns.load(Ordering::Relaxed) {
            0 => now.since(self.began),
            ns => Duration::from_nanos(ns),
        };
        self.caller.throttles.request(self.caller.client(), took)
    }
}

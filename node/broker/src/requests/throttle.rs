//! Enforces client quotas (KIP-13, KIP-219, KIP-546): measures each client's usage and computes how long to
//! mute it.
//!
//! In the usual case without any quota, a request costs one relaxed atomic load here and takes no lock.

use super::pauses::{Pauses, Payer};
use crate::runtime::clock::Clock;
use highwater_core::config::BrokerConfig;
use highwater_core::metadata::MetadataImage;
use highwater_core::quota::{Client, QuotaKind, QuotaTable, Quotas};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The client quotas of a node, with the measured usage of each client.
#[derive(Debug)]
pub struct Throttles {
    clock: Clock,
    are_any: AtomicBool,
    are_requests_timed: AtomicBool,
    quotas: Mutex<Quotas>,
    pauses: Mutex<Pauses>,
}

impl Throttles {
    /// Creates the throttles with the quotas in `image`.
    pub fn new(clock: Clock, config: &BrokerConfig, image: &MetadataImage) -> Self {
        let quotas = Mutex::new(Quotas::new(config.quota_window, config.controller_quota_window));
        let (are_any, are_requests_timed) = (AtomicBool::new(false), AtomicBool::new(false));
        let throttles = Self {
            clock,
            are_any,
            are_requests_timed,
            quotas,
            pauses: Mutex::new(Pauses::new(config.quota_window)),
        };
        throttles.configure(image);
        throttles
    }

    /// Applies the quotas of a newer image, and ends all pauses of HTTP callers.
    pub fn configure(&self, image: &MetadataImage) {
        let table = Arc::new(QuotaTable::new(image.quotas()));
        self.are_any.store(!table.is_empty(), Ordering::Relaxed);
        self.are_requests_timed.store(table.has(QuotaKind::Request), Ordering::Relaxed);
        self.quotas.lock().set_table(table.clone());
        self.pauses.lock().start_over(table);
    }

    /// Returns the node's monotonic time.
    pub fn now(&self) -> Instant {
        self.clock.mono()
    }

    fn are_any(&self) -> bool {
        self.are_any.load(Ordering::Relaxed)
    }

    /// Charges `bytes` to the client's quota and returns the throttle time.
    pub fn bytes(&self, kind: QuotaKind, client: Client<'_>, bytes: u64) -> Duration {
        if !self.are_any() {
            return Duration::ZERO;
        }
        // Rates are in bytes per second, and `f64` represents up to 2^53 bytes exactly.
        #[allow(clippy::cast_precision_loss, reason = "see above")]
        let amount = bytes as f64;
        self.quotas.lock().record(self.now(), kind, client, amount)
    }

    /// Refunds bytes that were charged but then left out of the response.
    pub fn take_back(&self, kind: QuotaKind, client: Client<'_>, bytes: u64) {
        #[allow(clippy::cast_precision_loss, reason = "as in bytes")]
        let amount = bytes as f64;
        self.quotas.lock().unrecord(self.now(), kind, client, amount);
    }

    /// Charges the usage of a caller of the HTTP port. `amount` is in the unit of the quota `kind`.
    pub fn charge_over_http(&self, kind: QuotaKind, payer: &Payer, amount: f64) {
        if !self.are_any() {
            return;
        }
        let now = self.now();
        let amount = self.pauses.lock().charge(now, kind, payer, amount);
        let wait = self.quotas.lock().record(now, kind, payer.client(), amount);
        self.pauses.lock().pause_user(now, kind, payer, wait);
    }

    /// Returns how long an HTTP caller must pause before its next request under the quota `kind`. A change of
    /// quotas ends the pause.
    pub fn pause_left(&self, kind: QuotaKind, payer: &Payer) -> Duration {
        if self.are_any() { self.pauses.lock().left(self.now(), kind, payer) } else { Duration::ZERO }
    }

    /// Counts a new connection from `address`. If the address exceeds its connection rate, the error holds the
    /// delay after which the connection must be closed.
    pub fn admit_connection(&self, address: IpAddr) -> Result<(), Duration> {
        if !self.are_any() {
            return Ok(());
        }
        self.quotas.lock().admit_connection(self.now(), address)
    }

    /// Whether any quota on handler time (`request_percentage`) is configured. Requests are timed only in that
    /// case.
    pub fn are_requests_timed(&self) -> bool {
        self.are_requests_timed.load(Ordering::Relaxed)
    }

    /// Charges a request's handler time to the client's quota and returns the throttle time.
    pub fn request(&self, client: Client<'_>, took: Duration) -> Duration {
        self.quotas.lock().record_request(self.now(), client, took)
    }

    /// Checks whether a client may create or delete this number of partitions now (KIP-599). The error holds
    /// the time to wait.
    pub(crate) fn admit_mutations(&self, client: Client<'_>, partitions: f64) -> Result<(), Duration> {
        if !self.are_any() {
            return Ok(());
        }
        self.quotas.lock().admit_mutations(self.now(), client, partitions)
    }
}

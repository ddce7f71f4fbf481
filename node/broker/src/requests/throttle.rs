//! Enforces client quotas (KIP-13, KIP-219, KIP-546): measures each client's usage and computes how long to
//! mute it.
//!
//! In the usual case without any quota, a request costs one relaxed atomic load here and takes no lock.

use super::pauses::{HttpQuotaPauses, QuotaPayer};
use crate::runtime::clock::Clock;
use highwater_core::config::BrokerConfig;
use highwater_core::metadata::MetadataImage;
use highwater_core::quota::{QuotaClient, QuotaKind, QuotaTable, QuotaTracker};
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The client quotas of a node, with the measured usage of each client.
#[derive(Debug)]
pub struct ClientThrottles {
    clock: Clock,
    has_quotas: AtomicBool,
    has_request_quotas: AtomicBool,
    quotas: Mutex<QuotaTracker>,
    pauses: Mutex<HttpQuotaPauses>,
}

impl ClientThrottles {
    /// Creates the node's enforcement of client quotas, with the quotas in `image`.
    pub fn new(clock: Clock, config: &BrokerConfig, image: &MetadataImage) -> Self {
        let quotas = Mutex::new(QuotaTracker::new(config.quota_window, config.controller_quota_window));
        let (has_quotas, has_request_quotas) = (AtomicBool::new(false), AtomicBool::new(false));
        let throttles = Self {
            clock,
            has_quotas,
            has_request_quotas,
            quotas,
            pauses: Mutex::new(HttpQuotaPauses::new(config.quota_window)),
        };
        throttles.configure(image);
        throttles
    }

    /// Applies the client quotas of a newer metadata image, and ends all quota pauses of HTTP clients.
    pub fn configure(&self, image: &MetadataImage) {
        let table = Arc::new(QuotaTable::new(image.quotas()));
        self.has_quotas.store(!table.is_empty(), Ordering::Relaxed);
        self.has_request_quotas.store(table.has_limit(QuotaKind::Request), Ordering::Relaxed);
        self.quotas.lock().set_table(table.clone());
        self.pauses.lock().reset(table);
    }

    /// Returns the node's monotonic time.
    pub fn now(&self) -> Instant {
        self.clock.mono()
    }

    fn has_quotas(&self) -> bool {
        self.has_quotas.load(Ordering::Relaxed)
    }

    /// Charges `bytes` to the client's quota and returns the throttle time.
    pub fn charge_bytes(&self, kind: QuotaKind, client: QuotaClient<'_>, bytes: u64) -> Duration {
        if !self.has_quotas() {
            return Duration::ZERO;
        }
        // Rates are in bytes per second, and `f64` represents up to 2^53 bytes exactly.
        #[allow(clippy::cast_precision_loss, reason = "see above")]
        let amount = bytes as f64;
        self.quotas.lock().record(self.now(), kind, client, amount)
    }

    /// Returns the size of the largest fetch response that the client's quota admits, or `None` without a quota.
    pub(super) fn fetch_bytes_max(&self, client: QuotaClient<'_>) -> Option<usize> {
        if self.has_quotas() { self.quotas.lock().fetch_bytes_max(client) } else { None }
    }

    /// See [`QuotaTracker::admits_oversized_fetch`].
    pub(super) fn admits_oversized_fetch(&self, client: QuotaClient<'_>, bytes: usize) -> bool {
        self.has_quotas() && self.quotas.lock().admits_oversized_fetch(self.now(), client, bytes)
    }

    /// Refunds to the client's quota bytes that were charged but then left out of the response.
    pub fn refund(&self, kind: QuotaKind, client: QuotaClient<'_>, bytes: u64) {
        #[allow(clippy::cast_precision_loss, reason = "as in bytes")]
        let amount = bytes as f64;
        self.quotas.lock().unrecord(self.now(), kind, client, amount);
    }

    /// Charges the usage of a caller of the HTTP port. `amount` is in the unit of the quota `kind`.
    pub fn charge_over_http(&self, kind: QuotaKind, payer: &QuotaPayer, amount: f64) {
        if !self.has_quotas() {
            return;
        }
        let now = self.now();
        let amount = self.pauses.lock().charge(now, kind, payer, amount);
        let wait = self.quotas.lock().record(now, kind, payer.quota_client(), amount);
        self.pauses.lock().pause_user(now, kind, payer, wait);
    }

    /// Returns how long an HTTP caller must pause before its next request under the quota `kind`. A change of
    /// quotas ends the pause.
    pub fn remaining_pause(&self, kind: QuotaKind, payer: &QuotaPayer) -> Duration {
        if self.has_quotas() {
            self.pauses.lock().remaining_pause(self.now(), kind, payer)
        } else {
            Duration::ZERO
        }
    }

    /// Admits a new connection from `address`, and counts it against that address's connection rate. A
    /// connection beyond the rate is rejected and not counted. The error holds the delay after which the
    /// connection must be closed.
    pub fn admit_connection(&self, address: IpAddr) -> Result<(), Duration> {
        if !self.has_quotas() {
            return Ok(());
        }
        self.quotas.lock().admit_connection(self.now(), address)
    }

    /// Whether any quota on handler time (`request_percentage`) is configured. Requests are timed only in that
    /// case.
    pub fn has_request_quotas(&self) -> bool {
        self.has_request_quotas.load(Ordering::Relaxed)
    }

    /// Charges a request's handler time to the client's quota and returns the throttle time.
    pub fn charge_handler_time(&self, client: QuotaClient<'_>, elapsed: Duration) -> Duration {
        self.quotas.lock().record_request(self.now(), client, elapsed)
    }

    /// Admits the creation or deletion of this number of partitions, and charges them to the client's mutation
    /// quota (KIP-599). Fails if earlier requests have overdrawn the quota. The error holds the time to wait.
    pub(crate) fn admit_mutations(&self, client: QuotaClient<'_>, partitions: f64) -> Result<(), Duration> {
        if !self.has_quotas() {
            return Ok(());
        }
        self.quotas.lock().admit_mutations(self.now(), client, partitions)
    }
}

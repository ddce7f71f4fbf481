//! Client quotas in force (KIP-13, KIP-219, KIP-546): measures what clients use and says how long to mute them.
//!
//! Without any quota set, which is the rule, a request costs one relaxed load here and no lock.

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

/// All quotas of a node.
#[derive(Debug)]
pub struct Throttles {
    clock: Clock,
    are_any: AtomicBool,
    are_requests_timed: AtomicBool,
    quotas: Mutex<Quotas>,
    pauses: Mutex<Pauses>,
}

impl Throttles {
    /// The quotas of the image.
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

    /// Takes the limits of a newer image.
    pub fn configure(&self, image: &MetadataImage) {
        let table = Arc::new(QuotaTable::new(image.quotas()));
        self.are_any.store(!table.is_empty(), Ordering::Relaxed);
        self.are_requests_timed.store(table.has(QuotaKind::Request), Ordering::Relaxed);
        self.quotas.lock().set_table(table.clone());
        self.pauses.lock().start_over(table);
    }

    /// The time of this node.
    pub fn now(&self) -> Instant {
        self.clock.mono()
    }

    fn are_any(&self) -> bool {
        self.are_any.load(Ordering::Relaxed)
    }

    /// Counts bytes, and says how long the client is to wait.
    pub fn bytes(&self, kind: QuotaKind, client: Client<'_>, bytes: u64) -> Duration {
        if !self.are_any() {
            return Duration::ZERO;
        }
        // Rates are of bytes a second: 2^53 of them are counted exactly.
        #[allow(clippy::cast_precision_loss, reason = "see above")]
        let amount = bytes as f64;
        self.quotas.lock().record(self.now(), kind, client, amount)
    }

    /// As if the bytes had not been: the answer went out without them.
    pub fn take_back(&self, kind: QuotaKind, client: Client<'_>, bytes: u64) {
        #[allow(clippy::cast_precision_loss, reason = "as in bytes")]
        let amount = bytes as f64;
        self.quotas.lock().unrecord(self.now(), kind, client, amount);
    }

    /// Counts what a caller of the HTTP port has used, in the unit of its quota.
    pub fn charge_over_http(&self, kind: QuotaKind, payer: &Payer, amount: f64) {
        if !self.are_any() {
            return;
        }
        let now = self.now();
        let amount = self.pauses.lock().charge(now, kind, payer, amount);
        let wait = self.quotas.lock().record(now, kind, payer.client(), amount);
        self.pauses.lock().pause_user(now, kind, payer, wait);
    }

    /// How long that caller waits before it does more of this kind. A change of quotas ends the pause.
    pub fn pause_left(&self, kind: QuotaKind, payer: &Payer) -> Duration {
        if self.are_any() { self.pauses.lock().left(self.now(), kind, payer) } else { Duration::ZERO }
    }

    /// Counts a new connection of an address; one that comes too soon is to be closed after the time in the error.
    pub fn admit_connection(&self, address: IpAddr) -> Result<(), Duration> {
        if !self.are_any() {
            return Ok(());
        }
        self.quotas.lock().admit_connection(self.now(), address)
    }

    /// Whether anybody has a limit of handler time (`request_percentage`): only then requests are timed.
    pub fn are_requests_timed(&self) -> bool {
        self.are_requests_timed.load(Ordering::Relaxed)
    }

    /// Counts the time a request took of its handler.
    pub fn request(&self, client: Client<'_>, took: Duration) -> Duration {
        self.quotas.lock().record_request(self.now(), client, took)
    }

    /// Whether a client may make so many partitions come and go now (KIP-599); if not, when.
    pub(crate) fn admit_mutations(&self, client: Client<'_>, partitions: f64) -> Result<(), Duration> {
        if !self.are_any() {
            return Ok(());
        }
        self.quotas.lock().admit_mutations(self.now(), client, partitions)
    }
}

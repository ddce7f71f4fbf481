//! Client quotas in force (KIP-13, KIP-219, KIP-546): measures what clients use and says how long to mute them.
//!
//! Without any quota set, which is the rule, a request costs one relaxed load here and no lock.

use crate::runtime::clock::Clock;
use highwater_core::config::BrokerConfig;
use highwater_core::metadata::MetadataImage;
use highwater_core::quota::{Client, QuotaKind, QuotaTable, Quotas};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Pauses that are over are forgotten whenever their number reaches a multiple of this.
const PAUSES_PER_SWEEP: usize = 256;

/// All quotas of a node.
#[derive(Debug)]
pub struct Throttles {
    clock: Clock,
    are_any: AtomicBool,
    are_requests_timed: AtomicBool,
    quotas: Mutex<Quotas>,
    /// Until when users of the HTTP port wait. Muting a connection would not slow them down, since they open another.
    pauses: Mutex<SortedMap<(QuotaKind, Arc<str>), Instant>>,
}

impl Throttles {
    /// The quotas of the image.
    pub fn new(clock: Clock, config: &BrokerConfig, image: &MetadataImage) -> Self {
        let quotas = Mutex::new(Quotas::new(config.quota_window, config.controller_quota_window));
        let (are_any, are_requests_timed) = (AtomicBool::new(false), AtomicBool::new(false));
        let throttles = Self { clock, are_any, are_requests_timed, quotas, pauses: Mutex::default() };
        throttles.configure(image);
        throttles
    }

    /// Takes the limits of a newer image.
    pub fn configure(&self, image: &MetadataImage) {
        let table = QuotaTable::new(image.quotas());
        self.are_any.store(!table.is_empty(), Ordering::Relaxed);
        self.are_requests_timed.store(table.has(QuotaKind::Request), Ordering::Relaxed);
        self.quotas.lock().set_table(Arc::new(table));
        self.pauses.lock().clear();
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

    /// Notes that a principal is to wait so long before it does more of this kind over HTTP.
    pub fn pause(&self, kind: QuotaKind, principal: &Arc<str>, wait: Duration) {
        if wait.is_zero() {
            return;
        }
        let now = self.now();
        let mut pauses = self.pauses.lock();
        if pauses.len().is_multiple_of(PAUSES_PER_SWEEP) {
            pauses.retain(|_, end| now < *end);
        }
        let end = pauses.entry((kind, principal.clone())).or_default();
        *end = (now + wait).max(*end);
    }

    /// What is left of that pause. A change of quotas ends it.
    pub fn pause_left(&self, kind: QuotaKind, principal: &Arc<str>) -> Duration {
        if !self.are_any() {
            return Duration::ZERO;
        }
        self.pauses.lock().get(&(kind, principal.clone())).map_or(Duration::ZERO, |end| end.since(self.now()))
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

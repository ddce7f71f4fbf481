//! Measures the usage of clients that have a quota, and computes their throttle times.
//!
//! [`QuotaTracker`] keeps one meter for each quota kind and scope. To bound its memory, it holds the meters in
//! two maps, the current and the previous *generation*. Using a meter moves it to the current generation. When
//! that generation is too old or full, it replaces the previous one, whose meters are dropped.

use super::QuotaKind;
use super::rate::{TokenBucket, WindowedRate};
use super::table::{QuotaLimit, QuotaScope, QuotaTable};
use crate::config::QuotaWindow;
use crate::sorted::SortedMap;
use crate::time::Instant;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The length of a generation, the period in which the tracker notes which clients' usage meters are in use. A
/// generation ends earlier if it reaches `GENERATION_METERS_MAX` meters. A meter that is unused for a whole
/// generation is dropped, much as Kafka expires idle quota sensors after an hour.
const GENERATION_DURATION: Duration = Duration::from_secs(1800);

/// The maximum number of usage meters (measured rates of clients) in use between two cleanups. At this number,
/// the tracker cleans up early and drops the meters that were unused since the previous cleanup. Clients choose
/// their own ids, so memory use must not grow with the number of ids.
const GENERATION_METERS_MAX: usize = 10_000;

/// The user and client id of a request, which together select its quota.
#[derive(Clone, Copy, Debug)]
pub struct QuotaClient<'a> {
    /// The authenticated user name, or `ANONYMOUS` for an unauthenticated client, as in Kafka.
    pub user: &'a str,
    /// The client id from the request header, or the empty string if there is none.
    pub id: &'a str,
}

/// The measured usage of one quota by the clients that share it: a token bucket for controller mutations, and a
/// windowed rate otherwise.
#[derive(Clone, Debug)]
enum QuotaMeter {
    Rate(WindowedRate),
    Bucket(TokenBucket),
}

/// Measures client usage against the configured quotas and computes throttle times. Measures nothing while no
/// quotas are configured.
#[derive(Debug)]
pub struct QuotaTracker {
    table: Arc<QuotaTable>,
    window: QuotaWindow,
    controller_window: QuotaWindow,
    current_meters: SortedMap<(QuotaKind, QuotaScope), QuotaMeter>,
    previous_meters: SortedMap<(QuotaKind, QuotaScope), QuotaMeter>,
    generation_started_at: Instant,
}

impl QuotaTracker {
    /// Creates a tracker without limits. The windows come from the broker's `quota.window.*` and
    /// `controller.quota.window.*` settings.
    pub fn new(window: QuotaWindow, controller_window: QuotaWindow) -> Self {
        Self {
            table: Arc::default(),
            window,
            controller_window,
            current_meters: SortedMap::new(),
            previous_meters: SortedMap::new(),
            generation_started_at: Instant::ZERO,
        }
    }

    /// Replaces the limits with those of a new metadata image. Existing measurements are retained unless the
    /// new table is empty.
    pub fn set_table(&mut self, table: Arc<QuotaTable>) {
        self.table = table;
        if self.table.is_empty() {
            self.current_meters.clear();
            self.previous_meters.clear();
        }
    }

    /// Returns whether no quotas are configured, in which case callers can skip their measurements.
    pub fn is_idle(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns the number of usage meters in memory. There is one for each recently used combination of quota
    /// kind and user, client id or IP address.
    pub fn len(&self) -> usize {
        self.current_meters.len() + self.previous_meters.len()
    }

    /// Returns whether the tracker holds no usage measurements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Records a client's usage and returns its throttle time, which is both the response's `throttle_time_ms`
    /// and the time for which the connection is muted. Records nothing and returns zero if no limit applies to
    /// the client. For [`QuotaKind::Produce`] and [`QuotaKind::Fetch`], `amount` is in bytes.
    pub fn record(
        &mut self,
        now: Instant,
        kind: QuotaKind,
        client: QuotaClient<'_>,
        amount: f64,
    ) -> Duration {
        let limit = self.table.limit(kind, client.user, client.id);
        limit.map_or(Duration::ZERO, |limit| self.record_against(now, kind, limit, amount))
    }

    /// Records the handler time of a client's request and returns the throttle time, which is capped at one
    /// quota window.
    pub fn record_request(
        &mut self,
        now: Instant,
        client: QuotaClient<'_>,
        handler_time: Duration,
    ) -> Duration {
        self.record(now, QuotaKind::Request, client, handler_time.as_secs_f64() * 100.0)
            .min(self.window_length())
    }

    /// Returns the size of the largest fetch response that the client's quota ever admits, or `None` if no limit
    /// applies. A throttled fetch receives no records, so a fetch that reads more would be repeated for ever.
    pub fn fetch_bytes_max(&self, client: QuotaClient<'_>) -> Option<usize> {
        let limit = self.table.limit(QuotaKind::Fetch, client.user, client.id)?;
        Some((limit.per_second * self.window.shortest_span().as_secs_f64()) as usize)
    }

    /// Whether a fetch response of `bytes` must be sent although it exceeds the client's quota. That is the case for
    /// a batch that no window could admit, if the client is within its quota so far.
    pub fn admits_oversized_fetch(&mut self, now: Instant, client: QuotaClient<'_>, bytes: usize) -> bool {
        let is_oversized = self.fetch_bytes_max(client).is_some_and(|bytes_max| bytes > bytes_max);
        is_oversized && self.record(now, QuotaKind::Fetch, client, 0.0).is_zero()
    }

    /// Cancels the usage recorded for a response that will not be sent, because a throttled fetch receives an
    /// empty response instead (KIP-219).
    pub fn unrecord(&mut self, now: Instant, kind: QuotaKind, client: QuotaClient<'_>, amount: f64) {
        if let Some(limit) = self.table.limit(kind, client.user, client.id) {
            self.record_against(now, kind, limit, -amount);
        }
    }

    /// Records a new connection from `address`, or rejects it if the address exceeds its connection creation
    /// rate (KIP-612). A rejected connection does not count. The error holds the delay before the caller closes
    /// it, which is at most one quota window.
    pub fn admit_connection(&mut self, now: Instant, address: IpAddr) -> Result<(), Duration> {
        let address = address.to_canonical();
        let Some(limit) = self.table.ip_limit(address) else { return Ok(()) };
        let wait = self.record_against(now, QuotaKind::ConnectionCreation, limit.clone(), 1.0);
        if wait.is_zero() {
            return Ok(());
        }
        self.record_against(now, QuotaKind::ConnectionCreation, limit, -1.0);
        Err(wait.min(self.window_length()))
    }

    fn window_length(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.window.seconds).unwrap_or(1))
    }

    /// Admits a client's request to create or delete `amount` partitions, and records them, unless earlier
    /// requests have overdrawn the client's mutation quota. An admitted request may itself overdraw the quota.
    /// The error holds the time until the client may retry (THROTTLING_QUOTA_EXCEEDED, KIP-599).
    pub fn admit_mutations(
        &mut self,
        now: Instant,
        client: QuotaClient<'_>,
        amount: f64,
    ) -> Result<(), Duration> {
        let kind = QuotaKind::ControllerMutation;
        let Some(limit) = self.table.limit(kind, client.user, client.id) else {
            return Ok(());
        };
        let wait = self.record_against(now, kind, limit.clone(), 0.0);
        if wait > Duration::ZERO {
            return Err(wait);
        }
        self.record_against(now, kind, limit, amount);
        Ok(())
    }

    fn record_against(&mut self, now: Instant, kind: QuotaKind, limit: QuotaLimit, amount: f64) -> Duration {
        match self.meter(now, kind, limit.scope, limit.per_second) {
            QuotaMeter::Rate(rate) => {
                rate.record(now, amount);
                rate.throttle_time(now, limit.per_second)
            }
            QuotaMeter::Bucket(bucket) => {
                bucket.record(now, limit.per_second, amount);
                bucket.throttle_time(now, limit.per_second)
            }
        }
    }

    fn meter(
        &mut self,
        now: Instant,
        kind: QuotaKind,
        scope: QuotaScope,
        per_second: f64,
    ) -> &mut QuotaMeter {
        if now.since(self.generation_started_at) >= GENERATION_DURATION
            || self.current_meters.len() >= GENERATION_METERS_MAX
        {
            self.previous_meters = std::mem::take(&mut self.current_meters);
            self.generation_started_at = now;
        }
        let key = (kind, scope);
        let previous = self.previous_meters.remove(&key);
        let (window, controller_window) = (self.window, self.controller_window);
        self.current_meters.entry(key).or_insert_with(|| {
            previous.unwrap_or_else(|| match kind {
                QuotaKind::ControllerMutation => {
                    QuotaMeter::Bucket(TokenBucket::new(controller_window, now, per_second))
                }
                _ => QuotaMeter::Rate(WindowedRate::new(window)),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::QuotaEntity;

    const WINDOW: QuotaWindow = QuotaWindow { count: 11, seconds: 1 };

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn quotas(entity: &[(&str, Option<&str>)], key: &str, value: f64) -> QuotaTracker {
        let entity =
            QuotaEntity(entity.iter().map(|(kind, name)| ((*kind).into(), name.map(Into::into))).collect());
        let values = [(key.to_owned(), value)].into();
        let mut quotas = QuotaTracker::new(WINDOW, WINDOW);
        quotas.set_table(Arc::new(QuotaTable::new([(&entity, &values)])));
        quotas
    }

    fn client(id: &str) -> QuotaClient<'_> {
        QuotaClient { user: "ANONYMOUS", id }
    }

    #[test]
    fn without_quotas_no_meters_are_created() {
        let mut quotas = QuotaTracker::new(WINDOW, WINDOW);
        assert!(quotas.is_idle());
        assert_eq!(quotas.record(at(0), QuotaKind::Produce, client("c"), 1e12), Duration::ZERO);
        assert!(quotas.is_empty());
    }

    #[test]
    fn the_largest_fetch_response_is_exactly_what_an_unused_quota_admits() {
        let mut quotas = quotas(&[("client-id", Some("c"))], "consumer_byte_rate", 1000.0);
        assert_eq!(quotas.fetch_bytes_max(client("other")), None);
        assert_eq!(quotas.fetch_bytes_max(client("c")), Some(10_000));
        assert!(quotas.record(at(0), QuotaKind::Fetch, client("c"), 10_000.0).is_zero());
        assert!(!quotas.record(at(0), QuotaKind::Fetch, client("c"), 1.0).is_zero());
    }

    #[test]
    fn an_oversized_batch_is_admitted_only_within_the_quota() {
        let mut quotas = quotas(&[("client-id", Some("c"))], "consumer_byte_rate", 1000.0);
        assert!(!quotas.admits_oversized_fetch(at(0), client("c"), 10_000));
        assert!(quotas.admits_oversized_fetch(at(0), client("c"), 50_000));
        assert_eq!(quotas.record(at(0), QuotaKind::Fetch, client("c"), 50_000.0), Duration::from_secs(40));
        assert!(!quotas.admits_oversized_fetch(at(1000), client("c"), 50_000));
    }

    #[test]
    fn a_producer_is_throttled_until_its_rate_falls_to_the_limit() {
        let mut quotas = quotas(&[("client-id", Some("c"))], "producer_byte_rate", 1000.0);
        assert_eq!(quotas.record(at(0), QuotaKind::Produce, client("c"), 10_000.0), Duration::ZERO);
        let wait = quotas.record(at(0), QuotaKind::Produce, client("c"), 5_000.0);
        assert_eq!(wait, Duration::from_secs(5));
        assert_eq!(quotas.record(at(0), QuotaKind::Produce, client("d"), 1e9), Duration::ZERO);
        let later = at(0) + wait + Duration::from_secs(7);
        assert_eq!(quotas.record(later, QuotaKind::Produce, client("c"), 1.0), Duration::ZERO);
    }

    #[test]
    fn a_throttled_fetch_is_unrecorded() {
        let mut quotas = quotas(&[("client-id", None)], "consumer_byte_rate", 1000.0);
        let wait = quotas.record(at(0), QuotaKind::Fetch, client("c"), 20_000.0);
        assert_eq!(wait, Duration::from_secs(10));
        quotas.unrecord(at(0), QuotaKind::Fetch, client("c"), 20_000.0);
        assert_eq!(quotas.record(at(1), QuotaKind::Fetch, client("c"), 0.0), Duration::ZERO);
    }

    #[test]
    fn handler_time_throttles_for_a_window_at_most() {
        let mut quotas = quotas(&[("user", None)], "request_percentage", 1.0);
        let wait = quotas.record_request(at(0), client("c"), Duration::from_secs(60));
        assert_eq!(wait, Duration::from_secs(1));
    }

    #[test]
    fn mutations_are_admitted_until_the_bucket_is_overdrawn() {
        let mut quotas = quotas(&[("user", None)], "controller_mutation_rate", 1.0);
        assert_eq!(quotas.admit_mutations(at(0), client("c"), 11.0), Ok(()));
        assert_eq!(
            quotas.admit_mutations(at(0), client("c"), 30.0),
            Ok(()),
            "one request may overdraw the bucket"
        );
        assert_eq!(quotas.admit_mutations(at(0), client("c"), 1.0), Err(Duration::from_secs(30)));
        assert_eq!(quotas.admit_mutations(at(30_000), client("c"), 1.0), Ok(()));
    }

    #[test]
    fn an_address_above_its_connection_rate_is_rejected_until_the_rate_falls() {
        let mut quotas = quotas(&[("ip", None)], "connection_creation_rate", 2.0);
        let [first, second]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().expect("an address"));
        for _ in 0..20 {
            assert_eq!(quotas.admit_connection(at(0), first), Ok(()));
        }
        assert_eq!(quotas.admit_connection(at(0), first), Err(Duration::from_millis(500)));
        let mapped = "::ffff:10.0.0.1".parse().expect("an address");
        assert!(quotas.admit_connection(at(0), mapped).is_err(), "the same address, in IPv4-mapped form");
        assert_eq!(quotas.admit_connection(at(0), second), Ok(()), "each address has its own rate");
        assert_eq!(quotas.admit_connection(at(10_600), first), Ok(()), "rejected connections did not count");
    }

    #[test]
    fn many_client_ids_use_bounded_memory() {
        let mut quotas = quotas(&[("client-id", None)], "producer_byte_rate", 1000.0);
        for i in 0..30_000 {
            quotas.record(at(i), QuotaKind::Produce, client(&format!("c{i}")), 1.0);
        }
        assert!(quotas.len() <= 2 * GENERATION_METERS_MAX);
        // Two generations later, the remaining meters have been dropped too.
        quotas.record(at(4_000_000), QuotaKind::Produce, client("a"), 1.0);
        quotas.record(at(8_000_000), QuotaKind::Produce, client("b"), 1.0);
        assert_eq!(quotas.len(), 2);
    }

    #[test]
    fn an_active_meter_survives_a_generation_change() {
        let mut quotas = quotas(&[("client-id", None)], "producer_byte_rate", 1000.0);
        quotas.record(at(1_799_999), QuotaKind::Produce, client("c"), 100_000.0);
        let wait = quotas.record(at(1_800_001), QuotaKind::Produce, client("c"), 0.0);
        assert!(wait > Duration::from_secs(80), "{wait:?}");
    }
}

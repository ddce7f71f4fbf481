//! A node's counters and gauges for metrics. Each node owns its own; none is process-wide.

use super::clock::Clock;
use super::latency::LatencyHistogram;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ApiKey;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The exclusive upper bound of Kafka's API keys, and the size of the array of request counters.
const API_KEY_LIMIT: usize = 96;

/// The general counters and gauges of one node, for metrics.
#[derive(Debug)]
pub struct NodeCounters {
    requests: [AtomicU64; API_KEY_LIMIT],
    /// The number of open client connections.
    pub connections: AtomicU64,
    /// Bytes of record batches received from producers.
    pub bytes_in: AtomicU64,
    /// Bytes of record batches sent in fetch responses.
    pub bytes_out: AtomicU64,
    /// The number of produced batches that were rejected on arrival.
    pub produce_errors: AtomicU64,
    /// The number of times that producers were paused because they wrote faster than the disk could accept.
    pub produce_pauses: AtomicU64,
    /// The number of records written to dead-letter queues after share groups abandoned their delivery.
    pub dead_letters: AtomicU64,
    /// The number of failed authentication attempts.
    pub failed_authentications: AtomicU64,
    /// The number of operations that were denied by ACLs, or because the bearer token of an HTTP request is
    /// restricted to one record key.
    pub access_denials: AtomicU64,
    /// The number of unclean elections that this node decided as the active controller. The elected leaders may
    /// have lacked acknowledged records.
    pub unclean_elections: AtomicU64,
    /// Whether the disk monitor currently considers the disk stalled.
    pub is_disk_stalled: AtomicBool,
    http: Mutex<Option<Arc<HttpCounters>>>,
}

impl Default for NodeCounters {
    fn default() -> Self {
        Self {
            requests: std::array::from_fn(|_| AtomicU64::new(0)),
            connections: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            produce_errors: AtomicU64::new(0),
            produce_pauses: AtomicU64::new(0),
            dead_letters: AtomicU64::new(0),
            failed_authentications: AtomicU64::new(0),
            access_denials: AtomicU64::new(0),
            unclean_elections: AtomicU64::new(0),
            is_disk_stalled: AtomicBool::new(false),
            http: Mutex::new(None),
        }
    }
}

impl NodeCounters {
    pub(crate) fn count_request(&self, key: ApiKey) {
        if let Some(counter) = usize::try_from(key.code()).ok().and_then(|index| self.requests.get(index)) {
            counter.fetch_add(1, Relaxed);
        }
    }

    /// Adds `count` to the number of records written to dead-letter queues.
    pub(crate) fn count_dead_letters(&self, count: u64) {
        self.dead_letters.fetch_add(count, Relaxed);
    }

    /// Returns the number of requests received for each API, omitting APIs without any request.
    pub fn requests(&self) -> impl Iterator<Item = (ApiKey, u64)> + '_ {
        ApiKey::ALL.iter().filter_map(|key| {
            let index = usize::try_from(key.code()).ok()?;
            let count = self.requests.get(index)?.load(Relaxed);
            (count > 0).then_some((*key, count))
        })
    }

    /// Returns the counters of the HTTP records port, creating them on first use. From then on the node's
    /// metrics include them.
    pub fn enable_http(&self) -> Arc<HttpCounters> {
        self.http.lock().get_or_insert_default().clone()
    }

    /// Returns the counters of the HTTP records port, or `None` if the node has no such port.
    pub fn http(&self) -> Option<Arc<HttpCounters>> {
        self.http.lock().clone()
    }
}

/// The counters and gauges of the HTTP records port.
#[derive(Debug, Default)]
pub struct HttpCounters {
    responses: Mutex<SortedMap<(&'static str, u16), u64>>,
    /// The number of open HTTP connections.
    pub connections: AtomicU64,
    /// The number of open HTTP streams that send a topic's records as server-sent events.
    pub streams: AtomicU64,
    /// The number of open HTTP streams of server-sent events that lag, and therefore fetch older records
    /// separately.
    pub lagging_streams: AtomicU64,
    /// The number of HTTP consumer instances on this node.
    pub instances: AtomicU64,
    /// The number of records written through the HTTP port.
    pub records_written: AtomicU64,
    /// The number of records sent to HTTP clients as server-sent events.
    pub events_sent: AtomicU64,
    /// The number of Fetch requests that the HTTP port has issued to read records for its streams of
    /// server-sent events.
    pub stream_fetches: AtomicU64,
}

impl HttpCounters {
    /// Counts a response. `route` names a family of routes, and must not contain anything that a client
    /// chooses.
    pub fn count_response(&self, route: &'static str, status: u16) {
        *self.responses.lock().entry((route, status)).or_default() += 1;
    }

    /// Returns the number of responses by route and status code.
    pub fn responses(&self) -> SortedMap<(&'static str, u16), u64> {
        self.responses.lock().clone()
    }
}

/// Latency histograms for the requests that applications wait for.
#[derive(Debug)]
pub struct RequestLatencies {
    pub produce: Arc<LatencyHistogram>,
    /// The latency of Fetch requests. Followers replicate through another protocol, so they are not included.
    pub fetch: Arc<LatencyHistogram>,
    /// The latency of OffsetCommit and TxnOffsetCommit requests.
    pub offset_commit: Arc<LatencyHistogram>,
}

impl RequestLatencies {
    pub(crate) fn new(clock: &Clock) -> Self {
        let latency = || Arc::new(LatencyHistogram::new(clock));
        Self { produce: latency(), fetch: latency(), offset_commit: latency() }
    }

    /// Returns the histogram for requests of this API, or `None` if their latency is not measured.
    pub(crate) const fn for_api(&self, key: ApiKey) -> Option<&Arc<LatencyHistogram>> {
        match key {
            ApiKey::Produce => Some(&self.produce),
            ApiKey::Fetch => Some(&self.fetch),
            ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => Some(&self.offset_commit),
            _ => None,
        }
    }
}

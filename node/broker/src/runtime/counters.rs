//! What a node has done, for metrics. Owned by the node, never process-wide.

use super::clock::Clock;
use super::latency::Latency;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_protocol::ApiKey;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Kafka's keys are below this.
const KEYS: usize = 96;

/// Running totals of one node.
#[derive(Debug)]
pub struct Counters {
    requests: [AtomicU64; KEYS],
    /// Connections of clients that are open.
    pub connections: AtomicU64,
    /// Bytes of record batches that producers sent.
    pub bytes_in: AtomicU64,
    /// Bytes of record batches fetched.
    pub bytes_out: AtomicU64,
    /// Produced batches refused when they came.
    pub produce_errors: AtomicU64,
    /// Pauses of producers that brought more than the disk takes.
    pub produce_pauses: AtomicU64,
    /// Records that share groups gave up, with their dead letters stored.
    pub dead_letters: AtomicU64,
    /// Logins that have failed.
    pub logins_failed: AtomicU64,
    /// Operations that ACLs have refused.
    pub access_denials: AtomicU64,
    /// Leaders elected who may have lacked acknowledged records, as this node decided while it was the controller.
    pub unclean_elections: AtomicU64,
    /// Whether the watcher of the disk takes it for stalled.
    pub is_disk_stalled: AtomicBool,
    http: Mutex<Option<Arc<HttpCounters>>>,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            requests: std::array::from_fn(|_| AtomicU64::new(0)),
            connections: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            produce_errors: AtomicU64::new(0),
            produce_pauses: AtomicU64::new(0),
            dead_letters: AtomicU64::new(0),
            logins_failed: AtomicU64::new(0),
            access_denials: AtomicU64::new(0),
            unclean_elections: AtomicU64::new(0),
            is_disk_stalled: AtomicBool::new(false),
            http: Mutex::new(None),
        }
    }
}

impl Counters {
    pub(crate) fn count_request(&self, key: ApiKey) {
        if let Some(counter) = usize::try_from(key.code()).ok().and_then(|at| self.requests.get(at)) {
            counter.fetch_add(1, Relaxed);
        }
    }

    /// Counts dead letters that are stored.
    pub(crate) fn count_dead_letters(&self, letters: u64) {
        self.dead_letters.fetch_add(letters, Relaxed);
    }

    /// How many requests of each API have come, those never asked left out.
    pub fn requests(&self) -> impl Iterator<Item = (ApiKey, u64)> + '_ {
        ApiKey::ALL.iter().filter_map(|key| {
            let at = usize::try_from(key.code()).ok()?;
            let count = self.requests.get(at)?.load(Relaxed);
            (count > 0).then_some((*key, count))
        })
    }

    /// The counters of the port for records over HTTP. From now on the node's metrics have them.
    pub fn open_http(&self) -> Arc<HttpCounters> {
        self.http.lock().get_or_insert_default().clone()
    }

    /// The same, if the node has that port.
    pub fn http(&self) -> Option<Arc<HttpCounters>> {
        self.http.lock().clone()
    }
}

/// What the port for records over HTTP holds, and has done.
#[derive(Debug, Default)]
pub struct HttpCounters {
    responses: Mutex<SortedMap<(&'static str, u16), u64>>,
    /// Connections that are open.
    pub connections: AtomicU64,
    /// Event streams that are open.
    pub streams: AtomicU64,
    /// Those of them that read older records on their own.
    pub streams_behind: AtomicU64,
    /// Consumer instances that live on this node.
    pub instances: AtomicU64,
    /// Records that were stored.
    pub records_written: AtomicU64,
    /// Records that were sent as events.
    pub events_sent: AtomicU64,
    /// Fetch requests that fed streams.
    pub stream_fetches: AtomicU64,
}

impl HttpCounters {
    /// Counts a response. `route` names a family of routes, and holds nothing that a client chooses.
    pub fn count_response(&self, route: &'static str, status: u16) {
        *self.responses.lock().entry((route, status)).or_default() += 1;
    }

    /// How many responses there were, by route and status.
    pub fn responses(&self) -> SortedMap<(&'static str, u16), u64> {
        self.responses.lock().clone()
    }
}

/// How long the node takes to answer the requests for which applications wait.
#[derive(Debug)]
pub struct RequestLatencies {
    pub produce: Arc<Latency>,
    /// Fetch. Followers do not send it.
    pub fetch: Arc<Latency>,
    /// OffsetCommit and TxnOffsetCommit.
    pub offset_commit: Arc<Latency>,
}

impl RequestLatencies {
    pub(crate) fn new(clock: &Clock) -> Self {
        let latency = || Arc::new(Latency::new(clock));
        Self { produce: latency(), fetch: latency(), offset_commit: latency() }
    }

    /// Where requests of this API are counted, if anywhere.
    pub(crate) const fn of(&self, key: ApiKey) -> Option<&Arc<Latency>> {
        match key {
            ApiKey::Produce => Some(&self.produce),
            ApiKey::Fetch => Some(&self.fetch),
            ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => Some(&self.offset_commit),
            _ => None,
        }
    }
}

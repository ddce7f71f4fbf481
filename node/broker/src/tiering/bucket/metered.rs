//! Wraps each request to the object store with a timeout, counters and the failure alarm.

use crate::runtime::clock::Clock;
use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::probe::PROBE_OBJECT;
use highwater_tier::store::{ListedObject, Store, StoreError, StoreErrorKind, StoreFuture};
use parking_lot::Mutex;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A successful request clears the store's alarm only if no request has failed for this long. An intermittently
/// failing store thus raises one alarm instead of hundreds.
const ALARM_CLEAR_DELAY: Duration = Duration::from_secs(3);

/// After the store has rejected a request, the time that must pass before a success of another operation type
/// clears the failure alarm. It is long because credentials may allow reads but not writes.
const REJECTION_ALARM_CLEAR_DELAY: Duration = Duration::from_secs(300);

/// The slowest transfer rate that is tolerated: a request's timeout grows by one second for this many bytes.
/// Twenty transfers can thus share a 10 Mbit/s link.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// The type of a request to the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreOperation {
    /// Reads an object, or a part of it.
    Get,
    /// Writes an object.
    Put,
    /// Deletes an object.
    Delete,
    /// Lists object names.
    List,
}

impl StoreOperation {
    /// All operation types, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Get, Self::Put, Self::Delete, Self::List];

    /// Returns the operation's label in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
        }
    }
}

/// Cumulative counters of a node's requests to its object store.
#[derive(Debug, Default)]
pub struct StoreCounters {
    requests: [AtomicU64; StoreOperation::ALL.len()],
    errors: [AtomicU64; StoreOperation::ALL.len()],
    /// The bytes successfully written to the store.
    pub bytes_sent: AtomicU64,
    /// The bytes read from the store.
    pub bytes_received: AtomicU64,
    /// The number of times that an object was found damaged or missing.
    pub damaged_objects: AtomicU64,
}

impl StoreCounters {
    /// Returns the number of requests of this type that were started.
    pub fn requests(&self, operation: StoreOperation) -> u64 {
        self.requests[operation as usize].load(Ordering::Relaxed)
    }

    /// Returns the number of requests of this type that failed. `NotFound` and `Exists` responses do not count
    /// as failures.
    pub fn errors(&self, operation: StoreOperation) -> u64 {
        self.errors[operation as usize].load(Ordering::Relaxed)
    }
}

/// A node's request counters and failure alarm for the object store. They outlive changes of the store's
/// settings.
#[derive(Debug)]
pub(super) struct StoreMeter {
    clock: Clock,
    pub(super) counters: StoreCounters,
    alarm: Mutex<Option<StoreAlarm>>,
    is_muted: bool,
}

/// The alarm that is raised while requests to the object store fail, with the most recent error.
#[derive(Debug)]
struct StoreAlarm {
    since: Instant,
    last_failed_at: Instant,
    operation: StoreOperation,
    error: StoreError,
    /// Whether a request has succeeded since the last error. After a rejection, only a write or a request of
    /// the rejected type counts, because credentials may allow reads but not writes.
    has_succeeded: bool,
}

impl StoreMeter {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, counters: StoreCounters::default(), alarm: Mutex::default(), is_muted: false }
    }

    /// Returns a meter with the same clock, but its own counters, which neither raises an alarm nor logs.
    pub(super) fn muted(&self) -> Self {
        Self { is_muted: true, ..Self::new(self.clock.clone()) }
    }

    /// Returns a message with the duration and the last error of the store's current failure, or `None` if no
    /// alarm is raised.
    pub(super) fn alarm(&self) -> Option<String> {
        let alarm = self.alarm.lock();
        let StoreAlarm { since, error, .. } = alarm.as_ref()?;
        Some(format!(
            "the object store has failed for {} s: {error}",
            self.clock.mono().since(*since).as_secs()
        ))
    }

    /// Whether the alarm's last error is a rejection by the store, which persists until an operator intervenes.
    pub(super) fn is_rejected(&self) -> bool {
        self.alarm.lock().as_ref().is_some_and(|active| active.error.kind == StoreErrorKind::Rejected)
    }

    /// Whether a request to the store has failed, and none has succeeded since. After a rejection, only a write
    /// or a request of the rejected type counts as a success.
    pub(super) fn has_last_request_failed(&self) -> bool {
        self.alarm.lock().as_ref().is_some_and(|active| !active.has_succeeded)
    }

    /// Clears the alarm when the settings change, so that a failure under the new settings raises a new alarm.
    pub(super) fn clear_alarm(&self) {
        *self.alarm.lock() = None;
    }

    pub(super) fn raise_alarm(&self, operation: StoreOperation, error: &StoreError) {
        if self.is_muted {
            return;
        }
        let now = self.clock.mono();
        let mut alarm = self.alarm.lock();
        if alarm.is_none() {
            tracing::error!(
                operation = operation.name(),
                %error,
                "the object store fails: uploads, backups and reads of old records wait, and the disk retains the records that are \
                 not uploaded"
            );
        }
        let since = alarm.as_ref().map_or(now, |active| active.since);
        *alarm = Some(StoreAlarm {
            since,
            last_failed_at: now,
            operation,
            error: error.clone(),
            has_succeeded: false,
        });
    }

    fn record_success(&self, operation: StoreOperation) {
        let mut alarm = self.alarm.lock();
        let Some(active) = alarm.as_mut() else { return };
        let is_inconclusive = active.error.kind == StoreErrorKind::Rejected && active.operation != operation;
        active.has_succeeded |= !is_inconclusive || operation == StoreOperation::Put;
        let clear_delay = if is_inconclusive { REJECTION_ALARM_CLEAR_DELAY } else { ALARM_CLEAR_DELAY };
        if self.clock.mono().since(active.last_failed_at) >= clear_delay {
            let failed_s = active.last_failed_at.since(active.since).as_secs();
            tracing::info!(failed_s, "the object store works again");
            *alarm = None;
        }
    }

    fn record_outcome<T>(&self, operation: StoreOperation, outcome: &Result<T, StoreError>) {
        match outcome {
            Err(error) if !matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Exists) => {
                self.counters.errors[operation as usize].fetch_add(1, Ordering::Relaxed);
                self.raise_alarm(operation, error);
            }
            _ => self.record_success(operation),
        }
    }
}

/// A wrapper around an object store that adds timeouts, metrics, and the rejection of writes while this cluster
/// may not write.
#[derive(Clone, Debug)]
pub(super) struct MeteredStore {
    pub(super) inner: Arc<dyn Store>,
    pub(super) meter: Arc<StoreMeter>,
    pub(super) timeout: Duration,
    /// Whether this cluster may write to the object store: it is the store's current owner, and holds any
    /// required lease. Handles to the same store with other credentials share this flag.
    pub(super) may_write: Arc<AtomicBool>,
    /// Whether the store contains an ownership marker, the object that names the owning cluster. A store
    /// without one may be unmounted or have a mistyped URL, so its `NotFound` does not prove that an object is
    /// lost.
    pub(super) has_ownership_marker: Arc<AtomicBool>,
}

impl MeteredStore {
    pub(super) fn allow_writes(&self, may_write: bool) {
        self.may_write.store(may_write, Ordering::Release);
    }

    /// Returns a future that fails with a rejection if this cluster may not write to the store, and otherwise
    /// `None`.
    fn write_rejection(&self) -> Option<StoreFuture<()>> {
        if self.may_write.load(Ordering::Acquire) {
            return None;
        }
        let error = StoreError::new(StoreErrorKind::Rejected, "this cluster does not own the object store");
        Some(Box::pin(ready(Err(error))))
    }

    /// Runs `request` with a timeout that grows with `bytes`, and updates the request counters and the failure
    /// alarm. On success, calls `count` with the response, so that it can add the transferred bytes to the
    /// counters.
    fn send<T: Send + 'static>(
        &self,
        operation: StoreOperation,
        bytes: u64,
        request: StoreFuture<T>,
        count: impl FnOnce(&StoreCounters, &T) + Send + 'static,
    ) -> StoreFuture<T> {
        let meter = self.meter.clone();
        let timeout = self.timeout.saturating_add(Duration::from_secs(bytes / BYTES_PER_SECOND_MIN));
        meter.counters.requests[operation as usize].fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let response = meter.clock.before(Some(meter.clock.mono() + timeout), request).await;
            let outcome = response.unwrap_or_else(|| {
                let ms = timeout.as_millis();
                let message = format!("no answer within {ms} ms (highwater.tiering.request.timeout.ms)");
                Err(StoreError::new(StoreErrorKind::Unavailable, message))
            });
            if let Ok(response) = &outcome {
                count(&meter.counters, response);
            }
            meter.record_outcome(operation, &outcome);
            outcome
        })
    }

    fn send_put(&self, bytes: usize, request: StoreFuture<()>) -> StoreFuture<()> {
        self.send(StoreOperation::Put, bytes as u64, request, move |counters, ()| {
            counters.bytes_sent.fetch_add(bytes as u64, Ordering::Relaxed);
        })
    }
}

impl Store for MeteredStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        let bytes = parts.iter().map(Bytes::len).sum();
        self.write_rejection().unwrap_or_else(|| self.send_put(bytes, self.inner.put(name, parts)))
    }

    /// Creates an object without checking the write permission, because the ownership marker, the object that
    /// grants that permission, is itself written this way.
    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        self.send_put(body.len(), self.inner.put_new(name, body))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        let bytes = range.as_ref().map_or(0, |range| range.end - range.start);
        let response =
            self.send(StoreOperation::Get, bytes, self.inner.get(name, range), |counters, body| {
                counters.bytes_received.fetch_add(body.len() as u64, Ordering::Relaxed);
            });
        let is_not_found_reliable =
            self.has_ownership_marker.load(Ordering::Relaxed) || !name.starts_with(TOPICS_PREFIX);
        Box::pin(async move {
            match response.await {
                Err(error) if error.kind == StoreErrorKind::NotFound && !is_not_found_reliable => {
                    let reason = "the object store has no ownership marker: check that it is mounted, and highwater.tiering.url";
                    Err(StoreError::new(StoreErrorKind::Unavailable, reason))
                }
                response => response,
            }
        })
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        // The controller probes a store before it takes ownership.
        let rejection = if name == PROBE_OBJECT { None } else { self.write_rejection() };
        rejection.unwrap_or_else(|| self.send(StoreOperation::Delete, 0, self.inner.delete(name), |_, ()| {}))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        self.send(StoreOperation::List, 0, self.inner.list(prefix, after), |_, _| {})
    }
}

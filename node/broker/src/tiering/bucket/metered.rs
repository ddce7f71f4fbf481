//! The time limit, the counters and the alarm around each request to the store.

use crate::runtime::clock::Clock;
use bytes::Bytes;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_tier::names::TOPICS;
use highwater_tier::store::{Listed, Pending, Store, StoreError, StoreErrorKind};
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The alarm ends when no request has failed for so long. A store that fails now and then so raises one alarm, not hundreds.
const CALM: Duration = Duration::from_secs(3);

/// A key may allow reading and not writing. So other operations end the alarm of a refusal only after this time.
const CALM_AFTER_REFUSAL: Duration = Duration::from_secs(300);

/// A request has one more second for so many bytes. Twenty transfers can so share a line of 10 Mbit/s.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads an object, or a part of it.
    Get,
    /// Writes one.
    Put,
    /// Deletes one.
    Delete,
    /// Lists names.
    List,
}

impl Operation {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Get, Self::Put, Self::Delete, Self::List];

    /// Its name in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
        }
    }
}

/// Running totals of a node's requests to its store.
#[derive(Debug, Default)]
pub struct StoreCounters {
    requests: [AtomicU64; Operation::ALL.len()],
    errors: [AtomicU64; Operation::ALL.len()],
    /// Bytes that the store has taken.
    pub bytes_sent: AtomicU64,
    /// Bytes that were read from it.
    pub bytes_received: AtomicU64,
    /// Times that an object was damaged or missing.
    pub damages: AtomicU64,
}

impl StoreCounters {
    /// How many requests of this kind were begun.
    pub fn requests(&self, operation: Operation) -> u64 {
        self.requests[operation as usize].load(Ordering::Relaxed)
    }

    /// How many have failed. The answer that an object is there, or is not, is no failure.
    pub fn errors(&self, operation: Operation) -> u64 {
        self.errors[operation as usize].load(Ordering::Relaxed)
    }
}

/// What a node knows of its requests. It outlives changes of the settings.
#[derive(Debug)]
pub(super) struct Meter {
    clock: Clock,
    pub(super) counters: StoreCounters,
    alarm: Mutex<Option<Failing>>,
}

/// A store whose requests fail.
#[derive(Debug)]
struct Failing {
    since: Instant,
    last_at: Instant,
    operation: Operation,
    error: StoreError,
    /// Whether a request that says something about this failure has succeeded since.
    has_answered: bool,
}

impl Meter {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, counters: StoreCounters::default(), alarm: Mutex::default() }
    }

    /// For how long the store has failed, and how.
    pub(super) fn alarm(&self) -> Option<String> {
        let alarm = self.alarm.lock();
        let Failing { since, error, .. } = alarm.as_ref()?;
        Some(format!(
            "the object store has failed for {} s: {error}",
            self.clock.mono().since(*since).as_secs()
        ))
    }

    /// Whether the alarm is about a refusal, which lasts until somebody changes something.
    pub(super) fn is_refused(&self) -> bool {
        self.alarm.lock().as_ref().is_some_and(|failing| failing.error.kind == StoreErrorKind::Refused)
    }

    /// Whether the last request has failed.
    pub(super) fn has_just_failed(&self) -> bool {
        self.alarm.lock().as_ref().is_some_and(|failing| !failing.has_answered)
    }

    /// New settings get an alarm of their own if they fail, too.
    pub(super) fn forget_alarm(&self) {
        *self.alarm.lock() = None;
    }

    pub(super) fn raise_alarm(&self, operation: Operation, error: &StoreError) {
        let now = self.clock.mono();
        let mut alarm = self.alarm.lock();
        if alarm.is_none() {
            tracing::error!(
                operation = operation.name(),
                %error,
                "the object store fails: uploads, backups and reads of old records wait, and the disk keeps what is \
                 not uploaded"
            );
        }
        let since = alarm.as_ref().map_or(now, |failing| failing.since);
        *alarm = Some(Failing { since, last_at: now, operation, error: error.clone(), has_answered: false });
    }

    fn answered(&self, operation: Operation) {
        let mut alarm = self.alarm.lock();
        let Some(failing) = alarm.as_mut() else { return };
        let says_little = failing.error.kind == StoreErrorKind::Refused && failing.operation != operation;
        failing.has_answered |= !says_little || operation == Operation::Put;
        let calm = if says_little { CALM_AFTER_REFUSAL } else { CALM };
        if self.clock.mono().since(failing.last_at) >= calm {
            let failed_s = failing.last_at.since(failing.since).as_secs();
            tracing::info!(failed_s, "the object store works again");
            *alarm = None;
        }
    }

    fn note<T>(&self, operation: Operation, outcome: &Result<T, StoreError>) {
        match outcome {
            Err(error) if !matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Exists) => {
                self.counters.errors[operation as usize].fetch_add(1, Ordering::Relaxed);
                self.raise_alarm(operation, error);
            }
            _ => self.answered(operation),
        }
    }
}

/// A store as a node uses it.
#[derive(Clone, Debug)]
pub(super) struct Metered {
    pub(super) inner: Arc<dyn Store>,
    pub(super) meter: Arc<Meter>,
    pub(super) timeout: Duration,
    /// Whether the newest claim is this cluster's. The same store with other keys shares it.
    pub(super) may_write: Arc<AtomicBool>,
    /// Whether it has a claim. If not, it may be unmounted or mistyped, and says nothing about the objects that it lacks.
    pub(super) is_claimed: Arc<AtomicBool>,
}

impl Metered {
    pub(super) fn allow_writes(&self, may_write: bool) {
        self.may_write.store(may_write, Ordering::Release);
    }

    /// The refusal of a write, if the store is not this cluster's.
    fn refusal(&self) -> Option<Pending<()>> {
        if self.may_write.load(Ordering::Acquire) {
            return None;
        }
        let error = StoreError::new(StoreErrorKind::Refused, "this cluster does not own the object store");
        Some(Box::pin(ready(Err(error))))
    }

    /// Gives a request its time limit. `count` sees a good answer.
    fn send<T: Send + 'static>(
        &self,
        operation: Operation,
        bytes: u64,
        request: Pending<T>,
        count: impl FnOnce(&StoreCounters, &T) + Send + 'static,
    ) -> Pending<T> {
        let meter = self.meter.clone();
        let timeout = self.timeout.saturating_add(Duration::from_secs(bytes / BYTES_PER_SECOND_MIN));
        meter.counters.requests[operation as usize].fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let answer = meter.clock.before(Some(meter.clock.mono() + timeout), request).await;
            let outcome = answer.unwrap_or_else(|| {
                let ms = timeout.as_millis();
                let message = format!("no answer within {ms} ms (highwater.tiering.request.timeout.ms)");
                Err(StoreError::new(StoreErrorKind::Unavailable, message))
            });
            if let Ok(answer) = &outcome {
                count(&meter.counters, answer);
            }
            meter.note(operation, &outcome);
            outcome
        })
    }

    fn send_put(&self, bytes: usize, request: Pending<()>) -> Pending<()> {
        self.send(Operation::Put, bytes as u64, request, move |counters, ()| {
            counters.bytes_sent.fetch_add(bytes as u64, Ordering::Relaxed);
        })
    }
}

impl Store for Metered {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        let bytes = parts.iter().map(Bytes::len).sum();
        self.refusal().unwrap_or_else(|| self.send_put(bytes, self.inner.put(name, parts)))
    }

    /// A claim is written with this, so it needs none.
    fn put_new(&self, name: &str, body: Bytes) -> Pending<()> {
        self.send_put(body.len(), self.inner.put_new(name, body))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Pending<Bytes> {
        let bytes = range.as_ref().map_or(0, |range| range.end - range.start);
        let got = self.send(Operation::Get, bytes, self.inner.get(name, range), |counters, body| {
            counters.bytes_received.fetch_add(body.len() as u64, Ordering::Relaxed);
        });
        let is_believed = self.is_claimed.load(Ordering::Relaxed) || !name.starts_with(TOPICS);
        Box::pin(async move {
            match got.await {
                Err(error) if error.kind == StoreErrorKind::NotFound && !is_believed => {
                    let why = "the object store has no ownership marker: check that it is mounted, and highwater.tiering.url";
                    Err(StoreError::new(StoreErrorKind::Unavailable, why))
                }
                got => got,
            }
        })
    }

    fn delete(&self, name: &str) -> Pending<()> {
        self.refusal().unwrap_or_else(|| self.send(Operation::Delete, 0, self.inner.delete(name), |_, ()| {}))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> Pending<Vec<Listed>> {
        self.send(Operation::List, 0, self.inner.list(prefix, after), |_, _| {})
    }
}

//! Records the writes that one cluster or operator sends to a bucket, and can hold back one of its requests.

use crate::shared::tier::StoreClient;
use bytes::Bytes;
use highwater_tier::store::{ListedObject, Store, StoreError, StoreErrorKind, StoreFuture};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How often a request that is held back checks for its release.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The type of a request to the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreVerb {
    Put,
    Get,
    Delete,
    List,
}

/// A PUT or DELETE that was sent, whatever its outcome.
#[derive(Clone, Debug)]
pub(crate) struct StoreWrite {
    /// The time on the store's clock at which the request was sent.
    pub(crate) sent_at: Duration,
    pub(crate) verb: StoreVerb,
    pub(crate) name: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum HoldState {
    #[default]
    Idle,
    /// The next request with this verb and name prefix will be held back.
    Armed(StoreVerb, &'static str),
    Holding,
}

/// How the store handles a request to copy an object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CopyBehavior {
    /// The store reads and copies the object after this delay.
    Delayed(Duration),
    Rejected,
    /// The store reports success, but writes only half of the object.
    Truncated,
}

/// The state that the [`MonitoredStore`]s of one cluster or operator share.
#[derive(Debug, Default)]
pub(crate) struct RequestMonitor {
    writes: Mutex<Vec<StoreWrite>>,
    hold: Mutex<HoldState>,
    copy_behavior: Mutex<Option<CopyBehavior>>,
}

impl RequestMonitor {
    /// Enables [`Store::copy`], which is unsupported by default.
    pub(crate) fn enable_copies(&self, behavior: CopyBehavior) {
        *self.copy_behavior.lock() = Some(behavior);
    }

    /// Returns the first write that satisfies `predicate`.
    pub(crate) fn find_write(&self, predicate: impl Fn(&StoreWrite) -> bool) -> Option<StoreWrite> {
        self.writes.lock().iter().find(|write| predicate(write)).cloned()
    }

    /// Holds back the next `verb` request for a name that starts with `prefix`, until [`Self::release`]. The
    /// request then takes effect even if its sender has stopped waiting.
    pub(crate) fn hold_next(&self, verb: StoreVerb, prefix: &'static str) {
        *self.hold.lock() = HoldState::Armed(verb, prefix);
    }

    /// Whether a request is being held back.
    pub(crate) fn is_holding(&self) -> bool {
        *self.hold.lock() == HoldState::Holding
    }

    /// Lets the held request continue, or cancels [`Self::hold_next`] if no request has matched.
    pub(crate) fn release(&self) {
        *self.hold.lock() = HoldState::Idle;
    }

    /// Records a request, and returns whether it must be held back.
    fn observe(&self, sent_at: Duration, verb: StoreVerb, name: String) -> bool {
        let mut hold = self.hold.lock();
        let is_held =
            matches!(*hold, HoldState::Armed(armed, prefix) if armed == verb && name.starts_with(prefix));
        if is_held {
            *hold = HoldState::Holding;
        }
        if matches!(verb, StoreVerb::Put | StoreVerb::Delete) {
            self.writes.lock().push(StoreWrite { sent_at, verb, name });
        }
        is_held
    }
}

/// A client of a simulated bucket whose requests pass through a [`RequestMonitor`].
#[derive(Clone, Debug)]
pub(crate) struct MonitoredStore {
    pub(super) client: StoreClient,
    pub(super) monitor: Arc<RequestMonitor>,
}

impl MonitoredStore {
    fn send<T: Send + 'static>(
        &self,
        verb: StoreVerb,
        name: &str,
        request: StoreFuture<T>,
    ) -> StoreFuture<T> {
        let monitor = self.monitor.clone();
        let clock = self.client.clock.clone();
        let name = name.to_owned();
        Box::pin(async move {
            if !monitor.observe(clock.now(), verb, name) {
                return request.await;
            }
            // A task of its own outlives the sender's timeout.
            let held = madsim::task::spawn(async move {
                while monitor.is_holding() {
                    tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
                }
                request.await
            });
            held.await.expect("the task ends only together with its sender's process")
        })
    }
}

impl Store for MonitoredStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.send(StoreVerb::Put, name, self.client.put(name, parts))
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        self.send(StoreVerb::Put, name, self.client.put_new(name, body))
    }

    fn copy(&self, from: &str, to: &str) -> Option<StoreFuture<()>> {
        let behavior = (*self.monitor.copy_behavior.lock())?;
        let reading = self.client.get(from, None);
        let client = self.client.clone();
        let target = to.to_owned();
        let copying = async move {
            let body = match behavior {
                CopyBehavior::Delayed(delay) => {
                    tokio::time::sleep(delay).await;
                    reading.await?
                }
                CopyBehavior::Rejected => {
                    return Err(StoreError::new(StoreErrorKind::Rejected, "copies are forbidden"));
                }
                CopyBehavior::Truncated => reading.await.map(|body| body.slice(..body.len() / 2))?,
            };
            client.put(&target, vec![body]).await
        };
        Some(self.send(StoreVerb::Put, to, Box::pin(copying)))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        self.send(StoreVerb::Get, name, self.client.get(name, range))
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        self.send(StoreVerb::Delete, name, self.client.delete(name))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        self.send(StoreVerb::List, prefix, self.client.list(prefix, after))
    }
}

//! A model of an object store. Each request takes effect at one simulated time, and its response arrives at
//! another.

use super::faults::{StoreFaults, StoreOutage};
use crate::shared::rng::Rng;
use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_tier::memory::{MemoryStore, slice_range};
use highwater_tier::store::{LIST_PAGE_SIZE, ListedObject, StoreError, StoreErrorKind};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a request hangs before it fails. A real store's client also times out.
const HANG_DURATION: Duration = Duration::from_secs(4);

/// The share of requests that a throttling store rejects, in thousandths.
const THROTTLED_PERMILLE: u32 = 800;

/// The bodies of a bucket's objects, keyed by object name.
pub type BucketObjects = SortedMap<String, Bytes>;

#[derive(Clone, Debug)]
pub(super) enum StoreRequest {
    Put { name: String, body: Bytes },
    PutNew { name: String, body: Bytes },
    Get { name: String, range: Option<Range<u64>> },
    Delete { name: String },
    List { prefix: String, after: Option<String> },
}

impl StoreRequest {
    const fn is_write(&self) -> bool {
        matches!(self, Self::Put { .. } | Self::PutNew { .. } | Self::Delete { .. })
    }
}

/// The result of a successful store request. A GET fills `body` and a LIST fills `listed`; unused fields are
/// empty.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreResponse {
    pub(super) body: Bytes,
    pub(super) listed: Vec<ListedObject>,
}

type ResponseSlot = Arc<OnceLock<Result<StoreResponse, StoreError>>>;

/// A handle to a store request in flight. The request takes effect even if the handle is dropped.
#[derive(Debug)]
pub(super) struct InFlightStoreRequest {
    pub(super) response_at: Duration,
    response: ResponseSlot,
}

/// A store request that is scheduled to take effect at a later simulated time.
#[derive(Debug)]
struct ScheduledStoreRequest {
    request: StoreRequest,
    /// Whether the request was sent before fault injection ended.
    is_from_fault_phase: bool,
    response: ResponseSlot,
}

/// A recent write or deletion of an object, recorded so that a stale listing can show the earlier state.
#[derive(Debug)]
struct ObjectChange {
    at: Duration,
    name: String,
    bytes_before: Option<u64>,
}

/// Counters of the requests that the simulated store has served.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct StoreTotals {
    /// The number of objects written.
    pub puts: u64,
    /// The number of successful GET requests.
    pub gets: u64,
    /// The number of objects deleted.
    pub deletes: u64,
    /// The number of requests that received an injected error, a corrupted body or a stale listing. Requests
    /// that were only slow do not count.
    pub faults: u64,
}

/// A simulated bucket with fault injection. Callers pass times that count from the start of the run and never
/// decrease.
#[derive(Debug)]
pub struct SimStore {
    rng: Rng,
    faults: StoreFaults,
    /// The active outages, keyed by node. The key `None` applies to all nodes.
    outages: SortedMap<Option<usize>, StoreOutage>,
    have_faults_ended: bool,
    objects: BucketObjects,
    /// The objects that appear deleted to nodes until a simulated operator restores them.
    hidden: SortedSet<String>,
    /// The names of the remaining objects that were in the bucket initially, or whose PUT was sent before fault
    /// injection ended. Garbage collection must eventually delete the unneeded ones.
    fault_phase_objects: SortedSet<String>,
    scheduled: SortedMap<(Duration, u64), ScheduledStoreRequest>,
    request_count: u64,
    recent_changes: VecDeque<ObjectChange>,
    deleted: Vec<String>,
    totals: StoreTotals,
}

impl SimStore {
    /// Creates an empty bucket.
    pub fn new(rng: Rng, faults: StoreFaults) -> Self {
        Self {
            rng,
            faults,
            outages: SortedMap::new(),
            have_faults_ended: false,
            objects: BucketObjects::new(),
            hidden: SortedSet::new(),
            fault_phase_objects: SortedSet::new(),
            scheduled: SortedMap::new(),
            request_count: 0,
            recent_changes: VecDeque::new(),
            deleted: Vec::new(),
            totals: StoreTotals::default(),
        }
    }

    /// Fills the bucket with the objects of a lost cluster. Like all objects written before fault injection
    /// ends, they must eventually be garbage collected unless they are needed.
    #[must_use]
    pub fn with_objects(self, objects: BucketObjects) -> Self {
        Self { fault_phase_objects: objects.keys().cloned().collect(), objects, ..self }
    }

    /// Starts an outage, or ends it if `outage` is `None`. It applies to `node`, or to all nodes if `node` is
    /// `None`.
    pub fn set_outage(&mut self, node: Option<usize>, outage: Option<StoreOutage>) {
        match outage {
            Some(outage) => self.outages.insert(node, outage),
            None => self.outages.remove(&node),
        };
    }

    /// Simulates the accidental deletion of one object under `prefix`, selected by `pick`, and returns its
    /// name, or `None` if there is no such object. Nodes cannot see the object until
    /// [`SimStore::restore_hidden_objects`], but the simulator's invariant checks can.
    pub fn hide_object(&mut self, prefix: &str, pick: usize) -> Option<String> {
        let names: Vec<_> = self.objects.keys().filter(|name| name.starts_with(prefix)).collect();
        let name = names[pick.checked_rem(names.len())?].clone();
        self.hidden.insert(name.clone());
        Some(name)
    }

    /// Makes the objects whose deletion `hide_object` simulated visible again, as an operator would by
    /// recovering them from the bucket's version history.
    pub fn restore_hidden_objects(&mut self) {
        self.hidden.clear();
    }

    /// Deletes an object permanently, as an actor outside the cluster would.
    pub fn destroy(&mut self, name: &str) {
        self.objects.remove(name);
    }

    /// Creates or replaces an object, as an actor outside the cluster would.
    pub fn overwrite(&mut self, name: &str, body: Bytes) {
        self.objects.insert(name.to_owned(), body);
    }

    /// Ends all faults and outages, and makes hidden objects visible again. Requests that are already delayed
    /// still take effect.
    pub fn end_faults(&mut self) {
        self.have_faults_ended = true;
        self.faults = StoreFaults::default();
        self.outages.clear();
        self.restore_hidden_objects();
    }

    /// Returns the bucket's true contents, unaffected by faults.
    pub const fn objects(&self) -> &BucketObjects {
        &self.objects
    }

    /// Returns a copy of the bucket as an in-memory store without faults.
    pub fn copy(&self) -> MemoryStore {
        MemoryStore::with_objects(self.objects.iter().map(|(name, body)| (name.clone(), body.clone())))
    }

    /// Returns the names of the remaining objects whose PUT was sent before fault injection ended, to check
    /// that garbage collection deletes the unneeded ones. Returns `None` until fault injection has ended and
    /// all requests sent before then have taken effect.
    pub fn fault_phase_objects(&self) -> Option<impl Iterator<Item = &str>> {
        let is_complete =
            self.have_faults_ended && !self.scheduled.values().any(|scheduled| scheduled.is_from_fault_phase);
        is_complete.then(|| self.fault_phase_objects.iter().map(String::as_str))
    }

    /// Returns the names of the objects that DELETE requests have removed since the last call.
    pub fn take_deleted(&mut self) -> Vec<String> {
        std::mem::take(&mut self.deleted)
    }

    /// Returns the request counters so far.
    pub const fn totals(&self) -> StoreTotals {
        self.totals
    }

    /// Applies all scheduled requests that are due at or before `now`.
    pub fn advance(&mut self, now: Duration) {
        while self.scheduled.keys().next().is_some_and(|(at, _)| *at <= now) {
            let ((at, _), scheduled) =
                self.scheduled.pop_first().expect("the loop condition saw a first entry");
            let response = self.serve(at, scheduled.request, scheduled.is_from_fault_phase);
            // If the response is lost, the slot already holds an error.
            let _ = scheduled.response.set(response);
        }
    }

    /// Accepts a request from `node`, picks its delays and fault, and schedules its effect.
    pub(super) fn start_request(
        &mut self,
        now: Duration,
        node: usize,
        request: StoreRequest,
    ) -> InFlightStoreRequest {
        self.advance(now);
        let request_delay = self.random_delay();
        let mut in_flight = InFlightStoreRequest {
            response_at: now + request_delay + self.random_delay(),
            response: Arc::default(),
        };
        let mut effect_at = Some(now + request_delay);
        let mut error = None;
        let connection_error =
            || StoreError::new(StoreErrorKind::Unavailable, "the connection to the store broke");
        if let Some(outage) = self.outage_for_request(node) {
            if outage == StoreOutage::Hanging {
                in_flight.response_at += HANG_DURATION;
            }
            effect_at = None;
            error = Some(outage.error());
        } else if self.rng.happens(self.faults.failed_permille) {
            effect_at = None;
            error = Some(connection_error());
        } else if request.is_write() && self.rng.happens(self.faults.lost_response_permille) {
            error = Some(connection_error());
        } else if request.is_write() && self.rng.happens(self.faults.late_permille) {
            effect_at = Some(in_flight.response_at + self.random_duration(self.faults.late_max_ms));
            error = Some(connection_error());
        }
        if let Some(error) = error {
            self.totals.faults += 1;
            in_flight.response.set(Err(error)).expect("the response slot is empty");
        }
        if let Some(at) = effect_at {
            self.request_count += 1;
            let scheduled = ScheduledStoreRequest {
                request,
                is_from_fault_phase: !self.have_faults_ended,
                response: in_flight.response.clone(),
            };
            self.scheduled.insert((at, self.request_count), scheduled);
        }
        in_flight
    }

    /// Returns the result of a request. The client calls this once the request's response time is reached.
    pub(super) fn finish_request(
        &mut self,
        now: Duration,
        in_flight: &InFlightStoreRequest,
    ) -> Result<StoreResponse, StoreError> {
        self.advance(now.max(in_flight.response_at));
        in_flight
            .response
            .get()
            .expect("a request fails, or takes effect before its response arrives")
            .clone()
    }

    fn random_duration(&mut self, max: u64) -> Duration {
        Duration::from_millis(self.rng.within(0, max))
    }

    /// Picks a random one-way network delay.
    fn random_delay(&mut self) -> Duration {
        let usual = Duration::from_micros(self.rng.within(200, 4_000));
        if self.rng.happens(self.faults.slow_permille / 2) {
            return usual + self.random_duration(self.faults.slow_max_ms);
        }
        usual
    }

    fn outage_for_request(&mut self, node: usize) -> Option<StoreOutage> {
        let outage = *self.outages.get(&Some(node)).or_else(|| self.outages.get(&None))?;
        let is_admitted = outage == StoreOutage::Throttling && !self.rng.happens(THROTTLED_PERMILLE);
        (!is_admitted).then_some(outage)
    }

    fn serve(
        &mut self,
        now: Duration,
        request: StoreRequest,
        is_from_fault_phase: bool,
    ) -> Result<StoreResponse, StoreError> {
        match request {
            StoreRequest::PutNew { name, .. } if self.objects.contains_key(&name) => {
                return Err(StoreError::new(StoreErrorKind::Exists, format!("{name} exists")));
            }
            StoreRequest::Put { name, body } | StoreRequest::PutNew { name, body } => {
                self.totals.puts += 1;
                if is_from_fault_phase {
                    self.fault_phase_objects.insert(name.clone());
                }
                let before = self.objects.insert(name.clone(), body);
                self.record_change(now, name, before);
            }
            StoreRequest::Delete { name } => {
                if let Some(before) = self.objects.remove(&name) {
                    self.totals.deletes += 1;
                    self.fault_phase_objects.remove(&name);
                    self.deleted.push(name.clone());
                    self.record_change(now, name, Some(before));
                }
            }
            StoreRequest::Get { name, range } => {
                let body = self.objects.get(&name).filter(|_| !self.hidden.contains(&name));
                let body = slice_range(body.ok_or_else(|| StoreError::not_found(&name))?, range);
                self.totals.gets += 1;
                return Ok(StoreResponse { body: self.maybe_corrupt(body), listed: Vec::new() });
            }
            StoreRequest::List { prefix, after } => {
                return Ok(StoreResponse {
                    body: Bytes::new(),
                    listed: self.list(now, &prefix, after.as_deref()),
                });
            }
        }
        Ok(StoreResponse::default())
    }

    fn record_change(&mut self, now: Duration, name: String, before: Option<Bytes>) {
        let retention = Duration::from_millis(self.faults.late_max_ms);
        while self.recent_changes.pop_front_if(|change| change.at + retention < now).is_some() {}
        self.recent_changes.push_back(ObjectChange {
            at: now,
            name,
            bytes_before: before.map(|body| body.len() as u64),
        });
    }

    fn maybe_corrupt(&mut self, body: Bytes) -> Bytes {
        if body.is_empty() || !self.rng.happens(self.faults.damaged_permille) {
            return body;
        }
        self.totals.faults += 1;
        let position = self.rng.below(body.len() as u64) as usize;
        if self.rng.happens(500) {
            return body.slice(..position);
        }
        let mut damaged = body.to_vec();
        damaged[position] ^= 1 << self.rng.below(8);
        damaged.into()
    }

    fn list(&mut self, now: Duration, prefix: &str, after: Option<&str>) -> Vec<ListedObject> {
        let matches_request = |name: &str| name.starts_with(prefix) && Some(name) > after;
        let visible =
            self.objects.iter().filter(|(name, _)| matches_request(name) && !self.hidden.contains(*name));
        let mut sizes: SortedMap<String, u64> =
            visible.map(|(name, body)| (name.clone(), body.len() as u64)).collect();
        if self.rng.happens(self.faults.stale_permille) {
            self.totals.faults += 1;
            let as_of = now.saturating_sub(self.random_duration(self.faults.late_max_ms));
            let unseen = self.recent_changes.iter().rev().take_while(|change| change.at > as_of);
            for change in unseen.filter(|change| matches_request(&change.name)) {
                match change.bytes_before {
                    Some(bytes) => sizes.insert(change.name.clone(), bytes),
                    None => sizes.remove(&change.name),
                };
            }
        }
        // A run has few objects, so use small pages at times to exercise pagination.
        let page = *self.rng.pick(&[40, LIST_PAGE_SIZE, LIST_PAGE_SIZE]);
        sizes.into_iter().take(page).map(|(name, bytes)| ListedObject { name, bytes }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(100);

    fn put(name: &str) -> StoreRequest {
        StoreRequest::Put { name: name.to_owned(), body: Bytes::from_static(b"body") }
    }

    fn send(
        store: &mut SimStore,
        now: &mut Duration,
        node: usize,
        request: StoreRequest,
    ) -> Result<StoreResponse, StoreError> {
        let in_flight = store.start_request(*now, node, request);
        *now = in_flight.response_at;
        store.finish_request(*now, &in_flight)
    }

    #[test]
    fn a_late_put_lands_after_its_failure_was_reported() {
        let faults = StoreFaults { late_permille: 1000, late_max_ms: 60_000, ..StoreFaults::default() };
        let (mut store, mut now) = (SimStore::new(Rng::new(1), faults), Duration::ZERO);
        assert!(send(&mut store, &mut now, 0, put("a/1")).is_err());
        store.end_faults();
        assert!(store.objects().is_empty() && store.fault_phase_objects().is_none());
        store.advance(LONG);
        assert_eq!(store.fault_phase_objects().map(Vec::from_iter), Some(vec!["a/1"]));
    }

    #[test]
    fn a_stale_listing_misses_new_objects_and_shows_deleted_ones() {
        let faults = StoreFaults { stale_permille: 1000, late_max_ms: 60_000, ..StoreFaults::default() };
        let (mut store, mut now) = (SimStore::new(Rng::new(1), faults), Duration::ZERO);
        send(&mut store, &mut now, 0, put("a/old")).unwrap();
        now += LONG;
        send(&mut store, &mut now, 0, put("a/new")).unwrap();
        send(&mut store, &mut now, 0, StoreRequest::Delete { name: "a/old".to_owned() }).unwrap();
        let listing = StoreRequest::List { prefix: "a/".to_owned(), after: None };
        let listed = send(&mut store, &mut now, 0, listing).unwrap().listed;
        assert_eq!(listed, [ListedObject { name: "a/old".to_owned(), bytes: 4 }]);
    }

    #[test]
    fn an_outage_of_one_node_does_not_affect_other_nodes() {
        let (mut store, mut now) = (SimStore::new(Rng::new(1), StoreFaults::default()), Duration::ZERO);
        store.set_outage(Some(1), Some(StoreOutage::KeysExpired));
        assert_eq!(send(&mut store, &mut now, 1, put("a/1")).unwrap_err().kind, StoreErrorKind::Rejected);
        send(&mut store, &mut now, 0, put("a/0")).unwrap();
        assert_eq!(Vec::from_iter(store.objects().keys()), ["a/0"]);
    }
}

//! A model of an object store. Each request takes effect at one simulated time, and its response arrives at
//! another.

use super::faults::{Outage, StoreFaults};
use crate::shared::rng::Rng;
use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_tier::memory::{MemoryStore, part_of};
use highwater_tier::store::{LISTED_MAX, Listed, StoreError, StoreErrorKind};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a request hangs before it fails. A real store's client also times out.
const HANG: Duration = Duration::from_secs(4);

/// The share of requests that a throttling store rejects, in thousandths.
const THROTTLED_PERMILLE: u32 = 800;

/// The bodies of a bucket's objects, keyed by object name.
pub type Objects = SortedMap<String, Bytes>;

#[derive(Clone, Debug)]
pub(super) enum Request {
    Put { name: String, body: Bytes },
    PutNew { name: String, body: Bytes },
    Get { name: String, range: Option<Range<u64>> },
    Delete { name: String },
    List { prefix: String, after: Option<String> },
}

impl Request {
    const fn is_write(&self) -> bool {
        matches!(self, Self::Put { .. } | Self::PutNew { .. } | Self::Delete { .. })
    }
}

/// The result of a successful store request. A GET fills `body` and a LIST fills `listed`; unused fields are
/// empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Answer {
    pub(super) body: Bytes,
    pub(super) listed: Vec<Listed>,
}

type AnswerSlot = Arc<OnceLock<Result<Answer, StoreError>>>;

/// A handle to a store request in flight. The request takes effect even if the handle is dropped.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) answered_at: Duration,
    answer: AnswerSlot,
}

/// A store request that is scheduled to take effect at a later simulated time.
#[derive(Debug)]
struct Planned {
    request: Request,
    /// Whether the request was sent before fault injection ended.
    is_of_faulty_time: bool,
    answer: AnswerSlot,
}

/// A recent write or deletion of an object, recorded so that a stale listing can show the earlier state.
#[derive(Debug)]
struct Change {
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
    /// The number of requests affected by a fault or an outage.
    pub faults: u64,
}

/// A simulated bucket with fault injection. Callers pass times that count from the start of the run and never
/// decrease.
#[derive(Debug)]
pub struct SimStore {
    rng: Rng,
    faults: StoreFaults,
    /// The active outages, keyed by node. The key `None` applies to all nodes.
    outages: SortedMap<Option<usize>, Outage>,
    is_calm: bool,
    objects: Objects,
    /// The objects that appear deleted to nodes until a simulated operator restores them.
    missing: SortedSet<String>,
    /// The names of the objects whose PUT was sent before fault injection ended.
    of_faulty_time: SortedSet<String>,
    planned: SortedMap<(Duration, u64), Planned>,
    requests: u64,
    changes: VecDeque<Change>,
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
            is_calm: false,
            objects: Objects::new(),
            missing: SortedSet::new(),
            of_faulty_time: SortedSet::new(),
            planned: SortedMap::new(),
            requests: 0,
            changes: VecDeque::new(),
            deleted: Vec::new(),
            totals: StoreTotals::default(),
        }
    }

    /// Fills the bucket with the objects of a lost cluster. Like all objects written before fault injection
    /// ends, they must eventually be garbage collected unless they are needed.
    #[must_use]
    pub fn with_objects(self, objects: Objects) -> Self {
        Self { of_faulty_time: objects.keys().cloned().collect(), objects, ..self }
    }

    /// Starts an outage, or ends it if `outage` is `None`. It applies to `node`, or to all nodes if `node` is
    /// `None`.
    pub fn set_outage(&mut self, node: Option<usize>, outage: Option<Outage>) {
        match outage {
            Some(outage) => self.outages.insert(node, outage),
            None => self.outages.remove(&node),
        };
    }

    /// Simulates the accidental deletion of one object under `prefix`, selected by `pick`, and returns its
    /// name. Nodes cannot see the object until [`SimStore::restore_hidden_objects`], but oracles can.
    pub fn take_away(&mut self, prefix: &str, pick: usize) -> Option<String> {
        let names: Vec<_> = self.objects.keys().filter(|name| name.starts_with(prefix)).collect();
        let name = names[pick.checked_rem(names.len())?].clone();
        self.missing.insert(name.clone());
        Some(name)
    }

    /// Makes all hidden objects visible again, as an operator would by recovering them from the bucket's
    /// version history.
    pub fn put_back(&mut self) {
        self.missing.clear();
    }

    /// Deletes an object permanently, as an actor outside the cluster would.
    pub fn destroy(&mut self, name: &str) {
        self.objects.remove(name);
    }

    /// Ends all faults and outages. Requests that are already delayed still take effect.
    pub fn calm(&mut self) {
        self.is_calm = true;
        self.faults = StoreFaults::default();
        self.outages.clear();
        self.put_back();
    }

    /// Returns the bucket's true contents, unaffected by faults.
    pub const fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Returns a copy of the bucket as an in-memory store without faults.
    pub fn copy(&self) -> MemoryStore {
        MemoryStore::with(self.objects.iter().map(|(name, body)| (name.clone(), body.clone())))
    }

    /// Returns the names of the objects whose PUT was sent before fault injection ended. Returns `None` until
    /// it has ended and all requests sent before then have taken effect.
    pub fn of_faulty_time(&self) -> Option<impl Iterator<Item = &str>> {
        let is_complete = self.is_calm && !self.planned.values().any(|planned| planned.is_of_faulty_time);
        is_complete.then(|| self.of_faulty_time.iter().map(String::as_str))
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
        while self.planned.keys().next().is_some_and(|(at, _)| *at <= now) {
            let ((at, _), planned) = self.planned.pop_first().expect("the loop condition saw a first entry");
            let answer = self.serve(at, planned.request, planned.is_of_faulty_time);
            // If the response is lost, the slot already holds an error.
            let _ = planned.answer.set(answer);
        }
    }

    /// Accepts a request from `node`, picks its delays and fault, and schedules its effect.
    pub(super) fn begin(&mut self, now: Duration, node: usize, request: Request) -> Ticket {
        self.advance(now);
        let way_there = self.draw_delay();
        let mut ticket = Ticket { answered_at: now + way_there + self.draw_delay(), answer: Arc::default() };
        let mut effect_at = Some(now + way_there);
        let mut error = None;
        let broken = || StoreError::new(StoreErrorKind::Unavailable, "the connection to the store broke");
        if let Some(outage) = self.draw_outage(node) {
            if outage == Outage::Hangs {
                ticket.answered_at += HANG;
            }
            effect_at = None;
            error = Some(outage.error());
        } else if self.rng.happens(self.faults.failed_permille) {
            effect_at = None;
            error = Some(broken());
        } else if request.is_write() && self.rng.happens(self.faults.lost_answer_permille) {
            error = Some(broken());
        } else if request.is_write() && self.rng.happens(self.faults.late_permille) {
            effect_at = Some(ticket.answered_at + self.draw_ms(self.faults.late_max_ms));
            error = Some(broken());
        }
        if let Some(error) = error {
            self.totals.faults += 1;
            ticket.answer.set(Err(error)).expect("the response slot is empty");
        }
        if let Some(at) = effect_at {
            self.requests += 1;
            let planned =
                Planned { request, is_of_faulty_time: !self.is_calm, answer: ticket.answer.clone() };
            self.planned.insert((at, self.requests), planned);
        }
        ticket
    }

    /// Returns the result of a request. The client calls this once the request's response time is reached.
    pub(super) fn finish(&mut self, now: Duration, ticket: &Ticket) -> Result<Answer, StoreError> {
        self.advance(now.max(ticket.answered_at));
        ticket.answer.get().expect("a request fails, or takes effect before its response arrives").clone()
    }

    fn draw_ms(&mut self, max: u64) -> Duration {
        Duration::from_millis(self.rng.within(0, max))
    }

    /// Picks a random one-way network delay.
    fn draw_delay(&mut self) -> Duration {
        let usual = Duration::from_micros(self.rng.within(200, 4_000));
        if self.rng.happens(self.faults.slow_permille / 2) {
            return usual + self.draw_ms(self.faults.slow_max_ms);
        }
        usual
    }

    fn draw_outage(&mut self, node: usize) -> Option<Outage> {
        let outage = *self.outages.get(&Some(node)).or_else(|| self.outages.get(&None))?;
        let gets_through = outage == Outage::Throttles && !self.rng.happens(THROTTLED_PERMILLE);
        (!gets_through).then_some(outage)
    }

    fn serve(
        &mut self,
        now: Duration,
        request: Request,
        is_of_faulty_time: bool,
    ) -> Result<Answer, StoreError> {
        match request {
            Request::PutNew { name, .. } if self.objects.contains_key(&name) => {
                return Err(StoreError::new(StoreErrorKind::Exists, format!("{name} exists")));
            }
            Request::Put { name, body } | Request::PutNew { name, body } => {
                self.totals.puts += 1;
                if is_of_faulty_time {
                    self.of_faulty_time.insert(name.clone());
                }
                let before = self.objects.insert(name.clone(), body);
                self.note_change(now, name, before);
            }
            Request::Delete { name } => {
                if let Some(before) = self.objects.remove(&name) {
                    self.totals.deletes += 1;
                    self.of_faulty_time.remove(&name);
                    self.deleted.push(name.clone());
                    self.note_change(now, name, Some(before));
                }
            }
            Request::Get { name, range } => {
                let body = self.objects.get(&name).filter(|_| !self.missing.contains(&name));
                let body = part_of(body.ok_or_else(|| StoreError::not_found(&name))?, range);
                self.totals.gets += 1;
                return Ok(Answer { body: self.draw_damage(body), listed: Vec::new() });
            }
            Request::List { prefix, after } => {
                return Ok(Answer { body: Bytes::new(), listed: self.list(now, &prefix, after.as_deref()) });
            }
        }
        Ok(Answer::default())
    }

    fn note_change(&mut self, now: Duration, name: String, before: Option<Bytes>) {
        let kept = Duration::from_millis(self.faults.late_max_ms);
        while self.changes.pop_front_if(|change| change.at + kept < now).is_some() {}
        self.changes.push_back(Change { at: now, name, bytes_before: before.map(|body| body.len() as u64) });
    }

    fn draw_damage(&mut self, body: Bytes) -> Bytes {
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

    fn list(&mut self, now: Duration, prefix: &str, after: Option<&str>) -> Vec<Listed> {
        let is_asked = |name: &str| name.starts_with(prefix) && Some(name) > after;
        let there = self.objects.iter().filter(|(name, _)| is_asked(name) && !self.missing.contains(*name));
        let mut sizes: SortedMap<String, u64> =
            there.map(|(name, body)| (name.clone(), body.len() as u64)).collect();
        if self.rng.happens(self.faults.stale_permille) {
            self.totals.faults += 1;
            let as_of = now.saturating_sub(self.draw_ms(self.faults.late_max_ms));
            let unseen = self.changes.iter().rev().take_while(|change| change.at > as_of);
            for change in unseen.filter(|change| is_asked(&change.name)) {
                match change.bytes_before {
                    Some(bytes) => sizes.insert(change.name.clone(), bytes),
                    None => sizes.remove(&change.name),
                };
            }
        }
        // A run has few objects, so use small pages at times to exercise pagination.
        let page = *self.rng.pick(&[40, LISTED_MAX, LISTED_MAX]);
        sizes.into_iter().take(page).map(|(name, bytes)| Listed { name, bytes }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(100);

    fn put(name: &str) -> Request {
        Request::Put { name: name.to_owned(), body: Bytes::from_static(b"body") }
    }

    fn ask(
        store: &mut SimStore,
        now: &mut Duration,
        node: usize,
        request: Request,
    ) -> Result<Answer, StoreError> {
        let ticket = store.begin(*now, node, request);
        *now = ticket.answered_at;
        store.finish(*now, &ticket)
    }

    #[test]
    fn a_late_put_lands_after_its_failure_was_reported() {
        let faults = StoreFaults { late_permille: 1000, late_max_ms: 60_000, ..StoreFaults::default() };
        let (mut store, mut now) = (SimStore::new(Rng::new(1), faults), Duration::ZERO);
        assert!(ask(&mut store, &mut now, 0, put("a/1")).is_err());
        store.calm();
        assert!(store.objects().is_empty() && store.of_faulty_time().is_none());
        store.advance(LONG);
        assert_eq!(store.of_faulty_time().map(Vec::from_iter), Some(vec!["a/1"]));
    }

    #[test]
    fn a_stale_listing_misses_new_objects_and_shows_deleted_ones() {
        let faults = StoreFaults { stale_permille: 1000, late_max_ms: 60_000, ..StoreFaults::default() };
        let (mut store, mut now) = (SimStore::new(Rng::new(1), faults), Duration::ZERO);
        ask(&mut store, &mut now, 0, put("a/old")).unwrap();
        now += LONG;
        ask(&mut store, &mut now, 0, put("a/new")).unwrap();
        ask(&mut store, &mut now, 0, Request::Delete { name: "a/old".to_owned() }).unwrap();
        let listing = Request::List { prefix: "a/".to_owned(), after: None };
        let listed = ask(&mut store, &mut now, 0, listing).unwrap().listed;
        assert_eq!(listed, [Listed { name: "a/old".to_owned(), bytes: 4 }]);
    }

    #[test]
    fn an_outage_of_one_node_leaves_the_others_alone() {
        let (mut store, mut now) = (SimStore::new(Rng::new(1), StoreFaults::default()), Duration::ZERO);
        store.set_outage(Some(1), Some(Outage::KeysExpired));
        assert_eq!(ask(&mut store, &mut now, 1, put("a/1")).unwrap_err().kind, StoreErrorKind::Refused);
        ask(&mut store, &mut now, 0, put("a/0")).unwrap();
        assert_eq!(Vec::from_iter(store.objects().keys()), ["a/0"]);
    }
}

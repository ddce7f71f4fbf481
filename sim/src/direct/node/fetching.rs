//! Serves consumers' fetch requests on a simulated node, with the production fetch cells and the simulated
//! logs.

use super::cell::{Cells, Waiter};
use super::config::NodeConfig;
use super::store::StoredBatch;
use crate::direct::env::Env;
use crate::direct::message::{Caller, Due, FetchRequest, Fetched, Response, partition_of};
use highwater_core::cell::{
    Awaited, FetchCell, FetchHome, FetchSessionCell, FetchStep, FetchWanted, Readable, SessionLock, ToWatch,
};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{FetchPartition, ReadLimit, Sessions, Slot, WatchNumber};
use highwater_core::ids::{BrokerId, Offset, Token, TopicPartition};
use highwater_core::replica::{FetchFrom, Isolation};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Identifies a registered watch: the partition, the instance id of the partition's cell, and the watch's token
/// in that cell.
type Watch = (TopicPartition, u64, Token);

/// A shared handle to a consumer's fetch session. Re-entrant access panics here, where it would deadlock on a
/// real node.
#[derive(Clone, Debug)]
pub(crate) struct Session(Rc<RefCell<FetchSessionCell<Self>>>);

impl SessionLock for Session {
    type Watch = Watch;
    type Fetch = u64;

    fn new(cell: FetchSessionCell<Self>) -> Self {
        Self(Rc::new(RefCell::new(cell)))
    }

    fn with<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T {
        step(&mut self.0.borrow_mut())
    }
}

/// The fetch session or fetch to notify when a partition watch fires.
#[derive(Clone, Debug)]
pub(crate) enum Watcher {
    Session(Session),
    /// A fetch that has no session, identified by its fetch id.
    Fetch(u64),
}

/// A consumer's fetch request that has not been answered yet.
#[derive(Debug)]
struct Fetch {
    caller: Caller,
    watcher: Watcher,
    cell: FetchCell<Session, Vec<StoredBatch>>,
}

/// Gives the production fetch code access to the node's partition cells and the simulation environment during
/// one step.
pub(crate) struct Logs<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) cells: &'a mut Cells,
}

impl Logs<'_> {
    fn unwatch(&mut self, watches: impl IntoIterator<Item = Watch>) {
        for (partition, number, token) in watches {
            if let Some(cell) = self.cells.get_mut(&partition).filter(|cell| cell.number == number) {
                cell.forget(self.env, token);
            }
        }
    }
}

impl Readable for Logs<'_> {
    type Partition = TopicPartition;
    type Records = Vec<StoredBatch>;

    fn now(&self) -> Instant {
        self.env.clock().mono
    }

    fn find(&self, wanted: &FetchPartition) -> Result<TopicPartition, ErrorCode> {
        let partition = partition_of(wanted);
        self.cells.contains_key(&partition).then_some(partition).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// Always returns `None`: simulated nodes have no racks, so there is no preferred read replica.
    fn preferred(&self, _: &TopicPartition, _: Offset) -> Option<BrokerId> {
        None
    }

    fn read(
        &mut self,
        partition: &TopicPartition,
        from: FetchFrom,
        limit: ReadLimit,
    ) -> Result<Fetched, ErrorCode> {
        self.cells.get_mut(partition).expect("the partition was found earlier in this step").fetch(self.env, from, limit)
    }
}

/// The consumers' fetch sessions and pending fetch requests in one incarnation of a node.
#[derive(Debug)]
pub(crate) struct Fetches {
    sessions: Sessions<Session>,
    waiting: SortedMap<u64, Fetch>,
    /// The maximum size of a fetch response (`fetch.max.bytes`).
    bytes_max: usize,
    /// The maximum time that a fetch waits for the object store (`remote.fetch.max.wait.ms`).
    store_wait_max: Duration,
}

impl Fetches {
    pub(crate) fn new(config: &NodeConfig, seed: u64) -> Self {
        let bytes_max = config.broker.fetch_bytes_max.unsigned_abs() as usize;
        let store_wait_max = config.broker.tiering.fetch_wait_max;
        Self {
            sessions: Sessions::new(config.fetch_sessions(), seed),
            waiting: SortedMap::new(),
            bytes_max,
            store_wait_max,
        }
    }

    /// Handles a consumer's fetch request: responds at once, or keeps the fetch pending until it has enough
    /// data or times out.
    pub(crate) fn request(&mut self, logs: &mut Logs<'_>, caller: Caller, request: FetchRequest) {
        let FetchRequest { session, partitions, forgotten, appetite } = request;
        let (now, mut released) = (logs.now(), Vec::new());
        let home =
            FetchHome::begin(|| &mut self.sessions, now, session, partitions, &forgotten, &mut released);
        logs.unwatch(released);
        let home = match home {
            Ok(home) => home,
            Err(code) => return logs.env.respond(caller, Response::Fetch(Err(code))),
        };
        let totals = &mut logs.env.totals.fetches;
        totals.sessionless += u64::from(home.session().is_none());
        totals.incremental += u64::from(matches!(home, FetchHome::Session { is_full: false, .. }));
        totals.forgotten += forgotten.len() as u64;
        let wanted = FetchWanted {
            isolation: Isolation::ReadUncommitted,
            from_follower: false,
            bytes_min: appetite.bytes_min,
            request_bytes_max: appetite.bytes_max,
            broker_bytes_max: self.bytes_max,
            deadline: now + appetite.wait_max,
            store_deadline: now + self.store_wait_max,
        };
        let number = logs.env.fresh();
        let watcher = home.session().cloned().map_or(Watcher::Fetch(number), Watcher::Session);
        self.waiting.insert(number, Fetch { caller, watcher, cell: FetchCell::new(home, wanted) });
        if self.step(logs, number, |fetch, logs| fetch.cell.advance(logs, number)).is_none() {
            logs.env.wake(wanted.deadline, Due::Fetch(number));
        }
    }

    /// Advances the pending fetch, if any, that waits for the partition watch that has fired.
    pub(crate) fn woken(&mut self, logs: &mut Logs<'_>, watcher: &Watcher, place: (Slot, WatchNumber)) {
        let woken = match watcher {
            Watcher::Session(session) => session.with(|cell| cell.fired(place)),
            Watcher::Fetch(number) => self.waiting.get_mut(number).and_then(|fetch| fetch.cell.fired(place)),
        };
        let Some(number) = woken else { return };
        let bytes = self.step(logs, number, |fetch, logs| fetch.cell.advance(logs, number));
        logs.env.totals.fetches.filled += u64::from(matches!(bytes, Some(1..)));
    }

    /// Handles the expiry of a pending fetch's deadline.
    pub(crate) fn due(&mut self, logs: &mut Logs<'_>, number: u64) {
        let bytes = self.step(logs, number, |fetch, logs| fetch.cell.expire(logs.now()));
        logs.env.totals.fetches.expired += u64::from(bytes.is_some());
        logs.env.totals.fetches.short += u64::from(matches!(bytes, Some(1..)));
    }

    /// Runs `step` on a pending fetch and carries out the result. If the step sends the response, returns the
    /// size of the response's records in bytes; otherwise `None`.
    fn step(
        &mut self,
        logs: &mut Logs<'_>,
        number: u64,
        step: impl FnOnce(&mut Fetch, &mut Logs<'_>) -> FetchStep<TopicPartition, Vec<StoredBatch>, Watch>,
    ) -> Option<usize> {
        let fetch = self.waiting.get_mut(&number)?;
        let FetchStep { unwatch, reply, watch, expire_at } = step(fetch, logs);
        if let Some(at) = expire_at {
            logs.env.wake(at, Due::Fetch(number));
        }
        logs.unwatch(unwatch);
        for ToWatch { partition, awaited, place } in watch {
            let cell = logs.cells.get_mut(&partition).expect("the partition was found earlier in this step");
            let waiter = Waiter::Fetch { watcher: fetch.watcher.clone(), place };
            let token = match awaited {
                Awaited::Records(beyond) => cell.watch(logs.env, waiter, beyond),
                Awaited::Store(offset) => cell.watch_store(logs.env, waiter, offset),
            };
            let needless = fetch.cell.watched(place, (partition, cell.number, token));
            logs.unwatch(needless);
        }
        let reply = reply?;
        let answers = reply.iter().flat_map(|reply| &reply.answers);
        let bytes = answers.flat_map(|(_, outcome)| outcome).map(|read| read.bytes).sum();
        logs.env.respond(fetch.caller, Response::Fetch(reply));
        self.waiting.remove(&number);
        Some(bytes)
    }
}

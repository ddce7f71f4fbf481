//! Serves consumers' fetch requests on a simulated node, by running the production `FetchCell` (one pending
//! fetch) and `FetchSessionCell` (one fetch session) on the simulated logs.

use super::cell::{PartitionCells, SimPartitionWaiter};
use super::config::NodeConfig;
use super::sim_log::StoredBatch;
use super::tiering::ColdReader;
use crate::direct::env::SimEnv;
use crate::direct::message::{
    ClientRequestId, FetchRequest, FetchedPartition, NodeTimer, SimResponse, partition_of,
};
use highwater_core::cell::{
    FetchCell, FetchHost, FetchParams, FetchScope, FetchSessionCell, FetchStepOutput, SessionLock,
    WatchCondition, WatchRequest,
};
use highwater_core::fetch::{FetchPartition, FetchSessionCache, FetchSlot, ReadLimit, WatchNumber};
use highwater_core::ids::{BrokerId, Offset, Token, TopicPartition};
use highwater_core::replica::{ConsumerFetchParams, Isolation};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Identifies a fetch's registration for new records in a partition, so that it can be cancelled: the
/// partition, the `instance_id` of the open replica, and the token that the replica issued.
type FetchWatchHandle = (TopicPartition, u64, Token);

/// A shared handle to a consumer's fetch session. Re-entrant access panics here, where it would deadlock on a
/// real node.
#[derive(Clone, Debug)]
pub(crate) struct SharedFetchSession(Rc<RefCell<FetchSessionCell<Self>>>);

impl SessionLock for SharedFetchSession {
    type Watch = FetchWatchHandle;
    type Fetch = u64;

    fn new(cell: FetchSessionCell<Self>) -> Self {
        Self(Rc::new(RefCell::new(cell)))
    }

    fn with_cell<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T {
        step(&mut self.0.borrow_mut())
    }
}

/// The fetch session or sessionless fetch to notify when a partition that it waits on has more to read.
#[derive(Clone, Debug)]
pub(crate) enum FetchWatcher {
    Session(SharedFetchSession),
    /// A fetch that has no session, identified by its fetch id.
    Sessionless(u64),
}

/// A consumer's fetch request that still awaits its response.
#[derive(Debug)]
struct SimPendingFetch {
    caller: ClientRequestId,
    watcher: FetchWatcher,
    cell: FetchCell<SharedFetchSession, Vec<StoredBatch>>,
}

/// The node's partition replicas and the simulation environment, borrowed for one step of a consumer's fetch.
pub(crate) struct SimFetchHost<'a> {
    pub(crate) env: &'a mut SimEnv,
    pub(crate) cells: &'a mut PartitionCells,
}

impl SimFetchHost<'_> {
    fn unwatch(&mut self, watches: impl IntoIterator<Item = FetchWatchHandle>) {
        for (partition, instance_id, token) in watches {
            if let Some(cell) = self.cells.get_mut(&partition).filter(|cell| cell.instance_id == instance_id)
            {
                cell.cancel_waiter(self.env, token);
            }
        }
    }
}

/// Gives the production fetch code access to the node's partition replicas, on behalf of one client.
struct ClientFetchHost<'a> {
    env: &'a mut SimEnv,
    cells: &'a mut PartitionCells,
    reader: ColdReader,
}

impl FetchHost for ClientFetchHost<'_> {
    type Partition = TopicPartition;
    type Records = Vec<StoredBatch>;

    fn now(&self) -> Instant {
        self.env.clock().mono
    }

    fn find(&self, requested: &FetchPartition) -> Result<TopicPartition, ErrorCode> {
        let partition = partition_of(requested);
        self.cells.contains_key(&partition).then_some(partition).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// Always returns `None`: simulated nodes have no racks, so there is no preferred read replica.
    fn preferred_replica(&self, _: &TopicPartition, _: Offset) -> Option<BrokerId> {
        None
    }

    fn read(
        &mut self,
        partition: &TopicPartition,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Result<FetchedPartition, ErrorCode> {
        self.cells.get_mut(partition).expect("the partition was found earlier in this step").fetch(
            self.env,
            self.reader,
            from,
            limit,
        )
    }
}

/// The consumers' fetch sessions and pending fetch requests in one incarnation of a node.
#[derive(Debug)]
pub(crate) struct ConsumerFetches {
    sessions: FetchSessionCache<SharedFetchSession>,
    pending: SortedMap<u64, SimPendingFetch>,
    /// The maximum size of a fetch response (`fetch.max.bytes`).
    bytes_max: usize,
    /// The maximum time that a fetch waits for the object store (`remote.fetch.max.wait.ms`).
    store_wait_max: Duration,
}

impl ConsumerFetches {
    pub(crate) fn new(config: &NodeConfig, seed: u64) -> Self {
        let bytes_max = config.broker.fetch_bytes_max.unsigned_abs() as usize;
        let store_wait_max = config.broker.tiering.fetch_wait_max;
        Self {
            sessions: FetchSessionCache::new(config.fetch_session_limits(), seed),
            pending: SortedMap::new(),
            bytes_max,
            store_wait_max,
        }
    }

    /// Handles a consumer's fetch request: responds at once, or keeps the fetch pending until it has enough
    /// data or times out.
    pub(crate) fn handle_request(
        &mut self,
        host: &mut SimFetchHost<'_>,
        caller: ClientRequestId,
        request: FetchRequest,
    ) {
        let FetchRequest { session, partitions, forgotten, limits } = request;
        let (now, mut released) = (host.env.clock().mono, Vec::new());
        let scope =
            FetchScope::start(|| &mut self.sessions, now, session, partitions, &forgotten, &mut released);
        host.unwatch(released);
        let scope = match scope {
            Ok(scope) => scope,
            Err(code) => return host.env.respond(caller, SimResponse::Fetch(Err(code))),
        };
        let totals = &mut host.env.totals.fetches;
        totals.sessionless += u64::from(scope.session().is_none());
        totals.incremental += u64::from(matches!(scope, FetchScope::Session { is_full: false, .. }));
        totals.forgotten += forgotten.len() as u64;
        let params = FetchParams {
            isolation: Isolation::ReadUncommitted,
            allow_follower: false,
            bytes_min: limits.bytes_min,
            request_bytes_max: limits.bytes_max,
            broker_bytes_max: self.bytes_max,
            deadline: now + limits.wait_max,
            store_deadline: now + self.store_wait_max,
        };
        let fetch_id = host.env.next_id();
        let watcher =
            scope.session().cloned().map_or(FetchWatcher::Sessionless(fetch_id), FetchWatcher::Session);
        self.pending
            .insert(fetch_id, SimPendingFetch { caller, watcher, cell: FetchCell::new(scope, params) });
        if self.step(host, fetch_id, |fetch, host| fetch.cell.advance(host, fetch_id)).is_none() {
            host.env.schedule_wakeup(params.deadline, NodeTimer::Fetch(fetch_id));
        }
    }

    /// Resumes a consumer's pending fetch after one of its partitions has more to read, and responds if the
    /// fetch now has enough data. Sends nothing if no fetch is pending.
    ///
    /// `watcher` is the fetch session or sessionless fetch that waited. `watch_key` holds the partition's index
    /// in it, and a number that distinguishes this wait from earlier ones.
    pub(crate) fn handle_watch_fired(
        &mut self,
        host: &mut SimFetchHost<'_>,
        watcher: &FetchWatcher,
        watch_key: (FetchSlot, WatchNumber),
    ) {
        let woken = match watcher {
            FetchWatcher::Session(session) => session.with_cell(|cell| cell.handle_watch_fired(watch_key)),
            FetchWatcher::Sessionless(fetch_id) => {
                self.pending.get_mut(fetch_id).and_then(|fetch| fetch.cell.handle_watch_fired(watch_key))
            }
        };
        let Some(fetch_id) = woken else { return };
        let bytes = self.step(host, fetch_id, |fetch, host| fetch.cell.advance(host, fetch_id));
        host.env.totals.fetches.waits_satisfied += u64::from(matches!(bytes, Some(1..)));
    }

    /// Responds to a pending fetch with the data read so far, because a deadline has passed. Does nothing if
    /// the fetch has completed, or must still wait for its other deadline (the regular one or the object
    /// store's).
    pub(crate) fn handle_timeout(&mut self, host: &mut SimFetchHost<'_>, fetch_id: u64) {
        let bytes = self.step(host, fetch_id, |fetch, host| fetch.cell.expire(host.now()));
        host.env.totals.fetches.waits_expired += u64::from(bytes.is_some());
        host.env.totals.fetches.waits_below_min_bytes += u64::from(matches!(bytes, Some(1..)));
    }

    /// Runs `step` on a pending fetch and carries out the result. If the step sends the response, returns the
    /// size of the response's records in bytes; otherwise `None`.
    fn step(
        &mut self,
        host: &mut SimFetchHost<'_>,
        fetch_id: u64,
        step: impl FnOnce(
            &mut SimPendingFetch,
            &mut ClientFetchHost<'_>,
        ) -> FetchStepOutput<TopicPartition, Vec<StoredBatch>, FetchWatchHandle>,
    ) -> Option<usize> {
        let fetch = self.pending.get_mut(&fetch_id)?;
        let reader = ColdReader::Client(fetch.caller.0);
        let FetchStepOutput { unwatch, reply, watch, expire_at } =
            step(fetch, &mut ClientFetchHost { env: host.env, cells: host.cells, reader });
        if let Some(at) = expire_at {
            host.env.schedule_wakeup(at, NodeTimer::Fetch(fetch_id));
        }
        host.unwatch(unwatch);
        for WatchRequest { partition, condition, watch_key } in watch {
            let cell = host.cells.get_mut(&partition).expect("the partition was found earlier in this step");
            let waiter = SimPartitionWaiter::Fetch { watcher: fetch.watcher.clone(), watch_key };
            let token = match condition {
                WatchCondition::Records(beyond) => cell.watch(host.env, waiter, beyond),
                WatchCondition::Store(offset) => cell.watch_store(host.env, waiter, offset),
            };
            let unneeded = fetch.cell.register_watch(watch_key, (partition, cell.instance_id, token));
            host.unwatch(unneeded);
        }
        let reply = reply?;
        let results = reply.iter().flat_map(|reply| &reply.results);
        let bytes = results.flat_map(|(_, outcome)| outcome).map(|read| read.bytes).sum();
        host.env.respond(fetch.caller, SimResponse::Fetch(reply));
        self.pending.remove(&fetch_id);
        Some(bytes)
    }
}

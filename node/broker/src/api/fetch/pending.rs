//! Performs the I/O for a fetch. The state machine [`FetchCell`] decides what to read and when to respond.
//! [`PendingFetch`] locks it, reads from the partitions, registers watches (one-time notifications that a
//! partition has more to read), sets timers, and sends the response.

use super::progress::FetchProgressMonitor;
use super::response::{self, FetchedBatches, topic_ref};
use super::unchecked::{FetchCheckJob, UncheckedRead};
use crate::api::Responder;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::Read;
use crate::partition::{Partition, PartitionWaiter, WakeTarget};
use crate::requests::caller::Caller;
use crate::requests::fetches::{FetchWatch, SharedFetchSession, WaitingFetch, unwatch};
use crate::runtime::timers::DeadlineHandler;

use highwater_core::cell::{
    ClientFetchReply, FetchCell, FetchHost, FetchParams, FetchScope, FetchStepOutput, PartitionRead,
    SessionLock, WatchRequest,
};
use highwater_core::fetch::{FetchPartition, FetchSlot, QuotaTurns, ReadLimit, WatchNumber};
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::replica::{ConsumerFetchParams, FetchBounds};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdLog, ReaderId};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Limits the object store data in one fetch response to about the node's memory budget for object store reads
/// divided by this number. The client might never read the response, which would pin that memory.
const COLD_MEMORY_DIVISOR: usize = 4;

/// The client that has sent a fetch request.
#[derive(Debug)]
pub(super) struct FetchClient {
    pub(super) caller: Caller,
    /// The consumer's rack, if the request names one.
    pub(super) rack: Option<Arc<str>>,
    /// Identifies the client's connection to the cache of reads from the object store.
    pub(super) reader: ReaderId,
    pub(super) progress: Arc<FetchProgressMonitor>,
    pub(super) received_at: Instant,
    /// The connection's read order, if the client's quota limits the size of this response.
    pub(super) quota_turns: Option<Arc<Mutex<QuotaTurns>>>,
}

/// A fetch request whose response has not been sent yet. Its connection keeps it alive; partitions and timers
/// hold only weak references.
#[derive(Debug)]
pub(crate) struct PendingFetch {
    broker: BrokerAccess,
    params: FetchParams,
    client: FetchClient,
    session: Option<SharedFetchSession>,
    weak_self: Weak<PendingFetch>,
    /// The total size in bytes of the object store blocks that this fetch has read for its response. A
    /// partition that is read again counts again.
    cold_bytes: AtomicUsize,
    state: Mutex<PendingFetchState>,
}

#[derive(Debug)]
struct PendingFetchState {
    cell: FetchCell<SharedFetchSession, FetchedBatches>,
    /// The responder, or `None` once the response has been sent or the fetch has been cancelled.
    responder: Option<Responder>,
    has_waited_for_store: bool,
}

/// The state of a fetch request. It starts as `Waiting`, and becomes `Finished` when its response is ready or
/// it is cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingFetchStatus {
    Waiting,
    /// The fetch's response is ready, or the fetch has been cancelled.
    Finished,
}

type PendingFetchStep = FetchStepOutput<Arc<Partition>, FetchedBatches, FetchWatch>;

impl PendingFetch {
    pub(super) fn new(
        broker: BrokerAccess,
        scope: FetchScope<SharedFetchSession>,
        params: FetchParams,
        client: FetchClient,
        responder: Responder,
    ) -> Arc<Self> {
        let session = scope.session().cloned();
        let state = Mutex::new(PendingFetchState {
            cell: FetchCell::new(scope, params),
            responder: Some(responder),
            has_waited_for_store: false,
        });
        Arc::new_cyclic(|weak_self| Self {
            broker,
            params,
            client,
            session,
            weak_self: weak_self.clone(),
            cold_bytes: AtomicUsize::new(0),
            state,
        })
    }

    /// Reads the partitions that have updates, and sends the response if the fetch is now satisfied.
    pub(super) fn advance(&self) -> PendingFetchStatus {
        self.step(|cell| cell.advance(&mut &*self, self.weak_self.clone()))
    }

    /// Runs `step` on the fetch's state machine, [`FetchCell`], under the lock. After releasing the lock,
    /// carries out the resulting actions: sends the response if it is ready, updates the registrations for
    /// partition notifications, and sets a timer.
    fn step(
        &self,
        step: impl FnOnce(&mut FetchCell<SharedFetchSession, FetchedBatches>) -> PendingFetchStep,
    ) -> PendingFetchStatus {
        let mut state = self.state.lock();
        if let Some(stopwatch) = state.responder.as_mut().and_then(Responder::stopwatch) {
            stopwatch.resume();
        }
        let step = step(&mut state.cell);
        let responder = state.responder.take_if(|_| step.reply.is_some());
        let status = if state.responder.is_some() {
            PendingFetchStatus::Waiting
        } else {
            PendingFetchStatus::Finished
        };
        // The client requested the wait for new records, so that wait does not count as latency. A wait for the
        // object store does count.
        state.has_waited_for_store |= step.expire_at.is_some();
        if !state.has_waited_for_store
            && let Some(stopwatch) = state.responder.as_mut().and_then(Responder::stopwatch)
        {
            stopwatch.reset();
        }
        drop(state);
        unwatch(step.unwatch);
        match responder.zip(step.reply) {
            Some((responder, Ok(reply))) => self.send(responder, reply),
            Some((responder, Err(code))) => response::send_error(responder, code),
            None => {}
        }
        step.watch.into_iter().for_each(|watch| self.watch(watch));
        if let Some(at) = step.expire_at {
            self.arm_deadline(at);
        }
        status
    }

    /// Registers a one-time notification that wakes this fetch, or its session, when `partition` meets
    /// `condition`. The caller must not hold a lock, because the notification may fire immediately.
    fn watch(&self, WatchRequest { partition, condition, watch_key }: WatchRequest<Arc<Partition>>) {
        let waker = Arc::new(match &self.session {
            Some(session) => FetchWaker::Session(session.clone(), watch_key),
            None => FetchWaker::Fetch(self.weak_self.clone(), watch_key),
        });
        // If the partition has just gone offline, wake the fetch: the next read returns the partition's error.
        let Ok(token) =
            partition.watch_for(condition, self.params.isolation, PartitionWaiter::Fetch(waker.clone(), 0))
        else {
            return waker.wake(0);
        };
        let watch = (Arc::downgrade(&partition), token);
        let obsolete = match &self.session {
            Some(session) => session.with_cell(|cell| cell.register_watch(watch_key, watch)),
            None => self.state.lock().cell.register_watch(watch_key, watch),
        };
        unwatch(obsolete);
    }

    pub(super) fn arm_deadline(&self, deadline: Instant) {
        let weak_self: Weak<dyn DeadlineHandler> = self.weak_self.clone();
        self.broker.timers().arm(deadline, weak_self);
    }

    fn send(&self, responder: Responder, mut reply: ClientFetchReply<FetchedBatches>) {
        let bytes = reply.results.iter().flat_map(|(_, outcome)| outcome).map(|read| read.bytes).sum();
        let mut is_delivered = true;
        let throttle = self.client.caller.charge_fetch(
            bytes,
            responder.handler_throttle(),
            self.broker.counters(),
            || {
                is_delivered = false;
                reply
                    .results
                    .iter_mut()
                    .flat_map(|(_, outcome)| outcome)
                    .for_each(|read| read.records = FetchedBatches::default());
            },
        );
        if is_delivered && let Some(turns) = &self.client.quota_turns {
            let with_records =
                reply.results.iter().filter(|(_, outcome)| matches!(outcome, Ok(read) if read.bytes > 0));
            turns.lock().advance(with_records.map(|(requested, _)| requested));
        }
        self.client.progress.record_response(&reply);
        if self.cold_bytes.load(Relaxed) > 0 {
            let reads = reply.results.iter_mut().flat_map(|(_, outcome)| outcome);
            self.broker
                .cold_reader()
                .track_response(responder.connection(), reads.map(|read| &mut read.records.cold));
        }
        let (broker, isolation) = (&self.broker, self.params.isolation);
        if reply.results.iter().flat_map(|(_, outcome)| outcome).any(|read| read.records.unchecked.is_some())
        {
            broker.read_workers().submit(FetchCheckJob {
                broker: broker.clone(),
                responder,
                reply,
                isolation,
                throttle,
                checked: 0,
            });
        } else {
            response::send(broker, responder, reply, isolation, throttle);
        }
    }

    fn read_cold(
        &self,
        partition: &Partition,
        log: &ColdLog,
        request: (ConsumerFetchParams, FetchBounds),
        mut limit: ReadLimit,
    ) -> Result<PartitionRead<FetchedBatches>, ErrorCode> {
        if self.cold_bytes.load(Relaxed)
            > self.broker.broker_config().tiering.read_memory_bytes / COLD_MEMORY_DIVISOR
        {
            // The store read starts anyway, so that these records come first in the next fetch.
            limit = ReadLimit { bytes_max: 0, at_least_one_batch: false };
        }
        let read = partition.fetch_cold(self.client.reader, log, request, limit)?;
        self.cold_bytes.fetch_add(read.records.block_bytes, Relaxed);
        Ok(response::cold_read(partition, read))
    }

    /// Whether the response has been sent or the fetch has been cancelled.
    pub(crate) fn is_finished(&self) -> bool {
        self.state.lock().responder.is_none()
    }

    /// Cancels the fetch without a response. Called when the connection closes. A fetch without a session also
    /// removes its registrations for partition notifications; a session retains them.
    pub(crate) fn cancel(&self) {
        let mut state = self.state.lock();
        state.responder = None;
        let watches = state.cell.finish();
        drop(state);
        unwatch(watches);
    }
}

impl FetchHost for &PendingFetch {
    type Partition = Arc<Partition>;
    type Records = FetchedBatches;

    fn now(&self) -> Instant {
        self.broker.clock().mono()
    }

    fn order_reads(&self, reads: &mut [(FetchSlot, FetchPartition)]) {
        if let Some(turns) = &self.client.quota_turns {
            turns.lock().sort(reads);
        }
    }

    fn find(&self, requested: &FetchPartition) -> Result<Arc<Partition>, ErrorCode> {
        let partition = self.broker.partition(Read, topic_ref(&requested.topic), requested.partition.0)?;
        self.client.progress.record_read(self.client.received_at, partition.id().topic_id);
        Ok(partition)
    }

    /// Returns the replica to which the consumer should be redirected: the one in the consumer's rack with the
    /// highest log end offset, like Kafka's `RackAwareReplicaSelector`. Returns `None` if rack-aware selection
    /// is disabled, the consumer has no rack, this broker is in its rack, or no replica there can serve
    /// `offset`.
    fn preferred_replica(&self, partition: &Arc<Partition>, offset: Offset) -> Option<BrokerId> {
        let rack = self.client.rack.as_deref()?;
        if !self.broker.broker_config().is_selector_rack_aware {
            return None;
        }
        let image = self.broker.metadata().image();
        let is_in_rack = |broker: BrokerId| {
            image.broker(broker).is_some_and(|registration| registration.rack.as_deref() == Some(rack))
        };
        if is_in_rack(self.broker.id()) {
            return None;
        }
        let candidates =
            partition.read_replicas(offset).into_iter().filter(|(broker, _)| is_in_rack(*broker));
        candidates.max_by_key(|(_, end)| *end).map(|(broker, _)| broker)
    }

    fn read(
        &mut self,
        partition: &Arc<Partition>,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Result<PartitionRead<FetchedBatches>, ErrorCode> {
        let fetched = partition.fetch_unchecked(from, limit.bytes_max, limit.at_least_one_batch)?;
        if let Some(log) = &fetched.cold
            && self.preferred_replica(partition, from.offset).is_none()
        {
            return self.read_cold(partition, log, (from, fetched.bounds), limit);
        }
        let is_cached = fetched.plan.is_cached();
        let needs_disk = !is_cached || !fetched.plan.is_checked();
        let unchecked = needs_disk
            .then(|| Box::new(UncheckedRead { partition: partition.clone(), from, limit, is_cached }));
        Ok(response::partition_read(partition, fetched, unchecked))
    }
}

impl WaitingFetch for PendingFetch {
    fn advance(&self) {
        Self::advance(self);
    }
}

impl DeadlineHandler for PendingFetch {
    /// Responds with the available records after the fetch has waited `max_wait_ms`, or
    /// `remote.fetch.max.wait.ms` for the object store.
    fn on_deadline(&self, at: Instant) {
        self.step(|cell| cell.expire(at));
    }
}

/// The target to notify when a watched partition has more to read: either a fetch session, whose registrations
/// outlive its requests, or a fetch without a session.
enum FetchWaker {
    Session(SharedFetchSession, (FetchSlot, WatchNumber)),
    Fetch(Weak<PendingFetch>, (FetchSlot, WatchNumber)),
}

impl WakeTarget for FetchWaker {
    fn wake(&self, _index: usize) {
        let waiting = match self {
            Self::Session(session, watch_key) => {
                session.with_cell(|cell| cell.handle_watch_fired(*watch_key))
            }
            Self::Fetch(fetch, watch_key) => {
                fetch.upgrade().and_then(|fetch| fetch.state.lock().cell.handle_watch_fired(*watch_key))
            }
        };
        if let Some(fetch) = waiting.as_ref().and_then(Weak::upgrade) {
            fetch.advance();
        }
    }
}

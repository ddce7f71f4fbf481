//! The shell around a fetch's cell. [`PendingFetch`] locks the cell, reads from the partitions, sets watches
//! and timers, and sends the response.

use super::response::{self, Records, topic_ref};
use super::unchecked::{Checking, Unchecked};
use crate::api::Responder;
use crate::api::authorization::Access;
use crate::api::authorization::Operation::Read;
use crate::partition::{Partition, Waiter, Woken};
use crate::requests::caller::Caller;
use crate::requests::fetches::{Session, WaitingFetch, Watch, unwatch};
use crate::runtime::timers::Timed;

use highwater_core::cell::{
    FetchCell, FetchHome, FetchReply, FetchStep, FetchWanted, PartitionRead, Readable, SessionLock, ToWatch,
};
use highwater_core::fetch::{FetchPartition, ReadLimit, Slot, WatchNumber};
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::replica::{FetchBounds, FetchFrom};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdLog, ReaderId};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Limits the cold data in one fetch response to about the memory for cold reads divided by this number. The
/// client might never read the response, which would pin that memory.
const COLD_MEMORY_SHARE: usize = 4;

/// A fetch request that has not been answered yet. Its connection keeps it alive; watches and timers hold only
/// weak references.
#[derive(Debug)]
pub(crate) struct Pending {
    broker: Access,
    wanted: FetchWanted,
    /// The consumer's rack, if the request names one.
    rack: Option<Arc<str>>,
    caller: Caller,
    reader: ReaderId,
    session: Option<Session>,
    me: Weak<Pending>,
    /// The total size in bytes of the object store blocks that the response references.
    cold_bytes: AtomicUsize,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    cell: FetchCell<Session, Records>,
    /// The responder, or `None` once the response has been sent or the fetch has been cancelled.
    responder: Option<Responder>,
    has_waited_for_store: bool,
}

/// The status of a fetch after a step of its cell. A fetch starts as `Waiting`, and becomes `Finished` when it
/// is answered or cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Waits,
    /// The fetch has been answered or cancelled.
    Over,
}

type Step = FetchStep<Arc<Partition>, Records, Watch>;

impl Pending {
    pub(super) fn new(
        broker: Access,
        home: FetchHome<Session>,
        wanted: FetchWanted,
        rack: Option<Arc<str>>,
        responder: Responder,
        caller: Caller,
        reader: ReaderId,
    ) -> Arc<Self> {
        let session = home.session().cloned();
        let inner = Mutex::new(Inner {
            cell: FetchCell::new(home, wanted),
            responder: Some(responder),
            has_waited_for_store: false,
        });
        Arc::new_cyclic(|me| Self {
            broker,
            wanted,
            rack,
            caller,
            reader,
            session,
            me: me.clone(),
            cold_bytes: AtomicUsize::new(0),
            inner,
        })
    }

    /// Reads the partitions that have updates, and sends the response if the fetch is now satisfied.
    pub(super) fn advance(&self) -> Progress {
        self.step(|cell| cell.advance(&mut &*self, self.me.clone()))
    }

    /// Runs one step of the cell under the lock, and carries out the step's effects after releasing the lock.
    fn step(&self, step: impl FnOnce(&mut FetchCell<Session, Records>) -> Step) -> Progress {
        let mut inner = self.inner.lock();
        if let Some(stopwatch) = inner.responder.as_mut().and_then(Responder::stopwatch) {
            stopwatch.resume();
        }
        let step = step(&mut inner.cell);
        let responder = inner.responder.take_if(|_| step.reply.is_some());
        let progress = if inner.responder.is_some() { Progress::Waits } else { Progress::Over };
        // The client asked to wait for new records, so that wait does not count as latency. A wait for the
        // object store does count.
        inner.has_waited_for_store |= step.expire_at.is_some();
        if !inner.has_waited_for_store
            && let Some(stopwatch) = inner.responder.as_mut().and_then(Responder::stopwatch)
        {
            stopwatch.reset();
        }
        drop(inner);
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
        progress
    }

    /// Registers a watch on a partition. The caller must not hold a lock, because the watch may fire
    /// immediately.
    fn watch(&self, ToWatch { partition, awaited, place }: ToWatch<Arc<Partition>>) {
        let waker = Arc::new(match &self.session {
            Some(session) => Waker::Session(session.clone(), place),
            None => Waker::Fetch(self.me.clone(), place),
        });
        // If the partition has just gone offline, wake the fetch: the next read returns the partition's error.
        let Ok(token) = partition.watch_for(awaited, self.wanted.isolation, Waiter::Fetch(waker.clone(), 0))
        else {
            return waker.wake(0);
        };
        let watch = (Arc::downgrade(&partition), token);
        let needless = match &self.session {
            Some(session) => session.with(|cell| cell.watched(place, watch)),
            None => self.inner.lock().cell.watched(place, watch),
        };
        unwatch(needless);
    }

    pub(super) fn arm_deadline(&self, deadline: Instant) {
        let me: Weak<dyn Timed> = self.me.clone();
        self.broker.timers().arm(deadline, me);
    }

    fn send(&self, responder: Responder, mut reply: FetchReply<Records>) {
        let bytes = reply.answers.iter().flat_map(|(_, outcome)| outcome).map(|read| read.bytes).sum();
        let throttle =
            self.caller.charge_fetch(bytes, responder.handler_throttle(), self.broker.counters(), || {
                reply
                    .answers
                    .iter_mut()
                    .flat_map(|(_, outcome)| outcome)
                    .for_each(|read| read.records = Records::default());
            });
        if self.cold_bytes.load(Relaxed) > 0 {
            let reads = reply.answers.iter_mut().flat_map(|(_, outcome)| outcome);
            self.broker.cold().hand_out(&responder, reads.map(|read| &mut read.records.cold));
        }
        let (broker, isolation) = (&self.broker, self.wanted.isolation);
        if reply.answers.iter().flat_map(|(_, outcome)| outcome).any(|read| read.records.unchecked.is_some())
        {
            broker.reads().submit(Checking {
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
        asked: (FetchFrom, FetchBounds),
        mut limit: ReadLimit,
    ) -> Result<PartitionRead<Records>, ErrorCode> {
        if self.cold_bytes.load(Relaxed)
            > self.broker.broker_config().tiering.read_memory_bytes / COLD_MEMORY_SHARE
        {
            // The store read starts anyway, so that these records come first in the next fetch.
            limit = ReadLimit { bytes_max: 0, at_least_one_batch: false };
        }
        let read = partition.fetch_cold(self.reader, log, asked, limit)?;
        self.cold_bytes.fetch_add(read.records.block_bytes, Relaxed);
        Ok(response::cold_read(partition, read))
    }

    /// Whether the response has been sent or the fetch has been cancelled.
    pub(crate) fn is_over(&self) -> bool {
        self.inner.lock().responder.is_none()
    }

    /// Cancels the fetch and removes its watches. Called when the connection closes.
    pub(crate) fn cancel(&self) {
        let mut inner = self.inner.lock();
        inner.responder = None;
        let watches = inner.cell.end();
        drop(inner);
        unwatch(watches);
    }
}

impl Readable for &Pending {
    type Partition = Arc<Partition>;
    type Records = Records;

    fn now(&self) -> Instant {
        self.broker.clock().mono()
    }

    fn find(&self, wanted: &FetchPartition) -> Result<Arc<Partition>, ErrorCode> {
        self.broker.partition(Read, topic_ref(&wanted.topic), wanted.partition.0)
    }

    /// Returns a preferred read replica in the consumer's rack if this broker is in another rack. Selects the
    /// replica with the highest log end offset, like Kafka's `RackAwareReplicaSelector`.
    fn preferred(&self, partition: &Arc<Partition>, offset: Offset) -> Option<BrokerId> {
        let rack = self.rack.as_deref()?;
        if !self.broker.broker_config().is_selector_rack_aware {
            return None;
        }
        let image = self.broker.metadata().image();
        let is_near = |broker: BrokerId| {
            image.broker(broker).is_some_and(|registration| registration.rack.as_deref() == Some(rack))
        };
        if is_near(self.broker.id()) {
            return None;
        }
        let serving = partition.read_replicas(offset).into_iter().filter(|(broker, _)| is_near(*broker));
        serving.max_by_key(|(_, end)| *end).map(|(broker, _)| broker)
    }

    fn read(
        &mut self,
        partition: &Arc<Partition>,
        from: FetchFrom,
        limit: ReadLimit,
    ) -> Result<PartitionRead<Records>, ErrorCode> {
        let fetched = partition.fetch_unchecked(from, limit.bytes_max, limit.at_least_one_batch)?;
        if let Some(log) = &fetched.cold
            && self.preferred(partition, from.offset).is_none()
        {
            return self.read_cold(partition, log, (from, fetched.bounds), limit);
        }
        let unchecked = (!fetched.plan.is_checked())
            .then(|| Box::new(Unchecked { partition: partition.clone(), from, limit }));
        Ok(response::partition_read(partition, fetched, unchecked))
    }
}

impl WaitingFetch for Pending {
    fn advance(&self) {
        Self::advance(self);
    }
}

impl Timed for Pending {
    /// Responds with the available records after the fetch has waited `max_wait_ms`, or
    /// `remote.fetch.max.wait.ms` for the object store.
    fn due(&self, at: Instant) {
        self.step(|cell| cell.expire(at));
    }
}

/// The target to notify when a partition's watch fires: either a fetch session, whose watches outlive its
/// requests, or a fetch without a session.
enum Waker {
    Session(Session, (Slot, WatchNumber)),
    Fetch(Weak<Pending>, (Slot, WatchNumber)),
}

impl Woken for Waker {
    fn wake(&self, _index: usize) {
        let waiting = match self {
            Self::Session(session, place) => session.with(|cell| cell.fired(*place)),
            Self::Fetch(fetch, place) => {
                fetch.upgrade().and_then(|fetch| fetch.inner.lock().cell.fired(*place))
            }
        };
        if let Some(fetch) = waiting.as_ref().and_then(Weak::upgrade) {
            fetch.advance();
        }
    }
}

//! The shell around a `ShareFetchCell`. It owns the cell's lock and connects the cell to the share partitions,
//! the deadline timer and the client's connection.

use super::response::{self, Records};
use crate::api::authorization::Access;

use crate::api::{Call, Responder};
use crate::partition::Woken;
use crate::requests::caller::Caller;
use crate::runtime::timers::Timed;
use crate::share::{Look, ShareCell, Stored};
use highwater_core::cell::{ShareFetchCell, ShareLeader, ShareWanted};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::TopicPartition;
use highwater_core::share::{AcquireLimits, Acquired, Holder};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::sync::{Arc, Weak};

/// A ShareFetch request that awaits its response. Its connection keeps it alive; share partition cells and
/// timers hold only weak references.
#[derive(Debug)]
pub(crate) struct Pending {
    me: Weak<Self>,
    broker: Access,
    listener: Arc<str>,
    caller: Caller,
    group_id: String,
    wanted: ShareWanted,
    cell: Mutex<ShareFetchCell<Responder>>,
}

impl Pending {
    pub(super) fn new(call: &Call<'_>, group_id: String, wanted: ShareWanted) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            broker: call.broker.clone(),
            listener: call.conn.info.listener.clone(),
            caller: call.caller.clone(),
            group_id,
            wanted,
            cell: Mutex::default(),
        })
    }

    /// Makes the response wait for the result of one partition's acknowledgements. Returns the callback that
    /// delivers that result.
    pub(super) fn expect_acknowledgement(
        &self,
        at: TopicPartition,
    ) -> impl FnOnce(Result<(), ErrorCode>) + Send + use<> {
        self.cell.lock().expect_acknowledgement();
        let me = self.me.clone();
        move |result| {
            let Some(me) = me.upgrade() else { return };
            let is_next = me.cell.lock().acknowledged(at, result);
            if is_next {
                me.advance();
            }
        }
    }

    /// Starts the fetch after all its acknowledgements have been submitted. Returns `true` if the fetch is
    /// already finished; otherwise arms its deadline.
    pub(super) fn start(&self, responder: Responder) -> bool {
        self.cell.lock().start(responder);
        self.advance();
        let is_over = self.is_over();
        if !is_over {
            let me: Weak<dyn Timed> = self.me.clone();
            self.broker.timers().arm(self.wanted.deadline, me);
        }
        is_over
    }

    /// Reads the partitions, and sends the response if the fetch can complete.
    fn advance(&self) {
        let Some((responder, mut answers)) = self.wanted.advance(&mut &*self) else { return };
        let bytes = answers.values().map(|answer| answer.records.size_bytes()).sum();
        let cut = || self.wanted.give_back(&mut &*self, &mut answers);
        let throttle =
            self.caller.charge_fetch(bytes, responder.handler_throttle(), self.broker.counters(), cut);
        answers.values().for_each(|answer| answer.records.count_as_fetched());
        let records = answers.values_mut().flat_map(|answer| &mut answer.records.stored);
        self.broker.cold().hand_out(&responder, records.filter_map(Stored::cold_mut));
        let lock_duration = self.broker.shares().lock_duration(&self.group_id);
        response::send(
            responder,
            &self.broker.metadata().image(),
            &self.listener,
            lock_duration,
            answers,
            throttle,
        );
    }

    /// Whether the response has been sent or the fetch was cancelled.
    pub(crate) fn is_over(&self) -> bool {
        self.cell.lock().is_over()
    }

    /// Stops acquiring records and responds as soon as the acknowledgement results are known. Called when the
    /// member waits for the response to a later request, or has ended its session with that request.
    pub(crate) fn hurry(&self) {
        self.cell.lock().hurry();
        self.advance();
    }

    /// Cancels the fetch because its connection has closed.
    pub(crate) fn cancel(&self) {
        self.cell.lock().cancel();
    }
}

impl ShareLeader for &Pending {
    type Asker = Responder;
    type Look = (Arc<ShareCell>, Look);
    type Records = Records;

    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<Responder>) -> T) -> T {
        step(&mut self.cell.lock())
    }

    fn now(&self) -> Instant {
        self.broker.clock().mono()
    }

    fn look(
        &mut self,
        at: TopicPartition,
        records_max: usize,
        limit: ReadLimit,
    ) -> Result<(Self::Look, usize), ErrorCode> {
        super::may_read(&self.broker, at)?;
        let cell = self.broker.shares().cell(&self.group_id, at)?;
        let look = cell.look(records_max, limit.bytes_max, limit.at_least_one_batch)?;
        let bytes = look.bytes;
        Ok(((cell, look), bytes))
    }

    fn acquire(
        &mut self,
        (cell, look): &Self::Look,
        by: Holder,
        limits: AcquireLimits,
    ) -> (Vec<Acquired>, Records) {
        let (acquired, stored) = cell.acquire(by, look, limits);
        (acquired, Records { stored, traffic: Some(cell.traffic().clone()) })
    }

    fn wait(&mut self, (cell, look): &Self::Look) -> bool {
        cell.wait(self.me.clone(), 0, look)
    }

    fn give_back(&mut self, at: TopicPartition, by: Holder, acquired: Vec<Acquired>) {
        if let Some(cell) = self.broker.shares().known_cell(&self.group_id, at) {
            cell.give_back(by, acquired);
        }
    }
}

impl Woken for Pending {
    fn wake(&self, _index: usize) {
        self.advance();
    }
}

impl Timed for Pending {
    /// Responds with the available records, because `max_wait_ms` has elapsed.
    fn due(&self, _at: Instant) {
        self.advance();
    }
}

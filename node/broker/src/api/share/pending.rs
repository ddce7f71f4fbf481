//! Runs a ShareFetch request until it has its response. `ShareFetchCell` is the state machine that decides when
//! to read and respond; this module owns its lock and connects it to the share partitions, the deadline timer
//! and the client's connection.

use super::response::{self, ShareFetchRecords};
use crate::api::authorization::BrokerAccess;

use crate::api::{RequestCall, Responder};
use crate::partition::WakeTarget;
use crate::requests::caller::Caller;
use crate::runtime::timers::DeadlineHandler;
use crate::share::{AvailableBatches, BatchLocation, ShareCell};
use highwater_core::cell::{ShareFetchCell, ShareFetchHost, ShareFetchParams};
use highwater_core::config::ShareOffsetReset;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::TopicPartition;
use highwater_core::share::{AcquireLimits, AcquiredRange, HolderId};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// A ShareFetch request that awaits its response. Its connection keeps it alive; share partitions and timers
/// hold only weak references.
#[derive(Debug)]
pub(crate) struct PendingShareFetch {
    weak_self: Weak<Self>,
    broker: BrokerAccess,
    listener: Arc<str>,
    caller: Caller,
    group_id: String,
    default_reset: ShareOffsetReset,
    params: ShareFetchParams,
    cell: Mutex<ShareFetchCell<Responder>>,
}

impl PendingShareFetch {
    pub(super) fn new(
        call: &RequestCall<'_>,
        group_id: String,
        default_reset: ShareOffsetReset,
        params: ShareFetchParams,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            weak_self: weak_self.clone(),
            broker: call.broker.clone(),
            listener: call.conn.info.listener.clone(),
            caller: call.caller.clone(),
            group_id,
            default_reset,
            params,
            cell: Mutex::default(),
        })
    }

    /// Makes the response wait for the result of one partition's acknowledgements. Returns the callback that
    /// delivers that result.
    pub(super) fn expect_acknowledgement(
        &self,
        topic_partition: TopicPartition,
    ) -> impl FnOnce(Result<(), ErrorCode>) + Send + use<> {
        self.cell.lock().expect_acknowledgement();
        let fetch = self.weak_self.clone();
        move |result| {
            let Some(fetch) = fetch.upgrade() else { return };
            let should_advance = fetch.cell.lock().complete_acknowledgement(topic_partition, result);
            if should_advance {
                fetch.advance();
            }
        }
    }

    /// Starts the fetch after all its acknowledgements have been submitted. Returns `true` if the fetch is
    /// already finished; otherwise arms its deadline.
    pub(super) fn start(&self, responder: Responder) -> bool {
        self.cell.lock().start(responder);
        self.advance();
        let is_finished = self.is_finished();
        if !is_finished {
            let weak_self: Weak<dyn DeadlineHandler> = self.weak_self.clone();
            self.broker.timers().arm(self.params.deadline, weak_self);
        }
        is_finished
    }

    /// Tries to acquire records from the partitions. If the fetch can complete, charges the fetch quota and
    /// sends the response.
    fn advance(&self) {
        let Some((responder, mut results)) = self.params.advance(&mut &*self) else { return };
        let bytes = results.values().map(|result| result.records.size_bytes()).sum();
        let release_records = || self.params.release_unsent(&mut &*self, &mut results);
        let throttle = self.caller.charge_fetch(
            bytes,
            responder.handler_throttle(),
            self.broker.counters(),
            release_records,
        );
        results.values().for_each(|result| result.records.count_as_fetched());
        let records = results.values_mut().flat_map(|result| &mut result.records.stored);
        self.broker
            .cold_reader()
            .track_response(responder.connection(), records.filter_map(BatchLocation::cold_mut));
        let lock_duration = self.broker.shares().lock_duration(&self.group_id);
        response::send(
            responder,
            &self.broker.metadata().image(),
            &self.listener,
            lock_duration,
            results,
            throttle,
        );
    }

    /// Whether the response has been sent or the fetch was cancelled.
    pub(crate) fn is_finished(&self) -> bool {
        self.cell.lock().is_finished()
    }

    /// Stops acquiring records and responds as soon as the acknowledgement results are known. Called when a
    /// later request on the same connection would otherwise wait behind this fetch, because responses are sent
    /// in request order.
    pub(crate) fn complete_early(&self) {
        self.cell.lock().supersede();
        self.advance();
    }

    /// Cancels the fetch because its connection has closed.
    pub(crate) fn cancel(&self) {
        self.cell.lock().cancel();
    }
}

impl ShareFetchHost for &PendingShareFetch {
    type Requester = Responder;
    type PartitionView = (Arc<ShareCell>, AvailableBatches);
    type Records = ShareFetchRecords;

    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<Responder>) -> T) -> T {
        step(&mut self.cell.lock())
    }

    fn now(&self) -> Instant {
        self.broker.clock().mono()
    }

    fn peek(
        &mut self,
        topic_partition: TopicPartition,
        records_max: usize,
        limit: ReadLimit,
    ) -> Result<(Self::PartitionView, usize), ErrorCode> {
        super::authorize_read(&self.broker, topic_partition)?;
        let cell = self.broker.shares().cell(&self.group_id, topic_partition, self.default_reset)?;
        let view = cell.peek(records_max, limit.bytes_max, limit.at_least_one_batch)?;
        let bytes = view.bytes;
        Ok(((cell, view), bytes))
    }

    fn acquire(
        &mut self,
        (cell, view): &Self::PartitionView,
        holder: HolderId,
        limits: AcquireLimits,
    ) -> (Vec<AcquiredRange>, ShareFetchRecords) {
        let (acquired, stored) = cell.acquire(holder, view, limits);
        (acquired, ShareFetchRecords { stored, traffic: Some(cell.traffic().clone()) })
    }

    fn wait(&mut self, (cell, view): &Self::PartitionView) -> bool {
        cell.wait(self.weak_self.clone(), 0, view)
    }

    fn release_unsent(
        &mut self,
        topic_partition: TopicPartition,
        holder: HolderId,
        acquired: Vec<AcquiredRange>,
    ) {
        if let Some(cell) = self.broker.shares().existing_cell(&self.group_id, topic_partition) {
            cell.return_unsent(holder, acquired);
        }
    }
}

impl WakeTarget for PendingShareFetch {
    fn wake(&self, _index: usize) {
        self.advance();
    }
}

impl DeadlineHandler for PendingShareFetch {
    /// Responds with the available records, because `max_wait_ms` has elapsed.
    fn on_deadline(&self, _at: Instant) {
        self.advance();
    }
}

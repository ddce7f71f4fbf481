//! Has the partitions verify the batches that a connection's consumer does not advance past, because the
//! consumer may have found them corrupt. [`ReaderProgress`] decides which batches those are. Also keeps the
//! connection's entry in the node's [`ReaderRegistry`](crate::requests::readers::ReaderRegistry) up to date.

use super::response::{FetchedBatches, topic_ref};
use crate::api::authorization::BrokerAccess;
use crate::requests::readers::ReaderConnection;
use crate::runtime::timers::DeadlineHandler;
use highwater_core::cell::ClientFetchReply;
use highwater_core::fetch::{
    FetchPartition, ReaderProgress, RecheckCause, STALL_SWEEP_INTERVAL, SentBatches, TopicKey,
};
use highwater_core::ids::{PartitionIndex, TopicId};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// Identifies a partition as the consumer's requests do.
type PartitionKey = (TopicKey, PartitionIndex);

/// Monitors the fetches of one connection. The connection shares it with its pending fetches.
#[derive(Debug)]
pub(crate) struct FetchProgressMonitor {
    broker: BrokerAccess,
    weak_self: Weak<Self>,
    reader: Arc<ReaderConnection>,
    state: Mutex<MonitorState>,
}

#[derive(Debug, Default)]
struct MonitorState {
    progress: ReaderProgress<PartitionKey>,
    is_sweep_scheduled: bool,
}

impl FetchProgressMonitor {
    pub(super) fn new(broker: BrokerAccess, client_id: &str, host: IpAddr) -> Arc<Self> {
        let reader = broker.readers().register(client_id, host);
        Arc::new_cyclic(|weak_self| Self {
            broker,
            weak_self: weak_self.clone(),
            reader,
            state: Mutex::default(),
        })
    }

    /// Records that the connection continues its fetch session.
    pub(super) fn record_incremental_fetch(&self, now: Instant) {
        self.reader.activity.lock().record_incremental_fetch(now);
    }

    /// Records an authorized read of `topic` by a fetch that has arrived at `received_at`.
    pub(super) fn record_read(&self, received_at: Instant, topic: TopicId) {
        self.reader.activity.lock().record_read(received_at, topic);
    }

    /// Records the fetch offsets of a request.
    pub(super) fn record_request(&self, partitions: &[FetchPartition]) {
        let mut state = self.state.lock();
        for requested in partitions {
            state.progress.record_request(&partition_key(requested), requested.fetch_offset);
        }
    }

    /// Records the batches that `reply` sends from local files. The object store's blocks have already been
    /// verified.
    pub(super) fn record_response(&self, reply: &ClientFetchReply<FetchedBatches>) {
        let mut state = self.state.lock();
        let was_sweep_scheduled = state.is_sweep_scheduled;
        let mut suspects = Vec::new();
        for (requested, outcome) in &reply.results {
            let suspect = match outcome {
                Ok(read) if !read.records.regions.is_empty() => {
                    state.is_sweep_scheduled = true;
                    let positions = read.records.file_positions();
                    let batches =
                        SentBatches { offset: requested.fetch_offset, bytes: read.bytes, positions };
                    state.progress.record_response(partition_key(requested), batches)
                }
                Err(ErrorCode::OffsetOutOfRange) => {
                    let previous = state.progress.record_out_of_range(&partition_key(requested));
                    previous.map(|batches| (batches, RecheckCause::AbandonedResponse))
                }
                Ok(_) | Err(_) => None,
            };
            suspects.extend(suspect.map(|suspect| (requested, suspect)));
        }
        let should_schedule_sweep = state.is_sweep_scheduled && !was_sweep_scheduled;
        drop(state);
        if should_schedule_sweep {
            self.schedule_sweep();
        }
        for (requested, (batches, cause)) in suspects {
            self.broker.recheck_batches(topic_ref(&requested.topic), requested.partition.0, batches, cause);
        }
    }

    /// Called when the connection closes. A consumer that finds a corrupt batch often exits.
    pub(crate) fn handle_disconnect(&self) {
        self.broker.readers().unregister(&self.reader);
        let stalled = self.state.lock().progress.finish();
        self.recheck_stalled(stalled);
    }

    fn schedule_sweep(&self) {
        let handler: Weak<dyn DeadlineHandler> = self.weak_self.clone();
        self.broker.timers().arm(self.broker.clock().mono() + STALL_SWEEP_INTERVAL, handler);
    }

    fn recheck_stalled(&self, stalled: Vec<(PartitionKey, SentBatches)>) {
        for ((topic, index), batches) in stalled {
            self.broker.recheck_batches(topic_ref(&topic), index.0, batches, RecheckCause::AbandonedResponse);
        }
    }
}

impl DeadlineHandler for FetchProgressMonitor {
    fn on_deadline(&self, _at: Instant) {
        let mut state = self.state.lock();
        let stalled = state.progress.sweep();
        let needs_sweep = state.progress.needs_sweep();
        state.is_sweep_scheduled = needs_sweep;
        drop(state);
        if needs_sweep {
            self.schedule_sweep();
        }
        self.recheck_stalled(stalled);
    }
}

fn partition_key(requested: &FetchPartition) -> PartitionKey {
    (requested.topic.clone(), requested.partition)
}

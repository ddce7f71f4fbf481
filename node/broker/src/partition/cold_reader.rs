//! Runs the node's [state machine for cold reads](highwater_tier::cold), which are reads of records that exist
//! only in the object store. This module provides its lock, its requests to the store, and its timer.
//!
//! Readers call the machine while they hold a fetch's lock, and waking a fetch needs the same lock. So readers
//! only notify a single task, which carries out all effects.

use super::cold_responses::UnsentResponses;
use crate::runtime::clock::Clock;
use crate::runtime::jobs::JobQueue;
use bytes::Bytes;
use highwater_core::config::TieringConfig;
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use highwater_tier::cold::{ColdGetRequest, ColdReadEffect, ColdReadStats, ColdReads, ColdSettings};
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// When reads from the object store have been blocked on memory for this long, the node frees memory by closing
/// the connections whose responses have been unsent for at least as long.
const MEMORY_STALL_MAX: Duration = Duration::from_secs(5);

/// Reads records that exist only in the object store (cold reads), for all partitions of a node.
#[derive(Debug)]
pub struct ColdReader {
    clock: Clock,
    state: Mutex<ColdReaderState>,
    /// Wakes the `run_cold_reads` task when the state machine for object store reads (`ColdReads`) has new effects to
    /// carry out, or an earlier timeout.
    notifier: Notify,
    unsent: UnsentResponses,
    /// The worker that verifies data received from the store. Verification takes time per byte, and must not
    /// delay other clients.
    verify_jobs: Arc<JobQueue>,
}

#[derive(Debug)]
struct ColdReaderState {
    reads: ColdReads,
    /// The deadline of the timer of the `run_cold_reads` task, which carries out the reads from the object store. `None`
    /// if no timer is set.
    wakes_at: Option<Instant>,
}

impl ColdReader {
    /// Creates the node's reader for records that exist only in the object store. It loads nothing until the
    /// `run_cold_reads` task has started.
    pub(crate) fn new(clock: Clock, config: &TieringConfig) -> Arc<Self> {
        let state = Mutex::new(ColdReaderState {
            reads: ColdReads::new(ColdSettings::from_config(config)),
            wakes_at: None,
        });
        Arc::new(Self {
            clock,
            state,
            notifier: Notify::new(),
            unsent: UnsentResponses::default(),
            verify_jobs: Arc::new(JobQueue::new()),
        })
    }

    /// Returns the worker that verifies downloaded data. The node must start it.
    pub(crate) const fn verify_jobs(&self) -> &Arc<JobQueue> {
        &self.verify_jobs
    }

    /// Returns the statistics of this node's reads from the object store, for operators.
    pub fn stats(&self) -> ColdReadStats {
        self.state.lock().reads.stats()
    }

    /// Runs `step` on `ColdReads`, the state machine for reads from the object store, under its lock. Wakes the
    /// `run_cold_reads` task if the step produced effects or an earlier timeout. No other lock may be acquired inside
    /// `step`.
    pub(crate) fn with_reads<T>(&self, step: impl FnOnce(&mut ColdReads, Instant) -> T) -> T {
        let mut state = self.state.lock();
        let result = step(&mut state.reads, self.clock.mono());
        let is_earlier = state
            .reads
            .next_timeout()
            .is_some_and(|at| state.wakes_at.is_none_or(|scheduled| at < scheduled));
        let should_notify = is_earlier || state.reads.has_effects();
        drop(state);
        if should_notify {
            self.notifier.notify_one();
        }
        result
    }

    /// Starts to track a fetch response with records from the object store that is about to be sent, so that a
    /// client that does not read it can be disconnected to free the memory. See [`UnsentResponses`].
    pub(crate) fn track_response<'a>(
        &self,
        connection: Option<&ReplyQueue>,
        records: impl Iterator<Item = &'a mut Bytes>,
    ) {
        let mut records = records.filter(|bytes| !bytes.is_empty()).peekable();
        if records.peek().is_some()
            && let Some(connection) = connection
        {
            self.unsent.add(self.clock.mono(), connection, records);
        }
    }

    /// Frees memory by disconnecting clients that do not read their responses, if other reads from the object
    /// store have waited for memory for `MEMORY_STALL_MAX`. Returns the number of responses whose connections
    /// were closed.
    pub(crate) fn close_stalled(&self) -> usize {
        let now = self.clock.mono();
        let stall_duration = self.state.lock().reads.memory_stall_duration(now);
        if stall_duration < MEMORY_STALL_MAX {
            0
        } else {
            self.unsent.close_older_than(now - MEMORY_STALL_MAX)
        }
    }

    /// Applies `settings` to the state machine for object store reads, and fires its due timeouts. Returns the
    /// effects that it has produced since the last call, and its next deadline.
    pub(crate) fn poll(&self, settings: ColdSettings) -> (Vec<ColdReadEffect>, Option<Instant>) {
        let mut state = self.state.lock();
        let now = self.clock.mono();
        state.reads.configure(now, settings);
        state.reads.handle_timeout(now);
        #[cfg(sim)]
        state.reads.assert_invariants();
        state.wakes_at = state.reads.next_timeout();
        (state.reads.take_effects(), state.wakes_at)
    }

    /// Waits until the state machine has new effects or an earlier timeout, or until `deadline`.
    pub(crate) async fn wait_for_work(&self, deadline: Option<Instant>) {
        self.clock.before(deadline, self.notifier.notified()).await;
    }

    pub(crate) async fn execute_get(self: Arc<Self>, store: Option<Arc<dyn Store>>, request: ColdGetRequest) {
        let response = match store {
            Some(store) => store.get(&request.object().to_string(), request.range()).await,
            None => Err(StoreError::new(StoreErrorKind::Unavailable, "no object store is set")),
        };
        // The reader owns the job queue, so a queued job must not keep the reader alive.
        let reader = Arc::downgrade(&self);
        self.verify_jobs.submit(move || {
            let loaded = request.decode_response(response);
            if let Some(reader) = reader.upgrade() {
                reader.with_reads(|reads, now| reads.handle_response(now, loaded));
            }
        });
    }
}

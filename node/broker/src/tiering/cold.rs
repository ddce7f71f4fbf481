//! Runs the node's [state machine for cold reads](highwater_tier::cold), which are reads of records that exist
//! only in the object store. This module provides its lock, its requests to the store, and its timer.
//!
//! Readers call the machine while they hold a fetch's lock, and waking a fetch needs the same lock. So readers
//! only notify a single task, which carries out all effects.

use super::bucket::Bucket;
use super::cold_responses::UnsentResponses;
use crate::forward::Responder;
use crate::partition::PartitionShell;
use crate::runtime::clock::Clock;
use crate::runtime::jobs::JobQueue;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::config::TieringConfig;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_tier::cold::{
    ColdGetRequest, ColdReadDamage, ColdReadEffect, ColdReadStats, ColdReads, ColdSettings,
};
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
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
    /// Wakes the `run` task when the state machine for object store reads (`ColdReads`) has new effects to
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
    /// The deadline of the timer of the `run` task, which carries out the reads from the object store. `None`
    /// if no timer is set.
    wakes_at: Option<Instant>,
}

impl ColdReader {
    /// Creates the node's reader for records that exist only in the object store. It loads nothing until the
    /// [`run`] task has started.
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
    /// `run` task if the step produced effects or an earlier timeout. No other lock may be acquired inside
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
        responder: &Responder,
        records: impl Iterator<Item = &'a mut Bytes>,
    ) {
        let mut records = records.filter(|bytes| !bytes.is_empty()).peekable();
        if records.peek().is_some()
            && let Some(connection) = responder.connection()
        {
            self.unsent.add(self.clock.mono(), connection, records);
        }
    }

    /// Frees memory by disconnecting clients that do not read their responses, if other reads from the object
    /// store have waited for memory for `MEMORY_STALL_MAX`. Returns the number of responses whose connections
    /// were closed.
    fn close_stalled(&self) -> usize {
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
    fn poll(&self, settings: ColdSettings) -> (Vec<ColdReadEffect>, Option<Instant>) {
        let mut state = self.state.lock();
        let now = self.clock.mono();
        state.reads.configure(now, settings);
        state.reads.handle_timeout(now);
        #[cfg(sim)]
        state.reads.assert_invariants();
        state.wakes_at = state.reads.next_timeout();
        (state.reads.take_effects(), state.wakes_at)
    }

    async fn execute_get(self: Arc<Self>, store: Option<Arc<dyn Store>>, request: ColdGetRequest) {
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

/// The task that serves reads of records that exist only in the object store. It sends GET requests, wakes the
/// fetches that wait for their results, logs damaged objects and disconnects stalled clients, until it is
/// dropped.
pub(crate) async fn run(shell: Arc<PartitionShell>, bucket: Arc<Bucket>, view: Arc<NodeView>) {
    let cold = &shell.cold;
    loop {
        let (effects, next) = cold.poll(ColdSettings::from_config(&view.broker_config().tiering));
        for effect in effects {
            match effect {
                ColdReadEffect::Get(request) => {
                    let store = bucket.store();
                    if store.is_none() {
                        log_missing_store(&shell);
                    }
                    tokio::spawn(cold.clone().execute_get(store, request));
                }
                ColdReadEffect::ReadsCompleted(partition) => {
                    if let Some(partition) = view.partition_table().get(partition) {
                        partition.wake_store_waiters();
                    }
                }
                ColdReadEffect::Damaged(damage) => {
                    bucket.count_damage();
                    log_damage(&view, &damage);
                }
            }
        }
        log_closed_connections(&shell, cold.close_stalled());
        cold.clock.before(next, cold.notifier.notified()).await;
    }
}

fn log_closed_connections(shell: &PartitionShell, connections: usize) {
    if connections > 0
        && let Some(suppressed) = shell.should_log("stalled cold readers".to_owned())
    {
        tracing::warn!(
            connections,
            suppressed,
            "closed the connections of consumers that did not take their records from the object store, because other reads were waiting \
             for that memory. The consumers will fetch again. Increase highwater.tiering.read.memory.bytes for more memory"
        );
    }
}

/// Logs, with a rate limit, that clients request records that exist only in the object store although this node
/// has no store. A failing store raises its own alarm, but a missing store cannot.
fn log_missing_store(shell: &PartitionShell) {
    if let Some(suppressed) = shell.should_log("cold reads without a store".to_owned()) {
        tracing::error!(
            suppressed,
            "clients request records that exist only in the object store, but this broker has none: check highwater.tiering.url"
        );
    }
}

fn log_damage(view: &NodeView, ColdReadDamage { object, first, next, cause }: &ColdReadDamage) {
    let image = view.image();
    let Some(topic) = image.topic_by_id(object.partition.topic_id) else { return };
    let (first, last) = (first.0, next.0 - 1);
    tracing::error!(
        topic = %topic.name, partition = object.partition.partition.0, %object, first, last, %cause,
        "an object in the store is damaged or missing: offsets {first} to {last} cannot be read until it is restored. \
         Consumers can resume at offset {next}"
    );
}

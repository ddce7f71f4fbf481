//! The leader side of replication: one follower's fetch session, the watches that wake it, and the replies with
//! their batches.
//!
//! The session is served on whichever task has an event: the task of the follower's connection when a fetch
//! arrives, or the session's own task when a watch fires or a wait expires. A watch is a registration at a
//! partition that fires once when the partition has more to read. Watches fire while the partition handles an
//! input, so they only record the partition's slot in the session and notify the session's task.

use super::Replication;
use super::cold::{self, ColdReads};
use super::throttle;
use crate::partition::{Partition, PartitionWaiter, WakeTarget};
use crate::storage::log::{FileRegion, ReadPlan};
use crate::storage::region::FollowerPart;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::cell::{
    self, BatchLoadResult, FollowerRead, ReplicaSessionHost, SessionPartitionRequest,
};
use highwater_core::config::BrokerConfig;
use highwater_core::fetch::{FetchSlot, ReaderProgress, SentBatches, WatchNumber};
use highwater_core::ids::{BrokerEpoch, BrokerId, Token, TopicPartition};
use highwater_core::replica::{
    PartitionFetchReply, REPLICATION_VERSION, ReplicaFetch, ReplicaFetchBody, ReplicaFetchReply,
    ReplicaSessionConfig, SessionRejection,
};
use highwater_core::time::Instant;
use highwater_core::time::from_millis;
use highwater_core::transport::{FRAME_PARTS_MAX, Frame, FrameKind, PayloadPart, TrafficClass};
use highwater_protocol::ErrorCode;
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a reply that would carry only a new high watermark is delayed, in the hope of sending it together
/// with records.
const OFFSETS_LINGER: Duration = Duration::from_millis(5);

/// The reply payload size in bytes from which a follower's session counts as streaming and favours fewer,
/// larger replies.
const STREAMING_BYTES_MIN: u64 = 32 << 10;

/// The reason why a follower's fetch session must read a partition again. The `FetchSlot` identifies the
/// partition within the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionWakeup {
    /// A partition has more for the follower to read. Contains the partition's position in the fetch session,
    /// and the number of the watch (a one-shot registration for updates) that fired.
    WatchFired(FetchSlot, WatchNumber),
    /// A background disk read has completed, so the partition at this position in the fetch session can be read
    /// again. The read was the partition's own, or one that had to complete before its own could start. The
    /// session's registration for new records in the partition is unaffected.
    ColdReadCompleted(FetchSlot),
}

/// The state under a [`FollowerSession`]'s lock.
struct FollowerSessionState {
    cell: cell::ReplicaSessionCell<FollowerWatch>,
    cold: ColdReads,
    progress: ReaderProgress<TopicPartition>,
}

/// Identifies a watch, a fetch session's one-shot registration for updates of a partition, by that partition
/// and a token, so that it can be cancelled.
type FollowerWatch = (Weak<Partition>, Token);

/// Serves all partitions that one follower replicates from this broker.
pub(super) struct FollowerSession {
    replication: Weak<Replication>,
    follower: BrokerId,
    weak_self: Weak<FollowerSession>,
    /// The mutable state of a follower's fetch session. This lock is held while partitions are served, so
    /// callbacks from partitions must not take it; see the implementation of [`WakeTarget`] below.
    state: Mutex<FollowerSessionState>,
    /// The pending notifications of partitions that the fetch session must read again, because they have
    /// updates or a disk read has completed.
    wakeups: Mutex<Vec<SessionWakeup>>,
    /// Whether the last reply to the follower had at least `STREAMING_BYTES_MIN` bytes of payload. If so, the
    /// session's task yields before it replies again, since fewer replies matter more than latency.
    is_streaming: AtomicBool,
    notifier: Notify,
}

/// The read plan for the batches that one partition contributes to a reply.
#[derive(Default)]
struct PlannedBatches {
    plan: ReadPlan,
    /// Whether the record batches that `plan` reads for a follower count against the leader's replication
    /// throttle.
    is_throttled: bool,
}

impl FollowerSession {
    pub(super) fn new(replication: Weak<Replication>, follower: BrokerId, view: &NodeView) -> Arc<Self> {
        let cell = cell::ReplicaSessionCell::new(follower, session_config(&view.broker_config()));
        let state =
            FollowerSessionState { cell, cold: ColdReads::default(), progress: ReaderProgress::default() };
        Arc::new_cyclic(|weak_self| Self {
            replication,
            follower,
            weak_self: weak_self.clone(),
            state: Mutex::new(state),
            wakeups: Mutex::default(),
            is_streaming: AtomicBool::new(false),
            notifier: Notify::new(),
        })
    }

    /// Returns the number of partitions in the follower's session.
    pub(super) fn partition_count(&self) -> usize {
        self.state.lock().cell.session().partition_count()
    }

    /// Resumes the throttled partitions after the throttle's configuration has changed.
    pub(super) fn resume_throttled(&self) {
        self.state.lock().cell.clear_throttling();
        self.notifier.notify_one();
    }

    /// Runs the session's task, which serves the follower after wakeups and timeouts until the node stops.
    pub(super) async fn run(&self) {
        loop {
            let Some(replication) = self.replication.upgrade() else { return };
            let deadline = {
                let mut state = self.state.lock();
                self.advance(&replication, &mut state);
                state.cell.session().next_timeout()
            };
            let clock = replication.clock.clone();
            drop(replication);
            clock.before(deadline, self.notifier.notified()).await;
            if self.is_streaming.load(Relaxed) {
                // Let other producers' batches that have already arrived be appended, so that they join the
                // same reply.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Decodes a follower's fetch, applies it to the follower's session, and replies if a reply is already due.
    /// A fetch that it replaces gets an empty reply. A stale fetch is ignored, and one with an unknown or
    /// oversized session gets `UnknownSession`. Runs on the task of the follower's connection.
    pub(super) fn handle_fetch(&self, frame: &Frame) {
        let Some(replication) = self.replication.upgrade() else { return };
        let Ok(fetch) = ReplicaFetch::decode(frame.version, &frame.header) else {
            tracing::warn!(
                follower = self.follower.0,
                "cannot decode a follower's fetch; does the follower run a newer release?"
            );
            return;
        };
        let mut state = self.state.lock();
        match state.cell.start_fetch(replication.clock.mono(), &fetch) {
            Ok(replaced) => {
                if let Some(sequence) = replaced {
                    let empty_body = ReplicaFetchBody::Partitions(Vec::new());
                    self.reply(&replication, (fetch.session, sequence), empty_body, Vec::new());
                }
                if fetch.sequence == 0 {
                    state.cold.clear();
                }
                fetch.forgotten.iter().for_each(|partition| state.cold.discard(*partition));
                self.advance(&replication, &mut state);
                drop(state);
                // The fetch has a new deadline, which the task must pick up.
                self.notifier.notify_one();
            }
            Err(SessionRejection::Stale) => {}
            Err(rejection @ (SessionRejection::Unknown | SessionRejection::TooLarge)) => {
                drop(state);
                tracing::debug!(
                    follower = self.follower.0,
                    error = rejection.code().name(),
                    "fetch rejected"
                );
                self.reply(
                    &replication,
                    (fetch.session, fetch.sequence),
                    ReplicaFetchBody::UnknownSession,
                    Vec::new(),
                );
            }
        }
    }

    /// Reads the partitions that have updates, and replies to the follower's pending fetch if the session's
    /// state machine decides that a reply is due.
    fn advance(&self, replication: &Replication, state: &mut FollowerSessionState) {
        let Some(view) = replication.view() else { return };
        let FollowerSessionState { cell, cold, progress } = state;
        let mut partitions = LocalSessionHost {
            session: self,
            replication,
            view: &view,
            cold,
            progress,
            is_throttled: false,
            throttled_bytes: 0,
            part_count: 0,
        };
        // Take the wakeups before the loop: in the loop header, the lock would stay held while partitions are
        // read.
        let wakeups = std::mem::take(&mut *self.wakeups.lock());
        for wakeup in wakeups {
            match wakeup {
                SessionWakeup::WatchFired(slot, number) => cell.handle_watch_fired(slot, number),
                SessionWakeup::ColdReadCompleted(slot) => cell.handle_batches_loaded(slot, &mut partitions),
            }
        }
        cell.configure(session_config(&view.broker_config()));
        if let Some(reply) = cell.advance(replication.clock.mono(), &mut partitions) {
            for result in &reply.results {
                if let Some(quota) =
                    replication.throttles.leader.healing_quota(result.partition, self.follower)
                {
                    quota.lock().record(replication.clock.mono(), self.follower, result);
                }
            }
            let fetch_id = (reply.session, reply.sequence);
            self.reply(replication, fetch_id, ReplicaFetchBody::Partitions(reply.results), reply.payload);
        }
    }

    /// Stores the result of a background disk read for a follower, and wakes the session to serve that
    /// partition and those queued behind it. Runs on the worker that did the read.
    fn complete_cold_read(&self, slot: FetchSlot, reply: &PartitionFetchReply, read: io::Result<Bytes>) {
        let queued = self.state.lock().cold.complete(reply, read);
        let mut wakeups = self.wakeups.lock();
        wakeups.push(SessionWakeup::ColdReadCompleted(slot));
        wakeups.extend(queued.into_iter().map(SessionWakeup::ColdReadCompleted));
        drop(wakeups);
        self.notifier.notify_one();
    }

    fn reply(
        &self,
        replication: &Replication,
        (session, sequence): (u64, u64),
        body: ReplicaFetchBody,
        payload: Vec<PayloadPart>,
    ) {
        self.is_streaming
            .store(payload.iter().map(PayloadPart::size).sum::<u64>() >= STREAMING_BYTES_MIN, Relaxed);
        let broker_epoch = replication.view().map_or(BrokerEpoch(-1), |view| view.broker_epoch());
        let reply = ReplicaFetchReply { broker_epoch, session, sequence, body };
        let frame = Frame::new(FrameKind::ReplicaFetchReply, REPLICATION_VERSION, reply.encode());
        if let Err(error) = replication.peers.send_parts(self.follower, TrafficClass::Bulk, frame, payload) {
            // The follower opens a new session when its fetch times out.
            tracing::debug!(follower = self.follower.0, %error, "a reply was not sent");
        }
    }
}

/// Derives the limits of a follower's session (maximum wait and reply sizes) from the broker configuration.
pub fn session_config(settings: &BrokerConfig) -> ReplicaSessionConfig {
    ReplicaSessionConfig {
        wait_max: from_millis(settings.replica_fetch_wait_ms_max),
        offsets_linger: OFFSETS_LINGER,
        partition_bytes_max: settings.replica_fetch_bytes_max,
        response_bytes_max: settings.replica_fetch_response_bytes_max,
    }
}

/// Gives the state machine of a follower's fetch session access to the local partitions during one call of
/// [`FollowerSession::advance`].
struct LocalSessionHost<'a> {
    session: &'a FollowerSession,
    replication: &'a Replication,
    view: &'a Arc<NodeView>,
    cold: &'a mut ColdReads,
    progress: &'a mut ReaderProgress<TopicPartition>,
    /// Whether the partition that is currently being served counts against the leader throttle.
    is_throttled: bool,
    /// The bytes planned for throttled partitions in the current pass over the follower's partitions. They have
    /// not been charged to the leader throttle yet.
    throttled_bytes: usize,
    /// The number of partitions that have added a payload part to the reply.
    part_count: usize,
}

impl ReplicaSessionHost for LocalSessionHost<'_> {
    type Watch = FollowerWatch;
    type Batches = PlannedBatches;
    type Payload = PayloadPart;

    fn start_scan(&mut self, _is_second: bool) -> bool {
        self.throttled_bytes = 0;
        true
    }

    fn throttled_until(&mut self, partition: TopicPartition) -> Option<Instant> {
        let leader_throttle = &self.replication.throttles.leader;
        if let Some(quota) = leader_throttle.healing_quota(partition, self.session.follower) {
            self.is_throttled = false;
            return quota.lock().throttled_until(
                self.replication.clock.mono(),
                partition,
                self.session.follower,
            );
        }
        let is_listed =
            |replica: Arc<Partition>| throttle::is_leader_listed(self.view, &replica.config(), partition);
        self.is_throttled =
            leader_throttle.is_limited() && self.view.partition_table().get(partition).is_some_and(is_listed);
        let is_exempt = || {
            self.view
                .image()
                .partition(partition)
                .is_some_and(|state| !state.can_throttle(self.session.follower))
        };
        if !self.is_throttled || is_exempt() {
            return None;
        }
        leader_throttle.admit(self.replication.clock.mono(), self.throttled_bytes).err()
    }

    fn serve(&mut self, request: &SessionPartitionRequest) -> FollowerRead<PlannedBatches, FollowerWatch> {
        let Some(replica) = self.view.partition_table().get(request.partition) else {
            // The replica may be about to open, or may have been deleted. The follower learns which from its
            // metadata.
            return FollowerRead::rejected(ErrorCode::UnknownTopicId);
        };
        let watch = request.watch.map(|(slot, number)| {
            let waker: Arc<dyn WakeTarget> = Arc::new(SessionWaker(self.session.weak_self.clone(), number));
            PartitionWaiter::Fetch(waker, slot.0 as usize)
        });
        let FollowerRead { outcome, batches: plan, is_size_limited, watch } =
            replica.serve_follower(&request.fetch, request.is_new, request.limit, watch);
        if self.is_throttled {
            self.throttled_bytes += plan.bytes;
        }
        let batches = PlannedBatches { plan, is_throttled: self.is_throttled };
        FollowerRead {
            outcome,
            batches,
            is_size_limited,
            watch: watch.map(|token| (Arc::downgrade(&replica), token)),
        }
    }

    fn load(
        &mut self,
        slot: FetchSlot,
        reply: &PartitionFetchReply,
        batches: PlannedBatches,
    ) -> BatchLoadResult<PayloadPart> {
        if self.part_count == FRAME_PARTS_MAX {
            return BatchLoadResult::ReplyFull;
        }
        match self.load_part(slot, reply, batches.plan) {
            Ok(None) => BatchLoadResult::Pending,
            Ok(Some(part)) => {
                self.part_count += 1;
                let bytes = part.size();
                self.recheck_if_repeated(reply, bytes as usize);
                self.replication.counters.bytes_out.fetch_add(bytes, Relaxed);
                if batches.is_throttled {
                    self.replication.throttles.leader.record(self.replication.clock.mono(), bytes as usize);
                }
                BatchLoadResult::Ready(part, bytes as u32)
            }
            Err(error) => {
                tracing::error!(%error, "a segment cannot be read for a follower");
                BatchLoadResult::Failed(ErrorCode::KafkaStorageError)
            }
        }
    }

    fn unwatch(&mut self, (partition, token): FollowerWatch) {
        if let Some(partition) = partition.upgrade() {
            partition.cancel_wait(token);
        }
    }
}

impl LocalSessionHost<'_> {
    /// Has the partition verify the `bytes` bytes of batches in `reply` if the follower has already fetched
    /// them several times, because it may have found them corrupt.
    fn recheck_if_repeated(&mut self, reply: &PartitionFetchReply, bytes: usize) {
        let batches = SentBatches { offset: reply.offset, bytes, positions: None };
        if let Some((suspect, cause)) = self.progress.record_response(reply.partition, batches)
            && let Some(partition) = self.view.partition_table().get(reply.partition)
        {
            partition.recheck(suspect, cause);
        }
    }

    /// Returns the batches of `plan` as a file range that can be sent without copying, if possible, or else as
    /// bytes from [`LocalSessionHost::read`]. Returns `None` if they are not available until a background disk
    /// read completes.
    fn load_part(
        &mut self,
        slot: FetchSlot,
        reply: &PartitionFetchReply,
        mut plan: ReadPlan,
    ) -> io::Result<Option<PayloadPart>> {
        if reply.can_send_from_file() && plan.is_checked() && plan.is_cached() {
            match FollowerPart::new(plan) {
                Ok(part) => {
                    self.cold.discard(reply.partition);
                    return Ok(Some(PayloadPart::File(Arc::new(part))));
                }
                Err(multi_file_plan) => plan = multi_file_plan,
            }
        }
        Ok(self.read(slot, reply, plan)?.map(PayloadPart::Bytes))
    }

    /// Returns the bytes of `plan` from a completed background read or the page cache. Returns `None` if they
    /// must first be read from disk or verified on a worker, which then wakes the follower's session.
    fn read(
        &mut self,
        slot: FetchSlot,
        reply: &PartitionFetchReply,
        plan: ReadPlan,
    ) -> io::Result<Option<Bytes>> {
        if let Some(read) = self.cold.take(reply) {
            // This is a new plan, and the current reply may have less space than the one for which the read was
            // started.
            return read.map(|bytes| Some(bytes.slice(..bytes.len().min(plan.bytes))));
        }
        let needs_load = plan.needs_stepwise_load();
        if !needs_load
            && plan.is_checked()
            && let Some(bytes) =
                self.replication.buffers.fill_buffer(plan.bytes, |bytes| cold::read_cached(&plan, bytes))?
            && !plan.is_invalidated()
        {
            return Ok(Some(bytes));
        }
        let bytes_max = self.view.broker_config().replica_fetch_response_bytes_max;
        if self.cold.try_start(slot, reply, plan.bytes, usize::try_from(bytes_max).unwrap_or(0)) {
            let (weak_self, reply) = (self.session.weak_self.clone(), *reply);
            let replica = self.view.partition_table().get(reply.partition);
            self.replication.cold_reads.submit(move || {
                if needs_load {
                    // The check or the read reports any error.
                    let _ = plan.regions.iter().try_for_each(FileRegion::load);
                }
                let read = match plan.check() {
                    Ok(()) => plan.read().and_then(|bytes| match plan.is_invalidated() {
                        true => Err(io::Error::other("the log was truncated during the read")),
                        false => Ok(bytes),
                    }),
                    Err(error) => {
                        if let Some(replica) = replica {
                            replica.handle_read_error(&error);
                        }
                        Err(io::Error::other(error))
                    }
                };
                if let Some(session) = weak_self.upgrade() {
                    session.complete_cold_read(slot, &reply, read);
                }
            });
        }
        Ok(None)
    }
}

/// Wakes a follower's fetch session when a partition that it watches has more to read. The `WatchNumber`
/// distinguishes this registration from the session's earlier ones for the partition. The partition may call
/// the waker while the session's state is locked.
struct SessionWaker(Weak<FollowerSession>, WatchNumber);

impl WakeTarget for SessionWaker {
    #[allow(clippy::cast_possible_truncation, reason = "made from a 32-bit slot")]
    fn wake(&self, index: usize) {
        if let Some(session) = self.0.upgrade() {
            session.wakeups.lock().push(SessionWakeup::WatchFired(FetchSlot(index as u32), self.1));
            session.notifier.notify_one();
        }
    }
}

//! The leader side of replication: one follower's fetch session, the watches that wake it, and the replies with
//! their batches.
//!
//! The session is served on whichever task has an event: the task of the follower's connection when a fetch
//! arrives, or the session's own task when a watch fires or a wait expires. Watches fire inside the steps of
//! other cells, so they only record a slot and notify the session's task.

use super::Replication;
use super::cold::{self, ColdReads};
use super::throttle;
use crate::partition::{Partition, Waiter, Woken};
use crate::storage::log::ReadPlan;
use crate::storage::region::FollowerPart;
use crate::view::View;
use bytes::Bytes;
use highwater_core::cell::{self, Ask, Leader, Loaded, Served};
use highwater_core::config::BrokerConfig;
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{Slot, WatchNumber};
use highwater_core::ids::{BrokerEpoch, BrokerId, Token, TopicPartition};
use highwater_core::replica::{
    PartitionAnswer, REPLICATION_VERSION, ReplicaFetch, ReplicaFetchBody, ReplicaFetchReply, SessionConfig,
    SessionRefusal,
};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_core::time::from_millis;
use highwater_core::transport::{Class, FRAME_PARTS_MAX, Frame, FrameKind, Part};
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

/// The reason why the session must read a partition's slot again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum News {
    /// The watch with this number has fired at the slot's partition.
    Fired(Slot, WatchNumber),
    /// A cold read has completed, either for this slot or for one that it was queued after. The slot's watch is
    /// unaffected.
    Read(Slot),
}

/// The state under a [`FollowerSession`]'s lock.
struct State {
    cell: cell::SessionCell<Watch>,
    cold: ColdReads,
}

/// Identifies a registered watch by its partition and its token, so that it can be removed.
type Watch = (Weak<Partition>, Token);

/// Serves all partitions that one follower replicates from this broker.
pub(super) struct SessionCell {
    hub: Weak<Replication>,
    follower: BrokerId,
    me: Weak<SessionCell>,
    /// The session's state. This lock is held while partitions are served, so callbacks from partitions must
    /// not take it; see the implementation of [`Woken`] below.
    state: Mutex<State>,
    /// The pending wakeups, which name the slots to read again.
    woken: Mutex<Vec<News>>,
    /// Whether the last reply was large. If so, the task yields before it replies, since fewer replies matter
    /// more than latency.
    is_streaming: AtomicBool,
    bell: Notify,
}

/// The read plan for the batches that one partition contributes to a reply.
#[derive(Default)]
struct Batches {
    plan: ReadPlan,
    /// Whether the batches count against the leader throttle.
    is_throttled: bool,
}

impl SessionCell {
    pub(super) fn new(hub: Weak<Replication>, follower: BrokerId, view: &View) -> Arc<Self> {
        let cell = cell::SessionCell::new(follower, session_config(&view.broker_config()));
        let state = State { cell, cold: ColdReads::default() };
        Arc::new_cyclic(|me| Self {
            hub,
            follower,
            me: me.clone(),
            state: Mutex::new(state),
            woken: Mutex::default(),
            is_streaming: AtomicBool::new(false),
            bell: Notify::new(),
        })
    }

    /// Returns the number of partitions in the follower's session.
    pub(super) fn partitions(&self) -> usize {
        self.state.lock().cell.session().partitions()
    }

    /// Resumes the throttled partitions after the throttle's configuration has changed.
    pub(super) fn unhold(&self) {
        self.state.lock().cell.unhold();
        self.bell.notify_one();
    }

    /// Runs the session's task, which serves the follower after wakeups and timeouts until the node stops.
    pub(super) async fn run(&self) {
        loop {
            let Some(hub) = self.hub.upgrade() else { return };
            let next = {
                let mut state = self.state.lock();
                self.advance(&hub, &mut state);
                state.cell.session().next_timeout()
            };
            let clock = hub.clock.clone();
            drop(hub);
            clock.before(next, self.bell.notified()).await;
            if self.is_streaming.load(Relaxed) {
                // Let other producers' batches that have already arrived be appended, so that they join the
                // same reply.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Handles a fetch from the follower. Runs on the task of the follower's connection.
    pub(super) fn received(&self, frame: &Frame) {
        let Some(hub) = self.hub.upgrade() else { return };
        let Ok(fetch) = ReplicaFetch::decode(frame.version, &frame.header) else {
            tracing::warn!(
                follower = self.follower.0,
                "cannot decode a follower's fetch; does the follower run a newer release?"
            );
            return;
        };
        let mut state = self.state.lock();
        match state.cell.begin(hub.clock.mono(), &fetch) {
            Ok(replaced) => {
                if let Some(sequence) = replaced {
                    let nothing = ReplicaFetchBody::Answers(Vec::new());
                    self.reply(&hub, (fetch.session, sequence), nothing, Vec::new());
                }
                if fetch.sequence == 0 {
                    state.cold.clear();
                }
                fetch.forgotten.iter().for_each(|partition| state.cold.forget(*partition));
                self.advance(&hub, &mut state);
                drop(state);
                // The fetch has a new deadline, which the task must pick up.
                self.bell.notify_one();
            }
            Err(SessionRefusal::Stale) => {}
            Err(refusal @ (SessionRefusal::Unknown | SessionRefusal::TooLarge)) => {
                drop(state);
                tracing::debug!(follower = self.follower.0, error = refusal.code().name(), "fetch rejected");
                self.reply(
                    &hub,
                    (fetch.session, fetch.sequence),
                    ReplicaFetchBody::UnknownSession,
                    Vec::new(),
                );
            }
        }
    }

    /// Reads the partitions that have updates, and replies to the pending fetch if the machine decides that a
    /// reply is due.
    fn advance(&self, hub: &Replication, state: &mut State) {
        let Some(view) = hub.view() else { return };
        let State { cell, cold } = state;
        let mut partitions = Partitions {
            session: self,
            hub,
            view: &view,
            cold,
            is_throttled: false,
            throttled_bytes: 0,
            parts: 0,
        };
        // Take the wakeups before the loop: in the loop header, the lock would stay held while partitions are
        // read.
        let woken = std::mem::take(&mut *self.woken.lock());
        for news in woken {
            match news {
                News::Fired(slot, number) => cell.fired(slot, number),
                News::Read(slot) => cell.loaded(slot, &mut partitions),
            }
        }
        cell.configure(session_config(&view.broker_config()));
        if let Some(reply) = cell.advance(hub.clock.mono(), &mut partitions) {
            let waiting = (reply.session, reply.sequence);
            self.reply(hub, waiting, ReplicaFetchBody::Answers(reply.answers), reply.payload);
        }
    }

    /// Stores the result of a cold read and wakes the session. Runs on the reader's thread.
    fn has_read(&self, slot: Slot, answer: &PartitionAnswer, read: io::Result<Bytes>) {
        let waited = self.state.lock().cold.done(answer, read);
        let mut woken = self.woken.lock();
        woken.push(News::Read(slot));
        woken.extend(waited.into_iter().map(News::Read));
        drop(woken);
        self.bell.notify_one();
    }

    fn reply(
        &self,
        hub: &Replication,
        (session, sequence): (u64, u64),
        body: ReplicaFetchBody,
        payload: Vec<Part>,
    ) {
        self.is_streaming.store(payload.iter().map(Part::size).sum::<u64>() >= STREAMING_BYTES_MIN, Relaxed);
        let broker_epoch = hub.view().map_or(BrokerEpoch(-1), |view| view.broker_epoch());
        let reply = ReplicaFetchReply { broker_epoch, session, sequence, body };
        let frame = Frame::new(FrameKind::ReplicaFetchReply, REPLICATION_VERSION, reply.encode());
        if let Err(error) = hub.peers.send_parts(self.follower, Class::Bulk, frame, payload) {
            // The follower opens a new session when its fetch times out.
            tracing::debug!(follower = self.follower.0, %error, "a reply was not sent");
        }
    }
}

/// Derives the limits of a follower's session (maximum wait and reply sizes) from the broker configuration.
pub fn session_config(settings: &BrokerConfig) -> SessionConfig {
    SessionConfig {
        wait_max: from_millis(settings.replica_fetch_wait_ms_max),
        offsets_linger: OFFSETS_LINGER,
        partition_bytes_max: settings.replica_fetch_bytes_max,
        response_bytes_max: settings.replica_fetch_response_bytes_max,
    }
}

/// Gives a follower's session machine access to the local partitions during one call of
/// [`FollowerSession::advance`].
struct Partitions<'a> {
    session: &'a SessionCell,
    hub: &'a Replication,
    view: &'a Arc<View>,
    cold: &'a mut ColdReads,
    /// Whether the partition that is currently being served counts against the leader throttle.
    is_throttled: bool,
    /// The bytes planned for throttled partitions in the current scan.
    throttled_bytes: usize,
    /// The number of partitions that have added a payload part to the reply.
    parts: usize,
}

impl Leader for Partitions<'_> {
    type Watch = Watch;
    type Batches = Batches;
    type Payload = Part;

    fn begin_look(&mut self, _is_second: bool) -> bool {
        self.throttled_bytes = 0;
        true
    }

    fn held_until(&mut self, partition: TopicPartition) -> Option<Instant> {
        let leading = &self.hub.throttles.leading;
        let is_listed =
            |replica: Arc<Partition>| throttle::is_leader_listed(self.view, &replica.config(), partition);
        self.is_throttled =
            leading.is_limited() && self.view.partition_table().get(partition).is_some_and(is_listed);
        if !self.is_throttled || throttle::is_in_sync(self.view, partition, self.session.follower) {
            return None;
        }
        leading.admit(self.hub.clock.mono(), self.throttled_bytes).err()
    }

    fn serve(&mut self, ask: &Ask) -> Served<Batches, Watch> {
        let Some(replica) = self.view.partition_table().get(ask.partition) else {
            // The replica may be about to open, or may have been deleted. The follower learns which from its
            // metadata.
            return Served::refused(ErrorCode::UnknownTopicId);
        };
        let watch = ask.watch.map(|(slot, number)| {
            let waker: Arc<dyn Woken> = Arc::new(Waker(self.session.me.clone(), number));
            Waiter::Fetch(waker, slot.0 as usize)
        });
        let Served { outcome, batches: plan, is_cut, watch } =
            replica.serve_follower(&ask.fetch, ask.is_new, ask.limit, watch);
        if self.is_throttled {
            self.throttled_bytes += plan.bytes;
        }
        let batches = Batches { plan, is_throttled: self.is_throttled };
        Served { outcome, batches, is_cut, watch: watch.map(|token| (Arc::downgrade(&replica), token)) }
    }

    fn load(&mut self, slot: Slot, answer: &PartitionAnswer, batches: Batches) -> Loaded<Part> {
        if self.parts == FRAME_PARTS_MAX {
            return Loaded::Full;
        }
        match self.part(slot, answer, batches.plan) {
            Ok(None) => Loaded::Later,
            Ok(Some(part)) => {
                self.parts += 1;
                let bytes = part.size();
                self.hub.counters.bytes_out.fetch_add(bytes, Relaxed);
                if batches.is_throttled {
                    self.hub.throttles.leading.record(self.hub.clock.mono(), bytes as usize);
                }
                Loaded::Now(part, bytes as u32)
            }
            Err(error) => {
                tracing::error!(%error, "a segment cannot be read for a follower");
                Loaded::Failed(ErrorCode::KafkaStorageError)
            }
        }
    }

    fn unwatch(&mut self, (partition, token): Watch) {
        if let Some(partition) = partition.upgrade() {
            partition.forget(token);
        }
    }
}

impl Partitions<'_> {
    /// Returns the batches of `plan` as a file range that can be sent without copying, if possible, or else as
    /// bytes from [`LocalSessionHost::read`].
    fn part(&mut self, slot: Slot, answer: &PartitionAnswer, mut plan: ReadPlan) -> io::Result<Option<Part>> {
        if answer.may_be_sent_from_file() && plan.is_checked() {
            match FollowerPart::new(plan) {
                Ok(part) => {
                    self.cold.forget(answer.partition);
                    return Ok(Some(Part::File(Arc::new(part))));
                }
                Err(in_several_files) => plan = in_several_files,
            }
        }
        Ok(self.read(slot, answer, plan)?.map(Part::Bytes))
    }

    /// Returns the bytes of `plan` from a completed cold read or the page cache. Returns `None` if they must
    /// first be read from disk or verified on a worker, which then wakes the session.
    fn read(&mut self, slot: Slot, answer: &PartitionAnswer, plan: ReadPlan) -> io::Result<Option<Bytes>> {
        if let Some(read) = self.cold.take(answer) {
            // This is a new plan, and the current reply may have less space than the one for which the read was
            // started.
            return read.map(|bytes| Some(bytes.slice(..bytes.len().min(plan.bytes))));
        }
        if plan.is_checked()
            && let Some(bytes) =
                self.hub.buffers.filled(plan.bytes, |bytes| cold::read_cached(&plan, bytes))?
            && !plan.is_void()
        {
            return Ok(Some(bytes));
        }
        let bytes_max = self.view.broker_config().replica_fetch_response_bytes_max;
        if self.cold.begin(slot, answer, plan.bytes, usize::try_from(bytes_max).unwrap_or(0)) {
            let (me, answer) = (self.session.me.clone(), *answer);
            let replica = self.view.partition_table().get(answer.partition);
            self.hub.cold.submit(move || {
                let read = match plan.check() {
                    Ok(()) => plan.read().and_then(|bytes| match plan.is_void() {
                        true => Err(io::Error::other("the log was cut while it was read")),
                        false => Ok(bytes),
                    }),
                    Err(error) => {
                        if let Some(replica) = replica {
                            replica.read_failed(&error);
                        }
                        Err(io::Error::other(error))
                    }
                };
                if let Some(session) = me.upgrade() {
                    session.has_read(slot, &answer, read);
                }
            });
        }
        Ok(None)
    }
}

/// Wakes a follower's session when a watch fires. Runs inside a partition's delivery, possibly while the
/// session's state is locked.
struct Waker(Weak<SessionCell>, WatchNumber);

impl Woken for Waker {
    #[allow(clippy::cast_possible_truncation, reason = "made from a 32-bit slot")]
    fn wake(&self, index: usize) {
        if let Some(session) = self.0.upgrade() {
            session.woken.lock().push(News::Fired(Slot(index as u32), self.1));
            session.bell.notify_one();
        }
    }
}

//! The leader's cell for one follower's fetch session. It tracks which partitions have updates for the
//! follower, owns the watches that wake the session, and builds the replies.
//!
//! ```text
//!  fetch ──▶ start ─┐                                  ┌─▶ nothing to read: leave a watch on the partition
//!  watch ──▶ fired ─┼─▶ advance ──▶ serve each partition ─▶ enough? ──▶ load batches ──▶ reply
//!  time ────────────┘                                  └─▶ over a quota: throttled, and read later
//! ```
//!
//! The host provides a [`ReplicaSessionHost`], which accesses the partitions, each under its own lock, and
//! loads their batches.

use super::Served;
use crate::error_code::ErrorCode;
use crate::fetch::{Budget, ReadLimit, Slot, SlotWatches, WatchNumber};
use crate::ids::{BrokerId, TopicPartition};
use crate::replica::{
    Dirty, FetchOutcome, FollowerFetch, Look, PartitionAnswer, ReplicaFetch, ReplicaSession, SessionConfig,
    SessionRefusal, Told, Weighed,
};
use crate::time::Instant;

/// A replica session's request to read one partition for its follower.
#[derive(Clone, Copy, Debug)]
pub struct Ask {
    pub partition: TopicPartition,
    /// The follower's identity and fetch position.
    pub fetch: FollowerFetch,
    /// Whether the partition has yet to record this fetch position as the follower's progress.
    pub is_new: bool,
    /// The size limit of the read.
    pub limit: ReadLimit,
    /// The slot and number of a watch to register if there is nothing to read. `None` if no new watch is
    /// needed.
    pub watch: Option<(Slot, WatchNumber)>,
}

/// The result of loading one partition's batches for a reply to a follower.
#[derive(Debug)]
pub enum Loaded<P> {
    /// The loaded batches, and their size in bytes.
    Now(P, u32),
    /// A disk read has started. The host calls [`ReplicaSessionCell::handle_batches_loaded`] when it completes.
    Later,
    /// The reply has reached its size limit, so the batches must wait for the next reply.
    Full,
    /// The batches cannot be read.
    Failed(ErrorCode),
}

/// The interface through which a replica session reads the partitions that this broker leads.
pub trait Leader {
    /// The handle that removes a watch from a partition.
    type Watch;
    /// The location of batches that are not loaded yet.
    type Batches: Default;
    /// The loaded batches of one partition.
    type Payload;

    /// Called before each scan of the session's partitions. `is_second` is set when one `advance` call scans
    /// again. Return `false` to yield to other work, and call [`ReplicaSessionCell::advance`] again later.
    fn begin_look(&mut self, is_second: bool) -> bool;

    /// Returns the time until which the replication quota withholds this partition's records from the follower
    /// (KIP-73), or `None` if it is not throttled. Called before each [`ReplicaSessionHost::serve`].
    fn held_until(&mut self, partition: TopicPartition) -> Option<Instant>;

    /// Plans the read of one partition for the follower.
    fn serve(&mut self, ask: &Ask) -> Served<Self::Batches, Self::Watch>;

    /// Loads the batches that a partition's fetch result announces.
    fn load(&mut self, slot: Slot, answer: &PartitionAnswer, batches: Self::Batches)
    -> Loaded<Self::Payload>;

    /// Removes a watch from its partition.
    fn unwatch(&mut self, watch: Self::Watch);
}

/// A leader's reply to a follower's fetch.
#[derive(Debug)]
pub struct SessionReply<P> {
    /// The id of the session to which the fetch belongs.
    pub session: u64,
    /// The sequence number of the fetch within its session.
    pub sequence: u64,
    /// The fetch results of the partitions that have updates for the follower.
    pub answers: Vec<PartitionAnswer>,
    /// The batches of each result that has any, in the order of the results.
    pub payload: Vec<P>,
}

/// The leader's session for all partitions that one follower replicates from this broker. `W` is the handle
/// that removes a watch.
#[derive(Debug)]
pub struct SessionCell<W> {
    follower: BrokerId,
    session: ReplicaSession,
    /// The handle of the registered watch for each armed slot.
    watches: SlotWatches<Slot, W>,
}

impl<W> SessionCell<W> {
    /// Creates the cell for `follower`. The follower's first fetch opens the session.
    pub fn new(follower: BrokerId, config: SessionConfig) -> Self {
        Self { follower, session: ReplicaSession::new(config), watches: SlotWatches::default() }
    }

    /// Returns the session's state, which includes the partitions that the follower replicates.
    pub const fn session(&self) -> &ReplicaSession {
        &self.session
    }

    /// Applies new settings to the session.
    pub fn configure(&mut self, config: SessionConfig) {
        self.session.configure(config);
    }

    /// Accepts a follower's fetch; see [`ReplicaSession::begin`]. Call [`ReplicaSessionCell::advance`]
    /// afterwards, which may reply to it.
    pub fn begin(&mut self, now: Instant, fetch: &ReplicaFetch) -> Result<Option<u64>, SessionRefusal> {
        self.session.begin(now, fetch)
    }

    /// Releases all throttled partitions, because the replication quota has changed.
    pub fn unhold(&mut self) {
        self.session.release_all_held();
    }

    /// Marks the slot of a fired watch to be read again. Ignores a stale watch, whose slot may have been
    /// reused.
    pub fn fired(&mut self, slot: Slot, number: WatchNumber) {
        if self.watches.fired(slot, number) {
            self.session.wake(slot);
        }
    }

    /// Handles a completed disk read: removes the slot's watch, and marks the slot to be read again, which
    /// registers a new watch if needed.
    pub fn loaded(&mut self, slot: Slot, host: &mut impl Leader<Watch = W>) {
        self.unwatch(slot, host);
        self.session.wake(slot);
    }

    fn unwatch(&mut self, slot: Slot, host: &mut impl Leader<Watch = W>) {
        if let Some(watch) = self.watches.take(slot) {
            host.unwatch(watch);
        }
    }

    /// Removes the watches of partitions that have left the session.
    fn release(&mut self, host: &mut impl Leader<Watch = W>) {
        for slot in self.session.take_released() {
            self.unwatch(slot, host);
        }
    }

    /// Reads the partitions that have updates. Returns the reply to the waiting fetch if there is enough to
    /// send or its deadline has passed.
    pub fn advance<H: Leader<Watch = W>>(
        &mut self,
        now: Instant,
        host: &mut H,
    ) -> Option<SessionReply<H::Payload>> {
        self.release(host);
        let (session, sequence) = self.session.waiting()?;
        self.session.release_held(now);
        let mut is_second = false;
        let found = loop {
            if !host.begin_look(is_second) {
                return None;
            }
            let look = self.look(host);
            match self.session.weigh(now, look) {
                Weighed::Wait => return None,
                Weighed::LookAgain => is_second = true,
                Weighed::Reply(found) => break found,
            }
        };
        let (answers, payload) = self.answers(host, found);
        if answers.is_empty() && !self.session.is_due(now) {
            return None; // all available batches are still being read from disk
        }
        self.session.replied();
        self.release(host);
        #[cfg(any(debug_assertions, sim))]
        self.session.assert_invariants();
        Some(SessionReply { session, sequence, answers, payload })
    }

    /// Plans a read of every partition that may have updates for the follower.
    fn look<H: Leader<Watch = W>>(&mut self, host: &mut H) -> Look<H::Batches> {
        let mut look = Look::default();
        let mut budget = Budget::new(self.session.response_bytes_max(), usize::MAX);
        let (broker, broker_epoch) = (self.follower, self.session.broker_epoch());
        for Dirty { slot, partition, position, is_new } in self.session.take_dirty() {
            let held_until = host.held_until(partition);
            if held_until.is_none() {
                self.session.unhold(slot);
            }
            // A throttled partition reports only its offsets. It needs no watch, because it is read again when
            // the throttle ends.
            let limit = match held_until {
                None => budget.limit(self.session.partition_bytes_max()),
                Some(_) => ReadLimit { bytes_max: 0, at_least_one_batch: false },
            };
            let wants_watch = held_until.is_none() && !self.session.is_armed(slot);
            let number = self.watches.number();
            let watch = wants_watch.then_some((slot, number));
            let fetch = FollowerFetch { broker, broker_epoch, position };
            let served = host.serve(&Ask { partition, fetch, is_new, limit, watch });
            if let Some(watch) = served.watch {
                self.session.arm(slot);
                self.watches.insert(slot, number, watch);
            }
            if let Some(until) = held_until {
                self.session.hold(slot, until);
            }
            if let FetchOutcome::Data { bytes, .. } = served.outcome {
                budget.spend(bytes as usize);
            }
            let answer = PartitionAnswer {
                partition,
                leader_epoch: position.leader_epoch,
                offset: position.offset,
                last_epoch: position.last_epoch,
                outcome: served.outcome,
            };
            let is_cut = served.is_cut && held_until.is_none();
            self.session.found(&mut look, Told { slot, answer, is_cut, with: served.batches });
        }
        look
    }

    /// Loads the batches for `updates`, and returns the results that are new to the follower, with their
    /// batches. Partitions whose batches are not in memory are left for a later reply.
    fn answers<H: Leader<Watch = W>>(
        &mut self,
        host: &mut H,
        found: Vec<Told<H::Batches>>,
    ) -> (Vec<PartitionAnswer>, Vec<H::Payload>) {
        let (mut answers, mut payload) = (Vec::with_capacity(found.len()), Vec::new());
        let mut is_full = false;
        for Told { slot, mut answer, is_cut, with } in found {
            if let FetchOutcome::Data { bytes: 1.., high_watermark, log_start } = answer.outcome {
                match host.load(slot, &answer, with) {
                    Loaded::Now(batches, bytes) => {
                        answer.outcome = FetchOutcome::Data { bytes, high_watermark, log_start };
                        payload.push(batches);
                    }
                    Loaded::Later => {
                        self.session.arm(slot);
                        continue;
                    }
                    Loaded::Full => {
                        is_full = true; // sent with the next reply
                        continue;
                    }
                    Loaded::Failed(code) => answer.outcome = FetchOutcome::refused(code),
                }
            }
            if self.session.answer(slot, &answer, is_cut) {
                answers.push(answer);
            }
        }
        if is_full {
            self.session.retake();
        }
        (answers, payload)
    }
}

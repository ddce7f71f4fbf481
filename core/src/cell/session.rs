//! The cell of a follower's session: which partitions have news for it, the watches that wake it, and its replies.
//!
//! ```text
//!  fetch ──▶ begin ─┐                                  ┌─▶ nothing to read: a watch stays at the partition
//!  watch ──▶ fired ─┼─▶ advance ──▶ serve each partition ─▶ weigh ──▶ load batches ──▶ reply
//!  time ────────────┘                                  └─▶ over a quota: held, and read later
//! ```
//!
//! The host lends a [`Leader`], which reaches the partitions, each behind its own lock, and loads their batches.

use super::Served;
use crate::error_code::ErrorCode;
use crate::fetch::{Budget, ReadLimit, Slot, SlotWatches, WatchNumber};
use crate::ids::{BrokerId, TopicPartition};
use crate::replica::{
    Dirty, FetchOutcome, FollowerFetch, Look, PartitionAnswer, ReplicaFetch, ReplicaSession, SessionConfig,
    SessionRefusal, Told, Weighed,
};
use crate::time::Instant;

/// What a session asks of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Ask {
    pub partition: TopicPartition,
    /// Who asks, and where that stands.
    pub fetch: FollowerFetch,
    /// The partition has not taken this position yet.
    pub is_new: bool,
    /// The most that it may give.
    pub limit: ReadLimit,
    /// A watch is to be left behind if there is nothing to read: for this place, in this setting.
    pub watch: Option<(Slot, WatchNumber)>,
}

/// What became of an answer's batches.
#[derive(Debug)]
pub enum Loaded<P> {
    /// They are here, so many bytes.
    Now(P, u32),
    /// The device is asked for them. [`SessionCell::loaded`] tells when they can be had.
    Later,
    /// The reply has no room left.
    Full,
    /// They cannot be read.
    Failed(ErrorCode),
}

/// The partitions of a leader, as its sessions use them.
pub trait Leader {
    /// What removes a watch.
    type Watch;
    /// Where batches lie.
    type Batches: Default;
    /// The batches of one answer.
    type Payload;

    /// A look over the partitions begins; the second one if `is_second`. With `false` others have their turn first:
    /// [`SessionCell::advance`] is to be called again.
    fn begin_look(&mut self, is_second: bool) -> bool;

    /// Until when the follower is to have nothing of a partition (KIP-73). Asked before each [`Leader::serve`].
    fn held_until(&mut self, partition: TopicPartition) -> Option<Instant>;

    /// Asks a partition what it has.
    fn serve(&mut self, ask: &Ask) -> Served<Self::Batches, Self::Watch>;

    /// Loads the batches of an answer.
    fn load(&mut self, slot: Slot, answer: &PartitionAnswer, batches: Self::Batches)
    -> Loaded<Self::Payload>;

    /// Removes a watch.
    fn unwatch(&mut self, watch: Self::Watch);
}

/// A reply to a follower's fetch.
#[derive(Debug)]
pub struct SessionReply<P> {
    /// The session of the fetch.
    pub session: u64,
    /// Its number there.
    pub sequence: u64,
    /// What partitions have for the follower.
    pub answers: Vec<PartitionAnswer>,
    /// The batches of each answer that has some.
    pub payload: Vec<P>,
}

/// Everything that one follower copies from here. `W` is what removes a watch.
#[derive(Debug)]
pub struct SessionCell<W> {
    follower: BrokerId,
    session: ReplicaSession,
    /// Where each armed slot's watch is.
    watches: SlotWatches<Slot, W>,
}

impl<W> SessionCell<W> {
    /// A session that is not open yet.
    pub fn new(follower: BrokerId, config: SessionConfig) -> Self {
        Self { follower, session: ReplicaSession::new(config), watches: SlotWatches::default() }
    }

    /// What the follower follows here.
    pub const fn session(&self) -> &ReplicaSession {
        &self.session
    }

    /// Puts other settings in force.
    pub fn configure(&mut self, config: SessionConfig) {
        self.session.configure(config);
    }

    /// Takes a fetch; see [`ReplicaSession::begin`]. [`SessionCell::advance`] may reply to it.
    pub fn begin(&mut self, now: Instant, fetch: &ReplicaFetch) -> Result<Option<u64>, SessionRefusal> {
        self.session.begin(now, fetch)
    }

    /// The quota is another: nothing is held back any more.
    pub fn unhold(&mut self) {
        self.session.release_all_held();
    }

    /// A watch has fired. Its place is read again, unless it is another's by now.
    pub fn fired(&mut self, slot: Slot, number: WatchNumber) {
        if self.watches.fired(slot, number) {
            self.session.wake(slot);
        }
    }

    /// The device has answered: the place is read again, which sets another watch.
    pub fn loaded(&mut self, slot: Slot, host: &mut impl Leader<Watch = W>) {
        self.unwatch(slot, host);
        self.session.wake(slot);
    }

    fn unwatch(&mut self, slot: Slot, host: &mut impl Leader<Watch = W>) {
        if let Some(watch) = self.watches.take(slot) {
            host.unwatch(watch);
        }
    }

    /// Removes the watches of partitions that are not followed here any more.
    fn release(&mut self, host: &mut impl Leader<Watch = W>) {
        for slot in self.session.take_released() {
            self.unwatch(slot, host);
        }
    }

    /// Reads what has news. The reply to the fetch that waits, if that is worth one or due.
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
            return None; // all that there is comes from the device
        }
        self.session.replied();
        self.release(host);
        #[cfg(any(debug_assertions, sim))]
        self.session.assert_invariants();
        Some(SessionReply { session, sequence, answers, payload })
    }

    /// Asks every partition that may have news what it has for the follower.
    fn look<H: Leader<Watch = W>>(&mut self, host: &mut H) -> Look<H::Batches> {
        let mut look = Look::default();
        let mut budget = Budget::new(self.session.response_bytes_max(), usize::MAX);
        let (broker, broker_epoch) = (self.follower, self.session.broker_epoch());
        for Dirty { slot, partition, position, is_new } in self.session.take_dirty() {
            let held_until = host.held_until(partition);
            if held_until.is_none() {
                self.session.unhold(slot);
            }
            // What is held tells its offsets, and needs no watch: it is looked at again in time.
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

    /// The answers that have something new, and the batches of each. What is not in memory comes later.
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
                        is_full = true; // comes with the next reply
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

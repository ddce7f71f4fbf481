//! The [`SharePartition`] state machine, with its settings, inputs and effects. [`RecordState`] lists the
//! states and transitions of a record.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::acknowledge::{Acknowledgement, AcknowledgementError};
use super::acquire::{AcquireLimits, Acquired};
use super::brake::Brake;
use super::reason::{Reasons, Why};
use super::runs::{Death, Fate, Holder, Revision, Run, Runs};
use super::store::{Store, StoredState, WINDOW};
use crate::ids::{Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::planted;
use crate::sorted::SortedSet;
use crate::time::{Instant, Now};

/// The delay before a failed state write or dead-letter write is retried.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

/// The settings of a share group that apply to each of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// How long an acquired record stays locked (`share.record.lock.duration.ms`).
    pub lock_duration: Duration,
    /// The maximum number of delivery attempts for a record (`share.delivery.count.limit`).
    pub deliveries_max: u16,
    /// The maximum number of acquired records in one partition (`share.partition.max.record.locks`).
    pub locks_max: usize,
    /// Whether members may extend their record locks (`share.renew.acknowledge.enable`).
    pub may_renew: bool,
    /// The backoff between delivery attempts of a record.
    pub retries: Retries,
    /// Whether the group writes a dead letter for each record that it gives up.
    pub has_dead_letters: bool,
    /// The number of dead letters per minute at which the circuit breaker pauses delivery; 0 for no limit.
    pub deaths_max: usize,
    /// How long an acknowledgement waits to be persisted before the member receives an error.
    pub store_timeout: Duration,
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self {
            lock_duration: Duration::from_secs(30),
            deliveries_max: 5,
            locks_max: 2000,
            may_renew: true,
            retries: Retries::default(),
            has_dead_letters: false,
            deaths_max: 0,
            store_timeout: Duration::from_secs(5),
        }
    }
}

/// The exponential backoff before a released record is delivered again. Other records are still delivered
/// meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retries {
    /// The backoff after the first delivery. Zero makes a released record available immediately.
    pub first: Duration,
    /// The ratio of each backoff to the previous one, in percent: 200 doubles it.
    pub factor_percent: u32,
    /// The upper limit of the backoff.
    pub longest: Duration,
}

impl Default for Retries {
    /// No backoff, as in Kafka.
    fn default() -> Self {
        Self { first: Duration::ZERO, factor_percent: 200, longest: Duration::from_secs(3600) }
    }
}

impl Retries {
    /// Returns the backoff for a record that has been delivered `deliveries` times.
    pub fn pause(&self, deliveries: u16) -> Duration {
        let mut pause = self.first;
        for _ in 1..deliveries {
            if pause >= self.longest {
                break;
            }
            pause = pause.saturating_mul(self.factor_percent) / 100;
        }
        pause.min(self.longest)
    }
}

/// An event that a [`SharePartition`] handles.
#[derive(Debug)]
pub enum Input {
    /// A member acquires the available records of these batches, which the shell read from the log at the
    /// offset that [`SharePartition::next_read`] returned.
    Acquire {
        /// Identifies the request; the reply carries the same token.
        token: Token,
        /// The member that acquires the records.
        by: Holder,
        /// The first and last offset of each record batch, in offset order.
        batches: Vec<(Offset, Offset)>,
        /// The limits on how many records the member acquires.
        limits: AcquireLimits,
    },
    /// A member acknowledges records that it has acquired.
    Acknowledge {
        /// Identifies the request; the reply carries the same token.
        token: Token,
        /// The member that sent the acknowledgements.
        by: Holder,
        /// The acknowledged ranges, in offset order.
        acknowledgements: Vec<Acknowledgement>,
    },
    /// A member's share session has ended, so all its acquired records are released.
    Release(Holder),
    /// Acquired records were never sent to the member. They become available again, and the delivery does not
    /// count.
    Return {
        /// The member for which the records were acquired.
        by: Holder,
        /// The acquired ranges that were not sent.
        acquired: Vec<Acquired>,
    },
    /// The log contains no deliverable records in this inclusive offset range: they were compacted away, are
    /// damaged, or are internal to the log, such as transaction markers.
    Missing(Offset, Offset),
    /// The partition's log start offset has advanced to this offset.
    LogStart(Offset),
    /// The share coordinator has persisted this revision of the state.
    Stored(Revision),
    /// The write of this revision failed, or its outcome is unknown. The share partition retries the write.
    StoreFailed(Revision),
    /// The dead letters for these records have been written.
    Buried(Vec<Bury>),
    /// The dead letters for these records could not be written. The share partition requests them again after a
    /// delay.
    BuryFailed(Vec<Bury>),
    /// The group's settings have changed.
    Configure(ShareSettings),
}

/// An action that a [`SharePartition`] requests from its shell.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// The reply to [`SharePartitionInput::Acquire`].
    Acquired {
        /// The token of the `Acquire` input that this reply answers.
        token: Token,
        /// The ranges that the member acquired; empty if no record was available.
        acquired: Vec<Acquired>,
    },
    /// The reply to [`SharePartitionInput::Acknowledge`].
    Acknowledged {
        /// The token of the `Acknowledge` input that this reply answers.
        token: Token,
        /// `Ok` if the acknowledgements were applied and any state change is persisted.
        result: Result<(), AcknowledgementError>,
    },
    /// Persist this state change, then report [`SharePartitionInput::Stored`] or
    /// [`SharePartitionInput::StoreFailed`]. At most one write is in flight.
    Store(Store),
    /// Write dead letters for these records, then report [`SharePartitionInput::DeadLettersWritten`] or
    /// [`SharePartitionInput::DeadLettersFailed`].
    Bury(Vec<Bury>),
    /// Wake the waiting fetches, because records have become acquirable.
    Wake,
    /// The circuit breaker has paused delivery until this instant, because the group gave up too many records.
    Paused(Instant),
}

/// A request to write dead letters for a range of consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bury {
    pub first: Offset,
    pub last: Offset,
    /// The delivery count of each record in the range.
    pub deliveries: u16,
    /// The reason why the group gave the records up.
    pub of: Death,
    /// The failure reason that the last member reported for the records, if known.
    pub why: Why,
}

/// The delivery state of one partition for one share group. See the [module](super).
#[derive(Debug)]
pub struct SharePartition {
    pub(super) settings: ShareSettings,
    pub(super) runs: Runs,
    /// The latest revision of the state that the share coordinator has persisted.
    pub(super) stored: Revision,
    /// The state write in flight. Retries resend it unchanged, because a write that was reported as failed may
    /// have succeeded.
    pub(super) storing: Option<Store>,
    pub(super) store_again_at: Option<Instant>,
    /// The indexes of the state windows that have changed since the last write started.
    pub(super) changed: SortedSet<i64>,
    /// The indexes of the state windows that are persisted, or included in the write in flight.
    pub(super) kept: SortedSet<i64>,
    /// Whether the start offset has changed since the last write started.
    pub(super) is_start_untold: bool,
    /// Acknowledgements whose reply waits for a state write: the required revision, the deadline and the
    /// request's token.
    pub(super) waiting: VecDeque<(Revision, Instant, Token)>,
    /// The failure reasons of the records that await a dead letter.
    pub(super) reasons: Reasons,
    bury_again_at: Option<Instant>,
    brake: Brake,
    /// The earliest time at which a record lock or a retry backoff expires.
    next_end: Option<Instant>,
}

impl SharePartition {
    /// Restores a share partition from its persisted state, including the revision.
    pub fn new(settings: ShareSettings, state: &StoredState) -> Self {
        let mut partition = Self {
            settings,
            runs: state.runs(),
            stored: state.revision,
            storing: None,
            store_again_at: None,
            changed: SortedSet::new(),
            kept: state.windows.iter().map(|window| window.index).collect(),
            is_start_untold: false,
            waiting: VecDeque::new(),
            reasons: Reasons::default(),
            // An earlier leader may have left dead letters unwritten.
            bury_again_at: Some(Instant::ZERO),
            brake: Brake::default(),
            next_end: None,
        };
        partition.give_up();
        let dying = partition.runs.iter().filter(|(_, run)| matches!(run.fate, Fate::Dying { .. }));
        for (first, last) in dying.map(|(first, run)| (first, run.last)).collect::<Vec<_>>() {
            partition.reasons.insert(first, last, Why::Lost);
        }
        partition
    }

    /// Creates a share partition that has no persisted state yet and starts at `start`. Its first write
    /// persists that start offset.
    pub fn first(settings: ShareSettings, start: Offset) -> Self {
        let state = StoredState { start, ..StoredState::default() };
        Self { is_start_untold: true, ..Self::new(settings, &state) }
    }

    /// Returns the delivery states of the tracked records.
    pub const fn runs(&self) -> &Runs {
        &self.runs
    }

    /// Returns the share group's settings.
    pub const fn settings(&self) -> &ShareSettings {
        &self.settings
    }

    /// Returns the number of records that members have acquired.
    pub fn held(&self) -> usize {
        let held = self.runs.iter().filter(|(_, run)| matches!(run.fate, Fate::Acquired { .. }));
        held.map(|(first, run)| count(first, run.last)).sum()
    }

    /// Whether no acknowledgement awaits its reply and no state write is in flight.
    pub fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.storing.is_none()
    }

    /// Whether the last state change of `run` is persisted, so that its records may be delivered or
    /// dead-lettered.
    pub(super) fn is_told(&self, run: &Run) -> bool {
        run.told_in <= self.stored
    }

    /// Returns the revision of the next state write, which will include any change made now.
    pub(super) fn untold(&self) -> Revision {
        self.storing.as_ref().map_or(self.stored, |store| store.revision).next()
    }

    /// Sets the state of the records from `first` to `last`, and marks their windows for the next state write.
    pub(super) fn decide(&mut self, first: Offset, last: Offset, fate: impl Fn(&Run) -> Fate) {
        let told_in = self.untold();
        self.runs.change(first, last, |run| Run { fate: fate(run), told_in, ..*run });
        self.changed.extend(first.0 / WINDOW..=last.0 / WINDOW);
    }

    /// Returns the next state of a released record: available after its backoff, or given up if it has reached
    /// the delivery limit.
    pub(super) fn back(&self, now: Now, run: &Run) -> Fate {
        match run.deliveries >= self.settings.deliveries_max {
            true => self.dead(Death::DeliveredTooOften),
            false => Fate::Available { from: now.mono + self.settings.retries.pause(run.deliveries) },
        }
    }

    /// Returns the state of a record that the group gives up: awaiting a dead letter if the group writes them,
    /// and otherwise done.
    pub(super) const fn dead(&self, of: Death) -> Fate {
        match self.settings.has_dead_letters {
            true => Fate::Dying { of, is_asked: false },
            false => Fate::Done,
        }
    }

    /// Gives up available records that have reached the delivery limit, either under an earlier leader or
    /// because the limit was lowered.
    fn give_up(&mut self) {
        let is_over = |run: &Run| {
            matches!(run.fate, Fate::Available { .. }) && run.deliveries >= self.settings.deliveries_max
        };
        let over = self.runs.iter().filter(|(_, run)| is_over(run));
        let over: Vec<_> = over.map(|(first, run)| (first, run.last)).collect();
        let fate = self.dead(Death::DeliveredTooOften);
        over.into_iter().for_each(|(first, last)| self.decide(first, last, |_| fate));
    }

    /// Releases all records that `holder` has acquired, or, if `holder` is `None`, all records whose lock has
    /// expired.
    fn take_back(&mut self, now: Now, by: Option<Holder>) {
        let is_back = |fate: Fate| match (fate, by) {
            (Fate::Acquired { by, .. }, Some(gone)) => by == gone,
            (Fate::Acquired { until, .. }, None) => until <= now.mono,
            _ => false,
        };
        let back = self.runs.iter().filter(|(_, run)| is_back(run.fate));
        let back: Vec<_> = back.map(|(first, run)| (first, *run)).collect();
        for (first, run) in back {
            planted!(
                ShareTimeoutCounted,
                self.runs.change(first, run.last, |run| Run { deliveries: run.deliveries - 1, ..*run }),
                ()
            );
            let fate = self.back(now, &run);
            self.decide(first, run.last, |_| fate);
        }
    }

    /// Makes acquired records that were never sent available again, and reverts their delivery count. This
    /// needs no state write: the persisted state lists them as available or does not list them yet.
    fn undeliver(&mut self, by: Holder, acquired: &[Acquired]) {
        for Acquired { first, last, .. } in acquired {
            let held = self.runs.within(*first, *last);
            let held =
                held.filter(|(_, run)| matches!(run.fate, Fate::Acquired { by: has, .. } if has == by));
            for (first, run) in held.collect::<Vec<_>>() {
                let fate = Fate::Available { from: Instant::ZERO };
                let deliveries = run.deliveries.saturating_sub(1);
                self.runs.change(first, run.last, |run| Run { fate, deliveries, ..*run });
            }
        }
    }

    /// Requests dead letters for the records that are persisted as given up and have no request in flight, and
    /// counts them for the circuit breaker.
    fn bury(&mut self, now: Now, out: &mut Outbox<Effect>) {
        if self.bury_again_at.is_some_and(|at| at > now.mono) {
            return;
        }
        self.bury_again_at = None;
        let mut asked = Vec::new();
        for (first, run) in self.runs.iter() {
            if let Fate::Dying { of, is_asked: false } = run.fate
                && self.is_told(run)
            {
                let parts = self.reasons.within(first, run.last).into_iter();
                let deliveries = run.deliveries;
                asked.extend(parts.map(|(first, last, why)| Bury { first, last, deliveries, of, why }));
            }
        }
        for Bury { first, last, of, .. } in &asked {
            let fate = Fate::Dying { of: *of, is_asked: true };
            self.runs.change(*first, *last, |run| Run { fate, ..*run });
        }
        if asked.is_empty() {
            return;
        }
        let deaths = asked.iter().map(|letter| count(letter.first, letter.last)).sum();
        if self.brake.count(now, deaths, self.settings.deaths_max)
            && let Some(until) = self.brake.until()
        {
            out.push(Effect::Paused(until));
        }
        out.push(Effect::Bury(asked));
    }

    /// Whether the circuit breaker has paused delivery because the group gave up too many records.
    pub(super) fn is_paused(&self, now: Now) -> bool {
        self.brake.is_on(now)
    }

    /// Returns the time until the circuit breaker resumes delivery, or `None` if delivery is not paused.
    pub(super) fn pause_left(&self, now: Now) -> Option<Duration> {
        self.brake.until().filter(|_| self.is_paused(now)).map(|until| until.since(now.mono))
    }

    /// Returns the number of records whose dead letters are not written yet.
    pub(crate) fn dying(&self) -> usize {
        let dying = self.runs.iter().filter(|(_, run)| matches!(run.fate, Fate::Dying { .. }));
        dying.map(|(first, run)| count(first, run.last)).sum()
    }

    /// Marks the records as done if their dead letters were written, and otherwise schedules a retry.
    fn buried(&mut self, now: Now, letters: &[Bury], is_done: bool) {
        for Bury { first, last, .. } in letters {
            let dying = self.runs.within(*first, *last);
            let dying = dying.filter(|(_, run)| matches!(run.fate, Fate::Dying { .. }));
            for (first, run) in dying.collect::<Vec<_>>() {
                match (is_done, run.fate) {
                    (true, _) => {
                        self.decide(first, run.last, |_| Fate::Done);
                        self.reasons.remove(first, run.last);
                    }
                    (false, Fate::Dying { of, .. }) => {
                        let fate = Fate::Dying { of, is_asked: false };
                        self.runs.change(first, run.last, |run| Run { fate, ..*run });
                    }
                    (false, _) => unreachable!("only dead-lettering runs pass the filter"),
                }
            }
        }
        if !is_done {
            self.bury_again_at = Some(now.mono + AGAIN_AFTER);
        }
    }

    /// Whether the records of `run` can be acquired now: they are available, their backoff has ended, and their
    /// state is persisted.
    pub(super) fn is_free(&self, now: Now, run: &Run) -> bool {
        matches!(run.fate, Fate::Available { from } if from <= now.mono) && self.is_told(run)
    }

    /// Whether the group's start offset is persisted. No records are delivered until then, because the next
    /// leader could choose a later start and skip them.
    pub(super) fn has_begun(&self) -> bool {
        self.stored > Revision::default()
    }

    fn offer(&self, now: Now) -> Offer {
        let has_room = self.held() < self.settings.locks_max && !self.is_paused(now) && self.has_begun();
        Offer { has_room, has_free: self.has_free(now) }
    }

    /// Wakes waiting fetches if, compared with `before`, a released record has become acquirable or lock
    /// capacity has become free.
    fn wake(&self, before: Offer, now: Now, out: &mut Outbox<Effect>) {
        let after = self.offer(now);
        if after.has_room && (!before.has_room || (after.has_free && !before.has_free)) {
            out.push(Effect::Wake);
        }
    }

    /// Runs after every input and timeout: starts a pending state write, requests dead letters, and recomputes
    /// the next expiry.
    fn settle(&mut self, now: Now, out: &mut Outbox<Effect>) {
        self.begin_store(out);
        self.bury(now, out);
        let ends = self.runs.iter().filter_map(|(_, run)| match run.fate {
            Fate::Acquired { until, .. } => Some(until),
            Fate::Available { from } => (from > now.mono).then_some(from),
            Fate::Dying { .. } | Fate::Done => None,
        });
        self.next_end = ends.min();
    }
}

/// A snapshot of whether a fetch could acquire records. Comparing two snapshots shows when to wake waiting
/// fetches.
#[derive(Clone, Copy, Debug)]
struct Offer {
    /// Whether members may acquire more records: the group is below its lock limit, is not paused, and has a
    /// persisted start offset.
    has_room: bool,
    /// Whether any tracked record is acquirable.
    has_free: bool,
}

/// Returns the number of offsets from `first` to `last` inclusive, or 0 if the range is empty.
pub(super) fn count(first: Offset, last: Offset) -> usize {
    usize::try_from(last.0.saturating_sub(first.0).saturating_add(1)).unwrap_or(0)
}

impl Machine for SharePartition {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Now, input: Input, out: &mut Outbox<Effect>) {
        let before = self.offer(now);
        match input {
            Input::Acquire { token, by, batches, limits } => {
                let acquired = self.acquire(now, by, &batches, limits);
                out.push(Effect::Acquired { token, acquired });
            }
            Input::Acknowledge { token, by, acknowledgements } => {
                self.acknowledge(now, token, by, &acknowledgements, out);
            }
            Input::Release(by) => self.take_back(now, Some(by)),
            Input::Return { by, acquired } => self.undeliver(by, &acquired),
            Input::Missing(first, last) => self.miss(first, last),
            Input::LogStart(to) => {
                self.is_start_untold |= to > self.runs.start();
                self.runs.advance(to);
                self.reasons.remove(Offset::ZERO, to.plus(-1));
            }
            Input::Stored(revision) => self.store_done(revision, out),
            Input::StoreFailed(revision) => {
                if self.storing.as_ref().is_some_and(|store| store.revision == revision) {
                    self.store_again_at = Some(now.mono + AGAIN_AFTER);
                }
            }
            Input::Buried(letters) => self.buried(now, &letters, true),
            Input::BuryFailed(letters) => self.buried(now, &letters, false),
            Input::Configure(settings) => {
                self.settings = settings;
                self.give_up();
            }
        }
        self.settle(now, out);
        self.wake(before, now, out);
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let mut before = self.offer(now);
        // An expired backoff or pause must also wake waiting fetches.
        before.has_free &= self.next_end.is_none_or(|at| at > now.mono);
        before.has_room &= !self.brake.release(now);
        self.take_back(now, None);
        if self.store_again_at.is_some_and(|at| at <= now.mono) {
            self.store_again_at = None;
            if let Some(store) = self.storing.clone() {
                out.push(Effect::Store(store));
            }
        }
        while let Some((_, deadline, token)) = self.waiting.front().copied()
            && deadline <= now.mono
        {
            self.waiting.pop_front();
            // The acknowledgement stays applied, and is persisted as soon as a write succeeds.
            let result = Err(AcknowledgementError::NotStored(ErrorCode::CoordinatorNotAvailable));
            out.push(Effect::Acknowledged { token, result });
        }
        self.settle(now, out);
        self.wake(before, now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let waiting = self.waiting.front().map(|(_, deadline, _)| *deadline);
        [self.next_end, self.store_again_at, self.bury_again_at, self.brake.until(), waiting]
            .into_iter()
            .flatten()
            .min()
    }

    fn assert_invariants(&self) {
        self.runs.assert_invariants();
        assert!(self.waiting.iter().is_sorted_by_key(|(revision, ..)| *revision), "pending acknowledgements are ordered by revision");
        assert!(
            self.waiting.iter().all(|(revision, ..)| *revision > self.stored),
            "no acknowledgement waits for a persisted revision"
        );
        assert!(self.changed.is_empty() || self.storing.is_some(), "dirty windows imply a write in flight");
    }
}

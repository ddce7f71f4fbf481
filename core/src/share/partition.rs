//! One partition as one share group sees it: settings, inputs, effects, and the machine that joins them.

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

/// How long to wait before a write that failed is tried again, and the same for dead letters.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

/// What a group's settings say of each of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`
    pub deliveries_max: u16,
    /// `share.partition.max.record.locks`
    pub locks_max: usize,
    /// `share.renew.acknowledge.enable`
    pub may_renew: bool,
    /// The pauses between deliveries.
    pub retries: Retries,
    /// Whether a record that is given up leaves a dead letter.
    pub has_dead_letters: bool,
    /// How many records may be given up in a minute before the group pauses; 0 for any number.
    pub deaths_max: usize,
    /// How long a member waits for its acknowledgement to be stored.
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

/// How long a record that came back pauses before it is offered again. Others flow past it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retries {
    /// After the first delivery; zero offers it again at once.
    pub first: Duration,
    /// By how many hundredths of it each pause grows to the next: 200 doubles it.
    pub factor_percent: u32,
    /// The longest pause.
    pub longest: Duration,
}

impl Default for Retries {
    /// No pauses, as in Kafka.
    fn default() -> Self {
        Self { first: Duration::ZERO, factor_percent: 200, longest: Duration::from_secs(3600) }
    }
}

impl Retries {
    /// The pause after so many deliveries.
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

/// What a share partition hears.
#[derive(Debug)]
pub enum Input {
    /// A member takes what it can of these record batches, which were read from the log where
    /// [`SharePartition::next_read`] said.
    Acquire {
        /// Who waits.
        token: Token,
        /// The member.
        by: Holder,
        /// First and last offset of each batch, in order.
        batches: Vec<(Offset, Offset)>,
        /// How much it wants.
        limits: AcquireLimits,
    },
    /// A member says what became of records that it has.
    Acknowledge {
        /// Who waits.
        token: Token,
        /// The member.
        by: Holder,
        /// In the order of their offsets.
        acknowledgements: Vec<Acknowledgement>,
    },
    /// A member's session has ended: what it has goes back.
    Release(Holder),
    /// Records that were acquired never left the broker: they go back, and this was no delivery.
    Return {
        /// The member that was to have them.
        by: Holder,
        /// What it had acquired.
        acquired: Vec<Acquired>,
    },
    /// The log has no records from the first offset to the last: they were compacted, or belong to the log itself.
    Missing(Offset, Offset),
    /// The partition's log begins later now.
    LogStart(Offset),
    /// This revision of the state is stored.
    Stored(Revision),
    /// It is not, or nobody knows. It is stored again.
    StoreFailed(Revision),
    /// The dead letters of these records are stored.
    Buried(Vec<Bury>),
    /// They are not. They are written again.
    BuryFailed(Vec<Bury>),
    /// The group's settings have changed.
    Configure(ShareSettings),
}

/// What it asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// The answer to [`Input::Acquire`]; empty if there was nothing for this member.
    Acquired {
        /// Who waits.
        token: Token,
        /// What the member has now.
        acquired: Vec<Acquired>,
    },
    /// The answer to [`Input::Acknowledge`].
    Acknowledged {
        /// Who waits.
        token: Token,
        /// Whether it holds.
        result: Result<(), AcknowledgementError>,
    },
    /// Store this, then say [`Input::Stored`] or [`Input::StoreFailed`]. One at a time.
    Store(Store),
    /// Write dead letters, then say [`Input::Buried`] or [`Input::BuryFailed`].
    Bury(Vec<Bury>),
    /// There is something to acquire that was not there before.
    Wake,
    /// Too many records were given up: nobody gets any more until then.
    Paused(Instant),
}

/// Records whose dead letters are to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bury {
    pub first: Offset,
    pub last: Offset,
    /// How often each was delivered.
    pub deliveries: u16,
    /// Why.
    pub of: Death,
    /// What the last member said of it.
    pub why: Why,
}

/// One partition as one share group sees it. See the [module](super).
#[derive(Debug)]
pub struct SharePartition {
    pub(super) settings: ShareSettings,
    pub(super) runs: Runs,
    /// The newest revision that is stored.
    pub(super) stored: Revision,
    /// What is being stored. It is sent again unchanged until it is: nobody knows whether a failed write was one.
    pub(super) storing: Option<Store>,
    pub(super) store_again_at: Option<Instant>,
    /// Windows that have changed since the last write began.
    pub(super) changed: SortedSet<i64>,
    /// Windows that the store has.
    pub(super) kept: SortedSet<i64>,
    pub(super) is_start_untold: bool,
    /// Acknowledgements that wait for a revision, and until when.
    pub(super) waiting: VecDeque<(Revision, Instant, Token)>,
    /// Why the dying are given up.
    pub(super) reasons: Reasons,
    bury_again_at: Option<Instant>,
    brake: Brake,
    /// When the next lock or pause ends.
    next_end: Option<Instant>,
}

impl SharePartition {
    /// Goes on from what was stored, with the revision that it had.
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
            // Dead letters may be owed since an earlier life.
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

    /// Begins at `start`, where nothing is stored yet: that is, first of all.
    pub fn first(settings: ShareSettings, start: Offset) -> Self {
        let state = StoredState { start, ..StoredState::default() };
        Self { is_start_untold: true, ..Self::new(settings, &state) }
    }

    /// What has become of the records.
    pub const fn runs(&self) -> &Runs {
        &self.runs
    }

    /// The group's settings.
    pub const fn settings(&self) -> &ShareSettings {
        &self.settings
    }

    /// How many records members have.
    pub fn held(&self) -> usize {
        let held = self.runs.iter().filter(|(_, run)| matches!(run.fate, Fate::Acquired { .. }));
        held.map(|(first, run)| count(first, run.last)).sum()
    }

    /// Whether anybody waits for an answer.
    pub fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.storing.is_none()
    }

    /// Whether what is known of a run is stored, so that somebody may act on it.
    pub(super) fn is_told(&self, run: &Run) -> bool {
        run.told_in <= self.stored
    }

    /// The revision that tells of what changes now.
    pub(super) fn untold(&self) -> Revision {
        self.storing.as_ref().map_or(self.stored, |store| store.revision).next()
    }

    /// Changes the fate of records, which the next write tells.
    pub(super) fn decide(&mut self, first: Offset, last: Offset, fate: impl Fn(&Run) -> Fate) {
        let told_in = self.untold();
        self.runs.change(first, last, |run| Run { fate: fate(run), told_in, ..*run });
        self.changed.extend(first.0 / WINDOW..=last.0 / WINDOW);
    }

    /// What becomes of a record that comes back undone.
    pub(super) fn back(&self, now: Now, run: &Run) -> Fate {
        match run.deliveries >= self.settings.deliveries_max {
            true => self.dead(Death::DeliveredTooOften),
            false => Fate::Available { from: now.mono + self.settings.retries.pause(run.deliveries) },
        }
    }

    /// What becomes of a record that nobody is to get any more.
    pub(super) const fn dead(&self, of: Death) -> Fate {
        match self.settings.has_dead_letters {
            true => Fate::Dying { of, is_asked: false },
            false => Fate::Done,
        }
    }

    /// Gives up what was delivered as often as it may be: by a leader before this one, or before the limit was lowered.
    fn give_up(&mut self) {
        let is_over = |run: &Run| {
            matches!(run.fate, Fate::Available { .. }) && run.deliveries >= self.settings.deliveries_max
        };
        let over = self.runs.iter().filter(|(_, run)| is_over(run));
        let over: Vec<_> = over.map(|(first, run)| (first, run.last)).collect();
        let fate = self.dead(Death::DeliveredTooOften);
        over.into_iter().for_each(|(first, last)| self.decide(first, last, |_| fate));
    }

    /// Takes back what `by` has, or, if it is not said, every record whose lock is over.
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

    /// Gives records back that were never delivered. Nothing of it is stored: what is says so already, or that they are new.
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

    /// Asks for the dead letters of those that are to have one.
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

    /// Whether too many records were given up lately.
    pub(super) fn is_paused(&self, now: Now) -> bool {
        self.brake.is_on(now)
    }

    /// For how long nobody gets records, because too many were given up.
    pub(super) fn pause_left(&self, now: Now) -> Option<Duration> {
        self.brake.until().filter(|_| self.is_paused(now)).map(|until| until.since(now.mono))
    }

    /// How many records wait for their dead letters to be stored.
    pub(crate) fn dying(&self) -> usize {
        let dying = self.runs.iter().filter(|(_, run)| matches!(run.fate, Fate::Dying { .. }));
        dying.map(|(first, run)| count(first, run.last)).sum()
    }

    /// Dead letters were written, or were not.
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
                    (false, _) => unreachable!("only the dying were looked at"),
                }
            }
        }
        if !is_done {
            self.bury_again_at = Some(now.mono + AGAIN_AFTER);
        }
    }

    /// Whether a record can be acquired now.
    pub(super) fn is_free(&self, now: Now, run: &Run) -> bool {
        matches!(run.fate, Fate::Available { from } if from <= now.mono) && self.is_told(run)
    }

    /// Whether it is stored where the group begins. Before that nobody gets records: the next leader would begin behind them.
    pub(super) fn has_begun(&self) -> bool {
        self.stored > Revision::default()
    }

    fn offer(&self, now: Now) -> Offer {
        let has_room = self.held() < self.settings.locks_max && !self.is_paused(now) && self.has_begun();
        Offer { has_room, has_free: self.has_free(now) }
    }

    /// Calls those who wait if there is something that was not there before: a record that came back, or room for more.
    fn wake(&self, before: Offer, now: Now, out: &mut Outbox<Effect>) {
        let after = self.offer(now);
        if after.has_room && (!before.has_room || (after.has_free && !before.has_free)) {
            out.push(Effect::Wake);
        }
    }

    /// What follows from any change.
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

/// What there is for whoever asks next.
#[derive(Clone, Copy, Debug)]
struct Offer {
    /// Members may have more records than they have.
    has_room: bool,
    /// Something that was seen before is free.
    has_free: bool,
}

/// How many offsets there are from `first` to `last`.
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
        // What became free by the time alone is news, too.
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
            // It is stored all the same, as soon as that is possible.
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
        assert!(self.waiting.iter().is_sorted_by_key(|(revision, ..)| *revision), "answers leave in order");
        assert!(
            self.waiting.iter().all(|(revision, ..)| *revision > self.stored),
            "nobody waits for what is stored"
        );
        assert!(self.changed.is_empty() || self.storing.is_some(), "changes do not lie around");
    }
}

//! The [`SharePartition`] state machine, with its settings, inputs and effects. [`RecordState`] lists the
//! states and transitions of a record.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::acknowledge::{Acknowledgement, AcknowledgementError};
use super::acquire::{AcquireLimits, AcquiredRange};
use super::circuit_breaker::DeadLetterCircuitBreaker;
use super::reason::{FailureReasonMap, ReasonStatus};
use super::runs::{DeadLetterCause, HolderId, RecordRun, RecordRuns, RecordState, StateRevision};
use super::store::{ShareStateWrite, StoredSharePartition, WINDOW_OFFSETS};
use crate::ids::{Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::planted;
use crate::sorted::SortedSet;
use crate::time::{Instant, Now};

/// The delay before a failed state write or dead-letter write is retried.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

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
    pub can_renew: bool,
    /// The backoff between delivery attempts of a record.
    pub retry_backoff: RetryBackoff,
    /// The lower limit of the first backoff for a record that a member releases with a failure reason. Kafka's
    /// clients cannot send a reason, so it does not apply to them.
    pub failure_delay_min: Duration,
    /// Whether the group writes a dead letter for each record that it gives up.
    pub has_dead_letters: bool,
    /// The number of dead letters per minute in one partition at which the circuit breaker pauses that
    /// partition's delivery; 0 for no limit.
    pub dead_letters_max: usize,
    /// How long an acknowledgement waits to be persisted before the member receives an error.
    pub store_timeout: Duration,
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self {
            lock_duration: Duration::from_secs(30),
            deliveries_max: 5,
            locks_max: 2000,
            can_renew: true,
            retry_backoff: RetryBackoff::default(),
            failure_delay_min: Duration::ZERO,
            has_dead_letters: false,
            dead_letters_max: 0,
            store_timeout: Duration::from_secs(5),
        }
    }
}

/// The exponential backoff before a released record is delivered again. The backoff of one record does not
/// delay other records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryBackoff {
    /// The backoff after the first delivery. Zero makes a released record available immediately.
    pub initial: Duration,
    /// The ratio of each backoff to the previous one, in percent: 200 doubles it.
    pub factor_percent: u32,
    /// The upper limit of the backoff.
    pub max: Duration,
}

impl Default for RetryBackoff {
    /// No backoff, as in Kafka.
    fn default() -> Self {
        Self { initial: Duration::ZERO, ..Self::AFTER_FAILURE }
    }
}

impl RetryBackoff {
    /// The backoff after a failure with a reason, in a group without retry settings.
    pub const AFTER_FAILURE: Self =
        Self { initial: Duration::from_secs(1), factor_percent: 200, max: Duration::from_secs(3600) };

    /// Returns the backoff for a record that has been delivered `deliveries` times.
    pub fn delay(&self, deliveries: u16) -> Duration {
        let mut delay = self.initial;
        for _ in 1..deliveries {
            if delay >= self.max {
                break;
            }
            delay = delay.saturating_mul(self.factor_percent) / 100;
        }
        delay.min(self.max)
    }
}

/// An event that a [`SharePartition`] handles.
#[derive(Debug)]
pub enum SharePartitionInput {
    /// A member acquires the available records of these batches, which the broker read from the log at the
    /// offset that [`SharePartition::next_read`] returned.
    Acquire {
        /// Identifies the request; the reply carries the same token.
        token: Token,
        /// The member that acquires the records.
        holder: HolderId,
        /// The record batches that the broker has read from the log for this fetch, in offset order. Each pair
        /// is the first and the last offset of one batch.
        batches: Vec<(Offset, Offset)>,
        /// The limits on how many records the member acquires.
        limits: AcquireLimits,
    },
    /// A member acknowledges records that it has acquired.
    Acknowledge {
        /// Identifies the request; the reply carries the same token.
        token: Token,
        /// The member that sent the acknowledgements.
        holder: HolderId,
        /// The acknowledged ranges, in offset order.
        acknowledgements: Vec<Acknowledgement>,
    },
    /// A member's share session has ended, so all its acquired records are released.
    Release(HolderId),
    /// Acquired records were never sent to the member. They become available again, and the delivery does not
    /// count.
    Return {
        /// The member for which the records were acquired.
        holder: HolderId,
        /// The acquired ranges that were not sent.
        acquired: Vec<AcquiredRange>,
    },
    /// The log contains no deliverable records in this inclusive offset range: they were compacted away, are
    /// damaged, or are internal to the log, such as transaction markers.
    Missing(Offset, Offset),
    /// The partition's log start offset has advanced to this offset. The share partition forgets all earlier
    /// records.
    LogStart(Offset),
    /// The share coordinator has persisted this revision of the state.
    Stored(StateRevision),
    /// The share coordinator failed to persist this revision of the state, or the outcome is unknown. The share
    /// partition retries the write after a delay.
    StoreFailed(StateRevision),
    /// The dead letters for these records have been written.
    DeadLettersWritten(Vec<DeadLetterRequest>),
    /// The dead letters for these records could not be written. The share partition requests them again after a
    /// delay.
    DeadLettersFailed(Vec<DeadLetterRequest>),
    /// The group's settings have changed.
    Configure(ShareSettings),
}

/// An action that a [`SharePartition`] requests from the broker code that drives it, such as a reply or a
/// write.
#[derive(Debug, PartialEq, Eq)]
pub enum SharePartitionEffect {
    /// The reply to [`SharePartitionInput::Acquire`].
    Acquired {
        /// Identifies the request. It is copied from the `Acquire` input.
        token: Token,
        /// The ranges that the member acquired. Empty if the batches had no acquirable record, or if the limits
        /// allowed no more record locks.
        acquired: Vec<AcquiredRange>,
    },
    /// The reply to [`SharePartitionInput::Acknowledge`].
    Acknowledged {
        /// Identifies the request. It is copied from the `Acknowledge` input.
        token: Token,
        /// `Ok` if the acknowledgements were applied and any state change is persisted.
        result: Result<(), AcknowledgementError>,
    },
    /// Send this state change to the share coordinator, then report [`SharePartitionInput::Stored`] or
    /// [`SharePartitionInput::StoreFailed`]. At most one write is in flight.
    Store(ShareStateWrite),
    /// Write dead letters for these records, then report [`SharePartitionInput::DeadLettersWritten`] or
    /// [`SharePartitionInput::DeadLettersFailed`].
    WriteDeadLetters(Vec<DeadLetterRequest>),
    /// Wake the waiting fetches so that they try again. Either a record has become acquirable, or delivery is
    /// no longer blocked by the lock limit, a pause or an unpersisted start offset.
    Wake,
    /// The circuit breaker has paused delivery until this instant, because the group gave up too many records.
    Paused(Instant),
}

/// A request to write dead letters for a range of consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterRequest {
    pub first: Offset,
    pub last: Offset,
    /// The delivery count of each record in the range.
    pub deliveries: u16,
    /// The reason why the group gave the records up.
    pub cause: DeadLetterCause,
    /// The failure reason from the member that last acquired the records, or the cause of its absence.
    pub reason: ReasonStatus,
}

/// The state machine that delivers the records of one partition to one share group. It runs on the partition's
/// leader, and tracks record locks, delivery counts and acknowledgements. See the [module](super).
#[derive(Debug)]
pub struct SharePartition {
    pub(super) settings: ShareSettings,
    pub(super) runs: RecordRuns,
    /// The latest revision of the state that the share coordinator has persisted.
    pub(super) stored_revision: StateRevision,
    /// The start offset in that revision. It is below the start of `runs` after retention has deleted records.
    pub(super) stored_start: Offset,
    /// The state write in flight. Retries resend it unchanged, because a write that was reported as failed may
    /// have succeeded.
    pub(super) in_flight_write: Option<ShareStateWrite>,
    pub(super) store_retry_at: Option<Instant>,
    /// The indexes of the state windows (ranges of `WINDOW_OFFSETS` offsets that are persisted as a unit) that
    /// have changed since the last state write started.
    pub(super) dirty_windows: SortedSet<i64>,
    /// The indexes of the state windows that the share coordinator has, assuming that the write in flight
    /// succeeds. A state window is a range of `WINDOW_OFFSETS` offsets that is persisted as a unit.
    pub(super) stored_windows: SortedSet<i64>,
    /// Whether the start offset needs a state write: the share partition is new, the log start offset has
    /// overtaken it since the last write started, or an acknowledgement of deleted records waits for it.
    pub(super) is_start_dirty: bool,
    /// Acknowledgements whose reply waits for a state write: the required revision, the deadline and the
    /// request's token.
    pub(super) pending_acks: VecDeque<(StateRevision, Instant, Token)>,
    /// The failure reasons of the records that await a dead letter.
    pub(super) reasons: FailureReasonMap,
    dead_letter_retry_at: Option<Instant>,
    circuit_breaker: DeadLetterCircuitBreaker,
    /// The earliest time at which a record lock or a retry backoff expires.
    next_expiry: Option<Instant>,
}

impl SharePartition {
    /// Restores a share partition from its persisted state. Gives up records that have already reached the
    /// delivery limit, and marks the failure reasons of pending dead letters as lost, because reasons are not
    /// persisted.
    pub fn new(settings: ShareSettings, state: &StoredSharePartition) -> Self {
        let mut partition = Self {
            settings,
            runs: state.runs(),
            stored_revision: state.revision,
            stored_start: state.start,
            in_flight_write: None,
            store_retry_at: None,
            dirty_windows: SortedSet::new(),
            stored_windows: state.windows.iter().map(|window| window.index).collect(),
            is_start_dirty: false,
            pending_acks: VecDeque::new(),
            reasons: FailureReasonMap::default(),
            // An earlier leader may have left dead letters unwritten.
            dead_letter_retry_at: Some(Instant::ZERO),
            circuit_breaker: DeadLetterCircuitBreaker::default(),
            next_expiry: None,
        };
        partition.give_up_exhausted();
        let dead_lettering =
            partition.runs.iter().filter(|(_, run)| matches!(run.state, RecordState::DeadLettering { .. }));
        for (first, last) in dead_lettering.map(|(first, run)| (first, run.last)).collect::<Vec<_>>() {
            partition.reasons.insert(first, last, ReasonStatus::Lost);
        }
        partition
    }

    /// Creates a share partition that has no persisted state yet and starts at `start`. Its first write
    /// persists that start offset.
    pub fn starting_at(settings: ShareSettings, start: Offset) -> Self {
        let state = StoredSharePartition { start, ..StoredSharePartition::default() };
        Self { is_start_dirty: true, ..Self::new(settings, &state) }
    }

    /// Returns the delivery states of the records from the share partition's start offset to the last offset
    /// that it has seen.
    pub const fn runs(&self) -> &RecordRuns {
        &self.runs
    }

    /// Returns the share group's settings.
    pub const fn settings(&self) -> &ShareSettings {
        &self.settings
    }

    /// Returns the number of records that members have acquired.
    pub fn acquired_count(&self) -> usize {
        let acquired = self.runs.iter().filter(|(_, run)| matches!(run.state, RecordState::Acquired { .. }));
        acquired.map(|(first, run)| offset_count(first, run.last)).sum()
    }

    /// Whether no acknowledgement awaits its reply and no state write is in flight.
    pub fn is_idle(&self) -> bool {
        self.pending_acks.is_empty() && self.in_flight_write.is_none()
    }

    /// Whether the share coordinator has persisted the state of the records in `run`, so that they may be
    /// delivered or dead-lettered. Record locks are never persisted and do not affect the result.
    pub(super) fn is_persisted(&self, run: &RecordRun) -> bool {
        run.revision <= self.stored_revision
    }

    /// Returns the revision of the next state write, which will include any change made now.
    pub(super) fn next_revision(&self) -> StateRevision {
        self.in_flight_write.as_ref().map_or(self.stored_revision, |store| store.revision).next()
    }

    /// Changes the delivery state of the records from `first` to `last`, and marks them for the next write to
    /// the share coordinator. `state` computes the new state of each range of equal records. Panics unless all
    /// these offsets are in `self.runs`.
    pub(super) fn transition(
        &mut self,
        first: Offset,
        last: Offset,
        state: impl Fn(&RecordRun) -> RecordState,
    ) {
        let revision = self.next_revision();
        self.runs.update(first, last, |run| RecordRun { state: state(run), revision, ..*run });
        self.dirty_windows.extend(first.0 / WINDOW_OFFSETS..=last.0 / WINDOW_OFFSETS);
    }

    /// Returns the next state of a released record: available after its backoff, or given up if it has reached
    /// the delivery limit. The backoff starts with at least `delay_min`.
    pub(super) fn state_after_release(&self, now: Now, run: &RecordRun, delay_min: Duration) -> RecordState {
        let mut backoff = self.settings.retry_backoff;
        backoff.initial = backoff.initial.max(delay_min);
        match run.deliveries >= self.settings.deliveries_max {
            true => self.state_after_giving_up(DeadLetterCause::DeliveryLimitReached),
            false => RecordState::Available { from: now.mono + backoff.delay(run.deliveries) },
        }
    }

    /// Returns the state of a record that the group gives up: awaiting a dead letter if the group writes them,
    /// and otherwise done.
    pub(super) const fn state_after_giving_up(&self, cause: DeadLetterCause) -> RecordState {
        match self.settings.has_dead_letters {
            true => RecordState::DeadLettering { cause, is_requested: false },
            false => RecordState::Done,
        }
    }

    /// Gives up available records that have reached the delivery limit, either under an earlier leader or
    /// because the limit was lowered.
    fn give_up_exhausted(&mut self) {
        let is_exhausted = |run: &RecordRun| {
            matches!(run.state, RecordState::Available { .. })
                && run.deliveries >= self.settings.deliveries_max
        };
        let exhausted = self.runs.iter().filter(|(_, run)| is_exhausted(run));
        let exhausted: Vec<_> = exhausted.map(|(first, run)| (first, run.last)).collect();
        let state = self.state_after_giving_up(DeadLetterCause::DeliveryLimitReached);
        exhausted.into_iter().for_each(|(first, last)| self.transition(first, last, |_| state));
    }

    /// Releases all records that `holder` has acquired, or, if `holder` is `None`, all records whose lock has
    /// expired.
    fn release_locks(&mut self, now: Now, holder: Option<HolderId>) {
        let should_release = |state: RecordState| match (state, holder) {
            (RecordState::Acquired { holder, .. }, Some(released_holder)) => holder == released_holder,
            (RecordState::Acquired { until, .. }, None) => until <= now.mono,
            _ => false,
        };
        let released = self.runs.iter().filter(|(_, run)| should_release(run.state));
        let released: Vec<_> = released.map(|(first, run)| (first, *run)).collect();
        for (first, run) in released {
            planted!(
                ShareTimeoutCounted,
                self.runs.update(first, run.last, |run| RecordRun { deliveries: run.deliveries - 1, ..*run }),
                ()
            );
            let state = self.state_after_release(now, &run, Duration::ZERO);
            self.transition(first, run.last, |_| state);
        }
    }

    /// Makes acquired records that were never sent available again, and reverts their delivery count. This
    /// needs no state write: the persisted state lists them as available or does not list them yet.
    fn undo_acquisition(&mut self, holder: HolderId, acquired: &[AcquiredRange]) {
        for AcquiredRange { first, last, .. } in acquired {
            let locked = self.runs.within(*first, *last);
            let locked =
                locked.filter(|(_, run)| matches!(run.state, RecordState::Acquired { holder: owner, .. } if owner == holder));
            for (first, run) in locked.collect::<Vec<_>>() {
                let state = RecordState::Available { from: Instant::ZERO };
                let deliveries = run.deliveries.saturating_sub(1);
                self.runs.update(first, run.last, |run| RecordRun { state, deliveries, ..*run });
            }
        }
    }

    /// Requests dead letters for the records that are persisted as given up and have no request in flight.
    /// Counts them for the circuit breaker, which may pause delivery. Does nothing during the retry delay after
    /// a failed dead-letter write.
    fn request_dead_letters(&mut self, now: Now, out: &mut Outbox<SharePartitionEffect>) {
        if self.dead_letter_retry_at.is_some_and(|at| at > now.mono) {
            return;
        }
        self.dead_letter_retry_at = None;
        let mut requests = Vec::new();
        for (first, run) in self.runs.iter() {
            if let RecordState::DeadLettering { cause, is_requested: false } = run.state
                && self.is_persisted(run)
            {
                let parts = self.reasons.within(first, run.last).into_iter();
                let deliveries = run.deliveries;
                requests.extend(parts.map(|(first, last, reason)| DeadLetterRequest {
                    first,
                    last,
                    deliveries,
                    cause,
                    reason,
                }));
            }
        }
        for DeadLetterRequest { first, last, cause, .. } in &requests {
            let state = RecordState::DeadLettering { cause: *cause, is_requested: true };
            self.runs.update(*first, *last, |run| RecordRun { state, ..*run });
        }
        if requests.is_empty() {
            return;
        }
        let dead_letters = requests.iter().map(|request| offset_count(request.first, request.last)).sum();
        if self.circuit_breaker.record_dead_letters(now, dead_letters, self.settings.dead_letters_max)
            && let Some(until) = self.circuit_breaker.paused_until()
        {
            out.push(SharePartitionEffect::Paused(until));
        }
        out.push(SharePartitionEffect::WriteDeadLetters(requests));
    }

    /// Whether the circuit breaker has paused delivery because the group gave up too many records.
    pub(super) fn is_paused(&self, now: Now) -> bool {
        self.circuit_breaker.is_paused(now)
    }

    /// Returns the time until the circuit breaker resumes delivery, or `None` if delivery is not paused.
    pub(super) fn pause_remaining(&self, now: Now) -> Option<Duration> {
        self.circuit_breaker.paused_until().filter(|_| self.is_paused(now)).map(|until| until.since(now.mono))
    }

    /// Returns the number of records whose dead letters are not written yet.
    pub(crate) fn dead_lettering_count(&self) -> usize {
        let dead_lettering =
            self.runs.iter().filter(|(_, run)| matches!(run.state, RecordState::DeadLettering { .. }));
        dead_lettering.map(|(first, run)| offset_count(first, run.last)).sum()
    }

    /// Marks the records of `requests` as done if their dead letters were written, and otherwise schedules a
    /// retry.
    fn handle_dead_letter_result(&mut self, now: Now, requests: &[DeadLetterRequest], is_written: bool) {
        for DeadLetterRequest { first, last, .. } in requests {
            let dead_lettering = self.runs.within(*first, *last);
            let dead_lettering =
                dead_lettering.filter(|(_, run)| matches!(run.state, RecordState::DeadLettering { .. }));
            for (first, run) in dead_lettering.collect::<Vec<_>>() {
                match (is_written, run.state) {
                    (true, _) => {
                        self.transition(first, run.last, |_| RecordState::Done);
                        self.reasons.remove(first, run.last);
                    }
                    (false, RecordState::DeadLettering { cause, .. }) => {
                        let state = RecordState::DeadLettering { cause, is_requested: false };
                        self.runs.update(first, run.last, |run| RecordRun { state, ..*run });
                    }
                    (false, _) => unreachable!("only dead-lettering runs pass the filter"),
                }
            }
        }
        if !is_written {
            self.dead_letter_retry_at = Some(now.mono + WRITE_RETRY_DELAY);
        }
    }

    /// Whether the records of `run` can be acquired now: they are available, their backoff has ended, and their
    /// state is persisted.
    pub(super) fn is_acquirable(&self, now: Now, run: &RecordRun) -> bool {
        matches!(run.state, RecordState::Available { from } if from <= now.mono) && self.is_persisted(run)
    }

    /// Whether the group's start offset is persisted. No records are delivered until then, because the next
    /// leader could choose a later start and skip them.
    pub(super) fn is_start_persisted(&self) -> bool {
        self.stored_revision > StateRevision::default()
    }

    fn availability(&self, now: Now) -> RecordAvailability {
        let has_capacity = self.acquired_count() < self.settings.locks_max
            && !self.is_paused(now)
            && self.is_start_persisted();
        RecordAvailability { has_capacity, has_acquirable: self.has_acquirable(now) }
    }

    /// Wakes the waiting fetches if they may now acquire records that they could not acquire before. `before`
    /// is the availability before the current input or timeout.
    ///
    /// The lock limit, a pause or an unpersisted start offset blocks delivery. Fetches wake when the last such
    /// block ends. Without a block, they also wake when the number of acquirable records rises from zero.
    fn wake_waiters(&self, before: RecordAvailability, now: Now, out: &mut Outbox<SharePartitionEffect>) {
        let after = self.availability(now);
        if after.has_capacity && (!before.has_capacity || (after.has_acquirable && !before.has_acquirable)) {
            out.push(SharePartitionEffect::Wake);
        }
    }

    /// Runs after every input and timeout: starts a pending state write, requests dead letters, and recomputes
    /// when the next record lock or retry backoff expires.
    fn finish_step(&mut self, now: Now, out: &mut Outbox<SharePartitionEffect>) {
        self.start_state_write(out);
        self.request_dead_letters(now, out);
        let expiries = self.runs.iter().filter_map(|(_, run)| match run.state {
            RecordState::Acquired { until, .. } => Some(until),
            RecordState::Available { from } => (from > now.mono).then_some(from),
            RecordState::DeadLettering { .. } | RecordState::Done => None,
        });
        self.next_expiry = expiries.min();
    }
}

/// A snapshot of whether a fetch could acquire records. Comparing two snapshots shows when to wake waiting
/// fetches.
#[derive(Clone, Copy, Debug)]
struct RecordAvailability {
    /// Whether members may acquire more records: the group is below its lock limit, is not paused, and has a
    /// persisted start offset.
    has_capacity: bool,
    /// Whether a member could acquire any record whose state the share partition holds. Records that have not
    /// been read from the log yet do not count.
    has_acquirable: bool,
}

/// Returns the number of offsets from `first` to `last` inclusive, or 0 if the range is empty.
pub(super) fn offset_count(first: Offset, last: Offset) -> usize {
    usize::try_from(last.0.saturating_sub(first.0).saturating_add(1)).unwrap_or(0)
}

impl Machine for SharePartition {
    type Input = SharePartitionInput;
    type Effect = SharePartitionEffect;

    fn handle(&mut self, now: Now, input: SharePartitionInput, out: &mut Outbox<SharePartitionEffect>) {
        let before = self.availability(now);
        match input {
            SharePartitionInput::Acquire { token, holder, batches, limits } => {
                let acquired = self.acquire(now, holder, &batches, limits);
                out.push(SharePartitionEffect::Acquired { token, acquired });
            }
            SharePartitionInput::Acknowledge { token, holder, acknowledgements } => {
                self.acknowledge(now, token, holder, &acknowledgements, out);
            }
            SharePartitionInput::Release(holder) => self.release_locks(now, Some(holder)),
            SharePartitionInput::Return { holder, acquired } => self.undo_acquisition(holder, &acquired),
            SharePartitionInput::Missing(first, last) => self.mark_missing(first, last),
            SharePartitionInput::LogStart(log_start) => {
                self.is_start_dirty |= log_start > self.runs.start();
                self.runs.advance(log_start);
                self.reasons.remove(Offset::ZERO, log_start.plus(-1));
            }
            SharePartitionInput::Stored(revision) => self.complete_state_write(revision, out),
            SharePartitionInput::StoreFailed(revision) => {
                if self.in_flight_write.as_ref().is_some_and(|store| store.revision == revision) {
                    self.store_retry_at = Some(now.mono + WRITE_RETRY_DELAY);
                }
            }
            SharePartitionInput::DeadLettersWritten(requests) => {
                self.handle_dead_letter_result(now, &requests, true);
            }
            SharePartitionInput::DeadLettersFailed(requests) => {
                self.handle_dead_letter_result(now, &requests, false);
            }
            SharePartitionInput::Configure(settings) => {
                self.settings = settings;
                self.give_up_exhausted();
            }
        }
        self.finish_step(now, out);
        self.wake_waiters(before, now, out);
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<SharePartitionEffect>) {
        let mut before = self.availability(now);
        // An expired backoff or pause must also wake waiting fetches.
        before.has_acquirable &= self.next_expiry.is_none_or(|at| at > now.mono);
        before.has_capacity &= !self.circuit_breaker.clear_expired_pause(now);
        self.release_locks(now, None);
        if self.store_retry_at.is_some_and(|at| at <= now.mono) {
            self.store_retry_at = None;
            if let Some(store) = self.in_flight_write.clone() {
                out.push(SharePartitionEffect::Store(store));
            }
        }
        while let Some((_, deadline, token)) = self.pending_acks.front().copied()
            && deadline <= now.mono
        {
            self.pending_acks.pop_front();
            // The acknowledgement stays applied, and is persisted as soon as a write succeeds.
            let result = Err(AcknowledgementError::NotStored(ErrorCode::CoordinatorNotAvailable));
            out.push(SharePartitionEffect::Acknowledged { token, result });
        }
        self.finish_step(now, out);
        self.wake_waiters(before, now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let ack_deadline = self.pending_acks.front().map(|(_, deadline, _)| *deadline);
        [
            self.next_expiry,
            self.store_retry_at,
            self.dead_letter_retry_at,
            self.circuit_breaker.paused_until(),
            ack_deadline,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn assert_invariants(&self) {
        self.runs.assert_invariants();
        assert!(
            self.pending_acks.iter().is_sorted_by_key(|(revision, ..)| *revision),
            "pending acknowledgements are ordered by revision"
        );
        assert!(
            self.pending_acks.iter().all(|(revision, ..)| *revision > self.stored_revision),
            "no acknowledgement waits for a persisted revision"
        );
        assert!(
            self.dirty_windows.is_empty() || self.in_flight_write.is_some(),
            "dirty windows imply a write in flight"
        );
    }
}

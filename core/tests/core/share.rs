//! Tests share partitions: which member acquires which record, how often records are delivered, and which state
//! survives a leader change.

use highwater_core::ids::{Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::random::SplitMix64;
use highwater_core::share::{
    Acknowledgement, AcknowledgementError, AcknowledgementKind, AcquireLimits, AcquiredRange,
    DeadLetterCause, DeadLetterRequest, FailureReason, HolderId, ReasonStatus, RetryBackoff, SharePartition,
    SharePartitionEffect, SharePartitionInput, ShareSettings, ShareStateWrite, ShareStats,
    StoredSharePartition,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now, Timestamp};
use std::sync::Arc;
use std::time::Duration;

const A: HolderId = HolderId(1);
const B: HolderId = HolderId(2);

/// A share partition under test, with a simulated log of ten-record batches and a simulated share coordinator
/// that completes writes only when the test calls `complete_writes`.
struct SharePartitionHarness {
    partition: SharePartition,
    out: Outbox<SharePartitionEffect>,
    now: Duration,
    token: u64,
    log_end: i64,
    stored: StoredSharePartition,
    pending_write: Option<ShareStateWrite>,
    ack_results: SortedMap<Token, Result<(), AcknowledgementError>>,
    acquired: Vec<AcquiredRange>,
    dead_letters: Vec<DeadLetterRequest>,
    wakes: usize,
    pauses: usize,
}

impl SharePartitionHarness {
    fn new(settings: ShareSettings) -> Self {
        let mut harness = Self {
            partition: SharePartition::starting_at(settings, Offset::ZERO),
            out: Outbox::new(),
            now: Duration::ZERO,
            token: 0,
            log_end: 0,
            stored: StoredSharePartition::default(),
            pending_write: None,
            ack_results: SortedMap::new(),
            acquired: Vec::new(),
            dead_letters: Vec::new(),
            wakes: 0,
            pauses: 0,
        };
        harness.timeout();
        assert_eq!(
            harness.partition.next_read(harness.now()),
            None,
            "no reads before the start offset is persisted for the next leader"
        );
        harness.complete_writes();
        assert_eq!(std::mem::take(&mut harness.wakes), 1, "the partition becomes readable");
        harness
    }

    fn now(&self) -> Now {
        Now { mono: Instant::ZERO + self.now, wall: Timestamp(self.now.as_millis() as i64) }
    }

    fn input(&mut self, input: SharePartitionInput) {
        self.partition.handle(self.now(), input, &mut self.out);
        self.apply_effects();
    }

    fn timeout(&mut self) {
        self.partition.handle_timeout(self.now(), &mut self.out);
        self.apply_effects();
    }

    fn apply_effects(&mut self) {
        self.partition.assert_invariants();
        for effect in self.out.drain().collect::<Vec<_>>() {
            match effect {
                SharePartitionEffect::Acquired { acquired, .. } => self.acquired = acquired,
                SharePartitionEffect::Acknowledged { token, result } => {
                    assert!(
                        self.ack_results.insert(token, result).is_none(),
                        "each acknowledgement gets one reply"
                    );
                }
                SharePartitionEffect::Store(write) => self.pending_write = Some(write),
                SharePartitionEffect::WriteDeadLetters(dead_letters) => {
                    self.dead_letters.extend(dead_letters);
                }
                SharePartitionEffect::Wake => self.wakes += 1,
                SharePartitionEffect::Paused(_) => self.pauses += 1,
            }
        }
    }

    /// Advances the clock by `duration`, and fires each timeout at its deadline.
    fn advance(&mut self, duration: Duration) {
        let until = self.now + duration;
        while let Some(next) = self.partition.next_timeout()
            && Duration::from_nanos(next.as_nanos()) <= until
        {
            self.now = self.now.max(Duration::from_nanos(next.as_nanos()));
            self.timeout();
        }
        self.now = until;
    }

    /// Acts as the share coordinator: persists and confirms the share partition's pending state writes until it
    /// requests no more.
    fn complete_writes(&mut self) {
        while let Some(write) = self.pending_write.take() {
            apply(&mut self.stored, &write);
            self.input(SharePartitionInput::Stored(write.revision));
        }
    }

    fn acquire_up_to(
        &mut self,
        holder: HolderId,
        records_max: usize,
        is_strict: bool,
    ) -> Vec<(i64, i64, u16)> {
        self.acquired.clear();
        let Some(read) = self.partition.next_read(self.now()) else { return Vec::new() };
        let first = read.0 / 10 * 10;
        let batches = (first..self.log_end)
            .step_by(10)
            .take(20)
            .map(|offset| (Offset(offset), Offset(offset + 9)))
            .collect();
        self.token += 1;
        let limits = AcquireLimits { records_max, is_strict };
        self.input(SharePartitionInput::Acquire { token: Token(self.token), holder, batches, limits });
        self.acquired.iter().map(|run| (run.first.0, run.last.0, run.deliveries)).collect()
    }

    fn acquire(&mut self, holder: HolderId) -> Vec<(i64, i64, u16)> {
        self.acquire_up_to(holder, 500, false)
    }

    fn acknowledge(
        &mut self,
        holder: HolderId,
        first: i64,
        last: i64,
        kinds: &[AcknowledgementKind],
    ) -> Token {
        self.token += 1;
        let acknowledgements = vec![Acknowledgement {
            first: Offset(first),
            last: Offset(last),
            kinds: kinds.to_vec(),
            reason: None,
        }];
        self.input(SharePartitionInput::Acknowledge { token: Token(self.token), holder, acknowledgements });
        Token(self.token)
    }

    fn ack_result(&self, token: Token) -> Option<Result<(), AcknowledgementError>> {
        self.ack_results.get(&token).copied()
    }

    /// Simulates a leader change: replaces the share partition with a new one built from the persisted state,
    /// and drops any state write that has not completed.
    fn fail_over(&mut self) {
        let settings = self.partition_settings();
        self.partition = SharePartition::new(settings, &self.stored);
        self.pending_write = None;
        self.timeout();
    }

    fn partition_settings(&self) -> ShareSettings {
        self.partition.settings().clone()
    }
}

fn settings() -> ShareSettings {
    ShareSettings { lock_duration: Duration::from_secs(10), deliveries_max: 3, ..ShareSettings::default() }
}

/// Applies a state write to the persisted state, as the share coordinator does.
fn apply(stored: &mut StoredSharePartition, write: &ShareStateWrite) {
    stored.revision = write.revision;
    stored.start = write.start;
    stored.windows.retain(|window| !write.removed.contains(&window.index));
    for window in &write.windows {
        match stored.windows.binary_search_by_key(&window.index, |existing| existing.index) {
            Ok(index) => stored.windows[index] = window.clone(),
            Err(index) => stored.windows.insert(index, window.clone()),
        }
    }
}

#[test]
fn members_divide_the_records_of_a_partition() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 40;
    assert_eq!(
        harness.acquire_up_to(A, 15, false),
        [(0, 9, 1), (10, 19, 1)],
        "complete batches are acquired"
    );
    assert_eq!(
        harness.acquire_up_to(B, 15, true),
        [(20, 29, 1), (30, 34, 1)],
        "a strict limit splits a batch"
    );
    assert_eq!(harness.acquire(A), [(35, 39, 1)]);
    assert_eq!(harness.acquire(B), []);
}

#[test]
fn an_acknowledgement_completes_once_persisted_and_survives_a_failover() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 20;
    harness.acquire(A);
    let token = harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Accept]);
    assert_eq!(harness.ack_result(token), None);
    harness.complete_writes();
    assert_eq!(harness.ack_result(token), Some(Ok(())));
    assert_eq!(harness.partition.runs().start(), Offset(10));
    harness.fail_over();
    assert_eq!(
        harness.acquire(B),
        [(10, 19, 2)],
        "A's locked records are available again, and its accepted records are not"
    );
}

#[test]
fn one_request_acquires_scattered_available_records() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 30;
    harness.acquire(A);
    for offset in [3, 7, 21] {
        harness.acknowledge(A, offset, offset, &[AcknowledgementKind::Release]);
    }
    harness.complete_writes();
    assert_eq!(harness.acquire(B), [(3, 3, 2), (7, 7, 2), (21, 21, 2)]);
}

#[test]
fn dropping_below_the_lock_limit_wakes_waiters() {
    let mut harness = SharePartitionHarness::new(ShareSettings { locks_max: 10, ..settings() });
    harness.log_end = 20;
    harness.acquire(A);
    assert_eq!(
        (harness.partition.next_read(harness.now()), harness.wakes),
        (None, 0),
        "the group has reached its lock limit"
    );
    harness.acknowledge(A, 0, 0, &[AcknowledgementKind::Accept]);
    assert_eq!(harness.wakes, 1);
    assert_eq!(harness.acquire(B), [(10, 10, 1)]);
}

#[test]
fn records_missing_from_the_log_do_not_block_the_start_offset() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 30;
    assert_eq!(harness.acquire_up_to(A, 10, true), [(0, 9, 1)]);
    harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Release]);
    harness.complete_writes();
    harness.input(SharePartitionInput::Missing(Offset(0), Offset(19)));
    harness.complete_writes();
    assert_eq!(harness.partition.runs().start(), Offset(20));
    assert_eq!(harness.acquire(A), [(20, 29, 1)]);
}

#[test]
fn a_released_record_is_redelivered_up_to_the_delivery_limit() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 10;
    for deliveries in 1..=2 {
        assert_eq!(harness.acquire_up_to(A, 1, true), [(0, 0, deliveries)]);
        harness.acknowledge(A, 0, 0, &[AcknowledgementKind::Release]);
        assert_eq!(harness.partition.next_read(harness.now()), Some(Offset(1)));
        harness.complete_writes();
    }
    assert_eq!(harness.acquire(A), [(0, 0, 3)], "a record is delivered alone on its last attempt");
    harness.acknowledge(A, 0, 0, &[AcknowledgementKind::Release]);
    harness.complete_writes();
    assert_eq!(harness.acquire(A), [(1, 9, 1)]);
}

#[test]
fn a_returned_record_does_not_count_as_delivered() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 1;
    for _ in 0..10 {
        assert_eq!(harness.acquire_up_to(A, 1, true), [(0, 0, 1)]);
        harness.acknowledge(A, 0, 0, &[AcknowledgementKind::Return]);
        harness.complete_writes();
    }
    assert_eq!(harness.acquire_up_to(A, 1, true), [(0, 0, 1)]);
    harness.acknowledge(A, 0, 0, &[AcknowledgementKind::Release]);
    harness.complete_writes();
    assert_eq!(harness.acquire_up_to(A, 1, true), [(0, 0, 2)]);
}

#[test]
fn lock_expiry_and_session_close_release_records() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 20;
    assert_eq!(harness.acquire_up_to(A, 10, true), [(0, 9, 1)]);
    assert_eq!(harness.acquire(B), [(10, 19, 1)]);
    harness.advance(Duration::from_secs(5));
    let renewed = harness.acknowledge(B, 10, 19, &[AcknowledgementKind::Renew]);
    assert_eq!(harness.ack_result(renewed), Some(Ok(())), "a renewal needs no write");
    harness.advance(Duration::from_secs(6));
    harness.complete_writes();
    assert_eq!(harness.acquire(B), [(0, 9, 2)]);
    let late = harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Accept]);
    assert_eq!(harness.ack_result(late), Some(Err(AcknowledgementError::NotAcquired)));
    let wakes = harness.wakes;
    harness.input(SharePartitionInput::Release(B));
    harness.complete_writes();
    assert_eq!(harness.wakes, wakes + 1, "waiters are woken");
    assert_eq!(harness.acquire(A), [(0, 0, 3)], "a record is delivered alone on its last attempt");
    assert_eq!(harness.acquire(A), [(1, 1, 3)]);
}

#[test]
fn a_group_can_disable_lock_renewal() {
    let mut harness = SharePartitionHarness::new(ShareSettings { can_renew: false, ..settings() });
    harness.log_end = 10;
    harness.acquire(A);
    let renewed = harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Renew]);
    assert_eq!(harness.ack_result(renewed), Some(Err(AcknowledgementError::RenewalDisabled)));
    harness.advance(Duration::from_secs(11));
    harness.complete_writes();
    assert_eq!(harness.acquire(B), [(0, 9, 2)], "the lock has expired");
}

#[test]
fn one_invalid_range_rejects_the_entire_request() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 10;
    harness.acquire(A);
    let range = |first, last, kinds: &[AcknowledgementKind]| Acknowledgement {
        first: Offset(first),
        last: Offset(last),
        kinds: kinds.to_vec(),
        reason: None,
    };
    for (acknowledgements, error) in [
        (
            vec![range(0, 3, &[AcknowledgementKind::Accept]), range(9, 10, &[AcknowledgementKind::Accept])],
            AcknowledgementError::NotAcquired,
        ),
        (vec![range(4, 3, &[AcknowledgementKind::Accept])], AcknowledgementError::Malformed("")),
        (vec![range(4, 6, &[AcknowledgementKind::Accept; 2])], AcknowledgementError::Malformed("")),
        (
            vec![range(4, 6, &[AcknowledgementKind::Accept]), range(6, 7, &[AcknowledgementKind::Accept])],
            AcknowledgementError::Malformed(""),
        ),
    ] {
        harness.token += 1;
        let token = Token(harness.token);
        harness.input(SharePartitionInput::Acknowledge { token, holder: A, acknowledgements });
        let actual = harness.ack_result(token).expect("the reply is immediate").expect_err("refused");
        assert_eq!(actual.code(), error.code());
    }
    assert_eq!(harness.partition.acquired_count(), 10);
}

#[test]
fn a_rejected_record_is_finished_only_after_its_dead_letter_is_written() {
    let mut harness = SharePartitionHarness::new(ShareSettings { has_dead_letters: true, ..settings() });
    harness.log_end = 10;
    harness.acquire(A);
    let token = harness.acknowledge(
        A,
        0,
        2,
        &[AcknowledgementKind::Accept, AcknowledgementKind::Reject, AcknowledgementKind::Accept],
    );
    assert_eq!(harness.dead_letters, [], "a rejection is stored first");
    harness.complete_writes();
    assert_eq!(harness.ack_result(token), Some(Ok(())));
    let request_with = |reason_status| DeadLetterRequest {
        first: Offset(1),
        last: Offset(1),
        deliveries: 1,
        cause: DeadLetterCause::Rejected,
        reason: reason_status,
    };
    let dead_letter = request_with(ReasonStatus::NotReported);
    assert_eq!(harness.dead_letters, std::slice::from_ref(&dead_letter));
    assert_eq!(harness.partition.runs().start(), Offset(1), "the rejected record is not finished yet");
    harness.input(SharePartitionInput::DeadLettersFailed(vec![dead_letter.clone()]));
    harness.advance(Duration::from_secs(1));
    assert_eq!(
        harness.dead_letters,
        [dead_letter.clone(), dead_letter.clone()],
        "the failed write is retried"
    );
    harness.fail_over();
    let without_reason = request_with(ReasonStatus::Lost);
    assert_eq!(
        harness.dead_letters,
        [dead_letter.clone(), dead_letter, without_reason.clone()],
        "the next leader also retries the write"
    );
    harness.input(SharePartitionInput::DeadLettersWritten(vec![without_reason]));
    harness.complete_writes();
    assert_eq!(harness.partition.runs().start(), Offset(3));
}

#[test]
fn a_dead_letter_has_the_reason_of_the_last_failure_or_none() {
    let mut harness =
        SharePartitionHarness::new(ShareSettings { has_dead_letters: true, deliveries_max: 2, ..settings() });
    harness.log_end = 10;
    let fail = |harness: &mut SharePartitionHarness, offset: i64, kind, text: &str| {
        let reason = Some(Arc::new(FailureReason::new(Some(1), text)));
        let (first, last) = (Offset(offset), Offset(offset));
        let acknowledgements = vec![Acknowledgement { first, last, kinds: vec![kind], reason }];
        harness.token += 1;
        harness.input(SharePartitionInput::Acknowledge {
            token: Token(harness.token),
            holder: A,
            acknowledgements,
        });
        harness.complete_writes();
    };
    harness.acquire(A);
    fail(&mut harness, 0, AcknowledgementKind::Release, "the first try");
    fail(&mut harness, 1, AcknowledgementKind::Release, "the first try");
    fail(&mut harness, 2, AcknowledgementKind::Reject, "no price");
    fail(&mut harness, 3, AcknowledgementKind::Reject, "no customer");
    assert_eq!(harness.acquire(A), [(0, 0, 2)]);
    fail(&mut harness, 0, AcknowledgementKind::Release, "the last try");
    assert_eq!(harness.acquire(A), [(1, 1, 2)]);
    harness.advance(Duration::from_secs(60));
    harness.complete_writes();
    let reasons = harness.dead_letters.iter().map(|dead_letter| match &dead_letter.reason {
        ReasonStatus::Reported(reason) => (dead_letter.first.0, reason.text().to_owned()),
        reason_status => (dead_letter.first.0, format!("{reason_status:?}")),
    });
    let expected = [(2, "no price"), (3, "no customer"), (0, "the last try"), (1, "NotReported")];
    assert_eq!(
        reasons.collect::<Vec<_>>()[..4],
        expected.map(|(offset, reason_status)| (offset, reason_status.to_owned()))
    );
}

#[test]
fn a_group_pauses_after_too_many_dead_letters() {
    let mut harness = SharePartitionHarness::new(ShareSettings {
        has_dead_letters: true,
        dead_letters_max: 5,
        ..settings()
    });
    harness.log_end = 40;
    harness.acquire_up_to(A, 10, false);
    harness.acknowledge(A, 0, 3, &[AcknowledgementKind::Reject]);
    harness.complete_writes();
    assert_eq!((harness.pauses, harness.acquire_up_to(B, 10, false).len()), (0, 1));
    harness.acknowledge(A, 4, 4, &[AcknowledgementKind::Reject]);
    harness.complete_writes();
    assert_eq!((harness.pauses, harness.acquire(B)), (1, vec![]));
    let wakes = harness.wakes;
    harness.advance(Duration::from_secs(20));
    assert_eq!(harness.partition.stats(harness.now()).pause_remaining, Some(Duration::from_secs(40)));
    harness.advance(Duration::from_secs(41));
    assert_eq!(harness.partition.stats(harness.now()).pause_remaining, None);
    harness.complete_writes();
    assert!(harness.wakes > wakes, "waiters are woken when the pause ends");
    assert!(!harness.acquire(B).is_empty());
}

#[test]
fn no_waiter_is_woken_during_a_pause() {
    let mut harness = SharePartitionHarness::new(ShareSettings {
        has_dead_letters: true,
        dead_letters_max: 1,
        ..settings()
    });
    harness.log_end = 10;
    harness.acquire(A);
    harness.acknowledge(A, 0, 0, &[AcknowledgementKind::Reject]);
    harness.complete_writes();
    let wakes = harness.wakes;
    harness.acknowledge(A, 1, 1, &[AcknowledgementKind::Release]);
    harness.complete_writes();
    assert_eq!((harness.pauses, harness.wakes), (1, wakes));
}

#[test]
fn lowering_the_delivery_limit_does_not_revoke_acquired_records() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 10;
    harness.acquire(A);
    harness.input(SharePartitionInput::Configure(ShareSettings { deliveries_max: 1, ..settings() }));
    let token = harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Accept]);
    harness.complete_writes();
    assert_eq!(harness.ack_result(token), Some(Ok(())));
}

#[test]
fn a_released_record_backs_off_without_blocking_later_records() {
    let retry_backoff =
        RetryBackoff { initial: Duration::from_secs(1), factor_percent: 300, max: Duration::from_secs(5) };
    assert_eq!([1, 2, 3, 9].map(|n| retry_backoff.delay(n).as_millis()), [1000, 3000, 5000, 5000]);
    let mut harness = SharePartitionHarness::new(ShareSettings { retry_backoff, ..settings() });
    harness.log_end = 20;
    harness.acquire_up_to(A, 10, true);
    harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Release]);
    harness.complete_writes();
    assert_eq!(harness.acquire(A), [(10, 19, 1)]);
    harness.advance(Duration::from_millis(999));
    assert_eq!(harness.acquire(A), []);
    harness.advance(Duration::from_millis(1));
    assert_eq!(harness.acquire(A), [(0, 9, 2)]);
}

#[test]
fn only_a_release_with_a_reason_backs_off_by_default() {
    let failure_delay_min = Duration::from_secs(1);
    let mut harness = SharePartitionHarness::new(ShareSettings { failure_delay_min, ..settings() });
    harness.log_end = 10;
    assert_eq!(harness.acquire(A), [(0, 9, 1)]);
    harness.acknowledge(A, 0, 4, &[AcknowledgementKind::Release]);
    let reason = Some(Arc::new(FailureReason::new(Some(75), "")));
    let failure = Acknowledgement {
        first: Offset(5),
        last: Offset(9),
        kinds: vec![AcknowledgementKind::Release],
        reason,
    };
    harness.token += 1;
    let token = Token(harness.token);
    harness.input(SharePartitionInput::Acknowledge { token, holder: A, acknowledgements: vec![failure] });
    harness.complete_writes();
    assert_eq!(harness.acquire(A), [(0, 4, 2)]);
    harness.advance(Duration::from_millis(999));
    assert_eq!(harness.acquire(A), []);
    harness.advance(Duration::from_millis(1));
    assert_eq!(harness.acquire(A), [(5, 9, 2)]);
}

#[test]
fn stats_report_locked_records_and_delivery_counts() {
    let retry_backoff = RetryBackoff { initial: Duration::from_secs(4), ..RetryBackoff::default() };
    let mut harness =
        SharePartitionHarness::new(ShareSettings { retry_backoff, has_dead_letters: true, ..settings() });
    harness.log_end = 20;
    assert_eq!(harness.partition.stats(harness.now()), ShareStats::default());
    harness.acquire(A);
    harness.advance(Duration::from_secs(3));
    harness.acknowledge(
        A,
        0,
        4,
        &[
            AcknowledgementKind::Accept,
            AcknowledgementKind::Accept,
            AcknowledgementKind::Release,
            AcknowledgementKind::Release,
            AcknowledgementKind::Reject,
        ],
    );
    harness.acknowledge(A, 5, 19, &[AcknowledgementKind::Renew]);
    harness.complete_writes();
    harness.advance(Duration::from_secs(1));
    let stats = harness.partition.stats(harness.now());
    let expected = ShareStats {
        acquired: 15,
        oldest_lock_age: Some(Duration::from_secs(4)),
        backing_off: 2,
        next_retry: Some(Duration::from_secs(3)),
        dead_lettering: 1,
        pause_remaining: None,
        deliveries: SortedMap::from([(1, 18)]),
    };
    assert_eq!(stats, expected, "a renewal does not reset the age of a lock");
    let stored = harness.stored.stats();
    let expected_stored =
        ShareStats { dead_lettering: 1, deliveries: SortedMap::from([(1, 18)]), ..ShareStats::default() };
    assert_eq!(stored, expected_stored, "locks are not persisted");
    harness.advance(Duration::from_secs(3));
    assert_eq!(harness.acquire(B), [(2, 3, 2)]);
    let stats = harness.partition.stats(harness.now()).merge(&expected);
    assert_eq!((stats.acquired, stats.backing_off, stats.next_retry), (32, 2, Some(Duration::from_secs(3))));
    assert_eq!(stats.deliveries, SortedMap::from([(1, 34), (2, 2)]));
}

#[test]
fn records_that_were_never_sent_do_not_count_as_delivered() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 10;
    harness.acquire(A);
    let acquired = harness.acquired.clone();
    harness.input(SharePartitionInput::Return { holder: A, acquired });
    assert_eq!(harness.acquire(B), [(0, 9, 1)]);
}

#[test]
fn an_acknowledgement_that_is_not_persisted_in_time_fails_but_still_takes_effect() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 10;
    harness.acquire(A);
    let token = harness.acknowledge(A, 0, 9, &[AcknowledgementKind::Accept]);
    let write = harness.pending_write.clone().expect("a write is pending");
    harness.input(SharePartitionInput::StoreFailed(write.revision));
    harness.advance(Duration::from_secs(6));
    assert!(matches!(harness.ack_result(token), Some(Err(AcknowledgementError::NotStored(_)))));
    assert_eq!(
        harness.pending_write,
        Some(write),
        "the same write is retried, because the first attempt may have succeeded"
    );
    harness.advance(Duration::from_secs(20));
    harness.complete_writes();
    assert_eq!(harness.acquire(B), []);
}

/// Randomized test: members acquire and acknowledge records and leave, state writes are delayed, and leaders
/// change. Checks that:
///
/// - No record is locked by two members.
/// - No accepted or rejected record is redelivered once its acknowledgement has succeeded.
/// - No record exceeds the delivery limit.
/// - Every record is eventually finished.
#[test]
fn every_record_is_finished_exactly_once() {
    for seed in 0..40 {
        let mut rng = SplitMix64::new(seed);
        let mut below = move |n: u64| rng.next_u64() % n;
        let has_dead_letters = below(2) == 0;
        let mut harness =
            SharePartitionHarness::new(ShareSettings { has_dead_letters, locks_max: 60, ..settings() });
        harness.log_end = 300;
        let mut locked: SortedMap<i64, HolderId> = SortedMap::new();
        let mut pending_acks: SortedMap<Token, Vec<i64>> = SortedMap::new();
        let mut finished: SortedSet<i64> = SortedSet::new();
        let mut delivered: SortedMap<i64, u16> = SortedMap::new();
        for step in 0..3000 {
            let member = HolderId(below(3));
            match below(10) {
                0..=3 => {
                    for (first, last, deliveries) in
                        harness.acquire_up_to(member, 1 + below(12) as usize, true)
                    {
                        for offset in first..=last {
                            assert!(
                                !finished.contains(&offset),
                                "seed {seed}: {offset} was already finished"
                            );
                            let before = locked.insert(offset, member);
                            assert_eq!(before, None, "seed {seed}, step {step}: {offset} has two members");
                            delivered.insert(offset, deliveries);
                            assert!(deliveries <= 3, "seed {seed}: {offset} exceeds the delivery limit");
                        }
                    }
                }
                4..=6 => {
                    let Some((first, _)) = locked.iter().find(|(_, holder)| **holder == member) else {
                        continue;
                    };
                    let first = *first;
                    let last = (first..)
                        .take_while(|locked_offset| locked.get(locked_offset) == Some(&member))
                        .take(5)
                        .last();
                    let last = last.expect("the first offset is locked");
                    let kind = [
                        AcknowledgementKind::Accept,
                        AcknowledgementKind::Accept,
                        AcknowledgementKind::Release,
                        AcknowledgementKind::Reject,
                    ][below(4) as usize];
                    let token = harness.acknowledge(member, first, last, &[kind]);
                    locked.retain(|locked_offset, _| !(first..=last).contains(locked_offset));
                    if kind != AcknowledgementKind::Release {
                        pending_acks.insert(token, (first..=last).collect());
                    }
                }
                7 => {
                    locked.retain(|_, holder| *holder != member);
                    harness.input(SharePartitionInput::Release(member));
                }
                8 => harness.complete_writes(),
                _ if below(20) == 0 => {
                    locked.clear();
                    pending_acks.clear();
                    harness.fail_over();
                }
                _ => {
                    let dead_letters = std::mem::take(&mut harness.dead_letters);
                    harness.input(SharePartitionInput::DeadLettersWritten(dead_letters));
                }
            }
            for (token, offsets) in &pending_acks {
                if harness.ack_result(*token) == Some(Ok(())) {
                    finished.extend(offsets);
                }
            }
        }
        for _ in 0..40 {
            harness.input(SharePartitionInput::Release(A));
            (0..3).for_each(|member| harness.input(SharePartitionInput::Release(HolderId(member))));
            harness.complete_writes();
            let dead_letters = std::mem::take(&mut harness.dead_letters);
            harness.input(SharePartitionInput::DeadLettersWritten(dead_letters));
            harness.complete_writes();
            for (first, last, _) in harness.acquire(A) {
                harness.acknowledge(A, first, last, &[AcknowledgementKind::Accept]);
            }
            harness.complete_writes();
        }
        assert_eq!(
            harness.partition.runs().start(),
            Offset(300),
            "seed {seed}: {:?}",
            harness.partition.runs()
        );
        assert!(harness.partition.is_idle(), "seed {seed}");
    }
}

#[test]
fn a_gap_in_the_log_does_not_skip_earlier_records() {
    let mut harness = SharePartitionHarness::new(settings());
    harness.log_end = 30;
    harness.input(SharePartitionInput::Missing(Offset(10), Offset(19)));
    assert_eq!(harness.acquire(A), [(0, 9, 1), (20, 29, 1)]);
}

/// Seed 1070574 of the direct driver: the next leader's retention had not deleted the accepted record yet.
#[test]
fn an_acknowledgement_of_deleted_records_waits_for_the_stored_start_offset() {
    let mut harness = SharePartitionHarness::new(ShareSettings::default());
    harness.log_end = 20;
    assert_eq!(harness.acquire(A), [(0, 9, 1), (10, 19, 1)]);
    harness.input(SharePartitionInput::LogStart(Offset(10)));

    let early = harness.acknowledge(A, 0, 4, &[AcknowledgementKind::Accept]);
    assert_eq!(harness.ack_result(early), None);
    harness.complete_writes();
    assert_eq!((harness.ack_result(early), harness.stored.start), (Some(Ok(())), Offset(10)));

    let late = harness.acknowledge(A, 5, 9, &[AcknowledgementKind::Accept]);
    assert_eq!(harness.ack_result(late), Some(Ok(())));
}

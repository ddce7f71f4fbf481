//! Tests share partitions: which member acquires which record, how often records are delivered, and which state
//! survives a leader change.

use highwater_core::ids::{Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::random::SplitMix64;
use highwater_core::share::{
    Acknowledgement, AcknowledgementError, AcquireLimits, Acquired, Bury, Death, Effect, FailureReason,
    Holder, Input, Kind, Retries, ShareFigures, SharePartition, ShareSettings, Store, StoredState, Why,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now, Timestamp};
use std::sync::Arc;
use std::time::Duration;

const A: Holder = Holder(1);
const B: Holder = Holder(2);

/// A share partition under test, with a simulated log of ten-record batches and a simulated share coordinator
/// that completes writes only when the test calls `complete_writes`.
struct World {
    partition: SharePartition,
    out: Outbox<Effect>,
    now: Duration,
    token: u64,
    log_end: i64,
    stored: StoredState,
    storing: Option<Store>,
    answers: SortedMap<Token, Result<(), AcknowledgementError>>,
    acquired: Vec<Acquired>,
    buried: Vec<Bury>,
    wakes: usize,
    pauses: usize,
}

impl World {
    fn new(settings: ShareSettings) -> Self {
        let mut world = Self {
            partition: SharePartition::first(settings, Offset::ZERO),
            out: Outbox::new(),
            now: Duration::ZERO,
            token: 0,
            log_end: 0,
            stored: StoredState::default(),
            storing: None,
            answers: SortedMap::new(),
            acquired: Vec::new(),
            buried: Vec::new(),
            wakes: 0,
            pauses: 0,
        };
        world.timeout();
        assert_eq!(
            world.partition.next_read(world.now()),
            None,
            "no reads before the start offset is persisted for the next leader"
        );
        world.store();
        assert_eq!(std::mem::take(&mut world.wakes), 1, "the partition becomes readable");
        world
    }

    fn now(&self) -> Now {
        Now { mono: Instant::ZERO + self.now, wall: Timestamp(self.now.as_millis() as i64) }
    }

    fn input(&mut self, input: Input) {
        self.partition.handle(self.now(), input, &mut self.out);
        self.carry_out();
    }

    fn timeout(&mut self) {
        self.partition.handle_timeout(self.now(), &mut self.out);
        self.carry_out();
    }

    fn carry_out(&mut self) {
        self.partition.assert_invariants();
        for effect in self.out.drain().collect::<Vec<_>>() {
            match effect {
                Effect::Acquired { acquired, .. } => self.acquired = acquired,
                Effect::Acknowledged { token, result } => {
                    assert!(self.answers.insert(token, result).is_none(), "each acknowledgement gets one reply");
                }
                Effect::Store(store) => self.storing = Some(store),
                Effect::Bury(letters) => self.buried.extend(letters),
                Effect::Wake => self.wakes += 1,
                Effect::Paused(_) => self.pauses += 1,
            }
        }
    }

    /// Advances the clock by `duration`, and fires each timeout at its deadline.
    fn pass(&mut self, by: Duration) {
        let until = self.now + by;
        while let Some(next) = self.partition.next_timeout()
            && Duration::from_nanos(next.as_nanos()) <= until
        {
            self.now = self.now.max(Duration::from_nanos(next.as_nanos()));
            self.timeout();
        }
        self.now = until;
    }

    /// Applies and confirms pending state writes until the partition requests no more.
    fn store(&mut self) {
        while let Some(store) = self.storing.take() {
            apply(&mut self.stored, &store);
            self.input(Input::Stored(store.revision));
        }
    }

    fn acquire_up_to(&mut self, by: Holder, records_max: usize, is_strict: bool) -> Vec<(i64, i64, u16)> {
        self.acquired.clear();
        let Some(read) = self.partition.next_read(self.now()) else { return Vec::new() };
        let first = read.0 / 10 * 10;
        let batches =
            (first..self.log_end).step_by(10).take(20).map(|at| (Offset(at), Offset(at + 9))).collect();
        self.token += 1;
        let limits = AcquireLimits { records_max, is_strict };
        self.input(Input::Acquire { token: Token(self.token), by, batches, limits });
        self.acquired.iter().map(|run| (run.first.0, run.last.0, run.deliveries)).collect()
    }

    fn acquire(&mut self, by: Holder) -> Vec<(i64, i64, u16)> {
        self.acquire_up_to(by, 500, false)
    }

    fn acknowledge(&mut self, by: Holder, first: i64, last: i64, kinds: &[Kind]) -> Token {
        self.token += 1;
        let acknowledgements = vec![Acknowledgement {
            first: Offset(first),
            last: Offset(last),
            kinds: kinds.to_vec(),
            reason: None,
        }];
        self.input(Input::Acknowledge { token: Token(self.token), by, acknowledgements });
        Token(self.token)
    }

    fn answer(&self, token: Token) -> Option<Result<(), AcknowledgementError>> {
        self.answers.get(&token).copied()
    }

    /// Simulates a leader change: replaces the partition with a new one built from the persisted state, and
    /// drops the pending write.
    fn fail_over(&mut self) {
        let settings = self.partition_settings();
        self.partition = SharePartition::new(settings, &self.stored);
        self.storing = None;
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
fn apply(stored: &mut StoredState, store: &Store) {
    stored.revision = store.revision;
    stored.start = store.start;
    stored.windows.retain(|window| !store.removed.contains(&window.index));
    for window in &store.windows {
        match stored.windows.binary_search_by_key(&window.index, |known| known.index) {
            Ok(at) => stored.windows[at] = window.clone(),
            Err(at) => stored.windows.insert(at, window.clone()),
        }
    }
}

#[test]
fn members_divide_the_records_of_a_partition() {
    let mut world = World::new(settings());
    world.log_end = 40;
    assert_eq!(world.acquire_up_to(A, 15, false), [(0, 9, 1), (10, 19, 1)], "complete batches are acquired");
    assert_eq!(
        world.acquire_up_to(B, 15, true),
        [(20, 29, 1), (30, 34, 1)],
        "a strict limit splits a batch"
    );
    assert_eq!(world.acquire(A), [(35, 39, 1)]);
    assert_eq!(world.acquire(B), []);
}

#[test]
fn an_acknowledgement_is_answered_once_it_is_stored_and_holds_for_the_next_leader() {
    let mut world = World::new(settings());
    world.log_end = 20;
    world.acquire(A);
    let token = world.acknowledge(A, 0, 9, &[Kind::Accept]);
    assert_eq!(world.answer(token), None);
    world.store();
    assert_eq!(world.answer(token), Some(Ok(())));
    assert_eq!(world.partition.runs().start(), Offset(10));
    world.fail_over();
    assert_eq!(world.acquire(B), [(10, 19, 2)], "A's locked records are available again, and its accepted records are not");
}

#[test]
fn one_request_gets_what_is_free_between_records_of_others() {
    let mut world = World::new(settings());
    world.log_end = 30;
    world.acquire(A);
    for at in [3, 7, 21] {
        world.acknowledge(A, at, at, &[Kind::Release]);
    }
    world.store();
    assert_eq!(world.acquire(B), [(3, 3, 2), (7, 7, 2), (21, 21, 2)]);
}

#[test]
fn room_for_more_records_is_news() {
    let mut world = World::new(ShareSettings { locks_max: 10, ..settings() });
    world.log_end = 20;
    world.acquire(A);
    assert_eq!(
        (world.partition.next_read(world.now()), world.wakes),
        (None, 0),
        "the group has reached its lock limit"
    );
    world.acknowledge(A, 0, 0, &[Kind::Accept]);
    assert_eq!(world.wakes, 1);
    assert_eq!(world.acquire(B), [(10, 10, 1)]);
}

#[test]
fn what_the_log_does_not_have_keeps_nobody_waiting() {
    let mut world = World::new(settings());
    world.log_end = 30;
    assert_eq!(world.acquire_up_to(A, 10, true), [(0, 9, 1)]);
    world.acknowledge(A, 0, 9, &[Kind::Release]);
    world.store();
    world.input(Input::Missing(Offset(0), Offset(19)));
    world.store();
    assert_eq!(world.partition.runs().start(), Offset(20));
    assert_eq!(world.acquire(A), [(20, 29, 1)]);
}

#[test]
fn a_released_record_comes_again_until_it_was_delivered_too_often() {
    let mut world = World::new(settings());
    world.log_end = 10;
    for deliveries in 1..=2 {
        assert_eq!(world.acquire_up_to(A, 1, true), [(0, 0, deliveries)]);
        world.acknowledge(A, 0, 0, &[Kind::Release]);
        assert_eq!(world.partition.next_read(world.now()), Some(Offset(1)));
        world.store();
    }
    assert_eq!(world.acquire(A), [(0, 0, 3)], "a record is delivered alone on its last attempt");
    world.acknowledge(A, 0, 0, &[Kind::Release]);
    world.store();
    assert_eq!(world.acquire(A), [(1, 9, 1)]);
}

#[test]
fn a_delivery_that_nobody_worked_on_does_not_count() {
    let mut world = World::new(settings());
    world.log_end = 1;
    for _ in 0..10 {
        assert_eq!(world.acquire_up_to(A, 1, true), [(0, 0, 1)]);
        world.acknowledge(A, 0, 0, &[Kind::Return]);
        world.store();
    }
    assert_eq!(world.acquire_up_to(A, 1, true), [(0, 0, 1)]);
    world.acknowledge(A, 0, 0, &[Kind::Release]);
    world.store();
    assert_eq!(world.acquire_up_to(A, 1, true), [(0, 0, 2)]);
}

#[test]
fn a_lock_ends_and_a_session_ends() {
    let mut world = World::new(settings());
    world.log_end = 20;
    assert_eq!(world.acquire_up_to(A, 10, true), [(0, 9, 1)]);
    assert_eq!(world.acquire(B), [(10, 19, 1)]);
    world.pass(Duration::from_secs(5));
    let renewed = world.acknowledge(B, 10, 19, &[Kind::Renew]);
    assert_eq!(world.answer(renewed), Some(Ok(())), "a renewal needs no write");
    world.pass(Duration::from_secs(6));
    world.store();
    assert_eq!(world.acquire(B), [(0, 9, 2)]);
    let late = world.acknowledge(A, 0, 9, &[Kind::Accept]);
    assert_eq!(world.answer(late), Some(Err(AcknowledgementError::NotHeld)));
    let wakes = world.wakes;
    world.input(Input::Release(B));
    world.store();
    assert_eq!(world.wakes, wakes + 1, "waiters are woken");
    assert_eq!(world.acquire(A), [(0, 0, 3)], "a record is delivered alone on its last attempt");
    assert_eq!(world.acquire(A), [(1, 1, 3)]);
}

#[test]
fn a_group_may_give_nobody_more_time() {
    let mut world = World::new(ShareSettings { may_renew: false, ..settings() });
    world.log_end = 10;
    world.acquire(A);
    let renewed = world.acknowledge(A, 0, 9, &[Kind::Renew]);
    assert_eq!(world.answer(renewed), Some(Err(AcknowledgementError::NoRenewal)));
    world.pass(Duration::from_secs(11));
    world.store();
    assert_eq!(world.acquire(B), [(0, 9, 2)], "the lock has expired");
}

#[test]
fn one_wrong_range_undoes_the_whole_request() {
    let mut world = World::new(settings());
    world.log_end = 10;
    world.acquire(A);
    let range = |first, last, kinds: &[Kind]| Acknowledgement {
        first: Offset(first),
        last: Offset(last),
        kinds: kinds.to_vec(),
        reason: None,
    };
    for (acknowledgements, error) in [
        (vec![range(0, 3, &[Kind::Accept]), range(9, 10, &[Kind::Accept])], AcknowledgementError::NotHeld),
        (vec![range(4, 3, &[Kind::Accept])], AcknowledgementError::Malformed("")),
        (vec![range(4, 6, &[Kind::Accept; 2])], AcknowledgementError::Malformed("")),
        (
            vec![range(4, 6, &[Kind::Accept]), range(6, 7, &[Kind::Accept])],
            AcknowledgementError::Malformed(""),
        ),
    ] {
        world.token += 1;
        let token = Token(world.token);
        world.input(Input::Acknowledge { token, by: A, acknowledgements });
        let told = world.answer(token).expect("the reply is immediate").expect_err("refused");
        assert_eq!(told.code(), error.code());
    }
    assert_eq!(world.partition.held(), 10);
}

#[test]
fn a_rejected_record_leaves_the_group_only_with_its_dead_letter() {
    let mut world = World::new(ShareSettings { has_dead_letters: true, ..settings() });
    world.log_end = 10;
    world.acquire(A);
    let token = world.acknowledge(A, 0, 2, &[Kind::Accept, Kind::Reject, Kind::Accept]);
    assert_eq!(world.buried, [], "a rejection is stored first");
    world.store();
    assert_eq!(world.answer(token), Some(Ok(())));
    let told = |why| Bury { first: Offset(1), last: Offset(1), deliveries: 1, of: Death::Rejected, why };
    let letter = told(Why::Untold);
    assert_eq!(world.buried, std::slice::from_ref(&letter));
    assert_eq!(world.partition.runs().start(), Offset(1), "the rejected record is not finished yet");
    world.input(Input::BuryFailed(vec![letter.clone()]));
    world.pass(Duration::from_secs(1));
    assert_eq!(world.buried, [letter.clone(), letter.clone()], "the failed write is retried");
    world.fail_over();
    let lost = told(Why::Lost);
    assert_eq!(world.buried, [letter.clone(), letter, lost.clone()], "the next leader also retries the write");
    world.input(Input::Buried(vec![lost]));
    world.store();
    assert_eq!(world.partition.runs().start(), Offset(3));
}

#[test]
fn a_dead_letter_has_the_reason_of_the_last_failure_or_none() {
    let mut world = World::new(ShareSettings { has_dead_letters: true, deliveries_max: 2, ..settings() });
    world.log_end = 10;
    let fail = |world: &mut World, at: i64, kind, text: &str| {
        let reason = Some(Arc::new(FailureReason::new(Some(1), text)));
        let (first, last) = (Offset(at), Offset(at));
        let acknowledgements = vec![Acknowledgement { first, last, kinds: vec![kind], reason }];
        world.token += 1;
        world.input(Input::Acknowledge { token: Token(world.token), by: A, acknowledgements });
        world.store();
    };
    world.acquire(A);
    fail(&mut world, 0, Kind::Release, "the first try");
    fail(&mut world, 1, Kind::Release, "the first try");
    fail(&mut world, 2, Kind::Reject, "no price");
    fail(&mut world, 3, Kind::Reject, "no customer");
    assert_eq!(world.acquire(A), [(0, 0, 2)]);
    fail(&mut world, 0, Kind::Release, "the last try");
    assert_eq!(world.acquire(A), [(1, 1, 2)]);
    world.pass(Duration::from_secs(60));
    world.store();
    let whys = world.buried.iter().map(|letter| match &letter.why {
        Why::Told(reason) => (letter.first.0, reason.text().to_owned()),
        why => (letter.first.0, format!("{why:?}")),
    });
    let expected = [(2, "no price"), (3, "no customer"), (0, "the last try"), (1, "Untold")];
    assert_eq!(whys.collect::<Vec<_>>()[..4], expected.map(|(at, why)| (at, why.to_owned())));
}

#[test]
fn a_group_that_gives_up_too_much_pauses() {
    let mut world = World::new(ShareSettings { has_dead_letters: true, deaths_max: 5, ..settings() });
    world.log_end = 40;
    world.acquire_up_to(A, 10, false);
    world.acknowledge(A, 0, 3, &[Kind::Reject]);
    world.store();
    assert_eq!((world.pauses, world.acquire_up_to(B, 10, false).len()), (0, 1));
    world.acknowledge(A, 4, 4, &[Kind::Reject]);
    world.store();
    assert_eq!((world.pauses, world.acquire(B)), (1, vec![]));
    let wakes = world.wakes;
    world.pass(Duration::from_secs(20));
    assert_eq!(world.partition.figures(world.now()).paused, Some(Duration::from_secs(40)));
    world.pass(Duration::from_secs(41));
    assert_eq!(world.partition.figures(world.now()).paused, None);
    world.store();
    assert!(world.wakes > wakes, "waiters are woken when the pause ends");
    assert!(!world.acquire(B).is_empty());
}

#[test]
fn nobody_is_woken_during_a_pause() {
    let mut world = World::new(ShareSettings { has_dead_letters: true, deaths_max: 1, ..settings() });
    world.log_end = 10;
    world.acquire(A);
    world.acknowledge(A, 0, 0, &[Kind::Reject]);
    world.store();
    let wakes = world.wakes;
    world.acknowledge(A, 1, 1, &[Kind::Release]);
    world.store();
    assert_eq!((world.pauses, world.wakes), (1, wakes));
}

#[test]
fn a_lower_limit_of_deliveries_takes_no_record_from_the_member_that_has_it() {
    let mut world = World::new(settings());
    world.log_end = 10;
    world.acquire(A);
    world.input(Input::Configure(ShareSettings { deliveries_max: 1, ..settings() }));
    let token = world.acknowledge(A, 0, 9, &[Kind::Accept]);
    world.store();
    assert_eq!(world.answer(token), Some(Ok(())));
}

#[test]
fn a_record_that_came_back_pauses_and_others_flow_past_it() {
    let retries =
        Retries { first: Duration::from_secs(1), factor_percent: 300, longest: Duration::from_secs(5) };
    assert_eq!([1, 2, 3, 9].map(|n| retries.pause(n).as_millis()), [1000, 3000, 5000, 5000]);
    let mut world = World::new(ShareSettings { retries, ..settings() });
    world.log_end = 20;
    world.acquire_up_to(A, 10, true);
    world.acknowledge(A, 0, 9, &[Kind::Release]);
    world.store();
    assert_eq!(world.acquire(A), [(10, 19, 1)]);
    world.pass(Duration::from_millis(999));
    assert_eq!(world.acquire(A), []);
    world.pass(Duration::from_millis(1));
    assert_eq!(world.acquire(A), [(0, 9, 2)]);
}

#[test]
fn operators_see_who_has_what_and_how_often_it_was_tried() {
    let retries = Retries { first: Duration::from_secs(4), ..Retries::default() };
    let mut world = World::new(ShareSettings { retries, has_dead_letters: true, ..settings() });
    world.log_end = 20;
    assert_eq!(world.partition.figures(world.now()), ShareFigures::default());
    world.acquire(A);
    world.pass(Duration::from_secs(3));
    world.acknowledge(A, 0, 4, &[Kind::Accept, Kind::Accept, Kind::Release, Kind::Release, Kind::Reject]);
    world.acknowledge(A, 5, 19, &[Kind::Renew]);
    world.store();
    world.pass(Duration::from_secs(1));
    let figures = world.partition.figures(world.now());
    let seen = ShareFigures {
        held: 15,
        held_longest: Some(Duration::from_secs(4)),
        pausing: 2,
        next_retry: Some(Duration::from_secs(3)),
        dying: 1,
        paused: None,
        deliveries: SortedMap::from([(1, 18)]),
    };
    assert_eq!(figures, seen, "a renewal does not reset the age of a lock");
    let stored = world.stored.figures();
    let kept = ShareFigures { dying: 1, deliveries: SortedMap::from([(1, 18)]), ..ShareFigures::default() };
    assert_eq!(stored, kept, "locks are not persisted");
    world.pass(Duration::from_secs(3));
    assert_eq!(world.acquire(B), [(2, 3, 2)]);
    let figures = world.partition.figures(world.now()).and(&seen);
    assert_eq!((figures.held, figures.pausing, figures.next_retry), (32, 2, Some(Duration::from_secs(3))));
    assert_eq!(figures.deliveries, SortedMap::from([(1, 34), (2, 2)]));
}

#[test]
fn what_never_left_the_broker_was_no_delivery() {
    let mut world = World::new(settings());
    world.log_end = 10;
    world.acquire(A);
    let acquired = world.acquired.clone();
    world.input(Input::Return { by: A, acquired });
    assert_eq!(world.acquire(B), [(0, 9, 1)]);
}

#[test]
fn an_answer_that_cannot_be_stored_in_time_is_an_error_and_holds_all_the_same() {
    let mut world = World::new(settings());
    world.log_end = 10;
    world.acquire(A);
    let token = world.acknowledge(A, 0, 9, &[Kind::Accept]);
    let store = world.storing.clone().expect("a write is pending");
    world.input(Input::StoreFailed(store.revision));
    world.pass(Duration::from_secs(6));
    assert!(matches!(world.answer(token), Some(Err(AcknowledgementError::NotStored(_)))));
    assert_eq!(world.storing, Some(store), "the same write is retried, because the first attempt may have succeeded");
    world.pass(Duration::from_secs(20));
    world.store();
    assert_eq!(world.acquire(B), []);
}

/// Randomized test: members acquire and acknowledge records and leave, state writes are delayed, and leaders
/// change. Checks that no record is locked by two members, that no accepted or rejected record is redelivered,
/// that the delivery limit is respected, and that every record is eventually finished.
#[test]
fn every_record_ends_once() {
    for seed in 0..40 {
        let mut numbers = SplitMix64::new(seed);
        let mut below = move |n: u64| numbers.next_u64() % n;
        let has_dead_letters = below(2) == 0;
        let mut world = World::new(ShareSettings { has_dead_letters, locks_max: 60, ..settings() });
        world.log_end = 300;
        let mut held: SortedMap<i64, Holder> = SortedMap::new();
        let mut asked: SortedMap<Token, Vec<i64>> = SortedMap::new();
        let mut finished: SortedSet<i64> = SortedSet::new();
        let mut delivered: SortedMap<i64, u16> = SortedMap::new();
        for step in 0..3000 {
            let member = Holder(below(3));
            match below(10) {
                0..=3 => {
                    for (first, last, deliveries) in world.acquire_up_to(member, 1 + below(12) as usize, true)
                    {
                        for offset in first..=last {
                            assert!(!finished.contains(&offset), "seed {seed}: {offset} was already finished");
                            let before = held.insert(offset, member);
                            assert_eq!(before, None, "seed {seed}, step {step}: {offset} has two members");
                            delivered.insert(offset, deliveries);
                            assert!(deliveries <= 3, "seed {seed}: {offset} exceeds the delivery limit");
                        }
                    }
                }
                4..=6 => {
                    let Some((first, _)) = held.iter().find(|(_, by)| **by == member) else { continue };
                    let first = *first;
                    let last = (first..).take_while(|at| held.get(at) == Some(&member)).take(5).last();
                    let last = last.expect("the first offset is locked");
                    let kind = [Kind::Accept, Kind::Accept, Kind::Release, Kind::Reject][below(4) as usize];
                    let token = world.acknowledge(member, first, last, &[kind]);
                    held.retain(|at, _| !(first..=last).contains(at));
                    if kind != Kind::Release {
                        asked.insert(token, (first..=last).collect());
                    }
                }
                7 => {
                    held.retain(|_, by| *by != member);
                    world.input(Input::Release(member));
                }
                8 => world.store(),
                _ if below(20) == 0 => {
                    held.clear();
                    asked.clear();
                    world.fail_over();
                }
                _ => {
                    let letters = std::mem::take(&mut world.buried);
                    world.input(Input::Buried(letters));
                }
            }
            for (token, offsets) in &asked {
                if world.answer(*token) == Some(Ok(())) {
                    finished.extend(offsets);
                }
            }
        }
        for _ in 0..40 {
            world.input(Input::Release(A));
            (0..3).for_each(|member| world.input(Input::Release(Holder(member))));
            world.store();
            let letters = std::mem::take(&mut world.buried);
            world.input(Input::Buried(letters));
            world.store();
            for (first, last, _) in world.acquire(A) {
                world.acknowledge(A, first, last, &[Kind::Accept]);
            }
            world.store();
        }
        assert_eq!(world.partition.runs().start(), Offset(300), "seed {seed}: {:?}", world.partition.runs());
        assert!(world.partition.is_quiet(), "seed {seed}");
    }
}

#[test]
fn a_hole_in_the_log_takes_no_record_before_it() {
    let mut world = World::new(settings());
    world.log_end = 30;
    world.input(Input::Missing(Offset(10), Offset(19)));
    assert_eq!(world.acquire(A), [(0, 9, 1), (20, 29, 1)]);
}

//! Tests the time that is used to compute ages when the wall clock jumps.

use highwater_core::ageing::{ClockNews, ClockWatch};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(3600);
const GAP_MAX: Duration = Duration::from_secs(600);

/// Returns the true wall-clock time `minute` minutes after the start of the test.
const fn right(minute: i64) -> Timestamp {
    Timestamp(1_700_000_000_000 + minute * 60_000)
}

/// Returns the clock readings `minute` minutes after the start of the test, with the wall clock `ahead` minutes
/// ahead of the true time.
fn at(minute: i64, ahead: i64) -> Now {
    Now { mono: Instant::ZERO + Duration::from_secs(minute as u64 * 60), wall: right(minute + ahead) }
}

#[test]
fn ages_follow_a_jump_only_after_the_wait() {
    let mut watch = ClockWatch::new(at(0, 0));
    assert_eq!(watch.ageing_time(at(1, 120)), right(1), "the jump is ignored even before the first check");
    assert!(matches!(watch.look(at(2, 120), WAIT), Some(ClockNews::Jumped(_))));
    assert_eq!(watch.look(at(61, 120), WAIT), None, "the jump is reported once");
    assert_eq!(watch.ageing_time(at(61, 120)), right(61), "ageing continues");
    assert!(matches!(watch.look(at(62, 120), WAIT), Some(ClockNews::Believed(_))));
    assert_eq!(watch.ageing_time(at(63, 120)), right(183));
}

#[test]
fn a_second_jump_has_a_wait_of_its_own() {
    let mut watch = ClockWatch::new(at(0, 0));
    watch.look(at(0, 5), WAIT);
    assert!(matches!(watch.look(at(60, 9000), WAIT), Some(ClockNews::Jumped(_))));
    assert_eq!(watch.ageing_time(at(61, 9000)), right(61));
}

#[test]
fn a_clock_that_returns_is_believed_at_once() {
    for ahead in [120, -120] {
        let mut watch = ClockWatch::new(at(0, 0));
        watch.look(at(1, ahead), WAIT);
        assert_eq!(watch.ageing_time(at(1, ahead)), right(1 + ahead.min(0)), "the earlier time counts");
        assert_eq!(watch.look(at(2, 0), WAIT), Some(ClockNews::Returned));
        assert!(watch.believes(at(3, 0)));
    }
}

#[test]
fn small_steps_are_no_jump() {
    let mut watch = ClockWatch::new(at(0, 0));
    for minute in 1..10 {
        assert_eq!(watch.look(at(minute, minute), WAIT), None);
    }
}

#[test]
fn a_start_long_after_the_last_process_counts_as_a_jump() {
    let mut watch = ClockWatch::new(at(0, 0));
    assert_eq!(watch.recall(at(0, 0), right(-10), GAP_MAX), None);
    assert!(watch.believes(at(0, 0)));
    assert!(watch.recall(at(0, 0), right(-11), GAP_MAX).is_some());
    assert_eq!(watch.look(at(5, 0), WAIT), None, "the jump was already reported at startup");
    assert_eq!(watch.ageing_time(at(5, 0)), right(-6));
    assert!(matches!(watch.look(at(60, 0), WAIT), Some(ClockNews::Believed(_))));
}

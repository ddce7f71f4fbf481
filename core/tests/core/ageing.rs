//! The time by which ages are judged, while the wall clock jumps.

use highwater_core::ageing::{ClockNews, ClockWatch};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(3600);
const GAP_MAX: Duration = Duration::from_secs(600);

/// The right time, so many minutes after the start.
const fn right(minute: i64) -> Timestamp {
    Timestamp(1_700_000_000_000 + minute * 60_000)
}

/// The clocks at that minute, with a wall clock that is so many minutes ahead.
fn at(minute: i64, ahead: i64) -> Now {
    Now { mono: Instant::ZERO + Duration::from_secs(minute as u64 * 60), wall: right(minute + ahead) }
}

#[test]
fn ages_follow_a_jump_only_after_the_wait() {
    let mut watch = ClockWatch::new(at(0, 0));
    assert_eq!(watch.ageing_time(at(1, 120)), right(1), "before anybody has looked");
    assert!(matches!(watch.look(at(2, 120), WAIT), Some(ClockNews::Jumped(_))));
    assert_eq!(watch.look(at(61, 120), WAIT), None, "it is told once");
    assert_eq!(watch.ageing_time(at(61, 120)), right(61), "things go on ageing");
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
    assert_eq!(watch.look(at(5, 0), WAIT), None, "the start has told of it");
    assert_eq!(watch.ageing_time(at(5, 0)), right(-6));
    assert!(matches!(watch.look(at(60, 0), WAIT), Some(ClockNews::Believed(_))));
}

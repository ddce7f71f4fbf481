//! Tests `ClockJumpDetector`, which supplies the time for computing ages and delays the effect of a forward
//! jump of the wall clock on that time.

use highwater_core::ageing::{ClockEvent, ClockJumpDetector};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(3600);
const GAP_MAX: Duration = Duration::from_secs(600);

/// Returns the time that a correct wall clock shows `minute` minutes after the start of the test.
const fn true_time(minute: i64) -> Timestamp {
    Timestamp(1_700_000_000_000 + minute * 60_000)
}

/// Returns the clock readings `minute` minutes after the start of the test, with the wall clock `ahead` minutes
/// ahead of the true time.
fn clocks_at(minute: i64, ahead: i64) -> Now {
    Now { mono: Instant::ZERO + Duration::from_secs(minute as u64 * 60), wall: true_time(minute + ahead) }
}

#[test]
fn ages_follow_a_jump_only_after_the_wait() {
    let mut detector = ClockJumpDetector::new(clocks_at(0, 0));
    assert_eq!(
        detector.ageing_time(clocks_at(1, 120)),
        true_time(1),
        "the jump is ignored even before the first check"
    );
    assert!(matches!(detector.check(clocks_at(2, 120), WAIT), Some(ClockEvent::Jumped(_))));
    assert_eq!(detector.check(clocks_at(61, 120), WAIT), None, "the jump is reported once");
    assert_eq!(detector.ageing_time(clocks_at(61, 120)), true_time(61), "ageing continues");
    assert!(matches!(detector.check(clocks_at(62, 120), WAIT), Some(ClockEvent::Accepted(_))));
    assert_eq!(detector.ageing_time(clocks_at(63, 120)), true_time(183));
}

#[test]
fn a_second_jump_restarts_the_wait() {
    let mut detector = ClockJumpDetector::new(clocks_at(0, 0));
    detector.check(clocks_at(0, 5), WAIT);
    assert!(matches!(detector.check(clocks_at(60, 9000), WAIT), Some(ClockEvent::Jumped(_))));
    assert_eq!(detector.ageing_time(clocks_at(61, 9000)), true_time(61));
}

#[test]
fn a_clock_that_jumps_back_to_the_true_time_is_trusted_immediately() {
    for ahead in [120, -120] {
        let mut detector = ClockJumpDetector::new(clocks_at(0, 0));
        detector.check(clocks_at(1, ahead), WAIT);
        assert_eq!(
            detector.ageing_time(clocks_at(1, ahead)),
            true_time(1 + ahead.min(0)),
            "the earlier time counts"
        );
        assert_eq!(detector.check(clocks_at(2, 0), WAIT), Some(ClockEvent::Reverted));
        assert!(detector.is_trusted(clocks_at(3, 0)));
    }
}

#[test]
fn small_steps_do_not_count_as_a_jump() {
    let mut detector = ClockJumpDetector::new(clocks_at(0, 0));
    for minute in 1..10 {
        assert_eq!(detector.check(clocks_at(minute, minute), WAIT), None);
    }
}

#[test]
fn a_start_long_after_the_last_process_counts_as_a_jump() {
    let mut detector = ClockJumpDetector::new(clocks_at(0, 0));
    assert_eq!(detector.restore(clocks_at(0, 0), true_time(-10), GAP_MAX), None);
    assert!(detector.is_trusted(clocks_at(0, 0)));
    assert!(detector.restore(clocks_at(0, 0), true_time(-11), GAP_MAX).is_some());
    assert_eq!(detector.check(clocks_at(5, 0), WAIT), None, "the jump was already reported at startup");
    assert_eq!(detector.ageing_time(clocks_at(5, 0)), true_time(-6));
    assert!(matches!(detector.check(clocks_at(60, 0), WAIT), Some(ClockEvent::Accepted(_))));
}

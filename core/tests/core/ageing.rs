//! Tests `ClockJumpDetector`, which supplies the time for computing ages and delays the effect of a forward
//! jump of the wall clock on that time.

use highwater_core::ageing::{ClockAgreement, ClockEvent, ClockJumpDetector, ClockReport, PeerClocks};
use highwater_core::ids::BrokerId;
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

const MINUTE_MS: i64 = 60_000;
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

/// Returns the reports, received at minute 0, of peers whose clocks are ahead by these minutes.
fn peers_ahead(minutes: &[i64]) -> PeerClocks {
    let mut peers = PeerClocks::default();
    for (id, ahead) in (2..).zip(minutes) {
        peers.record(clocks_at(0, 0), BrokerId(id), ClockReport::trusted(true_time(*ahead)));
    }
    peers
}

#[test]
fn data_age_by_the_latest_time_that_a_majority_has_reached() {
    // The local clock, the peers' clocks, the ageing time, and whether the local clock is trusted.
    let cases: [(i64, &[i64], i64, bool); 9] = [
        (120, &[], 120, true),
        (1, &[0, 0], 1, true),
        (120, &[0], 0, false),
        (0, &[120], 0, false),
        (120, &[0, 0], 0, false),
        (0, &[0, -120], 0, true),
        (-120, &[0, 0], -120, false),
        (120, &[120, 0, 0], 0, false),
        (120, &[0, -120], 0, false),
    ];
    for (local, peers, expected, is_trusted) in cases {
        let now = clocks_at(0, local);
        let agreement = peers_ahead(peers).agreement(now);
        assert_eq!(agreement.ageing_time(now.wall), true_time(expected), "{local} and {peers:?}");
        assert_eq!(agreement.is_trusted(), is_trusted, "{local} and {peers:?}");
    }
}

#[test]
fn only_a_clock_behind_the_majority_stamps_another_time() {
    let cases: [(i64, &[i64], Option<i64>); 5] = [
        (-120, &[0, 0], Some(0)),
        (-120, &[0, 120], Some(0)),
        (120, &[0, 0], None),
        (0, &[120], None),
        (0, &[0, 120], None),
    ];
    for (local, peers, expected) in cases {
        let now = clocks_at(0, local);
        let floor = peers_ahead(peers).agreement(now).timestamp_floor(now.wall);
        assert_eq!(floor, expected.map(true_time), "{local} and {peers:?}");
    }
}

#[test]
fn nothing_ages_until_a_peer_has_reported_its_time() {
    let now = clocks_at(0, 0);
    let mut peers = PeerClocks::default();
    peers.await_peers();
    assert_eq!(peers.agreement(now).ageing_time(now.wall), Timestamp(0));
    peers.record(now, BrokerId(2), ClockReport::trusted(now.wall));
    assert_eq!(peers.agreement(now), ClockAgreement::Agreed);
}

#[test]
fn stopped_peers_count_until_two_others_report() {
    let now = clocks_at(600, 120);
    let mut peers = peers_ahead(&[0, 0, 0]);
    peers.record(now, BrokerId(8), ClockReport::trusted(now.wall));
    assert_eq!(peers.agreement(now).ageing_time(now.wall), true_time(600));
    peers.record(now, BrokerId(9), ClockReport::trusted(now.wall));
    assert_eq!(peers.agreement(now), ClockAgreement::Agreed);
}

#[test]
fn extreme_reports_never_advance_the_ageing_time() {
    for wall in [i64::MIN, i64::MAX] {
        let mut peers = PeerClocks::default();
        peers.record(clocks_at(0, 0), BrokerId(2), ClockReport::trusted(Timestamp(wall)));
        assert!(peers.agreement(clocks_at(1, 0)).ageing_time(true_time(1)) <= true_time(1));
    }
}

#[test]
fn a_new_node_waits_for_a_jump_that_most_nodes_distrust() {
    // The local clock, the minutes that each peer distrusts of its clock at minute 120, the minutes that the local node
    // must then distrust, and whether a peer confirms the local time.
    let cases: [(i64, &[i64], i64, bool); 5] = [
        (120, &[120, 120], 120, false),
        (120, &[120, 120, 120], 120, false),
        (120, &[120, 0], 0, true),
        (120, &[0, 0], 0, true),
        (0, &[120, 120], 0, false),
    ];
    for (local, distrusted, expected, is_confirmed) in cases {
        let now = clocks_at(0, local);
        let mut peers = PeerClocks::default();
        for (id, minutes) in (2..).zip(distrusted) {
            peers.record(
                now,
                BrokerId(id),
                ClockReport { wall: true_time(120), untrusted_ms: minutes * MINUTE_MS },
            );
        }
        assert_eq!(peers.untrusted_by_majority_ms(now, 0), expected * MINUTE_MS, "{local} {distrusted:?}");
        assert_eq!(peers.is_confirmed_by_peer(now), is_confirmed, "{local} {distrusted:?}");
        assert_eq!(peers.untrusted_by_majority_ms(clocks_at(1, local), 0), 0, "stale reports delay nothing");
    }
}

#[test]
fn a_doubted_downtime_is_a_pending_jump() {
    let mut detector = ClockJumpDetector::new(clocks_at(0, 0));
    let jump = detector.restore(clocks_at(0, 0), true_time(-11), GAP_MAX);
    assert_eq!(detector.pending_jump(), None);
    detector.doubt_downtime();
    assert!(jump.is_some() && detector.pending_jump() == jump);
}

#[test]
fn a_new_node_does_not_outvote_a_slower_clock() {
    let now = clocks_at(0, 540);
    let mut peers = PeerClocks::default();
    peers.record(now, BrokerId(1), ClockReport::trusted(true_time(0)));
    peers.record(now, BrokerId(3), ClockReport::trusted(true_time(540)));
    assert_eq!(peers.agreement(now), ClockAgreement::Agreed);
    assert_eq!(peers.unconfirmed_lead_ms(now), 540 * MINUTE_MS);
    peers.establish();
    assert_eq!(peers.unconfirmed_lead_ms(now), 0);
}

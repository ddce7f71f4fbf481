//! Checks that the oracles of the three-replica test model detect bugs: with a replication guard disabled, some
//! run violates the invariant that the guard protects.
#![cfg(madsim)]

#[allow(dead_code, reason = "what is left over here core's own tests use")]
#[path = "../../../core/tests/core/replication/world.rs"]
mod world;

use highwater_core::guard::{Guard, run as guards};

const STEPS: usize = 600;

/// Runs up to `seeds_max` seeds with the safety check `guard` disabled, until one of `oracles` reports a
/// violation, and checks that the same seed passes with the guard enabled. Panics if none of `oracles` reports
/// one.
fn found_by(guard: Guard, oracles: &[&str], seeds_max: u64) {
    let mut other_violations = Vec::new();
    for seed in 0..seeds_max {
        guards::start([guard]);
        let result = std::panic::catch_unwind(|| world::run(seed, STEPS));
        guards::start([]);
        let Err(panic) = result else { continue };
        let text = panic.downcast_ref::<String>().map_or("", String::as_str);
        if oracles.iter().any(|oracle| text.contains(oracle)) {
            println!("{}: seed {seed}: {text}", guard.name());
            world::run(seed, STEPS);
            return;
        }
        other_violations.push((seed, text.to_owned()));
    }
    panic!(
        "{}: none of {oracles:?} reports a violation in {seeds_max} seeds; others: {other_violations:?}",
        guard.name()
    );
}

#[test]
fn detects_follower_truncating_to_its_high_watermark() {
    found_by(Guard::FollowerKeepsTail, &["O7", "O1"], 200);
}

#[test]
fn detects_high_watermark_ignoring_the_proposed_isr() {
    found_by(Guard::HighWatermarkMaximalIsr, &["O7", "O1"], 500);
}

#[test]
fn detects_high_watermark_advancing_below_min_isr() {
    found_by(Guard::HighWatermarkMinIsr, &["O7", "O1"], 200);
}

#[test]
fn detects_fetch_from_another_epoch() {
    found_by(Guard::FollowerFetchEpoch, &["O7", "O1"], 1000);
}

#[test]
fn detects_isr_expansion_before_the_epoch_start() {
    found_by(Guard::IsrGrowthEpochStart, &["O7", "O1"], 200);
}

#[test]
fn detects_fetch_reply_for_a_different_log_history() {
    found_by(Guard::ReplicaAnswerLastEpoch, &["O7", "O1"], 1000);
}

#[test]
fn detects_trusting_an_isr_rejection_whose_duplicate_succeeds() {
    found_by(Guard::IsrRefusedCounts, &["O10", "O7", "O1"], 1000);
}

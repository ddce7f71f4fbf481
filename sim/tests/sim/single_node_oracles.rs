//! Checks that the oracles of single-node runs detect bugs: with a guard disabled, the expected oracle reports
//! a violation within a few seeds.
#![cfg(madsim)]

use highwater_core::guard::Guard;
use highwater_sim::whole::run::{SingleNodePlan, run};

/// Runs up to `seeds_max` seeds of a single node with the safety check `guard` disabled, until an oracle in
/// `expect` reports a violation. Panics if none does. `durable` sets whether acks=all waits for a disk sync;
/// with `None`, the seed decides.
fn found_by(guard: Guard, durable: Option<bool>, expect: &[&str], seeds_max: u64) {
    let mut other_violations = Vec::new();
    for seed in 0..seeds_max {
        let outcome =
            run(&SingleNodePlan { seed, disabled_guards: vec![guard], durable, is_printing: false });
        match outcome.violation {
            Some(violation) if expect.contains(&violation.oracle) => {
                println!("{}: seed {seed}: {} {}", guard.name(), violation.oracle, violation.description);
                return;
            }
            Some(violation) => other_violations.push((seed, violation)),
            None => {}
        }
    }
    panic!(
        "{}: none of {expect:?} reports a violation in {seeds_max} seeds; others: {other_violations:?}",
        guard.name()
    );
}

#[test]
fn detects_acknowledgement_before_flush() {
    found_by(Guard::HighWatermarkFlushed, Some(true), &["O1", "O2", "O15"], 100);
}

#[test]
fn detects_producer_state_that_is_not_rebuilt() {
    found_by(Guard::ProducersRebuilt, None, &["O15"], 30);
}

#[test]
fn detects_offset_fetch_before_the_log_is_loaded() {
    found_by(Guard::CoordinatorLoaded, Some(true), &["O20", "O24"], 1500);
}

#[test]
fn runs_exercise_the_guards() {
    let outcome = run(&SingleNodePlan::for_seed(1));
    let accepts = |guard| outcome.guards.get(&guard).map_or(0, |count| count.accepts);
    for guard in [Guard::ProducerSequenceIsNext, Guard::CoordinatorLoaded, Guard::FetchSessionEpoch] {
        assert!(accepts(guard) > 0, "{} was never evaluated: {:?}", guard.name(), outcome.guards);
    }
}

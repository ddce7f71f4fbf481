//! Runs a user's sample service inside the simulation through `highwater-test`.
#![cfg(madsim)]

#[path = "../../../node/testing/samples/rust/checkout.rs"]
mod checkout;

use highwater_test::{Options, Request, Timeline, World, simulate, simulate_with, strategy};
use proptest::prop_assert;
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

async fn run_checkout_test(world: World, has_bug: bool) -> (bool, Timeline) {
    (checkout::test(|id| world.client(id), has_bug).await.is_ok(), world.timeline())
}

#[test]
fn some_seed_finds_the_bug_and_timelines_are_reproducible() {
    let run = |seed| simulate(seed, |world| run_checkout_test(world, true));
    let runs: Vec<_> = (0..30).map(run).collect();
    assert!(runs.iter().any(|(passes, _)| !passes));
    for (seed, first) in (0..).zip(runs) {
        assert_eq!(first, run(seed), "seed {seed}");
    }
}

#[test]
fn the_corrected_service_passes() {
    for seed in 0..200 {
        assert!(simulate(seed, |world| run_checkout_test(world, false)).0, "seed {seed}");
    }
}

#[test]
fn proptest_shrinks_to_one_fault() {
    let config = Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
    let outcome =
        TestRunner::new(config).run(&strategy::faults(&[Request::Produce, Request::Fetch], 8), |faults| {
            let options = Options { troubles: faults, ..Options::default() };
            prop_assert!(simulate_with(1, options, |world| run_checkout_test(world, true)).0);
            Ok(())
        });
    assert!(matches!(&outcome, Err(TestError::Fail(_, faults)) if faults.len() == 1), "{outcome:?}");
}

#[test]
#[should_panic(expected = "the test's own words")]
fn a_panic_reaches_the_test() {
    simulate(1, |_| async { panic!("the test's own words") });
}

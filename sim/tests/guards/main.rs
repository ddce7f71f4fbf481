//! Checks that every guard has a run that fails without it, or a documented reason why no such run can exist.
//!
//! A guard is a named safety check that this build can disable. The bug bank (the tests in `tests/sim` that
//! reintroduce known bugs) and the scenarios cover the guards whose absence an oracle detects within a few
//! seeds. For every other guard, this binary lists a short test and runs it with the guard enabled and
//! disabled.
#![cfg(madsim)]

mod bank;
mod http;
mod list_offsets;
mod machines;
mod mirror;
mod storage;
mod tier;

use highwater_core::guard::{Guard, run as guards};
// The tests of `core/mirror` expect these modules at the crate root.
use mirror::{copying, fixture, source};
use std::panic::catch_unwind;

/// A test function and the guards (safety checks that can be disabled) that it proves necessary: the test fails
/// if any one of them is disabled.
type GuardProof = (fn(), &'static [Guard]);

/// The guards (safety checks that can be disabled) that need no test to prove them necessary, because no input
/// can make them reject. Each comes with the reason.
const EXEMPTIONS: &[(Guard, &str)] = &[(
    Guard::AckMinIsr,
    "An append with acks=all is acknowledged in the step in which the high watermark passes it. Below `min.insync.replicas`, \
     `HighWatermarkMinIsr` holds the high watermark back, and `AppendMinIsr` rejects a duplicate before it is acknowledged.",
)];

fn proofs() -> impl Iterator<Item = &'static GuardProof> {
    [
        http::READ_PROOFS,
        http::WRITE_PROOFS,
        list_offsets::PROOFS,
        machines::PROOFS,
        mirror::PROOFS,
        storage::PROOFS,
        tier::PROOFS,
    ]
    .into_iter()
    .flatten()
}

#[test]
fn each_proof_passes_with_its_guards_and_fails_without_any_one() {
    let mut undetected = Vec::new();
    for (test, required_guards) in proofs() {
        guards::start([]);
        test();
        for guard in *required_guards {
            guards::start([*guard]);
            if catch_unwind(test).is_ok() {
                undetected.push(guard);
            }
        }
    }
    assert!(undetected.is_empty(), "the tests of these guards pass without them: {undetected:?}");
}

#[test]
fn every_guard_has_a_proof_or_an_exemption() {
    let mut tested_guards = bank::disabled_guards();
    tested_guards.extend(proofs().flat_map(|(_, required_guards)| *required_guards));
    tested_guards.push(storage::PROVED_BY_SEED_SEARCH);
    let is_exempt = |guard: &Guard| EXEMPTIONS.iter().any(|(exempt, _)| exempt == guard);
    let (proved, unproved): (Vec<Guard>, Vec<Guard>) =
        Guard::ALL.iter().partition(|guard| tested_guards.contains(guard));

    let missing: Vec<_> = unproved.into_iter().filter(|guard| !is_exempt(guard)).collect();
    assert!(
        missing.is_empty(),
        "nothing fails without {missing:?}; docs/internals/blind-spots.md says how to add a proof"
    );
    let outdated: Vec<_> = proved.into_iter().filter(is_exempt).collect();
    assert!(outdated.is_empty(), "{outdated:?} have a proof now: remove their exemptions");
}

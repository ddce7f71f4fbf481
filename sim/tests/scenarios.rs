//! Runs the files in `scenarios/` on the full-node driver. A scenario must pass with all guards enabled, and a
//! single-node scenario must reproduce its bug when its guard is disabled. A cluster scenario with a
//! `known_failure` must fail instead, until its bug is fixed.
//!
//! `HIGHWATER_SCENARIO=name cargo sim --test scenarios -- --nocapture` runs one scenario and prints its trace.
#![cfg(madsim)]

use highwater_core::guard::Guard;
use highwater_sim::shared::scenario::{ReconfigurationKind, Scenario, Simulator};
use highwater_sim::whole::cluster::{self, ClusterPlan};
use highwater_sim::whole::history::RunTotals;
use highwater_sim::whole::run::{RunResult, SingleNodePlan, run};
use highwater_sim::whole::sweep::read_scenario;
use std::path::Path;

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried to reproduce its bug.
const SEEDS_MAX: u64 = 200;

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried to reproduce its
/// `known_failure`. If all pass, the bug counts as fixed.
const KNOWN_FAILURE_SEEDS_MAX: u64 = 10;

fn guard(name: &str) -> Guard {
    let found = Guard::ALL.iter().find(|guard| guard.name() == name);
    *found.unwrap_or_else(|| panic!("{name} is not a guard in core/src/guard/names.rs"))
}

fn is_detected_without(scenario: &Scenario, guard: Guard) -> bool {
    let seeds = scenario.seed..scenario.seed + SEEDS_MAX;
    seeds.into_iter().any(|seed| {
        let plan = SingleNodePlan {
            seed,
            disabled_guards: vec![guard],
            durable: scenario.durable,
            is_printing: false,
        };
        let violation = run(&plan).violation;
        violation.is_some_and(|violation| scenario.expect.iter().any(|oracle| oracle == violation.oracle))
    })
}

/// Returns the name of the scenario that `HIGHWATER_SCENARIO` selects, if any.
fn selected_scenario() -> Option<String> {
    std::env::var("HIGHWATER_SCENARIO").ok()
}

/// Returns the scenarios for `simulator`, each with its file path. If `HIGHWATER_SCENARIO` is set, returns only
/// the scenario of that name. Panics if a file is invalid or `simulator` has fewer than three scenarios.
fn scenarios_for(simulator: Simulator) -> Vec<(String, Scenario)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let entries = std::fs::read_dir(dir).expect("the folder of scenarios");
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|e| e == "toml"));
    files.sort();
    let all_scenarios = files.into_iter().map(|file| {
        let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        (file.display().to_string(), scenario)
    });
    let mut scenarios: Vec<_> =
        all_scenarios.filter(|(_, scenario)| scenario.simulators.contains(&simulator)).collect();
    assert!(scenarios.len() >= 3, "too few scenario files were found");
    if let Some(name) = selected_scenario() {
        // A misspelt name, or the scenario of another simulator, would otherwise select nothing and pass.
        let tiers = read_scenario(&name, Simulator::Cluster).simulators;
        assert!(
            tiers.contains(&Simulator::Madsim) || tiers.contains(&Simulator::Cluster),
            "{name} is a scenario of the direct driver; use `highwater sim run {name}`"
        );
        assert!(!name.contains('/'), "HIGHWATER_SCENARIO takes the name of a file in scenarios/, not a path");
        scenarios.retain(|(file, _)| Path::new(file).file_stem().is_some_and(|stem| *stem == *name));
    }
    scenarios
}

/// Formats a failure with the command that reruns its scenario file. The seed alone would produce a different
/// run.
fn report(file: &str, outcome: &RunResult) -> String {
    let name = Path::new(file).file_stem().unwrap_or_default().display();
    let repro_command = format!("HIGHWATER_SCENARIO={name} cargo sim --test scenarios");
    format!("{file}\n{}", RunResult { repro_command, ..outcome.clone() }.report())
}

#[test]
fn scenarios_fail_only_without_their_guard() {
    for (file, scenario) in scenarios_for(Simulator::Madsim) {
        let baseline =
            run(&SingleNodePlan { durable: scenario.durable, ..SingleNodePlan::for_seed(scenario.seed) });
        assert_eq!(baseline.violation, None, "{}", report(&file, &baseline));
        let Some(guard_name) = &scenario.disabled_guard else { continue };
        assert!(
            is_detected_without(&scenario, guard(guard_name)),
            "{file}: without {guard_name} no oracle reports a violation"
        );
    }
}

#[test]
fn cluster_scenarios_pass() {
    let mut failures = Vec::new();
    for (file, scenario) in scenarios_for(Simulator::Cluster) {
        if !scenario.known_failure.is_empty() {
            continue;
        }
        let plan = ClusterPlan {
            is_printing: selected_scenario().is_some(),
            ..ClusterPlan::from_scenario(&scenario)
        };
        let outcome = cluster::run(&plan);
        println!("{file}: hash {:016x}, {:?}", outcome.hash, outcome.totals);
        if outcome.violation.is_some() {
            failures.push(report(&file, &outcome));
        }
        assert!(outcome.totals.acked > 0 || outcome.violation.is_some(), "{file}: nothing was written");
        if outcome.violation.is_none() {
            assert!(
                scenario.ending.is_none() || outcome.totals.endings > 0,
                "{file}: its ending was cut short"
            );
            assert_reconfigurations_happened(&file, &scenario, &outcome.totals);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Checks that each scenario with a `known_failure` still fails in that way. This test fails once the bug is
/// fixed, so that the scenario becomes an ordinary one.
#[test]
fn known_failures_still_fail() {
    for (file, scenario) in scenarios_for(Simulator::Cluster) {
        let expected = &scenario.known_failure;
        if expected.is_empty() {
            continue;
        }
        let base = ClusterPlan::from_scenario(&scenario);
        let is_printing = selected_scenario().is_some();
        let failure = (scenario.seed..scenario.seed + KNOWN_FAILURE_SEEDS_MAX).find_map(|seed| {
            let outcome = cluster::run(&ClusterPlan { seed, is_printing, ..base.clone() });
            outcome.violation.clone().map(|violation| (violation, outcome))
        });
        let Some((violation, outcome)) = failure else {
            panic!("{file} no longer fails: remove its `known_failure`, and let the sweep draw this fault");
        };
        println!("{file}: seed {}: {} {}", outcome.seed, violation.oracle, violation.description);
        let is_expected = expected.iter().any(|oracle| oracle == violation.oracle);
        assert!(is_expected, "expected one of {expected:?}: {}", report(&file, &outcome));
    }
}

/// Asserts that the replica moves, unclean elections and voter changes that the scenario requests took place.
/// Otherwise the scenario would test nothing.
fn assert_reconfigurations_happened(file: &str, scenario: &Scenario, totals: &RunTotals) {
    for kind in &scenario.reconfigurations {
        let count = match kind {
            ReconfigurationKind::Replicas => totals.reassignments,
            ReconfigurationKind::Unclean => totals.unclean_elections,
            ReconfigurationKind::Voters | ReconfigurationKind::LostVoters => totals.voter_changes,
            ReconfigurationKind::Leaders => continue,
        };
        assert!(count > 0, "{file}: {kind:?} never happened: {totals:?}");
    }
}

//! Runs the files in `scenarios/` on the full-node driver. A scenario must pass with all guards enabled, and a
//! single-node scenario must reproduce its bug when its guard is disabled.
//!
//! `HIGHWATER_SCENARIO=name cargo sim --test scenarios -- --nocapture` runs one scenario and prints its trace.
#![cfg(madsim)]

use highwater_core::guard::Guard;
use highwater_sim::shared::scenario::{Reshape, Scenario, Simulator};
use highwater_sim::whole::cluster::{self, ClusterPlan};
use highwater_sim::whole::history::Totals;
use highwater_sim::whole::run::{Plan, RunResult, run};
use std::path::Path;

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried to reproduce its bug.
const SEEDS_MAX: u64 = 200;

fn guard(name: &str) -> Guard {
    let found = Guard::ALL.iter().find(|guard| guard.name() == name);
    *found.unwrap_or_else(|| panic!("{name} is not a guard in core/src/guard.rs"))
}

fn finds(scenario: &Scenario, guard: Guard) -> bool {
    let seeds = scenario.seed..scenario.seed + SEEDS_MAX;
    seeds.into_iter().any(|seed| {
        let plan = Plan { seed, off: vec![guard], durable: scenario.durable, is_printing: false };
        let complaint = run(&plan).complaint;
        complaint.is_some_and(|complaint| scenario.expect.iter().any(|oracle| oracle == complaint.oracle))
    })
}

/// Returns the name of the scenario that `HIGHWATER_SCENARIO` selects, if any.
fn only() -> Option<String> {
    std::env::var("HIGHWATER_SCENARIO").ok()
}

/// Returns the scenarios for `simulator`, each with its file name. If `HIGHWATER_SCENARIO` is set, all other
/// scenarios are dropped.
fn of_tier(tier: Simulator) -> Vec<(String, Scenario)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let entries = std::fs::read_dir(dir).expect("the folder of scenarios");
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|e| e == "toml"));
    files.sort();
    let read = files.into_iter().map(|file| {
        let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        (file.display().to_string(), scenario)
    });
    let mut of_tier: Vec<_> = read.filter(|(_, scenario)| scenario.tier.contains(&tier)).collect();
    assert!(of_tier.len() >= 3, "too few scenario files were found");
    if let Some(name) = only() {
        of_tier.retain(|(file, _)| Path::new(file).file_stem().is_some_and(|stem| *stem == *name));
    }
    of_tier
}

/// Formats a failure with the command that reruns its scenario file. The seed alone would produce a different
/// run.
fn report(file: &str, outcome: &RunResult) -> String {
    let name = Path::new(file).file_stem().unwrap_or_default().display();
    let again = format!("HIGHWATER_SCENARIO={name} cargo sim --test scenarios");
    format!("{file}\n{}", RunResult { again, ..outcome.clone() }.report())
}

#[test]
fn what_was_found_once_is_found_again() {
    for (file, scenario) in of_tier(Simulator::Madsim) {
        let sound = run(&Plan { durable: scenario.durable, ..Plan::of(scenario.seed) });
        assert_eq!(sound.complaint, None, "{}", report(&file, &sound));
        let Some(removed) = &scenario.removed else { continue };
        assert!(finds(&scenario, guard(removed)), "{file}: without {removed} no oracle reports a violation");
    }
}

#[test]
fn a_cluster_lives_through_what_is_told_of_it() {
    let mut failures = Vec::new();
    for (file, scenario) in of_tier(Simulator::Cluster) {
        let plan = ClusterPlan { is_printing: only().is_some(), ..ClusterPlan::of_scenario(&scenario) };
        let outcome = cluster::run(&plan);
        println!("{file}: hash {:016x}, {:?}", outcome.hash, outcome.totals);
        if outcome.complaint.is_some() {
            failures.push(report(&file, &outcome));
        }
        assert!(outcome.totals.acked > 0 || outcome.complaint.is_some(), "{file}: nothing was written");
        if outcome.complaint.is_none() {
            did_what_it_says(&file, &scenario, &outcome.totals);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Asserts that the replica moves, unclean elections and voter changes that the scenario requests took place.
/// Otherwise the scenario would test nothing.
fn did_what_it_says(file: &str, scenario: &Scenario, totals: &Totals) {
    for kind in &scenario.reshape {
        let count = match kind {
            Reshape::Replicas => totals.moves,
            Reshape::Unclean => totals.unclean_elections,
            Reshape::Voters | Reshape::LostVoters => totals.voter_changes,
            Reshape::Leaders => continue,
        };
        assert!(count > 0, "{file}: {kind:?} never happened: {totals:?}");
    }
}

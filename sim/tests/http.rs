//! Seed sweep and scenarios of records over HTTP on the full-node driver.
//!
//! `HIGHWATER_HTTP_SEED=n cargo sim --test http no_oracle -- --nocapture` replays one seed, and
//! `HIGHWATER_HTTP_SEEDS=a..b` runs a range. `HIGHWATER_HTTP_SCENARIO=name` runs those seeds with the cluster and the
//! faults of a file in `scenarios/`. `HIGHWATER_TRACE`, `HIGHWATER_OFF` and `HIGHWATER_KEEP_GOING` work as in the
//! other seed sweeps.
#![cfg(madsim)]

use highwater_core::guard::Guard;
use highwater_sim::shared::scenario::{Scenario, Simulator};
use highwater_sim::whole::cluster::http::{HttpPlan, run};
use highwater_sim::whole::history::HttpTotals;
use highwater_sim::whole::run::RunResult;
use highwater_sim::whole::sweep::{SeedSweep, read_scenario};
use std::path::{Path, PathBuf};

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried to reproduce its bug.
const SEEDS_MAX: u64 = 200;

/// The number of seeds in the default sweep. Fewer seeds need not reach every kind of event.
const SWEEP_SEEDS: u64 = 4;

/// The guards of the HTTP port that evaluate a condition.
const HTTP_GUARDS: &[Guard] = &[
    Guard::InstanceIncarnation,
    Guard::InstanceResponseDelivered,
    Guard::InstanceRequestOrder,
    Guard::InstanceLease,
    Guard::InstanceOwnsRecords,
    Guard::InstanceFetchContinues,
    Guard::HttpOffsetTopicId,
    Guard::StreamLogUnchanged,
    Guard::StreamPositionEpoch,
    Guard::StreamResponseEpoch,
    Guard::HttpReplyMatchesAttempt,
];

fn scenario_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios")
}

/// Runs `plan`, and adds the name of its scenario to the command that reproduces the run.
fn run_scenario(name: &str, plan: &HttpPlan) -> RunResult {
    let result = run(plan);
    RunResult { repro_command: format!("HIGHWATER_HTTP_SCENARIO={name} {}", result.repro_command), ..result }
}

#[test]
fn no_oracle_reports_a_violation() {
    let sweep = SeedSweep::from_env("HIGHWATER_HTTP_SEED", 0..SWEEP_SEEDS);
    let scenario = std::env::var("HIGHWATER_HTTP_SCENARIO").ok();
    let base = scenario
        .as_ref()
        .map(|name| HttpPlan::from_scenario(&read_scenario(name, Simulator::Http)))
        .unwrap_or_default();
    let summary = sweep.run(|seed| {
        let disabled_guards = sweep.disabled_guards.clone();
        let plan = HttpPlan { seed, disabled_guards, is_printing: sweep.is_printing, ..base.clone() };
        scenario.as_ref().map_or_else(|| run(&plan), |name| run_scenario(name, &plan))
    });
    summary.print();
    summary.assert_no_violations();

    let totals = summary.totals;
    assert_eq!(totals.endings, summary.runs, "each run must complete all its phases");
    if summary.runs >= SWEEP_SEEDS {
        let HttpTotals { request_faults, instances, streamed, resumptions, gaps } = totals.http;
        for count in
            [totals.acked, totals.seen, totals.commits, request_faults, instances, streamed, resumptions]
        {
            assert!(count > 3 * summary.runs, "the clients did too little: {totals:?}");
        }
        assert!(gaps > 0, "some stream must resume in a log that has changed");
    }
}

#[test]
fn a_seed_gives_one_trace() {
    let hashes = || [0, 1].map(|seed| run(&HttpPlan { seed, ..HttpPlan::default() }).text_hash);
    let first = hashes();
    assert_ne!(first[0], first[1]);
    assert_eq!(first, hashes());
}

/// `highwater-sim guards` requires both outcomes of each guard. A search keeps that independent of particular seeds.
#[test]
fn each_guard_accepts_and_rejects() {
    let mut unreached = HTTP_GUARDS.to_vec();
    for seed in SWEEP_SEEDS..SEEDS_MAX {
        let result = run(&HttpPlan { seed, ..HttpPlan::default() });
        assert_eq!(result.violation, None, "{}", result.report());
        unreached
            .retain(|guard| result.guards.get(guard).is_none_or(|it| it.accepts == 0 || it.rejects == 0));
        println!("unreached after seed {seed}: {unreached:?}");
        if unreached.is_empty() {
            return;
        }
    }
    panic!("no run reaches both outcomes of {unreached:?}");
}

/// No oracle detects this planted bug, because the port reports an abandoned batch as possibly stored. Its proof is in
/// `guards/http.rs`.
#[test]
fn paused_nodes_make_the_port_abandon_a_batch() {
    let guard = Guard::HttpAbandonedBatchFenced;
    let base = HttpPlan::from_scenario(&read_scenario("http-abandoned-batch", Simulator::Http));
    let is_reached = |seed| {
        run(&HttpPlan { seed, disabled_guards: vec![guard], ..base.clone() }).guards.contains_key(&guard)
    };
    assert!((0..SEEDS_MAX).any(is_reached));
}

#[test]
fn scenarios_fail_only_without_their_guard() {
    let entries = std::fs::read_dir(scenario_folder()).expect("the scenarios");
    let mut files =
        Vec::from_iter(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()));
    files.sort();
    for name in files.iter().filter_map(|file| file.strip_suffix(".toml")) {
        let file = scenario_folder().join(format!("{name}.toml"));
        let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        if scenario.simulators.contains(&Simulator::Http) {
            let seed = find_failing_seed(name, &scenario).unwrap_or(scenario.seed);
            let baseline = run_scenario(name, &HttpPlan { seed, ..HttpPlan::from_scenario(&scenario) });
            assert_eq!(baseline.violation, None, "{}", baseline.report());
        }
    }
}

/// Returns the first seed at which an expected oracle detects the scenario's disabled guard, and panics if there is
/// none. Returns `None` if the scenario disables no guard.
fn find_failing_seed(name: &str, scenario: &Scenario) -> Option<u64> {
    let guard = scenario.guard_to_disable().expect("it was checked when the file was read")?;
    for seed in scenario.seed..scenario.seed + SEEDS_MAX {
        let plan = HttpPlan { seed, disabled_guards: vec![guard], ..HttpPlan::from_scenario(scenario) };
        if let Some(violation) = run(&plan).violation
            && scenario.expect.iter().any(|oracle| oracle == violation.oracle)
        {
            println!("{name}: seed {seed}: {} {}", violation.oracle, violation.description);
            return Some(seed);
        }
    }
    panic!("{name}: without {guard:?}, none of {:?} reports a violation", scenario.expect);
}

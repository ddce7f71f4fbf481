//! Seed sweep of two mirrored clusters on the full-node driver. No oracle may report a violation.
//!
//! `HIGHWATER_MIRROR_SEED=n cargo sim --test mirror no_oracle -- --nocapture` replays one seed, and `HIGHWATER_MIRROR_SEEDS=a..b` runs a range. `HIGHWATER_TRACE`, `HIGHWATER_OFF` and `HIGHWATER_KEEP_GOING`
//! work as in the other seed sweeps. `HIGHWATER_MIRROR_SCENARIO=name` runs those seeds with the choices of a file in `scenarios/`.
#![cfg(madsim)]

use highwater_sim::shared::scenario::{Scenario, Simulator};
use highwater_sim::whole::cluster::mirror::{MirrorPlan, run};
use highwater_sim::whole::run::RunResult;
use highwater_sim::whole::sweep::{SeedSweep, read_scenario};
use std::path::{Path, PathBuf};

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried to reproduce its bug.
const SEEDS_MAX: u64 = 100;

fn scenario_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios")
}

/// Runs `plan`, and adds the name of its scenario to the command that reproduces the run.
fn run_scenario(name: &str, plan: &MirrorPlan) -> RunResult {
    let result = run(plan);
    RunResult {
        repro_command: format!("HIGHWATER_MIRROR_SCENARIO={name} {}", result.repro_command),
        ..result
    }
}

#[test]
fn no_oracle_reports_a_violation() {
    let sweep = SeedSweep::from_env("HIGHWATER_MIRROR_SEED", 0..4);
    let scenario = std::env::var("HIGHWATER_MIRROR_SCENARIO").ok();
    let base = scenario
        .as_ref()
        .map(|name| MirrorPlan::from_scenario(&read_scenario(name, Simulator::Mirror)))
        .unwrap_or_default();
    let summary = sweep.run(|seed| {
        let disabled_guards = sweep.disabled_guards.clone();
        let plan =
            MirrorPlan { seed, disabled_guards, should_print_trace: sweep.is_printing, ..base.clone() };
        scenario.as_ref().map_or_else(|| run(&plan), |name| run_scenario(name, &plan))
    });
    summary.print();
    summary.assert_no_violations();
    if base.scenario.is_some() {
        return;
    }
    let (totals, mirror) = (summary.totals, summary.totals.mirror);
    assert!(totals.acked > 0 && totals.seen > 0, "the workload must write and read records");
    assert_eq!(
        mirror.promotions + mirror.failovers,
        summary.runs,
        "each run ends with a promotion or a failover"
    );
    assert_eq!(mirror.procedures, summary.runs, "each run completes one procedure");
    assert!(summary.runs < 4 || mirror.collisions > 0, "some producer ids must collide");
}

#[test]
fn scenarios_fail_only_without_their_guard() {
    let entries = std::fs::read_dir(scenario_folder()).expect("the scenarios");
    let mut files = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    files.retain(|file| file.extension().is_some_and(|extension| extension == "toml"));
    files.sort();
    for file in files {
        let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        if !scenario.simulators.contains(&Simulator::Mirror) {
            continue;
        }
        let plan = MirrorPlan::from_scenario(&scenario);
        let baseline = run_scenario(&file.file_stem().unwrap_or_default().to_string_lossy(), &plan);
        if !scenario.known_failure.is_empty() {
            let oracle = baseline.violation.as_ref().map(|violation| violation.oracle.to_owned());
            let is_expected = oracle.is_some_and(|oracle| scenario.known_failure.contains(&oracle));
            assert!(
                is_expected,
                "{} no longer has its `known_failure`\n{}",
                file.display(),
                baseline.report()
            );
            continue;
        }
        assert_eq!(baseline.violation, None, "{}\n{}", file.display(), baseline.report());
        let procedures = scenario.mirror.as_ref().map_or(0, |mirror| mirror.procedures.len());
        assert_eq!(baseline.totals.mirror.procedures, procedures as u64, "{}", file.display());
        let Some(guard) = scenario.guard_to_disable().expect("it was checked when the file was read") else {
            continue;
        };
        let is_detected = (scenario.seed..scenario.seed + SEEDS_MAX).any(|seed| {
            let violation = run(&MirrorPlan { seed, disabled_guards: vec![guard], ..plan.clone() }).violation;
            violation.is_some_and(|violation| scenario.expect.iter().any(|oracle| oracle == violation.oracle))
        });
        assert!(is_detected, "{}: without {guard:?} no oracle reports a violation", file.display());
    }
}

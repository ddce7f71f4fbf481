//! Tests of the direct driver: a seed gives the same run in every process, runs with all guards enabled pass,
//! and the exit codes are correct.
//!
//! Only the optimised build of `cargo sim` runs these tests, because they take minutes in an unoptimised build.
#![cfg(madsim)]

use highwater_sim::direct::{
    Fault, FaultProfile, FetchTotals, PlannedFault, RunOptions, RunResult, RunVerdict, TierTotals, run,
};
use highwater_sim::shared::scenario::{
    HealingEnding, ReconfigurationKind, RunEnding, Scenario, Simulator, Workload,
};
use highwater_sim::shared::tier::{StoreFaults, StoreOutage};
use std::path::Path;
use std::process::{Command, Output};

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried until a run performs
/// the reconfigurations that the scenario requests, such as replica moves or voter changes.
const SEEDS_MAX: u64 = 20;

fn run_seed(scenario: &Scenario, seed: u64) -> RunResult {
    let scenario = Scenario { seed, ..scenario.clone() };
    run(&scenario, RunOptions::default()).expect("the scenario removes no guard")
}

fn run_without_violation(scenario: &Scenario, seed: u64) -> RunResult {
    let outcome = run_seed(scenario, seed);
    assert_eq!(outcome.violation, None, "seed {seed}: highwater sim run --seed {seed} --story");
    outcome
}

fn simulator(args: &[&str]) -> Output {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut command = Command::new(env!("CARGO_BIN_EXE_highwater-sim"));
    command.current_dir(root).args(args).output().expect("the simulator starts")
}

#[test]
fn a_seed_gives_one_trace_in_every_process() {
    let run_process = || {
        let output = simulator(&["run", "--seeds", "3..6", "--jobs", "2", "--keep-going", "--json"]);
        String::from_utf8(output.stdout).expect("JSON is text")
    };
    let hashes = |text: &str| -> Vec<String> {
        let hash = |line: &str| {
            let line: serde_json::Value = serde_json::from_str(line).expect("each line is JSON");
            line["trace_hash"].as_str().expect("each run has a hash").to_owned()
        };
        text.lines().map(hash).collect()
    };
    let first = hashes(&run_process());
    assert_eq!(first.len(), 3);
    assert_eq!(first, hashes(&run_process()), "in two processes");
    let in_process: Vec<_> = (3..6)
        .map(|seed| format!("{:016x}", run_seed(&Scenario::for_seed_sweep(), seed).trace_hash))
        .collect();
    assert_eq!(first, in_process, "and in this one");
    assert!(
        first[0] != first[1] && first[1] != first[2],
        "different seeds must give different runs: {first:?}"
    );
}

#[test]
fn every_healing_ending_passes_and_only_lost_nodes_cause_moves() {
    for (seed, ending) in (0..).zip(HealingEnding::DRAWN) {
        let scenario = Scenario {
            nodes: 5,
            seconds: 3,
            ending: Some(RunEnding::Healing(*ending)),
            ..Scenario::default()
        };
        let guards = run_without_violation(&scenario, seed).guards;
        let moves = guards.iter().find(|guard| guard.name == "HealingMoveCurrent").expect("the guard exists");
        let should_move = *ending != HealingEnding::BriefAbsences;
        assert_eq!([moves.accepts > 0, moves.rejects > 0], [should_move; 2], "{ending:?}");
    }
}

#[test]
fn mixed_workload_passes_and_makes_progress() {
    let mut sum = (0, 0, 0, 0, 0);
    let mut fetches = FetchTotals::default();
    for seed in 120..132 {
        let totals = run_without_violation(&Scenario::mixed(), seed).totals;
        fetches += totals.fetches;
        sum = (
            sum.0 + totals.records_acked,
            sum.1 + totals.records_read,
            sum.2 + totals.commits,
            sum.3 + totals.crashes,
            sum.4 + totals.elections,
        );
    }
    assert!(sum.0 > 1000 && sum.1 > 1000 && sum.2 > 10 && sum.3 > 5 && sum.4 > 20, "{sum:?}");
    let FetchTotals {
        sessionless,
        incremental,
        forgotten,
        sessions_lost,
        waits_satisfied,
        waits_expired,
        waits_below_min_bytes,
    } = fetches;
    let counts = [
        sessionless,
        incremental,
        forgotten,
        sessions_lost,
        waits_satisfied,
        waits_expired,
        waits_below_min_bytes,
    ];
    assert!(counts.iter().all(|count| *count > 10), "{fetches:?}");
}

#[test]
fn runs_with_a_store_pass_and_exercise_every_tiering_operation() {
    let mut sum = TierTotals::default();
    for seed in 0..24 {
        sum += run_without_violation(&Scenario::for_seed_sweep(), seed).totals.tier;
    }
    let counts = serde_json::to_value(sum).expect("counters are numbers");
    let mut counts = counts.as_object().expect("each has a name").values();
    assert!(counts.all(|count| count.as_u64() > Some(5)), "{sum:?}");
}

/// Checks that a hanging object store does not block producers or readers of new records (O76). A run with such
/// a store must reach 95% of the acknowledged records and 90% of the offset commits of a healthy run. Time is
/// simulated, so requests that waited for the store would reduce both numbers.
#[test]
fn hanging_store_blocks_neither_producers_nor_tail_readers() {
    // Group members read at the end of the log. Consumers without a group seek backwards, so they are disabled.
    let workload = Workload { consumers: 0, churn_permille: 0, ..Workload::default() };
    let with_faults = |faults| Scenario {
        store: Some(StoreFaults::default()),
        workload: Some(workload.clone()),
        profile: FaultProfile::None,
        faults: Some(faults),
        ..Scenario::default()
    };
    let hangs = PlannedFault {
        at_ms: 4000,
        fault: Fault::StoreOutage { node: None, outage: Some(StoreOutage::Hanging) },
    };
    for seed in 0..3 {
        let (healthy, hung) = (
            run_without_violation(&with_faults(Vec::new()), seed).totals,
            run_without_violation(&with_faults(vec![hangs.clone()]), seed).totals,
        );
        assert!(
            hung.tier.local_deletions < healthy.tier.local_deletions,
            "seed {seed}: the store does not hang"
        );
        assert!(
            hung.records_acked * 100 >= healthy.records_acked * 95,
            "seed {seed}: {} of {} records",
            hung.records_acked,
            healthy.records_acked
        );
        assert!(
            hung.commits * 100 >= healthy.commits * 90,
            "seed {seed}: {} of {} commits",
            hung.commits,
            healthy.commits
        );
    }
}

/// Runs fine-grained interleavings of messages, timeouts, crashes and lost flushes over five voters and one
/// partition with three replicas. Every oracle checks the state after each step.
#[test]
fn five_voters_and_three_replicas_pass_a_million_steps() {
    const STEPS: u64 = 1_000_000;
    let workload = Workload {
        consumers: 1,
        groups: 0,
        batch_interval_us: 4_000,
        churn_permille: 0,
        ..Workload::default()
    };
    let base =
        Scenario { nodes: 5, partitions: 1, seconds: 20, workload: Some(workload), ..Scenario::mixed() };
    let profiles = [
        FaultProfile::FastElections,
        FaultProfile::PowerLoss,
        FaultProfile::Mixed,
        FaultProfile::LostAnswers,
    ];
    let (mut steps, mut seed) = (0, 0);
    while steps < STEPS {
        let profile = profiles[seed as usize % profiles.len()];
        steps += run_without_violation(&Scenario { profile, ..base.clone() }, seed).totals.events;
        seed += 1;
    }
    println!("{steps} steps in {seed} runs");
}

#[test]
fn exit_codes_distinguish_failures() {
    assert_eq!(simulator(&["run", "--seed", "100"]).status.code(), Some(0));
    assert_eq!(simulator(&["run", "--seeds", "7..7"]).status.code(), Some(2), "no seeds at all");
    assert_eq!(simulator(&["run", "no-such-scenario"]).status.code(), Some(1));
}

#[test]
fn the_largest_seeds_run_exactly_once() {
    let seeds_of = |args: &[&str]| -> Vec<u64> {
        let output = simulator(&[&["run", "--json", "--no-oracles", "--jobs", "3"], args].concat());
        assert!(output.status.success(), "{args:?}: {output:?}");
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<serde_json::Value>();
        lines.map(|line| line.expect("each line is JSON")["seed"].as_u64().expect("a seed")).collect()
    };
    assert_eq!(seeds_of(&["--seed", &u64::MAX.to_string()]), [u64::MAX]);
    assert_eq!(seeds_of(&["--seeds", &format!("{}..{}", u64::MAX - 1, u64::MAX)]), [u64::MAX - 1]);
}

#[test]
fn a_spare_node_gets_the_vote_of_a_dead_voter() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/dead-voter-replaced.toml");
    let scenario = Scenario::read(&path).expect("the scenario is valid");
    let options = RunOptions { is_recording: true, ..RunOptions::default() };
    let outcome = run(&scenario, options).expect("the scenario removes no guard");
    let voters = outcome.key_events.iter().rfind(|event| event.contains("quorum: Voters("));
    let voters = voters.expect("the voters have changed");
    assert!(voters.contains("BrokerId(4)") && !voters.contains("BrokerId(3)"), "{voters}");
}

#[test]
fn the_summary_sums_the_reconfigurations_of_all_runs() {
    let file = "scenarios/reassignment-during-faults.toml";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    let scenario = Scenario::read(&path).expect("the scenario is valid");
    let sum: u64 = (1..3).map(|seed| run_seed(&scenario, seed).totals.reconfigurations).sum();
    assert!(sum > 0, "the runs must move replicas");
    let output = simulator(&["run", file, "--seeds", "1..3"]);
    let summary = String::from_utf8_lossy(&output.stdout);
    assert!(summary.contains(&format!(" {sum} reconfigurations")), "{summary}");
}

#[test]
fn every_direct_driver_scenario_passes() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let entries = std::fs::read_dir(dir).expect("the folder of scenarios");
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|e| e == "toml"));
    files.sort();
    let mut count = 0;
    for file in files {
        let mut scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        if !scenario.simulators.contains(&Simulator::Direct) {
            continue;
        }
        count += 1;
        scenario.disabled_guard = None; // `bank.rs` runs it with the guard disabled.
        let has_reconfigurations =
            !scenario.reconfigurations.is_empty() || scenario.workload_or_default().partitions_permille > 0;
        let reconfigurations_min = match scenario.reconfigurations[..] {
            // One lost voter is removed and added again.
            [ReconfigurationKind::LostVoters] => 2,
            // A scenario derived from the mixed workload adds a partition only occasionally.
            [] if scenario.workload_or_default().partitions_permille
                <= Scenario::mixed().workload_or_default().partitions_permille =>
            {
                1
            }
            _ => 3,
        };
        // A change to the simulated node alters the run of every seed, so a later seed may perform a
        // reconfiguration that this seed no longer performs.
        let has_changed = (scenario.seed..scenario.seed + SEEDS_MAX).any(|seed| {
            let outcome = run_seed(&scenario, seed);
            assert_eq!(outcome.verdict, RunVerdict::Ok, "{}: {:?}", file.display(), outcome.violation);
            !has_reconfigurations || outcome.totals.reconfigurations >= reconfigurations_min
        });
        assert!(has_changed, "{}: nothing changed", file.display());
    }
    assert!(count > 5, "too few scenario files were found");
}

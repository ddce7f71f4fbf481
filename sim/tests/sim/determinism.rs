//! O42: a run is a function of its seed. The same seed produces the same trace twice in one process, and again
//! in another process.
#![cfg(madsim)]

use crate::bank_cluster::scenario_plan;
use highwater_sim::whole::cluster::{self, ClusterPlan};
use highwater_sim::whole::run::{SingleNodePlan, run};
use std::process::Command;

/// The seeds of the single-node runs. `CLUSTER_SEEDS` has those of the multi-node runs.
const SEEDS: [u64; 4] = [2, 3, 5, 7];
const CLUSTER_SEEDS: [u64; 3] = [1, 2, 3];
const CHILD_PROCESS_VARIABLE: &str = "HIGHWATER_HASH_OF";

fn hashes() -> String {
    let single_node = SEEDS.iter().map(|seed| (seed, run(&SingleNodePlan::for_seed(*seed)).text_hash));
    let multi_node =
        CLUSTER_SEEDS.iter().map(|seed| (seed, cluster::run(&ClusterPlan::for_seed(*seed)).text_hash));
    single_node
        .chain(multi_node)
        .map(|(seed, hash)| format!("{seed}={hash:016x}"))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Prints the trace hashes when it runs as the child process of the determinism test. Does nothing in an
/// ordinary test run.
#[test]
fn child_prints_its_hashes() {
    if std::env::var_os(CHILD_PROCESS_VARIABLE).is_some() {
        println!("hashes: {}", hashes());
    }
}

#[test]
fn a_seed_gives_one_trace_in_every_process() {
    let first = hashes();
    let mut distinct: Vec<_> = first.split(['=', ' ']).skip(1).step_by(2).collect();
    distinct.sort_unstable();
    distinct.dedup();
    assert_eq!(
        distinct.len(),
        SEEDS.len() + CLUSTER_SEEDS.len(),
        "different seeds must give different runs: {first}"
    );
    assert_eq!(first, hashes(), "twice in this process");
    let child = Command::new(std::env::current_exe().expect("the test binary has a path"))
        .args(["--exact", "determinism::child_prints_its_hashes", "--nocapture", "--test-threads=1"])
        .env(CHILD_PROCESS_VARIABLE, "1")
        .output()
        .expect("the child process starts");
    let stdout = String::from_utf8_lossy(&child.stdout);
    let line = stdout.lines().find_map(|line| line.split_once("hashes: ").map(|(_, hashes)| hashes));
    assert_eq!(line, Some(first.as_str()), "in another process\n{stdout}");
}

/// A clean stop wakes several tasks through one `watch` channel, in an order that tokio draws. That order changes
/// about one in seven runs of this scenario.
#[test]
fn a_run_with_clean_stops_does_not_depend_on_earlier_runs() {
    let plan = scenario_plan("stray-logs-adopted");
    for seed in 0..30 {
        let hash = || cluster::run(&ClusterPlan { seed, ..plan.clone() }).text_hash;
        assert_eq!(hash(), hash(), "seed {seed}");
    }
}

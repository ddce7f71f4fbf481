//! The environment variables that configure the drills. `docs/internals/drills.md` lists them.

use super::plan::PlannedStep;
use super::shell;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

/// The seeds of `cargo test`. Each fails with the release d2540c6.
const FIXED_SEEDS: &[u64] = &[
    168,     // The files of a leader and of the controller differ in `min.insync.replicas`.
    411,     // A leader's volume is mounted again.
    27,      // `/syncz` is queried after a disk was replaced.
    28,      // The quorum is lost.
    10,      // All replicas of `__schemas` are lost.
    32,      // A bit flips in the metadata log.
    20,      // A leader's disk is full.
    53,      // A command tries to remove the last voter.
    57790,   // A cluster and a topic are restored to the wrong time, and then again.
    58337,   // A copy of the disks runs alongside the cluster, with the same store.
    57187,   // A new cluster is restored after a clean stop.
    57354,   // A schema is registered after a restore whose backup lacks one.
    57322,   // The only replica of a partition is lost, and the store has its records.
    580103,  // A group loses an offset at the source of a mirror.
    580119,  // A mirror cannot copy a topic of its source.
    6000346, // Each step of HTTP, on three nodes.
];

/// Idle nodes also use CPU, so on two cores more parallel drills would increase the total time.
const DEFAULT_JOBS: usize = 6;

#[derive(Clone)]
pub(super) struct Options {
    pub(super) program: PathBuf,
    pub(super) seeds: Vec<u64>,
    /// Overrides the steps that the seed would generate.
    pub(super) steps: Option<Vec<PlannedStep>>,
    pub(super) jobs: usize,
    pub(super) should_keep_going: bool,
    pub(super) should_shrink: bool,
    pub(super) timeout: Duration,
    pub(super) has_mounts: bool,
}

impl Options {
    pub(super) fn from_env() -> Self {
        let program = variable("DRILL_PROGRAM").unwrap_or_else(|| env!("CARGO_BIN_EXE_highwater").to_owned());
        let steps = |text: String| {
            let step = |token| {
                PlannedStep::parse(token).unwrap_or_else(|| panic!("DRILL_STEPS: {token} is not a step"))
            };
            text.split_whitespace().map(step).collect()
        };
        Self {
            program: std::fs::canonicalize(&program).unwrap_or_else(|error| panic!("{program}: {error}")),
            seeds: variable("DRILL_SEEDS").map_or_else(|| FIXED_SEEDS.to_vec(), |text| seeds(&text)),
            steps: variable("DRILL_STEPS").map(steps),
            jobs: variable("DRILL_JOBS").map_or(DEFAULT_JOBS, |text| number(&text) as usize),
            should_keep_going: variable("DRILL_KEEP_GOING").is_some(),
            should_shrink: variable("DRILL_NO_SHRINK").is_none(),
            timeout: Duration::from_secs(variable("DRILL_PATIENCE").map_or(60, |text| number(&text))),
            has_mounts: has_mounts(),
        }
    }
}

/// Prints directly to stderr, because the test runner captures and discards the output of a passing test.
pub(super) fn print_uncaptured(text: &str) {
    std::io::stderr().write_all(format!("{text}\n").as_bytes()).expect("standard error is open");
}

fn has_mounts() -> bool {
    if shell::can_mount() {
        return true;
    }
    let reason = "`unshare -Urm` cannot mount a tmpfs here";
    assert!(variable("DRILL_NEEDS_MOUNTS").is_none(), "{reason}, and DRILL_NEEDS_MOUNTS is set");
    print_uncaptured(&format!("drills: {reason}, so the steps that need namespaces are SKIPPED"));
    false
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or_else(|_| panic!("a DRILL_ variable has '{text}' instead of a number"))
}

/// Parses a list of seeds and ranges, such as `7,100..200`.
fn seeds(text: &str) -> Vec<u64> {
    let range = |part: &str| match part.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(part)..number(part) + 1,
    };
    text.split(',').flat_map(range).collect()
}

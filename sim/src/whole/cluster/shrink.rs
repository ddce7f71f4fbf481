//! Shrinks a failing run: disables its optional parts and shortens fault injection, as long as the same oracle
//! still reports a violation.

use super::plan::{ClusterPlan, RunPart};
use super::run::run;
use crate::whole::run::RunResult;
use std::io::Write;

/// Searches for a simpler plan that violates the same invariant as `failed`, by disabling optional workloads
/// and faults and shortening fault injection. Returns the result of the simplest run that still fails. Each
/// optional part costs one run, as does each halving of the fault duration.
pub fn shrink(plan: &ClusterPlan, failed: RunResult) -> RunResult {
    let Some(oracle) = failed.violation.as_ref().map(|violation| violation.oracle) else { return failed };
    // Avoid `eprintln!`, whose output the test runner would capture until the test ends, minutes later.
    let _ = writeln!(std::io::stderr(), "seed {} fails with {oracle}; making the run smaller", plan.seed);
    let (mut best, mut outcome) = (plan.clone(), failed);
    let mut try_candidate = |candidate: ClusterPlan, best: &mut ClusterPlan| {
        let result = run(&candidate);
        let still_fails = result.violation.as_ref().is_some_and(|violation| violation.oracle == oracle);
        if still_fails {
            (*best, outcome) = (candidate, result);
        }
        still_fails
    };
    for part in RunPart::all() {
        let mut candidate = best.clone();
        candidate.excluded_parts.push(part);
        try_candidate(candidate, &mut best);
    }
    let mut ms = 8000;
    while ms >= 250
        && try_candidate(ClusterPlan { fault_duration_ms_max: Some(ms), ..best.clone() }, &mut best)
    {
        ms /= 2;
    }
    outcome
}

//! Shrinks a failing run: disables its optional parts and shortens fault injection, as long as the same oracle
//! still reports a violation.

use super::run::{ClusterPlan, RunPart, run};
use crate::whole::run::RunResult;
use std::io::Write;

/// Shrinks the plan of a failed run, and returns the result of the smallest run that still fails. Each optional
/// part costs one run, as does each halving of the fault duration.
pub fn shrink(plan: &ClusterPlan, failed: RunResult) -> RunResult {
    let Some(oracle) = failed.complaint.as_ref().map(|complaint| complaint.oracle) else { return failed };
    // Avoid `eprintln!`, whose output the test runner would capture until the test ends, minutes later.
    let _ = writeln!(std::io::stderr(), "seed {} fails with {oracle}; making the run smaller", plan.seed);
    let (mut best, mut outcome) = (plan.clone(), failed);
    let mut try_out = |candidate: ClusterPlan, best: &mut ClusterPlan| {
        let found = run(&candidate);
        let fails = found.complaint.as_ref().is_some_and(|complaint| complaint.oracle == oracle);
        if fails {
            (*best, outcome) = (candidate, found);
        }
        fails
    };
    for part in RunPart::all() {
        let mut candidate = best.clone();
        candidate.without.push(part);
        try_out(candidate, &mut best);
    }
    let mut ms = 8000;
    while ms >= 250 && try_out(ClusterPlan { trouble_ms_max: Some(ms), ..best.clone() }, &mut best) {
        ms /= 2;
    }
    outcome
}

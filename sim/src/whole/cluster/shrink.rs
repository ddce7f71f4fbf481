//! Makes a failing run smaller: without whole parts of it, and with less time for faults, as long as the same oracle complains.

use super::run::{ClusterPlan, RunPart, run};
use crate::whole::run::RunResult;
use std::io::Write;

/// Shrinks the plan of a failed run. Each part costs one run, and so does each halving of the time.
pub fn shrink(plan: &ClusterPlan, failed: RunResult) -> RunResult {
    let Some(oracle) = failed.complaint.as_ref().map(|complaint| complaint.oracle) else { return failed };
    // Not by `eprintln!`: the test runner would keep that until the end, minutes from now.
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

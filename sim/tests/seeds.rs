//! Seed sweep of single-node runs on the full-node driver, with faults. No oracle may report a violation.
//!
//! `HIGHWATER_SEED=n cargo sim -- --nocapture` replays one seed and prints its trace, and
//! `HIGHWATER_SEEDS=a..b` runs a range. `HIGHWATER_OFF=Guard` disables a guard; the seeds that then fail are
//! those that depend on it.
#![cfg(madsim)]

use highwater_sim::whole::history::RunTotals;
use highwater_sim::whole::run::{SingleNodePlan, run};
use highwater_sim::whole::sweep::SeedSweep;

#[test]
fn no_oracle_reports_a_violation() {
    let sweep = SeedSweep::from_env("HIGHWATER_SEED", 0..200);
    let plan = |seed| SingleNodePlan {
        is_printing: sweep.is_printing,
        disabled_guards: sweep.disabled_guards.clone(),
        ..SingleNodePlan::for_seed(seed)
    };
    let summary = sweep.run(|seed| run(&plan(seed)));
    summary.print();
    summary.assert_no_violations();
    if summary.runs >= 100 {
        // An idle workload would pass every oracle, so check that the runs did real work.
        let RunTotals {
            acked,
            seen,
            retries,
            crashes,
            frozen_disk_crashes,
            commits,
            generations,
            admin_requests,
            ..
        } = summary.totals;
        for (counter, count) in [("acked", acked), ("seen", seen), ("crashes", crashes), ("commits", commits)]
        {
            assert!(count > 100, "only {count} {counter} in all runs: {:?}", summary.totals);
        }
        for (counter, count) in [
            ("retries", retries),
            ("frozen", frozen_disk_crashes),
            ("generations", generations),
            ("admin", admin_requests),
        ] {
            assert!(count > 10, "only {count} {counter} in all runs: {:?}", summary.totals);
        }
    }
}

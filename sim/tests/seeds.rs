//! Seed sweep of single-node runs on the full-node driver, with faults. No oracle may report a violation.
//!
//! `HIGHWATER_SEED=n cargo sim -- --nocapture` replays one seed and prints its trace, and
//! `HIGHWATER_SEEDS=a..b` runs a range. `HIGHWATER_OFF=Guard` disables a guard; the seeds that then fail are
//! those that depend on it.
#![cfg(madsim)]

use highwater_sim::whole::history::Totals;
use highwater_sim::whole::run::{Plan, run};
use highwater_sim::whole::sweep::Sweep;

#[test]
fn no_oracle_complains() {
    let sweep = Sweep::asked("HIGHWATER_SEED", 0..200);
    let plan = |seed| Plan { is_printing: sweep.is_printing, off: sweep.off.clone(), ..Plan::of(seed) };
    let summary = sweep.run(|seed| run(&plan(seed)));
    summary.print();
    summary.assert_sound();
    if summary.runs >= 100 {
        // An idle workload would pass every oracle, so check that the runs did real work.
        let Totals { acked, seen, retries, crashes, frozen, commits, generations, admin, .. } =
            summary.totals;
        for (what, count) in [("acked", acked), ("seen", seen), ("crashes", crashes), ("commits", commits)] {
            assert!(count > 100, "only {count} {what} in all runs: {:?}", summary.totals);
        }
        for (what, count) in
            [("retries", retries), ("frozen", frozen), ("generations", generations), ("admin", admin)]
        {
            assert!(count > 10, "only {count} {what} in all runs: {:?}", summary.totals);
        }
    }
}

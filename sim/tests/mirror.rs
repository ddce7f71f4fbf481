//! Seed sweep of two mirrored clusters on the full-node driver. No oracle may report a violation.
//!
//! `HIGHWATER_MIRROR_SEED=n cargo sim --test mirror no_oracle -- --nocapture` replays one seed, and `HIGHWATER_MIRROR_SEEDS=a..b` runs a range. `HIGHWATER_TRACE`, `HIGHWATER_OFF` and `HIGHWATER_KEEP_GOING`
//! work as in the other sweeps.
#![cfg(madsim)]

use highwater_sim::shared::scenario::{Scenario, Simulator};
use highwater_sim::whole::cluster::mirror::{MirrorPlan, run};
use highwater_sim::whole::sweep::Sweep;
use std::path::Path;

/// The number of consecutive seeds, starting at a scenario's own seed, that may be tried to reproduce its bug.
const SEEDS_MAX: u64 = 100;

#[test]
fn no_oracle_complains() {
    let sweep = Sweep::asked("HIGHWATER_MIRROR_SEED", 0..4);
    let summary =
        sweep.run(|seed| run(&MirrorPlan { seed, off: sweep.off.clone(), is_printing: sweep.is_printing }));
    summary.print();
    summary.assert_sound();
    let (totals, mirror) = (summary.totals, summary.totals.mirror);
    assert!(totals.acked > 0 && totals.seen > 0, "the workload must write and read records");
    assert_eq!(mirror.promotions + mirror.failovers, summary.runs, "each run ends with a promotion or a failover");
    assert!(summary.runs < 4 || mirror.collisions > 0, "some producer ids must collide");
}

#[test]
fn what_was_found_once_is_found_again() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let mut files =
        Vec::from_iter(std::fs::read_dir(folder).expect("the scenarios").flatten().map(|it| it.path()));
    files.retain(|file| file.extension().is_some_and(|extension| extension == "toml"));
    files.sort();
    for file in files {
        let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        if !scenario.tier.contains(&Simulator::Mirror) {
            continue;
        }
        let sound = run(&MirrorPlan { seed: scenario.seed, ..MirrorPlan::default() });
        assert_eq!(sound.complaint, None, "{}\n{}", file.display(), sound.report());
        let Some(guard) = scenario.removed_guard().expect("it was checked when the file was read") else {
            continue;
        };
        let is_found = (scenario.seed..scenario.seed + SEEDS_MAX).any(|seed| {
            let complaint = run(&MirrorPlan { seed, off: vec![guard], is_printing: false }).complaint;
            complaint.is_some_and(|complaint| scenario.expect.iter().any(|oracle| oracle == complaint.oracle))
        });
        assert!(is_found, "{}: without {guard:?} no oracle reports a violation", file.display());
    }
}

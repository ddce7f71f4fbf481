//! Clusters: whole runs of several nodes with faults, in which no oracle may complain.
//!
//! `HIGHWATER_CLUSTER_SEED=n cargo sim --test cluster -- --nocapture` replays one seed, and with `HIGHWATER_TRACE=1` prints
//! every event. `HIGHWATER_CLUSTER_SEEDS=a..b` runs a range up to the first failure, which it then makes as small as it goes. With `HIGHWATER_OFF=Guard` a guard is removed,
//! with `HIGHWATER_CLUSTER_NODES=n` all runs have that many nodes, with `HIGHWATER_CLUSTER_PROFILE=power-loss` faults are
//! drawn from that profile, and `HIGHWATER_CLUSTER_MS=n` says how long they go on. `HIGHWATER_CLUSTER_SCENARIO=name` runs
//! what that file of `scenarios/` says, and `HIGHWATER_CLUSTER_BLIND=1` leaves out the oracles, to see what they cost.
#![cfg(madsim)]

use highwater_sim::direct::Profile;
use highwater_sim::shared::scenario::Scenario;
use highwater_sim::whole::cluster::{ClusterPlan, Disaster, RunPart, run, shrink};
use highwater_sim::whole::sweep::Sweep;
use std::path::Path;

fn number_of(variable: &str) -> Option<u64> {
    let number = |text: String| text.parse().unwrap_or_else(|_| panic!("{variable} is a number"));
    std::env::var(variable).ok().map(number)
}

/// Which faults are drawn, as scenarios write it.
fn profile() -> Option<Profile> {
    let name = std::env::var("HIGHWATER_CLUSTER_PROFILE").ok()?;
    Some(Scenario::parse(&format!("profile = '{name}'")).unwrap_or_else(|error| panic!("{error}")).profile)
}

/// What is left out, as the report of a failure names it.
fn without() -> Vec<RunPart> {
    let names = std::env::var("HIGHWATER_CLUSTER_WITHOUT").unwrap_or_default();
    let part = |name: &str| RunPart::all().find(|part| part.name() == name);
    let names = names.split(',').filter(|name| !name.is_empty());
    names.map(|name| part(name).unwrap_or_else(|| panic!("{name} is no part of a run"))).collect()
}

/// What all runs have in common. Each variable counts with a scenario, too: a failure that was made smaller names both.
fn told() -> ClusterPlan {
    let plan = match std::env::var("HIGHWATER_CLUSTER_SCENARIO") {
        Ok(name) => {
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../scenarios/{name}.toml"));
            ClusterPlan::of_scenario(&Scenario::read(&file).unwrap_or_else(|error| panic!("{error}")))
        }
        Err(_) => with_everything(),
    };
    ClusterPlan {
        nodes: number_of("HIGHWATER_CLUSTER_NODES").map(|nodes| nodes as usize).or(plan.nodes),
        trouble_ms: number_of("HIGHWATER_CLUSTER_MS").or(plan.trouble_ms),
        profile: profile().unwrap_or(plan.profile),
        trouble_ms_max: number_of("HIGHWATER_CLUSTER_MS_MAX"),
        without: without(),
        ..plan
    }
}

/// The runs of a sweep.
fn with_everything() -> ClusterPlan {
    ClusterPlan {
        profile: Profile::Mixed,
        roams: true,
        shares: true,
        keeps: true,
        transacts: true,
        has_acls: true,
        migrates: true,
        has_schemas: true,
        damages: true,
        ages: true,
        has_tools: true,
        mixes: true,
        has_stragglers: true,
        has_store: true,
        has_low_disks: true,
        has_small_steps: true,
        has_edge_cases: true,
        disasters: Disaster::ALL.into(),
        ..ClusterPlan::default()
    }
}

#[test]
fn no_oracle_complains() {
    let sweep = Sweep::asked("HIGHWATER_CLUSTER_SEED", 0..10);
    let told = told();
    // What the environment says, and otherwise drawn.
    let plan = |seed| ClusterPlan {
        seed,
        off: sweep.off.clone(),
        is_blind: std::env::var_os("HIGHWATER_CLUSTER_BLIND").is_some(),
        is_printing: sweep.is_printing,
        ..told.clone()
    };
    // A failure is shown as small as it goes, unless it was asked for as it is.
    let asked_for = std::env::var_os("HIGHWATER_CLUSTER_SEED").is_some() || sweep.keeps_going;
    let summary = sweep.run(|seed| {
        let (plan, outcome) = (plan(seed), run(&plan(seed)));
        if asked_for { outcome } else { shrink(&plan, outcome) }
    });
    // A guard that never rejected shows where workload or faults are too weak to need it.
    summary.print();
    summary.assert_sound();
    let totals = &summary.totals;
    assert!(totals.acked > 0 && totals.seen > 0, "a workload that does nothing would find nothing");
    let keeps = !asked_for && told.keeps && told.clients.is_none() && told.without.is_empty();
    assert!(!keeps || totals.compacted > 0, "a topic from which nothing is cleaned shows nothing");
}

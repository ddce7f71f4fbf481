//! Seed sweep of multi-node clusters on the full-node driver, with faults. No oracle may report a violation.
//!
//! `HIGHWATER_CLUSTER_SEED=n cargo sim --test cluster -- --nocapture` replays one seed. Other environment
//! variables:
//!
//! - `HIGHWATER_TRACE=1` prints every event.
//! - `HIGHWATER_CLUSTER_SEEDS=a..b` runs a range of seeds up to the first failure, which it then shrinks.
//! - `HIGHWATER_OFF=Guard` disables a guard.
//! - `HIGHWATER_CLUSTER_NODES=n` sets the number of nodes of all runs.
//! - `HIGHWATER_CLUSTER_DURABLE=1` enables durable acknowledgements in all runs, and `0` disables them.
//! - `HIGHWATER_CLUSTER_PROFILE=power-loss` draws the faults from that profile.
//! - `HIGHWATER_CLUSTER_ENDING=lost-quorum` ends every run in that way.
//! - `HIGHWATER_CLUSTER_MS=n` sets how long faults are injected.
//! - `HIGHWATER_CLUSTER_SCENARIO=name` runs that file from `scenarios/`.
//! - `HIGHWATER_CLUSTER_BLIND=1` disables the oracles, to measure their cost.
#![cfg(madsim)]

use highwater_sim::direct::FaultProfile;
use highwater_sim::shared::scenario::{RunEnding, Scenario, Simulator};
use highwater_sim::whole::cluster::{ClusterPlan, RunPart, run, shrink};
use highwater_sim::whole::sweep::{SeedSweep, is_env_flag_set, read_scenario};

/// Panics on a misspelt `HIGHWATER_CLUSTER_*` variable, with which the sweep would pass without the intended faults.
fn reject_unknown_variables() {
    let known = [
        "BLIND", "DURABLE", "ENDING", "MS", "MS_MAX", "NODES", "PROFILE", "SCENARIO", "SEED", "SEEDS",
        "WITHOUT",
    ];
    for (name, _) in std::env::vars_os() {
        if let Some(suffix) = name.to_string_lossy().strip_prefix("HIGHWATER_CLUSTER_") {
            assert!(
                known.contains(&suffix),
                "HIGHWATER_CLUSTER_{suffix} is unknown; the suffixes are {known:?}"
            );
        }
    }
}

fn env_number(variable: &str) -> Option<u64> {
    let number = |text: String| text.parse().unwrap_or_else(|_| panic!("{variable} must be a number"));
    std::env::var(variable).ok().map(number)
}

/// Parses the environment variable `variable` as the field `key` of a scenario file, and returns that scenario.
/// Returns `None` if the variable is unset, and panics if its value is invalid.
fn env_scenario(variable: &str, key: &str) -> Option<Scenario> {
    // Every ending fits five nodes. `with_nodes_for_ending` checks the real size.
    let text = format!("tier = ['cluster']\nnodes = 5\n{key} = '{}'", std::env::var(variable).ok()?);
    Some(Scenario::parse(&text).unwrap_or_else(|error| panic!("{variable}: {error}")))
}

/// Reads the workloads and fault kinds to omit from `HIGHWATER_CLUSTER_WITHOUT`, a comma-separated list of the
/// names that failure reports use. Panics on an unknown name.
fn omitted_parts() -> Vec<RunPart> {
    let names = std::env::var("HIGHWATER_CLUSTER_WITHOUT").unwrap_or_default();
    let part = |name: &str| RunPart::all().find(|part| part.name() == name);
    let names = names.split(',').filter(|name| !name.is_empty());
    let known: Vec<_> = RunPart::all().map(RunPart::name).collect();
    names
        .map(|name| {
            part(name).unwrap_or_else(|| panic!("{name} is not a part of a run; use one of {known:?}"))
        })
        .collect()
}

/// Builds the cluster configuration that all seeds share, from a scenario file or the defaults. The
/// `HIGHWATER_CLUSTER_*` variables override either, because the command that reproduces a shrunk failure names
/// both a scenario and overrides.
fn base_plan() -> ClusterPlan {
    let plan = match std::env::var("HIGHWATER_CLUSTER_SCENARIO") {
        Ok(name) => ClusterPlan::from_scenario(&read_scenario(&name, Simulator::Cluster)),
        Err(_) => plan_with_all_features(),
    };
    ClusterPlan {
        nodes: env_number("HIGHWATER_CLUSTER_NODES").map(|nodes| nodes as usize).or(plan.nodes),
        durable: env_number("HIGHWATER_CLUSTER_DURABLE").map(|flag| flag != 0).or(plan.durable),
        fault_duration_ms: env_number("HIGHWATER_CLUSTER_MS").or(plan.fault_duration_ms),
        profile: env_scenario("HIGHWATER_CLUSTER_PROFILE", "profile")
            .map_or(plan.profile, |named| named.profile),
        ending: env_scenario("HIGHWATER_CLUSTER_ENDING", "ending").map_or(plan.ending, |named| named.ending),
        fault_duration_ms_max: env_number("HIGHWATER_CLUSTER_MS_MAX"),
        excluded_parts: omitted_parts(),
        ..plan
    }
}

/// Makes sure that the cluster is large enough for the plan's ending, which the run would otherwise skip or
/// replace. Panics if the size is fixed and too small.
fn with_nodes_for_ending(plan: ClusterPlan) -> ClusterPlan {
    let nodes_min = plan.ending.map_or(1, RunEnding::nodes_min);
    if nodes_min == 1 {
        return plan;
    }
    let nodes = plan.nodes.unwrap_or(nodes_min);
    assert!(nodes >= nodes_min, "this ending needs HIGHWATER_CLUSTER_NODES={nodes_min} or more");
    ClusterPlan { nodes: Some(nodes), ..plan }
}

/// Returns the default plan of a seed sweep, which enables all workloads and fault kinds.
fn plan_with_all_features() -> ClusterPlan {
    ClusterPlan {
        profile: FaultProfile::Mixed,
        has_address_changes: true,
        has_share_group: true,
        has_compacted_topic: true,
        has_transactions: true,
        has_acls: true,
        has_group_members: true,
        has_schemas: true,
        has_log_damage: true,
        has_ageing_faults: true,
        has_tools: true,
        has_mixed_topic: true,
        has_stragglers: true,
        has_store: true,
        has_low_disks: true,
        has_small_steps: true,
        has_edge_cases: true,
        has_default_settings: true,
        has_operator_faults: true,
        has_disasters: true,
        ..ClusterPlan::default()
    }
}

#[test]
fn no_oracle_reports_a_violation() {
    reject_unknown_variables();
    let sweep = SeedSweep::from_env("HIGHWATER_CLUSTER_SEED", 0..10);
    let base_plan = with_nodes_for_ending(base_plan());
    // Anything that the environment does not specify is drawn from the seed.
    let plan = |seed| ClusterPlan {
        seed,
        disabled_guards: sweep.disabled_guards.clone(),
        are_oracles_disabled: is_env_flag_set("HIGHWATER_CLUSTER_BLIND"),
        is_printing: sweep.is_printing,
        ..base_plan.clone()
    };
    // Shrink a failure, unless a single seed was requested or the sweep continues after failures.
    let should_skip_shrinking =
        std::env::var_os("HIGHWATER_CLUSTER_SEED").is_some() || sweep.should_keep_going;
    let summary = sweep.run(|seed| {
        let (plan, outcome) = (plan(seed), run(&plan(seed)));
        if should_skip_shrinking { outcome } else { shrink(&plan, outcome) }
    });
    // A guard that never rejected anything shows where the workload or the faults are too weak to exercise it.
    summary.print();
    summary.assert_no_violations();
    let totals = &summary.totals;
    // Some scenarios have no consumer group, and their ending reads no record.
    let has_consumers = base_plan.clients.as_ref().is_none_or(|(_, workload)| workload.groups > 0);
    assert!(
        totals.acked > 0 && (totals.seen > 0 || !has_consumers),
        "the workload must write and read records"
    );
    let expects_compaction = !should_skip_shrinking
        && base_plan.has_compacted_topic
        && base_plan.clients.is_none()
        && base_plan.excluded_parts.is_empty();
    assert!(!expects_compaction || totals.compacted > 0, "compaction must remove some records");
}

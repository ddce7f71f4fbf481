//! Checks the table in `forms.md`, which lists the request versions and fields that no simulated client sends.
//! `UPDATE_DOCS=1` regenerates it.
#![cfg(madsim)]

use highwater_sim::direct::FaultProfile;
use highwater_sim::shared::request_coverage::RequestCoverage;
use highwater_sim::shared::scenario::ReconfigurationKind;
use highwater_sim::whole::cluster::{ClusterPlan, run};
use std::path::Path;

const TABLE_HEADER: &str = "| request | never sent | why not |\n| --- | --- | --- |\n";

const NO_REASON: &str = "? |";

/// The maximum number of seeds to run. The test stops earlier once clients have sent every request version and
/// field that `forms.md` does not list as unsent.
const SEEDS_MAX: u64 = 150;

/// When `forms.md` is regenerated, the test stops after this many consecutive seeds that send no new request
/// version or field.
const UNCHANGED_SEEDS_MAX: usize = 8;

/// Renders the Markdown table of the request versions and fields that no client sent, one row per API. A row
/// keeps its reason from the `old` table, unless it has gained a version or field.
fn table(coverage: &RequestCoverage, old: &str) -> String {
    let row = |(key, forms): (_, Vec<String>)| {
        let name = format!("| {key} | ");
        let forms: Vec<_> = forms.iter().map(|form| format!("`{form}`")).collect();
        let old_row = old.lines().find_map(|line| line.strip_prefix(&name)?.split_once(" | "));
        let old_row = old_row.filter(|(listed, _)| forms.iter().all(|form| listed.contains(form)));
        format!("{name}{} | {}\n", forms.join(", "), old_row.map_or(NO_REASON, |(_, reason)| reason))
    };
    coverage.uncovered().into_iter().map(row).collect()
}

fn plan(seed: u64) -> ClusterPlan {
    ClusterPlan {
        nodes: Some(4),
        fault_duration_ms: Some(5000),
        profile: FaultProfile::None,
        reconfigurations: Some(vec![
            ReconfigurationKind::Replicas,
            ReconfigurationKind::Leaders,
            ReconfigurationKind::Unclean,
            ReconfigurationKind::Voters,
        ]),
        has_share_group: true,
        has_compacted_topic: true,
        has_transactions: true,
        has_acls: true,
        has_group_members: true,
        has_tools: true,
        has_mixed_topic: true,
        has_stragglers: true,
        ..ClusterPlan::for_seed(seed)
    }
}

#[test]
fn unsent_request_forms_are_listed_with_a_reason() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/forms.md");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (before, old) = page.split_once(TABLE_HEADER).expect("the page ends with the table");
    let should_update = std::env::var_os("UPDATE_DOCS").is_some();
    let (mut coverage, mut tables) = (RequestCoverage::default(), Vec::new());
    for seed in 0..SEEDS_MAX {
        let outcome = run(&plan(seed));
        assert_eq!(outcome.violation, None, "{}", outcome.report());
        coverage.merge(&outcome.request_coverage);
        let new = table(&coverage, old);
        let is_done = if should_update {
            tables.iter().filter(|table| **table == new).count() == UNCHANGED_SEEDS_MAX
        } else {
            !new.contains(NO_REASON)
        };
        tables.push(new);
        if is_done {
            break;
        }
    }
    println!("{} seeds", tables.len());
    let new = tables.pop().expect("a seed has run");
    if should_update {
        std::fs::write(&path, [before, TABLE_HEADER, &new].concat()).expect("the page can be written");
    }
    let unexplained: Vec<_> = new.lines().filter(|row| row.ends_with(NO_REASON)).collect();
    assert!(
        unexplained.is_empty(),
        "send these, or list them with UPDATE_DOCS=1 and say why not: {unexplained:#?}"
    );
}

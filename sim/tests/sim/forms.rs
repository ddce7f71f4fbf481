//! Checks the table in `forms.md`, which lists the request versions and fields that no simulated client sends.
//! `UPDATE_DOCS=1` regenerates it.
#![cfg(madsim)]

use highwater_sim::direct::Profile;
use highwater_sim::shared::census::Census;
use highwater_sim::shared::scenario::Reshape;
use highwater_sim::whole::cluster::{ClusterPlan, run};
use std::path::Path;

const HEAD: &str = "| request | never sent | why not |\n| --- | --- | --- |\n";

const NO_REASON: &str = "? |";

/// The maximum number of seeds. The sweep ends earlier once every request form that the table does not list has
/// been sent.
const SEEDS_MAX: u64 = 150;

/// When the table is regenerated, the sweep ends after this many seeds that send no new request form.
const SEEDS_WITHOUT_NEWS: usize = 8;

/// Renders the table of the request forms that were never sent. A row keeps its reason from the `old` table,
/// unless the row has gained a form.
fn table(census: &Census, old: &str) -> String {
    let row = |(key, forms): (_, Vec<String>)| {
        let name = format!("| {key} | ");
        let forms: Vec<_> = forms.iter().map(|form| format!("`{form}`")).collect();
        let known = old.lines().find_map(|line| line.strip_prefix(&name)?.split_once(" | "));
        let known = known.filter(|(listed, _)| forms.iter().all(|form| listed.contains(form)));
        format!("{name}{} | {}\n", forms.join(", "), known.map_or(NO_REASON, |(_, why)| why))
    };
    census.unsent().into_iter().map(row).collect()
}

fn plan(seed: u64) -> ClusterPlan {
    ClusterPlan {
        nodes: Some(4),
        trouble_ms: Some(5000),
        profile: Profile::None,
        reshape: Some(vec![Reshape::Replicas, Reshape::Leaders, Reshape::Unclean, Reshape::Voters]),
        shares: true,
        keeps: true,
        transacts: true,
        has_acls: true,
        migrates: true,
        has_tools: true,
        mixes: true,
        has_stragglers: true,
        ..ClusterPlan::of(seed)
    }
}

#[test]
fn what_no_client_sends_is_listed_with_a_reason() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/forms.md");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (before, old) = page.split_once(HEAD).expect("the page ends with the table");
    let updates = std::env::var_os("UPDATE_DOCS").is_some();
    let (mut census, mut tables) = (Census::default(), Vec::new());
    for seed in 0..SEEDS_MAX {
        let outcome = run(&plan(seed));
        assert_eq!(outcome.complaint, None, "{}", outcome.report());
        census.add(&outcome.census);
        let new = table(&census, old);
        let is_done = if updates {
            tables.iter().filter(|table| **table == new).count() == SEEDS_WITHOUT_NEWS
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
    if updates {
        std::fs::write(&path, [before, HEAD, &new].concat()).expect("the page can be written");
    }
    let open: Vec<_> = new.lines().filter(|row| row.ends_with(NO_REASON)).collect();
    assert!(open.is_empty(), "send these, or list them with UPDATE_DOCS=1 and say why not: {open:#?}");
}

//! Seed sweep of the storage driver: acknowledged records survive crashes, and removed records stay removed.
//!
//! `HIGHWATER_STORAGE_SEEDS=7..8 cargo sim --test storage` selects other seeds.

use highwater_sim::storage;

#[test]
fn no_oracle_reports_a_violation() {
    let seeds = std::env::var("HIGHWATER_STORAGE_SEEDS").unwrap_or_else(|_| "0..500".to_owned());
    let (first, end) = seeds.split_once("..").expect("the seeds are a range such as 7..8");
    let run = |seed| Some(format!("seed {seed}: {}", storage::run(seed).err()?));
    let failures: Vec<_> = (first.parse().unwrap()..end.parse().unwrap()).filter_map(run).collect();
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));
}

//! The bug bank for the guards that keep two clusters on one object store apart.
#![cfg(madsim)]

use crate::bank_cluster::{found_by, plan, slow_producers};
use highwater_sim::direct::FaultProfile;
use highwater_sim::shared::scenario::{RunEnding, StoreEnding};
use highwater_sim::whole::cluster::ClusterPlan;

/// Checks that the oracles detect a cluster that completes a garbage collection after a restore has taken its
/// store over.
#[test]
fn detects_superseded_cluster_collecting_garbage() {
    let base = ClusterPlan {
        nodes: Some(1),
        clients: Some((1, slow_producers())),
        ending: Some(RunEnding::Store(StoreEnding::ForcedTakeover)),
        ..plan(FaultProfile::None, 1)
    };
    found_by("SweepHoldsClaim", &base, &["O86"]);
}

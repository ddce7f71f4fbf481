//! The bug bank's tests for the recovery of a lost quorum, and for the ways in which nodes join a cluster.
#![cfg(madsim)]

use crate::bank_cluster::{found_by, scenario_plan};

#[test]
fn detects_superseded_voters_electing_a_leader() {
    found_by("QuorumLogNotSuperseded", &scenario_plan("old-voters-return-as-a-majority"), &["O39", "O90"]);
}

#[test]
fn detects_one_recovered_quorum_following_its_rival() {
    found_by("QuorumRivalRefused", &scenario_plan("quorum-recovered-twice"), &["O90"]);
}

#[test]
fn detects_recovery_superseding_a_working_quorum() {
    found_by("QuorumRecoveryUncontested", &scenario_plan("old-quorum-runs-beside-a-recovery"), &["O90"]);
}

#[test]
fn detects_node_of_another_cluster_being_admitted() {
    found_by("PeerClusterId", &scenario_plan("quorum-lost-with-most-disks"), &["O89"]);
}

#[test]
fn detects_recovery_that_ignores_newer_metadata() {
    found_by("RecoverySourceNewest", &scenario_plan("quorum-recovered-from-a-stale-broker"), &["O99"]);
}

//! The bug bank's tests for the faults of a node that only its peers can reveal.
#![cfg(madsim)]

use crate::bank_cluster::{found_by, scenario_plan};

#[test]
fn detects_clone_evicting_its_original() {
    found_by("PeerSingleProcess", &scenario_plan("clone-beside-its-running-original"), &["O92"]);
}

#[test]
fn detects_founder_running_a_second_cluster() {
    found_by("FounderNotCalled", &scenario_plan("founder-with-an-empty-disk"), &["O104"]);
}

#[test]
fn detects_retention_by_a_clock_that_is_wrong_since_boot() {
    found_by("ClockAgreesWithPeers", &scenario_plan("clock-wrong-since-boot"), &["O105", "O1"]);
}

#[test]
fn detects_frames_waiting_for_a_dial_that_hangs() {
    found_by("PeerUsesAcceptedLink", &scenario_plan("peer-port-behind-a-firewall"), &["O106"]);
}

//! The bug bank for nodes whose configuration files differ. [`crate::bank_cluster`] describes the method.
#![cfg(madsim)]

use crate::bank_cluster::{found_by, scenario_plan};

#[test]
fn detects_node_using_the_value_in_its_own_file() {
    found_by("AgreedSettingsApply", &scenario_plan("weaker-settings-on-most-nodes"), &["O94"]);
}

/// Checks that the oracles detect a controller that resolves a new topic's settings against its own file.
#[test]
fn detects_controller_planning_with_its_own_file() {
    found_by("ControllerUsesAgreedSettings", &scenario_plan("weaker-settings-on-most-nodes"), &["O94"]);
}

/// Checks that the oracles detect open replicas that keep their settings when a broker registers with safer ones.
#[test]
fn detects_replicas_ignoring_a_new_agreed_value() {
    found_by("ReplicasFollowDefaults", &scenario_plan("rolling-change-to-safer-settings"), &["O94"]);
}

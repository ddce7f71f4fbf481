//! The faults and endings that change the nodes' configuration files or the metadata level, as a scenario names
//! them.

use highwater_core::config::ConfigMap;
use serde::{Deserialize, Serialize};

/// The kind of a [`SettingFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SettingFaultKind {
    /// Edits a node's file before the node first starts.
    InitialSettings,
    /// Edits a node's file, and restarts the node if it is running.
    ChangeSettings,
    /// Starts the workload at the metadata level `from_level`, and raises the level to the newest at `at_ms`.
    UpgradeMetadata,
}

/// A scheduled change of a configuration file or of the metadata level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SettingFault {
    /// The injection time, in milliseconds since the start of fault injection.
    #[serde(default)]
    pub at_ms: u64,
    pub kind: SettingFaultKind,
    /// The id of the node whose file changes. `None` selects all nodes, one after another.
    pub node: Option<usize>,
    /// The broker settings to write to the file, with their values.
    #[serde(default, skip_serializing_if = "ConfigMap::is_empty")]
    pub set: ConfigMap,
    /// The names of the broker settings to remove from the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unset: Vec<String>,
    /// The metadata level before an upgrade. The default is the oldest level.
    pub from_level: Option<i16>,
}

/// The way in which an operator completes a change to weaker settings, after all nodes but one have them. That
/// node is the holdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SettingsEnding {
    /// The holdout restarts with the weaker settings.
    RestartedHoldout,
    /// The holdout is down, and the operator unregisters it.
    DecommissionedHoldout,
    /// The holdout is down, and the operator sets the weaker values as dynamic defaults.
    OverriddenHoldout,
}

impl SettingsEnding {
    /// The endings from which a run draws one.
    pub const DRAWN: &[Self] =
        &[Self::RestartedHoldout, Self::DecommissionedHoldout, Self::OverriddenHoldout];
}

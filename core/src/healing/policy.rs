//! The healing policy in effect, which depends on the settings and on the cluster's origin.

use crate::config::ConfigMap;
use crate::ids::BrokerId;
use crate::metadata::MetadataImage;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The value of `highwater.healing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealingMode {
    /// The controller restores redundancy.
    On,
    /// The controller reports what it would do, and changes nothing.
    Advise,
    /// The controller plans nothing.
    Off,
}

impl HealingMode {
    /// Returns the mode's name as a value of the setting.
    pub const fn name(self) -> &'static str {
        match self {
            Self::On => "on",
            Self::Advise => "advise",
            Self::Off => "off",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Self::On, Self::Advise, Self::Off].into_iter().find(|mode| mode.name() == name)
    }
}

impl fmt::Display for HealingMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whether, when and how fast the controller restores redundancy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealingPolicy {
    /// Never `On` before the cluster has finalized the metadata level that healing needs.
    pub mode: HealingMode,
    /// How long a node may be down before the controller replaces it.
    pub delay: Duration,
    /// The rate at which each node copies the backlog of healing moves.
    pub bytes_per_second: u64,
}

impl MetadataImage {
    /// Returns the policy that `node`, started with `static_config`, applies as the active controller.
    pub fn healing_policy(&self, node: BrokerId, static_config: &ConfigMap) -> HealingPolicy {
        let static_config = self.with_agreed_values(static_config);
        let config = crate::config::HealingConfig::resolve(&self.layers(node, &static_config));
        let mode = match config.mode {
            None | Some(HealingMode::On) if !self.supports_redundancy() => HealingMode::Advise,
            None if self.healing().is_advising_by_default() => HealingMode::Advise,
            None => HealingMode::On,
            Some(mode) => mode,
        };
        HealingPolicy { mode, delay: config.delay, bytes_per_second: config.bytes_per_second }
    }
}

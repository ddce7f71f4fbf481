//! The last phase of a cluster run, which starts when the cluster has recovered from the ordinary faults.

use super::{DisasterKind, HealingEnding, RecoveryKind, SettingsEnding, StoreEnding};
use serde::{Deserialize, Serialize};

/// A test that destroys data, and therefore ends a cluster run. A scenario names it by its kind alone, as in
/// `ending = "lost-quorum"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "an ending that docs/internals/operator-faults.md lists")]
pub enum RunEnding {
    Disaster(DisasterKind),
    Healing(HealingEnding),
    Recovery(RecoveryKind),
    Settings(SettingsEnding),
    Store(StoreEnding),
}

impl RunEnding {
    /// Returns the size of the smallest cluster that can run this ending.
    pub const fn nodes_min(self) -> usize {
        match self {
            Self::Disaster(kind) => kind.nodes_min(),
            Self::Recovery(RecoveryKind::DamagedSurvivor) | Self::Store(_) => 1,
            Self::Healing(_) | Self::Recovery(_) | Self::Settings(_) => 3,
        }
    }
}

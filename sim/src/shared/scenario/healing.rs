//! The endings in which a node is lost, and the controller must restore its replicas without an operator.

use serde::{Deserialize, Serialize};

/// A sequence of faults that tests healing. Both drivers run it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealingEnding {
    /// A node stays down until all its replicas are replaced.
    LostNode,
    /// The lost node returns while its replicas move.
    LateReturn,
    /// The lost node is drained, and must not be replaced until it is undrained.
    LostWhileDrained,
    /// A node is lost while the mode is `advise`.
    LostWhileAdvising,
    /// Another node has too little free space for a while.
    FullTarget,
    /// The target of a running move is drained for a while.
    DrainedTarget,
    /// The active controller restarts while replicas move.
    HealerRestart,
    /// All nodes restart in turn, which must move nothing.
    BriefAbsences,
}

impl HealingEnding {
    /// The endings that seeds draw.
    pub const DRAWN: &[Self] = &[
        Self::LostNode,
        Self::LateReturn,
        Self::LostWhileDrained,
        Self::LostWhileAdvising,
        Self::FullTarget,
        Self::DrainedTarget,
        Self::HealerRestart,
        Self::BriefAbsences,
    ];
}

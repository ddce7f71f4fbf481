//! The direct driver's oracles: their model of the cluster (`oracle_state`), and the checks that compare nodes
//! and clients with that model.

pub(super) mod check;
pub(super) mod durability;
pub(super) mod groups;
pub(super) mod lag;
pub(super) mod liveness;
pub(super) mod locks;
pub(super) mod oracle_state;
pub(super) mod probes;
pub(super) mod quorum_observer;
pub(super) mod survival;
pub(super) mod tiers;
pub(super) mod voters;

//! The direct driver's oracles: the ground truth of a run, and the checks that compare nodes and clients with
//! it.

pub(super) mod check;
pub(super) mod ground_truth;
pub(super) mod groups;
pub(super) mod lag;
pub(super) mod liveness;
pub(super) mod locks;
pub(super) mod probes;
pub(super) mod promises;
pub(super) mod tiers;
pub(super) mod witness;

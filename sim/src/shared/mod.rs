//! Code that both simulation drivers share: scenario files, the simulated disk and object store, workload
//! clients, and the oracles (invariant checks) in `check`. The direct driver runs only the core state machines;
//! the full-node driver runs the production broker on madsim.

pub(crate) mod ageing;
pub mod check;
pub mod disk;
pub(crate) mod group_members;
pub mod guard_proofs;
pub(crate) mod healing;
pub mod meta_store;
pub mod request_coverage;
pub mod rng;
pub mod scenario;
pub(crate) mod schemas;
pub(crate) mod small_scale;
pub mod tier;
pub(crate) mod transactions;

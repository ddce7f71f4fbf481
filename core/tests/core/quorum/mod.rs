//! Tests of the metadata quorum's Raft state machine. They run on the simulated cluster in `cluster.rs`.

// The guard proofs (sim/tests/guards/) also compile this module. `cfg(not(sim))` excludes the submodules that
// they do not use.
#[cfg(not(sim))]
pub(crate) mod actions;
pub(crate) mod cluster;
pub(crate) mod elections;
pub(crate) mod fencing;
#[cfg(not(sim))]
mod interleavings;
#[cfg(not(sim))]
mod lost_disks;
mod moved_voters;
pub(crate) mod recovery;
pub(crate) mod replication;
pub(crate) mod voters;

//! Black-box tests of the group coordinator: scripted scenarios, unit tests of each group protocol, and
//! property tests with random requests.

// The guard proofs (sim/tests/guards/) also compile this module. `cfg(not(sim))` excludes the submodules that
// they do not use.
pub(crate) mod assigned;
mod harness;
#[cfg(not(sim))]
mod heartbeats;
#[cfg(not(sim))]
mod pending_rewind;
mod properties;
pub(crate) mod script;
mod share_text;
#[cfg(not(sim))]
mod streams;
mod text;

//! The group coordinator from outside: stories as scripts, and properties of random mixes.

// The proofs of guards (sim/tests/guards/) compile this module, too, and need no more than they name.
pub(crate) mod assigned;
mod cell;
#[cfg(not(sim))]
mod heartbeats;
#[cfg(not(sim))]
mod properties;
pub(crate) mod script;
mod share_text;
#[cfg(not(sim))]
mod streams;
mod text;

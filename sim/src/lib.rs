//! The simulator: whole nodes on madsim, the core machines alone under the direct driver, oracles.
//!
//! A run is a pure function of its plan and the build. There are two simulators. [`direct`] steps the machines with one event
//! loop, and exists in every build. `whole` runs whole nodes on madsim, and exists only under `cfg(madsim)`. [`shared`] has
//! what both use.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.
#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod direct;
pub mod shared;
#[cfg(madsim)]
pub mod whole;

/// Whole nodes spend a fifth of their time in the system's allocator. Nothing in a run depends on addresses.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

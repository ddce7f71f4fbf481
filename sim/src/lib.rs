//! The simulator: whole nodes on madsim, the core machines alone under the direct driver, oracles.
//!
//! A run is a pure function of its plan and the build. There are two tiers. [`direct`] steps the machines with one event
//! loop and exists in every build; `scenario` is the form of the files that both read. On madsim, `run` is the door to a
//! node that is alone and `cluster` to several; `machine` starts and breaks a node, `workload`
//! is what clients do, `history` what they saw, `check` what must be true of it, `sweep` runs many seeds. All of these exist under
//! `cfg(madsim)` only; the simulated disk and store are tested in the normal build, too.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.
#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod ageing;
pub mod census;
pub mod check;
pub mod direct;
pub mod disk;
pub mod meta_store;
mod migrants;
pub mod rng;
pub mod scenario;
mod schemas;
mod small_scale;
pub mod tier;
mod transactions;

#[cfg(madsim)]
pub mod client;
#[cfg(madsim)]
pub mod cluster;
#[cfg(madsim)]
pub mod history;
#[cfg(madsim)]
mod logs;
#[cfg(madsim)]
pub mod machine;
#[cfg(madsim)]
pub mod network;
#[cfg(madsim)]
pub mod peer_net;
#[cfg(madsim)]
pub mod run;
#[cfg(madsim)]
mod store;
#[cfg(madsim)]
pub mod sweep;
#[cfg(madsim)]
pub mod trace;
#[cfg(madsim)]
pub mod workload;

/// Whole nodes spend a fifth of their time in the system's allocator. Nothing in a run depends on addresses.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

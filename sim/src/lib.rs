//! The deterministic simulators of Highwater, and their oracles.
//!
//! A run is a pure function of its plan and the build. There are two drivers, that is, two ways to execute a
//! run:
//!
//! - [`direct`] steps the core state machines from one event loop, and exists in every build.
//! - `whole` runs full nodes on madsim, and exists only under `cfg(madsim)`.
//!
//! [`shared`] contains the code that both drivers use. [`storage`] simulates only the logs and the journal of one
//! data directory.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.
#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod direct;
pub mod shared;
pub mod storage;
#[cfg(madsim)]
pub mod whole;

/// The global allocator of madsim builds. With the system allocator, full nodes spend a fifth of their time on
/// allocation. The choice does not affect determinism, because nothing in a run depends on addresses.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

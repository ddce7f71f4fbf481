//! The `highwater` program: command line, page and metrics around [`highwater_broker`].
//!
//! It also re-exports the modules that a program needs to embed a broker.
//!
//! **This crate is internal.** `docs/stability.md` offers only what starts a [`broker::Broker`]. Its other items are public
//! only so that Highwater's crates can reach each other, and they change without notice. So rustdoc hides them, unless
//! `RUSTDOCFLAGS` has `--cfg internal_docs`.

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod cli;

pub use highwater_broker::broker;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use {
    highwater_broker::runtime::clock,
    highwater_broker::storage::disk,
    highwater_broker::{node, peers},
    highwater_platform::sendfile,
};

/// The store for rebuildable data, and its implementation on sled.
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod meta_store {
    pub use highwater_broker::storage::meta_store::*;
    pub use highwater_platform::SledMeta;
}

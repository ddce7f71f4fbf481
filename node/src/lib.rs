//! The `highwater` program: command line, page and metrics around [`highwater_broker`].
//!
//! The broker's modules are also here, under the names that programs know them by.
//!
//! **This crate is internal.** `docs/stability.md` offers only what starts a [`broker::Broker`]. Its other items are public
//! only so that Highwater's crates can reach each other, and they change without notice. So rustdoc hides them, unless
//! `RUSTDOCFLAGS` has `--cfg internal_docs`.

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod cli;

pub use highwater_broker::broker;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use {
    highwater_admin as admin,
    highwater_broker::config::text,
    highwater_broker::forward::creation,
    highwater_broker::maintenance::{checkpoints, worker},
    highwater_broker::partition::settings,
    highwater_broker::registration::producer_ids,
    highwater_broker::requests::{caller, fetches, throttle},
    highwater_broker::runtime::{background, cell, clock, counters, jobs, os, timers},
    highwater_broker::start::{features, setup},
    highwater_broker::storage::{disk, flusher, integrity, log, region},
    highwater_broker::{
        api, config, controller, forward, node, partition, partition_table, registration, replicas,
        replication, share, view,
    },
    highwater_platform as platform,
    highwater_platform::sendfile,
};

/// The store of what can be rebuilt, and its form on sled.
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod meta_store {
    pub use crate::platform::SledMeta;
    pub use highwater_broker::storage::meta_store::*;
}

/// The transport between nodes, and its listener on a real socket.
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod peers {
    pub use crate::platform::{InternalClientListener, PeerListener};
    pub use highwater_broker::peers::*;
}

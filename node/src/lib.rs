//! The `highwater` program: command line, page and metrics around [`highwater_broker`].
//!
//! The broker's modules are also here, under the names that programs know them by.

pub mod cli;

pub use highwater_admin as admin;
pub use highwater_broker::config::text;
pub use highwater_broker::partition::settings;
pub use highwater_broker::registration::producer_ids;
pub use highwater_broker::requests::{caller, creation, fetches, throttle};
pub use highwater_broker::runtime::{background, cell, clock, counters, jobs, os, timers};
pub use highwater_broker::start::{features, setup};
pub use highwater_broker::storage::{disk, flusher, integrity, log, region};
pub use highwater_broker::upkeep::{checkpoints, housekeeping};
pub use highwater_broker::{
    api, broker, config, controller, forward, node, partition, registration, registry, replicas, replication,
    share, view,
};
pub use highwater_platform as platform;
pub use platform::sendfile;

/// The store of what can be rebuilt, and its form on sled.
pub mod meta_store {
    pub use crate::platform::SledMeta;
    pub use highwater_broker::storage::meta_store::*;
}

/// The way to other nodes, and its listener on a real socket.
pub mod peers {
    pub use crate::platform::{Door, Visitors};
    pub use highwater_broker::peers::*;
}

//! Kafka-compatible clusters inside your tests, with failures that can be repeated.
//!
//! ```
//! use highwater_test::{Cluster, Request};
//!
//! let kafka = Cluster::start()?;
//! kafka.create_topic("orders", 3)?;
//! kafka.fail_next(Request::OffsetCommit, 3);
//! println!("point any Kafka client at {}", kafka.bootstrap());
//! # Ok::<(), highwater_test::Error>(())
//! ```
//!
//! The nodes are production brokers whose disks and network lie in memory. Clients reach each through a proxy, which
//! injects the faults ([`Trouble`]) and writes the [`Timeline`].
//!
//! Under `--cfg madsim`, `simulate` takes the place of `Cluster`: then clients, time and network follow from a seed, too.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[doc(hidden)]
pub mod access;
#[cfg(not(madsim))]
mod cluster;
#[cfg(not(madsim))]
mod http;
mod nodes;
mod options;
mod proxy;
#[cfg(not(madsim))]
mod runner;
mod service;
mod setup;
#[cfg(madsim)]
mod simulation;
#[cfg(feature = "proptest")]
pub mod strategy;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod sweep;
pub mod timeline;
mod trouble;
mod world;

#[cfg(not(madsim))]
pub use cluster::Cluster;
pub use options::Options;
#[cfg(not(madsim))]
pub use runner::Runner;
pub use service::Service;
pub use setup::Setup;
#[cfg(madsim)]
pub use simulation::{simulate, simulate_from, simulate_with};
pub use timeline::Timeline;
pub use trouble::aim::Selector;
pub use trouble::fault::{Fault, FaultEffect};
pub use trouble::{Effect, Request, Trouble};
pub use world::World;

use std::fmt;

/// Why a cluster did not do what the test asked for, in a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    fn new(why: impl fmt::Display) -> Self {
        Self(why.to_string())
    }
}

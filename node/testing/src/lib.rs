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
//! The nodes are production brokers with in-memory disks and an in-memory network. Clients reach each node through
//! a proxy, which injects each [`Fault`] and records the [`Timeline`]. A test's own clients use
//! [`World::fault_free_bootstrap`], or the shortcuts [`World::send`] and [`World::wait_for`].
//!
//! Under `--cfg madsim`, `simulate` replaces `Cluster`, and a seed also determines scheduling, time and the
//! network.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[doc(hidden)]
pub mod access;
#[cfg(not(madsim))]
mod cluster;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod control;
mod faults;
#[cfg(not(madsim))]
mod http;
mod nodes;
mod options;
mod proxy;
mod records;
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
mod world;

#[cfg(not(madsim))]
pub use cluster::Cluster;
pub use faults::fault::{Fault, FaultEffect};
pub use faults::selector::Selector;
pub use faults::{Effect, Request, Trouble};
pub use options::Options;
pub use records::{Expectation, Record, RecordPosition, StoredRecord};
#[cfg(not(madsim))]
pub use runner::Runner;
pub use service::Service;
pub use setup::Setup;
#[cfg(madsim)]
pub use simulation::{simulate, simulate_from, simulate_with};
pub use timeline::Timeline;
pub use world::World;

use std::fmt;

/// A failed operation or assertion of a test cluster, with a message for the test's author.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Prints the message unescaped, so that `unwrap` and `?` in a test show its lines.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error {
    fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

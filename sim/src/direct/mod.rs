//! The direct driver: the core machines stepped by one event loop, without a runtime, sockets or real bytes.
//!
//! ```text
//!  queue ──event──> world ──> node { cells { replica, coordinator, log } } ──effects──> queue, network, disk
//!                     │  └──> client (producer, consumer, member, operator)
//!                     └─hooks─> truth (ledger of what is committed) ── violation
//! ```
//!
//! The machines are those of the node; what is simulated is everything around them: time, network, disks, crashes and
//! clients. A run is a pure function of (scenario, seed, build).
//!
//! - `run` is the door, `world` the loop, `env` what all steps share; `shrink` makes a failing plan smaller.
//! - `node` lives and dies over what its disk keeps (`log_dir`, `meta_disk`).
//! - `node::process` is the shell around the machines, with `cell` for a partition, `replication` and `following` for all of
//!   them, `meta` for the metadata log, and `broker` for registrations. `fetching` and `sharing` serve consumers.
//!   `config` says how they are set.
//! - `bucket` is the object store of a run that has one, and `node::tiering` what a node does with it.
//! - `mirror` is the mirror of a run that has one, with its source.
//! - `clients` produce, consume and operate; `oracles` know what is true and judge each step.
//! - `faults` is what goes wrong, `budget` how much of it may.
//!
//! It is not the other tier, on madsim, which runs whole nodes with their shell and wire protocol: see [`crate`].

mod bucket;
mod budget;
mod clients;
mod coverage;
mod env;
mod faults;
mod message;
mod mirror;
mod network;
mod node;
mod oracles;
mod queue;
mod run;
mod shrink;
mod trace;
mod world;

pub use bucket::TierTotals;
pub use coverage::silence;
pub use env::{FetchTotals, Totals};
pub use faults::{Fault, PlannedFault, Profile};
pub use network::NetworkFaults;
pub use oracles::truth::Violation;
pub use run::{GuardCount, HAS_SWITCHES, Options, RunResult, Verdict, run};
pub use shrink::{Shrunk, shrink};

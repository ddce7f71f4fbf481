//! The full-node driver: runs the production broker on madsim, with a simulated network, disk and clock.
//!
//! `run` simulates a single node, and `cluster` simulates several. `machine` starts and crashes a node on a
//! simulated host, `workload` contains the clients, `history` records what they observed, and `sweep` runs many
//! seeds.

mod audit_log;
pub mod client;
pub mod client_host;
pub mod cluster;
pub mod history;
pub(crate) mod logs;
pub mod machine;
pub mod network;
mod oauth_provider;
pub mod peer_net;
pub mod run;
pub(crate) mod store;
pub mod sweep;
pub mod trace;
pub mod workload;

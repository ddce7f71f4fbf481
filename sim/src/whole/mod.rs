//! Whole nodes on madsim: the broker of production, with a simulated network, disk and clock.
//!
//! `run` simulates one node and `cluster` several. `machine` starts and breaks a node, `workload` is what clients do, `history`
//! is what they saw, and `sweep` runs many seeds.

pub mod client;
pub mod cluster;
pub mod history;
pub(crate) mod logs;
pub mod machine;
pub mod network;
pub mod peer_net;
pub mod run;
pub(crate) mod store;
pub mod sweep;
pub mod trace;
pub mod workload;

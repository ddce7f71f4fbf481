//! The operations on topics, groups, transactions, dead letters and mirrors that the commands and the web UI share.
//!
//! They send requests as any client does. The commands print the results, and `highwater-admin` serves them as JSON.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

pub mod access;
pub mod change;
pub mod configs;
pub mod dead_letters;
pub mod groups;
pub mod health;
pub mod mirrors;
pub mod permissions;
pub mod quorum;
pub mod random;
pub mod tiers;
pub mod topics;
pub mod transactions;

pub use highwater_cluster_client::{CliError, client, error, offsets, words};

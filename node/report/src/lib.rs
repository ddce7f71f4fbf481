//! What both the command line and the page tell of a cluster and do to it: topics, groups, transactions, records and dead letters.
//!
//! It asks the brokers as any client does. The commands make tables of it, and `highwater-admin` makes views.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

pub mod access;
pub mod client;
pub mod configs;
pub mod error;
pub mod groups;
pub mod health;
pub mod letters;
pub mod mirrors;
pub mod offsets;
pub mod quorum;
pub mod random;
pub mod record;
pub mod search;
pub mod start;
pub mod tiers;
pub mod topics;
pub mod transactions;
pub mod words;

pub use error::CliError;
pub use highwater_filter as sought;
pub use highwater_host::datetime;

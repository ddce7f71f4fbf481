//! What commands share: reading settings, connecting to a cluster, printing, and saying what they wait for.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

pub mod alter;
pub mod client_settings;
pub mod connect;
pub mod dev_cluster;
pub mod dry_run;
pub mod escapes;
pub mod hangup;
pub mod output;
pub mod registry;
pub mod waiting;

pub use highwater_operations::topics::settings as topic_configs;
pub use output::Output;

//! The connection through which the commands and the web UI reach a cluster, and the errors that they report.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

pub mod client;
pub mod error;
pub mod offsets;
pub mod words;

pub use error::CliError;

//! Parsers for the positions, times, durations, addresses and text files that users write.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

mod address;
pub mod datetime;
mod error;
pub mod number;
pub mod position;
pub mod text;

pub use address::{AddressError, CLIENT_PORT, HostPort};
pub use error::InputError;

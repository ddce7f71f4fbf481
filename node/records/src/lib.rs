//! Reads, decodes, filters and encodes records for the commands and the web UI.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod codec;
pub mod export;
pub mod filter;
pub mod reader;
pub mod record;
pub mod sample;

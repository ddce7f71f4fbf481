//! Which records a search or `consume` wants. It reads every byte of a topic, so it is a crate that is optimised for speed.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod field;
mod filter;
mod text;

pub use filter::Filter;
pub use text::Sought;

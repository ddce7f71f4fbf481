//! The commands that move records: `produce`, `consume` and `bench`. They are a crate of their own so that the compiler
//! optimises them for speed, which the other commands do not need.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

pub mod bench;
pub mod consume;
mod interruption;
pub mod produce;

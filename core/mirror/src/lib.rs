//! A mirror is a live copy of another cluster, its source, with the same records at the same offsets. This crate has its
//! decisions, and no IO. `highwater-mirror-link` carries them out.
//!
//! | module | what it decides | where it runs |
//! | --- | --- | --- |
//! | [`copy`] | what to fetch, whether the source still has what was copied, when a partition stops | each leader |
//! | [`selection`], [`catalog`], [`settings`] | which topics, groups and settings come along | the active controller, and `mirror check` |
//! | [`plan`] | the metadata records for a command, and for news from the source | the active controller |
//! | [`offsets`] | which offsets of groups are copied | the active controller |
//! | [`finding`] | what a difference that is not copied means for a move | the active controller, and each command |
//! | [`promotion`] | whether nothing is missing | the active controller |
//! | [`message`] | what commands, controller and leaders send each other | |
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod catalog;
pub mod copy;
pub mod error;
pub mod finding;
pub mod message;
pub mod offsets;
pub mod plan;
pub mod promotion;
pub mod selection;
pub mod settings;
pub mod status;

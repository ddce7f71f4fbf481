//! The decisions of a Highwater cluster, as state machines without IO.
//!
//! This crate decides where a record goes, when it is committed, which broker leads a partition, and who belongs to a
//! consumer group. Nothing in it opens a file or a socket, reads a clock, starts a thread or draws a random number. A
//! *shell* does that: the `node` crate in production, the `sim` crate in tests. So a whole cluster can run in one
//! thread, and a run that failed can be replayed step by step.
//!
//! ```text
//!           input: a request, "appended", the time            effect: append, send, reply
//!   shell ─────────────────────────────────────────▶ machine ─────────────────────────────▶ shell
//! ```
//!
//! Begin with [`machine`], the trait of most machines, and with [`replica`], the machine of a partition. The
//! others:
//!
//! | module | what it decides |
//! | --- | --- |
//! | [`batch`] | whether a producer's records are valid |
//! | [`replica`] | what a partition appends, what consumers may read, which replicas are in sync |
//! | [`cell`] | what follows from a step of a partition, and in which order |
//! | [`fetch`] | when a waiting fetch is answered |
//! | [`coordinator`] | who is a member of a consumer group, and how far the group has read |
//! | [`metadata`] | topics, brokers, settings, and which broker leads which partition |
//! | [`quorum`] | which controller is active, and which metadata are committed |
//! | [`registration`] | how a broker joins its cluster and leaves it |
//! | [`config`] | which value a setting has |
//! | [`quota`], [`retention`] | how long a client has to wait, and which segments are deleted |
//! | [`tier`] | what an object store holds of a partition |
//! | [`ageing`] | how old things are when the wall clock has jumped |
//! | [`transport`], [`client`] | what nodes send each other, and what our own client sends |
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod ageing;
pub mod cell;
pub mod client;
pub mod config;
pub mod coordinator;
pub mod error_code;
pub mod fetch;
pub mod guard;
pub mod machine;
pub mod metadata;
pub mod notices;
pub mod pattern;
pub mod quorum;
pub mod quota;
pub mod random;
pub mod registration;
pub mod replica;
pub mod retention;
pub mod security;
pub mod share;
pub mod sorted;
pub mod sync;
pub mod text;
pub mod tier;
pub mod transport;

pub use highwater_batch as batch;
pub use highwater_batch::{ids, time};

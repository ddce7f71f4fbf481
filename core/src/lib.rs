//! The decision logic of a Highwater cluster, written as state machines without I/O.
//!
//! This crate decides where a record is stored, when it is committed, which broker leads a partition, and which
//! members belong to a consumer group. The crate never opens a file or socket, reads a clock, starts a thread
//! or uses a source of randomness. A *shell* does all of that: the `node` crate in production, and the `sim`
//! crate in tests. An entire cluster can therefore run on one thread, and a failed run can be replayed step by
//! step.
//!
//! ```text
//!           input: a request, "appended", the time            effect: append, send, reply
//!   shell ─────────────────────────────────────────▶ machine ─────────────────────────────▶ shell
//! ```
//!
//! Start with [`machine`], which defines the trait that most machines implement, and [`replica`], the state
//! machine of a partition. The main modules are:
//!
//! | module | what it decides |
//! | --- | --- |
//! | [`batch`] | whether a producer's records are valid |
//! | [`replica`] | what a partition appends, what consumers may read, which replicas are in sync |
//! | [`cell`] | which actions follow a step of a partition, and in which order |
//! | [`journal`] | which appends share one sync, and what a start replays after a crash |
//! | [`fetch`] | when a waiting fetch completes |
//! | [`coordinator`] | the members and committed offsets of a consumer group |
//! | [`metadata`] | topics, brokers, settings, and which broker leads which partition |
//! | [`quorum`] | which controller is active, and which metadata are committed |
//! | [`voters`] | which nodes vote in the quorum |
//! | [`registration`] | how a broker joins and leaves its cluster |
//! | [`healing`] | which replicas move, so that partitions regain their redundancy |
//! | [`health`] | what stops, and what is lost, if a node or a rack fails |
//! | [`config`] | the effective value of each setting |
//! | [`quota`], [`retention`] | how long a client is throttled, and which segments are deleted |
//! | [`tier`] | which parts of a partition are in the object store |
//! | [`ageing`] | the age of data after the wall clock has jumped |
//! | [`transport`], [`client`] | the messages between nodes, and the requests of Highwater's own client |
//!
//! **This crate is internal.** Its items are public only so that Highwater's other crates can use them, and
//! they change without notice. Rustdoc hides them unless `RUSTDOCFLAGS` contains `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod ageing;
pub mod cell;
pub mod client;
pub mod cluster_control;
pub mod config;
pub mod coordinator;
pub mod fetch;
pub mod guard;
pub mod healing;
pub mod health;
pub mod journal;
pub mod log_limiter;
pub mod machine;
pub mod metadata;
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
pub mod text;
pub mod tier;
pub mod transport;
pub mod voters;

pub use highwater_batch as batch;
pub use highwater_batch::{ids, time};

//! Confluent's REST API for schema registries, as functions of a request and the registry's state.
//!
//! ```text
//!  method, target, body ─▶ Request ─▶ Task, with a Catalog and the caller's Rights ─▶ Response
//!                                       └─▶ Proposal ─▶ the coordinator ─▶ Proposal::respond ─▶ Response
//! ```
//!
//! The crate has no IO, clock or thread. The broker finds the leader, runs the task and commits the proposal.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod body;
mod by_id;
mod candidate;
mod comparison;
mod contracts;
mod listing;
mod look_up;
mod output;
mod presentation;
mod problem;
mod proposal;
mod register;
mod request;
mod settings;
mod sources;
mod subjects;
mod tags;
mod task;
mod validation;

pub use output::{RESPONSE_BYTES_MAX, Response};
pub use problem::{Code, Problem};
pub use proposal::Proposal;
pub use request::{BODY_BYTES_MAX, Request};
pub use task::{Outcome, Rights, Task};

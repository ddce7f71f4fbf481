//! Implements Confluent's schema registry REST API as pure functions of a request and the registry's state.
//!
//! 1. [`RegistryRequest::parse`] turns the HTTP method, target and body into a request.
//! 2. A [`RegistryTask`] evaluates the request against a `Catalog`, with the caller's [`SubjectPermissions`].
//! 3. The task ends with a [`RegistryResponse`], or with a [`ChangeProposal`] for the coordinator.
//! 4. [`ChangeProposal::respond`] turns the coordinator's reply into the response.
//!
//! The crate uses no IO, clock or thread. The broker finds the leader, runs the task and commits the proposal.
//!
//! **This crate is internal.** Its items are public only so that Highwater's other crates can use them, and
//! they change without notice. Rustdoc therefore hides them, unless `RUSTDOCFLAGS` contains
//! `--cfg internal_docs`.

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

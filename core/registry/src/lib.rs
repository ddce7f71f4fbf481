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
mod compatibility;
mod contracts;
mod error;
mod listing;
mod lookup;
mod output;
mod presentation;
mod proposal;
mod register;
mod request;
mod settings;
mod sources;
mod subjects;
mod tags;
mod task;
mod validation;

pub use candidate::compute_guid;
pub use error::{RegistryApiError, RegistryErrorCode};
pub use output::{RESPONSE_BYTES_MAX, RegistryResponse};
pub use proposal::ChangeProposal;
pub use request::{BODY_BYTES_MAX, RegistryRequest};
pub use task::{RegistryTask, RegistryTaskOutcome, SubjectPermissions};

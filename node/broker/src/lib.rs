//! The broker: request handlers, partitions, storage and replication. The `highwater` program and the full-node
//! simulator run the same code.
//!
//! **This crate is internal.** `docs/stability.md` covers only the items needed to start a [`broker::Broker`].
//! All other items are public only so that Highwater's own crates can use them, and they change without notice.
//! rustdoc hides them unless `RUSTDOCFLAGS` contains `--cfg internal_docs`.

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod api;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod audit;
pub mod broker;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod config;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod controller;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod forward;
mod lingering;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod maintenance;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod mirrors;
pub mod node;
mod opening_logs;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod partition;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod partition_table;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod peers;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod registration;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod replicas;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod replication;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod requests;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod runtime;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod schemas;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod security;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod share;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod start;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod storage;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod tiering;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod view;

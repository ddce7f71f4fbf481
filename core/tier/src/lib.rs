//! Tiered storage and backup: keeps records in an object store, either to offload old records from local disks
//! or to back up all records.
//!
//! Like `highwater-core`, this crate opens no socket or file, reads no clock and generates no random numbers.
//! Production nodes and both simulation drivers run the same code. [`highwater_core::tier`] defines the
//! manifest pointer that the controller stores for each partition.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`store`], [`memory`] | the object store interface, and an in-memory implementation |
//! | [`names`], [`sealed`] | object names, and the checksummed envelope for everything except record batches |
//! | [`chunk`], [`manifest`] | chunks of record batches, and the manifest of a partition's chunks |
//! | [`upload`] | decides what a replica uploads, downloads and deletes from its disk |
//! | [`probe`], [`completeness`] | check a store before a cluster relies on it or moves to it |
//! | [`ownership`], [`lease`] | which cluster owns the store, and which running cluster may write to it |
//! | [`placement`] | detects a node that runs on a copy of its data directory |
//! | [`relocation`] | the notice in a store from which its cluster has moved |
//! | [`backup`], [`garbage`], [`control`] | metadata backups, garbage collection, and the messages of `highwater backup` |
//! | [`cold`] | reads of records that exist only in the store |
//! | [`history`] | groups the backups into branches |
//! | [`restore`] | plans and runs the restore of a cluster or a topic |
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod backup;
pub mod chunk;
pub mod cold;
pub mod completeness;
pub mod control;
pub mod garbage;
pub mod history;
pub mod lease;
pub mod manifest;
pub mod memory;
pub mod names;
pub mod ownership;
mod parallel;
pub mod placement;
pub mod probe;
pub mod relocation;
pub mod restore;
pub mod sealed;
pub mod store;
pub mod upload;

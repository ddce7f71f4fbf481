//! Records in an object store: old ones for small disks, and all of them as a backup.
//!
//! Like `highwater-core`, this crate opens no socket or file, reads no clock and draws no random number. A node and both
//! simulators run the same code. [`highwater_core::tier`] has the pointer that the controller keeps for each partition.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`store`], [`memory`] | the operations of a store, and a store in memory |
//! | [`names`], [`sealed`] | where objects lie, and the checksum around what describes records |
//! | [`piece`], [`list`] | a run of batches, and the list of a partition's pieces |
//! | [`upload`] | what a replica uploads, downloads and deletes from its disk |
//! | [`probe`] | trying a store before a cluster relies on it |
//! | [`claim`], [`lease`] | whose the store is, and which running cluster writes there |
//! | [`backup`], [`garbage`], [`control`] | backups of the metadata, deleting what no backup needs, and `highwater backup` |
//! | [`cold`] | reads of records that only the store has |
//! | [`restore`] | the plan by which a cluster or a deleted topic comes back |
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod backup;
pub mod claim;
pub mod cold;
pub mod control;
pub mod garbage;
pub mod lease;
pub mod list;
pub mod memory;
pub mod names;
pub mod piece;
pub mod probe;
pub mod restore;
pub mod sealed;
pub mod store;
pub mod upload;

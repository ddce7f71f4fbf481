//! The decision logic of mirrors. A mirror is a live copy of another cluster, the source, with the same records
//! at the same offsets. The cluster that runs the mirror is the target. A promotion or a failover ends the
//! copying of a topic and makes the topic writable for producers. This crate performs no IO;
//! `highwater-mirror-link` carries out its decisions.
//!
//! | module | decides | runs on |
//! | --- | --- | --- |
//! | [`copy`] | what to fetch, whether the logs have diverged, when a partition stops | each leader |
//! | [`selection`], [`catalog`], [`settings`] | which topics, groups and settings are copied | the active controller, and `mirror check` |
//! | [`awaited_copies`] | which topics of an earlier attempt must be copied again | the active controller |
//! | [`plan`] | the metadata records for a command, and for changes at the source | the active controller |
//! | [`source_damage`] | whether the source has lost its data, so that its changes must not follow | the active controller |
//! | [`early_expiry`] | whether a copy has deleted records that the source keeps | the active controller |
//! | [`unread_records`] | which records a copy keeps for moved groups, although the source has deleted them | the active controller |
//! | [`ownership`] | which cluster controls an ACL or a subject | the active controller |
//! | [`registry_settings`] | which other global settings of the schema registry need a decision | the active controller |
//! | [`schema_levels`] | which compatibility levels are the target's own | the active controller |
//! | [`offsets`], [`share_usage`] | which group offsets are copied | the active controller |
//! | [`rollback`], [`saved_offsets`] | which group offsets outlive a deleted copy | the active controller |
//! | [`restore_window`] | whether a consumer waits for such offsets | each group coordinator |
//! | [`saved_settings`] | which settings of a deleted copy need a decision | the active controller |
//! | [`finding`] | how a remaining difference affects a migration | the active controller, and each command |
//! | [`promotion`] | whether a copy is complete | the active controller |
//! | [`deletion`], [`confirmation`], [`source_compaction`] | which records and groups the deletion of copies affects | the active controller |
//! | [`readers`] | which clients keep a copy from being deleted | each broker |
//! | [`message`] | the messages between commands, controller and leaders | |
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod awaited_copies;
pub mod catalog;
pub mod confirmation;
pub mod copy;
pub mod decision;
pub mod deletion;
mod doubtful_offsets;
pub mod early_expiry;
pub mod error;
pub mod finding;
pub mod idle_groups;
pub mod message;
pub mod moved_consumers;
pub mod offsets;
pub mod ownership;
pub mod plan;
pub mod promotion;
pub mod promotion_points;
pub mod readers;
pub mod registry_settings;
pub mod restore_window;
pub mod rollback;
pub mod saved_offsets;
pub mod saved_settings;
pub mod schema_deletions;
pub mod schema_levels;
pub mod selection;
pub mod settings;
pub mod share_usage;
pub mod source_compaction;
pub mod source_damage;
pub mod status;
pub mod unread_records;

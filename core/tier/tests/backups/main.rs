//! Tests of ownership markers, metadata backups and garbage collection, on an in-memory object store.

mod completeness;
mod fixtures;
mod gaps;
mod garbage;
mod history;
mod metadata;
mod ownership;

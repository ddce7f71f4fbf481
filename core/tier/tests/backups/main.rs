//! Tests of ownership markers, metadata backups and garbage collection, on an in-memory object store.

mod claims;
mod garbage;
mod metadata;
mod world;

//! Claims, backups of the metadata and the sweep, on a store in memory.

mod claims;
mod garbage;
mod metadata;
mod world;

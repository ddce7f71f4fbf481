//! Claims, backups of the metadata and the sweep, on a store in memory.

mod claims;
mod metadata;
mod sweeps;
mod world;

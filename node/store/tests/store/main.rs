//! The directory store, and the client of buckets against servers with scripted answers on loopback.

mod contract;
mod directory;
mod failures;
mod server;

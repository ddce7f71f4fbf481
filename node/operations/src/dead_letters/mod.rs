//! Reads and redrives dead letters: the records that share groups have given up on.

mod ledger;
pub mod memory;
pub mod reading;
pub mod redrive;
pub mod sent;
pub mod topics;
mod way;

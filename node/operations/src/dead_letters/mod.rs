//! Reads and redrives dead letters: the records that share groups have given up on.

pub mod history;
mod ledger;
pub mod offset_set;
pub mod reader;
pub mod redrive;
mod sender;
pub mod topics;

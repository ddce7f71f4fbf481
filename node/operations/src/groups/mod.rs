//! Groups of all types: their members, their offsets and their lag.

pub mod commit;
pub mod committed;
pub mod delete;
pub mod delivery_stats;
pub mod describe;
pub mod describe_share;
pub mod destination;
pub mod lag;
pub mod list;
mod move_share;
mod names;
pub mod reset;
pub mod settings;
pub mod share;
pub mod subscribers;

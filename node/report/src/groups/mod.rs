//! Groups of all types: their members, their offsets and their lag.

pub mod commit;
pub mod committed;
pub mod describe;
pub mod describe_share;
pub mod lag;
pub mod list;
mod names;
pub mod settings;
pub mod share;
pub mod work;

//! Background maintenance of logs: retention, compaction, checkpoints, scrubbing, and monitoring of the disk.

pub(crate) mod cleaning;
pub(crate) mod clock_jumps;
pub(crate) mod disk_monitor;
pub(crate) mod journal;
mod recovery_points;
pub mod retention;
pub(crate) mod scrubbing;
pub mod stall_watchdog;
pub mod survey;
pub mod worker;

pub use crate::partition::checkpoints;

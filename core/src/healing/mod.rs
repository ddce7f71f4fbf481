//! Restores the redundancy of partitions without an operator.

mod downtime;
mod policy;

pub use downtime::Downtimes;
pub use policy::{HealingMode, HealingPolicy};

//! Restores the redundancy of partitions without an operator, and plans replica assignments for the commands.
//!
//! ```text
//!  brokers ── StorageReport ──▶ Healer ──▶ ClusterSnapshot::plan ──▶ HealingAction ──▶ Controller::plan_healing
//!  metadata ── Downtimes ─────▶            (on a worker)        └──▶ HealingStatus
//! ```
//!
//! A move is an ordinary reassignment with a [mark](crate::metadata::HealingMark). No plan is stored: each round
//! derives all moves from the metadata, so a new controller continues where its predecessor stopped.
//!
//! Healing changes only the reassignments that carry its mark, never those of an operator.

pub mod assignment;
mod downtime;
mod healer;
pub mod leaders;
mod loads;
mod nodes;
mod plan;
mod policy;
mod quota;
mod repair;
mod report;
mod status;

pub use downtime::Downtimes;
pub use healer::{ClusterSnapshot, Healer, HealingIntervals};
pub use plan::{HealingAction, HealingPlan, MOVES_PER_NODE_MAX, ReplicaMove};
pub use policy::{HealingMode, HealingPolicy};
pub use quota::HealingQuota;
pub use report::{DiskSpace, ReportSchedule, StorageReport};
pub use status::{
    BlockedMoves, DescribeHealing, HealingStatus, MoveState, MoveStatus, MoveTotals, NodeStatus, Obstacle,
    RackWarning,
};

//! The node's I/O and tasks for tiered storage and backups: access to the object store, uploads, cold reads,
//! and the active controller's lease, metadata backups and garbage collection. The decisions are made in
//! `highwater_tier`.

mod backups;
mod bucket;
mod cold;
mod cold_answers;
mod commands;
mod duties;
mod garbage;
mod leasing;
mod orders;
mod tasks;
mod tiers;
mod turns;
mod uploads;

pub use backups::BackupStatus;
pub use bucket::{Bucket, OpenStore, Operation, StoreCounters};
pub use cold::ColdReader;
pub(crate) use cold::run as run_cold_reads;
pub(crate) use duties::Duties;
pub(crate) use orders::Orders;
pub(crate) use tasks::StoreTasks;
pub use tiers::{is_uploaded, tiers_of};
pub use turns::Turns as UploadTurns;
pub(crate) use uploads::Uploads;

//! A node's part in tiering and backups.

mod backups;
mod bucket;
mod duties;
mod sweeps;

pub use backups::BackupStatus;
pub use bucket::{Bucket, OpenStore, Operation, StoreCounters};
pub(crate) use duties::Duties;

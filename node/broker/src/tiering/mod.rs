//! The node's I/O and tasks for tiered storage and backups: access to the object store, uploads, cold reads
//! (reads of records that exist only in the store), and the active controller's lease, metadata backups and
//! garbage collection. The state machines that make the decisions are in `highwater_tier`.

mod audits;
mod backup_requests;
mod backups;
mod bucket;
mod cold;
mod commands;
mod garbage;
mod leasing;
mod relocation;
mod settings_queue;
mod store_maintenance;
mod tasks;
mod tiers;
mod upload_limits;
mod uploads;

pub(crate) use backup_requests::{BackupRequests, DestructiveChange};
pub use backups::BackupStatus;
pub use bucket::{Bucket, OpenStore, StoreCounters, StoreOperation};
pub(crate) use cold::run as run_cold_reads;
pub(crate) use store_maintenance::StoreMaintenance;
pub(crate) use tasks::StoreTasks;
pub use tiers::{is_uploaded, partition_tiers, paused_upload_bytes};
pub(crate) use uploads::UploadDriver;

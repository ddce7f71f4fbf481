//! The storage layer: partition logs, the disk abstraction below them, and the adapters that send segment files
//! as parts of responses.

mod bulk_flushes;
pub mod disk;
pub mod flusher;
pub mod integrity;
pub mod log;
pub mod meta_store;
pub mod metered;
pub(crate) mod paced_writeback;
pub mod region;

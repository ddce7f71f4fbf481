//! A simulated disk that misbehaves as much as the contract of [`highwater_broker::storage::disk`] allows,
//! driven by a seed.
//!
//! Each file has a page cache, which reads see, the contents on the device, and a journal of the unsynced
//! writes that separate the two. Likewise, each directory has visible entries and durable entries. A
//! [`SimDisk::power_cut`] applies a random subset of the unsynced changes, and may tear writes at sector
//! boundaries. A [`SimDisk::kill`] simulates a process crash and loses nothing.
//!
//! ```text
//! write ──> cache ──┬── sync ok ──> device          power cut: each unsynced write survives, is torn or is lost
//!                   └── sync error: the writes are dropped, reads still see them (ST-01)
//! ```
//! The disk has its own random generator, so its behaviour depends only on its seed and the calls made to it.

mod directory;
mod faults;
mod file;
mod state;
mod volatile;

pub use faults::DiskFaults;
pub use state::{BitCorruption, DiskOperation, DiskSnapshot, SimDisk};

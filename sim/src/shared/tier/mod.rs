//! The simulated object store that both drivers use, and the oracles that check the contents of its bucket.
//!
//! ```text
//!  node ──▶ StoreClient ──▶ SimStore { faults, outages, objects } ◀── BucketAudit, check_no_garbage (no faults)
//!               └──▶ the simulator's clock
//! ```
//!
//! [`SimStore`] has no clock and no runtime. The caller passes the time with each call, and the store picks the
//! delay and the outcome of each request at random.

mod audit;
mod chunks;
mod client;
mod faults;
mod restored;
mod store;

pub use audit::{BucketAudit, OracleFailure, check_no_garbage};
pub use chunks::{ChunkHistory, CommittedBatch, StoredChunk, StoredManifest};
pub use client::{SharedStore, StoreClient, StoreClock};
pub use faults::{StoreFaults, StoreOutage};
pub use restored::check_restore;
pub use store::{BucketObjects, SimStore, StoreTotals};

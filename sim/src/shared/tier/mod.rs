//! The simulated object store that both drivers use, and the oracles that check the contents of its bucket.
//!
//! ```text
//!  node ──▶ StoreClient ──▶ SimStore { faults, outages, objects } ◀── Audit, leftovers (no faults)
//!               └──▶ the simulator's clock
//! ```
//!
//! [`SimStore`] has no clock and no runtime. The caller passes the time with each call, and the store picks the
//! delay and the outcome of each request at random.

mod audit;
mod client;
mod faults;
mod pieces;
mod restored;
mod store;

pub use audit::{Audit, Complaint, leftovers};
pub use client::{SharedStore, StoreClient, StoreClock};
pub use faults::{Outage, StoreFaults};
pub use pieces::{CommittedBatch, Ledger, StoredList, StoredPiece};
pub use restored::restore_is_sound;
pub use store::{Objects, SimStore, StoreTotals};

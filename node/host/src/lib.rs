//! What the broker and the commands both need of their machine. The commands take it from here, so that a change of the broker does
//! not rebuild them.
//!
//! **This crate is internal**, and changes without notice.

mod address;
pub mod datetime;
pub mod os;
pub mod text;

pub use address::{CLIENT_PORT, HostPort};

use highwater_core::time::{Timestamp, millis};
use std::time::SystemTime;

/// The machine's wall clock; before 1970 it reads 0. A node asks its own clock, which a test can advance.
pub fn wall_time() -> Timestamp {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(millis(since_1970))
}

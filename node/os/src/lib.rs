//! The system calls that the broker and the commands share. They are a separate crate so that a change to the
//! broker does not rebuild the commands.
//!
//! **This crate is internal**, and changes without notice.

pub mod os;
pub mod sockets;

use highwater_core::time::{Timestamp, millis};
use std::time::SystemTime;

/// Returns the system's wall-clock time, or 0 if the clock is before 1970. A node uses its own clock instead,
/// which tests can advance.
pub fn wall_time() -> Timestamp {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(millis(since_1970))
}

//! Offsets that a reader had to omit.

use highwater_client::{Lane, LostRecords};
use highwater_cluster_client::offsets::PartitionName;
use highwater_core::ids::Offset;
use std::fmt;
use std::ops::Range;

/// Requested offsets that could not be read.
#[derive(Clone, Debug)]
pub struct Gap {
    pub partition: Lane,
    pub offsets: Range<i64>,
    pub cause: GapCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// Retention or a DeleteRecords request has removed the records during the read.
    Deleted,
    /// The broker's copy of the records is corrupt.
    Damaged,
    /// The log now ends before the offsets.
    Truncated,
    /// The broker has reported a storage error until the stall timeout.
    StorageError,
    /// No leader has returned records until the stall timeout.
    TimedOut,
}

impl GapCause {
    /// Whether a later read may return the records.
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::StorageError | Self::TimedOut)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = PartitionName::from(&self.partition);
        let Range { start, end } = self.offsets;
        match self.cause {
            GapCause::Deleted => {
                write!(f, "offsets {start} to {} of {name} were deleted before they were read", end - 1)
            }
            GapCause::Damaged => {
                LostRecords { lane: self.partition.clone(), first: Offset(start), next: Offset(end) }.fmt(f)
            }
            GapCause::Truncated => write!(f, "the log of {name} now ends before offset {start}"),
            GapCause::StorageError => {
                write!(f, "{name} cannot be read now: its broker's object store or disk fails")
            }
            GapCause::TimedOut => {
                write!(f, "{name} cannot be read now: its leader returns no records from offset {start} on")
            }
        }
    }
}

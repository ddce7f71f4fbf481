//! The reasons why an event stream is stalled, and the messages that describe them to the client.

use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::time::Duration;

/// How long a stream must be stalled before its client is notified with an event.
pub const STALL_REPORT_DELAY: Duration = Duration::from_millis(1500);

/// A partition from which a stream currently receives no records, and the cause. The stream's other partitions
/// are unaffected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamStall {
    pub partition: PartitionIndex,
    pub cause: StallCause,
}

/// The reason why a stream makes no progress in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallCause {
    NoLeader,
    /// The partition's leader, whose id the variant holds, does not respond or returns errors.
    LeaderUnavailable(BrokerId),
    OpenTransaction,
    /// The stream's position is this offset, which is beyond the end of the partition.
    Ahead(Offset),
    /// The stream's position has a leader epoch that is newer than the local metadata.
    NewerEpoch,
    /// A request to the leader on the stream's behalf is queued or in flight: a fetch of older records, an
    /// offset lookup, or a check of the stream's position.
    Backlog,
    /// A request to the leader on the stream's behalf failed with this error: a fetch of older records, an
    /// offset lookup, or a check of the stream's position.
    Unreadable(ErrorCode),
}

impl fmt::Display for StreamStall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition {} ", self.partition)?;
        match self.cause {
            StallCause::NoLeader => f.write_str("has no leader"),
            StallCause::LeaderUnavailable(leader) => {
                write!(f, "cannot be read from its leader, broker {leader}")
            }
            StallCause::OpenTransaction => {
                f.write_str("has an open transaction, which holds back later records")
            }
            StallCause::Ahead(offset) => write!(f, "has not reached offset {offset} yet"),
            StallCause::NewerEpoch => {
                f.write_str("was last read from a leader that is not in this node's metadata")
            }
            StallCause::Backlog => f.write_str("has older records that are still being fetched"),
            StallCause::Unreadable(code) => write!(f, "has older records that cannot be read now: {code}"),
        }?;
        f.write_str(".")
    }
}

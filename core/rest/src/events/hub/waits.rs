//! What a stream waits for, in words for its client.

use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::time::Duration;

/// A shorter wait is not worth an event.
pub const PATIENCE: Duration = Duration::from_millis(1500);

/// A partition from which a stream gets nothing for now. Its other partitions go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub partition: PartitionIndex,
    pub cause: WaitCause,
}

/// Why a partition stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCause {
    NoLeader,
    /// This leader does not answer, or refuses.
    Leader(BrokerId),
    Transaction,
    /// The stream stands at this offset, beyond the end.
    Ahead(Offset),
    /// The stream comes from a leader that this node has not heard of.
    NewerEpoch,
    /// Its job is queued, or under way.
    Backlog,
    /// Its job has failed.
    Unreadable(ErrorCode),
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition {} ", self.partition)?;
        match self.cause {
            WaitCause::NoLeader => f.write_str("has no leader"),
            WaitCause::Leader(leader) => write!(f, "cannot be read from its leader, broker {leader}"),
            WaitCause::Transaction => f.write_str("has an open transaction, which holds back later records"),
            WaitCause::Ahead(offset) => write!(f, "has not reached offset {offset} yet"),
            WaitCause::NewerEpoch => {
                f.write_str("was last read from a leader that this node has not heard of")
            }
            WaitCause::Backlog => f.write_str("has older records that are still being fetched"),
            WaitCause::Unreadable(code) => write!(f, "has older records that cannot be read now: {code}"),
        }?;
        f.write_str(".")
    }
}

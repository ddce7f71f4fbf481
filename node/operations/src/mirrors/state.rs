//! The summary state of a mirror, a topic or a partition.

use highwater_core::metadata::MirrorPhase;
use highwater_mirror::status::{CopyState, PartitionStatus, TopicStatus};
use serde::{Serialize, Serializer};

/// Ordered by increasing severity, so the state of several partitions is their maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Producers write here, and nothing was missing.
    Promoted,
    /// Producers write here, and records of the source may be missing.
    FailedOver,
    /// The leader fetches from the source.
    Copying,
    /// The leader compares its log with the source's.
    Starting,
    /// `promote` runs.
    Promoting,
    /// The operator has paused it.
    Paused,
    /// `failover` runs.
    FailingOver,
    /// No leader has reported.
    Unknown,
    /// The source cannot be read, and is tried again.
    Waiting,
    /// It needs the operator.
    Stopped,
}

impl State {
    /// Every state.
    pub const ALL: [Self; 10] = [
        Self::Promoted,
        Self::FailedOver,
        Self::Copying,
        Self::Starting,
        Self::Promoting,
        Self::Paused,
        Self::FailingOver,
        Self::Unknown,
        Self::Waiting,
        Self::Stopped,
    ];

    pub(super) fn of(topic: &TopicStatus, partition: &PartitionStatus) -> Self {
        let copy = partition.report.as_ref().map(|report| &report.state);
        match (&topic.phase, copy) {
            (MirrorPhase::Promoted(_), _) => Self::Promoted,
            (MirrorPhase::FailedOver(_), _) => Self::FailedOver,
            (MirrorPhase::FailingOver, _) => Self::FailingOver,
            (_, Some(CopyState::Stopped(_))) => Self::Stopped,
            _ if topic.is_paused => Self::Paused,
            (_, None) => Self::Unknown,
            (_, Some(CopyState::Waiting(_))) => Self::Waiting,
            (MirrorPhase::Promoting, _) => Self::Promoting,
            // A leader that still reports `Paused` has not received the `resume` yet.
            (_, Some(CopyState::Starting | CopyState::Paused)) => Self::Starting,
            (_, Some(CopyState::Copying)) => Self::Copying,
        }
    }

    /// Whether producers may write to the target.
    pub const fn is_writable(self) -> bool {
        matches!(self, Self::Promoted | Self::FailedOver)
    }

    /// The label in tables, JSON and metrics.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Promoted => "promoted",
            Self::FailedOver => "failed-over",
            Self::Copying => "copying",
            Self::Starting => "starting",
            Self::Promoting => "promoting",
            Self::Paused => "paused",
            Self::FailingOver => "failing-over",
            Self::Unknown => "unknown",
            Self::Waiting => "waiting",
            Self::Stopped => "stopped",
        }
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.label())
    }
}

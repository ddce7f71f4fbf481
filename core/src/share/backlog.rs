//! The backlog of a group in a partition, from which all lag is computed. A consumer group has finished every
//! record below one offset; a share group may also have finished ranges above it.

use serde::{Deserialize, Serialize};

use super::runs::{RecordRuns, RecordState};
use super::store::StoredSharePartition;
use crate::ids::Offset;
use crate::time::Timestamp;

/// The set of offsets in a partition that a group has not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogOffsets {
    /// The first and last offset of each unfinished range that precedes a finished record, in offset order.
    ranges: Vec<(Offset, Offset)>,
    /// The offset from which the group has finished no record.
    tail_start: Offset,
}

/// The size and age of a group's backlog, measured against the partition's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBacklog {
    /// The offset up to which consumers can read the partition.
    pub end: Offset,
    /// The number of records that the group has yet to consume. It can be an estimate if the log has offsets
    /// without consumable records, as after compaction.
    pub records: i64,
    /// The time at which the oldest unfinished record was written. `None` if the backlog is empty or the time
    /// is unknown.
    pub oldest_timestamp: Option<Timestamp>,
}

impl BacklogOffsets {
    /// Creates the backlog of all offsets from `offset` on, as for a consumer group that has committed
    /// `offset`.
    pub const fn starting_at(offset: Offset) -> Self {
        Self { ranges: Vec::new(), tail_start: offset }
    }

    fn from_runs(runs: &RecordRuns) -> Self {
        let mut backlog = Self::starting_at(runs.start());
        for (first, run) in runs.iter().filter(|(_, run)| run.state == RecordState::Done) {
            if backlog.tail_start < first {
                backlog.ranges.push((backlog.tail_start, first.plus(-1)));
            }
            backlog.tail_start = run.last.plus(1);
        }
        backlog
    }

    /// Returns the lowest unfinished offset.
    pub fn first(&self) -> Offset {
        self.ranges.first().map_or(self.tail_start, |(first, _)| *first)
    }

    /// Iterates over the unfinished ranges, as first and last offsets, clipped to the readable part of the log:
    /// `log_start..end`.
    pub fn within(&self, log_start: Offset, end: Offset) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        let tail = (self.tail_start, Offset(i64::MAX));
        let all = self.ranges.iter().copied().chain([tail]);
        let readable = all.map(move |(first, last)| (first.max(log_start), last.min(end.plus(-1))));
        readable.filter(|(first, last)| first <= last)
    }

    /// Returns the number of unfinished offsets in `log_start..end`. A compacted log may contain fewer records
    /// than that.
    pub fn count_within(&self, log_start: Offset, end: Offset) -> i64 {
        self.within(log_start, end).map(|(first, last)| last.0 - first.0 + 1).sum()
    }
}

impl StoredSharePartition {
    /// Returns the offsets that the share group has not finished.
    pub fn backlog(&self) -> BacklogOffsets {
        BacklogOffsets::from_runs(&self.runs())
    }
}

#[cfg(test)]
mod tests {
    use super::super::runs::StateRevision;
    use super::super::store::{StateWindow, StoredRecordState, StoredRun};
    use super::*;

    fn run(records: u16, state: StoredRecordState) -> StoredRun {
        StoredRun { records, state, deliveries: 1 }
    }

    /// Checks that the backlog ignores persisted record states below the share partition's start offset. The
    /// states are stored in windows of consecutive offsets. A window is rewritten only when its records change,
    /// so it can still describe offsets below a start that has advanced.
    #[test]
    fn stale_window_entries_below_the_start_are_ignored() {
        let (done, available) = (StoredRecordState::Done, StoredRecordState::Available);
        let window =
            StateWindow { index: 0, skipped: 10, runs: vec![run(80, done), run(5, available), run(5, done)] };
        let state = |start| StoredSharePartition {
            revision: StateRevision(3),
            start: Offset(start),
            windows: vec![window.clone()],
        };
        let lag = |start, log_start, end| state(start).backlog().count_within(Offset(log_start), Offset(end));
        assert_eq!(lag(90, 0, 140), 5 + 40);
        assert_eq!(lag(90, 0, 100), 5);
        assert_eq!(lag(92, 0, 140), 3 + 40, "an operator has moved the start");
        assert_eq!(lag(100, 0, 140), 40);
        assert_eq!(lag(90, 93, 140), 2 + 40, "the first three were deleted");
        assert_eq!(lag(90, 140, 140), 0);
        assert_eq!(lag(200, 0, 140), 0, "the log was truncated");
        assert_eq!(state(90).backlog().first(), Offset(90));
        assert_eq!(BacklogOffsets::starting_at(Offset(7)).count_within(Offset(0), Offset(10)), 3);
    }
}

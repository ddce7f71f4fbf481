//! The persisted state of a share partition, from which the next leader resumes.
//!
//! The state is divided into windows of [`WINDOW_OFFSETS`] offsets. A write contains each changed window in
//! full, so every record in the share coordinator's log is self-contained and compaction retains all that is
//! needed. Locks are not persisted: the next leader sees an acquired record as available, with its delivery
//! count.

use serde::{Deserialize, Serialize};

use super::partition::{SharePartition, SharePartitionEffect};
use super::runs::{DeadLetterCause, RecordRun, RecordRuns, RecordState, StateRevision};
use crate::ids::Offset;
use crate::machine::Outbox;
use crate::sorted::SortedSet;
use crate::time::Instant;

/// The number of offsets in one state window, the unit in which a share partition's record states are
/// persisted.
pub(crate) const WINDOW_OFFSETS: i64 = 256;

/// The persisted form of a record's delivery state. Acquired records are stored as available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredRecordState {
    /// The record can be delivered.
    Available,
    /// The group has given the record up, and its dead letter is not written yet.
    DeadLettering(DeadLetterCause),
    Done,
}

/// The persisted form of a run of consecutive records with the same state and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRun {
    /// The number of offsets in the run.
    pub records: u16,
    /// The delivery state of all records in the run.
    pub state: StoredRecordState,
    /// The delivery count of each record in the run.
    pub deliveries: u16,
}

/// The persisted record states for one aligned range of [`WINDOW_OFFSETS`] offsets of a share partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateWindow {
    /// The position of this window among the fixed-size offset ranges in which a share partition's state is
    /// persisted. The window's first offset is `index` times [`WINDOW_OFFSETS`].
    pub index: i64,
    /// The number of leading offsets in this window that have no entry in `runs`, because they were below the
    /// share partition's start offset when the window was written. A window is a fixed-size range of offsets
    /// that is persisted as a unit.
    pub skipped: u16,
    /// The record states of this window of offsets, as runs of equal state in offset order, up to the last
    /// tracked record.
    pub runs: Vec<StoredRun>,
}

impl StateWindow {
    /// Returns a copy of the window without the offsets at or after `end`.
    pub(crate) fn truncated_to(&self, end: Offset) -> Self {
        let first = self.index.saturating_mul(WINDOW_OFFSETS).saturating_add(i64::from(self.skipped));
        let mut remaining =
            u16::try_from(end.0.saturating_sub(first).clamp(0, WINDOW_OFFSETS)).expect("at most a window");
        let mut runs = Vec::new();
        for run in &self.runs {
            let records = run.records.min(remaining);
            if records > 0 {
                runs.push(StoredRun { records, ..*run });
            }
            remaining -= records;
        }
        Self { runs, ..*self }
    }
}

/// An incremental update of a share partition's persisted state, sent to the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareStateWrite {
    /// The revision of this write, one higher than that of the previous write.
    pub revision: StateRevision,
    /// The share partition's start offset. The group receives no earlier record.
    pub start: Offset,
    /// The complete contents of each state window (a fixed-size range of offsets) that has changed since the
    /// previous write. Offsets below `start` are omitted. Acquiring a record does not count as a change.
    pub windows: Vec<StateWindow>,
    /// The indexes of the state windows (fixed-size ranges of offsets) to delete, because all their offsets are
    /// below the start offset.
    pub removed: Vec<i64>,
}

/// The complete persisted state of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSharePartition {
    /// The sequence number of the last write of the share partition's state.
    pub revision: StateRevision,
    /// The share partition's start offset. The group receives no earlier record.
    pub start: Offset,
    /// The persisted record states, divided into fixed-size windows of offsets, in offset order.
    pub windows: Vec<StateWindow>,
}

impl StoredSharePartition {
    /// Rebuilds the in-memory record states from the persisted state. Offsets between persisted windows become
    /// available, with a delivery count of zero.
    pub(super) fn runs(&self) -> RecordRuns {
        let mut runs = RecordRuns::from_start(self.start);
        let run = |state, deliveries| RecordRun {
            last: Offset::ZERO,
            state,
            deliveries,
            revision: StateRevision::default(),
        };
        let available = RecordState::Available { from: Instant::ZERO };
        for window in &self.windows {
            let mut next = Offset(window.index * WINDOW_OFFSETS + i64::from(window.skipped));
            if runs.end() < next {
                runs.push(next.plus(-1), run(available, 0));
            }
            for stored in &window.runs {
                let last = next.plus(i64::from(stored.records) - 1);
                let state = match stored.state {
                    StoredRecordState::Available => available,
                    StoredRecordState::DeadLettering(cause) => {
                        RecordState::DeadLettering { cause, is_requested: false }
                    }
                    StoredRecordState::Done => RecordState::Done,
                };
                if last >= runs.end() {
                    runs.push(last, run(state, stored.deliveries));
                }
                next = last.plus(1);
            }
        }
        runs
    }
}

impl SharePartition {
    /// Starts a write of the changed record states and the start offset to the share coordinator, unless
    /// nothing has changed or a write is in flight.
    pub(super) fn start_state_write(&mut self, out: &mut Outbox<SharePartitionEffect>) {
        if self.in_flight_write.is_some() || (self.dirty_windows.is_empty() && !self.is_start_dirty) {
            return;
        }
        // The write moves the start past all leading done records. The in-memory start follows once the write
        // is persisted.
        let done = self.runs.iter().take_while(|(_, run)| run.state == RecordState::Done).last();
        let start = done.map_or(self.runs.start(), |(_, run)| run.last.plus(1));
        let first = start.0.div_euclid(WINDOW_OFFSETS);
        let dirty_windows = std::mem::take(&mut self.dirty_windows);
        let windows: Vec<StateWindow> = dirty_windows
            .into_iter()
            .filter(|index| *index >= first && Offset(index * WINDOW_OFFSETS) < self.runs.end())
            .map(|index| self.window(index, start))
            .filter(|window| !window.runs.is_empty())
            .collect();
        let removed: SortedSet<i64> = self.stored_windows.range(..first).copied().collect();
        self.stored_windows = self.stored_windows.split_off(&first);
        self.stored_windows.extend(windows.iter().map(|window| window.index));
        self.is_start_dirty = false;
        let write = ShareStateWrite {
            revision: self.next_revision(),
            start,
            windows,
            removed: removed.into_iter().collect(),
        };
        out.push(SharePartitionEffect::Store(write.clone()));
        self.in_flight_write = Some(write);
    }

    fn window(&self, index: i64, start: Offset) -> StateWindow {
        let first = Offset(index * WINDOW_OFFSETS).max(start);
        let last = Offset((index + 1) * WINDOW_OFFSETS - 1);
        let mut runs: Vec<StoredRun> = Vec::new();
        for (run_start, run) in self.runs.within(first, last) {
            let records = u16::try_from(run.last.0 - run_start.0 + 1).expect("a window has 256 records");
            let state = match run.state {
                RecordState::Available { .. } | RecordState::Acquired { .. } => StoredRecordState::Available,
                RecordState::DeadLettering { cause, .. } => StoredRecordState::DeadLettering(cause),
                RecordState::Done => StoredRecordState::Done,
            };
            match runs.last_mut() {
                Some(previous) if (previous.state, previous.deliveries) == (state, run.deliveries) => {
                    previous.records += records;
                }
                _ => runs.push(StoredRun { records, state, deliveries: run.deliveries }),
            }
        }
        let skipped = u16::try_from(first.0 - index * WINDOW_OFFSETS).expect("a window has 256 records");
        StateWindow { index, skipped, runs }
    }

    /// Records that the share coordinator has persisted `revision`: replies to the acknowledgements that waited
    /// for it, and advances the start offset. Ignores a revision that is not in flight.
    pub(super) fn complete_state_write(
        &mut self,
        revision: StateRevision,
        out: &mut Outbox<SharePartitionEffect>,
    ) {
        let Some(write) = self.in_flight_write.take_if(|write| write.revision == revision) else { return };
        self.stored_revision = revision;
        self.stored_start = write.start;
        self.store_retry_at = None;
        for window in &write.windows {
            let first = Offset(window.index * WINDOW_OFFSETS).max(self.runs.start());
            let last = Offset((window.index + 1) * WINDOW_OFFSETS).min(self.runs.end()).plus(-1);
            if first <= last {
                // Reset the revision of persisted runs, so that neighbours that differ only in revision can
                // merge.
                self.runs.update(first, last, |run| {
                    let is_persisted = run.revision <= revision;
                    RecordRun {
                        revision: if is_persisted { StateRevision::default() } else { run.revision },
                        ..*run
                    }
                });
            }
        }
        self.runs.advance(write.start);
        while let Some((required_revision, _, token)) = self.pending_acks.front().copied()
            && required_revision <= revision
        {
            self.pending_acks.pop_front();
            out.push(SharePartitionEffect::Acknowledged { token, result: Ok(()) });
        }
    }
}

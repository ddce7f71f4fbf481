//! The persisted state of a share partition, from which the next leader resumes.
//!
//! The state is divided into windows of [`WINDOW_OFFSETS`] offsets. A write contains each changed window in
//! full, so every record in the share coordinator's log is self-contained and compaction retains all that is
//! needed. Locks are not persisted: the next leader sees an acquired record as available, with its delivery
//! count.

use serde::{Deserialize, Serialize};

use super::partition::{Effect, SharePartition};
use super::runs::{Death, Fate, Revision, Run, Runs};
use crate::ids::Offset;
use crate::machine::Outbox;
use crate::sorted::SortedSet;
use crate::time::Instant;

/// The number of offsets in one window of a share partition's persisted state.
pub(crate) const WINDOW: i64 = 256;

/// The persisted form of a record's delivery state. Acquired records are stored as available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredFate {
    /// The record can be delivered.
    Available,
    /// The group has given the record up, and its dead letter is not written yet.
    Dying(Death),
    Done,
}

/// The persisted form of a run of consecutive records with the same state and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRun {
    /// The number of offsets in the run.
    pub records: u16,
    /// The delivery state of all records in the run.
    pub fate: StoredFate,
    /// The delivery count of each record in the run.
    pub deliveries: u16,
}

/// The persisted record states for one aligned range of [`WINDOW_OFFSETS`] offsets of a share partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The window's number. Its first offset is this number times [`WINDOW_OFFSETS`].
    pub index: i64,
    /// The number of leading offsets that `runs` omits because they are below the share partition's start
    /// offset.
    pub skipped: u16,
    /// The window's runs in offset order, up to the last tracked record.
    pub runs: Vec<StoredRun>,
}

impl Window {
    /// Returns a copy of the window without the offsets at or after `end`.
    pub(crate) fn before(&self, end: Offset) -> Self {
        let first = self.index.saturating_mul(WINDOW).saturating_add(i64::from(self.skipped));
        let mut room = u16::try_from(end.0.saturating_sub(first).clamp(0, WINDOW)).expect("at most a window");
        let mut runs = Vec::new();
        for run in &self.runs {
            let records = run.records.min(room);
            if records > 0 {
                runs.push(StoredRun { records, ..*run });
            }
            room -= records;
        }
        Self { runs, ..*self }
    }
}

/// An incremental update of a share partition's persisted state, sent to the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// The revision of this write, one higher than that of the previous write.
    pub revision: Revision,
    /// The share partition's start offset. All earlier records are done.
    pub start: Offset,
    /// The complete contents of each window that has changed.
    pub windows: Vec<Window>,
    /// The indexes of the windows to delete, because all their offsets are below the start offset.
    pub removed: Vec<i64>,
}

/// The complete persisted state of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// The revision of the last write.
    pub revision: Revision,
    /// The share partition's start offset. All earlier records are done.
    pub start: Offset,
    /// The persisted windows, in offset order.
    pub windows: Vec<Window>,
}

impl StoredState {
    /// Rebuilds the in-memory runs from the persisted windows. Offsets between windows become available, with a
    /// delivery count of zero.
    pub(super) fn runs(&self) -> Runs {
        let mut runs = Runs::from_start(self.start);
        let run =
            |fate, deliveries| Run { last: Offset::ZERO, fate, deliveries, told_in: Revision::default() };
        let free = Fate::Available { from: Instant::ZERO };
        for window in &self.windows {
            let mut next = Offset(window.index * WINDOW + i64::from(window.skipped));
            if runs.end() < next {
                runs.push(next.plus(-1), run(free, 0));
            }
            for stored in &window.runs {
                let last = next.plus(i64::from(stored.records) - 1);
                let fate = match stored.fate {
                    StoredFate::Available => free,
                    StoredFate::Dying(of) => Fate::Dying { of, is_asked: false },
                    StoredFate::Done => Fate::Done,
                };
                if last >= runs.end() {
                    runs.push(last, run(fate, stored.deliveries));
                }
                next = last.plus(1);
            }
        }
        runs
    }
}

impl SharePartition {
    /// Starts a write of the dirty windows and the start offset, unless nothing has changed or a write is in
    /// flight.
    pub(super) fn begin_store(&mut self, out: &mut Outbox<Effect>) {
        if self.storing.is_some() || (self.changed.is_empty() && !self.is_start_untold) {
            return;
        }
        // The write moves the start past all leading done records. The in-memory start follows once the write
        // is persisted.
        let done = self.runs.iter().take_while(|(_, run)| run.fate == Fate::Done).last();
        let start = done.map_or(self.runs.start(), |(_, run)| run.last.plus(1));
        let first = start.0.div_euclid(WINDOW);
        let changed = std::mem::take(&mut self.changed);
        let windows: Vec<Window> = changed
            .into_iter()
            .filter(|index| *index >= first && Offset(index * WINDOW) < self.runs.end())
            .map(|index| self.window(index, start))
            .filter(|window| !window.runs.is_empty())
            .collect();
        let removed: SortedSet<i64> = self.kept.range(..first).copied().collect();
        self.kept = self.kept.split_off(&first);
        self.kept.extend(windows.iter().map(|window| window.index));
        self.is_start_untold = false;
        let store = Store { revision: self.untold(), start, windows, removed: removed.into_iter().collect() };
        out.push(Effect::Store(store.clone()));
        self.storing = Some(store);
    }

    fn window(&self, index: i64, start: Offset) -> Window {
        let first = Offset(index * WINDOW).max(start);
        let last = Offset((index + 1) * WINDOW - 1);
        let mut runs: Vec<StoredRun> = Vec::new();
        for (at, run) in self.runs.within(first, last) {
            let records = u16::try_from(run.last.0 - at.0 + 1).expect("a window has 256 records");
            let fate = match run.fate {
                Fate::Available { .. } | Fate::Acquired { .. } => StoredFate::Available,
                Fate::Dying { of, .. } => StoredFate::Dying(of),
                Fate::Done => StoredFate::Done,
            };
            match runs.last_mut() {
                Some(before) if (before.fate, before.deliveries) == (fate, run.deliveries) => {
                    before.records += records;
                }
                _ => runs.push(StoredRun { records, fate, deliveries: run.deliveries }),
            }
        }
        let skipped = u16::try_from(first.0 - index * WINDOW).expect("a window has 256 records");
        Window { index, skipped, runs }
    }

    /// Handles the completion of the state write `revision`: replies to the acknowledgements that waited for
    /// it, and advances the start offset. Ignores a revision that is not in flight.
    pub(super) fn store_done(&mut self, revision: Revision, out: &mut Outbox<Effect>) {
        let Some(store) = self.storing.take_if(|store| store.revision == revision) else { return };
        self.stored = revision;
        self.store_again_at = None;
        for window in &store.windows {
            let first = Offset(window.index * WINDOW).max(self.runs.start());
            let last = Offset((window.index + 1) * WINDOW).min(self.runs.end()).plus(-1);
            if first <= last {
                // Reset the revision of persisted runs, so that neighbours that differ only in revision can
                // merge.
                self.runs.change(first, last, |run| {
                    let is_told = run.told_in <= revision;
                    Run { told_in: if is_told { Revision::default() } else { run.told_in }, ..*run }
                });
            }
        }
        self.runs.advance(store.start);
        while let Some((needs, _, token)) = self.waiting.front().copied()
            && needs <= revision
        {
            self.waiting.pop_front();
            out.push(Effect::Acknowledged { token, result: Ok(()) });
        }
    }
}

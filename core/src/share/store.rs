//! What is kept of a share partition, so that the next leader goes on from there.
//!
//! The state is cut into windows of [`WINDOW`] offsets. A write carries the windows that have changed, each as a whole: so
//! each record of the coordinator's log stands alone, and compaction keeps what is needed. Locks are not kept: what a
//! member has is free for the next leader, with its number of deliveries.

use serde::{Deserialize, Serialize};

use super::partition::{Effect, SharePartition};
use super::runs::{Death, Fate, Revision, Run, Runs};
use crate::ids::Offset;
use crate::machine::Outbox;
use crate::sorted::SortedSet;
use crate::time::Instant;

/// How many offsets a window has.
pub(crate) const WINDOW: i64 = 256;

/// What is kept of a record's fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredFate {
    /// It can be delivered.
    Available,
    /// Its dead letter is owed.
    Dying(Death),
    Done,
}

/// Neighbouring records with the same fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRun {
    /// How many there are.
    pub records: u16,
    /// What has become of them.
    pub fate: StoredFate,
    /// How often each was delivered.
    pub deliveries: u16,
}

/// A part of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Its place: it begins at this times [`WINDOW`].
    pub index: i64,
    /// Offsets at its beginning that are below the start, and of no interest.
    pub skipped: u16,
    /// Its records in order, up to the last that was seen.
    pub runs: Vec<StoredRun>,
}

impl Window {
    /// The same window without the records from `end` on.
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

/// One write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// One above that of the write before.
    pub revision: Revision,
    /// Everything below is done.
    pub start: Offset,
    /// The windows that have changed.
    pub windows: Vec<Window>,
    /// Windows that nobody needs any more.
    pub removed: Vec<i64>,
}

/// Everything that is kept of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// That of the last write.
    pub revision: Revision,
    /// Everything below is done.
    pub start: Offset,
    /// In order.
    pub windows: Vec<Window>,
}

impl StoredState {
    /// The runs that these windows tell. Records between them were seen, and nothing has become of them.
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
    /// Stores what has changed, unless a write is under way.
    pub(super) fn begin_store(&mut self, out: &mut Outbox<Effect>) {
        if self.storing.is_some() || (self.changed.is_empty() && !self.is_start_untold) {
            return;
        }
        // What is done from the start on is so once this write is stored.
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

    /// A revision is stored: who waited for it is answered, and others may act on what it tells.
    pub(super) fn store_done(&mut self, revision: Revision, out: &mut Outbox<Effect>) {
        let Some(store) = self.storing.take_if(|store| store.revision == revision) else { return };
        self.stored = revision;
        self.store_again_at = None;
        for window in &store.windows {
            let first = Offset(window.index * WINDOW).max(self.runs.start());
            let last = Offset((window.index + 1) * WINDOW).min(self.runs.end()).plus(-1);
            if first <= last {
                // Told is told: neighbours that differ only in when are alike.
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

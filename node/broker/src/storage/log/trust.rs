//! What this process knows of the bytes in a segment file: which it has still to check, and which are damaged.
//!
//! A batch is checked once in a process's life, before anybody is given it: its checksum, and with the index also its
//! offset, epoch and partition, which the checksum does not cover. What this process has written needs no check. So a
//! segment that was made by this process costs its readers one look at a flag, and one that was found at the start costs
//! the first reader one more pass over the bytes.
//!
//! ```text
//!  found at the start          walked by recovery, and appended since
//!  |-----------|=======|-------|=========================>
//!  0           checked         until
//! ```
//!
//! Checks run without the log's lock: the file may be cut and grow again meanwhile. So whoever finds damage has the log
//! look once more under its lock ([`Log::examine`](super::Log::examine)).

use super::error::LogError;
use super::file::SegmentFile;
use super::index::{SavedSpans, SpanCheck, SpanWalk};
use super::scan::{Batches, Checked, Fault};
use crate::storage::disk::DiskFile;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::sync::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How many checked stretches are remembered. Readers that jump about have some of them checked again.
const CHECKED_MAX: usize = 64;

/// A stretch of a segment file whose batches are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hole {
    /// The position of the first damaged byte.
    pub(super) from: u64,
    /// The position of the next good batch, or the segment's end.
    pub(super) to: u64,
}

/// The damaged stretch in which a position lies.
pub(super) fn hole_at(holes: &[Hole], position: u64) -> Option<&Hole> {
    holes.iter().find(|hole| (hole.from..hole.to).contains(&position))
}

/// What is known of a file's bytes. By default all are good.
#[derive(Debug, Default)]
pub(super) struct Trust {
    /// Something is to be checked, or damaged.
    has_doubts: AtomicBool,
    doubts: Mutex<Doubts>,
}

#[derive(Debug, Default)]
struct Doubts {
    /// Behind it all is good.
    until: u64,
    /// What of the bytes before that was checked; in order, and none touches another.
    checked: Vec<Range<u64>>,
    /// What the index says of them.
    spans: Option<SavedSpans>,
    base: Offset,
    /// In order.
    holes: Vec<Hole>,
}

/// Something to check.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) wanted: Range<u64>,
    /// Batches may reach so far.
    pub(super) limit: u64,
    pub(super) spans: Option<SavedSpans>,
    pub(super) base: Offset,
    pub(super) holes: Vec<Hole>,
}

impl Trust {
    /// Whether there is nothing to check and no damage.
    fn is_given(&self) -> bool {
        !self.has_doubts.load(Ordering::Acquire)
    }

    /// What lies before `until` was found by this process and not read yet.
    pub(super) fn begin_doubts(&self, until: u64, base: Offset, spans: Option<SavedSpans>) {
        let mut doubts = self.doubts.lock();
        *doubts =
            Doubts { until, base, spans, checked: Vec::new(), holes: std::mem::take(&mut doubts.holes) };
        self.has_doubts.store(doubts.are_left(), Ordering::Release);
    }

    /// The device has refused to read what was good: it is to be checked again.
    pub(super) fn doubt(&self, range: Range<u64>) {
        let mut doubts = self.doubts.lock();
        if doubts.until < range.end {
            let known = doubts.until..range.end;
            doubts.until = range.end;
            doubts.remember(known);
        }
        let checked = std::mem::take(&mut doubts.checked);
        let parts = checked.into_iter().flat_map(|known| {
            [known.start..known.end.min(range.start), known.start.max(range.end)..known.end]
        });
        doubts.checked = parts.filter(|part| part.start < part.end).collect();
        self.has_doubts.store(true, Ordering::Release);
    }

    /// The file ends at `position` now; what comes behind it is written by this process.
    pub(super) fn cut(&self, position: u64) {
        if self.is_given() {
            return;
        }
        let mut doubts = self.doubts.lock();
        doubts.until = doubts.until.min(position);
        let until = doubts.until;
        doubts.checked.retain_mut(|known| {
            known.end = known.end.min(until);
            known.start < known.end
        });
        doubts.holes.retain_mut(|hole| {
            hole.to = hole.to.min(position);
            hole.from < hole.to
        });
        self.has_doubts.store(doubts.are_left(), Ordering::Release);
    }

    /// The first stretch of `range` that is to be checked.
    fn next_check(&self, range: &Range<u64>) -> Option<Check> {
        let doubts = self.doubts.lock();
        let end = range.end.min(doubts.until);
        let mut from = range.start;
        let mut until = end;
        for known in &doubts.checked {
            if known.start <= from && from < known.end {
                from = known.end;
            } else if known.start > from {
                until = until.min(known.start);
                break;
            }
        }
        (from < until).then(|| Check {
            wanted: from..until,
            limit: doubts.until,
            spans: doubts.spans.clone(),
            base: doubts.base,
            holes: doubts.holes.clone(),
        })
    }

    /// These bytes are good.
    pub(super) fn checked(&self, range: Range<u64>) {
        let mut doubts = self.doubts.lock();
        doubts.remember(range);
        self.has_doubts.store(doubts.are_left(), Ordering::Release);
    }

    pub(super) fn add_hole(&self, hole: Hole) {
        let mut doubts = self.doubts.lock();
        doubts.holes.retain(|known| known.from < hole.from || known.to > hole.to);
        let at = doubts.holes.partition_point(|known| known.from < hole.from);
        doubts.holes.insert(at, hole);
        self.has_doubts.store(true, Ordering::Release);
    }

    /// The damaged stretches.
    pub(super) fn holes(&self) -> Vec<Hole> {
        if self.is_given() { Vec::new() } else { self.doubts.lock().holes.clone() }
    }
}

impl Doubts {
    fn are_left(&self) -> bool {
        let is_checked = matches!(self.checked.as_slice(), [all] if all.start == 0 && all.end >= self.until);
        !self.holes.is_empty() || !(self.until == 0 || is_checked)
    }

    /// Notes what was checked. What it touches becomes one with it.
    fn remember(&mut self, range: Range<u64>) {
        let (mut start, mut end) = (range.start, range.end.min(self.until));
        if start >= end {
            return;
        }
        self.checked.retain(|known| {
            let is_apart = known.end < start || known.start > end;
            if !is_apart {
                (start, end) = (start.min(known.start), end.max(known.end));
            }
            is_apart
        });
        if self.checked.len() == CHECKED_MAX
            && let Some((smallest, _)) =
                self.checked.iter().enumerate().min_by_key(|(_, known)| known.end - known.start)
        {
            self.checked.remove(smallest);
        }
        let at = self.checked.partition_point(|known| known.start < start);
        self.checked.insert(at, start..end);
    }
}

impl SegmentFile {
    /// Whether the batches between two positions need no check any more.
    pub(super) fn is_checked(&self, range: &Range<u64>) -> bool {
        self.trust().is_given() || self.trust().next_check(range).is_none()
    }

    /// A read is planned around the damage that is known then. Somebody else may find more before the read is checked, and
    /// [`SegmentFile::check`] steps over known damage.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if damage is known between the two positions.
    pub(super) fn check_no_hole(&self, range: &Range<u64>) -> Result<(), LogError> {
        if self.trust().is_given() {
            return Ok(());
        }
        let doubts = self.trust().doubts.lock();
        let found = doubts.holes.iter().find(|hole| hole.from < range.end && range.start < hole.to).copied();
        let base = doubts.base;
        drop(doubts);
        let why = "the damage was found after this read was planned";
        found.map_or(Ok(()), |hole| Err(LogError::corrupt(&self.path(), hole.from, base, why.to_owned())))
    }

    /// Checks the batches between two positions, as far as nobody has done so.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] names the first batch that is not what was written there.
    pub(super) fn check(&self, range: &Range<u64>) -> Result<(), LogError> {
        if self.trust().is_given() {
            return Ok(());
        }
        while let Some(check) = self.trust().next_check(range) {
            let (good, found) = check.run(self);
            self.trust().checked(good);
            found?;
        }
        Ok(())
    }
}

/// Batches between two boundaries that the index knows.
enum Stretch {
    /// What was appended there is known.
    Known(SpanCheck),
    /// An entry is damaged, or there is none: only the batches themselves tell.
    Unknown {
        /// Where the next good entry is.
        until: u64,
    },
}

impl Check {
    /// Reads and checks. What was found good, and the first fault behind it.
    pub(super) fn run(&self, file: &SegmentFile) -> (Range<u64>, Result<(), LogError>) {
        match file.handle() {
            Ok(handle) => self.run_on(file, handle),
            Err(error) => {
                let found = LogError::unreadable(&file.path(), 0, self.base, error);
                (self.wanted.start..self.wanted.start, Err(found))
            }
        }
    }

    /// As [`Check::run`], by another descriptor of the file.
    pub(super) fn run_on(
        &self,
        file: &SegmentFile,
        handle: Arc<dyn DiskFile>,
    ) -> (Range<u64>, Result<(), LogError>) {
        let mut good = self.wanted.start..self.wanted.start;
        let found = self.walk(file, handle, &mut good);
        (good, found)
    }

    fn walk(
        &self,
        file: &SegmentFile,
        handle: Arc<dyn DiskFile>,
        good: &mut Range<u64>,
    ) -> Result<(), LogError> {
        let mut spans = self.spans.as_ref().map(|spans| spans.walk(self.wanted.start, self.limit));
        // Without an index nothing is asked for but whole batches.
        let at_least = if spans.is_some() { 0 } else { self.wanted.start };
        let begin = spans.as_ref().and_then(SpanWalk::begin);
        let (from, offset, epoch) = begin.unwrap_or((at_least, self.base, LeaderEpoch::NONE));
        *good = from..from;
        let unreadable = |position: u64, offset: Offset| {
            move |error| LogError::unreadable(&file.path(), position, offset, error)
        };
        let piece_bytes = usize::try_from(self.wanted.end - from).unwrap_or(usize::MAX);
        let mut batches = Batches::with_pieces(handle, from, self.limit, (offset, epoch), piece_bytes);
        let mut stretch = self.stretch(&mut spans);
        while good.end < self.wanted.end {
            let (position, offset) = (batches.position, batches.offset);
            if let Some(hole) = hole_at(&self.holes, position) {
                // It is known: what lies around it is checked without what the index says of all together.
                batches.skip_to(hole.to);
                good.end = hole.to;
                if let Stretch::Known(check) = &stretch {
                    stretch = Stretch::Unknown { until: check.until() };
                }
            } else {
                match batches.next().map_err(unreadable(position, offset))? {
                    Checked::Batch(batch, _) => {
                        if let Stretch::Known(check) = &mut stretch {
                            check.add(&batch.header);
                        } else {
                            good.end = batch.end();
                        }
                    }
                    // Which one of the batches is in the wrong place only all of them together tell, unless those before it
                    // are all that there were: an index that was made anew has left out what was damaged then.
                    Checked::Bad(Fault::Discontinuous { .. }) if matches!(&stretch, Stretch::Known(check) if !check.holds()) =>
                    {
                        return Err(misplaced(file, good.end, self.first_offset(&spans)));
                    }
                    Checked::Bad(fault) => {
                        return Err(LogError::corrupt(&file.path(), position, offset, fault.to_string()));
                    }
                    Checked::End => break,
                }
            }
            let position = batches.position;
            match &stretch {
                Stretch::Known(check) if check.covers(position) => continue,
                Stretch::Known(check) if !check.holds() || position != check.until() => {
                    return Err(misplaced(file, check.from(), self.first_offset(&spans)));
                }
                Stretch::Unknown { until } if position < *until => continue,
                Stretch::Known(_) | Stretch::Unknown { .. } => {}
            }
            good.end = position;
            if let Some(spans) = &mut spans {
                spans.advance(position);
            }
            stretch = self.stretch(&mut spans);
        }
        Ok(())
    }

    /// The offset with which the present span begins.
    fn first_offset(&self, spans: &Option<SpanWalk<'_>>) -> Offset {
        spans.as_ref().and_then(SpanWalk::begin).map_or(self.base, |(_, offset, _)| offset)
    }

    /// What is known of the batches that come next.
    fn stretch(&self, spans: &mut Option<SpanWalk<'_>>) -> Stretch {
        let Some(spans) = spans else { return Stretch::Unknown { until: self.limit } };
        match spans.check() {
            Some(check) => Stretch::Known(check),
            None => Stretch::Unknown { until: spans.next_boundary().unwrap_or(self.limit) },
        }
    }
}

/// Whole batches that are not the ones that were appended there: a write that was meant for another place, or a damaged
/// field that no checksum of a batch covers.
fn misplaced(file: &SegmentFile, position: u64, offset: Offset) -> LogError {
    let cause = "the batches from here on are not those that were appended here".to_owned();
    LogError::corrupt(&file.path(), position, offset, cause)
}

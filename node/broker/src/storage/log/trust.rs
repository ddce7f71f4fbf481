//! Tracks which bytes of a segment file this process has yet to verify, and which are damaged.
//!
//! A process verifies each batch once, before it first serves the batch. It verifies the checksum and, with the
//! help of the index, the offset, epoch and partition, which the checksum does not cover. Bytes that this
//! process wrote need no verification. So a segment that this process created costs its readers one load of a
//! flag, and a segment that existed at startup costs its first reader one extra pass over the bytes.
//!
//! ```text
//!  found at the start          walked by recovery, and appended since
//!  |-----------|=======|-------|=========================>
//!  0           checked         until
//! ```
//!
//! Verification runs without the log's lock, so the file may be truncated and grow again in the meantime. A
//! reader that finds damage therefore has the log confirm it under the lock
//! ([`Log::examine`](super::Log::examine)).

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

/// The maximum number of verified ranges that are tracked per file. Beyond it the smallest range is forgotten,
/// so random reads may verify some bytes twice.
const CHECKED_MAX: usize = 64;

/// A byte range of a segment file that contains damaged batches, and that readers skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hole {
    /// The position of the first damaged byte.
    pub(super) from: u64,
    /// The position of the next intact batch, or the segment's end.
    pub(super) to: u64,
}

/// Returns the damaged range that contains `position`, if any.
pub(super) fn hole_at(holes: &[Hole], position: u64) -> Option<&Hole> {
    holes.iter().find(|hole| (hole.from..hole.to).contains(&position))
}

/// Tracks the unverified and the damaged byte ranges of one segment file. By default all bytes count as
/// verified.
#[derive(Debug, Default)]
pub(super) struct Trust {
    /// Whether the file has unverified or damaged bytes. If `false`, readers need not take the lock.
    has_doubts: AtomicBool,
    doubts: Mutex<Doubts>,
}

/// The verified, unverified and damaged ranges of a segment file.
#[derive(Debug, Default)]
struct Doubts {
    /// The file position from which all bytes are trusted without verification.
    until: u64,
    /// The ranges before `trusted_from` that have been verified, sorted, and neither overlapping nor adjacent.
    checked: Vec<Range<u64>>,
    /// The saved index spans against which the unverified batches are checked.
    spans: Option<SavedSpans>,
    base: Offset,
    /// The known damaged ranges, sorted by position.
    holes: Vec<Hole>,
}

/// A self-contained task that verifies one byte range of a segment file without holding any lock.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) wanted: Range<u64>,
    /// The file position that no batch may extend beyond. The last batch may end after `range`.
    pub(super) limit: u64,
    pub(super) spans: Option<SavedSpans>,
    pub(super) base: Offset,
    pub(super) holes: Vec<Hole>,
}

impl Trust {
    /// Whether the file has neither unverified nor damaged bytes.
    fn is_given(&self) -> bool {
        !self.has_doubts.load(Ordering::Acquire)
    }

    /// Marks the bytes before `until` as unverified, because this process found them on disk and has not read
    /// them yet. Keeps the known holes.
    pub(super) fn begin_doubts(&self, until: u64, base: Offset, spans: Option<SavedSpans>) {
        let mut doubts = self.doubts.lock();
        *doubts =
            Doubts { until, base, spans, checked: Vec::new(), holes: std::mem::take(&mut doubts.holes) };
        self.has_doubts.store(doubts.are_left(), Ordering::Release);
    }

    /// Marks a previously verified range as unverified, after the device has failed to read it.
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

    /// Records that the file was truncated to `position`. This process writes all later bytes, so they need no
    /// verification.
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

    /// Returns a check for the first unverified part of `range`, or `None` if all of it is verified.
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

    /// Records that the bytes in `range` have passed verification.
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

    /// Returns the file's known damaged ranges.
    pub(super) fn holes(&self) -> Vec<Hole> {
        if self.is_given() { Vec::new() } else { self.doubts.lock().holes.clone() }
    }
}

impl Doubts {
    fn are_left(&self) -> bool {
        let is_checked = matches!(self.checked.as_slice(), [all] if all.start == 0 && all.end >= self.until);
        !self.holes.is_empty() || !(self.until == 0 || is_checked)
    }

    /// Adds a verified range, and merges it with the ranges that it overlaps or touches.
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
    /// Whether all batches in the byte range `range` have already been verified.
    pub(super) fn is_checked(&self, range: &Range<u64>) -> bool {
        self.trust().is_given() || self.trust().next_check(range).is_none()
    }

    /// Checks that `range` overlaps no known damage. A read plan avoids only the damage that is known when it
    /// is made. Another reader may find more before the read is verified, and [`SegmentFile::check`] skips
    /// known damage.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if `range` overlaps a known damaged range.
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

    /// Verifies the batches in the byte range `range` that this process has not verified yet.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] identifies the first batch that differs from what was written there.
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

/// The index's information about the next span, which is the run of batches between two index entries.
enum Stretch {
    /// The index records which batches were appended to this span, so the span can be verified against it.
    Known(SpanCheck),
    /// The span's index entry is damaged or missing, so only the batches' own checksums and continuity can be
    /// verified.
    Unknown {
        /// The file position of the next intact index entry, or the end of the checked region.
        until: u64,
    },
}

impl Check {
    /// Reads and verifies the range. Returns the bytes that passed, and the error for the first fault after
    /// them, if any.
    pub(super) fn run(&self, file: &SegmentFile) -> (Range<u64>, Result<(), LogError>) {
        match file.handle() {
            Ok(handle) => self.run_on(file, handle),
            Err(error) => {
                let found = LogError::unreadable(&file.path(), 0, self.base, error);
                (self.wanted.start..self.wanted.start, Err(found))
            }
        }
    }

    /// Like [`RangeCheck::run`], but reads through `handle`, another descriptor of the same file.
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
        // Without an index, the requested range always starts at a batch boundary.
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
                // Skip the known hole. The batches around it are verified individually, since the index's check
                // covers the complete span.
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
                    // Only the span as a unit can show that a batch is misplaced, so report the span's start.
                    // The exception is a span whose check already matches: a rebuilt index omits the batches
                    // that were damaged at the time.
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

    /// Returns the first offset of the current index span, or the segment's base offset if that is unknown.
    fn first_offset(&self, spans: &Option<SpanWalk<'_>>) -> Offset {
        spans.as_ref().and_then(SpanWalk::begin).map_or(self.base, |(_, offset, _)| offset)
    }

    /// Returns the index's information about the span that the walk enters next.
    fn stretch(&self, spans: &mut Option<SpanWalk<'_>>) -> Stretch {
        let Some(spans) = spans else { return Stretch::Unknown { until: self.limit } };
        match spans.check() {
            Some(check) => Stretch::Known(check),
            None => Stretch::Unknown { until: spans.next_boundary().unwrap_or(self.limit) },
        }
    }
}

/// Builds the error for intact batches that differ from those appended at this position. The cause is a
/// misdirected write, or damage to a field that the batch checksum does not cover.
fn misplaced(file: &SegmentFile, position: u64, offset: Offset) -> LogError {
    let cause = "the batches from here on are not those that were appended here".to_owned();
    LogError::corrupt(&file.path(), position, offset, cause)
}

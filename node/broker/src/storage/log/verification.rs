//! Tracks which bytes of a segment file this process has yet to verify, and which are damaged.
//!
//! A process verifies each batch once, before it first serves the batch. It verifies the checksum and, with the
//! help of the index, the offset, epoch and partition, which the checksum does not cover. Bytes that this
//! process wrote need no verification. So a segment that this process created costs its readers one load of a
//! flag, and a segment that existed at startup costs its first reader one extra pass over the bytes. The
//! scrubber and `partition::recheck` find damage that occurs later.
//!
//! ```text
//!  existed at startup          scanned by recovery, or appended since
//!  |-----------|=======|-------|=========================>
//!  0           verified        trusted_from
//! ```
//!
//! Verification runs without the log's lock, so the file may be truncated and grow again in the meantime. A
//! reader that finds damage therefore has the log confirm it under the lock
//! ([`Log::confirm_damage`](super::Log::confirm_damage)).

use super::error::LogError;
use super::file::SegmentFile;
use super::index::{SavedSpans, SpanCheck, SpanCursor};
use super::scan::{BatchFault, BatchScanner, ScannedBatch};
use crate::storage::disk::DiskFile;
use highwater_core::ids::{LeaderEpoch, Offset};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The maximum number of verified ranges that are tracked per file. Beyond it the smallest range is forgotten,
/// so random reads may verify some bytes twice.
const VERIFIED_RANGES_MAX: usize = 64;

/// A byte range of a segment file that contains damaged batches, and that readers skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DamagedRange {
    /// The position of the first damaged byte in the segment file.
    pub(super) from: u64,
    /// The file position at which the damage ends (exclusive): the start of the next intact batch, or the
    /// segment's end.
    pub(super) to: u64,
}

/// Returns the damaged range that contains `position`, if any.
pub(super) fn hole_at(holes: &[DamagedRange], position: u64) -> Option<&DamagedRange> {
    holes.iter().find(|hole| (hole.from..hole.to).contains(&position))
}

/// The record of which byte ranges of one segment file are unverified or damaged. By default all bytes count as
/// verified.
#[derive(Debug, Default)]
pub(super) struct FileVerification {
    /// Whether the file has unverified or damaged bytes. If `false`, readers need not take the lock.
    needs_checks: AtomicBool,
    state: Mutex<VerificationState>,
}

/// The verified, unverified and damaged ranges of a segment file.
#[derive(Debug, Default)]
struct VerificationState {
    /// The file position from which all bytes are trusted without verification, because this process wrote them
    /// or scanned them during recovery.
    trusted_from: u64,
    /// The ranges before `trusted_from` that have been verified, sorted, and neither overlapping nor adjacent.
    verified: Vec<Range<u64>>,
    /// The entries of the segment's index file, whose checksums show whether the unverified batches are those
    /// that were appended here. `None` if there is no saved index.
    spans: Option<SavedSpans>,
    base: Offset,
    /// The known damaged ranges, sorted by position.
    holes: Vec<DamagedRange>,
}

/// A self-contained task that verifies one byte range of a segment file without holding any lock.
#[derive(Debug)]
pub(super) struct RangeCheck {
    pub(super) range: Range<u64>,
    /// The file position that no batch may extend beyond. The last batch may end after `range`.
    pub(super) limit: u64,
    pub(super) spans: Option<SavedSpans>,
    pub(super) base: Offset,
    pub(super) holes: Vec<DamagedRange>,
}

impl FileVerification {
    /// Whether the file has neither unverified nor damaged bytes.
    fn is_fully_trusted(&self) -> bool {
        !self.needs_checks.load(Ordering::Acquire)
    }

    /// Marks the bytes before `trusted_from` as unverified, because this process found them on disk and has not
    /// read them yet. `base` is the segment's base offset. Readers will check the bytes against the saved index
    /// entries in `spans`, if there are any. Retains the known damaged ranges.
    pub(super) fn mark_unverified_before(&self, trusted_from: u64, base: Offset, spans: Option<SavedSpans>) {
        let mut state = self.state.lock();
        *state = VerificationState {
            trusted_from,
            base,
            spans,
            verified: Vec::new(),
            holes: std::mem::take(&mut state.holes),
        };
        self.needs_checks.store(state.needs_checks(), Ordering::Release);
    }

    /// Marks a previously verified range as unverified, after the device has failed to read it.
    pub(super) fn mark_unverified(&self, range: Range<u64>) {
        let mut state = self.state.lock();
        if state.trusted_from < range.end {
            let known = state.trusted_from..range.end;
            state.trusted_from = range.end;
            state.add_verified(known);
        }
        let verified = std::mem::take(&mut state.verified);
        let parts = verified.into_iter().flat_map(|known| {
            [known.start..known.end.min(range.start), known.start.max(range.end)..known.end]
        });
        state.verified = parts.filter(|part| part.start < part.end).collect();
        self.needs_checks.store(true, Ordering::Release);
    }

    /// Records that the file was truncated to `position`. This process writes all later bytes, so they need no
    /// verification.
    pub(super) fn truncate(&self, position: u64) {
        if self.is_fully_trusted() {
            return;
        }
        let mut state = self.state.lock();
        state.trusted_from = state.trusted_from.min(position);
        let until = state.trusted_from;
        state.verified.retain_mut(|known| {
            known.end = known.end.min(until);
            known.start < known.end
        });
        state.holes.retain_mut(|hole| {
            hole.to = hole.to.min(position);
            hole.from < hole.to
        });
        self.needs_checks.store(state.needs_checks(), Ordering::Release);
    }

    /// Returns a task that verifies the first unverified part of the byte range `range`, or `None` if all of it
    /// is verified.
    fn next_check(&self, range: &Range<u64>) -> Option<RangeCheck> {
        let state = self.state.lock();
        let end = range.end.min(state.trusted_from);
        let mut from = range.start;
        let mut until = end;
        for known in &state.verified {
            if known.start <= from && from < known.end {
                from = known.end;
            } else if known.start > from {
                until = until.min(known.start);
                break;
            }
        }
        (from < until).then(|| RangeCheck {
            range: from..until,
            limit: state.trusted_from,
            spans: state.spans.clone(),
            base: state.base,
            holes: state.holes.clone(),
        })
    }

    /// Records that the bytes in `range` have passed verification.
    pub(super) fn mark_verified(&self, range: Range<u64>) {
        let mut state = self.state.lock();
        state.add_verified(range);
        self.needs_checks.store(state.needs_checks(), Ordering::Release);
    }

    pub(super) fn add_hole(&self, hole: DamagedRange) {
        let mut state = self.state.lock();
        state.holes.retain(|known| known.from < hole.from || known.to > hole.to);
        let index = state.holes.partition_point(|known| known.from < hole.from);
        state.holes.insert(index, hole);
        self.needs_checks.store(true, Ordering::Release);
    }

    /// Returns the file's known damaged ranges.
    pub(super) fn holes(&self) -> Vec<DamagedRange> {
        if self.is_fully_trusted() { Vec::new() } else { self.state.lock().holes.clone() }
    }
}

impl VerificationState {
    fn needs_checks(&self) -> bool {
        let is_checked =
            matches!(self.verified.as_slice(), [all] if all.start == 0 && all.end >= self.trusted_from);
        !self.holes.is_empty() || !(self.trusted_from == 0 || is_checked)
    }

    /// Adds a verified range, and merges it with the ranges that it overlaps or touches.
    fn add_verified(&mut self, range: Range<u64>) {
        let (mut start, mut end) = (range.start, range.end.min(self.trusted_from));
        if start >= end {
            return;
        }
        self.verified.retain(|known| {
            let is_disjoint = known.end < start || known.start > end;
            if !is_disjoint {
                (start, end) = (start.min(known.start), end.max(known.end));
            }
            is_disjoint
        });
        if self.verified.len() == VERIFIED_RANGES_MAX
            && let Some((smallest, _)) =
                self.verified.iter().enumerate().min_by_key(|(_, known)| known.end - known.start)
        {
            self.verified.remove(smallest);
        }
        let index = self.verified.partition_point(|known| known.start < start);
        self.verified.insert(index, start..end);
    }
}

impl SegmentFile {
    /// Whether all batches in the byte range `range` have already been verified.
    pub(super) fn is_checked(&self, range: &Range<u64>) -> bool {
        self.verification().is_fully_trusted() || self.verification().next_check(range).is_none()
    }

    /// Checks that `range` overlaps no known damage. A read plan avoids only the damage that is known when it
    /// is made. Another reader may find more before the read is verified, and [`SegmentFile::check`] skips
    /// known damage.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if `range` overlaps a known damaged range.
    pub(super) fn check_no_hole(&self, range: &Range<u64>) -> Result<(), LogError> {
        if self.verification().is_fully_trusted() {
            return Ok(());
        }
        let state = self.verification().state.lock();
        let overlapping =
            state.holes.iter().find(|hole| hole.from < range.end && range.start < hole.to).copied();
        let base = state.base;
        drop(state);
        let reason = "the damage was found after this read was planned";
        overlapping
            .map_or(Ok(()), |hole| Err(LogError::corrupt(&self.path(), hole.from, base, reason.to_owned())))
    }

    /// Verifies the batches in the byte range `range` that this process has not verified yet.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] identifies the first batch that differs from what was written there.
    pub(super) fn check(&self, range: &Range<u64>) -> Result<(), LogError> {
        if self.verification().is_fully_trusted() {
            return Ok(());
        }
        while let Some(check) = self.verification().next_check(range) {
            let (verified, result) = check.run(self);
            self.verification().mark_verified(verified);
            result?;
        }
        Ok(())
    }
}

/// The index's information about the next span, which is the run of batches between two index entries.
enum SpanExpectation {
    /// The index has a checksum of the batches that were appended up to the next index entry, so the batches
    /// can be verified against it.
    Known(SpanCheck),
    /// Only the next batches' own checksums and continuity can be verified. Either their index entry is damaged
    /// or missing, or a known damaged range lies before that entry.
    Unknown {
        /// The file position of the next intact index entry, or the end of the checked region.
        until: u64,
    },
}

impl RangeCheck {
    /// Reads and verifies the range. Returns the bytes that passed, and the error for the first fault after
    /// them, if any.
    pub(super) fn run(&self, file: &SegmentFile) -> (Range<u64>, Result<(), LogError>) {
        match file.handle() {
            Ok(handle) => self.run_on(file, handle),
            Err(error) => {
                let read_error = LogError::unreadable(&file.path(), 0, self.base, error);
                (self.range.start..self.range.start, Err(read_error))
            }
        }
    }

    /// Like [`RangeCheck::run`], but reads through `handle`, another descriptor of the same file.
    pub(super) fn run_on(
        &self,
        file: &SegmentFile,
        handle: Arc<dyn DiskFile>,
    ) -> (Range<u64>, Result<(), LogError>) {
        let mut verified = self.range.start..self.range.start;
        let result = self.verify_batches(file, handle, &mut verified);
        (verified, result)
    }

    fn verify_batches(
        &self,
        file: &SegmentFile,
        handle: Arc<dyn DiskFile>,
        verified: &mut Range<u64>,
    ) -> Result<(), LogError> {
        let mut spans = self.spans.as_ref().map(|spans| spans.cursor(self.range.start, self.limit));
        // Without an index, the requested range always starts at a batch boundary.
        let unindexed_start = if spans.is_some() { 0 } else { self.range.start };
        let span_start = spans.as_ref().and_then(SpanCursor::start);
        let (from, offset, epoch) = span_start.unwrap_or((unindexed_start, self.base, LeaderEpoch::NONE));
        *verified = from..from;
        let read_error = |position: u64, offset: Offset| {
            move |error| LogError::unreadable(&file.path(), position, offset, error)
        };
        let read_bytes = usize::try_from(self.range.end - from).unwrap_or(usize::MAX);
        let mut batches = BatchScanner::with_read_size(handle, from, self.limit, (offset, epoch), read_bytes);
        let mut expectation = self.next_expectation(&mut spans);
        while verified.end < self.range.end {
            let (position, offset) = (batches.position, batches.offset);
            if let Some(hole) = hole_at(&self.holes, position) {
                // Skip the known hole. The batches around it are verified individually, since the index's check
                // covers the complete span.
                batches.skip_to(hole.to);
                verified.end = hole.to;
                if let SpanExpectation::Known(check) = &expectation {
                    expectation = SpanExpectation::Unknown { until: check.until() };
                }
            } else {
                match batches.next().map_err(read_error(position, offset))? {
                    ScannedBatch::Batch(batch, _) => {
                        if let SpanExpectation::Known(check) = &mut expectation {
                            check.add(&batch.header);
                        } else {
                            verified.end = batch.end();
                        }
                    }
                    // Only the span as a unit can show that a batch is misplaced, so report the span's start.
                    // The exception is a span whose check already matches: a rebuilt index omits the batches
                    // that were damaged at the time.
                    ScannedBatch::Invalid(BatchFault::Discontinuous { .. }) if matches!(&expectation, SpanExpectation::Known(check) if !check.is_valid()) =>
                    {
                        return Err(misplaced_error(file, verified.end, self.span_base_offset(&spans)));
                    }
                    ScannedBatch::Invalid(fault) => {
                        return Err(LogError::corrupt(&file.path(), position, offset, fault.to_string()));
                    }
                    ScannedBatch::End => break,
                }
            }
            let position = batches.position;
            match &expectation {
                SpanExpectation::Known(check) if check.covers(position) => continue,
                SpanExpectation::Known(check) if !check.is_valid() || position != check.until() => {
                    return Err(misplaced_error(file, check.from(), self.span_base_offset(&spans)));
                }
                SpanExpectation::Unknown { until } if position < *until => continue,
                SpanExpectation::Known(_) | SpanExpectation::Unknown { .. } => {}
            }
            verified.end = position;
            if let Some(spans) = &mut spans {
                spans.advance(position);
            }
            expectation = self.next_expectation(&mut spans);
        }
        Ok(())
    }

    /// Returns the offset at the index entry from which verification is proceeding, or the segment's base
    /// offset if that is unknown. Used to report the location of misplaced batches.
    fn span_base_offset(&self, spans: &Option<SpanCursor<'_>>) -> Offset {
        spans.as_ref().and_then(SpanCursor::start).map_or(self.base, |(_, offset, _)| offset)
    }

    /// Returns the expected checksum and extent of the next run of batches between two index entries, or
    /// `Unknown` if the index has no usable entry for it.
    fn next_expectation(&self, spans: &mut Option<SpanCursor<'_>>) -> SpanExpectation {
        let Some(spans) = spans else { return SpanExpectation::Unknown { until: self.limit } };
        match spans.check() {
            Some(check) => SpanExpectation::Known(check),
            None => SpanExpectation::Unknown { until: spans.next_boundary().unwrap_or(self.limit) },
        }
    }
}

/// Builds the error for intact batches that differ from those appended at this position. The cause is a
/// misdirected write, or damage to a field that the batch checksum does not cover.
fn misplaced_error(file: &SegmentFile, position: u64, offset: Offset) -> LogError {
    let cause = "the batches from here on are not those that were appended here".to_owned();
    LogError::corrupt(&file.path(), position, offset, cause)
}

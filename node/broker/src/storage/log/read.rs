//! The read path of a log: determines the byte ranges of the segment files that a fetch returns.

use super::Log;
use super::error::LogError;
use super::file::FileRegion;
use super::regions::{ReadPriority, read_regions};
use super::scan::{HeaderIter, LocatedBatch};
use super::segment::Segment;
use bytes::Bytes;
use highwater_core::batch::{BatchContent, BatchHeader};
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::time::Timestamp;
use std::io;

/// The byte ranges of segment files that a fetch returns. Creating a plan does not read the records.
#[derive(Clone, Debug, Default)]
pub struct ReadPlan {
    /// The file regions to send, starting with the batch that contains the requested offset. As in Kafka, the
    /// size limit may cut off the last batch. For a large limit, the regions end at an indexed batch boundary
    /// below the limit instead, because a partial batch would have to be sent again.
    pub regions: Vec<FileRegion>,
    /// The sum of the regions' lengths.
    pub bytes: usize,
    /// The number of bytes that were available within the read's size limit, including those trimmed to end at
    /// a batch boundary. A first batch that is returned despite exceeding the limit counts in full.
    pub bytes_available: usize,
    /// The base offset of the first batch that the fetch returns, or `None` if it returns none.
    pub first_offset: Option<Offset>,
    /// The size in bytes of the first batch that the fetch returns, or 0 if it returns none.
    pub first_batch_bytes: usize,
    /// Whether the read starts in one of the last batches of the log, which were appended recently.
    pub is_at_tail: bool,
}

impl ReadPlan {
    /// Returns whether one of the segment files to be sent was truncated since the read was planned, so that
    /// `regions` may now contain other batches. Call this after reading the regions.
    pub fn is_invalidated(&self) -> bool {
        !guard!(ReadPlanNotCut, !self.regions.iter().any(FileRegion::is_invalidated))
    }

    /// Verifies the batches that the fetch returns, except those that this process wrote or has already
    /// verified. May block on disk I/O.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if the data differs from what was written. The caller should pass the corruption
    /// to [`Log::confirm_damage`].
    pub fn check(&self) -> Result<(), LogError> {
        self.regions.iter().try_for_each(FileRegion::check)
    }

    /// Returns whether all file regions that the fetch returns are already verified and undamaged, so that
    /// [`ReadPlan::check`] needs no I/O.
    pub(crate) fn is_checked(&self) -> bool {
        self.regions.iter().all(FileRegion::is_checked)
    }

    /// Reads all file regions that the fetch returns into one buffer, without verifying them. May block on disk
    /// I/O.
    ///
    /// # Errors
    /// Fails if a segment file cannot be read.
    pub fn read(&self) -> io::Result<Bytes> {
        read_regions(&self.regions, ReadPriority::Foreground)
    }
}

/// The record that a search by timestamp found: its offset, timestamp and leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The offset of the record that a search by timestamp found.
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The leader epoch of the batch that contains the record that was found.
    pub epoch: LeaderEpoch,
}

impl Log {
    /// Plans a read of at most `bytes_max` bytes, from the batch that contains `from` to the batch boundary at
    /// or before `until`. `until` is exclusive, and is the high watermark or another limit on what the reader
    /// may see. With `min_one_batch`, the plan includes the entire first batch even if it exceeds `bytes_max`
    /// (KIP-74). The plan ends before a confirmed damaged range, so that the reader's next fetch reports it.
    ///
    /// Reads only index entries and batch headers. Fails if `from` is outside the log. Returns an empty plan if
    /// `from` is at or after `until`, or if the first batch exceeds `bytes_max` and `min_one_batch` is not set.
    pub fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        until: Offset,
        min_one_batch: bool,
    ) -> Result<ReadPlan, LogError> {
        let (start, end) = (self.log_start, self.end());
        if from < start || from > end {
            return Err(LogError::OutOfRange { offset: from, start, end });
        }
        let until = until.min(end);
        // Even a request for zero bytes gets the first batch (KIP-74).
        let bytes_max = if min_one_batch { bytes_max.max(1) } else { bytes_max };
        let mut plan = ReadPlan::default();
        if from >= until {
            return Ok(plan);
        }
        plan.is_at_tail = self.is_in_cached_tail(from);
        let first = self.segments.iter().rposition(|s| s.base <= from).unwrap_or(0);
        for (i, segment) in self.segments.iter().enumerate().skip(first) {
            if segment.base >= until {
                break;
            }
            let planned_end = match plan.first_offset {
                Some(_) if plan.bytes_available >= bytes_max => break,
                Some(_) => self.extend_plan(&mut plan, segment, i, 0, until, bytes_max)?,
                None => match self.locate_batch(segment, i, from)? {
                    Some(batch) if batch.header.base_offset < until => {
                        plan.first_offset = Some(batch.header.base_offset);
                        let planned_end =
                            self.extend_plan(&mut plan, segment, i, batch.position, until, bytes_max)?;
                        let first_bytes = batch.header.size_bytes();
                        plan.first_batch_bytes = first_bytes;
                        if plan.bytes < first_bytes
                            && !extend_to_first_batch(&mut plan, first_bytes, min_one_batch)
                        {
                            return Ok(ReadPlan::default());
                        }
                        planned_end
                    }
                    Some(_) => break,
                    // Compaction removed everything from this offset to the segment's end.
                    None => continue,
                },
            };
            // The reader would take the omitted rest of this segment for a gap left by compaction, and never
            // request it. So the next segment may follow only one that is planned to its end.
            if planned_end < segment.size {
                break;
            }
        }
        Ok(plan)
    }

    /// Adds a byte range of `segment` to the read plan. The range starts at the file position `from`, which is
    /// a batch boundary. It ends at the offset `until`, the size limit, a damaged range or the segment's end,
    /// whichever comes first. Returns the file position at which the range ends.
    fn extend_plan(
        &self,
        plan: &mut ReadPlan,
        segment: &Segment,
        segment_index: usize,
        from: u64,
        until: Offset,
        bytes_max: usize,
    ) -> Result<u64, LogError> {
        let end = if until >= segment.end {
            segment.size
        } else {
            self.locate_batch(segment, segment_index, until)?.map_or(segment.size, |batch| batch.position)
        };
        // Stop at a damaged range. A separate read returns the data after it.
        let gap = segment.file.verification().holes().into_iter().find(|hole| hole.from >= from);
        let end = gap.map_or(end, |gap| end.min(gap.from));
        let remaining_bytes = bytes_max.saturating_sub(plan.bytes);
        let available = usize::try_from(end.saturating_sub(from)).unwrap_or(usize::MAX);
        let mut len = available.min(remaining_bytes);
        plan.bytes_available += len;
        if remaining_bytes < available && bytes_max >= self.config.batch_alignment_bytes_min() {
            let boundary = segment.index.boundary_at_or_below(from + remaining_bytes as u64);
            let aligned_len = usize::try_from(boundary.saturating_sub(from)).unwrap_or(remaining_bytes);
            // The caller decides what to do with a first batch that exceeds the limit.
            if aligned_len > 0 || plan.bytes > 0 {
                len = aligned_len;
            }
        }
        if len > 0 {
            plan.regions.push(FileRegion::new(segment.file.clone(), from, len));
            plan.bytes += len;
        }
        Ok(from + len as u64)
    }

    /// Returns the first batch in `segment` whose last offset is at least `offset`. Uses the cache of recent
    /// batches if possible.
    pub(super) fn locate_batch(
        &self,
        segment: &Segment,
        segment_index: usize,
        offset: Offset,
    ) -> Result<Option<LocatedBatch>, LogError> {
        if segment_index + 1 == self.segments.len()
            && let Some(oldest) = self.recent_batches.front()
            && offset >= oldest.header.base_offset
        {
            let index = self.recent_batches.partition_point(|batch| batch.header.last_offset() < offset);
            return Ok(self.recent_batches.get(index).copied());
        }
        segment.locate(offset)
    }

    /// Returns an iterator over the headers of all batches, from the one that contains `from` to the log end.
    /// Used to rebuild state that is derived from the log, such as leader epochs and producer state.
    pub fn batches_from(&self, from: Offset) -> BatchesFrom<'_> {
        let first = self.segments.iter().rposition(|s| s.base <= from).unwrap_or(0);
        BatchesFrom { segments: self.segments[first..].iter(), from, headers: None }
    }

    /// Like [`Log::batches_from`], but skips batches whose offsets are corrupt on disk. The first reader of
    /// such a batch reports the damage. A corrupt control batch is an error instead, because its transaction would
    /// stay open and keep readers from reaching the damage.
    ///
    /// Only a batch whose offsets are not contiguous with its neighbours is read and verified. Such a gap alone
    /// proves nothing, because compaction also leaves gaps.
    pub(crate) fn verified_batches_from(
        &self,
        from: Offset,
    ) -> impl Iterator<Item = Result<LocatedBatch, LogError>> {
        let mut batches = self.batches_from(from);
        let with_segment =
            move || Some((batches.next()?, batches.headers.as_ref().map(|(segment, _)| *segment)));
        let (mut batches, mut expected) = (std::iter::from_fn(with_segment).peekable(), from);
        std::iter::from_fn(move || {
            loop {
                let (batch, segment) = batches.next()?;
                let (Ok(located), Some(segment)) = (&batch, segment) else { return Some(batch) };
                let next = batches
                    .peek()
                    .and_then(|(next, _)| next.as_ref().ok())
                    .map_or(self.end(), |next| next.header.base_offset);
                let is_contiguous =
                    located.header.base_offset == expected && located.header.next_offset() == next;
                let checked = if is_contiguous {
                    Ok(())
                } else {
                    segment.file.check(&(located.position..located.end()))
                };
                match checked {
                    Ok(()) => {
                        expected = located.header.next_offset();
                        return Some(batch);
                    }
                    Err(error) if located.header.attributes.is_control() => return Some(Err(error)),
                    Err(_) => {}
                }
            }
        })
    }

    /// Returns whether the batch with this `header` holds data records, a transaction marker or other control
    /// data. Reads the batch from the log only if it is a control batch.
    pub fn content_of(&self, header: &BatchHeader) -> Result<BatchContent, LogError> {
        if !header.attributes.is_control() {
            return Ok(BatchContent::Records);
        }
        let batch = self.read_batch(header.base_offset)?.unwrap_or_default();
        Ok(BatchContent::from_batch(header, &batch.into()))
    }

    /// Returns the header of the batch whose last offset is `end - 1`, or `None` if no batch ends there.
    pub(crate) fn batch_before(&self, end: Offset) -> Result<Option<BatchHeader>, LogError> {
        let Some(batch) = self.batches_from(end.plus(-1)).next() else { return Ok(None) };
        Ok(Some(batch?.header).filter(|header| header.next_offset() == end))
    }

    /// Reads the batch that contains `offset`, or else the next batch, and verifies it unless this process
    /// already has. Returns `None` if no such batch exists.
    pub fn read_batch(&self, offset: Offset) -> Result<Option<Vec<u8>>, LogError> {
        let first = self.segments.iter().rposition(|s| s.base <= offset).unwrap_or(0);
        for segment in &self.segments[first..] {
            if let Some(batch) = segment.locate(offset)? {
                return segment.read_batch(&batch).map(Some);
            }
        }
        Ok(None)
    }
}

/// Extends a read plan to cover its entire first batch, of `first_bytes` bytes, although that exceeds the size
/// limit (KIP-74). Returns `false`, and changes nothing, if `min_one_batch` is not set or the plan is empty.
fn extend_to_first_batch(plan: &mut ReadPlan, first_bytes: usize, min_one_batch: bool) -> bool {
    if !min_one_batch {
        return false;
    }
    let Some(region) = plan.regions.first_mut() else { return false };
    region.len = first_bytes;
    plan.regions.truncate(1);
    plan.bytes = first_bytes;
    plan.bytes_available = first_bytes;
    true
}

/// An iterator over the batch headers of a log, starting at an offset. See [`Log::batches_from`].
#[derive(Debug)]
pub struct BatchesFrom<'a> {
    segments: std::slice::Iter<'a, Segment>,
    from: Offset,
    headers: Option<(&'a Segment, HeaderIter)>,
}

impl Iterator for BatchesFrom<'_> {
    type Item = Result<LocatedBatch, LogError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((segment, headers)) = &mut self.headers {
                match headers.next() {
                    Some(Ok(batch)) if batch.header.last_offset() < self.from => continue,
                    Some(batch) => return Some(batch.map_err(|e| segment.read_error(e))),
                    None => {}
                }
            }
            let segment = self.segments.next()?;
            let from = segment.index.position_of_offset(self.from);
            match segment.headers(from) {
                Ok(headers) => self.headers = Some((segment, headers)),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

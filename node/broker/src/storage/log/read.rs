//! Reading: which bytes of which files answer a fetch.

use super::Log;
use super::error::LogError;
use super::file::FileRegion;
use super::scan::{Headers, Located};
use super::segment::Segment;
use bytes::{Bytes, BytesMut};
use highwater_core::batch::{BatchHeader, Content};
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::time::Timestamp;
use std::io;

/// Which bytes answer a fetch.
#[derive(Clone, Debug, Default)]
pub struct ReadPlan {
    /// Whole batches, the first of which holds the offset asked for; cut at the size asked for, as in Kafka
    /// maybe inside the last batch, but at a batch boundary near it where the index knows one: what is cut off a
    /// batch would be sent again.
    pub regions: Vec<FileRegion>,
    /// The sum of the regions' lengths.
    pub bytes: usize,
    /// What was there to be sent within the size asked for, with what was cut off.
    pub bytes_there: usize,
    /// The base offset of the first batch, if there is one.
    pub first_offset: Option<Offset>,
    /// How often the files of the regions had been cut when the plan was made.
    cuts: u64,
}

impl ReadPlan {
    /// Whether the log was cut since: other batches may lie in the regions now. Ask after reading.
    pub fn is_void(&self) -> bool {
        let cuts: u64 = self.regions.iter().map(|region| region.file.cuts()).sum();
        !guard!(ReadPlanNotCut, cuts == self.cuts)
    }

    /// Checks those batches that this process has neither written nor checked yet. May take as long as a disk takes.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if something there is not what was written: the log is to [examine](Log::examine) it.
    pub fn check(&self) -> Result<(), LogError> {
        self.regions.iter().try_for_each(FileRegion::check)
    }

    /// Whether [`ReadPlan::check`] would have nothing to do.
    pub(crate) fn is_checked(&self) -> bool {
        self.regions.iter().all(FileRegion::is_checked)
    }

    /// The bytes of all regions, which may take as long as a disk takes.
    ///
    /// # Errors
    /// A segment cannot be read.
    pub fn read(&self) -> io::Result<Bytes> {
        let mut bytes = BytesMut::zeroed(self.bytes);
        let mut filled = 0;
        for region in &self.regions {
            region.read_into(&mut bytes[filled..filled + region.len])?;
            filled += region.len;
        }
        Ok(bytes.freeze())
    }
}

/// Where a timestamp was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's offset.
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The epoch of its batch.
    pub epoch: LeaderEpoch,
}

impl Log {
    /// Plans to read from the batch that holds `from` up to the batch boundary at or before `until` (exclusive;
    /// the high watermark, or what the reader may see), at most `bytes_max` bytes. With `is_first_whole` the first
    /// batch is given whole even if it is larger (KIP-74).
    ///
    /// Nothing is read but index entries and headers. Offsets outside the log are refused; an offset at or beyond
    /// `until` gives an empty plan.
    pub fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        until: Offset,
        is_first_whole: bool,
    ) -> Result<ReadPlan, LogError> {
        let (start, end) = (self.log_start, self.end());
        if from < start || from > end {
            return Err(LogError::OutOfRange { offset: from, start, end });
        }
        let until = until.min(end);
        // Whoever asks for no bytes at all still gets the one batch (KIP-74).
        let bytes_max = if is_first_whole { bytes_max.max(1) } else { bytes_max };
        let mut plan = ReadPlan::default();
        if from >= until {
            return Ok(plan);
        }
        let first = self.segments.iter().rposition(|s| s.base <= from).unwrap_or(0);
        for (i, segment) in self.segments.iter().enumerate().skip(first) {
            if segment.base >= until {
                break;
            }
            let position = match plan.first_offset {
                Some(_) => 0,
                None => match self.place(segment, i, from)? {
                    Some(batch) if batch.header.base_offset < until => {
                        plan.first_offset = Some(batch.header.base_offset);
                        self.extend(&mut plan, segment, i, batch.position, until, bytes_max)?;
                        let first_bytes = batch.header.size_bytes();
                        if plan.bytes < first_bytes && !grow_first(&mut plan, first_bytes, is_first_whole) {
                            return Ok(ReadPlan::default());
                        }
                        continue;
                    }
                    Some(_) => break,
                    // Compaction left nothing from here to the segment's end.
                    None => continue,
                },
            };
            if plan.bytes_there >= bytes_max {
                break;
            }
            self.extend(&mut plan, segment, i, position, until, bytes_max)?;
        }
        Ok(plan)
    }

    /// Adds a segment's bytes from a batch boundary on, as far as `until` and the limit allow.
    fn extend(
        &self,
        plan: &mut ReadPlan,
        segment: &Segment,
        number: usize,
        from: u64,
        until: Offset,
        bytes_max: usize,
    ) -> Result<(), LogError> {
        let end = if until >= segment.end {
            segment.size
        } else {
            self.place(segment, number, until)?.map_or(segment.size, |batch| batch.position)
        };
        // What is behind damage is read by itself.
        let gap = segment.file.trust().holes().into_iter().find(|hole| hole.from >= from);
        let end = gap.map_or(end, |gap| end.min(gap.from));
        let room = bytes_max.saturating_sub(plan.bytes);
        let there = usize::try_from(end.saturating_sub(from)).unwrap_or(usize::MAX);
        let mut len = there.min(room);
        plan.bytes_there += len;
        if room < there && bytes_max >= self.config.cut_bytes_min() {
            let boundary = segment.index.boundary_at_or_below(from + room as u64);
            let whole = usize::try_from(boundary.saturating_sub(from)).unwrap_or(room);
            // A first batch that is larger than the limit is the caller's to judge.
            if whole > 0 || plan.bytes > 0 {
                len = whole;
            }
        }
        if len > 0 {
            plan.regions.push(FileRegion { file: segment.file.clone(), from, len });
            plan.bytes += len;
            plan.cuts += segment.file.cuts();
        }
        Ok(())
    }

    /// The first batch of a segment whose last offset is not below `offset`; of the newest batches from memory.
    pub(super) fn place(
        &self,
        segment: &Segment,
        number: usize,
        offset: Offset,
    ) -> Result<Option<Located>, LogError> {
        if number + 1 == self.segments.len()
            && let Some(oldest) = self.recent.front()
            && offset >= oldest.header.base_offset
        {
            let found = self.recent.partition_point(|batch| batch.header.last_offset() < offset);
            return Ok(self.recent.get(found).copied());
        }
        segment.locate(offset)
    }

    /// The headers of all batches from the one that holds `from` to the log end, in order: for rebuilding what
    /// is derived from the log (epochs, producers).
    pub fn batches_from(&self, from: Offset) -> BatchesFrom<'_> {
        let first = self.segments.iter().rposition(|s| s.base <= from).unwrap_or(0);
        BatchesFrom { segments: self.segments[first..].iter(), from, headers: None }
    }

    /// As [`Log::batches_from`], without the batches whose offsets the disk has damaged. Their first reader reports them.
    ///
    /// Only a batch that does not join its neighbours is read and checked: compaction leaves such gaps, too.
    pub(crate) fn placed_batches_from(
        &self,
        from: Offset,
    ) -> impl Iterator<Item = Result<Located, LogError>> {
        let mut batches = self.batches_from(from);
        let with_segment =
            move || Some((batches.next()?, batches.headers.as_ref().map(|(segment, _)| *segment)));
        let (mut batches, mut expected) = (std::iter::from_fn(with_segment).peekable(), from);
        std::iter::from_fn(move || {
            loop {
                let (batch, segment) = batches.next()?;
                let (Ok(found), Some(segment)) = (&batch, segment) else { return Some(batch) };
                let next = batches
                    .peek()
                    .and_then(|(next, _)| next.as_ref().ok())
                    .map_or(self.end(), |next| next.header.base_offset);
                let joins = found.header.base_offset == expected && found.header.next_offset() == next;
                if joins || segment.file.check(&(found.position..found.end())).is_ok() {
                    expected = found.header.next_offset();
                    return Some(batch);
                }
            }
        })
    }

    /// What a batch of this log holds. Only a control batch is read for that.
    pub fn content_of(&self, header: &BatchHeader) -> Result<Content, LogError> {
        if !header.attributes.is_control() {
            return Ok(Content::Records);
        }
        let batch = self.read_batch(header.base_offset)?.unwrap_or_default();
        Ok(Content::of(header, &batch.into()))
    }

    /// The header of the batch that ends right before `end`, if there is one.
    pub(crate) fn batch_before(&self, end: Offset) -> Result<Option<BatchHeader>, LogError> {
        let Some(batch) = self.batches_from(end.plus(-1)).next() else { return Ok(None) };
        Ok(Some(batch?.header).filter(|header| header.next_offset() == end))
    }

    /// One batch's bytes, checked against nothing: the caller knows what it asks for.
    pub fn read_batch(&self, at: Offset) -> Result<Option<Vec<u8>>, LogError> {
        let first = self.segments.iter().rposition(|s| s.base <= at).unwrap_or(0);
        for segment in &self.segments[first..] {
            if let Some(batch) = segment.locate(at)? {
                return segment.read_batch(&batch).map(Some);
            }
        }
        Ok(None)
    }
}

/// Lets a first batch that is larger than the limit through whole, if that is wanted.
fn grow_first(plan: &mut ReadPlan, first_bytes: usize, is_first_whole: bool) -> bool {
    if !is_first_whole {
        return false;
    }
    let Some(region) = plan.regions.first_mut() else { return false };
    region.len = first_bytes;
    plan.cuts = region.file.cuts();
    plan.regions.truncate(1);
    plan.bytes = first_bytes;
    plan.bytes_there = first_bytes;
    true
}

/// See [`Log::batches_from`].
#[derive(Debug)]
pub struct BatchesFrom<'a> {
    segments: std::slice::Iter<'a, Segment>,
    from: Offset,
    headers: Option<(&'a Segment, Headers)>,
}

impl Iterator for BatchesFrom<'_> {
    type Item = Result<Located, LogError>;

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

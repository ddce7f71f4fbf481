//! Log compaction: retains only the newest record of each key, at its original offset.
//!
//! A [`CleaningPass`] is one pass over one log. It reads only sealed segments and writes cleaned copies, so it
//! needs no lock. Each completed copy replaces its source segments under the partition's lock
//! ([`Log::swap_cleaned`]).
//!
//! ```text
//! lock:    let mut cleaning = log.plan_cleaning(bound, ..)?
//! no lock: loop { match cleaning.step(bytes)? { More => {}, Swap => lock: log.swap_cleaned(&mut cleaning)?, Done => break } }
//! lock:    log.finish_cleaning(cleaning)
//! ```
//! Compaction retains the following regardless of keys:
//!
//! - [Transaction markers](super::markers) that are still needed (ST-09).
//! - Everything at or above the bound (high watermark, last stable offset, active segment).
//! - The last batch of each copy and the last batches of each live producer, if necessary as empty batches, so
//!   that end offsets and sequence numbers are never lost (ST-10).
//!
//! A tombstone is retained for `delete.retention.ms` after the first pass that saw it as its key's newest
//! record. The batch stores that deadline as its delete horizon (KIP-534). Tombstones are also retained while a
//! replica is offline ([`CleaningPass::with_tombstone_removal`]).
//!
//! A copy is written as `.cleaned`, synced, and renamed to `<base>-<end>.swap`. After a crash, recovery
//! completes the swap if the rename happened, and otherwise deletes the copy.

use super::blocks::SegmentAllocation;
use super::error::{Corruption, LogError};
use super::file::{FileRegion, SegmentFile};
use super::flush::{FlushJob, FlushScope};
use super::index::SegmentIndex;
use super::offset_map::OffsetMap;
use super::scan::{BATCHES_WINDOW_BYTES, BatchScanner, ScannedBatch};
use super::segment::{
    CLEANED_EXTENSION, INDEX_EXTENSION, LOG_EXTENSION, LogContext, Segment, file_name, swap_name,
};
use super::{CleanerTransactionState, Log, LogConfig};
use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, BatchError, BatchHeader, Record, records};
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::journal::LogPosition;
use highwater_core::replica::ProducerBatches;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of written bytes from which a cleaned segment is written back before its final sync.
const WRITEBACK_BYTES_MIN: u64 = 1 << 20;

/// The limits of one compaction pass, and the batches that it must retain.
#[derive(Clone, Debug)]
pub struct CleaningRules {
    /// The offset at and above which nothing is compacted: the lower of the high watermark and the last stable
    /// offset.
    pub bound: Offset,
    /// The batches that carry the state of live idempotent producers. Compaction retains them, at least as
    /// empty headers.
    pub producer_batches: ProducerBatches,
    /// The maximum number of keys in the pass's offset map. A log with more dirty keys needs another pass.
    pub keys_max: usize,
}

/// The result of one step of a compaction pass, which determines the caller's next call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleaningStep {
    /// The compaction step has processed the allowed number of bytes, and work remains. Call
    /// [`CleaningPass::step`] again.
    More,
    /// A cleaned segment is ready. Call [`Log::swap_cleaned`] next.
    Swap,
    /// The pass is complete. Call [`Log::finish_cleaning`] next.
    Done,
}

/// The byte and record counts of one compaction pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleaningStats {
    /// The bytes of batches read from the source segments while copying.
    pub bytes_read: u64,
    /// The bytes of batches written to the cleaned segments.
    pub bytes_written: u64,
    /// The number of records that compaction removed.
    pub records_dropped: u64,
    /// The number of records that compaction examined and retained.
    pub records_retained: u64,
}

/// A snapshot of a sealed segment that a compaction pass reads, taken when the pass was planned.
#[derive(Clone, Debug)]
struct SourceSegment {
    base: Offset,
    end: Offset,
    size: u64,
    file: Arc<SegmentFile>,
}

/// A cleaned segment that is being written, with the consecutive source segments that it will replace.
#[derive(Debug)]
struct CleanedSegment {
    sources: Vec<SourceSegment>,
    /// The index in `sources` of the segment that is being read.
    source_index: usize,
    batches: Option<BatchScanner>,
    file: Arc<SegmentFile>,
    index: SegmentIndex,
    size: u64,
    buffer: Vec<u8>,
    blocks: SegmentAllocation,
}

/// One compaction pass over one log. It first builds an offset map from the dirty segments, and then copies the
/// retained records into cleaned segments. See the [module](self).
#[derive(Debug)]
pub struct CleaningPass {
    tp: TopicPartition,
    dir: PathBuf,
    context: LogContext,
    config: LogConfig,
    transactions: CleanerTransactionState,
    should_drop_tombstones: bool,
    rules: CleaningRules,
    now: Timestamp,
    generation: u64,
    flush: Option<FlushJob>,
    is_flushed: bool,
    /// The uncompacted segments whose keys are not in the offset map yet, newest first. The last element is the
    /// segment that is being read.
    unmapped: Vec<SourceSegment>,
    map_reader: Option<BatchScanner>,
    first_dirty: Offset,
    offset_map: OffsetMap,
    /// The offset below which the keys of all dirty records are in the offset map.
    map_end: Offset,
    cleanable: Vec<SourceSegment>,
    is_mapped: bool,
    /// Whether the log has more dirty keys than fit into this pass's offset map.
    is_partial: bool,
    groups: Vec<Vec<SourceSegment>>,
    copy: Option<CleanedSegment>,
    stats: CleaningStats,
}

impl Log {
    /// Returns the offset below which the log has been compacted.
    pub const fn cleaned_through(&self) -> Offset {
        self.cleaned_through
    }

    /// Plans a compaction pass over the sealed segments below `rules.bound`. Returns `None` if the topic is not
    /// compacted, the log has failed, or Kafka's rules (dirty ratio and compaction lags) do not call for a
    /// pass.
    pub fn plan_cleaning(&mut self, rules: CleaningRules, now: Timestamp) -> Option<CleaningPass> {
        if !self.config.is_compact_policy || self.poison_cause.is_some() {
            return None;
        }
        let cleanable = self.cleanable_segments(rules.bound, now);
        let first_dirty = self.cleaned_through.max(self.log_start);
        let dirty: Vec<SourceSegment> = cleanable.iter().filter(|s| s.end > first_dirty).cloned().collect();
        let bytes = |sources: &[SourceSegment]| sources.iter().map(|s| s.size).sum::<u64>();
        let (dirty_bytes, total_bytes) = (bytes(&dirty), bytes(&cleanable));
        // As in Kafka, the ratio must be exceeded. A ratio of 1 never is, which is how users disable cleaning.
        let threshold = u128::from(total_bytes) * u128::from(self.config.dirty_billionths_min);
        let is_dirty_enough = u128::from(dirty_bytes) * 1_000_000_000 > threshold;
        if dirty_bytes == 0 || !(is_dirty_enough || self.is_overdue(&dirty, now)) {
            return None;
        }
        Some(CleaningPass {
            tp: self.tp,
            dir: self.dir.clone(),
            context: match self.context.disk.without_spare_room() {
                Some(disk) => self.context.with_disk(disk),
                None => self.context.clone(),
            },
            config: self.config.clone(),
            generation: self.generation,
            flush: self.flush_job(FlushScope::Sealed),
            is_flushed: false,
            unmapped: dirty.into_iter().rev().collect(),
            map_reader: None,
            first_dirty,
            offset_map: OffsetMap::new(rules.keys_max),
            map_end: first_dirty,
            cleanable,
            is_mapped: false,
            is_partial: false,
            groups: Vec::new(),
            copy: None,
            stats: CleaningStats::default(),
            transactions: CleanerTransactionState::default(),
            should_drop_tombstones: true,
            rules,
            now,
        })
    }

    /// Returns the leading sealed segments below `bound` whose records are all older than
    /// `min.compaction.lag.ms`.
    fn cleanable_segments(&self, bound: Offset, now: Timestamp) -> Vec<SourceSegment> {
        let sealed = &self.segments[..self.segments.len() - 1];
        let is_cleanable = |s: &&Segment| {
            let lag_ms = self.config.compaction_lag_ms_min;
            s.end <= bound && (lag_ms == 0 || now.ms_since(s.stats(false).max_timestamp) >= lag_ms)
        };
        let eligible = sealed.iter().take_while(is_cleanable);
        let sources =
            eligible.map(|s| SourceSegment { base: s.base, end: s.end, size: s.size, file: s.file.clone() });
        sources.collect()
    }

    /// Returns whether the first batch of the dirty segments is older than `max.compaction.lag.ms` (KIP-354).
    fn is_overdue(&self, dirty: &[SourceSegment], now: Timestamp) -> bool {
        let Some(first) = dirty.first() else { return false };
        let segment = self.segments.iter().find(|s| s.base == first.base);
        let oldest = segment.and_then(|s| s.headers(0).ok()?.next()?.ok());
        oldest
            .is_some_and(|batch| now.ms_since(batch.header.max_timestamp) > self.config.compaction_lag_ms_max)
    }

    /// Replaces the source segments with the compaction pass's completed cleaned segment. Returns `false` if
    /// there is no such segment. Also returns `false`, and discards it, if the sources are not flushed, or
    /// truncation or retention has changed them since the pass was planned.
    pub fn swap_cleaned(&mut self, cleaning: &mut CleaningPass) -> Result<bool, LogError> {
        self.check_writable()?;
        let Some(copy) = cleaning.copy.take() else { return Ok(false) };
        self.generation = self.generation.max(cleaning.generation);
        if let Some(job) = cleaning.flush.take() {
            self.complete_flush(&job.ticket, Ok(()))?;
        }
        let Some(first) = self.index_of_sources(&copy.sources) else {
            let dropped = copy.discard(&self.context);
            return self.poison_on_error(dropped).map(|()| false);
        };
        self.swap_count += 1;
        let swapped = self.swap_files(copy, first, cleaning.now);
        self.poison_on_error(swapped).map(|()| true)
    }

    /// Returns the index in the log's segment list of the first of `sources`, the segments that a cleaned
    /// segment is to replace. Returns `None` unless all of them are still sealed segments of the log and are
    /// flushed.
    fn index_of_sources(&self, sources: &[SourceSegment]) -> Option<usize> {
        let base = sources.first()?.base;
        let first = self.segments.iter().position(|s| s.base == base)?;
        let present = self.segments[first..self.segments.len() - 1].iter();
        let unchanged_count =
            present.zip(sources).filter(|(s, source)| Arc::ptr_eq(&s.file, &source.file)).count();
        let is_flushed = sources.last()?.end <= self.flush.through();
        (unchanged_count == sources.len() && is_flushed).then_some(first)
    }

    fn swap_files(&mut self, mut copy: CleanedSegment, first: usize, now: Timestamp) -> Result<(), LogError> {
        let (base, end) = copy.range();
        // The cleaned segment must be below the persisted recovery point, where recovery does not mistake
        // offset gaps for a torn tail.
        self.update_recovery_point();
        self.recovery_points.ensure_flushed(self.tp, end)?;
        self.journal.revoke(self.tp, LogPosition::start_of(base)..LogPosition::start_of(end))?;
        let disk = self.context.disk.clone();
        let rename = |from: &Path, to: &Path| disk.rename(from, to).map_err(LogError::io("rename", from));
        let sync_dir = |dir: &Path| disk.sync_dir(dir).now().map_err(LogError::io("sync", dir));
        let swap = self.dir.join(swap_name(base, end));
        rename(&copy.file.path(), &swap)?;
        sync_dir(&self.dir)?;
        let old: Vec<Segment> = self.segments.drain(first..first + copy.sources.len()).collect();
        for segment in &old {
            // Keep the old file open for its current readers.
            let _ = segment.file.pin();
            self.remove_files(segment)?;
        }
        sync_dir(&self.dir)?;
        let path = self.dir.join(file_name(base, LOG_EXTENSION));
        rename(&swap, &path)?;
        copy.file.set_path(&path);
        let index_path = self.dir.join(file_name(base, INDEX_EXTENSION));
        rename(copy.index.path(), &index_path)?;
        copy.index.set_path(&index_path);
        self.flush.mark_dir_changed();
        let mut segment = Segment::with_files(base, end, copy.size, copy.file, copy.index, now);
        segment.written = old.last().map_or(now, |newest| newest.written);
        self.segments.insert(first, segment);
        Ok(())
    }

    /// Completes a compaction pass and returns its stats. The next pass starts at the offset where this pass's
    /// offset map ended.
    pub fn finish_cleaning(&mut self, cleaning: CleaningPass) -> CleaningStats {
        self.cleaned_through = self.cleaned_through.max(cleaning.map_end).min(self.end());
        self.update_recovery_point();
        cleaning.stats
    }
}

impl CleanedSegment {
    fn range(&self) -> (Offset, Offset) {
        (self.sources[0].base, self.sources[self.sources.len() - 1].end)
    }

    fn discard(self, context: &LogContext) -> Result<(), LogError> {
        for path in [self.file.path(), self.index.path().to_owned()] {
            match context.disk.remove(&path) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                    return Err(LogError::io("remove", &path)(e));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds a batch to the cleaned segment's buffer, and writes the buffer once it holds `write_bytes`.
    fn append(&mut self, header: &BatchHeader, bytes: &[u8], write_bytes: usize) -> Result<(), LogError> {
        self.index.observe(self.size, header);
        self.size += bytes.len() as u64;
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= write_bytes { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), LogError> {
        let position = self.size - self.buffer.len() as u64;
        let written = self.file.handle().and_then(|file| file.write_now(position, &self.buffer));
        self.buffer.clear();
        written.map_err(LogError::io("write", &self.file.path()))
    }

    fn finish(&mut self) -> Result<(), LogError> {
        self.write()?;
        let (_, end) = self.range();
        self.index.seal(self.size, end);
        self.index.save()?;
        let files = [Some(&self.file), self.index.file()];
        for file in files.into_iter().flatten() {
            let synced = file.handle().and_then(|handle| handle.sync_now());
            synced.map_err(LogError::io("sync", &file.path()))?;
        }
        Ok(())
    }
}

impl CleaningPass {
    /// Provides the log's transaction state to the pass. Must be called before the first step.
    #[must_use]
    pub(crate) fn with_transactions(self, transactions: CleanerTransactionState) -> Self {
        Self { transactions, ..self }
    }

    /// Sets whether the pass may expire tombstones. If not, it removes none and gives none a delete horizon.
    /// Must be called before the first step.
    #[must_use]
    pub fn with_tombstone_removal(self, should_drop_tombstones: bool) -> Self {
        Self { should_drop_tombstones, ..self }
    }

    /// Takes the offsets of the transaction markers that the next [`Log::swap_cleaned`] may remove. The replica
    /// must forget their transactions before that call, or a consumer would skip the producer's records while
    /// waiting for a marker that no longer exists.
    pub(crate) fn take_removable_markers(&mut self) -> SortedSet<Offset> {
        std::mem::take(&mut self.transactions.removable_markers)
    }

    /// Returns whether the log has more dirty keys than fit into this pass's offset map, so that another pass
    /// is needed.
    pub(crate) const fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Returns the newly written part of the cleaned segment, once it is large enough for a writeback.
    pub(crate) fn take_dirty_region(&mut self) -> Option<FileRegion> {
        let copy = self.copy.as_mut()?;
        let written = copy.size - copy.buffer.len() as u64;
        let (from, len) = copy.blocks.take_writeback_range(written, WRITEBACK_BYTES_MIN)?;
        Some(FileRegion::new(copy.file.clone(), from, len as usize))
    }

    /// Returns the files that the next [`Log::swap_cleaned`] deletes.
    pub(crate) fn replaced_files(&self) -> Vec<Arc<SegmentFile>> {
        self.copy.iter().flat_map(|copy| &copy.sources).map(|source| source.file.clone()).collect()
    }

    /// Ends a pass that failed or whose log was deleted, and deletes the files of its unfinished cleaned
    /// segment.
    pub(crate) fn abandon(self) -> Result<(), LogError> {
        self.copy.map_or(Ok(()), |copy| copy.discard(&self.context))
    }

    /// Advances the pass until it has read about `bytes_max` bytes, a cleaned segment is ready, or the pass is
    /// complete.
    ///
    /// After an error, the caller must call [`CleaningPass::abandon`]. The log itself is unchanged.
    pub fn step(&mut self, bytes_max: u64) -> Result<CleaningStep, LogError> {
        if !self.is_flushed {
            if let Some(job) = &self.flush {
                job.run(&*self.context.disk).map_err(LogError::io("sync", &self.dir))?;
            }
            self.is_flushed = true;
        }
        let mut remaining_bytes = bytes_max;
        while !self.is_mapped {
            if remaining_bytes == 0 {
                return Ok(CleaningStep::More);
            }
            let read = self.map_batch()?;
            remaining_bytes = remaining_bytes.saturating_sub(read);
        }
        loop {
            if remaining_bytes == 0 {
                return Ok(CleaningStep::More);
            }
            match &mut self.copy {
                None => match self.groups.pop() {
                    None => return Ok(CleaningStep::Done),
                    Some(sources) => self.copy = Some(self.start_copy(sources)?),
                },
                Some(_) => match self.copy_batch()? {
                    Some(read) => remaining_bytes = remaining_bytes.saturating_sub(read),
                    None => return Ok(CleaningStep::Swap),
                },
            }
        }
    }

    /// Adds the keys of the next dirty batch to the offset map. Returns the number of bytes read.
    fn map_batch(&mut self) -> Result<u64, LogError> {
        let Some(source) = self.unmapped.last().cloned() else {
            self.finish_map();
            return Ok(0);
        };
        let batches = match &mut self.map_reader {
            Some(batches) => batches,
            None => self.map_reader.insert(source.batches()?),
        };
        match next_batch(batches, &source)? {
            ScannedBatch::Batch(batch, _) if batch.header.last_offset() < self.first_dirty => {
                Ok(batch.header.size_bytes() as u64)
            }
            ScannedBatch::Batch(batch, bytes) => {
                source.file.check(&(batch.position..batch.end()))?;
                let size = bytes.len() as u64;
                if !batch.header.attributes.is_control() && !self.transactions.aborted.contains(&batch.header)
                {
                    let keys = keys(bytes)
                        .map_err(|cause| source.corrupt(batch.position, batch.header.base_offset, cause))?;
                    if !self.offset_map.add(keys.iter().map(|(key, offset)| (&key[..], *offset))) {
                        // The offset map is full. Leave the remaining records to another pass.
                        self.is_partial = true;
                        self.unmapped.clear();
                        self.finish_map();
                        return Ok(size);
                    }
                }
                self.map_end = batch.header.next_offset();
                Ok(size)
            }
            ScannedBatch::Invalid(fault) => {
                let (position, offset) = (batches.position, batches.offset);
                Err(source.corrupt(position, offset, fault))
            }
            ScannedBatch::End => {
                self.map_end = self.map_end.max(source.end);
                self.unmapped.pop();
                self.map_reader = None;
                Ok(0)
            }
        }
    }

    /// Completes the offset map, and prepares the copying by grouping small consecutive segments, so that each
    /// group becomes one cleaned segment.
    fn finish_map(&mut self) {
        self.is_mapped = true;
        self.map_reader = None;
        self.offset_map.sort_and_dedup();
        let mut groups: Vec<Vec<SourceSegment>> = Vec::new();
        for source in self.cleanable.drain(..).take_while(|s| s.base < self.map_end) {
            let fits = groups.last().is_some_and(|group| {
                let bytes: u64 = group.iter().map(|s| s.size).sum();
                bytes + source.size <= u64::from(self.config.segment_bytes)
                    && source.end.0 - group[0].base.0 <= i64::from(i32::MAX)
            });
            match groups.last_mut() {
                Some(group) if fits => group.push(source),
                _ => groups.push(vec![source]),
            }
        }
        groups.reverse();
        self.groups = groups;
    }

    fn start_copy(&mut self, sources: Vec<SourceSegment>) -> Result<CleanedSegment, LogError> {
        self.generation += 1;
        let base = sources[0].base;
        let path = |extension| self.dir.join(file_name(base, &format!("{extension}.{CLEANED_EXTENSION}")));
        let (disk, files) = (self.context.disk.clone(), self.context.files.clone());
        let log_path = path(LOG_EXTENSION);
        let file = SegmentFile::create(disk.clone(), files.clone(), log_path.clone())
            .map_err(LogError::io("create", &log_path))?;
        let identity = Segment::identity(self.tp, base, self.generation);
        let index =
            SegmentIndex::new(disk, files, path(INDEX_EXTENSION), identity, self.config.index_interval_bytes);
        Ok(CleanedSegment {
            sources,
            source_index: 0,
            batches: None,
            file,
            index,
            size: 0,
            buffer: Vec::new(),
            blocks: SegmentAllocation::new(0),
        })
    }

    /// Copies the retained records of the next batch to the cleaned segment. Returns the number of bytes read,
    /// or `None` at the end of the last source segment.
    fn copy_batch(&mut self) -> Result<Option<u64>, LogError> {
        let Some(mut copy) = self.copy.take() else { return Ok(None) };
        let copied = self.copy_batch_into(&mut copy);
        self.copy = Some(copy);
        copied
    }

    fn copy_batch_into(&mut self, copy: &mut CleanedSegment) -> Result<Option<u64>, LogError> {
        let Some(source) = copy.sources.get(copy.source_index).cloned() else {
            copy.finish()?;
            return Ok(None);
        };
        let (_, group_end) = copy.range();
        let batches = match &mut copy.batches {
            Some(batches) => batches,
            None => copy.batches.insert(source.batches()?),
        };
        let is_last_source = copy.source_index + 1 == copy.sources.len();
        match next_batch(batches, &source)? {
            ScannedBatch::Batch(batch, bytes) => {
                source.file.check(&(batch.position..batch.end()))?;
                let size = bytes.len() as u64;
                let is_last =
                    is_last_source && (batch.end() == source.size || batch.header.next_offset() == group_end);
                let bytes = Bytes::copy_from_slice(bytes);
                let retained = self
                    .filter(&batch.header, &bytes, is_last)
                    .map_err(|cause| source.corrupt(batch.position, batch.header.base_offset, cause))?;
                self.stats.bytes_read += size;
                if let Some((header, bytes)) = retained {
                    self.stats.bytes_written += bytes.len() as u64;
                    copy.append(&header, &bytes, self.config.step_bytes)?;
                }
                Ok(Some(size))
            }
            ScannedBatch::Invalid(fault) => {
                let (position, offset) = (batches.position, batches.offset);
                Err(source.corrupt(position, offset, fault))
            }
            ScannedBatch::End => {
                copy.batches = None;
                copy.source_index += 1;
                Ok(Some(0))
            }
        }
    }

    /// Returns the batch with only the records that compaction retains, or `None` if the entire batch is
    /// dropped. The last batch of a cleaned segment (`is_last`) and batches that carry a live producer's state
    /// are retained even if they become empty.
    fn filter(
        &mut self,
        header: &BatchHeader,
        bytes: &Bytes,
        is_last: bool,
    ) -> Result<Option<(BatchHeader, Bytes)>, BatchError> {
        let must_retain = is_last || self.rules.producer_batches.contains(header);
        let is_obsolete_marker = self.transactions.observe(header) && !must_retain;
        if (header.attributes.is_control() && !is_obsolete_marker) || header.base_offset >= self.map_end {
            return Ok(Some((*header, bytes.clone())));
        }
        let is_expired = header.attributes.has_delete_horizon() && header.base_timestamp <= self.now;
        let is_aborted = self.transactions.aborted.contains(header);
        let mut retained = Vec::new();
        let mut count = 0;
        for record in records(bytes)? {
            let record = record?;
            count += 1;
            let is_retained = if is_obsolete_marker {
                !is_expired
            } else {
                !is_aborted && self.should_retain(&record, is_expired)
            };
            if is_retained {
                retained.push(record);
            }
        }
        self.stats.records_retained += retained.len() as u64;
        self.stats.records_dropped += (count - retained.len()) as u64;
        let needs_horizon = !header.attributes.has_delete_horizon()
            && retained.iter().any(|record| is_obsolete_marker || self.is_removable_tombstone(record));
        if retained.len() == count && !needs_horizon && count > 0 {
            return Ok(Some((*header, bytes.clone())));
        }
        if retained.is_empty() && !must_retain {
            return Ok(None);
        }
        let mut builder = BatchBuilder::retaining(header);
        if needs_horizon {
            let retention_ms = self.config.delete_retention_ms;
            builder = builder.delete_horizon(Timestamp(self.now.0.saturating_add(retention_ms)));
        }
        retained.iter().for_each(|record| builder.retain(record));
        let batch = builder.build();
        Ok(Some((*batch.header(), batch.bytes().clone())))
    }

    /// Returns whether compaction retains `record`: it must have a key, be the newest record of that key, and
    /// not be a tombstone that this pass may remove because its batch's delete horizon has passed
    /// (`is_expired`).
    fn should_retain(&self, record: &Record, is_expired: bool) -> bool {
        // A record without a key is invalid in a compacted log. Kafka's cleaner also drops it.
        let Some(key) = &record.key else { return false };
        let is_newest = self.offset_map.offset(key).is_none_or(|newest| record.offset >= newest);
        is_newest && !(is_expired && self.is_removable_tombstone(record))
    }

    const fn is_removable_tombstone(&self, record: &Record) -> bool {
        self.should_drop_tombstones && record.value.is_none()
    }
}

impl SourceSegment {
    fn batches(&self) -> Result<BatchScanner, LogError> {
        let epoch = LeaderEpoch(i32::MIN);
        let handle = self.file.background_handle().map_err(LogError::io("read", &self.file.path()))?;
        Ok(BatchScanner::with_read_size(handle, 0, self.size, (self.base, epoch), BATCHES_WINDOW_BYTES))
    }

    fn corrupt(&self, position: u64, offset: Offset, cause: impl fmt::Display) -> LogError {
        LogError::Corrupt(Corruption { path: self.file.path(), position, offset, cause: cause.to_string() })
    }
}

/// Reads the next batch of a source segment, and converts a read error into a `LogError`.
fn next_batch<'a>(
    batches: &'a mut BatchScanner,
    source: &SourceSegment,
) -> Result<ScannedBatch<'a>, LogError> {
    let (position, offset) = (batches.position, batches.offset);
    batches.next().map_err(|error| LogError::unreadable(&source.file.path(), position, offset, error))
}

/// Returns the key and offset of each record in `batch` that has a key.
fn keys(batch: &[u8]) -> Result<Vec<(Bytes, Offset)>, BatchError> {
    let batch = Bytes::copy_from_slice(batch);
    let mut keys = Vec::new();
    for record in records(&batch)? {
        let record = record?;
        if let Some(key) = record.key {
            keys.push((key, record.offset));
        }
    }
    Ok(keys)
}

//! Edits the files of one log on a stopped node, as an operator's mistake or a failing device would. Every edit
//! is durable, so a later power loss does not undo it.

use super::edit::{self, pick};
use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use crate::whole::machine::DATA_DIR;
use highwater_broker::storage::disk::Disk;
use highwater_broker::storage::log::{METADATA_FILE, RecoveryPoint, dir_name};
use highwater_core::batch::{BatchHeader, HEADER_BYTES};
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::quorum::LogBatch;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

const SEGMENT_SUFFIX: &str = ".log";
const SNAPSHOT_SUFFIX: &str = ".checkpoint";
const INDEX_EXTENSION: &str = "index";
const ABORTED_INDEX_EXTENSION: &str = "txnindex";

/// The suffixes of the files that a node can rebuild from a log's segments or from the object store.
const DERIVED_SUFFIXES: [&str; 4] = [".index", ".txnindex", ".snapshot", ".border"];

/// The number of digits of the offset with which the name of a segment, an index or a snapshot starts.
const OFFSET_DIGITS: usize = 20;

/// The bytes of a batch that hold its leader epoch, which its checksum does not cover.
const EPOCH_BYTES: Range<u64> = 12..16;

/// The size of an index entry, and the bytes of the entry that hold its position in the segment.
const INDEX_ENTRY_BYTES: usize = 32;
const INDEX_POSITION_BYTES: Range<usize> = 8..12;

/// The directory of one log on the disk of a stopped node. An edit fails with `NotFound` if the log lacks the
/// file or batch that it needs.
pub(super) struct LogFiles<'a> {
    disk: &'a SimDisk,
    dir: PathBuf,
}

/// A file whose name starts with an offset: the base offset of a segment, or the end offset of a snapshot.
struct NumberedFile {
    path: PathBuf,
    offset: i64,
    len: u64,
}

/// A segment other than the last one of its log.
pub(super) struct SealedSegment {
    pub(super) path: PathBuf,
    len: u64,
    pub(super) offsets: Range<i64>,
}

/// The location of a batch in a log's files.
pub(super) struct StoredBatch {
    pub(super) offsets: Range<i64>,
    pub(super) header: BatchHeader,
    pub(super) path: PathBuf,
    bytes: Range<u64>,
}

impl<'a> LogFiles<'a> {
    pub(super) fn of_partition(disk: &'a SimDisk, topic: &str, partition: i32) -> Self {
        Self { disk, dir: Path::new(DATA_DIR).join(dir_name(topic, PartitionIndex(partition))) }
    }

    pub(super) fn of_metadata(disk: &'a SimDisk) -> Self {
        Self::of_partition(disk, METADATA_TOPIC, 0)
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn topic_id_file(&self) -> PathBuf {
        self.dir.join(METADATA_FILE)
    }

    /// Removes the log's directory.
    pub(super) fn remove(&self) -> io::Result<()> {
        edit::remove_dir(self.disk, &self.dir)
    }

    /// Truncates the log at a random batch, and returns that batch's base offset. Half of the cuts are at the
    /// batch's start, so that no torn write reveals them. Half are in the last five batches, which the node has
    /// probably not flushed.
    pub(super) fn shorten(&self, rng: &mut Rng) -> io::Result<i64> {
        const TAIL_BATCHES: usize = 5;
        let batches = self.batches()?;
        let first = if rng.happens(500) { batches.len().saturating_sub(TAIL_BATCHES) } else { 0 };
        let StoredBatch { offsets, path, bytes, .. } = pick(rng, &batches[first..])?;
        let len = if rng.happens(500) { bytes.start } else { rng.within(bytes.start, bytes.end - 1) };
        for later in self.files("")?.iter().filter(|file| file.offset > offsets.start) {
            edit::remove(self.disk, &later.path)?;
        }
        edit::truncate(self.disk, path, len)?;
        Ok(offsets.start)
    }

    /// Returns the base offsets of the batches of which `journal` holds a copy.
    pub(super) fn journaled_offsets(&self, journal: &[u8]) -> io::Result<Vec<i64>> {
        let is_journaled = |batch: &&StoredBatch| {
            let segment = edit::read(self.disk, &batch.path);
            let header = &segment[batch.bytes.start as usize..][..HEADER_BYTES];
            journal.windows(HEADER_BYTES).any(|bytes| bytes == header)
        };
        Ok(self.batches()?.iter().filter(is_journaled).map(|batch| batch.offsets.start).collect())
    }

    /// Truncates the segment of `batch` at that batch's start.
    pub(super) fn truncate_at(&self, batch: &StoredBatch) -> io::Result<()> {
        edit::truncate(self.disk, &batch.path, batch.bytes.start)
    }

    /// Lists the sealed segments, in the order of their offsets.
    pub(super) fn sealed_segments(&self) -> io::Result<Vec<SealedSegment>> {
        let files = self.files(SEGMENT_SUFFIX)?;
        let sealed = files.iter().zip(files.iter().skip(1)).map(|(file, next)| SealedSegment {
            path: file.path.clone(),
            len: file.len,
            offsets: file.offset..next.offset,
        });
        Ok(sealed.collect())
    }

    /// Removes or empties a random segment whose absence the node can detect, and returns its base offset. The segment
    /// lies below the recovery point, and either contains the log start, or follows a segment whose index shows
    /// where it ends. Any other gap looks like the result of compaction.
    pub(super) fn remove_flushed_segment(&self, point: RecoveryPoint, rng: &mut Rng) -> io::Result<i64> {
        let segments = self.sealed_segments()?;
        let is_detectable = |(number, segment): &(usize, &SealedSegment)| {
            let is_flushed =
                point.log_start.0 < segment.offsets.end && segment.offsets.end <= point.flushed.0;
            let follows_seal =
                || segment.offsets.start > point.log_start.0 && self.has_sealed_index(&segments[number - 1]);
            is_flushed && (*number == 0 || follows_seal())
        };
        let candidates: Vec<_> = segments.iter().enumerate().filter(is_detectable).collect();
        let (_, segment) = pick(rng, &candidates)?;
        if rng.happens(300) {
            self.empty_segment(segment, rng)?;
        } else {
            self.remove_segment(segment)?;
        }
        Ok(segment.offsets.start)
    }

    fn has_sealed_index(&self, segment: &SealedSegment) -> bool {
        let index = edit::read(self.disk, &segment.path.with_extension(INDEX_EXTENSION));
        let seal = index.last_chunk::<INDEX_ENTRY_BYTES>();
        segment.len > 0
            && seal.is_some_and(|it| it[INDEX_POSITION_BYTES] == (segment.len as u32).to_be_bytes())
    }

    pub(super) fn remove_segment(&self, segment: &SealedSegment) -> io::Result<()> {
        edit::remove(self.disk, &segment.path)
    }

    pub(super) fn has_aborted_index(&self, segment: &SealedSegment) -> bool {
        !edit::read(self.disk, &segment.path.with_extension(ABORTED_INDEX_EXTENSION)).is_empty()
    }

    pub(super) fn remove_segment_with_aborted_index(&self, segment: &SealedSegment) -> io::Result<()> {
        self.remove_segment(segment)?;
        edit::remove(self.disk, &segment.path.with_extension(ABORTED_INDEX_EXTENSION))
    }

    /// Empties `segment`, and sometimes removes its index.
    pub(super) fn empty_segment(&self, segment: &SealedSegment, rng: &mut Rng) -> io::Result<()> {
        if rng.happens(500) {
            edit::remove_if_present(self.disk, &segment.path.with_extension(INDEX_EXTENSION))?;
        }
        edit::truncate(self.disk, &segment.path, 0)
    }

    /// Overwrites the index of the segment `to` with the index of the segment `from`.
    pub(super) fn misplace_index(&self, from: &SealedSegment, to: &SealedSegment) -> io::Result<()> {
        let index = edit::read(self.disk, &from.path.with_extension(INDEX_EXTENSION));
        edit::write(self.disk, &to.path.with_extension(INDEX_EXTENSION), &index)
    }

    /// Flips a bit in the records of `batch`, and removes the index of its segment, so that recovery must read
    /// the batch.
    pub(super) fn damage_unindexed(&self, batch: &StoredBatch, rng: &mut Rng) -> io::Result<()> {
        let records = batch.bytes.start + HEADER_BYTES as u64..batch.bytes.end;
        edit::flip_bit(self.disk, &batch.path, records, rng)?;
        edit::remove_if_present(self.disk, &batch.path.with_extension(INDEX_EXTENSION))
    }

    /// Raises the leader epoch of `batch`. Only the checksum in the segment's index reveals that.
    pub(super) fn raise_epoch(&self, batch: &StoredBatch) -> io::Result<()> {
        self.disk.flip_bit(&batch.path, batch.bytes.start + EPOCH_BYTES.start, 0)
    }

    /// Removes, truncates or corrupts about half of the log's indexes and producer snapshots.
    pub(super) fn damage_derived_files(&self, rng: &mut Rng) -> io::Result<()> {
        for entry in self.disk.list(&self.dir)? {
            if DERIVED_SUFFIXES.iter().any(|suffix| entry.name.ends_with(suffix)) && rng.happens(500) {
                edit::damage(self.disk, &self.dir.join(entry.name), rng)?;
            }
        }
        Ok(())
    }

    /// Flips a bit in a batch after the newest snapshot. Spares the last batch, in which damage is
    /// indistinguishable from a torn write, and the leader epoch, which nothing in an unindexed batch protects.
    pub(super) fn damage_replayed_batch(&self, rng: &mut Rng) -> io::Result<()> {
        let snapshot_end = self.files(SNAPSHOT_SUFFIX)?.last().map_or(0, |snapshot| snapshot.offset);
        let mut batches = self.batches()?;
        batches.pop();
        batches.retain(|batch| batch.offsets.start >= snapshot_end);
        let StoredBatch { path, bytes, .. } = pick(rng, &batches)?;
        let before_epoch = bytes.start..bytes.start + EPOCH_BYTES.start;
        let after_epoch = bytes.start + EPOCH_BYTES.end..bytes.end;
        edit::flip_bit(self.disk, path, if rng.happens(300) { before_epoch } else { after_epoch }, rng)
    }

    /// Flips a bit in the newest snapshot.
    pub(super) fn damage_snapshot(&self, rng: &mut Rng) -> io::Result<()> {
        let snapshot = self.files(SNAPSHOT_SUFFIX)?.pop().ok_or(io::ErrorKind::NotFound)?;
        edit::flip_bit(self.disk, &snapshot.path, 0..snapshot.len, rng)
    }

    /// Lists the files whose names start with an offset and end with `suffix`, in the order of their offsets.
    fn files(&self, suffix: &str) -> io::Result<Vec<NumberedFile>> {
        let entries = self.disk.list(&self.dir)?;
        let files = entries.iter().filter(|entry| entry.name.ends_with(suffix)).filter_map(|entry| {
            let offset = entry.name.get(..OFFSET_DIGITS)?.parse().ok()?;
            Some(NumberedFile { path: self.dir.join(&entry.name), offset, len: entry.len })
        });
        Ok(files.collect())
    }

    /// Lists the intact batches of all segments, in the order of their offsets.
    pub(super) fn batches(&self) -> io::Result<Vec<StoredBatch>> {
        let mut batches = Vec::new();
        for segment in self.files(SEGMENT_SUFFIX)? {
            let mut position = 0;
            for batch in LogBatch::split(edit::read(self.disk, &segment.path).into()).flatten() {
                let bytes = position..position + batch.bytes.len() as u64;
                position = bytes.end;
                let offsets = batch.header.base_offset.0..batch.header.next_offset().0;
                batches.push(StoredBatch {
                    offsets,
                    header: batch.header,
                    path: segment.path.clone(),
                    bytes,
                });
            }
        }
        Ok(batches)
    }
}

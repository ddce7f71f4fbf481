//! Edits the files of a stopped node, as an operator's mistake or a failing device would. Every edit is durable,
//! so a later power loss does not undo it.

use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use crate::whole::machine::DATA_DIR;
use highwater_broker::storage::disk::{Disk, OpenMode};
use highwater_broker::storage::log::dir_name;
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::quorum::LogBatch;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

const SEGMENT_SUFFIX: &str = ".log";
const SNAPSHOT_SUFFIX: &str = ".checkpoint";

/// The number of digits of the offset with which the name of a segment, an index or a snapshot starts.
const OFFSET_DIGITS: usize = 20;

/// The directory of one log on the disk of a stopped node.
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

/// The location of a batch in a log's files.
struct StoredBatch {
    base_offset: i64,
    path: PathBuf,
    bytes: Range<u64>,
}

impl<'a> LogFiles<'a> {
    pub(super) fn of_partition(disk: &'a SimDisk, topic: &str, partition: i32) -> Self {
        Self { disk, dir: Path::new(DATA_DIR).join(dir_name(topic, PartitionIndex(partition))) }
    }

    pub(super) fn of_metadata(disk: &'a SimDisk) -> Self {
        Self::of_partition(disk, METADATA_TOPIC, 0)
    }

    /// Removes the log's directory, and returns a description for the trace.
    pub(super) fn remove(&self) -> io::Result<String> {
        for entry in self.disk.list(&self.dir)? {
            self.disk.remove(&self.dir.join(entry.name))?;
        }
        self.disk.remove_dir(&self.dir)?;
        self.disk.sync_dir(Path::new(DATA_DIR)).now()?;
        Ok(format!("{} is removed", self.dir.display()))
    }

    /// Truncates the log at a random batch, and returns a description for the trace. Half of the cuts are at
    /// the batch's start, so that no torn write reveals them. Half are in the last few batches, which the node
    /// has probably not flushed. Fails with `NotFound` if the log has no batch.
    pub(super) fn shorten(&self, rng: &mut Rng) -> io::Result<String> {
        const TAIL_BATCHES: usize = 5;
        let batches = self.batches()?;
        let first = if rng.happens(500) { batches.len().saturating_sub(TAIL_BATCHES) } else { 0 };
        let StoredBatch { base_offset, path, bytes } = pick(rng, &batches[first..])?;
        let len = if rng.happens(500) { bytes.start } else { rng.within(bytes.start, bytes.end - 1) };
        for later in self.files("")?.iter().filter(|file| file.offset > *base_offset) {
            self.disk.remove(&later.path)?;
        }
        let segment = self.disk.open(path, OpenMode::Write)?;
        segment.truncate(len)?;
        segment.sync_now()?;
        self.disk.sync_dir(&self.dir).now()?;
        Ok(format!("{} is cut at byte {len}, offset {base_offset}", path.display()))
    }

    /// Flips a bit in a batch after the newest snapshot, and returns a description for the trace. Spares the
    /// last batch, in which damage is indistinguishable from a torn write. Fails with `NotFound` if no other
    /// batch follows the snapshot.
    pub(super) fn damage_replayed_batch(&self, rng: &mut Rng) -> io::Result<String> {
        let snapshot_end = self.files(SNAPSHOT_SUFFIX)?.last().map_or(0, |snapshot| snapshot.offset);
        let mut batches = self.batches()?;
        batches.pop();
        batches.retain(|batch| batch.base_offset >= snapshot_end);
        let batch = pick(rng, &batches)?;
        self.flip_bit(&batch.path, &batch.bytes, rng)
    }

    /// Flips a bit in the newest snapshot, and returns a description for the trace. Fails with `NotFound` if
    /// the log has no snapshot.
    pub(super) fn damage_snapshot(&self, rng: &mut Rng) -> io::Result<String> {
        let snapshot = self.files(SNAPSHOT_SUFFIX)?.pop().filter(|snapshot| snapshot.len > 0);
        let snapshot = snapshot.ok_or(io::ErrorKind::NotFound)?;
        self.flip_bit(&snapshot.path, &(0..snapshot.len), rng)
    }

    fn flip_bit(&self, path: &Path, bytes: &Range<u64>, rng: &mut Rng) -> io::Result<String> {
        let byte = rng.within(bytes.start, bytes.end - 1);
        // The sync keeps a later writeback of the original bytes from repairing the device.
        self.disk.open(path, OpenMode::Write)?.sync_now()?;
        self.disk.flip_bit(path, byte, rng.below(8) as u32)?;
        Ok(format!("byte {byte} of {} is damaged", path.display()))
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
    fn batches(&self) -> io::Result<Vec<StoredBatch>> {
        let mut batches = Vec::new();
        for segment in self.files(SEGMENT_SUFFIX)? {
            let mut contents = Vec::new();
            self.disk.peek(&segment.path, &mut contents);
            let mut position = 0;
            for batch in LogBatch::split(contents.into()).flatten() {
                let bytes = position..position + batch.bytes.len() as u64;
                position = bytes.end;
                let base_offset = batch.header.base_offset.0;
                batches.push(StoredBatch { base_offset, path: segment.path.clone(), bytes });
            }
        }
        Ok(batches)
    }
}

/// Picks a random candidate, or fails with `NotFound` if there is none.
pub(super) fn pick<'a, T>(rng: &mut Rng, candidates: &'a [T]) -> io::Result<&'a T> {
    if candidates.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(rng.pick(candidates)) }
}

//! The oracles' own reader of a stopped node's metadata log and snapshots, and the ways in which the endings
//! damage those files.

use super::disk::{self, SEGMENT_SUFFIX, SNAPSHOT_SUFFIX};
use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use crate::whole::cluster::offline_disks::edit;
use highwater_core::batch::HEADER_BYTES;
use highwater_core::cell::quorum::decode_records;
use highwater_core::ids::Offset;
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::quorum::{ControlRecord, LogBatch, VoterSet, control_records};
use highwater_core::time::Timestamp;
use std::path::{Path, PathBuf};

/// The position, in a batch, of a high byte of its base offset. No checksum covers it.
const BASE_OFFSET_BYTE: u64 = 2;
/// The position, in a batch, of the lowest byte of its leader epoch. No checksum covers it.
const LEADER_EPOCH_BYTE: u64 = 15;

/// A kind of damage to a stopped node's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetadataDamage {
    /// A bit is flipped in the records of a batch.
    Records,
    /// A bit is flipped in the base offset of a batch.
    BaseOffset,
    /// A bit is flipped in the leader epoch of a batch, whose records stay readable.
    LeaderEpoch,
    /// A segment is truncated between two batches. Only a node that has flushed those batches can detect it.
    Truncation,
    /// A bit is flipped in the newest snapshot.
    Snapshot,
    /// The directory of the metadata log is removed.
    Removal,
    /// A bit is flipped in the vote file.
    Vote,
}

impl MetadataDamage {
    /// The kinds that are detectable however the node has stopped.
    pub(super) const AFTER_ANY_STOP: &[Self] =
        &[Self::Records, Self::BaseOffset, Self::LeaderEpoch, Self::Removal, Self::Vote];

    pub(super) const ALL: &[Self] = &[
        Self::Records,
        Self::BaseOffset,
        Self::LeaderEpoch,
        Self::Truncation,
        Self::Snapshot,
        Self::Removal,
        Self::Vote,
    ];
}

/// The metadata that can be read from a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadableMetadata {
    pub(super) image: MetadataImage,
    pub(super) voters: VoterSet,
    /// The epoch of the last batch or of the snapshot.
    pub(super) epoch: i32,
    /// The timestamp of the last batch after the snapshot.
    pub(super) changed_at: Option<Timestamp>,
    /// Whether the log or its snapshot is damaged.
    pub(super) is_damaged: bool,
}

#[derive(Debug)]
struct StoredBatch {
    path: PathBuf,
    position: u64,
    batch: LogBatch,
}

/// The intact snapshots and batches in the directory of a metadata log.
#[derive(Debug)]
pub(super) struct StoredMetadata {
    disk: SimDisk,
    snapshots: Vec<PathBuf>,
    batches: Vec<StoredBatch>,
}

impl StoredMetadata {
    pub(super) fn read(disk: &SimDisk) -> Self {
        Self::read_dir(disk, &disk::metadata_dir())
    }

    fn read_dir(disk: &SimDisk, dir: &Path) -> Self {
        let mut batches = Vec::new();
        for path in disk::files(disk, dir, SEGMENT_SUFFIX) {
            let mut position = 0;
            for batch in LogBatch::split(disk::read(disk, &path)).flatten() {
                let size = batch.bytes.len() as u64;
                batches.push(StoredBatch { path: path.clone(), position, batch });
                position += size;
            }
        }
        Self { disk: disk.clone(), snapshots: disk::files(disk, dir, SNAPSHOT_SUFFIX), batches }
    }

    /// Returns all metadata of the disk, committed or not.
    pub(super) fn replay_all(&self) -> ReadableMetadata {
        self.replay(self.snapshots.last(), Offset(i64::MAX))
    }

    /// Replays the batches that follow `snapshot` without a gap and start before `end`.
    fn replay(&self, snapshot: Option<&PathBuf>, end: Offset) -> ReadableMetadata {
        let mut metadata = snapshot.map(|path| self.load_snapshot(path)).unwrap_or_default();
        for StoredBatch { batch, .. } in &self.batches {
            let header = &batch.header;
            if header.base_offset == metadata.image.offset() && header.base_offset < end {
                let records = metadata.decode(batch);
                metadata.image = metadata.image.replayed(&records);
                metadata.image.skip_records(header.next_offset().0 - metadata.image.offset().0);
                metadata.changed_at = Some(header.max_timestamp);
            }
        }
        metadata
    }

    fn load_snapshot(&self, path: &Path) -> ReadableMetadata {
        let mut metadata = ReadableMetadata::default();
        let batches = LogBatch::split(disk::read(&self.disk, path)).flatten();
        let records: Vec<Record> = batches.flat_map(|batch| metadata.decode(&batch)).collect();
        ReadableMetadata { image: MetadataImage::restore(&records, snapshot_end(path)), ..metadata }
    }

    /// Damages the disk, and returns the metadata that remain readable. Damages only batches at or after `from`.
    /// If the disk lacks the file or batch that `damage` needs, removes the metadata log instead.
    pub(super) fn damage(self, damage: MetadataDamage, from: Offset, rng: &mut Rng) -> ReadableMetadata {
        let remaining = match damage {
            MetadataDamage::Vote if self.damage_vote(rng) => return self.replay_all(),
            MetadataDamage::Vote | MetadataDamage::Removal => None,
            MetadataDamage::Snapshot => self.snapshots.split_last().map(|(_, older)| {
                self.damage_snapshot(rng);
                self.replay(older.last(), Offset(i64::MAX))
            }),
            _ => self.damage_batch(damage, from, rng),
        };
        if remaining.is_none() {
            disk::remove_metadata(&self.disk);
        }
        ReadableMetadata { is_damaged: true, ..remaining.unwrap_or_default() }
    }

    fn damage_batch(&self, damage: MetadataDamage, from: Offset, rng: &mut Rng) -> Option<ReadableMetadata> {
        let from = from.max(self.snapshots.last().map_or(Offset::ZERO, |path| snapshot_end(path)));
        // A control batch may start any epoch, so a damaged epoch in one is not always detectable.
        let is_candidate = |stored: &&StoredBatch| {
            let header = &stored.batch.header;
            header.base_offset >= from
                && !(damage == MetadataDamage::LeaderEpoch && header.attributes.is_control())
        };
        let candidates: Vec<_> = self.batches.iter().filter(is_candidate).collect();
        if candidates.is_empty() {
            return None;
        }
        let StoredBatch { path, position, batch } = *rng.pick(&candidates);
        match damage {
            MetadataDamage::LeaderEpoch => {
                self.flip_bit(path, position + LEADER_EPOCH_BYTE, rng);
                return Some(self.replay_all());
            }
            MetadataDamage::BaseOffset => self.flip_bit(path, position + BASE_OFFSET_BYTE, rng),
            MetadataDamage::Truncation => {
                edit::truncate(&self.disk, path, *position).expect("the file exists");
            }
            _ => self.flip_bit(
                path,
                position + rng.within(HEADER_BYTES as u64, batch.bytes.len() as u64 - 1),
                rng,
            ),
        }
        Some(self.replay(self.snapshots.last(), batch.header.base_offset))
    }

    /// Flips a random bit of the vote file. Returns `false` if the file is missing.
    pub(super) fn damage_vote(&self, rng: &mut Rng) -> bool {
        let len = disk::read(&self.disk, &disk::vote_file()).len() as u64;
        if len > 0 {
            self.flip_bit(&disk::vote_file(), rng.below(len), rng);
        }
        len > 0
    }

    fn flip_bit(&self, path: &Path, position: u64, rng: &mut Rng) {
        edit::flip_bit(&self.disk, path, position..position + 1, rng).expect("the file exists");
    }

    /// Flips a bit in the records of the newest snapshot, which must exist.
    pub(super) fn damage_snapshot(&self, rng: &mut Rng) {
        let newest = self.snapshots.last().expect("the disk has a snapshot");
        self.flip_bit(newest, HEADER_BYTES as u64, rng);
    }
}

impl ReadableMetadata {
    /// Returns these metadata, or those of a damaged log that the node has set aside on `disk` if they reach further.
    pub(super) fn or_set_aside(mut self, disk: &SimDisk) -> Self {
        let is_metadata = |dir: &&PathBuf| {
            dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with("metadata."))
        };
        for dir in disk::retained_logs(disk).iter().filter(is_metadata) {
            let mut stored = StoredMetadata::read_dir(disk, dir);
            stored.snapshots.retain(|path| is_snapshot_intact(disk, path));
            let copy = stored.replay_all();
            if copy.image.offset() > self.image.offset() {
                self = Self { is_damaged: true, ..copy };
            }
        }
        self
    }

    /// Returns the metadata records of `batch`, and adopts its epoch and any voter set in it.
    fn decode(&mut self, batch: &LogBatch) -> Vec<Record> {
        self.epoch = batch.header.leader_epoch.0;
        if !batch.header.attributes.is_control() {
            return decode_records(batch).expect("a node wrote this batch");
        }
        for (_, record) in control_records(&batch.bytes).expect("a node wrote this batch") {
            if let ControlRecord::Voters(voters) = record {
                self.voters = voters;
            }
        }
        Vec::new()
    }
}

/// Whether all batches of the snapshot are valid, and the last one is its footer.
fn is_snapshot_intact(disk: &SimDisk, path: &Path) -> bool {
    let batches: Result<Vec<_>, _> = LogBatch::split(disk::read(disk, path)).collect();
    matches!(batches.as_deref(), Ok([_, .., last]) if last.header.attributes.is_control())
}

/// Parses the end offset in the name of a snapshot.
fn snapshot_end(path: &Path) -> Offset {
    let end = path.file_name().and_then(|name| name.to_str()?.split_once('-')?.0.parse().ok());
    Offset(end.expect("a snapshot's name starts with its end offset"))
}

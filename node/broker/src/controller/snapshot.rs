//! Reads and writes snapshots of the metadata image, which allow the start of the metadata log to be deleted
//! (KIP-630).
//!
//! A snapshot is a file named `<end>-<epoch>.checkpoint`, as in Kafka, next to the log's segments. It consists
//! of v2 batches, each with its own CRC: a control batch with voters and lineage, the image as records, and a control
//! batch with the footer. The file is written under a temporary name, synced and renamed, and then the
//! directory is synced. A snapshot that is being fetched has a different suffix until it has been verified.

use crate::storage::disk::{Disk, OpenMode, read_all, read_exact_at, replace_file};
use bytes::Bytes;
use highwater_core::batch::{self, BatchBuilder, BatchError, Codec};
pub(super) use highwater_core::cell::quorum::LoadedSnapshot;
use highwater_core::cell::quorum::SnapshotToWrite;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::metadata::{MetadataImage, Record, RecordError};
use highwater_core::quorum::{
    BadControlBatch, ControlRecord, Lineage, LogBatch, SnapshotHeader, SnapshotId, control_batch,
    control_records,
};
use highwater_core::time::Timestamp;
use std::io;
use std::path::{Path, PathBuf};

const SUFFIX: &str = ".checkpoint";
/// The file suffix of a snapshot whose download is incomplete.
const PART_SUFFIX: &str = ".part";
/// The maximum number of records in one batch of a snapshot.
const BATCH_RECORDS_MAX: usize = 1000;
/// The maximum size of a snapshot file that is loaded.
const BYTES_MAX: u64 = 4 << 30;

/// Returns the path of the snapshot `id` in `dir`.
pub(super) fn path(dir: &Path, id: SnapshotId) -> PathBuf {
    dir.join(format!("{:020}-{:010}{SUFFIX}", id.end.0, id.epoch.0))
}

/// Returns the path to which the snapshot `id` is written while it is being fetched.
pub(super) fn part_path(dir: &Path, id: SnapshotId) -> PathBuf {
    dir.join(format!("{:020}-{:010}{PART_SUFFIX}", id.end.0, id.epoch.0))
}

fn parse_name(name: &str) -> Option<SnapshotId> {
    let (end, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    Some(SnapshotId { end: Offset(end.parse().ok()?), epoch: LeaderEpoch(epoch.parse().ok()?) })
}

/// Lists the snapshots in `dir`, oldest first.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<SnapshotId>> {
    let mut ids: Vec<SnapshotId> =
        disk.list(dir)?.iter().filter_map(|entry| parse_name(&entry.name)).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Removes the snapshots that are older than `keep_from`.
pub(super) fn remove_below(disk: &dyn Disk, dir: &Path, keep_from: SnapshotId) -> io::Result<()> {
    for entry in disk.list(dir)? {
        let is_old = parse_name(&entry.name).is_some_and(|id| id < keep_from);
        if is_old {
            disk.remove(&dir.join(&entry.name))?;
        }
    }
    Ok(())
}

/// Removes incomplete snapshot downloads. Called at startup, when no download is in progress.
pub(super) fn remove_parts(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)?.iter().filter(|entry| entry.name.ends_with(PART_SUFFIX)) {
        disk.remove(&dir.join(&entry.name))?;
    }
    Ok(())
}

/// Writes a snapshot. The file is durable when this function returns. Panics if the image's offset is not the
/// snapshot's end.
pub(super) fn write(
    disk: &dyn Disk,
    dir: &Path,
    snapshot: &SnapshotToWrite,
    now: Timestamp,
) -> io::Result<()> {
    assert_eq!(snapshot.image.offset(), snapshot.id.end, "a snapshot is named by its end");
    replace_file(disk, &path(dir, snapshot.id), &encode(snapshot, now))
}

pub(super) fn encode(snapshot: &SnapshotToWrite, now: Timestamp) -> Vec<u8> {
    let SnapshotToWrite { id, image, voters, lineage } = snapshot;
    let mut bytes = Vec::new();
    let mut next = Offset::ZERO;
    let mut put = |batch| {
        let batch = LogBatch::stamped(&batch, next, id.epoch);
        next = batch.header.next_offset();
        bytes.extend_from_slice(&batch.bytes);
    };
    let header = ControlRecord::SnapshotHeader(SnapshotHeader { last_timestamp: now });
    put(control_batch(
        &[header, ControlRecord::Voters(voters.clone()), ControlRecord::Lineage(lineage.clone())],
        now,
    ));
    for records in image.snapshot().chunks(BATCH_RECORDS_MAX) {
        let mut builder = BatchBuilder::new(Codec::None);
        for record in records {
            builder.push(now, None, Some(&record.encode()), &[]);
        }
        put(builder.build());
    }
    put(control_batch(&[ControlRecord::SnapshotFooter], now));
    bytes
}

/// Reads and verifies the snapshot file at `path`.
pub(super) fn read(disk: &dyn Disk, path: &Path, id: SnapshotId) -> io::Result<LoadedSnapshot> {
    let bytes = Bytes::from(read_all(disk, path, BYTES_MAX)?);
    decode(bytes, id)
        .map_err(|cause| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {cause}", path.display())))
}

/// The reason why bytes are not a valid snapshot.
#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotDecodeError {
    #[error("a batch's checksum is wrong")]
    Checksum,
    #[error("something follows its end")]
    TrailingData,
    #[error("its name does not match its contents")]
    WrongEndOffset,
    #[error("it is cut off")]
    Truncated,
    #[error(transparent)]
    ControlBatch(#[from] BadControlBatch),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Record(#[from] RecordError),
}

pub(super) fn decode(bytes: Bytes, id: SnapshotId) -> Result<LoadedSnapshot, SnapshotDecodeError> {
    let mut records = Vec::new();
    let mut voters = None;
    let mut lineage = Lineage::unknown_before(id);
    let mut is_complete = false;
    for batch in LogBatch::split(bytes) {
        let batch = batch.map_err(|_| SnapshotDecodeError::Checksum)?;
        if is_complete {
            return Err(SnapshotDecodeError::TrailingData);
        }
        if batch.header.attributes.is_control() {
            for (_, control) in control_records(&batch.bytes)? {
                match control {
                    ControlRecord::Voters(set) => voters = Some(set).filter(|set| !set.is_empty()),
                    ControlRecord::Lineage(stored) => lineage = stored,
                    ControlRecord::SnapshotFooter => is_complete = true,
                    ControlRecord::SnapshotHeader(_) | ControlRecord::LeaderChange(_) => {}
                }
            }
            continue;
        }
        for record in batch::records(&batch.bytes)? {
            let value = record?.value.unwrap_or_default();
            records.push(Record::decode(&value)?);
        }
    }
    if lineage.tip().end != id.end {
        return Err(SnapshotDecodeError::WrongEndOffset);
    }
    match is_complete {
        true => Ok(LoadedSnapshot { image: MetadataImage::restore(&records, id.end), voters, lineage }),
        false => Err(SnapshotDecodeError::Truncated),
    }
}

/// Reads up to `bytes_max` bytes of a snapshot at `position`, for a follower. Returns the file's total size and
/// the chunk. Returns `None` if the file no longer exists or cannot be read, or if `position` is beyond its
/// end.
pub(super) fn read_chunk(
    disk: &dyn Disk,
    dir: &Path,
    id: SnapshotId,
    position: u64,
    bytes_max: usize,
) -> Option<(u64, Bytes)> {
    let file = disk.open(&path(dir, id), OpenMode::Read).ok()?;
    let size = file.len().ok()?;
    let len = usize::try_from(size.checked_sub(position)?).unwrap_or(usize::MAX).min(bytes_max);
    let mut chunk = vec![0; len];
    read_exact_at(&*file, &mut chunk, position).ok()?;
    Some((size, chunk.into()))
}

/// Writes a chunk of a snapshot that is being fetched. Position 0 restarts the download.
pub(super) fn write_chunk(
    disk: &dyn Disk,
    dir: &Path,
    id: SnapshotId,
    position: u64,
    chunk: &[u8],
) -> io::Result<()> {
    let mode = if position == 0 { OpenMode::CreateEmpty } else { OpenMode::Write };
    disk.open(&part_path(dir, id), mode)?.write_now(position, chunk)
}

/// Verifies a fetched snapshot, and returns its contents.
pub(super) fn read_fetched(disk: &dyn Disk, dir: &Path, id: SnapshotId) -> io::Result<LoadedSnapshot> {
    read(disk, &part_path(dir, id), id)
}

/// Makes a snapshot that [`read_fetched`] has verified durable under its final name.
pub(super) fn install(disk: &dyn Disk, dir: &Path, id: SnapshotId) -> io::Result<()> {
    let part = part_path(dir, id);
    disk.open(&part, OpenMode::Write)?.sync_now()?;
    disk.rename(&part, &path(dir, id))?;
    disk.sync_dir(dir).now()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use highwater_core::ids::{BrokerId, DirectoryId, TopicId};
    use highwater_core::quorum::{Voter, VoterSet};

    fn image() -> MetadataImage {
        let topics = (0..2500u16).map(|n| {
            let mut id = [0; 16];
            id[..2].copy_from_slice(&n.to_be_bytes());
            Record::Topic { id: TopicId(id), name: format!("t{n}") }
        });
        let mut image = MetadataImage::default().replayed(&topics.collect::<Vec<_>>());
        image.skip_records(7);
        image
    }

    fn voters() -> VoterSet {
        let voter = Voter { directory_id: DirectoryId([3; 16]), endpoints: Vec::new() };
        VoterSet::new([(BrokerId(1), voter)])
    }

    fn contents(id: SnapshotId) -> SnapshotToWrite {
        let batch = control_batch(&[ControlRecord::SnapshotFooter], Timestamp(1));
        let mut lineage = Lineage::default();
        lineage.observe(&LogBatch::stamped(&batch, id.end.plus(-1), id.epoch).header);
        SnapshotToWrite { id, image: image().into(), voters: voters(), lineage }
    }

    #[test]
    fn snapshot_round_trips_and_damage_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let image = image();
        let id = SnapshotId { end: image.offset(), epoch: LeaderEpoch(4) };
        write(&RealDisk, dir.path(), &contents(id), Timestamp(9)).unwrap();
        assert_eq!(list(&RealDisk, dir.path()).unwrap(), [id]);
        let loaded = read(&RealDisk, &path(dir.path(), id), id).unwrap();
        assert_eq!((loaded.image, loaded.voters), (image, Some(voters())));
        assert_eq!(loaded.lineage, contents(id).lineage);

        let good = Bytes::from(std::fs::read(path(dir.path(), id)).unwrap());
        for length in (0..good.len()).step_by(997) {
            assert!(decode(good.slice(..length), id).is_err(), "truncated at {length}");
        }
        let mut bad = good.to_vec();
        let middle = bad.len() / 2;
        bad[middle] ^= 1;
        assert!(decode(bad.into(), id).is_err());
    }

    #[test]
    fn chunks_reproduce_the_snapshot_on_another_node() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let image = image();
        let id = SnapshotId { end: image.offset(), epoch: LeaderEpoch(4) };
        write(&RealDisk, from.path(), &contents(id), Timestamp(9)).unwrap();
        let mut position = 0;
        loop {
            let (size, chunk) = read_chunk(&RealDisk, from.path(), id, position, 10_000).unwrap();
            write_chunk(&RealDisk, to.path(), id, position, &chunk).unwrap();
            position += chunk.len() as u64;
            if position == size {
                break;
            }
        }
        assert_eq!(read_fetched(&RealDisk, to.path(), id).unwrap().image, image);
        install(&RealDisk, to.path(), id).unwrap();
        assert_eq!(list(&RealDisk, to.path()).unwrap(), [id]);
        let newer = SnapshotId { end: id.end.plus(1), epoch: id.epoch };
        remove_below(&RealDisk, to.path(), newer).unwrap();
        assert_eq!(list(&RealDisk, to.path()).unwrap(), []);
    }
}

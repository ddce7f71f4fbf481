//! Reads the intact part of a node's logs directly from their files. Writes nothing, and stops at
//! damage without returning an error.

use super::bootstrap::to_peer_address;
use super::{MetadataError, repair, snapshot};
use crate::peers::peer_address;
use crate::storage::disk::{Disk, OpenMode, read_all, read_exact_at};
use crate::storage::log::{DataDir, LogError};
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, HEADER_BYTES};
use highwater_core::cell::quorum::decode_records;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::recovery_source::MetadataSummary;
use highwater_core::quorum::{ControlRecord, Lineage, LogBatch, SnapshotId, VoterSet, control_records};
use highwater_core::time::Timestamp;
use std::io;
use std::path::{Path, PathBuf};

/// The maximum size of a metadata log segment that quorum recovery reads into memory. A larger segment counts
/// as damaged.
const SEGMENT_BYTES_MAX: u64 = 4 << 30;

/// The intact metadata in one log directory, whether committed or not.
#[derive(Debug)]
pub(super) struct SalvagedMetadata {
    pub(super) image: MetadataImage,
    pub(super) voters: VoterSet,
    pub(super) last_epoch: LeaderEpoch,
    pub(super) lineage: Lineage,
    /// The end of the records that are known to be committed, which include those of the snapshot.
    pub(super) committed: Offset,
    /// The timestamp of the last replayed metadata batch; `None` if no batch was replayed.
    pub(super) changed_at: Option<Timestamp>,
    /// The segment at which reading stopped because of damage or a gap, a segment with a damaged epoch, or an
    /// unreadable snapshot that is newer than the salvaged metadata. `None` if no damage was found.
    pub(super) damaged: Option<PathBuf>,
}

/// Returns the copy of the metadata in `data_dir` whose intact part reaches the highest offset. The candidates
/// are the current metadata log and the damaged logs that earlier startups renamed to `metadata.N-damaged`. A
/// renamed log can be the longest if the node never finished fetching its replacement.
pub(super) fn longest_copy(data_dir: &DataDir) -> Result<SalvagedMetadata, MetadataError> {
    let disk = &*data_dir.context().disk;
    let path = data_dir.path();
    let mut longest = read_metadata(disk, &repair::log_dir(path))?;
    let list_error = |source: io::Error| LogError::Io { what: "list", path: path.to_owned(), source };
    for dir in repair::damaged_logs(disk, path).map_err(list_error)? {
        let mut copy = read_metadata(disk, &dir)?;
        if copy.image.offset() > longest.image.offset() {
            copy.damaged.get_or_insert(dir);
            longest = copy;
        }
    }
    Ok(longest)
}

/// Reads the newest intact snapshot in `dir`, and replays the batches after it up to the first damage, which
/// the result reports. Fails if `dir` cannot be listed or an intact batch cannot be decoded.
fn read_metadata(disk: &dyn Disk, dir: &Path) -> Result<SalvagedMetadata, MetadataError> {
    let mut salvaged = SalvagedMetadata {
        image: MetadataImage::default(),
        voters: VoterSet::default(),
        last_epoch: LeaderEpoch::NONE,
        lineage: Lineage::default(),
        committed: Offset::ZERO,
        changed_at: None,
        damaged: None,
    };
    let segments = segments(disk, dir)?;
    let mut newest_snapshot = None;
    for id in snapshot::list(disk, dir).unwrap_or_default().into_iter().rev() {
        let path = snapshot::path(dir, id);
        let loaded = snapshot::read(disk, &path, id);
        newest_snapshot.get_or_insert((id.end, path));
        if let Ok(loaded) = loaded {
            salvaged = SalvagedMetadata::from_snapshot(id, loaded);
            break;
        }
    }
    for (index, (_, path)) in segments.iter().enumerate() {
        let is_in_snapshot =
            segments.get(index + 1).is_some_and(|(next, _)| *next <= salvaged.image.offset());
        if is_in_snapshot {
            continue;
        }
        let is_intact = match read_all(disk, path, SEGMENT_BYTES_MAX) {
            Ok(bytes) => salvaged.replay_segment(path, &Bytes::from(bytes))?,
            Err(_) => false,
        };
        if !is_intact {
            salvaged.damaged = Some(path.clone());
            break;
        }
    }
    if let Some((_, path)) = newest_snapshot.filter(|(end, _)| *end > salvaged.image.offset()) {
        salvaged.damaged = Some(path);
    }
    Ok(salvaged)
}

impl SalvagedMetadata {
    pub(super) fn from_snapshot(id: SnapshotId, loaded: snapshot::LoadedSnapshot) -> Self {
        Self {
            image: loaded.image,
            voters: loaded.voters.unwrap_or_default(),
            last_epoch: id.epoch,
            lineage: loaded.lineage,
            committed: id.end,
            changed_at: None,
            damaged: None,
        }
    }

    /// Describes this copy, which belongs to node `owner`.
    pub(super) fn summary(&self, owner: BrokerId) -> MetadataSummary {
        let voters = self.voters.iter().map(|(id, voter)| (id, voter.endpoints.first().map(to_peer_address)));
        let brokers = self.image.brokers().map(|(id, broker)| (id, peer_address(broker)));
        MetadataSummary {
            lineage: self.lineage.clone(),
            committed: self.committed,
            is_damaged: self.damaged.is_some(),
            is_broker: self.image.broker(owner).is_some(),
            voters: self.voters.iter().map(|(id, _)| id).collect(),
            nodes: voters.chain(brokers).collect(),
        }
    }

    /// Applies a segment's batches to the salvaged metadata image, skipping those that it already covers.
    /// Returns `false` if it stopped at an offset gap or at damage.
    fn replay_segment(&mut self, path: &Path, bytes: &Bytes) -> Result<bool, MetadataError> {
        let mut position = 0;
        for batch in LogBatch::split(bytes.clone()).map_while(Result::ok) {
            let header = &batch.header;
            position += header.size_bytes();
            if header.next_offset() <= self.image.offset() {
                continue;
            }
            if header.base_offset != self.image.offset() {
                return Ok(false);
            }
            if header.leader_epoch < self.last_epoch {
                // No checksum covers an epoch, so the records are intact. But opening the log could truncate them.
                self.damaged = Some(path.to_owned());
            }
            self.replay_batch(&batch)?;
        }
        // The log reserves zero-filled space after its end, for use when the disk is full.
        Ok(bytes[position..].iter().all(|byte| *byte == 0))
    }

    fn replay_batch(&mut self, batch: &LogBatch) -> Result<(), MetadataError> {
        let header = &batch.header;
        self.lineage.observe(header);
        self.changed_at = Some(header.max_timestamp);
        self.last_epoch = self.last_epoch.max(header.leader_epoch);
        if !header.attributes.is_control() {
            self.image = self.image.replayed(&decode_records(batch)?);
            return Ok(());
        }
        let records =
            control_records(&batch.bytes).map_err(|_| MetadataError::Control(header.base_offset))?;
        for (_, record) in records {
            if let ControlRecord::Voters(voters) = record {
                self.voters = voters;
            }
        }
        self.image.skip_records(i64::from(header.last_offset_delta) + 1);
        Ok(())
    }
}

/// Returns the leader epoch of the last batch in a partition's directory, or 0 if there is no batch.
pub(super) fn last_epoch(disk: &dyn Disk, dir: &Path) -> Result<LeaderEpoch, LogError> {
    for (_, path) in segments(disk, dir)?.iter().rev() {
        let failed = |source| LogError::Io { what: "read", path: path.clone(), source };
        let file = disk.open(path, OpenMode::Read).map_err(failed)?;
        let (mut position, mut bytes, mut epoch) = (0, [0; HEADER_BYTES], None);
        while read_exact_at(&*file, &mut bytes, position).is_ok()
            && let Ok(header) = BatchHeader::parse(&bytes)
        {
            epoch = Some(header.leader_epoch);
            position += header.size_bytes() as u64;
        }
        if let Some(epoch) = epoch {
            return Ok(epoch);
        }
    }
    Ok(LeaderEpoch(0))
}

/// Lists the segments in `dir` with their base offsets, oldest first. The list is empty if `dir` does not
/// exist.
fn segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<(Offset, PathBuf)>, LogError> {
    let entries = match disk.list(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(source) => return Err(LogError::Io { what: "list", path: dir.to_owned(), source }),
    };
    let base = |name: &str| name.strip_suffix(".log")?.parse().ok().map(Offset);
    // The names have a fixed width, and the listing is sorted.
    Ok(entries.iter().filter_map(|entry| Some((base(&entry.name)?, dir.join(&entry.name)))).collect())
}

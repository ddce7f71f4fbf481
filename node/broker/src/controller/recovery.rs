//! Recovers the metadata quorum's state at startup: the log's offsets and epochs, the voters, the newest
//! snapshot, and the image of the records known to be committed.

use super::files::MetadataFiles;
use super::repair::{self, METADATA_PARTITION};
use super::snapshot_schedule::SnapshotSchedule;
use super::state::ControllerState;
use super::vote_file::{self, VoteState};
use super::{ControllerSetup, MetadataError, bootstrap, continuity, snapshot};
use crate::storage::disk::Disk;
use crate::storage::log::{Corruption, DataDir, Log, LogConfig, LogError, RecoveryReport};
use highwater_core::cell::quorum::QuorumCell;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::metadata::strays::LogProvenance;
use highwater_core::metadata::{METADATA_TOPIC, MetadataImage};
use highwater_core::quorum::{Lineage, Quorum, QuorumLogScan, ReplicaKey, SnapshotId, VoterSet};
use highwater_core::time::Timestamp;
use std::path::PathBuf;
use std::sync::Arc;

/// The disk and directories that hold the quorum's files.
#[derive(Clone, Debug)]
pub(super) struct QuorumPaths {
    pub(super) disk: Arc<dyn Disk>,
    /// The data directory, which contains the vote file.
    pub(super) data_dir: PathBuf,
    /// The metadata log's directory, which also contains the snapshots.
    pub(super) log_dir: PathBuf,
}

impl QuorumPaths {
    fn new(data_dir: &DataDir, log: &Log) -> Self {
        let disk = data_dir.context().disk.clone();
        Self { disk, data_dir: data_dir.path().to_owned(), log_dir: log.dir().to_owned() }
    }
}

/// Opens the vote file, metadata log and snapshot, and restores the quorum's state from them. Counts each
/// repair in `repairs`. A damaged vote file is rewritten, with a new replica identity unless this node is the
/// only voter. A damaged log is set aside and fetched again if another node may have a copy, and is otherwise
/// an error.
pub(super) fn open(setup: &ControllerSetup<'_>, repairs: &mut u64) -> Result<ControllerState, MetadataError> {
    let (disk, path) = (&*setup.data_dir.context().disk, setup.data_dir.path());
    let read_vote = || vote_file::read(disk, path).map_err(MetadataError::Vote);
    let vote = match read_vote() {
        Err(damage) if damage.is_damage() => {
            if open_with(setup, None).is_ok_and(|state| state.cell.quorum().is_sole_voter()) {
                tracing::warn!(%damage, "the only voter needs no stored vote, so the file is rewritten; check the disk");
                vote_file::write(disk, path, VoteState::default()).map_err(MetadataError::Vote)?;
            } else {
                repair::become_new_replica(setup, &damage)?;
            }
            *repairs += 1;
            read_vote()?
        }
        vote => vote?,
    };
    match open_with(setup, vote) {
        Err(damage) if damage.is_damage() && bootstrap::has_other_controllers(setup) => {
            repair::become_new_replica(setup, &damage)?;
            *repairs += 1;
            open_with(setup, read_vote()?)
        }
        opened => opened,
    }
}

/// Opens or creates the metadata log.
pub(super) fn open_log(data_dir: &DataDir, now: Timestamp) -> Result<(Log, RecoveryReport), LogError> {
    let config = LogConfig { is_delete_policy: false, file_delete_delay_ms: 0, ..LogConfig::default() };
    data_dir.open_log(METADATA_TOPIC, METADATA_PARTITION, config, now)
}

/// Whether startup would find the metadata log or its snapshot damaged.
pub(super) fn is_damaged(data_dir: &DataDir, now: Timestamp) -> Result<bool, MetadataError> {
    let read = || {
        let (mut log, _) = open_log(data_dir, now)?;
        let loaded = newest_snapshot(&QuorumPaths::new(data_dir, &log), log.log_start())?;
        scan(&log, &replay_base(&log, loaded, VoterSet::default())?)?;
        Ok::<_, MetadataError>(log.close()?)
    };
    match read() {
        Err(error) if error.is_damage() => Ok(true),
        read => read.map(|()| false),
    }
}

fn open_with(setup: &ControllerSetup<'_>, vote: Option<VoteState>) -> Result<ControllerState, MetadataError> {
    let ControllerSetup { data_dir, now, .. } = *setup;
    let (mut log, report) = open_log(data_dir, now.wall)?;
    if let Some(truncation) = report.truncated_tail {
        tracing::warn!("metadata log: {truncation}");
    }
    let paths = QuorumPaths::new(data_dir, &log);
    snapshot::remove_parts(&*paths.disk, &paths.log_dir).map_err(MetadataError::Snapshot)?;
    let loaded = newest_snapshot(&paths, log.log_start())?;
    if let Some((id, _)) = &loaded
        && id.end > log.end()
    {
        // A snapshot was installed, but the node stopped before it reset the log to the snapshot's end.
        log.reset_to(id.end, now.wall)?;
    }
    let VoteState { vote: record, committed, replica } = vote.unwrap_or_default();
    let is_replacement = replica.is_some();
    let is_fetching_again = is_replacement && bootstrap::has_other_controllers(setup);
    if log.end() == Offset::ZERO && !is_fetching_again {
        check_no_partitions(data_dir, &paths)?;
    }
    let me = ReplicaKey { id: setup.node_id, directory_id: replica.unwrap_or(data_dir.directory_id()) };
    let base = replay_base(&log, loaded, bootstrap::voters(setup, me, is_replacement))?;
    let (scan, bytes) = scan(&log, &base)?;
    let ends = (log.end(), log.flushed_through());
    let recovered = scan.finish(vote.map(|_| record), (base.start, base.snapshot), ends);
    let mut quorum = Quorum::new(me, setup.config.clone(), setup.seed, recovered, now);
    if is_replacement {
        quorum = quorum.replacing_damaged();
    }
    quorum.restore_committed_offset(committed);
    if !quorum.is_sole_voter()
        && let Some(point) = continuity::read_committed_point(&paths)
    {
        quorum.restore_committed_point(point);
    }
    if let Some(point) = continuity::read_refused_point(&paths) {
        quorum.restore_refused_point(point);
    }
    if let Some(epoch) = continuity::read_refused_recovery(&paths) {
        quorum.restore_refused_recovery(epoch);
    }
    let known_committed = if quorum.is_sole_voter() { log.end() } else { committed.min(log.end()) };
    let files = MetadataFiles {
        log,
        paths,
        snapshots: SnapshotSchedule::new(setup.snapshots.clone(), bytes, now.mono),
        config: setup.config.clone(),
    };
    let mut provenance = LogProvenance::new(setup.node_id, data_dir.directory_id(), base.image.clone());
    let mut cell = QuorumCell::new(quorum, base.image);
    let records = cell.recover(&files, known_committed)?;
    provenance.observe(&records);
    provenance.observe_stored(&records);
    cell.visit_unreplayed(&files, |records| provenance.observe_stored(records))?;
    *data_dir.log_provenance() = Some(provenance);
    Ok(ControllerState::new(cell, files, replica))
}

/// Fails if the data directory contains partitions although the metadata log is empty. Partitions are created
/// only after their metadata are durable, so the log must have lost its contents, and a cluster bootstrapped
/// from it would lack their topics.
fn check_no_partitions(data_dir: &DataDir, paths: &QuorumPaths) -> Result<(), LogError> {
    if data_dir.logs()?.iter().all(|log_dir| log_dir.topic == METADATA_TOPIC || log_dir.topic_id.is_none()) {
        return Ok(());
    }
    Err(LogError::Corrupt(Corruption {
        path: paths.log_dir.clone(),
        position: 0,
        offset: Offset::ZERO,
        cause: "it is empty, although the data directory has partitions".to_owned(),
    }))
}

fn replay_base(
    log: &Log,
    loaded: Option<(SnapshotId, snapshot::LoadedSnapshot)>,
    bootstrap: VoterSet,
) -> Result<ReplayBase, MetadataError> {
    // The records before the snapshot's end are no longer needed.
    if let Some((id, loaded)) = loaded {
        let snapshot::LoadedSnapshot { image, voters, lineage } = loaded;
        return Ok(ReplayBase { start: id, snapshot: Some(id), image, voters, lineage, bootstrap });
    }
    if log.log_start() > Offset::ZERO {
        return Err(MetadataError::SnapshotMissing(log.log_start()));
    }
    let start = SnapshotId { end: Offset::ZERO, epoch: LeaderEpoch::NONE };
    Ok(ReplayBase {
        start,
        snapshot: None,
        image: MetadataImage::default(),
        voters: None,
        lineage: Lineage::default(),
        bootstrap,
    })
}

/// The state from which the metadata log is replayed: the newest snapshot, or an empty image at offset 0.
struct ReplayBase {
    start: SnapshotId,
    snapshot: Option<SnapshotId>,
    image: MetadataImage,
    /// The voter set recorded in the snapshot. `None` if there is no snapshot, or it records no voters.
    voters: Option<VoterSet>,
    lineage: Lineage,
    bootstrap: VoterSet,
}

/// Loads the newest intact metadata snapshot whose end offset is at least `log_start`, the start of the
/// metadata log. An older snapshot would leave a gap before the log. Logs and skips snapshots that cannot be
/// read, and returns `None` if none remains.
fn newest_snapshot(
    paths: &QuorumPaths,
    log_start: Offset,
) -> Result<Option<(SnapshotId, snapshot::LoadedSnapshot)>, MetadataError> {
    let disk = &*paths.disk;
    let snapshots = snapshot::list(disk, &paths.log_dir).map_err(MetadataError::Snapshot)?;
    for id in snapshots.into_iter().rev().take_while(|id| id.end >= log_start) {
        match snapshot::read(disk, &snapshot::path(&paths.log_dir, id), id) {
            Ok(loaded) => return Ok(Some((id, loaded))),
            Err(error) => {
                tracing::error!(%error, "a snapshot of the metadata is damaged; trying an older one");
            }
        }
    }
    Ok(None)
}

/// Scans the log after `base` for epochs and voters. Returns the scan and the number of bytes scanned.
fn scan(log: &Log, base: &ReplayBase) -> Result<(QuorumLogScan, u64), MetadataError> {
    let mut scan = QuorumLogScan::new(base.voters.clone(), base.bootstrap.clone(), base.lineage.clone());
    let mut bytes = 0;
    let mut epoch = base.start.epoch;
    let mut next_offset = base.start.end;
    for located in log.batches_from(base.start.end) {
        let header = located?.header;
        // No checksum covers a base offset, and a wrong one would make the replay read another batch, or none. Only
        // the first batch may begin earlier than expected, because the snapshot can end inside it.
        if header.base_offset.max(base.start.end) != next_offset {
            return Err(missing_offset(log, next_offset));
        }
        next_offset = header.next_offset();
        if header.base_offset < base.start.end {
            continue;
        }
        bytes += header.size_bytes() as u64;
        // No checksum covers a batch's epoch, so check that only a new leader's control batch starts an epoch.
        let continues_epoch = header.leader_epoch == epoch || epoch == LeaderEpoch::NONE;
        if !continues_epoch && !header.attributes.is_control() {
            return Err(MetadataError::Epochs(header.base_offset));
        }
        epoch = header.leader_epoch;
        // Reading verifies the batch. Damage must be detected now, while it can be repaired, and not when the
        // batch is committed.
        let batch = log.read_batch(header.base_offset)?;
        if scan.observe(&header)?
            && let Some(batch) = batch
        {
            scan.observe_control_batch(&header, &batch.into())?;
        }
    }
    if next_offset < log.end() {
        return Err(missing_offset(log, next_offset));
    }
    Ok((scan, bytes))
}

/// The metadata log has no gaps, so a batch that does not continue at `offset` is damaged.
fn missing_offset(log: &Log, offset: Offset) -> MetadataError {
    let cause = "the offset of a batch is damaged, so the log does not continue here".to_owned();
    MetadataError::Log(LogError::Corrupt(Corruption {
        path: log.dir().to_owned(),
        position: 0,
        offset,
        cause,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::Submitted;
    use highwater_core::batch::{BatchBuilder, Codec, stamp};

    const NOW: Timestamp = Timestamp(1_000);

    #[test]
    fn a_flipped_bit_in_a_base_offset_counts_as_damage() {
        const BATCHES_PER_SEGMENT: i64 = 4;
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::for_test(root.path());
        let (mut log, _) = open_log(&dir, NOW).unwrap();
        for offset in 0..2 * BATCHES_PER_SEGMENT {
            if offset == BATCHES_PER_SEGMENT {
                log.roll(NOW).unwrap();
            }
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(NOW, None, Some(b"value"), &[]);
            let batch = stamp(&builder.build(), Offset(offset), LeaderEpoch(1), None);
            assert!(matches!(
                log.append(&batch.header, batch.head(), batch.rest(), NOW),
                Submitted::Done(Ok(_))
            ));
        }
        let path = log.dir().join("00000000000000000000.log");
        log.close().unwrap();
        assert!(!is_damaged(&dir, NOW).unwrap());

        let intact = std::fs::read(&path).unwrap();
        let batch_bytes = intact.len() / BATCHES_PER_SEGMENT as usize;
        // The last two bytes of the base offset move a batch into the next segment, or beyond the log end.
        for position in (0..intact.len()).filter(|position| matches!(position % batch_bytes, 6 | 7)) {
            let mut damaged = intact.clone();
            damaged[position] ^= 4;
            std::fs::write(&path, damaged).unwrap();
            assert!(is_damaged(&dir, NOW).unwrap(), "byte {position}");
        }
    }
}

//! The metadata log, its snapshots and the quorum vote on a simulated disk, and the `MetadataLog`
//! implementation through which the production `QuorumCell` accesses them.

use super::config::NodeConfig;
use super::sim_log::{LogEntry, SimLog, take_within_limit};
use crate::direct::env::SimEnv;
use crate::direct::oracles::oracle_state::METADATA;
use bytes::{Bytes, BytesMut};
use highwater_core::cell::quorum::{LoadedSnapshot, MetadataDecodeError, MetadataLog, SnapshotToWrite};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{DirectoryId, Offset};
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::quorum::{
    HistoryPoint, Lineage, LogBatch, QuorumLogScan, RecoveredQuorumState, SnapshotId, VoteRecord, VoterSet,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use std::sync::Arc;

/// The size limit of a metadata fetch reply and of a snapshot part. It is small, so that both kinds of transfer
/// need several requests. A reply includes its first batch even if that is larger.
const FETCH_BYTES_MAX: usize = 2_000;

/// The persistent metadata state on a simulated node's disk: the log, the snapshots and the vote.
#[derive(Clone, Debug)]
pub(crate) struct MetaDisk {
    pub(crate) directory_id: DirectoryId,
    pub(crate) vote: Option<VoteRecord>,
    /// The records that the node has seen committed. Like the real file, it is not synced.
    pub(crate) committed: Option<HistoryPoint>,
    pub(crate) log: SimLog<LogBatch>,
    pub(crate) start: SnapshotId,
    pub(crate) snapshots: SortedMap<SnapshotId, Bytes>,
    pub(crate) config: Arc<NodeConfig>,
    /// The bytes received so far of a snapshot that is being fetched from the leader.
    pub(crate) download: BytesMut,
    /// The number of truncations and resets of the log. It invalidates a flush that started before a
    /// truncation, whose recorded end offset may be too high.
    pub(crate) truncations: u32,
}

impl MetaDisk {
    /// Creates a newly formatted, empty metadata disk.
    pub(crate) fn new(directory_id: DirectoryId, config: Arc<NodeConfig>) -> Self {
        Self {
            directory_id,
            vote: None,
            committed: None,
            log: SimLog::default(),
            start: SnapshotId::default(),
            snapshots: SortedMap::new(),
            config,
            download: BytesMut::new(),
            truncations: 0,
        }
    }

    /// Returns the directory id, which identifies this disk in the quorum's voter set.
    pub(crate) const fn directory_id(&self) -> DirectoryId {
        self.directory_id
    }

    pub(crate) const fn log(&self) -> &SimLog<LogBatch> {
        &self.log
    }

    /// Simulates a power loss: the log may lose its unflushed tail. Votes and snapshots survive, because they
    /// were synced.
    pub(crate) fn lose_power(&mut self, env: &mut SimEnv) {
        self.log.lose_power(env.disk_rng());
        self.committed = None;
    }

    /// Recovers the quorum state, and the metadata image at the start of the log, for a process that is
    /// starting.
    pub(crate) fn recover(&self) -> (RecoveredQuorumState, MetadataImage) {
        let restored = self.snapshots.get(&self.start);
        let restored = restored
            .map(|bytes| read_snapshot(bytes, self.start).expect("a locally stored snapshot decodes"));
        let LoadedSnapshot { image, voters, lineage } = restored.unwrap_or_default();
        let mut scan = QuorumLogScan::new(voters, self.config.voters.clone(), lineage);
        for LogEntry { batch, .. } in self.log.batches() {
            if scan.observe(&batch.header).expect("the log's epochs never decrease") {
                scan.observe_control_batch(&batch.header, &batch.bytes)
                    .expect("an appended control batch is valid");
            }
        }
        let snapshots = (self.start, self.snapshots.keys().next_back().copied());
        (scan.finish(self.vote, snapshots, (self.log.end(), self.log.flushed())), image)
    }
}

pub(crate) fn read_snapshot(bytes: &[u8], id: SnapshotId) -> Option<LoadedSnapshot> {
    let (records, voters, lineage): (Vec<Record>, VoterSet, Lineage) = postcard::from_bytes(bytes).ok()?;
    Some(LoadedSnapshot { image: MetadataImage::restore(&records, id.end), voters: Some(voters), lineage })
}

pub(crate) fn write_snapshot(snapshot: &SnapshotToWrite) -> Bytes {
    let content = (snapshot.image.snapshot(), &snapshot.voters, &snapshot.lineage);
    postcard::to_vec(&content).expect("records and voters always serialize").into()
}

/// Gives the production `QuorumCell` (the Raft state machine and the controller) access to the simulated
/// metadata disk during one step.
pub(crate) struct MetadataLogIo<'a> {
    pub(crate) disk: &'a mut MetaDisk,
    pub(crate) env: &'a mut SimEnv,
}

impl MetadataLogIo<'_> {
    /// Counts one disk operation towards an injected crash. Returns `false` if the process has crashed before
    /// the operation, in which case nothing may be stored.
    fn try_operation(&mut self) -> bool {
        self.env.try_disk_operation()
    }

    fn set_start_snapshot(&mut self, id: SnapshotId) {
        self.disk.start = id;
        self.disk.snapshots.retain(|snapshot_id, _| *snapshot_id >= id);
    }
}

impl MetadataLog for MetadataLogIo<'_> {
    type Error = MetadataDecodeError;

    fn is_busy(&self) -> bool {
        self.env.has_died()
    }

    fn end(&self) -> Offset {
        self.disk.log.end()
    }

    fn append(&mut self, _now: Now, batch: &LogBatch) -> Result<(), MetadataDecodeError> {
        if self.try_operation() {
            let prefix_hash = self.disk.log.append(batch.clone());
            self.env.oracle_state.record_append(METADATA, &batch.header, prefix_hash);
        }
        Ok(())
    }

    fn truncate(&mut self, _now: Now, to: Offset) -> Result<(), MetadataDecodeError> {
        if self.try_operation() {
            self.disk.truncations += 1;
            self.disk.log.truncate(to);
        }
        Ok(())
    }

    fn reset_to_snapshot(&mut self, _now: Now, snapshot: SnapshotId) -> Result<(), MetadataDecodeError> {
        if self.try_operation() {
            self.disk.truncations += 1;
            let prefix_hash = self
                .env
                .oracle_state
                .partition(METADATA)
                .and_then(|partition_model| partition_model.prefix_hash_at(snapshot.end));
            self.disk.log.reset(snapshot.end, prefix_hash);
            self.set_start_snapshot(snapshot);
        }
        Ok(())
    }

    fn advance_start(&mut self, _now: Now, snapshot: SnapshotId) -> Result<(), MetadataDecodeError> {
        if self.try_operation() {
            self.disk.log.advance_start(snapshot.end);
            self.set_start_snapshot(snapshot);
        }
        Ok(())
    }

    fn write_snapshot_chunk(
        &mut self,
        _id: SnapshotId,
        position: u64,
        bytes: &Bytes,
    ) -> Result<(), MetadataDecodeError> {
        if self.try_operation() {
            self.disk.download.truncate(position as usize);
            self.disk.download.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn read_snapshot_chunk(&self, id: SnapshotId, position: u64) -> Option<(u64, Bytes)> {
        let bytes = self.disk.snapshots.get(&id)?;
        let from = (position as usize).min(bytes.len());
        Some((bytes.len() as u64, bytes.slice(from..(from + FETCH_BYTES_MAX).min(bytes.len()))))
    }

    fn read(&self, from: Offset, until: Offset) -> Result<Vec<LogBatch>, MetadataDecodeError> {
        let limit = ReadLimit { bytes_max: FETCH_BYTES_MAX, at_least_one_batch: true };
        Ok(take_within_limit(limit, self.disk.log.read(from, until, usize::MAX)).0)
    }
}

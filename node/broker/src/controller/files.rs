//! Implements `MetadataLog`, the trait through which the quorum's state machine accesses storage, on top of the
//! log and snapshot files.

use super::recovery::QuorumPaths;
use super::snapshot_schedule::SnapshotSchedule;
use super::{MetadataError, snapshot};
use crate::storage::disk::Submitted;
use crate::storage::log::Log;
use bytes::Bytes;
use highwater_core::cell::quorum::MetadataLog;
use highwater_core::ids::Offset;
use highwater_core::quorum::{LogBatch, QuorumConfig, SnapshotId};
use highwater_core::time::Now;

/// The metadata log, the paths of its files, and its snapshot schedule.
#[derive(Debug)]
pub(super) struct MetadataFiles {
    pub(super) log: Log,
    pub(super) paths: QuorumPaths,
    pub(super) snapshots: SnapshotSchedule,
    /// The quorum's settings, which limit the sizes of fetch replies and snapshot chunks.
    pub(super) config: QuorumConfig,
}

impl MetadataLog for MetadataFiles {
    type Error = MetadataError;

    fn is_busy(&self) -> bool {
        self.log.pending_append_id().is_some()
    }

    fn end(&self) -> Offset {
        self.log.end()
    }

    fn append(&mut self, now: Now, batch: &LogBatch) -> Result<(), MetadataError> {
        self.snapshots.record_append(batch.header.size_bytes() as u64);
        if let Submitted::Done(appended) = self.log.append(&batch.header, &batch.bytes, &[], now.wall) {
            appended?;
        }
        Ok(())
    }

    fn truncate(&mut self, now: Now, to: Offset) -> Result<(), MetadataError> {
        let end = self.log.truncate_to(to, now.wall)?;
        assert_eq!(end, to, "the metadata log is truncated at a batch boundary");
        Ok(())
    }

    fn reset_to_snapshot(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), MetadataError> {
        self.log.reset_to(snapshot.end, now.wall)?;
        self.snapshots.record_install(now.mono);
        Ok(())
    }

    fn advance_start(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), MetadataError> {
        self.log.roll(now.wall)?;
        self.log.advance_log_start(snapshot.end, now.wall)?;
        Ok(())
    }

    fn write_snapshot_chunk(
        &mut self,
        id: SnapshotId,
        position: u64,
        bytes: &Bytes,
    ) -> Result<(), MetadataError> {
        snapshot::write_chunk(&*self.paths.disk, &self.paths.log_dir, id, position, bytes)
            .map_err(MetadataError::Snapshot)
    }

    fn read_snapshot_chunk(&self, id: SnapshotId, position: u64) -> Option<(u64, Bytes)> {
        snapshot::read_chunk(
            &*self.paths.disk,
            &self.paths.log_dir,
            id,
            position,
            self.config.snapshot_chunk_bytes_max,
        )
    }

    fn read(&self, from: Offset, until: Offset) -> Result<Vec<LogBatch>, MetadataError> {
        let (mut batches, mut total_bytes) = (Vec::new(), 0);
        for located in self.log.batches_from(from) {
            let header = located?.header;
            if header.base_offset >= until
                || (total_bytes > 0 && total_bytes + header.size_bytes() > self.config.fetch_bytes_max)
            {
                break;
            }
            let Some(bytes) = self.log.read_batch(header.base_offset)? else { break };
            total_bytes += bytes.len();
            batches.push(LogBatch { header, bytes: bytes.into() });
        }
        Ok(batches)
    }
}

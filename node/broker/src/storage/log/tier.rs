//! The log's support for tiered storage: segment statistics for the uploader, the producer snapshot file, and
//! the removal of uploaded segments.

use super::segment::Segment;
use super::{Log, LogError};
use crate::storage::disk::{Disk, read_all, replace_file};
use highwater_core::ids::Offset;
use highwater_core::retention::SegmentSummary;
use highwater_core::tier::ProducerSnapshot;
use highwater_tier::sealed::{self, EnvelopeTag};
use highwater_tier::upload::LocalLog;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The name of the file that stores the leader epochs and producer state of the records that were deleted from
/// the local disk. This state can only be recovered from the object store, so it is not in the node's sled
/// database, whose contents may be lost.
const PRODUCER_SNAPSHOT_FILE: &str = "tiering.border";
const PRODUCER_SNAPSHOT_TAG: EnvelopeTag = *b"HWbd";
const PRODUCER_SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// A handle to the file that stores the producer state and leader epochs of a log's records that exist only in
/// the object store. It can be used without holding the partition's lock.
#[derive(Debug)]
pub(crate) struct ProducerSnapshotFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl ProducerSnapshotFile {
    /// Durably replaces the producer snapshot file with `snapshot`: the producer state and leader epochs of the
    /// records that exist only in the object store.
    pub(crate) fn write(&self, snapshot: &ProducerSnapshot) -> Result<(), LogError> {
        let bytes = sealed::seal(PRODUCER_SNAPSHOT_TAG, snapshot);
        replace_file(&*self.disk, &self.path, &bytes).map_err(LogError::io("write", &self.path))
    }

    /// Reads the producer snapshot. Returns `None` if the file is missing or unreadable; the replica then
    /// fetches the snapshot from the object store.
    pub(crate) fn read(&self) -> Option<ProducerSnapshot> {
        let reason = match read_all(&*self.disk, &self.path, PRODUCER_SNAPSHOT_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => error.to_string(),
            Ok(bytes) => match sealed::open(PRODUCER_SNAPSHOT_TAG, &bytes) {
                Ok(snapshot) => return Some(snapshot),
                Err(error) => error.to_string(),
            },
        };
        tracing::warn!(file = %self.path.display(), "{reason}; the file will be fetched again from the object store");
        None
    }
}

/// Segments whose files are unlinked but still open. Dropping them frees their blocks, which is slow, so the
/// caller drops them after it releases the log's lock.
#[derive(Debug)]
pub(crate) struct UnlinkedSegments {
    _segments: Vec<Segment>,
}

impl Log {
    pub(crate) fn producer_snapshot_file(&self) -> ProducerSnapshotFile {
        ProducerSnapshotFile { disk: self.context.disk.clone(), path: self.dir.join(PRODUCER_SNAPSHOT_FILE) }
    }

    /// Frees local disk space after an upload: unlinks the files of the segments that are no longer part of the
    /// log and end at or before `before`. Ignores `file.delete.delay.ms`, because at a producer's speed one
    /// minute of segments would fill a small disk. Current readers keep the files open.
    ///
    /// The caller must first persist a log start offset of at least `before` with `RecoveryPoints::write`.
    /// Otherwise a crash could restore some of the segments but not others.
    pub(crate) fn remove_uploaded(&mut self, before: Offset) -> Result<UnlinkedSegments, LogError> {
        let mut segments = Vec::new();
        while !self.is_deleted
            && let Some(expired) =
                self.segments_to_delete.pop_front_if(|expired| expired.segment.end <= before)
        {
            // Ignore a failure: if the file cannot be opened now, no reader could open it either.
            let _ = expired.segment.file.pin();
            self.remove_files(&expired.segment)?;
            segments.push(expired.segment);
        }
        Ok(UnlinkedSegments { _segments: segments })
    }
}

impl LocalLog for Log {
    fn segments(&self) -> Vec<SegmentSummary> {
        self.summaries()
    }

    fn bytes_from(&self, offset: Offset) -> u64 {
        let first = self.segments.partition_point(|segment| segment.end <= offset);
        let Some(segment) = self.segments.get(first) else { return 0 };
        let skipped = match self.locate_batch(segment, first, offset.max(segment.base)) {
            Ok(batch) => batch.map_or(segment.size, |batch| batch.position),
            // The next reader of this range reports the damage.
            Err(_) => 0,
        };
        self.segments[first..].iter().map(|segment| segment.size).sum::<u64>() - skipped
    }

    fn arrival_time(&self, end: Offset) -> Option<highwater_core::time::Timestamp> {
        let segment = self.segments.get(self.segments.partition_point(|segment| segment.end < end))?;
        // The time is negative if the disk does not record it.
        Some(segment.written).filter(|written| self.config.is_retention_default && written.0 >= 0)
    }

    fn was_cleaned(&self) -> bool {
        self.cleaned_through > self.log_start
    }

    fn compaction_count(&self) -> u64 {
        self.swap_count
    }
}

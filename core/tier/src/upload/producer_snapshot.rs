//! The uploader jobs that install a manifest's producer snapshot in a replica, and that delete uploaded
//! segments from the local disk.

use super::proposal::{decode_manifest, manifest_read_task};
use super::{JobStep, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{Replica, ReplicaInput};
use highwater_core::tier::{ManifestPointer, ProducerSnapshot};
use highwater_core::time::Now;
use std::sync::Arc;

/// The offsets of a replica that an input from the uploader can change. Comparing them shows whether the
/// replica applied the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplicaOffsets {
    start: Offset,
    local_start: Offset,
    producer_snapshot_end: Option<Offset>,
}

impl ReplicaOffsets {
    fn from_replica(replica: &Replica) -> Self {
        Self {
            start: replica.log_start(),
            local_start: replica.local_start(),
            producer_snapshot_end: replica.producer_snapshot_end(),
        }
    }
}

/// A job that passes one input to the replica. If the replica ignores the input, for example because its disk
/// is busy, a new job repeats it after a backoff.
#[derive(Debug)]
pub(super) struct ReplicaInputJob {
    input: Option<ReplicaInput>,
    before: ReplicaOffsets,
}

impl ReplicaInputJob {
    pub(super) fn new(replica: &Replica, input: ReplicaInput) -> Self {
        Self { input: Some(input), before: ReplicaOffsets::from_replica(replica) }
    }
}

impl UploaderJob for ReplicaInputJob {
    fn next_step(&mut self, _: Now, context: &UploaderContext<'_>) -> JobStep {
        match self.input.take() {
            Some(input) => JobStep::Execute(UploaderTask::Input(input)),
            None if ReplicaOffsets::from_replica(context.replica) == self.before => JobStep::Abandon,
            None => JobStep::Done,
        }
    }

    fn complete_task(&mut self, _: Bytes) -> Result<(), UploaderError> {
        unreachable!("an input has no outcome")
    }
}

/// A job that reads the producer snapshot from the partition's manifest in the object store, persists it on the
/// local disk, and passes it to the replica. It may then delete uploaded segments.
#[derive(Debug)]
pub(super) struct ProducerSnapshotJob {
    partition: TopicPartition,
    pointer: ManifestPointer,
    /// If set, the local segments before this offset are deleted once the replica has the snapshot.
    delete_before: Option<Offset>,
    stage: SnapshotJobStage,
}

/// The stages of a [`ProducerSnapshotJob`], in order: `Loading` reads the manifest, `Persisting` writes the
/// snapshot to disk, `Persisted` passes it to the replica, and `Delivered` checks that the replica accepted it.
#[derive(Debug)]
enum SnapshotJobStage {
    Loading,
    Persisting(Arc<ProducerSnapshot>),
    Persisted(Arc<ProducerSnapshot>),
    Delivered(Offset),
}

impl ProducerSnapshotJob {
    pub(super) const fn new(replica: &Replica, delete_before: Option<Offset>) -> Self {
        Self {
            partition: replica.partition(),
            pointer: *replica.pointer(),
            delete_before,
            stage: SnapshotJobStage::Loading,
        }
    }
}

impl UploaderJob for ProducerSnapshotJob {
    fn next_step(&mut self, _: Now, context: &UploaderContext<'_>) -> JobStep {
        let replica = context.replica;
        if !replica.pointer().is_tiered() {
            return JobStep::Done;
        }
        match &self.stage {
            SnapshotJobStage::Loading => JobStep::Execute(manifest_read_task(self.partition, &self.pointer)),
            SnapshotJobStage::Persisting(snapshot) => {
                JobStep::Execute(UploaderTask::PersistProducerSnapshot(snapshot.clone()))
            }
            SnapshotJobStage::Persisted(snapshot) => {
                let input = ReplicaInput::ProducerSnapshot(snapshot.clone());
                self.stage = SnapshotJobStage::Delivered(snapshot.end);
                JobStep::Execute(UploaderTask::Input(input))
            }
            SnapshotJobStage::Delivered(end) if replica.producer_snapshot_end() != Some(*end) => {
                JobStep::Abandon
            }
            SnapshotJobStage::Delivered(_) => match self.delete_before {
                Some(before) => JobStep::ContinueWith(Box::new(ReplicaInputJob::new(
                    replica,
                    ReplicaInput::DeleteLocal { before },
                ))),
                None => JobStep::Done,
            },
        }
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        self.stage = match &self.stage {
            SnapshotJobStage::Loading => SnapshotJobStage::Persisting(Arc::new(
                decode_manifest(self.partition, &self.pointer, &bytes)?.producer_snapshot,
            )),
            SnapshotJobStage::Persisting(snapshot) => SnapshotJobStage::Persisted(snapshot.clone()),
            SnapshotJobStage::Persisted(_) | SnapshotJobStage::Delivered(_) => {
                unreachable!("an input has no outcome")
            }
        };
        Ok(())
    }
}

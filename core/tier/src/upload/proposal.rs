//! The last step of every pointer change: the leader proposes a pointer until the metadata contains a pointer
//! of that version. Also contains the functions with which jobs read and write manifests.

use super::{JobStep, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use crate::manifest::{Manifest, ManifestEntry, ManifestPage};
use crate::names::{ObjectKind, ObjectName};
use bytes::Bytes;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::random::SplitMix64;
use highwater_core::replica::Replica;
use highwater_core::tier::{ManifestPointer, ObjectId, PointerProposal};
use highwater_core::time::{Instant, Now};
use std::time::Duration;

/// How long a leader waits for its proposed manifest pointer (the partition's tiering entry) to appear in the
/// metadata before it sends the proposal to the controller again.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of times that a leader sends the same manifest pointer proposal to the controller before it
/// abandons the job and re-evaluates the change. The controller may be rejecting it for a reason that the
/// leader has since learned.
const PROPOSALS_MAX: u32 = 5;

/// The state with which a leader names and writes new objects, and then proposes the next version of the
/// partition's manifest pointer, the metadata entry that names its current manifest.
#[derive(Debug)]
pub(super) struct VersionWriter {
    pub(super) partition: TopicPartition,
    /// The partition's manifest pointer (its tiering entry in the metadata) when the job started. The new
    /// version will replace it.
    pub(super) base: ManifestPointer,
    /// The fields that the ids of all new objects share. Only `random` differs between them.
    template: ObjectId,
    random: SplitMix64,
}

impl VersionWriter {
    pub(super) const fn new(
        replica: &Replica,
        generation: u32,
        leader_epoch: LeaderEpoch,
        metadata_offset: Offset,
        seed: u64,
    ) -> Self {
        let base = *replica.pointer();
        let template =
            ObjectId { generation, version: base.version + 1, leader_epoch, metadata_offset, random: 0 };
        Self { partition: replica.partition(), base, template, random: SplitMix64::new(seed) }
    }

    pub(super) const fn new_id(&mut self) -> ObjectId {
        ObjectId { random: self.random.next_u64(), ..self.template }
    }

    /// Returns whether the objects being written can still be committed to the metadata: the replica still
    /// leads in the same epoch, and the partition's manifest pointer version and the cluster's generation as
    /// owner of the store are unchanged.
    pub(super) fn is_current(&self, context: &UploaderContext<'_>) -> bool {
        context.replica.leader_epoch() == Some(self.template.leader_epoch)
            && context.replica.pointer().version == self.base.version
            && context.generation == Some(self.template.generation)
    }

    /// Returns the step that replaces the current job with one that proposes `pointer` to the controller as the
    /// partition's new manifest pointer.
    pub(super) fn propose(&self, pointer: ManifestPointer) -> JobStep {
        assert_eq!(pointer.version, self.base.version + 1, "a proposal directly follows its base version");
        JobStep::ContinueWith(Box::new(ProposalJob::new(self.template.leader_epoch, pointer)))
    }

    /// Returns the task that writes `manifest` to the store under `id`.
    pub(super) fn put_manifest(&self, id: ObjectId, manifest: &Manifest) -> UploaderTask {
        assert_eq!(
            manifest.entries.last().map(|last| last.end),
            Some(manifest.producer_snapshot.end),
            "a manifest is readable only if its entries end at its producer snapshot"
        );
        debug_assert!(
            manifest.entries.is_sorted_by(|a, b| a.end == b.start),
            "a manifest has no gaps or overlaps"
        );
        let name = ObjectName { partition: self.partition, id, kind: ObjectKind::Manifest };
        UploaderTask::Put { name, parts: vec![manifest.encode()] }
    }
}

/// Returns the task that reads the manifest that `pointer` names. Panics if the pointer has no manifest, which
/// is the case if the store has no records of the partition.
pub(super) fn manifest_read_task(partition: TopicPartition, pointer: &ManifestPointer) -> UploaderTask {
    UploaderTask::Get {
        name: manifest_name(partition, pointer),
        range: None,
        offsets: pointer.start..pointer.end,
    }
}

/// Decodes the response to [`manifest_read_task`].
pub(super) fn decode_manifest(
    partition: TopicPartition,
    pointer: &ManifestPointer,
    bytes: &[u8],
) -> Result<Manifest, UploaderError> {
    let damaged = |damage| {
        UploaderError::damaged(manifest_name(partition, pointer), pointer.start..pointer.end, damage)
    };
    Manifest::decode(bytes, pointer).map_err(damaged)
}

/// Returns the task that reads the manifest page that `page` references.
pub(super) const fn page_read_task(partition: TopicPartition, page: &ManifestEntry) -> UploaderTask {
    UploaderTask::Get { name: page.name(partition), range: None, offsets: page.start..page.end }
}

/// Decodes the response to [`page_read_task`].
pub(super) fn decode_page(
    partition: TopicPartition,
    page: &ManifestEntry,
    bytes: &[u8],
) -> Result<ManifestPage, UploaderError> {
    ManifestPage::decode(bytes, page)
        .map_err(|damage| UploaderError::damaged(page.name(partition), page.start..page.end, damage))
}

fn manifest_name(partition: TopicPartition, pointer: &ManifestPointer) -> ObjectName {
    ObjectName::manifest(partition, pointer.manifest.expect("a pointer with records has a manifest"))
}

/// A job that proposes a new manifest pointer (the tiering entry of a partition in the metadata) to the
/// controller. It repeats the proposal until the metadata contains that version or the leader epoch changes,
/// and gives up after `PROPOSALS_MAX` attempts.
#[derive(Debug)]
pub(super) struct ProposalJob {
    leader_epoch: LeaderEpoch,
    pointer: ManifestPointer,
    sent: u32,
    retry_at: Instant,
}

impl ProposalJob {
    pub(super) fn new(leader_epoch: LeaderEpoch, pointer: ManifestPointer) -> Self {
        assert!(pointer.is_consistent(), "the controller would reject {pointer:?}");
        Self { leader_epoch, pointer, sent: 0, retry_at: Instant::ZERO }
    }
}

impl UploaderJob for ProposalJob {
    fn next_step(&mut self, now: Now, context: &UploaderContext<'_>) -> JobStep {
        let replica = context.replica;
        // The committed pointer may come from an earlier proposal of the same version. The next job starts from
        // whichever was accepted.
        if replica.pointer().version >= self.pointer.version
            || replica.leader_epoch() != Some(self.leader_epoch)
        {
            return JobStep::Done;
        }
        if now.mono < self.retry_at {
            return JobStep::Wait(self.retry_at);
        }
        if self.sent == PROPOSALS_MAX {
            return JobStep::Abandon;
        }
        self.sent += 1;
        self.retry_at = now.mono + PROPOSAL_TIMEOUT;
        let Self { leader_epoch, pointer, .. } = *self;
        JobStep::Execute(UploaderTask::Propose(PointerProposal {
            partition: replica.partition(),
            leader_epoch,
            pointer,
        }))
    }

    fn complete_task(&mut self, _: Bytes) -> Result<(), UploaderError> {
        unreachable!("a proposal has no outcome")
    }
}

//! The last step of every pointer change: the leader proposes a pointer until the metadata contains a pointer
//! of that version. Also contains the functions with which jobs read and write manifests.

use super::{Failure, Job, Local, Step, Task};
use crate::list::List;
use crate::names::{ObjectKind, ObjectName};
use bytes::Bytes;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::random::SplitMix64;
use highwater_core::replica::Replica;
use highwater_core::tier::{ObjectId, Pointer, PointerProposal};
use highwater_core::time::{Instant, Now};
use std::time::Duration;

/// How long a leader waits for its proposed pointer to appear in the metadata before it sends the proposal
/// again.
const PATIENCE: Duration = Duration::from_secs(1);

/// The number of times that a proposal is sent before the leader re-evaluates it. The controller may be
/// rejecting it for a reason that the leader has since learned.
const PROPOSALS_MAX: u32 = 5;

/// The state with which a leader names, writes and proposes the objects for the next version of its manifest
/// pointer.
#[derive(Debug)]
pub(super) struct Author {
    pub(super) partition: TopicPartition,
    /// The current pointer, which the new version will replace.
    pub(super) base: Pointer,
    /// The fields that the ids of all new objects share. Only `random` differs between them.
    template: ObjectId,
    random: SplitMix64,
}

impl Author {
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

    /// Returns whether the objects being written can still become the next pointer: the leader epoch, pointer
    /// version and generation are unchanged.
    pub(super) fn is_current(&self, local: &Local<'_>) -> bool {
        local.replica.leader_epoch() == Some(self.template.leader_epoch)
            && local.replica.pointer().version == self.base.version
            && local.generation == Some(self.template.generation)
    }

    /// Returns the step that continues with a job that proposes `pointer`.
    pub(super) fn propose(&self, pointer: Pointer) -> Step {
        Step::Then(Box::new(Proposal::new(self.template.leader_epoch, pointer)))
    }

    /// Returns the task that writes `manifest` to the store under `id`.
    pub(super) fn put_list(&self, id: ObjectId, list: &List) -> Task {
        let name = ObjectName { partition: self.partition, id, kind: ObjectKind::List };
        Task::Put { name, parts: vec![list.encode()] }
    }
}

/// Returns the task that reads a pointer's manifest. The pointer must have records.
pub(super) fn get_list(partition: TopicPartition, pointer: &Pointer) -> Task {
    Task::Get { name: list_name(partition, pointer), range: None, offsets: pointer.start..pointer.end }
}

/// Decodes the response to [`manifest_read_task`].
pub(super) fn read_list(partition: TopicPartition, pointer: &Pointer, bytes: &[u8]) -> Result<List, Failure> {
    let damaged =
        |damage| Failure::damaged(list_name(partition, pointer), pointer.start..pointer.end, damage);
    List::decode(bytes, pointer).map_err(damaged)
}

fn list_name(partition: TopicPartition, pointer: &Pointer) -> ObjectName {
    ObjectName::list(partition, pointer.list.expect("a pointer with records has a manifest"))
}

/// A job that sends a pointer proposal to the controller until the metadata contains that version.
#[derive(Debug)]
pub(super) struct Proposal {
    leader_epoch: LeaderEpoch,
    pointer: Pointer,
    sent: u32,
    again_at: Instant,
}

impl Proposal {
    pub(super) fn new(leader_epoch: LeaderEpoch, pointer: Pointer) -> Self {
        assert!(pointer.is_consistent(), "the controller would reject {pointer:?}");
        Self { leader_epoch, pointer, sent: 0, again_at: Instant::ZERO }
    }
}

impl Job for Proposal {
    fn next(&mut self, now: Now, local: &Local<'_>) -> Step {
        let replica = local.replica;
        // The committed pointer may come from an earlier proposal of the same version. The next job starts from
        // whichever was accepted.
        if replica.pointer().version >= self.pointer.version
            || replica.leader_epoch() != Some(self.leader_epoch)
        {
            return Step::Done;
        }
        if now.mono < self.again_at {
            return Step::Wait(self.again_at);
        }
        if self.sent == PROPOSALS_MAX {
            return Step::GiveUp;
        }
        self.sent += 1;
        self.again_at = now.mono + PATIENCE;
        let Self { leader_epoch, pointer, .. } = *self;
        Step::Do(Task::Propose(PointerProposal { partition: replica.partition(), leader_epoch, pointer }))
    }

    fn done(&mut self, _: Bytes) -> Result<(), Failure> {
        unreachable!("a proposal has no outcome")
    }
}

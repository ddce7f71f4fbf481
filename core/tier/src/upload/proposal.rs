//! The last step of every change: the leader proposes a pointer until the metadata have one of that version.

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

/// How long a leader waits for the metadata before it proposes again.
const PATIENCE: Duration = Duration::from_secs(1);

/// After so many proposals the leader decides anew: the controller may refuse for a reason that the leader knows by now.
const PROPOSALS_MAX: u32 = 5;

/// A leader that makes the objects for the next version of its pointer.
#[derive(Debug)]
pub(super) struct Author {
    pub(super) partition: TopicPartition,
    /// The pointer that is to be replaced.
    pub(super) base: Pointer,
    /// What the names of its objects have in common.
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

    /// Whether its work can still become the next pointer.
    pub(super) fn is_current(&self, local: &Local<'_>) -> bool {
        local.replica.leader_epoch() == Some(self.template.leader_epoch)
            && local.replica.pointer().version == self.base.version
            && local.generation == Some(self.template.generation)
    }

    /// The job that proposes the result.
    pub(super) fn propose(&self, pointer: Pointer) -> Step {
        Step::Then(Box::new(Proposal::new(self.template.leader_epoch, pointer)))
    }

    /// The request that writes a list.
    pub(super) fn put_list(&self, id: ObjectId, list: &List) -> Task {
        let name = ObjectName { partition: self.partition, id, kind: ObjectKind::List };
        Task::Put { name, parts: vec![list.encode()] }
    }
}

/// The request for the list of a pointer that has records.
pub(super) fn get_list(partition: TopicPartition, pointer: &Pointer) -> Task {
    Task::Get { name: list_name(partition, pointer), range: None, offsets: pointer.start..pointer.end }
}

/// Reads the answer to [`get_list`].
pub(super) fn read_list(partition: TopicPartition, pointer: &Pointer, bytes: &[u8]) -> Result<List, Failure> {
    let damaged =
        |damage| Failure::damaged(list_name(partition, pointer), pointer.start..pointer.end, damage);
    List::decode(bytes, pointer).map_err(damaged)
}

fn list_name(partition: TopicPartition, pointer: &Pointer) -> ObjectName {
    ObjectName::list(partition, pointer.list.expect("only a pointer with records is followed"))
}

/// A pointer on its way to the metadata.
#[derive(Debug)]
pub(super) struct Proposal {
    leader_epoch: LeaderEpoch,
    pointer: Pointer,
    sent: u32,
    again_at: Instant,
}

impl Proposal {
    pub(super) fn new(leader_epoch: LeaderEpoch, pointer: Pointer) -> Self {
        assert!(pointer.is_consistent(), "the controller would refuse {pointer:?}");
        Self { leader_epoch, pointer, sent: 0, again_at: Instant::ZERO }
    }
}

impl Job for Proposal {
    fn next(&mut self, now: Now, local: &Local<'_>) -> Step {
        let replica = local.replica;
        // It may be an earlier proposal of the same version. The next job begins from whichever was taken.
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

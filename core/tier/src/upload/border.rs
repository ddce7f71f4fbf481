//! The uploader jobs that install a manifest's producer snapshot in a replica, and that delete uploaded
//! segments from the local disk.

use super::proposal::{get_list, read_list};
use super::{Failure, Job, Local, Step, Task};
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{Input, Replica};
use highwater_core::tier::{Border, Pointer};
use highwater_core::time::Now;
use std::sync::Arc;

/// The offsets of a replica that an input from the uploader can change. Comparing them shows whether the
/// replica applied the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Standing {
    start: Offset,
    local_start: Offset,
    border_end: Option<Offset>,
}

impl Standing {
    fn of(replica: &Replica) -> Self {
        Self {
            start: replica.log_start(),
            local_start: replica.local_start(),
            border_end: replica.border_end(),
        }
    }
}

/// A job that passes one input to the replica. If the replica ignores the input, for example because its disk
/// is busy, a new job repeats it after a backoff.
#[derive(Debug)]
pub(super) struct InputJob {
    input: Option<Input>,
    before: Standing,
}

impl InputJob {
    pub(super) fn new(replica: &Replica, input: Input) -> Self {
        Self { input: Some(input), before: Standing::of(replica) }
    }
}

impl Job for InputJob {
    fn next(&mut self, _: Now, local: &Local<'_>) -> Step {
        match self.input.take() {
            Some(input) => Step::Do(Task::Input(input)),
            None if Standing::of(local.replica) == self.before => Step::GiveUp,
            None => Step::Done,
        }
    }

    fn done(&mut self, _: Bytes) -> Result<(), Failure> {
        unreachable!("an input has no outcome")
    }
}

/// A job that reads the producer snapshot from the pointer's manifest, persists it on the local disk, and
/// passes it to the replica.
#[derive(Debug)]
pub(super) struct BorderJob {
    partition: TopicPartition,
    pointer: Pointer,
    /// If set, the local segments before this offset are deleted once the replica has the snapshot.
    deletes_before: Option<Offset>,
    stage: Stage,
}

/// The stages of a [`ProducerSnapshotJob`], in order: `Loading` reads the manifest, `Persisting` writes the
/// snapshot to disk, `Persisted` passes it to the replica, and `Delivered` checks that the replica accepted it.
#[derive(Debug)]
enum Stage {
    Loading,
    Keeping(Arc<Border>),
    Kept(Arc<Border>),
    Handed(Offset),
}

impl BorderJob {
    pub(super) const fn new(replica: &Replica, deletes_before: Option<Offset>) -> Self {
        Self {
            partition: replica.partition(),
            pointer: *replica.pointer(),
            deletes_before,
            stage: Stage::Loading,
        }
    }
}

impl Job for BorderJob {
    fn next(&mut self, _: Now, local: &Local<'_>) -> Step {
        let replica = local.replica;
        if !replica.pointer().is_tiered() {
            return Step::Done;
        }
        match &self.stage {
            Stage::Loading => Step::Do(get_list(self.partition, &self.pointer)),
            Stage::Keeping(border) => Step::Do(Task::KeepBorder(border.clone())),
            Stage::Kept(border) => {
                let input = Input::Border(border.clone());
                self.stage = Stage::Handed(border.end);
                Step::Do(Task::Input(input))
            }
            Stage::Handed(end) if replica.border_end() != Some(*end) => Step::GiveUp,
            Stage::Handed(_) => match self.deletes_before {
                Some(before) => Step::Then(Box::new(InputJob::new(replica, Input::DeleteLocal { before }))),
                None => Step::Done,
            },
        }
    }

    fn done(&mut self, bytes: Bytes) -> Result<(), Failure> {
        self.stage = match &self.stage {
            Stage::Loading => {
                Stage::Keeping(Arc::new(read_list(self.partition, &self.pointer, &bytes)?.border))
            }
            Stage::Keeping(border) => Stage::Kept(border.clone()),
            Stage::Kept(_) | Stage::Handed(_) => unreachable!("an input has no outcome"),
        };
        Ok(())
    }
}

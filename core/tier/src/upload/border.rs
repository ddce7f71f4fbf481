//! The jobs that bring a replica its border, and that let uploaded segments leave its disk.

use super::proposal::{get_list, read_list};
use super::{Failure, Job, Local, Step, Task};
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{Input, Replica};
use highwater_core::tier::{Border, Pointer};
use highwater_core::time::Now;
use std::sync::Arc;

/// What an input from the uploader may change of a replica.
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

/// Hands one input to the replica. A replica that ignores it, perhaps because its disk is busy, gets it again after a pause.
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

/// Reads the border of the pointer's list, keeps it on the disk, and hands it to the replica.
#[derive(Debug)]
pub(super) struct BorderJob {
    partition: TopicPartition,
    pointer: Pointer,
    /// The segments before it go afterwards.
    deletes_before: Option<Offset>,
    stage: Stage,
}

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

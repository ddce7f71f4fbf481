//! Retention in the store: the leader writes a list without the oldest pieces. The sweep deletes them later.

use super::proposal::{Author, get_list, read_list};
use super::{Failure, Job, Local, Step, Task};
use crate::list::{List, Page};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::retention::RetentionLimits;
use highwater_core::tier::{OldestPiece, Pointer};
use highwater_core::time::{Now, Timestamp};

/// What decides which pieces go.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    start: Offset,
    retention: RetentionLimits,
    now: Timestamp,
    /// What only the disk has. Each byte counts once.
    pending_bytes: u64,
}

impl Limits {
    /// None if the store has nothing of the partition.
    pub(super) fn of(local: &Local<'_>) -> Option<Self> {
        let pointer = local.replica.pointer();
        if !pointer.has_records() {
            return None;
        }
        // A backup keeps what the disk keeps, so it goes by the log start alone.
        let retention = if pointer.is_tiered() { local.rules.retention } else { RetentionLimits::default() };
        let pending_bytes = retention.size_bytes_max.map_or(0, |_| local.log.bytes_from(pointer.end));
        Some(Self { start: pointer.start, retention, now: local.ageing_time, pending_bytes })
    }

    /// Whether the first piece of the pointer's list goes.
    pub(super) fn expire_oldest(&self, pointer: &Pointer) -> bool {
        self.expire(pointer.oldest, pointer.bytes)
    }

    /// Whether the first entry of a list of so many bytes goes, with all its pieces. As in Kafka, at least `retention.bytes` stay.
    fn expire(&self, first: OldestPiece, list_bytes: u64) -> bool {
        let bytes_left = list_bytes.saturating_sub(first.bytes) + self.pending_bytes;
        let is_too_old = self.retention.age_ms_max.is_some_and(|ms| self.now.ms_since(first.ages_from) > ms);
        let is_too_much = self.retention.size_bytes_max.is_some_and(|bytes| bytes_left >= bytes);
        first.end <= self.start || is_too_old || is_too_much
    }
}

/// Drops the oldest pieces from a list.
#[derive(Debug)]
pub(super) struct Expiry {
    author: Author,
    limits: Limits,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Loading,
    /// The list begins with a page, of which some pieces stay.
    Unfolding(List),
    Writing(Option<Task>, Pointer),
    Written(Pointer),
}

impl Expiry {
    pub(super) const fn new(author: Author, limits: Limits) -> Self {
        Self { author, limits, stage: Stage::Loading }
    }

    fn shorten(&mut self, mut list: List) -> Stage {
        let base = self.author.base;
        let mut bytes = list.bytes();
        let mut expired = 0;
        for entry in &list.entries {
            let first = OldestPiece { end: entry.end, bytes: entry.bytes, ages_from: entry.ages_from };
            if !self.limits.expire(first, bytes) {
                break;
            }
            bytes -= entry.bytes;
            expired += 1;
        }
        list.entries.drain(..expired);
        match list.entries.first() {
            None => Stage::Written(Pointer::empty(base.version + 1, base.kind, base.end)),
            Some(first) if !first.is_piece() => Stage::Unfolding(list),
            Some(_) => {
                let id = self.author.new_id();
                let pointer = list.pointer(id, base.kind, base.start, base.uploaded_at);
                Stage::Writing(Some(self.author.put_list(id, &list)), pointer)
            }
        }
    }
}

impl Job for Expiry {
    fn next(&mut self, _: Now, local: &Local<'_>) -> Step {
        if !self.author.is_current(local) {
            return Step::Done;
        }
        let partition = self.author.partition;
        match &mut self.stage {
            Stage::Loading => Step::Do(get_list(partition, &self.author.base)),
            Stage::Unfolding(list) => {
                let page = list.entries[0];
                Step::Do(Task::Get { name: page.name(partition), range: None, offsets: page.start..page.end })
            }
            Stage::Writing(put, _) => Step::Do(put.take().expect("a job ends when its request fails")),
            Stage::Written(pointer) => self.author.propose(*pointer),
        }
    }

    fn done(&mut self, bytes: Bytes) -> Result<(), Failure> {
        let partition = self.author.partition;
        self.stage = match std::mem::replace(&mut self.stage, Stage::Loading) {
            Stage::Loading => self.shorten(read_list(partition, &self.author.base, &bytes)?),
            Stage::Unfolding(mut list) => {
                let entry = list.entries[0];
                let damaged =
                    |damage| Failure::damaged(entry.name(partition), entry.start..entry.end, damage);
                list.unfold_first(Page::decode(&bytes, &entry).map_err(damaged)?);
                self.shorten(list)
            }
            Stage::Writing(_, pointer) => Stage::Written(pointer),
            Stage::Written(_) => unreachable!("a proposal has no outcome"),
        };
        Ok(())
    }
}

//! Retention in the object store: the leader writes a manifest without the oldest chunks. Garbage collection
//! deletes those chunks later.

use super::proposal::{Author, get_list, read_list};
use super::{Failure, Job, Local, Step, Task};
use crate::list::{List, Page};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::retention::RetentionLimits;
use highwater_core::tier::{OldestPiece, Pointer};
use highwater_core::time::{Now, Timestamp};

/// The start offset and retention limits that determine which chunks expire.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    start: Offset,
    retention: RetentionLimits,
    now: Timestamp,
    /// The size of the records that are not uploaded yet. Adding it to the manifest's size counts each byte of
    /// the log once.
    pending_bytes: u64,
}

impl Limits {
    /// Returns the partition's current limits, or `None` if the store has no records of the partition.
    pub(super) fn of(local: &Local<'_>) -> Option<Self> {
        let pointer = local.replica.pointer();
        if !pointer.has_records() {
            return None;
        }
        // A backup retains the same records as the local log, so only the log start offset expires its chunks.
        let retention = if pointer.is_tiered() { local.rules.retention } else { RetentionLimits::default() };
        let pending_bytes = retention.size_bytes_max.map_or(0, |_| local.log.bytes_from(pointer.end));
        Some(Self { start: pointer.start, retention, now: local.ageing_time, pending_bytes })
    }

    /// Returns whether the first chunk of the pointer's manifest has expired.
    pub(super) fn expire_oldest(&self, pointer: &Pointer) -> bool {
        self.expire(pointer.oldest, pointer.bytes)
    }

    /// Returns whether the first entry of a manifest, including all its chunks, has expired. `manifest_bytes`
    /// is the total size of the manifest's chunks. As in Kafka, size-based retention leaves at least
    /// `retention.bytes`.
    fn expire(&self, first: OldestPiece, list_bytes: u64) -> bool {
        let bytes_left = list_bytes.saturating_sub(first.bytes) + self.pending_bytes;
        let is_too_old = self.retention.age_ms_max.is_some_and(|ms| self.now.ms_since(first.ages_from) > ms);
        let is_too_much = self.retention.size_bytes_max.is_some_and(|bytes| bytes_left >= bytes);
        first.end <= self.start || is_too_old || is_too_much
    }
}

/// A job that removes expired chunks from the start of a manifest.
#[derive(Debug)]
pub(super) struct Expiry {
    author: Author,
    limits: Limits,
    stage: Stage,
}

/// The stages of an [`ExpiryJob`], in order: `Loading` reads the manifest, `ExpandingPage` reads pages until
/// the first entry is a chunk, `Writing` writes the new manifest, and `Written` proposes its pointer. If every
/// chunk has expired, the job skips to `Written`.
#[derive(Debug)]
enum Stage {
    Loading,
    /// The manifest starts with a page that has not expired entirely. The job reads the page to expire its
    /// entries individually.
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

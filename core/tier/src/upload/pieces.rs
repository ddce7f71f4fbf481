//! The upload job: the leader packs stable records into chunks, and writes the manifest that references them.
//!
//! The backup of a compacted log can be extended incrementally only if the log cleaner has not yet removed any
//! of the new records. Otherwise a tombstone may be missing whose key is still in the store. In that case the
//! job re-uploads the entire log, and changes the pointer once at the end.

use super::proposal::{Author, get_list, read_list};
use super::{Failure, Job, Local, Step, Task};
use crate::list::List;
use crate::piece::Piece;
use bytes::Bytes;
use highwater_core::batch::Content;
use highwater_core::ids::Offset;
use highwater_core::replica::{Input, LostRange, Replica, Role};
use highwater_core::tier::{Pointer, PointerKind};
use highwater_core::time::{Now, Timestamp};
use highwater_core::{guard, planted};
use std::collections::VecDeque;

/// The maximum number of chunks that a leader with an upload backlog writes for one pointer change. A full
/// re-upload has no such limit.
const PIECES_MAX: u32 = 4;

/// The offset range of an upload, and whether it extends or replaces the current manifest.
#[derive(Clone, Copy, Debug)]
pub(super) struct UploadPlan {
    from: Offset,
    until: Offset,
    /// Whether the new chunks are appended to the current manifest instead of starting a new one.
    extends_list: bool,
    /// Whether the pointer changes only after every record before `until` has been uploaded.
    is_whole: bool,
    /// Whether to abandon the upload if the local disk has lost records that the store may still contain.
    pub(super) keeps_uploaded: bool,
}

impl UploadPlan {
    /// Plans an upload of the records that follow those already in the store.
    pub(super) fn onwards(local: &Local<'_>, from: Offset, until: Offset) -> Self {
        let extends_list = local.replica.pointer().has_records();
        Self { from, until, extends_list, is_whole: false, keeps_uploaded: false }
    }

    /// Plans an upload of the entire local log that replaces the partition's data in the store.
    pub(super) const fn anew(local: &Local<'_>, until: Offset) -> Self {
        Self {
            from: local.replica.local_start(),
            until,
            extends_list: false,
            is_whole: true,
            keeps_uploaded: false,
        }
    }

    /// Returns the kind of the new pointer (tiered or backup) for a manifest that ends at `end`.
    ///
    /// A replica compares its log with a tiered pointer by the leader epoch of the last offset. Compaction may
    /// have removed that record from one replica but not from another, except at the last stable offset. A log
    /// that has been compacted therefore stays a backup until the upload reaches the last stable offset.
    pub(super) fn kind(&self, local: &Local<'_>, end: Offset) -> PointerKind {
        let ends_safely = !local.log.was_cleaned() || end >= self.until;
        if local.replica.pointer().is_tiered() || (local.rules.tiers && ends_safely) {
            PointerKind::Tiered
        } else {
            PointerKind::Saved
        }
    }
}

/// A job that uploads one or more chunks and a manifest that references them.
#[derive(Debug)]
pub(super) struct Upload {
    author: Author,
    plan: UploadPlan,
    /// The manifest under construction. The next chunk starts at the end of its producer snapshot.
    list: List,
    stage: Stage,
    /// The pending PUT requests for manifest pages, in the order in which they must be sent.
    puts: VecDeque<Task>,
    pieces: u32,
    begun_at: Timestamp,
    /// The value of [`super::LocalLog::compaction_count`] when the job started. A change means that compaction
    /// has invalidated the upload.
    cleanings: u64,
    block_bytes: usize,
}

/// The stages of an [`UploadJob`].
///
/// A job that extends a manifest starts in `Loading`, which reads that manifest; other jobs start in
/// `BetweenChunks`. For each chunk, the job cycles through `BetweenChunks`, `Reading` (the local log is being
/// read) and `Read`. From `BetweenChunks` or `Read` it finally writes the manifest and enters
/// `ManifestWritten`, where it proposes the new pointer.
#[derive(Debug)]
enum Stage {
    Loading,
    /// The job next reads another chunk from the log, or writes the manifest.
    Between,
    Reading,
    /// The log has been read into a chunk that lacks only its aborted transactions; `chunk` is `None` if there
    /// was no batch. `is_cleaned` is `true` if the log cleaner has removed records from the range.
    Read {
        piece: Option<Piece>,
        is_cleaned: bool,
    },
    Listed(Pointer),
}

impl Upload {
    pub(super) fn new(now: Now, local: &Local<'_>, author: Author, plan: UploadPlan) -> Self {
        Self {
            author,
            plan,
            list: List::empty(plan.from),
            stage: if plan.extends_list { Stage::Loading } else { Stage::Between },
            puts: VecDeque::new(),
            pieces: 0,
            begun_at: now.wall,
            cleanings: local.log.cleanings(),
            block_bytes: local.rules.block_bytes,
        }
    }

    /// Starts reading the next chunk, or finishes the upload by writing the manifest.
    fn go_on(&mut self, local: &Local<'_>) -> Step {
        let (from, until) = (self.list.border.end, self.plan.until);
        if from < local.replica.local_start() {
            return Step::GiveUp;
        }
        let bytes_left = local.log.bytes_from(from).saturating_sub(local.log.bytes_from(until));
        let fills_piece = bytes_left >= local.rules.piece_bytes as u64;
        let wants_more = self.plan.is_whole || self.pieces == 0 || (fills_piece && self.pieces < PIECES_MAX);
        if from >= until || !wants_more {
            return self.write_list(local);
        }
        let lost = local.replica.lost().ranges().iter().copied().find(|lost| lost.next > from);
        match lost {
            Some(lost) if lost.first <= from => self.pass_lost(local, lost),
            _ => {
                let until = lost.map_or(until, |lost| lost.first.min(until));
                let bytes_max =
                    local.rules.piece_bytes.min(usize::try_from(bytes_left).unwrap_or(usize::MAX));
                self.stage = Stage::Reading;
                Step::Do(Task::ReadLog { from, until, bytes_max })
            }
        }
    }

    /// Handles records that are damaged on the local disk. If no other replica exists, marks them as lost in
    /// the store too. Otherwise the upload stops before them and waits for an intact copy.
    fn pass_lost(&mut self, local: &Local<'_>, lost: LostRange) -> Step {
        if self.plan.keeps_uploaded && lost.first < self.author.base.end {
            return Step::GiveUp;
        }
        let from = self.list.border.end;
        let is_only_copy =
            matches!(local.replica.role(), Role::Leader(leader) if leader.replicas().len() == 1);
        if !is_only_copy && self.pieces > 0 && !self.plan.is_whole {
            return self.write_list(local);
        }
        if !is_only_copy || lost.next > self.plan.until {
            return Step::Fail(Failure::Lost(lost));
        }
        for entry in local.replica.epochs().entries().iter().filter(|entry| entry.start < lost.next) {
            // Epochs that the producer snapshot has already passed are rejected, which is harmless.
            let _ = self.list.border.epochs.assign(entry.epoch, entry.start.max(from));
        }
        self.list.border.end = lost.next;
        self.add(local, Piece::lost(from, lost.next))
    }

    /// Builds a chunk from the batches that were read from the log. Runs without the cell's lock.
    fn take_read(&mut self, read: &Bytes) -> Result<(), Failure> {
        let border = &mut self.list.border;
        let (from, mut is_cleaned, mut misfit) = (border.end, false, None);
        let piece = Piece::of(from, read, self.block_bytes, |header, batch| {
            is_cleaned |= header.base_offset > border.end || header.record_count <= header.last_offset_delta;
            if !border.observe(header, Content::of(header, batch)) {
                misfit.get_or_insert(header.base_offset);
            }
        });
        if let Some(offset) = misfit {
            return Err(Failure::Disk(format!(
                "the batch at offset {offset} does not follow what was uploaded"
            )));
        }
        self.stage = Stage::Read { piece, is_cleaned };
        Ok(())
    }

    fn take_piece(&mut self, local: &Local<'_>, piece: Option<Piece>, is_cleaned: bool) -> Step {
        let Some(piece) = piece else {
            // Compaction has removed all records between this offset and the last stable offset.
            return if self.pieces > 0 || self.plan.is_whole { self.write_list(local) } else { Step::GiveUp };
        };
        let is_backup = !self.author.base.is_tiered();
        if is_backup && !guard!(CleanedLogUploadedAnew, !is_cleaned) {
            if self.plan.extends_list {
                self.plan = UploadPlan::anew(local, self.plan.until);
                (self.list, self.pieces) = (List::empty(self.plan.from), 0);
                return self.go_on(local);
            }
            self.plan.is_whole = true;
        }
        self.add(local, piece)
    }

    fn add(&mut self, local: &Local<'_>, mut piece: Piece) -> Step {
        let aborted = local.replica.producers().aborted().within(piece.footer.start, piece.footer.end);
        piece.set_aborted(planted!(PieceHasAborted, &aborted[..0], &aborted));
        let partition = self.author.partition;
        let (entry, parts) = piece.seal(self.author.new_id(), self.begun_at);
        let pages = self.list.push(entry, local.rules.page_entries, || self.author.new_id());
        self.puts.extend(
            pages
                .into_iter()
                .map(|(page, bytes)| Task::Put { name: page.name(partition), parts: vec![bytes] }),
        );
        self.pieces += 1;
        self.stage = Stage::Between;
        Step::Do(Task::Put { name: entry.name(partition), parts })
    }

    fn write_list(&mut self, local: &Local<'_>) -> Step {
        let (base, replica) = (self.author.base, local.replica);
        let start = if self.plan.extends_list { base.start } else { self.plan.from }.max(replica.log_start());
        let end = self.list.border.end;
        if start >= end {
            // The records were deleted in the meantime, or a log that is being re-uploaded is empty.
            let is_needed = self.plan.is_whole && base.has_records();
            let nothing = Pointer::empty(base.version + 1, base.kind, start);
            return if is_needed { self.author.propose(nothing) } else { Step::GiveUp };
        }
        self.forget_what_has_gone(replica, start, local.ageing_time);
        let id = self.author.new_id();
        self.stage = Stage::Listed(self.list.pointer(id, self.plan.kind(local, end), start, self.begun_at));
        Step::Do(self.author.put_list(id, &self.list))
    }

    /// Removes obsolete leader epochs and expired producers from the manifest's producer snapshot, so that it
    /// stays as small as a replica's own state.
    fn forget_what_has_gone(&mut self, replica: &Replica, start: Offset, now: Timestamp) {
        let border = &mut self.list.border;
        border.epochs.truncate_start(start);
        // Record timestamps may be much older than the upload. A producer that the leader still tracks may
        // retry a batch, so it must not expire.
        let known = replica.producers();
        border
            .producers
            .expire_unless(now, replica.settings().producer_expiration_ms, |id| known.get(id).is_some());
    }
}

impl Job for Upload {
    fn next(&mut self, _: Now, local: &Local<'_>) -> Step {
        if !self.author.is_current(local) || !local.rules.uploads {
            return Step::Done;
        }
        if let Some(put) = self.puts.pop_front() {
            return Step::Do(put);
        }
        let is_reading = !matches!(self.stage, Stage::Listed(_));
        if is_reading && !guard!(CleanedLogUploadedAnew, local.log.cleanings() == self.cleanings) {
            return Step::GiveUp;
        }
        match std::mem::replace(&mut self.stage, Stage::Between) {
            Stage::Loading => {
                self.stage = Stage::Loading;
                Step::Do(get_list(self.author.partition, &self.author.base))
            }
            Stage::Between => self.go_on(local),
            Stage::Read { piece, is_cleaned } => self.take_piece(local, piece, is_cleaned),
            Stage::Listed(pointer) => {
                if planted!(
                    LocalDeletionBelowPointer,
                    local.replica.local_start() < pointer.end && pointer.is_tiered(),
                    false
                ) {
                    self.stage = Stage::Listed(pointer);
                    return Step::Do(Task::Input(Input::DeleteLocal { before: pointer.end }));
                }
                self.author.propose(pointer)
            }
            Stage::Reading => unreachable!("a job ends when its read fails"),
        }
    }

    fn done(&mut self, bytes: Bytes) -> Result<(), Failure> {
        match self.stage {
            Stage::Loading => {
                self.list = read_list(self.author.partition, &self.author.base, &bytes)?;
                self.stage = Stage::Between;
            }
            Stage::Reading => self.take_read(&bytes)?,
            // A PUT request has completed.
            Stage::Between | Stage::Listed(_) => {}
            Stage::Read { .. } => unreachable!("no task is in flight"),
        }
        Ok(())
    }

    fn is_rewriting(&self) -> bool {
        self.plan.is_whole
    }
}

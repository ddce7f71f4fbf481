//! The tiered-storage part of a replica: it keeps the local log consistent with the partition's manifest
//! pointer.
//!
//! ```text
//!  Pointer ──▶ the log matches it ──▶ the log starts at the pointer's start
//!     │              └─ producer snapshot, DeleteLocal ──▶ uploaded segments are deleted locally
//!     └──────▶ it does not ──▶ producer snapshot ──▶ the log is reset to the snapshot's end  (tiered)
//!                       └────▶ Downloaded ──▶ the log grows to the pointer's end  (restoring, saved)
//! ```
//!
//! The object store is authoritative. An elected replica whose log lacks the store's records or diverges from
//! them leads only after its log is repaired. A follower that merely lags keeps its log, and fetches from its
//! leader for as long as the leader has the records on disk.
//!
//! The replica never accesses the store itself. Its uploader polls [`Replica::tier_need`] and downloads the
//! missing data.

use super::exchange::CutReason;
use super::{BackupUse, Effect, Epochs, FollowerState, Leadership, Replica, Role};
use crate::batch::StampedBatch;
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, Offset, Token};
use crate::machine::Outbox;
use crate::sorted::SortedSet;
use crate::tier::{Border, Pointer, PointerKind};
use crate::time::{Instant, Now};
use crate::{guard, planted};
use std::sync::Arc;
use std::time::Duration;

/// How long a follower waits for the object store after an `InStore` reply before it fetches from the leader
/// again. The manifest pointer may have changed by then.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// A replica's state for tiered storage and backups: the manifest pointer, and the work that waits for the
/// object store.
#[derive(Debug)]
pub(super) struct Tier {
    pointer: Pointer,
    /// The leader epochs and producer state of the records that are no longer on the local disk.
    border: Option<Arc<Border>>,
    /// The offset below which records were deliberately deleted. It overrides the lower start offset of an
    /// outdated manifest pointer.
    pub(super) deleted_before: Offset,
    /// The leadership that this replica was elected to, postponed until its log has caught up with the object
    /// store.
    pub(super) elected: Option<Leadership>,
    /// Whether the follower must reset its log to the end of the object store.
    skips_ahead: bool,
    /// The time until which the follower pauses fetching, because the leader no longer has the next offset on
    /// its disk.
    pub(super) asks_again_at: Option<Instant>,
    /// Whether all batches that the backup can provide have been downloaded into the log.
    is_downloaded: bool,
    /// The watch tokens of readers that wait for data from the object store.
    pub(super) watches: SortedSet<Token>,
}

impl Default for Tier {
    fn default() -> Self {
        Self {
            pointer: Pointer::NONE,
            border: None,
            deleted_before: Offset::ZERO,
            elected: None,
            skips_ahead: false,
            asks_again_at: None,
            is_downloaded: false,
            watches: SortedSet::new(),
        }
    }
}

/// The data that a replica needs its uploader to download from the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierNeed {
    /// The producer snapshot of the current manifest, to be delivered as [`super::Input::Border`].
    Border,
    /// The backup's batches starting at this offset, to be delivered as [`super::Input::Downloaded`].
    Batches(Offset),
}

impl Replica {
    /// Returns the committed manifest pointer, or [`Pointer::NONE`] if the partition has none.
    pub const fn pointer(&self) -> &Pointer {
        &self.tier.pointer
    }

    /// Returns the first offset on the local disk. Offsets from [`Replica::log_start`] up to it are only in the
    /// object store.
    pub const fn local_start(&self) -> Offset {
        self.log.local_start
    }

    /// Returns the manifest pointer through which to read `offset`, or `None` unless the offset is only in the
    /// object store.
    pub fn cold_pointer(&self, offset: Offset) -> Option<Pointer> {
        let is_cold = self.log.start <= offset && offset < self.log.local_start;
        is_cold.then_some(self.tier.pointer)
    }

    /// Returns the end offset of the producer snapshot that this replica has loaded from the object store, if
    /// any.
    pub fn border_end(&self) -> Option<Offset> {
        self.tier.border.as_ref().map(|border| border.end)
    }

    /// Whether the replica was elected leader but must catch up with the object store before it leads.
    pub const fn waits_to_lead(&self) -> bool {
        self.tier.elected.is_some()
    }

    /// Whether the follower has paused fetching from its leader to wait for the object store.
    pub(crate) const fn waits_to_follow(&self) -> bool {
        self.tier.asks_again_at.is_some()
    }

    /// Handles the leader's reply that the next offset is only in the object store: pauses fetching and
    /// schedules a log reset to the store's end.
    pub(super) fn skip_ahead(&mut self, now: Now) {
        self.tier.skips_ahead = true;
        self.tier.asks_again_at = Some(now.mono + REFUSED_PAUSE);
    }

    /// Whether the local log contains all records that the manifest pointer covers, or contained them before
    /// local deletion.
    pub fn agrees_with_pointer(&self) -> bool {
        self.agrees_at(self.tier.pointer.end, self.tier.pointer.last_epoch)
    }

    /// Whether the local log matches a log that ends at `end` in `last_epoch`. Two logs with the same epoch at
    /// an offset are equal up to that offset. A local log that starts at or after `end` always matches.
    fn agrees_at(&self, end: Offset, last_epoch: LeaderEpoch) -> bool {
        if self.log.local_start >= end {
            return true;
        }
        self.log.next >= end && self.epochs.epoch_of(end.plus(-1)) == Some(last_epoch)
    }

    /// Returns the data that the uploader must download from the object store for this replica, if any.
    pub fn tier_need(&self) -> Option<TierNeed> {
        let pointer = &self.tier.pointer;
        if self.has_ended() || !pointer.has_records() {
            return None;
        }
        match pointer.kind {
            PointerKind::Saved | PointerKind::Restoring => {
                let downloads = self.waits_to_lead() && self.must_catch_up();
                downloads.then_some(TierNeed::Batches(self.log.next))
            }
            PointerKind::Tiered if self.agrees_with_pointer() => {
                self.lacks_history().then_some(TierNeed::Border)
            }
            PointerKind::Tiered => self.wants_store_end().then_some(TierNeed::Border),
        }
    }

    /// Whether the log has records in the object store whose epochs and producer state the replica has not
    /// loaded. As a leader, it could then not report to a follower where their logs diverge.
    ///
    /// A crash during DeleteRecords causes this state: the disk has the new log start, but the manifest pointer
    /// does not.
    pub(super) fn lacks_history(&self) -> bool {
        self.tier.pointer.has_records() && self.log.start < self.log.local_start && self.tier.border.is_none()
    }

    fn wants_store_end(&self) -> bool {
        let has_reason = self.waits_to_lead() || self.tier.skips_ahead;
        has_reason && matches!(self.role, Role::Follower(_))
    }

    /// Whether the log must catch up with the object store before this replica may lead.
    pub(super) fn must_catch_up(&self) -> bool {
        let pointer = &self.tier.pointer;
        match pointer.kind {
            PointerKind::Saved => self.lacks_saved_records() && !self.tier.is_downloaded,
            PointerKind::Restoring => self.log.next < pointer.end && !self.tier.is_downloaded,
            PointerKind::Tiered if !pointer.has_records() => self.log.next < pointer.end,
            PointerKind::Tiered => !guard!(StoreWins, self.agrees_with_pointer()),
        }
    }

    /// Whether the backup has records that the local log has lost through a disk failure, a power loss or an
    /// unclean election.
    fn lacks_saved_records(&self) -> bool {
        let (pointer, epoch) = (&self.tier.pointer, self.epochs.latest());
        // A log with a later epoch than the backup has continued without it, and the backup must now follow the
        // log.
        if !pointer.has_records() || self.log.local_start >= pointer.end || epoch > pointer.last_epoch {
            return false;
        }
        match self.settings.backup {
            BackupUse::None => false,
            BackupUse::IfShorter => self.log.next < pointer.end,
            BackupUse::IfDifferent => self.log.next < pointer.end || epoch < pointer.last_epoch,
        }
    }

    /// Returns the offset up to which the local log is a prefix of the backup with these epochs (KIP-101,
    /// KIP-279).
    pub fn common_end(&self, theirs: &Epochs) -> Offset {
        let mut end = self.log.next;
        for ours in self.epochs.entries().iter().rev() {
            let found = theirs.end_offset_for(ours.epoch, self.tier.pointer.end);
            if theirs.entries().iter().any(|entry| entry.epoch == ours.epoch) {
                return end.min(found.end);
            }
            end = end.min(ours.start);
        }
        end
    }

    pub(super) fn take_backup_epochs(&mut self, theirs: &Epochs, out: &mut Outbox<Effect>) {
        if self.tier_need().is_none() || self.tier.pointer.is_tiered() || !self.is_settled() {
            return;
        }
        let end = self.common_end(theirs);
        if end >= self.log.next {
            return;
        }
        if end > self.log.local_start {
            self.cut(end, CutReason::BehindStore, out);
        } else {
            self.start_over(self.tier.pointer.start, CutReason::BehindStore, out);
        }
    }

    /// Returns the log start offset that would survive a crash of all brokers. For a tiered log, only the
    /// manifest pointer persists a log start below the local start.
    pub(super) fn durable_start(&self) -> Offset {
        let has_two_starts = self.settings.tiers || self.tier.pointer.is_tiered();
        if has_two_starts && !guard!(DeletionWaitsForPointer, self.tier.pointer.start >= self.log.start) {
            return self.tier.pointer.start;
        }
        self.log.start
    }

    pub(super) fn take_pointer(&mut self, now: Now, pointer: Pointer, out: &mut Outbox<Effect>) {
        if self.has_ended() || pointer.version < self.tier.pointer.version {
            return;
        }
        self.tier.pointer = pointer;
        if !pointer.is_tiered() {
            self.tier.border = None;
        }
        if let Role::Leader(leader) = &self.role
            && self.must_catch_up()
        {
            // Another leader has uploaded records, so the same metadata update also ends this replica's
            // leadership.
            let nobody = FollowerState::new(None, leader.leader_epoch, leader.partition_epoch());
            self.stop_leading(nobody, out);
        }
        self.follow_pointer(now, out);
        self.advance(out);
    }

    /// Aligns the log start with the manifest pointer, and starts a postponed leadership once the log has
    /// caught up. Called whenever the pointer, the log or the postponed leadership changes.
    pub(super) fn follow_pointer(&mut self, now: Now, out: &mut Outbox<Effect>) {
        if self.tier.pointer.version == 0 {
            return;
        }
        self.place_start(out);
        let is_empty = self.log.local_start == self.log.next;
        let is_behind = self.tier.pointer.is_tiered() && !self.agrees_with_pointer();
        self.tier.skips_ahead = is_behind && (is_empty || self.tier.skips_ahead);
        if !self.waits_to_lead() || !self.is_settled() {
            return;
        }
        if !self.must_catch_up() && !self.lacks_history() {
            let leadership = self.tier.elected.take().expect("a leadership is pending");
            self.begin_leading(now, leadership, out);
            self.carry_on_leading(now, out);
        } else if self.log.next < self.tier.pointer.start && self.needs_no_border() {
            self.tier.deleted_before = self.tier.deleted_before.max(self.tier.pointer.start);
            self.start_over(self.tier.pointer.start, CutReason::BehindStore, out);
        }
    }

    fn needs_no_border(&self) -> bool {
        !self.tier.pointer.is_tiered() || !self.tier.pointer.has_records()
    }

    /// Aligns the log start with the manifest pointer if the object store's records reach the local log, and
    /// otherwise with the first offset on disk.
    fn place_start(&mut self, out: &mut Outbox<Effect>) {
        let pointer = self.tier.pointer;
        let joins_disk = pointer.is_tiered() && self.log.local_start <= pointer.end;
        if !joins_disk {
            if self.log.start < self.log.local_start {
                self.advance_log_start(self.log.local_start, out);
            }
            return;
        }
        let start = pointer.start.max(self.tier.deleted_before).min(self.log.local_start);
        if start < self.log.start {
            // A log that was just opened or reset knows only its local start offset.
            self.log.start = start;
            self.log.start_kept = self.log.start_kept.min(start);
            self.tier.border = None;
        }
        if pointer.start > self.log.start {
            self.advance_log_start(pointer.start.min(self.high_watermark), out);
        }
    }

    pub(super) fn take_border(&mut self, now: Now, border: Arc<Border>, out: &mut Outbox<Effect>) {
        let pointer = self.tier.pointer;
        if self.has_ended() || !pointer.is_tiered() || border.end > pointer.end || self.log.is_cutting {
            return;
        }
        if self.agrees_at(border.end, border.last_epoch()) {
            if border.end >= self.log.local_start {
                let is_first = self.tier.border.replace(border).is_none();
                if is_first {
                    self.learn_from_border();
                    self.follow_pointer(now, out);
                }
            }
        } else if self.wants_store_end() && !self.agrees_with_pointer() && self.is_settled() {
            self.start_over(border.end, CutReason::BehindStore, out);
            self.place_start(out);
            // `handle_truncated` merges the snapshot once the reset has completed.
            self.tier.border = Some(border);
        }
    }

    /// Merges the producer snapshot's epochs and producer state, which cover the records before the local log,
    /// into the state derived from local batches.
    pub(super) fn learn_from_border(&mut self) {
        let Some(border) = &self.tier.border else { return };
        self.epochs.prepend(&border.epochs, self.log.local_start);
        self.epochs.truncate_start(self.log.start);
        planted!(BorderHasProducers, (), self.producers.add_older(&border.producers));
    }

    /// Discards the producer snapshot and any pending skip to the store's end. Called when the log is reset,
    /// which invalidates its history.
    pub(super) fn forget_border(&mut self) {
        self.tier.border = None;
        self.tier.asks_again_at = None;
        self.tier.skips_ahead = false;
    }

    pub(super) fn delete_local(&mut self, to: Offset, out: &mut Outbox<Effect>) {
        if self.has_ended() || self.log.is_cutting || to <= self.log.local_start || to > self.high_watermark {
            return;
        }
        let pointer = &self.tier.pointer;
        let is_uploaded = pointer.is_tiered() && to <= pointer.end && self.agrees_with_pointer();
        let is_remembered = self.border_end().is_some_and(|end| to <= end);
        if guard!(LocalDeletionBelowPointer, is_uploaded && is_remembered) {
            self.advance_local_start(to, out);
        }
    }

    pub(super) fn advance_local_start(&mut self, to: Offset, out: &mut Outbox<Effect>) {
        if to > self.log.local_start {
            self.log.local_start = to;
            self.producers.aborted_mut().truncate_start(to);
        }
        out.push(Effect::AdvanceLogStart { to });
    }

    pub(super) fn take_downloaded(
        &mut self,
        now: Now,
        mut batches: Vec<StampedBatch>,
        is_last: bool,
        out: &mut Outbox<Effect>,
    ) {
        let Some(leader_epoch) = self.tier.elected.as_ref().map(|leadership| leadership.leader_epoch) else {
            return;
        };
        let is_wanted = !self.tier.pointer.is_tiered() && self.must_catch_up();
        if !is_wanted || !self.is_settled() {
            return;
        }
        batches.retain(|batch| batch.header.next_offset() > self.log.end);
        if self.check_batches(&batches, leader_epoch).is_err() {
            return;
        }
        self.append_replicated(now, batches, out);
        self.tier.is_downloaded = is_last;
        self.follow_pointer(now, out);
    }

    /// Defers a leadership until the log has caught up with the object store. The replica is a follower without
    /// a leader in the meantime.
    pub(super) fn postpone(&mut self, now: Now, leadership: Leadership, out: &mut Outbox<Effect>) {
        self.stop_leading(FollowerState::new(None, leadership.leader_epoch, leadership.partition_epoch), out);
        self.tier.elected = Some(leadership);
        self.follow_pointer(now, out);
    }

    /// Changes the replica to the follower role, from any role.
    pub(super) fn stop_leading(&mut self, follower: FollowerState, out: &mut Outbox<Effect>) {
        self.give_up_leadership(ErrorCode::NotLeaderOrFollower, out);
        self.role = Role::Follower(follower);
        self.tier.elected = None;
        self.tier.asks_again_at = None;
        self.tier.is_downloaded = false;
        // Drop any epoch in which nothing was written, so that the epoch index again depends only on the log.
        self.epochs.truncate_end(self.log.next);
    }

    pub(super) fn watch_store(&mut self, token: Token, out: &mut Outbox<Effect>) {
        if matches!(self.role, Role::Offline(_)) {
            out.push(Effect::Wake { token });
        } else {
            self.tier.watches.insert(token);
        }
    }

    pub(super) fn wake_cold_readers(&mut self, out: &mut Outbox<Effect>) {
        for token in std::mem::take(&mut self.tier.watches) {
            out.push(Effect::Wake { token });
        }
    }
}

//! The part of a replica that follows its partition's pointer into the object store.
//!
//! ```text
//!  Pointer ──▶ the log agrees with it ──▶ the log starts where the pointer does
//!     │              └─ Border, DeleteLocal ──▶ uploaded segments leave the disk
//!     └──────▶ it does not ──▶ Border ──▶ the log starts over at the border      (tiered)
//!                       └────▶ Downloaded ──▶ the log grows to the pointer's end  (restoring, saved)
//! ```
//!
//! The store wins. A replica that was elected, but lacks records of the store or has other ones, leads only once that is mended.
//! A follower that merely lags copies from its leader for as long as the leader has the records on its disk, and so keeps its own.
//!
//! The replica never talks to the store. Its uploader asks [`Replica::tier_need`] and brings what is missing.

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

/// How long a follower waits for the store before it asks its leader again. The pointer may have changed meanwhile.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// What a replica knows of the store.
#[derive(Debug)]
pub(super) struct Tier {
    pointer: Pointer,
    /// The epochs and producers of what is not on this disk.
    border: Option<Arc<Border>>,
    /// Everything before it was deleted on purpose, whatever an older pointer says.
    pub(super) deleted_before: Offset,
    /// A leadership that waits until the log has what the store has.
    pub(super) elected: Option<Leadership>,
    /// The log is to start over at the store's end.
    skips_ahead: bool,
    /// The leader no longer has the next offset on its disk, so it is not asked again before this time.
    pub(super) asks_again_at: Option<Instant>,
    /// Everything that the backup can give is in the log.
    is_downloaded: bool,
    /// Readers that wait for the store.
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

/// What a replica needs from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierNeed {
    /// The border of the pointer's list, as [`super::Input::Border`].
    Border,
    /// The batches from this offset on, as [`super::Input::Downloaded`].
    Batches(Offset),
}

impl Replica {
    /// The committed pointer; [`Pointer::NONE`] if the partition has none.
    pub const fn pointer(&self) -> &Pointer {
        &self.tier.pointer
    }

    /// The first offset on this disk. Offsets from [`Replica::log_start`] up to here are cold.
    pub const fn local_start(&self) -> Offset {
        self.log.local_start
    }

    /// The pointer from which an offset is read, if only the store has it.
    pub fn cold_pointer(&self, offset: Offset) -> Option<Pointer> {
        let is_cold = self.log.start <= offset && offset < self.log.local_start;
        is_cold.then_some(self.tier.pointer)
    }

    /// The end of the border that this replica has taken.
    pub fn border_end(&self) -> Option<Offset> {
        self.tier.border.as_ref().map(|border| border.end)
    }

    /// Whether it was elected, and waits for the store before it leads.
    pub const fn waits_to_lead(&self) -> bool {
        self.tier.elected.is_some()
    }

    /// Whether it has stopped asking its leader, and waits for the store.
    pub(crate) const fn waits_to_follow(&self) -> bool {
        self.tier.asks_again_at.is_some()
    }

    /// The leader has answered that only the store has the next offset.
    pub(super) fn skip_ahead(&mut self, now: Now) {
        self.tier.skips_ahead = true;
        self.tier.asks_again_at = Some(now.mono + REFUSED_PAUSE);
    }

    /// Whether the log has everything that the pointer names, or had it.
    pub fn agrees_with_pointer(&self) -> bool {
        self.agrees_at(self.tier.pointer.end, self.tier.pointer.last_epoch)
    }

    /// Two logs that have the same epoch at an offset are equal up to there.
    fn agrees_at(&self, end: Offset, last_epoch: LeaderEpoch) -> bool {
        if self.log.local_start >= end {
            return true;
        }
        self.log.next >= end && self.epochs.epoch_of(end.plus(-1)) == Some(last_epoch)
    }

    /// What the uploader has to bring from the store.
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

    /// Whether the log has a cold part whose epochs and producers it does not know. A crash during DeleteRecords leaves it so:
    /// the disk has the new start, and the pointer has not. As a leader it could not tell a follower where their logs part.
    pub(super) fn lacks_history(&self) -> bool {
        self.tier.pointer.has_records() && self.log.start < self.log.local_start && self.tier.border.is_none()
    }

    fn wants_store_end(&self) -> bool {
        let has_reason = self.waits_to_lead() || self.tier.skips_ahead;
        has_reason && matches!(self.role, Role::Follower(_))
    }

    /// Whether the log has to get something from the store before this replica may lead.
    pub(super) fn must_catch_up(&self) -> bool {
        let pointer = &self.tier.pointer;
        match pointer.kind {
            PointerKind::Saved => self.lacks_saved_records() && !self.tier.is_downloaded,
            PointerKind::Restoring => self.log.next < pointer.end && !self.tier.is_downloaded,
            PointerKind::Tiered if !pointer.has_records() => self.log.next < pointer.end,
            PointerKind::Tiered => !guard!(StoreWins, self.agrees_with_pointer()),
        }
    }

    /// Whether the backup has records that this log has lost with a disk, a power cut or an unclean election.
    fn lacks_saved_records(&self) -> bool {
        let (pointer, epoch) = (&self.tier.pointer, self.epochs.latest());
        // A log that has gone on in a later epoch was led without its backup, which now follows it.
        if !pointer.has_records() || self.log.local_start >= pointer.end || epoch > pointer.last_epoch {
            return false;
        }
        match self.settings.backup {
            BackupUse::None => false,
            BackupUse::IfShorter => self.log.next < pointer.end,
            BackupUse::IfDifferent => self.log.next < pointer.end || epoch < pointer.last_epoch,
        }
    }

    /// Up to where this log is a prefix of a backup with these epochs (KIP-101, KIP-279).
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

    /// The log start that would outlive the loss of all processes. Only the pointer remembers a start before the disk's.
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
            // Another leader has uploaded, so the same metadata end this leadership.
            let nobody = FollowerState::new(None, leader.leader_epoch, leader.partition_epoch());
            self.stop_leading(nobody, out);
        }
        self.follow_pointer(now, out);
        self.advance(out);
    }

    /// Brings the log start and a waiting leadership in line with the pointer. Called when either has changed.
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
            let leadership = self.tier.elected.take().expect("a leadership waits");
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

    /// The log starts in the store if that reaches up to this disk, and on this disk if not.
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
            // A log that was just opened or emptied knows only where its disk begins.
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
            // It is learnt once the log is empty.
            self.tier.border = Some(border);
        }
    }

    /// Adds the epochs and producers from before this disk to those that its batches gave.
    pub(super) fn learn_from_border(&mut self) {
        let Some(border) = &self.tier.border else { return };
        self.epochs.prepend(&border.epochs, self.log.local_start);
        self.epochs.truncate_start(self.log.start);
        planted!(BorderHasProducers, (), self.producers.add_older(&border.producers));
    }

    /// The log was emptied: what was known of its history is void.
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

    /// Keeps a leadership for later, and serves nothing meanwhile.
    pub(super) fn postpone(&mut self, now: Now, leadership: Leadership, out: &mut Outbox<Effect>) {
        self.stop_leading(FollowerState::new(None, leadership.leader_epoch, leadership.partition_epoch), out);
        self.tier.elected = Some(leadership);
        self.follow_pointer(now, out);
    }

    /// Becomes a follower, from any role.
    pub(super) fn stop_leading(&mut self, follower: FollowerState, out: &mut Outbox<Effect>) {
        self.give_up_leadership(ErrorCode::NotLeaderOrFollower, out);
        self.role = Role::Follower(follower);
        self.tier.elected = None;
        self.tier.asks_again_at = None;
        self.tier.is_downloaded = false;
        // An election in which nothing was written leaves no trace: the index is a function of the log again.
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

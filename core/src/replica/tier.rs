//! The tiered-storage part of a replica: it keeps the local log consistent with the partition's manifest
//! pointer, the metadata entry that describes which of its records are in the object store.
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
//! Records count as uploaded only if a committed pointer covers them. Each replica applies local retention
//! itself, and only to those records. In contrast, only the leader applies the retention that advances the log
//! start.
//!
//! The replica never accesses the store itself. The partition's uploader polls [`Replica::required_download`]
//! and downloads the missing data.

use super::exchange::TruncationReason;
use super::{
    BackupRestorePolicy, FollowerState, LeaderAssignment, LeaderEpochIndex, Replica, ReplicaEffect,
    ReplicaRole,
};
use crate::batch::StampedBatch;
use crate::ids::{LeaderEpoch, Offset, Token};
use crate::machine::Outbox;
use crate::sorted::SortedSet;
use crate::tier::{ManifestPointer, PointerKind, ProducerSnapshot};
use crate::time::{Instant, Now};
use crate::{guard, planted};
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

/// How long a follower waits before it fetches again, after the leader has replied that the next offset is only
/// in the object store. The metadata that describe the store's records may have changed by then.
const REFETCH_BACKOFF: Duration = Duration::from_secs(1);

/// A replica's state for tiered storage and backups: its knowledge of the partition's records in the object
/// store, and the work that waits for the store.
#[derive(Debug)]
pub(super) struct ReplicaTierState {
    pointer: ManifestPointer,
    /// The leader epochs and producer state of the partition's records in the object store, if the replica has
    /// loaded them. They replace the state that it cannot derive once those records have left the local disk.
    producer_snapshot: Option<Arc<ProducerSnapshot>>,
    /// The offset below which records were deliberately deleted. The log start does not move back below it,
    /// even if outdated metadata still list earlier records in the object store.
    pub(super) deleted_before: Offset,
    /// The leadership that this replica was elected to, postponed until its log has caught up with the object
    /// store.
    pub(super) pending_leadership: Option<LeaderAssignment>,
    /// Whether the follower must reset its log to the offset where the partition's records in the object store
    /// end.
    is_reset_to_store_end_pending: bool,
    /// The time until which the follower pauses fetching, because the leader no longer has the next offset on
    /// its disk.
    pub(super) refetch_at: Option<Instant>,
    /// Whether all batches that the backup can provide have been downloaded into the log.
    is_downloaded: bool,
    /// Identifies the reads that wait for data from the object store. The replica wakes each reader with its
    /// token when data arrive or the role of the replica changes.
    pub(super) watches: SortedSet<Token>,
}

impl Default for ReplicaTierState {
    fn default() -> Self {
        Self {
            pointer: ManifestPointer::NONE,
            producer_snapshot: None,
            deleted_before: Offset::ZERO,
            pending_leadership: None,
            is_reset_to_store_end_pending: false,
            refetch_at: None,
            is_downloaded: false,
            watches: SortedSet::new(),
        }
    }
}

/// The data that must be downloaded from the object store before a replica can lead, follow or serve its entire
/// log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredDownload {
    /// The producer state and leader epochs of the partition's records in the object store, to be delivered as
    /// [`super::ReplicaInput::ProducerSnapshot`].
    ProducerSnapshot,
    /// The batches of the partition's backup from this offset on, to be delivered as
    /// [`super::ReplicaInput::Downloaded`].
    Batches(Offset),
}

impl Replica {
    /// Returns the committed metadata entry that describes the partition's records in the object store, or
    /// [`ManifestPointer::NONE`] if the partition has none.
    pub const fn pointer(&self) -> &ManifestPointer {
        &self.tier.pointer
    }

    /// Returns the first offset on the local disk. Offsets from [`Replica::log_start`] up to it are only in the
    /// object store.
    pub const fn local_start(&self) -> Offset {
        self.log.local_start
    }

    /// Returns the metadata entry that locates the partition's records in the object store if `offset` must be
    /// read from there. Returns `None` if the offset is on the local disk or outside the log.
    pub fn cold_pointer(&self, offset: Offset) -> Option<ManifestPointer> {
        let is_cold = self.log.start <= offset && offset < self.log.local_start;
        is_cold.then_some(self.tier.pointer)
    }

    /// Returns the offset up to which the snapshot of producer state and leader epochs from the object store
    /// describes the log, or `None` if this replica has loaded no such snapshot.
    pub fn producer_snapshot_end(&self) -> Option<Offset> {
        self.tier.producer_snapshot.as_ref().map(|snapshot| snapshot.end)
    }

    /// Whether the replica was elected leader but must catch up with the object store before it leads.
    pub const fn is_waiting_to_lead(&self) -> bool {
        self.tier.pending_leadership.is_some()
    }

    /// Whether the follower has paused fetching from its leader to wait for the object store.
    pub(crate) const fn is_waiting_to_follow(&self) -> bool {
        self.tier.refetch_at.is_some()
    }

    /// Pauses fetching for `REFETCH_BACKOFF`, and schedules a log reset to the offset where the object store's
    /// records end. Called when the leader replies that the follower's next offset is only in the store.
    pub(super) fn schedule_reset_to_store_end(&mut self, now: Now) {
        self.tier.is_reset_to_store_end_pending = true;
        self.tier.refetch_at = Some(now.mono + REFETCH_BACKOFF);
    }

    /// Whether the local log contains the partition's uploaded records up to their end offset and in the same
    /// leader epoch, or starts at or after that offset.
    pub fn matches_pointer(&self) -> bool {
        self.matches_log_ending_at(self.tier.pointer.end, self.tier.pointer.last_epoch)
    }

    /// Whether the local log matches a log that ends at `end` in `last_epoch`. Two logs with the same epoch at
    /// an offset are equal up to that offset. A local log that starts at or after `end` always matches.
    fn matches_log_ending_at(&self, end: Offset, last_epoch: LeaderEpoch) -> bool {
        if self.log.local_start >= end {
            return true;
        }
        self.log.next >= end && self.epochs.epoch_of(end.plus(-1)) == Some(last_epoch)
    }

    /// Returns the data that must be downloaded from the object store for this replica, or `None` if it needs
    /// nothing or is permanently offline.
    pub fn required_download(&self) -> Option<RequiredDownload> {
        let pointer = &self.tier.pointer;
        if self.is_terminated() || !pointer.has_records() {
            return None;
        }
        match pointer.kind {
            PointerKind::Saved | PointerKind::Restoring => {
                let should_download = self.is_waiting_to_lead() && self.must_catch_up();
                should_download.then_some(RequiredDownload::Batches(self.log.next))
            }
            PointerKind::Tiered if self.matches_pointer() => {
                self.is_missing_history().then_some(RequiredDownload::ProducerSnapshot)
            }
            PointerKind::Tiered => {
                self.should_reset_to_store_end().then_some(RequiredDownload::ProducerSnapshot)
            }
        }
    }

    /// Whether the log has records in the object store whose epochs and producer state the replica has not
    /// loaded. As a leader, it could then not report to a follower where their logs diverge.
    ///
    /// A crash during DeleteRecords causes this state: the disk has the new log start, but the metadata still
    /// list the earlier records in the store.
    pub(super) fn is_missing_history(&self) -> bool {
        self.tier.pointer.has_records()
            && self.log.start < self.log.local_start
            && self.tier.producer_snapshot.is_none()
    }

    fn should_reset_to_store_end(&self) -> bool {
        let has_reason = self.is_waiting_to_lead() || self.tier.is_reset_to_store_end_pending;
        has_reason && matches!(self.role, ReplicaRole::Follower(_))
    }

    /// Whether the local log lacks records that the partition has uploaded to the object store, or diverges
    /// from them, so that it must be repaired before this replica may lead. For a backup, the result is `false`
    /// once the download has completed, or if the topic's restore policy requires none.
    pub(super) fn must_catch_up(&self) -> bool {
        let pointer = &self.tier.pointer;
        match pointer.kind {
            PointerKind::Saved => self.is_missing_backup_records() && !self.tier.is_downloaded,
            PointerKind::Restoring => self.log.next < pointer.end && !self.tier.is_downloaded,
            PointerKind::Tiered if !pointer.has_records() => self.log.next < pointer.end,
            PointerKind::Tiered => !guard!(StoreWins, self.matches_pointer()),
        }
    }

    /// Returns the offset of the first record that this replica would append as the leader. That is beyond its log
    /// end if it must first recover records from the object store.
    pub fn end_after_catch_up(&self) -> Offset {
        if self.must_catch_up() { self.tier.pointer.end.max(self.log.next) } else { self.log.next }
    }

    /// Whether the backup has records that the local log has lost through a disk failure, a power loss or an
    /// unclean election, and that the topic's [`BackupRestorePolicy`] restores. Always `false` if the log has a
    /// later epoch than the backup, or starts at or after the backup's end.
    fn is_missing_backup_records(&self) -> bool {
        let (pointer, epoch) = (&self.tier.pointer, self.epochs.latest());
        // A log with a later epoch than the backup has continued without it, and the backup must now follow the
        // log.
        if !pointer.has_records() || self.log.local_start >= pointer.end || epoch > pointer.last_epoch {
            return false;
        }
        match self.settings.backup {
            BackupRestorePolicy::None => false,
            BackupRestorePolicy::IfShorter => self.log.next < pointer.end,
            BackupRestorePolicy::IfDifferent => self.log.next < pointer.end || epoch < pointer.last_epoch,
        }
    }

    /// Returns the offset up to which the local log is a prefix of the backup with these epochs (KIP-101,
    /// KIP-279).
    pub fn common_end(&self, backup_epochs: &LeaderEpochIndex) -> Offset {
        let mut end = self.log.next;
        for local in self.epochs.entries().iter().rev() {
            let backup_end = backup_epochs.end_offset_for(local.epoch, self.tier.pointer.end);
            if backup_epochs.entries().iter().any(|entry| entry.epoch == local.epoch) {
                return end.min(backup_end.end);
            }
            end = end.min(local.start);
        }
        end
    }

    pub(super) fn truncate_to_backup(
        &mut self,
        backup_epochs: &LeaderEpochIndex,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if self.required_download().is_none() || self.tier.pointer.is_tiered() || !self.is_settled() {
            return;
        }
        let end = self.common_end(backup_epochs);
        if end >= self.log.next {
            return;
        }
        if end > self.log.local_start {
            self.truncate(end, TruncationReason::BehindStore, out);
        } else {
            self.reset_log(self.tier.pointer.start, TruncationReason::BehindStore, out);
        }
    }

    /// Returns the log start offset that would survive a crash of all brokers. A tiered log persists only its
    /// local start on disk. Its result is therefore capped at the start offset of its uploaded records, as
    /// stored in the cluster metadata.
    pub(super) fn durable_start(&self) -> Offset {
        let has_two_starts = self.settings.is_tiering_enabled || self.tier.pointer.is_tiered();
        if has_two_starts && !guard!(DeletionWaitsForPointer, self.tier.pointer.start >= self.log.start) {
            return self.tier.pointer.start;
        }
        self.log.start
    }

    pub(super) fn handle_pointer(
        &mut self,
        now: Now,
        pointer: ManifestPointer,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if self.is_terminated() || pointer.version < self.tier.pointer.version {
            return;
        }
        self.tier.pointer = pointer;
        if !pointer.is_tiered() {
            self.tier.producer_snapshot = None;
        }
        if let ReplicaRole::Leader(leader) = &self.role
            && self.must_catch_up()
        {
            // Another leader has uploaded records, so the same metadata update also ends this replica's
            // leadership.
            let leaderless = FollowerState::new(None, leader.leader_epoch, leader.partition_epoch());
            self.become_follower(leaderless, out);
        }
        self.reconcile_with_pointer(now, out);
        self.advance_high_watermark(out);
    }

    /// Brings the replica in line with the manifest pointer, the metadata entry that describes the partition's
    /// records in the object store.
    ///
    /// - It aligns the log start offset with those records.
    /// - It decides whether a follower must reset its log to their end.
    /// - If an elected replica waits to lead, it starts the leadership once the log has caught up. It may first
    ///   reset a log that ends before those records start.
    ///
    /// Called whenever the manifest pointer, the log or the postponed leadership changes.
    pub(super) fn reconcile_with_pointer(&mut self, now: Now, out: &mut Outbox<ReplicaEffect>) {
        if self.tier.pointer.version == 0 {
            return;
        }
        self.align_log_start(out);
        let is_empty = self.log.local_start == self.log.next;
        let is_behind = self.tier.pointer.is_tiered() && !self.matches_pointer();
        self.tier.is_reset_to_store_end_pending =
            is_behind && (is_empty || self.tier.is_reset_to_store_end_pending);
        if !self.is_waiting_to_lead() || !self.is_settled() {
            return;
        }
        if !self.must_catch_up() && !self.is_missing_history() {
            let leadership = self.tier.pending_leadership.take().expect("a leadership is pending");
            self.become_leader(now, leadership, out);
            self.apply_leadership_change(now, out);
        } else if self.log.next < self.tier.pointer.start && self.can_reset_without_snapshot() {
            self.tier.deleted_before = self.tier.deleted_before.max(self.tier.pointer.start);
            self.reset_log(self.tier.pointer.start, TruncationReason::BehindStore, out);
        }
    }

    fn can_reset_without_snapshot(&self) -> bool {
        !self.tier.pointer.is_tiered() || !self.tier.pointer.has_records()
    }

    /// Sets the log start offset to the first record that is still readable. That is the first record in tiered
    /// storage if no gap separates the uploaded records from the local log, and otherwise the first offset on
    /// disk. The log start never moves back to records that were deliberately deleted.
    fn align_log_start(&mut self, out: &mut Outbox<ReplicaEffect>) {
        let pointer = self.tier.pointer;
        let is_contiguous = pointer.is_tiered() && self.log.local_start <= pointer.end;
        if !is_contiguous {
            if self.log.start < self.log.local_start {
                self.advance_log_start(self.log.local_start, out);
            }
            return;
        }
        let start = pointer.start.max(self.tier.deleted_before).min(self.log.local_start);
        if start < self.log.start {
            // A log that was just opened or reset knows only its local start offset.
            self.log.start = start;
            self.log.persisted_start = self.log.persisted_start.min(start);
            self.tier.producer_snapshot = None;
        }
        if pointer.start > self.log.start {
            self.advance_log_start(pointer.start.min(self.high_watermark), out);
        }
    }

    pub(super) fn handle_producer_snapshot(
        &mut self,
        now: Now,
        snapshot: Arc<ProducerSnapshot>,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let pointer = self.tier.pointer;
        if self.is_terminated()
            || !pointer.is_tiered()
            || snapshot.end > pointer.end
            || self.log.is_truncating
        {
            return;
        }
        if self.matches_log_ending_at(snapshot.end, snapshot.last_epoch()) {
            if snapshot.end >= self.log.local_start {
                let is_first = self.tier.producer_snapshot.replace(snapshot).is_none();
                if is_first {
                    self.merge_producer_snapshot();
                    self.reconcile_with_pointer(now, out);
                }
            }
        } else if self.should_reset_to_store_end() && !self.matches_pointer() && self.is_settled() {
            self.reset_log(snapshot.end, TruncationReason::BehindStore, out);
            self.align_log_start(out);
            // `handle_truncated` merges the snapshot once the reset has completed.
            self.tier.producer_snapshot = Some(snapshot);
        }
    }

    /// Merges the leader epochs and producer state that were loaded from the object store, which cover the
    /// records before the local log, into the state derived from local batches.
    pub(super) fn merge_producer_snapshot(&mut self) {
        let Some(snapshot) = &self.tier.producer_snapshot else { return };
        self.epochs.prepend(&snapshot.epochs, self.log.local_start);
        self.epochs.truncate_start(self.log.start);
        // A trim can move the log start beyond the snapshot. A producer may have written in between, and its next
        // batch would not follow the sequence number in the snapshot.
        if snapshot.end >= self.log.local_start {
            planted!(BorderHasProducers, (), self.producers.merge_older(&snapshot.producers));
        }
    }

    /// Discards the leader epochs and producer state that were loaded from the object store, and cancels any
    /// pending reset to the store's end. Called when the log is reset, which invalidates its history.
    pub(super) fn clear_producer_snapshot(&mut self) {
        self.tier.producer_snapshot = None;
        self.tier.refetch_at = None;
        self.tier.is_reset_to_store_end_pending = false;
    }

    pub(super) fn delete_local(&mut self, to: Offset, out: &mut Outbox<ReplicaEffect>) {
        if self.is_terminated()
            || self.log.is_truncating
            || to <= self.log.local_start
            || to > self.high_watermark
        {
            return;
        }
        let pointer = &self.tier.pointer;
        let is_uploaded = pointer.is_tiered() && to <= pointer.end && self.matches_pointer();
        let is_in_snapshot = self.producer_snapshot_end().is_some_and(|end| to <= end);
        if guard!(LocalDeletionBelowPointer, is_uploaded && is_in_snapshot) {
            self.advance_local_start(to, out);
        }
    }

    pub(super) fn advance_local_start(&mut self, to: Offset, out: &mut Outbox<ReplicaEffect>) {
        if to > self.log.local_start {
            self.log.local_start = to;
            self.producers.aborted_mut().truncate_start(to);
        }
        out.push(ReplicaEffect::AdvanceLogStart { to });
    }

    pub(super) fn append_downloaded(
        &mut self,
        now: Now,
        mut batches: Vec<StampedBatch>,
        is_last: bool,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let Some(leader_epoch) =
            self.tier.pending_leadership.as_ref().map(|leadership| leadership.leader_epoch)
        else {
            return;
        };
        let is_needed = !self.tier.pointer.is_tiered() && self.must_catch_up();
        if !is_needed || !self.is_settled() {
            return;
        }
        batches.retain(|batch| batch.header.next_offset() > self.log.end);
        if self.check_batches(&batches, leader_epoch).is_err() {
            return;
        }
        self.append_replicated(now, batches, out);
        self.tier.is_downloaded = is_last;
        self.reconcile_with_pointer(now, out);
    }

    /// Defers a leadership until the log has caught up with the object store. The replica is a follower without
    /// a leader in the meantime.
    pub(super) fn postpone_leadership(
        &mut self,
        now: Now,
        leadership: LeaderAssignment,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        self.become_follower(
            FollowerState::new(None, leadership.leader_epoch, leadership.partition_epoch),
            out,
        );
        self.tier.pending_leadership = Some(leadership);
        self.reconcile_with_pointer(now, out);
    }

    /// Changes the replica to the follower role, from any role. Fails pending requests with
    /// `NotLeaderOrFollower`, and abandons a postponed leadership.
    pub(super) fn become_follower(&mut self, follower: FollowerState, out: &mut Outbox<ReplicaEffect>) {
        self.fail_waiters(ErrorCode::NotLeaderOrFollower, out);
        self.role = ReplicaRole::Follower(follower);
        self.tier.pending_leadership = None;
        self.tier.refetch_at = None;
        self.tier.is_downloaded = false;
        // Drop any epoch in which nothing was written, so that the epoch index again depends only on the log.
        self.epochs.truncate_end(self.log.next);
    }

    pub(super) fn watch_store(&mut self, token: Token, out: &mut Outbox<ReplicaEffect>) {
        if matches!(self.role, ReplicaRole::Offline(_)) {
            out.push(ReplicaEffect::Wake { token });
        } else {
            self.tier.watches.insert(token);
        }
    }

    pub(super) fn wake_cold_readers(&mut self, out: &mut Outbox<ReplicaEffect>) {
        for token in std::mem::take(&mut self.tier.watches) {
            out.push(ReplicaEffect::Wake { token });
        }
    }
}

//! The follower's part of a replica: it copies the leader's log, after truncating any suffix that diverges from
//! that log.
//!
//! ```text
//!  fetch_position --> the leader --> Replicate{Data}: append, then adopt high watermark and log start
//!                                    Replicate{Diverging}: truncate, then fetch again (KIP-101, KIP-279)
//!                                    Replicate{OutOfRange}: truncate, or reset to the leader's log start
//!                                    Replicate{InStore}: reset the log to the end of the object store
//! ```
//!
//! A follower truncates its log only where the leader of its current epoch reports a divergence, by epoch and
//! offset. It never truncates to its high watermark, which may be below records that were already acknowledged.
//! It drops any reply that does not match its current fetch position.

use super::exchange::{LeaderFetchOutcome, LeaderFetchResult, TruncationReason};
use super::message::FetchPosition;
use super::{EpochEnd, Replica, ReplicaEffect, ReplicaRole};
use crate::batch::StampedBatch;
use crate::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use crate::machine::Outbox;
use crate::metadata::rescue::is_leader_epoch_jump;
use crate::time::Now;
use crate::{guard, planted};

/// The state of a replica in the follower role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// The broker to fetch from, or `None` while the partition has no leader to follow.
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of the metadata that named this leader.
    pub partition_epoch: PartitionEpoch,
    /// The high watermark and log start offset in the leader's latest reply. The follower adopts them as far as
    /// its own log reaches.
    reported: ReportedOffsets,
}

/// The high watermark and log start offset that the leader reported in a fetch reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReportedOffsets {
    high_watermark: Offset,
    log_start: Offset,
}

impl FollowerState {
    pub(super) const fn new(
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
    ) -> Self {
        let reported = ReportedOffsets { high_watermark: Offset::ZERO, log_start: Offset::ZERO };
        Self { leader, leader_epoch, partition_epoch, reported }
    }

    /// Copies the leader and partition epoch from a newer state with the same leader epoch.
    pub(super) const fn update_partition_state(&mut self, newer: &Self) {
        self.leader = newer.leader;
        self.partition_epoch = newer.partition_epoch;
    }
}

/// The reason why a follower ignores a fetch reply from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicationRejection {
    /// The leader's fetch reply is for a position, epoch or leader that is no longer current. This is normal
    /// and not an error.
    Stale,
    /// The reply's batches do not continue the local log in offset or epoch. The string describes the mismatch.
    InvalidBatches(&'static str),
}

impl Replica {
    /// Returns the leader to fetch from and the position to fetch at.
    ///
    /// Returns `None` if the replica follows no leader, has an append or truncation in flight, or waits for the
    /// object store.
    pub fn fetch_position(&self) -> Option<(BrokerId, FetchPosition)> {
        let ReplicaRole::Follower(follower) = &self.role else { return None };
        let leader = follower.leader?;
        if !self.is_settled() || self.is_waiting_to_follow() {
            return None;
        }
        let position = FetchPosition {
            leader_epoch: follower.leader_epoch,
            offset: self.log.end,
            safe_end: self.confirmed_end(),
            last_epoch: self.epochs.latest(),
            log_start: self.log.persisted_start,
        };
        Some((leader, position))
    }

    /// Whether the log has no append or truncation in flight.
    pub(super) fn is_settled(&self) -> bool {
        self.log.end == self.log.next && !self.log.is_truncating
    }

    /// Checks whether the follower can apply a fetch reply from the leader: the reply must match the follower's
    /// current leader and fetch position, and its batches must continue the log or reveal that the log must be
    /// reset.
    pub(crate) fn check_replicated(
        &self,
        replicated: &LeaderFetchResult,
    ) -> Result<(), ReplicationRejection> {
        let Some((leader, position)) = self.fetch_position() else { return Err(ReplicationRejection::Stale) };
        let is_current = guard!(ReplicaAnswerLeader, replicated.leader == leader)
            && guard!(ReplicaAnswerEpoch, replicated.leader_epoch == position.leader_epoch)
            && guard!(ReplicaAnswerOffset, replicated.offset == position.offset)
            && guard!(ReplicaAnswerLastEpoch, replicated.last_epoch == position.last_epoch);
        if !is_current {
            return Err(ReplicationRejection::Stale);
        }
        match &replicated.outcome {
            LeaderFetchOutcome::Data { batches, log_start, .. }
                if self.has_divergent_history(batches, *log_start) =>
            {
                Ok(())
            }
            LeaderFetchOutcome::Data { batches, .. } => self.check_batches(batches, position.leader_epoch),
            LeaderFetchOutcome::Diverging(_)
            | LeaderFetchOutcome::OutOfRange { .. }
            | LeaderFetchOutcome::InStore => Ok(()),
        }
    }

    /// Checks that `batches` continue the log: offsets increase, epochs never decrease, and no epoch exceeds
    /// `leader_epoch`. If the local log is empty, the first batch may start before the log end.
    pub(super) fn check_batches(
        &self,
        batches: &[StampedBatch],
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ReplicationRejection> {
        let (mut next, mut epoch) = (self.log.end, self.epochs.latest());
        for (n, batch) in batches.iter().enumerate() {
            let header = &batch.header;
            // An empty log may start in the middle of the leader's first batch (KIP-107).
            let straddles_log_start = n == 0 && self.is_empty() && header.next_offset() > next;
            if header.base_offset < next && !straddles_log_start {
                return Err(ReplicationRejection::InvalidBatches("a batch begins before the log's end"));
            }
            if !guard!(ReplicaBatchEpoch, header.leader_epoch <= leader_epoch) {
                return Err(ReplicationRejection::InvalidBatches(
                    "a batch is of an epoch above the leader's",
                ));
            }
            if header.leader_epoch < epoch || header.last_offset_delta < 0 {
                return Err(ReplicationRejection::InvalidBatches(
                    "a batch is of an older epoch than the one before",
                ));
            }
            (next, epoch) = (header.next_offset(), header.leader_epoch);
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.log.local_start == self.log.end
    }

    /// Whether the follower must discard its log, because its records are not the ones that the leader had at
    /// those offsets. This is the case if the local log is not empty, the leader's `log_start` equals the local
    /// log end, and the first of the fetched `batches` starts before that offset.
    ///
    /// A matching log would contain that entire batch. Leader epochs cannot reveal the divergence, because the
    /// leader retains no epochs from before its log start.
    fn has_divergent_history(&self, batches: &[StampedBatch], log_start: Offset) -> bool {
        let overlaps = batches.first().is_some_and(|first| first.header.base_offset < self.log.end);
        overlaps && log_start == self.log.end && !self.is_empty()
    }

    /// Whether this replica of a mirror topic has an empty log that starts after the leader's `log_start`, and
    /// must therefore be reset. Always `false` if the earlier records may be in the object store.
    ///
    /// This happens when a truncation has moved the leader's log start back, and an empty log has no epoch that
    /// would reveal it. The topic may have been promoted to accept writes since the truncation.
    fn starts_after_leader(
        &self,
        batches: &[StampedBatch],
        log_start: Offset,
        leader_epoch: LeaderEpoch,
    ) -> bool {
        let receives_copied_batch =
            batches.first().is_some_and(|first| !super::is_promoted(first.header.leader_epoch));
        let is_copy =
            if super::is_promoted(leader_epoch) { receives_copied_batch } else { self.settings.is_mirror };
        let may_start_in_store = self.settings.is_tiering_enabled || self.producer_snapshot_end().is_some();
        is_copy && !may_start_in_store && self.is_empty() && log_start < self.log.start
    }

    pub(super) fn replicate(
        &mut self,
        now: Now,
        replicated: LeaderFetchResult,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if self.check_replicated(&replicated).is_err() {
            return;
        }
        match replicated.outcome {
            LeaderFetchOutcome::Data { log_start, batches, .. }
                if self.has_divergent_history(&batches, log_start)
                    || self.starts_after_leader(&batches, log_start, replicated.leader_epoch) =>
            {
                self.reset_log(log_start, TruncationReason::BehindLogStart, out);
            }
            LeaderFetchOutcome::Data { high_watermark, log_start, batches } => {
                let may_miss_tombstones = self.may_miss_tombstones(now.wall, &batches, high_watermark);
                if !guard!(FollowerMissesNoTombstone, !may_miss_tombstones) {
                    return self.reset_log(log_start, TruncationReason::MissedTombstones, out);
                }
                self.track_recovered_tail(&batches, high_watermark);
                let ReplicaRole::Follower(follower) = &mut self.role else {
                    unreachable!("only a follower has a fetch position")
                };
                follower.reported = ReportedOffsets { high_watermark, log_start };
                self.append_replicated(now, batches, out);
                if self.is_settled() {
                    self.adopt_leader_offsets(out);
                }
            }
            LeaderFetchOutcome::Diverging(end) => self.truncate_diverged(end, out),
            LeaderFetchOutcome::OutOfRange { log_start, log_end } => {
                self.handle_out_of_range(log_start, log_end, out);
            }
            LeaderFetchOutcome::InStore => self.schedule_reset_to_store_end(now),
        }
    }

    pub(super) fn append_replicated(
        &mut self,
        now: Now,
        batches: Vec<StampedBatch>,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if let Some(first) = batches.first().filter(|first| first.header.base_offset < self.log.end) {
            // Restart the log at the batch's base offset. The log start offset stays inside the batch, as on
            // the leader. There is no need to wait for the reset: the log is empty, and storage effects run in
            // order.
            out.push(ReplicaEffect::ResetLog {
                at: first.header.base_offset,
                reason: TruncationReason::WithinBatch,
            });
            self.log.persisted_start = self.log.persisted_start.min(first.header.base_offset);
            // Deleted batches at these offsets belonged to a different history, so the producer state derived
            // from them is invalid.
            if self.producers.has_writes_at_or_after(first.header.base_offset) {
                self.producers = super::Producers::new();
            }
        }
        let straddles_log_start =
            batches.first().is_some_and(|first| first.header.base_offset < self.log.end);
        for batch in batches {
            let header = batch.header;
            let assigned =
                self.epochs.assign(header.leader_epoch, header.base_offset.max(self.log.local_start));
            assert!(assigned, "check_batches verified that epochs do not decrease");
            self.update_producer_state(now, &batch);
            self.log.next = header.next_offset();
            self.log.unflushed_since.get_or_insert(now.mono);
            out.push(ReplicaEffect::Append(batch));
        }
        if straddles_log_start {
            out.push(ReplicaEffect::AdvanceLogStart { to: self.log.local_start });
        }
    }

    /// Adopts the high watermark and log start offset that the leader reported. The high watermark is capped at
    /// the end of the local log, which the leader has verified, and the log start at the high watermark.
    pub(super) fn adopt_leader_offsets(&mut self, out: &mut Outbox<ReplicaEffect>) {
        let ReplicaRole::Follower(FollowerState { reported, .. }) = self.role else { return };
        let high_watermark = reported.high_watermark.min(self.log.end);
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            self.wake_readers(out);
        }
        if reported.log_start > self.log.start {
            self.advance_log_start(reported.log_start.min(self.high_watermark), out);
        }
    }

    /// Truncates a log that diverges from the leader's to the lower of the two end offsets of the largest
    /// common epoch, or resets it if that offset precedes the local log. If the logs diverge even earlier, the
    /// next fetch detects that (KIP-279).
    fn truncate_diverged(&mut self, remote: EpochEnd, out: &mut Outbox<ReplicaEffect>) {
        let local = self.epochs.end_offset_for(remote.epoch, self.log.end);
        // Retention and compaction can erase the common epoch. The follower then also removes records that have
        // not diverged.
        let is_exact = local != EpochEnd::UNDEFINED && self.settings.tombstone_retention_ms.is_none();
        let local = if local == EpochEnd::UNDEFINED { self.log.local_start } else { local.end };
        let to = planted!(DivergenceMinimum, remote.end.min(self.log.end), remote.end.min(local));
        let to = to.max(Offset::ZERO);
        let missing_from = if is_exact { to } else { remote.end };
        let reason =
            self.classify_truncation(missing_from, TruncationReason::Diverged { epoch: remote.epoch });
        if to < self.log.local_start {
            self.reset_log(to, reason, out);
        } else {
            self.truncate(to, reason, out);
        }
    }

    /// Returns the reason for removing the records from `missing_from` on, which the leader lacks. It is `ordinary`
    /// unless they are below the high watermark, or precede an unclean election or a quorum recovery. Both can
    /// elect an outdated replica, and the high watermark of a restarted follower is too old to reveal that.
    fn classify_truncation(&self, missing_from: Offset, ordinary: TruncationReason) -> TruncationReason {
        let Some((leader_epoch, _)) = self.role.epochs() else { return ordinary };
        let from = missing_from.max(self.log.start);
        if from >= self.log.end || self.is_empty() {
            return ordinary;
        }
        let last_epoch = self.epochs.epoch_of(Offset(self.log.end.0 - 1)).unwrap_or(leader_epoch);
        // An operator may truncate a mirror's committed records, and promote the topic before this replica returns.
        let is_copy =
            self.settings.is_mirror || (super::is_promoted(leader_epoch) && !super::is_promoted(last_epoch));
        let first_epoch = self.epochs.epoch_of(from).unwrap_or(last_epoch);
        let precedes_unclean_election = self.unclean_epoch.is_some_and(|epoch| first_epoch < epoch);
        let may_be_committed = from < self.high_watermark
            || precedes_unclean_election
            || is_leader_epoch_jump(last_epoch, leader_epoch);
        if may_be_committed && !is_copy { TruncationReason::LeaderLacksCommitted } else { ordinary }
    }

    /// Truncates or resets the log after the leader rejected the fetch offset as out of range. Uses the log
    /// start and end that the leader had at the time of the rejection, because later values could lead to the
    /// opposite decision (PR-10).
    fn handle_out_of_range(&mut self, log_start: Offset, log_end: Offset, out: &mut Outbox<ReplicaEffect>) {
        let beyond_end = self.classify_truncation(log_end, TruncationReason::BeyondLogEnd);
        if self.log.end < log_start {
            self.tier.deleted_before = self.tier.deleted_before.max(log_start);
            self.reset_log(log_start, TruncationReason::BehindLogStart, out);
        } else if (self.log.local_start..self.log.end).contains(&log_end) {
            self.truncate(log_end, beyond_end, out);
        } else {
            // The local log shares no records with the leader's, so the follower must fetch the leader's entire
            // log.
            self.reset_log(log_start, beyond_end, out);
        }
    }

    /// Truncates the log at `to`, together with the epoch index, the producer state and the high watermark.
    ///
    /// # Panics
    ///
    /// Panics if an append or truncation is in flight, or if `to` is outside the local log.
    pub(super) fn truncate(&mut self, to: Offset, reason: TruncationReason, out: &mut Outbox<ReplicaEffect>) {
        assert!(self.is_settled(), "a log is truncated only while no append or truncation is in flight");
        assert!(to >= self.log.local_start && to <= self.log.end, "the truncation offset is within the log");
        self.epochs.truncate_end(to);
        if to == self.log.end {
            return; // only an epoch without records had to be removed
        }
        // Truncating to before a promotion restores the copied producers that the promotion discarded.
        let undoes_promotion = self.producers.is_promoted() && !super::is_promoted(self.epochs.latest());
        // A mirror copies old batches, whose producers expire at once. The truncation may remove such a
        // producer's marker and so reopen its transaction.
        let may_have_expired = self.settings.is_mirror;
        let rebuild_producers =
            undoes_promotion || may_have_expired || self.producers.has_writes_at_or_after(to);
        out.push(ReplicaEffect::Truncate { to, rebuild_producers, reason });
        self.log.is_truncating = true;
        self.set_end(to);
    }

    /// Discards the entire local log and continues with an empty log at `offset`.
    ///
    /// # Panics
    ///
    /// Panics if an append or truncation is in flight.
    pub(super) fn reset_log(
        &mut self,
        offset: Offset,
        reason: TruncationReason,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        assert!(self.is_settled(), "a log is reset only while no append or truncation is in flight");
        out.push(ReplicaEffect::ResetLog { at: offset, reason });
        self.log.is_truncating = true;
        (self.log.start, self.log.local_start, self.log.persisted_start) = (offset, offset, offset);
        // After an unclean election, the leader's log may start below the offset up to which this replica
        // deleted.
        self.tier.deleted_before = self.tier.deleted_before.min(offset);
        self.clear_producer_snapshot();
        self.epochs.clear();
        self.recovered_tail_timestamp = None;
        self.set_end(offset);
        // The empty log is durable as soon as it exists.
        (self.log.flushed, self.log.flush_requested) = (offset, offset);
        self.prune_unflushed_batches();
        // Move the high watermark too, or it would be outside the log (KAFKA-9491).
        self.high_watermark = offset;
        self.unreplicated_transactions.commit(offset);
        self.wake_all(out);
    }

    fn set_end(&mut self, end: Offset) {
        self.log.end = end;
        self.log.next = end;
        self.unreplicated_transactions.truncate_end(end);
        self.log.flushed = self.log.flushed.min(end);
        self.prune_unflushed_batches();
        // A flush that was in flight during the truncation does not count. Request it again for the remaining
        // records once the truncation completes, or they would never be reported as flushed.
        self.log.flush_requested = self.log.flushed;
        if self.log.flush_requested == end {
            self.log.unflushed_since = None;
        }
        self.high_watermark = self.high_watermark.min(end);
    }

    /// Updates the replica after storage has completed a truncation or reset. `end` is the new log end offset.
    /// It can be below the requested offset, because storage removes only entire batches. `producers` is the
    /// producer state rebuilt from the remaining log, if the truncation requested a rebuild.
    pub(super) fn handle_truncated(
        &mut self,
        now: Now,
        end: Offset,
        producers: Option<super::Producers>,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if self.is_terminated() || !self.log.is_truncating {
            return;
        }
        self.log.is_truncating = false;
        if let Some(producers) = producers {
            self.producers = producers;
            self.merge_producer_snapshot();
        }
        if end < self.log.end && self.log.end == self.log.next {
            self.epochs.truncate_end(end);
            self.log.start = self.log.start.min(end);
            self.log.local_start = self.log.local_start.min(end);
            self.log.persisted_start = self.log.persisted_start.min(end);
            self.set_end(end);
            self.restart_epoch();
        }
        self.schedule_remaining_flush(now, out);
        self.reconcile_with_pointer(now, out);
        self.advance_high_watermark(out);
    }
}

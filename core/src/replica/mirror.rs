//! The leader of a mirror partition, which appends batches copied from a source cluster, and its promotion to a
//! leader that accepts writes from producers.
//!
//! ```text
//!  epochs below PROMOTED_EPOCH_MIN      the first promoted epoch
//!  ─────────────────────────────────┬──────────────────────────────────────────────
//!  the source's batches, not changed│ aborts for open transactions │ local producers
//! ```
//!
//! Both clusters assign the same producer ids, so the replica must discard the copied producers' state where
//! local writes start. A promotion raises the leader epoch by [`PROMOTED_EPOCH_MIN`], so the log itself marks
//! that position for followers, for recovery and for the object store.

use super::exchange::TruncationReason;
use super::{Isolation, LostRange, Replica, ReplicaEffect, ReplicaRole};
use crate::batch::{BatchContent, StampedBatch, TransactionMarker, TransactionNumber, ValidBatch, stamp};
use crate::ids::{LeaderEpoch, Offset};
use crate::machine::Outbox;
use crate::replica::ProduceError;
use crate::time::Now;
use crate::{guard, planted};
use highwater_protocol::ErrorCode;

/// The lowest leader epoch that marks a mirror topic as promoted: it no longer copies from the source cluster,
/// and accepts writes.
///
/// A promotion adds this value, plus one, to each partition's leader epoch and partition epoch. Restoring a
/// mirror topic from a backup also adds it to the leader epoch. Elections and other restores never raise an
/// epoch this high.
pub const PROMOTED_EPOCH_MIN: i32 = 500_000_000;

/// The coordinator epoch in the abort markers that a leader writes for the source cluster's open transactions
/// when a mirror topic starts to accept writes. No real coordinator has this epoch.
pub const FAILOVER_COORDINATOR: LeaderEpoch = LeaderEpoch(-2);

/// Whether `epoch` is a leader epoch from after a mirror topic's promotion, which ended the copying from the
/// source cluster and made the topic writable.
pub const fn is_promoted(epoch: LeaderEpoch) -> bool {
    epoch.0 >= PROMOTED_EPOCH_MIN
}

/// A request from a mirror, which copies a topic from another cluster, to change the log of the target
/// partition's leader. The leader ignores the request if its leader epoch or log end no longer matches.
#[derive(Clone, Debug)]
pub struct CopyRequest {
    /// The epoch of the target partition's leader when the mirror made the request. The leader ignores a
    /// request with another epoch.
    pub leader_epoch: LeaderEpoch,
    /// The target partition's log end offset, including appends in flight, when the mirror made the request.
    /// The leader ignores the request if its log end has moved.
    pub end: Offset,
    pub change: CopyChange,
}

/// A change that a mirror makes to the log of a target partition.
#[derive(Clone, Debug)]
pub enum CopyChange {
    /// Append batches from the source cluster at their original offsets. They must carry the epoch of the
    /// target partition's leader.
    Append(Vec<StampedBatch>),
    /// Advance the target partition's log start to this offset, the source's log start, but not beyond the high
    /// watermark. A log that ends before the offset is instead reset to an empty log at the offset.
    StartAt(Offset),
    /// Truncate the target partition's log at this offset, at the operator's request. This is allowed only
    /// before the leader's first append in its epoch, and not below the end of the records in tiered storage.
    Truncate(Offset),
}

/// A snapshot of the offsets and epochs of the target partition's leader, from which a mirror decides what to
/// copy next from the source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyPosition {
    /// The current epoch of the target partition's leader.
    pub leader_epoch: LeaderEpoch,
    /// The target partition's log start offset.
    pub start: Offset,
    /// The first offset on the disk of the target partition's leader. Earlier records are only in the object
    /// store.
    pub local_start: Offset,
    /// The end of the target partition's records in tiered storage, or 0 if it is not tiered. The log cannot be
    /// truncated below this offset, because other replicas may have earlier records only in the object store.
    pub tiered_end: Offset,
    /// The offset after the last batch that the target partition's leader has accepted, including appends in
    /// flight.
    pub end: Offset,
    /// The offset up to which every in-sync replica of the target partition has the log, at most the high
    /// watermark. It is `None` until every committed or proposed ISR follower has fetched and the high
    /// watermark has reached the start of the leader epoch.
    pub committed: Option<Offset>,
    /// The high watermark of the target partition's leader. A log reset moves it to the new log start, before
    /// any follower has reached that offset.
    pub high_watermark: Offset,
    /// The leader epoch of the last batch in the target partition's log, or [`LeaderEpoch::NONE`] if the log is
    /// empty.
    pub last_epoch: LeaderEpoch,
    /// Whether the target partition's log has no append or truncation in flight.
    pub is_settled: bool,
    /// Whether the target partition's log contains records of a transaction that has no marker yet.
    pub has_open_transaction: bool,
    /// The first range of copied records that are unreadable on the leader's disk, and that no other replica replaces.
    pub first_lost: Option<LostRange>,
}

impl Replica {
    /// Whether this replica leads a partition of a mirror topic that still copies its batches from a source
    /// cluster, and has not been promoted to accept writes.
    pub fn is_copying(&self) -> bool {
        self.settings.is_mirror && self.leader_epoch().is_some_and(|epoch| !is_promoted(epoch))
    }

    /// Returns the offsets and epochs from which a mirror decides what to copy next, or `None` unless this
    /// replica leads a partition that [is copied](Replica::is_copying) from a source cluster.
    pub fn copy_position(&self) -> Option<CopyPosition> {
        let ReplicaRole::Leader(leader) = &self.role else { return None };
        let (start, end) = (self.log.start, self.log.next);
        let last_epoch = if start < end { self.epochs.epoch_of(end.plus(-1)) } else { None };
        self.is_copying().then(|| CopyPosition {
            leader_epoch: leader.leader_epoch,
            start,
            local_start: self.log.local_start,
            tiered_end: if self.pointer().is_tiered() { self.pointer().end } else { Offset::ZERO },
            end,
            high_watermark: self.high_watermark,
            committed: leader.min_replicated_end(self.high_watermark),
            last_epoch: last_epoch.unwrap_or(LeaderEpoch::NONE),
            is_settled: self.is_settled(),
            has_open_transaction: self.producers.first_unstable_offset().is_some(),
            first_lost: self.first_unreadable_range(start, Isolation::ReadCommitted),
        })
    }

    /// Returns the log start offset if this replica is the leader, even after a promotion.
    pub fn leader_log_start(&self) -> Option<Offset> {
        matches!(self.role, ReplicaRole::Leader(_)).then_some(self.log.start)
    }

    /// Rejects a produced batch while the partition is copied from a source cluster, because the batch would
    /// occupy an offset that belongs to the source.
    pub(super) fn check_accepts_writes(&self, batch: &ValidBatch) -> Result<(), ProduceError> {
        if guard!(MirrorTakesNoWrites, !self.is_copying()) {
            return Ok(());
        }
        // A transaction can include the partition without having written to it. This error code stops its
        // coordinator from retrying the marker.
        let is_marker = BatchContent::from_batch(batch.header(), batch.bytes()) != BatchContent::Records;
        let code = if is_marker { ErrorCode::InvalidProducerEpoch } else { ErrorCode::PolicyViolation };
        Err(ProduceError { code, message: "the topic is a mirror of another cluster".to_owned() })
    }

    /// Appends, truncates or advances the log start as a mirror requests. Silently ignores a request that was
    /// made for a different leader epoch or log end, or that does not fit the log's current state.
    pub(super) fn apply_copy_request(
        &mut self,
        now: Now,
        request: CopyRequest,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let Some(position) = self.copy_position() else { return };
        let is_current = request.leader_epoch == position.leader_epoch && request.end == position.end;
        if !guard!(CopyPosition, is_current) {
            return;
        }
        match request.change {
            CopyChange::Append(batches) => {
                if self.can_append_copied(&batches, position.leader_epoch) {
                    self.append_replicated(now, batches, out);
                }
            }
            CopyChange::StartAt(start) if start <= position.end => {
                self.advance_log_start(start.min(self.high_watermark), out);
            }
            CopyChange::StartAt(start) if position.is_settled => {
                self.reset_log(start, TruncationReason::SourceStartsLater, out);
                self.restart_epoch();
            }
            CopyChange::Truncate(to)
                if position.is_settled && (position.tiered_end..position.end).contains(&to) =>
            {
                self.truncate_copy(to, position, out);
            }
            CopyChange::StartAt(_) | CopyChange::Truncate(_) => {}
        }
    }

    fn can_append_copied(&self, batches: &[StampedBatch], leader_epoch: LeaderEpoch) -> bool {
        let mut next = self.log.next;
        // The source's log can start in the middle of a batch (KIP-107).
        let mut may_start_earlier = self.is_settled() && self.log.local_start == self.log.next;
        for StampedBatch { header, .. } in batches {
            let fits = header.next_offset() > next && (header.base_offset >= next || may_start_earlier);
            if !fits || header.leader_epoch != leader_epoch {
                return false;
            }
            (next, may_start_earlier) = (header.next_offset(), false);
        }
        true
    }

    fn truncate_copy(&mut self, to: Offset, position: CopyPosition, out: &mut Outbox<ReplicaEffect>) {
        // Followers assume that two logs with the same epoch at an offset are equal, so an epoch must write
        // each offset only once.
        if !guard!(CopyCutInNewEpoch, position.last_epoch < position.leader_epoch) {
            return;
        }
        if to <= self.log.local_start {
            self.reset_log(to, TruncationReason::OperatorRequest, out);
        } else {
            self.truncate(to, TruncationReason::OperatorRequest, out);
            self.wake_all(out);
        }
        self.restart_epoch();
    }

    /// Moves the start of the leader's epoch to the new log end after a truncation or reset. Does nothing on a
    /// follower.
    pub(super) fn restart_epoch(&mut self) {
        let ReplicaRole::Leader(leader) = &mut self.role else { return };
        self.epochs.truncate_end(self.log.next);
        let assigned = self.epochs.assign(leader.leader_epoch, self.log.next);
        assert!(assigned, "a leader's epoch is above every other epoch of its log");
        leader.restart_at(self.log.next, self.high_watermark);
    }

    /// Aborts the open transactions of the producers copied from the source cluster, and discards their state,
    /// when a mirror topic starts to accept writes. These transactions have no coordinator in this cluster. If
    /// the leader fails partway, the next leader aborts the rest.
    ///
    /// Does nothing if the new leader epoch `epoch` is below `PROMOTED_EPOCH_MIN`, or if the copied producers
    /// are already discarded.
    pub(super) fn abort_and_discard_copied_producers(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if !is_promoted(epoch) || self.producers.is_promoted() {
            return;
        }
        let open = self.producers.iter().filter(|(_, producer)| producer.open_transaction.is_some());
        let open = Vec::from_iter(open.map(|(id, producer)| (id, producer.epoch)));
        let number = TransactionNumber {
            coordinator_epoch: FAILOVER_COORDINATOR,
            number: TransactionNumber::UNNUMBERED,
        };
        for producer in planted!(FailoverAborts, Vec::new(), open) {
            let marker = stamp(
                &TransactionMarker::Abort.batch(producer, number, now.wall),
                self.log.next,
                epoch,
                None,
            );
            self.log.next = marker.header.next_offset();
            self.log.unflushed_since.get_or_insert(now.mono);
            self.update_producer_state(now, &marker);
            out.push(ReplicaEffect::Append(marker));
        }
        self.producers.discard_copied();
    }
}

//! Adapts a partition's log to `PartitionLog`, the trait through which the replica and the coordinators write
//! to it. Also tracks the work that the log needs from the flusher, which syncs logs, and from the maintenance
//! worker.

use crate::storage::disk::{OpId, Submitted};
use crate::storage::log::{
    AppendInfo, FileRegion, FlushJob, FlushScope, JournaledLog, Log, LogError, LogStartTicket,
};
use highwater_core::batch::StampedBatch;
use highwater_core::cell::{self, LogResult};
use highwater_core::ids::Offset;
use highwater_core::replica::{LostOffsets, Producers, TruncationReason};
use highwater_core::time::Now;
use std::io;
use std::sync::Weak;

use super::PartitionOpenError;
use super::tier::TierState;
use super::truncation::{self, TruncationSnapshots};

/// The maximum number of unsynced bytes with which a log is synced directly after a roll.
const IMMEDIATE_SEALED_FLUSH_BYTES_MAX: u64 = 2 << 20;

/// A partition's log, and the work that the log needs from the flusher (the worker that syncs logs to disk) and
/// from the maintenance worker.
///
/// Each of those workers has queues of partitions. The flags in this struct ensure that a partition is in each
/// queue at most once.
#[derive(Debug)]
pub(super) struct PartitionStorage {
    pub(super) log: Log,
    /// The offsets that the replica counted as lost after its last step.
    pub(super) lost: LostOffsets,
    /// An append that the disk has not completed, and that no task is awaiting yet.
    pending_append: Option<OpId>,
    /// The replica waits for the log to become durable, in the journal or in its segments.
    is_durability_requested: bool,
    /// The replica waits for the next sync of the segments, because the journal did not take its appends.
    is_sync_awaited: bool,
    /// A flush of the entire log was requested and has not been passed to the flusher yet.
    is_flush_requested: bool,
    /// A flush of only the sealed segments was requested and has not been passed to the flusher yet. After that
    /// flush, recovery reads only the active segment.
    is_sealed_flush_requested: bool,
    /// A sealed segment has too many unsynced bytes for one sync, so the maintenance worker writes it back first.
    pub(super) is_sealed_flush_deferred: bool,
    /// The part of the log that the flusher must sync when it processes this partition.
    flush_scope: FlushScope,
    /// The partition is in the flusher's queue of logs to sync.
    is_flush_queued: bool,
    /// The flusher is syncing the log. Further requests wait for the result, and then share one sync.
    pub(super) is_flush_in_flight: bool,
    /// A follower's log start offset has advanced, and the flusher must persist it.
    is_log_start_dirty: bool,
    /// The partition is in the flusher's queue of log start offsets to persist.
    is_log_start_queued: bool,
    /// A segment was rolled since the last checkpoint, and the maintenance worker must be notified.
    has_unreported_roll: bool,
    /// The partition is in the maintenance worker's queue of partitions that rolled a segment.
    is_roll_queued: bool,
    /// Whether a truncation found damaged records, and the node has yet to be notified so that it fetches the
    /// log again.
    has_unreported_damage: bool,
    /// The bytes appended since the maintenance worker last started to advance the recovery point. When the log
    /// is opened, the count starts at the size of its unflushed data.
    pub(super) grown_bytes: u64,
    /// Whether the maintenance worker tracks this log in order to advance its recovery point. It does so until
    /// the log is idle and flushed.
    pub(super) is_growth_watched: bool,
    /// The snapshots from which the producer state is rebuilt after a truncation.
    pub(super) truncation_snapshots: TruncationSnapshots,
    /// The scheduling state of the partition's uploads to the object store.
    pub(super) tier: TierState,
}

impl PartitionStorage {
    pub(super) fn new(log: Log) -> Self {
        Self {
            // Count the unflushed bytes that recovery has just read, because the next start would read them
            // again.
            grown_bytes: log.unflushed_bytes(),
            truncation_snapshots: TruncationSnapshots::new(&log),
            log,
            lost: LostOffsets::default(),
            pending_append: None,
            is_durability_requested: false,
            is_sync_awaited: false,
            is_flush_requested: false,
            is_sealed_flush_requested: false,
            is_sealed_flush_deferred: false,
            flush_scope: FlushScope::Sealed,
            is_flush_queued: false,
            is_flush_in_flight: false,
            is_log_start_dirty: false,
            is_log_start_queued: false,
            has_unreported_roll: false,
            is_roll_queued: false,
            has_unreported_damage: false,
            is_growth_watched: false,
            tier: TierState::default(),
        }
    }

    /// Requests a sync of all segments, which advances the recovery point.
    pub(super) const fn request_segment_sync(&mut self) {
        self.is_flush_requested = true;
    }

    /// Passes the replica's flush request, if there is one, to the journal or else to the flusher.
    pub(super) fn route_durability_request(&mut self, owner: &Weak<impl JournaledLog + 'static>) {
        if std::mem::take(&mut self.is_durability_requested) && !self.log.flush_to_journal(owner.clone()) {
            self.is_sync_awaited = true;
            self.request_segment_sync();
        }
    }

    /// Returns the last unsynced region of the log, if the replica waits for the next sync.
    pub(super) fn awaited_region(&self) -> Option<FileRegion> {
        if self.is_sync_awaited { self.log.unflushed_regions().pop() } else { None }
    }

    /// Consumes a pending flush request. Returns whether the caller must now add the partition to the flusher's
    /// queue.
    pub(super) fn take_flush_request(&mut self) -> bool {
        if self.is_flush_in_flight {
            return false;
        }
        if std::mem::take(&mut self.is_flush_requested) {
            self.flush_scope = FlushScope::All;
        } else if !std::mem::take(&mut self.is_sealed_flush_requested) {
            return false;
        }
        !std::mem::replace(&mut self.is_flush_queued, true)
    }

    /// Consumes a pending request to persist the log start offset. Returns whether the caller must now add the
    /// partition to the flusher's queue of log start offsets, which is the case if there was a request and the
    /// partition is not queued yet.
    pub(super) fn take_log_start_request(&mut self) -> bool {
        std::mem::take(&mut self.is_log_start_dirty)
            && !std::mem::replace(&mut self.is_log_start_queued, true)
    }

    /// Marks the partition as removed from the flusher's queue of log start offsets, and returns the offset to
    /// persist.
    pub(super) const fn take_log_start_to_persist(&mut self) -> LogStartTicket {
        self.is_log_start_queued = false;
        self.log.log_start_ticket()
    }

    /// Consumes a pending segment roll. Returns whether the caller must now add the partition to the
    /// maintenance worker's queue for checkpoints.
    pub(super) fn take_roll(&mut self) -> bool {
        std::mem::take(&mut self.has_unreported_roll) && !std::mem::replace(&mut self.is_roll_queued, true)
    }

    /// Marks the partition as removed from the maintenance worker's queue of partitions that rolled a segment.
    pub(super) const fn mark_roll_dequeued(&mut self) {
        self.is_roll_queued = false;
    }

    /// Returns whether the caller must now hand the partition to the maintenance worker for a new recovery
    /// point, because the log has grown by at least `bytes_min` and the worker does not track it yet. Marks the
    /// log as tracked in that case.
    pub(super) fn take_growth(&mut self, bytes_min: u64) -> bool {
        self.grown_bytes >= bytes_min && !std::mem::replace(&mut self.is_growth_watched, true)
    }

    /// Returns whether, since the last call, the log has failed with damage that a copy from another replica
    /// repairs.
    pub(super) fn take_damage(&mut self) -> bool {
        std::mem::take(&mut self.has_unreported_damage)
    }

    /// Takes the pending append, whose completion the caller must await.
    pub(super) const fn take_pending_append(&mut self) -> Option<OpId> {
        self.pending_append.take()
    }

    /// Marks the partition as removed from the flusher's queue, and returns the sync job. Returns `None` if
    /// there is nothing to sync yet.
    pub(super) fn start_flush(&mut self) -> Option<FlushJob> {
        self.is_flush_queued = false;
        let scope = std::mem::replace(&mut self.flush_scope, FlushScope::Sealed);
        if self.log.pending_append_id().is_some() {
            // The range to sync is unknown while an append is pending. The append's completion enqueues the
            // partition again.
            match scope {
                FlushScope::All => self.is_flush_requested = true,
                FlushScope::Sealed => self.is_sealed_flush_requested = true,
            }
            return None;
        }
        let job = self.log.flush_job(scope);
        self.is_sync_awaited = false;
        self.is_flush_in_flight = job.is_some();
        job
    }

    /// Completes a pending append with the disk's result, and returns the new log end offset.
    pub(super) fn complete_append(&mut self, id: OpId, result: io::Result<()>) -> LogResult<Offset> {
        let outcome = self.log.complete_append(id, result);
        self.handle_append_result(outcome)
    }

    fn handle_append_result(&mut self, result: Result<AppendInfo, LogError>) -> LogResult<Offset> {
        match result {
            Ok(appended) => {
                self.has_unreported_roll |= appended.has_rolled;
                if appended.has_rolled {
                    self.request_sealed_flush();
                    self.tier.request_run();
                }
                LogResult::Done(appended.end)
            }
            Err(error) => self.report_failure(&error, "appending failed; the partition goes offline"),
        }
    }

    fn request_sealed_flush(&mut self) {
        if self.is_growth_watched && self.log.unflushed_bytes() > IMMEDIATE_SEALED_FLUSH_BYTES_MAX {
            self.is_sealed_flush_deferred = true;
        } else {
            self.is_sealed_flush_requested = true;
        }
    }

    /// Logs a failed log operation for the operator, and returns `LogResult::Failed` for the replica.
    pub(super) fn report_failure<T>(&self, error: &dyn std::error::Error, message: &str) -> LogResult<T> {
        tracing::error!(dir = %self.log.dir().display(), %error, "{message}");
        LogResult::Failed
    }

    /// Logs for the operator how many records a truncation removed from this replica's log, and why.
    fn report_truncation(&self, old_end: Offset, end: Offset, reason: TruncationReason) {
        let records = old_end.0 - end.0;
        let cause = match reason {
            TruncationReason::Diverged { .. } => "the leader's log diverges at this offset",
            TruncationReason::BehindLogStart => "the leader's log starts after the local log's end",
            TruncationReason::BeyondLogEnd => "the leader's log ends before the local log",
            TruncationReason::LeaderLacksCommitted => "the leader lacks records that may have been committed",
            TruncationReason::WithinBatch => "the leader's log starts inside a batch",
            TruncationReason::BehindStore => "the log continues after the last record in the object store",
            TruncationReason::SourceStartsLater => {
                "the log of the mirror's source starts after the local log's end"
            }
            TruncationReason::MissedTombstones => {
                "it is older than delete.retention.ms and may lack tombstones, so it is fetched again"
            }
            TruncationReason::OperatorRequest => "`highwater mirror resume --truncate` requested it",
        };
        tracing::warn!(dir = %self.log.dir().display(), records, end = end.0, "a replica's log was truncated: {cause}");
    }

    /// Keeps a copy of the records from `from` on, if they are about to be removed because the leader lacks them.
    fn copy_diverged_tail(&mut self, now: Now, from: Offset, reason: TruncationReason) {
        if reason == TruncationReason::LeaderLacksCommitted {
            match self.log.copy_committed_tail(from, now.wall) {
                Ok(copied) => tracing::warn!(
                    dir = %self.log.dir().display(),
                    file = %copied.path.display(),
                    complete = copied.is_complete,
                    "possibly acknowledged records are kept until you remove the file: `highwater log dump FILE` reads them"
                ),
                Err(error) => tracing::warn!(%error, "cannot keep a copy of possibly acknowledged records"),
            }
        }
        if !matches!(reason, TruncationReason::Diverged { .. } | TruncationReason::BeyondLogEnd) {
            return;
        }
        match self.log.copy_tail(from, now.wall) {
            Ok(None) => {}
            Ok(Some(copied)) => tracing::warn!(
                file = %copied.path.display(),
                complete = copied.is_complete,
                "records that the leader lacks are kept for up to a week: `highwater log dump FILE` reads them"
            ),
            Err(error) => tracing::warn!(%error, "cannot keep a copy of the records that the leader lacks"),
        }
    }
}

impl cell::PartitionLog for PartitionStorage {
    fn append(&mut self, now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>) {
        let (accepted, submitted) = self.log.append_together(batches, now.wall);
        let bytes = batches[..accepted].iter().map(|batch| batch.size_bytes() as u64).sum();
        self.grown_bytes += bytes;
        self.truncation_snapshots.uncovered_bytes += bytes;
        self.tier.record_append(bytes);
        let outcome = match submitted {
            Submitted::Done(result) => self.handle_append_result(result),
            Submitted::Pending(id) => {
                self.pending_append = Some(id);
                LogResult::Pending
            }
        };
        (accepted, outcome)
    }

    /// Truncates the log at `to`. With `rebuild_producers`, also rebuilds the producer state without the
    /// removed records.
    fn truncate(
        &mut self,
        now: Now,
        to: Offset,
        rebuild_producers: bool,
        reason: TruncationReason,
    ) -> LogResult<(Offset, Option<Producers>)> {
        self.copy_diverged_tail(now, to, reason);
        let old_end = self.log.end();
        let truncated = self.log.truncate_to(to, now.wall).map_err(PartitionOpenError::Log);
        self.truncation_snapshots.invalidate(&self.log);
        let truncated = truncated.and_then(|end| {
            let producers = rebuild_producers
                .then(|| truncation::rebuild_producers(&mut self.log, &self.lost))
                .transpose()?;
            Ok((end, producers))
        });
        match truncated {
            Ok((end, producers)) => {
                self.report_truncation(old_end, end, reason);
                LogResult::Done((end, producers))
            }
            Err(error) if error.is_corruption() => {
                self.log.retire(&error.to_string());
                self.has_unreported_damage = true;
                self.report_failure(
                    &error,
                    "records are damaged at the truncation point; the log is fetched again",
                )
            }
            Err(error) => {
                self.report_failure(&error, "truncating the log failed; the partition goes offline")
            }
        }
    }

    fn reset(&mut self, now: Now, at: Offset, reason: TruncationReason) -> LogResult<()> {
        let (start, end) = (self.log.log_start(), self.log.end());
        self.copy_diverged_tail(now, start, reason);
        match self.log.reset_to(at, now.wall) {
            Ok(()) => {
                self.truncation_snapshots.invalidate(&self.log);
                if start < end {
                    self.report_truncation(end, start, reason);
                }
                LogResult::Done(())
            }
            Err(error) => self.report_failure(&error, "resetting the log failed; the partition goes offline"),
        }
    }

    fn advance_start(&mut self, now: Now, to: Offset, is_leader: bool) -> LogResult<bool> {
        if let Err(error) = self.log.advance_log_start(to, now.wall) {
            return self.report_failure(&error, "moving the log start failed; the partition goes offline");
        }
        // On a leader, the requester of the change persists the log start offset itself, before any response is
        // sent.
        self.is_log_start_dirty |= !is_leader;
        self.tier.request_run();
        LogResult::Done(false)
    }

    fn flush(&mut self) {
        self.is_durability_requested = true;
    }
}

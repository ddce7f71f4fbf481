//! Adapts a partition's log to the cell's log trait, and tracks the work that the log needs from the flusher
//! and the maintenance worker.

use crate::storage::disk::{OpId, Submitted};
use crate::storage::log::{Appended, FlushJob, FlushScope, Log, LogError, StartNote};
use highwater_core::batch::StampedBatch;
use highwater_core::cell::{self, LogResult};
use highwater_core::ids::Offset;
use highwater_core::replica::{CutReason, Producers};
use highwater_core::time::Now;
use std::io;

use super::OpenError;
use super::cut::{self, ProducerSnapshots};
use super::tier::TierState;

/// A partition's log, and the work that the log needs from the flusher and the maintenance worker.
///
/// Each of those workers has queues of partitions. The flags in this struct ensure that a partition is in each
/// queue at most once.
#[derive(Debug)]
pub(super) struct Storage {
    pub(super) log: Log,
    /// An append that the disk has not completed, and that no task is awaiting yet.
    owed: Option<OpId>,
    /// A flush of the entire log was requested and has not been passed to the flusher yet.
    is_flush_asked: bool,
    /// A flush of only the sealed segments was requested and has not been passed to the flusher yet. After that
    /// flush, recovery reads only the active segment.
    is_seal_asked: bool,
    /// The part of the log that the flusher must sync when it processes this partition.
    flush_scope: FlushScope,
    /// The partition is in the flusher's queue of logs to sync.
    is_flush_listed: bool,
    /// A follower's log start offset has advanced, and the flusher must persist it.
    is_start_asked: bool,
    /// The partition is in the flusher's queue of log start offsets to persist.
    is_start_listed: bool,
    /// A segment was rolled since the last checkpoint, and the maintenance worker must be notified.
    is_roll_untold: bool,
    /// The partition is in the maintenance worker's queue of partitions that rolled a segment.
    is_roll_listed: bool,
    /// A truncation found damaged records, and the node must be notified.
    is_damage_untold: bool,
    /// The bytes appended since the maintenance worker last started to advance the recovery point.
    pub(super) unmarked_bytes: u64,
    /// The maintenance worker watches this log until the log is idle and flushed.
    pub(super) is_growth_listed: bool,
    /// The snapshots from which the producer state is rebuilt after a truncation.
    pub(super) producer_snapshots: ProducerSnapshots,
    /// The scheduling state of the partition's uploader.
    pub(super) tier: TierState,
}

impl Storage {
    pub(super) fn new(log: Log) -> Self {
        Self {
            // Count the unflushed bytes that recovery has just read, because the next start would read them
            // again.
            unmarked_bytes: log.unflushed().iter().map(|region| region.len as u64).sum(),
            producer_snapshots: ProducerSnapshots::new(&log),
            log,
            owed: None,
            is_flush_asked: false,
            is_seal_asked: false,
            flush_scope: FlushScope::Sealed,
            is_flush_listed: false,
            is_start_asked: false,
            is_start_listed: false,
            is_roll_untold: false,
            is_roll_listed: false,
            is_damage_untold: false,
            is_growth_listed: false,
            tier: TierState::default(),
        }
    }

    /// Consumes a pending flush request. Returns whether the caller must now add the partition to the flusher's
    /// queue.
    pub(super) fn take_flush_request(&mut self) -> bool {
        if std::mem::take(&mut self.is_flush_asked) {
            self.flush_scope = FlushScope::All;
        } else if !std::mem::take(&mut self.is_seal_asked) {
            return false;
        }
        !std::mem::replace(&mut self.is_flush_listed, true)
    }

    /// Consumes a pending request to persist the log start offset. Returns whether the caller must now add the
    /// partition to the flusher's queue for that.
    pub(super) fn take_start_request(&mut self) -> bool {
        std::mem::take(&mut self.is_start_asked) && !std::mem::replace(&mut self.is_start_listed, true)
    }

    /// Marks the partition as removed from the flusher's queue of log start offsets, and returns the offset to
    /// persist.
    pub(super) const fn start_note(&mut self) -> StartNote {
        self.is_start_listed = false;
        self.log.start_note()
    }

    /// Consumes a pending segment roll. Returns whether the caller must now add the partition to the
    /// maintenance worker's queue for checkpoints.
    pub(super) fn take_roll(&mut self) -> bool {
        std::mem::take(&mut self.is_roll_untold) && !std::mem::replace(&mut self.is_roll_listed, true)
    }

    /// Marks the partition as removed from the maintenance worker's queue of partitions that rolled a segment.
    pub(super) const fn roll_heeded(&mut self) {
        self.is_roll_listed = false;
    }

    /// Returns whether the caller must now hand the partition to the maintenance worker, because the log has
    /// grown by at least `bytes_min` and is not watched yet.
    pub(super) fn take_growth(&mut self, bytes_min: u64) -> bool {
        self.unmarked_bytes >= bytes_min && !std::mem::replace(&mut self.is_growth_listed, true)
    }

    /// Returns whether, since the last call, the log has failed with damage that a copy from another replica
    /// repairs.
    pub(super) fn take_damage(&mut self) -> bool {
        std::mem::take(&mut self.is_damage_untold)
    }

    /// Takes the pending append, whose completion the caller must await.
    pub(super) const fn take_owed(&mut self) -> Option<OpId> {
        self.owed.take()
    }

    /// Marks the partition as removed from the flusher's queue, and returns the sync job. Returns `None` if
    /// there is nothing to sync yet.
    pub(super) fn flush_begins(&mut self) -> Option<FlushJob> {
        self.is_flush_listed = false;
        let scope = std::mem::replace(&mut self.flush_scope, FlushScope::Sealed);
        if self.log.pending().is_some() {
            // The range to sync is unknown while an append is pending. The append's completion enqueues the
            // partition again.
            match scope {
                FlushScope::All => self.is_flush_asked = true,
                FlushScope::Sealed => self.is_seal_asked = true,
            }
            return None;
        }
        self.log.flush_job(scope)
    }

    /// Completes a pending append with the disk's result, and returns the new log end offset.
    pub(super) fn completed(&mut self, id: OpId, result: io::Result<()>) -> LogResult<Offset> {
        let outcome = self.log.complete(id, result);
        self.append_done(outcome)
    }

    fn append_done(&mut self, result: Result<Appended, LogError>) -> LogResult<Offset> {
        match result {
            Ok(appended) => {
                self.is_seal_asked |= appended.has_rolled;
                self.is_roll_untold |= appended.has_rolled;
                if appended.has_rolled {
                    self.tier.wake();
                }
                LogResult::Done(appended.end)
            }
            Err(error) => self.failed(&error, "appending failed; the partition goes offline"),
        }
    }

    /// Logs a failed log operation for the operator, and returns the failure result for the cell.
    pub(super) fn failed<T>(&self, error: &dyn std::error::Error, what: &str) -> LogResult<T> {
        tracing::error!(dir = %self.log.dir().display(), %error, "{what}");
        LogResult::Failed
    }

    /// Logs for the operator how many records a truncation removed from this replica's log, and why.
    fn report_cut(&self, before: Offset, end: Offset, reason: CutReason) {
        let records = before.0 - end.0;
        let why = match reason {
            CutReason::Diverged { .. } => "the leader's log parts from it there",
            CutReason::BehindLogStart => "the leader's log begins after its end",
            CutReason::BeyondLogEnd => "the leader's log ends before it",
            CutReason::WithinBatch => "the leader's log begins inside of a batch",
            CutReason::BehindStore => "it goes on at the end of what the object store has",
            CutReason::SourceStartsLater => "the log of the mirror's source begins after its end",
            CutReason::Ordered => "`highwater mirror resume --truncate` has asked for that",
        };
        tracing::warn!(dir = %self.log.dir().display(), records, end = end.0, "a replica's log was truncated: {why}");
    }
}

impl cell::Log for Storage {
    fn append(&mut self, now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>) {
        let (taken, submitted) = self.log.append_together(batches, now.wall);
        let bytes = batches[..taken].iter().map(|batch| batch.size_bytes() as u64).sum();
        self.unmarked_bytes += bytes;
        self.producer_snapshots.uncovered_bytes += bytes;
        self.tier.appended(bytes);
        let outcome = match submitted {
            Submitted::Done(result) => self.append_done(result),
            Submitted::Pending(id) => {
                self.owed = Some(id);
                LogResult::Owed
            }
        };
        (taken, outcome)
    }

    /// Truncates the log at `to`. With `rebuild_producers`, also rebuilds the producer state without the
    /// removed records.
    fn truncate(
        &mut self,
        now: Now,
        to: Offset,
        rebuilds_producers: bool,
        reason: CutReason,
    ) -> LogResult<(Offset, Option<Producers>)> {
        let before = self.log.end();
        let cut = self.log.truncate_to(to, now.wall).map_err(OpenError::Log);
        self.producer_snapshots.doubt(&self.log);
        let cut = cut.and_then(|end| {
            let producers = rebuilds_producers.then(|| cut::producers_of(&mut self.log)).transpose()?;
            Ok((end, producers))
        });
        match cut {
            Ok((end, producers)) => {
                self.report_cut(before, end, reason);
                LogResult::Done((end, producers))
            }
            Err(error) if error.is_corruption() => {
                self.log.retire(&error.to_string());
                self.is_damage_untold = true;
                self.failed(&error, "records are damaged where the log is cut; it is fetched anew")
            }
            Err(error) => self.failed(&error, "cutting the log failed; the partition goes offline"),
        }
    }

    fn start_over(&mut self, now: Now, at: Offset, reason: CutReason) -> LogResult<()> {
        let (start, end) = (self.log.log_start(), self.log.end());
        match self.log.reset_to(at, now.wall) {
            Ok(()) => {
                self.producer_snapshots.doubt(&self.log);
                if start < end {
                    self.report_cut(end, start, reason);
                }
                LogResult::Done(())
            }
            Err(error) => self.failed(&error, "emptying the log failed; the partition goes offline"),
        }
    }

    fn advance_start(&mut self, now: Now, to: Offset, is_leader: bool) -> LogResult<bool> {
        if let Err(error) = self.log.advance_log_start(to, now.wall) {
            return self.failed(&error, "moving the log start failed; the partition goes offline");
        }
        // On a leader, the requester of the change persists the log start offset itself, before any response is
        // sent.
        self.is_start_asked |= !is_leader;
        self.tier.wake();
        LogResult::Done(false)
    }

    fn flush(&mut self) {
        self.is_flush_asked = true;
    }
}

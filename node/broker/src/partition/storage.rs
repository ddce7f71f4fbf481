//! A partition's log with what the flusher and the housekeeper are to know of it.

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

/// A partition's log, and the work that it needs from the flusher and the housekeeper.
///
/// Each of those workers has a list of cells. The flags here make sure that a cell is on each list once at most.
#[derive(Debug)]
pub(super) struct Storage {
    pub(super) log: Log,
    /// An append that the disk has not finished, and for which no task waits yet.
    owed: Option<OpId>,
    /// A flush of everything is asked for and not yet on the flusher's list.
    is_flush_asked: bool,
    /// The same for a flush of the finished segments. After it, recovery reads only the active segment.
    is_seal_asked: bool,
    /// What the flusher must sync when it comes to this cell.
    flush_scope: FlushScope,
    /// The cell is on the flusher's list.
    is_flush_listed: bool,
    /// A follower's log start offset has moved, and the flusher must write it to disk.
    is_start_asked: bool,
    /// The cell is on the flusher's list for that.
    is_start_listed: bool,
    /// A segment was finished since the last checkpoint, and the housekeeper must be told.
    is_roll_untold: bool,
    /// The cell is on the housekeeper's list.
    is_roll_listed: bool,
    /// A truncation has found damaged records, and the node must be told.
    is_damage_untold: bool,
    /// What was appended since the housekeeper last began to move the recovery point.
    pub(super) unmarked_bytes: u64,
    /// The housekeeper watches this log until it is quiet and flushed.
    pub(super) is_growth_listed: bool,
    /// Where a cut begins to read.
    pub(super) producer_snapshots: ProducerSnapshots,
    /// The turns of the uploader.
    pub(super) tier: TierState,
}

impl Storage {
    pub(super) fn new(log: Log) -> Self {
        Self {
            // What recovery has read, the next start would read again.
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

    /// Whether the cell is to enter the flusher's list now.
    pub(super) fn take_flush_request(&mut self) -> bool {
        if std::mem::take(&mut self.is_flush_asked) {
            self.flush_scope = FlushScope::All;
        } else if !std::mem::take(&mut self.is_seal_asked) {
            return false;
        }
        !std::mem::replace(&mut self.is_flush_listed, true)
    }

    /// Whether the cell is to enter the flusher's list of those whose log start is to outlive a crash.
    pub(super) fn take_start_request(&mut self) -> bool {
        std::mem::take(&mut self.is_start_asked) && !std::mem::replace(&mut self.is_start_listed, true)
    }

    /// The cell leaves that list: what is to be noted now.
    pub(super) const fn start_note(&mut self) -> StartNote {
        self.is_start_listed = false;
        self.log.start_note()
    }

    /// Whether the cell is to enter the housekeeper's list of those that finished a segment.
    pub(super) fn take_roll(&mut self) -> bool {
        std::mem::take(&mut self.is_roll_untold) && !std::mem::replace(&mut self.is_roll_listed, true)
    }

    /// The cell leaves that list.
    pub(super) const fn roll_heeded(&mut self) {
        self.is_roll_listed = false;
    }

    /// Whether the cell is to enter the housekeeper's list of logs that have grown by at least so many bytes.
    pub(super) fn take_growth(&mut self, bytes_min: u64) -> bool {
        self.unmarked_bytes >= bytes_min && !std::mem::replace(&mut self.is_growth_listed, true)
    }

    /// Whether the log has just failed in a way that a new copy mends.
    pub(super) fn take_damage(&mut self) -> bool {
        std::mem::take(&mut self.is_damage_untold)
    }

    /// The append whose outcome is to be asked for.
    pub(super) const fn take_owed(&mut self) -> Option<OpId> {
        self.owed.take()
    }

    /// The cell leaves the flusher's list: what is to be synced now.
    pub(super) fn flush_begins(&mut self) -> Option<FlushJob> {
        self.is_flush_listed = false;
        let scope = std::mem::replace(&mut self.flush_scope, FlushScope::Sealed);
        if self.log.pending().is_some() {
            // Nobody knows yet what there is to sync; the append's outcome brings the cell back to the list.
            match scope {
                FlushScope::All => self.is_flush_asked = true,
                FlushScope::Sealed => self.is_seal_asked = true,
            }
            return None;
        }
        self.log.flush_job(scope)
    }

    /// The outcome of an append that the disk owed.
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

    /// Tells the operator what has failed.
    pub(super) fn failed<T>(&self, error: &dyn std::error::Error, what: &str) -> LogResult<T> {
        tracing::error!(dir = %self.log.dir().display(), %error, "{what}");
        LogResult::Failed
    }

    /// Tells the operator what of this replica's log is gone, and why.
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
        tracing::warn!(dir = %self.log.dir().display(), records, end = end.0, "a replica's log was cut: {why}");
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

    /// What was derived from the part that went is derived anew.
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
        // A leader's own is noted by whoever asked for it, before anybody is answered.
        self.is_start_asked |= !is_leader;
        self.tier.wake();
        LogResult::Done(false)
    }

    fn flush(&mut self) {
        self.is_flush_asked = true;
    }
}

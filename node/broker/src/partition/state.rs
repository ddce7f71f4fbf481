//! The state that a partition's lock protects: the cell (the replica and coordinator state machines), which
//! makes the decisions, and the log on which it operates.

use super::open;
use super::storage::PartitionStorage;
use super::waiter::{PartitionDeliveries, PartitionWaiter};
use crate::storage::disk::OpId;
use crate::storage::log::{FlushTicket, Log, LogStartTicket};
use highwater_core::cell::{LogResult, PartitionCell, ReplicateOutcome};
use highwater_core::coordinator::Coordinators;
use highwater_core::ids::Offset;
use highwater_core::replica::{
    LeaderFetchResult, LostOffsets, LostRange, OfflineReason, Replica, ReplicaInput, ReplicaRole, is_promoted,
};
use highwater_core::time::Now;
use std::io;

/// The state that a partition's lock protects: the state machines of its replica and coordinators (`cell`), and
/// its log.
#[derive(Debug)]
pub(super) struct LockedPartitionState {
    pub(super) cell: PartitionCell<PartitionWaiter, ()>,
    pub(super) storage: PartitionStorage,
    /// The log end offset at the last checkpoint, or −1 to force a new checkpoint.
    checkpoint_end: Offset,
    /// The high watermark at the same moment.
    checkpoint_high_watermark: Offset,
    are_checkpoints_enabled: bool,
}

impl LockedPartitionState {
    pub(super) fn new(replica: Replica, log: Log, coordinators: Coordinators<()>) -> Self {
        let cell = PartitionCell::new(replica, coordinators);
        Self {
            cell,
            storage: PartitionStorage::new(log),
            checkpoint_end: Offset(-1),
            checkpoint_high_watermark: Offset(-1),
            are_checkpoints_enabled: true,
        }
    }

    /// Returns the number of requests that wait for a reply, and the number of fetches that wait for a wake-up.
    pub(super) fn waiter_counts(&self) -> (usize, usize) {
        self.cell.waiter_counts(|waiter| matches!(waiter, PartitionWaiter::Fetch(..)))
    }

    /// Runs the replica and the coordinators until they have carried out all effects of the inputs so far, such
    /// as appends to the log. Collects replies and wake-ups in `deliveries`.
    pub(super) fn run(&mut self, now: Now, deliveries: &mut PartitionDeliveries) {
        self.cell.run(now, &mut self.storage, deliveries);
        #[cfg(debug_assertions)]
        self.cell.assert_invariants();
    }

    /// Applies the leader's fetch response to this follower, and carries out the resulting effects.
    pub(super) fn replicate(
        &mut self,
        now: Now,
        fetched: LeaderFetchResult,
        deliveries: &mut PartitionDeliveries,
    ) -> ReplicateOutcome {
        let outcome = self.cell.replicate(now, fetched, &mut self.storage, deliveries);
        #[cfg(debug_assertions)]
        self.cell.assert_invariants();
        outcome
    }

    /// Notifies the replica that a log start offset has been persisted. `ticket` holds that offset, as taken
    /// before the write began. Does nothing if the log was truncated or deleted since then.
    pub(super) fn handle_log_start_persisted(&mut self, now: Now, ticket: &LogStartTicket) {
        if self.storage.log.is_log_start_ticket_valid(ticket) {
            self.cell.handle_input(now, ReplicaInput::LogStartPersisted { through: ticket.start });
        }
    }

    pub(super) fn handle_flush_result(&mut self, now: Now, ticket: &FlushTicket, result: io::Result<()>) {
        match self.storage.log.complete_flush(ticket, result) {
            Ok(through) => self.cell.handle_input(now, ReplicaInput::Flushed { through }),
            Err(error) => {
                let message = "syncing the log failed; the partition goes offline";
                let _: LogResult<()> = self.storage.report_failure(&error, message);
                self.cell.handle_input(now, ReplicaInput::FlushFailed);
            }
        }
    }

    /// Passes the result of an asynchronous append on a slow disk to the log, and then to the replica.
    pub(super) fn handle_append_result(&mut self, now: Now, id: OpId, result: io::Result<()>) {
        let outcome = self.storage.complete_append(id, result);
        self.cell.handle_append_result(now, outcome);
    }

    /// Returns the ranges of offsets that were lost to damage on disk, or `None` if they have not changed since
    /// the last call. A replica that has failed or was removed has no such ranges.
    pub(super) fn take_lost_ranges(&mut self) -> Option<&[LostRange]> {
        let replica = self.cell.replica();
        // The replica is removed before its log is deleted, and no further step may follow the deletion.
        let is_removed = matches!(replica.role(), ReplicaRole::Offline(OfflineReason::Deleted));
        let is_served = !self.cell.has_failed() && !is_removed && !self.storage.log.is_deleted();
        let lost = if is_served { replica.lost_offsets() } else { &LostOffsets::default() };
        if *lost == self.storage.lost {
            return None;
        }
        self.storage.lost = lost.clone();
        Some(self.storage.lost.ranges())
    }

    /// Prevents checkpoints, because the replica's state was rebuilt without some lost batches. If an operator
    /// restores them, the next start must replay them: they may have aborted a transaction.
    pub(super) const fn disable_checkpoints(&mut self) {
        self.are_checkpoints_enabled = false;
    }

    /// Builds a checkpoint of the producer state and leader epochs at the log end offset. Returns `None` while
    /// an append is in flight, if the replica is permanently offline, if no batch ends at the log end offset,
    /// if checkpoints are disabled, or if disk I/O for the checkpoint fails.
    ///
    /// If the log has grown enough, also saves the checkpoint to a snapshot file, from which the producer state
    /// can be rebuilt after a truncation.
    pub(super) fn checkpoint(&mut self) -> Option<open::ReplicaCheckpoint> {
        let replica = self.cell.replica();
        // A checkpoint has no field for undecided batches, so the next start would serve them as committed.
        if !self.are_checkpoints_enabled || !replica.producers().undecided().is_empty() {
            return None;
        }
        let producers = replica.producers_snapshot()?;
        let end = replica.log_end();
        let tail = open::BatchFingerprint::ending_at(&self.storage.log, end)?;
        let (start, epochs) = (replica.local_start(), replica.epochs().clone());
        let aborted = self.storage.log.save_aborted(replica.producers().aborted());
        let aborted = aborted.inspect_err(|error| tracing::warn!(%error, "a checkpoint was not stored; the next start reads more of the log")).ok()?;
        let checkpoint = open::ReplicaCheckpoint {
            start,
            end,
            high_watermark: replica.high_watermark(),
            durable_batches: replica.durable_batch_ends(),
            epochs,
            producers,
            tail,
            aborted,
        };
        // A promoted leader drops the producers of the mirror's source before its log records the promotion.
        // Save no copy in between, because a truncation must restore those producers.
        if replica.producers().is_promoted() == is_promoted(self.storage.log.epoch_last()) {
            self.storage.truncation_snapshots.save_if_due(&self.storage.log, &checkpoint);
        }
        Some(checkpoint)
    }

    /// Forces a new checkpoint, because the last checkpoint is outdated although the log has not grown.
    pub(super) const fn invalidate_checkpoint(&mut self) {
        self.checkpoint_end = Offset(-1);
    }

    /// Returns whether a checkpoint is due, because the log end offset or the high watermark has changed since
    /// the last call, or a checkpoint was forced. Records the current offsets as checkpointed, and lets the next
    /// segment roll enqueue the partition again.
    pub(super) fn take_checkpoint_due(&mut self) -> bool {
        let end = self.cell.replica().log_end();
        self.storage.mark_roll_dequeued();
        let high_watermark = self.cell.replica().high_watermark();
        let is_due = self.checkpoint_end != end || self.checkpoint_high_watermark != high_watermark;
        self.checkpoint_end = end;
        self.checkpoint_high_watermark = high_watermark;
        is_due
    }
}

//! The state that a partition's lock protects: the cell, which makes the decisions, and the log on which it
//! operates.

use super::open;
use super::storage::Storage;
use super::waiter::{Deliveries, Waiter};
use crate::storage::disk::OpId;
use crate::storage::log::{FlushNote, Log, StartNote};
use highwater_core::cell::{Cell, Delivered, LogResult};
use highwater_core::coordinator::Coordinators;
use highwater_core::ids::Offset;
use highwater_core::replica::{Input, LostRange, Offline, Replica, Replicated, Role, is_promoted};
use highwater_core::time::Now;
use std::io;

/// A partition's cell and log, which the partition's lock protects.
#[derive(Debug)]
pub(super) struct State {
    pub(super) cell: Cell<Waiter, ()>,
    pub(super) storage: Storage,
    /// The log end offset at the last checkpoint, or −1 to force a new checkpoint.
    snapshot_end: Offset,
    /// The ranges of lost offsets that were last reported to the node.
    lost: Vec<LostRange>,
}

impl State {
    pub(super) fn new(replica: Replica, log: Log, coordinators: Coordinators<()>) -> Self {
        let cell = Cell::new(replica, coordinators);
        Self { cell, storage: Storage::new(log), snapshot_end: Offset(-1), lost: Vec::new() }
    }

    /// Returns the number of waiters for a reply, and the number of fetch watches.
    pub(super) fn waiting(&self) -> (usize, usize) {
        self.cell.waiting(|waiter| matches!(waiter, Waiter::Fetch(..)))
    }

    /// Runs the cell until it has carried out all effects of the inputs so far. Collects replies and wake-ups
    /// in `deliveries`.
    pub(super) fn run(&mut self, now: Now, deliveries: &mut Deliveries) {
        self.cell.run(now, &mut self.storage, deliveries);
        #[cfg(debug_assertions)]
        self.cell.assert_invariants();
    }

    /// Applies the leader's fetch response to this follower, and carries out the resulting effects.
    pub(super) fn replicate(
        &mut self,
        now: Now,
        replicated: Replicated,
        deliveries: &mut Deliveries,
    ) -> Delivered {
        let delivered = self.cell.replicate(now, replicated, &mut self.storage, deliveries);
        #[cfg(debug_assertions)]
        self.cell.assert_invariants();
        delivered
    }

    /// Tells the replica that the flusher has persisted the log start offset in `note`, if the log confirms
    /// that.
    pub(super) fn start_kept(&mut self, now: Now, note: &StartNote) {
        if self.storage.log.is_start_kept(note) {
            self.cell.input(now, Input::LogStartKept { through: note.start });
        }
    }

    pub(super) fn flushed(&mut self, now: Now, note: &FlushNote, result: io::Result<()>) {
        match self.storage.log.flushed(note, result) {
            Ok(through) => self.cell.input(now, Input::Flushed { through }),
            Err(error) => {
                let what = "syncing the log failed; the partition goes offline";
                let _: LogResult<()> = self.storage.failed(&error, what);
                self.cell.input(now, Input::FlushFailed);
            }
        }
    }

    /// Passes the result of an asynchronous append on a slow disk to the log and the cell.
    pub(super) fn appended(&mut self, now: Now, id: OpId, result: io::Result<()>) {
        let outcome = self.storage.completed(id, result);
        self.cell.appended(now, outcome);
    }

    /// Returns the ranges of lost offsets if they have changed since the last call.
    pub(super) fn take_lost(&mut self) -> Option<&[LostRange]> {
        let replica = self.cell.replica();
        // The replica is removed before its log is deleted, and no further step may follow the deletion.
        let is_removed = matches!(replica.role(), Role::Offline(Offline::Deleted));
        let is_served = !self.cell.has_failed() && !is_removed && !self.storage.log.is_deleted();
        let lost = if is_served { replica.lost().ranges() } else { &[] };
        if lost == self.lost {
            return None;
        }
        self.lost = lost.to_vec();
        Some(&self.lost)
    }

    /// Builds a checkpoint of the producer state and leader epochs at the log end offset. Also saves a copy for
    /// truncations if one is due.
    pub(super) fn snapshot(&mut self) -> Option<open::Snapshot> {
        let replica = self.cell.replica();
        let producers = replica.producers_snapshot()?;
        let end = replica.log_end();
        let tail = open::Tail::of(&self.storage.log, end)?;
        let (start, epochs) = (replica.local_start(), replica.epochs().clone());
        let aborted = self.storage.log.save_aborted(replica.producers().aborted());
        let aborted = aborted.inspect_err(|error| tracing::warn!(%error, "a checkpoint was not stored; the next start reads more of the log")).ok()?;
        let snapshot = open::Snapshot { start, end, epochs, producers, tail, aborted };
        // A promoted leader drops the producers of the mirror's source before its log records the promotion.
        // Save no copy in between, because a truncation must restore those producers.
        if replica.producers().are_own() == is_promoted(self.storage.log.epoch_last()) {
            self.storage.producer_snapshots.offer(&self.storage.log, &snapshot, replica.high_watermark());
        }
        Some(snapshot)
    }

    /// Forces a new checkpoint, because the last checkpoint is outdated although the log has not grown.
    pub(super) const fn outdate_snapshot(&mut self) {
        self.snapshot_end = Offset(-1);
    }

    /// Returns whether the log end offset has changed since the last checkpoint, and records the current offset
    /// as checkpointed.
    pub(super) fn take_snapshot_due(&mut self) -> bool {
        let end = self.cell.replica().log_end();
        self.storage.roll_heeded();
        std::mem::replace(&mut self.snapshot_end, end) != end
    }
}

//! A partition's log on a simulated disk, and the log interface through which the partition's cell accesses it.
//!
//! A crash can happen between any two disk operations. After the crash every operation stays pending forever,
//! so nothing more is stored and no result leaves the node.

use super::store::SimLog;
use crate::direct::env::{Env, Hook};
use crate::direct::message::{CellDue, Due};
use highwater_core::batch::StampedBatch;
use highwater_core::cell::{Log, LogResult};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{CutReason, Producers};
use highwater_core::time::Now;

/// A partition's simulated log, with the state of its disk operations.
#[derive(Debug)]
pub(crate) struct Storage {
    pub(crate) id: TopicPartition,
    pub(crate) log: SimLog<StampedBatch>,
    /// The batch of a slow append that has not completed yet.
    owed: Option<StampedBatch>,
    /// The number of truncations and resets of the log. It invalidates a flush that started before a
    /// truncation, whose recorded end offset may be too high.
    truncations: u32,
    /// The instance id of the cell that owns this log. It prevents a late flush of a discarded log from
    /// counting for the replacement log.
    cell_number: u64,
    /// Whether a disk operation on this log has failed. Every later append and flush in this incarnation then
    /// fails too (ST-05, KIP-858).
    has_failed: bool,
}

/// Gives a partition's cell access to its simulated log and disk during one step.
#[derive(Debug)]
pub(crate) struct Disk<'a> {
    pub(crate) storage: &'a mut Storage,
    pub(crate) env: &'a mut Env,
}

impl Storage {
    pub(crate) const fn new(id: TopicPartition, cell_number: u64, log: SimLog<StampedBatch>) -> Self {
        Self { id, log, cell_number, owed: None, truncations: 0, has_failed: false }
    }

    /// Returns the end offset that the log will have once the pending append, if any, completes.
    pub(crate) fn next_end(&self) -> Offset {
        self.owed.as_ref().map_or(self.log.end(), |batch| batch.header.next_offset())
    }

    /// Whether a disk operation on this log has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }
}

impl Disk<'_> {
    /// Completes a slow append by writing its batch. Returns the new log end offset on success.
    pub(crate) fn append_comes_back(&mut self) -> LogResult<Offset> {
        self.storage.owed.take().map_or(LogResult::Owed, |batch| self.store(batch))
    }

    /// Completes a flush, and returns the offset up to which the log is durable. The result stays pending if
    /// the process has crashed, or if the log was truncated or replaced since the flush started.
    pub(crate) fn flushed(
        &mut self,
        through: Offset,
        cell_number: u64,
        truncations: u32,
    ) -> LogResult<Offset> {
        if std::mem::take(&mut self.env.disks[self.env.here.node].flush_fails) {
            self.env.tell(format_args!("a flush of {} fails", self.env.truth.name_of(self.storage.id)));
            self.env.hooks.push(Hook::Died { node: self.env.here.node });
            self.storage.has_failed = true;
        }
        if self.fails("flush") {
            return LogResult::Failed;
        }
        let is_same_log = (cell_number, truncations) == (self.storage.cell_number, self.storage.truncations);
        if !self.env.disk_operation() || !is_same_log {
            return LogResult::Owed;
        }
        self.storage.log.mark_flushed(through);
        LogResult::Done(self.storage.log.flushed().min(through))
    }

    /// Whether `operation` must fail, because a log failure is injected now or the log has failed earlier. The
    /// node keeps running without the log.
    fn fails(&mut self, operation: &str) -> bool {
        if !self.storage.has_failed && std::mem::take(&mut self.env.disks[self.env.here.node].log_fails) {
            self.storage.has_failed = true;
            let name = self.env.truth.name_of(self.storage.id);
            self.env.tell(format_args!("the log of {name} fails at its next {operation}"));
        }
        self.storage.has_failed
    }

    fn begin_append(&mut self, batch: StampedBatch) -> LogResult<Offset> {
        let Some(delay) = self.env.append_delay() else { return self.store(batch) };
        self.storage.owed = Some(batch);
        let due = CellDue::Appended { cell_number: self.storage.cell_number };
        self.env.plan(self.env.now + delay, Due::Cell(self.storage.id, due));
        LogResult::Owed
    }

    fn store(&mut self, batch: StampedBatch) -> LogResult<Offset> {
        if self.fails("append") {
            return LogResult::Failed;
        }
        if !self.env.disk_operation() {
            return LogResult::Owed;
        }
        let header = batch.header;
        self.forget_deleted_history();
        let chain = self.storage.log.append(batch);
        self.env.truth.placed(self.storage.id, &header, chain);
        LogResult::Done(self.storage.log.end())
    }

    /// If all records in the log lie before the true log start offset, replaces the log's prefix hash with that
    /// of the committed records. A leader keeps no epochs for deleted records, so it cannot tell a follower
    /// that their logs diverge there.
    fn forget_deleted_history(&mut self) {
        let end = self.storage.log.end();
        let known = self.env.truth.partitions.get_mut(&self.storage.id);
        if let Some(known) = known.filter(|known| end <= known.log_start)
            && let Some(chain) = known.chain_to_start_at(end)
        {
            self.storage.log.rebase(chain);
        }
    }

    /// Accounts for a truncation or reset of the log, and records `description` as a key event. Returns `false`
    /// if the process has crashed before the operation.
    fn cuts(&mut self, what: std::fmt::Arguments<'_>) -> bool {
        self.env.tell(what);
        let is_done = self.env.disk_operation();
        self.storage.truncations += u32::from(is_done);
        is_done
    }
}

impl Log for Disk<'_> {
    /// Appends batches up to and including the first that is slow or fails. A crash can happen between any two
    /// batches.
    fn append(&mut self, _now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>) {
        for (index, batch) in batches.iter().enumerate() {
            let outcome = self.begin_append(batch.clone());
            if !matches!(outcome, LogResult::Done(_)) {
                return (index + 1, outcome);
            }
        }
        (batches.len(), LogResult::Done(self.storage.log.end()))
    }

    fn truncate(
        &mut self,
        _now: Now,
        to: Offset,
        rebuilds_producers: bool,
        reason: CutReason,
    ) -> LogResult<(Offset, Option<Producers>)> {
        let name = self.env.truth.name_of(self.storage.id);
        if !self.cuts(format_args!("truncates {name} to {to}: {reason:?}")) {
            return LogResult::Owed;
        }
        let log = &mut self.storage.log;
        log.truncate(to);
        self.env.hooks.push(Hook::Truncated { node: self.env.here.node, partition: self.storage.id });
        LogResult::Done((log.end(), rebuilds_producers.then(|| log.scanned_producers())))
    }

    fn start_over(&mut self, _now: Now, at: Offset, reason: CutReason) -> LogResult<()> {
        let name = self.env.truth.name_of(self.storage.id);
        if !self.cuts(format_args!("resets the log of {name} to {at}: {reason:?}")) {
            return LogResult::Owed;
        }
        let partition = self.storage.id;
        let known = self.env.truth.partitions.get_mut(&partition);
        if known.as_ref().is_some_and(|known| !known.is_excused) {
            self.env.hooks.push(Hook::LeftDisk { node: self.env.here.node, partition, to: at });
        }
        self.storage.log.reset(at, known.and_then(|known| known.chain_to_start_at(at)));
        self.env.totals.tier.start_overs += u64::from(reason == CutReason::BehindStore);
        LogResult::Done(())
    }

    /// Advances the log start offset. The simulated disk persists the new offset at once, so a successful
    /// result is always `true`.
    fn advance_start(&mut self, _now: Now, to: Offset, _is_leader: bool) -> LogResult<bool> {
        if !self.env.disk_operation() {
            return LogResult::Owed;
        }
        // The append of the batch that contains the new start offset has failed.
        if self.storage.has_failed && to > self.storage.log.end() {
            return LogResult::Failed;
        }
        let partition = self.storage.id;
        if to > self.storage.log.start() {
            self.env.tell(format_args!("drops {} before {to}", self.env.truth.name_of(partition)));
            self.env.hooks.push(Hook::LeftDisk { node: self.env.here.node, partition, to });
        }
        self.storage.log.advance_start(to);
        self.forget_deleted_history();
        LogResult::Done(true)
    }

    fn flush(&mut self) {
        let Storage { id, cell_number, truncations, .. } = *self.storage;
        let due = CellDue::Flushed { through: self.storage.log.end(), cell_number, truncations };
        let at = self.env.now + self.env.flush_delay();
        self.env.plan(at, Due::Cell(id, due));
    }
}

//! A partition's log on a simulated disk, and the `PartitionLog` implementation through which the production
//! `PartitionCell` accesses it.
//!
//! A crash can happen between any two disk operations. After the crash every operation stays pending forever,
//! so nothing more is stored and no result leaves the node.

use super::sim_log::SimLog;
use crate::direct::env::{OracleHook, SimEnv};
use crate::direct::message::{CellTimer, NodeTimer};
use highwater_core::batch::StampedBatch;
use highwater_core::cell::{LogResult, PartitionLog};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{Producers, TruncationReason};
use highwater_core::time::Now;

/// A partition's simulated log, with the state of its disk operations.
#[derive(Debug)]
pub(crate) struct SimPartitionStorage {
    pub(crate) id: TopicPartition,
    pub(crate) log: SimLog<StampedBatch>,
    /// The batch of a slow append that has not completed yet.
    pending_append: Option<StampedBatch>,
    /// The number of truncations and resets of the log. It invalidates a flush that started before a
    /// truncation, whose recorded end offset may be too high.
    truncations: u32,
    /// The `instance_id` of the open replica that owns this log. It prevents a late flush of a discarded log
    /// from counting for the replacement log.
    cell_instance_id: u64,
    /// Whether a disk operation on this log has failed. Every later append and flush in this incarnation then
    /// fails too (ST-05, KIP-858).
    has_failed: bool,
}

/// Gives the production `PartitionCell` (a replica and its coordinators) access to its simulated log and disk
/// during one step.
#[derive(Debug)]
pub(crate) struct PartitionLogIo<'a> {
    pub(crate) storage: &'a mut SimPartitionStorage,
    pub(crate) env: &'a mut SimEnv,
}

impl SimPartitionStorage {
    pub(crate) const fn new(id: TopicPartition, cell_instance_id: u64, log: SimLog<StampedBatch>) -> Self {
        Self { id, log, cell_instance_id, pending_append: None, truncations: 0, has_failed: false }
    }

    /// Returns the end offset that the log will have once the pending append, if any, completes.
    pub(crate) fn end_after_pending_append(&self) -> Offset {
        self.pending_append.as_ref().map_or(self.log.end(), |batch| batch.header.next_offset())
    }

    /// Whether a disk operation on this log has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }
}

impl PartitionLogIo<'_> {
    /// Completes a slow append by writing its batch. Returns the new log end offset on success, and `Pending`
    /// if no append was pending or the process has crashed.
    pub(crate) fn complete_pending_append(&mut self) -> LogResult<Offset> {
        self.storage.pending_append.take().map_or(LogResult::Pending, |batch| self.write_batch(batch))
    }

    /// Completes a flush, and returns the offset up to which the log is durable. Returns `Failed` if a disk
    /// fault is injected or the log has failed earlier. Returns `Pending` if the process has crashed, or if the
    /// log was truncated or replaced since the flush started.
    pub(crate) fn complete_flush(
        &mut self,
        through: Offset,
        cell_instance_id: u64,
        truncations: u32,
    ) -> LogResult<Offset> {
        if std::mem::take(&mut self.env.disks[self.env.current_node.node].fail_next_flush) {
            self.env.record_key_event(format_args!(
                "a flush of {} fails",
                self.env.oracle_state.name_of(self.storage.id)
            ));
            self.env.hooks.push(OracleHook::Crashed { node: self.env.current_node.node });
            self.storage.has_failed = true;
        }
        if self.should_fail("flush") {
            return LogResult::Failed;
        }
        let is_same_log =
            (cell_instance_id, truncations) == (self.storage.cell_instance_id, self.storage.truncations);
        if !self.env.try_disk_operation() || !is_same_log {
            return LogResult::Pending;
        }
        self.storage.log.mark_flushed(through);
        LogResult::Done(self.storage.log.flushed().min(through))
    }

    /// Whether `operation` must fail, because a log failure is injected now or the log has failed earlier. The
    /// node keeps running without the log.
    fn should_fail(&mut self, operation: &str) -> bool {
        if !self.storage.has_failed
            && std::mem::take(&mut self.env.disks[self.env.current_node.node].fail_next_log_write)
        {
            self.storage.has_failed = true;
            let name = self.env.oracle_state.name_of(self.storage.id);
            self.env.record_key_event(format_args!("the log of {name} fails at its next {operation}"));
        }
        self.storage.has_failed
    }

    fn start_append(&mut self, batch: StampedBatch) -> LogResult<Offset> {
        let Some(delay) = self.env.append_delay() else { return self.write_batch(batch) };
        self.storage.pending_append = Some(batch);
        let timer = CellTimer::Appended { cell_number: self.storage.cell_instance_id };
        self.env.schedule(self.env.now + delay, NodeTimer::Cell(self.storage.id, timer));
        LogResult::Pending
    }

    fn write_batch(&mut self, batch: StampedBatch) -> LogResult<Offset> {
        if self.should_fail("append") {
            return LogResult::Failed;
        }
        if !self.env.try_disk_operation() {
            return LogResult::Pending;
        }
        let header = batch.header;
        self.adopt_committed_hash();
        let prefix_hash = self.storage.log.append(batch);
        self.env.oracle_state.record_append(self.storage.id, &header, prefix_hash);
        LogResult::Done(self.storage.log.end())
    }

    /// Prevents the oracles from reporting a divergence among deleted records. They compare logs by a running
    /// hash over the batches. If this log contains only records that replicas are allowed to have deleted, its
    /// hash is replaced by that of the committed records.
    ///
    /// Such a divergence is no violation: a leader keeps no epochs for deleted records, so it cannot report to
    /// a follower that their logs diverge there.
    fn adopt_committed_hash(&mut self) {
        let end = self.storage.log.end();
        let partition_model = self.env.oracle_state.partitions.get_mut(&self.storage.id);
        if let Some(partition_model) =
            partition_model.filter(|partition_model| end <= partition_model.log_start)
            && let Some(prefix_hash) = partition_model.prefix_hash_for_reset(end)
        {
            self.storage.log.set_end_hash(prefix_hash);
        }
    }

    /// Counts a truncation or reset of the log, which invalidates flushes in flight, and records `description`
    /// in the trace. Returns `false` if the process has crashed before the operation, which must then be
    /// skipped.
    fn try_truncation(&mut self, description: std::fmt::Arguments<'_>) -> bool {
        self.env.record_key_event(description);
        let is_done = self.env.try_disk_operation();
        self.storage.truncations += u32::from(is_done);
        is_done
    }
}

impl PartitionLog for PartitionLogIo<'_> {
    /// Appends `batches` in order, and stops after the first whose write is slow or fails. Returns the number
    /// of batches attempted, including that one, and the result of the last write: on success, the new log end
    /// offset. A crash can happen between any two batches.
    fn append(&mut self, _now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>) {
        for (index, batch) in batches.iter().enumerate() {
            let outcome = self.start_append(batch.clone());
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
        reason: TruncationReason,
    ) -> LogResult<(Offset, Option<Producers>)> {
        let name = self.env.oracle_state.name_of(self.storage.id);
        if !self.try_truncation(format_args!("truncates {name} to {to}: {reason:?}")) {
            return LogResult::Pending;
        }
        let log = &mut self.storage.log;
        log.truncate(to);
        self.env
            .hooks
            .push(OracleHook::Truncated { node: self.env.current_node.node, partition: self.storage.id });
        LogResult::Done((log.end(), rebuilds_producers.then(|| log.scanned_producers())))
    }

    fn reset(&mut self, _now: Now, at: Offset, reason: TruncationReason) -> LogResult<()> {
        let name = self.env.oracle_state.name_of(self.storage.id);
        if !self.try_truncation(format_args!("resets the log of {name} to {at}: {reason:?}")) {
            return LogResult::Pending;
        }
        let partition = self.storage.id;
        let partition_model = self.env.oracle_state.partitions.get_mut(&partition);
        if partition_model.as_ref().is_some_and(|partition_model| !partition_model.may_lose_records) {
            self.env.hooks.push(OracleHook::LocalRecordsDeleted {
                node: self.env.current_node.node,
                partition,
                to: at,
            });
        }
        self.storage
            .log
            .reset(at, partition_model.and_then(|partition_model| partition_model.prefix_hash_for_reset(at)));
        self.env.totals.tier.restarts_from_store += u64::from(reason == TruncationReason::BehindStore);
        LogResult::Done(())
    }

    /// Advances the log start offset to `to`. A successful result reports whether the new offset is already
    /// durable. That is always `true`, because the simulated disk persists it at once.
    fn advance_start(&mut self, _now: Now, to: Offset, _is_leader: bool) -> LogResult<bool> {
        if !self.env.try_disk_operation() {
            return LogResult::Pending;
        }
        // The append of the batch that contains the new start offset has failed.
        if self.storage.has_failed && to > self.storage.log.end() {
            return LogResult::Failed;
        }
        let partition = self.storage.id;
        if to > self.storage.log.start() {
            self.env.record_key_event(format_args!(
                "drops {} before {to}",
                self.env.oracle_state.name_of(partition)
            ));
            self.env.hooks.push(OracleHook::LocalRecordsDeleted {
                node: self.env.current_node.node,
                partition,
                to,
            });
        }
        self.storage.log.advance_start(to);
        self.adopt_committed_hash();
        LogResult::Done(true)
    }

    fn flush(&mut self) {
        let SimPartitionStorage { id, cell_instance_id, truncations, .. } = *self.storage;
        let timer = CellTimer::Flushed {
            through: self.storage.log.end(),
            cell_number: cell_instance_id,
            truncations,
        };
        let at = self.env.now + self.env.flush_delay();
        self.env.schedule(at, NodeTimer::Cell(id, timer));
    }
}

//! Handles damaged records in a partition's log. The first reader detects the damage, the replica decides how
//! to react, and the operator gets a log message.
//!
//! ```text
//!  checksum error ──▶ re-read under the lock ── intact ──▶ the reader retries
//!                           └── damaged ──▶ Damaged input ──▶ another replica takes over, or the offsets are lost
//! ```

use super::{OFFLINE, Partition};
use crate::storage::log::{Corruption, Log, LogDamage, LogError, ReadPlan};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::planted;
use highwater_core::replica::{Isolation, LostOffsets, ReplicaInput};
use highwater_protocol::ErrorCode;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of attempts at one read. A read is retried after suspected damage, and each retry may
/// find further damage.
const READ_ATTEMPTS_MAX: usize = 4;

impl Partition {
    /// Calls `read`, which reads the log, and calls it again if it finds corrupt data. Before each retry, the
    /// partition verifies and reports the damage. The retry skips the damaged range, unless the log was taken
    /// out of service so that another replica takes over.
    ///
    /// Returns KAFKA_STORAGE_ERROR after `READ_ATTEMPTS_MAX` attempts. Converts any other `LogError` into an
    /// error code, and returns an `ErrorCode` from `read` unchanged.
    pub(super) fn read_with_retry<T>(
        &self,
        read: impl Fn() -> Result<Result<T, LogError>, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        for _ in 0..READ_ATTEMPTS_MAX {
            match read()? {
                Ok(value) => return Ok(value),
                Err(LogError::Corrupt(suspect)) => self.verify_corruption(&suspect),
                Err(error) => return Err(self.storage_error(&error)),
            }
        }
        Err(OFFLINE)
    }

    /// Converts a log read error into the error code for the reader. Reports damage, so that the reader's next
    /// attempt skips the damaged range.
    pub(crate) fn handle_read_error(&self, error: &LogError) -> ErrorCode {
        match error {
            LogError::Corrupt(suspect) => {
                self.verify_corruption(suspect);
                OFFLINE
            }
            error => self.storage_error(error),
        }
    }

    fn storage_error(&self, error: &LogError) -> ErrorCode {
        if let LogError::OutOfRange { .. } = error {
            return ErrorCode::OffsetOutOfRange;
        }
        tracing::error!(topic = %self.topic, partition = self.id.partition.0, %error, "reading the log failed");
        OFFLINE
    }

    /// Rereads the part of the log that a reader found corrupt, and reports the damage if it is confirmed. If
    /// another replica can supply the records, this log is taken out of service and fetched again. Otherwise
    /// the damaged offsets count as lost.
    pub(crate) fn verify_corruption(&self, suspect: &Corruption) {
        // A partition that has panicked serves nothing, so the error can be ignored.
        let _ = self.step(|state, now| {
            if state.cell.has_failed() {
                return;
            }
            let Some(damage) = state.storage.log.confirm_damage(suspect) else { return };
            state.cell.handle_input(now, ReplicaInput::Damaged(damage.offsets()));
            if state.cell.is_damaged() {
                state.storage.log.retire(&damage.to_string());
            }
            self.report_damage(&damage, state.cell.is_damaged());
        });
    }

    /// Takes a log with damaged records out of service, and logs a warning. Called once another replica that
    /// has those records is available, from which the log is then fetched again.
    pub(super) fn retire_damaged_log(&self, log: &mut Log) {
        log.retire("records are damaged");
        tracing::warn!(
            topic = %self.topic, partition = self.id.partition.0,
            "another replica has the records that are damaged on this disk: it takes over, and the log is fetched again"
        );
    }

    /// Counts and logs damaged records for the operator. `is_replaced` is `true` if another replica takes over,
    /// and `false` if the records are lost.
    pub(crate) fn report_damage(&self, damage: &LogDamage, is_replaced: bool) {
        self.shell.integrity.damaged_ranges.fetch_add(1, Relaxed);
        let LogDamage { corruption: Corruption { path, position, offset, cause }, next_offset } = damage;
        let (topic, partition) = (&self.topic, self.id.partition.0);
        let (file, first, last) = (path.display(), offset.0, next_offset.0 - 1);
        if is_replaced {
            tracing::error!(
                %topic, partition, %file, position, first, last, %cause,
                "records are damaged on this disk; another replica takes over, and the log is fetched again"
            );
        } else {
            tracing::error!(
                %topic, partition, %file, position, first, last, %cause,
                "records are damaged, and no other replica in sync has them: offsets {first} to {last} cannot be read from this \
                 disk. Consumers of a tiered topic that is not compacted receive the uploaded ones from the object store. Otherwise, \
                 if the store has them, `highwater restore --topic TOPIC --as NEW` restores them. To repair the log, stop the node \
                 and put the intact file back. The other records are intact, and new \
                 records are accepted. A follower cannot copy past the damage, so it stays out of sync until retention or \
                 `highwater topic trim` deletes the records up to there. If no intact record follows the damage when the node next \
                 starts, the partition stays offline"
            );
        }
    }

    /// Whether a replica that is not in sync may still have the record at `offset`, which is damaged here.
    pub(crate) fn may_have_other_copy(&self, offset: Offset) -> bool {
        self.with_replica_and_log(|replica, _| replica.may_have_other_copy(offset)).unwrap_or(true)
    }

    /// If the record at `offset` is lost on disk or undecided, or a read from the object store has just found it
    /// damaged or lost, returns the next readable offset. Otherwise returns `None`.
    pub(crate) fn readable_from(&self, offset: Offset) -> Option<Offset> {
        let lost = self.with_replica_and_log(|replica, _| {
            let is_read_from_store = replica.store_fallback_end(offset, Isolation::ReadCommitted).is_some();
            if is_read_from_store {
                None
            } else {
                replica.unreadable_range_at(offset, Isolation::ReadCommitted)
            }
        });
        let lost = lost.ok()?;
        let on_disk = lost.map(|lost| planted!(ReadableBehindDamage, lost.next.plus(1), lost.next));
        on_disk.or_else(|| self.shell.cold.with_reads(|reads, _| reads.next_readable_offset(self.id, offset)))
    }

    /// Whether the log has failed because the disk was full.
    pub(crate) fn has_failed_on_full_disk(&self) -> bool {
        self.with_log(|log| log.is_poisoned_by_full_disk()).unwrap_or(false)
    }

    /// Whether the controller may have elected another leader without this node knowing yet. That requires that
    /// this replica is the leader, that the ISR has another member, and that the node's disk is stalled in a
    /// cluster that supports reports of such stalls.
    pub(crate) fn may_have_lost_leadership(&self) -> bool {
        self.spare_space.in_flight_ops().is_stalling_node()
            && self.replication_stats().is_some_and(|stats| stats.isr > 1)
    }

    /// Returns the reason why the damaged log was taken out of service, or a generic text if none was recorded.
    pub(super) fn damage_reason(&self) -> String {
        let reason = self.with_log(|log| log.poison_cause().map(str::to_owned)).ok().flatten();
        reason.unwrap_or_else(|| "records are damaged".to_owned())
    }

    /// Determines which bytes of the log to read next, from `offset` up to at most `end`, while the partition's
    /// coordinators load their state. If the next records were lost to disk damage, logs an error, advances
    /// `offset` past them and returns `None`. Returns a plan of zero bytes if nothing can be read for another
    /// reason.
    pub(super) fn plan_load(
        &self,
        offset: &mut Offset,
        end: Offset,
    ) -> Result<Option<ReadPlan>, Box<dyn std::error::Error>> {
        let plan = self.read_with_retry(|| {
            self.with_replica_and_log(|replica, log| {
                // The plan is empty if `offset` itself is unreadable.
                let lost = replica.first_unreadable_range(*offset, Isolation::ReadCommitted);
                log.read(*offset, log.config().step_bytes, lost.map_or(end, |lost| lost.first.min(end)), true)
            })
            .map(|plan| plan.and_then(|plan| plan.check().map(|()| plan)))
            .map_err(ErrorCode::from)
        });
        let plan =
            plan.map_err(|code| format!("the log cannot be read at offset {offset}: {}", code.name()))?;
        if plan.bytes > 0 {
            return Ok(Some(plan));
        }
        let lost = self.with_replica_and_log(|replica, _| {
            replica.first_unreadable_range(*offset, Isolation::ReadCommitted)
        })?;
        let Some(lost) = lost else { return Ok(Some(ReadPlan::default())) };
        tracing::error!(
            topic = %self.topic, partition = self.id.partition.0, first = lost.first.0, last = lost.next.0 - 1,
            "the offsets, schemas or other coordinator state in these records are lost: the records are damaged on disk, and \
             no other replica in sync has them"
        );
        *offset = planted!(LoadBehindDamage, end, lost.next);
        Ok(None)
    }
}

/// Logs an error if the replay of a log has left batches `undecided`.
pub(super) fn report_undecided(topic: &str, id: TopicPartition, undecided: &LostOffsets) {
    let (Some(oldest), Some(newest)) = (undecided.ranges().first(), undecided.ranges().last()) else {
        return;
    };
    let first = oldest.first.0;
    let last = newest.next.0 - 1;
    tracing::error!(
        %topic, partition = id.partition.0, first, last,
        "the outcome of transactions with records between offsets {first} and {last} is unknown, because their markers may be \
         among the damaged records. Unless the object store serves them, a read_committed consumer gets CORRUPT_MESSAGE at \
         those transactions, and a read_uncommitted consumer can still read them. To recover the outcome, stop the node and put the intact segment files back"
    );
}

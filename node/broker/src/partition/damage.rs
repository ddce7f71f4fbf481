//! Handles damaged records in a partition's log. The first reader detects the damage, the replica decides how
//! to react, and the operator gets a log message.
//!
//! ```text
//!  checksum error ──▶ re-read under the lock ── intact ──▶ the reader retries
//!                           └── damaged ──▶ Damaged input ──▶ another replica takes over, or the offsets are lost
//! ```

use super::{OFFLINE, Partition};
use crate::storage::log::{Corruption, Damage, Log, LogError, ReadPlan};
use highwater_core::ids::Offset;
use highwater_core::planted;
use highwater_core::replica::{Input, LostRange};
use highwater_protocol::ErrorCode;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of attempts at one read. A read is retried after suspected damage, and each retry may
/// find further damage.
const READS_MAX: usize = 4;

impl Partition {
    /// Calls `read`, and retries after reporting any damage that it finds. If the replica stays in service, the
    /// retry skips the damaged range.
    pub(super) fn reading<T>(
        &self,
        read: impl Fn() -> Result<Result<T, LogError>, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        for _ in 0..READS_MAX {
            match read()? {
                Ok(found) => return Ok(found),
                Err(LogError::Corrupt(suspect)) => self.examine(&suspect),
                Err(error) => return Err(self.storage_error(&error)),
            }
        }
        Err(OFFLINE)
    }

    /// Converts a log read error into the error code for the reader. Reports damage, so that the reader's next
    /// attempt skips the damaged range.
    pub(crate) fn read_failed(&self, error: &LogError) -> ErrorCode {
        match error {
            LogError::Corrupt(suspect) => {
                self.examine(suspect);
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

    /// Makes the log re-read a suspected corruption. If the damage is confirmed, the replica decides whether
    /// another replica takes over.
    pub(crate) fn examine(&self, suspect: &Corruption) {
        // A cell that has panicked serves nothing, so the error can be ignored.
        let _ = self.step(|state, now| {
            if state.cell.has_failed() {
                return;
            }
            let Some(damage) = state.storage.log.examine(suspect) else { return };
            let range = LostRange { first: damage.found.offset, next: damage.next };
            state.cell.input(now, Input::Damaged(range));
            if state.cell.is_damaged() {
                state.storage.log.retire(&damage.to_string());
            }
            self.tell_damage(&damage, state.cell.is_damaged());
        });
    }

    /// Retires a log with lost records once another replica that has those records is available. The log is
    /// then fetched again from that replica.
    pub(super) fn gives_way(&self, log: &mut Log) {
        log.retire("records are damaged");
        tracing::warn!(
            topic = %self.topic, partition = self.id.partition.0,
            "another replica has the records that are damaged on this disk: it takes over, and the log is fetched again"
        );
    }

    /// Counts and logs damaged records for the operator. `is_replaced` says whether another replica takes over.
    pub(crate) fn tell_damage(&self, damage: &Damage, is_replaced: bool) {
        self.shell.integrity.damages.fetch_add(1, Relaxed);
        let Damage { found: Corruption { path, position, offset, cause }, next } = damage;
        let (topic, partition) = (&self.topic, self.id.partition.0);
        let (file, first, last) = (path.display(), offset.0, next.0 - 1);
        if is_replaced {
            tracing::error!(
                %topic, partition, %file, position, first, last, %cause,
                "records are damaged on this disk; another replica takes over, and the log is fetched again"
            );
        } else {
            tracing::error!(
                %topic, partition, %file, position, first, last, %cause,
                "records are damaged, and no other replica in sync has them: offsets {first} to {last} cannot be read. \
                 All other offsets are readable, and new records are accepted. If they were uploaded to an object store, `highwater restore --topic \
                 TOPIC --as NEW` restores them"
            );
        }
    }

    /// If the record at `offset` is lost on disk or damaged in the object store, returns the next readable
    /// offset. Otherwise returns `None`.
    pub(crate) fn readable_from(&self, offset: Offset) -> Option<Offset> {
        let lost = self.with_machines(|replica, _| replica.lost().range_with(offset)).ok()?;
        let on_disk = lost.map(|lost| planted!(ReadableBehindDamage, lost.next.plus(1), lost.next));
        on_disk.or_else(|| self.shell.cold.with(|reads, _| reads.readable_from(self.id, offset)))
    }

    /// Whether the log has failed because the disk was full.
    pub(crate) fn lacked_room(&self) -> bool {
        self.with_log(|log| log.lacked_room()).unwrap_or(false)
    }

    /// Whether the controller may have elected another leader because this node's disk is stalled, without this
    /// node knowing yet.
    pub(crate) fn may_be_replaced(&self) -> bool {
        self.room.waits().holds_up_node() && self.leader_view().is_some_and(|leader| leader.isr > 1)
    }

    /// Returns the reason why the damaged log was retired.
    pub(super) fn damage_told(&self) -> String {
        let told = self.with_log(|log| log.poisoned().map(str::to_owned)).ok().flatten();
        told.unwrap_or_else(|| "records are damaged".to_owned())
    }

    /// Plans the next read of the log for loading the partition's coordinators. Returns `None` if the records
    /// at `offset` are lost, after advancing `offset` past them.
    pub(super) fn plan_load(
        &self,
        at: &mut Offset,
        end: Offset,
    ) -> Result<Option<ReadPlan>, Box<dyn std::error::Error>> {
        let plan = self.reading(|| {
            self.with_machines(|replica, log| {
                if replica.lost().range_with(*at).is_some() {
                    return Ok(None);
                }
                let gap = replica.lost().ranges().iter().map(|lost| lost.first).find(|first| first > at);
                log.read(*at, log.config().step_bytes, gap.unwrap_or(end).min(end), true).map(Some)
            })
            .map(|plan| plan.and_then(|plan| plan.iter().try_for_each(ReadPlan::check).map(|()| plan)))
            .map_err(ErrorCode::from)
        });
        let plan = plan.map_err(|code| format!("the log cannot be read at offset {at}: {}", code.name()))?;
        if let Some(plan) = plan.filter(|plan| plan.bytes > 0) {
            return Ok(Some(plan));
        }
        let lost = self.with_machines(|replica, _| {
            replica.lost().ranges().iter().copied().find(|lost| lost.next > *at)
        })?;
        let Some(lost) = lost else { return Ok(Some(ReadPlan::default())) };
        tracing::error!(
            topic = %self.topic, partition = self.id.partition.0, first = lost.first.0, last = lost.next.0 - 1,
            "committed offsets or other group state in these records are lost: the records are damaged on disk, and no other \
             replica in sync has them"
        );
        *at = planted!(LoadBehindDamage, end, lost.next);
        Ok(None)
    }
}

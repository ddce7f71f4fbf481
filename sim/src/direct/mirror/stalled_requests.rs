//! Simulates a copier whose thread stalls between reading a log's position and taking the cell's lock.
//!
//! A node replaces its copier when the mirror's definition changes, and the old task runs on until its next
//! await. Both then plan the same request, and the old one can arrive after the log has changed. The leader must
//! ignore it (O77).

use crate::direct::queue::{SECOND, SimTime};
use crate::shared::rng::Rng;
use highwater_core::ids::TopicPartition;
use highwater_core::replica::{CopyChange, CopyPosition, CopyRequest};
use highwater_mirror::copy::TargetLogs;

/// The longest time for which a request stalls.
const STALL_MAX: SimTime = 5 * SECOND;

#[derive(Debug)]
struct StalledRequest {
    partition: TopicPartition,
    request: CopyRequest,
    due_at: SimTime,
}

/// The stalled duplicates of one process's requests to its logs.
#[derive(Debug, Default)]
pub(super) struct StalledRequests(Vec<StalledRequest>);

impl StalledRequest {
    const fn is_truncation(&self) -> bool {
        matches!(self.request.change, CopyChange::Truncate(_))
    }

    fn has_same_position(&self, log: CopyPosition) -> bool {
        self.request.leader_epoch == log.leader_epoch && self.request.end == log.end
    }

    /// Whether this is a truncation, and the log has since grown back to the same end with other batches.
    fn has_log_regrown(&self, log: CopyPosition) -> bool {
        self.is_truncation() && self.has_same_position(log) && log.last_epoch == log.leader_epoch
    }
}

impl StalledRequests {
    /// Retains a duplicate of each truncation in `applied`, and of a few other requests.
    pub(super) fn duplicate_some(
        &mut self,
        rng: &mut Rng,
        now: SimTime,
        applied: Vec<(TopicPartition, CopyRequest)>,
    ) {
        for (partition, request) in applied {
            let stalled = StalledRequest { partition, request, due_at: now + rng.below(STALL_MAX) };
            if stalled.is_truncation() || rng.happens(20) {
                self.0.push(stalled);
            }
        }
    }

    /// Applies the obsolete requests whose time has come. A truncation also arrives as soon as the log has its
    /// old end again, which is the worst moment. Describes the first request that changed a log.
    pub(super) fn deliver_due(&mut self, now: SimTime, logs: &dyn TargetLogs) -> Option<String> {
        let is_due = |stalled: &mut StalledRequest| {
            now >= stalled.due_at
                || logs.position(stalled.partition).is_some_and(|log| stalled.has_log_regrown(log))
        };
        for stalled in Vec::from_iter(self.0.extract_if(.., is_due)) {
            let Some(before) = logs.position(stalled.partition) else { continue };
            if stalled.has_same_position(before) && !stalled.has_log_regrown(before) {
                continue;
            }
            logs.apply(stalled.partition, stalled.request.clone());
            let after = logs.position(stalled.partition);
            if after.is_some_and(|after| after.start != before.start || after.end != before.end) {
                return Some(format!(
                    "{stalled:?} is obsolete, but changed the log from {before:?} to {after:?}"
                ));
            }
        }
        None
    }
}

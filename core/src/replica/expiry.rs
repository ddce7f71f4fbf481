//! Time-based expiry on a replica: record retention and the expiry of idle producers.
//!
//! Only a leader acts on its own clock. A follower that did so would stay in the ISR without the state that it
//! had deleted, and might later become the leader.

use super::{OfflineReason, Replica, ReplicaEffect, ReplicaRole};
use crate::guard;
use crate::ids::Offset;
use crate::machine::Outbox;
use crate::time::Now;

impl Replica {
    /// Advances the log start offset to `log_start`, as retention requests, on a leader or on a replica whose
    /// storage has failed. Other replicas ignore the request; a follower adopts its leader's log start instead.
    pub(super) fn apply_retention(&mut self, log_start: Offset, out: &mut Outbox<ReplicaEffect>) {
        // A failed log no longer follows a leader, and may be the reason why the disk is full.
        let applies_own_retention =
            matches!(self.role, ReplicaRole::Leader(_) | ReplicaRole::Offline(OfflineReason::Storage));
        if guard!(RetentionOnLeader, applies_own_retention) {
            self.advance_log_start(log_start, out);
        }
    }

    /// Removes the state of idle producers, and schedules the next check if any remain. Unless this replica is
    /// the leader, the current time is capped at the newest producer timestamp in the log, so that a fast local
    /// clock cannot expire state that the leader still has.
    pub(super) fn expire_producers(&mut self, now: Now) {
        let mut time = now.wall;
        if self.leader_epoch().is_none() {
            let newest = self.producers.iter().map(|(_, producer)| producer.last_timestamp).max();
            time = newest.map_or(time, |newest| newest.min(time));
        }
        self.producers.expire(time, self.settings.producer_expiration_ms);
        let next = now.mono + self.settings.producer_check_interval;
        self.producers_expire_at = (!self.producers.is_empty()).then_some(next);
    }
}

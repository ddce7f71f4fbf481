//! What a replica gives up because it is old: records and producers.
//!
//! Only a leader goes by its clock. A follower that did would stay in sync without what it had deleted, and might lead later.

use super::{Effect, Offline, Replica, Role};
use crate::guard;
use crate::ids::Offset;
use crate::machine::Outbox;
use crate::time::Now;

impl Replica {
    /// Moves the log start as retention asks. A follower takes its leader's log start instead.
    pub(super) fn retain(&mut self, log_start: Offset, out: &mut Outbox<Effect>) {
        // A failed log hears no leader any more, and may be what fills the disk.
        let decides_itself = matches!(self.role, Role::Leader(_) | Role::Offline(Offline::Storage));
        if guard!(RetentionOnLeader, decides_itself) {
            self.advance_log_start(log_start, out);
        }
    }

    /// Forgets silent producers. For a follower, time passes only as far as the batches of other producers show.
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

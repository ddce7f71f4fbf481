//! An upload that somebody waits for, and why it may fall short.

use super::{LocalLog, first_pending};
use highwater_core::ids::Offset;
use highwater_core::replica::Replica;
use highwater_core::tier::ObjectId;
use serde::{Deserialize, Serialize};

/// An upload that somebody waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The records before this offset are to be in the store.
    pub until: Offset,
    /// Whether an open transaction begins there, with committed records behind it.
    pub is_held_back: bool,
    /// The list that is to be replaced by an upload of the whole log.
    pub replaces: Option<ObjectId>,
    /// Whether records that the disk lacks may go with that list.
    pub gives_up_cold: bool,
}

/// What a replica cannot do for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortfall {
    /// Records wait behind an open transaction.
    OpenTransaction,
    /// The list stays, because it names records that the disk lacks.
    DiskLacksRecords,
}

impl Request {
    /// For all that this replica can upload now.
    pub fn of(replica: &Replica) -> Self {
        let until = replica.last_stable_offset();
        Self { until, is_held_back: until < replica.high_watermark(), ..Self::default() }
    }

    /// Whether a replica has done what it can.
    pub fn is_met(&self, replica: &Replica, log: &dyn LocalLog) -> bool {
        if replica.leader_epoch().is_none() {
            return true;
        }
        if self.finds_list(replica) {
            // New records may not be able to join a broken list, so nobody waits for them.
            return !self.gives_up_cold && !has_all_uploaded_records(replica);
        }
        let from = first_pending(replica);
        from >= self.until || log.bytes_from(from) <= log.bytes_from(self.until)
    }

    /// What is left undone of a request that is met.
    pub fn shortfall(&self, replica: &Replica) -> Option<Shortfall> {
        if self.finds_list(replica) && replica.leader_epoch().is_some() {
            Some(Shortfall::DiskLacksRecords)
        } else {
            self.is_held_back.then_some(Shortfall::OpenTransaction)
        }
    }

    /// Whether the pointer still has the list that is to be replaced.
    fn finds_list(&self, replica: &Replica) -> bool {
        self.replaces.is_some() && self.replaces == replica.pointer().list
    }

    /// Both at once.
    #[must_use]
    pub fn and(self, later: Self) -> Self {
        let with_list = if later.replaces.is_some() { later } else { self };
        Self { until: self.until.max(later.until), ..with_list }
    }
}

/// Whether an upload of the whole log would have every record that the store should have now.
pub(super) fn has_all_uploaded_records(replica: &Replica) -> bool {
    replica.log_start() == replica.local_start() && !has_hole_from(replica, replica.log_start())
}

/// Whether the disk has lost uploaded records at this offset or behind it.
pub(super) fn has_hole_from(replica: &Replica, from: Offset) -> bool {
    replica.lost().ranges().iter().any(|lost| lost.next > from && lost.first < replica.pointer().end)
}

//! Measures how long each node has been down.
//!
//! Every voter measures for itself, because broker sessions restart with each active controller and might never
//! reach the healing delay. Only the monotonic clock is used, so a wrong wall clock starts no move. Nothing is
//! persisted: a restarted voter counts from zero, which can only postpone healing.

use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::{BrokerState, MetadataImage, Record};
use crate::sorted::SortedMap;
use crate::time::Instant;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
struct Absence {
    since: Instant,
    /// The last epoch in which the broker was active. A change reveals a return that a snapshot has skipped.
    last_active_epoch: Option<BrokerEpoch>,
}

/// The nodes that the local node believes to be down, and since when.
#[derive(Clone, Debug, Default)]
pub struct Downtimes {
    absences: SortedMap<BrokerId, Absence>,
}

impl Downtimes {
    /// Updates the registered brokers from committed metadata. `records` are those that led to `image`, if the
    /// caller has them; they reveal a broker that returned and was fenced again in between.
    pub fn observe(&mut self, now: Instant, image: &MetadataImage, records: &[Record]) {
        for record in records {
            if let Record::BrokerChange { id, state: BrokerState::Active, .. } = record {
                self.mark_up(*id);
            }
        }
        for (id, registration) in image.brokers() {
            let last_active_epoch = image.last_active_epoch(id);
            if registration.is_active() {
                self.mark_up(id);
            } else if self.absences.get(&id).is_none_or(|known| known.last_active_epoch != last_active_epoch)
            {
                self.absences.insert(id, Absence { since: now, last_active_epoch });
            }
        }
    }

    /// Starts to count for a node that has no broker registration, unless it is already counted.
    pub fn mark_down(&mut self, now: Instant, node: BrokerId) {
        self.absences.entry(node).or_insert(Absence { since: now, last_active_epoch: None });
    }

    /// Ends a node's downtime.
    pub fn mark_up(&mut self, node: BrokerId) {
        self.absences.remove(&node);
    }

    /// Returns how long `node` has been down at least, or `None` if it is not known to be down.
    pub fn down_for(&self, now: Instant, node: BrokerId) -> Option<Duration> {
        self.absences.get(&node).map(|absence| now.since(absence.since))
    }
}

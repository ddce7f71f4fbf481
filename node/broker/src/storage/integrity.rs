//! What is known of the health of the records on this node's disks: for metrics, health checks and reports.

use highwater_core::ids::TopicPartition;
use highwater_core::replica::LostRange;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Timestamp;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// Running totals, and the records that are lost.
#[derive(Debug, Default)]
pub struct Integrity {
    /// Damaged stretches that readers of any kind found in logs.
    pub damages: AtomicU64,
    /// Bytes of finished segments that were read again in the background.
    pub scrubbed_bytes: AtomicU64,
    /// When all finished segments had last been read again, in milliseconds; 0 for never.
    scrubbed_at: AtomicI64,
    lost: Mutex<SortedMap<TopicPartition, Vec<LostRange>>>,
}

impl Integrity {
    /// These offsets of a partition cannot be read here; none if all can.
    pub(crate) fn lost_are(&self, partition: TopicPartition, ranges: &[LostRange]) {
        if ranges.is_empty() {
            self.lost.lock().remove(&partition);
        } else {
            self.lost.lock().insert(partition, ranges.to_vec());
        }
    }

    /// The partitions of which records are lost, with their offsets.
    pub fn lost(&self) -> Vec<(TopicPartition, Vec<LostRange>)> {
        self.lost.lock().iter().map(|(partition, ranges)| (*partition, ranges.clone())).collect()
    }

    /// A pass over all finished segments has ended.
    pub(crate) fn pass_ended(&self, at: Timestamp) {
        self.scrubbed_at.store(at.0, Relaxed);
    }

    /// When the last full pass over all finished segments ended.
    pub fn last_pass(&self) -> Option<Timestamp> {
        Some(self.scrubbed_at.load(Relaxed)).filter(|at| *at > 0).map(Timestamp)
    }
}

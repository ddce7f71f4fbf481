//! Statistics on the integrity of the records on this node's disks, for metrics, health checks and reports.

use highwater_core::ids::TopicPartition;
use highwater_core::replica::LostRange;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// A node's counters of log damage and scrubbing, and the offset ranges that are lost in each partition.
#[derive(Debug, Default)]
pub struct IntegrityStats {
    /// The number of times that this node has found damage in a log. It counts each damaged range, each missing
    /// tail, each log that is too corrupt to open, and each repair of the metadata log.
    pub damaged_ranges: AtomicU64,
    /// The number of bytes of sealed segments that the background scrubber has verified.
    pub scrubbed_bytes: AtomicU64,
    /// The time at which the scrubber last completed a pass over all sealed segments, in Unix milliseconds. 0
    /// if it never has.
    scrubbed_at: AtomicI64,
    lost_ranges: Mutex<SortedMap<TopicPartition, Vec<LostRange>>>,
}

impl IntegrityStats {
    /// Replaces the offset ranges of `partition` that are unreadable on this node. An empty slice means that
    /// nothing is lost.
    pub(crate) fn set_lost_ranges(&self, partition: TopicPartition, ranges: &[LostRange]) {
        if ranges.is_empty() {
            self.lost_ranges.lock().remove(&partition);
        } else {
            self.lost_ranges.lock().insert(partition, ranges.to_vec());
        }
    }

    /// Returns each partition that has lost records, with the lost offset ranges.
    pub fn lost_ranges(&self) -> Vec<(TopicPartition, Vec<LostRange>)> {
        self.lost_ranges.lock().iter().map(|(partition, ranges)| (*partition, ranges.clone())).collect()
    }

    /// Records that the scrubber has completed a pass over all sealed segments.
    pub(crate) fn record_scrub_pass(&self, ended_at: Timestamp) {
        self.scrubbed_at.store(ended_at.0, Relaxed);
    }

    /// Returns the time at which the scrubber last completed a pass over all sealed segments, or `None` if it
    /// never has.
    pub fn last_scrub_pass(&self) -> Option<Timestamp> {
        Some(self.scrubbed_at.load(Relaxed)).filter(|ended_at| *ended_at > 0).map(Timestamp)
    }
}

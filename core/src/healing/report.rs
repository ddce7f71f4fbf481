//! The report in which a broker sends its free space and its replicas' sizes to the active controller.

use super::HealingIntervals;
use crate::ids::{BrokerId, TopicPartition};
use crate::metadata::MetadataImage;
use crate::sorted::SortedMap;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The number of replicas that a report lists at most. Any other replica fills a tiny fraction of the
/// disk, so an upper bound is good enough for it.
const LISTED_REPLICAS_MAX: usize = 2000;

/// The capacity of a broker's file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    pub total_bytes: u64,
    pub available_bytes: u64,
}

/// A broker's disk usage. The controller keeps the latest report of each broker in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageReport {
    pub(super) space: DiskSpace,
    /// The sizes of the largest local replicas.
    pub(crate) replica_bytes: SortedMap<TopicPartition, u64>,
    /// The size of the largest replica that is not listed.
    unlisted_bytes_max: u64,
}

impl StorageReport {
    /// Creates a report from the sizes of all local replicas.
    pub fn new(space: DiskSpace, mut sizes: Vec<(TopicPartition, u64)>) -> Self {
        sizes.retain(|(_, bytes)| *bytes > 0);
        sizes.sort_unstable_by_key(|(partition, bytes)| (Reverse(*bytes), *partition));
        let unlisted_bytes_max = sizes.get(LISTED_REPLICAS_MAX).map_or(0, |(_, bytes)| *bytes);
        sizes.truncate(LISTED_REPLICAS_MAX);
        Self { space, replica_bytes: sizes.into_iter().collect(), unlisted_bytes_max }
    }

    /// Returns the size of the broker's replica, or an upper bound if the report does not list it.
    pub(super) fn size_of(&self, partition: TopicPartition) -> u64 {
        self.replica_bytes.get(&partition).copied().unwrap_or(self.unlisted_bytes_max)
    }
}

/// Decides when a broker sends a [`StorageReport`]: periodically, and at once to a new controller.
#[derive(Debug, Default)]
pub struct ReportSchedule {
    /// The receiver of the last report, and when it was sent.
    last: Option<(BrokerId, Instant)>,
}

impl ReportSchedule {
    /// Returns whether `broker` must report to `controller` now, and if so counts the report as sent.
    pub fn take_due(
        &mut self,
        now: Instant,
        image: &MetadataImage,
        broker: BrokerId,
        controller: Option<BrokerId>,
        intervals: HealingIntervals,
    ) -> bool {
        let can_report =
            image.supports_redundancy() && image.broker(broker).is_some_and(|local| local.is_active());
        let (Some(controller), true) = (controller, can_report) else {
            self.last = None;
            return false;
        };
        let is_due = self.last.is_none_or(|(receiver, sent_at)| {
            receiver != controller || now.since(sent_at) >= intervals.round()
        });
        if is_due {
            self.last = Some((controller, now));
        }
        is_due
    }
}

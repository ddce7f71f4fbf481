//! Limits the rate at which marked moves copy.
//!
//! Kafka's replication throttle counts all traffic of a partition, so a move never ends if producers write
//! faster than the limit. This quota counts only the *backlog*: the records below the high watermark at the
//! move's first fetch. The backlog is finite, and the target fetches later records like any other follower.

use crate::config::BrokerConfig;
use crate::ids::{BrokerId, Offset, TopicPartition};
use crate::metadata::{HealingMark, MetadataImage};
use crate::quota::ReplicationQuota;
use crate::replica::{FetchOutcome, PartitionFetchReply};
use crate::sorted::SortedMap;
use crate::time::Instant;

#[derive(Clone, Copy, Debug, Default)]
struct Backlog {
    /// `None` before the first fetch.
    end: Option<Offset>,
    is_copied: bool,
}

/// One broker's quota for one direction: sending as a leader, or fetching as a target.
#[derive(Debug)]
pub struct HealingQuota {
    rate: ReplicationQuota,
    /// The backlog of each target that is not in sync yet.
    backlogs: SortedMap<(TopicPartition, BrokerId), Backlog>,
}

impl HealingQuota {
    pub fn new(config: &BrokerConfig) -> Self {
        let mut quota =
            Self { rate: ReplicationQuota::new(config.replication_quota_window), backlogs: SortedMap::new() };
        quota.configure(config);
        quota
    }

    /// Applies the configured rate, and returns whether it has changed.
    pub fn configure(&mut self, config: &BrokerConfig) -> bool {
        self.rate
            .configure(config.replication_quota_window, Some(config.healing.bytes_per_second.cast_signed()))
    }

    /// Tracks the marked moves in `image`, and returns whether there are any.
    pub fn track_moves(&mut self, image: &MetadataImage) -> bool {
        let previous = std::mem::take(&mut self.backlogs);
        for (partition, mark) in image.healing().marks() {
            let (HealingMark::Moving(_), Some(state)) = (mark, image.partition(partition)) else { continue };
            for target in state.adding.iter().filter(|target| !state.isr.contains(target)) {
                let key = (partition, *target);
                self.backlogs.insert(key, previous.get(&key).copied().unwrap_or_default());
            }
        }
        !self.backlogs.is_empty()
    }

    /// Whether this quota, instead of Kafka's throttle, governs the replica on `follower`.
    pub fn governs(&self, partition: TopicPartition, follower: BrokerId) -> bool {
        self.backlogs.contains_key(&(partition, follower))
    }

    /// Returns the time until which `follower` must not copy the partition, or `None` if it may copy now.
    pub fn throttled_until(
        &mut self,
        now: Instant,
        partition: TopicPartition,
        follower: BrokerId,
    ) -> Option<Instant> {
        let backlog = self.backlogs.get(&(partition, follower))?;
        if backlog.is_copied { None } else { self.rate.admit(now, 0).err() }
    }

    /// Counts the batches of a reply to `follower`, if they start within its backlog.
    pub fn record(&mut self, now: Instant, follower: BrokerId, reply: &PartitionFetchReply) {
        let FetchOutcome::Data { high_watermark, bytes, .. } = reply.outcome else { return };
        let Some(backlog) = self.backlogs.get_mut(&(reply.partition, follower)) else { return };
        backlog.is_copied = reply.offset >= *backlog.end.get_or_insert(high_watermark);
        if !backlog.is_copied {
            self.rate.record(now, u64::from(bytes));
        }
    }
}

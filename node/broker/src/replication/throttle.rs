//! Enforces the replication throttles (KIP-73), which limit the rate at which replicas catch up, on both the
//! leader and the follower.
//!
//! In the usual case without a limit, a fetch costs only relaxed atomic loads here. A replica is delayed only if
//! it is in the topic's throttled list and not in the ISR, since the throttle exists to protect the ISR's
//! members. The targets of healing moves have a [`HealingQuota`] instead.

use crate::view::NodeView;
use highwater_core::config::{BrokerConfig, TopicConfig};
use highwater_core::healing::HealingQuota;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::quota::ReplicationQuota;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A broker's two replication throttles, for its leaders and for its followers.
#[derive(Debug)]
pub(super) struct ReplicationThrottles {
    /// Limits the bytes that local leaders send to followers.
    pub(super) leader: ReplicationThrottle,
    /// Limits the bytes that local followers fetch from leaders.
    pub(super) follower: ReplicationThrottle,
}

/// The rate limit and counters for one direction of replication: sending as a leader, or fetching as a
/// follower.
#[derive(Debug)]
pub(super) struct ReplicationThrottle {
    is_limited: AtomicBool,
    quota: Mutex<ReplicationQuota>,
    has_healing_moves: AtomicBool,
    healing: Mutex<HealingQuota>,
    /// The name of the setting that holds the limit, for log messages.
    setting: &'static str,
    /// The total bytes that have counted against the limit.
    bytes: AtomicU64,
    /// The number of times that replicas were delayed because of the limit.
    delay_count: AtomicU64,
}

impl ReplicationThrottles {
    pub(super) fn new() -> Self {
        let defaults = BrokerConfig::default();
        let throttle = |setting| ReplicationThrottle {
            is_limited: AtomicBool::new(false),
            quota: Mutex::new(ReplicationQuota::new(defaults.replication_quota_window)),
            has_healing_moves: AtomicBool::new(false),
            healing: Mutex::new(HealingQuota::new(&defaults)),
            setting,
            bytes: AtomicU64::new(0),
            delay_count: AtomicU64::new(0),
        };
        Self {
            leader: throttle("leader.replication.throttled.rate"),
            follower: throttle("follower.replication.throttled.rate"),
        }
    }

    /// Applies the limits from the broker configuration. Returns whether either limit has changed.
    pub(super) fn configure(&self, settings: &BrokerConfig) -> bool {
        let sides = [
            (&self.leader, settings.leader_throttled_rate),
            (&self.follower, settings.follower_throttled_rate),
        ];
        let mut has_changed = false;
        for (throttle, rate) in sides {
            has_changed |= throttle.configure(settings, rate);
            has_changed |= throttle.healing.lock().configure(settings);
        }
        has_changed
    }

    pub(super) fn track_healing_moves(&self, image: &MetadataImage) {
        for throttle in [&self.leader, &self.follower] {
            let has_moves = throttle.healing.lock().track_moves(image);
            throttle.has_healing_moves.store(has_moves, Ordering::Relaxed);
        }
    }
}

impl ReplicationThrottle {
    fn configure(&self, settings: &BrokerConfig, rate: Option<i64>) -> bool {
        let has_changed = self.quota.lock().configure(settings.replication_quota_window, rate);
        self.is_limited.store(rate.is_some(), Ordering::Relaxed);
        if has_changed {
            match rate {
                Some(rate) => {
                    tracing::info!(
                        "{}: throttled replicas are limited to {rate} bytes per second",
                        self.setting
                    );
                }
                None => tracing::info!("{}: no replica is throttled any more", self.setting),
            }
        }
        has_changed
    }

    /// Returns the healing quota if `follower` is the target of a healing move of `partition`.
    pub(super) fn healing_quota(
        &self,
        partition: TopicPartition,
        follower: BrokerId,
    ) -> Option<&Mutex<HealingQuota>> {
        let is_target = self.has_healing_moves() && self.healing.lock().governs(partition, follower);
        is_target.then_some(&self.healing)
    }

    pub(super) fn has_healing_moves(&self) -> bool {
        self.has_healing_moves.load(Ordering::Relaxed)
    }

    /// Whether a rate limit is configured.
    pub(super) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    /// Counts bytes that a throttled replica has copied.
    pub(super) fn record(&self, now: Instant, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.quota.lock().record(now, bytes as u64);
    }

    /// Checks whether throttled replicas may copy now, given `planned` bytes that are not recorded yet. The
    /// error holds the instant at which they may resume.
    pub(super) fn admit(&self, now: Instant, planned: usize) -> Result<(), Instant> {
        self.quota.lock().admit(now, planned as u64).inspect_err(|_| {
            self.delay_count.fetch_add(1, Ordering::Relaxed);
        })
    }

    /// Returns the total bytes that have counted against the limit, and the number of times that replicas were
    /// delayed.
    pub(super) fn totals(&self) -> (u64, u64) {
        (self.bytes.load(Ordering::Relaxed), self.delay_count.load(Ordering::Relaxed))
    }
}

/// Whether this broker's replica is in the topic's list of throttled leaders, so that its outgoing bytes are
/// counted and may be delayed.
pub(super) fn is_leader_listed(view: &NodeView, config: &TopicConfig, partition: TopicPartition) -> bool {
    config.leader_throttled.contains(partition.partition, view.id())
}

/// Whether this broker's replica is in the topic's list of throttled followers, so that its fetches are counted
/// and may be delayed.
pub(super) fn is_follower_listed(view: &NodeView, partition: TopicPartition) -> bool {
    let replica = view.partition_table().get(partition);
    replica
        .is_some_and(|replica| replica.config().follower_throttled.contains(partition.partition, view.id()))
}

/// Whether `broker` is in the partition's ISR according to the committed metadata.
pub(super) fn is_in_sync(view: &NodeView, partition: TopicPartition, broker: BrokerId) -> bool {
    view.image().partition(partition).is_some_and(|state| state.isr.contains(&broker))
}

//! Per-topic counters of the bytes that clients have produced and fetched, for metrics.
//!
//! All replicas of a topic on one node share the counters. A request therefore needs no lookup to reach them,
//! they do not decrease when one partition moves away, and they are dropped with the topic's last replica.

use highwater_core::ids::TopicId;
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// The registry in which a replica that is being opened finds the traffic counters of its topic.
#[derive(Clone, Debug, Default)]
pub struct TrafficByTopic(Arc<Mutex<SortedMap<TopicId, Weak<TopicTraffic>>>>);

impl TrafficByTopic {
    pub(crate) fn for_topic(&self, topic_id: TopicId) -> Arc<TopicTraffic> {
        let mut topics = self.0.lock();
        if let Some(traffic) = topics.get(&topic_id).and_then(Weak::upgrade) {
            return traffic;
        }
        let traffic = Arc::new(TopicTraffic {
            produced: AtomicU64::new(0),
            fetched: AtomicU64::new(0),
            topic_id,
            registry: self.clone(),
        });
        topics.insert(topic_id, Arc::downgrade(&traffic));
        traffic
    }
}

/// The cumulative produced and fetched bytes of one topic on one node.
#[derive(Debug)]
pub struct TopicTraffic {
    produced: AtomicU64,
    fetched: AtomicU64,
    topic_id: TopicId,
    registry: TrafficByTopic,
}

impl TopicTraffic {
    pub(crate) fn count_produced(&self, bytes: usize) {
        self.produced.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn count_fetched(&self, bytes: usize) {
        self.fetched.fetch_add(bytes as u64, Relaxed);
    }

    /// Returns the bytes of record batches received from producers.
    pub fn produced_bytes(&self) -> u64 {
        self.produced.load(Relaxed)
    }

    /// Returns the bytes of record batches read by consumers and share groups.
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched.load(Relaxed)
    }
}

impl Drop for TopicTraffic {
    fn drop(&mut self) {
        let mut topics = self.registry.0.lock();
        // A new replica of the topic may have registered new counters since the last reference to these was
        // dropped.
        if topics.get(&self.topic_id).is_some_and(|listed| listed.strong_count() == 0) {
            topics.remove(&self.topic_id);
        }
    }
}

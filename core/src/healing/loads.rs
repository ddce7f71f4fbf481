//! Counts the replicas on each broker, and chooses the broker for a new replica.

use crate::ids::BrokerId;
use crate::sorted::SortedMap;

/// The brokers that may hold replicas, each with its rack if it has one.
pub type BrokerRacks = SortedMap<BrokerId, Option<String>>;

/// The number of replicas on one broker. Those of the topic in question weigh more in comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReplicaLoad {
    pub(super) of_topic: usize,
    pub(super) total: usize,
}

/// The number of replicas on each broker, as they will be after the moves planned so far.
pub(super) struct ReplicaLoads<'a> {
    racks: &'a BrokerRacks,
    totals: SortedMap<BrokerId, usize>,
    by_topic: SortedMap<&'a str, SortedMap<BrokerId, usize>>,
}

impl<'a> ReplicaLoads<'a> {
    pub(super) const fn new(racks: &'a BrokerRacks) -> Self {
        Self { racks, totals: SortedMap::new(), by_topic: SortedMap::new() }
    }

    pub(super) fn add(&mut self, topic: &'a str, broker: BrokerId) {
        *self.totals.entry(broker).or_default() += 1;
        *self.by_topic.entry(topic).or_default().entry(broker).or_default() += 1;
    }

    pub(super) fn remove(&mut self, topic: &str, broker: BrokerId) {
        debug_assert!(self.load(topic, broker).of_topic > 0, "only a counted replica is removed");
        for counts in self.by_topic.get_mut(topic).into_iter().chain([&mut self.totals]) {
            if let Some(count) = counts.get_mut(&broker) {
                *count -= 1;
            }
        }
    }

    pub(super) fn load(&self, topic: &str, broker: BrokerId) -> ReplicaLoad {
        let count = |counts: &SortedMap<BrokerId, usize>| counts.get(&broker).copied().unwrap_or(0);
        ReplicaLoad { of_topic: self.by_topic.get(topic).map_or(0, count), total: count(&self.totals) }
    }

    pub(super) fn rack(&self, broker: BrokerId) -> Option<&'a str> {
        self.racks.get(&broker)?.as_deref()
    }

    /// Returns how many other brokers in `replicas` share the rack of `broker`.
    pub(super) fn rack_peers(&self, replicas: &[BrokerId], broker: BrokerId) -> usize {
        let Some(rack) = self.rack(broker) else { return 0 };
        replicas.iter().filter(|other| **other != broker && self.rack(**other) == Some(rack)).count()
    }

    /// Ranks `broker` as a host beside `replicas`. Rack diversity comes first, then the load; lower is better.
    pub(super) fn cost(&self, topic: &str, replicas: &[BrokerId], broker: BrokerId) -> impl Ord + use<> {
        (self.rack_peers(replicas, broker), self.load(topic, broker), broker)
    }

    /// Returns the best of `candidates` for a new replica beside `replicas`.
    pub(super) fn best_target(
        &self,
        topic: &str,
        replicas: &[BrokerId],
        candidates: impl IntoIterator<Item = BrokerId>,
    ) -> Option<BrokerId> {
        let unused = candidates.into_iter().filter(|broker| !replicas.contains(broker));
        unused.min_by_key(|broker| self.cost(topic, replicas, *broker))
    }
}

/// Returns `replicas` without the `excluded` brokers, in their order.
pub(super) fn excluding(replicas: &[BrokerId], excluded: &[BrokerId]) -> Vec<BrokerId> {
    replicas.iter().copied().filter(|broker| !excluded.contains(broker)).collect()
}

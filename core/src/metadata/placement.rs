//! Replica placement for new partitions. The controller uses [`ReplicaPlacer`] to spread replicas across all
//! brokers, and across different racks where possible (KIP-36).
//!
//! The leader is always an active broker. As in Kafka, fenced brokers receive replicas only if there are too
//! few active brokers, and join the ISR after they return. Drained brokers receive no replicas.

use super::MetadataImage;
use super::controller::drained_brokers;
use crate::ids::BrokerId;
use crate::sorted::SortedMap;
use std::collections::VecDeque;

/// The name of the broker setting that gives the replication factor for topics created without an explicit one.
pub(super) const DEFAULT_REPLICATION_FACTOR_SETTING: &str = "default.replication.factor";

/// The upper bound of [`auto_replication_factor`]. A higher replication factor must be requested or configured
/// explicitly.
const AUTO_REPLICATION_FACTOR_MAX: usize = 3;

/// Returns the replication factor to use when neither the request nor `default.replication.factor` specifies
/// one: the number of registered brokers, limited to between one and three. Temporarily offline brokers count;
/// brokers that are being drained of their replicas do not.
///
/// Kafka's default is 1. This default makes new topics redundant as soon as the cluster has grown.
pub(super) fn auto_replication_factor(image: &MetadataImage) -> i16 {
    let drained = drained_brokers(image);
    let brokers = image.brokers().filter(|(id, _)| !drained.contains(id)).count();
    i16::try_from(brokers.clamp(1, AUTO_REPLICATION_FACTOR_MAX)).expect("at most three")
}

/// Chooses the brokers for the replicas of a topic's new partitions, round-robin and rack-aware.
#[derive(Debug)]
pub(super) struct ReplicaPlacer {
    /// The brokers that can lead new partitions, each with its rack, ordered so that the racks alternate. They
    /// are active and not being drained, and their disks are healthy unless all such brokers have a disk fault.
    brokers: Vec<(BrokerId, Option<String>)>,
    /// The brokers that receive replicas only if `brokers` has too few: fenced and stopping brokers, and
    /// brokers with a disk fault while others are healthy. Each is paired with its rack, and the racks
    /// alternate.
    fallback_brokers: Vec<(BrokerId, Option<String>)>,
    /// The number of brokers that receive no replicas because an operator is draining them. Only error messages
    /// use it.
    drained_count: usize,
    /// The index in `brokers` of the leader of partition 0.
    start: usize,
}

impl ReplicaPlacer {
    /// Creates a placer for the brokers in `image`. `seed` selects the leader of partition 0, so that the first
    /// partitions of many topics do not all land on the same broker.
    pub(super) fn new(image: &MetadataImage, seed: u64) -> Self {
        let drained = drained_brokers(image);
        let is_usable =
            |id| image.broker(id).is_some_and(|broker| broker.is_active()) && !drained.contains(&id);
        let is_healthy = |id| image.disk_fault(id).is_none();
        let is_any_healthy = image.brokers().any(|(id, _)| is_usable(id) && is_healthy(id));
        let is_available = |id| is_usable(id) && (is_healthy(id) || !is_any_healthy);
        let interleave_racks = |select_available: bool| {
            let mut racks: SortedMap<Option<&str>, VecDeque<BrokerId>> = SortedMap::new();
            for (id, registration) in image.brokers() {
                if is_available(id) == select_available && !drained.contains(&id) {
                    racks.entry(registration.rack.as_deref()).or_default().push_back(id);
                }
            }
            let mut brokers = Vec::new();
            while !racks.is_empty() {
                for (rack, ids) in &mut racks {
                    brokers.extend(ids.pop_front().map(|id| (id, rack.map(str::to_owned))));
                }
                racks.retain(|_, ids| !ids.is_empty());
            }
            brokers
        };
        let (brokers, fallback_brokers) = (interleave_racks(true), interleave_racks(false));
        let start = usize::try_from(seed % brokers.len().max(1) as u64).expect("below the number of brokers");
        Self { brokers, fallback_brokers, drained_count: drained.len(), start }
    }

    /// Returns the brokers for the replicas of partition `index`, leader first. The error explains why the
    /// replication factor cannot be met. Panics if `index` is negative.
    pub(super) fn replicas(&self, index: i32, replication_factor: i16) -> Result<Vec<BrokerId>, String> {
        let factor = usize::try_from(replication_factor)
            .map_err(|_| format!("{replication_factor} is not above 0."))?;
        if self.brokers.is_empty() {
            let or_drained = if self.drained_count > 0 { " or being drained" } else { "" };
            return Err(format!("all brokers are fenced{or_drained}."));
        }
        let count = self.brokers.len();
        if factor > count + self.fallback_brokers.len() {
            let drained = match self.drained_count {
                0 => String::new(),
                drained => format!(" besides {drained} being drained"),
            };
            return Err(format!(
                "it needs {factor} brokers, and the cluster has {}{drained}.",
                count + self.fallback_brokers.len(),
            ));
        }
        let index = usize::try_from(index).expect("partition indexes are not negative");
        let leader = (self.start + index) % count;
        // Each full round over the brokers shifts the followers by one, so that leader and follower pairs vary.
        let shift = if count > 1 { index / count % (count - 1) } else { 0 };
        let followers = (0..count - 1).map(|i| (leader + 1 + (shift + i) % (count - 1)) % count);
        let mut order: Vec<usize> = std::iter::once(leader).chain(followers).collect();
        let primary = factor.min(count);
        self.spread_across_racks(&mut order, primary);
        let primary = order[..primary].iter().map(|broker_index| self.brokers[*broker_index].0);
        let fallback_brokers = self
            .fallback_brokers
            .iter()
            .cycle()
            .skip(index % self.fallback_brokers.len().max(1))
            .map(|(id, _)| *id);
        Ok(primary.chain(fallback_brokers.take(factor.saturating_sub(count))).collect())
    }

    /// Reorders `order`, a list of indexes into `brokers`, so that its first `factor` entries cover as many
    /// different racks as possible. The leader stays first.
    fn spread_across_racks(&self, order: &mut [usize], factor: usize) {
        for position in 1..factor {
            let rack = |broker_index: usize| &self.brokers[broker_index].1;
            let in_new_rack = (position..order.len())
                .find(|i| order[..position].iter().all(|chosen| rack(*chosen) != rack(order[*i])));
            if let Some(in_new_rack) = in_new_rack {
                order[position..=in_new_rack].rotate_right(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::BrokerEpoch;
    use crate::metadata::{BrokerRegistration, BrokerState, Record};
    use crate::sorted::SortedSet;

    /// Returns a `ReplicaPlacer` with one broker for each entry of `racks`, numbered from 1. An empty rack name
    /// makes the broker fenced.
    fn placer_with_racks(racks: &[&str], seed: u64) -> ReplicaPlacer {
        let records: Vec<_> = racks
            .iter()
            .zip(1..)
            .map(|(rack, id)| Record::RegisterBroker {
                id: BrokerId(id),
                registration: BrokerRegistration {
                    incarnation: [0; 16],
                    epoch: BrokerEpoch(0),
                    endpoints: Vec::new(),
                    rack: Some((*rack).to_owned()),
                    state: if rack.is_empty() { BrokerState::Fenced } else { BrokerState::Active },
                    directory_id: [0; 16],
                    features: Vec::new(),
                },
            })
            .collect();
        ReplicaPlacer::new(&MetadataImage::default().replayed(&records), seed)
    }

    #[test]
    fn replicas_are_spread_over_brokers_and_racks() {
        let placer = placer_with_racks(&["a", "a", "b", "b", "c", "c"], 4);
        let mut leaders = SortedMap::<_, i32>::new();
        let mut pairs = SortedSet::new();
        for index in 0..60 {
            let replicas = placer.replicas(index, 3).expect("there are six brokers");
            *leaders.entry(replicas[0]).or_default() += 1;
            pairs.insert((replicas[0], replicas[1]));
            let racks: SortedSet<_> = replicas.iter().map(|id| (id.0 - 1) / 2).collect();
            assert_eq!(racks.len(), 3, "{replicas:?}");
        }
        assert!(leaders.values().all(|count| *count == 10), "{leaders:?}");
        assert!(pairs.len() > 12, "the second replica varies: {pairs:?}");
    }

    #[test]
    fn placement_fails_with_too_few_brokers() {
        assert_eq!(
            placer_with_racks(&["a"], 0).replicas(0, 2),
            Err("it needs 2 brokers, and the cluster has 1.".to_owned())
        );
        assert_eq!(placer_with_racks(&[""], 0).replicas(0, 1), Err("all brokers are fenced.".to_owned()));
        assert_eq!(placer_with_racks(&["a", ""], 7).replicas(9, 1), Ok(vec![BrokerId(1)]));
    }

    #[test]
    fn fenced_brokers_fill_remaining_replicas_and_never_lead() {
        for index in 0..8 {
            let replicas =
                placer_with_racks(&["a", "", "b", ""], 3).replicas(index, 3).expect("there are four brokers");
            assert_eq!(replicas[0].0 % 2, 1, "{replicas:?}");
            assert_eq!(replicas[1].0 % 2, 1, "{replicas:?}");
            assert_eq!(replicas[2].0 % 2, 0, "{replicas:?}");
        }
    }
}

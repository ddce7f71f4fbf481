//! Replica placement for new partitions. The controller uses [`ReplicaPlacer`] to spread replicas across all
//! brokers, and across different racks where possible (KIP-36).
//!
//! The leader is always an active broker. A topic outlasts any maintenance, so drained and fenced brokers receive
//! replicas if too few other brokers exist or, as in Kafka, if their rack would otherwise get none. A fenced broker
//! joins the ISR after it returns, so it never displaces an active broker that `min.insync.replicas` needs.
//! A broker that is being decommissioned receives no replicas.

use super::MetadataImage;
use super::controller::drained_brokers;
use crate::config::ConfigMap;
use crate::ids::{BrokerId, TopicId};
use crate::sorted::SortedMap;
use std::collections::VecDeque;

/// The name of the broker setting that gives the replication factor for topics created without an explicit one.
pub(super) const DEFAULT_REPLICATION_FACTOR_SETTING: &str = "default.replication.factor";

/// The upper bound of [`auto_replication_factor`]. A higher replication factor must be requested or configured
/// explicitly.
pub(crate) const AUTO_REPLICATION_FACTOR_MAX: usize = 3;

/// Returns the brokers that may receive new replicas: all registered brokers except those that are leaving.
pub(crate) fn placement_brokers(image: &MetadataImage) -> Vec<BrokerId> {
    let leaving = &image.membership().decommissioning;
    // A broker that has become a dedicated controller keeps its fenced registration.
    let stays = |id: &BrokerId| !leaving.contains(id) && image.dedicated_controller(*id).is_none();
    image.brokers().map(|(id, _)| id).filter(stays).collect()
}

/// Limits `factor` to the number of brokers that may receive new replicas, including drained and offline ones.
/// The result is at least 1.
pub fn cap_replication_factor(image: &MetadataImage, factor: usize) -> i16 {
    i16::try_from(factor.min(placement_brokers(image).len()).max(1)).unwrap_or(i16::MAX)
}

/// Returns the replication factor to use when neither the request nor `default.replication.factor` specifies
/// one: the number of [`placement_brokers`], limited to between one and three.
///
/// Kafka's default is 1. This default makes new topics redundant as soon as the cluster has grown.
pub(super) fn auto_replication_factor(image: &MetadataImage) -> i16 {
    cap_replication_factor(image, AUTO_REPLICATION_FACTOR_MAX)
}

/// How well a broker can serve a new replica now, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Readiness {
    Ready,
    Drained,
    /// The broker is fenced or stopping.
    Offline,
    /// The broker is active, but its disk is full or stalled.
    DiskFault,
}

#[derive(Debug)]
struct PlacementTarget {
    id: BrokerId,
    rack: Option<String>,
    readiness: Readiness,
}

/// Chooses the brokers for the replicas of a topic's new partitions, round-robin and rack-aware.
#[derive(Debug)]
pub(super) struct ReplicaPlacer {
    /// The active brokers with the best readiness, which lead the new partitions. Their racks alternate.
    leaders: Vec<PlacementTarget>,
    /// The other brokers, grouped by readiness, best first.
    fallbacks: Vec<Vec<PlacementTarget>>,
    /// The number of registered brokers that receive no replicas. Only error messages use it.
    leaving_count: usize,
    /// The index in `leaders` of the leader of partition 0.
    start: usize,
    /// The topic's `min.insync.replicas`, if it is set.
    min_isr: Option<usize>,
}

impl ReplicaPlacer {
    /// Creates the placer of the topic `id`, whose own settings are `settings`. Partitions that are added later
    /// continue the round-robin of the earlier ones.
    pub(super) fn for_topic(image: &MetadataImage, id: TopicId, settings: &ConfigMap) -> Self {
        let min_isr = image.agreed_insync_replicas_min(settings);
        let [a, b, c, d, e, f, g, h, ..] = id.0;
        Self::new(image, u64::from_be_bytes([a, b, c, d, e, f, g, h]), min_isr)
    }

    /// Creates a placer for the brokers in `image`. `seed` selects the leader of partition 0, so that the first
    /// partitions of many topics do not all land on the same broker.
    fn new(image: &MetadataImage, seed: u64, min_isr: Option<usize>) -> Self {
        let drained = drained_brokers(image);
        let brokers = placement_brokers(image);
        let leaving_count = image.brokers().count() - brokers.len();
        let mut groups: SortedMap<Readiness, Vec<PlacementTarget>> = SortedMap::new();
        for id in brokers {
            let registration = image.broker(id).expect("only registered brokers receive replicas");
            let readiness = if !registration.is_active() {
                Readiness::Offline
            } else if image.disk_fault(id).is_some() {
                Readiness::DiskFault
            } else if drained.contains(&id) {
                Readiness::Drained
            } else {
                Readiness::Ready
            };
            let target = PlacementTarget { id, rack: registration.rack.clone(), readiness };
            groups.entry(readiness).or_default().push(target);
        }
        let best_active = groups.keys().copied().find(|readiness| *readiness != Readiness::Offline);
        let leaders = interleave_racks(best_active.and_then(|best| groups.remove(&best)).unwrap_or_default());
        let fallbacks = groups.into_values().map(interleave_racks).collect();
        let start = usize::try_from(seed % leaders.len().max(1) as u64).expect("below the number of brokers");
        Self { leaders, fallbacks, leaving_count, start, min_isr }
    }

    /// Returns the brokers for the replicas of partition `index`, leader first. The error explains why the
    /// replication factor cannot be met. Panics if `index` is negative.
    pub(super) fn replicas(&self, index: i32, replication_factor: i16) -> Result<Vec<BrokerId>, String> {
        let factor = usize::try_from(replication_factor)
            .map_err(|_| format!("{replication_factor} is not above 0."))?;
        if self.leaders.is_empty() {
            let or_leaving = if self.leaving_count > 0 { " or being drained for removal" } else { "" };
            return Err(format!("all brokers are fenced{or_leaving}."));
        }
        let mut order =
            self.preference_order(usize::try_from(index).expect("partition indexes are not negative"));
        if factor > order.len() {
            let leaving = match self.leaving_count {
                0 => String::new(),
                count => format!(" besides {count} being drained for removal"),
            };
            return Err(format!("it needs {factor} brokers, and the cluster has {}{leaving}.", order.len()));
        }
        spread_across_racks(&mut order, factor, crate::config::effective_min_isr(self.min_isr, factor));
        Ok(order[..factor].iter().map(|target| target.id).collect())
    }

    /// Returns all brokers in the order in which partition `index` prefers them, disregarding racks.
    fn preference_order(&self, index: usize) -> Vec<&PlacementTarget> {
        let count = self.leaders.len();
        let leader = (self.start + index) % count;
        // Each full round over the brokers shifts the followers by one, so that leader and follower pairs vary.
        let shift = if count > 1 { index / count % (count - 1) } else { 0 };
        let followers = (0..count - 1).map(|i| (leader + 1 + (shift + i) % (count - 1)) % count);
        let mut order: Vec<_> = std::iter::once(leader).chain(followers).map(|i| &self.leaders[i]).collect();
        for group in &self.fallbacks {
            order.extend(group.iter().cycle().skip((self.start + index) % group.len()).take(group.len()));
        }
        order
    }
}

fn interleave_racks(targets: Vec<PlacementTarget>) -> Vec<PlacementTarget> {
    let mut racks: SortedMap<Option<String>, VecDeque<PlacementTarget>> = SortedMap::new();
    for target in targets {
        racks.entry(target.rack.clone()).or_default().push_back(target);
    }
    let mut interleaved = Vec::new();
    while !racks.is_empty() {
        interleaved.extend(racks.values_mut().filter_map(VecDeque::pop_front));
        racks.retain(|_, remaining| !remaining.is_empty());
    }
    interleaved
}

/// Reorders `order` so that its first `factor` brokers cover as many racks as possible. The leader stays first.
/// No offline broker advances into the first `min_isr` positions, because the partition would refuse writes.
fn spread_across_racks(order: &mut [&PlacementTarget], factor: usize, min_isr: usize) {
    let best = order[0].readiness;
    // Neither an unknown rack nor a disk that takes no records justifies passing over a readier broker.
    let may_advance = |target: &PlacementTarget| {
        target.readiness == best || (target.rack.is_some() && target.readiness != Readiness::DiskFault)
    };
    for position in 1..factor {
        let is_in_new_rack = |i: usize| order[..position].iter().all(|chosen| chosen.rack != order[i].rack);
        let blocks_writes = |i: usize| position < min_isr && order[i].readiness == Readiness::Offline;
        let is_suitable = |i: &usize| may_advance(order[*i]) && is_in_new_rack(*i) && !blocks_writes(*i);
        if let Some(found) = (position..order.len()).find(is_suitable) {
            order[position..=found].rotate_right(1);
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
        ReplicaPlacer::new(&MetadataImage::default().replayed(&records), seed, Some(1))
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

//! Balances preferred leaders over the brokers that already hold the partitions.
//!
//! Each topic is balanced first, because clients notice its load. The totals are balanced afterwards, as far as
//! no topic becomes less even. A leader changes only if that improves the balance.

use crate::ids::BrokerId;
use crate::sorted::SortedMap;
use std::cmp::Reverse;
use std::collections::VecDeque;

/// A partition's preferred leader and its alternatives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderChoice<'a> {
    pub topic: &'a str,
    pub leader: BrokerId,
    /// The brokers that may lead. If empty, the partition keeps its leader and only counts as load.
    pub candidates: Vec<BrokerId>,
}

/// The number of partitions that each broker leads.
type LeaderCounts = SortedMap<BrokerId, usize>;

/// Makes `leader` the first replica, and keeps the order of the others.
pub fn move_to_front<T: PartialEq>(replicas: &mut [T], leader: &T) {
    if let Some(position) = replicas.iter().position(|replica| replica == leader) {
        replicas[..=position].rotate_right(1);
    }
}

/// Chooses each partition's leader among its candidates, so that no broker leads more than its share.
pub fn balance(partitions: &mut [LeaderChoice<'_>]) {
    let mut topics: SortedMap<&str, Vec<usize>> = SortedMap::new();
    for (index, partition) in partitions.iter().enumerate() {
        topics.entry(partition.topic).or_default().push(index);
    }
    let mut by_topic: SortedMap<&str, LeaderCounts> = SortedMap::new();
    for (topic, indexes) in &topics {
        let mut counts = count_leaders(partitions, indexes);
        for index in indexes {
            let partition = &mut partitions[*index];
            if let Some(target) = partition.candidates.iter().copied().min_by_key(|broker| counts[broker])
                && counts[&target] + 1 < counts[&partition.leader]
            {
                transfer(partition, target, [&mut counts]);
            }
        }
        while transfer_along_path(partitions, indexes) {}
        by_topic.insert(topic, count_leaders(partitions, indexes));
    }
    let mut totals = count_leaders(partitions, &Vec::from_iter(0..partitions.len()));
    while balance_totals(partitions, &mut by_topic, &mut totals) {}
    debug_assert_eq!(
        totals.values().sum::<usize>(),
        partitions.len(),
        "each partition counts for one leader"
    );
}

fn transfer<const N: usize>(
    partition: &mut LeaderChoice<'_>,
    target: BrokerId,
    counts: [&mut LeaderCounts; N],
) {
    debug_assert!(partition.candidates.contains(&target), "only a candidate becomes the preferred leader");
    let source = std::mem::replace(&mut partition.leader, target);
    for counts in counts {
        *counts.entry(source).or_default() -= 1;
        *counts.entry(target).or_default() += 1;
    }
}

/// Counts the leaders of the partitions at `indexes`. Candidates that lead nothing get a count of zero.
fn count_leaders(partitions: &[LeaderChoice<'_>], indexes: &[usize]) -> LeaderCounts {
    let mut counts = LeaderCounts::new();
    for partition in indexes.iter().map(|index| &partitions[*index]) {
        for candidate in &partition.candidates {
            counts.entry(*candidate).or_default();
        }
        *counts.entry(partition.leader).or_default() += 1;
    }
    counts
}

/// Moves one leadership of a topic to a broker that leads at least two fewer, and returns whether it found one.
///
/// The two brokers need not share a partition. A breadth-first search finds a path on which each intermediate
/// broker receives one leadership and gives up another.
fn transfer_along_path(partitions: &mut [LeaderChoice<'_>], indexes: &[usize]) -> bool {
    let counts = count_leaders(partitions, indexes);
    let mut sources: Vec<BrokerId> = counts.keys().copied().collect();
    sources.sort_by_key(|broker| Reverse(counts[broker]));
    for source in sources {
        // The partition through which the search reached each broker.
        let mut reached_through: SortedMap<BrokerId, usize> = SortedMap::new();
        let mut queue = VecDeque::from([source]);
        while let Some(mut broker) = queue.pop_front() {
            if counts[&broker] + 1 < counts[&source] {
                while broker != source {
                    broker = std::mem::replace(&mut partitions[reached_through[&broker]].leader, broker);
                }
                return true;
            }
            for index in indexes.iter().copied().filter(|index| partitions[*index].leader == broker) {
                for &candidate in &partitions[index].candidates {
                    if candidate != source && !reached_through.contains_key(&candidate) {
                        reached_through.insert(candidate, index);
                        queue.push_back(candidate);
                    }
                }
            }
        }
    }
    false
}

/// Gives each partition to a candidate that leads at least two fewer in total, unless its topic would become
/// less even. Returns whether any leader changed.
fn balance_totals(
    partitions: &mut [LeaderChoice<'_>],
    by_topic: &mut SortedMap<&str, LeaderCounts>,
    totals: &mut LeaderCounts,
) -> bool {
    let mut has_changed = false;
    for partition in partitions {
        let Some(counts) = by_topic.get_mut(partition.topic) else { continue };
        let source = partition.leader;
        let less_loaded =
            partition.candidates.iter().copied().filter(|broker| counts[broker] < counts[&source]);
        let Some(target) = less_loaded.min_by_key(|broker| totals[broker]) else { continue };
        if totals[&target] + 1 < totals[&source] {
            transfer(partition, target, [&mut *counts, &mut *totals]);
            has_changed = true;
        }
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice<'a>(topic: &'a str, leader: i32, candidates: &[i32]) -> LeaderChoice<'a> {
        LeaderChoice {
            topic,
            leader: BrokerId(leader),
            candidates: candidates.iter().copied().map(BrokerId).collect(),
        }
    }

    fn shares(partitions: &[LeaderChoice<'_>], topic: Option<&str>) -> Vec<usize> {
        let mut counts = LeaderCounts::new();
        for partition in
            partitions.iter().filter(|partition| topic.is_none_or(|topic| topic == partition.topic))
        {
            *counts.entry(partition.leader).or_default() += 1;
        }
        counts.into_values().collect()
    }

    #[test]
    fn leaders_are_balanced_per_topic_and_in_total() {
        let mut partitions = Vec::new();
        for (topic, count) in [("a", 4), ("b", 1), ("c", 1), ("d", 6)] {
            partitions.extend((0..count).map(|_| choice(topic, 1, &[1, 2, 3])));
        }
        balance(&mut partitions);
        assert_eq!(shares(&partitions, None), [4, 4, 4]);
        assert_eq!(shares(&partitions, Some("d")), [2, 2, 2]);
        assert_eq!(shares(&partitions, Some("a")).iter().max(), Some(&2));
        let before = partitions.clone();
        balance(&mut partitions);
        assert_eq!(partitions, before, "balanced leaders do not change");
    }

    #[test]
    fn a_leadership_reaches_a_broker_that_shares_no_partition_with_the_busiest() {
        let mut partitions =
            [choice("t", 1, &[1, 2]), choice("t", 1, &[1, 2]), choice("t", 2, &[2, 3]), choice("u", 4, &[])];
        balance(&mut partitions);
        assert_eq!(shares(&partitions, Some("t")), [1, 1, 1], "{partitions:?}");
        assert_eq!(partitions[3].leader, BrokerId(4));
    }

    #[test]
    fn followers_keep_their_order() {
        let mut replicas = [1, 2, 3, 4];
        move_to_front(&mut replicas, &3);
        assert_eq!(replicas, [3, 1, 2, 4]);
    }
}

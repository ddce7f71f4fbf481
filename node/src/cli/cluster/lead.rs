//! Who is to lead: the first replicas, spread over the brokers that hold a partition anyway. Pure; asks nobody.
//!
//! Each topic's leaders are spread first, as its load is what clients notice; then those of all topics together, as far as that
//! leaves each topic as even as it is. Whoever leads already stays where nothing is gained.

use highwater_core::sorted::SortedMap;
use std::collections::VecDeque;

/// A partition with who is to lead it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Led<'a> {
    pub(super) topic: &'a str,
    pub(super) first: i32,
    /// Who could.
    pub(super) candidates: Vec<i32>,
}

impl<'a> Led<'a> {
    /// One that only counts: it stays with its leader.
    pub(super) const fn fixed(topic: &'a str, first: i32) -> Self {
        Self { topic, first, candidates: Vec::new() }
    }
}

/// How many partitions each broker leads.
type Loads = SortedMap<i32, usize>;

/// Puts a replica first, the others behind it in their order.
pub(super) fn put_first(replicas: &mut [i32], first: i32) {
    if let Some(at) = replicas.iter().position(|id| *id == first) {
        replicas[..=at].rotate_right(1);
    }
}

/// Chooses among the candidates of each partition, so that no broker leads more than its share.
pub(super) fn spread(partitions: &mut [Led<'_>]) {
    let mut topics: SortedMap<&str, Vec<usize>> = SortedMap::new();
    for (at, partition) in partitions.iter().enumerate() {
        topics.entry(partition.topic).or_default().push(at);
    }
    let mut loads: SortedMap<&str, Loads> = SortedMap::new();
    for (topic, members) in &topics {
        let mut of_topic = loads_of(partitions, members);
        for at in members {
            let led = &mut partitions[*at];
            let Some(to) = led.candidates.iter().copied().min_by_key(|id| of_topic[id]) else { continue };
            if of_topic[&to] + 1 < of_topic[&led.first] {
                hand_over(led, to, [&mut of_topic]);
            }
        }
        while relieve(partitions, members) {}
        loads.insert(topic, loads_of(partitions, members));
    }
    let mut all = loads_of(partitions, &(0..partitions.len()).collect::<Vec<_>>());
    while exchange(partitions, &mut loads, &mut all) {}
}

/// Lets another broker lead a partition, and counts it there.
fn hand_over<'l>(partition: &mut Led<'_>, to: i32, loads: impl IntoIterator<Item = &'l mut Loads>) {
    let from = std::mem::replace(&mut partition.first, to);
    for counts in loads {
        *counts.entry(from).or_default() -= 1;
        *counts.entry(to).or_default() += 1;
    }
}

/// Every broker that leads or could, with what it leads.
fn loads_of(partitions: &[Led<'_>], members: &[usize]) -> Loads {
    let mut loads = Loads::new();
    for partition in members.iter().map(|at| &partitions[*at]) {
        for id in &partition.candidates {
            loads.entry(*id).or_default();
        }
        *loads.entry(partition.first).or_default() += 1;
    }
    loads
}

/// Takes one leadership of a topic from a broker that has two more than another. That one need not hold any partition of the
/// first: each broker between them gives one and takes one.
fn relieve(partitions: &mut [Led<'_>], members: &[usize]) -> bool {
    let loads = loads_of(partitions, members);
    let mut brokers: Vec<(i32, usize)> = loads.iter().map(|(id, load)| (*id, *load)).collect();
    brokers.sort_by_key(|(id, load)| (std::cmp::Reverse(*load), *id));
    for (from, load) in brokers {
        // By whom each broker was reached, and with which partition.
        let mut reached: SortedMap<i32, (i32, usize)> = SortedMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(giver) = queue.pop_front() {
            for at in members.iter().copied().filter(|at| partitions[*at].first == giver) {
                for taker in partitions[at].candidates.clone() {
                    if taker == from || reached.contains_key(&taker) {
                        continue;
                    }
                    reached.insert(taker, (giver, at));
                    if loads[&taker] + 1 < load {
                        hand_on(partitions, &reached, from, taker);
                        return true;
                    }
                    queue.push_back(taker);
                }
            }
        }
    }
    false
}

/// Moves the leaderships along the way from one broker to another.
fn hand_on(partitions: &mut [Led<'_>], reached: &SortedMap<i32, (i32, usize)>, from: i32, to: i32) {
    let mut taker = to;
    while taker != from {
        let (giver, at) = reached[&taker];
        partitions[at].first = taker;
        taker = giver;
    }
}

/// Goes over all partitions, and gives each to a candidate with at least two fewer in all if its topic gets no less even by
/// that. Whether one was given.
fn exchange(partitions: &mut [Led<'_>], loads: &mut SortedMap<&str, Loads>, all: &mut Loads) -> bool {
    let mut is_changed = false;
    for partition in partitions {
        let Some(of_topic) = loads.get_mut(partition.topic) else { continue };
        let from = partition.first;
        let others = partition.candidates.iter().copied().filter(|to| of_topic[&from] > of_topic[to]);
        let Some(to) = others.min_by_key(|to| all[to]) else { continue };
        if all[&to] + 1 < all[&from] {
            hand_over(partition, to, [&mut *of_topic, &mut *all]);
            is_changed = true;
        }
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led<'a>(topic: &'a str, first: i32, candidates: &[i32]) -> Led<'a> {
        Led { topic, first, candidates: candidates.to_vec() }
    }

    fn shares(partitions: &[Led<'_>], topic: Option<&str>) -> Vec<usize> {
        let is_meant = |led: &&Led<'_>| topic.is_none_or(|topic| topic == led.topic);
        let mut loads = Loads::new();
        partitions.iter().filter(is_meant).for_each(|led| *loads.entry(led.first).or_default() += 1);
        loads.into_values().collect()
    }

    #[test]
    fn leaders_of_each_topic_and_of_all_are_spread() {
        let mut partitions = Vec::new();
        for (topic, count) in [("a", 4), ("b", 1), ("c", 1), ("d", 6)] {
            partitions.extend((0..count).map(|_| led(topic, 1, &[1, 2, 3])));
        }
        spread(&mut partitions);
        assert_eq!(shares(&partitions, None), [4, 4, 4]);
        assert_eq!(shares(&partitions, Some("d")), [2, 2, 2]);
        assert_eq!(shares(&partitions, Some("a")).iter().max(), Some(&2));
        let before = partitions.clone();
        spread(&mut partitions);
        assert_eq!(partitions, before, "what is even stays as it is");
    }

    #[test]
    fn a_leadership_reaches_a_broker_that_shares_no_partition_with_who_has_too_many() {
        let mut partitions =
            vec![led("t", 1, &[1, 2]), led("t", 1, &[1, 2]), led("t", 2, &[2, 3]), Led::fixed("u", 4)];
        spread(&mut partitions);
        let firsts: Vec<i32> = partitions.iter().map(|led| led.first).collect();
        assert_eq!(shares(&partitions, Some("t")), [1, 1, 1], "{firsts:?}");
        assert_eq!(firsts[3], 4);
    }

    #[test]
    fn the_others_keep_their_order_behind_the_first() {
        let mut replicas = [1, 2, 3, 4];
        put_first(&mut replicas, 3);
        assert_eq!(replicas, [3, 1, 2, 4]);
    }
}

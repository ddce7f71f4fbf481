//! The assignor of share groups, which distributes partitions among the subscribed members.

use super::ShareGroup;
use crate::ids::TopicId;
use crate::sorted::SortedMap;

impl ShareGroup {
    /// Recomputes the assignments of all members. Every subscriber of a topic gets at least one of its
    /// partitions. If a topic has two or more subscribers, each partition goes to at least two of them, so that
    /// its records do not have to wait until a dead member's session expires.
    pub(super) fn assign(&mut self) {
        for member in self.members.values_mut() {
            member.assigned.clear();
        }
        // Rotate the first member, so that topics with few partitions do not all start with the same member.
        let mut first_reader = 0;
        for (name, (topic, partitions)) in &self.topics.by_name {
            let is_subscribed = |names: &[String]| names.contains(name);
            let mut readers: Vec<&mut SortedMap<TopicId, Vec<i32>>> = self
                .members
                .values_mut()
                .filter(|member| is_subscribed(&member.persisted.subscribed_topic_names))
                .map(|member| &mut member.assigned)
                .collect();
            let count = readers.len();
            let Ok(partitions) = usize::try_from(*partitions) else { continue };
            if count == 0 || partitions == 0 {
                continue;
            }
            let mut assign_to = |partition: usize, reader: usize| {
                let partition = i32::try_from(partition).expect("a partition index fits in an i32");
                readers[(first_reader + reader) % count].entry(*topic).or_default().push(partition);
            };
            for index in 0..count.max(partitions) {
                assign_to(index % partitions, index);
            }
            // The partitions before this range already have a second reader.
            let single_reader = count.saturating_sub(partitions).min(partitions)..partitions;
            for partition in single_reader.filter(|_| count > 1) {
                assign_to(partition, partition + 1);
            }
            first_reader += partitions;
        }
        for member in self.members.values_mut() {
            member.assigned.values_mut().for_each(|partitions| partitions.sort_unstable());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ShareMember, SubscribedTopics};
    use super::*;
    use crate::random::SplitMix64;
    use crate::sorted::SortedSet;
    use highwater_protocol::messages::ShareGroupMemberMetadataValue;

    fn group(members: &[&[&str]], topics: &[(&str, i32)]) -> ShareGroup {
        let member = |subscribed: &&[&str]| ShareMember {
            persisted: ShareGroupMemberMetadataValue {
                subscribed_topic_names: subscribed.iter().map(|name| (*name).to_owned()).collect(),
                ..Default::default()
            },
            sent_epochs: None,
            assigned: SortedMap::new(),
        };
        let members =
            members.iter().enumerate().map(|(index, names)| (format!("m{index:03}"), member(names)));
        let topic = |(index, (name, partitions)): (u8, &(&str, i32))| {
            ((*name).to_owned(), (TopicId([index; 16]), *partitions))
        };
        let by_name = (0..).zip(topics).map(topic).collect();
        let mut group = ShareGroup {
            history: Default::default(),
            epoch: 1,
            members: members.collect(),
            topics: SubscribedTopics { by_name, ..SubscribedTopics::default() },
        };
        group.assign();
        group
    }

    fn assignments(group: &ShareGroup) -> Vec<Vec<i32>> {
        group.members.values().map(|member| member.assigned.values().flatten().copied().collect()).collect()
    }

    #[test]
    fn partitions_are_divided_or_shared() {
        let all: &[&str] = &["t"];
        assert_eq!(assignments(&group(&[all; 3], &[("t", 3)])), [vec![0, 2], vec![0, 1], vec![1, 2]]);
        assert_eq!(assignments(&group(&[all; 3], &[("t", 2)])), [vec![0], vec![1], vec![0, 1]]);
        assert_eq!(assignments(&group(&[all; 4], &[("t", 2)])), [[0], [1], [0], [1]]);
        assert_eq!(assignments(&group(&[all], &[("t", 2)])), [[0, 1]]);
        assert_eq!(assignments(&group(&[all], &[])), [vec![0; 0]]);
    }

    #[test]
    fn every_partition_has_a_reader_and_every_reader_a_partition() {
        const NAMES: [&str; 4] = ["a", "b", "c", "d"];
        let mut random = SplitMix64::new(7);
        for _ in 0..200 {
            let topics: Vec<_> =
                NAMES.iter().map(|name| (*name, 1 + (random.next_u64() % 9) as i32)).collect();
            let subscribed: Vec<Vec<&str>> = (0..1 + random.next_u64() % 12)
                .map(|_| NAMES.iter().copied().filter(|_| random.next_u64().is_multiple_of(2)).collect())
                .collect();
            let subscribed: Vec<&[&str]> = subscribed.iter().map(Vec::as_slice).collect();
            let group = group(&subscribed, &topics);
            for (name, (topic, partitions)) in &group.topics.by_name {
                let readers: Vec<_> = group
                    .members
                    .values()
                    .filter(|m| m.persisted.subscribed_topic_names.contains(name))
                    .collect();
                assert!(readers.iter().all(|member| !member.assigned[topic].is_empty()));
                let read: SortedSet<i32> = readers.iter().flat_map(|m| &m.assigned[topic]).copied().collect();
                assert!(readers.is_empty() || read.into_iter().eq(0..*partitions), "{name}");
                for partition in 0..*partitions {
                    let mut partition_readers =
                        readers.iter().filter(|m| m.assigned[topic].contains(&partition));
                    assert!(
                        readers.len() < 2 || partition_readers.nth(1).is_some(),
                        "{name}-{partition} has one reader"
                    );
                }
                let counts = readers.iter().map(|member| member.assigned[topic].len());
                assert!(
                    counts.clone().max().unwrap_or(0) <= counts.min().unwrap_or(0) + 2,
                    "the assignment is unbalanced"
                );
                let has_duplicate =
                    |m: &&ShareMember| m.assigned[topic].windows(2).any(|pair| pair[0] == pair[1]);
                assert!(!readers.iter().any(has_duplicate));
            }
        }
    }
}

//! The replicas of a topic to which a replication throttle applies (KIP-73).

use super::value::split_list;
use crate::ids::{BrokerId, PartitionIndex};

/// The replicas of a topic to which a replication throttle applies, parsed from
/// `leader.replication.throttled.replicas` or `follower.replication.throttled.replicas`.
///
/// Each `partition:broker` pair in these settings names the broker that applies the throttle: the leader in the
/// first setting, and the follower in the second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// No replica is throttled.
    #[default]
    None,
    /// All replicas of the topic are throttled (`*`).
    All,
    /// Only the listed `partition:broker` pairs are throttled. The list is sorted.
    Listed(Vec<(PartitionIndex, BrokerId)>),
}

impl ThrottledReplicas {
    /// Parses a list of throttled replicas: `*` for all replicas, or comma-separated `partition:broker` pairs.
    /// Other items are ignored, because the value was validated when it was set.
    pub fn parse(text: &str) -> Self {
        if text.trim() == "*" {
            return Self::All;
        }
        let parse_pair = |item: &str| {
            let (partition, broker) = item.split_once(':')?;
            Some((PartitionIndex(partition.trim().parse().ok()?), BrokerId(broker.trim().parse().ok()?)))
        };
        let mut pairs: Vec<_> = split_list(text).filter_map(parse_pair).collect();
        pairs.sort_unstable();
        pairs.dedup();
        if pairs.is_empty() { Self::None } else { Self::Listed(pairs) }
    }

    /// Returns whether the replica of `partition` on `broker` is throttled.
    pub fn contains(&self, partition: PartitionIndex, broker: BrokerId) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Listed(pairs) => pairs.binary_search(&(partition, broker)).is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_match_by_partition_and_broker() {
        let contains = |text: &str, partition: i32, broker: i32| {
            ThrottledReplicas::parse(text).contains(PartitionIndex(partition), BrokerId(broker))
        };
        assert_eq!(ThrottledReplicas::parse(""), ThrottledReplicas::None);
        assert!(contains("*", 7, 7) && contains(" * ", 7, 7));
        let text = "10:1, 0:2,0:2";
        assert!(contains(text, 10, 1) && contains(text, 0, 2));
        assert!(
            !contains(text, 0, 1) && !contains(text, 1, 1) && !contains(text, 10, 2) && !contains("", 0, 0)
        );
    }
}

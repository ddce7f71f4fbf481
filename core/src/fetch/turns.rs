//! Shares a client's fetch quota among its partitions.
//!
//! Under a small quota, the first partition that is read fills the response, and most responses lose their records to
//! the throttle. Clients and fetch sessions rotate their order after those responses too, so the same partition can
//! be first in every response that is delivered. This rotation advances only with delivered records.

use super::{FetchPartition, FetchSlot, TopicKey};
use crate::ids::PartitionIndex;

/// The round-robin order in which one connection's partitions are read, while its quota limits a response.
#[derive(Debug, Default)]
pub struct QuotaTurns {
    /// The partition that had the first turn in the last response with records.
    last_served: Option<(TopicKey, PartitionIndex)>,
}

impl QuotaTurns {
    /// Sorts `reads` so that the partitions after the last one served come first.
    pub fn sort(&self, reads: &mut [(FetchSlot, FetchPartition)]) {
        reads.sort_by(|(_, a), (_, b)| self.rank(a).cmp(&self.rank(b)));
    }

    /// Ends the turn of the first of the partitions whose records a response has `delivered`.
    pub fn advance<'a>(&mut self, delivered: impl Iterator<Item = &'a FetchPartition>) {
        if let Some(first) = delivered.min_by_key(|requested| self.rank(requested)) {
            self.last_served = Some((first.topic.clone(), first.partition));
        }
    }

    fn rank<'a>(&self, requested: &'a FetchPartition) -> (bool, &'a TopicKey, PartitionIndex) {
        let key = (&requested.topic, requested.partition);
        let has_had_turn = self.last_served.as_ref().is_some_and(|(topic, index)| key <= (topic, *index));
        (has_had_turn, key.0, key.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::FetchSet;
    use crate::ids::{Offset, TopicId};

    fn requested(index: i32) -> FetchPartition {
        FetchPartition {
            topic: TopicKey::Id(TopicId([1; 16])),
            partition: PartitionIndex(index),
            fetch_offset: Offset::ZERO,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            log_start_offset: Offset(-1),
            partition_bytes_max: 1 << 20,
        }
    }

    #[test]
    fn partitions_with_records_take_turns_whatever_the_order_of_the_request() {
        const IDLE: PartitionIndex = PartitionIndex(1);
        let mut turns = QuotaTurns::default();
        let mut served = Vec::new();
        for _ in 0..5 {
            let mut reads = FetchSet::new([2, 0, 3, 1].map(requested)).unwrap().take_dirty();
            turns.sort(&mut reads);
            let first = reads.iter().map(|(_, read)| read).find(|read| read.partition != IDLE).unwrap();
            served.push(first.partition.0);
            turns.advance(std::iter::once(first));
            // A response without records is nobody's turn.
            turns.advance(std::iter::empty());
        }
        assert_eq!(served, [0, 2, 3, 0, 2]);
    }
}

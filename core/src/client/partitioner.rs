//! Chooses the partition for a record in the same way as Kafka's Java producer.
//!
//! An explicitly requested partition takes precedence. Otherwise the murmur2 hash of the key decides. Records
//! without a key stick to one partition until it has received one batch's worth of bytes, and then move to
//! another (KIP-480, KIP-794).

use crate::ids::PartitionIndex;

/// Computes the hash that Kafka's default partitioner uses: murmur2 with Kafka's seed.
pub(crate) fn murmur2(data: &[u8]) -> i32 {
    const M: u32 = 0x5bd1_e995;
    const SEED: u32 = 0x9747_b28c;
    let mut h = SEED ^ data.len() as u32;
    let (words, rest) = data.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word);
        k = k.wrapping_mul(M);
        k ^= k >> 24;
        k = k.wrapping_mul(M);
        h = h.wrapping_mul(M) ^ k;
    }
    if !rest.is_empty() {
        for (i, byte) in rest.iter().enumerate() {
            h ^= u32::from(*byte) << (8 * i);
        }
        h = h.wrapping_mul(M);
    }
    h ^= h >> 13;
    h = h.wrapping_mul(M);
    (h ^ (h >> 15)) as i32
}

/// Returns the partition for `key` in a topic with `partitions` partitions:
/// `(murmur2(key) & 0x7fffffff) % partitions`.
///
/// # Panics
/// Panics if `partitions` is not positive.
pub fn partition_for_key(key: &[u8], partitions: i32) -> PartitionIndex {
    assert!(partitions > 0, "a topic has at least one partition");
    PartitionIndex((murmur2(key) & 0x7fff_ffff) % partitions)
}

/// Chooses the partition for each record that a producer sends to one topic.
#[derive(Clone, Debug)]
pub struct Partitioner {
    /// The number of bytes after which records without a key switch to another partition (`batch.size`).
    sticky_bytes: usize,
    sticky_partition: i32,
    sent_bytes: usize,
    rng_state: u64,
}

/// The error for a record whose requested partition does not exist, or whose topic has no partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("partition {partition} of a topic that has {partitions}")]
pub struct NoSuchPartition {
    /// The requested partition, or −1 if the record requested none.
    pub partition: PartitionIndex,
    /// The topic's partition count.
    pub partitions: i32,
}

impl Partitioner {
    /// Creates a partitioner that switches its sticky partition after `sticky_bytes` bytes. `seed` determines
    /// its random choices.
    pub const fn new(sticky_bytes: usize, seed: u64) -> Self {
        Self { sticky_bytes, sticky_partition: -1, sent_bytes: 0, rng_state: seed }
    }

    /// Chooses the partition for a record of `bytes` bytes, in a topic with `partitions` partitions: the
    /// `requested` one, or else by the hash of `key`, or else the current sticky partition. Fails if the
    /// requested partition does not exist, or the topic has no partitions.
    ///
    /// An empty key is hashed like any other key. Records without a key skip partitions that have no leader,
    /// unless no partition has one.
    pub fn partition(
        &mut self,
        requested: Option<PartitionIndex>,
        key: Option<&[u8]>,
        bytes: usize,
        partitions: i32,
        has_leader: impl Fn(PartitionIndex) -> bool,
    ) -> Result<PartitionIndex, NoSuchPartition> {
        match (requested, key) {
            (Some(partition), _) if (0..partitions).contains(&partition.0) => Ok(partition),
            (Some(partition), _) => Err(NoSuchPartition { partition, partitions }),
            (None, _) if partitions <= 0 => {
                Err(NoSuchPartition { partition: PartitionIndex(-1), partitions })
            }
            (None, Some(key)) => Ok(partition_for_key(key, partitions)),
            (None, None) => Ok(self.choose_sticky(bytes, partitions, has_leader)),
        }
    }

    fn choose_sticky(
        &mut self,
        bytes: usize,
        partitions: i32,
        has_leader: impl Fn(PartitionIndex) -> bool,
    ) -> PartitionIndex {
        let is_stale = self.sticky_partition >= partitions
            || self.sticky_partition < 0
            || !has_leader(PartitionIndex(self.sticky_partition));
        if is_stale || self.sent_bytes >= self.sticky_bytes {
            let next = self.random_other_partition(partitions);
            let mut candidates = (0..partitions).map(|n| (next + n) % partitions);
            // If no partition has a leader, choose one anyway: its records wait for a leader.
            self.sticky_partition =
                candidates.find(|partition| has_leader(PartitionIndex(*partition))).unwrap_or(next);
            self.sent_bytes = 0;
        }
        self.sent_bytes = self.sent_bytes.saturating_add(bytes.max(1));
        PartitionIndex(self.sticky_partition)
    }

    /// Picks a random partition other than the current sticky partition, unless that is the only one.
    fn random_other_partition(&mut self, partitions: i32) -> i32 {
        self.rng_state =
            self.rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let random = (self.rng_state >> 33) as i32;
        if self.sticky_partition < 0 || self.sticky_partition >= partitions {
            random % partitions
        } else if partitions == 1 {
            0
        } else {
            (self.sticky_partition + 1 + random % (partitions - 1)) % partitions
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur2_matches_kafkas_test_vectors() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()), hash, "{key}");
        }
    }

    #[test]
    fn explicit_partition_takes_precedence_over_the_key() {
        let mut p = Partitioner::new(100, 1);
        assert_eq!(
            p.partition(Some(PartitionIndex(3)), Some(b"abc"), 1, 4, |_| false),
            Ok(PartitionIndex(3))
        );
        assert_eq!(p.partition(None, Some(b"abc"), 1, 12, |_| true), Ok(PartitionIndex(479_470_107 % 12)));
        assert_eq!(
            p.partition(None, Some(b""), 1, 12, |_| true),
            Ok(partition_for_key(b"", 12)),
            "an empty key is a key"
        );
        for bad in [-1, 4, i32::MAX] {
            let partition = PartitionIndex(bad);
            assert_eq!(
                p.partition(Some(partition), None, 1, 4, |_| true),
                Err(NoSuchPartition { partition, partitions: 4 })
            );
        }
        assert!(p.partition(None, None, 1, 0, |_| true).is_err());
    }

    #[test]
    fn records_without_a_key_stick_for_a_batch_and_reach_every_partition() {
        let mut p = Partitioner::new(100, 7);
        let mut seen = [0; 5];
        let mut last = None;
        for _ in 0..200 {
            let run: Vec<_> = (0..10).map(|_| p.partition(None, None, 10, 5, |_| true).unwrap()).collect();
            assert!(run.windows(2).all(|pair| pair[0] == pair[1]), "ten records of ten bytes stay together");
            assert_ne!(Some(run[0]), last, "the next batch uses another partition");
            last = Some(run[0]);
            seen[run[0].0 as usize] += 1;
        }
        assert!(seen.iter().all(|n| *n > 20), "{seen:?}");
    }

    #[test]
    fn records_without_a_key_skip_leaderless_partitions() {
        let mut p = Partitioner::new(1, 7);
        let mut seen = [0; 5];
        for _ in 0..200 {
            let partition = p.partition(None, None, 1, 5, |partition| partition.0 % 2 == 0).unwrap();
            seen[partition.0 as usize] += 1;
        }
        assert!(seen[1] == 0 && seen[3] == 0 && [0, 2, 4].iter().all(|n| seen[*n] > 20), "{seen:?}");
        assert!(
            p.partition(None, None, 1, 5, |_| false).is_ok(),
            "a partition is chosen even if none has a leader"
        );
        assert_eq!(p.partition(None, Some(b"abc"), 1, 12, |_| false), Ok(partition_for_key(b"abc", 12)));
    }

    #[test]
    fn partition_is_in_range_when_the_topic_shrinks_or_has_one_partition() {
        let mut p = Partitioner::new(1, 7);
        for partitions in [9, 1, 1, 3] {
            for _ in 0..20 {
                assert!(
                    (0..partitions).contains(&p.partition(None, None, 1, partitions, |_| true).unwrap().0)
                );
            }
        }
    }
}

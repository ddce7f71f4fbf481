//! The hash with which `produce` maps keys to partitions.

use clap::ValueEnum;
use crc_fast::CrcAlgorithm;
use highwater_core::client::partitioner::partition_for_key;

/// The command must use the hash of the topic's other producers, or a key ends up in two partitions.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum KeyHash {
    Murmur2,
    Crc32,
}

impl KeyHash {
    /// Returns the partition of `key` in a topic with this number of `partitions`, which must be positive.
    pub(super) fn partition(self, key: &[u8], partitions: i32) -> i32 {
        match self {
            Self::Murmur2 => partition_for_key(key, partitions).0,
            Self::Crc32 => {
                let checksum = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, key);
                let index = checksum % u64::from(partitions.unsigned_abs());
                i32::try_from(index).expect("the remainder is less than the partition count")
            }
        }
    }
}

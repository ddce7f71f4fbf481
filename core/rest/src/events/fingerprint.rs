//! Ties a stream's position to the contents of the log.
//!
//! After a cluster is restored from older disks, new records reuse both the offsets and the leader epochs of the
//! lost ones. A position therefore also carries a short hash of the record before it, which a node compares with
//! the log when the stream resumes.

use highwater_core::batch::{BatchHeader, Record, crc32c};
use highwater_core::guard;
use highwater_core::ids::TopicId;
use highwater_core::random::mix;
use std::num::NonZeroU16;

/// A hash of the record at one offset. It covers only fields that replication, compaction and uploads preserve.
/// Clients store fingerprints in event ids, so the function must never change.
///
/// The hash has 16 bits because every event carries one for each partition. It is seeded with the topic id, which
/// streams do not reveal, so that a client that is bound to one key cannot simply hash guesses of other records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFingerprint(pub(super) NonZeroU16);

impl RecordFingerprint {
    /// Hashes the timestamp, key and value of a committed record.
    pub fn of_record(topic: TopicId, record: &Record) -> Self {
        let key = record.key.as_deref().map_or(0, crc32c);
        let value = record.value.as_deref().map_or(0, crc32c);
        Self::hash(topic, record.timestamp.0 as u64, u64::from(key) << 32 | u64::from(value))
    }

    /// Hashes a transaction marker or an aborted batch, whose records streams do not decode.
    pub(super) fn of_hidden_batch(topic: TopicId, header: &BatchHeader) -> Self {
        Self::hash(topic, header.max_timestamp.0 as u64, header.producer_id.0 as u64)
    }

    fn hash(topic: TopicId, timestamp: u64, content: u64) -> Self {
        let seed = u128::from_be_bytes(topic.0);
        let inputs = [seed as u64, timestamp, content, (seed >> 64) as u64];
        let hash = inputs.into_iter().fold(0, |hash, input| mix(hash ^ input));
        Self(NonZeroU16::new(hash as u16).unwrap_or(NonZeroU16::MIN))
    }
}

/// A stream's knowledge of the record directly before its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrecedingRecord {
    /// The node has yet to look the record up.
    Unknown,
    /// The fingerprint comes from an event id, and the node has yet to compare it with the log.
    Expected(RecordFingerprint),
    /// The fingerprint comes from the log.
    Verified(RecordFingerprint),
    /// The record does not exist, for example after compaction, or the node could not read it.
    Unavailable,
}

impl PrecedingRecord {
    pub(super) const fn fingerprint(self) -> Option<RecordFingerprint> {
        match self {
            Self::Expected(fingerprint) | Self::Verified(fingerprint) => Some(fingerprint),
            Self::Unknown | Self::Unavailable => None,
        }
    }

    /// Returns whether `actual`, the record in the log, may be the expected one.
    pub(super) fn is_consistent_with(self, actual: Self) -> bool {
        let fingerprints = self.fingerprint().zip(actual.fingerprint());
        fingerprints.is_none_or(|(expected, actual)| guard!(StreamLogUnchanged, expected == actual))
    }
}

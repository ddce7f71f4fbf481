//! Newtypes for the ids, epochs and offsets that functions exchange, with Kafka's names and integer widths.

use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The node id of a broker or controller. Kafka uses −1 for "no broker".
    BrokerId(i32)
}
number! {
    /// The epoch of a broker's registration, which changes each time the broker registers (KIP-380).
    BrokerEpoch(i64)
}
number! {
    /// A partition's index within its topic, from 0.
    PartitionIndex(i32)
}
number! {
    /// A partition's leader epoch, which increases with every leader election. −1 means unknown.
    LeaderEpoch(i32)
}
number! {
    /// The version of a partition's metadata, which increases with every change, including ISR changes.
    PartitionEpoch(i32)
}
number! {
    /// A record's position in its partition. End offsets are exclusive: the log end offset is the next offset
    /// to be assigned.
    Offset(i64)
}
number! {
    /// An idempotent producer's id (KIP-98). −1 means that the producer is not idempotent.
    ProducerId(i64)
}
number! {
    /// The epoch of a producer id, which fences older producers with the same id. −1 if there is no producer
    /// id.
    ProducerEpoch(i16)
}
number! {
    /// A record's sequence number, counted per producer id, epoch and partition. Wraps from `i32::MAX` to 0.
    Sequence(i32)
}
number! {
    /// An opaque id that matches a state machine's reply to its pending request. The code that submits the
    /// request allocates the token and maps it back to the requester. A token is meaningful only between one
    /// state machine and the code that runs it.
    Token(u64)
}

impl Offset {
    /// The first offset of a new partition.
    pub const ZERO: Self = Self(0);

    /// Returns this offset advanced by `n`.
    pub const fn plus(self, n: i64) -> Self {
        Self(self.0 + n)
    }
}

impl LeaderEpoch {
    /// The value (−1) that Kafka uses for an unknown leader epoch.
    pub const NONE: Self = Self(-1);

    /// Returns the leader epoch that follows this one.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl ProducerId {
    /// The producer id (−1) of a producer that is not idempotent.
    pub const NONE: Self = Self(-1);
}

impl Sequence {
    /// Returns this sequence number advanced by `n`. Wraps from `i32::MAX` to 0, as in Kafka.
    pub const fn plus(self, n: i32) -> Self {
        let sum = self.0 as i64 + n as i64;
        Self(if sum > i32::MAX as i64 { (sum - i32::MAX as i64 - 1) as i32 } else { sum as i32 })
    }
}

/// A topic's unique id. A topic that is recreated under the same name gets a new id (KIP-516).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    /// The all-zero value, which means that there is no topic id.
    pub const ZERO: Self = Self([0; 16]);
}

impl std::fmt::Debug for TopicId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl std::fmt::Display for TopicId {
    /// Formats the id as URL-safe base64 without padding, as Kafka does.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&highwater_protocol::Uuid(self.0), f)
    }
}

/// The random id that a data directory receives when it is created (KIP-853). It distinguishes a replacement
/// disk from the lost disk that had the same node id, so that a quorum voter which returns with an empty disk
/// cannot vote as its former self (CQ-09).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DirectoryId(pub [u8; 16]);

impl DirectoryId {
    /// The all-zero value, which means that the directory id is unknown.
    pub const UNKNOWN: Self = Self([0; 16]);
}

impl std::fmt::Debug for DirectoryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl std::fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&TopicId(self.0), f)
    }
}

/// Identifies a partition by topic id and partition index. Unlike a topic name, the id is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The id of the partition's topic.
    pub topic_id: TopicId,
    /// The partition's index within the topic.
    pub partition: PartitionIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_ids_display_in_kafka_format() {
        assert_eq!(TopicId([0; 16]).to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(TopicId([0xff; 16]).to_string(), "_____________________w");
    }

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(Sequence(i32::MAX).plus(1), Sequence(0));
        assert_eq!(Sequence(i32::MAX - 1).plus(5), Sequence(3));
    }
}

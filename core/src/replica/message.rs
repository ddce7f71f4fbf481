//! The replication messages between a follower and a leader: incremental fetches, and replies that carry
//! batches.
//!
//! A follower has one fetch session with each of its leaders, much as a consumer has with a broker (KIP-227).
//! The first fetch lists every partition. Later fetches list only partitions that were added or removed, or
//! whose position changed. At most one fetch is pending at the leader: a newer fetch replaces it, and the old
//! one receives an empty reply. Each partition's reply echoes the epochs and offset of the fetch, so that the
//! follower can detect a late reply. Batches travel in the frame's payload, exactly as they are stored in the
//! leader's log.
//!
//! Messages are encoded with postcard, in the version that the frame states. Add struct fields and enum
//! variants only at the end.

use super::EpochEnd;
use crate::ids::{BrokerEpoch, LeaderEpoch, Offset, TopicPartition};
use highwater_protocol::ErrorCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The version of the replication messages between followers and leaders. This build writes and reads only this
/// version.
pub const REPLICATION_VERSION: u8 = 0;

/// The maximum number of changed partitions, and of forgotten partitions, in one fetch request. The follower
/// lists any others in its next fetch.
pub(crate) const FETCH_PARTITIONS_MAX: usize = 20_000;

/// A follower's position in one partition, which it sends to the leader in a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchPosition {
    /// The partition's current leader epoch, as the follower knows it.
    pub leader_epoch: LeaderEpoch,
    /// The offset to fetch from, which is the follower's log end offset.
    pub offset: Offset,
    /// The offset up to which the follower acknowledges records: its log end, or its flushed end with
    /// `highwater.acks.durable`.
    pub safe_end: Offset,
    /// The latest leader epoch in the follower's epoch index, which is normally that of its last batch. It is
    /// [`LeaderEpoch::NONE`] if the index is empty, as for a new or reset log.
    pub last_epoch: LeaderEpoch,
    pub log_start: Offset,
}

/// One partition's entry in a follower's fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionFetch {
    pub partition: TopicPartition,
    /// The follower's position in the partition.
    pub position: FetchPosition,
}

/// A follower's incremental fetch request to a leader, for new data in all partitions of the session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaFetch {
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The session id, which increases with each new session within a broker epoch.
    pub session: u64,
    /// The sequence number of this fetch within its session. Sequence 0 opens the session.
    pub sequence: u64,
    /// The partitions that the follower adds to the session, or whose position has changed.
    pub changed: Vec<PartitionFetch>,
    /// The partitions that the follower removes from the session.
    pub forgotten: Vec<TopicPartition>,
}

/// The leader's reply to a [`ReplicaFetch`]. It contains only partitions that have an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaFetchReply {
    /// The leader's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The session id of the fetch that this reply belongs to.
    pub session: u64,
    /// The sequence number of the fetch that this reply belongs to.
    pub sequence: u64,
    /// The per-partition replies, or the error that the session is unknown.
    pub body: ReplicaFetchBody,
}

/// The content of a leader's reply to a follower's fetch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaFetchBody {
    /// The replies of the partitions that have an update. The list may be empty.
    Partitions(Vec<PartitionFetchReply>),
    /// The leader rejected the fetch: it does not know the session, expected another sequence number, or the
    /// session would have too many partitions. The follower must open a new session.
    UnknownSession,
}

/// The leader's reply for one partition of a follower's fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionFetchReply {
    pub partition: TopicPartition,
    /// The leader epoch that the follower sent in its fetch.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset that the follower sent.
    pub offset: Offset,
    /// The epoch of the follower's last batch, echoed from the fetch. It identifies the position even if the
    /// follower's log was truncated and has since grown back to the same offset.
    pub last_epoch: LeaderEpoch,
    /// The result of the fetch for this partition.
    pub outcome: FetchOutcome,
}

impl PartitionFetchReply {
    /// Whether the leader may send this reply's batches directly from the segment file (zero-copy).
    ///
    /// The socket references the file's pages until the follower has received them, and a log truncation can
    /// change those pages in the meantime. The follower must therefore already hold a batch of this leader's
    /// epoch. It then accepts only batches of that epoch, and no other broker writes such batches, so any
    /// changed data fail its validation.
    ///
    /// The follower must also have reached the high watermark. Otherwise it may need batches that are no longer
    /// in memory, and the task that writes to the connection must not block on the disk.
    pub fn can_send_from_file(&self) -> bool {
        let FetchOutcome::Data { high_watermark, .. } = self.outcome else { return false };
        self.offset >= high_watermark
            && crate::guard!(FileForFollowerEpoch, self.last_epoch == self.leader_epoch)
    }
}

/// The result of a follower's fetch for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchOutcome {
    /// The follower's log is a prefix of the leader's. The reply carries the following batches, if any.
    Data {
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start.
        log_start: Offset,
        /// The size of the returned batches in bytes. If it is not 0, the batches follow the encoded reply, as
        /// the next part of the network frame's payload.
        bytes: u32,
    },
    /// The logs diverge. Holds the leader's largest epoch that does not exceed the follower's last epoch, and
    /// that epoch's end offset in the leader's log.
    ///
    /// If the follower's log is empty and must restart at an earlier offset, holds `LeaderEpoch::NONE` and the
    /// leader's log start.
    Diverging(EpochEnd),
    /// The fetch offset is outside the leader's log. The fields give the log's range at the time of the check,
    /// because later values could make the follower truncate wrongly (PR-10).
    OutOfRange {
        /// The leader's log start.
        log_start: Offset,
        /// The leader's log end.
        log_end: Offset,
    },
    /// The leader rejected the fetch with this Kafka error code.
    Rejected(i16),
    /// The fetch offset is no longer on the leader's disk, only in the object store. The follower must restart
    /// its log where the store's records end. Only partitions that use tiered storage receive this outcome, so
    /// every node can decode it.
    InStore,
}

impl FetchOutcome {
    /// Creates the outcome that rejects a partition's fetch with `code`.
    pub const fn rejected(code: ErrorCode) -> Self {
        Self::Rejected(code.code())
    }

    /// Returns the size in bytes of the batches that accompany this outcome in the reply's payload, or 0 if
    /// there are none.
    pub const fn payload_bytes(&self) -> usize {
        match self {
            Self::Data { bytes, .. } => *bytes as usize,
            _ => 0,
        }
    }
}

/// The error for bytes that are not a valid replication message of a known version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a replication message of a known version")]
pub struct MalformedMessage;

fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, MalformedMessage> {
    if version != REPLICATION_VERSION {
        return Err(MalformedMessage);
    }
    match postcard::take_from_bytes(bytes) {
        Ok((message, [])) => Ok(message),
        _ => Err(MalformedMessage),
    }
}

impl ReplicaFetch {
    /// Encodes the fetch request with postcard.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("numbers and lists in memory always serialize")
    }

    /// Decodes a follower's fetch request. Fails if the version is unknown, or if the request is malformed or
    /// lists too many partitions.
    pub fn decode(version: u8, bytes: &[u8]) -> Result<Self, MalformedMessage> {
        let fetch: Self = decode(version, bytes)?;
        if fetch.changed.len() > FETCH_PARTITIONS_MAX || fetch.forgotten.len() > FETCH_PARTITIONS_MAX {
            return Err(MalformedMessage);
        }
        Ok(fetch)
    }
}

impl ReplicaFetchReply {
    /// Encodes the fetch reply with postcard.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("numbers and lists in memory always serialize")
    }

    /// Decodes a fetch reply. Fails if the version is unknown or the bytes are malformed.
    pub fn decode(version: u8, bytes: &[u8]) -> Result<Self, MalformedMessage> {
        decode(version, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId};

    fn fetch() -> ReplicaFetch {
        let partition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(3) };
        let position = FetchPosition {
            leader_epoch: LeaderEpoch(5),
            offset: Offset(300),
            safe_end: Offset(299),
            last_epoch: LeaderEpoch(-1),
            log_start: Offset(0),
        };
        ReplicaFetch {
            broker_epoch: BrokerEpoch(9),
            session: 2,
            sequence: 0,
            changed: vec![PartitionFetch { partition, position }],
            forgotten: vec![partition],
        }
    }

    fn replies() -> Vec<ReplicaFetchReply> {
        let partition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(3) };
        let outcomes = [
            FetchOutcome::Data { high_watermark: Offset(4), log_start: Offset(1), bytes: 200 },
            FetchOutcome::Diverging(EpochEnd { epoch: LeaderEpoch(2), end: Offset(70) }),
            FetchOutcome::OutOfRange { log_start: Offset(5), log_end: Offset(6) },
            FetchOutcome::rejected(ErrorCode::FencedLeaderEpoch),
        ];
        let partitions = outcomes.map(|outcome| PartitionFetchReply {
            partition,
            leader_epoch: LeaderEpoch(5),
            offset: Offset(300),
            last_epoch: LeaderEpoch(4),
            outcome,
        });
        let bodies = [ReplicaFetchBody::Partitions(partitions.into()), ReplicaFetchBody::UnknownSession];
        bodies
            .map(|body| ReplicaFetchReply { broker_epoch: BrokerEpoch(9), session: 2, sequence: 1, body })
            .into()
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    /// Pins the encoding that released versions send. Add new cases, but never change existing ones.
    #[test]
    fn released_bytes_stay_readable() {
        let topic = "07".repeat(16);
        assert_eq!(hex(&fetch().encode()), format!("12020001{topic}060ad804d604010001{topic}06"));
        let prefix = format!("{topic}060ad80408");
        let partitions =
            format!("120201000 4{prefix}000802c801{prefix}0104 8c01{prefix}020a0c{prefix}039401")
                .replace(' ', "");
        let golden = [partitions, "12020101".to_owned()];
        for (reply, golden) in replies().iter().zip(golden) {
            assert_eq!(hex(&reply.encode()), golden);
            assert_eq!(ReplicaFetchReply::decode(0, &reply.encode()).as_ref(), Ok(reply));
        }
        assert_eq!(ReplicaFetch::decode(0, &fetch().encode()), Ok(fetch()));
    }

    #[test]
    fn truncated_oversized_and_newer_messages_are_rejected() {
        let bytes = fetch().encode();
        assert_eq!(ReplicaFetch::decode(1, &bytes), Err(MalformedMessage));
        for len in 0..bytes.len() {
            assert_eq!(ReplicaFetch::decode(0, &bytes[..len]), Err(MalformedMessage));
        }
        let long = [&bytes[..], &[0]].concat();
        assert_eq!(ReplicaFetch::decode(0, &long), Err(MalformedMessage));
        let many =
            ReplicaFetch { forgotten: vec![fetch().forgotten[0]; FETCH_PARTITIONS_MAX + 1], ..fetch() };
        assert_eq!(ReplicaFetch::decode(0, &many.encode()), Err(MalformedMessage));
    }
}

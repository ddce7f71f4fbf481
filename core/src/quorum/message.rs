//! The messages between replicas of the metadata log. Every message is one-way, and a reply identifies the
//! request that it belongs to.
//!
//! The connection's handshake has already identified the sender (node, incarnation, directory) and its cluster.
//! A message is the postcard encoding of [`QuorumMessage`]. Record batches and snapshot chunks travel next to
//! it, as the frame's payload. New variants and fields may only be added at the end, and golden tests pin the
//! bytes of each variant.

use super::voters::ReplicaKey;
use crate::ids::{BrokerId, DirectoryId, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// The version of the encoding that [`QuorumMessage::encode`] produces. Each network frame that carries a
/// quorum message declares this version.
pub const MESSAGE_VERSION: u8 = 0;

/// Identifies a metadata snapshot, which is the result of replaying all records below `end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The exclusive end of the records that the snapshot covers.
    pub end: Offset,
    /// The leader epoch of the last record below `end`.
    pub epoch: LeaderEpoch,
}

/// One message between replicas of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumMessage {
    /// A voter requests a pre-vote, or a candidate requests a vote (KIP-595, KIP-996).
    Vote(VoteRequest),
    /// The reply to a vote or pre-vote request.
    VoteReply(VoteReply),
    /// A leader announces its epoch to a voter. It sends this after its election, and again while the voter
    /// does not fetch.
    BeginEpoch(BeginEpoch),
    /// A resigning leader notifies a voter, so that a successor is elected without waiting for a timeout.
    EndEpoch(EndEpoch),
    /// A follower or observer requests the next records, or a replica without a leader probes a peer to find
    /// the leader. The fetch offset acknowledges all earlier records.
    Fetch(FetchRequest),
    /// The reply to a fetch. Its record batches travel separately, as the payload of the network frame.
    FetchReply(FetchReply),
    /// A replica that cannot catch up from the leader's log requests a chunk of a snapshot (KIP-630).
    SnapshotFetch(SnapshotFetch),
    /// The reply to a snapshot fetch. The snapshot bytes travel separately, as the payload of the network
    /// frame.
    SnapshotChunk(SnapshotChunk),
    /// A dedicated controller reports its address and rack to the leader. Requires metadata level 8.
    RegisterController { epoch: LeaderEpoch, registration: crate::voters::ControllerRegistration },
    /// A replica tells the leader that its data directory was removed. Earlier releases drop this message.
    DiskLost { epoch: LeaderEpoch },
}

/// A request for a vote or pre-vote, sent as [`QuorumMessage::Vote`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The epoch of the election. For a pre-vote, this is the requester's current epoch.
    pub epoch: LeaderEpoch,
    /// Whether this is a pre-vote, whose reply does not bind the voter (KIP-996).
    pub is_pre_vote: bool,
    /// The directory id of the addressed voter, or `DirectoryId::UNKNOWN` while a new cluster has not recorded
    /// it. A node whose disk was replaced has another directory id, and must not vote in that voter's name.
    pub voter_directory_id: DirectoryId,
    /// The log end offset of the candidate.
    pub end: Offset,
    /// The epoch of the last record in the candidate's log.
    pub last_epoch: LeaderEpoch,
}

/// A voter's reply to a [`VoteRequest`], sent as [`QuorumMessage::VoteReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteReply {
    /// The current epoch of the replying voter.
    pub epoch: LeaderEpoch,
    /// The leader of `epoch`, if the replying voter knows it.
    pub leader: Option<ReplicaKey>,
    /// The epoch of the vote request, which lets the candidate discard stale replies.
    pub request_epoch: LeaderEpoch,
    /// Whether the request was for a pre-vote.
    pub is_pre_vote: bool,
    /// Whether the voter granted the vote or pre-vote.
    pub is_granted: bool,
}

/// A leader's announcement of its epoch to a voter, sent as [`QuorumMessage::BeginEpoch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginEpoch {
    /// The epoch in which the sender is the leader.
    pub epoch: LeaderEpoch,
    /// The directory id of the addressed voter, according to the leader's voter set.
    pub voter_directory_id: DirectoryId,
}

/// A leader's announcement that it resigns, sent as [`QuorumMessage::EndEpoch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndEpoch {
    /// The epoch in which the sender was the leader.
    pub epoch: LeaderEpoch,
    /// The preferred next leaders, starting with the voter that has the longest log.
    pub successors: Vec<BrokerId>,
}

/// A replica's request for the next records of the metadata log, sent as [`QuorumMessage::Fetch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The current quorum epoch of the fetching replica.
    pub epoch: LeaderEpoch,
    /// The correlation id, which the reply echoes.
    pub correlation: u64,
    /// The offset to fetch from. The sender has flushed all records below it.
    pub offset: Offset,
    /// The epoch of the sender's last record before `offset`.
    pub last_epoch: LeaderEpoch,
    /// The sender's high watermark. If the leader's is higher, the leader replies without waiting for new
    /// records.
    pub high_watermark: Offset,
}

/// The reply to a [`FetchRequest`], sent as [`QuorumMessage::FetchReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchReply {
    /// The current epoch of the replying replica.
    pub epoch: LeaderEpoch,
    /// The leader of `epoch`, if the replying replica knows it.
    pub leader: Option<ReplicaKey>,
    /// The correlation id of the fetch request.
    pub correlation: u64,
    /// The result of the fetch: records, a request to truncate or to load a snapshot, or `NotLeader`.
    pub outcome: FetchOutcome,
}

/// The result of a fetch from the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchOutcome {
    /// The fetch succeeded. The payload contains zero or more batches that start at the requested offset.
    Records {
        /// The leader's high watermark.
        high_watermark: Offset,
    },
    /// The follower's log diverges from the leader's below the requested offset, so the follower must truncate.
    Diverging {
        /// The largest epoch in the leader's log that does not exceed the request's `last_epoch`.
        epoch: LeaderEpoch,
        /// The end offset of `epoch` in the leader's log.
        end: Offset,
    },
    /// The replica must download a snapshot first, because the leader's log starts too late. Either the
    /// requested offset precedes the log start, or the request's `last_epoch` shows that the logs diverge
    /// before it.
    Snapshot {
        /// The id of the leader's newest snapshot.
        id: SnapshotId,
    },
    /// The replying replica is not the leader, or its epoch differs from the request's. A leader also uses this
    /// reply if the requester needs a snapshot and there is none. After an operator has recovered a lost
    /// quorum, replicas also send it without a request, to announce the new epoch.
    NotLeader,
    /// The leader's log lacks the history that the request's payload describes. Older releases send no such
    /// payload, and so never receive this outcome.
    HistoryMissing,
}

/// A replica's request for one chunk of a snapshot, sent as [`QuorumMessage::SnapshotFetch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFetch {
    /// The current quorum epoch of the replica that downloads the snapshot.
    pub epoch: LeaderEpoch,
    /// The correlation id, which the reply echoes.
    pub correlation: u64,
    /// The snapshot to download.
    pub id: SnapshotId,
    /// The byte position in the snapshot file at which the requested chunk starts.
    pub position: u64,
}

/// The leader's reply to a [`SnapshotFetch`], sent as [`QuorumMessage::SnapshotChunk`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The current epoch of the replying leader.
    pub epoch: LeaderEpoch,
    /// The correlation id of the snapshot fetch.
    pub correlation: u64,
    /// The snapshot that the chunk belongs to.
    pub id: SnapshotId,
    /// The byte position in the snapshot file at which this chunk starts.
    pub position: u64,
    /// The total size of the snapshot file in bytes, or `None` if the sender no longer has the file.
    pub size: Option<u64>,
}

impl QuorumMessage {
    /// Returns the sender's epoch.
    pub(super) const fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Vote(VoteRequest { epoch, .. })
            | Self::VoteReply(VoteReply { epoch, .. })
            | Self::BeginEpoch(BeginEpoch { epoch, .. })
            | Self::EndEpoch(EndEpoch { epoch, .. })
            | Self::Fetch(FetchRequest { epoch, .. })
            | Self::FetchReply(FetchReply { epoch, .. })
            | Self::RegisterController { epoch, .. }
            | Self::DiskLost { epoch }
            | Self::SnapshotFetch(SnapshotFetch { epoch, .. })
            | Self::SnapshotChunk(SnapshotChunk { epoch, .. }) => *epoch,
        }
    }

    /// Encodes the message for the wire.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("postcard can encode every message")
    }

    /// Decodes a message. Returns `None` if the bytes are malformed or have trailing data.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match postcard::take_from_bytes(bytes) {
            Ok((message, [])) => Some(message),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<QuorumMessage> {
        let (epoch, voter_directory_id) = (LeaderEpoch(3), DirectoryId([7; 16]));
        let leader = Some(ReplicaKey { id: BrokerId(2), directory_id: voter_directory_id });
        let id = SnapshotId { end: Offset(9), epoch: LeaderEpoch(2) };
        let reply =
            |outcome| QuorumMessage::FetchReply(FetchReply { epoch, leader: None, correlation: 5, outcome });
        vec![
            QuorumMessage::Vote(VoteRequest {
                epoch,
                is_pre_vote: true,
                voter_directory_id,
                end: Offset(10),
                last_epoch: LeaderEpoch(2),
            }),
            QuorumMessage::VoteReply(VoteReply {
                epoch,
                leader,
                request_epoch: LeaderEpoch(4),
                is_pre_vote: false,
                is_granted: true,
            }),
            QuorumMessage::BeginEpoch(BeginEpoch { epoch, voter_directory_id }),
            QuorumMessage::EndEpoch(EndEpoch { epoch, successors: vec![BrokerId(1), BrokerId(3)] }),
            QuorumMessage::Fetch(FetchRequest {
                epoch,
                correlation: 300,
                offset: Offset(10),
                last_epoch: LeaderEpoch(2),
                high_watermark: Offset(8),
            }),
            reply(FetchOutcome::Records { high_watermark: Offset(8) }),
            reply(FetchOutcome::Diverging { epoch: LeaderEpoch(1), end: Offset(4) }),
            reply(FetchOutcome::Snapshot { id }),
            reply(FetchOutcome::NotLeader),
            reply(FetchOutcome::HistoryMissing),
            QuorumMessage::SnapshotFetch(SnapshotFetch { epoch, correlation: 5, id, position: 128 }),
            QuorumMessage::SnapshotChunk(SnapshotChunk {
                epoch,
                correlation: 5,
                id,
                position: 128,
                size: Some(256),
            }),
        ]
    }

    /// The hex encodings of `samples()` as released versions send them; `{7}` is a placeholder for the
    /// directory id. Add lines, but never change existing ones.
    const GOLDEN: &[&str] = &[
        "000601{7}1404",
        "01060104{7}080001",
        "0206{7}",
        "0306020206",
        "0406ac02140410",
        "050600050010",
        "050600 05010208",
        "05060005021204",
        "0506000503",
        "0506000504",
        "06060512048001",
        "070605120480010180 02",
    ];

    #[test]
    fn messages_match_the_released_encoding() {
        let samples = samples();
        let hex = |m: &QuorumMessage| m.encode().iter().map(|b| format!("{b:02x}")).collect::<String>();
        assert_eq!(samples.len(), GOLDEN.len());
        for (message, golden) in samples.iter().zip(GOLDEN) {
            assert_eq!(hex(message), golden.replace("{7}", &"07".repeat(16)).replace(' ', ""), "{message:?}");
            assert_eq!(QuorumMessage::decode(&message.encode()).as_ref(), Some(message));
        }
    }

    #[test]
    fn malformed_messages_are_rejected() {
        assert_eq!(QuorumMessage::decode(&[]), None);
        assert_eq!(QuorumMessage::decode(&[99]), None);
        for message in samples() {
            let mut bytes = message.encode();
            bytes.push(0);
            assert_eq!(QuorumMessage::decode(&bytes), None, "{message:?}");
            assert_eq!(QuorumMessage::decode(&bytes[..bytes.len() - 2]), None, "{message:?}");
        }
    }
}

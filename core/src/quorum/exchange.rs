//! The inputs, effects and settings of the [`Quorum`](super::Quorum) state machine. The *shell* is the caller
//! that drives the state machine: it owns the disk and the network, passes in inputs, and carries out effects.

use super::contested::OtherQuorum;
use super::continuity::{HistoryConflict, ObservedFork};
use super::control::LogBatch;
use super::lineage::Lineage;
use super::message::{FetchReply, FetchRequest, QuorumMessage, SnapshotChunk, SnapshotId};
use super::rollback::PostponedElection;
use super::voters::{ReplicaKey, Voter, VoterHistory, VoterSet};
use crate::batch::ValidBatch;
use crate::ids::{BrokerId, LeaderEpoch, Offset, Token};
use crate::replica::LeaderEpochIndex;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The timeouts and size limits of the controller quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `controller.quorum.election.timeout.ms`: the base for the randomised time that a voter waits for a
    /// leader before it campaigns.
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`: how long a follower waits for a fetch reply before it abandons the
    /// leader. A leader resigns if no majority has fetched for 1.5 times this long.
    pub fetch_timeout: Duration,
    /// The longest time for which the leader delays its reply to a fetch when it has nothing to send. The
    /// replies also serve as the leader's heartbeats.
    pub fetch_wait_max: Duration,
    /// The base delay before a failed request or a probe for the leader is retried.
    pub retry_backoff: Duration,
    /// `controller.quorum.fetch.max.bytes`: the maximum size of the records in one fetch reply. A larger first
    /// batch is still sent.
    pub fetch_bytes_max: usize,
    /// `controller.quorum.fetch.snapshot.max.bytes`: the maximum number of snapshot bytes in one reply.
    pub snapshot_chunk_bytes_max: usize,
}

impl Default for QuorumConfig {
    fn default() -> Self {
        Self {
            election_timeout: Duration::from_millis(1000),
            fetch_timeout: Duration::from_millis(1500),
            fetch_wait_max: Duration::from_millis(300),
            retry_backoff: Duration::from_millis(50),
            fetch_bytes_max: 1 << 20,
            snapshot_chunk_bytes_max: 1 << 20,
        }
    }
}

/// A replica's current epoch and its vote in that epoch. Raft requires this record to survive every crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRecord {
    /// The highest leader epoch that the replica has seen.
    pub epoch: LeaderEpoch,
    /// The candidate that the replica voted for in `epoch`, if any. A placeholder with node id -1 means that
    /// the replica must not vote in `epoch`, because its log shows that the epoch already had a leader.
    pub voted_for: Option<ReplicaKey>,
}

/// The state of a metadata log replica that was recovered from disk at node startup.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveredQuorumState {
    /// The contents of the `quorum-state` file, or `None` if the file was never written.
    pub vote: Option<VoteRecord>,
    /// The start offset of the metadata log, with the epoch of the preceding record. The offset is the end of a
    /// snapshot, or 0.
    pub start: SnapshotId,
    /// The id of the newest complete snapshot, if any.
    pub snapshot: Option<SnapshotId>,
    /// The log end offset.
    pub end: Offset,
    /// The exclusive end of the records known to be on disk. A crashed process may have left later records in
    /// the page cache only.
    pub flushed: Offset,
    /// The start offset of each leader epoch in the log.
    pub epochs: LeaderEpochIndex,
    /// The terms of the snapshot and the log.
    pub lineage: Lineage,
    /// The history of voter sets: the snapshot's set or else the configured one, followed by the changes in the
    /// log.
    pub voters: VoterHistory,
    /// Whether the snapshot or the log contains a record of the voter set. If not, the first leader appends
    /// one.
    pub has_voters_record: bool,
}

/// An event that the [`Quorum`](super::Quorum) state machine handles.
#[derive(Clone, Debug)]
pub enum QuorumInput {
    /// A message arrived from another replica of the metadata log. The quorum validates the message and does
    /// not trust its contents.
    Received {
        /// The replica that sent the message.
        from: ReplicaKey,
        message: QuorumMessage,
        /// The record batches of a fetch reply, the bytes of a snapshot chunk, the history of a fetch, or the
        /// directory age of a vote reply.
        payload: Bytes,
    },
    /// A connection to the peer has been established.
    LinkUp(BrokerId),
    /// The peer's process is probably dead: its connection was reset, and new connections are refused.
    LinkDown(BrokerId),
    /// The controller proposes a batch to append to the metadata log. This input panics unless the replica is
    /// the leader. The controller serves requests that change metadata only while [`super::Quorum::is_active`].
    Propose(ValidBatch),
    /// A log flush has completed: all records below `through` are on disk.
    Flushed {
        /// The exclusive end of the flushed records.
        through: Offset,
    },
    /// This epoch and vote have been persisted, as [`QuorumEffect::StoreVote`] requested.
    VoteStored(VoteRecord),
    /// This node has written a snapshot of its metadata with this id, so the log before the snapshot's end is
    /// no longer needed.
    SnapshotTaken(SnapshotId),
    /// A snapshot downloaded from the leader has been verified, persisted and loaded, as
    /// [`QuorumEffect::InstallSnapshot`] requested.
    SnapshotInstalled {
        id: SnapshotId,
        /// The voter set stored in the snapshot, or `None` if the snapshot has no voters record.
        voters: Option<VoterSet>,
        lineage: Lineage,
    },
    /// [`QuorumEffect::InstallSnapshot`] failed because the snapshot is corrupt. The download restarts.
    SnapshotRejected(SnapshotId),
    /// An operator requests the addition of a voter (KIP-853).
    AddVoter {
        /// Identifies the request in the [`QuorumEffect::VoterChange`] reply.
        token: Token,
        /// The node id of the new voter.
        id: BrokerId,
        /// The directory id and endpoints of the new voter.
        voter: Voter,
        /// How long the leader waits for the new voter to catch up.
        catch_up_timeout: Duration,
    },
    /// An operator requests the removal of a voter (KIP-853).
    RemoveVoter {
        /// Identifies the request in the [`QuorumEffect::VoterChange`] reply.
        token: Token,
        /// The voter to remove.
        voter: ReplicaKey,
    },
    /// The endpoints of a voter have changed.
    UpdateVoter {
        /// The node id of the voter to update.
        id: BrokerId,
        /// The voter's unchanged directory id and its new endpoints.
        voter: Voter,
    },
    /// The node is about to shut down, so a leader should hand over its leadership.
    Resign,
}

/// An action that the [`Quorum`](super::Quorum) state machine requests from its caller, which owns the disk and
/// the network. The caller must carry out the storage effects, which modify the log or a snapshot file, in
/// order.
#[derive(Clone, Debug, PartialEq)]
pub enum QuorumEffect {
    /// Send a message to a peer.
    Send {
        /// The node to send the message to.
        to: BrokerId,
        message: QuorumMessage,
    },
    /// Send a fetch to a peer. The `payload` of its frame describes this replica's history.
    SendFetch { to: BrokerId, request: FetchRequest, payload: Bytes },
    /// Reply to a fetch with the log's batches in `from..until`, limited to the complete batches that fit in
    /// `controller.quorum.fetch.max.bytes`. A larger first batch is still sent.
    SendRecords {
        /// The node that sent the fetch.
        to: BrokerId,
        /// The fetch reply that accompanies the batches.
        reply: FetchReply,
        /// The first offset to send, which is a batch boundary.
        from: Offset,
        /// The exclusive end of the offsets to send.
        until: Offset,
    },
    /// Reply to a snapshot fetch with a chunk of the snapshot file. The code that carries out this effect reads
    /// the bytes and fills in `chunk.size`, or leaves it `None` if the file no longer exists.
    SendChunk {
        /// The node that requested the snapshot chunk.
        to: BrokerId,
        /// The reply that accompanies the snapshot bytes.
        chunk: SnapshotChunk,
    },
    /// Append the batch at the end of the metadata log, in order with the other effects that modify storage.
    Append(LogBatch),
    /// Truncate the metadata log durably, in order with the other effects that modify storage.
    Truncate {
        /// The new log end offset, which is a batch boundary.
        to: Offset,
    },
    /// Delete all records and restart the metadata log at the end of this installed snapshot, in order with the
    /// other effects that modify storage.
    Reset(SnapshotId),
    /// Advance the start of the metadata log to the end of this snapshot, in order with the other effects that
    /// modify storage.
    AdvanceLogStart(SnapshotId),
    /// Write one chunk of the snapshot that is being downloaded, in order with the other effects that modify
    /// storage.
    WriteSnapshot {
        id: SnapshotId,
        /// The byte position of the chunk in the snapshot file. Position 0 restarts the file.
        position: u64,
        /// The contents of the snapshot chunk.
        bytes: Bytes,
    },
    /// Verify, persist and load a completely downloaded snapshot, in order with the other effects that modify
    /// storage. Report the result with [`QuorumInput::SnapshotInstalled`] or [`QuorumInput::SnapshotRejected`].
    InstallSnapshot(SnapshotId),
    /// Sync the metadata log to disk, and then report that with [`QuorumInput::Flushed`].
    Flush,
    /// Persist the replica's epoch and vote, and then report that with [`QuorumInput::VoteStored`].
    StoreVote(VoteRecord),
    /// The high watermark has advanced: all records below `through` are committed, and may be applied to the
    /// node's metadata.
    Committed {
        /// The new high watermark, which is the exclusive end of the committed records.
        through: Offset,
    },
    /// The reply to [`QuorumInput::AddVoter`] or [`QuorumInput::RemoveVoter`].
    VoterChange {
        token: Token,
        /// `Ok` if the voter change is committed, or the reason why it failed.
        result: Result<(), VoterChangeError>,
    },
    /// Report an event in the node's log for operators.
    Log(QuorumEvent),
    /// Stop the node for the given reason. Either the leader's log lacks a record that this replica has
    /// committed, or an operator recovered a lost quorum on both this node and another node, and the other one
    /// is already running.
    Halt(&'static str),
}

/// The reason why a request to add or remove a voter failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterChangeError {
    /// This replica is not the leader. If it lost the leadership after accepting the change, the change may
    /// still be committed.
    NotLeader,
    /// The leader has not yet committed a record of its epoch, or another voter change is in progress.
    /// Overlapping changes could create two disjoint majorities (CQ-05). The requester should retry.
    Busy,
    /// The new voter did not catch up in time. It must run as an observer first.
    NotCaughtUp,
    /// A voter with this node id already exists.
    Duplicate,
    /// The replica to remove is not a voter.
    Unknown,
    /// The only remaining voter cannot be removed.
    LastVoter,
}

/// An event of the controller quorum that the node logs for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumEvent {
    /// This replica abandoned its leader, because the fetch timeout expired, the leader resigned, or the
    /// leader's process appears dead.
    LeaderLost {
        /// The leader that this replica abandoned.
        leader: ReplicaKey,
        /// Whether the leader is presumed to have stopped, because its link went down or it resigned, as
        /// opposed to being merely unresponsive.
        is_dead: bool,
    },
    /// This replica became a candidate and is requesting votes.
    Campaign {
        /// The epoch of the election.
        epoch: LeaderEpoch,
    },
    /// This replica does not campaign, because its majority depends on a voter that was rolled back.
    ElectionPostponed(PostponedElection),
    /// This replica won an election and is now the leader.
    Elected {
        /// The epoch that this replica now leads.
        epoch: LeaderEpoch,
        /// The voters that voted for this replica.
        granting: Vec<BrokerId>,
    },
    /// This replica started to follow a leader.
    Following {
        /// The leader that this replica now follows.
        leader: ReplicaKey,
        /// The epoch of the followed leader.
        epoch: LeaderEpoch,
    },
    /// This replica is no longer the leader.
    Resigned {
        /// The epoch in which this replica was the leader.
        epoch: LeaderEpoch,
        reason: &'static str,
        /// Whether the leader resigned because its node is shutting down cleanly.
        is_shutdown: bool,
    },
    /// This replica truncated its log to remove records that the leader does not have.
    Truncated {
        /// The log end offset before the truncation.
        from: Offset,
        /// The log end offset after the truncation.
        to: Offset,
    },
    /// The latest voter set has changed. The new set may not be committed yet.
    Voters(VoterSet),
    /// A leader's `BeginEpoch` named a directory id other than this replica's: the voter set lists a different
    /// disk for this node id. Holds the local replica's key.
    ForeignDirectory(ReplicaKey),
    /// This replica rejected the given candidate's vote request, because the request was meant for a disk that
    /// this node no longer has. Either the request names another directory id, or it names none and this
    /// replica replaces a damaged one.
    VoteForReplacedDisk(ReplicaKey),
    /// This replica has started to drop the messages of a peer that belongs to another quorum of the same cluster.
    OtherQuorum(OtherQuorum),
    /// This replica refuses the recovered quorum of the given epoch, because its own quorum works. The shell stores the
    /// epoch.
    RecoveryRefused(LeaderEpoch),
    /// This replica has just started a recovered quorum, but the given node leads the old one. The shell stops the node,
    /// and keeps it from starting again.
    RecoveryContested(BrokerId),
    /// Two replicas claim to be the leader of the same epoch, which violates Raft's election safety.
    SecondLeader {
        /// The leader that this replica already knows for the epoch.
        known_leader: ReplicaKey,
        /// The other replica that claims to be the leader of the same epoch.
        claimed_leader: ReplicaKey,
    },
    /// The given peer sent batches that are corrupt or do not continue the local log.
    BadRecords(ReplicaKey),
    /// This replica started to download a snapshot, because the leader's log no longer covers its fetch offset.
    FetchingSnapshot(SnapshotId),
    /// This replica does not follow the leader, which lacks its history.
    HistoryRefused(HistoryConflict),
    /// This leader lacks the history of the given node.
    HistoryMissing(BrokerId),
    /// This leader or follower has found that another node has a different history. The shell stores the evidence.
    ForkObserved(ObservedFork),
}

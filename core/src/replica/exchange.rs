//! The inputs, effects and replies of the [`Replica`](super::Replica) state machine.

use super::epochs::EpochEnd;
use super::message::FetchPosition;
use super::producers::{Producers, SequenceError};
use super::queries::Isolation;
use super::{CopyRequest, LostRange, ReplicaSettings};
use crate::batch::{StampedBatch, ValidBatch};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token};
use crate::sorted::SortedSet;
use crate::tier::{ManifestPointer, ProducerSnapshot};
use crate::time::{Instant, Timestamp};
use highwater_protocol::ErrorCode;
use std::sync::Arc;

/// The acknowledgement level of a produce request, which determines when the replica replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Reply once the leader has appended the batch (`acks=0` and `acks=1`). For `acks=0`, the broker discards
    /// the reply.
    Leader,
    /// Reply once every in-sync replica has the batch (`acks=-1`, or `all`).
    All,
}

/// An event that the [`Replica`](super::Replica) state machine handles.
#[derive(Debug)]
pub enum ReplicaInput {
    /// The controller made this replica the leader, or changed the ISR of the partition that it already leads.
    Lead(LeaderAssignment),
    /// The controller made another broker the leader, or left the partition without a leader.
    Follow {
        /// The new leader, or `None` while the partition has no leader.
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        /// The partition epoch of the metadata that names this leader.
        partition_epoch: PartitionEpoch,
    },
    /// The partition's latest unclean election has started this leader epoch.
    UncleanElection(LeaderEpoch),
    /// A client, or the coordinator that stores its state in this partition, requests the append of a batch.
    Produce {
        /// Identifies the requester in the [`ReplicaEffect::Reply`].
        token: Token,
        /// The validated batch to append.
        batch: ValidBatch,
        /// The acknowledgement level, which determines when the replica replies.
        acks: Acks,
        /// If set, the append fails unless this is the partition's current leader epoch. A coordinator passes
        /// the epoch in which it loaded its state.
        leader_epoch: Option<LeaderEpoch>,
    },
    /// Storage has appended all batches below `through` to the log, in the order requested.
    Appended {
        /// The new log end offset.
        through: Offset,
    },
    /// An append failed. The log's contents after the last confirmed end offset are unknown.
    AppendFailed,
    /// A flush has completed: all records below `through` would survive a power loss.
    Flushed {
        /// The exclusive end offset of the records that the completed flush made durable.
        through: Offset,
    },
    /// A flush failed. It is never retried, because the kernel may have dropped the dirty pages and would then
    /// report success (ST-01).
    FlushFailed,
    /// A read of the log found that this range of records is corrupt or unreadable.
    Damaged(LostRange),
    /// A follower has fetched, which acknowledges the records before its position. The fetch counts only if
    /// [`Replica::follower_bounds`] accepts the position.
    ///
    /// [`Replica::follower_bounds`]: super::Replica::follower_bounds
    FollowerFetched(FollowerFetch),
    /// The controller replied to a [`ReplicaEffect::ProposeIsr`].
    IsrReply {
        /// The leader epoch in which the ISR was proposed.
        leader_epoch: LeaderEpoch,
        /// The partition epoch on which the ISR proposal was based.
        partition_epoch: PartitionEpoch,
        /// The proposed ISR, with the broker epoch that the request named for each member.
        proposed: Vec<IsrMember>,
        /// The partition's epochs and ISR after the controller accepted the ISR proposal, or the reason why it
        /// rejected the proposal.
        result: Result<IsrAccepted, IsrRejection>,
    },
    /// The leader replied to this follower's fetch.
    Replicate(LeaderFetchResult),
    /// A mirror, which copies this partition from another cluster, requests a change to this leader's log so
    /// that it matches the source.
    Copy(CopyRequest),
    /// Storage has completed a [`ReplicaEffect::Truncate`] or [`ReplicaEffect::ResetLog`]. Flushes that started
    /// before the truncation are meaningless, and must not be reported afterwards.
    Truncated {
        /// The log end offset after a truncation: the requested offset, or the base offset of the batch that
        /// contained it.
        end: Offset,
        /// The producer state rebuilt from the remaining log, which is empty after a log reset. `None` if
        /// [`ReplicaEffect::Truncate`] did not request a rebuild.
        producers: Option<Producers>,
    },
    /// Delete all records before an offset (KIP-107).
    DeleteRecords {
        /// Identifies the requester in the [`ReplicaEffect::Reply`].
        token: Token,
        /// The first offset to retain, or −1 for the high watermark.
        before: Offset,
    },
    /// Retention has chosen a new log start offset; see [`crate::retention`]. A follower ignores this input.
    Retain {
        /// The first offset to retain.
        log_start: Offset,
    },
    /// Storage has persisted the log start offset of an earlier [`ReplicaEffect::AdvanceLogStart`].
    LogStartPersisted {
        /// The persisted log start offset, which may exceed the requested one.
        through: Offset,
    },
    /// Register a one-shot watch for a follower's fetch, which fires when the log end or the high watermark
    /// advances.
    WatchReplica {
        /// Identifies the waiting fetch in the [`ReplicaEffect::Wake`].
        token: Token,
        /// The follower's waiting fetch is woken once the leader's log end offset exceeds this offset.
        end_beyond: Offset,
        /// The follower's waiting fetch is woken once the leader's high watermark exceeds this offset.
        high_watermark_beyond: Offset,
    },
    /// Register a one-shot watch for a consumer's fetch, which fires when records beyond an offset become
    /// readable.
    Watch {
        /// Identifies the waiting fetch in the [`ReplicaEffect::Wake`].
        token: Token,
        /// The consumer's fetch offset. Its waiting fetch is woken once the readable end of the log exceeds
        /// this offset.
        beyond: Offset,
        /// Selects the readable end of the log: the high watermark or the last stable offset.
        isolation: Isolation,
    },
    /// The partition's current manifest pointer: the metadata entry that describes which of its records are in
    /// the object store. The broker sends this input before any role change from the same metadata update.
    Pointer(ManifestPointer),
    /// The producer state and leader epochs of the partition's records in the object store, as of a committed
    /// upload. The caller has already written this snapshot to a file next to the log.
    ProducerSnapshot(Arc<ProducerSnapshot>),
    /// Local retention allows the deletion of segments that are already uploaded to the object store. The log
    /// start offset does not change.
    DeleteLocal {
        /// The first offset to retain on the local disk.
        before: Offset,
    },
    /// The leader epochs of the partition's backup in the object store, for an elected replica that must catch
    /// up before it leads. The replica truncates any records that diverge from the backup.
    BackupEpochs(super::LeaderEpochIndex),
    /// Batches downloaded from the partition's backup in the object store, for an elected replica that must
    /// catch up before it leads.
    Downloaded {
        /// The complete record batches downloaded from the partition's backup in the object store, in offset
        /// order. The replica skips the batches that its log already contains.
        batches: Vec<StampedBatch>,
        /// Whether these are the last batches in the object store.
        is_last: bool,
    },
    /// Register a one-shot watch for a read that waits for the object store. It fires at the next
    /// [`ReplicaInput::ColdReadReady`], or when the replica's role or log start changes.
    WatchStore {
        /// Identifies the waiting read in the [`ReplicaEffect::Wake`].
        token: Token,
    },
    /// The object store has responded, so the waiting reads of records that are no longer on the local disk can
    /// continue.
    ColdReadReady,
    /// The requester with this token has disconnected or timed out, so the replica drops its pending request or
    /// watch.
    CancelWaiter {
        /// The token of the produce request, deletion or watch to drop.
        token: Token,
    },
    /// Compaction found no remaining records of the aborted transactions whose markers have these offsets, so
    /// they can leave the aborted transaction index.
    AbortedTransactionsCompacted(SortedSet<Offset>),
    /// The topic's configuration changed.
    Configure(ReplicaSettings),
    /// The replicas whose brokers are currently fenced or shutting down, according to the committed metadata.
    Inactive(Vec<BrokerId>),
    /// The topic is about to be deleted, so the replica rejects produced records, but not transaction markers.
    /// The block also applies to a follower that becomes the leader.
    BlockWrites {
        /// The time at which the block ends if the topic still exists.
        until: Instant,
    },
    /// The topic was deleted, or the partition was moved off this broker. The replica goes offline permanently.
    Delete,
}

/// The controller's state for a partition that this broker leads: its epochs, replicas, ISR and ELR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderAssignment {
    /// The leader epoch in which this broker leads the partition.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of this version of the partition's metadata.
    pub partition_epoch: PartitionEpoch,
    /// All replicas assigned to the partition.
    pub replicas: Vec<BrokerId>,
    /// The number of replicas without those that a reassignment is adding. It caps `min.insync.replicas`.
    pub replication_factor: usize,
    /// The in-sync replicas, including this broker.
    pub isr: Vec<BrokerId>,
    /// The eligible leader replicas: replicas outside the ISR that the controller may still elect (KIP-966).
    pub elr: Vec<BrokerId>,
}

/// A follower's fetch of one partition, as the leader receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The id of the broker that sent the fetch.
    pub broker: BrokerId,
    /// The broker epoch of the fetching broker, which identifies its incarnation.
    pub broker_epoch: BrokerEpoch,
    /// The follower's position in the partition's log.
    pub position: FetchPosition,
}

/// The leader's reply to a follower's fetch of one partition, together with the position that was fetched.
#[derive(Clone, Debug)]
pub struct LeaderFetchResult {
    /// The broker that sent the reply.
    pub leader: BrokerId,
    /// The leader epoch that the follower sent in the fetch.
    pub leader_epoch: LeaderEpoch,
    /// The offset that the follower fetched from.
    pub offset: Offset,
    /// The epoch of the follower's last batch, as sent in the fetch.
    pub last_epoch: LeaderEpoch,
    /// The batches that the leader returned for a follower's fetch, or the reason why it returned none.
    pub outcome: LeaderFetchOutcome,
}

/// The outcome of a follower's fetch of one partition. Any batches have been validated by
/// [`crate::batch::parse_replicated_batches`].
#[derive(Clone, Debug)]
pub enum LeaderFetchOutcome {
    /// The fetch succeeded, and returned the next batches of the leader's log.
    Data {
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
        /// Complete batches in offset order. Empty if only the high watermark or the log start has changed.
        batches: Vec<StampedBatch>,
    },
    /// The follower's log diverges from the leader's. Holds the leader's largest epoch that does not exceed the
    /// follower's last epoch, and its end offset on the leader.
    Diverging(EpochEnd),
    /// The follower's fetch offset is outside the leader's log.
    OutOfRange {
        /// The leader's log start offset.
        log_start: Offset,
        /// The leader's log end offset.
        log_end: Offset,
    },
    /// The records at the fetch offset are no longer on the leader's disk, only in the object store.
    InStore,
}

/// One member of a proposed ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrMember {
    /// The broker id of a member of the proposed ISR.
    pub broker: BrokerId,
    /// The broker epoch with which a member of the proposed ISR proved to be in sync. `None` for the leader
    /// itself and for a committed member that has not fetched in this leader epoch; the request to the
    /// controller then uses the broker epoch from the metadata.
    pub broker_epoch: Option<BrokerEpoch>,
}

/// A partition's epochs and ISR after the controller accepted an ISR proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrAccepted {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub isr: Vec<BrokerId>,
}

/// The reason why the controller did not apply an ISR proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsrRejection {
    /// The ISR proposal was based on outdated partition state or had an invalid member list, or the partition
    /// no longer exists. A metadata update will bring the current state.
    Stale,
    /// A member of the proposed ISR may not be in the ISR. Its broker is unregistered, fenced or shutting down,
    /// has restarted since it caught up, or has a failed log or a disk fault. The leader must discard the
    /// proposal.
    Ineligible,
    /// The proposal has a newer leader epoch or partition epoch than the controller knows, so the leader should
    /// send it again.
    Retry,
}

/// The reason why a replica truncates or resets its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncationReason {
    /// The local log diverges from the leader's log at the truncation offset.
    Diverged {
        /// The largest leader epoch that both logs may have in common.
        epoch: LeaderEpoch,
    },
    /// The follower restarts its log at the leader's log start offset. Either the leader's log starts at or
    /// after the end of the local log, or the follower of a mirror topic has an empty log that starts after the
    /// leader's log start.
    BehindLogStart,
    /// The follower's fetch offset is beyond the end of the leader's log.
    BeyondLogEnd,
    /// Replaces `Diverged` and `BeyondLogEnd` if the removed records were committed, or may have been.
    LeaderLacksCommitted,
    /// The local log is empty, and its start offset falls inside the leader's first batch.
    WithinBatch,
    /// The object store has records that the local log lacks, or that differ from the local ones.
    BehindStore,
    /// The log in a mirror's source cluster starts after the end of the local log.
    SourceStartsLater,
    /// An operator has requested the truncation of a mirror's copy (`highwater mirror resume --truncate`).
    OperatorRequest,
    /// The leader's compaction may have removed tombstones that the local log lacks.
    MissedTombstones,
}

/// An action that the [`Replica`](super::Replica) state machine requests from its caller, which performs all
/// I/O.
#[derive(Debug)]
pub enum ReplicaEffect {
    /// Append the batch to the log, then report [`ReplicaInput::Appended`] or [`ReplicaInput::AppendFailed`].
    Append(StampedBatch),
    /// Persist the new log start offset soon, then report [`ReplicaInput::LogStartPersisted`]. Segments
    /// entirely below that offset may be deleted. If the local part of a tiered log already starts later, it
    /// stays unchanged.
    AdvanceLogStart {
        /// The new log start offset.
        to: Offset,
    },
    /// Durably truncate the log to `to`, or to the base offset of the batch that contains `to`. Then report
    /// [`ReplicaInput::Truncated`].
    Truncate {
        /// The requested log end offset.
        to: Offset,
        /// Whether the truncated records may affect the producer state, which the caller must then rebuild from
        /// the remaining log.
        rebuild_producers: bool,
        /// The reason for the truncation.
        reason: TruncationReason,
    },
    /// Delete all records and restart the empty log at offset `at`. Then report [`ReplicaInput::Truncated`].
    ResetLog {
        /// The start offset and end offset of the new, empty log.
        at: Offset,
        /// The reason for resetting the log.
        reason: TruncationReason,
    },
    /// Propose a new ISR to the controller, then report [`ReplicaInput::IsrReply`]. The replica repeats the
    /// proposal if no reply arrives.
    ProposeIsr {
        /// The leader epoch in which this replica leads.
        leader_epoch: LeaderEpoch,
        /// The partition epoch on which the ISR proposal is based.
        partition_epoch: PartitionEpoch,
        /// The complete proposed ISR.
        isr: Vec<IsrMember>,
    },
    /// Flush the log soon, possibly in a group commit. Then report [`ReplicaInput::Flushed`] or
    /// [`ReplicaInput::FlushFailed`].
    Flush {
        /// The exclusive end of the records that the flush must cover.
        through: Offset,
    },
    /// Deliver a reply to the requester that waits under `token`. Each produce or delete request receives
    /// exactly one reply, unless it is cancelled first.
    Reply {
        /// The token of the produce or delete request.
        token: Token,
        /// The result to deliver to the requester.
        reply: ReplicaReply,
    },
    /// A waiting fetch's watch has fired, so the fetch should read the partition again. New data may be
    /// available, or the replica's role or log may have changed.
    Wake {
        /// The token with which the watch was registered.
        token: Token,
    },
}

/// A replica's reply to the part of a produce or delete request that concerns its partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaReply {
    /// The reply to [`ReplicaInput::Produce`].
    Produced(Result<ProduceResult, ProduceError>),
    /// The reply to [`ReplicaInput::DeleteRecords`], which holds the partition's new low watermark.
    RecordsDeleted(Result<Offset, ErrorCode>),
}

/// The result of a successful produce of one batch, as returned to the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceResult {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The broker's append time if the topic uses `LogAppendTime`, and otherwise −1. For a duplicate, this is
    /// the original batch's timestamp, as in Kafka.
    pub log_append_time: Timestamp,
    /// The partition's log start offset.
    pub log_start: Offset,
    /// Whether the batch had been appended before (KIP-98).
    pub is_duplicate: bool,
    /// Whether the batch belongs to a transaction.
    pub is_transactional: bool,
}

impl ProduceResult {
    /// Returns the result to send to the producer. Replaces a transactional duplicate with
    /// `NotLeaderOrFollower` unless `has_lease` confirms that no other broker can have been elected leader in
    /// place of this one.
    ///
    /// A deposed leader may have missed an abort marker. If the producer reuses a sequence number of the
    /// aborted transaction, that leader would mistake a new record for a duplicate (ID-03).
    pub fn check_lease(self, has_lease: impl FnOnce() -> bool) -> Result<Self, ProduceError> {
        if self.is_duplicate && self.is_transactional && !guard!(SequenceLease, has_lease()) {
            return Err(ProduceError {
                code: ErrorCode::NotLeaderOrFollower,
                message: "the batch looks like a duplicate, but another broker may lead by now".to_owned(),
            });
        }
        Ok(self)
    }
}

/// The reason why a produced batch was not appended, or was not replicated as requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceError {
    /// The error code that the client receives.
    pub code: ErrorCode,
    /// The error message for the client, which may be empty.
    pub message: String,
}

impl From<ErrorCode> for ProduceError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: String::new() }
    }
}

impl ProduceError {
    /// Returns the error to send to the producer. Replaces `OutOfOrderSequenceNumber` with
    /// `NotLeaderOrFollower` unless `has_lease` confirms that no other broker can have been elected leader in
    /// place of this one.
    ///
    /// A leader that was paused lacks the batches that its successor has accepted since, so a valid sequence
    /// number looks out of order. That error would be fatal for an idempotent producer whose request merely
    /// reached the wrong broker.
    #[must_use]
    pub fn check_lease(self, has_lease: impl FnOnce() -> bool) -> Self {
        if self.code == ErrorCode::OutOfOrderSequenceNumber && !guard!(SequenceLease, has_lease()) {
            return Self {
                code: ErrorCode::NotLeaderOrFollower,
                message: format!("{}, but another broker may lead by now", self.message),
            };
        }
        self
    }
}

impl From<SequenceError> for ProduceError {
    fn from(error: SequenceError) -> Self {
        match error {
            SequenceError::StaleEpoch { epoch, newest } => Self {
                code: ErrorCode::InvalidProducerEpoch,
                message: format!("epoch {epoch} of the producer has ended: its newest is {newest}"),
            },
            SequenceError::InTransaction => Self {
                code: ErrorCode::InvalidTxnState,
                message: "the producer has an open transaction here, and the batch is not part of it"
                    .to_owned(),
            },
            SequenceError::StaleCoordinator => ErrorCode::TransactionCoordinatorFenced.into(),
            SequenceError::OutOfOrder { base_sequence, last_sequence } => Self {
                code: ErrorCode::OutOfOrderSequenceNumber,
                message: format!("sequence {base_sequence} does not follow {last_sequence}"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_in_a_transaction_needs_a_lease() {
        let is_accepted = |is_duplicate, is_transactional, has_lease| {
            let (base_offset, log_start) = (Offset::ZERO, Offset::ZERO);
            let produced = ProduceResult {
                base_offset,
                log_append_time: Timestamp::NONE,
                log_start,
                is_duplicate,
                is_transactional,
            };
            produced.check_lease(|| has_lease).is_ok()
        };
        assert!(!is_accepted(true, true, false));
        assert!(
            is_accepted(true, true, true)
                && is_accepted(true, false, false)
                && is_accepted(false, true, false)
        );
    }
    use crate::ids::{ProducerEpoch, Sequence};

    #[test]
    fn an_out_of_order_sequence_error_needs_a_lease() {
        let out_of_order = || {
            ProduceError::from(SequenceError::OutOfOrder {
                base_sequence: Sequence(9),
                last_sequence: Sequence(4),
            })
        };
        let stale = || {
            ProduceError::from(SequenceError::StaleEpoch {
                epoch: ProducerEpoch(1),
                newest: ProducerEpoch(2),
            })
        };
        assert_eq!(out_of_order().check_lease(|| true), out_of_order());
        let deposed = out_of_order().check_lease(|| false);
        assert_eq!(deposed.code, ErrorCode::NotLeaderOrFollower);
        assert!(deposed.message.starts_with("sequence 9 does not follow 4"), "{deposed:?}");
        assert_eq!(stale().check_lease(|| false), stale(), "a stale producer epoch is stale on every leader");
    }
}

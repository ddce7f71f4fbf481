//! The list of all guards, each with the rule that it enforces.

macro_rules! guards {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Identifies a safety check that the simulator can switch off. Each variant documents the rule that
        /// its check enforces.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Guard { $($(#[$doc])* $name,)* }

        impl Guard {
            /// All guards, in declaration order.
            pub const ALL: &'static [Guard] = &[$(Guard::$name,)*];

            /// Returns the guard's name as it appears in scenario files.
            pub const fn name(self) -> &'static str {
                match self { $(Guard::$name => stringify!($name),)* }
            }
        }
    };
}

guards! {
    // -- replica and fetch
    /// Checks that a leader serves a client's fetch only if the fetch carries the current leader epoch, or no
    /// epoch (KIP-320).
    FetchLeaderEpoch,
    /// Checks that a leader rejects a batch whose producer epoch is older than the newest known epoch of that
    /// producer (KIP-98).
    ProducerEpochNotStale,
    /// Checks that a batch of a known producer starts at the producer's next sequence number, or at 0 in a new
    /// producer epoch (KIP-98).
    ProducerSequenceIsNext,
    /// Checks that a leader reports an out-of-order sequence, or a duplicate in a transaction, only while it
    /// holds its lease: the period in which the controller cannot have replaced it. Without the lease, a new
    /// leader may have batches that this leader lacks (oracle O3: no batch is appended twice).
    SequenceLease,
    /// Checks that an append that specifies a leader epoch is accepted only by the leader of that epoch.
    AppendLeaderEpoch,
    /// Checks that a leader accepts a produce with acks=all only while at least `min.insync.replicas` replicas
    /// are in sync.
    AppendMinIsr,
    /// Ensures that a replica uses the configured value of `min.insync.replicas` (oracle O14: enough replicas
    /// hold each acknowledged record).
    MinIsrAsSet,
    /// Ensures that the health assessment does not rely on a voter that is down or lags (oracle O112).
    RisksCountMissingVoters,
    /// Checks that a produce with acks=all succeeds only if enough replicas are still in sync when the leader
    /// responds (KAFKA-1555).
    AckMinIsr,
    /// Checks that the high watermark advances only while at least `min.insync.replicas` replicas are in sync,
    /// and no replica outside the ISR is eligible to lead (KIP-966).
    HighWatermarkMinIsr,
    /// Checks that a new leader treats its high watermark as accurate only once the high watermark has reached
    /// the start offset of the leader's epoch.
    HighWatermarkKnown,
    /// Checks that a replica ignores a leader or ISR update that is stale by its leader epoch and partition
    /// epoch.
    LeadershipNotStale,
    /// Checks that a leader accepts a follower's fetch only if the fetch carries the current leader epoch.
    FollowerFetchEpoch,
    /// Checks that a leader ignores the progress in a follower's fetch that comes from an older incarnation of
    /// that broker (KIP-903).
    FollowerBrokerEpoch,
    /// Checks that an incremental fetch carries the next epoch of its fetch session (KIP-227).
    FetchSessionEpoch,
    /// Checks that the log start offset never exceeds the high watermark (known bug ST-11).
    LogStartBelowHighWatermark,
    /// Checks that a search by timestamp starts at the start of the log's files only if that is not below the
    /// replica's log start offset (oracle O70: ListOffsets returns no deleted record).
    SearchFromLogStart,
    /// Ensures that, with `highwater.acks.durable`, the high watermark covers only flushed records.
    HighWatermarkFlushed,
    /// Ensures that the high watermark waits for the maximal ISR: every replica in the committed ISR or in a
    /// proposed ISR (known bug PR-05, KIP-497).
    HighWatermarkMaximalIsr,
    /// Checks that a follower joins the ISR only after its log has reached the start offset of the leader's
    /// epoch (known bug PR-04).
    IsrGrowthEpochStart,
    /// Checks that a follower joins the ISR only after its log start offset has caught up with every
    /// DeleteRecords request that the leader has acknowledged (oracle O13: replicas agree on deletions, and the
    /// log start never decreases; KIP-107).
    IsrGrowthLogStart,
    /// Checks that a leader completes a DeleteRecords request only while enough replicas are in sync. With
    /// fewer, a replica outside the ISR that has not applied the deletion could be elected (oracle O13:
    /// replicas agree on deletions, and the log start never decreases; KIP-966).
    DeletionMinIsr,
    /// Checks that a leader ignores the controller's reply to an ISR proposal from another leader epoch.
    IsrAnswerLeaderEpoch,
    /// Checks that a late reply to an older ISR proposal does not complete a newer proposal (known bug PR-14).
    IsrAnswerCurrent,
    /// Ensures that the replicas of a rejected ISR proposal stay in the maximal ISR until a newer partition
    /// epoch invalidates all copies of the proposal that may still be in flight (known bug PR-14).
    IsrRefusedCounts,
    /// Checks that a leader records a follower's progress only if the follower's log is a prefix of the
    /// leader's log.
    FollowerFetchVerified,
    /// Checks that, if a follower's log diverges from the leader's, the leader reports the divergence and sends
    /// no records (KIP-320).
    FollowerNotDiverged,
    /// Checks that a leader resets a follower whose empty log starts after the leader's log start, because the
    /// follower would lack the records in between. The leader makes an exception if the controller may elect
    /// that follower and an earlier leader may have deleted those records.
    FollowerSkipsNoRecords,
    /// Ensures that a follower retains the records above its high watermark until the leader reports that they
    /// diverge (known bug PR-01).
    FollowerKeepsTail,
    /// Ensures that a diverging follower truncates to the smaller of the two logs' end offsets in their largest
    /// common epoch (known bug PR-02, KIP-279).
    DivergenceMinimum,
    /// Checks that a follower accepts a fetch reply only from the broker that it currently follows (known bug
    /// PR-11).
    ReplicaAnswerLeader,
    /// Checks that a follower accepts a fetch reply only if the reply is for its current leader epoch (known
    /// bug PR-11).
    ReplicaAnswerEpoch,
    /// Checks that a follower accepts a fetch reply only if the reply is for its current fetch offset (known
    /// bug PR-11).
    ReplicaAnswerOffset,
    /// Checks that a new leader returns the latest offset only after its high watermark has caught up (known
    /// bug OF-07, KIP-207).
    LatestOffsetKnown,
    /// Checks that a follower accepts a fetch reply only if its last batch still has the epoch that the fetch
    /// carried. A log that was truncated and has grown again may end at the same offset with different records
    /// (known bug PR-11).
    ReplicaAnswerLastEpoch,
    /// Checks that a follower rejects replicated batches whose epoch is greater than the leader's epoch (known
    /// bug PR-11).
    ReplicaBatchEpoch,
    /// Ensures that a leader does not make a follower truncate batches that the leader itself is still
    /// appending to disk (known bug PR-10).
    FollowerAheadOfAppend,
    /// Checks that a follower's fetch carries the next sequence number of its fetch session, and comes from the
    /// newest process of its broker.
    ReplicaSessionSequence,
    /// Ensures that a leader's fetch session passes a follower's fetch position to the local replica again and
    /// again until that replica records it. The replica may reject the position just before it becomes the
    /// leader, and an idle follower does not send the position again.
    ReplicaPositionTaken,
    /// Checks that a follower's fetcher ignores a fetch reply that does not belong to its current fetch
    /// session.
    ReplicaReplySession,
    /// Ensures that a replica rebuilds its producer state from the log at startup (oracle O15: producer state
    /// matches a replay of the log).
    ProducersRebuilt,
    /// Ensures that recovery accepts a log whose start offset is in the middle of its first batch (KIP-107).
    LogStartInsideBatch,
    /// Ensures that a waiting fetch wakes only for records beyond the high watermark, or beyond the last stable
    /// offset for `read_committed`. A read stops early before records that were lost to damage, and waiting at
    /// that offset would wake the fetch at once, again and again (oracle L12: no component wakes itself
    /// indefinitely).
    WatchBehindGap,
    /// Checks that a follower advances its log start offset only when its leader does, and not by its own
    /// retention, unless its storage has failed (oracle O13: replicas agree on deletions, and the log start
    /// never decreases).
    RetentionOnLeader,
    /// Checks that age-based deletion does not use a wall clock that has just jumped (oracle O1: acknowledged
    /// records are retained; oracle O15: producer state matches a replay of the log).
    ClockJumpWaits,
    /// Checks that age-based deletion does not use a wall clock that the other nodes contradict (oracle O105: a
    /// wrong clock deletes no record).
    ClockAgreesWithPeers,
    // -- peers
    /// Checks that the peer handshake rejects a node of a different cluster.
    PeerClusterId,
    /// Checks that the peer handshake rejects a node whose id is in use by a node with a different data
    /// directory.
    PeerDirectoryId,
    /// Checks that the peer handshake rejects a new process of a node whose previous process is still connected
    /// (oracle O92: a second process evicts nobody).
    PeerSingleProcess,
    /// Checks that a node without metadata founds no cluster while its own calls it (oracle O104).
    FounderNotCalled,
    /// Checks that frames use an accepted connection instead of waiting for a dial attempt (oracle O106: a
    /// firewall in front of one node stalls no partition).
    PeerUsesAcceptedLink,
    /// Checks that a node executes a forwarded request only before its sender can have reported a timeout (oracle
    /// O97: such a request overwrites no later change).
    ForwardedBeforeDeadline,
    // -- storage
    /// Checks that recovery treats a log's directory as synced to disk only if the log has contained a record.
    /// A clean shutdown does not sync the directory of a log that never had one (known bug ST-03).
    LogNamesOnceSynced,
    /// Checks that a replica uses a checkpoint of state derived from its log, such as producer state, only if
    /// the checkpoint matches the log. The log must still contain the checkpoint's last batch, and must not
    /// start before the checkpoint's start offset (oracle O15: producer state matches a replay of the log).
    SnapshotFitsLog,
    /// Checks that the batches that an index points to are verified, by checksum, to be the batches that were
    /// appended to that segment (oracle O41: no damaged or misplaced record is served).
    IndexSpan,
    /// Checks that data read for a follower is discarded if the log was truncated after the read was planned.
    ReadPlanNotCut,
    /// Checks that a leader sends batches directly from their file (zero-copy) only to a follower whose last
    /// batch has the leader's epoch. Such a follower rejects the data if a truncation changes the file during
    /// the send.
    FileForFollowerEpoch,
    /// Checks that a simulated broker serves or replicates batches only if none of them is damaged (oracle O41:
    /// no damaged or misplaced record is served).
    RecordsChecked,
    /// Ensures that, after a possible power loss, a node records that its files can be trusted (the page cache
    /// is intact) only once it has recovered all logs. Otherwise a restart during the recovery would skip the
    /// rest of it.
    PageCacheAfterRecovery,
    /// Ensures that log files without a stored topic id are removed, and not treated as data of the current
    /// topic of that name (known bug ST-07, known bug PR-15).
    UnnamedRecordsRemoved,
    /// Ensures that, after an unclean shutdown, a node rewrites the tail of each log, because a failed sync may
    /// have left it in the page cache but not on disk (known bug ST-01).
    TailRenewed,
    /// Checks that an append uses the journal only if all earlier bytes of its log are durable or in the journal
    /// (oracle O40: a log retains everything that was flushed).
    JournalPrefixDurable,
    /// Checks that the journal overwrites only blocks that a checkpoint has freed (oracle O40).
    JournalBlocksFree,
    /// Ensures that a checkpoint syncs the segments before it frees their journal entries (oracle O40).
    JournalCheckpointSyncs,
    /// Checks that a replay ignores the blocks that an earlier lap has left in the journal's ring (oracle O40).
    JournalBlockOfThisLap,
    /// Checks that a replay does not restore bytes that the log has since removed or rewritten (oracle O40).
    JournalEntryNotRevoked,
    /// Checks that a replay does not write into the log of a later topic with the same name (oracle O40).
    JournalEntryOfThisTopic,
    /// Checks that no sync of a file succeeds after one has failed, because the kernel has dropped the unwritten
    /// bytes (known bug ST-01).
    SyncFailureIsFinal,
    /// Checks that, after a possible power loss, a broker discards its previous broker epoch, so it cannot
    /// claim that its logs are complete (known bug PR-06, KIP-966).
    LostTailEndsLife,
    /// Checks that, after a kill, each log still reaches the end offset that the previous process recorded, so
    /// a replica whose files were removed or shortened does not count as complete (oracle O7: every replica
    /// that may be elected has all committed records).
    RecordedEndReached,
    /// Checks that no segment was shortened or removed since it was sealed, so that lost batches are not taken
    /// for a gap that compaction has left (oracle O62: a loss is reported).
    SealedSegmentComplete,
    /// Ensures that a transaction whose marker may be among lost records neither stays open nor takes the outcome of
    /// a later one (oracle O62: a loss is reported, and nothing wrong is served).
    UndecidedAtLoss,
    /// Ensures that a node whose metadata are damaged takes a new directory id in the quorum, so it cannot vote
    /// for a leader that lacks records which it has acknowledged (oracle O39: the quorum follows Raft's rules).
    DamagedVoterReplaced,
    /// Checks that the controller replaces an absent voter only after the healing delay (oracle O110).
    VoterReplacedAfterDelay,
    // -- coordinators
    /// Checks that a coordinator handles requests only after it has loaded its log to the end (known bug
    /// OF-04).
    CoordinatorLoaded,
    /// Checks that a coordinator ignores records that were read for a load of its log other than the current
    /// load.
    CoordinatorLoadCurrent,
    /// Checks that a coordinator ignores the result of an append that is not in flight for its currently loaded
    /// state (known bug GC-04).
    CoordinatorAppendCurrent,
    /// Checks that a coordinator returns committed offsets only while its broker holds a lease from the
    /// controller, which rules out that a new coordinator was elected (oracle O20: all clients see the latest
    /// committed offset; known bug OF-07).
    CoordinatorLease,
    /// Checks that a group member's request carries the group's current generation (known bug OF-01).
    GroupGeneration,
    /// Checks that a static member's request comes from the member that currently owns its instance id (known
    /// bug GC-01, KIP-345).
    GroupInstanceId,
    /// Checks that the offsets of a group that has members can expire only while the group is stable (known bug
    /// OF-05).
    OffsetExpiryStable,
    /// Checks that a committed offset is returned only for the topic id for which it was committed, if both
    /// topic ids are known. Also ensures that deleting a topic deletes its committed offsets (known bug OF-06).
    OffsetTopicId,
    /// Ensures that a group member that is loaded from the log has the same timeouts as before the reload
    /// (oracle O24: a coordinator's state matches a replay of its log, and has all its deadlines).
    MemberReloadedWhole,
    /// Ensures that a heartbeat extends only the session of the member that sent it (oracle O23: a live member
    /// owns every partition of a stable group).
    HeartbeatOfOneMember,
    // -- transactions
    /// Checks that a partition accepts the first write of a transaction only after the transaction coordinator
    /// has verified the transaction (known bug TX-01, KIP-890).
    TransactionVerified,
    /// Checks that a partition ignores the coordinator's verification of a transaction whose marker is already
    /// in the log (known bug TX-01).
    TransactionStillOpen,
    /// Ensures that ending a transaction bumps the producer epoch, for clients that support it (known bug
    /// TX-01, KIP-890).
    TransactionEndsEpoch,
    /// Ensures that a transaction timeout bumps the producer epoch (known bug TX-01).
    TimeoutEndsEpoch,
    /// Checks that a request to the transaction coordinator carries the producer's current epoch (known bug
    /// TX-06).
    TransactionEpoch,
    /// Ensures that the transaction coordinator confirms an added partition only after the addition is
    /// committed to its log (known bug TX-04).
    TransactionLogged,
    /// Checks that, before a transaction coordinator replies from its in-memory state, it commits a write to
    /// prove that it is still the leader (oracle O25: only the current coordinator acknowledges requests).
    TransactionAnswerConfirmed,
    /// Checks that a coordinator sends transaction markers only after its decision to commit or abort is
    /// committed to its log.
    MarkerAfterDecision,
    /// Checks that a partition rejects a transaction marker with a stale coordinator epoch (known bug TX-05).
    MarkerCoordinatorEpoch,
    /// Checks that a duplicate transaction marker does not end the producer's next transaction (known bug
    /// TX-01).
    MarkerOnce,
    /// Checks that a partition's acknowledgement of a marker counts only for the transaction of that marker.
    MarkedThisTransaction,
    /// Ensures that the group coordinator applies a marker before the transaction counts as complete (known bug
    /// TX-07).
    MarkerApplied,
    /// Ensures that a `read_committed` fetch stops at the first offset of the oldest open transaction (known
    /// bug TX-03).
    StableBeforeOpen,
    /// Checks that a new batch is not treated as a duplicate of a batch from a transaction that has ended
    /// (known bug ID-03).
    DuplicateOfThisTransaction,
    /// Ensures that a new coordinator resumes the timeout of each open transaction (oracle O24: a coordinator's
    /// state matches a replay of its log, and has all its deadlines).
    InheritedTransactionTimed,
    /// Ensures that a fetch response lists every aborted transaction that overlaps its records, including a
    /// transaction that ends after a later one (oracle O26: `read_committed` consumers receive exactly the
    /// committed transactions).
    AbortedListWhole,
    /// Ensures that, if the list of aborted transactions in a fetch response reaches its limit, the read ends
    /// at the offset that the list covers (oracle O26: `read_committed` consumers receive exactly the committed
    /// transactions).
    ReadEndsWithAbortedList,
    /// Ensures that a connection clears its cached authorization decisions when the ACLs change.
    DecisionOfPresentRules,
    /// Ensures that a cached authorization decision for a resource name applies only to the resource type for
    /// which it was made (oracle O51: a user may do exactly what the ACLs allow).
    DecisionForOneKind,
    /// Ensures that the connections of a removed user or delegation token are closed at their next request
    /// (oracle O57: a removed account receives no further response).
    RemovedAccountEnds,
    /// Checks that an OffsetFetch that requires stable offsets receives UNSTABLE_OFFSET_COMMIT for a partition
    /// while an open transaction has pending offsets for it (KIP-447).
    OffsetStable,
    /// Checks that compaction retains a transaction marker while records of its transaction are in the log
    /// (known bug ST-09).
    MarkerOutlivesRecords,
    /// Ensures that compaction retains every batch that its producer may still retry, not only the newest
    /// (known bug ST-10).
    RetainedBatchesStay,
    /// Checks that compaction retains tombstones while a replica is out of sync, because that replica may still
    /// contain the deleted records (oracle O36: compaction retains the newest value of each key on every
    /// replica).
    TombstoneWaitsForAll,

    // -- quorum
    /// Checks that votes, voter entries and leader announcements identify a replica by directory id as well as
    /// node id (known bug CQ-09, KIP-853).
    QuorumDirectoryId,
    /// Checks that a metadata replica neither votes nor campaigns with an obsolete log. Its log is obsolete
    /// once it learns that an operator has replaced the lost quorum with a new one, recovered from another
    /// node.
    QuorumLogNotSuperseded,
    /// Checks that, if an operator recovers a lost metadata quorum twice from different surviving nodes, each
    /// of the two new quorums rejects the other's messages.
    QuorumRivalRefused,
    /// Checks that a replica joins a recovered quorum only if its own quorum no longer works.
    QuorumRecoveryUncontested,
    /// Checks that no running node has newer metadata than those from which an operator recovers a lost quorum.
    RecoverySourceNewest,
    /// Checks that a voter syncs a new epoch or vote to disk before it sends any message that depends on it
    /// (known bug CQ-02).
    QuorumVoteStored,
    /// Checks that a voter grants its vote to at most one candidate per epoch.
    QuorumVoteOnce,
    /// Checks that a voter grants its vote only to a candidate whose log is at least as up to date as its own.
    QuorumVoteLogUpToDate,
    /// Checks that a voter grants no pre-vote while it is in contact with a live leader (KIP-996).
    QuorumPreVoteNoLeader,
    /// Checks that a candidate counts a vote reply only in the election round in which it requested the vote.
    QuorumVoteReplyCurrent,
    /// Checks that a candidate needs the votes of a majority, or of all voters while their directory ids are
    /// unknown.
    QuorumMajority,
    /// Checks that a voter that has just started does not owe its majority to voters whose disks were rolled back.
    QuorumVotersNotRolledBack,
    /// Ensures that a quorum leader that restarts does not resume leading in the same epoch (known bug CQ-02).
    QuorumNoResume,
    /// Checks that a quorum replica ignores announcements and fetch replies from the leader of an older epoch.
    QuorumEpochNotStale,
    /// Checks that a quorum leader resigns if a majority of the voters stops fetching from it (KAFKA-15489).
    QuorumCheckQuorum,
    /// Checks that a controller grants leases (periods in which it will not fence a broker) only if a majority
    /// of the voters has followed it recently (oracle O20: all clients see the latest committed offset).
    LeaseOfFollowedLeader,
    /// Checks that the first fetches after a period of silence do not extend the quorum leader's lease, the
    /// period in which it assumes that it still leads. Such fetches may be stale, and do not prove that the
    /// sender still follows this leader.
    LeaseOfFreshFetch,
    /// Checks that a quorum leader accepts a fetch only if the fetch carries the current epoch (known bug
    /// PR-03).
    QuorumFetchEpoch,
    /// Checks that a quorum follower's fetch acknowledges only flushed records (known bug CQ-02).
    QuorumFetchFlushed,
    /// Checks that a quorum follower accepts only the reply to the fetch that it has in flight (known bug
    /// PR-11).
    QuorumFetchReplyCurrent,
    /// Ensures that a quorum follower ignores replies to the fetches of its previous incarnation (known bug
    /// PR-11).
    QuorumFetchReplyOfThisLife,
    /// Ensures that a quorum leader counts only its flushed records towards the majority for a commit (known
    /// bug CQ-02).
    QuorumLeaderFlushed,
    /// Checks that a quorum leader advances the high watermark only once a record of its own epoch is committed
    /// (known bug CQ-01).
    QuorumOwnEpochCommit,
    /// Checks that a quorum follower appends a batch only if its offset and epoch continue the log.
    QuorumBatchContinues,
    /// Checks that a quorum follower never truncates committed records (known bug CQ-06).
    QuorumTruncateUncommitted,
    /// Checks that a quorum leader serves a replica only if it has all records that the replica has seen
    /// committed.
    QuorumHistoryContinued,
    /// Checks that a starting broker deletes a log only if its own history of the metadata explains the removal.
    LogRemovalExplained,
    /// Checks that a former replica deletes its log only if the partition has a leader, and has had no unclean
    /// election that the broker missed.
    FormerReplicaRedundant,
    /// Checks that a quorum leader changes the voter set only after it has committed a record of its own epoch
    /// (known bug CQ-05).
    QuorumVoterChangeOwnEpoch,
    /// Checks that at most one change of the voter set is in progress at a time (known bug CQ-05).
    QuorumVoterChangeAlone,
    /// Ensures that a truncation rolls the voter set back to the last set in the remaining log (known bug
    /// CQ-05).
    QuorumVoterRollback,
    /// Checks that a metadata snapshot contains only committed records (known bug CQ-07).
    QuorumSnapshotCommitted,
    /// Checks that a follower that downloads a snapshot accepts a chunk only if it directly follows the
    /// previous chunk.
    QuorumSnapshotPieceNext,
    // -- metadata
    /// Checks that a broker's request to the controller carries the broker epoch of its current registration
    /// (KIP-380).
    ControllerBrokerEpoch,
    /// Checks that, while a broker's process is alive, the controller rejects a registration of the same node
    /// id from a different data directory (KIP-380).
    RegistrationNotDuplicate,
    /// Checks that the controller rejects a delayed registration from a process that ended before the currently
    /// registered process started.
    RegistrationNotLate,
    /// Checks that a broker process that repeats its registration retains its broker epoch (known bug CQ-10).
    RegistrationIncarnation,
    /// Checks that a broker that may have lost records in an unclean shutdown is removed from every ISR and ELR
    /// (known bug PR-06, KIP-966).
    UncleanRestartLeaves,
    /// Ensures that a replica that leaves an ISR below its minimum size remains eligible to lead (ELR), and an
    /// inactive replica is removed even if it is the last ISR member (known bug PR-06, KIP-966).
    EligibleLeadersKept,
    /// Checks that the controller unfences a broker only after the broker has applied the metadata up to its
    /// own registration and its latest fencing.
    UnfenceCaughtUp,
    /// Checks that a broker is unfenced only after it has persisted its broker epoch. Otherwise a process crash
    /// right afterwards would count as an unclean shutdown (known bug PR-06, KIP-966).
    LetInOnceRemembered,
    /// Checks that the controller accepts an ISR change only from the partition's leader (known bug PR-14).
    AlterPartitionLeader,
    /// Checks that the controller accepts an ISR change only if it carries the current leader epoch (known bug
    /// PR-14).
    AlterPartitionLeaderEpoch,
    /// Checks that the controller accepts an ISR change only if it carries the current partition epoch (known
    /// bug PR-14, KIP-497).
    AlterPartitionEpoch,
    /// Checks that a broker that is fenced or shutting down cannot join an ISR (known bug PR-07, KIP-841).
    IsrMemberActive,
    /// Checks that a broker joins an ISR only if it still has the broker epoch with which it caught up (known
    /// bug PR-07, KIP-903).
    IsrMemberEpoch,
    /// Checks that a broker whose log of a partition has failed cannot join that partition's ISR.
    IsrMemberHealthy,
    /// Checks that a replica whose log has failed cannot be elected leader.
    FailedReplicaLeadsNothing,
    /// Checks that the controller ignores a delayed report of a replica's health, such as a failure report that
    /// arrives after the replica was recreated.
    HealthReportInOrder,
    /// Checks that the controller does not mark a failed replica as repaired while it is the leader or in the
    /// ISR or ELR, because a recreated replica lacks the records.
    MendedOutsideIsr,
    /// Checks that a replica that may lack committed records is elected only if an unclean election is enabled
    /// or requested.
    ElectionClean,
    /// Checks that an unclean election picks the highest leader epoch, and then the longest log (KIP-966).
    ElectionLongestLog,
    /// Checks that an eligible replica that has restarted without a clean shutdown leads only after a comparison
    /// with the other replicas.
    EligibleLogVerified,
    /// Checks that the returning disk of a partition's last eligible replica is the one that its broker last shut
    /// down cleanly, and not an older copy.
    ReturnedDiskCurrent,
    /// Checks that a report of a log end belongs to the partition's current leader epoch.
    LogEndLeaderEpoch,
    /// Checks that a restarted follower continues a compacted log only if it cannot have missed a tombstone.
    FollowerMissesNoTombstone,
    /// Checks that a reassignment removes replicas only after at least `min.insync.replicas` of the remaining
    /// replicas are in sync, or all of them if fewer remain (KIP-455, KIP-966).
    ReassignmentKeepsMinimum,
    /// Checks that the controller drops a healing move if the partition has changed since a worker planned it.
    HealingMoveCurrent,
    /// Checks that the controller replies only once the state on which the reply depends is committed, even if
    /// the request wrote no records (known bug CQ-11).
    AnswerCommitted,
    /// Ensures that committed metadata is queued before the controller releases its lock, so that a later
    /// commit cannot overtake it (oracle O37: nodes at the same metadata offset have the same metadata).
    CommitsQueuedUnderLock,
    /// Ensures that a request that deletes a setting may omit the value (KIP-339).
    DeletionNeedsNoValue,
    /// Ensures that appending the same item twice to a list-valued setting adds it only once (oracle O63:
    /// administrative requests have exactly their specified effect).
    WordAppendedOnce,
    /// Ensures that the blocks of producer ids that the controller allocates never overlap (oracle O63:
    /// administrative requests have exactly their specified effect).
    ProducerIdBlocksApart,
    /// Checks that an expired delegation token cannot be used to authenticate (KIP-48).
    TokenNotExpired,
    // -- the code around the machines
    /// Ensures that, after a damaged range of the log, a consumer resumes at exactly the first readable record
    /// (oracle O62: a cluster reports its data loss and serves the remaining records).
    ReadableBehindDamage,
    /// Ensures that a coordinator continues to load its log after a damaged range (oracle O62: a cluster
    /// reports its data loss and serves the remaining records).
    LoadBehindDamage,
    /// Ensures that a coordinator loads its entire log even if the load takes several reads (oracle O24: a
    /// coordinator's state matches a replay of its log, and has all its deadlines).
    LoadTakesEveryStep,
    /// Ensures that every unclean leader election is counted in the metrics (oracle O62: a cluster reports its
    /// data loss and serves the remaining records).
    UncleanElectionCounted,
    /// Ensures that a log whose start offset has advanced restores its aborted transactions after a restart
    /// (oracle O26: `read_committed` consumers receive exactly the committed transactions).
    AbortedKeptAfterDeletion,
    /// Ensures that open replicas apply changes to the brokers' default settings (oracle O46: administrative
    /// changes stay in effect).
    ReplicasFollowDefaults,
    /// Ensures that a node uses the safest value that any registered broker has announced for an agreed setting,
    /// and not the value in its own file (oracle O94: all nodes use the safest value).
    AgreedSettingsApply,
    /// Ensures that the controller validates, completes and describes the settings of topics with the agreed
    /// values, and not with those in its own file (oracle O94: all nodes use the safest value).
    ControllerUsesAgreedSettings,
    /// Ensures that a share partition uses the lock duration from its group's settings (oracle O32: one member
    /// holds a lock at a time).
    ShareLockAsConfigured,
    /// Ensures that a replica interprets `producer.id.expiration.ms` as milliseconds, not seconds (oracle O64:
    /// timeouts expire at their configured times).
    ProducerExpiryAsConfigured,
    // -- registration
    /// Checks that a broker ignores controller replies that are addressed to its previous incarnation (known
    /// bug CQ-10).
    ControllerReplyOfThisLife,
    /// Checks that a broker accepts a controller reply only if it matches the request in flight.
    ControllerReplyExpected,
    /// Ensures that a broker's lease, the period in which the controller will not fence it, is measured from
    /// the heartbeat that renewed it, not from the end of the previous lease (oracle O48: a lease ends before
    /// its broker can be fenced).
    LeaseNotAddedUp,
    // -- share groups
    /// Checks that a share request carries the next epoch of its share session (KIP-932).
    ShareSessionEpoch,
    /// Checks that a share group member's heartbeat carries a member epoch that the coordinator recognises
    /// (KIP-932).
    ShareMemberEpoch,
/// Checks that, in a group with broker-side assignment, a member sends its current member epoch, or the
/// previous one if it missed the response with the new epoch (KIP-848).
MemberEpoch,
/// Checks that a group member is assigned a partition only after the previous owner has released it.
PartitionReleased,
/// Checks that the target assignment of a group epoch does not change once any member has reached that epoch.
OneTargetPerEpoch,
/// Checks that an offset commit with an older member epoch is accepted only for partitions that the member has
/// owned since that epoch (KIP-1251).
AssignmentEpoch,
    /// Ensures that a field that a heartbeat omits retains the value that the member sent last (oracle O54: a
    /// coordinator retains every field that a member has sent).
    LeftOutStays,
    /// Ensures that a heartbeat that omits the list of owned partitions releases none of them (oracle O52: no
    /// two members process the same partition or task).
    SilenceReleasesNothing,
    /// Ensures that a classic member with the cooperative protocol still owns the partitions that its
    /// subscription lists (oracle O52: no two members process the same partition or task; KIP-429).
    CooperativeMemberOwns,
    /// Ensures that, when a classic group is upgraded to a consumer group, its members' pending revocations are
    /// preserved (oracle O56: a protocol change preserves each member's epoch and partitions).
    UpgradeKeepsRevoking,
    /// Ensures that, when a consumer group is downgraded to a classic group, its group epoch becomes the
    /// generation (oracle O56: a protocol change preserves each member's epoch and partitions).
    DowngradeKeepsEpoch,
    /// Ensures that a streams task is assigned to at most one thread of a process, in any role (oracle O52: no
    /// two members process the same partition or task; KIP-1071).
    OneCopyPerProcess,
    /// Ensures that releasing revoked partitions in time cancels the member's rebalance timeout, so the member
    /// is not removed later (oracle O53: a member that meets its deadlines stays in its group).
    ReleaseEndsDeadline,
    /// Checks that a group that has members cannot be replaced by a group of another type with the same id
    /// (oracle O53: a member that meets its deadlines stays in its group).
    GroupIdOfOneType,
    /// Ensures that a group computes a new target assignment when partitions are added to a subscribed topic
    /// (oracle L4: every group eventually assigns all partitions).
    NewPartitionsAssigned,
    /// Checks that a share group member can acknowledge only records that it has acquired (known bug SH-01).
    ShareRecordsHeld,
    /// Checks that a share partition confirms an acknowledgement only after it is persisted (known bug SH-02).
    ShareAcknowledgedStored,
    /// Ensures that a delivery whose acquisition lock expires counts towards the record's delivery count (known
    /// bug SH-05).
    ShareTimeoutCounted,
    /// Checks that the share coordinator rejects a partition leader's request to become the writer of a share
    /// partition's state if its leader epoch is older than the current writer's (known bug SH-03).
    ShareClaimNotOlder,
    /// Checks that only the partition leader that the share coordinator last made the owner of a share
    /// partition's state can write that state (known bug SH-03).
    ShareWriteByOwner,
    /// Ensures that, when a partition is added to a topic that a share group already consumes, the group reads
    /// the new partition from its first record (known bug SH-06, KAFKA-20742).
    ShareLaterPartitionWhole,
    /// Ensures that a renewed acquisition lock is measured from the renewal, not from the acquisition (oracle
    /// O32: one member holds a lock at a time; KIP-1222).
    ShareRenewalFromNow,
    /// Ensures that a partition's leader continues to retry a share group's failed state writes and dead
    /// letters after the group's last member has left (oracle O49: a share group without members still writes
    /// its state and dead letters).
    ShareRetriesWhenLeft,
    // -- schemas
    /// Checks that a new schema version is registered only if the versions, settings and references that it was
    /// validated against are unchanged.
    SchemaPlanCurrent,
    /// Checks that the schema registry reports a schema as missing or as the latest only while its broker holds
    /// a lease from the controller, which rules out that a new leader was elected.
    SchemaLease,
    /// Checks that an import cannot use a schema id that identifies, or once identified, a different schema.
    SchemaIdMeansOne,
    /// Ensures that the highest version number of a subject is not reused after that version was permanently
    /// deleted.
    SchemaVersionOnce,
    // -- records over HTTP
    /// Checks that a request to the `base_uri` of a deleted consumer instance does not reach a later instance of
    /// the same name.
    InstanceIncarnation,
    /// Checks that a consumer instance advances past a poll's records only if the client's connection has
    /// accepted the response.
    InstanceResponseDelivered,
    /// Checks that a request which reached a consumer instance before a poll's response was sent does not
    /// acknowledge the records of that response.
    InstanceRequestOrder,
    /// Checks that a node serves a consumer instance only under an uninterrupted lease, or after it has verified
    /// that no other node declared the instance lost.
    InstanceLease,
    /// Checks that a consumer instance neither returns nor commits records of partitions that its group has
    /// taken away.
    InstanceOwnsRecords,
    /// Checks that a consumer instance uses a fetch response only if it continues the instance's position: the
    /// request had the current offset and epoch, and the leader's log has not diverged (KIP-320).
    InstanceFetchContinues,
    /// Checks that offsets from an HTTP client, in a commit or in an event id, are not applied to a later topic
    /// of the same name.
    HttpOffsetTopicId,
    /// Checks that an event stream resumes without a gap only if the record before its position is the one that
    /// the event id describes. Offsets and leader epochs both repeat after disks are restored.
    StreamLogUnchanged,
    /// Checks that an event stream reads from a position only if the leader's log contains that offset in that
    /// leader epoch (KIP-320).
    StreamPositionEpoch,
    /// Checks that event streams ignore the response to a request of an earlier leader epoch.
    StreamResponseEpoch,
    /// Checks that the HTTP port's producer applies a leader's reply only to the attempt that caused it. A late
    /// reply would otherwise acknowledge the records of a newer batch.
    HttpReplyMatchesAttempt,
    /// Ensures that the HTTP port's producer bumps a partition's epoch when it abandons a batch, which fences
    /// delayed copies of that batch (KIP-360).
    HttpAbandonedBatchFenced,
    // -- mirrors
    /// Checks that a partition into which a mirror copies records from another cluster rejects all writes other
    /// than the mirror's own appends.
    MirrorTakesNoWrites,
    /// Checks that the leader of a mirror's target partition applies a `CopyRequest`, such as an append or
    /// truncation, only at the leader epoch and log end offset for which the request was planned.
    CopyPosition,
    /// Checks that the leader of a mirror's target partition truncates its log only while the log has no batch
    /// of the current leader epoch, so that an epoch writes each offset only once.
    CopyCutInNewEpoch,
    /// Checks that a mirror resumes copying only if the source cluster still contains the last copied batch.
    CopyComparesLastBatch,
    /// Checks that a mirror copies only from a source topic with the same topic id as when copying started.
    CopySourceTopicId,
    /// Checks that a mirror rejects a leader in the source cluster whose epoch is older than the newest epoch
    /// that the mirror has seen for the source partition. The exception is a source topic without a topic id
    /// that may have been recreated.
    CopySourceEpoch,
    /// Checks that a mirror of a compacted topic stops if the source may have removed tombstones before they
    /// were copied.
    CopyMissesNoTombstone,
    /// Ensures that the producer state of batches that a mirror copied is cleared at the start of the first
    /// leader epoch after the target topic is promoted (made writable).
    CopiedProducersForgotten,
    /// Ensures that, after a mirror's target topic is promoted (made writable), the target partition's leader
    /// aborts the copied transactions that are still open.
    FailoverAborts,
    /// Checks that a mirror's promotion, which makes the target topics writable, waits until every in-sync
    /// replica of the target has reached the source's end offset.
    PromotionHasAll,
    /// Checks that a mirror's promotion (making the target writable) or truncation uses a target partition's
    /// progress report only if the report is from that partition's current leader epoch.
    MirrorReportEpoch,
    /// Checks that a group's committed offset that a mirror copies to the target cluster never exceeds the end
    /// of the copied records.
    CopiedOffsetsHeldBack,
    /// Checks that a mirror does not overwrite a group's offsets for topics that the group already consumes in
    /// the target cluster.
    CopiedOffsetsSpareMovedGroup,
    // -- object store
    /// Checks that a replica deletes local segments only if the committed metadata (the manifest pointer) shows
    /// that their records are in the object store (oracle O71: local retention deletes only uploaded records).
    LocalDeletionBelowPointer,
    /// Checks that the controller accepts a new manifest pointer, the metadata entry that names the list of a
    /// partition's uploaded objects, only from the partition's current leader in the current leader epoch
    /// (oracle O72: the object store holds every referenced object, and matches the committed log).
    PointerLeaderEpoch,
    /// Checks that a new manifest pointer, the metadata entry that names the list of a partition's uploaded
    /// objects, has the version that directly follows the current pointer's version (oracle O72: the object
    /// store holds every referenced object, and matches the committed log).
    PointerVersion,
    /// Ensures that a chunk of batches that is uploaded to the object store extends at most to the last stable
    /// offset, not to the high watermark (oracle O70: consumers receive the same responses with and without an
    /// object store).
    UploadBelowStable,
    /// Ensures that a chunk of batches that is uploaded to the object store lists the aborted transactions that
    /// overlap it (oracle O70: consumers receive the same responses with and without an object store).
    PieceHasAborted,
    /// Checks that a replica serves as leader only if its log agrees with the data in the object store (oracle
    /// O72: the object store holds every referenced object, and matches the committed log).
    StoreWins,
    /// Ensures that a replica restores the producer state of records that are no longer on its disk from the
    /// producer snapshot in the object store (oracle O74: producer state is the same as after reading the
    /// entire log).
    BorderHasProducers,
    /// Checks that the leader of a tiered partition completes DeleteRecords only after the new start offset is
    /// in the manifest pointer, the metadata entry that describes the uploaded records (oracle O13: replicas
    /// agree on deletions, and the log start never decreases).
    DeletionWaitsForPointer,
    /// Checks that the upload of a compacted log to the object store is abandoned or restarted if the log
    /// cleaner has rewritten the records that it covers (oracle O75: a restored backup is a prefix of the
    /// committed log).
    CleanedLogUploadedAnew,
    /// Ensures that garbage collection of the object store does not delete uploaded objects that a leader can
    /// still propose to reference in the metadata (oracle O72: the object store holds every referenced object,
    /// and matches the committed log).
    SweepSparesUploads,
    /// Checks that garbage collection deletes from the object store only while this cluster owns the store. The
    /// newest ownership marker, an object that names the cluster allowed to write, must be this cluster's, and
    /// the cluster must not have lost its lease on the store. The controller also rejects uploads made under an
    /// older marker (oracle O72: the object store holds every referenced object, and matches the committed
    /// log).
    SweepHoldsClaim,
}

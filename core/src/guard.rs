//! Named safety checks that the simulator can count and switch off, to prove that its oracles detect a missing
//! check.
//!
//! Every check that fences, orders or compares epochs is written as `guard!(Name, condition)`. A normal build
//! only evaluates the condition. Under `cfg(sim)`, which is set only by `.cargo/sim.toml` and never by a
//! feature, each guard counts how often it accepts and rejects, and a guard that the run has switched off
//! evaluates to `true`. Switches and counters are thread-local, so they belong to one run and not to the
//! process.
//!
//! An ordinary build has no switches:
//!
//! ```compile_fail,E0433
//! highwater_core::guard::run::start([]);
//! ```

/// Evaluates a named safety check; see the [module](mod@crate::guard).
#[macro_export]
macro_rules! guard {
    ($name:ident, $condition:expr) => {{
        const GUARD: $crate::guard::Guard = $crate::guard::Guard::$name;
        #[cfg(sim)]
        let is_satisfied = $crate::guard::run::check(GUARD, $condition);
        #[cfg(not(sim))]
        let is_satisfied = {
            let _ = GUARD;
            $condition
        };
        is_satisfied
    }};
}

/// Plants a bug that the simulator can switch on, for bugs that are more than a missing condition.
///
/// Evaluates to `$right`. Under `cfg(sim)` with the named guard switched off, it evaluates to the historical
/// bug, `$wrong`.
#[macro_export]
macro_rules! planted {
    ($name:ident, $wrong:expr, $right:expr) => {{
        #[cfg(sim)]
        let value = if $crate::guard::run::is_off($crate::guard::Guard::$name) { $wrong } else { $right };
        #[cfg(not(sim))]
        let value = {
            let _ = $crate::guard::Guard::$name;
            $right
        };
        value
    }};
}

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
    /// A leader serves a client's fetch only if the fetch carries the current leader epoch, or no epoch
    /// (KIP-320).
    FetchLeaderEpoch,
    /// A leader rejects a batch whose producer epoch is older than the newest known epoch of that producer
    /// (KIP-98).
    ProducerEpochNotStale,
    /// A produced batch must start at the producer's next sequence number, or at 0 in a new producer epoch
    /// (KIP-98).
    ProducerSequenceIsNext,
    /// A leader reports an out-of-order sequence, or a duplicate in a transaction, only while it holds its
    /// lease. Without the lease, a new leader may have batches that this leader lacks (O3).
    SequenceLease,
    /// An append that specifies a leader epoch is accepted only by the leader of that epoch.
    AppendLeaderEpoch,
    /// A leader accepts a produce with acks=all only while at least `min.insync.replicas` replicas are in sync.
    AppendMinIsr,
    /// A replica uses the configured value of `min.insync.replicas` (O14).
    MinIsrAsSet,
    /// A produce with acks=all succeeds only if enough replicas are still in sync when the leader responds
    /// (KAFKA-1555).
    AckMinIsr,
    /// The high watermark advances only while at least `min.insync.replicas` replicas are in sync (KIP-966).
    HighWatermarkMinIsr,
    /// A new leader treats its high watermark as known only once it has reached the start offset of the
    /// leader's epoch.
    HighWatermarkKnown,
    /// A replica ignores a leader or ISR update that is stale by its leader epoch and partition epoch.
    LeadershipNotStale,
    /// A leader accepts a follower's fetch only if the fetch carries the current leader epoch.
    FollowerFetchEpoch,
    /// A leader ignores the progress in a follower's fetch that comes from an older incarnation of that broker
    /// (KIP-903).
    FollowerBrokerEpoch,
    /// An incremental fetch must carry the next epoch of its fetch session (KIP-227).
    FetchSessionEpoch,
    /// The log start offset never exceeds the high watermark (ST-11).
    LogStartBelowHighWatermark,
    /// With `highwater.acks.durable`, the high watermark covers only flushed records.
    HighWatermarkFlushed,
    /// The high watermark waits for the maximal ISR: every replica in the committed ISR or in a proposed ISR
    /// (PR-05, KIP-497).
    HighWatermarkMaximalIsr,
    /// A follower joins the ISR only after its log has reached the start offset of the leader's epoch (PR-04).
    IsrGrowthEpochStart,
    /// A follower joins the ISR only after its log start offset has caught up with every DeleteRecords request
    /// that the leader has acknowledged (O13, KIP-107).
    IsrGrowthLogStart,
    /// A leader completes a DeleteRecords request only while enough replicas are in sync. With fewer, a replica
    /// outside the ISR that has not applied the deletion could be elected (O13, KIP-966).
    DeletionMinIsr,
    /// A leader ignores the controller's reply to an ISR proposal from another leader epoch.
    IsrAnswerLeaderEpoch,
    /// A late reply to an older ISR proposal does not complete a newer proposal (PR-14).
    IsrAnswerCurrent,
    /// The replicas of a rejected ISR proposal stay in the maximal ISR until a newer partition epoch
    /// invalidates all copies of the proposal that may still be in flight (PR-14).
    IsrRefusedCounts,
    /// A leader records a follower's progress only if the follower's log is a prefix of the leader's log.
    FollowerFetchVerified,
    /// If a follower's log diverges from the leader's, the leader reports the divergence and sends no records
    /// (KIP-320).
    FollowerNotDiverged,
    /// A follower whose empty log starts after the leader's log start must restart from the leader's log start,
    /// unless the skipped records were deleted.
    FollowerSkipsNoRecords,
    /// A follower retains the records above its high watermark until the leader reports that they diverge
    /// (PR-01).
    FollowerKeepsTail,
    /// A diverging follower truncates to the smaller of the two logs' end offsets in their largest common epoch
    /// (PR-02, KIP-279).
    DivergenceMinimum,
    /// A follower accepts a fetch reply only from the broker that it currently follows (PR-11).
    ReplicaAnswerLeader,
    /// A follower accepts a fetch reply only if the reply is for its current leader epoch (PR-11).
    ReplicaAnswerEpoch,
    /// A follower accepts a fetch reply only if the reply is for its current fetch offset (PR-11).
    ReplicaAnswerOffset,
    /// A new leader returns the latest offset only after its high watermark has caught up (OF-07, KIP-207).
    LatestOffsetKnown,
    /// A follower accepts a fetch reply only if its last batch still has the epoch that the fetch carried. A
    /// log that was truncated and has grown again may end at the same offset with different records (PR-11).
    ReplicaAnswerLastEpoch,
    /// A follower rejects replicated batches whose epoch is greater than the leader's epoch (PR-11).
    ReplicaBatchEpoch,
    /// A leader does not make a follower truncate batches that the leader itself is still appending to disk
    /// (PR-10).
    FollowerAheadOfAppend,
    /// A replica fetch must carry the next sequence number of its session, and come from the newest incarnation
    /// of its broker.
    ReplicaSessionSequence,
    /// A replica session repeats a follower's position to the partition until the partition accepts it, because
    /// a replica that rejects the position may become the leader a moment later.
    ReplicaPositionTaken,
    /// A fetcher ignores a reply to a replica fetch that does not belong to its current session.
    ReplicaReplySession,
    /// A replica rebuilds its producer state from the log at startup (O15).
    ProducersRebuilt,
    /// Recovery accepts a log whose start offset is in the middle of its first batch (KIP-107).
    LogStartInsideBatch,
    /// A fetch whose read stops before lost records watches the end of the partition, and not the gap, where
    /// the watch would fire at once (L12).
    WatchBehindGap,
    /// A follower advances its log start offset only when its leader does, and never by its own retention
    /// (O13).
    RetentionOnLeader,
    /// Age-based deletion does not use a wall clock that has just jumped (O1, O15).
    ClockJumpWaits,
    // -- peers
    /// The peer handshake rejects a node of a different cluster.
    PeerClusterId,
    /// The peer handshake rejects a node whose id is in use by a node with a different data directory.
    PeerDirectoryId,
    // -- storage
    /// Recovery assumes that a log's directory entries and identity are synced only if the log has contained a
    /// record, because an empty log is closed without syncing them (ST-03).
    LogNamesOnceSynced,
    /// A checkpoint of derived state is used only with the log from which it was created (O15).
    SnapshotFitsLog,
    /// The batches that an index points to are verified, by checksum, to be the batches that were appended to
    /// that segment (O41).
    IndexSpan,
    /// Data read for a follower is discarded if the log was truncated after the read was planned.
    ReadPlanNotCut,
    /// A leader sends batches directly from their file (zero-copy) only to a follower whose last batch has the
    /// leader's epoch. Such a follower rejects the data if a truncation changes the file during the send.
    FileForFollowerEpoch,
    /// Every batch is checked for corruption before it is served or replicated (O41).
    RecordsChecked,
    /// After a possible power loss, a node records the page cache as intact only once it has recovered all
    /// logs.
    PageCacheAfterRecovery,
    /// Log files without a stored topic id are removed, and not treated as data of the current topic of that
    /// name (ST-07, PR-15).
    UnnamedRecordsRemoved,
    /// After an unclean shutdown, a node rewrites the tail of each log, because a failed sync may have left it
    /// in the page cache but not on disk (ST-01).
    TailRenewed,
    /// After a possible power loss a broker discards its previous broker epoch, so it cannot claim that its
    /// logs are complete (PR-06, KIP-966).
    LostTailEndsLife,
    // -- coordinators
    /// A coordinator handles requests only after it has loaded its log to the end (OF-04).
    CoordinatorLoaded,
    /// A coordinator ignores records that were read for a load of its log other than the current load.
    CoordinatorLoadCurrent,
    /// A coordinator ignores the result of an append that is not in flight for its currently loaded state
    /// (GC-04).
    CoordinatorAppendCurrent,
    /// A coordinator returns committed offsets only while it holds its lease, which rules out that a new
    /// coordinator was elected (O20, OF-07).
    CoordinatorLease,
    /// A group member's request must carry the group's current generation (OF-01).
    GroupGeneration,
    /// A static member's request must come from the member that currently owns its instance id (GC-01,
    /// KIP-345).
    GroupInstanceId,
    /// The offsets of a group that has members can expire only while the group is stable (OF-05).
    OffsetExpiryStable,
    /// A committed offset is returned only for the topic id for which it was committed (OF-06).
    OffsetTopicId,
    /// A group member that is loaded from the log has the same timeouts as before the reload (O24).
    MemberReloadedWhole,
    /// A heartbeat extends only the session of the member that sent it (O23).
    HeartbeatOfOneMember,
    // -- transactions
    /// A partition accepts the first write of a transaction only after the transaction coordinator has verified
    /// the transaction (TX-01, KIP-890).
    TransactionVerified,
    /// A partition ignores the coordinator's verification of a transaction whose marker is already in the log
    /// (TX-01).
    TransactionStillOpen,
    /// Ending a transaction bumps the producer epoch, for clients that support it (TX-01, KIP-890).
    TransactionEndsEpoch,
    /// A transaction timeout bumps the producer epoch (TX-01).
    TimeoutEndsEpoch,
    /// A request to the transaction coordinator must carry the producer's current epoch (TX-06).
    TransactionEpoch,
    /// The transaction coordinator confirms an added partition only after the addition is committed to its log
    /// (TX-04).
    TransactionLogged,
    /// Before a transaction coordinator replies from its in-memory state, it commits a write to prove that it
    /// is still the leader (O25).
    TransactionAnswerConfirmed,
    /// A coordinator sends transaction markers only after its decision to commit or abort is committed to its
    /// log.
    MarkerAfterDecision,
    /// A partition rejects a transaction marker with a stale coordinator epoch (TX-05).
    MarkerCoordinatorEpoch,
    /// A duplicate transaction marker does not end the producer's next transaction (TX-01).
    MarkerOnce,
    /// A partition's acknowledgement of a marker counts only for the transaction of that marker.
    MarkedThisTransaction,
    /// The group coordinator applies a marker before the transaction counts as complete (TX-07).
    MarkerApplied,
    /// A `read_committed` fetch stops at the first offset of the oldest open transaction (TX-03).
    StableBeforeOpen,
    /// A new batch is not treated as a duplicate of a batch from a transaction that has ended (ID-03).
    DuplicateOfThisTransaction,
    /// A new coordinator resumes the timeout of each open transaction (O24).
    InheritedTransactionTimed,
    /// A fetch response lists every aborted transaction that overlaps its records, including a transaction that
    /// ends after a later one (O26).
    AbortedListWhole,
    /// If the list of aborted transactions in a fetch response reaches its limit, the read ends at the offset
    /// that the list covers (O26).
    ReadEndsWithAbortedList,
    /// A connection clears its cached authorization decisions when the ACLs change.
    DecisionOfPresentRules,
    /// A cached authorization decision for a resource name applies to only one resource type (O51).
    DecisionForOneKind,
    /// The connections of a removed user or delegation token are closed at their next request (O57).
    RemovedAccountEnds,
    /// An OffsetFetch that requires stable offsets must wait while an open transaction has pending offsets for
    /// the partition (KIP-447).
    OffsetStable,
    /// Compaction retains a transaction marker while records of its transaction are in the log (ST-09).
    MarkerOutlivesRecords,
    /// Compaction retains every batch that its producer may still retry, not only the newest (ST-10).
    RetainedBatchesStay,
    /// Compaction retains tombstones while a replica is out of sync, because that replica may still contain the
    /// deleted records (O36).
    TombstoneWaitsForAll,

    // -- quorum
    /// Votes, voter entries and leader announcements identify a replica by directory id as well as node id
    /// (CQ-09, KIP-853).
    QuorumDirectoryId,
    /// A replica that has learned of a recovered quorum neither votes nor campaigns with its log from the lost
    /// quorum.
    QuorumLogNotSuperseded,
    /// A recovered quorum rejects messages from a competing recovery of the same lost quorum.
    QuorumRivalRefused,
    /// A voter syncs a new epoch or vote to disk before it sends any message that depends on it (CQ-02).
    QuorumVoteStored,
    /// A voter grants its vote to at most one candidate per epoch.
    QuorumVoteOnce,
    /// A voter grants its vote only to a candidate whose log is at least as up to date as its own.
    QuorumVoteLogUpToDate,
    /// A voter grants no pre-vote while it is in contact with a live leader (KIP-996).
    QuorumPreVoteNoLeader,
    /// A candidate counts a vote reply only in the election round in which it requested the vote.
    QuorumVoteReplyCurrent,
    /// A candidate needs the votes of a majority, or of all voters while their directory ids are unknown.
    QuorumMajority,
    /// A quorum leader that restarts does not resume leading in the same epoch (CQ-02).
    QuorumNoResume,
    /// A quorum replica ignores announcements and fetch replies from the leader of an older epoch.
    QuorumEpochNotStale,
    /// A quorum leader resigns if a majority of the voters stops fetching from it (KAFKA-15489).
    QuorumCheckQuorum,
    /// A controller grants leases to brokers only if a majority of the voters has followed it recently (O20).
    LeaseOfFollowedLeader,
    /// The first fetches after a period of silence do not extend the quorum leader's lease: they may be stale,
    /// and do not prove that the sender still follows this leader.
    LeaseOfFreshFetch,
    /// A quorum leader accepts a fetch only if the fetch carries the current epoch (PR-03).
    QuorumFetchEpoch,
    /// A quorum follower's fetch acknowledges only flushed records (CQ-02).
    QuorumFetchFlushed,
    /// A quorum follower accepts only the reply to the fetch that it has in flight (PR-11).
    QuorumFetchReplyCurrent,
    /// A quorum follower ignores replies to the fetches of its previous incarnation (PR-11).
    QuorumFetchReplyOfThisLife,
    /// A quorum leader counts only its flushed records towards the majority for a commit (CQ-02).
    QuorumLeaderFlushed,
    /// A quorum leader advances the high watermark only once a record of its own epoch is committed (CQ-01).
    QuorumOwnEpochCommit,
    /// A quorum follower appends a batch only if its offset and epoch continue the log.
    QuorumBatchContinues,
    /// A quorum follower never truncates committed records (CQ-06).
    QuorumTruncateUncommitted,
    /// A quorum leader changes the voter set only after it has committed a record of its own epoch (CQ-05).
    QuorumVoterChangeOwnEpoch,
    /// At most one change of the voter set is in progress at a time (CQ-05).
    QuorumVoterChangeAlone,
    /// A truncation rolls the voter set back to the last set in the remaining log (CQ-05).
    QuorumVoterRollback,
    /// A metadata snapshot contains only committed records (CQ-07).
    QuorumSnapshotCommitted,
    /// A follower that downloads a snapshot accepts a chunk only if it directly follows the previous chunk.
    QuorumSnapshotPieceNext,
    // -- metadata
    /// A broker's request to the controller must carry the broker epoch of its current registration (KIP-380).
    ControllerBrokerEpoch,
    /// While a broker's process is alive, the controller rejects a registration of the same node id from a
    /// different data directory (KIP-380).
    RegistrationNotDuplicate,
    /// The controller rejects a delayed registration from a process that ended before the currently registered
    /// process started.
    RegistrationNotLate,
    /// A broker process that repeats its registration retains its broker epoch (CQ-10).
    RegistrationIncarnation,
    /// A broker that may have lost records in an unclean shutdown is removed from every ISR and ELR (PR-06,
    /// KIP-966).
    UncleanRestartLeaves,
    /// A replica that leaves an ISR below its minimum size remains eligible to lead (ELR), and an inactive
    /// replica is removed even if it is the last ISR member (PR-06, KIP-966).
    EligibleLeadersKept,
    /// The controller unfences a broker only after the broker has applied its own registration record.
    UnfenceCaughtUp,
    /// A broker is unfenced only after it has persisted its broker epoch. Otherwise a process crash right
    /// afterwards would count as an unclean shutdown (PR-06, KIP-966).
    LetInOnceRemembered,
    /// The controller accepts an ISR change only from the partition's leader (PR-14).
    AlterPartitionLeader,
    /// The controller accepts an ISR change only if it carries the current leader epoch (PR-14).
    AlterPartitionLeaderEpoch,
    /// The controller accepts an ISR change only if it carries the current partition epoch (PR-14, KIP-497).
    AlterPartitionEpoch,
    /// A broker that is fenced or shutting down cannot join an ISR (PR-07, KIP-841).
    IsrMemberActive,
    /// A broker joins an ISR only if it still has the broker epoch with which it caught up (PR-07, KIP-903).
    IsrMemberEpoch,
    /// A broker whose log of a partition has failed cannot join that partition's ISR.
    IsrMemberHealthy,
    /// A replica whose log has failed cannot be elected leader.
    FailedReplicaLeadsNothing,
    /// The controller ignores a delayed report of a replica's health, such as a failure report that arrives
    /// after the replica was recreated.
    HealthReportInOrder,
    /// The controller does not mark a failed replica as repaired while it may be the last complete replica,
    /// because a recreated replica lacks the records.
    MendedOutsideIsr,
    /// A replica that may lack committed records is elected only if an unclean election is enabled or
    /// requested.
    ElectionClean,
    /// A reassignment removes replicas only after at least `min.insync.replicas` of the remaining replicas are
    /// in sync (KIP-455, KIP-966).
    ReassignmentKeepsMinimum,
    /// The controller replies only once the state on which the reply depends is committed, even if the request
    /// wrote no records (CQ-11).
    AnswerCommitted,
    /// Committed metadata is queued before the controller releases its lock, so that a later commit cannot
    /// overtake it (O37).
    CommitsQueuedUnderLock,
    /// A request that deletes a setting may omit the value (KIP-339).
    DeletionNeedsNoValue,
    /// Appending the same item twice to a list-valued setting adds it only once (O63).
    WordAppendedOnce,
    /// The blocks of producer ids that the controller allocates never overlap (O63).
    ProducerIdBlocksApart,
    /// An expired delegation token cannot be used to authenticate (KIP-48).
    TokenNotExpired,
    // -- the code around the machines
    /// After a damaged range of the log, a consumer resumes at exactly the first readable record (O62).
    ReadableBehindDamage,
    /// A coordinator continues to load its log after a damaged range (O62).
    LoadBehindDamage,
    /// A coordinator loads its entire log even if the load takes several steps (O24).
    LoadTakesEveryStep,
    /// Every unclean leader election is counted in the metrics (O62).
    UncleanElectionCounted,
    /// A log whose start offset has advanced restores its aborted transactions after a restart (O26).
    AbortedKeptAfterDeletion,
    /// Open replicas apply changes to the brokers' default settings (O46).
    ReplicasFollowDefaults,
    /// A share partition uses the lock duration from its group's settings (O32).
    ShareLockAsConfigured,
    /// A replica interprets `producer.id.expiration.ms` in the correct unit (O64).
    ProducerExpiryAsConfigured,
    // -- registration
    /// A broker ignores controller replies that are addressed to its previous incarnation (CQ-10).
    ControllerReplyOfThisLife,
    /// A broker accepts a controller reply only if it matches the request in flight.
    ControllerReplyExpected,
    /// A broker's lease is measured from the heartbeat that renewed it, not from the end of the previous lease
    /// (O48).
    LeaseNotAddedUp,
    // -- share groups
    /// A share request must carry the next epoch of its share session (KIP-932).
    ShareSessionEpoch,
    /// A share group member's heartbeat must carry a member epoch that the coordinator recognises (KIP-932).
    ShareMemberEpoch,
/// In a group with broker-side assignment, a member must send its current member epoch, or the previous one if
/// it missed the response with the new epoch (KIP-848).
MemberEpoch,
/// A group member is assigned a partition only after the previous owner has released it.
PartitionReleased,
/// The target assignment of a group epoch does not change once any member has reached that epoch.
OneTargetPerEpoch,
/// An offset commit with an older member epoch is accepted only for partitions that the member has owned since
/// that epoch (KIP-1251).
AssignmentEpoch,
    /// A field that a heartbeat omits retains the value that the member sent last (O54).
    LeftOutStays,
    /// A heartbeat that omits the list of owned partitions releases none of them (O52).
    SilenceReleasesNothing,
    /// A classic member with the cooperative protocol still owns the partitions that its subscription lists
    /// (O52, KIP-429).
    CooperativeMemberOwns,
    /// When a classic group is upgraded to a consumer group, its members' pending revocations are preserved
    /// (O56).
    UpgradeKeepsRevoking,
    /// When a consumer group is downgraded to a classic group, its group epoch becomes the generation (O56).
    DowngradeKeepsEpoch,
    /// A streams task is assigned to at most one thread of a process, in any role (O52, KIP-1071).
    OneCopyPerProcess,
    /// Releasing revoked partitions in time cancels the member's rebalance timeout, so the member is not
    /// removed later (O53).
    ReleaseEndsDeadline,
    /// A group that has members cannot be replaced by a group of another type with the same id (O53).
    GroupIdOfOneType,
    /// A group computes a new target assignment when partitions are added to a subscribed topic (L4).
    NewPartitionsAssigned,
    /// A share group member can acknowledge only records that it has acquired (SH-01).
    ShareRecordsHeld,
    /// A share partition confirms an acknowledgement only after it is persisted (SH-02).
    ShareAcknowledgedStored,
    /// A delivery whose acquisition lock expires counts towards the record's delivery count (SH-05).
    ShareTimeoutCounted,
    /// The share coordinator rejects a request for ownership of a share partition if its leader epoch is older
    /// than the current owner's (SH-03).
    ShareClaimNotOlder,
    /// Only the current owner of a share partition can write its state (SH-03).
    ShareWriteByOwner,
    /// When a partition is added to a topic that a share group already consumes, the group reads the new
    /// partition from its first record (SH-06, KAFKA-20742).
    ShareLaterPartitionWhole,
    /// A renewed acquisition lock is measured from the renewal, not from the acquisition (O32, KIP-1222).
    ShareRenewalFromNow,
    /// A share cell continues to retry failed operations after its last member has left (O49).
    ShareRetriesWhenLeft,
    // -- schemas
    /// A new schema version is registered only if the versions, settings and references that it was validated
    /// against are unchanged.
    SchemaPlanCurrent,
    /// The schema registry reports a schema as missing or as the latest only while it holds its lease, which
    /// rules out that a new leader was elected.
    SchemaLease,
    /// An import cannot use a schema id that identifies, or once identified, a different schema.
    SchemaIdMeansOne,
    /// The highest version number of a subject is not reused after that version was permanently deleted.
    SchemaVersionOnce,
    // -- mirrors
    /// A mirror partition rejects all writes other than the mirror's own appends.
    MirrorTakesNoWrites,
    /// A leader applies a mirror's change only at the leader epoch and log end offset for which the change was
    /// planned.
    CopyPosition,
    /// The leader of a mirror partition truncates its log only while the log has no batch of the current leader
    /// epoch.
    CopyCutInNewEpoch,
    /// A mirror resumes copying only if the source still contains the last copied batch.
    CopyComparesLastBatch,
    /// A mirror copies only from a source topic with the same topic id as when copying started.
    CopySourceTopicId,
    /// A mirror rejects a source leader whose epoch is older than the newest epoch that the mirror has seen.
    CopySourceEpoch,
    /// A mirror of a compacted topic stops if the source may have removed tombstones before they were copied.
    CopyMissesNoTombstone,
    /// The producer state of mirrored batches is cleared at the start of the first epoch after a promotion.
    CopiedProducersForgotten,
    /// After a promotion, the leader aborts the mirrored transactions that are still open.
    FailoverAborts,
    /// A mirror's promotion waits until every in-sync replica has reached the source's end offset.
    PromotionHasAll,
    /// A mirror's promotion or truncation uses only partition reports from the current leader epochs.
    MirrorReportEpoch,
    /// A mirrored group offset never exceeds the end of the mirrored records.
    CopiedOffsetsHeldBack,
    /// A mirror does not overwrite a group's offsets for topics that the group already consumes in the target
    /// cluster.
    CopiedOffsetsSpareMovedGroup,
    // -- object store
    /// A replica deletes local segments only if a committed manifest pointer covers them (O71).
    LocalDeletionBelowPointer,
    /// The controller accepts a manifest pointer only from the current leader, in the current leader epoch
    /// (O72).
    PointerLeaderEpoch,
    /// A new manifest pointer must have the version that directly follows the current pointer's version (O72).
    PointerVersion,
    /// An uploaded chunk extends at most to the last stable offset, not to the high watermark (O70).
    UploadBelowStable,
    /// An uploaded chunk lists the aborted transactions that overlap it (O70).
    PieceHasAborted,
    /// A replica serves as leader only if its log agrees with the data in the object store (O72).
    StoreWins,
    /// A replica restores the producer state of records that are no longer on its disk from the manifest's
    /// producer snapshot (O74).
    BorderHasProducers,
    /// A leader completes DeleteRecords only after the manifest pointer contains the new start offset (O13).
    DeletionWaitsForPointer,
    /// The upload of a compacted log restarts if the log cleaner has overtaken it (O75).
    CleanedLogUploadedAnew,
    /// Garbage collection does not delete uploaded objects that a leader can still propose in a manifest
    /// pointer (O72).
    SweepSparesUploads,
    /// Only the cluster that holds the newest ownership marker and its lease deletes objects, and uploads under
    /// an older marker are rejected (O72).
    SweepHoldsClaim,
}

/// The guard switches and counters of one simulation run. They are thread-local, because each run uses one
/// thread.
#[cfg(sim)]
pub mod run {
    use super::Guard;
    use crate::sorted::SortedMap;
    use std::cell::Cell;

    /// How often a guard's condition was true and false during a run.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct GuardCounts {
        /// The number of times that the guard's condition was true.
        pub accepts: u64,
        /// The number of times that the guard's condition was false, even if the guard was switched off and
        /// evaluated to `true`.
        pub rejects: u64,
    }

    /// The off switch and the counters of one guard in one run.
    struct GuardSwitch {
        is_off: Cell<bool>,
        count: Cell<GuardCounts>,
    }

    impl GuardSwitch {
        const fn new() -> Self {
            Self { is_off: Cell::new(false), count: Cell::new(GuardCounts { accepts: 0, rejects: 0 }) }
        }
    }

    thread_local! {
        static RUN: [GuardSwitch; Guard::ALL.len()] = const { [const { GuardSwitch::new() }; Guard::ALL.len()] };
    }

    /// Starts a run on this thread: switches off the guards in `off`, switches on all others, and resets all
    /// counters.
    pub fn start(off: impl IntoIterator<Item = Guard>) {
        RUN.with(|run| {
            for switch in run {
                switch.is_off.set(false);
                switch.count.take();
            }
            off.into_iter().for_each(|guard| run[guard as usize].is_off.set(true));
        });
    }

    /// Returns the counters of every guard that this thread's run has evaluated so far.
    pub fn counts() -> SortedMap<Guard, GuardCounts> {
        let all = Guard::ALL.iter().map(|guard| (*guard, RUN.with(|run| run[*guard as usize].count.get())));
        all.filter(|(_, count)| *count != GuardCounts::default()).collect()
    }

    /// Whether this thread's run switched the guard off.
    pub fn is_off(guard: Guard) -> bool {
        RUN.with(|run| run[guard as usize].is_off.get())
    }

    /// Counts one evaluation of `guard`, and returns `condition`, or `true` if the guard is switched off.
    /// Called by `guard!`.
    pub fn check(guard: Guard, condition: bool) -> bool {
        RUN.with(|run| {
            let GuardSwitch { is_off, count } = &run[guard as usize];
            let GuardCounts { accepts, rejects } = count.get();
            count.set(GuardCounts {
                accepts: accepts + u64::from(condition),
                rejects: rejects + u64::from(!condition),
            });
            condition || is_off.get()
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn guard_evaluates_to_its_condition() {
        assert!(guard!(FetchLeaderEpoch, 1 + 1 == 2));
        assert!(!guard!(FetchLeaderEpoch, 1 + 1 == 3));
    }
}

//! Named safety checks that the simulator can count and switch off, to prove that it would notice.
//!
//! Every check that fences, orders or compares epochs reads `guard!(Name, condition)`. A normal build
//! evaluates the condition and nothing else. Under `cfg(sim)` (set only by `.cargo/sim.toml`, never by a
//! feature) the accepts and rejects of each guard are counted, and a guard that the run switched off says
//! `true`. Switches and counters belong to the run, that is to its thread, not to the process.
//!
//! An ordinary build has no switches:
//!
//! ```compile_fail,E0433
//! highwater_core::guard::run::begin([]);
//! ```

/// Evaluates a named safety check; see the [module](mod@crate::guard).
#[macro_export]
macro_rules! guard {
    ($name:ident, $condition:expr) => {{
        const GUARD: $crate::guard::Guard = $crate::guard::Guard::$name;
        #[cfg(sim)]
        let holds = $crate::guard::run::check(GUARD, $condition);
        #[cfg(not(sim))]
        let holds = {
            let _ = GUARD;
            $condition
        };
        holds
    }};
}

/// A bug that is not merely a removed condition: the right expression, or under `cfg(sim)` with the guard
/// switched off, the historical wrong one.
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
        /// The name of every guard, one per safety check.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Guard { $($(#[$doc])* $name,)* }

        impl Guard {
            /// Every guard, in the order declared.
            pub const ALL: &'static [Guard] = &[$(Guard::$name,)*];

            /// The guard's name as scenarios write it.
            pub const fn name(self) -> &'static str {
                match self { $(Guard::$name => stringify!($name),)* }
            }
        }
    };
}

guards! {
    // -- replica and fetch
    /// A client's fetch names the leader's own epoch, or none (KIP-320).
    FetchLeaderEpoch,
    /// A produced batch is of the producer's newest epoch (KIP-98).
    ProducerEpochNotStale,
    /// A produced batch has the sequence behind the last one, or 0 in a new epoch (KIP-98).
    ProducerSequenceIsNext,
    /// A leader calls a sequence wrong only while nobody can have been elected in its place, who has what it lacks (O3).
    SequenceLease,
    /// An append bound to a leader epoch goes to the leader of that epoch only.
    AppendLeaderEpoch,
    /// acks=all is taken only while enough replicas are in sync (`min.insync.replicas`).
    AppendMinIsr,
    /// A replica gets `min.insync.replicas` as it is set (O14).
    MinIsrAsSet,
    /// acks=all is answered only while enough replicas are in sync (KAFKA-1555).
    AckMinIsr,
    /// The high watermark moves only while enough replicas are in sync (KIP-966).
    HighWatermarkMinIsr,
    /// The high watermark counts as known once it has reached the leader epoch's start.
    HighWatermarkKnown,
    /// A leadership, or an ISR, follows the one before in leader epoch and partition epoch.
    LeadershipNotStale,
    /// A follower's fetch counts only in the leader epoch it names.
    FollowerFetchEpoch,
    /// A follower's fetch counts only from the newest life of that broker (KIP-903).
    FollowerBrokerEpoch,
    /// A fetch belongs to the session epoch that comes next (KIP-227).
    FetchSessionEpoch,
    /// The log start never passes the high watermark (ST-11).
    LogStartBelowHighWatermark,
    /// Under `highwater.acks.durable` the high watermark counts flushed records only.
    HighWatermarkFlushed,
    /// The high watermark waits for every replica that may be in the ISR, committed or proposed (PR-05, KIP-497).
    HighWatermarkMaximalIsr,
    /// A follower joins the ISR only once it has reached the start of the leader's epoch (PR-04).
    IsrGrowthEpochStart,
    /// A follower joins the ISR only once its log starts where the records lie that a request has deleted, and was
    /// answered for (O13, KIP-107).
    IsrGrowthLogStart,
    /// A deletion is answered only while enough replicas are in sync: with fewer, one outside of the ISR may be elected
    /// that has not followed it (O13, KIP-966).
    DeletionMinIsr,
    /// An answer to an ISR proposal is of the leadership that proposed.
    IsrAnswerLeaderEpoch,
    /// An answer to an ISR proposal settles no newer one (PR-14).
    IsrAnswerCurrent,
    /// Whoever was proposed counts after a refusal, too, until a newer registration voids all copies of the proposal
    /// (PR-14).
    IsrRefusedCounts,
    /// A follower's progress counts only if its log is a prefix of the leader's.
    FollowerFetchVerified,
    /// A follower whose log parts from the leader's is told so and given nothing (KIP-320).
    FollowerNotDiverged,
    /// A follower whose empty log starts behind the leader's starts over, unless the records before were deleted.
    FollowerSkipsNoRecords,
    /// A follower keeps what lies behind its high watermark until the leader's log says otherwise (PR-01).
    FollowerKeepsTail,
    /// Diverging logs are cut to the smaller end of their largest common epoch (PR-02, KIP-279).
    DivergenceMinimum,
    /// A leader's answer is taken only from the broker that is followed (PR-11).
    ReplicaAnswerLeader,
    /// A leader's answer is taken only in the epoch that it answers (PR-11).
    ReplicaAnswerEpoch,
    /// A leader's answer is taken only at the offset that it answers (PR-11).
    ReplicaAnswerOffset,
    /// A new leader tells the latest offset only when its high watermark has caught up (OF-07, KIP-207).
    LatestOffsetKnown,
    /// A leader's answer is taken only while the log ends with the batch that the fetch named: cut and grown again, it
    /// may be at the same offset with another history (PR-11).
    ReplicaAnswerLastEpoch,
    /// Replicated batches are of no epoch above the leader's (PR-11).
    ReplicaBatchEpoch,
    /// A follower that has what its leader is still appending is not told to cut it (PR-10).
    FollowerAheadOfAppend,
    /// A replica fetch is of its session's next sequence, from the newest life of its broker.
    ReplicaSessionSequence,
    /// A follower's position is told to its partition until that has taken it, not only once: who refuses it may lead in a
    /// moment.
    ReplicaPositionTaken,
    /// A reply to a replica fetch is of the session that is open.
    ReplicaReplySession,
    /// The producer state is rebuilt from the log at start (O15).
    ProducersRebuilt,
    /// A log may start inside of its first batch (KIP-107).
    LogStartInsideBatch,
    /// A fetch that stops before lost records waits for news at the partition's end, not at the gap (L12).
    WatchBehindGap,
    /// A follower's log start moves only with its leader's (O13).
    RetentionOnLeader,
    /// Nothing is deleted for its age by a wall clock that has just jumped (O1, O15).
    ClockJumpWaits,
    // -- peers
    /// Nodes of different clusters do not speak to each other.
    PeerClusterId,
    /// A node whose id is in use by one on another data directory is turned away.
    PeerDirectoryId,
    // -- storage
    /// A log's names and identity are taken as synced only if it has held a record: a blank one is closed without (ST-03).
    LogNamesOnceSynced,
    /// A checkpoint of derived state is used only on the log that it was made of (O15).
    SnapshotFitsLog,
    /// Batches that an index leads to are those that were appended to this very segment (O41).
    IndexSpan,
    /// What was read for a follower counts only if the log was not cut since the read was planned.
    ReadPlanNotCut,
    /// Batches go from their file only to a follower that accepts none of an older epoch in their place.
    FileForFollowerEpoch,
    /// No batch is served or copied before it was checked (O41).
    RecordsChecked,
    /// The page cache counts as kept only since all logs were recovered on it.
    PageCacheAfterRecovery,
    /// Files beside which no topic id is found are not taken for this topic's (ST-07, PR-15).
    UnnamedRecordsRemoved,
    /// What may have lost its way to the device in a failed sync is written again at the next start (ST-01).
    TailRenewed,
    /// A life that may have lost its tail in a power cut is not called complete (PR-06, KIP-966).
    LostTailEndsLife,
    // -- coordinators
    /// A coordinator decides only on a log that it has read to the end (OF-04).
    CoordinatorLoaded,
    /// Records handed in belong to the load that is under way.
    CoordinatorLoadCurrent,
    /// The outcome of an append concerns the state that was loaded for it (GC-04).
    CoordinatorAppendCurrent,
    /// A coordinator tells committed offsets only while nobody can have been elected in its place (O20, OF-07).
    CoordinatorLease,
    /// A member speaks of the present generation (OF-01).
    GroupGeneration,
    /// A static member's request comes from the present holder of its instance id (GC-01, KIP-345).
    GroupInstanceId,
    /// Offsets of a group with members age only while the group is stable (OF-05).
    OffsetExpiryStable,
    /// A committed offset is read only for the topic it was committed for (OF-06).
    OffsetTopicId,
    /// A member that is loaded from the log has the time-outs that it had before (O24).
    MemberReloadedWhole,
    /// A heartbeat keeps its own member alive, and no other (O23).
    HeartbeatOfOneMember,
    // -- transactions
    /// A partition takes the first write of a transaction only after its coordinator has confirmed it (TX-01, KIP-890).
    TransactionVerified,
    /// A confirmation is void once the marker of its transaction is in the log (TX-01).
    TransactionStillOpen,
    /// The end of a transaction ends its epoch, for clients that can follow (TX-01, KIP-890).
    TransactionEndsEpoch,
    /// A transaction that runs out of time ends its epoch (TX-01).
    TimeoutEndsEpoch,
    /// A request to the coordinator names the producer's present epoch (TX-06).
    TransactionEpoch,
    /// The coordinator answers about an added partition once that is committed (TX-04).
    TransactionLogged,
    /// A coordinator proves by a write that it still leads, before it answers from what it knows (O25).
    TransactionAnswerConfirmed,
    /// Markers leave once the decision is committed.
    MarkerAfterDecision,
    /// A marker is not of a coordinator that was replaced (TX-05).
    MarkerCoordinatorEpoch,
    /// A marker that comes again does not end the next transaction (TX-01).
    MarkerOnce,
    /// A partition's answer counts only for the marker that it answers.
    MarkedThisTransaction,
    /// The group coordinator applies a marker before the transaction counts as complete (TX-07).
    MarkerApplied,
    /// `read_committed` stops at the first open transaction (TX-03).
    StableBeforeOpen,
    /// A batch of a transaction that has ended is no duplicate of a new one (ID-03).
    DuplicateOfThisTransaction,
    /// A new coordinator goes on with the time-out of each open transaction (O24).
    InheritedTransactionTimed,
    /// A reader is told of each aborted transaction in its answer, also of one that ends behind another one (O26).
    AbortedListWhole,
    /// A read ends where its list of aborted transactions does (O26).
    ReadEndsWithAbortedList,
    /// A connection forgets its decisions when the ACLs change.
    DecisionOfPresentRules,
    /// A decision about a name holds for one kind of resource (O51).
    DecisionForOneKind,
    /// The connections of a removed user or token end at their next request (O57).
    RemovedAccountEnds,
    /// A reader of stable offsets waits while a transaction holds newer ones (KIP-447).
    OffsetStable,
    /// Compaction keeps a marker while records of its transaction are in the log (ST-09).
    MarkerOutlivesRecords,
    /// Compaction keeps each batch that its producer may send again, not only the newest (ST-10).
    RetainedBatchesStay,
    /// Compaction keeps tombstones while a replica is out of sync, which may hold what they delete (O36).
    TombstoneWaitsForAll,

    // -- quorum
    /// A vote, a voter and an announcement mean a disk, not only a node id (CQ-09, KIP-853).
    QuorumDirectoryId,
    /// A replica that has heard of a recovered quorum neither votes nor campaigns with the log of the lost one.
    QuorumLogNotSuperseded,
    /// A recovered quorum does not yield to another recovery of the same lost quorum.
    QuorumRivalRefused,
    /// Nothing is said in an epoch, and no vote given, before it is on the device (CQ-02).
    QuorumVoteStored,
    /// One vote in each epoch.
    QuorumVoteOnce,
    /// A vote goes to a log that has everything this one has.
    QuorumVoteLogUpToDate,
    /// No pre-vote is given while the leader is heard (KIP-996).
    QuorumPreVoteNoLeader,
    /// An answer to a vote counts in the poll it was asked for.
    QuorumVoteReplyCurrent,
    /// A majority elects; while disks are not known, everybody does.
    QuorumMajority,
    /// A leader that was restarted does not lead on in its epoch (CQ-02).
    QuorumNoResume,
    /// Nothing of an older epoch's leader is believed.
    QuorumEpochNotStale,
    /// A leader that no majority hears stands down (KAFKA-15489).
    QuorumCheckQuorum,
    /// A controller that was not followed lately assures no broker that it still leads (O20).
    LeaseOfFollowedLeader,
    /// A fetch that ends a silence may be old, and does not show that its sender still follows.
    LeaseOfFreshFetch,
    /// A fetch counts only in the epoch it names (PR-03).
    QuorumFetchEpoch,
    /// A fetch acknowledges flushed records only (CQ-02).
    QuorumFetchFlushed,
    /// An answer to a fetch counts only if it is the one waited for (PR-11).
    QuorumFetchReplyCurrent,
    /// And only in the life of the node that asked (PR-11).
    QuorumFetchReplyOfThisLife,
    /// A leader counts itself up to its flushed end only (CQ-02).
    QuorumLeaderFlushed,
    /// Nothing is committed before a record of the leader's own epoch is (CQ-01).
    QuorumOwnEpochCommit,
    /// A batch follows on the log in offset and epoch.
    QuorumBatchContinues,
    /// What is committed is never cut (CQ-06).
    QuorumTruncateUncommitted,
    /// Voters change only after a commit of the leader's own epoch (CQ-05).
    QuorumVoterChangeOwnEpoch,
    /// One change of voters at a time (CQ-05).
    QuorumVoterChangeAlone,
    /// After a truncation the voters are those that the rest of the log tells (CQ-05).
    QuorumVoterRollback,
    /// A snapshot holds committed records only (CQ-07).
    QuorumSnapshotCommitted,
    /// A piece of a snapshot follows the one before.
    QuorumSnapshotPieceNext,
    // -- metadata
    /// A broker's request to the controller names the epoch of its current registration (KIP-380).
    ControllerBrokerEpoch,
    /// A node id whose process lives is not given to a process of another directory (KIP-380).
    RegistrationNotDuplicate,
    /// A request to register is not of a process that ended before the registered one began.
    RegistrationNotLate,
    /// A process that registers again keeps its epoch (CQ-10).
    RegistrationIncarnation,
    /// A broker that may have lost records in an unclean stop leaves ISR and ELR (PR-06, KIP-966).
    UncleanRestartLeaves,
    /// Whoever leaves an ISR below its minimum stays eligible to lead, and nobody stays in the ISR for want of others (PR-06, KIP-966).
    EligibleLeadersKept,
    /// A broker is let in once it has applied its own registration.
    UnfenceCaughtUp,
    /// And once its next process will know of it: else a death right after counts as an unclean stop (PR-06, KIP-966).
    LetInOnceRemembered,
    /// An ISR is changed by the partition's leader (PR-14).
    AlterPartitionLeader,
    /// And in its own leader epoch (PR-14).
    AlterPartitionLeaderEpoch,
    /// And only if nothing else has changed the partition since (PR-14, KIP-497).
    AlterPartitionEpoch,
    /// No fenced or stopping broker joins an ISR (PR-07, KIP-841).
    IsrMemberActive,
    /// A member of an ISR is alive in the life in which it caught up (PR-07, KIP-903).
    IsrMemberEpoch,
    /// No broker whose log of the partition failed joins its ISR.
    IsrMemberHealthy,
    /// Nor is it elected.
    FailedReplicaLeadsNothing,
    /// A report of a failed log is not believed again once the replica was made anew.
    HealthReportInOrder,
    /// A replica that may be the last complete one is not taken for one that was made anew.
    MendedOutsideIsr,
    /// A leader is elected that may lack records only where that is allowed.
    ElectionClean,
    /// A reassignment lets nobody go before those who stay are as many in sync as `min.insync.replicas` (KIP-455, KIP-966).
    ReassignmentKeepsMinimum,
    /// The controller answers from what is committed, also where it had nothing to write (CQ-11).
    AnswerCommitted,
    /// Committed metadata are queued before the controller unlocks, so that no later commit overtakes them (O37).
    CommitsQueuedUnderLock,
    /// A request that deletes a setting may leave its value out (KIP-339).
    DeletionNeedsNoValue,
    /// A word that is appended to a list twice stands in it once (O63).
    WordAppendedOnce,
    /// No two blocks of producer ids overlap (O63).
    ProducerIdBlocksApart,
    /// Nobody logs in with a delegation token that has expired (KIP-48).
    TokenNotExpired,
    // -- the code around the machines
    /// A reader is sent to the first record behind damage, and to no later one (O62).
    ReadableBehindDamage,
    /// A coordinator loads the records behind damage, too (O62).
    LoadBehindDamage,
    /// A coordinator also loads a log that takes several steps (O24).
    LoadTakesEveryStep,
    /// An election that may lose records is counted (O62).
    UncleanElectionCounted,
    /// A log whose start has moved still knows its aborted transactions after a restart (O26).
    AbortedKeptAfterDeletion,
    /// Open replicas follow a change of the brokers' defaults (O46).
    ReplicasFollowDefaults,
    /// A share partition gets the lock duration of its group's settings (O32).
    ShareLockAsConfigured,
    /// A replica gets `producer.id.expiration.ms` in its own unit (O64).
    ProducerExpiryAsConfigured,
    // -- registration
    /// A reply of the controller answers this process, not one before it (CQ-10).
    ControllerReplyOfThisLife,
    /// A reply of the controller answers the request that is waited for.
    ControllerReplyExpected,
    /// A lease counts from its heartbeat, not from the end of the lease before (O48).
    LeaseNotAddedUp,
    // -- share groups
    /// A request belongs to the share session's epoch that comes next (KIP-932).
    ShareSessionEpoch,
    /// A member of a share group knows the epoch that it was told last (KIP-932).
    ShareMemberEpoch,
/// A member of a group that the broker assigns names its epoch, or one whose successor it has missed (KIP-848).
MemberEpoch,
/// A member gets a partition only after its last owner has let go of it.
PartitionReleased,
/// The target of an epoch does not change once a member has that epoch.
OneTargetPerEpoch,
/// A commit with an older epoch is for partitions that the member has had since then (KIP-1251).
AssignmentEpoch,
    /// What a heartbeat leaves out stays as the member said it before (O54).
    LeftOutStays,
    /// A member that leaves out its list of partitions has not let go of any (O52).
    SilenceReleasesNothing,
    /// A cooperative classic member has not let go of what its subscription lists (O52, KIP-429).
    CooperativeMemberOwns,
    /// A consumer group takes over what the members of a classic one are still to let go of (O56).
    UpgradeKeepsRevoking,
    /// A classic group goes on in the epoch of the consumer group that it was (O56).
    DowngradeKeepsEpoch,
    /// Only one thread of a process has a task, in any role (O52, KIP-1071).
    OneCopyPerProcess,
    /// A member that has let go in time is not removed for it later (O53).
    ReleaseEndsDeadline,
    /// A group with members does not give its id to a group of another type (O53).
    GroupIdOfOneType,
    /// A group gets a new target when one of its topics has grown (L4).
    NewPartitionsAssigned,
    /// A member acknowledges what it has, and nothing else (SH-01).
    ShareRecordsHeld,
    /// An acknowledgement is answered once it is stored (SH-02).
    ShareAcknowledgedStored,
    /// A delivery counts that ends with its lock (SH-05).
    ShareTimeoutCounted,
    /// Nobody claims a share partition who led its partition before its present owner (SH-03).
    ShareClaimNotOlder,
    /// Only its owner writes the state of a share partition (SH-03).
    ShareWriteByOwner,
    /// A partition that comes to a topic on which a share group works already is worked on from its first record (SH-06,
    /// KAFKA-20742).
    ShareLaterPartitionWhole,
    /// A renewed lock counts from the renewal (O32, KIP-1222).
    ShareRenewalFromNow,
    /// A cell that its last member has left still tries again what has failed (O49).
    ShareRetriesWhenLeft,
    // -- schemas
    /// A new version is taken only if the versions, settings and references that it was checked against are still the same.
    SchemaPlanCurrent,
    /// The registry says what is missing or latest only while nobody can have been elected in its place.
    SchemaLease,
    /// An import takes no id that means, or has meant, another schema.
    SchemaIdMeansOne,
    /// The number of a subject's highest version is not given again after that version was deleted for good.
    SchemaVersionOnce,
    // -- mirrors
    /// Only the mirror appends to a mirror partition.
    MirrorTakesNoWrites,
    /// A leader takes a mirror's change only in the epoch, and at the end, that it was decided for.
    CopyPosition,
    /// A leader cuts its copy only while its own epoch has no batch.
    CopyCutInNewEpoch,
    /// A mirror goes on only where the source still has its last batch.
    CopyComparesLastBatch,
    /// A mirror copies only from the topic whose id it began with.
    CopySourceTopicId,
    /// A mirror follows the source's leader of the newest epoch that it has seen.
    CopySourceEpoch,
    /// A mirror of a compacted topic stops where tombstones may have come and gone unseen.
    CopyMissesNoTombstone,
    /// The producers of copied batches are forgotten where a promoted epoch begins.
    CopiedProducersForgotten,
    /// A promoted leader aborts the copied transactions that are open.
    FailoverAborts,
    /// A promotion waits until every replica in sync has the source's end.
    PromotionHasAll,
    /// A promotion or a cut goes by reports of the present leader epochs.
    MirrorReportEpoch,
    /// A copied offset is not beyond what the copy has.
    CopiedOffsetsHeldBack,
    /// A mirror leaves the offsets of a group alone in the topics on which it works here.
    CopiedOffsetsSpareMovedGroup,
    // -- object store
    /// A replica deletes local segments only below a committed pointer (O71).
    LocalDeletionBelowPointer,
    /// The controller takes a pointer only from the present leader, in its present epoch (O72).
    PointerLeaderEpoch,
    /// A pointer replaces the version that its leader has seen (O72).
    PointerVersion,
    /// A piece ends at the last stable offset, not at the high watermark (O70).
    UploadBelowStable,
    /// A piece names the aborted transactions that touch it (O70).
    PieceHasAborted,
    /// A replica leads only with a log that has what the store has (O72).
    StoreWins,
    /// A replica knows the producers of records that have left its disk (O74).
    BorderHasProducers,
    /// DeleteRecords is answered only when the pointer has the new start (O13).
    DeletionWaitsForPointer,
    /// A compacted log is uploaded anew if the cleaner was ahead of the upload (O75).
    CleanedLogUploadedAnew,
    /// The sweep spares objects that a leader can still propose (O72).
    SweepSparesUploads,
    /// Only the cluster with the newest claim and its lease deletes objects, and no upload under an older claim counts (O72).
    SweepHoldsClaim,
}

/// Per-run switches and counters. One run, one thread.
#[cfg(sim)]
pub mod run {
    use super::Guard;
    use crate::sorted::SortedMap;
    use std::cell::Cell;

    /// How often a guard held and how often it did not.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Count {
        /// Times the condition was true.
        pub accepts: u64,
        /// Times the condition was false (also if the switch then said true).
        pub rejects: u64,
    }

    /// One guard in one run.
    struct Switch {
        is_off: Cell<bool>,
        count: Cell<Count>,
    }

    impl Switch {
        const fn new() -> Self {
            Self { is_off: Cell::new(false), count: Cell::new(Count { accepts: 0, rejects: 0 }) }
        }
    }

    thread_local! {
        static RUN: [Switch; Guard::ALL.len()] = const { [const { Switch::new() }; Guard::ALL.len()] };
    }

    /// Starts a run on this thread with these guards switched off and all counters at zero.
    pub fn begin(off: impl IntoIterator<Item = Guard>) {
        RUN.with(|run| {
            for switch in run {
                switch.is_off.set(false);
                switch.count.take();
            }
            off.into_iter().for_each(|guard| run[guard as usize].is_off.set(true));
        });
    }

    /// What each guard of this thread's run has counted so far.
    pub fn counts() -> SortedMap<Guard, Count> {
        let all = Guard::ALL.iter().map(|guard| (*guard, RUN.with(|run| run[*guard as usize].count.get())));
        all.filter(|(_, count)| *count != Count::default()).collect()
    }

    /// Whether this thread's run switched the guard off.
    pub fn is_off(guard: Guard) -> bool {
        RUN.with(|run| run[guard as usize].is_off.get())
    }

    /// Counts a check and applies the switch. Called by `guard!`.
    pub fn check(guard: Guard, holds: bool) -> bool {
        RUN.with(|run| {
            let Switch { is_off, count } = &run[guard as usize];
            let Count { accepts, rejects } = count.get();
            count.set(Count { accepts: accepts + u64::from(holds), rejects: rejects + u64::from(!holds) });
            holds || is_off.get()
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_guard_is_its_condition() {
        assert!(guard!(FetchLeaderEpoch, 1 + 1 == 2));
        assert!(!guard!(FetchLeaderEpoch, 1 + 1 == 3));
    }
}

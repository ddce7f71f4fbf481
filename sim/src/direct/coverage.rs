//! Rejection coverage: lists the guards that never, or hardly ever, reject under the direct driver, with the
//! reasons. A guard is a named safety check in production code, and it rejects when its condition is false.
//!
//! Every guard that is not listed here must reject in some run of a seed sweep, because a guard that never
//! rejects is untested.

use highwater_core::guard::Guard;

/// A reason why some guards (named safety checks) rarely or never reject anything in this simulator, and the
/// guards to which the reason applies.
type ExemptionGroup = (&'static str, &'static [Guard]);

/// The guards (named safety checks) that rarely or never reject anything in this simulator, grouped by the
/// reason. Every other guard is expected to reject in some run of a sweep over many seeds, or it is untested.
const EXEMPT_GUARDS: &[ExemptionGroup] = &[
    (
        "a planted bug that replaces a correct expression, not a condition that is evaluated",
        &[
            Guard::HighWatermarkFlushed,
            Guard::TransactionEndsEpoch,
            Guard::TimeoutEndsEpoch,
            Guard::TransactionLogged,
            Guard::MarkerApplied,
            Guard::StableBeforeOpen,
            Guard::SchemaVersionOnce,
            Guard::HighWatermarkMaximalIsr,
            Guard::IsrRefusedCounts,
            Guard::FollowerKeepsTail,
            Guard::DivergenceMinimum,
            Guard::FollowerAheadOfAppend,
            Guard::ReplicaPositionTaken,
            Guard::ProducersRebuilt,
            Guard::RetainedBatchesStay,
            Guard::LogStartInsideBatch,
            Guard::WatchBehindGap,
            Guard::DecisionOfPresentRules,
            Guard::PageCacheAfterRecovery,
            Guard::UnnamedRecordsRemoved,
            Guard::TailRenewed,
            Guard::JournalCheckpointSyncs,
            Guard::QuorumFetchFlushed,
            Guard::QuorumFetchReplyOfThisLife,
            Guard::QuorumLeaderFlushed,
            Guard::QuorumNoResume,
            Guard::QuorumVoterRollback,
            Guard::EligibleLeadersKept,
            Guard::ShareLaterPartitionWhole,
            Guard::ShareRenewalFromNow,
            Guard::ShareRetriesWhenLeft,
            Guard::MemberReloadedWhole,
            Guard::HeartbeatOfOneMember,
            Guard::LeaseNotAddedUp,
            Guard::LeftOutStays,
            Guard::SilenceReleasesNothing,
            Guard::CooperativeMemberOwns,
            Guard::UpgradeKeepsRevoking,
            Guard::DowngradeKeepsEpoch,
            Guard::OneCopyPerProcess,
            Guard::ReleaseEndsDeadline,
            Guard::NewPartitionsAssigned,
            Guard::InheritedTransactionTimed,
            Guard::AbortedListWhole,
            Guard::MinIsrAsSet,
            Guard::RisksCountMissingVoters,
            Guard::CommitsQueuedUnderLock,
            Guard::UploadBelowStable,
            Guard::PieceHasAborted,
            Guard::BorderHasProducers,
            Guard::SweepSparesUploads,
            Guard::CopiedProducersForgotten,
            Guard::FailoverAborts,
            Guard::AgreedSettingsApply,
            Guard::ControllerUsesAgreedSettings,
        ],
    ),
    (
        "concerns a full node, its log or its connections: only the full-node driver evaluates it",
        &[
            Guard::PeerClusterId,
            Guard::PeerDirectoryId,
            Guard::FounderNotCalled,
            Guard::PeerUsesAcceptedLink,
            Guard::LogNamesOnceSynced,
            Guard::SnapshotFitsLog,
            Guard::IndexSpan,
            Guard::ReadPlanNotCut,
            Guard::JournalPrefixDurable,
            Guard::JournalBlocksFree,
            Guard::JournalBlockOfThisLap,
            Guard::JournalEntryNotRevoked,
            Guard::JournalEntryOfThisTopic,
            Guard::SyncFailureIsFinal,
            Guard::FileForFollowerEpoch,
            Guard::MarkerOutlivesRecords,
            Guard::LostTailEndsLife,
            Guard::RetentionOnLeader,
            Guard::TombstoneWaitsForAll,
            Guard::FollowerMissesNoTombstone,
            Guard::DeletionNeedsNoValue,
            Guard::TokenNotExpired,
            Guard::ReadableBehindDamage,
            Guard::LoadBehindDamage,
            Guard::UncleanElectionCounted,
            Guard::AbortedKeptAfterDeletion,
            Guard::ReplicasFollowDefaults,
            Guard::ShareLockAsConfigured,
            Guard::ProducerExpiryAsConfigured,
            Guard::CleanedLogUploadedAnew,
            Guard::DecisionForOneKind,
            Guard::RemovedAccountEnds,
            Guard::WordAppendedOnce,
            Guard::ProducerIdBlocksApart,
            Guard::LoadTakesEveryStep,
            Guard::ReadEndsWithAbortedList,
            Guard::RecordedEndReached,
            Guard::LogRemovalExplained,
            Guard::FormerReplicaRedundant,
            Guard::ReturnedDiskCurrent,
            Guard::SealedSegmentComplete,
            Guard::UndecidedAtLoss,
            Guard::ForwardedBeforeDeadline,
            Guard::DamagedVoterReplaced,
            Guard::SearchFromLogStart,
        ],
    ),
    (
        "defence in depth: another check of the same fact comes first",
        &[
            // The high watermark does not advance while the ISR is below its minimum size, so no produce
            // request is acknowledged then.
            Guard::AckMinIsr,
            // Each leader epoch has only one leader.
            Guard::AlterPartitionLeader,
            // A coordinator resigns in the same step in which its replica stops being the leader.
            Guard::AppendLeaderEpoch,
            // Leaders learn of failed logs, and do not propose those replicas for the ISR.
            Guard::IsrMemberHealthy,
            // A session from an older broker incarnation is rejected entirely (ReplicaSessionSequence).
            Guard::FollowerBrokerEpoch,
            // A fetcher has one leader, and checks the epoch before a cell sees the reply.
            Guard::ReplicaAnswerLeader,
            Guard::ReplicaBatchEpoch,
            // A snapshot part always belongs to the current download (QuorumFetchReplyCurrent).
            Guard::QuorumSnapshotPieceNext,
            // Nodes snapshot only committed metadata, so this guard rejects only a faulty peer.
            Guard::QuorumSnapshotCommitted,
            // Health reports are applied in order, and a replica reports its failure before it is recreated
            // (HealthReportInOrder).
            Guard::MendedOutsideIsr,
            // An uploader requests only deletions below the manifest pointer and the producer snapshot.
            Guard::LocalDeletionBelowPointer,
        ],
    ),
    (
        "members of the share group join no coordinator, number their requests right, and keep no record to the last delivery",
        &[Guard::ShareSessionEpoch, Guard::ShareMemberEpoch, Guard::ShareTimeoutCounted],
    ),
    (
        "records are deleted only in runs with an object store, and only committed ones",
        &[Guard::LogStartBelowHighWatermark, Guard::IsrGrowthLogStart, Guard::DeletionMinIsr],
    ),
    (
        "the transaction's coordinator rejects an old epoch first, and other producers take a new id",
        &[Guard::ProducerEpochNotStale],
    ),
    (
        "members send the last epoch that they received, which stays valid after a lost response; the core's tests send older ones",
        &[Guard::MemberEpoch],
    ),
    (
        "only the mirror of the full-node driver has compaction and groups",
        &[Guard::CopyMissesNoTombstone, Guard::CopiedOffsetsHeldBack, Guard::CopiedOffsetsSpareMovedGroup],
    ),
    (
        "a follower with an empty log must miss a mirror's truncation, or an unclean election after a deletion",
        &[Guard::FollowerSkipsNoRecords],
    ),
    ("only the full-node driver runs a second cluster on the same store", &[Guard::SweepHoldsClaim]),
    (
        "an unclean election rarely finds two running replicas that are out of sync",
        &[Guard::ElectionLongestLog],
    ),
    ("no run lasts as long as offsets are kept", &[Guard::OffsetExpiryStable]),
    ("the topic that groups read is never deleted", &[Guard::OffsetTopicId]),
    (
        "rare: it takes two elections within one load, one append or the transit of one reply",
        &[
            Guard::CoordinatorLoadCurrent,
            Guard::CoordinatorAppendCurrent,
            Guard::ReplicaAnswerLastEpoch,
            Guard::QuorumBatchContinues,
        ],
    ),
    (
        "a disk is lost only in scenarios that request it",
        &[Guard::QuorumDirectoryId, Guard::RegistrationNotDuplicate],
    ),
    (
        "wall clocks jump only in scenarios that request it",
        &[Guard::ClockJumpWaits, Guard::ClockAgreesWithPeers],
    ),
    (
        "only the full-node driver recovers a lost quorum",
        &[
            Guard::QuorumLogNotSuperseded,
            Guard::QuorumRivalRefused,
            Guard::QuorumRecoveryUncontested,
            Guard::RecoverySourceNewest,
        ],
    ),
    ("only the full-node driver rolls back a voter's broker epoch", &[Guard::QuorumVotersNotRolledBack]),
    ("with three voters, one vote besides the candidate's own is a majority", &[Guard::QuorumMajority]),
    (
        "voters change only where a scenario reshapes them",
        &[Guard::QuorumVoterChangeAlone, Guard::QuorumVoterChangeOwnEpoch],
    ),
    (
        "only a few seeds lose a node for the healing delay",
        &[Guard::HealingMoveCurrent, Guard::VoterReplacedAfterDelay],
    ),
    (
        "only the full-node driver runs the HTTP port",
        &[
            Guard::InstanceIncarnation,
            Guard::InstanceResponseDelivered,
            Guard::InstanceRequestOrder,
            Guard::InstanceLease,
            Guard::InstanceOwnsRecords,
            Guard::InstanceFetchContinues,
            Guard::HttpOffsetTopicId,
            Guard::StreamLogUnchanged,
            Guard::StreamPositionEpoch,
            Guard::StreamResponseEpoch,
            Guard::HttpReplyMatchesAttempt,
            Guard::HttpAbandonedBatchFenced,
        ],
    ),
    ("replicas move only where a scenario reshapes them", &[Guard::ReassignmentKeepsMinimum]),
];

/// Returns the reason why the guard (safety check) called `name` rarely or never rejects anything in this
/// simulator. Returns `None` for a guard that is expected to reject in some run of a sweep over many seeds.
pub fn exemption_reason(name: &str) -> Option<&'static str> {
    let contains_guard = |guards: &[Guard]| guards.iter().any(|guard| guard.name() == name);
    EXEMPT_GUARDS.iter().find(|(_, guards)| contains_guard(guards)).map(|(reason, _)| *reason)
}

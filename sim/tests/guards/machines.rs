//! Tests of the core crate, recompiled in a build where guards can be disabled, and the guards that each test
//! depends on.
#![allow(dead_code, unused_imports, reason = "the core's other tests use the rest of these modules")]

#[path = "../../../core/tests/core/controller/mod.rs"]
mod controller;
#[path = "../../../core/tests/core/coordinator_shard.rs"]
mod coordinator_shard;
#[path = "../../../core/tests/core/fetcher.rs"]
mod fetcher;
#[path = "../../../core/tests/core/group_coordinator/mod.rs"]
mod group_coordinator;
#[path = "../../../core/tests/core/hello.rs"]
mod hello;
#[path = "../../../core/tests/core/quorum/mod.rs"]
mod quorum;
#[path = "../../../core/tests/core/registration.rs"]
mod registration;
#[path = "../../../core/tests/core/replica.rs"]
mod replica;
#[path = "../../../core/tests/core/sessions.rs"]
mod sessions;
#[path = "../../../core/tests/core/share_state.rs"]
mod share_state;
#[path = "../../../core/tests/core/transactions.rs"]
mod transactions;

use crate::GuardProof;
use highwater_core::guard::Guard::*;

pub(crate) const PROOFS: &[GuardProof] = &[
    (
        replica::every_script_matches_its_expected_output,
        &[
            FetchLeaderEpoch,
            ProducerEpochNotStale,
            ProducerSequenceIsNext,
            AppendLeaderEpoch,
            AppendMinIsr,
            HighWatermarkKnown,
            LeadershipNotStale,
            FollowerBrokerEpoch,
            LogStartBelowHighWatermark,
            IsrGrowthLogStart,
            IsrAnswerLeaderEpoch,
            IsrAnswerCurrent,
            FollowerFetchVerified,
            FollowerNotDiverged,
            FollowerSkipsNoRecords,
            DivergenceMinimum,
            ReplicaAnswerLeader,
            ReplicaAnswerEpoch,
            ReplicaAnswerOffset,
            ReplicaBatchEpoch,
        ],
    ),
    (fetcher::a_reply_to_a_previous_incarnation_is_ignored, &[ReplicaReplySession]),
    (
        sessions::a_replica_session_accepts_only_the_next_fetch_of_the_newest_incarnation,
        &[ReplicaSessionSequence],
    ),
    (sessions::a_fetch_session_accepts_each_epoch_once, &[FetchSessionEpoch]),
    (sessions::a_share_session_accepts_each_epoch_once, &[ShareSessionEpoch]),
    (hello::a_node_of_another_cluster_is_rejected, &[PeerClusterId]),
    (hello::a_second_directory_with_a_connected_id_is_rejected, &[PeerDirectoryId]),
    (coordinator_shard::after_a_failed_append_the_log_is_read_again, &[CoordinatorLoadCurrent]),
    (coordinator_shard::a_late_append_result_from_an_earlier_epoch_is_ignored, &[CoordinatorAppendCurrent]),
    (registration::a_paused_broker_returns_no_committed_offsets, &[CoordinatorLease]),
    (group_coordinator::script::static_members, &[GroupInstanceId]),
    (group_coordinator::script::copied_offsets, &[CopiedOffsetsSpareMovedGroup]),
    (group_coordinator::script::share_groups, &[ShareMemberEpoch]),
    (
        group_coordinator::assigned::a_partition_is_not_reassigned_until_revoked_even_after_a_failover,
        &[MemberEpoch],
    ),
    (share_state::a_partition_added_later_is_read_from_its_first_record, &[ShareLaterPartitionWhole]),
    (
        transactions::a_rejection_waits_until_a_write_shows_that_the_coordinator_still_leads,
        &[TransactionAnswerConfirmed],
    ),
    (quorum::elections::a_wiped_majority_cannot_bootstrap_a_second_log, &[QuorumDirectoryId, QuorumMajority]),
    (quorum::recovery::old_voters_that_know_of_a_recovery_elect_no_leader, &[QuorumLogNotSuperseded]),
    (
        quorum::recovery::a_second_recovery_of_the_same_quorum_does_not_supersede_the_first,
        &[QuorumRivalRefused],
    ),
    (quorum::elections::a_candidate_requests_no_votes_before_its_own_vote_is_persisted, &[QuorumVoteStored]),
    (quorum::elections::a_restarted_leader_does_not_resume_leadership_in_its_epoch, &[QuorumNoResume]),
    (
        quorum::elections::a_leader_without_fetches_loses_its_lease_well_before_it_resigns,
        &[LeaseOfFollowedLeader],
    ),
    (quorum::fencing::a_voter_votes_for_one_candidate_in_an_epoch, &[QuorumVoteOnce]),
    (quorum::fencing::a_candidate_with_an_outdated_log_is_denied_the_vote, &[QuorumVoteLogUpToDate]),
    (quorum::fencing::a_pre_vote_is_granted_only_after_the_leader_is_lost, &[QuorumPreVoteNoLeader]),
    (quorum::fencing::a_granted_vote_counts_only_in_the_round_that_requested_it, &[QuorumVoteReplyCurrent]),
    (quorum::fencing::a_leader_of_an_older_epoch_is_not_followed, &[QuorumEpochNotStale]),
    (quorum::fencing::a_leader_that_receives_no_fetch_resigns_at_its_next_deadline, &[QuorumCheckQuorum]),
    (quorum::fencing::a_fetch_of_an_older_epoch_commits_nothing, &[QuorumFetchEpoch]),
    (quorum::fencing::only_the_reply_to_the_fetch_in_flight_is_appended, &[QuorumFetchReplyCurrent]),
    (quorum::fencing::a_batch_that_leaves_a_gap_is_not_appended, &[QuorumBatchContinues]),
    (quorum::fencing::a_follower_halts_instead_of_truncating_committed_records, &[QuorumTruncateUncommitted]),
    (quorum::fencing::a_snapshot_chunk_for_the_wrong_position_is_not_written, &[QuorumSnapshotPieceNext]),
    (quorum::fencing::a_truncation_reverts_every_voter_change_that_it_removes, &[QuorumVoterRollback]),
    (
        quorum::replication::a_fetch_reply_for_a_previous_incarnation_cannot_match_a_new_fetch,
        &[QuorumFetchReplyOfThisLife],
    ),
    (
        quorum::replication::records_of_an_older_epoch_commit_only_with_a_record_of_the_current_epoch,
        &[QuorumOwnEpochCommit],
    ),
    (quorum::replication::a_snapshot_contains_only_committed_records, &[QuorumSnapshotCommitted]),
    (quorum::voters::no_change_before_a_commit_of_the_leaders_own_epoch, &[QuorumVoterChangeOwnEpoch]),
    (
        controller::cluster::registration_checks_incarnation_directory_and_epoch,
        &[ControllerBrokerEpoch, RegistrationNotDuplicate, RegistrationIncarnation],
    ),
    (
        controller::cluster::a_crashed_replica_leads_only_if_there_is_no_other_candidate,
        &[UncleanRestartLeaves],
    ),
    (controller::cluster::enabling_unclean_election_elects_a_leader_immediately, &[ElectionClean]),
    (controller::cluster::a_broker_is_unfenced_once_it_has_applied_its_registration, &[UnfenceCaughtUp]),
    (
        controller::cluster::isr_changes_are_compare_and_set,
        &[AlterPartitionLeader, AlterPartitionLeaderEpoch, AlterPartitionEpoch, IsrMemberEpoch],
    ),
    (controller::log_ends::a_report_counts_only_in_its_leader_epoch_and_broker_epoch, &[LogEndLeaderEpoch]),
    (controller::cluster::a_fenced_broker_joins_no_isr, &[IsrMemberActive]),
    (
        controller::cluster::a_reassignment_waits_until_enough_target_replicas_are_in_sync,
        &[ReassignmentKeepsMinimum],
    ),
    (controller::healing::a_move_is_dropped_if_its_partition_has_changed, &[HealingMoveCurrent]),
    (controller::failures::a_log_failure_bumps_the_leader_epoch, &[IsrMemberHealthy]),
    (controller::failures::an_emptied_replica_is_not_elected_as_the_last_complete_one, &[MendedOutsideIsr]),
    (registration::late_replies_to_an_older_incarnation_are_dropped, &[ControllerReplyOfThisLife]),
    (
        registration::a_new_controller_gets_a_heartbeat_immediately_and_the_old_one_is_ignored,
        &[ControllerReplyExpected],
    ),
];

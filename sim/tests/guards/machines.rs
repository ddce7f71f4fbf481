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

use crate::Proof;
use highwater_core::guard::Guard::*;

pub(crate) const PROOFS: &[Proof] = &[
    (
        replica::every_script_tells_what_happens,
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
    (fetcher::a_reply_to_the_process_before_is_no_reply_to_this_one, &[ReplicaReplySession]),
    (sessions::a_replica_session_takes_only_the_next_fetch_of_the_newest_process, &[ReplicaSessionSequence]),
    (sessions::a_fetch_session_takes_each_epoch_once, &[FetchSessionEpoch]),
    (sessions::a_share_session_takes_each_epoch_once, &[ShareSessionEpoch]),
    (hello::a_node_of_another_cluster_is_refused, &[PeerClusterId]),
    (hello::a_second_directory_with_a_connected_id_is_refused, &[PeerDirectoryId]),
    (coordinator_shard::after_a_failed_append_the_log_is_read_again, &[CoordinatorLoadCurrent]),
    (
        coordinator_shard::a_late_answer_to_an_append_of_another_epoch_means_nothing,
        &[CoordinatorAppendCurrent],
    ),
    (registration::a_broker_that_stood_still_tells_no_committed_offsets, &[CoordinatorLease]),
    (group_coordinator::script::static_members, &[GroupInstanceId]),
    (group_coordinator::script::copied_offsets, &[CopiedOffsetsSpareMovedGroup]),
    (group_coordinator::script::share_groups, &[ShareMemberEpoch]),
    (group_coordinator::assigned::a_partition_waits_for_its_old_owner_also_after_a_fail_over, &[MemberEpoch]),
    (share_state::a_partition_that_comes_later_is_read_from_its_first_record, &[ShareLaterPartitionWhole]),
    (
        transactions::a_refusal_waits_until_a_write_shows_that_the_coordinator_still_leads,
        &[TransactionAnswerConfirmed],
    ),
    (quorum::elections::a_wiped_majority_founds_no_second_history, &[QuorumDirectoryId, QuorumMajority]),
    (quorum::recovery::old_voters_that_have_heard_of_a_recovery_elect_nobody, &[QuorumLogNotSuperseded]),
    (
        quorum::recovery::a_second_recovery_of_the_same_quorum_does_not_supersede_the_first,
        &[QuorumRivalRefused],
    ),
    (quorum::elections::nothing_is_said_of_a_vote_before_it_is_stored, &[QuorumVoteStored]),
    (quorum::elections::a_restarted_leader_does_not_lead_on_in_its_epoch, &[QuorumNoResume]),
    (
        quorum::elections::a_leader_that_is_not_followed_vouches_for_nobody_long_before_it_stands_down,
        &[LeaseOfFollowedLeader],
    ),
    (quorum::fencing::a_voter_votes_for_one_candidate_in_an_epoch, &[QuorumVoteOnce]),
    (quorum::fencing::a_candidate_that_lacks_records_gets_no_vote, &[QuorumVoteLogUpToDate]),
    (quorum::fencing::a_pre_vote_is_granted_only_once_the_leader_is_gone, &[QuorumPreVoteNoLeader]),
    (quorum::fencing::a_granted_vote_counts_only_in_the_poll_that_asked_for_it, &[QuorumVoteReplyCurrent]),
    (quorum::fencing::a_leader_of_an_older_epoch_is_not_followed, &[QuorumEpochNotStale]),
    (quorum::fencing::a_leader_that_hears_no_fetch_resigns_at_its_next_deadline, &[QuorumCheckQuorum]),
    (quorum::fencing::a_fetch_of_an_older_epoch_commits_nothing, &[QuorumFetchEpoch]),
    (quorum::fencing::only_the_answer_to_the_fetch_in_flight_is_appended, &[QuorumFetchReplyCurrent]),
    (quorum::fencing::a_batch_that_leaves_a_gap_is_not_appended, &[QuorumBatchContinues]),
    (quorum::fencing::a_follower_halts_rather_than_cut_what_is_committed, &[QuorumTruncateUncommitted]),
    (quorum::fencing::a_piece_of_a_snapshot_for_another_position_is_not_written, &[QuorumSnapshotPieceNext]),
    (quorum::fencing::a_truncation_takes_back_every_change_of_voters_that_it_cuts, &[QuorumVoterRollback]),
    (quorum::replication::an_answer_to_the_life_before_is_none_to_this_one, &[QuorumFetchReplyOfThisLife]),
    (
        quorum::replication::records_of_an_older_epoch_are_committed_with_one_of_the_leaders_own_only,
        &[QuorumOwnEpochCommit],
    ),
    (quorum::replication::a_snapshot_holds_committed_records_only, &[QuorumSnapshotCommitted]),
    (quorum::voters::no_change_before_a_commit_of_the_leaders_own_epoch, &[QuorumVoterChangeOwnEpoch]),
    (
        controller::cluster::registrations_by_life_directory_and_epoch,
        &[ControllerBrokerEpoch, RegistrationNotDuplicate, RegistrationIncarnation],
    ),
    (
        controller::cluster::whoever_crashed_leads_only_if_there_is_nobody_else,
        &[UncleanRestartLeaves, ElectionClean],
    ),
    (controller::cluster::a_broker_is_let_in_once_it_has_applied_its_registration, &[UnfenceCaughtUp]),
    (
        controller::cluster::isr_changes_are_compare_and_set,
        &[AlterPartitionLeader, AlterPartitionLeaderEpoch, AlterPartitionEpoch, IsrMemberEpoch],
    ),
    (controller::cluster::a_fenced_broker_joins_no_isr, &[IsrMemberActive]),
    (controller::cluster::a_reassignment_waits_until_those_who_stay_are_enough, &[ReassignmentKeepsMinimum]),
    (controller::failures::whoever_leads_after_a_failure_does_so_in_a_new_epoch, &[IsrMemberHealthy]),
    (controller::failures::an_emptied_replica_is_not_elected_as_the_last_complete_one, &[MendedOutsideIsr]),
    (registration::late_answers_of_an_older_life_are_dropped, &[ControllerReplyOfThisLife]),
    (
        registration::a_new_controller_hears_of_it_at_once_and_the_old_one_is_not_believed,
        &[ControllerReplyExpected],
    ),
];

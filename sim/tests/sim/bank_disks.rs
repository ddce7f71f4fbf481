//! The bug bank's tests for changed, full and stalled disks. See `bank_cluster.rs`.
#![cfg(madsim)]

use crate::bank_cluster::{found_by, scenario_plan};

/// The oracles that report the loss of committed records or committed offsets.
const LOST_RECORDS: [&str; 4] = ["O1", "O2", "O7", "O20"];

#[test]
fn detects_removed_or_shortened_log_counting_as_complete() {
    found_by("RecordedEndReached", &scenario_plan("log-removed-after-a-kill"), &["O7", "O92"]);
    found_by("RecordedEndReached", &scenario_plan("log-shortened-after-a-kill"), &["O7", "O92"]);
    found_by("RecordedEndReached", &scenario_plan("last-copy-lost"), &["O62"]);
}

#[test]
fn detects_broker_following_a_quorum_without_its_history() {
    found_by("QuorumHistoryContinued", &scenario_plan("dedicated-controller-rolled-back"), &["O100"]);
}

#[test]
fn detects_rolled_back_voter_electing_a_lagging_one() {
    found_by("QuorumVotersNotRolledBack", &scenario_plan("voter-rolled-back-past-a-restart"), &["O100"]);
}

#[test]
fn detects_deletion_of_unexplained_logs() {
    found_by("LogRemovalExplained", &scenario_plan("stray-logs-adopted"), &["O101"]);
}

#[test]
fn detects_shortened_segment_taken_for_compaction() {
    found_by("SealedSegmentComplete", &scenario_plan("last-copy-lost"), &["O62"]);
}

#[test]
fn detects_transaction_with_a_lost_marker_taking_a_later_outcome() {
    found_by("UndecidedAtLoss", &scenario_plan("marker-of-the-last-copy-lost"), &["O62", "O75"]);
}

#[test]
fn detects_rolled_back_files_leading_without_a_comparison() {
    found_by("EligibleLogVerified", &scenario_plan("last-replica-rolled-back"), &["O103"]);
}

#[test]
fn detects_unclean_election_of_a_shorter_log() {
    found_by("ElectionLongestLog", &scenario_plan("unclean-election-of-the-longest-log"), &["O102"]);
}

#[test]
fn detects_deleted_key_resurrected_by_a_rollback() {
    found_by("FollowerMissesNoTombstone", &scenario_plan("compacted-log-rolled-back"), &["O36"]);
}

#[test]
fn detects_remounted_or_rolled_back_disk_counting_as_complete() {
    found_by("LostTailEndsLife", &scenario_plan("disk-remounted-after-a-kill"), &LOST_RECORDS);
    found_by("LostTailEndsLife", &scenario_plan("disk-rolled-back-after-a-kill"), &LOST_RECORDS);
}

#[test]
fn detects_voter_with_damaged_metadata_keeping_its_vote() {
    found_by("DamagedVoterReplaced", &scenario_plan("metadata-log-damaged"), &["O39", "O92"]);
    found_by("DamagedVoterReplaced", &scenario_plan("metadata-snapshot-damaged"), &["O39", "O92"]);
}

#[test]
fn detects_search_by_timestamp_returning_deleted_records() {
    let plan = scenario_plan("search-by-time-while-a-deletion-waits-for-the-disk");
    found_by("SearchFromLogStart", &plan, &["O70"]);
}

#[test]
fn detects_batch_with_a_corrupted_epoch_being_served() {
    found_by("IndexSpan", &scenario_plan("last-copy-lost"), &["O62"]);
}

#[test]
fn detects_checkpoint_of_a_lost_tail_being_used() {
    found_by("SnapshotFitsLog", &scenario_plan("last-copy-lost"), &["O11", "O15"]);
}

#[test]
fn detects_outdated_copy_of_a_returning_disk_leading() {
    found_by("ReturnedDiskCurrent", &scenario_plan("last-replica-starts-without-its-disk"), &["O113"]);
}

#[test]
fn detects_former_replica_deleting_the_last_copy() {
    found_by("FormerReplicaRedundant", &scenario_plan("former-replica-has-the-last-copy"), &["O101"]);
}

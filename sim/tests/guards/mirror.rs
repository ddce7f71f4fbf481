//! Tests of the mirror's decisions, recompiled in a build where guards can be disabled, and the guards that
//! each test depends on.
#![allow(dead_code, reason = "the mirror's other tests use the rest of these modules")]

#[path = "../../../core/mirror/tests/mirror/copying.rs"]
pub(crate) mod copying;
#[path = "../../../core/mirror/tests/mirror/fixture.rs"]
pub(crate) mod fixture;
#[path = "../../../core/mirror/tests/mirror/moving.rs"]
mod moving;
#[path = "../../../core/mirror/tests/mirror/source.rs"]
pub(crate) mod source;

use crate::GuardProof;
use fixture::MirrorFixture;
use highwater_core::guard::Guard::*;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::{CopyChange, CopyRequest, ReplicaInput};

pub(crate) const PROOFS: &[GuardProof] = &[
    (change_planned_for_another_epoch_or_log_end_is_ignored, &[CopyPosition]),
    (leader_does_not_truncate_batches_of_its_own_epoch, &[CopyCutInNewEpoch]),
    (
        copying::divergence_is_found_at_its_first_offset_and_truncated_only_on_request,
        &[CopyComparesLastBatch],
    ),
    (copying::a_copy_keeps_its_records_when_the_source_topic_is_deleted_or_recreated, &[CopySourceTopicId]),
    (copying::an_earlier_leader_of_the_source_is_not_followed, &[CopySourceEpoch]),
    (
        copying::a_compacted_topic_stops_only_after_a_long_lag_and_compaction_at_the_source,
        &[CopyMissesNoTombstone],
    ),
    (
        moving::target_producers_are_not_confused_with_source_producers,
        &[MirrorTakesNoWrites, CopiedProducersForgotten],
    ),
    (moving::a_failover_aborts_open_transactions, &[FailoverAborts]),
    (moving::a_promotion_waits_until_nothing_is_missing, &[PromotionHasAll, MirrorReportEpoch]),
    (moving::group_offsets_are_clamped_to_the_records_in_both_clusters, &[CopiedOffsetsHeldBack]),
];

/// Sends the leader of the mirror's target partition a request to truncate its log to offset 3. The request is
/// valid only for the leader epoch `leader_epoch` and the log end offset `end`. Returns the resulting log end
/// offset.
fn truncate(fixture: &MirrorFixture, leader_epoch: i32, end: i64) -> i64 {
    let change = CopyChange::Truncate(Offset(3));
    fixture.with_replica(0, |cell| {
        cell.input(ReplicaInput::Copy(CopyRequest {
            leader_epoch: LeaderEpoch(leader_epoch),
            end: Offset(end),
            change,
        }));
        cell.replica.log_end().0
    })
}

fn change_planned_for_another_epoch_or_log_end_is_ignored() {
    let mut fixture = copying::caught_up_mirror(copying::source_with_batches(1, 4));
    fixture.elect(0);
    assert_eq!(truncate(&fixture, 0, 12), 12);
    assert_eq!(truncate(&fixture, 1, 9), 12);
    assert_eq!(truncate(&fixture, 1, 12), 3);
}

/// Checks that the leader of a mirror's target partition does not truncate batches while it is in the epoch in
/// which it copied them. Followers would keep those batches, because their replacements have the same offsets
/// and epoch.
fn leader_does_not_truncate_batches_of_its_own_epoch() {
    let mut fixture = copying::caught_up_mirror(copying::source_with_batches(1, 4));
    assert_eq!(truncate(&fixture, 0, 12), 12);
    fixture.elect(0);
    assert_eq!(truncate(&fixture, 1, 12), 3);
}

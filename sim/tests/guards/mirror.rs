//! Tests of the mirror's decisions, recompiled in a build where guards can be disabled, and the guards that
//! each test depends on.
#![allow(dead_code, reason = "the mirror's other tests use the rest of these modules")]

#[path = "../../../core/mirror/tests/mirror/copying.rs"]
pub(crate) mod copying;
#[path = "../../../core/mirror/tests/mirror/moving.rs"]
mod moving;
#[path = "../../../core/mirror/tests/mirror/source.rs"]
pub(crate) mod source;
#[path = "../../../core/mirror/tests/mirror/world.rs"]
pub(crate) mod world;

use crate::Proof;
use highwater_core::guard::Guard::*;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::{Copied, CopyChange, Input};
use world::World;

pub(crate) const PROOFS: &[Proof] = &[
    (a_change_that_was_decided_for_another_epoch_or_end_is_not_made, &[CopyPosition]),
    (a_leader_cuts_no_batch_of_its_own_epoch, &[CopyCutInNewEpoch]),
    (copying::lost_records_are_found_at_their_first_offset_and_cut_only_when_asked, &[CopyComparesLastBatch]),
    (copying::a_topic_that_is_deleted_or_made_anew_keeps_its_records, &[CopySourceTopicId]),
    (copying::an_earlier_leader_of_the_source_is_not_followed, &[CopySourceEpoch]),
    (
        copying::a_compacted_topic_stops_only_if_it_was_behind_for_long_and_the_source_has_cleaned,
        &[CopyMissesNoTombstone],
    ),
    (
        moving::our_producers_are_not_taken_for_those_of_the_source,
        &[MirrorTakesNoWrites, CopiedProducersForgotten],
    ),
    (moving::a_failover_aborts_what_is_open, &[FailoverAborts]),
    (moving::a_promotion_waits_until_nothing_is_missing, &[PromotionHasAll, MirrorReportEpoch]),
    (moving::offsets_are_held_back_to_what_both_clusters_have, &[CopiedOffsetsHeldBack]),
];

/// Asks the leader to truncate its mirrored log to offset 3, in a request planned for `leader_epoch` and the
/// log end `end`. Returns the resulting log end offset.
fn cut(world: &World, leader_epoch: i32, end: i64) -> i64 {
    let change = CopyChange::Cut(Offset(3));
    world.held(0, |held| {
        held.input(Input::Copy(Copied { leader_epoch: LeaderEpoch(leader_epoch), end: Offset(end), change }));
        held.replica.log_end().0
    })
}

fn a_change_that_was_decided_for_another_epoch_or_end_is_not_made() {
    let mut world = copying::copied(copying::source(1, 4));
    world.elect(0);
    assert_eq!(cut(&world, 0, 12), 12);
    assert_eq!(cut(&world, 1, 9), 12);
    assert_eq!(cut(&world, 1, 12), 3);
}

/// A leader must not truncate batches of its own epoch. Followers would keep them, because their replacements
/// have the same offsets and epoch.
fn a_leader_cuts_no_batch_of_its_own_epoch() {
    let mut world = copying::copied(copying::source(1, 4));
    assert_eq!(cut(&world, 0, 12), 12);
    world.elect(0);
    assert_eq!(cut(&world, 1, 12), 3);
}

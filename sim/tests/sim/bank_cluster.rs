//! The bug bank for the full-node driver. Each test reintroduces one historical bug by disabling a guard. The
//! intended oracle must detect the bug within a budget of seeds, and the failing seed must reproduce the same
//! trace and pass with the guard enabled.
//!
//! `bank.rs` does the same on the direct driver, for more bugs. Full nodes are several times more expensive, so
//! each test here biases the faults to trigger its bug within a few seeds.
#![cfg(madsim)]

use highwater_core::guard::Guard;
use highwater_sim::direct::{Fault, PlannedFault, Profile};
use highwater_sim::shared::scenario::{Reshape, Workload};
use highwater_sim::whole::cluster::{ClusterPlan, Disaster, run};
use highwater_sim::whole::history::{TierTotals, Totals};
use highwater_sim::whole::sweep::Sweep;

/// The seed budget of each test. It is far larger than any bug needs, so that tests survive changes to the node
/// that alter what each seed does.
const SEEDS_MAX: u64 = 300;

fn guard(name: &str) -> Guard {
    let found = Guard::ALL.iter().find(|guard| guard.name() == name);
    *found.unwrap_or_else(|| panic!("{name} is not a guard in core/src/guard.rs"))
}

/// Returns a plan for three nodes with faults from `profile` for `seconds`, and without an operator that
/// reassigns replicas.
fn plan(profile: Profile, seconds: u64) -> ClusterPlan {
    ClusterPlan {
        nodes: Some(3),
        durable: Some(false),
        trouble_ms: Some(seconds * 1000),
        profile,
        reshape: Some(Vec::new()),
        ..ClusterPlan::default()
    }
}

/// Returns a workload of only slow idempotent producers, which is light enough for long runs.
fn slow_producers() -> Workload {
    Workload {
        plain_producers: 0,
        pace_us: 100_000,
        consumers: 0,
        groups: 0,
        churn_permille: 0,
        ..Workload::default()
    }
}

/// Runs seeds with the guard `removed` disabled until an oracle in `expect` reports a violation, and panics if
/// none does. Also checks that the failing seed is reproducible and passes with the guard enabled.
///
/// `HIGHWATER_BANK_SEEDS=a..b` selects other seeds.
fn found_by(removed: &str, base: &ClusterPlan, expect: &[&str]) {
    let seeds = Sweep::asked("HIGHWATER_BANK_SEED", 0..SEEDS_MAX).seeds;
    let mut others = Vec::new();
    for seed in seeds.clone() {
        let planted = ClusterPlan { seed, off: vec![guard(removed)], ..base.clone() };
        if base.has_store && !planted.draws_store() {
            continue;
        }
        let outcome = run(&planted);
        let Some(complaint) = outcome.complaint else { continue };
        if !expect.contains(&complaint.oracle) {
            others.push((seed, complaint.oracle));
            continue;
        }
        println!("{removed}: seed {seed}: {} {}", complaint.oracle, complaint.what);
        let again = run(&planted);
        assert_eq!(again.text_hash, outcome.text_hash, "{removed}: seed {seed} must be deterministic");
        let sound = run(&ClusterPlan { seed, ..base.clone() });
        assert_eq!(sound.complaint, None, "{removed}: seed {seed} must pass with all guards enabled");
        return;
    }
    panic!("{removed}: none of {expect:?} reports a violation in seeds {seeds:?}; others: {others:?}");
}

/// PR-01 (KIP-101): a follower truncates its log to its high watermark instead of the point where it diverges
/// from the leader.
#[test]
fn a_follower_that_cuts_its_log_at_its_high_watermark_is_noticed() {
    found_by("FollowerKeepsTail", &plan(Profile::FastElections, 8), &["O1", "O2", "O7"]);
}

/// PR-05 (KIP-497): the high watermark advances without waiting for the members of a proposed ISR.
#[test]
fn a_high_watermark_that_ignores_the_proposed_isr_is_noticed() {
    found_by("HighWatermarkMaximalIsr", &plan(Profile::OneWay, 8), &["O1", "O7", "O10"]);
}

/// PR-06 (KIP-966): the last replica in the ISR becomes leader although it lost records in a power loss.
#[test]
fn a_last_replica_that_leads_although_it_lost_records_is_noticed() {
    // O20 is included because the lost record may be an offset commit.
    let expect = ["O1", "O7", "O9", "O14", "O20"];
    found_by("EligibleLeadersKept", &plan(Profile::PowerLoss, 8), &expect);
}

/// CQ-02 (KAFKA-10533): metadata records count towards a commit before they are flushed. One of three nodes is
/// down, so each commit needs the disks of both others.
#[test]
fn metadata_acknowledged_before_the_flush_are_noticed() {
    let faults = vec![PlannedFault { at_ms: 0, fault: Fault::Kill { node: 3 } }];
    let base = ClusterPlan { faults: Some(faults), ..plan(Profile::None, 8) };
    found_by("QuorumLeaderFlushed", &base, &["O39"]);
    found_by("QuorumFetchFlushed", &base, &["O39"]);
}

/// Returns rounds of faults for five nodes. Two nodes are killed, so that a third is the only in-sync replica
/// for a while. Then the third is killed and the first two restart.
fn a_lone_leader_gives_way(rounds: u64) -> Vec<PlannedFault> {
    let round = |round: u64| {
        let [one, two, lone] = [0, 1, 2].map(|n| ((round + n) % 5 + 1) as usize);
        let fault =
            |after_ms: u64, fault: Fault| PlannedFault { at_ms: 1500 + round * 7000 + after_ms, fault };
        [
            fault(0, Fault::Kill { node: one }),
            fault(0, Fault::Kill { node: two }),
            fault(3500, Fault::Kill { node: lone }),
            fault(3510, Fault::Start { node: one }),
            fault(3510, Fault::Start { node: two }),
            fault(6000, Fault::Start { node: lone }),
        ]
    };
    (0..rounds).flat_map(round).collect()
}

/// KIP-107, KIP-966: DeleteRecords does not wait for replicas outside the ISR. If the ISR is below its minimum,
/// such a replica may be elected and expose the deleted records again.
#[test]
fn a_leader_that_brings_deleted_records_back_is_noticed() {
    let base =
        ClusterPlan { nodes: Some(5), faults: Some(a_lone_leader_gives_way(3)), ..plan(Profile::None, 23) };
    found_by("DeletionMinIsr", &base, &["O13"]);
}

/// OF-01 (KIP-447): the coordinator accepts an offset commit from a member of an old group generation.
#[test]
fn a_commit_of_an_old_generation_is_noticed() {
    found_by("GroupGeneration", &plan(Profile::Zombie, 8), &["O20", "O21", "O22"]);
}

/// Returns a plan for three nodes with a share group and faults from `profile`.
fn sharing(profile: Profile) -> ClusterPlan {
    ClusterPlan { shares: true, ..plan(profile, 8) }
}

/// SH-01: a share group member acknowledges a record that another member has acquired.
#[test]
fn an_acknowledgement_of_what_another_member_has_is_noticed() {
    // With a single partition, a slow member's record is soon redelivered to another member.
    let base = ClusterPlan { shares: true, clients: Some((1, slow_producers())), ..plan(Profile::None, 30) };
    found_by("ShareRecordsHeld", &base, &["O32"]);
}

/// SH-02 (KAFKA-17442): an acknowledgement is confirmed before it is persisted, so the record can be delivered
/// again.
#[test]
fn an_acknowledgement_that_is_answered_before_it_is_stored_is_noticed() {
    found_by("ShareAcknowledgedStored", &sharing(Profile::Mixed), &["O34"]);
}

/// Returns a plan that isolates one node after another, just long enough to depose it. The requests that the
/// node sent to the share coordinator in the meantime arrive right after its successor has taken ownership.
fn deposed_in_turn() -> ClusterPlan {
    let round = |round: u64| {
        let node = (round % 3 + 1) as usize;
        [(0, true), (2000 + 150 * round, false)].map(|(after_ms, is_cut)| PlannedFault {
            at_ms: 300 + round * 3500 + after_ms,
            fault: Fault::Isolate { node, is_cut },
        })
    };
    ClusterPlan {
        shares: true,
        clients: Some((6, slow_producers())),
        faults: Some((0..6).flat_map(round).collect()),
        ..plan(Profile::None, 21)
    }
}

/// SH-03 (KAFKA-17796): a deposed leader keeps writing the state of a share partition.
#[test]
fn a_deposed_leader_that_writes_the_state_of_a_share_group_is_noticed() {
    found_by("ShareWriteByOwner", &deposed_in_turn(), &["O33", "O34"]);
}

/// SH-03 (KAFKA-17002, KAFKA-19456): a deposed leader takes ownership of a share partition from its successor.
#[test]
fn a_deposed_leader_that_claims_the_state_of_a_share_group_is_noticed() {
    found_by("ShareClaimNotOlder", &deposed_in_turn(), &["O8", "O33", "O34"]);
}

/// SH-05 (KAFKA-19476): a delivery whose lock times out does not count towards the delivery limit.
///
/// SH-04 has no test, because a record state that could not be persisted is written again and never rolled
/// back.
#[test]
fn a_delivery_that_does_not_count_is_noticed() {
    found_by("ShareTimeoutCounted", &sharing(Profile::Zombie), &["O33"]);
}

/// The bug: the first write of a dead letter fails because its topic is still being created, and the cell is
/// dropped together with its pending retry.
#[test]
fn a_dead_letter_that_is_forgotten_with_the_last_member_is_noticed() {
    found_by("ShareRetriesWhenLeft", &ClusterPlan { shares: true, ..plan(Profile::None, 2) }, &["O49"]);
}

/// The bug: committed metadata is queued after the controller unlocks. A single-threaded simulation cannot
/// reorder the commits, so only an assertion detects it.
#[test]
fn commits_that_are_queued_after_the_unlock_are_noticed() {
    found_by("CommitsQueuedUnderLock", &plan(Profile::None, 1), &["panic"]);
}

/// O23: a new coordinator waits for the configured `group.share.max.session.timeout.ms` before it removes a
/// dead member, not for that setting's default.
#[test]
fn a_member_that_died_with_its_coordinator_is_removed_in_time() {
    let faults = (1..=3).map(|node| PlannedFault { at_ms: 1900, fault: Fault::Kill { node } }).collect();
    let outcome = run(&ClusterPlan { shares: true, faults: Some(faults), ..plan(Profile::None, 2) });
    assert_eq!(outcome.complaint, None, "{}", outcome.report());
}

/// ST-09 (KAFKA-8351): compaction removes a transaction marker while records of its transaction remain.
#[test]
fn a_marker_that_is_cleaned_before_its_records_is_noticed() {
    found_by(
        "MarkerOutlivesRecords",
        &ClusterPlan { transacts: true, ..plan(Profile::None, 12) },
        &["O26", "O28", "O31"],
    );
}

/// ST-10: compaction must retain every batch that a producer may still resend, not only its newest batch.
#[test]
fn a_cleaner_that_keeps_only_a_producers_newest_batch_is_noticed() {
    found_by("RetainedBatchesStay", &ClusterPlan { keeps: true, ..plan(Profile::None, 4) }, &["O15"]);
}

/// The bug: a follower applies retention on its own, before its leader does.
#[test]
fn a_follower_that_deletes_what_its_leader_has_is_noticed() {
    found_by("RetentionOnLeader", &plan(Profile::None, 2), &["O13"]);
}

#[test]
fn a_leader_that_deletes_by_a_clock_that_has_jumped_is_noticed() {
    found_by("ClockJumpWaits", &ClusterPlan { ages: true, ..plan(Profile::None, 3) }, &["O1"]);
}

#[test]
fn a_deleted_key_that_returns_with_a_replica_is_noticed() {
    let faults = Some(vec![PlannedFault { at_ms: 500, fault: Fault::Kill { node: 3 } }]);
    let base = ClusterPlan { keeps: true, ages: true, faults, ..plan(Profile::None, 6) };
    found_by("TombstoneWaitsForAll", &base, &["O36"]);
}

/// OF-05 (KAFKA-13636): the committed offsets of a group with members expire while the group rebalances.
#[test]
fn an_offset_that_expires_in_a_rebalance_is_noticed() {
    found_by("OffsetExpiryStable", &plan(Profile::None, 1), &["O20"]);
}

/// OF-06 (KAFKA-19154): a committed offset of a deleted topic is returned for a new topic with the same name.
#[test]
fn an_offset_that_outlives_its_topic_is_noticed() {
    found_by("OffsetTopicId", &plan(Profile::None, 3), &["O20"]);
}

#[test]
fn a_decision_that_outlives_its_rule_is_noticed() {
    found_by("DecisionOfPresentRules", &ClusterPlan { has_acls: true, ..plan(Profile::None, 3) }, &["O51"]);
}

fn struck_by(disaster: Disaster) -> ClusterPlan {
    ClusterPlan { disasters: vec![disaster], ..plan(Profile::None, 0) }
}

#[test]
fn a_reader_that_is_sent_too_far_behind_damage_is_noticed() {
    found_by("ReadableBehindDamage", &struck_by(Disaster::DamagedRecords), &["O62"]);
}

#[test]
fn a_coordinator_that_loads_nothing_behind_damage_is_noticed() {
    found_by("LoadBehindDamage", &struck_by(Disaster::DamagedOffsets), &["O62"]);
}

#[test]
fn an_unclean_election_that_nobody_counts_is_noticed() {
    found_by("UncleanElectionCounted", &struck_by(Disaster::LostLeader), &["O62"]);
}

/// The bug: a log forgets its aborted transactions. It needs transactions, a DeleteRecords request and a
/// restart on the same topic.
#[test]
fn aborted_records_that_return_after_a_deletion_and_a_restart_are_noticed() {
    let base = ClusterPlan { mixes: true, nodes: Some(1), durable: Some(true), ..plan(Profile::None, 5) };
    found_by("AbortedKeptAfterDeletion", &base, &["O26"]);
}

fn with_tools() -> ClusterPlan {
    ClusterPlan { has_tools: true, has_acls: true, nodes: Some(1), ..plan(Profile::None, 4) }
}

/// The bug: after a broker default has changed, open replicas still use the settings that they started with.
#[test]
fn replicas_that_miss_a_new_default_are_noticed() {
    found_by("ReplicasFollowDefaults", &with_tools(), &["O46"]);
}

#[test]
fn a_request_that_is_refused_for_a_field_left_out_is_noticed() {
    found_by("DeletionNeedsNoValue", &with_tools(), &["O63"]);
}

#[test]
fn a_token_that_outlives_its_end_is_noticed() {
    found_by("TokenNotExpired", &with_tools(), &["O64"]);
}

fn with_edge_cases() -> ClusterPlan {
    ClusterPlan { has_edge_cases: true, ..with_tools() }
}

#[test]
fn a_removed_user_that_is_still_served_is_noticed() {
    found_by("RemovedAccountEnds", &with_edge_cases(), &["O57"]);
}

#[test]
fn a_right_that_passes_to_another_kind_of_thing_with_the_name_is_noticed() {
    found_by("DecisionForOneKind", &with_edge_cases(), &["O51"]);
}

/// The bug: a repeated APPEND adds a list value twice. The regular admin tool is disabled, because it appends a
/// value that the default already contains.
#[test]
fn a_second_execution_that_appends_again_is_noticed() {
    found_by("WordAppendedOnce", &ClusterPlan { has_tools: false, ..with_edge_cases() }, &["O63"]);
}

#[test]
fn a_producer_id_that_two_blocks_have_is_noticed() {
    found_by("ProducerIdBlocksApart", &with_edge_cases(), &["O63"]);
}

/// These bugs need small step sizes. With the default sizes, a coordinator loads its log in one step, and no
/// read has enough aborted transactions.
#[test]
fn a_mistake_behind_the_first_step_is_noticed() {
    let base = ClusterPlan { has_small_steps: true, transacts: true, ..plan(Profile::FastElections, 4) };
    found_by("LoadTakesEveryStep", &base, &["O20", "O24"]);
    // More transactions end without faults. O27 reports an aborted record whose producer never requested a
    // commit.
    let calm = ClusterPlan {
        profile: Profile::None,
        trouble_ms: Some(12_000),
        clients: Some((1, slow_producers())),
        ..base
    };
    found_by("ReadEndsWithAbortedList", &calm, &["O26", "O27"]);
}

/// The bug: a share partition ignores the configured lock duration. The direct driver has the same oracle, but
/// passes the duration to the machine without going through a setting.
#[test]
fn a_lock_that_is_shorter_than_its_setting_is_noticed() {
    let base = ClusterPlan { has_stragglers: true, nodes: Some(1), ..plan(Profile::None, 0) };
    found_by("ShareLockAsConfigured", &base, &["O32"]);
    found_by("ShareRenewalFromNow", &base, &["O32"]);
}

#[test]
fn a_dead_producer_that_is_never_forgotten_is_noticed() {
    found_by(
        "ProducerExpiryAsConfigured",
        &ClusterPlan { nodes: Some(1), ..plan(Profile::None, 1) },
        &["O64"],
    );
}

/// The bug: two schema versions are validated against the same predecessor. Full nodes validate a new version
/// on a worker and forward calls to the leader.
#[test]
fn two_versions_that_were_checked_against_the_same_predecessor_are_noticed() {
    found_by("SchemaPlanCurrent", &ClusterPlan { has_schemas: true, ..plan(Profile::None, 8) }, &["O69"]);
}

/// Checks that some run compacts the schema topic. Otherwise the schema oracles would not cover compaction.
#[test]
fn the_topic_of_schemas_is_compacted_while_leaders_change() {
    let is_compacted = |seed| {
        let outcome = run(&ClusterPlan { seed, has_schemas: true, ..plan(Profile::FastElections, 8) });
        assert_eq!(outcome.complaint, None, "{}", outcome.report());
        outcome.totals.schemas > 0 && outcome.totals.schemas_compacted > 0
    };
    assert!((0..SEEDS_MAX).any(is_compacted));
}

fn with_store(profile: Profile, seconds: u64) -> ClusterPlan {
    ClusterPlan { has_store: true, ..plan(profile, seconds) }
}

/// The bug: while the store is unavailable, the cleaner removes a tombstone whose key is still in the backup,
/// and the upload then resumes instead of starting over.
#[test]
fn a_backup_that_goes_on_behind_the_cleaner_is_noticed() {
    let base = ClusterPlan { keeps: true, ages: true, nodes: Some(1), ..with_store(Profile::None, 6) };
    found_by("CleanedLogUploadedAnew", &base, &["O75"]);
}

/// Checks that the runs upload, delete locally, read and search cold records, start over, collect garbage and
/// restore. Otherwise the store's oracles could pass without ever being exercised.
#[test]
fn runs_with_a_store_upload_delete_read_start_over_sweep_and_restore() {
    let mut totals = Totals::default();
    let has_done_all = |seed| {
        let base = ClusterPlan {
            nodes: Some(4),
            reshape: Some(vec![Reshape::Replicas]),
            ..with_store(Profile::None, 3)
        };
        let plan = ClusterPlan { seed, ..base };
        if plan.draws_store() {
            let outcome = run(&plan);
            assert_eq!(outcome.complaint, None, "{}", outcome.report());
            totals.add(&outcome.totals);
        }
        let TierTotals {
            pointers,
            deleted_locally,
            cold_reads,
            cold_searches,
            started_over,
            swept,
            restored_clusters,
            restored_topics,
        } = totals.store;
        ![
            pointers,
            deleted_locally,
            cold_reads,
            cold_searches,
            started_over,
            swept,
            restored_clusters,
            restored_topics,
        ]
        .contains(&0)
    };
    assert!((0..SEEDS_MAX).any(has_done_all), "{totals:?}");
}

//! The bug bank for the full-node driver. Each test reintroduces one historical bug by disabling a guard. The
//! intended oracle must detect the bug within a budget of seeds, and the failing seed must reproduce the same
//! trace and pass with the guard enabled.
//!
//! `bank.rs` does the same on the direct driver, for more bugs. Full nodes are several times more expensive, so
//! each test here biases the faults to trigger its bug within a few seeds.
#![cfg(madsim)]

use highwater_core::guard::Guard;
use highwater_sim::direct::{Fault, FaultProfile, PlannedFault};
use highwater_sim::shared::scenario::{DisasterKind, ReconfigurationKind, RunEnding, Simulator, Workload};
use highwater_sim::whole::cluster::{ClusterPlan, run};
use highwater_sim::whole::history::{RunTotals, TierTotals};
use highwater_sim::whole::sweep::{SeedSweep, read_scenario};

/// The seed budget of each test. It is far larger than any bug needs, so that tests survive changes to the node
/// that alter what each seed does.
const SEEDS_MAX: u64 = 300;

fn guard(name: &str) -> Guard {
    let found = Guard::ALL.iter().find(|guard| guard.name() == name);
    *found.unwrap_or_else(|| panic!("{name} is not a guard in core/src/guard/names.rs"))
}

/// Returns a plan for three nodes with faults from `profile` for `seconds`, and without an operator that
/// reassigns replicas. The nodes acknowledge records without waiting for a disk sync.
pub(crate) fn plan(profile: FaultProfile, seconds: u64) -> ClusterPlan {
    ClusterPlan {
        nodes: Some(3),
        durable: Some(false),
        fault_duration_ms: Some(seconds * 1000),
        profile,
        reconfigurations: Some(Vec::new()),
        ..ClusterPlan::default()
    }
}

/// Returns a workload of only slow idempotent producers, which is light enough for long runs.
pub(crate) fn slow_producers() -> Workload {
    Workload {
        plain_producers: 0,
        batch_interval_us: 100_000,
        consumers: 0,
        groups: 0,
        churn_permille: 0,
        ..Workload::default()
    }
}

/// Runs seeds of `base` with the safety check named `guard_name` disabled, until an oracle in `expect` reports
/// a violation. Panics if none does. Also checks that the failing seed is reproducible and passes with the
/// guard enabled. If `base` has an object store, skips the seeds that do not use it.
///
/// `HIGHWATER_BANK_SEEDS=a..b` selects other seeds.
pub(crate) fn found_by(guard_name: &str, base: &ClusterPlan, expect: &[&str]) {
    let seeds = SeedSweep::from_env("HIGHWATER_BANK_SEED", 0..SEEDS_MAX).seeds;
    let mut other_violations = Vec::new();
    for seed in seeds.clone() {
        let buggy = ClusterPlan { seed, disabled_guards: vec![guard(guard_name)], ..base.clone() };
        if base.has_store && !buggy.uses_store() {
            continue;
        }
        let outcome = run(&buggy);
        let Some(violation) = outcome.violation else { continue };
        if !expect.contains(&violation.oracle) {
            other_violations.push((seed, violation.oracle));
            continue;
        }
        println!("{guard_name}: seed {seed}: {} {}", violation.oracle, violation.description);
        let rerun = run(&buggy);
        assert_eq!(rerun.text_hash, outcome.text_hash, "{guard_name}: seed {seed} must be deterministic");
        let baseline = run(&ClusterPlan { seed, ..base.clone() });
        assert_eq!(baseline.violation, None, "{guard_name}: seed {seed} must pass with all guards enabled");
        return;
    }
    panic!(
        "{guard_name}: none of {expect:?} reports a violation in seeds {seeds:?}; others: {other_violations:?}"
    );
}

/// Checks that the oracles detect a follower that truncates its log to its high watermark instead of the point
/// where it diverges from the leader (PR-01, KIP-101).
#[test]
fn detects_follower_truncating_to_its_high_watermark() {
    found_by("FollowerKeepsTail", &plan(FaultProfile::FastElections, 8), &["O1", "O2", "O7"]);
}

/// Checks that the oracles detect a high watermark that advances without waiting for the members of a proposed
/// ISR (PR-05, KIP-497).
#[test]
fn detects_high_watermark_ignoring_the_proposed_isr() {
    found_by("HighWatermarkMaximalIsr", &plan(FaultProfile::OneWay, 8), &["O1", "O7", "O10"]);
}

/// Checks that the oracles detect the last replica in the ISR becoming leader although it lost records in a
/// power loss (PR-06, KIP-966).
#[test]
fn detects_last_replica_leading_after_losing_records() {
    found_by("EligibleLeadersKept", &scenario_plan("last-in-sync-replica-loses-its-tail"), &["O102"]);
}

/// Returns the plan of the file `name` in `scenarios/`.
pub(crate) fn scenario_plan(name: &str) -> ClusterPlan {
    ClusterPlan::from_scenario(&read_scenario(name, Simulator::Cluster))
}

/// Checks that the oracles detect metadata records that count towards a commit before they are flushed (CQ-02,
/// KAFKA-10533). One of three nodes is down, so each commit needs the disks of both others.
#[test]
fn detects_metadata_acknowledged_before_flush() {
    let faults = vec![PlannedFault { at_ms: 0, fault: Fault::Kill { node: 3 } }];
    let base = ClusterPlan { faults: Some(faults), ..plan(FaultProfile::None, 8) };
    found_by("QuorumLeaderFlushed", &base, &["O39"]);
    found_by("QuorumFetchFlushed", &base, &["O39"]);
}

/// Checks that the oracles detect deleted records that reappear (KIP-107, KIP-966). DeleteRecords does not wait
/// for replicas outside the ISR, so if it succeeds while the ISR is below its minimum, such a replica may be
/// elected and expose the records again.
#[test]
fn detects_leader_resurrecting_deleted_records() {
    found_by("DeletionMinIsr", &scenario_plan("records-deleted-on-the-last-in-sync-replica"), &["O13"]);
}

/// Checks that the oracles detect a coordinator that accepts an offset commit from a member of an old group
/// generation (OF-01, KIP-447).
#[test]
fn detects_commit_from_an_old_generation() {
    found_by("GroupGeneration", &plan(FaultProfile::Zombie, 8), &["O20", "O21", "O22"]);
}

/// Returns a plan for three nodes with a share group and faults from `profile`.
fn share_group_plan(profile: FaultProfile) -> ClusterPlan {
    ClusterPlan { has_share_group: true, ..plan(profile, 8) }
}

/// Checks that the oracles detect a share group member that acknowledges a record that another member has
/// acquired (SH-01).
#[test]
fn detects_acknowledgement_of_another_members_record() {
    // With a single partition, a slow member's record is soon redelivered to another member.
    let base = ClusterPlan {
        has_share_group: true,
        clients: Some((1, slow_producers())),
        ..plan(FaultProfile::None, 30)
    };
    found_by("ShareRecordsHeld", &base, &["O32"]);
}

/// Checks that the oracles detect a share group acknowledgement that is confirmed before it is persisted, so
/// that the record can be delivered again (SH-02, KAFKA-17442).
#[test]
fn detects_acknowledgement_confirmed_before_it_is_persisted() {
    found_by("ShareAcknowledgedStored", &share_group_plan(FaultProfile::Mixed), &["O34"]);
}

/// Returns a plan that isolates one node after another, just long enough for it to lose its leaderships. The
/// requests that the isolated node sent to the share coordinator arrive right after the new leader has taken
/// ownership of the share partition.
fn rolling_isolation_plan() -> ClusterPlan {
    let round = |round: u64| {
        let node = (round % 3 + 1) as usize;
        [(0, true), (2000 + 150 * round, false)].map(|(after_ms, is_cut)| PlannedFault {
            at_ms: 300 + round * 3500 + after_ms,
            fault: Fault::Isolate { node, is_cut },
        })
    };
    ClusterPlan {
        has_share_group: true,
        clients: Some((6, slow_producers())),
        faults: Some((0..6).flat_map(round).collect()),
        ..plan(FaultProfile::None, 21)
    }
}

/// Checks that the oracles detect a deposed leader that keeps writing the state of a share partition (SH-03,
/// KAFKA-17796).
#[test]
fn detects_deposed_leader_writing_share_state() {
    found_by("ShareWriteByOwner", &rolling_isolation_plan(), &["O33", "O34"]);
}

/// Checks that the oracles detect a deposed leader that takes ownership of a share partition from its successor
/// (SH-03, KAFKA-17002, KAFKA-19456).
#[test]
fn detects_deposed_leader_taking_ownership_of_share_state() {
    found_by("ShareClaimNotOlder", &rolling_isolation_plan(), &["O8", "O33", "O34"]);
}

/// Checks that the oracles detect a share group delivery whose lock times out and that does not count towards
/// the delivery limit (SH-05, KAFKA-19476).
///
/// The related bug SH-04 redelivers a record before its release is known to have taken effect. It has no test,
/// because the broker never rolls back a record state that it could not persist, but writes it again.
#[test]
fn detects_uncounted_delivery() {
    found_by("ShareTimeoutCounted", &share_group_plan(FaultProfile::Zombie), &["O33"]);
}

/// Checks that the oracles detect a lost write to a share group's dead-letter queue. The first write fails
/// because the topic is still being created, and the share partition is dropped together with its pending retry
/// when the last member leaves.
#[test]
fn detects_dead_letter_lost_when_the_last_member_leaves() {
    found_by(
        "ShareRetriesWhenLeft",
        &ClusterPlan { has_share_group: true, ..plan(FaultProfile::None, 2) },
        &["O49"],
    );
}

/// Checks that an assertion detects a controller that queues committed metadata after releasing its lock, so
/// that a later commit could overtake it. No oracle can detect this bug, because a single-threaded simulation
/// cannot reorder the commits.
#[test]
fn detects_commits_queued_after_the_unlock() {
    found_by("CommitsQueuedUnderLock", &plan(FaultProfile::None, 1), &["panic"]);
}

/// Checks that a new coordinator removes a dead share group member after the configured
/// `group.share.max.session.timeout.ms`, not after that setting's default (O23).
#[test]
fn a_member_that_died_with_its_coordinator_is_removed_in_time() {
    let faults = (1..=3).map(|node| PlannedFault { at_ms: 1900, fault: Fault::Kill { node } }).collect();
    let outcome =
        run(&ClusterPlan { has_share_group: true, faults: Some(faults), ..plan(FaultProfile::None, 2) });
    assert_eq!(outcome.violation, None, "{}", outcome.report());
}

/// Checks that the oracles detect compaction that removes a transaction marker while records of its transaction
/// remain (ST-09, KAFKA-8351).
#[test]
fn detects_marker_compacted_before_its_records() {
    found_by(
        "MarkerOutlivesRecords",
        &ClusterPlan { has_transactions: true, ..plan(FaultProfile::None, 12) },
        &["O26", "O28", "O31"],
    );
}

/// Checks that the oracles detect compaction that retains only a producer's newest batch, instead of every
/// batch that the producer may still resend (ST-10).
#[test]
fn detects_cleaner_retaining_only_a_producers_newest_batch() {
    found_by(
        "RetainedBatchesStay",
        &ClusterPlan { has_compacted_topic: true, ..plan(FaultProfile::None, 4) },
        &["O15"],
    );
}

/// Checks that the oracles detect a follower that applies retention on its own, before its leader does.
#[test]
fn detects_follower_deleting_records_that_its_leader_retains() {
    found_by("RetentionOnLeader", &plan(FaultProfile::None, 2), &["O13"]);
}

#[test]
fn detects_retention_right_after_a_clock_jump() {
    found_by(
        "ClockJumpWaits",
        // Other nodes would reveal the wrong clock even without this guard.
        &ClusterPlan { nodes: Some(1), has_ageing_faults: true, ..plan(FaultProfile::None, 3) },
        &["O1"],
    );
}

#[test]
fn detects_deleted_key_resurrected_by_a_replica() {
    // A restarted replica would fetch its whole log again.
    let faults = Some(vec![PlannedFault { at_ms: 1000, fault: Fault::Isolate { node: 3, is_cut: true } }]);
    let base = ClusterPlan {
        has_compacted_topic: true,
        has_ageing_faults: true,
        faults,
        ..plan(FaultProfile::None, 6)
    };
    found_by("TombstoneWaitsForAll", &base, &["O36"]);
}

/// Checks that the oracles detect committed offsets that expire while a group with members rebalances (OF-05,
/// KAFKA-13636).
#[test]
fn detects_offset_expiring_during_a_rebalance() {
    found_by("OffsetExpiryStable", &plan(FaultProfile::None, 1), &["O20"]);
}

/// Checks that the oracles detect a committed offset of a deleted topic that is returned for a new topic with
/// the same name (OF-06, KAFKA-19154).
#[test]
fn detects_offset_outliving_its_topic() {
    found_by("OffsetTopicId", &plan(FaultProfile::None, 3), &["O20"]);
}

#[test]
fn detects_cached_authorization_outliving_its_acl() {
    found_by(
        "DecisionOfPresentRules",
        &ClusterPlan { has_acls: true, ..plan(FaultProfile::None, 3) },
        &["O51"],
    );
}

fn disaster_plan(disaster: DisasterKind) -> ClusterPlan {
    ClusterPlan { ending: Some(RunEnding::Disaster(disaster)), ..plan(FaultProfile::None, 0) }
}

#[test]
fn detects_reader_skipping_intact_records_after_damage() {
    found_by("ReadableBehindDamage", &disaster_plan(DisasterKind::DamagedRecords), &["O62"]);
}

#[test]
fn detects_coordinator_loading_nothing_after_damage() {
    found_by("LoadBehindDamage", &disaster_plan(DisasterKind::DamagedOffsets), &["O62"]);
}

#[test]
fn detects_uncounted_unclean_election() {
    found_by("UncleanElectionCounted", &disaster_plan(DisasterKind::LostLeader), &["O62"]);
}

/// Checks that the oracles detect a log that forgets its aborted transactions. The bug needs transactions, a
/// DeleteRecords request and a restart on the same topic.
#[test]
fn detects_aborted_records_visible_after_deletion_and_restart() {
    let base = ClusterPlan {
        has_mixed_topic: true,
        nodes: Some(1),
        durable: Some(true),
        ..plan(FaultProfile::None, 5)
    };
    found_by("AbortedKeptAfterDeletion", &base, &["O26"]);
}

fn with_tools() -> ClusterPlan {
    ClusterPlan { has_tools: true, has_acls: true, nodes: Some(1), ..plan(FaultProfile::None, 4) }
}

/// Checks that the oracles detect open replicas that keep their original settings after a broker default has
/// changed.
#[test]
fn detects_replicas_ignoring_a_new_default() {
    found_by("ReplicasFollowDefaults", &with_tools(), &["O46"]);
}

#[test]
fn detects_config_deletion_rejected_for_an_omitted_value() {
    found_by("DeletionNeedsNoValue", &with_tools(), &["O63"]);
}

#[test]
fn detects_token_accepted_after_expiry() {
    found_by("TokenNotExpired", &with_tools(), &["O64"]);
}

fn with_edge_cases() -> ClusterPlan {
    ClusterPlan { has_edge_cases: true, ..with_tools() }
}

#[test]
fn detects_removed_user_still_being_served() {
    found_by("RemovedAccountEnds", &with_edge_cases(), &["O57"]);
}

#[test]
fn detects_permission_leaking_to_another_resource_type() {
    found_by("DecisionForOneKind", &with_edge_cases(), &["O51"]);
}

/// Checks that the oracles detect a repeated APPEND of IncrementalAlterConfigs that adds a list value twice.
/// The regular admin client (`has_tools`) is disabled, because it appends a value that the default already
/// contains and would trigger the bug without a repetition.
#[test]
fn detects_repeated_append_adding_a_duplicate_value() {
    found_by("WordAppendedOnce", &ClusterPlan { has_tools: false, ..with_edge_cases() }, &["O63"]);
}

#[test]
fn detects_overlapping_producer_id_blocks() {
    found_by("ProducerIdBlocksApart", &with_edge_cases(), &["O63"]);
}

/// Checks that the oracles detect a coordinator that loads only the first portion of its log, and a fetch that
/// reads beyond its size-limited list of aborted transactions. Both bugs need small size limits: by default a
/// coordinator loads its log in one step, and no read has enough aborted transactions.
#[test]
fn detects_bugs_after_the_first_step_of_a_load_or_read() {
    let base =
        ClusterPlan { has_small_steps: true, has_transactions: true, ..plan(FaultProfile::FastElections, 4) };
    found_by("LoadTakesEveryStep", &base, &["O20", "O24"]);
    // More transactions end without faults. O27 reports an aborted record whose producer never requested a
    // commit.
    let fault_free = ClusterPlan {
        profile: FaultProfile::None,
        fault_duration_ms: Some(12_000),
        clients: Some((1, slow_producers())),
        ..base
    };
    found_by("ReadEndsWithAbortedList", &fault_free, &["O26", "O27"]);
}

/// Checks that the oracles detect a share group's acquisition lock that ends early, because the share partition
/// ignores the configured lock duration or a renewal does not restart it. The direct simulator, which runs only
/// the core state machines, has the same oracle but does not read the duration from a setting.
#[test]
fn detects_lock_shorter_than_configured() {
    let base = ClusterPlan { has_stragglers: true, nodes: Some(1), ..plan(FaultProfile::None, 0) };
    found_by("ShareLockAsConfigured", &base, &["O32"]);
    found_by("ShareRenewalFromNow", &base, &["O32"]);
}

#[test]
fn detects_dead_producer_that_never_expires() {
    found_by(
        "ProducerExpiryAsConfigured",
        &ClusterPlan { nodes: Some(1), ..plan(FaultProfile::None, 1) },
        &["O64"],
    );
}

/// Checks that the oracles detect two schema versions that are validated against the same predecessor. This
/// test runs full nodes, which validate a new version on a worker and forward calls to the leader. The test of
/// the same name in `bank.rs` covers neither step.
#[test]
fn detects_two_versions_checked_against_the_same_predecessor() {
    found_by(
        "SchemaPlanCurrent",
        &ClusterPlan { has_schemas: true, ..plan(FaultProfile::None, 8) },
        &["O69"],
    );
}

/// Checks that some run compacts the schema topic. Otherwise the schema oracles would not cover compaction.
#[test]
fn schema_topic_is_compacted_while_leaders_change() {
    let is_compacted = |seed| {
        let outcome = run(&ClusterPlan { seed, has_schemas: true, ..plan(FaultProfile::FastElections, 8) });
        assert_eq!(outcome.violation, None, "{}", outcome.report());
        outcome.totals.schemas > 0 && outcome.totals.schemas_compacted > 0
    };
    assert!((0..SEEDS_MAX).any(is_compacted));
}

fn with_store(profile: FaultProfile, seconds: u64) -> ClusterPlan {
    ClusterPlan { has_store: true, ..plan(profile, seconds) }
}

/// Checks that the oracles detect a backup of a compacted log that misses a deletion. While the object store is
/// unavailable, the cleaner removes a tombstone whose key is still in the backup, and the upload then resumes
/// instead of starting over.
#[test]
fn detects_backup_resuming_after_the_cleaner_overtook_it() {
    let base = ClusterPlan {
        has_compacted_topic: true,
        has_ageing_faults: true,
        nodes: Some(1),
        ..with_store(FaultProfile::None, 6)
    };
    found_by("CleanedLogUploadedAnew", &base, &["O75"]);
}

/// Checks that runs with an object store exercise every tiering operation: uploads, local deletions, reads and
/// searches of tiered records, restarts of a replica's log at the end of the tiered data, garbage collection,
/// and restores of clusters and topics. Otherwise the oracles for tiering could pass without checking anything.
#[test]
fn runs_with_a_store_exercise_every_tiering_operation() {
    let mut totals = RunTotals::default();
    let has_exercised_all_operations = |seed| {
        let base = ClusterPlan {
            nodes: Some(4),
            reconfigurations: Some(vec![ReconfigurationKind::Replicas]),
            ..with_store(FaultProfile::None, 3)
        };
        let plan = ClusterPlan { seed, ..base };
        if plan.uses_store() {
            let outcome = run(&plan);
            assert_eq!(outcome.violation, None, "{}", outcome.report());
            totals.add(&outcome.totals);
        }
        let TierTotals {
            pointers,
            deleted_locally,
            cold_reads,
            cold_searches,
            restarts_at_tier_end,
            garbage_collected,
            restored_clusters,
            restored_topics,
        } = totals.store;
        ![
            pointers,
            deleted_locally,
            cold_reads,
            cold_searches,
            restarts_at_tier_end,
            garbage_collected,
            restored_clusters,
            restored_topics,
        ]
        .contains(&0)
    };
    assert!((0..SEEDS_MAX).any(has_exercised_all_operations), "{totals:?}");
}

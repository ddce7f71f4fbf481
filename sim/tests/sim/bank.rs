//! The bug bank for the direct driver. Each test reintroduces one historical bug by disabling a guard. The
//! intended oracle must detect the bug within a budget of seeds, and the failing seed must reproduce the same
//! trace.
#![cfg(sim)]

use highwater_core::guard::Guard;
use highwater_core::sorted::SortedSet;
use highwater_sim::direct::{
    Fault, FaultProfile, NetworkFaults, PlannedFault, RunOptions, exemption_reason, run,
};
use highwater_sim::shared::scenario::{ReconfigurationKind, Scenario, Simulator, Workload};
use highwater_sim::shared::tier::StoreFaults;
use std::path::Path;

/// Runs up to `seeds_max` seeds of `base` with the safety check named `guard` disabled, until an oracle in
/// `expect` reports a violation. Panics if none does. Also checks that the failing seed is reproducible and
/// passes with the guard enabled. A slow search sets the seed of `base` to its last result, and starts there.
fn found_by(guard: &str, base: &Scenario, expect: &[&str], seeds_max: u64) {
    let mut other_violations = Vec::new();
    for seed in base.seed..base.seed + seeds_max {
        let buggy = Scenario { seed, disabled_guard: Some(guard.to_owned()), ..base.clone() };
        let outcome = run(&buggy, RunOptions::default()).expect("this build can disable guards");
        let Some(violation) = outcome.violation else { continue };
        if !expect.contains(&violation.oracle) {
            other_violations.push((seed, violation.oracle));
            continue;
        }
        println!("{guard}: seed {seed}: {} {}", violation.oracle, violation.description);
        let rerun = run(&buggy, RunOptions::default()).expect("it ran before");
        assert_eq!(rerun.trace_hash, outcome.trace_hash, "{guard}: seed {seed} must be deterministic");
        let baseline =
            run(&Scenario { seed, ..base.clone() }, RunOptions::default()).expect("nothing is removed");
        assert_eq!(baseline.violation, None, "{guard}: seed {seed} must pass with all guards enabled");
        return;
    }
    panic!(
        "{guard}: none of {expect:?} reports a violation in {seeds_max} seeds; others: {other_violations:?}"
    );
}

fn scenario(profile: FaultProfile) -> Scenario {
    Scenario { profile, has_transactions: false, has_group_members: false, ..Scenario::mixed() }
}

#[test]
fn every_scenario_reproduces_its_bug_without_its_guard() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let files = std::fs::read_dir(dir).expect("the folder of scenarios").flatten().map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|e| e == "toml")).collect::<SortedSet<_>>() {
        let mut scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        if let Some(guard) =
            scenario.disabled_guard.take().filter(|_| scenario.simulators.contains(&Simulator::Direct))
        {
            let expect: Vec<_> = scenario.expect.iter().map(String::as_str).collect();
            found_by(&guard, &scenario, &expect, 2000);
        }
    }
}

/// Checks that the oracles detect a follower that truncates its log to its high watermark instead of the point
/// where it diverges from the leader (PR-01, KIP-101).
#[test]
fn detects_follower_truncating_to_its_high_watermark() {
    found_by("FollowerKeepsTail", &scenario(FaultProfile::FastElections), &["O1", "O2", "O7"], 200);
}

#[test]
fn detects_clone_evicting_its_original() {
    let base = Scenario { seconds: 1, ..scenario(FaultProfile::Mixed) };
    found_by("PeerSingleProcess", &base, &["O92"], 10);
}

#[test]
fn detects_health_assessment_relying_on_a_dead_voter() {
    let base = Scenario { seconds: 5, ..scenario(FaultProfile::Mixed) };
    found_by("RisksCountMissingVoters", &base, &["O112"], 100);
}

/// Checks that the oracles detect a coordinator that serves committed offsets before it has loaded its entire
/// log (OF-04, KAFKA-5600).
#[test]
fn detects_offset_fetch_before_the_log_is_loaded() {
    let base = Scenario { workload: Some(Workload::default()), ..scenario(FaultProfile::FastElections) };
    found_by("CoordinatorLoaded", &base, &["O20", "O24"], 2000);
}

/// Checks that the oracles detect a high watermark that advances without waiting for the members of a proposed
/// ISR (PR-05, KIP-497).
#[test]
fn detects_high_watermark_ignoring_the_proposed_isr() {
    found_by("HighWatermarkMaximalIsr", &scenario(FaultProfile::Mixed), &["O1", "O7", "O10"], 2000);
}

/// Checks that the oracles detect a caught-up replica that stays out of the ISR of an idle partition. The
/// follower reports its fetch position only once, to a replica that rejects it just before becoming leader. The
/// bug needs topics that are created under load, and nodes that learn of them at different times.
#[test]
fn detects_follower_position_reported_only_once() {
    let network = NetworkFaults { tail_permille: 20, ..NetworkFaults::default() };
    let workload = Workload {
        idempotent_producers: 4,
        batch_interval_us: 20_000,
        churn_permille: 1000,
        ..Workload::default()
    };
    let base = Scenario {
        seconds: 20,
        network: Some(network),
        workload: Some(workload),
        ..scenario(FaultProfile::None)
    };
    found_by("ReplicaPositionTaken", &Scenario { seed: 132, ..base }, &["L2"], 500);
}

/// Runs `scenario` with all safety checks (guards) enabled, and returns whether the guard called `name`
/// rejected anything. Panics if an oracle reports a violation.
fn has_rejected(name: &str, scenario: &Scenario) -> bool {
    let outcome = run(scenario, RunOptions::default()).expect("nothing is removed");
    assert_eq!(outcome.violation, None, "{name}: seed {}", scenario.seed);
    outcome.guards.iter().any(|guard| guard.name == name && guard.rejects > 0)
}

/// Checks that the simulation exercises every guard (a named safety check): each must reject something in some
/// run, or have a documented reason why it cannot in this simulator.
#[test]
fn every_guard_rejects_or_has_a_reason() {
    let profiles = [
        FaultProfile::Mixed,
        FaultProfile::FastElections,
        FaultProfile::LostAnswers,
        FaultProfile::PowerLoss,
        FaultProfile::Zombie,
        FaultProfile::OneWay,
        FaultProfile::FailingLogs,
    ];
    let mut never_rejected: SortedSet<_> =
        Guard::ALL.iter().map(|guard| guard.name()).filter(|name| exemption_reason(name).is_none()).collect();
    // The mixed runs below would need hundreds of seeds to make these guards reject.
    let rare = [
        ("MarkerCoordinatorEpoch", transaction_scenario(FaultProfile::Zombie)),
        ("StoreWins", unclean_tiering_scenario()),
        ("FailedReplicaLeadsNothing", failed_only_replica_scenario()),
    ];
    for (name, base) in rare {
        assert!(
            (0..1000).any(|seed| has_rejected(name, &Scenario { seed, ..base.clone() })),
            "{name} never rejected"
        );
        never_rejected.remove(name);
    }
    let workload = Workload { share_members: 2, leader_moves_permille: 100, ..Workload::default() };
    let mirror = Scenario::parse(include_str!("../../../scenarios/mirror.toml")).expect("it is a scenario");
    for seed in 1000..2200 {
        let profile = profiles[seed as usize % profiles.len()];
        let base =
            if profile == FaultProfile::FailingLogs { failing_log_scenario() } else { scenario(profile) };
        let mixed = Scenario {
            seed,
            workload: Some(workload.clone()),
            has_transactions: true,
            has_group_members: true,
            has_schemas: true,
            has_store: true,
            ..base
        };
        // Only this scenario has a mirror. Its runs are short.
        for scenario in [mixed, Scenario { seed, ..mirror.clone() }] {
            let outcome = run(&scenario, RunOptions::default()).expect("nothing is removed");
            assert_eq!(outcome.violation, None, "seed {seed}, {profile:?}, mirror: {}", scenario.has_mirror);
            for guard in outcome.guards.iter().filter(|guard| guard.rejects > 0) {
                never_rejected.remove(guard.name);
            }
        }
        if never_rejected.is_empty() {
            return;
        }
    }
    panic!("these never rejected: {never_rejected:?}");
}

/// Checks that the oracles detect a quorum leader or follower that counts metadata records towards a commit
/// before it has flushed them (CQ-02, KAFKA-10533).
#[test]
fn detects_metadata_acknowledged_before_flush() {
    found_by("QuorumLeaderFlushed", &scenario(FaultProfile::PowerLoss), &["O39", "O40", "O5"], 200);
    found_by("QuorumFetchFlushed", &scenario(FaultProfile::PowerLoss), &["O44"], 3);
}

/// Checks that the oracles detect a coordinator that accepts an offset commit from a member of an old group
/// generation (OF-01, KIP-447).
#[test]
fn detects_commit_from_an_old_generation() {
    let workload = Workload { members: 3, ..Workload::default() };
    let base = Scenario { workload: Some(workload), ..scenario(FaultProfile::Zombie) };
    found_by("GroupGeneration", &base, &["O20", "O21", "O22"], 200);
}

/// Checks that the oracles detect a controller that replies from uncommitted metadata, which can later be
/// rolled back (CQ-11).
#[test]
fn detects_reply_from_uncommitted_metadata() {
    found_by("AnswerCommitted", &scenario(FaultProfile::Mixed), &["O37"], 200);
}

/// Checks that the oracles detect two overlapping changes of the quorum's voters (CQ-05). Voters are removed
/// and added while nodes are killed and partitioned, and operators retry their requests.
#[test]
fn detects_second_voter_change_before_the_first_commits() {
    let base = Scenario {
        nodes: 4,
        reconfigurations: vec![ReconfigurationKind::Voters],
        ..scenario(FaultProfile::FastElections)
    };
    found_by("QuorumVoterChangeAlone", &base, &["O39"], 2000);
}

/// Returns a scenario in which the logs of individual partitions fail. It includes a topic that requires only
/// one in-sync replica, where the failed log may be the last complete replica.
fn failing_log_scenario() -> Scenario {
    Scenario { reconfigurations: vec![ReconfigurationKind::Unclean], ..scenario(FaultProfile::FailingLogs) }
}

/// Returns a scenario in which the log of a partition's only replica fails, and its broker is then fenced and
/// unfenced, so that the controller tries to elect a leader.
fn failed_only_replica_scenario() -> Scenario {
    let faults = [
        (2000, Fault::LogError { node: 1 }),
        (2500, Fault::Pause { node: 1 }),
        (5500, Fault::Resume { node: 1 }),
    ];
    let faults = Some(faults.map(|(at_ms, fault)| PlannedFault { at_ms, fault }).into());
    Scenario { faults, seconds: 7, replication_factor: 1, min_isr: 1, ..scenario(FaultProfile::None) }
}

/// Checks that the oracles detect a replica that leads or is in the ISR although its log has failed.
#[test]
fn detects_election_of_a_replica_with_a_failed_log() {
    found_by("FailedReplicaLeadsNothing", &failed_only_replica_scenario(), &["O1", "O7", "O9"], 10);
}

/// Checks that the oracles detect a broker that serves and replicates records unchecked after they were damaged
/// on its disk (O41).
#[test]
fn detects_damaged_records_served_unchecked() {
    // Node 2 is paused. When it resumes, it replicates the records that were damaged during the pause.
    let faults = [
        (1000, Fault::Pause { node: 2 }),
        (5000, Fault::DamageLog { node: 1, log: 100 }),
        (5000, Fault::Resume { node: 2 }),
    ];
    let faults = Some(faults.map(|(at_ms, fault)| PlannedFault { at_ms, fault }).into());
    // With one partition and no deletions, the damaged batch is one that node 2 lacks.
    let workload = Some(Workload { churn_permille: 0, ..Workload::default() });
    let base = Scenario { faults, workload, seconds: 7, partitions: 1, ..scenario(FaultProfile::None) };
    found_by("RecordsChecked", &base, &["O41"], 40);
}

/// Checks that the oracles detect a share group member that acknowledges a record that another member has
/// acquired (SH-01).
#[test]
fn detects_acknowledgement_of_another_members_record() {
    found_by("ShareRecordsHeld", &scenario(FaultProfile::Mixed), &["O32"], 20);
}

/// Checks that the oracles detect a share group acknowledgement that is confirmed before it is persisted, so
/// that the record can be delivered again (SH-02).
#[test]
fn detects_acknowledgement_confirmed_before_it_is_persisted() {
    found_by("ShareAcknowledgedStored", &scenario(FaultProfile::Mixed), &["O34", "O35"], 20);
}

/// Checks that the oracles detect a deposed leader that keeps writing the state of a share partition (SH-03).
#[test]
fn detects_deposed_leader_writing_share_state() {
    found_by("ShareWriteByOwner", &scenario(FaultProfile::Mixed), &["O34", "O35"], 100);
}

/// Checks that the oracles detect a broker that is unfenced before it has persisted its registration. If it
/// dies then, it wrongly counts as having lost records (PR-06, KIP-966).
#[test]
fn detects_broker_unfenced_before_its_registration_is_persisted() {
    found_by("LetInOnceRemembered", &scenario(FaultProfile::Mixed), &["O44"], 300);
}

/// Checks that the oracles detect a renewal of a share group's acquisition lock that does not restart the
/// lock's duration (KIP-1222).
#[test]
fn detects_renewal_that_does_not_extend_the_lock() {
    found_by("ShareRenewalFromNow", &scenario(FaultProfile::Mixed), &["O32"], 300);
}

/// Checks that the oracles detect a coordinator that uses the rebalance timeout as the session timeout when it
/// loads a group member from its log.
#[test]
fn detects_member_changed_by_a_reload() {
    found_by("MemberReloadedWhole", &scenario(FaultProfile::Mixed), &["O24"], 300);
}

/// Checks that the oracles detect a broker lease that outlasts the broker's session at the controller, because
/// each heartbeat adds a full lease duration to the end of the previous lease.
#[test]
fn detects_lease_outlasting_the_session() {
    found_by("LeaseNotAddedUp", &scenario(FaultProfile::Mixed), &["O48"], 300);
}

/// Checks that the oracles detect a dead member that stays in its group because the heartbeats of live members
/// extend its session.
#[test]
fn detects_dead_member_keeping_its_partitions() {
    found_by("HeartbeatOfOneMember", &scenario(FaultProfile::Mixed), &["O23"], 300);
}

/// Returns a scenario that runs only the transactional clients.
fn transaction_scenario(profile: FaultProfile) -> Scenario {
    let workload = Workload {
        idempotent_producers: 0,
        plain_producers: 0,
        consumers: 0,
        groups: 0,
        churn_permille: 0,
        ..Workload::default()
    };
    Scenario { has_transactions: true, partitions: 1, workload: Some(workload), ..scenario(profile) }
}

/// Checks that the oracles detect a delayed write that opens a transaction on a partition after the coordinator
/// has ended that transaction (TX-01, KIP-890).
#[test]
fn detects_late_write_opening_a_transaction() {
    found_by(
        "TransactionVerified",
        &transaction_scenario(FaultProfile::Mixed),
        &["O27", "O28", "O29", "O31"],
        1000,
    );
    // This bug needs the marker to overtake the coordinator's verification reply.
    let network = NetworkFaults { tail_permille: 60, ..NetworkFaults::default() };
    found_by(
        "TransactionStillOpen",
        &Scenario { network: Some(network), ..transaction_scenario(FaultProfile::None) },
        &["O27", "O28", "O29", "O31"],
        1000,
    );
}

/// Checks that the oracles detect a producer epoch that stays valid after its transaction has ended or timed
/// out (TX-01, KIP-890, KAFKA-6119).
#[test]
fn detects_epoch_outliving_its_transaction() {
    found_by(
        "TransactionEndsEpoch",
        &transaction_scenario(FaultProfile::Mixed),
        &["O26", "O27", "O28"],
        1000,
    );
    found_by("TimeoutEndsEpoch", &transaction_scenario(FaultProfile::Mixed), &["O26", "O27", "O28"], 1000);
}

/// Checks that the oracles detect a duplicated transaction marker, or a duplicated reply to a marker, that is
/// applied to the next transaction (TX-01, KIP-1228).
#[test]
fn detects_marker_or_marker_reply_applied_twice() {
    found_by("MarkerOnce", &transaction_scenario(FaultProfile::Mixed), &["O26", "O27", "O28", "O31"], 1000);
    // The late reply matters only if the marker of the next transaction is lost.
    let network = NetworkFaults {
        drop_permille: 50,
        duplicate_permille: 500,
        tail_permille: 20,
        ..NetworkFaults::default()
    };
    let lossy = Scenario { network: Some(network), ..transaction_scenario(FaultProfile::None) };
    found_by("MarkedThisTransaction", &lossy, &["O26", "O27", "O28", "O31"], 1000);
}

/// Checks that the oracles detect a `read_committed` fetch that reads past the first open transaction (TX-03,
/// KAFKA-9807).
#[test]
fn detects_read_past_an_open_transaction() {
    found_by("StableBeforeOpen", &transaction_scenario(FaultProfile::None), &["O27"], 1000);
}

/// Checks that the oracles detect a transaction coordinator that replies or sends markers before its state is
/// committed, so that its successor may not know that state (TX-04).
#[test]
fn detects_coordinator_acting_on_uncommitted_state() {
    found_by("TransactionLogged", &transaction_scenario(FaultProfile::Mixed), &["O26", "O28", "O31"], 1000);
    found_by(
        "MarkerAfterDecision",
        &Scenario { seed: 172, ..transaction_scenario(FaultProfile::Mixed) },
        &["O26", "O28", "O31"],
        1000,
    );
}

/// Checks that the oracles detect a partition that accepts a transaction marker from a coordinator that has
/// been replaced (TX-05).
#[test]
fn detects_marker_from_a_deposed_coordinator() {
    found_by("MarkerCoordinatorEpoch", &transaction_scenario(FaultProfile::Zombie), &["O26", "O28"], 1000);
}

/// Checks that the oracles detect a transaction coordinator that accepts a request with an old producer epoch
/// (TX-06).
#[test]
fn detects_request_with_an_old_producer_epoch() {
    found_by(
        "TransactionEpoch",
        &transaction_scenario(FaultProfile::None),
        &["O26", "O27", "O29", "O30"],
        1000,
    );
}

/// Checks that the oracles detect an OffsetFetch response that does not yet reflect a transactional offset
/// commit (TX-07, KAFKA-17507, KIP-447).
#[test]
fn detects_offset_lagging_its_transaction() {
    found_by("MarkerApplied", &transaction_scenario(FaultProfile::Mixed), &["O30", "O31"], 1000);
    found_by("OffsetStable", &transaction_scenario(FaultProfile::Mixed), &["O30", "O31"], 1000);
}

/// Checks that the oracles detect a batch of a new transaction that is dropped as a duplicate of a batch of an
/// aborted transaction (ID-03).
#[test]
fn detects_record_mistaken_for_a_duplicate_of_an_aborted_record() {
    found_by("DuplicateOfThisTransaction", &transaction_scenario(FaultProfile::None), &["O26"], 1000);
}

/// Checks that the oracles detect a new leader that returns the latest offset before its high watermark has
/// caught up (OF-07, KIP-207).
#[test]
fn detects_latest_offset_decreasing_after_an_election() {
    found_by("LatestOffsetKnown", &Scenario { seed: 41, ..scenario(FaultProfile::Mixed) }, &["O5"], 1000);
}

/// Returns a scenario that runs only group members, of all group types.
fn group_migration_scenario(profile: FaultProfile) -> Scenario {
    Scenario {
        has_transactions: false,
        has_group_members: true,
        partitions: 6,
        ..transaction_scenario(profile)
    }
}

/// Checks that the oracles detect a partition that is assigned to a new group member before its previous owner
/// has released it, or without a new group epoch (KIP-848).
#[test]
fn detects_partition_reassigned_too_early() {
    found_by("PartitionReleased", &group_migration_scenario(FaultProfile::None), &["O22", "assertion"], 200);
    found_by("OneTargetPerEpoch", &group_migration_scenario(FaultProfile::Mixed), &["O22"], 2000);
}

/// Checks that the oracles detect a coordinator that accepts an offset commit with an older member epoch for a
/// partition that has since been reassigned (GC-03, KIP-1251).
#[test]
fn detects_commit_for_a_reassigned_partition() {
    found_by("AssignmentEpoch", &group_migration_scenario(FaultProfile::None), &["O22"], 200);
}

/// Checks that the oracles detect a coordinator that forgets a member's rack at the first heartbeat that omits
/// it.
#[test]
fn detects_field_lost_when_a_heartbeat_omits_it() {
    found_by("LeftOutStays", &group_migration_scenario(FaultProfile::None), &["O54"], 10);
}

/// Checks that the oracles detect two group members that process a partition at the same time, although each
/// epoch has only one owner per partition.
#[test]
fn detects_partition_reassigned_while_its_owner_processes_it() {
    found_by("SilenceReleasesNothing", &group_migration_scenario(FaultProfile::None), &["O52"], 20);
    found_by("CooperativeMemberOwns", &group_migration_scenario(FaultProfile::None), &["O52"], 40);
}

/// Checks that the oracles detect a group that loses its members' pending revocations or its epoch when it
/// switches between the classic protocol and the KIP-848 protocol while its members are active.
#[test]
fn detects_protocol_change_losing_member_assignments() {
    found_by("UpgradeKeepsRevoking", &group_migration_scenario(FaultProfile::None), &["O56"], 400);
    found_by("DowngradeKeepsEpoch", &group_migration_scenario(FaultProfile::None), &["O56"], 100);
}

/// Checks that the oracles detect a streams task that is assigned to two threads of the same process
/// (KIP-1071).
#[test]
fn detects_task_assigned_to_two_threads_of_a_process() {
    found_by("OneCopyPerProcess", &group_migration_scenario(FaultProfile::None), &["O52"], 40);
}

#[test]
fn detects_member_removed_before_its_deadlines() {
    found_by("ReleaseEndsDeadline", &group_migration_scenario(FaultProfile::None), &["O53"], 10);
}

/// Checks that the oracles detect a member of a streams group that takes over the id of a consumer group, or
/// vice versa.
#[test]
fn detects_group_taking_over_the_id_of_another_group() {
    found_by(
        "GroupIdOfOneType",
        &group_migration_scenario(FaultProfile::None),
        &["O24", "O53", "assertion"],
        20,
    );
}

#[test]
fn detects_added_partition_that_is_never_assigned() {
    let base = group_migration_scenario(FaultProfile::None);
    let workload = Workload { partitions_permille: 100, ..base.workload_or_default() };
    found_by(
        "NewPartitionsAssigned",
        &Scenario { partitions: 1, workload: Some(workload), ..base },
        &["L4"],
        40,
    );
}

/// Checks that the oracles detect a new coordinator that does not time out an inherited transaction. The
/// producer is alive and ends the transaction itself, so only the check that every open transaction has a
/// deadline (O24) detects the bug.
#[test]
fn detects_transaction_without_a_timeout() {
    found_by("InheritedTransactionTimed", &transaction_scenario(FaultProfile::FastElections), &["O24"], 40);
}

/// Checks that the oracles detect a fetch response that omits an aborted transaction. The bug needs three
/// transactions that overlap in one partition.
#[test]
fn detects_aborted_transaction_missing_from_a_fetch_response() {
    found_by(
        "AbortedListWhole",
        &Scenario { has_random_settings: true, ..transaction_scenario(FaultProfile::None) },
        &["O26", "O27"],
        40,
    );
}

/// Checks that the oracles detect a replica that receives the wrong `min.insync.replicas` from the broker code
/// that converts settings into the parameters of the replica's state machine.
#[test]
fn detects_setting_that_does_not_reach_its_machine() {
    found_by("MinIsrAsSet", &scenario(FaultProfile::FastElections), &["O14"], 20);
}

/// Returns a scenario with the schema registry's clients. For speed, it has no idempotent producers, groups or
/// transactions.
fn registry_scenario(profile: FaultProfile) -> Scenario {
    let workload = Workload { idempotent_producers: 0, groups: 0, ..Workload::default() };
    Scenario { has_schemas: true, workload: Some(workload), ..scenario(profile) }
}

/// Checks that the oracles detect an import that reuses a schema id for a different schema
/// (schema-registry#858).
#[test]
fn detects_id_with_two_schemas() {
    found_by("SchemaIdMeansOne", &registry_scenario(FaultProfile::None), &["O66"], 50);
}

#[test]
fn detects_schema_version_assigned_twice() {
    found_by("SchemaVersionOnce", &registry_scenario(FaultProfile::None), &["O67"], 50);
}

#[test]
fn detects_deposed_registry_serving_stale_state() {
    found_by(
        "SchemaLease",
        &Scenario { seed: 488, ..registry_scenario(FaultProfile::Zombie) },
        &["O68"],
        500,
    );
}

#[test]
fn detects_two_versions_checked_against_the_same_predecessor() {
    found_by("SchemaPlanCurrent", &registry_scenario(FaultProfile::None), &["O69"], 50);
}

/// Returns a scenario in which every seed has a fault-free object store and leaders move often. It has no
/// groups or transactions, which the tiering tests that use it do not need.
fn tiering_scenario(profile: FaultProfile) -> Scenario {
    let workload =
        Workload { groups: 0, churn_permille: 0, leader_moves_permille: 100, ..Workload::default() };
    Scenario { store: Some(StoreFaults::default()), workload: Some(workload), ..scenario(profile) }
}

/// Returns a tiering scenario with transactions, some of which stay open for a long time.
fn tiered_transaction_scenario() -> Scenario {
    Scenario {
        store: Some(StoreFaults::default()),
        has_random_settings: true,
        ..transaction_scenario(FaultProfile::None)
    }
}

/// Checks that the oracles detect a leader that deletes its local segments right after uploading them, although
/// the controller may never commit the metadata entry (the manifest pointer) that references the upload.
#[test]
fn detects_local_deletion_before_the_pointer_is_committed() {
    found_by("LocalDeletionBelowPointer", &tiering_scenario(FaultProfile::None), &["O71"], 10);
}

/// Checks that the oracles detect a controller that accepts a manifest pointer, the metadata entry that
/// references a partition's uploaded data, from a deposed leader. The leader stalls between its upload and its
/// proposal, and is deposed during the stall.
#[test]
fn detects_pointer_from_a_deposed_leader() {
    found_by("PointerLeaderEpoch", &tiering_scenario(FaultProfile::Zombie), &["O72"], 100);
}

/// Checks that the oracles detect a manifest pointer, the metadata entry that references a partition's uploaded
/// data, that moves backwards because the controller accepts a duplicate of an old proposal after a newer one.
#[test]
fn detects_pointer_moving_backwards() {
    found_by("PointerVersion", &tiering_scenario(FaultProfile::LostAnswers), &["O72"], 100);
}

#[test]
fn detects_chunk_with_an_open_transaction() {
    found_by("UploadBelowStable", &tiered_transaction_scenario(), &["O70"], 10);
}

#[test]
fn detects_chunk_without_its_aborted_transactions() {
    found_by("PieceHasAborted", &tiered_transaction_scenario(), &["O70"], 10);
}

#[test]
fn detects_garbage_collection_of_an_in_flight_upload() {
    found_by("SweepSparesUploads", &tiering_scenario(FaultProfile::None), &["O72"], 20);
}

fn unclean_tiering_scenario() -> Scenario {
    Scenario {
        reconfigurations: vec![ReconfigurationKind::Unclean],
        ..tiering_scenario(FaultProfile::FastElections)
    }
}

#[test]
fn detects_leader_missing_records_that_the_store_has() {
    found_by("StoreWins", &Scenario { seed: 78, ..unclean_tiering_scenario() }, &["O72"], 300);
}

#[test]
fn detects_replica_forgetting_the_producers_of_tiered_records() {
    found_by("BorderHasProducers", &tiering_scenario(FaultProfile::FastElections), &["O74"], 20);
}

#[test]
fn detects_deletion_missing_from_the_pointer() {
    found_by("DeletionWaitsForPointer", &tiering_scenario(FaultProfile::None), &["O13"], 20);
}

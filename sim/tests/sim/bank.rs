//! The bug bank for the direct driver. Each test reintroduces one historical bug by disabling a guard. The
//! intended oracle must detect the bug within a budget of seeds, and the failing seed must reproduce the same
//! trace.
#![cfg(sim)]

use highwater_core::guard::Guard;
use highwater_core::sorted::SortedSet;
use highwater_sim::direct::{Fault, NetworkFaults, Options, PlannedFault, Profile, run, silence};
use highwater_sim::shared::scenario::{Reshape, Scenario, Simulator, Workload};
use highwater_sim::shared::tier::StoreFaults;
use std::path::Path;

/// Runs seeds with `guard` disabled until an oracle in `expect` reports a violation, and panics if none does.
/// Also checks that the failing seed is reproducible and passes with the guard enabled.
fn found_by(guard: &str, base: &Scenario, expect: &[&str], seeds_max: u64) {
    let mut others = Vec::new();
    for seed in base.seed..base.seed + seeds_max {
        let planted = Scenario { seed, removed: Some(guard.to_owned()), ..base.clone() };
        let outcome = run(&planted, Options::default()).expect("this build can disable guards");
        let Some(violation) = outcome.violation else { continue };
        if !expect.contains(&violation.oracle) {
            others.push((seed, violation.oracle));
            continue;
        }
        println!("{guard}: seed {seed}: {} {}", violation.oracle, violation.what);
        let again = run(&planted, Options::default()).expect("it ran before");
        assert_eq!(again.trace_hash, outcome.trace_hash, "{guard}: seed {seed} must be deterministic");
        let sound = run(&Scenario { seed, ..base.clone() }, Options::default()).expect("nothing is removed");
        assert_eq!(sound.violation, None, "{guard}: seed {seed} must pass with all guards enabled");
        return;
    }
    panic!("{guard}: none of {expect:?} reports a violation in {seeds_max} seeds; others: {others:?}");
}

fn scenario(profile: Profile) -> Scenario {
    Scenario { profile, transacts: false, migrates: false, ..Scenario::mixed() }
}

#[test]
fn every_scenario_shows_its_bug_without_its_guard() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let files = std::fs::read_dir(dir).expect("the folder of scenarios").flatten().map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|e| e == "toml")).collect::<SortedSet<_>>() {
        let mut scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        if let Some(guard) = scenario.removed.take().filter(|_| scenario.tier.contains(&Simulator::Direct)) {
            let expect: Vec<_> = scenario.expect.iter().map(String::as_str).collect();
            found_by(&guard, &scenario, &expect, 2000);
        }
    }
}

/// PR-01 (KIP-101): a follower truncates its log to its high watermark instead of the point where it diverges
/// from the leader.
#[test]
fn a_follower_that_cuts_its_log_at_its_high_watermark_is_noticed() {
    found_by("FollowerKeepsTail", &scenario(Profile::FastElections), &["O1", "O2", "O7"], 200);
}

/// OF-04 (KAFKA-5600): a coordinator serves committed offsets before it has loaded its entire log.
#[test]
fn a_committed_offset_read_before_the_log_was_is_noticed() {
    let base = Scenario { workload: Some(Workload::default()), ..scenario(Profile::FastElections) };
    found_by("CoordinatorLoaded", &base, &["O20", "O24"], 2000);
}

/// PR-05 (KIP-497): the high watermark advances without waiting for the members of a proposed ISR.
#[test]
fn a_high_watermark_that_ignores_the_proposed_isr_is_noticed() {
    found_by("HighWatermarkMaximalIsr", &scenario(Profile::Mixed), &["O1", "O7", "O10"], 2000);
}

/// A caught-up replica stays out of the ISR of an idle partition: the leader rejected its position just before
/// becoming leader, and the position is never reported again. The bug needs topics that are created under load,
/// and nodes that learn of them at different times.
#[test]
fn a_position_that_is_told_only_once_is_noticed() {
    let network = NetworkFaults { tail_permille: 20, ..NetworkFaults::default() };
    let workload =
        Workload { idempotent_producers: 4, pace_us: 20_000, churn_permille: 1000, ..Workload::default() };
    let base =
        Scenario { seconds: 20, network: Some(network), workload: Some(workload), ..scenario(Profile::None) };
    found_by("ReplicaPositionTaken", &base, &["L2"], 500);
}

/// Runs `scenario` with all guards enabled, and returns whether the guard called `name` rejected anything.
fn rejects(name: &str, scenario: &Scenario) -> bool {
    let outcome = run(scenario, Options::default()).expect("nothing is removed");
    assert_eq!(outcome.violation, None, "{name}: seed {}", scenario.seed);
    outcome.guards.iter().any(|guard| guard.name == name && guard.rejects > 0)
}

/// Every guard must reject something in some run, or have a documented reason why it cannot on the direct
/// driver.
#[test]
fn every_guard_rejects_or_has_a_reason() {
    let profiles = [
        Profile::Mixed,
        Profile::FastElections,
        Profile::LostAnswers,
        Profile::PowerLoss,
        Profile::Zombie,
        Profile::OneWay,
        Profile::FailingLogs,
    ];
    let mut silent: SortedSet<_> =
        Guard::ALL.iter().map(|guard| guard.name()).filter(|name| silence(name).is_none()).collect();
    // The mixed runs below would need hundreds of seeds to make these two guards reject.
    let rare = [("MarkerCoordinatorEpoch", transacting(Profile::Zombie)), ("StoreWins", unclean_tiering())];
    for (name, base) in rare {
        assert!(
            (0..1000).any(|seed| rejects(name, &Scenario { seed, ..base.clone() })),
            "{name} never rejected"
        );
        silent.remove(name);
    }
    let workload = Workload { sharers: 2, leader_moves_permille: 100, ..Workload::default() };
    let mirror = Scenario::parse(include_str!("../../../scenarios/mirror.toml")).expect("it is a scenario");
    for seed in 1000..2200 {
        let profile = profiles[seed as usize % profiles.len()];
        let base = if profile == Profile::FailingLogs { failing_logs() } else { scenario(profile) };
        let run_of = Scenario {
            seed,
            workload: Some(workload.clone()),
            transacts: true,
            migrates: true,
            has_schemas: true,
            has_store: true,
            ..base
        };
        // Only this scenario has a mirror. Its runs are short.
        for scenario in [run_of, Scenario { seed, ..mirror.clone() }] {
            let outcome = run(&scenario, Options::default()).expect("nothing is removed");
            assert_eq!(outcome.violation, None, "seed {seed}, {profile:?}, mirror: {}", scenario.has_mirror);
            for guard in outcome.guards.iter().filter(|guard| guard.rejects > 0) {
                silent.remove(guard.name);
            }
        }
        if silent.is_empty() {
            return;
        }
    }
    panic!("these never rejected: {silent:?}");
}

/// CQ-02 (KAFKA-10533): a quorum leader or follower counts metadata records towards a commit before it has
/// flushed them.
#[test]
fn metadata_acknowledged_before_the_flush_are_noticed() {
    found_by("QuorumLeaderFlushed", &scenario(Profile::PowerLoss), &["O39", "O40", "O5"], 200);
    found_by("QuorumFetchFlushed", &scenario(Profile::PowerLoss), &["O44"], 3);
}

/// OF-01 (KIP-447): the coordinator accepts an offset commit from a member of an old group generation.
#[test]
fn a_commit_of_an_old_generation_is_noticed() {
    let workload = Workload { members: 3, ..Workload::default() };
    let base = Scenario { workload: Some(workload), ..scenario(Profile::Zombie) };
    found_by("GroupGeneration", &base, &["O20", "O21", "O22"], 200);
}

/// CQ-11: the controller replies from uncommitted metadata, which can later be rolled back.
#[test]
fn an_answer_from_metadata_that_are_not_committed_is_noticed() {
    found_by("AnswerCommitted", &scenario(Profile::Mixed), &["O37"], 200);
}

/// CQ-05: two voter changes overlap. Voters are removed and added while nodes are killed and partitioned, and
/// operators retry their requests.
#[test]
fn a_second_change_of_voters_before_the_first_is_committed_is_noticed() {
    let base = Scenario { nodes: 4, reshape: vec![Reshape::Voters], ..scenario(Profile::FastElections) };
    found_by("QuorumVoterChangeAlone", &base, &["O39"], 2000);
}

/// Returns a scenario in which the logs of individual partitions fail. It includes a topic that requires only
/// one in-sync replica, where the failed log may be the last complete replica.
fn failing_logs() -> Scenario {
    Scenario { reshape: vec![Reshape::Unclean], ..scenario(Profile::FailingLogs) }
}

/// A replica whose log has failed must not lead or be in the ISR.
#[test]
fn a_failed_log_that_is_counted_on_is_noticed() {
    // The log of the only replica fails. Its broker is fenced and unfenced, so the controller tries to elect a
    // leader.
    let faults = [
        (2000, Fault::LogError { node: 1 }),
        (2500, Fault::Pause { node: 1 }),
        (5500, Fault::Resume { node: 1 }),
    ];
    let faults = Some(faults.map(|(at_ms, fault)| PlannedFault { at_ms, fault }).into());
    let base = Scenario { faults, seconds: 7, replication_factor: 1, min_isr: 1, ..scenario(Profile::None) };
    found_by("FailedReplicaLeadsNothing", &base, &["O1", "O7", "O9"], 10);
}

/// O41: a log is damaged on disk while its broker runs, and the broker serves and replicates the damaged
/// records unchecked.
#[test]
fn damaged_records_that_are_served_unchecked_are_noticed() {
    // Node 2 is paused. When it resumes, it replicates the records that were damaged in the meantime.
    let faults = [
        (1000, Fault::Pause { node: 2 }),
        (5000, Fault::DamageLog { node: 1, log: 100 }),
        (5000, Fault::Resume { node: 2 }),
    ];
    let faults = Some(faults.map(|(at_ms, fault)| PlannedFault { at_ms, fault }).into());
    // With one partition and no deletions, the damaged batch is one that node 2 lacks.
    let workload = Some(Workload { churn_permille: 0, ..Workload::default() });
    let base = Scenario { faults, workload, seconds: 7, partitions: 1, ..scenario(Profile::None) };
    found_by("RecordsChecked", &base, &["O41"], 40);
}

/// SH-01: a share group member acknowledges a record that another member has acquired.
#[test]
fn an_acknowledgement_of_what_another_member_has_is_noticed() {
    found_by("ShareRecordsHeld", &scenario(Profile::Mixed), &["O32"], 20);
}

/// SH-02: an acknowledgement is confirmed before it is persisted, so the record can be delivered again.
#[test]
fn an_acknowledgement_that_is_answered_before_it_is_stored_is_noticed() {
    found_by("ShareAcknowledgedStored", &scenario(Profile::Mixed), &["O34", "O35"], 20);
}

/// SH-03: a deposed leader keeps writing the share group's state.
#[test]
fn a_deposed_leader_that_writes_the_state_of_a_share_group_is_noticed() {
    found_by("ShareWriteByOwner", &scenario(Profile::Mixed), &["O34", "O35"], 100);
}

/// PR-06 (KIP-966): a broker is unfenced and dies before it has persisted its registration, so it wrongly
/// counts as having lost records.
#[test]
fn a_broker_let_in_before_its_disk_knows_of_it_is_noticed() {
    found_by("LetInOnceRemembered", &scenario(Profile::Mixed), &["O44"], 300);
}

/// KIP-1222: renewing an acquisition lock must restart the lock's duration.
#[test]
fn a_renewal_that_gives_no_more_time_is_noticed() {
    found_by("ShareRenewalFromNow", &scenario(Profile::Mixed), &["O32"], 300);
}

/// The bug: when a coordinator reloads a member, it uses the rebalance timeout as the session timeout.
#[test]
fn a_member_that_a_reload_would_change_is_noticed() {
    found_by("MemberReloadedWhole", &scenario(Profile::Mixed), &["O24"], 300);
}

/// The bug: each heartbeat adds a full lease duration to the end of the previous lease.
#[test]
fn a_lease_that_outlasts_the_session_is_noticed() {
    found_by("LeaseNotAddedUp", &scenario(Profile::Mixed), &["O48"], 300);
}

/// The bug: the heartbeats of live members keep a dead member in the group.
#[test]
fn a_dead_member_that_keeps_its_partitions_is_noticed() {
    found_by("HeartbeatOfOneMember", &scenario(Profile::Mixed), &["O23"], 300);
}

/// Returns a scenario that runs only the transactional clients.
fn transacting(profile: Profile) -> Scenario {
    let workload = Workload {
        idempotent_producers: 0,
        plain_producers: 0,
        consumers: 0,
        groups: 0,
        churn_permille: 0,
        ..Workload::default()
    };
    Scenario { transacts: true, partitions: 1, workload: Some(workload), ..scenario(profile) }
}

/// TX-01 (KIP-890): a delayed write opens a transaction on a partition after the coordinator has ended it.
#[test]
fn a_late_write_that_opens_a_transaction_is_noticed() {
    found_by("TransactionVerified", &transacting(Profile::Mixed), &["O27", "O28", "O29", "O31"], 1000);
    // This bug needs the marker to overtake the coordinator's verification reply.
    let network = NetworkFaults { tail_permille: 60, ..NetworkFaults::default() };
    found_by(
        "TransactionStillOpen",
        &Scenario { network: Some(network), ..transacting(Profile::None) },
        &["O27", "O28", "O29", "O31"],
        1000,
    );
}

/// TX-01 (KIP-890, KAFKA-6119): the producer epoch stays valid after its transaction has ended or timed out.
#[test]
fn an_epoch_that_outlives_its_transaction_is_noticed() {
    found_by("TransactionEndsEpoch", &transacting(Profile::Mixed), &["O26", "O27", "O28"], 1000);
    found_by("TimeoutEndsEpoch", &transacting(Profile::Mixed), &["O26", "O27", "O28"], 1000);
}

/// TX-01 (KIP-1228): a duplicated marker, or a duplicated reply to a marker, is applied to the next
/// transaction.
#[test]
fn a_marker_or_its_answer_that_counts_twice_is_noticed() {
    found_by("MarkerOnce", &transacting(Profile::Mixed), &["O26", "O27", "O28", "O31"], 1000);
    // The late reply matters only if the marker of the next transaction is lost.
    let network = NetworkFaults {
        drop_permille: 50,
        duplicate_permille: 500,
        tail_permille: 20,
        ..NetworkFaults::default()
    };
    let lossy = Scenario { network: Some(network), ..transacting(Profile::None) };
    found_by("MarkedThisTransaction", &lossy, &["O26", "O27", "O28", "O31"], 1000);
}

/// TX-03 (KAFKA-9807): a `read_committed` fetch reads past the first open transaction.
#[test]
fn a_read_behind_an_open_transaction_is_noticed() {
    found_by("StableBeforeOpen", &transacting(Profile::None), &["O27"], 1000);
}

/// TX-04: a transaction coordinator replies or sends markers before its state is committed, so its successor
/// may not know that state.
#[test]
fn a_coordinator_that_acts_on_what_its_successor_will_not_know_is_noticed() {
    found_by("TransactionLogged", &transacting(Profile::Mixed), &["O26", "O28", "O31"], 1000);
    found_by("MarkerAfterDecision", &transacting(Profile::Mixed), &["O26", "O28", "O31"], 1000);
}

/// TX-05: a partition accepts a transaction marker from a coordinator that has been replaced.
#[test]
fn a_marker_of_a_deposed_coordinator_is_noticed() {
    found_by("MarkerCoordinatorEpoch", &transacting(Profile::Zombie), &["O26", "O28"], 1000);
}

/// TX-06: the transaction coordinator accepts a request with an old producer epoch.
#[test]
fn a_request_of_an_old_epoch_is_noticed() {
    found_by("TransactionEpoch", &transacting(Profile::None), &["O26", "O27", "O29", "O30"], 1000);
}

/// TX-07 (KAFKA-17507), KIP-447: an offset fetch returns an offset that does not yet reflect a transactional
/// commit.
#[test]
fn an_offset_that_lags_behind_its_transaction_is_noticed() {
    found_by("MarkerApplied", &transacting(Profile::Mixed), &["O30", "O31"], 1000);
    found_by("OffsetStable", &transacting(Profile::Mixed), &["O30", "O31"], 1000);
}

/// ID-03: a batch of a new transaction is dropped as a duplicate of a batch of an aborted transaction.
#[test]
fn a_record_that_is_called_a_duplicate_of_an_aborted_one_is_noticed() {
    found_by("DuplicateOfThisTransaction", &transacting(Profile::None), &["O26"], 1000);
}

/// OF-07 (KIP-207): a new leader returns the latest offset before its high watermark has caught up.
#[test]
fn a_latest_offset_that_falls_after_an_election_is_noticed() {
    found_by("LatestOffsetKnown", &scenario(Profile::Mixed), &["O5"], 1000);
}

/// Returns a scenario that runs only group members, of all group types.
fn migrating(profile: Profile) -> Scenario {
    Scenario { transacts: false, migrates: true, partitions: 6, ..transacting(profile) }
}

/// KIP-848: a partition moves to a new member only after its previous owner has released it, and only in a new
/// epoch.
#[test]
fn a_partition_that_moves_too_early_is_noticed() {
    found_by("PartitionReleased", &migrating(Profile::None), &["O22", "assertion"], 200);
    found_by("OneTargetPerEpoch", &migrating(Profile::Mixed), &["O22"], 2000);
}

/// GC-03 (KIP-1251): a commit with an older member epoch is accepted for a partition that has since been
/// reassigned.
#[test]
fn a_commit_for_a_partition_that_has_moved_is_noticed() {
    found_by("AssignmentEpoch", &migrating(Profile::None), &["O22"], 200);
}

/// The bug: a member's rack is lost at the first heartbeat that omits it.
#[test]
fn a_field_that_is_lost_when_it_is_left_out_is_noticed() {
    found_by("LeftOutStays", &migrating(Profile::None), &["O54"], 10);
}

/// The bug: two members process a partition at the same time, although each epoch has only one owner per
/// partition.
#[test]
fn a_partition_that_moves_while_its_owner_works_on_it_is_noticed() {
    found_by("SilenceReleasesNothing", &migrating(Profile::None), &["O52"], 20);
    found_by("CooperativeMemberOwns", &migrating(Profile::None), &["O52"], 40);
}

/// A group switches between the classic protocol and the KIP-848 protocol while its members are active, and
/// must carry over their assignments and its epoch.
#[test]
fn a_change_of_protocol_that_forgets_what_members_hold_is_noticed() {
    found_by("UpgradeKeepsRevoking", &migrating(Profile::None), &["O56"], 400);
    found_by("DowngradeKeepsEpoch", &migrating(Profile::None), &["O56"], 100);
}

/// KIP-1071: a streams task must not be assigned to two threads of the same process.
#[test]
fn two_threads_of_a_process_with_one_task_are_noticed() {
    found_by("OneCopyPerProcess", &migrating(Profile::None), &["O52"], 40);
}

#[test]
fn a_member_that_is_removed_before_its_deadlines_is_noticed() {
    found_by("ReleaseEndsDeadline", &migrating(Profile::None), &["O53"], 10);
}

/// The bug: a member of a streams group takes over the id of a consumer group, or vice versa.
#[test]
fn a_group_that_takes_the_id_of_another_is_noticed() {
    found_by("GroupIdOfOneType", &migrating(Profile::None), &["O24", "O53", "assertion"], 20);
}

#[test]
fn a_partition_that_comes_later_and_is_never_assigned_is_noticed() {
    let base = migrating(Profile::None);
    let workload = Workload { partitions_permille: 100, ..base.clients() };
    found_by(
        "NewPartitionsAssigned",
        &Scenario { partitions: 1, workload: Some(workload), ..base },
        &["L4"],
        40,
    );
}

/// The bug: a new coordinator does not time out an inherited transaction. The producer is alive and ends the
/// transaction itself, so only the audit of deadlines detects it.
#[test]
fn a_transaction_without_a_time_out_is_noticed() {
    found_by("InheritedTransactionTimed", &transacting(Profile::FastElections), &["O24"], 40);
}

/// The bug: a fetch response omits an aborted transaction. It needs three transactions that overlap in one
/// partition.
#[test]
fn an_aborted_transaction_that_readers_are_not_told_of_is_noticed() {
    found_by(
        "AbortedListWhole",
        &Scenario { varies: true, ..transacting(Profile::None) },
        &["O26", "O27"],
        40,
    );
}

/// The bug: a replica gets the wrong `min.insync.replicas`, in the broker code that converts settings into
/// machine parameters.
#[test]
fn a_setting_that_does_not_reach_its_machine_is_noticed() {
    found_by("MinIsrAsSet", &scenario(Profile::FastElections), &["O14"], 20);
}

/// Returns a scenario with the schema registry's clients, without the other clients that would slow it down.
fn registry(profile: Profile) -> Scenario {
    let workload = Workload { idempotent_producers: 0, groups: 0, ..Workload::default() };
    Scenario { has_schemas: true, workload: Some(workload), ..scenario(profile) }
}

/// schema-registry#858: an import reuses a schema id for a different schema.
#[test]
fn an_id_with_two_schemas_is_noticed() {
    found_by("SchemaIdMeansOne", &registry(Profile::None), &["O66"], 50);
}

#[test]
fn a_version_that_is_given_twice_is_noticed() {
    found_by("SchemaVersionOnce", &registry(Profile::None), &["O67"], 50);
}

#[test]
fn a_deposed_registry_that_answers_from_its_old_state_is_noticed() {
    found_by("SchemaLease", &registry(Profile::Zombie), &["O68"], 500);
}

#[test]
fn two_versions_that_were_checked_against_the_same_predecessor_are_noticed() {
    found_by("SchemaPlanCurrent", &registry(Profile::None), &["O69"], 50);
}

/// Returns a scenario in which every seed has a fault-free object store, without the clients that are
/// irrelevant to tiering.
fn tiering(profile: Profile) -> Scenario {
    let workload =
        Workload { groups: 0, churn_permille: 0, leader_moves_permille: 100, ..Workload::default() };
    Scenario { store: Some(StoreFaults::default()), workload: Some(workload), ..scenario(profile) }
}

/// Returns a tiering scenario with transactions, some of which stay open for a long time.
fn tiering_transactions() -> Scenario {
    Scenario { store: Some(StoreFaults::default()), varies: true, ..transacting(Profile::None) }
}

/// The bug: the leader deletes its local segments right after the upload, although the controller may never
/// commit the manifest pointer.
#[test]
fn a_local_deletion_before_the_pointer_is_committed_is_noticed() {
    found_by("LocalDeletionBelowPointer", &tiering(Profile::None), &["O71"], 10);
}

/// A leader stalls between its upload and its pointer proposal, and is deposed in the meantime. The controller
/// must reject the pointer.
#[test]
fn a_pointer_from_a_deposed_leader_is_noticed() {
    found_by("PointerLeaderEpoch", &tiering(Profile::Zombie), &["O72"], 100);
}

/// A duplicate of an old pointer proposal arrives after a newer one. The controller must reject it.
#[test]
fn a_pointer_that_goes_back_is_noticed() {
    found_by("PointerVersion", &tiering(Profile::LostAnswers), &["O72"], 100);
}

#[test]
fn a_piece_with_an_open_transaction_is_noticed() {
    found_by("UploadBelowStable", &tiering_transactions(), &["O70"], 10);
}

#[test]
fn a_piece_without_its_aborted_transactions_is_noticed() {
    found_by("PieceHasAborted", &tiering_transactions(), &["O70"], 10);
}

#[test]
fn a_sweep_that_takes_a_piece_on_its_way_is_noticed() {
    found_by("SweepSparesUploads", &tiering(Profile::None), &["O72"], 20);
}

fn unclean_tiering() -> Scenario {
    Scenario { reshape: vec![Reshape::Unclean], ..tiering(Profile::FastElections) }
}

#[test]
fn a_leader_that_lacks_what_the_store_has_is_noticed() {
    found_by("StoreWins", &unclean_tiering(), &["O72"], 300);
}

#[test]
fn a_replica_that_forgets_the_producers_in_the_store_is_noticed() {
    found_by("BorderHasProducers", &tiering(Profile::FastElections), &["O74"], 20);
}

#[test]
fn a_deletion_that_the_pointer_does_not_have_is_noticed() {
    found_by("DeletionWaitsForPointer", &tiering(Profile::None), &["O13"], 20);
}

//! Historical bugs, planted one at a time: the oracle that is meant to notice does so within its budget of seeds, and the
//! seed that shows it gives the same trace again.
#![cfg(sim)]

use highwater_core::guard::Guard;
use highwater_core::sorted::SortedSet;
use highwater_sim::direct::{Fault, NetworkFaults, Options, PlannedFault, Profile, run, silence};
use highwater_sim::shared::scenario::{Reshape, Scenario, Simulator, Workload};
use highwater_sim::shared::tier::StoreFaults;
use std::path::Path;

/// Runs seeds with a guard removed until one of the expected oracles complains.
fn found_by(guard: &str, base: &Scenario, expect: &[&str], seeds_max: u64) {
    let mut others = Vec::new();
    for seed in base.seed..base.seed + seeds_max {
        let planted = Scenario { seed, removed: Some(guard.to_owned()), ..base.clone() };
        let outcome = run(&planted, Options::default()).expect("this build has switches");
        let Some(violation) = outcome.violation else { continue };
        if !expect.contains(&violation.oracle) {
            others.push((seed, violation.oracle));
            continue;
        }
        println!("{guard}: seed {seed}: {} {}", violation.oracle, violation.what);
        let again = run(&planted, Options::default()).expect("it ran before");
        assert_eq!(again.trace_hash, outcome.trace_hash, "{guard}: seed {seed} is one run");
        let sound = run(&Scenario { seed, ..base.clone() }, Options::default()).expect("nothing is removed");
        assert_eq!(sound.violation, None, "{guard}: seed {seed} is sound as the code is");
        return;
    }
    panic!("{guard}: none of {expect:?} complains in {seeds_max} seeds; others: {others:?}");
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

/// PR-01 (KIP-101).
#[test]
fn a_follower_that_cuts_its_log_at_its_high_watermark_is_noticed() {
    found_by("FollowerKeepsTail", &scenario(Profile::FastElections), &["O1", "O2", "O7"], 200);
}

/// OF-04 (KAFKA-5600).
#[test]
fn a_committed_offset_read_before_the_log_was_is_noticed() {
    let base = Scenario { workload: Some(Workload::default()), ..scenario(Profile::FastElections) };
    found_by("CoordinatorLoaded", &base, &["O20", "O24"], 2000);
}

/// PR-05 (KIP-497).
#[test]
fn a_high_watermark_that_ignores_the_proposed_isr_is_noticed() {
    found_by("HighWatermarkMaximalIsr", &scenario(Profile::Mixed), &["O1", "O7", "O10"], 2000);
}

/// A whole replica stays out of the ISR of an idle partition: its leader refused its position right before it led, and was not
/// told of it again. It takes topics that are made while other records flow, and nodes that hear of them at different times.
#[test]
fn a_position_that_is_told_only_once_is_noticed() {
    let network = NetworkFaults { tail_permille: 20, ..NetworkFaults::default() };
    let workload =
        Workload { idempotent_producers: 4, pace_us: 20_000, churn_permille: 1000, ..Workload::default() };
    let base =
        Scenario { seconds: 20, network: Some(network), workload: Some(workload), ..scenario(Profile::None) };
    found_by("ReplicaPositionTaken", &base, &["L2"], 500);
}

fn rejects(name: &str, scenario: &Scenario) -> bool {
    let outcome = run(scenario, Options::default()).expect("nothing is removed");
    assert_eq!(outcome.violation, None, "{name}: seed {}", scenario.seed);
    outcome.guards.iter().any(|guard| guard.name == name && guard.rejects > 0)
}

/// Every guard has to reject in some run, or to have a reason why it cannot here.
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
    // The mixed runs below take hundreds of seeds to make these two reject.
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

/// CQ-02 (KAFKA-10533).
#[test]
fn metadata_acknowledged_before_the_flush_are_noticed() {
    found_by("QuorumLeaderFlushed", &scenario(Profile::PowerLoss), &["O39", "O40", "O5"], 200);
    found_by("QuorumFetchFlushed", &scenario(Profile::PowerLoss), &["O44"], 3);
}

/// OF-01 (KIP-447).
#[test]
fn a_commit_of_an_old_generation_is_noticed() {
    let workload = Workload { members: 3, ..Workload::default() };
    let base = Scenario { workload: Some(workload), ..scenario(Profile::Zombie) };
    found_by("GroupGeneration", &base, &["O20", "O21", "O22"], 200);
}

/// CQ-11: what the controller tells is what nobody takes back.
#[test]
fn an_answer_from_metadata_that_are_not_committed_is_noticed() {
    found_by("AnswerCommitted", &scenario(Profile::Mixed), &["O37"], 200);
}

/// CQ-05: voters are removed and added while nodes are killed and cut off, and operators ask again.
#[test]
fn a_second_change_of_voters_before_the_first_is_committed_is_noticed() {
    let base = Scenario { nodes: 4, reshape: vec![Reshape::Voters], ..scenario(Profile::FastElections) };
    found_by("QuorumVoterChangeAlone", &base, &["O39"], 2000);
}

/// Logs of single partitions fail, of a topic of which one copy suffices, too: there the last complete replica may be it.
fn failing_logs() -> Scenario {
    Scenario { reshape: vec![Reshape::Unclean], ..scenario(Profile::FailingLogs) }
}

/// A log that failed leads nothing and is in no ISR.
#[test]
fn a_failed_log_that_is_counted_on_is_noticed() {
    // The only replica fails. Its broker is fenced and let in again, so the controller looks for a leader.
    let faults = [
        (2000, Fault::LogError { node: 1 }),
        (2500, Fault::Pause { node: 1 }),
        (5500, Fault::Resume { node: 1 }),
    ];
    let faults = Some(faults.map(|(at_ms, fault)| PlannedFault { at_ms, fault }).into());
    let base = Scenario { faults, seconds: 7, replication_factor: 1, min_isr: 1, ..scenario(Profile::None) };
    found_by("FailedReplicaLeadsNothing", &base, &["O1", "O7", "O9"], 10);
}

/// O41: a log is damaged behind the back of its process, which serves and copies what it finds there.
#[test]
fn damaged_records_that_are_served_unchecked_are_noticed() {
    // Node 2 is away, and copies what was damaged meanwhile when it is back.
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

/// SH-01: a record that a member has is finished by another one.
#[test]
fn an_acknowledgement_of_what_another_member_has_is_noticed() {
    found_by("ShareRecordsHeld", &scenario(Profile::Mixed), &["O32"], 20);
}

/// SH-02: a record is said to be done before that is stored, and comes back.
#[test]
fn an_acknowledgement_that_is_answered_before_it_is_stored_is_noticed() {
    found_by("ShareAcknowledgedStored", &scenario(Profile::Mixed), &["O34", "O35"], 20);
}

/// SH-03: a leader that was deposed goes on writing the group's state.
#[test]
fn a_deposed_leader_that_writes_the_state_of_a_share_group_is_noticed() {
    found_by("ShareWriteByOwner", &scenario(Profile::Mixed), &["O34", "O35"], 100);
}

/// PR-06 (KIP-966): a broker that is let in, and dies before its disk knows of it, counts as one that lost records.
#[test]
fn a_broker_let_in_before_its_disk_knows_of_it_is_noticed() {
    found_by("LetInOnceRemembered", &scenario(Profile::Mixed), &["O44"], 300);
}

/// KIP-1222.
#[test]
fn a_renewal_that_gives_no_more_time_is_noticed() {
    found_by("ShareRenewalFromNow", &scenario(Profile::Mixed), &["O32"], 300);
}

/// The load takes the rebalance time-out for that of the session.
#[test]
fn a_member_that_a_reload_would_change_is_noticed() {
    found_by("MemberReloadedWhole", &scenario(Profile::Mixed), &["O24"], 300);
}

/// Each heartbeat adds a whole lease to the one before.
#[test]
fn a_lease_that_outlasts_the_session_is_noticed() {
    found_by("LeaseNotAddedUp", &scenario(Profile::Mixed), &["O48"], 300);
}

/// The heartbeats of the living keep it in the group.
#[test]
fn a_dead_member_that_keeps_its_partitions_is_noticed() {
    found_by("HeartbeatOfOneMember", &scenario(Profile::Mixed), &["O23"], 300);
}

/// Only the clients of transactions.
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

/// TX-01 (KIP-890).
#[test]
fn a_late_write_that_opens_a_transaction_is_noticed() {
    found_by("TransactionVerified", &transacting(Profile::Mixed), &["O27", "O28", "O29", "O31"], 1000);
    // The marker has to overtake the confirmation.
    let network = NetworkFaults { tail_permille: 60, ..NetworkFaults::default() };
    found_by(
        "TransactionStillOpen",
        &Scenario { network: Some(network), ..transacting(Profile::None) },
        &["O27", "O28", "O29", "O31"],
        1000,
    );
}

/// TX-01 (KIP-890, KAFKA-6119).
#[test]
fn an_epoch_that_outlives_its_transaction_is_noticed() {
    found_by("TransactionEndsEpoch", &transacting(Profile::Mixed), &["O26", "O27", "O28"], 1000);
    found_by("TimeoutEndsEpoch", &transacting(Profile::Mixed), &["O26", "O27", "O28"], 1000);
}

/// TX-01 (KIP-1228).
#[test]
fn a_marker_or_its_answer_that_counts_twice_is_noticed() {
    found_by("MarkerOnce", &transacting(Profile::Mixed), &["O26", "O27", "O28", "O31"], 1000);
    // The late answer matters only if the marker of the next transaction is lost.
    let network = NetworkFaults {
        drop_permille: 50,
        duplicate_permille: 500,
        tail_permille: 20,
        ..NetworkFaults::default()
    };
    let lossy = Scenario { network: Some(network), ..transacting(Profile::None) };
    found_by("MarkedThisTransaction", &lossy, &["O26", "O27", "O28", "O31"], 1000);
}

/// TX-03 (KAFKA-9807).
#[test]
fn a_read_behind_an_open_transaction_is_noticed() {
    found_by("StableBeforeOpen", &transacting(Profile::None), &["O27"], 1000);
}

/// TX-04.
#[test]
fn a_coordinator_that_acts_on_what_its_successor_will_not_know_is_noticed() {
    found_by("TransactionLogged", &transacting(Profile::Mixed), &["O26", "O28", "O31"], 1000);
    found_by("MarkerAfterDecision", &transacting(Profile::Mixed), &["O26", "O28", "O31"], 1000);
}

/// TX-05.
#[test]
fn a_marker_of_a_deposed_coordinator_is_noticed() {
    found_by("MarkerCoordinatorEpoch", &transacting(Profile::Zombie), &["O26", "O28"], 1000);
}

/// TX-06.
#[test]
fn a_request_of_an_old_epoch_is_noticed() {
    found_by("TransactionEpoch", &transacting(Profile::None), &["O26", "O27", "O29", "O30"], 1000);
}

/// TX-07 (KAFKA-17507), KIP-447.
#[test]
fn an_offset_that_lags_behind_its_transaction_is_noticed() {
    found_by("MarkerApplied", &transacting(Profile::Mixed), &["O30", "O31"], 1000);
    found_by("OffsetStable", &transacting(Profile::Mixed), &["O30", "O31"], 1000);
}

/// ID-03.
#[test]
fn a_record_that_is_called_a_duplicate_of_an_aborted_one_is_noticed() {
    found_by("DuplicateOfThisTransaction", &transacting(Profile::None), &["O26"], 1000);
}

/// OF-07 (KIP-207).
#[test]
fn a_latest_offset_that_falls_after_an_election_is_noticed() {
    found_by("LatestOffsetKnown", &scenario(Profile::Mixed), &["O5"], 1000);
}

/// Only the members of groups of all types.
fn migrating(profile: Profile) -> Scenario {
    Scenario { transacts: false, migrates: true, partitions: 6, ..transacting(profile) }
}

/// KIP-848: a partition waits for its last owner, and for a new epoch.
#[test]
fn a_partition_that_moves_too_early_is_noticed() {
    found_by("PartitionReleased", &migrating(Profile::None), &["O22", "assertion"], 200);
    found_by("OneTargetPerEpoch", &migrating(Profile::Mixed), &["O22"], 2000);
}

/// GC-03 (KIP-1251).
#[test]
fn a_commit_for_a_partition_that_has_moved_is_noticed() {
    found_by("AssignmentEpoch", &migrating(Profile::None), &["O22"], 200);
}

/// The rack of a member is lost with its first heartbeat that leaves it out.
#[test]
fn a_field_that_is_lost_when_it_is_left_out_is_noticed() {
    found_by("LeftOutStays", &migrating(Profile::None), &["O54"], 10);
}

/// Each epoch has one owner for each partition, and still two members work on one at the same moment.
#[test]
fn a_partition_that_moves_while_its_owner_works_on_it_is_noticed() {
    found_by("SilenceReleasesNothing", &migrating(Profile::None), &["O52"], 20);
    found_by("CooperativeMemberOwns", &migrating(Profile::None), &["O52"], 40);
}

/// A group changes between the classic protocol and that of KIP-848 while its members work.
#[test]
fn a_change_of_protocol_that_forgets_what_members_hold_is_noticed() {
    found_by("UpgradeKeepsRevoking", &migrating(Profile::None), &["O56"], 400);
    found_by("DowngradeKeepsEpoch", &migrating(Profile::None), &["O56"], 100);
}

/// KIP-1071.
#[test]
fn two_threads_of_a_process_with_one_task_are_noticed() {
    found_by("OneCopyPerProcess", &migrating(Profile::None), &["O52"], 40);
}

#[test]
fn a_member_that_is_removed_before_its_deadlines_is_noticed() {
    found_by("ReleaseEndsDeadline", &migrating(Profile::None), &["O53"], 10);
}

/// A member of a streams group takes the id of a consumer group, or the other way round.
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

/// The producer lives and ends the transaction itself, so only the audit of deadlines sees it.
#[test]
fn a_transaction_without_a_time_out_is_noticed() {
    found_by("InheritedTransactionTimed", &transacting(Profile::FastElections), &["O24"], 40);
}

/// It takes three transactions that overlap in one partition.
#[test]
fn an_aborted_transaction_that_readers_are_not_told_of_is_noticed() {
    found_by(
        "AbortedListWhole",
        &Scenario { varies: true, ..transacting(Profile::None) },
        &["O26", "O27"],
        40,
    );
}

/// The mistake is in the broker's code that turns settings into parameters.
#[test]
fn a_setting_that_does_not_reach_its_machine_is_noticed() {
    found_by("MinIsrAsSet", &scenario(Profile::FastElections), &["O14"], 20);
}

/// The clients of the schema registry, and no others that cost time.
fn registry(profile: Profile) -> Scenario {
    let workload = Workload { idempotent_producers: 0, groups: 0, ..Workload::default() };
    Scenario { has_schemas: true, workload: Some(workload), ..scenario(profile) }
}

/// schema-registry#858.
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

/// Every seed has an object store whose requests do not fail, and no clients that have nothing to do with it.
fn tiering(profile: Profile) -> Scenario {
    let workload =
        Workload { groups: 0, churn_permille: 0, leader_moves_permille: 100, ..Workload::default() };
    Scenario { store: Some(StoreFaults::default()), workload: Some(workload), ..scenario(profile) }
}

/// The same with transactions, of which some stay open for long.
fn tiering_transactions() -> Scenario {
    Scenario { store: Some(StoreFaults::default()), varies: true, ..transacting(Profile::None) }
}

/// The leader deletes its segments after the PUT, and the controller may never take the pointer.
#[test]
fn a_local_deletion_before_the_pointer_is_committed_is_noticed() {
    found_by("LocalDeletionBelowPointer", &tiering(Profile::None), &["O71"], 10);
}

/// A leader stands still between its upload and its proposal, and is deposed meanwhile.
#[test]
fn a_pointer_from_a_deposed_leader_is_noticed() {
    found_by("PointerLeaderEpoch", &tiering(Profile::Zombie), &["O72"], 100);
}

/// A copy of an old proposal arrives behind a newer one.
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

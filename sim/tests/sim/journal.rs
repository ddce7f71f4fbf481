//! Replays the storage driver's regression seeds, and proves that its oracle detects each missing guard of the
//! journal.

use highwater_sim::storage;

#[test]
fn crash_during_a_reset_is_not_taken_for_corruption() {
    for seed in [2617, 4590, 5945] {
        storage::run(seed).unwrap();
    }
}

#[test]
fn topic_id_of_a_reset_log_survives_a_failed_sync() {
    storage::run(6755).unwrap();
}

#[test]
fn replay_does_not_declare_a_partly_deleted_log_complete() {
    storage::run(3645).unwrap();
}

#[cfg(sim)]
#[test]
fn detects_each_missing_guard() {
    use highwater_core::guard::Guard;

    let found_by = |guard: Guard, seeds_max: u64| {
        let seed = (0..seeds_max).find(|seed| storage::run_without(guard, *seed).is_err());
        let seed = seed.unwrap_or_else(|| panic!("no seed fails without {guard:?}"));
        println!("{guard:?} is found by seed {seed}");
        storage::run(seed).expect("the seed passes with all guards");
    };
    found_by(Guard::JournalPrefixDurable, 2000);
    found_by(Guard::JournalBlocksFree, 2000);
    found_by(Guard::JournalCheckpointSyncs, 2000);
    found_by(Guard::JournalBlockOfThisLap, 2000);
    found_by(Guard::JournalEntryNotRevoked, 2000);
    found_by(Guard::JournalEntryOfThisTopic, 2000);
    found_by(Guard::SyncFailureIsFinal, 2000);
}

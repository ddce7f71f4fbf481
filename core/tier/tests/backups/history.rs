//! Property tests of the branches that random sequences of backups and restores form.

use highwater_core::ids::Offset;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_tier::backup::BackupName;
use highwater_tier::history::{History, Origin};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

/// For each backup, the backups whose data it contains, including itself.
type Ancestors = SortedMap<BackupName, SortedSet<BackupName>>;

/// Runs one generation for each step. It restores the newest backup or a random one, and writes some backups.
fn run(steps: &[(Option<Index>, i64)]) -> (History, Ancestors) {
    let mut ancestors = Ancestors::new();
    let mut origins = SortedMap::new();
    for (generation, (choice, backups)) in (0..).zip([(None, 2)].iter().chain(steps)) {
        let names = Vec::from_iter(ancestors.keys().copied());
        let parent = choice.map(|index| *index.get(&names)).or(names.last().copied());
        origins.extend(parent.map(|parent| (generation, Origin::Restored(parent))));
        let mut contained = parent.map(|parent| ancestors[&parent].clone()).unwrap_or_default();
        for offset in 0..*backups {
            let name = BackupName {
                generation,
                offset: Offset(offset),
                time: Timestamp(2 * ancestors.len() as i64),
            };
            contained.insert(name);
            ancestors.insert(name, contained.clone());
        }
    }
    (History::new(&Vec::from_iter(ancestors.keys().copied()), origins), ancestors)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(76), failure_persistence: None, ..ProptestConfig::default() })]

    /// A request offers exactly the backups that no other backup of that time contains. It therefore neither hides data
    /// nor asks for a needless choice.
    #[test]
    fn a_request_offers_each_diverged_state_once(
        steps in prop::collection::vec((any::<Option<Index>>(), 0..4i64), 0..8),
        at in prop::option::of(-1..50i64),
    ) {
        let (history, ancestors) = run(&steps);
        let at = at.map(Timestamp);
        let offered = SortedSet::from_iter(history.fitting_branches(at, None).iter().filter_map(|branch| branch.backups_until(at).pop()));

        let existing = Vec::from_iter(ancestors.keys().copied().filter(|name| at.is_none_or(|at| name.time <= at)));
        let is_superseded = |name: &BackupName| existing.iter().any(|other| other != name && ancestors[other].contains(name));
        let expected: SortedSet<BackupName> = match existing.iter().find(|name| Some(name.time) == at) {
            Some(exact) => [*exact].into_iter().collect(),
            None => existing.iter().copied().filter(|name| !is_superseded(name)).collect(),
        };
        prop_assert_eq!(offered, expected);
        for branch in &history.branches {
            prop_assert_eq!(history.fitting_branches(None, Some(branch.id)), [branch]);
            prop_assert!(branch.backups.is_sorted_by(|earlier, later| ancestors[later].contains(earlier)));
        }
    }
}

//! Property tests of the branches that random sequences of backups, restores and reclaims form.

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

/// Runs one generation of two backups for each step. A new cluster restores the newest backup, or an earlier cluster
/// reclaims the store, with or without all records of that backup. Returns the backups of each cluster.
fn run_with_reclaims(steps: &[Option<(Index, bool)>]) -> (History, Vec<Vec<BackupName>>) {
    let mut clusters: Vec<Vec<BackupName>> = Vec::new();
    let mut names: Vec<BackupName> = Vec::new();
    let mut origins = SortedMap::new();
    for (generation, step) in (0..).zip([None].iter().chain(steps)) {
        let cluster = if let Some((choice, has_all_records)) = step {
            let cluster = choice.index(clusters.len());
            let (own, other) = (*clusters[cluster].last().unwrap(), *names.last().unwrap());
            origins.insert(
                generation,
                if *has_all_records { Origin::Rejoined { own, other } } else { Origin::SameCluster(own) },
            );
            cluster
        } else {
            origins.extend(names.last().map(|parent| (generation, Origin::Restored(*parent))));
            clusters.push(Vec::new());
            clusters.len() - 1
        };
        for offset in 0..2 {
            let name =
                BackupName { generation, offset: Offset(offset), time: Timestamp(2 * names.len() as i64) };
            names.push(name);
            clusters[cluster].push(name);
        }
    }
    (History::new(&names, origins), clusters)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(76), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_branch_follows_its_last_cluster_across_other_owners(
        steps in prop::collection::vec(any::<Option<(Index, bool)>>(), 0..8),
    ) {
        let (history, clusters) = run_with_reclaims(&steps);
        for branch in &history.branches {
            let newest = branch.backups.last().unwrap();
            let own = clusters.iter().find(|backups| backups.contains(newest)).unwrap();
            for pair in own.windows(2).filter(|pair| pair[1] <= *newest) {
                for at in (pair[0].time.0 + 1..pair[1].time.0).step_by(2).map(|at| Some(Timestamp(at))) {
                    let fitting = history.fitting_branches(at, Some(branch.id));
                    prop_assert_eq!(fitting.len(), 1);
                    prop_assert_eq!(history.base_backups(fitting[0], at).pop(), Some(pair[0]));
                    prop_assert_eq!(history.successors(fitting[0].id, pair[0]).first().copied(), Some(pair[1]));
                    prop_assert!(history.fitting_branches(at, None).contains(&fitting[0]));
                    let later = Vec::from_iter(own.iter().copied().filter(|name| *name > pair[0]));
                    prop_assert_eq!(history.successors(fitting[0].id, pair[0]), later);
                }
            }
        }
    }

    #[test]
    fn a_branch_inherits_exactly_its_ancestors(
        steps in prop::collection::vec((any::<Option<Index>>(), 0..4i64), 0..8),
    ) {
        let (history, ancestors) = run(&steps);
        for branch in &history.branches {
            for name in ancestors.keys() {
                let at = Some(name.time);
                let fitting = history.fitting_branches(at, Some(branch.id)).pop();
                let base = fitting.and_then(|fitting| history.base_backups(fitting, at).pop());
                prop_assert_eq!(base == Some(*name), ancestors[branch.backups.last().unwrap()].contains(name));
            }
        }
    }

    /// A request offers exactly the backups that no other backup of that time contains. It therefore neither hides data
    /// nor asks for a needless choice.
    #[test]
    fn a_request_offers_each_diverged_state_once(
        steps in prop::collection::vec((any::<Option<Index>>(), 0..4i64), 0..8),
        at in prop::option::of(-1..50i64),
    ) {
        let (history, ancestors) = run(&steps);
        let at = at.map(Timestamp);
        let offered = SortedSet::from_iter(history.fitting_branches(at, None).iter().filter_map(|branch| history.base_backups(branch, at).pop()));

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

//! Merges random pairs of registries that share the start of their history.

use super::placement::Placement;
use crate::import::Contents;
use crate::import::plan::{IMPORT, Step, references_first};
use crate::{Definition, Reference, Version};
use highwater_core::random::SplitMix64;

fn below(random: &mut SplitMix64, bound: usize) -> usize {
    usize::try_from(random.next_u64() % bound as u64).unwrap()
}

/// Registers up to six schemas. Few texts exist, so many schemas differ only in what they reference.
fn grow(mut contents: Contents, first_id: i32, random: &mut SplitMix64) -> Contents {
    for id in (first_id..).take(below(random, 7)) {
        let all = references_first(&contents);
        let used = all.get(below(random, 2 * all.len() + 1)).filter(|(_, it)| !it.deleted);
        let references = Vec::from_iter(used.map(|(name, it)| Reference {
            name: "used".to_owned(),
            subject: (*name).to_owned(),
            version: it.version,
        }));
        let schema = ["\"int\"", "\"long\""][below(random, 2)].to_owned();
        let subject = contents.subjects.entry(below(random, 3).to_string()).or_default();
        let version = subject.versions.last().map_or(1, |it| it.version + 1);
        let definition = Definition { schema, references, ..Definition::default() };
        subject.versions.push(Version {
            version,
            id,
            guid: None,
            deleted: below(random, 5) == 0,
            definition,
        });
    }
    contents
}

fn expand(contents: &Contents, name: &str, number: i32) -> String {
    let definition = contents.definition(name, number).expect("references resolve");
    let used = definition.uses(name).into_iter().map(|(name, number)| expand(contents, &name, number));
    definition.schema.clone() + &String::from_iter(used)
}

/// Executes steps under the rules of a registry.
fn execute(mut contents: Contents, steps: &[Step<'_>]) -> Contents {
    for step in steps {
        match *step {
            Step::Open(name) => {
                contents.subjects.entry(name.to_owned()).or_default().settings.mode = Some(IMPORT.to_owned());
            }
            Step::Mode(name, None) => contents.subjects.get_mut(name).unwrap().settings.mode = None,
            Step::Register(name, version) => {
                let versions = &mut contents.subjects.get_mut(name).unwrap().versions;
                let index = versions.binary_search_by_key(&version.version, |it| it.version).unwrap_err();
                versions.insert(index, Version { deleted: false, ..version.clone() });
                expand(&contents, name, version.version);
            }
            Step::Delete(name, number) => {
                for (user, it) in references_first(&contents) {
                    assert!(it.deleted || !it.definition.uses(user).contains(&(name.to_owned(), number)));
                }
                let versions = &mut contents.subjects.get_mut(name).unwrap().versions;
                versions.iter_mut().find(|it| it.version == number).unwrap().deleted = true;
            }
            _ => panic!("a merge changes no settings: {step:?}"),
        }
    }
    contents
}

fn merge_and_check(source: &Contents, target: &Contents, seed: u64) -> Contents {
    let placement = Placement::of(source, target).unwrap();
    let merged = execute(target.clone(), &placement.plan(target).steps);
    assert_eq!(merged, placement.merged, "seed {seed}");
    for (name, old) in references_first(target) {
        assert_eq!(merged.subjects[name].version(old.version), Some(old), "seed {seed}");
    }
    for (name, original) in references_first(source) {
        let copy = merged.subjects[name].versions.iter().find(|it| it.id == original.id).unwrap();
        assert_eq!(
            expand(&merged, name, copy.version),
            expand(source, name, original.version),
            "seed {seed}"
        );
        let is_reported = placement.kept_live.contains(&(name.to_owned(), copy.version));
        assert!(copy.version == original.version || copy.deleted || is_reported, "seed {seed}");
    }
    assert_eq!(Placement::of(source, &merged).unwrap().plan(&merged).steps, [], "seed {seed}");
    merged
}

#[test]
fn a_merge_adds_every_id_preserves_the_target_and_can_be_repeated_or_resumed() {
    for seed in 0..500 {
        let random = &mut SplitMix64::new(seed);
        let backup = grow(Contents::default(), 1, random);
        let [source, target, third] = [100, 200, 300].map(|id| grow(backup.clone(), id, random));
        assert_eq!(merge_and_check(&source, &backup, seed), source, "seed {seed}");
        let merged = merge_and_check(&source, &target, seed);
        merge_and_check(&merged, &third, seed);

        let placement = Placement::of(&source, &target).unwrap();
        let steps = placement.plan(&target).steps;
        let interrupted = execute(target.clone(), &steps[..below(random, steps.len() + 1)]);
        let resumed = Placement::of(&source, &interrupted).unwrap().merged;
        for (name, original) in references_first(&source).into_iter().filter(|(_, it)| !it.deleted) {
            let number = placement.numbers[&(name.to_owned(), original.version)];
            // A version that the source has deleted may stay live, and then so do its references.
            let has_deletions = references_first(&source).iter().any(|(_, it)| it.deleted);
            let [actual, expected] = [&resumed, &merged].map(|it| it.subjects[name].version(number).unwrap());
            assert!(actual == expected || (has_deletions && actual.id == expected.id), "seed {seed}");
            assert_eq!(resumed.subjects[name].settings.mode, None, "seed {seed}");
        }
    }
}

#[test]
fn a_merge_is_refused_exactly_if_an_id_has_two_meanings() {
    for seed in 0..500 {
        let random = &mut SplitMix64::new(seed);
        let backup = grow(Contents::default(), 1, random);
        let [source, target] = [100, 100].map(|id| grow(backup.clone(), id, random));
        let collides = references_first(&source).iter().any(|(name, one)| {
            references_first(&target).iter().any(|(holder, other)| {
                one.id == other.id
                    && expand(&source, name, one.version) != expand(&target, holder, other.version)
            })
        });
        assert_eq!(Placement::of(&source, &target).is_err(), collides, "seed {seed}");
    }
}

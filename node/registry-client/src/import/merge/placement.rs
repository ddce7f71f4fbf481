//! Decides the number, references and deleted state of each merged version. Depends only on the registries' contents.

use crate::import::contents::{Contents, Subject};
use crate::import::pass::is_identical;
use crate::import::plan::{IMPORT, Plan, references_first};
use crate::import::settings::MODE;
use crate::{Definition, RegistryError, Version, subject};
use std::collections::{BTreeMap, BTreeSet};

/// A subject and a version number.
pub(super) type VersionKey = (String, i32);

/// The place of each source version in the target.
#[derive(Debug)]
pub(super) struct Placement {
    /// The target after the merge.
    pub(super) merged: Contents,
    /// The number that each source version has in `merged`.
    pub(super) numbers: BTreeMap<VersionKey, i32>,
    /// The versions of `merged` that would be soft-deleted if no live version referenced them.
    pub(super) kept_live: BTreeSet<VersionKey>,
    /// The versions of `merged` to write, each after those that it references.
    writes: Vec<VersionKey>,
    /// A version of `merged` for each context and id.
    holders: BTreeMap<(String, i32), VersionKey>,
}

impl Placement {
    /// Places every version of `source`, or returns the reason why one has no place.
    pub(super) fn of(source: &Contents, target: &Contents) -> Result<Self, RegistryError> {
        let mut placement = Self {
            merged: with_new_scopes(source, target),
            numbers: BTreeMap::new(),
            kept_live: BTreeSet::new(),
            writes: Vec::new(),
            holders: BTreeMap::new(),
        };
        for (name, version) in references_first(target) {
            placement.holders.insert(id_key(name, version), (name.to_owned(), version.version));
        }
        let forks = source.subjects.keys().filter_map(|it| Some((it.as_str(), fork(source, target, it)?)));
        let forks = BTreeMap::from_iter(forks);
        for (name, version) in placement_order(source) {
            let has_diverged = forks.get(name).is_some_and(|fork| *fork <= version.version);
            let copy = placement.translate(source, name, version)?;
            let number = placement.place(source, target, name, copy, has_diverged)?;
            placement.numbers.insert((name.to_owned(), version.version), number);
        }
        placement.keep_referenced_versions_live();
        Ok(placement)
    }

    /// Returns the steps that turn `target` into the merged registry.
    pub(super) fn plan<'a>(&'a self, target: &'a Contents) -> Plan<'a> {
        let order = self.writes.iter().map(|(name, number)| (name.as_str(), self.version(name, *number)));
        Plan::in_order(&self.merged, target, order.collect())
    }

    pub(super) fn version(&self, name: &str, number: i32) -> &Version {
        self.merged.subjects[name].version(number).expect("the version has been placed")
    }

    /// Returns `version` with the definition and GUID that its id has in the merged registry.
    fn translate(&self, source: &Contents, name: &str, version: &Version) -> Result<Version, RegistryError> {
        let mut copy = version.clone();
        for (reference, used) in copy.definition.references.iter_mut().zip(version.definition.uses(name)) {
            let Some(number) = self.numbers.get(&used) else {
                let reason = format!(
                    "references version {} of {}, which the source lacks\n  merge a complete export",
                    used.1, used.0
                );
                return Err(refusal(name, version, &reason));
            };
            if *number != used.1 && !resolves_alike((source, used.clone()), (&self.merged, used)) {
                reference.version = *number;
                // A GUID covers the references, so the registry computes a new one.
                copy.guid = None;
            }
        }
        let Some(holder) = self.holders.get(&id_key(name, version)) else { return Ok(copy) };
        if !resolves_alike((source, (name.to_owned(), version.version)), (&self.merged, holder.clone())) {
            let reason = format!(
                "has id {}, which belongs to a different schema here: version {} of {}\n  \
                 to merge the rest, remove that version from an export of the source; \
                 to keep both schemas, import into a separate context with --context NAME",
                version.id, holder.1, holder.0
            );
            return Err(refusal(name, version, &reason));
        }
        let held = self.version(&holder.0, holder.1).clone();
        Ok(Version { version: version.version, deleted: version.deleted, ..held })
    }

    /// Adds `copy` to its subject unless the subject has its id. Returns the number of the version with that id.
    fn place(
        &mut self,
        source: &Contents,
        target: &Contents,
        name: &str,
        mut copy: Version,
        has_diverged: bool,
    ) -> Result<i32, RegistryError> {
        let subject = self.merged.subjects.get_mut(name).expect("all subjects have been added");
        let occupant = subject.version(copy.version).map(|it| it.id);
        let conflicts = has_diverged || occupant.is_some_and(|id| id != copy.id);
        copy.deleted |= conflicts;
        let same_id = subject.versions.iter_mut().filter(|it| it.id == copy.id);
        if let Some(existing) = same_id.max_by_key(|it| (it.version == copy.version, !it.deleted)) {
            // A version is registered live and deleted later, so an interrupted merge may owe the deletion.
            let is_owed = conflicts && !existing.deleted && is_interrupted(source, target, name);
            if is_owed
                && (existing.version == copy.version || existing.version > highest(&source.subjects[name]))
            {
                existing.deleted = true;
                self.writes.push((name.to_owned(), existing.version));
            }
            let is_registered_again = existing.deleted && !copy.deleted && occupant.is_none();
            if !is_registered_again {
                return Ok(existing.version);
            }
        }
        if occupant.is_some() {
            // Skipping the source's numbers lets its other versions keep theirs, and their referrers keep their GUIDs.
            let next = highest(subject).max(highest(&source.subjects[name])).checked_add(1);
            copy.version =
                next.ok_or_else(|| refusal(name, &copy, "needs a new number, but none is left"))?;
        }
        let number = copy.version;
        self.holders.entry(id_key(name, &copy)).or_insert_with(|| (name.to_owned(), number));
        self.writes.push((name.to_owned(), number));
        subject.versions.insert(subject.versions.partition_point(|it| it.version < number), copy);
        Ok(number)
    }

    /// A registry refuses to delete a version that a live one references.
    fn keep_referenced_versions_live(&mut self) {
        let written = BTreeSet::from_iter(&self.writes);
        let live = references_first(&self.merged).into_iter().filter(|(_, it)| !it.deleted);
        let mut pending = Vec::from_iter(live.flat_map(|(name, it)| it.definition.uses(name)));
        while let Some(key) = pending.pop() {
            if written.contains(&key)
                && let Some(subject) = self.merged.subjects.get_mut(&key.0)
                && let Some(version) =
                    subject.versions.iter_mut().find(|it| it.version == key.1 && it.deleted)
            {
                version.deleted = false;
                pending.extend(version.definition.uses(&key.0));
                self.kept_live.insert(key);
            }
        }
    }
}

/// Orders the versions so that each follows its references, even if an earlier merge has given those higher numbers.
fn placement_order(source: &Contents) -> Vec<(&str, &Version)> {
    let mut order = Vec::new();
    let mut pending = references_first(source);
    let mut listed = BTreeSet::new();
    loop {
        let before = order.len();
        order.extend(pending.extract_if(.., |(name, it)| {
            it.definition.uses(name).iter().all(|used| listed.contains(used))
                && listed.insert(((*name).to_owned(), it.version))
        }));
        if order.len() == before {
            order.extend(pending);
            return order;
        }
    }
}

fn refusal(name: &str, version: &Version, reason: &str) -> RegistryError {
    RegistryError::Invalid(format!("version {} of {name} {reason}", version.version))
}

fn id_key(name: &str, version: &Version) -> (String, i32) {
    (subject::split(name).0.to_owned(), version.id)
}

fn highest(subject: &Subject) -> i32 {
    subject.versions.last().map_or(0, |it| it.version)
}

/// Whether an import has opened the subject in the target, and has not closed it.
fn is_interrupted(source: &Contents, target: &Contents, name: &str) -> bool {
    let is_open = |contents: &Contents| {
        contents.settings(name).is_some_and(|it| it.mode.as_deref() == Some(IMPORT) && !it.inherits(MODE))
    };
    is_open(target) && !is_open(source)
}

/// Returns `target` with the settings of the contexts and subjects that only `source` has.
fn with_new_scopes(source: &Contents, target: &Contents) -> Contents {
    let mut merged = target.clone();
    merged.max_ids.clone_from(&source.max_ids);
    for (prefix, settings) in &source.contexts {
        merged.contexts.entry(prefix.clone()).or_insert_with(|| settings.clone());
    }
    for (name, original) in &source.subjects {
        let subject = merged.subjects.entry(name.clone()).or_default();
        if subject.versions.is_empty() {
            subject.settings.clone_from(&original.settings);
        } else if is_interrupted(source, target, name) {
            subject.settings.mode = None;
        }
    }
    merged
}

/// Returns the number of the target's first version that does not belong to the subject's history in the source.
fn fork(source: &Contents, target: &Contents, name: &str) -> Option<i32> {
    let original = &source.subjects[name];
    let is_foreign = |local: &&Version| {
        let key = (name.to_owned(), local.version);
        if original.version(local.version).is_some() {
            !resolves_alike((source, key.clone()), (target, key))
        } else {
            !local.deleted && original.versions.iter().all(|it| it.id != local.id)
        }
    };
    target.subjects.get(name)?.versions.iter().find(is_foreign).map(|it| it.version)
}

/// Whether two versions exist and are the same schema, wherever their registries keep the schemas that they reference.
pub(in crate::import) fn resolves_alike(
    one: (&Contents, VersionKey),
    other: (&Contents, VersionKey),
) -> bool {
    let names = |it: &Definition| Vec::from_iter(it.references.iter().map(|used| used.name.clone()));
    let mut seen = BTreeSet::new();
    let mut pending = vec![(one.1, other.1)];
    while let Some((left, right)) = pending.pop() {
        let definitions = one.0.definition(&left.0, left.1).zip(other.0.definition(&right.0, right.1));
        let Some((first, second)) = definitions else { return false };
        let relinked = Definition { references: second.references.clone(), ..first.clone() };
        if names(first) != names(second) || !is_identical(&right.0, (other.0, &relinked), (other.0, second)) {
            return false;
        }
        let references = first.uses(&left.0).into_iter().zip(second.uses(&right.0));
        pending.extend(references.filter(|pair| seen.insert(pair.clone())));
    }
    true
}

//! Plans the steps that synchronize a target with a source. The plan depends only on their contents, so an interrupted
//! import can resume without a checkpoint.

use super::contents::{Contents, GLOBAL_CONTEXT, Subject};
use super::settings::{MODE, NO_SETTINGS};
use crate::{Config, Definition, Version, subject};
use highwater_codec::ReferenceResolver;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const IMPORT: &str = "IMPORT";
const READONLY_OVERRIDE: &str = "READONLY_OVERRIDE";

/// One change of the target. A scope is a subject, a context, or empty for the whole registry.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step<'a> {
    /// Sets the mode `IMPORT`, which a later step replaces.
    Open(&'a str),
    /// Removes an alias, which would redirect versions to another subject. A later step restores it.
    Unalias(&'a str),
    Register(&'a str, &'a Version),
    Delete(&'a str, i32),
    Config(&'a str, Option<Config>),
    Mode(&'a str, Option<&'a str>),
}

#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    pub(super) steps: Vec<Step<'a>>,
    /// Subjects that conflict with the target, each with the reason. No step touches them.
    pub(super) conflicts: BTreeMap<&'a str, String>,
}

impl<'a> Plan<'a> {
    pub(super) fn of(source: &'a Contents, target: &'a Contents) -> Self {
        Self::in_order(source, target, references_first(source))
    }

    /// Plans only the source's versions in `order`, where each must follow those that it references.
    pub(super) fn in_order(
        source: &'a Contents,
        target: &'a Contents,
        order: Vec<(&'a str, &'a Version)>,
    ) -> Self {
        let mut plan = Self { steps: Vec::new(), conflicts: conflicts(source, target) };
        plan.add_versions(order, target);
        plan.add_settings(source, target);
        plan
    }

    /// Registers what is missing, references first. Deletes in the opposite order, because a schema in use cannot be
    /// deleted.
    fn add_versions(&mut self, order: Vec<(&'a str, &'a Version)>, target: &'a Contents) {
        let mut to_delete: Vec<(&str, &Version)> = Vec::new();
        for (name, version) in order {
            if self.conflicts.contains_key(name) {
                continue;
            }
            let present = target.subjects.get(name);
            let is_live = match present.and_then(|subject| subject.version(version.version)) {
                Some(existing) if existing.deleted == version.deleted => continue,
                Some(existing) => !existing.deleted,
                // A registry may drop a deleted version when its schema comes back as a later one.
                None if version.deleted && present.is_some_and(|it| has_later_duplicate(it, version)) => {
                    continue;
                }
                None => false,
            };
            if !is_live {
                // While an earlier version with this id is live, the registry would return it and add nothing.
                let earlier = to_delete.iter().position(|(of, old)| old.id == version.id && *of == name);
                if let Some(index) = earlier {
                    self.steps.push(Step::Delete(name, to_delete.remove(index).1.version));
                }
                self.steps.push(Step::Register(name, version));
            }
            if version.deleted {
                to_delete.push((name, version));
            }
        }
        self.steps.extend(to_delete.into_iter().rev().map(|(name, it)| Step::Delete(name, it.version)));
    }

    /// Prepends the steps that make the target writable, and appends those that apply the source's settings.
    fn add_settings(&mut self, source: &'a Contents, target: &'a Contents) {
        let mut imported = BTreeSet::new();
        let mut changed = BTreeSet::new();
        for step in &self.steps {
            match step {
                Step::Register(name, _) => imported.insert(*name),
                Step::Delete(name, _) => changed.insert(*name),
                _ => unreachable!("so far the plan has only versions"),
            };
        }
        let subjects = source.subjects.iter().filter(|(name, _)| !self.conflicts.contains_key(name.as_str()));
        let subjects = subjects.map(|(name, subject)| (name.as_str(), &subject.settings));
        let contexts = source.contexts.iter().map(|(prefix, settings)| (prefix.as_str(), settings));
        let contexts = contexts.filter(|(prefix, _)| *prefix != GLOBAL_CONTEXT);
        let global = ("", source.global.as_ref().unwrap_or(&NO_SETTINGS));
        // An older target would take the global context for an ordinary one.
        let widest = source.contexts.get(GLOBAL_CONTEXT).zip(target.contexts.get(GLOBAL_CONTEXT));
        let changes_inherited = widest.is_some_and(|(desired, present)| {
            desired.config != present.config || (desired.mode.is_some() && desired.mode != present.mode)
        });
        let widest = widest.map(|(desired, _)| (GLOBAL_CONTEXT, desired));

        let (mut opening, mut closing) = (Vec::new(), Vec::new());
        // Wider scopes come later, because their modes may forbid all other steps.
        for (scope, desired) in subjects.chain(contexts).chain([global]).chain(widest) {
            let is_subject = !subject::split(scope).1.is_empty();
            let present = target.settings(scope).unwrap_or(&NO_SETTINGS);
            let is_exact = desired.inherited.is_some() && target.reports_inherited();
            // A context also reports inherited values, which become stale once the global context changes.
            let certain = if changes_inherited && !is_subject && !is_exact { &NO_SETTINGS } else { present };
            let has_inherited = |name: &str| is_exact && present.inherits(name);
            let wants_inherited = |name: &str| {
                is_exact
                    && (source.is_inherited_by_copy(scope, name)
                        || (desired == present && desired.inherits(name)))
            };
            let has_version_steps = imported.contains(scope) || changed.contains(scope);
            let mut old = certain.own_config(has_inherited);
            if has_version_steps && present.alias().is_some() {
                opening.push(Step::Unalias(scope));
                old.extend(no_alias());
            }
            let configs = config_steps(scope, desired.own_config(wants_inherited), &old);
            let has_changes = !configs.is_empty() || has_version_steps;
            let are_others_changed = !opening.is_empty() || !closing.is_empty();
            let blocks_others = matches!(scope, "" | GLOBAL_CONTEXT)
                && present.mode.as_deref() == Some(READONLY_OVERRIDE)
                && are_others_changed;
            let is_opened =
                imported.contains(scope) || (has_changes && is_read_only(target, scope)) || blocks_others;
            if is_opened {
                opening.push(Step::Open(scope));
            }
            closing.extend(configs);
            let old_mode = if has_inherited(MODE) { None } else { certain.mode.as_deref() };
            // If the source reports no mode for a context or the registry, the target keeps its own.
            let keeps_mode = desired.mode.is_none() && !is_subject;
            let (chosen, is_inherited) =
                if keeps_mode { (present, present.inherits(MODE)) } else { (desired, wants_inherited(MODE)) };
            let mode = if is_inherited { None } else { chosen.mode.as_deref() };
            if is_opened || (!keeps_mode && mode != old_mode) {
                closing.push(Step::Mode(scope, mode));
            }
        }
        opening.reverse();
        self.steps.splice(..0, opening);
        self.steps.extend(closing);
    }
}

/// Returns the setting that removes an alias. It is an empty string, because older registries ignore null.
pub(super) fn no_alias() -> Config {
    Config::from_iter([("alias".to_owned(), "".into())])
}

fn config_steps<'a>(scope: &'a str, new: Config, old: &Config) -> Vec<Step<'a>> {
    let mut steps = Vec::new();
    // Registries add defaults to a context's reported settings, so remove extra settings only from subjects.
    let has_surplus = !subject::split(scope).1.is_empty() && old.keys().any(|name| !new.contains_key(name));
    if has_surplus {
        steps.push(Step::Config(scope, None));
    }
    let differs = new.iter().any(|(name, value)| old.get(name).unwrap_or(&serde_json::Value::Null) != value);
    if differs || (has_surplus && !new.is_empty()) {
        steps.push(Step::Config(scope, Some(new)));
    }
    steps
}

fn is_read_only(target: &Contents, scope: &str) -> bool {
    let mut inherited = [scope, subject::split(scope).0, "", GLOBAL_CONTEXT].into_iter();
    let mode = inherited.find_map(|scope| target.settings(scope)?.mode.as_deref());
    mode.is_some_and(|mode| mode.starts_with("READONLY"))
}

fn has_later_duplicate(subject: &Subject, version: &Version) -> bool {
    subject.versions.iter().any(|other| other.id == version.id && other.version > version.version)
}

/// Returns the target's subjects that conflict with the source, each with the reason.
fn conflicts<'a>(source: &'a Contents, target: &Contents) -> BTreeMap<&'a str, String> {
    let mut conflicts = BTreeMap::new();
    let mut differing = BTreeSet::new();
    for (name, desired) in references_first(source) {
        let Some(present) = target.subjects.get(name) else { continue };
        if present.versions.is_empty()
            && let Some(alias) = present.settings.alias()
            && source.subjects[name].settings.alias() != Some(alias)
        {
            conflicts.insert(
                name,
                format!("it is an alias of {alias} here: remove that with DELETE /config/{name}"),
            );
        }
        let Version { version, id, .. } = *desired;
        let Some(existing) = present.version(version) else { continue };
        let reason = if existing.id != id {
            let is_same = is_same_schema(name, (source, &desired.definition), (target, &existing.definition));
            let schemas = if is_same { "" } else { ", where it is another schema" };
            format!("version {version} has id {} here, and id {id} in the source{schemas}", existing.id)
        } else if !is_same_schema(name, (source, &desired.definition), (target, &existing.definition)) {
            format!("version {version} (id {id}) is another schema here than in the source")
        } else if let Some((used, _)) =
            desired.definition.uses(name).iter().find(|used| differing.contains(*used))
        {
            format!("version {version} uses {used}, which differs from the source's")
        } else {
            continue;
        };
        differing.insert((name.to_owned(), version));
        conflicts.entry(name).or_insert(reason);
    }
    conflicts
}

/// Whether two definitions are equivalent. Registries format schemas differently, so unequal texts are normalized
/// first.
pub(super) fn is_same_schema(
    name: &str,
    one: (&Contents, &Definition),
    other: (&Contents, &Definition),
) -> bool {
    let [first, second] = [one.1, other.1];
    if first.type_name() != second.type_name() || first.uses(name) != second.uses(name) {
        return false;
    }
    if first.schema == second.schema {
        return true;
    }
    let [first, second] = [one, other].map(|(contents, definition)| {
        let mut resolver = ReferenceResolver::new(name, definition.clone());
        while let Some(reference) = resolver.next_reference() {
            let referenced = contents.definition(&reference.subject, reference.version)?.clone();
            resolver.add(reference, referenced).ok()?;
        }
        resolver.parse().ok()?.normalized().ok()
    });
    first.zip(second).is_some_and(|(first, second)| first.text() == second.text())
}

/// Sorts all versions topologically: each follows its references and the earlier versions of its subject.
pub(super) fn references_first(contents: &Contents) -> Vec<(&str, &Version)> {
    let position_of = |subject: &str, number: i32| {
        let (name, subject) = contents.subjects.get_key_value(subject)?;
        let index = subject.versions.binary_search_by_key(&number, |it| it.version).ok();
        // A reference to version -1 means the latest.
        let index = if number == -1 { subject.versions.len().checked_sub(1) } else { index };
        Some((name.as_str(), index?))
    };
    let mut order = Vec::new();
    let mut seen = BTreeSet::new();
    let all = contents
        .subjects
        .iter()
        .flat_map(|(name, it)| (0..it.versions.len()).map(move |index| (name.as_str(), index)));
    // Use an explicit stack, because recursion along a long chain of versions could overflow the thread's.
    let mut stack: Vec<_> = all.rev().map(|position| (position, false)).collect();
    while let Some(((name, index), are_dependencies_listed)) = stack.pop() {
        let version = &contents.subjects[name].versions[index];
        if are_dependencies_listed {
            order.push((name, version));
        } else if seen.insert((name, index)) {
            stack.push(((name, index), true));
            let uses = version.definition.uses(name);
            let used = uses.iter().filter_map(|(subject, number)| position_of(subject, *number));
            let previous = index.checked_sub(1).map(|index| (name, index));
            stack.extend(used.chain(previous).map(|position| (position, false)));
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const READWRITE: &str = "READWRITE";

    fn contents(mode: &str, subjects: &Value) -> Contents {
        let file = json!({ "format": 1, "global": { "mode": mode }, "contexts": {}, "subjects": subjects });
        Contents::from_json(&file.to_string()).unwrap()
    }

    fn version(version: i32, id: i32, deleted: bool, uses: &[(&str, i32)]) -> Value {
        let uses = uses
            .iter()
            .map(|(subject, version)| json!({ "name": subject, "subject": subject, "version": version }));
        json!({ "version": version, "id": id, "deleted": deleted, "schema": "\"int\"", "references": Vec::from_iter(uses) })
    }

    fn steps(source: &Contents, target: &Contents) -> String {
        let plan = Plan::of(source, target);
        let steps = plan.steps.iter().map(|step| match step {
            Step::Open(scope) => format!("open {scope}"),
            Step::Unalias(name) => format!("unalias {name}"),
            Step::Register(name, it) => format!("add {name}{}", it.version),
            Step::Delete(name, number) => format!("delete {name}{number}"),
            Step::Config(scope, config) => format!("config {scope} {}", json!(config)),
            Step::Mode(scope, mode) => format!("mode {scope} {}", mode.unwrap_or("none")),
        });
        Vec::from_iter(steps).join(", ")
    }

    #[test]
    fn references_are_registered_first_and_deleted_last() {
        let source = contents(
            READWRITE,
            &json!({
                "a": { "versions": [version(1, 9, true, &[("z", 2)])] },
                "z": { "versions": [version(1, 1, false, &[]), version(2, 2, true, &[])] },
            }),
        );
        assert_eq!(
            steps(&source, &contents(READWRITE, &json!({}))),
            "open z, open a, add z1, add z2, add a1, delete a1, delete z2, mode a none, mode z none"
        );
        assert_eq!(steps(&source, &source), "");
    }

    #[test]
    fn an_interrupted_import_resumes() {
        let source = contents(READWRITE, &json!({ "a": { "versions": [version(1, 1, true, &[])] } }));
        let target =
            contents(READWRITE, &json!({ "a": { "mode": IMPORT, "versions": [version(1, 1, false, &[])] } }));
        assert_eq!(steps(&source, &target), "delete a1, mode a none");
    }

    #[test]
    fn a_schema_that_came_back_is_deleted_before_it_is_registered_again() {
        let both = json!({ "a": { "versions": [version(1, 1, true, &[]), version(2, 1, false, &[])] } });
        let source = contents(READWRITE, &both);
        assert_eq!(
            steps(&source, &contents(READWRITE, &json!({}))),
            "open a, add a1, delete a1, add a2, mode a none"
        );
        let target = contents(READWRITE, &json!({ "a": { "versions": [version(2, 1, false, &[])] } }));
        assert_eq!(steps(&source, &target), "");
    }

    #[test]
    fn a_target_that_takes_no_writes_is_opened_and_closed_again() {
        let versions = [version(1, 1, false, &[])];
        let changed = json!({ "a": { "config": { "compatibilityLevel": "FULL" }, "versions": versions } });
        let plain = json!({ "a": { "versions": versions } });
        assert_eq!(
            steps(&contents(READONLY_OVERRIDE, &changed), &contents(READONLY_OVERRIDE, &plain)),
            r#"open , open a, config a {"compatibilityLevel":"FULL"}, mode a none, mode  READONLY_OVERRIDE"#
        );
        assert_eq!(steps(&contents(READWRITE, &plain), &contents(READWRITE, &changed)), "config a null");
    }

    #[test]
    fn a_subject_with_other_schemas_is_left_alone_however_the_same_ones_are_spelt() {
        let with = |id: i32, text: &str| {
            contents(READWRITE, &json!({ "a": { "versions": [{ "version": 1, "id": id, "schema": text }] } }))
        };
        let source = with(1, r#"{ "type": "int" }"#);
        for (target, is_conflict) in
            [(with(1, "\"int\""), false), (with(1, "\"long\""), true), (with(2, "\"int\""), true)]
        {
            let plan = Plan::of(&source, &target);
            assert_eq!((plan.conflicts.contains_key("a"), plan.steps.len()), (is_conflict, 0));
        }
    }
}

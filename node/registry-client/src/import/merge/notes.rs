//! Describes how a merged registry differs from its source.

use super::placement::{Placement, resolves_alike};
use crate::Version;
use crate::import::Contents;
use crate::import::settings::NO_SETTINGS;
use highwater_core::text::shell_quote;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) fn differences(source: &Contents, placement: &Placement) -> Vec<String> {
    let mut lines = Vec::new();
    for scope in source.global.iter().map(|_| "").chain(source.contexts.keys().map(String::as_str)) {
        lines.extend(describe_settings(source, &placement.merged, scope));
    }
    for (name, subject) in &source.subjects {
        lines.extend(describe_settings(source, &placement.merged, name));
        lines.extend(subject.versions.iter().flat_map(|version| describe_version(placement, name, version)));
        lines.extend(describe_latest(source, placement, name));
    }
    lines
}

fn describe_settings(source: &Contents, merged: &Contents, scope: &str) -> Vec<String> {
    let [source_values, merged_values] =
        [source, merged].map(|it| it.settings(scope).unwrap_or(&NO_SETTINGS).values());
    let scope = if scope.is_empty() { "the whole registry" } else { scope };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |name: &String| {
        let [in_target, in_source] =
            [&merged_values, &source_values].map(|it| it.get(name).map_or_else(|| "unset".to_owned(), text));
        (in_target != in_source)
            .then(|| format!("{scope}: {name} stays {in_target}, but is {in_source} in the source"))
    };
    BTreeSet::from_iter(merged_values.keys().chain(source_values.keys()))
        .into_iter()
        .filter_map(line)
        .collect()
}

fn copy_of<'a>(placement: &'a Placement, name: &str, original: &Version) -> &'a Version {
    placement.version(name, placement.numbers[&(name.to_owned(), original.version)])
}

fn describe_version(placement: &Placement, name: &str, original: &Version) -> Vec<String> {
    let copy = copy_of(placement, name, original);
    let [in_target, in_source] = [copy, original]
        .map(|it| format!("{} version {}", if it.deleted { "soft-deleted" } else { "live" }, it.version));
    let mut lines = Vec::new();
    if in_target != in_source {
        lines.push(format!("{name}: id {} is {in_target} here, and {in_source} in the source", copy.id));
    }
    if placement.kept_live.contains(&(name.to_owned(), copy.version)) {
        let is_latest = latest(&placement.merged, name) == Some(copy);
        lines.push(format!(
            "{name}: warning: version {} {}, because a live schema references it",
            copy.version,
            if is_latest { "stays live and becomes the latest version" } else { "stays live" }
        ));
    }
    if let Some(guid) = &original.guid
        && copy.guid != original.guid
    {
        lines.push(format!(
            "{name}: warning: id {} has another GUID here. Records that carry the id are not affected, but those \
             that carry the GUID {guid} may be unreadable or decoded with the wrong schema",
            copy.id
        ));
    }
    lines
}

fn latest<'a>(contents: &'a Contents, name: &str) -> Option<&'a Version> {
    contents.subjects[name].versions.iter().rfind(|it| !it.deleted)
}

fn describe_latest(source: &Contents, placement: &Placement, name: &str) -> Option<String> {
    let copy = copy_of(placement, name, latest(source, name)?);
    let at = |version: &Version| (&placement.merged, (name.to_owned(), version.version));
    if latest(&placement.merged, name).is_some_and(|it| resolves_alike(at(it), at(copy))) {
        return None;
    }
    let subject = shell_quote(name);
    let number = copy.version;
    if !copy.deleted {
        return Some(format!(
            "{name}: the source's latest schema is version {number}, and newer versions follow it here"
        ));
    }
    let mut flags = vec![format!("--from-version {number}")];
    let mut first = Vec::new();
    for (it, (used, version)) in copy.definition.references.iter().zip(copy.definition.uses(name)) {
        // A new version may reference only live versions.
        if placement.version(&used, version).deleted {
            first
                .push(format!("first register version {version} of {used} again with --from-version, then "));
            flags.push(format!("--reference {}", shell_quote(&format!("{}={}", it.name, it.subject))));
        }
    }
    Some(format!(
        "{name}: to make the source's latest schema the latest here, {}run \
         `highwater schema register {subject} {}` against this registry",
        first.concat(),
        flags.join(" ")
    ))
}

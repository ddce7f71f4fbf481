//! Makes the id of a source version resolve in a target that has given the version's number to another id.

use super::Contents;
use super::pass::{Effect, guid_of, is_identical};
use super::plan::{IMPORT, references_first};
use crate::{Definition, Deleted, Registry, RegistryError, Version, subject};
use highwater_schema::frame::SchemaId;
use std::collections::BTreeSet;

/// The prefix of the deleted subjects that each hold the id of a source version whose number is taken in the target.
const ID_SUBJECT_PREFIX: &str = "__highwater_mirror_id_";

/// Treats a version as copied if both registries have registered the same schema under its number, each with its
/// own id. Records carry both ids, so `desired` adopts the target's id only once the source's id resolves too.
pub(super) async fn adopt_identical_versions(
    target: &Registry,
    desired: &mut Contents,
    present: &Contents,
    effect: Effect,
) -> Result<(), RegistryError> {
    let mut identical = BTreeSet::new();
    for (name, version) in references_first(desired) {
        let Some(local) = present.subjects.get(name).and_then(|it| it.version(version.version)) else {
            continue;
        };
        let has_same_references = version.definition.uses(name).iter().all(|used| identical.contains(used));
        let is_same =
            |other: &Definition| is_identical(name, (&*desired, &version.definition), (present, other));
        if has_same_references
            && is_same(&local.definition)
            && (local.id == version.id || try_preserve_id(target, name, version, &is_same, effect).await?)
        {
            identical.insert((name.to_owned(), version.version));
        }
    }
    for (name, subject) in &mut desired.subjects {
        for version in &mut subject.versions {
            if let Some(local) = present.subjects.get(name).and_then(|it| it.version(version.version))
                && local.id != version.id
                && identical.contains(&(name.clone(), version.version))
            {
                *version = Version { deleted: version.deleted, ..local.clone() };
            }
        }
    }
    Ok(())
}

/// Imports the id of a source version. Returns whether its id and GUID then denote its schema in the target.
async fn try_preserve_id(
    target: &Registry,
    name: &str,
    version: &Version,
    is_same: &(dyn Fn(&Definition) -> bool + Sync),
    effect: Effect,
) -> Result<bool, RegistryError> {
    if effect == Effect::Write {
        try_import_id(target, name, version).await?;
    }
    let by_id = target.find_schema(subject::split(name).0, SchemaId::Id(version.id)).await?;
    let would_be_added = effect == Effect::Preview && by_id.is_none();
    if !by_id.map_or(would_be_added, |it| is_same(&it.definition)) {
        return Ok(false);
    }
    let Some(guid) = guid_of(version) else { return Ok(true) };
    Ok(target.find_schema("", guid).await?.map_or(would_be_added, |it| is_same(&it.definition)))
}

/// Imports the id of a version of the subject `name`, unless the target has that id or rejects it.
pub(super) async fn try_import_id(
    target: &Registry,
    name: &str,
    version: &Version,
) -> Result<(), RegistryError> {
    let context = subject::split(name).0;
    if target.find_schema(context, SchemaId::Id(version.id)).await?.is_some() {
        return Ok(());
    }
    try_import_deleted(target, &id_subject(name, version), version, None).await
}

/// Saves the id of a version that the target has in the subject `name`, so that it resolves after a permanent deletion.
pub(super) async fn try_save_id(
    target: &Registry,
    name: &str,
    version: &Version,
) -> Result<(), RegistryError> {
    let holder = id_subject(name, version);
    if !target.versions(&holder, Deleted::Included).await?.is_empty() {
        return Ok(());
    }
    try_import_deleted(target, &holder, version, None).await
}

fn id_subject(name: &str, version: &Version) -> String {
    format!("{}{ID_SUBJECT_PREFIX}{}", subject::split(name).0, version.id)
}

/// Adds a soft-deleted version to the subject `name` unless the target rejects it, and leaves the subject in `mode`.
pub(super) async fn try_import_deleted(
    target: &Registry,
    name: &str,
    version: &Version,
    mode: Option<&str>,
) -> Result<(), RegistryError> {
    let imported = async {
        target.set_mode(name, Some(IMPORT)).await?;
        target.import_version(name, version).await?;
        target.delete(name, Some(version.version)).await
    };
    let imported = imported.await;
    match target.set_mode(name, mode).await.and(imported) {
        Err(error) if error.affects_all_requests() => Err(error),
        _ => Ok(()),
    }
}

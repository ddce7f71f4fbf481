//! Imports the schemas of a restored topic, which come from a backup instead of a running registry.

use super::merge::resolves_alike;
use super::plan::references_first;
use super::{Contents, Import};
use crate::{Config, Definition, Reference, Registry, RegistryError, Version, in_parallel, subject};
use highwater_core::coordinator::schemas::{ExportedVersion, HELPER_SUBJECT_PREFIX};
use highwater_schema::format_guid;
use highwater_schema::frame::SchemaId;

/// Returns whether `registry` has the schema of each of `versions` under the same id.
pub async fn has_schemas(registry: &Registry, versions: &[ExportedVersion]) -> Result<bool, RegistryError> {
    let lookups = versions.iter().map(|version| has_schema(registry, version));
    Ok(!in_parallel(lookups.collect()).await?.contains(&false))
}

async fn has_schema(registry: &Registry, version: &ExportedVersion) -> Result<bool, RegistryError> {
    let name = version.subject.to_string();
    let found = registry.find_schema(subject::split(&name).0, SchemaId::Id(version.id)).await?;
    Ok(found.is_some_and(|found| found.guid == Some(format_guid(&version.schema.guid))))
}

impl Import {
    /// Returns the contents that add `versions` to the target. The versions must be ordered by subject and number.
    ///
    /// A subject that the target has keeps its settings and deletions, unless it is deleted entirely.
    pub async fn additions(&self, versions: &[ExportedVersion]) -> Result<Contents, RegistryError> {
        let all = with_merged_references(&self.target, to_contents(versions)).await?;
        let mut present = Contents::read_target(&self.target, &all, &self.present).await?;
        present.subjects.retain(|_, subject| subject.versions.iter().any(|version| !version.deleted));
        Ok(all.with_overrides_from(&present))
    }
}

/// A restore redirects a conflicting reference to a helper subject, whereas a merge renumbers it. An id has only one
/// definition, so such a version adopts the target's if both resolve to the same schema.
async fn with_merged_references(target: &Registry, restored: Contents) -> Result<Contents, RegistryError> {
    let is_helper = |name: &str| subject::split(name).1.starts_with(HELPER_SUBJECT_PREFIX);
    let is_redirected = |it: &Version| it.definition.references.iter().any(|used| is_helper(&used.subject));
    if !restored.subjects.values().flat_map(|it| &it.versions).any(is_redirected) {
        return Ok(restored);
    }
    let present = Contents::read(target, &Contents::default(), &|_, _| {}).await?;
    let holders = references_first(&present);
    let mut adopted = restored.clone();
    for (name, entry) in &mut adopted.subjects {
        let context = subject::split(name).0;
        for version in entry.versions.iter_mut().filter(|it| is_redirected(it)) {
            if let Some(&(holder, held)) =
                holders.iter().find(|(holder, it)| it.id == version.id && subject::split(holder).0 == context)
                && resolves_alike(
                    (&restored, (name.clone(), version.version)),
                    (&present, (holder.to_owned(), held.version)),
                )
            {
                *version = Version { version: version.version, deleted: version.deleted, ..held.clone() };
            }
        }
    }
    Ok(adopted)
}

fn to_contents(versions: &[ExportedVersion]) -> Contents {
    let mut contents = Contents::default();
    for ExportedVersion { subject, number, id, is_deleted, schema, level } in versions {
        let parse = |json: &Option<String>| serde_json::from_str(json.as_ref()?).ok();
        let references = schema.references.iter().map(|reference| Reference {
            name: reference.name.clone(),
            subject: reference.subject.clone(),
            version: reference.version,
        });
        let definition = Definition {
            schema_type: Some(schema.kind.clone()),
            schema: schema.text.clone(),
            references: references.collect(),
            metadata: parse(&schema.metadata),
            rule_set: parse(&schema.rule_set),
        };
        let entry = contents.subjects.entry(subject.to_string()).or_default();
        entry.settings.config =
            level.map(|level| Config::from_iter([("compatibilityLevel".to_owned(), level.name().into())]));
        entry.versions.push(Version {
            version: *number,
            id: *id,
            guid: Some(format_guid(&schema.guid)),
            deleted: *is_deleted,
            definition,
        });
    }
    contents
}

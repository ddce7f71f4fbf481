//! Imports the schemas of a restored topic, which come from a backup instead of a running registry.

use super::{Contents, Import};
use crate::{Config, Definition, Reference, Registry, RegistryError, Version, in_parallel, subject};
use highwater_core::coordinator::schemas::ExportedVersion;
use highwater_schema::format_guid;
use highwater_schema::frame::SchemaId;
use std::collections::BTreeSet;

/// Returns whether `registry` has the schema of each of `versions` under the same id.
pub async fn has_schemas(registry: &Registry, versions: &[ExportedVersion]) -> Result<bool, RegistryError> {
    let lookups = versions.iter().map(|version| has_schema(registry, version));
    Ok(!in_parallel(lookups.collect()).await?.contains(&false))
}

async fn has_schema(registry: &Registry, version: &ExportedVersion) -> Result<bool, RegistryError> {
    let name = version.subject.to_string();
    let found = registry.meaning(subject::split(&name).0, SchemaId::Id(version.id)).await?;
    Ok(found.is_some_and(|found| found.guid == Some(format_guid(&version.schema.guid))))
}

impl Import {
    /// Returns the contents that add `versions` to the target. The versions must be ordered by subject and number.
    ///
    /// A subject that the target has keeps its settings and deletions, unless it is deleted entirely. If it has other
    /// schemas under the same version numbers, it receives only the versions that records need to decode.
    pub async fn additions(&self, versions: &[ExportedVersion]) -> Result<Contents, RegistryError> {
        let all = to_contents(versions.iter());
        let mut present = Contents::read_target(&self.target, &all, &self.present).await?;
        let referenced: BTreeSet<(String, i32)> = all
            .subjects
            .iter()
            .flat_map(|(name, subject)| {
                subject.versions.iter().flat_map(|version| version.definition.uses(name))
            })
            .collect();
        let has_diverged = |name: &String| {
            let present = present.subjects.get(name).into_iter().flat_map(|subject| &subject.versions);
            present
                .filter_map(|own| Some((own.id, all.subjects[name].version(own.version)?.id)))
                .any(|(own, saved)| own != saved)
        };
        let mut needed = Vec::new();
        for version in versions {
            let name = version.subject.to_string();
            if !has_diverged(&name)
                || referenced.contains(&(name, version.number))
                || !has_schema(&self.target, version).await?
            {
                needed.push(version);
            }
        }
        present.subjects.retain(|_, subject| subject.versions.iter().any(|version| !version.deleted));
        Ok(to_contents(needed.into_iter()).yielding_to(&present))
    }
}

fn to_contents<'a>(versions: impl Iterator<Item = &'a ExportedVersion>) -> Contents {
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

//! Imports the schemas of a restored topic, which come from a backup instead of a running registry.

use super::contents::GLOBAL_CONTEXT;
use super::merge::resolves_alike;
use super::plan::{Plan, Step, references_first};
use super::settings::Settings;
use super::{Contents, Import};
use crate::routes::scoped;
use crate::{Config, Definition, Reference, Registry, RegistryError, Version, in_parallel, subject};
use highwater_core::coordinator::schemas::{
    ExportedVersion, HELPER_SUBJECT_PREFIX, RegistryMode, SubjectSettings,
};
use highwater_schema::format_guid;
use highwater_schema::frame::SchemaId;
use std::collections::{BTreeMap, BTreeSet};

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
        let mut all = with_merged_references(&self.target, to_contents(versions)).await?;
        self.keep_protection(&mut all, versions).await?;
        let mut present = Contents::read_target(&self.target, &all, &self.present).await?;
        present.subjects.retain(|_, subject| subject.versions.iter().any(|version| !version.deleted));
        Ok(all.with_overrides_from(&present))
    }

    /// Gives each live subject its read-only mode, and its inherited level if it would inherit another in the target.
    async fn keep_protection(
        &self,
        contents: &mut Contents,
        versions: &[ExportedVersion],
    ) -> Result<(), RegistryError> {
        let live = versions.iter().filter(|version| !version.is_deleted);
        let live = BTreeMap::from_iter(live.map(|version| (version.subject.to_string(), version)));
        for (name, entry) in &mut contents.subjects {
            let Some(version) = live.get(name) else { continue };
            entry.settings.mode =
                version.mode.filter(|mode| mode.is_read_only()).map(|mode| mode.name().to_owned());
            // Query the context's level, because an interrupted run may already have set the subject's.
            let inherited = self.target.level(subject::split(name).0).await?;
            if let Some(level) = version.effective_level.filter(|level| level.name() != inherited.name()) {
                entry.settings.config =
                    to_config(&SubjectSettings { level: Some(level), ..version.settings.clone() });
            }
        }
        Ok(())
    }

    /// Returns the context whose mode forbids adding `versions`. An empty name means the whole registry.
    pub async fn read_only_scope(
        &self,
        versions: &[ExportedVersion],
    ) -> Result<Option<String>, RegistryError> {
        let desired = self.additions(versions).await?;
        let present = Contents::read_target(&self.target, &desired, &self.present).await?;
        let changed =
            BTreeSet::from_iter(Plan::of(&desired, &present).steps.iter().filter_map(|step| match step {
                Step::Register(name, _) => Some(*name),
                _ => None,
            }));
        for name in changed {
            let context = subject::split(name).0;
            let shared: Settings =
                self.target.get(scoped("/mode", context) + "?defaultToGlobal=true").await?;
            let has_mode =
                |settings: &Settings, mode: RegistryMode| settings.mode.as_deref() == Some(mode.name());
            let is_exempt = present.settings(name).is_some_and(|own| has_mode(own, RegistryMode::ReadWrite));
            if has_mode(&shared, RegistryMode::ReadOnlyOverride)
                || (has_mode(&shared, RegistryMode::ReadOnly) && !is_exempt)
            {
                let is_global = present
                    .settings(GLOBAL_CONTEXT)
                    .is_some_and(|it| has_mode(it, RegistryMode::ReadOnlyOverride));
                return Ok(Some(if is_global { GLOBAL_CONTEXT } else { context }.to_owned()));
            }
        }
        Ok(None)
    }
}

/// Omits an alias, which the restore reports instead: the subject that it names may be absent or unrelated here.
fn to_config(settings: &SubjectSettings) -> Option<Config> {
    let others = settings.others.iter().filter(|(name, _)| *name != SubjectSettings::ALIAS);
    let mut config = Config::from_iter(
        others.filter_map(|(name, json)| Some((name.clone(), serde_json::from_str(json).ok()?))),
    );
    config.extend(settings.level.map(|level| ("compatibilityLevel".to_owned(), level.name().into())));
    (!config.is_empty()).then_some(config)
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
    for ExportedVersion { subject, number, id, is_deleted, schema, settings, .. } in versions {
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
        entry.settings.config = to_config(settings);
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

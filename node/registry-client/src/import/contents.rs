//! A snapshot of a registry, which `highwater schema export` writes and an import compares.

use super::gap::is_floor;
use super::plan::IMPORT;
use super::settings::Settings;
use crate::{Definition, Deleted, Registry, RegistryError, Version, in_parallel, subject};
use highwater_cluster_client::CliError;
use highwater_schema::frame::SchemaId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The format version of serialized [`Contents`].
const FORMAT: u32 = 1;
/// The context whose settings all others inherit. No registry lists it, and older ones do not support it.
pub(super) const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";

/// A registry's schemas and settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Contents {
    format: u32,
    /// The registry-wide settings. With `None`, an import leaves the target's settings unchanged.
    pub(super) global: Option<Settings>,
    /// The settings of each context, by prefix, such as `:.test:`.
    pub(super) contexts: BTreeMap<String, Settings>,
    pub(super) subjects: BTreeMap<String, Subject>,
    /// The highest id that a context has assigned, by its prefix, if that schema is deleted permanently or hidden from
    /// the user. Records may still carry it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) max_ids: BTreeMap<String, i32>,
    /// Whether the registry has reported that it hides subjects from the user who read it.
    #[serde(skip)]
    has_hidden_subjects: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Subject {
    #[serde(flatten)]
    pub(super) settings: Settings,
    /// Sorted by version number.
    pub(super) versions: Vec<Version>,
}

impl Subject {
    pub(super) fn version(&self, number: i32) -> Option<&Version> {
        let index = self.versions.binary_search_by_key(&number, |it| it.version).ok()?;
        Some(&self.versions[index])
    }
}

impl Default for Contents {
    fn default() -> Self {
        Self {
            format: FORMAT,
            global: None,
            contexts: BTreeMap::new(),
            subjects: BTreeMap::new(),
            max_ids: BTreeMap::new(),
            has_hidden_subjects: false,
        }
    }
}

impl Contents {
    /// Reads a whole registry, reusing the versions in the earlier snapshot `known`.
    ///
    /// `progress` receives the number of subjects read and the total.
    pub async fn read(
        registry: &Registry,
        known: &Self,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<Self, RegistryError> {
        let names = registry.subjects(Deleted::Included).await?;
        let mut contents = Self::read_subjects(registry, &names, known, progress).await?;
        contents.has_hidden_subjects = registry.has_hidden_subjects().await? == Some(true);
        let mut highest_ids = contents.highest_ids();
        for context in registry.max_ids().await?.into_keys() {
            highest_ids.entry(context).or_default();
        }
        for (context, highest) in highest_ids {
            let max = registry.max_id(&context, highest).await.unwrap_or(highest);
            // No record carries the id that ends a gap. An id that still resolves was registered after the subjects
            // were read.
            if max > highest
                && !is_floor(max)
                && registry.find_schema(&context, SchemaId::Id(max)).await?.is_none()
            {
                contents.max_ids.insert(context, max);
            }
        }
        Ok(contents)
    }

    /// Whether the registry is known to have subjects that this snapshot lacks, because the user may not describe them.
    pub const fn has_hidden_subjects(&self) -> bool {
        self.has_hidden_subjects
    }

    /// Reads the part of `target` that an import of `source` can affect.
    pub(super) async fn read_target(
        target: &Registry,
        source: &Self,
        known: &Self,
    ) -> Result<Self, RegistryError> {
        let mut names = target.subjects(Deleted::Included).await?;
        names.retain(|name| source.subjects.contains_key(name));
        let mut present = Self::read_subjects(target, &names, known, &|_, _| {}).await?;
        // Subject listings omit aliases without versions.
        let absent =
            Vec::from_iter(source.subjects.keys().filter(|name| !present.subjects.contains_key(*name)));
        let mut reads = Vec::new();
        for name in &absent {
            reads.push(async move {
                match target.config(name).await {
                    // The error recurs when the import writes the subject, which then reports it.
                    Err(error) if !error.affects_all_requests() => Ok(None),
                    response => response,
                }
            });
        }
        let configs = in_parallel(reads).await?;
        for (name, config) in absent.into_iter().zip(configs) {
            let settings = Settings { config, ..Settings::default() };
            if settings.alias().is_some() {
                present.subjects.insert(name.clone(), Subject { settings, versions: Vec::new() });
            }
        }
        Ok(present)
    }

    async fn read_subjects(
        registry: &Registry,
        names: &[String],
        known: &Self,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<Self, RegistryError> {
        const SUBJECTS_PER_REPORT: usize = 64;
        let mut contents = Self { global: Some(Settings::read(registry, "").await?), ..Self::default() };
        for context in registry.contexts().await? {
            let settings = Settings::read(registry, &context).await?;
            contents.contexts.insert(context, settings);
        }
        match Settings::read(registry, GLOBAL_CONTEXT).await {
            Ok(settings) if settings != Settings::default() => {
                contents.contexts.insert(GLOBAL_CONTEXT.to_owned(), settings);
            }
            Err(error) if error.affects_all_requests() => return Err(error),
            _ => {}
        }
        for chunk in names.chunks(SUBJECTS_PER_REPORT) {
            let mut reads = Vec::new();
            for name in chunk {
                reads.push(read_subject(registry, name, known.subjects.get(name)));
            }
            contents.subjects.extend(chunk.iter().cloned().zip(in_parallel(reads).await?));
            progress(contents.subjects.len(), names.len());
        }
        // Drop the subjects that were permanently deleted since the listing.
        contents.subjects.retain(|_, subject| !subject.versions.is_empty());
        Ok(contents)
    }

    /// Reads what [`Contents::to_json`] has written.
    pub fn from_json(text: &str) -> Result<Self, CliError> {
        let no_export = |error: serde_json::Error| {
            CliError::usage(format!("it is not a file of `highwater schema export`: {error}"))
                .with_source(error)
        };
        let mut contents: Self = serde_json::from_str(text).map_err(no_export)?;
        if contents.format != FORMAT {
            return Err(CliError::usage(format!(
                "it has format {}, and this release reads format {FORMAT}",
                contents.format
            )));
        }
        for (name, subject) in &mut contents.subjects {
            subject.versions.sort_by_key(|it| it.version);
            if let Some(duplicates) =
                subject.versions.windows(2).find(|pair| pair[0].version == pair[1].version)
            {
                return Err(CliError::usage(format!(
                    "it has version {} of {name} twice",
                    duplicates[0].version
                )));
            }
        }
        Ok(contents)
    }

    /// One JSON document with a line for each field, so that two exports can be compared.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("it has only text as keys")
    }

    /// Returns the number of subjects.
    pub fn subject_count(&self) -> usize {
        self.subjects.len()
    }

    /// Returns the number of versions, including soft-deleted ones.
    pub fn version_count(&self) -> usize {
        self.subjects.values().map(|subject| subject.versions.len()).sum()
    }

    /// Returns the subjects that the snapshot references but does not contain.
    pub fn missing_subjects(&self) -> BTreeSet<String> {
        let uses = self
            .subjects
            .iter()
            .flat_map(|(name, it)| it.versions.iter().flat_map(|it| it.definition.uses(name)));
        uses.map(|(used, _)| used).filter(|used| !self.subjects.contains_key(used)).collect()
    }

    /// The mode of the whole registry.
    pub fn mode(&self) -> Option<&str> {
        self.global.as_ref()?.mode.as_deref()
    }

    /// Moves all subjects into a separate context, such as `:.old:`, where their ids cannot collide with others.
    pub fn into_context(self, prefix: &str) -> Result<Self, CliError> {
        assert!(subject::split(prefix) == (prefix, "") && !prefix.is_empty(), "{prefix} is no context");
        if let Some(name) = self.subjects.keys().find(|name| !subject::split(name).0.is_empty()) {
            return Err(CliError::new(format!(
                "the source has contexts of its own, as in {name}, and their ids would meet"
            )));
        }
        let mut moved = Self::default();
        moved.max_ids.extend(self.max_ids.get("").map(|max| (prefix.to_owned(), *max)));
        moved.contexts.insert(prefix.to_owned(), self.global.unwrap_or_default());
        for (name, mut subject) in self.subjects {
            for reference in subject.versions.iter_mut().flat_map(|it| &mut it.definition.references) {
                reference.subject = subject::split(&reference.subject).1.to_owned();
            }
            moved.subjects.insert(format!("{prefix}{name}"), subject);
        }
        Ok(moved)
    }

    /// Adds the versions that only `before` has as soft-deleted versions, because an import never deletes permanently.
    /// A missing subject stays as it was while the registry hides subjects, because it may be one of them.
    pub(super) fn retain_purged(&mut self, before: &Self) {
        for (name, old) in &before.subjects {
            if self.has_hidden_subjects && !self.subjects.contains_key(name) {
                self.subjects.insert(name.clone(), old.clone());
                continue;
            }
            let subject = self.subjects.entry(name.clone()).or_default();
            let vanished = old.versions.iter().filter(|it| subject.version(it.version).is_none());
            let vanished: Vec<_> = vanished.map(|it| Version { deleted: true, ..it.clone() }).collect();
            subject.versions.extend(vanished);
            subject.versions.sort_by_key(|it| it.version);
        }
    }

    /// The highest id of each context's versions, by its prefix. The default context is always there, with 0 if it is
    /// empty.
    pub(super) fn highest_ids(&self) -> BTreeMap<String, i32> {
        let mut ids = BTreeMap::from([(String::new(), 0)]);
        for (name, subject) in &self.subjects {
            let highest = ids.entry(subject::split(name).0.to_owned()).or_default();
            *highest = subject.versions.iter().map(|version| version.id).fold(*highest, i32::max);
        }
        ids
    }

    /// Clears the modes of the registry and its contexts, so that a target keeps its own.
    pub(super) fn without_shared_modes(mut self) -> Self {
        for settings in self.global.iter_mut().chain(self.contexts.values_mut()) {
            settings.mode = None;
        }
        self
    }

    /// Omits the settings of the registry and of the contexts that `target` has, so that an import leaves them unchanged.
    pub(super) fn omit_shared_settings(&mut self, target: &Self) {
        self.global = None;
        self.contexts.retain(|prefix, _| !target.contexts.contains_key(prefix));
    }

    /// Adopts the settings and deletions of `target`, so that an import only adds what the target lacks.
    pub(super) fn with_overrides_from(mut self, target: &Self) -> Self {
        self.omit_shared_settings(target);
        for (name, subject) in &mut self.subjects {
            let Some(present) = target.subjects.get(name).filter(|it| !it.versions.is_empty()) else {
                continue;
            };
            // The mode `IMPORT` means that an import was interrupted before it copied the settings.
            if present.settings.mode.as_deref() != Some(IMPORT) {
                subject.settings.clone_from(&present.settings);
            }
            for version in &mut subject.versions {
                version.deleted = present.version(version.version).map_or(version.deleted, |it| it.deleted);
            }
        }
        self
    }

    pub(super) fn definition(&self, subject: &str, version: i32) -> Option<&Definition> {
        Some(&self.subjects.get(subject)?.version(version)?.definition)
    }
}

/// A subject that has become an alias keeps its versions, and records carry their ids.
async fn versions_behind_alias(registry: &Registry, name: &str) -> Result<Vec<Version>, RegistryError> {
    let all = registry.own_versions(name, Deleted::Included).await?;
    let live = registry.own_versions(name, Deleted::Hidden).await?;
    Ok(all.into_values().map(|it| Version { deleted: !live.contains_key(&it.version), ..it }).collect())
}

async fn read_subject(
    registry: &Registry,
    name: &str,
    known: Option<&Subject>,
) -> Result<Subject, RegistryError> {
    let settings = Settings::read(registry, name).await?;
    if settings.alias().is_some() {
        return Ok(Subject { settings, versions: versions_behind_alias(registry, name).await? });
    }
    // In this order, a version that is registered meanwhile does not look deleted.
    let numbers = registry.versions(name, Deleted::Included).await?;
    let live = registry.versions(name, Deleted::Hidden).await?;
    let mut known = known;
    let mut is_known_confirmed = false;
    let mut versions = Vec::new();
    for number in numbers.into_iter().rev() {
        let cached = known.and_then(|known| known.version(number));
        let version = match cached {
            Some(version) if is_known_confirmed => version.clone(),
            _ => match registry.version(name, Some(number), Deleted::Included).await {
                Err(error) if error.is_not_found() => continue,
                fetched => fetched?,
            },
        };
        // A permanently deleted subject restarts at version 1, so validate the cache by refetching its newest version.
        match cached {
            Some(cached) if cached.id == version.id && cached.definition == version.definition => {
                is_known_confirmed = true;
            }
            Some(_) => known = None,
            None => {}
        }
        versions.push(Version { deleted: live.binary_search(&number).is_err(), ..version });
    }
    versions.reverse();
    Ok(Subject { settings, versions })
}

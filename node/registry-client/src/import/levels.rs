//! Decides which compatibility levels a mirror's import may write. [`CopiedLevels`] tells the target's own changes from
//! the levels that mirrors have copied.

use super::contents::{GLOBAL_CONTEXT, Subject};
use super::plan::IMPORT;
use super::settings::{NO_SETTINGS, Settings};
use super::{Contents, Import};
use crate::{RegistryError, subject};
use highwater_mirror_link::schemas::{
    CopiedLevels, GlobalSettingDifference, LevelDifference, LevelDifferenceCause, ScopeLevel,
};
use std::collections::{BTreeMap, BTreeSet};

const LEVEL: &str = "compatibilityLevel";

/// The settings of the scopes whose level was changed in the target, and is therefore kept.
pub(super) type LocalLevels = BTreeMap<String, Settings>;

impl Import {
    /// Changes `permitted` so that it keeps the levels that the target has set itself, and returns those.
    pub(super) async fn keep_local_levels(
        &self,
        copied: &CopiedLevels,
        permitted: &mut Contents,
    ) -> Result<LocalLevels, RegistryError> {
        let mut kept = LocalLevels::new();
        if let Some((source, local)) = permitted.global.as_ref().zip(self.present.global.as_ref())
            && copied.is_changed_locally("", level(local), level(source))
        {
            kept.insert(String::new(), local.clone());
            self.pin_global_level(permitted);
            permitted.global = None;
        }
        let subjects = permitted.subjects.iter_mut().map(|(name, subject)| (name, &mut subject.settings));
        for (scope, settings) in subjects.chain(&mut permitted.contexts) {
            if !self.controls_settings(scope) {
                continue;
            }
            let local = match self.present.settings(scope) {
                Some(local) => local.clone(),
                None if level(settings) == ScopeLevel::Unset => continue,
                // A subject can have a level before its first version, but no listing shows it.
                None => match Settings::read(&self.target, scope).await {
                    Err(error) if !error.affects_all_requests() => continue,
                    response => response?,
                },
            };
            let is_awaiting_settings = level(&local).own().is_none() && self.is_awaiting_import(scope);
            if !is_awaiting_settings && copied.is_changed_locally(scope, level(&local), level(settings)) {
                set_level(settings, level(&local));
                kept.insert(scope.clone(), local);
            }
        }
        Ok(kept)
    }

    /// Whether the import writes the source's settings to a scope of the permitted contents.
    fn controls_settings(&self, scope: &str) -> bool {
        let is_context = subject::split(scope).1.is_empty();
        let is_new = |it: &Subject| it.versions.is_empty() || is_importing(&it.settings);
        is_context || self.is_following(scope) || self.present.subjects.get(scope).is_none_or(is_new)
    }

    /// Whether a scope lacks its settings because it is missing, deleted, or only partly imported.
    fn is_awaiting_import(&self, scope: &str) -> bool {
        match self.present.subjects.get(scope) {
            Some(local) => local.versions.iter().all(|it| it.deleted) || is_importing(&local.settings),
            None => !self.present.contexts.contains_key(scope),
        }
    }

    /// Gives the source's global level to the copied subjects that would otherwise inherit the target's.
    pub(super) fn pin_global_level(&self, permitted: &mut Contents) {
        let Some(global) = global_level(&self.desired) else { return };
        if !self.has_other_global_level() {
            return;
        }
        for (name, subject) in &mut permitted.subjects {
            let is_copied = self.is_following(name) || !self.present.subjects.contains_key(name);
            if is_copied && level(&subject.settings).own().is_none() && subject::split(name).0.is_empty() {
                set_level(&mut subject.settings, ScopeLevel::Own(global));
            }
        }
    }

    pub(super) fn has_other_global_level(&self) -> bool {
        global_level(&self.desired) != global_level(&self.present)
    }

    /// Returns the level that each scope has from the source after `permitted` was imported. Omits the scopes that
    /// have another level, so that their entries in the history stay.
    pub(super) fn copied_levels(
        &self,
        permitted: &Contents,
        kept: &LocalLevels,
        failed: &BTreeMap<String, String>,
    ) -> Vec<(String, Option<String>)> {
        let scopes =
            permitted.subjects.keys().chain(permitted.contexts.keys()).map(String::as_str).chain([""]);
        let levels = scopes.filter(|scope| !kept.contains_key(*scope)).filter_map(|scope| {
            let copied = if self.controls_settings(scope) && !failed.contains_key(scope) {
                let written = level(permitted.settings(scope)?).reported();
                if permitted.is_inherited_by_copy(scope, LEVEL) { None } else { written }
            } else {
                let local = level(self.present.settings(scope)?).own();
                (local == level(self.desired.settings(scope)?).own()).then_some(local)?
            };
            Some((scope.to_owned(), copied.map(str::to_owned)))
        });
        levels.collect()
    }

    /// Returns the `kept` levels that differ in effect from the source's, and the leftovers of a complete rollback.
    pub(super) fn level_differences(
        &self,
        kept: &LocalLevels,
        has_own_subjects: bool,
    ) -> Vec<LevelDifference> {
        let mut differences = self.leftover_levels(has_own_subjects);
        differences.extend(kept.iter().filter_map(|(scope, local)| {
            let source_level = effective_level(&self.desired, scope)?;
            let local_level = level(local).reported().or_else(|| effective_level(&self.present, scope))?;
            (local_level != source_level).then(|| LevelDifference {
                scope: scope.clone(),
                topic: self.topics.topic_of_subject(subject::split(scope).1).map(str::to_owned),
                source_level: source_level.to_owned(),
                cause: LevelDifferenceCause::LocalChange(local_level.to_owned()),
            })
        }));
        differences
    }

    /// Reads the target's global settings again, and returns those that differ from the source's, except for the level.
    pub(super) async fn global_setting_differences(
        &self,
    ) -> Result<Vec<GlobalSettingDifference>, RegistryError> {
        let Some(source) = &self.desired.global else { return Ok(Vec::new()) };
        let target = Settings::read(&self.target, "").await?;
        // A flag that is off has the same effect as none.
        let value = |settings: &Settings, name: &str| {
            settings.config.as_ref()?.get(name).filter(|value| **value != false).map(ToString::to_string)
        };
        let names = source.config.iter().chain(&target.config).flat_map(|config| config.keys());
        let differences = BTreeSet::from_iter(names.filter(|name| *name != LEVEL)).into_iter().map(|name| {
            GlobalSettingDifference {
                name: name.clone(),
                target: value(&target, name),
                source: value(source, name),
            }
        });
        Ok(differences.filter(|it| it.target != it.source).collect())
    }

    /// Returns the global level and those of shared subjects, where they differ after a complete rollback. The
    /// target's own subjects keep the global level from following, but they may be a trial's too.
    fn leftover_levels(&self, has_own_subjects: bool) -> Vec<LevelDifference> {
        let Self { desired, present, topics, .. } = self;
        let may_be_from_trial =
            topics.is_rolled_back() || (has_own_subjects && topics.may_have_leftover_subjects());
        let global = may_be_from_trial.then_some("");
        let shared =
            present.subjects.keys().filter(|name| topics.is_subject_left_by_rollback(subject::split(name).1));
        let differences = global.into_iter().chain(shared.map(String::as_str)).filter_map(|scope| {
            desired.settings(scope)?;
            let source_level = effective_level(desired, scope)?;
            // A subject without a level is correct once its wider scope is, which has a finding of its own.
            let inherited = || effective_level(desired, subject::split(scope).0);
            let local_level =
                level(present.settings(scope).unwrap_or(&NO_SETTINGS)).reported().or_else(inherited);
            (local_level != Some(source_level)).then(|| LevelDifference {
                scope: scope.to_owned(),
                topic: None,
                source_level: source_level.to_owned(),
                cause: LevelDifferenceCause::Rollback,
            })
        });
        differences.collect()
    }
}

fn is_importing(settings: &Settings) -> bool {
    settings.mode.as_deref() == Some(IMPORT)
}

fn level(settings: &Settings) -> ScopeLevel<'_> {
    match settings.config.as_ref().and_then(|config| config.get(LEVEL)?.as_str()) {
        None => ScopeLevel::Unset,
        Some(level) if settings.inherits(LEVEL) => ScopeLevel::Inherited(level),
        Some(level) => ScopeLevel::Own(level),
    }
}

fn set_level(settings: &mut Settings, level: ScopeLevel<'_>) {
    let mut config = settings.config.take().unwrap_or_default();
    config.remove(LEVEL);
    config.extend(level.reported().map(|level| (LEVEL.to_owned(), level.into())));
    settings.config = (!config.is_empty()).then_some(config);
    if let Some(inherited) = &mut settings.inherited {
        inherited.remove(LEVEL);
        inherited.extend(matches!(level, ScopeLevel::Inherited(_)).then(|| LEVEL.to_owned()));
    }
}

fn global_level(contents: &Contents) -> Option<&str> {
    level(contents.global.as_ref()?).reported()
}

/// Returns the level that applies in `scope`: its own, or else that of the nearest wider scope.
fn effective_level<'a>(contents: &'a Contents, scope: &str) -> Option<&'a str> {
    let mut scopes = [scope, subject::split(scope).0, GLOBAL_CONTEXT, ""].into_iter();
    scopes.find_map(|scope| level(contents.settings(scope)?).reported())
}

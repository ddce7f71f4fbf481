//! The settings and mode of one scope: a subject, a context, or the whole registry. A registry reports inherited values
//! along with the scope's overrides, and a copy must preserve the distinction.

use super::contents::{Contents, GLOBAL_CONTEXT};
use crate::routes::{self, optional, scoped};
use crate::{Config, Registry, RegistryError, subject};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const MODE: &str = "mode";
pub(super) const NO_SETTINGS: Settings = Settings { config: None, mode: None, inherited: None };

/// The configuration and mode that a registry reports for a scope.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) config: Option<Config>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) mode: Option<String>,
    /// The names of the inherited values. Only Highwater reports them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) inherited: Option<BTreeSet<String>>,
}

impl Settings {
    pub(super) async fn read(registry: &Registry, scope: &str) -> Result<Self, RegistryError> {
        #[derive(Deserialize)]
        struct SettingsResponse {
            inherited: Option<Vec<String>>,
            #[serde(flatten)]
            values: Config,
        }
        // Otherwise Confluent's registry shows its built-in default, whatever the global context has.
        let in_force = if scope.is_empty() { "&defaultToGlobal=true" } else { "" };
        let target = |route| format!("{}?listInherited=true{in_force}", scoped(route, scope));
        let mut config: Option<SettingsResponse> = optional(registry.get(target("/config")).await)?;
        let mut mode: Option<SettingsResponse> = optional(registry.get(target("/mode")).await)?;
        let mut inherited: Option<BTreeSet<String>> = None;
        for response in config.iter_mut().chain(&mut mode) {
            response.values.retain(|_, value| !value.is_null());
            if let Some(names) = response.inherited.take() {
                inherited.get_or_insert_default().extend(names);
            }
        }
        Ok(Self {
            config: config.map(|it| it.values),
            mode: mode.and_then(|it| Some(it.values.get(MODE)?.as_str()?.to_owned())),
            inherited,
        })
    }

    pub(super) fn alias(&self) -> Option<&str> {
        routes::alias(self.config.as_ref())
    }

    pub(super) fn inherits(&self, name: &str) -> bool {
        self.inherited.as_ref().is_some_and(|names| names.contains(name))
    }

    /// Returns the configuration with the mode as an additional entry.
    pub(super) fn values(&self) -> Config {
        let mut values = self.config.clone().unwrap_or_default();
        values.extend(self.mode.as_deref().map(|mode| (MODE.to_owned(), mode.into())));
        values
    }

    /// Returns the configuration with null for each inherited value. Sending null clears an override.
    pub(super) fn own_config(&self, is_inherited: impl Fn(&str) -> bool) -> Config {
        let own = |(name, value): (&String, &Value)| {
            (name.clone(), if is_inherited(name) { Value::Null } else { value.clone() })
        };
        self.config.iter().flatten().map(own).collect()
    }
}

impl Contents {
    pub(super) fn settings(&self, scope: &str) -> Option<&Settings> {
        if scope.is_empty() {
            return self.global.as_ref();
        }
        self.contexts.get(scope).or_else(|| self.subjects.get(scope).map(|subject| &subject.settings))
    }

    pub(super) fn reports_inherited(&self) -> bool {
        self.global.as_ref().is_some_and(|it| it.inherited.is_some())
    }

    /// Whether a copy would inherit this value. False if the parent scope is omitted, or differs because an export was
    /// edited.
    pub(super) fn is_inherited_by_copy(&self, scope: &str, name: &str) -> bool {
        let Some(settings) = self.settings(scope).filter(|it| it.inherits(name)) else { return false };
        let value = |scope: &str| self.settings(scope)?.values().remove(name);
        let wider = match subject::split(scope) {
            (GLOBAL_CONTEXT, _) => Some(Value::from(if name == MODE { "READWRITE" } else { "BACKWARD" })),
            (_, "") => value(GLOBAL_CONTEXT),
            (context, _) => value(context).or_else(|| value(GLOBAL_CONTEXT)),
        };
        wider.is_some() && wider == settings.values().remove(name)
    }
}

/// Describes each value of a scope that differs between target and source, and the import's effect on it.
pub(super) fn differences(scope: &str, desired: &Settings, present: &Settings) -> Vec<String> {
    let [new, old] = [desired, present].map(Settings::values);
    let is_subject = !subject::split(scope).1.is_empty();
    let scope_name = if scope.is_empty() { "the whole registry" } else { scope };
    let text = |value: Option<&Value>| match value {
        None => "not set".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    let line = |name: &String| {
        let [before, after] = [&old, &new].map(|values| text(values.get(name)));
        if is_subject || new.contains_key(name) {
            format!("{name} of {scope_name}: {before} -> {after}")
        } else {
            format!("{name} of {scope_name} stays {before}, although the source has not set it")
        }
    };
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    names.into_iter().filter(|name| old.get(*name) != new.get(*name)).map(line).collect()
}

//! The routes of Confluent's REST API that commands and the web UI use.

use crate::registry::PARALLEL_MAX;
use crate::{Definition, Registry, RegistryError, Version, subject};
use futures_util::future::join_all;
use highwater_schema::CompatibilityLevel;
use highwater_schema::frame::SchemaId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Page size for listing subjects. Confluent's registry silently truncates longer lists.
const PAGE_SUBJECTS: usize = 10_000;
/// The longest cluster id that is accepted from a registry, because a mirror stores it in the metadata.
const CLUSTER_ID_BYTES_MAX: usize = 255;

/// The settings of a subject, a context or a registry, as `GET /config` names them.
pub type Config = serde_json::Map<String, Value>;

/// Whether a query includes soft-deleted subjects and versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    Included,
    /// The query omits them.
    Hidden,
}

/// A subject and version under which a schema is registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectVersion {
    pub subject: String,
    pub version: i32,
}

/// A schema that was found by its id or GUID.
#[derive(Deserialize)]
pub(crate) struct SchemaResponse {
    /// One subject that has the schema. It determines the context of the references.
    #[serde(default)]
    pub(crate) subject: Option<String>,
    #[serde(default)]
    pub(crate) guid: Option<String>,
    #[serde(flatten)]
    pub(crate) definition: Definition,
}

/// The traces that permanent deletions have left of a subject and an id.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaUsage {
    /// Whether all versions with the id were permanently deleted.
    pub(crate) is_id_retired: bool,
    /// The highest version number that the subject has had, or 0 if it has no versions now.
    pub(crate) max_version: i32,
    /// The subject's versions with the id that were permanently deleted while the id remained in use.
    #[serde(default)]
    pub(crate) purged_versions: Vec<i32>,
}

impl Deleted {
    const fn query(self) -> &'static str {
        match self {
            Self::Included => "deleted=true",
            Self::Hidden => "deleted=false",
        }
    }
}

/// Runs calls with bounded concurrency and returns their results in order. Stops at the first failure.
pub async fn in_parallel<T>(
    calls: Vec<impl Future<Output = Result<T, RegistryError>>>,
) -> Result<Vec<T>, RegistryError> {
    let mut results = Vec::with_capacity(calls.len());
    let mut calls = calls.into_iter();
    while calls.len() > 0 {
        let chunk: Vec<_> = calls.by_ref().take(PARALLEL_MAX).collect();
        for result in join_all(chunk).await {
            results.push(result?);
        }
    }
    Ok(results)
}

pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// `/config` or `/mode`, for a subject or a context. The empty scope is the whole registry.
pub(crate) fn scoped(route: &str, scope: &str) -> String {
    if scope.is_empty() { route.to_owned() } else { format!("{route}/{}", escaped(scope)) }
}

fn body(definition: &Definition) -> Value {
    serde_json::to_value(definition).expect("a definition has only text as keys")
}

/// Returns the alias target in a subject's configuration, if any.
pub(crate) fn alias(config: Option<&Config>) -> Option<&str> {
    config?.get("alias")?.as_str().filter(|alias| !alias.is_empty())
}

/// Maps a 404 to `None`.
pub(crate) fn optional<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}

/// Reading subjects and schemas.
impl Registry {
    /// Returns the id of the Kafka cluster that stores the schemas, or `None` if the response names none.
    pub(crate) async fn cluster_id(&self) -> Result<Option<String>, RegistryError> {
        let metadata: Value = self.get("/v1/metadata/id".to_owned()).await?;
        let id = metadata.pointer("/scope/clusters/kafka-cluster").and_then(Value::as_str);
        Ok(id.filter(|id| (1..=CLUSTER_ID_BYTES_MAX).contains(&id.len())).map(str::to_owned))
    }

    /// The prefixes of all contexts but the default one, such as `:.test:`.
    pub async fn contexts(&self) -> Result<Vec<String>, RegistryError> {
        let names: Option<Vec<String>> = optional(self.get("/contexts".to_owned()).await)?;
        let prefixes = names.into_iter().flatten().map(|name| subject::prefix_of_context(&name));
        Ok(prefixes.filter(|prefix| !prefix.is_empty()).collect())
    }

    /// The subjects of all contexts, by name.
    pub async fn subjects(&self, deleted: Deleted) -> Result<Vec<String>, RegistryError> {
        let mut names = BTreeSet::new();
        loop {
            let known = names.len();
            let page: Vec<String> = self
                .get(format!("/subjects?{}&offset={known}&limit={PAGE_SUBJECTS}", deleted.query()))
                .await?;
            let is_full = page.len() == PAGE_SUBJECTS;
            names.extend(page);
            // A registry without pagination returns the same list again.
            if !is_full || names.len() == known {
                return Ok(names.into_iter().collect());
            }
        }
    }

    /// Whether there is any subject at all.
    pub async fn has_subjects(&self) -> Result<bool, RegistryError> {
        let first: Vec<String> = self.get("/subjects?deleted=true&limit=1".to_owned()).await?;
        Ok(!first.is_empty())
    }

    /// Looks up an id in `context`, or a GUID in any context. Some registries reject unknown ids with a status other
    /// than 404.
    pub(crate) async fn find_schema(
        &self,
        context: &str,
        name: SchemaId,
    ) -> Result<Option<SchemaResponse>, RegistryError> {
        let target = match name {
            SchemaId::Guid(_) => format!("/schemas/guids/{name}"),
            SchemaId::Id(id) if context.is_empty() => format!("/schemas/ids/{id}"),
            SchemaId::Id(id) => format!("/schemas/ids/{id}?subject={}", escaped(context)),
        };
        match self.get(target).await {
            Err(error) if error.affects_all_requests() => Err(error),
            response => Ok(response.ok()),
        }
    }

    /// Returns the highest id ever assigned in a context, if available. Confluent's registry reports it only along with
    /// an existing schema.
    pub(crate) async fn max_id(&self, context: &str, known_id: i32) -> Option<i32> {
        let scope = if context.is_empty() { String::new() } else { format!("&subject={}", escaped(context)) };
        match self.get::<Value>(format!("/schemas/ids/{known_id}?fetchMaxId=true{scope}")).await {
            Ok(found) => found["maxId"].as_i64()?.try_into().ok(),
            Err(_) => self.max_ids().await.ok()?.remove(context),
        }
    }

    /// Returns the highest assigned id of every context, by prefix. Only Highwater has this route.
    pub(crate) async fn max_ids(&self) -> Result<BTreeMap<String, i32>, RegistryError> {
        let ids: BTreeMap<String, i32> = self.get_extension("/v1/metadata/maxIds").await?.unwrap_or_default();
        Ok(ids.into_iter().map(|(name, max)| (subject::prefix_of_context(&name), max)).collect())
    }

    /// Returns the traces of permanent deletions. A registry without this route of Highwater's reports none.
    pub(crate) async fn usage(&self, subject: &str, id: i32) -> Result<SchemaUsage, RegistryError> {
        let route = format!("/v1/metadata/usage/{}/{id}", escaped(subject));
        Ok(self.get_extension(&route).await?.unwrap_or_default())
    }

    /// Whether listings omit subjects that the user may not describe. Returns `None` if the registry does not say.
    pub async fn has_hidden_subjects(&self) -> Result<Option<bool>, RegistryError> {
        self.get_extension("/v1/metadata/hasHiddenSubjects").await
    }

    /// Reads a route that only Highwater has. Returns `None` if the registry lacks or refuses the route.
    async fn get_extension<T: DeserializeOwned>(&self, route: &str) -> Result<Option<T>, RegistryError> {
        match self.get(route.to_owned()).await {
            Err(RegistryError::Refused { status: ..429 | 501, .. } | RegistryError::MalformedResponse(_)) => {
                Ok(None)
            }
            response => response.map(Some),
        }
    }

    /// A subject's own versions, by number. All routes below `/subjects` would follow its alias.
    pub(crate) async fn own_versions(
        &self,
        subject: &str,
        deleted: Deleted,
    ) -> Result<BTreeMap<i32, Version>, RegistryError> {
        /// This many schemas of the maximum size fit into one response.
        const PAGE_VERSIONS: usize = 4;
        #[derive(Deserialize)]
        struct Row {
            subject: String,
            #[serde(flatten)]
            version: Version,
        }
        let target =
            format!("/schemas?subjectPrefix={}&{}&limit={PAGE_VERSIONS}", escaped(subject), deleted.query());
        let mut versions = BTreeMap::new();
        loop {
            let known = versions.len();
            let page: Vec<Row> = self.get(format!("{target}&offset={known}")).await?;
            // The subject comes before all others that begin with its name.
            let own = page.into_iter().filter(|row| row.subject == subject);
            versions.extend(own.map(|row| (row.version.version, row.version)));
            if versions.len() == known {
                return Ok(versions);
            }
        }
    }

    /// The numbers of a subject's versions, in order; none if there is no such subject.
    pub async fn versions(&self, subject: &str, deleted: Deleted) -> Result<Vec<i32>, RegistryError> {
        let target = format!("/subjects/{}/versions?{}", escaped(subject), deleted.query());
        let mut versions: Vec<i32> = optional(self.get(target).await)?.unwrap_or_default();
        versions.sort_unstable();
        Ok(versions)
    }

    /// One version; the latest if no number is given.
    pub async fn version(
        &self,
        subject: &str,
        number: Option<i32>,
        deleted: Deleted,
    ) -> Result<Version, RegistryError> {
        let number = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        self.get(format!("/subjects/{}/versions/{number}?{}", escaped(subject), deleted.query())).await
    }

    /// The version of a subject that has this schema.
    pub async fn look_up(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
    ) -> Result<Option<Version>, RegistryError> {
        let target = format!("/subjects/{}?normalize={normalize}", escaped(subject));
        optional(self.call("POST", target, body(definition).to_string()).await)
    }

    /// Fetches a record's schema. `subject` is the topic's default subject, from which the registry derives the
    /// context.
    pub(crate) async fn record_schema(
        &self,
        name: SchemaId,
        subject: &str,
    ) -> Result<SchemaResponse, RegistryError> {
        let id = match name {
            SchemaId::Guid(_) => return self.get(format!("/schemas/guids/{name}")).await,
            SchemaId::Id(id) => id,
        };
        match self.get(format!("/schemas/ids/{id}?subject={}", escaped(subject))).await {
            // Some registries then look in that subject alone.
            Err(error) if error.is_not_found() && self.url().is_some() => {
                self.get(format!("/schemas/ids/{id}")).await
            }
            response => response,
        }
    }

    /// Returns the subjects and versions under which a record's schema is registered.
    pub async fn places(&self, name: SchemaId, subject: &str) -> Result<Vec<SubjectVersion>, RegistryError> {
        #[derive(Deserialize)]
        struct ContextId {
            context: String,
            id: i32,
        }
        let ids = match name {
            SchemaId::Id(id) => vec![(subject.to_owned(), id)],
            SchemaId::Guid(_) => {
                let ids: Vec<ContextId> = self.get(format!("/schemas/guids/{name}/ids")).await?;
                ids.into_iter().map(|it| (subject::prefix_of_context(&it.context), it.id)).collect()
            }
        };
        let mut registrations = Vec::new();
        for (scope, id) in ids {
            let scope = if scope.is_empty() { scope } else { format!("&subject={}", escaped(&scope)) };
            let found: Vec<SubjectVersion> =
                self.get(format!("/schemas/ids/{id}/versions?deleted=true{scope}")).await?;
            registrations.extend(found);
        }
        Ok(registrations)
    }

    /// Returns the registry's reasons to reject this schema as the subject's next version, or `None` if it is
    /// compatible.
    pub async fn objections(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<Option<Vec<String>>, RegistryError> {
        #[derive(Deserialize)]
        struct Verdict {
            is_compatible: bool,
            #[serde(default)]
            messages: Option<Vec<String>>,
        }
        let target = format!("/compatibility/subjects/{}/versions?verbose=true", escaped(subject));
        let verdict: Verdict = self.call("POST", target, body(definition).to_string()).await?;
        // The list ends with the old schema and the settings, which are no objections.
        let is_appendix =
            |text: &str| ["{oldSchema", "{validateFields"].iter().any(|it| text.starts_with(it));
        let messages = verdict.messages.into_iter().flatten().filter(|text| !is_appendix(text));
        Ok((!verdict.is_compatible).then(|| messages.collect()))
    }
}

/// Changing subjects.
impl Registry {
    /// Adds a version unless the subject has this schema, and returns the id.
    pub async fn register(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
    ) -> Result<i32, RegistryError> {
        self.post_version(subject, body(definition), normalize).await
    }

    /// Adds a version under its own number, id and GUID. The subject must be in the mode `IMPORT`.
    pub(crate) async fn import_version(
        &self,
        subject: &str,
        version: &Version,
    ) -> Result<i32, RegistryError> {
        let mut body = body(&version.definition);
        body["id"] = version.id.into();
        body["version"] = version.version.into();
        if let Some(guid) = &version.guid {
            let mut with_guid = body.clone();
            with_guid["guid"] = guid.as_str().into();
            match self.post_version(subject, with_guid, false).await {
                // An external registry may reject an unknown field.
                Err(RegistryError::Refused { code: 400 | 422, .. }) if self.url().is_some() => {}
                response => return response,
            }
        }
        self.post_version(subject, body, false).await
    }

    async fn post_version(&self, subject: &str, body: Value, normalize: bool) -> Result<i32, RegistryError> {
        #[derive(Deserialize)]
        struct Registered {
            id: i32,
        }
        let target = format!("/subjects/{}/versions?normalize={normalize}", escaped(subject));
        let Registered { id } = self.call("POST", target, body.to_string()).await?;
        Ok(id)
    }

    /// Soft-deletes one or all versions of a subject, and returns their numbers. Their ids still resolve.
    pub async fn delete(&self, subject: &str, version: Option<i32>) -> Result<Vec<i32>, RegistryError> {
        self.delete_with(subject, version, "").await
    }

    /// Permanently deletes versions that [`Registry::delete`] has soft-deleted.
    pub async fn purge(&self, subject: &str, version: Option<i32>) -> Result<Vec<i32>, RegistryError> {
        self.delete_with(subject, version, "?permanent=true").await
    }

    async fn delete_with(
        &self,
        subject: &str,
        version: Option<i32>,
        query: &str,
    ) -> Result<Vec<i32>, RegistryError> {
        let subject = escaped(subject);
        match version {
            None => self.call("DELETE", format!("/subjects/{subject}{query}"), String::new()).await,
            Some(version) => {
                let target = format!("/subjects/{subject}/versions/{version}{query}");
                self.exchange("DELETE", &target, String::new()).await.map(|_| vec![version])
            }
        }
    }
}

/// Levels and modes. A scope is a subject, a context such as `:.test:`, or empty for the whole registry.
impl Registry {
    /// The settings that the scope itself has.
    pub async fn config(&self, scope: &str) -> Result<Option<Config>, RegistryError> {
        let mut config: Option<Config> = optional(self.get(scoped("/config", scope)).await)?;
        if let Some(config) = &mut config {
            config.retain(|_, value| !value.is_null());
        }
        Ok(config)
    }

    /// Returns the scope's effective compatibility level, which may be inherited.
    pub async fn level(&self, scope: &str) -> Result<CompatibilityLevel, RegistryError> {
        let target = scoped("/config", scope) + "?defaultToGlobal=true";
        let config: Option<Config> = optional(self.get(target).await)?;
        let mut name = config.and_then(|mut config| config.remove("compatibilityLevel"));
        // Older registries do not know `defaultToGlobal`.
        if !name.as_ref().is_some_and(Value::is_string) {
            name = self.config("").await?.and_then(|mut config| config.remove("compatibilityLevel"));
        }
        let name = name.as_ref().and_then(Value::as_str).unwrap_or_default();
        name.parse()
            .map_err(|_| RegistryError::MalformedResponse(format!("{self} names the unknown level '{name}'")))
    }

    /// Returns the level that a subject's next version must meet. For an alias, this is the level of the alias target.
    pub async fn level_of_versions(&self, name: &str) -> Result<CompatibilityLevel, RegistryError> {
        match alias(self.config(name).await?.as_ref()) {
            Some(alias) => self.level(&subject::referenced(name, alias)).await,
            None => self.level(name).await,
        }
    }

    /// Updates the settings in `config`. `None` removes all of the scope's overrides.
    pub async fn set_config(&self, scope: &str, config: Option<&Config>) -> Result<(), RegistryError> {
        let target = scoped("/config", scope);
        let Some(config) = config else {
            return optional(self.exchange("DELETE", &target, String::new()).await).map(drop);
        };
        // The API reads the level under one name and writes it under another.
        let mut config = config.clone();
        if let Some(level) = config.remove("compatibilityLevel") {
            config.insert("compatibility".to_owned(), level);
        }
        self.exchange("PUT", &target, Value::Object(config).to_string()).await.map(drop)
    }

    /// The mode that the scope itself has.
    pub async fn mode(&self, scope: &str) -> Result<Option<String>, RegistryError> {
        #[derive(Deserialize)]
        struct Mode {
            mode: String,
        }
        let mode: Option<Mode> = optional(self.get(scoped("/mode", scope)).await)?;
        Ok(mode.map(|it| it.mode))
    }

    /// Sets a mode, or removes the scope's override. Uses `force`, without which a registry would reject `IMPORT` or
    /// drop deleted versions.
    pub async fn set_mode(&self, scope: &str, mode: Option<&str>) -> Result<(), RegistryError> {
        let target = scoped("/mode", scope);
        match mode {
            None => optional(self.exchange("DELETE", &target, String::new()).await).map(drop),
            Some(mode) => {
                let body = json!({ "mode": mode }).to_string();
                self.exchange("PUT", &(target + "?force=true"), body).await.map(drop)
            }
        }
    }
}

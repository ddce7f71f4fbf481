//! Schemas in a registry's wire format, and their conversion to a parsed [`Schema`].

use crate::{Deleted, Registry, RegistryError, subject};
use highwater_schema::{ResolvedReference, Schema, SchemaType};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Limit on a schema's transitive references. An external registry could return an endless chain.
const REFERENCES_MAX: usize = 1000;

/// A schema's text and the other fields that determine its identity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// `AVRO`, `PROTOBUF` or `JSON`. Old registries omit the field for Avro.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The schema text.
    pub schema: String,
    /// The schemas that this one references directly.
    #[serde(default, deserialize_with = "list_or_null", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Opaque metadata, forwarded unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// Opaque rules, forwarded unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

/// A reference from one schema to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The name used in the referencing schema: a type, an imported file or a `$ref`.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// The version number.
    pub version: i32,
    /// The schema id that records carry.
    pub id: i32,
    /// The schema GUID that record headers carry. Older registries have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// Whether the version is soft-deleted.
    #[serde(default, deserialize_with = "false_if_null", skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// The version's schema.
    #[serde(flatten)]
    pub definition: Definition,
}

fn list_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Reference>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn false_if_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Schemas that a registry does not have yet, by the subject and version that references give them.
pub type Unregistered = BTreeMap<(String, i32), Definition>;

/// Finds the schema of a subject and a version.
pub(crate) type Find<'a> = &'a dyn Fn(&str, i32) -> Option<&'a Definition>;

impl Definition {
    /// Returns the name of the schema type.
    pub fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    /// The subject and version of each reference, if this is a schema of `subject`.
    pub(crate) fn uses(&self, subject: &str) -> Vec<(String, i32)> {
        self.references.iter().map(|it| (subject::referenced(subject, &it.subject), it.version)).collect()
    }

    /// Parses the definition as a schema of `subject`.
    pub(crate) fn parse<'a>(&'a self, subject: &str, find: Find<'a>) -> Result<Schema, RegistryError> {
        let unknown = |_| RegistryError::Invalid(format!("schemas of type {} are unknown", self.type_name()));
        let kind: SchemaType = self.type_name().parse().map_err(unknown)?;
        let sources = self.sources(subject, find)?;
        Schema::parse(kind, &self.schema, &sources)
            .map_err(|reason| RegistryError::Invalid(reason.to_string()))
    }

    /// Returns the transitive references in dependency order.
    fn sources<'a>(
        &'a self,
        subject: &str,
        find: Find<'a>,
    ) -> Result<Vec<ResolvedReference<'a>>, RegistryError> {
        let mut sources = Vec::new();
        let mut seen = BTreeSet::new();
        let mut path = vec![(subject.to_owned(), self.references.iter(), None)];
        while let Some((parent, references, _)) = path.last_mut() {
            let Some(reference) = references.next() else {
                sources.extend(path.pop().and_then(|(_, _, source)| source));
                continue;
            };
            if !seen.insert(&reference.name) {
                continue;
            }
            let subject = subject::referenced(parent, &reference.subject);
            let Some(used) = find(&subject, reference.version) else {
                let Reference { name, version, .. } = reference;
                let reason = format!("the reference {name} is missing: {subject} has no version {version}");
                return Err(RegistryError::Invalid(reason));
            };
            let source = ResolvedReference { name: &reference.name, text: &used.schema };
            path.push((subject, used.references.iter(), Some(source)));
        }
        Ok(sources)
    }
}

impl Registry {
    /// Fetches the references of a schema of `subject`, and parses the schema.
    pub async fn parse(&self, subject: &str, definition: &Definition) -> Result<Arc<Schema>, RegistryError> {
        Ok(self.parse_with_size(subject, definition, Unregistered::new()).await?.0)
    }

    /// Like [`Registry::parse`], but also returns the total size of the parsed texts. References may also name
    /// `unregistered` schemas.
    pub async fn parse_with_size(
        &self,
        subject: &str,
        definition: &Definition,
        unregistered: Unregistered,
    ) -> Result<(Arc<Schema>, usize), RegistryError> {
        let used = self.used_by(subject, definition, unregistered).await?;
        let bytes = definition.schema.len() + used.values().map(|it| it.schema.len()).sum::<usize>();
        let subject = subject.to_owned();
        let definition = definition.clone();
        let parse =
            move || definition.parse(&subject, &|subject, version| used.get(&(subject.to_owned(), version)));
        Ok((Arc::new(self.on_thread(parse).await??), bytes))
    }

    /// Fetches the transitive references of a schema of `subject`, keyed by subject and version.
    pub(crate) async fn used_by(
        &self,
        subject: &str,
        definition: &Definition,
        mut unregistered: Unregistered,
    ) -> Result<BTreeMap<(String, i32), Definition>, RegistryError> {
        let mut used: BTreeMap<(String, i32), Definition> = BTreeMap::new();
        let mut pending = definition.uses(subject);
        while let Some(key) = pending.pop() {
            if used.contains_key(&key) {
                continue;
            }
            if used.len() == REFERENCES_MAX {
                return Err(RegistryError::Invalid(format!(
                    "it uses more than {REFERENCES_MAX} other schemas"
                )));
            }
            let found = match unregistered.remove(&key) {
                Some(given) => Ok(given),
                None => self.version(&key.0, Some(key.1), Deleted::Included).await.map(|it| it.definition),
            };
            match found {
                Ok(found) => {
                    pending.extend(found.uses(&key.0));
                    used.insert(key, found);
                }
                // `Definition::parse` reports which reference is missing.
                Err(error) if error.is_not_found() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(used)
    }
}

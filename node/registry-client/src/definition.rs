//! Schemas as a registry sends them, and the way from there to a parsed [`Schema`].

use crate::{Deleted, Registry, RegistryError, subject};
use highwater_schema::{ResolvedReference, Schema, SchemaType};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many other schemas one schema may use, directly or not. Another registry could name new ones for ever.
const USED_MAX: usize = 1000;

/// A schema's text with all that belongs to its identity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// `AVRO`, `PROTOBUF` or `JSON`. Old registries leave Avro's out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The text.
    pub schema: String,
    /// The schemas that it uses.
    #[serde(default, deserialize_with = "list_or_null", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Passed on unread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// Passed on unread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

/// Where a schema finds another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// What the text calls it: a type, an imported file or a `$ref`.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// Its number.
    pub version: i32,
    /// What records carry.
    pub id: i32,
    /// What headers carry. Older registries have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// Whether it is deleted, though not for good.
    #[serde(default, deserialize_with = "false_if_null", skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// Its schema.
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
    /// The name of its type.
    pub fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    /// The subject and version of each reference, if this is a schema of `subject`.
    pub(crate) fn uses(&self, subject: &str) -> Vec<(String, i32)> {
        self.references.iter().map(|it| (subject::referenced(subject, &it.subject), it.version)).collect()
    }

    /// Parses it as a schema of `subject`.
    pub(crate) fn parse<'a>(&'a self, subject: &str, find: Find<'a>) -> Result<Schema, RegistryError> {
        let unknown = |_| RegistryError::Invalid(format!("schemas of type {} are unknown", self.type_name()));
        let kind: SchemaType = self.type_name().parse().map_err(unknown)?;
        let sources = self.sources(subject, find)?;
        Schema::parse(kind, &self.schema, &sources).map_err(|why| RegistryError::Invalid(why.to_string()))
    }

    /// All that it uses, each behind what that one uses.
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
                let why = format!("the reference {name} is missing: {subject} has no version {version}");
                return Err(RegistryError::Invalid(why));
            };
            let source = ResolvedReference { name: &reference.name, text: &used.schema };
            path.push((subject, used.references.iter(), Some(source)));
        }
        Ok(sources)
    }
}

impl Registry {
    /// Fetches what a schema of `subject` uses, and parses it.
    pub async fn parse(&self, subject: &str, definition: &Definition) -> Result<Arc<Schema>, RegistryError> {
        Ok(self.parse_with_size(subject, definition, Unregistered::new()).await?.0)
    }

    /// The same, with the size of all texts that went into it. References may also name `unregistered` schemas.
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

    /// All that a schema of `subject` uses, directly or not, by subject and version.
    pub(crate) async fn used_by(
        &self,
        subject: &str,
        definition: &Definition,
        mut unregistered: Unregistered,
    ) -> Result<BTreeMap<(String, i32), Definition>, RegistryError> {
        let mut used: BTreeMap<(String, i32), Definition> = BTreeMap::new();
        let mut wanted = definition.uses(subject);
        while let Some(place) = wanted.pop() {
            if used.contains_key(&place) {
                continue;
            }
            if used.len() == USED_MAX {
                return Err(RegistryError::Invalid(format!("it uses more than {USED_MAX} other schemas")));
            }
            let found = match unregistered.remove(&place) {
                Some(given) => Ok(given),
                None => {
                    self.version(&place.0, Some(place.1), Deleted::Included).await.map(|it| it.definition)
                }
            };
            match found {
                Ok(found) => {
                    wanted.extend(found.uses(&place.0));
                    used.insert(place, found);
                }
                // The parser names the reference that lacks it.
                Err(error) if error.is_not_found() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(used)
    }
}

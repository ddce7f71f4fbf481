//! Schemas as a registry's REST API represents them.

use crate::subject;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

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

impl Definition {
    /// Returns the name of the schema type.
    pub fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    /// The subject and version of each reference, if this is a schema of `subject`.
    pub fn uses(&self, subject: &str) -> Vec<(String, i32)> {
        self.references.iter().map(|it| (subject::referenced(subject, &it.subject), it.version)).collect()
    }
}

//! The supported schema languages, and the resolved references that a schema is parsed with.

use std::fmt;
use std::str::FromStr;

use crate::UnknownNameError;

/// The language of a schema: the registry's `schemaType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaType {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaType {
    /// All schema types.
    pub const ALL: [SchemaType; 3] = [SchemaType::Avro, SchemaType::Protobuf, SchemaType::Json];

    /// Returns the schema type's name in the registry's REST API.
    pub fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Protobuf => "PROTOBUF",
            SchemaType::Json => "JSON",
        }
    }
}

impl fmt::Display for SchemaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for SchemaType {
    type Err = UnknownNameError;

    /// Parses a schema type's name case-insensitively.
    fn from_str(name: &str) -> Result<SchemaType, UnknownNameError> {
        let type_match =
            SchemaType::ALL.into_iter().find(|schema_type| schema_type.name().eq_ignore_ascii_case(name));
        type_match
            .ok_or_else(|| UnknownNameError::new("schema type", name, &SchemaType::ALL.map(SchemaType::name)))
    }
}

/// The name and text of a referenced schema. A slice of references must include the transitive references too,
/// each after its own dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResolvedReference<'a> {
    /// The name under which the referring schema uses the referenced schema: an Avro type name, a Protobuf
    /// import or the URL of a `$ref`.
    pub name: &'a str,
    /// The stored text of the referenced schema.
    pub text: &'a str,
}

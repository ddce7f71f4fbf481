//! The supported schema languages, and the resolved references that a schema is parsed with.

use std::fmt;
use std::str::FromStr;

use crate::UnknownName;

/// The language of a schema: the registry's `schemaType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Kind {
    /// All schema types.
    pub const ALL: [Kind; 3] = [Kind::Avro, Kind::Protobuf, Kind::Json];

    /// Returns the schema type's name in the registry's REST API.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Avro => "AVRO",
            Kind::Protobuf => "PROTOBUF",
            Kind::Json => "JSON",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Kind {
    type Err = UnknownName;

    /// Parses a schema type's name case-insensitively.
    fn from_str(name: &str) -> Result<Kind, UnknownName> {
        let found = Kind::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnknownName::new("schema type", name, &Kind::ALL.map(Kind::name)))
    }
}

/// The name and text of a referenced schema. A slice of references must include the transitive references too,
/// each after its own dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source<'a> {
    /// The name under which the referring schema uses the referenced schema: an Avro type name, a Protobuf
    /// import or the URL of a `$ref`.
    pub name: &'a str,
    /// The stored text of the referenced schema.
    pub text: &'a str,
}

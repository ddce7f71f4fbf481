//! The schema languages, and the texts that a schema refers to.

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
    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Avro, Kind::Protobuf, Kind::Json];

    /// The name in the REST API.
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

    /// Ignores case.
    fn from_str(name: &str) -> Result<Kind, UnknownName> {
        let found = Kind::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnknownName::new("schema type", name, &Kind::ALL.map(Kind::name)))
    }
}

/// A resolved reference. A slice of them holds the indirect references too, each after those that it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source<'a> {
    /// The name by which the schema refers to it: an Avro type, a Protobuf import or the URL of a `$ref`.
    pub name: &'a str,
    /// Its stored text.
    pub text: &'a str,
}

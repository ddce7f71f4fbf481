//! The values that the schema registry persists. These types are written to the log, so only add fields and
//! variants at the end.

use serde::{Deserialize, Serialize};

use crate::sorted::SortedMap;
use crate::time::Timestamp;

/// The complete content of a schema. Two registrations in one context receive the same id if their content is
/// equal, unless an import specifies another id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// The schema type, such as `AVRO`.
    pub kind: String,
    /// The schema's text, in the form in which the registry stores it.
    pub text: String,
    /// The other schemas that this schema references.
    pub references: Vec<SchemaReference>,
    /// The schema's metadata, as canonical JSON.
    pub metadata: Option<String>,
    /// The schema's rule set, as canonical JSON.
    pub rule_set: Option<String>,
    /// The schema's GUID: an MD5 digest of its content, by which a Kafka record may identify the schema. It
    /// omits the schema type, so equal GUIDs do not prove equal schemas.
    pub guid: [u8; 16],
}

/// One version of a subject, with everything that another registry needs to import it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedVersion {
    pub subject: super::Subject,
    /// The version number.
    pub number: i32,
    /// The schema's id in the subject's context.
    pub id: i32,
    pub is_deleted: bool,
    pub schema: std::sync::Arc<StoredSchema>,
    /// The subject's own settings.
    pub settings: SubjectSettings,
    /// The subject's own or inherited level. With `None`, a copy inherits the level of its registry.
    pub effective_level: Option<Compatibility>,
    /// The subject's own mode.
    pub mode: Option<RegistryMode>,
}

impl StoredSchema {
    /// The name of the schema metadata property that contains the schema's version number within its subject,
    /// if the client requested a number.
    pub const VERSION_PROPERTY: &'static str = "confluent:version";
}

/// A reference from one schema to another, by subject and version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaReference {
    /// The name by which the referencing schema's text refers to the referenced schema.
    pub name: String,
    /// The referenced subject, as the client wrote it. An unqualified name resolves in the referencing schema's
    /// context.
    pub subject: String,
    /// The version number within the referenced subject.
    pub version: i32,
}

/// One version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectVersion {
    /// The id of the version's schema, in the subject's context.
    pub id: i32,
    /// Whether the version is soft-deleted: it is hidden, but its schema id still resolves so that old records
    /// can be read.
    pub is_deleted: bool,
    /// The time at which the version was registered.
    pub registered_at: Timestamp,
}

/// A compatibility level: which earlier versions a new schema must be compatible with, and in which direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compatibility {
    None,
    /// The new schema can read data written with the latest version.
    #[default]
    Backward,
    /// The new schema can read data written with any earlier version.
    BackwardTransitive,
    /// The latest version can read data written with the new schema.
    Forward,
    /// All earlier versions can read data written with the new schema.
    ForwardTransitive,
    /// The new schema is both backward and forward compatible with the latest version.
    Full,
    /// The new schema is both backward and forward compatible with all earlier versions.
    FullTransitive,
}

impl Compatibility {
    /// All compatibility levels.
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// Returns the compatibility level's name in the REST API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Whether the level requires a check against all earlier versions, not only the latest.
    pub const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// The settings of a subject or a context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectSettings {
    /// The compatibility level; `None` if it is not set.
    pub level: Option<Compatibility>,
    /// All settings other than the compatibility level, as JSON values keyed by their REST API names. Only the
    /// REST API interprets the values.
    pub others: SortedMap<String, String>,
}

impl SubjectSettings {
    /// The name of the setting that limits compatibility checks to versions with the same value for a given
    /// metadata property.
    pub const GROUP: &'static str = "compatibilityGroup";

    /// The name of the compatibility level setting in the REST API.
    pub const LEVEL: &'static str = "compatibility";

    /// The name of the setting that redirects a subject to another subject.
    pub const ALIAS: &'static str = "alias";

    /// Removes the setting with this REST API name.
    pub(super) fn clear(&mut self, name: &str) {
        if name == Self::LEVEL {
            self.level = None;
        }
        self.others.remove(name);
    }

    /// Overwrites these settings with every value that `newer` sets.
    pub fn update(&mut self, newer: &Self) {
        self.level = newer.level.or(self.level);
        for (name, value) in &newer.others {
            self.others.insert(name.clone(), value.clone());
        }
    }
}

/// The mode of a subject or context, which determines the changes that it accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryMode {
    /// The subject or context accepts all changes, and the registry assigns the schema ids.
    #[default]
    ReadWrite,
    /// The subject or context rejects all changes to its versions and settings.
    ReadOnly,
    /// The context rejects all changes to versions and settings, even in subjects or contexts below it that set
    /// a writable mode.
    ReadOnlyOverride,
    /// Accepts versions with schema ids that the client specifies, without a compatibility check.
    Import,
    /// Like `Import`, but for an entire registry that is fed by another registry. This mode may be set while
    /// versions exist.
    Forward,
}

impl RegistryMode {
    /// All modes of the schema registry.
    pub const ALL: [Self; 5] =
        [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import, Self::Forward];

    /// Returns the mode's name in the REST API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
            Self::Forward => "FORWARD",
        }
    }

    /// Whether clients specify the schema ids in this mode.
    pub const fn is_import(self) -> bool {
        matches!(self, Self::Import | Self::Forward)
    }

    /// Whether this mode rejects all changes to versions and settings.
    pub const fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }
}

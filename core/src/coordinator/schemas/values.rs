//! What the registry stores. These types are written to the log: fields and variants are added at the end only.

use serde::{Deserialize, Serialize};

use crate::sorted::SortedMap;
use crate::time::Timestamp;

/// All that makes one schema. Two registrations get one id if this is equal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// Its language, such as `AVRO`.
    pub kind: String,
    /// Its text in the stored form.
    pub text: String,
    /// The schemas that it uses.
    pub references: Vec<Reference>,
    /// JSON, in one spelling.
    pub metadata: Option<String>,
    /// JSON, in one spelling.
    pub rule_set: Option<String>,
    /// The digest by which records may name it. It leaves the kind out, so equal GUIDs do not prove equal schemas.
    pub guid: [u8; 16],
}

impl StoredSchema {
    /// The property of the metadata that holds a version's own number, if the client has asked for one.
    pub const VERSION_PROPERTY: &'static str = "confluent:version";
}

/// Names a schema that another one uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// What the using schema calls it.
    pub name: String,
    /// As the client wrote it. Without a context it is in that of the using schema.
    pub subject: String,
    /// The version of that subject.
    pub version: i32,
}

/// One version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The id of its schema, in the subject's context.
    pub id: i32,
    /// Whether it is soft-deleted: hidden, while its id still reads old records.
    pub is_deleted: bool,
    /// When it was registered.
    pub registered: Timestamp,
}

/// Which earlier versions a new one has to fit, and in which direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compatibility {
    None,
    /// It reads what the latest version wrote.
    #[default]
    Backward,
    /// It reads what all versions wrote.
    BackwardTransitive,
    /// The latest version reads what it writes.
    Forward,
    /// All versions read what it writes.
    ForwardTransitive,
    /// Both directions, with the latest version.
    Full,
    /// Both directions, with all versions.
    FullTransitive,
}

impl Compatibility {
    /// All levels.
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// Its name in requests.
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

    /// Whether it asks all versions.
    pub const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// The settings of a subject or a context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The level of compatibility.
    pub level: Option<Compatibility>,
    /// The others by their names in requests, each as JSON. Only the REST API reads them.
    pub others: SortedMap<String, String>,
}

impl Settings {
    /// The setting with which a new version is compared only with those that share a property of its metadata.
    pub const GROUP: &'static str = "compatibilityGroup";

    /// The name of the level in requests.
    pub const LEVEL: &'static str = "compatibility";

    /// Removes one setting.
    pub(super) fn clear(&mut self, name: &str) {
        if name == Self::LEVEL {
            self.level = None;
        }
        self.others.remove(name);
    }

    /// Takes all that `newer` sets.
    pub fn update(&mut self, newer: &Self) {
        self.level = newer.level.or(self.level);
        for (name, value) in &newer.others {
            self.others.insert(name.clone(), value.clone());
        }
    }
}

/// Which changes a subject or a context takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// All, with ids that the registry chooses.
    #[default]
    ReadWrite,
    /// None.
    ReadOnly,
    /// None, whatever the modes of the subjects below say.
    ReadOnlyOverride,
    /// Versions with ids that the client chooses, and without a check of compatibility.
    Import,
    /// The same, for a whole registry that another one feeds. It may begin while there are versions.
    Forward,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 5] =
        [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import, Self::Forward];

    /// Its name in requests.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
            Self::Forward => "FORWARD",
        }
    }

    /// Whether clients choose the ids.
    pub const fn is_import(self) -> bool {
        matches!(self, Self::Import | Self::Forward)
    }

    /// Whether it takes no change.
    pub const fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }
}

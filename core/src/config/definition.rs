//! The definition of a setting: its name, type, default, valid values, and whether this broker implements it.
//!
//! The definitions themselves are in `tables/`. This module contains only their types and the macro that
//! declares them.

use std::fmt;

/// The static description of one setting of a broker, topic, group or client metrics subscription.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SettingDefinition {
    /// The name of the setting, as in Kafka's documentation.
    pub name: &'static str,
    /// The type of the setting's value.
    pub kind: SettingType,
    /// The setting's default value as text; `None` is Kafka's `null`.
    pub default: Option<&'static str>,
    /// The values that are allowed within the setting's type.
    pub valid: ValidValues,
    /// The importance that Kafka's documentation assigns to the setting.
    pub importance: Importance,
    /// Whether the setting can be changed at runtime, and at which scope.
    pub update: UpdateMode,
    /// Whether this broker implements the setting, ignores it, or rejects non-default values.
    pub class: SupportLevel,
    /// The description for the manual, in one or two sentences: the setting's effect in this broker, its unit,
    /// and when to change it.
    pub doc: &'static str,
}

/// The type of a setting's value, as in Kafka's `ConfigDef.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingType {
    /// `true` or `false`.
    Boolean,
    /// The setting's value is a string.
    String,
    /// A signed 32-bit integer.
    Int,
    /// A signed 16-bit integer.
    Short,
    /// A signed 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A comma-separated list of strings.
    List,
    /// The name of a Java class.
    Class,
    /// A secret string, which is never displayed.
    Password,
}

impl SettingType {
    /// Returns the code of this type in a DescribeConfigs response (KIP-569).
    pub const fn wire_code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }
}

impl fmt::Display for SettingType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        })
    }
}

/// The constraint on a setting's value, in addition to its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ValidValues {
    /// The setting accepts any value of its type.
    Any,
    /// The setting accepts an integer that is at least the given minimum.
    AtLeast(i64),
    /// The setting accepts an integer between the given minimum and maximum, both inclusive.
    Between(i64, i64),
    /// The setting accepts a floating-point number from 0 to the given maximum, inclusive.
    Fraction(f64),
    /// The setting accepts one of the given strings. For a list setting, each item must be one of them.
    OneOf(&'static [&'static str]),
    /// The setting accepts one of the given strings, compared case-insensitively.
    OneOfIgnoringCase(&'static [&'static str]),
    /// The setting accepts any non-empty string.
    NonEmpty,
    /// A gzip compression level from 1 to 9, or −1 for gzip's default.
    GzipLevel,
    /// `*` for all replicas, or a list of `partition:broker` pairs.
    ThrottledReplicas,
    /// `earliest`, `latest`, or `by_duration:` followed by an ISO 8601 duration (KIP-1106).
    OffsetReset,
    /// A list of `PARAMETER=PATTERN` entries that select the clients of a metrics subscription (KIP-714).
    ClientMatch,
    /// A segment size in bytes. The minimum is itself a setting, `highwater.segment.bytes.min`, so it is
    /// checked together with the other settings.
    SegmentBytes,
}

/// The importance of a setting to users, as rated by Kafka's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Importance {
    /// Low importance in Kafka's documentation: users rarely need the setting.
    Low,
    /// Medium importance in Kafka's documentation: the setting matters to some users.
    Medium,
    /// High importance in Kafka's documentation: users should review the setting before the others.
    High,
}

/// The scope at which a setting can be changed while the broker runs, if it can be changed at all (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// The setting is read only at startup.
    ReadOnly,
    /// The setting can be changed at runtime for an individual broker.
    PerBroker,
    /// The setting can be changed at runtime for an individual broker or as a cluster-wide default.
    ClusterWide,
}

/// The degree to which this broker supports a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SupportLevel {
    /// This broker implements the setting: it has the effect that its description states.
    Implemented,
    /// The setting has an effect in Kafka. This broker stores and reports the value, but does not act on it
    /// yet.
    Accepted,
    /// The setting is unsupported, and ignoring it would be unsafe, so any value other than the default is an
    /// error.
    Refused,
}

impl SupportLevel {
    /// Returns the label of this support level in the output of `config explain`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Implemented => "implemented",
            Self::Accepted => "accepted",
            Self::Refused => "refused",
        }
    }
}

impl SettingDefinition {
    /// Returns whether the setting's value is a secret that must never be displayed.
    pub const fn is_sensitive(&self) -> bool {
        matches!(self.kind, SettingType::Password)
    }
}

/// Declares a table of [`SettingDefinition`]s. Each row lists the name, type, default, valid values,
/// importance, update mode, support level and description.
macro_rules! definitions {
    ($(#[$meta:meta])* $table:ident: $(
        $name:literal, $kind:ident, $default:expr, $valid:expr, $importance:ident, $update:ident, $class:ident,
        $doc:literal;
    )*) => {
        $(#[$meta])*
        pub(in crate::config) const $table: &[crate::config::SettingDefinition] = &[$(crate::config::SettingDefinition {
            name: $name,
            kind: crate::config::SettingType::$kind,
            default: $default,
            valid: $valid,
            importance: crate::config::Importance::$importance,
            update: crate::config::UpdateMode::$update,
            class: crate::config::SupportLevel::$class,
            doc: $doc,
        },)*];
    };
}
pub(crate) use definitions;

//! Runtime descriptions of the messages' wire formats. The derive macro generates them for tests, fuzzing and
//! tools.

/// An inclusive range of message versions, which is empty if `min > max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The lowest version in the range.
    pub min: i16,
    /// The highest version in the range, or `i16::MAX` if the range is open-ended.
    pub max: i16,
}

impl VersionRange {
    /// The range that contains every version.
    pub const ALL: Self = Self { min: 0, max: i16::MAX };
    /// The empty range.
    pub const NONE: Self = Self { min: 1, max: 0 };

    /// Creates the inclusive range from `min` to `max`.
    pub const fn new(min: i16, max: i16) -> Self {
        Self { min, max }
    }

    /// Returns whether `version` is in the range.
    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }

    /// Iterates over the versions in ascending order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = i16> + Clone {
        self.min..=self.max
    }
}

/// A field's type on the wire.
#[derive(Clone, Copy, Debug)]
pub enum Type {
    /// A boolean, encoded as one byte that is 0 or 1.
    Bool,
    /// A signed 8-bit integer.
    Int8,
    /// A signed 16-bit integer.
    Int16,
    /// A Kafka error code, encoded as a signed 16-bit integer.
    ErrorCode,
    /// An unsigned 16-bit integer.
    Uint16,
    /// A signed 32-bit integer.
    Int32,
    /// An unsigned 32-bit integer.
    Uint32,
    /// A signed 64-bit integer.
    Int64,
    /// A 64-bit IEEE 754 floating-point number.
    Float64,
    /// A 16-byte UUID.
    Uuid,
    /// A length-prefixed UTF-8 string.
    String,
    /// A length-prefixed byte sequence.
    Bytes,
    /// An element count, followed by elements of the given type.
    Array(&'static Type),
    /// A struct, encoded as the sequence of its fields.
    Struct(&'static Schema),
}

/// The wire format of a message or of a struct nested in a message.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    /// The name of the Rust struct that declares the message or the nested struct.
    pub name: &'static str,
    /// The fields of the message or nested struct, in declaration order. Untagged fields have this order on the
    /// wire, and tagged fields follow them in the order of their tags.
    pub fields: &'static [FieldSchema],
}

/// The wire format of one field of a struct.
#[derive(Clone, Copy, Debug)]
pub struct FieldSchema {
    /// The name of the message field, as declared in its Rust struct.
    pub name: &'static str,
    /// The field's type on the wire.
    pub ty: Type,
    /// The message versions that contain the field.
    pub versions: VersionRange,
    /// The message versions in which the field may be null.
    pub nullable: VersionRange,
    /// The field's tag and the versions in which it is a tagged field, or `None` if it is never tagged.
    pub tag: Option<(u32, VersionRange)>,
}

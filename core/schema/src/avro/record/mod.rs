//! Converts binary Avro records to and from JSON.
//!
//! | type | JSON | `encode` also accepts |
//! | --- | --- | --- |
//! | union | the plain value, or `{"Branch": value}` where it would be misread as another branch | `{"Branch": value}` |
//! | bytes, fixed | a string with one character for each byte, as in Avro's JSON | |
//! | float, double | a number, `"NaN"`, `"Infinity"` or `"-Infinity"` | |
//! | decimal | `"12.30"`, because many readers of JSON would round a number | a number |
//! | date, time, timestamp | ISO 8601, or the stored number if it is out of range | the stored number |
//! | uuid, duration | their usual strings | |
//!
//! The table describes [`JsonDialect::Readable`]. Clients of Confluent's REST Proxy use
//! [`JsonDialect::Standard`].
//!
//! The broker decodes records from untrusted producers, so it does not use the `apache-avro` crate. Version
//! 0.23 of that crate builds a tree of values, which needs 460 MB for a 22-byte record that contains arrays of
//! nulls. It also rejects records nested more than 32 levels deep unless a process-wide setting is changed, and
//! its debug build alone takes 44 CPU seconds.

mod decimal;
mod decode;
mod encode;
mod scalar;
mod time;
mod union;
mod wire;

pub(super) use decode::decode;
pub(super) use encode::encode;

use super::model::{AvroType, Primitive, TypeShape};

/// Selects how Avro values are represented in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonDialect {
    /// The human-readable JSON representation of Avro values: a union value names its branch only where it
    /// would be ambiguous, and logical types appear as formatted strings such as dates. See the [module](self)
    /// for details.
    Readable,
    /// The JSON encoding of the Avro specification: a non-null union value names its branch, and a logical type
    /// appears as its underlying value. As in Confluent, `decode` omits the branch of a top-level union.
    /// `encode` also accepts the human-readable forms of [`JsonDialect::Readable`] where they are unambiguous.
    Standard,
    /// [`JsonDialect::Readable`] with the markers of [`typed_json`](crate::typed_json). Only `decode` uses it.
    Typed,
    /// [`JsonDialect::Readable`] with each long as a string, so that a parser which reads all numbers as
    /// doubles loses no digit. In a union with other types than null, a long names its branch.
    Lossless,
}

/// Whether the entire schema is the primitive `bytes`, in which case Confluent's serializers write the payload
/// without a length prefix.
const fn is_raw_bytes(root: &AvroType) -> bool {
    matches!(root.shape, TypeShape::Primitive(Primitive::Bytes))
}

//! Avro's binary records to JSON and back.
//!
//! | type | JSON | `encode` also takes |
//! | --- | --- | --- |
//! | union | the plain value, or `{"Branch": value}` where it would be misread as another branch | `{"Branch": value}` |
//! | bytes, fixed | a string with one character for each byte, as in Avro's JSON | |
//! | float, double | a number, `"NaN"`, `"Infinity"` or `"-Infinity"` | |
//! | decimal | `"12.30"`, because many readers of JSON would round a number | a number |
//! | date, time, timestamp | ISO 8601, or the stored number if it is out of range | the stored number |
//! | uuid, duration | their usual strings | |
//!
//! That is [`Dialect::Readable`]. Programs for Confluent's REST Proxy speak [`Dialect::Standard`].
//!
//! The broker decodes records of any producer, so the crate `apache-avro` is not used. Its version 0.23 builds a tree of
//! values, which takes 460 MB for a record of 22 bytes that holds arrays of nulls. It refuses records that nest more than
//! 32 levels deep unless a setting of the whole process is changed, and its debug build alone takes 44 CPU seconds.

mod decimal;
mod decode;
mod encode;
mod scalar;
mod time;
mod union;
mod wire;

pub(super) use decode::decode;
pub(super) use encode::encode;

use super::model::{Primitive, Shape, Type};

/// A way to write Avro's values in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// See the [module](self).
    Readable,
    /// The JSON encoding of Avro's specification: a union names its branch, and a logical type shows its stored value.
    /// `encode` also takes the readable forms that cannot be mistaken for these.
    Standard,
}

/// Confluent's serializers write no length if the whole schema is `bytes`.
const fn is_bare(root: &Type) -> bool {
    matches!(root.shape, Shape::Primitive(Primitive::Bytes))
}

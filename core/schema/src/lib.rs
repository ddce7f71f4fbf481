//! Record schemas: Avro, Protobuf and JSON Schema.
//!
//! [`Schema`] parses, prints and compares schemas in the same way as Confluent Schema Registry, and converts
//! records to and from JSON. The crate uses no IO, clock, thread or randomness. Its input comes from untrusted
//! clients, so [`limits`] bounds time, memory and stack usage.

#![forbid(unsafe_code)]

pub mod avro;
mod compatibility;
mod error;
pub mod frame;
mod guid;
pub mod json;
pub mod json_schema;
pub mod limits;
pub mod protobuf;
mod schema;
mod schema_type;
mod tags;
pub mod typed_json;

pub use compatibility::{
    CompatibilityDirection, CompatibilityFinding, CompatibilityLevel, CompatibilityPolicy, check,
};
pub use error::{RecordDecodeError, RecordEncodeError, SchemaError, TextPosition, UnknownNameError};
pub use guid::{GuidReference, format_guid, guid, parse_guid};
pub use schema::{Schema, SchemaFormat};
pub use schema_type::{ResolvedReference, SchemaType};
pub use tags::{EntityTags, EntityType};

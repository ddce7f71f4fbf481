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
mod kind;
pub mod limits;
pub mod protobuf;
mod schema;
mod tags;

pub use compatibility::{Direction, Finding, Level, Policy, check};
pub use error::{Invalid, Position, Undecodable, Unencodable, UnknownName};
pub use guid::{Reference, format_guid, guid, parse_guid};
pub use kind::{Kind, Source};
pub use schema::{Format, Schema};
pub use tags::{Entity, Tagged};

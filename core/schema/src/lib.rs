//! Schemas of records: Avro, Protobuf and JSON Schema.
//!
//! A [`Schema`] is parsed, printed and compared as Confluent's registry does it, and turns records into JSON and back.
//! The crate has no IO, clock, thread or randomness. Clients choose its input, so [`limits`] bounds time, memory and stack.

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

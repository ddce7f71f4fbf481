//! Unit tests of Protobuf support, which use the public methods of `Schema`, and their shared helpers.

mod changes;
mod properties;
mod records;
mod texts;

use crate::{ResolvedReference, Schema, SchemaError, SchemaType};

fn parse(text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let references: Vec<_> =
        references.iter().map(|&(name, text)| ResolvedReference { name, text }).collect();
    Schema::parse(SchemaType::Protobuf, text, &references)
}

fn schema(text: &str) -> Schema {
    parse(text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn proto3(body: &str) -> Schema {
    schema(&format!("syntax = \"proto3\";\n{body}"))
}

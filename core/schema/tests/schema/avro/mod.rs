//! Tests of Avro schemas. `node/tests/schemas/avro-java` also checks schema texts and compatibility verdicts
//! against Apache Avro's Java library.

mod changes;
mod limits;
mod model;
mod properties;
mod records;
mod texts;

use highwater_schema::{Schema, SchemaType};

/// Replaces single quotes with double quotes, so that tests can write JSON without escapes.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

#[track_caller]
pub(crate) fn parse(text: &str) -> Schema {
    Schema::parse(SchemaType::Avro, &quoted(text), &[])
        .unwrap_or_else(|error| panic!("{error} in {text:.500}"))
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}")
}

/// Returns the schema text of a record whose only field, `a`, has the type `field_type`.
fn record_with_field(field_type: &str) -> String {
    record(&format!("{{'name':'a','type':{field_type}}}"))
}

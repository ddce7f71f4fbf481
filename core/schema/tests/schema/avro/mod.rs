//! Avro. `node/tests/schemas/avro-java` holds texts and verdicts against Apache Avro's Java library.

mod changes;
mod limits;
mod model;
mod properties;
mod records;
mod texts;

use highwater_schema::{Kind, Schema};

/// Single quotes stand for double quotes, which keeps the tests readable.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

#[track_caller]
pub(crate) fn parse(text: &str) -> Schema {
    Schema::parse(Kind::Avro, &quoted(text), &[]).unwrap_or_else(|invalid| panic!("{invalid} in {text:.500}"))
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}")
}

/// A record with the one field `a`.
fn holding(field_type: &str) -> String {
    record(&format!("{{'name':'a','type':{field_type}}}"))
}

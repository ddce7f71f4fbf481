//! Unit tests of JSON Schema support, and their shared helpers. For readability, the test schemas use single
//! quotes instead of double quotes.

mod bounds;
mod finding_messages;
mod parsing;
mod properties;
mod records;
mod verdicts;

use super::JsonSchema;
use crate::{CompatibilityDirection, ResolvedReference, SchemaError};

/// A placeholder in test schemas, which `expand_json` replaces with the `$schema` member for draft 2020-12.
const MODERN: &str = "MODERN";

/// Converts a test's shorthand to JSON: expands the placeholders `MODERN` and `DRAFT4`, and replaces single
/// quotes with double quotes.
fn expand_json(text: &str) -> String {
    text.replace(MODERN, "'$schema':'https://json-schema.org/draft/2020-12/schema'")
        .replace("DRAFT4", "'$schema':'http://json-schema.org/draft-04/schema#'")
        .replace('\'', "\"")
}

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<JsonSchema, SchemaError> {
    let texts: Vec<String> = references.iter().map(|(_, text)| expand_json(text)).collect();
    let resolved_references: Vec<ResolvedReference> =
        references.iter().zip(&texts).map(|((name, _), text)| ResolvedReference { name, text }).collect();
    JsonSchema::parse(&expand_json(text), &resolved_references)
}

#[track_caller]
fn schema(text: &str) -> JsonSchema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Returns the space-separated codes of the compatibility findings when `new` is checked against `earlier` at
/// level `BACKWARD`. An empty string means that `new` is compatible.
fn backward_codes(earlier: &JsonSchema, new: &JsonSchema) -> String {
    let codes: Vec<_> =
        new.compare(earlier, CompatibilityDirection::Backward).iter().map(|finding| finding.code).collect();
    codes.join(" ")
}

fn accepts(schema: &JsonSchema, document: &str) -> bool {
    schema.encode(&expand_json(document), None).is_ok()
}

//! The schemas in these tests have single quotes in the place of double ones.

mod bounds;
mod parsing;
mod properties;
mod records;
mod verdicts;
mod words;

use super::JsonSchema;
use crate::{Direction, Invalid, Source};

/// Stands for the `$schema` of 2020-12 in a test's text.
const MODERN: &str = "MODERN";

fn json(text: &str) -> String {
    text.replace(MODERN, "'$schema':'https://json-schema.org/draft/2020-12/schema'")
        .replace("DRAFT4", "'$schema':'http://json-schema.org/draft-04/schema#'")
        .replace('\'', "\"")
}

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<JsonSchema, Invalid> {
    let texts: Vec<String> = references.iter().map(|(_, text)| json(text)).collect();
    let sources: Vec<Source> =
        references.iter().zip(&texts).map(|((name, _), text)| Source { name, text }).collect();
    JsonSchema::parse(&json(text), &sources)
}

#[track_caller]
fn schema(text: &str) -> JsonSchema {
    parse_with(text, &[]).unwrap_or_else(|invalid| panic!("{text}: {invalid}"))
}

/// The codes of the findings at level `BACKWARD`, with spaces between them.
fn codes(earlier: &JsonSchema, new: &JsonSchema) -> String {
    let codes: Vec<_> =
        new.compare(earlier, Direction::Backward).iter().map(|finding| finding.code).collect();
    codes.join(" ")
}

fn takes(schema: &JsonSchema, document: &str) -> bool {
    schema.encode(&json(document), None).is_ok()
}

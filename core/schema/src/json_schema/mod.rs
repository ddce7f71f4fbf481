//! Parses, compares and validates against JSON Schema, drafts 4 to 2020-12. Compatibility verdicts match
//! Confluent's registry.
//!
//! To parse a schema, `documents` indexes its JSON and that of its references, and `load` converts them into
//! the graph that `model` defines. Three operations use that graph:
//!
//! - `compare` and `rules` decide whether two schemas are compatible, and `explain` describes each
//!   incompatibility.
//! - `warnings` finds harmful changes that the compatibility rules allow.
//! - `validate` checks a JSON document against a schema.

mod compare;
mod decimal;
mod documents;
mod explain;
mod fingerprint;
mod load;
mod matching;
mod model;
mod path;
mod pattern;
mod rules;
#[cfg(test)]
mod tests;
mod uri;
mod validate;
mod warnings;

use std::sync::Arc;

use crate::json::{self, Json, JsonNumber, JsonValue, SyntaxExtensions};
use crate::limits::RECORD_BYTES_MAX;
use crate::{
    CompatibilityDirection, CompatibilityFinding, CompatibilityPolicy, RecordDecodeError, RecordEncodeError,
    ResolvedReference, SchemaError,
};
use compare::{RefChainMode, SchemaComparison};
use decimal::ExactDecimal;
use documents::SchemaDocuments;
use model::SchemaGraph;

/// A parsed JSON schema.
#[derive(Debug)]
pub struct JsonSchema {
    text: String,
    model: Arc<SchemaGraph>,
}

impl JsonSchema {
    /// Parses a schema. Each `$ref` must point into the schema itself, into one of `references`, or to a
    /// standard meta-schema from json-schema.org.
    pub fn parse(text: &str, references: &[ResolvedReference<'_>]) -> Result<JsonSchema, SchemaError> {
        let root = parse_schema_text(text)?;
        let mut parsed_references = Vec::new();
        for reference in references {
            parsed_references.push((
                reference.name,
                parse_schema_text(reference.text).map_err(|error| error.in_reference(reference.name))?,
            ));
        }
        let model = load::load(&SchemaDocuments::new(&root, &parsed_references)?)?;
        Ok(JsonSchema { text: root.to_string(), model: Arc::new(model) })
    }

    /// Returns the schema as compact JSON, with its keys in their original order.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the same schema with the keys of all objects sorted.
    pub fn normalized(&self) -> Result<JsonSchema, SchemaError> {
        let mut root = parse_schema_text(&self.text)?;
        root.sort_keys();
        Ok(JsonSchema { text: root.to_string(), model: Arc::clone(&self.model) })
    }

    /// Returns the schema's text pretty-printed on multiple lines.
    pub fn pretty(&self) -> String {
        parse_schema_text(&self.text).map_or_else(|_| self.text.clone(), |root| root.pretty())
    }

    /// Returns the reasons why this schema cannot read the documents that `writer` allows, by Confluent's rules
    /// under `CompatibilityPolicy::Strict`. An empty list means that the schemas are compatible. `direction`
    /// affects only the wording, by indicating which of the two schemas is the new one.
    pub fn compare(
        &self,
        writer: &JsonSchema,
        direction: CompatibilityDirection,
    ) -> Vec<CompatibilityFinding> {
        self.compare_with_policy(CompatibilityPolicy::Strict, writer, direction)
    }

    pub(crate) fn compare_with_policy(
        &self,
        policy: CompatibilityPolicy,
        writer: &JsonSchema,
        direction: CompatibilityDirection,
    ) -> Vec<CompatibilityFinding> {
        explain::findings(
            SchemaComparison::new(&writer.model, &self.model, RefChainMode::FirstLink).with_policy(policy),
            direction,
        )
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        Some(parse_schema_text(&self.text).ok()?.get("title")?.as_str()?.to_owned())
    }

    pub(crate) fn top_level_fields(&self) -> Vec<String> {
        let root = parse_schema_text(&self.text).ok();
        let properties = root.as_ref().and_then(|root| root.get("properties")?.as_object());
        properties.into_iter().flat_map(json::JsonObject::iter).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the changes from `earlier` to this schema that the compatibility rules allow but that can
    /// corrupt data.
    pub fn warnings(&self, earlier: &JsonSchema) -> Vec<CompatibilityFinding> {
        warnings::warnings(&earlier.model, &self.model)
    }

    /// Returns the payload as single-line JSON. Does not validate it against the schema, because users need to
    /// see invalid records too. Fails if the payload is not JSON or exceeds `RECORD_BYTES_MAX`.
    pub fn decode(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        if payload.len() > RECORD_BYTES_MAX {
            return Err(RecordDecodeError::new(format!("the record has more than {RECORD_BYTES_MAX} bytes")));
        }
        let text = str::from_utf8(payload).map_err(|error| {
            RecordDecodeError::new(format!(
                "the record is not JSON: byte {} is not UTF-8",
                error.valid_up_to()
            ))
        })?;
        match json::parse(text) {
            Ok(document) => Ok(document.to_string()),
            Err(parse_error) => Err(RecordDecodeError::new(format!("the record is not JSON: {parse_error}"))),
        }
    }

    /// Validates a document against the schema and returns it as compact JSON. Does not check the `format`
    /// keyword, because validators disagree about it. Fails if `message` is `Some`, because a JSON schema has
    /// no named message types to select from.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordEncodeError> {
        if let Some(message) = message {
            let message = json::shortened(message);
            return Err(RecordEncodeError::new(format!(
                "a JSON schema has no messages, so `{message}` names none"
            )));
        }
        if json.len() > RECORD_BYTES_MAX {
            return Err(RecordEncodeError::new(format!("the value has more than {RECORD_BYTES_MAX} bytes")));
        }
        let document = json::parse(json)?;
        validate::validate(&self.model, &document, json.len())?;
        Ok(document.to_string().into_bytes())
    }
}

/// Parses a schema's JSON text as Confluent does. Ignores any text after the first value, and rewrites each
/// number as Java's `BigDecimal` prints it, so `1e3` becomes `1E+3`.
fn parse_schema_text(text: &str) -> Result<Json, SchemaError> {
    let mut root =
        json::parse_with(text, SyntaxExtensions { trailing_text: true, ..SyntaxExtensions::default() })?;
    root.replace_numbers(&|number| {
        let printed = JsonNumber::new(&ExactDecimal::format_like_java(number.as_str()));
        JsonValue::Number(printed.expect("Java prints a decimal in JSON's syntax"))
    });
    Ok(root)
}

//! Avro schemas. The printed texts and compatibility verdicts match Apache Avro's Java library 1.12, as used by
//! Confluent's registry.

mod compare;
mod logical;
mod model;
mod normalize;
mod parse;
mod path;
mod print;
mod record;
mod resolve;
mod rewrite;
mod validate;
mod warnings;

use std::collections::BTreeSet;

use self::model::{AvroTypes, TypeId, TypeShape};
use self::record::JsonDialect;
use crate::{
    CompatibilityDirection, CompatibilityFinding, RecordDecodeError, RecordEncodeError, ResolvedReference,
    SchemaError, json,
};

/// A parsed Avro schema. [`Schema`](crate::Schema) documents the methods.
#[derive(Debug)]
pub struct AvroSchema {
    types: AvroTypes,
    root: TypeId,
    /// The top-level types of the referenced schemas. The printed text uses these types by name without
    /// defining them.
    referenced_types: BTreeSet<TypeId>,
    /// For each referenced schema, its reference name and the exclusive end of the range of ids that its types
    /// have in `types`. Used to report which referenced schema contains an invalid type.
    reference_ends: Vec<(String, TypeId)>,
    text: String,
}

impl AvroSchema {
    /// Parses a schema, which may use the types that `references` define. Like Confluent, this accepts most
    /// invalid field defaults and names, because many registered schemas contain them. `validate` applies the
    /// stricter rules for new schemas.
    pub fn parse(text: &str, references: &[ResolvedReference<'_>]) -> Result<AvroSchema, SchemaError> {
        let schema = AvroSchema::parse_once(text, references)?;
        // Printing moves a type's definition to its first use, where a name can resolve to a different type.
        // Parse the printed text too, because a registry must be able to read what it stores.
        if schema.text != text {
            AvroSchema::parse_once(&schema.text, references).map_err(|error| {
                SchemaError::new(format!(
                    "the schema is invalid once each type is defined at its first use: {}",
                    error.message
                ))
            })?;
        }
        Ok(schema)
    }

    fn parse_once(text: &str, references: &[ResolvedReference<'_>]) -> Result<AvroSchema, SchemaError> {
        let mut parser = parse::AvroParser::default();
        let mut referenced_types = BTreeSet::new();
        let mut reference_ends = Vec::new();
        for reference in references {
            referenced_types.insert(
                parser.parse_document(reference.text).map_err(|error| error.in_reference(reference.name))?,
            );
            reference_ends.push((reference.name.to_owned(), parser.next_id()));
        }
        let root = parser.parse_document(text)?;
        AvroSchema::new(parser.finish(), root, referenced_types, reference_ends)
    }

    fn new(
        types: AvroTypes,
        root: TypeId,
        referenced_types: BTreeSet<TypeId>,
        reference_ends: Vec<(String, TypeId)>,
    ) -> Result<AvroSchema, SchemaError> {
        let text = print::print_schema(&types, root, &referenced_types)?;
        Ok(AvroSchema { types, root, referenced_types, reference_ends, text })
    }

    /// Returns the schema as compact JSON, in the form in which Confluent's registry stores it.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn validate(&self) -> Result<(), SchemaError> {
        validate::validate_strictly(&self.types, &self.reference_ends)
    }

    pub(crate) fn top_level_fields(&self) -> Vec<String> {
        let TypeShape::Record(record) = &self.types[self.root].shape else { return Vec::new() };
        record.fields.iter().map(|field| field.name.clone()).collect()
    }

    /// Returns the schema in Confluent's normal form: attributes and aliases are sorted, float and double
    /// defaults are written as floating-point numbers, an empty type `doc` is dropped, and `error` becomes
    /// `record`.
    pub fn normalized(&self) -> Result<AvroSchema, SchemaError> {
        AvroSchema::new(
            normalize::normalized(&self.types),
            self.root,
            self.referenced_types.clone(),
            self.reference_ends.clone(),
        )
    }

    /// Returns the schema's text pretty-printed on multiple lines.
    pub fn pretty(&self) -> String {
        json::parse(&self.text).map_or_else(|_| self.text.clone(), |json| json.pretty())
    }

    /// Returns the reasons why this schema cannot read records written with `writer`, or an empty list if it
    /// can. `direction` affects only the wording, by indicating which of the two schemas is the new one.
    pub fn compare(
        &self,
        writer: &AvroSchema,
        direction: CompatibilityDirection,
    ) -> Vec<CompatibilityFinding> {
        compare::findings(self, writer, direction)
    }

    /// Returns the changes from `earlier` to this schema that Avro's compatibility rules allow, but that can
    /// make old records unreadable or change their meaning.
    pub fn warnings(&self, earlier: &AvroSchema) -> Vec<CompatibilityFinding> {
        warnings::findings(self, earlier)
    }

    /// Decodes a binary record into single-line JSON.
    pub fn decode(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        record::decode(&self.types, self.root, payload, JsonDialect::Readable)
    }

    /// Encodes JSON as a binary record. `branch` optionally names the type to write: a branch if the schema is
    /// a union, or else the schema's own top-level type.
    pub fn encode(&self, json: &str, branch: Option<&str>) -> Result<Vec<u8>, RecordEncodeError> {
        record::encode(&self.types, self.root, json, branch, JsonDialect::Readable)
    }

    pub(crate) fn decode_typed(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        record::decode(&self.types, self.root, payload, JsonDialect::Typed)
    }

    pub(crate) fn decode_standard(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        record::decode(&self.types, self.root, payload, JsonDialect::Standard)
    }

    pub(crate) fn encode_standard(&self, json: &str) -> Result<Vec<u8>, RecordEncodeError> {
        record::encode(&self.types, self.root, json, None, JsonDialect::Standard)
    }

    pub(crate) fn decode_lossless(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        record::decode(&self.types, self.root, payload, JsonDialect::Lossless)
    }

    pub(crate) fn encode_lossless(&self, json: &str) -> Result<Vec<u8>, RecordEncodeError> {
        record::encode(&self.types, self.root, json, None, JsonDialect::Lossless)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        Some(self.types[self.root].named.as_ref()?.name.full().to_owned())
    }
}

/// Formats names for an error message as "`A`, `B`", or as "none" if there are no names. A long list is
/// truncated and ends like "and 7 more".
fn format_names<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    const LISTED_NAMES_MAX: usize = 10;
    let count = names.len();
    let joined = names.take(LISTED_NAMES_MAX).collect::<Vec<_>>().join("`, `");
    match count {
        0 => "none".to_owned(),
        1..=LISTED_NAMES_MAX => format!("`{joined}`"),
        _ => format!("`{joined}` and {} more", count - LISTED_NAMES_MAX),
    }
}

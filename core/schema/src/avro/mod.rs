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

use self::model::{Shape, TypeId, Types};
use self::record::Dialect;
use crate::{Direction, Finding, Invalid, Source, Undecodable, Unencodable, json};

/// A parsed Avro schema. [`Schema`](crate::Schema) documents the methods.
#[derive(Debug)]
pub struct AvroSchema {
    types: Types,
    root: TypeId,
    /// The top-level types of the referenced schemas. The printed text uses these types by name without
    /// defining them.
    referenced: BTreeSet<TypeId>,
    /// For each referenced schema, its name and the exclusive end of its range of type ids. Used to attribute
    /// errors to a reference.
    origins: Vec<(String, TypeId)>,
    text: String,
}

impl AvroSchema {
    /// Parses a schema. Like Confluent, this accepts invalid defaults and names, because many registered
    /// schemas contain them.
    pub fn parse(text: &str, references: &[Source<'_>]) -> Result<AvroSchema, Invalid> {
        let schema = AvroSchema::parse_once(text, references)?;
        // Printing moves a type's definition to its first use, where a name can resolve to a different type.
        // Parse the printed text too, because a registry must be able to read what it stores.
        if schema.text != text {
            AvroSchema::parse_once(&schema.text, references).map_err(|invalid| {
                Invalid::new(format!(
                    "the schema is invalid once each type is defined at its first use: {}",
                    invalid.message
                ))
            })?;
        }
        Ok(schema)
    }

    fn parse_once(text: &str, references: &[Source<'_>]) -> Result<AvroSchema, Invalid> {
        let mut parser = parse::Parser::default();
        let mut referenced = BTreeSet::new();
        let mut origins = Vec::new();
        for source in references {
            referenced
                .insert(parser.document(source.text).map_err(|invalid| invalid.in_reference(source.name))?);
            origins.push((source.name.to_owned(), parser.next_id()));
        }
        let root = parser.document(text)?;
        AvroSchema::new(parser.finish(), root, referenced, origins)
    }

    fn new(
        types: Types,
        root: TypeId,
        referenced: BTreeSet<TypeId>,
        origins: Vec<(String, TypeId)>,
    ) -> Result<AvroSchema, Invalid> {
        let text = print::text(&types, root, &referenced)?;
        Ok(AvroSchema { types, root, referenced, origins, text })
    }

    /// Returns the schema's text as Confluent stores it.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn validate(&self) -> Result<(), Invalid> {
        validate::strictly(&self.types, &self.origins)
    }

    pub(crate) fn top_level_fields(&self) -> Vec<String> {
        let Shape::Record(record) = &self.types[self.root].shape else { return Vec::new() };
        record.fields.iter().map(|field| field.name.clone()).collect()
    }

    /// Returns the normalized schema, in which attributes and aliases are sorted.
    pub fn normalized(&self) -> Result<AvroSchema, Invalid> {
        AvroSchema::new(
            normalize::normalized(&self.types),
            self.root,
            self.referenced.clone(),
            self.origins.clone(),
        )
    }

    /// Returns the schema's text pretty-printed on multiple lines.
    pub fn pretty(&self) -> String {
        json::parse(&self.text).map_or_else(|_| self.text.clone(), |json| json.pretty())
    }

    /// Returns the reasons why this schema cannot read records written with `writer`.
    pub fn compare(&self, writer: &AvroSchema, direction: Direction) -> Vec<Finding> {
        compare::findings(self, writer, direction)
    }

    /// Returns the changes from `earlier` that the compatibility rules allow but that can corrupt data.
    pub fn warnings(&self, earlier: &AvroSchema) -> Vec<Finding> {
        warnings::findings(self, earlier)
    }

    /// Decodes a binary record into single-line JSON.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Undecodable> {
        record::decode(&self.types, self.root, payload, Dialect::Readable)
    }

    /// Encodes JSON as a binary record. `branch` selects a branch of a top-level union by its type name.
    pub fn encode(&self, json: &str, branch: Option<&str>) -> Result<Vec<u8>, Unencodable> {
        record::encode(&self.types, self.root, json, branch, Dialect::Readable)
    }

    pub(crate) fn decode_standard(&self, payload: &[u8]) -> Result<String, Undecodable> {
        record::decode(&self.types, self.root, payload, Dialect::Standard)
    }

    pub(crate) fn encode_standard(&self, json: &str) -> Result<Vec<u8>, Unencodable> {
        record::encode(&self.types, self.root, json, None, Dialect::Standard)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        Some(self.types[self.root].named.as_ref()?.name.full().to_owned())
    }
}

/// Formats names for an error message as "`A`, `B`". A long list is truncated and ends like "and 7 more".
fn listed<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    const SHOWN_MAX: usize = 10;
    let count = names.len();
    let shown = names.take(SHOWN_MAX).collect::<Vec<_>>().join("`, `");
    match count {
        0 => "none".to_owned(),
        1..=SHOWN_MAX => format!("`{shown}`"),
        _ => format!("`{shown}` and {} more", count - SHOWN_MAX),
    }
}

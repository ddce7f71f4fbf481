//! Avro. Texts and verdicts are those of Apache Avro's Java library 1.12, as Confluent's registry calls it.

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

/// A parsed Avro schema. [`Schema`](crate::Schema) describes the methods.
#[derive(Debug)]
pub struct AvroSchema {
    types: Types,
    root: TypeId,
    /// The top-level types of the references. The text names them and does not define them.
    referenced: BTreeSet<TypeId>,
    /// The name of each reference, and the id behind its last type.
    origins: Vec<(String, TypeId)>,
    text: String,
}

impl AvroSchema {
    /// Parses a schema. Like Confluent, it lets invalid defaults and names pass: many registered schemas have them.
    pub fn parse(text: &str, references: &[Source<'_>]) -> Result<AvroSchema, Invalid> {
        let schema = AvroSchema::parse_once(text, references)?;
        // Printing moves a type that is used before its definition, and there its name can mean another type.
        // A registry must be able to read what it stores.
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

    /// The text as Confluent stores it.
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

    /// Sorts attributes and aliases.
    pub fn normalized(&self) -> Result<AvroSchema, Invalid> {
        AvroSchema::new(
            normalize::normalized(&self.types),
            self.root,
            self.referenced.clone(),
            self.origins.clone(),
        )
    }

    /// The text on several lines.
    pub fn pretty(&self) -> String {
        json::parse(&self.text).map_or_else(|_| self.text.clone(), |json| json.pretty())
    }

    /// Why this schema cannot read the records of `writer`.
    pub fn compare(&self, writer: &AvroSchema, direction: Direction) -> Vec<Finding> {
        compare::findings(self, writer, direction)
    }

    /// The changes from `earlier` that the rules allow, but that spoil data.
    pub fn warnings(&self, earlier: &AvroSchema) -> Vec<Finding> {
        warnings::findings(self, earlier)
    }

    /// Turns a record into one line of JSON.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Undecodable> {
        record::decode(&self.types, self.root, payload, Dialect::Readable)
    }

    /// Turns JSON into a record. `branch` picks a type of a top-level union by its name.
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

/// Names for a message: "`A`, `B`", or the first few "and 7 more".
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

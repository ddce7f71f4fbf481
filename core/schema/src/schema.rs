//! A schema of any kind. Each method hands on to the kind's own module.

use crate::avro::AvroSchema;
use crate::{Direction, Finding, Invalid, Kind, Source, Undecodable, Unencodable, limits};

/// A parsed schema, with all that it refers to.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(AvroSchema),
}

impl Schema {
    /// Parses a schema. Protobuf may be text, or a descriptor in Base64.
    pub fn parse(kind: Kind, text: &str, references: &[Source<'_>]) -> Result<Schema, Invalid> {
        limits::check_sizes(text, references)?;
        let parsed = match kind {
            Kind::Avro => Parsed::Avro(AvroSchema::parse(text, references)?),

            Kind::Protobuf => return Err(Invalid::new("Protobuf schemas are not supported")),

            Kind::Json => return Err(Invalid::new("JSON schemas are not supported")),
        };
        Ok(Schema(parsed))
    }

    /// Its language.
    pub fn kind(&self) -> Kind {
        match &self.0 {
            Parsed::Avro(_) => Kind::Avro,
        }
    }

    /// The text as Confluent's registry stores it, to the byte.
    pub fn text(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
        }
    }

    /// The schema as `normalize=true` stores it.
    pub fn normalized(&self) -> Result<Schema, Invalid> {
        Ok(Schema(match &self.0 {
            Parsed::Avro(schema) => Parsed::Avro(schema.normalized()?),
        }))
    }

    /// Protobuf's descriptor in Base64, for `format=serialized`. The other kinds have none.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(_) => None,
        }
    }

    /// The text on several lines, for people and for line differences.
    pub fn pretty(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.pretty(),
        }
    }

    /// Why this schema may not follow `writer` at level `BACKWARD`. Empty if it may.
    pub fn reads(&self, writer: &Schema) -> Vec<Finding> {
        self.compare(writer, Direction::Backward)
    }

    /// Why this schema may not follow `reader` at level `FORWARD`. Empty if it may.
    pub fn is_read_by(&self, reader: &Schema) -> Vec<Finding> {
        reader.compare(self, Direction::Forward)
    }

    /// Why this schema cannot read the records of `writer`.
    fn compare(&self, writer: &Schema, direction: Direction) -> Vec<Finding> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.compare(writer, direction),
        }
    }

    /// The changes from `earlier` to this schema that the rules allow, but that spoil data.
    pub fn warnings(&self, earlier: &Schema) -> Vec<Finding> {
        match (&self.0, &earlier.0) {
            (Parsed::Avro(new), Parsed::Avro(earlier)) => new.warnings(earlier),
        }
    }

    /// Turns the bytes after the id into one line of JSON. With Protobuf they begin with the message indexes.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(payload),
        }
    }

    /// The reverse of [`Schema::decode`]. `message` picks a Protobuf message, or a branch of a top-level Avro union.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Unencodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(json, message),
        }
    }
}

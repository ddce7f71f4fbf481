//! A schema of any kind. Each method hands on to the kind's own module.

use crate::avro::AvroSchema;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::{Direction, Finding, Invalid, Kind, Source, Undecodable, Unencodable, limits};

/// A parsed schema, with all that it refers to.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

impl Schema {
    /// Parses a schema. Protobuf may be text, or a descriptor in Base64.
    pub fn parse(kind: Kind, text: &str, references: &[Source<'_>]) -> Result<Schema, Invalid> {
        limits::check_sizes(text, references)?;
        let parsed = match kind {
            Kind::Avro => Parsed::Avro(AvroSchema::parse(text, references)?),
            Kind::Protobuf => Parsed::Protobuf(ProtobufSchema::parse(text, references)?),
            Kind::Json => Parsed::Json(JsonSchema::parse(text, references)?),
        };
        Ok(Schema(parsed))
    }

    /// Its language.
    pub fn kind(&self) -> Kind {
        match &self.0 {
            Parsed::Avro(_) => Kind::Avro,
            Parsed::Protobuf(_) => Kind::Protobuf,
            Parsed::Json(_) => Kind::Json,
        }
    }

    /// The text as Confluent's registry stores it, to the byte.
    pub fn text(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
        }
    }

    /// The schema as `normalize=true` stores it.
    pub fn normalized(&self) -> Result<Schema, Invalid> {
        Ok(Schema(match &self.0 {
            Parsed::Avro(schema) => Parsed::Avro(schema.normalized()?),
            Parsed::Protobuf(schema) => Parsed::Protobuf(schema.normalized()?),
            Parsed::Json(schema) => Parsed::Json(schema.normalized()?),
        }))
    }

    /// Protobuf's descriptor in Base64, for `format=serialized`. The other kinds have none.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(_) => None,
            Parsed::Protobuf(schema) => Some(schema.serialized()),
            Parsed::Json(_) => None,
        }
    }

    /// The text on several lines, for people and for line differences.
    pub fn pretty(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.pretty(),
            Parsed::Protobuf(schema) => schema.pretty(),
            Parsed::Json(schema) => schema.pretty(),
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
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.compare(writer, direction),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.compare(writer, direction),
            _ => {
                let (earlier, new) = match direction {
                    Direction::Backward => (writer.kind(), self.kind()),
                    Direction::Forward => (self.kind(), writer.kind()),
                };
                let problem = format!("the schema's type has changed from {earlier} to {new}");
                let cure = "use another subject, or set this one's compatibility to NONE";
                vec![Finding::new("SCHEMA_TYPE_CHANGED", "", problem).with_cure(cure)]
            }
        }
    }

    /// The changes from `earlier` to this schema that the rules allow, but that spoil data.
    pub fn warnings(&self, earlier: &Schema) -> Vec<Finding> {
        match (&self.0, &earlier.0) {
            (Parsed::Avro(new), Parsed::Avro(earlier)) => new.warnings(earlier),
            (Parsed::Protobuf(new), Parsed::Protobuf(earlier)) => new.warnings(earlier),
            (Parsed::Json(new), Parsed::Json(earlier)) => new.warnings(earlier),
            _ => Vec::new(),
        }
    }

    /// Turns the bytes after the id into one line of JSON. With Protobuf they begin with the message indexes.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(payload),
            Parsed::Protobuf(schema) => schema.decode(payload),
            Parsed::Json(schema) => schema.decode(payload),
        }
    }

    /// The reverse of [`Schema::decode`]. `message` picks a Protobuf message, or a branch of a top-level Avro union.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Unencodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(json, message),
            Parsed::Protobuf(schema) => schema.encode(json, message),
            Parsed::Json(schema) => schema.encode(json, message),
        }
    }
}

//! A schema of any kind. Each method hands on to the kind's own module.

use crate::avro::AvroSchema;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::tags::{TAGS_KEY, Visit};
use crate::{Direction, Finding, Invalid, Kind, Policy, Source, Undecodable, Unencodable, limits};

/// A parsed schema, with all that it refers to.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

/// Another way to write a schema. Each belongs to one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Avro with its referenced types defined in the text.
    Resolved,
    /// Protobuf's descriptor in Base64.
    Serialized,
    /// Protobuf without extensions and custom options.
    IgnoreExtensions,
}

impl Format {
    /// The format that the REST API calls so, if this kind has it.
    pub fn of(kind: Kind, name: &str) -> Option<Format> {
        match (kind, name.to_ascii_lowercase().as_str()) {
            (Kind::Avro, "resolved") => Some(Format::Resolved),
            (Kind::Protobuf, "serialized") => Some(Format::Serialized),
            (Kind::Protobuf, "ignore_extensions") => Some(Format::IgnoreExtensions),
            _ => None,
        }
    }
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

    /// What a registry demands only of new schemas: Avro's names are identifiers, and its defaults fit their types.
    pub fn validate(&self) -> Result<(), Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.validate(),
            Parsed::Protobuf(_) | Parsed::Json(_) => Ok(()),
        }
    }

    /// What the setting `validateFields` demands of the text. `references` are those that it was parsed with.
    pub fn validate_fields(&self, references: &[Source<'_>]) -> Result<(), Invalid> {
        match &self.0 {
            Parsed::Avro(_) => Ok(()),
            Parsed::Protobuf(schema) => schema.check_imports(references),
            Parsed::Json(schema) => {
                match schema.top_level_fields().iter().find(|name| name.starts_with("$$")) {
                    Some(name) => {
                        Err(Invalid::new(format!("the property `{name}` begins with `$$`: rename it")))
                    }
                    None => Ok(()),
                }
            }
        }
    }

    /// The names of the fields of the outermost record, messages or object.
    pub fn top_level_fields(&self) -> Vec<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.top_level_fields(),
            Parsed::Protobuf(schema) => schema.top_level_fields(),
            Parsed::Json(schema) => schema.top_level_fields(),
        }
    }

    /// Whether a look-up with one finds the other. In Avro it does not count whether a type is referenced or written out,
    /// nor in which order attributes and aliases come.
    pub fn is_equivalent(&self, other: &Schema) -> bool {
        match (&self.0, &other.0) {
            (Parsed::Avro(one), Parsed::Avro(other)) => one.is_equivalent(other),
            _ => self.kind() == other.kind() && self.text() == other.text(),
        }
    }

    /// The text in a format; the stored text if that is a format of another kind.
    pub fn formatted(&self, format: Format) -> Result<String, Invalid> {
        match (&self.0, format) {
            (Parsed::Avro(schema), Format::Resolved) => schema.resolved(),
            (Parsed::Protobuf(schema), Format::Serialized) => Ok(schema.serialized()),
            (Parsed::Protobuf(schema), Format::IgnoreExtensions) => schema.without_extensions(),
            _ => Ok(self.text().to_owned()),
        }
    }

    /// Shows the tags of each record and field to `visit`, and returns the text with what that has made of them.
    pub(crate) fn visit_tags(&self, visit: &mut Visit<'_>) -> Result<String, Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.visit_tags(visit),
            Parsed::Protobuf(schema) => schema.visit_tags(visit),
            Parsed::Json(_) => Err(Invalid::new(format!(
                "this registry has no paths for the tags of a JSON schema: read and write `{TAGS_KEY}` in its text"
            ))),
        }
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

    /// The text that `normalize=true` stored in earlier releases, where that may be another.
    pub fn former_normal_text(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.former_normal_text(),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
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
        self.follows(writer, Direction::Backward, Policy::Strict)
    }

    /// Why this schema may not follow `reader` at level `FORWARD`. Empty if it may.
    pub fn is_read_by(&self, reader: &Schema) -> Vec<Finding> {
        self.follows(reader, Direction::Forward, Policy::Strict)
    }

    /// Why this schema may not follow `earlier` in one direction. Empty if it may.
    pub fn follows(&self, earlier: &Schema, direction: Direction, policy: Policy) -> Vec<Finding> {
        match direction {
            Direction::Backward => self.compare(earlier, direction, policy),
            Direction::Forward => earlier.compare(self, direction, policy),
        }
    }

    /// Why this schema cannot read the records of `writer`.
    fn compare(&self, writer: &Schema, direction: Direction, policy: Policy) -> Vec<Finding> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.compare(writer, direction),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.compare(writer, direction),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.compare_under(policy, writer, direction),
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

    /// As [`Schema::decode`], with the fields that Protobuf's writers leave out because they are zero, false or empty.
    pub fn decode_with_zeros(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.decode_with_zeros(payload),
            Parsed::Avro(_) | Parsed::Json(_) => self.decode(payload),
        }
    }

    /// As [`Schema::decode`], in the JSON that Confluent's REST Proxy gives: that of Avro's and Protobuf's specifications.
    pub fn decode_standard(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode_standard(payload),
            Parsed::Protobuf(schema) => schema.decode_standard(payload),
            Parsed::Json(schema) => schema.decode(payload),
        }
    }

    /// The reverse of [`Schema::decode_standard`]. With Protobuf it writes the file's first message.
    pub fn encode_standard(&self, json: &str) -> Result<Vec<u8>, Unencodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode_standard(json),
            Parsed::Protobuf(_) | Parsed::Json(_) => self.encode(json, None),
        }
    }

    /// What `RecordNameStrategy` calls it: the full name of Avro's type or Protobuf's first message, or a JSON schema's title.
    pub fn record_name(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.record_name(),
            Parsed::Protobuf(schema) => schema.record_name(),
            Parsed::Json(schema) => schema.record_name(),
        }
    }

    /// The Protobuf message of a record, unless it is the file's first. Its JSON does not tell.
    pub fn other_message(&self, payload: &[u8]) -> Option<&str> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.other_message(payload),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// The fields that may have been proto2 groups in a descriptor. They are written so only with `"@group": true`.
    pub fn possible_groups(&self) -> Vec<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.possible_groups(),
            Parsed::Avro(_) | Parsed::Json(_) => Vec::new(),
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

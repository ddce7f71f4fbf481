//! [`Schema`], the common interface to all schema types. Each method dispatches to the Avro, Protobuf or JSON
//! Schema module.

use crate::avro::AvroSchema;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::tags::{TAGS_KEY, Visit};
use crate::{Direction, Finding, Invalid, Kind, Policy, Source, Undecodable, Unencodable, limits};

/// A parsed Avro, Protobuf or JSON schema, including the schemas that it references.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

/// An alternative output format for a schema's text. Each format applies to only one schema type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// An Avro schema with the definitions of its referenced types inlined.
    Resolved,
    /// A Protobuf schema as a Base64-encoded file descriptor.
    Serialized,
    /// A Protobuf schema without extensions and custom options.
    IgnoreExtensions,
}

impl Format {
    /// Parses a format's name from the REST API. Returns `None` if `schema_type` has no format of that name.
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
    /// Parses a schema. A Protobuf schema may be source text or a Base64-encoded file descriptor.
    pub fn parse(kind: Kind, text: &str, references: &[Source<'_>]) -> Result<Schema, Invalid> {
        limits::check_sizes(text, references)?;
        let parsed = match kind {
            Kind::Avro => Parsed::Avro(AvroSchema::parse(text, references)?),
            Kind::Protobuf => Parsed::Protobuf(ProtobufSchema::parse(text, references)?),
            Kind::Json => Parsed::Json(JsonSchema::parse(text, references)?),
        };
        Ok(Schema(parsed))
    }

    /// Applies the checks that a registry enforces only for new schemas: Avro names must be identifiers, and
    /// Avro defaults must match their types.
    pub fn validate(&self) -> Result<(), Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.validate(),
            Parsed::Protobuf(_) | Parsed::Json(_) => Ok(()),
        }
    }

    /// Applies the checks that the `validateFields` setting enables. `references` must be the references that
    /// the schema was parsed with.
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

    /// Returns the field names of the top-level Avro record, Protobuf messages or JSON object.
    pub fn top_level_fields(&self) -> Vec<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.top_level_fields(),
            Parsed::Protobuf(schema) => schema.top_level_fields(),
            Parsed::Json(schema) => schema.top_level_fields(),
        }
    }

    /// Whether a registry lookup treats the two schemas as the same. For Avro, this ignores whether a type is
    /// referenced or inlined, and the order of attributes and aliases.
    pub fn is_equivalent(&self, other: &Schema) -> bool {
        match (&self.0, &other.0) {
            (Parsed::Avro(one), Parsed::Avro(other)) => one.is_equivalent(other),
            _ => self.kind() == other.kind() && self.text() == other.text(),
        }
    }

    /// Returns the schema's text in `format`, or the stored text if the format belongs to another schema type.
    pub fn formatted(&self, format: Format) -> Result<String, Invalid> {
        match (&self.0, format) {
            (Parsed::Avro(schema), Format::Resolved) => schema.resolved(),
            (Parsed::Protobuf(schema), Format::Serialized) => Ok(schema.serialized()),
            (Parsed::Protobuf(schema), Format::IgnoreExtensions) => schema.without_extensions(),
            _ => Ok(self.text().to_owned()),
        }
    }

    /// Calls `visitor` with the tags of each record and field, and returns the schema's text with the visitor's
    /// changes applied.
    pub(crate) fn visit_tags(&self, visit: &mut Visit<'_>) -> Result<String, Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.visit_tags(visit),
            Parsed::Protobuf(schema) => schema.visit_tags(visit),
            Parsed::Json(_) => Err(Invalid::new(format!(
                "this registry has no paths for the tags of a JSON schema: read and write `{TAGS_KEY}` in its text"
            ))),
        }
    }

    /// Returns the schema's language: Avro, Protobuf or JSON Schema.
    pub fn kind(&self) -> Kind {
        match &self.0 {
            Parsed::Avro(_) => Kind::Avro,
            Parsed::Protobuf(_) => Kind::Protobuf,
            Parsed::Json(_) => Kind::Json,
        }
    }

    /// Returns the schema's text, byte for byte as Confluent's registry stores it.
    pub fn text(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
        }
    }

    /// Returns the normalized schema, which the registry stores for `normalize=true`.
    pub fn normalized(&self) -> Result<Schema, Invalid> {
        Ok(Schema(match &self.0 {
            Parsed::Avro(schema) => Parsed::Avro(schema.normalized()?),
            Parsed::Protobuf(schema) => Parsed::Protobuf(schema.normalized()?),
            Parsed::Json(schema) => Parsed::Json(schema.normalized()?),
        }))
    }

    /// Returns the text that earlier releases stored for `normalize=true`, or `None` if it cannot differ from
    /// the current normalized text.
    pub fn former_normal_text(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.former_normal_text(),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Returns the Base64-encoded Protobuf descriptor for `format=serialized`, or `None` for other schema
    /// types.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(_) => None,
            Parsed::Protobuf(schema) => Some(schema.serialized()),
            Parsed::Json(_) => None,
        }
    }

    /// Returns the schema's text pretty-printed on multiple lines, for display and line-based diffs.
    pub fn pretty(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.pretty(),
            Parsed::Protobuf(schema) => schema.pretty(),
            Parsed::Json(schema) => schema.pretty(),
        }
    }

    /// Checks that this schema can succeed `writer` at level `BACKWARD`. Returns the incompatibilities, or an
    /// empty list if compatible.
    pub fn reads(&self, writer: &Schema) -> Vec<Finding> {
        self.follows(writer, Direction::Backward, Policy::Strict)
    }

    /// Checks that this schema can succeed `reader` at level `FORWARD`. Returns the incompatibilities, or an
    /// empty list if compatible.
    pub fn is_read_by(&self, reader: &Schema) -> Vec<Finding> {
        self.follows(reader, Direction::Forward, Policy::Strict)
    }

    /// Checks this new schema against `earlier` in one direction. Returns the incompatibilities, or an empty
    /// list if compatible.
    pub fn follows(&self, earlier: &Schema, direction: Direction, policy: Policy) -> Vec<Finding> {
        match direction {
            Direction::Backward => self.compare(earlier, direction, policy),
            Direction::Forward => earlier.compare(self, direction, policy),
        }
    }

    /// Returns the reasons why this schema cannot read records written with `writer`.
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

    /// Returns the changes from `earlier` to this schema that the compatibility rules allow but that can
    /// corrupt data.
    pub fn warnings(&self, earlier: &Schema) -> Vec<Finding> {
        match (&self.0, &earlier.0) {
            (Parsed::Avro(new), Parsed::Avro(earlier)) => new.warnings(earlier),
            (Parsed::Protobuf(new), Parsed::Protobuf(earlier)) => new.warnings(earlier),
            (Parsed::Json(new), Parsed::Json(earlier)) => new.warnings(earlier),
            _ => Vec::new(),
        }
    }

    /// Decodes a payload (the bytes after the schema id) into single-line JSON. A Protobuf payload starts with
    /// the message indexes.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(payload),
            Parsed::Protobuf(schema) => schema.decode(payload),
            Parsed::Json(schema) => schema.decode(payload),
        }
    }

    /// Like [`Schema::decode`], but also prints the Protobuf fields that writers omit because they are zero,
    /// false or empty.
    pub fn decode_with_zeros(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.decode_with_zeros(payload),
            Parsed::Avro(_) | Parsed::Json(_) => self.decode(payload),
        }
    }

    /// Like [`Schema::decode`], but uses the JSON encoding of the Avro and Protobuf specifications, as
    /// Confluent's REST Proxy does.
    pub fn decode_standard(&self, payload: &[u8]) -> Result<String, Undecodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode_standard(payload),
            Parsed::Protobuf(schema) => schema.decode_standard(payload),
            Parsed::Json(schema) => schema.decode(payload),
        }
    }

    /// Encodes JSON as a payload; the inverse of [`Schema::decode_standard`]. For Protobuf, it encodes the
    /// file's first message type.
    pub fn encode_standard(&self, json: &str) -> Result<Vec<u8>, Unencodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode_standard(json),
            Parsed::Protobuf(_) | Parsed::Json(_) => self.encode(json, None),
        }
    }

    /// Returns the name that `RecordNameStrategy` uses: the full name of the Avro type or of the first Protobuf
    /// message, or a JSON schema's title.
    pub fn record_name(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.record_name(),
            Parsed::Protobuf(schema) => schema.record_name(),
            Parsed::Json(schema) => schema.record_name(),
        }
    }

    /// Returns the name of a payload's Protobuf message type, which the decoded JSON does not show. Returns
    /// `None` for the file's first message type and for other schema types.
    pub fn other_message(&self, payload: &[u8]) -> Option<&str> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.other_message(payload),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Returns the Protobuf fields that may have been proto2 groups in the descriptor from which the text was
    /// printed. The encoder writes such a field as a group only if its JSON has `"@group": true`.
    pub fn possible_groups(&self) -> Vec<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.possible_groups(),
            Parsed::Avro(_) | Parsed::Json(_) => Vec::new(),
        }
    }

    /// Encodes JSON as a payload; the inverse of [`Schema::decode`]. `message` selects a Protobuf message type
    /// or a branch of a top-level Avro union.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Unencodable> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(json, message),
            Parsed::Protobuf(schema) => schema.encode(json, message),
            Parsed::Json(schema) => schema.encode(json, message),
        }
    }
}

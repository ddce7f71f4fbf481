//! [`Schema`], the common interface to all schema types. Each method dispatches to the Avro, Protobuf or JSON
//! Schema module.

use crate::avro::AvroSchema;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::tags::{TAGS_KEY, TagVisitor};
use crate::{
    CompatibilityDirection, CompatibilityFinding, CompatibilityPolicy, RecordDecodeError, RecordEncodeError,
    ResolvedReference, SchemaError, SchemaType, limits,
};

/// A parsed Avro, Protobuf or JSON schema, including the schemas that it references.
#[derive(Debug)]
pub struct Schema(ParsedSchema);

#[derive(Debug)]
enum ParsedSchema {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

/// An alternative output format for a schema's text. Each format applies to only one schema type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaFormat {
    /// An Avro schema with the definitions of its referenced types inlined.
    Resolved,
    /// A Protobuf schema as a Base64-encoded file descriptor.
    Serialized,
    /// A Protobuf schema without extensions and custom options. Confluent's own options (`confluent.*`) remain.
    IgnoreExtensions,
}

impl SchemaFormat {
    /// Parses a format's name from the REST API. Returns `None` if `schema_type` has no format of that name.
    pub fn from_name(schema_type: SchemaType, name: &str) -> Option<SchemaFormat> {
        match (schema_type, name.to_ascii_lowercase().as_str()) {
            (SchemaType::Avro, "resolved") => Some(SchemaFormat::Resolved),
            (SchemaType::Protobuf, "serialized") => Some(SchemaFormat::Serialized),
            (SchemaType::Protobuf, "ignore_extensions") => Some(SchemaFormat::IgnoreExtensions),
            _ => None,
        }
    }
}

impl Schema {
    /// Parses a schema. A Protobuf schema may be source text or a Base64-encoded file descriptor.
    pub fn parse(
        schema_type: SchemaType,
        text: &str,
        references: &[ResolvedReference<'_>],
    ) -> Result<Schema, SchemaError> {
        limits::check_sizes(text, references)?;
        let parsed = match schema_type {
            SchemaType::Avro => ParsedSchema::Avro(AvroSchema::parse(text, references)?),
            SchemaType::Protobuf => ParsedSchema::Protobuf(ProtobufSchema::parse(text, references)?),
            SchemaType::Json => ParsedSchema::Json(JsonSchema::parse(text, references)?),
        };
        Ok(Schema(parsed))
    }

    /// Applies the checks that a registry enforces only for new schemas: Avro names must be identifiers, and
    /// Avro defaults must match their types.
    pub fn validate(&self) -> Result<(), SchemaError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.validate(),
            ParsedSchema::Protobuf(_) | ParsedSchema::Json(_) => Ok(()),
        }
    }

    /// Applies the checks that the registry's `validateFields` setting enables: a Protobuf schema must import
    /// the referenced types that it uses, and a JSON schema's top-level property names must not start with
    /// `$$`. `references` must be the references that the schema was parsed with.
    pub fn validate_fields(&self, references: &[ResolvedReference<'_>]) -> Result<(), SchemaError> {
        match &self.0 {
            ParsedSchema::Avro(_) => Ok(()),
            ParsedSchema::Protobuf(schema) => schema.check_imports(references),
            ParsedSchema::Json(schema) => {
                match schema.top_level_fields().iter().find(|name| name.starts_with("$$")) {
                    Some(name) => {
                        Err(SchemaError::new(format!("the property `{name}` begins with `$$`: rename it")))
                    }
                    None => Ok(()),
                }
            }
        }
    }

    /// Returns the field names of the top-level Avro record, Protobuf messages or JSON object.
    pub fn top_level_fields(&self) -> Vec<String> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.top_level_fields(),
            ParsedSchema::Protobuf(schema) => schema.top_level_fields(),
            ParsedSchema::Json(schema) => schema.top_level_fields(),
        }
    }

    /// Whether a registry lookup treats the two schemas as the same. For Avro, this ignores whether a type is
    /// referenced or inlined, and the order of attributes and aliases.
    pub fn is_equivalent(&self, other: &Schema) -> bool {
        match (&self.0, &other.0) {
            (ParsedSchema::Avro(this), ParsedSchema::Avro(other)) => this.is_equivalent(other),
            _ => self.schema_type() == other.schema_type() && self.text() == other.text(),
        }
    }

    /// Returns the schema's text in `format`, or the stored text if the format belongs to another schema type.
    pub fn formatted(&self, format: SchemaFormat) -> Result<String, SchemaError> {
        match (&self.0, format) {
            (ParsedSchema::Avro(schema), SchemaFormat::Resolved) => schema.resolved(),
            (ParsedSchema::Protobuf(schema), SchemaFormat::Serialized) => Ok(schema.serialized()),
            (ParsedSchema::Protobuf(schema), SchemaFormat::IgnoreExtensions) => schema.without_extensions(),
            _ => Ok(self.text().to_owned()),
        }
    }

    /// Calls `visitor` with the tags of each record and field, and returns the schema's text with the visitor's
    /// changes applied. Always fails for a JSON schema.
    pub(crate) fn visit_tags(&self, visitor: &mut TagVisitor<'_>) -> Result<String, SchemaError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.visit_tags(visitor),
            ParsedSchema::Protobuf(schema) => schema.visit_tags(visitor),
            ParsedSchema::Json(_) => Err(SchemaError::new(format!(
                "this registry has no paths for the tags of a JSON schema: read and write `{TAGS_KEY}` in its text"
            ))),
        }
    }

    /// Returns the schema's language: Avro, Protobuf or JSON Schema.
    pub fn schema_type(&self) -> SchemaType {
        match &self.0 {
            ParsedSchema::Avro(_) => SchemaType::Avro,
            ParsedSchema::Protobuf(_) => SchemaType::Protobuf,
            ParsedSchema::Json(_) => SchemaType::Json,
        }
    }

    /// Returns the schema's text, byte for byte as Confluent's registry stores it.
    pub fn text(&self) -> &str {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.text(),
            ParsedSchema::Protobuf(schema) => schema.text(),
            ParsedSchema::Json(schema) => schema.text(),
        }
    }

    /// Returns the normalized schema, which the registry stores for `normalize=true`.
    pub fn normalized(&self) -> Result<Schema, SchemaError> {
        Ok(Schema(match &self.0 {
            ParsedSchema::Avro(schema) => ParsedSchema::Avro(schema.normalized()?),
            ParsedSchema::Protobuf(schema) => ParsedSchema::Protobuf(schema.normalized()?),
            ParsedSchema::Json(schema) => ParsedSchema::Json(schema.normalized()?),
        }))
    }

    /// Returns the text that earlier Highwater releases stored when a client registered this schema with
    /// `normalize=true`. The registry searches for this text too, to find the versions that those releases
    /// registered.
    ///
    /// Returns `None` if normalizing fails, or if the text cannot differ from the current normalized text. Only
    /// a Protobuf schema with both a `oneof` and a `group` can differ.
    pub fn legacy_normalized_text(&self) -> Option<String> {
        match &self.0 {
            ParsedSchema::Protobuf(schema) => schema.legacy_normalized_text(),
            ParsedSchema::Avro(_) | ParsedSchema::Json(_) => None,
        }
    }

    /// Returns the Base64-encoded Protobuf descriptor for `format=serialized`, or `None` for other schema
    /// types.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            ParsedSchema::Avro(_) => None,
            ParsedSchema::Protobuf(schema) => Some(schema.serialized()),
            ParsedSchema::Json(_) => None,
        }
    }

    /// Returns the schema's text pretty-printed on multiple lines, for display and line-based diffs.
    pub fn pretty(&self) -> String {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.pretty(),
            ParsedSchema::Protobuf(schema) => schema.pretty(),
            ParsedSchema::Json(schema) => schema.pretty(),
        }
    }

    /// Checks `BACKWARD` compatibility: this new schema must be able to read records written with the earlier
    /// schema `writer`. Returns the incompatibilities, or an empty list if compatible.
    pub fn check_backward(&self, writer: &Schema) -> Vec<CompatibilityFinding> {
        self.check_compatibility(writer, CompatibilityDirection::Backward, CompatibilityPolicy::Strict)
    }

    /// Checks `FORWARD` compatibility: the earlier schema `reader` must be able to read records written with
    /// this new schema. Returns the incompatibilities, or an empty list if compatible.
    pub fn check_forward(&self, reader: &Schema) -> Vec<CompatibilityFinding> {
        self.check_compatibility(reader, CompatibilityDirection::Forward, CompatibilityPolicy::Strict)
    }

    /// Checks that this new schema is backward or forward compatible with `earlier`, as `direction` selects.
    /// Returns the incompatibilities, or an empty list if compatible. `policy` affects only JSON schemas.
    pub fn check_compatibility(
        &self,
        earlier: &Schema,
        direction: CompatibilityDirection,
        policy: CompatibilityPolicy,
    ) -> Vec<CompatibilityFinding> {
        match direction {
            CompatibilityDirection::Backward => self.compare(earlier, direction, policy),
            CompatibilityDirection::Forward => earlier.compare(self, direction, policy),
        }
    }

    /// Returns the reasons why this schema cannot read records written with `writer`.
    fn compare(
        &self,
        writer: &Schema,
        direction: CompatibilityDirection,
        policy: CompatibilityPolicy,
    ) -> Vec<CompatibilityFinding> {
        match (&self.0, &writer.0) {
            (ParsedSchema::Avro(reader), ParsedSchema::Avro(writer)) => reader.compare(writer, direction),
            (ParsedSchema::Protobuf(reader), ParsedSchema::Protobuf(writer)) => {
                reader.compare(writer, direction)
            }
            (ParsedSchema::Json(reader), ParsedSchema::Json(writer)) => {
                reader.compare_with_policy(policy, writer, direction)
            }
            _ => {
                let (earlier, new) = match direction {
                    CompatibilityDirection::Backward => (writer.schema_type(), self.schema_type()),
                    CompatibilityDirection::Forward => (self.schema_type(), writer.schema_type()),
                };
                let problem = format!("the schema's type has changed from {earlier} to {new}");
                let remedy = "use another subject, or set this one's compatibility to NONE";
                vec![CompatibilityFinding::new("SCHEMA_TYPE_CHANGED", "", problem).with_remedy(remedy)]
            }
        }
    }

    /// Returns the changes from `earlier` to this schema that the compatibility rules allow but that can
    /// corrupt data.
    pub fn warnings(&self, earlier: &Schema) -> Vec<CompatibilityFinding> {
        match (&self.0, &earlier.0) {
            (ParsedSchema::Avro(new), ParsedSchema::Avro(earlier)) => new.warnings(earlier),
            (ParsedSchema::Protobuf(new), ParsedSchema::Protobuf(earlier)) => new.warnings(earlier),
            (ParsedSchema::Json(new), ParsedSchema::Json(earlier)) => new.warnings(earlier),
            _ => Vec::new(),
        }
    }

    /// Decodes a payload (the bytes after the schema id) into single-line JSON. A Protobuf payload starts with
    /// the message indexes.
    pub fn decode(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.decode(payload),
            ParsedSchema::Protobuf(schema) => schema.decode(payload),
            ParsedSchema::Json(schema) => schema.decode(payload),
        }
    }

    /// Like [`Schema::decode`], but also prints the Protobuf fields that writers omit because they are zero,
    /// false or empty.
    pub fn decode_with_zeros(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        match &self.0 {
            ParsedSchema::Protobuf(schema) => schema.decode_with_zeros(payload),
            ParsedSchema::Avro(_) | ParsedSchema::Json(_) => self.decode(payload),
        }
    }

    /// Like [`Schema::decode_with_zeros`], but marks Avro's unions, decimals and times for a filter. See
    /// [`typed_json`](crate::typed_json).
    pub fn decode_typed(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.decode_typed(payload),
            ParsedSchema::Protobuf(_) | ParsedSchema::Json(_) => self.decode_with_zeros(payload),
        }
    }

    /// Like [`Schema::decode`], but uses the JSON encoding of the Avro and Protobuf specifications, as
    /// Confluent's REST Proxy does.
    pub fn decode_standard(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.decode_standard(payload),
            ParsedSchema::Protobuf(schema) => schema.decode_standard(payload),
            ParsedSchema::Json(schema) => schema.decode(payload),
        }
    }

    /// Encodes JSON as a payload; the inverse of [`Schema::decode_standard`]. For Protobuf, it encodes the
    /// file's first message type.
    pub fn encode_standard(&self, json: &str) -> Result<Vec<u8>, RecordEncodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.encode_standard(json),
            ParsedSchema::Protobuf(_) | ParsedSchema::Json(_) => self.encode(json, None),
        }
    }

    /// Like [`Schema::decode_with_zeros`], but prints Avro's longs as strings, as Protobuf prints its 64-bit
    /// integers.
    pub fn decode_lossless(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.decode_lossless(payload),
            ParsedSchema::Protobuf(_) | ParsedSchema::Json(_) => self.decode_with_zeros(payload),
        }
    }

    /// Encodes JSON as a payload; the inverse of [`Schema::decode_lossless`]. A long may also be a number.
    pub fn encode_lossless(&self, json: &str) -> Result<Vec<u8>, RecordEncodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.encode_lossless(json),
            ParsedSchema::Protobuf(_) | ParsedSchema::Json(_) => self.encode(json, None),
        }
    }

    /// Returns the name that `RecordNameStrategy` uses: the full name of the Avro type or of the first Protobuf
    /// message, or a JSON schema's title.
    pub fn record_name(&self) -> Option<String> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.record_name(),
            ParsedSchema::Protobuf(schema) => schema.record_name(),
            ParsedSchema::Json(schema) => schema.record_name(),
        }
    }

    /// Returns the full name of a payload's Protobuf message type, which the decoded JSON does not show.
    /// Returns `None` for the file's first message type, for a payload with invalid message indexes, and for
    /// other schema types.
    pub fn non_default_message(&self, payload: &[u8]) -> Option<&str> {
        match &self.0 {
            ParsedSchema::Protobuf(schema) => schema.non_default_message_name(payload),
            ParsedSchema::Avro(_) | ParsedSchema::Json(_) => None,
        }
    }

    /// Returns the full names of the Protobuf message fields that may really be proto2 groups, which have a
    /// different wire format. If a schema is registered as a binary descriptor, its stored text shows a group
    /// as an ordinary message field.
    ///
    /// The encoder writes such a field as a group only if its JSON has `"@group": true`. The list is empty for
    /// proto3 and for other schema types.
    pub fn possible_groups(&self) -> Vec<String> {
        match &self.0 {
            ParsedSchema::Protobuf(schema) => schema.possible_groups(),
            ParsedSchema::Avro(_) | ParsedSchema::Json(_) => Vec::new(),
        }
    }

    /// Encodes JSON as a payload; the inverse of [`Schema::decode`]. `message` selects a Protobuf message type
    /// or a branch of a top-level Avro union.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordEncodeError> {
        match &self.0 {
            ParsedSchema::Avro(schema) => schema.encode(json, message),
            ParsedSchema::Protobuf(schema) => schema.encode(json, message),
            ParsedSchema::Json(schema) => schema.encode(json, message),
        }
    }
}

//! Converts between JSON and the payload that follows a schema id.

use crate::json;
use highwater_schema::frame::SchemaId;
use highwater_schema::{RecordDecodeError, RecordEncodeError, Schema, SchemaType};
use serde::{Deserialize, Serialize};

/// The JSON representation of Avro values: Highwater's readable one, or that of the Avro specification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum AvroJson {
    #[default]
    Readable,
    Standard,
}

/// The JSON representation of values that have a schema of any type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonDialect {
    /// For people: readable Avro, and Protobuf without the fields that are zero.
    Sparse,
    /// For programs, which expect to find a latitude of 0: `Sparse` with the fields that are zero.
    Complete,
    /// For JavaScript: `Complete` with Avro's longs as strings.
    Lossless,
    /// The JSON of the Avro and Protobuf specifications, as in Confluent's REST Proxy.
    Standard,
    /// For filters: `Complete` with the markers of [`highwater_schema::typed_json`].
    Typed,
}

/// A payload that is invalid in the schema that it names.
#[derive(Debug, thiserror::Error)]
#[error("bytes do not fit schema {id}: {reason}")]
pub struct PayloadError {
    id: SchemaId,
    reason: RecordDecodeError,
}

impl JsonDialect {
    /// Applies the user's choice of Avro's JSON to an entry point's default. Other schema types keep the default.
    pub fn with_avro_json(self, avro_json: Option<AvroJson>, schema: &Schema) -> Self {
        match (self, schema.schema_type(), avro_json) {
            (Self::Typed, ..) => self,
            (_, SchemaType::Avro, Some(AvroJson::Standard)) => Self::Standard,
            (Self::Standard, SchemaType::Avro, Some(AvroJson::Readable)) => Self::Lossless,
            _ => self,
        }
    }

    /// Decodes a payload of the schema `id` into one line of JSON. Decoding can be slow.
    pub fn decode(self, schema: &Schema, id: SchemaId, payload: &[u8]) -> Result<String, PayloadError> {
        // People and filters need normalized escapes. Programs do not, which saves building a tree of values.
        if schema.schema_type() == SchemaType::Json && !matches!(self, Self::Sparse | Self::Typed) {
            let mut compact = Vec::with_capacity(payload.len());
            if json::write_json(&mut compact, payload) {
                return Ok(String::from_utf8(compact).expect("valid JSON is UTF-8"));
            }
            return Err(PayloadError { id, reason: RecordDecodeError::new("the record is not JSON") });
        }
        let decoded = match self {
            Self::Sparse => schema.decode(payload),
            Self::Complete => schema.decode_with_zeros(payload),
            Self::Lossless => schema.decode_lossless(payload),
            Self::Standard => schema.decode_standard(payload),
            Self::Typed => schema.decode_typed(payload),
        };
        decoded.map_err(|reason| PayloadError { id, reason })
    }

    /// Encodes one JSON document as a payload. `message` selects a Protobuf message other than the file's first.
    pub fn encode(
        self,
        schema: &Schema,
        json: &str,
        message: Option<&str>,
    ) -> Result<Vec<u8>, RecordEncodeError> {
        match self {
            _ if schema.schema_type() == SchemaType::Protobuf => schema.encode(json, message),
            Self::Sparse | Self::Complete | Self::Typed => schema.encode(json, None),
            Self::Lossless => schema.encode_lossless(json),
            Self::Standard => schema.encode_standard(json),
        }
    }
}

//! Encodes the JSON keys or values of a produce request with a schema, one record per step.

use super::RecordPart;
use super::message::message_name;
use crate::{RestApiError, RestErrorCode};
use bytes::Bytes;
use highwater_codec::json::count_values;
use highwater_codec::{AvroJson, JsonDialect};
use highwater_schema::Schema;
use highwater_schema::frame::{self, SchemaId};
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of JSON values (numbers, strings, arrays and objects) in one key or value. The encoders
/// need about 100 bytes of memory for each.
const VALUES_MAX: usize = 500_000;
/// The fixed part of the limit on a request's encoded size; the limit grows by `BYTES_PER_JSON_BYTE` for each
/// byte of JSON. A limit is needed because field defaults can make a record much larger than its JSON, and only
/// the JSON counts against the HTTP API's memory limit.
const ENCODED_BYTES_BASE: usize = 1 << 20;
const BYTES_PER_JSON_BYTE: usize = 8;
/// The placeholder that is written as the schema id until the schema is registered.
const PENDING_ID: SchemaId = SchemaId::Id(i32::MAX);

/// Formats the JSON path of a key or value for an error message, such as `records[3].value`, from the record's
/// index in the request.
pub type PathFormatter = fn(usize, RecordPart) -> String;

/// Encodes either all keys or all values of a request with one schema. Call `step` until `is_done`, then call
/// `finish`.
#[derive(Debug)]
pub struct PartEncoder {
    schema: Arc<Schema>,
    dialect: JsonDialect,
    message: Option<String>,
    part: RecordPart,
    format_path: PathFormatter,
    /// The JSON text of each record's key or value. `None` represents null.
    texts: Vec<Option<Bytes>>,
    encoded: Vec<u8>,
    /// The byte range in `encoded` of each record encoded so far. `None` represents null.
    ranges: Vec<Option<Range<usize>>>,
    bytes_max: usize,
}

impl PartEncoder {
    /// Creates an encoder that serializes the keys or the values of a produce request with a schema. `texts`
    /// holds the JSON of each record's key or value, or `None` for null. Nothing is encoded until `step` is
    /// called.
    pub fn new(
        schema: Arc<Schema>,
        avro_json: Option<AvroJson>,
        part: RecordPart,
        texts: Vec<Option<Bytes>>,
        format_path: PathFormatter,
    ) -> Self {
        let json_bytes: usize = texts.iter().flatten().map(Bytes::len).sum();
        let bytes_max = ENCODED_BYTES_BASE + BYTES_PER_JSON_BYTE * json_bytes;
        Self {
            dialect: JsonDialect::Standard.with_avro_json(avro_json, &schema),
            schema,
            message: None,
            part,
            format_path,
            encoded: Vec::new(),
            ranges: Vec::with_capacity(texts.len()),
            texts,
            bytes_max,
        }
    }

    /// Selects a Protobuf message by its full name. `None` selects the schema's first message.
    #[must_use]
    pub fn with_message(self, message: Option<String>) -> Self {
        Self { message, ..self }
    }

    /// Whether all records are encoded.
    pub const fn is_done(&self) -> bool {
        self.ranges.len() == self.texts.len()
    }

    /// Encodes the key or value of the next record. Fails if its JSON does not match the schema or exceeds a
    /// size limit. Panics if all records are already encoded.
    pub fn step(&mut self) -> Result<(), RestApiError> {
        let index = self.ranges.len();
        let Some(json) = &self.texts[index] else {
            self.ranges.push(None);
            return Ok(());
        };
        let error_for = |code, reason: String| {
            RestApiError::new(code, format!("{} {reason}.", (self.format_path)(index, self.part)))
        };
        if json.len() > VALUES_MAX && count_values(json) > VALUES_MAX {
            return Err(error_for(
                RestErrorCode::TooLarge,
                format!("has more than {VALUES_MAX} JSON values: split it, or send it as binary data"),
            ));
        }
        let json = str::from_utf8(json)
            .map_err(|_| error_for(RestErrorCode::BadRequest, "is not UTF-8".to_owned()))?;
        let payload = self.dialect.encode(&self.schema, json, self.message.as_deref()).map_err(|reason| {
            error_for(RestErrorCode::Conversion, format!("does not fit its schema: {reason}"))
        })?;
        // The codec also accepts short names, but a subject may have been derived from this one.
        if let Some(requested) = &self.message
            && let Some(full_name) = message_name(&self.schema, &payload)
            && *requested != full_name
        {
            let reason = format!("needs the full name of its message: send {full_name}");
            return Err(error_for(RestErrorCode::Conversion, reason));
        }
        let start = self.encoded.len();
        if start + payload.len() > self.bytes_max {
            let reason = format!(
                "brings the encoded records above {} bytes: send fewer, or write out the fields that have defaults",
                self.bytes_max
            );
            return Err(error_for(RestErrorCode::TooLarge, reason));
        }
        self.encoded.append(&mut frame::join(PENDING_ID, &payload));
        self.ranges.push(Some(start..self.encoded.len()));
        Ok(())
    }

    /// Returns the encoded key or value of the record at `index`, or `None` if it is null. The schema id is
    /// still a placeholder. Panics if that record is not encoded yet.
    pub fn bytes_of(&self, index: usize) -> Option<&[u8]> {
        Some(&self.encoded[self.ranges[index].clone()?])
    }

    /// Writes the schema `id` into each encoded key or value, and returns them in record order, with `None` for
    /// null. Panics unless all records are encoded.
    pub fn finish(mut self, id: i32) -> Vec<Option<Bytes>> {
        assert!(self.is_done(), "each record was encoded");
        let prefix = frame::join(SchemaId::Id(id), &[]);
        for range in self.ranges.iter().flatten() {
            self.encoded[range.start..][..prefix.len()].copy_from_slice(&prefix);
        }
        let encoded = Bytes::from(self.encoded);
        self.ranges.into_iter().map(|range| Some(encoded.slice(range?))).collect()
    }
}

//! Parses the records of a version 3 produce request, `POST /v3/clusters/ID/topics/T/records`, and writes a
//! delivery report for each.

use super::reader::JsonReader;
use super::{NewRecord, ProducedRecord, RecordDraft};
use crate::formats::{SchemaChoice, SchemaType, UsedSchema};
use crate::{RestApiError, RestErrorCode};
use bytes::Bytes;
use highwater_codec::DataFormat;
use highwater_core::ids::PartitionIndex;
use highwater_core::time::Timestamp;
use highwater_schema::json::write_string;
use std::fmt::Write;

/// An example of a record, for error messages.
pub const EXAMPLE: &str = r#"{"value": {"type": "JSON", "data": ...}}"#;

/// The approximate size of one record's delivery report.
pub const REPORT_BYTES: usize = 200;

/// The types without a schema. Confluent's REST Proxy has the first three.
const PLAIN_TYPES: [(&str, DataFormat); 10] = [
    ("BINARY", DataFormat::Base64),
    ("JSON", DataFormat::Json),
    ("STRING", DataFormat::Text),
    ("HEX", DataFormat::Hex),
    ("SHORT", DataFormat::Short),
    ("INT", DataFormat::Int),
    ("LONG", DataFormat::Long),
    ("FLOAT", DataFormat::Float),
    ("DOUBLE", DataFormat::Double),
    ("UUID", DataFormat::Uuid),
];

/// One parsed record of a produce request to version 3 of the REST API.
#[derive(Debug)]
pub struct ParsedRecord {
    /// The record to produce.
    pub draft: RecordDraft,
    /// The encodings of the key and the value, in that order.
    pub encodings: [PartEncoding; 2],
}

/// The way in which a record's key or value is converted to bytes.
#[derive(Debug)]
pub enum PartEncoding {
    /// The key or value is null, and needs no conversion. The request omits it, or gives no data, no schema
    /// fields and no schemaless type.
    Absent,
    /// The key or value has no schema, and the parsed record already holds its final bytes. The string is the
    /// request's `type` field, such as `STRING`.
    Plain(&'static str),
    /// The parsed record holds this key or value as JSON, which still has to be encoded with the selected
    /// schema.
    Pending(Box<SchemaChoice>),
    /// The data were encoded with this schema.
    Encoded(UsedSchema),
}

/// Counts the records of a completely received body. Fails if the body is truncated, is malformed, or has more
/// than `RECORDS_MAX` records, so that such a request is rejected before any record is produced.
pub fn count_records(body: &[u8]) -> Result<usize, RestApiError> {
    JsonReader::new(body, RestErrorCode::BadRequest)?.count_objects()
}

/// Parses one record. `now` is the default for its timestamp.
pub fn parse(text: &[u8], now: Timestamp) -> Result<ParsedRecord, RestApiError> {
    let mut partition = None;
    let mut record = NewRecord { timestamp: now, ..NewRecord::default() };
    let mut key = PartEncoding::Absent;
    let mut value = PartEncoding::Absent;
    JsonReader::new(text, RestErrorCode::BadRequest)?.document(&mut |reader, field| {
        match field {
            "key" => key = parse_part(reader, &mut record.key)?,
            "value" => value = parse_part(reader, &mut record.value)?,
            "partition_id" => partition = reader.integer()?.map(PartitionIndex),
            "headers" => record.headers = reader.headers()?,
            "timestamp" => record.timestamp = reader.timestamp()?.unwrap_or(now),
            _ => {
                let known = format!("key, value, partition_id, headers or timestamp, as in {EXAMPLE}");
                return Err(reader.unknown_field(&known));
            }
        }
        Ok(())
    })?;
    Ok(ParsedRecord { draft: RecordDraft { partition, record }, encodings: [key, value] })
}

/// Parses a record's `key` or `value` object, stores its data in `data`, and returns its encoding.
fn parse_part(reader: &mut JsonReader<'_>, data: &mut Option<Bytes>) -> Result<PartEncoding, RestApiError> {
    if reader.null() {
        return Ok(PartEncoding::Absent);
    }
    if reader.peek() != Some(b'{') {
        return Err(reader.invalid(format!("expected an object with type and data, as in {EXAMPLE}")));
    }
    let mut name = None;
    let mut data_text = None;
    let mut choice = SchemaChoice::default();
    reader.object(&mut |reader, field| {
        match field {
            "type" => name = reader.text()?,
            "data" => *data = reader.data()?,
            "data_text" => data_text = reader.exact_text()?,
            "subject" => choice.subject = reader.text()?,
            "subject_name_strategy" => choice.strategy = reader.text()?,
            "schema" => choice.text = reader.schema()?,
            "message" => choice.message = reader.text()?,
            "schema_id" => choice.id = reader.integer()?,
            "schema_version" => choice.version = reader.integer()?,
            _ => {
                let known = "type, data, schema, schema_id, schema_version, message, subject or \
                             subject_name_strategy";
                return Err(reader.unknown_field(known));
            }
        }
        Ok(())
    })?;
    let has_schema_fields = choice != SchemaChoice::default();
    choice.has_exact_text = data_text.is_some();
    *data = reader.data_or_text("data", data.take(), data_text)?;

    if let Some(name) = name {
        let is_named = |known: &str| name.eq_ignore_ascii_case(known);
        if let Some((plain, format)) = PLAIN_TYPES.into_iter().find(|(known, _)| is_named(known)) {
            if has_schema_fields {
                let message =
                    format!("the type {plain} takes no schema or subject; leave out either them or the type");
                return Err(reader.invalid(message));
            }
            *data = data.take().map_or(Ok(None), |json| plain_bytes(plain, format, json))?;
            return Ok(PartEncoding::Plain(plain));
        }
        choice.kind = [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf]
            .into_iter()
            .find(|kind| is_named(type_name(*kind)));
        if choice.kind.is_none() {
            let plain = PLAIN_TYPES.map(|(name, _)| name).join(", ");
            return Err(reader.invalid(format!("the type must be {plain}, AVRO, JSONSCHEMA or PROTOBUF")));
        }
    }
    let needs_registry = has_schema_fields || data.is_some();
    Ok(if needs_registry { PartEncoding::Pending(Box::new(choice)) } else { PartEncoding::Absent })
}

/// Converts the `data` field of a schemaless key or value to bytes, according to the type `name`. The field was
/// first parsed as JSON, because `type` may follow it.
fn plain_bytes(name: &str, format: DataFormat, json: Bytes) -> Result<Option<Bytes>, RestApiError> {
    let result = match format {
        DataFormat::Base64 => JsonReader::new(&json, RestErrorCode::BadRequest)?.base64(),
        DataFormat::Text => {
            JsonReader::new(&json, RestErrorCode::BadRequest)?.text().map(|text| text.map(Bytes::from))
        }
        DataFormat::Json => Ok(Some(json)),
        _ => format
            .encode(json)
            .map(Some)
            .map_err(|error| RestApiError::new(RestErrorCode::BadRequest, error.to_string())),
    };
    result.map_err(|error| RestApiError {
        message: format!("data of the type {name}: {}", error.message),
        ..error
    })
}

/// Adds a hint about the `type` field to the error if the request specified neither a type nor a schema. Such
/// data use the subject's latest schema; if that schema is unusable, the caller probably forgot the type.
/// Server errors and errors for data that do not match the schema get no hint.
pub fn suggest_type(choice: &SchemaChoice, mut error: RestApiError) -> RestApiError {
    let unspecified = SchemaChoice { has_exact_text: choice.has_exact_text, ..SchemaChoice::default() };
    if *choice == unspecified && error.status < 500 && !error.has_code(RestErrorCode::Conversion) {
        error.message.push_str(" Data without a schema need the type JSON, STRING or BINARY.");
    }
    error
}

const fn type_name(kind: SchemaType) -> &'static str {
    match kind {
        SchemaType::Avro => "AVRO",
        SchemaType::Json => "JSONSCHEMA",
        SchemaType::Protobuf => "PROTOBUF",
    }
}

impl ParsedRecord {
    /// Returns the `key` and `value` members of the record's delivery report, to be passed to
    /// [`ReportWriter::add`].
    pub fn describe(&self) -> String {
        let mut out = String::new();
        let NewRecord { key, value, .. } = &self.draft.record;
        for ((field, data), encoding) in [("key", key), ("value", value)].into_iter().zip(&self.encodings) {
            match encoding {
                PartEncoding::Absent | PartEncoding::Pending(_) => continue,
                PartEncoding::Plain(name) => _ = write!(out, r#","{field}":{{"type":"{name}""#),
                PartEncoding::Encoded(used) => {
                    let _ = write!(out, r#","{field}":{{"type":"{}","subject":"#, type_name(used.kind));
                    write_string(&mut out, &used.subject);
                    let _ = write!(out, r#","schema_id":{},"schema_version":{}"#, used.id, used.version);
                }
            }
            // Java's producer gives null the size −1.
            let _ = write!(out, r#","size":{}}}"#, data.as_ref().map_or(-1, |data| data.len().cast_signed()));
        }
        out
    }
}

/// Writes the delivery reports of one request, as one line of JSON per record.
#[derive(Debug)]
pub struct ReportWriter {
    /// The JSON prefix that the reports of all stored records share.
    success_prefix: String,
    lines: String,
    status: Option<u16>,
}

impl ReportWriter {
    /// Creates a report writer for the records of one topic.
    pub fn new(cluster: &str, topic: &str) -> Self {
        let mut success_prefix = r#"{"error_code":200,"cluster_id":"#.to_owned();
        write_string(&mut success_prefix, cluster);
        success_prefix.push_str(r#","topic_name":"#);
        write_string(&mut success_prefix, topic);
        Self { success_prefix, lines: String::new(), status: None }
    }

    /// Appends the delivery report of a stored record. `description` holds the report's `key` and `value`
    /// members, from `ParsedRecord::describe`.
    pub fn add(
        &mut self,
        ProducedRecord { partition, offset, timestamp }: ProducedRecord,
        description: &str,
    ) {
        let _ = write!(self.lines, r#"{},"partition_id":{partition},"offset":{offset}"#, self.success_prefix);
        if let Ok(time) = jiff::Timestamp::from_millisecond(timestamp.0) {
            // Format the timestamp as Java prints an `Instant`.
            let digits = if timestamp.0 % 1000 == 0 { 0 } else { 3 };
            let _ = write!(self.lines, r#","timestamp":"{time:.digits$}""#);
        }
        self.lines.extend([description, "}\r\n"]);
        if !matches!(self.status, Some(500..)) {
            self.status = Some(200);
        }
    }

    /// Appends the report of a failed record, or of the error that ends the stream.
    pub fn add_failure(&mut self, error: &RestApiError) {
        self.lines.extend([error.json().as_str(), "\r\n"]);
        if matches!((self.status, error.status), (None, _) | (Some(..500), 500..)) {
            self.status = Some(error.status);
        }
    }

    /// Returns the HTTP status for a response with only the reports so far: the first 5xx status among the
    /// failures; otherwise 200 if a record was stored or there are no reports; otherwise the status of the
    /// first failure.
    pub fn status(&self) -> u16 {
        self.status.unwrap_or(200)
    }

    /// Removes and returns the reports written since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.lines).into_bytes()
    }
}

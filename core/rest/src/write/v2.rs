//! Parses the body of a version 2 produce request, `POST /topics/T`, and builds its response.

use super::reader::JsonReader;
use super::{ProducedRecord, RECORDS_MAX, RecordDraft, RecordOutcome, too_many_records};
use crate::formats::{RecordPart, SchemaChoice, SchemaType, schema_missing};
use crate::{EmbeddedFormat, RestApiError, RestErrorCode};
use highwater_core::ids::PartitionIndex;
use highwater_core::time::Timestamp;
use highwater_schema::json::write_string;
use std::fmt::Write;

const EXAMPLE: &str = r#"a body such as {"records": [{"key": ..., "value": ...}]}"#;

/// The approximate size of each record's entry in the response.
pub const OFFSET_BYTES: usize = 64;

/// The parsed body of a produce request to version 2 of the REST API.
#[derive(Debug)]
pub struct ProduceBody {
    /// The records to produce. Never empty.
    pub drafts: Vec<RecordDraft>,
    /// The key schema and the value schema, in that order, if the body specifies them.
    pub schemas: [Option<SchemaChoice>; 2],
}

/// Returns the schema type that an embedded format uses, or `None` if the format has no schema.
pub const fn schema_kind(format: EmbeddedFormat) -> Option<SchemaType> {
    match format {
        EmbeddedFormat::Binary | EmbeddedFormat::Json => None,
        EmbeddedFormat::Avro => Some(SchemaType::Avro),
        EmbeddedFormat::JsonSchema => Some(SchemaType::Json),
        EmbeddedFormat::Protobuf => Some(SchemaType::Protobuf),
    }
}

/// Parses a request body. `partition` and `now` are the defaults for records that specify no partition or
/// timestamp.
pub fn parse(
    body: &[u8],
    format: EmbeddedFormat,
    partition: Option<i32>,
    now: Timestamp,
) -> Result<ProduceBody, RestApiError> {
    let no_records =
        || RestApiError::new(RestErrorCode::Invalid, format!("The request has no records. Send {EXAMPLE}."));
    let mut reader = JsonReader::new(body, RestErrorCode::Invalid)?;
    if matches!(reader.peek(), None | Some(b'[')) {
        return Err(no_records());
    }
    let mut drafts = Vec::new();
    let mut key = SchemaChoice { kind: schema_kind(format), ..SchemaChoice::default() };
    let mut value = key.clone();
    reader.document(&mut |reader, field| {
        match field {
            "records" => reader.array(&mut |reader| {
                if drafts.len() == RECORDS_MAX {
                    return Err(too_many_records());
                }
                parse_record(reader, format, partition, now, [&mut key, &mut value])
                    .map(|draft| drafts.push(draft))
            })?,
            "key_schema" => key.text = reader.schema()?,
            "key_schema_id" => key.id = reader.integer()?,
            "key_message" => key.message = reader.text()?,
            "value_message" => value.message = reader.text()?,
            "value_schema" => value.text = reader.schema()?,
            "value_schema_id" => value.id = reader.integer()?,
            _ => {
                let known = format!(
                    "{EXAMPLE}, with key_schema, value_schema, key_schema_id, value_schema_id, key_message \
                     or value_message"
                );
                return Err(reader.unknown_field(&known));
            }
        }
        Ok(())
    })?;
    if drafts.is_empty() {
        return Err(no_records());
    }
    let schemas = [named_schema(RecordPart::Key, key)?, named_schema(RecordPart::Value, value)?];
    Ok(ProduceBody { drafts, schemas })
}

/// Returns `choice` if it names a schema. Fails if it names only a message.
fn named_schema(part: RecordPart, choice: SchemaChoice) -> Result<Option<SchemaChoice>, RestApiError> {
    if choice.id.is_some() || choice.text.is_some() {
        return Ok(Some(choice));
    }
    if choice.message.is_some() { Err(schema_missing(part)) } else { Ok(None) }
}

fn parse_record(
    reader: &mut JsonReader<'_>,
    format: EmbeddedFormat,
    mut partition: Option<i32>,
    now: Timestamp,
    [key_schema, value_schema]: [&mut SchemaChoice; 2],
) -> Result<RecordDraft, RestApiError> {
    let data = if format == EmbeddedFormat::Binary { JsonReader::base64 } else { JsonReader::data };
    let mut record = super::NewRecord { timestamp: now, ..Default::default() };
    let mut key_text = None;
    let mut value_text = None;
    reader.object(&mut |reader, field| {
        match field {
            "key" => record.key = data(reader)?,
            "value" => record.value = data(reader)?,
            "key_text" if format != EmbeddedFormat::Binary => key_text = reader.exact_text()?,
            "value_text" if format != EmbeddedFormat::Binary => value_text = reader.exact_text()?,
            "partition" => partition = reader.integer()?.or(partition),
            "headers" => record.headers = reader.headers()?,
            "timestamp" => record.timestamp = reader.timestamp()?.unwrap_or(now),
            _ => return Err(reader.unknown_field("key, value, partition, headers or timestamp")),
        }
        Ok(())
    })?;
    key_schema.has_exact_text |= key_text.is_some();
    value_schema.has_exact_text |= value_text.is_some();
    record.key = reader.data_or_text("key", record.key, key_text)?;
    record.value = reader.data_or_text("value", record.value, value_text)?;
    Ok(RecordDraft { partition: partition.map(PartitionIndex), record })
}

/// Prefixes the error's message with the index of the record that caused it.
pub fn with_record_index(index: usize, error: RestApiError) -> RestApiError {
    RestApiError { message: format!("records[{index}]: {}", error.message), ..error }
}

/// Builds the HTTP status and body of a produce response. Many tools check only the status, so it is 200 only
/// if every record was stored, and 4xx only if no record was stored. `schema_ids` holds the ids of the key
/// schema and the value schema, in that order, if the records use them.
pub fn build_response(outcomes: &[RecordOutcome], schema_ids: [Option<i32>; 2]) -> (u16, String) {
    let error = summarize_failures(outcomes);
    let mut out = String::with_capacity(OFFSET_BYTES * (outcomes.len() + 1));
    out.push('{');
    if let Some(error) = &error {
        let _ = write!(out, r#""error_code":{},"message":"#, error.error_code);
        write_string(&mut out, &error.message);
        out.push(',');
    }
    out.push_str(r#""offsets":["#);
    for (index, outcome) in outcomes.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write_offset(&mut out, outcome);
    }
    let [key, value] = schema_ids.map(|id| id.map_or_else(|| "null".to_owned(), |id| id.to_string()));
    let _ = write!(out, r#"],"key_schema_id":{key},"value_schema_id":{value}}}"#);
    (error.map_or(200, |error| error.status), out)
}

/// Appends one record's entry to the response's `offsets` array. The reason for a failure appears only in the
/// top-level message, because repeating it for each record would multiply the response size.
fn write_offset(out: &mut String, outcome: &RecordOutcome) {
    let (code, error) = match outcome {
        RecordOutcome::Stored(ProducedRecord { partition, offset, .. }) => {
            let _ = write!(
                out,
                r#"{{"partition":{partition},"offset":{offset},"error_code":null,"error":null}}"#
            );
            return;
        }
        RecordOutcome::Rejected(_) => (50002, "refused"),
        RecordOutcome::Skipped => (50003, "not stored"),
        RecordOutcome::Unknown(_) => (50003, "not acknowledged"),
    };
    let _ = write!(out, r#"{{"partition":null,"offset":null,"error_code":{code},"error":"{error}"}}"#);
}

fn summarize_failures(outcomes: &[RecordOutcome]) -> Option<RestApiError> {
    let mut stored = 0;
    let mut rejection = None;
    let mut unknown_reason = None;
    for (index, outcome) in outcomes.iter().enumerate() {
        match outcome {
            RecordOutcome::Stored(_) => stored += 1,
            RecordOutcome::Rejected(error) => rejection = rejection.or(Some((index, error))),
            RecordOutcome::Unknown(reason) => unknown_reason = unknown_reason.or(Some(reason)),
            RecordOutcome::Skipped => {}
        }
    }
    let count = || format!("{stored} of {} records are acknowledged", outcomes.len());
    let rejection = rejection.map(|(index, error)| with_record_index(index, RestApiError::clone(error)));
    match (rejection, unknown_reason) {
        (None, None) => None,
        (Some(rejection), None) if stored == 0 => Some(rejection),
        (Some(RestApiError { message, .. }), _) => Some(RestApiError::new(
            RestErrorCode::Kafka,
            format!("{message}; {}, as `offsets` shows", count()),
        )),
        (None, Some(reason)) => {
            let message = format!(
                "{reason}; {}: send those without an offset again, which may store them twice",
                count()
            );
            Some(RestApiError::new(RestErrorCode::Unavailable, message))
        }
    }
}

//! Parses the records of a version 3 produce request, `POST /v3/clusters/ID/topics/T/records`, and writes a
//! delivery report for each.

use super::reader::Reader;
use super::{Draft, NewRecord, Stored};
use crate::formats::{Kind, SchemaChoice, UsedSchema};
use crate::{Code, Problem};
use bytes::Bytes;
use highwater_core::ids::PartitionIndex;
use highwater_core::time::Timestamp;
use highwater_schema::json::write_string;
use std::fmt::Write;

/// An example of a record, for error messages.
pub const EXAMPLE: &str = r#"{"value": {"type": "JSON", "data": ...}}"#;

/// The approximate size of one record's delivery report.
pub const REPORT_BYTES: usize = 200;

/// One parsed record of a version 3 produce request.
#[derive(Debug)]
pub struct Request {
    /// The record to produce.
    pub draft: Draft,
    /// The encodings of the key and the value, in that order.
    pub encodings: [Encoding; 2],
}

/// The way in which a record's key or value is converted to bytes.
#[derive(Debug)]
pub enum Encoding {
    /// The request contains no data for this key or value.
    Absent,
    /// The type is `BINARY`, `JSON` or `STRING`, and the draft already holds the final bytes.
    Plain(&'static str),
    /// The draft holds JSON that still has to be encoded with the selected schema.
    Chosen(Box<SchemaChoice>),
    /// The data were encoded with this schema.
    Used(UsedSchema),
}

/// Counts the records of a completely received body. A truncated or malformed body fails here, before any
/// record is produced.
pub fn count_records(body: &[u8]) -> Result<usize, Problem> {
    Reader::new(body, Code::BadRequest)?.sequence()
}

/// Parses one record. `now` is the default for its timestamp.
pub fn parse(text: &[u8], now: Timestamp) -> Result<Request, Problem> {
    let mut partition = None;
    let mut record = NewRecord { timestamp: now, ..NewRecord::default() };
    let mut key = Encoding::Absent;
    let mut value = Encoding::Absent;
    Reader::new(text, Code::BadRequest)?.document(&mut |reader, field| {
        match field {
            "key" => key = part(reader, &mut record.key)?,
            "value" => value = part(reader, &mut record.value)?,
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
    Ok(Request { draft: Draft { partition, record }, encodings: [key, value] })
}

/// Parses a record's `key` or `value` object, stores its data in `data`, and returns its encoding.
fn part(reader: &mut Reader<'_>, data: &mut Option<Bytes>) -> Result<Encoding, Problem> {
    if reader.null() {
        return Ok(Encoding::Absent);
    }
    if reader.peek() != Some(b'{') {
        return Err(reader.invalid(format!("expected an object with type and data, as in {EXAMPLE}")));
    }
    let mut name = None;
    let mut choice = SchemaChoice::default();
    reader.object(&mut |reader, field| {
        match field {
            "type" => name = reader.text()?,
            "data" => *data = reader.data()?,
            "subject" => choice.subject = reader.text()?,
            "subject_name_strategy" => choice.strategy = reader.text()?,
            "schema" => choice.text = reader.schema()?,
            "schema_id" => choice.id = reader.integer()?,
            "schema_version" => choice.version = reader.integer()?,
            _ => {
                let known = "type, data, schema, schema_id, schema_version, subject or subject_name_strategy";
                return Err(reader.unknown_field(known));
            }
        }
        Ok(())
    })?;

    let names_schema = choice != SchemaChoice::default();
    if let Some(name) = name {
        let is_named = |known: &str| name.eq_ignore_ascii_case(known);
        if let Some(plain) = ["BINARY", "JSON", "STRING"].into_iter().find(|known| is_named(known)) {
            if names_schema {
                let message =
                    format!("the type {plain} takes no schema or subject; leave out either them or the type");
                return Err(reader.invalid(message));
            }
            *data = data.take().map_or(Ok(None), |json| plain_bytes(plain, json))?;
            return Ok(Encoding::Plain(plain));
        }
        choice.kind =
            [Kind::Avro, Kind::Json, Kind::Protobuf].into_iter().find(|kind| is_named(type_of(*kind)));
        if choice.kind.is_none() {
            return Err(reader.invalid("the type must be JSON, STRING, BINARY, AVRO, JSONSCHEMA or PROTOBUF"));
        }
    }
    let needs_registry = names_schema || data.is_some();
    Ok(if needs_registry { Encoding::Chosen(Box::new(choice)) } else { Encoding::Absent })
}

/// Converts the `data` field of a schemaless key or value to bytes, according to the type `name`. The field was
/// first parsed as JSON, because `type` may follow it.
fn plain_bytes(name: &str, json: Bytes) -> Result<Option<Bytes>, Problem> {
    let read = match name {
        "BINARY" => Reader::new(&json, Code::BadRequest)?.base64(),
        "STRING" => Reader::new(&json, Code::BadRequest)?.text().map(|text| text.map(Bytes::from)),
        _ => Ok(Some(json)),
    };
    read.map_err(|problem| Problem {
        message: format!("data of the type {name}: {}", problem.message),
        ..problem
    })
}

/// Adds a hint about the `type` field to the error if the request specified neither a type nor a schema. Such
/// data use the subject's latest schema; if that schema is unusable, the caller probably forgot the type.
pub fn suggest_type(choice: &SchemaChoice, mut problem: Problem) -> Problem {
    if *choice == SchemaChoice::default() && problem.status < 500 && !problem.is(Code::Conversion) {
        problem.message.push_str(" Data without a schema need the type JSON, STRING or BINARY.");
    }
    problem
}

const fn type_of(kind: Kind) -> &'static str {
    match kind {
        Kind::Avro => "AVRO",
        Kind::Json => "JSONSCHEMA",
        Kind::Protobuf => "PROTOBUF",
    }
}

impl Request {
    /// Returns the `key` and `value` members of the record's delivery report, to be passed to
    /// [`ReportWriter::add`].
    pub fn describe(&self) -> String {
        let mut out = String::new();
        let NewRecord { key, value, .. } = &self.draft.record;
        for ((field, data), encoding) in [("key", key), ("value", value)].into_iter().zip(&self.encodings) {
            match encoding {
                Encoding::Absent | Encoding::Chosen(_) => continue,
                Encoding::Plain(name) => _ = write!(out, r#","{field}":{{"type":"{name}""#),
                Encoding::Used(used) => {
                    let _ = write!(out, r#","{field}":{{"type":"{}","subject":"#, type_of(used.kind));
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
pub struct Reporter {
    /// The JSON prefix that the reports of all stored records share.
    opening: String,
    lines: String,
    status: Option<u16>,
}

impl Reporter {
    /// Creates a report writer for the records of one topic.
    pub fn new(cluster: &str, topic: &str) -> Self {
        let mut opening = r#"{"error_code":200,"cluster_id":"#.to_owned();
        write_string(&mut opening, cluster);
        opening.push_str(r#","topic_name":"#);
        write_string(&mut opening, topic);
        Self { opening, lines: String::new(), status: None }
    }

    /// Appends the report of a stored record.
    pub fn add(&mut self, Stored { partition, offset, timestamp }: Stored, description: &str) {
        let _ = write!(self.lines, r#"{},"partition_id":{partition},"offset":{offset}"#, self.opening);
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
    pub fn add_failure(&mut self, problem: &Problem) {
        self.lines.extend([problem.json().as_str(), "\r\n"]);
        if matches!((self.status, problem.status), (None, _) | (Some(..500), 500..)) {
            self.status = Some(problem.status);
        }
    }

    /// Returns the HTTP status for a response with only the reports so far: 5xx if any record should be
    /// retried, and 4xx only if no record was stored.
    pub fn status(&self) -> u16 {
        self.status.unwrap_or(200)
    }

    /// Removes and returns the reports written since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.lines).into_bytes()
    }
}

//! Parses the body of a version 2 produce request, `POST /topics/T`, and builds its response.

use super::reader::Reader;
use super::{Draft, Outcome, RECORDS_MAX, Stored, too_many_records};
use crate::formats::{Kind, SchemaChoice};
use crate::{Code, Format, Problem};
use highwater_core::ids::PartitionIndex;
use highwater_core::time::Timestamp;
use highwater_schema::json::write_string;
use std::fmt::Write;

const EXAMPLE: &str = r#"a body such as {"records": [{"key": ..., "value": ...}]}"#;

/// The approximate size of each record's entry in the response.
pub const OFFSET_BYTES: usize = 64;

/// The parsed body of a version 2 produce request.
#[derive(Debug)]
pub struct Request {
    /// The records to produce. Never empty.
    pub drafts: Vec<Draft>,
    /// The key schema and the value schema, in that order, if the body specifies them.
    pub schemas: [Option<SchemaChoice>; 2],
}

/// Returns the schema type that an embedded format uses, or `None` if the format has no schema.
pub const fn kind_of(format: Format) -> Option<Kind> {
    match format {
        Format::Binary | Format::Json => None,
        Format::Avro => Some(Kind::Avro),
        Format::JsonSchema => Some(Kind::Json),
        Format::Protobuf => Some(Kind::Protobuf),
    }
}

/// Parses a request body. `partition` and `now` are the defaults for records that specify no partition or
/// timestamp.
pub fn parse(
    body: &[u8],
    format: Format,
    partition: Option<i32>,
    now: Timestamp,
) -> Result<Request, Problem> {
    let no_records = || Problem::new(Code::Invalid, format!("The request has no records. Send {EXAMPLE}."));
    let mut reader = Reader::new(body, Code::Invalid)?;
    if matches!(reader.peek(), None | Some(b'[')) {
        return Err(no_records());
    }
    let mut drafts = Vec::new();
    let mut key = SchemaChoice { kind: kind_of(format), ..SchemaChoice::default() };
    let mut value = key.clone();
    reader.document(&mut |reader, field| {
        match field {
            "records" => reader.array(&mut |reader| {
                if drafts.len() == RECORDS_MAX {
                    return Err(too_many_records());
                }
                draft(reader, format, partition, now).map(|draft| drafts.push(draft))
            })?,
            "key_schema" => key.text = reader.schema()?,
            "key_schema_id" => key.id = reader.integer()?,
            "value_schema" => value.text = reader.schema()?,
            "value_schema_id" => value.id = reader.integer()?,
            _ => {
                let known =
                    format!("{EXAMPLE}, with key_schema, value_schema, key_schema_id or value_schema_id");
                return Err(reader.unknown_field(&known));
            }
        }
        Ok(())
    })?;
    if drafts.is_empty() {
        return Err(no_records());
    }
    let schemas = [key, value].map(|choice| (choice.id.is_some() || choice.text.is_some()).then_some(choice));
    Ok(Request { drafts, schemas })
}

fn draft(
    reader: &mut Reader<'_>,
    format: Format,
    mut partition: Option<i32>,
    now: Timestamp,
) -> Result<Draft, Problem> {
    let data = if format == Format::Binary { Reader::base64 } else { Reader::data };
    let mut record = super::NewRecord { timestamp: now, ..Default::default() };
    reader.object(&mut |reader, field| {
        match field {
            "key" => record.key = data(reader)?,
            "value" => record.value = data(reader)?,
            "partition" => partition = reader.integer()?.or(partition),
            "headers" => record.headers = reader.headers()?,
            "timestamp" => record.timestamp = reader.timestamp()?.unwrap_or(now),
            _ => return Err(reader.unknown_field("key, value, partition, headers or timestamp")),
        }
        Ok(())
    })?;
    Ok(Draft { partition: partition.map(PartitionIndex), record })
}

/// Prefixes the error's message with the index of the record that caused it.
pub fn in_record(index: usize, problem: Problem) -> Problem {
    Problem { message: format!("records[{index}]: {}", problem.message), ..problem }
}

/// Builds the HTTP status and body of the response. Many tools check only the status, so it is 200 only if
/// every record was stored, and 4xx only if no record was stored.
pub fn answer(outcomes: &[Outcome], schema_ids: [Option<i32>; 2]) -> (u16, String) {
    let problem = problem_of(outcomes);
    let mut out = String::with_capacity(OFFSET_BYTES * (outcomes.len() + 1));
    out.push('{');
    if let Some(problem) = &problem {
        let _ = write!(out, r#""error_code":{},"message":"#, problem.error_code);
        write_string(&mut out, &problem.message);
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
    (problem.map_or(200, |problem| problem.status), out)
}

/// Appends one record's entry to the response's `offsets` array. The reason for a failure appears only in the
/// top-level message, because repeating it for each record would multiply the response size.
fn write_offset(out: &mut String, outcome: &Outcome) {
    let (code, error) = match outcome {
        Outcome::Stored(Stored { partition, offset, .. }) => {
            let _ = write!(
                out,
                r#"{{"partition":{partition},"offset":{offset},"error_code":null,"error":null}}"#
            );
            return;
        }
        Outcome::Refused(_) => (50002, "refused"),
        Outcome::Skipped => (50003, "not stored"),
        Outcome::Unknown(_) => (50003, "not acknowledged"),
    };
    let _ = write!(out, r#"{{"partition":null,"offset":null,"error_code":{code},"error":"{error}"}}"#);
}

fn problem_of(outcomes: &[Outcome]) -> Option<Problem> {
    let mut stored = 0;
    let mut refusal = None;
    let mut doubt = None;
    for (index, outcome) in outcomes.iter().enumerate() {
        match outcome {
            Outcome::Stored(_) => stored += 1,
            Outcome::Refused(problem) => refusal = refusal.or(Some((index, problem))),
            Outcome::Unknown(why) => doubt = doubt.or(Some(why)),
            Outcome::Skipped => {}
        }
    }
    let count = || format!("{stored} of {} records are acknowledged", outcomes.len());
    let refusal = refusal.map(|(index, problem)| in_record(index, Problem::clone(problem)));
    match (refusal, doubt) {
        (None, None) => None,
        (Some(refusal), None) if stored == 0 => Some(refusal),
        (Some(Problem { message, .. }), _) => {
            Some(Problem::new(Code::Kafka, format!("{message}; {}, as `offsets` shows", count())))
        }
        (None, Some(why)) => {
            let message =
                format!("{why}; {}: send those without an offset again, which may store them twice", count());
            Some(Problem::new(Code::Unavailable, message))
        }
    }
}

//! Records as lines of a file: JSON for programs, and CSV (RFC 4180) for a spreadsheet.

use crate::codec::{DecodedRecord, RecordPart};
use crate::reader::TransactionState;
use crate::record::{HeaderJson, RecordJson, base64};
use highwater_client::ConsumedRecord;
use highwater_core::replica::Isolation;
use highwater_input::datetime;
use serde::Serialize;
use std::borrow::Cow;
use std::io::Write;

/// Returns the first line of CSV. Without the byte-order mark, Excel does not take the file for UTF-8.
pub fn csv_head(isolation: Isolation) -> String {
    let transaction = match isolation {
        Isolation::ReadCommitted => "",
        Isolation::ReadUncommitted => ",transaction",
    };
    format!("\u{feff}topic,partition,offset,time,key,value,headers,key_format,value_format{transaction}\r\n")
}

/// Writes a record of a dump: its stored bytes, their decoding, and the state of its transaction.
pub fn write_json(
    out: &mut impl Write,
    record: &ConsumedRecord,
    decoded: &DecodedRecord,
    transaction: Option<TransactionState>,
) -> serde_json::Result<()> {
    #[derive(Serialize)]
    struct Annotated<'a> {
        #[serde(flatten)]
        record: RecordJson<'a>,
        #[serde(flatten)]
        decoded: &'a DecodedRecord,
        #[serde(skip_serializing_if = "Option::is_none")]
        transaction: Option<TransactionState>,
    }
    serde_json::to_writer(out, &Annotated { record: RecordJson::new(record), decoded, transaction })
}

/// Returns a record as a line of CSV. A file that can contain uncommitted records has a column that marks them.
pub fn csv_line(
    record: &ConsumedRecord,
    decoded: &DecodedRecord,
    isolation: Isolation,
    transaction: Option<TransactionState>,
) -> serde_json::Result<String> {
    let (key, key_format) = display_text(record.key.as_deref(), decoded.text(RecordPart::Key));
    let (value, value_format) = display_text(record.value.as_deref(), decoded.text(RecordPart::Value));
    let headers = serde_json::to_string(&record.headers.iter().map(HeaderJson).collect::<Vec<_>>())?;
    let [topic, key, value, headers] = [&*record.lane.topic, &*key, &*value, &*headers].map(cell);
    let partition = record.lane.partition;
    let offset = record.offset;
    let time = datetime::format(record.timestamp);
    let state = match (isolation, transaction) {
        (Isolation::ReadCommitted, _) => "",
        (Isolation::ReadUncommitted, None) => ",",
        (Isolation::ReadUncommitted, Some(TransactionState::Open)) => ",open",
        (Isolation::ReadUncommitted, Some(TransactionState::Aborted)) => ",aborted",
        (Isolation::ReadUncommitted, Some(TransactionState::Unknown)) => ",unknown",
    };
    Ok(format!(
        "{topic},{partition},{offset},{time},{key},{value},{headers},{key_format},{value_format}{state}\r\n"
    ))
}

/// Returns a key or value as text, and the name of that text's format.
fn display_text<'a>(bytes: Option<&'a [u8]>, json: Option<&'a str>) -> (Cow<'a, str>, &'static str) {
    let Some(bytes) = bytes else { return ("".into(), "null") };
    let is_unprintable = |char: char| char.is_control() && !matches!(char, '\t' | '\n' | '\r');
    match (json, std::str::from_utf8(bytes)) {
        (Some(json), _) => (json.into(), "decoded"),
        (None, Ok(text)) if !text.contains(is_unprintable) => (text.into(), "text"),
        (None, _) => (base64(bytes).into(), "base64"),
    }
}

/// Quotes a cell. A spreadsheet still evaluates `=1+1` and converts `007` to 7, unless an apostrophe precedes it.
fn cell(text: &str) -> String {
    let guard = if is_read_as_text(text) { "" } else { "'" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

/// Whether a spreadsheet reads `text` as text, and not as a formula, number, date or boolean.
fn is_read_as_text(text: &str) -> bool {
    const MONTHS: [&str; 12] = [
        "january",
        "february",
        "march",
        "april",
        "may",
        "june",
        "july",
        "august",
        "september",
        "october",
        "november",
        "december",
    ];
    let (prefix, rest) = text.split_at(text.find(|char: char| !char.is_alphabetic()).unwrap_or(text.len()));
    if prefix.is_empty() {
        return text.is_empty() || text.starts_with(['{', '[']);
    }
    let prefix = prefix.to_ascii_lowercase();
    let is_boolean = matches!(prefix.as_str(), "true" | "false") && rest.trim().is_empty();
    let is_month = prefix.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(&prefix));
    let is_date = is_month && rest.contains(|char: char| char.is_ascii_digit());
    !is_boolean && !is_date
}

//! How a record is printed: placeholders as kcat's, or JSON.

use highwater_client::ConsumedRecord;
use highwater_command_support::escapes::escape;
use highwater_command_support::output::plain;
use highwater_core::batch::Header;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_records::codec::{DecodedRecord, RecordPart};
use std::io::{self, Write};
use std::str::FromStr;

/// A parsed `--format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Format {
    items: Vec<FormatItem>,
    /// Whether the format is `json`, which has no items.
    is_json: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum FormatItem {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    DateTime,
    Key,
    Value,
    KeyLength,
    ValueLength,
    Headers,
    ValueLengthBytes,
}

impl FromStr for Format {
    type Err = CliError;

    fn from_str(text: &str) -> Result<Self, CliError> {
        if text.trim().eq_ignore_ascii_case("json") {
            return Ok(Self { items: Vec::new(), is_json: true });
        }
        let mut parts = Vec::new();
        let mut literal = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            let part = match c {
                '%' => match chars.next() {
                    Some('%') => {
                        literal.push(b'%');
                        continue;
                    }
                    Some(c) => placeholder(c)?,
                    None => return Err(CliError::usage("a % at the end; %% is a percent sign")),
                },
                '\\' => {
                    literal.push(escape(&mut chars)?);
                    continue;
                }
                c => {
                    literal.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                    continue;
                }
            };
            if !literal.is_empty() {
                parts.push(FormatItem::Literal(std::mem::take(&mut literal)));
            }
            parts.push(part);
        }
        if !literal.is_empty() {
            parts.push(FormatItem::Literal(literal));
        }
        Ok(Self { items: parts, is_json: false })
    }
}

fn placeholder(c: char) -> Result<FormatItem, CliError> {
    Ok(match c {
        't' => FormatItem::Topic,
        'p' => FormatItem::Partition,
        'o' => FormatItem::Offset,
        'T' => FormatItem::Timestamp,
        'D' => FormatItem::DateTime,
        'k' => FormatItem::Key,
        'v' | 's' => FormatItem::Value,
        'K' => FormatItem::KeyLength,
        'V' | 'S' => FormatItem::ValueLength,
        'R' => FormatItem::ValueLengthBytes,
        'h' => FormatItem::Headers,
        other => {
            return Err(CliError::usage(format!(
                "%{other} is nothing; there are %t %p %o %T %D %k %v %s %h %K %S %R %%"
            )));
        }
    })
}

impl Format {
    /// Whether it is `--format json`.
    pub(super) fn is_json(&self) -> bool {
        self.is_json
    }

    /// Whether the format prints lines of text. A format with lengths or another terminator frames bytes for a program.
    pub(super) fn is_lines(&self) -> bool {
        use FormatItem::{KeyLength, Literal, ValueLength, ValueLengthBytes};
        let has_length =
            self.items.iter().any(|item| matches!(item, KeyLength | ValueLength | ValueLengthBytes));
        !has_length && matches!(self.items.last(), Some(Literal(end)) if end.ends_with(b"\n"))
    }

    /// Writes a record, with JSON for the decoded parts. As in kcat, null prints nothing and has the length −1. For a
    /// terminal, this escapes control characters, so that untrusted records cannot control it.
    pub(super) fn write(
        &self,
        out: &mut impl Write,
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
        is_terminal: bool,
    ) -> io::Result<()> {
        let key = decoded.text(RecordPart::Key).map(str::as_bytes).or(record.key.as_deref());
        let value = decoded.text(RecordPart::Value).map(str::as_bytes).or(record.value.as_deref());
        let write_all = |out: &mut _, bytes: &[u8]| match is_terminal {
            true => Write::write_all(out, plain(&String::from_utf8_lossy(bytes)).as_bytes()),
            false => Write::write_all(out, bytes),
        };
        for part in &self.items {
            match part {
                FormatItem::Literal(bytes) => out.write_all(bytes)?,
                FormatItem::Topic => out.write_all(record.lane.topic.as_bytes())?,
                FormatItem::Partition => write!(out, "{}", record.lane.partition)?,
                FormatItem::Offset => write!(out, "{}", record.offset)?,
                FormatItem::Timestamp => write!(out, "{}", record.timestamp.0)?,
                FormatItem::DateTime => out.write_all(datetime::format(record.timestamp).as_bytes())?,
                FormatItem::Key => write_all(out, key.unwrap_or_default())?,
                FormatItem::Value => write_all(out, value.unwrap_or_default())?,
                FormatItem::KeyLength => write!(out, "{}", length(key))?,
                FormatItem::ValueLength => write!(out, "{}", length(value))?,
                FormatItem::ValueLengthBytes => {
                    let length = i32::try_from(length(value)).unwrap_or(i32::MAX);
                    out.write_all(&length.to_be_bytes())?;
                }
                FormatItem::Headers => {
                    let mut headers = Vec::new();
                    write_headers(&mut headers, &record.headers)?;
                    write_all(out, &headers)?;
                }
            }
        }
        Ok(())
    }
}

fn length(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| bytes.len() as i64)
}

fn write_headers(out: &mut impl Write, headers: &[Header]) -> io::Result<()> {
    for (i, header) in headers.iter().enumerate() {
        if i > 0 {
            out.write_all(b",")?;
        }
        out.write_all(&header.key)?;
        out.write_all(b"=")?;
        out.write_all(header.value.as_deref().unwrap_or(b"NULL"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use highwater_core::client::producer::Lane;
    use highwater_core::ids::{Offset, PartitionIndex};
    use highwater_core::time::Timestamp;
    use highwater_records::record::RecordJson;

    fn record() -> ConsumedRecord {
        let header = |key: &'static [u8], value: Option<&'static [u8]>| Header {
            key: Bytes::from_static(key),
            value: value.map(Bytes::from_static),
        };
        ConsumedRecord {
            lane: Lane { topic: "orders".into(), partition: PartitionIndex(2) },
            offset: Offset(17),
            timestamp: Timestamp(1000),
            key: None,
            value: Some(Bytes::from_static(b"a\xffb")),
            headers: vec![header(b"a", Some(b"1")), header(b"b", None)],
        }
    }

    fn written(format: &str) -> Vec<u8> {
        let mut out = Vec::new();
        format
            .parse::<Format>()
            .unwrap()
            .write(&mut out, &record(), &DecodedRecord::default(), false)
            .unwrap();
        out
    }

    #[test]
    fn placeholders_and_escapes_are_filled_in() {
        assert_eq!(written("%t-%p@%o %T [%k] %v\\n"), b"orders-2@17 1000 [] a\xffb\n");
        assert_eq!(written("%K %S 100%% \\x41\\t\\\\ %h"), b"-1 3 100% A\t\\ a=1,b=NULL");
        assert_eq!(written("%D"), b"1970-01-01T00:00:01.000Z");
        assert_eq!(written("\u{e4}"), "\u{e4}".as_bytes());
        assert_eq!(written("%R%s"), b"\0\0\0\x03a\xffb");
        assert!("json".parse::<Format>().unwrap().is_json());
    }

    #[test]
    fn a_terminal_gets_text_alone() {
        let mut out = Vec::new();
        let record = ConsumedRecord { value: Some(Bytes::from_static(b"\x1b[2Jgr\xc3\xbcn\n")), ..record() };
        "\\x1b[1m%v"
            .parse::<Format>()
            .unwrap()
            .write(&mut out, &record, &DecodedRecord::default(), true)
            .unwrap();
        assert_eq!(out, "\x1b[1m\\u{1b}[2Jgr\u{fc}n\n".as_bytes(), "the format is the user's own");
    }

    #[test]
    fn what_is_no_placeholder_is_refused() {
        for format in ["%q", "%", "\\q", "\\", "\\xz1", "\\x1"] {
            assert!(format.parse::<Format>().is_err(), "{format}");
        }
    }

    #[test]
    fn json_keeps_bytes_that_are_no_text() {
        assert_eq!(
            serde_json::to_string(&RecordJson::new(&record())).unwrap(),
            r#"{"topic":"orders","partition":2,"offset":17,"timestamp":1000,"key":null,"value_base64":"Yf9i","headers":[{"key":"a","value":"1"},{"key":"b","value":null}]}"#
        );
    }
}

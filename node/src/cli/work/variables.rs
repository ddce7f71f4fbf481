//! The environment variables that describe a record to its command.

use highwater_broker::runtime::os;
use highwater_client::SharedRecord;
use highwater_records::record::{RecordJson, base64};
use std::ffi::OsString;
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStringExt;
use std::process::Command;
use tempfile::NamedTempFile;

const KEY: &str = "HIGHWATER_KEY";
const HEADER: &str = "HIGHWATER_HEADER_";
const RECORD_FILE: &str = "HIGHWATER_RECORD_FILE";

/// The variables of one record.
#[derive(Debug)]
pub(super) struct Variables {
    set: Vec<(String, OsString)>,
    /// A file with the whole record, if a key or header does not fit into a variable.
    file: Option<NamedTempFile>,
}

impl Variables {
    /// Builds every variable that fits the system's size limit.
    pub(super) fn of(record: &SharedRecord) -> io::Result<Self> {
        // execve(2), MAX_ARG_STRLEN: a variable with its name and the zero behind it takes at most 32 pages.
        Self::within(record, 32 * os::page_bytes() as usize)
    }

    /// Omits the key and the headers in favour of the record file, for a record whose variables are too large together.
    pub(super) fn minimal(record: &SharedRecord) -> io::Result<Self> {
        Self::within(record, 0)
    }

    fn within(record: &SharedRecord, bytes_max: usize) -> io::Result<Self> {
        let mut set: Vec<(String, OsString)> = vec![
            ("HIGHWATER_TOPIC".to_owned(), record.lane.topic.to_string().into()),
            ("HIGHWATER_PARTITION".to_owned(), record.lane.partition.to_string().into()),
            ("HIGHWATER_OFFSET".to_owned(), record.offset.to_string().into()),
            ("HIGHWATER_TIMESTAMP".to_owned(), record.timestamp.0.to_string().into()),
            ("HIGHWATER_DELIVERY_COUNT".to_owned(), record.delivery_count.to_string().into()),
        ];
        let mut has_all = true;
        let mut add = |name: String, value: &[u8]| {
            let encoded = (format!("{name}_BASE64"), base64(value).into());
            for (name, value) in [encoded, (name, until_zero(value))] {
                match name.len() + value.len() + "=\0".len() <= bytes_max {
                    true => set.push((name, value)),
                    false => has_all = false,
                }
            }
        };
        if let Some(key) = &record.key {
            add(KEY.to_owned(), key);
        }
        for header in &record.headers {
            add(format!("{HEADER}{}", name(&header.key)), header.value.as_deref().unwrap_or_default());
        }
        let file = if has_all { None } else { Some(write_record_file(record)?) };
        Ok(Self { set, file })
    }

    /// Sets the variables on `command`, and removes any that this process has inherited for another record.
    pub(super) fn apply_to(&self, command: &mut Command) {
        for (name, _) in std::env::vars_os() {
            let of_record =
                |text: &str| text.starts_with(KEY) || text.starts_with(HEADER) || text == RECORD_FILE;
            if name.to_str().is_some_and(of_record) {
                command.env_remove(name);
            }
        }
        command.envs(self.set.iter().map(|(name, value)| (name, value)));
        if let Some(file) = &self.file {
            command.env(RECORD_FILE, file.path());
        }
    }
}

/// Writes the record to a temporary file, in the format of `highwater consume --json`.
fn write_record_file(record: &SharedRecord) -> io::Result<NamedTempFile> {
    let json = RecordJson {
        topic: Some(&record.lane.topic),
        partition: Some(record.lane.partition.0),
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &record.headers,
    };
    let mut file = tempfile::Builder::new().prefix("highwater-record-").suffix(".json").tempfile()?;
    let mut text = BufWriter::new(&mut file);
    serde_json::to_writer(&mut text, &json)?;
    text.write_all(b"\n")?;
    text.flush()?;
    drop(text);
    Ok(file)
}

/// Truncates `bytes` at the first zero byte, which a variable cannot hold.
fn until_zero(bytes: &[u8]) -> OsString {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    OsString::from_vec(bytes[..end].to_vec())
}

/// A header's name as part of a variable's: `trace-id` is `TRACE_ID`.
fn name(key: &[u8]) -> String {
    let letter = |byte: &u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte.to_ascii_uppercase()),
        false => '_',
    };
    key.iter().map(letter).collect()
}

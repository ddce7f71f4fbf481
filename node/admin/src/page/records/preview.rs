//! The JSON in which the web UI receives records.

use bytes::Bytes;
use highwater_client::{ConsumedRecord, Lane};
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use highwater_records::codec::{DecodedRecord, Decoder, RecordPart};
use highwater_records::filter::field_text;
use highwater_records::reader::RecordReader;
use highwater_records::record::RecordJson;
use serde::Serialize;
use serde_json::{Value, json};

/// A list has only this much of each key and value.
const PREVIEW_BYTES_MAX: usize = 8 << 10;
const COLUMN_BYTES_MAX: usize = 256;

/// A record's preview, with the fields by which a list sorts it.
pub(super) struct ListedRecord {
    pub(super) timestamp: Timestamp,
    pub(super) position: (Lane, Offset),
    json: Value,
}

/// Creates the previews of one query.
#[derive(Clone, Debug)]
pub(in crate::page) struct Previewer {
    pub(in crate::page) decoder: Decoder,
    /// The paths of the value's fields that the table displays. The node extracts them, because a field can lie
    /// beyond the end of the preview.
    pub(super) columns: Vec<String>,
}

impl Previewer {
    pub(super) async fn listed(&self, record: &ConsumedRecord) -> ListedRecord {
        // Decoding a large record takes long, and other requests share this thread.
        tokio::task::yield_now().await;
        let decoded = self.decoder.decode(record).await;
        let mut json = preview(record, &decoded);
        if !self.columns.is_empty() {
            let document =
                decoded.text(RecordPart::Value).or_else(|| str::from_utf8(record.value.as_ref()?).ok());
            json["columns"] =
                self.columns.iter().map(|path| field_text(document?, path, COLUMN_BYTES_MAX)).collect();
        }
        ListedRecord { timestamp: record.timestamp, position: (record.lane.clone(), record.offset), json }
    }

    /// Returns the previews of `records`, with the states of their transactions.
    pub(in crate::page) async fn previews(
        &self,
        reader: &RecordReader,
        records: Vec<&ConsumedRecord>,
    ) -> Vec<Value> {
        let mut listed = Vec::with_capacity(records.len());
        for record in records {
            listed.push(self.listed(record).await);
        }
        with_transaction_states(reader, listed).await
    }
}

/// Adds the field `transaction` to each record that a reader of committed records may not receive.
pub(super) async fn with_transaction_states(reader: &RecordReader, records: Vec<ListedRecord>) -> Vec<Value> {
    let (positions, mut previews): (Vec<_>, Vec<_>) =
        records.into_iter().map(|record| (record.position, record.json)).unzip();
    let states = reader.transaction_states(&positions).await;
    for (preview, state) in previews.iter_mut().zip(states) {
        if let Some(state) = state {
            preview["transaction"] = json!(state);
        }
    }
    previews
}

/// Returns a record's JSON with a truncated key and value, and their full lengths.
pub(in crate::page) fn preview(record: &ConsumedRecord, decoded: &DecodedRecord) -> Value {
    #[derive(Serialize)]
    struct Preview<'a> {
        #[serde(flatten)]
        record: RecordJson<'a>,
        key_bytes: usize,
        value_bytes: usize,
        size: usize,
    }
    let mut short = RecordJson::new(record);
    short.key = short.key.map(truncate);
    short.value = short.value.map(truncate);
    let preview = Preview {
        record: short,
        key_bytes: length(record.key.as_ref()),
        value_bytes: length(record.value.as_ref()),
        size: record_size(record),
    };
    let mut preview = serde_json::to_value(preview).unwrap_or_default();
    add_decoded(&mut preview, decoded, PREVIEW_BYTES_MAX);
    preview
}

/// Returns the uncompressed size of the key, the value and the headers, in bytes.
pub(super) fn record_size(record: &ConsumedRecord) -> usize {
    let headers = record.headers.iter().map(|header| header.key.len() + length(header.value.as_ref()));
    length(record.key.as_ref()) + length(record.value.as_ref()) + headers.sum::<usize>()
}

fn length(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(0, Bytes::len)
}

/// Truncates `bytes` for a preview without splitting a UTF-8 character.
fn truncate(bytes: &[u8]) -> &[u8] {
    if bytes.len() <= PREVIEW_BYTES_MAX {
        return bytes;
    }
    let is_boundary = |at: &usize| bytes[*at] & 0xc0 != 0x80;
    let end = (PREVIEW_BYTES_MAX - 3..=PREVIEW_BYTES_MAX).rev().find(is_boundary);
    &bytes[..end.unwrap_or(PREVIEW_BYTES_MAX)]
}

/// Adds `value_schema` or `value_format` to a record's JSON, with `value_json` or `value_undecoded`, and the same for
/// the key.
///
/// `value_json` is a string, so that a browser does not round its numbers. It is cut off after `bytes_max` bytes.
pub(super) fn add_decoded(record: &mut Value, decoded: &DecodedRecord, bytes_max: usize) {
    for (part, decoded) in decoded.parts() {
        let part = part.name();
        match &decoded.schema {
            Some(schema) => record[format!("{part}_schema")] = schema.to_json(),
            None => record[format!("{part}_format")] = json!(decoded.format),
        }
        match &decoded.json {
            Ok(json) => {
                record[format!("{part}_json")] = json[..json.floor_char_boundary(bytes_max)].into();
                record[format!("{part}_json_is_cut")] = (json.len() > bytes_max).into();
            }
            Err(reason) => record[format!("{part}_undecoded")] = (**reason).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::Header;
    use highwater_core::ids::PartitionIndex;

    fn record(key: &str, value: &str, header: (&str, &str)) -> ConsumedRecord {
        let bytes = |text: &str| Bytes::from(text.to_owned());
        ConsumedRecord {
            lane: Lane { topic: "t".into(), partition: PartitionIndex(0) },
            offset: Offset(0),
            timestamp: Timestamp(0),
            key: Some(bytes(key)),
            value: Some(bytes(value)),
            headers: vec![Header { key: bytes(header.0), value: Some(bytes(header.1)) }],
        }
    }

    #[test]
    fn a_preview_ends_between_characters() {
        let text = "a".repeat(PREVIEW_BYTES_MAX - 1) + "\u{20ac}\u{20ac}";
        assert_eq!(truncate(text.as_bytes()), "a".repeat(PREVIEW_BYTES_MAX - 1).as_bytes());
        let displayed = preview(&record("k", &text, ("h", "v")), &DecodedRecord::default());
        assert_eq!(displayed["value_bytes"], text.len());
        assert_eq!(displayed["value"].as_str().map(str::len), Some(PREVIEW_BYTES_MAX - 1));
    }
}

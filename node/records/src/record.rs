//! A record's parts, and the record as JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::ConsumedRecord;
use highwater_codec::Frame;
use highwater_core::batch::Header;
use highwater_schema::frame::SchemaId;
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use std::borrow::Cow;

pub use highwater_schema::frame::RecordPart;

/// Returns the stored bytes of the key or the value.
#[inline]
pub fn part_bytes(record: &ConsumedRecord, part: RecordPart) -> Option<&[u8]> {
    match part {
        RecordPart::Key => record.key.as_deref(),
        RecordPart::Value => record.value.as_deref(),
    }
}

/// Returns the schema id that a part names, and its payload.
#[inline]
pub fn framed(record: &ConsumedRecord, part: RecordPart) -> Option<(SchemaId, Cow<'_, [u8]>)> {
    Frame::parse(part, part_bytes(record, part)?, &record.headers).map(|frame| (frame.id, frame.payload))
}

/// A record as JSON. Bytes that are not UTF-8 appear in `key_base64` and `value_base64` instead.
#[derive(Debug)]
pub struct RecordJson<'a> {
    /// Its topic, where that is known.
    pub topic: Option<&'a str>,
    /// Its partition, where that is known.
    pub partition: Option<i32>,
    pub offset: i64,
    /// Its timestamp, in milliseconds since 1970.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    /// Its value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header],
}

impl<'a> RecordJson<'a> {
    /// Borrows a record that a consumer has read.
    pub fn new(record: &'a ConsumedRecord) -> Self {
        Self {
            topic: Some(&record.lane.topic),
            partition: Some(record.lane.partition.0),
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
        }
    }
}

impl Serialize for RecordJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if let Some(topic) = self.topic {
            map.serialize_entry("topic", topic)?;
        }
        if let Some(partition) = self.partition {
            map.serialize_entry("partition", &partition)?;
        }
        map.serialize_entry("offset", &self.offset)?;
        map.serialize_entry("timestamp", &self.timestamp)?;
        entry(&mut map, "key", "key_base64", self.key)?;
        entry(&mut map, "value", "value_base64", self.value)?;
        map.serialize_entry("headers", &self.headers.iter().map(HeaderJson).collect::<Vec<_>>())?;
        map.end()
    }
}

pub(crate) struct HeaderJson<'a>(pub(crate) &'a Header);

impl Serialize for HeaderJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        entry(&mut map, "key", "key_base64", Some(&self.0.key))?;
        entry(&mut map, "value", "value_base64", self.0.value.as_deref())?;
        map.end()
    }
}

fn entry<M: SerializeMap>(
    map: &mut M,
    name: &'static str,
    base64_name: &'static str,
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => map.serialize_entry(name, &None::<&str>),
        Some(Ok(text)) => map.serialize_entry(name, text),
        Some(Err(bytes)) => map.serialize_entry(base64_name, &base64(bytes)),
    }
}

/// Base64 with padding (RFC 4648).
pub fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

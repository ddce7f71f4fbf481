//! Sends and checks records on a test's behalf, through the fault-free listeners.

mod client;
mod expectation;
mod json;
mod reader;
pub(crate) mod sender;
mod wait;

pub use expectation::Expectation;

use bytes::Bytes;
use highwater_client::{Header, NewRecord};
use serde::{Deserialize, Serialize};

/// A record for [`World::send`](crate::World::send).
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "json::RecordFields")]
#[must_use]
pub struct Record {
    topic: String,
    partition: Option<i32>,
    content: NewRecord,
}

/// The partition and offset at which a record was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RecordPosition {
    /// The index of the partition.
    pub partition: i32,
    /// The offset in that partition.
    pub offset: i64,
}

/// A record that was read from a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredRecord {
    /// The index of the partition.
    pub partition: i32,
    /// The offset in that partition.
    pub offset: i64,
    /// The key, unless it is null.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in their stored order.
    pub headers: Vec<Header>,
}

impl Record {
    /// Creates a record without a key.
    pub fn new(topic: &str, value: impl AsRef<[u8]>) -> Self {
        let content = NewRecord { value: Some(to_bytes(value)), ..NewRecord::default() };
        Self { topic: topic.to_owned(), partition: None, content }
    }

    /// Creates a record with a null value.
    pub fn tombstone(topic: &str, key: impl AsRef<[u8]>) -> Self {
        Self { topic: topic.to_owned(), partition: None, content: NewRecord::default() }.key(key)
    }

    /// Sets the key. Its murmur2 hash selects the partition, as in Kafka's default partitioner.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.content.key = Some(to_bytes(key));
        self
    }

    /// Appends a header.
    pub fn header(mut self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.content.headers.push(Header { key: to_bytes(key), value: Some(to_bytes(value)) });
        self
    }

    /// Selects the partition, regardless of the key.
    pub const fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }
}

fn to_bytes(data: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(data.as_ref())
}
